public import Core

/// The connection of a transaction.
enum Session {
  case sqlite(SQLiteConnection)
  case postgres(PostgresConnection)
}

/// The tables of a store within a write transaction.
///
/// SQLite writes immediately. PostgreSQL receives writes through a pipeline and replies later, so a failed
/// write may only be thrown by a later read or the commit. Either way nothing of the transaction is kept.
public struct Tables {
  public let reader: TableReader
  public let writer: TableWriter

  init(_ session: Session) {
    reader = TableReader(session: session)
    writer = TableWriter(session: session)
  }

  /// Waits for the result of all writes so far.
  public func flush() async throws(DatabaseError) {
    if case .postgres(let connection) = reader.session { try await connection.drain() }
  }

  /// Waits for the result of writes if the pipeline is full.
  public func flushIfFull() async throws(DatabaseError) {
    if case .postgres(let connection) = reader.session, connection.isFull {
      try await connection.flushPipeline()
    }
  }

  /// Runs several statements without parameters; their rows are dropped.
  func run(script: String) async throws(DatabaseError) {
    switch reader.session {
    case .sqlite(let connection): try connection.run(script: script)
    case .postgres(let connection): try await connection.run(script: try Self.translated(script))
    }
  }

  /// Runs trusted statements without parameters, such as the definitions of tables.
  public func run(_ sql: DialectSQL) async throws(DatabaseError) {
    switch reader.session {
    case .sqlite(let connection): try connection.run(script: sql.sqlite)
    case .postgres(let connection): try await connection.run(script: sql.postgres)
    }
  }

  static func translated(_ script: String) throws(DatabaseError) -> String {
    do { return try SQLDialect.postgres(script) } catch {
      throw .statement(sql: script, reason: error.description)
    }
  }

  /// Waits until no other node migrates the same tables. SQLite has a single writer anyway.
  func lockForMigration() async throws(DatabaseError) {
    if case .postgres(let connection) = reader.session {
      _ = try await connection.query(
        "SELECT pg_advisory_xact_lock(hashtext(current_schema() || '/varve'))", [])
    }
  }
}

/// The reading half of `Tables`.
public struct TableReader {
  let session: Session

  /// Returns the rows of a query.
  ///
  /// - Parameters:
  ///   - sql: a query in the common dialect, with parameters `?1` and so on.
  ///   - parameters: the values of its parameters.
  ///   - row: decodes one row.
  public func rows<Row, each Parameter: SQLConvertible>(
    _ sql: StaticString, _ parameters: repeat each Parameter,
    row: (inout SQLRow) throws(DatabaseError) -> Row
  ) async throws(DatabaseError) -> [Row] {
    var values: [SQLValue] = []
    repeat values.append((each parameters).sqlValue)
    return try await rows(sql, values: values, row: row)
  }

  /// Returns the first row of a query, or nil.
  public func first<Row, each Parameter: SQLConvertible>(
    _ sql: StaticString, _ parameters: repeat each Parameter,
    row: (inout SQLRow) throws(DatabaseError) -> Row
  ) async throws(DatabaseError) -> Row? {
    var values: [SQLValue] = []
    repeat values.append((each parameters).sqlValue)
    return try await rows(sql, values: values, row: row).first
  }

  /// True if a query has rows.
  public func hasRow<each Parameter: SQLConvertible>(
    _ sql: StaticString, _ parameters: repeat each Parameter
  ) async throws(DatabaseError) -> Bool {
    var values: [SQLValue] = []
    repeat values.append((each parameters).sqlValue)
    return try await !rows(sql, values: values) { _ throws(DatabaseError) in () }.isEmpty
  }

  private func rows<Row>(
    _ sql: StaticString, values: [SQLValue], row: (inout SQLRow) throws(DatabaseError) -> Row
  ) async throws(DatabaseError) -> [Row] {
    var rows: [Row] = []
    switch session {
    case .sqlite(let connection):
      try connection.statement(sql).query(values) { columns throws(DatabaseError) in
        var reader = SQLRow(try columns.values(), of: sql)
        rows.append(try row(&reader))
      }
    case .postgres(let connection):
      for columns in try await connection.query(common: sql, values) {
        var reader = SQLRow(columns, of: sql)
        rows.append(try row(&reader))
      }
    }
    return rows
  }
}

