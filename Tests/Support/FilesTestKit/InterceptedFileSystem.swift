public import Core
public import FileInterface
public import Namespace

/// A file system that calls a function before each operation of another one, for tests of errors and delays.
public struct InterceptedFileSystem: FileOperations {
  public enum Operation: Hashable, Sendable {
    case lookUp, attributes, setAttributes, target, create, link, unlink, removeDirectory, rename, entries
    case createAndOpen, open, read, write, allocate, flush, sync, close, syncDirectory
    case extendedAttribute, extendedAttributes, setExtendedAttribute, removeExtendedAttribute
    case conflict, lock, unlock, statistics, watch
  }

  private let base: any FileOperations
  private let before: @Sendable (Operation) async throws(FileOperationError) -> Void

  /// - Parameter before: the operation fails with the error that it throws.
  public init(
    _ base: any FileOperations,
    before: @escaping @Sendable (Operation) async throws(FileOperationError) -> Void
  ) {
    self.base = base
    self.before = before
  }

  public func lookUp(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await before(.lookUp)
    return try await base.lookUp(name, in: directory, as: caller)
  }

  public func attributes(of inode: InodeNumber) async throws(FileOperationError) -> FileAttributes {
    try await before(.attributes)
    return try await base.attributes(of: inode)
  }

  public func setAttributes(
    _ change: AttributeChange, of inode: InodeNumber, through handle: FileHandle?, as caller: Caller
  ) async throws(FileOperationError) -> FileAttributes {
    try await before(.setAttributes)
    return try await base.setAttributes(change, of: inode, through: handle, as: caller)
  }

  public func target(ofLink inode: InodeNumber) async throws(FileOperationError) -> ByteBuffer {
    try await before(.target)
    return try await base.target(ofLink: inode)
  }

  public func create(_ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await before(.create)
    return try await base.create(node, as: name, in: directory, as: caller)
  }

  public func link(_ inode: InodeNumber, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await before(.link)
    return try await base.link(inode, as: name, in: directory, as: caller)
  }

  public func unlink(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await before(.unlink)
    try await base.unlink(name, in: directory, as: caller)
  }

  public func removeDirectory(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await before(.removeDirectory)
    try await base.removeDirectory(name, in: directory, as: caller)
  }

  public func rename(
    _ name: ByteBuffer, in directory: InodeNumber, to newName: ByteBuffer, in newDirectory: InodeNumber,
    _ mode: RenameMode, as caller: Caller
  ) async throws(FileOperationError) {
    try await before(.rename)
    try await base.rename(name, in: directory, to: newName, in: newDirectory, mode, as: caller)
  }

  public func entries(
    of directory: InodeNumber, after cookie: UInt64, maximum: Int, keepsAccessTime: Bool, as caller: Caller
  )
    async throws(FileOperationError) -> [DirectoryEntry]
  {
    try await before(.entries)
    return try await base.entries(
      of: directory, after: cookie, maximum: maximum, keepsAccessTime: keepsAccessTime, as: caller)
  }

  public func createAndOpen(
    _ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, _ mode: OpenMode, as caller: Caller
  ) async throws(FileOperationError) -> OpenedFile {
    try await before(.createAndOpen)
    return try await base.createAndOpen(node, as: name, in: directory, mode, as: caller)
  }

  public func open(_ inode: InodeNumber, _ mode: OpenMode, as caller: Caller) async throws(FileOperationError)
    -> OpenedFile
  {
    try await before(.open)
    return try await base.open(inode, mode, as: caller)
  }

  public func read(_ handle: FileHandle, at offset: UInt64, count: Int) async throws(FileOperationError)
    -> ByteBuffer
  {
    try await before(.read)
    return try await base.read(handle, at: offset, count: count)
  }

  public func write(_ bytes: ByteBuffer, to handle: FileHandle, at offset: UInt64)
    async throws(FileOperationError)
  {
    try await before(.write)
    try await base.write(bytes, to: handle, at: offset)
  }

  public func allocate(_ range: Range<UInt64>, mode: Int32, of handle: FileHandle)
    async throws(FileOperationError)
  {
    try await before(.allocate)
    try await base.allocate(range, mode: mode, of: handle)
  }

  public func share(_ count: Int, at offset: UInt64, of source: FileHandle, with handle: FileHandle)
    async throws(FileOperationError) -> Int
  {
    try await before(.write)
    return try await base.share(count, at: offset, of: source, with: handle)
  }

  public func seek(_ handle: FileHandle, from offset: UInt64, toHole: Bool) async throws(FileOperationError)
    -> UInt64
  {
    try await base.seek(handle, from: offset, toHole: toHole)
  }

  public func settleWrites() async throws(FileOperationError) { try await base.settleWrites() }

  public func flush(_ handle: FileHandle) async throws(FileOperationError) {
    try await before(.flush)
    try await base.flush(handle)
  }

  public func sync(_ handle: FileHandle) async throws(FileOperationError) {
    try await before(.sync)
    try await base.sync(handle)
  }

  public func close(_ handle: FileHandle) async throws(FileOperationError) {
    try await before(.close)
    try await base.close(handle)
  }

  public func syncDirectory(_ inode: InodeNumber) async throws(FileOperationError) {
    try await before(.syncDirectory)
    try await base.syncDirectory(inode)
  }

  public func extendedAttribute(_ name: ByteBuffer, of inode: InodeNumber) async throws(FileOperationError)
    -> ByteBuffer
  {
    try await before(.extendedAttribute)
    return try await base.extendedAttribute(name, of: inode)
  }

  public func extendedAttributes(of inode: InodeNumber) async throws(FileOperationError) -> [ByteBuffer] {
    try await before(.extendedAttributes)
    return try await base.extendedAttributes(of: inode)
  }

  public func setExtendedAttribute(
    _ name: ByteBuffer, to value: ByteBuffer, _ mode: ExtendedAttributeMode, of inode: InodeNumber,
    as caller: Caller
  ) async throws(FileOperationError) {
    try await before(.setExtendedAttribute)
    try await base.setExtendedAttribute(name, to: value, mode, of: inode, as: caller)
  }

  public func removeExtendedAttribute(_ name: ByteBuffer, of inode: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await before(.removeExtendedAttribute)
    try await base.removeExtendedAttribute(name, of: inode, as: caller)
  }

  public func conflict(with lock: RangeLock, of handle: FileHandle) async throws(FileOperationError)
    -> RangeLock?
  {
    try await before(.conflict)
    return try await base.conflict(with: lock, of: handle)
  }

  public func lock(_ lock: RangeLock, of handle: FileHandle, waits: Bool) async throws(FileOperationError) {
    try await before(.lock)
    try await base.lock(lock, of: handle, waits: waits)
  }

  public func unlock(_ range: Range<UInt64>, of owner: LockOwner, of handle: FileHandle)
    async throws(FileOperationError)
  {
    try await before(.unlock)
    try await base.unlock(range, of: owner, of: handle)
  }

  public func statistics() async throws(FileOperationError) -> FileSystemStatistics {
    try await before(.statistics)
    return try await base.statistics()
  }

  public func watch(_ deliver: @escaping @Sendable (FileSystemChange) async -> Void)
    async throws(FileOperationError)
  {
    try await before(.watch)
    try await base.watch(deliver)
  }
}
