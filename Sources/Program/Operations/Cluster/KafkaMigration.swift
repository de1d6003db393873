import CommandLine
import Crypto
import Disk
package import EventLog
import Features
package import KafkaLog
import LibP2P
import LogReplication
import Membership
import Namespace
package import Node
import Observability
import Runtime

/// Moves the whole log of a stopped node into a Kafka cluster, or out of it. Offsets stay the same, so all tables, snapshots and
/// positions of consumers remain valid.
///
/// It blocks between its requests, which does no harm in a command.
package struct KafkaMigration {
  package enum Direction: String, CaseIterable, Sendable {
    case toKafka = "to-kafka"
    case fromKafka = "from-kafka"
  }

  /// That of the node before a move to Kafka, and after a move from there.
  private var configuration: NodeConfiguration
  private let directory: ClusterDirectory
  private let progress: KafkaTransfer.Progress
  private let files = LocalFileSystem()

  package init(_ configuration: NodeConfiguration, progress: @escaping KafkaTransfer.Progress) throws {
    if configuration.eventLog.kafka.cluster.brokers.isEmpty {
      throw CommandFailure(
        .configuration, "event_log.kafka.brokers is not set", hint: "it names the Kafka cluster")
    }
    self.configuration = configuration
    self.progress = progress
    self.configuration.eventLog.engine = .segments
    directory = ClusterDirectory(in: configuration.dataPath)
  }

  private func run<Output: Sendable>(_ body: (KafkaLog, Installation?, EventLoop) async throws -> Output)
    async throws -> Output
  {
    // A running node is reported before the cluster is contacted.
    try await DataDirectory.withLock(of: directory.data) {}
    return try await TemporaryEventLoop.with { loop in
      if try directory.exists {
        try await ClusterFounding(configuration, on: loop).requireStopped(directory.leadership().roster.nodes)
      }
      do {
        return try await configuration.withKafka { kafka in
          let exists = try await kafka.hasTopic(kafka.leaderTopic)
          return try await body(kafka, exists ? kafka.withLeaderTopic(\.installation) : nil, loop)
        }
      } catch let error as ReplicationError {
        let hint =
          "repeat the command; `varve log migrate from-kafka` also takes back an unfinished move to Kafka"
        throw CommandFailure(.data, error.description, hint: hint)
      }
    }
  }

  private func withLog<Output: Sendable>(on loop: EventLoop, _ body: (EventLog) async throws -> Output)
    async throws -> Output
  {
    try await DataDirectory.withLock(of: directory.data) {
      var options = EventLog.Configuration(path: directory.log)
      options.completeTopics = Features.completeTopics
      options.isReplicated = try directory.exists
      // Retention must not move the first offsets during the copy.
      options.maintenanceInterval = .seconds(365 * 86_400)
      let log = try await EventLog.open(options, files: files, pool: loop.pool)
      return try await withCleanup({ try await body(log) }, cleanup: { try await log.close() })
    }
  }

  private func isOwn(_ installation: Installation) throws -> Bool {
    try directory.exists && installation.cluster == directory.clusterID()
      && installation.leadership.generation == directory.leadership().generation
  }

  // MARK: To Kafka

  /// Returns the number of offsets that were copied, for each topic; nothing if Kafka has the log already.
  package func toKafka() async throws -> [(topic: TopicName, count: Int64)] {
    var afterwards = configuration
    afterwards.eventLog.engine = .kafka
    try afterwards.checkCombinations()
    try LogDirectories(data: directory.data).requireLog()
    return try await run { kafka, found, loop in
      let sealedKeys = try configuration.sealedKeys()
      if let found, found.phase == .open {
        guard try isOwn(found) else {
          throw CommandFailure(
            .data, "the Kafka cluster has the log of other nodes, those of \(found.leadership.roster.name)",
            hint: "choose another event_log.kafka.topic_prefix")
        }
        return []
      }
      if let found, found.phase == .closed, try isOwn(found),
        try directory.node().id != found.leadership.leader.node
      {
        throw CommandFailure(
          .data,
          "\(found.leadership.roster.name(of: found.leadership.leader.node)) has moved the log out, and goes on with it",
          hint: "run the command there, or let this node join it")
      }
      try requireLastLeader()
      try configuration.logDirectories.requireWhole()
      let topics = try await withLog(on: loop) { try requireMovable($0) }
      try await kafka.createLeaderTopic()
      return try await KafkaTransfer.with(kafka) { transfer in
        guard transfer.installation == found else {
          throw CommandFailure(.temporary, "another process is changing the log in the Kafka cluster")
        }
        try await transfer.requireUnused(topics)
        if try !directory.exists { try await becomeCluster(on: loop) }
        return try await withLog(on: loop) { log in
          let installation = try newInstallation(of: log, sealedKeys)
          // From here on the log must not go on by itself.
          try directory.storeKafkaTime(installation.began)
          try await commitAll(of: log)
          let report = try await transfer.import(log, as: installation, progress: progress)
          try directory.store(installation.leadership)
          return report
        }
      }
    }
  }

  /// A follower cannot know whether it has left the in-sync set.
  private func requireLastLeader() throws {
    guard try directory.exists, try !directory.isOnKafka else { return }
    let known = try directory.leadership()
    if known.leader.replica == (try ReplicaRecord.read(in: directory.log, files: files)?.replica) { return }
    throw CommandFailure(
      .data,
      "this node may lack records, because \(known.roster.name(of: known.leader.node)) has led after it",
      hint: "stop the followers first and the leader last, and run the command there")
  }

  private func requireMovable(_ log: EventLog) throws -> [TopicName] {
    if let defect = log.defect() { throw defect }
    guard try TopicTimelineMarks(in: log.path, files: files).topics().isEmpty else {
      throw CommandFailure(
        .data, "the node has not run since its recovery", hint: "start it once, and stop it again")
    }
    try UnfinishedImport.requireNone(in: log, reserved: configuration.reservedNames)
    if let open = log.partitions.first(where: { $0.lastStableOffset < $0.extent().end }) {
      throw CommandFailure(
        .data, "a client of the Kafka port has an open transaction in \(open.id)",
        hint: "run the node until the transaction has ended or timed out")
    }
    return log.topics.map(\.name)
  }

  private func becomeCluster(on loop: EventLoop) async throws {
    let node = try await configuration.newNode(PeerID(Ed25519.PrivateKey().publicKey), in: nil, on: loop)
    _ = try await ClusterFounding(configuration, on: loop, isForKafka: true).found(
      configuration.files.cluster, policy: configuration.files.clusterPolicy(),
      advertised: node.address.description, nodeName: node.name)
  }

  private func newInstallation(of log: EventLog, _ sealedKeys: SealedKeys) throws -> Installation {
    guard let replica = log.replica else { preconditionFailure("the log is replicated") }
    var value = try directory.leadership()
    value.leader = Leadership.Member(replica: replica.replica, node: try directory.node().id)
    value.inSync = [value.leader]
    value.epoch = max(value.epoch, replica.epoch)
    value.roster.nodes = value.roster.dataNodes
    value.roster.invitations = []
    // If the other nodes have gone on by themselves, their epochs show that their records are different ones.
    if value.roster.nodes.count > 1 { value.epoch += Leadership.recoveryEpochs }
    value.version += Leadership.recoveryVersions
    try directory.repair(keys: SharedKey.allCases, logger: .disabled)
    return Installation(
      cluster: replica.cluster, phase: .importing, leadership: value, began: SystemTime().wall,
      sealedKeys: try sealedKeys.seal(JoinFiles(directory).collectForKafka(), of: replica.cluster))
  }

  /// As a new leader does. The high watermarks may be behind the records that were acknowledged.
  private func commitAll(of log: EventLog) async throws {
    func commit(_ partition: Partition) async throws {
      let progress = partition.progress
      partition.commit(upTo: progress.end)
      if progress.highWatermark < progress.end {
        _ = try await partition.awaitRecords(from: LogOffset(progress.end - 1))
      }
    }
    try await commit(log.topicList)
    try await log.applyCommitted()
    for partition in log.partitions { try await commit(partition) }
  }

  // MARK: From Kafka

  /// Returns true if the node is the first of a cluster afterwards, and false if it is a single node.
  package func fromKafka() async throws -> Bool {
    guard try directory.isOnKafka else {
      throw CommandFailure(
        .data, "\(directory.data) is not that of a node on a Kafka cluster, so there is nothing to move",
        hint: "a new node copies the log when it is started with event_log.engine: kafka")
    }
    return try await run { kafka, found, loop in
      guard let found, try isOwn(found) else {
        throw CommandFailure(
          .data, "the Kafka cluster does not have this node's log, so there is nothing to move",
          hint:
            "check brokers and topic_prefix under event_log.kafka; if that cluster is lost, run `varve recover`"
        )
      }
      let own = try directory.node()
      let roster = found.leadership.roster
      guard found.phase == .open || found.leadership.leader.node == own.id else {
        throw CommandFailure(
          .data, "\(roster.name(of: found.leadership.leader.node)) is moving the log, or has moved it",
          hint: "repeat the command there if it has not finished, and let this node join it")
      }
      let founding = ClusterFounding(configuration, on: loop)
      try await founding.requireStopped(roster.nodes)
      // Chunks that were stored in a cluster can only be read in one.
      func staysCluster() throws -> Bool {
        try roster.nodes.count > 1
          || files.exists(directory.log / PartitionID(NamespaceDomain().topic, 0).directoryName)
      }
      if try staysCluster() { _ = try await configuration.checkForCluster(as: own, on: loop) }
      if found.phase != .closed { try await close(found, in: kafka, on: loop) }
      if try staysCluster() {
        try await founding.recover()
        return true
      }
      try await DataDirectory.withLock(of: directory.data) {
        let replica = directory.log / ReplicaRecord.fileName
        if try files.exists(replica) { try files.removeDurably(replica) }
        _ = try directory.moveAside([ClusterDirectory.name])
      }
      return false
    }
  }

  /// Copies what the node lacks, and marks the log in Kafka as out of date, so that no other node goes on with it.
  private func close(_ found: Installation, in kafka: KafkaLog, on loop: EventLoop) async throws {
    try directory.prepareLog(logger: .disabled)
    let own = try directory.node().id
    let currentAt = try directory.kafkaTime()
    do {
      try await withLog(on: loop) { log in
        let target = found.phase == .open ? KafkaFollower.Target(log, currentAt: currentAt) : nil
        try await KafkaTransfer.with(kafka, copyingInto: target, progress: progress) { transfer in
          guard var closed = transfer.installation, closed.phase == found.phase else {
            throw CommandFailure(.temporary, "another process is changing the log in the Kafka cluster")
          }
          try configuration.logDirectories.requireWhole()
          try directory.store(closed.leadership)
          closed.phase = .closed
          closed.leadership.leader = Leadership.Member(replica: log.replica?.replica ?? .zero, node: own)
          closed.leadership.inSync = [closed.leadership.leader]
          closed.leadership.ownership = Ownership()
          try await transfer.commit(closed)
        }
      }
    } catch is KafkaFollower.NeedsReopening {
      try await close(found, in: kafka, on: loop)
    }
  }
}
