import Backup
import CommandLine
import Core
import Disk
import Runtime
import SimulatedDisk
import Testing

/// A repository on a simulated disk, with a pack for each entry.
private struct Fixture {
  let repository: BackupRepository

  init(_ files: any FileSystem, _ loop: EventLoop, key: String = "a key") {
    repository = BackupRepository(
      DirectoryStore("/backups", beside: "/", files: files, pool: loop.pool), BackupCodec(key: Secret(key)),
      on: loop, pool: loop.pool,
      observer: BackupObserver(warn: { Issue.record("\($0)") }))
  }

  /// It cannot be compressed, so that it fills most of its pack.
  private static let noise: [UInt8] = (0..<1999).map { _ in UInt8.random(in: 0...255) }

  static func content(_ name: String) -> ByteBuffer { ByteBuffer(Array(name.utf8) + noise) }

  @discardableResult
  func backUp(_ names: [String], meanwhile: () async throws -> Void = {}) async throws -> Manifest {
    var options = BackupWriter.Options()
    options.packBytes = 1
    return try await BackupWriter.write(.node, origins: [], to: repository, options, time: SystemTime()) {
      writer in
      for name in names where !writer.reuse(BackupEntry.Key(.blob, name), version: "1") {
        try await writer.add(BackupEntry.Key(.blob, name), version: "1", content: Self.content(name))
      }
      try await meanwhile()
    }
  }

  /// Verifies all backups, and returns the names in the newest one.
  func newest() async throws -> [String] {
    let problems = try await repository.verify(repository.backups()).problems
    #expect(problems == [])
    let entries = try await RestoreSource(from: repository).last.entries
    for entry in entries {
      let content = try await repository.content(of: entry)
      #expect(content == Self.content(entry.key.name))
    }
    return entries.map(\.key.name)
  }
}

private func withLoop(_ body: (EventLoop) async throws -> Void) async throws {
  var configuration = EventLoopGroup.Configuration(loops: 1)
  configuration.poolThreads = 1
  let group = try EventLoopGroup(configuration)
  try await withCleanup({ try await body(group.next()) }, cleanup: { await group.shutdown() })
}

@Suite struct RepositoryTests {
  @Test("After a power cut at any call, the last backup is intact and the next one succeeds")
  func powerCut() async throws {
    try await withLoop { loop in
      let disk = SimulatedFileSystem()
      let old = ["a", "b"]
      let new = ["b", "c", "d"]
      try await Fixture(disk, loop).backUp(old)
      for run in CrashExplorer(of: disk) {
        var isAcknowledged = false
        try await run.attempt {
          try await Fixture(run.files, loop).backUp(new)
          isAcknowledged = true
          _ = try await Fixture(run.files, loop).repository.prune(.newest(1))
        }
        // A backup that has failed does not wait for its last calls.
        try await loop.pool.run {}
        for survivor in run.survivors(random: 2) {
          let fixture = Fixture(survivor.files, loop)
          let found = try await fixture.newest()
          #expect(found == new || (found == old && !isAcknowledged), "\(survivor)")
          try await fixture.backUp(new)
          _ = try await fixture.repository.prune(.newest(1))
          let next = try await fixture.newest()
          #expect(next == new, "\(survivor)")
        }
      }
    }
  }

  @Test("Pruning spares what a running backup needs") func pruningMeanwhile() async throws {
    try await withLoop { loop in
      let fixture = Fixture(SimulatedFileSystem(), loop)
      let names = ["b", "c", "d", "e", "f"]
      try await fixture.backUp(["a", "b"])
      try await fixture.backUp(["b"])
      let manifest = try await fixture.backUp(names) { _ = try await fixture.repository.prune(.newest(1)) }
      let found = try await fixture.newest()
      #expect(found == names && manifest.copiedBytes == 4 * 2000)
    }
  }

  @Test(
    "Another key neither reads, continues nor prunes the backups",
    arguments: [("a", "b"), ("a", "none"), ("none", "a")])
  func otherKey(written: String, read: String) async throws {
    try await withLoop { loop in
      let disk = SimulatedFileSystem()
      for name in ["a", "b"] { try await Fixture(disk, loop, key: written).backUp([name]) }
      let other = Fixture(disk, loop, key: read)
      await #expect(throws: CommandFailure.self) { _ = try await other.newest() }
      await #expect(throws: CommandFailure.self) { _ = try await other.backUp(["c"]) }
      await #expect(throws: CommandFailure.self) { _ = try await other.repository.prune(.newest(1)) }
      let found = try await Fixture(disk, loop, key: written).newest()
      #expect(found == ["b"])
    }
  }

  @Test("A changed manifest is refused although its checksum is right") func forgery() async throws {
    try await withLoop { loop in
      let disk = SimulatedFileSystem()
      let codec = BackupCodec(key: Secret("a key"))
      let id = try await Fixture(disk, loop).backUp(["a"]).id
      let path = BackupRepository.path(id)
      let intact = try disk.contents(of: FilePath("/backups/\(path)"), bytesMaximum: 4096)
      _ = try codec.manifest(in: intact, of: id, at: path)
      #expect(throws: (any Error).self) { try codec.manifest(in: intact, of: id, at: "packs/\(id)_0") }
      for position in 0..<intact.count - 4 {
        var forged = intact.slice(from: 0, count: intact.count - 4)
        forged.withMutableReadableBytes { $0[position] ^= 1 }
        let checksum = CRC32C.checksum(of: forged.readable)
        forged.append(bigEndian: checksum)
        #expect(throws: (any Error).self) { try codec.manifest(in: forged, of: id, at: path) }
      }
    }
  }

  @Test("A backup fails if another one has overtaken it") func rival() async throws {
    try await withLoop { loop in
      let fixture = Fixture(SimulatedFileSystem(), loop)
      try await fixture.backUp(["a"])
      await #expect(throws: CommandFailure.self) {
        // The first pack is written by then, so the other backup gets a later name.
        try await fixture.backUp(["a", "b", "c", "d", "e"]) {
          try await fixture.backUp(["z"])
        }
      }
      let found = try await fixture.newest()
      #expect(found == ["z"])
    }
  }

  @Test(
    "A manifest with a name that leaves its directory is refused",
    arguments: ["../a", "/a", "a/../../b", "a\0"])
  func hostileName(name: String) async throws {
    try await withLoop { loop in
      let bytes = try await Fixture(SimulatedFileSystem(), loop).backUp([name]).encoded()
      #expect(throws: (any Error).self) { try Manifest(parsing: bytes) }
    }
  }
}
