package import Database
package import EventLog
package import Runtime

/// A reader of the current tables of a running projection. Its connections are separate from those of the
/// gateways, so that a slow query of another service delays no client. The connections are opened on first
/// use, and again after a swap.
package final class ViewReader: Sendable {
  package struct Snapshot: Equatable, Sendable {
    package let generation: Generation
    /// The position of the tables in each partition, in partition order.
    package let positions: [ConsistencyToken]
  }

  package let projection: any Projection
  private let tables: ActiveReadModel
  private let engine: ProjectionEngine
  private let loop: EventLoop
  private let allowsLongQueries: Bool
  private let open = LockedValue<[(writer: Store, readers: ReadOnlyStore)]>([])
  private let isClosed = LockedValue(false)
  private let mutex = AsyncMutex()

  /// Returns nil if the projection is not open.
  package init?(
    _ name: ProjectionName, in engine: ProjectionEngine, on loop: EventLoop, allowsLongQueries: Bool = false
  ) {
    guard let service = engine.running.withLock({ $0.first { $0.name == name } }) else { return nil }
    projection = service.definition
    tables = service.tables
    self.engine = engine
    self.loop = loop
    self.allowsLongQueries = allowsLongQueries
  }

  // MARK: Positions

  package var current: Snapshot { Snapshot(generation: tables.storage.generation, positions: tables.tokens) }

  /// Waits until the tables have the events before a position. Returns false after the timeout.
  package func wait(for position: ConsistencyToken, timeout: Duration) async -> Bool {
    await tables.notifier(position.partition).wait(for: position.next.value, timeout: timeout)
  }

  /// Waits until the tables have an event after one of the positions. Returns false after the timeout.
  package func waitForChange(after positions: [ConsistencyToken], timeout: Duration) async -> Bool {
    await withTaskGroup(of: Bool.self) { group in
      for position in positions {
        let later = ConsistencyToken(position.partition, next: position.next.advanced(by: 1))
        group.addTask { await self.wait(for: later, timeout: timeout) }
      }
      defer { group.cancelAll() }
      return await group.next() == true
    }
  }

  /// Waits until the tables have the events before `positions`, and for a short time until they have all acknowledged events.
  ///
  /// - Returns: false if the tables may lack acknowledged events.
  package func catchUp(with positions: [ConsistencyToken], timeout: Duration) async throws(QueryError) -> Bool
  {
    let time = tables.time
    let deadline = time.monotonic.advanced(by: timeout)
    let shortDeadline = min(deadline, time.monotonic.advanced(by: Failover.waitMaximum))
    let ends = try await acknowledgedEnds(until: shortDeadline)
    for goal in positions where tables.partitions.contains(goal.partition) {
      if await wait(for: goal, timeout: deadline.remaining(on: time)) { continue }
      try tables.requireCurrent()
      throw .tooEarly(goal, reached: LogOffset(tables.notifier(goal.partition).next))
    }
    guard let ends, tables.partitions.allSatisfy({ tables.notifier($0).causeOfMissing == nil }) else {
      return false
    }
    for end in ends where await !wait(for: end, timeout: shortDeadline.remaining(on: time)) { return false }
    return true
  }

  /// Returns the positions after all acknowledged events; nil if the node cannot learn them in time.
  private func acknowledgedEnds(until deadline: MonotonicInstant) async throws(QueryError)
    -> [ConsistencyToken]?
  {
    let time = tables.time
    if let log = tables.replicated {
      let passed: Void? = await loop.attempt(for: deadline.remaining(on: time)) {
        try await log.passBarrierWaitingForLeader(time: time)
      }
      if passed == nil { return nil }
    }
    var ends: [ConsistencyToken] = []
    for id in tables.partitions {
      guard let end = engine.log.durableEnd(of: id) else { return nil }
      ends.append(ConsistencyToken(id, next: end))
    }
    if let journal = tables.journal {
      do { ends.append(try await journal.acknowledgedPosition()) } catch {
        throw .outdated(tables.partitions[0], cause: error.engineError)
      }
    }
    return ends
  }

  // MARK: Reading

  /// Returns the views of the tables in use. This opens no connection of its own.
  package func views() async throws(DatabaseError) -> [Relation] {
    try await tables.store.read { tables throws(DatabaseError) in
      try await self.projection.views(reading: tables)
    }
  }

  /// Runs `body` on a snapshot of the tables.
  ///
  /// - Parameter acceptsOutdated: true to read tables that have failed to apply events, for a caller that reports their state.
  package func read<Output: Sendable>(
    acceptsOutdated: Bool = false,
    _ body: @escaping @Sendable (TableReader, Snapshot) async throws(DatabaseError) -> Output
  ) async throws(QueryError) -> Output {
    if acceptsOutdated { try tables.requireCommits() } else { try tables.requireCurrent() }
    while true {
      let known = tables.positions
      let (storage, readers) = try await connect()
      do {
        return try await readers.read { reader throws(DatabaseError) in
          let stored = try await EngineTables.positions(of: self.tables.partitions, reader)
          if storage.store.isPostgres && !stored.reaches(known) {
            throw EngineTables.lostCommits(of: self.projection.topic)
          }
          return try await body(reader, Snapshot(generation: storage.generation, positions: stored.tokens))
        }
      } catch .closed where storage.store !== tables.store {
        continue
      } catch {
        if storage.store === tables.store { tables.lifeCycle.note(.database(error)) }
        throw .database(error)
      }
    }
  }

  /// Passes the events at some offsets of a snapshot to `body`, until it returns false.
  ///
  /// - Returns: true if `body` has received all events. An event that an operator has skipped may be
  ///   undecodable.
  package func readEvents<Event: DomainEvent>(
    _ offsets: Range<LogOffset>, of partition: PartitionID,
    while body: (Event, EventPosition) async throws -> Bool
  ) async throws -> Bool {
    let source = engine.log.events
    let end = offsets.upperBound.value
    var reader = EventBatchReader<Event>(partition, of: source, gaps: .passAll)
    var batch = EventBatch<Event>(from: offsets.lowerBound.value)
    while batch.next < end {
      batch.begin(at: batch.next)
      try await reader.read(into: &batch, maximum: 64, waiting: false, end: end)
      if batch.isStopped || batch.isEmpty { return false }
      for (event, position) in zip(batch.events, batch.positions) where try await !body(event, position) {
        return false
      }
    }
    return true
  }

  // MARK: Connections

  private func connect() async throws(QueryError) -> (ActiveReadModel.Storage, ReadOnlyStore) {
    await mutex.lock()
    defer { mutex.unlock() }
    if isClosed.withLock({ $0 }) { throw .database(.closed) }
    let storage = tables.storage
    if let known = open.withLock({ $0.last }), known.writer === storage.store {
      return (storage, known.readers)
    }
    do {
      let readers = try await engine.readModels.openForReading(
        storage.generation, on: loop, allowsLongQueries: allowsLongQueries)
      open.withLock { $0.append((storage.store, readers)) }
      return (storage, readers)
    } catch .database(let error) {
      throw .database(error)
    } catch {
      throw .outdated(tables.partitions[0], cause: error)
    }
  }

  /// Closes the connections to tables that were swapped, after their queries. Call it regularly.
  package func releaseReplacedTables() async throws(DatabaseError) {
    while let old = open.withLock({ $0.isEmpty || $0[0].writer === tables.store ? nil : $0.removeFirst() }) {
      try await old.readers.close()
    }
  }

  package func close() async throws(DatabaseError) {
    await mutex.lock()
    defer { mutex.unlock() }
    isClosed.withLock { $0 = true }
    while let last = open.withLock({ $0.popLast() }) { try await last.readers.close() }
  }
}
