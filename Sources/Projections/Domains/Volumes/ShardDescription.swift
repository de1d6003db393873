public import Database

/// The shards of one volume in one directory of a server.
public struct ShardDescription: Hashable, Sendable {
  public var id: VolumeNumber
  /// Empty for the default collection.
  public var collection: String
  /// Empty for a hard disk.
  public var diskType: String
  public var directory: String
  /// The number of data shards of the volume.
  public var dataShards: Int
  /// The number of parity shards of the volume.
  public var parityShards: Int
  /// The time of encoding, in nanoseconds since 1970; 0 if unknown.
  public var cutAt: Int
  /// Shards open for reading.
  public var mounted: ShardNumbers
  /// Shards with files on disk that are not open.
  public var unmounted: ShardNumbers

  /// Defaults to SeaweedFS's 10+4 coding.
  public init(
    of id: VolumeNumber, collection: String = "", diskType: String = "", directory: String,
    dataShards: Int = 10, parityShards: Int = 4, cutAt: Int = 0, mounted: ShardNumbers = [],
    unmounted: ShardNumbers = []
  ) {
    self.id = id
    self.collection = collection
    self.diskType = diskType
    self.directory = directory
    self.dataShards = dataShards
    self.parityShards = parityShards
    self.cutAt = cutAt
    self.mounted = mounted
    self.unmounted = unmounted
  }

  var all: ShardNumbers { mounted.union(unmounted) }

  init(stored message: Varve_Volumes_V1_Shards) {
    self.init(
      of: VolumeNumber(rawValue: message.volumeID), collection: message.collection,
      diskType: message.diskType, directory: message.directory, dataShards: Int(message.dataShards),
      parityShards: Int(message.parityShards), cutAt: Int(message.cutAtNs),
      mounted: ShardNumbers(message.mounted.map { Int($0) }),
      unmounted: ShardNumbers(message.unmounted.map { Int($0) }))
  }

  var message: Varve_Volumes_V1_Shards {
    var message = Varve_Volumes_V1_Shards()
    message.volumeID = id.rawValue
    message.collection = collection
    message.diskType = diskType
    message.directory = directory
    message.dataShards = UInt32(clamping: dataShards)
    message.parityShards = UInt32(clamping: parityShards)
    message.cutAtNs = Int64(cutAt)
    message.mounted = mounted.numbers.map { UInt32($0) }
    message.unmounted = unmounted.numbers.map { UInt32($0) }
    return message
  }
}

/// A set of shards of one volume: a list in events, a bit mask in the tables.
public struct ShardNumbers: OptionSet, Hashable, Sendable {
  /// Bit n stands for shard n.
  public let rawValue: Int

  /// SeaweedFS's maximum.
  public static let countMaximum = 32

  public init(rawValue: Int) { self.rawValue = rawValue }

  /// Ignores invalid numbers.
  public init(_ numbers: some Sequence<Int>) {
    rawValue = numbers.filter { 0..<Self.countMaximum ~= $0 }.reduce(0) { $0 | 1 << $1 }
  }

  public var numbers: [Int] { (0..<Self.countMaximum).filter { rawValue & 1 << $0 != 0 } }
}

extension ShardNumbers: SQLConvertible {
  public var sqlValue: SQLValue { rawValue.sqlValue }

  public init?(sqlValue: SQLValue) {
    guard let bits = Int(sqlValue: sqlValue) else { return nil }
    rawValue = bits
  }
}
