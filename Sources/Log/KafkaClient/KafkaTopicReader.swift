import CRdkafka
import Core
public import EventLog
import Glibc
import Runtime

/// A reader that returns the committed records of one topic as batches with Kafka's offsets. Each partition
/// has a queue of its own, so the caller chooses their order. The reader has no group, and sends no request
/// that changes anything.
///
/// `@unchecked Sendable`: its variables are used on the client's thread only.
public final class KafkaTopicReader: @unchecked Sendable {
  /// The limits of what is fetched ahead, for all partitions together.
  private static let queuedBytes = 32 << 20
  private static let queuedRecords = 100_000
  private static let recordsAtOnce = 512
  private static let waitMilliseconds: Int32 = 20

  private let name: String
  private let handle: ClientHandle
  private var topic: OpaquePointer?
  private var started: Set<Int32> = []

  /// - Parameter partitions: the number of partitions that share the memory.
  public init(_ settings: KafkaClientSettings, topic: String, partitions: Int = 1) throws(KafkaClientError) {
    let bytes = max(64 << 10, Self.queuedBytes / partitions)
    name = topic
    handle = try ClientHandle(
      RD_KAFKA_CONSUMER,
      settings.with(
        KafkaConsumer.settings + [
          ("auto.offset.reset", "error"), ("enable.partition.eof", "true"),
          ("allow.auto.create.topics", "false"), ("queued.max.messages.kbytes", "\(bytes >> 10)"),
          ("queued.min.messages", "\(max(Self.recordsAtOnce, Self.queuedRecords / partitions))"),
          ("max.partition.fetch.bytes", "\(min(1 << 20, bytes / 4))"),
        ] + (rd_kafka_version() >= 0x0202_0000 ? [("fetch.queue.backoff.ms", "10")] : [])))
  }

  deinit {
    guard let topic else { return }
    handle.destroy { [topic = ThreadConfined(topic), started] in
      for partition in started { rd_kafka_consume_stop(topic.value, partition) }
      rd_kafka_topic_destroy(topic.value)
    }
  }

  private func open(_ client: OpaquePointer) throws(KafkaClientError) -> OpaquePointer {
    // Without a group, the client's own errors have a separate queue.
    rd_kafka_poll(client, 0)
    topic = topic ?? rd_kafka_topic_new(client, name, nil)
    guard let topic else { throw KafkaClientError(rd_kafka_last_error()) }
    return topic
  }

  public func partitionCount() async throws(KafkaClientError) -> Int {
    try await handle.performOnLeader(of: name) { [self] client throws(KafkaClientError) in
      var metadata: UnsafePointer<rd_kafka_metadata>?
      let code = rd_kafka_metadata(client, 0, try open(client), &metadata, ClientHandle.attemptMilliseconds)
      guard let metadata else { throw KafkaClientError(code) }
      defer { rd_kafka_metadata_destroy(metadata) }
      guard metadata.pointee.topic_cnt == 1 else { throw KafkaClientError(RD_KAFKA_RESP_ERR__BAD_MSG) }
      let found = metadata.pointee.topics[0]
      guard found.partition_cnt > 0 else { throw KafkaClientError(found.err) }
      return Int(found.partition_cnt)
    }
  }

  /// See `ClientHandle.offsets`.
  public func offsets(at time: Int64, partitions: Range<Int>) async throws(KafkaClientError) -> [Int64] {
    try await handle.offsets(at: time, topic: name, partitions: partitions)
  }

  /// Begins to fetch partitions, each from an offset.
  public func seek(to offsets: [Int: Int64]) async throws(KafkaClientError) {
    _ = try await handle.perform { [self] client throws(KafkaClientError) in ThreadConfined(try open(client))
    }
    try await handle.lookUp([(name, 0)])
    try await handle.perform { [self] _ throws(KafkaClientError) in
      for (index, offset) in offsets {
        let partition = Int32(index)
        if started.remove(partition) != nil { rd_kafka_consume_stop(topic, partition) }
        if rd_kafka_consume_start(topic, partition, offset) != 0 {
          throw KafkaClientError(rd_kafka_last_error())
        }
        started.insert(partition)
      }
    }
  }

