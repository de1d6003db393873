import Core
import EventLog
import KafkaGateway
import KafkaProtocol
import KafkaTestKit
import Runtime
import TestKit
import Testing

@Suite struct ClusterTests {
  /// Leaves a log with the topic `t`, which has two records of epoch 1.
  private func formerLeader() async throws -> TemporaryFolder {
    let folder = try TemporaryFolder(onDisk: true)
    try await KafkaNode.inCluster(in: folder, leading: 1) { (node, _) async throws in
      try await node.createTopic("t")
      #expect(try await node.produce(["a", "b"], sequence: 0).errorCode == .none)
    }
    return folder
  }

  @Test func aFollowerNamesTheLeaderAndTheBrokersThatAreUp() async throws {
    try await KafkaNode.inCluster(in: formerLeader()) { (node, cluster) async throws in
      cluster.state.withLock {
        $0.brokers.all[2].isConnected = false
        $0.brokers.all[2].isInSync = false
      }
      let metadata = try await node.metadata("t")
      #expect(metadata.brokers.map(\.host) == ["node10", "node20"] && metadata.controllerID == 20)
      let partition = metadata.topics[0].partitions[0]
      #expect(partition.errorCode == .none && partition.leaderID == 20 && partition.leaderEpoch == 1)
      #expect(partition.replicaNodes == [20, 10, 30])
      #expect(partition.isrNodes == [10, 20] && partition.offlineReplicas == [30])
      let coordinator = try await node.call(FindCoordinatorRequest { $0.key = "g" }, 3)
      #expect(coordinator.nodeID == 20 && coordinator.host == "node20")
      let described = try await node.call(DescribeClusterRequest(), 1)
      #expect(described.controllerID == 20 && described.clusterID == metadata.clusterID)
      let page = try await node.call(
        DescribeTopicPartitionsRequest { $0.topics = [.init { $0.name = "t" }] }, 0)
      #expect(page.topics[0].partitions.map(\.leaderID) == [20])
    }
  }

