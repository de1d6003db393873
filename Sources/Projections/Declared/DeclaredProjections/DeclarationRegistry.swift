import Core
import Database
public import Declarations
import EventFields
public import EventLog
public import Observability
public import Projections
public import Publishing
public import Runtime

/// The declared projections of a node. It follows the declarations in the log, and runs a `DeclaredProjection` for each.
public final class DeclarationRegistry: TableRegistry {
  private struct State {
    var running: [ProjectionName: DeclaredProjection] = [:]
    /// The drops that this process has carried out.
    var dropped: [ProjectionName: DeclarationHistory.Entry] = [:]
    var failure: (any Error)?
    /// The end of the operators' decisions, for which stopped projections wait.
    var decisionsEnd: LogOffset?
    var isClosed = false
  }

  /// The limit with which a guarded topic is created. Its events come from end users, and are kept for ever.
  private static let guardedEventBytes = 16 << 10

  let context: DeclaredContext
  private let state = LockedValue(State())
  private let refreshing = AsyncMutex()
  let changing = AsyncMutex()

  public init(
    _ settings: DeclaredSettings, log: EventLog, engine: ProjectionEngine, on loop: EventLoop, logger: Logger,
    registry: MetricRegistry
  ) {
    context = DeclaredContext(
      settings, log: log, engine: engine, loop: loop, logger: logger, metrics: DeclaredMetrics(registry))
    context.owner.withLock { $0.registry = self }
    engine.declared.withLock {
      $0 = DeclaredStatuses { [weak self] in self?.projections.flatMap(\.partitionStatuses) ?? [] }
    }
    registry.gauge(
      "varve_projection_size_bytes", help: "Size of the tables of a declared projection.",
      labels: ["projection"]
    ) { [weak self] in
      (self?.projections ?? []).map { ([$0.name.text], Double($0.state.withLock { $0.sizeBytes })) }
    }
    registry.gauge(
      "varve_projection_owned_partitions",
      help: "Partitions of a declared projection that the node owns, if gateways divide the projections.",
      labels: ["projection"]
    ) { [weak self] in
      (settings.ownership == nil ? [] : self?.projections ?? []).map { projection in
        (
          [projection.name.text],
          Double((0..<(projection.live?.commit.divisions ?? 1)).count(where: projection.owns))
        )
      }
    }
    registry.gauge(
      "varve_projection_overdue_rows",
      help: "Rows of a timer or a call that have been due for more than 10 seconds.",
      labels: ["projection", "type"]
    ) { [weak self] in
      (self?.projections ?? []).flatMap { projection in
        projection.dueStatuses.map { ([projection.name.text, $0.type], Double($0.overdueRows)) }
      }
    }
  }

  public var history: DeclarationHistory { context.history.withLock { $0 } }
  public var projections: [DeclaredProjection] {
    state.withLock { $0.running.values.sorted { $0.name < $1.name } }
  }
  /// The error that keeps the node from following the declarations.
  public var failure: (any Error)? { state.withLock { $0.failure } }
  /// A message for each projection whose declaration or drop a repair has removed, by its name.
  public var losses: [String: String] {
    var messages: [String: String] = [:]
    for name in history.lostProjections(in: context.log) {
      messages[name.text] = "a repair has removed the declaration of \(name); apply its file again"
    }
    for name in history.entries.keys where self[name] == nil && history.hasLostDrop(of: name, in: context.log)
    {
      messages[name.text] = "a repair may have removed the drop of \(name); drop it again, or apply its file"
    }
    return messages
  }
  public var all: [any PublishedTables] { projections }

  public subscript(name: ProjectionName) -> DeclaredProjection? { state.withLock { $0.running[name] } }
  public func tables(named name: ProjectionName) -> (any PublishedTables)? { self[name] }

  /// The error at which this node's build of a projection has stopped; empty if there is none.
  public func buildFailure(of projection: String) -> String {
    let failure = ProjectionName(projection).flatMap { self[$0] }?.state.withLock { $0.candidate.failure }
    return failure.map { "\($0)" } ?? ""
  }

