import CPostgres
import Runtime

/// A pipelined connection to a PostgreSQL server, confined to one event loop and used by one task at a time.
///
/// Statements are sent without waiting (libpq's pipeline mode), and their replies arrive in order. Everything
/// up to the next sync fails together: after an error the server skips the rest. Each call that waits for all
/// replies sends a sync, so at most one such group is in flight, except that a rollback may follow a failed
/// group.
///
/// `enqueue`, `flushPipeline`, `drain`, `query` and `commit` throw the first failure that has not been thrown
/// yet; inside a transaction they keep throwing it until `rollback`. Once the connection is lost, or a task
/// was cancelled while it waited, every call throws `.disconnected`.
///
/// Outside a transaction, everything enqueued up to the next `drain` or `query` is committed atomically.
final class PostgresConnection {
  /// The state of the current transaction.
  enum Transaction: Equatable {
    case none
    /// Begun by the caller; the server receives BEGIN with the first statement.
    case begun(Mode)
    /// BEGIN was sent.
    case open
  }

  /// The access mode of a transaction.
  enum Mode: Equatable {
    case read
    case write(Isolation)
  }

  /// The isolation level of a writing transaction.
  enum Isolation: Equatable {
    /// Each statement has its own snapshot: enough for a single writer that locks its position first.
    case readCommitted
    /// One snapshot for the whole transaction.
    case repeatableRead
    /// Equivalent to a serial execution; otherwise fails with `.conflict`.
    case serializable
  }

  var settings: PostgresSettings
  let target: String
  let handle: PostgresHandle
  var statements: PostgresStatementCache
  var pendingReplies = PendingReplies()
  var transaction = Transaction.none {
    didSet {
      if case .begun(let mode) = transaction { isReadOnly = mode == .read }
      if transaction == .none { isReadOnly = false }
    }
  }
  /// True in a transaction begun as read-only, where a write is the caller's mistake.
  private(set) var isReadOnly = false
  /// The first failure that was not thrown yet, or that ended the transaction.
  var failure: DatabaseError?
  /// The error that has made the connection unusable.
  private var connectionError: DatabaseError?
  /// True if requests were sent since the last sync.
  var needsSync = false
  /// Requests sent since the last sync or flush request.
  private var sentSinceFlush = 0
  /// True between the result of the first pending request and the end of its reply.
  private var hasFirstAnswered = false
  /// Bytes of dropped rows of the current reply.
  private var droppedBytes = 0
  /// The receiver of the results of users' writes.
  var eventWriter: EventWriter?
  /// The timeout that was last set for the statements of users.
  var checkedTimeout = Duration.zero
  private(set) var isAbandoned = false
  private var parameters = PostgresParameters()

  var loop: EventLoop { handle.loop }

  init(_ handle: PostgresHandle, _ settings: PostgresSettings) {
    self.handle = handle
    self.settings = settings
    target = settings.target
    statements = PostgresStatementCache(countMaximum: settings.preparedMaximum)
  }

  /// Connects. Call it on `loop`.
  static func connect(
    _ settings: PostgresSettings, on loop: EventLoop
  ) async throws(DatabaseError) -> PostgresConnection {
    let handle = try await PostgresHandle.connect(settings, on: loop)
    let connection = PostgresConnection(handle, settings)
    do {
      if settings.keepsSession {
        try connection.sendSession()
        try await connection.drain()
      }
      try await settings.fence?.admit(connection)
      return connection
    } catch {
      connection.close()
      switch error {
      case .disconnected(_, let reason), .statement(_, let reason):
        throw .cannotOpen(target: settings.target, reason: reason)
      default: throw error
      }
    }
  }

  var isUsable: Bool { connectionError == nil }

  /// True if no request or transaction is in progress.
  var isIdle: Bool {
    connectionError == nil && pendingReplies.isEmpty && transaction == .none && failure == nil
  }

  /// True if an idle connection still looks connected, without a round trip.
  var isAlive: Bool { connectionError == nil && handle.isQuiet() }

  func close() { lose(.disconnected(target: target, reason: "it was closed here")) }

  /// Closes the connection in the middle of a query whose remaining rows are not needed.
  func abandon() {
    isAbandoned = true
    close()
  }

