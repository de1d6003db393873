public import Disk
public import Runtime
import Synchronization

/// Services and settings that the volumes of a server share.
public struct VolumeDependencies: Sendable {
  public var files: any FileSystem
  public var pool: BlockingPool
  public var time: any TimeSource
  public var offsetWidth: OffsetWidth
  public var mapKind: NeedleMapKind
  /// Repairs data and index when a volume is opened: records without a row get one, and an incomplete record
  /// at the end is removed. Otherwise such a volume is read-only, as in SeaweedFS.
  public var repairsTails: Bool
  /// Storages for the data of tiered volumes.
  public var remotes = RemoteStorages()
  /// Remote objects that no volume refers to any more.
  public let orphanedObjects = OrphanedObjects()
  /// Shared by all volumes, because a disk that blocks writes may block those to others.
  let inlineWrites = InlineWriteGuard()
  public let diskErrors = DiskErrorCounter()

  public init(
    files: any FileSystem, pool: BlockingPool, time: any TimeSource = SystemTime(),
    offsetWidth: OffsetWidth = .five, mapKind: NeedleMapKind = .memory, repairsTails: Bool = false
  ) {
    self.files = files
    self.pool = pool
    self.time = time
    self.offsetWidth = offsetWidth
    self.mapKind = mapKind
    self.repairsTails = repairsTails
  }
}

/// Limits of queues and buffers.
enum VolumeLimits {
  /// Queued changes per volume.
  static let waitingMaximum = 4096
  /// Bytes of data that an event loop writes at once, and how often in a row.
  static let inlineBytesMaximum = 256 << 10
  static let inlineTurnsMaximum = 4
  /// Changes per batch.
  static let batchChangesMaximum = 128
  /// Bytes of data per batch, unless a single change has more.
  static let batchBytesMaximum = 4 << 20
  /// Rounds of batches on a thread before other work of the pool runs.
  static let turnsMaximum = 16
  /// Data up to this length is copied into the buffer of the batch, which costs less than a buffer of its
  /// own.
  static let copiedBytesMaximum = 16 << 10
  /// Buffer capacity that is kept between batches.
  static let keptBytesMaximum = 64 << 10
  /// Longest record that is read on an event loop, from the page cache.
  static let cachedReadBytesMaximum = 256 << 10
  /// Consecutive I/O errors after which a volume rejects writes.
  static let diskErrorsMaximum = 3
  /// Needles in memory after which a map on disk is written again.
  static let recentNeedlesMaximum = 1 << 20
}

/// Number of I/O errors of all volumes.
public final class DiskErrorCounter: Sendable {
  private let total = Atomic<Int>(0)

  public var value: Int { total.load(ordering: .relaxed) }

  func increment() { total.wrappingAdd(1, ordering: .relaxed) }
}
