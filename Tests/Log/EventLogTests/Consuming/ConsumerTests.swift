import Core
import Observability
import Runtime
import TestKit
import Testing

@testable import EventLog

/// A consumer of the topic `jobs`, whose delays pass as soon as a test waits for something.
private final class Jobs: Sendable {
  let log: EventLog
  let time = ManualTime()
  let health = Health().component("jobs")
  let processed = Counter()
  let rejected = Counter()
  let seen = LockedValue<[String]>([])
  let topic: TopicName
  let name: ConsumerName
  private let letters: TopicName

  init(_ log: EventLog) async throws {
    self.log = log
    topic = try TopicName("jobs")
    name = try ConsumerName("billing")
    letters = try TopicName("letters")
    _ = try await log.topic(topic, creating: TopicSettings())
    health.state = .ready
  }

  /// A consumer of the records' texts. The text `malformed` cannot be decoded, and `skipped` does not concern it.
  func consumer(hasDeadLetters: Bool = true) -> Consumer<String> {
    let source = TopicSource(log, topic: topic, consumer: name, time: time).decoding { record -> String? in
      if record.stored.text == "malformed" { throw DeadLetter(record.stored.record, cause: "not a job") }
      return record.stored.text == "skipped" ? nil : record.stored.text
    }
    return Consumer(
      "billing", reading: source, deadLetters: hasDeadLetters ? DeadLetterTopic(log, letters) : nil,
      processed: processed, rejected: rejected, health: health, logger: .disabled, time: time)
  }

  /// Runs a consumer while `body` runs. The texts for which `process` returns are `seen`.
  func run(
    _ consumer: Consumer<String>? = nil,
    process: @escaping @Sendable ([String]) async throws -> Void = { _ in },
    while body: () async throws -> Void
  ) async throws {
    let consumer = consumer ?? self.consumer()
    let task = Task {
      await consumer.run { texts in
        try await process(texts)
        self.seen.withLock { $0 += texts }
      }
    }
    let result = await Result { try await body() }
    consumer.stop()
    try await wait(for: task)
    try result.get()
  }

  func wait(line: Int = #line, until condition: () throws -> Bool) async throws {
    try await waitUntil(line: line) {
      if try condition() { return true }
      time.advance(by: .seconds(10))
      return false
    }
  }

  /// Waits for the end of a stopped consumer, which may be in a delay.
  private func wait(for task: Task<Void, Never>) async throws {
    let clock = Task { try await wait { false } }
    await task.value
    clock.cancel()
  }

  func waitUntilSeen(_ texts: [String], line: Int = #line) async throws {
    try await wait(line: line) { seen.withLock { $0.count } >= texts.count }
    #expect(seen.withLock { $0 } == texts)
  }

  func partition(_ index: Int = 0) throws -> Partition { try log.partition(PartitionID(topic, index)) }

  func append(_ texts: String..., to index: Int = 0) async throws {
    try await partition(index).append(texts.map { Record($0) })
  }

  var position: Int64? { log.position(of: name, in: PartitionID(topic, 0))?.position.value }

  /// The dead letters with their causes.
  func deadLetters() throws -> [String] {
    guard log.hasTopic(letters) else { return [] }
    return try log.topic(letters).partitions[0].contents().map { stored in
      "\(stored.text): \(stored.record.headers.last?.value.flatMap { String(validating: $0) } ?? "")"
    }
  }
}

private struct Refusal: ConsumerError, CustomStringConvertible {
  let isPermanent: Bool
  var description: String { "refused" }
}

@Suite struct ConsumerTests {
  private func withJobs(_ body: (Jobs) async throws -> Void) async throws {
    try await LogFixture().withLog { try await body(try await Jobs($0)) }
  }

  @Test func resumesAtTheStoredPosition() async throws {
    try await withJobs { jobs in
      try await jobs.append("a", "b", "c")
      try await jobs.log.commit(jobs.name, jobs.partition().id, position: LogOffset(1))
      try await jobs.run { try await jobs.waitUntilSeen(["b", "c"]) }
      #expect(jobs.position == 3)
      try await jobs.append("d")
      #expect(try jobs.log.consumers.map { try jobs.log.lag(of: $0) } == [1])
      try await jobs.run { try await jobs.waitUntilSeen(["b", "c", "d"]) }
      #expect(jobs.position == 4 && jobs.processed.value == 3)
    }
  }

