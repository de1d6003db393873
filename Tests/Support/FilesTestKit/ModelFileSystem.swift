public import Core
import Disk
public import FileInterface
import Glibc
public import Namespace
public import Runtime

/// An in-memory file system with the semantics of POSIX and Linux, in plain code: the model that others are compared with.
///
/// Choices where POSIX leaves one:
/// - An inode or a handle that does not exist is ESTALE; a handle that is not open for the operation EBADF.
/// - The names ``, `.`, `..` and those with `/` or NUL are EINVAL, but `..` can be looked up; one of more than 255 bytes is
///   ENAMETOOLONG.
/// - Checks are made in Linux's order: the name, the directory, the right to search it, the entry, other rights.
/// - A renamed entry keeps its cookie in its directory, unless it replaces another, whose cookie it gets then. So a program
///   that renames what it lists comes to an end.
///
/// It keeps no policies: `user.wormfs.policy` is an attribute like others.
public final class ModelFileSystem: FileOperations {
  /// The operations before which a test can act or wait.
  public enum Step: Sendable { case open, write, flush, setAttributes, lock, unlock, close }

  public typealias Hook = @Sendable (Step) async -> Void

  /// Shared with the other clients.
  public let hook: LockedValue<Hook?>
  private let state: LockedValue<ModelState>
  private let time: any TimeSource
  private let client: Int

  public init(time: any TimeSource = SystemTime(), capacity: UInt64 = 1 << 40) {
    self.time = time
    state = LockedValue(ModelState(now: time.wall, capacity: capacity))
    hook = LockedValue(nil)
    client = 0
  }

  private init(sharing other: ModelFileSystem) {
    state = other.state
    hook = other.hook
    time = other.time
    client = other.state.withLock { state in
      state.clients += 1
      return state.clients
    }
  }

  /// Another client of the same files: `watch` delivers to each what the others change.
  public func anotherClient() -> ModelFileSystem { ModelFileSystem(sharing: self) }

  private func begin(_ step: Step) async { await hook.withLock { $0 }?(step) }

  /// Runs an operation under the lock, and resumes afterwards the tasks that it wakes.
  private func perform<Output>(
    _ operation: (inout ModelState) throws(FileOperationError) -> Output
  ) throws(FileOperationError) -> Output {
    let (result, wakeups) = state.withLock { state in
      state.now = time.wall
      let result = Result<Output, FileOperationError> { () throws(FileOperationError) in
        try operation(&state)
      }
      state.distributeChanges(of: client)
      defer { state.wakeups = [] }
      return (result, state.wakeups)
    }
    for wake in wakeups { wake() }
    return try result.get()
  }
}

// MARK: Names and attributes

extension ModelFileSystem {
  public func lookUp(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try perform { state throws(FileOperationError) in
      if name == FileName.parent {
        let directory = try state.searchable(directory, as: caller)
        return (directory.parent ?? directory).attributes
      }
      let directory = try state.directory(directory, search: name, as: caller)
      guard let entry = directory.names[name] else { throw FileOperationError(.notFound) }
      return entry.inode.attributes
    }
  }

  public func attributes(of inode: InodeNumber) async throws(FileOperationError) -> FileAttributes {
    try perform { state throws(FileOperationError) in try state.inode(inode).attributes }
  }

  public func setAttributes(
    _ change: AttributeChange, of inode: InodeNumber, through handle: FileHandle?, as caller: Caller
  ) async throws(FileOperationError) -> FileAttributes {
    await begin(.setAttributes)
    return try perform { state throws(FileOperationError) in
      let inode = try state.inode(inode)
      if let handle {
        let opened = try state.opened(handle)
        guard opened.inode === inode, change.size == nil || opened.mode.contains(.write) else {
          throw FileOperationError(.invalid)
        }
      }
      try state.check(change, of: inode, isOpen: handle != nil, as: caller)
      if let size = change.size {
        try state.setSize(of: inode, to: size)
        inode.attributes.modified = state.now
        inode.dropPrivileges(for: caller)
      }
      if change.user != nil || change.group != nil {
        inode.attributes.user = change.user ?? inode.attributes.user
        inode.attributes.group = change.group ?? inode.attributes.group
        // Linux does this for root too.
        if inode.kind != .directory { inode.dropPrivileges(for: nil) }
      }
      if let mode = change.mode {
        inode.attributes.mode = mode & 0o7777
        if caller.needsCheck && caller.user != 0 && !caller.isMember(of: inode.attributes.group) {
          inode.attributes.mode &= ~0o2000
        }
      }
      if let accessed = change.accessed { inode.attributes.accessed = state.instant(accessed) }
      if let modified = change.modified { inode.attributes.modified = state.instant(modified) }
      state.recordChange(of: inode)
      return inode.attributes
    }
  }

  public func target(ofLink inode: InodeNumber) async throws(FileOperationError) -> ByteBuffer {
    try perform { state throws(FileOperationError) in
      let inode = try state.inode(inode)
      guard inode.kind == .symbolicLink else { throw FileOperationError(.invalid) }
      state.recordAccess(to: inode)
      return inode.target
    }
  }

  public func create(_ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try perform { state throws(FileOperationError) in
      let directory = try state.directory(directory, search: name, as: caller)
      if directory.names[name] != nil { throw FileOperationError(.exists) }
      return try state.create(node, as: name, in: directory, as: caller).attributes
    }
  }

