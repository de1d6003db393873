import KafkaGateway
import Log
import LogClient
import Node
import Runtime

/// The operations of writing commands, on a log that this process has opened or on that of a running node.
protocol LogClient: Sendable {
  func createTopic(_ name: TopicName, _ settings: TopicSettings) async throws(LogError)
  func alterTopic(_ name: TopicName, _ change: TopicChange) async throws(LogError)
  func deleteTopic(_ name: TopicName) async throws(LogError)
  func partitionCount(of topic: TopicName) async throws(LogError) -> Int
  func append(
    _ records: [Record], to partition: PartitionID, _ options: AppendOptions
  ) async throws(LogError) -> AppendReceipt
  /// Makes all appended records durable.
  func sync(_ partition: PartitionID) async throws(LogError)
  func offset(of bound: ReadBound, in partition: PartitionID) async throws(LogError) -> LogOffset
  func commit(
    _ consumer: ConsumerName, _ partition: PartitionID, position: LogOffset, kind: ConsumerKind
  ) async throws(LogError)
  /// Returns the number of removed positions.
  func removeConsumer(
    _ consumer: ConsumerName, topic: TopicName?, partition: Int?
  ) async throws(LogError) -> Int
}

struct LocalLog: LogClient {
  let log: EventLog

  func createTopic(_ name: TopicName, _ settings: TopicSettings) async throws(LogError) {
    try await log.createTopic(name, settings)
  }

  func alterTopic(_ name: TopicName, _ change: TopicChange) async throws(LogError) {
    _ = try await log.alterTopic(name) { change.apply(to: &$0) }
  }

  func deleteTopic(_ name: TopicName) async throws(LogError) { try await log.deleteTopic(name) }

  func partitionCount(of topic: TopicName) async throws(LogError) -> Int {
    try log.topic(topic).partitions.count
  }

  func append(
    _ records: [Record], to partition: PartitionID, _ options: AppendOptions
  ) async throws(LogError) -> AppendReceipt {
    try await log.partition(partition).append(records, options)
  }

  func sync(_ partition: PartitionID) async throws(LogError) { try await log.partition(partition).sync() }

  func offset(of bound: ReadBound, in partition: PartitionID) async throws(LogError) -> LogOffset {
    // A reader resolves every kind of bound to an offset.
    try log.partition(partition).reader(from: bound.start(now: SystemTime().wall)).nextOffset
  }

  func commit(
    _ consumer: ConsumerName, _ partition: PartitionID, position: LogOffset, kind: ConsumerKind
  ) async throws(LogError) {
    try await log.commit(consumer, partition, position: position, kind: kind)
  }

  func removeConsumer(
    _ consumer: ConsumerName, topic: TopicName?, partition: Int?
  ) async throws(LogError) -> Int {
    let positions = log.consumers.filter {
      $0.name == consumer && (topic == nil || $0.partition.topic == topic)
        && (partition == nil || $0.partition.index == partition)
    }
    if positions.isEmpty { throw .unknownConsumer(consumer.text) }
    for position in positions { try await log.removeConsumer(consumer, position.partition) }
    return positions.count
  }
}

extension RemoteLog: LogClient {
  func createTopic(_ name: TopicName, _ settings: TopicSettings) async throws(LogError) {
    let _: Topic = try await createTopic(name, settings)
  }

  func alterTopic(_ name: TopicName, _ change: TopicChange) async throws(LogError) {
    let _: Topic = try await alterTopic(name) { change.apply(to: &$0) }
  }

  func partitionCount(of topic: TopicName) async throws(LogError) -> Int {
    try await self.topic(topic).partitions.count
  }

  /// A no-op: the node syncs appended records by itself.
  func sync(_ partition: PartitionID) async throws(LogError) {}

  func offset(of bound: ReadBound, in partition: PartitionID) async throws(LogError) -> LogOffset {
    switch bound.start(now: SystemTime().wall) {
    case .beginning: try await extent(of: partition).first
    case .end: try await extent(of: partition).end
    case .offset(let offset): offset
    case .time(let time): try await offset(notBefore: time, in: partition)
    }
  }
}

// MARK: Reading

/// The topics and consumers of a log, in a directory or on a running node.
protocol LogCatalog: Sendable {
  func topicDescriptions() async throws(LogError) -> [TopicDescription]
  func topicState(_ name: TopicName) async throws(LogError) -> TopicState
  func consumerStates() async throws -> [ConsumerState]
}

/// A topic with the offset ranges of its partitions.
struct TopicState: Sendable {
  let topic: TopicDescription
  let extents: [(id: PartitionID, extent: OffsetRange)]
}

extension LogDirectory: LogCatalog {
  func topicDescriptions() async throws(LogError) -> [TopicDescription] { try topics() }

  func topicState(_ name: TopicName) async throws(LogError) -> TopicState {
    let topic = try topic(name)
    let extents = try topic.partitions.map { id throws(LogError) in
      (id: id, extent: try partition(id, of: topic).extent())
    }
    return TopicState(topic: topic, extents: extents)
  }

  func consumerStates() async throws -> [ConsumerState] { try ConsumerList.read(self) }
}

extension RemoteLog: LogCatalog {
  func topicDescriptions() async throws(LogError) -> [TopicDescription] {
    try await topics().map(\.description)
  }

  func topicState(_ name: TopicName) async throws(LogError) -> TopicState {
    let topic = try await topic(name)
    let extents = topic.partitions.enumerated().map {
      (id: PartitionID(name, $0.offset), extent: $0.element.extent)
    }
    return TopicState(topic: topic.description, extents: extents)
  }

  func consumerStates() async throws -> [ConsumerState] {
    try await consumers().map { ConsumerState($0.position, lag: $0.lag) }
  }
}
