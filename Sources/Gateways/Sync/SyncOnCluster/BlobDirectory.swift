import CBOR
package import Core
import Disk
import Features
import FileInterface
import FileService
import FilesOnCluster
import Namespace
import Runtime
import Sync
import SyncGateway

/// The directory `/.sync` of the file system, with the blobs of a cluster's sync server. Only the node's own user can enter it.
///
/// An upload is a file in `incoming`, which has the upload's ID and moves to `spaces/SPACE/files` when it is complete.
package struct BlobDirectory {
  package struct Name: Codable, Sendable {
    private let space, file: UUID

    init(_ blob: BlobName) {
      space = blob.space
      file = blob.file
    }

    var blob: BlobName { BlobName(space: space, file: file) }
  }

  package enum Request: Codable, Sendable {
    /// Returns the `file`, if there is one.
    case find(Name)
    case write(upload: UUID, offset: UInt64, ByteBuffer)
    /// Returns the `file`, unless another upload has finished first.
    case finish(upload: UUID, Name, replaces: Bool)
    case abandon(upload: UUID)
    case remove(Name)
    /// Returns the `names` of one space that were stored before a time, and the `cookie` for the next. It removes older uploads.
    case list(before: Int64, cookie: UInt64)
    /// Records whether a node has blobs outside the cluster, so that this is known while it is away. Returns all such `nodes`.
    case setUnmoved(node: String, Bool?)
  }

  package struct Response: Codable, Sendable {
    struct File: Codable, Sendable {
      let inode, bytes: UInt64
    }

    var file: File?
    var names: [Name] = []
    var cookie: UInt64?
    var nodes: [String]?
  }

  private static let name = FileService.blobDirectory
  private static let incoming = "incoming"
  private static let unmoved = "unmoved"

  private let files: any FileOperations
  private let caller = Caller.administrator
  private var root = InodeNumber.root

  init(in files: any FileOperations) async throws {
    self.files = files
    let found = try await directory(Self.name, in: .root)
    // A user could have taken the name before the node became part of a cluster.
    guard [0, caller.user].contains(found.user), found.mode & 0o077 == 0 else {
      throw FileOperationError(
        .accessDenied, "/\(Self.name) must belong to the node's user, and have the mode 0700")
    }
    root = found.inode
  }

  func execute(_ request: Request) async throws -> Response {
    switch request {
    case .find(let name): return Response(try await find(name.blob.path.pathNames))
    case .write(let upload, let offset, let content): try await write(content, to: upload, at: offset)
    case .finish(let upload, let name, let replaces):
      return Response(try await finish(upload, as: name.blob, replaces: replaces))
    case .abandon(let upload): try await remove([Self.incoming, upload.text()])
    case .remove(let name): try await remove(name.blob.path.pathNames)
    case .list(let before, let cookie):
      return try await list(before: Timestamp(nanoseconds: before), after: cookie)
    case .setUnmoved(let node, let hasBlobs): return Response(nodes: try await setUnmoved(node, hasBlobs))
    }
    return Response()
  }

  private func write(_ content: ByteBuffer, to upload: UUID, at offset: UInt64) async throws {
    let incoming = try await directory(Self.incoming, in: root).inode
    let opened: OpenedFile
    if let file = try await lookUp(upload.text(), in: incoming), file.size >= offset {
      opened = try await files.open(file.inode, .write, as: caller)
    } else if offset == 0 {
      opened = try await files.createAndOpen(
        NewNode(.file, mode: 0o600, fileID: upload), as: ByteBuffer(upload.text()), in: incoming, .write,
        as: caller)
    } else {
      throw FileOperationError(.stale, "the beginning of the upload is gone")
    }
    try await withCleanup {
      try await files.write(content, to: opened.handle, at: offset)
    } cleanup: {
      try await files.close(opened.handle)
    }
  }

  private func finish(_ upload: UUID, as blob: BlobName, replaces: Bool) async throws -> FileAttributes? {
    var parent = root
    for name in blob.path.pathNames.dropLast() { parent = try await directory(name, in: parent).inode }
    if let file = try await lookUp(blob.file.text(), in: parent) {
      // The response to an earlier request was lost.
      if file.fileID == upload { return file }
      if !replaces {
        try await remove([Self.incoming, upload.text()])
        return nil
      }
    }
    do {
      try await files.rename(
        ByteBuffer(upload.text()), in: try await directory(Self.incoming, in: root).inode,
        to: ByteBuffer(blob.file.text()), in: parent, replaces ? .replace : .keep, as: caller)
    } catch let error as FileOperationError where error.number == .exists && !replaces {
      return try await finish(upload, as: blob, replaces: false)
    }
    return try await lookUp(blob.file.text(), in: parent)
  }

  private func list(before moment: Timestamp, after cookie: UInt64) async throws -> Response {
    for upload in cookie == 0 ? try await ids(in: [Self.incoming], before: moment) : [] {
      try await remove([Self.incoming, upload.text()])
    }
    guard let spaces = try await find(["spaces"]),
      let entry = try await files.entries(of: spaces.inode, after: cookie, maximum: 1, as: caller).first
    else { return Response() }
    guard let space = entry.id else { return Response(cookie: entry.cookie) }
    let found = try await ids(in: ["spaces", space.text(), "files"], before: moment)
    return Response(names: found.map { Name(BlobName(space: space, file: $0)) }, cookie: entry.cookie)
  }

  /// - Parameter hasBlobs: nil changes nothing.
  private func setUnmoved(_ node: String, _ hasBlobs: Bool?) async throws -> [String] {
    let parent = try await directory(Self.unmoved, in: root).inode
    if hasBlobs == true { _ = try await directory(node, in: parent) }
    if hasBlobs == false, try await lookUp(node, in: parent) != nil {
      try await files.removeDirectory(ByteBuffer(node), in: parent, as: caller)
    }
    return try await files.entries(of: parent, after: 0, maximum: 1000, keepsAccessTime: true, as: caller)
      .compactMap { String(validating: $0.name) }
  }

  // MARK: Names

  private func ids(in path: [String], before moment: Timestamp) async throws -> [UUID] {
    guard let directory = try await find(path)?.inode else { return [] }
    var ids = [UUID]()
    var cookie = UInt64(0)
    while true {
      let page = try await files.entries(
        of: directory, after: cookie, maximum: 1000, keepsAccessTime: true, as: caller)
      guard let last = page.last else { return ids }
      ids += page.filter { $0.attributes.modified < moment }.compactMap(\.id)
      cookie = last.cookie
    }
  }

  private func lookUp(_ name: String, in directory: InodeNumber) async throws -> FileAttributes? {
    do { return try await files.lookUp(ByteBuffer(name), in: directory, as: caller) } catch {
      if error.number == .notFound { return nil }
      throw error
    }
  }

  private func find(_ path: [String]) async throws -> FileAttributes? {
    var found: FileAttributes?
    for name in path {
      found = try await lookUp(name, in: found?.inode ?? root)
      if found == nil { break }
    }
    return found
  }

  /// Creates the directory if it is missing.
  private func directory(_ name: String, in parent: InodeNumber) async throws -> FileAttributes {
    while true {
      if let found = try await lookUp(name, in: parent) { return found }
      do {
        return try await files.create(
          NewNode(.directory, mode: 0o700), as: ByteBuffer(name), in: parent, as: caller)
      } catch {
        if error.number != .exists { throw error }
      }
    }
  }

  private func remove(_ path: [String]) async throws {
    guard let name = path.last, let parent = try await find(path.dropLast()) else { return }
    do { try await files.unlink(ByteBuffer(name), in: parent.inode, as: caller) } catch {
      if error.number != .notFound { throw error }
    }
  }
}

extension BlobDirectory.Response {
  fileprivate init(_ found: FileAttributes?) {
    self.init(file: found.map { File(inode: $0.inode.rawValue, bytes: $0.size) })
  }
}

extension FileInterface.DirectoryEntry {
  fileprivate var id: UUID? { String(validating: name).flatMap { UUID($0) } }
}
