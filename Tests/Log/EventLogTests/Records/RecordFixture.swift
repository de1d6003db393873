// Construction of valid and invalid records and batches.

import Core
import EventLog
import TestKit
import Testing

extension ByteBuffer {
  /// Decodes hexadecimal digits, ignoring white space.
  init(hex: String) throws { self = try Hex.decode(hex.filter { !$0.isWhitespace }) }

  var hex: String { Hex.encode(readable) }
}

// A span of a temporary buffer as the argument of a throwing call makes the compiler write a broken module
// (Swift 6.3.1, "Instruction does not dominate all uses"); a buffer with a name does not.
extension RecordBatchHeader {
  init(parsing buffer: ByteBuffer) throws { try self.init(parsing: buffer.readable) }
}

extension LeaderEpochCheckpoint {
  static func parse(_ buffer: ByteBuffer) throws -> Self { try parse(buffer.readable) }
}

extension PartitionMetadata {
  static func parse(_ buffer: ByteBuffer) throws -> Self { try parse(buffer.readable) }
}

extension ProducerSnapshot {
  static func parse(_ buffer: ByteBuffer) throws -> Self { try parse(buffer.readable) }
}

func checksum(of buffer: ByteBuffer) -> UInt32 { CRC32C.checksum(of: buffer.readable) }

/// A copy of the span's bytes.
func copied(_ span: RawSpan?) -> ByteBuffer? {
  guard let span else { return nil }
  return ByteBuffer(copying: span)
}

/// A batch of `records` from `baseOffset` on, with contiguous offsets or with `deltas`.
func makeBatch(
  _ records: [Record], baseOffset: Int64 = 0, baseTimestamp: Int64 = 1_000, deltas: [Int32]? = nil,
  compression: Compression = .none, context: CompressionContext = CompressionContext(),
  _ change: (inout RecordBatchHeader) -> Void = { _ in }
) throws -> RecordBatch {
  let deltas = deltas ?? records.indices.map(Int32.init)
  var payload = ByteBuffer()
  for (record, delta) in zip(records, deltas) {
    let timestampDelta = (record.timestamp ?? baseTimestamp) - baseTimestamp
    let count = RecordEncoding.byteCount(record, timestampDelta: timestampDelta, offsetDelta: delta)
    payload.withWritableBytes(minimum: count) { buffer in
      let written = RecordEncoding.encode(
        record, timestampDelta: timestampDelta, offsetDelta: delta, to: buffer.baseAddress!)
      #expect(written == count)
      return written
    }
  }
  var header = RecordBatchHeader(
    baseOffset: baseOffset, attributes: BatchAttributes(compression: compression),
    lastOffsetDelta: deltas.last ?? 0, baseTimestamp: baseTimestamp,
    maxTimestamp: records.map { $0.timestamp ?? baseTimestamp }.max() ?? -1, recordCount: Int32(records.count)
  )
  if compression != .none {
    payload = try #require(try compressed(payload, compression, context), "these records do not shrink")
  }
  change(&header)
  return try sealed(header, payload: payload)
}

/// A batch of a header and encoded records, which need not match.
func sealed(_ header: RecordBatchHeader, payload: ByteBuffer) throws -> RecordBatch {
  var header = header
  var bytes = ByteBuffer()
  bytes.append(repeating: 0, count: RecordBatchHeader.byteCount)
  bytes.append(payload)
  bytes.withMutableReadableBytes {
    BatchFinalizer.seal(&header, recordBytes: payload.count, at: $0.baseAddress!)
  }
  return RecordBatch(trusted: header, bytes: bytes)
}

/// `payload` compressed; nil when it does not shrink.
func compressed(
  _ payload: ByteBuffer, _ compression: Compression, _ context: CompressionContext = CompressionContext()
) throws -> ByteBuffer? {
  var target = ByteBuffer()
  var count: Int?
  let bound = BatchFinalizer.bound(compression, recordBytes: payload.count)
  try target.withWritableBytes(minimum: bound) { buffer throws(RecordError) in
    count = try payload.withReadableBytes { source throws(RecordError) in
      try BatchFinalizer.compress(compression, records: source, into: buffer, context: context)
    }
    return count ?? 0
  }
  return count == nil ? nil : target
}

extension Record {
  init(_ key: String?, _ value: String?, at timestamp: Int64? = nil) {
    self.init(key: key.map { ByteBuffer($0) }, value: value.map { ByteBuffer($0) }, timestamp: timestamp)
  }

  /// A random record: null, empty and long fields, unusual header names, timestamps before and after the
  /// base.
  static func random(using random: inout SeededGenerator) -> Record {
    let headers = (0..<[0, 0, 1, 3, 70].randomElement(using: &random)!).map { _ in
      RecordHeader(
        key: ["", "a", "ce_type", "ключ", "𐅑"].randomElement(using: &random)!,
        value: randomBytes(longest: 100, using: &random))
    }
    return Record(
      key: randomBytes(longest: 70, using: &random), value: randomBytes(longest: 3_000, using: &random),
      headers: headers, timestamp: Int64.random(in: -500...1 << 41, using: &random))
  }

  private static func randomBytes(longest: Int, using random: inout SeededGenerator) -> ByteBuffer? {
    let count = [-1, 0, 1, 63, 64, longest].randomElement(using: &random)!
    if count < 0 { return nil }
    return compressible.slice(
      from: Int.random(in: 0...compressible.count - count, using: &random), count: count)
  }

  /// Random bytes of only four values.
  private static let compressible = ByteBuffer([UInt8](ByteBuffer.random(64 << 10)).map { $0 & 3 })
}

extension RecordBatch {
  /// The records without offsets.
  func contents() throws -> [Record] { try records().map(\.record) }
}

extension RecordBatchHeader {
  /// The encoded header.
  var bytes: ByteBuffer {
    var bytes = ByteBuffer()
    bytes.withWritableBytes(minimum: Self.byteCount) { buffer in
      store(to: buffer.baseAddress!)
      return Self.byteCount
    }
    return bytes
  }
}

/// The batch of one record with the value "123" that a Kafka broker 0.11 stored.
let brokerBatchHex = """
  0000000000000000 0000003b 00000001 02 0318a270 0000 00000000 0000015dff7b063c 0000015dff7b063c
  ffffffffffffffff ffff ffffffff 00000001 12 00 00 00 01 06 313233 00
  """