  @Test func withoutALeaderClientsAreToldToAskAgain() async throws {
    try await KafkaNode.inCluster(in: formerLeader()) { (node, cluster) async throws in
      // The leader is named, but does not respond.
      #expect(try await node.metadata("new").topics[0].errorCode == .leaderNotAvailable)
      cluster.state.withLock {
        $0.brokers.leaderID = nil
        $0.brokers.all[2].isConnected = false
      }
      let metadata = try await node.metadata("t", "other", creating: false)
      #expect(metadata.brokers.count == 3 && metadata.controllerID == -1)
      #expect(metadata.topics[0].partitions[0].errorCode == .leaderNotAvailable)
      #expect(metadata.topics[0].partitions[0].leaderID == -1)
      #expect(metadata.topics[1].errorCode == .leaderNotAvailable)
      #expect(
        try await node.call(FindCoordinatorRequest { $0.key = "g" }, 3).errorCode == .coordinatorNotAvailable)
      #expect(try await node.call(ListGroupsRequest(), 4).errorCode == .coordinatorNotAvailable)
    }
  }

  @Test func aFollowerRefusesWithTheErrorThatSendsClientsToTheLeader() async throws {
    try await KafkaNode.inCluster(in: formerLeader()) { (node, _) async throws in
      #expect(try await node.produce(["c"], sequence: 2).errorCode == .notLeaderOrFollower)
      #expect(try await node.fetch(from: 0).errorCode == .notLeaderOrFollower)
      #expect(try await node.offset(at: -1).errorCode == .notLeaderOrFollower)
      #expect(try await node.end(ofEpoch: 1).errorCode == .notLeaderOrFollower)
      #expect(try await node.coordinatorErrors() == [.notCoordinator])
      #expect(try await node.create("u", factor: 1).errorCode == .notController)
      #expect(
        try await node.call(DeleteTopicsRequest { $0.topicNames = ["t"] }, 5).topics[0].errorCode
          == .notController)
      let groups = try await node.call(ListGroupsRequest(), 4)
      #expect(groups.errorCode == .none && groups.groups.isEmpty)
      #expect(try await node.call(InitProducerIdRequest(), 4).producerID >= 0)
    }
  }

  @Test func aNewLeaderServesGroupsAndProducersOnceItHasLoaded() async throws {
    try await KafkaNode.inCluster(in: formerLeader()) { (node, cluster) async throws in
      try await cluster.elect(epoch: 2)
      #expect(try await node.coordinatorErrors() == [.coordinatorLoadInProgress])
      #expect(try await node.produce(["c"], sequence: 2).errorCode == .notLeaderOrFollower)
      #expect(try await node.fetch(from: 2).errorCode == .none)
      try await node.broker.loadCoordinators()
      #expect(
        try await node.coordinatorErrors().isDisjoint(with: [.coordinatorLoadInProgress, .notCoordinator]))
      // The former leader's response was lost.
      #expect(try await node.produce(["a", "b"], sequence: 0).baseOffset == 0)
      #expect(try await node.produce(["c"], sequence: 2).baseOffset == 2)
    }
  }

  @Test func offsetsHaveTheEpochsOfTheirLeaders() async throws {
    let folder = try await formerLeader()
    try await KafkaNode.inCluster(in: folder, leading: 3) { (node, _) async throws in
      #expect(try await node.produce(["c"], sequence: 2).errorCode == .none)
    }
    try await KafkaNode.inCluster(in: folder, leading: 5) { (node, _) async throws in
      for (epoch, expected) in [
        (0, [0, 0]), (1, [1, 2]), (2, [1, 2]), (3, [3, 3]), (4, [3, 3]), (5, [5, 3]),
      ] {
        let end = try await node.end(ofEpoch: Int32(epoch))
        #expect([Int(end.leaderEpoch), Int(end.endOffset)] == expected, "epoch \(epoch)")
      }
      #expect(try await node.offset(at: -2).leaderEpoch == 1)
      #expect(try await node.offset(at: -1).leaderEpoch == 5)
      #expect(try await node.fetch(from: 0, epoch: 3).errorCode == .fencedLeaderEpoch)
      #expect(try await node.fetch(from: 0, epoch: 5).errorCode == .none)
      #expect(try await node.fetch(from: 0, epoch: 6).errorCode == .unknownLeaderEpoch)
    }
  }

  @Test func aLeaderThatWasReplacedTellsNoEnds() async throws {
    try await KafkaNode.inCluster(in: formerLeader(), leading: 2) { (node, cluster) async throws in
      #expect(try await node.fetch(from: 3).errorCode == .offsetOutOfRange)
      cluster.state.withLock { $0.passesBarrier = false }
      #expect(try await node.fetch(from: 3).errorCode == .notLeaderOrFollower)
      #expect(try await node.offset(at: -1).errorCode == .notLeaderOrFollower)
      #expect(try await node.end(ofEpoch: 2).errorCode == .notLeaderOrFollower)
      #expect(try await node.call(OffsetFetchRequest { $0.groupID = "g" }, 7).errorCode == .notCoordinator)
      #expect(try await node.metadata("t").controllerID == -1)
    }
  }

  @Test func topicsMayDemandAsManyReplicasAsThereAre() async throws {
    try await KafkaNode.inCluster(leading: 1) { (node, cluster) async throws in
      #expect(try await node.create("t", factor: 4).errorCode == .invalidReplicationFactor)
      #expect(try await node.create("t", factor: 2, inSync: 2).replicationFactor == 3)
      #expect(try await node.produce(["a"], sequence: 0).errorCode == .none)
      cluster.state.withLock { $0.shrinks = true }
      #expect(try await node.produce(["b"], sequence: 1).errorCode == .notEnoughReplicasAfterAppend)
      #expect(try await node.produce(["c"], sequence: 2).errorCode == .notEnoughReplicas)
      #expect(try await node.produce(["d"], sequence: 2, acks: 1).errorCode == .none)
      #expect(try node.values("t") == ["a", "b", "d"])
    }
  }

  @Test func aSingleNodeIgnoresDemandsForReplicas() async throws {
    try await KafkaNode.with { (node) async throws in
      #expect(try await node.create("t", factor: 3, inSync: 2).replicationFactor == 1)
      #expect(try await node.produce(["a"], sequence: 0).errorCode == .none)
    }
  }
}

