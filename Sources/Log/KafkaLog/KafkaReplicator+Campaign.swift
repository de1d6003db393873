import Core
import EventLog
import LibP2P
import LogReplication
import Runtime

extension KafkaReplicator {
  /// Fences the former leader, and commits this node's election. Returns nil if there is a leader after all.
  func campaign() async throws -> (installation: Installation, writer: KafkaWriter)? {
    guard let follower else { return nil }
    if let defect = log.defect() { throw defect }
    // Test a write first, because a winner whose disk is full or hangs would only delay the other nodes.
    try await log.updateReplica { _ in }
    // If another node has records that Kafka has lost, a new leader would reuse their offsets for other
    // records.
    if let node = await peers.nodeAheadOfKafka(among: status.connected) {
      throw ReplicationError(
        "\(known.roster.name(of: node)) has records that the Kafka cluster lacks; see docs/guides/kafka/as-log.md#recover-from-the-loss-of-kafka"
      )
    }
    // After an outage of its own network, this node may not have read yet that the leader is still working.
    guard try await follower.committedEnd() <= follower.copiedEnd, isElectionDue else { return nil }
    let writer = try await KafkaWriter(fencing: kafka, time: loop.time)
    do {
      let deadline = now.advanced(by: KafkaLog.transactionTimeout)
      var heartbeat = now
      while try await !writer.hasStoppedOthers(asReadBy: follower) {
        guard self.follower === follower, now < deadline else { throw ReplicationError(obstacle) }
        if now.since(heartbeat) >= timing.electionTimeout / 2 {
          try await writer.commit()
          heartbeat = now
        }
        try await loop.sleep(for: .milliseconds(2))
      }
      writer.bounds = follower.bounds
      let installation = try elected(follower.installation, writer.bounds)
      try await writer.commit(installation)
      return (installation, writer)
    } catch {
      await writer.close()
      throw error
    }
  }

  /// Returns the `Installation` with which this node begins its epoch. Throws unless its log is exactly what
  /// Kafka has.
  func elected(_ found: Installation?, _ bounds: [PartitionID: PartitionBounds]) throws
    -> Installation
  {
    guard var installation = found, let replica = log.replica,
      let index = installation.leadership.roster.nodes.firstIndex(where: { $0.id == id })
    else { throw ReplicationError("it was removed from the cluster") }
    for topic in log.topicsWithList {
      for partition in topic.partitions {
        let (own, kafka) = (partition.progress, bounds[partition.id])
        guard kafka?.topicID == topic.id, kafka?.end == own.end, own.highWatermark == own.end else {
          throw ReplicationError("its \(partition.id) does not end where that of the Kafka cluster does")
        }
      }
    }
    var value = installation.leadership
    (value.epoch, value.version) = (value.epoch + 1, value.version + 1)
    value.leader = Leadership.Member(replica: replica.replica, node: id)
    value.inSync = [value.leader]
    value.roster.nodes[index].address = advertised
    installation.leadership = value
    return installation
  }
}
