import Capture
import Core
import Database
import DomainTestKit
import EventLog
import Observability
import Projections
import Protobuf
import Runtime
import TestKit
import Testing

/// A domain whose commands are the changes themselves.
private struct ShopDomain: Domain {
  typealias Event = CaptureEvent
  typealias DomainError = ColumnViolation
  /// The IDs of the inserted rows, as the description of an array.
  typealias Reply = Varve_Canal_V1_MessageQueued

  struct Command: Sendable {
    let writes: RowWrites
    let messages: [RowWrites.QueuedMessage]
  }

  let projection: CaptureProjection

  var name: ProjectionName { projection.name }
  var version: Int { projection.version }
  var topic: TopicName { projection.topic }
  var schema: Schema { projection.schema }

  func prepare(reading tables: TableReader) async throws(DatabaseError) {
    try await projection.prepare(reading: tables)
  }

  func dynamicTables(reading tables: TableReader) async throws(DatabaseError) -> [SchemaShape.Table] {
    try await projection.dynamicTables(reading: tables)
  }

  func apply(_ event: CaptureEvent, at position: EventPosition, to tables: TableWriter) throws(DatabaseError)
  {
    try projection.apply(event, at: position, to: tables)
  }

  func key(of command: Command) -> ByteBuffer { ByteBuffer("user") }

  func decide(
    _ command: Command, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<Self> {
    if let violation = projection.violation(by: command.writes) { return .refused(violation) }
    var events = RowEvents(projection, tables, at: context.now)
    var reply = Reply()
    reply.value = ByteBuffer("\(try await events.append(command.writes))")
    events.append(command.messages)
    return .accepted(try await events.finish(), reply: reply)
  }
}

/// Transactions on tables that were taken over from a MySQL server.
@Suite("Transactions on captured tables") struct RowEventsTests {
  private static let user = ByteBuffer("user")

  private static func domain() throws -> ShopDomain {
    let tables = IndexedTables([
      "items": [["kind"], [.ignoringCase("name")], ["missing"]], "uses": [["item"]],
    ])
    return ShopDomain(projection: try CaptureProjection("shop", tables: tables))
  }

  private static func column(_ name: String, _ type: String, key: UInt32 = 0) -> Varve_Canal_V1_Column {
    var column = Varve_Canal_V1_Column()
    column.name = name
    column.type = type
    column.keyPosition = key
    return column
  }

  /// Describes a table with a key and one without.
  private static func describe(_ fixture: DomainFixture<ShopDomain>) async throws {
    try await fixture.withDomain { domain, log in
      let columns = [
        "items": [
          column("id", "int", key: 1), column("kind", "int"), column("name", "varchar"),
          column("day", "date"),
        ],
        "uses": [column("item", "int"), column("count", "int")],
        "others": [column("id", "int", key: 1)],
      ]
      var records: [Record] = []
      for (number, name) in columns.keys.sorted().enumerated() {
        var event = Varve_Canal_V1_TableDescribed()
        event.table = UInt32(number + 1)
        event.database = "shop"
        event.name = name
        event.columns = columns[name] ?? []
        let type = RecordHeader(key: "ce_type", value: ByteBuffer("varve.canal.TableDescribed.v1"))
        records.append(Record(value: try event.serializedBytes(), headers: [type]))
      }
      try await log.topic(domain.positions[0].partition.topic).partitions[0].append(records)
    }
  }

  private func submit(
    _ domain: DomainService<ShopDomain>, message: String? = nil, _ body: (inout RowWrites) -> Void
  ) async throws -> String? {
    var writes = RowWrites()
    body(&writes)
    let messages = message.map {
      [RowWrites.QueuedMessage(topic: "timeline", key: Self.user, value: ByteBuffer($0))]
    }
    let reply = try await domain.submit(ShopDomain.Command(writes: writes, messages: messages ?? [])).reply
    return String(validating: reply.value)
  }

  private func rows(_ domain: DomainService<ShopDomain>, _ sql: String) async throws -> [[SQLValue]] {
    try await domain.read { tables throws(DatabaseError) in try await tables.rows(dynamic: sql, []).rows }
  }

