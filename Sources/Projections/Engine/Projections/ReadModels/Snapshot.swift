import Core
package import Database
public import Disk
import EventLog
package import Observability
public import Runtime

/// A copy of a projection's tables at a position. A new node restores the newest and replays the log from
/// there.
public struct Snapshot: Hashable, Sendable {
  public let projection: ProjectionName
  /// The version of the projection that built the tables.
  public let version: Int
  /// The creation time in milliseconds since 1970, unique per projection.
  public let time: Int64

  /// For example `1763740000000-v1.sqlite`.
  var fileName: String { "\(time)-v\(version).sqlite" }

  init(_ projection: ProjectionName, version: Int, time: Int64) {
    self.projection = projection
    self.version = version
    self.time = time
  }

  init?(_ projection: ProjectionName, fileName: String) {
    // Snapshots are named like generations, with the time in place of the number.
    guard let parsed = ReadModelDirectory.generation(fileName, of: projection) else { return nil }
    self.init(projection, version: parsed.version, time: Int64(parsed.number))
  }
}

extension ReadModels {
  /// The store of snapshots; nil for PostgreSQL, which has its own backups.
  public var snapshotStore: ReadModelDirectory? { self as? ReadModelDirectory }
}

/// The snapshots of built-in and declared projections.
extension ReadModelDirectory {
  /// The directory of a projection's snapshots.
  func snapshots(of projection: ProjectionName) -> FilePath { path / projection.text / "snapshots" }

  /// The file name of a snapshot that is being written. A projection writes one snapshot at a time.
  private static let unfinishedName = "unfinished"

  public func file(of snapshot: Snapshot) -> FilePath {
    snapshots(of: snapshot.projection) / snapshot.fileName
  }

  /// Returns a projection's snapshots, oldest first.
  public func snapshotList(of projection: ProjectionName) throws(EngineError) -> [Snapshot] {
    try names(in: snapshots(of: projection)).compactMap { Snapshot(projection, fileName: $0) }.sorted {
      $0.time < $1.time
    }
  }

  /// Adds a copy of tables in use, or a snapshot from another node.
  ///
  /// - Parameter write: creates the file and syncs it. If it throws, the snapshot is discarded.
  @discardableResult
  public func addSnapshot(
    of projection: ProjectionName, version: Int, at time: Timestamp, write: (FilePath) async throws -> Void
  ) async throws -> Snapshot {
    let temporary = snapshots(of: projection) / Self.unfinishedName
    try files.createDirectories(temporary.parent)
    // An interrupted copy may have left the file behind.
    if try files.exists(temporary) { try files.remove(temporary) }
    try await write(temporary)
    let newest = try snapshotList(of: projection).last?.time ?? 0
    let snapshot = Snapshot(projection, version: version, time: max(time.milliseconds, newest + 1))
    try files.renameDurably(temporary, to: file(of: snapshot))
    return snapshot
  }

  /// Deletes all but the newest `keep` snapshots of the newest version.
  ///
  /// - Returns: the remaining snapshots, oldest first.
  public func prune(_ projection: ProjectionName, keep: Int) throws(EngineError) -> [Snapshot] {
    precondition(keep > 0, "a snapshot is kept")
    let all = try snapshotList(of: projection)
    let version = all.map(\.version).max()
    let kept = all.filter { $0.version == version }.suffix(keep)
    try EngineError.wrapFileErrors { () throws(FileError) in
      for snapshot in all where !kept.contains(snapshot) { try files.removeDurably(file(of: snapshot)) }
    }
    return Array(kept)
  }

  /// Returns the newest intact snapshot for which `select` returns a value, with the state that `select` has
  /// read from the snapshot.
  ///
  /// - Parameter checksPages: false to notice only the damage that `select` meets.
  package func newestSnapshot<State: Sendable>(
    of projection: ProjectionName, checksPages: Bool = true, on pool: BlockingPool, _ logger: Logger,
    select: @escaping @Sendable (Snapshot, TableReader) async throws -> State?
  ) async throws -> (snapshot: Snapshot, state: State)? {
    for snapshot in try snapshotList(of: projection).reversed() {
      let path = file(of: snapshot)
      do {
        let state = try await inspectSnapshot(at: path, checksPages: checksPages, on: pool) {
          try await select(snapshot, $0)
        }
        if let state { return (snapshot, state) }
      } catch let error where error.showsDamage {
        logger.warning("snapshot is damaged", ["file": .string(path.string), "cause": .error(error)])
      }
    }
    return nil
  }

