import Core
import Disk
import FileInterface
import FilesProtocol
import Namespace
import Observability
import Runtime

/// A file that is written under a temporary name, so that readers see all of it or none.
struct Upload: Sendable {
  /// The extended attribute that sets the storage policy of an empty file: `k+m/stripe size`.
  private static let policyAttribute = ByteBuffer("user.wormfs.policy")
  /// Attempts to create the file while failing uploads remove its directory.
  private static let attemptsMaximum = 5

  let fileID: UUID
  private let request: Wormfs_StoreFileRequest
  private let modified: Timestamp?
  private let files: any FileOperations
  private let caller: Caller
  private var entry = PathResolver.Entry(InodeNumber.root, ByteBuffer())
  private var newDirectories: [PathResolver.Entry] = []
  /// nil unless the file exists under its temporary name.
  private var inode: InodeNumber?
  private var handle: FileHandle?

  init(_ request: Wormfs_StoreFileRequest, _ client: FilesRPCService.Client) throws(FileOperationError) {
    (self.request, files, caller) = (request, client.files, try client.caller(nil))
    if !request.fileID.isEmpty && client.user.role != .admin {
      throw FileOperationError(.notPermitted, "choosing the id of a file needs the role admin")
    }
    var random = SystemRandomNumberGenerator()
    fileID = request.fileID.isEmpty ? UUID(version4: &random) : try FilesRPCService.fileID(request.fileID)
    modified = request.hasMtime ? Timestamp(request.mtime) : nil
    if request.hasMtime && modified == nil { throw FileOperationError(.invalid, "the time is out of range") }
  }

  /// Creates the file and missing directories. After an error, call `abandon`.
  mutating func begin() async throws(FileOperationError) -> FileHandle {
    let file = try await create()
    (inode, handle) = (file.attributes.inode, file.handle)
    guard request.hasPolicy else { return file.handle }
    // The creator needs no permission of the file's mode.
    var owner = caller
    owner.needsCheck = false
    let policy = "\(request.policy.dataShards)+\(request.policy.parityShards)/\(request.policy.stripeSize)"
    try await files.setExtendedAttribute(
      Self.policyAttribute, to: ByteBuffer(policy), .createOrReplace, of: file.attributes.inode, as: owner)
    return file.handle
  }

  private mutating func create() async throws(FileOperationError) -> OpenedFile {
    var node = request.mode == 0 ? NewNode.standard(.file) : NewNode(.file, mode: request.mode)
    (node.fileID, node.path) = (fileID, request.path)
    var attempts = 0
    while true {
      do {
        var created = newDirectories
        defer { newDirectories = created }
        entry = try await PathResolver(files: files, caller: caller).entry(
          at: request.path, createsDirectories: true
        ) { created.append($0) }
        try await checkName()
        return try await files.createAndOpen(
          node, as: FileName.upload(of: fileID), in: entry.directory, [.write, .exclusive], as: caller)
      } catch {
        attempts += 1
        let isRemoved = error.number == .stale || error.number == .notFound
        if !isRemoved || attempts == Self.attemptsMaximum { throw error }
      }
    }
  }

  /// Refuses a name before the content is sent. The rename decides races.
  private func checkName() async throws(FileOperationError) {
    let kind: InodeKind
    do {
      kind = try await files.lookUp(entry.name, in: entry.directory, as: caller).kind
    } catch {
      if error.number == .notFound { return }
      throw error
    }
    if request.exclusive { throw conflict }
    if kind == .directory { throw FileOperationError(.isDirectory) }
  }

  private var conflict: FileOperationError { FileOperationError(.exists, "\(request.path) exists") }

  /// Gives the file its name, after its content and before the return durably.
  mutating func finish() async throws(FileOperationError) {
    guard let inode, let handle else { preconditionFailure("the upload has begun") }
    try await files.sync(handle)
    self.handle = nil
    try await files.close(handle)
    if let modified {
      var change = AttributeChange()
      change.modified = .at(modified)
      _ = try await files.setAttributes(change, of: inode, through: nil, as: caller)
    }
    do {
      try await files.rename(
        FileName.upload(of: fileID), in: entry.directory, to: entry.name, in: entry.directory,
        request.exclusive ? .keep : .replace, as: caller)
    } catch {
      throw error.number == .exists ? conflict : error
    }
    // A replaced file is deleted by now, so its successor stays even if the sync fails.
    if !request.exclusive { self.inode = nil }
    try await files.syncDirectory(entry.directory)
  }

  /// Removes the file, and the directories that were created for it.
  func abandon(_ administration: any FileAdministration, _ logger: Logger) async {
    do { if let handle { try await files.close(handle) } } catch {
      logger.debug("closing an unfinished upload failed", ["cause": .error(error)])
    }
    do {
      if let inode { try await administration.discard(inode) }
      for (directory, name) in newDirectories.reversed() {
        try await files.removeDirectory(name, in: directory, as: caller)
      }
    } catch {
      if error.number == .notEmpty { return }
      logger.warning(
        "removing an unfinished upload failed", ["path": .string(request.path), "cause": .error(error)])
    }
  }
}
