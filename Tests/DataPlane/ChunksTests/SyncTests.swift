import Chunks
import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// Durability: what `sync` promises, and the recovery of metadata from chunks.
struct SyncTests {
  private static func syncs(_ files: SimulatedFileSystem) -> Int {
    files.faults.record.count { $0.operation == .syncFileSystem }
  }

  @Test func `synced stripes survive a power cut`() async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(files: files)
    var stripes: [StoredStripe] = []
    for index in 0..<5 as Range<UInt64> {
      stripes.append(try await fixture.write(content(1000, seed: index), .fourPlusTwo, index: index))
    }
    let lost = try await StoreFixture(files: files.afterCrash(.nothing), isNew: false)
    await #expect(throws: ChunkError.self) { try await lost.store.read(stripes[0]) }
    await fixture.store.sync()
    let survivor = try await StoreFixture(files: files.afterCrash(.nothing), isNew: false)
    for stripe in stripes { #expect(try await survivor.store.check(stripe, .deep).isEmpty) }
    // Nothing is left to sync.
    let count = Self.syncs(files)
    await fixture.store.sync()
    #expect(Self.syncs(files) == count)
  }

  @Test func `concurrent callers share syncs, and each gets what it wrote`() async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(files: files)
    let durable = LockedValue<[StoredStripe]>([])
    let before = Self.syncs(files)
    try await withThrowingTaskGroup(of: Void.self) { group in
      for writer in 0..<50 as Range<UInt64> {
        group.addTask {
          for index in 0..<3 as Range<UInt64> {
            let stripes = try await fixture.store.sync([
              fixture.writeUnsynced(index: index, path: "/\(writer)")
            ])
            durable.withLock { $0 += stripes }
          }
        }
      }
      for _ in 0..<5 {
        let acknowledged = durable.withLock { $0 }
        let survivor = try await StoreFixture(files: files.afterCrash(.nothing), isNew: false)
        for stripe in acknowledged { #expect(try await survivor.store.check(stripe, .shallow).isEmpty) }
      }
      try await group.waitForAll()
    }
    // Disks in one file system need one call, whatever the number of callers that wait for it.
    #expect(Self.syncs(files) - before <= 150)
    #expect(durable.withLock(\.count) == 150)
  }

