import Core
import Database
import Declarations
public import EventLog
import Observability
public import Projections
public import Publishing
import Runtime

/// A running declared projection. One task applies events to the tables in use, a second brings the tables to the latest revision,
/// a third sends dead letters and holds back retention, and a fourth takes snapshots.
public final class DeclaredProjection: Sendable {
  /// The tables in use, or those that are being built.
  struct Side {
    var tables: OpenGeneration?
    var failure: (any Error)?
    var task: Task<Void, Never>?
  }

  struct State {
    var entry: DeclarationHistory.Entry
    var live = Side()
    var build = Side()
    var maintenance = Side()
    var snapshots = Side()
    var buildStart: (time: MonotonicInstant, positions: Positions)?
    /// The revision with which the tables in use have last worked.
    var runningRevision = 0
    /// The newest revision that this process has had in use.
    var newestUsed = 0
    /// The newest revision with a guard whose tables have been ready for its activation.
    var newestReady = 0
    var lifeCycle = TablesLifeCycle()
    /// On a follower with shared tables, the error at which the leader's build has stopped.
    var leaderFailure: DeclaredProjectionError?
    var holdsLog = true
    /// The last error that has kept the guard from writing. The tables have not stopped, since the log lacks those events.
    var guardFailure: (error: any Error, time: MonotonicInstant)?
    var sizeBytes = 0
    var lags: [PartitionID: LagTracker] = [:]
    var lagCheck: (time: MonotonicInstant, isBehind: Bool)?
    var changes: Int64 = 0

    /// The newest revision that is known to have been in use.
    var active: Int { max(newestUsed, entry.activated) }
    /// The revision that the log records as active, or is about to.
    var chosen: Int { max(active, newestReady) }

    /// True unless the tables in use work, and have the latest revision.
    var mayNeedBuild: Bool { live.failure != nil || served?.state.revision.number != entry.latest.number }
    /// The error at which the build has stopped, on this node or on the leader.
    var buildFailure: (any Error)? { build.failure ?? (mayNeedBuild ? leaderFailure : nil) }

    /// The tables in use, unless their revision has been replaced: its views may show rows that are hidden now.
    var served: OpenGeneration? {
      live.tables.flatMap { entry.isReplaced($0.state.revision, by: active) ? nil : $0 }
    }
  }

  /// A build is swapped in once it lacks no more events than this, since new events wait while it takes the rest.
  private static let swapDistance = 16_384

  public let name: ProjectionName
  let context: DeclaredContext
  let state: LockedValue<State>
  let sending = AsyncMutex()
  let appends: PendingAppends
  private let pausing = AsyncMutex()
  /// Nil with PostgreSQL.
  let snapshots: TablesSnapshots?
  private let counts: DeclaredCounts
  /// Its position counts the changes of `state` and the commits.
  private let notifier: PositionNotifier

  var live: OpenGeneration? { state.withLock { $0.live.tables } }

  init(_ entry: DeclarationHistory.Entry, _ context: DeclaredContext) {
    name = entry.latest.name
    self.context = context
    state = LockedValue(State(entry: entry))
    counts = DeclaredCounts(of: name, context)
    snapshots = TablesSnapshots(of: name, context)
    appends = PendingAppends(on: context.loop)
    notifier = PositionNotifier(0, time: context.time)
    state.withLock {
      $0.maintenance.task = context.loop.spawn { [self] in await retry(\.maintenance, maintain) }
      $0.snapshots.task = context.loop.spawn { [self] in await retry(\.snapshots, keepSnapshots) }
    }
    supervise()
  }

  /// Takes a new revision. A build of an earlier one is given up.
  func declare(_ entry: DeclarationHistory.Entry) {
    let hasWork = state.withLock { state in
      let before = exchange(&state.entry, with: entry)
      return before.latest.number != entry.latest.number
        || entry.activated > max(before.activated, state.newestUsed, state.newestReady)
    }
    if hasWork { supervise() }
  }

