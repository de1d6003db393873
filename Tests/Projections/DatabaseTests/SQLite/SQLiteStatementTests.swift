import Core
import Testing

@testable import Database

@Suite("SQLite statements") struct SQLiteStatementTests {
  static let values: [SQLValue] = [
    .null, .integer(0), .integer(.min), .integer(.max), .real(0), .real(-1.5), .real(.infinity),
    .real(.leastNonzeroMagnitude), .text(""), .text("a"), .text("fifteen bytes.."),
    .text("a longer text than that"),
    .text("žluťoučký 犬 🐕"), .text(String(repeating: "x", count: 2047)),
    .text(String(repeating: "é", count: 100_000)), .bytes(ByteBuffer()), .bytes(ByteBuffer([0])),
    .bytes(ByteBuffer(0...255)), .bytes(ByteBuffer(repeatElement(7, count: 300_000))),
  ]

  @Test(arguments: values)
  func roundTrip(_ value: SQLValue) throws {
    let writer = try SQLiteFixture().writer()
    #expect(try writer.rows("SELECT ?1", [value]) == [[value]])
    try writer.run(script: "CREATE TABLE t (a ANY) STRICT")
    try writer.statement("INSERT INTO t VALUES (?1)").execute([value])
    #expect(try writer.rows("SELECT a FROM t") == [[value]])
  }

  @Test func bindsManyValues() throws {
    let writer = try SQLiteFixture().writer()
    let placeholders = Self.values.indices.map { "?\($0 + 1)" }.joined(separator: ", ")
    #expect(try writer.rows("SELECT \(placeholders)", Self.values) == [Self.values])
    // The second run uses only its own values.
    let reversed = Array(Self.values.reversed())
    #expect(try writer.rows("SELECT \(placeholders)", reversed) == [reversed])
  }

  @Test func bindsSwiftTypes() throws {
    let writer = try SQLiteFixture().writer()
    let id = UUID(high: 0x0123_4567_89ab_cdef, low: 0xfedc_ba98_7654_3210)
    let long = String(repeating: "long ", count: 1000)
    let bytes = ByteBuffer(repeatElement(9, count: 5000))
    var found: [SQLValue] = []
    try writer.statement("SELECT ?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8").query(
      7, "text", id, Int?.none, true, long, bytes, 2.5
    ) { row throws(DatabaseError) in
      found = try row.values()
      #expect(row.count == 8)
    }
    let expected: [SQLValue] = [
      .integer(7), .text("text"), id.sqlValue, .null, .integer(1), .text(long), .bytes(bytes), .real(2.5),
    ]
    #expect(found == expected)
  }

  @Test func preventsInjection() throws {
    let writer = try SQLiteFixture().writer(withItems: 2)
    let text = "'); DROP TABLE items; --"
    try writer.statement("INSERT INTO items VALUES (?1, ?2)").execute(9, text)
    #expect(try writer.rows("SELECT name FROM items WHERE id = 9") == [[.text(text)]])
  }

  /// SQL, its parameters, and the expected error.
  static let refusals: [(String, [SQLValue], String)] = [
    ("SELECT ?1", [.text("a\0b")], "zeroInText"),
    ("SELECT ?1", [.text("\0")], "zeroInText"),
    ("SELECT 1\0, 2", [], "zeroInText"),
    ("SELECT ?1", [.real(.nan)], "statement"),
    ("SELECT ?1", [], "statement"),
    ("SELECT ?1", [.null, .null], "statement"),
    ("SELECT 1", [.null], "statement"),
    ("SELEC 1", [], "statement"),
    ("", [], "statement"),
    (" -- nothing\n", [], "statement"),
    ("SELECT 1; SELECT 2", [], "statement"),
    ("SELECT nothing FROM items", [], "statement"),
    ("SELECT abs(?1)", [.integer(.min)], "statement"),
    ("INSERT INTO items VALUES (0, 'again')", [], "constraint"),
    ("INSERT INTO items VALUES (9, NULL)", [], "constraint"),
    ("INSERT INTO items VALUES (9, x'00')", [], "constraint"),
    ("SELECT CAST(x'c3' AS TEXT)", [], "column"),
  ]