  // MARK: Following the log

  /// Opens the tables that exist, and compares them with the log. They catch up in the background.
  public func start() async {
    await refreshReportingFailure()
    await waitUntilOpen()
  }

  /// A new leader calls this again before clients append, since it has not compared the tables that it has observed with the log.
  public func waitUntilOpen() async {
    for projection in projections {
      projection.reconsider()
      _ = await projection.wait(atMost: .seconds(30)) {
        !$0.lifeCycle.delaysStart || $0.candidate.failure != nil
      }
    }
  }

  /// Follows the declarations and the operators' decisions until the task is cancelled. Call it on the loop.
  public func run() async {
    // The topics are created with their first events.
    let topics = context.loop.spawn { [context] in
      for await _ in context.log.topicChanges() { context.changes.increment() }
    }
    defer { topics.cancel() }
    let names = [DeclarationHistory.topicText, OperatorDecision.topic.text]
    while true {
      var watch = AppendWatch(context.changes)
      watch.add(names.compactMap { try? context.log.partition(PartitionID(TopicName($0), 0)) })
      await refreshReportingFailure()
      let pause = failure == nil ? AppendWatch.idleInterval : .seconds(1)
      do { try await watch.wait(on: context.loop, until: context.time.tick(in: pause)) } catch { return }
    }
  }

  /// Call it when the assignment of partitions has changed.
  public func noteOwnership() { context.changes.increment() }

  /// Samples the lag of the projections once a second while events arrive or wait, until the task is cancelled. The age of a lag
  /// counts from its first sample, which must not be that of a reader. Call it on the loop.
  public func sampleLags() async {
    while true {
      var watch = AppendWatch(context.changes)
      // The projection itself reports a topic that is deleted or damaged.
      watch.add(projections.flatMap { (try? $0.live?.state.revision.partitions(in: context.log)) ?? [] })
      let isBehind = projections.flatMap(\.partitionStatuses).contains { $0.lag?.events ?? 0 > 0 }
      do {
        try await context.time.sleep(until: context.time.tick(in: .seconds(1)))
        if isBehind { continue }
        try await watch.wait(on: context.loop, until: context.time.tick(in: AppendWatch.idleInterval))
      } catch {
        return
      }
    }
  }

  public func close() async {
    await refreshing.lock()
    defer { refreshing.unlock() }
    state.withLock { $0.isClosed = true }
    for projection in projections { await projection.close() }
  }

  func refreshReportingFailure() async {
    do {
      try await refresh()
      try await correctGuards()
      state.withLock { $0.failure = nil }
    } catch {
      guard !Task.isCancelled, state.withLock({ exchange(&$0.failure, with: error) == nil }) else { return }
      context.logger.error("following declarations failed", ["cause": .error(error)])
    }
  }

  /// Starts, changes and ends projections according to the log.
  public func refresh() async throws {
    await refreshing.lock()
    defer { refreshing.unlock() }
    if state.withLock({ $0.isClosed }) { throw EngineError.closed }
    var history = history
    try await history.update(from: context.log.events)
    let hasGrown = history.next != self.history.next
    let decisionsEnd = try? context.log.partition(PartitionID(OperatorDecision.topic, 0)).extent().end
    let hasDecisions = state.withLock { exchange(&$0.decisionsEnd, with: decisionsEnd) } != decisionsEnd
    defer { if hasGrown || hasDecisions { context.changes.increment() } }
    if hasGrown && !context.log.acceptsAppends {
      // A follower may get a declaration before the topics that it reads. Without a leader, the projection waits for them itself.
      try? await context.log.confirmSettings()
    }
    context.history.withLock { $0 = history }
    if !history.entries.isEmpty { try await context.engine.decisions.update(from: context.log) }
    // A drop that fails must not delay the others.
    for (name, entry) in history.entries.sorted(by: { !$0.value.isDropped && $1.value.isDropped }) {
      if let running = self[name] {
        if !entry.isDropped,
          running.state.withLock({ $0.entry.revisions[0].number }) == entry.revisions[0].number
        {
          running.declare(entry)
          continue
        }
        state.withLock { $0.running[name] = nil }
        await running.close(isDropped: entry.isDropped)
      }
      if context.settings.compiledProjections.contains(name) {
        if entry.isDropped { continue }
        throw DeclaredProjectionError(
          "this release has a projection \(name) of its own", hint: "drop the declared one")
      } else if entry.isDropped {
        // The tables may belong to a later declaration that was lost.
        if entry.lostRecords == 0 { try await clear(entry) }
      } else if !history.hasLostDrop(of: name, in: context.log) {
        let started = DeclaredProjection(entry, context)
        state.withLock { $0.running[name] = started }
      }
    }
  }

