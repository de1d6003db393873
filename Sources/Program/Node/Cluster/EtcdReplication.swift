import CommandLine
import Disk
import Etcd
import EventLog
import Features
import LogReplication
import Membership
import Observability
import Runtime
import Topology

/// The engine `segments`: each data node keeps the whole log. In a cluster, the followers copy the log from their leader,
/// which is elected in etcd. A single node has this engine too, but starts neither etcd nor a replicator.
struct EtcdReplication: ReplicationEngine {
  private static let membersInterval = Duration.milliseconds(500)
  private static let memberCheckInterval = Duration.seconds(2)

  private let node: NodeConfiguration
  private let directory: ClusterDirectory
  private var configuration: EtcdConfiguration { node.cluster.etcd }

  init(_ node: NodeConfiguration) {
    self.node = node
    directory = ClusterDirectory(in: node.dataPath)
  }

  // MARK: Before the features start

  func checkConfiguration() throws {
    let bootstrap = node.cluster.bootstrap
    if bootstrap.secret != nil, bootstrap.nodes.isEmpty, node.eventLog.kafka.cluster.brokers.isEmpty {
      throw CommandFailure(
        .configuration, "cluster.bootstrap.secret needs cluster.bootstrap.nodes or event_log.kafka.brokers")
    }
    guard node.isInCluster else { return }
    if try directory.isOnKafka {
      throw CommandFailure(
        .configuration, "the events of this node are in a Kafka cluster",
        hint: "set event_log.engine to kafka, or move the events back with `varve log migrate from-kafka`")
    }
    // Such a node would follow and count as in sync, but could never be elected.
    guard configuration.isSupervised, try directory.usesExistingEtcd else { return }
    throw CommandFailure(
      .configuration, "this node's cluster uses an existing etcd, but cluster.etcd.endpoints is not set",
      hint: "set it as it was for `varve cluster init`")
  }

  func requirePrograms() throws {
    guard configuration.isSupervised else { return }
    do { _ = try EtcdProgram(at: configuration.program) } catch {
      throw CommandFailure(.configuration, error.description, hint: "cluster.etcd.program names the program")
    }
  }

  func enroll(report: @escaping @Sendable (String) throws -> Void) throws -> Bool {
    try ClusterBootstrap(node)?.run(report: report) ?? true
  }

  // MARK: The log

  /// The log's defaults are those of this engine.
  func configure(_ log: inout EventLog.Configuration) {}

  func remoteRecords(logger: Logger) -> (any RemoteRecords)? { nil }

  func logMemory(logger: Logger) -> FilePath? { MachineMemory.directory(for: directory.data, logger: logger) }

  // MARK: Replication

  /// The address is in the node's certificate and in etcd's list of members, so it never changes.
  func locate(_ stored: Roster.Node, on loop: EventLoop) -> Roster.Node { stored }

  /// Starts this node's member of etcd, unless the cluster uses an existing etcd.
  func openMembership(for member: StartingMember, _ scope: FeatureScope) async throws -> MembershipOnEtcd {
    let store = try EtcdLeadershipStore(
      cluster: member.cluster, own: member.own, roster: member.roster, configuration, directory: directory,
      on: member.loop, logger: scope.logger)
    let keeper = store.isSupervised ? try await startKeeper(for: member, store: store, scope) : nil
    return MembershipOnEtcd(
      store: store, keeper: keeper, hasBootstrapSecret: node.cluster.bootstrap.secret != nil)
  }

  private func startKeeper(for member: StartingMember, store: EtcdLeadershipStore, _ scope: FeatureScope)
    async throws -> EtcdKeeper
  {
    let places = try await member.loop.pool.perform { [directory, logger = scope.logger] in
      [directory.path, MachineMemory.directory(for: directory.data, logger: logger)].compactMap(\.self)
    }
    let settings = EtcdServerSettings(
      member.own, listenAddress: member.listenAddress, configuration, directory: directory)
    let etcd = EtcdKeeper(
      settings, store: store, markDirectories: places, on: member.loop, logger: scope.logger)
    member.restart.keep(etcd)
    scope.onStop { _ in if member.restart.successor == nil { await etcd.stop() } }
    try await etcd.start()
    return etcd
  }

  func makeReplicator(
    _ options: ReplicatorConfiguration, for member: StartingMember, in membership: MembershipOnEtcd,
    _ scope: FeatureScope
  ) throws -> any ClusterReplicator {
    try PeerReplicator(
      options, log: member.log, store: membership.store, logger: scope.logger, registry: scope.metrics
    ) { [restart = member.restart] _ in restart.restart() }
  }

  func supervise(
    _ membership: MembershipOnEtcd, _ control: ClusterControl, on loop: EventLoop, _ scope: FeatureScope
  ) throws {
    guard let etcd = membership.keeper else { return }
    let replicator = try control.replicator
    scope.every(Self.memberCheckInterval, "etcd-check", on: loop) { try await etcd.checkMember() }
    scope.every(Self.membersInterval, "etcd-members", after: .zero, on: loop, isIdle: etcd.isQuiet) {
      guard etcd.isLookDue(at: replicator.status), let members = try await etcd.followMembers(),
        replicator.status.role == .leader
      else { return }
      let reports = await control.reports()
      try await etcd.adjust(members, to: replicator.status.leadership.roster, reports: reports)
    }
  }

  func joinFiles(for node: Roster.Node) throws -> [JoinResponse.File] {
    try JoinFiles(directory).collect(for: node)
  }

  // MARK: Topology

  func topologyCreation() -> TopologyCommand? { nil }

  func absentNodes() -> AbsentNodes? { nil }
}
