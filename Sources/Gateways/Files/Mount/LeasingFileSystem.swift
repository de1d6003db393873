import Core
import Disk
import FileInterface
import Namespace
import Observability
import Runtime

/// Keeps new files in the mount until they are closed, so that one call stores the name, the content and the attributes.
///
/// With `write_behind` the files stay a moment longer, and one call stores all that were closed meanwhile. Every other change waits for
/// the closed files, so that the node gets all changes in their order.
///
/// This is the driver of `HeldFiles`. Any other use of a held file stores the file first. It relies on the kernel, which has checked
/// the permissions, and which lets the changes of a directory take turns.
final class LeasingFileSystem: FileOperations {
  /// The handle of a file that was created here is its inode number with this bit.
  static let heldBit: UInt64 = 1 << 63

  /// The time for which a closed file waits for others, unless something needs the file. It may wait twice as long.
  private static let closedInterval = Duration.milliseconds(25)

  private let node: any DirectoryLeasing
  private let writesBehind: Bool
  private let cache: KernelCache
  private let logger: Logger
  private let time = SystemTime()
  private let held = LockedValue(HeldFiles())
  /// The node's handles of the files that were created here and have been stored.
  private let handles = LockedValue<[InodeNumber: FileHandle]>([:])
  /// The error of a file that was closed without being stored, until the next sync of a directory.
  private let loss = LockedValue<FileOperationError?>(nil)
  /// The same until the next sync of the root, so that the syncs of other programs cannot hide a loss from the user.
  private let lossForRoot = LockedValue<FileOperationError?>(nil)
  private let storing = KeyedMutex<InodeNumber>()
  private let storingClosed = AsyncSemaphore(permits: 1)
  /// True while a task stores closed files in the background.
  private let isWritingBehind = LockedValue(false)
  private let requesting = AsyncMutex()
  /// The task that answers recalls, while the node may know of leases.
  private let keeping = LockedValue<Task<Void, Never>?>(nil)
  private let loop: EventLoop

  init(
    _ node: any DirectoryLeasing, writesBehind: Bool, cache: KernelCache, on loop: EventLoop, logger: Logger
  ) {
    self.writesBehind = writesBehind
    self.node = node
    self.cache = cache
    self.loop = loop
    self.logger = logger
  }

  // MARK: Leases

  private func requestLease(of directory: InodeNumber, as caller: Caller) async throws(FileOperationError) {
    await endLease(of: directory)
    await requesting.lock()
    defer { requesting.unlock() }
    guard let (serial, block) = held.withLock({ $0.beginRequest(of: directory, at: time.monotonic) }) else {
      return
    }
    keeping.withLock { $0 = $0 ?? loop.spawn { await self.keepLeases() } }
    let sent = time.wall
    if let lease = try await node.lease(directory, serial: serial, block: block, as: caller) {
      held.withLock { $0.didGrant(lease, sent: sent, received: time.wall) }
    } else {
      held.withLock { $0.didFail(in: directory, at: time.monotonic) }
    }
  }

  private func endLease(of directory: InodeNumber) async {
    let serial = held.withLock { $0.beginEnding(directory) }
    await storeFiles(in: directory)
    held.withLock { $0.didEnd(directory, serial: serial) }
  }

  private func keepLeases() async {
    while !Task.isCancelled {
      let (kept, last) = held.withLock { ($0.serials, $0.lastSerial) }
      let recalled: [UInt64]
      do throws(FileOperationError) {
        if kept.isEmpty {
          if try await finishKeeping(through: last) { return }
          continue
        }
        recalled = try await node.keepLeases(kept, through: last)
      } catch {
        logger.debug("waiting for recalls failed", ["cause": .error(error)])
        do { try await time.sleep(for: .seconds(1)) } catch { return }
        continue
      }
      for directory in held.withLock({ $0.due(recalled: Set(recalled), at: time.monotonic) }) {
        await endLease(of: directory)
      }
    }
  }

