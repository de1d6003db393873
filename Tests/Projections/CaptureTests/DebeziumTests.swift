import Capture
import Core
import EventLog
import Projections
import Testing

@Suite("Messages of Debezium") struct DebeziumTests {
  private static func column(
    _ name: String, _ type: String, key: UInt32 = 0, size: UInt32 = 0,
    _ body: (inout Varve_Canal_V1_Column) -> Void = { _ in }
  ) -> Varve_Canal_V1_Column {
    var column = Varve_Canal_V1_Column()
    column.name = name
    column.type = type
    column.keyPosition = key
    column.size = size
    column.isNullable = key == 0
    body(&column)
    return column
  }

  private static let table: Varve_Canal_V1_TableDescribed = {
    var table = Varve_Canal_V1_TableDescribed()
    table.table = 1
    table.database = "bangumi"
    table.name = "chii_members"
    table.columns = [
      column("uid", "mediumint", key: 1), column("username", "varchar"),
      column("score", "decimal", size: 5) { $0.decimals = 2 },
      column("day", "date"), column("at", "datetime", size: 3), column("flag", "bit", size: 1),
      column("extra", "blob"),
    ]
    return table
  }()

  private static let row: [ColumnValue] = [
    .integer(382_951), .text("a<\u{1f}汉"), .text("-12.50"), .text("2000-02-29"),
    .text("2008-04-06 01:02:03.120"), .integer(1),
    .bytes(ByteBuffer([0, 255])),
  ]

  private func change(before: [ColumnValue]?, after: [ColumnValue]?) -> CapturedChange {
    var event = Varve_Canal_V1_RowChanged()
    event.table = 1
    event.offset = 987
    if let before { event.before = RowImage.encode(before) }
    if let after { event.after = RowImage.encode(after) }
    var transaction = Varve_Canal_V1_TransactionBegan()
    transaction.file = "binlog.000003"
    transaction.serverID = 1
    transaction.threadID = 7
    transaction.timeUs = 1_700_000_000_000_000
    return CapturedChange(
      event, of: Self.table, in: transaction,
      at: EventPosition(partition: 0, offset: 5, time: 1_700_000_000_000))
  }

  private static let json =
    #"{"uid":382951,"username":"a<\u001F汉","score":"+x4=","day":11016,"at":1207443723120,"flag":true,"extra":"AP8="}"#

