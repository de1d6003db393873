import Core
import ErasureCoding

extension ReedSolomon {
  /// Checks the shards against each other. No more shards than there are data shards are always consistent.
  func isConsistent(_ shards: [ByteBuffer?]) throws(ReedSolomonError) -> Bool {
    try wrongShards(among: shards, countMaximum: 0) != nil
  }
}