  @Test(arguments: refusals)
  func rejectsInvalidStatements(_ sql: String, _ parameters: [SQLValue], _ expected: String) throws {
    let writer = try SQLiteFixture().writer(withItems: 1)
    for _ in 0..<2 { #expect(errorName { _ = try writer.rows(sql, parameters) } == expected) }
    #expect(try writer.count("items") == 1)
  }

  @Test func allowsTrailingBlanksSemicolonAndComments() throws {
    let writer = try SQLiteFixture().writer()
    #expect(try writer.rows("SELECT 1 ; -- one\n /* and only */ ;\n") == [[.integer(1)]])
  }

  @Test func errorQuotesStatementOnOneLine() throws {
    let writer = try SQLiteFixture().writer()
    do {
      try writer.statement(dynamic: "SELECT\n   what\n\tFROM nowhere").execute()
      Issue.record("it ran")
    } catch {
      guard case .statement("SELECT what FROM nowhere", let reason) = error else {
        Issue.record("\(error)")
        return
      }
      #expect(reason.contains("no such table: nowhere"))
    }
    for padding in 0..<4 {
      let sql = String(repeating: "x", count: padding) + String(repeating: "犬", count: 300)
      let quoted = DatabaseError.quoted(sql)
      #expect(quoted.utf8.count <= 200 && quoted.utf8.count > 190)
      #expect(quoted.hasSuffix("犬…") && !quoted.contains("\u{fffd}"))
    }
    #expect(DatabaseError.quoted(String(repeating: "x", count: 200)).utf8.count == 200)
  }

  @Test func executeReturnsChangedRowCount() throws {
    let writer = try SQLiteFixture().writer(withItems: 10)
    #expect(try writer.statement("UPDATE items SET name = 'x' WHERE id < ?1").execute(4) == 4)
    #expect(try writer.statement("UPDATE items SET name = 'x' WHERE id > ?1").execute(100) == 0)
    #expect(try writer.statement("DELETE FROM items WHERE id < ?1").execute(3) == 3)
    #expect(try writer.statement("SELECT id FROM items").execute() == 0)
    #expect(try writer.statement("CREATE TABLE other (id INTEGER PRIMARY KEY, a TEXT)").execute() == 0)
    #expect(try writer.statement("INSERT INTO other (a) VALUES (?1) RETURNING id").execute("a") == 1)
  }

  @Test func rejectsReentrantRun() throws {
    let writer = try SQLiteFixture().writer(withItems: 3)
    let statement = try writer.statement("SELECT id FROM items")
    var refused = 0
    try statement.query([]) { _ throws(DatabaseError) in
      if errorName(of: { try statement.execute() }) == "statement" { refused += 1 }
    }
    #expect(refused == 3)
    #expect(try writer.rows("SELECT id FROM items").count == 3)
  }

  @Test func throwingRowHandlerEndsRun() throws {
    let writer = try SQLiteFixture().writer(withItems: 3)
    let statement = try writer.statement("SELECT id FROM items")
    var seen = 0
    #expect(
      errorName {
        try statement.query([]) { _ throws(DatabaseError) in
          seen += 1
          throw .cancelled
        }
      } == "cancelled")
    #expect(seen == 1)
    #expect(try writer.rows("SELECT id FROM items").count == 3)
    try writer.run(script: "DROP TABLE items")
  }

  @Test func bindsAndStepsManually() throws {
    let writer = try SQLiteFixture().writer()
    let statement = try writer.statement("SELECT ?1 UNION ALL SELECT ?2")
    let parameters: [SQLValue] = [.text("one"), .bytes(ByteBuffer(repeatElement(1, count: 9000)))]
    defer { withExtendedLifetime(parameters) {} }
    try statement.bind(parameters)
    #expect(try statement.step())
    #expect(try statement.column(0) == .text("one"))
    #expect(try statement.step())
    #expect(try statement.column(0) == .bytes(ByteBuffer(repeatElement(1, count: 9000))))
    #expect(try !statement.step())
    statement.reset()
  }

