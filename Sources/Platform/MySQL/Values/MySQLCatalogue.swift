/// A table as the server's catalogue describes it.
public struct MySQLTable: Hashable, Sendable {
  public let database: String
  public let name: String
  public var columns: [MySQLColumn] = []
  /// The indexes besides the primary key, without those for words, geometries and expressions.
  public fileprivate(set) var indexes: [MySQLIndex] = []
  /// True if its rows are read consistently with others in one transaction.
  public let isTransactional: Bool
  /// True for a table of MariaDB that keeps former versions of its rows.
  public let isVersioned: Bool
  /// True for a MERGE table, whose rows are those of other tables.
  public let isMerged: Bool
  /// True if a column has MariaDB's type YEAR(2), of whose values a query shows only the last two digits.
  public fileprivate(set) var hasShortYears = false
  /// The names of the columns that are computed whenever they are read.
  public fileprivate(set) var virtualColumns: [String] = []
  /// An estimate of the server.
  public let rows: Int

  public var key: [MySQLColumn] {
    columns.filter { $0.keyPosition > 0 }.sorted { $0.keyPosition < $1.keyPosition }
  }
}

/// An index of a table.
public struct MySQLIndex: Hashable, Sendable {
  public struct Part: Hashable, Sendable {
    public let column: String
    /// The most characters or bytes of the column's values; 0 unless they are strings.
    public let length: Int
  }

  public let parts: [Part]
}

/// A foreign key that changes the rows of its table when rows of another table are updated or deleted.
public struct MySQLForeignKey: Hashable, Sendable {
  public let database: String
  public let table: String
  /// The constraint in SQL.
  public let definition: String
}

/// Queries of the server's catalogue.
extension MySQLConnection {
  private static var systemDatabases: String {
    "('mysql', 'information_schema', 'performance_schema', 'sys')"
  }

  private func condition(in database: String?, named name: String?) -> String {
    var condition = "TABLE_SCHEMA NOT IN \(Self.systemDatabases)"
    if let database { condition += " AND TABLE_SCHEMA = \(literal(database))" }
    if let name { condition += " AND TABLE_NAME = \(literal(name))" }
    return condition
  }

  /// The tables of all users' databases, or one of them.
  public mutating func tables(
    where selects: (String, String) -> Bool, in database: String? = nil, named name: String? = nil
  ) async throws(MySQLError) -> [MySQLTable] {
    let condition = condition(in: database, named: name)
    func isSelected(_ row: [String?]) -> Bool { selects(row[0] ?? "", row[1] ?? "") }
    // Names are compared by their bytes, as the server does.
    func table(_ row: [String?]) -> [[UInt8]] { row.prefix(2).map { Array(($0 ?? "").utf8) } }
    let tables = try await query(
      """
      SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE, TABLE_ROWS, TABLE_TYPE FROM information_schema.TABLES \
      WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') AND \(condition) ORDER BY TABLE_SCHEMA, TABLE_NAME
      """, columns: 5, where: isSelected)
    // One query for each part, instead of one for each table.
    let columnRows = try await query(
      """
      SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_KEY, CHARACTER_MAXIMUM_LENGTH, EXTRA, \(MySQLColumn.catalogueFields) \
      FROM information_schema.COLUMNS WHERE \(condition) ORDER BY TABLE_SCHEMA, TABLE_NAME, ORDINAL_POSITION
      """, columns: 5, where: isSelected)
    let indexRows = try await query(
      """
      SELECT TABLE_SCHEMA, TABLE_NAME, INDEX_NAME, COLUMN_NAME, NON_UNIQUE FROM information_schema.STATISTICS \
      WHERE INDEX_TYPE NOT IN ('FULLTEXT', 'SPATIAL', 'VECTOR') AND \(condition) ORDER BY SEQ_IN_INDEX
      """, columns: 5, where: isSelected)
    let columns = Dictionary(grouping: columnRows, by: table)
    let indexes = Dictionary(grouping: indexRows, by: table)
    return try tables.map { row throws(MySQLError) in
      var described = MySQLTable(
        database: row[0] ?? "", name: row[1] ?? "", isTransactional: row[2] == "InnoDB",
        isVersioned: row[4] == "SYSTEM VERSIONED", isMerged: row[2]?.uppercased() == "MRG_MYISAM",
        rows: row[3].flatMap { Int($0) } ?? 0)
      try described.add(columns: columns[table(row)] ?? [], indexes: indexes[table(row)] ?? [])
      return described
    }
  }

