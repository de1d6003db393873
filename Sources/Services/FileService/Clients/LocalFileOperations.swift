import Chunks
public import Core
package import Database
import Disk
public import FileInterface
public import Namespace
import Observability
import Projections
import Runtime

/// A client of the file system, with its open files and locks.
public final class LocalFileOperations: FileOperations {
  struct Handle {
    let file: OpenFile
    let mode: OpenMode
    /// True if root opened the handle. Writes by other users clear the set-user-ID bit.
    let isRoot: Bool
    /// True from a flush until the next change through this handle.
    var isFlushed = false
  }

  private struct State: ~Copyable {
    var handles: [FileHandle: Handle] = [:]
    /// The number of handles of each file.
    var counts: [InodeNumber: Int] = [:]
    var next: UInt64 = 1
    /// The files whose flush has failed since the last sync of a directory, up to `handlesMaximum`.
    var unflushed: Set<InodeNumber> = []
  }

  /// The maximum number of open files for one client.
  public static let handlesMaximum = 65_536

  public let id: UUID
  let service: FileService
  /// The name under which a mount on another machine returns after a restart of the node.
  let remoteName = LockedValue<UUID?>(nil)
  private let state = LockedValue(State())

  init(_ id: UUID, of service: FileService) {
    self.id = id
    self.service = service
  }

  /// Closes all files and removes all locks.
  public func disconnect() async {
    let handles = state.withLock { Array($0.handles.keys) }
    for handle in handles {
      do { try await close(handle) } catch {
        service.logger.error("closing a client's file failed", ["cause": .describing(error)])
      }
    }
  }

  // MARK: Names and attributes

  public func lookUp(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    func query() async throws(FileOperationError) -> Result<FileAttributes, FileOperationError> {
      try await service.read { queries throws(DatabaseError) in
        try await queries.lookUp(name, in: directory, as: caller)
      }
    }
    // The lease is checked first, because another client may store the file and give its lease back during
    // the query.
    let mayBeHeld = service.lease(of: directory)?.client ?? id != id
    var found = try await query()
    if case .failure(let error) = found, error.number == .notFound {
      try await service.visit(directory, by: id)
      if mayBeHeld { found = try await query() }
    }
    return service.current(try found.get())
  }

  public func attributes(of inode: InodeNumber) async throws(FileOperationError) -> FileAttributes {
    service.current(try await service.inode(inode).attributes)
  }

  /// Returns the stored attributes of an inode that has a name or is open.
  func existing(_ inode: InodeNumber) async throws(FileOperationError) -> FileAttributes {
    let attributes = try await service.inode(inode).attributes
    if attributes.links == 0 && service.openFile(inode) == nil { throw FileOperationError(.stale) }
    return attributes
  }

  public func setAttributes(
    _ change: AttributeChange, of inode: InodeNumber, through handle: FileHandle?, as caller: Caller
  ) async throws(FileOperationError) -> FileAttributes {
    if change.size != nil {
      if let handle {
        let found = try self.handle(handle)
        if found.file.inode != inode || !found.mode.contains(.write) { throw FileOperationError(.invalid) }
        // A client that reconnects after a restart repeats truncations that it has acknowledged, which must
        // not fail.
        if change.size == 0 && !found.mode.contains(.reopen) {
          try await service.space.checkReplacing(found.file)
        }
        state.withLock { $0.handles[handle]?.isFlushed = false }
      }
      try await resize(inode, to: change, isOpen: handle != nil, as: caller)
    }
    var rest = change
    rest.size = nil
    if rest.accessed != nil, service.accessTimes[inode] != nil {
      await service.storeAccessTimes()
    }
    // An open file has the permissions in memory, and the command's reply has the other attributes, so no
    // query is needed.
    let known = rest == AttributeChange() ? nil : service.openFile(inode)?.attributes
    var attributes = if let known { known } else { service.current(try await existing(inode)) }
    if known != nil, let file = service.openFile(inode), try await join(rest, withContentOf: file, as: caller)
    {
      attributes = service.current(file.attributes)
    } else if rest != AttributeChange(),
      !rest.isRedundant(for: attributes, as: caller, at: service.clock.now())
    {
      if rest.widensAccess(to: attributes) { try await service.settleBeforeWideningAccess(to: inode) }
      // Without a commit, the time of an earlier buffered write would later replace the time that is set now.
      if let file = service.openFile(inode),
        rest.modified != nil || !file.withBuffer({ $0.holdsOnlyTruncation })
      {
        try await service.space.checkEarlyTruncation(of: file)
        try await service.commit(file)
      }
      let changed = try await service.change(.setAttributes(rest, inode, caller), by: id)
      service.openFile(inode)?.update(changed)
      attributes = service.current(changed)
    }
    if attributes.links == 0 && service.openFile(inode) == nil { throw FileOperationError(.stale) }
    publish(.inode(inode))
    return attributes
  }

