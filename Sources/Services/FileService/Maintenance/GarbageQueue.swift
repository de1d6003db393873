import Chunks
import EventLog
import Runtime

/// The queue of stripes that a file or a snapshot has released. Unless another file or snapshot refers to a
/// stripe, its chunks are removed after the next sync. Until then, a power failure may bring back older
/// events that refer to the chunks.
final class GarbageQueue: Sendable {
  private let entries = LockedValue<[StoredStripe]>([])

  let hold = Hold()
  /// Held while stripes are read for the backup. Unlike `hold`, it only delays the next removal, and so fails no write that needs
  /// the space.
  let reading = AsyncMutex()

  var isHeld: Bool { hold.isHeld }

  func add(_ stripes: [StoredStripe]) {
    if !stripes.isEmpty { entries.withLock { $0 += stripes } }
  }

  var count: Int { entries.withLock { $0.count } }

  /// Returns the last location of this version of a stripe.
  func find(_ stripe: StoredStripe) -> StoredStripe? {
    entries.withLock { $0 }.last {
      ($0.fileID, $0.index, $0.version) == (stripe.fileID, stripe.index, stripe.version)
    }
  }

  /// Empties the queue and returns its stripes. Returns nothing while `hold` is held.
  func takeAll() -> [StoredStripe] {
    entries.withLock { entries in
      if isHeld { return [] }
      defer { entries = [] }
      return entries
    }
  }
}
