import Core
import Disk
import SimulatedDisk
import Testing

@testable import EventLog

@Suite("Damaged time indexes")
struct TimeIndexTests {
  /// Each batch fills an interval of the indexes. Timestamps repeat and go back, so that a wrong offset can name a batch that fits.
  private static let times: [Int64] = [1000, 2000, 3000, 2000, 9000, 3000, 9000, 9500, 4000]

  private static func append(_ time: Int64) -> BarePartition.Append {
    BarePartition.Append(records: [Record(String(repeating: "x", count: 4200), timestamp: time)])
  }

  /// Runs `body` for each bit of the time index of a sealed segment, with that bit flipped.
  private func withEachFlippedBit(_ body: (BarePartition, SimulatedFileSystem, Comment) throws -> Void) throws
  {
    let partition = try BarePartition([Self.times.map(Self.append)], active: [Self.append(5000)])
    let index = BarePartition.directory(on: partition.files).timeIndex(0)
    for bit in 0..<(try partition.files.status(of: index).bytes * 8) {
      let files = partition.files.copy()
      try files.flipBit(bit % 8, in: index, at: bit / 8)
      try body(partition, files, "bit \(bit)")
    }
  }

  @Test func noFlippedBitChangesTheOffsetOfATime() throws {
    try withEachFlippedBit { partition, files, bit in
      let directory = DirectorySource(
        BarePartition.directory(on: files), lockPath: nil, hasAdjacentSegments: true)
      for source in [partition.table(on: files), directory] as [any BatchSource] {
        let wanted: [Int64] = [1000, 1500, 2500, 3500, 9200, 9500]
        let found = try wanted.map { try BatchReader.firstRecord(at: $0, in: source, .init())?.offset }
        #expect(found == [0, 1, 2, 4, 7, 7], bit)
      }
      #expect(try partition.table(on: files).latestTimestamp() == 9500, bit)
    }
  }

  @Test func noFlippedBitChangesRetention() throws {
    var settings = TopicSettings()
    settings.retentionAge = .seconds(10)
    try withEachFlippedBit { partition, files, bit in
      let table = partition.table(on: files)
      var history = PartitionMaintenance.History()
      let deleted = try [19_500, 19_501].map {
        try PartitionRetention(table: table, settings: settings, now: $0, lowest: nil).run(&history).segments
      }
      #expect(deleted == [0, 1], bit)
    }
  }

  @Test func rebuiltIndexCoversTheBatchesAfterDamage() throws {
    let partition = try BarePartition([Self.times.map(Self.append)])
    let table = partition.table(on: partition.files)
    try partition.files.remove(table.directory.timeIndex(0))
    try partition.files.flipBit(in: table.directory.log(0), at: 5000)
    #expect(try table.agedSegments(withTimes: true).map(\.latest) == [9500, nil])
  }

  @Test func appendsDoNotContinueFromADamagedEntry() async throws {
    let fixture = try LogFixture()
    let id = BarePartition.id
    let directory = try await fixture.withLog { log in
      let partition = try await log.createTopic(id.topic).partitions[0]
      try await partition.append(Record("latest", timestamp: 0x1100))
      return partition.directory
    }
    try fixture.files.flipBit(4, in: directory.timeIndex(0), at: 6)
    try await fixture.withLog { _ = try await $0.partition(id).append(Record("earlier", timestamp: 0x200)) }
    #expect(try SegmentIndexReader(directory: directory, base: 0).latest()?.timestamp == 0x1100)
  }
}
