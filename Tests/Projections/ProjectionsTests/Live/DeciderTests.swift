import AccountsDomain
import Core
import Database
import DomainTestKit
import EventLog
import Protobuf
import Testing

@testable import Projections

@Suite("Deciding commands") struct DeciderTests {
  @Test(
    arguments: StoreKind.tested)
  func acceptedCommandChangesTablesAndLog(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withAccounts { accounts, log in
      let opened = try await accounts.submit(.open("a", balance: 500))
      #expect(opened.reply.balance == 500)
      #expect(opened.position == ConsistencyToken(PartitionID(fixture.topic, 0), next: 1))
      #expect(!opened.isRepeated)
      try await accounts.submit(.open("b", balance: 0))
      let moved = try await accounts.submit(.move(from: "a", to: "b", cents: 120))
      #expect(moved.reply.balance == 380)
      #expect(try await accounts.balances(atLeast: moved.position) == ["a": 380, "b": 120])
      #expect(
        try log.events(of: fixture.topic).map(\.type) == [
          "varve.testing.AccountOpened.v1", "varve.testing.AccountOpened.v1", "varve.testing.MoneyMoved.v2",
        ])
    }
  }

  @Test(arguments: StoreKind.tested)
  func refusedCommandChangesNothing(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withAccounts { accounts, log in
      try await accounts.submit(.open("a", balance: 5))
      await #expect(throws: CommandError<AccountError>.refused(.exists("a"))) {
        try await accounts.submit(.open("a", balance: 7))
      }
      await #expect(throws: CommandError<AccountError>.refused(.unknown("b"))) {
        try await accounts.submit(.move(from: "a", to: "b", cents: 1))
      }
      try await accounts.submit(.open("b", balance: 0))
      await #expect(throws: CommandError<AccountError>.refused(.tooLittle(balance: 5))) {
        try await accounts.submit(.move(from: "a", to: "b", cents: 6))
      }
      #expect(try await accounts.balances() == ["a": 5, "b": 0])
      #expect(try log.events(of: fixture.topic).count == 2)
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func concurrentCommandsAreSerialized(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withAccounts { accounts, log in
      for name in 0..<8 { try await accounts.submit(.open("\(name)", balance: 10)) }
      let outcomes = await withTaskGroup(of: Bool.self) { group in
        for number in 0..<400 {
          group.addTask {
            do {
              try await accounts.submit(.move(from: "\(number % 8)", to: "\((number * 5 + 1) % 8)", cents: 3))
              return true
            } catch {
              return false
            }
          }
        }
        return await group.reduce(into: 0) { $0 += $1 ? 1 : 0 }
      }
      let balances = try await accounts.balances()
      #expect(balances.values.reduce(0, +) == 80)
      #expect(balances.values.allSatisfy { $0 >= 0 })
      #expect(try log.events(of: fixture.topic).count == 8 + outcomes)
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func repeatedCommandReturnsFirstReply(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    let id = ByteBuffer("move-1")
    let first = try await fixture.withAccounts { accounts, _ in
      try await accounts.submit(.open("a", balance: 10))
      try await accounts.submit(.open("b", balance: 0))
      let first = try await accounts.submit(.move(from: "a", to: "b", cents: 4), id: id)
      try await accounts.submit(.move(from: "a", to: "b", cents: 1))
      let again = try await accounts.submit(.move(from: "a", to: "b", cents: 4), id: id)
      #expect(again.isRepeated && again.reply == first.reply && again.position == first.position)
      return first
    }
    try await fixture.withAccounts { accounts, log in
      let again = try await accounts.submit(.move(from: "a", to: "b", cents: 4), id: id)
      #expect(again.isRepeated && again.reply == first.reply)
      #expect(try await accounts.balances() == ["a": 5, "b": 5])
      #expect(try log.events(of: fixture.topic).count == 4)
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func commandWithoutEventsIsRememberedByID(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withAccounts { accounts, log in
      try await accounts.submit(.open("a", balance: 1))
      try await accounts.submit(.open("b", balance: 0))
      try await accounts.submit(.ensure("a"))
      #expect(try log.events(of: fixture.topic).count == 2)
      let first = try await accounts.submit(.ensure("a"), id: ByteBuffer("sure"))
      try await accounts.submit(.move(from: "a", to: "b", cents: 1))
      let again = try await accounts.submit(.ensure("a"), id: ByteBuffer("sure"))
      #expect(first.reply.balance == 1 && again.reply.balance == 1 && again.isRepeated)
      #expect(try log.events(of: fixture.topic).map(\.type)[2] == "varve.projections.CommandAnswered.v1")
    }
  }

  @Test(arguments: [0, 129])
  func limitsLengthOfIDs(bytes: Int) async throws {
    let fixture = try EngineFixture()
    try await fixture.withAccounts { accounts, _ in
      await #expect(throws: CommandError<AccountError>.badIdentifier(bytes: bytes, maximum: 128)) {
        try await accounts.submit(.open("a", balance: 1), id: ByteBuffer([UInt8](repeating: 1, count: bytes)))
      }
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func commandWithInvalidEventFailsAlone(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withAccounts { accounts, log in
      let results = await withTaskGroup(of: (Int, Bool).self) { group in
        for number in 0..<20 {
          group.addTask {
            do {
              try await accounts.submit(number == 7 ? .rename("x") : .open("\(number)", balance: 1))
              return (number, true)
            } catch {
              return (number, false)
            }
          }
        }
        return await group.reduce(into: [Int: Bool]()) { $0[$1.0] = $1.1 }
      }
      #expect(results.filter { !$0.value }.map(\.key) == [7])
      let balances = try await accounts.balances()
      let events = try log.events(of: fixture.topic)
      #expect(balances.count == 19 && events.count == 19)
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func appliesEventsOfOtherWritersFirst(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withAccounts { accounts, log in
      try await accounts.submit(.open("a", balance: 1))
      var opened = Varve_Testing_V1_AccountOpened()
      opened.account = "b"
      opened.balance = 300
      var old = Varve_Testing_V1_MoneyMoved()
      old.from = "b"
      old.to = "a"
      old.units = 2
      let records = try [
        Record(
          key: ByteBuffer("b"), value: opened.serializedBytes(),
          headers: [RecordHeader(key: "ce_type", value: ByteBuffer("varve.testing.AccountOpened.v1"))]),
        Record(
          key: ByteBuffer("b"), value: old.serializedBytes(),
          headers: [RecordHeader(key: "ce_type", value: ByteBuffer("varve.testing.MoneyMoved.v1"))]),
      ]
      try await log.topic(fixture.topic).partitions[0].append(records)
      await #expect(throws: CommandError<AccountError>.refused(.exists("b"))) {
        try await accounts.submit(.open("b", balance: 9))
      }
      #expect(try await accounts.balances() == ["a": 201, "b": 100])
    }
  }
}

@Suite("Command queue") struct CommandQueueTests {
  private func key(_ text: String) -> ByteBuffer { ByteBuffer(text) }

  @Test func schedulesKeysRoundRobin() {
    var commandQueue = CommandQueue<String>()
    for item in ["a1", "a2", "a3", "b1", "c1", "c2"] {
      #expect(commandQueue.add(item, key: key(String(item.prefix(1)))) == .queued)
    }
    #expect(commandQueue.take(4) == ["a1", "b1", "c1", "a2"])
    #expect(commandQueue.add("b2", key: key("b")) == .queued)
    #expect(commandQueue.take(10) == ["c2", "a3", "b2"])
    #expect(commandQueue.isEmpty)
    #expect(commandQueue.take(1).isEmpty)
  }

  @Test func limitsCommandsPerKeyAndInTotal() {
    var commandQueue = CommandQueue<Int>(CommandQueue.Limits(total: 4, perKey: 2))
    #expect(commandQueue.add(1, key: key("a")) == .queued)
    #expect(commandQueue.add(2, key: key("a")) == .queued)
    #expect(commandQueue.add(3, key: key("a")) == .full(ofKey: true, maximum: 2))
    #expect(commandQueue.add(4, key: key("b")) == .queued)
    #expect(commandQueue.add(5, key: key("c")) == .queued)
    #expect(commandQueue.add(6, key: key("d")) == .full(ofKey: false, maximum: 4))
    #expect(commandQueue.take(1) == [1])
    #expect(commandQueue.add(7, key: key("a")) == .queued)
    #expect(commandQueue.drain() == [4, 5, 2, 7])
    #expect(commandQueue.count == 0)
  }

  @Test()
  func randomSchedulesKeepOrderAndFairness() {
    var random = SystemRandomNumberGenerator()
    for _ in 0..<50 {
      var commandQueue = CommandQueue<(key: Int, number: Int)>()
      var sent: [Int: Int] = [:]
      var seen: [Int: Int] = [:]
      for _ in 0..<200 {
        let name = Int.random(in: 0..<5, using: &random)
        sent[name, default: 0] += 1
        #expect(commandQueue.add((name, sent[name] ?? 0), key: key("\(name)")) == .queued)
        if Int.random(in: 0..<4, using: &random) == 0 {
          for item in commandQueue.take(Int.random(in: 0..<6, using: &random)) {
            #expect(item.number == (seen[item.key] ?? 0) + 1)
            seen[item.key] = item.number
          }
        }
      }
      let waiting = sent.filter { $0.value > (seen[$0.key] ?? 0) }.count
      #expect(Set(commandQueue.take(waiting).map(\.key)).count == waiting)
    }
  }
}
