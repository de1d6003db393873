import Core
import Runtime
import TestKit
import Testing

@testable import Database

/// The statements are written by hand, so that the stores' own fences are tested without the checker.
@Suite struct CheckedStatementTests {
  enum Kind: CaseIterable { case memory, sqlite, postgres }

  /// Its key is not its first column, and a real precedes an integer: SQLite confuses the types of such columns.
  private static let items = Relation(
    "items",
    columns: [
      .init("weight", .real), .init("name", .text), .init("id", .integer),
      .init("data", .blob, isNullable: true),
    ], key: ["id"])
  private static let numbers =
    "WITH RECURSIVE varve_with_1 (n) AS (SELECT CAST(1 AS bigint) UNION ALL SELECT n + 1 FROM varve_with_1)"
  private static let insert = statement("INSERT INTO items VALUES (2, 'a', ?1, NULL)", .insert)

  private static func sql(_ text: String) -> DialectSQL {
    DialectSQL(sqlite: text, postgres: text.replacing("?", with: "$").replacing("varve_integer", with: ""))
  }

  private static func statement(
    _ text: String, _ kind: CheckedStatement.Write.Kind? = nil, reads: Set<String> = ["items"]
  ) -> CheckedStatement {
    CheckedStatement(
      sql(text), reads: reads, write: kind.map { .init($0, "items", updatedColumns: ["name"]) })
  }

  private func withStore(_ kind: Kind, _ body: @escaping @Sendable (Store) async throws -> Void) async throws
  {
    let folder = try TemporaryFolder()
    defer { withExtendedLifetime(folder) {} }
    try await withLoops { group in
      let loop = group.next()
      let store: Store
      switch kind {
      case .memory: store = try await Store.openInMemory(on: loop)
      case .sqlite: store = try await Store.openSQLite(folder.path("tables"), on: loop)
      case .postgres:
        var settings = try PostgresSettings(PostgresServer.shared.get().address())
        settings.schema = "checked_\(UInt64.random(in: 0 ... .max))"
        store = try await Store.openPostgres(settings, on: loop)
      }
      do {
        try await loop.run {
          try await store.write { tables throws(DatabaseError) in
            try tables.writer.write(
              "CREATE TABLE items (weight REAL, name TEXT, id INTEGER PRIMARY KEY, data BLOB) STRICT, WITHOUT ROWID"
            )
            try tables.writer.write("CREATE TABLE users (name TEXT PRIMARY KEY, secret TEXT)")
          }
          try await body(store)
        }
      } catch {
        Issue.record(error)
      }
      try await store.close()
    }
  }

  /// Each event is a list of statements with their one parameter. Returns the error, if any.
  private func apply(_ events: [[(Int, Int64)]], _ writer: EventWriter, _ store: Store) async
    -> DatabaseError?
  {
    do {
      try await store.write { tables throws(DatabaseError) in
        try await writer.write(to: tables) { () throws(DatabaseError) in
          for (event, runs) in events.enumerated() {
            writer.beginEvent(event)
            for (statement, value) in runs {
              try writer.run(statement) { $0.add(value) }
              if writer.isFull { try await tables.flushIfFull() }
            }
          }
        }
      }
      return nil
    } catch {
      return error
    }
  }

  private func query(
    _ text: String, _ store: Store, reads: Set<String> = ["items"], timeout: Duration = .seconds(3600)
  ) async -> Result<[[SQLValue]], DatabaseError> {
    do {
      return .success(
        try await store.read { tables throws(DatabaseError) in
          try await tables.rows(Self.statement(text, reads: reads), timeout: timeout)
        })
    } catch {
      return .failure(error)
    }
  }

  @Test(arguments: Kind.allCases) func changesAreCollectedInKeyOrder(_ kind: Kind) async throws {
    try await withStore(kind) { store in
      let upsert = Self.insert.sql.sqlite + " ON CONFLICT (id) DO "
      let writer = EventWriter(
        [
          Self.statement(upsert + "NOTHING", .insert),
          Self.statement(upsert + "UPDATE SET name = 'b'", .insert),
          Self.statement("UPDATE items SET name = '' WHERE id + 0 > ?1", .update),
          Self.statement("DELETE FROM items WHERE id + 0 > ?1", .delete),
        ], observing: [Self.items])
      let big = Int64.max - 1
      let error = await apply(
        [[(0, big), (0, 1)], [(0, 1)], [(1, 1)], [(2, big), (2, 0)], [(3, 0)]], writer, store)
      let expected = [
        (0, "a", big), (0, "a", 1), (2, "b", 1), (3, "", 1), (3, "", big), (4, "", 1), (4, "", big),
      ]
      let changes = expected.map {
        RowChange(table: "items", row: [.real(2), .text($1), .integer($2), .null], isDeletion: $0 == 4)
      }
      #expect(error == nil)
      #expect(writer.changes.map(\.change) == changes)
      #expect(writer.changes.map(\.event) == expected.map(\.0))
      #expect([writer.changedRows, writer.unmatchedUpdates] == [7, 1])
    }
  }

