import Core
import Disk

/// Scans a segment's file batch by batch in bounded memory, up to the first invalid batch.
struct SegmentScanner {
  /// The content after the last valid batch.
  enum Remainder: Equatable, CustomStringConvertible {
    /// The end of the file.
    case nothing
    /// Preallocated space.
    case zeros
    /// Bytes that are not a valid batch.
    case broken(RecordError)

    var description: String {
      switch self {
      case .nothing: "the end of the file"
      case .zeros: "zeros"
      case .broken(let error): error.description
      }
    }
  }

  /// The end of a scan.
  struct End: Equatable {
    /// Position after the last valid batch.
    var position: Int
    /// Offset after the last valid batch.
    var nextOffset: Int64
    var remainder: Remainder
  }

  var batchBytesMaximum = RecordLimits.batchBytesMaximum
  var checksums = true
  /// True if every batch must begin where the previous one ended. Compaction leaves gaps, appending does not.
  var isContiguous = true
  /// Gaps that are accepted even if `isContiguous` is true.
  var acceptedGaps = KnownGaps.none
  /// The high watermark, if this is the last segment. No gap leads beyond it.
  var durableEnd: Int64 = 0
  var blockBytes = 1 << 20
  /// The history of leaders, which identifies batches that a later leader has replaced.
  var epochs: LeaderEpochCheckpoint?

  /// Scans `file` from a position on.
  ///
  /// - Parameters:
  ///   - offset: the lowest valid offset of the first batch.
  ///   - visit: receives the header and the position of each valid batch.
  func run(
    _ file: File, from start: Int = 0, offset: Int64, _ visit: (RecordBatchHeader, Int) -> Void
  ) throws(FileError) -> End {
    var end = End(position: start, nextOffset: offset, remainder: .nothing)
    let fileBytes = try file.status().bytes
    var block = ByteBuffer()
    var scanner = BatchScanner(
      expectedOffset: offset, batchBytesMaximum: batchBytesMaximum, checksums: checksums)
    var needed = RecordBatchHeader.byteCount
    // The end of the scan before the last batch, set while that batch follows a gap among durable records.
    var beforeGap: End?
    while true {
      let remaining = fileBytes - end.position
      if remaining == 0 { return end }
      if block.count < min(needed, remaining) {
        try file.extend(&block, to: min(max(needed, blockBytes), remaining), at: end.position)
      }
      let isAtEnd = block.count >= remaining
      switch block.withReadableBytes({ scanner.next($0, atEnd: isAtEnd) }) {
      case .batch(let header, let byteCount):
        let isMisplaced =
          isContiguous && header.baseOffset != end.nextOffset
          && !acceptedGaps.allow(LogOffset(header.baseOffset), after: LogOffset(end.nextOffset))
        if isMisplaced || header.jumps(from: end.nextOffset, beyond: durableEnd) {
          end.remainder = .broken(
            .malformedHeader("base offset \(header.baseOffset) where \(end.nextOffset) should be"))
          return end
        }
        if header.baseOffset != end.nextOffset
          && header.lastOffset - offset > IndexBuilder.relativeOffsetMaximum
        {
          end.remainder = .broken(
            .malformedHeader("last offset \(header.lastOffset), too far from \(offset) to be in the segment"))
          return end
        }
        if epochs?.hasTakenBack(header) == true {
          end.remainder = .broken(
            .malformedHeader("epoch \(header.leaderEpoch), whose leader was replaced before this offset"))
          return end
        }
        beforeGap = header.baseOffset > end.nextOffset && end.nextOffset < durableEnd ? end : nil
        visit(header, end.position)
        end.position += byteCount
        end.nextOffset = header.nextOffset
        block.consume(byteCount)
        needed = RecordBatchHeader.byteCount
      case .needBytes(let count):
        if isAtEnd {
          end.remainder = .broken(.truncated(needed: count, got: block.count))
          return end
        }
        needed = max(count, needed + 1)
      case .zeros:
        end.remainder = .zeros
        return end
      case .invalid(let error):
        // If this batch belongs in the gap, the offset of the previous batch is damaged, and this is not a
        // torn write.
        if case .offsetOutOfOrder(_, let found) = error, let beforeGap, found >= beforeGap.nextOffset {
          end = beforeGap
        }
        end.remainder = .broken(error)
        return end
      }
    }
  }
}

