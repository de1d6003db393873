import Core
import EventLog
import KafkaClient
import LogReplication
import Observability
import Runtime

/// A node's writers of shared partitions. Each such partition has a transactional ID of its own, and any node may take it over.
///
/// An append commits its records, publishes the partition's new end in `varve.leader`, and returns once the node has read that far.
///
/// `@unchecked Sendable`: it is used on the replicator's loop only.
final class SharedWriters: @unchecked Sendable {
  private final class Slot: @unchecked Sendable {
    let turn = AsyncSemaphore(permits: 1)
    var users = 0
    var writer: SharedWriter?
    var busySince: MonotonicInstant?

    func close() async { await writer.take()?.close() }
  }

  /// The ends that one request publishes.
  private final class Publication {
    var messages: [KafkaMessage] = []
    var offsets: Result<[Int64], any Error>?
  }

  private static let attemptsMaximum = 4

  private let kafka: KafkaLog
  private let log: EventLog
  private unowned let replicator: KafkaReplicator
  private var slots: [PartitionID: Slot] = [:]
  private var publisher: KafkaProducer?
  private var nextPublication = Publication()
  private let publishing = AsyncMutex()
  private var copyWaiters: [AsyncCondition] = []
  private var isClosed = false

  init(_ kafka: KafkaLog, log: EventLog, of replicator: KafkaReplicator) {
    self.kafka = kafka
    self.log = log
    self.replicator = replicator
  }

  var isBusy: Bool { slots.values.contains { $0.users > 0 } }

  var failure: String? {
    KafkaWriter.slowness(since: slots.values.compactMap(\.busySince).min(), now: replicator.now)
  }

  func close() async {
    isClosed = true
    while isBusy, await replicator.pause(.milliseconds(10)) {}
    await withDiscardingTaskGroup { group in
      for slot in slots.values { group.addTask { await slot.close() } }
    }
    await publisher.take()?.close()
  }

  /// Frees the threads and connections for partitions that other nodes have taken over.
  func closeOutdated() async {
    for (id, slot) in slots where slot.users == 0 && isOutdated(slot, of: id) { await slot.close() }
  }

  private func isOutdated(_ slot: Slot, of id: PartitionID) -> Bool {
    guard let own = slot.writer?.bounds, let follower = replicator.follower, follower.hasReadLeaderTopic
    else {
      return false
    }
    return follower.bounds[id].map { $0.topicID != own.topicID || $0.kafkaEnd > own.kafkaEnd } ?? true
  }

  // MARK: Changes

  /// Returns the first offset of the records, once this node's log has them.
  func append(_ records: [Record], to partition: Partition, at expected: LogOffset?) async throws(LogError)
    -> LogOffset
  {
    // A caller that is behind must not take the partition from its writer.
    if let expected, expected < partition.extent().end {
      throw .conflict(partition.id, expectedNext: expected, next: partition.extent().end)
    }
    return try await inTurn(of: partition) { [self] slot in
      try await append(records, to: partition, at: expected, slot)
    }
  }

  /// Makes this node the writer, and returns once its log has all records of the former writers.
  ///
  /// - Parameter isForced: false to do nothing if this node has been the last writer that it knows of.
  func takeOver(_ partition: Partition, isForced: Bool) async throws(LogError) {
    try await inTurn(of: partition) { [self] slot in
      if isForced { await slot.close() }
      _ = try await writer(of: partition, slot)
    }
  }

  /// Runs `body` while no node can write to the partition.
  func withoutWriter(of partition: Partition, _ body: @escaping @Sendable () async throws -> Void)
    async throws(LogError)
  {
    try await inTurn(of: partition) { [self] slot in
      await slot.close()
      _ = try await writer(of: partition, slot)
      await slot.close()
      try await body()
    }
  }

  /// librdkafka cannot be interrupted, so the work has a task of its own.
  private func inTurn<Output: Sendable>(
    of partition: Partition, _ work: @escaping @Sendable (Slot) async throws -> Output
  ) async throws(LogError) -> Output {
    if isClosed { throw .notLeader }
    let id = partition.id
    let slot = slots[id] ?? Slot()
    let done = AsyncCondition(replicator.loop)
    let outcome = LockedValue<Result<Output, any Error>>(
      .failure(ReplicationError("the Kafka cluster has not responded in time")))
    slots[id] = slot
    slot.users += 1
    let task = replicator.loop.spawn { [self] in
      defer { slot.users -= 1 }
      do { try await slot.turn.acquire() } catch { return }
      if isOutdated(slot, of: id) { await slot.close() }
      let result = await Result<Output, any Error> { try await work(slot) }
      slot.turn.release()
      outcome.withLock { $0 = result }
      done.wake()
    }
    if await done.wait(until: replicator.loop.deadline(in: KafkaLog.transactionTimeout)) != .woken {
      task.cancel()
    }
    do { return try outcome.withLock { $0 }.get() } catch {
      throw error as? LogError ?? .remote("a transaction for \(id) in the Kafka cluster failed: \(error)")
    }
  }

