import Core
public import Database
import Declarations
public import EventLog
import Observability
public import Projections
public import Publishing
import Runtime

/// A running declared projection: the driver of `ProjectionLifeCycle`.
///
/// One task takes the steps of the life cycle, and starts and stops the task that applies events to the tables in use. The steps
/// that concern a candidate are in `Candidate`, and `ProjectionMaintenance` has the work that recurs.
public final class DeclaredProjection: Sendable {
  typealias Step = ProjectionLifeCycle.Step

  /// A task with the tables that it writes, and the error that has stopped it.
  struct Side {
    var tables: OpenGeneration?
    var failure: (any Error)?
    var task: Task<Void, Never>?
  }

  struct State {
    var entry: DeclarationHistory.Entry
    var lifeCycle = ProjectionLifeCycle(.init())
    /// The tables in use.
    var live = Side()
    /// The task that takes the steps. It has no tables if the candidate is a revision in place.
    var candidate = Side()
    var maintenance = Side()
    var snapshots = Side()
    /// The task that runs the timers and calls.
    var dueWork = Side()
    /// On the leader, the tasks that give the projection to other nodes, and that follow the progress of those nodes.
    var spreading = Side()
    var observing = Side()
    /// The time until which the leader keeps the projection.
    var keptUntil = MonotonicInstant(nanoseconds: 0)
    /// The readers that wait for the tables to reach a position.
    var waitingReaders = 0
    /// By the type of the events. Only the owner has any.
    var dueStatuses: [String: DueStatus] = [:]
    /// The step that is being taken; nil once the life cycle no longer wants the step.
    var running: (step: Step, task: Task<Void, Never>)?
    /// The step whose error is in `candidate.failure`.
    var failedStep: Step?
    /// The time until the next attempt, and the operators' decisions that the failed attempt has known.
    var pause = Duration.zero
    var knownDecisions: [OperatorDecision] = []
    /// The changes for which the candidate is withdrawn.
    var refusal = ""
    /// The erasure whose other projections are ready, so that this projection's guard may record the erasure.
    var releasedErasure: Int64?
    var buildStart: (time: MonotonicInstant, positions: Positions)?
    /// The revision with which the tables in use have last worked.
    var runningRevision = 0
    /// On a follower with shared tables, the error at which the leader's build has stopped.
    var leaderFailure: DeclaredProjectionError?
    var holdsLog = true
    /// The last error that has kept the guard from writing. The tables have not stopped, since the log lacks those events.
    var guardFailure: (error: any Error, time: MonotonicInstant)?
    var sizeBytes = 0
    var lags: [PartitionID: LagTracker] = [:]
    var lagCheck: (time: MonotonicInstant, isBehind: Bool)?
    var changes: Int64 = 0

    /// True unless the tables in use work, and have the latest revision.
    var mayNeedBuild: Bool { live.failure != nil || served?.state.revision.number != entry.latest.number }
    /// The error at which the build has stopped, on this node or on the leader.
    var buildFailure: (any Error)? { candidate.failure ?? (mayNeedBuild ? leaderFailure : nil) }

    /// The tables in use, unless their rows are wrong or their revision has been replaced: its views may show rows that are hidden now.
    var served: OpenGeneration? {
      live.tables.flatMap {
        $0.hasWrongRows || entry.isReplaced($0.state.revision, by: entry.activated) ? nil : $0
      }
    }

    func facts(isOwner: Bool) -> ProjectionLifeCycle.Facts {
      var facts = ProjectionLifeCycle.Facts()
      facts.active = entry.activated
      facts.latest = entry.latest.number
      facts.needsConsent = entry.needsConsent
      facts.isHeld = entry.awaitsErasure && releasedErasure != entry.latest.event.erasureID
      facts.isOwner = isOwner
      facts.tables = live.tables.flatMap { $0.isDamaged ? nil : $0.state.revision.number }
      return facts
    }
  }

