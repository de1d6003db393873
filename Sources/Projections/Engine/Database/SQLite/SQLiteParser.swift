import CSQLite

/// SQLite's parser, apart from any database.
public enum SQLiteParser {
  /// Returns true if a statement is nested too deeply for the parser, whose stack has only 100 entries before SQLite 3.46.
  public static func overflows(on sql: String) throws(DatabaseError) -> Bool {
    let handle = try SQLiteConnection.open(":memory:", mode: .reader)
    var statement: OpaquePointer?
    defer { withExtendedLifetime(handle) { _ = sqlite3_finalize(statement) } }
    // A statement is parsed to its end before its tables are looked up, so it does not matter that they are missing.
    return sqlite3_prepare_v2(handle.pointer, sql, -1, &statement, nil) != SQLITE_OK
      && String(cString: sqlite3_errmsg(handle.pointer)) == "parser stack overflow"
  }
}
