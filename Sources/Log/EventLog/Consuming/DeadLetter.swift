import Core

/// A message that can never be processed, and the reason.
public struct DeadLetter: Error, CustomStringConvertible, Sendable {
  /// The size limit of a dead letter, which is half of what topics accept by default. A letter that its topic
  /// refused would block the consumer forever.
  private static let bytesMaximum = 512 << 10
  private static let causeBytesMaximum = 1024
  /// The encoded lengths of a header's name and value.
  private static let headerOverheadBytes = 10
  private static let causeHeader = "varve_error"
  private static let truncationHeader = "varve_truncated"

  /// The record to append to the dead-letter topic.
  public let record: Record
  public let cause: String

  public var description: String { cause }

  /// - Parameter recordBytesMaximum: the limit of the letter's topic, if it is known.
  public init(_ message: Record, cause: String, recordBytesMaximum: Int = .max) {
    let bytesMaximum = min(Self.bytesMaximum, recordBytesMaximum / 2)
    self.cause = String(decoding: cause.utf8.prefix(Self.causeBytesMaximum), as: UTF8.self)
    // The message's own time may be so old that retention would remove the letter at once.
    var record = Record(key: message.key, value: message.value, headers: message.headers)
    let bytes = message.headers.reduce(message.contentBytes) {
      $0 + $1.key.utf8.count + ($1.value?.count ?? 0) + Self.headerOverheadBytes
    }
    if bytes > bytesMaximum {
      func shortened(_ part: ByteBuffer) -> ByteBuffer {
        part.slice(from: 0, count: min(part.count, bytesMaximum / 2))
      }
      record = Record(
        key: message.key.map(shortened), value: message.value.map(shortened),
        headers: [RecordHeader(key: Self.truncationHeader, value: ByteBuffer("\(bytes)"))])
    }
    record.headers.append(RecordHeader(key: Self.causeHeader, value: ByteBuffer(self.cause)))
    self.record = record
  }

  /// Extracts the original message from the record of a dead letter; nil if the message was too large to be
  /// kept whole.
  public static func message(in letter: Record) -> Record? {
    if letter.headers.contains(where: { $0.key == truncationHeader }) { return nil }
    return Record(
      key: letter.key, value: letter.value, headers: letter.headers.filter { $0.key != causeHeader })
  }
}

/// A store for the messages that a consumer can never process.
public protocol DeadLetterStore: Sendable {
  /// Stores records durably.
  func add(_ records: [Record]) async throws
  /// Releases the connections, if there are any.
  func close() async
}

/// A topic of this log for dead letters, which is created when the first letter is added.
public struct DeadLetterTopic: DeadLetterStore {
  private let log: EventLog
  private let name: TopicName

  public init(_ log: EventLog, _ name: TopicName) {
    self.log = log
    self.name = name
  }

  public func add(_ records: [Record]) async throws {
    let topic = try await log.topic(name, creating: TopicSettings())
    for record in records { try await topic.partitions[0].append(record) }
  }

  public func close() {}
}
