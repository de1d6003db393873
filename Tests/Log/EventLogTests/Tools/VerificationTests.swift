import Core
import Disk
import EventLog
import Runtime
import SimulatedDisk
import Testing

@Suite("Partition verification")
struct VerificationTests {
  @Test(
    arguments: Compression.allCases)
  func acceptsValidPartition(_ compression: Compression) async throws {
    var settings = ToolsFixture.settings
    settings.compression = compression
    let fixture = try await ToolsFixture().filled(300, settings)
    for round in 0..<2 {
      let report = try fixture.verify()
      #expect(report.issues.isEmpty, "round \(round)")
      #expect(report.records == 300 && report.batches == 300)
      #expect(report.extent == OffsetRange(first: 0, end: 300))
      #expect(try report.bytes == fixture.inspector().segments().reduce(0) { $0 + $1.bytes })
      if round == 0 { try fixture.uncleanly() }
    }
    let own = try LogDirectory(path: fixture.path, files: fixture.files)
      .partition(PartitionID(.metadata, 0))
    #expect(try PartitionVerification(own).run().issues.isEmpty)
  }

  /// A way to damage a partition, and the expected issues.
  struct Case: Sendable, CustomTestStringConvertible {
    let name: String
    /// Damages the partition, and returns the file and position that the issue must name.
    let damage: @Sendable (ToolsFixture) throws -> (file: String, position: Int?)
    let severity: VerificationIssue.Severity
    var issues = 1
    var lostRecords = 0
    var testDescription: String { name }
  }

