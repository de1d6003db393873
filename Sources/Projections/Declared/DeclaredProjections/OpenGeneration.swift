import Core
import Database
import Declarations
import EventLog
import Projections
import Protobuf
import Publishing
import Runtime

/// One generation of a declared projection's tables, with the thread that writes them.
final class OpenGeneration: Sendable {
  /// The tables after a transaction.
  final class Commit: Sendable {
    let state: TablesState
    let declaration: Declaration
    let tagger: RowTagger
    let version: TablesVersion

    fileprivate init(
      _ state: TablesState, _ declaration: Declaration, _ tagger: RowTagger, _ generation: Generation
    ) {
      self.state = state
      self.declaration = declaration
      self.tagger = tagger
      version = TablesVersion(build: "\(generation.number).\(state.revision.number)", positions: state.tokens)
    }
  }

  enum Damage: Comparable {
    /// The tables cannot go on, but the rows that can be read are right.
    case incomplete
    case wrongRows
  }

  let generation: Generation
  let store: Store
  /// True on a follower that shares the tables with the leader, and writes only the partitions that it owns.
  let isObserved: Bool
  /// True once this node, as the leader, has made the change topics equal to these tables.
  let hasPublished = LockedValue(false)
  /// The last text that `shareError` has stored.
  let sharedError = LockedValue<String?>(nil)
  /// Nil unless the tables are being compared with others.
  let changedKeys = LockedValue<ChangedKeys?>(nil)
  let watches = RowWatches()
  private let hasClosed = LockedValue(false)
  private let damage = LockedValue<Damage?>(nil)
  private let last: LockedValue<(commit: Commit, isOutdated: Bool)>
  private let onCommit: @Sendable () -> Void

  var commit: Commit { last.withLock { $0.commit } }
  var state: TablesState { commit.state }
  var declaration: Declaration { commit.declaration }
  var isClosed: Bool { hasClosed.withLock { $0 } }
  var isDamaged: Bool { damage.withLock { $0 != nil } }
  var hasWrongRows: Bool { damage.withLock { $0 == .wrongRows } }

  init(
    _ generation: Generation, creating revision: Revision?, isObserved: Bool = false,
    _ context: DeclaredContext,
    onCommit: @escaping @Sendable () -> Void
  ) async throws {
    let loop = try context.startLoop("tables-\(generation.projection)")
    self.isObserved = isObserved
    var opened: Store?
    do {
      let store = try await context.models.withCache(bytes: context.cacheBytesPerStore).open(
        generation, on: loop)
      opened = store
      if !isObserved { try await store.prepare(creating: revision) }
      let state = try await store.state()
      let declaration = try await loop.run { try state.revision.parse() }
      last = LockedValue((Commit(state, declaration, RowTagger(declaration), generation), false))
      self.generation = generation
      self.store = store
      self.onCommit = onCommit
    } catch {
      await context.close(opened, on: loop)
      throw error
    }
  }

  func beginCommit() { last.withLock { $0.isOutdated = true } }

  /// Ends all watches, since no commit will follow.
  func beginClosing() {
    hasClosed.withLock { $0 = true }
    watches.notify(of: nil)
  }

  /// - Parameters:
  ///   - tags: the rows that were written since the last commit; nil if they are not known.
  ///   - hasOtherWriters: true if other tasks record commits too, so that some of the positions may be outdated.
  func recordCommit(_ state: TablesState, writing tags: Set<RowTag>? = nil, hasOtherWriters: Bool = false)
    throws
  {
    let before = commit
    if state.revision.number < before.state.revision.number {
      throw DatabaseError.lostCommits(of: generation.projection)
    }
    let isRevised = before.state.revision.number != state.revision.number
    let declaration = isRevised ? try state.revision.parse() : before.declaration
    let tagger = isRevised ? RowTagger(declaration) : before.tagger
    let merges = hasOtherWriters && !isRevised
    if merges ? !before.state.positions.reaches(state.positions) : state.positions != before.state.positions {
      watches.notify(of: tags)
    }
    last.withLock { last in
      // A task that has read the state before a revision must not bring the former revision back.
      if merges && last.commit.state.revision.number != state.revision.number { return }
      last = (
        Commit(merges ? state.merging(last.commit.state) : state, declaration, tagger, generation), false
      )
    }
    if isRevised { watches.notify(of: nil) }
    onCommit()
  }

  func read<Output: Sendable>(
    isBrief: Bool,
    _ body:
      @escaping @Sendable (TableReader, PublishedSchema, TablesVersion) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    let before = commit
    return try await store.read(isBrief: isBrief) { tables throws(DatabaseError) in
      let (commit, isOutdated) = self.last.withLock { $0 }
      var version = commit.version
      if self.store.isPostgres {
        version.positions = try await Self.positions(in: tables, notBefore: before.state).tokens
      } else if isOutdated || commit !== before {
        // SQLite has taken its snapshot by now. Unless a commit has begun meanwhile, its position is known without a query.
        version.positions = try await tables.positions().tokens
      }
      return try await body(tables, commit.declaration.schema, version)
    }
  }

  private static func positions(in tables: TableReader, notBefore known: TablesState)
    async throws(DatabaseError) -> Positions
  {
    let positions = try await tables.positions(since: known.revision)
    guard positions.reaches(known.positions) else { throw .lostCommits(of: known.revision.name) }
    return positions
  }

