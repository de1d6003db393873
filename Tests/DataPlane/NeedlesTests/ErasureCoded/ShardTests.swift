import Core
import Disk
import ErasureCoding
import Glibc
import Needles
import Runtime
import TestKit
import Testing

@Suite("Erasure-coded volumes") struct ShardTests {
  /// Lengths of needles, some within a block, some across several.
  private static let lengths = [10, 3000, 1_200_000, 500, 2_500_000, 0, 1 << 20, 77]
  private static let small = ShardCounts(data: 4, parity: 2) ?? .usual

  private func expectAll(
    _ volume: ErasureVolume, from others: some ShardSource = EmptyShardSource(), except deleted: [Int] = []
  ) async throws {
    for (index, length) in Self.lengths.enumerated() where !deleted.contains(index + 1) {
      let expected = needle(index + 1, length)
      let read = try await volume.read(expected.id, from: others)
      #expect(
        read.data == expected.data && (length == 0 || read.name == expected.name), "needle \(index + 1)")
    }
  }

  @Test(
    arguments: [VolumeEncoder.Layout.oneRow, .striped])
  func readsFromAnySufficientShards(layout: VolumeEncoder.Layout) async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards(Self.lengths, Self.small, layout)
    var missing = ShardCombinations(2, of: Array(0..<6))
    while let missing = missing.next() { try await expectAll(fixture.open(except: missing)) }
    let volume = try fixture.open(except: [0, 1, 2])
    await #expect(throws: ErasureError.tooFewShards(7, found: 3, needed: 4, missing: [0, 1, 2])) {
      _ = try await volume.read(1)
    }
    await #expect(throws: ErasureError.needle(.notFound(99))) { _ = try await volume.read(99) }
  }

  /// Shards of another server.
  private struct RemoteShards: ShardSource {
    let volume: ErasureVolume
    let deleted: Set<NeedleID>

    func read(_ piece: ShardRange, of needle: NeedleID) async throws(ErasureError) -> ByteBuffer? {
      if deleted.contains(needle) { throw .needle(.alreadyDeleted(needle)) }
      guard volume.shards.contains(where: { $0.shard == piece.shard }) else { return nil }
      return try await volume.readShard(piece)
    }
  }

  @Test func readsRemoteShardsAndRespectsTheirDeletions() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards(Self.lengths, Self.small)
    let remote = RemoteShards(volume: try fixture.open(except: [1, 5, 2]), deleted: [4])
    let volume = try fixture.open(except: [0, 2, 3, 4])
    try await expectAll(volume, from: remote, except: [4])
    await #expect(throws: ErasureError.needle(.alreadyDeleted(4))) {
      _ = try await volume.read(4, from: remote)
    }
  }

  @Test func detectsCorruptShardsUpToParityCount() async throws {
    for (wrong, missing) in [
      ([0], [Int]()), ([0, 1, 2], []), ([0, 1], [2, 3]), ([0, 1, 2, 3], []), ([0, 12], [5, 13]),
    ] {
      let fixture = try ErasureFixture()
      try await fixture.createShards([60_000])
      for shard in wrong { try fixture.corrupt(shard, at: 30_000, count: 500) }
      let volume = try fixture.open(except: missing)
      #expect(try await volume.read(1).data == needle(1, 60_000).data, "\(wrong) wrong, \(missing) missing")
      #expect(volume.failedShards.contains(0))
      #expect(Set(volume.failedShards).isSuperset(of: wrong))
    }
  }

  @Test func doesNotServeUnrecoverableNeedle() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards([60_000], Self.small)
    for shard in [0, 4, 5] { try fixture.corrupt(shard, at: 30_000, count: 500) }
    let volume = try fixture.open()
    await #expect(throws: ErasureError.self) { _ = try await volume.read(1) }
  }

  @Test func deletionsSurviveRestart() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards(Self.lengths, Self.small)
    var volume = try fixture.open()
    let index = try fixture.content(fixture.paths.path(.shardIndex))
    for _ in 0..<2 { try await volume.delete(3) }
    try await volume.applyDeletions([5, 99, 3])
    await #expect(throws: ErasureError.needle(.notFound(99))) { try await volume.delete(99) }
    #expect(try fixture.content(fixture.paths.path(.shardIndex)) == index)
    #expect(
      try ShardJournal.needles(in: fixture.content(fixture.paths.path(.shardJournal))) == [3, 5])
    for _ in 0..<2 {
      #expect(volume.isDeleted(3) && !volume.isDeleted(1) && volume.needleCount == Self.lengths.count)
      await #expect(throws: ErasureError.needle(.alreadyDeleted(5))) { _ = try await volume.read(5) }
      try await expectAll(volume, except: [3, 5])
      volume = try fixture.open()
    }
    try await volume.delete(1)
    #expect(try ShardJournal.needles(in: fixture.content(fixture.paths.path(.shardJournal))) == [3, 5, 1])
  }

  @Test func rebuildsMissingEmptyAndCorruptShards() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards(Self.lengths, .usual)
    let whole = try (0..<14).map { try fixture.content(fixture.paths.shardPath($0)) }
    try fixture.files.remove(fixture.paths.shardPath(2))
    try fixture.files.remove(fixture.paths.shardPath(12))
    try fixture.files.open(fixture.paths.shardPath(7), [.write]).truncate(to: 0)
    try fixture.corrupt(0, at: 1000)
    #expect(try await ShardVerifier(fixture.parts).run(fixture.paths)[0] == .blocks([0], firstOffset: 0))
    #expect(try await ShardRebuilder(fixture.parts).run(fixture.paths) == [2, 12, 0, 7])
    #expect(try (0..<14).map { try fixture.content(fixture.paths.shardPath($0)) } == whole)
    #expect(try await ShardRebuilder(fixture.parts).run(fixture.paths) == [])
    #expect(try await ShardVerifier(fixture.parts).run(fixture.paths) == [:])
  }

  @Test func comparesShardsWithoutChecksums() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards(Self.lengths, .usual)
    let whole = try (0..<14).map { try fixture.content(fixture.paths.shardPath($0)) }
    try fixture.files.remove(fixture.paths.shardChecksumsPath)
    let verification = ShardVerifier(fixture.parts)
    #expect(try await verification.run(fixture.paths) == [:])
    try fixture.corrupt(1, at: 300_000)
    try fixture.corrupt(12, at: 5)
    try fixture.files.remove(fixture.paths.shardPath(3))
    #expect(
      try await verification.run(fixture.paths) == [
        1: .inconsistent(firstOffset: 256 << 10), 12: .inconsistent(firstOffset: 0),
      ])
    #expect(try await ShardRebuilder(fixture.parts).run(fixture.paths) == [3, 1, 12])
    #expect(try (0..<14).map { try fixture.content(fixture.paths.shardPath($0)) } == whole)
    // With eleven shards the corrupt one cannot be identified.
    for shard in [4, 5, 6] { try fixture.files.remove(fixture.paths.shardPath(shard)) }
    try fixture.corrupt(0, at: 5)
    await #expect(throws: ErasureError.inconsistentShards(7, offset: 0)) {
      _ = try await ShardRebuilder(fixture.parts).run(fixture.paths)
    }
  }

  @Test func rebuildsShardsOnSeveralDisks() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards(Self.lengths, Self.small)
    let whole = try (0..<6).map { try fixture.content(fixture.paths.shardPath($0)) }
    try fixture.files.createDirectories("/other")
    let otherDisk = VolumePaths(id: 7, collection: "c", directory: "/other")
    for shard in [1, 4, 5] {
      try fixture.files.rename(fixture.paths.shardPath(shard), to: otherDisk.shardPath(shard))
    }
    try fixture.files.open(otherDisk.shardPath(4), [.write]).truncate(to: 5)
    try fixture.files.remove(fixture.paths.shardPath(0))
    #expect(
      try await ShardRebuilder(fixture.parts).run(fixture.paths, otherDirectories: ["/other"]) == [0, 4])
    #expect(try fixture.content(otherDisk.shardPath(4)) == whole[4])
    #expect(try fixture.content(fixture.paths.shardPath(0)) == whole[0])
  }

  @Test func refusedRebuildChangesNothing() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards(Self.lengths, Self.small)
    for shard in [0, 1, 2] { try fixture.corrupt(shard, at: 99) }
    let rebuilder = ShardRebuilder(fixture.parts)
    await #expect(throws: ErasureError.staleChecksums(7, shards: [0, 1, 2])) {
      _ = try await rebuilder.run(fixture.paths)
    }
    try fixture.files.remove(fixture.paths.shardPath(5))
    #expect(
      try await ShardRebuilder(fixture.parts, ignoresChecksums: true).run(fixture.paths) == [5])
    try fixture.files.replace(atomically: fixture.paths.shardChecksumsPath, with: ByteBuffer("ECSUM"))
    await #expect(throws: ErasureError.unusableChecksums(7, "malformed: checksums of 5 bytes")) {
      _ = try await rebuilder.run(fixture.paths)
    }
    try fixture.files.remove(fixture.paths.shardChecksumsPath)
    for shard in [0, 3, 4] { try fixture.files.remove(fixture.paths.shardPath(shard)) }
    await #expect(throws: ErasureError.tooFewShards(7, found: 3, needed: 4, missing: [0, 3, 4])) {
      _ = try await rebuilder.run(fixture.paths)
    }
    #expect(try !fixture.files.exists(fixture.paths.shardPath(0)))
  }

  @Test(
    arguments: [VolumeEncoder.Layout.oneRow, .striped])
  func decodedVolumeHasLiveNeedlesAndIsWritable(layout: VolumeEncoder.Layout) async throws {
    let fixture = try ErasureFixture(index: "/index")
    try await fixture.createShards(Self.lengths, Self.small, layout)
    try await fixture.open().delete(3)
    // One shard is missing, another is corrupt.
    try fixture.files.remove(fixture.paths.shardPath(1))
    try fixture.corrupt(0, at: 500)
    #expect(try await VolumeDecoder(fixture.parts).run(fixture.paths).needles == Self.lengths.count - 1)
    try fixture.paths.removeShards(fixture.files)
    let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
    #expect(volume.statistics.isWritable)
    for (index, length) in Self.lengths.enumerated() where index != 2 {
      #expect(
        try await volume.read(NeedleID(rawValue: UInt64(index + 1))).data == needle(index + 1, length).data)
    }
    await #expect(throws: NeedleError.notFound(3)) { _ = try await volume.read(3) }
    _ = try await volume.write(needle(100, 5))
    #expect(try await volume.read(100).data == needle(100, 5).data)
  }

  @Test func decodingDoesWithoutDamagedChecksums() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards(Self.lengths, Self.small)
    try fixture.files.replace(atomically: fixture.paths.shardChecksumsPath, with: ByteBuffer("ECSUM"))
    try fixture.files.remove(fixture.paths.shardPath(1))
    #expect(try await VolumeDecoder(fixture.parts).run(fixture.paths).needles == Self.lengths.count)
  }

  @Test func decodingRequiresLiveNeedle() async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards([10], Self.small)
    let volume = try fixture.open()
    try await volume.delete(1)
    await #expect(throws: ErasureError.noLiveNeedles(7)) {
      try await VolumeDecoder(fixture.parts).run(fixture.paths)
    }
    #expect(try !fixture.files.exists(fixture.paths.path(.data)))
  }

  @Test func requiresIndexWhichMayBeEmpty() async throws {
    let fixture = try ErasureFixture(index: "/index")
    #expect(throws: ErasureError.noIndex(7)) { try fixture.open() }
    let volume = try await fixture.create([10])
    _ = try await volume.delete(1)
    try await VolumeEncoder(fixture.parts).run(volume)
    #expect(try fixture.open().needleCount == 0)
    // An index with entries has precedence over an empty one, in either directory.
    var index = try IndexFile(fixture.files, at: "/data/c_7.ecx", width: .five)
    try index.append(IndexEntry(id: 1, offset: 8, size: 5))
    try index.finish()
    #expect(try fixture.open().needleCount == 1)
  }
}

