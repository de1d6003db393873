import Core
import EventLog
import LibP2P
import Observability
import Protobuf
import Runtime

extension PeerReplicator {
  /// Follows whichever node leads, until this node has won an election or the task is cancelled.
  func followLeaders(_ log: EventLog) async {
    var backoff = Backoff(.milliseconds(10), upTo: timing.poll)
    while !Task.isCancelled && !hasWon {
      let known = election.known
      if known.leader.node != id && peers.connectedPeers.contains(known.leader.node) {
        let attempt = loop.spawn { await self.follow(known, log) }
        following = attempt
        let began = now
        await withTaskCancellationHandler {
          await attempt.value
        } onCancel: {
          attempt.cancel()
        }
        if now.since(began) > timing.poll { backoff.reset() }
      }
      if election.known.epoch == known.epoch {
        _ = await leaderChanged.wait(until: now.advanced(by: backoff.next()))
      }
      if election.known.epoch != known.epoch { backoff.reset() }
    }
  }

  private func follow(_ known: Leadership, _ log: EventLog) async {
    let name = known.roster.name(of: known.leader.node)
    do {
      try await withStream(to: known.leader.node, protocol: ReplicationProtocol.replicate) { connection in
        let doubts = try await self.enter(known.epoch, on: connection, log)
        self.logger.info("following leader", ["node": .string(name), "epoch": .int(Int(known.epoch))])
        let stream = FollowerStream(connection, log: log, doubts: doubts, of: self)
        self.stream = stream
        self.followingFailure = nil
        defer { self.stream = nil }
        try await stream.run()
      }
    } catch {
      let reason = "following \(name) failed: \(error)"
      if !Task.isCancelled && exchange(&followingFailure, with: reason) != reason {
        logger.warning("following leader failed", ["node": .string(name), "cause": .error(error)])
      }
    }
    publish()
  }

  /// Enters the leader's epoch, and removes the records that the leader lacks. Returns the value that the
  /// log's `doubts` had when its state was sent to the leader.
  private func enter(_ epoch: Int32, on connection: PeerStream, _ log: EventLog) async throws -> Int {
    if log.defect() != nil { await log.heal() }
    try await log.applyCommitted()
    let doubts = log.doubts
    guard let record = log.replica else { preconditionFailure("the log is replicated") }
    let partitions = log.partitionsByKey
    var follow = FollowMessage(record, partitions)
    follow.mayLackRecords = log.mayLackRecords
    try await connection.send(follow)
    guard
      let start = try await connection.receive(
        StartMessage.self, bytesMaximum: ReplicationProtocol.listBytesMaximum,
        until: now.advanced(by: timing.blockage * 2))
    else { throw PeerError.streamReset }
    if start.needsNewID {
      let replica = UUID.random()
      // The new id is set before it is stored, so that the old id does not campaign even if storing fails.
      election.own = Leadership.Member(replica: replica, node: id)
      try await log.updateReplica { $0.replica = replica }
    }
    for key in try start.contradictions.map(PartitionKey.init) {
      if let partition = partitions[key] {
        try await correctEpochs(of: partition, key, in: log, from: connection.peer)
      }
    }
    guard start.refusal.isEmpty, !start.needsNewID else {
      throw ReplicationError(String(start.refusal.prefix(1000)) + (log.defect().map { "; \($0)" } ?? ""))
    }
    // A stored epoch that no election has given out would keep this node from following any later leader.
    guard start.epoch == epoch else {
      throw ReplicationError(
        "it leads epoch \(start.epoch), and this node knows of its election in epoch \(epoch)")
    }
    guard start.epoch >= record.epoch else {
      throw ReplicationError("it leads the past epoch \(start.epoch)")
    }
    if start.epoch > record.epoch { try await log.updateReplica { $0.epoch = start.epoch } }
    for (key, offset) in try [PartitionKey: Int64](start.truncations) {
      guard let partition = partitions[key] else { throw ReplicationError.malformed("partition") }
      logger.info(
        "removing uncommitted records", ["partition": .describing(partition.id), "offset": .int(Int(offset))])
      try await partition.truncate(beforeBatchAt: offset)
    }
    return doubts
  }
}

