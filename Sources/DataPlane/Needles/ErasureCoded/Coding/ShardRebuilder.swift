public import Disk
import ErasureCoding

/// Rebuilds missing and corrupt shards from the others. Only verified shards are used, because a corrupt one
/// would corrupt those that are rebuilt from it.
public struct ShardRebuilder: Sendable {
  private let parts: VolumeDependencies
  private let ignoresChecksums: Bool

  /// - Parameter ignoresChecksums: uses shards without verification, for volumes whose checksums are
  ///   unusable.
  public init(_ parts: VolumeDependencies, ignoresChecksums: Bool = false) {
    self.parts = parts
    self.ignoresChecksums = ignoresChecksums
  }

  /// Rebuilds every missing or corrupt shard of a volume on this server. An open volume has to mount them
  /// again.
  ///
  /// - Parameters:
  ///   - paths: directory for missing shards. Corrupt ones are replaced where they are.
  ///   - otherDirectories: other directories that may have shards.
  /// - Returns: the rebuilt shards, missing ones first.
  public func run(
    _ paths: VolumePaths, otherDirectories: [FilePath] = []
  ) async throws(ErasureError) -> [Int] {
    let files = parts.files
    let ignoresChecksums = ignoresChecksums
    let (info, shards, checksums) = try await parts.pool.onShards { () throws(ErasureError) in
      // An unreadable description must not lead to the default counts: the rebuilt shards would be wrong.
      let info = try withNeedles { () throws(NeedleError) in try paths.shardInfo(files) } ?? VolumeInfo()
      let counts = ShardCounts(info.shards)
      let shards = try ErasureError.wrapFileErrors { () throws(FileError) in
        try ShardSet(paths, counts, otherDirectories: otherDirectories, files)
      }
      let checksums = ignoresChecksums ? nil : try ShardChecksums.load(paths, counts, files)
      return (info, shards, checksums)
    }
    let counts = shards.counts
    guard let majorityBytes = shards.majorityBytes else {
      throw .tooFewShards(paths.id, found: 0, needed: counts.data, missing: Array(0..<counts.all))
    }
    let layout = try ShardLayout(info, counts, paths.id, shardBytes: majorityBytes)
    var faults: [Int: ShardVerifier.Issue] = [:]
    if let checksums {
      faults = try await ShardVerifier(parts).run(shards, checksums)
    } else if !ignoresChecksums {
      faults = try await ShardVerifier(parts).compare(shards, layout)
    }
    let good = shards.present(layout.shardBytes).filter { faults[$0] == nil }
    let missing = (0..<counts.all).filter { shards.entries[$0] == nil }
    let lost = missing + shards.entries.keys.sorted().filter { !good.contains($0) }
    guard !lost.isEmpty else { return [] }
    guard good.count >= counts.data else {
      throw .tooFewShards(paths.id, found: good.count, needed: counts.data, missing: lost)
    }
    let new = try await parts.pool.onShards { () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        try TemporaryFileSet(
          files,
          at: Dictionary(
            uniqueKeysWithValues: lost.map { ($0, shards.entries[$0]?.path ?? paths.shardPath($0)) }))
      }
    }
    let rows = try await shards.reconstruct(lost, from: good, layout, on: parts.pool) {
      range, buffer, positions throws(FileError) in
      for shard in lost {
        guard let position = positions[shard] else { continue }
        try new.write(buffer.bytes(of: position, count: range.count), of: shard, at: range.lowerBound)
      }
    }
    if let checksums {
      // All sources were verified, so a difference means that the checksums belong to other shards.
      let different = rows.filter { !checksums.matches($0.value, of: $0.key) }.keys.sorted()
      guard different.isEmpty else { throw .staleChecksums(paths.id, shards: different) }
    }
    try await parts.pool.onShards { () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in try new.publish(bytesEach: layout.shardBytes)
      }
    }
    return lost
  }
}

extension ShardChecksums {
  /// Compares the checksums of a shard. Those of blocks of another length cannot be compared, and count as
  /// equal.
  func matches(_ row: Row, of shard: Int) -> Bool {
    coveredBytes != Self.defaultCoveredBytes || rows[shard] == row
  }
}
