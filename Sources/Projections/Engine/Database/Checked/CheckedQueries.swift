import CPostgres
import CSQLite
import Core

/// The queries of users, which run within limits of time and memory.
extension TableReader {
  static let batchBytes = 64 << 10
  private static let resultBytesMaximum = 64 << 20

  /// Returns all rows of a query.
  public func rows(_ query: CheckedStatement, _ parameters: [SQLValue] = [], timeout: Duration = .seconds(5))
    async throws(DatabaseError) -> [[SQLValue]]
  {
    var rows: [[SQLValue]] = []
    var bytes = 0
    try await stream(query, parameters, timeout: timeout) { batch throws(DatabaseError) in
      for row in batch { bytes += row.memoryBytes }
      if bytes > Self.resultBytesMaximum { throw .exceeded(.memory(bytes: Self.resultBytesMaximum)) }
      rows += batch
      return true
    }
    return rows
  }

  /// Passes the rows of a query to `body` in batches. The query waits while `body` runs.
  ///
  /// - Parameters:
  ///   - timeout: includes the time in `body`.
  ///   - account: the client whose share of the memory for SQL the query uses.
  ///   - body: must not use this reader. It returns false to end the query, which must then be the last of its transaction.
  public func stream(
    _ query: CheckedStatement, _ parameters: [SQLValue] = [], timeout: Duration = .seconds(5),
    for account: String? = nil, while body: ([[SQLValue]]) async throws(DatabaseError) -> Bool
  ) async throws(DatabaseError) {
    precondition(query.write == nil, "a reader runs queries")
    switch session {
    case .sqlite(let connection): try await connection.stream(query, parameters, timeout, account, body)
    case .postgres(let connection): try await connection.stream(query, parameters, timeout, account, body)
    }
  }

  /// Returns the tables that the plan of a statement reads completely. SQLite names a table by its alias, if
  /// the table has an alias.
  public func fullScans(of statement: CheckedStatement, for account: String? = nil)
    async throws(DatabaseError) -> [String]
  {
    var scans = Set<String>()
    var subqueries = Set(["CONSTANT"])
    for line in try await plan(of: statement, for: account) {
      let words = line.split(separator: " ").map { String($0.filter { $0 != "\"" }) }
      guard words.count > 1 else { continue }
      if words[0] == "SCAN", words[1].first?.isLetter == true { scans.insert(words[1]) }
      if words[0] == "MATERIALIZE" || words[0] == "CO-ROUTINE" { subqueries.insert(words[1]) }
      let node = Array(words.drop { $0 == "->" || $0 == "Parallel" })
      if node.count > 3, node.starts(with: ["Seq", "Scan", "on"]) { scans.insert(node[3]) }
    }
    return scans.subtracting(subqueries).sorted()
  }

  /// Returns the lines in which the database describes its plan for a statement.
  public func plan(of statement: CheckedStatement, for account: String? = nil) async throws(DatabaseError)
    -> [String]
  {
    var fence: SQLiteFence?
    defer { fence?.end() }
    if case .sqlite(let connection) = session {
      fence = try connection.fence()
      fence?.begin(timeout: .zero, for: .client(account))
      _ = try connection.statement(statement)
    }
    let explain = DialectSQL(
      sqlite: "EXPLAIN QUERY PLAN \(statement.sql.sqlite)", postgres: "EXPLAIN \(statement.sql.postgres)")
    var lines: [String] = []
    try await stream(explain, statement.parameters.map(\.type.example)) { row in
      if case .text(let line)? = row.last { lines.append(line) }
    }
    return lines
  }

  /// Returns the bytes of each table with its indexes. In SQLite, this reads the whole file.
  public func tableSizes() async throws(DatabaseError) -> [String: Int] {
    let query = DialectSQL(
      sqlite:
        "SELECT tbl_name, sum(pgsize) FROM dbstat('main', 1) JOIN sqlite_schema USING (name) GROUP BY 1",
      postgres: """
        SELECT relname, pg_total_relation_size(oid) FROM pg_class
        WHERE relkind = 'r' AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = current_schema())
        """)
    var sizes: [String: Int] = [:]
    try await stream(query) { if case .text(let name) = $0[0] { sizes[name] = Int(sqlValue: $0[1]) } }
    return sizes
  }

  /// Returns the bytes of all tables and indexes, without reading them.
  public func size() async throws(DatabaseError) -> Int {
    guard case .sqlite(let connection) = session else { return try await tableSizes().values.reduce(0, +) }
    let sizes = try connection.sizes()
    return (sizes.pageCount - sizes.freePages) * sizes.pageBytes
  }
}

extension SQLiteConnection {
  fileprivate func stream(
    _ query: CheckedStatement, _ parameters: [SQLValue], _ timeout: Duration, _ account: String?,
    _ body: ([[SQLValue]]) async throws(DatabaseError) -> Bool
  ) async throws(DatabaseError) {
    let fence = try fence()
    fence.begin(timeout: timeout, for: .client(account))
    defer { fence.end() }
    let statement = try statement(query)
    try statement.bind(parameters)
    defer { withExtendedLifetime(parameters) { statement.reset() } }
    // The first call of `interruption` starts the timeout.
    if let interruption = fence.interruption() { throw interruption }
    var batch: [[SQLValue]] = []
    var bytes = 0
    while try fence.step(statement) {
      var row = try statement.row(within: &fence.memory)
      row.normalizeReals(of: query.columns)
      bytes += row.memoryBytes
      batch.append(row)
      if bytes < TableReader.batchBytes { continue }
      if let interruption = fence.interruption() { throw interruption }
      guard try await body(batch) else { return }
      batch = []
      bytes = 0
    }
    if !batch.isEmpty { _ = try await body(batch) }
  }
}

