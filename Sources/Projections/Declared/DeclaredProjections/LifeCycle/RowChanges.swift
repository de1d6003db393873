import CommandLine
import Core
import Database
import Declarations
import EventLog
import Projections
import Publishing

/// The differences between the tables in use and the tables that a revision or an erasure would give.
public struct RowChanges: Codable, Sendable {
  public struct Row: Codable, Sendable {
    public let before, after: String?
  }

  public struct Table: Codable, Sendable {
    public let table: String
    public fileprivate(set) var added = 0, changed = 0, removed = 0
    /// The columns whose values change.
    public fileprivate(set) var columns: [String] = []
    /// The changes of the table's definition, such as "the column fee is new".
    public fileprivate(set) var remarks: [String] = []
    /// The first rows of each kind of change.
    public fileprivate(set) var examples: [Row] = []

    /// The counts in words, without any value of a row.
    public var summary: String {
      let names = columns.isEmpty ? "" : " in \(columns.joined(separator: ", "))"
      let counts = [(added, "added"), (changed, "changed" + names), (removed, "removed")]
      let parts = counts.filter { $0.0 > 0 }.map { "\($0.0.counted("row")) \($0.1)" }
      return "\(table): " + (parts + remarks).joined(separator: "; ")
    }
  }

  public let projection: String
  public fileprivate(set) var tables: [Table] = []
  /// The number of events that only the new tables reject, and the position and cause of the first such event.
  public fileprivate(set) var rejected = 0
  public fileprivate(set) var firstRejected: String?
  /// The number of rows that would become due at once, by timer or call.
  public internal(set) var due: [String: Int] = [:]
  /// True if the changes concern what a guard has acknowledged, or make rows due.
  public internal(set) var needsConsent = false

  /// The rows that would become due, in words.
  public var dueRows: [String] {
    due.sorted { $0.key < $1.key }.map { "\($0.value.counted("row")) of \($0.key) would be due at once" }
  }

  init(projection: String) { self.projection = projection }

  /// The number of rejected events in words; nil if there is no such event.
  public var rejections: String? {
    firstRejected.map { "\(rejected.counted("event")) rejected, first \($0)" }
  }

  /// The changes in words. It has no value of a row, so it may be stored where no erasure reaches.
  var summary: String {
    (tables.map(\.summary) + [rejections].compactMap { $0 } + dueRows).joined(separator: "; ")
  }
}

/// The keys of the rows that tables have written since they were last compared.
struct ChangedKeys: Sendable {
  private static let countMaximum = 200_000

  /// Nil if any row may have changed.
  private(set) var keys: [String: Set<[SQLValue]>]?
  private(set) var hasRejections = true
  private var count = 0

  static let unknown = ChangedKeys()
  static let none = ChangedKeys(keys: [:], hasRejections: false)

  mutating func add(_ changes: [(event: Int, change: RowChange)], of declaration: Declaration, rejects: Bool)
  {
    hasRejections = hasRejections || rejects
    count += changes.count
    if count > Self.countMaximum { self = .unknown }
    guard keys != nil else { return }
    for shape in declaration.shapes {
      for (_, change) in changes where change.table == shape.name {
        keys?[shape.name, default: []].insert(shape.orderValues(of: change.row))
      }
    }
  }

  mutating func merge(_ other: ChangedKeys) {
    hasRejections = hasRejections || other.hasRejections
    keys = other.keys.flatMap { keys?.merging($0) { $0.union($1) } }
  }
}

/// A comparison of the rows of two declarations. Tables and columns are matched by name, and rows by primary key.
struct RowComparison {
  private static let examplesMaximum = 10
  private static let keysPerQuery = 64
  private static let pageRows = 1000

  let old: Declaration
  let new: Declaration
  /// True if the new tables leave out erased events, whose rows are meant to go.
  let isErasure: Bool
  /// The present, in milliseconds since 1970.
  let time: Int64

