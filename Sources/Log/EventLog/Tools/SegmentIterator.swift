import Core
import Disk
import Glibc

/// Iterates over all regions of a segment's file. After invalid bytes it continues with the next valid batch,
/// while `SegmentScanner` stops there.
struct SegmentIterator {
  /// A region of the file.
  enum Step {
    case batch(RecordBatch, at: Int)
    /// A valid batch in an unsupported format.
    case unreadable(RecordBatch, at: Int, RecordError)
    case bad(Range<Int>, expected: Int64, RecordError)
    /// Zeros up to the end.
    case zeros(Range<Int>)
  }

  struct Scope {
    /// The base offset.
    let base: Int64
    /// The upper limit of the segment's offsets, if known.
    var bound: Int64 = .max
    /// True if missing offsets are corruption, unless the gap is accepted.
    var isContiguous: Bool
    var acceptedGaps = KnownGaps.none
    /// The high watermark, if this is the last segment.
    var durableEnd: Int64 = 0
    /// True to validate the records of each batch too.
    var records = true
    /// True to correct a base offset that has one changed bit. Such a batch is returned with an offset that
    /// fits, and listed in `misplaced`.
    var restoresOffsets = false
  }

  /// An intact batch with a damaged base offset.
  struct Misplaced: Equatable {
    let position: Int
    let stored: Int64
    let offset: Int64
  }

  private let scope: Scope
  /// The upper limit of the segment's offsets.
  private let bound: Int64
  private var bytes: SegmentFileReader
  private(set) var position = 0
  /// The lowest valid base offset of the next batch.
  private(set) var expected: Int64
  /// True after invalid bytes, which explain missing offsets.
  private var followsInvalidData = false
  private(set) var misplaced: [Misplaced] = []
  /// The positions of the invalid regions whose end is a guess. The batches next to such a region may be
  /// bytes of a record.
  private(set) var uncertain: Set<Int> = []

  init(_ file: File, fileBytes: Int, _ scope: Scope) {
    self.scope = scope
    // Index entries store offsets relative to the base in 31 bits.
    let (limit, overflow) = scope.base.addingReportingOverflow(Int64(Int32.max))
    bound = min(scope.bound, overflow ? .max : limit)
    bytes = SegmentFileReader(file, count: fileBytes)
    expected = scope.base
  }

  /// The next region; nil at the end of the file.
  mutating func next() throws(FileError) -> Step? {
    let headerBytes = RecordBatchHeader.byteCount
    let remaining = bytes.count - position
    if remaining == 0 { return nil }
    var scanner = BatchScanner(
      expectedOffset: expected, batchBytesMaximum: RecordLimits.batchBytesMaximum)
    var needed = headerBytes
    while true {
      let window = try bytes.window(at: position, minimum: needed)
      // The file was truncated after it was opened.
      if window.isEmpty { return nil }
      let isAtEnd = window.count >= remaining || window.count < needed
      switch window.withReadableBytes({ scanner.next($0, atEnd: isAtEnd) }) {
      case .batch(let header, let byteCount):
        return try step(RecordBatch(trusted: header, bytes: window.slice(from: 0, count: byteCount)))
      case .needBytes(let count): needed = max(count, needed + 1)
      case .zeros:
        let end = try bytes.firstNonzero(from: position)
        if end >= bytes.count { return zeros() }
        return try bad(.malformedHeader("zeros"), from: position)
      case .invalid(let error): return try bad(error, from: position + 1)
      }
    }
  }

  private mutating func zeros() -> Step {
    defer { position = bytes.count }
    return .zeros(position..<bytes.count)
  }

  private mutating func step(_ batch: RecordBatch) throws(FileError) -> Step {
    let header = batch.header
    if header.nextOffset > bound {
      return try bad(
        .malformedHeader("last offset \(header.lastOffset) in a segment that ends at \(bound)"),
        from: position + 1)
    }
    if header.baseOffset != expected, try !isConfirmedByNextBatch(header), try !nextBatchMovesUp(header) {
      var reason = "base offset \(header.baseOffset) where \(expected) should be"
      if !scope.isContiguous, let following = try self.header(after: header),
        following.baseOffset < header.nextOffset
      {
        reason =
          "offsets \(header.baseOffset) to \(header.lastOffset) before a batch with base offset "
          + "\(following.baseOffset) at \(position + header.totalBytes), either of which may be the damaged one"
      }
      return try bad(.malformedHeader(reason), from: position + 1)
    }
    if scope.records, let error = BatchDetector.validate(batch) {
      switch error {
      case .unsupportedCompression, .decompressedTooLarge:
        defer { advance(header) }
        return .unreadable(batch, at: position, error)
      default: return try bad(error, from: position + header.totalBytes)
      }
    }
    defer { advance(header) }
    return .batch(batch, at: position)
  }

  private mutating func advance(_ header: RecordBatchHeader) {
    position += header.totalBytes
    expected = header.nextOffset
    followsInvalidData = false
  }

