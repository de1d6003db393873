public import Core
import Disk
public import FileInterface
public import FilesProtocol
import GRPC
public import Namespace
import Protobuf
import Runtime

extension RemoteFileSystem.Attempt {
  /// The caller in a request. Only an administrator can act for the local caller.
  func caller(_ caller: Caller) -> Wormfs_Caller? { session.isAdmin ? Wormfs_Caller(caller) : nil }
}

/// A request that may name the user for whom it is made.
private protocol CallerRequest {
  var caller: Wormfs_Caller { get set }
}

extension CallerRequest {
  fileprivate mutating func set(_ caller: Caller, _ attempt: RemoteFileSystem.Attempt) {
    if let caller = attempt.caller(caller) { self.caller = caller }
  }
}

extension Wormfs_LinkRequest: CallerRequest {}
extension Wormfs_LookupRequest: CallerRequest {}
extension Wormfs_MkdirRequest: CallerRequest {}
extension Wormfs_MknodRequest: CallerRequest {}
extension Wormfs_ReadDirRequest: CallerRequest {}
extension Wormfs_RenameRequest: CallerRequest {}
extension Wormfs_SetAttrRequest: CallerRequest {}
extension Wormfs_SymlinkRequest: CallerRequest {}
extension Wormfs_UnlinkRequest: CallerRequest {}
extension Wormfs_XattrRequest: CallerRequest {}

// MARK: Names and attributes

extension RemoteFileSystem {
  private typealias Methods = Wormfs_WormFSService.Methods

  public func lookUp(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await perform { attempt throws(CallError) in
      self.files.observed(try await self.lookUp(name, in: directory, as: caller, attempt))
    }
  }

  func lookUp(
    _ name: ByteBuffer, in directory: InodeNumber, as caller: Caller, _ attempt: Attempt
  ) async throws(CallError) -> FileAttributes {
    var request = Wormfs_LookupRequest()
    request.parent = directory.rawValue
    request.name = name
    request.set(caller, attempt)
    return try attempt.session.received(try await attempt.session.call(Methods.lookup, request).attr)
  }

  /// The attributes of a name; nil if there is none.
  func find(
    _ name: ByteBuffer, in directory: InodeNumber, as caller: Caller, _ attempt: Attempt
  ) async throws(CallError) -> FileAttributes? {
    do { return try await lookUp(name, in: directory, as: caller, attempt) } catch {
      if case .failed(let cause) = error, cause.number == .notFound { return nil }
      throw error
    }
  }

  public func attributes(of inode: InodeNumber) async throws(FileOperationError) -> FileAttributes {
    if let attributes = files.prefetched.attributes(of: inode) { return attributes }
    return try await perform { attempt throws(CallError) in
      self.files.observed(try await attempt.session.attributes(of: inode))
    }
  }

  static func attributes(_ attempt: Attempt, _ inode: InodeNumber) async throws(CallError)
    -> FileAttributes
  {
    try await attempt.session.attributes(of: inode)
  }

  public func setAttributes(
    _ change: AttributeChange, of inode: InodeNumber, through handle: FileHandle?, as caller: Caller
  ) async throws(FileOperationError) -> FileAttributes {
    var file: RemoteFile?
    if let handle { file = try files.file(handle) }
    if let size = change.size { try await storeWrites(of: inode, beforeResizingTo: size) }
    let before = LockedValue<ContentVersion?>(nil)
    let resizes = change.size != nil
    // Emptying a file is committed only by its next flush, so the log does not show whether that has survived.
    let attributes = try await performChange(
      of: { (_: FileAttributes) in [inode] }, changesContent: resizes,
      ifExecuted: change.size == 0 ? nil : Self.attributes
    ) {
      [file] attempt throws(CallError) in
      if !attempt.unresolved.isEmpty && !change.onlyTruncates {
        let found = try await attempt.session.attributes(of: inode)
        if change.isApplied(in: found) { return found }
        try attempt.unresolved.checkNotExecuted(witness: found)
      }
      var request = Wormfs_SetAttrRequest(change)
      request.request = attempt.request
      request.ref.ino = inode.rawValue
      request.set(caller, attempt)
      if let file { request.lockID = try await self.files.handle(of: file, in: attempt.session) }
      var formerSize: UInt64 = 0
      if let size = change.size {
        try file?.checkWritable()
        formerSize = try await self.prepareTruncation(of: inode, to: size, before: before, attempt)
      }
      let attributes = try attempt.session.received(
        try await attempt.session.call(Methods.setAttr, request).attr)
      if let file, change.size == 0 {
        self.files.noteTruncation(through: file, formerSize: formerSize, generation: attributes.generation)
        // The files may have been restored without it.
        if attempt.session.isAbandoned { throw .lateResponse }
      }
      return attributes
    }
    files.noteVersion(attributes)
    if let size = change.size {
      files.resize(inode, to: size)
      if size == 0 { unsynced.noteEmptied(inode) }
    } else if change != AttributeChange() {
      for writer in files.writers(of: inode) { writer.advance(to: attributes.generation) }
    }
    return attributes
  }

