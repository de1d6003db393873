import Core
import EventLog
import KafkaClient
import LogReplication
import Observability
import Runtime

/// A node's writers of shared partitions. Each such partition has a transactional ID of its own, and any node
/// may take it over.
///
/// A writer fences the former writer, and then passes the barrier. So it knows the partition's bounds, and
/// only this writer can change them.
///
/// `@unchecked Sendable`: it is used on the replicator's loop only.
final class SharedWriters: @unchecked Sendable {
  private final class Slot: @unchecked Sendable {
    let turn = AsyncSemaphore(permits: 1)
    var users = 0
    var writer: KafkaWriter?
    /// The leader epoch at the takeover. The next leader fences the writer.
    var epoch: Int32 = 0
    var startsSegment = false

    func close() async { await writer.take()?.close() }
  }

  private static let attemptsMaximum = 4
  /// The time for which the open transaction of a node that has died holds up the readers of `varve.leader`.
  private static let stallMaximum = Duration.seconds(2)

  private let kafka: KafkaLog
  private let log: EventLog
  private unowned let replicator: KafkaReplicator
  private var slots: [PartitionID: Slot] = [:]
  private var copyWaiters: [AsyncCondition] = []
  private var isClosed = false

  init(_ kafka: KafkaLog, log: EventLog, of replicator: KafkaReplicator) {
    self.kafka = kafka
    self.log = log
    self.replicator = replicator
  }

  var isBusy: Bool { slots.values.contains { $0.users > 0 } }

  var failure: String? { slots.values.lazy.compactMap { $0.writer?.slowness }.first }

  func close() async {
    isClosed = true
    while isBusy, await replicator.pause(.milliseconds(10)) {}
    await withDiscardingTaskGroup { group in
      for slot in slots.values { group.addTask { await slot.close() } }
    }
  }

  /// Frees the threads and connections for partitions that other nodes have taken over.
  func closeOutdated() async {
    for (id, slot) in slots where slot.users == 0 && isOutdated(slot, of: id) { await slot.close() }
  }

  private func isOutdated(_ slot: Slot, of id: PartitionID) -> Bool {
    slot.epoch != replicator.status.leadership.epoch
      || slot.writer?.bounds[id] != replicator.follower?.bounds[id]
  }

  // MARK: Changes

  /// Returns the first offset of the records, once this node's copy has them.
  func append(_ records: [Record], to partition: Partition, at expected: LogOffset?) async throws(LogError)
    -> LogOffset
  {
    let id = partition.id
    let now = replicator.loop.time.wall.milliseconds
    // A caller that is behind must not take the partition from its writer.
    if let expected, expected < partition.extent().end {
      throw .conflict(id, expectedNext: expected, next: partition.extent().end)
    }
    let before = try await commit(in: partition, at: expected) { slot, bounds in
      let stored = zip(bounds.end..., records).map {
        StoredRecord(offset: $0, timestamp: $1.timestamp ?? now, record: $1)
      }
      var export = PartitionExport(bounds, of: id)
      try export.add(
        RecordBatch(read: stored, before: bounds.end + Int64(records.count)),
        epoch: max(slot.epoch, bounds.epoch),
        startsSegment: exchange(&slot.startsSegment, with: false), isHidden: false, now: now)
      bounds = export.bounds
      return export.records
    }
    return LogOffset(before.end)
  }

  /// Commits the deletions of the leader's copy, and lets the next records begin a segment.
  ///
  /// - Parameter first: the place before which Kafka is about to delete the records.
  func takeOver(_ partition: Partition, first: (offset: Int64, kafka: Int64)? = nil) async throws(LogError) {
    _ = try await commit(in: partition, at: nil) { slot, bounds in
      slot.startsSegment = true
      bounds.deletedBefore = max(bounds.deletedBefore, partition.progress.deletedBefore)
      if let first, first.offset > bounds.first {
        bounds.first = first.offset
        bounds.kafkaFirst = first.kafka
      }
      return []
    }
  }

  private typealias Change = @Sendable (Slot, inout PartitionBounds) throws -> [Record]

  /// Commits a change, and returns the bounds from before the change. librdkafka cannot be interrupted, so
  /// the work has a task of its own.
  private func commit(in partition: Partition, at expected: LogOffset?, _ change: @escaping Change)
    async throws(LogError) -> PartitionBounds
  {
    if isClosed { throw .notLeader }
    let slot = slots[partition.id] ?? Slot()
    let done = AsyncCondition(replicator.loop)
    let outcome = LockedValue<Result<PartitionBounds, LogError>>(
      .failure(.remote("the Kafka cluster has not confirmed a change of \(partition.id)")))
    slots[partition.id] = slot
    slot.users += 1
    let task = replicator.loop.spawn { [self] in
      defer { slot.users -= 1 }
      do { try await slot.turn.acquire() } catch { return }
      let result = await Result { () async throws(LogError) in
        try await attempt(change, in: partition, at: expected, slot)
      }
      slot.turn.release()
      outcome.withLock { $0 = result }
      done.wake()
    }
    if await done.wait(until: replicator.loop.deadline(in: KafkaLog.transactionTimeout)) != .woken {
      task.cancel()
    }
    return try outcome.withLock { $0 }.get()
  }

