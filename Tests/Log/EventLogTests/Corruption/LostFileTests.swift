import Core
import Disk
import SimulatedDisk
import Testing

@testable import EventLog

/// Files that are lost, misplaced or damaged as a whole: the loss is noticed, and nothing else is taken for one.
@Suite("Lost files")
struct LostFileTests {
  private static func settings(_ cleanup: TopicSettings.Cleanup) -> TopicSettings {
    var settings = ToolsFixture.settings
    settings.cleanup = cleanup
    return settings
  }

  private func damage(_ fixture: ToolsFixture) async throws -> String? {
    try await fixture.withLog { try $0.topic(fixture.id.topic).partitions[0].damage?.description }
  }

  // MARK: Segments

  @Test(arguments: [TopicSettings.Cleanup.delete, .compact], [0, 1])
  func lostSegmentIsReportedUntilItsLossIsAccepted(_ cleanup: TopicSettings.Cleanup, index: Int) async throws
  {
    let fixture = try await ToolsFixture().filled(20, Self.settings(cleanup), valueBytes: 700)
    let bases = try fixture.bases()
    let lost = bases[index]..<bases[index + 1]
    for kind in [SegmentFileName.Kind.log, .index, .timeindex] {
      try fixture.remove(SegmentFileName.name(lost.lowerBound, kind))
    }
    for _ in 0..<2 {
      #expect(try fixture.verify().isDamaged)
      #expect(try await damage(fixture)?.contains("offset \(lost.upperBound)") == true)
    }
    let error = await #expect(throws: LogError.self) { try await fixture.openedContents() }
    #expect(error?.description.contains("is damaged") == true)
    #expect(
      try fixture.repair(salvage: true).lost
        == [OffsetRange(first: LogOffset(lost.lowerBound), end: LogOffset(lost.upperBound))])
    #expect(try !fixture.verify().isDamaged)
    let (_, offsets, isOpen) = try await fixture.openedContents()
    #expect(isOpen && offsets == (0..<20).filter { !lost.contains($0) })
  }

  @Test func segmentThatIsLostAfterRetentionIsReported() async throws {
    let fixture = try await ToolsFixture().filled(20, valueBytes: 700)
    let bases = try fixture.bases()
    try await fixture.withLog { log in
      try await log.alterTopic(fixture.id.topic) { $0.retentionBytes = 9000 }
      try await log.applyRetention()
    }
    try #require(try fixture.bases()[0] == bases[1])
    #expect(try !fixture.verify().isDamaged)
    try fixture.remove(segmentName(bases[1]))
    #expect(try await damage(fixture)?.contains("from offset \(bases[1]) on") == true)
  }

  @Test func compactionDoesNotCoverUpALoss() async throws {
    let fixture = try await ToolsFixture().filled(20, Self.settings(.compact), valueBytes: 700)
    try fixture.truncate(segmentName(0), to: try fixture.batches(of: 0)[3].position)
    await #expect(throws: LogError.self) {
      try await fixture.withLog { try await $0.compact(fixture.id.topic) }
    }
    #expect(try fixture.verify().isDamaged)
  }

  @Test(arguments: [false, true])
  func gapsOfAnEarlierPolicyAreNoDamage(hasManifest: Bool) async throws {
    let fixture = try await ToolsFixture().filled(20, Self.settings(.compact), valueBytes: 700)
    try await fixture.withLog { log in
      try await log.compact(fixture.id.topic)
      try await log.alterTopic(fixture.id.topic) { $0.cleanup = .delete }
    }
    if !hasManifest { try fixture.remove(SegmentDirectory.manifestName) }
    for _ in 0..<2 {
      #expect(try fixture.verify().issues.isEmpty)
      #expect(try fixture.repair().isEmpty)
      let (_, offsets, isOpen) = try await fixture.openedContents()
      #expect(isOpen && offsets.count < 20)
    }
  }

  @Test func directoryWithoutManifestIsTakenAsItIs() async throws {
    let fixture = try await ToolsFixture().filled(20, valueBytes: 700)
    let bases = try fixture.bases()
    for name in [SegmentDirectory.manifestName, segmentName(0)] { try fixture.remove(name) }
    #expect(try await damage(fixture) == nil)
    try fixture.remove(segmentName(bases[1]))
    #expect(try await damage(fixture) != nil)
  }

  @Test func segmentAtTheEndOfAllOffsetsStopsItsPartition() async throws {
    let fixture = try await ToolsFixture().filled(3, valueBytes: 700)
    try fixture.truncate(segmentName(0), to: 0)
    try fixture.remove(SegmentDirectory.manifestName)
    let directory = fixture.path / "events-0"
    try fixture.files.rename(directory / segmentName(0), to: directory / segmentName(.max))
    let error = await #expect(throws: LogError.self) {
      try await fixture.withLog { _ = try $0.partition(fixture.id) }
    }
    #expect(error?.description.contains("beyond the largest offset") == true)
  }

  @Test func swappedPartitionsAreRefused() async throws {
    var settings = ToolsFixture.settings
    settings.partitions = 3
    let fixture = try await ToolsFixture().filled(3, settings)
    let id = PartitionID(fixture.id.topic, 1)
    func swap() throws {
      for (from, to) in [("events-1", "moved"), ("events-2", "events-1"), ("moved", "events-2")] {
        try fixture.files.rename(fixture.path / from, to: fixture.path / to)
      }
    }
    try swap()
    let error = await #expect(throws: LogError.self) {
      try await fixture.withLog { _ = try $0.partition(id) }
    }
    #expect(error?.description.contains("has the records of partition 2") == true)
    let inspector = try LogDirectory(path: fixture.path, files: fixture.files).partition(id)
    #expect(throws: LogError.self) { try PartitionVerification(inspector).run() }
    _ = try DirectoryRepair(LogDirectory(path: fixture.path, files: fixture.files)).run(allowsLoss: false)
    try await fixture.withLog { _ = try $0.partition(id) }
  }

  // MARK: The high watermark

  enum Watermark: CaseIterable, Sendable { case changedByte, garbage, empty }

  @Test(arguments: Watermark.allCases, [1, 2])
  func durableRecordsAreNotCutBesideAMalformedHighWatermark(_ state: Watermark, offset: Int) async throws {
    let fixture = try await ToolsFixture().filled(3)
    try fixture.uncleanly()
    switch state {
    case .changedByte: try fixture.flip(SegmentDirectory.durableEndName, at: 11)
    case .garbage:
      try fixture.write(Array(repeating: 7, count: 16), to: SegmentDirectory.durableEndName, at: 0)
    case .empty: try fixture.truncate(SegmentDirectory.durableEndName, to: 0)
    }
    try fixture.flip(segmentName(0), at: try fixture.batches(of: 0)[offset].position + 70)
    #expect(try await damage(fixture) != nil)
    #expect(try fixture.verify().isDamaged)
    #expect(try fixture.repair(salvage: true).lost.map(\.first.value) == [Int64(offset)])
    #expect(try await fixture.openedContents().offsets == (0..<3).filter { $0 != offset }.map(Int64.init))
  }

  @Test func manifestHasOneForm() throws {
    let manifest = PartitionManifest(
      partition: 3, firstSegment: 120, compactedEnd: 500, abortedChecksum: .max)
    #expect(PartitionManifest(parsing: ByteBuffer(manifest.text)) == manifest)
    for position in 0..<manifest.text.utf8.count {
      var bytes = Array(manifest.text.utf8)
      bytes[position] ^= 1
      #expect(PartitionManifest(parsing: ByteBuffer(bytes)) == nil)
    }
  }
}