  static let cases: [Case] = [
    Case(
      name: "a flipped byte in a record of a sealed segment",
      damage: { fixture in
        let base = try fixture.bases()[1]
        let position = try fixture.batches(of: base)[3].position
        try fixture.flip(SegmentFileName.name(base, .log), at: position + 70)
        return (SegmentFileName.name(base, .log), position)
      }, severity: .damage, issues: 2, lostRecords: 1),
    Case(
      name: "a flipped bit in a base offset, which no checksum covers",
      damage: { fixture in
        let base = try fixture.bases()[1]
        let position = try fixture.batches(of: base)[3].position
        try fixture.flip(SegmentFileName.name(base, .log), at: position + 7)
        return (SegmentFileName.name(base, .log), position)
      }, severity: .damage, issues: 2, lostRecords: 1),
    Case(
      name: "a flipped bit in a batch's length",
      damage: { fixture in
        let base = try fixture.bases()[2]
        let position = try fixture.batches(of: base)[0].position
        try fixture.flip(SegmentFileName.name(base, .log), at: position + 10)
        return (SegmentFileName.name(base, .log), position)
      }, severity: .damage, issues: 2, lostRecords: 1),
    Case(
      name: "a missing segment",
      damage: { fixture in
        let bases = try fixture.bases()
        for kind in [SegmentFileName.Kind.log, .index, .timeindex] {
          try fixture.remove(SegmentFileName.name(bases[1], kind))
        }
        return (SegmentFileName.name(bases[2], .log), 0)
      }, severity: .damage, lostRecords: -1),
    Case(
      name: "a truncated sealed segment",
      damage: { fixture in
        let base = try fixture.bases()[1]
        let batches = try fixture.batches(of: base)
        try fixture.truncate(SegmentFileName.name(base, .log), to: batches[batches.count - 2].position)
        return (SegmentFileName.name(try fixture.bases()[2], .log), 0)
      }, severity: .damage, issues: -1, lostRecords: 2),
    Case(
      name: "zeros after a sealed segment",
      damage: { fixture in
        let base = try fixture.bases()[0]
        let count = try fixture.files.status(of: fixture.directory / SegmentFileName.name(base, .log)).bytes
        try fixture.write(Array(repeating: 0, count: 500), to: SegmentFileName.name(base, .log))
        return (SegmentFileName.name(base, .log), count)
      }, severity: .damage),
    Case(
      name: "garbage after the last batch of a log that was not closed",
      damage: { fixture in
        try fixture.uncleanly()
        let base = try #require(try fixture.bases().last)
        let count = try fixture.files.status(of: fixture.directory / SegmentFileName.name(base, .log)).bytes
        try fixture.write(Array(repeating: 7, count: 300), to: SegmentFileName.name(base, .log))
        return (SegmentFileName.name(base, .log), count)
      }, severity: .unfinishedTail),
    Case(
      name: "a truncated last batch that was durable",
      damage: { fixture in
        try fixture.uncleanly()
        let base = try #require(try fixture.bases().last)
        let last = try #require(try fixture.batches(of: base).last)
        try fixture.truncate(SegmentFileName.name(base, .log), to: last.position + 30)
        return (SegmentFileName.name(base, .log), last.position)
      }, severity: .damage, lostRecords: 1),
    Case(
      name: "a missing last batch that was durable",
      damage: { fixture in
        try fixture.uncleanly()
        let base = try #require(try fixture.bases().last)
        let last = try #require(try fixture.batches(of: base).last)
        try fixture.truncate(SegmentFileName.name(base, .log), to: last.position)
        return (SegmentFileName.name(base, .log), last.position)
      }, severity: .damage, lostRecords: 1),
    Case(
      name: "damage before valid batches, without a high watermark",
      damage: { fixture in
        try fixture.uncleanly()
        try fixture.remove(SegmentDirectory.durableEndName)
        let base = try #require(try fixture.bases().last)
        let position = try fixture.batches(of: base)[0].position
        try fixture.flip(SegmentFileName.name(base, .log), at: position + 70)
        return (SegmentFileName.name(base, .log), position)
      }, severity: .damage, issues: 2, lostRecords: 1),
    Case(
      name: "an index entry that points into a batch",
      damage: { fixture in
        let base = try fixture.bases()[0]
        let name = SegmentFileName.name(base, .index)
        try fixture.write([0, 0, 0, 20, 0, 0, 4, 1], to: name, at: 0)
        return (name, 0)
      }, severity: .rebuildable),
    Case(
      name: "an index with an incomplete entry",
      damage: { fixture in
        let name = SegmentFileName.name(try fixture.bases()[0], .index)
        try fixture.truncate(name, to: 0)
        try fixture.write([0, 0, 0], to: name)
        return (name, nil)
      }, severity: .rebuildable),
    Case(
      name: "a time index without its last entry",
      damage: { fixture in
        let name = SegmentFileName.name(try fixture.bases()[0], .timeindex)
        try fixture.truncate(name, to: 0)
        return (name, nil)
      }, severity: .rebuildable),
    Case(
      name: "a time index with an early timestamp",
      damage: { fixture in
        let name = SegmentFileName.name(try fixture.bases()[0], .timeindex)
        let row = TimeIndexEntry(timestamp: 1_000_001, relativeOffset: 10)
        var bytes = [UInt8](repeating: 0, count: TimeIndexEntry.byteCount)
        bytes.withUnsafeMutableBytes { memory in
          if let base = memory.baseAddress { row.store(to: base) }
        }
        try fixture.write(bytes, to: name, at: 0)
        return (name, 0)
      }, severity: .rebuildable),
    Case(
      name: "a missing index",
      damage: { fixture in
        let name = SegmentFileName.name(try fixture.bases()[1], .index)
        try fixture.remove(name)
        return (name, nil)
      }, severity: .rebuildable),
    Case(
      name: "an index without a segment",
      damage: { fixture in
        let name = SegmentFileName.name(7_000_000, .index)
        try fixture.write([1], to: name)
        return (name, nil)
      }, severity: .leftover),
    Case(
      name: "a temporary file",
      damage: { fixture in
        try fixture.write([1], to: ".tmp-segment.1-1")
        return (".tmp-segment.1-1", nil)
      }, severity: .leftover),
    Case(
      name: "an incomplete snapshot",
      damage: { fixture in
        let name = try fixture.snapshotName()
        try fixture.truncate(name, to: 4)
        return (name, nil)
      }, severity: .rebuildable),
    Case(
      name: "a marker of another partition",
      damage: { fixture in
        try fixture.write(Array("segments 9\n".utf8), to: SegmentDirectory.cleanShutdownName, at: 22)
        return (SegmentDirectory.cleanShutdownName, nil)
      }, severity: .rebuildable),
    Case(
      name: "an incomplete high watermark",
      damage: { fixture in
        try fixture.truncate(SegmentDirectory.durableEndName, to: 9)
        return (SegmentDirectory.durableEndName, nil)
      }, severity: .rebuildable),
    Case(
      name: "malformed leader epochs",
      damage: { fixture in
        try fixture.write(Array("x".utf8), to: LeaderEpochCheckpoint.fileName, at: 0)
        return (LeaderEpochCheckpoint.fileName, nil)
      }, severity: .rebuildable),
    Case(
      name: "a malformed topic id",
      damage: { fixture in
        try fixture.truncate(SegmentDirectory.metadataName, to: 3)
        return (SegmentDirectory.metadataName, nil)
      }, severity: .rebuildable),
  ]