extension Partition {
  /// Truncates the partition at the start of a batch. An offset inside a batch is refused, because the
  /// truncation would remove earlier records too and leave a gap.
  func truncate(beforeBatchAt offset: Int64) async throws {
    guard offset < progress.end else { return }
    var options = BatchReader.Options()
    options.isolation = .written
    options.controlBatches = true
    var reader = try subscription(from: LogOffset(offset), options: options)
    guard try await reader.nextIfAny()?.header.baseOffset ?? offset >= offset else {
      throw ReplicationError.malformed("offset for a truncation")
    }
    try await truncate(to: offset)
  }
}

/// A follower's end of the stream from its leader: it stores each `Append`, and acknowledges it once it is synced.
///
/// `@unchecked Sendable`: it is used on the replicator's loop only.
final class FollowerStream: @unchecked Sendable {
  /// The time of the last `Append`.
  private(set) var lastAppend: MonotonicInstant
  /// True once the log has had all records that an active leader had committed.
  private(set) var isCurrent = false

  private let connection: PeerStream
  private let log: EventLog
  private let doubts: Int
  private let replicator: PeerReplicator
  /// The acknowledgements that have not been sent yet. The first acknowledgement confirms the truncations.
  private var outbox = [AcknowledgeMessage()]
  private let outboxChanged: AsyncCondition
  private var isBusy = false
  /// The callers of `passBarrier`, by the number of their read.
  private var reads: [(number: UInt64, waiters: [Waiter<Bool>])] = []
  private var lastRead: UInt64 = 0

  init(_ connection: PeerStream, log: EventLog, doubts: Int, of replicator: PeerReplicator) {
    self.connection = connection
    self.log = log
    self.doubts = doubts
    self.replicator = replicator
    outboxChanged = AsyncCondition(connection.loop)
    lastAppend = replicator.now
  }

  var activeLeader: PeerID? {
    isCurrent && replicator.now.since(lastAppend) < replicator.timing.electionTimeout ? connection.peer : nil
  }

  /// Runs the stream. It never returns normally, and ends only with an error.
  func run() async throws {
    defer { finishReads(upTo: .max, hasPassed: false) }
    try await withThrowingTaskGroup(of: Void.self) { group in
      group.addTask { try await self.receiveAppends() }
      group.addTask { try await self.sendAcknowledgements() }
      defer { group.cancelAll() }
      try await group.next()
    }
  }

  private func receiveAppends() async throws {
    while let append = try await connection.receive(
      AppendMessage.self, bytesMaximum: ReplicationProtocol.appendBytesMaximum)
    {
      try Task.checkCancellation()
      guard outbox.count < ReplicationProtocol.unsentMaximum else {
        throw ReplicationError("it does not read the acknowledgements")
      }
      noteLeader()
      if append.isPartial { log.withdrawStanding() }
      isBusy = true
      var acknowledgement = AcknowledgeMessage()
      acknowledgement.ends = try await store(try append.updates.map(AppendPart.init)).positions
      acknowledgement.barrier = append.barrier
      isBusy = false
      outbox.append(acknowledgement)
      outboxChanged.wake()
      finishReads(upTo: append.read, hasPassed: true)
      if append.isCurrent { isCurrent = true }
      if append.isCurrent && !append.isPartial { log.setStanding(.confirmed, asOf: doubts) }
      if replicator.status.activeLeader != activeLeader { replicator.publish() }
      if append.campaign {
        replicator.isSuccessor = true
        replicator.electionDue.wake()
      }
    }
    throw ReplicationError("it has ended the stream")
  }

  private func noteLeader() {
    lastAppend = replicator.now
    replicator.election.heardFromLeader(now: lastAppend)
  }

