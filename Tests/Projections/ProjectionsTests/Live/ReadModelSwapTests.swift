import AccountsDomain
import Core
import Database
import DomainTestKit
import EventLog
import Observability
import Runtime
import TestKit
import Testing

@testable import Projections

@Suite("Swapping rebuilt read models") struct ReadModelSwapTests {
  /// Rebuilds a projection's tables, as another process would.
  private func rebuild(
    _ projection: some Projection, _ fixture: EngineFixture, _ log: EventLog
  ) async throws -> RebuiltTables {
    try await fixture.withReadModels { models in
      try await fixture.withLoop { loop in
        try await models.rebuild(projection, from: LocalEventSource(log), on: loop)
      }
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func swapIsInvisibleToCallers(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      try await accounts.submit(.open("a", balance: 1_000_000))
      let start = try await accounts.submit(.open("b", balance: 0)).position
      let rebuilds = LockedValue(0)
      try await withThrowingTaskGroup(of: Int.self) { group in
        for index in 0..<4 {
          group.addTask {
            var done = 0
            var patience = Patience()
            // Continues until three swaps have happened.
            while done < 40 || rebuilds.withLock({ $0 }) < 3 {
              try patience.check()
              let id = ByteBuffer("\(index) \(done)")
              let moved = try await accounts.submit(.move(from: "a", to: "b", cents: 1), id: id)
              // An accepted change is visible at once, in the old and the new tables.
              let balances = try await accounts.balances(atLeast: moved.position)
              #expect(balances.values.reduce(0, +) == 1_000_000)
              done += 1
            }
            return done
          }
        }
        for round in 0..<3 {
          let rebuilt = try await rebuild(fixture.domain, fixture, log)
          try await engine.adoptCurrentTables()
          #expect(accounts.tables.storage.generation == rebuilt.generation)
          #expect(rebuilt.generation.number == round + 2)
          // The old tables are closed.
          let old = try #require(rebuilt.replaced)
          try await fixture.withReadModels { try await $0.drop(old) }
          await #expect(throws: EngineError.inUse(rebuilt.generation)) {
            try await fixture.withReadModels { try await $0.drop(rebuilt.generation) }
          }
          rebuilds.withLock { $0 += 1 }
        }
        let moves = try await group.reduce(0, +)
        #expect(try await accounts.balances()["b"] == Int64(moves))
        var feed = try accounts.events(from: start)
        var entries = 0
        while entries < moves { entries += try await feed.next().count }
        #expect(entries == moves)
      }
    }
    #expect(try await fixture.verify().holds)
  }

  @Test(arguments: StoreKind.tested)
  func applierAndWaitingReadsContinueAfterSwap(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      try await accounts.submit(.open("a", balance: 100))
      try await accounts.submit(.open("b", balance: 0))
      let moved = try await accounts.submit(.move(from: "a", to: "b", cents: 7)).position
      #expect(try await totals.totals(atLeast: moved) == ["a": 7])
      let rebuilt = try await rebuild(MoveTotals(topic: fixture.topic), fixture, log)
      let next = ConsistencyToken(moved.partition, next: LogOffset(moved.next.value + 1))
      async let later = totals.totals(atLeast: next)
      try await engine.adoptCurrentTables()
      #expect(totals.tables.storage.generation == rebuilt.generation)
      try await accounts.submit(.move(from: "a", to: "b", cents: 5))
      #expect(try await later == ["a": 12])
      #expect(totals.lastErrors.isEmpty)
      // The domain's tables were not swapped.
      #expect(accounts.tables.storage.generation.number == 1)
    }
  }

  @Test(arguments: StoreKind.tested)
  func ignoresTablesOfOtherVersion(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      try await accounts.submit(.open("a", balance: 100))
      var newer = fixture.domain
      newer.version = 2
      _ = try await rebuild(newer, fixture, log)
      try await engine.adoptCurrentTables()
      #expect(accounts.tables.storage.generation.version == 1)
      #expect(try await accounts.submit(.open("b", balance: 1)).position.next == 2)
    }
  }

  @Test func ignoresTablesThatCannotCatchUp() async throws {
    let fixture = try EngineFixture()
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      try await accounts.submit(.open("a", balance: 100))
      let rebuilt = try await rebuild(fixture.domain, fixture, log)
      // An account that is there already: the event that opens it cannot be applied.
      try await fixture.withLoop { loop in
        let store = try await fixture.directory.open(rebuilt.generation, on: loop)
        try await loop.run {
          try await store.write { tables throws(DatabaseError) in
            try tables.writer.write("INSERT INTO accounts (account, balance, opened) VALUES ('b', 1, 1)")
          }
        }
        try await store.close()
      }
      try await accounts.submit(.open("b", balance: 5))
      try await engine.adoptCurrentTables()
      #expect(accounts.tables.storage.generation.number == 1)
      #expect(accounts.refusal == nil)
      let last = try await accounts.submit(.open("c", balance: 5))
      #expect(try await accounts.balances(atLeast: last.position) == ["a": 100, "b": 5, "c": 5])
    }
  }
}