  public let name: ProjectionName
  let context: DeclaredContext
  let state: LockedValue<State>
  let sending = AsyncMutex()
  /// Held while the leader spreads the projection, or takes it back.
  let assigning = AsyncMutex()
  /// Counts the readers that have begun to wait for a commit.
  let demand = ChangeCounter()
  let appends: PendingAppends
  let budgets: LockedValue<CallerBudgets>
  /// Nil with PostgreSQL.
  let snapshots: TablesSnapshots?
  let counts: DeclaredCounts
  /// Its position counts the changes of `state` and the commits.
  private let notifier: PositionNotifier

  var live: OpenGeneration? { state.withLock { $0.live.tables } }
  var entry: DeclarationHistory.Entry { state.withLock { $0.entry } }

  init(_ entry: DeclarationHistory.Entry, _ context: DeclaredContext) {
    name = entry.latest.name
    self.context = context
    state = LockedValue(State(entry: entry))
    counts = DeclaredCounts(of: name, context)
    snapshots = TablesSnapshots(of: name, context)
    appends = PendingAppends(on: context.loop)
    budgets = LockedValue(CallerBudgets(bytesPerDay: context.settings.callerBytesPerDay))
    notifier = PositionNotifier(0, time: context.time)
    let maintenance = ProjectionMaintenance(projection: self)
    reconsider {
      $0.candidate.task = context.loop.spawn { [self] in await drive() }
      $0.maintenance.task = context.loop.spawn { [self] in await retry(\.maintenance, maintenance.run) }
      $0.snapshots.task = context.loop.spawn { [self] in await retry(\.snapshots, maintenance.keepSnapshots) }
      if context.settings.ownership != nil {
        $0.spreading.task = context.loop.spawn { [self] in
          await retry(\.spreading, ProjectionSpreader(projection: self).run)
        }
        $0.observing.task = context.loop.spawn { [self] in
          await retry(\.observing, TablesObserver(projection: self).followOwners)
        }
      }
      guard context.settings.runsDueWork else { return }
      $0.dueWork.task = context.loop.spawn { [self] in await DueWorker.runAll(of: self) }
    }
  }

  /// Takes the present state of the declarations, and of this node's role.
  func declare(_ entry: DeclarationHistory.Entry) {
    reconsider { state in
      if state.entry.latest.number != entry.latest.number {
        state.candidate.failure = nil
        state.leaderFailure = nil
      }
      state.entry = entry
    }
  }

  func close(isDropped: Bool = false) async {
    reconsider { $0.lifeCycle.close() }
    for side in [\State.dueWork, \.spreading, \.observing, \.maintenance, \.snapshots, \.candidate, \.live] {
      await endTask(side)
    }
    if isDropped, let live {
      do {
        try await ProjectionMaintenance(projection: self).sendDeadLetters(
          of: live, holdsLog: state.withLock { $0.holdsLog }, commitsAlways: false)
      } catch {
        counts.logger.error("projection maintenance failed", ["cause": .error(error)])
      }
    }
    notifier.close()
    for side in [\State.candidate, \.live] {
      await context.close(state.withLock { $0[keyPath: side].tables.take() })
    }
  }

  // MARK: State

  func update(_ change: (inout State) -> Void = { _ in }) {
    let (count, isReplaced) = state.withLock { state in
      let tables = state.live.tables
      change(&state)
      state.changes += 1
      return (state.changes, state.live.tables !== tables)
    }
    notifier.advance(to: count)
    if isReplaced { context.changes.increment() }
  }

  /// Like `update`, for a change that concerns the life cycle. A step that is no longer wanted is cancelled.
  func reconsider(_ change: (inout State) -> Void = { _ in }) {
    let isOwner = context.log.acceptsAppends
    var abandoned: Task<Void, Never>?
    update { state in
      change(&state)
      state.lifeCycle.update(state.facts(isOwner: isOwner))
      if state.lifeCycle.isClosed || state.running?.step != state.lifeCycle.step {
        abandoned = state.running.take()?.task
      }
    }
    abandoned?.cancel()
  }

  /// Returns false if the condition does not hold in time, or if the task is cancelled.
  func wait(atMost timeout: Duration, until condition: (State) -> Bool) async -> Bool {
    let deadline = context.time.monotonic.advanced(by: timeout)
    while true {
      let current = state.withLock { $0 }
      let now = context.time.monotonic
      if condition(current) { return true }
      guard now < deadline, await notifier.wait(for: current.changes + 1, timeout: deadline.since(now)) else {
        return false
      }
    }
  }

