import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Needles

@Suite("Erasure-coded volumes on several disks") struct ShardStoreTests {
  /// The disks of a server, which can be reopened.
  private struct Server {
    static let lengths = [10, 3000, 1_200_000, 500]

    let fixture: ErasureFixture
    let disks: [FilePath]
    let index: FilePath?
    var files: any FileSystem { fixture.files }

    init(disks: [FilePath] = ["/a", "/b"], index: FilePath? = nil) throws {
      let files = SimulatedFileSystem(capacityBytes: 1 << 30)
      fixture = try ErasureFixture(files, directory: disks[0], index: index)
      self.disks = disks
      self.index = index
      for disk in disks { try files.createDirectories(disk) }
    }

    /// The paths of volume 7 on a disk.
    func paths(_ disk: Int) -> VolumePaths {
      VolumePaths(id: 7, collection: "c", directory: disks[disk], indexDirectory: index)
    }

    func open(
      _ onChange: @escaping @Sendable (ShardChange) -> Void = { _ in }
    ) async throws -> (VolumeStore, ErasureStore, [ErasureStore.Failure]) {
      let volumes = try await VolumeStore.open(
        VolumeStore.Configuration(
          locations: disks.map { DiskLocationSettings(path: $0) }, indexDirectory: index), fixture.parts)
      let (shards, failures) = try await ErasureStore.open(beside: volumes, onChange: onChange)
      return (volumes, shards, failures)
    }

    func move(_ shards: Range<Int>, to disk: Int) throws {
      for shard in shards { try files.rename(paths(0).shardPath(shard), to: paths(disk).shardPath(shard)) }
    }

    func has(_ file: VolumeFile, on disk: Int) throws -> Bool { try files.exists(paths(disk).path(file)) }
  }

  private func expectAll(
    _ store: ErasureStore, except deleted: Set<Int> = [], at location: SourceLocation = #_sourceLocation
  ) async throws {
    let volume = try #require(store.volume(7), sourceLocation: location)
    for (index, length) in Server.lengths.enumerated() {
      let id = NeedleID(rawValue: UInt64(index + 1))
      do {
        let read = try await store.read(id, of: volume, from: EmptyShardSource())
        #expect(read.data == needle(index + 1, length).data, sourceLocation: location)
        #expect(!deleted.contains(index + 1), "needle \(id) is back", sourceLocation: location)
      } catch {
        #expect(error == .needle(.alreadyDeleted(id)), sourceLocation: location)
        #expect(deleted.contains(index + 1), "needle \(id): \(error)", sourceLocation: location)
      }
    }
  }

  @Test(
    arguments: [nil, "/index"] as [FilePath?])
  func shardsAndDeletionsOnTwoDisksAreOneVolume(index: FilePath?) async throws {
    let server = try Server(index: index)
    try await server.fixture.createShards(Server.lengths)
    try server.move(0..<7, to: 1)
    var (_, store, failures) = try await server.open()
    #expect(failures.isEmpty && store.shards(of: 7).map { $0.volume.shards.count } == [7, 7])
    #expect(try server.has(.shardIndex, on: 1) && server.has(.info, on: 1))
    #expect(store.summaries.map(\.locationIndex) == [0, 1])
    #expect(store.open.map(\.location.shardCount) == [7, 7])
    try await expectAll(store)
    for _ in 0..<2 { try await store.delete(2, from: 7) }
    await #expect(throws: ErasureError.needle(.notFound(99))) { try await store.delete(99, from: 7) }
    try await expectAll(store, except: [2])
    #expect(store.summaries.map(\.deletedNeedles) == [1, 0])

    // The deletion is on both disks.
    for shards in [Array(0..<7), Array(7..<14)] {
      (_, store, failures) = try await server.open()
      #expect(failures.isEmpty)
      await store.unmount(7, shards)
      #expect(store.volume(7)?.isDeleted(2) == true && store.shards(of: 7).count == 1)
      try await store.delete(NeedleID(rawValue: UInt64(shards[0] == 0 ? 3 : 4)), from: 7)
    }
    (_, store, _) = try await server.open()
    try await expectAll(store, except: [2, 3, 4])
  }

