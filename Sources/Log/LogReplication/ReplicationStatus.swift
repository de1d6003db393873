public import Core
public import LibP2P
import Observability

/// A node's view of its cluster.
public struct ReplicationStatus: Hashable, Sendable {
  public enum Role: String, Hashable, Sendable {
    case follower
    /// It has won the election, and waits until its whole log is committed.
    case elected
    /// Its log accepts appends.
    case leader
    case witness
  }

  /// A follower, as its leader sees it.
  public struct Follower: Hashable, Sendable {
    public let node: PeerID
    public let replica: UUID
    /// The number of records that it has not acknowledged.
    public let lag: Int64
  }

  public var role: Role
  /// The newest value of etcd's that the node has seen.
  public var leadership: Leadership
  /// The node that serves clients, if this node is it or is connected to it.
  public var activeLeader: PeerID?
  /// True from the first moment in this process at which the log had all committed records. Before that its high watermarks may
  /// be behind the node's tables.
  public var hasCaughtUp = false
  /// The nodes to which a connection is open.
  public var connected: Set<PeerID> = []
  /// The followers that are connected to a leader. Their lags are up to a second old.
  public var followers: [Follower] = []
  /// The reason why the node neither leads nor follows.
  public var obstacle: String?
  /// The error of the last request to etcd.
  public var storeFailure: String?
  /// The number of changes of the leader that this process has seen.
  public var elections = 0

  public init(role: Role, leadership: Leadership) {
    self.role = role
    self.leadership = leadership
  }
}

extension Replicator {
  func registerMetrics(in registry: MetricRegistry) {
    let gauges: [(String, String, @Sendable (ReplicationStatus) -> Int)] = [
      ("is_leader", "1 on the active leader of the cluster.", { $0.role == .leader ? 1 : 0 }),
      (
        "has_leader", "1 if the node is the active leader, or follows it.", { $0.activeLeader == nil ? 0 : 1 }
      ),
      ("epoch", "The newest leader epoch that the node knows.", { Int($0.leadership.epoch) }),
      ("in_sync_replicas", "Replicas that have every committed record.", { $0.leadership.inSync.count }),
      (
        "in_sync_minimum", "The size below which the in-sync set never shrinks.",
        { $0.leadership.roster.inSyncMinimum }
      ),
      ("nodes", "Nodes of the cluster, witnesses included.", { $0.leadership.roster.nodes.count }),
      ("connected_nodes", "Other nodes to which a connection is open.", { $0.connected.count }),
      ("etcd_up", "1 if the last request to etcd succeeded.", { $0.storeFailure == nil ? 1 : 0 }),
    ]
    for (name, help, value) in gauges {
      registry.gauge("varve_cluster_\(name)", help: help) { [weak self] in
        self.map { Double(value($0.status)) }
      }
    }
    registry.counter("varve_cluster_elections_total", help: "Changes of the leader that the node has seen.") {
      [weak self] in self.map { Double($0.status.elections) }
    }
    registry.gauge(
      "varve_cluster_follower_lag", help: "Records that a follower has not acknowledged, on the leader.",
      labels: ["node"]
    ) { [weak self] in
      guard let status = self?.status else { return [] }
      return status.followers.map { ([status.leadership.roster.name(of: $0.node)], Double($0.lag)) }
    }
  }
}