  public func link(_ inode: InodeNumber, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try perform { state throws(FileOperationError) in
      let inode = try state.inode(inode)
      let directory = try state.directory(directory, search: name, as: caller)
      if directory.names[name] != nil { throw FileOperationError(.exists) }
      if caller.needsCheck && ![0, inode.attributes.user].contains(caller.user) {
        let mode = inode.attributes.mode >> (caller.isMember(of: inode.attributes.group) ? 3 : 0)
        if inode.kind != .file || inode.attributes.hasPrivileges || mode & 6 != 6 {
          throw FileOperationError(.notPermitted)
        }
      }
      try directory.check(.write, as: caller)
      if inode.kind == .directory { throw FileOperationError(.notPermitted) }
      // It was removed and is still open.
      if inode.attributes.links == 0 { throw FileOperationError(.notFound) }
      inode.attributes.links += 1
      state.recordChange(of: inode)
      state.add(inode, as: name, to: directory)
      return inode.attributes
    }
  }

  public func unlink(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try perform { state throws(FileOperationError) in
      let directory = try state.directory(directory, search: name, as: caller)
      let inode = try directory.removable(name, as: caller)
      if inode.kind == .directory { throw FileOperationError(.isDirectory) }
      state.remove(name, from: directory)
      state.dropLink(of: inode)
    }
  }

  public func removeDirectory(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try perform { state throws(FileOperationError) in
      let directory = try state.directory(directory, search: name, as: caller)
      let inode = try directory.removable(name, as: caller)
      if inode.kind != .directory { throw FileOperationError(.notDirectory) }
      if !inode.names.isEmpty { throw FileOperationError(.notEmpty) }
      state.remove(name, from: directory)
      state.dropLink(of: inode)
    }
  }

  public func rename(
    _ name: ByteBuffer, in directory: InodeNumber, to newName: ByteBuffer, in newDirectory: InodeNumber,
    _ mode: RenameMode, as caller: Caller
  ) async throws(FileOperationError) {
    try perform { state throws(FileOperationError) in
      let old = try state.directory(directory, search: name, as: caller)
      let new = try state.directory(newDirectory, search: newName, as: caller)
      guard let moved = old.names[name]?.inode else { throw FileOperationError(.notFound) }
      let replaced = new.names[newName]?.inode
      if mode == .keep && replaced != nil { throw FileOperationError(.exists) }
      if mode == .exchange && replaced == nil { throw FileOperationError(.notFound) }
      // Neither may contain the other.
      if new.isInside(moved) { throw FileOperationError(.invalid) }
      if let replaced, old.isInside(replaced) {
        throw FileOperationError(mode == .exchange ? .invalid : .notEmpty)
      }
      if moved === replaced { return }

      _ = try old.removable(name, as: caller)
      if replaced == nil {
        try new.check(.write, as: caller)
      } else {
        _ = try new.removable(newName, as: caller)
      }
      if let replaced, mode == .replace {
        if moved.kind == .directory && replaced.kind != .directory { throw FileOperationError(.notDirectory) }
        if moved.kind != .directory && replaced.kind == .directory { throw FileOperationError(.isDirectory) }
      }
      // Another parent changes the entry `..` of a directory.
      if old !== new {
        if moved.kind == .directory { try moved.check(.write, as: caller) }
        if let replaced, mode == .exchange, replaced.kind == .directory {
          try replaced.check(.write, as: caller)
        }
      }
      if let replaced, mode == .replace, !replaced.names.isEmpty { throw FileOperationError(.notEmpty) }

      if let replaced, mode == .exchange {
        state.replace(name, in: old, with: replaced)
        state.replace(newName, in: new, with: moved)
        state.recordChange(of: replaced)
      } else if let replaced {
        state.remove(name, from: old)
        state.replace(newName, in: new, with: moved)
        state.dropLink(of: replaced)
      } else {
        let cookie = old.names[name]?.cookie
        state.remove(name, from: old)
        state.add(moved, as: newName, to: new, cookie: old === new ? cookie : nil)
      }
      state.recordChange(of: moved)
    }
  }

  public func entries(
    of directory: InodeNumber, after cookie: UInt64, maximum: Int, keepsAccessTime: Bool, as caller: Caller
  )
    async throws(FileOperationError) -> [FileInterface.DirectoryEntry]
  {
    try perform { state throws(FileOperationError) in
      let directory = try state.inode(directory)
      guard directory.kind == .directory else { throw FileOperationError(.notDirectory) }
      try directory.check(.read, as: caller)
      if !keepsAccessTime { state.recordAccess(to: directory) }
      var entries: [FileInterface.DirectoryEntry] = []
      var next = max(cookie + 1, directory.firstCookie)
      while entries.count < maximum && next < directory.nextCookie {
        if let name = directory.order[Int(next - directory.firstCookie)], let entry = directory.names[name] {
          entries.append(.init(name: name, cookie: next, attributes: entry.inode.attributes))
        }
        next += 1
      }
      return entries
    }
  }
}

// MARK: Open files

extension ModelFileSystem {
  public func createAndOpen(
    _ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, _ mode: OpenMode, as caller: Caller
  ) async throws(FileOperationError) -> OpenedFile {
    try perform { state throws(FileOperationError) in
      let directory = try state.directory(directory, search: name, as: caller)
      if let existing = directory.names[name]?.inode {
        if mode.contains(.exclusive) { throw FileOperationError(.exists) }
        if existing.kind == .directory { throw FileOperationError(.isDirectory) }
        return try state.open(existing, mode, as: caller)
      }
      guard node.kind == .file else { throw FileOperationError(.invalid) }
      // The new file's own mode does not restrict this first opening.
      let created = try state.create(node, as: name, in: directory, as: caller)
      return state.addHandle(of: created, mode, as: caller)
    }
  }

