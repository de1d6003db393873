import CPostgres
import CSQLite
import Glibc

/// The limits of the statements that a user has declared for events.
public struct WriteLimits: Hashable, Sendable {
  public var statementTimeout = Duration.seconds(5)
  public var rowsPerEventMaximum = 100_000
  /// The size of all tables and indexes of the store.
  public var sizeBytesMaximum = 10 << 30
  /// The memory for the collected changes of one transaction.
  public var changeBytesMaximum = 256 << 20

  public init() {}
}

/// A writer that runs a user's statements for events. It enforces their limits, collects the rows that they change, and knows which
/// event has failed, with the same results on both databases. It serves one transaction at a time.
public final class EventWriter {
  private struct Statement {
    let checked: CheckedStatement
    /// Nil for a query. Reading it from `checked` would copy the names of the table and its columns for each event.
    let kind: CheckedStatement.Write.Kind?
    let postgres: PostgresText
    /// The table that the statement writes, if that table's changes are collected.
    let observed: Relation?
    /// The indexes of the observed table's key columns in its rows.
    let key: [Int]
    let hasher: RowHasher

    init(_ statement: CheckedStatement, observing relations: [Relation]) {
      var checked = statement
      let observed = relations.first { $0.name == statement.write?.table }
      let columns = observed?.columns.map { DynamicSQL.quoted($0.name) } ?? []
      let tests = statement.write?.overflowTests ?? []
      func returning(_ values: [String]) -> String {
        values.isEmpty ? "" : " RETURNING " + values.joined(separator: ", ")
      }
      checked.sql.postgres += returning(columns + tests.map(\.postgres))
      // SQLite 3.40 confuses the types of columns, both in the old rows of its hook and in RETURNING, which can turn an integer
      // into an inexact real. A unary plus prevents the conversion.
      checked.sql.sqlite += returning(
        statement.write?.kind == .delete ? columns.map { "+" + $0 } : tests.map(\.sqlite))
      hasher = RowHasher(table: statement.write?.table ?? "")
      self.checked = checked
      kind = statement.write?.kind
      self.observed = observed
      postgres = .checked(StatementText(checked.sql.postgres))
      key = observed?.key.compactMap { name in observed?.columns.firstIndex { $0.name == name } } ?? []
    }
  }

  /// The counters that are restored after a rollback.
  private struct Totals {
    var changes = 0, changeBytes = 0, changedRows = 0, unmatchedUpdates = 0
    var rowHashes: UInt64 = 0
  }

  /// The number of changed rows between two size checks in PostgreSQL, where measuring the tables takes
  /// longer than a small transaction.
  private static let rowsPerSizeCheck = 256

  /// The changes of the observed tables, ordered by event, statement and key.
  public private(set) var changes: [(event: Int, change: RowChange)] = []
  public private(set) var changeBytes = 0
  /// True if the changes were dropped because they exceeded `WriteLimits.changeBytesMaximum`.
  public private(set) var hasDroppedChanges = false
  public private(set) var changedRows = 0
  /// The tables in which the transaction has changed rows, including rows that were rolled back.
  public var changedTables: Set<String> {
    Set(zip(statements, hasChangedRows).compactMap { $1 ? $0.checked.write?.table : nil })
  }
  /// The number of updates that have found no row.
  public private(set) var unmatchedUpdates = 0
  /// The wrapping sum of the hashes of the changed rows, while `hashesRows` is set. Only SQLite computes it.
  public private(set) var rowHashes: UInt64 = 0
  /// Set it before the first `write`.
  public var hashesRows = false
  /// The event whose statement failed; nil if the failure does not belong to a statement.
  public private(set) var failedEvent: Int?
  public private(set) var failedStatement: Int?
  /// The failed constraint in the database's own words, without values.
  public var failureDetail: String? { violation.map { DatabaseError.quoted($0.reason) } }
  /// The database's name for the failed constraint, which `SQLChecker.constraintNames` translates.
  public var failedConstraint: (table: String, name: String)? {
    violation.map { ($0.table, $0.name ?? Self.constraint(inSQLite: $0.reason)) }
  }

