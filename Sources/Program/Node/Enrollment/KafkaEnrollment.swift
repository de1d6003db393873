import Access
import CommandLine
import Core
import Crypto
import Disk
import EventLog
import Features
import KafkaClient
import KafkaLog
import LibP2P
import LogReplication
import Membership
import NodeTables
import Observability
import Projections
import Runtime
import Sync
import Topology
import Volumes

/// Makes a data directory that of a node with `event_log.engine: kafka`, before its first start.
///
/// The right to write to `varve.leader` takes the place of a join token. Only the node that begins the log creates keys. All others
/// decrypt those in Kafka, and so need no running node.
struct KafkaEnrollment: Sendable {
  /// The relation of the data directory to the nodes on the Kafka cluster.
  private enum Standing {
    case outside, member
    /// The node was removed, and joins again as a new one.
    case removed
  }

  /// The silence after which no other node leads, or is about to begin the log.
  private static let silence = Duration.seconds(2)

  private let configuration: NodeConfiguration
  private let current, unfinished: ClusterDirectory
  private let files = LocalFileSystem()
  private let time = SystemTime()

  /// Nil if there is nothing to do.
  init?(_ configuration: NodeConfiguration) throws {
    self.configuration = configuration
    current = ClusterDirectory(in: configuration.dataPath)
    unfinished = ClusterDirectory(unfinishedIn: configuration.dataPath)
    if try standing() == .member { return nil }
  }

  private func standing() throws -> Standing {
    guard try current.isOnKafka else { return .outside }
    guard configuration.isReplaceable else { return .member }
    return try current.leadership().roster[current.node().id] == nil ? .removed : .member
  }

  /// Returns false if a signal has asked the process to stop. It blocks the main thread, as `ClusterBootstrap.run` does.
  func run(report: @escaping @Sendable (String) throws -> Void) throws -> Bool {
    try configuration.checkForStart()
    return try ClusterBootstrap.block {
      try await DataDirectory.withLock(of: current.data) {
        if try standing() == .removed {
          let aside = try current.moveAside([
            ReadModelStorage.directoryName, current.log.name, ClusterDirectory.name,
          ])
          try report("this node was removed, and joins as a new one; its former data is in \(aside)")
        }
        try requireNoOwnEvents()
      }
      return try await configuration.withKafka { kafka in
        try await TemporaryEventLoop.with { loop in try await repeatSteps(kafka, on: loop, report) }
      }
    }
  }

  private func requireNoOwnEvents() throws {
    guard try !current.exists, try current.hasPartitions() else { return }
    guard try files.exists(current.log / PartitionID(.metadata, 0).directoryName) else {
      throw CommandFailure(
        .data, "the data directory has only a part of a log, and belongs to no cluster",
        hint: "if the node has run on Kafka before, empty \(current.data); Kafka has all its records")
    }
    let log = try LogDirectory(path: current.log, files: files)
    for topic in try log.topics() {
      for id in topic.partitions where try log.partition(id, of: topic).extent().end > .zero {
        throw Self.notMigrated(
          "the data directory has events of \(topic.name) that are not in the Kafka cluster")
      }
    }
  }

  private static func notMigrated(_ problem: String) -> CommandFailure {
    CommandFailure(.data, problem, hint: "`varve log migrate to-kafka` copies them")
  }

  private func repeatSteps(_ kafka: KafkaLog, on loop: EventLoop, _ report: (String) throws -> Void)
    async throws
    -> Bool
  {
    var last: String?
    while !ClusterBootstrap.isAskedToStop {
      let obstacle: String
      do {
        if try standing() != .outside { return true }
        if try await enter(kafka, on: loop) { return true }
        continue
      } catch let error as KafkaClientError where !error.isDenied {
        obstacle = error.isFenced ? "another node is starting" : "the Kafka cluster is unavailable: \(error)"
      } catch let error as ReplicationError {
        obstacle = error.description
      }
      if exchange(&last, with: obstacle) != obstacle { try report("waiting for the cluster: \(obstacle)") }
      try await time.sleep(for: .milliseconds(Int.random(in: 200...1000)))
    }
    return false
  }

