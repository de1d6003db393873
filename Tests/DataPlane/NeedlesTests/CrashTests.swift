import Core
import Disk
import Foundation
import Needles
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// Power cuts at every call that changes the disk. Durable needles must remain, and no other data may be
/// read.
@Suite("Power cuts during volume operations") struct CrashTests {
  /// The possible texts of each needle.
  struct ExpectedNeedles {
    /// All texts that were written under an id.
    var written: [NeedleID: Set<String>] = [:]
    /// The text that must remain: it was durable, and not changed since.
    var durable: [NeedleID: String] = [:]

    mutating func write(_ id: NeedleID, _ text: String, _ volume: NeedleVolume, isDurable: Bool) async throws
    {
      written[id, default: []].insert(text)
      durable[id] = nil
      _ = try await volume.write(needle(id, text), isDurable: isDurable, checksCookie: false)
      if isDurable { durable[id] = text }
    }

    mutating func delete(_ id: NeedleID, _ volume: NeedleVolume) async throws {
      durable[id] = nil
      _ = try await volume.delete(id)
    }

    /// Checks a volume after a crash, and writes to it when it is writable.
    func check(_ volume: NeedleVolume, _ survivor: CrashedDiskImage) async throws {
      for (id, texts) in written {
        do throws(NeedleError) {
          let read = try await volume.read(id)
          #expect(read.id == id && texts.contains(read.text), "\(id) is \(read.text): \(survivor)")
          if let text = durable[id] { #expect(read.text == text, "\(id): \(survivor)") }
        } catch {
          #expect(durable[id] == nil, "\(id) was durable: \(error): \(survivor)")
        }
      }
      guard volume.statistics.isWritable else { return }
      _ = try await volume.write(needle(999, "after"))
      #expect(try await volume.read(999).text == "after", "\(survivor)")
    }
  }

  private func fixture(_ files: SimulatedFileSystem, repairsTail: Bool) throws -> VolumeFixture {
    var fixture = try VolumeFixture(files)
    fixture.parts.repairsTails = repairsTail
    return fixture
  }

  /// A durable volume with a few needles.
  private func prepare(_ model: CrashModel, count: Int = 12) async throws -> (
    SimulatedFileSystem, ExpectedNeedles
  ) {
    let files = SimulatedFileSystem(model: model)
    let volume = try fixture(files, repairsTail: false).create()
    var expected = ExpectedNeedles()
    for id in 1...count {
      try await expected.write(
        NeedleID(rawValue: UInt64(id)), "before \(id)", volume, isDurable: id % 4 == 0)
    }
    try await volume.close()
    for (id, texts) in expected.written { expected.durable[id] = texts.first }
    return (files, expected)
  }

