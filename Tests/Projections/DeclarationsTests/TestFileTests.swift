import Core
import Database
import Declarations
import EventLog
import Testing

@Suite struct TestFileTests {
  private func parse(_ text: String) throws -> TestFile {
    try TestFile(text, of: declare(shop + "-- @from cluster protobuf\n-- @from notes typed by field kind"))
  }

  @Test func readsEachPartOfAnEvent() throws {
    let file = try parse(
      """
      -- @test events
      -- @given 1970-01-01T00:01:00Z "a type" key '{"id":1}' header tenant t-1 {"a": "}\\"",
      --"b": 2}
      -- @given from notes value plain words
      -- @given key k null
      """)
    let events = file.tests[0].events.map { event in
      let record = event.record.record
      let parts = ([record.key, record.value] + record.headers.map(\.value)).map {
        $0.flatMap { String(validating: $0) } ?? "nil"
      }
      return "\(event.topic)@\(event.record.offset) \(event.record.timestamp) \(parts.joined(separator: "/"))"
    }
    let expected = [
      #"orders@0 60000 {"id":1}/{"a": "}\"",\#n  "b": 2}/a type/t-1"#, "notes@0 61000 nil/plain words",
      "orders@1 62000 k/nil",
    ]
    #expect(events == expected)
  }

  static let mistakes: [(String, String)] = [
    ("", "no test"), ("select 1;", "begin with a test"), ("-- @test", "no name"),
    ("-- @test a\n-- @givn {}", "@given?"),
    ("-- @test a\n-- @rejects", "must follow"), ("-- @test a\n-- @given Placed", "expected the value"),
    ("-- @test a\n-- @given 10:00 {}", "zone"), ("-- @test a\n-- @given from ordrs {}", "orders?"),
    ("-- @test a\n-- @given A from notes {}", "in a field"),
    ("-- @test a\nselect cent from orders;", "cents?"),
    ("-- @test a\n-- @given varve.cluster.NodeJoined.v1 from cluster {\"nme\": 1}", "name?"),
    ("-- @test a\n-- @given varve.cluster.NodeJoined.v1 from cluster {\"name\": 1}", "not a valid value"),
  ]

  @Test(arguments: mistakes) func reportsAMistake(text: String, words: String) {
    let found = errors { try parse(text) }
    #expect(found.count == 1 && found[0].contains(words), "\(found)")
  }

  static let outcomes: [(text: String, cause: String?, passes: Bool)] = [
    ("", nil, true), ("", "total is missing", false), ("-- @rejects", nil, false),
    ("-- @rejects", "total is missing", true),
    ("-- @rejects total", "total is missing", true), ("-- @rejects id", "total is missing", false),
    ("select id from orders;", nil, false), ("select id from orders;\n-- id\n-- a", nil, false),
    ("select id from orders; -- all\n--id\n-- b  \n-- a\n\n-- A comment.", nil, true),
    ("select id from orders order by id;\n-- id\n-- b\n-- a", nil, false),
  ]

  @Test(arguments: outcomes) func judgesAnOutcome(text: String, cause: String?, passes: Bool) throws {
    let file = try parse("-- @test a\n-- @given {}\n" + text)
    var outcome = TestFile.Outcome()
    outcome.rejections[0] = cause
    outcome.rows = [[[.text("a")], [.text("b")]]]
    #expect(file.failures(of: file.tests[0], outcome).isEmpty == passes)
  }

  @Test(arguments: ["\n", "\r\n"]) func writtenRowsAreReadBackAndDistinct(lineBreak: String) throws {
    let values =
      [SQLValue.null]
      + ["NULL", "", " ", "a|b", "a\nb", "@test", "\"\"", "名 ", "|\u{301}"].map(SQLValue.text)
    var outcome = TestFile.Outcome()
    outcome.rows = [values.map { [$0, $0] }, []]
    let before = [
      "-- @test a", "select id, customer from orders; select id from orders;", "-- old", "", "-- Kept.",
    ]
    let file = try parse(parse(before.joined(separator: lineBreak)).text(expecting: [outcome]))
    #expect(file.tests.map(\.queries.count) == [2] && file.failures(of: file.tests[0], outcome) == [])
    #expect(file.text.hasSuffix([";", "-- id", "", "-- Kept."].joined(separator: lineBreak)))
    #expect(Set(values.map { $0.cell(as: .text) }).count == values.count)
  }
}