  func wait(until condition: (State) -> Bool) async throws(CancellationError) {
    while await !wait(atMost: .seconds(3600), until: condition) {
      if Task.isCancelled { throw CancellationError() }
    }
  }

  /// Has the tables in use rebuilt if an error shows them to be damaged, or if only a snapshot can bring them up to the log.
  func noteDamage(_ error: any Error) {
    guard let live else { return }
    let isLeftBehind =
      error is DeclaredProjectionError
      && snapshots?.isNeeded(from: live.state.positions, of: live.state.revision) == true
    guard error.showsDamage || isLeftBehind else { return }
    if live.mark(error.showsDivergence ? .wrongRows : .incomplete) {
      counts.logger.warning("rebuilding damaged read model", ["cause": .error(error)])
    }
    reconsider()
  }

  // MARK: Steps

  private func drive() async {
    while case let lifeCycle = state.withLock({ $0.lifeCycle }), !lifeCycle.isClosed {
      if lifeCycle.isPaused { await stopApplying() } else { startApplying() }
      let step = lifeCycle.step
      let task = state.withLock { state in
        guard !state.lifeCycle.isClosed, state.lifeCycle.step == step,
          state.lifeCycle.isPaused == lifeCycle.isPaused
        else { return Task<Void, Never>?.none }
        state.running = (step, context.loop.spawn { [self] in await take(step) })
        return state.running?.task
      }
      await task?.value
    }
  }

  private func take(_ step: Step) async {
    let began = context.time.monotonic
    let decisions = context.decisions(about: name)
    let result = await Result<ProjectionLifeCycle.Outcome, any Error> { try await perform(step) }
    var isNew = false
    reconsider { state in
      guard state.running.take() != nil else { return }
      switch result {
      case .success(let outcome):
        state.lifeCycle.complete(outcome)
        if step == state.failedStep || step == .install || step == .tidy { state.candidate.failure = nil }
      case .failure(let error):
        state.lifeCycle.complete(error.isStop ? .impossible : .failed)
        guard state.lifeCycle.step == .backOff else { return }
        isNew = state.candidate.failure.map { "\($0)" } != "\(error)"
        state.pause = pause(
          after: error, following: state.candidate.failure == nil ? nil : state.pause, since: began)
        // Each attempt fills the disk for a moment.
        if error.isOutOfSpace && state.served != nil { state.pause = .seconds(300) }
        state.knownDecisions = decisions
        state.candidate.failure = error
        state.failedStep = step
      }
    }
    if case .failure(let error) = result, isNew { report(error, as: "projection stopped") }
  }

  private func perform(_ step: Step) async throws -> ProjectionLifeCycle.Outcome {
    switch step {
    case .observe: try await TablesObserver(projection: self).run()
    case .open: try await openTables()
    case .build(let number): try await Candidate(number, of: self).build()
    case .follow: try await builtCandidate().follow()
    case .approach(let compares): return try await builtCandidate().approach(comparing: compares)
    case .finish(let compares): return try await builtCandidate().finish(comparing: compares)
    case .publish: try await builtCandidate().publish()
    case .activate, .withdraw: try await record(step)
    case .install: try await builtCandidate().install()
    case .tidy: try await tidy()
    case .backOff: try await backOff()
    case .rest: try await wait { _ in false }
    }
    return .done
  }

  private func builtCandidate() throws -> Candidate {
    guard let number = state.withLock({ $0.lifeCycle.builtRevision }) else { throw CancellationError() }
    return try Candidate(number, of: self)
  }

  /// Clears the error of the running step, which has made progress.
  func noteProgress() {
    guard state.withLock({ $0.candidate.failure != nil && $0.failedStep == $0.running?.step }) else { return }
    update { $0.candidate.failure = nil }
  }

