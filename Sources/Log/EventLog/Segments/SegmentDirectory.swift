public import Disk

/// The directory of a partition and the names of its files.
public struct SegmentDirectory: Sendable {
  public let files: any FileSystem
  public let path: FilePath
  public let partition: PartitionID

  /// Kafka's file with the start offsets of leader epochs. Only the directory of a Kafka broker has it.
  public static let leaderEpochName = LeaderEpochCheckpoint.fileName
  /// Kafka's file with the topic's id.
  public static let metadataName = PartitionMetadata.fileName
  /// The copy of the topic's record in the topic list. Only the first partition has it.
  public static let topicName = "topic"
  /// The marker of a clean shutdown.
  public static let cleanShutdownName = "clean-shutdown"
  /// The file with the high watermark, for recovery and other processes.
  public static let durableEndName = "durable-end"
  /// The file with the first readable offset, after a request to delete earlier records.
  public static let logStartName = "log-start"
  /// The file with the offset ranges that a repair accepted as missing.
  public static let acceptedGapsName = "accepted-gaps"
  /// The file that says what the directory must contain.
  public static let manifestName = "manifest"
  /// The file with the offset up to which compaction has removed tombstones, in a replicated partition.
  public static let purgedEndName = "purged-end"
  /// The file that exists while a follower's partition is emptied.
  public static let resetName = "reset"
  /// The directory for data that repair removes from segments.
  public static let asideName = "aside"

  /// The segment with base offset `base`.
  public func log(_ base: Int64) -> FilePath { file(base, ".log") }
  public func index(_ base: Int64) -> FilePath { file(base, ".index") }
  public func timeIndex(_ base: Int64) -> FilePath { file(base, ".timeindex") }
  /// The state of idempotent producers before `offset`.
  public func snapshot(_ offset: Int64) -> FilePath { file(offset, ".snapshot") }
  /// The aborted transactions that end in the segment.
  public func transactionIndex(_ base: Int64) -> FilePath { file(base, ".txnindex") }
  var topic: FilePath { path / Self.topicName }
  public var cleanShutdown: FilePath { path / Self.cleanShutdownName }
  public var highWatermark: FilePath { path / Self.durableEndName }
  public var logStart: FilePath { path / Self.logStartName }
  public var acceptedGaps: FilePath { path / Self.acceptedGapsName }
  public var manifest: FilePath { path / Self.manifestName }
  public var aside: FilePath { path / Self.asideName }
  var purgedEnd: FilePath { path / Self.purgedEndName }
  var reset: FilePath { path / Self.resetName }
  func swap(_ base: Int64) -> FilePath { file(base, ".log" + InterruptedCompactions.swapSuffix) }
  func cleaned(_ base: Int64) -> FilePath { file(base, ".log" + InterruptedCompactions.cleanedSuffix) }
  func deleted(_ base: Int64) -> FilePath { file(base, ".log" + InterruptedCompactions.deletedSuffix) }

  private func file(_ base: Int64, _ suffix: String) -> FilePath {
    path / (SegmentFileName.base(base) + suffix)
  }
}

struct SegmentInfo: Hashable, Sendable {
  /// The base offset.
  let base: Int64
  /// The size of the segment's batches, without preallocated space.
  var bytes: Int
  /// A number that changes when the segment's file is replaced, so that readers of the old file notice.
  var version = 0
  /// True while the file still has its `.swap` name, and the segments that it replaces are being removed.
  var isSwap = false
}

/// Names of a segment's files: the base offset in 20 digits and an extension.
public enum SegmentFileName {
  /// The extension, which names the content.
  public enum Kind: String, CaseIterable, Sendable {
    case log
    case index
    case timeindex
    case snapshot
    /// Aborted transactions.
    case txnindex
    /// Last offsets by key. Kafka has no such file.
    case keys
  }

  /// Formats a base offset with 20 digits, so that names sort by offset.
  public static func base(_ offset: Int64) -> String {
    precondition(offset >= 0, "an offset is not negative")
    let digits = String(offset)
    return String(repeating: "0", count: digitCount - digits.count) + digits
  }

  public static func name(_ base: Int64, _ kind: Kind) -> String { "\(Self.base(base)).\(kind.rawValue)" }

  /// Parses a file name; nil if the file does not belong to a segment.
  public static func parse(_ name: String) -> (base: Int64, kind: Kind)? {
    let parts = name.split(separator: ".", maxSplits: 1, omittingEmptySubsequences: false)
    guard parts.count == 2, parts[0].utf8.count == digitCount,
      parts[0].utf8.allSatisfy({ (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }),
      let base = Int64(parts[0]), let kind = Kind(rawValue: String(parts[1]))
    else { return nil }
    return (base, kind)
  }

  private static let digitCount = 20
}
