import Capture
import Core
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
  /// True if the server also stores these names in lower case.
  private let lowersCase: Bool
  let filter: BinlogFilter
  /// True for a replica whose binlog lacks the changes that it gets from its own source.
  let omitsReplicatedChanges: Bool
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
        Self.required.map(\.name) + [
          "server_uuid", "server_id", "lower_case_table_names", "log_slave_updates",
        ])
    } catch {
      throw .mysql(error)
    }
    try Self.check(variables, isMariaDB: isMariaDB)
    do {
      let status = try await Self.status(&connection)
      filter = BinlogFilter(logged: status[2] ?? "", ignored: status[3] ?? "")
      omitsReplicatedChanges =
        variables["log_slave_updates"] == "OFF" ? try await Self.isReplica(&connection) : false
    } catch {
      guard error.serverCode == 1227 else { throw .mysql(error) }
      throw .privilege(error, remedy: "GRANT REPLICATION CLIENT ON *.* TO '\(settings.user)'@'%'")
    }
    await connection.quit()
    lowersCase = variables["lower_case_table_names"] == "1"
    ignoresCase = variables["lower_case_table_names", default: "0"] != "0"
    identity = variables["server_uuid"] ?? "server \(variables["server_id"] ?? "")"
  }

  /// Checks that the binlog still has complete events. Reading a table again is of no use before it does.
  func checkSettings() async throws(CaptureError) {
    try Self.check(
      try await withConnection { connection throws(MySQLError) in
        try await connection.variables(Self.required.map(\.name))
      }, isMariaDB: isMariaDB)
  }

  private static func check(_ variables: [String: String], isMariaDB: Bool) throws(CaptureError) {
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
    do {
      var connection = try await MySQLConnection(settings, on: loop)
      // A global limit would cut every result short, without an error.
      try await connection.execute("SET sql_select_limit = \(UInt64.max)")
      return connection
    } catch {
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

  /// True if both stand for the same database or table.
  func isSame(_ name: String, _ other: String) -> Bool {
    ignoresCase ? name.lowercased() == other.lowercased() : name.utf8.elementsEqual(other.utf8)
  }

  /// The name under which the server keeps a table that a statement names.
  func name(_ written: CapturedTables.Name, among known: @autoclosure () -> [CapturedTables.Name])
    -> CapturedTables.Name
  {
    guard ignoresCase else { return written }
    return known().first { isSame($0.database, written.database) && isSame($0.table, written.table) }
      ?? (lowersCase ? .init(written.database.lowercased(), written.table.lowercased()) : written)
  }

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
      return tables.first { CapturedTables.Name($0.database, $0.name) == .init(database, name) }
        ?? (ignoresCase ? tables.first : nil)
    }
  }

  /// The cause, if the account may not read all columns of a table. The catalogue omits such tables and columns without an error.
  func refusal(toRead name: CapturedTables.Name) async throws(CaptureError) -> String? {
    let table = "\(MySQLConnection.quoted(name.database)).\(MySQLConnection.quoted(name.table))"
    do {
      _ = try await withConnection { connection throws(MySQLError) in
        try await connection.query("SELECT * FROM \(table) LIMIT 0")
      }
      return nil
    } catch {
      guard case .mysql(let cause) = error, let code = cause.serverCode, !cause.isTransient else {
        throw error
      }
      // Other errors, such as that of a dropped table, are left to the caller's next step.
      guard [1044, 1142, 1143].contains(code) else { return nil }
      return CaptureError.privilege(cause, remedy: "GRANT SELECT ON \(table) TO '\(settings.user)'@'%'")
        .description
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
    /// The identity of the server whose file it names.
    let server: String
    let binlog: BinlogPosition
    /// See `BinlogDecoder.fileID`; nil if it is not known.
    var fileID: UInt64?
    /// An event of the file before the position; nil if none is known.
    var event: EventMark?
    var gtids: GTIDSet
  }

  /// The place and checksum of an event. A file's id has only the second of its creation, but the end of a transaction has a number
  /// that the server does not use again while it runs.
  struct EventMark: Equatable {
    let offset: UInt64
    let checksum: UInt32

    /// CRC-32 would be the same for all events, since they end with their own.
    static func checksum(of event: ByteBuffer) -> UInt32 {
      event.withReadableBytes { CRC32C.checksum(of: $0) }
    }
  }

  /// Returns a position with the id and an event of its file, and throws if the binlog is no longer the one that led to it. After a reset, the server
  /// uses the names of files and the ids of transactions again, and would continue there without an error.
  func checked(_ position: Position, replicaID: UInt32) async throws(CaptureError) -> Position {
    guard position.server == identity else { return position }
    func lost(_ reason: String) -> CaptureError {
      .binlogLost(position: position.binlog.description, reason: "it was reset or replaced: \(reason)")
    }
    let file = position.binlog.file
    let ends = try await withConnection { connection throws(MySQLError) in
      try await connection.query("SHOW BINARY LOGS", columns: 2)
    }.map { BinlogPosition(file: $0[0] ?? "", offset: $0[1].flatMap { UInt64($0) } ?? 0) }
    guard let end = ends.first(where: { $0.file == file }) else {
      if let last = ends.last, last < position.binlog,
        last.file.split(separator: ".").dropLast() == file.split(separator: ".").dropLast()
      {
        throw lost("it ends at \(last)")
      }
      // The file was purged, and the server knows whether transactions after the position were.
      return position
    }
    if end < position.binlog { throw lost("the file ends at \(end.offset)") }
    // The first event follows four magic bytes.
    let (id, first) = try await read(
      file, from: 4, to: position.event == nil ? position.binlog.offset : 4, replicaID)
    if let known = position.fileID, known != id { throw lost("another file has this name") }
    // A server cannot start beyond 4 GiB.
    if let known = position.event, known.offset <= UInt32.max {
      var found: EventMark?
      do { found = try await read(file, from: known.offset, to: known.offset + 1, replicaID).event } catch {
        // In another file, the offset may be in the middle of an event.
        guard case .mysql(let cause) = error, cause.serverCode == 1236 else { throw error }
      }
      if found != known { throw lost("the file has another event at \(known.offset)") }
    }
    return Position(
      server: identity, binlog: position.binlog, fileID: id, event: position.event ?? first,
      gtids: position.gtids)
  }

  /// The bytes of a file in which its first commit is looked for.
  private static let searchedBytesMaximum: UInt64 = 1 << 20

  /// Returns the id of a file, and the first commit among the events that begin in a range. Without one, it is the last statement.
  private func read(
    _ file: String, from start: UInt64, to end: UInt64, _ replicaID: UInt32
  ) async throws(CaptureError) -> (fileID: UInt64, event: EventMark?) {
    var connection = try await connect()
    let position = BinlogPosition(file: file, offset: start)
    let decoder = BinlogDecoder(from: position, characterSets: characterSets) { _, _ in false }
    func receive() async throws(MySQLError) -> ByteBuffer {
      try MySQLConnection.event(in: try await connection.receivePacket(), acknowledges: false).event
    }
    do throws(MySQLError) {
      try await connection.startBinlog(from: .position(position), serverID: replicaID)
      // The server sends the name of the file, and then its format description.
      for _ in 0..<2 {
        try decoder.add(try await receive())
        while try decoder.next() != nil {}
      }
      guard let id = decoder.fileID else { throw .malformed("\(file) has no format description") }
      // Further events are not decoded, because those before a snapshot need not be ones that capture supports.
      var next = max(start, decoder.position.offset)
      var mark = EventMark?.none
      while next < min(end, start + Self.searchedBytesMaximum) {
        let event = try await receive()
        let header = try BinlogEventHeader(of: event)
        if header.type == .heartbeat || header.type == .heartbeatV2 { break }
        if header.isArtificial { continue }
        next = max(next + 1, UInt64(header.nextPosition))
        // Servers may send other events differently to each replica.
        let endings: [BinlogEventType?] = [
          .xid, .xaPrepare, .transactionPayload, .query, .queryCompressed, .executeLoadQuery,
        ]
        guard endings.contains(header.type) else { continue }
        mark = EventMark(
          offset: next - min(next, UInt64(header.size)), checksum: EventMark.checksum(of: event))
        if header.type == .xid || header.type == .transactionPayload { break }
      }
      return (id, mark)
    } catch {
      throw .mysql(error)
    }
  }

  /// Each view makes the server search its binlog for the position again, so more tables share one view.
  private static let separateViewsMaximum = 16

  /// Begins a transaction that sees the tables as they are at a position of the binlog.
  ///
  /// - Returns: the position, and the table if the position holds for only one of the tables that are due.
  func beginView(
    of due: [CapturedTables.Name], _ connection: inout MySQLConnection
  ) async throws(CaptureError) -> (Position, CapturedTables.Name?) {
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
        return (try await mariaDBPosition(BinlogPosition(file: file, offset: offset), &connection), nil)
      }
    } catch {
      throw .mysql(error)
    }
    // MySQL does not say at which position a transaction sees a table, unless no change of it is committed meanwhile. Locking several
    // tables could end an application's transaction with a deadlock.
    let global = "FLUSH TABLES WITH READ LOCK"
    let single = due.first.map {
      "LOCK TABLES \(MySQLConnection.quoted($0.database)).\(MySQLConnection.quoted($0.table)) READ"
    }
    let prefersGlobal = due.count > Self.separateViewsMaximum
    if !prefersGlobal {
      do { return (try await beginView(under: single, &connection), due.first) } catch {
        // The table always has open transactions, or the account may not lock it.
        guard case .mysql(.server) = error else { throw error }
      }
    }
    do { return (try await beginView(under: global, &connection), nil) } catch {
      guard case .mysql(let cause) = error, [1227, 1045].contains(cause.serverCode) else { throw error }
      guard prefersGlobal else {
        throw .privilege(cause, remedy: "GRANT RELOAD ON *.* TO '\(settings.user)'@'%'")
      }
    }
    return (try await beginView(under: single, &connection), due.first)
  }

  /// Begins the transaction while another connection holds a lock.
  private func beginView(
    under statement: String?, _ connection: inout MySQLConnection
  ) async throws(CaptureError) -> Position {
    try await withConnection { lock throws(MySQLError) in
      // While the global lock waits for a statement that changes tables, the server lets no other client write.
      try await lock.execute("SET lock_wait_timeout = 2")
      if let statement { try await lock.execute(statement) }
      try await connection.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT")
      let position = try await self.end(&lock)
      try await lock.execute("UNLOCK TABLES")
      return position
    }
  }

  /// Locks a table that transactions do not protect, until the connection ends.
  func lock(_ table: MySQLTable, _ connection: inout MySQLConnection) async throws(CaptureError) -> Position {
    do {
      let name = "\(MySQLConnection.quoted(table.database)).\(MySQLConnection.quoted(table.name))"
      try await connection.execute("LOCK TABLES \(name) READ")
      let position = try await end(&connection)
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
    return Position(server: identity, binlog: position, gtids: gtids)
  }

  /// The end of the binlog, without the ids of transactions, which the server updates a little later.
  func binlogEnd() async throws(CaptureError) -> Position {
    let end = try await withConnection { connection throws(MySQLError) in try await self.end(&connection) }
    return Position(server: identity, binlog: end.binlog, gtids: GTIDSet())
  }

  /// The end of the binlog.
  private func end(_ connection: inout MySQLConnection) async throws(MySQLError) -> Position {
    let row = try await Self.status(&connection)
    guard let file = row[0], let offset = row[1].flatMap({ UInt64($0) }),
      let gtids = GTIDSet(row.count >= 5 ? row[4] ?? "" : "")
    else { throw .malformed("no position of the binlog") }
    return Position(server: identity, binlog: BinlogPosition(file: file, offset: offset), gtids: gtids)
  }

  /// The reason for which the server may get further changes; nil if it is read-only.
  func causeOfChanges() async throws(CaptureError) -> String? {
    try await withConnection { connection throws(MySQLError) -> String? in
      if try await Self.isReplica(&connection) {
        return "the server is a replica: capture its source instead"
      }
      // MariaDB has no switch that stops its administrators too.
      let values = try await connection.variables(["read_only", "super_read_only"])
      let name = values["super_read_only"] == nil ? "read_only" : "super_read_only"
      return values[name, default: "OFF"] == "OFF"
        ? "the server still accepts changes; run there: SET GLOBAL \(name) = ON" : nil
    }
  }

  private static func isReplica(_ connection: inout MySQLConnection) async throws(MySQLError) -> Bool {
    // In MariaDB, SHOW REPLICA STATUS needs a further privilege.
    if connection.isMariaDB {
      return try await connection.query("SHOW STATUS LIKE 'Slaves_running'", columns: 2).contains {
        $0[1] != "0"
      }
    }
    do { return try await !connection.query("SHOW REPLICA STATUS").isEmpty } catch {
      // Before MySQL 8.0.22.
      guard error.serverCode == 1064 else { throw error }
      return try await !connection.query("SHOW SLAVE STATUS").isEmpty
    }
  }

  /// The binlog's file and offset, the databases that it has and omits, and in MySQL the ids of its transactions.
  private static func status(_ connection: inout MySQLConnection) async throws(MySQLError) -> [String?] {
    let rows: [[String?]]
    do {
      rows = try await connection.query("SHOW BINARY LOG STATUS")
    } catch {
      // Before MySQL 8.2, and in MariaDB.
      guard error.serverCode == 1064 else { throw error }
      rows = try await connection.query("SHOW MASTER STATUS")
    }
    guard let row = rows.first, row.count >= 4 else { throw .malformed("no position of the binlog") }
    return row
  }
}

/// The server's options `binlog-do-db` and `binlog-ignore-db`, each with commas between its databases.
struct BinlogFilter {
  let logged: String
  let ignored: String

  var isActive: Bool { !logged.isEmpty || !ignored.isEmpty }

  /// True if the binlog lacks the changes of a database.
  func omits(_ database: String) -> Bool {
    // A name may have commas itself.
    func isListed(in list: String) -> Bool { ",\(list),".contains(",\(database),") }
    return logged.isEmpty ? isListed(in: ignored) : !isListed(in: logged)
  }
}
