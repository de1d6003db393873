import Core
import Disk
import Observability
import Runtime
import Synchronization

/// A partition of a topic, open for appending and reading. A thread shared with other partitions writes it.
public final class Partition: Sendable {
  public let id: PartitionID
  let topicID: UUID
  /// True for a shared partition, which any node of the cluster may write, and which has no leader.
  let isShared: LockedValue<Bool>
  let demand = LockedValue(ReadDemand())

  let queue: LockedValue<AppendQueue>
  let table: SegmentTable
  let shared: EventLogDependencies
  let metrics: PartitionMetrics
  let maintenance = PartitionMaintenance()
  /// The damage that the scrubber, or any reader of a partition that heals, has found, keyed by the base offset of the
  /// segment.
  let scrubFindings = LockedValue<[Int64: LogError]>([:])
  /// Held while a truncation, a reset or healing replaces files.
  let replacing = AsyncMutex()
  /// The earliest time for the next attempt to heal.
  let nextHealing = LockedValue(MonotonicInstant(nanoseconds: 0))
  /// The positions of the connected followers, keyed by their cursors.
  let followerPositions = LockedValue<[ObjectIdentifier: Int64]>([:])
  private let preallocator: SegmentPreallocator
  /// The partition's writer. It is used by the thread that opens the partition, then by the writer thread,
  /// and after the writer thread has ended by the thread that closes the partition. Starting, notifying and
  /// joining a thread order these accesses.
  let writer: ThreadConfined<PartitionWriter>

  public enum Status: Equatable, Sendable {
    case open
    /// A write failed. The partition may be reopened.
    case stopped(LogError)
    /// The partition is corrupt or closed.
    case readOnly(LogError)

    public var error: LogError? {
      switch self {
      case .open: nil
      case .stopped(let error), .readOnly(let error): error
      }
    }
  }

  /// Opens and recovers a partition, whose directory must exist.
  ///
  /// - Parameter isRequired: false if an error stops the partition instead of being thrown.
  init(
    _ directory: SegmentDirectory, topicID: UUID, settings: TopicSettings, shared: EventLogDependencies,
    isRequired: Bool
  ) throws(LogError) {
    id = directory.partition
    self.topicID = topicID
    let isAlwaysShared = settings.partitions > 1 && shared.sharedTopics.contains(directory.partition.topic)
    isShared = LockedValue(isAlwaysShared)
    if isAlwaysShared { shared.replica?.hasSharedPartitions.withLock { $0 = true } }
    self.shared = shared
    // Only committed records of the topic list are applied.
    let committed = shared.replica?.record.withLock { directory.partition.topic.isInternal ? $0.applied : 0 }
    let recovery = PartitionRecovery(
      directory: directory, settings: settings, logger: shared.logger, committed: committed,
      restoredEpoch: shared.restoredEpoch, epochFile: shared.epochs, writeAhead: shared.writeAhead,
      heals: shared.heals,
      hasLostEntries: shared.replica?.standing.withLock { $0.mayLackRecords } ?? false)
    let recovered = isRequired ? try recovery.run() : recovery.runOrStop()
    var queue = AppendQueue(
      directory.partition, settings: settings, nextOffset: recovered.end, producers: recovered.producers,
      leaderEpoch: shared.replica == nil ? shared.restoredEpoch : nil)
    if let damage = recovered.damage { queue.status = .refusing(.damaged(damage)) }
    if let failure = recovered.failure { queue.status = .refusing(failure) }
    self.queue = LockedValue(queue)
    let damaged = CorruptionReporter(
      queue: self.queue, findings: shared.heals ? scrubFindings : nil, logger: shared.logger)
    if recovered.writer == nil { shared.replica?.doubt() }
    table = SegmentTable(
      directory, settings: settings, segments: recovered.segments, active: recovered.writer?.index,
      first: recovered.first, end: recovered.end,
      firstOpenTransaction: recovered.firstOpenTransaction, aborted: recovered.aborted,
      damage: recovered.damage, failure: recovered.failure, readerFiles: shared.readerFiles,
      highWatermark: recovered.highWatermark, history: recovered.history,
      isReplicated: shared.replica != nil, heals: shared.heals, remote: shared.remote, onDamage: damaged.note)
    metrics = shared.metrics.partitionMetrics(for: directory.partition.topic)
    preallocator = SegmentPreallocator(scheduler: shared.scheduler, time: shared.time, logger: shared.logger)
    writer = ThreadConfined(
      PartitionWriter(
        recovered, directory: directory, topicID: topicID, settings: settings, queue: self.queue,
        table: table,
        shared: shared, metrics: metrics, preallocator: preallocator))
  }