  /// Compares a snapshot of the old tables with the new tables, which nothing may write meanwhile.
  ///
  /// - Parameter changed: the only rows that can differ.
  func changes(from before: TableReader, to after: Store, in changed: ChangedKeys = .unknown) async throws
    -> RowChanges
  {
    var changes = RowChanges(projection: new.name.text)
    for name in Set((old.tables + new.tables).map(\.name)).sorted() {
      let keys = changed.keys.map { Array($0[name] ?? []) }
      if keys?.isEmpty == true { continue }
      var table = RowChanges.Table(table: name)
      switch (old.table(name), new.table(name)) {
      case (let former?, let later?):
        try await compare(former, before, with: later, after, keys: keys, into: &table)
        if table.added + table.changed + (isErasure ? 0 : table.removed) > 0 { changes.needsConsent = true }
      case (nil, let later?) where keys == nil:
        table = try await after.read { tables throws(DatabaseError) in try await Self.whole(later, in: tables)
        }
      case (let former?, nil) where keys == nil:
        table.removed = try await before.count(name)
        table.remarks = ["the table \(former.name) is dropped"]
      default: break
      }
      if table.added + table.changed + table.removed > 0 || !table.remarks.isEmpty {
        changes.tables.append(table)
      }
    }
    if changed.hasRejections { try await compareRejections(before, after, into: &changes) }
    if isErasure { changes.due = try await newlyDue(before, after) }
    changes.needsConsent =
      old.guardedTopic != nil && (changes.needsConsent || changes.rejected > 0 || !changes.due.isEmpty)
    return changes
  }

  /// An erased row may have held back a timer or a call, as the row of a user who wants no mail does.
  private func newlyDue(_ before: TableReader, _ after: Store) async throws -> [String: Int] {
    let time = time
    var counts: [String: Int] = [:]
    for work in new.dueWork where old.dueWork.contains(where: { $0.fingerprint == work.fingerprint }) {
      let later = try await after.read { tables throws(DatabaseError) in
        try await work.count(dueAt: time, in: tables)
      }
      let added = try await later - work.count(dueAt: time, in: before)
      if added > 0 { counts[work.label] = added }
    }
    return counts
  }

  /// The changes if there are no tables in use.
  static func changes(creating declaration: Declaration, in store: Store) async throws -> RowChanges {
    try await store.read { tables throws(DatabaseError) in
      var changes = RowChanges(projection: declaration.name.text)
      for table in declaration.schema.relations where table.query == nil {
        changes.tables.append(try await whole(table, in: tables))
      }
      return changes
    }
  }

  private static func whole(_ relation: Relation, in tables: TableReader) async throws(DatabaseError)
    -> RowChanges.Table
  {
    var table = RowChanges.Table(table: relation.name)
    table.added = try await tables.count(relation.name)
    table.remarks = ["the table is new"]
    let shape = SchemaShape.Table(
      name: relation.name, columns: relation.columns.map(\.name), key: relation.key)
    table.examples = try await tables.page(of: shape, after: nil, rows: examplesMaximum).map {
      RowChanges.Row(before: nil, after: text(of: $0, relation.columns))
    }
    return table
  }

  private func compare(
    _ former: Relation, _ before: TableReader, with later: Relation, _ after: Store, keys: [[SQLValue]]?,
    into table: inout RowChanges.Table
  ) async throws {
    let shared = former.columns.filter { later.column($0.name)?.type.isStored(like: $0.type) == true }
    let retyped = former.columns.filter { later.column($0.name) != nil && !shared.contains($0) }.map(\.name)
    table.remarks =
      later.columns.filter { former.column($0.name) == nil }.map { "the column \($0.name) is new" }
      + former.columns.filter { later.column($0.name) == nil }.map { "the column \($0.name) is dropped" }
      + retyped.map { "the column \($0) has another type" }
    if former.key != later.key { table.remarks.append("the primary key is different") }
    guard former.key == later.key, retyped.isEmpty else {
      // Such rows cannot be matched, so all of them count as changed.
      table.changed = try await before.count(former.name)
      return
    }
    let shape = SchemaShape.Table(name: former.name, columns: shared.map(\.name), key: former.key)
    guard let keys else {
      return try await TableComparison.forEachDifference(in: shape, before, after) {
        Self.add($0.left, $0.right, of: shared, to: &table)
      }
    }
    for start in stride(from: 0, to: keys.count, by: Self.keysPerQuery) {
      let some = Array(keys[start...].prefix(Self.keysPerQuery))
      let left = try await before.rows(of: shape, withKeys: some, slots: Self.keysPerQuery)
      let right = try await after.read { tables throws(DatabaseError) in
        try await tables.rows(of: shape, withKeys: some, slots: Self.keysPerQuery)
      }
      for key in some where left[key] != right[key] {
        Self.add(left[key], right[key], of: shared, to: &table)
      }
    }
  }

