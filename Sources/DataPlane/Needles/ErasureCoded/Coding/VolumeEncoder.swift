import Core
public import Disk
import ErasureCoding
public import Runtime

/// Encodes a volume into shards. The volume remains in use meanwhile, but later writes are not in the shards:
/// mark it read-only before.
///
/// The shard index is written last. Shards without one count as incomplete, and the volume takes precedence.
public struct VolumeEncoder: Sendable {
  /// Layout of the data in the shards.
  public enum Layout: Sendable {
    /// One row of long blocks. SeaweedFS writes it since 4.48, and older servers cannot read it.
    case oneRow
    /// Rows of 1 GiB blocks, then of 1 MiB blocks. All servers can read it.
    case striped
  }

  private let parts: VolumeDependencies
  private let counts: ShardCounts?
  private let layout: Layout
  private let random: any RandomSource

  /// - Parameters:
  ///   - counts: number of shards; nil for that in the volume's description, or the default.
  ///   - random: source of the encoding ID.
  public init(
    _ parts: VolumeDependencies, counts: ShardCounts? = nil, layout: Layout = .oneRow,
    random: any RandomSource = SystemRandom()
  ) {
    self.parts = parts
    self.counts = counts
    self.layout = layout
    self.random = random
  }

  /// Creates all shards beside the volume, with their index and checksums, and replaces existing ones.
  ///
  /// - Returns: the volume's description with the erasure coding parameters.
  @discardableResult
  public func run(_ volume: NeedleVolume) async throws(ErasureError) -> VolumeInfo {
    let files = parts.files
    let paths = volume.paths
    let counts = counts ?? ShardCounts(volume.info.shards)
    let snapshot = try await parts.pool.onShards { () throws(ErasureError) in
      let snapshot = try withNeedles { () throws(NeedleError) in try volume.snapshot() }
      _ = try ErasureError.wrapFileErrors { () throws(FileError) in try paths.removeShards(files) }
      return snapshot
    }
    var configuration = VolumeInfo.ShardConfiguration()
    configuration.dataShards = UInt32(counts.data)
    configuration.parityShards = UInt32(counts.parity)
    configuration.encodedAt = parts.time.wall.nanoseconds
    let blocks: ShardBlocks
    switch layout {
    case .striped: blocks = .striped
    case .oneRow:
      blocks = .oneRow(dataBytes: snapshot.dataBytes, dataShards: counts.data)
      configuration.blockBytes = Int64(blocks.small)
    }
    do throws(ErasureError) {
      let rows = try await write(snapshot, paths, counts, blocks)
      let checksums = ShardChecksums(
        counts: counts, blockBytes: configuration.blockBytes, rows: rows, encodingID: encodingID())
      try await parts.pool.onShards { () throws(ErasureError) in
        try ErasureError.wrapFileErrors { () throws(FileError) in
          try files.replace(atomically: paths.shardChecksumsPath, with: checksums.file)
        }
      }
      let info: VolumeInfo
      do {
        info = try await volume.storeShardConfiguration(configuration, dataBytes: snapshot.dataBytes)
      } catch {
        throw .needle(error)
      }
      try await parts.pool.onShards { () throws(ErasureError) in
        try withNeedles { () throws(NeedleError) in
          try snapshot.writeLiveRows(to: paths.path(.shardIndex))
        }
      }
      return info
    } catch {
      await removeAfterFailure(paths)
      throw error
    }
  }

  private func encodingID() -> ByteBuffer {
    var bytes = ByteBuffer(capacity: 16)
    bytes.append(littleEndian: random.next())
    bytes.append(littleEndian: random.next())
    return bytes
  }

