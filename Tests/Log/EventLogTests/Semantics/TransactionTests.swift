import Core
import Disk
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// Transactions of Kafka producers in a partition, compared with a model over random histories.
@Suite struct TransactionTests {
  /// The partition as a reader of committed records must see it.
  private struct Model {
    var committed: [String] = []
    /// Records of open transactions and everything behind the first of them, in the order of their offsets.
    var records: [(text: String, producer: Int64?, offset: Int64)] = []
    var aborted: Set<String> = []
    var open: [Int64: Int64] = [:]

    var lastStableOffset: Int64? { open.values.min() }

    var visible: [String] {
      records.filter { $0.offset < lastStableOffset ?? .max && !aborted.contains($0.text) }.map(\.text)
    }
  }

  /// Reads like a client: whole batches, without those of aborted transactions.
  private func committed(_ partition: Partition) async throws -> [String] {
    let end = partition.lastStableOffset
    var options = BatchReader.Options()
    options.controlBatches = true
    var subscription = try await partition.subscribe(from: .beginning, options: options)
    var found: [String] = []
    while true {
      let offset = subscription.nextOffset
      guard var bytes = try await subscription.nextBatches(bytesMaximum: 700, before: end) else {
        return found
      }
      var aborted = partition.abortedTransactions(in: offset..<subscription.nextOffset)
      var skipped: Set<Int64> = []
      while !bytes.isEmpty {
        let header = try RecordBatchHeader(parsing: bytes.readable)
        let batch = try RecordBatch(validating: bytes.split(header.totalBytes))
        for begun in aborted where begun.firstOffset <= header.lastOffset { skipped.insert(begun.producerID) }
        aborted.removeAll { $0.firstOffset <= header.lastOffset }
        if header.attributes.isControl {
          if batch.bytes.withReadableBytes({ ControlRecord.isAbort($0) }) {
            skipped.remove(header.producerID)
          }
        } else if !header.attributes.isTransactional || !skipped.contains(header.producerID) {
          found += try batch.records().map(\.text)
        }
      }
    }
  }

  /// Runs random steps of some producers.
  private func run(
    _ steps: Int, on partition: Partition, _ model: inout Model, _ random: inout SeededGenerator,
    compacts: Bool
  ) async throws {
    for _ in 0..<steps {
      let producer = Int64.random(in: 1...5, using: &random)
      let number = model.records.count
      switch Int.random(in: 0..<10, using: &random) {
      case 0..<5:
        let records = (0..<Int.random(in: 1...3, using: &random)).map { index in
          Record("\(number + index)", key: compacts ? "k\(number + index)" : nil)
        }
        let batch = try RecordBatch(
          transactional: records, producerID: producer, producerEpoch: 0, timestamp: 1)
        let receipt = try await partition.append(batch)
        for (index, record) in records.enumerated() {
          let text = record.value.flatMap { String(validating: $0) } ?? ""
          model.records.append((text, producer, receipt.first.value + Int64(index)))
        }
        if model.open[producer] == nil { model.open[producer] = receipt.first.value }
      case 5:
        let receipt = try await partition.append(Record("\(number)", key: compacts ? "k\(number)" : nil))
        model.records.append(("\(number)", nil, receipt.first.value))
      default:
        guard let start = model.open.removeValue(forKey: producer) else { continue }
        let aborts = Bool.random(using: &random)
        try await partition.append(
          try RecordBatch(
            ending: aborts ? .abort : .commit, producerID: producer, producerEpoch: 0, coordinatorEpoch: 0,
            timestamp: 1))
        if aborts {
          let lost = model.records.filter { $0.producer == producer && $0.offset >= start }
          model.aborted.formUnion(lost.map(\.text))
        }
      }
      #expect(partition.lastStableOffset.value == model.lastStableOffset ?? partition.extent().end.value)
    }
  }

