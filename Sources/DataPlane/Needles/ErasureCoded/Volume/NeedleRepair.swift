import Core
import ErasureCoding
import Runtime

/// Reads a needle whose record is corrupt although all shards were readable.
///
/// First the smallest inconsistent set of shards is excluded, range by range. If the needle is still corrupt,
/// too many shards are corrupt to be identified that way. Then all combinations of as many shards as the code
/// needs are tried, until the needle's checksum matches.
struct NeedleRepair<Others: ShardSource>: Sendable {
  let row: IndexEntry
  let pieces: [ShardRange]
  let ranges: ShardRangeReader<Others>
  /// The error of the first read.
  let failure: NeedleError

  /// Combinations are not tried if the needle and its parity take more memory than this.
  private static var searchBytesMaximum: Int { 256 << 20 }
  /// Limit of combinations to try: all of 10+4 shards.
  private static var combinationsMaximum: Int { 1001 }

  /// The same range of all available shards.
  private typealias Column = (piece: ShardRange, shards: [ByteBuffer?])

  func run() async throws(ErasureError) -> Needle {
    let volume = ranges.volume
    var columns: [Column] = []
    var repaired: [ByteBuffer] = []
    var corrupt: Set<Int> = []
    let length = pieces.reduce(0) { $0 + $1.count }
    let isSearched = length * volume.counts.all <= Self.searchBytesMaximum
    for piece in pieces.flatMap({ ShardRangeReader<Others>.windows(of: $0) }) {
      let shards = try await ranges.gather(piece, atLeast: volume.counts.data, readsAll: true)
      if isSearched { columns.append((piece, shards)) }
      let (bytes, suspects) = try await volume.parts.pool.onShards { () throws(ErasureError) in
        try repair(piece, shards)
      }
      repaired.append(bytes)
      corrupt.formUnion(suspects)
    }
    do {
      let needle = try volume.decode(ByteBuffer(joining: repaired), row)
      volume.recordFailed(corrupt)
      return needle
    } catch {
      // Combinations of shards are tried next.
    }
    let searched = columns
    guard
      let (needle, suspects) = try await volume.parts.pool.onShards({ () throws(ErasureError) in
        try search(searched)
      })
    else { throw .needle(failure) }
    volume.recordFailed(suspects)
    return needle
  }

  /// The range as most of the shards determine it. It is unchanged if the corrupt shards cannot be
  /// identified.
  private func repair(
    _ piece: ShardRange, _ shards: [ByteBuffer?]
  ) throws(ErasureError) -> (ByteBuffer, [Int]) {
    let volume = ranges.volume
    var shards = shards
    var corrupt = [Int]()
    do {
      corrupt = try volume.code.wrongShards(among: shards) ?? []
    } catch {
      throw .needle(.malformed("shards of volume \(volume.id): \(error)"))
    }
    for shard in corrupt { shards[shard] = nil }
    if let bytes = shards[piece.shard] { return (bytes, corrupt) }
    return (try volume.reconstructNow(piece.shard, from: shards), corrupt)
  }

  /// Tries combinations of shards until the needle is correct.
  private func search(_ columns: [Column]) throws(ErasureError) -> (Needle, [Int])? {
    let volume = ranges.volume
    let present = (0..<volume.counts.all).filter { shard in
      !columns.isEmpty && columns.allSatisfy { $0.shards[shard] != nil }
    }
    let direct = Set(pieces.map(\.shard))
    guard present.count > volume.counts.data else { return nil }
    var combinations = ShardCombinations(present.count - volume.counts.data, of: present)
    var attempts = 0
    while attempts < Self.combinationsMaximum, let suspects = combinations.next() {
      attempts += 1
      // Without excluding a shard of the record, the result would be the same.
      if direct.isDisjoint(with: suspects) { continue }
      var record = ByteBuffer()
      for (piece, shards) in columns {
        var trusted = shards
        for shard in trusted.indices where suspects.contains(shard) || !present.contains(shard) {
          trusted[shard] = nil
        }
        if let bytes = trusted[piece.shard] {
          record.append(bytes)
        } else {
          record.append(try volume.reconstructNow(piece.shard, from: trusted))
        }
      }
      do {
        return (try volume.decode(record, row), suspects)
      } catch {
        // Try the next combination.
      }
    }
    return nil
  }
}