  func close(isDropped: Bool = false) async {
    update { $0.lifeCycle.record(.closed) }
    for side in [\State.maintenance, \.snapshots, \.build, \.live] { await endTask(side) }
    if isDropped, let live {
      do {
        try await sendDeadLetters(of: live, holdsLog: state.withLock { $0.holdsLog }, commitsAlways: false)
      } catch {
        counts.logger.error("projection maintenance failed", ["cause": .error(error)])
      }
    }
    notifier.close()
    for side in [\State.build, \.live] {
      await context.close(state.withLock { $0[keyPath: side].tables.take() })
    }
  }

  // MARK: Tasks

  func update(_ change: (inout State) -> Void = { _ in }) {
    let (count, isReplaced) = state.withLock { state in
      let tables = state.live.tables
      let chosen = state.chosen
      change(&state)
      state.newestUsed = max(state.newestUsed, state.live.tables?.state.revision.number ?? 0)
      state.changes += 1
      return (state.changes, state.live.tables !== tables || state.chosen != chosen)
    }
    notifier.advance(to: count)
    if isReplaced { context.changes.increment() }
  }

  /// Returns false if the condition does not hold in time.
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

  private func endTask(_ side: WritableKeyPath<State, Side>) async {
    let task = state.withLock { $0[keyPath: side].task.take() }
    task?.cancel()
    await task?.value
  }

  /// Repeats work until it succeeds or the task is cancelled.
  private func retry(_ side: WritableKeyPath<State, Side>, _ work: () async throws -> Void) async {
    var backoff = Backoff(.milliseconds(20), upTo: .seconds(5))
    while !Task.isCancelled {
      let began = context.time.monotonic
      let decisions = context.decisions(about: name)
      guard case .failure(let error) = await Result<Void, any Error>({ try await work() }), !Task.isCancelled
      else { return }
      let previous = state.withLock { $0[keyPath: side].failure }
      if previous.map({ "\($0)" }) != "\(error)" {
        counts.common.failures.increment()
        counts.logger.error(
          side == \.maintenance || side == \.snapshots
            ? "projection maintenance failed" : "projection stopped",
          ["cause": .error(error)])
      }
      update { $0[keyPath: side].failure = error }
      if let end = (error as? DeclaredProjectionError)?.compactedEnd {
        snapshots?.noteCompaction(before: end)
      }
      if side == \.live { noteDamage(error) }
      if previous == nil { backoff.reset() }
      do {
        if let failure = error as? ProjectionFailure {
          while !context.skips(failure.offset, of: failure.partition, in: name) {
            try await context.time.sleep(for: .milliseconds(100))
          }
        } else {
          // A statement that keeps running into its limit must not occupy a core.
          let wasted =
            previous != nil && error is DeclaredProjectionError ? context.time.monotonic.since(began) : .zero
          var pause = max(backoff.next(), min(wasted * 10, .seconds(60)))
          while pause > .zero && context.decisions(about: name) == decisions {
            try await context.time.sleep(for: min(pause, .milliseconds(100)))
            pause -= .milliseconds(100)
          }
        }
      } catch {
        return
      }
    }
  }

  private func clearFailure(_ side: WritableKeyPath<State, Side>) {
    if state.withLock({ $0[keyPath: side].failure != nil }) { update { $0[keyPath: side].failure = nil } }
  }

  /// Has the tables in use rebuilt if an error shows them to be damaged, or if only a snapshot can bring them up to the log.
  func noteDamage(_ error: any Error) {
    let isLeftBehind =
      error is DeclaredProjectionError
      && (live?.state).flatMap { snapshots?.isNeeded(from: $0.positions, of: $0.revision) } == true
    guard error.showsDamage || isLeftBehind, state.withLock({ $0.lifeCycle.recordDamage(error.engineError) })
    else {
      return
    }
    counts.logger.warning("rebuilding damaged read model", ["cause": .error(error)])
    supervise()
  }

  // MARK: The tables in use

  func open(_ generation: Generation, creating revision: Revision? = nil) async throws
    -> OpenGeneration
  {
    let tables = try await OpenGeneration(generation, creating: revision, context) { [weak self] in
      self?.update()
    }
    do { try await tables.checkForLoss(in: context.log) } catch {
      await context.close(tables)
      throw error
    }
    return tables
  }