  @Test("Rows are inserted, updated and deleted, and a replay gives the same", arguments: StoreKind.tested)
  func changes(_ store: StoreKind) async throws {
    let fixture = try DomainFixture(try Self.domain(), store)
    try await Self.describe(fixture)
    try await fixture.withDomain { domain, log in
      let ids = try await submit(domain, message: "inserted") { writes in
        let first = writes.insert("items", id: "id", ["kind": 1, "name": "A"])
        writes.insert("items", id: "id", ["kind": 2, "name": "b"])
        writes.insert("uses", ["item": .id(of: first), "count": 3])
        writes.insert("uses", ["item": .id(of: first), "count": 3])
      }
      #expect(ids == "[1, 2, 0, 0]")
      _ = try await submit(domain) { writes in
        writes.update("items", where: ["kind": 1], ["name": "汉"])
        writes.delete("items", where: ["id": 2])
        writes.update("uses", where: ["item": 1, "count": 3], ["count": 4])
      }
      #expect(
        try await rows(domain, "SELECT id, kind, name, day FROM items")
          == [[.integer(1), .integer(1), .text("汉"), .text("0000-00-00")]])
      #expect(
        try await rows(domain, "SELECT item, count FROM uses") == [
          [.integer(1), .integer(4)], [.integer(1), .integer(4)],
        ])
      let types = try log.eventTypes(of: domain.positions[0].partition.topic).map {
        $0.split(separator: ".")[2]
      }
      #expect(types.filter { $0 == "RowChanged" }.count == 8)
      #expect(types.filter { $0 == "MessageQueued" }.count == 1)
    }
    #expect(try await fixture.verify().holds)
  }

  @Test("A transaction that changes nothing has no events, and a refused one no effect")
  func refusals() async throws {
    let fixture = try DomainFixture(try Self.domain())
    try await Self.describe(fixture)
    try await fixture.withDomain { domain, log in
      let before = try log.eventTypes(of: domain.positions[0].partition.topic).count
      _ = try await submit(domain) { $0.update("items", where: ["id": 9], ["kind": 1]) }
      let violation = await #expect(throws: CommandError<ColumnViolation>.self) {
        try await submit(domain) { $0.insert("items", id: "id", ["kind": .number(1 << 31)]) }
      }
      let limits = ColumnLimits(name: "kind", type: "int", isUnsigned: false, length: 0, characterSet: "")
      let expected = try #require(limits.violation(by: .number(1 << 31)))
      #expect(violation == .refused(expected))
      // Rows without a key value would replace each other; tables and columns have to exist.
      for body: @Sendable (inout RowWrites) -> Void in [
        { $0.insert("items", ["kind": 1]) }, { $0.insert("others", id: "id", [:]) },
        { $0.insert("items", id: "id", ["x": 1]) },
      ] {
        await #expect(throws: (any Error).self) { try await submit(domain, body) }
      }
      #expect(try log.eventTypes(of: domain.positions[0].partition.topic).count == before)
    }
  }

  @Test("Queued messages arrive once, also after a restart, whatever other producers claim in their headers")
  func messages() async throws {
    let fixture = try DomainFixture(try Self.domain())
    try await Self.describe(fixture)
    for round in 0..<3 {
      try await fixture.withDomain { domain, log in
        for number in 0..<5 {
          _ = try await submit(domain, message: "\(round) \(number)") {
            $0.insert("items", id: "id", ["kind": 1])
          }
        }
        let queue = try QueuedMessages(of: domain, in: log, logger: .disabled, time: SystemTime())
        let task = Task { await queue.run() }
        let partition = try await log.partition(of: "timeline", for: Self.user)
        var subscription = try await partition.subscribe(from: .beginning)
        var values: [String] = []
        while values.count < (round + 1) * 5 {
          values += try await subscription.next().records().compactMap {
            $0.record.value.flatMap { String(validating: $0) }
          }
        }
        task.cancel()
        await task.value
        let header = RecordHeader(
          key: "varve_canal_offset", value: ByteBuffer(round == 0 ? "999999999" : "0"))
        try await partition.append(Record(key: Self.user, value: nil, headers: [header]))
        #expect(values == (0...round).flatMap { round in (0..<5).map { "\(round) \($0)" } })
      }
    }
  }

  @Test("The queue's position follows other producers, so that it holds back no retention")
  func positionInTarget() async throws {
    let fixture = try DomainFixture(try Self.domain())
    try await Self.describe(fixture)
    let name = try ConsumerName("canal:messages")
    for round in 1...2 {
      try await fixture.withDomain { domain, log in
        let partition = try await log.partition(of: "timeline", for: Self.user)
        if round == 1 {
          try await log.commit(name, partition.id, position: .zero)
          _ = try await submit(domain, message: "own") { $0.insert("items", id: "id", ["kind": 1]) }
        }
        let queue = try QueuedMessages(of: domain, in: log, logger: .disabled, time: SystemTime())
        let task = Task { await queue.run() }
        try await waitUntil { partition.extent().end.value >= round }
        try await partition.append(Record(key: Self.user, value: ByteBuffer("foreign")))
        try await waitUntil { log.position(of: name, in: partition.id)?.position == partition.extent().end }
        task.cancel()
        await task.value
        #expect(partition.extent().end.value == round + 1)
      }
    }
  }
}