  public func open(_ inode: InodeNumber, _ mode: OpenMode, as caller: Caller) async throws(FileOperationError)
    -> OpenedFile
  {
    await begin(.open)
    return try perform { state throws(FileOperationError) in
      try state.open(state.inode(inode), mode, as: caller)
    }
  }

  public func read(_ handle: FileHandle, at offset: UInt64, count: Int) async throws(FileOperationError)
    -> ByteBuffer
  {
    try perform { state throws(FileOperationError) in
      let opened = try state.opened(handle)
      guard opened.mode.contains(.read) else { throw FileOperationError(.badDescriptor) }
      if opened.inode.kind == .directory { throw FileOperationError(.isDirectory) }
      if !opened.mode.contains(.keepsAccessTime) { state.recordAccess(to: opened.inode) }
      let size = opened.inode.attributes.size
      if offset >= size { return ByteBuffer() }
      return opened.inode.content.read(at: offset, count: Int(min(UInt64(count), size - offset)))
    }
  }

  public func write(_ bytes: ByteBuffer, to handle: FileHandle, at offset: UInt64)
    async throws(FileOperationError)
  {
    await begin(.write)
    try perform { state throws(FileOperationError) in
      let opened = try state.opened(handle)
      guard opened.mode.contains(.write) else { throw FileOperationError(.badDescriptor) }
      if bytes.isEmpty { return }
      let inode = opened.inode
      let start = opened.mode.contains(.append) ? inode.attributes.size : offset
      let (end, overflow) = start.addingReportingOverflow(UInt64(bytes.count))
      if overflow || end > ModelState.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
      try state.changeContent(of: inode) { $0.write(bytes, at: start) }
      inode.attributes.size = max(inode.attributes.size, end)
      inode.dropPrivileges(for: opened.caller)
      inode.attributes.modified = state.now
      state.recordChange(of: inode)
    }
  }

  /// The model reports no holes.
  public func seek(_ handle: FileHandle, from offset: UInt64, toHole: Bool) async throws(FileOperationError)
    -> UInt64
  {
    try perform { state throws(FileOperationError) in
      let size = try state.opened(handle).inode.attributes.size
      guard offset < size else { throw FileOperationError(.noDeviceOrAddress) }
      return toHole ? size : offset
    }
  }

  /// The model has no stripes, so its callers copy.
  public func share(_ count: Int, at offset: UInt64, of source: FileHandle, with handle: FileHandle)
    async throws(FileOperationError) -> Int
  { 0 }

  public func allocate(_ range: Range<UInt64>, mode: Int32, of handle: FileHandle)
    async throws(FileOperationError)
  {
    try perform { state throws(FileOperationError) in
      let opened = try state.opened(handle)
      guard opened.mode.contains(.write) else { throw FileOperationError(.badDescriptor) }
      if range.isEmpty { throw FileOperationError(.invalid) }
      if range.upperBound > ModelState.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
      let keepsSize: Int32 = 1
      let punches: Int32 = 2
      let zeroes: Int32 = 16
      switch mode & ~keepsSize {
      case 0: try state.changeContent(of: opened.inode) { $0.reserve(range) }
      case punches where mode & keepsSize != 0:
        try state.changeContent(of: opened.inode) { $0.zero(range, keepsBlocks: false) }
      case zeroes:
        try state.changeContent(of: opened.inode) { content in
          content.zero(range, keepsBlocks: true)
          content.reserve(range)
        }
      default: throw FileOperationError(.notSupported)
      }
      if mode & keepsSize == 0 {
        opened.inode.attributes.size = max(opened.inode.attributes.size, range.upperBound)
      }
      opened.inode.dropPrivileges(for: opened.caller)
      opened.inode.attributes.modified = state.now
      state.recordChange(of: opened.inode)
    }
  }

  public func settleWrites() {}

  public func flush(_ handle: FileHandle) async throws(FileOperationError) {
    await begin(.flush)
    try perform { state throws(FileOperationError) in _ = try state.opened(handle) }
  }

  public func sync(_ handle: FileHandle) async throws(FileOperationError) {
    try perform { state throws(FileOperationError) in _ = try state.opened(handle) }
  }

  /// Also releases the locks that were set through the handle.
  public func close(_ handle: FileHandle) async throws(FileOperationError) {
    await begin(.close)
    try perform { state throws(FileOperationError) in
      let inode = try state.opened(handle).inode
      state.handles[handle] = nil
      inode.handles -= 1
      inode.locks.removeAll { $0.handle == handle }
      state.grantLocks(of: inode)
      state.forgetIfUnused(inode)
    }
  }

  public func syncDirectory(_ inode: InodeNumber) async throws(FileOperationError) {
    try perform { state throws(FileOperationError) in _ = try state.inode(inode) }
  }
}

// MARK: Extended attributes

extension ModelFileSystem {
  public func extendedAttribute(_ name: ByteBuffer, of inode: InodeNumber) async throws(FileOperationError)
    -> ByteBuffer
  {
    try perform { state throws(FileOperationError) in
      let inode = try state.inode(inode)
      _ = try inode.scope(ofExtended: name)
      guard let value = inode.extended.first(where: { $0.name == name })?.value else {
        throw FileOperationError(.noData)
      }
      return value
    }
  }

  public func extendedAttributes(of inode: InodeNumber) async throws(FileOperationError) -> [ByteBuffer] {
    try perform { state throws(FileOperationError) in try state.inode(inode).extended.map(\.name) }
  }