  /// Removes what a dropped projection has left on this node.
  private func clear(_ entry: DeclarationHistory.Entry) async throws {
    let name = entry.latest.name
    let log = context.log
    let models = context.models
    guard state.withLock({ $0.dropped[name] != entry }), try await context.engine.claimTables() else {
      return
    }
    try await log.release(try ProjectionMaintenance.consumer(of: name))
    try await log.release(try DeadLetterSender.consumer(of: name))
    for topic in Set(try entry.revisions.map(\.orderTopic) + [LetterPositions.topic(of: name)])
    where log.acceptsAppends && log.hasTopic(topic) {
      try await log.deleteTopic(topic)
    }
    if entry.drop?.deletesTables == true, try await !models.generations(of: name).isEmpty {
      try models.snapshotStore?.removeCopies(of: name)
      try await models.unpublish(name)
      try await models.clearCurrent(of: name)
      for generation in try await models.generations(of: name) { try await models.drop(generation) }
    }
    state.withLock { $0.dropped[name] = entry }
  }

  // MARK: Changing the declarations

  /// Checks a declaration against the log, and returns what applying it would do.
  public func plan(_ declaration: Declaration, _ options: DeclarationPlan.Options) async throws
    -> DeclarationPlan
  {
    try await refresh()
    let lost = try await lostRevision(of: declaration.name)
    var external: [Varve_Declarations_V1_Source] = []
    for topic in declaration.topics.compactMap(context.log.externalTopic) {
      external.append(try await topic.source())
    }
    return try await context.loop.pool.perform(whenFull: .wait, refusal: { $0 as any Error }) {
      [self, external] in
      try requireNoNewReservedSource(in: declaration)
      if declaration.errorPolicy.deadLetters != nil {
        try requireNoReservedSource(ofLettersFrom: declaration.topics)
      }
      return try DeclarationPlan(
        declaration, options, running: self[declaration.name], lost: lost, external: external, context)
    }
  }

  /// Replays the log as a plan would, into temporary tables, and returns the differences from the tables in use.
  public func changes(of plan: DeclarationPlan) async throws -> RowChanges? {
    let live = self[plan.declaration.name]?.live
    let counter = DueCounter(plan.declaration, at: context.time.wall.milliseconds)
    var changes = RowChanges(projection: plan.declaration.name.text)
    switch plan.action {
    case .none: return nil
    case .update:
      changes.due = try await counter.newRows(in: live?.store, beside: live)
      if changes.due.isEmpty { return nil }
    case .create, .rebuild:
      var due: [String: Int] = [:]
      changes = try await Trial(try plan.revision(by: "", context), beside: live, context).changes {
        due = try await counter.newRows(in: $0, beside: live)
      }
      changes.due = due
    }
    if plan.changeOfGuard != nil || !changes.due.isEmpty { changes.needsConsent = true }
    return changes
  }

