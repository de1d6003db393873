import Core
import Runtime

/// The result of an append, as a waiting caller receives it.
enum AppendOutcome: Sendable {
  case appended(AppendReceipt)
  /// The queue has capacity again; the caller retries.
  case capacityAvailable
  case failed(LogError)
}

/// The recipient of an append's result.
enum AppendCompletion: Sendable {
  /// A suspended task.
  case task(Waiter<AppendOutcome>)
  /// A function, called on any thread.
  case function(@Sendable (AppendOutcome) -> Void)

  func resume(returning outcome: AppendOutcome) {
    switch self {
    case .task(let waiter): waiter.resume(returning: outcome)
    case .function(let function): function(outcome)
    }
  }
}

/// A caller that waits until its records are durable, or only written.
struct DurableWaiter: Sendable {
  let completion: AppendCompletion
  let receipt: AppendReceipt
  /// The start of the append, for the latency metric.
  let since: MonotonicInstant
  /// The event loop of the waiting task; nil if it runs on none.
  let loop: EventLoop?
  /// False for a caller that waits for the write only.
  let waitsForSync: Bool
}

/// A caller that waits for queue capacity.
struct CapacityWaiter {
  let ticket: UInt64
  let waiter: Waiter<AppendOutcome>
}

/// The queue between the callers of a partition and its writer thread. It assigns offsets, checks conditions,
/// encodes records into the arena and keeps the waiting callers. It is a state machine without I/O or clocks
/// that runs under the partition's lock, so every method is short.
struct AppendQueue: ~Copyable {
  enum Status {
    case open
    case refusing(LogError)
  }

  let partition: PartitionID
  var settings: TopicSettings
  var status = Status.open
  private(set) var isClosing = false
  private(set) var nextOffset: Int64
  private(set) var producers: ProducerTable
  /// The epoch in which this node leads; nil while this node is not the leader.
  var leaderEpoch: Int32?

  private(set) var arena: BatchArena
  private var durableWaiters: ContiguousArray<DurableWaiter> = []
  private var capacityWaiters: ContiguousArray<CapacityWaiter> = []
  private var nextTicket: UInt64 = 0
  /// Time of the oldest record in the arena that no caller waits for.
  private var oldestWritten: MonotonicInstant?
  /// The priority of the last wakeup that was requested from the writer thread.
  private var scheduled = Priority.none

  /// Requests to the writer thread other than appends.
  struct WriterRequests {
    /// Periodic maintenance: rolls the active segment if it is old, and closes the files if they are idle.
    var roll = false
    /// Rolls the active segment whatever its age.
    var seal = false
    var reopen = false
    var afterReopening: Waiter<Void>?
    /// Resumed once the writer no longer uses the partition's files.
    var retire: Waiter<Void>?
    var settings: TopicSettings?
    /// The offset up to which the other nodes have the records.
    var commit: Int64 = 0
    /// Fails the callers that wait for the other nodes.
    var resign = false
    var replica: (operation: ReplicaOperation, completion: ReplicaCompletion)?
    var healing: (step: HealingStep, waiter: Waiter<Bool>)?
  }
  private var writerRequests = WriterRequests()

  mutating func updateWriterRequests(_ change: (inout WriterRequests) -> Void) { change(&writerRequests) }

  mutating func takeWriterRequests() -> WriterRequests {
    defer { writerRequests = WriterRequests() }
    return writerRequests
  }

  /// The limit of callers that wait for capacity. Further callers are refused, whatever their overflow
  /// policy.
  static let capacityWaitersMaximum = 65_536

  init(
    _ partition: PartitionID, settings: TopicSettings, nextOffset: Int64, producers: ProducerTable,
    leaderEpoch: Int32?
  ) {
    self.partition = partition
    self.settings = settings
    self.nextOffset = nextOffset
    self.producers = producers
    self.leaderEpoch = leaderEpoch
    arena = BatchArena(capacity: BatchArena.idleCapacity)
  }

  // MARK: Appending

  /// The result of an attempt to append.
  enum AppendResult {
    /// The append was accepted. If `isPending` is true, the queue has kept the waiter and will resume it. If
    /// `schedule` is true, the caller must wake the writer thread.
    case accepted(AppendReceipt, isPending: Bool, schedule: Bool)
    case noCapacity
    case refused(LogError)
  }

