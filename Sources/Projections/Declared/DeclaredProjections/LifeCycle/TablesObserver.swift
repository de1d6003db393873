import Core
import Database
import Declarations
import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// Serves the tables in PostgreSQL that a projection's owner writes. The server sends no notifications, so the observer asks for the
/// positions while the log is ahead of them: at once if a reader waits, and otherwise at longer intervals.
struct TablesObserver: Sendable {
  /// The longest time for which progress after a long standstill goes unnoticed.
  private static let pauseMaximum = Duration.milliseconds(250)
  /// The time between two looks at the whole state, which costs much more than the positions.
  private static let stateInterval = Duration.seconds(1)

  private static let lostTables = DeclaredProjectionError(
    "the database has lost the tables or their newest rows",
    hint: "`varve projections list` on the leader shows whether they are being rebuilt")

  let projection: DeclaredProjection

  private var context: DeclaredContext { projection.context }
  private var name: ProjectionName { projection.name }
  private var live: OpenGeneration? { projection.live }

  /// Returns when this node has taken over the tables as the leader.
  func run() async throws {
    // The tables are opened even without Kafka, and whatever reads events reports the error.
    try? await projection.entry.latest.refreshSources(in: context.log)
    var backoff = Backoff(.milliseconds(5), upTo: Self.pauseMaximum)
    var due = context.time.monotonic
    var misses = 0
    var entry = projection.entry
    while true {
      let watch = AppendWatch(context.changes)
      if try await context.engine.claimTables() { return }
      if context.time.monotonic >= due || projection.entry != entry {
        entry = projection.entry
        // A single miss may be a drop that has yet to arrive in this node's log.
        misses = try await observeState(of: entry) ? 0 : misses + 1
        projection.update {
          $0.lifeCycle.recordObservation()
          $0.live.failure = misses > 1 ? Self.lostTables : $0.live.tables?.state.storedFailure
        }
        projection.startApplying()
        due = context.time.tick(in: Self.stateInterval)
      }
      // The owner makes the next generation current just after its activation, and may delete the former one at once.
      if projection.state.withLock({ $0.live.tables != nil && $0.served == nil }) {
        try await context.time.sleep(for: backoff.next())
        due = context.time.monotonic
        continue
      }
      try await observeProgress(&backoff, watch, until: due)
    }
  }

  /// On the leader, follows the tables while other nodes own some of their partitions.
  func followOwners() async throws {
    var backoff = Backoff(.milliseconds(5), upTo: Self.pauseMaximum)
    var due = context.time.monotonic
    while true {
      let watch = AppendWatch(context.changes)
      guard let tables = live, !tables.isObserved, projection.isSpread else {
        try await watch.wait(on: context.loop, until: context.time.tick(in: AppendWatch.idleInterval))
        continue
      }
      do {
        if context.time.monotonic >= due {
          due = context.time.tick(in: Self.stateInterval)
          try await tables.recordObserved(try await tables.store.state())
        }
        try await observeProgress(&backoff, watch, until: due)
      } catch  where !Task.isCancelled {
        // The maintenance notices lost tables, and the node reports a database that cannot be reached.
        try await context.time.sleep(for: Self.pauseMaximum)
      }
    }
  }

  /// Learns the positions if the log is ahead of them, and waits until the next look is due.
  private func observeProgress(_ backoff: inout Backoff, _ changes: AppendWatch, until due: MonotonicInstant)
    async throws
  {
    var watch = changes
    watch.add(projection.demand)
    let isAwaited = projection.state.withLock { $0.waitingReaders > 0 } || live?.watches.isEmpty == false
    if isAwaited { watch.add(try live?.state.revision.partitions(in: context.log) ?? []) }
    let isBehind =
      try live.map { try !$0.state.positions.reaches($0.state.revision.ends(in: context.log)) } == true
    let hasMoved = isBehind ? try await live?.observePositions() == true : false
    if hasMoved || !isAwaited { backoff.reset() }
    projection.noteProgress()
    if isAwaited && isBehind { return try await context.time.sleep(for: backoff.next()) }
    try await watch.wait(
      on: context.loop, until: isAwaited ? due : min(due, context.time.tick(in: Self.pauseMaximum)))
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
      if isUsable(new) { try await old.recordObserved(new, isSetBack: isSetBack(new)) }
      if new.revision != seen?.revision { context.changes.increment() }
      return !isSetBack(new)
    }
    let tables = try await OpenGeneration(generation, creating: nil, isObserved: true, context) {
      projection.update()
    }
    guard isUsable(tables.state) else {
      await context.close(tables)
      return !isSetBack(tables.state)
    }
    await projection.replaceTables(by: tables)
    return true
  }

  /// Asks the leader whether its build has stopped. Such a build may have no tables that could store the error.
  func observeBuild() async {
    var cause = ""
    if let fetch = context.settings.fetchBuildFailure, context.engine.observesTables,
      projection.state.withLock({ $0.mayNeedBuild })
    {
      // The node reports a missing leader itself, and the last response holds meanwhile.
      guard let response = await fetch(name) else { return }
      cause = response
    }
    let failure = cause.isEmpty ? nil : DeclaredProjectionError(cause)
    if projection.state.withLock({ $0.leaderFailure != failure }) {
      projection.update { $0.leaderFailure = failure }
    }
  }
}

extension TablesState {
  fileprivate var storedFailure: (any Error)? {
    guard let text = values[Key.error], !text.isEmpty else { return failure }
    return DeclaredProjectionError(text)
  }
}