  public var directory: SegmentDirectory { table.directory }

  public var status: Status {
    queue.withLock { queue in
      switch queue.status {
      case .open: .open
      case .refusing(let error):
        if case .stopped = error { .stopped(error) } else { .readOnly(error) }
      }
    }
  }

  /// The error that has kept the partition from opening so far. The offsets of such a partition are unknown,
  /// and it cannot be read.
  public var openingFailure: LogError? { table.failure }

  public var settings: TopicSettings { queue.withLock { $0.settings } }

  // MARK: For the writer thread

  /// Schedules the partition on the writer thread.
  func wakeWriter() { shared.writer.notify(self) }

  /// Sends the writer thread a request other than an append.
  func updateWriterRequests(_ change: (inout AppendQueue.WriterRequests) -> Void) {
    queue.withLock { $0.updateWriterRequests(change) }
    wakeWriter()
  }

  /// Applies new settings from the next batch on.
  func alter(_ settings: TopicSettings) {
    queue.withLock { $0.settings = settings }
    table.note(settings)
    updateWriterRequests { $0.settings = settings }
  }

  /// Refuses new appends. Queued appends are still written.
  func beginClosing() { queue.withLock { $0.beginClosing() } }

  /// Ends the partition of a deleted topic. Pending appends fail, and nothing is written after the return, so
  /// that a new topic may use the directory's name.
  func retire() async {
    await replacing.lock()
    defer { replacing.unlock() }
    let error = LogError.unknownTopic(id.topic)
    queue.withLock { $0.refuse(with: error) }.fail(with: error)
    table.retire()
    shared.readers.removeAll(of: table)
    await suspend { (waiter: Waiter<Void>) in updateWriterRequests { $0.retire = waiter } }
  }

  /// Reopens a stopped partition, and waits until that has succeeded or failed. Only one caller at a time may
  /// use this method.
  func reopen() async {
    await suspend { (waiter: Waiter<Void>) in
      updateWriterRequests {
        $0.reopen = true
        $0.afterReopening = waiter
      }
    }
  }

  /// Closes the files. The writer thread must have stopped.
  ///
  /// - Parameter writesMarker: false leaves it to the next start to scan the active segment.
  func close(writesMarker: Bool) throws(LogError) {
    defer {
      table.close()
      shared.readers.removeAll(of: table)
    }
    try writer.value.close(writesMarker: writesMarker)
    if let preallocated = preallocator.take() {
      do throws(FileError) { try shared.files.remove(preallocated.path) } catch { throw .file(error) }
    }
  }
}

/// Makes a partition read-only when a reader finds corruption. A partition that has another copy stays open, and heals.
private struct CorruptionReporter: Sendable {
  let queue: LockedValue<AppendQueue>
  /// The partition's `scrubFindings`; nil unless the partition heals.
  let findings: LockedValue<[Int64: LogError]>?
  let logger: Logger

  func note(_ damage: Corruption) {
    if let findings, let base = SegmentFileName.parse(damage.segment.name)?.base {
      guard findings.withLock({ $0[base] == nil && $0.updateValue(.damaged(damage), forKey: base) == nil })
      else { return }
      return logger.error(
        "reader found damage", ["partition": .describing(damage.partition), "damage": .describing(damage)])
    }
    let isNew = queue.withLock { queue in
      guard case .open = queue.status else { return false }
      queue.status = .refusing(.damaged(damage))
      return true
    }
    if isNew {
      logger.error(
        "partition corrupt, now read-only",
        ["partition": .string(damage.partition.description), "damage": .string(damage.description)])
    }
  }
}