  /// A new timer or call may find rows from long ago. Unchanged ones cannot, since no row changes without consent.
  private func requireNothingNewlyDue(by plan: DeclarationPlan) async throws {
    let known = self[plan.declaration.name]?.live?.declaration.dueWork.map(\.fingerprint) ?? []
    guard !plan.options.acceptsChanges, !plan.options.rebuilds,
      plan.declaration.dueWork.contains(where: { !known.contains($0.fingerprint) }),
      let rows = try await changes(of: plan)?.dueRows, !rows.isEmpty
    else { return }
    throw RevisionWithdrawn(reason: rows.joined(separator: ", and "))
  }

  /// Allows the calls of a projection after a restore. Returns false if they have not been waiting.
  public func resumeCalls(of projection: DeclaredProjection, by actor: String) async throws -> Bool {
    await changing.lock()
    defer { changing.unlock() }
    try await refresh()
    let revision = projection.entry.active ?? projection.entry.latest
    guard history.pausesCalls(of: revision, in: context.log) else { return false }
    let topic = try context.log.topic(revision.topics[0])
    var event = CallsResumed()
    event.projection = projection.name.text
    event.topicID = topic.id.description
    event.timeline = topic.timeline.id.value
    event.actor = actor
    try await append([try event.record(of: projection.name)])
    return true
  }

  /// The revision that the tables of a projection have, if a repair has removed it from the log.
  private func lostRevision(of name: ProjectionName) async throws -> Revision? {
    let entry = history.entries[name]
    let models = context.models
    guard entry?.lostRecords ?? history.lostRecords > 0, self[name]?.live == nil,
      !context.settings.compiledProjections.contains(name)
    else { return nil }
    do {
      guard let generation = try await models.current(of: name) else { return nil }
      let revision = try await models.read(generation, on: context.loop) {
        try await TablesState.read(from: $0)?.revision
      }
      return revision?.number ?? 0 > entry?.latest.number ?? 0 ? revision : nil
    } catch let error where error.showsDamage {
      return nil
    }
  }

  /// Stores a declaration, unless the projection was changed since the plan was made. Its tables follow in the background.
  public func apply(_ plan: DeclarationPlan, by actor: String) async throws -> Revision {
    if plan.action == .none, let previous = plan.previous { return previous.latest }
    if let reason = plan.changeOfGuard, !plan.options.acceptsChanges {
      throw RevisionWithdrawn(reason: reason)
    }
    try await requireNothingNewlyDue(by: plan)
    let declaration = plan.declaration
    let log = context.log
    await changing.lock()
    defer { changing.unlock() }
    let previous = try await self.plan(declaration, plan.options).previous
    guard previous?.revisions == plan.previous?.revisions, previous?.drop == plan.previous?.drop else {
      throw DeclaredProjectionError(
        "\(declaration.name) was changed by another request meanwhile",
        hint: "see `varve projections show \(declaration.name) --history`")
    }
    if let erasure = history.proposal,
      erasure.projections.contains(declaration.name.text)
        || erasure.topics(in: log).contains(where: { declaration.topics.contains($0.name) })
    {
      throw DeclaredProjectionError(
        "an erasure is building new tables for \(declaration.name) or from its topics",
        hint: "try again when the erasure has finished; `varve projections list` shows the build")
    }
    for relation in declaration.schema.relations {
      guard let filters = declaration.schema.changes[relation.name] else { continue }
      do {
        _ = try await ChangeTopic(
          of: relation, by: filters, in: declaration.name, from: declaration.topics, log: log)
      } catch let
        error as ChangeTopicError
      {
        throw DeclaredProjectionError("\(error)")
      }
    }
    var complete = log.topicDefaults
    complete.cleanup = .delete
    complete.retentionAge = nil
    complete.retentionBytes = nil
    if let partitioning = declaration.partitioning { complete.partitions = partitioning.count }
    if declaration.guardedTopic != nil {
      complete.partitions = declaration.partitioning?.count ?? 1
      complete.timestampType = .createTime
      complete.recordBytesMaximum = min(complete.recordBytesMaximum, Self.guardedEventBytes)
    }
    for topic in plan.missingTopics { try await log.addTopic(topic, complete) }
    if let topic = declaration.guardedTopic { try await log.setGuard(of: topic, to: declaration.name.text) }
    let revision = try plan.revision(by: actor, context)
    // The running projection would remove the positions below, until it knows the new revision.
    let running = self[declaration.name]
    await running?.sending.lock()
    defer { running?.sending.unlock() }
    if declaration.errorPolicy.deadLetters != nil {
      // Events of the past get no dead letters.
      var sent = try await LetterPositions(
        of: revision, in: log,
        isNew: running?.live?.declaration.errorPolicy.deadLetters == nil
          && previous?.latest.event.deadLetters.isEmpty != false)
      let stopped = plan.action == .update ? running?.live?.state.positions : nil
      let missing = try (stopped ?? revision.ends(in: log)).filter { sent[$0.key] == nil }
      try await sent.commit(missing)
    }
    try await append([try revision.event.record(of: declaration.name)]) {
      try plan.requireLastingSources(in: log)
    }
    return revision
  }