  public func setExtendedAttribute(
    _ name: ByteBuffer, to value: ByteBuffer, _ mode: ExtendedAttributeMode, of inode: InodeNumber,
    as caller: Caller
  ) async throws(FileOperationError) {
    try perform { state throws(FileOperationError) in
      let inode = try state.inode(inode)
      try inode.checkChange(ofExtended: name, as: caller)
      let index = inode.extended.firstIndex { $0.name == name }
      if mode == .create && index != nil { throw FileOperationError(.exists) }
      if mode == .replace && index == nil { throw FileOperationError(.noData) }
      var changed = inode.extended
      if let index { changed[index].value = value } else { changed.append((name, value)) }
      let bytes = changed.reduce(0) { $0 + $1.name.count + $1.value.count }
      if bytes > ModelState.extendedBytesMaximum || value.count > 65536 { throw FileOperationError(.noSpace) }
      inode.extended = changed
      state.recordChange(of: inode)
    }
  }

  public func removeExtendedAttribute(_ name: ByteBuffer, of inode: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try perform { state throws(FileOperationError) in
      let inode = try state.inode(inode)
      try inode.checkChange(ofExtended: name, as: caller)
      guard let index = inode.extended.firstIndex(where: { $0.name == name }) else {
        throw FileOperationError(.noData)
      }
      inode.extended.remove(at: index)
      state.recordChange(of: inode)
    }
  }
}

// MARK: Locks, statistics, changes

extension ModelFileSystem {
  public func conflict(with lock: RangeLock, of handle: FileHandle) async throws(FileOperationError)
    -> RangeLock?
  {
    try perform { state throws(FileOperationError) in
      try state.opened(handle).inode.conflicts(with: lock).min { $0.range.lowerBound < $1.range.lowerBound }
    }
  }

  /// Throws EINTR when the task is cancelled, and EDEADLK when owners would wait for each other.
  public func lock(_ lock: RangeLock, of handle: FileHandle, waits: Bool) async throws(FileOperationError) {
    await begin(.lock)
    let serial: UInt64? = try perform { state throws(FileOperationError) in
      let opened = try state.opened(handle)
      if lock.range.isEmpty { throw FileOperationError(.invalid) }
      if !lock.owner.isWholeFile && !opened.mode.contains(lock.isExclusive ? .write : .read) {
        throw FileOperationError(.badDescriptor)
      }
      let conflicts = opened.inode.conflicts(with: lock)
      if conflicts.isEmpty {
        opened.inode.set(lock, through: handle)
        // It may have replaced an exclusive lock.
        state.grantLocks(of: opened.inode)
        return nil
      }
      if !waits { throw FileOperationError(.wouldBlock) }
      if state.waits(anyOf: conflicts.map(\.owner), for: lock.owner) { throw FileOperationError(.deadlock) }
      state.serial += 1
      opened.inode.waiters.append(ModelWaiter(serial: state.serial, lock: lock, handle: handle))
      state.waiting[state.serial] = opened.inode
      return state.serial
    }
    guard let serial else { return }
    let granted = await withTaskCancellationHandler {
      await suspend { (waiter: Waiter<Bool>) in
        let result: Bool? = state.withLock { state in
          // Granted or cancelled since.
          if state.granted.remove(serial) != nil { return true }
          guard let inode = state.waiting[serial],
            let index = inode.waiters.firstIndex(where: { $0.serial == serial })
          else { return false }
          inode.waiters[index].continuation = waiter
          return nil
        }
        if let result { waiter.resume(returning: result) }
      }
    } onCancel: {
      let waiter = state.withLock { state -> Waiter<Bool>? in
        guard let inode = state.waiting.removeValue(forKey: serial),
          let index = inode.waiters.firstIndex(where: { $0.serial == serial })
        else { return nil }
        return inode.waiters.remove(at: index).continuation
      }
      waiter?.resume(returning: false)
    }
    if !granted { throw FileOperationError(.interrupted) }
  }

  public func unlock(_ range: Range<UInt64>, of owner: LockOwner, of handle: FileHandle)
    async throws(FileOperationError)
  {
    await begin(.unlock)
    try perform { state throws(FileOperationError) in
      let inode = try state.opened(handle).inode
      inode.unlock(range, of: owner)
      state.grantLocks(of: inode)
    }
  }

  public func statistics() async throws(FileOperationError) -> FileSystemStatistics {
    try perform { state throws(FileOperationError) in
      FileSystemStatistics(
        totalBytes: state.capacity, freeBytes: state.capacity - state.used, files: UInt64(state.inodes.count),
        freeFiles: (state.capacity - state.used) / 4096)
    }
  }

  public func watch(_ deliver: @escaping @Sendable (FileSystemChange) async -> Void)
    async throws(FileOperationError)
  {
    let watcher = ModelWatcher(client: client)
    state.withLock { $0.watchers.append(watcher) }
    while true {
      let changes = await withTaskCancellationHandler {
        await suspend { (waiter: Waiter<[FileSystemChange]>) in
          let changes: [FileSystemChange]? = state.withLock { _ in
            if Task.isCancelled { return [] }
            if watcher.changes.isEmpty {
              watcher.waiter = waiter
              return nil
            }
            defer { watcher.changes = [] }
            return watcher.changes
          }
          if let changes { waiter.resume(returning: changes) }
        }
      } onCancel: {
        state.withLock { _ in watcher.waiter.take() }?.resume(returning: [])
      }
      if changes.isEmpty { break }
      for change in changes { await deliver(change) }
    }
    state.withLock { state in state.watchers.removeAll { $0 === watcher } }
  }
}