  /// The registry may be waiting for this task with its lock held, as in a drop. So another task appends the event.
  private func record(_ step: Step) async throws {
    guard let registry = context.owner.withLock({ $0.registry }) else { throw EngineError.closed }
    let outcome = LockedValue<Result<Void, any Error>?>(nil)
    context.loop.spawn { [self] in
      let result = await Result<Void, any Error> { try await registry.record(step, of: self) }
      outcome.withLock { $0 = result }
      update()
    }
    try await wait { _ in outcome.withLock { $0 != nil } }
    try outcome.withLock { $0 }?.get()
  }

  private func tidy() async throws {
    await stopComparing()
    try await publishTablesInUse()
    try await dropCandidates(keeping: nil)
    try await intactTablesInUse?.undoPreparation()
    try await intactTablesInUse?.createMissingIndexes(onProgress: noteProgress)
  }

  private var intactTablesInUse: OpenGeneration? {
    state.withLock { $0.served }.flatMap { $0.isDamaged ? nil : $0 }
  }

  func publishTablesInUse() async throws {
    guard let tables = intactTablesInUse else { return }
    try await context.models.publish(
      tables.generation, tables.declaration.schema.relations, in: tables.store, at: context.time.wall)
  }

  /// Deletes unfinished generations, and returns the one of a revision that is to be resumed.
  @discardableResult
  func dropCandidates(keeping target: Revision?) async throws -> Generation? {
    let abandoned = state.withLock { $0.candidate.tables.take() }
    await context.close(abandoned)
    let current = try await context.models.current(of: name)
    let newer = try await context.models.generations(of: name).filter { $0.number > current?.number ?? 0 }
    let kept = newer.last { $0.version == target?.number }
    // If the record of the current generation was lost, any of the others may be the only copy of some rows.
    for generation in newer
    where generation != kept && (current != nil || generation == abandoned?.generation) {
      try await context.models.drop(generation)
    }
    return kept
  }

  // MARK: Opening

  func open(_ generation: Generation, creating revision: Revision? = nil) async throws -> OpenGeneration {
    let tables = try await OpenGeneration(generation, creating: revision, context) { self.update() }
    do { try await tables.checkForLoss(in: context.log) } catch {
      await context.close(tables)
      throw error
    }
    return tables
  }

  private func openTables() async throws {
    if live?.isObserved != true, try await wasRestored() {
      await context.close(state.withLock { $0.candidate.tables.take() })
      await replaceTables(by: nil)
    }
    if live?.isObserved == false { return }
    do {
      await replaceTables(by: try await openCurrent())
    } catch let error where error.showsDamage {
      counts.logger.warning("rebuilding damaged read model", ["cause": .error(error)])
      if case EngineError.damagedCatalogue = error { try await context.models.clearCurrent(of: name) }
      await replaceTables(by: nil)
    }
  }

  private func openCurrent() async throws -> OpenGeneration? {
    guard let generation = try await context.models.current(of: name) else { return nil }
    let tables = try await open(generation)
    let entry = entry
    let revision = tables.state.revision
    if entry.revisions.contains(revision) { return tables }
    await context.close(tables)
    if entry.lostRecords > 0 && revision.number > entry.latest.number {
      throw entry.removal(of: revision.number)
    }
    // The tables of a dropped projection of the same name are not continued.
    return nil
  }

  /// True if a database server has taken back commits or a swap, as it does in a restore.
  func wasRestored() async throws -> Bool {
    guard snapshots == nil else { return false }
    let (live, stopped) = state.withLock {
      ($0.live.tables, $0.candidate.failure == nil ? nil : $0.candidate.tables)
    }
    for case let tables? in [live, stopped] where try await tables.hasLostCommits() { return true }
    guard let live else { return false }
    return try await context.models.current(of: name) != live.generation
  }

  // MARK: The tables in use

  func replaceTables(by tables: OpenGeneration?) async {
    await stopApplying()
    var former: OpenGeneration?
    update { state in
      former = exchange(&state.live.tables, with: tables)
      if state.candidate.tables === tables { state.candidate.tables = nil }
      state.live.failure = nil
      state.runningRevision = 0
    }
    if former !== tables { await context.close(former) }
  }

  func startApplying() {
    state.withLock { state in
      guard state.live.task == nil, let tables = state.served,
        !tables.isObserved || context.settings.ownership != nil
      else { return }
      state.live.task = tables.store.loop.spawn { [self] in
        await retry(\.live, TablesOwner(projection: self, tables: tables).run)
      }
    }
  }