  /// The next batches of a partition, and the offset before which everything was read; nil if nothing has arrived after a short wait.
  ///
  /// A batch begins and ends with a record, its `maxTimestamp` is that of its last record, and it has no checksum. After an error, the
  /// partition needs a `seek`.
  public func next(of partition: Int) async throws(KafkaClientError) -> (batches: [RecordBatch], end: Int64)?
  {
    try await handle.perform { [self] client throws(KafkaClientError) in
      let topic = try open(client)
      guard let first = rd_kafka_consume(topic, Int32(partition), Self.waitMilliseconds) else { return nil }
      var messages = [UnsafeMutablePointer<rd_kafka_message_t>?](repeating: nil, count: Self.recordsAtOnce)
      let count = rd_kafka_consume_batch(topic, Int32(partition), 0, &messages, Self.recordsAtOnce)
      messages = [first] + messages.prefix(max(0, count))
      defer { for message in messages { rd_kafka_message_destroy(message) } }
      var encoder = BatchEncoder()
      var end: Int64 = 0
      for case let message? in messages {
        switch message.pointee.err {
        case RD_KAFKA_RESP_ERR_NO_ERROR:
          encoder.add(message)
          end = message.pointee.offset + 1
        case RD_KAFKA_RESP_ERR__PARTITION_EOF: end = max(end, message.pointee.offset)
        case let code:
          throw KafkaClientError(code, rd_kafka_message_errstr(message).map { String(cString: $0) })
            .needing("Read", on: [name])
        }
      }
      encoder.endBatch()
      return (encoder.batches, end)
    }
  }
}

/// An encoder of librdkafka's messages as record batches, without an allocation for each record.
private struct BatchEncoder: ~Copyable {
  /// The maximum time span of a batch. Partitions are merged by the times of their batches, so a batch spans
  /// no more time than a producer's batch usually does.
  private static let millisecondsMaximum = 5
  private static let bytesMaximum = 256 << 10

  private(set) var batches: [RecordBatch] = []
  private var sink = ByteSink(capacity: 64 << 10)
  private var record = ByteSink(capacity: 1024)
  private var header = RecordBatchHeader(
    baseOffset: 0, lastOffsetDelta: 0, baseTimestamp: 0, maxTimestamp: 0, recordCount: 0)

  mutating func add(_ message: UnsafeMutablePointer<rd_kafka_message_t>) {
    let content = message.pointee
    let time = rd_kafka_message_timestamp(message, nil)
    if (time &- header.baseTimestamp).magnitude > UInt64(Self.millisecondsMaximum)
      || sink.count > Self.bytesMaximum || content.offset - header.baseOffset > Int64(Int32.max)
    {
      endBatch()
    }
    if header.recordCount == 0 {
      header.baseOffset = content.offset
      header.baseTimestamp = time
      sink.advance(RecordBatchHeader.byteCount)
    }
    header.lastOffsetDelta = Int32(content.offset - header.baseOffset)
    header.maxTimestamp = time
    header.recordCount += 1
    record.truncate(to: 0)
    record.put(0 as UInt8)
    record.append(number: Int(time &- header.baseTimestamp))
    record.append(number: Int(header.lastOffsetDelta))
    record.append(field: content.key, count: content.key_len)
    record.append(field: content.payload, count: content.len)
    var list: OpaquePointer?
    let count =
      rd_kafka_message_headers(message, &list) == RD_KAFKA_RESP_ERR_NO_ERROR ? rd_kafka_header_cnt(list) : 0
    record.append(number: count)
    for index in 0..<count {
      var name: UnsafePointer<CChar>? = nil
      var value: UnsafeRawPointer? = nil
      var size: Int = 0
      rd_kafka_header_get_all(list, index, &name, &value, &size)
      record.append(field: name, count: name.map { strlen($0) } ?? 0)
      record.append(field: value, count: size)
    }
    sink.append(number: record.count)
    sink.append(record.bytes)
  }

  mutating func endBatch() {
    if header.recordCount == 0 { return }
    header.batchLength =
      RecordBatchHeader.batchLengthMinimum + Int32(sink.count - RecordBatchHeader.byteCount)
    header.store(to: sink.cursorForWriting - sink.count)
    batches.append(RecordBatch(trusted: header, bytes: ByteBuffer(copying: sink.bytes)))
    sink.truncate(to: 0)
    header.recordCount = 0
  }
}

extension ByteSink {
  fileprivate mutating func append(number: Int) {
    reserve(10)
    put(varint: UInt64(truncatingIfNeeded: (number &<< 1) ^ (number &>> 63)))
  }

  fileprivate mutating func append(field bytes: UnsafeRawPointer?, count: Int) {
    append(number: bytes == nil ? -1 : count)
    if let bytes { append(UnsafeRawBufferPointer(start: bytes, count: count)) }
  }
}