  /// Reports to the node that the mount has no leases, unless the mount has requested another one. No request overlaps this call, since a
  /// new leader takes the call for the end of all leases that the mount had from the former leader.
  private func finishKeeping(through last: UInt64) async throws(FileOperationError) -> Bool {
    await requesting.lock()
    defer { requesting.unlock() }
    guard held.withLock({ $0.lastSerial }) == last else { return false }
    _ = try await node.keepLeases([], through: last)
    keeping.withLock { $0 = nil }
    return true
  }

  /// Gives all leases back, after the last file is closed.
  func stop() async {
    do { try await storeClosed() } catch {
      for inode in held.withLock({ $0.closed }) { lose(inode, error) }
    }
    guard let task = keeping.withLock({ $0.take() }) else { return }
    task.cancel()
    await task.value
    await withTaskGroup(of: Void.self) { group in
      // If the node is away, the leases expire.
      group.addTask { _ = try? await self.node.keepLeases([], through: .max) }
      group.addTask { try? await self.time.sleep(for: .seconds(1)) }
      await group.next()
      group.cancelAll()
    }
  }

  // MARK: Storing

  /// Returns true if this call has stored a held file with all its content. After an error the file stays held.
  @discardableResult
  private func store(_ inode: InodeNumber) async throws(FileOperationError) -> Bool {
    if held.withLock({ $0.files[inode] == nil }) { return false }
    try await storeClosed()
    return try await storeAlone(inode)
  }

  private func storeAlone(_ inode: InodeNumber) async throws(FileOperationError) -> Bool {
    await storing.lock(inode)
    defer { storing.unlock(inode) }
    guard let file = held.withLock({ $0.beginStoring(inode) }) else { return false }
    let isWhole = file.includesContent == true
    do {
      let handle =
        if let known = handles.withLock({ $0[inode] }) { known } else {
          try await node.store(file.new, content: isWhole ? file.content : ByteBuffer(), file.mode).handle
        }
      handles.withLock { $0[inode] = handle }
      if !isWhole { try await node.write(file.content, to: handle, at: 0) }
      if let link = file.link {
        _ = try await node.link(inode, as: link, in: file.new.directory, as: file.new.caller)
      }
    } catch {
      held.withLock { $0.didFail(in: file.new.directory, at: time.monotonic) }
      throw error
    }
    held.withLock { _ = $0.remove(inode) }
    // The kernel may have a listing without the file.
    if file.attempts > 1 { cache.add(.inode(file.new.directory)) }
    if file.isReleased {
      cache.forgetAttributes(of: inode)
      try await closeStored(inode)
    }
    return isWhole
  }

  /// Stores the files that have been closed so far, in their order. It throws if the node is out of reach, and keeps them then.
  private func storeClosed() async throws(FileOperationError) {
    try await storeClosed(held.withLock { $0.closed })
  }

  private func storeClosed(_ due: [InodeNumber]) async throws(FileOperationError) {
    if due.isEmpty { return }
    do { try await storingClosed.acquire() } catch { throw FileOperationError(.interrupted) }
    defer { storingClosed.release() }
    while let first = held.withLock({ $0.closed.first }), due.contains(first) {
      let batch = held.withLock { $0.beginBatch() }
      let inodes = batch.isEmpty ? [first] : batch.map(\.new.inode)
      if !batch.isEmpty, try await node.store(closed: batch) {
        held.withLock { for inode in inodes { $0.remove(inode) } }
        // The node has given the files a new time of their last change.
        for inode in inodes { cache.forgetAttributes(of: inode) }
        continue
      }
      for inode in inodes {
        do { _ = try await storeAlone(inode) } catch {
          if error.number == .interrupted { throw error }
          if held.withLock({ $0.files[inode]?.isReleased == true }) {
            lose(inode, error)
          } else {
            held.withLock { $0.reopen(inode) }
          }
        }
      }
    }
  }

