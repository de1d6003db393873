public import Core
public import EventLog
import Runtime

/// A partition whose records become CloudEvents in binary mode when they go to a Kafka cluster.
public struct CloudEventSource: Sendable {
  private let idPrefix: String
  private let source: String

  /// - Parameter topicID: keeps the events apart from the events of another topic with the same name and
  ///   offsets.
  public init(_ partition: PartitionID, topicID: UUID) {
    idPrefix = "\(partition.topic)/\(partition.index)/"
    source = "varve:\(topicID)"
  }

  /// The attributes that a record with `ce_type` lacks. They are the same at every attempt.
  public func missingAttributes(of stored: StoredRecord) -> [RecordHeader] {
    let record = stored.record
    let timestamp = stored.timestamp
    guard let type = record.headers.first(where: { $0.key.hasSameBytes(as: "ce_type") })?.value else {
      return []
    }
    var attributes: [RecordHeader] = []
    func add(_ name: String, _ value: String) {
      if record.headers.contains(where: { $0.key.hasSameBytes(as: name) }) { return }
      attributes.append(RecordHeader(key: name, value: ByteBuffer(value)))
    }
    add("ce_specversion", "1.0")
    add("ce_id", idPrefix + String(stored.offset))
    add("ce_source", source)
    if timestamp >= 0,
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
    return attributes
  }
}