// MARK: State

/// Everything that the clients share.
private struct ModelState {
  static let fileBytesMaximum = UInt64(Int64.max)
  /// The names and values of an inode's extended attributes.
  static let extendedBytesMaximum = 131_072

  var now: Timestamp
  let capacity: UInt64
  var used: UInt64 = 0
  var inodes: [InodeNumber: ModelInode] = [:]
  var handles: [FileHandle: ModelHandle] = [:]
  /// The last number given to an inode, a handle or a waiter.
  var serial: UInt64 = 1
  var clients = 0
  /// The inode for whose lock a task waits, by the waiter's serial.
  var waiting: [UInt64: ModelInode] = [:]
  /// Waiters that got their lock before they were suspended.
  var granted: Set<UInt64> = []
  var watchers: [ModelWatcher] = []
  var changes: [FileSystemChange] = []
  /// To be called without the lock.
  var wakeups: [() -> Void] = []

  init(now: Timestamp, capacity: UInt64) {
    self.now = now
    self.capacity = capacity
    let root = ModelInode(.root, NewNode(.directory, mode: 0o755), user: 0, group: 0, now: now)
    inodes[.root] = root
  }

  func inode(_ number: InodeNumber) throws(FileOperationError) -> ModelInode {
    guard let inode = inodes[number] else { throw FileOperationError(.stale) }
    return inode
  }

  func opened(_ handle: FileHandle) throws(FileOperationError) -> ModelHandle {
    guard let opened = handles[handle] else { throw FileOperationError(.stale) }
    return opened
  }

  /// A directory in which `caller` may look for `name`.
  func directory(_ number: InodeNumber, search name: ByteBuffer, as caller: Caller)
    throws(FileOperationError) -> ModelInode
  {
    let bytes = [UInt8](name)
    if bytes.isEmpty || bytes == [0x2e] || bytes == [0x2e, 0x2e] || bytes.contains(0x2f) || bytes.contains(0)
    {
      throw FileOperationError(.invalid)
    }
    if bytes.count > 255 { throw FileOperationError(.nameTooLong) }
    return try searchable(number, as: caller)
  }

  func searchable(_ number: InodeNumber, as caller: Caller) throws(FileOperationError) -> ModelInode {
    let directory = try inode(number)
    guard directory.kind == .directory else { throw FileOperationError(.notDirectory) }
    try directory.check(.execute, as: caller)
    return directory
  }

  func instant(_ time: AttributeChange.Time) -> Timestamp {
    switch time {
    case .now: now
    case .at(let instant): instant
    }
  }

  // MARK: Changes

  mutating func recordChange(of inode: ModelInode) {
    inode.attributes.changed = now
    inode.attributes.generation += 1
    changes.append(.inode(inode.attributes.inode))
  }

  /// Updates the access time as the mount option `relatime` does.
  mutating func recordAccess(to inode: ModelInode) {
    let attributes = inode.attributes
    let day: Int64 = 86_400_000_000_000
    if attributes.accessed <= attributes.modified || attributes.accessed <= attributes.changed
      || now.nanoseconds - attributes.accessed.nanoseconds >= day
    {
      inode.attributes.accessed = now
    }
  }

  mutating func distributeChanges(of client: Int) {
    defer { changes.removeAll(keepingCapacity: true) }
    if changes.isEmpty { return }
    for watcher in watchers where watcher.client != client {
      watcher.changes += changes
      if watcher.changes.count > 10_000 { watcher.changes = [.all] }
      if let waiter = watcher.waiter.take() {
        let delivered = watcher.changes
        watcher.changes = []
        wakeups.append { waiter.resume(returning: delivered) }
      }
    }
  }

  mutating func create(_ node: NewNode, as name: ByteBuffer, in directory: ModelInode, as caller: Caller)
    throws(FileOperationError) -> ModelInode
  {
    try directory.check(.write, as: caller)
    if directory.attributes.links == 0 { throw FileOperationError(.notFound) }
    if node.kind == .symbolicLink {
      if node.target.isEmpty { throw FileOperationError(.notFound) }
      if node.target.count > 4095 { throw FileOperationError(.nameTooLong) }
    }
    var node = node
    var group = caller.group
    if directory.attributes.mode & 0o2000 != 0 {
      group = directory.attributes.group
      if node.kind == .directory {
        node.mode |= 0o2000
      } else if caller.needsCheck && caller.user != 0 && !caller.isMember(of: group) {
        if (node.mode | node.maskedBits) & 0o10 != 0 { node.mode &= ~0o2000 }
      }
    }
    serial += 1
    let inode = ModelInode(InodeNumber(serial), node, user: caller.user, group: group, now: now)
    inodes[InodeNumber(serial)] = inode
    add(inode, as: name, to: directory)
    return inode
  }

  /// Adds a name.
  mutating func add(
    _ inode: ModelInode, as name: ByteBuffer, to directory: ModelInode, cookie: UInt64? = nil
  ) {
    let position = cookie ?? directory.nextCookie
    if cookie == nil { directory.order.append(nil) }
    directory.order[Int(position - directory.firstCookie)] = name
    directory.names[name] = ModelEntry(inode: inode, cookie: position)
    didChange(name, in: directory)
    if inode.kind == .directory {
      inode.parent = directory
      directory.attributes.links += 1
    }
  }

