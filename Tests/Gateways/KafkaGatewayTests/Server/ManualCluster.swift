import Core
import Disk
import EventLog
import KafkaGateway
import Runtime
import TestKit
import Testing

/// The rest of a cluster of three, played by the test. This node is broker 10, and whatever it writes is committed.
final class ManualCluster: KafkaCluster, ReplicationDelegate {
  struct State {
    var brokers = BrokerList(
      [10, 20, 30].map { BrokerList.Broker(id: $0, address: HostPort(host: "node\($0)", port: 9092)) },
      own: 10, leaderID: 20, epoch: 1)
    var passesBarrier = true
    /// Removes the other nodes from the in-sync set before the next commit.
    var shrinks = false
    var log: EventLog?
  }

  let state = LockedValue(State())

  var brokers: BrokerList { state.withLock { $0.brokers } }

  func sendToLeader(_ request: ByteBuffer) async throws -> ByteBuffer { throw NetworkError.closed }

  func updatePrincipals() async -> Bool { true }

  /// Opens a log as a follower's.
  func open(_ path: FilePath, pool: BlockingPool) async throws -> EventLog {
    let files = LocalFileSystem()
    var configuration = EventLog.Configuration(path: path)
    if try ReplicaRecord.read(in: path, files: files) == nil {
      try await EventLog.open(configuration, files: files, pool: pool).close()
      try ReplicaRecord(adopting: path, cluster: .zero, generation: .zero, files: files)
        .store(in: path, files: files)
    }
    configuration.isReplicated = true
    let log = try await EventLog.open(configuration, files: files, pool: pool)
    state.withLock { $0.log = log }
    log.setDelegate(self)
    return log
  }

  func elect(epoch: Int32) async throws {
    try await #require(state.withLock { $0.log }).lead(epoch: epoch)
    state.withLock {
      $0.brokers.leaderID = 10
      $0.brokers.epoch = epoch
    }
  }

  func noteProgress(of id: PartitionID) {
    Task {
      let log = state.withLock { state in
        if state.shrinks { for index in 1...2 { state.brokers.all[index].isInSync = false } }
        return state.log
      }
      guard let log else { return }
      for partition in [log.topicList] + log.topics.flatMap(\.partitions) where partition.id == id {
        partition.commit(upTo: partition.progress.end)
      }
    }
  }

  func sources(of partition: Partition) -> [CopySource] { [] }

  func restart(because reason: String) { preconditionFailure(reason) }

  func noteTopicChange() {}

  func passBarrier() async throws(LogError) {
    if !state.withLock({ $0.passesBarrier }) { throw .notLeader }
  }
}

extension KafkaNode {
  /// Runs `body` with a node that has started as a follower.
  ///
  /// - Parameter epoch: if set, the node has become leader and has loaded its coordinators.
  static func inCluster(
    in folder: TemporaryFolder? = nil, leading epoch: Int32? = nil,
    _ body: (KafkaNode, ManualCluster) async throws -> Void
  ) async throws {
    let cluster = ManualCluster()
    try await with(in: folder, { $0.cluster = cluster }) { node in
      if let epoch {
        try await cluster.elect(epoch: epoch)
        try await node.broker.loadCoordinators()
        node.broker.start()
      }
      try await body(node, cluster)
    }
    cluster.state.withLock { $0.log = nil }
  }
}
