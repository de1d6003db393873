import Core
import Damage
import FileInterface
public import Log
import Namespace
import Runtime

/// The state that the background work shares: `Scrubber`, `Rebuilder`, `Repairer`, `RedundancyMonitor`, snapshots, and the removal of
/// deleted files.
///
/// 1. Maintenance never changes what a file reads. New chunks are durable before their event, and old ones are removed after a checkpoint.
/// 2. Only the holder of a stripe's `relocating` changes its chunks, and only the holder of `reclaiming` removes rows for good.
struct Maintenance: Sendable {
  struct Snapshots {
    /// True while rows of deleted snapshots may be left. An earlier run may have left some.
    var needsPruning = true
    /// For the metrics.
    var listed: (count: Int, last: Timestamp?) = (0, nil)
    var beingTaken = 0
    /// The name of the snapshot of each running restoration.
    var beingRestored: [String] = []
  }

  let knownDamage: DamageStore
  /// Of the passes that read all chunks. Its rate also limits the moving of chunks.
  let scrub: ScrubControl
  let findings = LockedValue(StripeFindings())
  /// Several are taken in their order.
  let relocating = KeyedMutex<StripeName>()
  /// Nil unless a `Rebuilder` is at work.
  let progress = LockedValue<RepairProgress?>(nil)
  let redundancy = LockedValue(RedundancyMonitor.State())
  /// Held while `redundancy` is computed.
  let refreshing = AsyncMutex()
  let reclaiming = AsyncMutex()
  /// The number of times that deleted files have given way to new content.
  let purges = LockedValue(0)
  let snapshots = LockedValue(Snapshots())
}

extension FileService {
  public var scrub: ScrubControl { maintenance.scrub }
  var knownDamage: DamageStore { maintenance.knownDamage }
  var garbage: GarbageQueue { checkpointer.garbage }
}