  /// The foreign keys with actions, in all users' databases or of one table.
  public mutating func foreignKeys(
    where selects: (String, String) -> Bool, in database: String? = nil, named name: String? = nil
  ) async throws(MySQLError) -> [MySQLForeignKey] {
    // MariaDB hides REFERENTIAL_CONSTRAINTS, which has the actions, from an account that may only read.
    let tables = try await query(
      """
      SELECT DISTINCT CAST(TABLE_SCHEMA AS BINARY), CAST(TABLE_NAME AS BINARY) FROM information_schema.KEY_COLUMN_USAGE \
      WHERE REFERENCED_TABLE_NAME IS NOT NULL AND \(condition(in: database, named: name))
      """, columns: 2, where: { selects($0[0] ?? "", $0[1] ?? "") })
    var keys: [MySQLForeignKey] = []
    for row in tables {
      let database = row[0] ?? ""
      let table = row[1] ?? ""
      let statement: String?
      do throws(MySQLError) {
        statement = try await query(
          "SHOW CREATE TABLE \(Self.quoted(database)).\(Self.quoted(table))", columns: 2
        ).first?[1]
      } catch {
        // The table was dropped meanwhile, or cannot be opened. Reading its rows reports the latter.
        if error.serverCode != nil && !error.isTransient { continue }
        throw error
      }
      for line in (statement ?? "").split(separator: "\n") where line.hasPrefix("  CONSTRAINT ") {
        let actions = String(line.reversed().prefix { $0 != ")" }.reversed())
        guard actions.contains(" CASCADE") || actions.contains(" SET ") else { continue }
        let definition = line.dropFirst(2).dropLast(line.hasSuffix(",") ? 1 : 0)
        keys.append(MySQLForeignKey(database: database, table: table, definition: String(definition)))
      }
    }
    return keys
  }

  /// The character set of each collation, by the number that the binlog has for it.
  public mutating func characterSets() async throws(MySQLError) -> [Int: String] {
    // Only since MariaDB 10.10 do collations exist for several character sets, and have their numbers in another table.
    let hasNumbers = try await query(
      """
      SELECT 1 FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'information_schema' \
      AND TABLE_NAME = 'COLLATION_CHARACTER_SET_APPLICABILITY' AND COLUMN_NAME = 'ID'
      """)
    let table = hasNumbers.isEmpty ? "COLLATIONS" : "COLLATION_CHARACTER_SET_APPLICABILITY"
    var sets: [Int: String] = [:]
    for row in try await query("SELECT ID, CHARACTER_SET_NAME FROM information_schema.\(table)", columns: 2) {
      if let number = row[0].flatMap({ Int($0) }), let name = row[1] { sets[number] = name }
    }
    return sets
  }

  /// Global variables by name; those that the server does not know are missing.
  public mutating func variables(_ names: [String]) async throws(MySQLError) -> [String: String] {
    let list = names.map { literal($0) }.joined(separator: ", ")
    var values: [String: String] = [:]
    for row in try await query("SHOW GLOBAL VARIABLES WHERE Variable_name IN (\(list))", columns: 2) {
      if let name = row[0] { values[name] = row[1] ?? "" }
    }
    return values
  }

  /// A string literal.
  public func literal(_ text: String) -> String {
    var quoted = "'"
    for character in text.unicodeScalars {
      if character == "'" || character == "\\" && !hasPlainBackslashes {
        quoted.unicodeScalars.append(character)
      }
      quoted.unicodeScalars.append(character)
    }
    return quoted + "'"
  }

  /// A quoted name of a table or a column.
  public static func quoted(_ name: String) -> String {
    // A quote that is followed by a combining mark is not a character of its own.
    "`" + String(String.UnicodeScalarView(name.unicodeScalars.flatMap { $0 == "`" ? [$0, $0] : [$0] })) + "`"
  }
}

extension MySQLTable {
  /// Adds the rows that `MySQLConnection.tables` has found for this table.
  fileprivate mutating func add(columns columnRows: [[String?]], indexes indexRows: [[String?]])
    throws(MySQLError)
  {
    guard max(columnRows.count, indexRows.count) <= MySQLLimits.columnsMaximum else {
      throw .malformed("a table with \(columnRows.count) columns, and \(indexRows.count) in its indexes")
    }
    var lengths: [String: Int] = [:]
    var keyColumns: Set<String> = []
    for row in columnRows {
      let column = try MySQLColumn(catalogue: Array(row.dropFirst(5)))
      columns.append(column)
      if row[4]?.contains("VIRTUAL") == true { virtualColumns.append(column.name) }
      if row[7]?.hasPrefix("year(2)") == true { hasShortYears = true }
      lengths[column.name] = row[3].flatMap { Int($0) } ?? 0
      if row[2] == "PRI" { keyColumns.insert(column.name) }
    }
    let all = Dictionary(grouping: indexRows) { $0[2] ?? "" }.sorted { $0.key < $1.key }
    // Without a primary key, the server and its binlog use a unique index whose columns cannot be null.
    let key =
      all.first { $0.key == "PRIMARY" }
      ?? all.first { $0.value[0][4] == "0" && Set($0.value.map { $0[3] ?? "" }) == keyColumns }
    for (position, row) in (key?.value ?? []).enumerated() {
      if let index = columns.firstIndex(where: { $0.name == row[3] }) {
        columns[index].keyPosition = position + 1
      }
    }
    for (name, rows) in all where name != key?.key {
      // An expression has no name, and the columns after it are not sorted by themselves.
      let names = rows.prefix { $0[3] != nil }.compactMap { $0[3] }
      if names.isEmpty { continue }
      indexes.append(MySQLIndex(parts: names.map { MySQLIndex.Part(column: $0, length: lengths[$0] ?? 0) }))
    }
  }
}
