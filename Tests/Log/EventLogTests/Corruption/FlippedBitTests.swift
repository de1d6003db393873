import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// One changed bit in a partition: it is found, never delivered, and costs at most its batch.
@Suite("Flipped bits")
struct FlippedBitTests {
  private static let count: Int64 = 30
  private let directory: FilePath = "/log/events-0"
  private let id: PartitionID
  private let pool: BlockingPool

  init() throws {
    id = PartitionID(try TopicName("events"), 0)
    pool = try BlockingPool(name: "test", threads: 2, queueLimit: 64)
  }

  private func withPartition<Result>(
    on files: SimulatedFileSystem, _ body: (Partition, EventLog) async throws -> Result
  ) async throws -> Result {
    try await LogFixture(files, pool: pool).withLog { try await body($0.topic(id.topic).partitions[0], $0) }
  }

  /// A log with one record in each batch, in three segments. The text of a record begins with its offset.
  private func filled(
    isClosed: Bool = true, _ change: (inout TopicSettings) -> Void = { _ in }
  ) async throws -> (files: SimulatedFileSystem, segments: [FilePath]) {
    let files = SimulatedFileSystem()
    var settings = smallSegments(8192)
    change(&settings)
    return try await LogFixture(files, pool: pool).withLog { [settings] log in
      let partition = try await log.createTopic(id.topic, settings).partitions[0]
      for offset in 0..<Self.count {
        try await partition.append(
          Record("\(offset) " + String(repeating: ".", count: 650), key: "\(offset)"))
      }
      let segments = partition.table.segments.map { partition.directory.log($0.base) }
      try #require(segments.count == 3)
      return (isClosed ? files : files.copy(), segments)
    }
  }

  private func repair(_ files: SimulatedFileSystem, allowsLoss: Bool = true) throws -> RepairPlan {
    var options = PartitionRepair.Options()
    options.allowsLoss = allowsLoss
    let inspector = try LogDirectory(path: "/log", files: files).partition(id)
    return try PartitionRepair(inspector, options: options, time: ManualTime()).run()
  }

  private func scrub(_ log: EventLog) async throws -> [Int] {
    var scrubber = LogScrubber(log)
    var steps = [Int]()
    while let bytes = try await scrubber.step(bytesMaximum: 2000) { steps.append(bytes) }
    return steps
  }

  /// Reads as a Kafka consumer does, and expects the records from `start` on without a hole, and then the damage.
  private func expectDamage(at damaged: Int64, in partition: Partition, from start: Int64, _ comment: Comment)
    throws
  {
    var options = BatchReader.Options()
    options.controlBatches = true
    var next = start
    let error = #expect(throws: LogError.self, comment) {
      var reader = try partition.reader(from: .offset(LogOffset(start)), options: options)
      while var batches = try reader.nextBatches(bytesMaximum: 3000) {
        while let header = BatchDetector.header(batches) {
          let record = try RecordBatch(validating: batches.split(header.totalBytes)).records()[0]
          #expect(record.offset == next && record.text.hasPrefix("\(next) "), comment)
          next += 1
        }
      }
    }
    guard case .damaged? = error else { return #expect(error == nil, comment) }
    #expect(next == damaged, comment)
  }

  // MARK: Segments

  @Test(arguments: [TopicSettings.Cleanup.delete, .compact], [false, true])
  func baseOffsetIsCheckedAndRestored(_ cleanup: TopicSettings.Cleanup, isClosed: Bool) async throws {
    let (intact, segments) = try await filled(isClosed: isClosed) { $0.cleanup = cleanup }
    let batches = try segments.flatMap { path in try intact.batchPositions(in: path).map { (path, $0) } }
    // The first and the last batch of a sealed and of the active segment, an indexed one, and others.
    for offset in TestLength.isLong ? Array(0..<Self.count) : [6, 10, 11, 22, 25, 29] {
      for bit in TestLength.isLong ? Array(0..<64) : [0, 2, 6, 63] {
        let files = intact.copy()
        let (path, position) = batches[Int(offset)]
        let comment: Comment = "bit \(bit) of offset \(offset)"
        try files.flipBit(bit % 8, in: path, at: position + 7 - bit / 8)
        try await withPartition(on: files) { partition, _ in
          #expect(partition.extent().end.value == Self.count, comment)
          for start in [0, offset] { try expectDamage(at: offset, in: partition, from: start, comment) }
        }
        #expect(try repair(files, allowsLoss: false).isExecuted, comment)
        let records = try await withPartition(on: files) { partition, _ in try partition.contents() }
        #expect(records.map(\.offset) == Array(0..<Self.count), comment)
        #expect(records.allSatisfy { $0.text.hasPrefix("\($0.offset) ") }, comment)
      }
    }
  }

