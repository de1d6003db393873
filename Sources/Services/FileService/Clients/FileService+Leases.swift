import Chunks
public import Core
import Database
import Disk
import EventLog
public import FileInterface
public import Namespace
import Observability
import Projections
import Runtime

/// The `LeaseTable` of a service, with the tasks that wait for its changes.
final class DirectoryLeases: Sendable {
  let table = LockedValue(LeaseTable())
  /// The lease records that are known to be in the log (true) or that may be in the log (false).
  fileprivate let recorded = LockedValue<[UUID: Bool]>([:])
  fileprivate let recording = AsyncMutex()
  /// A semaphore that is replaced at each change. The replaced semaphore gets a permit, which each waiting
  /// task passes on to the next.
  private let changed = LockedValue(AsyncSemaphore(permits: 0))

  func begin(with records: [UUID], at now: MonotonicInstant) {
    table.withLock { $0 = LeaseTable(records: records, end: now.advanced(by: DirectoryLease.lifetime)) }
    recorded.withLock { for record in records { $0[record] = true } }
  }

  fileprivate func wake() { changed.withLock { exchange(&$0, with: AsyncSemaphore(permits: 0)) }.release() }

  fileprivate func wait(
    until end: MonotonicInstant, by time: any TimeSource, while isNeeded: (LeaseTable) -> Bool
  )
    async throws(FileOperationError)
  {
    while case let (next, now) = (changed.withLock { $0 }, time.monotonic), now < end,
      table.withLock({ isNeeded($0) })
    {
      if await next.acquire(within: end.since(now)) { next.release() }
      if Task.isCancelled { throw FileOperationError(.interrupted) }
    }
  }
}

// MARK: Recalling

extension FileService {
  /// Recalls the leases that conflict with a command, and returns these leases.
  func recallLeases(for command: NamespaceCommand, by client: UUID?) async throws(FileOperationError)
    -> [LeaseTable.Lease]
  {
    var uses = [(LeaseTable.Use, InodeNumber)]()
    var removed = [(ByteBuffer, InodeNumber)]()
    switch command {
    case .create, .link, .restore, .storeFile: uses = [(.addName, command.subject)]
    case .unlink: uses = [(.visit, command.subject)]
    case .removeDirectory(let name, let directory, _), .removeReplaced(let name, let directory, _, _):
      uses = [(.visit, directory)]
      removed = [(name, directory)]
    case .rename(let rename, _):
      uses = [(.visit, rename.directory), (.addName, rename.newDirectory)]
      removed = [(rename.name, rename.directory), (rename.newName, rename.newDirectory)]
    case .setAttributes, .setExtendedAttribute, .removeExtendedAttribute:
      if openFile(command.subject)?.attributes.kind != .file { uses = [(.changeAttributes, command.subject)] }
    case .write(let change):
      if let file = change.request.creation { uses = [(.store(file.inode), file.directory)] }
    case .createFiles(let files):
      uses = files.compactMap(\.request.creation).map { (.store($0.inode), $0.directory) }
    default: return []
    }
    for (name, directory) in removed where !leases.table.withLock({ $0.isEmpty }) {
      let found = try await read { queries throws(DatabaseError) in
        try await queries.lookUp(name, in: directory)
      }
      if let found = found?.attributes, found.kind == .directory { uses.append((.remove, found.inode)) }
    }
    let now = time.monotonic
    return leases.table.withLock { table in uses.flatMap { table.admit($0, of: $1, by: client, at: now) } }
  }

  /// Recalls another client's lease on a directory, and waits until that client has stored its new files.
  func visit(_ directory: InodeNumber, by client: UUID) async throws(FileOperationError) {
    try await awaitReturn(
      of: leases.table.withLock { $0.admit(.visit, of: directory, by: client, at: time.monotonic) })
  }

  func recallAllLeases() async throws(FileOperationError) {
    try await awaitReturn(of: leases.table.withLock { $0.recallAll() })
  }

  func awaitReturn(of recalled: [LeaseTable.Lease]) async throws(FileOperationError) {
    guard let end = recalled.map(\.end).max() else { return }
    leases.wake()
    try await leases.wait(until: end, by: time) { [awaited = Set(recalled)] in $0.awaits(awaited) }
  }

  func lease(of directory: InodeNumber) -> LeaseTable.Lease? {
    leases.table.withLock { $0.lease(of: directory, at: time.monotonic) }
  }

  /// Records which mounts have leases, and returns false if that fails.
  @discardableResult
  func recordLeases() async -> Bool {
    await leases.recording.lock()
    defer { leases.recording.unlock() }
    let needed = leases.table.withLock { table in
      table.expire(at: time.monotonic)
      return table.records
    }
    let recorded = leases.recorded.withLock { $0 }
    for record in needed.union(recorded.keys) where recorded[record] != true || !needed.contains(record) {
      leases.recorded.withLock { $0[record] = false }
      do {
        _ = try await submit(.recordLockHolder(record, isPresent: needed.contains(record)))
        try await checkpointer.syncLog()
      } catch {
        logger.debug("recording a holder of leases failed", ["cause": .error(error)])
        return false
      }
      leases.recorded.withLock { $0[record] = needed.contains(record) ? true : nil }
    }
    return true
  }
}

