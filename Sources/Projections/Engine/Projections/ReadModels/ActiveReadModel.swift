import Core
import Database
import EventLog
import Runtime

/// The current tables of a running projection with their positions. They can be swapped for another
/// generation without readers noticing.
final class ActiveReadModel: Sendable {
  struct Storage: Sendable {
    let generation: Generation
    let store: Store
    /// True if this node only reads the tables, which the leader of its cluster writes.
    var isObserved = false
  }

  /// The event loop that writes the tables.
  let loop: EventLoop
  let skips: SkippedEvents
  let gaps: GapRule
  let journal: Journal?
  /// The log, if it is part of a cluster.
  let replicated: EventLog?
  /// True if the nodes of a cluster decide different partitions, and all write these tables.
  let isSpread: Bool
  /// True if clients use the tables on every node of the cluster.
  let isServedOnFollowers = LockedValue(false)
  /// The id of the projection's topic; nil if its log has no topic ids.
  let topicID: UUID?
  /// The ends of the log when the tables were opened.
  let initialEnds: [PartitionID: LogOffset]
  let lifeCycle = LockedValue(TablesLifeCycle())
  let mutex = AsyncMutex()
  /// The error of the last attempt to publish the views.
  let publicationFailure = LockedValue<EngineError?>(nil)
  private let current: LockedValue<Storage>
  private let notifiers: [PartitionID: PositionNotifier]
  let lags = LockedValue<[PartitionID: LagTracker]>([:])
  let time: any TimeSource
  /// Background tasks on `loop`, cancelled by `close`.
  let maintenance = LockedValue<[Task<Void, Never>]>([])

  init(
    _ storage: Storage, positions: Positions, initialEnds: [PartitionID: LogOffset],
    topicID: UUID?, skips: SkippedEvents, gaps: GapRule, log: EventLog, hasJournal: Bool, time: any TimeSource
  ) throws(EngineError) {
    replicated = log.replicated
    isSpread = storage.store.isPostgres && positions.keys.contains { log.isWrittenByAllNodes($0.topic) }
    self.initialEnds = initialEnds
    self.topicID = topicID
    current = LockedValue(storage)
    loop = storage.store.loop
    self.skips = skips
    self.gaps = gaps
    self.time = time
    notifiers = positions.mapValues { PositionNotifier($0, time: time) }
    do {
      journal = try (hasJournal ? notifiers.first : nil).map { only throws(LogError) in
        try Journal(of: log.partition(only.key), in: log, notifier: only.value)
      }
    } catch {
      throw .log(error)
    }
    lifeCycle.record(storage.isObserved ? .observed : .opened)
  }

  var storage: Storage { current.withLock { $0 } }

  var store: Store { storage.store }

  var isObserved: Bool { storage.isObserved }

  /// Returns the position notifier of a partition in the projection's topic.
  func notifier(_ partition: PartitionID) -> PositionNotifier {
    guard let notifier = notifiers[partition] else {
      preconditionFailure("\(partition) is not of this projection")
    }
    return notifier
  }

  /// The next offset of each partition.
  var positions: Positions { notifiers.mapValues(\.next) }

  /// `positions` as tokens, in the order of the partitions.
  var tokens: [ConsistencyToken] { positions.tokens }

  /// Returns the events from `position` on.
  func events<Event>(
    from position: ConsistencyToken, in source: any EventSource
  ) throws(QueryError) -> EventFeed<Event> {
    guard notifiers[position.partition] != nil else { throw .foreignPosition(position) }
    return EventFeed(self, from: source, at: position)
  }

  /// The number of events applied, including those removed by compaction since.
  var eventCount: Int64 { notifiers.values.reduce(0) { $0 + $1.next } }

  var partitions: [PartitionID] { notifiers.keys.sorted() }