  private func lose(_ error: DatabaseError) {
    guard connectionError == nil else { return }
    connectionError = error
    failure = failure ?? error
    transaction = .none
    if pendingReplies.hasChecked { handle.cancelStatement() }
    pendingReplies.removeAll()
    handle.close()
  }

  // MARK: Sending

  /// True if the pipeline is full: call `flushPipeline` before the next `enqueue`.
  var isFull: Bool {
    pendingReplies.count >= settings.pipeline.statementsMaximum
      || pendingReplies.bytes >= settings.pipeline.bytesMaximum
  }

  /// Sends a statement without waiting for its reply; a later call throws its failure.
  ///
  /// This never suspends: call `flushPipeline` when `isFull`, or use `execute`.
  func enqueue(_ sql: StaticString, _ parameters: [SQLValue]) throws(DatabaseError) {
    try send(.literal(sql), parameters, isQuery: false)
  }

  /// Like `enqueue`, for the common dialect.
  func enqueue(common sql: StaticString, _ parameters: [SQLValue]) throws(DatabaseError) {
    try send(.common(sql), parameters, isQuery: false)
  }

  /// Like `enqueue`, for SQL built at run time.
  func enqueue(dynamic sql: String, _ parameters: [SQLValue]) throws(DatabaseError) {
    try send(.dynamic(sql), parameters, isQuery: false)
  }

  /// Sends a statement, and waits only while the pipeline is full.
  func execute(_ sql: StaticString, _ parameters: [SQLValue]) async throws(DatabaseError) {
    if isFull { try await flushPipeline() }
    try enqueue(sql, parameters)
  }

  func send(_ text: PostgresText, _ values: [SQLValue], isQuery: Bool) throws(DatabaseError) {
    precondition(pendingReplies.count < Self.unansweredMaximum, "the pipeline is flushed when it is full")
    if let connectionError { throw connectionError }
    if let failure { throw failure }
    do {
      try parameters.encode(values)
    } catch {
      throw parameterError(error, text)
    }
    try sendBegin()
    let name = settings.preparedMaximum > 0 ? try sendPrepared(text, values) : try sendUnnamed(text, values)
    pendingReplies.append(
      isQuery ? .query(name: name) : .statement(name: name), text, bytes: parameters.byteCount)
    needsSync = true
    sentSinceFlush += 1
    // Requesting replies early spares later callers the wait.
    if sentSinceFlush * 4 >= settings.pipeline.statementsMaximum { try requestReplies() }
  }

  /// Returns the name of the statement.
  private func sendPrepared(_ text: PostgresText, _ values: [SQLValue]) throws(DatabaseError) -> UInt32 {
    let key = PostgresStatementCache.Key(text, in: settings.keepsSession ? nil : settings.schema)
    let name: UInt32
    if let known = statements.name(of: key, for: values) {
      name = known
    } else {
      name = try prepare(text, key, values)
    }
    let sent = withStatementName(name) {
      PQsendQueryPrepared(
        handle.connection, $0, Int32(values.count), parameters.addresses, parameters.lengths,
        parameters.formats, 1)
    }
    try checkSent(sent)
    return name
  }

  /// Returns zero, which no prepared statement has as its name.
  private func sendUnnamed(_ text: PostgresText, _ values: [SQLValue]) throws(DatabaseError) -> UInt32 {
    let sent = PQsendQueryParams(
      handle.connection, try text.translated, Int32(values.count), values.map(PostgresType.of),
      parameters.addresses, parameters.lengths, parameters.formats, 1)
    try checkSent(sent)
    return 0
  }

  private func parameterError(_ error: PostgresParameters.EncodingError, _ text: PostgresText)
    -> DatabaseError
  {
    let sql = PostgresErrorMapper.excerpt(text.text)
    switch error {
    case .zeroInText: return .zeroInText(sql: sql)
    case .tooMany:
      return .statement(sql: sql, reason: "more than \(PostgresParameters.countMaximum) parameters")
    case .tooLarge:
      return .statement(sql: sql, reason: "parameters of more than \(PostgresParameters.bytesMaximum) bytes")
    }
  }

