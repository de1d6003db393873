import AccountsDomain
import CommandLine
import Core
import Disk
import DomainLogs
import Log
import Node
import Projections
import Runtime
import TestKit
import Testing

@Suite("Domains in a Kafka cluster", .timeLimit(.minutes(10))) struct KafkaLogTests {
  private static let callers = 3
  private static let commands = 25

  /// Two nodes submit commands at once while `disturb` runs. In the end every command was executed at most once, and the tables of
  /// both nodes equal a replay.
  private func run(
    _ fixture: KafkaLogFixture, seed: UInt64, while disturb: @escaping @Sendable () async throws -> Void = {}
  ) async throws {
    let plan = AccountPlan(seed: seed)
    let acknowledgements = Acknowledgements()
    let (starts, started) = AsyncStream.makeStream(of: Void.self)
    try await withThrowingTaskGroup(of: Void.self) { group in
      for (session, node) in ["one", "two"].enumerated() {
        group.addTask {
          try await fixture.withNode(node) { accounts, events in
            started.yield()
            try await withThrowingTaskGroup(of: Void.self) { callers in
              for index in 0..<Self.callers {
                let caller = AccountCaller(
                  plan, session: session, index: index, retriesUntilKnown: true,
                  onAcknowledgement: { acknowledgements.record($0, $1) })
                callers.addTask {
                  if index == 0, let failure = try await caller.open(accounts) { throw failure }
                  if let failure = try await caller.run(accounts, commands: Self.commands) { throw failure }
                }
              }
              try await callers.waitForAll()
            }
          }
        }
      }
      group.addTask {
        // A node does not start without its cluster.
        for await _ in starts.prefix(2) {}
        try await disturb()
      }
      // The first error cancels the others.
      for try await _ in group {}
    }
    let accepted = try await acknowledgements.check(fixture, plan)
    #expect(accepted > Self.commands)
    for node in ["one", "two"] {
      // The other node may have written last.
      try await fixture.withNode(node) { accounts, _ in #expect(accounts.refusal == nil) }
      let verification = try await fixture.verify(node)
      #expect(verification.holds, "\(verification.tables.filter { !$0.isSame })")
    }
  }

  // Not with the other project's broker: it hides committed records behind an aborted transaction from readers that begin there.
  @Test func twoNodesTakeTurns() async throws {
    try await KafkaLogFixture.with(.varve) { try await run($0, seed: 1) }
  }

  @Test func nodesShareTablesInPostgres() async throws {
    try await KafkaLogFixture.with(.varve, sharesTables: true) { try await run($0, seed: 3) }
  }

  @Test func aTopicThatAnotherNodeHasJustCreatedIsNotMissing() async throws {
    try await KafkaLogFixture.with(.varve) { fixture in
      try await fixture.withNode("one") { _, log in
        let tables = ReadModelDirectory(fixture.folder / "one-tables", files: LocalFileSystem())
        try await OutdatedLookup(log: log).prepareTopic(of: fixture.domain, in: tables)
      }
    }
  }

  @Test(arguments: KafkaPeer.Maker.allCases) func oneNodeContinuesItsLog(_ maker: KafkaPeer.Maker)
    async throws
  {
    try await KafkaLogFixture.with(maker) { fixture in
      for start in 0..<3 {
        try await fixture.withNode("one") { accounts, _ in
          for number in 0..<20 {
            _ = try await accounts.submit(.open("a\(start).\(number)", balance: 1))
          }
          let balances = try await accounts.balances()
          #expect(balances.count == 20 * (start + 1))
        }
      }
      let verification = try await fixture.verify("one")
      #expect(verification.holds)
    }
  }

  @Test func nodesSurviveKilledAndFrozenBrokers() async throws {
    try await KafkaLogFixture.with(.varve) { fixture in
      let time = SystemTime()
      try await run(fixture, seed: 2) {
        for _ in 0..<2 {
          try await time.sleep(for: .milliseconds(700))
          try fixture.broker.restart()
          try await time.sleep(for: .milliseconds(700))
          fixture.broker.pause()
          try await time.sleep(for: .seconds(2))
          fixture.broker.resume()
        }
      }
    }
  }

  /// The broker has done what was asked, but the node reads something else, or nothing.
  @Test func errorsOfTheClusterLoseNothing() async throws {
    let port = try freePort()
    try await KafkaLogFixture.with(.varve, advertising: port) { fixture in
      let proxy = try KafkaFaultProxy(port, to: fixture.broker)
      let names = try await fixture.withNode("one") { accounts, _ in
        var names: [String] = []
        for faults in KafkaFaultProxy.faults {
          try proxy.add(faults)
          let name = faults.joined(separator: ", ")
          names.append(name)
          var failures = 0
          while true {
            do throws(CommandError<AccountError>) {
              _ = try await accounts.submit(.open(name, balance: 1), id: ByteBuffer(name))
              break
            } catch {
              guard case .unavailable = error else { throw error }
              failures += 1
              try #require(failures < 20, "\(name): \(error)")
              try await SystemTime().sleep(for: .milliseconds(100))
            }
          }
          let happened = try faults.map { _ in try proxy.next() }
          #expect(happened.sorted() == faults.sorted())
        }
        return names
      }
      let balances = try await fixture.withNode("two") { accounts, _ in try await accounts.balances() }
      #expect(balances.keys.sorted() == names.sorted())
      let verification = try await fixture.verify("one")
      #expect(verification.holds)
    }
  }

  @Test func missingTopicIsNotCreatedAgain() async throws {
    try await KafkaLogFixture.with(.noida) { fixture in
      try await fixture.withNode("one") { accounts, _ in
        _ = try await accounts.submit(.open("a", balance: 5))
      }
      // Without the events, as after a deletion.
      let empty = try KafkaPeer(.noida)
      let refusal = await #expect(throws: EngineError.self) {
        try await fixture.withNode("one", at: empty.address) { _, _ in }
      }
      #expect(refusal?.description.contains("but there are tables of it") == true)
      try await fixture.withEvents(at: empty.address) { events in
        let settings = try await events.settings(of: fixture.domain.topic)
        #expect(settings == nil)
      }
    }
  }

  @Test func shorterLogStopsTheNode() async throws {
    try await KafkaLogFixture.with(.noida) { fixture in
      try await fixture.withNode("one") { accounts, _ in
        for balance in 1...3 { _ = try await accounts.submit(.open("a\(balance)", balance: Int64(balance))) }
      }
      let other = try KafkaPeer(.noida)
      try await fixture.withNode("other", at: other.address) { accounts, _ in
        _ = try await accounts.submit(.open("b", balance: 1))
      }
      try await fixture.withNode("one", at: other.address) { accounts, _ in
        guard case .ahead(_, let tables, let log) = accounts.refusal else {
          Issue.record("\(String(describing: accounts.refusal))")
          return
        }
        #expect(tables > log)
      }
    }
  }

  /// Nodes whose tables lack deleted events must not continue without them.
  @Test func deletedEventsStopNodesThatNeedThem() async throws {
    try await KafkaLogFixture.with(.varve) { fixture in
      for node in ["one", "two"] {
        try await fixture.withNode(node) { accounts, _ in
          for number in 1...3 { _ = try await accounts.submit(.open("\(node)\(number)", balance: 1)) }
        }
      }
      _ = try InteropProgram.python(
        """
        from confluent_kafka import TopicPartition
        from confluent_kafka.admin import AdminClient
        end = TopicPartition("accounts", 0, -1)
        client = AdminClient({"bootstrap.servers": "\(fixture.broker.address)"})
        client.delete_records([end])[end].result(30)
        """, input: "")
      for node in ["one", "new"] {
        try await fixture.withNode(node) { accounts, _ in
          guard case .behind(_, let tables, let log) = accounts.refusal else {
            Issue.record("\(node): \(String(describing: accounts.refusal))")
            return
          }
          #expect(tables < log)
        }
      }
      try await fixture.withNode("two") { accounts, _ in
        _ = try await accounts.submit(.open("more", balance: 1))
        #expect(try await accounts.balances().count == 7)
      }
    }
  }
}

/// A log whose first lookup of a topic took place before the topic was created.
private struct OutdatedLookup: DomainLog {
  let log: KafkaDomainLog
  let lookups = LockedValue(0)

  var events: any EventSource { log.events }

  func settings(of topic: TopicName) async throws(LogError) -> TopicSettings? {
    lookups.withLock { $0 += 1 }
    return lookups.withLock { $0 } == 1 ? nil : try await log.settings(of: topic)
  }

  func checkCreation(of projection: some Projection, in models: any ReadModels) async throws(EngineError) {
    try await log.checkCreation(of: projection, in: models)
  }

  func addTopic(_ topic: TopicName, _ settings: TopicSettings) { Issue.record("the topic exists") }
  func upgradeTopic(_ topic: TopicName, from current: TopicSettings, to needed: TopicSettings) {}
  func appenders(of topic: TopicName, isShared: Bool) -> [any PartitionAppender] { [] }
  func append(_ records: [Record], to partition: PartitionID) {}
}
