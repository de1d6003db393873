import Core
public import Database
public import Declarations
import Disk
public import EventLog
public import Projections
public import Publishing
import Runtime

extension DeclaredProjection: PublishedTables {
  public var topics: [TopicName] {
    live?.commit.state.revision.topics ?? state.withLock { $0.entry.latest.topics }
  }
  public var schema: PublishedSchema { live?.commit.declaration.schema ?? PublishedSchema([]) }

  private func tablesInUse() throws(QueryError) -> OpenGeneration {
    if let tables = state.withLock({ $0.served }) { return tables }
    throw notBuilt
  }

  /// The log may record an activation during a request, shortly before this node swaps.
  private func tablesAfterSwap() async throws(QueryError) -> OpenGeneration {
    if let tables = state.withLock({ $0.served }) { return tables }
    _ = await wait(atMost: Failover.waitMaximum) { $0.served === $0.live.tables }
    return try tablesInUse()
  }

  private var notBuilt: QueryError {
    .database(
      .cannotOpen(
        target: "the tables of \(name)", reason: "they are not built yet; see `varve projections list`"))
  }

  public func version(atLeast positions: [ConsistencyToken], timeout: Duration) async throws(QueryError)
    -> ReachedVersion
  {
    let time = context.time
    let began = time.monotonic
    let deadline = began.advanced(by: timeout)
    let shortDeadline = min(deadline, began.advanced(by: Failover.waitMaximum))
    let isConfirmed = try await confirmLog(within: shortDeadline.since(began))
    if state.withLock({ $0.served == nil }) { _ = await wait(atMost: timeout) { $0.served != nil } }
    let tables = try await tablesAfterSwap().commit.state
    var isCurrent = isConfirmed && tables.hasEvents(of: context.log)
    var ends: Positions?
    if timeout > .zero && isConfirmed && !(isCurrent && tables.revision.externalTopics.isEmpty) {
      isCurrent = false
      ends = try await reachableEnds(of: tables, until: shortDeadline)
    }
    if let error = await reach(positions, timeout: deadline.remaining(on: time)) { throw error }
    if let ends { isCurrent = try await catchUp(with: ends, of: tables.revision, until: shortDeadline) }
    let commit = try await tablesAfterSwap().commit
    // A revision with other topics may have come into use meanwhile.
    return ReachedVersion(
      commit.version, isCurrent: isCurrent && commit.state.revision.topics == tables.revision.topics)
  }

  /// Waits until this node has the leader's log, and no longer has the tables of a revision that the log shows to be replaced.
  /// Returns false if no leader responds in time. A guarded projection throws instead, since its readers must see every accepted event.
  private func confirmLog(within timeout: Duration) async throws(QueryError) -> Bool {
    if context.log.replica == nil { return true }
    if timeout == .zero { return false }
    var history = context.history.withLock { $0 }
    let isGuarded = (live?.state.revision ?? history.entries[name]?.latest)?.guardedFrom != nil
    let passBarrier: @Sendable () async throws -> Void = { [context] in
      try await context.log.passBarrierWaitingForLeader(time: context.time)
    }
    do {
      if isGuarded {
        try await passBarrier()
      } else if await context.loop.attempt(for: timeout, passBarrier) == nil {
        return false
      }
      try await history.update(from: context.log.events)
      try await context.engine.decisions.update(from: context.log)
    } catch {
      throw .outdated(PartitionID(topics[0], 0), cause: error.engineError)
    }
    guard let entry = history.entries[name] else { return true }
    let isReached = await wait(atMost: Failover.waitMaximum) { state in
      state.live.tables.map { !entry.isReplaced($0.state.revision, by: entry.activated) } ?? true
    }
    if !isReached { throw notBuilt }
    return true
  }

  /// Returns the ends of the sources; nil if a source cannot be read in time, which the projection itself reports.
  private func reachableEnds(of tables: TablesState, until deadline: MonotonicInstant)
    async throws(QueryError)
    -> Positions?
  {
    let log = context.log
    if tables.revision.guardedFrom == nil {
      return await context.loop.attempt(for: deadline.remaining(on: context.time)) {
        try await tables.reachableEnds(in: log)
      }
    }
    do { return try await tables.reachableEnds(in: log) } catch {
      if state.withLock({ hasStopped($0) }) { return nil }
      throw .outdated(PartitionID(tables.revision.topics[0], 0), cause: error.engineError)
    }
  }

  /// Returns false if the tables do not reach the ends in time. A guarded projection throws instead, unless it has stopped.
  private func catchUp(with ends: Positions, of revision: Revision, until deadline: MonotonicInstant)
    async throws(QueryError) -> Bool
  {
    let isGuarded = revision.guardedFrom != nil
    var timeout = isGuarded ? Failover.waitMaximum : deadline.remaining(on: context.time)
    // A long backlog must not delay every reader.
    if !isGuarded && condition(following: nil) == .behind { timeout = .zero }
    guard let error = await reach(ends.tokens, timeout: timeout, unlessStopped: true) else { return true }
    if isGuarded && !state.withLock({ hasStopped($0) }) { throw error }
    return false
  }

