import Core
import Database
import Projections
import Runtime

/// A table of the source in the read model: its columns, and the statements that change its rows.
///
/// Every description of a table has its own value, which never changes. So it can be shared by the live tables and by a rebuild.
final class MirroredTable: Sendable {
  /// The statements for the table itself, and for the copy that a snapshot fills.
  struct Statements: Sendable {
    let insert: DynamicSQL
    /// Nil for a table without a key.
    let upsert: DynamicSQL?
    let delete: DynamicSQL
  }

  /// An index besides the primary key.
  struct Index: Equatable, Sendable {
    let name: String
    /// Named as in the source.
    let columns: [IndexedTables.Column]
  }

  /// A column in the store. A decimal with many digits has two: the number, and then its exact text.
  private struct Field: Equatable, Sendable {
    let name: String
    /// The index of the source's column.
    let source: Int
    let type: String
    let isDecimal: Bool

    var quoted: String { DynamicSQL.quoted(name) }
    /// True for a decimal of which SQLite loses digits.
    var isRounded: Bool { type == "DECIMAL" }

    func parameter(_ number: Int) -> String { isDecimal ? "CAST(?\(number) AS DECIMAL)" : "?\(number)" }
  }

  let name: String
  /// The columns in the source.
  let columns: [Varve_Canal_V1_Column]
  /// The indexes of the key's columns, in key order.
  let key: [Int]
  let table: Statements
  let snapshot: Statements
  /// The names for statements.
  let quotedName: String
  let quotedColumns: [String]
  private let fields: [Field]
  /// The fields that identify a row: those of the key, or without one all that are exact and not virtual.
  private let identifying: [Field]
  /// The column with the key of rows that have none in the source: the offset of their event.
  private let rowColumn: String
  /// Statements that update some columns of a row, by the indexes of these columns.
  private let updates = LockedValue<[[UInt32]: DynamicSQL]>([:])
  private let indexes: [Index]

  /// - Parameter stored: the columns in the store.
  init(
    _ columns: [Varve_Canal_V1_Column], name: String, stored: [Varve_Canal_V1_MirrorColumn],
    virtual: [String], _ indexes: [Index]
  ) throws(DatabaseError) {
    let fields = try stored.map { stored throws(DatabaseError) in try Self.field(stored, of: columns) }
    let exact = Dictionary(fields.map { ($0.source, $0) }) { _, last in last }
    guard exact.count == columns.count else {
      throw .inconsistent(reason: "\(name) does not store all of its columns")
    }
    self.name = name
    self.columns = columns
    self.fields = fields
    // A source of another version may lack a column.
    self.indexes = indexes.filter {
      $0.columns.allSatisfy { index in columns.contains { $0.name == index.name } }
    }
    quotedName = DynamicSQL.quoted(name)
    quotedColumns = columns.indices.compactMap { exact[$0]?.quoted }
    key = columns.indices.filter { columns[$0].keyPosition > 0 }
      .sorted { columns[$0].keyPosition < columns[$1].keyPosition }
    let stable = columns.indices.filter { !virtual.contains(columns[$0].name) }
    identifying = (key.isEmpty ? stable : key).compactMap { exact[$0] }
    rowColumn = MirrorLayout.rowColumn(beside: fields.map(\.name))
    let row = key.isEmpty ? rowColumn : nil
    table = try Self.statements(name, fields, identifying, rowColumn: row)
    snapshot = try Self.statements(Self.snapshotName(name), fields, identifying, rowColumn: row)
  }

  private static func field(
    _ stored: Varve_Canal_V1_MirrorColumn, of columns: [Varve_Canal_V1_Column]
  ) throws(DatabaseError) -> Field {
    let source = Int(stored.source)
    guard columns.indices.contains(source) else {
      throw .inconsistent(reason: "\(stored.name) has no source")
    }
    let column = columns[source]
    let number =
      MirrorLayout.isExactAsNumber(column) ? "DECIMAL(\(column.size), \(column.decimals))" : "DECIMAL"
    return Field(
      name: stored.name, source: source, type: stored.isNumber ? number : type(of: column),
      isDecimal: stored.isNumber)
  }

  static func snapshotName(_ name: String) -> String { "varve_new_\(name)" }
  private static func formerName(_ name: String) -> String { "varve_old_\(name)" }

  static func quoted(_ name: String) -> String { DynamicSQL.quoted(name) }

  private static func list(_ fields: [Field]) -> String { fields.map(\.quoted).joined(separator: ", ") }

  /// Compares each field with a parameter, or assigns it.
  private static func terms(_ fields: [Field], _ operation: String = "=", from first: Int = 1) -> [String] {
    fields.enumerated().map { "\($1.quoted) \(operation) \($1.parameter(first + $0))" }
  }