  /// Stores closed files in the background, until none is left.
  private func writeBehind() {
    if isWritingBehind.withLock({ exchange(&$0, with: true) }) { return }
    loop.spawn { [self] in
      while let due = nextToWriteBehind() {
        do {
          try await time.sleep(for: Self.closedInterval)
          try await storeClosed(due)
        } catch {
          if Task.isCancelled { return }
          logger.warning("storing closed files failed; they are kept", ["cause": .error(error)])
        }
      }
    }
  }

  private func nextToWriteBehind() -> [InodeNumber]? {
    isWritingBehind.withLock { isRunning in
      let closed = held.withLock { $0.closed }
      isRunning = !closed.isEmpty
      return isRunning ? closed : nil
    }
  }

  /// Gives up a file that no program has open. The next sync of a directory reports the loss.
  private func lose(_ inode: InodeNumber, _ error: FileOperationError) {
    guard let file = held.withLock({ $0.remove(inode) }) else { return }
    logger.error(
      "a closed file could not be stored",
      [
        "name": .string(String(decoding: [UInt8](file.new.name), as: UTF8.self)),
        "directory": .describing(file.new.directory), "cause": .error(error),
      ])
    loss.withLock { $0 = error }
    lossForRoot.withLock { $0 = error }
    for case let name? in [file.new.name, file.link] { cache.add(.name(name, in: file.new.directory)) }
  }

  /// Changes the names of a closed file that is still held. Returns nil if the node has to make the change.
  private func applyToClosed(_ change: HeldFiles.NameChange, _ inode: InodeNumber?, in directory: InodeNumber)
    -> FileAttributes?
  {
    guard let inode else { return nil }
    return held.withLock { $0.apply(change, to: inode, in: directory, at: time.monotonic, wall: time.wall) }
  }

  private func heldFile(_ name: ByteBuffer, in directory: InodeNumber) -> InodeNumber? {
    held.withLock { $0.files(in: directory, named: name).first }
  }

  /// An error is left to the writer of its file.
  private func storeFiles(in directory: InodeNumber) async {
    let files = held.withLock { $0.files(in: directory) }
    if files.isEmpty { return }
    await withDiscardingTaskGroup { group in
      for inode in files {
        group.addTask {
          do throws(FileOperationError) { try await self.store(inode) } catch {
            self.logger.debug("storing a new file failed; it is kept", ["cause": .error(error)])
          }
        }
      }
    }
  }

  private func inode(of handle: FileHandle) -> InodeNumber? {
    handle.rawValue & Self.heldBit == 0 ? nil : InodeNumber(handle.rawValue & ~Self.heldBit)
  }

  /// Returns the node's handle of a file.
  private func stored(_ handle: FileHandle) async throws(FileOperationError) -> FileHandle {
    guard let inode = inode(of: handle) else { return handle }
    try await store(inode)
    guard let stored = handles.withLock({ $0[inode] }) else { throw FileOperationError(.badDescriptor) }
    return stored
  }

  /// Runs a call with which the node adds or removes names.
  private func changing<Output>(
    _ names: (ByteBuffer, in: InodeNumber)..., call: () async throws(FileOperationError) -> Output
  ) async throws(FileOperationError) -> Output {
    try await storeClosed()
    for (name, directory) in names {
      held.withLock { $0.noteChange(of: name, in: directory) }
      for inode in held.withLock({ $0.files(in: directory, named: name) }) { try await store(inode) }
    }
    defer { held.withLock { for (name, directory) in names { $0.noteChange(of: name, in: directory) } } }
    return try await call()
  }

  /// Precedes a change of attributes by the node. Those of a directory decide about its new files.
  private func surrender(_ inode: InodeNumber) async throws(FileOperationError) {
    try await storeClosed()
    try await store(inode)
    await endLease(of: inode)
  }