  private func stopApplying() async { await endTask(\.live) }

  /// Has the tables in use note the keys of the rows that they write. Their applier collects rows only if it starts that way.
  func startComparing() async {
    guard let live, live.changedKeys.withLock({ $0 == nil }) else { return }
    await stopApplying()
    live.changedKeys.withLock { $0 = .unknown }
    if !state.withLock({ $0.lifeCycle.isPaused }) { startApplying() }
  }

  func stopComparing() async {
    guard live?.changedKeys.withLock({ $0.take() }) != nil else { return }
    await stopApplying()
    startApplying()
  }

  /// Makes this node the only one that can write the tables in use and their topics.
  func takeOverFromOwners() async throws {
    guard context.settings.ownership != nil else { return }
    await stopApplying()
    defer { startApplying() }
    try await ProjectionSpreader(projection: self).fenceOwners()
  }

  // MARK: Failures

  private func endTask(_ side: WritableKeyPath<State, Side>) async {
    let task = state.withLock { $0[keyPath: side].task.take() }
    task?.cancel()
    await task?.value
  }

  private func report(_ error: any Error, as message: String) {
    counts.common.failures.increment()
    counts.logger.error(message, ["cause": .error(error)])
    if let end = (error as? DeclaredProjectionError)?.compactedEnd { snapshots?.noteCompaction(before: end) }
  }

  /// Repeats work until it succeeds or the task is cancelled.
  private func retry(_ side: WritableKeyPath<State, Side>, _ work: () async throws -> Void) async {
    var pause = Duration.zero
    while !Task.isCancelled {
      let began = context.time.monotonic
      let decisions = context.decisions(about: name)
      guard case .failure(let error) = await Result<Void, any Error>({ try await work() }), !Task.isCancelled
      else { return }
      let previous = state.withLock { $0[keyPath: side].failure }
      if previous.map({ "\($0)" }) != "\(error)" {
        report(error, as: side == \.live ? "projection stopped" : "projection maintenance failed")
      }
      update { $0[keyPath: side].failure = error }
      if side == \.live { noteDamage(error) }
      pause = self.pause(after: error, following: previous == nil ? nil : pause, since: began)
      do { try await wait(pause, after: error, knowing: decisions) } catch { return }
    }
  }

  private func backOff() async throws {
    let (error, pause, decisions) = state.withLock { ($0.candidate.failure, $0.pause, $0.knownDecisions) }
    if let error { try await wait(pause, after: error, knowing: decisions) }
  }

  /// - Parameter previous: the pause after the previous attempt, if that attempt has failed too.
  private func pause(after error: any Error, following previous: Duration?, since began: MonotonicInstant)
    -> Duration
  {
    guard let previous else { return .milliseconds(20) }
    // A statement that keeps running into its limit must not occupy a core.
    let wasted = error is DeclaredProjectionError ? context.time.monotonic.since(began) : .zero
    return max(min(previous * 2, .seconds(5)), min(wasted * 10, .seconds(60)))
  }

  /// Waits for a pause to end, or for a new decision of an operator. Only such a decision gets tables past a rejected event.
  private func wait(_ pause: Duration, after error: any Error, knowing decisions: [OperatorDecision])
    async throws
  {
    let end = error is ProjectionFailure ? .never : context.time.monotonic.advanced(by: pause)
    while context.time.monotonic < end {
      let watch = AppendWatch(context.changes)
      if context.decisions(about: name) != decisions { return }
      try await watch.wait(on: EventLoop.current ?? context.loop, until: end)
    }
  }
}

extension Error {
  /// True if the events or the declaration are the cause, and not the machine.
  var isStop: Bool { self is ProjectionFailure || self is DeclaredProjectionError }

  var isOutOfSpace: Bool { if case .database(let error) = engineError { error.isOutOfSpace } else { false } }
}

// MARK: Following

extension DeclaredProjection {
  /// Computing the lag costs too much for each read.
  private static let lagCheckInterval = Duration.milliseconds(100)
  /// The time for the tables to commit the changes that their topic already has.
  private static let commitWait = Duration.seconds(2)

