import Core
import Database
import EventFields
import EventLog
import Testing

func event(_ value: String?, key: String? = nil, _ headers: KeyValuePairs<String, String> = [:]) -> Record {
  Record(
    key: key.map { ByteBuffer($0) }, value: value.map { ByteBuffer($0) },
    headers: headers.map { RecordHeader(key: $0, value: ByteBuffer($1)) }, timestamp: 86_400_000)
}

func event(bytes: [UInt8], type: String = "") -> Record {
  var record = event(nil, ["ce_type": type])
  record.value = ByteBuffer(bytes)
  return record
}

private func shown(_ value: SQLValue) -> String {
  switch value {
  case .null: "NULL"
  case .integer(let number): "\(number)"
  case .real(let number): "\(number)"
  case .text(let text): "'\(text)'"
  case .bytes(let bytes): "\([UInt8](bytes))"
  }
}

/// The values of each run, or the outcome, or the error. The record is at offset 7 in partition 2 of the first topic.
func decode(_ record: Record, _ handlers: String..., from topics: [String] = ["t"]) throws -> String {
  let inputs = try topics.map { try EventInput(parsing: $0, schemas: .builtIn) }
  let selectors = try handlers.map { try EventSelector(parsing: $0, inputs: inputs, schemas: .builtIn) }
  var decoder = EventDecoder(
    inputs: inputs, handlers: selectors.map { ($0, $0.signature.fields.map(\.name)) }, ignoring: ["Noise"],
    schemas: .builtIn)
  let batch = try RecordBatch(read: [StoredRecord(offset: 7, timestamp: 0, record: record)], before: 8)
  let payload = try batch.payload()
  var records = RecordIterator(batch.header, payload: payload.readable)
  var runs = HandlerRuns()
  while let view = try records.next() {
    do {
      let outcome = try decoder.decode(view, input: 0, partition: 2, into: &runs)
      if outcome != .handled { return "\(outcome) \(decoder.type ?? "-")" }
    } catch {
      #expect(runs.byteCount == 0)
      return "! \(error)"
    }
  }
  return runs.runs.map { run in
    selectors[run.handler].signature.fields.indices.map { shown(runs.values[run.firstValue + $0]) }.joined(
      separator: " ")
  }.joined(separator: "; ")
}

private func check(_ found: String, _ expected: String, at location: SourceLocation = #_sourceLocation) {
  #expect(found == expected, sourceLocation: location)
}