  // MARK: Calls that may need no node

  func lookUp(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
    -> FileAttributes
  {
    // A program looks for a name before it creates the file. One lease answers that, and lets the mount hold the file.
    if writesBehind, held.withLock({ $0.expectsCreation(in: directory, at: time.monotonic) }) {
      try await requestLease(of: directory, as: caller)
    }
    switch held.withLock({ $0.lookUp(name, in: directory, at: time.monotonic) }) {
    case .found(let attributes): return attributes
    case .absent: throw FileOperationError(.notFound)
    case .unknown(let serial):
      do {
        let found = try await node.lookUp(name, in: directory, as: caller)
        return held.withLock { $0.merge(found) }
      } catch {
        if error.number == .notFound {
          held.withLock { $0.noteAbsence(of: name, in: directory, serial: serial) }
        }
        throw error
      }
    }
  }

  func attributes(of inode: InodeNumber) async throws(FileOperationError) -> FileAttributes {
    let (known, call) = held.withLock { $0.attributes(of: inode, at: time.monotonic) }
    if let known { return known }
    let found = try await node.attributes(of: inode)
    return held.withLock { $0.merge(found, after: call) }
  }

  func createAndOpen(
    _ new: NewNode, as name: ByteBuffer, in directory: InodeNumber, _ mode: OpenMode, as caller: Caller
  )
    async throws(FileOperationError) -> OpenedFile
  {
    if held.withLock({ $0.noteCreation(in: directory, at: time.monotonic, writesBehind: writesBehind) }) {
      try await requestLease(of: directory, as: caller)
    }
    let created = held.withLock {
      $0.create(new, as: name, in: directory, mode, as: caller, at: time.monotonic, wall: time.wall)
    }
    if let created {
      return OpenedFile(
        handle: FileHandle(rawValue: created.inode.rawValue | Self.heldBit), attributes: created)
    }
    return try await changing((name, in: directory)) { () throws(FileOperationError) in
      try await node.createAndOpen(new, as: name, in: directory, mode, as: caller)
    }
  }

  func write(_ bytes: ByteBuffer, to handle: FileHandle, at offset: UInt64) async throws(FileOperationError) {
    if let inode = inode(of: handle),
      held.withLock({ $0.write(bytes, to: inode, at: offset, wall: time.wall) })
    {
      return
    }
    try await node.write(bytes, to: try await stored(handle), at: offset)
  }

  func setAttributes(
    _ change: AttributeChange, of inode: InodeNumber, through handle: FileHandle?, as caller: Caller
  )
    async throws(FileOperationError) -> FileAttributes
  {
    if let changed = held.withLock({ $0.set(change, of: inode, wall: time.wall) }) { return changed }
    if let same = held.withLock({
      $0.unchanged(inode, by: change, as: caller, at: time.monotonic, wall: time.wall)
    }) {
      return same
    }
    if change == AttributeChange(accessed: change.accessed, modified: change.modified),
      held.withLock({ $0.isLeased(inode) })
    {
      return try await setTimes(change, ofLeased: inode, as: caller)
    }
    try await surrender(inode)
    let open: FileHandle? = if let handle { try await stored(handle) } else { nil }
    return try await node.setAttributes(change, of: inode, through: open, as: caller)
  }

  /// The times of a directory decide nothing about its new files, so its lease goes on.
  private func setTimes(_ change: AttributeChange, ofLeased directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    try await storeClosed()
    await storeFiles(in: directory)
    held.withLock { $0.noteChange(of: nil, in: directory) }
    let (_, call) = held.withLock { $0.attributes(of: directory, at: time.monotonic) }
    let changed = try await node.setAttributes(change, of: directory, through: nil, as: caller)
    held.withLock { $0.noteTimes(of: changed, after: call) }
    return changed
  }

  func extendedAttribute(_ name: ByteBuffer, of inode: InodeNumber) async throws(FileOperationError)
    -> ByteBuffer
  {
    if let kind = AccessControlList.Kind(attribute: name),
      let known = held.withLock({ $0.attributes(of: inode, at: time.monotonic).known })
    {
      guard let list = known.acl(kind) else { throw FileOperationError(.noData) }
      return list.encoded
    }
    try await store(inode)
    return try await node.extendedAttribute(name, of: inode)
  }

  // MARK: Closing

  func flush(_ handle: FileHandle) async throws(FileOperationError) {
    if writesBehind, let inode = inode(of: handle), held.withLock({ $0.close(inode) }) {
      return writeBehind()
    }
    if let inode = inode(of: handle), try await store(inode) { return }
    try await storeClosed()
    try await node.flush(try await stored(handle))
  }

  func close(_ handle: FileHandle) async throws(FileOperationError) {
    guard let inode = inode(of: handle) else { return try await node.close(handle) }
    await storing.lock(inode)
    let staysHeld = held.withLock { $0.release(inode) }
    storing.unlock(inode)
    if staysHeld { return }

    let result = await Result { () async throws(FileOperationError) in try await store(inode) }
    await storing.lock(inode)
    defer { storing.unlock(inode) }
    if case .failure(let error) = result { lose(inode, error) }
    try await closeStored(inode)
    _ = try result.get()
  }

  private func closeStored(_ inode: InodeNumber) async throws(FileOperationError) {
    guard let stored = handles.withLock({ $0.removeValue(forKey: inode) }) else { return }
    if held.withLock({ $0.hasLeases }) {
      try await node.closeLazily(stored)
    } else {
      try await node.close(stored)
    }
  }

  func syncDirectory(_ inode: InodeNumber) async throws(FileOperationError) {
    var failure: FileOperationError?
    for file in held.withLock({ $0.files.keys.sorted() }) {
      do { try await store(file) } catch { failure = error }
    }
    try await node.syncDirectory(inode)
    if inode == .root { failure = lossForRoot.withLock { $0.take() } ?? failure }
    if let failure = loss.withLock({ $0.take() }) ?? failure { throw failure }
  }

  // MARK: Names

  func create(_ new: NewNode, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    let created = try await changing((name, in: directory)) { () throws(FileOperationError) in
      try await node.create(new, as: name, in: directory, as: caller)
    }
    if new.kind == .directory { held.withLock { _ = $0.noteCreation(in: created.inode, at: time.monotonic) } }
    return created
  }

  func link(_ inode: InodeNumber, as name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError) -> FileAttributes
  {
    if let linked = applyToClosed(.link(name), inode, in: directory) { return linked }
    try await store(inode)
    return try await changing((name, in: directory)) { () throws(FileOperationError) in
      try await node.link(inode, as: name, in: directory, as: caller)
    }
  }

  func unlink(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    if applyToClosed(.unlink(name), heldFile(name, in: directory), in: directory) != nil { return }
    try await changing((name, in: directory)) { () throws(FileOperationError) in
      try await node.unlink(name, in: directory, as: caller)
    }
  }

  func removeDirectory(_ name: ByteBuffer, in directory: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await changing((name, in: directory)) { () throws(FileOperationError) in
      try await node.removeDirectory(name, in: directory, as: caller)
    }
  }

  func rename(
    _ name: ByteBuffer, in directory: InodeNumber, to newName: ByteBuffer, in newDirectory: InodeNumber,
    _ mode: RenameMode, as caller: Caller
  ) async throws(FileOperationError) {
    if mode != .exchange,
      applyToClosed(.rename(to: newName), heldFile(name, in: directory), in: newDirectory) != nil
    {
      return
    }
    try await changing((name, in: directory), (newName, in: newDirectory)) { () throws(FileOperationError) in
      try await node.rename(name, in: directory, to: newName, in: newDirectory, mode, as: caller)
    }
  }

  func entries(
    of directory: InodeNumber, after cookie: UInt64, maximum: Int, keepsAccessTime: Bool, as caller: Caller
  )
    async throws(FileOperationError) -> [FileInterface.DirectoryEntry]
  {
    await storeFiles(in: directory)
    var entries = try await node.entries(
      of: directory, after: cookie, maximum: maximum, keepsAccessTime: keepsAccessTime, as: caller)
    held.withLock { held in
      held.noteChange(of: nil, in: directory)
      for index in entries.indices { entries[index].attributes = held.merge(entries[index].attributes) }
    }
    return entries
  }

  // MARK: Calls that need a stored file

  func open(_ inode: InodeNumber, _ mode: OpenMode, as caller: Caller) async throws(FileOperationError)
    -> OpenedFile
  {
    try await store(inode)
    return try await node.open(inode, mode, as: caller)
  }

  func read(_ handle: FileHandle, at offset: UInt64, count: Int) async throws(FileOperationError)
    -> ByteBuffer
  {
    try await node.read(try await stored(handle), at: offset, count: count)
  }

  func seek(_ handle: FileHandle, from offset: UInt64, toHole: Bool) async throws(FileOperationError)
    -> UInt64
  {
    try await node.seek(try await stored(handle), from: offset, toHole: toHole)
  }

  func allocate(_ range: Range<UInt64>, mode: Int32, of handle: FileHandle) async throws(FileOperationError) {
    try await storeClosed()
    try await node.allocate(range, mode: mode, of: try await stored(handle))
  }

  func share(_ count: Int, at offset: UInt64, of source: FileHandle, with handle: FileHandle)
    async throws(FileOperationError) -> Int
  {
    try await storeClosed()
    return try await node.share(
      count, at: offset, of: try await stored(source), with: try await stored(handle))
  }

  func sync(_ handle: FileHandle) async throws(FileOperationError) {
    try await storeClosed()
    try await node.sync(try await stored(handle))
  }

  func extendedAttributes(of inode: InodeNumber) async throws(FileOperationError) -> [ByteBuffer] {
    try await store(inode)
    return try await node.extendedAttributes(of: inode)
  }

  func setExtendedAttribute(
    _ name: ByteBuffer, to value: ByteBuffer, _ mode: ExtendedAttributeMode, of inode: InodeNumber,
    as caller: Caller
  ) async throws(FileOperationError) {
    try await surrender(inode)
    try await node.setExtendedAttribute(name, to: value, mode, of: inode, as: caller)
  }

  func removeExtendedAttribute(_ name: ByteBuffer, of inode: InodeNumber, as caller: Caller)
    async throws(FileOperationError)
  {
    try await surrender(inode)
    try await node.removeExtendedAttribute(name, of: inode, as: caller)
  }

  func conflict(with lock: RangeLock, of handle: FileHandle) async throws(FileOperationError) -> RangeLock? {
    try await node.conflict(with: lock, of: try await stored(handle))
  }

  func lock(_ lock: RangeLock, of handle: FileHandle, waits: Bool) async throws(FileOperationError) {
    try await node.lock(lock, of: try await stored(handle), waits: waits)
  }

  func unlock(_ range: Range<UInt64>, of owner: LockOwner, of handle: FileHandle)
    async throws(FileOperationError)
  {
    // The next holder of the lock must find the files.
    try await storeClosed()
    try await node.unlock(range, of: owner, of: try await stored(handle))
  }

  func target(ofLink inode: InodeNumber) async throws(FileOperationError) -> ByteBuffer {
    try await node.target(ofLink: inode)
  }

  func settleWrites() async throws(FileOperationError) { try await node.settleWrites() }

  func statistics() async throws(FileOperationError) -> FileSystemStatistics { try await node.statistics() }

  func watch(_ deliver: @escaping @Sendable (FileSystemChange) async -> Void) async throws(FileOperationError)
  {
    try await node.watch(deliver)
  }
}
