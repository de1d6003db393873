import Disk
import Runtime
import SimulatedDisk
import Testing

@testable import EventLog

@Suite("Deletion of segments")
struct DeletionTests {
  /// Four sealed segments of three records, which can be deleted, and an active one.
  private static func partition(_ model: CrashModel = .hostile) throws -> BarePartition {
    var settings = TopicSettings()
    settings.retentionBytes = 0
    let sealed = (0..<4).map { segment in
      [
        BarePartition.Append(records: [Record("a\(segment)"), Record("b\(segment)")]),
        BarePartition.Append(records: [Record("c\(segment)")]),
      ]
    }
    return try BarePartition(sealed, settings: settings, model: model)
  }

  private static func run(
    _ partition: BarePartition, on table: SegmentTable, _ history: inout PartitionMaintenance.History,
    lowest: ConsumerPosition? = nil, force: Bool = false
  ) throws -> RetentionReport.Part {
    try PartitionRetention(
      table: table, settings: partition.settings, now: 2_000_000, lowest: lowest, force: force
    ).run(&history)
  }

  @Test(arguments: crashModels)
  func remainingRecordsSurviveCrashAtAnyCall(_ model: CrashModel) throws {
    let partition = try Self.partition(model)
    let held = try position("reader", 7)
    for run in CrashExplorer(of: partition.files) {
      let table = partition.table(on: run.files)
      var history = PartitionMaintenance.History()
      try run.attempt { _ = try Self.run(partition, on: table, &history, lowest: held) }
      for survivor in run.survivors() {
        let recovered = try partition.recover(survivor.files)
        #expect(recovered.damage == nil, "\(survivor)")
        let found = try partition.contents(recovered, on: survivor.files)
        #expect(found == partition.records.suffix(found.count), "\(survivor)")
        #expect(try #require(found.first).offset <= 6, "\(survivor)")
        if !run.wasCut { #expect(found.count == partition.records.count - 6, "\(survivor)") }
        let names = try survivor.files.list("/log/events-0").map(\.name)
        #expect(names.filter { $0.hasSuffix(".log") }.count == recovered.segments.count, "\(survivor)")
        #expect(names.filter { $0.hasSuffix(".index") }.count <= recovered.segments.count, "\(survivor)")
        #expect(!names.contains { $0.hasSuffix(".deleted") }, "\(survivor)")
      }
    }
  }

  @Test(arguments: [(1_000_000, 1), (1_990_000, 0)] as [(Int64, Int)])
  func recordsWithoutTimestampAreAsOldAsTheirFile(modified: Int64, deleted: Int) throws {
    var settings = TopicSettings()
    settings.retentionAge = .seconds(60)
    let partition = try BarePartition(
      [[BarePartition.Append(records: [Record("a", timestamp: -1)])]], settings: settings)
    let table = partition.table(on: partition.files)
    try partition.files.open(table.directory.log(0), [.write])
      .setModified(Timestamp(nanoseconds: modified * 1_000_000))
    var history = PartitionMaintenance.History()
    #expect(try Self.run(partition, on: table, &history).segments == deleted)
  }

  @Test func continuesAfterFailureOfAnyCall() throws {
    let partition = try Self.partition()
    let clean = partition.files.copy()
    var history = PartitionMaintenance.History()
    _ = try Self.run(partition, on: partition.table(on: clean), &history)
    let calls = clean.faults.calls
    #expect(calls > 30)
    for call in 1...calls {
      for error in [ErrorNumber.inputOutput, .noSpace] {
        let files = partition.files.copy(seed: UInt64(call))
        let table = partition.table(on: files)
        var history = PartitionMaintenance.History()
        let rule = files.faults.add(FaultRule(.fail(error), at: .call(call)))
        let result = Result { try Self.run(partition, on: table, &history) }
        files.faults.remove(rule)
        switch result {
        case .failure(let failure): #expect(failure is FileError, "call \(call)")
        case .success:
          // A full disk costs the manifest instead, and a failed close of a file that was only read is harmless.
          let failed = files.faults.record.filter { $0.fault != nil }
          let isWithoutManifest = try !files.exists(table.directory.manifest)
          #expect(
            error == .noSpace && isWithoutManifest || failed.map(\.operation) == [.close], "call \(call)")
        }
        // Concurrent readers see a suffix without gaps.
        let seen = try table.contents()
        #expect(seen == partition.records.suffix(seen.count))
        _ = try Self.run(partition, on: table, &history)
        #expect(try table.contents() == partition.records.suffix(1))
        for survival in [Survival.nothing, .everything, .random(seed: UInt64(call))] {
          let survivor = files.afterCrash(survival)
          let recovered = try partition.recover(survivor)
          #expect(recovered.damage == nil, "call \(call)\n\(files.faults.transcript())")
          let found = try partition.contents(recovered, on: survivor)
          #expect(found == partition.records.suffix(1), "call \(call)\n\(files.faults.transcript())")
        }
      }
    }
  }

  @Test func readerOfDeletedSegmentEndsWithOffsetOutOfRange() throws {
    let partition = try Self.partition()
    let files = partition.files
    let table = partition.table(on: files)
    var reader = try BatchReader(table, from: 0, options: .init())
    let first = try #require(try reader.next())
    #expect(try first.records().map(\.text) == ["a0", "b0"])
    var history = PartitionMaintenance.History()
    _ = try Self.run(partition, on: table, &history)
    #expect(try reader.next()?.records().map(\.text) == ["c0"])
    let gone = LogError.offsetOutOfRange(BarePartition.id, requested: 3, first: 12, end: 13)
    #expect(throws: gone) { try reader.next() }
    #expect(throws: gone) { try reader.next() }
    #expect(throws: LogError.self) { try BatchReader(table, from: 3, options: .init()) }
  }

