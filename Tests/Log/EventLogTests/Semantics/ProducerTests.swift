import Core
import Disk
import SimulatedDisk
import Testing

@testable import EventLog

@Suite struct ProducerTests {
  /// An append and its expected outcome.
  struct Step: Sendable {
    var epoch: Int16 = 0
    let sequence: Int32
    var count = 1
    let outcome: Outcome
  }

  enum Outcome: Equatable, Sendable {
    case stored(Int64)
    case duplicate(Int64)
    case refused(LogError)
  }

  struct Scenario: CustomTestStringConvertible, Sendable {
    let testDescription: String
    let steps: [Step]
  }

  static let scenarios: [Scenario] = [
    Scenario(
      testDescription: "consecutive sequences",
      steps: [
        Step(sequence: 0, outcome: .stored(0)), Step(sequence: 1, count: 3, outcome: .stored(1)),
        Step(sequence: 4, outcome: .stored(4)),
      ]),
    Scenario(
      testDescription: "repeated last append",
      steps: [
        Step(sequence: 0, count: 2, outcome: .stored(0)), Step(sequence: 0, count: 2, outcome: .duplicate(0)),
        Step(sequence: 0, count: 2, outcome: .duplicate(0)), Step(sequence: 2, outcome: .stored(2)),
        Step(sequence: 2, outcome: .duplicate(2)),
      ]),
    Scenario(
      testDescription: "a gap",
      steps: [
        Step(sequence: 0, outcome: .stored(0)),
        Step(sequence: 2, outcome: .refused(.sequenceGap(producer: 7, expected: 1, got: 2))),
        Step(sequence: 1, outcome: .stored(1)),
      ]),
    Scenario(
      testDescription: "a first sequence other than 0",
      steps: [
        Step(sequence: 5, outcome: .refused(.sequenceGap(producer: 7, expected: 0, got: 5))),
        Step(sequence: 0, outcome: .stored(0)),
      ]),
    Scenario(
      testDescription: "a repeated sequence with another count",
      steps: [
        Step(sequence: 0, count: 3, outcome: .stored(0)),
        Step(sequence: 0, count: 2, outcome: .refused(.sequenceTooOld(producer: 7, sequence: 0))),
        Step(sequence: 1, count: 2, outcome: .refused(.sequenceTooOld(producer: 7, sequence: 1))),
      ]),
    Scenario(
      testDescription: "a new epoch starts at 0 and fences the old one",
      steps: [
        Step(sequence: 0, outcome: .stored(0)), Step(sequence: 1, outcome: .stored(1)),
        Step(epoch: 1, sequence: 2, outcome: .refused(.sequenceGap(producer: 7, expected: 0, got: 2))),
        Step(epoch: 1, sequence: 0, outcome: .stored(2)),
        Step(sequence: 2, outcome: .refused(.producerFenced(id: 7, epoch: 0, currentEpoch: 1))),
        Step(sequence: 1, outcome: .refused(.producerFenced(id: 7, epoch: 0, currentEpoch: 1))),
        Step(epoch: 1, sequence: 0, outcome: .duplicate(2)), Step(epoch: 1, sequence: 1, outcome: .stored(3)),
      ]),
  ]

  @Test(arguments: scenarios)
  func checksSequencesInOpenLog(_ scenario: Scenario) async throws {
    try await LogFixture().withLog { log in
      let partition = try await log.createTopic(TopicName("events"), smallSegments()).partitions[0]
      for step in scenario.steps { try await expect(step, partition) }
    }
  }

  @Test(arguments: scenarios)
  func checksSequencesAfterRestartsAndCrashes(_ scenario: Scenario) async throws {
    for crashes in [false, true] {
      var files = SimulatedFileSystem()
      let id = PartitionID(try TopicName("events"), 0)
      try await LogFixture(files).withLog { try await $0.createTopic(id.topic, smallSegments()) }
      for step in scenario.steps {
        var survivor = files
        try await LogFixture(files).withLog { log in
          try await expect(step, log.partition(id))
          survivor = files.afterCrash(.nothing)
        }
        if crashes { files = survivor }
      }
    }
  }

