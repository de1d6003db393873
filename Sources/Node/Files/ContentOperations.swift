package import AdminGateway
import CommandLine
import Core
import Database
import Disk
import FileInterface
import FileService
import FilesGateway
import FilesProtocol
import HTTP
import JSON
import Namespace
import Projections
import Runtime

/// The operations on the names and contents of files. They pass over the files' permissions, so all need the right for private data.
package enum ContentOperations {
  static let all: [AnyNodeOperation] = [list, size, retrieve, store, delete, changeOwner]

  private static let pageMaximum = 1000
  private static let example = FilesAPI.FileName(file: "/videos/holiday.mp4")

  package static let list = NodeOperation(
    "files list", .get, "/files", right: .node, "List the files by path, now or as they were in the past.",
    example: FilesAPI.Listing(prefix: "/videos/", asOf: nil), kind: .writesLines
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
    "files size", .get, "/files/size", right: .node, "Get the size of a file.", example: example
  ) { request, call in
    try await call.withFiles(about: request.file) {
      FilesAPI.FileSize(size: try await $0.client.attributes(of: try await $0.inode(of: request.file)).size)
    }
  }

  package static let retrieve = NodeOperation(
    "files retrieve", .get, "/files/content", right: .node, "Get the content of a file.", example: example,
    kind: .writesLines
  ) { (request, call) -> Nothing in
    try await call.withFiles(about: request.file) { files in
      let client = files.client
      let file = try await client.open(try await files.inode(of: request.file), .read, as: .administrator)
      try await withCleanup {
        for offset in stride(from: 0, to: UInt64.max, by: ContentLines.blockBytes) {
          let block = try await client.read(file.handle, at: offset, count: ContentLines.blockBytes)
          try await call.write(ContentLines.encode(block))
          if block.count < ContentLines.blockBytes { break }
        }
      } cleanup: {
        try await call.node.loop.runUncancelled { try await client.close(file.handle) }
      }
      return Nothing()
    }
  }

  package static let store = NodeOperation(
    "files store", .put, "/files/content", right: .node, "Store a file, which appears when it is complete.",
    example: FilesAPI.NewFile(path: example.file), kind: .readsLines, subject: ["path"]
  ) { (request, call) -> FilesAPI.StoredFile in
    try await call.withFiles(about: request.path) { files in
      var upload = try Upload(try Wormfs_StoreFileRequest(request), to: files.client, as: .administrator)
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
      let (client, change) = (files.client, AttributeChange(user: request.user, group: request.group))
      var (directories, count) = ([InodeNumber](), 0)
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
        var page: [FileInterface.DirectoryEntry] = []
        repeat {
          page = try await client.entries(
            of: directory, after: page.last?.cookie ?? 0, maximum: pageMaximum, as: .administrator)
          for entry in page where directory != .root || entry.name != FileName.staging {
            try await visit(entry.attributes)
          }
        } while !page.isEmpty
      }
      return FilesAPI.ChangedFiles(changed: count)
    }
  }
}

extension FilesFeature.Running {
  fileprivate var paths: PathResolver { PathResolver(files: client, caller: .administrator) }

  /// - Parameter file: a path, which begins with a slash, or an id.
  fileprivate func inode(of file: String) async throws -> InodeNumber {
    if file.beginsWithSlash { return try await paths.inode(at: file) }
    return try await administrator.inode(of: try FilesOperations.fileID(file))
  }
}
