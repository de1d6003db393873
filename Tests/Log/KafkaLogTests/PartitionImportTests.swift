import Core
import EventLog
import LogReplication
import Testing

@testable import KafkaLog

@Suite struct PartitionImportTests {
  private let id: PartitionID
  private static let topic = UUID(high: 1, low: 1)

  init() throws { id = PartitionID(try TopicName("orders"), 0) }

  private func batch(_ offsets: Range<Int64>, producer: ProducerSequence? = nil) throws -> RecordBatch {
    let records = offsets.map { offset in
      // Kafka would replace the first timestamp, and refuse the second.
      let time: Int64 = offset == 0 ? 0 : .max / 2
      let record = Record(
        value: ByteBuffer("\(offset)"), headers: [RecordHeader(key: RecordStamp.headerKey, value: nil)],
        timestamp: time)
      return StoredRecord(offset: offset, timestamp: time, record: record)
    }
    return try RecordBatch(read: records, covering: offsets, leaderEpoch: 3, producer: producer)
  }

  /// The records as Kafka has them, each followed by a marker.
  private func export(_ batches: [RecordBatch], hidden: Set<Int> = []) throws -> (
    [StoredRecord], PartitionBounds
  ) {
    var export = PartitionExport(PartitionBounds(topicID: Self.topic), of: id)
    for (index, batch) in batches.enumerated() {
      try export.add(batch, epoch: 3, startsSegment: index == 1, isHidden: hidden.contains(index), now: 1000)
    }
    var bounds = export.bounds
    bounds.kafkaEnd = max(0, Int64(export.records.count) * 2 - 1)
    return (
      export.records.enumerated().map { StoredRecord(offset: Int64($0) * 2, timestamp: 1, record: $1) },
      bounds
    )
  }

  private func local(end: Int64, epoch: Int32 = 3) -> ReplicaProgress {
    ReplicaProgress(end: end, highWatermark: end, epochs: LeaderEpochCheckpoint().adding(epoch, at: 0))
  }

  private func read(_ records: [StoredRecord], _ bounds: PartitionBounds, from: ReplicaProgress? = nil) throws
    -> PartitionImport
  {
    guard
      case .read(var reader) = try PartitionImport.start(
        id, from: from ?? local(end: 0), to: bounds, isOutdated: false)
    else { throw ReplicationError("not readable") }
    repeat {
      reader.needsSeek = false
      for stored in records { try reader.take(stored, bounds) }
      reader.noteEnd(bounds.kafkaEnd)
      try reader.complete(bounds)
    } while reader.needsSeek
    return reader
  }

  private func ranges(_ reader: PartitionImport) -> [Range<Int64>] {
    reader.batches.map { $0.batch.header.baseOffset..<$0.batch.header.nextOffset }
  }

  @Test func batchesReturnByteForByte() throws {
    let batches = [
      try batch(0..<3), try batch(3..<5, producer: ProducerSequence(id: 7, epoch: 1, sequence: 9)),
    ]
    let (records, bounds) = try export(batches)
    #expect(records.allSatisfy { $0.record.timestamp == 1000 })
    let reader = try read(records, bounds)
    #expect(reader.batches.map(\.batch.bytes) == batches.map(\.bytes))
    #expect(reader.batches.map(\.startsSegment) == [false, true])
  }

  @Test func recordsThatKafkaWouldRefuseOrChangeReturnAsTheyWere() throws {
    let headers = [RecordHeader(key: "a\0b", value: ByteBuffer()), RecordHeader(key: "", value: nil)]
    let record = Record(value: ByteBuffer("value"), headers: headers, timestamp: 1)
    let sent = RecordStamp(topicID: Self.topic, offset: 4, epoch: 3, timestamp: 1).stamping(
      record, needsKey: true)
    #expect(sent.key != nil && sent.headers.map(\.key) == [RecordStamp.headerKey])
    #expect(RecordStamp(of: sent)?.original(of: sent) == record)
  }

  private func batches(of records: [Record]) throws -> [RecordBatch] {
    try zip(Int64(0)..., records).map { offset, record in
      try RecordBatch(
        read: [StoredRecord(offset: offset, timestamp: 1, record: record)], covering: offset..<offset + 1,
        leaderEpoch: 3)
    }
  }

  private func bytes(parts: Int) -> ByteBuffer {
    var bytes = ByteBuffer()
    for part in 0..<parts { bytes.append(repeating: UInt8(part), count: RecordSplitter.partBytes) }
    return bytes
  }

