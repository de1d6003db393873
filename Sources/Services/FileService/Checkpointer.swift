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
/// Chunks are durable before their event, so a power failure only loses the end of the log. That end may have replaced stripes, whose
/// chunks are therefore kept until the log and its copies are synced.
final class Checkpointer: Sendable {
  private struct State {
    var syncedOffset: Int64 = 0
    /// The numbers of the last sync that has begun, and of the last that has succeeded.
    var begun = 0
    var succeeded = 0
  }

  private let namespace: DomainService<NamespaceDomain>
  private let chunks: ChunkStore
  private let logCopies: LogCopies?
  private let garbage: GarbageQueue
  private let logger: Logger
  private let state = LockedValue(State())
  /// Held during a sync. The callers that wait share the next one.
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

  /// The events before this offset are durable in the log and its copies.
  var syncedOffset: Int64 { state.withLock { $0.syncedOffset } }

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
    await chunks.sync()
    state.withLock { ($0.succeeded, $0.syncedOffset) = ($0.begun, end) }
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
    if entries.isEmpty && syncedOffset >= end {
      // A file whose commit keeps failing may have stripes that wait for a sync.
      await chunks.sync()
      // The copies may still lack a change of the cluster.
      await logCopies?.flush()
      return
    }
    let unheld: [StoredStripe]
    do {
      // This comes first, so that the sync covers the event by which the last holder of a stripe has given it up.
      unheld = try await self.unheld(entries)
      try await sync()
    } catch {
      if !Task.isCancelled {
        logger.error("syncing the disks failed", ["cause": .describing(error)])
      }
      return garbage.add(entries)
    }
    await logCopies?.ends.record(end)
    await chunks.remove(unheld)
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
