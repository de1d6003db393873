import Backup
import CommandLine
package import Core
import Crypto
import Disk
import Etcd
import EventLog
import Features
import FileService
import LibP2P
package import LogReplication
import Membership
import NodeTables
import Observability
import Projections
package import Runtime
package import Topology

/// Makes a stopped node the only one of a new cluster, or of a new generation of its cluster. Nothing else creates the key in etcd.
///
/// It blocks between its requests, which does no harm in a command.
package struct ClusterFounding: Sendable {
  private static let etcdPatience = Duration.seconds(30)

  private let configuration: NodeConfiguration
  private let loop: EventLoop
  private let isForKafka: Bool
  private let current, unfinished: ClusterDirectory
  private let files = LocalFileSystem()

  /// - Parameter isForKafka: true if the log of the new cluster is about to move to a Kafka cluster, so that it needs no etcd.
  package init(_ configuration: NodeConfiguration, on loop: EventLoop, isForKafka: Bool = false) {
    self.configuration = configuration
    self.loop = loop
    self.isForKafka = isForKafka
    current = ClusterDirectory(in: configuration.dataPath)
    unfinished = ClusterDirectory(unfinishedIn: configuration.dataPath)
  }

  // MARK: A new cluster

  /// Returns the roster, which has the name of the `cluster` domain if that exists already.
  package func found(_ name: String, policy: ErasureCoding, advertised: String, nodeName: String?)
    async throws -> (
      id: UUID, roster: Roster
    )
  {
    let key = try Ed25519.PrivateKey()
    let node = try Roster.Node(
      id: PeerID(key.publicKey), name: nodeName, advertised: advertised, isWitness: false)
    try TopologyCommand.create(name: name, policy: policy).check()
    try RestoreTarget.requireFinished(current.data)
    try requireSegments(
      hint: "its nodes form a cluster when they start; cluster.advertise sets their addresses")
    if try current.exists {
      throw CommandFailure(
        .data, "\(current.data) belongs to the cluster \(try current.leadership().roster.name) already",
        reason: "exists")
    }
    if try unfinished.exists, try ReplicaRecord.read(in: current.log, files: files) != nil {
      return try await DataDirectory.withLock(of: current.data) { try finish() }
    }
    var afterwards = configuration
    if isForKafka { afterwards.eventLog.engine = .kafka }
    let address = try await afterwards.checkForCluster(as: node, on: loop)
    let roster = Roster(name: try await createDomain(name, policy), nodes: [node])

    return try await DataDirectory.withLock(of: current.data) {
      try await closeLogCleanly()
      if try unfinished.exists { try files.removeTree(unfinished.path) }
      try files.createDirectories(unfinished.path)
      let cluster = UUID.random()
      let generation = UUID.random()
      let record = try ReplicaRecord(
        adopting: current.log, cluster: cluster, generation: generation, files: files)
      try unfinished.store(key.seed, as: .key)
      try unfinished.store(SecretBytes(randomCount: 32), as: .secret)
      try unfinished.store(node, of: cluster)
      let epoch = try RestoredLog.epoch(of: current.log, files: files)
      try await begin(record, key: key, roster: roster, epoch: epoch, version: 1, at: address, in: unfinished)
      try JoinFiles(current).createKeys(for: configuration)
      // In the other order, a crash would leave a cluster whose only log is taken for one that has lost records.
      try record.store(in: current.log, files: files)
      return try finish()
    }
  }

  private func requireSegments(hint: String) throws {
    guard configuration.isOnKafka else { return }
    throw CommandFailure(.configuration, "this command is not for \(configuration.logSetting)", hint: hint)
  }

  private func finish() throws -> (id: UUID, roster: Roster) {
    try unfinished.finish(keys: SharedKey.allCases)
    return (try current.clusterID(), try current.leadership().roster)
  }

  /// Returns the name that the domain has afterwards.
  private func createDomain(_ name: String, _ policy: ErasureCoding) async throws -> String {
    try await Features.with(configuration) { features in
      try UnfinishedImport.requireNone(
        in: try await features.running(LogFeature.self), reserved: configuration.reservedNames)
      try requireFinishedRecovery(features)
      let domain = try await features.running(ProjectionsFeature.self).open(try TopologyDomain())
      do {
        _ = try await domain.submit(.create(name: name, policy: policy))
        return name
      } catch CommandError<TopologyError>.refused(.clusterExists(_, let existing)) {
        return existing
      }
    }
  }

  private func requireFinishedRecovery(_ features: Features) throws {
    guard try FilesRecovery.isInterrupted(in: features.context) else { return }
    throw CommandFailure(
      .data, "the recovery of the file system of this node was interrupted", hint: "run `varve recover` again"
    )
  }

  /// Only then do all its records count as committed.
  private func closeLogCleanly() async throws {
    var options = EventLog.Configuration(path: current.log)
    options.completeTopics = Features.completeTopics
    try await EventLog.open(options, files: files, pool: loop.pool, logger: .disabled).close()
  }

  // MARK: After a disaster

  package func recover() async throws {
    try await DataDirectory.withLock(of: current.data) {
      let node = try current.node()
      let known = try current.leadership()
      let stored = try ReplicaRecord.read(in: current.log, files: files)

      let epoch = max(stored?.epoch ?? 0, known.epoch)

      try requireSegments(hint: "to go on without the Kafka cluster, set it to segments")
      try configuration.logDirectories.requireWhole()
      let address = try await configuration.checkForCluster(as: node, on: loop)
      try await requireStopped(known.roster.nodes)
      if stored == nil { try await closeLogCleanly() }
      var record =
        try stored
        ?? ReplicaRecord(
          adopting: current.log, cluster: current.clusterID(), generation: known.generation, files: files)
      record.generation = UUID.random()
      try TopicTimelineMarks(in: current.log, files: files).place()
      // With the former key, any backup of this node would be a member of the recovered cluster.
      let key = try Ed25519.PrivateKey()
      let roster = Roster(
        name: known.roster.name,
        nodes: [Roster.Node(id: PeerID(key.publicKey), name: node.name, address: node.address)])
      try await begin(
        record, key: key, roster: roster, epoch: epoch + Leadership.recoveryEpochs,
        version: known.version + Leadership.recoveryVersions, at: address, in: current)
      try current.store(key.seed, as: .key)
      try record.store(in: current.log, files: files)
      try current.store(nil, as: .kafka)
    }
  }

  /// Beside a running cluster, the recovered one would be a second leader for the same clients. With an existing etcd it would also
  /// replace the key of the running one.
  package func requireStopped(_ nodes: [Roster.Node]) async throws {
    let address = await Self.firstResponding(of: nodes.map(\.address), on: loop)
    guard let node = nodes.first(where: { $0.address == address }) else { return }
    throw CommandFailure(
      .data, "\(node.name) is running at \(node.address), and may have records that this node lacks",
      hint: "stop all nodes")
  }

  package static func firstResponding(of addresses: [HostPort], on loop: EventLoop) async -> HostPort? {
    await loop.run { () -> HostPort? in
      for address in addresses {
        do {
          _ = try await loop.connect(
            toHost: address.host, port: address.port, until: loop.deadline(in: .seconds(2)))
          return address
        } catch {
          continue
        }
      }
      return nil
    }
  }

  // MARK: The first value

  /// Creates an etcd unless an existing one is used, and stores the first value of a generation. The new key keeps the members
  /// of an earlier generation out.
  private func begin(
    _ record: ReplicaRecord, key: Ed25519.PrivateKey, roster: Roster, epoch: Int32, version: UInt64,
    at address: IPAddress,
    in directory: ClusterDirectory
  ) async throws {
    let node = roster.nodes[0]
    let options = configuration.cluster.etcd
    var value = Leadership(
      founder: Leadership.Member(replica: record.replica, node: node.id), generation: record.generation,
      epoch: epoch,
      roster: roster)
    value.version = version
    if isForKafka {
      try directory.storeKafkaTime(loop.time.wall)
      return try directory.store(value)
    }
    if try files.exists(directory.etcd) { _ = try directory.moveAside([directory.etcd.name]) }
    try directory.createCertificates(for: node, key: key, among: roster)
    let store = try EtcdLeadershipStore(
      cluster: record.cluster, own: node, roster: roster, options, directory: directory, on: loop,
      logger: .disabled)
    let etcd = EtcdKeeper(
      EtcdServerSettings(node, listenAddress: address, options, directory: directory), store: store, on: loop,
      logger: .disabled)
    try await withCleanup {
      if options.isSupervised { try await etcd.found(token: record.generation.description) }
      do {
        try await store.overwrite(with: value, within: Self.etcdPatience)
      } catch let failure as CommandFailure {
        throw CommandFailure(failure.code, messages: failure.messages + [etcd.failure].compactMap(\.self))
      }
    } cleanup: {
      await etcd.stop()
    }
    try directory.store(options.isSupervised ? nil : ByteBuffer(), as: .existingEtcd)
    try directory.store(value)
  }

}

extension NodeConfiguration {
  /// Throws if a node could not run in a cluster with this configuration on this machine. Returns the address to listen on.
  package func checkForCluster(as node: Roster.Node, on loop: EventLoop) async throws -> IPAddress {
    try checkCombinations(inCluster: true)
    try engine.requirePrograms()
    let address = try await cluster.listenAddress(for: node.address, on: loop)
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    try await withCleanup {
      let server: SocketServer
      do {
        server = try SocketServer(
          listeningAt: .ip(address, port: 0), on: group, limits: SocketServer.Limits()
        ) { _ in }
      } catch {
        throw CommandFailure(
          .configuration, "this machine cannot listen on \(address): \(error)",
          hint: "if other nodes reach it through NAT, set cluster.listen")
      }
      _ = await server.drain(within: .zero)
    } cleanup: {
      await group.shutdown()
    }
    return address
  }
}
