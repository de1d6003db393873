import AccountsDomain
import Core
import Database
import DomainTestKit
import EventLog
import Runtime
import TestKit
import Testing

@testable import Projections

/// A later release of the accounts, whose migration changes the rows.
private struct DoubledAccounts: Projection {
  let accounts: Accounts
  let version = 2
  let oldestBaselineVersion: Int

  var name: ProjectionName { accounts.name }
  var topic: TopicName { accounts.topic }
  var schema: Schema {
    Schema(
      "accounts",
      accounts.schema.migrations + [Migration(2, "doubled", "UPDATE accounts SET balance = 2 * balance")])
  }

  func apply(_ event: Accounts.Event, at position: EventPosition, to tables: TableWriter)
    throws(DatabaseError)
  {
    try accounts.apply(event, at: position, to: tables)
  }
}

private struct Refusal: HistoryDependent {
  func release(before offset: LogOffset) throws { throw HistoryObstacle("not yet") }
}

extension EngineFixture {
  fileprivate func positions(_ offsets: [Int64]) -> Positions {
    Positions(uniqueKeysWithValues: offsets.enumerated().map { (PartitionID(topic, $0.offset), $0.element) })
  }

  fileprivate func trimmer(_ engine: ProjectionEngine) -> HistoryTrimmer {
    HistoryTrimmer(of: topic, to: HistoryLimit(.seconds(1)), in: engine.log, engine: engine) { [domain] in
      [domain]
    }
  }

  fileprivate func trim(
    before offsets: Int64..., in engine: ProjectionEngine, dependent: (any HistoryDependent)? = nil
  ) async throws {
    try await withLoop {
      try await trimmer(engine).run(.trim(before: positions(offsets)), dependent: dependent, on: $0)
    }
  }
}