  @Test func writesGoldenMessage() throws {
    let messages = try DebeziumEncoder(topicPrefix: "debezium.chii").messages(
      for: change(before: nil, after: Self.row), now: 1_700_000_000_500_000)
    #expect(messages.count == 1)
    #expect(messages[0].key == ByteBuffer(#"{"uid":382951}"#))
    let value = try #require(messages[0].value.flatMap { String(validating: $0) })
    #expect(
      value
        == #"{"before":null,"after":\#(Self.json),"source":{"version":"3.6.3.Final","connector":"mysql","name":"debezium.chii","ts_ms":1700000000000,"snapshot":"false","db":"bangumi","sequence":null,"ts_us":1700000000000000,"ts_ns":1700000000000000000,"table":"chii_members","server_id":1,"gtid":null,"file":"binlog.000003","pos":987,"row":0,"thread":7,"query":null},"transaction":null,"op":"c","ts_ms":1700000000500,"ts_us":1700000000500000,"ts_ns":1700000000500000000}"#
    )
  }

  @Test func eachTableHasALegalTopicOfItsOwn() throws {
    let long = String(repeating: "x", count: 64)
    let names = [
      ("shop", "a-b.c_D"), ("shop", "用户"), ("shop", "订单"), ("shop", "__"), ("a.b", "c"), ("a", "b.c"),
      ("a_b", "c"),
      (long, long + "1"), (long, long + "2"),
    ]
    let prefix = String(repeating: "p", count: 200)
    let topics = try names.map { database, name in
      var table = Varve_Canal_V1_TableDescribed()
      table.database = database
      table.name = name
      return try TopicName(DebeziumEncoder(topicPrefix: prefix).topic(of: table)).text
    }
    #expect(Set(topics).count == names.count)
    #expect(topics[0] == "\(prefix).shop.a-b.c_D")
    #expect(topics[1].hasPrefix("\(prefix).shop.__-"))
  }

  @Test func valuesThatNoServerHasAreWritten() throws {
    let huge = "9223372036854775807"
    let row: [ColumnValue] = [
      .real(.nan), .real(-.infinity), .text("1 + 1"), .text("\(huge)-01-01"),
      .text("2000-01-01 \(huge):00:00"),
    ]
    var transaction = Varve_Canal_V1_TransactionBegan()
    transaction.timeUs = .max
    let change = CapturedChange(
      change(before: [], after: row).event, of: Self.table, in: transaction,
      at: EventPosition(partition: 0, offset: 5, time: .max))
    let messages = try DebeziumEncoder(topicPrefix: "p").messages(for: change, now: 0)
    let value = try #require(messages.last?.value.flatMap { String(validating: $0) })
    #expect(
      value.contains(#""after":{"uid":"NaN","username":"-Infinity","score":"Cw==","day":null,"at":null}"#))
  }

  @Test(arguments: [
    #""name":"io.debezium.time.Timestamp"}]}]},"payload":{"after":{"a":9223372036854775807}"#,
    #""name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"4294967295"}}]}]},"payload":{"after":{"a":"AA=="}"#,
  ])
  func valuesOutOfRangeAreRefused(_ middle: String) throws {
    let message =
      #"{"schema":{"fields":[{"field":"after","fields":[{"field":"a",\#(middle),"op":"c","#
      + #""source":{"db":"d","table":"t","ts_ms":9223372036854775807}}}"#
    let change = try #require(try DebeziumChange(key: nil, value: ByteBuffer(message)))
    #expect(throws: DebeziumChange.Failure.self) {
      try change.event(table: 1, columns: change.columns(after: []))
    }
  }

  @Test func splitsChangedKeys() throws {
    var after = Self.row
    after[0] = .integer(2)
    let messages = try DebeziumEncoder(topicPrefix: "p").messages(
      for: change(before: Self.row, after: after), now: 0)
    #expect(messages.map(\.key) == [382_951, 382_951, 2].map { ByteBuffer(#"{"uid":\#($0)}"#) })
    #expect(messages[1].value == nil)
    #expect(messages.count == 3)
  }

  @Test func readsOwnMessages() throws {
    let messages = try DebeziumEncoder(topicPrefix: "p").messages(
      for: change(before: Self.row, after: Self.row), now: 0)
    let read = try #require(try DebeziumChange(key: messages[0].key, value: messages[0].value))
    #expect([read.database, read.table] == ["bangumi", "chii_members"])
    #expect(read.offset == 987)
    #expect(read.transaction.file == "binlog.000003")
    let columns = read.columns(after: [])
    #expect(columns.map(\.type) == ["bigint", "text", "text", "bigint", "bigint", "bit", "text"])
    #expect(columns.map(\.keyPosition) == [1, 0, 0, 0, 0, 0, 0])
    let event = try read.event(table: 1, columns: columns)
    #expect(
      try RowImage.values(event.after) == [
        .integer(382_951), .text("a<\u{1f}汉"), .text("+x4="), .integer(11_016), .integer(1_207_443_723_120),
        .integer(1), .text("AP8="),
      ])
    #expect(event.before == event.after)
  }

  @Test func readsTypesOfSchemas() throws {
    let fields = [
      #"{"type":"int32","optional":false,"field":"uid"}"#,
      #"{"type":"string","optional":true,"field":"username"}"#,
      #"{"type":"bytes","optional":true,"name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2","connect.decimal.precision":"5"},"field":"score"}"#,
      #"{"type":"int32","optional":true,"name":"io.debezium.time.Date","field":"day"}"#,
      #"{"type":"int64","optional":true,"name":"io.debezium.time.Timestamp","field":"at"}"#,
      #"{"type":"boolean","optional":true,"field":"flag"}"#,
      #"{"type":"bytes","optional":true,"field":"extra"}"#,
    ]
    let schema =
      #"{"type":"struct","fields":[{"type":"struct","fields":[\#(fields.joined(separator: ","))],"field":"after"}]}"#
    let value =
      #"{"schema":\#(schema),"payload":{"before":null,"after":\#(Self.json),"source":{"db":"d","table":"t"},"op":"c"}}"#
    let change = try #require(
      try DebeziumChange(key: ByteBuffer(#"{"schema":null,"payload":{"uid":1}}"#), value: ByteBuffer(value)))
    let columns = change.columns(after: [])
    #expect(columns.map(\.type) == ["int", "text", "decimal", "date", "datetime", "bit", "blob"])
    #expect(try RowImage.values(try change.event(table: 1, columns: columns).after) == Self.row)
  }

  @Test func widensColumns() throws {
    func columns(_ value: String, after known: [Varve_Canal_V1_Column]) throws -> [Varve_Canal_V1_Column] {
      let message = #"{"before":null,"after":{"a":\#(value)},"source":{"db":"d","table":"t"},"op":"c"}"#
      return try #require(try DebeziumChange(key: nil, value: ByteBuffer(message))).columns(after: known)
    }
    var known: [Varve_Canal_V1_Column] = []
    var types: [String] = []
    for value in ["null", "1", "null", "1.5", "2", "\"x\"", "3"] {
      known = try columns(value, after: known)
      types.append(known[0].type)
    }
    #expect(types == ["null", "bigint", "bigint", "double", "double", "text", "text"])
  }

  @Test(arguments: ["x", "1", "{}", #"{"op":"c"}"#, #"{"payload":{"op":"c"}}"#, #"{"payload":[]}"#])
  func refusesOtherMessages(_ text: String) {
    #expect(throws: DebeziumChange.Failure.self) { try DebeziumChange(key: nil, value: ByteBuffer(text)) }
  }

  @Test func ignoresTombstones() throws {
    #expect(try DebeziumChange(key: ByteBuffer("{}"), value: nil) == nil)
    #expect(try DebeziumChange(key: nil, value: ByteBuffer()) == nil)
  }
}
