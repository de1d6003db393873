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
  private var isPositionChecked = false
  /// Rows of the current transaction that were appended.
  private var transactionRows = 0
  /// Rows of the next transaction that a former session has appended.
  private var skippedRows = 0
  /// The end of the topic when this session began: requests before it are in `snapshots`.
  private let requestsOffset: Int64
  /// Tables that have to be read.
  private var snapshots: [Varve_Canal_V1_PendingSnapshot]
  /// Tables whose changes are left out until they are read again.
  var failures: [Varve_Canal_V1_FailedTable] {
    didSet { reportFailures() }
  }
  /// The numbers of the tables that were captured before, and are no longer selected.
  private var excludedTables: [UInt32] = []
  /// The XA transactions that may still be rolled back.
  private var prepared: [Varve_Canal_V1_PreparedTransaction] = []
  /// The end of the binlog when a snapshot last looked for a table. The server resolves names as they are at that time, and not as they
  /// were in the snapshot's view, so a table that is renamed before this position may have been missed, or taken for another.
  private var lastLookup: SourceServer.Position?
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

  private var precedesLookup: Bool { lastLookup.map { !isReached($0) } ?? false }

  private func isReached(_ target: SourceServer.Position) -> Bool {
    guard let position else { return true }
    if !target.gtids.isEmpty && position.gtids == target.gtids { return true }
    return position.server == target.server && position.binlog >= target.binlog
  }

  // MARK: Binlog

  /// Reads the binlog up to a position, or until a table has to be read.
  private func stream(until target: SourceServer.Position?) async throws(CaptureError) {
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
      transaction.isOpen = event.beginsTransaction
      transaction.isUncommittedAlter = event.isUncommittedAlter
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
    let before = transactionRows
    let skipped = max(0, skippedRows - transactionRows)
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
      event.offset = decoder.eventPosition.offset
      event.row = UInt32(index)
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
  private var eventTime: Int64 { transaction.time > 0 ? transaction.time : time.wall.milliseconds }
}

// MARK: Snapshots

extension CaptureSession {
  /// Reads the tables that are due, as they are at one position of the binlog. The binlog is read up to that position first, so that
  /// no older change follows the rows.
  private func readTables() async throws(CaptureError) {
    try await server.checkSettings()
    var connection = try await server.connect()
    let view: SourceServer.Position
    let due = try await dueTables()
    let unprotected = due.first(where: \.needsLock)
    // Nil if the view holds for all tables.
    let lockedTable: Name?
    if let unprotected {
      lockedTable = Name(unprotected.database, unprotected.name)
      view = try await server.lock(unprotected, &connection)
    } else {
      (view, lockedTable) = try await server.beginView(
        of: due.map { Name($0.database, $0.name) }, &connection)
    }
    logger.info(
      "reading tables",
      ["tables": .int(lockedTable == nil ? snapshots.count : 1), "position": .describing(view.binlog)])
    if position == nil {
      position = try await server.checked(view, replicaID: source.serverID)
      // The binlog before the first position is never read, and may have created or dropped tables since they were listed.
      try await readAgain { !hasFailed($0) }
    } else if var reached = position, reached.server == view.server, reached.binlog == view.binlog {
      if !isPositionChecked { reached = try await server.checked(reached, replicaID: source.serverID) }
      // The first view may have lacked the ids of transactions that were just being committed to other tables. This view includes their rows.
      if !reached.gtids.isEmpty { reached.gtids.formUnion(view.gtids) }
      position = reached
      skippedRows = 0
    } else {
      try await stream(until: view)
    }
    isPositionChecked = true
    while let next = snapshots.first(where: {
      lockedTable == nil || Name($0.database, $0.name) == lockedTable
    }) {
      if let cause = try await server.refusal(toRead: Name(next.database, next.name)) {
        fail(Name(next.database, next.name), cause: cause)
        continue
      }
      do {
        guard let table = try await server.table(next.database, next.name) else {
          // It was dropped or renamed, and the binlog will say so.
          try await finish(Name(next.database, next.name))
          continue
        }
        // The table has become due while the binlog was read up to the view. The next round locks it.
        if table.needsLock && unprotected == nil || due.isEmpty {
          // The catalogue may spell the name in another case.
          let spelled = Name(table.database, table.name)
          if spelled != Name(next.database, next.name) {
            forget(Name(next.database, next.name))
            requestSnapshot(of: spelled)
          }
          break
        }
        try await read(table, next, in: view, &connection)
      } catch {
        guard let cause = error.tableFailure else { throw error }
        fail(Name(next.database, next.name), cause: cause)
        // The server may still be sending rows, so the other tables are read on another connection.
        return try await flush()
      }
      if lockedTable != nil { break }
    }
    try await flush()
    await connection.quit()
  }

