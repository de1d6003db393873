import Core
import EventLog

/// The last header of a record in Kafka, which says where the record belongs in the nodes' logs.
///
/// Kafka's offsets cannot serve: the end of each transaction takes an offset, and so does each record of an
/// aborted transaction. docs/reference/formats/kafka-log.md has the layout.
struct RecordStamp: Hashable, Sendable {
  /// The idempotent producer of a batch.
  struct Producer: Hashable, Sendable {
    let sequence: ProducerSequence
    let recordCount: Int32
  }

  /// The place of a record among the parts that `RecordSplitter` has made of one large record.
  struct Part: Hashable, Sendable {
    /// The number of the part; 0 for the closing record. A tombstone has a number above `count`.
    let number: UInt16
    let count: UInt16
  }

  static let headerKey = "varve"
  /// The maximum number of headers that are sent as Kafka headers. It is well below the limits of clients and
  /// brokers.
  private static let headersMaximum = 10_000

  var topicID: UUID
  var offset: Int64
  var epoch: Int32
  /// The record's original timestamp. It is in the stamp because Kafka refuses some timestamps that the log
  /// accepts.
  var timestamp: Int64
  /// The partition's running totals, including the record's batch.
  var totals = RunningTotals()
  var endsBatch = false
  var startsSegment = false
  /// True if the offsets before this record are missing because a repair has given up their records.
  var followsGap = false
  /// The number of offsets just before this record whose records were erased or hidden, and are not lost. Any
  /// gap lies before these offsets.
  var omitted: Int64 = 0
  /// The batch's idempotent producer, set on the last record of a batch only.
  var producer: Producer?
  /// The record's own headers, if Kafka's headers cannot carry them.
  var headers: [RecordHeader]?
  /// True if the record has no key, and was given a key for Kafka.
  var hasStandInKey = false
  var part: Part?
  /// The number of headers before the stamp that are only meant for other programs.
  var addedHeaders: UInt8 = 0

  var standInKey: String { "varve/\(topicID)/\(offset)" }

  /// Returns the record for Kafka, with the stamp.
  ///
  /// - Parameter needsKey: true if Kafka compacts the topic. It then refuses a record without a key, which the log may have.
  func stamping(_ record: Record, adding attributes: [RecordHeader] = [], needsKey: Bool) -> Record {
    var stamp = self
    var record = record
    // librdkafka ends the name of a header at a zero byte.
    if record.headers.count > Self.headersMaximum
      || record.headers.contains(where: { $0.key.utf8.contains(0) })
    {
      stamp.headers = exchange(&record.headers, with: [])
    } else {
      stamp.addedHeaders = UInt8(attributes.count)
      record.headers += attributes
    }
    if needsKey && record.key == nil {
      stamp.hasStandInKey = true
      record.key = ByteBuffer(standInKey)
    }
    record.headers.append(stamp.header)
    return record
  }

  /// Undoes `stamping`.
  func original(of record: Record) -> Record {
    Record(
      key: hasStandInKey ? nil : record.key, value: record.value,
      headers: headers ?? record.headers.dropLast(1 + Int(addedHeaders)),
      timestamp: timestamp)
  }

  var header: RecordHeader {
    var bytes = ByteBuffer(capacity: 72)
    let flags = [
      endsBatch, startsSegment, followsGap, producer != nil, headers != nil, hasStandInKey, part != nil,
      addedHeaders > 0,
    ]
    bytes.append(flags.reversed().reduce(UInt8(0)) { $0 << 1 | ($1 ? 1 : 0) })
    topicID.append(to: &bytes)
    bytes.append(bigEndian: offset)
    bytes.append(bigEndian: epoch)
    for number in [timestamp, totals.bytes, totals.latest] { bytes.append(bigEndian: number) }
    if let producer {
      bytes.append(bigEndian: producer.sequence.id)
      bytes.append(bigEndian: producer.sequence.epoch)
      bytes.append(bigEndian: producer.sequence.sequence)
      bytes.append(bigEndian: producer.recordCount)
    }
    if let headers { RecordFields.append(headers, to: &bytes) }
    if let part {
      bytes.append(bigEndian: part.number)
      bytes.append(bigEndian: part.count)
    }
    if addedHeaders > 0 { bytes.append(addedHeaders) }
    if omitted != 0 || totals.excess != 0 {
      for number in [omitted, totals.excess] { bytes.append(bigEndian: number) }
    }
    return RecordHeader(key: Self.headerKey, value: bytes)
  }
}

extension RecordStamp {
  /// Parses the stamp of a record; nil if the record has no stamp, as when another program has written it.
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
      followsGap: flags & 4 != 0, hasStandInKey: flags & 32 != 0)
    stamp.totals = RunningTotals(bytes: try reader.readBigEndian(), latest: try reader.readBigEndian())
    guard LeaderRecord.offsets.contains(stamp.totals.bytes) else { return nil }
    if flags & 8 != 0 {
      let id: Int64 = try reader.readBigEndian()
      let epoch: Int16 = try reader.readBigEndian()
      let sequence: Int32 = try reader.readBigEndian()
      guard id >= 0, epoch >= 0, sequence >= 0 else { return nil }
      stamp.producer = Producer(
        sequence: ProducerSequence(id: id, epoch: epoch, sequence: sequence),
        recordCount: try reader.readBigEndian())
    }
    if flags & 16 != 0 {
      guard let headers = try RecordFields.headers(&reader) else { return nil }
      stamp.headers = headers
    }
    if flags & 64 != 0 {
      stamp.part = Part(number: try reader.readBigEndian(), count: try reader.readBigEndian())
    }
    if flags & 128 != 0 { stamp.addedHeaders = try reader.readByte() }
    if !reader.isAtEnd {
      stamp.omitted = try reader.readBigEndian()
      stamp.totals.excess = try reader.readBigEndian()
      guard LeaderRecord.offsets.contains(stamp.omitted) else { return nil }
    }
    return LeaderRecord.offsets.contains(stamp.offset) && stamp.epoch >= 0 ? stamp : nil
  }
}