  @Test(arguments: 0..<5) func largeRecordsAreSplitAndReturnFromAnyOffset(start: Int) throws {
    let long = bytes(parts: 2)
    let header = RecordHeader(key: "ce_type", value: ByteBuffer("type"))
    let batches = try batches(of: [
      Record(key: long, value: nil), Record(key: bytes(parts: 1), value: ByteBuffer()),
      Record(value: nil, headers: [RecordHeader(key: "long", value: long)]),
      Record(value: nil, headers: [header]),
      // The first guess of a reader is in the middle of these parts.
      Record(key: ByteBuffer("key"), value: bytes(parts: 12), headers: [header]),
    ])
    let (records, bounds) = try export(batches)
    let sizes = records.map { RecordEncoding.byteCount($0.record, timestampDelta: 0, offsetDelta: 0) }
    #expect(sizes.allSatisfy { $0 < RecordSplitter.partBytes + 1000 })
    let copies = try read(records, bounds, from: local(end: Int64(start))).batches
    let areEqual = copies.map(\.batch.bytes) == batches[start...].map(\.bytes)
    #expect(areEqual)
  }

  @Test(arguments: 0..<4) func aRecordThatLacksAPartIsLostOrCompacted(lost: Int) throws {
    var (records, bounds) = try export(
      batches(of: [Record(value: bytes(parts: 2)), Record(value: bytes(parts: 2))]))
    records.remove(at: lost)
    #expect(throws: ReplicationError("the Kafka cluster has lost the records of orders-0 from offset 0 to 0"))
    {
      try read(records, bounds)
    }
    bounds.sparseEnd = .max
    #expect(try read(records, bounds).batches.flatMap { try $0.batch.records().map(\.offset) } == [1])
  }

  @Test func hiddenBatchesLeaveNoGapButThoseOfARepairStay() throws {
    let (records, bounds) = try export(
      [0..<1, 1..<3, 3..<4, 6..<7, 7..<9].map { try batch($0) }, hidden: [1, 4])
    let reader = try read(records, bounds)
    #expect(ranges(reader) == [0..<1, 1..<4, 6..<7, 7..<9])
    #expect(reader.batches.map(\.gap) == [nil, nil, 4..<6, nil])
    #expect(reader.batches.map(\.batch.header.attributes.isControl) == [false, false, false, true])
  }

  @Test func aLostEndStaysABatchWithoutRecords() throws {
    let (records, bounds) = try export([try batch(0..<1), try RecordBatch(read: [], before: 4)])
    let reader = try read(records, bounds)
    #expect(ranges(reader) == [0..<1, 1..<4] && reader.batches.last?.batch.header.recordCount == 0)
  }

  /// Each bit of `erased` stands for an offset.
  @Test(arguments: [false, true]) func erasedOffsetsAreNoLoss(hasGap: Bool) throws {
    let start: Int64 = hasGap ? 2 : 0
    let ranges: [Range<Int64>] = hasGap ? [2..<5, 5..<6, 6..<8] : [0..<3, 3..<4, 4..<6]
    for erased in Int64(1)..<64 {
      let bits: Int64 = erased << start
      var batches = try ranges.map { try batch($0).erasing { !(bits >> $0.offset).isMultiple(of: 2) } }
      let kept = try batches.flatMap { try $0.records() }
      // A log can move to Kafka again.
      for _ in 0..<2 {
        let markers = batches.indices.filter { batches[$0].header.attributes.isControl }
        let (records, bounds) = try export(batches, hidden: Set(markers))
        batches = try read(records, bounds).batches.map(\.batch)
        let intact = batches.map(\.header).filter { !$0.lacksRecords(from: $0.baseOffset) }
        let offsets: [Int64] = intact.flatMap { $0.baseOffset..<$0.nextOffset }
        let copies = try batches.filter { !$0.header.attributes.isControl }.flatMap { try $0.records() }
        #expect(offsets == Array(ranges.joined()) && copies == kept, "\(erased)")
      }
    }
  }

  @Test(arguments: [0, 1]) func anErasureDoesNotHideACompaction(compacted: Int) throws {
    var (records, bounds) = try export([try batch(0..<4).erasing { $0.offset % 2 == 1 }])
    records.remove(at: compacted)
    bounds.sparseEnd = .max
    let headers = try read(records, bounds).batches.map(\.batch.header)
    #expect(headers.count { $0.lacksRecords(from: $0.baseOffset) } == 1)
  }

