import Chunks
public import Log
public import Projections

extension FileService: HistoryDependent {
  /// The start after a crash reads the events since the last sync, and a recovery needs the baseline on the disks. A cluster has
  /// neither.
  public func release(before offset: LogOffset) async throws {
    if chunks.isInCluster { return }
    if checkpointer.syncedOffset < offset.value && !checkpointer.hasUnverifiedWrites
      && !checkpointer.hasStripesInDoubt
    {
      try await checkpointer.repeatRecord()
    }
    guard checkpointer.syncedOffset >= offset.value else {
      throw HistoryObstacle("the next start has to examine writes that may be torn; see `varve files status`")
    }
    if let leaks = checkpointer.earlierLeaks, leaks.lowerBound < offset.value {
      throw HistoryObstacle("the chunks that a crash has leaked are still being collected")
    }
    try await checkpointer.syncLog()
    try await logCopies?.release(before: offset)
  }
}

extension LogCopies: HistoryDependent {
  /// Without the events, a disk that returns could not show that it has seen others. And a recovery needs the baseline on the disks.
  public func release(before offset: LogOffset) async throws {
    if let divergence { throw HistoryObstacle(divergence) }
    if case let disks = unconfirmedDisks, !disks.isEmpty {
      throw HistoryObstacle(
        "the disks \(disks.joined(separator: ", ")) have not confirmed the log since the start")
    }
    try await requireDurable()
  }
}
