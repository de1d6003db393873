import Core
import Crypto
import Disk
import EventLog
import LibP2P
import LogReplication
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// The key of etcd, in memory. The system tests use the real one.
final class MemoryStore: LeadershipStore {
  let value: LockedValue<Leadership>
  let hasQuorum = LockedValue(true)
  let reads = LockedValue(0)
  /// The running nodes. A leader among them cannot be deposed, since only a busy machine makes it silent.
  let nodes = LockedValue<[TestCluster.Running]>([])

  init(_ value: Leadership) { self.value = LockedValue(value) }

  func read(timeout: Duration) async throws -> Leadership {
    guard hasQuorum.withLock({ $0 }) else { throw ReplicationError("no quorum") }
    reads.withLock { $0 += 1 }
    return try Leadership(encoded: value.withLock { $0 }.encoded())
  }

  func swap(_ swap: LeadershipSwap, timeout: Duration) async throws -> Leadership? {
    guard hasQuorum.withLock({ $0 }) else { throw ReplicationError("no quorum") }
    if swap.new.epoch > swap.old.epoch && nodes.withLock({ $0 }).contains(where: \.isLeading) {
      throw ReplicationError("the leader is only slow")
    }
    return value.withLock { value in
      guard value == swap.old else { return value }
      value = swap.new
      return nil
    }
  }
}

/// Nodes in one process, with real logs on simulated disks, and real connections. The first one founds the cluster.
final class TestCluster {
  struct Running {
    let log: EventLog
    let replicator: PeerReplicator
    /// The reason for which the node has asked to be restarted.
    let restart: LockedValue<String?>

    var isLeading: Bool { replicator.status.role == .leader && restart.withLock { $0 == nil } }
  }

  let store: MemoryStore
  let roster: Roster
  private let id = UUID(high: 1, low: 2)
  private let keys: [Ed25519.PrivateKey]
  static let path: FilePath = "/log"
  var disks: [SimulatedFileSystem]
  private let pool: BlockingPool
  private var favourite: Int?
  /// The clock of the logs that are opened from now on.
  var timeOfLogs: any TimeSource = SystemTime()
  /// If true, the leaders that start from now on remove a member that does not respond, as real leaders do.
  var removesSilentMembers = false
  private var running: [Int: Running] = [:] {
    didSet { store.nodes.withLock { [running] in $0 = Array(running.values) } }
  }

  /// A busy machine must not look like a failure, so only closed connections count as one.
  private static let timing: ReplicationTiming = {
    var timing = ReplicationTiming()
    timing.electionTimeout = .milliseconds(500)
    timing.poll = .milliseconds(200)
    timing.acknowledgement = .seconds(600)
    timing.request = .seconds(600)
    timing.blockage = .seconds(600)
    timing.diskStall = .seconds(600)
    return timing
  }()

  private init(_ count: Int, pool: BlockingPool) throws {
    self.pool = pool
    disks = (0..<count).map { _ in SimulatedFileSystem() }
    for files in disks { files.rememberDeletedFiles(.suffix(".wal"), .suffix(".used")) }
    keys = try (0..<count).map { _ in try Ed25519.PrivateKey() }
    roster = Roster(
      name: "test",
      nodes: try keys.enumerated().map {
        Roster.Node(
          id: PeerID($1.publicKey), name: "n\($0)", address: HostPort(host: "127.0.0.1", port: try freePort())
        )
      })
    let founder = try Self.adopt(disks[0], cluster: id)
    store = MemoryStore(
      Leadership(
        founder: Leadership.Member(replica: founder.replica, node: roster.nodes[0].id),
        generation: founder.generation,
        roster: roster))
  }

  private static func adopt(_ files: SimulatedFileSystem, cluster: UUID) throws -> ReplicaRecord {
    try files.createDirectories(path)
    let record = try ReplicaRecord(adopting: path, cluster: cluster, generation: cluster, files: files)
    try record.store(in: path, files: files)
    return record
  }

  /// Runs `body` once all nodes are in sync, and the first node accepts appends.
  ///
  /// - Parameter isTimeless: stops the clocks of the logs and keeps followers from campaigning, so that slowness causes no I/O.
  static func with(_ count: Int, isTimeless: Bool = false, _ body: (TestCluster) async throws -> Void)
    async throws
  {
    try await withPool(threads: 4, queueLimit: 4096) { pool in
      let cluster = try TestCluster(count, pool: pool)
      if isTimeless {
        cluster.favourite = 0
        cluster.timeOfLogs = ManualTime()
      }
      let outcome = await Result { () async throws in
        for index in 0..<count { try await cluster.start(index) }
        try await cluster.waitUntilInSync(count)
        try await waitUntil { cluster[0].log.acceptsAppends }
        try await body(cluster)
      }
      for index in cluster.running.keys { try await cluster.kill(index) }
      try outcome.get()
    }
  }

