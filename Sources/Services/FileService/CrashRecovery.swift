import Chunks
import Core
import Database
import Disk
import FileInterface
import Log
import Namespace
import Observability
import Projections
import Runtime
import Topology

/// Reads the stripes that were written since the last sync, and applies the `RollbackPlan` for those that are torn. It runs at
/// each start, before clients connect.
struct CrashRecovery {
  private typealias Conditions = [InodeNumber: [FileStripe: StripeCondition]]

  /// More names than a node makes in several minutes at full speed, and so between two syncs of its log.
  private static let unsyncedNumbersMaximum: UInt64 = 1 << 24

  private let service: FileService
  /// The readable stripes that lack chunks.
  private let incomplete = LockedValue<Set<StripeID>>([])
  private var checkpointer: Checkpointer { service.checkpointer }

  init(_ service: FileService) { self.service = service }

  func run(isRecovery: Bool) async throws(FileOperationError) {
    let verified = try await service.read { queries throws(DatabaseError) in try await queries.syncedOffset()
    }
    // A feed waits for further events, so this record marks the end.
    let end = try await checkpointer.recordStart(after: verified)
    var (events, firstWrites) = (UnsyncedEvents(), [InodeNumber: Int64]())
    var moved: [Varve_Files_V1_StripesMoved] = []
    try await service.readEvents(min(verified, end)..<end) { event, position in
      events.add(event, at: position.offset)
      if case .stripesMoved(let event) = event {
        moved.append(event)
      }
      if case .written(let event) = event, firstWrites[InodeNumber(event.inode)] == nil {
        firstWrites[InodeNumber(event.inode)] = position.time
      }
    }
    // A backup lacks later writes, and a log from the copies may lack the record of its last sync. Chunks that such a log does
    // not need may be all that is left of synced content.
    let isLogCurrent = !isRecovery && service.logCopies?.confirmsLog == true
    if isLogCurrent { checkpointer.earlierLeaks = events.leaksFrom.map { min($0, end)..<end } }
    try await skipLostNumbers(hasCrashed: events.leaksFrom != nil, isRecovery: isRecovery)

    if !events.files.isEmpty || !moved.isEmpty { try await service.writeCachedChunks() }
    var conditions = try await examine(events, firstWrites: firstWrites)
    // The sync of a repair may have gone around a disk too.
    for id in try await holders(of: moved) {
      guard let listed = try await service.stripe(id) else { continue }
      try await examine([listed.stripe], of: id.inode, into: &conditions)
    }
    if events.syncedUntil > verified {
      // The plan cannot undo what it does not see.
      let unsynced = min(events.syncedUntil, end)..<end
      events = UnsyncedEvents()
      try await service.readEvents(unsynced) { events.add($0, at: $1.offset) }
    }
    let plan = try await plan(for: events, conditions)
    checkpointer.hasUndecidedWrites = !plan.undecided.isEmpty
    service.state.withLock { $0.hasRolledBack = !plan.files.isEmpty || !plan.names.isEmpty }
    try await changeNames(plan.names)
    for (inode, rollback) in plan.files.sorted(by: { $0.key < $1.key }) {
      try await apply(rollback, to: inode, removesChunks: isLogCurrent)
    }
    for (inode, lost) in plan.displaced.sorted(by: { $0.key < $1.key }) {
      try await rescue(inode, from: lost)
    }
    await correctMarkers()
    // Once the sync is recorded, no later start examines these stripes.
    for id in incomplete.withLock({ $0 }) where !Task.isCancelled { await Repairer(service).repair(id) }
    await checkpointer.run()

    for inode in Set(plan.files.keys).union(plan.names.compactMap(\.to)).sorted() {
      // Without a path it was deleted, or has given its name back.
      guard let path = try await path(of: inode) else { continue }
      service.logger.warning("torn write rolled back", ["path": .string(path)])
    }
    for inode in plan.undecided.sorted() {
      let path = try await path(of: inode)
      service.logger.error(
        "a write may be torn",
        [
          "inode": .describing(inode), "path": .string(path ?? ""),
          "hint": "restart the node when all disks can be read, so that it examines the file again",
        ])
    }
  }

  /// Returns a file for each of the stripes that were moved.
  private func holders(of events: [Varve_Files_V1_StripesMoved]) async throws(FileOperationError) -> Set<
    StripeID
  > {
    try await service.read(isBrief: false) { queries throws(DatabaseError) in
      var holders: Set<StripeID?> = []
      for event in events {
        for stripe in event.stripes {
          if let origin = UUID(bytes: event.origin.readable) {
            holders.insert(try await queries.holder(of: origin, index: stripe.index, version: stripe.version))
          } else {
            holders.insert(StripeID(inode: InodeNumber(event.inode), index: stripe.index))
          }
        }
      }
      return Set(holders.compactMap(\.self))
    }
  }

