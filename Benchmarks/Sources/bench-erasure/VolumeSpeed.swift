import Core
import Disk
import Measure
import Needles
import Runtime
import TestKit

/// Compares encoding a volume file into shards with copying it. Both sync their output. The parity shards add to the
/// bytes written.
struct VolumeSpeed {
  let options: Options
  let files: LocalFileSystem
  let paths: VolumePaths

  init(_ options: Options, _ files: LocalFileSystem, _ directory: FilePath) {
    self.options = options
    self.files = files
    paths = VolumePaths(id: 1, directory: directory)
  }

  func run() async throws {
    let pool = try BlockingPool(name: "bench", threads: 4, queueLimit: 64)
    let parts = VolumeDependencies(files: files, pool: pool)
    let volume = try await fill(parts)
    let bytes = Double(volume.statistics.dataBytes)
    for counts in [ShardCounts.usual, ShardCounts(data: 4, parity: 2) ?? .usual] {
      var ours: [Double] = []
      var peer: [Double] = []
      for _ in 0..<3 {
        peer.append(try await time { try copy() })
        ours.append(
          try await time { try await VolumeEncoder(parts, counts: counts).run(volume) })
        try paths.removeShards(files)
      }
      let comparison = Comparison("encode", ours: ours, peer: peer)
      print(
        "a volume of \(rounded(bytes / 1e9)) GB into \(counts) shards: \(rounded(bytes / comparison.ours)) GB/s, "
          + "copied \(rounded(bytes / comparison.peer)) GB/s, time \(times(comparison.ratio))")
    }
    try await volume.close()
    await pool.shutdown()
  }

  private func fill(_ parts: VolumeDependencies) async throws -> NeedleVolume {
    let volume = try NeedleVolume.create(paths, parts, Superblock())
    let random = SeededRandom(seed: 1)
    for id in 1...(options.volumeBytes >> 20) {
      var data = ByteBuffer(capacity: 1 << 20)
      data.withWritableBytes(minimum: 1 << 20) { buffer in
        random.fill(UnsafeMutableRawBufferPointer(rebasing: buffer[..<(1 << 20)]))
        return 1 << 20
      }
      _ = try await volume.write(Needle(id: NeedleID(rawValue: UInt64(id)), cookie: 1, data: data))
    }
    try await volume.sync()
    return volume
  }

  private func copy() throws {
    let target = paths.directory / "copy"
    let source = try files.open(paths.path(.data), .read)
    let copy = try files.open(target, [.write, .create, .truncate])
    try source.copy(at: 0, length: source.status().bytes, to: copy, at: 0)
    try copy.sync()
    try copy.close()
    try files.remove(target)
  }

  private func time(_ work: () async throws -> Void) async throws -> Double {
    let clock = ContinuousClock()
    let begun = clock.now
    try await work()
    return (clock.now - begun) / .nanoseconds(1)
  }
}