  /// The tables that are due, and that the server has.
  private func dueTables() async throws(CaptureError) -> [MySQLTable] {
    let due = Set(snapshots.map { Name($0.database, $0.name) })
    return try await server.tables(configuration.tables).filter { due.contains(Name($0.database, $0.name)) }
  }

  private func read(
    _ table: MySQLTable, _ pending: Varve_Canal_V1_PendingSnapshot, in view: SourceServer.Position,
    _ connection: inout MySQLConnection
  ) async throws(CaptureError) {
    let name = Name(pending.database, pending.name)
    guard let id = try describe(table) else { return }
    let reader: TextRowReader
    do { reader = try TextRowReader(matchingBinlog: table.columns) } catch {
      return fail(name, cause: error.description)
    }
    for index in prepared.indices
    where prepared[index].tables.contains(where: { captured.name(of: $0) == name }) {
      prepared[index].precedesSnapshot = true
    }
    var query =
      "SELECT \(reader.selection) FROM \(MySQLConnection.quoted(name.database)).\(MySQLConnection.quoted(name.table))"
    var state = pending
    if pending.table == id, let condition = Self.condition(after: pending.lastKey, table.key, connection) {
      query += " WHERE \(condition)"
    } else {
      state = Varve_Canal_V1_PendingSnapshot()
      state.database = name.database
      state.name = name.table
      state.table = id
      var event = Varve_Canal_V1_TableSnapshotBegan()
      event.table = id
      try writer.append(event, at: time.wall.milliseconds)
      captured.apply(.tableSnapshotBegan(event))
    }
    if !table.key.isEmpty {
      query += " ORDER BY " + table.key.map { MySQLConnection.quoted($0.name) }.joined(separator: ", ")
    }
    state = try await copy(query, reader, table, state, in: view, &connection)
    var event = Varve_Canal_V1_TableSnapshotEnded()
    event.table = id
    event.rows = state.rows
    try writer.append(event, at: time.wall.milliseconds)
    try await finish(name)
    try await flush()
    logger.info(
      "table read", ["table": .string("\(name.database).\(name.table)"), "rows": .int(Int(state.rows))])
  }

  /// Ends the turn of a table that was read, or was not found.
  private func finish(_ name: Name) async throws(CaptureError) {
    lastLookup = try await server.binlogEnd()
    forget(name)
  }

  /// Appends the rows of a query.
  private func copy(
    _ query: String, _ reader: TextRowReader, _ table: MySQLTable, _ start: Varve_Canal_V1_PendingSnapshot,
    in view: SourceServer.Position, _ connection: inout MySQLConnection
  ) async throws(CaptureError) -> Varve_Canal_V1_PendingSnapshot {
    var state = start
    let now = time.wall.milliseconds
    var transaction = Varve_Canal_V1_TransactionBegan()
    transaction.file = view.binlog.file
    transaction.offset = view.binlog.offset
    transaction.isSnapshot = true
    try writer.append(transaction, at: now)
    var image = ByteSink(capacity: 64 << 10)
    let row = ChangeWriter.Row(table: start.table, offset: view.binlog.offset, destination: .snapshot)
    var failure: CaptureError?
    do throws(MySQLError) {
      let isComplete = try await connection.query(query) { (values: MySQLRow) throws(MySQLError) in
        image.truncate(to: 0)
        try reader.convert(values, to: &image)
        do throws(CaptureError) {
          try self.writer.append(row, image: image.bytes, at: now)
          state.rows += 1
          if self.writer.isFull {
            state.lastKey = Self.key(of: ByteBuffer(copying: image.bytes), table)
            self.update(state, table)
            try await self.flush()
          }
          return true
        } catch {
          failure = error
          return false
        }
      }
      if isComplete { return state }
    } catch {
      // The table was altered after the view began, or the server ended the query.
      throw .mysql(error)
    }
    throw failure ?? .cancelled
  }