// MARK: Granting

extension LocalFileOperations: LeaseGranting {
  private var holder: LeaseTable.Holder {
    remoteName.withLock { LeaseTable.Holder($0 ?? id, isRemote: $0 != nil) }
  }

  public func identify(as holder: UUID) { remoteName.withLock { $0 = holder } }

  public func hasLease(of directory: InodeNumber) -> Bool { service.lease(of: directory)?.holder == holder }

  public func lease(_ directory: InodeNumber, serial: UInt64, block: UInt64, as caller: Caller)
    async throws(FileOperationError) -> DirectoryLease?
  {
    let leases = service.leases
    let time = service.time
    guard leases.table.withLock({ $0.mayGrant(directory, to: id, at: time.monotonic) }),
      try await leasable(directory, as: caller) != nil
    else { return nil }
    var block = block
    if !leases.table.withLock({ $0.hasReserved(block: block, for: holder) }) {
      block = try await service.submit(.skipNumbers(count: DirectoryLease.numbersPerBlock, next: 0))
        .firstNumber
      leases.table.withLock { $0.reserve(block, for: holder) }
    }
    let now = time.monotonic
    let lease = LeaseTable.Lease(
      holder: holder, client: id, serial: serial, block: block, end: now.advanced(by: DirectoryLease.lifetime)
    )
    guard leases.table.withLock({ $0.grant(lease, of: directory, at: now) }) else { return nil }
    // Commands that were admitted before the lease must finish first, or the listing would miss their names.
    try await service.awaitCommands()
    guard await service.recordLeases(), let attributes = try await leasable(directory, as: caller) else {
      return nil
    }
    let names = try await service.read { queries throws(DatabaseError) in
      try await queries.entries(of: directory, after: 0, maximum: DirectoryLease.namesMaximum + 1).map(\.name)
    }
    return DirectoryLease(
      of: attributes, names: names.count > DirectoryLease.namesMaximum ? nil : names, block: block,
      granted: service.clock.now())
  }

  /// Returns the attributes of a directory that can be leased, or nil if a new file in it might be refused. A
  /// program should learn of a refusal from `open` or `write`, and not only from `close`.
  private func leasable(_ directory: InodeNumber, as caller: Caller) async throws(FileOperationError)
    -> FileAttributes?
  {
    let (found, link) = try await service.read { queries throws(DatabaseError) in
      let link = try await queries.name(of: directory)
      return (try await queries.inode(directory)?.attributes, link)
    }
    guard let found, let link, found.kind == .directory, !directory.isInSnapshot,
      Permissions.allow([.read, .changeNames], of: found, for: caller),
      try await service.pathLock(against: .name(link.name, in: link.directory), by: id) == nil,
      service.takesNewFiles(with: try await service.coding(in: directory))
    else { return nil }
    return service.current(found)
  }

  public func keepLeases(_ kept: [UInt64], through last: UInt64) async throws(FileOperationError) -> [UInt64]
  {
    let leases = service.leases
    let holder = holder
    leases.table.withLock { $0.keep(Set(kept), through: last, of: holder) }
    leases.wake()
    // A mount must not give its leases back to a former leader, since the next leader would wait for the mount.
    try await service.confirmLeadership()
    if kept.isEmpty {
      await service.recordLeases()
    } else {
      try await leases.wait(until: service.time.monotonic.advanced(by: .seconds(1)), by: service.time) {
        $0.recalls(of: holder, keeping: kept).isEmpty
      }
    }
    return leases.table.withLock { $0.recalls(of: holder, keeping: kept) }
  }

  public func store(_ held: NewFile, content: ByteBuffer, _ mode: OpenMode) async throws(FileOperationError)
    -> OpenedFile
  {
    do throws(FileOperationError) {
      return try await RequestBarrier.waived { () async throws(FileOperationError) in
        try await record(held, content: content, mode)
      }
    } catch {
      try await service.confirmLeadership()
      throw error
    }
  }

  public func store(closed files: [ClosedFile]) async throws(FileOperationError) -> Bool {
    guard 1...ClosedFile.batchMaximum.files ~= files.count,
      files.reduce(0, { $0 + $1.content.count }) <= ClosedFile.batchMaximum.bytes
    else { return false }
    do throws(FileOperationError) {
      try await RequestBarrier.waived { () async throws(FileOperationError) in try await record(files) }
      return true
    } catch {
      try await service.confirmLeadership()
      service.logger.debug("closed files are left to single calls", ["cause": .error(error)])
      return false
    }
  }

  private func record(_ closed: [ClosedFile]) async throws(FileOperationError) {
    let files = try closed.map { file throws(FileOperationError) in
      ClosedFile(try admit(file.new, content: file.content), content: file.content)
    }
    for file in files where !hasLease(of: file.new.directory) {
      try await service.checkPathLocks(against: .name(file.new.name, in: file.new.directory), by: id)
    }
    try await service.create(files)
    for file in files { publish(.name(file.new.name, in: file.new.directory), .inode(file.new.directory)) }
  }

