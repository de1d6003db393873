import Capture
import Core
import EventLog
import MySQL
import Observability
import Runtime

/// One attempt to capture changes, until an error ends it: reads tables that are due, then the binlog.
final class CaptureSession {
  typealias Name = CapturedTables.Name

  /// The interval in which the position is stored although no selected table changed.
  private static let storingInterval = Duration.seconds(60)
  /// Servers send a heartbeat every five seconds.
  private static let silenceMaximum = Duration.seconds(30)
  /// The time after which other work on the loop gets its turn. A few received bytes may be many compressed events.
  private static let turnMaximum = Duration.milliseconds(10)

  let configuration: MySQLCapture.Configuration
  let source: MySQLCapture.BinlogSource
  let server: SourceServer
  let writer: ChangeWriter
  let progress: CaptureProgress
  let logger: Logger
  let time: any TimeSource
  var captured: CapturedTables

  /// The position after the last complete transaction.
  var position: SourceServer.Position?
  /// True if an earlier round of the current snapshot has checked the position. Each check occupies connections of the server for seconds.
  var isPositionChecked = false
  /// Rows of the current transaction that were appended.
  private var transactionRows = 0
  /// Rows of the next transaction that a former session has appended.
  var skippedRows = 0
  /// The end of the topic when this session began: requests before it are in `snapshots`.
  private let requestsOffset: Int64
  /// Tables that have to be read.
  var snapshots: [Varve_Canal_V1_PendingSnapshot]
  /// Tables whose changes are left out until they are read again.
  var failures: [Varve_Canal_V1_FailedTable] {
    didSet { reportFailures() }
  }
  /// The numbers of the tables that were captured before, and are no longer selected.
  var excludedTables: [UInt32] = []
  /// The XA transactions that may still be rolled back.
  var prepared: [Varve_Canal_V1_PreparedTransaction] = []
  /// The end of the binlog when a snapshot last looked for a table. The server resolves names as they are at that time, and not as they
  /// were in the snapshot's view, so a table that is renamed before this position may have been missed, or taken for another.
  var lastLookup: SourceServer.Position?
  /// The foreign keys of which this session has warned.
  var foreignKeys: Set<MySQLForeignKey> = []
  private var stored: MonotonicInstant
  private var acknowledgement = Acknowledgement.none

  /// In semi-synchronous replication, the server's commits wait for an acknowledgement.
  private enum Acknowledgement { case none, due }

  /// The numbers of the tables that the binlog describes, until a statement changes tables.
  private var tables: [Name: (table: BinlogTable, number: UInt32)] = [:]
  private var transaction = Transaction()
  private let undo = UndoLog()
  /// The checksum of the event that is being handled.
  private var eventChecksum: UInt32 = 0

  /// The transaction that is being read.
  private struct Transaction {
    var gtid: GTID?
    var start = BinlogPosition(file: "", offset: 0)
    /// True between the beginning and the end of a transaction with several events.
    var isOpen = false
    var threadID: UInt32 = 0
    /// Microseconds since 1970.
    var commitTime: Int64 = 0
    /// Milliseconds since 1970.
    var time: Int64 { commitTime / 1000 }
    /// True once `TransactionBegan` was appended.
    var isAnnounced = false
    var tables: Set<Name> = []
    var xaID = ""
    var isUncommittedAlter = false
  }

  init(
    _ configuration: MySQLCapture.Configuration, _ source: MySQLCapture.BinlogSource,
    _ captured: CapturedTables,
    _ partition: Partition, on loop: EventLoop, progress: CaptureProgress, logger: Logger,
    time: any TimeSource
  ) async throws(CaptureError) {
    self.configuration = configuration
    self.source = source
    self.captured = captured
    self.progress = progress
    self.logger = logger
    self.time = time
    server = try await SourceServer(source.mysql, on: loop)
    writer = ChangeWriter(partition, from: captured.next, on: loop)
    writer.isPaused = configuration.isPaused
    snapshots = captured.position?.snapshots ?? []
    failures = captured.position?.failures ?? []
    requestsOffset = captured.next.value
    stored = time.monotonic
    if let last = captured.position, !captured.areAllRequested {
      position = try Self.position(last, on: server)
      skippedRows = Int(clamping: last.rows)
      prepared = last.prepared
      if last.precedesLookup { lastLookup = try await server.binlogEnd() }
    }
  }