extension SQLiteStatement {
  /// Copies the current row, and accounts for the memory of each value immediately, because many columns can
  /// refer to one long value.
  fileprivate func row(within memory: inout StatementMemory) throws(DatabaseError) -> [SQLValue] {
    let count = Int(sqlite3_data_count(pointer))
    var row = [SQLValue]()
    var bytes = 0
    row.reserveCapacity(count)
    for index in 0..<count {
      let value = try column(index)
      bytes += value.contentBytes
      try memory.admit(rowOf: bytes)
      row.append(value)
    }
    return row
  }
}

extension PostgresConnection {
  /// Sets the timeout of the following statements of this transaction; nil restores the session's timeout.
  /// Only the server knows when a statement in a pipeline begins. Compiling expressions is turned off,
  /// because the server cannot interrupt it.
  func limitStatements(to timeout: Duration?) throws(DatabaseError) {
    if let timeout { checkedTimeout = timeout }
    let milliseconds =
      timeout.map { max(1, $0.wholeMilliseconds) } ?? settings.statementTimeout.wholeMilliseconds
    try enqueue(
      "SELECT set_config('statement_timeout', $1, true), set_config('jit', 'off', true)",
      [.text("\(milliseconds)")])
  }

  fileprivate func stream(
    _ query: CheckedStatement, _ parameters: [SQLValue], _ timeout: Duration, _ account: String?,
    _ body: ([[SQLValue]]) async throws(DatabaseError) -> Bool
  ) async throws(DatabaseError) {
    try checkCancellation()
    try limitStatements(to: timeout)
    try send(.checked(StatementText(query.postgresWithRowLimit)), parameters, isQuery: true)
    try limitStatements(to: nil)
    try sendSync()
    // The remaining rows may never end, and a request to cancel could hit a later statement of the same connection.
    defer { if !pendingReplies.isEmpty { abandon() } }
    var memory = StatementMemory(of: .client(account))
    defer { memory.release() }
    while !pendingReplies.isEmpty {
      let batch = try await readBatch(of: query)
      // Only the last row needs checking, because a large row always ends its batch.
      try memory.admit(rowOf: batch.last?.reduce(0) { $0 + $1.contentBytes } ?? 0)
      if !batch.isEmpty, try await !body(batch) { return }
    }
  }

  private func readBatch(of query: CheckedStatement) async throws(DatabaseError) -> [[SQLValue]] {
    var batch: [[SQLValue]] = []
    var bytes = 0
    var rowFailure: DatabaseError?
    func append(_ result: OpaquePointer) -> Bool {
      do throws(DatabaseError) {
        for index in 0..<PQntuples(result) {
          var row = try PostgresRow.values(result, row: index, sql: query.sql.postgres, acceptsNumeric: true)
            .values
          row.normalizeReals(of: query.columns)
          bytes += row.memoryBytes
          batch.append(row)
        }
      } catch {
        rowFailure = error
      }
      return true
    }
    do {
      try await readReplies(downTo: 0, rows: append) { bytes >= TableReader.batchBytes || rowFailure != nil }
    } catch {
      throw Task.isCancelled ? .cancelled : error
    }
    try throwFailure()
    if let rowFailure { throw rowFailure }
    return batch
  }
}

extension CheckedStatement {
  static let rowBytesMaximum = 32 << 20
  /// The limit on the length of a string times the length of a search pattern, in bytes. Neither database can
  /// interrupt a search.
  public static let searchStepsMaximum = 100_000_000

  /// The query, made to fail at a row that is too large. The server has to check that, because libpq buffers a row of any size.
  fileprivate var postgresWithRowLimit: String {
    let lengths = columns.indices.filter { columns[$0].type.hasLength }.map {
      "octet_length(c\($0))"
    }
    if lengths.isEmpty { return sql.postgres }
    // OFFSET keeps the condition out of the query, and `repeat` is a way to raise "program limit exceeded".
    return """
      SELECT * FROM (SELECT * FROM (\(sql.postgres)) AS q (\(columns.indices.map { "c\($0)" }.joined(separator: ", "))) OFFSET 0) AS q
      WHERE repeat('x', CASE WHEN 0::bigint + \(lengths.map { "coalesce(\($0), 0)" }.joined(separator: " + ")) > \(Self.rowBytesMaximum)
        THEN \(Int32.max) ELSE 0 END) = ''
      """
  }
}

extension ColumnType {
  /// A value to plan a statement with. Given NULL, PostgreSQL would find that there is nothing to read.
  fileprivate var example: SQLValue {
    switch self {
    case .integer, .boolean, .timestamptz, .interval, .numeric: .integer(1)
    case .real: .real(1)
    case .text, .json: .text("a")
    case .blob: .bytes(ByteBuffer())
    }
  }
}

extension SQLValue {
  fileprivate var contentBytes: Int {
    switch self {
    case .text(let text): text.utf8.count
    case .bytes(let blob): blob.count
    default: 0
    }
  }
}

extension [SQLValue] {
  package var memoryBytes: Int {
    var bytes = 32 + count * MemoryLayout<SQLValue>.stride
    for value in self { bytes += value.contentBytes }
    return bytes
  }

  /// Makes the values of real columns the same on both databases. SQLite stores a whole real as an integer,
  /// which also drops the sign of a negative zero.
  mutating func normalizeReals(of columns: [Relation.Column]) {
    for index in 0..<Swift.min(count, columns.count) where columns[index].type == .real {
      if case .integer(let number) = self[index] { self[index] = .real(Double(number)) }
      if case .real(0) = self[index] { self[index] = .real(0) }
    }
  }
}
