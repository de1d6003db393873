import Core
import Disk
import Runtime
import TestKit
import Testing

@testable import Needles

@Suite("Scrubbing of shards") struct ShardScrubTests {
  /// The expected result at one depth: parts of the messages, and the broken shards.
  struct Expected: Sendable {
    var texts: [String] = []
    var shards: Set<Int> = []

    static let nothing = Expected()
  }

  struct Case: CustomTestStringConvertible, Sendable {
    var testDescription: String
    var index = Expected.nothing
    var local = Expected.nothing
    var distributed = Expected.nothing
    var reads = Expected.nothing
    var shards = Expected.nothing
    var damage: @Sendable (ErasureFixture, ErasureStore) async throws -> Void
  }

  /// The second needle begins in the first shard, the third is in the first two.
  private static let lengths = [10, 3000, 1_200_000, 500]
  private static let usual = "checksum mismatch at block 0 (offset 0)"

  static let cases = [
    Case(testDescription: "nothing") { _, _ in },
    Case(
      testDescription: "a missing shard",
      distributed: Expected(texts: ["shard 0 for needle 1", "needle 2", "needle 3"], shards: [0]),
      reads: Expected(shards: [0])
    ) { fixture, store in
      await store.unmount(7, [0])
      try fixture.files.remove(fixture.paths.shardPath(0))
    },
    Case(
      testDescription: "a truncated shard",
      local: Expected(texts: ["shard 0", "shard 0", "shard 0"], shards: [0]),
      distributed: Expected(texts: ["shard 0", "shard 0", "shard 0"], shards: [0]),
      reads: Expected(shards: [0]),
      shards: Expected(texts: ["shard 0: it has 5 bytes, expected 1048576"], shards: [0])
    ) { fixture, _ in
      let file = try fixture.files.open(fixture.paths.shardPath(0), [.read, .write])
      try file.truncate(to: 5)
    },
    Case(
      testDescription: "a needle with a corrupt shard",
      local: Expected(texts: ["needle 1 on shards [0]: needle 1: invalid CRC"], shards: [0]),
      distributed: Expected(texts: ["needle 1 on shards [0]"], shards: [0]), reads: Expected(shards: [0]),
      shards: Expected(texts: ["shard 0: \(usual)"], shards: [0])
    ) { fixture, _ in try fixture.corrupt(0, at: 30, count: 4) },
    Case(
      testDescription: "a needle in two shards, one of them corrupt",
      local: Expected(texts: ["needle 3 on shards [0, 1]"]),
      distributed: Expected(texts: ["needle 3 on shards [0, 1]"]), reads: Expected(shards: [1]),
      shards: Expected(texts: ["shard 1: \(usual)"], shards: [1])
    ) { fixture, _ in try fixture.corrupt(1, at: 100) },
    Case(
      testDescription: "corrupt parity",
      shards: Expected(texts: ["ec volume 7 shard 13: \(usual)"], shards: [13])
    ) { fixture, _ in try fixture.corrupt(13, at: 100) },
    Case(
      testDescription: "more corrupt shards than parity", shards: Expected(texts: ["suspect stale sidecar"])
    ) { fixture, _ in for shard in 5..<10 { try fixture.corrupt(shard, at: 100) } },
    Case(
      testDescription: "an incomplete index entry", index: Expected(texts: ["index file of size 70, got 68"]),
      local: Expected(texts: ["size 70"]), distributed: Expected(texts: ["size 70"]),
      reads: Expected(texts: ["size 70"])
    ) { fixture, _ in try append(ByteBuffer([1, 2]), to: fixture) },
    Case(
      testDescription: "corrupt deleted needles",
      shards: Expected(texts: ["shard 0: \(usual)"], shards: [0])
    ) { fixture, store in
      try await store.delete(1, from: 7)
      try fixture.corrupt(0, at: 30, count: 4)
    },
  ]