/// Appends of two kinds: records, which the partition encodes, and batches that a client has encoded.
extension Partition {
  // MARK: Appending records

  /// Appends records atomically as one batch, and returns their offsets once they are as durable as
  /// requested.
  ///
  /// - Parameters:
  ///   - records: at least one; together they must not exceed the topic's maximum batch size.
  ///   - waitsForSync: false to end a durable append once the records are in the file. They are synced within the
  ///     flush interval.
  @discardableResult
  public func append(
    _ records: [Record], _ options: AppendOptions = .durable, waitsForSync: Bool = true
  ) async throws(LogError) -> AppendReceipt {
    if isWrittenByAllNodes { return try await appendShared(records, options) }
    while true {
      let outcome: AppendOutcome
      switch options.durability {
      case .durable:
        outcome = await suspend { (waiter: Waiter<AppendOutcome>) in
          let result = records.withUnsafeBufferPointer {
            self.attempt($0, options, waiter: .task(waiter), waitsForSync: waitsForSync)
          }
          if let immediate = resolve(result) { waiter.resume(returning: immediate) }
        }
      case .written:
        let result = records.withUnsafeBufferPointer { self.attempt($0, options, waiter: nil) }
        outcome = resolve(result) ?? .capacityAvailable
      }
      switch outcome {
      case .appended(let receipt): return receipt
      case .failed(.notLeader) where isWrittenByAllNodes: return try await appendShared(records, options)
      case .failed(let error): throw error
      case .capacityAvailable: try await awaitCapacity(options)
      }
    }
  }

  /// Appends a single record. An append that does not wait allocates no array.
  @discardableResult
  public func append(
    _ record: Record, _ options: AppendOptions = .durable
  ) async throws(LogError) -> AppendReceipt {
    if options.durability == .written && options.expectedNext == nil {
      let result = withUnsafePointer(to: record) { pointer in
        self.attempt(UnsafeBufferPointer(start: pointer, count: 1), options, waiter: nil)
      }
      if case .appended(let receipt) = resolve(result) { return receipt }
    }
    return try await append([record], options)
  }

  // MARK: Appending encoded batches

  /// Appends a batch that `admit` has checked, and waits until the batch is durable. The batch is stored
  /// unchanged, except for its offset and its leader epoch.
  @discardableResult
  public func append(_ batch: AdmittedBatch) async throws(LogError) -> AppendReceipt {
    while true {
      let result: Result<AppendReceipt, LogError>? = await suspend { waiter in
        switch enqueue(batch, completion: { waiter.resume(returning: $0) }) {
        case .queued: break
        case .noCapacity: waiter.resume(returning: nil)
        case .refused(let error): waiter.resume(returning: .failure(error))
        }
      }
      if let result { return try result.get() }
      try await awaitCapacity()
    }
  }

  /// The outcome of `enqueue`.
  public enum BatchAttempt: Sendable {
    /// The completion is called once the batch is durable.
    case queued
    /// The queue is full: call `awaitCapacity`, then try again.
    case noCapacity
    case refused(LogError)
  }

  /// Queues a batch without waiting. This is for callers that keep several batches in flight in their order,
  /// or that hold a lock.
  ///
  /// - Parameter completion: called on any thread.
  public func enqueue(
    _ batch: AdmittedBatch, completion: @escaping @Sendable (Result<AppendReceipt, LogError>) -> Void
  ) -> BatchAttempt {
    // Control batches are accepted even when space is short, because an open transaction would hold up
    // retention.
    if let error = shortage(), !batch.batch.header.attributes.isControl { return .refused(error) }
    let now = shared.time.monotonic
    let function = AppendCompletion.function { outcome in
      switch outcome {
      case .appended(let receipt): completion(.success(receipt))
      case .failed(let error): completion(.failure(error))
      case .capacityAvailable: preconditionFailure("only an append that was not queued ends so")
      }
    }
    switch queue.withLock({ $0.append(batch, completion: function, now: now) }) {
    case .accepted(_, _, let schedule):
      if schedule { wakeWriter() }
      return .queued
    case .noCapacity: return .noCapacity
    case .refused(let error): return .refused(error)
    }
  }

