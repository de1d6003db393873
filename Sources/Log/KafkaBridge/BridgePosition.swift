public import Core
public import EventLog
import JSON

/// Topics and headers that bridges write.
public enum BridgeNames {
  /// The compacted topic with the positions of all bridges: in the target, which for a bridge from Kafka is the local
  /// log.
  public static let positions = "varve.bridge.positions"
  /// The topic with pairs of source and target offsets, for moving consumer groups.
  public static let offsets = "varve.bridge.offsets"
  /// Header: the id of the cluster that a record was first appended to.
  public static let origin = "varve_origin"
  /// Header on the last record of each batch that a bridge from Kafka appends.
  public static let position = "varve_bridge_position"
  /// Space for the headers that a bridge adds to a record.
  static let headerBytesMaximum = 4096
  /// The topic whose id is used as the log's cluster id, as the Kafka port reports it.
  static let identity = "__consumer_offsets"

  /// Topics with these names are never copied.
  static func isInternal(_ topic: String) -> Bool {
    topic.hasPrefix("__") || topic.hasPrefix(TopicName.journalPrefix) || topic == positions
      || topic == offsets
  }
}

/// A source partition of a bridge: the key of its position, and the name of its producer.
public struct BridgeKey: Hashable, Sendable, CustomStringConvertible {
  /// The id of the local log, so that several nodes may use one cluster.
  public let log: String
  public let bridge: String
  /// The source topic.
  public let topic: String
  public let partition: Int

  public init(log: String, bridge: String, topic: String, partition: Int) {
    self.log = log
    self.bridge = bridge
    self.topic = topic
    self.partition = partition
  }

  /// The key as a string. It is unambiguous, because topics and bridges have no slashes in their names.
  public var description: String { "\(log)/\(bridge)/\(topic)/\(partition)" }

  var transactionalID: String { "varve-bridge/\(self)" }
}

/// The offset and checksum of a source record. After a restore the source may give the offset to another
/// record, which the checksum reveals.
struct RecordFingerprint: Hashable, Sendable {
  let offset: Int64
  let checksum: UInt32
}

extension RecordFingerprint {
  init(_ stored: StoredRecord) {
    var sum = CRC32C(resuming: UInt32(truncatingIfNeeded: stored.timestamp))
    stored.record.key?.withReadableBytes { sum.update($0) }
    stored.record.value?.withReadableBytes { sum.update($0) }
    self.init(offset: stored.offset, checksum: sum.value)
  }

  /// Throws if a different record has this offset. A missing record proves nothing, since retention or
  /// compaction may have removed it.
  func require(among records: [StoredRecord], of id: BridgeProgress.Partition) throws(BridgeError) {
    guard let found = records.first(where: { $0.offset == offset }), Self(found) != self else { return }
    throw .sourceOverwritten(topic: id.topic, partition: id.index, offset: offset)
  }
}

/// The progress of a bridge in a source partition.
public struct BridgePosition: Hashable, Sendable {
  /// The source offset of the next record.
  public var source: Int64
  /// The offset in the target partition after the last copied record.
  public var target: Int64
  /// The id of the source topic, if it is in the local log: a new topic of the same name has another id.
  public var topicID: UUID?
  /// The idempotent producer of a bridge from Kafka. A new producer begins at sequence 0.
  public var producer: ProducerSequence?
  /// The last record before `source`. Nil after a seek.
  var last: RecordFingerprint?

  public init(source: Int64, target: Int64, topicID: UUID? = nil, producer: ProducerSequence? = nil) {
    self.source = source
    self.target = target
    self.topicID = topicID
    self.producer = producer
  }

  public var encoded: ByteBuffer {
    ByteBuffer(json([("source", .integer(source)), ("target", .integer(target))]).text())
  }

  /// The value of the header on the last record of a batch, whose own offset gives the position in the
  /// target.
  func header(for key: BridgeKey) -> ByteBuffer {
    let members: [(String, JSONValue)] = [
      ("bridge", .string(key.bridge)), ("topic", .string(key.topic)), ("source", .integer(source)),
    ]
    return ByteBuffer(json(members).text())
  }

  private func json(_ members: [(String, JSONValue)]) -> JSONValue {
    var object = JSONObject(members.map { JSONObject.Member(key: $0, value: $1) })
    if let topicID { object["topic_id"] = .string(topicID.description) }
    if let producer {
      object["producer"] = .integer(producer.id)
      object["sequence"] = .integer(producer.sequence)
    }
    if let last {
      object["last"] = .integer(last.offset)
      object["last_checksum"] = .integer(last.checksum)
    }
    return .object(object)
  }

  /// Parses a stored position; nil if it is malformed.
  public init?(parsing bytes: ByteBuffer) {
    guard let json = try? JSONValue(parsing: bytes.readable) else { return nil }
    self.init(json)
  }

  /// Parses the position in a header; nil unless the header belongs to the source partition of `key`.
  init?(header bytes: ByteBuffer, for key: BridgeKey) {
    guard let json = try? JSONValue(parsing: bytes.readable), json["bridge"]?.string == key.bridge,
      json["topic"]?.string == key.topic
    else { return nil }
    self.init(json)
  }

  private init?(_ json: JSONValue) {
    let target = json["target"]?.number?.int64 ?? 0
    guard let source = json["source"]?.number?.int64, source >= 0, target >= 0 else { return nil }
    self.init(source: source, target: target)
    if let text = json["topic_id"]?.string { topicID = UUID(text) }
    if let offset = json["last"]?.number?.int64, (0..<source).contains(offset),
      let checksum = json["last_checksum"]?.number?.int64.flatMap(UInt32.init(exactly:))
    {
      last = RecordFingerprint(offset: offset, checksum: checksum)
    }
    if let id = json["producer"]?.number?.int64, let sequence = json["sequence"]?.number?.int64, id >= 0,
      let sequence = Int32(exactly: sequence), sequence >= 0
    {
      producer = ProducerSequence(id: id, sequence: sequence)
    }
  }
}