  /// Commits a change of attributes in the same command as the file's buffered content. Programs that unpack
  /// or copy a file set its attributes before they close it.
  ///
  /// - Returns: false if the change needs a command of its own.
  private func join(_ change: AttributeChange, withContentOf file: OpenFile, as caller: Caller)
    async throws(FileOperationError) -> Bool
  {
    try await service.checkPathLocks(against: .inode(file.inode), by: id)
    // A new file has no former content that other permissions could expose.
    guard
      change == AttributeChange(modified: change.modified)
        || file.withBuffer({ $0.hasFreshNames && $0.commits == 0 }),
      !caller.needsCheck || [0, file.attributes.user].contains(caller.user)
    else { return false }
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    guard file.withBuffer({ $0.isModified && $0.uncommittedStripes > 0 }) else { return false }
    try await service.commitRequest(to: file, setting: change, as: caller)
    return true
  }

  private func resize(
    _ inode: InodeNumber, to change: AttributeChange, isOpen: Bool, as caller: Caller
  ) async throws(FileOperationError) {
    let stored = try await service.inode(inode)
    let attributes = service.current(try await existing(inode))
    if attributes.kind == .directory { throw FileOperationError(.isDirectory) }
    if attributes.kind != .file { throw FileOperationError(.invalid) }
    if !isOpen { try Permissions.check(.write, of: attributes, for: caller) }
    guard let size = change.size else { return }
    service.locks.beginUse(of: inode, by: id)
    defer { service.locks.endUse(of: inode, by: id) }
    if !isOpen { try await service.checkPathLocks(against: .inode(inode), by: id) }
    let file = try await service.open(stored, writes: true)
    do {
      try await service.dropPrivileges(of: file, byRoot: caller.user == 0)
      if size == 0 && isOpen {
        try await beginReplacing(file)
      } else {
        try await service.resize(file, to: size)
      }
    } catch {
      try await service.close(file)
      throw error
    }
    try await service.close(file, commits: false)
  }

  /// After a restart, only the mount knows of a truncation that was not committed. So the node has to wait for that mount.
  private func beginReplacing(_ file: OpenFile) async throws(FileOperationError) {
    if file.attributes.size > 0, let name = remoteName.withLock({ $0 }) {
      try await service.gracePeriod.add(name, in: service)
    }
    try await service.beginReplacing(file)
  }

  public func target(ofLink inode: InodeNumber) async throws(FileOperationError) -> ByteBuffer {
    _ = try await service.inode(inode)
    let target = try await service.read { queries throws(DatabaseError) in
      try await queries.target(ofLink: inode)
    }
    guard let target else { throw FileOperationError(.invalid) }
    return target
  }

  public func create(_ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await create(node, folder: "", as: name, in: directory, as: caller)
  }

  private func create(
    _ node: NewNode, folder: String, as name: ByteBuffer, in directory: InodeNumber,
    as caller: Caller
  ) async throws(FileOperationError) -> FileAttributes {
    let inode = NewInode(
      node.kind, mode: node.mode, maskedBits: node.maskedBits, device: node.device, target: node.target,
      folder: folder,
      fileID: node.fileID)
    let attributes = try await service.change(.create(inode, name: name, in: directory, caller), by: id)
    publish(.name(name, in: directory), .inode(directory))
    return attributes
  }

