import MySQL
import Runtime

/// The server whose changes are captured: its identity, its settings, and consistent views of its tables.
struct SourceServer {
  let settings: MySQLSettings
  let loop: EventLoop
  /// The server's own id: positions in binlog files are valid for one server only.
  let identity: String
  let isMariaDB: Bool
  /// True if names of tables that differ in case stand for the same table.
  private let ignoresCase: Bool
  /// The character set of each collation, by its number.
  let characterSets: [Int: String]

  /// Connects, and checks that the binlog has complete events.
  init(_ settings: MySQLSettings, on loop: EventLoop) async throws(CaptureError) {
    self.settings = settings
    self.loop = loop
    var connection = try await Self.connect(settings, on: loop)
    isMariaDB = connection.isMariaDB
    let variables: [String: String]
    do {
      characterSets = try await connection.characterSets()
      variables = try await connection.variables(
        Self.required.map(\.name) + ["server_uuid", "server_id", "lower_case_table_names"])
    } catch {
      throw .mysql(error)
    }
    await connection.quit()
    ignoresCase = variables["lower_case_table_names", default: "0"] != "0"
    identity = variables["server_uuid"] ?? "server \(variables["server_id"] ?? "")"
    try check(variables)
  }

  /// Checks that the binlog still has complete events. Reading a table again is of no use before it does.
  func checkSettings() async throws(CaptureError) {
    try check(
      try await withConnection { connection throws(MySQLError) in
        try await connection.variables(Self.required.map(\.name))
      })
  }

  private func check(_ variables: [String: String]) throws(CaptureError) {
    for (name, value) in Self.required where variables[name]?.uppercased() != value {
      let remedy =
        name == "log_bin"
        ? "set log_bin in its configuration file, and restart it"
        : "SET \(isMariaDB ? "GLOBAL" : "PERSIST") \(name) = '\(value)' (open sessions keep the old value)"
      throw .setting(name: name, value: variables[name] ?? "unset", remedy: remedy)
    }
  }

  private static let required = [
    (name: "log_bin", value: "ON"), (name: "binlog_format", value: "ROW"),
    (name: "binlog_row_image", value: "FULL"),
    (name: "binlog_row_metadata", value: "FULL"),
  ]

  private static func connect(
    _ settings: MySQLSettings, on loop: EventLoop
  ) async throws(CaptureError) -> MySQLConnection {
    do { return try await MySQLConnection(settings, on: loop) } catch {
      throw .mysql(error)
    }
  }

  /// A connection whose results are as the events have them.
  func connect() async throws(CaptureError) -> MySQLConnection {
    var connection = try await Self.connect(settings, on: loop)
    do {
      // Reading a table may take longer than a server's usual patience with a slow client.
      try await connection.execute("SET time_zone = '+00:00', sql_mode = '', net_write_timeout = 86400")
    } catch {
      throw .mysql(error)
    }
    return connection
  }

  // MARK: Catalogue

  func tables(_ selection: TableSelection) async throws(CaptureError) -> [MySQLTable] {
    try await withConnection { connection throws(MySQLError) in
      try await connection.tables(where: { selection.contains(database: $0, table: $1) })
    }
  }

  /// A table as the server has it now; nil if there is none.
  func table(_ database: String, _ name: String) async throws(CaptureError) -> MySQLTable? {
    try await withConnection { connection throws(MySQLError) in
      // The catalogue may ignore the case of names although the server does not.
      let tables = try await connection.tables(where: { _, _ in true }, in: database, named: name)
      return tables.first { $0.database == database && $0.name == name } ?? (ignoresCase ? tables.first : nil)
    }
  }

  /// The foreign keys with actions, of all selected tables or of one.
  func foreignKeys(
    _ selection: TableSelection, in database: String? = nil, named name: String? = nil
  ) async throws(CaptureError) -> [MySQLForeignKey] {
    try await withConnection { connection throws(MySQLError) in
      try await connection.foreignKeys(
        where: { selection.contains(database: $0, table: $1) }, in: database, named: name)
    }
  }

