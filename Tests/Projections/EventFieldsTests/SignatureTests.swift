import Database
import EventFields
import EventLog
import Testing

struct SignatureTests {
  private func selector(_ text: String, from topic: String = "t") throws(SourceError) -> EventSelector {
    try EventSelector(
      parsing: text, inputs: [try EventInput(parsing: topic, schemas: .builtIn)], schemas: .builtIn)
  }

  @Test func layoutDoesNotChangeTheCanonicalForm() throws {
    let parsed = try selector(
      "\"A\",B FROM t(\r\n--  id TEXT as id,\n-- l[*].\"n\" Decimal( 9 , 2 ) rounded default 1 AS m\n-- )")
    #expect(parsed.description == "A, B from t (id text, l[*].n numeric(9,2) rounded default '1' as m)")
  }

  /// The arguments of `@from` and of `@on`, with `^` at the mistake, and a part of the message or the hint.
  static let mistakes: [(String, String, String)] = [
    ("t ^avro", "*", "use one of json"),
    ("^t captured", "*", "use one of canal"),
    ("t^, u", "*", "separate @from"),
    ("t protobuf ^shop.Order", "*", "projections.descriptors"),
    ("t text typed by field ^a", "*", "needs the format json"),
    ("t typed by field ^a[*]", "*", "single field"),
    ("orders", "A from ^order", "did you mean orders?"),
    ("t", "A, ^null", "separate @on"),
    ("t", "A ^B", "end of the directive"),
    ("t", "A (^id)", "needs a type"),
    ("t", "A (id ^integr)", "did you mean integer?"),
    ("t", "A (id text^", "closing parenthesis"),
    ("t", "A (n ^numeric(19,2))", "1 to 18"),
    ("t", "A (n integer default ^1.5)", "the default is not an integer"),
    ("t", "A (id text, ^a.id text)", "two fields are named id"),
    ("t", "A (a[*] text, ^b[*] text)", "different arrays"),
    ("t", "A (a[^99999999999999999999] text)", "expected an index"),
    ("t", "A (a[*] text, ^_name)", "no wildcard"),
    ("t", "A (^_rev text)", #"write "_rev""#),
    ("t", #"A (^"x""; drop table y; --" text)"#, "cannot be the name"),
    ("t", #"A (^"x text)"#, "closing"),
    ("t", "null (^id text)", "no value"),
    ("t bytes", "* (^id text)", "no members"),
    ("t protobuf", "^NodeJoined", "did you mean varve.cluster.NodeJoined.v1?"),
    ("t protobuf", "varve.cluster.NodeJoined.v1 (^nodeId)", "did you mean node_id?"),
    ("t protobuf", "varve.files.StripesMoved.v1 (^stripes.index)", "write stripes[*]"),
  ]

  @Test(arguments: mistakes)
  func explainsMistakes(topic: String, handler: String, explanation: String) throws {
    let error = try #require(throws: SourceError.self) {
      try selector(handler.filter { $0 != "^" }, from: topic.filter { $0 != "^" })
    }
    #expect(error.offset == (topic.contains("^") ? topic : handler).prefix { $0 != "^" }.count)
    #expect("\(error.message) \(error.hint ?? "")".contains(explanation))
  }

  @Test func convertsTheArgumentsOfAQuery() throws {
    let signature = try Signature(
      parsingQuery: "(since timestamptz as start, open boolean default true, id blob optional)")
    let expected: [String: SQLValue] = ["start": .integer(60_000), "open": .integer(1), "id": .null]
    #expect(try signature.values(of: ["since": "1970-01-01T00:01Z"]) == expected)
    for arguments in [[:], ["since": "soon"], ["since": "0", "start": "0"]] {
      #expect(throws: FieldError.self) { try signature.values(of: arguments) }
    }
    for text in ["(a.b text)", "(_time integer)", "(a text as _caller)"] {
      #expect(throws: SourceError.self) { try Signature(parsingQuery: text) }
    }
  }

  @Test func aSampleSuggestsASignatureThatAcceptsItsEvents() throws {
    let events = [
      event(
        #"{"type":"A","_id":"1","total":12,"by":{"firstName":"x"},"at":"2026-01-01T00:00Z","l":[{"n":1}],"v":1}"#,
        key: "1"),
      event(
        #"{"type":"A","_id":"2","total":1.5,"by":null,"at":"2026-01-01T00:00Z","l":[],"v":{}}"#, key: "2"),
    ]
    let records = events + [event(nil), event("{")]
    let input = EventSample.guessInput(try TopicName("t"), from: records, schemas: .builtIn)
    let sample = EventSample(records, of: input, schemas: .builtIn)
    let fields = sample.types.flatMap(\.fields)
    let signature = fields.map(\.field.description).joined(separator: ", ")
    #expect("\(input) \(sample.tombstones) \(sample.unreadable)" == "t typed by field type 1 1")
    #expect(
      signature
        == #""_id" text as id, total numeric(18,2), by.firstName text optional as by_first_name, at timestamptz, l[*].n integer, v json"#
    )
    #expect(fields.filter { $0.isUnique && $0.isRecordKey }.map(\.field.name) == ["id"])
    #expect(
      try events.map { try decode($0, "A (\(signature))", from: ["\(input)"]) } == [
        "'1' 1200 'x' 1767225600000 1 '1'", "",
      ])
  }
}
