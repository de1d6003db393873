package import Features
import LogReplication
import Membership
import Observability
import RelayGateway
import Runtime

/// Stops first on a leader, and waits for its clients before any service stops that other nodes need. Otherwise one slow client
/// would keep the whole cluster from writing.
package struct HandoverFeature: NodeFeature {
  package static let name = "handover"
  package static let roles: Set<NodeRole> = [.member]
  package static let loggingModule = "replication"

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) {}

  package func start(_ scope: FeatureScope) async throws {
    guard let relay = try await scope.need(RelayFeature.self) else { return }
    scope.onStop { _ in
      let status = relay.network.replicator.status
      if status.role == .leader && status.leadership.inSync.count > 1 { await relay.drainServers() }
    }
  }
}

/// Wakes the features on standby when the node's role in its cluster changes, and reports whether clients can be served here.
struct LeaderFeature: NodeFeature {
  static let name = "leader"
  static let roles: Set<NodeRole> = [.member, .witness]
  static let loggingModule = "replication"
  /// A failover is shorter, so load balancers keep the nodes during one.
  private static let patience = Duration.seconds(10)
  /// While the node is not ready.
  private static let checkInterval = Duration.milliseconds(100)

  init(_ configuration: NodeConfiguration, _ context: NodeContext) {}

  func start(_ scope: FeatureScope) async throws {
    guard let replication = try await scope.need(ReplicationFeature.self) else { return }
    let replicator = replication.replicator
    let features = scope.features
    let time = scope.time
    let fitness = replication.control.fitness
    scope.health.state = .notReady(reason: "waiting for a leader")
    scope.run { for await _ in replicator.statuses { features.wakeWaiting() } }
    scope.monitor {
      var lastServed: MonotonicInstant?
      var lastObstacle = time.monotonic
      while !scope.isStopping {
        let now = time.monotonic
        // A follower without tables of its own can serve its clients only as well as the leader does.
        let tablesFailure = fitness?.leaderTablesFailure.map { "the leader's tables are not ready: \($0)" }
        if let obstacle = Self.obstacle(replicator.status, features, tablesFailure) {
          lastObstacle = now
          if lastServed.map({ now.since($0) >= Self.patience }) ?? true {
            scope.health.state = .notReady(reason: obstacle)
          }
        } else if lastServed == nil, now.since(lastObstacle) < Self.patience, let name = features.firstOpening
        {
          // A port is closed for a moment when its server takes it from the relay.
          scope.health.state = .notReady(reason: "starting \(name)")
        } else {
          lastServed = now
          scope.health.state = .ready
        }
        try await time.sleep(
          until: time.tick(in: scope.health.state == .ready ? .seconds(1) : Self.checkInterval))
      }
    }
  }

  private static func obstacle(_ status: ReplicationStatus, _ features: Features, _ tablesFailure: String?)
    -> String?
  {
    switch status.role {
    case .witness: status.obstacle
    case .leader: features.firstOnStandby.map { "starting \($0)" }
    case .follower, .elected:
      status.activeLeader == nil
        ? status.obstacle ?? "waiting for a leader" : features.relayObstacle ?? tablesFailure
    }
  }
}