  /// Joins conditions as a balanced tree, because SQLite limits the depth of expressions.
  private static func all(_ conditions: ArraySlice<String>) -> String {
    if conditions.isEmpty { return "1 = 1" }
    if conditions.count <= 16 { return conditions.joined(separator: " AND ") }
    let half = conditions.count / 2
    return "(\(all(conditions.prefix(half)))) AND (\(all(conditions.dropFirst(half))))"
  }

  // MARK: Rows

  /// - Parameter rowColumn: nil for a table with a key.
  private static func statements(
    _ name: String, _ fields: [Field], _ identifying: [Field], rowColumn: String?
  ) throws(DatabaseError) -> Statements {
    let table = quoted(name)
    let parameters = fields.enumerated().map { $1.parameter($0 + 1) }.joined(separator: ", ")
    if let rowColumn {
      // One of the equal rows is removed, as by the source.
      let equal = all(terms(identifying, "IS NOT DISTINCT FROM")[...])
      return Statements(
        insert: try DynamicSQL(
          "INSERT INTO \(table) (\(list(fields)), \(rowColumn)) VALUES (\(parameters), ?\(fields.count + 1))"),
        upsert: nil,
        delete: try DynamicSQL(
          "DELETE FROM \(table) WHERE \(rowColumn) = (SELECT min(\(rowColumn)) FROM \(table) WHERE \(equal))")
      )
    }
    let insert = "INSERT INTO \(table) (\(list(fields))) VALUES (\(parameters))"
    let others = fields.filter { !identifying.contains($0) }.map { "\($0.quoted) = excluded.\($0.quoted)" }
    let conflict = others.isEmpty ? "NOTHING" : "UPDATE SET " + others.joined(separator: ", ")
    return Statements(
      insert: try DynamicSQL(insert),
      upsert: try DynamicSQL("\(insert) ON CONFLICT (\(list(identifying))) DO \(conflict)"),
      delete: try DynamicSQL("DELETE FROM \(table) WHERE \(all(terms(identifying)[...]))"))
  }

  /// Applies a change to the rows.
  func apply(
    _ event: Varve_Canal_V1_RowChanged, at position: EventPosition, with statements: Statements,
    to tables: TableWriter
  ) throws(DatabaseError) {
    if !event.changedColumns.isEmpty && !key.isEmpty {
      let changed = fields.filter { event.changedColumns.contains(UInt32($0.source)) }
      return try tables.write(
        try update(changed, of: event.changedColumns),
        try values(changed + identifying, in: try row(event.after)))
    }
    let before = event.before.isEmpty ? nil : try row(event.before)
    let after = event.after.isEmpty ? nil : try row(event.after)
    guard let upsert = statements.upsert else {
      if let before { try tables.write(statements.delete, try values(identifying, in: before)) }
      if let after {
        try tables.write(statements.insert, try values(fields, in: after) + [.integer(position.offset)])
      }
      return
    }
    if let before, after.map({ after in key.contains { after[$0].sqlValue != before[$0].sqlValue } }) ?? true
    {
      try tables.write(statements.delete, try values(identifying, in: before))
    }
    if let after { try tables.write(upsert, try values(fields, in: after)) }
  }

  /// The statement that updates some columns of a row. Indexes on other columns stay as they are.
  private func update(_ changed: [Field], of sources: [UInt32]) throws(DatabaseError) -> DynamicSQL {
    if let known = updates.withLock({ $0[sources] }) { return known }
    guard sources.allSatisfy({ columns.indices.contains(Int($0)) }) else {
      throw .inconsistent(reason: "a change of column \(sources.max() ?? 0) of \(name)")
    }
    let sql = try DynamicSQL(
      """
      UPDATE \(quotedName) SET \(Self.terms(changed).joined(separator: ", ")) \
      WHERE \(Self.all(Self.terms(identifying, from: changed.count + 1)[...]))
      """)
    updates.withLock { $0[sources] = sql }
    return sql
  }

  private func row(_ image: ByteBuffer) throws(DatabaseError) -> [ColumnValue] {
    let values: [ColumnValue]
    do { values = try RowImage.values(image) } catch {
      throw .inconsistent(reason: "a row of \(name): \(error)")
    }
    guard values.count == columns.count else {
      throw .inconsistent(reason: "a row of \(name) has \(values.count) values for \(columns.count) columns")
    }
    return values
  }

  private func values(_ fields: [Field], in row: [ColumnValue]) throws(DatabaseError) -> [SQLValue] {
    try fields.map { field throws(DatabaseError) in
      // Swift finds the nearest floating-point number, which SQLite does not always.
      guard field.isDecimal, !field.isRounded, case .text(let digits) = row[field.source] else {
        return row[field.source].sqlValue
      }
      guard let number = Double(digits) else {
        throw .inconsistent(reason: "a value of \(name).\(field.name) is not a decimal")
      }
      return .real(number)
    }
  }

