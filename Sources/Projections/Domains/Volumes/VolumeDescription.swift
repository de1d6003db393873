public import Database

/// The number of a volume, which all its copies share.
public struct VolumeNumber: RawRepresentable, Hashable, Comparable, Sendable {
  public let rawValue: UInt32

  public init(rawValue: UInt32) { self.rawValue = rawValue }

  public static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }
}

extension VolumeNumber: CustomStringConvertible, ExpressibleByIntegerLiteral {
  public var description: String { "\(rawValue)" }

  public init(integerLiteral value: UInt32) { self.init(rawValue: value) }
}

extension VolumeNumber: SQLConvertible {
  public var sqlValue: SQLValue { rawValue.sqlValue }

  public init?(sqlValue: SQLValue) {
    guard let number = UInt32(sqlValue: sqlValue) else { return nil }
    rawValue = number
  }
}

/// The configuration of a volume.
public struct VolumeDescription: Hashable, Sendable {
  /// Empty for the default collection.
  public var collection: String
  /// SeaweedFS's three-digit replica placement.
  public var replication: String
  /// SeaweedFS's time to live of needles; empty for none.
  public var ttl: String
  /// Empty for a hard disk.
  public var diskType: String
  /// The data directory on the server.
  public var directory: String
  /// The version of the needle format.
  public var needleVersion: Int

  public init(
    collection: String = "", replication: String = "000", ttl: String = "", diskType: String = "",
    directory: String, needleVersion: Int = 3
  ) {
    self.collection = collection
    self.replication = replication
    self.ttl = ttl
    self.diskType = diskType
    self.directory = directory
    self.needleVersion = needleVersion
  }

  init(stored message: Varve_Volumes_V1_Volume) {
    self.init(
      collection: message.collection, replication: message.replication, ttl: message.ttl,
      diskType: message.diskType, directory: message.directory, needleVersion: Int(message.needleVersion))
  }

  func message(of id: VolumeNumber) -> Varve_Volumes_V1_Volume {
    var message = Varve_Volumes_V1_Volume()
    message.volumeID = id.rawValue
    message.collection = collection
    message.replication = replication
    message.ttl = ttl
    message.diskType = diskType
    message.directory = directory
    message.needleVersion = UInt32(clamping: needleVersion)
    return message
  }
}

/// The writability and statistics of a volume. Changed statistics alone cause no event.
public struct VolumeCondition: Hashable, Sendable {
  /// Empty if the volume is writable.
  public var seals: VolumeReadOnlyReasons
  /// The size of the data file.
  public var dataBytes: Int
  /// Needles stored since the last vacuum, including deleted ones.
  public var needles: Int
  /// Deleted or overwritten needles.
  public var deletedNeedles: Int
  /// Space that a vacuum would free.
  public var deletedBytes: Int
  /// The number of vacuums, modulo 65,536.
  public var vacuums: Int

  public init(
    seals: VolumeReadOnlyReasons = [], dataBytes: Int = 0, needles: Int = 0, deletedNeedles: Int = 0,
    deletedBytes: Int = 0, vacuums: Int = 0
  ) {
    self.seals = seals
    self.dataBytes = dataBytes
    self.needles = needles
    self.deletedNeedles = deletedNeedles
    self.deletedBytes = deletedBytes
    self.vacuums = vacuums
  }

  init(stored message: Varve_Volumes_V1_Condition) throws(DatabaseError) {
    self.init(
      seals: try VolumeReadOnlyReasons(stored: message.seals), dataBytes: Int(clamping: message.dataBytes),
      needles: Int(clamping: message.needles), deletedNeedles: Int(clamping: message.deletedNeedles),
      deletedBytes: Int(clamping: message.deletedBytes), vacuums: Int(message.vacuums))
  }

  var message: Varve_Volumes_V1_Condition {
    var message = Varve_Volumes_V1_Condition()
    message.seals = seals.messages
    message.dataBytes = UInt64(clamping: dataBytes)
    message.needles = UInt64(clamping: needles)
    message.deletedNeedles = UInt64(clamping: deletedNeedles)
    message.deletedBytes = UInt64(clamping: deletedBytes)
    message.vacuums = UInt32(clamping: vacuums)
    return message
  }
}

/// The reasons why a volume is read-only: a list in events, a bit mask in the tables.
public struct VolumeReadOnlyReasons: OptionSet, Hashable, Sendable {
  /// Bit n stands for the reason with number n in events.
  public let rawValue: Int

  public init(rawValue: Int) { self.rawValue = rawValue }

  private init(_ reason: Varve_Volumes_V1_SealReason) { rawValue = 1 << Int(reason.number) }

  /// The data file is not writable.
  public static let unwritable = VolumeReadOnlyReasons(.unwritable)
  /// Data and index are inconsistent.
  public static let damaged = VolumeReadOnlyReasons(.damaged)
  /// Set by an operator.
  public static let marked = VolumeReadOnlyReasons(.marked)
  /// Set by an operator, with deletions still allowed.
  public static let markedDeletable = VolumeReadOnlyReasons(.markedDeletable)
  /// The data is in a remote tier.
  public static let tiered = VolumeReadOnlyReasons(.tiered)
  /// The disk is nearly full.
  public static let diskFull = VolumeReadOnlyReasons(.diskFull)
  /// The disk failed repeatedly.
  public static let diskFailing = VolumeReadOnlyReasons(.diskFailing)

  private static let all: [(reason: Varve_Volumes_V1_SealReason, word: String)] = [
    (.unwritable, "unwritable"), (.damaged, "damaged"), (.marked, "marked"),
    (.markedDeletable, "marked, deletions allowed"), (.tiered, "on a remote store"), (.diskFull, "disk full"),
    (.diskFailing, "disk failing"),
  ]

  /// Short texts for each reason.
  public var words: [String] { Self.all.filter { contains(VolumeReadOnlyReasons($0.reason)) }.map(\.word) }

  /// The reason with this text; nil if there is none.
  public init?(word: String) {
    guard let found = Self.all.first(where: { $0.word == word }) else { return nil }
    self.init(found.reason)
  }

  // MARK: Event messages

  init(stored reasons: [Varve_Volumes_V1_SealReason]) throws(DatabaseError) {
    var found: VolumeReadOnlyReasons = []
    for reason in reasons {
      if case .UNRECOGNIZED(let number) = reason {
        throw .inconsistent(reason: "unknown read-only reason \(number)")
      }
      found.insert(VolumeReadOnlyReasons(reason))
    }
    self = found
  }

  var messages: [Varve_Volumes_V1_SealReason] {
    Self.all.map(\.reason).filter { contains(VolumeReadOnlyReasons($0)) }
  }
}

extension VolumeReadOnlyReasons: SQLConvertible {
  public var sqlValue: SQLValue { rawValue.sqlValue }

  public init?(sqlValue: SQLValue) {
    guard let bits = Int(sqlValue: sqlValue) else { return nil }
    rawValue = bits
  }
}
