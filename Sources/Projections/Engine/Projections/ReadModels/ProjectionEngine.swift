import Core
public import Database
public import EventLog
public import Observability
public import Runtime

/// The engine that opens and runs a node's projections, each on its own event loop.
public final class ProjectionEngine: Sendable {
  public struct Configuration: Sendable {
    public var readModels: any ReadModels
    /// The policy for snapshots of tables in SQLite files.
    public var snapshots = SnapshotPolicy()
    /// The maximum number of queued commands per processor.
    public var commandsWaitingMaximum = 4096
    /// The maximum number of queued commands per key.
    public var commandsWaitingPerKeyMaximum = 1024

    public init(readModels: any ReadModels) { self.readModels = readModels }
  }

  let configuration: Configuration
  public var readModels: any ReadModels { configuration.readModels }
  public let log: EventLog
  let pool: BlockingPool
  let time: any TimeSource
  let random: any RandomSource
  let logger: Logger
  package let metrics: ProjectionMetrics
  /// The statuses of declared projections, which appear in the same gauges.
  package let declared = LockedValue(DeclaredStatuses { [] })
  let running: LockedValue<[any RunningProjection]>
  package let decisions = OperatorDecisions()
  /// The projections whose rebuild was logged and has not succeeded yet.
  private let rebuilding = LockedValue<Set<ProjectionName>>([])

  /// The longest time for which a hung node can lock other nodes out of the tables of a partition.
  private static let silenceMaximum = Duration.seconds(2)

  /// - Parameters:
  ///   - configuration: the storage of read models, and limits.
  ///   - log: the log with the projections' events.
  ///   - pool: the pool for blocking work.
  public init(
    _ configuration: Configuration, log: EventLog, pool: BlockingPool,
    time: any TimeSource = SystemTime(),
    random: any RandomSource = SystemRandom(), logger: Logger = .disabled,
    registry: MetricRegistry = MetricRegistry()
  ) {
    self.configuration = configuration
    self.log = log
    self.pool = pool
    self.time = time
    self.random = random
    self.logger = logger
    metrics = ProjectionMetrics(registry)
    running = LockedValue([])
    ProjectionStatusMetrics.register(in: registry) { [running, declared] in
      running.withLock { $0 }.flatMap { $0.statuses(in: log) } + declared.withLock { $0 }.read()
    }
  }

  /// Opens a domain, and creates its topic if that is missing. On return its tables have caught up with the log, and it accepts
  /// commands. On a follower in a cluster the topic must exist, and commands are refused until the node leads.
  ///
  /// - Parameter hasOtherWriters: true if another writer, such as a capture, appends to the topic of the domain.
  public func open<Decider: Domain>(
    _ domain: Decider, hasOtherWriters: Bool = false
  ) async throws(EngineError) -> DomainService<Decider> {
    try await log.prepareTopic(of: domain)
    let appenders: [any PartitionAppender]
    do { appenders = try log.appenders(of: domain.topic, hasOtherWriters: hasOtherWriters) } catch {
      throw .log(error)
    }
    let tables = try await openTables(of: domain)
    let service = await domain.start(
      OpenTables(engine: self, model: tables), appendingTo: appenders)
    await register(service)
    return service
  }

  /// Opens a projection without commands, and creates its topic if that is missing. It catches up in the background.
  public func follow<Followed: Projection>(
    _ projection: Followed
  ) async throws(EngineError) -> ProjectionService<Followed> {
    try await log.prepareTopic(of: projection)
    let tables = try await openTables(of: projection)
    let service = await projection.start(OpenTables(engine: self, model: tables))
    await register(service)
    return service
  }

  private func register(_ service: any RunningProjection) async {
    running.withLock { running in
      precondition(
        !running.contains { $0.name == service.name }, "the tables of a projection have one writer")
      running.append(service)
    }
    recordAppliedRanges(of: service)
    await publish(service)
    await snapshotGaps(of: service)
    keepSnapshots(of: service)
  }

  /// Makes a projection skip an event that it cannot apply. The decision is stored as an event, so that
  /// rebuilds skip the same event. The projection need not be open.
  public func skip(_ decision: OperatorDecision) async throws(EngineError) {
    do { try await log.record(decision) } catch { throw .log(error) }
    let service = running.withLock { $0.first { $0.name == decision.projection } }
    service?.tables.skips.add(decision.partition, decision.offset.value)
    // Declared projections are not in `running`, and find their skipped events in `decisions`.
    if service == nil { try await decisions.update(from: log) }
  }