/// Requests about the first partition of the topic `t`.
extension KafkaNode {
  fileprivate func call<Request: KafkaRequest>(_ request: Request, _ version: Int16) async throws
    -> Request.Response
  {
    try await connect { try await $0.call(request, version) }
  }

  fileprivate func metadata(_ names: String..., creating: Bool = true) async throws -> MetadataResponse {
    var request = MetadataRequest()
    request.topics = names.map { name in MetadataRequest.Topic { $0.name = name } }
    request.allowAutoTopicCreation = creating
    return try await call(request, 12)
  }

  fileprivate func create(_ name: String, factor: Int16, inSync: Int = 1) async throws
    -> CreateTopicsResponse.Topic
  {
    var topic = CreateTopicsRequest.Topic()
    topic.name = name
    topic.numPartitions = 1
    topic.replicationFactor = factor
    topic.configs = [
      .init {
        $0.name = "min.insync.replicas"
        $0.value = String(inSync)
      }
    ]
    return try await call(CreateTopicsRequest { $0.topics = [topic] }, 7).topics[0]
  }

  fileprivate func produce(
    _ values: [String], sequence: Int32, acks: Int16 = -1
  ) async throws -> ProduceResponse.Topic.Partition {
    try await call(ProduceRequest("t", encodedBatch(values, producer: 7, sequence: sequence), acks: acks), 9)
      .result
  }

  fileprivate func fetch(from offset: Int64, epoch: Int32 = -1) async throws -> FetchResponse.Topic.Partition
  {
    let request = FetchRequest("t", offset: offset) { $0.topics[0].partitions[0].currentLeaderEpoch = epoch }
    return try await call(request, 12).topics[0].partitions[0]
  }

  fileprivate func offset(at time: Int64) async throws -> ListOffsetsResponse.Topic.Partition {
    var topic = ListOffsetsRequest.Topic()
    topic.name = "t"
    topic.partitions = [.init { $0.timestamp = time }]
    return try await call(ListOffsetsRequest { $0.topics = [topic] }, 7).topics[0].partitions[0]
  }

  fileprivate func end(ofEpoch epoch: Int32) async throws -> OffsetForLeaderEpochResponse.Topic.Partition {
    var topic = OffsetForLeaderEpochRequest.Topic()
    topic.name = "t"
    topic.partitions = [.init { $0.leaderEpoch = epoch }]
    return try await call(OffsetForLeaderEpochRequest { $0.topics = [topic] }, 4).topics[0].partitions[0]
  }

  /// The errors of several calls of groups and transactions.
  fileprivate func coordinatorErrors() async throws -> Set<KafkaError> {
    var commit = OffsetCommitRequest.Topic()
    commit.name = "t"
    commit.partitions = [.init()]
    return try await [
      call(JoinGroupRequest(group: "g"), 5).errorCode,
      call(HeartbeatRequest { $0.groupID = "g" }, 4).errorCode,
      call(OffsetFetchRequest { $0.groupID = "g" }, 7).errorCode,
      call(
        OffsetCommitRequest {
          $0.groupID = "g"
          $0.topics = [commit]
        }, 8
      ).topics[0].partitions[0]
        .errorCode,
      call(
        InitProducerIdRequest {
          $0.transactionalID = "x"
          $0.transactionTimeoutMs = 60_000
        }, 4
      )
      .errorCode,
      call(EndTxnRequest { $0.transactionalID = "x" }, 3).errorCode,
    ]
  }
}
