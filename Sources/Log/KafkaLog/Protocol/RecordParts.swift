import Core
import Crypto
import EventLog

/// A splitter of records that are too large for Kafka into numbered parts, and a closing record with the
/// record's key.
///
/// Kafka's compaction must keep the parts as long as the closing record, and should remove them with it. So
/// the key of a part is made of the record's key and the part's number, and the next record of that key
/// replaces each part, or sends a tombstone for it.
struct RecordSplitter {
  /// The largest record that is sent whole, and the size of a part.
  static let partBytes = 900_000
  /// The maximum size of the joined parts. It allows for length fields that take more space here than in a
  /// batch.
  static let contentBytesMaximum = 4 * RecordLimits.batchBytesMaximum
  static let partsMaximum = contentBytesMaximum / partBytes + 1
  /// The number of key groups. The bounds cannot list every key that has parts, so they have one part count
  /// for each group of keys.
  static let keyGroups = 256
  /// The header by which other programs recognize a part.
  private static let headerKey = "varve_part"

  var partBytes = Self.partBytes

  /// Appends the records for Kafka that stand for one record of the log. All of them are stamped with that
  /// record's offset.
  func append(
    _ record: Record, adding attributes: [RecordHeader], _ stamp: RecordStamp,
    _ bounds: inout PartitionBounds,
    to records: inout [Record]
  ) {
    let whole = stamp.stamping(record, adding: attributes, needsKey: bounds.isCompacted)
    // Whatever the size of their values, all records of a key must have the same key in Kafka.
    let hasLongKey = record.key?.count ?? 0 > partBytes
    let fits = RecordEncoding.byteCount(whole, timestampDelta: 0, offsetDelta: 0) <= partBytes
    if fits && (bounds.partCounts.isEmpty || !bounds.isCompacted) { return records.append(whole) }

    var content = fits ? ByteBuffer() : Self.content(of: record)
    let count = (content.count + partBytes - 1) / partBytes
    var name = stamp.standInKey
    var replaced = 0
    if let key = record.key {
      let digest = SHA256.hash(key)
      let group = Self.group(of: digest)
      Self.note(parts: count, inGroups: [group], &bounds)
      name = "varve/\(stamp.topicID)/\(digest)"
      replaced = bounds.isCompacted ? Int(bounds.partCounts[group]) : 0
    }
    func part(_ number: Int, key: ByteBuffer, value: ByteBuffer?) -> Record {
      var stamp = stamp
      stamp.part = RecordStamp.Part(number: UInt16(number), count: UInt16(count))
      let label = RecordHeader(key: Self.headerKey, value: ByteBuffer("\(number)/\(count)"))
      return Record(key: key, value: value, headers: [label, stamp.header], timestamp: record.timestamp)
    }
    for number in stride(from: 1, through: max(count, replaced), by: 1) {
      let value = content.isEmpty ? nil : content.split(min(partBytes, content.count))
      records.append(part(number, key: ByteBuffer("\(name)/\(number)"), value: value))
    }
    if fits { return records.append(whole) }
    let key = hasLongKey ? nil : record.key
    records.append(part(0, key: key ?? ByteBuffer(name), value: record.value == nil ? nil : ByteBuffer()))
  }

  /// Notes the number of parts of a record in the bounds, given its closing record. A closing record with a stand-in for a long key
  /// counts for all groups.
  static func note(parts count: Int, of closing: Record, in bounds: inout PartitionBounds) {
    guard let key = closing.key else { return }
    let isStandIn = String(validating: key)?.hasPrefix("varve/\(bounds.topicID)/") == true
    note(parts: count, inGroups: isStandIn ? Array(0..<keyGroups) : [group(of: SHA256.hash(key))], &bounds)
  }

  private static func note(parts count: Int, inGroups groups: [Int], _ bounds: inout PartitionBounds) {
    if bounds.partCounts.isEmpty { bounds.partCounts = Array(repeating: 0, count: keyGroups) }
    for group in groups { bounds.partCounts[group] = max(bounds.partCounts[group], UInt32(count)) }
  }

  private static func group(of digest: Digest<SHA256>) -> Int { digest.withUnsafeBytes { Int($0[0]) } }

  private static func content(of record: Record) -> ByteBuffer {
    var bytes = ByteBuffer()
    RecordFields.append(record.key, to: &bytes)
    RecordFields.append(record.headers, to: &bytes)
    RecordFields.append(record.value, to: &bytes)
    return bytes
  }
}

/// The inverse of `RecordSplitter`: it joins parts to the original record.
struct RecordJoiner {
  private var offset: Int64
  private var parts = 0
  private var content = ByteBuffer()

  init(offset: Int64 = -1) { self.offset = offset }

  mutating func add(_ value: ByteBuffer?, number: UInt16, of offset: Int64) {
    if offset != self.offset { self = RecordJoiner(offset: offset) }
    guard let value, number == parts + 1, content.count + value.count <= RecordSplitter.contentBytesMaximum
    else { return }
    parts += 1
    content.append(value)
  }

  /// Returns the joined record; nil if a part is missing.
  mutating func close(count: UInt16, of offset: Int64) throws(ByteReaderError) -> Record? {
    let joined = exchange(&self, with: RecordJoiner())
    guard joined.offset == offset, joined.parts == count else { return nil }
    return try Self.record(in: joined.content)
  }

  private static func record(in content: ByteBuffer) throws(ByteReaderError) -> Record? {
    var reader = ByteReader(content.readable)
    let key = try RecordFields.field(&reader)
    guard let headers = try RecordFields.headers(&reader) else { return nil }
    return Record(key: key, value: try RecordFields.field(&reader), headers: headers)
  }
}

/// The fields of a record inside a stamp or parts, each after its length.
enum RecordFields {
  static func append(_ field: ByteBuffer?, to bytes: inout ByteBuffer) {
    bytes.append(bigEndian: Int32(field?.count ?? -1))
    if let field { bytes.append(field) }
  }

  static func append(_ headers: [RecordHeader], to bytes: inout ByteBuffer) {
    bytes.append(bigEndian: Int32(headers.count))
    for field in headers.flatMap({ [ByteBuffer($0.key), $0.value] }) { append(field, to: &bytes) }
  }

  static func field(_ reader: inout ByteReader) throws(ByteReaderError) -> ByteBuffer? {
    let count: Int32 = try reader.readBigEndian()
    if count < 0 { return nil }
    return ByteBuffer(copying: try reader.readSpan(Int(count)))
  }

  /// Parses headers; nil if a header's name is not valid UTF-8.
  static func headers(_ reader: inout ByteReader) throws(ByteReaderError) -> [RecordHeader]? {
    var headers: [RecordHeader] = []
    for _ in 0..<(try reader.readBigEndian() as UInt32) {
      guard let key = try field(&reader).flatMap({ String(validating: $0) }) else { return nil }
      headers.append(RecordHeader(key: key, value: try field(&reader)))
    }
    return headers
  }
}