  @Test func lowestConsumerBlocksRetentionUnlessForced() throws {
    let partition = try Self.partition()
    let table = partition.table(on: partition.files)
    var history = PartitionMaintenance.History()
    let lowest = try position("search", 4, kind: .snapshot)
    var part = try Self.run(partition, on: table, &history, lowest: lowest)
    #expect(part.segments == 1)
    #expect(part.first == 3)
    #expect(part.heldBack == RetentionBlocker(lowest))
    #expect(part.heldBack?.description == "snapshot search at offset 4")
    #expect(part.heldBackSegments == 3)
    #expect(part.heldBackBytes == partition.segments[1...3].reduce(0) { $0 + $1.bytes })
    part = try Self.run(partition, on: table, &history, lowest: lowest)
    #expect(part.segments == 0)
    part = try Self.run(partition, on: table, &history, lowest: lowest, force: true)
    #expect(part.segments == 3)
    #expect(part.first == 12)
    #expect(part.heldBack == nil)
    #expect(try table.contents().map(\.text) == ["active"])
  }

  @Test func ageIsThatOfLatestRecord() throws {
    var settings = TopicSettings()
    settings.retentionAge = .seconds(10)
    let times: [[Int64]] = [[1000, 9000], [2000, 3000], [30_000, 4000], [1000, 1000]]
    let partition = try BarePartition(
      times.map { [.init(records: $0.map { Record("r", timestamp: $0) })] }, settings: settings)
    let table = partition.table(on: partition.files)
    try partition.files.remove(table.directory.timeIndex(0))
    try partition.files.remove(table.directory.timeIndex(4))
    var history = PartitionMaintenance.History()
    let part = try PartitionRetention(table: table, settings: settings, now: 20_000, lowest: nil).run(
      &history)
    #expect(part.first == 4)
    #expect(try partition.files.exists(table.directory.timeIndex(4)))
  }

  @Test func stoppedRunContinuesLater() throws {
    let partition = try Self.partition()
    let table = partition.table(on: partition.files)
    var history = PartitionMaintenance.History()
    var checks = 0
    var retention = PartitionRetention(
      table: table, settings: partition.settings, now: 2_000_000, lowest: nil)
    retention.shouldStop = {
      checks += 1
      return checks > 2
    }
    #expect(try retention.run(&history).segments == 2)
    #expect(try Self.run(partition, on: table, &history).segments == 2)
  }
}

@Suite struct RetentionPlanTests {
  struct Case: CustomTestStringConvertible {
    let name: String
    var age: Duration?
    var bytes: Int?
    var lowestPosition: Int64?
    /// Base offsets of the segments to delete, and of those that the consumer retains.
    let expired: [Int64]
    let retained: [Int64]
    var testDescription: String { name }
  }

  /// Segments of 100 bytes and ten records. Their latest records are a second apart; the last segment is
  /// active.
  private static let segments = (0..<5).map { index in
    AgedSegment(
      info: SegmentInfo(base: Int64(index) * 10, bytes: 100), latest: index == 4 ? nil : Int64(index) * 1000)
  }

  @Test(
    arguments: [
      Case(name: "no limits", expired: [], retained: []),
      Case(name: "segments older than the limit", age: .seconds(8), expired: [0, 10], retained: []),
      Case(name: "a segment exactly as old as the limit", age: .seconds(10), expired: [], retained: []),
      Case(
        name: "all segments are old, and the active one remains", age: .seconds(1), expired: [0, 10, 20, 30],
        retained: []),
      Case(name: "a log larger than the limit", bytes: 250, expired: [0, 10], retained: []),
      Case(name: "the remaining size is at least the limit", bytes: 301, expired: [0], retained: []),
      Case(
        name: "a limit of 0 bytes keeps the active segment", bytes: 0, expired: [0, 10, 20, 30], retained: []),
      Case(name: "a log smaller than the limit", bytes: 500, expired: [], retained: []),
      Case(
        name: "both age and size expire segments", age: .seconds(9), bytes: 250, expired: [0, 10],
        retained: []),
      Case(
        name: "a position at a segment's end", bytes: 0, lowestPosition: 20, expired: [0, 10],
        retained: [20, 30]),
      Case(
        name: "a position inside a segment", bytes: 0, lowestPosition: 19, expired: [0],
        retained: [10, 20, 30]),
      Case(
        name: "a position at the beginning", age: .seconds(8), lowestPosition: 0, expired: [],
        retained: [0, 10]),
      Case(
        name: "a position past the end", bytes: 250, lowestPosition: 1000, expired: [0, 10], retained: []),
    ])
  func expiresOldestSegments(_ example: Case) {
    var settings = TopicSettings()
    settings.retentionAge = example.age
    settings.retentionBytes = example.bytes
    let plan = RetentionPlan(Self.segments, settings, now: 10_000, lowestPosition: example.lowestPosition)
    #expect(plan.expired.map(\.base) == example.expired)
    #expect(plan.retained.map(\.base) == example.retained)
  }

  @Test func youngSegmentRetainsLaterOnes() {
    var settings = TopicSettings()
    settings.retentionAge = .seconds(1)
    var segments = Self.segments
    segments[1] = AgedSegment(info: segments[1].info, latest: 9_999)
    let plan = RetentionPlan(segments, settings, now: 10_000, lowestPosition: nil)
    #expect(plan.expired.map(\.base) == [0])
  }
}