  private func prepare(
    _ text: PostgresText, _ key: PostgresStatementCache.Key, _ values: [SQLValue]
  ) throws(DatabaseError) -> UInt32 {
    let translated = try text.translated
    let entry = statements.add(key, for: values)
    while let name = statements.takeDeallocation() {
      try sendPlain("DEALLOCATE \(Self.prefix)\(name)", .deallocate(name: name))
    }
    let sent = withStatementName(entry.name) { name in
      switch text {
      case .literal(let literal) where literal.hasPointerRepresentation:
        // String literals are zero-terminated.
        literal.utf8Start.withMemoryRebound(to: CChar.self, capacity: literal.utf8CodeUnitCount + 1) {
          PQsendPrepare(handle.connection, name, $0, Int32(values.count), entry.types)
        }
      default:
        PQsendPrepare(handle.connection, name, translated, Int32(values.count), entry.types)
      }
    }
    try checkSent(sent)
    pendingReplies.append(.prepare(name: entry.name), text)
    return entry.name
  }

  /// Sends a statement without parameters and without preparing it.
  func sendPlain(_ sql: String, _ kind: PendingReplies.Kind) throws(DatabaseError) {
    try checkSent(PQsendQueryParams(handle.connection, sql, 0, nil, nil, nil, nil, 1))
    pendingReplies.append(kind, .dynamic(sql))
    needsSync = true
    sentSinceFlush += 1
  }

  /// Ends a group of statements that fail together, and makes the server send all their replies.
  func sendSync() throws(DatabaseError) {
    guard needsSync else { return }
    try checkSent(PQpipelineSync(handle.connection))
    pendingReplies.append(.sync, .literal("sync"))
    needsSync = false
    sentSinceFlush = 0
  }

  /// Makes the server send its buffered replies.
  private func requestReplies() throws(DatabaseError) {
    guard sentSinceFlush > 0 else { return }
    try checkSent(PQsendFlushRequest(handle.connection))
    sentSinceFlush = 0
  }

  /// Treats a failure to send as a lost connection. libpq fails to send only on a broken connection, as the
  /// arguments were validated before.
  private func checkSent(_ result: Int32) throws(DatabaseError) {
    if result == 1 { return }
    let error = DatabaseError.disconnected(target: target, reason: handle.errorMessage)
    lose(error)
    throw error
  }

  private static let prefix = "varve_"
  /// The hard limit on pending requests. It exceeds what any event writes, because applying an event cannot
  /// wait in the middle, even if `isFull` is true.
  private static let unansweredMaximum = 1 << 20

  /// Calls `body` with the server-side name of a statement, built on the stack.
  private func withStatementName(_ name: UInt32, _ body: (UnsafePointer<CChar>) -> Int32) -> Int32 {
    withUnsafeTemporaryAllocation(of: CChar.self, capacity: 24) { buffer in
      var end = buffer.count - 1
      buffer[end] = 0
      var rest = name
      repeat {
        end -= 1
        buffer[end] = CChar(0x30 + rest % 10)
        rest /= 10
      } while rest > 0
      for byte in Self.prefix.utf8.reversed() {
        end -= 1
        buffer[end] = CChar(byte)
      }
      guard let base = buffer.baseAddress else { return 0 }
      return body(base + end)
    }
  }

  // MARK: Queries

  /// Returns the rows of a statement, after everything enqueued before it.
  func query(_ sql: StaticString, _ parameters: [SQLValue]) async throws(DatabaseError) -> [[SQLValue]] {
    try await collect(.literal(sql), parameters)
  }

  /// Like `query`, for the common dialect.
  func query(common sql: StaticString, _ parameters: [SQLValue]) async throws(DatabaseError) -> [[SQLValue]] {
    try await collect(.common(sql), parameters)
  }

  /// Like `query`, for SQL built at run time.
  func query(dynamic sql: String, _ parameters: [SQLValue]) async throws(DatabaseError) -> [[SQLValue]] {
    try await collect(.dynamic(sql), parameters)
  }

  /// Streams the rows of a statement, for results of any size.
  ///
  /// - Parameter row: receives a row. If it throws, the remaining rows are dropped and its error is thrown;
  /// the transaction continues.
  func query(
    _ sql: StaticString, _ parameters: [SQLValue], each row: ([SQLValue]) throws(DatabaseError) -> Void
  ) async throws(DatabaseError) {
    try await sendRequest(.literal(sql), parameters) { (values, _) throws(DatabaseError) in try row(values) }
  }