  public func link(_ inode: InodeNumber, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    _ = try await existing(inode)
    if let file = service.openFile(inode) { try await service.commit(file) }
    try service.openFiles.discarded.report(inode)
    let attributes = try await service.change(.link(inode, name: name, in: directory, caller), by: id)
    publish(.name(name, in: directory), .inode(directory), .inode(inode))
    return service.current(attributes)
  }

  public func unlink(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    publish(try await service.submit(.unlink(name: name, in: directory, caller), by: id))
    publish(.name(name, in: directory), .inode(directory))
  }

  public func removeDirectory(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    _ = try await service.submit(.removeDirectory(name: name, in: directory, caller), by: id)
    publish(.name(name, in: directory), .inode(directory))
  }

  public func rename(
    _ name: ByteBuffer, in directory: InodeNumber, to newName: ByteBuffer, in newDirectory: InodeNumber,
    _ mode: RenameMode, as caller: Caller
  ) async throws(FileOperationError) {
    let isMoved = directory != newDirectory
    try await commitContent(of: name, in: directory, isMoved: isMoved)
    if mode == .exchange { try await commitContent(of: newName, in: newDirectory, isMoved: isMoved) }
    let rename = Rename(name, in: directory, to: newName, in: newDirectory, mode.rule)
    let reply = try await service.submit(.rename(rename, caller), by: id)
    publish(reply)
    publish(
      .name(name, in: directory), .name(newName, in: newDirectory), .inode(directory), .inode(newDirectory))
  }

  /// Commits the buffered content of a file that is about to be renamed.
  ///
  /// The log must have the content before the new name, or a crash would replace a saved file with an empty
  /// file. This also holds if the new name is unused, since its file may just have been removed or moved
  /// away.
  private func commitContent(of name: ByteBuffer, in directory: InodeNumber, isMoved: Bool)
    async throws(FileOperationError)
  {
    if service.openFiles.count == 0 && service.openFiles.discarded.isEmpty { return }
    let found = try await service.read { queries throws(DatabaseError) in
      try await queries.lookUp(name, in: directory)
    }
    guard let inode = found?.attributes.inode else { return }
    if let file = service.openFile(inode) { try await service.commit(file) }
    // A directory may move to a parent that more users can enter.
    if isMoved, found?.attributes.kind == .directory {
      try await service.settleBeforeWideningAccess(to: inode)
    }
    try service.openFiles.discarded.report(inode)
  }

  public func entries(
    of directory: InodeNumber, after cookie: UInt64, maximum: Int, keepsAccessTime: Bool, as caller: Caller
  )
    async throws(FileOperationError) -> [FileInterface.DirectoryEntry]
  {
    let attributes = try await existing(directory)
    if attributes.kind != .directory { throw FileOperationError(.notDirectory) }
    try Permissions.check(.read, of: attributes, for: caller)
    try await service.visit(directory, by: id)
    if cookie == 0 && !keepsAccessTime { await service.recordAccess(attributes) }
    let entries = try await service.read { queries throws(DatabaseError) in
      try await queries.entries(of: directory, after: cookie, maximum: maximum)
    }
    return entries.map { entry in
      FileInterface.DirectoryEntry(
        name: entry.name, cookie: entry.cookie, attributes: service.current(entry.inode.attributes))
    }
  }

  // MARK: Open files