  // MARK: Tables

  /// The SQL type of a column.
  static func type(of column: Varve_Canal_V1_Column) -> String {
    switch column.type {
    case "tinyint", "smallint", "mediumint", "int", "bigint", "year", "bit": "INTEGER"
    case "float", "double": "REAL"
    case "binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob", "geometry", "vector": "BLOB"
    default: "TEXT"
    }
  }

  private func create(_ name: String, in tables: TableWriter) throws(DatabaseError) {
    try Self.drop(name, in: tables)
    var parts = fields.map { "\($0.quoted) \($0.type)\(key.contains($0.source) ? " NOT NULL" : "")" }
    if key.isEmpty {
      parts.append("\(rowColumn) INTEGER NOT NULL, PRIMARY KEY (\(rowColumn))")
    } else {
      parts.append("PRIMARY KEY (\(Self.list(identifying)))")
    }
    // Without row ids, SQLite keeps most of a large row on another page. With them, an integer key is the row id.
    let hasRowID = key.isEmpty || key.count == 1 && identifying[0].type == "INTEGER"
    try tables.write(
      try DynamicSQL(
        """
        CREATE TABLE \(Self.quoted(name)) (\(parts.joined(separator: ", "))) \
        \(hasRowID ? "STRICT" : "STRICT, WITHOUT ROWID")
        """))
  }

  private static func drop(_ name: String, in tables: TableWriter) throws(DatabaseError) {
    // In PostgreSQL the published views depend on the table. The node creates them again.
    let drop = "DROP TABLE IF EXISTS \(quoted(name))"
    try tables.write(DialectSQL(sqlite: drop, postgres: "\(drop) CASCADE"))
  }

  private func dropIndexes(in tables: TableWriter) throws(DatabaseError) {
    for index in indexes {
      try tables.write(try DynamicSQL("DROP INDEX IF EXISTS \(Self.quoted(index.name))"))
    }
  }

  /// Creates the indexes of the table, which has just got its name.
  private func createIndexes(in tables: TableWriter) throws(DatabaseError) {
    // A former table of another name may still have them.
    try dropIndexes(in: tables)
    for index in indexes {
      let parts = index.columns.compactMap { column in
        fields.first { columns[$0.source].name == column.name }
          .map { column.ignoresCase ? "lower(\($0.quoted))" : $0.quoted }
      }
      try tables.write(
        try DynamicSQL(
          "CREATE INDEX \(Self.quoted(index.name)) ON \(quotedName) (\(parts.joined(separator: ", ")))"))
    }
  }

  func create(in tables: TableWriter) throws(DatabaseError) {
    try create(name, in: tables)
    try createIndexes(in: tables)
  }

  /// Replaces a table by one with another name or other columns, and keeps the values of those that both have.
  ///
  /// - Parameter added: a row with the values of the other columns; empty if they are not known.
  func replace(_ old: MirroredTable, adding added: ByteBuffer, in tables: TableWriter) throws(DatabaseError) {
    let isSame = fields == old.fields && key == old.key
    if old.name == name && isSame && old.indexes == indexes { return }
    try old.dropIndexes(in: tables)
    if old.name != name { try Self.drop(Self.snapshotName(old.name), in: tables) }
    if old.name != name || !isSame {
      // For the store, both names may be the same.
      let former = Self.formerName(name)
      try rename(old.name, to: former, in: tables)
      if isSame {
        try rename(former, to: name, in: tables)
      } else {
        try create(name, in: tables)
        try copy(from: former, of: old, adding: added, in: tables)
        try Self.drop(former, in: tables)
      }
    }
    try createIndexes(in: tables)
  }

  private func copy(
    from former: String, of old: MirroredTable, adding added: ByteBuffer, in tables: TableWriter
  ) throws(DatabaseError) {
    let exact = Dictionary(old.fields.map { (old.columns[$0.source].name, $0) }) { _, last in last }
    var common: [Field] = []
    var values: [String] = []
    var conditions: [String] = []
    for field in fields {
      guard let source = exact[columns[field.source].name], Self.isKept(old.columns[source.source], as: field)
      else {
        continue
      }
      common.append(field)
      values.append("CAST(\(source.quoted) AS \(field.type))")
      if key.contains(field.source) { conditions.append("\(source.quoted) IS NOT NULL") }
    }
    // Without the whole key, or any value, the rows come with the snapshot that follows such a change.
    guard !common.isEmpty, key.isEmpty == old.key.isEmpty,
      fields.allSatisfy({ !key.contains($0.source) || common.contains($0) })
    else { return }
    let new = added.isEmpty ? [] : fields.filter { !common.contains($0) }
    let parameters = new.isEmpty ? [] : try self.values(new, in: try self.row(added))
    common += new
    values += new.enumerated().map { $1.parameter($0 + 1) }
    let (row, oldRow) = key.isEmpty ? (", \(rowColumn)", ", \(old.rowColumn)") : ("", "")
    try tables.write(
      try DynamicSQL(
        """
        INSERT INTO \(quotedName) (\(Self.list(common))\(row)) SELECT \(values.joined(separator: ", "))\(oldRow) \
        FROM \(Self.quoted(former)) WHERE \(Self.all(conditions[...])) ON CONFLICT DO NOTHING
        """), parameters)
  }