  /// Streams the rows of SQL built at run time.
  func query(
    dynamic sql: String, _ parameters: [SQLValue], each row: ([SQLValue]) throws(DatabaseError) -> Void
  ) async throws(DatabaseError) {
    try await sendRequest(.dynamic(sql), parameters) { (values, _) throws(DatabaseError) in try row(values) }
  }

  /// Like `query`, with the names of the columns, which are missing without rows.
  func namedQuery(
    dynamic sql: String, _ parameters: [SQLValue]
  ) async throws(DatabaseError) -> (names: [String], rows: [[SQLValue]]) {
    var names: [String] = []
    let rows = try await collect(.dynamic(sql), parameters) { names = $0 }
    return (names, rows)
  }

  /// - Parameter columns: receives the names of the columns, if there are rows.
  private func collect(
    _ text: PostgresText, _ values: [SQLValue], columns: (([String]) -> Void)? = nil
  ) async throws(DatabaseError) -> [[SQLValue]] {
    var rows: [[SQLValue]] = []
    var bytes = 0
    let limit = settings.answer
    try await sendRequest(text, values, columns: columns) { (row, size) throws(DatabaseError) in
      // Nulls and empty values take memory too.
      bytes += max(size, row.count * MemoryLayout<SQLValue>.stride)
      if rows.count >= limit.rowsMaximum {
        throw .statement(
          sql: PostgresErrorMapper.excerpt(text.text), reason: "more than \(limit.rowsMaximum) rows")
      }
      if bytes > limit.bytesMaximum {
        throw .statement(
          sql: PostgresErrorMapper.excerpt(text.text), reason: "more than \(limit.bytesMaximum) bytes of rows"
        )
      }
      rows.append(row)
    }
    return rows
  }

  private func sendRequest(
    _ text: PostgresText, _ values: [SQLValue], columns: (([String]) -> Void)? = nil,
    row: (_ values: [SQLValue], _ bytes: Int) throws(DatabaseError) -> Void
  ) async throws(DatabaseError) {
    try checkCancellation()
    try send(text, values, isQuery: true)
    try sendSync()
    droppedBytes = 0
    var rowFailure: DatabaseError?
    var columns = columns
    do throws(DatabaseError) {
      try await readReplies(downTo: 0) { result in
        guard rowFailure == nil else { return false }
        if let report = columns {
          report(PostgresNames.names(result))
          // All results of the query have the same columns.
          columns = nil
        }
        do throws(DatabaseError) {
          for index in 0..<PQntuples(result) {
            let (values, bytes) = try PostgresRow.values(result, row: index, sql: text.text)
            try row(values, bytes)
          }
          return true
        } catch {
          rowFailure = error
          return false
        }
      }
    } catch {
      throw rowFailure ?? error
    }
    try throwFailure()
    if let rowFailure { throw rowFailure }
  }
}

// MARK: Replies

/// Reading replies. Reading continues while there is data to write, because a server that cannot send its
/// replies stops reading statements.
extension PostgresConnection {
  /// The limit of unwanted rows that are read and dropped; beyond it, reconnecting is cheaper.
  private static let droppedBytesMaximum = 64 << 20

  /// Waits until at most half of the pipeline's limits is pending, and throws the first failure.
  func flushPipeline() async throws(DatabaseError) {
    if let connectionError { throw connectionError }
    try checkCancellation()
    try requestReplies()
    try await readReplies(
      downTo: settings.pipeline.statementsMaximum / 2, bytes: settings.pipeline.bytesMaximum / 2)
    if failure != nil { try await drain() }
  }

  /// Waits for all replies, and throws the first failure.
  func drain() async throws(DatabaseError) {
    if let connectionError { throw connectionError }
    try checkCancellation()
    try sendSync()
    try await readReplies(downTo: 0)
    try throwFailure()
  }

  /// Throws the pending failure, if any. Outside a transaction this clears it; inside, it stays until
  /// `rollback`.
  func throwFailure() throws(DatabaseError) {
    guard let failure else { return }
    if transaction == .none && connectionError == nil { self.failure = nil }
    throw failure
  }

  /// Throws `.cancelled` before anything is sent whose reply would have to be awaited.
  func checkCancellation() throws(DatabaseError) {
    if Task.isCancelled { throw .cancelled }
  }