  /// True if the tables in use will take no further event until an operator acts.
  private func hasStopped(_ state: State) -> Bool {
    guard let tables = state.live.tables?.state else { return false }
    if tables.loss != nil || state.live.failure is DeclaredProjectionError { return true }
    return tables.failure.map { !context.skips($0.offset, of: $0.partition, in: name) } ?? false
  }

  /// Returns the error for a position that the tables have not reached in time.
  private func reach(_ positions: [ConsistencyToken], timeout: Duration, unlessStopped: Bool = false) async
    -> QueryError?
  {
    if positions.isEmpty { return nil }
    state.withLock { $0.waitingReaders += 1 }
    defer { state.withLock { $0.waitingReaders -= 1 } }
    demand.increment()
    var error: QueryError?
    _ = await wait(atMost: timeout) { state in
      error = nil
      guard let tables = state.live.tables?.state else { return true }
      for position in positions where tables.revision.topics.contains(position.partition.topic) {
        let reached = LogOffset(tables.positions[position.partition, default: 0])
        if reached < position.next { error = .tooEarly(position, reached: reached) }
      }
      return error == nil || unlessStopped && hasStopped(state)
    }
    return error
  }

  public func read<Output: Sendable>(
    isBrief: Bool,
    _ body:
      @escaping @Sendable (TableReader, PublishedSchema, TablesVersion) async throws(DatabaseError) -> Output
  ) async throws(QueryError) -> Output {
    while true {
      let tables = try await tablesAfterSwap()
      do {
        return try await tables.read(isBrief: isBrief, body)
      } catch {
        if tables === live { noteDamage(error) } else if error == .closed { continue }
        throw .database(error)
      }
    }
  }

  public func build(
    asOf end: ReplayEnd, into file: String, from earlier: [BuiltMoment],
    progress: @escaping @Sendable (ReplayProgress) -> Void
  ) async throws -> BuiltMoment {
    do {
      return try await buildMoment(end, into: file, from: earlier, progress)
    } catch let error as DeclaredProjectionError where error.isLoss {
      // Its hint would make an operator replace intact tables by incomplete ones.
      throw EngineError.momentGone(reason: error.message)
    } catch let error as LogError {
      throw EngineError.log(error).inMoment
    }
  }

  private func buildMoment(
    _ end: ReplayEnd, into file: String, from earlier: [BuiltMoment],
    _ progress: @escaping @Sendable (ReplayProgress) -> Void
  ) async throws -> BuiltMoment {
    let commit = try tablesInUse().commit
    let revision = commit.state.revision
    let schema = commit.declaration.schema
    try await context.blocking { [context] in try context.copies.add(FilePath(file).parent, of: revision) }
    var goal = try revision.ends(in: context.log)
    let applied = try tablesInUse().state.positions
    var cut: LogMoment?
    var externalCut: [TopicName: [LogOffset]] = [:]
    if case .time(let time) = end {
      let now = context.time.wall.milliseconds
      cut = try await context.log.withMoments { $0.moment(at: time - 1, now: now) }
      for topic in revision.externalTopics {
        externalCut[topic] = try await context.log.externalTopic(topic)?.offsets(notBefore: time)
      }
    }
    var open = OrderedReader.OpenTransactions()
    var stable = Positions()
    for partition in goal.keys {
      let id = revision.isExternal(partition.topic) ? .zero : try context.log.topic(partition.topic).id
      let key = LogMoment.Key(id, partition.index)
      let offset: LogOffset =
        switch end {
        case .newest: LogOffset(.max)
        case .offset(let offset): offset
        case .positions(let positions): positions[partition] ?? .zero
        case .time:
          externalCut[partition.topic]?.dropFirst(partition.index).first ?? LogOffset(cut?.ends[key] ?? 0)
        }
      // The order of later events may not be decided yet.
      let limit = min(offset.value, applied[partition, default: 0])
      goal[partition] = limit
      open[partition] = cut?.openTransactions[key]
      // A later snapshot has the events of the transactions that were open.
      stable[partition] = min(limit, open[partition]?.values.min() ?? limit)
    }
    var base = earlier.filter {
      stable.reaches($0.positions) && !context.log.hasDeleted(from: $0.positions, of: revision)
    }
    .nearest(to: goal, of: commit.version.build)
    let distance = base?.positions.distance(to: stable) ?? .max
    // A snapshot is read in full before it is used, which takes longer than a few events.
    var isSnapshot = false
    if distance > 16_384, let snapshots {
      isSnapshot = try await snapshots.copy(of: revision, upTo: stable, within: distance, to: file)
    }
    if isSnapshot { base = nil }
    if try await base?.copy(to: file, on: context.loop.pool) == false { base = nil }
    return try await Store.buildMoment(of: name, in: file, pool: context.loop.pool) { store in
      // A snapshot has the view that names a generation.
      if isSnapshot { try await store.change { try await $0.replaceViews(schema.relations) } }
      let (positions, overtaken) = try await replay(revision, into: store, to: goal, without: open, progress)
      return BuiltMoment(
        file: file, schema, TablesVersion(build: commit.version.build, positions: positions.tokens),
        overtaken: stable == goal ? overtaken.union(base?.overtaken ?? []) : nil)
    }
  }

