import Core
import Log

/// The last header of a record in Kafka, which says where the record belongs in the nodes' logs.
///
/// Kafka's offsets cannot serve: the end of each transaction takes one, and so does each record of an aborted transaction.
/// docs/reference/formats/kafka-log.md has the layout.
struct RecordStamp: Hashable, Sendable {
  /// The idempotent producer of a batch.
  struct Producer: Hashable, Sendable {
    let sequence: ProducerSequence
    let recordCount: Int32
  }

  static let headerKey = "varve"

  var topicID: UUID
  var offset: Int64
  var epoch: Int32
  /// Kafka refuses some timestamps that the log accepts.
  var timestamp: Int64
  var endsBatch = false
  var startsSegment = false
  /// True if the offsets before this one are missing because a repair has given up their records.
  var followsGap = false
  /// Set on the last record of a batch only.
  var producer: Producer?

  var header: RecordHeader {
    var bytes = ByteBuffer(capacity: 52)
    bytes.append(
      UInt8((endsBatch ? 1 : 0) | (startsSegment ? 2 : 0) | (followsGap ? 4 : 0) | (producer == nil ? 0 : 8)))
    topicID.append(to: &bytes)
    bytes.append(bigEndian: offset)
    bytes.append(bigEndian: epoch)
    bytes.append(bigEndian: timestamp)
    if let producer {
      bytes.append(bigEndian: producer.sequence.id)
      bytes.append(bigEndian: producer.sequence.epoch)
      bytes.append(bigEndian: producer.sequence.sequence)
      bytes.append(bigEndian: producer.recordCount)
    }
    return RecordHeader(key: Self.headerKey, value: bytes)
  }
}

extension RecordStamp {
  /// Nil if the record has none, as when another program has written it.
  init?(of record: Record) {
    guard let header = record.headers.last, header.key == Self.headerKey, let value = header.value,
      let stamp = try? Self.parse(value)
    else { return nil }
    self = stamp
  }

  private static func parse(_ value: ByteBuffer) throws(ByteReaderError) -> RecordStamp? {
    var reader = ByteReader(value.readable)
    let flags = try reader.readByte()
    var stamp = RecordStamp(
      topicID: UUID(high: try reader.readBigEndian(), low: try reader.readBigEndian()),
      offset: try reader.readBigEndian(), epoch: try reader.readBigEndian(),
      timestamp: try reader.readBigEndian(), endsBatch: flags & 1 != 0, startsSegment: flags & 2 != 0,
      followsGap: flags & 4 != 0)
    if flags & 8 != 0 {
      let id: Int64 = try reader.readBigEndian()
      let epoch: Int16 = try reader.readBigEndian()
      let sequence: Int32 = try reader.readBigEndian()
      guard id >= 0, epoch >= 0, sequence >= 0 else { return nil }
      stamp.producer = Producer(
        sequence: ProducerSequence(id: id, epoch: epoch, sequence: sequence),
        recordCount: try reader.readBigEndian())
    }
    return LeaderRecord.offsets.contains(stamp.offset) && stamp.epoch >= 0 ? stamp : nil
  }
}
