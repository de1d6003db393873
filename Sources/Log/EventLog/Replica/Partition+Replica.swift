public import Core
import Disk
import Runtime

/// The state of a replicated partition, as far as leader and follower compare it.
public struct ReplicaProgress: Hashable, Sendable {
  /// The first retained offset on the disk.
  public var first: Int64
  /// The offset after the last written record.
  public var end: Int64
  public var highWatermark: Int64
  /// The offset before which a request has deleted the records.
  public var deletedBefore: Int64
  /// The offset before which compaction has removed tombstones or commit markers.
  public var purgedEnd: Int64
  public var epochs: LeaderEpochCheckpoint

  public init(
    first: Int64 = 0, end: Int64, highWatermark: Int64, deletedBefore: Int64 = 0, purgedEnd: Int64 = 0,
    epochs: LeaderEpochCheckpoint
  ) {
    self.first = first
    self.end = end
    self.highWatermark = highWatermark
    self.deletedBefore = deletedBefore
    self.purgedEnd = purgedEnd
    self.epochs = epochs
  }

  /// The epoch of the last record.
  public var lastEpoch: Int32 { epochs.epoch(before: end) }

  /// The offset up to which the batches of another copy can replace the batches of this copy, from `start`
  /// on.
  public func mixableEnd(with other: ReplicaProgress, from start: Int64) -> Int64 {
    // If the copies have purged different tombstones, a record from one copy could outlast a tombstone that
    // only that copy has.
    if start < max(purgedEnd, other.purgedEnd) && purgedEnd != other.purgedEnd { return start }
    let epoch = min(lastEpoch, other.lastEpoch)
    let shared = min(epochs.end(of: epoch, before: end), other.epochs.end(of: epoch, before: other.end))
    return max(shared, min(highWatermark, other.highWatermark))
  }
}

/// The next part of a leader's partition, for a follower.
public struct PartitionUpdate: Sendable {
  /// Whole batches as they are stored, possibly none.
  public var batches = ByteBuffer()
  /// The base offset of a leader's segment that begins with this update, if any. All records before that
  /// offset are committed.
  public var segmentBase: Int64?
  /// The leader's epochs; nil if they have not changed since the last update.
  public var epochs: LeaderEpochCheckpoint?
  /// The offsets that a repair has given up; nil if they have not changed since the last update.
  public var gaps: KnownGaps?
  public var highWatermark: Int64 = 0
  public var deletedBefore: Int64 = 0

  public init() {}
}

/// A change of a follower's partition, for its writer thread.
enum ReplicaOperation: Sendable {
  case append(PartitionUpdate, headers: ContiguousArray<RecordBatchHeader>)
  case truncate(to: Int64)
  case reset(PartitionReset)
}

/// The completion handler of a `ReplicaOperation`. It receives an error, or nil once the operation is
/// durable, and must not block.
typealias ReplicaCompletion = @Sendable (LogError?) -> Void

/// Batches that a leader has written, and keeps in memory until their commit, so that it reads no file for followers that are in sync.
final class UncommittedWrite: Sendable {
  /// The memory limit for all partitions of a log.
  static let bytesMaximum = 32 << 20
  /// The size limit of one write. A cursor returns a write in one piece, so larger writes are read from their
  /// segment.
  private static let writeBytesMaximum = 4 << 20

  let offsets: Range<Int64>
  let batches: ByteBuffer
  private let total: LockedValue<Int>

  init?(_ batches: UnsafeRawBufferPointer, at offsets: Range<Int64>, _ replica: ReplicaState) {
    // Only the writer thread adds to the total.
    let free = Self.bytesMaximum - replica.uncommittedBytes.withLock { $0 }
    guard batches.count <= min(free, Self.writeBytesMaximum) else { return nil }
    self.offsets = offsets
    self.batches = ByteBuffer(copying: batches)
    total = replica.uncommittedBytes
    total.withLock { $0 += batches.count }
  }