  /// Waits until the queue has capacity again.
  public func awaitCapacity() async throws(LogError) { try await awaitCapacity(.durable) }

  /// Waits until all previous appends are durable.
  public func sync() async throws(LogError) {
    if isWrittenByAllNodes { return try await syncShared() }
    let outcome: AppendOutcome = await suspend { (waiter: Waiter<AppendOutcome>) in
      let now = shared.time.monotonic
      let result = queue.withLock { $0.barrier(.task(waiter), now: now) }
      if let immediate = resolve(result) { waiter.resume(returning: immediate) }
    }
    if case .failed(let error) = outcome { throw error }
  }

  @inline(__always)
  private func attempt(
    _ records: UnsafeBufferPointer<Record>, _ options: AppendOptions, waiter: AppendCompletion?,
    waitsForSync: Bool = true
  ) -> AppendQueue.AppendResult {
    if let error = shortage() { return .refused(error) }
    let wall = shared.time.wall.milliseconds
    let now = shared.time.monotonic
    return queue.withLock {
      $0.append(
        records, options, waiter: waiter, waitsForSync: waitsForSync, wall: wall, now: now)
    }
  }

  /// Wakes the writer if necessary. Returns the result for the caller; nil if its waiter is queued.
  @inline(__always)
  private func resolve(_ result: AppendQueue.AppendResult) -> AppendOutcome? {
    switch result {
    case .accepted(let receipt, let isPending, let schedule):
      if schedule { wakeWriter() }
      return isPending ? nil : .appended(receipt)
    case .noCapacity: return .capacityAvailable
    case .refused(let error): return .failed(error)
    }
  }

  // MARK: Waiting for capacity

  private func awaitCapacity(_ options: AppendOptions) async throws(LogError) {
    if options.whenFull == .refuse {
      throw .overloaded(id, queuedBytesMaximum: settings.queueBytesMaximum)
    }
    let position = CapacityTicket()
    let outcome: AppendOutcome = await withTaskCancellationHandler {
      await suspend { (waiter: Waiter<AppendOutcome>) in
        let request = queue.withLock { queue -> AppendQueue.CapacityRequest in
          if position.isAbandoned { return .refused(.cancelled) }
          let request = queue.awaitCapacity(waiter)
          if case .waiting(let ticket) = request { position.ticket = ticket }
          return request
        }
        switch request {
        case .refused(let error): waiter.resume(returning: .failed(error))
        case .waiting: wakeWriter()
        }
      }
    } onCancel: {
      let waiter = queue.withLock { queue in
        position.isAbandoned = true
        return position.ticket.flatMap { queue.abandonCapacityWait($0) }
      }
      waiter?.resume(returning: .failed(.cancelled))
    }
    if case .failed(let error) = outcome { throw error }
  }

  /// A caller's position in the queue for capacity.
  ///
  /// `@unchecked Sendable`: both fields are only accessed under the append queue's lock.
  private final class CapacityTicket: @unchecked Sendable {
    var ticket: UInt64?
    var isAbandoned = false
  }
}

extension Partition {
  public func extent(_ isolation: ReadIsolation = .durable) -> OffsetRange { table.extent(isolation) }

  /// The offset before which all transactions have ended. Readers of committed records stop there.
  public var lastStableOffset: LogOffset { table.lastStableOffset }

  /// The aborted transactions with records in a range of offsets.
  public func abortedTransactions(in range: Range<LogOffset>) -> [AbortedTransaction] {
    table.abortedTransactions.overlapping(range.lowerBound.value..<range.upperBound.value)
  }

  /// True for a batch of an aborted transaction, which readers of committed records skip.
  public func isAborted(_ header: RecordBatchHeader) -> Bool { table.abortedTransactions.contains(header) }

  /// The idempotent producers that the partition remembers.
  public var producers: [ProducerSnapshot.Entry] { queue.withLock { $0.producers.snapshot } }