  public func condition(following table: String?) -> TablesCondition {
    let now = context.time.monotonic
    let known = state.withLock { state -> TablesCondition? in
      guard let tables = state.served else { return state.buildFailure == nil ? .behind : .stopped }
      let commit = tables.commit
      if state.live.failure != nil || commit.state.failure != nil || commit.state.loss != nil {
        return .stopped
      }
      // The first step of new tables compares them with their topics.
      if table != nil && !tables.isObserved && state.runningRevision != commit.state.revision.number {
        return .behind
      }
      guard let check = state.lagCheck, now < check.time.advanced(by: Self.lagCheckInterval) else {
        return nil
      }
      return check.isBehind ? .behind : .running
    }
    if let known { return known }
    let condition = TablesCondition(partitionStatuses)
    state.withLock { $0.lagCheck = (now, condition == .behind) }
    return condition
  }

  public func watch(_ statement: CheckedStatement, with arguments: [SQLValue], from version: TablesVersion)
    -> any ResultWatch
  {
    let tables = state.withLock { $0.served }
    defer { demand.increment() }
    return RowWatch(
      tables?.commit.tagger.tags(of: statement, with: arguments) ?? [], of: tables, in: version.build, context
    )
  }

  /// Changes reach the topic before the tables commit them. So this notes the end of the topic, and waits for the tables to get there.
  /// A later snapshot with the topic's stamp differs from that end only by changes that the topic has by then.
  public func locator(of table: String, in changes: Partition) async throws -> SnapshotLocator {
    let start = changes.extent().end
    let mark = try await changes.record(before: start).map(ChangeMark.init(after:)) ?? ChangeMark()
    _ = try await version(atLeast: mark.positions.tokens, timeout: Self.commitWait)
    let place = ConsistencyToken(changes.id, next: start).text(in: context.log)
    return { tables, version in
      func value(_ name: String) async throws -> String {
        try await tables.first("SELECT value FROM varve_state WHERE name = ?1", name) {
          row throws(DatabaseError) in
          try row.take(ByteBuffer.self).utf8Text
        } ?? ""
      }
      let stamp = try await value(TablesState.Key.changes(of: table))
      if stamp.isEmpty { return nil }
      // A comparison that finds no differences leaves the former stamp in the topic.
      if mark.stamp != stamp, try await value(TablesState.Key.compared(table)) != place { return nil }

      var search = SnapshotSearch(from: start, stamp: stamp, positions: Positions(of: version.positions))
      let end = changes.extent().end
      var subscription = try await changes.subscribe(from: .offset(start))
      while subscription.nextOffset < end {
        guard let batch = try await subscription.nextIfAny(),
          search.pass(try batch.records().map { ($0.offset, $0.record) })
        else { return nil }
      }
      return search.offset
    }
  }
}

/// The search for the offset that separates the changes which a snapshot has from those which it lacks.
struct SnapshotSearch {
  private(set) var offset: LogOffset
  private let stamp: String
  private let positions: Positions

  init(from start: LogOffset, stamp: String, positions: Positions) {
    offset = start
    self.stamp = stamp
    self.positions = positions
  }

  /// Takes the records of the next append. Returns false if there is no such offset.
  mutating func pass(_ records: [(offset: Int64, record: Record)]) -> Bool {
    // The records of a comparison, whose mark counts no changes, leave out the states between two positions.
    guard let mark = records.last.map({ ChangeMark(after: $0.record) }), mark.stamp == stamp,
      mark.places.values.contains(where: { $0.count > 0 })
    else { return false }
    for (index, record) in records {
      guard let at = PublishedChange(record).flatMap({ ConsistencyToken($0.at) }) else { return false }
      if at.next.value > positions[at.partition, default: 0] { continue }
      // With `@order free`, a follower may have applied the partitions in another order than the leader.
      guard index == offset.value else { return false }
      offset = offset.advanced(by: 1)
    }
    return true
  }
}

extension Positions {
  init(of tokens: [ConsistencyToken]) {
    self.init(tokens.map { ($0.partition, $0.next.value) }, uniquingKeysWith: Swift.max)
  }
}
