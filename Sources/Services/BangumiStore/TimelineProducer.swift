public import Capture
import Core
public import EventLog
public import KafkaClient

/// Sends the messages of transactions that MySQL has committed.
public protocol MessageSender: Sendable {
  func send(_ messages: [RowWrites.QueuedMessage]) async throws
}

/// Sends messages to the node's own topics.
public struct TopicMessageSender: MessageSender {
  private let log: EventLog

  public init(_ log: EventLog) { self.log = log }

  public func send(_ messages: [RowWrites.QueuedMessage]) async throws {
    for message in messages {
      let partition = try await log.partition(of: message.topic, for: message.key)
      try await partition.append(Record(key: message.key, value: message.value))
    }
  }
}

/// Sends messages to the topic `timeline` of a Kafka cluster.
public final class TimelineProducer: MessageSender {
  private static let fenceTimeout = Duration.seconds(30)
  private static let messageBytesMaximum = 1 << 20
  /// The client library selects the partition by the key.
  private static let anyPartition = -1

  private let producer: KafkaProducer
  private let topic: String

  /// - Parameter name: of this process among all that send to the topic.
  public init(_ settings: KafkaClientSettings, topic: String, name: String) throws {
    producer = try KafkaProducer(
      settings, transactionalID: name, messageBytesMaximum: Self.messageBytesMaximum)
    self.topic = topic
  }

  /// Connects to the cluster.
  public func start() async throws { try await producer.fence(within: Self.fenceTimeout) }

  public func send(_ messages: [RowWrites.QueuedMessage]) async throws {
    _ = try await producer.transact(
      messages.map { message in
        KafkaMessage(
          topic: topic, partition: Self.anyPartition,
          record: Record(key: message.key, value: message.value))
      })
  }

  public func close() async { await producer.close() }
}
