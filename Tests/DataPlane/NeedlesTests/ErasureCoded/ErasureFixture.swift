import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import TestKit

/// A volume with a few needles, and its shards.
struct ErasureFixture {
  let files: any FileSystem
  let parts: VolumeDependencies
  let paths: VolumePaths

  /// The pool of all tests.
  static let pool: BlockingPool = {
    do throws(ThreadError) {
      return try BlockingPool(name: "shards", threads: 8, queueLimit: 1024)
    } catch {
      preconditionFailure("no threads: \(error)")
    }
  }()

  init(_ files: any FileSystem = SimulatedFileSystem(), directory: FilePath = "/data", index: FilePath? = nil)
    throws
  {
    self.files = files
    parts = VolumeDependencies(files: files, pool: Self.pool, time: ManualTime(), offsetWidth: .five)
    paths = VolumePaths(id: 7, collection: "c", directory: directory, indexDirectory: index)
    try files.createDirectories(directory)
    if let index { try files.createDirectories(index) }
  }

  /// Creates a volume with needles of the given lengths, numbered from 1.
  func create(_ lengths: [Int]) async throws -> NeedleVolume {
    let volume = try NeedleVolume.create(paths, parts, Superblock())
    for (index, length) in lengths.enumerated() {
      _ = try await volume.write(needle(index + 1, length))
    }
    return volume
  }

  /// Creates a volume, encodes it into shards, and removes the volume.
  func createShards(
    _ lengths: [Int], _ counts: ShardCounts = .usual, _ layout: VolumeEncoder.Layout = .oneRow
  ) async throws {
    let volume = try await create(lengths)
    try await VolumeEncoder(parts, counts: counts, layout: layout).run(volume)
    try await volume.close()
    try removeVolume()
  }

  func removeVolume() throws {
    try files.removeIfExists(paths.path(.data))
    try files.removeIfExists(paths.path(.index))
  }

  /// Opens the shards, and mounts all but the missing ones.
  func open(except missing: [Int] = []) throws -> ErasureVolume {
    let volume = try ErasureVolume.open(paths, parts)
    for shard in 0..<volume.counts.all where !missing.contains(shard) {
      if try files.exists(paths.shardPath(shard)) { try volume.mount(shard) }
    }
    return volume
  }

  /// The content of a file.
  func content(_ path: FilePath) throws -> ByteBuffer { try files.contents(of: path, bytesMaximum: 1 << 30) }

  /// Changes some bytes of a shard.
  func corrupt(_ shard: Int, at offset: Int, count: Int = 64) throws {
    let file = try files.open(paths.shardPath(shard), [.read, .write])
    var bytes = ByteBuffer()
    try file.read(exactly: count, into: &bytes, at: offset)
    let random = SeededRandom(seed: UInt64(shard * 1_000_003 + offset))
    bytes.withMutableReadableBytes {
      for index in 0..<count { $0[index] ^= UInt8(truncatingIfNeeded: random.next() | 1) }
    }
    try file.write(bytes, at: offset)
    try file.close()
  }
}

/// A needle whose data is determined by its number.
func needle(_ id: Int, _ length: Int) -> Needle {
  var data = ByteBuffer()
  data.withWritableBytes(minimum: length) { buffer in
    SeededRandom(seed: UInt64(id)).fill(UnsafeMutableRawBufferPointer(rebasing: buffer[..<length]))
    return length
  }
  return Needle(
    id: NeedleID(rawValue: UInt64(id)), cookie: NeedleCookie(rawValue: UInt32(id)), data: data,
    name: ByteBuffer("n\(id)"), lastModified: 1_700_000_000)
}
