import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import TestKit
import Testing

@Suite("Volume stores") struct StoreTests {
  /// Records the reported changes.
  final class Changes: Sendable {
    let entries = LockedValue<[String]>([])

    func record(_ change: VolumeChange) {
      entries.withLock { entries in
        switch change {
        case .mounted(let summary, _): entries.append("+\(summary.id)@\(summary.locationIndex)")
        case .unmounted(let summary): entries.append("-\(summary.id)@\(summary.locationIndex)")
        case .changed(let id): entries.append("~\(id)")
        }
      }
    }

    func take() -> [String] {
      entries.withLock { entries in
        defer { entries = [] }
        return entries
      }
    }
  }

  struct Fixture {
    let files: SimulatedFileSystem
    let time = ManualTime()
    let changes = Changes()
    var locations: [DiskLocationSettings]
    var indexDirectory: FilePath?

    init(
      _ locations: [DiskLocationSettings] = [DiskLocationSettings(path: "/a")],
      capacityBytes: Int = 1 << 30
    ) {
      files = SimulatedFileSystem(capacityBytes: capacityBytes, time: time)
      self.locations = locations
    }

    func open() async throws -> VolumeStore {
      let changes = changes
      return try await VolumeStore.open(
        VolumeStore.Configuration(locations: locations, indexDirectory: indexDirectory) {
          changes.record($0)
        },
        VolumeDependencies(files: files, pool: VolumeFixture.pool, time: time))
    }

    func names(_ directory: FilePath) throws -> [String] { try files.list(directory).map(\.name) }
  }

  @Test func diskWithFailedProbesIsUnavailable() async throws {
    let fixture = Fixture([DiskLocationSettings(path: "/a"), DiskLocationSettings(path: "/b")])
    let store = try await fixture.open()
    let pool = try BlockingPool(name: "probe", threads: 1, queueLimit: 8)
    var settings = DiskProbeSettings()
    settings.samplesMinimum = 3
    let changes = LockedValue<[Int]>([])
    func probe(times: Int) async throws {
      for _ in 0..<times {
        try store.probeDisks(settings, on: pool) { location in changes.withLock { $0.append(location.index) }
        }
        // The only thread has finished the probes by then.
        try await pool.run(whenFull: .wait) {}
        fixture.time.advance(by: settings.interval)
      }
    }
    fixture.files.faults.add(
      FaultRule(
        .fail(.inputOutput), on: [.syncData, .sync], of: .suffix("/b/.disk-health-check"),
        at: .calls(from: 1, count: 3)))
    try await probe(times: 2)
    #expect(!store.locations[1].isUnavailable)
    try await probe(times: 1)
    #expect(!store.locations[0].isUnavailable && store.locations[1].isUnavailable)
    try await store.allocate(1)
    try await store.allocate(2)
    #expect(store.locations.map(\.volumes.count) == [2, 0])
    try await probe(times: 3)
    #expect(!store.locations[1].isUnavailable && changes.withLock { $0 } == [1, 1])
    await pool.shutdown()
  }

  @Test func allocatedVolumeSurvivesRestart() async throws {
    let fixture = Fixture()
    var store = try await fixture.open()
    try await store.allocate(
      3, collection: "c", placement: ReplicaPlacement(rawByte: 1), ttl: TimeToLive(parsing: "3d"))
    #expect(try fixture.names("/a") == ["c_3.dat", "c_3.idx", "c_3.vif", "vol_dir.uuid"])
    _ = try await store.existingVolume(3).write(needle(1, "x"))
    let identifier = store.locations[0].uuid
    #expect(identifier.utf8.count == 36)
    await #expect(throws: NeedleError.volumeExists(3)) { try await store.allocate(3) }
    await #expect(throws: NeedleError.unsupportedVersion(0)) { try await store.allocate(4, version: 0) }
    #expect(fixture.changes.take() == ["+3@0"])
    #expect(await store.close().isEmpty)
    store = try await fixture.open()
    #expect(store.locations[0].uuid == identifier)
    let summary = try #require(store.summaries.first)
    #expect(summary.placement.description == "001")
    #expect(summary.ttl.description == "3d")
    #expect(summary.statistics.counts.stored == 1)
    #expect(try await store.existingVolume(3).read(1).text == "x")
    #expect(throws: NeedleError.volumeNotFound(9)) { try store.existingVolume(9) }
  }