  @Test func aRecordFromTheFutureExpiresByItsArrivalAndIsFoundByItsTimestamp() throws {
    let (records, bounds) = try export([try batch(0..<1), try batch(1..<2)])
    let totals = records.compactMap { RecordStamp(of: $0.record)?.totals }
    #expect(totals[1].latest == Int64.max / 2)
    #expect(totals.map(\.retentionTime) == [0, 1000])
    #expect(try LeaderRecord(LeaderRecord.bounds(id, bounds).encoded()) == .bounds(id, bounds))
    var later = bounds.totals
    for (timestamp, expected) in [(500, 1000), (1500, 1500), (-1, 2000)] as [(Int64, Int64)] {
      later.add(bytes: 1, timestamp: timestamp, now: 2000)
      #expect(later.retentionTime == expected && later.latest == .max / 2)
    }
  }

  @Test func recordsThatTheLeaderDeletesDuringTheReadAreNotCalledLost() throws {
    var (records, bounds) = try export([try batch(0..<3), try batch(3..<5)])
    let start = try PartitionImport.start(id, from: local(end: 0), to: bounds, isOutdated: false)
    guard case .read(var reader) = start else { throw ReplicationError("not readable") }
    bounds.first = 3
    bounds.kafkaFirst = records[3].offset
    #expect(throws: PartitionImport.Overtaken.self) { try reader.take(records[3], bounds) }
  }

  @Test(arguments: [0, 2, 4]) func aRecordThatKafkaHasLostIsNeverSkipped(lost: Int) throws {
    var (records, bounds) = try export([try batch(0..<3), try batch(3..<5)])
    records.remove(at: lost)
    #expect(
      throws: ReplicationError(
        "the Kafka cluster has lost the records of orders-0 from offset \(lost) to \(lost)")
    ) {
      try read(records, bounds)
    }
    bounds.sparseEnd = .max
    #expect(try read(records, bounds).end == 5)
  }

  @Test func aNodeFindsItsPlaceBehindManyAbortedRecords() throws {
    var (records, bounds) = try export((0..<200).map { try batch($0..<$0 + 1) })
    records = records.map {
      StoredRecord(offset: $0.offset + ($0.offset > 380 ? 5000 : 0), timestamp: 1, record: $0.record)
    }
    bounds.kafkaEnd += 5000
    #expect(ranges(try read(records, bounds, from: local(end: 188))) == (188..<200).map { $0..<$0 + 1 })
  }

  @Test(arguments: [3, 5]) func aCopyWithAnotherHistoryIsRefused(end: Int64) throws {
    let (records, bounds) = try export([try batch(0..<3), try batch(3..<5)])
    let error = #expect(throws: ReplicationError.self) {
      try read(records, bounds, from: local(end: end, epoch: 2))
    }
    #expect(error?.description.contains("differs") == true)
  }

  @Test func recordsOfOtherProgramsAndLaterTopicsAreIgnored() throws {
    var (records, bounds) = try export([try batch(0..<2)])
    let later = RecordStamp(
      topicID: UUID(high: 2, low: 2), offset: 2, epoch: 3, timestamp: 1, endsBatch: true)
    records.insert(StoredRecord(offset: 1, timestamp: 1, record: Record(value: ByteBuffer("foreign"))), at: 1)
    records.append(StoredRecord(offset: 9, timestamp: 1, record: Record(value: nil, headers: [later.header])))
    bounds.kafkaEnd = 3
    let reader = try read(records, bounds)
    #expect(ranges(reader) == [0..<2] && reader.foreignRecords == 1)
  }

  @Test func theStartDependsOnWhatKafkaStillHas() throws {
    let rows: [(end: Int64, sparseEnd: Int64, purgedEnd: Int64, isOutdated: Bool, start: String)] = [
      (21, 0, 0, false, "wait"), (20, 0, 0, false, "read"), (10, 0, 0, false, "read"),
      (9, 0, 0, false, "reset"),
      (15, .max, 0, false, "read"), (15, .max, 0, true, "reset"), (15, 0, 0, true, "read"),
      (20, .max, 0, true, "read"),
      (15, .max, 16, false, "reset"), (15, .max, 15, false, "read"),
    ]
    for row in rows {
      let bounds = PartitionBounds(
        topicID: Self.topic, first: 10, end: 20, kafkaFirst: 30, kafkaEnd: 50, epoch: 3,
        sparseEnd: row.sparseEnd,
        purgedEnd: row.purgedEnd)
      let start = try PartitionImport.start(
        id, from: local(end: row.end), to: bounds, isOutdated: row.isOutdated)
      #expect("\(start)".hasPrefix(row.start), "\(row)")
    }
  }
}
