package import Database
package import Log
package import Runtime

/// Connections to the current tables of a running projection, apart from those of its gateways, so that a slow query of another
/// service delays no client. They are opened on first use, and again after a swap.
package final class ViewReader: Sendable {
  package struct Snapshot: Sendable {
    package let generation: Generation
    package let position: ConsistencyToken
  }

  package let projection: any Projection
  private let tables: ActiveReadModel
  private let partition: PartitionID
  private let engine: ProjectionEngine
  private let loop: EventLoop
  private let allowsLongQueries: Bool
  private let open = LockedValue<[(writer: Store, readers: ReadOnlyStore)]>([])
  private let isClosed = LockedValue(false)
  private let mutex = AsyncMutex()

  /// Returns nil if the projection is not open. Its topic must have one partition.
  package init?(
    _ name: ProjectionName, in engine: ProjectionEngine, on loop: EventLoop, allowsLongQueries: Bool = false
  ) {
    guard let service = engine.running.withLock({ $0.first { $0.name == name } }) else { return nil }
    (projection, tables) = (service.definition, service.tables)
    partition = PartitionID(projection.topic, 0)
    (self.engine, self.loop, self.allowsLongQueries) = (engine, loop, allowsLongQueries)
  }

  // MARK: Positions

  package var current: Snapshot {
    Snapshot(
      generation: tables.storage.generation,
      position: ConsistencyToken(partition, next: LogOffset(tables.notifier(partition).next)))
  }

  /// Waits until the tables have the events before `next`. Returns false after the timeout.
  package func wait(for next: LogOffset, timeout: Duration) async -> Bool {
    await tables.notifier(partition).wait(for: next.value, timeout: timeout)
  }

  /// Waits until the tables have the events before `positions`, and all that a cluster has committed.
  package func catchUp(with positions: [ConsistencyToken], timeout: Duration) async throws(QueryError) {
    var next = positions.filter { $0.partition == partition }.map(\.next).max() ?? .zero
    if let log = tables.replicated {
      do throws(LogError) {
        try await log.passBarrierWaitingForLeader(time: tables.time)
        next = max(next, try log.partition(partition).extent().end)
      } catch {
        throw .outdated(partition, cause: .log(error))
      }
    }
    let isReached = await wait(for: next, timeout: timeout)
    try tables.requireCurrent()
    if !isReached { throw .tooEarly(ConsistencyToken(partition, next: next), reached: current.position.next) }
  }

  // MARK: Reading

  /// The views of the tables in use. It needs no connection of its own.
  package func views() async throws(DatabaseError) -> [Relation] {
    try await tables.store.read { tables throws(DatabaseError) in
      try await self.projection.views(reading: tables)
    }
  }

  /// Runs `body` on a snapshot, once the log has accepted all that it contains.
  package func read<Output: Sendable>(
    _ body: @escaping @Sendable (TableReader, Snapshot) async throws(DatabaseError) -> Output
  ) async throws(QueryError) -> Output {
    try tables.requireCurrent()
    while true {
      let (storage, readers) = try await connect()
      do {
        return try await readers.read { reader throws(DatabaseError) in
          let next = LogOffset(try await EngineTables.position(self.partition, reader) ?? 0)
          if await self.tables.awaitDurable() != nil {
            throw Task.isCancelled
              ? .cancelled : .storage(target: "\(self.partition)", reason: "its sync has failed")
          }
          return try await body(
            reader,
            Snapshot(generation: storage.generation, position: ConsistencyToken(self.partition, next: next)))
        }
      } catch .closed where storage.store !== tables.store {
        continue
      } catch {
        if storage.store === tables.store { tables.damage.note(.database(error)) }
        throw .database(error)
      }
    }
  }

  /// Passes the events at some offsets of a snapshot to `body`, until it returns false.
  ///
  /// - Returns: true if it has had them all. An event that an operator has skipped may be undecodable.
  package func readEvents<Event: DomainEvent>(
    _ offsets: Range<LogOffset>, while body: (Event, EventPosition) async throws -> Bool
  ) async throws -> Bool {
    let (source, end) = (engine.log.events, offsets.upperBound.value)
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
      throw .outdated(partition, cause: error)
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
