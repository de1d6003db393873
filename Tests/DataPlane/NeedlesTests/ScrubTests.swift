import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Needles

@Suite("Scrubbing of volumes") struct ScrubTests {
  struct Case: CustomTestStringConvertible, Sendable {
    var testDescription: String
    /// Parts of the messages when only the index is checked, and when the records are checked, too.
    var index: [String]
    var records: [String]
    var damage: @Sendable (VolumeFixture, NeedleVolume) throws -> Void

    init(
      _ name: String, index: [String] = [], records: [String],
      _ damage: @escaping @Sendable (VolumeFixture, NeedleVolume) throws -> Void
    ) {
      testDescription = name
      self.index = index
      self.records = records
      self.damage = damage
    }
  }

  /// Inverts a byte of a needle's record, counted from the record's beginning.
  private static func corrupt(
    _ id: NeedleID, at byte: Int
  ) -> @Sendable (VolumeFixture, NeedleVolume) throws -> Void {
    { fixture, volume in
      let offset = try volume.locate(id, includingDeleted: true).offset + byte
      try fixture.edit(.data) { file, _ in
        var bytes = ByteBuffer()
        try file.read(exactly: 1, into: &bytes, at: offset)
        try file.write(ByteBuffer([~bytes[0]]), at: offset)
      }
    }
  }

  static let cases = [
    Case("no damage", records: []) { _, _ in },
    Case(
      "extra bytes after the index", index: ["index file of size 87, got 85"], records: ["size 87, got 85"]
    ) {
      fixture, _ in try fixture.edit(.index) { file, bytes in try file.write(ByteBuffer([1, 2]), at: bytes) }
    },
    Case("a missing index entry", records: ["doesn't match the size for 4 needles read"]) { fixture, _ in
      try fixture.edit(.index) { file, bytes in try file.truncate(to: bytes - 17) }
    },
    Case("an empty index", index: ["zero-size IDX file for volume 7"], records: ["zero-size IDX file"]) {
      fixture, _ in try fixture.edit(.index) { file, _ in try file.truncate(to: 0) }
    },
    Case(
      "a duplicate index entry", index: ["needle 1 (#6) at [8-55] overlaps needle 1 at [8-55]"],
      records: ["overlaps", "is smaller"]
    ) { fixture, _ in
      try fixture.edit(.index) { file, bytes in
        var row = ByteBuffer()
        try file.read(exactly: 17, into: &row, at: 0)
        try file.write(row, at: bytes)
      }
    },
    Case("no index", index: ["failed to open"], records: ["failed to open"]) { fixture, _ in
      try fixture.files.remove(fixture.paths.path(.index))
    },
    Case("no data", index: ["failed to open"], records: ["failed to open"]) { fixture, _ in
      try fixture.files.remove(fixture.paths.path(.data))
    },
    Case(
      "corrupt data", records: ["failed to read needle 1 on volume 7: needle 1: invalid CRC"],
      corrupt(1, at: 22)),
    Case("corrupt data of a deleted needle", records: ["failed to read needle 2"], corrupt(2, at: 22)),
    Case("a corrupt length", records: ["failed to read needle 1 on volume 7"], corrupt(1, at: 15)),
    Case(
      "a corrupt id", records: ["index key 1 does not match needle's Id fe on volume 7"], corrupt(1, at: 11)),
    Case("a corrupt large needle", records: ["failed to read needle 3"]) { fixture, volume in
      try corrupt(3, at: 1 << 20)(fixture, volume)
    },
    Case("a corrupt superblock", records: ["superblock on disk differs"]) { fixture, _ in
      try fixture.edit(.data) { file, _ in try file.write(ByteBuffer([9]), at: 0) }
    },
    Case(
      "no records",
      records: [
        "failed to read needle 1", "needle 2", "needle 3", "needle 4", "is smaller (8) than the 5 needles",
      ]
    ) { fixture, _ in try fixture.edit(.data) { file, _ in try file.truncate(to: 8) } },
    Case("extra bytes after the data", records: ["the 24 bytes at"]) { fixture, _ in
      try fixture.edit(.data) { file, bytes in
        try file.write(ByteBuffer([UInt8](repeating: 7, count: 24)), at: bytes)
      }
    },
  ]

