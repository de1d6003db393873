import Core
import Disk
import Observability
import Runtime

/// The writer of one partition: takes batches from the append queue, writes and syncs them, publishes the
/// high watermark and acknowledges the callers.
///
/// Group commit: one write and one sync serve all appends that arrived during the previous write and sync.
/// One thread at a time uses this object: first the thread that opens the partition, then the writer thread.
///
/// A record is written, then synced, then committed, and then published to callers and readers. `WriterThread` takes all partitions of a
/// round through each of these steps together. Outside a cluster, a synced record is committed at once.
final class PartitionWriter {
  let partition: PartitionID
  private let topicID: UUID
  let directory: SegmentDirectory
  let queue: LockedValue<AppendQueue>
  let table: SegmentTable
  let shared: EventLogDependencies
  private let metrics: PartitionMetrics
  private let preallocator: SegmentPreallocator
  /// The moving average of the size of a write.
  private var averageWriteBytes = 0

  var segment: SegmentWriter?
  var durableEndFile: HighWatermark?
  private var producers: ProducerTable
  var spare = BatchArena(capacity: BatchArena.idleCapacity)
  private var compressor = BatchCompressor()
  var settings: TopicSettings
  /// True if the marker of a clean shutdown exists.
  var hasMarker: Bool
  private(set) var writtenEnd: Int64
  private var syncedEnd: Int64 {
    didSet { if syncedEnd != oldValue { shared.replica?.note(end: syncedEnd, of: partition) } }
  }
  private(set) var highWatermark: Int64
  let isReplicated: Bool
  /// The offset up to which the other nodes allow commits; unlimited outside a cluster.
  var commitLimit: Int64
  /// Callers whose records are written, and wait for the sync or for the other nodes.
  var uncommittedWaiters: ContiguousArray<DurableWaiter> = []
  private var uncommittedEnds: [TransactionEnd]
  /// A follower's append of copied batches, which completes at the end of this round.
  var copy: (deletedBefore: Int64, completion: ReplicaCompletion)?
  /// True from a write that has to be durable until the end of its round.
  private(set) var awaitsSync = false
  /// True if the round has enough partitions for the write-ahead log.
  private var isRoundWide = false
  /// The changes that `publish` has not announced yet.
  private var hasWritten = false
  private var hasCommitted = false
  /// The time at which queued records are written, although no caller waits.
  private var writeDue: MonotonicInstant?
  private var unsyncedBytes = 0
  private var unsyncedSince: MonotonicInstant?
  private var lastSync = Duration.zero
  private var delay = GroupCommitDelay()
  /// Time of the active segment's first write, in milliseconds since 1970.
  private var segmentSince: Int64?
  /// True if nothing was written since the last maintenance.
  private var isIdle = true
  /// True while the queue is held back, until the active segment is committed and can be sealed.
  private var isRollDue = false

  init(
    _ recovered: RecoveredPartition, directory: SegmentDirectory, topicID: UUID, settings: TopicSettings,
    queue: LockedValue<AppendQueue>, table: SegmentTable, shared: EventLogDependencies,
    metrics: PartitionMetrics,
    preallocator: SegmentPreallocator
  ) {
    partition = directory.partition
    self.topicID = topicID
    self.directory = directory
    self.settings = shared.writerSettings(settings)
    self.queue = queue
    self.table = table
    self.shared = shared
    self.metrics = metrics
    self.preallocator = preallocator
    segment = recovered.writer
    producers = recovered.producers
    hasMarker = recovered.hasMarker
    writtenEnd = recovered.end
    syncedEnd = recovered.end
    highWatermark = recovered.highWatermark
    uncommittedEnds = recovered.uncommittedEnds
    isReplicated = shared.replica != nil
    commitLimit = isReplicated ? highWatermark : .max
    shared.replica?.note(end: syncedEnd, of: partition)
  }