  /// Returns the state that `select` reads from a file. The file's pages are checked only if `select` returns
  /// a value.
  package func inspectSnapshot<State: Sendable>(
    at path: FilePath, checksPages: Bool = true, on pool: BlockingPool,
    select: @escaping @Sendable (TableReader) async throws -> State?
  ) async throws -> State? {
    // A reader leaves these files behind. They have no data, so a failure to remove them does no harm.
    defer {
      for suffix in ["-wal", "-shm"] { try? files.remove(FilePath(path.string + suffix)) }
    }
    let store = try await ReadOnlyStore(sqlite: path.string, pool: pool)
    return try await store.closing {
      try await store.query { tables in
        let state = try await select(tables)
        if state != nil && checksPages { try tables.checkIntegrity() }
        return state
      }
    }
  }

  /// Restores the tables of a built-in projection from the newest intact snapshot of their version; false if
  /// there is no such snapshot.
  func restore(_ generation: Generation, on pool: BlockingPool, _ logger: Logger) async throws(EngineError)
    -> Bool
  {
    try await withEngineErrors {
      let found = try await newestSnapshot(of: generation.projection, on: pool, logger) { snapshot, _ in
        snapshot.version == generation.version ? () : nil
      }
      if let found { try await copy(found.snapshot, to: file(of: generation), on: pool) }
      return found != nil
    }
  }

  /// Copies a snapshot to a file, which appears only when it is complete.
  package func copy(_ snapshot: Snapshot, to target: FilePath, on pool: BlockingPool) async throws {
    try await pool.perform(whenFull: .wait, refusal: { $0 as any Error }) { try copy(snapshot, to: target) }
  }

  private func copy(_ snapshot: Snapshot, to target: FilePath) throws {
    let source = try files.open(file(of: snapshot), .read)
    let (copy, temporary) = try files.createTemporaryFile(in: target.parent, for: target.name)
    do {
      try source.copy(at: 0, length: try source.status().bytes, to: copy, at: 0)
      try copy.sync()
      try copy.close()
    } catch {
      try files.remove(temporary)
      throw error
    }
    try files.renameDurably(temporary, to: target)
  }

  /// Deletes all snapshots, including snapshots that were set aside, and the temporary tables of processes
  /// that were killed.
  public func removeCopies(of projection: ProjectionName) throws(EngineError) {
    try EngineError.wrapFileErrors { () throws(FileError) in
      let directory = path / projection.text
      for parent in [path, directory] { try removeAbandonedScratches(in: parent) }
      for entry in try files.list(directory, entriesMaximum: Self.entriesMaximum)
      where entry.name.hasPrefix("snapshots") {
        try files.removeTree(directory / entry.name)
      }
      try files.syncDirectory(directory)
    }
  }

  /// Deletes the snapshots of earlier versions, and all unfinished copies. No snapshot may be taken or restored meanwhile.
  package func removeCopies(of projection: ProjectionName, before version: Int) throws {
    let directory = path / projection.text
    for name in try names(in: directory) {
      if isTemporaryName(name) && name.contains(".sqlite") { try files.removeDurably(directory / name) }
      guard name.hasPrefix("snapshots") else { continue }
      for file in try names(in: directory / name)
      where Snapshot(projection, fileName: file)?.version ?? 0 < version {
        try files.removeDurably(directory / name / file)
      }
    }
  }

  /// Keeps the snapshots that were taken before a generation from being restored.
  public func setAsideSnapshots(before generation: Generation) throws(EngineError) {
    let folder = snapshots(of: generation.projection)
    try EngineError.wrapFileErrors { () throws(FileError) in
      guard try files.exists(folder) else { return }
      try files.renameDurably(folder, to: folder.parent / "snapshots-before-\(generation.number)")
    }
  }
}

