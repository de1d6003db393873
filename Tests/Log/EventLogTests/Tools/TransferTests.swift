import Core
import Disk
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite("Reading for an export, and importing")
struct TransferTests {
  /// Appends a history: `a1` is a record in a transaction of producer 1, `+1` and `-1` commit and abort that, and other words are
  /// plain records.
  private func append(_ history: String, to partition: Partition) async throws {
    for word in history.split(separator: " ") {
      guard let producer = Int64(word.dropFirst()) else {
        try await partition.append(Record(String(word)))
        continue
      }
      let batch =
        word.first?.isLetter == true
        ? try RecordBatch(
          transactional: [Record(String(word))], producerID: producer, producerEpoch: 0, timestamp: 1)
        : try RecordBatch(
          ending: word.first == "+" ? .commit : .abort, producerID: producer, producerEpoch: 0,
          coordinatorEpoch: 0,
          timestamp: 1)
      try await partition.append(batch)
    }
  }

  private func drain(_ reader: inout RecordReader) throws -> String {
    var texts: [String] = []
    while let record = try reader.next() { texts.append(record.text) }
    return texts.joined(separator: " ")
  }

  @Test(arguments: [
    ("a1 +1 b1 -1 c1 +1", "a1 c1", 1), ("a1 b2 x c1 -1 +2", "b2 x", 2), ("a1 x b2 +2", "x b2", 1),
    ("-1 a1 b1 +1 c1", "a1 b1", 1),
  ])
  func snapshotHasOnlyCommittedRecords(history: String, expected: String, uncommitted: Int) async throws {
    let fixture = try ToolsFixture()
    try await fixture.withLog { log in
      let partition = try await log.createTopic(fixture.id.topic).partitions[0]
      try await append(history, to: partition)
      var reader = RecordReader(
        try partition.reader(from: .beginning), of: fixture.id, snapshot: partition.extent().end)
      // A transaction that ends after the snapshot may have records beyond it.
      try await append("z1 +1", to: partition)
      #expect(try drain(&reader) == expected && reader.uncommitted == uncommitted)
    }
  }

  @Test func followerWaitsAtAnOpenTransaction() async throws {
    let fixture = try ToolsFixture()
    try await fixture.withLog { log in
      let partition = try await log.createTopic(fixture.id.topic).partitions[0]
      try await append("x a1 b2 y", to: partition)
      var reader = RecordReader(try partition.reader(from: .beginning), of: fixture.id)
      #expect(try drain(&reader) == "x" && reader.nextOffset == 1 && reader.awaitedOffset == 4)
      try await append("-2 +1", to: partition)
      #expect(try drain(&reader) == "a1 y")
    }
  }

  @Test func importIsNotBoundByTheRulesForNewRecords() async throws {
    let fixture = try ToolsFixture()
    var settings = ToolsFixture.settings
    settings.cleanup = .compact
    settings.timestampType = .appendTime
    settings.compression = .zstd
    let records =
      [Record(String(repeating: "x", count: 5000), key: "large", timestamp: 5)]
      + (0..<2000).map { Record("keyless \($0 * 7919)", timestamp: Int64($0)) }
    try await fixture.withLog { [settings] log in
      let topic = try await log.createTopic(fixture.id.topic, settings)
      let header = ExportHeader(id: UUID(high: 1, low: 2), topic: topic.name, partitions: 1, exportedAt: 0)
      for isRepeated in [false, true] {
        var copy = try LogImport(of: header, into: topic)
        for record in records {
          try await copy.add(
            ExportedRecord(partition: 0, stored: StoredRecord(offset: 0, timestamp: 0, record: record)))
        }
        try await copy.finish()
        #expect((isRepeated ? copy.summary.duplicates : copy.summary.appended) == records.count)
      }
      #expect(try topic.partitions[0].contents().map(\.record) == records)
    }
  }

  @Test func missingTopicListIsNamedAndRebuilt() async throws {
    let fixture = try await ToolsFixture().filled(3)
    let path = fixture.path
    let files = fixture.files
    #expect(try !LogDirectory.createMissingTopicList(at: path, files: files))
    try files.removeTree(path / "__varve-0")
    let error = #expect(throws: LogError.self) { try LogDirectory(path: path, files: files) }
    #expect(error?.description.contains("`varve log repair __varve`") == true)
    #expect(try LogDirectory.createMissingTopicList(at: path, files: files))
    let repair = TopicListRepair(try LogDirectory(path: path, files: files), hasLostRecords: false)
    #expect(try repair.plan().map(\.topic.name) == [fixture.id.topic])
  }
}