  private func update(_ state: Varve_Canal_V1_PendingSnapshot, _ table: MySQLTable) {
    if let index = snapshots.firstIndex(where: {
      Name($0.database, $0.name) == Name(state.database, state.name)
    }) {
      snapshots[index] = state
    }
    progress.update {
      $0.phase = .snapshot(
        table: "\(table.database).\(table.name)", rows: Int(clamping: state.rows), estimate: table.rows)
    }
  }

  // MARK: Keys

  /// Columns whose values compare in a condition as they are sorted. In other character sets, the server may take the text of a value for
  /// other bytes.
  private static func isComparable(_ column: MySQLColumn) -> Bool {
    ["tinyint", "smallint", "mediumint", "int", "bigint", "char", "varchar", "date"].contains(column.type)
      && (["", "ascii", "latin1"].contains(column.characterSet) || column.characterSet.hasPrefix("utf"))
  }

  /// The key of a row, for continuing after it; empty if that is not possible.
  private static func key(of image: ByteBuffer, _ table: MySQLTable) -> ByteBuffer {
    guard !table.key.isEmpty, table.key.allSatisfy(isComparable), let values = try? RowImage.values(image)
    else {
      return ByteBuffer()
    }
    return RowImage.encode(
      table.key.compactMap { column in table.columns.firstIndex(of: column).map { values[$0] } })
  }

  /// The condition for the rows after a key; nil if it cannot be expressed.
  private static func condition(
    after key: ByteBuffer, _ columns: [MySQLColumn], _ connection: borrowing MySQLConnection
  ) -> String? {
    guard !key.isEmpty, let values = try? RowImage.values(key), values.count == columns.count else {
      return nil
    }
    var literals: [String] = []
    for value in values {
      switch value {
      case .integer(let number): literals.append("\(number)")
      case .unsigned(let number): literals.append("\(number)")
      case .text(let text): literals.append(connection.literal(text))
      default: return nil
      }
    }
    // Servers use an index for this form, but not for a comparison of rows.
    let names = columns.map { MySQLConnection.quoted($0.name) }
    let alternatives = names.indices.map { index in
      let equal = names[..<index].enumerated().map { "\($1) = \(literals[$0])" }
      return (equal + ["\(names[index]) > \(literals[index])"]).joined(separator: " AND ")
    }
    return alternatives.map { "(\($0))" }.joined(separator: " OR ")
  }
}

extension MySQLTable {
  /// Without transactions, a snapshot may contain changes that the binlog brings again. Without a key, these would add rows.
  fileprivate var needsLock: Bool { !isTransactional && key.isEmpty }
}

// MARK: Tables

/// The session's knowledge of each table: its description, its turn to be read, and its failure.
extension CaptureSession {
  /// The most characters in an entry of a mirror's index. PostgreSQL refuses entries of more than 2,704 bytes.
  private static let indexedCharactersMaximum = 640

  /// The tables that were described, or have failed before that.
  private var knownTables: [Name] {
    Set(captured.tables.keys).union(failures.map { Name($0.database, $0.name) }).sorted()
  }

