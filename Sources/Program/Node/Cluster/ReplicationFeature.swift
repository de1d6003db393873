import Bangumi
import Capture
import Core
package import Crypto
import Database
import EventLog
package import Features
import LibP2P
package import LogReplication
package import Membership
import NodeTables
import Observability
package import Runtime
import Sync

/// The node's part in a cluster: the replicator and the control plane. A `ReplicationEngine` takes the steps in which
/// etcd and Kafka differ.
package struct ReplicationFeature: NodeFeature {
  package static let name = "replication"
  package static let roles = Set(NodeRole.allCases)
  package static let notInSync = "not in sync"
  private static let keysInterval = Duration.seconds(1)
  private static let progressInterval = Duration.seconds(5)

  private let node: NodeConfiguration
  private var configuration: ClusterConfiguration { node.cluster }
  /// The names of the features that are on.
  private let services: [String]
  private let directory: ClusterDirectory
  /// Nil outside a cluster.
  private let restart: ProcessRestart?

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    node = configuration
    services = Features.ofNode.filter { $0.roles.contains(.single) && $0.isEnabled(in: configuration) }.map {
      $0.name
    }
    directory = ClusterDirectory(in: configuration.dataPath)
    @Sendable func secrets() -> String? {
      context.provided(SecretReloader.self).first.flatMap { ConfigurationReader.keepAcrossExec($0.files) }
    }
    restart = configuration.isInCluster ? ProcessRestart(context, inheritance: secrets) : nil
    if let restart { context.provide(restart) }
  }

  /// Returns nil on a node that is not part of a cluster.
  package func start(_ scope: FeatureScope) async throws -> Replication? {
    guard scope.isServing else { return nil }
    guard let restart else {
      scope.provide(try await scope.openSharedKeys(node))
      return nil
    }
    return try await start(node.engine, restart, scope)
  }

  private func start(_ engine: some ReplicationEngine, _ restart: ProcessRestart, _ scope: FeatureScope)
    async throws -> Replication
  {
    let (cluster, key, stored, leadership) = try await scope.loops.pool.perform { [directory] in
      (try directory.clusterID(), try directory.key(), try directory.node(), try directory.leadership())
    }
    let log = stored.isWitness ? nil : try await scope.need(LogFeature.self)
    // Busy gateways must not delay the requests of an election.
    let loop = try EventLoop.start(name: "etcd", pool: scope.loops.pool, time: scope.time)
    scope.onStop { _ in await loop.shutdown() }
    let own = try await engine.locate(stored, on: loop)
    if own != stored {
      try await scope.loops.pool.perform { [directory] in try directory.store(own, of: cluster) }
    }
    let address = try await configuration.listenAddress(for: own.address, on: loop)
    let member = StartingMember(
      cluster: cluster, own: own, roster: leadership.roster, listenAddress: address, log: log,
      restart: restart, loop: loop)
    let membership = try await engine.openMembership(for: member, scope)

    let setup = LockedValue(Dictionary(services.map { ("the service \($0)", "") }) { first, _ in first })
    let keys = try await openKeys(reportingIn: setup, scope)
    let space = try await scope.need(DiskFeature.self)
    let fitness = try log.map { try monitorFitness(of: $0, space: space, restart, on: loop, scope) }
    let control = ClusterControl(
      cluster: cluster, own: own, membership: membership, fitness: fitness, restart: restart, log: log,
      services: NodeServices(
        name: own.name, engine: engine, setup: setup, features: scope.features, logger: scope.logger),
      keys: keys, scope)
    var options = ReplicatorConfiguration(
      key: key, cluster: cluster, leadership: leadership, address: .ip(address, port: own.address.port))
    options.timing = configuration.timing
    options.handlers = control.handlers
    options.handlers[ClockComparison.protocolName] = { try await ClockComparison.respond(on: $0) }
    options.time = scope.time
    if configuration.catchUpRate > 0 { options.catchUpRate = max(configuration.catchUpRate, 1 << 20) }
    let replicator = try await engine.makeReplicator(options, for: member, in: membership, scope)
    control.attach(replicator)
    for watched in [loop, replicator.loop] { scope.provide(watched) }
    scope.onStop { [logger = scope.logger] _ in
      let hasLed = replicator.status.role == .leader
      await replicator.stop(successor: restart.successor)
      // Commands on the stopped node must know that another one has gone on.
      let last = replicator.status.leadership
      if hasLed && last.leader.node != own.id { await remember(last, on: loop, logger) }
    }
    try fitness?.start(scope, control, on: replicator.loop)
    try await replicator.start()
    if let secret = configuration.bootstrap.secret, !configuration.bootstrap.nodes.isEmpty, !own.isWitness {
      let server = try BootstrapPort(secret).open(
        for: own, at: address, on: scope.loops, logger: scope.logger
      ) {
        do { return .token(try await control.createToken().text()) } catch {
          return .unavailable(reason: "\(error)")
        }
      }
      scope.onStop { _ in _ = await server.drain(within: .zero) }
    }

    scope.spawn(on: loop) { [logger = scope.logger] in
      await remember(replicator, since: leadership, in: membership, on: loop, logger)
    }
    try engine.supervise(membership, control, on: loop, scope)
    if log != nil {
      scope.every(Self.keysInterval, "shared-keys", on: replicator.loop) { try await control.followKeys() }
      scope.every(Self.progressInterval, "catch-up", on: loop) { [logger = scope.logger] in
        let status = replicator.status
        guard !status.hasCaughtUp, let report = await control.report(of: status.leadership.leader.node),
          let lag = report.lags.first(where: { $0.node == own.id.description })
        else { return }
        logger.info("copying the log", ["records_left": .int(Int(lag.records))])
      }
    }
    // Open files still take writes, so the node would go on counting as a copy, or lead a cluster that can do nothing.
    scope.every(.seconds(1), "data-directory") {
      try await scope.context.checks.perform { restart.endIfDeleted() }
    }
    scope.reportHealth { Self.health(replicator.status, membership) }
    scope.logger.info(
      "replication started",
      [
        "cluster": .string(leadership.roster.name), "node": .string(own.name),
        "address": .describing(own.address),
      ])
    scope.features.attach(replicator)
    scope.onStop { [features = scope.features] _ in features.attach(nil) }
    return Replication(replicator: replicator, key: key, node: own, listenAddress: address, control: control)
  }

  private func openKeys(reportingIn setup: LockedValue<[String: String]>, _ scope: FeatureScope) async throws
    -> SharedKeyStore
  {
    let noteKeys: @Sendable () throws -> Void = { [directory, node, logger = scope.logger] in
      // The copy of a replaced key must never be restored.
      try directory.repair(keys: [SharedKey.localUser], logger: logger)
      let digests = try JoinFiles(directory).keyDigests(for: node)
      setup.withLock { $0.merge(digests) { _, new in new } }
    }
    try await scope.loops.pool.perform(noteKeys)
    return try await scope.openSharedKeys(node, onChange: noteKeys)
  }

  private func monitorFitness(
    of log: EventLog, space: LockedValue<SpaceBudget>, _ restart: ProcessRestart, on loop: EventLoop,
    _ scope: FeatureScope
  ) throws -> FitnessMonitor {
    var essential = node.reservedNames
    essential.topics.subtract([SyncDomain.topicText, CaptureProjection.topicText, TimelineDomain.topicText])
    essential.topicPrefixes = [TopicName.orderPrefix]
    let fitness = FitnessMonitor(
      log: log, essential: essential, space: space, tablesName: ProjectionsFeature.name,
      sharesTables: node.sharesTablesInCluster,
      electionTimeout: configuration.electionTimeout, restart: restart, context: scope.context)
    switch try ReadModelStorage(node) {
    case .schemas(let settings):
      scope.spawn(on: loop) {
        await settings.monitor(
          every: FitnessMonitor.interval, timeout: configuration.electionTimeout, on: loop
        ) {
          fitness.noteDatabase(failure: $0?.description)
        }
      }
    case .directory(let tables):
      scope.every(FitnessMonitor.interval, "table-space", after: .zero) {
        try await scope.context.checks.perform { try fitness.measureSpace(at: tables) }
      }
    }
    return fitness
  }

  /// Stores each new value, so that the next start knows the nodes before it reaches etcd or Kafka.
  private func remember(
    _ replicator: any ClusterReplicator, since first: Leadership, in membership: some ClusterMembership,
    on loop: EventLoop,
    _ logger: Logger
  ) async {
    var stored = first
    for await status in replicator.statuses where status.leadership != stored {
      let value = status.leadership
      membership.follow(value.roster)
      stored = value
      await remember(value, on: loop, logger)
    }
  }

  private func remember(_ value: Leadership, on loop: EventLoop, _ logger: Logger) async {
    do { try await loop.pool.perform { [directory] in try directory.store(value) } } catch {
      if !Task.isCancelled { logger.warning("storing the cluster's state failed", ["cause": .error(error)]) }
    }
  }

  private static func health(_ status: ReplicationStatus, _ membership: some ClusterMembership) -> HealthState
  {
    let roster = status.leadership.roster
    let inSync = status.leadership.inSync.map(\.node)
    let dataNodes = roster.dataNodes
    var reasons = [
      membership.failure, status.storeFailure.map { "\(membership.engineName) is unavailable: \($0)" },
    ].compactMap(\.self)
    if inSync.count < min(dataNodes.count, membership.inSyncMaximum) {
      let behind = dataNodes.filter { !inSync.contains($0.id) }.map(\.name)
      reasons.append("\(notInSync): \(behind.joined(separator: ", "))")
    }
    if !status.slow.isEmpty {
      reasons.append(
        "much slower than the other nodes: "
          + status.slow.map(roster.name(of:)).sorted().joined(separator: ", "))
    }
    return reasons.isEmpty ? .ready : .degraded(reason: reasons.joined(separator: "; "))
  }
}

/// A running node of a cluster.
package struct Replication: Sendable {
  package let replicator: any ClusterReplicator
  /// The node's identity towards the others.
  package let key: Ed25519.PrivateKey
  package let node: Roster.Node
  /// The address of the ports for other nodes.
  package let listenAddress: IPAddress
  package let control: ClusterControl
}