  /// Reads replies until at most `count` are pending, with parameters of at most `bytes`.
  ///
  /// - Parameters:
  ///   - rows: receives the rows of the query, one or several at a time; returns false to drop the rest.
  ///   - hasEnough: returns true to leave the remaining replies to a later call.
  func readReplies(
    downTo count: Int, bytes: Int = 0, rows: (OpaquePointer) -> Bool = { _ in true },
    hasEnough: () -> Bool = { false }
  ) async throws(DatabaseError) {
    while true {
      if let connectionError { throw connectionError }
      let unsent = PQflush(handle.connection)
      takeReady(rows)
      if connectionError != nil { continue }
      // libpq may have closed its socket, which then never becomes ready.
      if unsent < 0 || PQstatus(handle.connection) != CONNECTION_OK {
        lose(.disconnected(target: target, reason: handle.errorMessage))
        continue
      }
      if unsent == 0 && pendingReplies.count <= count && (count == 0 || pendingReplies.bytes <= bytes) {
        return
      }
      if hasEnough() { return }
      // A user's statement may have a longer timeout than the session, and the server is silent while it
      // works.
      let extra = checkedTimeout - settings.statementTimeout
      let timeout = settings.answerTimeout + (extra > .zero && pendingReplies.hasChecked ? extra : .zero)
      do {
        try await handle.wait(
          for: unsent == 0 ? .readable : [.readable, .writable],
          until: loop.deadline(in: timeout))
      } catch {
        lose(.disconnected(target: target, reason: Self.reason(error, settings)))
        continue
      }
      if let reason = handle.relay?.refusal {
        lose(.disconnected(target: target, reason: reason))
      } else if PQconsumeInput(handle.connection) == 0 {
        let reason = handle.errorMessage
        // The error message that the server sent before it closed the connection is more specific.
        takeReady(rows)
        lose(.disconnected(target: target, reason: reason))
      }
    }
  }

  static func reason(_ error: NetworkError, _ settings: PostgresSettings) -> String {
    switch error {
    case .timedOut: "no data from the server for \(settings.answerTimeout)"
    case .cancelled: "the task was cancelled while waiting for a reply"
    default: "\(error)"
    }
  }

  /// Processes the replies that libpq has received.
  private func takeReady(_ rows: (OpaquePointer) -> Bool) {
    while connectionError == nil, let entry = pendingReplies.first {
      // Single-row mode keeps libpq from buffering the whole result, so that limits apply. It must be set
      // before libpq parses the result, thus before PQisBusy.
      if case .query = entry.kind, !hasFirstAnswered { PQsetSingleRowMode(handle.connection) }
      if entry.isCheckedWrite, !hasFirstAnswered { PQsetSingleRowMode(handle.connection) }
      guard PQisBusy(handle.connection) == 0 else { return }
      guard let result = PQgetResult(handle.connection) else {
        // End of a result; or, without a result, a broken connection.
        guard hasFirstAnswered else { return }
        hasFirstAnswered = false
        pendingReplies.removeFirst()
        continue
      }
      handle.relay?.release(bytes: Self.replyBytes(result))
      take(result, for: entry, rows)
      PQclear(result)
    }
  }

  /// The most bytes that a well-behaved server has sent for a result.
  private static func replyBytes(_ result: OpaquePointer) -> Int {
    // The last result of a statement also stands for its acknowledgements and the description of its columns.
    PQresultStatus(result) == PGRES_SINGLE_TUPLE ? rowBytes(result) : rowBytes(result) + 1024
  }

  /// The size of a result's rows in the protocol.
  private static func rowBytes(_ result: OpaquePointer) -> Int {
    var bytes = 0
    for row in 0..<PQntuples(result) {
      bytes += 7
      for column in 0..<PQnfields(result) { bytes += 4 + Int(PQgetlength(result, row, column)) }
    }
    return bytes
  }

  private func take(
    _ result: OpaquePointer, for entry: PendingReplies.Entry, _ rows: (OpaquePointer) -> Bool
  ) {
    switch PQresultStatus(result) {
    case PGRES_PIPELINE_SYNC:
      guard case .sync = entry.kind else { return loseSync() }
      pendingReplies.removeFirst()
    case PGRES_SINGLE_TUPLE:
      if entry.isCheckedWrite { deliverToWriter(result) } else { deliver(result, to: rows) }
    case PGRES_TUPLES_OK, PGRES_COMMAND_OK, PGRES_EMPTY_QUERY:
      hasFirstAnswered = true
      succeed(result, entry, rows)
    case PGRES_PIPELINE_ABORTED:
      hasFirstAnswered = true
      skip(entry.kind)
    case PGRES_COPY_IN, PGRES_COPY_OUT, PGRES_COPY_BOTH:
      lose(.disconnected(target: target, reason: "COPY is not supported"))
    default:
      hasFirstAnswered = true
      fail(result, entry)
    }
  }

