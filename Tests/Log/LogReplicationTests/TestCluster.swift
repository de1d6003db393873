import Core
import Crypto
import Disk
import LibP2P
import Log
import LogReplication
import Runtime
import TestKit
import Testing

/// The key of etcd, in memory. The system tests use the real one.
final class MemoryStore: LeadershipStore {
  let value: LockedValue<Leadership>
  let hasQuorum = LockedValue(true)

  init(_ value: Leadership) { self.value = LockedValue(value) }

  func read(timeout: Duration) async throws -> Leadership {
    guard hasQuorum.withLock({ $0 }) else { throw ReplicationError("no quorum") }
    return try Leadership(encoded: value.withLock { $0 }.encoded())
  }

  func swap(_ swap: LeadershipSwap, timeout: Duration) async throws -> Leadership? {
    guard hasQuorum.withLock({ $0 }) else { throw ReplicationError("no quorum") }
    return value.withLock { value in
      guard value == swap.old else { return value }
      value = swap.new
      return nil
    }
  }
}

/// Nodes in one process, with real logs and real connections. The first one founds the cluster.
final class TestCluster {
  struct Running {
    let log: EventLog
    let replicator: PeerReplicator
    /// The reason for which the node has asked to be restarted.
    let restart: LockedValue<String?>
  }

  let store: MemoryStore
  let roster: Roster
  private let id = UUID(high: 1, low: 2)
  private let keys: [Ed25519.PrivateKey]
  private let folder: TemporaryFolder
  private let pool: BlockingPool
  private var running: [Int: Running] = [:]

  /// A busy machine must not look like a failure, so only closed connections count as one.
  private static let timing: ReplicationTiming = {
    var timing = ReplicationTiming()
    (timing.electionTimeout, timing.poll) = (.milliseconds(500), .milliseconds(200))
    (timing.acknowledgement, timing.request) = (.seconds(600), .seconds(600))
    (timing.blockage, timing.diskStall) = (.seconds(600), .seconds(600))
    return timing
  }()

  private init(_ count: Int, pool: BlockingPool) throws {
    (self.pool, folder) = (pool, try TemporaryFolder())
    keys = try (0..<count).map { _ in try Ed25519.PrivateKey() }
    roster = Roster(
      name: "test",
      nodes: try keys.enumerated().map {
        Roster.Node(
          id: PeerID($1.publicKey), name: "n\($0)", address: HostPort(host: "127.0.0.1", port: try freePort())
        )
      })
    let founder = try Self.adopt(FilePath(folder.path("0")), cluster: id)
    store = MemoryStore(
      Leadership(
        founder: Leadership.Member(replica: founder.replica, node: roster.nodes[0].id),
        generation: founder.generation,
        roster: roster))
  }

  private static func adopt(_ path: FilePath, cluster: UUID) throws -> ReplicaRecord {
    let files = LocalFileSystem()
    try files.createDirectories(path)
    let record = try ReplicaRecord(adopting: path, cluster: cluster, generation: cluster, files: files)
    try record.store(in: path, files: files)
    return record
  }

  /// Runs `body` once all nodes are in sync.
  static func with(_ count: Int, _ body: (TestCluster) async throws -> Void) async throws {
    try await withPool(threads: 4, queueLimit: 4096) { pool in
      let cluster = try TestCluster(count, pool: pool)
      let outcome = await Result { () async throws in
        for index in 0..<count { try await cluster.start(index) }
        try await cluster.waitUntilInSync(count)
        try await body(cluster)
      }
      for index in cluster.running.keys { try await cluster.kill(index) }
      try outcome.get()
    }
  }

  func path(_ index: Int) -> FilePath { FilePath(folder.path("\(index)")) }

  subscript(index: Int) -> Running {
    guard let node = running[index] else { preconditionFailure("the node runs") }
    return node
  }

  func start(_ index: Int) async throws {
    if try !LocalFileSystem().exists(path(index)) { _ = try Self.adopt(path(index), cluster: id) }
    var settings = EventLog.Configuration(path: path(index))
    settings.isReplicated = true
    let log = try await EventLog.open(settings, files: LocalFileSystem(), pool: pool)
    var configuration = ReplicatorConfiguration(
      key: keys[index], cluster: id, leadership: store.value.withLock { $0 },
      address: try SocketAddress("\(roster.nodes[index].address)"))
    configuration.timing = Self.timing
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

  func leader() async throws -> Int {
    var found: Int?
    try await waitUntil {
      found = running.first { $1.replicator.status.role == .leader && $1.restart.withLock { $0 == nil } }?.key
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
  var (reader, found) = (try partition.reader(from: .beginning), [String]())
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
