import Core
public import Database
import Declarations
import EventLog
public import Projections
import Protobuf
import Publishing
import Runtime

/// The engine's own data in the tables of a declared projection. It is committed together with the rows.
public struct TablesState: Sendable {
  /// The names in `varve_state`.
  enum Key {
    static let declaration = "declaration"
    static let order = "order"
    static let loss = "loss"
    static let error = "error"
    static func timeline(of topic: TopicName) -> String { "timeline.\(topic)" }
    static func landmark(of partition: PartitionID) -> String { "landmark.\(partition)" }
    /// The start of an external topic's `TombstoneWindow`.
    static func complete(_ topic: TopicName) -> String { "complete.\(topic)" }
    static func changes(of table: String) -> String { "changes.\(table)" }
    static func compared(_ table: String) -> String { "compared.\(table)" }
    /// An index that was changed for a revision which the tables have not adopted.
    static func prepared(_ index: String) -> String { "prepared.\(index)" }
    static func reached(_ revision: Revision) -> String { "revision.\(revision.number)" }
  }

  static let schema = Schema("declared", DeclaredMigrations.migrations)
  /// Producers choose the types, so their number needs a limit. Further ones are counted together.
  static let typesMaximum = 1000
  static let otherTypes = "(other types)"

  public let revision: Revision
  package var positions: Positions
  var orderOffset: Int64
  public internal(set) var rejected: Int64
  /// The number of unhandled events for every type that has occurred.
  public internal(set) var types: [String: Int64]
  public internal(set) var failure: ProjectionFailure?
  var values: [String: String] = [:]

  public var tokens: [ConsistencyToken] { positions.tokens }
  /// Set if the log was once seen to end before the tables. New events may have hidden that since.
  public var loss: String? { values[Key.loss] }

  /// Nil if the projection's tables have not been created.
  public static func read(from tables: TableReader) async throws(DatabaseError) -> TablesState? {
    let rows = try await tables.rows("SELECT name, value FROM varve_state") { row throws(DatabaseError) in
      (try row.take(String.self), try row.take(ByteBuffer.self))
    }
    var values = Dictionary(rows) { first, _ in first }
    guard let bytes = values.removeValue(forKey: Key.declaration) else { return nil }
    let revision: Revision
    do { revision = try Revision(stored: bytes) } catch {
      throw .damaged(target: "varve_state", findings: ["\(error)"])
    }
    let types = try await tables.rows("SELECT type, unhandled FROM varve_types") {
      row throws(DatabaseError) in
      (try row.take(String.self), try row.take(Int64.self))
    }
    let rejected = try await tables.first("SELECT count(*) FROM varve_rejects") { row throws(DatabaseError) in
      try row.take(Int64.self)
    }
    let failure = try await tables.failures().first
    return TablesState(
      revision: revision, positions: try await tables.positions(),
      orderOffset: values[Key.order].flatMap { Int64($0.utf8Text) } ?? 0, rejected: rejected ?? 0,
      types: Dictionary(types, uniquingKeysWith: +), failure: failure, values: values.mapValues(\.utf8Text))
  }

  /// Adds the progress that another writer of the same tables has seen.
  func merging(_ other: TablesState) -> TablesState {
    var merged = self
    merged.positions.merge(other.positions, uniquingKeysWith: max)
    merged.types.merge(other.types, uniquingKeysWith: max)
    merged.rejected = max(rejected, other.rejected)
    return merged
  }

  /// The work that brings these tables, which have the declaration `old`, to another revision.
  func change(from old: Declaration, to new: Declaration, of target: Revision) -> DeclarationChange {
    let change = new.change(
      from: old, seenTypes: types[Self.otherTypes] == nil ? Set(types.keys) : nil, rejected: rejected)
    if case .rebuild = change { return change }
    if target.event.buildRevision > revision.number { return .rebuild(reason: "a rebuild was requested") }
    // This node may have finished a build that the leader has given up.
    if target.event.buildRevision < revision.event.buildRevision {
      return .rebuild(reason: "the revision of these tables was given up")
    }
    if target.event.stopsAtUnknownTypes && !revision.event.stopsAtUnknownTypes {
      return .rebuild(reason: "unknown types stop the projection now")
    }
    return change
  }
}

extension TableReader {
  /// The positions in a database server. Throws if a restore has removed the tables, or taken them back to before a revision.
  func positions(since revision: Revision) async throws(DatabaseError) -> Positions {
    let found: [(PartitionID, Int64)]
    do throws(DatabaseError) {
      found = try await rows(
        "SELECT p.topic, p.partition, p.next_offset FROM varve_positions p JOIN varve_state s ON s.name = ?1",
        TablesState.Key.reached(revision)
      ) { row throws(DatabaseError) in (try row.takePartition(), try row.take(Int64.self)) }
    } catch {
      guard case .statement = error else { throw error }
      throw .lostCommits(of: revision.name)
    }
    if found.isEmpty { throw .lostCommits(of: revision.name) }
    return Positions(found, uniquingKeysWith: max)
  }

  /// The indexes of a declaration that its tables in SQLite lack.
  func missingIndexes(of declaration: Declaration) async throws(DatabaseError) -> [Declaration.Definition] {
    let names = try await rows("SELECT name FROM sqlite_schema WHERE type = 'index'") {
      row throws(DatabaseError) in
      try row.take(String.self)
    }
    return declaration.indexes.filter { !$0.affectsRows && !names.contains($0.name) }
  }