  private func write(
    _ snapshot: VolumeSnapshot, _ paths: VolumePaths, _ counts: ShardCounts, _ blocks: ShardBlocks
  ) async throws(ErasureError) -> [ShardChecksums.Row] {
    let layout = ShardLayout(dataShards: counts.data, dataBytes: snapshot.dataBytes, blocks: blocks)
    let code = ReedSolomon(counts)
    let files = parts.files
    let shards = try await parts.pool.onShards { () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        try TemporaryFileSet(
          files, at: Dictionary(uniqueKeysWithValues: (0..<counts.all).map { ($0, paths.shardPath($0)) }))
      }
    }
    let rangeBytes = layout.rangeBytes(preferred: CodingJob.defaultRangeBytes)
    let checksums = ChecksumCollector(
      count: counts.all, shardBytes: layout.shardBytes, rangeBytes: rangeBytes)
    try await CodingJob(shardBytes: layout.shardBytes, shards: counts.all, rangeBytes: rangeBytes).run(
      on: parts.pool, refusal: { ErasureError.notRun($0) }
    ) { range, buffer throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        for shard in 0..<counts.data {
          let target = buffer.bytes(of: shard, count: range.count)
          try snapshot.read(into: target, at: layout.dataOffset(shard: shard, offset: range.lowerBound))
        }
        buffer.apply(
          code.parity, from: Array(0..<counts.data), to: Array(counts.data..<counts.all), count: range.count
        )
        for shard in 0..<counts.all {
          let bytes = buffer.bytes(of: shard, count: range.count)
          checksums.add(bytes, of: shard, at: range.lowerBound)
          // Behind the data there are only zeros, which need no disk space. Nor does their parity.
          let first = layout.dataOffset(shard: shard < counts.data ? shard : 0, offset: range.lowerBound)
          if first >= snapshot.dataBytes { continue }
          try shards.write(bytes, of: shard, at: range.lowerBound)
        }
      }
    }
    try await parts.pool.onShards { () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        try shards.publish(bytesEach: layout.shardBytes)
      }
    }
    return (0..<counts.all).map { checksums.row(of: $0) }
  }

  /// Removes the shards after a failure.
  private func removeAfterFailure(_ paths: VolumePaths) async {
    let files = parts.files
    do {
      try await parts.pool.onShards { () throws(ErasureError) in
        _ = try ErasureError.wrapFileErrors { () throws(FileError) in try paths.removeShards(files) }
      }
    } catch {
      // The error of the encoding matters more. The next encoding or the next start removes the files.
    }
  }
}

extension VolumeSnapshot {
  /// Reads data from `offset` on, with zeros behind its end.
  func read(into target: UnsafeMutableRawBufferPointer, at offset: Int) throws(FileError) {
    let count = max(0, min(target.count, dataBytes - offset))
    try data.read(exactly: UnsafeMutableRawBufferPointer(rebasing: target[..<count]), at: offset)
    UnsafeMutableRawBufferPointer(rebasing: target[count...]).initializeMemory(as: UInt8.self, repeating: 0)
  }
}

extension ReedSolomon {
  init(_ counts: ShardCounts) {
    do {
      self = try ReedSolomon(dataShards: counts.data, parityShards: counts.parity)
    } catch {
      preconditionFailure("all shard counts are valid: \(error)")
    }
  }
}

/// The state of a volume at one moment, to encode it in another form. Writes continue meanwhile, behind the
/// end of the snapshot.
public struct VolumeSnapshot: Sendable {
  /// The data file, which may have later records behind the end.
  public let data: File
  /// Length of the data in the snapshot.
  public let dataBytes: Int
  public let superblock: Superblock
  private let rows: NeedleMapEntries
  private let parts: VolumeDependencies

  fileprivate init(
    _ content: VolumeFiles, dataBytes: Int, rows: NeedleMapEntries, _ parts: VolumeDependencies
  ) throws(FileError) {
    data = content.data
    superblock = content.superblock
    // Records begin at multiples of eight, so the next offset may lie behind the end of the file.
    self.dataBytes = min(dataBytes, try content.data.status().bytes)
    self.parts = parts
    self.rows = rows
  }

  /// Writes the rows of live needles, sorted by ID, to a new file that appears complete and durable. Blocks.
  public func writeLiveRows(to path: FilePath) throws(NeedleError) {
    try NeedleError.wrapFileErrors { () throws(FileError) in
      var file = try IndexFile(parts.files, at: path, width: parts.offsetWidth)
      try rows.forEach { row throws(FileError) in if row.isLive { try file.append(row) } }
      try file.finish()
    }
  }
}

extension NeedleVolume {
  /// Takes a snapshot of the current state. Fails if the index does not account for the data. Blocks.
  public func snapshot() throws(NeedleError) -> VolumeSnapshot {
    let content = try openContent()
    let (dataBytes, indexBytes) = state.withLock { ($0.dataBytes, $0.indexBytes) }
    let rows = try IndexAudit(self, content, dataBytes: dataBytes, indexBytes: indexBytes).run()
    return try NeedleError.wrapFileErrors { () throws(FileError) in
      try VolumeSnapshot(content, dataBytes: dataBytes, rows: rows, parts)
    }
  }

  /// Stores the erasure coding parameters in the description, which the shards share.
  ///
  /// - Parameter dataBytes: length of the encoded data.
  public func storeShardConfiguration(
    _ shards: VolumeInfo.ShardConfiguration, dataBytes: Int
  ) async throws(NeedleError) -> VolumeInfo {
    try await exclusively { [self] () throws(NeedleError) in
      var info = info
      info.shards = shards
      info.dataFileBytes = Int64(dataBytes)
      info.version = UInt32(version.rawValue)
      info.setExpiry(ttl, parts)
      if !ttl.isNone {
        // Shards expire by their description alone, so it must not rest on the superblock alone.
        info.expiresAt = try VolumeExpiry(of: self).end.map { max($0, info.expiresAt) } ?? 0
      }
      try info.store(parts.files, at: paths.path(.info))
      state.withLock { $0.info = info }
      return info
    }
  }
}