  /// After a failed transaction, the next takeover shows by the partition's end whether the transaction was aborted.
  private func append(_ records: [Record], to partition: Partition, at expected: LogOffset?, _ slot: Slot)
    async throws -> LogOffset
  {
    let id = partition.id
    // Only a new writer can be sure of a conflict.
    if let expected, expected.value != slot.writer?.bounds.end { await slot.close() }
    if partition.needsOwner && slot.writer == nil { throw LogError.notLeader }
    var failed: (end: Int64, cause: any Error)?
    for _ in 0..<(partition.needsOwner ? 1 : Self.attemptsMaximum) where !Task.isCancelled {
      let writer: SharedWriter
      do { writer = try await self.writer(of: partition, slot) } catch { break }
      let end = writer.bounds.end
      if let failed, failed.end != end { break }
      if let expected, expected.value != end {
        throw LogError.conflict(id, expectedNext: expected, next: LogOffset(end))
      }
      do {
        try await commit(records, to: id, with: writer, slot)
        return LogOffset(end)
      } catch {
        failed = (end, error)
        await slot.close()
      }
    }
    guard let cause = failed?.cause else { throw LogError.notLeader }
    report(cause, for: id)
    throw cause
  }

  private func commit(_ records: [Record], to id: PartitionID, with writer: SharedWriter, _ slot: Slot)
    async throws
  {
    slot.busySince = replicator.now
    defer { slot.busySince = nil }
    try await writer.commit(
      records, epoch: replicator.known.epoch, now: replicator.loop.time.wall.milliseconds)
    try await publish(writer.bounds, of: id)
  }

  /// Returns the slot's writer, and takes the partition over if there is none. After `LogError.notLeader` nothing has been appended.
  private func writer(of partition: Partition, _ slot: Slot) async throws(LogError) -> SharedWriter {
    if let writer = slot.writer { return writer }
    let id = partition.id
    do {
      let writer = try await SharedWriter(takingOver: id, in: kafka) { try await bounds(of: partition) }
      slot.writer = writer
      try await publish(writer.bounds, of: id)
      replicator.logger.info("writing a shared partition", ["partition": .describing(id)])
      return writer
    } catch {
      await slot.close()
      report(error, for: id)
      throw .notLeader
    }
  }

  private func report(_ error: any Error, for id: PartitionID) {
    if error as? LogError == .notLeader || (error as? KafkaClientError)?.isFenced == true { return }
    replicator.logger.warning(
      "writing to a shared partition failed", ["partition": .describing(id), "cause": .error(error)])
  }

  /// Returns the bounds as of a read barrier. It waits for the end of an election, so that a change of the
  /// leader fails no append.
  private func bounds(of partition: Partition) async throws(LogError) -> PartitionBounds {
    let deadline = replicator.loop.deadline(in: replicator.timing.blockage)
    repeat {
      // A follower that is replaced meanwhile begins with older bounds.
      guard let follower = replicator.follower, (try? await replicator.passBarrier()) != nil,
        follower === replicator.follower
      else { continue }
      // Only the leader may write a partition that it is about to take back. A leader of release 0.1.0 would not read the new ends.
      guard let bounds = follower.bounds[partition.id], kafka.isShared(partition.id, in: follower.bounds),
        log.partition(partition.id, ofTopic: bounds.topicID) === partition,
        partition.mayBeShared || log.acceptsAppends, replicator.known.format > 0
      else { break }
      return bounds
    } while await replicator.pause(.milliseconds(20)) && !isClosed && replicator.now < deadline
    throw .notLeader
  }

  /// Writes the end of a partition to `varve.leader`, and waits until this node has read it. Concurrent calls share a request.
  private func publish(_ bounds: PartitionBounds, of id: PartitionID) async throws {
    let publication = nextPublication
    let index = publication.messages.count
    publication.messages.append(try kafka.message(.end(id, bounds)))
    await publishing.lock()
    if publication.offsets == nil {
      nextPublication = Publication()
      publication.offsets = await Result { try await send(publication.messages) }
    }
    publishing.unlock()
    guard let offsets = try publication.offsets?.get() else { preconditionFailure("the request has ended") }
    _ = try await awaitCopy(to: offsets[index] + 1)
  }

  private func send(_ messages: [KafkaMessage]) async throws -> [Int64] {
    let producer = try publisher.take() ?? kafka.plainProducer()
    do {
      let offsets = try await producer.send(messages)
      publisher = producer
      return offsets
    } catch {
      await producer.close()
      throw error
    }
  }

  // MARK: Waiting for the node's copy

  func noteCopied() {
    for condition in exchange(&copyWaiters, with: []) { condition.wake() }
  }

  /// Returns when the log has all changes before an offset of `varve.leader`.
  func awaitCopy(to end: Int64) async throws -> KafkaFollower {
    let condition = AsyncCondition(replicator.loop)
    defer { copyWaiters.removeAll { $0 === condition } }
    while true {
      if let follower = replicator.follower, follower.copiedEnd >= end { return follower }
      copyWaiters.append(condition)
      if await condition.wait(until: .never) == .cancelled { throw CancellationError() }
    }
  }
}
