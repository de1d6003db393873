// A full disk: a small mounted file system (if tests may mount), the simulated disk, and the wrapper's limit.
// Writes fail with ENOSPC, keep existing data, and succeed after space is freed.

import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@Suite struct FullDiskTests {
  private static let capacity = 256 << 10

  private func check(_ files: any FileSystem, _ base: FilePath) throws {
    try files.replace(atomically: base / "important", with: runs((1, 20_000)))
    let file = try files.open(base / "filler", [.read, .write, .create])
    var written = 0
    var failure: FileError?
    do throws(FileError) {
      while written <= Self.capacity {
        try file.write(runs((2, 10_000)), at: written)
        written += 10_000
      }
    } catch {
      failure = error
    }
    #expect(failure?.isOutOfSpace == true, "\(failure?.description ?? "no error")")
    #expect(written >= 100_000 && written < Self.capacity)
    let size = try file.status().bytes
    #expect(size >= written && size < written + 10_000, "the last write is kept as far as it fits")
    #expect(try files.contents(of: base / "filler", bytesMaximum: 1 << 20) == runs((2, size)))

    #expect(
      number { () throws(FileError) in
        try files.replace(atomically: base / "important", with: runs((3, 40_000)))
      } == .noSpace)
    #expect(try files.contents(of: base / "important", bytesMaximum: 1 << 20) == runs((1, 20_000)))
    #expect(try files.names(in: base) == ["filler", "important"], "no temporary file is left")

    try file.close()
    try files.remove(base / "filler")
    try files.replace(atomically: base / "important", with: runs((3, 40_000)))
    #expect(try files.contents(of: base / "important", bytesMaximum: 1 << 20) == runs((3, 40_000)))
  }

  @Test(.enabled(if: SmallDisk.isPossible, "needs root and the right to mount"))
  func mountedFileSystem() throws {
    try SmallDisk.withMounted(bytes: Self.capacity) { disk in
      let path = FilePath(disk)
      try check(LocalFileSystem(), path)
      let file = try LocalFileSystem().open(path / "reserved", [.write, .create])
      #expect(
        number { () throws(FileError) in try file.allocate(.reserve, at: 0, length: 1 << 20) } == .noSpace)
    }
  }

  @Test func simulatedFileSystem() throws {
    let files = SimulatedFileSystem(capacityBytes: Self.capacity)
    try files.createDirectory("/base")
    try check(files, "/base")
    let file = try files.open("/base/reserved", [.write, .create])
    #expect(
      number { () throws(FileError) in try file.allocate(.reserve, at: 0, length: 1 << 20) } == .noSpace)
    #expect(try files.space(at: "/").totalBytes == UInt64(Self.capacity))
  }

  @Test func wrappedFileSystem() throws {
    try withLocalDirectory { directory in
      let files = FaultyFileSystem(
        wrapping: LocalFileSystem(), random: SeededRandom(seed: 1), capacityBytes: Self.capacity)
      try check(files, directory)
    }
  }

  @Test func removedFileKeepsSpaceWhileOpen() throws {
    let files = SimulatedFileSystem(capacityBytes: 40_960)
    func free() throws -> UInt64 { try files.space(at: "/").freeBytes }
    let file = try files.open("/file", [.write, .create])
    try file.write(runs((1, 40_960)), at: 0)
    #expect(try free() == 0)
    try file.write(runs((2, 40_960)), at: 0)
    #expect(number { () throws(FileError) in try file.write(runs((2, 1)), at: 40_960) } == .noSpace)
    try files.remove("/file")
    #expect(try free() == 0)
    try file.allocate(.punchHole, at: 0, length: 8192)
    #expect(try free() == 8192)
    try file.close()
    #expect(try free() == 40_960)
  }
}