extension TableReader {
  /// True if `scan` is supported, which is the case only with SQLite.
  public var canScan: Bool {
    if case .sqlite = session { true } else { false }
  }

  /// Passes rows to `body` in SQLite's memory, until it returns false.
  public func scan<each Parameter: SQLConvertible>(
    _ sql: StaticString, _ parameters: repeat each Parameter,
    while body: (borrowing SQLiteRow) throws(DatabaseError) -> Bool
  ) throws(DatabaseError) {
    guard case .sqlite(let connection) = session else {
      preconditionFailure("scan needs SQLite")
    }
    var values: [SQLValue] = []
    repeat values.append((each parameters).sqlValue)
    try connection.statement(sql).scan(values, while: body)
  }

  /// Streams the rows of a query that was built at run time.
  public func stream(
    dynamic sql: String, _ parameters: [SQLValue] = [], each row: ([SQLValue]) throws(DatabaseError) -> Void
  ) async throws(DatabaseError) {
    let postgres = if case .postgres = session { try Tables.translated(sql) } else { "" }
    try await stream(DialectSQL(sqlite: sql, postgres: postgres), parameters, each: row)
  }

  /// Looks up many keys, which takes one round trip in PostgreSQL. Returns the first row for each key that has a row.
  ///
  /// - Parameter sql: a query in the common dialect whose only parameter is the key.
  public func lookUp<Row>(
    _ keys: Set<ByteBuffer>, with sql: StaticString, row: (inout SQLRow) throws(DatabaseError) -> Row
  ) async throws(DatabaseError) -> [ByteBuffer: Row] {
    var found: [ByteBuffer: Row] = [:]
    guard case .postgres = session, keys.count > 1 else {
      for key in keys { found[key] = try await first(sql, key, row: row) }
      return found
    }
    let keys = Array(keys)
    let inner = try Tables.translated(sql.description).replacing("$1", with: "decode(keys.hex, 'hex')")
    let outer = """
      SELECT keys.place, found.* FROM unnest(string_to_array($1, ',')) WITH ORDINALITY AS keys (hex, place),
      LATERAL (\(inner)) AS found
      """
    let text = keys.map { Hex.encode($0.readable) }.joined(separator: ",")
    try await stream(DialectSQL(sqlite: "", postgres: outer), [.text(text)]) { values throws(DatabaseError) in
      var reader = SQLRow(values, of: sql)
      let key = keys[try reader.take(Int.self) - 1]
      if found[key] == nil { found[key] = try row(&reader) }
    }
    return found
  }

  /// Streams the rows of a trusted query.
  public func stream(
    _ sql: DialectSQL, _ parameters: [SQLValue] = [], each row: ([SQLValue]) throws(DatabaseError) -> Void
  ) async throws(DatabaseError) {
    switch session {
    case .sqlite(let connection):
      try connection.statement(dynamic: sql.sqlite).query(parameters) { columns throws(DatabaseError) in
        try row(try columns.values())
      }
    case .postgres(let connection):
      try await connection.query(dynamic: sql.postgres, parameters, each: row)
    }
  }
}

/// A row of a result, whose columns are read from left to right. Generic reading is inlinable, because
/// rebuilds read millions of columns.
public struct SQLRow {
  @usableFromInline let sql: StaticString
  @usableFromInline let values: [SQLValue]
  @usableFromInline var next = 0

  /// - Parameter sql: the statement, for errors.
  public init(_ values: [SQLValue], of sql: StaticString) {
    self.values = values
    self.sql = sql
  }

  /// Reads the next column.
  @inlinable
  public mutating func take<Value: SQLConvertible>(
    _ type: Value.Type = Value.self
  ) throws(DatabaseError) -> Value {
    guard next < values.count else { throw missing() }
    guard let value = Value(sqlValue: values[next]) else { throw unfit("\(Value.self)") }
    next += 1
    return value
  }

  @usableFromInline
  func missing() -> DatabaseError {
    .columns(sql: sql.description, expected: next + 1, found: values.count)
  }

  @usableFromInline
  func unfit(_ type: String) -> DatabaseError {
    .column(sql: sql.description, index: next, expected: type, found: values[next].kind)
  }
}