  mutating func remove(_ name: ByteBuffer, from directory: ModelInode) {
    guard let entry = directory.names.removeValue(forKey: name) else { return }
    directory.order[Int(entry.cookie - directory.firstCookie)] = nil
    if entry.inode.kind == .directory { directory.attributes.links -= 1 }
    didChange(name, in: directory)
  }

  /// Lets a name refer to another inode.
  mutating func replace(_ name: ByteBuffer, in directory: ModelInode, with inode: ModelInode) {
    let cookie = directory.names[name]?.cookie
    remove(name, from: directory)
    add(inode, as: name, to: directory, cookie: cookie)
  }

  private mutating func didChange(_ name: ByteBuffer, in directory: ModelInode) {
    directory.attributes.modified = now
    recordChange(of: directory)
    changes.append(.name(name, in: directory.attributes.inode))
  }

  /// Removes a name's share of an inode; a directory has only one name.
  mutating func dropLink(of inode: ModelInode) {
    inode.attributes.links = inode.kind == .directory ? 0 : inode.attributes.links - 1
    recordChange(of: inode)
    forgetIfUnused(inode)
  }

  mutating func forgetIfUnused(_ inode: ModelInode) {
    guard inode.attributes.links == 0 && inode.handles == 0 else { return }
    used -= inode.content.storedBytes
    inodes[inode.attributes.inode] = nil
  }

  // MARK: Files

  mutating func open(_ inode: ModelInode, _ mode: OpenMode, as caller: Caller) throws(FileOperationError)
    -> OpenedFile
  {
    switch inode.kind {
    case .file: break
    case .directory:
      if !mode.isDisjoint(with: [.write, .truncate]) { throw FileOperationError(.isDirectory) }
    case .symbolicLink: throw FileOperationError(.tooManyLinks)
    case .pipe, .socket, .characterDevice, .blockDevice: throw FileOperationError(.notSupported)
    }
    if mode.contains(.read) { try inode.check(.read, as: caller) }
    if !mode.isDisjoint(with: [.write, .truncate]) { try inode.check(.write, as: caller) }
    if mode.contains(.truncate) {
      try setSize(of: inode, to: 0)
      inode.dropPrivileges(for: caller)
      inode.attributes.modified = now
      recordChange(of: inode)
    }
    return addHandle(of: inode, mode, as: caller)
  }

  mutating func addHandle(of inode: ModelInode, _ mode: OpenMode, as caller: Caller) -> OpenedFile {
    serial += 1
    let handle = FileHandle(rawValue: serial)
    handles[handle] = ModelHandle(inode: inode, mode: mode, caller: caller)
    inode.handles += 1
    return OpenedFile(handle: handle, attributes: inode.attributes)
  }

  /// Changes the content, unless the file system then had more than its capacity.
  mutating func changeContent(of inode: ModelInode, _ change: (inout ModelContent) -> Void)
    throws(FileOperationError)
  {
    let before = inode.content.storedBytes
    change(&inode.content)
    used += inode.content.storedBytes
    used -= before
    if used > capacity {
      // Bytes written to existing blocks stay, as on a disk.
      let size = inode.attributes.size
      used -= inode.content.storedBytes
      inode.content.truncate(to: size)
      used += inode.content.storedBytes
      throw FileOperationError(.noSpace)
    }
    inode.attributes.storedBytes = inode.content.storedBytes
  }

  mutating func setSize(of inode: ModelInode, to size: UInt64) throws(FileOperationError) {
    try changeContent(of: inode) { $0.truncate(to: size) }
    inode.attributes.size = size
  }

  // MARK: Permissions

  func check(_ change: AttributeChange, of inode: ModelInode, isOpen: Bool, as caller: Caller)
    throws(FileOperationError)
  {
    if let size = change.size {
      if inode.kind == .directory { throw FileOperationError(.isDirectory) }
      if inode.kind != .file { throw FileOperationError(.invalid) }
      if size > Self.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
      if !isOpen { try inode.check(.write, as: caller) }
    }
    if !caller.needsCheck || caller.user == 0 { return }
    let isOwner = caller.user == inode.attributes.user
    if let user = change.user, !isOwner || user != inode.attributes.user {
      throw FileOperationError(.notPermitted)
    }
    if let group = change.group, !isOwner || (!caller.isMember(of: group) && group != inode.attributes.group)
    {
      throw FileOperationError(.notPermitted)
    }
    if change.mode != nil && !isOwner { throw FileOperationError(.notPermitted) }
    if (change.accessed != nil || change.modified != nil) && !isOwner {
      // Everybody who may write may set both times to the present.
      guard change.accessed == .now && change.modified == .now else {
        throw FileOperationError(.notPermitted)
      }
      try inode.check(.write, as: caller)
    }
  }

  // MARK: Locks

  /// Gives their locks to the waiters that nobody blocks any more, the first one first.
  mutating func grantLocks(of inode: ModelInode) {
    var remaining: [ModelWaiter] = []
    for waiter in inode.waiters {
      if !inode.conflicts(with: waiter.lock).isEmpty {
        remaining.append(waiter)
        continue
      }
      inode.set(waiter.lock, through: waiter.handle)
      waiting[waiter.serial] = nil
      if let continuation = waiter.continuation {
        wakeups.append { continuation.resume(returning: true) }
      } else {
        granted.insert(waiter.serial)
      }
    }
    inode.waiters = remaining
  }