  /// Clients may still know inodes whose creation the log has lost. With the same numbers, new files would get their writes.
  func skipLostNumbers(hasCrashed: Bool, isRecovery: Bool) async throws(FileOperationError) {
    let mayLackSyncedEvents =
      isRecovery || service.logCopies?.contradictsLog == true
      || (hasCrashed && service.logCopies?.matchesLog != true)
    guard hasCrashed || mayLackSyncedEvents else { return }
    // Such a log does not tell how far the numbers had got, nor how often they were skipped. But they rise more slowly than the
    // microseconds since 1970.
    let next = mayLackSyncedEvents ? UInt64(clamping: service.time.wall.nanoseconds / 1000) : 0
    _ = try await service.submit(.skipNumbers(count: Self.unsyncedNumbersMaximum, next: next))
    // Otherwise the start after another power failure would skip to the same number.
    try await checkpointer.syncLog()
  }

  private func path(of inode: InodeNumber) async throws(FileOperationError) -> String? {
    try await service.read { queries throws(DatabaseError) in try await queries.path(of: inode) }
  }

  // MARK: Examining

  /// Examines the stripes that the events have left in their files.
  ///
  /// - Parameter firstWrites: the time of the first of these events for each file, in milliseconds since 1970.
  private func examine(_ events: UnsyncedEvents, firstWrites: [InodeNumber: Int64])
    async throws(FileOperationError) -> Conditions
  {
    var conditions = Conditions()
    if events.files.isEmpty { return conditions }
    let emptied = try await emptyTimes()
    for (inode, history) in events.files {
      let replaced = Set(emptied.filter { $0.value > firstWrites[inode] ?? .max }.keys)
      try await examine(
        history.stripes, of: inode, unsynced: history.unsyncedStripes(isKept: events.isKept),
        replacedDisks: replaced, into: &conditions)
    }
    return conditions
  }

  /// The times at which the disks that are online were empty, in milliseconds since 1970.
  private func emptyTimes() async throws(FileOperationError) -> [DiskNumber: Int64] {
    var times: [DiskNumber: Int64] = [:]
    for disk in service.chunks.disks where disk.state != .offline && !disk.isStalled {
      let root = disk.configuration.path
      do {
        let marker = try await readUnlessStalled { try? DiskMarker(at: root, in: LocalFileSystem()) }
        times[disk.number] = marker??.emptyAt
      } catch {
        throw FileOperationError(error)
      }
    }
    // A time in the future comes from a wrong clock, and would excuse every tear until then.
    let now = service.time.wall.milliseconds
    return times.filter { $0.value <= now }
  }

  private func correctMarkers() async {
    let now = service.time.wall
    for disk in service.chunks.disks where disk.state == .online && !disk.isStalled {
      let (root, files) = (disk.configuration.path, LocalFileSystem())
      let outcome = try? await writeUnlessStalled {
        Result { try DiskMarker(at: root, in: files).correctTime(in: root, now: now, files) }
      }
      // The checks of the disks report one that stalls.
      guard case .failure(let error) = outcome else { continue }
      service.logger.warning(
        "correcting a disk's marker failed", ["disk": .string(disk.id), "cause": .error(error)])
    }
  }

  private func plan(for events: UnsyncedEvents, _ known: Conditions) async throws(FileOperationError)
    -> RollbackPlan
  {
    var conditions = known
    // A draft tells whose former stripes matter. Their damage can keep files from going back, which gives others their turn.
    var examined: Set<InodeNumber> = []
    while true {
      let draft = RollbackPlan(events) { conditions[$0]?[$1] ?? .unknown }
      if draft.affected.isSubset(of: examined) { return draft }
      for (inode, history) in events.files where draft.affected.contains(inode) {
        guard examined.insert(inode).inserted else { continue }
        try await examine(history.formerStripes, of: inode, into: &conditions)
      }
    }
  }

  private func examine(
    _ stripes: [FileStripe], of inode: InodeNumber, unsynced: Set<UInt64> = [],
    replacedDisks: Set<DiskNumber> = [], into conditions: inout Conditions
  ) async throws(FileOperationError) {
    let file = try await service.inode(inode)
    for stripe in stripes where conditions[inode]?[stripe] == nil {
      let found = await condition(
        of: stripe, in: file, isUnsynced: unsynced.contains(stripe.index), replacedDisks: replacedDisks)
      conditions[inode, default: [:]][stripe] = found
    }
  }