  /// The time of the next round that the partition needs; nil if it can wait for a notification.
  var due: MonotonicInstant? {
    guard segment != nil, !awaitsSync else { return nil }
    guard let flush = unsyncedSince?.advanced(by: settings.flushInterval) else { return writeDue }
    return min(flush, writeDue ?? .never)
  }

  /// Performs the requests and writes the queued records, which is the first step of a round.
  ///
  /// - Parameter hasOtherWork: true if other partitions wait for the thread, or it is about to stop.
  func service(isRoundWide: Bool, hasOtherWork: () -> Bool) {
    self.isRoundWide = isRoundWide
    writeDue = nil
    let now = shared.time.monotonic
    let (readiness, requests) = queue.withLock { ($0.readiness(now: now), $0.takeWriterRequests()) }
    if let waiter = requests.retire {
      segment = nil
      durableEndFile = nil
      hasClosed = true
      shared.replica?.note(end: 0, of: partition)
      failUncommitted(with: .unknownTopic(partition.topic))
      waiter.resume()
    }
    if requests.resign { failUncommitted(with: .closed) }
    if requests.reopen { reopen() }
    requests.afterReopening?.resume()
    if let settings = requests.settings { self.settings = shared.writerSettings(settings) }
    if let (operation, completion) = requests.replica { perform(operation, completion) }
    if let (step, waiter) = requests.healing {
      if !hasClosed { perform(step) }
      waiter.resume(returning: !hasClosed)
    }
    guard segment != nil else { return }
    do throws(FileError) {
      try segment?.syncs.check()
      if requests.commit > commitLimit {
        commitLimit = requests.commit
        try commit()
        if !isRoundWide { publish() }
      }
      if requests.seal || isRollDue { try rollOnceCommitted() }
      if requests.roll {
        try rollIfOld()
        if isIdle {
          table.forgetRecentWrites()
          try syncAndCloseFiles()
        }
        isIdle = true
      }
      switch readiness {
      case .now:
        awaitReturningCallers(unless: hasOtherWork)
        try writeQueued(now)
      case .at(let due): writeDue = due
      case .nothing: break
      }
      if isFlushDue(now) { requestSync() }
    } catch {
      fail(error)
    }
  }

  private func writeQueued(_ now: MonotonicInstant) throws(FileError) {
    precondition(spare.isEmpty, "the records of the last cycle were written or dropped")
    if isRollDue { return }
    guard var pending = isReplicated ? try takeUnlessRollWaits() : queue.withLock({ $0.take(&spare) }) else {
      return
    }
    // Taking the batches has emptied the queue, so callers that wait for capacity can retry.
    for waiter in pending.capacityWaiters { waiter.waiter.resume(returning: .capacityAvailable) }
    pending.capacityWaiters.removeAll()
    var waiters = pending.durableWaiters
    // After an error, the partition must be stopped before its callers see the error.
    defer { uncommittedWaiters += waiters }
    try write(preallocating: !waiters.isEmpty)
    if waiters.isEmpty { return }
    // In a cluster, a failover may truncate a record that is only written, so no caller is notified before
    // the commit.
    if isReplicated { return requestSync() }
    if waiters.contains(where: \.waitsForSync) { return requestSync() }
    DurabilityAcknowledgements(exchange(&waiters, with: []), at: now, seconds: metrics.appendSeconds).send()
  }

  /// Delays the next batch until the callers of the last batch have appended again, unless the thread has
  /// other work.
  private func awaitReturningCallers(unless hasOtherWork: () -> Bool) {
    // A manual clock does not advance during the wait.
    if shared.time.isManual { return }
    while true {
      let (queued, isFull) = queue.withLock { ($0.waitingCount, $0.isFull) }
      if isFull || !delay.isPending(queued: queued, now: shared.time.monotonic) || hasOtherWork() { return }
      SystemThread.yield()
    }
  }

