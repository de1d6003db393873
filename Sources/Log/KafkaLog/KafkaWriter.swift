import Core
import EventLog
import KafkaClient
import LibP2P
import LogReplication
import Runtime

/// The leader's producer, which changes everything but the records of shared partitions. Every change is a transaction, which has the
/// leader's heartbeat, then the records, and then the bounds of their partitions.
///
/// After an error it commits nothing more, since only the next producer can find out how its last transaction
/// has ended.
///
/// `@unchecked Sendable`: its callers are on one event loop, or in one task.
final class KafkaWriter: @unchecked Sendable {
  struct Transaction {
    fileprivate(set) var bytes = 0
    var successor: PeerID?
    /// Records of `varve.leader` other than bounds.
    var changes: [LeaderRecord] = []
    /// The new bounds. The bounds of a partition with records get their Kafka end when the records are
    /// delivered.
    var bounds: [PartitionID: PartitionBounds?] = [:]
    var records: [PartitionID: [Record]] = [:]

    var isFull: Bool { bytes >= 4 << 20 }
    var isEmpty: Bool { changes.isEmpty && bounds.isEmpty }
  }

  /// The duration from which a transaction is reported as slow.
  private static let slowTransaction = Duration.seconds(5)

  let kafka: KafkaLog
  /// The committed bounds. The caller sets them once it has read `varve.leader` up to `end`. The ends of
  /// shared partitions are those that the leader has stored last.
  var bounds: [PartitionID: PartitionBounds] = [:]
  /// The offset in `varve.leader` after the last heartbeat or change. It comes from this writer's own write,
  /// so it cannot be a broker's outdated view.
  private(set) var end: Int64 = 0
  /// An offset in `varve.leader` after all changes, as of the last transaction or probe.
  private(set) var changesEnd: Int64 = 0
  /// The time at which the running transaction began.
  private(set) var busySince: MonotonicInstant?
  private(set) var failure: (any Error)?
  /// A function that waits until the node has all changes before an offset of `varve.leader`. While there are
  /// other writers, every write ends with this wait.
  var readBack: (Int64) async throws -> Void = { _ in }

  private let producer: KafkaProducer
  private var plainProducer: KafkaProducer?
  private let time: any TimeSource
  private let mutex = AsyncMutex()
  private var cursors: [PartitionID: FollowerCursor] = [:]

  /// Fences the former writer.
  init(fencing kafka: KafkaLog, time: any TimeSource = SystemTime()) async throws {
    self.kafka = kafka
    self.time = time
    producer = try await kafka.fence(nil)
  }

  func isShared(_ id: PartitionID) -> Bool { kafka.isShared(id, in: bounds) }

  private var hasOtherWriters: Bool { bounds.keys.contains(where: isShared) }

  static func slowness(since start: MonotonicInstant?, now: MonotonicInstant) -> String? {
    guard let start, now.since(start) >= slowTransaction else { return nil }
    return "it has not committed a transaction within \(slowTransaction.components.seconds) s"
  }

  func close() async {
    cursors = [:]
    readBack = { _ in }
    await producer.close()
    await plainProducer?.close()
  }

  // MARK: Transactions

  /// Commits a transaction, unless `fill` returns false. No other transaction runs meanwhile.
  func commit(_ fill: (inout Transaction) async throws -> Bool = { _ in true }) async throws {
    try await inTurn {
      var transaction = Transaction()
      if try await fill(&transaction) { try await send(transaction) }
    }
  }

  /// Throws if another node may have taken over before the call. A new leader first writes to `varve.leader`,
  /// after which the broker refuses this producer's records there. So one request is enough, and the record
  /// can stay uncommitted until the next commit.
  ///
  /// Such an open transaction would hide the bounds of other writers. So while there are other writers, the
  /// record is sent outside a transaction, and is read back.
  func probe() async throws {
    try await inTurn {
      guard hasOtherWriters else {
        return try await producer.sendUncommitted([try kafka.message(.heartbeat(successor: nil))])
      }
      let plain = try plainProducer ?? kafka.plainProducer()
      plainProducer = plain
      changesEnd = try await plain.send([try kafka.message(.barrier)])[0] + 1
      try await readBack(changesEnd)
    }
  }

  private func inTurn(_ work: () async throws -> Void) async throws {
    await mutex.lock()
    defer { mutex.unlock() }
    if let failure { throw failure }
    busySince = time.monotonic
    defer { busySince = nil }
    do { try await work() } catch {
      failure = error
      throw error
    }
  }

  func commit(_ installation: Installation) async throws {
    try await commit { transaction in
      transaction.changes = [.installation(installation)]
      return true
    }
  }

  /// Commits changes of partitions' bounds. `change` gets the bounds as they are when the transaction begins.
  func change(_ partitions: [PartitionID], _ change: (PartitionID, inout PartitionBounds?) -> Void)
    async throws
  {
    try await commit { transaction in
      for partition in partitions {
        var changed = bounds[partition]
        change(partition, &changed)
        if changed != bounds[partition] { transaction.bounds[partition] = .some(changed) }
      }
      return !transaction.isEmpty
    }
  }

