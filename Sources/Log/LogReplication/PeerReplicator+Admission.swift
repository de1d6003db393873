import Core
import EventLog
import LibP2P
import Observability
import Protobuf
import Runtime

extension PeerReplicator {
  /// Responds to a node that wants to follow, and sends it the log until the stream fails.
  func serveFollower(_ connection: PeerStream) async throws {
    try requireNode(connection.peer)
    let deadline = now.advanced(by: timing.blockage)
    guard
      let follow = try await connection.receive(
        FollowMessage.self, bytesMaximum: ReplicationProtocol.listBytesMaximum, until: deadline)
    else { return }
    let member = Leadership.Member(replica: try UUID(field: follow.replica), node: connection.peer)
    // A follower has one stream at a time, so an older stream is dead. Its end must be recorded before the
    // new stream begins.
    while let old = term?.streams.values.first(where: { $0.node == member.node }), now < deadline {
      old.close()
      try await loop.sleep(for: .milliseconds(5))
    }
    let states = try follow.states()
    if term == nil, try refusal(of: member, follow).refusal.isEmpty {
      comparison?.heard(member, states)
      electionDue.wake()
      // The wait is limited. Afterwards the node sends a new request, which includes the partitions that have
      // healed meanwhile.
      let end = now.advanced(by: timing.poll)
      while term == nil && now < end { try await loop.sleep(for: .milliseconds(5)) }
    }
    for (key, state) in states where state.isStopped {
      try await term?.partitions[key]?.stopIfBeyondHealing()
    }
    var start = try refusal(of: member, follow)
    if start.refusal.isEmpty, let term,
      let stream = admit(member, states, to: term, on: connection, response: &start)
    {
      return await stream.run(after: start)
    }
    if start.refusal.isEmpty { start.refusal = "it is \(comparisonObstacle ?? "not the leader")" }
    try await connection.send(start, until: now.advanced(by: timing.blockage))
  }

  /// Returns the response to a node that wants to follow. Its `refusal` is empty if that node may follow this
  /// node.
  private func refusal(of member: Leadership.Member, _ follow: FollowMessage) throws -> StartMessage {
    var response = StartMessage()
    let leadership = term?.state.leadership ?? election.known
    if comparison == nil || leadership.leader.node != id || term?.isLeading == false
      || follow.epoch > leadership.epoch
    {
      response.refusal = "it is not the leader"
    } else if try UUID(field: follow.cluster) != configuration.cluster {
      response.refusal = "this node's log belongs to another cluster"
    } else if try UUID(field: follow.generation) != leadership.generation {
      response.refusal = "the cluster was recovered without this node; run `varve cluster join` again"
    } else if leadership.roster[member.node]?.isWitness == true {
      response.refusal = "this node has joined as a witness, which keeps no log"
    } else if member.replica == leadership.leader.replica
      || term?.streams[member.replica].map({ $0.node != member.node }) == true
      || leadership.inSync.contains(where: { $0.replica == member.replica && $0 != member })
    {
      (response.refusal, response.needsNewID) = ("this node's log is a copy of another node's", true)
    } else if term?.streams[member.replica] != nil {
      response.refusal = "its former stream to this node has not ended yet"
    }
    return response
  }

  /// The reason why a follower's partition cannot continue from the leader's.
  private func objection(to state: FollowerPartition, of node: PeerID, _ partition: Partition) -> String? {
    if state.isStopped { return "this node's \(partition.id) has to heal first" }
    switch state.relation(to: partition.progress) {
    case .behind: return nil
    case .ahead(let shared) where shared >= state.highWatermark: return nil
    case .ahead where comparison?.hasHeard(node) != true:
      // Withdrawing the standing forces a comparison of the logs before this node can lead again.
      log?.withdrawStanding()
      term?.stepDown(
        "\(election.known.roster.name(of: node)) has committed records of \(partition.id) that this node lacks"
      )
      return "it lacks committed records, and steps down"
    case .ahead, .contradicts:
      return
        "its \(partition.id) differs from this node's in records that were committed. Nothing was changed. "
        + "Compare the records of both with `varve log export`. If the leader's are right, replace this node with "
        + "`varve cluster join --replace`; otherwise recover the cluster on this node"
    }
  }

  private func admit(
    _ member: Leadership.Member, _ reported: [PartitionKey: FollowerPartition], to term: LeaderTerm,
    on connection: PeerStream, response: inout StartMessage
  ) -> LeaderStream? {
    drainInbox()
    let (leadership, states) = (term.state.leadership, reported.filter { term.leftOut[$0.key] == nil })
    let contradicting = states.filter { key, state in
      !state.isStopped && term.partitions[key].map { state.relation(to: $0.progress) } == .contradicts
    }
    response.contradictions = contradicting.keys.map(\.message)
    // If the node contradicts the leader in some partition, its report about its other partitions is not
    // trusted.
    for (key, state) in contradicting.isEmpty ? states : contradicting {
      guard let partition = term.partitions[key],
        let reason = objection(to: state, of: member.node, partition)
      else { continue }
      response.refusal = reason
      return nil
    }
    var (ends, truncations) = ([PartitionKey: Int64](), [PartitionKey: Int64]())
    var starts: [PartitionKey: (start: StreamStart, purgedEnd: Int64)] = [:]
    for (key, state) in states {
      let start = StreamStart(follower: state, leader: term.partitions[key]?.progress)
      (starts[key], ends[key]) = ((start, state.purgedEnd), 0)
      guard case .at(let offset) = start else { continue }
      if term.partitions[key] != nil { ends[key] = offset }
      if offset < state.end && !state.isStopped { truncations[key] = offset }
    }
    // A follower may know of a deletion that a new leader has yet to apply. Otherwise a missing partition is
    // treated as empty.
    if term.log.acceptsAppends { ends.merge(term.partitions.mapValues { _ in 0 }) { listed, _ in listed } }
    switch term.state.admit(member, start: ends, now: now) {
    case .accepted:
      (response.epoch, response.truncations) = (leadership.epoch, truncations.positions)
      if term.state.isActive && leadership.inSync.contains(member) { term.state.renewVersion() }
      let stream = LeaderStream(connection, to: member, starts: starts, in: term)
      stream.leftOutEnds = reported.filter { states[$0.key] == nil }.mapValues(\.end)
      return stream
    case .needsNewID:
      response.refusal =
        "this node lacks records that it had acknowledged, so it leaves the in-sync set and catches up"
      response.needsNewID = true
    case .later: response.refusal = "it waits for etcd"
    }
    return nil
  }
}