  /// True if the following batch confirms the gap before a batch. The checksum does not cover the base
  /// offset, so a gap may be a corrupt offset. In that case the following batch continues from a lower
  /// offset.
  private mutating func isConfirmedByNextBatch(_ header: RecordBatchHeader) throws(FileError) -> Bool {
    if !followsInvalidData && header.jumps(from: expected, beyond: scope.durableEnd) { return false }
    let following = try self.header(after: header)
    if let following, following.baseOffset >= expected { return following.baseOffset >= header.nextOffset }
    // Without a following batch a gap is a corrupt offset, unless gaps are allowed.
    return !scope.isContiguous || followsInvalidData
      || scope.acceptedGaps.allow(LogOffset(header.baseOffset), after: LogOffset(expected))
  }

  /// The header that follows the batch at the position.
  private mutating func header(after header: RecordBatchHeader) throws(FileError) -> RecordBatchHeader? {
    BatchDetector.header(
      try bytes.window(at: position + header.totalBytes, minimum: RecordBatchHeader.byteCount))
  }

  /// True if an overlap with the next batch can be resolved by raising the next batch's offset. Where gaps
  /// are allowed, either of two overlapping batches may have the damaged offset. Raising the later batch is
  /// preferred, because a consumer then reads a record twice at worst, and skips no record.
  private mutating func nextBatchMovesUp(_ header: RecordBatchHeader) throws(FileError) -> Bool {
    guard scope.restoresOffsets, !scope.isContiguous, !header.jumps(from: expected, beyond: scope.durableEnd),
      let next = try restoration(at: position + header.totalBytes, from: header.nextOffset)?.batch.header
    else { return false }
    // Offsets that a repair has given up cannot have belonged to an intact batch.
    return scope.acceptedGaps.parts(from: next.baseOffset, to: next.nextOffset).isEmpty
  }

  /// The batch at `position` with another base offset, if one bit of that offset is all that is wrong with
  /// it: its checksum is right, and it fits between `lowest` and the following records. The batch has to fit
  /// exactly unless gaps are allowed; then the highest of the possible offsets is taken.
  private mutating func restoration(
    at position: Int, from lowest: Int64
  ) throws(FileError) -> (batch: RecordBatch, stored: Int64)? {
    let headerBytes = RecordBatchHeader.byteCount
    let offsetBytes = MemoryLayout<Int64>.size
    func moved(_ batch: ByteBuffer, count: Int, to offset: Int64) -> ByteBuffer {
      var moved = ByteBuffer()
      moved.append(bigEndian: offset)
      moved.append(batch.slice(from: offsetBytes, count: count - offsetBytes))
      return moved
    }
    var window = try bytes.window(at: position, minimum: headerBytes)
    guard window.count >= headerBytes,
      var header = BatchDetector.header(moved(window, count: headerBytes, to: lowest)),
      header.nextOffset <= bound
    else { return nil }
    let stored = window.withReadableBytes { Int64(bigEndian: $0.loadUnaligned(as: Int64.self)) }
    window = try bytes.window(at: position, minimum: header.totalBytes + headerBytes)
    if window.count < header.totalBytes { return nil }
    let following = BatchDetector.header(
      window.slice(from: header.totalBytes, count: window.count - header.totalBytes))
    let end = following?.baseOffset ?? (scope.bound == .max ? scope.durableEnd : scope.bound)
    let highest = end - (header.nextOffset - lowest)
    let mayLeaveGap = !scope.isContiguous && (following?.nextOffset ?? end) <= bound
    guard highest == lowest || (highest > lowest && mayLeaveGap) else { return nil }
    // Compaction keeps the last batch of a segment, so no gap follows that batch.
    let possible = (following == nil ? highest : lowest)...highest
    let candidates = (0..<Int64.bitWidth).map { (bit: Int) -> Int64 in stored ^ (1 << bit) }
    guard let offset = candidates.filter({ possible.contains($0) }).max(),
      window.withReadableBytes({ RecordBatch.checksumIsRight(header, $0) })
    else { return nil }
    header.baseOffset = offset
    let batch = RecordBatch(trusted: header, bytes: moved(window, count: header.totalBytes, to: offset))
    return BatchDetector.validate(batch) == nil ? (batch, stored) : nil
  }

  /// Skips invalid bytes up to the next batch or the end.
  private mutating func bad(_ error: RecordError, from start: Int) throws(FileError) -> Step {
    if scope.restoresOffsets, let (batch, stored) = try restoration(at: position, from: expected) {
      misplaced.append(Misplaced(position: position, stored: stored, offset: batch.header.baseOffset))
      defer { advance(batch.header) }
      return .batch(batch, at: position)
    }
    let begin = position
    var search = BatchSearch(expected: expected, bound: bound, fileBytes: bytes.count)
    let next: Int?
    if let end = try DamagedBatch(at: begin, in: &bytes)?.end(in: &bytes, &search) {
      next = end.position
      if !end.isCertain { uncertain.insert(begin) }
    } else {
      next = try search.run(&bytes, from: start)
      if next != nil { uncertain.insert(begin) }
    }
    // An earlier batch has the offsets of this batch, and either may be the false batch.
    if case .offsetOutOfOrder = error { uncertain.insert(begin) }
    position = next ?? bytes.count
    followsInvalidData = true
    return .bad(begin..<position, expected: expected, error)
  }
}

