import Core
import Disk

/// An invalid batch whose beginning is known. Its end has to be established, since its records may contain the bytes of a valid
/// batch at any position.
///
/// If only one place is damaged, then either the length is intact, or the checksum and all bytes that it
/// covers are intact. A client can make any prefix of its batch have the checksum of the whole, so a checksum
/// counts only together with valid records.
struct DamagedBatch {
  struct End {
    /// The position of the next batch, or the end of the file.
    let position: Int
    /// False if another end is possible.
    let isCertain: Bool
  }

  private let start: Int
  /// The header as it is stored.
  private let head: ByteBuffer

  private static let headerBytes = RecordBatchHeader.byteCount
  /// The number of bytes up to the end of the length field, which the length does not count.
  private static let prefixBytes = 12

  /// Reads the header at `start`; nil if the file ends within the header.
  init?(at start: Int, in bytes: inout SegmentFileReader) throws(FileError) {
    let window = try bytes.window(at: start, minimum: Self.headerBytes)
    if window.count < Self.headerBytes { return nil }
    self.start = start
    head = window.slice(from: 0, count: Self.headerBytes)
  }

  /// The size according to the length field.
  var statedBytes: Int { Self.prefixBytes + Int(head.bigEndianInt32(at: 8)) }

  /// Finds the end of the batch. Returns nil if the checksum shows no end, and the length leads neither to a
  /// valid batch nor to the end of the file.
  func end(in bytes: inout SegmentFileReader, _ search: inout BatchSearch) throws(FileError) -> End? {
    let stated = try endsAmongZeros(in: &bytes) ? nil : position(after: statedBytes, in: &bytes, &search)
    guard let count = try verifiedBytes(in: &bytes) else {
      return stated.map { End(position: $0, isCertain: true) }
    }
    guard let verified = try position(after: count, in: &bytes, &search) else {
      // More damage follows.
      let next = try search.run(&bytes, from: start + count)
      return End(position: next ?? bytes.count, isCertain: next == nil)
    }
    if stated == nil || stated == verified { return End(position: verified, isCertain: true) }
    // The damage may be in the records instead, if a client crafted them to look like a whole batch after
    // that damage. The checksum would then fail for the stated length.
    return End(position: verified, isCertain: try batch(ofBytes: statedBytes, in: &bytes) != nil)
  }

  /// The largest size at which the checksum is right and the records are valid; nil if no such size is found.
  func verifiedBytes(in bytes: inout SegmentFileReader) throws(FileError) -> Int? {
    var candidates = [statedBytes]
    if let count = try bytesOfRecords(in: &bytes) {
      candidates.append(count)
    } else if isCompressed {
      // Compressed records do not show where they end, so each single-bit error of the length is tried.
      let length = statedBytes - Self.prefixBytes
      for bit in 0..<32 {
        let count = Self.prefixBytes + Int(Int32(truncatingIfNeeded: length ^ (1 << bit)))
        if try mayEnd(after: count, in: bytes) { candidates.append(count) }
      }
    }
    for count in Set(candidates).sorted(by: >) {
      if let batch = try batch(ofBytes: count, in: &bytes), BatchDetector.validate(batch) == nil {
        return count
      }
    }
    return nil
  }

  private var isCompressed: Bool {
    BatchAttributes(rawValue: UInt16(truncatingIfNeeded: head.bigEndianInt32(at: 19))).compressionCode != 0
  }

  private func fits(_ count: Int, in bytes: SegmentFileReader) -> Bool {
    count >= Self.headerBytes && count <= min(RecordLimits.batchBytesMaximum, bytes.count - start)
  }

  /// True if the length leads far into preallocated space, as any damaged length may.
  private func endsAmongZeros(in bytes: inout SegmentFileReader) throws(FileError) -> Bool {
    guard fits(statedBytes, in: bytes) else { return false }
    return try bytes.firstNonzero(from: start + statedBytes - Self.headerBytes) >= bytes.count
  }

  /// The size according to the number of records and their lengths; nil if they are compressed or malformed.
  private func bytesOfRecords(in bytes: inout SegmentFileReader) throws(FileError) -> Int? {
    if isCompressed { return nil }
    var count = Self.headerBytes
    for _ in 0..<max(0, head.bigEndianInt32(at: 57)) {
      let recordBytes = try bytes.window(at: start + count, minimum: 10).withReadableBytes { memory -> Int? in
        guard let first = memory.baseAddress else { return nil }
        var cursor = first
        guard let length = Varint.read32(&cursor, before: first + memory.count), length > 0 else {
          return nil
        }
        return cursor - first + length
      }
      guard let recordBytes, fits(count + recordBytes, in: bytes) else { return nil }
      count += recordBytes
    }
    return count
  }

  /// A cheap test that spares most checksums: true if a header, zeros or nothing follows the first `count`
  /// bytes.
  private func mayEnd(after count: Int, in bytes: SegmentFileReader) throws(FileError) -> Bool {
    guard fits(count, in: bytes) else { return false }
    var following = ByteBuffer()
    try bytes.file.read(into: &following, count: Self.headerBytes, at: start + count)
    return BatchDetector.header(following) != nil
      || following.withReadableBytes { BatchScanner.leadingZeros($0) == $0.count }
  }

  /// The position after the first `count` bytes if a valid batch is there, or the end of the file if only
  /// zeros follow.
  private func position(
    after count: Int, in bytes: inout SegmentFileReader, _ search: inout BatchSearch
  ) throws(FileError) -> Int? {
    guard fits(count, in: bytes) else { return nil }
    if try search.isBatch(&bytes, at: start + count) { return start + count }
    return try bytes.firstNonzero(from: start + count) >= bytes.count ? bytes.count : nil
  }

  /// Returns the first `count` bytes as a batch, if the checksum matches for that size. The fields that the
  /// checksum does not cover are replaced.
  private func batch(ofBytes count: Int, in bytes: inout SegmentFileReader) throws(FileError) -> RecordBatch?
  {
    guard fits(count, in: bytes) else { return nil }
    var fields = ByteBuffer()
    fields.append(bigEndian: Int64(0))
    fields.append(bigEndian: Int32(count - Self.prefixBytes))
    fields.append(bigEndian: Int32(0))
    fields.append(bigEndian: UInt8(2))
    fields.append(head.slice(from: fields.count, count: Self.headerBytes - fields.count))
    let window = try bytes.window(at: start, minimum: count)
    guard let header = BatchDetector.header(fields), window.count >= count,
      window.withReadableBytes({ RecordBatch.checksumIsRight(header, $0) })
    else { return nil }
    return RecordBatch(trusted: header, bytes: window.slice(from: 0, count: count))
  }
}

extension ByteBuffer {
  /// The number at a position, which must be within the readable bytes.
  func bigEndianInt32(at position: Int) -> Int32 {
    withReadableBytes { Int32(bigEndian: $0.loadUnaligned(fromByteOffset: position, as: Int32.self)) }
  }
}