  public func createAndOpen(
    _ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, _ mode: OpenMode, as caller: Caller
  ) async throws(FileOperationError) -> OpenedFile {
    if node.kind != .file { throw FileOperationError(.invalid) }
    if node.path != nil { await service.openFiles.choosingFolder.lock() }
    defer { if node.path != nil { service.openFiles.choosingFolder.unlock() } }
    let folder = if let path = node.path { try await service.unusedFolder(for: path) } else { "" }
    var inode: StoredInode
    do {
      inode = StoredInode(
        try await create(node, folder: folder, as: name, in: directory, as: caller)
      )
    } catch {
      if error.number != .exists || mode.contains(.exclusive) { throw error }
      let existing = try await lookUp(name, in: directory, as: caller)
      return try await open(existing.inode, mode, as: caller)
    }
    inode.folder = folder
    return try await opened(inode, mode, isNew: true, as: caller)
  }

  public func open(_ inode: InodeNumber, _ mode: OpenMode, as caller: Caller) async throws(FileOperationError)
    -> OpenedFile
  {
    let stored = try await service.inode(inode)
    // A deleted file can be used only through handles that were opened before its deletion.
    if stored.attributes.links == 0 && service.openFile(inode) == nil && !mode.contains(.reopen) {
      throw FileOperationError(.stale)
    }
    switch stored.attributes.kind {
    case .file: break
    case .directory:
      if mode.changesContent { throw FileOperationError(.isDirectory) }
    case .symbolicLink: throw FileOperationError(.tooManySymbolicLinks)
    case .pipe, .socket, .characterDevice, .blockDevice: throw FileOperationError(.notSupported)
    }
    var permissions: Permissions = mode.contains(.read) ? .read : []
    if mode.changesContent { permissions.insert(.write) }
    try Permissions.check(permissions, of: stored.attributes, for: caller)
    var opened = try await opened(stored, mode, isNew: false, as: caller)
    if mode.contains(.truncate) {
      do {
        let file = try handle(opened.handle).file
        if mode.contains(.write) { try await service.space.checkReplacing(file) }
        try await service.dropPrivileges(of: file, byRoot: caller.user == 0)
        if mode.contains(.write) {
          try await beginReplacing(file)
        } else {
          try await service.resize(file, to: 0)
        }
        opened.attributes = file.attributes
        publish(.inode(inode))
      } catch {
        try await close(opened.handle)
        throw error
      }
    }
    return opened
  }

  private func opened(_ inode: StoredInode, _ mode: OpenMode, isNew: Bool, as caller: Caller)
    async throws(FileOperationError)
    -> OpenedFile
  {
    try checkHandleCount()
    let file = try await service.open(inode, isNew: isNew, writes: mode.changesContent)
    let handle = addHandle(of: file, mode, as: caller)
    // A client that reconnects after a restart must be able to repeat the writes that it has acknowledged.
    if mode.changesContent && !mode.contains(.reopen) {
      do {
        try await service.checkPathLocks(against: .inode(file.inode), by: id)
      } catch {
        try await close(handle)
        throw error
      }
    }
    return OpenedFile(handle: handle, attributes: service.current(inode.attributes))
  }

  func checkHandleCount() throws(FileOperationError) {
    if state.withLock({ $0.handles.count >= Self.handlesMaximum }) {
      throw FileOperationError(.tooManyOpenFiles, "a client may have \(Self.handlesMaximum) open files")
    }
  }

  func addHandle(of file: OpenFile, _ mode: OpenMode, as caller: Caller, isFlushed: Bool = false)
    -> FileHandle
  {
    if mode.changesContent { service.locks.beginUse(of: file.inode, by: id) }
    return state.withLock { state in
      let handle = FileHandle(rawValue: state.next)
      state.next += 1
      state.handles[handle] = Handle(file: file, mode: mode, isRoot: caller.user == 0, isFlushed: isFlushed)
      state.counts[file.inode, default: 0] += 1
      return handle
    }
  }

  private func handle(_ handle: FileHandle) throws(FileOperationError) -> Handle {
    guard let found = state.withLock({ $0.handles[handle] }) else { throw FileOperationError(.stale) }
    return found
  }

  func file(of handle: FileHandle) throws(FileOperationError) -> OpenFile { try self.handle(handle).file }

  func isOpen(_ inode: InodeNumber) -> Bool { state.withLock { $0.counts[inode] != nil } }

