import Core
import Database
import Declarations
import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// The tables that are to replace the tables in use, with the steps that `ProjectionLifeCycle` takes on them.
///
/// If a revision leaves the rows as they are, the tables in use take the revision in place, and the candidate has no tables of its own.
struct Candidate: Sendable {
  typealias Outcome = ProjectionLifeCycle.Outcome

  /// Writers are paused once a round of catching up and comparing has been this brief, since they wait for one more round.
  private static let roundTime = Duration.milliseconds(100)
  /// The connections of a parallel build, and the number of events from which they pay.
  private static let connectionsMaximum = 4
  private static let parallelEventsMinimum = 1024
  /// Fewer events do not pay for a later creation of indexes.
  private static let unindexedEventsMinimum = 4096
  /// SQLite sorts a new index in memory, so tables of this size get their indexes before the backlog has ended.
  private static let unindexedBytesMaximum = 256 << 20

  private let projection: DeclaredProjection
  private let revision: Revision

  private var context: DeclaredContext { projection.context }
  private var name: ProjectionName { projection.name }
  private var tables: OpenGeneration? { projection.state.withLock { $0.candidate.tables } }
  private var isActive: Bool { revision.number <= projection.entry.activated }

  init(_ number: Int, of projection: DeclaredProjection) throws {
    let entry = projection.entry
    guard let revision = entry.revisions.last(where: { $0.number == number }) else {
      throw entry.removal(of: number)
    }
    self.projection = projection
    self.revision = revision
  }

  // MARK: Building

  func build() async throws {
    if tables?.state.revision != revision { await projection.stopComparing() }
    // An abandoned candidate may have the views. If a reader is in the way, `publish` reports that.
    try? await projection.publishTablesInUse()
    if try fitsInPlace() {
      try await projection.dropCandidates(keeping: nil)
      return
    }
    try requireNoHiddenSource()
    projection.update { $0.buildStart = nil }
    try await revision.refreshSources(in: context.log, isFull: true)
    try await context.awaitErasures(in: revision.topics)
    try await droppingUselessTables {
      let tables = try await openTables()
      projection.update { $0.buildStart = (context.time.monotonic, tables.state.positions) }
      try await tables.clearChangeStamps()
      try await ProjectionMaintenance(projection: projection).hold(
        tables.state.positions, onlyIfEarlier: true)
      // The comparison would miss the rows that are copied from memory.
      if tables.changedKeys.withLock({ $0 == nil }) {
        try await MemoryBuild(tables: tables, context: context).run { projection.noteProgress() }
        try await buildInParallel(tables)
      }
      let goal = try await tables.state.reachableEnds(in: context.log)
      try await buildBeforeIndexing(tables, to: goal)
      try await catchUp(tables, to: goal)
    }
  }

  /// Applies the partitions of a partitioned projection over several connections, so that PostgreSQL works on them at the same time.
  private func buildInParallel(_ tables: OpenGeneration) async throws {
    guard tables.store.isPostgres, revision.externalTopics.isEmpty,
      let count = tables.declaration.partitioning?.count
    else { return }
    let goal = try await tables.state.reachableEnds(in: context.log)
    guard tables.state.positions.distance(to: goal) >= Self.parallelEventsMinimum else { return }
    try await withThrowingTaskGroup(of: Void.self) { group in
      let shares = Dictionary(grouping: 0..<count) { $0 % Self.connectionsMaximum }
      for indexes in shares.values {
        group.addTask { try await build(Set(indexes), of: count, in: tables, to: goal) }
      }
      // The rest of the build meets such an event again, and decides whether it ends the build.
      do { for try await _ in group {} } catch is ProjectionFailure { group.cancelAll() }
    }
    try await tables.reloadState()
  }