  private func openCurrent(of entry: DeclarationHistory.Entry) async throws {
    defer { update { $0.lifeCycle.record(.opened) } }
    do {
      guard live?.isObserved ?? true, let generation = try await context.models.current(of: name) else {
        return
      }
      let tables = try await open(generation)
      if entry.lostRecords > 0 && tables.state.revision.number > entry.latest.number {
        await context.close(tables)
        throw removal(of: tables.state.revision.number, from: entry)
      }
      // The tables of a dropped projection of the same name are not continued.
      guard entry.revisions.contains(tables.state.revision) else { return await context.close(tables) }
      update { $0.live.tables = tables }
      resume()
    } catch let error where error.showsDamage {
      counts.logger.warning("rebuilding damaged read model", ["cause": .error(error)])
      if case EngineError.damagedCatalogue = error { try await context.models.clearCurrent(of: name) }
    }
  }

  private func removal(of revision: Int, from entry: DeclarationHistory.Entry) -> DeclaredProjectionError {
    DeclaredProjectionError(
      "a repair has removed revision \(revision), which was in use",
      hint:
        "apply its file again, or return to revision \(entry.latest.number) with `varve replay --projection \(name)`"
    )
  }

  /// True if a database server has taken back commits or a swap, as it does in a restore.
  private func wasRestored() async throws -> Bool {
    guard snapshots == nil else { return false }
    let (live, stopped) = state.withLock { ($0.live.tables, $0.build.failure == nil ? nil : $0.build.tables) }
    for case let tables? in [live, stopped] where try await tables.hasLostCommits() { return true }
    guard let live else { return false }
    return try await context.models.current(of: name) != live.generation
  }

  /// Closes the tables after a restore, so that the projection continues as it would after a restart.
  private func closeIfRestored() async throws {
    guard state.withLock({ $0.lifeCycle.phase == .suspectingRestore }) else { return }
    if try await wasRestored() {
      await endTask(\.live)
      let open = state.withLock { [$0.live.tables.take(), $0.build.tables.take()] }
      update {
        $0.live.failure = nil
        $0.runningRevision = 0
        $0.lifeCycle.recordReplacement()
      }
      for tables in open { await context.close(tables) }
    }
    update { $0.lifeCycle.record(.restoreChecked) }
  }

  private func resume() {
    guard let tables = state.withLock({ $0.served }) else { return }
    update { state in
      if state.lifeCycle.isClosed { return }
      state.live.failure = nil
      state.live.task = tables.store.loop.spawn { [self] in await retry(\.live) { try await follow(tables) } }
    }
  }

  private func follow(_ tables: OpenGeneration) async throws {
    try await TablesApplier.with(tables.store, of: tables, counts: counts, context) { applier in
      let number = applier.state.revision.number
      func recordWorking() {
        self.update {
          $0.live.failure = nil
          $0.runningRevision = number
        }
      }
      // A replaced revision must not publish changes either.
      var isServed: Bool { self.state.withLock { $0.served != nil } }
      if isServed { try await applier.step(beforeWaiting: recordWorking) }
      recordWorking()
      let appender = Appender(of: self, applier)
      while isServed {
        if try await !appender.serveRound() { try await applier.step() }
      }
    }
  }

  /// Runs `body` while no events are applied to the tables in use. Queries go on.
  func paused<Output>(_ body: () async throws -> Output) async rethrows -> Output {
    await pausing.lock()
    defer { pausing.unlock() }
    await endTask(\.live)
    update { $0.live.failure = nil }
    defer { resume() }
    return try await body()
  }

  private func publish(_ tables: OpenGeneration) async throws {
    try await context.models.publish(
      tables.generation, tables.declaration.schema.relations, in: tables.store, at: context.time.wall)
  }

  // MARK: New revisions

  func supervise() {
    update { state in
      if state.lifeCycle.isClosed { return }
      let former = state.build.task
      let entry = state.entry
      state.build.failure = nil
      state.leaderFailure = nil
      state.build.task = context.loop.spawn { [self] in
        former?.cancel()
        await former?.value
        clearFailure(\.build)
        await retry(\.build) { try await converge(on: entry) }
      }
    }
  }