  func writable(_ handle: FileHandle) throws(FileOperationError) -> Handle {
    let found = try self.handle(handle)
    if !found.mode.contains(.write) { throw FileOperationError(.badDescriptor) }
    state.withLock { $0.handles[handle]?.isFlushed = false }
    return found
  }

  public func read(_ handle: FileHandle, at offset: UInt64, count: Int)
    async throws(FileOperationError) -> ByteBuffer
  {
    try await service.read(try await beginReading(handle), at: offset, count: count)
  }

  public func seek(_ handle: FileHandle, from offset: UInt64, toHole: Bool) async throws(FileOperationError)
    -> UInt64
  {
    try await service.seek(in: try file(of: handle), from: offset, toHole: toHole)
  }

  public func prefetch(_ handle: FileHandle, count: Int) async -> ByteBuffer? {
    // Errors are ignored so that a damaged file can still be opened. The first read reports them.
    guard let found = try? self.handle(handle), found.mode.contains(.read) else { return nil }
    return try? await service.read(found.file, at: 0, count: count)
  }

  func beginReading(_ handle: FileHandle) async throws(FileOperationError) -> OpenFile {
    let found = try self.handle(handle)
    if !found.mode.contains(.read) { throw FileOperationError(.badDescriptor) }
    let attributes = found.file.attributes
    if attributes.kind == .directory { throw FileOperationError(.isDirectory) }
    if !found.mode.contains(.keepsAccessTime) { await service.recordAccess(attributes) }
    return found.file
  }

  public func write(_ bytes: ByteBuffer, to handle: FileHandle, at offset: UInt64)
    async throws(FileOperationError)
  {
    let found = try writable(handle)
    if bytes.isEmpty { return }
    let file = found.file
    let admitted = try await service.admitChange(of: file)
    defer { service.openFiles.changing.release(admitted) }
    try await service.limitBuffers(beforeWriting: file)
    try await service.dropPrivileges(of: file, byRoot: found.isRoot)
    do {
      await file.mutex.lock()
      defer { file.mutex.unlock() }
      try await service.write(
        bytes, to: file, at: found.mode.contains(.append) ? file.attributes.size : offset)
    }
    publish(.inode(file.inode))
  }

  public func allocate(_ range: Range<UInt64>, mode: Int32, of handle: FileHandle)
    async throws(FileOperationError)
  {
    let found = try writable(handle)
    let file = found.file
    try await service.dropPrivileges(of: file, byRoot: found.isRoot)
    try await service.allocate(range, mode, of: file)
    publish(.inode(file.inode))
  }

  public func share(_ count: Int, at offset: UInt64, of source: FileHandle, with handle: FileHandle)
    async throws(FileOperationError) -> Int
  {
    let original = try await beginReading(source)
    let found = try writable(handle)
    guard original.attributes.size >= FileSharing.bytesMinimum, count > 0,
      offset < original.attributes.size, !found.mode.contains(.append)
    else { return 0 }
    try await service.dropPrivileges(of: found.file, byRoot: found.isRoot)
    let shared = try await service.share(
      offset..<offset + UInt64(count), of: original.inode, with: found.file)
    if shared > 0 { publish(.inode(found.file.inode)) }
    return Int(shared)
  }

  public func settleWrites() {}

  public func flush(_ handle: FileHandle) async throws(FileOperationError) {
    let file = try self.handle(handle).file
    do { try await service.commit(file) } catch {
      state.withLock { if $0.unflushed.count < Self.handlesMaximum { $0.unflushed.insert(file.inode) } }
      throw error
    }
    state.withLock { $0.handles[handle]?.isFlushed = true }
  }

  public func sync(_ handle: FileHandle) async throws(FileOperationError) {
    let found = try self.handle(handle)
    try await service.commit(found.file)
    state.withLock { $0.handles[handle]?.isFlushed = true }
    await service.writeIndex(of: found.file)
    try await service.durability.sync(service)
    try service.openFiles.discarded.report(found.file.inode)
  }

