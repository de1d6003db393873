import Bangumi
import BangumiWorkers
import Core
import Database
import DomainTestKit
import EventLog
import Observability
import Projections
import Runtime
import TestKit
import Testing

@Suite("The worker timeline on the log") struct TimelineWorkerTests {
  private static func post(_ text: String, user: Int = 1) -> String {
    #"{"op":"statusTsukkomi","message":{"uid":\#(user),"createdAt":1700000000,"text":"\#(text)"}}"#
  }

  /// Appends messages to the topic, runs a worker until it has processed all, and returns the memos of all entries.
  private static func process(
    _ messages: [String], _ timeline: DomainService<TimelineDomain>, _ log: EventLog,
    consumer: String = "worker"
  ) async throws -> [String] {
    let topic = try TopicName("timeline")
    let consumer = try ConsumerName(consumer)
    let time = SystemTime()
    let partition = try await log.topic(topic, creating: TopicSettings()).partitions[0]
    if !messages.isEmpty { try await partition.append(messages.map { Record(value: ByteBuffer($0)) }) }
    let worker = TimelineWorker(
      .log(timeline), deadLetters: DeadLetterTopic(log, try TopicName("letters")),
      reading: .log(TopicSource(log, topic: topic, consumer: consumer, time: time)),
      metrics: MetricRegistry(),
      health: Health().component("timeline"), logger: .disabled, time: time)
    try await withThrowingTaskGroup(of: Void.self) { group in
      group.addTask { await worker.run() }
      defer { worker.stop() }
      try await waitUntil { log.position(of: consumer, in: partition.id)?.position == partition.extent().end }
    }
    return try await timeline.read { tables throws(DatabaseError) in
      try await tables.rows("SELECT tml_memo FROM chii_timeline ORDER BY tml_id") {
        row throws(DatabaseError) in
        try row.take(String.self)
      }
    }
  }

  @Test func malformedMessagesBecomeDeadLettersAndTheOthersEntries() async throws {
    let malformed = [
      "", "{", #"{"op":"wiki"}"#, Self.post("x", user: -1), Self.post("x", user: 1 << 24),
      Self.post(#"\u0000"#),
    ]
    let unknown = #"{"op":"later","message":{"uid":1,"createdAt":1}}"#
    let fixture = try DomainFixture(try TimelineDomain())
    try await fixture.withDomain { timeline, log in
      let memos = try await Self.process(
        [Self.post("a")] + malformed + [unknown, Self.post("b")], timeline, log)
      #expect(memos == ["a", "b"])
      let letters = try log.topic(try TopicName("letters")).partitions[0].extent().end
      #expect(letters.value == Int64(malformed.count))
    }
    #expect(try await fixture.verify().holds)
  }

  @Test func aWorkerThatHasLostItsPositionMakesNoEntryTwice() async throws {
    try await DomainFixture(try TimelineDomain()).withDomain { timeline, log in
      _ = try await Self.process([Self.post("a")], timeline, log)
      let memos = try await Self.process([Self.post("b")], timeline, log, consumer: "another")
      #expect(memos == ["a", "b"])
    }
  }

  @Test func messagesWhoseEntriesExceedOneAppendAreSplit() async throws {
    // Escaping makes each of these characters five.
    let name = String(repeating: "&", count: 8000)
    let message =
      #"{"op":"statusNickname","message":{"uid":1,"createdAt":1,"before":"\#(name)","after":"\#(name)"}}"#
    try await DomainFixture(try TimelineDomain()).withDomain { timeline, log in
      let memos = try await Self.process(Array(repeating: message, count: 56), timeline, log)
      #expect(memos.count == 56)
      #expect(memos.reduce(0) { $0 + $1.utf8.count } > timeline.domain.topicSettings.batchBytesMaximum)
    }
  }
}