  private func converge(on entry: DeclarationHistory.Entry) async throws {
    // The tables are opened even without Kafka, and whatever reads events reports the error.
    try? await entry.latest.refreshSources(in: context.log)
    try await observe(entry)
    try await closeIfRestored()
    let former = live
    try await openCurrent(of: entry)
    if let former, former.isObserved {
      update {
        if $0.live.tables === former {
          $0.live.tables = nil
          $0.live.failure = nil
        }
      }
      await context.close(former)
    }
    let target = entry.latest
    if entry.activated > target.number { throw removal(of: entry.activated, from: entry) }
    switch try await revise(to: target) {
    case .stop: return
    case .rebuild, .swap: try await build(target)
    case .keep, .revise:
      try await dropBuilds(keeping: nil)
      clearFailure(\.build)
    }
  }

  /// Returns the step that brings the tables in use to a revision, and takes the step if it needs no other generation.
  private func revise(to target: Revision) async throws -> TablesLifeCycle.Step {
    guard let live else { return .rebuild }
    let goal = try live.goal(target)
    let step = state.withLock { $0.lifeCycle.step(towards: goal) }
    if step == .revise, try await !adopt(target, in: live) { return .rebuild }
    if step == .keep || step == .revise { try await publish(live) }
    return step
  }

  /// Returns false if the revision needs new tables after all.
  private func adopt(_ target: Revision, in live: OpenGeneration) async throws -> Bool {
    let accepted = try target.acceptedEnd(in: context.log)
    while needsActivation(target) && !(context.log.acceptsAppends && live.state.positions.reaches(accepted)) {
      if state.withLock({ $0.served == nil || $0.live.failure != nil && !accepted.isEmpty }) { return false }
      try await context.time.sleep(for: Self.activationInterval)
    }
    return try await paused {
      if needsActivation(target) {
        guard try live.state.positions.reaches(target.acceptedEnd(in: context.log)),
          try live.goal(target) == .sameRows
        else { return false }
        try await activate(target)
      }
      return try await live.adopt(target)
    }
  }

