import Core
import Testing

@testable import Database

@Suite("SQL dialect") struct SQLDialectTests {
  @Test(
    arguments: [
      ("SELECT a FROM t WHERE b = ?2 AND c = ?1", "SELECT a FROM t WHERE b = $2 AND c = $1"),
      ("SELECT '?1 it''s BLOB', \"REAL\" -- ?2\n", "SELECT '?1 it''s BLOB', \"REAL\" -- ?2\n"),
      ("SELECT x'00fF', /* ' */ 1.5", "SELECT '\\x00fF'::bytea, /* ' */ 1.5"),
      ("SELECT CAST(a AS INTEGER), CAST(b AS TEXT)", "SELECT CAST(a AS BIGINT), CAST(b AS TEXT)"),
      (
        "CREATE TABLE t (a INTEGER NOT NULL, b TEXT, c BLOB, d REAL, PRIMARY KEY (a)) STRICT, WITHOUT ROWID;",
        "CREATE TABLE t (a BIGINT NOT NULL, b TEXT COLLATE \"C\", c BYTEA, d DOUBLE PRECISION, PRIMARY KEY (a)) ;"
      ),
      (
        "CREATE TABLE t (a TEXT) STRICT; INSERT INTO t VALUES (CAST(?1 AS TEXT))",
        "CREATE TABLE t (a TEXT COLLATE \"C\") ; INSERT INTO t VALUES (CAST($1 AS TEXT))"
      ),
      (
        "INSERT INTO t VALUES (?1) ON CONFLICT (a) DO UPDATE SET b = excluded.b",
        "INSERT INTO t VALUES ($1) ON CONFLICT (a) DO UPDATE SET b = excluded.b"
      ),
    ])
  func translatesToPostgres(sql: String, expected: String) throws {
    let translated = try SQLDialect.postgres(sql)
    #expect(translated == expected)
  }

  @Test(
    arguments: [
      ("SELECT ?", DialectError.parameter("?", sql: "SELECT ?")),
      ("SELECT $1", .parameter("$", sql: "SELECT $1")),
      ("SELECT :name", .parameter(":", sql: "SELECT :name")),
      ("SELECT 'it", .unfinished(sql: "SELECT 'it")),
      ("SELECT /* 1", .unfinished(sql: "SELECT /* 1")),
      ("SELECT x'00", .unfinished(sql: "SELECT x'00")),
      (
        "insert or replace into t values (1)",
        .word("INSERT OR", instead: "ON CONFLICT", sql: "insert or replace into t values (1)")
      ),
      ("SELECT now()", .word("now", instead: "a time that the event carries", sql: "SELECT now()")),
      (
        "CREATE TABLE t (a BOOLEAN)",
        .word("BOOLEAN", instead: "INTEGER, 0 or 1", sql: "CREATE TABLE t (a BOOLEAN)")
      ),
    ])
  func rejectsStatementsOutsideCommonSubset(sql: String, expected: DialectError) {
    #expect(throws: expected) { _ = try SQLDialect.postgres(sql) }
  }
}

@Suite("SQL values of Swift types") struct SQLConvertibleTests {
  private func roundTrip<Value: SQLConvertible & Equatable>(_ value: Value) -> Bool {
    Value(sqlValue: value.sqlValue) == value
  }

  @Test func valuesRoundTrip() {
    #expect(roundTrip(Int64.min) && roundTrip(Int.max) && roundTrip(Int32.min) && roundTrip(UInt32.max))
    #expect(roundTrip(true) && roundTrip(false))
    #expect(roundTrip(-0.5) && roundTrip(Double.infinity))
    #expect(roundTrip("") && roundTrip("žluť") && roundTrip(ByteBuffer([0, 255])))
    #expect(roundTrip(UUID(high: 1, low: .max)))
    #expect(roundTrip(Int?.none) && roundTrip(Int?.some(7)))
  }

  @Test func rejectsOtherTypesAndRanges() {
    #expect(Int(sqlValue: .text("1")) == nil)
    #expect(Int32(sqlValue: .integer(1 << 40)) == nil)
    #expect(UInt32(sqlValue: .integer(-1)) == nil)
    #expect(Bool(sqlValue: .integer(2)) == nil)
    #expect(String(sqlValue: .null) == nil)
    #expect(Double(sqlValue: .integer(1)) == nil)
    #expect(UUID(sqlValue: .bytes(ByteBuffer([1, 2]))) == nil)
    #expect(String?(sqlValue: .integer(1)) == nil)
  }
}