  private func condition(
    of stripe: FileStripe, in file: StoredInode, isUnsynced: Bool, replacedDisks: Set<DiskNumber>
  ) async -> StripeCondition {
    let (inode, location) = (file.attributes.inode, service.location(of: stripe, in: file))
    // The record of the next sync covers this stripe, so that sync has to notice a disk that keeps failing.
    service.chunks.includeInNextSync(location)
    await service.chunks.dropCache(of: [location])
    let damage: [ChunkDamage]
    let givenUp: Set<DiskNumber>
    do {
      damage = try await self.damage(of: location, in: inode)
      givenUp = try await retiredDisks(among: damage.compactMap(\.disk))
    } catch {
      service.logger.error(
        "examining a stripe failed", ["inode": .describing(inode), "cause": .error(error)])
      return .unknown
    }
    let id = StripeID(inode: inode, index: stripe.index)
    // Nobody waits for a disk that was given up. That it or an empty one lacks a chunk is no sign of a tear.
    let gone = damage.filter { !$0.mayBeIntact || $0.disk.map(givenUp.contains) == true }
    let excused = replacedDisks.union(givenUp)
    let hasTornChunk = gone.contains { $0.disk.map { !excused.contains($0) } ?? false }
    if gone.count > stripe.parityChunks {
      // The disks that were given up may have a tear. Nothing can tell later, and the synced content would be gone by then.
      if isUnsynced && !givenUp.isEmpty { return .torn }
      // The stripe stays if the former disks may return.
      return hasTornChunk || excused.isEmpty ? .torn : .readable
    }
    if damage.count > gone.count { checkpointer.uncheckedStripes.append(id) }
    // A disk that is away may complete the stripe, and the write may have been synced: `fsync` does not wait for its record.
    if damage.count > stripe.parityChunks { return .unknown }
    if !gone.isEmpty { incomplete.withLock { _ = $0.insert(id) } }
    return .readable
  }

  /// The disks that an operator has given up. Any other disk that the chunk store lacks may still have its chunks.
  private func retiredDisks(among disks: [DiskNumber]) async throws(FileOperationError) -> Set<DiskNumber> {
    let absent = Set(disks).subtracting(service.chunks.disks.map(\.number))
    guard !absent.isEmpty, let cluster = service.cluster else { return [] }
    let all = try await cluster.query { queries throws(DatabaseError) in
      try await queries.disks(includingRetired: true)
    }
    let lineage = DiskLineage(all, numbered: try await service.namespace.numberedDisks())
    return absent.filter { number in
      all.filter { lineage.number(of: $0) == number.rawValue }.areRetired
    }
  }

  /// Chunks that are merely on other disks than the log says must not pass for torn: an operator may have swapped two disks, or a
  /// recovery may have given them new numbers. If the stripe can be read with them, the log gets their places.
  private func damage(of stripe: StoredStripe, in inode: InodeNumber) async throws(FileOperationError)
    -> [ChunkDamage]
  {
    let damage = try await service.damage(of: stripe, .shallow)
    guard damage.count > stripe.parityChunks,
      try await service.stripe(StripeID(inode: inode, index: stripe.index))?.stripe.version == stripe.version,
      case let found = await service.chunks.search(for: damage, of: stripe), found != stripe
    else { return damage }
    await service.chunks.dropCache(of: [found])
    let remaining = try await service.damage(of: found, .shallow)
    if remaining.count <= stripe.parityChunks {
      service.chunks.includeInNextSync(found)
      _ = try await service.submit(
        .moveStripe(FileStripe(found), replacing: found.version, origin: found.fileID))
    }
    return remaining
  }

  // MARK: Rolling back

  private func changeNames(_ changes: [NameHistory.Change]) async throws(FileOperationError) {
    for change in changes where change.from != nil {
      try await submit(.unlink(name: change.name.name, in: change.name.directory, .root))
    }
    for change in changes {
      guard let inode = change.to else { continue }
      let (name, directory) = (change.name.name, change.name.directory)
      let isDeleted = try await service.inode(inode).attributes.links == 0
      try await submit(
        isDeleted
          ? .restore(inode, name: name, in: directory) : .link(inode, name: name, in: directory, .root))
    }
  }