  private func acknowledgeCommitted() {
    let waiters = ContiguousArray(
      uncommittedWaiters.lazy.filter { [highWatermark] in $0.receipt.next.value <= highWatermark })
    if waiters.isEmpty { return }
    uncommittedWaiters.removeAll { $0.receipt.next.value <= highWatermark }
    let end = shared.time.monotonic
    let queued = queue.withLock { $0.waitingCount }
    delay.noteCommit(acknowledged: waiters.count, queued: queued, syncTime: lastSync, at: end)
    DurabilityAcknowledgements(waiters, at: end, seconds: metrics.appendSeconds).send()
  }

  // MARK: Writing

  /// Writes the batches in `spare`. Preallocation makes the next syncs cheaper, which matters only if callers
  /// wait.
  private func write(preallocating: Bool) throws(FileError) {
    if spare.isEmpty { return }
    try prepareToWrite()
    let sealed = compressor.seal(&spare, compression: settings.compression)
    // Recovery would take a gap or an overlap for damage, and refuse the records from there on.
    precondition(sealed.batches[0].baseOffset == writtenEnd, "the queue continues where the segment ends")
    precondition(
      zip(sealed.batches, sealed.batches.dropFirst()).allSatisfy { $0.nextOffset == $1.baseOffset },
      "queued batches have consecutive offsets")
    var from = 0
    while from < sealed.batches.count {
      let range = isReplicated ? sealed.batches.indices : try nextRun(sealed.batches, from: from)
      try write(sealed.batches[range], sealed.bytes(of: range), preallocating: preallocating)
      from = range.upperBound
    }
    let end = sealed.batches[sealed.batches.count - 1].nextOffset
    let bytes = sealed.bytes(of: sealed.batches.indices)
    recordWritten(
      end: end, keeping: shared.replica.flatMap { UncommittedWrite(bytes, at: writtenEnd..<end, $0) })
    hasWritten = true
    spare.clear()
  }

  func prepareToWrite() throws(FileError) {
    isIdle = false
    try removeMarker()
    // If file descriptors have run out, the append must fail before its records are durable.
    try openDurableEndFile()
  }

  func recordWritten(end: Int64, keeping write: UncommittedWrite? = nil) {
    writtenEnd = end
    if let segment { table.recordWritten(end: end, bytes: segment.bytes, keeping: write) }
    if unsyncedSince == nil { unsyncedSince = shared.time.monotonic }
  }

  var isAboutToRemoveMarker: Bool { hasMarker && segment != nil && queue.withLock { $0.hasBatches } }

  /// Removes the clean-shutdown marker, which must not outlive the state that it describes.
  private func removeMarker() throws(FileError) {
    if !hasMarker { return }
    try CleanShutdown.remove(directory)
    hasMarker = false
  }

  func write(
    _ headers: ArraySlice<RecordBatchHeader>, _ bytes: UnsafeRawBufferPointer, preallocating: Bool
  ) throws(FileError) {
    guard let segment else { return }
    if segmentSince == nil { segmentSince = shared.time.wall.milliseconds }
    averageWriteBytes += (bytes.count - averageWriteBytes) / 8
    let isWorthwhile =
      preallocating && averageWriteBytes < Self.preallocatedWriteBytesMaximum && !isRoundWide
      && !prefersWriteAhead
    let preallocationBytes = isWorthwhile ? preallocationBytes(segment, adding: bytes.count) : 0
    let start = segment.bytes
    do throws(FileError) {
      try segment.write(headers, bytes, preallocationBytes: preallocationBytes)
    } catch {
      // Reopening drops records that are not durable. The earlier records are intact, and their callers may
      // have been acknowledged.
      if error.isOutOfResources { try sync() }
      throw error
    }
    unsyncedBytes += bytes.count
    var position = 0
    if let first = headers.first { noteBoundary(first.baseOffset, at: start, in: segment) }
    for header in headers {
      if header.attributes.isControl {
        let batch = UnsafeRawBufferPointer(rebasing: bytes[position..<position + header.totalBytes])
        if let end = producers.transactionEnd(at: header, batch) { uncommittedEnds.append(end) }
      }
      position += header.totalBytes
      noteBoundary(header.nextOffset, at: start + position, in: segment)
      producers.note(header)
      metrics.recordsIn.increment(by: UInt64(header.recordCount))
      metrics.batchBytes.observe(UInt64(header.totalBytes))
    }
    metrics.bytesIn.increment(by: UInt64(bytes.count))
    if settings.preallocation == .segment && segment.bytes > settings.segmentBytes / Self.preallocationDivisor
    {
      preallocator.prepare(bytes: settings.segmentBytes, in: directory)
    }
  }