  /// Compares the known tables with the server's and the configuration, at the start of a session. It finds the tables to read: all
  /// for the first time, or those that an operator asked for, or that are selected since.
  private func compareTables() async throws(CaptureError) {
    let requested = captured.requests.flatMap(\.event.tables)
    let selected = try await server.tables(configuration.tables)
    let names = Set(selected.map { Name($0.database, $0.name) })
    // A table that the server lacks stays due, because the binlog may give it another name.
    snapshots.removeAll { !configuration.tables.contains(database: $0.database, table: $0.name) }
    progress.update { $0.pendingTables = snapshots.count }
    for name in knownTables where !names.contains(name) {
      let isExcluded = !configuration.tables.contains(database: name.database, table: name.table)
      if position == nil {
        try drop(
          name, because: isExcluded ? "canal.tables does not select it" : "the source does not have it")
      } else if isExcluded && (hasFailed(name) || captured.tables[name]?.mirrorFailure != "") {
        try drop(name, because: "it has failed, and canal.tables does not select it")
      }
    }
    let wasExcluded = Set(captured.position?.excludedTables ?? [])
    excludedTables = captured.tables.filter { !isCaptured($0.key) }.map(\.value.table).sorted()
    for table in selected {
      let name = Name(table.database, table.name)
      let known = captured.tables[name]
      if let cause = obstacle(to: table) {
        fail(name, cause: cause)
      } else if position == nil || known == nil && !hasFailed(name) || requested.contains("\(name)") {
        requestSnapshot(of: name)
      } else if let known, wasExcluded.contains(known.table) {
        requestSnapshot(of: name)
      } else if known?.keepsRows(with: table.columns.map { Varve_Canal_V1_Column($0) }) == true {
        // The configuration may have given the mirror another layout.
        try describe(table)
      }
    }
    for name in requested where !names.contains(where: { "\($0)" == name }) {
      logger.warning(
        "snapshot request ignored",
        [
          "table": .string(name),
          "cause": "the source does not have the table, or canal.tables does not select it",
        ])
    }
  }

  /// True for a table that was described, and is still selected.
  private func isCaptured(_ name: Name) -> Bool {
    captured.tables[name] != nil && configuration.tables.contains(database: name.database, table: name.table)
  }

  /// Reads all selected tables again, or some of them, after something that may also have created or dropped them.
  private func readAgain(where isAffected: (Name) -> Bool = { _ in true }) async throws(CaptureError) {
    let present = Set(try await server.tables(configuration.tables).map { Name($0.database, $0.name) })
    for name in present.union(knownTables).sorted() where isAffected(name) {
      if present.contains(name) {
        requestSnapshot(of: name)
      } else if configuration.tables.contains(database: name.database, table: name.table) {
        try drop(name, because: "the source no longer has it")
      }
    }
  }

  private func readAgain(only name: Name) async throws(CaptureError) { try await readAgain { $0 == name } }

  private func requestSnapshot(of name: Name) {
    forget(name)
    var snapshot = Varve_Canal_V1_PendingSnapshot()
    snapshot.database = name.database
    snapshot.name = name.table
    snapshots.append(snapshot)
    progress.update { $0.pendingTables = snapshots.count }
  }

  /// Removes a table from those that are to be read, and from those that have failed.
  func forget(_ name: Name) {
    snapshots.removeAll { Name($0.database, $0.name) == name }
    if hasFailed(name) { failures.removeAll { Name($0.database, $0.name) == name } }
    progress.update { $0.pendingTables = snapshots.count }
  }

  private func isPending(_ name: Name) -> Bool { snapshots.contains { Name($0.database, $0.name) == name } }

  // MARK: Failures

  private func hasFailed(_ name: Name) -> Bool { failures.contains { Name($0.database, $0.name) == name } }

  private func fail(_ name: Name, cause: String) {
    forget(name)
    var failure = Varve_Canal_V1_FailedTable()
    failure.database = name.database
    failure.name = name.table
    failure.cause = cause
    failures.append(failure)
  }

  private func reportFailures() {
    let reported = failures.map { TableFailure(Name($0.database, $0.name), at: .source, cause: $0.cause) }
    progress.update { $0.failures = reported }
  }

  /// Handles changes in the binlog that cannot become events.
  private func leaveOut(_ name: Name, _ error: CaptureError) {
    if isPending(name) {
      // The snapshot includes these changes, if it starts from the first row.
      requestSnapshot(of: name)
    } else if case .mysql(.incompleteRows) = error {
      logger.warning(
        "binlog has incomplete rows, table will be read again",
        ["table": .describing(name), "cause": .error(error)])
      requestSnapshot(of: name)
    } else if !hasFailed(name) {
      fail(name, cause: error.description)
    }
  }