  private func send(_ transaction: Transaction) async throws {
    let kafka = kafka
    var messages = [try kafka.message(.heartbeat(successor: transaction.successor))]
    var indices: [PartitionID: Range<Int>] = [:]
    for (partition, records) in transaction.records where !records.isEmpty {
      indices[partition] = messages.count..<messages.count + records.count
      messages += records.map { kafka.message($0, to: partition) }
    }
    let ranges = indices
    let changed = transaction.bounds
    let changes = transaction.changes
    @Sendable func delivered(at offsets: [Int64]) throws -> [PartitionID: PartitionBounds?] {
      var result = changed
      for (partition, range) in ranges {
        guard var bounds = changed[partition] ?? nil, offsets[range.lowerBound] >= bounds.kafkaEnd else {
          throw kafka.shortening(of: partition)
        }
        bounds.kafkaEnd = offsets[range.upperBound - 1] + 1
        result[partition] = bounds
      }
      return result
    }
    @Sendable func following(_ offsets: [Int64]) throws(KafkaClientError) -> [KafkaMessage] {
      do {
        let records = try delivered(at: offsets).map(LeaderRecord.bounds) + changes
        return try records.map { try kafka.message($0) }
      } catch {
        throw KafkaClientError(code: 0, name: "_ABORTED", message: "\(error)")
      }
    }
    // Without records, the bounds need not wait for any offsets, and are sent together with the heartbeat.
    let offsets: [Int64]
    do {
      offsets =
        indices.isEmpty
        ? try await producer.transact(messages + following([]))
        : try await producer.transact(messages, following: following)
    } catch {
      guard !error.isFenced, let index = error.messageIndex, index < messages.count else { throw error }
      throw ReplicationError("sending a record to \(messages[index].topic) failed: \(error)")
    }
    for (partition, new) in try delivered(at: offsets) { bounds[partition] = new }
    end = offsets[offsets.count - 1] + 1
    if !transaction.isEmpty || hasOtherWriters { changesEnd = end }
    if hasOtherWriters { try await readBack(end) }
  }

  // MARK: Records

  /// Adds the next records of a partition that Kafka lacks. Returns false if there are more.
  func collect(_ partition: Partition, into transaction: inout Transaction) async throws -> Bool {
    guard let before = bounds[partition.id] else { preconditionFailure("its topic was prepared") }
    var cursor = cursors[partition.id]
    if cursor?.partition !== partition {
      cursor = FollowerCursor(partition, at: before.end, purgedEnd: partition.progress.purgedEnd)
      cursors[partition.id] = cursor
    }
    var export = PartitionExport(before, of: partition.id)
    var bytes = 0
    if var update = try await cursor?.next() {
      let epochs = partition.progress.epochs
      let now = time.wall.milliseconds
      while !update.batches.isEmpty {
        let header = try RecordBatchHeader(parsing: update.batches.readable)
        try export.add(
          RecordBatch(trusted: header, bytes: update.batches.split(header.totalBytes)),
          epoch: epochs.epoch(before: header.nextOffset), startsSegment: update.segmentBase.take() != nil,
          isHidden: header.attributes.isControl || partition.isAborted(header), now: now)
      }
      bytes = export.records.reduce(0) {
        $0 + RecordEncoding.byteCount($1, timestampDelta: 0, offsetDelta: 0)
      }
    }
    var after = export.bounds
    after.deletedBefore = max(after.deletedBefore, partition.progress.deletedBefore)
    if after != before {
      transaction.bounds[partition.id] = after
      transaction.records[partition.id] = export.records
      transaction.bytes += bytes
    }
    return cursor?.isAtEnd ?? true
  }

  func forgetCursor(of id: PartitionID) { cursors[id] = nil }

  /// Frees the buffers and files for reading, and forgets the partitions of deleted topics.
  func releaseReaders(of log: EventLog) {
    cursors = cursors.filter { id, cursor in
      bounds[id].flatMap { log.partition(id, ofTopic: $0.topicID) } === cursor.partition
    }
    for cursor in cursors.values { cursor.releaseReader() }
  }

  // MARK: Topics

  /// Makes Kafka ready for the records of a topic that is new or has new settings.
  ///
  /// - Parameter start: returns the local state of a partition that Kafka lacks.
  func prepare(
    _ topic: TopicName, id: UUID, _ settings: TopicSettings,
    start: (PartitionID) -> ReplicaProgress? = { _ in nil }
  ) async throws {
    let partitions = (0..<settings.partitions).map { PartitionID(topic, $0) }
    let missing = partitions.filter { bounds[$0]?.topicID != id }
    if missing.count == partitions.count { try await kafka.requireUnused(topic, known: bounds) }
    if !missing.isEmpty { try await kafka.provide(topic, settings) }
    try await kafka.fenceWriters(of: missing, in: bounds)
    var added: [PartitionID: PartitionBounds] = [:]
    for partition in missing {
      let end = try await kafka.extent(of: partition).end
      let local = start(partition)
      added[partition] = PartitionBounds(
        topicID: id, first: local?.first ?? 0, end: local?.first ?? 0, kafkaFirst: end, kafkaEnd: end,
        purgedEnd: local?.purgedEnd ?? 0)
    }
    // Readers must expect missing offsets before Kafka compacts.
    try await change(partitions) { partition, bounds in
      bounds = added[partition] ?? bounds
      if settings.cleanup.compacts { bounds?.sparseEnd = .max }
    }
    try await kafka.configure(topic, settings)
  }
}