  private func noteBoundary(_ offset: Int64, at position: Int, in segment: SegmentWriter) {
    if let last = segment.lastBoundary, position - last < RecentWrites.intervalBytes { return }
    segment.lastBoundary = position
    table.record(
      RecentWrites.Boundary(
        offset: offset, segment: segment.base, position: position, time: shared.time.monotonic))
  }

  // MARK: Syncing

  func requestSync() {
    if segment?.unsynced.isEmpty == false { awaitsSync = true }
  }

  private var segmentID: SegmentID? {
    segment.map { SegmentID(partition: partition, topicID: topicID, base: $0.base) }
  }

  /// True if the write-ahead log pays off even in a round with few partitions: the writes are small, and a
  /// checkpoint will sync the segment anyway.
  var prefersWriteAhead: Bool {
    averageWriteBytes < 4 * Self.blockBytes && segmentID.map(shared.writeAhead.hasEntries) == true
  }

  /// The unsynced bytes as an entry of the write-ahead log; nil if there are none, or too many.
  var writeAheadEntry: (entry: WriteAheadEntry, segment: SegmentWriter)? {
    guard let segment, let segmentID, partition.topic != .metadata,
      1..<WriteAheadEntry.contentBytesMaximum ~= segment.unsynced.count
    else {
      return nil
    }
    return (
      WriteAheadEntry(segment: segmentID, range: segment.unsynced, highWatermark: highWatermark), segment
    )
  }

  /// Commits the records of the round, which is its second step.
  ///
  /// - Parameter writeAheadTime: the time that the write-ahead log has taken to sync the records; nil to sync the segment.
  func completeSync(after writeAheadTime: Duration?) {
    awaitsSync = false
    guard let segment else { return }
    do throws(FileError) {
      // A round with many partitions may have closed the file since `prepareToWrite`.
      try openDurableEndFile()
      if let writeAheadTime {
        segment.recordDurable()
        noteSync(taking: writeAheadTime)
      }
      try syncAndCommit()
      try deleteRecordsOfCopy()
      if writeAheadTime != nil { try segment.startWriteBack() }
    } catch {
      fail(error)
    }
  }

  /// Takes the written records through all remaining steps, without waiting for the round.
  func sync() throws(FileError) {
    try syncAndCommit()
    publishRecords()
  }

  private func syncAndCommit() throws(FileError) {
    guard let segment else { return }
    if !segment.unsynced.isEmpty {
      let before = shared.time.monotonic
      try segment.sync()
      noteSync(taking: shared.time.monotonic.since(before))
      shared.replica?.noteSync(taking: lastSync)
    }
    try recordSynced()
  }

  private func noteSync(taking time: Duration) {
    lastSync = time
    metrics.syncSeconds.observe(time)
  }

  private func recordSynced() throws(FileError) {
    precondition(
      segment?.unsynced.isEmpty != false, "records are synced before the high watermark passes them")
    unsyncedBytes = 0
    unsyncedSince = nil
    syncedEnd = writtenEnd
    try commit()
  }

