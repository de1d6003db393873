import Database
public import EventLog
public import Observability
public import Runtime

/// The result of a rebuild.
public struct RebuiltTables: Hashable, Sendable {
  /// The new tables, which are now current.
  public let generation: Generation
  /// The previous tables, which are kept.
  public let replaced: Generation?
  /// The next offset of each partition in the new tables.
  public let positions: [PartitionID: LogOffset]
}

/// The origin of a rebuild's tables.
public enum RebuildStart: Sendable {
  /// The first event, or the baseline if history is limited.
  case beginning
  /// The newest intact snapshot if it is usable, and otherwise the first event.
  case snapshot
}

extension ReadModels {
  /// Rebuilds the tables of a topic that was created again, if the new topic has at least as many events as
  /// the tables had applied.
  public func followRestoredTopic(of projection: some Projection, in log: EventLog, on loop: EventLoop)
    async throws
  {
    let source = LocalEventSource(log)
    let status: ProjectionStatus
    do {
      guard let generation = try await current(of: projection.name) else { return }
      status = try await self.status(of: projection, generation, log: source, on: loop)
    } catch {
      // Opening the projection rebuilds tables that cannot be read, or reports them.
      return
    }
    guard case .replaced = status.loss,
      try status.positions.allSatisfy({ try $0.value <= log.partition($0.key).extent().end.value })
    else { return }
    _ = try await acceptLoss(of: projection, from: source, on: loop, mayDecide: log.acceptsAppends) { log }
  }

  /// Rebuilds a projection's tables next to the current tables, and makes the new tables current once they
  /// are complete. An interrupted rebuild resumes.
  ///
  /// Throws `EngineError.lost` if the new tables would lack events that no operator has given up.
  public func rebuild(
    _ projection: some Projection, from source: any EventSource, on loop: EventLoop,
    start: RebuildStart = .beginning, logger: Logger = .disabled,
    progress: @escaping @Sendable (ReplayProgress) -> Void = { _ in }
  ) async throws(EngineError) -> RebuiltTables {
    let name = projection.name
    let replaced = try await generationToReplace(of: name)
    let check = try await LossCheck(of: projection, in: self, against: source)
    try check.requireIntactLog()
    try await check.requireAppliedRanges()
    var unfinished = try await generations(of: name).last {
      $0.number > (replaced?.number ?? 0) && $0.version == projection.version
    }
    if !check.hasAppliedRanges, let newest = replaced ?? unfinished {
      let applied = try await positions(in: newest, on: loop)
      try await check.requireEvents(before: applied, waitsForSync: true)
    }
    // Refusing here leaves no empty generation, which a later rebuild would resume instead of a snapshot.
    if start == .beginning && unfinished == nil { try check.requireEvents(after: [:]) }
    var snapshots = start == .snapshot ? snapshotStore : nil
    while true {
      let generation: Generation
      let isResumed = unfinished != nil
      var isEmpty = false
      if let resumed = unfinished.take() {
        generation = resumed
      } else {
        generation = try await newGeneration(of: name, version: projection.version)
        isEmpty = try await snapshots.take()?.restore(generation, on: loop.pool, logger) != true
      }
      let positions: [PartitionID: LogOffset]
      do {
        let store = try await open(generation, on: loop)
        positions = try await store.closing {
          if isResumed {
            try await store.read { tables throws(DatabaseError) in try tables.checkIntegrity() }
          }
          try await store.prepare(for: projection, from: source)
          // The log has to continue where these tables end.
          let begun = try await ProjectionEngine.positions(in: store, of: check.partitions)
          try await source.requireEnds(begun)
          try check.requireEvents(after: begun)
          return try await Replay(projection, from: source).stopping(by: check.gapRule)
            .run(into: store, progress: progress)
        }
      } catch {
        // Retry from an earlier starting point: a snapshot after a resumed generation, and finally empty
        // tables.
        if !isEmpty && (error.isDamageOfTables || error.isAheadOfLog) { continue }
        if !isEmpty && error.isBehindLog, try await source.boundedStart(of: projection.topic) != nil {
          continue
        }
        if start == .beginning, case .lost = error { try await drop(generation) }
        throw error
      }
      try await makeCurrent(generation)
      return RebuiltTables(generation: generation, replaced: replaced, positions: positions)
    }
  }

