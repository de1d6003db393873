import Chunks
public import EventLog
import Namespace
public import Projections

extension FileService: HistoryDependent {
  /// Prepares the deletion of events before `offset`. The recovery of a single node needs the baseline on the
  /// disks.
  public func release(before offset: LogOffset) async throws {
    if chunks.isInCluster { return }
    // A start compares the log with its copies by their events, so one event has to remain.
    if checkpointer.end <= offset.value { _ = try await submit(.skipNumbers(count: 1, next: 0)) }
    try await checkpointer.sync(erases: true)
    // The copies of the journal apply only to a log that still has their checkpoint.
    guard chunks.failedStripes.isEmpty else {
      throw HistoryObstacle("small files wait in the journal for disks")
    }
    try await logCopies?.release(before: offset)
  }
}

extension LogCopies: HistoryDependent {
  /// Throws unless the events before `offset` may be deleted. Without these events, a returning disk could
  /// not show that it has seen different events. A recovery also needs the baseline on the disks.
  public func release(before offset: LogOffset) async throws {
    if let divergence { throw HistoryObstacle(divergence) }
    if case let disks = unconfirmedDisks, !disks.isEmpty {
      throw HistoryObstacle(
        "the disks \(disks.joined(separator: ", ")) have not confirmed the log since the start")
    }
    try await requireDurable()
  }
}
