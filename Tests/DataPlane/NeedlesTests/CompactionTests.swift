import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import TestKit
import Testing

@Suite("Vacuum") struct CompactionTests {
  private func entries(_ fixture: VolumeFixture) throws -> [IndexEntry] {
    let bytes = try fixture.files.contents(of: fixture.paths.path(.index), bytesMaximum: 1 << 20)
    return bytes.withReadableBytes { bytes in
      stride(from: 0, to: bytes.count, by: 17).map { IndexEntry(bytes, at: $0, width: .five) }
    }
  }

  @Test func keepsLiveNeedlesSortedByID() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create(Superblock(placement: ReplicaPlacement(rawByte: 1)))
    for id in [5, 3, 9, 1] as [UInt64] {
      _ = try await volume.write(needle(NeedleID(rawValue: id), "\(id)"))
      _ = try await volume.write(needle(NeedleID(rawValue: id), "again \(id)"))
    }
    _ = try await volume.delete(9)
    #expect(volume.garbageRatio > 0.4)
    let before = volume.statistics
    let appendedAt = try await volume.read(5).appendedAt
    let report = try #require(try await volume.compact())
    #expect(report.copied == 3)
    #expect(volume.statistics == before)
    try await volume.commitCompaction()
    #expect(volume.garbageRatio == 0)
    #expect(volume.statistics.compactionRevision == 1)
    #expect(volume.statistics.dataBytes == report.copiedBytes)
    #expect(try entries(fixture).map(\.id) == [1, 3, 5])
    #expect(try await volume.read(5).appendedAt == appendedAt)
    await #expect(throws: NeedleError.notFound(9)) { try await volume.read(9) }
    _ = try await volume.write(needle(9, "replaced", cookie: 77))
    try await volume.close()
    let again = try fixture.open()
    #expect(again.statistics.isWritable)
    #expect(again.placement.rawByte == 1)
    #expect(try await again.read(3).text == "again 3")
    #expect(try await again.read(9).text == "replaced")
  }

  @Test func includesConcurrentChanges() async throws {
    let fixture = try VolumeFixture(width: .four)
    let volume = try fixture.create()
    for id in 1...20 { _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), "old \(id)")) }
    let located = try volume.locate(2)
    try await volume.compact()
    _ = try await volume.write(needle(1, "new 1"))
    _ = try await volume.write(needle(21, "new 21"))
    _ = try await volume.delete(2)
    _ = try await volume.delete(3)
    _ = try await volume.write(needle(3, "new 3"))
    _ = try await volume.write(needle(22, "gone"))
    _ = try await volume.delete(22)
    try await volume.commitCompaction()
    for round in 0..<2 {
      let volume = round == 0 ? volume : try fixture.open()
      #expect(volume.statistics.isWritable)
      #expect(try await volume.read(1).text == "new 1")
      #expect(try await volume.read(3).text == "new 3")
      #expect(try await volume.read(4).text == "old 4")
      #expect(try await volume.read(21).text == "new 21")
      for id in [2, 22] as [NeedleID] {
        await #expect(throws: NeedleError.self) { try await volume.read(id) }
      }
      try await volume.close()
    }
    // A needle that was located before the vacuum is read from the old file.
    #expect(try volume.read(located).text == "old 2")
  }

  @Test func removesExpiredNeedlesAndKeepsCorruptOnes() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "mortal", ttl: TimeToLive(parsing: "5m")))
    _ = try await volume.write(needle(2, "still young", ttl: TimeToLive(parsing: "5h")))
    _ = try await volume.write(needle(3, "spoiled"))
    _ = try await volume.write(needle(4, "kept"))
    let offset = try volume.locate(3).offset
    try fixture.edit(.data) { file, _ in try file.write(ByteBuffer("?"), at: offset + 22) }
    fixture.time.advance(by: .seconds(600))
    let report = try #require(try await volume.compact())
    #expect(report.expired == 1)
    #expect(report.corrupt == [3])
    try await volume.commitCompaction()
    #expect(try await volume.read(2).text == "still young")
    #expect(try await volume.read(4).text == "kept")
    await #expect(throws: NeedleError.notFound(1)) { try await volume.read(1) }
    await #expect(throws: NeedleError.self) { try await volume.read(3) }
    let moved = try volume.locate(3).offset
    try fixture.edit(.data) { file, _ in try file.write(ByteBuffer("o"), at: moved + 22) }
    #expect(try await volume.read(3).text == "spoiled")
  }

  @Test func commitRequiresCompaction() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "x"))
    await #expect(throws: NeedleError.notCompacted(7)) { try await volume.commitCompaction() }
    try await volume.compact()
    #expect(try fixture.exists(.compactedData))
    try await volume.cleanUpCompaction()
    #expect(try !fixture.exists(.compactedData))
    await #expect(throws: NeedleError.notCompacted(7)) { try await volume.commitCompaction() }
    try await volume.compact()
    try await volume.compact()
    try fixture.files.remove(fixture.paths.path(.compactedIndex))
    await #expect(throws: NeedleError.notCompacted(7)) { try await volume.commitCompaction() }
    #expect(try await volume.read(1).text == "x")
    try await volume.cleanUpCompaction()
    try await volume.cleanUpCompaction()
  }

  @Test func cancellationLeavesVolumeUnchanged() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    for id in 1...3 {
      let data = repeated("\(id)", bytes: 5 << 20)
      _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), data))
    }
    await #expect(throws: NeedleError.malformed("gone")) {
      try await volume.compact { _ async throws(NeedleError) in throw .malformed("gone") }
    }
    #expect(try !fixture.exists(.compactedData))
    #expect(!volume.isCompacting)
    try await volume.compact()
    try await volume.commitCompaction()
    #expect(try await volume.read(2).data.count == 5 << 20)
  }

  @Test func requiresSpaceForCopy() async throws {
    let fixture = try VolumeFixture(SimulatedFileSystem(capacityBytes: 1 << 20))
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, String(repeating: "x", count: 600_000)))
    await #expect(throws: NeedleError.self) { try await volume.compact() }
    #expect(volume.statistics.isWritable)
  }

  @Test func compactsReadOnlyVolume() async throws {
    let fixture = try VolumeFixture()
    var volume = try fixture.create()
    for id in 1...5 { _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), "\(id)")) }
    _ = try await volume.delete(2)
    try await volume.markReadOnly(persists: true)
    try await volume.close()
    volume = try fixture.open()
    try await volume.compact()
    try await volume.commitCompaction()
    #expect(volume.statistics.counts.stored == 4)
    #expect(try await volume.read(5).text == "5")
    await #expect(throws: NeedleError.readOnly(7)) { try await volume.write(needle(1, "1")) }
    try await volume.markWritable()
    _ = try await volume.write(needle(6, "6"))
    try await volume.markReadOnly(canDelete: true)
    await #expect(throws: NeedleError.readOnly(7)) { try await volume.write(needle(7, "7")) }
    _ = try await volume.delete(6)
    try await volume.markReadOnly()
    await #expect(throws: NeedleError.readOnly(7)) { try await volume.delete(5) }
  }
}
