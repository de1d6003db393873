import Chunks
import Features
package import FileService
import LibP2P
package import LogReplication
package import Runtime
package import Topology

/// The leader's clients of all holders. A process leads in one epoch only.
package final class Holders: Sendable {
  private let network: ChunkNetwork
  private let time: any TimeSource
  private let clients = LockedValue<[PeerID: HolderClient]>([:])
  private let epoch = LockedValue<UInt32?>(nil)

  package init(_ network: ChunkNetwork, time: any TimeSource) {
    self.network = network
    self.time = time
  }

  var status: ReplicationStatus { network.peers.replicator.status }

  /// Records the epoch and returns the leadership if this node leads, and otherwise returns nil. A deposed
  /// leader must never use the epoch of its successor.
  package func beginLeading() -> Leadership? {
    let status = status
    guard status.role == .leader, status.leadership.leader.node == network.peers.replicator.id else {
      return nil
    }
    epoch.withLock { $0 = UInt32(status.leadership.epoch) }
    return status.leadership
  }

  package func sendHeartbeats() async {
    clients.withLock { clients in
      let roster = status.leadership.roster
      clients = clients.filter { roster[$0.key] != nil }
    }
    await withDiscardingTaskGroup { group in
      for node in status.leadership.roster.dataNodes {
        group.addTask { await self.client(of: node.id).sendHeartbeat() }
      }
    }
  }

  package func ownMember(among members: [ClusterNode]) -> NodeID? {
    status.member(network.peers.replicator.id, among: members)?.id
  }

  package func membership(of members: [ClusterNode]) -> ClusterDisks.Membership? {
    if ownMember(among: members) == nil { return nil }
    let status = status
    var holders: [NodeID: HolderClient] = [:]
    for node in status.leadership.roster.dataNodes {
      if let member = status.member(node.id, among: members) { holders[member.id] = client(of: node.id) }
    }
    return ClusterDisks.Membership(
      clients: holders, nodesMinimum: min(2, status.leadership.roster.inSyncMinimum))
  }

  private func client(of node: PeerID) -> HolderClient {
    guard let epoch = epoch.withLock({ $0 }) else {
      preconditionFailure("only a leader has clients of holders")
    }
    return clients.withLock { clients in
      let client =
        clients[node] ?? HolderClient(of: "\(node)", network.transport(to: node), epoch: epoch, time: time)
      clients[node] = client
      return client
    }
  }
}