  @Test(arguments: [TopicSettings.Cleanup.delete, .compact], [Int64(0), 10, 22, 29])
  func repairLosesOnlyTheDamagedBatchAndReusesNoOffset(_ cleanup: TopicSettings.Cleanup, offset: Int64)
    async throws
  {
    let (files, segments) = try await filled { $0.cleanup = cleanup }
    let (path, position) = try segments.flatMap { path in
      try files.batchPositions(in: path).map { (path, $0) }
    }[Int(offset)]
    try files.flipBit(in: path, at: position + 100)
    let damaged = try files.contents(of: path, bytesMaximum: 1 << 20)
    let refused = try repair(files, allowsLoss: false)
    #expect(
      !refused.isExecuted
        && refused.lost == [OffsetRange(first: LogOffset(offset), end: LogOffset(offset + 1))])
    #expect(try files.contents(of: path, bytesMaximum: 1 << 20) == damaged)
    #expect(try repair(files).lost == refused.lost)
    #expect(try repair(files).isEmpty)
    try await withPartition(on: files) { partition, log in
      #expect(try await partition.append(Record("new", key: "new")).first.value == Self.count)
      #expect(try partition.contents().map(\.offset) == (0...Self.count).filter { $0 != offset })
      _ = try await scrub(log)
      #expect(partition.damage == nil)
    }
  }

  /// A log whose first segment has the offsets 2, 3, 6 and 10.
  private func compacted() async throws -> (files: SimulatedFileSystem, segment: FilePath, [StoredRecord]) {
    let (files, segments) = try await filled { $0.cleanup = .compact }
    let records = try await withPartition(on: files) { partition, log in
      for key in [0, 1, 4, 5, 7, 8, 9] + Array(100..<110) {
        try await partition.append(Record(String(repeating: "x", count: 900), key: "\(key)"))
      }
      try await log.compact(id.topic)
      return try partition.contents()
    }
    return (files, segments[0], records)
  }

  @Test func overlappingBatchesThatNoBitExplainsAreBothNamed() async throws {
    let (files, segment, _) = try await compacted()
    for bit in [0, 2] { try files.flipBit(bit, in: segment, at: 7) }
    let plan = try repair(files, allowsLoss: false)
    #expect(!plan.isExecuted)
    #expect(plan.issues.contains { $0.found.contains("offsets 7 to 7 before a batch with base offset 3") })
  }

  @Test(
    arguments: [
      (1, 0, [2, 3, 6, 10]), (0, 0, [2, 3, 6, 10]), (0, 2, [2, 3, 6, 10]), (0, 63, [2, 3, 6, 10]),
      (3, 3, [2, 3, 6, 10]), (1, 1, [2, 5, 6, 10]), (2, 2, [2, 3, 6, 10]), (1, 2, [2, 5, 6, 10]),
    ] as [(Int, Int, [Int64])])
  func overlappingBatchesBesideGapsAreBothKept(batch: Int, bit: Int, expected: [Int64]) async throws {
    let (files, segment, before) = try await compacted()
    let position = try files.batchPositions(in: segment)[batch]
    try files.flipBit(bit % 8, in: segment, at: position + 7 - bit / 8)
    let plan = try repair(files, allowsLoss: false)
    #expect(plan.isExecuted && plan.issues.contains { $0.found.contains("only its order") })
    #expect(try repair(files).isEmpty)
    let after = try await withPartition(on: files) { partition, _ in try partition.contents() }
    #expect(after.map(\.text) == before.map(\.text))
    #expect(after.prefix(4).map(\.offset) == expected)
  }

  @Test func compactionDoesNotTakeAnOldRecordForTheLatest() async throws {
    let (files, segments) = try await filled { $0.cleanup = .compact }
    try await withPartition(on: files) { partition, log in
      for key in ["3"] + (100..<110).map(String.init) {
        try await partition.append(Record(String(repeating: "x", count: 900), key: key))
      }
      // The offset 3 becomes 35, which is after the new record of its key.
      try files.flipBit(5, in: segments[0], at: try files.batchPositions(in: segments[0])[3] + 7)
      await #expect(throws: LogError.self) { try await log.compact(id.topic) }
      #expect(try partition.contents(from: .offset(30)).first?.offset == 30)
    }
  }

  // MARK: Scrubbing

  @Test func scrubberReadsEverythingInSmallSteps() async throws {
    let (files, _) = try await filled()
    try await withPartition(on: files) { partition, log in
      let steps = try await scrub(log)
      #expect(steps.reduce(0, +) == partition.storedBytes + log.metadata.storedBytes)
      #expect(steps.allSatisfy { $0 < 3000 } && partition.damage == nil)
    }
  }

  enum Damage: CaseIterable, Sendable { case record, baseOffset, lastBatch, unreadable }

  @Test(arguments: Damage.allCases)
  func scrubberReportsDamageAndAppendsGoOn(_ damage: Damage) async throws {
    let (files, segments) = try await filled()
    let positions = try files.batchPositions(in: segments[0])
    try await withPartition(on: files) { partition, log in
      switch damage {
      case .record: try files.flipBit(in: segments[0], at: positions[3] + 100)
      case .baseOffset: try files.flipBit(in: segments[0], at: positions[3] + 6)
      case .lastBatch: try files.open(segments[0], .write).truncate(to: positions[positions.count - 1])
      case .unreadable:
        files.faults.add(
          FaultRule(.fail(.inputOutput), on: [.read], of: .suffix("events-0/" + segments[0].name)))
      }
      _ = try await scrub(log)
      #expect(partition.damage?.description.contains(segments[0].string) == true)
      try await partition.append(Record("more"))
      try await log.deleteRecords(in: id)
      try await log.applyRetention()
      #expect(partition.damage == nil, "the damaged segment is deleted")
    }
  }

  @Test func gapsOfAnEarlierCompactionAreNoDamage() async throws {
    let (files, _) = try await filled { $0.cleanup = .compact }
    try await withPartition(on: files) { partition, log in
      for key in stride(from: 0, to: Self.count, by: 2) {
        try await partition.append(Record(String(repeating: "x", count: 900), key: "\(key)"))
      }
      try await log.compact(id.topic)
      try await log.alterTopic(id.topic) { $0.cleanup = .delete }
      _ = try await scrub(log)
      #expect(try partition.contents().count < 40 && partition.damage == nil)
    }
  }

  // MARK: Other files

  @Test func damagedTimeIndexDeletesNoSegment() async throws {
    let (files, _) = try await filled { $0.retentionAge = .seconds(86_400) }
    let index = directory / SegmentFileName.name(0, .timeindex)
    // Bit 40 of the last timestamp is set until the year 2039.
    try files.flipBit(in: index, at: try files.status(of: index).bytes - TimeIndexEntry.byteCount + 2)
    let deleted = try await withPartition(on: files) { _, log in try await log.applyRetention().segments }
    #expect(deleted == 0)
  }

  @Test(arguments: [1, 9, 17, 25])
  func damagedTransactionIndexIsRebuilt(position: Int) async throws {
    let (files, segments) = try await filled()
    let aborted = try await withPartition(on: files) { partition, _ in
      for kind in [ControlRecord.Kind.abort, .commit] {
        try await partition.append(
          RecordBatch(transactional: [Record("x")], producerID: 7, producerEpoch: 0, timestamp: 1))
        try await partition.append(
          RecordBatch(ending: kind, producerID: 7, producerEpoch: 0, coordinatorEpoch: 0, timestamp: 1))
      }
      return partition.abortedTransactions(in: 0..<100)
    }
    try #require(aborted.count == 1)
    #expect(try repair(files).isEmpty)
    let base = try #require(SegmentFileName.parse(segments[2].name)).base
    // The offsets 30 and 31 become 31 and 63.
    try files.flipBit(
      position == 25 ? 5 : 0, in: directory / SegmentFileName.name(base, .txnindex), at: position)
    #expect(try repair(files, allowsLoss: false).steps.map(\.action) == [.rebuild])
    #expect(try repair(files).isEmpty)
    #expect(
      try await withPartition(on: files) { partition, _ in partition.abortedTransactions(in: 0..<100) }
        == aborted)
    #expect(try repair(files).isEmpty)
  }

  @Test func withoutHighWatermarkValidBatchesAreNotTruncated() async throws {
    let files = SimulatedFileSystem()
    let fixture = try LogFixture(files)
    let name = try TopicName("events")
    let directory = try await fixture.withLog { log in
      let partition = try await log.createTopic(name, smallSegments()).partitions[0]
      for text in ["damaged", "valid"] { try await partition.append(Record(text)) }
      return partition.directory
    }
    try files.flipBit(in: directory.log(0), at: 65)
    for path in [directory.highWatermark, directory.cleanShutdown] { try files.remove(path) }
    let damage = try await fixture.withLog { try $0.topic(name).partitions[0].damage }
    #expect(damage?.description.contains("valid records up to 2 follow") == true)
    _ = try PartitionRepair(try LogDirectory(path: fixture.path, files: files).partition(directory.partition))
      .run()
    let records = try await fixture.withLog { try $0.topic(name).partitions[0].contents() }
    #expect(records.map(\.text) == ["valid"])
  }

  @Test func partitionThatCannotBeOpenedStopsAloneAndLosesNothing() async throws {
    let (files, _) = try await filled(isClosed: false)
    let rule = files.faults.add(FaultRule(.fail(.accessDenied), on: [.list], of: .suffix("events-0")))
    try await withPartition(on: files) { partition, log in
      let failure = try #require(partition.damage)
      #expect(partition.status == .stopped(failure))
      #expect(throws: failure) { try partition.contents() }
      #expect(throws: failure) { try log.partition(id) }
      try await log.createTopic(TopicName("other")).partitions[0].append(Record("works"))
      files.faults.remove(rule)
      log.runMaintenance()
      try await waitUntil { partition.status == .open }
      #expect(try partition.contents().count == Int(Self.count) && partition.damage == nil)
    }
  }
}