  @Test func scriptErrorNamesFailedStatement() throws {
    let writer = try SQLiteFixture().writer()
    try writer.run(script: "-- nothing\n")
    try writer.run(script: "")
    do {
      try writer.run(
        script: """
          CREATE TABLE a (id INTEGER PRIMARY KEY) STRICT; -- first
          INSERT INTO a VALUES (1); INSERT INTO a
            VALUES (1);
          CREATE TABLE b (id INTEGER PRIMARY KEY);
          """)
      Issue.record("it ran")
    } catch {
      #expect(
        error == .constraint(sql: "INSERT INTO a VALUES (1);", reason: "UNIQUE constraint failed: a.id"))
    }
    #expect(try writer.rows("SELECT name FROM sqlite_schema") == [[.text("a")]])
    #expect(errorName { try writer.run(script: "SELECT 1;\0 SELECT 2") } == "zeroInText")
  }

  @Test func statementSeesSchemaChange() throws {
    let writer = try SQLiteFixture().writer(withItems: 1)
    #expect(try writer.rows("SELECT * FROM items")[0].count == 2)
    try writer.run(script: "ALTER TABLE items ADD COLUMN more TEXT")
    #expect(try writer.rows("SELECT * FROM items")[0].count == 3)
  }
}

@Suite("SQLite result codes") struct SQLiteCodeTests {
  @Test(
    arguments: [
      // SQLITE_ERROR, NOMEM, FULL, IOERR_NOMEM, CONSTRAINT_UNIQUE, BUSY_SNAPSHOT
      (1, true), (7, false), (13, false), (10 | 12 << 8, false), (19 | 8 << 8, true), (5 | 2 << 8, false),
    ] as [(Int32, Bool)])
  func distinguishesFaultsOfRequest(_ code: Int32, _ isFaultOfRequest: Bool) {
    let error = DatabaseError(sqliteCode: code, message: "s", systemError: 0, target: "t", sql: "q")
    #expect(error.isFaultOfRequest == isFaultOfRequest, "\(error)")
  }
}

@Suite("Cache of prepared SQLite statements") struct SQLiteStatementCacheTests {
  @Test func preparesEachStatementOnce() throws {
    let writer = try SQLiteFixture().writer()
    let literals = try (0..<3).map { _ in try writer.statement("SELECT 1") }
    #expect(literals.allSatisfy { $0 === literals[0] })
    let texts = try (0..<3).map { _ in try writer.statement(dynamic: "SELECT " + "2") }
    #expect(texts.allSatisfy { $0 === texts[0] })
    #expect(writer.statementCount == 2)
  }

  @Test func evictsLeastRecentlyUsed() throws {
    let writer = try SQLiteFixture().writer { $0.statementsMaximum = 4 }
    let first = try writer.statement("SELECT 'first'")
    let second = try writer.statement("SELECT 'second'")
    for number in 0..<10 {
      #expect(try writer.statement("SELECT 'first'") === first)
      _ = try writer.statement(dynamic: "SELECT \(number)")
      #expect(writer.statementCount <= 4)
    }
    #expect(try writer.statement("SELECT 'second'") !== second)
    #expect(try second.execute() == 0)
  }

  @Test func keepsRunningStatement() throws {
    let writer = try SQLiteFixture().writer { $0.statementsMaximum = 2 }
    try writer.run(script: "CREATE TABLE t (a INTEGER); INSERT INTO t VALUES (1), (2), (3)")
    let outer = try writer.statement("SELECT a FROM t")
    var seen = 0
    try outer.query([]) { _ throws(DatabaseError) in
      seen += 1
      for number in 0..<5 { try writer.statement(dynamic: "SELECT \(number)").execute() }
      let again = try writer.statement("SELECT a FROM t")
      #expect(again === outer)
    }
    #expect(seen == 3)
    #expect(writer.statementCount == 2)
  }

  @Test func closeFailsWhileStatementIsHeld() throws {
    let writer = try SQLiteFixture().writer()
    do {
      let held = try writer.statement("SELECT 'held'")
      #expect(errorName { try writer.close() } == "statement")
      try held.execute()
    }
    try writer.close()
    try writer.close()
    #expect(errorName { _ = try writer.statement("SELECT 1") } == "closed")
    #expect(errorName { try writer.begin(.read) } == "closed")
  }
}
