import AccountsDomain
import CommandLine
import Configuration
import Core
import Disk
import DomainLogs
import Log
import Node
import Projections
import TestKit
import Testing

@Suite("Migration of the log", .timeLimit(.minutes(10))) struct LogMigrationTests {
  private func configuration(_ fixture: KafkaLogFixture, data: String) throws -> NodeConfiguration {
    var options = ConfigurationOptions()
    options.data = (fixture.folder / data).string
    options.settings = ["event_log.kafka.brokers=\(fixture.broker.address)"]
    return try options.load([:]).value
  }

  private func migrate(
    _ direction: DomainEvents.Migration, _ fixture: KafkaLogFixture, data: String
  ) async throws -> [Int] {
    try await DomainEvents.migrate(
      direction, [fixture.domain], try configuration(fixture, data: data), acceptsLoss: false
    ) {
      _, _, _ in
    }.map(\.events)
  }

  private func change(
    _ fixture: KafkaLogFixture, data: String,
    _ body: @escaping @Sendable (DomainService<Accounts>) async throws -> Void
  ) async throws {
    try await Features.with(try configuration(fixture, data: data)) { features in
      try await body(try await features.running(ProjectionsFeature.self).open(fixture.domain))
    }
  }

  private func decision(_ fixture: KafkaLogFixture, at offset: LogOffset) -> OperatorDecision {
    OperatorDecision(
      projection: fixture.domain.name, partition: PartitionID(fixture.domain.topic, 0), offset: offset,
      reason: "a test", cause: "none")
  }

  @Test func copiesWhatIsMissingInBothDirections() async throws {
    try await KafkaLogFixture.with(.noida) { fixture in
      try await change(fixture, data: "old") { accounts in
        _ = try await accounts.submit(.open("a", balance: 1))
        _ = try await accounts.submit(.open("b", balance: 2))
      }
      let first = try await migrate(.toKafka, fixture, data: "old")
      // The data directory refuses its own log until the events have moved back.
      await #expect(throws: CommandFailure.self) { try await change(fixture, data: "old") { _ in } }
      #expect(try await migrate(.fromKafka, fixture, data: "old") == [0])
      try await change(fixture, data: "old") { _ = try await $0.submit(.open("c", balance: 3)) }
      try await WritableLog.with(LogDirectories(data: fixture.folder / "old"), mayCreate: false) {
        try await $0.record(decision(fixture, at: 2))
      }
      let second = try await migrate(.toKafka, fixture, data: "old")
      let third = try await migrate(.toKafka, fixture, data: "old")
      #expect([first, second, third] == [[2], [1], [0]])
      // In Kafka, the end of the first transaction has taken an offset.
      let moved = try await fixture.withEvents { try await OperatorDecision.all(in: $0.events) }
      #expect(moved == [decision(fixture, at: 3)])

      let back = try await migrate(.fromKafka, fixture, data: "new")
      #expect(back == [3])
      try await fixture.withLog("new/log") { log in
        let decisions = try await OperatorDecision.all(in: LocalEventSource(log))
        #expect(decisions == [decision(fixture, at: 2)])
      }
      try await change(fixture, data: "new") { accounts in
        // The third event is skipped as before.
        let balances = try await accounts.balances()
        #expect(balances == ["a": 1, "b": 2])
      }
    }
  }

  @Test func differentHistoriesAreNotMixed() async throws {
    try await KafkaLogFixture.with(.noida) { fixture in
      for (data, account) in [("one", "a"), ("two", "b")] {
        try await change(fixture, data: data) { _ = try await $0.submit(.open(account, balance: 1)) }
      }
      _ = try await migrate(.toKafka, fixture, data: "one")
      await #expect(throws: CommandFailure.self) { try await migrate(.toKafka, fixture, data: "two") }
      _ = try await migrate(.fromKafka, fixture, data: "one")
      try await change(fixture, data: "one") { _ = try await $0.submit(.open("c", balance: 1)) }
      // The target has more than the source.
      await #expect(throws: CommandFailure.self) { try await migrate(.fromKafka, fixture, data: "one") }
    }
  }
}
