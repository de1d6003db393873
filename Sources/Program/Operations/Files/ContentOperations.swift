package import AdminGateway
import CommandLine
import Core
import Crypto
import Database
import Disk
import Features
import FileInterface
import FileService
import FilesGateway
import FilesOnCluster
import FilesProtocol
import HTTP
import JSON
import Namespace
import Node
import Projections
import Runtime

/// The operations on the names and contents of files. They bypass the files' permissions, so all need the right for private data.
package enum ContentOperations {
  static let all: [AnyNodeOperation] = [list, size, retrieve, digest, archive, store, delete, changeOwner]

  fileprivate static let pageMaximum = 1000
  private static let example = FilesAPI.FileName(file: "/videos/holiday.mp4")

  package static let list = NodeOperation(
    "files list", .get, "/files", right: .node, "List the files by path, now or as they were in the past.",
    example: FilesAPI.Listing(prefix: "/videos/", asOf: nil), kind: .writesLines, subject: ["prefix"]
  ) { (request, call) -> Nothing in
    let prefix = request.prefix ?? ""
    guard let asOf = request.asOf else {
      try await call.withFiles { files in
        try await send(call) {
          try await files.administrator.files(withPrefix: prefix, after: $0, maximum: pageMaximum)
        }
      }
      return Nothing()
    }
    try await call.withTables(of: try NamespaceDomain(), asOf: asOf) { path, _, loop in
      let tables = try await Store.openSQLite(path.string, on: loop)
      try await withCleanup {
        try await send(call) { last in
          try await tables.read { tables throws(DatabaseError) in
            try await NamespaceQueries(tables).files(withPrefix: prefix, after: last, maximum: pageMaximum)
          }
        }
      } cleanup: {
        try await tables.close()
      }
    }
    return Nothing()
  }

  private static func send(_ call: NodeCall, pageAfter: (ByteBuffer?) async throws -> [FileSummary])
    async throws
  {
    var page: [FileSummary] = []
    repeat {
      page = try await pageAfter(page.last?.pathBytes)
      let lines = try page.map {
        try JSONValue(encoding: FilesAPI.ListedFile(Wormfs_FileInfo($0))).text() + "\n"
      }
      try await call.write(ByteBuffer(lines.joined()))
    } while !page.isEmpty
  }

  package static let size = NodeOperation(
    "files size", .get, "/files/size", right: .node, "Get the size and mode of a file.", example: example,
    subject: ["file"]
  ) { request, call in
    try await call.withFiles(about: request.file) {
      let file = try await $0.client.attributes(of: try await $0.inode(of: request.file))
      return FilesAPI.FileSize(size: file.size, mode: file.mode)
    }
  }

  package static let retrieve = NodeOperation(
    "files retrieve", .get, "/files/content", right: .node, "Get the content of a file, or a range of it.",
    example: FilesAPI.FileRange(file: example.file), kind: .writesLines, subject: ["file"]
  ) { (request, call) -> Nothing in
    try await call.withFiles(about: request.file) { files in
      let inode = try await files.inode(of: request.file)
      try await files.read(
        inode, from: request.offset ?? 0, length: request.length ?? .max, on: call.node.loop
      ) {
        try await call.write(ContentLines.encode($0))
      }
      return Nothing()
    }
  }

  package static let digest = NodeOperation(
    "files digest", .post, "/files/digest", right: .node, "Read a file, and compute its SHA-256.",
    example: example,
    kind: .job, audit: .never, subject: ["file"]
  ) { (request, call) -> FilesAPI.FileDigest in
    try await call.withFiles(about: request.file) { files in
      let file = try await files.client.attributes(of: try await files.inode(of: request.file))
      let progress = call.progress(ProgressState("reading", unit: .bytes, total: Int(clamping: file.size)))
      var hash = SHA256()
      try await files.read(file.inode, on: call.node.loop) { block in
        hash.update(block)
        progress.advance(by: block.count)
      }
      return FilesAPI.FileDigest(sha256: "\(hash.finalize())")
    }
  }

  package static let archive = NodeOperation(
    "files archive", .get, "/files/archive", right: .node, "Get a directory as a tar archive.",
    example: TreeAPI.Path("/videos"), kind: .writesLines, subject: ["path"]
  ) { (request, call) -> Nothing in
    try await call.withFiles(about: request.path) { files in
      let writer = TarWriter(files: files, loop: call.node.loop) {
        try await call.write(ContentLines.encode($0))
      }
      let name = try PathResolver.names(of: request.path).last ?? ByteBuffer("files")
      try await writer.write(try await files.attributes(at: request.path), as: name)
      return Nothing()
    }
  }

  package static let store = NodeOperation(
    "files store", .put, "/files/content", right: .node, "Store a file, which appears when it is complete.",
    example: FilesAPI.NewFile(path: example.file), kind: .readsLines, subject: ["path"]
  ) { (request, call) -> FilesAPI.StoredFile in
    try await call.withFiles(about: request.path) { files in
      var upload = try Upload(
        try Wormfs_StoreFileRequest(request), to: files.client, as: .administrator, followsLinks: false)
      let logger = try await call.node.features().context.logger(FilesFeature.name)
      let stored = try await upload.store(files.administrator, on: call.node.loop, logger: logger) {
        try await call.read().map(ContentLines.decode)
      }
      return FilesAPI.StoredFile(stored, path: request.path)
    }
  }

  package static let delete = NodeOperation(
    "files delete", .delete, "/files", right: .node, "Delete a file.", example: example, audit: .attempted,
    subject: ["file"]
  ) { (request, call) -> Nothing in
    try await call.withFiles(about: request.file) { files in
      if request.file.beginsWithSlash {
        let entry = try await files.paths.entry(at: request.file)
        try await files.client.unlink(entry.name, in: entry.directory, as: .administrator)
      } else {
        try await files.administrator.remove(try await files.inode(of: request.file), as: .administrator)
      }
      return Nothing()
    }
  }

  package static let changeOwner = NodeOperation(
    "files chown", .put, "/files/owner", right: .node, "Change the owner and group of a file or a tree.",
    example: FilesAPI.NewOwner(file: "/alice", user: 1000, group: 1000, recursive: false), kind: .job,
    subject: ["file", "user", "group"]
  ) { (request, call) -> FilesAPI.ChangedFiles in
    // 2^32 - 1 means "unchanged" in chown(2).
    if request.user == .max || request.group == .max {
      throw CommandFailure(.usage, "user and group must be less than \(UInt32.max)")
    }
    let progress = call.progress(ProgressState("changing", unit: .items("files"), total: nil))
    return try await call.withFiles(about: request.file) { files in
      let client = files.client
      let change = AttributeChange(user: request.user, group: request.group)
      var directories = [InodeNumber]()
      var count = 0
      func visit(_ file: FileAttributes) async throws {
        try Task.checkCancellation()
        if request.recursive && file.kind == .directory { directories.append(file.inode) }
        if file.user == request.user && file.group == request.group { return }
        _ = try await client.setAttributes(change, of: file.inode, through: nil, as: .administrator)
        count += 1
        progress.advance(to: count)
      }
      try await visit(try await client.attributes(of: try await files.inode(of: request.file)))
      while let directory = directories.popLast() {
        try await files.forEachEntry(of: directory) { try await visit($0.attributes) }
      }
      return FilesAPI.ChangedFiles(changed: count)
    }
  }
}

