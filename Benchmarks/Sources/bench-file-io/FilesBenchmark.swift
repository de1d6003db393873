// Overhead of the Files module against direct libc calls, in the same run and on the same disk: the handle's use
// count, dynamic dispatch and the retry loop. It is largest for small cached reads and writes, and negligible for a
// sync or a megabyte. The first argument is the directory for test files; the default is the temporary directory.

import Disk
import Glibc
import Measure

@main
enum FilesBenchmark {
  static func main() throws {
    let parent = FilePath(CommandLine.arguments.dropFirst().first ?? "/tmp")
    let files = LocalFileSystem()
    let directory = try files.createTemporaryDirectory(in: parent, prefix: "bench-file-io-")
    defer {
      do {
        try files.removeTree(directory)
      } catch {
        print("left behind: \(error)")
      }
    }
    try measure(files, directory)
  }

  private static func measure(_ files: LocalFileSystem, _ directory: FilePath) throws {
    let file = try files.open(directory / "ours", [.read, .write, .create])
    let raw = Glibc.open((directory / "peer").string, O_RDWR | O_CREAT | O_CLOEXEC, 0o644)
    guard raw >= 0 else {
      throw FileError.failed(.open, path: directory, offset: nil, length: nil, .inputOutput)
    }
    defer { Glibc.close(raw) }

    var megabyte = AlignedBuffer(bytes: 1 << 20)
    megabyte.withMutableBytes { _ = $0.initializeMemory(as: UInt8.self, repeating: 0x5a) }
    // Both files are written once beforehand, so that no run allocates blocks.
    for index in 0..<64 {
      try megabyte.withBytes { try file.write($0, at: index << 20) }
      check(megabyte.withBytes { pwrite(raw, $0.baseAddress, $0.count, index << 20) } == 1 << 20)
    }
    try file.sync()
    check(fsync(raw) == 0)

    let small = 1024
    compare("pwrite 1 KiB (CPU)", 20_000, wall: false) {
      try megabyte.withBytes {
        let bytes = UnsafeRawBufferPointer(rebasing: $0[..<small])
        for index in 0..<20_000 { try file.write(bytes, at: (index & 0xfff) * small) }
      }
    } peer: {
      megabyte.withBytes {
        for index in 0..<20_000 {
          check(pwrite(raw, $0.baseAddress, small, (index & 0xfff) * small) == small)
        }
      }
    }
    var target = AlignedBuffer(bytes: 1 << 20)
    compare("pread 1 KiB, cached (CPU)", 20_000, wall: false) {
      try target.withMutableBytes {
        let bytes = UnsafeMutableRawBufferPointer(rebasing: $0[..<small])
        for index in 0..<20_000 { keep(try file.read(into: bytes, at: (index & 0xfff) * small)) }
      }
    } peer: {
      target.withMutableBytes {
        for index in 0..<20_000 {
          check(pread(raw, $0.baseAddress, small, (index & 0xfff) * small) == small)
        }
      }
    }
    // preadv2 with RWF_NOWAIT (8), which Swift's Glibc module does not import.
    typealias ReadNoWait = @convention(c) (Int32, UnsafePointer<iovec>, Int32, Int, Int32) -> Int
    let readNoWait = unsafeBitCast(dlsym(nil, "preadv2"), to: ReadNoWait.self)
    compare("readCached 1 KiB (CPU)", 20_000, wall: false) {
      try target.withMutableBytes {
        let bytes = UnsafeMutableRawBufferPointer(rebasing: $0[..<small])
        for index in 0..<20_000 { keep(try file.readCached(into: bytes, at: (index & 0xfff) * small)) }
      }
    } peer: {
      target.withMutableBytes {
        var piece = iovec(iov_base: $0.baseAddress, iov_len: small)
        for index in 0..<20_000 {
          check(readNoWait(raw, &piece, 1, (index & 0xfff) * small, 8) == small)
        }
      }
    }
    compare("pwrite 1 KiB + fdatasync (wall)", 400, wall: true) {
      try megabyte.withBytes {
        let bytes = UnsafeRawBufferPointer(rebasing: $0[..<small])
        for index in 0..<400 {
          try file.write(bytes, at: index * small)
          try file.syncData()
        }
      }
    } peer: {
      megabyte.withBytes {
        for index in 0..<400 {
          check(pwrite(raw, $0.baseAddress, small, index * small) == small && fdatasync(raw) == 0)
        }
      }
    }
    compare("write 64 x 1 MiB, cached (wall)", 64, wall: true) {
      for index in 0..<64 { try megabyte.withBytes { try file.write($0, at: index << 20) } }
    } peer: {
      for index in 0..<64 {
        check(megabyte.withBytes { pwrite(raw, $0.baseAddress, $0.count, index << 20) } == 1 << 20)
      }
    }
    compare("read 64 x 1 MiB, cached (wall)", 64, wall: true) {
      for index in 0..<64 { keep(try target.withMutableBytes { try file.read(into: $0, at: index << 20) }) }
    } peer: {
      for index in 0..<64 {
        check(target.withMutableBytes { pread(raw, $0.baseAddress, $0.count, index << 20) } == 1 << 20)
      }
    }
    try file.close()
  }

  /// Alternates between both and prints the row; `wall` selects wall time instead of CPU time.
  private static func compare(
    _ name: String, _ operations: Int, wall: Bool, ours: () throws -> Void,
    peer: () throws -> Void
  ) {
    func time(_ body: () throws -> Void) -> Double {
      let before = wall ? wallNanoseconds() : threadCPUNanoseconds()
      do {
        try body()
      } catch {
        print("\(name): \(error)")
        exit(1)
      }
      return Double((wall ? wallNanoseconds() : threadCPUNanoseconds()) - before) / Double(operations)
    }
    _ = (time(ours), time(peer))
    var mine: [Double] = []
    var theirs: [Double] = []
    for _ in 0..<15 {
      mine.append(time(ours))
      theirs.append(time(peer))
    }
    Comparison(name, ours: mine, peer: theirs).report(peerName: "libc")
  }

  private static func wallNanoseconds() -> UInt64 {
    var now = timespec()
    clock_gettime(CLOCK_MONOTONIC, &now)
    return UInt64(now.tv_sec) * 1_000_000_000 + UInt64(now.tv_nsec)
  }

  /// Both sides must perform the same successful calls.
  private static func check(_ holds: Bool) {
    if !holds {
      perror("peer")
      exit(1)
    }
  }
}