  private func storedPositions(notBefore known: TablesState) async throws(DatabaseError) -> Positions {
    try await store.inspect { tables throws(DatabaseError) in
      try await Self.positions(in: tables, notBefore: known)
    }
  }

  /// Learns how far the leader has brought the tables. Returns true if they have moved.
  func observePositions() async throws -> Bool {
    let known = state
    var new = known
    new.positions = try await storedPositions(notBefore: known)
    if new.positions == known.positions { return false }
    new.failure = nil
    try await recordObserved(new)
    return true
  }

  /// Records commits that another node has made.
  func recordObserved(_ new: TablesState, isSetBack: Bool = false) async throws {
    let known = state.positions
    var tags: Set<RowTag>?
    if !known.reaches(new.positions) && !declaration.schema.queries.isEmpty {
      tags = try await store.inspect { tables throws(DatabaseError) in
        try await SharedTags(of: self.declaration).load(from: known, to: new.positions, in: tables)
      }
    }
    try recordCommit(new, writing: tags, hasOtherWriters: !isSetBack)
  }

  func hasLostCommits() async throws -> Bool {
    let known = state
    do {
      _ = try await storedPositions(notBefore: known)
      return false
    } catch  where error == .lostCommits(of: generation.projection) {
      return true
    }
  }

  /// Returns true if the tables counted as intact until now. Tables that have once shown damage are never kept, since another
  /// attempt may not touch the damaged page.
  func mark(_ new: Damage) -> Bool { damage.withLock { exchange(&$0, with: max($0 ?? new, new)) == nil } }

  func reloadState() async throws { try recordCommit(try await store.state()) }

  /// True if a revision would give the rows that the tables have.
  func canAdopt(_ target: Revision) throws -> Bool {
    if state.revision.number >= target.number { return state.revision.number == target.number }
    if case .rebuild = state.change(from: declaration, to: try target.parse(), of: target) { return false }
    return true
  }

  /// Creates the indexes and views of a revision that the tables can adopt. Readers can block this. It can be repeated.
  func prepare(for revision: Revision) async throws {
    let new = try revision.parse()
    let changed: [String] =
      switch state.change(from: declaration, to: new, of: revision) {
      case .inPlace(let dropped, let created): dropped + created.map(\.name)
      case .none, .rebuild: []
      }
    try await store.change { try await $0.prepare(indexes: changed, for: new) }
  }

  /// Takes back the indexes of a revision that was given up after `prepare`.
  func undoPreparation() async throws {
    let prepared = try await store.inspect { tables throws(DatabaseError) in
      try await tables.preparedIndexes()
    }
    if prepared.isEmpty { return }
    try await store.change { tables in
      try await tables.prepare(indexes: [], for: self.declaration)
      try tables.writer.clearPreparedIndexes()
    }
  }

  /// Creates the indexes that tables in SQLite lack. A build leaves indexes out at first, and a power cut may take their creation back.
  func createMissingIndexes(onProgress: () -> Void) async throws {
    if store.isPostgres { return }
    let missing = try await store.inspect { tables throws(DatabaseError) in
      try await tables.missingIndexes(of: self.declaration)
    }
    for index in missing {
      try Task.checkCancellation()
      try await store.change { try await $0.run(index.create) }
      onProgress()
    }
  }

  /// Brings prepared tables to their revision. No applier may be running.
  func adopt(_ revision: Revision) async throws {
    let old = declaration
    let new = try revision.parse()
    try await store.change { tables in
      for (table, filters) in old.schema.changes where new.schema.changes[table] != filters {
        try tables.writer.setState(TablesState.Key.changes(of: table), ByteBuffer())
      }
      try tables.writer.clearPreparedIndexes()
      try tables.writer.setFailure(nil)
      try tables.writer.setRevision(revision)
    }
    try await reloadState()
  }

  /// A build publishes no changes, so tables from a snapshot have to be compared with their topics like any others.
  func clearChangeStamps() async throws {
    try await store.change {
      for table in self.declaration.schema.changes.keys {
        try $0.writer.setState(TablesState.Key.changes(of: table), ByteBuffer())
      }
    }
  }

  /// Notes it in the tables if they contain events that the log has lost, and otherwise notes the timelines that they continue on.
  func checkForLoss(in log: EventLog) async throws {
    let known = state
    // The owners of shared partitions may have applied events that this node has yet to read.
    if log.acceptsAppends && log.mayLag { try await log.passBarrier() }
    var values: [String: String] = [:]
    for name in known.revision.topics where log.hasTopic(name) {
      let topic = try log.topic(name)
      let key = TablesState.Key.timeline(of: name)
      // The end of a damaged partition is not final, since a repair may bring back its records.
      for partition in topic.partitions where partition.status == .open {
        let id = partition.id
        let position = known.positions[partition.id, default: 0]
        var end = partition.extent(.written).end.value
        if let origin = known.values[key].flatMap({ TopicTimeline.ID($0[...]) }), topic.timeline.beganAt > 0 {
          end = min(end, topic.timeline.resumption(of: position, in: id.index, from: origin))
        }
        guard end < position else { continue }
        values[TablesState.Key.loss] =
          EventLoss.shortened(id, applied: LogOffset(position), end: LogOffset(end)).description
      }
      values[key] = topic.timeline.id.description
    }
    let changed = values.filter { known.values[$0.key] != $0.value }
    if changed.isEmpty { return }
    try await store.change {
      for (key, value) in changed { try $0.writer.setState(key, ByteBuffer(value)) }
    }
    try await reloadState()
  }
}