  /// Returns false if it has to begin again.
  private func enter(_ kafka: KafkaLog, on loop: EventLoop) async throws -> Bool {
    if try await !kafka.hasTopic(kafka.leaderTopic) {
      if try current.exists { throw Self.notMigrated(Self.otherCluster) }
      try await kafka.createLeaderTopic()
    }
    return try await kafka.withLeaderTopic { follower in
      if try current.exists { return try await adopt(follower.installation) }
      var heartbeats: Int = 0
      var heard: MonotonicInstant? = nil
      let began = time.monotonic
      while !ClusterBootstrap.isAskedToStop {
        let now = time.monotonic
        if exchange(&heartbeats, with: follower.heartbeats) != follower.heartbeats { heard = now }
        if let installation = follower.installation {
          try installation.requireOpen()
          if heard == now { return try await join(installation, kafka, on: loop) }
          if now.since(heard ?? began) >= Self.silence {
            return try await admitItself(to: installation, kafka, on: loop)
          }
        } else if heard.map({ now.since($0) >= Self.silence }) ?? true {
          return try await found(in: kafka, on: loop)
        }
        try await follower.advance()
      }
      return false
    }
  }

  private func keys(of installation: Installation) throws -> [JoinResponse.File] {
    try configuration.sealedKeys().open(installation.sealedKeys, of: installation.cluster)
  }

  /// Any one of the nodes that accept a connection.
  private func runningNode(in roster: Roster, on loop: EventLoop) async -> Roster.Node? {
    await withTaskGroup(of: Roster.Node?.self) { group in
      for node in roster.nodes {
        group.addTask {
          await ClusterFounding.firstResponding(of: [node.address], on: loop) == nil ? nil : node
        }
      }
      defer { group.cancelAll() }
      for await case let node? in group { return node }
      return nil
    }
  }

  // MARK: The ways in

  private static let otherCluster = "the Kafka cluster does not have the events of this node's cluster"

  /// For the other nodes of a cluster whose leader has moved the log.
  private func adopt(_ installation: Installation?) async throws -> Bool {
    guard let installation, installation.cluster == (try current.clusterID()),
      installation.leadership.generation == (try current.leadership().generation),
      installation.phase != .closed
    else { throw Self.notMigrated(Self.otherCluster) }
    try installation.requireOpen()
    guard installation.leadership.roster[try current.node().id] != nil else {
      throw CommandFailure(
        .data, "this node is a witness or was removed, so it is not among those on the Kafka cluster",
        hint: "to let it join, start it with an empty data directory")
    }
    _ = try keys(of: installation)
    try await DataDirectory.withLock(of: current.data) { try current.moveToKafka(installation) }
    return true
  }

  private func join(_ installation: Installation, _ kafka: KafkaLog, on loop: EventLoop) async throws -> Bool
  {
    let value = installation.leadership
    let invitation = try Ed25519.PrivateKey()
    let received = try keys(of: installation)
    // The heartbeat may be that of a node that is admitting itself.
    guard await runningNode(in: value.roster, on: loop) != nil else {
      let addresses = value.roster.nodes.map { "\($0.address)" }.joined(separator: ", ")
      throw ReplicationError("no node can be reached at \(addresses)")
    }
    var id = PeerID(invitation.publicKey)
    if try unfinished.has(.key) {
      // If an earlier attempt has not had its effect, a new key gets the leader's refusals at once.
      let earlier = PeerID(try unfinished.key().publicKey)
      if value.roster[earlier] == nil { try files.removeTree(unfinished.path) } else { id = earlier }
    }
    let node = try await configuration.newNode(id, in: value.roster, on: loop)
    try await kafka.announce(PeerID(invitation.publicKey), at: node.address)
    // The heartbeat may also be that of a candidate.
    let leader = value.roster.nodes.filter { $0.id == value.leader.node }
    let others = value.roster.nodes.filter { $0.id != value.leader.node && $0.id != id }
    let token = JoinToken(
      cluster: installation.cluster, key: invitation,
      expires: Timestamp(nanoseconds: time.wall.nanoseconds + 600_000_000_000),
      nodes: leader + others.suffix(JoinToken.nodesMaximum - 1))
    try await DataDirectory.withLock(of: current.data) {
      try moveEmptyLogAside()
      try JoinFiles(unfinished).storeFromKafka(received)
    }
    do {
      _ = try await ClusterJoin(configuration, token: token.text()).run(
        as: node.name, advertised: node.address.description, replaces: configuration.cluster.nodeName != nil,
        on: loop)
    } catch let failure as CommandFailure where [.data, .unavailable].contains(failure.code) {
      throw ReplicationError("joining \(value.roster.name(of: value.leader.node)) failed: \(failure)")
    }
    return true
  }

