import Core
import Disk
import EventLog
import KafkaProtocol

/// Limits the partitions that one request creates or deletes. The first topic is always admitted.
private struct PartitionAllowance {
  private var used = 0

  mutating func take(_ partitions: Int) throws(CallFailure) {
    // The record of a topic costs about as much as a partition.
    guard used == 0 || used + partitions + 1 <= TopicSettings.partitionsAtOnceMaximum else {
      throw CallFailure(
        .throttlingQuotaExceeded,
        "one request changes at most \(TopicSettings.partitionsAtOnceMaximum) topics and partitions; "
          + "repeat it for this topic")
    }
    used += partitions + 1
  }
}

/// The calls that create, change and delete topics.
extension KafkaBroker {
  func createTopics(_ request: CreateTopicsRequest, _ context: CallContext) async -> CreateTopicsResponse {
    var response = CreateTopicsResponse()
    var allowance = PartitionAllowance()
    for requested in request.topics {
      var result = CreateTopicsResponse.Topic { $0.name = requested.name }
      do throws(CallFailure) {
        try requireController()
        let settings = try settings(of: requested, context)
        if !request.validateOnly {
          try allowance.take(settings.partitions)
          do {
            result.topicID = try await log.createTopic(TopicName(requested.name), settings).id
          } catch {
            throw CallFailure(controlling: error)
          }
        }
        result.numPartitions = Int32(settings.partitions)
        result.replicationFactor = Int16(clamping: brokers(context).all.count)
        result.configs = TopicConfig.all.map { config in
          CreateTopicsResponse.Topic.Config {
            $0.name = config.name
            $0.value = config.value(in: settings)
            $0.configSource = config.source(in: settings, defaults: log.topicDefaults).rawValue
          }
        }
      } catch {
        result.errorCode = error.error
        result.errorMessage = error.message
      }
      response.topics.append(result)
    }
    return response
  }

  /// Checks a topic that is to be created.
  private func settings(
    of requested: CreateTopicsRequest.Topic, _ context: CallContext
  ) throws(CallFailure) -> TopicSettings {
    if let failure = denial(.topic(requested.name), context) { throw failure }
    do throws(LogError) {
      let name = try TopicName(requested.name)
      if log.hasTopic(name) { throw .topicExists(name) }
    } catch {
      throw CallFailure(error)
    }
    var settings = log.topicDefaults
    if !requested.assignments.isEmpty {
      settings.partitions = requested.assignments.count
    } else if requested.numPartitions != -1 {
      guard requested.numPartitions > 0 else {
        throw CallFailure(.invalidPartitions, "a topic needs at least one partition")
      }
      settings.partitions = Int(requested.numPartitions)
    }
    guard requested.replicationFactor >= 1 || requested.replicationFactor == -1 else {
      throw CallFailure(.invalidReplicationFactor, "the replication factor must be positive")
    }
    // Every node has one copy, whatever the factor. A single node stands in for the three that many programs expect.
    if let count = cluster?.brokers.all.count, requested.replicationFactor > count {
      throw CallFailure(
        .invalidReplicationFactor,
        "the replication factor exceeds the number of data nodes, which is \(count)")
    }
    try TopicConfig.apply(
      requested.configs.map { ($0.name, $0.value) }, to: &settings, defaults: log.topicDefaults)
    try validate(settings, of: requested.name, existing: 0)
    return settings
  }

  /// - Parameter existing: the partitions that the topic has already.
  private func validate(_ settings: TopicSettings, of topic: String, existing: Int) throws(CallFailure) {
    do {
      try settings.validate(topic: topic)
      // The operator has chosen the default.
      if settings.partitions > log.topicDefaults.partitions {
        try settings.validateGrowth(topic: topic, from: existing)
      }
    } catch {
      if case .invalidSetting(_, "partitions", _) = error {
        throw CallFailure(.invalidPartitions, error.description)
      }
      throw CallFailure(error)
    }
  }

