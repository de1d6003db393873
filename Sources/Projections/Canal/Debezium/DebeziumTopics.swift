import CBOR
import Core
public import Log
public import Observability
public import Projections
public import Runtime

/// Writes Debezium's messages of all changes to topics of the event log, one for each table, so that consumers of a Debezium
/// installation can read them from the Kafka port, or from a cluster to which a bridge copies them.
///
/// Each message is written once: the last record of each append has the offset of its change in a header.
public struct DebeziumTopics: Sendable {
  private static let consumer = "canal:debezium"
  private static let storingInterval = Duration.seconds(1)

  private let encoder: DebeziumEncoder
  private let readModel: ReplicaService<CanalProjection>
  private let projection: CanalProjection
  private let log: EventLog
  private let logger: Logger
  private let time: any TimeSource

  public init(
    topicPrefix: String, _ readModel: ReplicaService<CanalProjection>, of projection: CanalProjection,
    in log: EventLog, logger: Logger, time: any TimeSource
  ) {
    encoder = DebeziumEncoder(topicPrefix: topicPrefix)
    self.readModel = readModel
    self.projection = projection
    self.log = log
    self.logger = logger
    self.time = time
  }

  /// Writes messages until the task is cancelled.
  public func run() async {
    await DerivedPartition.retry("writing Debezium topics", logger: logger, time: time) { try await write() }
  }

  private func write() async throws {
    let consumer = try ConsumerName(Self.consumer)
    let source = PartitionID(projection.topic, 0)
    let start = log.position(of: consumer, in: source)?.position ?? .zero
    var feed = try CapturedChangeFeed(readModel, of: projection, from: start)
    var targets: [String: DerivedPartition] = [:]
    var (stored, storedAt) = (start, time.monotonic)
    while !Task.isCancelled {
      for change in try await feed.next() {
        let name = encoder.topic(of: change.table)
        if targets[name] == nil { targets[name] = try await open(name) }
        guard change.position.offset > targets[name]?.last ?? -1 else { continue }
        let messages = try encoder.messages(for: change, now: time.wall.milliseconds * 1000).map { message in
          Record(key: message.key, value: message.value, timestamp: change.position.time)
        }
        try await targets[name]?.add(messages, of: change.position.offset)
      }
      for name in targets.keys { try await targets[name]?.append() }
      if feed.resumeOffset != stored && time.monotonic.since(storedAt) >= Self.storingInterval {
        try await log.commit(consumer, source, position: feed.resumeOffset, durability: .written)
        (stored, storedAt) = (feed.resumeOffset, time.monotonic)
      }
    }
  }

  /// Opens a topic, and finds the last change that it has.
  private func open(_ name: String) async throws(LogError) -> DerivedPartition {
    let topicName = try TopicName(name)
    let existing = log.topics.first { $0.name == topicName }
    let topic: Topic
    if let existing {
      topic = existing
    } else {
      var settings = TopicSettings()
      // A message is text with two row images, each up to twice as large as in the event.
      settings.recordBytesMaximum = 96 << 20
      settings.batchBytesMaximum = 96 << 20
      settings.queueBytesMaximum = 100 << 20
      topic = try await log.createTopic(topicName, settings)
    }
    return try await DerivedPartition(topic.partitions[0])
  }
}