  deinit { total.withLock { [count = batches.count] in $0 -= count } }
}

extension Partition {
  public var progress: ReplicaProgress { table.progress }

  /// The epoch in which this node appends to the partition; nil while it does not lead. Outside a cluster
  /// only a restore raises the epoch.
  public var leaderEpoch: Int32? { queue.withLock { $0.leaderEpoch } }

  /// Lets the high watermark rise up to an offset, as far as this node has synced the records.
  public func commit(upTo offset: Int64) { updateWriterRequests { $0.commit = max($0.commit, offset) } }

  // MARK: On a follower, for one caller at a time

  /// Stores the leader's batches unchanged, and returns the end of the partition once the batches are synced.
  public func append(_ update: PartitionUpdate) async throws(LogError) -> Int64 {
    try await Self.append([(self, update)])[0]
  }

  /// Stores the leader's batches in several partitions of a log with one sync, and returns the ends of the
  /// partitions.
  public static func append(_ updates: [(Partition, PartitionUpdate)]) async throws(LogError) -> [Int64] {
    var operations = [(Partition, ReplicaOperation)]()
    var ends = [Int64]()
    var shortage = LogError?.none
    for (partition, var update) in updates {
      if !update.batches.isEmpty, let error = partition.shortage(isCopy: true) {
        // The deletion of records still takes effect, since it frees space.
        update.batches = ByteBuffer()
        update.segmentBase = nil
        update.epochs = nil
        update.gaps = nil
        shortage = error
      }
      let (headers, end) = try partition.validate(update)
      partition.demand.withLock { $0.recordCopy(bytes: update.batches.count) }
      operations.append((partition, .append(update, headers: headers)))
      ends.append(end)
    }
    try await perform(operations)
    if let shortage { throw shortage }
    return ends
  }

  private func validate(_ update: PartitionUpdate) throws(LogError) -> (
    headers: ContiguousArray<RecordBatchHeader>, end: Int64
  ) {
    var rest = update.batches
    var headers = ContiguousArray<RecordBatchHeader>()
    while !rest.isEmpty {
      do throws(RecordError) {
        let length = try RecordBatchHeader(parsing: rest.readable).totalBytes
        headers.append(try RecordBatch(validating: rest.split(min(length, rest.count))).header)
      } catch {
        throw .record(id, nextOffset, error)
      }
    }
    let end = table.extent(.written).end.value
    var expected = max(end, update.segmentBase ?? 0)
    for header in headers {
      guard header.baseOffset >= expected else {
        throw .conflict(id, expectedNext: LogOffset(header.baseOffset), next: LogOffset(expected))
      }
      expected = header.nextOffset
    }
    if let base = update.segmentBase, base < end {
      throw .conflict(id, expectedNext: LogOffset(max(0, base)), next: LogOffset(end))
    }
    return (headers, expected)
  }

  /// Removes the records from an offset on, durably. Throws if one of them is committed.
  public func truncate(to offset: Int64) async throws(LogError) {
    let progress = progress
    if offset >= progress.end { return }
    guard offset >= progress.highWatermark else {
      throw .offsetOutOfRange(
        id, requested: LogOffset(max(0, offset)), first: LogOffset(progress.highWatermark),
        end: LogOffset(progress.end))
    }
    try await performWithoutMaintenance(.truncate(to: offset))
  }

  /// Performs an operation while maintenance is suspended. The operation recovers the partition, and recovery
  /// would mistake a running compaction for an interrupted compaction.
  func performWithoutMaintenance(_ operation: ReplicaOperation) async throws(LogError) {
    try await releaseWriteAhead()
    try await withoutMaintenance { () throws(LogError) in try await perform(operation) }
    shared.readers.removeAll(of: table)
  }

