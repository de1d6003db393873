import Core
import EventLog
import KafkaClient

/// A converter of the records of a local partition into messages for a Kafka cluster.
struct OutboundConversion: Sendable {
  let partition: PartitionID
  let events: CloudEventSource
  let targetTopic: String
  /// The ids of the two clusters.
  let localID: String
  let targetID: String

  /// Converts a record; nil if the record originally came from the target cluster.
  func message(for stored: StoredRecord) -> KafkaMessage? {
    var record = stored.record
    record.timestamp = stored.timestamp
    record.headers.removeAll { $0.key.hasSameBytes(as: BridgeNames.position) }
    if let origin = record.headers.first(where: { $0.key.hasSameBytes(as: BridgeNames.origin) }) {
      if origin.value == ByteBuffer(targetID) { return nil }
    } else {
      record.headers.append(RecordHeader(key: BridgeNames.origin, value: ByteBuffer(localID)))
    }
    record.headers += events.missingAttributes(of: stored)
    return KafkaMessage(topic: targetTopic, partition: partition.index, record: record)
  }
}