  /// Deletes unfinished generations, and returns the one of a revision that is to be resumed.
  @discardableResult
  private func dropBuilds(keeping target: Revision?) async throws -> Generation? {
    let abandoned = state.withLock { $0.build.tables.take() }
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

  private func build(_ target: Revision) async throws {
    do {
      update { $0.buildStart = nil }
      try await target.refreshSources(in: context.log, isFull: true)
      let tables: OpenGeneration
      do {
        let opened = try await openBuild(of: target)
        update { $0.buildStart = (context.time.monotonic, opened.state.positions) }
        try await fill(opened)
        tables = opened
      } catch let error where !error.showsDamage && !Task.isCancelled {
        if try await fallBack(from: target, after: error) { return try await build(target) }
        guard error is ProjectionFailure, let stopped = state.withLock({ $0.build.tables }),
          hasNothingBetter(than: stopped)
        else { throw error }
        tables = stopped
      }
      try await swap(to: tables)
    } catch let error where error.showsDamage {
      if case EngineError.damagedCatalogue = error { try await context.models.clearCurrent(of: name) }
      if let damaged = try await dropBuilds(keeping: target) { try await context.models.drop(damaged) }
      throw error
    }
  }

  /// Brings new tables close enough to the end of the log for a swap.
  func fill(_ tables: OpenGeneration) async throws {
    try await tables.clearChangeStamps()
    try await hold(tables.state.positions, onlyIfEarlier: true)
    try await MemoryBuild(tables: tables, context: context).run { self.clearFailure(\.build) }
    while try await catchUp(tables, to: tables.state.reachableEnds(in: context.log)) > Self.swapDistance {}
  }

  /// Tables that have stopped at an event are used if there are no better ones.
  private func hasNothingBetter(than stopped: OpenGeneration) -> Bool {
    guard let old = live?.state else { return true }
    let number = stopped.state.revision.number
    if state.withLock({ $0.served == nil && $0.active == number }) { return true }
    return old.failure != nil && old.revision.topics == stopped.state.revision.topics
      && stopped.state.positions.reaches(old.positions)
  }

  private func openBuild(of target: Revision) async throws -> OpenGeneration {
    var begun = state.withLock { $0.build.tables }
    // An emptied database lacks the tables of the last attempt. Opening them again creates them, or reports the error.
    if let store = begun?.store, store.isPostgres, (try? await store.state()) == nil {
      begun = nil
    }
    if begun?.state.revision != target {
      begun = nil
      if let unfinished = try await dropBuilds(keeping: target) {
        begun = try await openBuild(unfinished, of: target)
      }
    }
    if let begun, snapshots?.isNeeded(from: begun.state.positions, of: target) != true { return begun }
    if let restored = try await snapshots?.restore(target) {
      await context.close(state.withLock { $0.build.tables.take() })
      return try await openBuild(restored, of: target, isRestored: true)
    }
    if let begun { return begun }
    if state.withLock({ $0.active >= target.number }) && context.log.hasCompactedAway(eventsOf: target) {
      throw DeclaredProjectionError(
        "the tables of \(name) are lost, and its compacted topic would give other rows",
        hint:
          "`varve recover` takes them from the backup, and `varve replay --projection \(name) --accept-loss` builds new ones"
      )
    }
    return try await openBuild(
      try await context.models.newGeneration(of: name, version: target.number), of: target)
  }

  private func openBuild(_ generation: Generation, of target: Revision, isRestored: Bool = false) async throws
    -> OpenGeneration
  {
    let tables = try await open(generation, creating: target)
    update { $0.build.tables = tables }
    if isRestored && tables.state.revision != target {
      _ = try await tables.adopt(target)
    }
    guard tables.state.revision == target else {
      throw DatabaseError.damaged(target: "\(generation)", findings: ["it was built from another log"])
    }
    return tables
  }

  /// Returns the number of offsets that the tables lacked.
  @discardableResult
  private func catchUp(_ tables: OpenGeneration, to goal: Positions) async throws -> Int {
    try await TablesApplier.with(tables.store, of: tables, context) { applier in
      let distance = applier.state.positions.distance(to: goal)
      while !applier.state.positions.reaches(goal) {
        try await applier.step(taking: self.context.buildTurns)
        self.clearFailure(\.build)
      }
      return distance
    }
  }

  func swap(to tables: OpenGeneration) async throws {
    let old = live
    let revision = tables.state.revision
    while needsActivation(revision) && !context.log.acceptsAppends {
      try await catchUp(tables, to: try revision.acceptedEnd(in: context.log))
      try await context.time.sleep(for: Self.activationInterval)
    }
    try await paused {
      if needsActivation(revision) {
        try await catchUp(tables, to: try revision.acceptedEnd(in: context.log))
        try await activate(revision)
      }
      // Readers have seen the old positions, which must not go back.
      var goal = try tables.state.revision.ends(in: context.log)
      for (partition, end) in goal { goal[partition] = min(end, old?.state.positions[partition] ?? 0) }
      if tables.state.failure == nil && !tables.state.positions.reaches(goal) {
        try await catchUp(tables, to: goal)
      }
      try await tables.store.loop.runUncancelled { [self] in
        try await publish(tables)
        try await context.models.makeCurrent(tables.generation)
      }
      update {
        $0.live.tables = tables
        $0.build.tables = nil
        $0.build.failure = nil
        $0.lifeCycle.recordReplacement()
      }
    }
    counts.logger.info("switched to rebuilt read model", ["tables": .describing(tables.generation)])
    await context.close(old)
  }
}

// MARK: Fallback

/// While the build of the latest revision is stopped, an earlier one stays active. A node that has lost its tables, or has missed
/// that revision, builds it.
extension DeclaredProjection {
  /// Returns true if the tables in use were replaced or revised.
  private func fallBack(from target: Revision, after error: any Error) async throws -> Bool {
    guard error.isStop || context.log.hasDeleted(from: target.start, of: target) else { return false }
    let (active, intact) = state.withLock { state in
      (
        state.entry.revisions.last { $0.number == state.active },
        state.lifeCycle.damage == nil ? state.live.tables : nil
      )
    }
    guard let active, active.number < target.number, intact?.state.revision.number != active.number else {
      return false
    }
    // Rights may have been granted while the projection had no tables from one of the node's own topics.
    let known = target.topics + topics
    guard active.topics.allSatisfy({ known.contains($0) || !context.isWrittenByNode($0) }) else {
      return false
    }
    let step = try await revise(to: active)
    guard step == .rebuild else { return step == .revise }
    var generation = try await snapshots?.restore(active)
    if generation == nil && !context.log.hasDeleted(from: active.start, of: active) {
      generation = try await context.models.newGeneration(of: name, version: active.number)
    }
    guard let generation else { return false }
    do { try await use(generation, of: active) } catch let error where error.isStop { return false }
    return true
  }

