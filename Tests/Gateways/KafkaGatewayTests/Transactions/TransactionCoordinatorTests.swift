import Core
import EventLog
import KafkaProtocol
import Runtime
import TestKit
import Testing

@testable import KafkaGateway

@Suite struct TransactionCoordinatorTests {
  /// A call of the producer, with the error that it must get, or an event around it.
  enum Step: Sendable {
    case add(Int32, KafkaError? = nil)
    case append(String, to: Int, KafkaError? = nil)
    case commit(KafkaError? = nil)
    case abort(KafkaError? = nil)
    /// The producer starts again, and makes the following calls.
    case reinitialize
    /// Another instance of the producer starts. The former one makes the following calls.
    case rival
    /// The following calls arrive on this connection, or in version 2 of the protocol.
    case use(TransactionCoordinator.Version)
    /// The following calls have this epoch.
    case epoch(Int16)
    case timeout
    case restart
  }

  struct Scenario: Sendable, CustomTestStringConvertible {
    let testDescription: String
    let steps: [Step]
    let committed: [String]
    let status: ProducerTransaction.Status

    init(_ name: String, _ steps: [Step], gives committed: [String], _ status: ProducerTransaction.Status) {
      testDescription = name
      self.steps = steps
      self.committed = committed
      self.status = status
    }
  }

  /// Leaves a transaction open, with a record in each partition.
  private static let open: [Step] = [.add(0), .add(1), .append("a", to: 0), .append("b", to: 1)]
  private static let fenced: [Step] = [
    .append("c", to: 0, .invalidProducerEpoch), .add(0, .producerFenced), .commit(.producerFenced),
    .abort(.producerFenced),
  ]
  private static let invalid = KafkaError.invalidTransactionState
  private static let again = KafkaError.concurrentTransactions
  private static let openInVersion2 = [Step.use(.two)] + open

  private static let scenarios = [
    Scenario("an open transaction is hidden", open, gives: [], .ongoing),
    Scenario("commit", open + [.commit()], gives: ["a", "b"], .completeCommit),
    Scenario("abort", open + [.abort()], gives: [], .completeAbort),
    Scenario(
      "a commit is final", open + [.commit(), .commit(), .abort(invalid)], gives: ["a", "b"], .completeCommit),
    Scenario("an abort is final", open + [.abort(), .abort(), .commit(invalid)], gives: [], .completeAbort),
    Scenario("no transaction to end", [.commit(invalid), .abort(invalid)], gives: [], .empty),
    Scenario(
      "appends need their partition",
      [.append("a", to: 0, invalid), .add(0), .append("b", to: 1, invalid), .commit()],
      gives: [], .completeCommit),
    Scenario(
      "no append follows the end", open + [.commit(), .append("c", to: 0, invalid)], gives: ["a", "b"],
      .completeCommit),
    Scenario(
      "the next transaction has partitions of its own",
      open + [.abort(), .add(1), .append("c", to: 0, invalid), .append("d", to: 1), .commit()], gives: ["d"],
      .completeCommit),
    Scenario("a rival aborts and fences", open + [.rival] + fenced, gives: [], .empty),
    Scenario("fencing survives a restart", open + [.rival, .restart] + fenced, gives: [], .empty),
    Scenario(
      "a new instance begins afresh", open + [.reinitialize, .add(0), .append("c", to: 0), .commit()],
      gives: ["c"],
      .completeCommit),
    Scenario("a timeout aborts and fences", open + [.timeout] + fenced, gives: [], .completeAbort),
    Scenario(
      "a transaction goes on after a restart",
      open + [.restart, .append("c", to: 1), .commit(again), .commit()],
      gives: ["a", "b", "c"], .completeCommit),
    Scenario("a timeout after a restart", open + [.restart, .timeout], gives: [], .completeAbort),
    Scenario(
      "an outcome survives a restart",
      open + [.commit(), .restart, .commit(again), .commit(), .abort(invalid)],
      gives: ["a", "b"],
      .completeCommit),
  ]