  @Test func readsPartitionsThatAreAddedLater() async throws {
    try await withJobs { jobs in
      try await jobs.run {
        try await jobs.append("a")
        try await jobs.waitUntilSeen(["a"])
        _ = try await jobs.log.alterTopic(jobs.topic) { $0.partitions = 3 }
        try await jobs.append("b", to: 2)
        try await jobs.waitUntilSeen(["a", "b"])
      }
      #expect(jobs.log.position(of: jobs.name, in: try jobs.partition(2).id)?.position == LogOffset(1))
    }
  }

  @Test(arguments: [(true, ["before", "inside", "after"]), (false, ["before", "after"])])
  func readsCommittedRecordsOnly(commits: Bool, expected: [String]) async throws {
    try await withJobs { jobs in
      try await jobs.append("before")
      try await jobs.partition().append(
        RecordBatch(transactional: [Record("inside")], producerID: 7, producerEpoch: 0, timestamp: 1))
      try await jobs.append("after")
      try await jobs.run {
        try await jobs.wait { jobs.position != nil }
        #expect(jobs.position == 1 && jobs.seen.withLock { $0 } == ["before"])
        let reason = "billing is held up: an open transaction holds back jobs-0 from offset 1 on"
        try await jobs.wait {
          if case .degraded(let text) = jobs.health.state { text.hasPrefix(reason) } else { false }
        }
        try await jobs.partition().append(
          RecordBatch(
            ending: commits ? .commit : .abort, producerID: 7, producerEpoch: 0, coordinatorEpoch: 0,
            timestamp: 1))
        try await jobs.waitUntilSeen(expected)
        try await jobs.wait { jobs.health.state == .ready }
      }
      #expect(jobs.position == 4)
    }
  }

  @Test func batchesAreLimited() async throws {
    try await withJobs { jobs in
      let maximum = TopicSource.recordsMaximum
      let sizes = LockedValue<[Int]>([])
      for count in [maximum, 1] {
        try await jobs.partition().append(Array(repeating: Record("a"), count: count))
      }
      try await jobs.run { texts in
        if !texts.isEmpty { sizes.withLock { $0.append(texts.count) } }
      } while: {
        try await jobs.wait { jobs.position == Int64(maximum + 1) }
      }
      #expect(sizes.withLock { $0 } == [maximum, 1])
    }
  }

  @Test func aFailureRepeatsTheBatchAndDegradesTheHealth() async throws {
    try await withJobs { jobs in
      let isBroken = LockedValue(true)
      let attempts = Counter()
      try await jobs.append("a", "b")
      try await jobs.run { _ in
        attempts.increment()
        if isBroken.withLock({ $0 }) { throw Refusal(isPermanent: false) }
      } while: {
        try await jobs.wait { attempts.value >= 3 }
        #expect(jobs.health.state == .degraded(reason: "billing failed: refused") && jobs.position == nil)
        isBroken.withLock { $0 = false }
        try await jobs.waitUntilSeen(["a", "b"])
      }
      #expect(jobs.health.state == .ready && jobs.position == 2 && jobs.processed.value == 2)
    }
  }

  @Test func aTopicThatIsCreatedAgainIsReadFromItsBeginning() async throws {
    try await withJobs { jobs in
      try await jobs.append("a", "b")
      try await jobs.run {
        try await jobs.wait { jobs.position == 2 }
        try await jobs.log.deleteTopic(jobs.topic)
        try await jobs.wait { jobs.log.hasTopic(jobs.topic) }
        try await jobs.append("c")
        try await jobs.waitUntilSeen(["a", "b", "c"])
      }
    }
  }

  @Test(arguments: [true, false])
  func aMalformedMessageIsPassedOnlyAsADeadLetter(hasDeadLetters: Bool) async throws {
    try await withJobs { jobs in
      try await jobs.append("a", "malformed", "skipped", "b")
      try await jobs.run(jobs.consumer(hasDeadLetters: hasDeadLetters)) {
        try await jobs.wait { jobs.position == 4 || jobs.health.state != .ready }
      }
      #expect(try jobs.deadLetters() == (hasDeadLetters ? ["malformed: not a job"] : []))
      #expect(jobs.seen.withLock { $0 } == (hasDeadLetters ? ["a", "b"] : []))
      #expect(jobs.position == (hasDeadLetters ? 4 : nil))
    }
  }

