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
  /// A recovery needs the baseline on the disks, once the copies there lose the events.
  public func release(before offset: LogOffset) async throws { try await requireDurable() }
}
