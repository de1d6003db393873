public import Disk

/// Scope of a scrub of an erasure-coded volume.
public enum ShardScrubDepth: Hashable, Sendable {
  /// The consistency of the index.
  case index
  /// Also needles, as far as their shards are on this server.
  case localNeedles
  /// All needles, with shards of other servers.
  case needles
  /// Like `needles`, but a needle that can be reconstructed from other shards is no issue.
  case reads
  /// All bytes of the shards on this server.
  case shards
}

/// An issue of an erasure-coded volume. The texts are SeaweedFS's for issues that it reports as well.
public enum ShardIssue: Equatable, Sendable {
  case emptyIndex(VolumeID)
  case index(IndexIssue)
  /// A shard is unreadable where it has a needle.
  case unreadable(VolumeID, NeedleID, shard: Int, FileError)
  /// No server has a shard of a needle.
  case missingShard(VolumeID, NeedleID, shard: Int)
  /// A needle is corrupt.
  case needle(VolumeID, NeedleID, shards: [Int], NeedleError)
  /// A shard is corrupt.
  case shard(VolumeID, Int, ShardVerifier.Issue)
  /// The needles or the shards could not be checked.
  case volume(ErasureError)
}

extension ShardIssue: CustomStringConvertible {
  public var description: String {
    switch self {
    case .emptyIndex(let id): "zero-size ECX file for EC volume \(id)"
    case .index(let fault): "\(fault)"
    case .unreadable(let id, let needle, let shard, let error):
      "failed to read EC shard \(shard) for needle \(needle) on volume \(id): \(error)"
    case .missingShard(let id, let needle, let shard):
      "failed to read EC shard \(shard) for needle \(needle) on volume \(id): no known shard locations"
    case .needle(let id, let needle, let shards, let error):
      "EC volume \(id), needle \(needle) on shards \(shards): \(error)"
    case .shard(let id, let shard, let fault): "ec volume \(id) shard \(shard): \(fault)"
    case .volume(let error): "\(error)"
    }
  }
}

extension ShardIssue {
  /// The shard to rebuild; nil when it cannot be identified.
  var brokenShard: Int? {
    switch self {
    case .unreadable(_, _, let shard, _), .missingShard(_, _, let shard), .shard(_, let shard, _): shard
    case .needle(_, _, let shards, _): shards.count == 1 ? shards[0] : nil
    case .emptyIndex, .index, .volume: nil
    }
  }
}

extension ShardVerifier.Issue: CustomStringConvertible {
  public var description: String {
    switch self {
    case .length(let bytes, let expected): "it has \(bytes) bytes, expected \(expected)"
    case .blocks(let blocks, let offset):
      "checksum mismatch at block \(blocks[0]) (offset \(offset))"
        + (blocks.count > 1 ? " and \(blocks.count - 1) others" : "")
    case .inconsistent(let offset): "inconsistent with the other shards from offset \(offset) on"
    case .unreadable(let error): error
    }
  }
}

/// Result of a scrub.
public struct ShardScrub: Sendable {
  /// Number of needles in the index, if it was read.
  public var needleCount = 0
  public var faults = IssueSummary<ShardIssue>()
  /// Shards to rebuild, on this server or others.
  public var brokenShards: Set<Int> = []

  public var isSound: Bool { faults.isEmpty && brokenShards.isEmpty }

  /// Adds an issue, and the shard that it identifies as broken.
  mutating func add(_ fault: ShardIssue) {
    faults.add(fault)
    if let shard = fault.brokenShard { brokenShards.insert(shard) }
  }
}
