import Core
import Damage
public import EventLog
import FileInterface
import Namespace
import Runtime

/// The state that the background work shares: `Scrubber`, `Rebuilder`, `Repairer`, `RedundancyMonitor`,
/// snapshots, and the removal of deleted files.
///
/// 1. Maintenance never changes the content of a file. New chunks are durable before their event, and old
///    chunks are removed after a checkpoint.
/// 2. Only the holder of a stripe's `relocating` changes its chunks, and only the holder of `reclaiming`
///    removes rows for good.
struct Maintenance: Sendable {
  struct Snapshots {
    /// True while rows of deleted snapshots may be left. An earlier run may have left some.
    var needsPruning = true
    /// The number of snapshots and the time of the newest, for the metrics.
    var listed: (count: Int, last: Timestamp?) = (0, nil)
    var beingTaken = 0
    /// The name of the snapshot of each running restoration.
    var beingRestored: [String] = []
  }

  let knownDamage: DamageStore
  /// The control of the scrub passes that read all chunks. Its rate also limits the moving of chunks.
  let scrub: ScrubControl
  let findings = LockedValue(StripeFindings())
  /// One mutex for each stripe. To avoid deadlocks, several are taken in the order of their names.
  let relocating = KeyedMutex<StripeName>()
  /// The progress of the running `Rebuilder` pass, or nil if no pass is running.
  let progress = LockedValue<RepairProgress?>(nil)
  let redundancy = LockedValue(RedundancyMonitor.State())
  /// Held while `redundancy` is computed.
  let refreshing = AsyncMutex()
  let reclaiming = AsyncMutex()
  /// The number of times that deleted files were purged to free space for new content.
  let purges = LockedValue(0)
  let snapshots = LockedValue(Snapshots())
}

extension FileService {
  public var scrub: ScrubControl { maintenance.scrub }
  var knownDamage: DamageStore { maintenance.knownDamage }
  var garbage: GarbageQueue { checkpointer.garbage }
}