  private static let lateRequests = [
    Scenario(
      "a late commit on a replaced connection",
      open + [
        .use(.one(1)), .commit(again), .commit(), .add(0), .append("c", to: 0), .use(.one(0)), .commit(again),
        .use(.one(1)), .abort(),
      ],
      gives: ["a", "b"], .completeAbort),
    Scenario(
      "a late abort behind another request, on a connection that was never seen",
      open + [.use(.one(1)), .add(0, again), .abort(again), .use(.one(0)), .commit()], gives: ["a", "b"],
      .completeCommit),
    Scenario(
      "a late partition opens no transaction", open + [.commit(), .use(.one(1)), .add(0, again)],
      gives: ["a", "b"], .completeCommit),
    Scenario(
      "version 2 fences the requests of the last transaction",
      openInVersion2 + [.commit(), .epoch(1), .add(0), .append("d", to: 0), .epoch(0)] + fenced,
      gives: ["a", "b"], .ongoing),
    Scenario(
      "version 2 recognizes a repeated commit after a restart",
      openInVersion2 + [.commit(), .restart, .commit(), .abort(invalid), .epoch(1), .commit(invalid)],
      gives: ["a", "b"], .completeCommit),
    Scenario(
      "version 2 aborts a transaction whose first batch is late",
      [.use(.two), .commit(invalid), .abort(), .abort(), .add(0, .producerFenced)], gives: [], .completeAbort),
    Scenario(
      "version 2 goes on after a timeout",
      openInVersion2 + [
        .timeout, .commit(.producerFenced), .abort(), .epoch(1), .add(0), .append("c", to: 0), .commit(),
      ],
      gives: ["c"], .completeCommit),
    Scenario(
      "version 2 does not take a rival's commit for its own",
      [.reinitialize, .add(0), .commit(), .use(.two), .epoch(0), .commit(.producerFenced)], gives: [],
      .completeCommit),
  ]

  @Test(arguments: scenarios + lateRequests)
  func readersSeeWhatWasCommitted(_ scenario: Scenario) async throws {
    try await CoordinatorFixture.with { fixture in
      try await run(scenario.steps, fixture)
      #expect(try fixture.committed() == scenario.committed && fixture.state?.status == scenario.status)
      #expect(try fixture.isStable() == (scenario.status != .ongoing))
    }
  }

  @discardableResult
  private func run(_ steps: [Step], _ fixture: CoordinatorFixture) async throws -> CoordinatorFixture.Producer
  {
    var producer = try await fixture.initProducer().get()
    for step in steps {
      switch step {
      case .add(let index, let error): #expect(await fixture.add(index, producer) == error, "\(step)")
      case .append(let text, let index, let error):
        #expect(try await fixture.append(text, to: index, producer) == error, "\(step)")
      case .commit(let error): #expect(await fixture.end(committing: true, producer) == error, "\(step)")
      case .abort(let error): #expect(await fixture.end(committing: false, producer) == error, "\(step)")
      case .reinitialize: producer = try await fixture.initProducer().get()
      case .rival: _ = try await fixture.initProducer().get()
      case .use(let version): producer.version = version
      case .epoch(let epoch): producer.epoch = epoch
      case .timeout:
        fixture.time.advance(by: .milliseconds(CoordinatorFixture.timeoutMs))
        try await fixture.wait { fixture.state?.status == .completeAbort }
      case .restart: try await fixture.restart()
      }
    }
    return producer
  }

  // MARK: Producers

  @Test(
    arguments: [
      ("", 1000, .invalidRequest), ("id", 0, .invalidTransactionTimeout),
      ("id", 900_001, .invalidTransactionTimeout),
      ("id", 900_000, nil),
    ] as [(String, Int32, KafkaError?)])
  func idAndTimeoutAreChecked(id: String, timeoutMs: Int32, error: KafkaError?) async throws {
    try await CoordinatorFixture.with { fixture in
      #expect(await fixture.initProducer(id, timeoutMs: timeoutMs).refusal == error)
      #expect((fixture.state == nil) == (error != nil))
    }
  }

  @Test func onlyTheCurrentInstanceRaisesItsEpoch() async throws {
    try await CoordinatorFixture.with { fixture in
      let first = try await fixture.initProducer().get()
      let second = try await fixture.initProducer(as: first).get()
      #expect(second == .init(id: first.id, epoch: 1))
      #expect(try await fixture.initProducer(as: first).get() == second, "the response was lost")
      _ = try await fixture.initProducer(as: second).get()
      #expect(await fixture.initProducer(as: first).refusal == .producerFenced)
      let stranger = CoordinatorFixture.Producer(id: first.id + 1, epoch: 2)
      #expect(await fixture.initProducer(as: stranger).refusal == .invalidProducerIDMapping)
      #expect(await fixture.add(0, stranger) == .invalidProducerIDMapping)
    }
  }

