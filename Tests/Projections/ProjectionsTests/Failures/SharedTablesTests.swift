import AccountsDomain
import Core
import Database
import DomainTestKit
import EventLog
import Runtime
import TestKit
import Testing

@testable import Projections

@Suite("Read models shared by nodes", .enabled(if: TestLength.hasPeers, "all"))
struct SharedTablesTests {
  @Test func nodesCreateTablesOnceAndApplyEventsOnce() async throws {
    let fixture = try EngineFixture(.postgres, server: FaultTestServer.shared.get())
    let other = MoveTotals(topic: fixture.topic)
    try await fixture.withEngine { engine, log in
      try await fixture.withReadModels { models in
        let second = ProjectionEngine(
          ProjectionEngine.Configuration(readModels: models), log: log, pool: fixture.pool)
        let accounts = try await engine.open(fixture.domain)
        try await accounts.submit(.open("a", balance: 10_000))
        try await accounts.submit(.open("b", balance: 0))
        async let left = engine.follow(other)
        async let right = second.follow(other)
        let one = try await left
        let two = try await right
        #expect(one.tables.storage.generation == two.tables.storage.generation)
        var position: ConsistencyToken?
        for _ in 0..<20 {
          position = try await withThrowingTaskGroup(of: ConsistencyToken.self) { group in
            for cents in 1...10 {
              group.addTask {
                try await accounts.submit(.move(from: "a", to: "b", cents: Int64(cents))).position
              }
            }
            return try await group.reduce(nil) { [$0, $1].compactMap(\.self).max { $0.next < $1.next } }
          }
        }
        #expect(try await one.totals(atLeast: position) == ["a": 20 * 55])
        #expect(try await two.totals(atLeast: position) == ["a": 20 * 55])
        try await second.close()
      }
    }
  }

  @Test func concurrentReplaysIntoOneSchemaAgree() async throws {
    let fixture = try EngineFixture(.postgres, server: FaultTestServer.shared.get())
    try await fixture.withAccounts { accounts, _ in
      try await accounts.submit(.open("a", balance: 10_000))
      try await accounts.submit(.open("b", balance: 0))
      for number in 0..<60 {
        try await accounts.submit(
          .move(from: "a", to: "b", cents: Int64(number + 1)), id: ByteBuffer("move \(number)"))
      }
    }
    let log = try await fixture.openLog()
    try await fixture.withReadModels { models in
      let generation = try await models.newGeneration(of: "accounts", version: 1)
      let replay = try await Replay(fixture.domain, from: LocalEventSource(log))
      try await withThrowingTaskGroup(of: Void.self) { group in
        for index in 0..<4 {
          let loop = try EventLoop.start(name: "replay-\(index)", pool: fixture.pool)
          group.addTask {
            let store = try await models.open(generation, on: loop)
            for end in [10, 25, 40, 62] {
              try await replay.run(into: store, to: .offset(LogOffset(Int64(end))))
            }
            try await store.close()
            await loop.shutdown()
          }
        }
        try await group.waitForAll()
      }
      let loop = try EventLoop.start(name: "compare", pool: fixture.pool)
      let live = try await models.open(try #require(try await models.current(of: "accounts")), on: loop)
      let replayed = try await models.open(generation, on: loop)
      #expect(try await Verification(of: fixture.domain, live: live, replayed: replayed).holds)
      try await live.close()
      try await replayed.close()
      await loop.shutdown()
    }
    try await log.close()
  }

  @Test func concurrentGenerationsAreDistinct() async throws {
    let fixture = try EngineFixture(.postgres, server: FaultTestServer.shared.get())
    try await fixture.withReadModels { models in
      let firsts = try await withThrowingTaskGroup(of: Generation.self) { group in
        for _ in 0..<8 { group.addTask { try await models.firstGeneration(of: "totals", version: 1) } }
        return try await group.reduce(into: Set()) { $0.insert($1.number) }
      }
      #expect(firsts == [1])
      try await fixture.withReadModels { others in
        let numbers = try await withThrowingTaskGroup(of: Generation.self) { group in
          for index in 0..<12 {
            group.addTask {
              try await (index % 2 == 0 ? models : others).newGeneration(of: "totals", version: 1)
            }
          }
          return try await group.reduce(into: []) { $0.append($1.number) }
        }
        #expect(numbers.sorted() == Array(2...13))
      }
    }
  }
}
