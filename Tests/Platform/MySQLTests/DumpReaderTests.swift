import Core
import Testing

@testable import MySQL

@Suite("SQL dumps") struct DumpReaderTests {
  /// The rows of a dump that is read in blocks of a few bytes.
  private func rows(_ dump: String, block: Int = 7) throws -> [[String?]] {
    var reader = DumpReader(database: "shop", now: "2026-12-24 00:00:00")
    var rest = Array(dump.utf8)[...]
    reader.begin {
      if rest.isEmpty { return nil }
      defer { rest = rest.dropFirst(block) }
      return ByteBuffer(Array(rest.prefix(block)))
    }
    var rows: [[String?]] = []
    while let item = try reader.next() {
      guard case .row(let row, let table) = item else { continue }
      let named = MySQLRow(row.bytes, names: table.columns.map(\.name))
      rows.append(try named.texts())
    }
    return rows
  }

  private static let table = """
    CREATE TABLE `t` (
      `id` int(10) unsigned NOT NULL AUTO_INCREMENT COMMENT 'a, (b) NOT',
      `name` varchar(20) CHARACTER SET utf8 NOT NULL DEFAULT 'it''s',
      `kind` enum('x','y)') NOT NULL,
      `note` text,
      `at` timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP,
      PRIMARY KEY (`id`), KEY `name` (`name`(4))
    ) ENGINE=InnoDB /*!50100 PARTITION BY KEY () */;

    """

  static let dumps: [(name: String, statements: String, rows: [[String?]])] = [
    (
      "all columns", "INSERT INTO `t` VALUES (1,'a','x',NULL,'2000-01-01 00:00:00'),(2,'','y)','','');",
      [["1", "a", "x", nil, "2000-01-01 00:00:00"], ["2", "", "y)", "", ""]]
    ),
    (
      "columns that are left out", "insert into shop.t (kind, id) values ('y)', 7);",
      [["7", "it's", "y)", nil, "2026-12-24 00:00:00"]]
    ),
    (
      "counted rows", "INSERT INTO t (note) VALUES ('a'), ('b')",
      [["1", "it's", "x", "a", "2026-12-24 00:00:00"], ["2", "it's", "x", "b", "2026-12-24 00:00:00"]]
    ),
    (
      "escapes", #"INSERT INTO t (id, name, note) VALUES (1, 'a\'b''c\\d\n\0', "q\"");"#,
      [["1", "a'b'c\\d\n\0", "x", "q\"", "2026-12-24 00:00:00"]]
    ),
    (
      "literals",
      "INSERT INTO t (id, name, note) VALUES (0x31, _binary 'a', x'6162'), (-5, 1.5e-7, DEFAULT), (TRUE, FALSE, NULL);",
      [
        ["1", "a", "x", "ab", "2026-12-24 00:00:00"], ["-5", "1.5e-7", "x", nil, "2026-12-24 00:00:00"],
        ["1", "0", "x", nil, "2026-12-24 00:00:00"],
      ]
    ),
    (
      "comments and other statements",
      "-- INSERT INTO t\n# x\n/* ' */ /*!40000 ALTER TABLE `t` DISABLE KEYS */;\nSET @a = ';'; LOCK TABLES t WRITE;\nINSERT INTO t (id) /*!40101 VALUES */ (1);UNLOCK TABLES;",
      [["1", "it's", "x", nil, "2026-12-24 00:00:00"]]
    ),
    (
      "procedures",
      "DELIMITER ;;\nCREATE TRIGGER a BEFORE INSERT ON t FOR EACH ROW BEGIN INSERT INTO t VALUES (NEW.id); END;;\nDELIMITER ;\nINSERT INTO t (id) VALUES (3);",
      [["3", "it's", "x", nil, "2026-12-24 00:00:00"]]
    ),
    (
      "events, each of which sets the delimiter",
      "DELIMITER ;;\nCREATE EVENT a DO\nINSERT INTO t VALUES (1);;\nDELIMITER ;;\nCREATE EVENT b DO SET @a = delimiter;;\nDELIMITER ;\nDELIMITER ;\nINSERT INTO t (id) VALUES (3);",
      [["3", "it's", "x", nil, "2026-12-24 00:00:00"]]
    ),
    (
      "a byte order mark, the sandbox line and a view",
      "/*M!999999\\- enable the sandbox mode */ \n/*!50001 CREATE VIEW v AS SELECT\nREPLACE(a, 'b', 'c') */;\u{feff}INSERT INTO t (id) VALUES (3);",
      [["3", "it's", "x", nil, "2026-12-24 00:00:00"]]
    ),
  ]

  @Test("Rows have the values of all columns", arguments: dumps)
  func contents(_ dump: (name: String, statements: String, rows: [[String?]])) throws {
    #expect(try rows(Self.table + dump.statements) == dump.rows, "\(dump.name)")
  }

