import CSQLite
import Runtime

/// The limits within which a connection runs the SQL of users. The limits do not rely on the checker: a
/// statement may do only what its `CheckedStatement` lists, and is interrupted when it runs out of time or
/// memory. Varve's own statements are not affected.
final class SQLiteFence {
  private enum Limit {
    /// The size of a value or a row.
    static let valueBytes = CheckedStatement.rowBytesMaximum
    /// The limit on the size of a statement's program times the size of its values. SQLite checks the clock
    /// only in loops, and between two checks each instruction may go through a whole value. So this product
    /// bounds the time by which any statement can overrun its deadline.
    static let programTimesValueBytes = 1 << 39
    static let patternBytes: Int32 = 1024
    /// The instructions of SQLite's virtual machine between two checks of the clock.
    static let instructions: Int32 = 200
  }

  /// An action that SQLite has reported to the authorizer.
  private struct Action: Hashable {
    let code: Int32
    let table: String
    /// A column or a function.
    let name: String
    /// The view in which the action occurs, if any.
    let view: String
  }

  private static let functions = Set(
    """
    abs acos asin atan avg ceil ceiling char coalesce cos count cume_dist dense_rank first_value floor glob group_concat hex \
    ifnull iif instr json_quote julianday lag last_value lead length like ln lower ltrim max min nth_value ntile nullif \
    percent_rank rank replace round row_number rtrim sign sin split_part sqrt strftime substr substring sum total trim trunc \
    typeof unicode upper varve_glob varve_integer varve_match varve_product varve_quotient varve_real
    """.split(separator: " ").map(String.init))

  /// True while SQLite runs a user's statement.
  private(set) var isStepping = false
  private let database: OpaquePointer
  private let cacheBytes: Int
  /// The actions of the user's statement that is being prepared; nil at other times.
  private var actions: Set<Action>?
  private var timeout = Duration.zero
  /// The deadline of the running statement. It is set at the first check of the clock, which most statements
  /// do not reach.
  private var deadline: MonotonicInstant?
  private var valueBytes = Limit.valueBytes
  var memory = StatementMemory(of: .events)
  private let budget = UnsafeMutablePointer<csqlite_budget>.allocate(capacity: 1)
  /// The reason why an allocation was last refused.
  private(set) var memoryFailure = StatementMemory.tooLarge

  /// The fence must live as long as the handle is used.
  init(of handle: SQLiteHandle, cacheBytes: Int) throws(DatabaseError) {
    database = handle.pointer
    self.cacheBytes = cacheBytes
    let fence = Unmanaged.passUnretained(self).toOpaque()
    budget.initialize(
      to: csqlite_budget(
        bytes: 0, extend: { SQLiteFence.at($0)?.extendBudget(byAtLeast: $1) ?? 0 }, context: fence))
    try SQLiteFunctions.register(on: handle)
    sqlite3_limit(database, SQLITE_LIMIT_ATTACHED, 0)
    sqlite3_limit(database, SQLITE_LIMIT_LIKE_PATTERN_LENGTH, Limit.patternBytes)
    sqlite3_set_authorizer(
      database,
      { fence, code, table, name, _, view in
        SQLiteFence.at(fence)?.authorize(code, table, name, view) == true ? SQLITE_OK : SQLITE_DENY
      }, fence)
    sqlite3_progress_handler(
      database, Limit.instructions, { SQLiteFence.at($0)?.shouldInterrupt == true ? 1 : 0 }, fence)
  }

  deinit { budget.deallocate() }

  private static func at(_ pointer: UnsafeMutableRawPointer?) -> SQLiteFence? {
    pointer.map { Unmanaged.fromOpaque($0).takeUnretainedValue() }
  }

  // MARK: Preparing

  /// Prepares a statement, and throws if it does anything that `checked` does not list. This must be called
  /// after `begin`.
  func prepare(_ checked: CheckedStatement, on connection: SQLiteConnection) throws(DatabaseError)
    -> SQLiteStatement
  {
    let (statement, actions) = try record(checked.sql.sqlite, on: connection)
    var others = actions.filter { !isListed($0, in: checked) }
    // A statement that may read a view may do, within that view, what the view does.
    for name in checked.reads where !others.isEmpty {
      let allowed = try record("SELECT * FROM \(DynamicSQL.quoted(name))", on: connection).actions
      others = others.subtracting(allowed).filter { action in
        !(action.code == SQLITE_READ && action.name.isEmpty && allowed.contains { $0.table == action.table })
      }
    }
    // SQLite reports no action for some statements, such as VACUUM.
    let isOfItsKind =
      !actions.isEmpty && (sqlite3_stmt_readonly(statement.pointer) != 0) == (checked.write == nil)
    guard others.isEmpty && isOfItsKind else {
      let subject = others.map { $0.table.isEmpty ? $0.name : $0.table }.min() ?? "this kind of statement"
      throw .statement(sql: DatabaseError.quoted(checked.sql.sqlite), reason: "not authorized: \(subject)")
    }
    statement.programBytes = Int(sqlite3_stmt_status(statement.pointer, SQLITE_STMTSTATUS_MEMUSED, 0))
    return statement
  }

