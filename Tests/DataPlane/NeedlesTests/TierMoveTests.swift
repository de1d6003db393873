import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Needles

/// Tiering: moving volumes' data to remote storage and back.
@Suite struct TierMoveTests {
  private func fixture(
    _ remote: DirectoryStorage, _ files: SimulatedFileSystem = SimulatedFileSystem()
  ) throws -> VolumeFixture {
    var fixture = try VolumeFixture(files)
    fixture.parts.remotes = remote.storages
    return fixture
  }

  private func store(_ fixture: VolumeFixture) async throws -> VolumeStore {
    try await VolumeStore.open(
      VolumeStore.Configuration(locations: [DiskLocationSettings(path: "/data")]), fixture.parts)
  }

  @Test func volumeIsReadableOnRemoteStorage() async throws {
    let remote = try DirectoryStorage()
    let fixture = try fixture(remote)
    var volume = try fixture.create()
    for id in 1...20 { _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), "text \(id)")) }
    _ = try await volume.delete(1)
    let bytes = volume.statistics.dataBytes
    try await volume.moveData(to: DirectoryStorage.name, as: "key")
    #expect(try !fixture.exists(.data) && !fixture.exists(.orphanedObjects) && remote.keys() == ["key"])
    let object = try #require(volume.info.files.first)
    #expect(
      object.fileBytes == UInt64(bytes) && object.fileExtension == ".dat"
        && "\(object.storage)" == "s3.default")

    for isReopened in [false, true] {
      if isReopened {
        try await volume.close()
        volume = try fixture.open()
      }
      #expect(
        volume.isRemote && volume.statistics.readOnly == .tiered && volume.statistics.dataBytes == bytes)
      #expect(try await volume.read(20).text == "text 20")
      await #expect(throws: NeedleError.readOnly(7)) { _ = try await volume.write(needle(99, "no")) }
      await #expect(throws: NeedleError.onRemoteStorage(7)) { try await volume.compact() }
      let gone: NeedleID = isReopened ? 3 : 2
      #expect(try await volume.delete(gone) > 0)
      #expect(try await volume.delete(gone) == 0)
      await #expect(throws: NeedleError.alreadyDeleted(gone)) { _ = try await volume.read(gone) }
    }
    var pace = BackgroundRateLimiter(bytesPerSecond: nil, fixture.time)
    #expect(try await volume.scrub(.records, &pace).faults.texts == [])
    // The deletions were not appended to the data.
    #expect(volume.statistics.dataBytes == bytes)

    try await volume.moveDataBack()
    #expect(
      try fixture.exists(.data) && remote.keys().isEmpty && !volume.isRemote && volume.info.files.isEmpty)
    #expect(volume.statistics.readOnly == .markedDeletable)
    try await volume.markWritable()
    _ = try await volume.write(needle(30, "written again"))
    try await volume.close()
    volume = try fixture.open()
    #expect(volume.statistics.isWritable)
    for id in [1, 2, 3] as [NeedleID] {
      await #expect(throws: NeedleError.self) { _ = try await volume.read(id) }
    }
    #expect(try await volume.read(4).text == "text 4")
    #expect(try await volume.read(30).text == "written again")
  }

  @Test func keepsLocalCopyOnRequest() async throws {
    let remote = try DirectoryStorage()
    let fixture = try fixture(remote)
    var volume = try fixture.create()
    _ = try await volume.write(needle(1, "one"))
    try await volume.moveData(to: DirectoryStorage.name, as: "key", keepsFile: true)
    try await volume.close()
    volume = try fixture.open()
    // Reads use the local copy, even when the remote storage fails.
    remote.failure.withLock { $0 = .remoteStorage("away") }
    #expect(try await volume.read(1).text == "one")
    #expect(!volume.isRemote && volume.statistics.readOnly == .tiered)
    _ = try await volume.delete(1)
    remote.failure.withLock { $0 = nil }
    try await volume.moveDataBack(keepsObject: true)
    #expect(try remote.keys() == ["key"] && fixture.exists(.data) && !fixture.exists(.orphanedObjects))
    #expect(volume.info.files.isEmpty)
  }

  @Test func ignoresIncompleteLocalCopy() async throws {
    let remote = try DirectoryStorage()
    let time = ManualTime()
    let fixture = try fixture(remote, SimulatedFileSystem(time: time))
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "one"))
    let bytes = volume.statistics.dataBytes
    try await volume.moveData(to: DirectoryStorage.name, as: "key")
    try await volume.close()
    // A server that fetches in parts has crashed.
    time.advance(by: .seconds(60))
    let file = try fixture.files.open(fixture.paths.path(.data), [.write, .create])
    try file.truncate(to: bytes)
    let again = try fixture.open()
    #expect(again.isRemote)
    #expect(try await again.read(1).text == "one")
  }

  @Test func failedMoveLeavesVolumeUnchanged() async throws {
    let remote = try DirectoryStorage()
    let fixture = try fixture(remote)
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "one"))
    await #expect(throws: NeedleError.tiered(7)) {
      try await volume.moveData(to: RemoteStorageName(type: "s3", id: "other"), as: "key")
    }
    await #expect(throws: NeedleError.notTiered(7)) { try await volume.moveDataBack() }
    remote.failure.withLock { $0 = .remoteStorage("full") }
    await #expect(throws: NeedleError.remoteStorage("full")) {
      try await volume.moveData(to: DirectoryStorage.name, as: "key")
    }
    _ = try await volume.write(needle(2, "two"))
    #expect(try await volume.read(1).text == "one")
    // The object could not be removed, so its removal is repeated.
    #expect(try remote.keys() == ["key"] && fixture.exists(.orphanedObjects))
    remote.failure.withLock { $0 = nil }
    let store = try await store(fixture)
    #expect(await store.removeOrphanedObjects().isEmpty)
    #expect(try remote.keys().isEmpty && !fixture.exists(.orphanedObjects))

    try await volume.moveData(to: DirectoryStorage.name, as: "next")
    remote.failure.withLock { $0 = .remoteStorage("away") }
    await #expect(throws: NeedleError.remoteStorage("away")) { try await volume.moveDataBack() }
    remote.failure.withLock { $0 = nil }
    #expect(try await volume.read(2).text == "two")
    #expect(
      try !fixture.exists(.data) && fixture.files.list("/data").allSatisfy { !isTemporaryName($0.name) })
  }

  @Test(arguments: [false, true]) func deletingVolumeRemovesItsObject(keepsRemoteData: Bool) async throws {
    let remote = try DirectoryStorage()
    let fixture = try fixture(remote)
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "one"))
    try await volume.moveData(to: DirectoryStorage.name, as: "key")
    try await volume.close()
    var store = try await store(fixture)
    remote.failure.withLock { $0 = .remoteStorage("away") }
    try await store.delete(7, keepsRemoteData: keepsRemoteData)
    #expect(await store.removeOrphanedObjects().count == (keepsRemoteData ? 0 : 1))
    remote.failure.withLock { $0 = nil }
    store = try await self.store(fixture)
    #expect(store.volumes.isEmpty)
    #expect(await store.removeOrphanedObjects().isEmpty)
    #expect(try remote.keys() == (keepsRemoteData ? ["key"] : []))
  }

  @Test func retriesVolumeWhenStorageIsAvailableAgain() async throws {
    let remote = try DirectoryStorage()
    let fixture = try fixture(remote)
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "one"))
    try await volume.moveData(to: DirectoryStorage.name, as: "key")
    try await volume.close()
    remote.failure.withLock { $0 = .remoteStorage("away") }
    let store = try await store(fixture)
    let paths = try #require(store.unreachableVolumes.first)
    await #expect(throws: NeedleError.self) { try await store.mountRemote(paths) }
    remote.failure.withLock { $0 = nil }
    try await store.mountRemote(paths)
    #expect(try await store.existingVolume(7).read(1).text == "one")
  }

  /// Power cuts at every call that changes the disk, in both directions.
  @Test(arguments: [CrashModel.hostile, .journaled, .tornAnywhere], [false, true])
  func moveSurvivesPowerCuts(_ model: CrashModel, keepsCopy: Bool) async throws {
    let disk = SimulatedFileSystem(model: model)
    let before = try fixture(DirectoryStorage(), disk).create()
    for id in 1...6 { _ = try await before.write(needle(NeedleID(rawValue: UInt64(id)), "text \(id)")) }
    try await before.close()
    for run in CrashExplorer(of: disk) {
      let remote = try DirectoryStorage()
      var deleted = Set<NeedleID>()
      var isComingBack = false
      try await run.attempt {
        let volume = try fixture(remote, run.files).open()
        try await volume.moveData(to: DirectoryStorage.name, as: "key", keepsFile: keepsCopy)
        deleted.insert(2)
        _ = try await volume.delete(2)
        isComingBack = true
        try await volume.moveDataBack(keepsObject: keepsCopy)
        try await volume.markWritable()
        _ = try await volume.write(needle(9, "after"), isDurable: true)
      }
      for survivor in run.survivors() {
        let remote = try DirectoryStorage(remote.files.copy())
        let fixture = try fixture(remote, survivor.files)
        let store = try await store(fixture)
        #expect(store.failures.isEmpty, "\(survivor)")
        _ = await store.removeOrphanedObjects()
        let volume = try store.existingVolume(7)
        for id in [1, 2, 3, 4, 5, 6] as [NeedleID] {
          do throws(NeedleError) {
            #expect(try await volume.read(id).text == "text \(id.rawValue)", "\(survivor)")
          } catch {
            #expect(
              [.alreadyDeleted(id), .notFound(id)].contains(error) && deleted.contains(id),
              "\(error): \(survivor)")
          }
        }
        // Only needed objects remain, except when copies are kept.
        let needed = Set(volume.info.files.map(\.key))
        #expect(try keepsCopy ? remote.keys().isSuperset(of: needed) : remote.keys() == needed, "\(survivor)")
        #expect(try !fixture.exists(.orphanedObjects), "\(survivor)")
        // The local file is equivalent to the object, before and after the volume info names it.
        #expect(try keepsCopy || isComingBack || needed.isEmpty || !fixture.exists(.data), "\(survivor)")
      }
    }
  }
}

