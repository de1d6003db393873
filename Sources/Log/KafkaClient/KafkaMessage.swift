import CRdkafka
import Core
public import EventLog

/// A record to be sent to a Kafka cluster.
public struct KafkaMessage: Sendable {
  public var topic: String
  public var partition: Int
  /// The record. Without a timestamp, it gets the time of sending.
  public var record: Record

  public init(topic: String, partition: Int, record: Record) {
    self.topic = topic
    self.partition = partition
    self.record = record
  }

  /// Queues the message. `opaque` is passed back in its delivery report.
  func send(with client: OpaquePointer, opaque: Int) -> rd_kafka_resp_err_t {
    guard let headers = rd_kafka_headers_new(record.headers.count) else {
      preconditionFailure("out of memory")
    }
    for header in record.headers {
      let size = header.key.utf8.count
      let code = header.value.withBytes { value in
        rd_kafka_header_add(headers, header.key, size, value.baseAddress, value.count)
      }
      precondition(code == RD_KAFKA_RESP_ERR_NO_ERROR, "new headers can be written")
    }
    let code = record.key.withBytes { key in
      record.value.withBytes { value in
        crdkafka_produce(
          client, topic, Int32(partition), key.baseAddress, key.count, value.baseAddress, value.count,
          record.timestamp ?? 0, headers, UnsafeMutableRawPointer(bitPattern: opaque))
      }
    }
    if code != RD_KAFKA_RESP_ERR_NO_ERROR { rd_kafka_headers_destroy(headers) }
    return code
  }
}

extension ConsumedRecord {
  /// Copies the message.
  init(_ message: UnsafeMutablePointer<rd_kafka_message_t>) {
    let content = message.pointee
    var kind = RD_KAFKA_TIMESTAMP_NOT_AVAILABLE
    let timestamp = rd_kafka_message_timestamp(message, &kind)
    let record = Record(
      key: ByteBuffer(copying: content.key, count: content.key_len),
      value: ByteBuffer(copying: content.payload, count: content.len),
      headers: Self.headers(of: message), timestamp: timestamp)
    self.init(
      topic: String(cString: rd_kafka_topic_name(content.rkt)), partition: Int(content.partition),
      stored: StoredRecord(offset: content.offset, timestamp: timestamp, record: record))
  }

  private static func headers(of message: UnsafeMutablePointer<rd_kafka_message_t>) -> [RecordHeader] {
    var list: OpaquePointer?
    guard rd_kafka_message_headers(message, &list) == RD_KAFKA_RESP_ERR_NO_ERROR, let list else { return [] }
    return (0..<rd_kafka_header_cnt(list)).compactMap { index in
      var name: UnsafePointer<CChar>? = nil
      var value: UnsafeRawPointer? = nil
      var size: Int = 0
      let code = rd_kafka_header_get_all(list, index, &name, &value, &size)
      guard code == RD_KAFKA_RESP_ERR_NO_ERROR, let name else { return nil }
      return RecordHeader(key: String(cString: name), value: ByteBuffer(copying: value, count: size))
    }
  }
}

extension ByteBuffer {
  /// Copies the bytes; nil for a null pointer, which is distinct from an empty buffer.
  fileprivate init?(copying bytes: UnsafeRawPointer?, count: Int) {
    guard let bytes else { return nil }
    self.init(copying: UnsafeRawBufferPointer(start: bytes, count: count))
  }
}

extension ByteBuffer? {
  /// Calls `body` with a null pointer for nil only: librdkafka distinguishes null from empty.
  fileprivate func withBytes<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result {
    guard let self else { return body(UnsafeRawBufferPointer(start: nil, count: 0)) }
    if self.isEmpty {
      return withUnsafeBytes(of: UInt8(0)) { body(UnsafeRawBufferPointer(start: $0.baseAddress, count: 0)) }
    }
    return self.withReadableBytes { body($0) }
  }
}