  private func found(in kafka: KafkaLog, on loop: EventLoop) async throws -> Bool {
    try await enterAlone(kafka, expecting: nil, on: loop) { node, transfer in
      let value = Leadership(
        founder: Leadership.Member(replica: .zero, node: node.id), generation: UUID.random(),
        roster: Roster(name: configuration.files.cluster, nodes: [node]))
      try JoinFiles(unfinished).createKeys(for: configuration)
      try unfinished.store(SecretBytes(randomCount: 32), as: .secret)
      let cluster = UUID.random()
      let created = try JoinFiles(unfinished).collectForKafka()
      let installation = Installation(
        cluster: cluster, phase: .open, leadership: value, began: time.wall,
        sealedKeys: try configuration.sealedKeys().seal(created, of: cluster))
      // The operator can still choose another prefix, since the data directory does not belong to this log yet.
      try await transfer.requireUnused([
        TopologyDomain().topic, AccessDomain().topic, SyncDomain().topic, VolumesDomain().topic,
        OperatorDecision.topic,
      ])
      try await transfer.found(installation)
      return installation
    }
  }

  private func admitItself(to installation: Installation, _ kafka: KafkaLog, on loop: EventLoop) async throws
    -> Bool
  {
    let received = try keys(of: installation)
    // That node is about to lead, or has a reason not to, such as records that Kafka has lost.
    if let node = await runningNode(in: installation.leadership.roster, on: loop) {
      throw ReplicationError("\(node.name) is running at \(node.address), but no node leads yet")
    }
    return try await enterAlone(kafka, expecting: installation, on: loop) { node, transfer in
      var new = installation
      new.leadership.roster.nodes.removeAll { $0.id == node.id || $0.name == node.name }
      guard new.leadership.roster.nodes.count < Roster.nodesMaximumOnKafka else {
        throw ReplicationError("the cluster is full; set cluster.node to the name of a node that is gone")
      }
      try JoinFiles(unfinished).storeFromKafka(received)
      new.leadership.roster.nodes.append(node)
      new.leadership.leader = Leadership.Member(replica: .zero, node: node.id)
      new.leadership.inSync = [new.leadership.leader]
      new.leadership.version = new.leadership.version + 1
      try await transfer.commit(new)
      return new
    }
  }

  /// Enters without the help of a leader, unless another node has changed the installation.
  private func enterAlone(
    _ kafka: KafkaLog, expecting expected: Installation?, on loop: EventLoop,
    _ commit: (Roster.Node, KafkaTransfer) async throws -> Installation
  ) async throws -> Bool {
    try await DataDirectory.withLock(of: current.data) {
      let key = try unfinished.has(.key) ? unfinished.key() : Ed25519.PrivateKey()
      let node = try await configuration.newNode(
        PeerID(key.publicKey), in: expected?.leadership.roster, on: loop)
      _ = try await configuration.checkForCluster(as: node, on: loop)
      try files.createDirectories(unfinished.path)
      try unfinished.store(key.seed, as: .key)
      return try await KafkaTransfer.with(kafka) { transfer in
        guard transfer.installation == expected else { return false }
        let installation = try await commit(node, transfer)
        try moveEmptyLogAside()
        try unfinished.store(node, of: installation.cluster)
        try unfinished.moveToKafka(installation)
        try unfinished.finish(keys: SharedKey.allCases)
        return true
      }
    }
  }

  /// A command may have created a log without events before the first start.
  private func moveEmptyLogAside() throws {
    let found = try [current.log.name, ReadModelStorage.directoryName].filter(current.hasContent)
    if !found.isEmpty { _ = try current.moveAside(found) }
  }
}

extension Installation {
  fileprivate func requireOpen() throws {
    switch phase {
    case .open: return
    case .importing: throw ReplicationError("`varve log migrate to-kafka` has not finished")
    case .closed:
      throw CommandFailure(
        .configuration, "`varve log migrate from-kafka` has moved the log out of the Kafka cluster",
        hint: "remove event_log.engine, or begin another log under another event_log.kafka.topic_prefix")
    }
  }
}
