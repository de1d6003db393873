import Core
import Database
import Declarations
public import Disk
import EventLog
import Observability
import Projections
import Runtime

/// Adds another node's snapshot to those of this node. `check` throws if a received file is of no use.
public typealias SnapshotFetch =
  @Sendable (Revision, _ isRequired: Bool, _ check: @Sendable (FilePath) async throws -> Void) async throws ->
  Void

/// The snapshots of a declared projection in SQLite. Each file contains its own revision and positions.
final class TablesSnapshots: Sendable {
  private static let policy = SnapshotPolicy()

  private let name: ProjectionName
  private let directory: ReadModelDirectory
  private let context: DeclaredContext
  private let logger: Logger
  /// Only one file can be added at a time, and none may be deleted while it is copied.
  private let access = AsyncMutex()
  private let newest = LockedValue<(state: TablesState, milliseconds: Int64)?>(nil)
  /// The ends of the events that were found to be compacted away, by the ID of their topic.
  private let compactedEnds = LockedValue<[String: Positions]>([:])

  init?(of name: ProjectionName, _ context: DeclaredContext) {
    guard let directory = context.models.snapshotStore else { return nil }
    self.name = name
    self.directory = directory
    self.context = context
    logger = context.logger.with(["projection": .string(name.text)])
  }

  // MARK: Taking

  /// The positions from which tables would be computed again if they were lost.
  func base(of revision: Revision) -> Positions {
    newest.withLock { $0?.state.revision == revision ? $0?.state.positions : nil } ?? revision.start
  }

  func readNewest() async throws {
    await access.lock()
    defer { access.unlock() }
    let found = try await find(checksPages: false) { _ in true }
    newest.withLock { $0 = found.map { ($0.state, $0.snapshot.time) } }
  }

  private func isDue(_ state: TablesState) -> Bool {
    let base = base(of: state.revision)
    let log = context.log
    let distance = base.distance(to: state.positions)
    if distance == 0 { return false }
    let taken = newest.withLock { $0?.state.revision == state.revision ? $0?.milliseconds : nil } ?? 0
    let age = Duration.milliseconds(abs(context.time.wall.milliseconds - taken))
    return log.hasDeleted(from: base, of: state.revision)
      || (distance >= Self.policy.everyEvents || log.hasDropped(from: base, of: state.revision))
        && age >= Self.policy.checkInterval
      || age >= context.settings.snapshotInterval && log.removesEvents(of: state.revision)
  }

  func takeIfDue(of tables: OpenGeneration) async throws -> Bool {
    await access.lock()
    defer { access.unlock() }
    // The copy may be ahead of this state, but never behind it.
    let state = tables.state
    if state.loss != nil {
      // Once the log has grown again, a snapshot with the lost events would look like a valid one.
      try directory.setAsideSnapshots(before: tables.generation)
      return false
    }
    guard isDue(state) else { return false }
    try await directory.addSnapshot(of: name, version: state.revision.number, at: context.time.wall) { path in
      try await tables.store.copy(to: path.string)
    }
    newest.withLock { $0 = (state, context.time.wall.milliseconds) }
    _ = try await context.loop.pool.perform(whenFull: .wait, refusal: { $0 as any Error }) { [self] in
      try directory.prune(name, keep: Self.policy.keep)
    }
    logger.info("snapshot taken", ["tables": .describing(tables.generation)])
    return true
  }

  func remove(before revision: Int) async throws {
    await access.lock()
    defer { access.unlock() }
    try await context.blocking { [self] in try directory.removeCopies(of: name, before: revision) }
  }

  // MARK: Restoring

  func noteCompaction(before end: ConsistencyToken) {
    guard let topic = try? context.log.topic(end.partition.topic) else { return }
    compactedEnds.withLock {
      $0[topic.id.description, default: [:]].merge([end.partition: end.next.value], uniquingKeysWith: max)
    }
  }

  /// True if the log lacks events that tables at some positions need, so that only a snapshot can bring the tables further.
  func isNeeded(from positions: Positions, of revision: Revision) -> Bool {
    let ends = compactedEnds.withLock { known in revision.event.sources.flatMap { known[$0.topicID] ?? [:] } }
    return context.log.hasDeleted(from: positions, of: revision)
      || ends.contains { $0.value > max(positions[$0.key] ?? 0, revision.acceptedEnds[$0.key] ?? 0) }
  }