  private static func position(
    _ last: Varve_Canal_V1_PositionReached, on server: SourceServer
  ) throws(CaptureError) -> SourceServer.Position {
    let gtids = GTIDSet(last.gtids) ?? GTIDSet()
    if last.server != server.identity && gtids.isEmpty {
      throw .otherServer(was: last.server, is: server.identity)
    }
    return SourceServer.Position(
      server: last.server, binlog: BinlogPosition(file: last.file, offset: last.offset),
      fileID: last.fileID == 0 ? nil : last.fileID,
      event: last.eventOffset == 0 ? nil : .init(offset: last.eventOffset, checksum: last.eventChecksum),
      gtids: gtids)
  }

  // MARK: Running

  func run() async throws(CaptureError) {
    reportFailures()
    if server.filter.isActive {
      logger.warning(
        "binlog omits statements such as TRUNCATE from sessions that have not selected a logged database",
        ["remedy": "remove binlog-do-db and binlog-ignore-db from the server's configuration"])
    }
    if server.omitsReplicatedChanges {
      logger.warning(
        "the server is a replica, and its binlog omits the changes that it replicates",
        [
          "remedy":
            "set log_slave_updates in its configuration file, restart it, and run `varve canal snapshot`"
        ])
    }
    try await compareTables()
    try await warnOfForeignKeys()
    while true {
      while position == nil || !snapshots.isEmpty { try await readTables() }
      try await stream(until: nil)
      isPositionChecked = false
    }
  }

  // MARK: Position

  /// Stores the events so far together with the position after them.
  ///
  /// - Parameter isFinal: true at the end of a read-only server's binlog. That holds until a captured table changes.
  func flush(isFinal: Bool = false) async throws(CaptureError) {
    guard let position else { preconditionFailure("events have a position") }
    var event = Varve_Canal_V1_PositionReached()
    event.server = position.server
    event.fileID = position.fileID ?? 0
    event.eventOffset = position.event?.offset ?? 0
    event.eventChecksum = position.event?.checksum ?? 0
    event.file = position.binlog.file
    event.offset = position.binlog.offset
    event.gtids = position.gtids.description
    event.rows = UInt64(max(transactionRows, skippedRows))
    event.snapshots = snapshots
    event.failures = failures
    event.excludedTables = excludedTables
    event.prepared = prepared
    event.precedesLookup = precedesLookup
    event.isFinal =
      isFinal || captured.position?.isFinal == true && writer.isEmpty && snapshots.isEmpty && failures.isEmpty
    event.requestsOffset = requestsOffset
    try await writer.flush(event, at: time.wall.milliseconds)
    captured.apply(.positionReached(event))
    stored = time.monotonic
    progress.update { $0.rows = writer.rows }
  }

  var precedesLookup: Bool { lastLookup.map { !isReached($0) } ?? false }

  private func isReached(_ target: SourceServer.Position) -> Bool {
    guard let position else { return true }
    if !target.gtids.isEmpty && position.gtids == target.gtids { return true }
    return position.server == target.server && position.binlog >= target.binlog
  }

  // MARK: Binlog

