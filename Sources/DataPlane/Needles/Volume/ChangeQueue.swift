import Core
import Disk
import Runtime

/// A change of a volume.
enum Change {
  case write(Needle, isDurable: Bool, checksCookie: Bool)
  /// Stores an encoded record under an ID that may differ from the record's own.
  case writeRecord(ByteBuffer, id: NeedleID, size: Int32)
  /// Cookie and checksum are stored in the tombstone.
  case delete(NeedleID, cookie: NeedleCookie, checksum: UInt32, isDurable: Bool)
  /// Runs without concurrent changes. An error as argument means that the work must not be done.
  case exclusive((NeedleError?) -> Void)

  /// True when the caller waits until the change would survive a power failure.
  var isDurable: Bool {
    switch self {
    case .write(_, let isDurable, _), .delete(_, _, _, let isDurable): isDurable
    case .writeRecord, .exclusive: false
    }
  }

  /// Counts towards the length of a batch.
  var bytes: Int {
    switch self {
    case .write(let needle, _, _): needle.data.count
    case .writeRecord(let record, id: _, size: _): record.count
    case .delete, .exclusive: 0
    }
  }
}

enum ChangeOutcome {
  case written(size: Int32)
  case unchanged(size: Int32)
  case deleted(size: Int32)
}

/// A change and the caller that waits for it.
struct PendingChange {
  let change: Change
  let waiter: Waiter<Result<ChangeOutcome, NeedleError>>?
}

/// The changes that wait for a volume, in order of arrival. One thread at a time drains the queue, so changes
/// need no lock of their own.
final class ChangeQueue: Sendable {
  private struct State: ~Copyable {
    var waiting: ContiguousArray<PendingChange> = []
    var isDraining = false
  }

  private let state = LockedValue(State())

  /// False between the end of one drain and the next change.
  var isDraining: Bool { state.withLock { $0.isDraining } }

  enum EnqueueResult {
    /// A thread is draining the queue.
    case queued
    /// The caller has to start a thread that drains the queue.
    case queuedFirst
    /// The queue is full.
    case refused(waiting: Int)
  }

  func add(_ change: PendingChange) -> EnqueueResult {
    state.withLock { state in
      if change.waiter != nil, state.waiting.count >= VolumeLimits.waitingMaximum {
        return .refused(waiting: state.waiting.count)
      }
      state.waiting.append(change)
      if state.isDraining { return .queued }
      state.isDraining = true
      return .queuedFirst
    }
  }

  /// Swaps all queued changes for an empty array. Returns false when there are none, and the draining ends.
  func dequeueAll(into changes: inout ContiguousArray<PendingChange>) -> Bool {
    state.withLock { state in
      if state.waiting.isEmpty {
        state.isDraining = false
        return false
      }
      swap(&state.waiting, &changes)
      return true
    }
  }
}

/// Processes a volume's queued changes in batches, whose buffers it reuses. One thread at a time uses it.
final class ChangeWriter {
  private var changes: ContiguousArray<PendingChange> = []
  private var scratch = BatchScratch()

  /// Dequeues all changes, unless earlier ones are still to be processed. Returns false when there is nothing
  /// to do.
  func dequeue(from volume: NeedleVolume) -> Bool {
    !changes.isEmpty || volume.changes.dequeueAll(into: &changes)
  }

  /// True when the dequeued changes only write a few needles to the page cache: none has to be durable or
  /// needs a read from the disk.
  func canRunInline(for volume: NeedleVolume) -> Bool {
    guard volume.parts.mapKind == .memory else { return false }
    var bytes = 0
    for pending in changes {
      switch pending.change {
      // A needle is compared with the one that it replaces.
      case .write(let needle, let isDurable, _): if isDurable || volume.hasRow(of: needle.id) { return false }
      case .delete(_, _, _, let isDurable): if isDurable { return false }
      case .writeRecord, .exclusive: return false
      }
      bytes += pending.change.bytes
      if bytes > VolumeLimits.inlineBytesMaximum { return false }
    }
    return true
  }

  /// Fails the dequeued changes.
  func fail(_ error: NeedleError) {
    for pending in changes { pending.fail(error) }
    changes.removeAll(keepingCapacity: true)
  }

  /// Processes the dequeued changes.
  func process(for volume: NeedleVolume) {
    var index = 0
    while index < changes.count {
      if case .exclusive(let work) = changes[index].change {
        work(nil)
        index += 1
        continue
      }
      // Moved, not shared: shared buffers would be copied on the first write.
      var moved = BatchScratch()
      swap(&moved, &scratch)
      var batch = ChangeBatch(volume, moved)
      moved = BatchScratch()
      while index < changes.count, batch.accepts(changes[index].change) {
        batch.add(changes[index])
        index += 1
      }
      scratch = batch.finish()
      volume.compactMapIfFull()
    }
    changes.removeAll(keepingCapacity: true)
  }
}

/// Buffers that successive batches reuse.
struct BatchScratch {
  var records = ByteBuffer()
  var rows = ByteBuffer()
  var planned: ContiguousArray<PlannedChange> = []
  var results: ContiguousArray<ChangeResult> = []
}

/// A change within a batch.
struct PlannedChange {
  /// The new row of the index; nil when stored data only has to become durable.
  let row: IndexEntry?
  let outcome: ChangeOutcome
  let waiter: Waiter<Result<ChangeOutcome, NeedleError>>?
}

/// The result of a change, for the caller that waits for it.
struct ChangeResult {
  let waiter: Waiter<Result<ChangeOutcome, NeedleError>>?
  let outcome: Result<ChangeOutcome, NeedleError>
}