@Suite("Reconstruction from memory-mapped shards") struct MappedShardTests {
  private static let length = 700_000
  private static let count = 6

  private func withShards(_ body: (ErasureFixture) async throws -> Void) async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let fixture = try ErasureFixture(LocalFileSystem(), directory: FilePath(folder.path))
    try await fixture.createShards([Int](repeating: Self.length, count: Self.count), .usual, .striped)
    try await body(fixture)
    withExtendedLifetime(folder) {}
  }

  /// Reads all needles, four at a time.
  private func expectAll(_ volume: ErasureVolume) async throws {
    try await withThrowingTaskGroup(of: Void.self) { group in
      for id in 1...Self.count {
        group.addTask {
          let expected = needle(id, Self.length)
          let read = try await volume.read(expected.id)
          #expect(read.data == expected.data, "needle \(id)")
        }
      }
      try await group.waitForAll()
    }
  }

  @Test func reconstructsLostShards() async throws {
    try await withShards { fixture in
      let volume = try fixture.open(except: [0, 1, 2, 3])
      try await expectAll(volume)
      #expect(volume.failedShards.isEmpty)
    }
  }

  @Test(arguments: [0, 5000, 300_000])
  func truncatedShardCountsAsLost(bytes: Int) async throws {
    try await withShards { fixture in
      let volume = try fixture.open(except: [0, 1])
      // The first reads map the shards.
      try await expectAll(volume)
      for shard in [2, 5] {
        try fixture.files.open(fixture.paths.shardPath(shard), [.write]).truncate(to: bytes)
      }
      for _ in 0..<3 { try await expectAll(volume) }
      #expect(Set(volume.failedShards).isSubset(of: [2, 5]) && !volume.failedShards.isEmpty)
    }
  }

  @Test func survivesTruncationDuringReads() async throws {
    try await withShards { fixture in
      let volume = try fixture.open(except: [0, 1])
      try await withThrowingTaskGroup(of: Void.self) { group in
        for _ in 0..<4 { group.addTask { for _ in 0..<20 { try await expectAll(volume) } } }
        group.addTask {
          for shard in [3, 4] {
            let file = try fixture.files.open(fixture.paths.shardPath(shard), [.write])
            for bytes in stride(from: 1 << 20, through: 0, by: -(64 << 10) - 1000) {
              try file.truncate(to: max(0, bytes))
              await Task.yield()
            }
          }
        }
        try await group.waitForAll()
      }
    }
  }
}