  /// Fills a new generation beside the stopped build, and swaps it in. It is deleted if that fails.
  private func use(_ generation: Generation, of revision: Revision) async throws {
    var opened: OpenGeneration?
    do {
      let tables = try await open(generation, creating: revision)
      opened = tables
      if tables.state.revision != revision { _ = try await tables.adopt(revision) }
      do { try await fill(tables) } catch let stop as ProjectionFailure {
        guard hasNothingBetter(than: tables) else { throw stop }
      }
      let stopped = state.withLock { $0.build.tables }
      try await swap(to: tables)
      await context.close(stopped)
    } catch {
      await context.close(opened)
      try await context.loop.runUncancelled { [self] in
        if try await context.models.current(of: name) != generation {
          try await context.models.drop(generation)
        }
      }
      throw error
    }
  }
}

extension Error {
  fileprivate var isStop: Bool { self is ProjectionFailure || self is DeclaredProjectionError }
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

  public func waitForChange(from version: TablesVersion, timeout: Duration) async {
    _ = await wait(atMost: timeout) { $0.served?.commit.version != version }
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

// MARK: Maintenance

/// The tasks that take snapshots, send dead letters and hold back retention.
extension DeclaredProjection {
  /// A hold is one such interval behind the tables, because a power cut may take back SQLite's latest commits.
  private static let holdInterval = Duration.seconds(60)

  private func keepSnapshots() async throws {
    guard let snapshots else { return }
    // Each attempt may fill the disk for a moment.
    if state.withLock({ $0.snapshots.failure != nil }) {
      try await context.time.sleep(for: context.settings.snapshotInterval / 10)
    }
    try await snapshots.readNewest()
    var pause = Duration.zero
    while true {
      try await context.time.sleep(until: context.time.tick(in: .seconds(1) + exchange(&pause, with: .zero)))
      guard let live, state.withLock({ $0.lifeCycle.damage == nil }) else { continue }
      let began = context.time.monotonic
      do {
        // Copying takes a tenth of the time at most.
        if try await snapshots.takeIfDue(of: live) { pause = context.time.monotonic.since(began) * 9 }
      } catch {
        guard live === self.live else { continue }
        guard error.showsDamage else { throw error }
        noteDamage(error)
      }
      clearFailure(\.snapshots)
    }
  }

  /// The positions of the snapshot for which retention has to wait. Snapshots that fail must not keep it from freeing the disk.
  private var snapshotHold: Positions? {
    guard let revision = live?.state.revision, context.log.removesEvents(of: revision),
      state.withLock({ $0.snapshots.failure == nil })
    else { return nil }
    return snapshots?.base(of: revision)
  }

  private func maintain() async throws {
    var held = Positions()
    var heldAt = context.time.monotonic
    var movedAt = context.time.monotonic
    var seen = Positions()
    while true {
      try await context.time.sleep(until: context.time.tick(in: .seconds(1)))
      await observeBuild()
      if context.engine.observesTables || live?.isObserved == true { continue }
      // The other tasks report a database that cannot be reached.
      if (try? await wasRestored()) == true, state.withLock({ $0.lifeCycle.record(.restoreSuspected) }) {
        supervise()
      }
      let now = context.time.monotonic
      let open = state.withLock { [$0.live.tables, $0.build.tables].compactMap { $0 } }
      let positions = open.reduce(Positions()) { $0.merging($1.state.positions, uniquingKeysWith: min) }
      let hasMoved = exchange(&seen, with: positions) != positions
      if hasMoved || state.withLock({ $0.live.failure == nil && $0.build.failure == nil }) { movedAt = now }
      // Unlike events that retention has deleted, a tombstone that compaction has removed would never be missed.
      let holdsLog =
        now.since(movedAt) < context.settings.heldFor
        || open.contains { context.log.compactsEvents(of: $0.state.revision) }
      let isDue = now.since(heldAt) >= Self.holdInterval
      if !holdsLog {
        try await context.log.release(try Self.consumer(of: name))
      } else if let base = snapshotHold {
        var behind = positions
        for (partition, position) in positions { behind[partition] = min(position, base[partition] ?? 0) }
        try await hold(behind, onlyIfEarlier: false)
        if isDue {
          held = positions
          heldAt = now
        }
      } else if isDue {
        var behind = positions
        for (partition, position) in positions { behind[partition] = min(position, held[partition] ?? 0) }
        if !open.isEmpty { try await hold(behind, onlyIfEarlier: false) }
        held = positions
        heldAt = now
      } else {
        try await hold(positions, onlyIfEarlier: true)
      }
      if let live {
        do {
          try await shareError()
          try await sendDeadLetters(of: live, holdsLog: holdsLog, commitsAlways: isDue)
          if hasMoved {
            let size = try await live.store.change { try await $0.reader.size() }
            state.withLock { $0.sizeBytes = size }
          }
        } catch  where live !== self.live {
          // The tables were swapped meanwhile.
          continue
        }
      }
      update {
        $0.holdsLog = holdsLog
        $0.maintenance.failure = nil
      }
    }
  }

  private func sendDeadLetters(of tables: OpenGeneration, holdsLog: Bool, commitsAlways: Bool) async throws {
    guard context.log.acceptsAppends, state.withLock({ $0.served != nil }) else { return }
    await sending.lock()
    defer { sending.unlock() }
    let consumer = try DeadLetterSender.consumer(of: name)
    let commit = tables.commit
    let topic = holdsLog ? commit.declaration.errorPolicy.deadLetters : nil
    if let topic {
      // The configuration or the topic may have changed since the declaration was checked.
      try context.requireWritable(topic)
      try await DeadLetterSender(projection: name, topic: topic, log: context.log).sendNew(
        of: tables, commitsAlways: commitsAlways)
    }
    guard commit.state.revision.number == state.withLock({ $0.entry.latest.number }) else { return }
    try await context.log.release(consumer, except: topic.map { commit.state.revision.topics + [$0] } ?? [])
  }

  static func consumer(of projection: ProjectionName) throws -> ConsumerName {
    try ConsumerName(DeclarationHistory.consumerPrefix + projection.text)
  }

  /// Keeps retention from deleting the events from some positions on.
  private func hold(_ positions: Positions, onlyIfEarlier: Bool) async throws {
    let log = context.log
    let consumer = try Self.consumer(of: name)
    // In a cluster, a position of this kind belongs to one node, as tables in SQLite do.
    let kind: ConsumerKind = log.replica != nil && context.models.snapshotStore != nil ? .snapshot : .consumer
    let topics = Set(positions.keys.map(\.topic)).filter(log.hasTopic)
    for partition in try topics.flatMap({ try log.topic($0).partitions }) {
      let position = min(LogOffset(positions[partition.id, default: 0]), partition.extent().end)
      if let stored = log.position(of: consumer, in: partition.id)?.position,
        stored == position || onlyIfEarlier && stored < position
      {
        continue
      }
      try await log.commit(consumer, partition.id, position: position, kind: kind, durability: .written)
    }
    if !onlyIfEarlier { try await log.release(consumer, except: Array(topics)) }
  }
}

// MARK: Observing

/// With PostgreSQL, a follower in a cluster serves the tables that the leader writes.
extension DeclaredProjection {
  /// The longest time for which progress after a long standstill goes unnoticed.
  private static let pauseMaximum = Duration.milliseconds(250)
  /// The time between two looks at the whole state, which costs much more than the positions.
  private static let stateInterval = Duration.seconds(1)

  private static let lostTables = DeclaredProjectionError(
    "the database has lost the tables or their newest rows",
    hint: "`varve projections list` on the leader shows whether they are being rebuilt")

  /// Returns when this node has taken over the tables as the leader.
  func observe(_ entry: DeclarationHistory.Entry) async throws {
    var backoff = Backoff(.milliseconds(5), upTo: Self.pauseMaximum)
    var due = context.time.monotonic
    var misses = 0
    while true {
      var watch = AppendWatch(context.changes)
      if try await context.engine.claimTables() { return }
      if context.time.monotonic >= due {
        // A single miss may be a drop that has yet to arrive in this node's log.
        misses = try await observeState(of: entry) ? 0 : misses + 1
        update {
          $0.lifeCycle.record(.observed)
          $0.live.failure = misses > 1 ? Self.lostTables : $0.live.tables?.state.storedFailure
        }
        due = context.time.tick(in: Self.stateInterval)
      }
      watch.add(try live?.state.revision.partitions(in: context.log) ?? [])
      guard let live, try !live.state.positions.reaches(live.state.revision.ends(in: context.log)) else {
        clearFailure(\.build)
        try await watch.wait(on: context.loop, until: due)
        continue
      }
      if try await live.observePositions() { backoff.reset() }
      clearFailure(\.build)
      try await context.time.sleep(for: backoff.next())
    }
  }

  /// Returns false if the database lacks what this node has seen there.
  private func observeState(of entry: DeclarationHistory.Entry) async throws -> Bool {
    guard let generation = try await context.models.current(of: name) else { return live == nil }
    let old = live
    let seen = old?.state
    func isSetBack(_ new: TablesState) -> Bool {
      seen.map {
        new.revision.number < $0.revision.number
          || new.revision == $0.revision && !new.positions.reaches($0.positions)
      } ?? false
    }
    func isUsable(_ new: TablesState) -> Bool {
      // The tables may belong to a dropped projection of the same name, or to a revision that has yet to arrive in this node's log.
      guard entry.revisions.contains(new.revision) else { return false }
      // After a loss of commits, the known positions make queries fail until the leader has applied the events again.
      return !isSetBack(new) || new.revision == seen?.revision && new.failure != nil
    }
    if let old, old.generation == generation {
      let new = try await old.store.state()
      if isUsable(new) { try old.recordCommit(new) }
      return !isSetBack(new)
    }
    let tables = try await OpenGeneration(generation, creating: nil, isObserved: true, context) {
      [weak self] in
      self?.update()
    }
    guard isUsable(tables.state) else {
      await context.close(tables)
      return !isSetBack(tables.state)
    }
    update { $0.live.tables = tables }
    await context.close(old)
    return true
  }

  /// Asks the leader whether its build has stopped. Such a build may have no tables that could store the error.
  private func observeBuild() async {
    var cause = ""
    if let fetch = context.settings.fetchBuildFailure, context.engine.observesTables,
      state.withLock({ $0.mayNeedBuild })
    {
      // The node reports a missing leader itself, and the last response holds meanwhile.
      guard let response = await fetch(name) else { return }
      cause = response
    }
    let failure = cause.isEmpty ? nil : DeclaredProjectionError(cause)
    if state.withLock({ $0.leaderFailure != failure }) { update { $0.leaderFailure = failure } }
  }

  /// Stores a limit or a loss that has stopped the leader, so that the followers report it too.
  private func shareError() async throws {
    let live = state.withLock { $0.live }
    guard context.log.replica != nil, let tables = live.tables, tables.store.isPostgres else { return }
    let text = (live.failure as? DeclaredProjectionError)?.description ?? ""
    let stored = tables.sharedError.withLock { $0 } ?? tables.state.values[TablesState.Key.error] ?? ""
    if text == stored { return }
    try await tables.store.change { try $0.writer.setState(TablesState.Key.error, ByteBuffer(text)) }
    tables.sharedError.withLock { $0 = text }
  }
}

extension TablesState {
  fileprivate var storedFailure: (any Error)? {
    guard let text = values[Key.error], !text.isEmpty else { return failure }
    return DeclaredProjectionError(text)
  }
}