  /// Runs a query on a snapshot that includes everything before `position`.
  func read<Output: Sendable>(
    atLeast position: ConsistencyToken?, timeout: Duration, isBrief: Bool = false, isScan: Bool = false,
    acceptsOutdated: Bool = false,
    _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(QueryError) -> Output {
    if replicated != nil { try await passBarrier() }
    if let position, position.partition != journal?.topic.id || position.next.value > journal?.end ?? 0 {
      guard let notifier = notifiers[position.partition] else { throw .foreignPosition(position) }
      if !acceptsOutdated, notifier.causeOfMissing?.hidesEvents == true { try requireCurrent() }
      guard await notifier.wait(for: position.next.value, timeout: timeout) else {
        try requireCurrent()
        throw .tooEarly(position, reached: LogOffset(notifier.next))
      }
    }
    // Check before the snapshot is taken: the tables may catch up right afterwards, and a later check would
    // miss that the snapshot is outdated.
    if !acceptsOutdated { try requireCurrent() }
    do {
      if let journal, let output = try await journal.query(isBrief: isBrief, isScan: isScan, on: loop, body) {
        return output
      }
    } catch {
      lifeCycle.note(error)
      guard case .database(let cause) = error else { throw .outdated(partitions[0], cause: error) }
      throw .database(cause)
    }
    while true {
      let store = store
      do {
        // Another node may act on the result with tables that it has already rebuilt, so the query checks
        // that no commits were lost.
        return store.isPostgres && (notifiers.count > 1 || isObserved)
          ? try await readChecked(store, body) : try await store.read(isBrief: isBrief, body)
      } catch .closed where store !== self.store {
        // The tables were swapped. The new tables are at least as recent.
        continue
      } catch {
        if store === self.store { lifeCycle.note(.database(error)) }
        throw .database(error)
      }
    }
  }

  /// Makes sure that the tables have all events that any node of a cluster has acknowledged.
  ///
  /// If clients use the tables on the leader only, it is enough that no other node has taken over. A
  /// follower's tables are then read by operators and by the node itself, who get the tables as they are,
  /// even while there is no leader.
  func passBarrier() async throws(QueryError) {
    guard let replicated else { return }
    let isServedOnFollowers = isServedOnFollowers.withLock { $0 }
    guard isServedOnFollowers || replicated.acceptsAppends else { return }
    var ends: [ConsistencyToken] = []
    do throws(LogError) {
      try await replicated.passBarrierWaitingForLeader(time: time)
      // A new leader waits too, because it goes on serving while its tables take the last events of the
      // former leader.
      for partition in notifiers.keys where isServedOnFollowers || isObserved {
        ends.append(ConsistencyToken(partition, next: try replicated.partition(partition).extent().end))
      }
    } catch {
      throw .outdated(partitions[0], cause: .log(error))
    }
    for end in ends {
      try requireCurrent()
      if await !reach(end) { throw .tooEarly(end, reached: LogOffset(notifier(end.partition).next)) }
    }
  }

  /// Waits for events that the cluster has committed. Returns false if the tables do not get them in time.
  func reach(_ position: ConsistencyToken) async -> Bool {
    await notifiers[position.partition]?.wait(for: position.next.value, timeout: Failover.waitMaximum)
      ?? false
  }

  /// Throws if the tables lack acknowledged events. Such tables would hide a client's own write, or grant a
  /// right that was revoked.
  func requireCurrent() throws(QueryError) {
    try requireCommits()
    for (partition, notifier) in notifiers {
      if let cause = notifier.causeOfMissing { throw .outdated(partition, cause: cause) }
    }
  }

  /// Throws if the database server has lost commits, so that the tables are not even at their position.
  func requireCommits() throws(QueryError) {
    if let cause = lifeCycle.damage, store.isPostgres { throw .outdated(partitions[0], cause: cause) }
  }

  /// Marks the tables as damaged if the database server has lost commits, for example in a restore or a
  /// failover.
  func checkPositions() async {
    let store = store
    guard store.isPostgres else { return }
    do { try await readChecked(store) { _ in } } catch {
      if store === self.store { lifeCycle.note(.database(error)) }
    }
  }

  /// Runs a query, unless its snapshot lacks events that the tables once had.
  private func readChecked<Output: Sendable>(
    _ store: Store, _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    let committed = positions
    return try await store.read { tables throws(DatabaseError) in
      let stored = try await EngineTables.positions(of: self.partitions, tables)
      if stored.reaches(committed) { return try await body(tables) }
      // After a swap, `committed` may describe the new tables, so the query is retried instead of reporting
      // damage.
      throw store === self.store ? EngineTables.lostCommits(of: self.partitions[0].topic) : .closed
    }
  }

  // MARK: Swapping

  /// Puts other tables into use while no writer runs, and returns the former store.
  func replace(with storage: Storage, at positions: Positions) -> Store {
    // In this order, a reader that has waited for one of the new positions cannot get the former tables.
    let former = current.withLock { exchange(&$0, with: storage) }
    lifeCycle.withLock { $0.recordReplacement() }
    lifeCycle.record(storage.isObserved ? .observed : .opened)
    for (partition, next) in positions { notifier(partition).advance(to: next) }
    return former.store
  }

  /// Applies the log to a store's tables, and returns their positions.
  func catchUp<Applied: Projection>(
    _ store: Store, _ projection: Applied, from source: any EventSource
  ) async throws(EngineError) -> Positions {
    var reached = try await ProjectionEngine.positions(in: store, of: partitions)
    let skips = skips
    let gaps = gaps
    let time = time
    for (partition, position) in reached {
      reached[partition] = try await loop.run { () throws(EngineError) in
        let applier = PartitionApplier(
          EventApplier(projection: projection, partition: partition), into: store, from: source,
          skips: skips, gaps: gaps, notifier: PositionNotifier(position, time: time), time: time)
        try await applier.catchUp()
        return applier.next
      }
    }
    return reached
  }

  // MARK: Shutdown

  /// Ends waiting reads, background tasks, connections and the event loop.
  func close() async throws(EngineError) {
    for notifier in notifiers.values { notifier.close() }
    let maintenance = maintenance.withLock { tasks in
      defer { tasks = [] }
      return tasks
    }
    for task in maintenance { task.cancel() }
    for task in maintenance { await task.value }
    do { try await store.close() } catch { throw .database(error) }
    await loop.shutdown()
  }
}