  func deleteTopics(_ request: DeleteTopicsRequest, _ context: CallContext) async -> DeleteTopicsResponse {
    let requested =
      context.version >= 6
      ? request.topics : request.topicNames.map { name in DeleteTopicsRequest.Topic { $0.name = name } }
    var response = DeleteTopicsResponse()
    var allowance = PartitionAllowance()
    for target in requested {
      let found = topic(
        target.name ?? "", id: target.name == nil ? target.topicID : .zero, context)
      var result = DeleteTopicsResponse.Topic {
        $0.name = target.name
        $0.topicID = target.topicID
      }
      do throws(CallFailure) {
        try requireController()
        let topic = try found.get()
        result.name = topic.name.text
        result.topicID = topic.id
        try allowance.take(topic.partitions.count)
        do { try await log.deleteTopic(topic.name) } catch { throw CallFailure(controlling: error) }
      } catch {
        result.errorCode = error.error
        result.errorMessage = error.message
      }
      response.topics.append(result)
    }
    return response
  }

  func createPartitions(
    _ request: CreatePartitionsRequest, _ context: CallContext
  ) async -> CreatePartitionsResponse {
    var response = CreatePartitionsResponse()
    var allowance = PartitionAllowance()
    for requested in request.topics {
      var result = CreatePartitionsResponse.Topic { $0.name = requested.name }
      do throws(CallFailure) {
        try requireController()
        let topic = try topic(requested.name, context).get()
        let count = Int(requested.count)
        guard count > topic.partitions.count else {
          throw CallFailure(.invalidPartitions, "the topic has \(topic.partitions.count) partitions already")
        }
        var settings = topic.settings
        settings.partitions = count
        try validate(settings, of: requested.name, existing: topic.partitions.count)
        if !request.validateOnly {
          try allowance.take(count - topic.partitions.count)
          do {
            try await log.alterTopic(topic.name) { $0.partitions = max($0.partitions, count) }
          } catch {
            throw CallFailure(controlling: error)
          }
        }
      } catch {
        result.errorCode = error.error
        result.errorMessage = error.message
      }
      response.topics.append(result)
    }
    return response
  }

  func deleteRecords(_ request: DeleteRecordsRequest, _ context: CallContext) async -> DeleteRecordsResponse {
    var response = DeleteRecordsResponse()
    for requested in request.topics {
      let topic = topic(requested.name, context)
      var deleted = DeleteRecordsResponse.Topic { $0.name = requested.name }
      for partition in requested.partitions {
        var result = DeleteRecordsResponse.Topic.Partition { $0.partition = partition.partition }
        do throws(CallFailure) {
          let target = try self.partition(partition.partition, of: topic).get()
          guard target.settings.cleanup.deletes else {
            throw CallFailure(.policyViolation, "compaction alone deletes records of \(requested.name)")
          }
          result.lowWatermark = try await deleteRecords(in: target, before: partition.offset).value
        } catch {
          result.errorCode = error.error
        }
        deleted.partitions.append(result)
      }
      response.topics.append(deleted)
    }
    return response
  }

  /// - Parameter offset: -1 for all records.
  private func deleteRecords(
    in partition: Partition, before offset: Int64
  ) async throws(CallFailure) -> LogOffset {
    if offset < -1 { throw CallFailure(.offsetOutOfRange) }
    // The request cannot accept a loss, but an operator has done so for a topic with a retention limit.
    if !partition.settings.expiresEvents,
      let reason = await log.objection(to: .deletion, in: partition.id.topic)
    {
      throw CallFailure(.policyViolation, reason)
    }
    do {
      return try await log.deleteRecords(in: partition.id, before: offset == -1 ? nil : LogOffset(offset))
    } catch {
      throw CallFailure(error)
    }
  }

  func describeLogDirs(_ request: DescribeLogDirsRequest, _ context: CallContext) -> DescribeLogDirsResponse {
    let requested = request.topics.map { topics in
      Dictionary(topics.map { ($0.name, Set($0.partitions)) }) { $0.union($1) }
    }
    let directory = DescribeLogDirsResponse.Directory {
      $0.logDir = log.path.string
      for topic in log.topics where allows(.topic(topic.name.text), context) {
        let partitions = topic.partitions.filter { partition in
          requested.map { $0[topic.name.text]?.contains(Int32(partition.id.index)) ?? false } ?? true
        }
        if partitions.isEmpty { continue }
        $0.topics.append(
          DescribeLogDirsResponse.Directory.Topic {
            $0.name = topic.name.text
            $0.partitions = partitions.map { partition in
              DescribeLogDirsResponse.Directory.Topic.Partition {
                $0.partition = Int32(partition.id.index)
                $0.partitionSize = Int64(partition.storedBytes)
              }
            }
          })
      }
    }
    return DescribeLogDirsResponse { $0.directories = [directory] }
  }
}
