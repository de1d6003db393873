import Cluster
import Core
import Crypto
import LibP2P
import LogReplication
import Runtime

extension ReplicationStatus {
  /// A node that has been suspect for this long is offline.
  private static let offlineAfterMilliseconds: Int64 = 30_000

  /// The commands that bring the `cluster` domain in line with the nodes as their leader sees them. The roster in etcd decides who
  /// belongs to the cluster, because it is needed before the log can be read. The domain records its history.
  ///
  /// - Parameter members: those of the domain, with the removed ones.
  func changes(to members: [ClusterNode], now: Timestamp) -> [ClusterCommand] {
    let (roster, leader) = (leadership.roster, leadership.leader.node)
    var gone = members.filter { member in
      member.id.isDerived && member.standing != .removed
        && !roster.nodes.contains { $0.id.memberID == member.id }
    }
    // A recovered node has a new key. Its former member keeps the name for as long as it is the last one, which cannot be removed.
    if members.count(where: { $0.standing != .removed }) == gone.count {
      gone.removeAll { $0.name == roster.name(of: leader) }
    }
    func member(_ node: Roster.Node) -> ClusterNode? {
      members.first { $0.id == node.id.memberID }
        ?? members.first { member in
          member.name == node.name && member.standing != .removed && !gone.contains { $0.id == member.id }
        }
    }
    let removals = gone.map {
      ClusterCommand.remove($0.id, reason: "it has left the cluster", isForced: true)
    }
    let detector = roster[leader].flatMap(member).flatMap { $0.standing == .removed ? nil : $0.id }
    var commands: [ClusterCommand] = []
    for node in roster.nodes {
      guard let member = member(node) else {
        commands.append(.join(NewNode(id: node.id.memberID, name: node.name, addresses: [node.multiaddress])))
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
        commands.append(.reportLiveness(LivenessReport(member.id, is: liveness, detector: detector)))
      }
    }
    // A removal frees a name that a new node may need. But the last member cannot be removed, and then it comes second.
    return members.count { $0.standing != .removed } > gone.count ? removals + commands : commands + removals
  }
}

extension PeerID {
  var memberID: NodeID { NodeID(UUID(version5: .urls, name: "/p2p/\(self)")) }
}

extension NodeID {
  /// True if it was computed from the key of a node. Those that the domain generates have version 7.
  fileprivate var isDerived: Bool { uuid.version == 5 }
}
