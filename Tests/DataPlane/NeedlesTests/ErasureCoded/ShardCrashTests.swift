import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import Testing

/// Power cuts at every call that changes the disk, in every operation on shards. Afterwards all needles must
/// be readable from the volume or from its shards.
@Suite("Power cuts during erasure coding") struct ShardCrashTests {
  private static let lengths = [10, 3000, 0, 40_000, 5]
  private static let counts = ShardCounts(data: 2, parity: 2) ?? .usual

  /// A disk with a volume, or with its shards only.
  private func prepare(_ model: CrashModel, inShards: Bool) async throws -> SimulatedFileSystem {
    let files = SimulatedFileSystem(model: model)
    let fixture = try ErasureFixture(files)
    if inShards {
      try await fixture.createShards(Self.lengths, Self.counts)
    } else {
      try await fixture.create(Self.lengths).close()
    }
    try files.syncDirectory("/data")
    return files
  }

  /// Starts a store on the disk after a crash, and reads every needle.
  ///
  /// - Returns: true when there was a volume, false when there were shards.
  @discardableResult
  private func expectAll(
    _ survivor: CrashedDiskImage, without deleted: Set<Int> = [], perhapsWithout maybe: Set<Int> = []
  ) async throws -> Bool {
    let fixture = try ErasureFixture(survivor.files)
    let store = try await VolumeStore.open(
      VolumeStore.Configuration(locations: [DiskLocationSettings(path: "/data")]), fixture.parts)
    #expect(store.failures.isEmpty, "\(survivor)")
    let volume = store.volume(7)
    let shards = volume == nil ? try fixture.open() : nil
    for (index, length) in Self.lengths.enumerated() {
      let id = NeedleID(rawValue: UInt64(index + 1))
      do {
        let read = try await volume == nil ? shards?.read(id) : volume?.read(id)
        #expect(read?.data == needle(index + 1, length).data, "needle \(id): \(survivor)")
        #expect(!deleted.contains(index + 1), "needle \(id) is back: \(survivor)")
      } catch {
        #expect(deleted.union(maybe).contains(index + 1), "needle \(id): \(error): \(survivor)")
      }
    }
    return volume != nil
  }

  @Test(arguments: [CrashModel.hostile, .journaled], [false, true])
  func encoding(model: CrashModel, again: Bool) async throws {
    let disk = try await prepare(model, inShards: false)
    if again {
      let volume = try NeedleVolume.open(ErasureFixture(disk).paths, ErasureFixture(disk).parts)
      try await VolumeEncoder(ErasureFixture(disk).parts, counts: Self.counts).run(volume)
      try await volume.close()
    }
    var outcomes: Set<Bool> = []
    for run in CrashExplorer(of: disk) {
      try await run.attempt {
        let fixture = try ErasureFixture(run.files)
        let volume = try NeedleVolume.open(fixture.paths, fixture.parts)
        try await VolumeEncoder(fixture.parts, counts: Self.counts).run(volume)
      }
      for survivor in run.survivors(random: 4) { outcomes.insert(try await expectAll(survivor)) }
    }
    #expect(outcomes == [false, true])
  }

  @Test(arguments: [CrashModel.hostile, .journaled])
  func rebuildingShards(model: CrashModel) async throws {
    let disk = try await prepare(model, inShards: true)
    let fixture = try ErasureFixture(disk)
    let whole = try (0..<4).map { try fixture.content(fixture.paths.shardPath($0)) }
    try fixture.files.removeDurably(fixture.paths.shardPath(3))
    try fixture.corrupt(0, at: 20)
    try fixture.files.open(fixture.paths.shardPath(0), [.write]).sync()
    for run in CrashExplorer(of: disk) {
      var isDone = false
      try await run.attempt {
        let fixture = try ErasureFixture(run.files)
        _ = try await ShardRebuilder(fixture.parts).run(fixture.paths)
        isDone = true
      }
      for survivor in run.survivors(random: 4) {
        let fixture = try ErasureFixture(survivor.files)
        if try isDone || fixture.files.exists(fixture.paths.shardPath(3)) {
          #expect(try fixture.content(fixture.paths.shardPath(3)) == whole[3], "\(survivor)")
        }
        if isDone { #expect(try fixture.content(fixture.paths.shardPath(0)) == whole[0], "\(survivor)") }
        try await expectAll(survivor)
      }
    }
  }

  @Test(arguments: [CrashModel.hostile, .journaled])
  func decoding(model: CrashModel) async throws {
    let disk = try await prepare(model, inShards: true)
    try await ErasureFixture(disk).open().delete(2)
    var outcomes: Set<Bool> = []
    for run in CrashExplorer(of: disk) {
      try await run.attempt {
        let fixture = try ErasureFixture(run.files)
        try await VolumeDecoder(fixture.parts).run(fixture.paths)
        try fixture.paths.removeShards(fixture.files)
      }
      for survivor in run.survivors(random: 4) {
        outcomes.insert(try await expectAll(survivor, without: [2]))
      }
    }
    #expect(outcomes == [false, true])
  }

  @Test(
    arguments: [CrashModel.hostile, .journaled, .tornAnywhere])
  func deletingNeedles(model: CrashModel) async throws {
    let disk = try await prepare(model, inShards: true)
    for run in CrashExplorer(of: disk) {
      var deleted: Set<Int> = []
      var tried: Set<Int> = []
      try await run.attempt {
        let volume = try ErasureFixture(run.files).open()
        for id in [1, 3, 4] {
          tried.insert(id)
          try await volume.delete(NeedleID(rawValue: UInt64(id)))
          deleted.insert(id)
        }
      }
      for survivor in run.survivors() {
        try await expectAll(survivor, without: deleted, perhapsWithout: tried)
      }
    }
  }
}
