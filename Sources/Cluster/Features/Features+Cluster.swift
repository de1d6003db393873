package import CommandLine
package import LogReplication
import Runtime

extension Features {
  package var isInCluster: Bool { context.isInCluster }

  /// Sets the replicator of a node in a cluster for the time in which it runs.
  package func attach(_ running: (any Replicator)?) { replicator.withLock { $0 = running } }

  private var status: ReplicationStatus? { replicator.withLock { $0 }?.status }

  /// The status for reports about the other nodes; nil outside a cluster, or if the replication has not
  /// started.
  package var clusterStatus: ReplicationStatus? { isInCluster ? status : nil }

  /// True once the log has caught up with all committed records.
  package var hasCaughtUp: Bool { status?.hasCaughtUp == true }

  package var relayObstacle: String? { context.provided(PeerNetwork.self).last?.obstacle }

  /// True if this process may append to its log.
  package var isLeading: Bool { status?.role == .leader }

  /// The error of work that needs the leader. A user sees it only if `OperationForwarding` has reached no leader either.
  package var notLeader: CommandFailure {
    guard isServing else { return .stoppedNodeOfCluster }
    if clusterStatus?.role == .witness {
      return CommandFailure(
        .unavailable, "this node is a witness, and has no data", hint: "send the request to any other node")
    }
    guard let status = clusterStatus,
      let leader = status.activeLeader.flatMap({ status.leadership.roster[$0] })
    else {
      return CommandFailure(
        .unavailable, "only the leader of the cluster makes changes, and this node knows of none",
        hint: clusterStatus?.obstacle, reason: CommandFailure.noLeaderReason)
    }
    return CommandFailure(
      .unavailable, "the leader of the cluster, \(leader.name), has not taken the request",
      hint: relayObstacle ?? "it may be starting or stopping, so try again",
      reason: CommandFailure.noLeaderReason)
  }
}

extension CommandFailure {
  package static let noLeaderReason = "no_leader"

  package static var stoppedNodeOfCluster: CommandFailure {
    CommandFailure(
      .unavailable, "this node is part of a cluster, whose log only running nodes can change",
      hint: "start the node, or name a running one with --data or --node",
      reason: noLeaderReason)
  }
}
