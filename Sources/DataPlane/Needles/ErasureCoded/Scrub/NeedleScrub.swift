import Core
import Disk
import Runtime

/// A needle that is scrubbed, with the shard ranges of its record.
struct ScrubbedNeedle: Sendable {
  /// Result of reading a shard range.
  enum ReadResult: Sendable {
    case bytes(ByteBuffer)
    /// The shard is not on this server.
    case remote
    /// No server has the shard.
    case missing
    case failed(FileError)
  }

  let row: IndexEntry
  let pieces: [ShardRange]
  var results: [ReadResult]

  /// The issues that were found so far.
  func faults(in volume: ErasureVolume) -> [ShardIssue] {
    var faults: [ShardIssue] = []
    var found: [ByteBuffer] = []
    for (piece, result) in zip(pieces, results) {
      switch result {
      case .bytes(let bytes): found.append(bytes)
      case .remote: break
      case .missing: faults.append(.missingShard(volume.id, row.id, shard: piece.shard))
      case .failed(let error): faults.append(.unreadable(volume.id, row.id, shard: piece.shard, error))
      }
    }
    guard found.count == pieces.count else { return faults }
    do throws(NeedleError) {
      if pieces.isEmpty { throw .malformed("offset beyond the end of the volume") }
      let needle = try Needle(
        record: ByteBuffer(joining: found), version: volume.version, expectedSize: row.size)
      if needle.id == row.id { return [] }
      throw .malformed("a record of needle \(needle.id)")
    } catch {
      return [.needle(volume.id, row.id, shards: Set(pieces.map(\.shard)).sorted(), error)]
    }
  }
}

/// Reads all needles of an erasure-coded volume in batches, so that no thread of the pool is occupied for
/// long. The caller reads the shards of other servers.
struct NeedleScrub: Sendable {
  /// The volume as it is open in each directory with shards of it.
  let volumes: [ErasureVolume]
  /// Also reads needles that were deleted since the encoding.
  let includesDeleted: Bool
  let layout: ShardLayout
  let index: SortedIndexFile
  private var position = 0

  private static let batchBytes = 4 << 20
  private static let batchRows = 4096

  init(_ volumes: [ErasureVolume], includesDeleted: Bool) throws(ErasureError) {
    guard let index = volumes[0].index else { throw .stopped(volumes[0].id) }
    self.volumes = volumes
    self.includesDeleted = includesDeleted
    self.index = index
    layout = try volumes[0].layout()
  }

  /// Reads the next batch. Blocks.
  ///
  /// - Returns: the number of bytes, and the needles that are incomplete or corrupt on this server; nil at
  ///   the end.
  mutating func readNextBatch() -> (bytes: Int, unfinished: [ScrubbedNeedle])? {
    if position == index.count { return nil }
    var bytes = 0
    var unfinished = [ScrubbedNeedle]()
    let end = min(position + Self.batchRows, index.count)
    while position < end, bytes < Self.batchBytes {
      let row = index[position]
      position += 1
      guard row.isLive, includesDeleted || !volumes[0].isDeleted(row.id) else { continue }
      let needle = read(row)
      bytes += volumes[0].version.recordBytes(size: row.size)
      let isComplete = needle.results.allSatisfy { if case .bytes = $0 { true } else { false } }
      if !isComplete || !needle.faults(in: volumes[0]).isEmpty { unfinished.append(needle) }
    }
    return (bytes, unfinished)
  }

  private func read(_ row: IndexEntry) -> ScrubbedNeedle {
    let range = row.offset..<(row.offset + volumes[0].version.recordBytes(size: row.size))
    let isInside = range.upperBound <= layout.dataShards * layout.shardBytes
    let pieces = isInside ? layout.pieces(of: range) : []
    return ScrubbedNeedle(row: row, pieces: pieces, results: pieces.map(read))
  }

  /// Reads a range of a local shard. Blocks.
  func read(_ piece: ShardRange) -> ScrubbedNeedle.ReadResult {
    for volume in volumes {
      guard let shard = volume.state.withLock({ $0.shards[piece.shard] }) else { continue }
      var bytes = ByteBuffer(capacity: min(piece.count, shard.bytes))
      do {
        try shard.file.read(exactly: piece.count, into: &bytes, at: piece.offset)
        return .bytes(bytes)
      } catch {
        return .failed(error)
      }
    }
    return .remote
  }
}