  func generationToReplace(of name: ProjectionName) async throws(EngineError) -> Generation? {
    do { return try await current(of: name) } catch .damagedCatalogue { return nil }
  }

  /// Returns the positions of a generation's tables; none if they are unreadable, as such tables preserve nothing.
  func positions(
    in generation: Generation, on loop: EventLoop
  ) async throws(EngineError) -> Positions {
    do {
      return try await read(generation, on: loop) { try await $0.positions() }
    } catch {
      if case .database(let cause) = error.engineError, cause.isFaultOfRequest { return [:] }
      if error.showsDamage { return [:] }
      throw error.engineError
    }
  }
}

extension ProjectionEngine {
  /// The tables that take the place of the tables in use.
  enum Successor {
    /// A new generation, which this node brings up to date.
    case rebuilt
    /// The tables that the leader of the cluster writes now.
    case observed
    /// The observed tables, opened for writing by a new leader.
    case takenOver
  }

  /// Replaces the tables in use, unless readers have seen later positions than the new tables have. Callers wait meanwhile.
  func swap(_ service: any RunningProjection, for generation: Generation, _ successor: Successor)
    async throws(EngineError)
  {
    precondition(generation.projection == service.name, "a projection switches to tables of its own")
    let tables = service.tables
    await tables.mutex.lock()
    defer { tables.mutex.unlock() }
    guard !tables.lifeCycle.isClosed, successor == .rebuilt || tables.isObserved else { return }
    let store = try await readModels.open(generation, on: tables.loop)
    let storage = ActiveReadModel.Storage(
      generation: generation, store: store, isObserved: successor == .observed)
    var unused = store
    try await withEngineErrors {
      if successor == .rebuilt { try await prepareRebuilt(store, of: service) }
      await service.stop()
      try await withCleanup {
        let reached =
          try await successor == .rebuilt
          ? finishRebuilt(store, of: service) : checkShared(storage, of: service)
        unused = tables.replace(with: storage, at: reached)
      } cleanup: {
        await service.start()
      }
    } cleanup: {
      try await unused.close()
    }
  }

  /// Brings rebuilt tables nearly up to date while the projection is still running, which keeps the pause for
  /// the swap short.
  private func prepareRebuilt(_ store: Store, of service: any RunningProjection) async throws(EngineError) {
    try await Self.migrate(store, for: service.definition)
    _ = try await service.tables.catchUp(store, service.definition, from: service.source)
    do {
      try await store.createViews(of: service.definition)
    } catch .database(let cause) where cause.isFaultOfRequest {
      // A view that does not fit captured tables must not prevent their swap.
      service.tables.publicationFailure.withLock { $0 = .database(cause) }
    }
  }

  private func finishRebuilt(_ store: Store, of service: any RunningProjection) async throws -> Positions {
    if store.isPostgres { try await service.source.awaitLeader() }
    let reached = try await service.tables.catchUp(store, service.definition, from: service.source)
    for (partition, next) in reached {
      let seen = service.tables.notifier(partition).next
      if next < seen { throw EngineError.ahead(partition, tables: LogOffset(seen), log: LogOffset(next)) }
    }
    return reached
  }

  private func checkShared(_ storage: ActiveReadModel.Storage, of service: any RunningProjection) async throws
    -> Positions
  {
    let stored = try await prepare(storage, for: service.definition, service.tables.partitions)
    guard stored.reaches(service.tables.positions) else {
      throw EngineTables.lostCommits(of: service.definition.topic)
    }
    try await service.source.requireEnds(stored)
    return stored
  }
}
