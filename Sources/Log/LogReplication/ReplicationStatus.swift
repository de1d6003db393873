public import Core
public import LibP2P
package import Observability
import Runtime

/// A node's view of its cluster.
public struct ReplicationStatus: Hashable, Sendable {
  public enum Role: String, Hashable, Sendable {
    case follower
    /// The node has won the election, and waits until its whole log is committed.
    case elected
    /// The node leads, and its log accepts appends.
    case leader
    case witness
  }

  /// A follower, as its leader sees it.
  public struct Follower: Hashable, Sendable {
    public let node: PeerID
    public let replica: UUID
    /// The number of records that the follower has not acknowledged.
    public let lag: Int64

    package init(node: PeerID, replica: UUID, lag: Int64) {
      self.node = node
      self.replica = replica
      self.lag = lag
    }
  }

  public var role: Role
  /// The newest `Leadership` that the node has seen.
  public var leadership: Leadership
  /// The node that serves clients, if this node is that leader or is connected to it.
  public var activeLeader: PeerID?
  /// True from the first moment in this process at which the log had all committed records. Before that its high watermarks may
  /// be behind the node's tables.
  public var hasCaughtUp = false
  /// The nodes to which a connection is open.
  public var connected: Set<PeerID> = []
  /// The followers that are connected to a leader. Their lags are up to a second old.
  public var followers: [Follower] = []
  /// The nodes that store records much more slowly than the other nodes. Only the leader knows this set, and
  /// may itself be in it.
  public var slow: Set<PeerID> = []
  /// The reason why the node neither leads nor follows.
  public var obstacle: String?
  /// The error of the last request to etcd, or to the Kafka cluster.
  public var storeFailure: String?
  /// The number of changes of the leader that this process has seen.
  public var elections = 0

  public init(role: Role, leadership: Leadership) {
    self.role = role
    self.leadership = leadership
  }
}

/// The status of a replicator, for readers on any thread.
package final class PublishedStatus: Sendable {
  private struct State {
    var status: ReplicationStatus
    var observers: [UInt64: AsyncStream<ReplicationStatus>.Continuation] = [:]
    var nextObserver: UInt64 = 0
    var isFinished = false
  }

  private let state: LockedValue<State>

  package init(_ status: ReplicationStatus) { state = LockedValue(State(status: status)) }

  package var current: ReplicationStatus { state.withLock { $0.status } }

  package var changes: AsyncStream<ReplicationStatus> {
    let (stream, observer) = AsyncStream.makeStream(
      of: ReplicationStatus.self, bufferingPolicy: .bufferingNewest(1))
    let (number, isFinished) = state.withLock { state in
      state.nextObserver += 1
      state.observers[state.nextObserver] = observer
      observer.yield(state.status)
      return (state.nextObserver, state.isFinished)
    }
    observer.onTermination = { [state] _ in state.withLock { $0.observers[number] = nil } }
    if isFinished { observer.finish() }
    return stream
  }

  package func replace(with new: ReplicationStatus) {
    let observers = state.withLock {
      exchange(&$0.status, with: new) == new ? [] : Array($0.observers.values)
    }
    for observer in observers { observer.yield(new) }
  }

  package func finish() {
    let observers = state.withLock { state in
      state.isFinished = true
      return exchange(&state.observers, with: [:])
    }
    for observer in observers.values { observer.finish() }
  }

  package func registerMetrics(in registry: MetricRegistry) {
    let current = { @Sendable [weak self] in self?.current }
    registry.gauge("varve_cluster_is_leader", help: "1 on the active leader of the cluster.") {
      current().map { $0.role == .leader ? 1 : 0 }
    }
    registry.gauge("varve_cluster_has_leader", help: "1 if the node is the active leader, or follows it.") {
      current().flatMap { $0.role == .witness ? nil : $0.activeLeader == nil ? 0 : 1 }
    }
    registry.gauge("varve_cluster_epoch", help: "The newest leader epoch that the node knows.") {
      current().map { Double($0.leadership.epoch) }
    }
    registry.gauge("varve_cluster_in_sync_replicas", help: "Replicas that have every committed record.") {
      current().map { Double($0.leadership.inSync.count) }
    }
    registry.gauge(
      "varve_cluster_in_sync_minimum", help: "The size below which the in-sync set never shrinks."
    ) { current().map { Double($0.leadership.roster.inSyncMinimum) } }
    registry.gauge("varve_cluster_nodes", help: "Nodes of the cluster, witnesses included.") {
      current().map { Double($0.leadership.roster.nodes.count) }
    }
    registry.gauge("varve_cluster_connected_nodes", help: "Other nodes to which a connection is open.") {
      current().map { Double($0.connected.count) }
    }
    registry.counter("varve_cluster_elections_total", help: "Changes of the leader that the node has seen.") {
      current().map { Double($0.elections) }
    }
    registry.gauge(
      "varve_cluster_node_slow", help: "1 if a node is much slower than the others, on the leader.",
      labels: ["node"]
    ) {
      guard let status = current(), status.role == .leader else { return [] }
      return status.leadership.roster.dataNodes.map { ([$0.name], status.slow.contains($0.id) ? 1.0 : 0.0) }
    }
    registry.gauge(
      "varve_cluster_follower_lag", help: "Records that a follower has not acknowledged, on the leader.",
      labels: ["node"]
    ) {
      guard let status = current() else { return [] }
      return status.followers.map { ([status.leadership.roster.name(of: $0.node)], Double($0.lag)) }
    }
  }
}