  /// Warns of each foreign key with an action: the server does not write the rows that it changes to the binlog.
  ///
  /// - Parameter name: nil for all tables.
  private func warnOfForeignKeys(of name: Name? = nil) async throws(CaptureError) {
    for key in try await server.foreignKeys(configuration.tables, in: name?.database, named: name?.table)
    where foreignKeys.insert(key).inserted {
      let table = Name(key.database, key.table)
      logger.warning(
        "rows changed by a foreign key action are not captured",
        [
          "table": .describing(table), "constraint": .string(key.definition),
          "remedy": .string(
            "after such a change, `\(CaptureError.snapshotCommand) \(table)` reads the table again"),
        ])
    }
  }

  // MARK: Descriptions

  /// Describes a table as the server has it now. It may have been changed again meanwhile; then its rows describe it until the
  /// events of those changes follow.
  func refresh(_ name: Name, isNew: Bool = false) async throws(CaptureError) {
    guard configuration.tables.contains(database: name.database, table: name.table),
      let table = try await server.table(name.database, name.table)
    else { return }
    // The statement may have removed the cause.
    if hasFailed(name) { requestSnapshot(of: name) }
    try describe(table, isNew: isNew)
    try await warnOfForeignKeys(of: name)
  }

  /// Describes a table after a statement that has at most added columns. Returns false unless its rows are known without reading them.
  private func extend(_ name: Name, by added: [AddedColumn]) async throws(CaptureError) -> Bool {
    guard isCaptured(name), !hasFailed(name), !isPending(name), let known = captured.tables[name],
      var table = try await server.table(name.database, name.table)
    else { return false }
    let old = Set(known.columns.map(\.name))
    // The catalogue may already have the columns of later statements.
    table.columns.removeAll { column in
      !old.contains(column.name) && !added.contains { $0.name == column.name }
    }
    let kept = table.columns.filter { old.contains($0.name) }.map { Varve_Canal_V1_Column($0) }
    let values = table.columns.compactMap { column -> ColumnValue? in
      old.contains(column.name) ? .null : added.first { $0.name == column.name }?.value(as: column)
    }
    guard known.keepsRows(with: kept), values.count == table.columns.count,
      values.count == kept.count + added.count
    else { return false }
    try describe(table, addedValues: added.isEmpty ? nil : values)
    try await warnOfForeignKeys(of: name)
    return true
  }

  /// Describes a table of the server's catalogue. Returns the number of the description; nil if the table cannot be captured.
  @discardableResult
  func describe(_ table: MySQLTable, isNew: Bool = false, addedValues: [ColumnValue]? = nil)
    throws(CaptureError) -> UInt32?
  {
    let name = Name(table.database, table.name)
    if let cause = obstacle(to: table) {
      fail(name, cause: cause)
      return nil
    }
    let indexes = table.indexes.map { index in
      var remaining = Self.indexedCharactersMaximum
      return index.parts.prefix { part in
        // No value of another type takes more space than ten characters.
        remaining -= min(max(part.length, 10), remaining + 1)
        return remaining >= 0
      }.map(\.column)
    }
    return try describe(
      name, table.columns, indexes: indexes, virtualColumns: table.key.isEmpty ? table.virtualColumns : [],
      isNew: isNew, addedValues: addedValues)
  }

  /// The reason for which a table cannot be captured, whatever its rows are.
  private func obstacle(to table: MySQLTable) -> String? {
    if server.filter.omits(table.database) {
      return "the server's binlog-do-db or binlog-ignore-db keeps its database out of the binlog"
    }
    if table.isVersioned { return "system versioning is not supported" }
    if table.isMerged {
      return
        "MERGE tables are not supported, and the mirrors of their parts miss the changes that are made through them"
    }
    if Set(table.columns.map(\.name)).count < table.columns.count {
      return "two of its columns have names that Unicode regards as equivalent: rename one"
    }
    if table.hasShortYears { return "the type YEAR(2) is not supported: change it to YEAR" }
    // Events have the text of such values, which is also empty for an invalid value and for the empty set.
    if let column = table.key.first(where: { $0.labels.contains("") }) {
      return "the key column \(column.name) has '' among its values, so different keys can have the same text"
    }
    return table.columns.isEmpty ? "the account sees none of its columns" : nil
  }

