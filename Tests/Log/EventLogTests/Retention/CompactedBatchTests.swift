import Core
import Disk
import SimulatedDisk
import Testing

@testable import EventLog

@Suite("Batches after compaction")
struct CompactedBatchTests {
  private static let day: Int64 = 86_400_000

  private static func tombstone(_ key: String, timestamp: Int64? = nil) -> Record {
    Record(key: ByteBuffer(key), value: nil, headers: [], timestamp: timestamp)
  }

  private static func headers(_ table: SegmentTable) throws -> [RecordBatchHeader] {
    var options = BatchReader.Options()
    options.controlBatches = true
    var reader = try BatchReader(table, from: table.extent(.written).first, options: options)
    var headers: [RecordBatchHeader] = []
    while let batch = try reader.next() { headers.append(batch.header) }
    return headers
  }

  @Test(
    arguments: Compression.allCases)
  func keepsTombstonesForTheirRetention(_ compression: Compression) throws {
    let filling = String(repeating: "y", count: 100)
    let partition = try BarePartition(
      [
        [.init(records: [Record(filling, key: "a"), Record(filling, key: "b")], compression: compression)],
        [
          .init(
            records: [
              Self.tombstone("a", timestamp: 5), Record(filling + filling, key: "c", timestamp: 77),
              Self.tombstone("never", timestamp: 6),
            ], compression: compression)
        ],
      ], settings: CompactionTests.settings())
    let table = partition.table(on: partition.files)
    var history = PartitionMaintenance.History()
    let first: Int64 = 10 * Self.day
    let expected = CompactionTests.model(partition.records, before: 5)
    #expect(expected.map(\.offset) == [1, 2, 3, 4, 5])
    try CompactionTests.run(partition, on: table, &history, now: first)
    #expect(try table.contents() == expected)
    #expect(try Self.headers(table)[1].attributes.hasDeleteHorizon)
    #expect(try Self.headers(table)[1].baseTimestamp == first + Self.day)
    #expect(try Self.headers(table)[0].attributes.compression == compression)
    // The horizon is exact, and a later pass does not extend it.
    try CompactionTests.run(partition, on: table, &history, now: first + Self.day - 1)
    #expect(try table.contents() == expected)
    try CompactionTests.run(partition, on: table, &history, now: first + Self.day)
    #expect(try table.contents().map(\.offset) == [1, 3, 5])
    #expect(try table.contents() == expected.filter { $0.offset != 2 && $0.offset != 4 })
  }

  @Test func keepsTombstonesUntilSlowestConsumerReadThem() throws {
    let partition = try BarePartition(
      [
        [.init(records: [Record("1", key: "a"), Record("1", key: "b")])],
        [.init(records: [Self.tombstone("a")]), .init(records: [Self.tombstone("b")])],
      ], settings: CompactionTests.settings())
    let table = partition.table(on: partition.files)
    var history = PartitionMaintenance.History()
    try CompactionTests.run(partition, on: table, &history, now: 0)
    let lowest = try position("slow", 3)
    var part = try CompactionTests.run(partition, on: table, &history, now: 2 * Self.day, lowest: lowest)
    #expect(part.heldBackTombstones == 1)
    #expect(part.heldBack == RetentionBlocker(lowest))
    #expect(try table.contents().map(\.offset) == [3, 4])
    part = try CompactionTests.run(
      partition, on: table, &history, now: 2 * Self.day, lowest: try position("slow", 4))
    #expect(part.heldBackTombstones == 0)
    #expect(part.heldBack == nil)
    #expect(try table.contents().map(\.offset) == [4])
    // The last batch of a segment is kept without records, because it marks the segment's end.
    #expect(try Self.headers(table).map(\.recordCount) == [0, 1])
    #expect(try Self.headers(table).map(\.nextOffset) == [4, 5])
  }

  @Test func keepsProducerSequences() throws {
    func sequence(_ id: Int64, _ sequence: Int32) -> ProducerSequence {
      ProducerSequence(id: id, sequence: sequence)
    }
    var partition = try BarePartition(
      [
        [
          .init(records: [Record("1", key: "a"), Record("1", key: "b")], producer: sequence(7, 0)),
          .init(records: [Record("2", key: "a")], producer: sequence(8, 0)),
        ],
        [.init(records: [Record("3", key: "a"), Record("3", key: "b")], producer: sequence(8, 1))],
        [.init(records: [Record("4", key: "a"), Record("4", key: "b")])],
      ], settings: CompactionTests.settings())
    partition.settings.producersMaximum = 10
    let before = try partition.recover(partition.files.copy()).producers
    let table = partition.table(on: partition.files)
    var history = PartitionMaintenance.History()
    _ = try PartitionCompaction(
      table: table, settings: partition.settings, now: 0, lowest: nil, producers: before, keysMaximum: 10,
      isRequested: true
    ).run(&history)
    #expect(try table.contents() == CompactionTests.model(partition.records, before: 7))
    let after = try partition.recover(partition.files.copy()).producers
    #expect(after.snapshot == before.snapshot)
    for (sequence, count) in [
      (sequence(7, 0), 2), (sequence(8, 0), 1), (sequence(8, 1), 2), (sequence(8, 3), 1),
    ] {
      #expect(after.evaluate(sequence, count: count) == before.evaluate(sequence, count: count))
    }
  }

