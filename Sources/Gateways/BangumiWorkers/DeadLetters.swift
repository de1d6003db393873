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
  case kafka(KafkaClientSettings, topic: String)

  private static let fenceTimeout = Duration.seconds(30)
  private static let messageBytesMaximum = 64 << 20

  func add(_ letters: [DeadLetter]) async throws {
    if letters.isEmpty { return }
    let records = letters.map(\.record)
    switch self {
    case .log(let log, let name):
      let topic = try await log.topic(name, creating: TopicSettings())
      for record in records { try await topic.partitions[0].append(record) }
    case .kafka(let settings, let topic): try await Self.send(records, to: topic, settings)
    }
  }

  private static func send(_ records: [Record], to topic: String, _ settings: KafkaClientSettings)
    async throws
  {
    let administrator = try KafkaAdministrator(settings)
    let created = await Result { () async throws(KafkaClientError) in
      if try await administrator.topics()[topic] != nil { return }
      try await administrator.createTopic(topic, partitions: 1, settings: [])
    }
    await administrator.close()
    try created.get()
    let producer = try KafkaProducer(
      settings, transactionalID: topic, messageBytesMaximum: messageBytesMaximum)
    let sent = await Result { () async throws(KafkaClientError) in
      try await producer.fence(within: fenceTimeout)
      _ = try await producer.transact(records.map { KafkaMessage(topic: topic, partition: 0, record: $0) })
    }
    await producer.close()
    try sent.get()
  }
}