  private func prepare() async throws -> (VolumeFixture, NeedleVolume) {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "first"))
    _ = try await volume.write(needle(2, "second"))
    _ = try await volume.write(needle(3, String(repeating: "long", count: 1 << 19)))
    _ = try await volume.write(needle(4, ""))
    _ = try await volume.delete(2)
    return (fixture, volume)
  }

  private func scrub(_ volume: NeedleVolume, _ depth: ScrubDepth) async throws -> VolumeScrub {
    var limiter = BackgroundRateLimiter(bytesPerSecond: nil, volume.parts.time)
    return try await volume.scrub(depth, &limiter)
  }

  @Test(arguments: cases)
  func reportsEachDamageOnce(damage: Case) async throws {
    let (fixture, volume) = try await prepare()
    try damage.damage(fixture, volume)
    for (depth, expected) in [(ScrubDepth.index, damage.index), (.records, damage.records)] {
      let found = try await scrub(volume, depth).faults.texts
      #expect(found.count == expected.count, "\(found)")
      for (text, part) in zip(found, expected) { #expect(text.contains(part), "\(text)") }
    }
  }

  @Test func reportsOnlyNeedleInBadSector() async throws {
    let files = SimulatedFileSystem()
    let fixture = try VolumeFixture(files)
    let volume = try fixture.create()
    for id in 1...20 { _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), "needle \(id)")) }
    let location = try volume.locate(9)
    files.faults.add(
      FaultRule(.unreadable((location.offset + 20)..<(location.offset + 22)), of: .suffix(".dat")))
    let scrub = try await scrub(volume, .records)
    #expect(scrub.rowCount == 20 && scrub.faults.count == 1)
    #expect(scrub.faults.texts[0].contains("failed to read needle 9 "))
  }

  @Test func concurrentWritesAndVacuumAreNoDamage() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    try await withThrowingTaskGroup { group in
      group.addTask {
        for round in 0..<40 {
          for id in 1...25 {
            _ = try await volume.write(
              needle(NeedleID(rawValue: UInt64(id)), String(repeating: "\(round)", count: id * 100)))
          }
          _ = try await volume.delete(NeedleID(rawValue: UInt64(round % 25 + 1)))
          if round % 8 == 7 {
            try await volume.compact()
            try await volume.commitCompaction()
          }
        }
      }
      group.addTask {
        for _ in 0..<60 {
          let scrub = try await scrub(volume, .records)
          #expect(scrub.faults.isEmpty, "\(scrub.faults.texts)")
        }
      }
      try await group.waitForAll()
    }
  }

  @Test func limitsListedFaults() async throws {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    for id in 1...300 { _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), "\(id)")) }
    try fixture.edit(.data) { file, _ in try file.truncate(to: 8) }
    let faults = try await scrub(volume, .records).faults
    #expect(faults.count == 301 && faults.listed.count == 100)
    #expect(faults.texts.last == "and 201 more faults of this kind")
  }

  @Test func rejectsClosedVolume() async throws {
    let (_, volume) = try await prepare()
    try await volume.close()
    await #expect(throws: NeedleError.stopped(7)) { _ = try await scrub(volume, .records) }
  }

  @Test func rateLimiterPausesWhileDisksAreBusy() {
    let time = ManualTime()
    let limiter = BackgroundRateLimiter(bytesPerSecond: 1 << 20, time)
    let begun = time.monotonic
    let after = { (milliseconds: Int) in begun.advanced(by: .milliseconds(milliseconds)) }
    for (bytes, now, isBusy, due) in [
      (1 << 20, 100, false, 1000), (1 << 20, 1500, false, 1500), (1 << 19, 400, true, 800),
      (1 << 19, 100, true, 500),
      (0, 100, false, 100),
    ] {
      #expect(limiter.due(after: bytes, now: after(now), isBusy: isBusy) == after(due))
    }
    let free = BackgroundRateLimiter(bytesPerSecond: nil, time)
    #expect(free.due(after: 1 << 30, now: after(5), isBusy: false) == after(5))
  }
}