  /// The indexes that may differ from the declaration of the tables, because they were prepared for another revision.
  func preparedIndexes() async throws(DatabaseError) -> [String] {
    try await rows("SELECT value FROM varve_state WHERE name > 'prepared.' AND name < 'prepared/'") {
      row throws(DatabaseError) in
      try row.take(ByteBuffer.self).utf8Text
    }
  }

  /// The rejected events of a declared projection from a position on, by topic, partition and offset.
  public func rejectedEvents(from start: ConsistencyToken?, limit: Int) async throws(DatabaseError)
    -> [RejectedEvent]
  {
    try await rows(
      """
      SELECT topic, partition, event_offset, type, cause FROM varve_rejects
      WHERE (topic, partition, event_offset) >= (?1, ?2, ?3) ORDER BY topic, partition, event_offset LIMIT ?4
      """, start?.partition.topic.text ?? "", start?.partition.index ?? 0, start?.next.value ?? 0, limit
    ) { row throws(DatabaseError) in
      RejectedEvent(
        partition: try row.takePartition(), offset: try row.take(), type: try row.take(),
        cause: try row.take())
    }
  }
}

extension DatabaseError {
  static func lostCommits(of name: ProjectionName) -> DatabaseError {
    .cannotOpen(
      target: "the tables of \(name)", reason: "the database has lost commits, which are being applied again")
  }
}

extension TableWriter {
  /// Excludes the other writers of shared tables until the end of the transaction.
  func lockState() throws(DatabaseError) {
    try write("UPDATE varve_state SET name = name WHERE name = ?1", TablesState.Key.declaration)
  }

  func setRevision(_ revision: Revision) throws {
    try setState(TablesState.Key.declaration, try revision.event.serializedBytes())
    try setState(TablesState.Key.reached(revision), ByteBuffer())
  }

  func setState(_ name: String, _ value: ByteBuffer) throws(DatabaseError) {
    try write(
      "INSERT INTO varve_state (name, value) VALUES (?1, ?2) ON CONFLICT (name) DO UPDATE SET value = excluded.value",
      name, value)
  }

  func clearPreparedIndexes() throws(DatabaseError) {
    try write("DELETE FROM varve_state WHERE name > 'prepared.' AND name < 'prepared/'")
  }

  func setPositions(_ positions: Positions) throws(DatabaseError) {
    for (partition, next) in positions {
      try write(
        """
        INSERT INTO varve_positions (topic, partition, next_offset) VALUES (?1, ?2, ?3)
        ON CONFLICT (topic, partition) DO UPDATE SET next_offset = excluded.next_offset
        """, partition.topic.text, partition.index, next)
    }
  }

  func add(_ event: RejectedEvent) throws(DatabaseError) {
    try write(
      "INSERT INTO varve_rejects (topic, partition, event_offset, type, cause) VALUES (?1, ?2, ?3, ?4, ?5)",
      event.partition.topic.text, event.partition.index, event.offset, event.type, event.cause)
  }

  func addUnhandled(_ count: Int64, ofType type: String) throws(DatabaseError) {
    try write(
      """
      INSERT INTO varve_types (type, unhandled) VALUES (?1, ?2)
      ON CONFLICT (type) DO UPDATE SET unhandled = varve_types.unhandled + excluded.unhandled
      """, type, count)
  }

  func setFailure(_ failure: ProjectionFailure?) throws(DatabaseError) {
    try write("DELETE FROM varve_failures")
    if let failure { try EngineTables.recordFailure(failure, self) }
  }
}

extension Tables {
  func create(_ declaration: Declaration) async throws(DatabaseError) {
    for definition in declaration.tables + declaration.indexes { try await run(definition.create) }
    try await replaceViews(declaration.schema.relations)
  }

  /// Takes the views from a declaration, and also the named indexes and all indexes that were prepared before.
  func prepare(indexes changed: [String], for declaration: Declaration) async throws(DatabaseError) {
    let names = Set(changed + (try await reader.preparedIndexes()))
    for name in names.sorted() {
      try await dropIndex(name)
      try writer.setState(TablesState.Key.prepared(name), ByteBuffer(name))
    }
    try await replaceViews(declaration.schema.relations)
    for index in declaration.indexes where names.contains(index.name) { try await run(index.create) }
  }

  private func dropIndex(_ name: String) async throws(DatabaseError) {
    let sql = "DROP INDEX IF EXISTS \(DynamicSQL.quoted(name))"
    try await run(DialectSQL(sqlite: sql, postgres: sql))
  }

  /// Drops the indexes in SQLite that cannot reject an event, and that the plans of the handlers do not use.
  func dropIndexesOfQueries(in declaration: Declaration) async throws(DatabaseError) {
    var unused = declaration.indexes.filter { !$0.affectsRows }.map(\.name)
    for statement in declaration.handlers.flatMap(\.statements) where !unused.isEmpty {
      let plan = try await reader.plan(of: statement)
      unused.removeAll { name in plan.contains { "\($0) ".contains(" INDEX \(name) ") } }
    }
    for name in unused { try await dropIndex(name) }
  }
}

extension Store {
  func state() async throws -> TablesState {
    guard let state = try await inspect(TablesState.read(from:)) else {
      throw DatabaseError.damaged(target: "varve_state", findings: ["the declaration is missing"])
    }
    return state
  }

  /// Migrates the engine's tables, and creates those of a revision in a store that has none.
  func prepare(creating revision: Revision?) async throws {
    try await migrateTables(of: TablesState.schema)
    guard let revision else { return }
    try await change { tables in
      guard try await TablesState.read(from: tables.reader) == nil else { return }
      try await tables.create(try revision.parse())
      try tables.writer.setPositions(revision.start)
      try tables.writer.setRevision(revision)
    }
  }
}