  private func deliver(_ result: OpaquePointer, to rows: (OpaquePointer) -> Bool) {
    if rows(result) { return }
    droppedBytes += Self.rowBytes(result)
    if droppedBytes > Self.droppedBytesMaximum {
      lose(.disconnected(target: target, reason: "too many unread rows of a cancelled query"))
    }
  }

  private func deliverToWriter(_ result: OpaquePointer) {
    guard failure == nil else { return }
    do { try eventWriter?.receive(result) } catch { failure = error }
  }

  /// Replies do not match the requests, so the rest of the stream cannot be interpreted.
  private func loseSync() {
    lose(.disconnected(target: target, reason: "replies do not match the statements"))
  }

  private func succeed(
    _ result: OpaquePointer, _ entry: PendingReplies.Entry, _ rows: (OpaquePointer) -> Bool
  ) {
    switch entry.kind {
    case .query: deliver(result, to: rows)
    case .prepare(let name): statements.confirm(name)
    case .commit:
      // PostgreSQL replies ROLLBACK to the COMMIT of a failed transaction.
      if String(cString: PQcmdStatus(result)) != "COMMIT" {
        failure = failure ?? .conflict(reason: "the server rolled the transaction back")
      }
      transaction = .none
    case .rollback: transaction = .none
    case .statement: if entry.isCheckedWrite { deliverToWriter(result) }
    case .begin, .deallocate, .session: break
    case .sync: loseSync()
    }
  }

  /// Handles a request that the server skipped because an earlier request failed.
  private func skip(_ kind: PendingReplies.Kind) {
    switch kind {
    case .prepare(let name): statements.forget(name)
    case .deallocate(let name): statements.retryDeallocation(name)
    default: break
    }
  }

  private func fail(_ result: OpaquePointer, _ entry: PendingReplies.Entry) {
    skip(entry.kind)
    let error = PostgresErrorMapper.of(result, sql: entry.text.text, target: target, inReadOnly: isReadOnly)
    if failure == nil, entry.text.isChecked {
      let cause: DatabaseError =
        switch PostgresErrorMapper.field(result, "C") {
        case "22003": .rejected(.overflow)
        case "54000" where !entry.isCheckedWrite: .exceeded(.memory(bytes: CheckedStatement.rowBytesMaximum))
        case "57014": .exceeded(.time(checkedTimeout))
        default: error
        }
      failure = eventWriter?.receive(failure: cause, in: result) ?? cause
    }
    failure = failure ?? error
    switch (entry.kind, error) {
    // The server closes the connection after a fatal error.
    case (_, .disconnected): lose(error)
    case (.statement(let name), .conflict), (.query(let name), .conflict):
      if PostgresErrorMapper.field(result, "C") == "0A000" { statements.discard(name) }
    // The transaction has ended on the server, whatever made the commit fail.
    case (.commit, _), (.rollback, _): transaction = .none
    default: break
    }
  }
}

/// A queue of the replies that are due on a pipelined connection, in the order of what was sent.
struct PendingReplies {
  /// The kind of request that a reply belongs to.
  enum Kind {
    case begin
    case commit
    case rollback
    case prepare(name: UInt32)
    case deallocate(name: UInt32)
    /// A statement whose rows are dropped.
    case statement(name: UInt32)
    /// A statement whose rows the caller reads.
    case query(name: UInt32)
    /// The `set_config` calls of a new session or transaction.
    case session
    /// A pipeline synchronization point.
    case sync
  }

  struct Entry {
    let kind: Kind
    /// The statement, for error messages.
    let text: PostgresText
    /// The size of the request's parameters, in bytes.
    let bytes: Int

    var isCheckedWrite: Bool { if case .statement = kind { text.isChecked } else { false } }
  }

  private var ring: ContiguousArray<Entry> = []
  private var head = 0
  /// Bytes of the parameters of all pending requests.
  private(set) var bytes = 0

