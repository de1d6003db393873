public import Capture
import Core
import JSON
public import KafkaClient
public import Log

/// A message of a transaction for a topic that others read.
typealias QueuedMessage = RowWrites.QueuedMessage

/// Messages for the topic `timeline`, from which the worker of that name makes entries.
enum TimelineMessage {
  static let topic = "timeline"

  private static func message(
    _ operation: String, _ user: Int64, at now: Int64, _ write: (inout JSONWriter) -> Void
  ) -> QueuedMessage {
    var writer = JSONWriter()
    writer.beginObject()
    writer.member("op", operation)
    writer.key("message")
    writer.beginObject()
    writer.member("uid", user)
    write(&writer)
    writer.member("createdAt", now)
    // The number of the API among the sources.
    writer.member("source", 5 as Int64)
    writer.endObject()
    writer.endObject()
    let value = writer.finish()
    // As Go's encoder writes them. In JSON, these characters are parts of texts only.
    let isPlain = value.withReadableBytes { bytes in
      bytes.allSatisfy { $0 != 0x3c && $0 != 0x3e && $0 != 0x26 && $0 != 0xe2 }
    }
    if isPlain { return QueuedMessage(topic: topic, key: ByteBuffer("\(user)"), value: value) }
    let text = value.withReadableBytes { String(decoding: $0, as: UTF8.self) }
    let escapes: [Unicode.Scalar: String] = [
      "<": "\\u003c", ">": "\\u003e", "&": "\\u0026", "\u{2028}": "\\u2028", "\u{2029}": "\\u2029",
    ]
    let json = text.unicodeScalars.map { escapes[$0] ?? String($0) }.joined()
    return QueuedMessage(topic: topic, key: ByteBuffer("\(user)"), value: ByteBuffer(json))
  }

  private static func write(_ subject: Subject, hasTotals: Bool = false, to writer: inout JSONWriter) {
    writer.key("subject")
    writer.beginObject()
    writer.member("id", subject.id)
    writer.member("type", subject.type)
    if hasTotals {
      writer.member("eps", subject.row.number("field_eps"))
      writer.member("volumes", subject.row.number("field_volumes"))
    }
    writer.endObject()
  }

  /// - Parameters:
  ///   - id: of the collection.
  ///   - type: of the collection, as it is stored.
  static func collected(
    _ subject: Subject, id: Int64, type: Int64, _ change: CollectionChange, by user: Int64, at now: Int64
  ) -> QueuedMessage {
    message("subject", user, at: now) { writer in
      write(subject, to: &writer)
      writer.key("collect")
      writer.beginObject()
      writer.member("id", id)
      writer.member("type", type)
      writer.member("rate", change.rate ?? 0)
      writer.member("comment", change.comment ?? "")
      writer.endObject()
    }
  }

  static func progressed(
    _ subject: Subject, _ change: CollectionChange, by user: Int64, at now: Int64
  ) -> QueuedMessage {
    message("progressSubject", user, at: now) { writer in
      write(subject, hasTotals: true, to: &writer)
      writer.key("collect")
      writer.beginObject()
      writer.member("epsUpdate", change.episodes ?? 0)
      writer.member("volsUpdate", change.volumes ?? 0)
      writer.endObject()
    }
  }

  static func watched(
    _ episode: Int64, _ status: Int64, of subject: Subject, by user: Int64, at now: Int64
  ) -> QueuedMessage {
    message("progressEpisode", user, at: now) { writer in
      write(subject, to: &writer)
      writer.key("episode")
      writer.beginObject()
      writer.member("id", episode)
      writer.member("status", status)
      writer.endObject()
    }
  }
}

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
  public init(_ settings: KafkaClientSettings, topic: String, name: String) throws(KafkaClientError) {
    producer = try KafkaProducer(
      settings, transactionalID: name, messageBytesMaximum: Self.messageBytesMaximum)
    self.topic = topic
  }

  /// Connects to the cluster.
  public func start() async throws(KafkaClientError) { try await producer.fence(within: Self.fenceTimeout) }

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