  /// Messages that begin with `!` are refused for good, and those with `?` once.
  @Test(arguments: [
    ("a b c", ["a b c"], []),
    ("a ?b c", ["a ?b c"], []),
    ("a b !c d", ["a b", "d"], ["!c: refused"]),
    ("!a ?b !c", ["?b"], ["!a: refused", "!c: refused"]),
  ])
  func retriesIsolateTheFaultyMessage(messages: String, applied: [String], letters: [String]) async throws {
    try await withJobs { jobs in
      let consumer = jobs.consumer()
      let texts = messages.split(separator: " ").map(String.init)
      let task = Task {
        var done = [String]()
        var hasFailed = false
        try await consumer.retry("applying", with: texts[...], record: { Record($0) }) { part in
          if part.contains(where: { $0.hasPrefix("!") }) { throw Refusal(isPermanent: true) }
          if part.contains(where: { $0.hasPrefix("?") }) && !hasFailed {
            hasFailed = true
            throw TestFailure("unavailable")
          }
          done.append(part.joined(separator: " "))
        }
        return done
      }
      if messages.contains("?") {
        try await waitUntil { jobs.time.sleeperCount == 1 }
        #expect(jobs.health.state == .degraded(reason: "applying failed: unavailable"))
        jobs.time.advance(by: .milliseconds(200))
      }
      #expect(try await task.value == applied)
      #expect(try jobs.deadLetters() == letters)
      #expect(jobs.rejected.value == UInt64(letters.count) && jobs.health.state == .ready)
    }
  }

  @Test func stoppingFinishesTheBatchInHandAndNoOther() async throws {
    try await withJobs { jobs in
      let consumer = jobs.consumer()
      try await jobs.append("a")
      await consumer.run { texts in
        consumer.stop()
        try await jobs.append("b")
        jobs.seen.withLock { $0 += texts }
      }
      #expect(jobs.seen.withLock { $0 } == ["a"] && jobs.position == 1)
    }
  }

  @Test func aPositionIsStoredAtMostOnceInTheInterval() async throws {
    try await withJobs { jobs in
      let consumer = jobs.consumer()
      try await jobs.append("a")
      await consumer.runAttempts { attempt in
        defer { consumer.stop() }
        let texts = try await attempt.next()
        #expect(texts == ["a"])
        #expect(try await !attempt.commit(atMostEvery: .seconds(1)) && jobs.position == nil)
        jobs.time.advance(by: .seconds(1))
        #expect(try await attempt.commit(atMostEvery: .seconds(1)))
      }
      #expect(jobs.position == 1)
    }
  }

  @Test func thePositionAfterAFailureIsStoredAtOnce() async throws {
    try await withJobs { jobs in
      let consumer = jobs.consumer()
      let attempts = Counter()
      try await jobs.append("a")
      let task = Task {
        await consumer.runAttempts { attempt in
          attempts.increment()
          if attempts.value == 1 { throw TestFailure("the disk is full") }
          defer { consumer.stop() }
          _ = try await attempt.next()
          #expect(try await attempt.commit(atMostEvery: .seconds(1 << 30)))
        }
      }
      try await jobs.wait { attempts.value == 2 }
      await task.value
      #expect(jobs.position == 1 && jobs.health.state == .ready)
    }
  }

  @Test(arguments: [
    (512 << 10, 512 << 10, ["varve_error"]), (1 << 20, 256 << 10, ["varve_truncated", "varve_error"]),
  ])
  func aDeadLetterFitsIntoItsTopic(bytes: Int, kept: Int, headers: [String]) {
    let letter = DeadLetter(Record(String(repeating: "x", count: bytes), timestamp: 1), cause: "too large")
    #expect(letter.record.value?.count == kept && letter.record.timestamp == nil)
    #expect(letter.record.headers.map(\.key) == headers)
  }
}