  /// Appends records to the queue.
  ///
  /// - Parameters:
  ///   - waiter: resumed when the records are durable; nil if they need only be written.
  ///   - waitsForSync: false to resume the waiter once the records are in the file.
  ///   - wall: the timestamp for records without one, in milliseconds.
  mutating func append(
    _ records: UnsafeBufferPointer<Record>, _ options: AppendOptions, waiter: AppendCompletion?,
    waitsForSync: Bool = true, wall: Int64, now: MonotonicInstant
  ) -> AppendResult {
    if case .refusing(let error) = status { return .refused(error) }
    guard let leaderEpoch else { return .refused(.notLeader) }
    if records.isEmpty { return .refused(.noRecords) }
    if settings.guardedBy != options.acceptedBy { return .refused(guardRefusal) }
    if settings.cleanup.compacts && records.contains(where: { $0.key == nil }) {
      return .refused(.keyRequired(partition))
    }
    if let producer = options.producer {
      switch producers.evaluate(producer, count: records.count) {
      case .new: break
      case .refused(let error): return .refused(error)
      case .duplicate(let first):
        // The first append may still be pending, so the caller waits until everything queued so far is
        // durable.
        let receipt = AppendReceipt(first: LogOffset(first), count: records.count, isDuplicate: true)
        return accept(receipt, waiter, now)
      }
    }
    if let expected = options.expectedNext, expected.value != nextOffset {
      return .refused(.conflict(partition, expectedNext: expected, next: LogOffset(nextOffset)))
    }
    let placement = arena.placement(
      of: records, now: wall, beginsBatch: options.beginsBatch || options.producer != nil,
      batchBytesMaximum: settings.batchBytesMaximum)
    if let error = validate(placement, records) { return .refused(error) }
    if !arena.isEmpty && arena.usedBytes + placement.addedBytes > settings.queueBytesMaximum {
      return .noCapacity
    }
    let first = nextOffset
    arena.add(
      records, placement: placement, at: first, now: wall, producer: options.producer,
      leaderEpoch: leaderEpoch, timestampType: settings.timestampType)
    nextOffset += Int64(records.count)
    precondition(
      arena.drafts.last?.header.nextOffset == nextOffset, "the queued batches end at the next offset")
    if options.producer != nil, let draft = arena.drafts.last { producers.note(draft.header) }
    return accept(
      AppendReceipt(first: LogOffset(first), count: records.count), waiter, now, waitsForSync: waitsForSync)
  }

  /// Appends a batch that a client has encoded.
  ///
  /// - Parameter completion: called when the batch is durable.
  mutating func append(
    _ admitted: AdmittedBatch, completion: AppendCompletion, now: MonotonicInstant
  ) -> AppendResult {
    if case .refusing(let error) = status { return .refused(error) }
    guard let leaderEpoch else { return .refused(.notLeader) }
    if !admitted.keyless.isEmpty { return .refused(.keyRequired(partition)) }
    let header = admitted.batch.header
    // Control batches pass, so that a transaction that was open when the topic became guarded can still end.
    if settings.guardedBy != nil && !header.attributes.isControl { return .refused(guardRefusal) }
    let count = Int(header.lastOffsetDelta) + 1
    if let producer = header.producerSequence {
      let beginsTransaction =
        header.attributes.isTransactional && !admitted.isImported
        && producers.openTransactions[producer.id] == nil
      switch producers.evaluate(producer, count: count, acceptsUnknown: true) {
      case .new: break
      case .duplicate where beginsTransaction, .refused(.sequenceTooOld) where beginsTransaction:
        // This batch is not a retry, since the earlier batches belong to transactions that have ended.
        // librdkafka reuses the sequence numbers of unacknowledged batches after an abort, and would commit
        // without the records.
        let last = producers.entries[producer.id]?.stored.last?.lastSequence ?? -1
        let expected = ProducerTable.sequence(last, plus: 1)
        return .refused(.sequenceGap(producer: producer.id, expected: expected, got: producer.sequence))
      case .refused(let error): return .refused(error)
      case .duplicate(let first):
        return accept(
          AppendReceipt(first: LogOffset(first), count: count, isDuplicate: true), completion, now)
      }
    }
    // Control batches are exempt from the size limit, because no setting may keep a transaction from ending.
    if header.totalBytes > settings.batchBytesMaximum && !header.attributes.isControl && !admitted.isImported
    {
      return .refused(.batchTooLarge(bytes: header.totalBytes, bytesMaximum: settings.batchBytesMaximum))
    }
    if !arena.isEmpty && arena.usedBytes + header.totalBytes > settings.queueBytesMaximum {
      return .noCapacity
    }
    let first = nextOffset
    arena.add(admitted.batch, at: first, leaderEpoch: leaderEpoch)
    nextOffset += Int64(count)
    precondition(
      arena.drafts.last?.header.nextOffset == nextOffset, "the queued batches end at the next offset")
    if let draft = arena.drafts.last { producers.note(draft.header) }
    return accept(AppendReceipt(first: LogOffset(first), count: count), completion, now)
  }