  public func close(_ handle: FileHandle) async throws(FileOperationError) {
    let found = state.withLock { state -> (handle: Handle, isLast: Bool)? in
      guard let removed = state.handles.removeValue(forKey: handle) else { return nil }
      let file = removed.file
      let count = state.counts[file.inode, default: 1] - 1
      state.counts[file.inode] = count == 0 ? nil : count
      return (removed, count == 0)
    }
    guard let (closed, isLast) = found else { throw FileOperationError(.stale) }
    defer { if closed.mode.changesContent { service.locks.endUse(of: closed.file.inode, by: id) } }
    if isLast { service.locks.unlockAll(of: closed.file.inode) { $0.client == id } }
    // A reader must not commit half of what another program is saving. Nor must a writer that has finished: the kernel releases a
    // file after `close` has returned, when the next save may have begun.
    try await service.close(closed.file, commits: closed.mode.contains(.write) && !closed.isFlushed)
  }

  public func syncDirectory(_ inode: InodeNumber) async throws(FileOperationError) {
    // This stands in for `syncfs`, so it covers the files that the client has closed, even if it has ignored their errors.
    var failure: FileOperationError?
    for inode in state.withLock({ exchange(&$0.unflushed, with: []) }) {
      do {
        let stored = try await service.read { queries throws(DatabaseError) in try await queries.inode(inode)
        }
        // A deleted file has no content left to lose.
        guard let stored, stored.attributes.links > 0 else { continue }
        if let file = service.openFile(inode) { try await service.commit(file) }
      } catch {
        failure = error
      }
      failure = failure ?? service.openFiles.discarded.error(of: inode)
    }
    try await service.durability.sync(service)
    if let failure { throw failure }
  }

  // MARK: The file system

  public func statistics() async throws(FileOperationError) -> FileSystemStatistics {
    try await service.statistics()
  }

  public func watch(_ deliver: @escaping @Sendable (FileSystemChange) async -> Void)
    async throws(FileOperationError)
  {
    await service.changes.watch(as: id, deliver)
  }

  func publish(_ reply: NamespaceDomain.Reply) {
    for inode in reply.renamed { publish(.inode(InodeNumber(inode))) }
  }

  func publish(_ changes: FileSystemChange...) {
    if service.changes.isWatched(except: id) { service.changes.publish(changes, from: id) }
  }
}

extension NamespaceQueries {
  /// Returns the stored attributes for `FileReading.lookUp`, or the error with which the lookup fails.
  package func lookUp(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(DatabaseError) -> Result<FileAttributes, FileOperationError>
  {
    let isParent = name == FileName.parent
    do { if !isParent { try FileName.check(name) } } catch { return .failure(error) }
    guard let attributes = try await inode(directory)?.attributes else {
      return .failure(FileOperationError(.stale))
    }
    if attributes.kind != .directory { return .failure(FileOperationError(.notDirectory)) }
    do { try Permissions.check(.execute, of: attributes, for: caller) } catch { return .failure(error) }
    let found = isParent ? try await parent(of: directory) : try await lookUp(name, in: directory)
    return found.map { .success($0.attributes) } ?? .failure(FileOperationError(.notFound))
  }
}

extension OpenMode {
  fileprivate var changesContent: Bool { !isDisjoint(with: [.write, .truncate]) }
}

extension RenameMode {
  var rule: Rename.Mode {
    switch self {
    case .replace: .replace
    case .keep: .keep
    case .exchange: .exchange
    }
  }
}

// MARK: Extended attributes

/// Extended attributes, among them ACLs and storage policies.
extension LocalFileOperations {
  public func extendedAttribute(_ name: ByteBuffer, of inode: InodeNumber)
    async throws(FileOperationError) -> ByteBuffer
  {
    // The kernel requests this attribute before writes, so the common case must not need a query.
    if name == ExtendedAttributeName.capabilities,
      inode.isInSnapshot || service.openFile(inode)?.attributes.hasCapabilities == false
    {
      throw FileOperationError(.noData)
    }
    let attributes = try await existing(inode)
    if let kind = AccessControlList.Kind(attribute: name) {
      guard let list = attributes.acl(kind) else { throw FileOperationError(.noData) }
      return list.encoded
    }
    try ExtendedAttributeName.check(name)
    if name == StripeCoding.attribute {
      return ByteBuffer("\(try await service.coding(of: try await service.inode(inode), isNew: false))")
    }
    let value = try await service.read { queries throws(DatabaseError) in
      try await queries.extendedAttribute(name, of: inode)
    }
    guard let value else { throw FileOperationError(.noData) }
    return value
  }