  @Test(arguments: [Kind.sqlite, .postgres]) func aRejectionNamesItsEvent(_ kind: Kind) async throws {
    try await withStore(kind) { store in
      var limits = WriteLimits()
      limits.rowsPerEventMaximum = 2
      let writer = EventWriter(
        [
          Self.insert,
          Self.statement("INSERT INTO items (id) VALUES (varve_integer(?1 + 10 - 1000000))", .insert),
          Self.statement("DELETE FROM items WHERE id = abs(?1)", .delete),
        ], limits: limits)
      let cases: [(Int, [(Int, Int64)], Rejection)] = [
        (1200, [(0, 7)], .constraint), (0, [(1, .max)], .overflow), (3, [(2, .min)], .overflow),
        (1500, [(0, -1), (0, -2), (2, 5)], .tooManyRows),
      ]
      for (place, event, rejection) in cases {
        var events = (0..<Int64(1500)).map { [(0, $0)] }
        events.insert(event, at: place)
        let error = await apply(events, writer, store)
        #expect(error == .rejected(rejection) && writer.failedEvent == place)
      }
      #expect(await query("SELECT id FROM items", store) == .success([]))
    }
  }

  @Test(arguments: [Kind.sqlite, .postgres]) func timeAndSizeAreLimited(_ kind: Kind) async throws {
    try await withStore(kind) { store in
      var brief = WriteLimits()
      var small = WriteLimits()
      brief.statementTimeout = .milliseconds(50)
      small.sizeBytesMaximum = 100 << 10
      small.statementTimeout = .seconds(3600)
      let endless = "\(Self.numbers) SELECT count(*) FROM varve_with_1"
      let timeout = DatabaseError.exceeded(.time(brief.statementTimeout))
      #expect(await query(endless, store, timeout: brief.statementTimeout) == .failure(timeout))
      let slow = Self.statement("INSERT INTO items (id) \(endless) WHERE n > ?1", .insert)
      #expect(await apply([[(0, 1)]], EventWriter([slow], limits: brief), store) == timeout)
      let fill = Self.statement(
        "INSERT INTO items (id) \(Self.numbers) SELECT n FROM varve_with_1 LIMIT ?1", .insert)
      let error = await apply([[(0, 20_000)]], EventWriter([fill], limits: small), store)
      #expect(error == .exceeded(.size(bytes: 100 << 10)))
      // The limits do not outlast the writer's transaction.
      let sizes = try await store.write { tables throws(DatabaseError) in
        try tables.writer.write(fill.sql, [.integer(20_000)])
        return try await tables.reader.tableSizes()
      }
      #expect(sizes["items", default: 0] > 100 << 10)
    }
  }

  @Test(arguments: [Kind.sqlite, .postgres]) func anEndlessQueryCanBeLeftOrCancelled(_ kind: Kind)
    async throws
  {
    try await withStore(kind) { store in
      let all = "\(Self.numbers) SELECT n FROM varve_with_1"
      let rows = try await store.read { tables throws(DatabaseError) in
        var rows: [[SQLValue]] = []
        try await tables.stream(Self.statement(all), timeout: .seconds(3600)) {
          rows += $0
          return rows.count < 5000
        }
        return rows
      }
      #expect(rows.prefix(5000).elementsEqual((1...5000).map { [.integer($0)] }))

      let hasRows = LockedValue(false)
      let task = Task {
        try await store.read { tables throws(DatabaseError) in
          try await tables.stream(Self.statement(all + " WHERE n < 5000"), timeout: .seconds(3600)) { _ in
            hasRows.withLock { $0 = true }
            return true
          }
        }
      }
      try await waitUntil { hasRows.withLock { $0 } }
      task.cancel()
      await #expect(throws: DatabaseError.cancelled) { try await task.value }
      #expect(await query("SELECT id FROM items", store) == .success([]))
    }
  }

  @Test(arguments: [Kind.memory, .postgres]) func queriesAgree(_ kind: Kind) async throws {
    try await withStore(kind) { store in
      let cases: [(String, SQLValue)] = [
        ("'\u{e9}'", .text("\u{e9}")), ("'e\u{301}'", .text("e\u{301}")), ("-12345.0006", .real(-12345.0006)),
        ("0.00001", .real(0.00001)), ("replace('aaa-aa', 'aa', 'ü')", .text("üa-ü")),
        ("replace('a', 'a', '')", .text("")),
        ("replace('a', '', 'b')", .text("a")), ("replace('a', '', NULL)", .null),
        ("instr('äöü', 'ü')", .integer(3)),
        ("instr('', '')", .integer(1)), ("instr('', 'a')", .integer(0)),
        ("trim('äaöbä', 'aä')", .text("öb")), ("ltrim('aba', 'a')", .text("ba")),
        ("rtrim('äöä', 'ä')", .text("äö")),
        ("trim('aa', 'a')", .text("")), ("trim('', 'a')", .text("")), ("trim('a', '')", .text("a")),
        ("trim('a', NULL)", .null),
      ]
      for (text, value) in cases {
        let text = kind == .postgres ? text.replacing("instr", with: "strpos") : text
        #expect(await query("SELECT \(text)", store) == .success([[value]]), "\(text)")
      }
      for (condition, expected) in [("id = 1", []), ("name = 'a'", ["items"])] {
        let scans = try await store.read { tables throws(DatabaseError) in
          try await tables.fullScans(of: Self.statement("DELETE FROM items WHERE \(condition)", .delete))
        }
        #expect(scans == expected)
      }
    }
  }