  private static func append(_ bytes: ByteBuffer, to fixture: ErasureFixture) throws {
    let index = try fixture.files.open(fixture.paths.path(.shardIndex), [.read, .write])
    try index.write(bytes, at: index.status().bytes)
  }

  private func open() async throws -> (ErasureFixture, ErasureStore) {
    let fixture = try ErasureFixture()
    try await fixture.createShards(Self.lengths)
    return (fixture, try await open(fixture))
  }

  private func open(_ fixture: ErasureFixture) async throws -> ErasureStore {
    let volumes = try await VolumeStore.open(
      VolumeStore.Configuration(locations: [DiskLocationSettings(path: fixture.paths.directory)]),
      fixture.parts)
    return try await ErasureStore.open(beside: volumes).store
  }

  private func scrub(
    _ store: ErasureStore, _ depth: ShardScrubDepth, includesDeleted: Bool = false
  ) async throws -> ShardScrub {
    var limiter = BackgroundRateLimiter(bytesPerSecond: nil, ManualTime())
    return try await store.scrub(
      try #require(store.volume(7)), depth, includesDeleted: includesDeleted, from: EmptyShardSource(),
      &limiter)
  }

  @Test(arguments: cases)
  func reportsDamageByDepth(damage: Case) async throws {
    let (fixture, store) = try await open()
    try await damage.damage(fixture, store)
    for (depth, expected) in [
      (ShardScrubDepth.index, damage.index), (.localNeedles, damage.local), (.needles, damage.distributed),
      (.reads, damage.reads), (.shards, damage.shards),
    ] {
      let found = try await scrub(store, depth)
      #expect(found.needleCount == (depth == .shards ? 0 : 4))
      #expect(found.brokenShards == expected.shards, "\(depth)")
      #expect(found.isSound == (expected.texts.isEmpty && expected.shards.isEmpty))
      let texts = found.faults.texts
      #expect(texts.count == expected.texts.count, "\(depth): \(texts)")
      for (text, part) in zip(texts, expected.texts) { #expect(text.contains(part), "\(depth): \(text)") }
    }
  }

  @Test func checksDeletedNeedlesOnRequest() async throws {
    let (fixture, store) = try await open()
    try await store.delete(1, from: 7)
    #expect(try await scrub(store, .needles, includesDeleted: true).isSound)
    try fixture.corrupt(0, at: 30, count: 4)
    #expect(try await scrub(store, .needles, includesDeleted: true).brokenShards == [0])
  }

  @Test func reportsIndexEntryPastEndWithoutBlamingShards() async throws {
    let (fixture, _) = try await open()
    var row = ByteBuffer()
    IndexEntry(id: 99, offset: 1 << 30, size: 50).append(to: &row, width: .five)
    try Self.append(row, to: fixture)
    let found = try await scrub(try await open(fixture), .needles)
    #expect(found.needleCount == 5 && found.brokenShards.isEmpty && found.faults.count == 1)
    #expect(found.faults.texts[0].contains("needle 99") && found.faults.texts[0].contains("beyond the end"))
  }

  @Test func reportsTruncatedIndex() async throws {
    let (fixture, store) = try await open()
    store.close()
    try fixture.files.open(fixture.paths.path(.shardIndex), [.write]).truncate(
      to: 2 * OffsetWidth.five.rowBytes)
    let found = try await scrub(try await open(fixture), .localNeedles)
    #expect(found.brokenShards.isEmpty && found.faults.count == 1)
    #expect(found.faults.texts.first?.contains("ends before needle 3, and lacks 2 in all") == true)
  }

  @Test func acceptsVolumeWithoutNeedles() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards([])
    #expect(try await scrub(try await open(fixture), .needles).isSound)
  }

  @Test func reportsEmptyIndex() async throws {
    let (fixture, store) = try await open()
    store.close()
    let index = try fixture.files.open(fixture.paths.path(.shardIndex), [.read, .write])
    try index.truncate(to: 0)
    #expect(
      try await scrub(try await open(fixture), .needles).faults.texts == [
        "zero-size ECX file for EC volume 7"
      ])
  }
}