  /// Stores the activation or the withdrawal of a candidate, unless its life cycle has moved on.
  func record(_ step: ProjectionLifeCycle.Step, of projection: DeclaredProjection) async throws {
    await changing.lock()
    defer { changing.unlock() }
    try await refresh()
    let state = projection.state.withLock { $0 }
    guard state.running?.step == step else { return }
    var records: [Record] = []
    if step == .withdraw {
      var event = CandidateWithdrawn()
      event.projection = projection.name.text
      event.reason = state.refusal
      records = [try event.record(of: projection.name)]
    } else {
      if state.entry.awaitsErasure, let erasure = history.proposal { records = [try erasure.record()] }
      var event = RevisionActivated()
      event.projection = projection.name.text
      event.revision = state.entry.latest.event.revision
      if let end = try state.entry.active?.guardedEnd(in: context.log) { event.guardedEnd = end }
      let ends = try state.entry.latest.guardedPartitions(in: context.log).map(\.nextOffset.value)
      if let first = ends.first { event.firstDecision = first }
      event.furtherFirstDecisions = Array(ends.dropFirst())
      records.append(try event.record(of: projection.name))
    }
    try await append(records)
    if step == .withdraw {
      projection.counts.logger.warning("candidate withdrawn", ["cause": .string(state.refusal)])
    }
    try await setGuards()
  }

  /// Gives the topics the guards that the declarations call for.
  public func correctGuards() async throws {
    guard context.log.acceptsAppends, !wrongGuards.isEmpty else { return }
    await changing.lock()
    defer { changing.unlock() }
    try await refresh()
    try await setGuards()
  }

  /// A topic is guarded for as long as the revision in use, or a later one that may still come into use, says so.
  private var wrongGuards: [(topic: TopicName, projection: String?)] {
    let history = history
    var guards: [TopicName: String] = [:]
    for (name, entry) in history.entries where !entry.isDropped {
      for revision in entry.revisions
      where revision.guardedFrom != nil && [entry.activated, entry.latest.number].contains(revision.number) {
        guards[revision.topics[0]] = name.text
      }
    }
    // A repair that removes a declaration must not open its topic.
    func isInDoubt(_ name: String?) -> Bool {
      name.flatMap { ProjectionName($0) }.map { history.entries[$0]?.lostRecords ?? history.lostRecords > 0 }
        ?? false
    }
    return context.log.topics.filter {
      $0.settings.guardedBy != guards[$0.name] && !isInDoubt($0.settings.guardedBy)
    }.map { ($0.name, guards[$0.name]) }
  }

  /// Call it with the lock for changes.
  private func setGuards() async throws {
    guard context.knowsAllDeclarations else { return }
    for (topic, projection) in wrongGuards { try await context.log.setGuard(of: topic, to: projection) }
  }