  public func target(ofLink inode: InodeNumber) async throws(FileOperationError) -> ByteBuffer {
    try await perform { attempt throws(CallError) in
      var request = Wormfs_ReadLinkRequest()
      request.ref.ino = inode.rawValue
      return try await attempt.session.call(Methods.readLink, request).target
    }
  }

  // MARK: Creating

  public func create(_ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await performChange(of: { [directory, $0.inode] }, ifExecuted: Self.attributes) {
      attempt throws(CallError) in
      if let created = try await self.created(name, in: directory, as: caller, attempt) { return created }
      try await attempt.unresolved.checkNotExecuted(witness: directory, in: attempt.session)
      let response: Wormfs_AttrResponse
      switch node.kind {
      case .directory:
        var request = Wormfs_MkdirRequest()
        request.parent = directory.rawValue
        request.name = name
        request.mode = node.mode
        request.maskedBits = node.maskedBits
        request.request = attempt.request
        request.set(caller, attempt)
        response = try await attempt.session.call(Methods.mkdir, request)
      case .symbolicLink:
        var request = Wormfs_SymlinkRequest()
        request.parent = directory.rawValue
        request.name = name
        request.target = node.target
        request.request = attempt.request
        request.set(caller, attempt)
        response = try await attempt.session.call(Methods.symlink, request)
      case .file, .pipe, .socket, .characterDevice, .blockDevice:
        var request = Wormfs_MknodRequest()
        request.parent = directory.rawValue
        request.name = name
        request.mode = node.mode
        request.maskedBits = node.maskedBits
        request.kind = Wormfs_Attr.Kind(node.kind)
        request.rdev = node.device
        request.request = attempt.request
        request.set(caller, attempt)
        response = try await attempt.session.call(Methods.mknod, request)
      }
      return try attempt.session.received(response.attr)
    }
  }

  /// The inode that an earlier try of the call has created in a session that has ended; nil if it has not.
  func created(
    _ name: ByteBuffer, in directory: InodeNumber, as caller: Caller, _ attempt: Attempt
  ) async throws(CallError) -> FileAttributes? {
    if attempt.unresolved.isEmpty { return nil }
    guard let found = try await find(name, in: directory, as: caller, attempt) else { return nil }
    return attempt.unresolved.contains { $0.session.fileID(of: $0.request) == found.fileID } ? found : nil
  }

  public func link(_ inode: InodeNumber, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await performChange(of: { _ in [directory, inode] }, ifExecuted: Self.attributes) {
      attempt throws(CallError) in
      if !attempt.unresolved.isEmpty,
        let found = try await self.find(name, in: directory, as: caller, attempt),
        found.inode == inode
      {
        return found
      }
      try await attempt.unresolved.checkNotExecuted(witness: inode, in: attempt.session)
      try self.unsynced.reportIncomplete(inode)
      var request = Wormfs_LinkRequest()
      request.parent = directory.rawValue
      request.name = name
      request.ref.ino = inode.rawValue
      request.request = attempt.request
      request.set(caller, attempt)
      return try attempt.session.received(try await attempt.session.call(Methods.link, request).attr)
    }
  }

  // MARK: Removing and renaming

  public func unlink(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await remove(name, in: directory, as: caller, Methods.unlink)
  }

  public func removeDirectory(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await remove(name, in: directory, as: caller, Methods.rmdir)
  }