  @Test func allocatesOnDiskOfTypeWithFewestVolumes() async throws {
    let fixture = Fixture([
      DiskLocationSettings(path: "/a", volumesMaximum: 2),
      DiskLocationSettings(path: "/b", volumesMaximum: 2),
      DiskLocationSettings(path: "/s", diskType: "SSD", volumesMaximum: 1),
    ])
    let store = try await fixture.open()
    for id in 1...4 { try await store.allocate(VolumeID(rawValue: UInt32(id)), diskType: "hdd") }
    await #expect(throws: NeedleError.noFreeSpace) { try await store.allocate(5) }
    try await store.allocate(5, diskType: "ssd")
    await #expect(throws: NeedleError.noFreeSpace) { try await store.allocate(6, diskType: "nvme") }
    #expect(fixture.changes.take() == ["+1@0", "+2@1", "+3@0", "+4@1", "+5@2"])
  }

  @Test func reportsMountUnmountConfigureAndDelete() async throws {
    let fixture = Fixture()
    let store = try await fixture.open()
    try await store.allocate(3)
    _ = try await store.existingVolume(3).write(needle(1, "x"))
    try await store.unmount(3)
    try await store.unmount(3)
    #expect(store.volume(3) == nil)
    try await store.mount(3)
    try await store.mount(3)
    #expect(fixture.changes.take() == ["+3@0", "-3@0", "+3@0", "+3@0"])
    await #expect(throws: NeedleError.volumeNotFound(4)) { try await store.mount(4) }
    try await store.configure(3, placement: ReplicaPlacement(parsing: "010"))
    #expect(store.volume(3)?.placement.description == "010")
    #expect(fixture.changes.take() == ["-3@0", "+3@0"])
    await #expect(throws: NeedleError.volumeNotFound(4)) { try await store.configure(4, placement: .single) }
    #expect(try await store.existingVolume(3).read(1).text == "x")
    await #expect(throws: NeedleError.volumeNotEmpty(3)) { try await store.delete(3, if: .ifEmpty) }
    await #expect(throws: NeedleError.volumeNotEmpty(3)) { try await store.delete(3, if: .ifGarbage) }
    _ = try await store.existingVolume(3).delete(1)
    try await store.delete(3, if: .ifGarbage)
    #expect(try fixture.names("/a") == ["vol_dir.uuid"])
    await #expect(throws: NeedleError.volumeNotFound(3)) { try await store.delete(3) }
    try await store.allocate(4)
    try await store.delete(4, if: .ifEmpty)
    #expect(fixture.changes.take() == ["-3@0", "+4@0", "-4@0"])
  }

  @Test func collectionsDifferByTheirBytes() async throws {
    let store = try await Fixture([DiskLocationSettings(path: "/a")]).open()
    try await store.allocate(1, collection: "Kate")
    try await store.deleteCollection("\u{212a}ate")
    #expect(store.volumes.map(\.id) == [1])
  }

  @Test func deletesVolumesOfCollectionOnly() async throws {
    let fixture = Fixture([DiskLocationSettings(path: "/a"), DiskLocationSettings(path: "/b")])
    let store = try await fixture.open()
    for id in 1...4 {
      try await store.allocate(VolumeID(rawValue: UInt32(id)), collection: id % 2 == 0 ? "even" : "")
    }
    try await store.deleteCollection("even")
    try await store.deleteCollection("even")
    #expect(store.volumes.map(\.id) == [1, 3])
  }

