import Chunks
import Core
import Database
import Disk
import FileInterface
import Log
import Namespace
import Observability
import Projections
import Runtime

/// Makes committed changes survive a power failure, and removes the chunks that they have replaced.
///
/// The log and the disks reach stable storage apart, so the log may have events whose chunks were lost. A sync closes that gap
/// in these steps: it syncs the log, appends its events to the `LogCopies`, syncs the disks, and records that in a
/// `ChunksSynced`. The next start may undo only what follows the last such record (see `RollbackPlan`), so replaced chunks are
/// kept until the record is durable.
///
/// Once the disks have lost unsynced content, no sync succeeds in this run. Its record would pass the torn writes off as synced,
/// and the next start would not undo them.
final class Checkpointer: Sendable {
  private struct State {
    /// The offset in the last record.
    var verified: Int64 = 0
    /// The first offset of this run.
    var start: Int64 = 0
    /// The numbers of the last sync that has begun, and of the last that has succeeded.
    var begun = 0
    var succeeded = 0
    /// A sync needs no new record unless there are events from this offset on.
    var recorded: Int64 = 0
    var hasUndecidedWrites = false
    var hasLoggedLoss = false
    var uncheckedStripes: [StripeID] = []
    /// The files whose former content a power failure would bring back, with `begun` at their last write.
    var overwritten: [InodeNumber: Int] = [:]
    /// The files that a rollback could put back into another directory, with `begun` at their last move or link.
    var moved: [InodeNumber: Int] = [:]
    var earlierLeaks: Range<Int64>?
    /// The ends of the log at the last checkpoints, the oldest first.
    var recentEnds: [Int64] = [0]

    var hasUnverifiedWrites: Bool { hasUndecidedWrites || !uncheckedStripes.isEmpty }
  }

  /// Garbage is queued after its event and removed after the next record, and only a later sync makes the removal durable.
  private static let checkpointsUntilRemoved = 4

  private let namespace: DomainService<NamespaceDomain>
  private let chunks: ChunkStore
  private let logCopies: LogCopies?
  private let garbage: GarbageQueue
  private let logger: Logger
  private let state = LockedValue(State())
  /// Held during a sync, so that the copies get its record before any later write. The callers that wait share the next one.
  private let syncing = AsyncMutex()
  private let running = AsyncMutex()

  init(
    namespace: DomainService<NamespaceDomain>, chunks: ChunkStore, logCopies: LogCopies?,
    garbage: GarbageQueue, logger: Logger
  ) {
    self.namespace = namespace
    self.chunks = chunks
    self.logCopies = logCopies
    self.garbage = garbage
    self.logger = logger
  }

  var end: Int64 { namespace.positions.first?.next.value ?? 0 }

  /// No start undoes the events before this offset.
  var syncedOffset: Int64 { state.withLock { $0.verified } }

  // MARK: Start and stop

  /// Records that a run begins, and returns the offset of that record.
  ///
  /// - Parameter verified: the offset in the last record.
  func recordStart(after verified: Int64) async throws(FileOperationError) -> Int64 {
    let start = end
    state.withLock { $0 = State(verified: verified, start: start, recentEnds: [start]) }
    let position = try await submit(DiskSync(offset: verified, leaksFrom: start))
    try await syncLog()
    return position.next.value - 1
  }

  /// True if writes of an earlier run may be torn, but could not be examined. The next start then examines them again.
  var hasUnverifiedWrites: Bool { state.withLock { $0.hasUnverifiedWrites } }

  /// True if it is unknown whether some of these writes can be read at all.
  var hasUndecidedWrites: Bool {
    get { state.withLock { $0.hasUndecidedWrites } }
    set { state.withLock { $0.hasUndecidedWrites = newValue } }
  }

  /// Readable stripes of an earlier run that have a chunk on a disk that is away. That chunk may be torn.
  var uncheckedStripes: [StripeID] {
    get { state.withLock { $0.uncheckedStripes } }
    set { state.withLock { $0.uncheckedStripes = newValue } }
  }

  /// True while stripes of this run or an earlier one may lack chunks of which the tables do not know.
  var hasStripesInDoubt: Bool { !uncheckedStripes.isEmpty || !chunks.doubtfulStripes.isEmpty }

  /// The events of earlier runs during which chunks may have been leaked; nil when those are collected.
  var earlierLeaks: Range<Int64>? {
    get { state.withLock { $0.earlierLeaks } }
    set { state.withLock { $0.earlierLeaks = newValue } }
  }

  /// Records that this run has leaked no chunks, unless the last checkpoint has left some.
  func recordStop() async {
    guard garbage.count == 0, earlierLeaks == nil, !chunks.isInCluster else { return }
    do {
      _ = try await submit(DiskSync(offset: state.withLock { $0.verified }))
    } catch {
      logger.warning("recording the stop failed", ["cause": .error(error)])
    }
  }

  // MARK: Syncs

  /// True if more disks may have lost unsynced chunks of a stripe than it has parity.
  var hasLostWrites: Bool { chunks.syncFailures > 0 }

  static let lossAdvice =
    "mount the failed disks again and restart the node, which undoes the writes that are torn"

  /// Makes everything that was committed survive a power failure.
  func sync() async throws(FileOperationError) {
    let running = state.withLock { $0.begun }
    await syncing.lock()
    defer { syncing.unlock() }
    if state.withLock({ $0.succeeded > running }) { return }
    state.withLock { $0.begun += 1 }
    let end = end
    try await syncLog()
    await logCopies?.append()
    try await syncChunks()
    try await record(syncedUpTo: end)
    state.withLock { state in
      state.succeeded = state.begun
      state.overwritten = state.overwritten.filter { $0.value == state.begun }
      state.moved = state.moved.filter { $0.value == state.begun }
    }
  }

