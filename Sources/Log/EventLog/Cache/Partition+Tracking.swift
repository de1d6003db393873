import Disk
import Runtime

/// The reads of a partition on this node, which decide whether the node copies its records.
struct ReadDemand {
  /// A reader keeps the copying going for this many bytes, and for at least this time.
  private static let bytesMaximum = 1 << 20
  private static let idleTime = Duration.seconds(5)

  private var lastRead: MonotonicInstant?
  private var copiedBytes = 0

  mutating func recordRead(at now: MonotonicInstant) {
    lastRead = now
    copiedBytes = 0
  }

  mutating func recordCopy(bytes: Int) { copiedBytes += bytes }

  func exists(at now: MonotonicInstant) -> Bool {
    lastRead.map { copiedBytes <= Self.bytesMaximum || now.since($0) < Self.idleTime } ?? false
  }
}

/// A node does not copy the records of a **tracked partition**, and only learns where the partition ends. Its local segments are empty,
/// and its readers get all records from the remote store. `progress` still describes the local segments.
extension Partition {
  public var isTracked: Bool { table.trackedEnd != nil }

  /// True if this node has read the partition lately, so that copying its records is cheaper than fetching them on demand.
  public var isBeingRead: Bool { demand.withLock { $0.exists(at: shared.time.monotonic) } }

  /// Empties the local segments, and tracks the partition from the start of `reset` on. It does nothing while a backup reads the segments.
  ///
  /// - Parameter first: the partition's first offset in the remote store.
  public func beginTracking(from first: Int64, _ reset: PartitionReset) async throws(LogError) {
    if shared.maintenanceHold.isHeld { return }
    // The disk must show that it lacks records, or a stopped node would take its log for a whole one.
    let isMarked = !remoteOffsets.isEmpty && storedBytes == 0
    try await withoutMaintenance { () throws(LogError) in
      try await storeRemoteStart(notBefore: first)
      let hasBegun = shared.committing.withLock { _ in
        if !shared.maintenanceHold.isHeld { table.beginTracking() }
        return isTracked
      }
      guard hasBegun else { return }
      track(to: reset.start)
      if !isMarked { try await empty(by: reset) }
    }
  }

  /// Shows the readers of a tracked partition the records before `end`.
  public func track(to end: Int64) {
    let woken = shared.committing.withLock { [table] state in
      state.count += 1
      return table.recordTracked(end: end)
    }
    EventLoop.coalescingWakeups { for notification in woken { notification.send() } }
  }

  /// Lets the local segments go on at the start of `reset`.
  public func endTracking(_ reset: PartitionReset) async throws(LogError) {
    track(to: reset.start)
    try await withoutMaintenance { () throws(LogError) in
      try await storeRemoteStart(notBefore: 0)
      try await empty(by: reset)
      table.endTracking()
    }
  }

  private func storeRemoteStart(notBefore offset: Int64) async throws(LogError) {
    let first = max(offset, extent().first.value)
    try await onPool { [table] () throws(FileError) in try table.storeRemoteStart(first) }
  }

  private func empty(by reset: PartitionReset) async throws(LogError) {
    try await releaseWriteAhead()
    try await perform(.reset(reset))
    shared.readers.removeAll(of: table)
  }
}