  /// True if one of `owners` waits, also indirectly, for a lock of `owner`. Locks of flock(2) are not examined.
  func waits(anyOf owners: [LockOwner], for owner: LockOwner) -> Bool {
    var reached = Set(owners)
    while !owner.isWholeFile {
      if reached.contains(owner) { return true }
      var next = reached
      for inode in Set(waiting.values.map(\.attributes.inode)).compactMap({ inodes[$0] }) {
        for waiter in inode.waiters where reached.contains(waiter.lock.owner) {
          next.formUnion(inode.conflicts(with: waiter.lock).map(\.owner))
        }
      }
      if next == reached { return false }
      reached = next
    }
    return false
  }
}

private struct ModelEntry {
  let inode: ModelInode
  let cookie: UInt64
}

private struct ModelHandle {
  let inode: ModelInode
  let mode: OpenMode
  let caller: Caller
}

/// A task that waits for a lock.
private struct ModelWaiter {
  let serial: UInt64
  let lock: RangeLock
  let handle: FileHandle
  var continuation: Waiter<Bool>?
}

/// `@unchecked Sendable`: used under the lock of the state.
private final class ModelWatcher: @unchecked Sendable {
  let client: Int
  /// The first one says that the watch has begun.
  var changes: [FileSystemChange] = [.all]
  var waiter: Waiter<[FileSystemChange]>?

  init(client: Int) { self.client = client }
}

private final class ModelInode {
  enum Permission: UInt32 {
    case read = 4
    case write = 2
    case execute = 1
  }

  var attributes: FileAttributes
  var extended: [(name: ByteBuffer, value: ByteBuffer)] = []
  /// Open handles.
  var handles = 0
  var locks: [(lock: RangeLock, handle: FileHandle)] = []
  var waiters: [ModelWaiter] = []
  // Of a file.
  var content = ModelContent()
  // Of a symbolic link.
  let target: ByteBuffer
  // Of a directory: names by cookie, from `firstCookie` on, and what they refer to.
  var names: [ByteBuffer: ModelEntry] = [:]
  var order: [ByteBuffer?] = []
  let firstCookie: UInt64 = 3
  var nextCookie: UInt64 { firstCookie + UInt64(order.count) }
  weak var parent: ModelInode?

  var kind: InodeKind { attributes.kind }

  init(_ number: InodeNumber, _ node: NewNode, user: UInt32, group: UInt32, now: Timestamp) {
    target = node.target
    var random = SystemRandomNumberGenerator()
    let isDevice = node.kind == .characterDevice || node.kind == .blockDevice
    attributes = FileAttributes(
      inode: number, fileID: node.fileID ?? UUID(version4: &random), kind: node.kind,
      mode: node.mode & 0o7777,
      links: node.kind == .directory ? 2 : 1, user: user, group: group, size: UInt64(node.target.count),
      storedBytes: 0, accessed: now, modified: now, changed: now, created: now, generation: 1,
      device: isDevice ? node.device : 0)
  }

  func isInside(_ directory: ModelInode) -> Bool {
    var inode: ModelInode? = self
    while let current = inode {
      if current === directory { return true }
      inode = current.parent
    }
    return false
  }

  // MARK: Permissions

  func check(_ permission: Permission, as caller: Caller) throws(FileOperationError) {
    if !caller.needsCheck || caller.user == 0 { return }
    let shift: UInt32 =
      caller.user == attributes.user ? 6 : caller.isMember(of: attributes.group) ? 3 : 0
    if attributes.mode >> shift & permission.rawValue == 0 { throw FileOperationError(.accessDenied) }
  }

  /// The inode of an entry that `caller` may remove.
  func removable(_ name: ByteBuffer, as caller: Caller) throws(FileOperationError) -> ModelInode {
    guard let inode = names[name]?.inode else { throw FileOperationError(.notFound) }
    try check(.write, as: caller)
    let isSticky = attributes.mode & 0o1000 != 0
    if isSticky && caller.needsCheck && ![0, attributes.user, inode.attributes.user].contains(caller.user) {
      throw FileOperationError(.notPermitted)
    }
    return inode
  }

  /// Clears the set-user-id bit, and the set-group-id bit of programs. Changes by root, where given, leave them.
  func dropPrivileges(for caller: Caller?) {
    if caller?.user == 0 { return }
    attributes.mode &= ~0o4000
    if attributes.mode & 0o10 != 0 { attributes.mode &= ~0o2000 }
  }

  /// The first part of an extended attribute's name.
  func scope(ofExtended name: ByteBuffer) throws(FileOperationError) -> String {
    if name.count > 255 { throw FileOperationError(.outOfRange) }
    let scope = String(decoding: [UInt8](name).prefix { $0 != 0x2e }, as: UTF8.self)
    guard ["user", "trusted", "security"].contains(scope), name.count > scope.utf8.count + 1 else {
      throw FileOperationError(.notSupported)
    }
    return scope
  }

  func checkChange(ofExtended name: ByteBuffer, as caller: Caller) throws(FileOperationError) {
    let scope = try scope(ofExtended: name)
    if scope == "user" {
      if kind != .file && kind != .directory { throw FileOperationError(.notPermitted) }
      try check(.write, as: caller)
      let isSticky = kind == .directory && attributes.mode & 0o1000 != 0
      if !isSticky || [0, attributes.user].contains(caller.user) || !caller.needsCheck { return }
    } else if caller.user == 0 || !caller.needsCheck {
      return
    }
    throw FileOperationError(.notPermitted)
  }

  // MARK: Locks

  func conflicts(with lock: RangeLock) -> [RangeLock] {
    locks.map(\.lock).filter { other in
      other.owner != lock.owner && other.owner.isWholeFile == lock.owner.isWholeFile
        && other.range.overlaps(lock.range) && (other.isExclusive || lock.isExclusive)
    }
  }

