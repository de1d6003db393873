import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import Testing

@Suite("Write failures") struct WriteFailureTests {
  @Test(
    arguments: [".dat", ".idx"])
  func failedWriteIsRolledBack(file: String) async throws {
    let files = SimulatedFileSystem()
    let fixture = try VolumeFixture(files)
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "kept"))
    let before = volume.statistics
    files.faults.add(FaultRule(.short(bytes: 9), on: [.write], of: .suffix(file), at: .call(1)))
    files.faults.add(
      FaultRule(.fail(.noSpace), on: [.write], of: .suffix(file), at: .calls(from: 2, count: 1)))
    await #expect(throws: NeedleError.self) { try await volume.write(needle(2, "lost")) }
    #expect(volume.statistics == before)
    #expect(try files.status(of: fixture.paths.path(.data)).bytes == before.dataBytes)
    #expect(try files.status(of: fixture.paths.path(.index)).bytes == before.indexBytes)
    await #expect(throws: NeedleError.notFound(2)) { try await volume.read(2) }
    _ = try await volume.write(needle(3, "after"))
    try await volume.close()
    let again = try fixture.open()
    #expect(again.statistics.isWritable)
    #expect(try await again.read(1).text == "kept")
    #expect(try await again.read(3).text == "after")
  }

  @Test func failedSyncQuarantinesVolume() async throws {
    let files = SimulatedFileSystem()
    let fixture = try VolumeFixture(files)
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "durable"), isDurable: true)
    files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncData], at: .call(1)))
    await #expect(throws: NeedleError.self) { try await volume.write(needle(2, "lost"), isDurable: true) }
    await #expect(throws: NeedleError.notFound(2)) { try await volume.read(2) }
    await #expect(throws: NeedleError.readOnly(7)) {
      try await volume.write(needle(2, "again"), isDurable: true)
    }
    #expect(volume.statistics.readOnly == .quarantined)
    #expect(try await volume.read(1).text == "durable")
    try await volume.markWritable()
    _ = try await volume.write(needle(2, "again"), isDurable: true)
    #expect(try await volume.read(2).text == "again")
  }

  @Test func repeatedWriteCanBeMadeDurable() async throws {
    let files = SimulatedFileSystem()
    let fixture = try VolumeFixture(files)
    let volume = try fixture.create()
    let size = try await volume.write(needle(1, "same")).size
    #expect(try await volume.write(needle(1, "same"), isDurable: true) == .unchanged(size: size))
    let survivor = try VolumeFixture(files.afterCrash(.nothing))
    #expect(try await survivor.open().read(1).text == "same")
    files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncData]))
    await #expect(throws: NeedleError.self) { try await volume.write(needle(1, "same"), isDurable: true) }
    #expect(volume.statistics.readOnly == .quarantined)
  }

  @Test(arguments: 1...16)
  func vacuumWithoutDescriptorsLeavesVolumeWritable(open: Int) async throws {
    let files = SimulatedFileSystem()
    let volume = try VolumeFixture(files).create()
    for id in [1, 2] as [NeedleID] { _ = try await volume.write(needle(id, "old"), isDurable: true) }
    _ = try await volume.delete(2)
    try await volume.compact()
    files.faults.add(FaultRule(.fail(.tooManyOpenFiles), on: [.open], at: .calls(from: open, count: 3)))
    do throws(NeedleError) {
      try await volume.commitCompaction()
    } catch {
      #expect(volume.statistics.compactionRevision == 0, "\(error)")
    }
    files.faults.removeAll()
    _ = try await volume.write(needle(3, "new"), isDurable: true)
    let survivor = try VolumeFixture(files.afterCrash(.nothing))
    let store = try await VolumeStore.open(
      VolumeStore.Configuration(locations: [DiskLocationSettings(path: "/data")]), survivor.parts)
    #expect(try await store.existingVolume(7).read(1).text == "old")
    #expect(try await store.existingVolume(7).read(3).text == "new")
  }

  @Test(arguments: 1...6)
  func failedVacuumLeavesVolumeUnchanged(sync: Int) async throws {
    let files = SimulatedFileSystem()
    let fixture = try VolumeFixture(files)
    let volume = try fixture.create()
    for id in 1...4 {
      _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), "\(id)"), isDurable: true)
    }
    _ = try await volume.delete(2)
    try await volume.compact()
    files.faults.add(FaultRule(.fail(.inputOutput), on: [.sync], at: .call(sync)))
    do throws(NeedleError) {
      try await volume.commitCompaction()
    } catch {
      #expect(try await volume.read(3).text == "3")
    }
    files.faults.removeAll()
    for survival in [Survival.nothing, .everything, .random(seed: 1), .random(seed: 2)] {
      let survivor = try VolumeFixture(files.afterCrash(survival))
      let store = try await VolumeStore.open(
        VolumeStore.Configuration(locations: [DiskLocationSettings(path: "/data")]), survivor.parts)
      let volume = try store.existingVolume(7)
      for id in [1, 3, 4] as [UInt64] {
        #expect(try await volume.read(NeedleID(rawValue: id)).text == "\(id)", "\(survival)")
      }
    }
  }

  @Test func rejectsWritesBeyondQueueLimit() async throws {
    var fixture = try VolumeFixture()
    let pool = try BlockingPool(name: "one", threads: 1, queueLimit: 8)
    fixture.parts.pool = pool
    let volume = try fixture.create()
    let gate = ThreadSemaphore()
    try pool.start { gate.wait() }
    let refused = try await withThrowingTaskGroup(of: Bool.self) { group in
      for id in 1...4100 {
        group.addTask {
          do throws(NeedleError) {
            _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), "x"))
            return false
          } catch {
            #expect(error == .overloaded(7, waiting: 4096))
            return true
          }
        }
      }
      // The first rejection comes before any write is served.
      #expect(try await group.next() == true)
      gate.signal()
      return try await group.reduce(into: 1) { if $1 { $0 += 1 } }
    }
    #expect(refused <= 4)
    #expect(volume.statistics.counts.stored == UInt64(4100 - refused))
    try await volume.close()
    await pool.shutdown()
    await #expect(throws: NeedleError.notRun(.shutDown)) { try await volume.write(needle(1, "x")) }
  }
}