  private func build(_ indexes: Set<Int>, of count: Int, in tables: OpenGeneration, to goal: Positions)
    async throws
  {
    let store = tables.store.withOwnWriter()
    try await withCleanup {
      let claim = try await store.loop.run { try await Claim(indexes, of: count, in: store) }
      try await TablesApplier.with(store, of: tables, claim: claim, context) { applier in
        while !applier.state.positions.reaches(goal.filter { claim.includes($0.key) }) {
          try await applier.step()
          projection.noteProgress()
        }
      }
    } cleanup: {
      await store.loop.run { await store.disconnectWriter() }
    }
  }

  /// Applies the backlog without the indexes that only queries use, and then creates these indexes with one sort each. A restart
  /// in between continues without them. PostgreSQL keeps all indexes, because its plans change as the tables grow.
  private func buildBeforeIndexing(_ tables: OpenGeneration, to goal: Positions) async throws {
    if tables.store.isPostgres || tables.declaration.indexes.allSatisfy(\.affectsRows) { return }
    let isWorthwhile =
      tables.state.positions == revision.start
      && revision.start.distance(to: goal) >= Self.unindexedEventsMinimum
    let missing = try await tables.store.change {
      if isWorthwhile { try await $0.dropIndexesOfQueries(in: tables.declaration) }
      return try await $0.reader.missingIndexes(of: tables.declaration)
    }
    if missing.isEmpty { return }
    let limit = min(
      Self.unindexedBytesMaximum, context.settings.limits.sizeBytesMaximum / (missing.count + 1))
    try await catchUp(tables, to: goal) {
      try await tables.store.change { try await $0.reader.size() } < limit
    }
    try await tables.createMissingIndexes { projection.noteProgress() }
  }

  private func fitsInPlace() throws -> Bool {
    let live = projection.state.withLock { $0.live }
    guard let tables = live.tables, !tables.isDamaged, try tables.canAdopt(revision) else { return false }
    // Tables that have stopped cannot show that the revision takes the accepted events.
    return try isActive || live.failure?.isStop != true || revision.acceptedEnd(in: context.log).isEmpty
  }

  /// Rights may have been granted while the projection had no tables from one of the node's own topics.
  private func requireNoHiddenSource() throws {
    let known = projection.entry.latest.topics + projection.topics
    guard let topic = revision.topics.first(where: { !known.contains($0) && context.isWrittenByNode($0) })
    else {
      return
    }
    throw DeclaredProjectionError(
      "revision \(revision.number) reads \(topic), which the latest revision has left")
  }

  /// Continues an unfinished generation, or begins with a snapshot or with empty tables.
  private func openTables() async throws -> OpenGeneration {
    var begun = tables
    // An emptied database lacks the tables of the last attempt. Opening them again creates them, or reports the error.
    if let store = begun?.store, store.isPostgres, (try? await store.state()) == nil { begun = nil }
    if begun?.state.revision != revision {
      begun = nil
      if let unfinished = try await projection.dropCandidates(keeping: revision) {
        begun = try await open(unfinished)
      }
    }
    let snapshots = projection.snapshots
    if let begun, snapshots?.isNeeded(from: begun.state.positions, of: revision) != true { return begun }
    if let restored = try await snapshots?.restore(revision) {
      await context.close(projection.state.withLock { $0.candidate.tables.take() })
      return try await open(restored, isRestored: true)
    }
    if let begun { return begun }
    if isActive && context.log.hasCompactedAway(eventsOf: revision) {
      throw DeclaredProjectionError(
        "the tables of \(name) are lost, and its compacted topic would give other rows",
        hint:
          "`varve recover` takes them from the backup, and `varve replay --projection \(name) --accept-loss` builds new ones"
      )
    }
    return try await open(try await context.models.newGeneration(of: name, version: revision.number))
  }

  private func open(_ generation: Generation, isRestored: Bool = false) async throws -> OpenGeneration {
    let tables = try await projection.open(generation, creating: revision)
    projection.update { $0.candidate.tables = tables }
    if isRestored && tables.state.revision != revision {
      try await tables.prepare(for: revision)
      try await tables.adopt(revision)
    }
    guard tables.state.revision == revision else {
      throw DatabaseError.damaged(target: "\(generation)", findings: ["it was built from another log"])
    }
    return tables
  }

