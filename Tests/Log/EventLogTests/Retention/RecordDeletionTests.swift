import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite("Deletion of records by request")
struct RecordDeletionTests {
  private static let name = TopicName.test("events")

  /// Three sealed segments with a batch of three records each, and an active one.
  private static func barePartition(_ model: CrashModel = .hostile) throws -> BarePartition {
    try BarePartition(
      (0..<3).map { segment in
        [BarePartition.Append(records: ["a", "b", "c"].map { Record("\($0)\(segment)") })]
      }, model: model)
  }

  @Test(arguments: crashModels)
  func logStartSurvivesCrashAtAnyCall(_ model: CrashModel) throws {
    let partition = try Self.barePartition(model)
    for run in CrashExplorer(of: partition.files) {
      let table = partition.table(on: run.files)
      var history = PartitionMaintenance.History()
      var start: Int64 = 0
      try run.attempt {
        start = try table.deleteRecords(before: 2).value
        start = try table.deleteRecords(before: 7).value
        _ = try PartitionRetention(table: table, settings: partition.settings, now: 2_000_000, lowest: nil)
          .run(&history)
      }
      for survivor in run.survivors() {
        let recovered = try partition.recover(survivor.files)
        #expect(recovered.damage == nil, "\(survivor)")
        #expect([0, 2, 7].contains(recovered.first) && recovered.first >= start, "\(survivor)")
        #expect(recovered.end == partition.end, "\(survivor)")
        let found = try partition.contents(recovered, on: survivor.files)
        // The batch with the log start is read whole.
        #expect(found == partition.records.suffix(found.count), "\(survivor)")
        #expect(try #require(found.first).offset == recovered.first / 3 * 3, "\(survivor)")
        if !run.wasCut { #expect(recovered.segments.map(\.base) == [6, 9], "\(survivor)") }
      }
    }
  }

  @Test func recordsBeforeOffsetAreUnreadable() async throws {
    let fixture = try LogFixture()
    let id = PartitionID(Self.name, 0)
    try await fixture.withLog { log in
      let partition = try await log.createTopic(Self.name, smallSegments()).partitions[0]
      for index in 0..<10 {
        try await partition.append((0..<3).map { Record("\(index).\($0)", timestamp: 100 - Int64(index)) })
      }
      #expect(try await log.deleteRecords(in: id, before: 4) == 4)
      #expect(try await log.deleteRecords(in: id, before: 2) == 4)
      let outOfRange = LogError.offsetOutOfRange(id, requested: 31, first: 4, end: 30)
      await #expect(throws: outOfRange) { try await log.deleteRecords(in: id, before: 31) }
      #expect(throws: LogError.self) { try partition.reader(from: .offset(3)) }
      #expect(try partition.contents(from: .offset(4)).map(\.text).prefix(2) == ["1.0", "1.1"])
      #expect(try await partition.firstRecord(at: 0)?.offset == 4)
      // The record with the latest time is deleted, but not its segment.
      #expect(try await partition.latestRecord() == TimedOffset(offset: 4, timestamp: 99))
      #expect(try fixture.inspector().extent() == OffsetRange(first: 4, end: 30))
    }
    let report = try PartitionVerification(try fixture.inspector()).run()
    #expect(report.issues == [])
    #expect(report.extent == OffsetRange(first: 4, end: 30))
    try await fixture.withLog { log in
      let partition = try log.partition(id)
      #expect(partition.extent() == OffsetRange(first: 4, end: 30))
      #expect(try await log.deleteRecords(in: id) == 30)
      #expect(try partition.contents() == [])
      #expect(try await partition.latestRecord() == nil)
      #expect(try await partition.append(Record("next")).first == 30)
      #expect(try partition.contents().map(\.text) == ["next"])
    }
  }

  @Test func freesSegments() async throws {
    let fixture = try LogFixture()
    try await fixture.withLog { log in
      let partition = try await log.createTopic(Self.name, smallSegments()).partitions[0]
      for index in 0..<60 {
        try await partition.append(Record(String(repeating: "v", count: 200) + "\(index)"))
      }
      let bases = partition.table.segments.map(\.base)
      #expect(bases.count > 3)
      try await log.commit(try ConsumerName("slow"), partition.id, position: 0)
      try await log.deleteRecords(in: partition.id, before: LogOffset(bases[2] + 1))
      // Runs after the job that deletes the segments.
      try await log.applyRetention(Self.name)
      #expect(partition.table.segments.map(\.base) == Array(bases[2...]))
      #expect(partition.extent().first.value == bases[2] + 1)
    }
  }

  @Test(arguments: [Int64(1), 2])
  func `a journal gets a new segment only when all its entries are deleted`(start: Int64) async throws {
    let fixture = try LogFixture()
    let name = try Self.name.journal
    try await TestKit.withLog(fixture.open(completeTopics: [name.text])) { log in
      let partition = try await log.createTopic(name).partitions[0]
      try await partition.append([Record("a"), Record("b")])
      try await log.deleteRecords(in: partition.id, before: LogOffset(start))
      try await log.applyRetention(name)
      // The writer has handled its requests before it takes the second of these.
      for text in ["c", "d"] { try await partition.append(Record(text)) }
      #expect((partition.table.segments.last?.base == 0) == (start == 1))
    }
  }

  @Test func offsetsBeforeLogStartAreReadableAfterTruncation() throws {
    let partition = try Self.barePartition()
    let table = partition.table(on: partition.files)
    _ = try table.deleteRecords(before: 9)
    // As after a repair that removed the last two segments.
    for base in [Int64(6), 9] { try partition.files.remove(table.directory.log(base)) }
    try HighWatermark.replace(with: 6, in: table.directory)
    var recovered = try partition.recover(partition.files)
    #expect(recovered.first == 6)
    #expect(recovered.end == 6)
    recovered = try partition.recover(partition.files)
    #expect(recovered.first == 6)
    #expect(try LogStart.load(table.directory) == .offset(6))
  }

  @Test func unreadableLogStartIsReported() async throws {
    let fixture = try LogFixture()
    let id = PartitionID(Self.name, 0)
    try await fixture.withLog { log in
      let partition = try await log.createTopic(Self.name).partitions[0]
      for index in 0..<4 { try await partition.append(Record("\(index)")) }
      try await log.deleteRecords(in: id, before: 2)
    }
    let directory = try fixture.inspector().directory
    try fixture.files.replace(atomically: directory.logStart, with: ByteBuffer("log start"))
    let report = try PartitionVerification(try fixture.inspector()).run()
    #expect(report.issues.map(\.severity) == [.rebuildable])
    #expect(report.issues.map(\.file) == [directory.logStart])
  }
}

extension LogFixture {
  fileprivate func inspector() throws -> PartitionInspector {
    try LogDirectory(path: path, files: files).partition(PartitionID(.test("events"), 0))
  }
}