  @Test(arguments: [1, 2]) func aBatchOfAnEndedTransactionHasNoDuplicates(count: Int) async throws {
    func batch(count: Int, sequence: Int32) throws -> RecordBatch {
      try makeBatch((0..<count).map { Record("\($0)") }) { header in
        header.producerID = 7
        header.producerEpoch = 0
        header.baseSequence = sequence
        header.attributes.isTransactional = true
      }
    }
    try await LogFixture().withLog { log in
      let partition = try await log.createTopic(TopicName("orders")).partitions[0]
      try await partition.append(batch(count: 2, sequence: 0))
      #expect(try await partition.append(batch(count: 2, sequence: 0)).isDuplicate)
      try await partition.append(
        RecordBatch(ending: .abort, producerID: 7, producerEpoch: 0, coordinatorEpoch: 0, timestamp: 1))
      let reusing = try batch(count: count, sequence: 0)
      await #expect(throws: LogError.sequenceGap(producer: 7, expected: 2, got: 0)) {
        try await partition.append(reusing)
      }
      #expect(try await !partition.append(batch(count: count, sequence: 2)).isDuplicate)
    }
  }

  @Test(arguments: 1...12)
  func readersSeeCommittedRecordsOnly(_ seed: UInt64) async throws {
    var random = SeededGenerator(seed: seed)
    var files = SimulatedFileSystem()
    let name = try TopicName("orders")
    let compacts = seed.isMultiple(of: 2)
    var settings = smallSegments()
    if compacts { settings.cleanup = .compact }
    var model = Model()
    try await LogFixture(files).withLog { log in _ = try await log.createTopic(name, settings) }
    for round in 0..<4 {
      let fixture = try LogFixture(files)
      let log = try await fixture.open()
      let partition = try log.topic(name).partitions[0]
      #expect(try await committed(partition) == model.visible, "after restart \(round)")
      try await run(60, on: partition, &model, &random, compacts: compacts)
      #expect(try await committed(partition) == model.visible)
      if compacts {
        _ = try await log.compact(name)
        #expect(try await committed(partition) == model.visible, "after compaction")
      }
      // Every other time the machine loses its power.
      let survivor = files.afterCrash(.nothing)
      try await log.close()
      if !round.isMultiple(of: 2) { files = survivor }
    }
  }

  @Test(arguments: [false, true])
  func compactionRefusesWithoutTransactionIndex(isMarkerInActiveSegment: Bool) async throws {
    let files = SimulatedFileSystem()
    let fixture = try LogFixture(files)
    let name = try TopicName("orders")
    let directory = try await fixture.withLog { log in
      var settings = smallSegments()
      settings.cleanup = .compact
      let partition = try await log.createTopic(name, settings).partitions[0]
      try await partition.append(Record("good", key: "a"))
      try await partition.append(
        RecordBatch(transactional: [Record("bad", key: "a")], producerID: 7, producerEpoch: 0, timestamp: 1))
      let marker = try RecordBatch(
        ending: .abort, producerID: 7, producerEpoch: 0, coordinatorEpoch: 0, timestamp: 1)
      if !isMarkerInActiveSegment { try await partition.append(marker) }
      for _ in 0..<6 { try await partition.append(Record(String(repeating: "z", count: 900), key: "z")) }
      if isMarkerInActiveSegment { try await partition.append(marker) }
      return partition.directory
    }
    for file in try files.list(directory.path) where file.name.hasSuffix(".txnindex") {
      try files.remove(directory.path / file.name)
    }
    // Otherwise the start would notice it.
    var manifest = try #require(try PartitionManifest.read(directory))
    manifest.abortedChecksum = AbortedTransactions().checksum(from: 0)
    try manifest.store(in: directory)
    try await fixture.withLog { log in
      let error = await #expect(throws: LogError.self) { try await log.compact(name) }
      #expect(error?.description.contains("`varve log repair orders --partition 0`") == true)
      let damage = try log.topic(name).partitions[0].damage
      #expect(damage == error)
    }
    _ = try PartitionRepair(try LogDirectory(path: fixture.path, files: files).partition(directory.partition))
      .run()
    try await fixture.withLog { log in
      try await log.compact(name)
      let values = try await committed(log.topic(name).partitions[0])
      #expect(values.filter { $0.count < 900 } == ["good"])
    }
  }

  // MARK: Lost indexes and markers

  /// A partition with a batch for each letter: `t` of a transaction, `A` its abort, `C` its commit, and `.` a large one
  /// of no transaction, four of which fill a segment. The text of a record begins with its offset.
  private func written(_ history: String, isClosed: Bool = true) async throws -> ToolsFixture {
    let fixture = try ToolsFixture()
    let running = try await fixture.withLog { log in
      let partition = try await log.createTopic(fixture.id.topic, ToolsFixture.settings).partitions[0]
      for (offset, letter) in history.enumerated() {
        switch letter {
        case ".": try await partition.append(Record("\(offset)" + String(repeating: " ", count: 880)))
        case "t":
          try await partition.append(
            RecordBatch(transactional: [Record("\(offset)")], producerID: 7, producerEpoch: 0, timestamp: 1))
        default:
          try await partition.append(
            RecordBatch(
              ending: letter == "A" ? .abort : .commit, producerID: 7, producerEpoch: 0, coordinatorEpoch: 0,
              timestamp: 1))
        }
      }
      return fixture.files.copy()
    }
    return isClosed ? fixture : try fixture.on(running)
  }

  /// The offsets of the transactional records that a consumer of committed records gets.
  private func visible(_ fixture: ToolsFixture) async throws -> [Int] {
    try await fixture.withLog { log in
      let partition = try log.partition(fixture.id)
      #expect(partition.lastStableOffset == partition.extent().end)
      return try await committed(partition).compactMap { Int($0) }
    }
  }

  private func transactionIndex(_ fixture: ToolsFixture) throws -> String {
    try #require(try fixture.files.list(fixture.directory).first { $0.name.hasSuffix(".txnindex") }).name
  }

  private func damageBatch(_ offset: Int64, in fixture: ToolsFixture) throws {
    let base = try #require(try fixture.bases().last { $0 <= offset })
    let batch = try #require(try fixture.batches(of: base).first { $0.header.baseOffset == offset })
    try fixture.flip(segmentName(base), at: batch.position + 65)
  }

  enum IndexDamage: CaseIterable, Sendable { case missing, missingWithManifest, empty, stale, changed }

  @Test(arguments: IndexDamage.allCases, [false, true])
  func startRebuildsWrongTransactionIndex(_ damage: IndexDamage, isClosed: Bool) async throws {
    let fixture = try await written("tAtCtA.....tC", isClosed: isClosed)
    let name = try transactionIndex(fixture)
    switch damage {
    case .missing: try fixture.remove(name)
    case .missingWithManifest: for name in [name, SegmentDirectory.manifestName] { try fixture.remove(name) }
    case .empty: try fixture.truncate(name, to: 0)
    case .stale: try fixture.truncate(name, to: 34)
    case .changed: try fixture.flip(name, at: 9)
    }
    #expect(try fixture.verify().issues.contains { $0.file.name == name })
    #expect(try await visible(fixture) == [2, 11])
    #expect(try fixture.verify().issues.isEmpty)
  }

  @Test func partitionThatLostBothIndexAndMarkerIsNotRead() async throws {
    let fixture = try await written("tAtC.....")
    try fixture.remove(try transactionIndex(fixture))
    try damageBatch(1, in: fixture)
    await #expect(throws: LogError.self) { try await visible(fixture) }
    #expect(try fixture.repair(salvage: true).doubts.count == 1)
  }

  @Test(arguments: [Int64(2), 12])
  func deletedRecordsLeaveTransactionIndexesValid(start: Int64) async throws {
    let fixture = try await written("tA.....tA.....tAtC")
    try await fixture.withLog { log in
      try await log.deleteRecords(in: fixture.id, before: LogOffset(start))
      try await log.applyRetention()
    }
    for _ in 0..<2 {
      // Retention outdates the marker of the previous shutdown.
      #expect(try fixture.verify().issues.allSatisfy { $0.file.name == SegmentDirectory.cleanShutdownName })
      #expect(try await visible(fixture) == [16])
    }
  }

  @Test(
    arguments: [
      ("tAtC", 1, true, [2], 0), ("tCtA", 1, true, [0], 0), ("tCtC", 1, true, [0, 2], 0),
      ("tAtA", 1, true, [], 0), ("tA", 1, true, [], 0), ("tC", 1, true, [0], 0),
      ("t.AtC", 1, true, [3], 0), ("t.CtA", 1, true, [0], 0), ("ttAtC", 0, true, [3], 0),
      ("t.....A.....tC", 6, false, [12], 0), ("tC.....tA", 1, false, [0], 0),
      // After a crash, nothing else has the outcomes in the last segment.
      ("tAtC", 1, false, [0, 2], 1),
    ] as [(String, Int64, Bool, [Int], Int)])
  func repairKeepsOutcomesOrNamesItsDoubts(
    _ history: String, damaged: Int64, isClosed: Bool, expected: [Int], doubts: Int
  ) async throws {
    let fixture = try await written(history, isClosed: isClosed)
    try damageBatch(damaged, in: fixture)
    #expect(try fixture.repair(salvage: true).doubts.count == doubts)
    #expect(try fixture.verify().issues.allSatisfy { $0.severity == .acceptedGap })
    #expect(try fixture.repair(salvage: true).isEmpty)
    #expect(try await visible(fixture) == expected)
    // The segments alone say the same.
    for entry in try fixture.files.list(fixture.directory)
    where entry.name.hasSuffix(".txnindex") || entry.name.hasSuffix(".snapshot") {
      try fixture.remove(entry.name)
    }
    #expect(try await visible(fixture) == expected)
  }

  @Test(arguments: [("tAtC", [2]), ("tCtA", [0]), ("tC", [0])], [11, 16, 18, 22, 50, 69, 77])
  func markerWithOneFlippedBitKeepsItsOutcomeAfterACrash(_ row: (String, [Int]), byte: Int) async throws {
    let fixture = try await written(row.0, isClosed: false)
    let marker = try fixture.batches(of: 0)[1]
    try fixture.files.flipBit(in: fixture.directory / segmentName(0), at: marker.position + byte)
    #expect(try fixture.repair(salvage: true).doubts.isEmpty)
    #expect(try await visible(fixture) == row.1)
  }

  @Test(arguments: ["t..", "tC."], [ControlRecord.Kind.commit, .abort])
  func repairLeavesAnUnknownOutcomeToTheCoordinator(_ history: String, _ kind: ControlRecord.Kind)
    async throws
  {
    let fixture = try await written(history, isClosed: false)
    try damageBatch(1, in: fixture)
    #expect(try fixture.repair(salvage: true).doubts.count == 1)
    #expect(try fixture.repair(salvage: true).isEmpty)
    try await fixture.withLog { log in
      let partition = try log.partition(fixture.id)
      #expect(partition.lastStableOffset == 0)
      try await partition.append(
        RecordBatch(ending: kind, producerID: 7, producerEpoch: 0, coordinatorEpoch: 0, timestamp: 1))
    }
    #expect(try fixture.repair(salvage: true).isEmpty)
    #expect(try await visible(fixture) == (kind == .commit ? [0] : []))
  }

  @Test func producerWithOpenTransactionIsNotEvicted() throws {
    var table = ProducerTable(entriesMaximum: 10)
    for id in 0..<100 as Range<Int64> {
      table.note(
        RecordBatchHeader(
          baseOffset: id, attributes: BatchAttributes(isTransactional: id == 0), lastOffsetDelta: 0,
          baseTimestamp: 0, maxTimestamp: 0, producerID: id, producerEpoch: 0, baseSequence: 0, recordCount: 1
        ))
    }
    #expect(table.openTransactions == [0: 0])
    #expect(table.entries[0] != nil && table.entries.count <= 11)
  }

  @Test func transactionFileIsRead() throws {
    let entry = AbortedTransaction(producerID: 1, firstOffset: 2, lastOffset: 5, lastStableOffset: 6)
    // As Kafka writes it.
    let hex = "0000 0000000000000001 0000000000000002 0000000000000005 0000000000000006"
    #expect(try AbortedTransactionFiles.parse(ByteBuffer(hex: hex)) == [entry])
    for broken in [
      "00", "0001" + String(hex.dropFirst(4)), hex.replacing("0000000000000005", with: "0000000000000001"),
    ] {
      #expect(try AbortedTransactionFiles.parse(ByteBuffer(hex: broken)) == nil)
    }
    #expect(AbortedTransactionFiles.parse(ByteBuffer()) == [])
  }
}
