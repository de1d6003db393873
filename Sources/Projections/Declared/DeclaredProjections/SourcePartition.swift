import Core
import EventLog
import Projections

/// A partition that a projection reads: one of the log, or one of an external topic.
protocol SourcePartition: Sendable {
  var id: PartitionID { get }
  var settings: TopicSettings { get }
  var lastStableOffset: LogOffset { get }
  var nextOffset: LogOffset { get }
  var remoteOffsets: Range<Int64> { get }
  /// False while compaction cannot have reached any record.
  var hasSealedRecords: Bool { get }
  func extent(_ isolation: ReadIsolation) -> OffsetRange
  func repairedGaps() throws -> [Range<LogOffset>]
  func isAborted(_ header: RecordBatchHeader) -> Bool
  func notify(from offset: LogOffset, _ function: @escaping @Sendable () -> Void) -> UInt64?
  func cancelNotification(_ ticket: UInt64)
}

extension SourcePartition {
  func extent() -> OffsetRange { extent(.durable) }
}

extension Partition: SourcePartition {
  var hasSealedRecords: Bool { segmentStart(of: nextOffset) > .zero }
}

/// A partition of an external topic, as of one refresh.
struct ExternalPartition: SourcePartition {
  /// Beyond this distance from the end, another node's snapshot is preferred to a replay.
  private static let replayDistance: Int64 = 1 << 20

  let topic: any ExternalTopic
  let id: PartitionID
  let metadata: ExternalTopicMetadata

  var settings: TopicSettings { metadata.settings }
  var lastStableOffset: LogOffset { extent().end }
  var nextOffset: LogOffset { extent().end }
  var remoteOffsets: Range<Int64> { 0..<max(0, nextOffset.value - Self.replayDistance) }
  var hasSealedRecords: Bool { nextOffset > .zero }

  func extent(_ isolation: ReadIsolation) -> OffsetRange { metadata.extents[id.index] }
  func repairedGaps() -> [Range<LogOffset>] { [] }
  func isAborted(_ header: RecordBatchHeader) -> Bool { false }
  func cancelNotification(_ ticket: UInt64) { topic.cancelNotification(ticket) }

  func notify(from offset: LogOffset, _ function: @escaping @Sendable () -> Void) -> UInt64? {
    topic.notify(from: offset, of: id.index, function)
  }
}

extension EventLog {
  func hasSource(_ name: TopicName) -> Bool { hasTopic(name) || externalTopic(name) != nil }

  func sourceSettings(of name: TopicName) throws -> TopicSettings {
    try externalTopic(name)?.metadata().settings ?? topic(name).settings
  }

  func sourcePartitions(of name: TopicName) throws -> [any SourcePartition] {
    guard let external = externalTopic(name) else { return try topic(name).partitions }
    let metadata = try external.metadata()
    return metadata.extents.indices.map {
      ExternalPartition(topic: external, id: PartitionID(name, $0), metadata: metadata)
    }
  }

  func sourcePartition(_ id: PartitionID) throws -> any SourcePartition {
    guard let external = externalTopic(id.topic) else { return try partition(id) }
    let metadata = try external.metadata()
    guard id.index < metadata.extents.count else { throw LogError.unknownPartition(id) }
    return ExternalPartition(topic: external, id: id, metadata: metadata)
  }
}

extension Revision {
  var externalTopics: [TopicName] { topics.filter(isExternal) }

  func isExternal(_ topic: TopicName) -> Bool { id(of: topic)?.hasPrefix(Landmark.idPrefix) == true }

  /// Brings the known ends of the external topics up to date.
  func refreshSources(in log: EventLog, isFull: Bool = false) async throws {
    for topic in externalTopics { try await log.externalTopic(topic)?.refresh(isFull: isFull) }
  }

  func localPartitions(in log: EventLog) throws -> [Partition] {
    try partitions(in: log).compactMap { $0 as? Partition }
  }

  /// The reason why the result of `deletedTopic` cannot be read.
  func absence(of topic: TopicName, in log: EventLog) -> String {
    guard isExternal(topic), log.externalTopic(topic) == nil else { return "the topic \(topic) was deleted" }
    return log.hasTopic(topic)
      ? "a topic of the log hides the Kafka cluster's topic \(topic)"
      : "event_log.kafka.external_topics does not list the topic \(topic)"
  }
}
