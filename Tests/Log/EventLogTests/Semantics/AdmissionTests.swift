import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// A partition accepts only what it can read, index and maintain, also after a crash.
@Suite struct AdmissionTests {
  private static let name = TopicName.test("events")
  private static let records = [5, 9, 7].map {
    Record(String(repeating: "v", count: 300), key: "k", timestamp: $0)
  }

  private func withPartition(_ body: (Partition) async throws -> Void) async throws {
    try await LogFixture().withLog { log in try await body(log.createTopic(Self.name).partitions[0]) }
  }

  @Test(arguments: Compression.allCases)
  func refusesBatchesWhoseHeaderIsFalse(compression: Compression) async throws {
    let changes: [(String, (inout RecordBatchHeader) -> Void)] = [
      (
        "more records",
        {
          $0.recordCount = 4
          $0.lastOffsetDelta = 3
        }
      ),
      (
        "fewer records",
        {
          $0.recordCount = 2
          $0.lastOffsetDelta = 1
        }
      ),
      (
        "the most records",
        {
          $0.recordCount = .max
          $0.lastOffsetDelta = .max - 1
        }
      ),
      ("the most offsets", { $0.lastOffsetDelta = .max }),
      (
        "no records",
        {
          $0.recordCount = 0
          $0.lastOffsetDelta = -1
        }
      ),
      ("another compression", { $0.attributes.compression = compression == .gzip ? .zstd : .gzip }),
      ("a producer without an epoch", { $0.producerID = 7 }),
      ("a transaction without a producer", { $0.attributes.isTransactional = true }),
    ]
    try await withPartition { partition in
      for (name, change) in changes {
        let batch = try makeBatch(Self.records, compression: compression, change)
        await #expect(throws: LogError.self, "\(name)") { try await partition.append(batch) }
      }
      let unordered = try makeBatch(Self.records, deltas: [1, 0, 2], compression: compression)
      await #expect(throws: LogError.self) { try await partition.append(unordered) }
      try await partition.append(makeBatch(Self.records, compression: compression))
      #expect(try partition.contents().map(\.offset) == [0, 1, 2])
    }
  }

  @Test(arguments: [Compression.none, .lz4], [Int64.min, -1, 9, .max])
  func correctsTheLatestTimestamp(compression: Compression, claimed: Int64) async throws {
    try await withPartition { partition in
      try await partition.append(
        makeBatch(Self.records, compression: compression) { $0.maxTimestamp = claimed })
      #expect(try await partition.firstRecord(at: 8) == TimedOffset(offset: 1, timestamp: 9))
      #expect(try partition.table.latestTimestamp() == 9)
    }
  }

  @Test(arguments: [Compression.gzip, .snappy, .lz4, .zstd])
  func limitsTheSizeAfterDecompression(compression: Compression) async throws {
    func zeros(_ count: Int) throws -> RecordBatch {
      var value = ByteBuffer()
      value.append(repeating: 0, count: count)
      return try makeBatch([Record(value: value)], compression: compression)
    }
    try await withPartition { partition in
      let admitted = try await partition.admit(zeros(1 << 20))
      #expect(admitted.payloadBytes > 1 << 20)
      await #expect(throws: LogError.record(partition.id, 0, .decompressedTooLarge(bytesMaximum: 16 << 20))) {
        try await partition.admit(zeros(16 << 20))
      }
    }
  }

  @Test func limitsTheHeadersOfARecord() async throws {
    let headers = Array(repeating: RecordHeader(key: "", value: nil), count: AdmittedBatch.headersMaximum + 1)
    let batch = try makeBatch([Record(value: nil, headers: headers)])
    try await withPartition { partition in
      await #expect(throws: LogError.self) { try await partition.append(batch) }
      await #expect(throws: LogError.tooManyHeaders(count: headers.count)) {
        try await partition.append([Record(value: nil, headers: headers)])
      }
    }
  }

  @Test(arguments: [[Int64.min], [.min + 1], [.max], [1, .min, .max], [.max, .min]])
  func anyTimestampIsReadRolledAndCompacted(timestamps: [Int64]) async throws {
    let fixture = try MaintenanceFixture()
    var settings = TopicSettings()
    settings.cleanup = .compact
    settings.segmentAge = .seconds(1)
    let tombstones = timestamps.map { Record(key: ByteBuffer("\($0)"), value: nil, timestamp: $0) }
    try await fixture.withLog { log in
      _ = try await log.createTopic(Self.name, settings).partitions[0].append(tombstones)
    }
    // Only after a restart does the age of a segment come from its records.
    try await fixture.withLog { log in
      let partition = try log.topic(Self.name).partitions[0]
      #expect(try partition.table.latestTimestamp() == timestamps.max())
      for _ in 0..<2 {
        partition.updateWriterRequests { $0.roll = true }
        try await partition.sync()
        try await partition.append(Record("later", key: "later"))
        fixture.time.advance(by: .seconds(2))
      }
      #expect(partition.table.segments.count > 1)
      try await log.compact(Self.name)
      #expect(try partition.contents().prefix(timestamps.count).map(\.timestamp) == timestamps)
    }
  }

  /// Another program may have accepted a false count, and gone on in the same segment.
  @Test(arguments: [0, 3]) func aSegmentIsRolledAtTheLimitOfItsIndex(recordsAfter: Int) async throws {
    let files = SimulatedFileSystem()
    var settings = TopicSettings()
    settings.flushBytes = .max
    let directory = try await LogFixture(files).withLog { log in
      try await log.createTopic(Self.name, settings).partitions[0].directory
    }
    let large = Record(String(repeating: "v", count: 5000), timestamp: 10)
    var segment = try makeBatch(Self.records, compression: .gzip) {
      $0.recordCount = .max
      $0.lastOffsetDelta = .max - 1
    }.bytes
    let end = Int64(Int32.max) + Int64(recordsAfter)
    for offset in Int64(Int32.max)..<end {
      segment.append(
        try makeBatch([Record("k", String(repeating: "v", count: 5000), at: offset)], baseOffset: offset)
          .bytes)
    }
    try files.replace(atomically: directory.log(0), with: segment)
    try CleanShutdown.remove(directory)
    try await LogFixture(files).withLog { log in
      let partition = try log.topic(Self.name).partitions[0]
      for _ in 0..<3 { try await partition.append(large) }
      #expect(partition.table.segments.map(\.base) == [0, max(end, 1 << 31)])
      let offsets = try partition.contents(from: .offset(LogOffset(Int64(Int32.max)))).map(\.offset)
      #expect(offsets == Array(Int64(Int32.max)..<end + 3))
    }
  }

  @Test func readersOfADeletedTopicAreNotUsedForItsSuccessor() async throws {
    try await LogFixture().withLog { log in
      for text in ["old", "new"] {
        let partition = try await log.createTopic(Self.name).partitions[0]
        for _ in 0..<5 { try await partition.append(Record(text)) }
        // The first read leaves a reader at the offset of the second.
        let offset: LogOffset = text == "old" ? 0 : 1
        let (bytes, next) = try #require(
          try await partition.batches(from: offset, before: 5, bytesMaximum: 1))
        #expect(try RecordBatch(validating: bytes).records().map(\.text) == [text])
        try await log.deleteTopic(Self.name)
        #expect(log.shared.readers.take(of: partition.table, at: next) == nil)
      }
    }
  }
}
