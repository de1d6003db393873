import CommandLine
import Core
import FileService
import LogReplication
import Observability
import Runtime

extension Features {
  /// Nil outside a cluster, in a command, and before the replication has started.
  var clusterStatus: ReplicationStatus? {
    guard isInCluster, isServing, let replication = started(ReplicationFeature.self) else { return nil }
    return replication?.replicator.status
  }

  var relayObstacle: String? { started(RelayFeature.self)??.obstacle }

  /// The reason why the node's log takes no records, such as a disk that is full or hangs.
  var logObstacle: String? {
    switch context.health.report.components.first(where: { $0.name == LogFeature.name })?.state {
    case .notReady(let reason), .failed(let reason): String(reason.prefix(1000))
    default: nil
    }
  }

  /// True if this process may append to its log. Outside a cluster it always may.
  var isLeading: Bool { !isInCluster || clusterStatus?.role == .leader }

  /// Throws if files could not be read without a node, or would give up their last redundancy without need. Call it on the leader.
  func requireFiles(without node: String) async throws {
    guard let configuration, FilesFeature.isEnabled(in: configuration) else { return }
    switch try await running(FilesFeature.self).administrator.dependence(on: node) {
    case nil: return
    case .unchecked:
      throw CommandFailure(
        .data, "\(node) is running, and has too many chunks to check now that the files can do without them",
        hint: "run `varve cluster node drain \(node)` and wait, or run `varve files repair` and add --force")
    case .exposed(let stripes):
      throw CommandFailure(
        .data,
        "\(stripes.counted("stripe")) of files would have no spare chunk without \(node), which is running",
        hint: "run `varve cluster node drain \(node)` and wait; if the other nodes cannot take its chunks, "
          + "run `varve files repair` and add --force")
    case .lost(let stripes):
      throw CommandFailure(
        .data, "\(stripes.counted("stripe")) of files cannot be read without the disks of \(node)",
        hint:
          "bring the nodes and disks back that are away, or run `varve cluster node drain \(node)` and wait; "
          + "with `varve cluster node remove --force` the stripes are lost unless a new node gets these disks"
      )
    }
  }

  /// The error of work that needs the leader. A user sees it only if `OperationForwarding` has reached no leader either.
  var notLeader: CommandFailure {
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
  static let noLeaderReason = "no_leader"

  static var stoppedNodeOfCluster: CommandFailure {
    CommandFailure(
      .unavailable, "this node is part of a cluster, whose log only running nodes can change",
      hint: "start the node, or name a running one with --data or --node",
      reason: noLeaderReason)
  }
}

/// Stops first on a leader, and waits for its clients before any service stops that other nodes need. Otherwise one slow client
/// would keep the whole cluster from writing.
struct HandoverFeature: Feature {
  static let name = "handover"
  static let loggingModule = "replication"

  func start(_ scope: FeatureScope) async throws {
    guard let relay = try await scope.need(RelayFeature.self) else { return }
    scope.onStop { _ in
      let status = relay.replicator.status
      if status.role == .leader && status.leadership.inSync.count > 1 { await relay.drainServers() }
    }
  }
}

/// Wakes the features on standby when the node's role in its cluster changes, and reports whether clients can be served here.
struct LeaderFeature: Feature {
  static let name = "leader"
  static let loggingModule = "replication"
  /// A failover is shorter, so load balancers keep the nodes during one.
  private static let patience = Duration.seconds(10)
  private static let checkInterval = Duration.milliseconds(100)

  func start(_ scope: FeatureScope) async throws {
    guard let replication = try await scope.need(ReplicationFeature.self) else { return }
    let (replicator, features, time) = (replication.replicator, scope.features, scope.time)
    let fitness = replication.control.fitness
    scope.health.state = .notReady(reason: "waiting for a leader")
    scope.run { for await _ in replicator.statuses { features.wakeWaiting() } }
    scope.run {
      var lastServed: MonotonicInstant?
      while !scope.isStopping {
        let now = time.monotonic
        // A follower without tables of its own can serve its clients only as well as the leader does.
        let tablesFailure = fitness?.leaderTablesFailure.map { "the leader's tables are not ready: \($0)" }
        if let obstacle = Self.obstacle(replicator.status, features, tablesFailure) {
          if lastServed.map({ now.since($0) >= Self.patience }) ?? true {
            scope.health.state = .notReady(reason: obstacle)
          }
        } else {
          (lastServed, scope.health.state) = (now, .ready)
        }
        try await time.sleep(for: Self.checkInterval)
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
