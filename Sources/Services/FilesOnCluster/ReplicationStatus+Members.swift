import Core
import Crypto
package import LibP2P
import LogReplication
import Membership
package import Runtime
package import Topology

extension ReplicationStatus {
  /// A node that has been suspect for this long is offline.
  private static let offlineAfterMilliseconds: Int64 = 30_000

  /// The commands that bring the `cluster` domain in line with the nodes as their leader sees them. The
  /// roster in etcd decides who belongs to the cluster, because it is needed before the log can be read. The
  /// domain records its history.
  ///
  /// - Parameter members: the members of the domain, including removed members.
  package func changes(to members: [ClusterNode], now: Timestamp) -> [TopologyCommand] {
    let roster = leadership.roster
    let leader = leadership.leader.node
    let gone = departed(among: members)
    let removals = gone.map {
      TopologyCommand.remove($0.id, reason: "it has left the cluster", isForced: true)
    }
    var commands: [TopologyCommand] = []
    for node in roster.nodes {
      guard let member = member(node.id, among: members) else {
        commands.append(.join(node.id.memberID, name: node.name))
        continue
      }
      let liveness: Liveness =
        switch member.liveness {
        case _ where node.id == leader || connected.contains(node.id): .online
        case .online: .suspect
        case .suspect where member.livenessSince > now.milliseconds - Self.offlineAfterMilliseconds: .suspect
        case .suspect, .offline: .offline
        }
      if member.standing != .removed && liveness != member.liveness {
        commands.append(.reportLiveness(member.id, liveness))
      }
    }
    // Removals go first, since they free names that new nodes may need. If they would remove the last member,
    // which is refused, they go last.
    return members.count { $0.standing != .removed } > gone.count ? removals + commands : commands + removals
  }

  /// Finds a node of the roster in the domain. The first node may have been a member before it had a key.
  package func member(_ id: PeerID, among members: [ClusterNode]) -> ClusterNode? {
    guard let node = leadership.roster[id] else { return nil }
    let memberID = id.memberID
    return members.first { $0.id == memberID }
      ?? members.first {
        $0.name == node.name && $0.standing != .removed && !departed(among: members).contains($0)
      }
  }

  private func departed(among members: [ClusterNode]) -> [ClusterNode] {
    let roster = leadership.roster
    let leader = leadership.leader.node
    var gone = members.filter { member in
      member.id.isDerived && member.standing != .removed
        && !roster.nodes.contains { $0.id.memberID == member.id }
    }
    // A recovered node has a new key. Its former member keeps the name for as long as it is the last member,
    // which cannot be removed.
    if members.count(where: { $0.standing != .removed }) == gone.count {
      gone.removeAll { $0.name == roster.name(of: leader) }
    }
    return gone
  }
}

extension PeerID {
  package var memberID: NodeID { NodeID(UUID(version5: .urls, name: "/p2p/\(self)")) }
}