  /// True if the values of a column are also valid for its new type.
  private static func isKept(_ old: Varve_Canal_V1_Column, as new: Field) -> Bool {
    if new.isDecimal { return old.type == "decimal" }
    switch (type(of: old), new.type) {
    case ("INTEGER", "REAL"), ("INTEGER", "TEXT"), ("REAL", "TEXT"): return true
    case (let old, let new): return old == new
    }
  }

  private func rename(_ old: String, to new: String, in tables: TableWriter) throws(DatabaseError) {
    try Self.drop(new, in: tables)
    // Otherwise SQLite would make views follow the table, and refuse to rename it while the table of any view is missing.
    try tables.write(DialectSQL(sqlite: "PRAGMA legacy_alter_table = ON", postgres: ""))
    try tables.write(try DynamicSQL("ALTER TABLE \(Self.quoted(old)) RENAME TO \(Self.quoted(new))"))
  }

  func beginSnapshot(in tables: TableWriter) throws(DatabaseError) {
    try create(Self.snapshotName(name), in: tables)
  }

  func endSnapshot(in tables: TableWriter) throws(DatabaseError) {
    try rename(Self.snapshotName(name), to: name, in: tables)
    try createIndexes(in: tables)
  }

  func truncate(in tables: TableWriter) throws(DatabaseError) {
    try tables.write(try DynamicSQL("DELETE FROM \(Self.quoted(name))"))
  }

  func drop(in tables: TableWriter) throws(DatabaseError) {
    try Self.drop(name, in: tables)
    try Self.drop(Self.snapshotName(name), in: tables)
  }

  // MARK: Readers

  var relation: Relation {
    let stored = fields.map { field in
      Relation.Column(
        field.name,
        [ColumnType.integer, .text, .blob].first { $0.description == field.type.lowercased() } ?? .real,
        isNullable: !key.contains(field.source))
    }
    return key.isEmpty
      ? Relation(name, columns: stored + [Relation.Column(rowColumn, .integer)], key: [rowColumn])
      : Relation(name, columns: stored, key: identifying.map(\.name))
  }

  /// The stored values of some columns before and after a change; nil if the event does not determine them.
  func values(of names: [String], in event: Varve_Canal_V1_RowChanged, at position: EventPosition)
    throws(DatabaseError) -> [[SQLValue]]?
  {
    if names == [rowColumn] { return event.before.isEmpty ? [[.integer(position.offset)]] : nil }
    let selected = names.compactMap { name in fields.first { $0.name == name } }
    guard selected.count == names.count else { return nil }
    return try [event.before, event.after].filter { !$0.isEmpty }.map { image throws(DatabaseError) in
      try values(selected, in: try row(image))
    }
  }

  /// The table's shape, for comparisons with a replay. A decimal with many digits is compared by its exact text.
  var shape: SchemaShape.Table { shape(named: name) }

  /// The table itself, and the copy that a snapshot fills.
  var restorableTables: [RestorableTable] {
    // A rounded number is computed from the exact text, as it is for an event.
    let stored = fields.filter { !$0.isRounded }
    let sources =
      fields.compactMap { field in
        stored.firstIndex(of: field) ?? stored.lastIndex { $0.source == field.source }
      }
      + (key.isEmpty ? [stored.count] : [])
    func insert(_ statements: Statements) -> RestorableTable.Insert {
      { row, writer throws(DatabaseError) in try writer.write(statements.insert, sources.map { row[$0] }) }
    }
    return [
      RestorableTable(shape, create: create(in:), insert: insert(table)),
      RestorableTable(
        shape(named: Self.snapshotName(name)), create: beginSnapshot(in:), insert: insert(snapshot)),
    ]
  }

  private func shape(named name: String) -> SchemaShape.Table {
    SchemaShape.Table(
      name: name, columns: fields.filter { !$0.isRounded }.map(\.name) + (key.isEmpty ? [rowColumn] : []),
      key: key.isEmpty ? [rowColumn] : identifying.map(\.name),
      decimals: Set(fields.filter(\.isDecimal).map(\.name)))
  }
}
