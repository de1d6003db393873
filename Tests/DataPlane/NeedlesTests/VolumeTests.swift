import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import TestKit
import Testing

@Suite("Needle volumes") struct VolumeTests {
  @Test(arguments: [OffsetWidth.four, .five])
  func writtenNeedleSurvivesRestart(width: OffsetWidth) async throws {
    let fixture = try VolumeFixture(width: width)
    var volume = try fixture.create()
    let written = try await volume.write(needle(1, "hello"))
    #expect(written == .written(size: 4 + 5 + 1 + 2 + 5))
    let large = String(repeating: "large", count: 50_000)
    _ = try await volume.write(needle(2, large), isDurable: true)
    for _ in 0..<2 {
      let read = try await volume.read(1)
      #expect(read.text == "hello")
      #expect(read.cookie == 1)
      #expect(read.lastModified == 1_700_000_000)
      #expect(read.appendedAt >= 1_700_000_000_000_000_000)
      #expect(try await volume.read(2).text == large)
      #expect(volume.statistics.counts.stored == 2)
      #expect(volume.statistics.isWritable)
      try await volume.close()
      volume = try fixture.open()
    }
  }

  @Test func missingAndDeletedNeedlesAreNotFound() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    await #expect(throws: NeedleError.notFound(1)) { try await volume.read(1) }
    #expect(try await volume.delete(1) == 0)
    let size = try await volume.write(needle(1, "hello")).size
    #expect(try await volume.delete(1, cookie: 1, checksum: 0x9a71_bb4c) == size)
    await #expect(throws: NeedleError.alreadyDeleted(1)) { try await volume.read(1) }
    #expect(try await volume.read(1, includingDeleted: true).text == "hello")
    #expect(try await volume.delete(1) == 0)
    try await volume.close()
    let again = try fixture.open()
    await #expect(throws: NeedleError.alreadyDeleted(1)) { try await again.read(1) }
    #expect(try await again.read(1, includingDeleted: true).text == "hello")
    #expect(again.statistics.counts.deleted == 1)
    #expect(again.statistics.counts.deletedBytes == UInt64(size))
  }

  @Test func checksCookieEvenAfterDeletion() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "old"))
    let other = needle(1, "new", cookie: 2)
    await #expect(throws: NeedleError.cookieMismatch(id: 1, given: 2)) { try await volume.write(other) }
    _ = try await volume.delete(1)
    await #expect(throws: NeedleError.cookieMismatch(id: 1, given: 2)) { try await volume.write(other) }
    _ = try await volume.write(needle(1, "new", cookie: 0), checksCookie: false)
    #expect(try await volume.read(1).cookie == 1)
    _ = try await volume.write(other, checksCookie: false)
    #expect(try await volume.read(1).cookie == 2)
  }

  @Test func skipsUnchangedData() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    let size = try await volume.write(needle(1, "same")).size
    let before = volume.statistics.dataBytes
    #expect(try await volume.write(needle(1, "same")) == .unchanged(size: size))
    #expect(volume.statistics.dataBytes == before)
    #expect(try await volume.write(needle(1, "some")) == .written(size: size))
    _ = try await volume.delete(1)
    #expect(try await volume.write(needle(1, "some")) == .written(size: size))
  }

  @Test func emptyNeedleHasNoFieldsAndCanBeDeleted() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    #expect(try await volume.write(needle(1, "")) == .written(size: 0))
    #expect(try await volume.read(1).data.isEmpty)
    #expect(try volume.locate(1).size == 0)
    _ = try await volume.delete(1)
    await #expect(throws: NeedleError.alreadyDeleted(1)) { try await volume.read(1) }
    await #expect(throws: NeedleError.alreadyDeleted(1)) { try await volume.read(1, includingDeleted: true) }
  }

  @Test func needlesExpireByOwnOrVolumeTTL() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create(Superblock(ttl: TimeToLive(parsing: "5m")))
    _ = try await volume.write(needle(1, "volume's"))
    _ = try await volume.write(needle(2, "its own", ttl: TimeToLive(parsing: "1h")))
    #expect(try await volume.read(1).ttl.description == "5m")
    fixture.time.advance(by: .seconds(301))
    await #expect(throws: NeedleError.expired(1)) { try await volume.read(1) }
    #expect(try await volume.read(2).text == "its own")
    // With a TTL the same data is stored again, so that its lifetime restarts.
    #expect(try await volume.write(needle(1, "volume's")).size > 0)
    #expect(try await volume.read(1).text == "volume's")
  }

  @Test func appendTimesIncreaseDespiteClock() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "a"))
    fixture.time.setWall(Timestamp(nanoseconds: 5))
    _ = try await volume.write(needle(2, "b"))
    let first = try await volume.read(1).appendedAt
    let second = try await volume.read(2).appendedAt
    #expect(second == first + 1)
    #expect(try volume.offset(after: first) == volume.locate(2).offset)
    #expect(try volume.offset(after: 0) == volume.locate(1).offset)
    #expect(try volume.offset(after: second) == nil)
  }

  @Test func largeNeedleIsFileRange() async throws {
    let fixture = try VolumeFixture()
    for version in NeedleVersion.allCases {
      let paths = VolumePaths(id: VolumeID(rawValue: UInt32(version.rawValue)), directory: "/data")
      let volume = try NeedleVolume.create(paths, fixture.parts, Superblock(version: version))
      let text = String(repeating: "0123456789", count: 200_000)
      _ = try await volume.write(needle(1, text))
      let body = try await volume.openBody(volume.locate(1))
      #expect(body.count == 2_000_000)
      #expect(body.needle.name.count == (version == .one ? 0 : 1))
      #expect(body.needle.checksum == needle(1, text).checksum)
      #expect(try body.read(1_999_995..<2_000_000) == ByteBuffer("56789"))
      let cached = try body.readCached(1_999_995..<2_000_000)
      #expect(cached == nil || cached == ByteBuffer("56789"))
      #expect(body.range(0..<1) == nil)
    }
  }

  @Test func verifiesChecksumOfLargeNeedleOncePerHour() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, String(repeating: "x", count: 2_000_000)))
    _ = try await volume.openBody(volume.locate(1), isChecked: true)
    try fixture.edit(.data) { file, _ in try file.write(ByteBuffer("y"), at: 1_000_000) }
    fixture.time.advance(by: .seconds(3599))
    _ = try await volume.openBody(volume.locate(1), isChecked: true)
    fixture.time.advance(by: .seconds(1))
    for _ in 0..<2 {
      await #expect(throws: NeedleError.self) { try await volume.openBody(volume.locate(1), isChecked: true) }
    }
    #expect(try await volume.openBody(volume.locate(1)).count == 2_000_000)
  }

  @Test func copiesRecordUnderOtherID() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    let size = try await volume.write(needle(1, "hello")).size
    let record = try volume.record(at: volume.locate(1).offset, size: size)
    #expect(try await volume.write(record: record, as: 9, size: size) == .written(size: size))
    #expect(try await volume.write(record: record, as: 9, size: size) == .unchanged(size: size))
    let copy = try await volume.read(9)
    #expect(copy.text == "hello")
    #expect(copy.id == 1)
    let original = try await volume.read(1)
    #expect(copy.appendedAt > original.appendedAt)
    await #expect(throws: NeedleError.sizeMismatch(id: 9, stored: size, indexed: 3)) {
      try await volume.write(record: record, as: 9, size: 3)
    }
    await #expect(throws: NeedleError.self) {
      try await volume.write(record: ByteBuffer("x"), as: 9, size: 3)
    }
    #expect(try volume.frame(at: volume.locate(9).offset, size: size).cookie == 1)
  }

  @Test func iteratesOverAllRecords() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    for id in 1...40 { _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), "\(id)")) }
    _ = try await volume.write(needle(3, String(repeating: "x", count: 300_000)))
    _ = try await volume.delete(4)
    var records = try volume.records()
    var count = 0
    var current = 0
    while let record = try records.next() {
      count += 1
      if volume.isCurrent(record) { current += 1 }
      #expect(try records.needle(of: record).id == record.header.id)
    }
    #expect(count == 42)
    #expect(current == 39)
    #expect(records.offset == volume.statistics.dataBytes)
  }

  @Test func closedVolumeRejectsCalls() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "hello"))
    let location = try volume.locate(1)
    try await volume.close()
    try await volume.close()
    await #expect(throws: NeedleError.stopped(7)) { try await volume.write(needle(2, "x")) }
    await #expect(throws: NeedleError.stopped(7)) { try await volume.delete(1) }
    await #expect(throws: NeedleError.stopped(7)) { try await volume.read(1) }
    // A needle that was located before can still be read.
    #expect(try volume.read(location).text == "hello")
  }

  @Test func servesConcurrentWriters() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    try await withThrowingTaskGroup { group in
      for id in 1...600 {
        group.addTask {
          let id = NeedleID(rawValue: UInt64(id % 300))
          _ = try await volume.write(needle(id, "\(id)"), isDurable: id.rawValue % 7 == 0)
        }
      }
      try await group.waitForAll()
    }
    try await volume.close()
    let again = try fixture.open()
    #expect(again.statistics.isWritable)
    for id in 0..<300 { #expect(try await again.read(NeedleID(rawValue: UInt64(id))).text == "\(id)") }
  }
}