  /// The number of the table's description with these columns, which is appended if it is new.
  ///
  /// - Parameter indexes: nil if they are not known.
  func describe(
    _ name: Name, _ columns: [MySQLColumn], indexes: [[String]]? = nil, virtualColumns: [String]? = nil,
    isNew: Bool = false, addedValues: [ColumnValue]? = nil
  ) throws(CaptureError) -> UInt32 {
    let columns = columns.map { Varve_Canal_V1_Column($0) }
    let known = captured.tables[name]
    guard
      var event = captured.describing(
        name, columns: columns, indexes: indexes, virtualColumns: virtualColumns,
        mirror: configuration.mirror(name))
    else { return known?.table ?? 0 }
    if let addedValues { event.addedValues = RowImage.encode(addedValues) }
    let hasRows = known.map { !$0.mirror.isEmpty && $0.mirrorFailure.isEmpty } ?? false
    if hasRows && event.mirror.isEmpty {
      logger.warning("mirror dropped", ["table": .describing(name), "cause": "canal.mirror is false"])
    }
    try append(event)
    // With other columns, the rows that existed before may have got other values, without events.
    let keepsRows = addedValues != nil || known?.keepsRows(with: columns) == true
    if !isNew && (!keepsRows || !hasRows && !event.mirror.isEmpty) {
      requestSnapshot(of: name)
    }
    return event.table
  }

  func rename(_ old: Name, to new: Name) throws(CaptureError) {
    if old == new { return }
    guard configuration.tables.contains(database: new.database, table: new.table) else {
      return try drop(old, because: "its new name \(new) is not selected")
    }
    // A table that was waiting to be read still has to be, and so does one that has missed changes.
    let hasMissedChanges = captured.tables[old].map { excludedTables.contains($0.table) } ?? false
    let isIncomplete = isPending(old) || hasFailed(old) || hasMissedChanges || precedesLookup
    forget(old)
    if let columns = captured.tables[old]?.columns {
      try drop(new, because: "\(old) has got its name")
      if let event = captured.describing(
        new, renamedFrom: old, columns: columns, mirror: configuration.mirror(new))
      {
        try append(event)
      }
    }
    if isIncomplete { requestSnapshot(of: new) }
  }

  func drop(_ name: Name, because cause: String) throws(CaptureError) {
    forget(name)
    guard let description = captured.tables[name] else { return }
    var event = Varve_Canal_V1_TableDropped()
    event.table = description.table
    try writer.append(event, at: time.wall.milliseconds)
    captured.apply(.tableDropped(event))
    logger.warning("table dropped", ["table": .describing(name), "cause": .string(cause)])
  }

  private func append(_ event: Varve_Canal_V1_TableDescribed) throws(CaptureError) {
    try writer.append(event, at: eventTime)
    captured.apply(.tableDescribed(event))
    if event.mirror != configuration.mirror(Name(event.database, event.name)) {
      logger.info(
        "mirror has another name than its table",
        ["table": .describing(Name(event.database, event.name)), "mirror": .string(event.mirror)])
    }
  }
}

extension Varve_Canal_V1_Column {
  init(_ column: MySQLColumn) {
    self.init()
    name = column.name
    type = column.type
    isUnsigned = column.isUnsigned
    isNullable = column.isNullable
    size = UInt32(clamping: column.size)
    decimals = UInt32(clamping: column.decimals)
    characterSet = column.characterSet
    labels = column.labels
    keyPosition = UInt32(clamping: column.keyPosition)
    length = UInt32(clamping: column.length)
  }
}

extension Varve_Canal_V1_TableDescribed {
  /// True if the rows are the same with these columns. Another length alone changes no row.
  fileprivate func keepsRows(with others: [Varve_Canal_V1_Column]) -> Bool {
    columns.elementsEqual(others) { column, other in
      var column = column
      column.length = other.length
      return column == other
    }
  }
}