  /// The size of all segments.
  public var storedBytes: Int { table.storedBytes }

  public var segmentCount: Int { table.segments.count }

  /// The latest timestamp in the active segment, or in the sealed segments while the active segment is empty.
  /// It may block.
  public func newestTimestamp() throws(LogError) -> Int64? {
    if let latest = table.latestActiveTimestamp { return latest }
    return try table.latestTimestamp()
  }

  /// The segments that retention would delete now with these settings if no consumer needed them, oldest first. It blocks.
  public func expiredSegments(under settings: TopicSettings) throws(LogError) -> [(end: Int64, bytes: Int)] {
    guard settings.cleanup.deletes else { return [] }
    var segments: [AgedSegment] = []
    for info in table.segments {
      guard let segment = table.segment(of: info.base) else { continue }
      let latest = settings.retentionAge == nil ? nil : try table.latestTimestamp(of: segment)
      segments.append(AgedSegment(info: info, latest: latest))
    }
    let plan = RetentionPlan(segments, settings, now: shared.time.earliest.milliseconds, lowestPosition: nil)
    return zip(plan.expired, segments.dropFirst()).map { ($1.info.base, $0.bytes) }
  }

  /// The offset of the next append. Earlier records may not be durable yet.
  public var nextOffset: LogOffset {
    LogOffset((table.remote == nil ? nil : table.trackedEnd) ?? queue.withLock { $0.nextOffset })
  }

  /// Waits until there is a durable record at `offset` or later.
  ///
  /// - Returns: the end of the partition.
  /// - Throws: `LogError.cancelled` if the task is cancelled, `LogError.closed` if the log is closed.
  public func awaitRecords(from offset: LogOffset) async throws(LogError) -> LogOffset {
    try await table.awaitRecords(from: offset, .durable)
    return extent().end
  }

  /// Calls `function` once there is a durable record at or after `offset`, or the partition is closed. It is called
  /// on the writer thread and must not block.
  ///
  /// - Returns: a ticket for `cancelNotification`; nil if there is no need to wait.
  public func notify(from offset: LogOffset, _ function: @escaping @Sendable () -> Void) -> UInt64? {
    table.notify(from: offset.value, function)
  }

  public func cancelNotification(_ ticket: UInt64) { table.cancelNotification(ticket) }

  /// The first record at or after a time in milliseconds since 1970; nil if all records are older.
  public func firstRecord(at timestamp: Int64) async throws(LogError) -> TimedOffset? {
    let table = table
    return try await shared.pool.perform { () throws(LogError) in
      try BatchReader.firstRecord(at: timestamp, in: table, BatchReader.Options())
    }
  }

  /// The first record with the latest timestamp; nil if the partition is empty.
  public func latestRecord() async throws(LogError) -> TimedOffset? {
    let table = table
    return try await shared.pool.perform { () throws(LogError) in
      guard let latest = try table.latestTimestamp() else { return nil }
      if let found = try BatchReader.firstRecord(at: latest, in: table, BatchReader.Options()) {
        return found
      }
      // The latest record is deleted, but not yet its segment.
      return try BatchReader.latestRecord(in: table)
    }
  }

  /// A blocking reader.
  public func reader(
    from start: ReadStart, options: BatchReader.Options = BatchReader.Options()
  ) throws(LogError) -> BatchReader {
    try BatchReader(table, from: start, options: options)
  }

  /// Returns an asynchronous reader that starts at a retained offset, or at the end of the partition.
  public func subscription(
    from offset: LogOffset, options: BatchReader.Options = BatchReader.Options()
  ) throws(LogError) -> LogSubscription {
    LogSubscription(try BatchReader(table, from: offset, options: options), of: self)
  }

  /// An asynchronous reader, which waits at the end for new records.
  public func subscribe(
    from start: ReadStart, options: BatchReader.Options = BatchReader.Options()
  ) async throws(LogError) -> LogSubscription {
    let table = table
    let reader = try await shared.pool.perform {
      () throws(LogError) in try BatchReader(table, from: start, options: options)
    }
    return LogSubscription(reader, of: self)
  }
}