  private func replay(
    _ revision: Revision, into store: Store, to goal: Positions,
    without open: OrderedReader.OpenTransactions = [:],
    _ progress: @escaping @Sendable (ReplayProgress) -> Void
  )
    async throws -> (positions: Positions, overtaken: Set<PartitionID>)
  {
    try await store.prepare(creating: revision)
    return try await TablesApplier.with(store, upTo: goal, without: open, context) { applier in
      while !applier.state.positions.reaches(goal) {
        try await applier.step(taking: self.context.buildTurns)
        progress(applier.state.progress(to: goal))
      }
      return (applier.state.positions, applier.overtaken)
    }
  }

  /// Compares a snapshot of the tables in use with a replay up to the same positions.
  public func verify(progress: @escaping @Sendable (ReplayProgress) -> Void) async throws -> Verification {
    let tables = try tablesInUse()
    do {
      return try await EventLoop.with(name: "verify-\(name)", pool: context.loop.pool, time: context.time) {
        loop in
        try await context.copies.whileVerifying(tables.state.revision) {
          try await context.models.withScratchTables(of: name, on: loop) {
            try await compare(tables, with: $0, progress)
          }
        }
      }
    } catch let error as DeclaredProjectionError where error.isLoss {
      throw DeclaredProjectionError(
        "\(name) cannot be verified: \(error.message)",
        hint: "keep a backup of its tables, since the log cannot rebuild them")
    }
  }

  private func compare(
    _ tables: OpenGeneration, with replayed: Store, _ progress: @escaping @Sendable (ReplayProgress) -> Void
  ) async throws -> Verification {
    let commit = tables.commit
    let revision = commit.state.revision
    if let loss = commit.state.loss { throw DeclaredProjectionError(loss: loss, in: name) }
    return try await context.models.compare(tables.generation, requiring: TablesState.schema, with: replayed)
    {
      _ = try await self.replay(revision, into: $0, to: $1, progress)
    } shapes: { live in
      guard try await TablesState.read(from: live)?.revision == revision else {
        throw DeclaredProjectionError(
          "\(self.name) was changed during the verification", hint: "run it again")
      }
      let key = ["topic", "partition", "event_offset"]
      return commit.declaration.shapes + [SchemaShape.Table(name: "varve_rejects", columns: key, key: key)]
    }
  }
}

extension Declaration {
  /// The tables, without the views.
  public var shapes: [SchemaShape.Table] {
    schema.relations.filter { $0.query == nil }.map {
      SchemaShape.Table(name: $0.name, columns: $0.columns.map(\.name), key: $0.key)
    }
  }
}

extension TablesState {
  /// True if the tables have all committed events in this node's copy of the log. External topics are left out.
  fileprivate func hasEvents(of log: EventLog) -> Bool {
    revision.topics.allSatisfy { name in
      if revision.isExternal(name) { return true }
      // The projection itself reports a topic that is deleted.
      guard let partitions = try? log.topic(name).partitions else { return false }
      return partitions.allSatisfy { $0.lastStableOffset.value <= positions[$0.id, default: 0] }
    }
  }

  fileprivate func progress(to goal: Positions) -> ReplayProgress {
    ReplayProgress(
      done: revision.start.distance(to: positions), left: positions.distance(to: goal), resumedAt: 0)
  }
}

/// The status of the tables in use, or of those that are being built.
public struct DeclaredStatus: Sendable {
  /// Nil if the tables could not be opened.
  public let generation: Generation?
  public let state: TablesState?
  public let isBuild: Bool
  public let failure: (any Error)?
  public let sizeBytes: Int?
  /// The mean speed of a running build.
  public fileprivate(set) var eventsPerSecond: Double?

  public init(
    _ generation: Generation?, _ state: TablesState?, isBuild: Bool, failure: (any Error)?,
    sizeBytes: Int? = nil
  ) {
    self.generation = generation
    self.state = state
    self.isBuild = isBuild
    self.failure = failure
    self.sizeBytes = sizeBytes
  }