  /// Removes what the owner has in the range; what it has at its sides remains.
  func unlock(_ range: Range<UInt64>, of owner: LockOwner) {
    locks = locks.flatMap { held in
      guard held.lock.owner == owner && held.lock.range.overlaps(range) else { return [held] }
      return [
        held.lock.range.clamped(to: 0..<range.lowerBound),
        held.lock.range.clamped(to: range.upperBound..<(.max)),
      ].filter { !$0.isEmpty }.map { side in
        var rest = held
        rest.lock.range = side
        return rest
      }
    }
  }

  /// Sets a lock, joined with those of the owner next to it.
  func set(_ lock: RangeLock, through handle: FileHandle) {
    unlock(lock.range, of: lock.owner)
    var joined = lock
    locks.removeAll { held in
      guard held.lock.owner == lock.owner && held.lock.isExclusive == lock.isExclusive,
        held.lock.range.upperBound == joined.range.lowerBound
          || held.lock.range.lowerBound == joined.range.upperBound
      else { return false }
      joined.range =
        min(
          held.lock.range.lowerBound, joined.range.lowerBound)..<max(
          held.lock.range.upperBound, joined.range.upperBound)
      return true
    }
    locks.append((joined, handle))
  }
}

/// The bytes of a file, in blocks. Those that are missing, also at the end of a block, are zero.
private struct ModelContent {
  static let blockBytes: UInt64 = 131_072

  private var blocks: [UInt64: ByteBuffer] = [:]
  private(set) var storedBytes: UInt64 = 0

  /// The parts of a range in each block, as offsets in the block.
  private func parts(of range: Range<UInt64>) -> [(block: UInt64, range: Range<Int>)] {
    if range.isEmpty { return [] }
    let size = Self.blockBytes
    return (range.lowerBound / size...(range.upperBound - 1) / size).map { block in
      let part = range.clamped(to: block * size..<(block + 1) * size)
      return (block, Int(part.lowerBound - block * size)..<Int(part.upperBound - block * size))
    }
  }

  func read(at offset: UInt64, count: Int) -> ByteBuffer {
    let parts = parts(of: offset..<offset + UInt64(count))
    // Shares the block's storage.
    if parts.count == 1, let block = blocks[parts[0].block], parts[0].range.upperBound <= block.count {
      return block.slice(from: parts[0].range.lowerBound, count: count)
    }
    var bytes = ByteBuffer(capacity: count)
    for (number, range) in parts {
      let stored = blocks[number].map { range.clamped(to: 0..<$0.count) } ?? 0..<0
      if let block = blocks[number], !stored.isEmpty {
        bytes.append(block.slice(from: stored.lowerBound, count: stored.count))
      }
      bytes.append(repeating: 0, count: range.count - stored.count)
    }
    return bytes
  }

  /// Changes a block, after it was extended to `count` bytes.
  private mutating func change(
    _ block: UInt64, count: Int, _ body: (UnsafeMutableRawBufferPointer) -> Void = { _ in }
  ) {
    let missing = max(0, count - (blocks[block]?.count ?? 0))
    blocks[block, default: ByteBuffer()].append(repeating: 0, count: missing)
    storedBytes += UInt64(missing)
    blocks[block]?.withMutableReadableBytes(body)
  }

  mutating func write(_ bytes: ByteBuffer, at offset: UInt64) {
    var written = 0
    for (block, range) in parts(of: offset..<offset + UInt64(bytes.count)) {
      change(block, count: range.upperBound) { target in
        bytes.withReadableBytes { source in
          UnsafeMutableRawBufferPointer(rebasing: target[range])
            .copyMemory(from: UnsafeRawBufferPointer(rebasing: source[written..<written + range.count]))
        }
      }
      written += range.count
    }
  }

  /// Stores the zeros in the range that are missing.
  mutating func reserve(_ range: Range<UInt64>) {
    for (block, range) in parts(of: range) { change(block, count: range.upperBound) }
  }

  /// Fills the range with zeros. Removes what it contains, unless `keepsBlocks`.
  mutating func zero(_ range: Range<UInt64>, keepsBlocks: Bool) {
    for (number, block) in blocks {
      let start = number * Self.blockBytes
      let part = range.clamped(to: start..<start + UInt64(block.count))
      if part.isEmpty { continue }
      let first = Int(part.lowerBound - start)
      let end = Int(part.upperBound - start)
      if end == block.count && !keepsBlocks {
        blocks[number] = first == 0 ? nil : block.slice(from: 0, count: first)
        storedBytes -= UInt64(part.count)
      } else {
        change(number, count: end) { bytes in
          UnsafeMutableRawBufferPointer(rebasing: bytes[first..<end]).initializeMemory(
            as: UInt8.self, repeating: 0)
        }
      }
    }
  }

  mutating func truncate(to size: UInt64) { zero(size..<UInt64(Int64.max) + 1, keepsBlocks: false) }
}

extension Caller {
  fileprivate func isMember(of other: UInt32) -> Bool { group == other || groups.contains(other) }
}

extension ErrorNumber {
  fileprivate static let stale = ErrorNumber(rawValue: ESTALE)
  fileprivate static let noData = ErrorNumber(rawValue: ENODATA)
  fileprivate static let tooManyLinks = ErrorNumber(rawValue: ELOOP)
  fileprivate static let outOfRange = ErrorNumber(rawValue: ERANGE)
  fileprivate static let deadlock = ErrorNumber(rawValue: EDEADLK)
}
