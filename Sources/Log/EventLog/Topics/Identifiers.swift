/// The name of a topic by Kafka's rules: 1 to 249 letters, digits, dots, dashes and underscores, but not `.`
/// or `..`.
public struct TopicName: Hashable, Comparable, Sendable, CustomStringConvertible {
  public let text: String

  /// The length limit of a name, which leaves space in a directory's name for a dash and the partition's
  /// number.
  public static let bytesMaximum = 249

  public init(_ text: String) throws(LogError) {
    if let reason = Self.invalidReason(text) { throw .invalidTopicName(text, reason: reason) }
    self.text = text
  }

  /// Creates a topic name, which may also be the name of the internal topic.
  public init(allowingInternal text: String) throws(LogError) {
    if text == Self.metadata.text { self = .metadata } else { try self.init(text) }
  }

  private init(internal text: String) { self.text = text }

  /// The internal topic, which records topics and the positions of consumers.
  public static let metadata = TopicName(internal: "__varve")

  /// The topic with the cuts of a `MomentTable`.
  public static let moments = TopicName(internal: "varve.moments")

  public var isInternal: Bool { self == .metadata }

  public var description: String { text }

  public static func < (left: TopicName, right: TopicName) -> Bool { left.text < right.text }

  private static func invalidReason(_ text: String) -> String? {
    if text.isEmpty { return "it is empty" }
    if text == "." || text == ".." { return "it is a reserved directory name" }
    if text.utf8.count > bytesMaximum { return "it has more than \(bytesMaximum) bytes" }
    let allowed = text.utf8.allSatisfy { byte in
      switch byte {
      case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
        UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "."), UInt8(ascii: "_"), UInt8(ascii: "-"):
        true
      default: false
      }
    }
    return allowed ? nil : "only letters, digits, dots, dashes and underscores are allowed"
  }
}

/// A partition of a topic.
public struct PartitionID: Hashable, Comparable, Sendable, CustomStringConvertible {
  public let topic: TopicName
  /// The number of the partition, counted from 0.
  public let index: Int

  public static let partitionsMaximum = 4096

  public init(_ topic: TopicName, _ index: Int) {
    precondition(index >= 0, "partitions are numbered from 0")
    self.topic = topic
    self.index = index
  }

  /// Parses the name of a partition's directory.
  public init?(directoryName: String) {
    guard let dash = directoryName.lastIndex(of: "-") else { return nil }
    let digits = directoryName[directoryName.index(after: dash)...]
    guard let index = Int(digits), index >= 0, String(index) == digits, index < Self.partitionsMaximum else {
      return nil
    }
    do throws(LogError) {
      topic = try TopicName(String(directoryName[..<dash]))
    } catch {
      return nil
    }
    self.index = index
  }

  /// The name of the partition's directory, for example `files-0`.
  public var directoryName: String { "\(topic)-\(index)" }

  public var description: String { directoryName }

  public static func < (left: PartitionID, right: PartitionID) -> Bool {
    (left.topic, left.index) < (right.topic, right.index)
  }
}

/// The position of a record in its partition, counted from 0.
public struct LogOffset: Hashable, Comparable, Sendable {
  public let value: Int64

  @inlinable
  public init(_ value: Int64) {
    precondition(value >= 0, "an offset is not negative")
    self.value = value
  }

  public static let zero = LogOffset(0)
  /// The largest valid offset. No partition grows this far, and the sum of such an offset and a count cannot
  /// overflow.
  public static let maximum = LogOffset(1 << 62)

  @inlinable
  public func advanced(by count: Int) -> LogOffset { LogOffset(value + Int64(count)) }

  @inlinable
  public static func < (left: LogOffset, right: LogOffset) -> Bool { left.value < right.value }
}

extension LogOffset: ExpressibleByIntegerLiteral {
  public init(integerLiteral value: Int64) { self.init(value) }
}

extension LogOffset: CustomStringConvertible {
  public var description: String { String(value) }
}

/// A half-open range of offsets in a partition.
public struct OffsetRange: Hashable, Sendable {
  /// The first retained offset.
  public let first: LogOffset
  /// The offset after the last record.
  public let end: LogOffset

  public init(first: LogOffset, end: LogOffset) {
    self.first = first
    self.end = end
  }

  /// The number of offsets. Compaction may have removed some of their records.
  public var count: Int { Int(end.value - first.value) }
}

/// The name of a consumer: 1 to 200 letters, digits, dots, dashes, underscores and colons.
public struct ConsumerName: Hashable, Sendable, CustomStringConvertible {
  /// The prefix of the consumer names under which declared projections keep their positions.
  public static let projectionPrefix = "projection:"
  public let text: String

  public static let bytesMaximum = 200

  /// The name of a follower in reports of the records that retention has kept.
  static let follower = ConsumerName(unchecked: "follower")

  private init(unchecked text: String) { self.text = text }

  public init(_ text: String) throws(LogError) {
    let allowed = text.utf8.allSatisfy { byte in
      switch byte {
      case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
        UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "."), UInt8(ascii: "_"), UInt8(ascii: "-"),
        UInt8(ascii: ":"):
        true
      default: false
      }
    }
    guard !text.isEmpty, text.utf8.count <= Self.bytesMaximum, allowed else {
      throw .invalidConsumerName(
        text,
        reason: "it must be 1 to \(Self.bytesMaximum) letters, digits, dots, dashes, underscores and colons")
    }
    self.text = text
  }

  public var description: String { text }
}