  /// Deletes the candidate if it is damaged, or if it has filled the disk that the tables in use need.
  private func droppingUselessTables<Output>(_ body: () async throws -> Output) async throws -> Output {
    do { return try await body() } catch let error
      where error.showsDamage || error.isOutOfSpace && projection.live != nil
    {
      if case EngineError.damagedCatalogue = error { try await context.models.clearCurrent(of: name) }
      if let useless = try await projection.dropCandidates(keeping: revision) {
        try await context.models.drop(useless)
      }
      throw error
    }
  }

  // MARK: Catching up

  /// Tables that have stopped at an event count as caught up if there are no better ones.
  private func catchUp(
    _ tables: OpenGeneration, to goal: Positions,
    while continues: @escaping @Sendable () async throws -> Bool = { true }
  ) async throws {
    do {
      try await advance(tables, upTo: nil) { $0.reaches(goal) ? false : try await continues() }
    } catch is ProjectionFailure where hasNothingBetter(than: tables.state) {
      return
    }
  }

  private func hasNothingBetter(than stopped: TablesState) -> Bool {
    guard let old = projection.live?.state, !isActive else { return true }
    return old.failure != nil && old.revision.topics == revision.topics
      && stopped.positions.reaches(old.positions)
  }

  private func advance(
    _ tables: OpenGeneration, upTo limits: Positions?,
    while continues: @escaping @Sendable (Positions) async throws -> Bool
  ) async throws {
    try await TablesApplier.with(tables.store, of: tables, upTo: limits, context) { applier in
      while try await continues(applier.state.positions) {
        // Writers must not wait for the turns of other builds.
        let isPaused = projection.state.withLock { $0.lifeCycle.isPaused }
        try await applier.step(taking: isPaused ? nil : context.buildTurns)
        projection.noteProgress()
      }
    }
  }

  func follow() async throws {
    guard let tables else { return try await projection.wait { _ in false } }
    try await droppingUselessTables { try await advance(tables, upTo: nil) { _ in true } }
  }

  func approach(comparing: Bool) async throws -> Outcome {
    try await projection.takeOverFromOwners()
    guard let tables else {
      try await awaitTablesInUse(at: isActive ? [:] : revision.acceptedEnd(in: context.log))
      return try fitsInPlace() ? .done : .outdated
    }
    // The limit grows, or a slow machine would never get to the swap.
    var limit = Self.roundTime
    while true {
      let began = context.time.monotonic
      try await droppingUselessTables {
        try await catchUp(tables, to: tables.state.reachableEnds(in: context.log))
      }
      if comparing, try await findsChanges(in: tables) { return .changes }
      let isAtEnd =
        try tables.state.failure != nil || tables.state.positions.reaches(revision.ends(in: context.log))
      if isAtEnd || context.time.monotonic.since(began) < limit { return .done }
      limit = limit * 5 / 4
    }
  }

  func finish(comparing: Bool) async throws -> Outcome {
    // The last round may have had an unknown outcome.
    if !isActive {
      try await Partition.takeOver(
        projection.entry.active?.guardedPartitions(in: context.log) ?? [], isForced: false)
    }
    let accepted = isActive ? [:] : try revision.acceptedEnd(in: context.log)
    let shown = projection.live?.state.positions ?? [:]
    guard let tables else {
      try await projection.live?.reloadState()
      return try fitsInPlace() && projection.live?.state.positions.reaches(accepted) == true
        ? .done : .outdated
    }
    // Readers have seen the old positions, which must not go back.
    var goal = try revision.ends(in: context.log)
    for (partition, end) in goal {
      goal[partition] = max(min(end, shown[partition] ?? 0), accepted[partition] ?? 0)
    }
    try await catchUp(tables, to: goal)
    guard comparing else { return .done }
    if obstacle == nil && !shown.reaches(accepted) { return .outdated }
    return try await findsChanges(in: tables) ? .changes : .done
  }