  /// Returns a new generation that can adopt a revision and continue with the log; nil if no snapshot gives one.
  func restore(_ target: Revision) async throws -> Generation? {
    await access.lock()
    defer { access.unlock() }
    var found = try await find { try self.canContinue($0, as: target) }
    let isActive = context.history.withLock { $0.entries[name]?.activated == target.number }
    let isRequired =
      isNeeded(from: target.start, of: target) || isActive && context.log.hasCompactedAway(eventsOf: target)
    if found == nil, let fetch = context.settings.fetchSnapshot,
      isRequired || isActive && context.log.hasDropped(from: target.start, of: target)
    {
      try await fetch(target, isRequired) { [self] path in
        let state = try await directory.inspectSnapshot(at: path, on: context.loop.pool) {
          try await TablesState.read(from: $0)
        }
        guard let state, try canContinue(state, as: target) else {
          throw DeclaredProjectionError("its snapshot is too old")
        }
      }
      found = try await find(checksPages: false) { try self.canContinue($0, as: target) }
    }
    guard let found else { return nil }
    let generation = try directory.newGeneration(of: name, version: target.number)
    try await directory.copy(found.snapshot, to: directory.file(of: generation), on: context.loop.pool)
    newest.withLock { $0 = (found.state, found.snapshot.time) }
    logger.info("read model restored from snapshot")
    return generation
  }

  /// Copies the newest snapshot that has no event beyond some positions, and is less than a distance from them; false if there is none.
  func copy(of revision: Revision, upTo goal: Positions, within distance: Int, to file: String) async throws
    -> Bool
  {
    await access.lock()
    defer { access.unlock() }
    guard
      let found = try await find(where: {
        $0.revision == revision && goal.reaches($0.positions) && $0.positions.distance(to: goal) < distance
      })
    else {
      return false
    }
    try await directory.copy(found.snapshot, to: FilePath(file), on: context.loop.pool)
    return true
  }

  private func canContinue(_ state: TablesState, as target: Revision) throws -> Bool {
    guard state.loss == nil, !isNeeded(from: state.positions, of: target),
      context.history.withLock({ $0.entries[name]?.revisions.contains(state.revision) == true })
    else { return false }
    if state.revision.number >= target.number { return state.revision == target }
    let change = state.change(from: try state.revision.parse(), to: try target.parse(), of: target)
    if case .rebuild = change { return false }
    return true
  }

  private func find(
    checksPages: Bool = true, where isWanted: @escaping @Sendable (TablesState) throws -> Bool
  ) async throws
    -> (snapshot: Snapshot, state: TablesState)?
  {
    try await directory.newestSnapshot(of: name, checksPages: checksPages, on: context.loop.pool, logger) {
      _, tables in
      try await TablesState.read(from: tables).flatMap { try isWanted($0) ? $0 : nil }
    }
  }
}

extension EventLog {
  /// True if a partition that a revision reads now begins after its position.
  func hasDeleted(from positions: Positions, of revision: Revision) -> Bool {
    sources(of: revision).contains { $0.extent().first.value > positions[$0.id, default: 0] }
  }

  /// True if events behind a position have left the cache, so that a replay would read them from Kafka.
  func hasDropped(from positions: Positions, of revision: Revision) -> Bool {
    sources(of: revision).contains { $0.remoteOffsets.contains(positions[$0.id, default: 0]) }
  }

  func removesEvents(of revision: Revision) -> Bool {
    // The owner of an external topic may remove events at any time.
    !revision.externalTopics.isEmpty || compactsEvents(of: revision)
      || sources(of: revision).contains { $0.settings.expiresEvents || hasBaselines(of: $0.id.topic) }
  }

  /// True if compaction may have removed events on which the rows depend, as those of a counter do.
  func hasCompactedAway(eventsOf revision: Revision) -> Bool {
    let compacted = sources(of: revision).filter {
      $0.settings.cleanup.compacts && $0.hasSealedRecords
    }
    // The projection itself reports a declaration that cannot be parsed.
    guard !compacted.isEmpty, let declaration = try? revision.parse() else { return false }
    return compacted.contains { declaration.needsHistory(of: $0.id.topic) }
  }

  /// The compacted topics of which a declaration needs more than the last record of each key.
  func compactedHistory(of declaration: Declaration) -> [TopicName] {
    declaration.topics.filter {
      (try? sourceSettings(of: $0))?.cleanup.compacts == true && declaration.needsHistory(of: $0)
    }
  }

  func compactsEvents(of revision: Revision) -> Bool {
    sources(of: revision).contains { $0.settings.cleanup.compacts }
  }

  /// The projection itself reports a topic that is deleted or damaged.
  private func sources(of revision: Revision) -> [any SourcePartition] {
    (try? revision.partitions(in: self)) ?? []
  }
}