  /// Raises the high watermark as far as the records are synced here and on the other nodes.
  private func commit() throws(FileError) {
    let end = min(syncedEnd, commitLimit)
    if highWatermark == end { return }
    // Readers act on everything before the high watermark, and recovery may truncate everything after it.
    precondition(highWatermark < end, "the high watermark never moves back")
    if isReplicated, let base = segment?.base, (highWatermark..<end).contains(base) {
      try Fingerprints.add(segment: base, isSealed: false, to: directory)
    }
    try openDurableEndFile()
    try durableEndFile?.write(end)
    highWatermark = end
    hasCommitted = true
  }

  /// Announces progress to readers, replication and callers after each step of a round. It does no I/O.
  func publish() {
    publishRecords()
    if !awaitsSync { copy.take()?.completion(nil) }
  }

  func publishRecords() {
    // The leader sends the records while it syncs them.
    if exchange(&hasWritten, with: false) { shared.replica?.noteProgress(of: partition) }
    defer { if !uncommittedWaiters.isEmpty { acknowledgeCommitted() } }
    guard exchange(&hasCommitted, with: false) else { return }
    let end = highWatermark
    let ended = uncommittedEnds.prefix { $0.marker < end }
    uncommittedEnds.removeFirst(ended.count)
    let firstOpen = producers.firstOpenTransaction(despite: uncommittedEnds)
    let aborted = ended.compactMap(\.aborted)
    let woken = shared.committing.withLock { [table] state in
      state.count += 1
      return table.recordDurable(end: end, firstOpenTransaction: firstOpen, aborted)
    }
    // A caller that is acknowledged may read on a follower next, whose barrier must find this commit.
    shared.replica?.noteProgress(of: partition)
    EventLoop.coalescingWakeups { for notification in woken { notification.send() } }
  }

  private func isFlushDue(_ now: MonotonicInstant) -> Bool {
    if unsyncedBytes >= settings.flushBytes { return true }
    guard let unsyncedSince else { return false }
    return now.since(unsyncedSince) >= settings.flushInterval
  }

  // MARK: Open files

  /// The descriptors of a partition that is being written: the active segment and the high watermark.
  static let descriptors = 2

  var hasOpenFiles: Bool { durableEndFile != nil || segment?.isOpen == true }

  /// Closes the files. The next write opens them again.
  func closeFiles() {
    do throws(FileError) { try syncAndCloseFiles() } catch { fail(error) }
  }

  private func syncAndCloseFiles() throws(FileError) {
    // The kernel may forget a failed write-back of a closed file, so only the sync of this round may be outstanding.
    if !awaitsSync && segment?.unsynced.isEmpty == false { try sync() }
    try segment?.closeFile()
    try durableEndFile.take()?.file.close()
  }

  private func openDurableEndFile() throws(FileError) {
    if durableEndFile == nil { durableEndFile = try HighWatermark(directory) }
  }

  // MARK: Rolling

  /// Seals the active segment and begins the next one at `base`.
  func roll(to base: Int64) throws(FileError) {
    guard let old = segment else { return }
    // A segment is named after its base, so the new file would replace the old one.
    precondition(base > old.base, "a segment begins after the one before it")
    precondition(base >= writtenEnd, "a sealed segment keeps all records that were written to it")
    precondition(base <= commitLimit, "only committed records are sealed")
    try removeMarker()
    try old.close()
    segment = nil
    if isReplicated, old.index.latestTimestamp ?? -1 < 0 {
      // Records without timestamps expire by the time of their file, which the kernel has taken from this machine's clock.
      try directory.files.open(directory.log(old.base), .write).setModified(shared.time.wall)
    }
    // Outside a cluster, a write may be under way that has not reported its first batches yet.
    if !isReplicated { writtenEnd = base }
    try recordSynced()
    publishRecords()
    try table.storeAbortedTransactions(since: old.base)
    try ProducerSnapshots(directory: directory).write(producers, at: writtenEnd)
    let new = try SegmentWriter.begin(directory, base: base, preallocated: preallocator.take())
    if isReplicated { try Fingerprints.seal(old, in: directory) }
    segment = new
    segmentSince = nil
    isRollDue = false
    table.recordRoll(to: new.index, sealedBytes: old.bytes)
    // A follower skips a gap in its leader's offsets only now. Without the new segment, recovery would report
    // the records in the gap as missing.
    writtenEnd = base
    try recordSynced()
    publishRecords()
    shared.logger.debug(
      "segment rolled", ["partition": .string(partition.description), "base": .int(Int(base))])
  }