  private let statements: [Statement]
  private let limits: WriteLimits
  private var sqlite: SQLiteConnection?
  private var fence: SQLiteFence?
  private var postgres: PostgresConnection?
  private var prepared: [SQLiteStatement?]
  /// By the index of the statement.
  private var hasChangedRows: [Bool] = []
  private var event = 0
  /// The statements that were sent to PostgreSQL and have no result yet.
  private var pending: ArraySlice<(event: Int, statement: Int)> = []
  /// The statement whose results are arriving.
  private var current = (event: 0, statement: 0)
  private var rowsOfEvent = 0
  private var beforeEvent = Totals()
  /// The index in `changes` of the current statement's first change.
  private var firstChange = 0
  /// An error of collecting a row, which is thrown when its statement has ended.
  private var rowFailure: DatabaseError?
  /// The row that the last query has returned.
  private var selected: [SQLValue]?
  /// The constraint that the failed statement has violated. Only PostgreSQL tells its name apart from the message.
  private var violation: (table: String, name: String?, reason: String)?
  private var rowsSinceSizeCheck = EventWriter.rowsPerSizeCheck

  /// - Parameter relations: the tables whose changes are collected.
  public init(
    _ statements: [CheckedStatement], observing relations: [Relation] = [],
    limits: WriteLimits = WriteLimits()
  ) {
    self.statements = statements.map { Statement($0, observing: relations) }
    self.limits = limits
    prepared = statements.map { _ in nil }
  }

  /// Runs `body`, which calls `beginEvent` and `run`, and waits for all results. If this throws, the transaction must be rolled back.
  public func write(to tables: Tables, _ body: () async throws(DatabaseError) -> Void)
    async throws(DatabaseError)
  {
    precondition(sqlite == nil && postgres == nil, "a writer serves one transaction at a time")
    changes = []
    hasDroppedChanges = false
    hasChangedRows = Array(repeating: false, count: statements.count)
    restore(Totals())
    switch tables.writer.session {
    case .sqlite(let connection): try await write(to: connection, body)
    case .postgres(let connection): try await write(to: connection, body)
    }
  }

  /// - Parameter event: a number that differs from the previous event's number.
  public func beginEvent(_ event: Int) { self.event = event }

  /// True if the caller should call `Tables.flushIfFull` before the next statement.
  public var isFull: Bool { postgres?.isFull ?? false }

  /// Runs the statement with the given index. In PostgreSQL, a later call throws its failure.
  public func run(_ index: Int, binding: (inout StatementParameters) -> Void) throws(DatabaseError) {
    guard let fence else { return try send(index, binding) }
    begin(index, of: event)
    fence.begin(timeout: limits.statementTimeout, for: .events)
    defer { fence.end() }
    do throws(DatabaseError) {
      let statement = try prepare(index)
      var parameters = try StatementParameters(of: statement)
      binding(&parameters)
      try parameters.check()
      defer { statement.reset() }
      while try fence.step(statement) {
        // The hook collects the rows of inserts and updates.
        guard statements[index].kind ?? .delete == .delete else { continue }
        receiveRow { () throws(DatabaseError) in try SQLiteRow(statement).values() }
      }
      try end(rows: Int(sqlite3_changes64(statement.handle.pointer)))
    } catch {
      throw fail(error)
    }
  }

  /// Runs a query of at most one row, and waits for that row.
  public func select(_ index: Int, binding: (inout StatementParameters) -> Void) async throws(DatabaseError)
    -> [SQLValue]?
  {
    try run(index, binding: binding)
    try await postgres?.drain()
    return selected.take()
  }

  /// Returns the error that rejects the event of the last `select`, for a caller that cannot use its row.
  public func rejectSelected() -> DatabaseError { fail(.rejected(.decision)) }

  // MARK: Rejected events

  /// Runs `body` in a savepoint, within `write`. If an event is rejected, it calls `onRejection` and undoes all of `body`.
  public func attempt(
    _ body: () async throws(DatabaseError) -> Void, onRejection: (DatabaseError) throws(DatabaseError) -> Void
  )
    async throws(DatabaseError)
  {
    if !pending.isEmpty { try await postgres?.drain() }
    let before = totals
    try control("SAVEPOINT varve_attempt")
    do throws(DatabaseError) {
      try await body()
      try await postgres?.drain()
    } catch {
      guard case .rejected = error else { throw error }
      try onRejection(error)
      if let postgres {
        // After a failure the server skips everything up to the next sync.
        try postgres.sendSync()
        try await postgres.readReplies(downTo: 0)
        postgres.failure = nil
        pending = []
      }
      try control("ROLLBACK TO varve_attempt")
      restore(before)
    }
    try control("RELEASE varve_attempt")
  }

  /// True if a failed event has left no changes behind: SQLite undoes a statement that violates a constraint,
  /// and keeps the transaction.
  public func isUndone(after error: DatabaseError) -> Bool {
    sqlite != nil && rowsOfEvent == 0 && error == .rejected(.constraint)
  }