struct EventDecoderTests {
  static let conversions: [(String, [String: String], [String])] = [
    (
      "text", [#""a\né\ud83d\ude00""#: "'a\né😀'", "1.50": "'1.50'", "true": "'true'", #""""#: "''"],
      [#""a\u0000""#, "[]", "{}"]
    ),
    (
      "integer",
      [
        "12.0": "12", "1.2e1": "12", #""-12""#: "-12", "0e999999": "0",
        "9223372036854775807": "9223372036854775807",
        "-9223372036854775808": "-9223372036854775808",
      ],
      [
        "12.5", "9223372036854775808", "-9223372036854775809", #"" 1""#, #""1 ""#, #""""#, "true",
        "1e999999999999",
      ]
    ),
    (
      "numeric(18,2)",
      [
        "0.1": "10", "0.29": "29", #""12.50""#: "1250", "-1e-2": "-1", "1.230000000000000000000000": "123",
        "-9999999999999999.99": "-999999999999999999",
      ],
      [
        #""12,50""#, "1.234", "1e16", "1e999", "1e-999", "92233720368547758.08",
        "1.0000000000000000000000001",
      ]
    ),
    (
      "numeric(18,2) rounded",
      [
        "1.005": "101", "-1.005": "-101", "1.00499999999999999999999999": "100", "0.005": "1", "0.0005": "0",
        "9e-999": "0",
      ],
      ["92233720368547758.075", "9999999999999999.995"]
    ),
    ("real", ["1": "1.0", "-0.0": "0.0", #""2.5e300""#: "2.5e+300"], ["1e999", #""NaN""#]),
    ("boolean", ["true": "1", "false": "0"], ["1", #""true""#]),
    (
      "timestamptz",
      [
        "-5": "-5", #""1970-01-02""#: "86400000", #""1970-01-01T01:00:00.0129+01:00""#: "12",
        #""1970-01-01 00:00-0130""#: "5400000",
        #""1970-01-01T24:00+00""#: "86400000", #""2024-02-29T00:00:00Z""#: "1709164800000",
        #""9999-12-31T23:59:59.999Z""#: "253402300799999", #""0001-01-01T00:00:00Z""#: "-62135596800000",
      ],
      [
        #""2026-01-01T00:00:00""#, #""2023-02-29T00:00Z""#, #""2026-01-01T24:01Z""#, #""10000-01-01T00:00Z""#,
        "253402300800000",
        #""0000-12-31""#, "1.5",
      ]
    ),
    (
      "date",
      [#""2026-12-23""#: "'2026-12-23'", #""2026-12-23T23:30-01:00""#: "'2026-12-24'", "-1": "'1969-12-31'"],
      [#""2026-13-01""#, #""2026-00-00""#, #""0000-01-01T00:00+01:00""#]
    ),
    (
      "interval", [#""1 Day -2 hours""#: "79200000", #""PT-1.5S""#: "-1500"],
      ["1", #""1 month""#, #""PTS""#, #""""#]
    ),
    ("blob", [#""+/8=""#: "[251, 255]", #""-_8""#: "[251, 255]", #""""#: "[]"], [#""*""#, "1234"]),
    ("json", [#"{ "a\" \\" : [1.0 ] }"#: #"'{"a\" \\":[1.0]}'"#, #""\u0000""#: #"'"\u0000"'"#], []),
  ]

  @Test(arguments: conversions)
  func convertsValues(type: String, accepted: [String: String], refused: [String]) throws {
    for (json, value) in accepted { check(try decode(event(#"{"x": \#(json) }"#), "* (x \(type))"), value) }
    for json in refused {
      #expect(try decode(event(#"{"x": \#(json)}"#), "* (x \(type))").hasPrefix("! x is "), "\(json)")
    }
  }

  static let paths: [(String, String, String)] = [
    (#"a.b text, "a.b" text as c, "_id" text as id"#, #"{"a.b":1,"a":{"b":2},"_id":3}"#, "'2' '1' '3'"),
    ("a text, b.c text", #"{"\u0061":"\"1","b":{"\u0063":"\"2"}}"#, #"'"1' '"2'"#),
    ("l[1] integer, l[2] integer optional as m", #"{"l":[1,2]}"#, "2 NULL"),
    ("l[*].n integer default 1, id text, _index", #"{"l":[{"n":5},{}],"id":"o"}"#, "5 'o' 0; 1 'o' 1"),
    ("l[*] integer", #"{"l":[]}"#, ""),
    ("l[*] integer", "{}", "! l is missing"),
    ("l[*] integer optional", "{}", ""),
    ("l[*] integer", #"{"l":{}}"#, "! l is not an array"),
    ("l[*] text", #"{"l":["a",null]}"#, "! l[*] is null"),
    (
      "g[*].m[*] integer, g[*].n text, _index_1, _index",
      #"{"g":[{"m":[7,8],"n":"a"},{"m":[],"n":"b"},{"m":[9],"n":"c"}]}"#,
      "7 'a' 0 0; 8 'a' 0 1; 9 'c' 2 0"
    ),
    ("r.* integer, _name, _index", #"{"r":{"":1,"__proto__":2,"":3}}"#, "2 '__proto__' 0; 3 '' 1"),
    ("_value[*].a integer", #"[{"a":1},{"a":2}]"#, "1; 2"),
    ("a integer, b.c text optional", #"{"a":"x","b":{"c":1},"a":2,"b":{}}"#, "2 NULL"),
    ("a text, b text", #" { "a" : "" , "b" : ":" } "#, "'' ':'"),
    ("a text", "{}", "! a is missing"),
    (
      "a text optional, b text optional, c text default 'it''s', d numeric(2,1) default -2",
      #"{"a":null,"c":null}"#, "NULL NULL 'it's' -20"
    ),
    ("a integer optional", #"{"a":"secret"}"#, "! a is not an integer of at most 64 bits"),
    (
      "_time, _time date as day, _topic, _partition, _offset text, _id", "0",
      "86400000 '1970-01-02' 't' 2 '7' 't-2@7'"
    ),
  ]

  @Test(arguments: paths)
  func followsPaths(signature: String, json: String, expected: String) throws {
    check(try decode(event(json), "* (\(signature))"), expected)
  }

  @Test func findsTheTypeAndItsHandlers() throws {
    let typed = event(#"{"m":{"t":"C"}}"#, ["ce_type": "A", "kind": "b b"])
    let all = #"A, "b b", C (_type)"#
    check(try decode(typed, all), "'A'")
    check(try decode(typed, all, from: ["t typed by header kind"]), "'b b'")
    check(try decode(typed, all, from: ["t typed by field m.t"]), "'C'")
    check(try decode(typed, all, from: ["t typed by field absent"]), "'A'")
    check(try decode(typed, "A (_offset)", "* (_topic)", all), "7; 'A'")
    check(try decode(typed, "A from u (_offset)", "* (_topic)", from: ["t", "u"]), "'t'")
    check(try decode(typed, all, "A (x text)"), "! x is missing")
    let envelope = event(
      #"{"data":{"id":1},"id":2,"type":"A"}"#, ["content-type": "application/cloudevents+json; charset=utf-8"]
    )
    check(try decode(envelope, "A (id integer)"), "1")
    check(try decode(event("{}"), all), "unknown -")
    check(try decode(event("not JSON", ["ce_type": "D"]), all), "unknown D")
    check(try decode(event("not JSON", ["ce_type": "Noise"]), "*"), "ignored Noise")
    check(
      try decode(event("{}", ["ce_type": "a\0"]), all),
      "! the type of the event is not text of at most 255 bytes")
  }

  @Test func readsKeysHeadersAndPlainValues() throws {
    check(
      try decode(event(nil, key: "k", ["ce_type": "A"]), "A", "null (_key text as id, _key blob)"),
      "'k' [107]")
    check(try decode(event(nil, key: #"{"id":4}"#), "null (_key.id integer)"), "4")
    check(try decode(event(nil, key: "-7"), "null (_key integer)"), "-7")
    for key in ["7.0", "7e0", "-0"] {
      check(
        try decode(event(nil, key: key), "null (_key integer)"),
        "! _key is not written as a plain integer, such as 7")
    }
    check(try decode(event(nil), "null (_key.id integer)"), "! _key.id is missing")
    check(try decode(event(nil, key: "k"), "*"), "unknown -")
    check(try decode(event("{}", ["n": "1", "n": "2", "ce_id": "e"]), "* (_header.n integer, _id)"), "2 'e'")
    check(try decode(event("{"), "* (_value)", from: ["t text"]), "'{'")
    check(try decode(event(bytes: [255]), "* (_value)", from: ["t bytes"]), "[255]")
    check(
      try decode(event(bytes: [255]), "* (_value)", from: ["t text"]),
      "! _value is not text in UTF-8 without the character U+0000")
  }

  @Test func rejectsUnreadableValuesEvenIfNoFieldIsRead() throws {
    let texts = [
      "", "{} {}", #"{"a":["\ud800"]}"#, String(repeating: "[", count: 1 << 20),
      String(repeating: "9", count: 1_000_000),
      String(repeating: "[", count: 65) + String(repeating: "]", count: 65),
    ]
    for record in texts.map({ event($0) }) + [event(bytes: [34, 255, 34])] {
      #expect(try decode(record, "*", "null").hasPrefix("! the value is not valid JSON"))
    }
  }

  @Test func skipsThePrefixOfConfluentsSerializers() throws {
    let prefix = "\0\0\0\u{1}\u{2}"
    check(
      try decode(
        event(prefix + #"{"a": 1}"#, key: prefix + #"{"k": 2}"#), "* (a integer, _key.k integer, _value)"),
      #"1 2 '{"a":1}'"#)
    let protobuf = ["t protobuf varve.cluster.v1.NodeJoined"]
    for indexes: [UInt8] in [[0], [2, 2], [4, 0, 0x80, 1]] {
      check(
        try decode(event(bytes: Array(prefix.utf8) + indexes + [18, 1, 97]), "* (name)", from: protobuf),
        "'a'")
    }
    for topics in [["t"], protobuf] {
      for avro in ["\u{8}Anna", "\u{1}", ""] {
        #expect(
          try decode(event(prefix + avro), "* (name text)", from: topics).contains(
            "schema 258 of its registry may be Avro"))
      }
    }
    #expect(
      try EventSample.guessInput(TopicName("t"), from: [event(prefix + "{}")], schemas: .builtIn).format
        == .json)
  }

  @Test func limitsOnlyTheArraysThatAreRead() throws {
    func zeros(_ count: Int) -> String { "[" + String(repeating: "0,", count: count - 1) + "0]" }
    #expect(
      try decode(event(zeros(10_000)), "* (_value[*] integer as n)").split(separator: ";").count == 10_000)
    check(
      try decode(event("[\(zeros(5000)),\(zeros(5001))]"), "* (_value[*][*] integer as n)"),
      "! _value[*] has more than 10000 elements")
    let large = event(#"{"l":\#(zeros(200_000)),"a":1}"#)
    check(try decode(large, "* (a integer)"), "1")
    check(
      try decode(large, "* (l[*] integer)"),
      "! the objects and arrays that are read from the value have more than 100000 elements")
  }

  @Test func readsProtobuf() throws {
    let topics = ["t protobuf"]
    let changed = "varve.cluster.NodeLivenessChanged.v1"
    let joined = "varve.cluster.NodeJoined.v1"
    let handler = "\(changed) (node_id, liveness, since_ms optional)"
    check(
      try decode(event(bytes: [10, 1, 9, 16, 2, 24, 5], type: changed), handler, from: topics),
      "[9] 'LIVENESS_OFFLINE' 5")
    check(try decode(event(bytes: [], type: changed), handler, from: topics), "[] 'LIVENESS_ONLINE' 0")
    // An unknown value of the enumeration, and the unknown field 15.
    check(try decode(event(bytes: [16, 77, 120, 1], type: changed), handler, from: topics), "[] '77' 0")
    check(
      try decode(event(bytes: [10, 5], type: changed), handler, from: topics),
      "! the value is not a valid varve.cluster.v1.NodeLivenessChanged")
    check(
      try decode(
        event(bytes: [26, 1, 97, 26, 1, 98]), "* (topics[*])",
        from: ["t protobuf varve.access.v1.PrincipalAdded"]), "'a'; 'b'")
    check(try decode(event(bytes: [18, 1, 97], type: joined), "* (name text)", from: topics), "'a'")
  }
}
