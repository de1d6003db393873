import Core
import KafkaClient
import Log
import Runtime

/// Converts the records of a local partition into messages for a Kafka cluster.
struct OutboundConversion: Sendable {
  let partition: PartitionID
  let targetTopic: String
  /// The ids of the two clusters.
  let localID: String
  let targetID: String

  /// Nil if the record comes from the target.
  func message(for stored: StoredRecord) -> KafkaMessage? {
    var record = stored.record
    record.timestamp = stored.timestamp
    record.headers.removeAll { $0.key.hasSameBytes(as: BridgeNames.position) }
    if let origin = record.headers.first(where: { $0.key.hasSameBytes(as: BridgeNames.origin) }) {
      if origin.value == ByteBuffer(targetID) { return nil }
    } else {
      record.headers.append(RecordHeader(key: BridgeNames.origin, value: ByteBuffer(localID)))
    }
    completeCloudEvent(&record, offset: stored.offset)
    return KafkaMessage(topic: targetTopic, partition: partition.index, record: record)
  }

  /// Adds the attributes of a CloudEvent in binary mode that the log does not store. They are the same at every attempt.
  private func completeCloudEvent(_ record: inout Record, offset: Int64) {
    guard let type = record.headers.first(where: { $0.key.hasSameBytes(as: "ce_type") })?.value else {
      return
    }
    func add(_ name: String, _ value: String) {
      if record.headers.contains(where: { $0.key.hasSameBytes(as: name) }) { return }
      record.headers.append(RecordHeader(key: name, value: ByteBuffer(value)))
    }
    add("ce_specversion", "1.0")
    add("ce_id", "\(partition.topic)/\(partition.index)/\(offset)")
    add("ce_source", "varve:\(localID)")
    if let timestamp = record.timestamp, timestamp >= 0,
      let time = Timestamp(seconds: timestamp / 1000, nanoseconds: timestamp % 1000 * 1_000_000)
    {
      add("ce_time", time.description)
    }
    if let key = record.key.flatMap({ String(validating: $0) }),
      key.unicodeScalars.allSatisfy({ $0.value >= 0x20 && $0.value != 0x7f })
    {
      add("ce_partitionkey", key)
    }
    // A tombstone is an event without data. Only the domains' own events are known to be protobuf.
    if record.value != nil, String(validating: type)?.hasPrefix("varve.") == true {
      add("content-type", "application/protobuf")
    }
  }
}