/// Finds the batches in a segment's bytes, without I/O: the caller provides the bytes, and more of them on
/// request.
public struct BatchScanner: Sendable {
  public enum ScanResult: Equatable, Sendable {
    /// A whole, valid batch of `byteCount` bytes.
    case batch(RecordBatchHeader, byteCount: Int)
    /// The scanner needs this many bytes from the current position.
    case needBytes(Int)
    /// Only zeros for the length of a header, or to the end: preallocated and never written.
    case zeros
    /// Bytes that are not a batch, or a batch that must not follow the previous batch.
    case invalid(RecordError)
  }

  /// The lowest valid base offset of the next batch; nil for any.
  public private(set) var expectedOffset: Int64?
  private let batchBytesMaximum: Int
  private let checksums: Bool

  /// - Parameter expectedOffset: the lowest valid base offset of the first batch; nil for any.
  public init(expectedOffset: Int64?, batchBytesMaximum: Int, checksums: Bool = true) {
    self.expectedOffset = expectedOffset
    self.batchBytesMaximum = batchBytesMaximum
    self.checksums = checksums
  }

  /// Parses the batch at the beginning of `bytes`, which continue from the current position.
  ///
  /// Compaction removes batches, so the next batch may begin above the expected offset, never below.
  ///
  /// - Parameter atEnd: true if nothing follows `bytes`, so that an incomplete batch is invalid. No bytes at
  ///   all count as an incomplete batch: the caller stops before that.
  public mutating func next(_ bytes: UnsafeRawBufferPointer, atEnd: Bool) -> ScanResult {
    let headerBytes = RecordBatchHeader.byteCount
    if !bytes.isEmpty && (bytes.count >= headerBytes || atEnd) {
      let visible = Swift.min(bytes.count, headerBytes)
      if Self.leadingZeros(UnsafeRawBufferPointer(rebasing: bytes.prefix(visible))) == visible {
        return .zeros
      }
    }
    if bytes.count < headerBytes && !atEnd { return .needBytes(headerBytes) }
    do throws(RecordError) {
      let header = try RecordBatchHeader(parsing: bytes)
      let byteCount = header.totalBytes
      if byteCount > batchBytesMaximum { throw .lengthOutOfRange(header.batchLength) }
      if let expectedOffset, header.baseOffset < expectedOffset {
        throw .offsetOutOfOrder(expected: expectedOffset, found: header.baseOffset)
      }
      if bytes.count < byteCount {
        if atEnd { throw .truncated(needed: byteCount, got: bytes.count) }
        return .needBytes(byteCount)
      }
      if checksums { try RecordBatch.check(header, bytes) }
      expectedOffset = header.nextOffset
      return .batch(header, byteCount: byteCount)
    } catch {
      return .invalid(error)
    }
  }

  /// Length of the prefix that consists of zeros.
  public static func leadingZeros(_ bytes: UnsafeRawBufferPointer) -> Int {
    guard let base = bytes.baseAddress else { return 0 }
    var index = 0
    while index + 8 <= bytes.count, base.loadUnaligned(fromByteOffset: index, as: UInt64.self) == 0 {
      index += 8
    }
    while index < bytes.count, base.load(fromByteOffset: index, as: UInt8.self) == 0 { index += 1 }
    return index
  }
}

extension RecordBatchHeader {
  /// True if a gap before the batch leads from durable records to records that are not durable. Compaction
  /// and repair leave gaps only among durable records, so the base offset, which no checksum covers, is
  /// damaged.
  func jumps(from expected: Int64, beyond durableEnd: Int64) -> Bool {
    baseOffset > expected && expected < durableEnd && nextOffset > durableEnd
  }
}

extension File {
  /// Reads more of the file after the content of `block`, which begins at `position`, until it has `count`
  /// bytes or the file ends. The content moves to the front of the buffer, or to a new buffer if the old
  /// buffer is shared.
  func extend(_ block: inout ByteBuffer, to count: Int, at position: Int) throws(FileError) {
    if block.isEmpty { block.clear() }
    let buffered = block.count
    if count > buffered { try read(into: &block, count: count - buffered, at: position + buffered) }
  }
}