  /// Gives a file that the rollback has left without a name the one that it has lost, or else one in `LostAndFound`.
  private func rescue(_ inode: InodeNumber, from lost: RollbackPlan.LostName) async throws(FileOperationError)
  {
    let (file, name) = (try await service.inode(inode).attributes, lost.name)
    guard file.links == 0, file.size > 0 else { return }
    let parent = name.directory == .root ? "" : try await path(of: name.directory)
    let holder = try await service.read { queries throws(DatabaseError) in
      try await queries.lookUp(name.name, in: name.directory)
    }
    let former = (parent.map { "\($0)/" } ?? "") + String(decoding: [UInt8](name.name), as: UTF8.self)
    if lost.isUnchanged && parent != nil && holder == nil {
      try await submit(.restore(inode, name: name.name, in: name.directory))
      return service.logger.warning("torn write rolled back", ["path": .string(former)])
    }
    let lostAndFound = try await LostAndFound(service)
    try await submit(
      .restore(inode, name: ByteBuffer("\(file.fileID)"), in: try await lostAndFound.directory()))
    service.logger.warning(
      "a file cannot get its name back after a rollback",
      ["former_path": .string(former), "path": .string("\(lostAndFound.path)/\(file.fileID)")])
  }

  /// A name that cannot be changed is no reason to keep all other files from their users.
  private func submit(_ command: NamespaceCommand) async throws(FileOperationError) {
    do { _ = try await service.submit(command) } catch {
      if error.number == .inputOutput || error.number == .noSpace { throw error }
      service.logger.error(
        "giving a name back failed",
        ["cause": .error(error), "hint": "varve files restore lists the files without a name"])
    }
  }

  private func apply(_ rollback: ContentHistory.Rollback, to inode: InodeNumber, removesChunks: Bool)
    async throws(FileOperationError)
  {
    let (file, content) = (try await service.inode(inode), rollback.content)
    var stripes = content.stripes.values.sorted { $0.index < $1.index }[...]
    var removed = rollback.discarded.map(\.index).filter { content.stripes[$0] == nil }[...]
    let part = NamespaceLimits.undoableStripesMaximum
    repeat {
      var change = ContentChange(
        inode, size: content.size, stripeBytes: Int(content.stripeBytes),
        stripes: Array(stripes.prefix(part)),
        removed: Array(removed.prefix(part)), modified: content.modified)
      change.isRollback = true
      _ = try await service.submit(.write(change))
      (stripes, removed) = (stripes.dropFirst(part), removed.dropFirst(part))
    } while !stripes.isEmpty || !removed.isEmpty
    if removesChunks { service.garbage.add(rollback.discarded.map { service.location(of: $0, in: file) }) }
  }
}

extension FileService {
  /// Has the kernel write what the last run has left in its cache, so that an examination can read from the disks themselves.
  func writeCachedChunks() async throws(FileOperationError) {
    for disk in chunks.disks where disk.state == .online { chunks.includeInNextSync(disk: disk.number) }
    do { try await chunks.sync() } catch { throw FileOperationError(error) }
    // A disk that has only reported an old error can take the chunks that are repaired.
    if chunks.disks.contains(where: { $0.state == .suspect && !$0.isStalled }) { await chunks.checkDisks() }
  }

  /// Reads events of the log.
  ///
  /// - Parameter offsets: the log has an event at their end, or behind it.
  func readEvents(
    _ offsets: Range<Int64>, _ body: (NamespaceEvent, EventPosition) -> Void
  ) async throws(FileOperationError) {
    guard let partition = namespace.positions.first?.partition else { return }
    do {
      // The last record of an idle node may point to leaks before the limit of its history, which were removed long ago.
      let first = max(LogOffset(offsets.lowerBound), try await namespace.firstOffset(in: partition))
      var feed = try namespace.events(from: ConsistencyToken(partition, next: first))
      while true {
        for entry in try await feed.next() {
          if entry.eventPosition.offset >= offsets.upperBound { return }
          if offsets.contains(entry.eventPosition.offset) { body(entry.event, entry.eventPosition) }
        }
      }
    } catch {
      throw FileOperationError(.inputOutput, "reading the last events failed: \(error)")
    }
  }
}

extension NamespaceCommand {
  /// False for the commands that maintain the file system without changing names or content.
  var changesFiles: Bool {
    switch self {
    case .create, .createFile, .storeFile, .link, .unlink, .removeDirectory, .removeReplaced, .rename,
      .setAttributes, .write,
      .setExtendedAttribute, .removeExtendedAttribute, .restore, .createSnapshot, .deleteSnapshot:
      true
    case .createRoot, .access, .moveStripe, .pruneSnapshots, .removeDeleted, .expireNames,
      .numberDisk,
      .skipNumbers, .recordSync, .recordScrub, .recordLockHolder:
      false
    }
  }

  /// Content is not included, since it is refused before it is buffered.
  var addsToFiles: Bool {
    switch self {
    case .create, .createFile, .link, .setExtendedAttribute: true
    default: false
    }
  }
}