/// The policy for taking and keeping snapshots.
public struct SnapshotPolicy: Hashable, Sendable {
  /// The number of applied events between two snapshots.
  public var everyEvents = 1_000_000
  /// The interval at which the number of applied events is checked.
  public var checkInterval = Duration.seconds(60)
  /// The number of snapshots to keep per projection.
  public var keep = 2

  public init() {}
}

extension ProjectionEngine {
  /// Takes a snapshot of a running projection, and deletes surplus snapshots. Each snapshot is registered as
  /// a consumer of the log, so that retention keeps the events after it.
  @discardableResult
  public func takeSnapshot(of projection: ProjectionName) async throws(EngineError) -> Snapshot {
    guard let service = running.withLock({ $0.first { $0.name == projection } }) else {
      throw .unknown(kind: "running projection", name: projection.text)
    }
    guard let store = configuration.readModels.snapshotStore else { throw .noSnapshots(projection) }
    // Read before the copy, so that the positions are never too high.
    let positions = service.tables.positions
    let storage = service.tables.storage
    let snapshot: Snapshot
    do {
      snapshot = try await store.addSnapshot(
        of: projection, version: storage.generation.version, at: time.wall
      ) {
        try await storage.store.copy(to: $0.string)
        try await syncLog(positions.keys)
      }
    } catch {
      // A copy reads every page, including pages that no request needs. Unless the damage is recorded, every
      // later copy would fail on the same page.
      if storage.store === service.tables.store { service.tables.lifeCycle.note(error.engineError) }
      throw error.engineError
    }
    do {
      for (partition, position) in positions {
        try await log.commit(try snapshot.consumer, partition, position: LogOffset(position), kind: .snapshot)
      }
    } catch {
      throw .log(error)
    }
    let kept = try store.prune(projection, keep: configuration.snapshots.keep)
    do { try await removeConsumers(of: projection, except: kept) } catch {
      throw .log(error)
    }
    return snapshot
  }

  /// Syncs the events that domains have appended without waiting for a sync.
  func syncLog(_ partitions: some Sequence<PartitionID>) async throws(EngineError) {
    // The log of a cluster has only durable events.
    guard log.replicated == nil else { return }
    do {
      for id in partitions {
        guard let topic = log.topics.first(where: { $0.name == id.topic }) else { continue }
        for partition in topic.partitions where partition.id == id { try await partition.sync() }
      }
    } catch {
      throw .log(error)
    }
  }

  /// Removes the consumers of deleted snapshots.
  func removeConsumers(of projection: ProjectionName, except kept: [Snapshot]) async throws(LogError) {
    var names: Set<ConsumerName> = []
    for snapshot in kept { names.insert(try snapshot.consumer) }
    let gone = Set(
      log.consumers.filter { $0.kind == .snapshot && Snapshot.isConsumer($0.name, of: projection) }.map(
        \.name)
    )
    .subtracting(names)
    for name in gone { try await log.removeConsumer(name) }
  }

  /// Takes a snapshot if the log has a gap that no snapshot covers. The tables are then the only copy of the
  /// removed events' effects, and the rebuild after a power failure would lose them.
  func snapshotGaps(of service: any RunningProjection) async {
    guard configuration.readModels.snapshotStore != nil else { return }
    let name = LoggingValue.string(service.name.text)
    do {
      let ends = try await gapEnds(in: service.tables.partitions)
      guard !ends.isEmpty, try snapshot(of: service.name, version: service.version, reaching: ends) == nil
      else {
        return
      }
      let snapshot = try await takeSnapshot(of: service.name)
      logger.info("snapshot taken after a repair", ["projection": name, "file": .string(snapshot.fileName)])
    } catch {
      logger.error("taking snapshot failed", ["projection": name, "cause": .error(error)])
    }
  }

  /// True if a projection in SQLite has a topic, but neither tables nor a snapshot.
  public func startsEmpty(_ projection: some Projection) async throws -> Bool {
    guard let store = readModels.snapshotStore, try await readModels.generations(of: projection.name).isEmpty,
      try !store.snapshotList(of: projection.name).contains(where: { $0.version == projection.version })
    else { return false }
    return try await log.events.contains(projection.topic)
  }