  var count: Int { ring.count - head }
  var isEmpty: Bool { head == ring.count }

  /// True if the server may be running a statement of a user.
  var hasChecked: Bool { ring[head...].contains { $0.text.isChecked } }

  var first: Entry? { head < ring.count ? ring[head] : nil }

  mutating func append(_ kind: Kind, _ text: PostgresText, bytes: Int = 0) {
    ring.append(Entry(kind: kind, text: text, bytes: bytes))
    self.bytes += bytes
  }

  mutating func removeFirst() {
    bytes -= ring[head].bytes
    head += 1
    // Removes completed entries only once they are the larger part, so that each remaining entry moves at
    // most once.
    if head == ring.count {
      ring.removeAll(keepingCapacity: true)
      head = 0
    } else if head >= 1024 && head * 2 >= ring.count {
      ring.removeFirst(head)
      head = 0
    }
  }

  mutating func removeAll() {
    ring.removeAll()
    head = 0
    bytes = 0
  }
}

// MARK: Transactions

/// Transactions, scripts and session settings. BEGIN is sent with the first statement and COMMIT after the
/// last, so that a transaction of writes costs one round trip.
extension PostgresConnection {
  /// Begins a transaction. The server receives BEGIN with the first statement.
  ///
  /// A reading transaction has one snapshot, taken by its first statement.
  func begin(_ mode: Mode) throws(DatabaseError) {
    if let connectionError { throw connectionError }
    if let failure { throw failure }
    precondition(transaction == .none, "a transaction is begun inside another")
    transaction = .begun(mode)
  }

  /// Sends the deferred BEGIN.
  private func sendBegin() throws(DatabaseError) {
    guard case .begun(let mode) = transaction else { return }
    // Statements sent before BEGIN are not part of the transaction.
    try sendSync()
    transaction = .open
    try sendPlain(Self.begin(mode), .begin)
    if !settings.keepsSession { try sendSession() }
  }

  private static func begin(_ mode: Mode) -> String {
    switch mode {
    case .read: "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"
    case .write(.readCommitted): "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE"
    case .write(.repeatableRead): "BEGIN ISOLATION LEVEL REPEATABLE READ READ WRITE"
    case .write(.serializable): "BEGIN ISOLATION LEVEL SERIALIZABLE READ WRITE"
    }
  }

  /// Commits, and waits for the reply. The transaction has ended in any case: after an error nothing was
  /// kept, except that after `.disconnected` the outcome is unknown.
  func commit() async throws(DatabaseError) {
    if let connectionError { throw connectionError }
    precondition(transaction != .none, "a commit without a transaction")
    guard transaction == .open else {
      transaction = .none
      return
    }
    if Task.isCancelled {
      // A cancelled task cannot wait for a rollback. Closing the connection ends the transaction as well.
      lose(.disconnected(target: target, reason: "the task was cancelled before the commit"))
      throw .cancelled
    }
    if failure == nil {
      try sendPlain("COMMIT", .commit)
      try sendSync()
      try await readReplies(downTo: 0)
    }
    guard let failure else { return }
    try await rollback()
    throw failure
  }

  /// Rolls the transaction back; does nothing outside a transaction.
  ///
  /// Throws only if the connection is lost, which ends the transaction as well.
  func rollback() async throws(DatabaseError) {
    if let connectionError { throw connectionError }
    // After a failure the server skips everything up to the next sync.
    try sendSync()
    if transaction == .open {
      try sendPlain("ROLLBACK", .rollback)
      try sendSync()
    }
    try await readReplies(downTo: 0)
    transaction = .none
    failure = nil
  }

  // MARK: Scripts

  /// Runs several statements without parameters, after everything that was enqueued; their rows are dropped.
  ///
  /// Scripts need the simple query protocol, so this drains and leaves pipeline mode. Outside a transaction
  /// the script runs as a transaction of its own.
  func run(script: String) async throws(DatabaseError) {
    if script.utf8.contains(0) { throw .zeroInText(sql: "a script") }
    if let failure { throw connectionError ?? failure }
    try sendBegin()
    try await drain()
    guard PQexitPipelineMode(handle.connection) == 1, PQsendQuery(handle.connection, script) == 1 else {
      return try checkSent(0)
    }
    let scriptFailure = try await readScriptReplies(script)
    try checkSent(PQenterPipelineMode(handle.connection))
    // The script may have changed tables, which invalidates prepared statements.
    statements.discardAll()
    guard let scriptFailure else { return }
    if transaction == .open { failure = scriptFailure }
    throw scriptFailure
  }