  private func awaitTablesInUse(at positions: Positions) async throws {
    try await projection.wait {
      $0.live.failure?.isStop == true || $0.served?.state.positions.reaches(positions) != false
    }
  }

  // MARK: Comparing

  /// The reason why the candidate cannot be compared with the tables of the active revision; nil if it can.
  private var obstacle: String? {
    let state = projection.state.withLock { $0 }
    if let topic = state.entry.active?.topics.first, revision.guardedFrom == nil || revision.topics != [topic]
    {
      return "the file leaves the guarded topic \(topic)"
    }
    guard state.served?.isDamaged == false else {
      return "there are no tables in use with which to compare the rows"
    }
    return state.live.failure?.isStop == true
      ? "the tables in use have stopped, so the rows cannot be compared" : nil
  }

  /// Compares the rows that either side has written since the last comparison, at the position of the tables in use.
  private func findsChanges(in tables: OpenGeneration) async throws -> Bool {
    if obstacle == nil {
      await projection.startComparing()
      try await awaitTablesInUse(at: tables.state.positions)
    }
    guard obstacle == nil, let live = projection.live else {
      return try isHarmless() ? false : refuse(because: obstacle ?? "")
    }
    // A comparison that fails or finds changes leaves the keys unknown, so that the next comparison covers all rows.
    let ofLive = live.changedKeys.withLock { exchange(&$0, with: ChangedKeys.none) }
    var isEqual = false
    defer { tables.changedKeys.withLock { $0 = isEqual ? ChangedKeys.none : nil } }
    let comparison = RowComparison(
      old: live.declaration, new: tables.declaration, isErasure: revision.event.erasureID != 0,
      time: context.time.wall.milliseconds)
    let changes = try await context.models.read(
      live.generation, on: tables.store.loop, allowsLongQueries: true
    ) { old in
      let positions = try await old.positions()
      try await advance(tables, upTo: positions) { !$0.reaches(positions) }
      var changed = tables.changedKeys.withLock { $0 } ?? .unknown
      changed.merge(ofLive ?? .unknown)
      return try await comparison.changes(from: old, to: tables.store, in: changed)
    }
    isEqual = !changes.needsConsent
    return isEqual ? false : refuse(because: "acknowledged rows would change (\(changes.summary))")
  }

  /// True if the candidate needs no comparison, because no event has been accepted, or because it has the same rules for rows.
  private func isHarmless() throws -> Bool {
    guard let active = projection.entry.active, try !active.acceptedEnd(in: context.log).isEmpty else {
      return true
    }
    // The candidate would pass an accepted event at which the tables in use have stopped.
    let stop = projection.live?.state.failure
    return try revision.event.erasureID == 0 && !active.isAccepted(stop)
      && active.parse().rowsFingerprint == revision.parse().rowsFingerprint
  }

  private func refuse(because reason: String) -> Bool {
    projection.update { $0.refusal = reason }
    return true
  }

  // MARK: Swapping

  func publish() async throws {
    guard let tables = tables ?? projection.live else { throw CancellationError() }
    let isInPlace = tables.state.revision != revision
    let relations = try (isInPlace ? revision.parse() : tables.declaration).schema.relations
    try await tables.store.loop.runUncancelled {
      try await context.models.publish(tables.generation, relations, in: tables.store, at: context.time.wall)
      if isInPlace { try await tables.prepare(for: revision) }
    }
  }

  func install() async throws {
    let isInPlace = tables == nil
    guard let tables = tables ?? projection.live else { throw CancellationError() }
    // The error belongs to the former revision, and must not be seen with the new one.
    projection.update { $0.live.failure = nil }
    try await context.loop.runUncancelled {
      if isInPlace {
        try await tables.adopt(revision)
      } else {
        try await context.models.makeCurrent(tables.generation)
      }
      tables.changedKeys.withLock { $0 = nil }
      await projection.replaceTables(by: tables)
    }
    if isInPlace { return }
    projection.counts.logger.info(
      "switched to rebuilt read model", ["tables": .describing(tables.generation)])
  }
}