  private func record(_ sql: String, on connection: SQLiteConnection) throws(DatabaseError)
    -> (statement: SQLiteStatement, actions: Set<Action>)
  {
    actions = []
    // The memory budget applies to preparing too, because nested subqueries can expand exponentially.
    csqlite_use_budget(budget)
    defer {
      actions = nil
      csqlite_use_budget(nil)
    }
    do {
      let statement = try connection.prepare(sql, isKept: true)
      return (statement, actions ?? [])
    } catch {
      throw translated(error)
    }
  }

  /// Records reads and writes, and denies all else at once, because a PRAGMA can take effect while it is prepared.
  private func authorize(
    _ code: Int32, _ table: UnsafePointer<CChar>?, _ name: UnsafePointer<CChar>?,
    _ view: UnsafePointer<CChar>?
  ) -> Bool {
    guard actions != nil else { return true }
    func text(_ pointer: UnsafePointer<CChar>?) -> String { pointer.map { String(cString: $0) } ?? "" }
    switch code {
    case SQLITE_SELECT, SQLITE_RECURSIVE, SQLITE_READ, SQLITE_FUNCTION, SQLITE_INSERT, SQLITE_UPDATE,
      SQLITE_DELETE:
      actions?.insert(Action(code: code, table: text(table), name: text(name), view: text(view)))
      return true
    default: return false
    }
  }

  private func isListed(_ action: Action, in checked: CheckedStatement) -> Bool {
    let write = checked.write?.table == action.table ? checked.write : nil
    switch action.code {
    case SQLITE_FUNCTION:
      return Self.functions.contains(action.name) || checked.trustedFunctions.contains(action.name)
    case SQLITE_INSERT: return write?.kind == .insert
    case SQLITE_DELETE: return write?.kind == .delete
    case SQLITE_UPDATE: return write?.updatedColumns.contains(action.name) ?? false
    case SQLITE_READ:
      // Counting rows is reported as a read without a column, also for a WITH query, which the checker names with this prefix.
      return write != nil || checked.reads.contains(action.table)
        || action.name.isEmpty && action.table.hasPrefix("varve_with_")
    default: return true
    }
  }

  // MARK: Running

  /// Gives the next statement its time and memory, until `end`.
  func begin(timeout: Duration, for account: StatementMemory.Account) {
    self.timeout = timeout
    deadline = nil
    memory = StatementMemory(of: account)
    budget.pointee.bytes = cacheBytes + StatementMemory.uncountedBytes
  }

  func end() { memory.release() }

  private func extendBudget(byAtLeast missing: Int) -> Int {
    do { return try memory.extend(byAtLeast: missing) } catch {
      memoryFailure = error
      return 0
    }
  }

  /// Steps to the next row; returns false at the end.
  func step(_ statement: SQLiteStatement) throws(DatabaseError) -> Bool {
    isStepping = true
    valueBytes = min(Limit.valueBytes, Limit.programTimesValueBytes / max(1, statement.programBytes))
    let ownLimit = sqlite3_limit(database, SQLITE_LIMIT_LENGTH, Int32(valueBytes))
    csqlite_use_budget(budget)
    defer {
      csqlite_use_budget(nil)
      sqlite3_limit(database, SQLITE_LIMIT_LENGTH, ownLimit)
      isStepping = false
    }
    do { return try statement.step() } catch { throw translated(error) }
  }

  var shouldInterrupt: Bool { isStepping && interruption() != nil }

  /// Returns the reason why the running statement has to end; nil if it may continue.
  func interruption() -> DatabaseError? {
    if Task.isCancelled { return .cancelled }
    let now = SystemTime().monotonic
    let deadline = deadline ?? now.advanced(by: timeout)
    self.deadline = deadline
    return now >= deadline ? .exceeded(.time(timeout)) : nil
  }

  private func translated(_ error: DatabaseError) -> DatabaseError {
    switch sqlite3_errcode(database) & 0xff {
    case SQLITE_INTERRUPT: interruption() ?? error
    case SQLITE_NOMEM: memoryFailure
    case SQLITE_TOOBIG: .exceeded(.memory(bytes: valueBytes))
    case SQLITE_ERROR where String(cString: sqlite3_errmsg(database)) == SQLiteFunctions.overflow:
      .rejected(.overflow)
    default: error
    }
  }
}