  /// True if the log lacks events of a projection that no operator has given up.
  public func needsSnapshot(of projection: some Projection) async throws -> Bool {
    let check = try await LossCheck(of: projection, in: readModels, against: log.events)
    return try await !gapEnds(in: check.partitions, except: check.acceptedGaps).isEmpty
  }

  /// Returns the newest snapshot that contains all events which the log lacks.
  public func snapshotBeyondGaps(of projection: some Projection) async throws -> Snapshot? {
    let ends = try await gapEnds(in: log.events.partitionList(of: projection.topic))
    return try snapshot(of: projection.name, version: projection.version, reaching: ends)
  }

  /// The offset after the last gap of each partition that has gaps. In a cluster, a start that is missing
  /// without a baseline counts as a gap, since new nodes need a snapshot for that too.
  func gapEnds(in partitions: [PartitionID], except accepted: (PartitionID) -> KnownGaps = { _ in .none })
    async throws(LogError) -> [PartitionID: LogOffset]
  {
    var ends: [PartitionID: LogOffset] = [:]
    for partition in partitions {
      let gaps = try await log.events.history(of: partition)?.gaps ?? []
      var end = gaps.last { !accepted(partition).covers($0) }?.upperBound ?? .zero
      let first = try await log.events.extent(of: partition).first
      if log.replicated?.hasBaselines(of: partition.topic) == false { end = max(end, first) }
      if end > .zero { ends[partition] = end }
    }
    return ends
  }

  /// Returns the newest snapshot file that reaches `ends`. A consumer position alone does not prove that the
  /// file exists, because the log of a cluster also lists the snapshots that its first node took earlier.
  private func snapshot(of projection: ProjectionName, version: Int, reaching ends: [PartitionID: LogOffset])
    throws -> Snapshot?
  {
    try readModels.snapshotStore?.snapshotList(of: projection).last { snapshot in
      let consumer = try snapshot.consumer
      return snapshot.version == version
        && ends.allSatisfy { log.position(of: consumer, in: $0.key)?.position ?? .zero >= $0.value }
    }
  }

  /// True if the local cache of the log has dropped events that the tables contain and no snapshot contains.
  /// A new node would replay those events from Kafka.
  private func isBehindCache(_ service: any RunningProjection) throws -> Bool {
    guard log.cacheBytes != nil else { return false }
    var starts: [PartitionID: LogOffset] = [:]
    for (id, position) in service.tables.positions {
      let remote = try log.partition(id).remoteOffsets
      if !remote.isEmpty { starts[id] = LogOffset(min(position, remote.upperBound)) }
    }
    return try !starts.isEmpty
      && snapshot(of: service.name, version: service.version, reaching: starts) == nil
  }

  /// Takes snapshots of a projection according to the policy, until the projection is closed.
  func keepSnapshots(of service: any RunningProjection) {
    if configuration.readModels.snapshotStore == nil { return }
    let policy = configuration.snapshots
    let task = service.tables.loop.spawn { [self] in
      var last = service.tables.eventCount
      let job = PeriodicJob("snapshot-\(service.name)", every: policy.checkInterval, time: time)
      await job.run(logger: logger) {
        let count = service.tables.eventCount
        if count - last < Int64(policy.everyEvents), try !isBehindCache(service) { return }
        last = count
        let snapshot = try await takeSnapshot(of: service.name)
        logger.info(
          "snapshot taken", ["projection": .string(service.name.text), "file": .string(snapshot.fileName)])
      }
    }
    service.tables.maintenance.withLock { $0.append(task) }
  }
}

extension Snapshot {
  /// The consumer name under which the log knows the snapshot.
  var consumer: ConsumerName {
    get throws(LogError) { try ConsumerName("\(Self.prefix(projection))\(time)") }
  }

  static func isConsumer(_ name: ConsumerName, of projection: ProjectionName) -> Bool {
    name.text.hasPrefix(prefix(projection))
  }

  private static func prefix(_ projection: ProjectionName) -> String { "snapshot.\(projection)." }
}