  static let malformed: [(String, DumpError)] = [
    (
      "INSERT INTO t VALUES (1);",
      DumpError(line: 9, reason: "a row of t has not the 5 values of its columns")
    ),
    (
      "INSERT INTO t (id) VALUES (1,2);",
      DumpError(line: 9, reason: "a row of t has not the 1 values of its columns")
    ),
    ("INSERT INTO t (x) VALUES (1);", DumpError(line: 9, reason: "the table t has no column x")),
    (
      "\nINSERT INTO t (id) VALUES (NOW());",
      DumpError(line: 10, reason: "NOW that is neither a text, a number nor NULL in a row of t")
    ),
    ("INSERT INTO t (id) VALUES ('a", DumpError(line: 9, reason: "a text without an end")),
    ("INSERT INTO t (id) VALUES (0x123);", DumpError(line: 9, reason: "a malformed hexadecimal value")),
    ("INSERT INTO t (id) VALUES (1) x", DumpError(line: 9, reason: "unexpected text after a row of t")),
    ("INSERT INTO t SELECT 1;", DumpError(line: 9, reason: "an INSERT without VALUES")),
    (
      "INSERT INTO u VALUES (1);",
      DumpError(
        line: 9,
        reason: "rows of shop.u, whose CREATE TABLE is missing: dump the tables with their definitions")
    ),
    ("CREATE TABLE `u` (`a` int", DumpError(line: 9, reason: "the dump ends within the table u")),
    ("CREATE TABLE `u` (`a`);", DumpError(line: 9, reason: "the column a has no type")),
  ]

  @Test(
    "Damage before rows is an error, and does not hide them",
    arguments: [
      ("mysqldump: [Warning] Using a password\n", 9, "text that is not a statement of a dump"),
      ("INSERU INTO t (id) VALUES (1);\n", 9, "text that is not a statement of a dump"),
      ("LOCK TABLES t WRITE:\n", 10, "the statement before this line lacks its semicolon"),
      ("USE shop\n", 10, "the statement before this line lacks its semicolon"),
      ("CREATE TABLE u (a int) ENGINE=InnoDB:\n", 10, "the statement before this line lacks its semicolon"),
      ("DROP TABLE u:\nCREATE TABLE u (a int);\n", 10, "the statement before this line lacks its semicolon"),
      ("DELIMITER ;;\nDELIMITER :\n", 9, "a DELIMITER that is not set back to the semicolon"),
      ("/* a\n", 9, "a comment without an end"),
      ("/*!40000 SET @a = 1;\n", 9, "a comment without an end"),
    ])
  func damage(_ damage: (text: String, line: Int, reason: String)) {
    #expect(throws: DumpError(line: damage.line, reason: damage.reason)) {
      try rows(Self.table + damage.text + "INSERT INTO t (id) VALUES (2);\n")
    }
  }

  @Test(
    "A zero byte is an error wherever it is",
    arguments: [
      "\n\0", "\nLOCK TABLES t\0", "\n-- a\0", "\n# a\0", "/* a\n\0 */", "SET @a = '\n\0';",
      "DROP TABLE\n`\0`;",
      "INSERT INTO t (note) VALUES ('\\\n\\\0');", "DELIMITER ;;\n\0\nDELIMITER ;\n",
    ], [1, 7, 4096])
  func zeros(_ damage: String, block: Int) {
    let error = #expect(throws: DumpError.self) { try rows(Self.table + damage, block: block) }
    #expect(error?.description.hasPrefix("line 10: a zero byte") == true)
  }

  @Test("Errors name the line", arguments: malformed)
  func errors(_ statement: String, _ error: DumpError) {
    #expect(throws: error) { try rows(Self.table + statement) }
  }

  @Test(
    "A text column has its length, and its own character set or that of the table",
    arguments: [
      ("varchar(30)", "", "30 utf8mb4"), ("char", "ENGINE=MyISAM DEFAULT CHARSET=utf8", "1 utf8"),
      ("text", "DEFAULT CHARACTER SET = latin1 COMMENT='CHARSET x'", "0 latin1"),
      ("varchar(5) CHARACTER SET utf8mb4 DEFAULT NULL", "DEFAULT CHARSET=utf8", "5 utf8mb4"),
      ("varchar(5) COLLATE utf8mb3_bin", "DEFAULT CHARSET=latin1", "5 utf8mb3"),
      ("int(10)", "DEFAULT CHARSET=utf8", "0 "),
    ])
  func limits(_ definition: String, _ options: String, _ expected: String) throws {
    var reader = DumpReader(database: "shop", now: "")
    var text: ByteBuffer? = ByteBuffer("CREATE TABLE t (`a` \(definition)) \(options);")
    reader.begin { text.take() }
    var columns: [MySQLColumn] = []
    if case .table(let table)? = try reader.next() { columns = table.columns }
    #expect(columns.map { "\($0.length) \($0.characterSet)" } == [expected])
  }

  @Test("The key is the primary key, or a unique key without NULL")
  func keys() throws {
    func key(_ keys: String) throws -> [String] {
      var reader = DumpReader(database: "shop", now: "")
      var text: ByteBuffer? = ByteBuffer(
        "CREATE TABLE t (`a` int NOT NULL, `b` int NOT NULL, `c` int, \(keys));")
      reader.begin { text.take() }
      guard case .table(let table)? = try reader.next() else { return [] }
      return table.columns.filter { $0.keyPosition > 0 }.sorted { $0.keyPosition < $1.keyPosition }.map(
        \.name)
    }
    #expect(try key("UNIQUE KEY `u` (`a`), PRIMARY KEY (`b`,`a`)") == ["b", "a"])
    #expect(try key("UNIQUE KEY `u` (`c`), UNIQUE KEY `v` (`b`)") == ["b"])
    #expect(try key("KEY `u` (`a`)") == [])
    #expect(try key("UNIQUE KEY u (a), PRIMARY KEY (b(10), a)") == ["b", "a"])
  }
}
