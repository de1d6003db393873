import Core
import Disk
import Observability
import Runtime

/// The end of a transaction whose marker is written. It takes effect for readers when the marker is committed.
struct TransactionEnd: Hashable {
  /// The offset of the transaction's first record.
  let first: Int64
  let marker: Int64
  /// The aborted transaction; nil if the marker commits the transaction.
  let aborted: AbortedTransaction?
}

/// The steps of a writer whose partition is replicated.
///
/// Only committed records are sealed. A truncation therefore concerns the active segment only, and retention, compaction and the
/// side files never see a record that may be taken back.
extension PartitionWriter {
  // MARK: On the leader

  /// Takes the queued appends if the active segment can hold them, after rolling it if necessary. Returns nil while that roll
  /// waits for the followers; the next commit wakes the writer.
  func takeUnlessRollWaits() throws(FileError) -> AppendQueue.PendingBatch? {
    while let segment {
      let bytes = segment.bytes
      let base = segment.base
      let pending = queue.withLock { queue -> AppendQueue.PendingBatch? in
        let fits = canHold(bytes: queue.arena.usedBytes, upTo: queue.nextOffset, after: bytes, base: base)
        return fits || queue.arena.isEmpty ? queue.take(&spare) : nil
      }
      if pending != nil { return pending }
      guard try rollIfCommitted() else { return nil }
    }
    return nil
  }

  private func canHold(bytes: Int, upTo end: Int64, after used: Int, base: Int64) -> Bool {
    used == 0 || used + bytes <= settings.segmentBytes && end - 1 - base <= IndexBuilder.relativeOffsetMaximum
  }

  /// Rolls the active segment. Returns false instead if the segment has records that are not committed.
  @discardableResult
  func rollIfCommitted() throws(FileError) -> Bool {
    if isReplicated { try sync() }
    guard commitLimit >= writtenEnd else { return false }
    try roll(to: writtenEnd)
    return true
  }

  private func store(_ epochs: LeaderEpochCheckpoint) throws(FileError) {
    if epochs == table.progress.epochs { return }
    try shared.epochs.store([partition: epochs])
    table.record(epochs)
  }

  /// Fails the callers that wait for the sync or for the followers. The followers may have the records, so
  /// the outcome is unknown.
  func failUncommitted(with error: LogError) {
    copy.take()?.completion(error)
    for waiter in exchange(&uncommittedWaiters, with: []) {
      waiter.completion.resume(returning: .failed(error))
    }
  }

  // MARK: Healing

  func perform(_ step: HealingStep) {
    do throws(FileError) {
      switch step {
      case .seal: try rollOnceCommitted()
      case .stop(let damage):
        try sync()
        stop(with: .damaged(damage))
      case .reopen(let committed):
        // A leader compares the partition with the other nodes before it appends again, which takes a new epoch.
        if isReplicated { queue.withLock { $0.leaderEpoch = nil } }
        try CleanShutdown.remove(directory)
        if table.failure == nil { try HighWatermark.publish(max(committed, highWatermark), directory) }
        reopen()
      }
    } catch {
      fail(error)
    }
  }

  // MARK: On a follower

  func perform(_ operation: ReplicaOperation, _ completion: @escaping ReplicaCompletion) {
    do throws(FileError) {
      switch operation {
      case _ where segment == nil: break
      case .append(let update, let headers):
        try append(update, headers)
        copy = (update.deletedBefore, completion)
        requestSync()
        if !awaitsSync { completeSync(after: nil) }
        return
      case .truncate(let offset):
        try sync()
        try replaceFiles(cutAt: offset, committed: highWatermark)
      case .reset(let reset):
        try reset.store(in: directory)
        try replaceFiles(cutAt: nil, committed: 0)
      }
    } catch {
      fail(error)
    }
    if segment != nil { return completion(nil) }
    completion(queue.withLock { if case .refusing(let error) = $0.status { error } else { LogError.closed } })
  }

  private func replaceFiles(cutAt: Int64?, committed: Int64) throws(FileError) {
    segment = nil
    durableEndFile = nil
    do throws(LogError) {
      try recover(cutAt: cutAt, committed: committed)
    } catch .file(let cause) {
      throw cause
    } catch {
      queue.withLock { $0.status = .refusing(error) }
    }
  }

  private func append(_ update: PartitionUpdate, _ headers: ContiguousArray<RecordBatchHeader>)
    throws(FileError)
  {
    commitLimit = max(commitLimit, update.highWatermark, update.segmentBase ?? 0)
    // The partition may have gaps of its own, from a repair or from an earlier leader.
    try update.gaps?.union(try KnownGaps.load(directory).gaps.ranges).store(in: directory)
    if let epochs = update.epochs { try store(epochs) }
    if let base = update.segmentBase, let segment, base > segment.base {
      try roll(to: base)
    } else if let last = headers.last, let segment,
      !canHold(bytes: update.batches.count, upTo: last.nextOffset, after: segment.bytes, base: segment.base)
    {
      // Compaction has merged the leader's segments, or its settings have changed.
      try rollIfCommitted()
    }
    if !headers.isEmpty {
      try announceGaps(before: headers)
      try prepareToWrite()
      try update.batches.withReadableBytes { bytes throws(FileError) in
        try write(
          headers[...], bytes, preallocating: update.highWatermark < headers[headers.count - 1].nextOffset)
      }
      recordWritten(end: headers[headers.count - 1].nextOffset)
    }
    queue.withLock { $0.noteCopied(headers, nextOffset: writtenEnd) }
  }

  /// Applies the leader's deletion of records. This follows the sync of the append, since only committed
  /// records are deleted.
  func deleteRecordsOfCopy() throws(FileError) {
    let deletedBefore = min(copy?.deletedBefore ?? 0, highWatermark)
    guard deletedBefore > 0, deletedBefore > table.progress.deletedBefore else { return }
    publishRecords()
    try LogStart.replace(with: deletedBefore, in: directory)
    table.recordLogStart(deletedBefore)
  }

  /// Records in the manifest that the batches have gaps from compaction. Recovery treats a gap as damage
  /// unless a repair or a compaction explains it.
  private func announceGaps(before headers: ContiguousArray<RecordBatchHeader>) throws(FileError) {
    let gaps = zip([writtenEnd] + headers.map(\.nextOffset), headers).filter { $0 != $1.baseOffset }
    guard let last = gaps.last?.1 else { return }
    let accepted = try KnownGaps.load(directory).gaps
    if gaps.allSatisfy({ accepted.allow(LogOffset($1.baseOffset), after: LogOffset($0)) }) { return }
    try table.announceCompaction(before: last.nextOffset)
  }
}
