import Core
public import KafkaClient
public import Log
import Runtime

/// A message that can never be processed, and the reason.
struct DeadLetter: Error, Sendable {
  /// Half of what topics accept by default. A letter that its topic refused would block the worker forever.
  private static let bytesMaximum = 512 << 10
  private static let causeBytesMaximum = 1024
  /// The encoded lengths of a header's name and value.
  private static let headerOverheadBytes = 10

  /// The record for the topic of dead letters.
  let record: Record
  let cause: String

  init(_ message: Record, cause: String) {
    self.cause = String(decoding: cause.utf8.prefix(Self.causeBytesMaximum), as: UTF8.self)
    // The message's own time may be so old that retention would remove the letter at once.
    var record = Record(key: message.key, value: message.value, headers: message.headers)
    let bytes = message.headers.reduce(message.contentBytes) {
      $0 + $1.key.utf8.count + ($1.value?.count ?? 0) + Self.headerOverheadBytes
    }
    if bytes > Self.bytesMaximum {
      func shortened(_ part: ByteBuffer) -> ByteBuffer {
        part.slice(from: 0, count: min(part.count, Self.bytesMaximum / 2))
      }
      record = Record(
        key: message.key.map(shortened), value: message.value.map(shortened),
        headers: [RecordHeader(key: "varve_truncated", value: ByteBuffer("\(bytes)"))])
    }
    record.headers.append(RecordHeader(key: "varve_error", value: ByteBuffer(self.cause)))
    self.record = record
  }
}

/// The topic for messages that can never be processed. It is created with the first one.
public enum DeadLetters: Sendable {
  case log(EventLog, TopicName)
  case kafka(DeadLetterProducer)

  func add(_ letters: [DeadLetter]) async throws {
    if letters.isEmpty { return }
    let records = letters.map(\.record)
    switch self {
    case .log(let log, let name):
      let topic = try await log.topic(name, creating: TopicSettings())
      for record in records { try await topic.partitions[0].append(record) }
    case .kafka(let producer): try await producer.send(records)
    }
  }

  func close() async {
    if case .kafka(let producer) = self { await producer.close() }
  }
}

/// Writes the dead letters of one worker to a Kafka cluster. It keeps its client, because a new one takes a second to start.
public final class DeadLetterProducer: Sendable {
  private static let fenceTimeout = Duration.seconds(30)
  private static let messageBytesMaximum = 64 << 20

  private let settings: KafkaClientSettings
  private let topic: String
  private let kept = LockedValue<KafkaProducer?>(nil)

  public init(_ settings: KafkaClientSettings, topic: String) {
    self.settings = settings
    self.topic = topic
  }

  fileprivate func send(_ records: [Record]) async throws(KafkaClientError) {
    let messages = records.map { KafkaMessage(topic: topic, partition: 0, record: $0) }
    if let producer = kept.withLock({ $0 }) {
      do throws(KafkaClientError) {
        _ = try await producer.transact(messages)
        return
      } catch {
        // Another worker of the group may have fenced the client since its last letter, or the topic may be gone.
        await close()
        if Task.isCancelled { throw error }
      }
    }
    try await createTopic()
    let producer = try KafkaProducer(
      settings, transactionalID: topic, messageBytesMaximum: Self.messageBytesMaximum)
    do throws(KafkaClientError) {
      try await producer.fence(within: Self.fenceTimeout)
      _ = try await producer.transact(messages)
    } catch {
      await producer.close()
      throw error
    }
    kept.withLock { $0 = producer }
  }

  private func createTopic() async throws(KafkaClientError) {
    let administrator = try KafkaAdministrator(settings)
    let created = await Result { () async throws(KafkaClientError) in
      if try await administrator.topics()[topic] != nil { return }
      try await administrator.createTopic(topic, partitions: 1, settings: [])
    }
    await administrator.close()
    try created.get()
  }

  fileprivate func close() async { await kept.withLock { $0.take() }?.close() }
}