  private static func add(
    _ before: [SQLValue]?, _ after: [SQLValue]?, of columns: [Relation.Column],
    to table: inout RowChanges.Table
  ) {
    let count: WritableKeyPath<RowChanges.Table, Int> =
      before == nil ? \.added : after == nil ? \.removed : \.changed
    table[keyPath: count] += 1
    if table[keyPath: count] <= examplesMaximum {
      table.examples.append(
        RowChanges.Row(
          before: before.map { text(of: $0, columns) }, after: after.map { text(of: $0, columns) }))
    }
    guard let before, let after else { return }
    for (index, column) in columns.enumerated()
    where before[index] != after[index] && !table.columns.contains(column.name) {
      table.columns.append(column.name)
    }
  }

  private static func text(of row: [SQLValue], _ columns: [Relation.Column]) -> String {
    zip(row, columns).map { value, column in
      guard case .text(let text) = value else { return "\(column.name)=\(value.cell(as: column.type))" }
      return "\(column.name)=\(Quoting.quoted(text.prefix(200)))"
    }.joined(separator: " ")
  }

  private func compareRejections(_ before: TableReader, _ after: Store, into changes: inout RowChanges)
    async throws
  {
    var start: ConsistencyToken?
    while true {
      let first = start
      let page = try await after.read { tables throws(DatabaseError) in
        try await tables.rejectedEvents(from: first, limit: Self.pageRows)
      }
      guard let last = page.last else { return }
      var new = page
      var next = start
      // The old tables may have rejected many events that the new tables take.
      while case let known = try await before.rejectedEvents(from: next, limit: Self.pageRows),
        let end = known.last
      {
        let positions = Set(known.map(\.next))
        new.removeAll { positions.contains($0.next) }
        if (end.partition, end.offset) >= (last.partition, last.offset) { break }
        next = end.next
      }
      changes.rejected += new.count
      if changes.firstRejected == nil, let event = new.first {
        let type = event.type.isEmpty ? "" : " (\(event.type))"
        changes.firstRejected = "\(event.partition) offset \(event.offset)\(type): \(event.cause)"
      }
      start = last.next
    }
  }
}

extension RejectedEvent {
  fileprivate var next: ConsistencyToken { ConsistencyToken(partition, next: LogOffset(offset + 1)) }
}

extension Declaration {
  fileprivate func table(_ name: String) -> Relation? {
    schema.relations.first { $0.name == name && $0.query == nil }
  }
}

extension ColumnType {
  /// True if equal stored values of the two types have the same meaning.
  fileprivate func isStored(like other: ColumnType) -> Bool {
    if case .numeric(_, let scale) = self, case .numeric(_, scale) = other { return true }
    return self == other
  }
}

extension TableReader {
  fileprivate func count(_ table: String) async throws(DatabaseError) -> Int {
    var count = 0
    try await stream(dynamic: "SELECT count(*) FROM \(DynamicSQL.quoted(table))") {
      count = Int(sqlValue: $0[0]) ?? 0
    }
    return count
  }

  /// Returns some rows by their keys. The last key fills the unused slots, so that every query has the same text.
  fileprivate func rows(of table: SchemaShape.Table, withKeys keys: [[SQLValue]], slots: Int)
    async throws(DatabaseError) -> [[SQLValue]: [SQLValue]]
  {
    let width = table.key.count
    let conditions = (0..<slots).map { slot in
      table.key.enumerated().map { "\(DynamicSQL.quoted($1)) = ?\(slot * width + $0 + 1)" }.joined(
        separator: " AND ")
    }
    let columns = table.columns.map(DynamicSQL.quoted).joined(separator: ", ")
    let sql =
      "SELECT \(columns) FROM \(DynamicSQL.quoted(table.name)) WHERE \(conditions.joined(separator: " OR "))"
    var rows: [[SQLValue]: [SQLValue]] = [:]
    try await stream(dynamic: sql, (0..<slots).flatMap { keys[min($0, keys.count - 1)] }) {
      rows[table.orderValues(of: $0)] = $0
    }
    return rows
  }
}