  public func extendedAttributes(of inode: InodeNumber) async throws(FileOperationError) -> [ByteBuffer] {
    try await service.read { queries throws(DatabaseError) in
      let attributes = try await queries.inode(inode)?.attributes
      let lists = AccessControlList.Kind.allCases.filter { attributes?.acl($0) != nil }
      let names = try await queries.extendedAttributes(of: inode)
      return names.filter { !inode.isInSnapshot || $0 != ExtendedAttributeName.capabilities }
        + lists.map(\.attribute)
    }
  }

  public func setExtendedAttribute(
    _ name: ByteBuffer, to value: ByteBuffer, _ mode: ExtendedAttributeMode, of inode: InodeNumber,
    as caller: Caller
  ) async throws(FileOperationError) {
    if name == StripeCoding.attribute {
      guard let coding = StripeCoding(parsing: value) else {
        throw FileOperationError(
          .invalid, "a policy has the form 4+2/1048576: data and parity chunks, bytes of a stripe")
      }
      try service.checkPolicy(coding)
      if try await setPolicy(coding, ofDirectory: inode, as: caller) { return }
      // The policy of a file with content cannot change, because it determines the offsets of the stripes.
      if service.current(try await existing(inode)).size > 0 {
        throw FileOperationError(.notEmpty, "the file has content")
      }
      // Without a commit, the log could still have the stripes from before a truncation.
      if let file = service.openFile(inode) { try await service.commit(file) }
    }
    if try await widensAccess(name, value, of: inode) {
      try await service.settleBeforeWideningAccess(to: inode)
    }
    let command = NamespaceCommand.setExtendedAttribute(name: name, value: value, mode.rule, inode, caller)
    _ = try await existing(inode)
    try await service.changeExtendedAttribute(command, by: id)
    if name == StripeCoding.attribute, let coding = StripeCoding(parsing: value) {
      service.openFile(inode)?.withBuffer { $0.adopt(coding) }
    }
    publish(.inode(inode))
  }

  /// True if a new value of an attribute, or its removal, may give users further rights.
  private func widensAccess(_ name: ByteBuffer, _ value: ByteBuffer?, of inode: InodeNumber)
    async throws(FileOperationError) -> Bool
  {
    if name == ExtendedAttributeName.capabilities { return value != nil }
    guard AccessControlList.Kind(attribute: name) == .access else { return false }
    return try await existing(inode).acl(.access)?.encoded != value
  }

  /// Sets or removes the policy of a directory. Returns false if the inode is not a directory.
  private func setPolicy(
    _ coding: StripeCoding?, ofDirectory inode: InodeNumber, as caller: Caller
  ) async throws(FileOperationError) -> Bool {
    if inode.isInSnapshot { throw .snapshotIsReadOnly }
    guard try await existing(inode).kind == .directory else { return false }
    if caller.user != 0 {
      throw FileOperationError(.notPermitted, "only root sets the policies of directories")
    }
    try await service.setPolicy(coding, ofDirectory: inode)
    return true
  }