  private func withConnection<Output>(
    _ body: (inout MySQLConnection) async throws(MySQLError) -> Output
  ) async throws(CaptureError) -> Output {
    var connection = try await connect()
    let output: Output
    do { output = try await body(&connection) } catch { throw .mysql(error) }
    await connection.quit()
    return output
  }

  // MARK: Views

  /// A position in the binlog, with the ids of the transactions before it.
  struct Position {
    var binlog: BinlogPosition
    var gtids: GTIDSet
  }

  /// Begins a transaction that sees the tables as they are at a position of the binlog.
  func beginView(_ connection: inout MySQLConnection) async throws(CaptureError) -> Position {
    do throws(MySQLError) {
      try await connection.execute("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
      if isMariaDB {
        try await connection.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        var status: [String: String] = [:]
        for row in try await connection.query("SHOW STATUS LIKE 'binlog_snapshot_%'", columns: 2) {
          if let name = row[0] { status[name.lowercased()] = row[1] }
        }
        guard let file = status["binlog_snapshot_file"], !file.isEmpty,
          let offset = status["binlog_snapshot_position"].flatMap({ UInt64($0) })
        else { throw .malformed("no position of the snapshot") }
        return try await mariaDBPosition(BinlogPosition(file: file, offset: offset), &connection)
      }
    } catch {
      throw .mysql(error)
    }
    // MySQL does not say at which position a transaction sees the tables, unless nothing is committed meanwhile.
    var lock = try await connect()
    let position: Position
    do {
      // While this waits for a statement that changes tables, the server lets no other client write.
      try await lock.execute("SET lock_wait_timeout = 2")
      try await lock.execute("FLUSH TABLES WITH READ LOCK")
      try await connection.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT")
      position = try await Self.end(&lock)
      try await lock.execute("UNLOCK TABLES")
    } catch {
      if [1227, 1045].contains(error.serverCode) {
        throw .privilege(error, remedy: "GRANT RELOAD ON *.* TO '\(settings.user)'@'%'")
      }
      throw .mysql(error)
    }
    await lock.quit()
    return position
  }

  /// Locks a table that transactions do not protect, until the connection ends.
  func lock(_ table: MySQLTable, _ connection: inout MySQLConnection) async throws(CaptureError) -> Position {
    do {
      let name = "\(MySQLConnection.quoted(table.database)).\(MySQLConnection.quoted(table.name))"
      try await connection.execute("LOCK TABLES \(name) READ")
      let position = try await Self.end(&connection)
      return isMariaDB ? try await mariaDBPosition(position.binlog, &connection) : position
    } catch {
      if [1044, 1142].contains(error.serverCode) {
        throw .privilege(error, remedy: "GRANT LOCK TABLES ON *.* TO '\(settings.user)'@'%'")
      }
      throw .mysql(error)
    }
  }

  private func mariaDBPosition(
    _ position: BinlogPosition, _ connection: inout MySQLConnection
  ) async throws(MySQLError) -> Position {
    let rows = try await connection.query(
      "SELECT BINLOG_GTID_POS(\(connection.literal(position.file)), \(position.offset))")
    guard let gtids = GTIDSet(rows.first?[0] ?? "") else { throw .malformed("the ids of transactions") }
    return Position(binlog: position, gtids: gtids)
  }

  /// The end of the binlog.
  private static func end(_ connection: inout MySQLConnection) async throws(MySQLError) -> Position {
    let rows: [[String?]]
    do {
      rows = try await connection.query("SHOW BINARY LOG STATUS")
    } catch {
      // Before MySQL 8.2, and in MariaDB.
      guard error.serverCode == 1064 else { throw error }
      rows = try await connection.query("SHOW MASTER STATUS")
    }
    guard let row = rows.first, row.count >= 4, let file = row[0],
      let offset = row[1].flatMap({ UInt64($0) }),
      let gtids = GTIDSet(row.count >= 5 ? row[4] ?? "" : "")
    else { throw .malformed("no position of the binlog") }
    return Position(binlog: BinlogPosition(file: file, offset: offset), gtids: gtids)
  }
}