  /// Decides on the events of a domain's log instead of its tables, and appends the result. Use it for a
  /// short topic, and a change that must be made while the tables cannot be written. If the domain is open,
  /// its commands must be paused.
  ///
  /// Throws `LogError.conflict` if another process has appended meanwhile.
  public func appendWithoutTables<Decider: Domain>(
    to domain: Decider, _ decide: (Baseline?, [Decider.Event]) async throws -> NewEvent<Decider.Event>
  ) async throws {
    precondition(domain.needsCompleteTopic && !domain.allowsPartitions, "the first partition has all events")
    let partition = try log.appenders(of: domain.topic, hasOtherWriters: false)[0]
    var reader = EventBatchReader<Decider.Event>(partition.id, of: log.events, gaps: .passAll)
    let baseline = try await Baseline.current(of: domain.topic, in: log.events)
    var past = EventBatch<Decider.Event>(from: baseline?.positions[partition.id] ?? 0)
    while true {
      try await reader.read(into: &past, maximum: .max, waiting: false)
      guard let undecodable = past.failure.take() else { break }
      past.next = undecodable.offset + 1
    }
    let new = try await decide(baseline, past.events)
    let now = max(time.wall.milliseconds, past.newestTime ?? baseline?.time.milliseconds ?? .min)
    let record = try EncodedCommand.record(new.key, new.event.message, at: now)
    try await partition.append([record], at: LogOffset(past.next))
  }

  /// Assembles the command processors of a domain. This is the one place that knows which kinds there are.
  func processors<Decider: Domain>(
    of domain: Decider, _ partitions: [any PartitionAppender], _ source: any EventSource,
    _ tables: ActiveReadModel
  ) -> [CommandProcessor<Decider>] {
    let sharedPositions =
      tables.isSpread ? SharedPositions(of: domain, tables.partitions, in: tables.store, time: time) : nil
    let limits = CommandQueue<PendingCommand>.Limits(
      total: configuration.commandsWaitingMaximum, perKey: configuration.commandsWaitingPerKeyMaximum)
    return partitions.map { local in
      let partition: any PartitionAppender =
        tables.replicated.map { ClusterPartitionAppender(local: local, log: $0, isSpread: tables.isSpread) }
        ?? local
      // A transaction stays open during its append, so each spread partition gets its own connection and does
      // not block the other partitions.
      let applier = PartitionApplier(
        EventApplier(projection: domain, partition: partition.id),
        into: tables.isSpread ? tables.store.withOwnWriter() : tables.store, from: source,
        skips: tables.skips, gaps: tables.gaps, notifier: tables.notifier(partition.id), time: time)
      applier.recordsSpans = true
      let inbox = CommandInbox(limits)
      let writer: any BatchWriter =
        if let journal = tables.journal {
          JournalWriter(to: journal, of: partition, applier: applier, inbox: inbox, time: time)
        } else {
          TopicWriter(to: partition, applier: applier, sharedPositions: sharedPositions)
        }
      let decider = BatchDecider(
        domain, of: partition, time: time, random: random, lastLoss: lastLoss(in: domain.topic))
      return CommandProcessor(
        of: partition, inbox: inbox, decider: decider, writer: writer, applier: applier,
        lifeCycle: tables.lifeCycle, time: time, logger: logger, metrics: metrics.counts(of: domain.name))
    }
  }

  fileprivate func lastLoss(in topic: TopicName) -> @Sendable () -> Int64 {
    { [log] in log.timeline(of: topic)?.beganAt ?? 0 }
  }