  subscript(index: Int) -> Running {
    guard let node = running[index] else { preconditionFailure("the node runs") }
    return node
  }

  func start(_ index: Int) async throws {
    let files = disks[index]
    let known = store.value.withLock { $0 }
    if try !files.exists(Self.path) { _ = try Self.adopt(files, cluster: id) }
    if (try? ReplicaRecord.read(in: Self.path, files: files)) == nil {
      let member = try #require(known.inSync.last { $0.node == roster.nodes[index].id })
      try ReplicaRecord.replaceLost(
        in: Self.path, cluster: id, generation: id, replica: member.replica, epoch: known.epoch, files: files)
    }
    var settings = EventLog.Configuration(path: Self.path)
    settings.isReplicated = true
    let log = try await EventLog.open(settings, files: files, pool: pool, time: timeOfLogs)
    var configuration = ReplicatorConfiguration(
      key: keys[index], cluster: id, leadership: store.value.withLock { $0 },
      address: try SocketAddress("\(roster.nodes[index].address)"))
    configuration.timing = Self.timing
    if removesSilentMembers { configuration.timing.acknowledgement = .seconds(3) }
    if let favourite {
      configuration.timing.electionTimeout = index == favourite ? .milliseconds(50) : .seconds(600)
      configuration.timing.stagger = .milliseconds(10)
    }
    let restart = LockedValue<String?>(nil)
    let replicator = try PeerReplicator(configuration, log: log, store: store) { reason in
      restart.withLock { $0 = reason }
    }
    running[index] = Running(log: log, replicator: replicator, restart: restart)
    try await replicator.start()
  }

  /// Stops a node gracefully, so that a leader hands over.
  func stop(_ index: Int, successor: Int? = nil) async throws {
    let node = self[index]
    running[index] = nil
    await node.replicator.stop(successor: successor.map { roster.nodes[$0].id })
    try await node.log.close()
  }

  /// Stops a node without a word to the others.
  func kill(_ index: Int) async throws {
    await self[index].replicator.peers.stop()
    try await stop(index)
  }

  /// From their next start on, only one of the nodes campaigns.
  func favour(_ index: Int) { favourite = index }

  var obstacles: [Int: String] { running.compactMapValues(\.replicator.status.obstacle) }

  /// Stops all nodes at once, so that they stay in the in-sync set.
  func stopAll(isClean: Bool) async throws {
    store.hasQuorum.withLock { $0 = false }
    let survivors = disks.map { $0.afterCrash(.nothing) }
    for index in running.keys { try await kill(index) }
    if !isClean { disks = survivors }
    store.hasQuorum.withLock { $0 = true }
  }

  /// Starts all nodes, and restarts those that ask for it, until they are in sync with a leader.
  func settle() async throws {
    for index in disks.indices where running[index] == nil { try await start(index) }
    try await waitUntil {
      for (index, node) in running where node.restart.withLock({ $0 != nil }) {
        try await kill(index)
        try await start(index)
      }
      let value = store.value.withLock { $0 }
      return running.values.allSatisfy { node in
        node.replicator.status.activeLeader == value.leader.node
          && value.inSync.contains { $0.replica == node.log.replica?.replica }
      }
    }
  }

  func leader() async throws -> Int {
    var found: Int?
    try await waitUntil {
      found = running.first { $1.isLeading }?.key
      return found != nil
    }
    return try #require(found)
  }

  func waitUntilInSync(_ count: Int) async throws {
    try await waitUntil {
      let members = store.value.withLock { $0.inSync }
      return members.count == count
        && members.allSatisfy { member in
          running.values.contains { $0.log.replica?.replica == member.replica }
        }
    }
  }

  /// Waits until all running nodes show the same records in all partitions.
  func waitUntilEqual() async throws {
    let leader = self[try await leader()].log
    for node in running.values {
      try await waitUntil { (try? await node.log.passBarrier()) != nil }
      #expect(node.log.topics.map(\.id) == leader.topics.map(\.id))
      for partition in leader.partitions {
        #expect(try values(node.log.partition(partition.id)) == values(partition), "\(partition.id)")
      }
    }
  }
}

/// The committed records, each as `offset:value`.
func values(_ partition: Partition) throws -> [String] {
  var reader = try partition.reader(from: .beginning)
  var found = [String]()
  while let batch = try reader.next() {
    for stored in try batch.records() where stored.offset >= partition.extent().first.value {
      found.append(
        "\(stored.offset):\(stored.record.value.map { String(validating: $0) ?? "\($0.count) bytes" } ?? "nil")"
      )
    }
  }
  return found
}

func record(_ value: String?, key: String? = nil) -> Record {
  Record(key: key.map { ByteBuffer($0) }, value: value.map { ByteBuffer($0) })
}