  private func rollIfOld() throws(FileError) {
    guard let segment, segment.bytes > 0 else { return }
    let since = segmentSince ?? segment.index.latestTimestamp ?? 0
    // Producers choose the timestamps, so they are only compared: a difference could overflow.
    if since <= shared.time.wall.milliseconds - settings.segmentAge.boundedMilliseconds {
      try rollOnceCommitted()
    }
  }

  func rollOnceCommitted() throws(FileError) {
    guard let segment, segment.bytes > 0 else { return }
    // A follower cannot hold back its leader. It rolls when the leader does.
    if try !rollIfCommitted() { isRollDue = queue.withLock { $0.leaderEpoch != nil } }
  }

  // MARK: Failure, reopening and closing

  /// Stops the partition: nothing is acknowledged after a failed write or sync.
  func fail(_ error: FileError) {
    if !error.isOutOfResources { shared.replica?.doubt() }
    stop(with: .stopped(partition, cause: error))
    shared.logger.error(
      "partition stopped after a write error",
      ["partition": .string(partition.description), "cause": .error(error)])
  }

  func stop(with failure: LogError) {
    // Releasing the files closes them. Errors from closing do not matter, because recovery checks the files.
    segment = nil
    durableEndFile = nil
    spare.clear()
    let pending = queue.withLock { $0.refuse(with: failure) }
    publishRecords()
    pending.fail(with: failure)
    failUncommitted(with: failure)
    shared.replica?.noteProgress(of: partition)
  }

  /// Truncates records that are not durable and accepts appends again.
  func reopen() {
    guard segment == nil, !hasClosed else { return }
    // Followers may have the records that would be truncated, and must not receive different records at those
    // offsets in this epoch.
    if isReplicated && queue.withLock({ $0.leaderEpoch != nil }) { return }
    shared.replica?.doubt()
    defer { shared.replica?.noteProgress(of: partition) }
    do throws(LogError) {
      // Outside a cluster, the appends of unsynced records have failed already. In a cluster, the leader
      // decides whether those records stay.
      try recover(cutAt: table.failure == nil && !isReplicated ? syncedEnd : nil, committed: highWatermark)
      shared.logger.info("partition reopened", ["partition": .string(partition.description)])
    } catch {
      shared.logger.warning(
        "reopening partition failed",
        ["partition": .string(partition.description), "cause": .error(error)])
    }
  }

  /// Opens the files again, and continues from the state that recovery finds.
  func recover(cutAt: Int64?, committed: Int64) throws(LogError) {
    publishRecords()
    table.recordTruncation()
    let recovered = try PartitionRecovery(
      directory: directory, settings: settings, logger: shared.logger, cutAt: cutAt,
      committed: isReplicated ? committed : nil, restoredEpoch: shared.restoredEpoch,
      epochFile: shared.epochs,
      writeAhead: shared.writeAhead, heals: shared.heals
    ).run()
    if let damage = recovered.damage {
      table.recordReopened(recovered)
      highWatermark = recovered.highWatermark
      queue.withLock { $0.status = .refusing(.damaged(damage)) }
      throw .damaged(damage)
    }
    precondition(spare.isEmpty, "the records of a failed write were dropped")
    segment = recovered.writer
    producers = recovered.producers
    hasMarker = recovered.hasMarker
    writtenEnd = recovered.end
    syncedEnd = recovered.end
    highWatermark = recovered.highWatermark
    if isReplicated { commitLimit = highWatermark }
    uncommittedEnds = recovered.uncommittedEnds
    unsyncedBytes = 0
    unsyncedSince = nil
    segmentSince = nil
    isRollDue = false
    table.recordReopened(recovered)
    queue.withLock { $0.reopen(nextOffset: recovered.end, producers: recovered.producers) }
  }