  /// Commits a change, with retries. After a failed transaction, the next takeover shows by the partition's
  /// end whether the transaction was aborted.
  private func attempt(_ change: Change, in partition: Partition, at expected: LogOffset?, _ slot: Slot)
    async throws(LogError) -> PartitionBounds
  {
    let id = partition.id
    // Replace a writer whose bounds may be outdated, because only a new writer can be sure of a conflict.
    if isOutdated(slot, of: id) || expected != nil && expected?.value != slot.writer?.bounds[id]?.end {
      await slot.close()
    }
    var sentAt: Int64? = nil
    var cause: any Error = CancellationError()
    for _ in 0..<Self.attemptsMaximum where !Task.isCancelled {
      let (writer, before): (KafkaWriter, PartitionBounds)
      do { (writer, before) = try await self.writer(of: partition, slot) } catch {
        cause = error
        break
      }
      if let sentAt, sentAt != before.end { break }
      if let expected, expected.value != before.end {
        throw .conflict(id, expectedNext: expected, next: LogOffset(before.end))
      }
      do {
        try await writer.commit { transaction in
          var after = before
          transaction.records[id] = try change(slot, &after)
          transaction.bounds[id] = after
          if after.end > before.end { sentAt = before.end }
          return true
        }
        return before
      } catch {
        cause = error
        await slot.close()
      }
    }
    if cause as? LogError != .notLeader {
      replicator.logger.warning(
        "writing to a shared partition failed", ["partition": .describing(id), "cause": .error(cause)])
    }
    throw sentAt == nil
      ? .notLeader : .remote("a transaction for \(id) in the Kafka cluster failed: \(cause)")
  }

  private func writer(of partition: Partition, _ slot: Slot) async throws -> (KafkaWriter, PartitionBounds) {
    let id = partition.id
    if let writer = slot.writer, let bounds = writer.bounds[id] { return (writer, bounds) }
    let writer = try await KafkaWriter(fencing: kafka, partition: id, time: replicator.loop.time)
    do {
      guard let bounds = try await currentBounds()[id],
        log.partition(id, ofTopic: bounds.topicID) === partition
      else { throw LogError.notLeader }
      writer.bounds = [id: bounds]
      writer.readBack = { [self] end in _ = try await awaitCopy(to: end) }
      slot.writer = writer
      slot.epoch = replicator.status.leadership.epoch
      slot.startsSegment = true
      replicator.logger.info("writing a shared partition", ["partition": .describing(id)])
      return (writer, bounds)
    } catch {
      await writer.close()
      throw error
    }
  }

  /// Returns the bounds as of a read barrier. It waits for the end of an election, so that a change of the
  /// leader fails no append.
  private func currentBounds() async throws(LogError) -> [PartitionID: PartitionBounds] {
    let deadline = replicator.loop.deadline(in: replicator.timing.blockage)
    repeat {
      // A follower that is replaced meanwhile begins with older bounds.
      if let follower = replicator.follower, (try? await replicator.passBarrier()) != nil,
        follower === replicator.follower
      {
        return follower.bounds
      }
    } while await replicator.pause(.milliseconds(20)) && !isClosed && replicator.now < deadline
    throw .notLeader
  }

  // MARK: Waiting for the node's copy

  func noteCopied() {
    for condition in exchange(&copyWaiters, with: []) { condition.wake() }
  }

  /// Returns when the log has all changes before an offset of `varve.leader`.
  ///
  /// - Parameter fences: true to end the transactions that hold the reader up. Writers that are alive take over again.
  func awaitCopy(to end: Int64, fences: Bool = false) async throws -> KafkaFollower {
    let loop = replicator.loop
    let condition = AsyncCondition(replicator.loop)
    var stall = loop.deadline(in: Self.stallMaximum)
    defer { copyWaiters.removeAll { $0 === condition } }
    while true {
      if let follower = replicator.follower, follower.copiedEnd >= end { return follower }
      copyWaiters.append(condition)
      switch await condition.wait(until: fences ? stall : .never) {
      case .woken: continue
      case .cancelled: throw CancellationError()
      case .timedOut: await fenceAll(ifStuckBefore: end)
      }
      stall = loop.deadline(in: Self.stallMaximum)
    }
  }

  private func fenceAll(ifStuckBefore end: Int64) async {
    guard let follower = replicator.follower else { return }
    do {
      guard try await follower.committedEnd() < end else { return }
      replicator.logger.warning("ending the open transactions of shared partitions")
      try await kafka.fenceWriters(of: kafka.sharedPartitions(in: follower.bounds))
    } catch {
      replicator.logger.warning("ending open transactions failed", ["cause": .error(error)])
    }
  }
}

extension KafkaLog {
  /// The maximum number of concurrent fences. Each fence takes a client with its threads.
  static let fencesMaximum = 16

  func sharedPartitions(in bounds: [PartitionID: PartitionBounds]) -> [PartitionID] {
    configuration.sharedTopics.flatMap { topic in
      let partitions = Array((0...).lazy.map { PartitionID(topic, $0) }.prefix { bounds[$0] != nil })
      return partitions.count > 1 ? partitions : []
    }
  }

  /// Fences the writers of the shared partitions among `partitions`, which also ends their open transactions.
  func fenceWriters(of partitions: [PartitionID]) async throws {
    try await withThrowingTaskGroup(of: Void.self) { group in
      for (index, id) in partitions.filter({ configuration.sharedTopics.contains($0.topic) }).enumerated() {
        if index >= Self.fencesMaximum { try await group.next() }
        group.addTask { try await self.fence(id).close() }
      }
      try await group.waitForAll()
    }
  }
}
