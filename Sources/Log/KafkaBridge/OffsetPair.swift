import Core
import EventLog
import JSON
import KafkaClient

/// A source offset and a target offset: the records from the source offset on are copied to the target offset
/// or later offsets. A consumer that moves continues at the target offset of the last pair before its
/// position.
public struct OffsetPair: Hashable, Sendable {
  public let source: Int64
  public let target: Int64

  public init(source: Int64, target: Int64) {
    self.source = source
    self.target = target
  }

  /// Parses a stored pair; nil if it is malformed.
  init?(parsing bytes: ByteBuffer) {
    guard let json = try? JSONValue(parsing: bytes.readable), let source = json["source"]?.number?.int64,
      let target = json["target"]?.number?.int64
    else { return nil }
    self.init(source: source, target: target)
  }

  /// Returns the record that stores the pair. Each pair has a key of its own, so that compaction keeps it.
  func record(for key: BridgeKey) -> Record {
    let value: JSONValue = ["source": .integer(source), "target": .integer(target)]
    return Record(key: ByteBuffer("\(key)/\(source)"), value: ByteBuffer(value.text()))
  }

  func message(for key: BridgeKey) -> KafkaMessage {
    KafkaMessage(topic: BridgeNames.offsets, partition: 0, record: record(for: key))
  }
}
