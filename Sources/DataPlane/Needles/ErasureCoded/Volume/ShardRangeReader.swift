public import Core
import ErasureCoding
import Runtime

/// Reads ranges of any shard for one needle, and reconstructs them if no source has the shard.
struct ShardRangeReader<Others: ShardSource>: Sendable {
  let volume: ErasureVolume
  let needle: NeedleID
  let others: Others

  /// Length of a range that is reconstructed at a time. That takes as many times its length as there are data
  /// shards.
  static var windowBytes: Int { 1 << 20 }

  /// Reads a range that `ErasureVolume.readLocally` did not have, or reconstructs it.
  func read(_ piece: ShardRange) async throws(ErasureError) -> ByteBuffer {
    if let bytes = try await others.read(piece, of: needle), bytes.count == piece.count {
      return bytes
    }
    if let bytes = try await volume.reconstructLocally(piece) { return bytes }
    var windows: [ByteBuffer] = []
    for window in Self.windows(of: piece) { windows.append(try await reconstruct(window)) }
    return ByteBuffer(joining: windows)
  }

  /// Divides a range into those that are reconstructed at a time.
  static func windows(of piece: ShardRange) -> [ShardRange] {
    stride(from: 0, to: piece.count, by: windowBytes).map {
      ShardRange(
        shard: piece.shard, offset: piece.offset + $0, count: min(windowBytes, piece.count - $0))
    }
  }

  /// Reconstructs a range of a shard from the same range of others.
  private func reconstruct(_ piece: ShardRange) async throws(ErasureError) -> ByteBuffer {
    let shards = try await gather(piece, besides: [piece.shard], atLeast: volume.counts.data)
    return try await volume.reconstruct(piece.shard, from: shards)
  }

  /// Reads the same range of many shards.
  ///
  /// - Parameters:
  ///   - piece: the range. Its shard is ignored.
  ///   - excluded: shards that are not read.
  ///   - minimum: sufficient number of shards. Fewer are an error.
  ///   - readsAll: reads all available shards.
  /// - Returns: one element per shard; nil for those that were not read.
  func gather(
    _ piece: ShardRange, besides excluded: Set<Int> = [], atLeast minimum: Int,
    readsAll: Bool = false
  ) async throws(ErasureError) -> [ByteBuffer?] {
    let counts = volume.counts
    let limit = readsAll ? counts.all : minimum
    var shards = [ByteBuffer?](repeating: nil, count: counts.all)
    var found = 0
    // Local shards cost the least.
    var local = volume.shards.map(\.shard).filter { !excluded.contains($0) }[...]
    var remote = shards.indices.filter { !excluded.contains($0) && !local.contains($0) }[...]
    while found < limit, !local.isEmpty {
      let next = local.prefix(limit - found)
      local = local.dropFirst(next.count)
      let pieces = next.map { ShardRange(shard: $0, offset: piece.offset, count: piece.count) }
      for (shard, bytes) in zip(next, try await volume.readLocal(pieces)) where bytes != nil {
        shards[shard] = bytes
        found += 1
      }
    }
    while found < limit, !remote.isEmpty {
      let requested = remote.prefix(limit - found)
      remote = remote.dropFirst(requested.count)
      for (shard, bytes) in try await readRemote(requested, piece) where bytes?.count == piece.count {
        shards[shard] = bytes
        found += 1
      }
    }
    guard found >= minimum else {
      throw .tooFewShards(
        volume.id, found: found, needed: minimum,
        missing: shards.indices.filter { shards[$0] == nil })
    }
    return shards
  }

  /// Requests the same range of several shards at once.
  private func readRemote(
    _ requested: ArraySlice<Int>, _ piece: ShardRange
  ) async throws(ErasureError) -> [(Int, ByteBuffer?)] {
    let results = await withTaskGroup(of: (Int, Result<ByteBuffer?, ErasureError>).self) { group in
      for shard in requested {
        let range = ShardRange(shard: shard, offset: piece.offset, count: piece.count)
        group.addTask {
          let result = await Result { () async throws(ErasureError) in
            try await others.read(range, of: needle)
          }
          return (shard, result)
        }
      }
      var results: [(Int, Result<ByteBuffer?, ErasureError>)] = []
      for await result in group { results.append(result) }
      return results
    }
    var found: [(Int, ByteBuffer?)] = []
    for (shard, result) in results { found.append((shard, try result.get())) }
    return found
  }
}

extension ErasureVolume {
  /// Limit for computations on an event loop.
  private static let inlineBytesMaximum = 1 << 20

  /// Reconstructs a range of a shard from enough others.
  func reconstruct(_ shard: Int, from shards: [ByteBuffer?]) async throws(ErasureError) -> ByteBuffer {
    let bytes = shards.reduce(0) { $0 + ($1?.count ?? 0) }
    if bytes <= Self.inlineBytesMaximum { return try reconstructNow(shard, from: shards) }
    return try await parts.pool.onShards { [self] () throws(ErasureError) in
      try reconstructNow(shard, from: shards)
    }
  }

  func reconstructNow(_ shard: Int, from shards: [ByteBuffer?]) throws(ErasureError) -> ByteBuffer {
    do {
      return try code.shard(shard, from: shards)
    } catch {
      throw .needle(.malformed("shards of volume \(id): \(error)"))
    }
  }
}

/// A source of shards that a volume does not have: other disks of the server, or other servers.
public protocol ShardSource: Sendable {
  /// Reads a range of a shard.
  ///
  /// - Parameters:
  ///   - piece: the range.
  ///   - needle: the needle that the range belongs to. A source that knows of its deletion throws that. Any
  ///     error ends the read of the needle.
  /// - Returns: exactly the range; nil when there is no such shard, which is then reconstructed from others.
  func read(_ piece: ShardRange, of needle: NeedleID) async throws(ErasureError) -> ByteBuffer?
}

/// A source without shards, for volumes that have all of them.
public struct EmptyShardSource: ShardSource {
  public init() {}

  public func read(_ piece: ShardRange, of needle: NeedleID) async throws(ErasureError) -> ByteBuffer? { nil }
}