  /// The decision that would pass the event at which the tables have stopped; nil if there is no such event.
  public func skipping(because reason: String) throws -> OperatorDecision? {
    let costly = (failure as? DeclaredProjectionError)?.event
    guard let revision = state?.revision, let stop = costly ?? state?.failure else { return nil }
    var decision = OperatorDecision(skipping: stop, in: revision.name, reason: reason)
    decision.topicID = revision.id(of: stop.partition.topic) ?? ""
    if costly != nil { decision.rowsFingerprint = try revision.parse().rowsFingerprint }
    return decision
  }
}

extension DeclaredProjection {
  public var statuses: [DeclaredStatus] {
    let current = state.withLock { $0 }
    var statuses: [DeclaredStatus] = []
    if let live = current.served {
      statuses.append(
        DeclaredStatus(
          live.generation, live.state, isBuild: false, failure: current.live.failure,
          sizeBytes: live.isObserved ? nil : current.sizeBytes))
    }
    if statuses.isEmpty || current.candidate.tables != nil || current.buildFailure != nil {
      statuses.append(
        DeclaredStatus(
          current.candidate.tables?.generation, current.candidate.tables?.state, isBuild: true,
          failure: current.buildFailure))
      if let start = current.buildStart, let tables = current.candidate.tables,
        current.candidate.failure == nil
      {
        let done = start.positions.distance(to: tables.state.positions)
        let seconds = context.time.monotonic.since(start.time) / .seconds(1)
        if done > 0 && seconds > 0 { statuses[statuses.count - 1].eventsPerSecond = Double(done) / seconds }
      }
    }
    return statuses
  }

  /// The problems that do not keep events from being applied.
  public var warnings: [String] { [warning].compactMap { $0 } + dueStatuses.flatMap(\.warnings) }

  private var warning: String? {
    state.withLock { state in
      if !state.holdsLog {
        return "it has made no progress for a week, and no longer holds back retention"
      }
      if let (error, time) = state.guardFailure, context.time.monotonic.since(time) < .seconds(600) {
        return "the guard could not take events: \(error)"
      }
      if let failure = state.snapshots.failure { return "taking a snapshot failed: \(failure)" }
      if let failure = state.spreading.failure { return "giving it to other nodes failed: \(failure)" }
      return state.maintenance.failure.map { "sending dead letters or holding back retention failed: \($0)" }
    }
  }

  /// The requests that the guard on this node has refused since the node's start, by constraint or code.
  public var refusals: [String: Int64] { counts.refusals.withLock { $0 } }

  /// The timers and calls; empty unless this node runs them.
  public var dueStatuses: [DueStatus] {
    state.withLock { $0.dueStatuses.values.sorted { $0.type < $1.type } }
  }

  var partitionStatuses: [ProjectionPartitionStatus] {
    (live?.state.tokens ?? []).map { position in
      // A partition that is gone has no lag, and the projection's error reports it.
      let end = (try? context.log.sourcePartition(position.partition).lastStableOffset) ?? .zero
      return state.withLock { state in
        ProjectionPartitionStatus(
          projection: name, at: position,
          lag: state.lags.lag(of: position, behind: end, at: context.time.monotonic),
          lastError: state.live.failure?.engineError)
      }
    }
  }

  /// Waits until the tables in use have a revision, or a later one, and the events that the log has now. Throws what stops them.
  @discardableResult
  public func awaitTables(of revision: Revision, progress: (ReplayProgress) -> Void = { _ in }) async throws
    -> DeclaredStatus
  {
    var goal = try revision.ends(in: context.log)
    var outcome: Result<DeclaredStatus, any Error>?
    while true {
      try Task.checkCancellation()
      _ = await wait(atMost: .seconds(1)) { state in
        if let building = state.candidate.tables?.state { progress(building.progress(to: goal)) }
        if state.lifeCycle.isClosed {
          outcome = .failure(DeclaredProjectionError("\(name) was dropped, or the node is stopping"))
        }
        var failure = state.candidate.failure
        if let live = state.live.tables, live.state.revision.number >= revision.number {
          failure = failure ?? state.live.failure
          if state.runningRevision > revision.number
            || state.runningRevision == revision.number && live.state.positions.reaches(goal)
          {
            outcome = .success(DeclaredStatus(live.generation, live.state, isBuild: false, failure: nil))
          }
        }
        if let stop = failure as? ProjectionFailure, context.skips(stop.offset, of: stop.partition, in: name)
        {
          failure = nil
        }
        if let failure { outcome = .failure(failure) }
        if let withdrawal = state.entry.withdrawal(of: revision) {
          outcome = .failure(withdrawal)
        }
        return outcome != nil
      }
      if let outcome { return try outcome.get() }
      if let tables = live?.state, tables.revision == revision {
        goal.merge(try await tables.reachableEnds(in: context.log), uniquingKeysWith: min)
      }
    }
  }
}