  /// Reads the binlog up to a position, or until a table has to be read.
  func stream(until target: SourceServer.Position?) async throws(CaptureError) {
    guard let start = position else { preconditionFailure("the binlog is read from a position") }
    position = try await server.checked(start, replicaID: source.serverID)
    if let target, isReached(target) { return }
    var connection = try await server.connect()
    do {
      try await connection.startBinlog(
        from: start.gtids.isEmpty ? .position(start.binlog) : .after(start.gtids),
        serverID: source.serverID, acknowledges: source.acknowledges)
    } catch {
      throw binlogError(error)
    }
    if target == nil { progress.update { $0.phase = .streaming } }
    let selection = configuration.tables
    let decoder = BinlogDecoder(from: start.binlog, characterSets: server.characterSets) {
      selection.contains(database: $0, table: $1)
    }
    tables = [:]
    transaction = Transaction()
    var turnEnd = time.monotonic
    while !isDone(target) {
      if writer.isFull { try await flush() }
      let event = try await receive(&connection, after: decoder)
      eventChecksum = SourceServer.EventMark.checksum(of: event)
      do { try decoder.add(event) } catch { throw .mysql(error) }
      while true {
        let decoded: BinlogEvent?
        do { decoded = try decoder.next() } catch { throw .mysql(error) }
        guard let decoded else { break }
        try await handle(decoded, decoder)
        if writer.isFull { try await flush() }
      }
      // A position at the beginning of a file is not the end of any transaction.
      if decoder.position == target?.binlog { break }
      if time.monotonic >= turnEnd {
        await server.loop.yield()
        turnEnd = time.monotonic.advanced(by: Self.turnMaximum)
      }
    }
    if !writer.isEmpty { try await flush() }
  }

  /// True if the binlog was read far enough. Tables are read between transactions only.
  private func isDone(_ target: SourceServer.Position?) -> Bool {
    if transaction.isOpen { return false }
    return target.map { isReached($0) } ?? !snapshots.isEmpty
  }

  /// The next event of the server. Before this waits for the server, it appends what was read.
  private func receive(_ connection: inout MySQLConnection, after decoder: BinlogDecoder)
    async throws(CaptureError) -> ByteBuffer
  {
    while true {
      var packet: ByteBuffer?
      do { packet = try connection.receivedPacket() } catch { throw .mysql(error) }
      if packet == nil {
        try await prepareToWait(&connection)
        if progress.state.completion == .requested { try await complete(at: decoder.position) }
        do {
          packet = try await connection.receivePacket(until: time.monotonic.advanced(by: Self.silenceMaximum))
        } catch {
          throw .mysql(error)
        }
      }
      guard let received = packet else { continue }
      packet = nil
      do {
        let (event, isAwaited) = try MySQLConnection.event(in: received, acknowledges: source.acknowledges)
        if isAwaited { acknowledgement = .due }
        return event
      } catch {
        throw binlogError(error)
      }
    }
  }

  private func prepareToWait(_ connection: inout MySQLConnection) async throws(CaptureError) {
    connection.prepareStreaming()
    if transaction.isOpen { return }
    let isDue =
      time.monotonic.since(stored) >= Self.storingInterval
      && position?.binlog.offset != captured.position?.offset
    if !writer.isEmpty || isDue || failures != captured.position?.failures ?? [] {
      try await flush()
    } else {
      try await writer.checkInterrupted()
    }
    if acknowledgement == .due, let position {
      try await writer.awaitDurable()
      do { try await connection.acknowledge(position.binlog) } catch {
        throw .mysql(error)
      }
      acknowledgement = .none
    }
  }

  /// Records that the log has all changes of the server, unless there is more to read first.
  private func complete(at reached: BinlogPosition) async throws(CaptureError) {
    guard !transaction.isOpen, snapshots.isEmpty else { return }
    var obstacle = try await server.causeOfChanges()
    if obstacle == nil, try await server.binlogEnd().binlog != reached { return }
    if let failure = failures.first {
      obstacle = "\(failure.database).\(failure.name) has failed: \(failure.cause)"
    }
    if !excludedTables.isEmpty {
      obstacle = "canal.tables now excludes a table that the log has, so its rows are outdated"
    }
    if let entry = prepared.first { obstacle = "the XA transaction \(entry.id) is still prepared" }
    if obstacle == nil {
      try await flush(isFinal: true)
      try await writer.awaitDurable()
    }
    progress.update { $0.completion = obstacle.map { .refused($0) } ?? .recorded }
  }

  private func binlogError(_ error: MySQLError) -> CaptureError {
    // Files or transactions that were purged, or that another server never had.
    if case .server(let code, _, let message) = error, [1236, 1789, 1938, 1945, 1950, 1955].contains(code) {
      return .binlogLost(position: position?.binlog.description ?? "the start", reason: message)
    }
    return .mysql(error)
  }