  /// Checks a file that a mount has created, and returns the file with its ID.
  private func admit(_ held: NewFile, content: ByteBuffer) throws(FileOperationError) -> NewFile {
    guard service.leases.table.withLock({ $0.hasReserved(held.inode, for: holder) }) else {
      throw FileOperationError(.inputOutput, "the number \(held.inode) is not reserved for this client")
    }
    guard content.count <= DirectoryLease.contentBytesMaximum, held.change.size == nil,
      (held.node.mode | held.node.maskedBits | (held.change.mode ?? 0)) & 0o6000 == 0
    else { throw FileOperationError(.invalid, "a new file is small, and has no privileges") }
    // Each attempt has its own ID, so that the chunks of a failed attempt can be removed.
    var named = held
    named.node.fileID = service.newFileID()
    return named
  }

  private func record(_ held: NewFile, content: ByteBuffer, _ mode: OpenMode) async throws(FileOperationError)
    -> OpenedFile
  {
    let new = try admit(held, content: content)
    let key = UUID(high: 0, low: held.inode.rawValue)
    let mode = mode.subtracting([.truncate, .exclusive])
    await service.runningRequests.lock(key)
    defer { service.runningRequests.unlock(key) }
    let now = service.clock.now()
    let (found, plan) = try await service.read { queries throws(DatabaseError) in
      let plan = try await queries.plan(new, at: now)
      return (try await queries.inode(new.inode), plan)
    }
    if let found {
      try await service.confirmLeadership()
      var caller = new.caller
      // A file whose owner has changed may also have moved to a directory that its creator cannot search.
      guard !caller.needsCheck || [0, found.attributes.user].contains(caller.user) else {
        throw FileOperationError(.exists, "the number \(new.inode) is in use")
      }
      caller.needsCheck = false
      return try await open(new.inode, mode.union(.reopen), as: caller)
    }
    if !hasLease(of: new.directory) {
      try await service.checkPathLocks(against: .name(new.name, in: new.directory), by: id)
    }
    try checkHandleCount()
    let file = try await service.create(new, as: try plan.get(), with: content)
    publish(.name(new.name, in: new.directory), .inode(new.directory))
    return OpenedFile(
      handle: addHandle(of: file, mode, as: new.caller, isFlushed: true), attributes: file.attributes)
  }

  public func closeLazily(_ handle: FileHandle) async throws(FileOperationError) { try await close(handle) }
}

// MARK: Storing

extension FileService {
  fileprivate func takesNewFiles(with coding: StripeCoding) -> Bool {
    // While the file clock is ahead of the system clock, a mount cannot compute timestamps that agree with
    // it.
    if clock.now().milliseconds > time.wall.milliseconds + 1 { return false }
    return configuration.fileBytesMaximum >= UInt64(DirectoryLease.contentBytesMaximum)
      && space.isAmple(for: coding)
  }

  /// Returns the policy of a directory, or of a name in it.
  func coding(of name: ByteBuffer? = nil, in directory: InodeNumber)
    async throws(FileOperationError)
    -> StripeCoding
  {
    let policies = policies
    guard !policies.scopes.isEmpty,
      let path = try await read({ queries throws(DatabaseError) in try await queries.path(of: directory) })
    else { return policies.standard }
    return policies.coding(of: name.map { FileName.path([$0], below: path) } ?? path)
  }

  /// Commits a new file together with its content, and counts one open handle of the file.
  fileprivate func create(_ new: NewFile, as planned: FileAttributes, with content: ByteBuffer)
    async throws(FileOperationError) -> OpenFile
  {
    try space.requireSpaceInLog()
    var attributes = planned
    attributes.generation = 0
    let policyChanges = policyState.withLock { $0.policyChanges }
    let file = OpenFile(
      attributes, coding: try await coding(of: new.name, in: new.directory),
      folder: folder(of: StoredInode(planned)),
      isNew: true)
    file.state.withLock {
      $0.policyChanges = policyChanges
      $0.buffer.request.creation = new
    }
    await openFiles.beginRecording(file)
    let known = openFiles.addHandle(of: file.inode) { _ in file }
    guard known === file else {
      openFiles.endRecording(file)
      try await close(known, commits: false)
      throw FileOperationError(.exists, "the number \(file.inode) is in use")
    }
    var failure: FileOperationError?
    do {
      if !content.isEmpty { try await write(content, to: file, at: 0) }
      file.withBuffer { $0.setModified(planned.modified) }
      try await commitLocked(file)
    } catch {
      failure = error
      await file.awaitStoring()
      apply(to: file) { $0.close() }
    }
    file.withBuffer { $0.request.creation = nil }
    openFiles.endRecording(file)
    guard let failure else { return file }
    try await close(file)
    throw failure
  }
}