extension FilesFeature.Running {
  var paths: PathResolver { PathResolver(files: client, caller: .administrator, followsLinks: false) }

  /// Leaves out the directory of unfinished uploads.
  func forEachEntry(of directory: InodeNumber, _ body: (FileInterface.DirectoryEntry) async throws -> Void)
    async throws
  {
    var page: [FileInterface.DirectoryEntry] = []
    repeat {
      page = try await client.entries(
        of: directory, after: page.last?.cookie ?? 0, maximum: ContentOperations.pageMaximum,
        as: .administrator)
      for entry in page where directory != .root || entry.name != FileName.staging { try await body(entry) }
    } while !page.isEmpty
  }

  /// Passes the content of a file to `body` in blocks, and returns their size, which is less than `length` if the file ends before.
  @discardableResult
  func read(
    _ inode: InodeNumber, from start: UInt64 = 0, length: UInt64 = .max, on loop: EventLoop,
    _ body: (ByteBuffer) async throws -> Void
  ) async throws -> UInt64 {
    let client = client
    let file = try await client.open(inode, .read, as: .administrator)
    return try await withCleanup {
      var done: UInt64 = 0
      while done < length && start <= file.attributes.size {
        try Task.checkCancellation()
        let count = min(ContentLines.blockBytes, Int(clamping: length - done))
        let block = try await client.read(file.handle, at: start + done, count: count)
        try await body(block)
        done += UInt64(block.count)
        if block.count < count { break }
      }
      return done
    } cleanup: {
      try await loop.runUncancelled { try await client.close(file.handle) }
    }
  }

  /// - Parameter file: a path, which begins with a slash, or an id.
  fileprivate func inode(of file: String) async throws -> InodeNumber {
    if file.beginsWithSlash { return try await paths.inode(at: file) }
    return try await administrator.inode(of: try FilesOperations.fileID(file))
  }
}