  /// Validates records for a shared partition, which bypass the queue. Returns nil if the records are
  /// acceptable.
  func refusal(ofShared records: [Record], _ options: AppendOptions, wall: Int64) -> LogError? {
    if case .refusing(let error) = status { return error }
    if records.isEmpty { return .noRecords }
    if settings.guardedBy != options.acceptedBy { return guardRefusal }
    if settings.cleanup.compacts && records.contains(where: { $0.key == nil }) {
      return .keyRequired(partition)
    }
    return records.withUnsafeBufferPointer { records in
      validate(
        arena.placement(
          of: records, now: wall, beginsBatch: false, batchBytesMaximum: settings.batchBytesMaximum), records
      )
    }
  }

  private var guardRefusal: LogError {
    .notAllowed(
      settings.guardedBy.map {
        "the topic \(partition.topic) is guarded, and takes events only through POST /projections/\($0)/events"
      }
        ?? "the topic \(partition.topic) has no guard at present")
  }

  private mutating func accept(
    _ receipt: AppendReceipt, _ waiter: AppendCompletion?, _ now: MonotonicInstant, waitsForSync: Bool = true
  ) -> AppendResult {
    if let waiter {
      durableWaiters.append(
        DurableWaiter(
          completion: waiter, receipt: receipt, since: now, loop: .current, waitsForSync: waitsForSync))
      return .accepted(receipt, isPending: true, schedule: schedule(.now))
    }
    if arena.isEmpty { return .accepted(receipt, isPending: false, schedule: false) }
    if oldestWritten == nil { oldestWritten = now }
    let priority: Priority = arena.usedBytes >= Self.writeBytes ? .now : .soon
    return .accepted(receipt, isPending: false, schedule: schedule(priority))
  }

  /// An arena of this size is written without waiting for more records.
  static let writeBytes = 128 << 10
  /// The time for which records without a waiting caller stay in memory, so that more records join them.
  static let writeDelay = Duration.milliseconds(2)

  /// Urgency of a wakeup of the writer thread.
  private enum Priority: Int {
    case none, soon, now
  }

  private mutating func schedule(_ priority: Priority) -> Bool {
    if scheduled.rawValue >= priority.rawValue { return false }
    scheduled = priority
    return true
  }

  /// Waits until everything queued so far is durable.
  mutating func barrier(_ waiter: AppendCompletion, now: MonotonicInstant) -> AppendResult {
    if case .refusing(let error) = status { return .refused(error) }
    if leaderEpoch == nil { return .refused(.notLeader) }
    return accept(AppendReceipt(first: LogOffset(nextOffset), count: 0), waiter, now)
  }

  private func validate(
    _ placement: BatchArena.Placement, _ records: UnsafeBufferPointer<Record>
  ) -> LogError? {
    if placement.batchBytes > settings.batchBytesMaximum {
      return .batchTooLarge(bytes: placement.batchBytes, bytesMaximum: settings.batchBytesMaximum)
    }
    for record in records where record.headers.count > AdmittedBatch.headersMaximum {
      return .tooManyHeaders(count: record.headers.count)
    }
    // Sizes of single records matter only if their sum exceeds the limit.
    if placement.recordBytes > settings.recordBytesMaximum {
      for record in records {
        let bytes = RecordEncoding.byteCount(record, timestampDelta: 0, offsetDelta: 0)
        if bytes > settings.recordBytesMaximum {
          return .recordTooLarge(bytes: bytes, bytesMaximum: settings.recordBytesMaximum)
        }
      }
    }
    return nil
  }

