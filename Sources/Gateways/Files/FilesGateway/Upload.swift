public import Core
import Disk
public import FileInterface
public import FilesProtocol
public import Namespace
public import Observability
public import Runtime

/// A file that is written under a temporary name, so that readers see all of it or none.
public struct Upload: Sendable {
  /// The extended attribute that sets the storage policy of an empty file: `k+m/stripe size`.
  private static let policyAttribute = ByteBuffer("user.wormfs.policy")
  /// Attempts to create the file while failing uploads remove its directory.
  private static let attemptsMaximum = 5

  private let fileID: UUID
  private let request: Wormfs_StoreFileRequest
  private let modified: Timestamp?
  private let files: any FileOperations
  private let caller: Caller
  private let paths: PathResolver
  private var entry = PathResolver.Entry(InodeNumber.root, ByteBuffer())
  private var newDirectories: [PathResolver.Entry] = []
  /// nil unless the file exists under its temporary name.
  private var inode: InodeNumber?
  private var handle: FileHandle?
  /// The file whose owner and permissions the new one gets, since the request replaces it and names no mode.
  private var predecessor: FileAttributes?

  public init(
    _ request: Wormfs_StoreFileRequest, to files: any FileOperations, as caller: Caller,
    followsLinks: Bool = true
  )
    throws(FileOperationError)
  {
    self.request = request
    self.files = files
    self.caller = caller
    paths = PathResolver(files: files, caller: caller, followsLinks: followsLinks)
    fileID = request.fileID.isEmpty ? UUID.random() : try FilesRPCService.fileID(request.fileID)
    modified = request.hasMtime ? Timestamp(request.mtime) : nil
    if request.hasMtime && modified == nil { throw FileOperationError(.invalid, "the time is out of range") }
  }

  /// Stores the content of the request, and then that of `next` until it returns nil. After an error nothing of the file remains.
  public mutating func store(
    _ administration: any FileAdministration, on loop: EventLoop, logger: Logger,
    next: () async throws -> ByteBuffer?
  ) async throws -> Wormfs_StoreFileResponse {
    var part = Optional(request.data)
    var checksum = CRC32()
    var size = UInt64(0)
    do {
      let handle = try await begin()
      if request.hasSize { try await files.checkSpace(forUploadOf: request.size, to: handle) }
      while let data = part {
        data.withReadableBytes { checksum.update($0) }
        if !data.isEmpty { try await files.write(data, to: handle, at: size) }
        size += UInt64(data.count)
        part = try await next()
      }
      if request.hasSize && request.size != size || request.hasCrc32 && request.crc32 != checksum.value {
        throw FileOperationError(.invalid, "the content does not have the expected size and CRC32")
      }
      try await finish()
    } catch {
      // The task may be cancelled, which would end the removal too.
      await loop.spawn { [self] in await abandon(administration, logger) }.value
      throw error
    }
    var response = Wormfs_StoreFileResponse()
    response.fileID = fileID.bytes
    response.size = size
    response.crc32 = checksum.value
    return response
  }

  /// Creates the file and missing directories.
  private mutating func begin() async throws(FileOperationError) -> FileHandle {
    let file = try await create()
    inode = file.attributes.inode
    handle = file.handle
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
    var attempts = 0
    while true {
      do {
        var created = newDirectories
        defer { newDirectories = created }
        entry = try await paths.entry(
          at: request.path, createsDirectories: true
        ) { created.append($0) }
        let old = try await checkName()
        predecessor = request.mode == 0 && old?.kind == .file ? old : nil
        let mode = predecessor == nil ? request.mode : 0o600
        var node = mode == 0 ? NewNode.standard(.file) : NewNode(.file, mode: mode)
        if mode == 0 && request.hasSourceMode {
          // A default ACL may let those write who could read the original.
          node.mode = request.sourceMode & 0o755
          node.maskedBits = (request.sourceMode & 0o044) >> 1
        }
        node.fileID = fileID
        node.path = request.path
        return try await files.createAndOpen(
          node, as: FileName.upload(of: fileID), in: entry.directory, [.write, .exclusive], as: caller)
      } catch {
        attempts += 1
        let isRemoved = error.number == .stale || error.number == .notFound
        if !isRemoved || attempts == Self.attemptsMaximum { throw error }
      }
    }
  }

  /// Refuses a name before the content is sent, and returns the file that has it. The rename decides races.
  private func checkName() async throws(FileOperationError) -> FileAttributes? {
    let old: FileAttributes
    do {
      old = try await files.lookUp(entry.name, in: entry.directory, as: caller)
    } catch {
      if error.number == .notFound { return nil }
      throw error
    }
    if request.exclusive { throw conflict }
    if old.kind == .directory { throw FileOperationError(.isDirectory) }
    return old
  }

  private func inheritAccess(of old: FileAttributes, by inode: InodeNumber) async throws(FileOperationError) {
    // A user who could not have written the old file must not pass the new content off as its owner's.
    guard old.user == caller.user || (try? Permissions.check(.write, of: old, for: caller)) != nil else {
      return
    }
    let new = try await files.setAttributes(
      AttributeChange(user: old.user, group: old.group), of: inode, through: nil, as: .root)
    if new.acl(.access) != old.acl(.access) {
      try await files.setExtendedAttribute(
        AccessControlList.Kind.access.attribute, to: old.acl(.access)?.encoded ?? ByteBuffer(),
        .createOrReplace, of: inode, as: .root)
    }
    _ = try await files.setAttributes(
      AttributeChange(mode: old.mode & 0o777), of: inode, through: nil, as: .root)
  }

  private var conflict: FileOperationError { FileOperationError(.exists, "\(request.path) exists") }

  /// Gives the file its name, after its content and before the return durably.
  private mutating func finish() async throws(FileOperationError) {
    guard let inode, let handle else { preconditionFailure("the upload has begun") }
    try await files.sync(handle)
    self.handle = nil
    try await files.close(handle)
    if let modified {
      var change = AttributeChange()
      change.modified = .at(modified)
      _ = try await files.setAttributes(change, of: inode, through: nil, as: caller)
    }
    // The permissions may have changed during the transfer.
    if let predecessor {
      let current = try await checkName().flatMap { $0.kind == .file ? $0 : nil }
      try await inheritAccess(of: current ?? predecessor, by: inode)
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
  private func abandon(_ administration: any FileAdministration, _ logger: Logger) async {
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