  /// Returns the first failure of a script.
  private func readScriptReplies(_ script: String) async throws(DatabaseError) -> DatabaseError? {
    var first: DatabaseError?
    while true {
      let unsent = PQflush(handle.connection)
      while PQisBusy(handle.connection) == 0 {
        guard let result = PQgetResult(handle.connection) else { return first }
        defer { PQclear(result) }
        switch PQresultStatus(result) {
        case PGRES_TUPLES_OK, PGRES_COMMAND_OK, PGRES_EMPTY_QUERY: continue
        case PGRES_COPY_IN, PGRES_COPY_OUT, PGRES_COPY_BOTH:
          let error = DatabaseError.disconnected(target: target, reason: "COPY is not supported")
          lose(error)
          throw error
        default:
          let error = PostgresErrorMapper.of(result, sql: Self.part(of: script, result), target: target)
          if case .disconnected = error {
            lose(error)
            throw error
          }
          first = first ?? error
        }
      }
      if unsent < 0 || PQstatus(handle.connection) != CONNECTION_OK { try checkSent(0) }
      try await waitForScript(unsent)
    }
  }

  private func waitForScript(_ unsent: Int32) async throws(DatabaseError) {
    do {
      try await handle.wait(
        for: unsent == 0 ? .readable : [.readable, .writable],
        until: loop.deadline(in: settings.answerTimeout))
    } catch {
      lose(.disconnected(target: target, reason: Self.reason(error, settings)))
    }
    if let connectionError { throw connectionError }
    // Replies received before a read error may hold its cause, so they are processed first.
    if PQconsumeInput(handle.connection) == 0 && PQisBusy(handle.connection) != 0 { try checkSent(0) }
  }

  /// Returns the part of a script that an error refers to, from its error position; the whole script if the
  /// error has no position.
  private static func part(of script: String, _ result: OpaquePointer) -> String {
    guard let position = Int(PostgresErrorMapper.field(result, "P")), position > 0 else { return script }
    // The position counts code points from 1.
    let scalars = script.unicodeScalars
    guard let index = scalars.index(scalars.startIndex, offsetBy: position - 1, limitedBy: scalars.endIndex)
    else { return script }
    let start = scalars[..<index].lastIndex(of: ";").map(scalars.index(after:)) ?? scalars.startIndex
    return String(scalars[start...])
  }

  // MARK: The session

  /// Sends the schema and the timeouts, for the whole session or for the current transaction.
  private func sendSession() throws(DatabaseError) {
    let isLocal = !settings.keepsSession
    var values: [(String, String)] = [
      ("statement_timeout", String(settings.statementTimeout.wholeMilliseconds)),
      ("lock_timeout", String(settings.lockTimeout.wholeMilliseconds)),
      ("idle_in_transaction_session_timeout", String(settings.idleTransactionTimeout.wholeMilliseconds)),
      ("standard_conforming_strings", "on"),
    ]
    // Ends long statements of clients that have disconnected.
    if PQserverVersion(handle.connection) >= 140_000 {
      values.append(("client_connection_check_interval", "10000"))
    }
    var calls = values.map { "set_config('\($0.0)', '\($0.1)', \(isLocal))" }
    if let schema = settings.schema {
      // The name is quoted as an identifier, and the result as a string literal.
      guard let identifier = quoted(schema, PQescapeIdentifier),
        let text = quoted(identifier, PQescapeLiteral)
      else { throw .cannotOpen(target: target, reason: "invalid schema name '\(schema)'") }
      calls.append("set_config('search_path', \(text), \(isLocal))")
    }
    try sendPlain("SELECT " + calls.joined(separator: ", "), .session)
  }

  private func quoted(
    _ text: String,
    _ quote: (OpaquePointer?, UnsafePointer<CChar>?, Int) -> UnsafeMutablePointer<CChar>?
  ) -> String? {
    guard !text.utf8.contains(0), let made = quote(handle.connection, text, text.utf8.count) else {
      return nil
    }
    defer { PQfreemem(made) }
    return String(cString: made)
  }
}