  @Test(arguments: cases)
  func reportsFileAndPositionOfDamage(_ damaged: Case) async throws {
    let fixture = try await ToolsFixture().filled(300)
    let before = try fixture.verify()
    let (file, position) = try damaged.damage(fixture)
    let report = try fixture.verify()
    let severe = report.issues.filter { $0.severity == damaged.severity }
    let finding = try #require(severe.first { $0.file.name == file && $0.position == position })
    #expect(!finding.expected.isEmpty && !finding.found.isEmpty)
    if damaged.issues > 0 { #expect(severe.count <= damaged.issues, "\(report.issues)") }
    #expect(report.isDamaged == (damaged.severity == .damage))
    if damaged.lostRecords >= 0 { #expect(before.records - report.records == damaged.lostRecords) }

    // Each kind of repair leaves no issue, and a log that accepts appends.
    for salvage in [false, true] {
      let copy = try fixture.on(fixture.files.copy())
      let planned = try PartitionRepair(copy.inspector(), options: .salvaging(salvage)).plan()
      let done = try copy.repair(salvage: salvage)
      #expect(planned.steps == done.steps)
      #expect(planned.extent == done.extent)
      let after = try copy.verify()
      #expect(
        after.issues.allSatisfy {
          $0.severity == .acceptedGap || $0.severity == .unfinishedTail
            || $0.file.name == SegmentDirectory.metadataName
        }, "\(after.issues)")
      if salvage { #expect(after.records == report.records, "\(done.steps)") }
      #expect(try copy.repair(salvage: salvage).steps.isEmpty)
      let (values, offsets, isOpen) = try await copy.openedContents()
      #expect(isOpen)
      #expect(values == offsets.map { "value \($0)" })
      #expect(values.count == after.records)
      let receipt = try await copy.withLog { log in
        try await log.partition(copy.id).append(Record(key: nil, value: ByteBuffer("new"), headers: []))
      }
      #expect(receipt.first == done.extent.end)
      #expect(try copy.verify().isDamaged == false)
    }
  }

  @Test func checksEveryIndexEntry() async throws {
    var settings = TopicSettings()
    settings.segmentBytes = 64 << 10
    settings.batchBytesMaximum = 8 << 10
    settings.recordBytesMaximum = 4 << 10
    settings.flushBytes = 4096
    settings.queueBytesMaximum = 64 << 10
    let fixture = try await ToolsFixture().filled(200, settings, valueBytes: 900)
    #expect(try fixture.verify().issues.isEmpty)
    let described = try fixture.inspector().segments()
    #expect(described.count > 2)
    #expect(described[1].indexEntries ?? 0 > 5 && described[1].timeEntries ?? 0 > 5)
    for (kind, byteCount) in [(SegmentFileName.Kind.index, 8), (.timeindex, 12)] {
      let name = SegmentFileName.name(described[1].base, kind)
      let bytes = try fixture.files.status(of: fixture.directory / name).bytes
      for position in stride(from: byteCount - 1, to: bytes, by: byteCount) {
        // The last byte of an entry belongs to its position or offset.
        try fixture.flip(name, at: position)
        let issues = try fixture.verify().issues
        #expect(issues.contains { $0.file.name == name && $0.severity == .rebuildable }, "\(position)")
        try fixture.flip(name, at: position)
      }
      try fixture.flip(name, at: bytes - byteCount + 2)
      #expect(try fixture.repair().steps.contains { $0.action == .rebuild && $0.file.name == name })
      #expect(try fixture.verify().issues.isEmpty)
    }
  }

  @Test func reportsAllDamagedBatches() async throws {
    let fixture = try await ToolsFixture().filled(300)
    var positions: [(Int64, Int)] = []
    for base in try fixture.bases().dropLast() {
      let batches = try fixture.batches(of: base)
      for index in [1, batches.count / 2, batches.count - 2] {
        positions.append((base, batches[index].position))
        try fixture.flip(SegmentFileName.name(base, .log), at: batches[index].position + 75)
      }
    }
    let report = try fixture.verify()
    for (base, position) in positions {
      #expect(
        report.issues.contains {
          $0.file.name == SegmentFileName.name(base, .log) && $0.position == position
        })
    }
    #expect(report.records == 300 - positions.count)
    _ = try fixture.repair(salvage: true)
    #expect(try fixture.verify().records == 300 - positions.count)
    #expect(try fixture.verify().issues.filter { $0.severity == .acceptedGap }.count == positions.count)
    let (values, _, isOpen) = try await fixture.openedContents()
    #expect(isOpen && values.count == 300 - positions.count)
  }

  @Test func acceptsGapsOfCompaction() async throws {
    let fixture = try await ToolsFixture().filled(300)
    let base = try fixture.bases()[1]
    let batches = try fixture.batches(of: base)
    // Compaction removed one batch.
    let name = SegmentFileName.name(base, .log)
    let whole = try fixture.files.contents(of: fixture.directory / name, bytesMaximum: 1 << 20)
    var rest = whole.slice(from: 0, count: batches[4].position)
    rest.append(whole.slice(from: batches[5].position, count: whole.count - batches[5].position))
    try fixture.files.replace(atomically: fixture.directory / name, with: rest)
    let damaged = try fixture.verify()
    #expect(damaged.isDamaged)
    let bare = try PartitionInspector(path: fixture.directory, files: fixture.files)
    #expect(try !PartitionVerification(bare).run().isDamaged)
    var strict = PartitionVerification.Options()
    strict.contiguous = true
    #expect(try PartitionVerification(bare, options: strict).run().isDamaged)
  }
}

extension ToolsFixture {
  /// The producer snapshot from which the closed log continues.
  func snapshotName() throws -> String {
    let names = try files.list(directory).map(\.name).filter { $0.hasSuffix(".snapshot") }
    guard let last = names.last else {
      throw FileError.unexpectedEnd(path: directory, offset: 0, wanted: 1, got: 0)
    }
    return last
  }
}

@Suite("Partition statistics")
struct StatisticsTests {
  @Test func countsRecordsPerSegmentAndInTotal() async throws {
    let fixture = try await ToolsFixture().filled(300)
    try await fixture.withLog { log in
      _ = try await log.partition(fixture.id)
        .append(Record(key: ByteBuffer("gone"), value: nil, headers: [], timestamp: 2_000_000))
    }
    var options = PartitionStatistics.Options()
    options.countsKeys = true
    let statistics = try PartitionStatistics.collect(fixture.inspector(), options: options)
    let total = statistics.total
    #expect(total.records == 301 && total.batches == 301 && total.keyed == 301 && total.tombstones == 1)
    #expect(total.keys == 11)
    #expect(total.firstOffset == 0 && total.lastOffset == 300)
    #expect(total.firstTimestamp == 1_000_000 && total.lastTimestamp == 2_000_000)
    #expect(total.compressionRatio == 1)
    let described = try fixture.inspector().segments()
    #expect(statistics.segments.map(\.base) == described.map(\.base))
    #expect(statistics.segments.map(\.counts.bytes) == described.map(\.bytes))
    #expect(statistics.segments.reduce(0) { $0 + $1.counts.records } == 301)
    options.keysMaximum = 5
    #expect(try PartitionStatistics.collect(fixture.inspector(), options: options).total.keys == nil)
  }

  @Test func reportsCompressionAndStopsAtCorruption() async throws {
    var settings = ToolsFixture.settings
    settings.compression = .zstd
    let fixture = try ToolsFixture()
    try await fixture.withLog { log in
      let partition = try await log.createTopic(fixture.id.topic, settings).partitions[0]
      for _ in 0..<200 {
        let value = ByteBuffer(String(repeating: "again and ", count: 60))
        try await partition.append(Record(key: nil, value: value, headers: []))
      }
    }
    let statistics = try PartitionStatistics.collect(fixture.inspector())
    #expect(statistics.total.compressionRatio > 5)
    let base = try fixture.bases()[1]
    try fixture.flip(segmentName(base), at: 80)
    let damaged = try PartitionStatistics.collect(fixture.inspector())
    #expect(damaged.damage?.segment.name == segmentName(base))
    #expect(damaged.total.records == Int(base))
  }
}