  @Test(arguments: [(1, false), (2, true)])
  func `a sync covers only what was written and removed, unless that is much`(count: Int, isWhole: Bool)
    async throws
  {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(files: files) { $0.packsChunks = false }
    let removed = try await fixture.write(content(1000), .fourPlusTwo, index: 100, path: nil)
    await fixture.store.sync()
    let before = Self.syncs(files)
    await fixture.store.remove([removed])
    var stripes: [StoredStripe] = []
    for index in 0..<UInt64(count) {
      stripes.append(try await fixture.write(content(1000), .fourPlusTwo, index: index, path: nil))
    }
    await fixture.store.sync()
    #expect((Self.syncs(files) > before) == isWhole)
    let survivor = try await StoreFixture(files: files.afterCrash(.nothing), isNew: false)
    for stripe in stripes { #expect(try await survivor.store.check(stripe, .deep).isEmpty) }
    #expect(try await survivor.store.check(removed, .quick).count == 6)
  }

  @Test func `a failed sync concerns only the stripes of its round, and those for good`() async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(files: files)
    let earlier = try await fixture.writeUnsynced(index: 0)
    await fixture.store.sync()
    let lost = try await fixture.writeUnsynced(index: 1)
    files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncFileSystem, .syncData]))
    await fixture.store.sync()
    files.faults.removeAll()
    await fixture.store.checkDisks()
    let later = try await fixture.writeUnsynced(index: 2)
    #expect(try await fixture.store.sync([earlier, later]) == [earlier.stripe, later.stripe])
    await #expect(throws: ChunkError.self) { try await fixture.store.sync([lost]) }
    #expect(fixture.store.syncFailures == 1 && fixture.store.syncRounds == 3)
  }

  @Test(arguments: [(2, false), (3, true)])
  func `a sync does not cover the chunks in a directory that was replaced`(disks: Int, fails: Bool)
    async throws
  {
    let fixture = try await StoreFixture()
    let written = try await fixture.writeUnsynced()
    for disk in fixture.store.disks.prefix(disks) {
      try fixture.files.removeTree(disk.configuration.path)
      try await fixture.store.initialize(disk.number)
    }
    #expect(fixture.store.disks.allSatisfy { $0.takesWrites })
    let durable = try? await fixture.store.sync([written])
    #expect(durable?[0].lostChunks.count == (fails ? nil : disks))
  }

  @Test(arguments: [false, true])
  func `a repair or a new encoding whose sync fails has lost no content`(recodes: Bool) async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(files: files)
    let stripe = try await fixture.write(content(1000), .fourPlusTwo)
    await fixture.store.sync()
    try files.remove(fixture.path(0, of: stripe))
    files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncFileSystem, .syncData]))
    await #expect(throws: ChunkError.self) {
      if recodes {
        _ = try await fixture.store.recode(stripe, version: 2, stripeBytes: 4096)
      } else {
        _ = try await fixture.store.repair(stripe)
      }
    }
    files.faults.removeAll()
    await fixture.store.sync()
    #expect(fixture.store.syncFailures == 0)
    #expect(try await fixture.store.read(stripe).content == content(1000))
  }

  // MARK: Salvage

  @Test func `a salvage finds the newest readable version of all stripes`() async throws {
    let fixture = try await StoreFixture(disks: 7) { $0.packsChunks = false }
    var expected: [StoredStripe] = []
    func description(_ file: UInt64) -> FileDescription {
      FileDescription(fileBytes: 1000 + file, owner: .init(mode: 0o644, user: 1, group: 2))
    }
    for file in 0..<20 as Range<UInt64> {
      for index in 0...(file % 3) {
        var stripe = fixture.newStripe(.fourPlusTwo, index: index, path: "/\(file)")
        stripe.fileID = UUID(high: 9, low: file)
        if file % 5 == 0 { stripe.folder = FolderHash.prefix(for: stripe.fileID) }
        stripe.description = description(file)
        expected.append(try await fixture.store.write([content(700 + Int(file), seed: index)], of: stripe))
      }
    }
    // A newer version of which too few chunks were written, and an older one that was not removed yet.
    var newer = fixture.newStripe(.fourPlusTwo, version: 2, path: "/1")
    newer.fileID = UUID(high: 9, low: 1)
    let incomplete = try await fixture.store.write([content(5)], of: newer)
    for chunk in 0..<3 { try fixture.files.remove(fixture.path(chunk, of: incomplete)) }
    newer = fixture.newStripe(.fourPlusTwo, version: 2, path: "/2")
    newer.fileID = UUID(high: 9, low: 2)
    newer.description = description(2)
    let replacement = try await fixture.store.write([content(5)], of: newer)
    let replaced = try #require(expected.firstIndex { $0.fileID == newer.fileID && $0.index == 0 })
    expected[replaced] = replacement
    // Damage that recovery has to live with.
    for chunk in [0, 4] { try fixture.files.remove(fixture.path(chunk, of: expected[0])) }
    expected[0].disks[0] = nil
    expected[0].disks[4] = nil
    for chunk in 0..<3 { try fixture.files.remove(fixture.path(chunk, of: expected[4])) }
    let lost = expected.remove(at: 4)

    let disks = fixture.salvaged
    let found = (1...1000).flatMap { disks.scan(topDirectory: $0).files }
    #expect(disks.content(of: expected[0]) == content(700, seed: 0) && disks.content(of: lost) == nil)
    #expect(Set(found.flatMap(\.stripes)) == Set(expected))
    #expect(found.count == 20)
    #expect(found.filter { !$0.lostStripes.isEmpty }.map(\.fileID) == [lost.fileID])
    #expect(
      found.allSatisfy { $0.description.fileBytes == 1000 + $0.fileID.low && $0.description.owner?.user == 1 }
    )
  }

  @Test func `chunks of WormFS are read and repaired`() async throws {
    let fixture = try await StoreFixture()
    let content = content(10_000)
    let codec = StripeCodec(try StripeCoding(dataChunks: 4, parityChunks: 2, stripeBytes: 4096))
    let folder = FolderHash(ofPath: "/old", layout: .version1).folder()
    var stripes: [StoredStripe] = []
    for index in 0..<3 {
      let stripe = content.slice(from: index * 4096, count: min(4096, 10_000 - index * 4096))
      let encoded = try codec.encode([stripe], shardBytes: 1024)
      stripes.append(
        StoredStripe(
          fileID: UUID(high: 5, low: 5), folder: folder, index: UInt64(index), version: 1,
          offset: UInt64(index) * 4096,
          contentBytes: stripe.count, shardBytes: 1024, dataChunks: 4, parityChunks: 2,
          checksum: CRC32.checksum(of: stripe.readable),
          disks: fixture.store.disks.prefix(6).map { $0.number }, format: .version1))
      for (chunk, shard) in encoded.shards.enumerated() {
        // It writes the checksum of the whole file, and the file's id as that of the stripe.
        let header = try ChunkHeader(
          format: .version1, chunkID: .max, stripeID: UUID(high: 5, low: 5), fileID: UUID(high: 5, low: 5),
          startOffset: UInt64(index) * 4096, endOffset: UInt64(index * 4096 + stripe.count),
          chunkIndex: chunk,
          dataChunks: 4, parityChunks: 2, stripeChecksum: CRC32.checksum(of: content.readable))
        let directory = FilePath("/disks/\(chunk + 1)/\(folder)")
        try fixture.files.createDirectories(directory)
        try fixture.files.replace(
          atomically: directory / "chunk_\(index)_\(chunk).dat",
          with: ChunkFile(header: header, data: shard).encoded())
      }
    }
    var read = ByteBuffer()
    for stripe in stripes {
      #expect(try await fixture.store.check(stripe, .deep).isEmpty)
      try fixture.corrupt(1, of: stripe)
      let repaired = try await fixture.store.repair(stripe)
      #expect(try await fixture.store.check(repaired, .deep).isEmpty)
      read.append(try await fixture.store.read(repaired).content)
    }
    #expect(read == content)
  }

  @Test func `a scan finds every chunk file, and orphans can be removed`() async throws {
    let fixture = try await StoreFixture()
    let kept = try await fixture.write(content(100), .fourPlusTwo)
    let orphan = try await fixture.write(content(100), .fourPlusTwo, path: "/orphan")
    for disk in fixture.store.disks.map(\.number) {
      var found: [FoundChunk] = []
      for try await batch in fixture.store.scan(disk) { found += batch }
      #expect(Set(found.map(\.folder)) == [kept.folder, orphan.folder])
      for chunk in found where chunk.folder == orphan.folder { try await fixture.store.remove(chunk) }
    }
    #expect(try await fixture.store.check(kept, .deep).isEmpty)
    #expect(try await fixture.store.check(orphan, .quick).count == 6)
    #expect(try !fixture.files.exists(FilePath("/disks/1/\(orphan.folder)")))
    await #expect(throws: ChunkError.disk(.notFound(DiskNumber(9)))) {
      for try await _ in fixture.store.scan(DiskNumber(9)) { Issue.record("a chunk on no disk") }
    }
  }
}