  /// Makes the checkpoint that a recovery needs, which would hold up all partitions on the writer thread. An error is ignored, because
  /// the recovery reports it.
  func releaseWriteAhead() async throws(LogError) {
    _ = try await shared.pool.perform { [self] () throws(LogError) in try? shared.writeAhead.release(id) }
  }

  /// Runs `body` while nothing else replaces or removes the partition's files.
  func withoutMaintenance(_ body: () async throws(LogError) -> Void) async throws(LogError) {
    await replacing.lock()
    defer {
      maintenance.resume()
      replacing.unlock()
    }
    if table.isRetired { throw .unknownTopic(id.topic) }
    try await shared.pool.perform { [maintenance] () throws(LogError) in maintenance.suspend() }
    try await body()
  }

  func perform(_ operation: ReplicaOperation) async throws(LogError) {
    try await Self.perform([(self, operation)])
  }

  /// Waits for all operations, and then throws the first error.
  private static func perform(_ operations: [(Partition, ReplicaOperation)]) async throws(LogError) {
    guard let writer = operations.first?.0.shared.writer else { return }
    let state = LockedValue((remaining: operations.count, failure: LogError?.none))
    await suspend { (waiter: Waiter<Void>) in
      let completion: ReplicaCompletion = { failure in
        let isLast = state.withLock { state in
          state = (state.remaining - 1, state.failure ?? failure)
          return state.remaining == 0
        }
        if isLast { waiter.resume() }
      }
      writer.inOneRound {
        for (partition, operation) in operations { partition.enqueue(operation, completion) }
      }
    }
    if let failure = state.withLock({ $0.failure }) { throw failure }
  }

  private func enqueue(_ operation: ReplicaOperation, _ completion: @escaping ReplicaCompletion) {
    let refusal = queue.withLock { queue -> LogError? in
      precondition(
        queue.leaderEpoch == nil || shared.replica == nil,
        "a leader takes no records of others, and gives up none")
      if case .refusing(let error) = queue.status { return error }
      queue.updateWriterRequests {
        precondition($0.replica == nil, "a follower makes one change at a time")
        $0.replica = (operation, completion)
      }
      return nil
    }
    if let refusal { completion(refusal) } else { wakeWriter() }
  }

  // MARK: On a leader

  /// The reset with which a follower can copy all that this partition has.
  public func resetForFollower() async throws(LogError) -> PartitionReset {
    let progress = progress
    // A request to delete records may have put the first offset in the middle of a batch.
    var reader = try subscription(from: LogOffset(progress.first), options: FollowerCursor.options)
    let start = min(progress.first, try await reader.nextIfAny()?.header.baseOffset ?? .max)
    return PartitionReset(
      start: start, purgedEnd: progress.purgedEnd, epochs: progress.epochs.prefix(before: start))
  }
}

/// The position of one follower in one partition of the leader. While the cursor exists, retention and
/// compaction spare the records that the follower has yet to get.
public final class FollowerCursor {
  static let options: BatchReader.Options = {
    var options = BatchReader.Options()
    options.isolation = .written
    options.controlBatches = true
    options.blockBytes = 1 << 20
    // Waiting for healing would hold up the other partitions of the follower's stream.
    options.waitsForHealing = false
    return options
  }()

  public let partition: Partition
  /// The offset after the last batch that was returned.
  public private(set) var position: Int64
  /// The follower's `purged-end`: its copy already lacks the purged tombstones before this offset.
  private let purgedEnd: Int64
  private var subscription: LogSubscription?
  private var sentEpochs: LeaderEpochCheckpoint?
  private var hasSentGaps = false
  private var sent: (highWatermark: Int64, deletedBefore: Int64) = (0, 0)

  /// - Parameter purgedEnd: the follower's `purged-end`.
  public init(_ partition: Partition, at position: Int64, purgedEnd: Int64) {
    self.partition = partition
    self.position = position
    self.purgedEnd = purgedEnd
    partition.followerPositions.withLock { $0[ObjectIdentifier(self)] = position }
  }