  /// Opens the current generation of a projection's tables, or creates the first. Tables are rebuilt if they
  /// are damaged, or if they contain events that the log had not synced at a power failure. Only release 0.1.0
  /// committed such events.
  ///
  /// Throws `LogError.notLeader` if the tables are written by the leader of a cluster, and do not have the
  /// version or schema that this program needs.
  private func openTables(of projection: some Projection) async throws(EngineError) -> ActiveReadModel {
    let source = log.events
    let loop: EventLoop
    do {
      loop = try EventLoop.start(name: "tables-\(projection.name)", pool: pool, time: time)
    } catch {
      throw .thread(error)
    }
    do throws(EngineError) {
      let check = try await LossCheck(of: projection, in: readModels, against: source)
      try await check.requireAppliedRanges()
      if try await !claimTables(), !log.isWrittenByAllNodes(projection.topic) {
        return try await currentTables(of: projection, check, from: source, on: loop, isObserved: true)
      }
      do {
        return try await currentTables(of: projection, check, from: source, on: loop)
      } catch let cause where cause.isDamageOfTables || cause.isAheadOfLog || cause.isBehindLog {
        _ = try await rebuild(projection, from: source, on: loop, because: cause)
        return try await currentTables(of: projection, check, from: source, on: loop)
      }
    } catch {
      await loop.shutdown()
      throw error
    }
  }

  /// Builds a new generation, and makes it current unless the log has lost events.
  private func rebuild(
    _ projection: some Projection, from source: any EventSource, on loop: EventLoop,
    because cause: EngineError?
  ) async throws(EngineError) -> Generation {
    let name = LoggingValue.string(projection.name.text)
    let isFirstAttempt = rebuilding.withLock { $0.insert(projection.name).inserted }
    if isFirstAttempt, let cause, cause.isDamageOfTables {
      logger.warning("rebuilding damaged read model", ["projection": name, "cause": .error(cause)])
    } else if isFirstAttempt, cause?.isBehindLog == true {
      logger.info("building read model from the baseline", ["projection": name])
    } else if isFirstAttempt {
      logger.warning("rebuilding read model ahead of the log", ["projection": name])
    }
    let rebuilt = try await readModels.rebuild(
      projection, from: source, on: loop, start: .snapshot, logger: logger)
    rebuilding.withLock { _ = $0.remove(projection.name) }
    return rebuilt.generation
  }

  /// Opens the current generation, or the first, and migrates its tables.
  private func currentTables(
    of projection: some Projection, _ check: LossCheck, from source: any EventSource, on loop: EventLoop,
    isObserved: Bool = false
  ) async throws(EngineError) -> ActiveReadModel {
    let current = try await readModels.current(of: projection.name)
    if isObserved && current?.version != projection.version { throw .log(.notLeader) }
    let start = try await source.boundedStart(of: projection.topic) ?? [:]
    if current == nil { try Positions().require(start: start) }
    let generation: Generation
    if let current {
      guard current.version == projection.version else {
        throw .otherVersion(projection.name, tables: current.version, program: projection.version)
      }
      generation = current
    } else {
      generation = try await readModels.firstGeneration(of: projection.name, version: projection.version)
      if try await readModels.snapshotStore?.restore(generation, on: pool, logger) == true {
        logger.info("read model restored from snapshot", ["projection": .string(projection.name.text)])
      }
    }
    let store = try await readModels.open(generation, on: loop)
    do throws(EngineError) {
      let storage = ActiveReadModel.Storage(generation: generation, store: store, isObserved: isObserved)
      let positions = try await prepare(storage, for: projection, check.partitions)
      if current == nil { try await readModels.makeCurrent(generation) }
      try positions.require(start: start)
      // Tables ahead of the log must be detected before new events take the same offsets.
      if check.hasAppliedRanges {
        // The log has every event that it is known to have synced, so only a power failure under release 0.1.0
        // can have left the tables ahead.
        try await source.requireEnds(positions)
      } else if check.topicID != nil {
        try await check.requireEvents(before: positions)
      }
      try check.requireEvents(after: positions)
      let skips = try await SkippedEvents.load(of: projection.name, from: log.events)
      return try ActiveReadModel(
        storage, positions: positions,
        initialEnds: try await source.ends(of: check.partitions), topicID: check.topicID, skips: skips,
        gaps: check.gapRule, log: log, hasJournal: (projection as? any Domain)?.hasJournal == true, time: time
      )
    } catch let failure {
      // A failure to close is only logged, so that it does not hide the original error.
      do {
        try await store.close()
      } catch {
        logger.warning("closing read model failed", ["cause": .error(error)])
      }
      throw failure
    }
  }