  private func remove(
    _ name: ByteBuffer, in directory: InodeNumber, as caller: Caller,
    _ method: GRPCMethod<Wormfs_UnlinkRequest, Wormfs_Empty>
  ) async throws(FileOperationError) {
    try await performChange(of: { _ in [directory] }, ifExecuted: { _, _ in }) { attempt throws(CallError) in
      if !attempt.unresolved.isEmpty {
        guard let found = try await self.find(name, in: directory, as: caller, attempt) else { return }
        try attempt.unresolved.checkNotExecuted(witness: found)
      }
      var request = Wormfs_UnlinkRequest()
      request.parent = directory.rawValue
      request.name = name
      request.request = attempt.request
      request.set(caller, attempt)
      _ = try await attempt.session.call(method, request)
    }
  }

  public func rename(
    _ name: ByteBuffer, in directory: InodeNumber, to newName: ByteBuffer, in newDirectory: InodeNumber,
    _ mode: RenameMode, as caller: Caller
  ) async throws(FileOperationError) {
    try await performChange(of: { _ in [directory, newDirectory] }, ifExecuted: { _, _ in }) {
      attempt throws(CallError) in
      if let doubt = attempt.unresolved.first {
        guard let source = try await self.find(name, in: directory, as: caller, attempt) else {
          let target = try await self.find(newName, in: newDirectory, as: caller, attempt)
          if mode != .exchange, let target, target.changed > doubt.lastSeenChange { return }
          throw Self.doubtfulChange
        }
        try attempt.unresolved.checkNotExecuted(witness: source)
      }
      let moved = [(name, directory)] + (mode == .exchange ? [(newName, newDirectory)] : [])
      for (name, directory) in moved where self.unsynced.hasIncompleteFiles {
        guard let file = try await self.find(name, in: directory, as: caller, attempt) else { continue }
        try self.unsynced.reportIncomplete(file.inode)
      }
      var request = Wormfs_RenameRequest()
      request.oldParent = directory.rawValue
      request.oldName = name
      request.newParent = newDirectory.rawValue
      request.newName = newName
      request.flags = UInt32(mode.rawValue)
      request.request = attempt.request
      request.set(caller, attempt)
      _ = try await attempt.session.call(Methods.rename, request)
    }
  }

  // MARK: Directories

  public func entries(
    of directory: InodeNumber, after cookie: UInt64, maximum: Int, keepsAccessTime: Bool, as caller: Caller
  )
    async throws(FileOperationError) -> [FileInterface.DirectoryEntry]
  {
    // The kernel asks for the next page until a page is empty.
    if let end = listingEnd.withLock({ $0.take() }), end.directory == directory, end.cookie == cookie,
      SystemTime().monotonic < end.expiry
    {
      return []
    }
    return try await perform { attempt throws(CallError) in
      var request = Wormfs_ReadDirRequest()
      request.ino = directory.rawValue
      request.cursor = DirectoryCursor.bytes(cookie)
      request.max = UInt32(clamping: max(maximum, 1))
      request.withAttrs = true
      request.keepsAtime = keepsAccessTime
      request.set(caller, attempt)
      let response = try await attempt.session.call(Methods.readDir, request)
      if self.configuration.combinesCalls, response.end,
        let last = response.entries.last.flatMap({ DirectoryCursor.cookie($0.cursor) })
      {
        self.listingEnd.withLock { $0 = (directory, last, SystemTime().monotonic.advanced(by: .seconds(1))) }
      }
      return try response.entries.map { entry throws(CallError) in
        guard let cookie = DirectoryCursor.cookie(entry.cursor) else {
          throw .failed(FileOperationError(.inputOutput, "the node sent an invalid cursor"))
        }
        if !entry.hasAttr, let kind = InodeKind(rawValue: entry.kind.rawValue) {
          return FileInterface.DirectoryEntry(
            name: entry.name, cookie: cookie, inode: InodeNumber(entry.ino), kind: kind)
        }
        return FileInterface.DirectoryEntry(
          name: entry.name, cookie: cookie,
          attributes: self.files.observed(try attempt.session.received(entry.attr)))
      }
    }
  }

