import Runtime

/// The memory account of one user statement, drawn from a budget that all user statements of the process
/// share.
///
/// A small statement takes nothing from the budget, so that large statements can make only other large
/// statements fail.
struct StatementMemory {
  enum Account {
    /// The handlers of all projections.
    case events
    /// A client, by name. All unnamed clients share one account.
    case client(String?)
  }

  /// The budget of all user statements. One account gets at most half of it.
  private static let budget = MemoryBudget(bytesMaximum: 768 << 20)
  /// The memory of one statement in SQLite, besides the page cache. Sorting and temporary tables need most of it.
  private static let workBytesMaximum = 256 << 20
  static let uncountedBytes = 1 << 20
  /// The number of copies of a row in memory: in the database's library, as values, and in its encoded form,
  /// which may be longer.
  private static let copiesOfRow = 4
  static let tooLarge = DatabaseError.exceeded(.memory(bytes: workBytesMaximum))

  private let account: Account
  private var reservation: MemoryBudget.Reservation?
  private var workBytes = 0
  private var rowBytes = 0

  init(of account: Account) { self.account = account }

  /// Reserves more memory for SQLite's allocator, and returns its size.
  mutating func extend(byAtLeast missing: Int) throws(DatabaseError) -> Int {
    let bytes = max(missing, Self.uncountedBytes)
    guard workBytes + bytes <= Self.workBytesMaximum else { throw Self.tooLarge }
    try reserve(workBytes: workBytes + bytes, rowBytes: rowBytes)
    return bytes
  }

  /// Reserves memory for passing on a row of the result.
  mutating func admit(rowOf bytes: Int) throws(DatabaseError) {
    guard bytes > max(rowBytes, Self.uncountedBytes / Self.copiesOfRow) else { return }
    guard bytes <= CheckedStatement.rowBytesMaximum else {
      throw .exceeded(.memory(bytes: CheckedStatement.rowBytesMaximum))
    }
    try reserve(workBytes: workBytes, rowBytes: bytes)
  }

  mutating func release() {
    reservation = nil
    workBytes = 0
    rowBytes = 0
  }

  private mutating func reserve(workBytes: Int, rowBytes: Int) throws(DatabaseError) {
    let user = if case .client(let name) = account { "client \(name ?? "")" } else { "events" }
    let held = reservation ?? MemoryBudget.Reservation(Self.budget, user: user)
    guard held.tryResize(to: workBytes + Self.copiesOfRow * rowBytes) else { throw .memoryIsInUse }
    reservation = held
    self.workBytes = workBytes
    self.rowBytes = rowBytes
  }
}

extension DatabaseError {
  /// The error of a statement that may succeed when other statements have ended.
  public static let memoryIsInUse = DatabaseError.overloaded(
    target: "the node", reason: "other statements are using the memory for SQL")
}