  /// Runs the migrations of a projection's tables.
  ///
  /// - Parameter isBuilding: true during a rebuild, which creates the query indexes at the end.
  static func migrate(
    _ store: Store, for projection: some Projection, isBuilding: Bool = false
  ) async throws(EngineError) {
    try await store.migrateTables(of: projection.schema)
    if !isBuilding { try await createIndexes(store, for: projection) }
    do {
      try await store.read { tables throws(DatabaseError) in try await projection.prepare(reading: tables) }
    } catch {
      throw .database(error)
    }
  }

  /// Creates the query indexes after a rebuild.
  static func createIndexes(_ store: Store, for projection: some Projection) async throws(EngineError) {
    try await withEngineErrors {
      try await store.loop.run { try await store.createIndexes([projection.schema]) }
    }
  }

  static func positions(
    in store: Store, of partitions: [PartitionID]
  ) async throws(EngineError) -> Positions {
    try await withEngineErrors {
      try await store.change { try await EngineTables.positions(of: partitions, $0.reader) }
    }
  }

  /// The status of every partition of every projection, in the order of opening.
  public var statuses: [ProjectionPartitionStatus] {
    running.withLock { $0 }.flatMap { $0.statuses(in: log) }
  }

  /// Returns the error that keeps an open projection from working; nil if the projection works.
  public func failure(of projection: ProjectionName) -> EngineError? {
    let statuses = statuses.filter { $0.projection == projection }
    if let error = statuses.compactMap(\.lastError).first { return error }
    // A domain learns of a failed partition only with its next command.
    for id in statuses.map(\.partition) {
      // Not every projection has its topic in this log, or a journal.
      let own = try? log.topic(id.topic).partitions.dropFirst(id.index).first
      let journal = try? log.topic(id.topic.journal).partitions.first
      if let error = own?.status.error ?? journal?.status.error { return .log(error) }
    }
    return nil
  }

  /// Switches projections to the current generations after a rebuild, by this process or another. Generations
  /// of another projection version are ignored. If a swap fails, the projection keeps its tables. Damaged tables are
  /// rebuilt first. Call it about every second: it also records the applied ranges,
  /// and in a cluster reads the decisions that an operator has made on another node.
  ///
  /// Throws if the current generations cannot be determined.
  public func adoptCurrentTables() async throws(EngineError) {
    await takeOverTables(retries: true)
    if !observesTables { _ = try await claimTables() }
    for service in running.withLock({ $0 }) {
      if log.replicated != nil { try await adoptDecisions(for: service) }
      let inUse = service.tables.storage.generation
      let current = try await currentGeneration(of: service)
      // Tables that are about to be replaced may contain events that an operator has given up.
      if current == inUse || current?.version != service.version { recordAppliedRanges(of: service) }
      guard let current, current.version == service.version else { continue }
      if service.tables.isObserved && observesTables {
        try await observe(current, of: service)
        continue
      }
      let lifeCycle = service.tables.lifeCycle
      if lifeCycle.withLock({ $0.isBackingOff(from: current, at: time.monotonic) }) { continue }
      do {
        try await advance(service, to: current)
      } catch {
        lifeCycle.withLock { $0.recordFailure(error, with: current, at: time.monotonic) }
        logger.warning(
          "switching to rebuilt read model failed",
          ["tables": .string(current.description), "cause": .error(error)])
      }
    }
  }

  /// Takes the next step in the life cycle of a projection's tables.
  private func advance(_ service: any RunningProjection, to current: Generation) async throws(EngineError) {
    let tables = service.tables
    let hasSuccessor = current != tables.storage.generation
    if !hasSuccessor { await tables.checkPositions() }
    let lifeCycle = tables.lifeCycle.withLock { $0 }
    var next: Generation
    switch lifeCycle.step(hasSuccessor: hasSuccessor) {
    case .stop: return
    case .keep:
      await publish(service)
      guard try await hasLossToFollow(service) else { return }
      next = try await followLoss(of: service)
    case .swap: next = current
    case .rebuild:
      next = try await rebuild(
        service.definition, from: service.source, on: tables.loop, because: lifeCycle.damage)
    }
    do { try await swap(service, for: next, .rebuilt) } catch let cause where cause.isBehindLog {
      // A history limit has deleted events since the build, so this generation can never catch up.
      next = try await rebuild(service.definition, from: service.source, on: tables.loop, because: cause)
      try await swap(service, for: next, .rebuilt)
    }
    await publish(service)
    logger.info("switched to rebuilt read model", ["tables": .string(next.description)])
  }