  @Test(arguments: [CrashModel.hostile, .journaled, .tornAnywhere], [false, true])
  func writesAndDeletions(model: CrashModel, repairsTail: Bool) async throws {
    let (disk, before) = try await prepare(model)
    for run in CrashExplorer(of: disk) {
      var expected = before
      try await run.attempt {
        let volume = try fixture(run.files, repairsTail: repairsTail).open()
        try await expected.write(1, "again", volume, isDurable: false)
        try await expected.write(2, "durable", volume, isDurable: true)
        try await expected.delete(3, volume)
        try await expected.write(20, String(repeating: "long", count: 10_000), volume, isDurable: false)
        try await expected.write(21, "new", volume, isDurable: false)
        try await expected.write(4, "durable again", volume, isDurable: true)
        try await expected.write(5, "last", volume, isDurable: false)
        try await expected.delete(2, volume)
        try await volume.close()
      }
      for survivor in run.survivors() {
        let volume = try fixture(survivor.files, repairsTail: repairsTail).open()
        if repairsTail { #expect(volume.statistics.isWritable, "\(survivor)") }
        try await expected.check(volume, survivor)
      }
    }
  }

  @Test(
    arguments: 1...8)
  func tornIndexEntries(sector: Int) async throws {
    // The second entry is the first that crosses a sector boundary.
    let (disk, before) = try await prepare(.hostile, count: sector * 512 / 17 - 1)
    for run in CrashExplorer(of: disk) {
      var expected = before
      try await run.attempt {
        let volume = try fixture(run.files, repairsTail: false).open()
        // Ids and sizes that, partly written, are the id of another needle or a smaller size.
        try await expected.write(0x0a07, "first", volume, isDurable: false)
        try await expected.write(
          0x0a0b_0000_0003, String(repeating: "x", count: 700), volume, isDurable: false)
        try await expected.write(
          0x0a0b_0000_0004, String(repeating: "y", count: 700), volume, isDurable: false)
      }
      for survivor in run.survivors(random: 24) {
        try await expected.check(fixture(survivor.files, repairsTail: false).open(), survivor)
      }
    }
  }

  @Test(arguments: [CrashModel.hostile, .journaled])
  func vacuum(model: CrashModel) async throws {
    let (disk, before) = try await prepare(model)
    for run in CrashExplorer(of: disk) {
      var expected = before
      try await run.attempt {
        let volume = try fixture(run.files, repairsTail: false).open()
        try await expected.write(1, "again", volume, isDurable: true)
        try await expected.delete(3, volume)
        try await volume.compact()
        try await expected.write(2, "meanwhile", volume, isDurable: true)
        try await expected.delete(4, volume)
        try await volume.commitCompaction()
        try await expected.write(5, "afterwards", volume, isDurable: true)
      }
      for survivor in run.survivors() {
        let fixture = try fixture(survivor.files, repairsTail: false)
        let store = try await VolumeStore.open(
          VolumeStore.Configuration(locations: [DiskLocationSettings(path: "/data")]), fixture.parts)
        #expect(store.failures.isEmpty, "\(survivor)")
        try await expected.check(store.existingVolume(7), survivor)
        #expect(try !fixture.exists(.compactedData), "\(survivor)")
      }
    }
  }

  @Test func creationAndFirstDurableWrite() async throws {
    let files = SimulatedFileSystem()
    try files.createDirectories("/data")
    for run in CrashExplorer(of: files) {
      var expected = ExpectedNeedles()
      try await run.attempt {
        let volume = try fixture(run.files, repairsTail: false).create()
        try await expected.write(1, "first", volume, isDurable: true)
      }
      for survivor in run.survivors() {
        let fixture = try fixture(survivor.files, repairsTail: false)
        let store = try await VolumeStore.open(
          VolumeStore.Configuration(locations: [DiskLocationSettings(path: "/data")]), fixture.parts)
        if let volume = store.volume(7) {
          try await expected.check(volume, survivor)
        } else {
          #expect(expected.durable.isEmpty, "\(survivor)")
        }
      }
    }
  }
}

/// The writing process is killed at random moments: all acknowledged needles must be stored.
@Suite("Volumes after SIGKILL") struct KilledVolumeTests {
  @Test func acknowledgedNeedlesSurviveAndVolumeIsWritable() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let paths = VolumePaths(id: 1, directory: FilePath(folder.path))
    let parts = VolumeDependencies(files: LocalFileSystem(), pool: VolumeFixture.pool)
    let kills = TestLength.isLong ? 100 : 10
    for kill in 1...kills {
      // Starts again from time to time, because large volumes only take longer to open.
      if kill % 20 == 1 {
        for file in try FileManager.default.contentsOfDirectory(atPath: folder.path) {
          try FileManager.default.removeItem(at: folder.url(file))
        }
        try await NeedleVolume.create(paths, parts, Superblock()).close()
      }
      let first = UInt64(kill) << 32
      let acknowledged = try fill(
        folder.path, from: first, until: TestSeed.number(in: 1...3000, round: Int(first)))
      let volume = try NeedleVolume.open(paths, parts)
      for id in acknowledged {
        let text = "needle \(id) " + repeated("x", bytes: Int(id % 3000))
        #expect(try volume.read(volume.locate(NeedleID(rawValue: id))).text == text)
      }
      // After a kill between record and index entry the volume is read-only, until its index is repaired.
      if !volume.statistics.isWritable { try await volume.markWritable() }
      _ = try await volume.write(needle(NeedleID(rawValue: first - 1), "after"))
      try await volume.close()
      #expect(try NeedleVolume.open(paths, parts).statistics.isWritable)
    }
  }

  /// Starts the probe, kills it after `count` acknowledgements, and returns all acknowledged needles.
  private func fill(_ folder: String, from first: UInt64, until count: Int) throws -> [UInt64] {
    let process = try Subprocess(BuiltProgram.url("needle-crash-probe").path, [folder, String(first)])
    var data = Data()
    while data.count < count * 8 {
      let more = try process.read()
      guard !more.isEmpty else { throw TestFailure("the probe ended by itself") }
      data.append(more)
    }
    process.kill()
    while case let more = try process.read(), !more.isEmpty { data.append(more) }
    return data.withUnsafeBytes { bytes in
      stride(from: 0, to: bytes.count / 8 * 8, by: 8).map {
        bytes.loadUnaligned(fromByteOffset: $0, as: UInt64.self)
      }
    }
  }

}