  @Test func sqliteAllowsOnlyWhatAStatementLists() async throws {
    try await withStore(.memory) { store in
      try await store.replaceViews(
        [("names", "SELECT printf('%s', name) FROM users"), ("people", "SELECT name FROM names")].map {
          Relation($0, columns: [.init("name", .text)], key: [], query: Self.sql($1))
        })
      for text in ["SELECT name FROM people", "SELECT 1 FROM people"] {
        #expect(await query(text, store, reads: ["people"]) == .success([]))
      }
      // The cache must not answer for a statement with fewer rights.
      _ = try await query("SELECT name FROM users", store, reads: ["users"]).get()
      for text in [
        "SELECT name FROM users", "WITH names AS (SELECT secret FROM users) SELECT * FROM names",
        "SELECT count(*) FROM items", "SELECT sql FROM sqlite_schema", "SELECT * FROM pragma_table_list",
        "ATTACH ':memory:' AS other", "PRAGMA query_only = ON", "VACUUM INTO 'copy'", "COMMIT",
        "DROP TABLE users",
        "SELECT load_extension('x')", "CREATE VIRTUAL TABLE f USING fts5(a)", "SELECT datetime('now')",
        "SELECT random()", "SELECT printf('a')", "DELETE FROM users", "SELECT 1; DROP TABLE users",
      ] {
        let result = await query(text, store, reads: ["people"])
        #expect("\(result)".contains("authoriz"), "\(text): \(result)")
      }
      for text in [
        "UPDATE items SET id = ?1", "UPDATE users SET name = ?1", "DELETE FROM items WHERE id = ?1",
      ] {
        let error = await apply([[(0, 1)]], EventWriter([Self.statement(text, .update)]), store)
        #expect(error?.description.hasPrefix("not authorized") == true, "\(text)")
      }
    }
  }

  @Test func postgresKeepsAHugeRowToItself() async throws {
    try await withStore(.postgres) { store in
      let query = CheckedStatement(Self.sql("SELECT repeat('a', 40000000)"), columns: [.init("a", .text)])
      await #expect(throws: DatabaseError.exceeded(.memory(bytes: 32 << 20))) {
        try await store.read { tables throws(DatabaseError) in
          try await tables.rows(query, timeout: .seconds(3600)).count
        }
      }
    }
  }

  @Test func sqliteLimitsTheMemoryOfAStatement() async throws {
    try await withStore(.sqlite) { store in
      let doubling = "WITH RECURSIVE t (s) AS (SELECT 'a' UNION ALL SELECT s || s FROM t"
      let long = "(\(doubling) LIMIT 23) SELECT max(s) FROM t)"
      let cases: [(String, Result<[[SQLValue]], DatabaseError>)] = [
        ("\(doubling)) SELECT min(s) FROM t", .failure(.exceeded(.memory(bytes: 32 << 20)))),
        (
          "\(Self.numbers) SELECT \(long) FROM varve_with_1 ORDER BY n",
          .failure(.exceeded(.memory(bytes: 256 << 20)))
        ),
        ("SELECT instr(\(long) || \(long), \(long) || 'b')", .success([[.integer(0)]])),
      ]
      for (text, expected) in cases { #expect(await query(text, store) == expected) }

      // No loop lets SQLite look at the clock between these calls.
      let calls = String(repeating: "WHEN length(s) THEN 1 ", count: 3000)
      let straight = await query(
        "\(doubling) LIMIT 23) SELECT CASE 0 \(calls) END FROM (SELECT max(s) AS s FROM t)", store)
      #expect("\(straight)".contains("of memory"), "a long program gets only short values")

      var running = StatementMemory(of: .client("greedy"))
      _ = try running.extend(byAtLeast: 256 << 20)
      try running.admit(rowOf: 32 << 20)
      func run(_ text: String, for account: String) async throws {
        try await store.read { tables throws(DatabaseError) in
          try await tables.stream(Self.statement(text), timeout: .seconds(3600), for: account) { _ in true }
        }
      }
      for large in ["SELECT length(\(long) || \(long))", "\(doubling) LIMIT 20) SELECT max(s) FROM t"] {
        await #expect(throws: DatabaseError.memoryIsInUse) { try await run(large, for: "greedy") }
        try await run(large, for: "other")
      }
      try await run("SELECT 1", for: "greedy")
      running.release()
      try await run("SELECT \(long)", for: "greedy")
    }
  }
}
