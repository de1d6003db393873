package import CommandLine
import Disk
package import LogReplication
package import Observability
import Runtime

/// The features of a process. In a node they start in the order of their list; in a command-line command each
/// starts when it is first needed.
package final class Features: Sendable {
  private static let commandStopTimeout = Duration.seconds(30)

  package let context: NodeContext
  /// True in a long-running process; false in a command-line command.
  package let isServing: Bool
  /// The configuration from which features are created on demand; nil in a process with settings of its own,
  /// such as a volume server.
  package let source: (any FeatureSource)?
  /// The node's replicator. On a node of a cluster it is nil until replication has started, and in a
  /// command-line command.
  let replicator: LockedValue<(any Replicator)?>
  private let entries = LockedValue<[any FeatureEntry]>([])
  private let starts = KeyedMutex<String>()
  private let unlock: (@Sendable () throws -> Void)?

  /// - Parameters:
  ///   - features: the features of a serving process, in the order of their start.
  ///   - unlock: set for a command. `close` calls it to release the data directory.
  package init(
    _ features: [any Feature], in context: NodeContext, source: (any FeatureSource)? = nil,
    unlock: (@Sendable () throws -> Void)? = nil
  ) throws {
    self.context = context
    self.source = source
    self.unlock = unlock
    isServing = unlock == nil
    replicator = LockedValue(
      context.isInCluster ? nil : try SoloReplicator(name: LockHolder.current(time: context.time).host))
    let services = features.map { $0.service(in: self) }
    entries.withLock { $0 = services }
  }

  /// The features as the services of `NodeContext.serviceGroup`.
  package var services: [any Service] { entries.withLock { $0 } }

  /// Returns the running value of a feature. Throws if the feature is off, or if the node has not started it
  /// yet. In a command, this starts the feature and its dependencies.
  package func running<Needed: Feature>(_ feature: Needed.Type) async throws -> Needed.Running {
    if !isServing { try await starts.withLock(Needed.name) { try await startIfMissing(feature) } }
    guard let service = service(of: feature) else {
      let key = source?.keyToEnable(feature)
      throw CommandFailure(.configuration, "the feature \(Needed.name) is off", hint: key.map { "set \($0)" })
    }
    return try service.running()
  }

  /// The running value of a feature if it has started. Unlike `running`, it starts nothing.
  package func started<Found: Feature>(_ feature: Found.Type) -> Found.Running? {
    try? service(of: feature)?.running()
  }

  /// True for a feature that is enabled, but has not started.
  package func isWaiting(_ feature: (some Feature).Type) -> Bool { service(of: feature)?.hasStarted == false }

  /// True for a feature whose start is suspended.
  func isOnStandby(_ feature: (some Feature).Type) -> Bool {
    service(of: feature).map { $0.isOnStandby && !$0.hasStarted } ?? false
  }

  /// Returns a reference by which a service reaches a feature that starts later, or only on the leader.
  package func reference<Found: Feature, Value>(
    to feature: Found.Type, _ part: @escaping @Sendable (Found.Running) -> Value
  ) -> FeatureReference<Value> {
    FeatureReference(
      started: { self.started(feature).map(part) }, running: { part(try await self.running(feature)) })
  }

  /// The name of the first feature that waits for the node to lead its cluster.
  package var firstOnStandby: String? { entries.withLock { $0 }.first { $0.isOnStandby }?.name }

  /// True if the node leads, and no earlier feature is still on standby. This makes a new leader start its
  /// features in the same order as a single node.
  func mayLead(_ name: String) -> Bool {
    isLeading && !entries.withLock { $0 }.prefix { $0.name != name }.contains { $0.isOnStandby }
  }

  /// The reason why something that a running feature requires has stopped working; nil if all its
  /// requirements work.
  package func obstacle(of feature: (some Feature).Type) -> String? { service(of: feature)?.scope?.obstacle }

  /// Suspends a feature's start until something may have changed. A command does not wait.
  ///
  /// - Parameter condition: while it is false, the start is not woken every second.
  func standBy(_ name: String, until condition: (@Sendable () -> Bool)? = nil) async throws {
    guard isServing, let entry = entries.withLock({ $0 }).first(where: { $0.name == name }) else {
      throw notLeader
    }
    try await entry.standBy(until: condition)
  }

  /// The name of the first feature that has waited for the other nodes, and is now going on with its start.
  package var firstOpening: String? { entries.withLock { $0 }.first(where: \.isOpening)?.name }

  /// Lets the features that wait try again at once.
  package func wakeWaiting() {
    for entry in entries.withLock({ $0 }) { entry.wake() }
  }

  private func service<Found: Feature>(of feature: Found.Type) -> FeatureService<Found>? {
    entries.withLock { $0 }.lazy.compactMap { $0 as? FeatureService<Found> }.first
  }

  // MARK: Commands

  private func startIfMissing(_ feature: (some Feature).Type) async throws {
    guard service(of: feature) == nil,
      let service = try source?.create(feature, in: context)?.service(in: self)
    else { return }
    try await service.start()
    // The feature's dependencies were added during its start, so they stop after the feature.
    entries.withLock { $0.append(service) }
  }

  package func close() async throws {
    let deadline = context.time.monotonic.advanced(by: Self.commandStopTimeout)
    while let service = entries.withLock({ $0.popLast() }) { await service.stop(deadline: deadline) }
    await context.loops.shutdown()
    _ = context.logs.close(within: ServiceGroup.Limits().flushWithin)
    try unlock?()
  }
}

/// The configuration from which a command creates features when it needs them: `NodeConfiguration`.
package protocol FeatureSource: Sendable {
  func keyToEnable(_ feature: any Feature.Type) -> String?
  /// Creates a feature; nil if the configuration disables it.
  func create(_ feature: any Feature.Type, in context: NodeContext) throws -> (any Feature)?
}

/// `Features.started` and `Features.running`, for one feature.
package struct FeatureReference<Value: Sendable>: Sendable {
  package let started: @Sendable () -> Value?
  package let running: @Sendable () async throws -> Value
}

// MARK: Cluster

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
