import Core
import Database
import EventLog
import Projections
import Publishing
import Runtime
import TestKit
import Testing

@Suite struct ChangeTopicTests {
  private static let orders = Relation(
    "orders",
    columns: [.init("id", .integer), .init("customer", .text), .init("note", .blob, isNullable: true)],
    key: ["id"])
  private static let origin = ChangeOrigin(
    at: [ConsistencyToken("orders-0@2")].compactMap { $0 }, generation: 3)

  private struct Shop {
    let log: EventLog
    let store: Store

    func topic(by filters: [String] = ["customer"]) async throws -> ChangeTopic {
      try await ChangeTopic(of: orders, by: filters, in: "shop", from: [TopicName("orders")], log: log)
    }

    func run(_ sql: String) async throws {
      try await store.loop.run { () throws(DatabaseError) in
        try await store.write { tables throws(DatabaseError) in try tables.writer.write(DynamicSQL(sql)) }
      }
    }

    /// Publishes the differences as a node does after its start, and returns the new records.
    func publish(by filters: [String] = ["customer"], isDropped: Bool = false) async throws -> [String] {
      let topic = try await topic(by: filters)
      var subscription = try await topic.partition.subscribe(from: .offset(topic.partition.nextOffset))
      let diff = try await TableDiff(topic)
      try await store.read { tables throws(DatabaseError) in
        if isDropped { try diff.removeAll() } else { try await diff.compare(with: tables) }
      }
      try await diff.publish(origin)
      var lines: [String] = []
      while let batch = try await subscription.nextIfAny() {
        for change in try batch.records().compactMap({ PublishedChange($0.record) }) {
          let parts = [change.row ?? change.key, change.filter].compactMap {
            $0.flatMap { String(validating: $0) }
          }
          lines.append(([change.row == nil ? "delete" : "put"] + parts).joined(separator: " "))
        }
      }
      return lines
    }
  }

  private func withShop(_ body: (Shop) async throws -> Void) async throws {
    let folder = try TemporaryFolder()
    defer { withExtendedLifetime(folder) {} }
    try await withLog(at: folder.path("log")) { log in
      try await withLoops { loops in
        let shop = Shop(
          log: log, store: try await Store.openSQLite(folder.path("shop.sqlite"), on: loops.next()))
        try await shop.run("CREATE TABLE orders (id INTEGER PRIMARY KEY, customer TEXT, note BLOB)")
        try await body(shop)
        try await shop.store.close()
      }
    }
  }

  @Test func onlyRowsThatDifferFromTheTopicArePublished() async throws {
    let steps: [(sql: String, records: [String])] = [
      (
        "INSERT INTO orders VALUES (1, 'a', NULL), (2, 'b', x'ff')",
        [
          #"put {"id":1,"customer":"a","note":null} {"customer":"a"}"#,
          #"put {"id":2,"customer":"b","note":"/w=="} {"customer":"b"}"#,
        ]
      ),
      ("UPDATE orders SET note = note", []),
      ("UPDATE orders SET note = NULL", [#"put {"id":2,"customer":"b","note":null} {"customer":"b"}"#]),
      ("DELETE FROM orders WHERE id = 2", [#"delete {"id":2} {"customer":"b"}"#]),
      (
        "UPDATE orders SET customer = 'c'",
        [#"delete {"id":1} {"customer":"a"}"#, #"put {"id":1,"customer":"c","note":null} {"customer":"c"}"#]
      ),
    ]
    try await withShop { shop in
      for step in steps {
        try await shop.run(step.sql)
        #expect(try await shop.publish() == step.records, "\(step.sql)")
      }
      #expect(
        try await shop.publish(by: ["note"]) == [#"put {"id":1,"customer":"c","note":null} {"note":null}"#])
      #expect(try await shop.publish(isDropped: true) == [#"delete {"id":1} {"note":null}"#])
    }
  }

  @Test func anInterruptedPublicationOfMoreThanTheCacheIsCompleted() async throws {
    try await withShop { shop in
      try await shop.run(
        """
        WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300)
        INSERT INTO orders SELECT i, 'a', CASE WHEN i > 1 THEN zeroblob(30000) END FROM n
        """)
      let topic = try await shop.topic()
      let first = RowChange(table: "orders", row: [.integer(1), .text("a"), .null])
      try await topic.append([topic.record(first, Self.origin)])
      #expect(try await shop.publish().count == 299)
      let last = try #require(try await topic.lastRecord().flatMap { PublishedChange($0) })
      #expect(last.key == ByteBuffer(#"{"id":300}"#) && last.at == "orders-0@2" && last.generation == 3)
      #expect(last.commit?.map(\.description) == ["orders-0@2"])
    }
  }

  @Test func anInterruptedCommitIsEndedEvenWithoutDifferences() async throws {
    try await withShop { shop in
      try await shop.run("INSERT INTO orders VALUES (1, 'a', NULL)")
      let topic = try await shop.topic()
      try await topic.append([
        topic.record(RowChange(table: "orders", row: [.integer(1), .text("a"), .null]), Self.origin)
      ])
      #expect(try await shop.publish().count == 1)
      #expect(try await shop.publish().isEmpty)
    }
  }

  @Test(arguments: [TopicSettings.Cleanup.delete, .compact])
  func aTopicOfAnotherProgramIsRefused(cleanup: TopicSettings.Cleanup) async throws {
    try await withShop { shop in
      var settings = TopicSettings()
      settings.cleanup = cleanup
      let topic = try await shop.log.createTopic(TopicName("changes.shop.orders"), settings)
      if cleanup == .compact {
        try await topic.partitions[0].append(Record(key: ByteBuffer("k"), value: nil))
      }
      await #expect(throws: ChangeTopicError.foreign(topic.name)) { try await shop.topic() }
    }
  }
}