  public func removeExtendedAttribute(_ name: ByteBuffer, of inode: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    if name == StripeCoding.attribute, try await setPolicy(nil, ofDirectory: inode, as: caller) { return }
    _ = try await existing(inode)
    if try await widensAccess(name, nil, of: inode) {
      try await service.settleBeforeWideningAccess(to: inode)
    }
    try await service.changeExtendedAttribute(.removeExtendedAttribute(name: name, inode, caller), by: id)
    publish(.inode(inode))
  }

  /// Copies the owner, the permissions and the extended attributes of `original` to an inode.
  func copyAccess(of original: FileAttributes, to inode: InodeNumber) async throws(FileOperationError) {
    func extendedAttributes(of file: FileAttributes) async throws(FileOperationError) -> [ByteBuffer:
      ByteBuffer]
    {
      try await service.read { queries throws(DatabaseError) in
        var values: [ByteBuffer: ByteBuffer] = [:]
        for name in try await queries.extendedAttributes(of: file.inode) {
          values[name] = try await queries.extendedAttribute(name, of: file.inode)
        }
        for kind in AccessControlList.Kind.allCases { values[kind.attribute] = file.acl(kind)?.encoded }
        return values
      }
    }
    var copy = try await existing(inode)
    // The owner is changed first, because that clears the set-ID bits and capabilities of a program.
    if (copy.user, copy.group) != (original.user, original.group) {
      let owner = AttributeChange(user: original.user, group: original.group)
      copy = try await service.change(.setAttributes(owner, inode, .root), by: id)
    }
    let wanted = try await extendedAttributes(of: original)
    let present = try await extendedAttributes(of: copy)
    for name in present.keys where wanted[name] == nil {
      copy = try await service.change(.removeExtendedAttribute(name: name, inode, .root), by: id)
    }
    for (name, value) in wanted where present[name] != value {
      copy = try await service.change(
        .setExtendedAttribute(name: name, value: value, .any, inode, .root), by: id)
    }
    if copy.mode != original.mode {
      _ = try await service.change(.setAttributes(AttributeChange(mode: original.mode), inode, .root), by: id)
    }
    publish(.inode(inode))
  }
}

extension ExtendedAttributeMode {
  var rule: ExistenceRule {
    switch self {
    case .createOrReplace: .any
    case .create: .mustNotExist
    case .replace: .mustExist
    }
  }
}

// MARK: Locks

extension LocalFileOperations {
  public func conflict(with lock: RangeLock, of handle: FileHandle) async throws(FileOperationError)
    -> RangeLock?
  {
    let inode = try file(of: handle).inode
    if try await service.pathLock(against: .inode(inode), by: id) == nil {
      return service.locks.conflict(with: lock, of: inode)
    }
    // A path lock appears as a write lock of the whole file, by no process.
    let owner = LockOwner(client: UUID(high: 0, low: 0), number: 0, isWholeFile: lock.owner.isWholeFile)
    return RangeLock(owner: owner, isExclusive: true, range: 0..<UInt64.max, process: 0)
  }

  public func lock(_ lock: RangeLock, of handle: FileHandle, waits: Bool) async throws(FileOperationError) {
    let inode = try file(of: handle).inode
    try await service.gracePeriod.admit(reclaimer: lock.reclaimer)
    service.locks.beginUse(of: inode, by: id)
    defer { service.locks.endUse(of: inode, by: id) }
    try await awaitPathLocks(of: inode, waits: waits)
    if service.locks.isFull(inode) { throw FileOperationError(.noLocks) }
    if !service.locks.tryLock(lock, of: inode) {
      if !waits { throw FileOperationError(.wouldBlock) }
      try await service.locks.lock(lock, of: inode)
    }
    try await service.confirmLeadership()
    if isOpen(inode) { return }
    // The file was closed during the wait, say because the session has expired. Nobody would release the lock.
    service.locks.unlockAll(of: inode) { $0.client == id }
    throw FileOperationError(.stale)
  }

  public func unlock(_ range: Range<UInt64>, of owner: LockOwner, of handle: FileHandle)
    async throws(FileOperationError)
  {
    service.locks.unlock(range, of: owner, of: try file(of: handle).inode)
  }
}
