import Core
import Disk
import EventLog
import Features
import KafkaLog
import LibP2P
import LogReplication
import Membership
import Observability
import Runtime
import Topology

/// The engine `kafka`: a Kafka cluster keeps the log and elects the leader, and each node has a cache of the log.
struct KafkaReplication: ReplicationEngine {
  private static let kafkaTimeInterval = Duration.seconds(600)

  private let node: NodeConfiguration
  private let directory: ClusterDirectory
  private var configuration: KafkaLogConfiguration { node.eventLog.kafka }

  init(_ node: NodeConfiguration) {
    self.node = node
    directory = ClusterDirectory(in: node.dataPath)
  }

  // MARK: Before the features start

  func checkConfiguration() throws {
    _ = try node.sealedKeys()
    try node.requireKeyFiles()
  }

  /// The nodes only connect to the brokers, and run no other program.
  func requirePrograms() {}

  func enroll(report: @escaping @Sendable (String) throws -> Void) throws -> Bool {
    try KafkaEnrollment(node)?.run(report: report) ?? true
  }

  // MARK: The log

  func configure(_ log: inout EventLog.Configuration) {
    log.sharedTopics = KafkaLogConfiguration.sharedTopics
    if configuration.cache > 0 { log.cacheBytes = configuration.cache }
  }

  func remoteRecords(logger: Logger) -> (any RemoteRecords)? {
    KafkaRecords(configuration.log(logger: logger))
  }

  /// No commit depends on the node's disk.
  func logMemory(logger: Logger) -> FilePath? { nil }

  // MARK: Replication

  func locate(_ stored: Roster.Node, on loop: EventLoop) async throws -> Roster.Node {
    try await node.relocated(stored, on: loop)
  }

  func openMembership(for member: StartingMember, _ scope: FeatureScope) throws -> MembershipOnKafka {
    MembershipOnKafka(brokers: configuration.cluster.brokers, sealedKeys: try node.sealedKeys())
  }

  func makeReplicator(
    _ options: ReplicatorConfiguration, for member: StartingMember, in membership: MembershipOnKafka,
    _ scope: FeatureScope
  ) async throws -> any ClusterReplicator {
    guard let log = member.log else { preconditionFailure("no witness moves to a Kafka cluster") }
    let own = member.own
    let pool = scope.loops.pool
    let kafka = try node.connectToKafka(logger: scope.context.logger("log"))
    scope.onStop { _ in await kafka.close() }
    let stored = LockedValue(try await pool.perform { [directory] in try directory.kafkaTime() })
    let replicator = try KafkaReplicator(
      options, advertised: own.address, log: log, in: kafka, currentAt: stored.withLock { $0 },
      mayTrack: mayTrack, logger: scope.logger, registry: scope.metrics
    ) { [restart = member.restart] _ in restart.restart() }
    membership.attach(replicator)
    scope.every(.seconds(1), "kafka-time") { [directory] in
      guard let time = replicator.currentAt,
        .seconds(abs(time.seconds - (stored.withLock { $0 }?.seconds ?? 0))) >= Self.kafkaTimeInterval
      else { return }
      try await pool.perform { try directory.storeKafkaTime(time) }
      stored.withLock { $0 = time }
    }
    guard node.isReplaceable else { return replicator }
    scope.every(.seconds(1), "own-removal") { [directory] in
      let known = replicator.status.leadership
      guard known.roster[own.id] == nil else { return }
      // `KafkaEnrollment` finds this value at the next start.
      try await pool.perform { try directory.store(known) }
      replicator.restart(because: "this node was removed from the cluster, and joins again")
    }
    return replicator
  }

  /// With tables in PostgreSQL, only the owner of a projection needs its events and its changes. Every node reads the node's own topics.
  private var mayTrack: @Sendable (TopicName) -> Bool {
    let reserved = node.reservedNames
    return { [sharesTables = node.sharesTablesInCluster] topic in
      let isOwn = reserved.contains(topic: topic.text) || reserved.internalTopics.contains(topic.text)
      let isOfProjection = [TopicName.changesPrefix, TopicName.orderPrefix].contains(
        where: topic.text.hasPrefix)
      return sharesTables && (isOfProjection || !isOwn)
    }
  }

  /// The brokers are not the node's to supervise.
  func supervise(
    _ membership: MembershipOnKafka, _ control: ClusterControl, on loop: EventLoop, _ scope: FeatureScope
  ) {}

  /// A node has taken its keys from Kafka before it joins.
  func joinFiles(for node: Roster.Node) -> [JoinResponse.File] { [] }

  // MARK: Topology

  /// The nodes begin without `varve cluster init`.
  func topologyCreation() throws -> TopologyCommand? {
    .create(name: node.files.cluster, policy: try node.files.clusterPolicy())
  }

  func absentNodes() -> AbsentNodes? { AbsentNodes(rebuildDelay: node.files.rebuildDelay) }
}
