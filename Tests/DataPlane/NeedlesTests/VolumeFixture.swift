import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import TestKit

/// A volume on a simulated disk with a manual clock.
struct VolumeFixture {
  let files: any FileSystem
  let time: ManualTime
  var parts: VolumeDependencies
  let paths: VolumePaths

  /// The pool of all tests: a volume uses at most one thread at a time.
  static let pool: BlockingPool = {
    do throws(ThreadError) {
      return try BlockingPool(name: "needles", threads: 8, queueLimit: 1024)
    } catch {
      preconditionFailure("no threads: \(error)")
    }
  }()

  init(
    _ files: any FileSystem = SimulatedFileSystem(), width: OffsetWidth = .five, map: NeedleMapKind = .memory,
    time: ManualTime = ManualTime(), directory: FilePath = "/data"
  ) throws {
    self.files = files
    self.time = time
    parts = VolumeDependencies(files: files, pool: Self.pool, time: time, offsetWidth: width, mapKind: map)
    paths = VolumePaths(id: 7, collection: "c", directory: directory)
    try files.createDirectories(directory)
  }

  func create(_ superblock: Superblock = Superblock()) throws -> NeedleVolume {
    try NeedleVolume.create(paths, parts, superblock)
  }

  func open() throws -> NeedleVolume { try NeedleVolume.open(paths, parts) }

  /// Changes one of the volume's files directly.
  func edit(_ file: VolumeFile, _ change: (File, Int) throws -> Void) throws {
    let opened = try files.open(paths.path(file), [.read, .write])
    try change(opened, opened.status().bytes)
    try opened.close()
  }

  func exists(_ file: VolumeFile) throws -> Bool { try files.exists(paths.path(file)) }
}

/// A needle with `text` as data.
func needle(
  _ id: NeedleID, _ text: String, cookie: NeedleCookie = 1, ttl: TimeToLive = .none
) -> Needle {
  Needle(
    id: id, cookie: cookie, data: ByteBuffer(text), name: ByteBuffer("n"), lastModified: 1_700_000_000,
    ttl: ttl)
}

/// `count` bytes of a repeated text.
func repeated(_ text: String, bytes count: Int) -> String {
  ByteBuffer(cycling: text, count: count).withReadableBytes { String(decoding: $0, as: UTF8.self) }
}

extension Needle {
  /// The data as text.
  var text: String { data.withReadableBytes { String(decoding: $0, as: UTF8.self) } }
}
