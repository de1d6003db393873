import Core
import EventLog
import KafkaClient
import Observability
import Runtime

/// The bridge that copies local topics to a Kafka cluster, with one transactional producer for each
/// partition.
struct OutboundBridge: Sendable {
  let configuration: KafkaBridge.Configuration
  let log: EventLog
  let clusters: BridgedClusters
  let administrator: KafkaAdministrator
  let positions: RemotePositions
  let progress: BridgeProgress
  let logger: Logger
  let time: any TimeSource

  init(
    _ configuration: KafkaBridge.Configuration, log: EventLog, clusters: BridgedClusters,
    administrator: KafkaAdministrator, progress: BridgeProgress, logger: Logger, time: any TimeSource
  ) {
    self.configuration = configuration
    self.log = log
    self.clusters = clusters
    self.administrator = administrator
    self.progress = progress
    self.logger = logger
    self.time = time
    positions = RemotePositions(configuration.client, administrator: administrator, time: time)
  }

  private struct Running: Hashable {
    let topic: UUID
    let partition: Int
  }

  /// Runs until the task is cancelled.
  func run() async throws(BridgeError) {
    for topic in [BridgeNames.positions, BridgeNames.offsets] { try await createCompacted(topic) }
    await withDiscardingTaskGroup { group in
      var running: Set<Running> = []
      let job = PeriodicJob(
        "bridge-\(configuration.name)-topics", every: configuration.refreshInterval, after: .zero, time: time)
      await job.run {
        for topic in log.topics where configuration.topics.contains(topic.name.text) {
          guard await prepare(topic) else { continue }
          for partition in topic.partitions
          where running.insert(Running(topic: topic.id, partition: partition.id.index)).inserted {
            let copier = OutboundPartition(self, topic: topic, partition: partition)
            progress.update(copier.id) { $0.isAtEnd = false }
            group.addTask { await copier.run() }
          }
        }
        progress.noteListed()
      }
      group.cancelAll()
    }
  }

  private func createCompacted(_ topic: String) async throws(BridgeError) {
    try await kafka { () throws(KafkaClientError) in
      if try await administrator.topics()[topic] != nil { return }
      do throws(KafkaClientError) {
        try await administrator.createTopic(
          topic, partitions: 1, settings: [(name: "cleanup.policy", value: "compact")])
      } catch {
        // Another bridge may have created the topic first.
        if !error.isTopicExists { throw error }
      }
    }
  }

  // MARK: Topics

  /// Creates the target topic, or gives it the partitions and settings of the source.
  ///
  /// - Returns: false if the topic cannot be copied now.
  private func prepare(_ topic: Topic) async -> Bool {
    do {
      try await prepareTarget(of: topic)
      return true
    } catch {
      if Task.isCancelled { return false }
      for partition in topic.partitions {
        let id = BridgeProgress.Partition(topic: topic.name.text, index: partition.id.index)
        if progress.fail(id, with: error) && partition.id.index == 0 {
          logger.error("topic is not copied", ["topic": .string(topic.name.text), "cause": .error(error)])
        }
      }
      return false
    }
  }

  private func prepareTarget(of topic: Topic) async throws(BridgeError) {
    let target = configuration.topics.target(of: topic.name.text)
    let listing = try await kafka { () throws(KafkaClientError) in try await administrator.topics()[target] }
    guard let listing else { return try await create(target, for: topic) }
    try await kafka { () throws(KafkaClientError) in
      if listing.partitions < topic.partitions.count {
        try await administrator.createPartitions(of: target, count: topic.partitions.count)
        logger.info(
          "partitions added", ["topic": .string(target), "partitions": .int(topic.partitions.count)])
      }
      guard configuration.copiesSettings else { return }
      let current = try await administrator.settings(of: target).compactMapValues(\.value)
      let changes = topic.settings.kafkaChanges(of: current)
      if changes.isEmpty { return }
      try await administrator.alter(target, changes)
      logger.info(
        "topic settings copied",
        ["topic": .string(target), "settings": .string(changes.keys.sorted().joined(separator: " "))])
    }
  }

  private func create(_ target: String, for topic: Topic) async throws(BridgeError) {
    // A deleted target is not created again: that would conceal the loss.
    for partition in topic.partitions {
      let position = try await kafka { () throws(KafkaClientError) in
        try await positions.position(of: key(of: partition.id))
      }
      if let position, position.source > 0 { throw .targetDeleted(target) }
    }
    try await kafka { () throws(KafkaClientError) in
      try await administrator.createTopic(
        target, partitions: topic.partitions.count,
        settings: topic.settings.kafkaSettings(addedBytes: BridgeNames.headerBytesMaximum))
    }
    logger.info("topic created", ["topic": .string(target), "partitions": .int(topic.partitions.count)])
  }

  func key(of partition: PartitionID) -> BridgeKey {
    BridgeKey(
      log: clusters.localID, bridge: configuration.name, topic: partition.topic.text,
      partition: partition.index)
  }
}