@Suite struct BaselineTests {
  @Test(arguments: StoreKind.tested)
  func rebuildsFromWhateverAnInterruptedStepLeaves(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      try await accounts.submit(.open("a", balance: 10), id: ByteBuffer("once"))
      try await accounts.submit(.open("b", balance: 0))
      try await accounts.submit(.move(from: "a", to: "b", cents: 4))
      try await fixture.trim(before: 1, in: engine)
      // This baseline is completed, but its events stay.
      await #expect(throws: HistoryObstacle.self) {
        try await fixture.trim(before: 2, in: engine, dependent: Refusal())
      }
      #expect(try log.topic(fixture.topic).partitions[0].extent().first == 1)
      // And this one is unfinished.
      let records = try await HistoryTrimmer.prepare(fixture.topic, in: log)
      var piece = Varve_Projections_V1_BaselineRows()
      piece.previous = records.nextOffset.value - 1
      piece.data = ByteBuffer("torn")
      try await records.append(EncodedCommand.record(ByteBuffer("accounts"), piece))
      #expect(try await Baseline.current(of: fixture.topic, in: log.events)?.contents.offsets == [2])
    }
    try await fixture.rebuild(fixture.domain)
    try await fixture.withEngine { engine, _ in
      let accounts = try await engine.open(fixture.domain)
      #expect(try await accounts.balances() == ["a": 6, "b": 4])
      #expect(try await accounts.submit(.open("a", balance: 10), id: ByteBuffer("once")).isRepeated)
      try await fixture.trim(before: 3, in: engine)
    }
    #expect(try await fixture.verify().holds)
  }

  @Test(arguments: StoreKind.tested)
  func oneBaselineServesAllPartitionsWhicheverHaveLostTheirEvents(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withEngine { engine, log in
      try await log.alterTopic(fixture.topic) { $0.partitions = 3 }
      let accounts = try await engine.open(fixture.domain)
      for number in 0..<30 { try await accounts.submit(.open("\(number)", balance: 1)) }
      func renew(from first: [Int64], expecting offsets: [Int64]) async throws {
        let start = fixture.positions(first)
        #expect(try await log.events.boundedStart(of: fixture.topic) == start)
        #expect(try await Baseline.current(of: fixture.topic, in: log.events)?.contents.offsets == offsets)
        for isDone in [false, true] {
          let result = try await fixture.withLoop {
            try await engine.renewTables(of: fixture.domain, from: start, on: $0)
          }
          #expect(result == isDone)
          try await engine.adoptCurrentTables()
        }
        #expect(try await accounts.balances().count == 30)
      }

      // This leaves the state of a crash between two deletions. The first partition has no event in the baseline.
      let consumer = try ConsumerName("billing")
      try await log.commit(consumer, PartitionID(fixture.topic, 2), position: 1)
      await #expect(throws: HistoryObstacle.self) { try await fixture.trim(before: 0, 2, 3, in: engine) }
      try await log.deleteRecords(in: PartitionID(fixture.topic, 1), before: 2)
      try await renew(from: [0, 2, 0], expecting: [0, 2, 3])

      try await fixture.trim(before: 1, 2, 1, in: engine)
      try await renew(from: [1, 2, 1], expecting: [1, 2, 3])
      let baseline = try #require(try await Baseline.current(of: fixture.topic, in: log.events))
      #expect(throws: EngineError.self) { try baseline.require(.offset(2)) }
      try baseline.require(.offset(3))

      try await fixture.withLoop { try await fixture.trimmer(engine).run(.rescue, on: $0) }
      #expect(try await Baseline.current(of: fixture.topic, in: log.events)?.positions.total == 30)
    }
    #expect(try await fixture.verify().holds)
  }

  /// A follower gets into this state if it stalls between a rebuild and the swap while its leader trims the log.
  @Test(arguments: StoreKind.tested)
  func replacesRebuiltTablesThatTheLogHasLeftBehind(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      try await accounts.submit(.open("a", balance: 1))
      let rebuilt = try await fixture.withLoop {
        try await engine.readModels.rebuild(fixture.domain, from: log.events, on: $0)
      }
      try await engine.readModels.makeCurrent(accounts.generation)
      for name in ["b", "c"] { try await accounts.submit(.open(name, balance: 1)) }
      try await fixture.trim(before: 2, in: engine)
      try await engine.readModels.makeCurrent(rebuilt.generation)
      try await engine.adoptCurrentTables()
      #expect(accounts.generation.number == 3)
      #expect(try await accounts.balances() == ["a": 1, "b": 1, "c": 1])
    }
  }

  @Test func keepsEventsWhileTheTablesDiffer() async throws {
    let fixture = try EngineFixture()
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      try await accounts.submit(.open("a", balance: 10))
      let store = accounts.tables.store
      try await store.loop.run {
        try await store.write { tables throws(DatabaseError) in
          try tables.writer.write("UPDATE accounts SET balance = 11")
        }
      }
      let records = try await HistoryTrimmer.prepare(fixture.topic, in: log)
      await #expect(throws: HistoryObstacle.self) { try await fixture.trim(before: 1, in: engine) }
      let end = records.nextOffset
      await #expect(throws: HistoryObstacle.self) { try await fixture.trim(before: 1, in: engine) }
      #expect(records.nextOffset == end)
      #expect(try log.topic(fixture.topic).partitions[0].extent().first == .zero)
    }
  }

  @Test func laterVersionMigratesTheRowsOrRefusesThem() async throws {
    let fixture = try EngineFixture()
    try await fixture.withEngine { engine, log in
      try await engine.open(fixture.domain).submit(.open("a", balance: 10))
      try await fixture.trim(before: 1, in: engine)
      try await fixture.withLoop { loop in
        let store = try await Store.openInMemory(on: loop)
        let refusing = try await Replay(
          DoubledAccounts(accounts: fixture.domain, oldestBaselineVersion: 2), from: log.events)
        let refusal = await #expect(throws: EngineError.self) { try await refusing.run(into: store) }
        #expect(refusal?.description.contains("run the release that wrote it") == true)
        try await Replay(
          DoubledAccounts(accounts: fixture.domain, oldestBaselineVersion: 1), from: log.events
        ).run(into: store)
        let balances = try await store.read { tables throws(DatabaseError) in
          try await tables.rows("SELECT balance FROM accounts") { row throws(DatabaseError) in
            try row.take(Int.self)
          }
        }
        #expect(balances == [20])
        try await store.close()
      }
    }
  }

  @Test func decodesRowsThatAreDividedAnywhere() throws {
    let row: [SQLValue] = [
      .null, .integer(.min), .real(0.1), .text("茶"), .text(""), .bytes(ByteBuffer("tea")),
    ]
    var bytes = ByteBuffer()
    RowEncoder.append(row, to: &bytes)
    for cut in 0...bytes.count {
      var decoder = RowDecoder(columns: row.count)
      var rest = bytes
      let rows = try decoder.add(rest.split(cut)) + decoder.add(rest)
      #expect(rows == [row] && !decoder.isWithinRow)
    }
  }

  @Test(
    arguments: [
      [5, 0, 0, 0, 0, 0, 0, 0, 0], [4, 255, 0, 0, 0, 0, 0, 0, 0], [3, 0, 0, 0, 0, 0, 0, 0, 1, 255],
    ] as [[UInt8]])
  func refusesMalformedValues(_ bytes: [UInt8]) {
    var decoder = RowDecoder(columns: 1)
    #expect(throws: DatabaseError.self) { try decoder.add(ByteBuffer(bytes)) }
  }
}
