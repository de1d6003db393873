import Database
public import Log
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
  /// The newest snapshot if it is usable, and otherwise the first event.
  case snapshot
}

extension ReadModels {
  /// Rebuilds the tables of a topic that was created again, if it has got back as many events as they had applied.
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
      try status.parts.allSatisfy({ try $0.position <= log.partition($0.partition).extent().end })
    else { return }
    _ = try await acceptLoss(of: projection, from: source, on: loop, mayDecide: log.acceptsAppends) { log }
  }

  /// Rebuilds a projection's tables next to the current ones, and makes them current once they are complete. An
  /// interrupted rebuild resumes.
  ///
  /// Throws `EngineError.lost` if the new tables would lack events that no operator has given up.
  public func rebuild(
    _ projection: some Projection, from source: any EventSource, on loop: EventLoop,
    start: RebuildStart = .beginning, progress: @escaping @Sendable (ReplayProgress) -> Void = { _ in }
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
      let applied = try await positions(in: newest, of: check.partitions, on: loop)
      try await check.requireEvents(before: applied, waitsForSync: true)
    }
    // Refusing here leaves no empty generation, which a later rebuild would resume instead of a snapshot.
    if start == .beginning && unfinished == nil { try check.requireEvents(after: [:]) }
    var snapshots = start == .snapshot ? snapshotStore : nil
    while true {
      let generation: Generation
      var isEmpty = false
      if let resumed = unfinished.take() {
        generation = resumed
      } else {
        generation = try await newGeneration(of: name, version: projection.version)
        isEmpty = try snapshots.take()?.restore(generation) != true
      }
      let positions: [PartitionID: LogOffset]
      do {
        let store = try await open(generation, on: loop)
        positions = try await store.closing { () throws(EngineError) in
          try await store.requireUsable(for: projection, from: source, check)
          return try await Replay(projection, from: source).stopping(by: check.gapRule)
            .run(into: store, progress: progress)
        }
      } catch {
        // The next attempt begins with less, and the last one with nothing.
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
  private func positions(
    in generation: Generation, of partitions: [PartitionID], on loop: EventLoop
  ) async throws(EngineError) -> [PartitionID: Int64] {
    do {
      let store = try await openForReading(generation, on: loop, allowsLongQueries: false)
      return try await store.closing { () throws(EngineError) in
        try await store.positions(of: partitions).mapValues(\.value)
      }
    } catch {
      if case .database(let cause) = error, cause.isFaultOfRequest { return [:] }
      if error.isDamageOfTables { return [:] }
      throw error
    }
  }
}

extension Store {
  /// Throws unless these tables are intact, and the log continues where they end.
  fileprivate func requireUsable(
    for projection: some Projection, from source: any EventSource, _ check: LossCheck
  ) async throws(EngineError) {
    do {
      try await read { tables throws(DatabaseError) in try tables.checkIntegrity() }
    } catch {
      throw .database(error)
    }
    try await prepare(for: projection, from: source)
    let positions = try await ProjectionEngine.positions(in: self, of: check.partitions)
    try await source.requireEnds(positions)
    try check.requireEvents(after: positions)
  }
}