  // MARK: Waiting for capacity

  enum CapacityRequest {
    case waiting(ticket: UInt64)
    case refused(LogError)
  }

  /// Enqueues a caller that waits for capacity.
  mutating func awaitCapacity(_ waiter: Waiter<AppendOutcome>) -> CapacityRequest {
    if case .refusing(let error) = status { return .refused(error) }
    if capacityWaiters.count >= Self.capacityWaitersMaximum {
      return .refused(.overloaded(partition, queuedBytesMaximum: settings.queueBytesMaximum))
    }
    nextTicket += 1
    capacityWaiters.append(CapacityWaiter(ticket: nextTicket, waiter: waiter))
    return .waiting(ticket: nextTicket)
  }

  /// Removes a cancelled caller and returns its waiter; nil if the caller was resumed already.
  mutating func abandonCapacityWait(_ ticket: UInt64) -> Waiter<AppendOutcome>? {
    guard let index = capacityWaiters.firstIndex(where: { $0.ticket == ticket }) else { return nil }
    return capacityWaiters.remove(at: index).waiter
  }

  // MARK: For the writer

  var waitingCount: Int { durableWaiters.count }
  var hasBatches: Bool {
    if case .append(_, let headers) = writerRequests.replica?.operation {
      !headers.isEmpty
    } else {
      !arena.isEmpty
    }
  }
  var isFull: Bool { !capacityWaiters.isEmpty }

  /// The waiting callers that the writer thread has taken from the queue.
  struct PendingBatch: ~Copyable {
    var durableWaiters: ContiguousArray<DurableWaiter>
    var capacityWaiters: ContiguousArray<CapacityWaiter>

    func fail(with error: LogError) {
      for waiter in durableWaiters { waiter.completion.resume(returning: .failed(error)) }
      for waiter in capacityWaiters { waiter.waiter.resume(returning: .failed(error)) }
    }
  }

  /// The time of the next write.
  enum Readiness: Equatable {
    case now
    /// No caller waits for the queued records, so more records may join them until this time.
    case at(MonotonicInstant)
    case nothing
  }

  /// Returns when the writer has to write, and resets the requested wakeup.
  mutating func readiness(now: MonotonicInstant) -> Readiness {
    scheduled = .none
    if !durableWaiters.isEmpty || !capacityWaiters.isEmpty || arena.usedBytes >= Self.writeBytes {
      return .now
    }
    guard !arena.isEmpty else { return .nothing }
    guard let oldestWritten else { return .now }
    let due = oldestWritten.advanced(by: Self.writeDelay)
    if due <= now { return .now }
    scheduled = .soon
    return .at(due)
  }

  /// Swaps the filled arena with an empty one and returns the waiting callers.
  mutating func take(_ spare: inout BatchArena) -> PendingBatch {
    swap(&arena, &spare)
    oldestWritten = nil
    var pending = PendingBatch(durableWaiters: [], capacityWaiters: [])
    swap(&pending.durableWaiters, &durableWaiters)
    swap(&pending.capacityWaiters, &capacityWaiters)
    return pending
  }

  /// Refuses new appends. Queued appends are still written.
  mutating func beginClosing() {
    isClosing = true
    if case .open = status { status = .refusing(.closed) }
  }

  /// Refuses new appends and returns all waiting callers.
  mutating func refuse(with error: LogError) -> PendingBatch {
    status = .refusing(error)
    var empty = BatchArena(capacity: BatchArena.idleCapacity)
    return take(&empty)
  }

  /// Records batches that a follower has written, so that it can continue as leader.
  mutating func noteCopied(_ headers: ContiguousArray<RecordBatchHeader>, nextOffset: Int64) {
    for header in headers { producers.note(header) }
    self.nextOffset = nextOffset
  }

  /// Resets the offset and the producers after the partition was reopened, and accepts appends again unless
  /// it is closing.
  mutating func reopen(nextOffset: Int64, producers: ProducerTable) {
    self.nextOffset = nextOffset
    self.producers = producers
    status = isClosing ? .refusing(.closed) : .open
  }
}
