package import Features
import LogReplication
import Membership
import Observability
import RelayGateway
import Runtime

/// Work that a stopping leader finishes while it still serves the cluster. It gets the time that is left for the stop.
struct HandoverStep: Sendable {
  let run: @Sendable (Duration) async -> Void
}

/// Stops first on a leader, and waits for its clients before any service stops that other nodes need. Otherwise one slow client
/// would keep the whole cluster from writing.
package struct HandoverFeature: NodeFeature {
  package static let name = "handover"
  package static let roles: Set<NodeRole> = [.member]
  package static let loggingModule = "replication"
  /// The time for which the cluster waits for the services of a stopping leader.
  private static let patience = Duration.seconds(5)

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) {}

  package func start(_ scope: FeatureScope) async throws {
    guard let relay = try await scope.need(RelayFeature.self) else { return }
    let context = scope.context
    scope.onStop { [features = scope.features] deadline in
      let status = relay.network.replicator.status
      guard status.role == .leader && status.leadership.inSync.count > 1 else { return }
      let left = deadline.since(context.time.monotonic)
      await withDiscardingTaskGroup { group in
        for step in context.provided(HandoverStep.self) { group.addTask { await step.run(left) } }
      }
      await relay.drainServers()
      context.monitorLoop.spawn { await Self.endIfStillLeading(features) }
    }
  }

  /// Ends the process if a service hangs, so that the other nodes elect a leader. All that the node has acknowledged is durable.
  private static func endIfStillLeading(_ features: Features) async {
    let context = features.context
    do { try await context.time.sleep(for: patience) } catch { return }
    guard features.isLeading else { return }
    let stopping = context.health.report.components.first {
      $0.name != "node" && $0.state == .notReady(reason: "stopping")
    }
    context.logger(loggingModule).critical(
      "giving up the leadership: a service did not stop in time", ["service": .string(stopping?.name ?? "")])
    context.provided(ProcessRestart.self).first?.abandonStop()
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
