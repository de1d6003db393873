import Core
import EventLog
import Projections
import Runtime
import TestKit
import Testing

@testable import DeclaredProjections

@Suite struct WholeTransactionTests {
  /// `a0` is a record of the producer a in partition 0, `A0` its marker of a commit, `A0!` that of an abort, and `-0` a plain record.
  /// A number after `@` is the second of a marker. The result has the records between the points at which tables may commit.
  static let cases: [(String, String)] = [
    ("-0 a0 a1 a0 A0 A1 -1", "-0|a0 a1 a0|-1"),
    ("-0 a0 a1 A0", "-0"),
    ("a0 a1 A0! -0", "-0"),
    ("a0 -0 a0 A0 -0", "a0 -0 a0|-0"),
    ("a0 b0 a1 b1 A0 A1 B0 B1", "a0 a1|b0 b1"),
    ("a0 b1 b0 a1 A0 A1 B0 B1", "a0 b1 b0 a1"),
    ("a0 b1 a1 A0 A1", ""),
    ("a0 b0 a0 A0 -1", "-1"),
    ("a0 A0@1 a1 a0 A0@2 A1@2", "a0|a1 a0"),
    ("a0 A0 a1", ""),
    ("a0 A0 a1 cut", "a0"),
    (
      "a0 b0 a0 A0@10 c0 b0 B0@20 d0 c0 C0@30 e0 d0 D0@40 f0 e0 E0@50 g0 f0 F0@60 G0@70",
      "a0 b0 a0 c0 b0 d0 c0 e0 d0 f0 e0|g0 f0"
    ),
  ]

  private func write(_ script: String, to topic: TopicName, in log: EventLog) async throws {
    for (time, word) in script.split(separator: " ").enumerated() {
      if word == "cut" {
        try await log.recordMoment()
        continue
      }
      let bytes = Array(word.utf8)
      let partition = try log.partition(PartitionID(topic, Int(bytes[1] - 48)))
      let producer = Int64(bytes[0] | 32)
      let records = [Record(value: ByteBuffer(String(word)), timestamp: Int64(time))]
      if word.first == "-" {
        try await partition.append(records)
        continue
      }
      var batch = try RecordBatch(
        transactional: records, producerID: producer, producerEpoch: 0, timestamp: Int64(time))
      if word.first?.isUppercase == true {
        batch = try RecordBatch(
          ending: word.last == "!" ? .abort : .commit, producerID: producer, producerEpoch: 0,
          coordinatorEpoch: 0,
          timestamp: 1000 * (Int64(word.dropFirst(3)) ?? 0))
      }
      try await partition.append(partition.admit(batch))
    }
  }

  @Test(arguments: cases, [false, true])
  func tablesMayCommitOnlyBetweenTransactions(example: (String, String), isOrderFree: Bool) async throws {
    let folder = try TemporaryFolder()
    defer { withExtendedLifetime(folder) {} }
    try await withLog(at: folder.path("log")) { log in
      var event = ProjectionDeclared()
      var source = Varve_Declarations_V1_Source()
      var settings = TopicSettings()
      let topic = try TopicName("t")
      settings.partitions = 2
      source.topicID = try await log.topic(topic, creating: settings).id.description
      source.topic = "t"
      source.firstOffsets = [0, 0]
      source.endOffsets = [0, 0]
      event.projection = "p"
      event.revision = 1
      event.orderRevision = 1
      event.sources = [source]
      let revision = try Revision(event)
      try await write(example.0, to: topic, in: log)

      let reader = OrderedReader(
        revision, isOrderFree: isOrderFree, in: log, from: revision.start, orderOffset: 0)
      var text = ""
      while let piece = try await reader.peek(mayWait: true) {
        reader.advance(piece.partition, to: piece.offsets.upperBound)
        guard let value = try piece.batch?.records().first?.record.value else { continue }
        text += value.utf8Text + (reader.isWithinTransaction ? " " : "|")
      }
      #expect(text.split(separator: "|").joined(separator: "|") == example.1)
    }
  }
}
