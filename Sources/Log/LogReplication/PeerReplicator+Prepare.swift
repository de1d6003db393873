public import Core
import EventLog
import LibP2P
import Observability
import Protobuf
import Runtime

/// The request by which followers create the partitions of a large topic outside their replication stream.
/// Nothing depends on its success: a follower that has not prepared the partitions creates them when the
/// topic is committed.
extension PeerReplicator {
  private static let preparationTimeout = Duration.seconds(120)

  public func prepareFollowers(forTopic record: ByteBuffer) async {
    await loop.run { [self] in
      await withDiscardingTaskGroup { group in
        for member in election.known.inSync where member.node != id {
          group.addTask { await self.prepare(record, whileInSync: member) }
        }
      }
    }
  }

  private func prepare(_ record: ByteBuffer, whileInSync member: Leadership.Member) async {
    await withTaskGroup(of: Void.self) { group in
      group.addTask { await self.prepare(record, on: member.node) }
      group.addTask { [self] in
        while !isStopping, election.known.inSync.contains(member), await pause(timing.retry) { continue }
      }
      await group.next()
      group.cancelAll()
    }
  }

  private func prepare(_ record: ByteBuffer, on node: PeerID) async {
    let deadline = now.advanced(by: Self.preparationTimeout)
    do {
      try await peers.withStream(to: node, protocol: ReplicationProtocol.prepare) { stream in
        var request = PrepareMessage()
        request.topic = record
        try await stream.send(request, until: deadline)
        _ = try await stream.receive(until: deadline)
      }
    } catch {
      let name = election.known.roster.name(of: node)
      logger.debug("partitions not prepared", ["node": .string(name), "cause": .error(error)])
    }
  }

  func answerPrepare(_ stream: PeerStream) async throws {
    guard stream.peer == election.known.leader.node,
      let request = try await stream.receive(PrepareMessage.self, until: now.advanced(by: timing.blockage))
    else { return }
    try await log?.prepareTopic(request.topic) { [self, epoch = election.known.epoch] in
      status.leadership.epoch > epoch
    }
  }
}