  @Test func idsBeyondTheMemoryAreRefusedUntilOthersExpire() async throws {
    try await CoordinatorFixture.with(memory: 8 * CoordinatorMemory.entryBytes) { fixture in
      var refusals: [KafkaError?] = []
      for number in 0..<8 { refusals.append(await fixture.initProducer("id-\(number)").refusal) }
      #expect(refusals.first == .some(nil) && refusals.last == .policyViolation)
      fixture.time.advance(by: .seconds(7 * 86_400))
      try await fixture.wait { await fixture.initProducer("id-7").refusal == nil }
      try await fixture.wait { fixture.transactions.descriptions().count == 1 }
      try await fixture.restart()
      #expect(fixture.transactions.descriptions().map(\.id) == ["id-7"])
    }
  }

  // MARK: Crashes

  private func store(_ state: ProducerTransaction?, in fixture: CoordinatorFixture) async throws {
    let key = TransactionLogKey { $0.transactionalID = "id" }.encoded(version: 0)
    try await fixture.log.topic(TopicName(TransactionCoordinator.topicName)).partitions[0].append(
      Record(key: key, value: state?.stored.encoded(version: 0)))
  }

  @Test(arguments: [true, false])
  func aDecisionWithoutMarkersIsCarriedOutAfterARestart(committing: Bool) async throws {
    try await CoordinatorFixture.with { fixture in
      try await run(Self.open, fixture)
      var decided = try #require(fixture.state)
      decided.decide(committing: committing, now: fixture.time.wall.milliseconds)
      try await fixture.restart { try await store(decided, in: fixture) }
      try await fixture.wait { fixture.state?.status == (committing ? .completeCommit : .completeAbort) }
      #expect(try fixture.isStable() && fixture.committed() == (committing ? ["a", "b"] : []))
    }
  }

  @Test func theCommitInTheLastEpochGivesANewProducerID() async throws {
    try await CoordinatorFixture.with { fixture in
      var producer = try await fixture.initProducer().get()
      producer.epoch = .max - 1
      producer.version = .two
      var stored = try #require(fixture.state).stored
      stored.producerEpoch = producer.epoch
      try await fixture.restart { try await store(ProducerTransaction(id: "id", stored), in: fixture) }
      #expect(await fixture.add(0, producer) == nil)
      #expect(try await fixture.append("a", to: 0, producer) == nil)
      for _ in ["the commit", "its repetition"] {
        let next = try await fixture.transactions.end(
          "id", producerID: producer.id, epoch: producer.epoch, committing: true, .two
        ).get()
        try await fixture.restart()
        #expect(
          next.producerID != producer.id && next.producerID == fixture.state?.producerID && next.epoch == 0)
      }
      #expect(try fixture.isStable() && fixture.committed() == ["a"])
    }
  }

  @Test func aTransactionThatTheCoordinatorHasLostIsAborted() async throws {
    try await CoordinatorFixture.with { fixture in
      try await run(Self.open, fixture)
      try await fixture.restart { try await store(nil, in: fixture) }
      try await fixture.wait { try fixture.isStable() }
      #expect(try fixture.committed().isEmpty)
    }
  }

  @Test func aDeletedTopicDoesNotKeepATransactionOpen() async throws {
    try await CoordinatorFixture.with { fixture in
      let producer = try await run(Self.open, fixture)
      try await fixture.log.deleteTopic(TopicName("t"))
      #expect(
        await fixture.end(committing: true, producer) == nil && fixture.state?.status == .completeCommit)
    }
  }

  @Test(arguments: [true, false], [true, false])
  func offsetsTakeEffectWithTheCommit(committing: Bool, restarts: Bool) async throws {
    try await CoordinatorFixture.with { fixture in
      let producer = try await fixture.initProducer().get()
      try await fixture.commit(1, of: "g")
      try await fixture.commit(2, of: "g", producer)
      if restarts { try await fixture.restart() }
      let groups = fixture.broker.groups
      #expect(
        groups.offsets(of: "g").values.map(\.offset) == [1] && groups.unstableOffsets(of: "g").count == 1)
      if restarts { #expect(await fixture.end(committing: committing, producer) == Self.again) }
      #expect(await fixture.end(committing: committing, producer) == nil)
      #expect(groups.offsets(of: "g").values.map(\.offset) == [committing ? 2 : 1])
      #expect(groups.unstableOffsets(of: "g").isEmpty)
    }
  }
}
