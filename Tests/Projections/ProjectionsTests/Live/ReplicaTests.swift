import AccountsDomain
import Core
import Database
import DomainTestKit
import EventLog
import Runtime
import TestKit
import Testing

@testable import Projections

@Suite("Following projections") struct ReplicaTests {
  @Test(
    arguments: StoreKind.tested)
  func projectionAppliesPastAndNewEvents(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.withEngine { engine, _ in
      let accounts = try await engine.open(fixture.domain)
      try await accounts.submit(.open("a", balance: 100))
      try await accounts.submit(.open("b", balance: 0))
      let first = try await accounts.submit(.move(from: "a", to: "b", cents: 7))
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      #expect(try await totals.totals(atLeast: first.position) == ["a": 7])
      let second = try await accounts.submit(.move(from: "a", to: "b", cents: 5))
      #expect(try await totals.totals(atLeast: second.position) == ["a": 12])
    }
  }

  @Test func reportsPositionsThatAreTooEarlyOrForeign() async throws {
    let fixture = try EngineFixture()
    try await fixture.withEngine { engine, _ in
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      let ahead = ConsistencyToken(PartitionID(fixture.topic, 0), next: 5)
      await #expect(throws: QueryError.tooEarly(ahead, reached: 0)) {
        try await totals.tables.read(atLeast: ahead, timeout: .milliseconds(1)) { _ throws(DatabaseError) in }
      }
      let foreign = ConsistencyToken(PartitionID(try TopicName("other"), 0), next: 0)
      await #expect(throws: QueryError.foreignPosition(foreign)) {
        try await totals.tables.read(atLeast: foreign, timeout: .seconds(1)) { _ throws(DatabaseError) in }
      }
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func invalidEventStopsOnlyItsProjectionUntilSkipped(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    let partition = PartitionID(fixture.topic, 0)
    try await fixture.withEngine { engine, _ in
      let accounts = try await engine.open(fixture.domain)
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      try await accounts.submit(.open("a", balance: 100))
      try await accounts.submit(.open("b", balance: 0))
      for cents in [1, 13, 2] { try await accounts.submit(.move(from: "a", to: "b", cents: Int64(cents))) }
      try await waitUntil { !totals.lastErrors.isEmpty }
      // Earlier events are applied, and the domain continues.
      #expect(try await totals.totals() == ["a": 1])
      let failure = try #require(totals.stoppedAt(partition))
      #expect(failure.offset == 3 && failure.cause.contains("bad luck"))
      #expect(try await totals.tables.storedFailure(partition) == failure)
      #expect(try await accounts.submit(.move(from: "a", to: "b", cents: 4)).reply.balance == 80)
    }
    // The projection is still stopped after a restart, until the event is skipped.
    let last = try await fixture.withEngine { engine, _ in
      let accounts = try await engine.open(fixture.domain)
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      try await waitUntil { !totals.lastErrors.isEmpty }
      #expect(totals.stoppedAt(partition)?.offset == 3)
      try await engine.skip(
        OperatorDecision(
          projection: "move_totals", partition: partition, offset: 3, reason: "known to be wrong", cause: ""))
      let last = try await accounts.submit(.move(from: "a", to: "b", cents: 8))
      #expect(try await totals.totals(atLeast: last.position) == ["a": 15])
      try await waitUntil { totals.lastErrors.isEmpty }
      #expect(try await totals.tables.storedFailure(partition) == nil)
      return last
    }
    // A rebuild skips the same event.
    try await fixture.rebuild(MoveTotals(topic: fixture.topic))
    try await fixture.withEngine { engine, log in
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      #expect(try await totals.totals(atLeast: last.position) == ["a": 15])
      #expect(try log.events(of: OperatorDecision.topic).map(\.type) == ["varve.projections.EventSkipped.v1"])
    }
  }

