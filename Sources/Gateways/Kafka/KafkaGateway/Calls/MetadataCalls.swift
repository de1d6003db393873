import Core
import EventLog
import KafkaProtocol

/// The leader and the replicas, which are the same for all partitions.
private struct Placement {
  let error: KafkaError
  let leader: Int32
  let epoch: Int32
  let replicas: [Int32]
  let inSync: [Int32]
  let offline: [Int32]

  init(_ brokers: BrokerList) {
    error = brokers.leader == nil ? .leaderNotAvailable : .none
    leader = brokers.leader?.id ?? -1
    epoch = brokers.epoch
    replicas = brokers.replicas
    inSync = brokers.inSync
    offline = brokers.offline
  }
}

/// The calls that describe topics.
extension KafkaBroker {
  func metadata(_ request: MetadataRequest, _ context: CallContext) async -> MetadataResponse {
    let brokers = await confirmedBrokers(context)
    let placement = Placement(brokers)
    var topics: [MetadataResponse.Topic] = []
    // Without names all topics are meant: an empty list in version 0, null later.
    if let named = request.topics, !(named.isEmpty && context.version == 0) {
      var createdPartitions = 0
      for topic in named {
        topics.append(await describe(topic, request, placement, &createdPartitions, context))
      }
    } else {
      for topic in log.topics where allows(.topic(topic.name.text), context) {
        topics.append(describe(topic, request, placement, context))
      }
    }
    return MetadataResponse {
      $0.brokers = brokers.endpoints.map { id, address in
        MetadataResponse.Broker {
          $0.nodeID = id
          $0.host = address.host
          $0.port = Int32(address.port)
        }
      }
      $0.clusterID = clusterID
      $0.controllerID = placement.leader
      $0.topics = topics
      if request.includeClusterAuthorizedOperations {
        $0.clusterAuthorizedOperations = ACLOperation.bits(ofCluster: context.rights)
      }
    }
  }

  /// A request creates no further topics after this many partitions, each of which takes several syncs.
  private static let createdPartitionsMaximum = 100

  private func describe(
    _ named: MetadataRequest.Topic, _ request: MetadataRequest, _ placement: Placement,
    _ createdPartitions: inout Int, _ context: CallContext
  ) async -> MetadataResponse.Topic {
    // Java's client sends an empty name with an id.
    let name = named.topicID == .zero ? named.name ?? "" : ""
    var found = topic(name, id: named.topicID, context)
    if case .failure(let failure) = found, placement.error != .none,
      [.unknownTopicOrPartition, .unknownTopicID].contains(failure.error)
    {
      // The topic may exist on the other nodes.
      found = .failure(CallFailure(placement.error))
    }
    let mayCreate = context.version < 4 || request.allowAutoTopicCreation
    if case .failure(let failure) = found, failure.error == .unknownTopicOrPartition, mayCreate,
      configuration.createsTopics
    {
      // As Kafka does it: a producer would otherwise wait in vain for the topic.
      if !context.rights.allows(.append, on: .topic(name)) {
        found = .failure(CallFailure(.topicAuthorizationFailed))
      } else if createdPartitions >= Self.createdPartitionsMaximum {
        // Kafka responds like this while it creates a topic, so clients repeat the request.
        found = .failure(CallFailure(.leaderNotAvailable))
      } else {
        found = await createTopic(name, context)
        createdPartitions += log.topicDefaults.partitions
      }
    }
    switch found {
    case .success(let topic): return describe(topic, request, placement, context)
    case .failure(let failure):
      return MetadataResponse.Topic {
        $0.errorCode = failure.error
        $0.name = named.topicID == .zero || context.version < 12 ? name : nil
        $0.topicID = named.topicID
      }
    }
  }

  private func createTopic(_ name: String, _ context: CallContext) async -> Result<Topic, CallFailure> {
    do {
      try await perform(
        LeaderRequest {
          $0.kind = .createTopic
          $0.name = name
        })
    } catch {
      return .failure(error.error == .notController ? CallFailure(.leaderNotAvailable) : error)
    }
    return topic(name, context)
  }

  private func describe(
    _ topic: Topic, _ request: MetadataRequest, _ placement: Placement, _ context: CallContext
  ) -> MetadataResponse.Topic {
    MetadataResponse.Topic {
      $0.name = topic.name.text
      $0.topicID = topic.id
      $0.isInternal = Self.internalTopics.contains(topic.name.text)
      $0.partitions = topic.partitions.map { partition in
        MetadataResponse.Topic.Partition {
          $0.partition = Int32(partition.id.index)
          $0.errorCode = placement.error
          $0.leaderID = placement.leader
          $0.leaderEpoch = placement.epoch
          $0.replicaNodes = placement.replicas
          $0.isrNodes = placement.inSync
          $0.offlineReplicas = placement.offline
        }
      }
      if request.includeTopicAuthorizedOperations {
        $0.topicAuthorizedOperations = ACLOperation.bits(
          ofTopic: topic.name.text, context.rights)
      }
    }
  }

  func describeTopicPartitions(
    _ request: DescribeTopicPartitionsRequest, _ context: CallContext
  ) async -> DescribeTopicPartitionsResponse {
    let placement = Placement(await confirmedBrokers(context))
    var remaining = max(1, min(Int(request.responsePartitionLimit), 2000))
    var response = DescribeTopicPartitionsResponse()
    var names = request.topics.map(\.name).sorted()
    if names.isEmpty { names = log.topics.map(\.name.text).filter { allows(.topic($0), context) } }
    for name in names where name >= request.cursor?.topicName ?? "" {
      if remaining == 0 {
        response.nextCursor = DescribeTopicPartitionsResponse.NextCursor { $0.topicName = name }
        break
      }
      let first = request.cursor?.topicName == name ? Int(max(0, request.cursor?.partition ?? 0)) : 0
      switch topic(name, context) {
      case .failure(let failure):
        response.topics.append(
          DescribeTopicPartitionsResponse.Topic {
            $0.errorCode = failure.error
            $0.name = name
          })
      case .success(let topic):
        let listed = topic.partitions.dropFirst(first).prefix(remaining)
        remaining -= listed.count
        response.topics.append(describe(topic, listed, placement, context))
        if let last = listed.last, last.id.index + 1 < topic.partitions.count {
          response.nextCursor = DescribeTopicPartitionsResponse.NextCursor {
            $0.topicName = name
            $0.partition = Int32(last.id.index + 1)
          }
          return response
        }
      }
    }
    return response
  }

  private func describe(
    _ topic: Topic, _ partitions: some Collection<Partition>, _ placement: Placement, _ context: CallContext
  ) -> DescribeTopicPartitionsResponse.Topic {
    DescribeTopicPartitionsResponse.Topic {
      $0.name = topic.name.text
      $0.topicID = topic.id
      $0.isInternal = Self.internalTopics.contains(topic.name.text)
      $0.partitions = partitions.map { partition in
        DescribeTopicPartitionsResponse.Topic.Partition {
          $0.partition = Int32(partition.id.index)
          $0.errorCode = placement.error
          $0.leaderID = placement.leader
          $0.leaderEpoch = placement.epoch
          $0.replicaNodes = placement.replicas
          $0.isrNodes = placement.inSync
          $0.offlineReplicas = placement.offline
          $0.eligibleLeaderReplicas = []
          $0.lastKnownElr = []
        }
      }
      $0.topicAuthorizedOperations = ACLOperation.bits(
        ofTopic: topic.name.text, context.rights)
    }
  }
}
