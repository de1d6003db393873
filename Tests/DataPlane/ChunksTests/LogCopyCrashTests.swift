import Chunks
import Core
import Disk
import SimulatedDisk
import TestKit
import Testing

@Suite("The files of a log's copy") struct LogCopyCrashTests {
  private static let root = FilePath("/disk")
  private static let segmentBytes = 8192

  private static func disk(capacityBytes: Int = 1 << 20) throws -> SimulatedFileSystem {
    let files = SimulatedFileSystem(capacityBytes: capacityBytes)
    try files.createDirectories(root)
    try files.replace(atomically: root / DiskMarker.fileName, with: ByteBuffer("{}"))
    return files
  }

  /// Each segment has 2000 bytes of its base plus 1, in two writes.
  private static func content(_ base: Int64, count: Int = 2000) -> ByteBuffer {
    ByteBuffer(repeating: UInt8(base + 1), count: count)
  }

  private static func writeSegment(_ base: Int64, to copy: LogCopyDirectory) throws {
    for position in [0, 1000] {
      var write = SegmentWrite(base: base, position: position, previous: base > 0 ? base - 1 : nil)
      write.bytes = content(base, count: 1000)
      try copy.write(write, to: .files, segmentBytes: segmentBytes)
    }
  }

  @Test("A power cut tears only the end of the last segment, and the copy can go on") func powerCut() throws {
    for run in CrashExplorer(of: try Self.disk()) {
      var written = 0
      try run.attempt {
        for base in Int64(0)..<3 {
          try Self.writeSegment(base, to: LogCopyDirectory(onDisk: Self.root, in: run.files))
          written += 1
        }
      }
      for survivor in run.survivors() {
        let copy = LogCopyDirectory(onDisk: Self.root, in: survivor.files)
        let bases = try copy.segments(of: .files)
        #expect(bases == Array(0..<Int64(bases.count)) && bases.count >= written, "\(survivor)")
        for base in bases {
          var found = try copy.read(base, of: .files)
          if base == bases.last { found.truncate(to: min(found.count, 1000)) }
          #expect(found == Self.content(base, count: base == bases.last ? 1000 : 2000), "\(survivor)")
        }
        try Self.writeSegment(bases.last ?? 0, to: copy)
        #expect(try copy.read(bases.last ?? 0, of: .files) == Self.content(bases.last ?? 0), "\(survivor)")
      }
    }
  }

  @Test("A power cut leaves the former or the new record of the log's end") func logEnd() throws {
    let ends = (1...3).map { LogEnd(next: $0, checksum: 7, milliseconds: 1000 * $0) }
    for run in CrashExplorer(of: try Self.disk()) {
      var written = 0
      try run.attempt {
        for end in ends {
          try LogCopyDirectory(onDisk: Self.root, in: run.files).setLogEnd(end)
          written += 1
        }
      }
      for survivor in run.survivors() {
        let found = try LogCopyDirectory(onDisk: Self.root, in: survivor.files).logEnd()
        #expect((written...written + 1).contains(Int(found?.next ?? 0)), "\(survivor)")
      }
    }
  }

  @Test("A record of the log's end with a flipped bit is not used") func damagedEnd() {
    let end = LogEnd(next: 7, checksum: 0x1234_5678, milliseconds: 1_767_225_600_000)
    let bytes = end.encoded
    #expect(
      bytes.count == 24 && bytes.slice(from: 20, count: 4) == ByteBuffer([0x93, 0x61, 0x22, 0xa9] as [UInt8]))
    #expect(LogEnd(parsing: bytes) == end)
    for index in 0..<bytes.count {
      var damaged = bytes
      damaged.withMutableReadableBytes { $0[index] ^= 1 }
      #expect(LogEnd(parsing: damaged) == nil && LogEnd(parsing: bytes.slice(from: 0, count: index)) == nil)
    }
  }

  @Test("The reserve holds another segment after chunks have filled the disk") func reserve() throws {
    let files = try Self.disk()
    let copy = LogCopyDirectory(onDisk: Self.root, in: files)
    try Self.writeSegment(0, to: copy)
    let chunk = try files.open(Self.root / "chunk", [.write, .create])
    let failure = #expect(throws: FileError.self) {
      for block in 0..<1000 { try chunk.write(Self.content(0, count: 4096), at: block * 4096) }
    }
    #expect(failure?.isOutOfSpace == true)
    try Self.writeSegment(1, to: copy)
    #expect(try copy.read(1, of: .files) == Self.content(1))
  }

  @Test("Nothing is written to a disk that is not mounted") func notMounted() throws {
    let files = SimulatedFileSystem()
    #expect(throws: FileError.self) {
      try Self.writeSegment(0, to: LogCopyDirectory(onDisk: Self.root, in: files))
    }
    #expect(throws: FileError.self) {
      try LogCopyDirectory(onDisk: Self.root, in: files).setLogEnd(
        LogEnd(next: 1, checksum: 0, milliseconds: 0))
    }
    #expect(try !files.exists(Self.root))
  }
}