@Suite("Projection status") struct ProjectionStatusTests {
  @Test func backlogEndsWhereTheLogEndedAtTheStart() async throws {
    let fixture = try EngineFixture()
    try await fixture.withEngine { engine, _ in
      let accounts = try await engine.open(fixture.domain)
      for name in ["a", "b"] { try await accounts.submit(.open(name, balance: 100)) }
      // The second transfer holds the totals back until it is skipped.
      for cents in [1, 13, 2] { try await accounts.submit(.move(from: "a", to: "b", cents: Int64(cents))) }
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      try await accounts.submit(.move(from: "a", to: "b", cents: 3))
      try await waitUntil { !totals.lastErrors.isEmpty }
      try await waitUntil { engine.statuses.map(\.backlog) == [0, 2] }
      try await engine.skip(
        OperatorDecision(
          projection: "move_totals", partition: PartitionID(fixture.topic, 0), offset: 3, reason: "a test",
          cause: ""))
      try await waitUntil { engine.statuses.map(\.backlog) == [0, 0] }
    }
  }

  @Test(arguments: StoreKind.tested)
  func reportsPositionLagAndStopPerPartition(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    let log = try await fixture.openLog()
    try await fixture.withReadModels { models in
      let registry = MetricRegistry()
      let engine = ProjectionEngine(
        ProjectionEngine.Configuration(readModels: models), log: log, pool: fixture.pool, registry: registry)
      let accounts = try await engine.open(fixture.domain)
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      try await accounts.submit(.open("a", balance: 100))
      try await accounts.submit(.open("b", balance: 0))
      // The second transfer stops the totals.
      for cents in [1, 13, 2] { try await accounts.submit(.move(from: "a", to: "b", cents: Int64(cents))) }
      try await waitUntil { !totals.lastErrors.isEmpty }
      var text = ByteBuffer()
      registry.render(into: &text)
      let lines = Set(try #require(String(validating: text)).split(separator: "\n").map(String.init))
      for (name, value) in [
        ("position", "5"), ("lag_events", "0"), ("lag_seconds", "0"), ("stopped", "0"),
      ] {
        let line = "varve_projection_\(name){projection=\"accounts\",partition=\"0\"} \(value)"
        #expect(lines.contains(line), "\(lines)")
      }
      for (name, value) in [("position", "3"), ("lag_events", "2"), ("stopped", "1")] {
        let line = "varve_projection_\(name){projection=\"move_totals\",partition=\"0\"} \(value)"
        #expect(lines.contains(line), "\(lines)")
      }
      let status = try #require(engine.statuses.last)
      #expect(status.projection == "move_totals" && status.lag?.events == 2)
      guard case .stopped(let failure)? = status.lastError else {
        Issue.record("\(status)")
        return
      }
      #expect(failure.offset == 3)
      try await engine.close()
      #expect(engine.statuses.isEmpty)
    }
    try await log.close()
  }
}