  public func syncDirectory(_ inode: InodeNumber) async throws(FileOperationError) {
    try await syncNode(through: inode)
    try unsynced.reportLoss(of: inode, isDirectory: true)
  }

  /// Makes all that the node has committed durable.
  func syncNode(through directory: InodeNumber) async throws(FileOperationError) {
    let changes = unsynced.lastNumber
    try await perform { attempt throws(CallError) in
      var request = Wormfs_HandleRequest()
      request.ino = directory.rawValue
      request.brief = true
      _ = try await attempt.session.call(Methods.fsync, request)
      try await self.unsynced.noteSync(through: changes, in: attempt.session)
    }
  }

  // MARK: Extended attributes

  private static func request(_ name: ByteBuffer, of inode: InodeNumber) -> Wormfs_XattrRequest {
    var request = Wormfs_XattrRequest()
    request.ref.ino = inode.rawValue
    request.name = name
    return request
  }

  public func extendedAttribute(_ name: ByteBuffer, of inode: InodeNumber) async throws(FileOperationError)
    -> ByteBuffer
  {
    try await perform { attempt throws(CallError) in
      try await attempt.session.call(Methods.getXattr, Self.request(name, of: inode)).value
    }
  }

  public func extendedAttributes(of inode: InodeNumber) async throws(FileOperationError) -> [ByteBuffer] {
    try await perform { attempt throws(CallError) in
      try await attempt.session.call(Methods.listXattr, Self.request(ByteBuffer(), of: inode)).names
    }
  }

  public func setExtendedAttribute(
    _ name: ByteBuffer, to value: ByteBuffer, _ mode: ExtendedAttributeMode, of inode: InodeNumber,
    as caller: Caller
  ) async throws(FileOperationError) {
    // Earlier writes would remove the capabilities if they were repeated after a restart of the node.
    if name == ExtendedAttributeName.capabilities { try await storeWrites(of: inode) }
    try await performChange(of: { _ in [inode] }, ifExecuted: { _, _ in }) { attempt throws(CallError) in
      try await attempt.unresolved.checkNotExecuted(witness: inode, in: attempt.session)
      var request = Self.request(name, of: inode)
      request.value = value
      request.flags = UInt32(mode.rawValue)
      request.request = attempt.request
      request.set(caller, attempt)
      _ = try await attempt.session.call(Methods.setXattr, request)
    }
  }

  public func removeExtendedAttribute(_ name: ByteBuffer, of inode: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await performChange(of: { _ in [inode] }, ifExecuted: { _, _ in }) { attempt throws(CallError) in
      try await attempt.unresolved.checkNotExecuted(witness: inode, in: attempt.session)
      var request = Self.request(name, of: inode)
      request.request = attempt.request
      request.set(caller, attempt)
      _ = try await attempt.session.call(Methods.removeXattr, request)
    }
  }

  // MARK: The file system

  public func statistics() async throws(FileOperationError) -> FileSystemStatistics {
    try await perform { attempt throws(CallError) in
      FileSystemStatistics(try await attempt.session.call(Methods.statFs, Wormfs_Empty()))
    }
  }

  /// The first change after each connection is `all`.
  public func watch(_ deliver: @escaping @Sendable (FileSystemChange) async -> Void)
    async throws(FileOperationError)
  {
    while !Task.isCancelled {
      do {
        try await perform { attempt throws(CallError) in try await self.watch(attempt, deliver) }
      } catch {
        if Task.isCancelled { return }
        throw error
      }
    }
  }

  /// Returns when the connection is lost after the first event.
  private func watch(
    _ attempt: Attempt, _ deliver: @Sendable (FileSystemChange) async -> Void
  ) async throws(CallError) {
    let call = try await attempt.session.start(Methods.watchEvents, lane: .waiting)
    var hasBegun = false
    do {
      try await call.call { () throws(GRPCStatus) in
        try await call.requests.send(Wormfs_Empty())
        try await call.requests.finish()
        while let event = try await call.responses.next() {
          hasBegun = true
          let change = FileSystemChange(event)
          if case .inode(let inode) = change {
            files.outdate(inode)
          } else if change == .all {
            files.outdate(nil)
          }
          await deliver(change)
        }
      }
    } catch {
      guard hasBegun, case .disconnected = error else { throw error }
    }
  }
}