  /// Continues after an event for which `isUndone` is true.
  public func forgetFailedEvent() { restore(beforeEvent) }

  private var totals: Totals {
    Totals(
      changes: changes.count, changeBytes: changeBytes, changedRows: changedRows,
      unmatchedUpdates: unmatchedUpdates, rowHashes: rowHashes)
  }

  private func restore(_ totals: Totals) {
    changes.removeLast(max(0, changes.count - totals.changes))
    changeBytes = totals.changeBytes
    changedRows = totals.changedRows
    unmatchedUpdates = totals.unmatchedUpdates
    rowHashes = totals.rowHashes
    beforeEvent = totals
    rowsOfEvent = 0
    selected = nil
    firstChange = changes.count
    failedEvent = nil
    failedStatement = nil
    violation = nil
    rowFailure = nil
  }

  private func control(_ sql: StaticString) throws(DatabaseError) {
    try sqlite?.statement(sql).execute([])
    try postgres?.sendPlain(sql.description, .session)
  }

  // MARK: Results

  private func begin(_ statement: Int, of event: Int) {
    if event != current.event {
      beforeEvent = totals
      rowsOfEvent = 0
    }
    current = (event, statement)
  }

  private func receiveRow(_ values: () throws(DatabaseError) -> [SQLValue]) {
    guard statements[current.statement].kind == nil else { return collect(values) }
    do { selected = try values() } catch { rowFailure = error }
    selected?.normalizeReals(of: statements[current.statement].checked.columns)
  }

  private func collect(_ values: () throws(DatabaseError) -> [SQLValue]) {
    guard rowFailure == nil, !hasDroppedChanges, let table = statements[current.statement].observed else {
      return
    }
    var row: [SQLValue]
    do { row = try values() } catch {
      rowFailure = error
      return
    }
    // The results of the overflow tests follow the columns.
    row.removeLast(max(0, row.count - table.columns.count))
    row.normalizeReals(of: table.columns)
    changeBytes += row.memoryBytes
    if changeBytes > limits.changeBytesMaximum {
      changes = []
      firstChange = 0
      hasDroppedChanges = true
      return
    }
    let isDeletion = statements[current.statement].kind == .delete
    changes.append((current.event, RowChange(table: table.name, row: row, isDeletion: isDeletion)))
  }

  private func endQuery() throws(DatabaseError) {
    if let rowFailure { throw rowFailure }
    guard statements[current.statement].checked.isRequirement else { return }
    guard selected.take()?.first == .integer(1) else { throw .rejected(.requirement) }
  }

  private func end(rows: Int) throws(DatabaseError) {
    if statements[current.statement].kind == nil { return try endQuery() }
    rowsOfEvent += rows
    changedRows += rows
    if rows > 0 { hasChangedRows[current.statement] = true }
    if rowsOfEvent > limits.rowsPerEventMaximum { throw .rejected(.tooManyRows) }
    if let rowFailure { throw rowFailure }
    if rows == 0 && statements[current.statement].kind == .update { unmatchedUpdates += 1 }
    // Sort by key, because the order in which a statement visits rows depends on its plan and so differs
    // between databases.
    if changes.count - firstChange > 1 {
      let key = statements[current.statement].key
      let sorted = changes[firstChange...].sorted { left, right in
        let left = left.change.row
        let right = right.change.row
        return key.first { left[$0] != right[$0] }.map { left[$0].precedes(right[$0]) } ?? false
      }
      changes.replaceSubrange(firstChange..., with: sorted)
    }
    firstChange = changes.count
  }

  private func fail(_ error: DatabaseError, constraint: String? = nil) -> DatabaseError {
    violation = nil
    failedEvent = current.event
    failedStatement = current.statement
    if error.isOutOfSpace, sqlite?.isDiskFull == false {
      return .exceeded(.size(bytes: limits.sizeBytesMaximum))
    }
    guard case .constraint(_, let reason) = error else { return error }
    violation = (statements[current.statement].checked.write?.table ?? "", constraint, reason)
    return .rejected(.constraint)
  }

  /// Extracts the name of a constraint from a SQLite message such as `NOT NULL constraint failed:
  /// accounts.owner`.
  private static func constraint(inSQLite message: String) -> String {
    let subject = message.drop { $0 != ":" }.dropFirst(2)
    return message.hasPrefix("NOT NULL")
      ? String(subject.map { $0 == "." ? "_" : $0 }) + "_not_null" : String(subject)
  }

  // MARK: SQLite