  @Test func movesIndexesToIndexDirectory() async throws {
    var fixture = Fixture()
    var store = try await fixture.open()
    try await store.allocate(1)
    _ = try await store.existingVolume(1).write(needle(1, "x"))
    await store.close()
    fixture.indexDirectory = "/i"
    store = try await fixture.open()
    try await store.allocate(2)
    #expect(try fixture.names("/i") == ["2.idx"])
    #expect(try await store.existingVolume(1).read(1).text == "x")
    try await store.consolidateIndex(1)
    try await store.consolidateIndex(1)
    #expect(try fixture.names("/i") == ["1.idx", "2.idx"])
    #expect(try fixture.names("/a") == ["1.dat", "1.vif", "2.dat", "2.vif", "vol_dir.uuid"])
    _ = try await store.existingVolume(1).write(needle(2, "y"))
    await store.close()
    store = try await fixture.open()
    #expect(try await store.existingVolume(1).read(2).text == "y")
    try await store.delete(1)
    #expect(try fixture.names("/i") == ["2.idx"])
  }

  @Test func removesIncompleteCopiesAndSkipsBrokenVolumes() async throws {
    let fixture = Fixture()
    var store = try await fixture.open()
    for id in 1...4 { try await store.allocate(VolumeID(rawValue: UInt32(id))) }
    await store.close()
    try fixture.files.replace(atomically: "/a/1.note", with: ByteBuffer("copying"))
    for path in ["/a/2.idx", "/a/2.vif"] as [FilePath] { try fixture.files.remove(path) }
    try fixture.files.replace(atomically: "/a/3.dat", with: ByteBuffer([9, 0, 0, 0, 0, 0, 0, 0]))
    try fixture.files.replace(atomically: "/a/5.vif", with: ByteBuffer("{}"))
    store = try await fixture.open()
    #expect(store.volumes.map(\.id) == [4])
    #expect(store.failures.map(\.paths.id) == [3])
    #expect(
      try fixture.names("/a")
        == ["2.dat", "3.dat", "3.idx", "3.vif", "4.dat", "4.idx", "4.vif", "5.vif", "vol_dir.uuid"])
  }

  @Test func rejectsVolumesWithOtherOffsetWidth() async throws {
    let fixture = Fixture()
    let store = try await fixture.open()
    try await store.allocate(1)
    await store.close()
    let parts = VolumeDependencies(files: fixture.files, pool: VolumeFixture.pool, offsetWidth: .four)
    await #expect(throws: NeedleError.offsetWidth(path: "/a/1.vif", found: 5)) {
      try await VolumeStore.open(VolumeStore.Configuration(locations: fixture.locations), parts)
    }
  }

  struct ShardCase: CustomTestStringConvertible, Sendable {
    var testDescription: String
    var shards: [Int]
    var hasIndex = true
    var loads: Bool
    var keepsShards: Bool
  }

  @Test(
    arguments: [
      ShardCase(
        testDescription: "a full encoding", shards: [1 << 20, 1 << 20], loads: false, keepsShards: true),
      ShardCase(testDescription: "unequal shards", shards: [1 << 20, 9], loads: false, keepsShards: true),
      ShardCase(
        testDescription: "shards that are too short", shards: [512, 512], loads: true, keepsShards: false),
      ShardCase(testDescription: "an index without shards", shards: [], loads: true, keepsShards: false),
      ShardCase(
        testDescription: "shards without an index", shards: [512], hasIndex: false, loads: true,
        keepsShards: false),
    ])
  func keepsShardsUnlessVolumeIsComplete(example: ShardCase) async throws {
    let fixture = Fixture()
    var store = try await fixture.open()
    try await store.allocate(1)
    _ = try await store.existingVolume(1).write(needle(1, "x"))
    if example.hasIndex { try store.existingVolume(1).snapshot().writeLiveRows(to: "/a/1.ecx") }
    await store.close()
    for (index, bytes) in example.shards.enumerated() {
      let shard = try fixture.files.open(FilePath("/a/1.ec0\(index)"), [.write, .create])
      try shard.truncate(to: bytes)
      try shard.close()
    }
    store = try await fixture.open()
    #expect((store.volume(1) != nil) == example.loads)
    _ = try await ErasureStore.open(beside: store)
    let names = try fixture.names("/a")
    #expect(names.contains("1.dat"))
    if !example.shards.isEmpty { #expect(names.contains("1.ec00") == example.keepsShards) }
  }

  @Test func keepsVolumeInfoOfErasureCodedVolume() async throws {
    let fixture = Fixture()
    let store = try await fixture.open()
    try await store.allocate(1)
    try fixture.files.replace(atomically: "/a/1.ecx", with: ByteBuffer("x"))
    try await store.delete(1)
    #expect(try fixture.names("/a") == ["1.ecx", "1.vif", "vol_dir.uuid"])
  }

  @Test func fullDiskRejectsWritesButNotDeletions() async throws {
    let fixture = Fixture(
      [DiskLocationSettings(path: "/a", freeSpaceMinimum: .bytes(1 << 20))], capacityBytes: 4 << 20)
    let store = try await fixture.open()
    try await store.allocate(1)
    let volume = try store.existingVolume(1)
    _ = try await volume.write(needle(1, "x"))
    let ballast = try fixture.files.open("/ballast" as FilePath, [.write, .create])
    try ballast.allocate(.reserve, at: 0, length: 7 << 19)
    fixture.time.advance(by: .seconds(61))
    try await store.runMaintenance()
    #expect(volume.statistics.readOnly == .diskSpaceLow)
    await #expect(throws: NeedleError.readOnly(1)) { try await volume.write(needle(2, "x")) }
    #expect(try await volume.delete(1) > 0)
    await #expect(throws: NeedleError.noFreeSpace) { try await store.allocate(2) }
    #expect(store.locations[0].volumesMaximum(volumeBytesLimit: 1 << 20) == 1)
    try ballast.truncate(to: 0)
    try await store.runMaintenance()
    #expect(volume.statistics.readOnly == .diskSpaceLow)
    fixture.time.advance(by: .seconds(61))
    try await store.runMaintenance()
    _ = try await volume.write(needle(2, "x"))
  }

  @Test func doesNotReportVolumeWithoutDataFile() async throws {
    let fixture = Fixture()
    let store = try await fixture.open()
    try await store.allocate(1)
    let volume = try store.existingVolume(1)
    _ = try await volume.write(needle(1, "x"))
    try fixture.files.rename("/a/1.dat", to: "/a/moved")
    try await store.runMaintenance()
    #expect(!store.isAnnounced(volume))
    #expect(try await volume.read(1).text == "x")
    try fixture.files.rename("/a/moved", to: "/a/1.dat")
    fixture.time.advance(by: .seconds(31))
    try await store.runMaintenance()
    #expect(store.isAnnounced(volume))
  }

  @Test func failedAllocationLeavesNoFiles() async throws {
    let fixture = Fixture()
    let store = try await fixture.open()
    fixture.files.faults.add(FaultRule(.fail(.noSpace), on: [.write], of: .containing(".vif")))
    await #expect(throws: NeedleError.self) { try await store.allocate(1) }
    #expect(try fixture.names("/a") == ["vol_dir.uuid"])
    fixture.files.faults.removeAll()
    try await store.allocate(1)
  }

  @Test func derivesVolumeMaximumFromDiskSpace() async throws {
    let fixture = Fixture([DiskLocationSettings(path: "/a", volumesMaximum: 0)], capacityBytes: 100 << 20)
    let store = try await fixture.open()
    let location = store.locations[0]
    #expect(location.volumesMaximum(volumeBytesLimit: nil) == 0)
    try await store.allocate(1)
    store.volumeBytesLimit = 10 << 20
    let maximum = location.volumesMaximum(volumeBytesLimit: store.volumeBytesLimit)
    #expect(maximum == 9 || maximum == 10)
    #expect(location.volumesMaximum(volumeBytesLimit: 1 << 40) == 1)
  }

  @Test func expiredVolumeIsHiddenAndThenRemoved() async throws {
    let fixture = Fixture()
    let store = try await fixture.open()
    try await store.allocate(1, ttl: TimeToLive(parsing: "10m"))
    try await store.allocate(2, ttl: TimeToLive(parsing: "10m"))
    store.volumeBytesLimit = 1 << 30
    let volume = try store.existingVolume(1)
    var young = needle(1, "x")
    young.lastModified = UInt64(fixture.time.wall.nanoseconds / 1_000_000_000)
    _ = try await volume.write(young)
    #expect(store.isAnnounced(volume))
    fixture.time.advance(by: .seconds(601))
    try await store.runMaintenance()
    #expect(!store.isAnnounced(volume))
    #expect(store.volume(1) != nil)
    fixture.time.advance(by: .seconds(60))
    try await store.runMaintenance()
    #expect(store.volume(1) == nil)
    // An empty volume does not expire.
    #expect(store.volume(2) != nil)
  }

  /// Opens a store with a volume that was written with one TTL, and whose superblock now says one minute.
  private func openDamaged(_ fixture: Fixture, ttl: String, keepsInfo: Bool) async throws -> VolumeStore {
    let store = try await fixture.open()
    try await store.allocate(1, ttl: TimeToLive(parsing: ttl))
    _ = try await store.existingVolume(1).write(needle(1, "x"))
    try await store.unmount(1)
    try fixture.files.open("/a/1.dat", [.read, .write]).write(ByteBuffer("\u{1}\u{1}"), at: 2)
    if !keepsInfo { try fixture.files.remove("/a/1.vif") }
    let damaged = try await fixture.open()
    damaged.volumeBytesLimit = 1 << 30
    return damaged
  }

  @Test(arguments: ["1M", ""], [true, false])
  func damagedTTLDeletesNothing(ttl: String, keepsInfo: Bool) async throws {
    let fixture = Fixture()
    let store = try await openDamaged(fixture, ttl: ttl, keepsInfo: keepsInfo)
    var steps: [VolumeStore.ExpiryStep] = []
    for days in [1, 28] {
      fixture.time.advance(by: .seconds(days * 86_400))
      try await store.runMaintenance { steps.append($1) }
      #expect(store.isAnnounced(try store.existingVolume(1)))
      #expect(try await store.existingVolume(1).read(1).text == "x")
    }
    #expect(steps == [.disputed(ttl.isEmpty ? "needle 1 has no TTL" : "needle 1 has a TTL of 1M")])
    fixture.time.advance(by: .seconds(2 * 86_400))
    try await store.runMaintenance { steps.append($1) }
    #expect((store.volume(1) == nil) == !ttl.isEmpty)
    #expect(steps.dropFirst() == (ttl.isEmpty ? [] : [.deleted(TimeToLive(parsing: "1m"))]))
  }

  @Test(arguments: [("1M", 30 * 86_400), ("", nil)] as [(String, UInt64?)])
  func shardsDoNotInheritDamagedTTL(ttl: String, seconds: UInt64?) async throws {
    let fixture = Fixture()
    let volume = try await openDamaged(fixture, ttl: ttl, keepsInfo: true).existingVolume(1)
    let info = try await volume.storeShardConfiguration(.init(), dataBytes: 0)
    #expect(info.expiresAt == seconds.map { UInt64(fixture.time.wall.seconds) + $0 } ?? 0)
  }
}

@Suite("Store inventory") struct InventoryTests {
  @Test func listsOpenAndClosedVolumes() async throws {
    var fixture = StoreTests.Fixture(["/a", "/b"].map { DiskLocationSettings(path: $0) })
    fixture.indexDirectory = "/index"
    let store = try await fixture.open()
    for id in [1, 2, 3] as [VolumeID] { try await store.allocate(id, collection: "c") }
    try await store.unmount(2)
    try fixture.files.replace(atomically: "/index/c_9.idx", with: ByteBuffer("rows"))
    try fixture.files.replace(atomically: "/index/c_8.idx", with: ByteBuffer("rows"))
    try fixture.files.replace(atomically: "/b/c_8.note", with: ByteBuffer("half"))
    try fixture.files.replace(atomically: "/index/none.idx", with: ByteBuffer("rows"))
    let inventory = try await store.inventory()
    #expect(inventory.open.map(\.id) == [1, 3] && inventory.closed == [2, 9])
  }
}