  @Test func snapshotOfLaterRecordsIsNotBelieved() async throws {
    let fixture = try LogFixture()
    let topic = try TopicName("events")
    let steps = [
      Step(sequence: 0, count: 2, outcome: .stored(0)), Step(sequence: 2, count: 5, outcome: .stored(2)),
    ]
    try await fixture.withLog { log in
      try await expect(steps[0], log.createTopic(topic, smallSegments()).partitions[0])
      let other = try await log.createTopic(TopicName("other"), smallSegments()).partitions[0]
      for step in steps { try await expect(step, other) }
    }
    try fixture.files.rename(
      fixture.path / "other-0" / SegmentFileName.name(7, .snapshot),
      to: fixture.path / "events-0" / SegmentFileName.name(2, .snapshot))
    try await fixture.withLog { try await expect(steps[1], $0.partition(PartitionID(topic, 0))) }
  }

  private func expect(_ step: Step, _ partition: Partition) async throws {
    let sequence = ProducerSequence(id: 7, epoch: step.epoch, sequence: step.sequence)
    let outcome: Outcome
    do throws(LogError) {
      let receipt = try await partition.append(
        (0..<step.count).map { Record("\(step.sequence)+\($0)") }, AppendOptions(producer: sequence))
      outcome = receipt.isDuplicate ? .duplicate(receipt.first.value) : .stored(receipt.first.value)
      #expect(receipt.count == step.count)
    } catch {
      outcome = .refused(error)
    }
    #expect(outcome == step.outcome, "\(step)")
  }

  @Test func remembersFiveLatestBatches() async throws {
    try await LogFixture().withLog { log in
      let partition = try await log.createTopic(TopicName("events"), smallSegments()).partitions[0]
      for sequence in Int32(0)..<10 {
        try await expect(Step(sequence: sequence, outcome: .stored(Int64(sequence))), partition)
      }
      for sequence in Int32(5)..<10 {
        try await expect(Step(sequence: sequence, outcome: .duplicate(Int64(sequence))), partition)
      }
      for sequence in Int32(0)..<5 {
        try await expect(
          Step(sequence: sequence, outcome: .refused(.sequenceTooOld(producer: 7, sequence: sequence))),
          partition)
      }
    }
  }

  @Test func sequenceWrapsToZero() {
    var table = ProducerTable(entriesMaximum: 10)
    func header(_ sequence: Int32, count: Int32, at offset: Int64) -> RecordBatchHeader {
      var header = RecordBatchHeader(
        baseOffset: offset, leaderEpoch: 0, lastOffsetDelta: count - 1, baseTimestamp: 0, maxTimestamp: 0,
        recordCount: count)
      header.producerID = 7
      header.producerEpoch = 0
      header.baseSequence = sequence
      return header
    }
    table.note(header(.max - 1, count: 4, at: 100))
    let stored = table.entries[7]?.stored.last
    #expect(stored?.lastSequence == 1 && stored?.count == 4 && stored?.firstOffset == 100)
    func evaluate(_ sequence: Int32, _ count: Int) -> ProducerTable.SequenceCheck {
      table.evaluate(ProducerSequence(id: 7, sequence: sequence), count: count)
    }
    #expect(evaluate(.max - 1, 4) == .duplicate(firstOffset: 100))
    #expect(evaluate(2, 1) == .new)
    #expect(evaluate(3, 1) == .refused(.sequenceGap(producer: 7, expected: 2, got: 3)))
    #expect(evaluate(.max, 1) == .refused(.sequenceTooOld(producer: 7, sequence: .max)))
    let restored = ProducerTable(ProducerSnapshot(entries: table.snapshot), entriesMaximum: 10)
    #expect(
      restored.entries[7]?.stored == [
        ProducerTable.Stored(firstSequence: .max - 1, lastSequence: 1, lastOffset: 103)
      ])
  }

  @Test func evictsLeastRecentProducers() {
    var table = ProducerTable(entriesMaximum: 20)
    for id in Int64(0)..<21 {
      var header = RecordBatchHeader(
        baseOffset: id, leaderEpoch: 0, lastOffsetDelta: 0, baseTimestamp: 0, maxTimestamp: 0, recordCount: 1)
      header.producerID = id
      header.producerEpoch = 0
      header.baseSequence = 0
      table.note(header)
    }
    #expect(Set(table.entries.keys) == Set(Int64(2)..<21))
  }
}