  // MARK: Events

  private func handle(_ event: BinlogEvent, _ decoder: BinlogDecoder) async throws(CaptureError) {
    switch event {
    case .transaction(let event):
      transaction = Transaction()
      undo.beginTransaction()
      transaction.gtid = event.gtid
      transaction.start = decoder.eventPosition
      (transaction.isOpen, transaction.isUncommittedAlter) = (
        event.beginsTransaction, event.isUncommittedAlter
      )
      transaction.commitTime = event.commitTime ?? Int64(decoder.timestamp) * 1_000_000
    case .statement(let statement): try await handle(statement, decoder)
    case .rows(let rows):
      let table = try await number(of: rows.table)
      try await append(rows, of: table, decoder)
    case .unreadableRows(let table, let error): leaveOut(Name(table.database, table.name), .mysql(error))
    case .committed: end(decoder)
    case .prepared:
      var entry = Varve_Canal_V1_PreparedTransaction()
      entry.id = transaction.xaID
      entry.tables = transaction.tables.compactMap { captured.tables[$0]?.table }.sorted()
      prepared.append(entry)
      end(decoder)
    case .incident(let message):
      logger.warning("binlog has a gap, all tables will be read again", ["cause": .string(message)])
      try await readAgain()
    }
  }

  /// Ends a transaction, or a single statement.
  private func end(_ decoder: BinlogDecoder) {
    var gtids = position?.gtids ?? GTIDSet()
    // A server without global ids for all transactions is read by position.
    if let gtid = transaction.gtid { gtids.insert(gtid) } else { gtids = GTIDSet() }
    position = SourceServer.Position(
      server: server.identity, binlog: decoder.position, fileID: decoder.fileID,
      event: .init(offset: decoder.eventPosition.offset, checksum: eventChecksum), gtids: gtids)
    if transaction.isAnnounced {
      progress.update { [transaction] state in
        state.lastChange = transaction.time
        state.delay = time.wall.milliseconds - transaction.time
      }
    }
    transaction = Transaction()
    transactionRows = 0
    skippedRows = 0
  }

  private func append(
    _ rows: BinlogRows, of table: UInt32, _ decoder: BinlogDecoder
  ) async throws(CaptureError) {
    let name = Name(rows.table.database, rows.table.name)
    if table != 0 { transaction.tables.insert(name) }
    var row = ChangeWriter.Row(
      table: table, offset: decoder.eventPosition.offset, destination: destination(of: table))
    let (before, skipped) = (transactionRows, max(0, skippedRows - transactionRows))
    if skipped > 0 { transaction.isAnnounced = true } else { try announce(decoder) }
    var rows = rows
    var isReadable = true
    while isReadable && !rows.isEmpty {
      // The rows of a failed table are counted all the same, so that a later session skips as many rows as this one has passed.
      let first = table == 0 || hasFailed(name) ? Int.max : skipped
      do {
        if let refusal = try writer.append(&rows, at: &row, from: first, time: transaction.time, undo: undo) {
          leaveOut(name, refusal)
        }
      } catch {
        leaveOut(name, .mysql(error))
        isReadable = false
      }
      transactionRows = before + Int(row.index)
      if writer.isFull { try await flush() }
    }
  }

  /// Changes also belong into the copy of a table whose reading was interrupted.
  private func destination(of table: UInt32) -> Varve_Canal_V1_Destination {
    snapshots.contains { $0.table == table } ? .both : .table
  }

  /// Appends the opposite of each change that a rollback undoes. They count as rows of the transaction, so that no session repeats them.
  private func rollBack(to savepoint: String?, _ decoder: BinlogDecoder) async throws(CaptureError) {
    guard let count = undo.beginRollback(to: savepoint) else {
      return readAfterRollback(transaction.tables.sorted())
    }
    var names: Set<Name> = []
    for index in 0..<count {
      var event = Varve_Canal_V1_RowChanged()
      (event.table, event.before, event.after) = undo.undoLast()
      transactionRows += 1
      guard let name = captured.name(of: event.table), !hasFailed(name) else { continue }
      names.insert(name)
      if transactionRows <= skippedRows { continue }
      (event.offset, event.row) = (decoder.eventPosition.offset, UInt32(index))
      event.destination = destination(of: event.table)
      try writer.append(event, at: transaction.time)
      if writer.isFull { try await flush() }
    }
    // Servers log the changes that a rollback keeps separately, but that is certain only for InnoDB.
    for name in names.sorted()
    where try await server.table(name.database, name.table)?.isTransactional != true {
      requestSnapshot(of: name)
    }
  }