  /// Ends a projection. It may be repeated for one that has ended, to delete what was kept.
  public func drop(_ name: ProjectionName, deletesTables: Bool, deletesTopics: Bool, by actor: String)
    async throws
  {
    await changing.lock()
    defer { changing.unlock() }
    let topics = deletesTopics ? try await context.log.changeTopics(of: name).map(\.partition.id.topic) : []
    let published = try (self[name]?.schema.changes ?? [:]).keys.map {
      try ChangeTopic.name(of: $0, in: name)
    }
    try history.requireNoReader(of: topics + published, from: name)
    try await passOnSources(of: topics, in: name)
    if let spreader = self[name].map(ProjectionSpreader.init) {
      try await spreader.takeBack()
      try await spreader.fenceOwners()
    }
    var event = ProjectionDropped()
    event.projection = name.text
    event.actor = actor
    event.deletesTables = deletesTables
    if let entry = history.entries[name], !entry.isDropped {
      event.guardedEnd = try (entry.active ?? entry.latest).guardedEnd(in: context.log) ?? 0
    }
    // Readers in PostgreSQL can block this, and the projection then has to go on.
    if deletesTables, try await context.engine.claimTables() { try await context.models.unpublish(name) }
    try await append([try event.record(of: name)])
    try await setGuards()
    for topic in topics { try await context.log.deleteTopic(topic) }
  }

  /// Copies the rejected events of a projection to a topic that lacks them, and returns how many of them it has then.
  public func sendRejected(of projection: DeclaredProjection, to topic: TopicName) async throws -> Int {
    guard let tables = projection.live else {
      throw DeclaredProjectionError("\(projection.name) has no tables yet")
    }
    try context.requireWritable(topic)
    try requireNoReservedSource(ofLettersFrom: tables.state.revision.topics)
    if tables.state.revision.topics.contains(topic) {
      throw DeclaredProjectionError(
        "\(projection.name) reads \(topic), and would reject the events again", hint: "choose another topic")
    }
    try await recordLetters(of: projection.name, in: topic)
    await projection.sending.lock()
    defer { projection.sending.unlock() }
    return try await DeadLetterSender(projection: projection.name, topic: topic, log: context.log).sendAll(
      of: tables)
  }

  /// An erasure has to find the copies.
  private func recordLetters(of name: ProjectionName, in topic: TopicName) async throws {
    await changing.lock()
    defer { changing.unlock() }
    if history.letterTopics[name]?.contains(topic.text) == true { return }
    var event = RejectsCopied()
    event.projection = name.text
    event.topic = topic.text
    try await append([try event.record(of: name)])
  }

  /// - Parameter check: no topic changes between this check and the append.
  func append(_ records: [Record], after check: () throws -> Void = {}) async throws {
    var records = records
    for index in records.indices { records[index].add(Provenance.current) }
    var settings = TopicSettings()
    // A declaration contains the descriptors of its events.
    settings.recordBytesMaximum = 3 << 20
    let topic = try await context.log.topic(try DeclarationHistory.partition.topic, creating: settings)
    try await context.log.withLock { () throws(LogError) in
      await Result<Void, any Error> {
        try check()
        try await topic.partitions[0].append(records, AppendOptions(expectedNext: history.next))
      }
    }.get()
    try await refresh()
  }
}

extension EventLog {
  /// Removes the positions of a consumer that this node may remove.
  func release(_ consumer: ConsumerName, except topics: [TopicName] = []) async throws {
    for position in consumers where position.name == consumer && !topics.contains(position.partition.topic) {
      if acceptsAppends || position.kind == .snapshot {
        try await removeConsumer(consumer, position.partition)
      }
    }
  }
}

// MARK: Sources

/// Rights on tables and change topics follow from their sources, so rows must never outlive or escape the record of those.
extension DeclarationRegistry {
  /// The topics from which a projection may have rows: in the tables in use, in a build, or in tables that a drop has kept.
  public func sources(of name: ProjectionName) -> [TopicName] {
    history.sources(of: name, inUse: self[name]?.live?.state.revision)
  }