  private var hasClosed = false

  /// Writes queued records, writes the clean-shutdown marker and closes the files. The queue already refuses
  /// appends.
  func close(writesMarker: Bool) throws(LogError) {
    hasClosed = true
    do throws(FileError) {
      defer {
        durableEndFile = nil
        failUncommitted(with: .closed)
        let requests = queue.withLock { $0.takeWriterRequests() }
        requests.replica?.completion(.closed)
        requests.healing?.waiter.resume(returning: false)
      }
      guard segment != nil else { return }
      try writeQueued(shared.time.monotonic)
      try sync()
      try shared.writeAhead.release(partition)
      guard let last = segment else { return }
      segment = nil
      // Nothing has changed since the marker was written.
      if hasMarker { return }
      // The next start trusts the marker without reading the segment, and treats all records as committed.
      guard writesMarker && highWatermark == writtenEnd else { return try last.closeFile() }
      try last.close()
      try table.storeAbortedTransactions(since: last.base)
      try ProducerSnapshots(directory: directory).write(producers, at: highWatermark)
      let segments = table.segments
      let clean = CleanShutdown(
        firstOffset: table.progress.first, nextOffset: highWatermark, segments: segments.count,
        activeBase: last.base, activeBytes: last.bytes)
      try clean.write(directory)
    } catch {
      fail(error)
      throw .stopped(partition, cause: error)
    }
  }
}

// MARK: Space

/// The space in the active segment: which batches fit, and how much is preallocated.
extension PartitionWriter {
  /// Returns the range of batches, starting at `from`, that fit into the active segment. Rolls the segment if
  /// no batch fits.
  private func nextRun(
    _ batches: ContiguousArray<RecordBatchHeader>, from: Int
  ) throws(FileError) -> Range<Int> {
    guard let segment else { preconditionFailure("nothing is written to a partition that has stopped") }
    var bytes = segment.bytes
    var end = from
    while end < batches.count, bytes + batches[end].totalBytes <= settings.segmentBytes,
      batches[end].lastOffset - segment.base <= IndexBuilder.relativeOffsetMaximum
    {
      bytes += batches[end].totalBytes
      end += 1
    }
    if end > from { return from..<end }
    if segment.bytes > 0 {
      try roll(to: batches[from].baseOffset)
      return try nextRun(batches, from: from)
    }
    // A batch larger than a segment gets a segment of its own.
    return from..<(from + 1)
  }

  /// The number of bytes to preallocate: the segment's present size up to a limit, plus the rest of the last
  /// block. Small topics stay small, and busy topics rarely change the file's metadata.
  ///
  /// The callers of this round wait until the zeros are synced too, so the limit decides the tail of the latency.
  func preallocationBytes(_ segment: SegmentWriter, adding bytes: Int) -> Int {
    if settings.preallocation == .none { return 0 }
    let end = segment.bytes + bytes
    let limit = max(Self.preallocationStepBytes, Self.writesPerPreallocation * averageWriteBytes)
    let blocks = (end + min(end, limit)) / Self.blockBytes + 1
    return max(0, min(blocks * Self.blockBytes, settings.segmentBytes) - end)
  }

  /// The next segment is preallocated once the active one is a quarter full.
  private static let preallocationDivisor = 4
  /// The average write size from which preallocation stops. Preallocated bytes are written twice, which for
  /// larger writes costs more than the cheaper syncs save.
  private static let preallocatedWriteBytesMaximum = 256 << 10
  static let blockBytes = 4096
  private static let preallocationStepBytes = 256 << 10
  private static let writesPerPreallocation = 16
}