  private func readAfterRollback(_ names: [Name]) {
    for name in names {
      logger.warning(
        "captured changes were rolled back, table will be read again",
        [
          "table": .describing(name), "position": .describing(transaction.start),
          "effect":
            "consumers of its changes receive no deletion for the rows that the transaction had inserted",
        ])
      requestSnapshot(of: name)
    }
  }

  /// Appends the beginning of the transaction, before its first row.
  private func announce(_ decoder: BinlogDecoder) throws(CaptureError) {
    if transaction.isAnnounced { return }
    transaction.isAnnounced = true
    var event = Varve_Canal_V1_TransactionBegan()
    event.gtid = transaction.gtid?.description ?? ""
    event.file = decoder.position.file
    event.offset = transaction.start.offset
    event.serverID = decoder.serverID
    event.threadID = transaction.threadID
    event.timeUs = transaction.commitTime
    try writer.append(event, at: transaction.time)
  }

  // MARK: Statements

  private func handle(_ statement: QueryEvent, _ decoder: BinlogDecoder) async throws(CaptureError) {
    let effect = TableStatement(
      statement.sql, isUTF8: statement.isUTF8, hasBackslashEscapes: statement.hasBackslashEscapes)
    switch effect {
    case .beginTransaction:
      transaction.isOpen = true
      transaction.threadID = statement.threadID
      return
    case .commit: return end(decoder)
    case .savepoint(let name): undo.addSavepoint(name)
    case .rollback(let savepoint):
      try await rollBack(to: savepoint, decoder)
      if savepoint == nil { return end(decoder) }
    case .endXA: transaction.xaID = Self.xaID(in: statement)
    case .finishXA(let isCommitted):
      try await finishPrepared(Self.xaID(in: statement), isCommitted: isCommitted)
    default: if !transaction.isUncommittedAlter { try await apply(effect, of: statement) }
    }
    if !transaction.isOpen { end(decoder) }
  }

  /// The server writes these statements itself, as `XA`, a verb and the id.
  private static func xaID(in statement: QueryEvent) -> String {
    String(statement.sql.split(separator: " ", maxSplits: 2).last ?? "")
  }

  private func finishPrepared(_ id: String, isCommitted: Bool) async throws(CaptureError) {
    guard let index = prepared.firstIndex(where: { $0.id == id }) else {
      logger.warning(
        "an XA transaction was prepared before the capture began, all tables will be read again",
        ["position": .describing(transaction.start)])
      return try await readAgain()
    }
    let entry = prepared.remove(at: index)
    let names = entry.tables.compactMap { captured.name(of: $0) }
    if !isCommitted { return readAfterRollback(names) }
    for name in names where entry.precedesSnapshot { requestSnapshot(of: name) }
  }