  public func changeTopics(of name: ProjectionName) -> [TopicName] {
    context.log.topics.filter {
      $0.settings.changeSources != nil && $0.name.text.hasPrefix("\(TopicName.changesPrefix)\(name).")
    }.map(\.name)
  }

  /// Grants on a name, and the projections that read its changes, were checked against its sources at that time. So a name never gains
  /// a reserved source, not even after a drop.
  private func requireNoNewReservedSource(in declaration: Declaration) throws {
    let name = declaration.name
    let log = context.log
    // A real change topic could take the place of such a topic later.
    for topic in declaration.topics where log.hasTopic(topic) && log.changeSources(of: topic.text) == nil {
      guard topic.text.hasPrefix(TopicName.changesPrefix), topic.text.split(separator: ".").count > 2 else {
        continue
      }
      throw DeclaredProjectionError(
        "\(topic) is named like the changes of a table, but is not",
        hint: "copy its events to a topic with another name")
    }
    guard let latest = history.entries[name]?.latest else { return }
    let known = origins(of: latest.topics + (self[name]?.topics ?? []))
    let gained = origins(of: declaration.topics).filter {
      !known.contains($0) || context.isReserved($0, since: latest)
    }
    if let topic = gained.sorted().first(where: context.settings.reserved.contains(topic:)) {
      throw DeclaredProjectionError(
        "\(name) cannot begin to read the reserved topic \(topic), because its readers would get that data too",
        hint: "give the file a new name")
    }
  }

  /// Dead letters go to an ordinary topic, which a right on all topics opens.
  private func requireNoReservedSource(ofLettersFrom topics: [TopicName]) throws {
    guard let topic = origins(of: topics).sorted().first(where: context.settings.reserved.contains(topic:))
    else { return }
    throw DeclaredProjectionError(
      "dead letters would copy data of the reserved topic \(topic) to an ordinary one",
      hint: "use `@errors skip`; `varve projections rejects` lists the offsets")
  }

  func passOnSources(of deleted: [TopicName], in name: ProjectionName) async throws {
    try await history.passOnSources(of: deleted, in: context.log) { $0 == name ? [] : sources(of: $0) }
  }

  /// The topics with all from which they were computed.
  private func origins(of topics: [TopicName]) -> Set<String> {
    var pending = topics.map(\.text)
    var found = Set<String>()
    while let topic = pending.popLast() {
      if found.insert(topic).inserted { pending += context.log.changeSources(of: topic) ?? [] }
    }
    return found
  }
}

extension DeclarationHistory {
  /// - Parameter inUse: nil if the tables may be those of any revision.
  public func sources(of name: ProjectionName, inUse: Revision? = nil) -> [TopicName] {
    guard let entry = entries[name], entry.drop?.deletesTables != true else { return [] }
    return inUse.map { $0.topics + entry.latest.topics } ?? entry.revisions.flatMap(\.topics)
  }

  /// Prepares the deletion of change topics: those that were computed from them inherit their sources.
  public func passOnSources(
    of deleted: [TopicName], in log: EventLog, sources: (ProjectionName) -> [TopicName]
  ) async throws {
    for reader in entries.keys.sorted() {
      guard let topic = sources(reader).first(where: deleted.contains) else { continue }
      throw DeclaredProjectionError(
        "\(reader) has tables that were computed from \(topic)", hint: "drop \(reader) with --tables first")
    }
    let names = Set(deleted.map(\.text))
    let inherited = Set(names.flatMap { log.changeSources(of: $0) ?? [] })
    for topic in log.topics where !names.isDisjoint(with: topic.settings.changeSources ?? []) {
      _ = try await log.alterTopic(topic.name) {
        $0.changeSources = inherited.union($0.changeSources ?? []).subtracting(names).sorted()
      }
    }
  }
}
