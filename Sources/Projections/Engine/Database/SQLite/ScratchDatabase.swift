/// Temporary SQLite tables for data that may not fit in memory. Pages beyond a small cache go to a file without a name, so nothing
/// remains of them after a crash. One thread at a time may use it. After an error its content is undefined.
package final class ScratchDatabase {
  private let handle: SQLiteHandle
  private var statements: [UnsafePointer<UInt8>: SQLiteStatement] = [:]

  package init() throws(DatabaseError) {
    handle = try SQLiteConnection.open("", mode: .writer)
    try run("PRAGMA journal_mode = OFF")
    try run("PRAGMA cache_size = -8192")
    // The transaction is never committed, so pages are written only when the cache is full.
    try run("BEGIN")
  }

  /// Runs a statement in SQLite's dialect, and returns its first row.
  @discardableResult
  package func run(_ sql: StaticString, _ parameters: SQLValue...) throws(DatabaseError) -> SQLRow? {
    var first: SQLRow?
    try statement(sql).query(parameters) { row throws(DatabaseError) in
      if first == nil { first = SQLRow(try row.values(), of: sql) }
    }
    return first
  }

  private func statement(_ sql: StaticString) throws(DatabaseError) -> SQLiteStatement {
    if let known = statements[sql.utf8Start] { return known }
    let text = UnsafeBufferPointer(start: sql.utf8Start, count: sql.utf8CodeUnitCount)
    let prepared = try SQLiteStatement(preparing: text, on: handle, isKept: true)
    statements[sql.utf8Start] = prepared
    return prepared
  }
}

/// A SQLite file of another program.
package enum ForeignDatabase {
  /// Runs a query without changing the file. Blocks.
  package static func query(_ sql: StaticString, in path: String, _ body: ([SQLValue]) -> Void)
    throws(DatabaseError)
  {
    let handle = try SQLiteConnection.open(path, mode: .reader)
    let text = UnsafeBufferPointer(start: sql.utf8Start, count: sql.utf8CodeUnitCount)
    try SQLiteStatement(preparing: text, on: handle, isKept: false).query([]) { row throws(DatabaseError) in
      body(try row.values())
    }
  }
}