  @Test func reportsChangesOfShards() async throws {
    let server = try Server()
    let reported = LockedValue<[String]>([])
    let (volumes, store, _) = try await server.open { change in
      reported.withLock { reported in
        switch change {
        case .mounted(let summary):
          reported.append("+\(summary.shards.map(\.number))@\(summary.locationIndex)")
        case .unmounted(let summary):
          reported.append("-\(summary.shards.map(\.number))@\(summary.locationIndex)")
        case .making, .made(_, nil): break
        case .made(_, let origin?): reported.append("\(origin)")
        case .removed: reported.append("removed")
        case .decoded: reported.append("decoded")
        }
      }
    }
    func expect(_ changes: String..., at location: SourceLocation = #_sourceLocation) {
      #expect(reported.withLock { $0 } == changes, sourceLocation: location)
      reported.withLock { $0 = [] }
    }
    try await volumes.allocate(7, collection: "c")
    let volume = try volumes.existingVolume(7)
    for (index, length) in Server.lengths.enumerated() {
      _ = try await volume.write(needle(index + 1, length))
    }
    await #expect(throws: ErasureError.shardNotFound(7, shard: 3)) {
      try await store.mount(7, collection: "c", 3)
    }
    try await store.encode(volume)
    expect("encoded")
    try await store.mount(7, collection: "c", 3)
    try await store.mount(7, collection: "c", 3, diskType: "SSD")
    #expect(store.open.map(\.diskType) == ["ssd"])
    expect("+[3]@0", "+[3]@0")
    let encodedAt = try #require(store.volume(7)?.encodedAt)
    await store.unmount(7, [3], encodedBefore: encodedAt)
    expect()
    await store.unmount(7, [2, 3], encodedBefore: encodedAt + 1)
    expect("-[3]@0")
    #expect(store.volume(7) == nil && store.open.isEmpty)
    for shard in 0..<10 { try await store.mount(7, collection: "c", shard) }
    reported.withLock { $0 = [] }
    try await store.delete(7, collection: "c", [0])
    expect("-[0]@0", "removed")
    await #expect(throws: ErasureError.shardNotFound(7, shard: 0)) {
      try await store.decode(7, collection: "c")
    }
    #expect(try await store.rebuild(7, collection: "c") == [0])
    #expect(try await store.rebuild(8, collection: "c") == [])
    expect("rebuilt")
    // Encoding again replaces all shards.
    try await store.encode(volume)
    expect("-[1, 2, 3, 4, 5, 6, 7, 8, 9]@0", "removed", "encoded")
    try await store.deleteAll(7, collection: "c", encodedBefore: encodedAt)
    expect()
    try await store.deleteCollection("d")
    expect()
    try await store.deleteCollection("c")
    expect("removed")
    #expect(try server.has(.info, on: 0) && !server.has(.shardIndex, on: 0))
    try await volumes.delete(7)
    #expect(try server.files.list("/a").map(\.name) == ["vol_dir.uuid"])
  }

  @Test func shardsOfAnEarlierEncodingAreNeitherMountedNorAdopted() async throws {
    let server = try Server()
    let (volumes, store, _) = try await server.open()
    try await volumes.allocate(7, collection: "c")
    let volume = try volumes.existingVolume(7)
    _ = try await volume.write(needle(1, 10))
    try await store.encode(volume)
    let files = server.files
    let old = server.paths(1)
    var description = volume.info
    description.shards?.encodedAt -= 1
    try description.store(files, at: old.path(.info))
    try server.move(3..<4, to: 1)
    await #expect(throws: ErasureError.supersededShards(7, directory: "/b")) {
      try await store.mount(7, collection: "c", 3)
    }
    let time = try server.paths(0).encodingTime(files)
    for (disk, location) in volumes.locations.enumerated() {
      let wasEarlier = try await store.discardShards(
        of: 7, collection: "c", in: location, encodedBefore: time)
      #expect(wasEarlier == (disk == 1))
    }
    #expect(try !files.exists(old.shardPath(3)) && files.exists(server.paths(0).shardPath(4)))
  }

  @Test func shardsAreMountedBesideALongerReplicaWithTheSameNeedles() async throws {
    let server = try Server()
    let (volumes, store, _) = try await server.open()
    try await volumes.allocate(7, collection: "c")
    let volume = try volumes.existingVolume(7)
    _ = try await volume.write(needle(1, 10))
    try await store.encode(volume)
    let data = try server.files.open(server.paths(0).path(.data), [.read, .write])
    try data.truncate(to: try data.status().bytes + 64)
    try await store.mount(7, collection: "c", 3)
  }

  @Test func decodedVolumeHasLiveNeedlesOnly() async throws {
    let server = try Server()
    try await server.fixture.createShards(Server.lengths)
    try server.move(0..<7, to: 1)
    let (volumes, store, _) = try await server.open()
    try await store.delete(3, from: 7)
    try await store.decode(7, collection: "c")
    try await volumes.mount(7)
    let volume = try volumes.existingVolume(7)
    #expect(volume.statistics.dataBytes < 10_000 && volume.statistics.isWritable)
    await #expect(throws: NeedleError.notFound(3)) { _ = try await volume.read(3) }
    #expect(try await volume.read(2).data == needle(2, 3000).data)
    try await store.deleteAll(7, collection: "c")
    #expect(try await volume.read(4).data == needle(4, 500).data)
  }

  @Test func removesIncompleteEncodingAndReportsShardsWithoutIndex() async throws {
    let server = try Server()
    let volume = try await server.fixture.create(Server.lengths)
    try await VolumeEncoder(server.fixture.parts).run(volume)
    try await volume.close()
    try server.files.remove(server.paths(0).path(.shardIndex))
    var (volumes, store, failures) = try await server.open()
    #expect(failures.isEmpty && store.open.isEmpty && volumes.volume(7) != nil)
    #expect(try !server.files.exists(server.paths(0).shardPath(0)))

    try await store.encode(volumes.existingVolume(7))
    try await volumes.delete(7)
    let index = try server.fixture.content(server.paths(0).path(.shardIndex))
    try server.files.remove(server.paths(0).path(.shardIndex))
    (volumes, store, failures) = try await server.open()
    #expect(failures.map(\.error) == [.noIndex(7)] && store.open.isEmpty)
    #expect(try await store.volumesWithoutIndex().map(\.id) == [7])
    await #expect(throws: ErasureError.noIndex(7)) { try await store.mount(7, collection: "c", 0) }
    try server.files.replace(atomically: server.paths(0).path(.shardIndex), with: index)
    #expect(try await store.volumesWithoutIndex(7).isEmpty)
    #expect(try await store.discoverShards().isEmpty)
    try await expectAll(store)
  }

  @Test(
    "Shards are kept beside a damaged volume",
    arguments: [
      (soundBytes: 3000, bytes: 3000, hasIndex: false), (soundBytes: 0, bytes: nil, hasIndex: false),
      (soundBytes: 5000, bytes: nil, hasIndex: false), (soundBytes: 8, bytes: 20 << 20, hasIndex: true),
    ] as [(Int, Int?, Bool)])
  func keepsShardsBesideDamagedVolume(soundBytes: Int, bytes: Int?, hasIndex: Bool) async throws {
    let server = try Server()
    let volume = try await server.fixture.create(Server.lengths)
    try await VolumeEncoder(server.fixture.parts).run(volume)
    try await volume.close()
    if !hasIndex { try server.files.remove(server.paths(0).path(.shardIndex)) }
    let data = try server.files.open(server.paths(0).path(.data), [.read, .write])
    if let bytes {
      try data.truncate(to: soundBytes)
      try data.truncate(to: bytes)
    } else {
      try data.write(ByteBuffer([UInt8](repeating: 0, count: 100)), at: soundBytes)
    }
    let (_, store, failures) = try await server.open()
    #expect(failures.map(\.error) == [hasIndex ? .outdatedShards(7) : .noIndex(7)])
    #expect(try await store.inventory().flatMap(\.closed).count == 14)
    #expect(try server.has(.shardIndex, on: 0) == hasIndex)
  }

  @Test(arguments: ["/a/c_7.idx", "/b/c_7.dat", "/b/other_7.ecx", "/a/c_7.ec03"])
  func allocationRefusesTheIDOfFilesThatAreNotMounted(path: String) async throws {
    let server = try Server()
    let content = ByteBuffer([UInt8](repeating: 1, count: 32))
    try server.files.replace(atomically: FilePath(path), with: content)
    let (volumes, _, _) = try await server.open()
    await #expect(throws: NeedleError.volumeExists(7)) { try await volumes.allocate(7, collection: "c") }
    #expect(try server.fixture.content(FilePath(path)) == content)
    try await volumes.allocate(17, collection: "c")
  }

  @Test(
    "A volume is named while a file of a wrong length exists",
    arguments: [
      ("/b/c_7.ec03", 0), ("/b/c_7.ec03", 100), ("/a/c_7.ecx", 0), ("/a/c_7.ecx", 40), ("/a/c_7.vif", 5),
    ])
  func namesVolumeWithTruncatedFile(path: String, bytes: Int) async throws {
    let server = try Server()
    try await server.fixture.createShards(Server.lengths)
    try server.move(0..<7, to: 1)
    try server.files.open(FilePath(path), [.read, .write]).truncate(to: bytes)
    let (_, store, _) = try await server.open()
    try await store.forgetResolvedFailures()
    #expect(store.damagedVolumes == [7])
    // An invalid description is not copied to the other disk.
    #expect(try server.has(.info, on: 1) == !path.hasSuffix(".vif"))
    try await store.deleteAll(7, collection: "c")
    try await store.forgetResolvedFailures()
    #expect(store.damagedVolumes.isEmpty)
  }

  @Test func namesVolumeUntilAllShardsAreMounted() async throws {
    let server = try Server()
    try await server.fixture.createShards(Server.lengths)
    try server.files.rename(server.paths(0).path(.shardIndex), to: "/a/index")
    let (_, store, _) = try await server.open()
    try server.files.rename("/a/index", to: server.paths(0).path(.shardIndex))
    for shard in 0..<14 {
      #expect(store.damagedVolumes == [7])
      try await store.mount(7, collection: "c", shard)
      try await store.forgetResolvedFailures()
    }
    await store.unmount(7, [3])
    #expect(store.damagedVolumes.isEmpty)
  }

  @Test func strayShardDoesNotKeepOthersFromBeingMounted() async throws {
    let server = try Server()
    try await server.fixture.createShards(Server.lengths)
    try server.files.replace(
      atomically: server.paths(0).shardPath(14), with: server.fixture.content(server.paths(0).shardPath(0)))
    let (_, store, failures) = try await server.open()
    #expect(failures.map(\.shards) == [[14]] && store.damagedVolumes == [7])
    try await expectAll(store)
  }

  @Test func removesFewShardsBesideWholeVolume() async throws {
    for (shards, isRemoved) in [(0..<3, true), (0..<10, false)] {
      let server = try Server()
      let volume = try await server.fixture.create(Server.lengths)
      try await VolumeEncoder(server.fixture.parts).run(volume)
      try await volume.close()
      for file in [VolumeFile.shardIndex, .info] {
        try server.files.replace(
          atomically: server.paths(1).path(file), with: server.fixture.content(server.paths(0).path(file)))
      }
      try server.move(shards, to: 1)
      try server.paths(0).removeShards(server.files)
      let (volumes, store, _) = try await server.open()
      #expect(volumes.volume(7) != nil && store.open.isEmpty == isRemoved)
      #expect(try server.has(.shardIndex, on: 1) == !isRemoved)
    }
  }

  @Test func placesShardsBesideOthersOrOnDiskWithMostSpace() async throws {
    let server = try Server(disks: ["/a", "/b", "/c"])
    try await server.fixture.createShards(Server.lengths)
    let (_, store, _) = try await server.open()
    #expect(try await store.location(forMoreOf: 7, collection: "c")?.index == 0)
    // The first disk has shards already, the others are equal.
    #expect(try await store.location(forMoreOf: 8, collection: "c")?.index == 1)
    try await store.applyDeletions([2, 99], to: 7, collection: "c", in: store.locations[0])
    try await expectAll(store, except: [2])
    try await store.applyDeletions([5, 6], to: 8, collection: "c", in: store.locations[2])
    try await store.applyDeletions([6, 7], to: 8, collection: "c", in: store.locations[2])
    #expect(try ShardJournal.needles(in: server.fixture.content("/c/c_8.ecj")) == [5, 6, 7])
  }

  @Test func removesExpiredVolume() async throws {
    let server = try Server()
    try await server.fixture.createShards(Server.lengths)
    var info = try #require(try VolumeInfo.load(server.files, from: server.paths(0).path(.info)))
    info.expiresAt = UInt64(server.fixture.parts.time.wall.nanoseconds / 1_000_000_000) + 10
    try info.store(server.files, at: server.paths(0).path(.info))
    let (_, store, _) = try await server.open()
    try await store.sweepExpired()
    #expect(store.volume(7) != nil)
    try #require(server.fixture.parts.time as? ManualTime).advance(by: .seconds(11))
    try await store.sweepExpired()
    #expect(store.volume(7) == nil)
    #expect(try server.files.list("/a").map(\.name) == ["vol_dir.uuid"])
  }
}
