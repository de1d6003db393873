import Disk

/// The mutable state of an open volume, under a lock that is never held during I/O.
struct VolumeState: ~Copyable {
  /// Nil when the volume is closed.
  var content: VolumeFiles?
  var map: NeedleMap
  /// Offset of the next record.
  var dataBytes: Int
  /// Offset of the next row in the index.
  var indexBytes: Int
  /// Append time of the last record in nanoseconds since 1970. Append times strictly increase.
  var lastAppendedAt: UInt64
  /// Last modification of the content in seconds since 1970.
  var lastModified: UInt64
  /// Last write to the data file in seconds since 1970.
  var writtenAt: UInt64
  /// The data file was unlinked: it is readable only until it is closed.
  var isUnlinked = false
  var readOnly: ReadOnlyReasons
  var info: VolumeInfo
  var compaction = CompactionStage.none
  /// Number of issues that the last scrub found.
  var faults: Int?
  var expiry: VolumeExpiry?
  var expiryScan: ExpiryScan?

  /// The placement in the description overrides that in the superblock.
  var placement: ReplicaPlacement {
    let own = content?.superblock.placement ?? .single
    if info.replication.isEmpty { return own }
    do {
      return try ReplicaPlacement(parsing: info.replication)
    } catch {
      // An invalid placement in the description is ignored.
      return own
    }
  }
}

/// Progress of a vacuum.
enum CompactionStage {
  case none
  /// The needles are being copied, or the data is moved to or from remote storage.
  case running
  /// The copy has the needles that the index had at the checkpoint.
  case copied(CompactionCheckpoint)
}

/// Reasons for which a volume rejects writes; empty for a writable volume.
public struct ReadOnlyReasons: OptionSet, Hashable, Sendable {
  public let rawValue: UInt8

  public init(rawValue: UInt8) { self.rawValue = rawValue }

  /// The data file is not writable.
  public static let unwritable = ReadOnlyReasons(rawValue: 1)
  /// Data and index do not match.
  public static let damaged = ReadOnlyReasons(rawValue: 2)
  /// Marked read-only by a caller.
  public static let marked = ReadOnlyReasons(rawValue: 4)
  /// Marked read-only by a caller, except for deletions.
  public static let markedDeletable = ReadOnlyReasons(rawValue: 8)
  /// The data is on remote storage.
  public static let tiered = ReadOnlyReasons(rawValue: 16)
  /// The disk is almost full.
  public static let diskSpaceLow = ReadOnlyReasons(rawValue: 32)
  /// The disk failed repeatedly, or a sync failed.
  public static let quarantined = ReadOnlyReasons(rawValue: 64)

  /// Reasons to reject deletions as well.
  static let refusingDeletions: ReadOnlyReasons = [.unwritable, .damaged, .marked, .quarantined]

  public var allowsDeletions: Bool { isDisjoint(with: Self.refusingDeletions) }
}

/// Figures of a volume for heartbeats, status pages and the choice of volumes to vacuum.
public struct VolumeStatistics: Hashable, Sendable {
  public var dataBytes = 0
  public var indexBytes = 0
  public var counts = NeedleCounts()
  /// Number of vacuums.
  public var compactionRevision: UInt16 = 0
  /// Last modification of the content in seconds since 1970.
  public var lastModified: UInt64 = 0
  /// Last write to the data file in seconds since 1970.
  public var writtenAt: UInt64 = 0
  /// Append time of the last record in nanoseconds since 1970; 0 if unknown.
  public var lastAppendedAt: UInt64 = 0
  /// Empty for a writable volume.
  public var readOnly: ReadOnlyReasons = []
  /// Number of issues that the last scrub of all records found; nil without one since the volume was opened
  /// or vacuumed.
  public var faults: Int?

  public var isWritable: Bool { readOnly.isEmpty }

  /// Share of the stored bytes that belongs to deleted or overwritten needles, 0 to 1.
  public var garbageRatio: Double {
    if counts.storedBytes == 0 { return 0 }
    if counts.deleted > 0, counts.deletedBytes == 0, dataBytes > 0 {
      // An index that lists only live needles has no sizes of the others.
      return max(0, Double(dataBytes - Int(counts.storedBytes) - Superblock.bytes) / Double(dataBytes))
    }
    return Double(counts.deletedBytes) / Double(counts.storedBytes)
  }
}