  private func write(to connection: SQLiteConnection, _ body: () async throws(DatabaseError) -> Void)
    async throws(DatabaseError)
  {
    let database = try connection.handle.pointer
    try connection.limitSize(to: limits.sizeBytesMaximum)
    fence = try connection.fence()
    sqlite = connection
    defer {
      sqlite3_preupdate_hook(database, nil, nil)
      // A connection cannot be closed while its statements are referenced.
      for index in prepared.indices { prepared[index] = nil }
      sqlite = nil
      fence = nil
    }
    if hashesRows || statements.contains(where: { $0.observed != nil }) {
      sqlite3_preupdate_hook(
        database,
        { writer, database, operation, _, _, _, _ in
          guard let writer else { return }
          Unmanaged<EventWriter>.fromOpaque(writer).takeUnretainedValue()
            .observeRow(of: database, isDeletion: operation == SQLITE_DELETE)
        }, Unmanaged.passUnretained(self).toOpaque())
    }
    try await body()
    try connection.limitSize(to: nil)
  }

  private func prepare(_ index: Int) throws(DatabaseError) -> SQLiteStatement {
    if let statement = prepared[index] { return statement }
    guard let sqlite else { throw .closed }
    let statement = try sqlite.statement(statements[index].checked)
    prepared[index] = statement
    return statement
  }

  private func observeRow(of database: OpaquePointer?, isDeletion: Bool) {
    guard let fence, fence.isStepping else { return }
    if hashesRows {
      var hasher = statements[current.statement].hasher
      if !hasher.addRow(of: database, isDeletion: isDeletion) { rowFailure = fence.memoryFailure }
      rowHashes &+= hasher.value
    }
    if isDeletion { return }
    collect { () throws(DatabaseError) in
      try (0..<sqlite3_preupdate_count(database)).map { column throws(DatabaseError) in
        var value: OpaquePointer?
        guard sqlite3_preupdate_new(database, column, &value) == SQLITE_OK, let copy = SQLValue(sqlite: value)
        else {
          throw fence.memoryFailure
        }
        return copy
      }
    }
  }

  // MARK: PostgreSQL

  private func write(to connection: PostgresConnection, _ body: () async throws(DatabaseError) -> Void)
    async throws(DatabaseError)
  {
    postgres = connection
    connection.eventWriter = self
    defer {
      postgres = nil
      connection.eventWriter = nil
      pending = []
    }
    try connection.limitStatements(to: limits.statementTimeout)
    // The first runs of a statement would be planned with their values. Expressions on those values can
    // overflow during planning although no row needs them, so the same event could be rejected live and
    // accepted in a replay.
    try connection.enqueue("SET LOCAL plan_cache_mode = force_generic_plan", [])
    try await body()
    try connection.limitStatements(to: nil)
    try await connection.drain()
    rowsSinceSizeCheck += changedRows
    guard changedRows > 0, rowsSinceSizeCheck >= Self.rowsPerSizeCheck else { return }
    if try await TableReader(session: .postgres(connection)).size() > limits.sizeBytesMaximum {
      throw .exceeded(.size(bytes: limits.sizeBytesMaximum))
    }
    rowsSinceSizeCheck = 0
  }

  private func send(_ index: Int, _ binding: (inout StatementParameters) -> Void) throws(DatabaseError) {
    guard let postgres else { preconditionFailure("statements run within `write`") }
    var parameters = StatementParameters()
    binding(&parameters)
    try postgres.send(statements[index].postgres, parameters.values ?? [], isQuery: false)
    pending.append((event, index))
  }

  /// Handles rows or the final result of the oldest pending statement.
  func receive(_ result: OpaquePointer) throws(DatabaseError) {
    guard let first = pending.first else { return }
    begin(first.statement, of: first.event)
    for row in 0..<PQntuples(result) {
      receiveRow { () throws(DatabaseError) in
        try PostgresRow.values(result, row: row, sql: statements[first.statement].postgres.text).values
      }
    }
    if PQresultStatus(result) == PGRES_SINGLE_TUPLE { return }
    pending.removeFirst()
    do { try end(rows: atol(PQcmdTuples(result))) } catch { throw fail(error) }
  }

  /// Handles the failure of the oldest pending statement, and returns the error to throw for it.
  func receive(failure: DatabaseError, in result: OpaquePointer) -> DatabaseError {
    guard let first = pending.first else { return failure }
    current = first
    func field(_ code: Unicode.Scalar) -> String { PostgresErrorMapper.field(result, code) }
    return fail(
      failure, constraint: field("C") == "23502" ? "\(field("t"))_\(field("c"))_not_null" : field("n"))
  }
}