/// Remote storage in a directory of a simulated disk, with configurable failures.
struct DirectoryStorage: RemoteStorage {
  static let name = RemoteStorageName(type: "s3", id: "default")

  let files: SimulatedFileSystem
  /// The error of the next calls.
  let failure = LockedValue<NeedleError?>(nil)

  init(_ files: SimulatedFileSystem = SimulatedFileSystem()) throws(FileError) {
    self.files = files
    if try !files.exists("/objects") { try files.createDirectory("/objects") }
  }

  /// The configuration of a server with this storage only.
  var storages: RemoteStorages { RemoteStorages([Self.name: self], readers: VolumeFixture.pool) }

  /// The keys of all objects.
  func keys() throws(FileError) -> Set<String> { Set(try files.list("/objects").map(\.name)) }

  private func path(_ key: String) -> FilePath { "/objects" / key }

  func store(
    _ data: File, bytes: Int, as key: String, concurrency: Int?, onProgress: @escaping TransferProgressHandler
  ) async throws(NeedleError) {
    try attempt { () throws(FileError) in
      var content = ByteBuffer()
      try data.read(exactly: bytes, into: &content, at: 0)
      try files.replace(atomically: path(key), with: content)
    }
    try await onProgress(bytes)
    if let failure = failure.withLock({ $0 }) { throw failure }
  }

  func fetch(
    _ key: String, bytes: Int, into data: File, concurrency: Int?,
    onProgress: @escaping TransferProgressHandler
  ) async throws(NeedleError) {
    if let failure = failure.withLock({ $0 }) { throw failure }
    try attempt { () throws(FileError) in
      try data.write(try files.contents(of: path(key), bytesMaximum: bytes), at: 0)
    }
    try await onProgress(bytes)
  }

  func remove(_ key: String) async throws(NeedleError) {
    if let failure = failure.withLock({ $0 }) { throw failure }
    try attempt { () throws(FileError) in _ = try files.removeIfExists(path(key)) }
  }

  func read(
    _ key: String, into bytes: UnsafeMutableRawBufferPointer, at offset: Int
  ) throws(ErrorNumber) {
    if failure.withLock({ $0 }) != nil { throw .remoteFailure }
    do throws(FileError) {
      try files.open(path(key), .read).read(exactly: bytes, at: offset)
    } catch {
      throw error.number ?? .remoteFailure
    }
  }

  private func attempt(_ work: () throws(FileError) -> Void) throws(NeedleError) {
    do throws(FileError) { try work() } catch { throw .file(error) }
  }
}