  @Test(
    arguments: [
      ("varve.other.Happened.v1", "unknown event type varve.other.Happened.v1"),
      ("", "missing header ce_type"),
      ("varve.testing.MoneyMoved.v2", "invalid varve.testing.MoneyMoved.v2"),
    ])
  func undecodableRecordStopsAllReadersOfTopic(type: String, reason: String) async throws {
    let fixture = try EngineFixture()
    let partition = PartitionID(fixture.topic, 0)
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      let totals = try await engine.follow(MoveTotals(topic: fixture.topic))
      try await accounts.submit(.open("a", balance: 1))
      let headers = type.isEmpty ? [] : [RecordHeader(key: "ce_type", value: ByteBuffer(type))]
      try await log.topic(fixture.topic).partitions[0].append(
        Record(key: ByteBuffer("a"), value: ByteBuffer([0xff, 0xff, 0xff]), headers: headers))
      try await waitUntil { !totals.lastErrors.isEmpty }
      let failure = try #require(totals.stoppedAt(partition))
      #expect(failure.offset == 1 && failure.cause.contains(reason), "\(failure)")
      // The domain reads the same topic, so it stops, too, and its commands fail.
      await #expect(throws: CommandError<AccountError>.self) {
        try await accounts.submit(.open("b", balance: 1))
      }
      try await engine.skip(
        OperatorDecision(
          projection: "move_totals", partition: partition, offset: 1, reason: "not ours", cause: ""))
      try await engine.skip(
        OperatorDecision(
          projection: "accounts", partition: partition, offset: 1, reason: "not ours", cause: ""))
      try await waitUntil { accounts.refusal == nil }
      let opened = try await accounts.submit(.open("b", balance: 1))
      #expect(try await accounts.tables.storedFailure(partition) == nil)
      #expect(try await totals.totals(atLeast: opened.position).isEmpty)
    }
    #expect(try await fixture.verify().holds)
  }
}

extension ProjectionService {
  /// The failure of the event at which the projection stopped.
  func stoppedAt(_ partition: PartitionID) -> ProjectionFailure? {
    guard case .stopped(let failure)? = lastErrors[partition] else { return nil }
    return failure
  }
}

extension ActiveReadModel {
  /// The failure that is stored in the tables.
  func storedFailure(_ partition: PartitionID) async throws -> ProjectionFailure? {
    try await store.read { tables throws(DatabaseError) in
      try await tables.failures().first { $0.partition == partition }
    }
  }
}

@Suite("Event feed") struct EventFeedTests {
  @Test func rejectsPositionOfOtherTopic() async throws {
    let fixture = try EngineFixture()
    try await fixture.withAccounts { accounts, _ in
      let foreign = ConsistencyToken(PartitionID(try TopicName("other"), 0), next: 0)
      #expect(throws: QueryError.foreignPosition(foreign)) { _ = try accounts.events(from: foreign) }
    }
  }

  @Test func deliversEventsInOrderFromAnyPosition() async throws {
    let fixture = try EngineFixture()
    let start = ConsistencyToken(PartitionID(fixture.topic, 0), next: 0)
    let middle = try await fixture.withAccounts { accounts, _ in
      #expect(accounts.positions == [start])
      try await accounts.submit(.open("a", balance: 10))
      let opened = try await accounts.submit(.open("b", balance: 10)).position
      // Commands without changes leave a record, but no event.
      try await accounts.submit(.ensure("a"), id: ByteBuffer("nothing"))
      let moved = try await accounts.submit(.move(from: "a", to: "b", cents: 3)).position
      var feed = try accounts.events(from: start)
      var seen: [FeedEvent<AccountEvent>] = []
      while seen.count < 3 { seen += try await feed.next() }
      #expect(
        seen.map(\.eventPosition.offset) == [0, 1, 3] && seen.map(\.position)[1...] == [opened, moved])
      #expect(accounts.positions == [moved])
      return opened
    }
    // After a restart, from the middle.
    try await fixture.withAccounts { accounts, _ in
      var feed = try accounts.events(from: middle)
      #expect(try await feed.next().map(\.eventPosition.offset) == [3])
      // Later events resume a waiting reader.
      async let later = Self.first(&feed)
      try await accounts.submit(.ensure("a"), id: ByteBuffer("nothing again"))
      try await accounts.submit(.open("c", balance: 1))
      #expect(try await later.map(\.eventPosition.offset) == [5])
    }
  }

  private static func first(_ feed: inout EventFeed<AccountEvent>) async throws -> [FeedEvent<AccountEvent>] {
    try await feed.next()
  }
}