  /// Syncs and records that even if nothing has changed, so that the last record can be deleted.
  func repeatRecord() async throws(FileOperationError) {
    state.withLock { $0.recorded = 0 }
    try await sync()
  }

  /// Call it after the commit of a write that has replaced or removed stripes.
  func noteOverwrite(of inode: InodeNumber) { state.withLock { $0.overwritten[inode] = $0.begun } }

  var hasOverwrites: Bool { state.withLock { !$0.overwritten.isEmpty } }

  /// Makes sure that no rollback brings back content that was removed from a file.
  func syncOverwrites(of inode: InodeNumber) async throws(FileOperationError) {
    if state.withLock({ $0.overwritten[inode] != nil }) { try await sync() }
  }

  /// Call it after a file has got a name in another directory.
  func noteMove(of inode: InodeNumber) { state.withLock { $0.moved[inode] = $0.begun } }

  func syncMoves(of inode: InodeNumber) async throws(FileOperationError) {
    if state.withLock({ $0.moved[inode] != nil }) { try await sync() }
  }

  private func syncChunks() async throws(FileOperationError) {
    var cause = "a sync has failed"
    do { try await chunks.sync() } catch { cause = "\(error)" }
    // The failure may also have been reported to a repair that has shared the sync.
    guard hasLostWrites else { return }
    if !state.withLock({ exchange(&$0.hasLoggedLoss, with: true) }) {
      logger.error(
        "disks have lost unsynced writes",
        ["cause": .string(cause), "effect": "files are read-only", "hint": .string(Self.lossAdvice)])
    }
    throw FileOperationError(.inputOutput, "disks have lost unsynced writes: \(Self.lossAdvice)")
  }

  func syncLog() async throws(FileOperationError) {
    do { try await namespace.sync() } catch {
      await logCopies?.markFailure()
      throw FileOperationError(EngineError.log(error).isOutOfSpace ? .noSpace : .inputOutput, "\(error)")
    }
  }

  /// Syncs if anything has changed, and removes the chunks that a power failure can no longer bring back.
  func run() async {
    await running.lock()
    defer { running.unlock() }
    let (entries, end) = (garbage.takeAll(), end)
    if entries.isEmpty && !chunks.hasUnsyncedChunks && state.withLock({ $0.recorded >= end }) {
      // The copies may still lack the last record, or a change of the cluster.
      await logCopies?.flush()
      return
    }
    let unheld: [StoredStripe]
    do {
      // This comes first, so that the sync covers the event by which the last holder of a stripe has given it up.
      unheld = try await self.unheld(entries)
      try await sync()
      try await syncLog()
    } catch {
      if !Task.isCancelled && !hasLostWrites {
        logger.error("syncing the disks failed", ["cause": .describing(error)])
      }
      return garbage.add(entries)
    }
    await logCopies?.ends.record(end)
    await chunks.remove(unheld)
    // A crash would leak the chunks that a backup keeps, so the next start has to look that far back.
    if garbage.isHeld { return }
    state.withLock { $0.recentEnds = ($0.recentEnds + [end]).suffix(Self.checkpointsUntilRemoved) }
  }

  /// Leaves out the stripes that a copy or a snapshot still has. The last of these queues them again.
  private func unheld(_ stripes: [StoredStripe]) async throws(FileOperationError) -> [StoredStripe] {
    if stripes.isEmpty { return [] }
    do {
      return try await namespace.read(isBrief: false, acceptsOutdated: true) { tables throws(DatabaseError) in
        var unheld: [StoredStripe] = []
        for stripe in stripes
        where try await NamespaceQueries(tables).holder(
          of: stripe.fileID, index: stripe.index, version: stripe.version) == nil
        {
          unheld.append(stripe)
        }
        return unheld
      }
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }

  private func record(syncedUpTo end: Int64) async throws(FileOperationError) {
    let known = state.withLock { $0 }
    if known.recorded >= end { return }
    // In a cluster chunks are durable before their events, so no start looks for the record.
    if chunks.isInCluster { return state.withLock { $0.recorded = end } }
    var record = DiskSync(offset: end, leaksFrom: known.earlierLeaks?.lowerBound ?? known.recentEnds[0])
    if known.hasUndecidedWrites {
      // Content may be lost, so the next start examines all that was written since, and undoes what is torn.
      (record.offset, record.kept) = (known.verified, known.start..<max(known.start, end))
    } else if hasStripesInDoubt || chunks.hasUnsyncedChunks {
      // All content is durable, and a disk that has failed or stalled costs only redundancy. The next start restores that.
      (record.offset, record.kept) = (known.verified, 0..<end)
    }
    let (verified, next) = (record.offset, try await submit(record).next.value)
    // If nothing lies between the synced events and their record, any write that a power failure can tear follows the record
    // in the log. Then the record is durable whenever it matters, and `fsync` need not wait for the log a second time.
    if next != end + 1 || verified != end { try await syncLog() }
    // The record itself needs no other, or an idle node would never stop writing them.
    let recorded = next == end + 1 ? next : end
    state.withLock { ($0.verified, $0.recorded) = (verified, recorded) }
  }

  private func submit(_ record: DiskSync) async throws(FileOperationError) -> ConsistencyToken {
    do throws(CommandError<FileOperationError>) {
      return try await namespace.submit(.recordSync(record)).position
    } catch {
      throw FileOperationError(error)
    }
  }
}

extension FileOperationError {
  init(_ error: CommandError<FileOperationError>) {
    switch error {
    case .refused(let refusal): self = refusal
    case .unavailable(let cause, _) where cause.isOutOfSpace: self.init(.noSpace, "\(error)")
    default: self.init(.inputOutput, "\(error)")
    }
  }
}