  @Test func keepsHeadersAndEmptyValues() throws {
    var records = [
      Record("1", key: ""), Record("", key: "empty"), Record("old", key: "h"),
      Record(
        key: ByteBuffer("h"), value: ByteBuffer("new"),
        headers: [
          RecordHeader(key: "ce_type", value: ByteBuffer("t")), RecordHeader(key: "none", value: nil),
          RecordHeader(key: "ce_type", value: ByteBuffer()),
        ], timestamp: -5),
    ]
    records.append(Self.tombstone("gone", timestamp: 1 << 50))
    let partition = try BarePartition(
      [[.init(records: records)], [.init(records: [Record("2", key: "")])]],
      settings: CompactionTests.settings())
    let table = partition.table(on: partition.files)
    var history = PartitionMaintenance.History()
    try CompactionTests.run(partition, on: table, &history)
    #expect(try table.contents() == CompactionTests.model(partition.records, before: 6))
    #expect(try table.contents().map(\.offset) == [1, 3, 4, 5, 6])
  }

  @Test func keepsRecordsWithoutKeys() throws {
    let partition = try BarePartition(
      [[.init(records: [Record("1"), Record("1", key: "a"), Record("2"), Record("2", key: "a")])]],
      settings: CompactionTests.settings())
    let table = partition.table(on: partition.files)
    var history = PartitionMaintenance.History()
    try CompactionTests.run(partition, on: table, &history)
    #expect(try table.contents().map(\.offset) == [0, 2, 3, 4])
  }

  @Test func opensAfterCompactionWasDisabled() throws {
    var partition = try CompactionTests.partition()
    let table = partition.table(on: partition.files)
    var history = PartitionMaintenance.History()
    try CompactionTests.run(partition, on: table, &history)
    let expected = try table.contents()
    partition.settings.cleanup = .delete
    for isLost in [false, true] {
      let files = partition.files.copy()
      if isLost {
        for entry in try files.list("/log/events-0") where entry.name.hasSuffix("index") {
          try files.remove("/log/events-0" / entry.name)
        }
      }
      let recovered = try partition.recover(files)
      #expect(recovered.damage == nil)
      #expect(try partition.contents(recovered, on: files) == expected)
    }
  }

  @Test func removesWhatTransactionsLeaveBehind() throws {
    var keys = CompactionKeys(keysMaximum: 10)
    let key = ByteBuffer("a")
    let isNoted = keys.note(key.readable, at: 9)
    #expect(isNoted)
    let aborted = AbortedTransaction(producerID: 7, firstOffset: 4, lastOffset: 6, lastStableOffset: 7)
    var filter = BatchFilter(
      keys: keys, end: 200, now: 0, tombstoneMilliseconds: 0, lowestPosition: .max,
      producers: ProducerTable(entriesMaximum: 1), aborted: AbortedTransactions([aborted]))
    func evaluate(_ batch: RecordBatch, at offset: Int64) throws -> BatchFilter.BatchAction {
      // The checksum leaves the offset out.
      var bytes = batch.bytes
      bytes.withMutableReadableBytes { $0.storeBytes(of: offset.bigEndian, as: Int64.self) }
      return try filter.evaluate(try RecordBatch(validating: bytes), mustStay: false, bytesMaximum: .max)
    }
    func data(_ producer: Int64) throws -> RecordBatch {
      try RecordBatch(
        transactional: [Record("1", key: "a")], producerID: producer, producerEpoch: 0, timestamp: 0)
    }
    func end(_ kind: ControlRecord.Kind) throws -> RecordBatch {
      try RecordBatch(ending: kind, producerID: 7, producerEpoch: 0, coordinatorEpoch: 0, timestamp: 0)
    }
    guard case .gone = try evaluate(data(7), at: 5), case .gone = try evaluate(data(8), at: 5),
      case .gone = try evaluate(end(.commit), at: 8), case .unchanged = try evaluate(end(.abort), at: 6),
      case .changed(let latest) = try evaluate(data(7), at: 9)
    else {
      Issue.record("a batch was not handled by its transaction")
      return
    }
    // Its end marker is removed, so it must not look like part of an open transaction.
    #expect(!latest.header.attributes.isTransactional)
    #expect(try latest.records().map(\.text) == ["1"])
  }
}
