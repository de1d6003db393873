import Core
public import EventLog
import LibP2P
import Observability
import Protobuf
import Runtime

/// The one request by which a node gets records that it has lost: for a partition that heals, and for the winner of an election.
extension PeerReplicator {
  public func sources(of partition: Partition) -> [CopySource] {
    guard let key = log?.key(of: partition) else { return [] }
    let (status, leader) = (status, status.leadership.leader.node)
    let nodes = status.leadership.roster.dataNodes.map(\.id).filter(status.connected.contains)
    return (nodes.filter { $0 == leader } + nodes.filter { $0 != leader }).map { node in
      { @Sendable range in try await self.loop.run { try await self.fetch(range, of: key, from: node) } }
    }
  }

  private func fetch(_ range: Range<Int64>, of key: PartitionKey, from node: PeerID) async throws
    -> PartitionCopy
  {
    try await withStream(to: node, protocol: ReplicationProtocol.fetch) { [self] stream in
      let deadline = now.advanced(by: timing.blockage * 2)
      try await stream.send(
        FetchMessage(range, of: key, generation: election.known.generation), until: deadline)
      guard
        let response = try await stream.receive(
          CopyMessage.self, bytesMaximum: ReplicationProtocol.appendBytesMaximum, until: deadline)
      else { throw ReplicationError("\(election.known.roster.name(of: node)) does not have the partition") }
      var copy = try PartitionCopy(response)
      // Check the epoch, because a leader that was replaced does not learn that at once.
      copy.isAuthoritative =
        response.hasLeaderEpoch && response.leaderEpoch >= max(election.known.epoch, log?.replica?.epoch ?? 0)
      return copy
    }
  }

  func answerFetch(_ stream: PeerStream) async throws {
    try requireNode(stream.peer)
    guard
      let request = try await stream.receive(
        FetchMessage.self, bytesMaximum: 1024, until: now.advanced(by: timing.blockage)),
      try UUID(field: request.generation) == log?.replica?.generation,
      let partition = log?.partition(try PartitionKey(request.partition))
    else { return }
    // A leader may need this very node in order to become active, so its copy is authoritative as soon as it
    // has compared its log.
    let epoch = term?.state.leadership.epoch
    var response = try await partition.copy(of: try request.range()).message
    if let epoch, term?.isLeading == true, partition.status == .open, partition.damage == nil {
      response.leaderEpoch = epoch
    }
    try await stream.send(response, until: now.advanced(by: timing.blockage * 2))
  }

  /// Adopts the leader's epochs if the leader has the same last committed batch. The stored epochs are then
  /// outdated, not the records.
  func correctEpochs(of partition: Partition, _ key: PartitionKey, in log: EventLog, from leader: PeerID)
    async throws
  {
    let committed = partition.progress.highWatermark
    let last = max(0, committed - 1)..<committed
    let own = try await partition.copy(of: last)
    let other = try await fetch(last, of: key, from: leader)
    if own.batches.isEmpty || other.batches.isEmpty { return }
    var (mine, theirs) = (
      try RecordBatchHeader(parsing: own.batches.readable),
      try RecordBatchHeader(parsing: other.batches.readable)
    )
    mine.leaderEpoch = theirs.leaderEpoch
    guard mine == theirs, other.progress.lastEpoch > partition.progress.lastEpoch else { return }
    logger.warning("outdated leader epochs replaced", ["partition": .describing(partition.id)])
    log.withdrawStanding()
    try await partition.truncate(to: committed)
    try await log.record([(partition, other.progress.epochs)])
  }

  // MARK: After an election

  /// Performs the steps of `comparison`, and returns when the node may lead. The log must not change before the term begins.
  func completeLog(_ log: EventLog, epoch: Int32) async throws {
    var hasHealed = false
    while true {
      try Task.checkCancellation()
      guard election.known.epoch == epoch else {
        throw ReplicationError("a later leader was elected meanwhile")
      }
      try await log.applyCommitted()
      let partitions = log.partitionsByKey.filter { $1.status == .open }
      switch comparison?.next(partitions.mapValues(\.progress), now: now) ?? .lead {
      case .lead:
        // The other nodes are connected now. A partition that is still damaged afterwards is left out.
        if log.defect() == nil || exchange(&hasHealed, with: true) { return }
        await log.heal(isUrgent: true)
      case .stepDown(let reason): throw ReplicationError(reason)
      case .stop(let key, let committed): try await partitions[key]?.noteLoss(before: committed)
      case .wait(let reason):
        if exchange(&comparisonObstacle, with: reason) != reason { publish() }
        _ = await electionDue.wait(until: now.advanced(by: timing.retry))
      case .take(let tails, let node):
        for tail in tails where comparison?.hasHeard(node) == true {
          if let partition = partitions[tail.partition] {
            try await take(tail, into: partition, of: log, from: node)
          }
        }
      }
    }
  }

  private func take(
    _ tail: LogComparison.Tail, into partition: Partition, of log: EventLog, from node: PeerID
  ) async throws {
    let name = LoggingValue.string(election.known.roster.name(of: node))
    if tail.shared < tail.end {
      logger.info(
        "fetching records that may have been committed",
        [
          "partition": .describing(partition.id), "node": name, "from": .int(Int(tail.shared)),
          "to": .int(Int(tail.end)),
        ])
    }
    try await partition.truncate(beforeBatchAt: tail.shared)
    while case let own = partition.progress, own.end < tail.end {
      let copy: PartitionCopy
      do { copy = try await fetch(own.end..<tail.end, of: tail.partition, from: node) } catch {
        logger.warning("fetching records failed", ["node": name, "cause": .error(error)])
        comparison?.forget(node)
        return
      }
      let other = copy.progress
      if StreamStart(follower: FollowerPartition(own), leader: other) == .reset {
        if own.end > own.first {
          try await partition.startOver(because: "no other node has the records that follow its end")
          throw ReplicationError("\(partition.id) has lost records")
        }
        let reset = PartitionReset(start: other.first, purgedEnd: other.purgedEnd, epochs: other.epochs)
        guard try await log.reset(partition, reset) else {
          throw ReplicationError("the topic list is copied again")
        }
        continue
      }
      if copy.batches.isEmpty { break }
      var update = PartitionUpdate()
      (update.batches, update.segmentBase, update.highWatermark) = (
        copy.batches, copy.segmentBase, tail.highWatermark
      )
      (update.epochs, update.gaps) = (other.epochs, copy.gaps == .none ? nil : copy.gaps)
      _ = try await partition.append(update)
    }
    var update = PartitionUpdate()
    (update.highWatermark, update.deletedBefore) = (tail.highWatermark, tail.deletedBefore)
    let end = try await partition.append(update)
    comparison?.exhausted(node, tail.partition, at: end)
  }
}