@Suite("Random volume operations") struct ModelTests {
  struct Entry {
    var text: String
    var isDeleted = false
  }

  @Test(arguments: 1...12)
  func volumeMatchesDictionary(seed: Int) async throws {
    let random = SeededRandom(seed: UInt64(seed))
    let files = SimulatedFileSystem(seed: UInt64(seed))
    // Short reads and writes must have no effect.
    files.faults.add(FaultRule(.shortRandomly, at: .probability(0.2)))
    files.faults.add(FaultRule(.notCached, at: .probability(0.2)))
    let fixture = try VolumeFixture(
      files, width: seed % 2 == 0 ? .four : .five, map: seed % 3 == 0 ? .disk : .memory)
    var volume = try fixture.create(Superblock(version: seed % 5 == 0 ? .two : .three))
    var model: [NeedleID: Entry] = [:]
    for step in 0..<400 {
      let id = NeedleID(rawValue: random.next(below: 40) * (seed % 4 == 0 ? 1 << 33 : 1) + 1)
      switch random.next(below: 100) {
      case 0..<55:
        let text = String(
          repeating: "\(step)", count: Int(random.next(below: random.next(below: 9) == 0 ? 9000 : 30)) + 1)
        _ = try await volume.write(needle(id, text), isDurable: random.next(below: 5) == 0)
        model[id] = Entry(text: text)
      case 55..<75:
        let size = try await volume.delete(id)
        let isLive = model[id].map { !$0.isDeleted } ?? false
        #expect((size > 0) == isLive)
        model[id]?.isDeleted = true
      case 75..<92: break
      case 92..<95:
        try await volume.compact()
        if random.next(below: 2) == 0 {
          _ = try await volume.write(needle(500, "\(step)"), checksCookie: false)
        }
        try await volume.commitCompaction()
        // A vacuum removes deleted needles.
        model = model.filter { !$0.value.isDeleted }
      default:
        try await volume.close()
        volume = try fixture.open()
        #expect(volume.statistics.isWritable)
      }
      try await check(volume, id, model[id])
    }
    for id in 1...40 {
      let id = NeedleID(rawValue: UInt64(id - 1) * (seed % 4 == 0 ? 1 << 33 : 1) + 1)
      try await check(volume, id, model[id])
    }
  }

  private func check(_ volume: NeedleVolume, _ id: NeedleID, _ entry: Entry?) async throws {
    guard let entry else {
      await #expect(throws: NeedleError.notFound(id)) { try await volume.read(id) }
      return
    }
    if entry.isDeleted {
      await #expect(throws: NeedleError.alreadyDeleted(id)) { try await volume.read(id) }
    }
    #expect(try await volume.read(id, includingDeleted: true).text == entry.text)
  }
}