  /// Stores the parts of an `Append`, and returns the synced end of each partition.
  private func store(_ parts: [AppendPart]) async throws -> [PartitionKey: Int64] {
    guard Set(parts.map(\.partition)).count == parts.count else {
      throw ReplicationError.malformed("list of partitions")
    }
    var ends: [PartitionKey: Int64] = [:]
    if log.doubts != doubts { throw ReplicationError.recovered }
    // The topic list comes first, because it may create the partitions of the other parts.
    if let list = parts.first(where: { $0.partition == .topicList }) {
      try await prepare(log.topicList, for: list)
      ends[.topicList] = try await log.topicList.append(list.update)
      try await log.applyCommitted()
      if log.doubts != doubts { throw ReplicationError.recovered }
    }
    try await log.record(
      parts.compactMap { part in
        guard let epochs = part.update.epochs, part.reset == nil,
          let partition = log.partition(part.partition)
        else { return nil }
        return (partition, epochs)
      })
    var keys = [PartitionKey]()
    var updates = [(Partition, PartitionUpdate)]()
    for part in parts where part.partition != .topicList {
      // The leader may not have applied a deletion yet.
      guard let partition = log.partition(part.partition) else { continue }
      try await prepare(partition, for: part)
      keys.append(part.partition)
      updates.append((partition, part.update))
    }
    return ends.merging(zip(keys, try await Partition.append(updates))) { $1 }
  }

  /// Performs the reset of a part, and checks its gaps.
  private func prepare(_ partition: Partition, for part: AppendPart) async throws {
    if let reset = part.reset {
      if partition.progress.end > 0 {
        // A member of the in-sync set must not empty a partition, because it may have the last copy. If it
        // has been removed from the set, it learns that within a second.
        if replicator.election.known.inSync.contains(replicator.election.own) {
          throw ReplicationError("it asks to empty \(partition.id), although this node is in the in-sync set")
        }
        replicator.logger.warning(
          "the leader no longer has the next records, copying the partition again",
          ["partition": .describing(partition.id)])
      }
      guard try await log.reset(partition, reset) else {
        let reason = "the topic list is too old to be continued, so the whole log is copied again"
        replicator.stepDown(reason)
        throw ReplicationError(reason)
      }
    }
    if let gaps = part.update.gaps {
      let directory = partition.directory
      let own = try await connection.loop.pool.perform(whenFull: .wait, refusal: { $0 as any Error }) {
        try KnownGaps.load(directory).gaps
      }
      guard own.union(gaps.ranges).ranges.count <= KnownGaps.rangesMaximum else {
        throw ReplicationError.malformed("list of gaps")
      }
    }
  }

  private func sendAcknowledgements() async throws {
    var sentRead: UInt64 = 0
    while true {
      if outbox.isEmpty && sentRead == lastRead {
        let outcome = await outboxChanged.wait(
          until: replicator.now.advanced(by: replicator.timing.acknowledgement / 2))
        if outcome == .cancelled { throw CancellationError() }
        if outcome == .woken || !isBusy { continue }
        // The leader is waiting for this node, so its silence must not start an election.
        noteLeader()
      }
      var message = AcknowledgeMessage()
      if outbox.isEmpty { message.isKeepalive = true } else { message = outbox.removeFirst() }
      message.read = lastRead
      sentRead = lastRead
      try await connection.send(message)
    }
  }

  // MARK: The barrier

  /// Asks the leader to pass the barrier, and to send its high watermarks afterwards.
  func requestRead(for waiters: [Waiter<Bool>]) {
    if waiters.isEmpty { return }
    lastRead += 1
    reads.append((lastRead, waiters))
    outboxChanged.wake()
  }

  private func finishReads(upTo number: UInt64, hasPassed: Bool) {
    while let read = reads.first, read.number <= number {
      for waiter in reads.removeFirst().waiters { waiter.resume(returning: hasPassed) }
    }
  }
}
