import Disk
import Runtime

extension EventLog {
  /// Deletes the records of a partition before an offset, regardless of its topic's retention and of
  /// consumers that have not read them. They are unreadable once this returns, also after a crash; their space is freed in the background,
  /// segment by segment.
  ///
  /// - Parameter offset: at most the end; nil for all durable records.
  /// - Returns: the first offset that is left.
  @discardableResult
  public func deleteRecords(
    in id: PartitionID, before offset: LogOffset? = nil
  ) async throws(LogError) -> LogOffset {
    // The lock keeps the topic from being deleted meanwhile.
    let (partition, start) = try await withLock { () throws(LogError) in
      let partition = try self.partition(id)
      guard self.acceptsAppends else { throw .notLeader }
      await partition.replacing.lock()
      defer { partition.replacing.unlock() }
      let start = try await self.shared.pool.perform { () throws(LogError) in
        try partition.table.deleteRecords(before: offset)
      }
      return (partition, start)
    }
    if !id.topic.isJournal { shared.committing.withLock { $0.count += 1 } }
    shared.scheduler.submitLong {
      _ = self.retain(partition, force: false)
    } orElse: {
      // The log is closing. Retention runs again when it is open.
    }
    // The followers store the new start before they echo the barrier.
    shared.replica?.noteProgress(of: id)
    try await passBarrier()
    return start
  }
}

extension SegmentTable {
  /// Moves the log start durably. An offset before the current log start changes nothing.
  ///
  /// - Returns: the log start.
  func deleteRecords(before offset: LogOffset?) throws(LogError) -> LogOffset {
    let extent = extent(.durable)
    let start = offset ?? extent.end
    if start > extent.end {
      throw .offsetOutOfRange(directory.partition, requested: start, first: extent.first, end: extent.end)
    }
    if start <= extent.first { return extent.first }
    if recordTrackedLogStart(start.value) { return start }
    do throws(FileError) { try LogStart.replace(with: start.value, in: directory) } catch {
      throw .file(error)
    }
    recordLogStart(start.value)
    return start
  }
}