  /// Ends the transaction of a hung node on the tables of a partition, once another node waits for its locks.
  /// Every node calls this about once a second, since any node may hang.
  public func endSilentWriters() async throws(DatabaseError) {
    for service in running.withLock({ $0 }) where service.tables.isSpread {
      let store = service.tables.store
      if try await store.endSilentWriters(of: "varve_positions", after: Self.silenceMaximum) == 0 { continue }
      logger.warning("ended the transaction of a silent node", ["projection": .string(service.name.text)])
    }
  }

  private func adoptDecisions(for service: any RunningProjection) async throws(EngineError) {
    let hasStopped = service.lastErrors.values.contains { if case .stopped = $0 { true } else { false } }
    guard hasStopped || service.tables.isObserved else { return }
    try await decisions.update(from: log)
    for decision in decisions.skips(of: service.name) {
      service.tables.skips.add(decision.partition, decision.offset.value)
    }
  }

  /// Returns the current generation of a projection. Tables that were deleted while open are marked as
  /// damaged: they would go on working until the next restart, but no other reader could open them.
  private func currentGeneration(of service: any RunningProjection) async throws(EngineError) -> Generation? {
    let inUse = service.tables.storage.generation
    var failure: EngineError?
    do {
      if let current = try await readModels.current(of: service.name) { return current }
    } catch {
      failure = error
    }
    guard try await readModels.generations(of: service.name).contains(inUse) else {
      service.tables.lifeCycle.note(.database(.damaged(target: "\(inUse)", findings: ["it was deleted"])))
      return inUse
    }
    if let failure { throw failure }
    // In an emptied database, an interrupted rebuild may have taken the number of the deleted tables.
    return service.tables.lifeCycle.damage == nil ? nil : inUse
  }

  /// Records how much of the log is both applied and durable. After a failure the earlier record is still true.
  private func recordAppliedRanges(of service: any RunningProjection) {
    guard let topicID = service.tables.topicID else { return }
    do {
      for (partition, position) in service.tables.positions {
        guard let durable = log.durableEnd(of: partition) else { continue }
        var range = AppliedRange(topicID: topicID, end: min(position, durable.value))
        if let before = try readModels.appliedRange(of: service.name, in: partition),
          before.topicID == topicID
        {
          // The recorded end must not decrease: an earlier generation may have applied more events than the
          // current tables.
          range.end = max(range.end, before.end)
          range.offsetsGivenUp = before.offsetsGivenUp
        }
        try readModels.record(range, of: service.name, in: partition)
      }
    } catch {
      logger.warning(
        "recording applied range failed", ["projection": .string(service.name.text), "cause": .error(error)])
    }
  }

  /// Closes every projection after its queued commands.
  public func close() async throws(EngineError) {
    let services = running.withLock { running in
      defer { running = [] }
      return running
    }
    var failure: EngineError?
    for service in services {
      do { try await service.close() } catch { failure = failure ?? error }
      do {
        try await syncLog(service.tables.partitions)
      } catch {
        // The log reports its own failure, and the range ends at what it has synced.
        logger.debug("syncing log failed", ["cause": .error(error)])
      }
      recordAppliedRanges(of: service)
    }
    if let failure { throw failure }
  }
}

/// The tables of a projection and the source of its events, before its service has started.
public struct OpenTables: Sendable {
  let engine: ProjectionEngine
  let model: ActiveReadModel
  var source: any EventSource { engine.log.events }
}

extension Projection {
  public func start(_ tables: OpenTables) async -> ProjectionService<Self> {
    let engine = tables.engine
    let service = ProjectionService(
      self, tables: tables.model, source: tables.source,
      time: engine.time, logger: engine.logger, metrics: engine.metrics.counts(of: name))
    await service.start()
    return service
  }
}

extension Domain {
  public func start(
    _ tables: OpenTables, appendingTo appenders: [any PartitionAppender]
  ) async -> DomainService<Self> {
    let model = tables.model
    let source = tables.source
    let service = DomainService(
      self, tables: model, source: source, lastLoss: tables.engine.lastLoss(in: topic)
    ) {
      tables.engine.processors(of: self, appenders, source, model)
    }
    await service.start()
    return service
  }
}