  private func apply(_ statement: TableStatement, of query: QueryEvent) async throws(CaptureError) {
    func name(_ table: TableReference) -> Name {
      server.name(Name(table.database ?? query.database, table.name), among: knownTables)
    }
    // Later rows may use other columns under the same table.
    defer { tables = [:] }
    // A temporary table hides the table of the same name, and only the server knows which of them was meant.
    if query.isSessionSpecific, !statement.emptiedOrRenamed.isEmpty {
      for table in statement.emptiedOrRenamed { try await readAgain(only: name(table)) }
      return
    }
    switch statement {
    case .create(let table):
      // With OR REPLACE, the new table has other rows.
      if captured.tables[name(table)] != nil { requestSnapshot(of: name(table)) }
      try await refresh(name(table), isNew: true)
    case .alter(let table, let renamed, let keepsRows, let added, let partner):
      var altered = name(table)
      if let renamed {
        try rename(altered, to: name(renamed))
        altered = name(renamed)
      }
      let isCertain = added.isEmpty || !query.isSessionSpecific && query.hasEmptyStrings
      if keepsRows, isCertain, try await extend(altered, by: added) { return }
      try await refresh(altered)
      if !(keepsRows && added.isEmpty) && isCaptured(altered) { requestSnapshot(of: altered) }
      if let partner { try await readAgain(only: name(partner)) }
    case .repair(let tables):
      for table in tables where isCaptured(name(table)) { requestSnapshot(of: name(table)) }
    case .rename(let renamings):
      let before = renamings.map { name($0.old) }.filter(isCaptured)
      for renaming in renamings {
        try rename(name(renaming.old), to: name(renaming.new))
        try await refresh(name(renaming.new))
      }
      // MariaDB logs the renaming of a temporary table like that of the table that it hides, which then still exists.
      for old in before where server.isMariaDB && !isCaptured(old) {
        guard try await server.table(old.database, old.table) != nil else { continue }
        for table in statement.emptiedOrRenamed { try await readAgain(only: name(table)) }
        break
      }
    case .drop(let tables):
      for table in tables { try drop(name(table), because: "the source has dropped it") }
    case .dropDatabase(let dropped):
      for name in knownTables where server.isSame(name.database, dropped) {
        try drop(name, because: "the source has dropped its database")
      }
    case .truncate(let table):
      guard let description = captured.tables[name(table)] else { return }
      var event = Varve_Canal_V1_TableTruncated()
      event.table = description.table
      try writer.append(event, at: transaction.time)
      // An interrupted snapshot must not keep the rows that it has read.
      if isPending(name(table)) { requestSnapshot(of: name(table)) }
    case .changeRows:
      // Thousands of such statements may precede the snapshot that includes them all.
      let unread = Set(snapshots.filter { $0.table == 0 }.map { Name($0.database, $0.name) })
      let names = captured.tables.keys.filter { !unread.contains($0) && isCaptured($0) && !hasFailed($0) }
      if names.isEmpty { return }
      logger.warning(
        "binlog has a statement instead of rows, all tables will be read again",
        ["position": .describing(transaction.start), "remedy": "use binlog_format=ROW in all sessions"])
      for name in names.sorted() { requestSnapshot(of: name) }
    case .other(let names):
      logger.warning(
        "binlog has an unknown statement, the tables that it names will be read again",
        ["position": .describing(transaction.start)])
      try await readAgain { names.contains($0.table) || names.contains($0.database) }
    case .unknown:
      // The text is not logged, because it may have passwords or the values of rows.
      logger.warning(
        "binlog has a statement with unknown effects, all tables will be read again",
        ["position": .describing(transaction.start)])
      try await readAgain()
    case .beginTransaction, .commit, .savepoint, .rollback, .endXA, .finishXA, .harmless: break
    }
  }

  /// The number of the description of a table in the binlog; 0 for a sequence, which is not captured.
  private func number(of table: BinlogTable) async throws(CaptureError) -> UInt32 {
    let name = Name(table.database, table.name)
    if let known = tables[name], known.table === table { return known.number }
    // MariaDB logs each state of a sequence as an inserted row. Its catalogue does not list sequences among the tables.
    if server.isMariaDB, table.columns.first?.name == "next_not_cached_value",
      try await server.table(name.database, name.table) == nil
    {
      try drop(name, because: "it has become a sequence")
      tables[name] = (table, 0)
      return 0
    }
    if server.isMariaDB, table.columns.contains(where: { $0.type == "binary" }),
      let current = try await server.table(name.database, name.table)
    {
      table.refine(current.columns)
    }
    let number = try describe(name, table.columns)
    tables[name] = (table, number)
    return number
  }

  /// The time of the transaction that is being read, or else the present, in milliseconds since 1970.
  var eventTime: Int64 { transaction.time > 0 ? transaction.time : time.wall.milliseconds }
}
