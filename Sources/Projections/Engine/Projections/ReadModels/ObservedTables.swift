import Core
import Database
import EventLog
import Observability
import Runtime

/// Observed tables.
///
/// The nodes of a cluster share their tables in PostgreSQL. The leader writes the tables, and a follower
/// observes them: it applies no event, and takes its positions from the database. Waiting for a position then
/// works as it does with a node's own tables.
extension ProjectionEngine {
  /// True until this node has taken over the tables that it shares with other nodes.
  public var observesTables: Bool {
    log.replicated != nil && (readModels as? ReadModelSchemas)?.isTakenOver == false
  }

  /// Claims the tables for writing, and returns false if another node writes them. A new leader locks the
  /// former leaders out first. Throws if the tables belong to another log.
  package func claimTables() async throws(EngineError) -> Bool {
    guard let schemas = readModels as? ReadModelSchemas else { return true }
    if observesTables && log.acceptsAppends { try await schemas.takeOver(asLeaderOf: log) }
    guard observesTables else {
      try await schemas.attach(to: log)
      return true
    }
    if !schemas.isObservable.withLock({ $0 }) {
      try await schemas.requireLog(with: log.unsortedTopics.map(\.id))
    }
    schemas.isObservable.withLock { $0 = true }
    return false
  }

  /// Makes a leader the writer of the tables that it has observed. A failure becomes the error of the projection.
  ///
  /// - Parameter retries: false to leave out the projections for which an attempt has failed.
  public func takeOverTables(retries: Bool) async {
    let observed = running.withLock { $0 }.filter {
      $0.tables.isObserved && (retries || $0.tables.lifeCycle.takeoverFailure == nil)
    }
    if observed.isEmpty { return }
    func record(_ error: EngineError, of service: any RunningProjection) {
      service.tables.lifeCycle.note(error)
      guard service.tables.lifeCycle.record(.takeoverFailed(error)) else { return }
      logger.error("projection stopped", ["projection": .string(service.name.text), "cause": .error(error)])
    }
    do { guard try await claimTables() else { return } } catch {
      for service in observed { record(error, of: service) }
      return
    }
    for service in observed {
      do { try await swap(service, for: service.tables.storage.generation, .takenOver) } catch {
        record(error, of: service)
      }
    }
  }

  /// Switches to the tables that the leader has rebuilt, or reopens tables that had lost commits.
  func observe(_ current: Generation, of service: any RunningProjection) async throws(EngineError) {
    if current == service.tables.storage.generation {
      await service.tables.checkPositions()
      if service.tables.lifeCycle.damage == nil { return }
    }
    do { try await swap(service, for: current, .observed) } catch {
      // The leader is still working on these tables.
      if error.isDamageOfTables || error == .log(.notLeader) { return }
      throw error
    }
    logger.info("switched to rebuilt read model", ["tables": .string(current.description)])
  }

  /// Makes a store ready for a projection, and returns its positions. Throws `LogError.notLeader` if observed tables need a migration.
  func prepare(
    _ storage: ActiveReadModel.Storage, for projection: some Projection, _ partitions: [PartitionID]
  )
    async throws(EngineError) -> Positions
  {
    guard storage.isObserved else {
      try await Self.migrate(storage.store, for: projection)
      return try await Self.positions(in: storage.store, of: partitions)
    }
    do {
      try await readModels.read(storage.generation, requiring: projection.schema, on: storage.store.loop) {
        _ in
      }
      return try await SharedPositions(of: projection, partitions, in: storage.store, time: time).read()
    } catch EngineError.migration(let error) {
      if case .database(let cause) = error { throw .database(cause) }
      throw .log(.notLeader)
    } catch {
      throw error.engineError
    }
  }
}

extension ActiveReadModel {
  /// The pause after a failure, and while the leader makes no progress.
  private static let observingPause = Duration.milliseconds(250)

  /// Starts tasks that keep the positions of observed tables up to date until they are cancelled. The tasks
  /// query the database only while the node's log is ahead of the positions.
  func startObserving(_ projection: any Projection) -> [Task<Void, Never>] {
    guard let log = replicated else { preconditionFailure("only a node of a cluster observes tables") }
    let stored = SharedPositions(of: projection, partitions, in: store, time: time)
    return partitions.map { id in loop.spawn { [self] in await observe(id, in: log, stored) } }
  }

  private func observe(_ id: PartitionID, in log: EventLog, _ stored: SharedPositions) async {
    let notifier = notifier(id)
    notifier.recordCaughtUp()
    while !Task.isCancelled {
      let known = notifier.next
      do throws(EngineError) {
        let (end, reached): (Int64, Int64)
        do throws(LogError) {
          end = try await log.partition(id).awaitRecords(from: LogOffset(known)).value
        } catch {
          throw .log(error)
        }
        do throws(DatabaseError) { reached = try await stored.wait(for: known + 1, in: id) } catch {
          throw .database(error)
        }
        notifier.recordCaughtUp()
        // The position must not pass the end of this node's log, because feeds start at the position and read
        // that log.
        notifier.advance(to: min(reached, log.durableEnd(of: id)?.value ?? end))
      } catch {
        if Task.isCancelled { return }
        notifier.recordMissing(because: error)
      }
      if notifier.next > known { continue }
      do { try await time.sleep(for: Self.observingPause) } catch { return }
    }
  }
}