/// Reads a file through a window that moves forward, in bounded memory.
struct SegmentFileReader {
  let file: File
  let count: Int
  private var block = ByteBuffer()
  private var blockStart = 0

  static let blockBytes = 1 << 20

  init(_ file: File, count: Int) {
    self.file = file
    self.count = count
  }

  /// Returns at least `minimum` bytes from `position` on, fewer only at the end.
  mutating func window(at position: Int, minimum: Int) throws(FileError) -> ByteBuffer {
    let needed = min(minimum, count - position)
    if needed <= 0 { return ByteBuffer() }
    let isBuffered = position >= blockStart && position + needed <= blockStart + block.count
    if !isBuffered {
      var newBlock = ByteBuffer(capacity: max(needed, Self.blockBytes))
      try file.read(into: &newBlock, count: min(max(needed, Self.blockBytes), count - position), at: position)
      block = newBlock
      blockStart = position
    }
    let start = position - blockStart
    return block.count > start ? block.slice(from: start, count: block.count - start) : ByteBuffer()
  }

  /// The position of the first nonzero byte at or after `position`; the end of the file if only zeros follow.
  mutating func firstNonzero(from position: Int) throws(FileError) -> Int {
    var position = position
    while true {
      let bytes = try window(at: position, minimum: 1)
      if bytes.isEmpty { return position }
      let zeros = bytes.withReadableBytes { BatchScanner.leadingZeros($0) }
      position += zeros
      if zeros < bytes.count { return position }
    }
  }
}

/// Validation of single batches.
enum BatchDetector {
  /// The header at the beginning of `bytes`; nil if it is invalid.
  static func header(_ bytes: ByteBuffer) -> RecordBatchHeader? {
    do throws(RecordError) {
      return try bytes.withReadableBytes { bytes throws(RecordError) in
        try RecordBatchHeader(parsing: bytes)
      }
    } catch {
      return nil
    }
  }

  /// The first error in the records of a batch with a valid checksum.
  static func validate(_ batch: RecordBatch) -> RecordError? {
    do throws(RecordError) {
      let payload = try batch.payload()
      var records = RecordIterator(batch.header, payload: payload.readable)
      while try records.next() != nil {}
      return nil
    } catch {
      return error
    }
  }
}

/// Searches for the next batch after invalid bytes. A batch that the search finds may be part of a record,
/// whose bytes a client has chosen.
struct BatchSearch {
  /// The lowest valid base offset.
  let expected: Int64
  /// The upper limit of the batch's next offset.
  let bound: Int64
  /// Remaining bytes to checksum, which limits the time spent on data that imitates headers.
  private var checksumBytesLeft: Int

  /// Position of the version number, which is the same in all batches.
  private static let magicPosition = 16
  private static let magic: Int32 = 2
  /// Multiples of the file's size that may be checksummed.
  private static let checksumPasses = 8
  private static let checksumBytesMinimum = 64 << 20

  init(expected: Int64, bound: Int64, fileBytes: Int) {
    self.expected = expected
    self.bound = bound
    checksumBytesLeft = max(Self.checksumBytesMinimum, fileBytes * Self.checksumPasses)
  }

  /// The position of the next valid batch at or after `start`; nil if no batch is found, or the limit of
  /// bytes to checksum is reached.
  mutating func run(_ bytes: inout SegmentFileReader, from start: Int) throws(FileError) -> Int? {
    let headerBytes = RecordBatchHeader.byteCount
    var position = start
    while bytes.count - position >= headerBytes && checksumBytesLeft > 0 {
      let window = try bytes.window(at: position, minimum: headerBytes)
      if window.count < headerBytes { return nil }
      guard let candidate = Self.candidate(in: window) else {
        position += window.count - headerBytes + 1
        continue
      }
      position += candidate
      if try isBatch(&bytes, at: position) { return position }
      position += 1
    }
    return nil
  }

  /// True if there is a valid batch with a valid offset at `position`.
  mutating func isBatch(_ bytes: inout SegmentFileReader, at position: Int) throws(FileError) -> Bool {
    guard
      let header = BatchDetector.header(try bytes.window(at: position, minimum: RecordBatchHeader.byteCount))
    else { return false }
    guard header.baseOffset >= expected, header.nextOffset <= bound,
      header.totalBytes <= bytes.count - position
    else { return false }
    checksumBytesLeft -= header.totalBytes
    let window = try bytes.window(at: position, minimum: header.totalBytes)
    return window.count >= header.totalBytes
      && window.withReadableBytes { RecordBatch.checksumIsRight(header, $0) }
  }

  /// The first position in `window` with the right version number and enough bytes for a header.
  private static func candidate(in window: ByteBuffer) -> Int? {
    window.withReadableBytes { bytes in
      guard let base = bytes.baseAddress else { return nil }
      let count = bytes.count - RecordBatchHeader.byteCount + 1
      guard count > 0, let found = memchr(base + magicPosition, magic, count) else { return nil }
      return UnsafeRawPointer(found) - (base + magicPosition)
    }
  }
}
