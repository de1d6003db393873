/// The block lengths of a shard layout.
public struct ShardBlocks: Hashable, Sendable {
  /// Length of the blocks in the first rows.
  public let large: Int
  /// Length of the blocks in the last rows.
  public let small: Int

  /// Blocks are multiples of this.
  public static let unit = 1 << 20
  /// The layout that every server can read.
  public static let striped = ShardBlocks(large: 1 << 30, small: unit)

  /// Blocks of two lengths. `large` must be a multiple of `small`. Volumes have `striped` or `uniform`
  /// blocks.
  public init(large: Int, small: Int) {
    precondition(small > 0 && large % small == 0, "large must be a multiple of small")
    self.large = large
    self.small = small
  }

  public static func uniform(_ bytes: Int) -> ShardBlocks { ShardBlocks(large: bytes, small: bytes) }

  /// The shortest uniform blocks with which `dataBytes` fit into one row.
  public static func oneRow(dataBytes: Int, dataShards: Int) -> ShardBlocks {
    let row = dataShards * unit
    return uniform(max(1, (dataBytes + row - 1) / row) * unit)
  }

  public var isUniform: Bool { large == small }
}

/// A range of a shard.
public struct ShardRange: Hashable, Sendable {
  public var shard: Int
  public var offset: Int
  public var count: Int

  public init(shard: Int, offset: Int, count: Int) {
    self.shard = shard
    self.offset = offset
    self.count = count
  }
}

/// Maps the data of a volume to its shards. The data is divided into rows of one block per data shard, and
/// block i of a row goes to shard i. Older servers use rows of 1 GiB blocks, and rows of 1 MiB blocks for the
/// remainder; newer ones use a single row of blocks as long as necessary.
public struct ShardLayout: Hashable, Sendable {
  public let dataShards: Int
  public let blocks: ShardBlocks
  /// Length of the data, or the capacity of the shards if the length is unknown.
  public let dataBytes: Int
  /// Length of every shard.
  public let shardBytes: Int
  /// The mapping is certain up to this offset. Beyond it, it may be ambiguous if the length of the data is
  /// unknown.
  public let certainBytes: Int
  private let largeRows: Int

  /// The layout of `dataBytes` bytes.
  public init(dataShards: Int, dataBytes: Int, blocks: ShardBlocks) {
    let largeRow = dataShards * blocks.large
    let smallRow = dataShards * blocks.small
    largeRows = dataBytes / largeRow
    let smallRows = (dataBytes % largeRow + smallRow - 1) / smallRow
    shardBytes = largeRows * blocks.large + smallRows * blocks.small
    certainBytes = dataBytes
    self.dataShards = dataShards
    self.dataBytes = dataBytes
    self.blocks = blocks
  }

  /// The layout of data whose length is unknown, from the length of the shards.
  public init(dataShards: Int, shardBytes: Int, blocks: ShardBlocks) {
    // If the length is a multiple of large blocks, the last of them may be small blocks instead.
    let isUncertain = !blocks.isUniform && shardBytes > 0 && shardBytes % blocks.large == 0
    largeRows = (isUncertain ? shardBytes - 1 : shardBytes) / blocks.large
    self.dataShards = dataShards
    self.shardBytes = shardBytes
    self.blocks = blocks
    dataBytes = dataShards * shardBytes
    certainBytes = isUncertain ? largeRows * dataShards * blocks.large : dataBytes
  }

  /// Length of ranges in which shards can be processed. It divides every block, so a range of a shard is
  /// contiguous in the data.
  func rangeBytes(preferred: Int) -> Int { blocks.small % preferred == 0 ? preferred : blocks.small }

  /// The ranges of shards that have a range of the data, in order.
  public func pieces(of range: Range<Int>) -> [ShardRange] {
    let largeBytes = largeRows * dataShards * blocks.large
    var pieces: [ShardRange] = []
    var offset = range.lowerBound
    while offset < range.upperBound {
      let isLarge = offset < largeBytes
      let blockBytes = isLarge ? blocks.large : blocks.small
      let (block, inner) = (isLarge ? offset : offset - largeBytes).quotientAndRemainder(
        dividingBy: blockBytes)
      let start = isLarge ? 0 : largeRows * blocks.large
      let count = min(blockBytes - inner, range.upperBound - offset)
      pieces.append(
        ShardRange(
          shard: block % dataShards, offset: start + block / dataShards * blockBytes + inner, count: count))
      offset += count
    }
    return pieces
  }

  /// Offset in the data of the byte at `offset` of a data shard.
  public func dataOffset(shard: Int, offset: Int) -> Int {
    let largeBytes = largeRows * blocks.large
    let isLarge = offset < largeBytes
    let blockBytes = isLarge ? blocks.large : blocks.small
    let (row, inner) = (isLarge ? offset : offset - largeBytes).quotientAndRemainder(dividingBy: blockBytes)
    return (isLarge ? 0 : largeBytes * dataShards) + (row * dataShards + shard) * blockBytes + inner
  }
}

/// Number of data and parity shards of a volume.
public struct ShardCounts: Hashable, Sendable {
  /// Also the number of shards that are needed to read the data.
  public let data: Int
  /// Also the number of shards that may be lost.
  public let parity: Int

  /// SeaweedFS stores sets of shards in 32 bits.
  public static let shardsMaximum = 32
  /// SeaweedFS's default.
  public static let usual = ShardCounts(valid: 10, 4)

  public var all: Int { data + parity }

  /// Nil when a count is out of range.
  public init?(data: Int, parity: Int) {
    guard 1..<Self.shardsMaximum ~= data, 1..<Self.shardsMaximum ~= parity,
      data + parity <= Self.shardsMaximum
    else { return nil }
    self.init(valid: data, parity)
  }

  private init(valid data: Int, _ parity: Int) {
    self.data = data
    self.parity = parity
  }

  /// The counts in a description, or the default if there are none or they are invalid.
  public init(_ shards: VolumeInfo.ShardConfiguration?) {
    let described = ShardCounts(data: Int(shards?.dataShards ?? 0), parity: Int(shards?.parityShards ?? 0))
    self = described ?? Self.usual
  }
}

extension ShardCounts: CustomStringConvertible {
  /// Such as `10+4`.
  public var description: String { "\(data)+\(parity)" }
}
