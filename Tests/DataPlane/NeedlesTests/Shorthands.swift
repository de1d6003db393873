@testable import Needles

extension ErasureVolume {
  /// Reads a needle.
  ///
  /// - Parameter others: source of the shards that are not mounted here.
  func read(
    _ needle: NeedleID, from others: some ShardSource = EmptyShardSource()
  ) async throws(ErasureError) -> Needle {
    try await read(find(needle), from: others)
  }
}

extension NeedleWrite {
  /// Length of the record's body.
  var size: Int32 {
    switch self {
    case .written(let size), .unchanged(let size): size
    }
  }
}