  deinit { partition.followerPositions.withLock { $0[ObjectIdentifier(self)] = nil } }

  public var isAtEnd: Bool { position >= partition.table.extent(.written).end.value }

  /// Frees the buffer and the file. The next read opens the file again.
  public func releaseReader() { subscription = nil }

  /// The next update; nil if the follower is up to date.
  ///
  /// - Parameter withBatches: false to get only the offsets that have changed.
  /// - Throws: `LogError.offsetOutOfRange` if the follower needs a reset.
  public func next(withBatches: Bool = true) async throws(LogError) -> PartitionUpdate? {
    var update = PartitionUpdate()
    let from = position
    let readsFile = withBatches && !isAtEnd && !takeUncommitted(into: &update)
    if readsFile { try await read(into: &update) }
    let progress = partition.progress
    // A compaction that was under way when the cursor was created has not spared the records that the
    // follower needs.
    if from < progress.purgedEnd && purgedEnd < progress.purgedEnd {
      throw .offsetOutOfRange(
        partition.id, requested: LogOffset(from), first: LogOffset(progress.purgedEnd),
        end: LogOffset(progress.end))
    }
    update.highWatermark = progress.highWatermark
    update.deletedBefore = progress.deletedBefore
    // The epochs come before their records, so that a follower stores the epochs of all partitions at once.
    if exchange(&sentEpochs, with: progress.epochs) != progress.epochs { update.epochs = progress.epochs }
    if position == from && sent == (update.highWatermark, update.deletedBefore) && update.epochs == nil {
      return nil
    }
    sent = (update.highWatermark, update.deletedBefore)
    if position == from { return update }
    partition.followerPositions.withLock { $0[ObjectIdentifier(self)] = position }
    if readsFile && !exchange(&hasSentGaps, with: true) { update.gaps = try await gaps() }
    return update
  }

  /// Fills the update with the next batches from memory. Returns false if those batches are not in memory.
  private func takeUncommitted(into update: inout PartitionUpdate) -> Bool {
    let writes = partition.table.uncommittedWrites(from: position, bytesMaximum: Self.options.blockBytes)
    guard let first = writes.first, let last = writes.last else { return false }
    update.batches = first.batches
    if writes.count > 1 { update.batches.reserve(writes.dropFirst().reduce(0) { $0 + $1.batches.count }) }
    for write in writes.dropFirst() { update.batches.append(write.batches) }
    if partition.table.segment(of: position)?.base == position { update.segmentBase = position }
    subscription = nil
    position = last.offsets.upperBound
    return true
  }

  private func read(into update: inout PartitionUpdate) async throws(LogError) {
    // After a reset the position may be before the first offset, in the same batch.
    let first = partition.table.extent(.written).first.value
    var reader: LogSubscription
    if let open = subscription.take() {
      reader = open
    } else {
      reader = try partition.subscription(from: LogOffset(max(position, first)), options: Self.options)
    }
    update.batches =
      try await reader.read { reader throws(LogError) in
        try reader.nextBatches(bytesMaximum: Self.options.blockBytes)
      } ?? ByteBuffer()
    let start = BatchDetector.header(update.batches)?.baseOffset ?? reader.nextOffset.value
    if position < first && start != position {
      throw .offsetOutOfRange(
        partition.id, requested: LogOffset(position), first: LogOffset(first), end: reader.nextOffset)
    }
    if let base = partition.table.segment(of: start)?.base, base >= position { update.segmentBase = base }
    subscription = reader
    position = reader.nextOffset.value
  }

  private func gaps() async throws(LogError) -> KnownGaps? {
    let gaps = try await partition.shared.pool.perform {
      [directory = partition.directory] () throws(LogError) in
      try LogError.wrapFileErrors { () throws(FileError) in try KnownGaps.load(directory).gaps }
    }
    return gaps == .none ? nil : gaps
  }
}
