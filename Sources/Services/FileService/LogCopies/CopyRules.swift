import Chunks
public import Core
public import EventLog

/// A position in the bytes of a copied segment, which may be damaged or torn anywhere.
///
/// The cursor never searches for a batch: the value of an extended attribute could look like a batch. Damaged
/// bytes are skipped by the length that their batch has in the log, or in another copy.
struct SegmentCursor {
  private let bytes: ByteBuffer
  private(set) var position = 0

  init(_ bytes: ByteBuffer) { self.bytes = bytes }

  var isAtEnd: Bool { position >= bytes.count }

  /// Returns the batch at the position, if it is intact and begins at `offset`, which its checksum does not cover.
  func batch(at offset: Int64) -> RecordBatch? {
    if isAtEnd { return nil }
    let rest = bytes.slice(from: position, count: bytes.count - position)
    do {
      let header = try RecordBatchHeader(parsing: rest.readable)
      guard header.baseOffset == offset, header.totalBytes <= rest.count else { return nil }
      return try RecordBatch(validating: rest.slice(from: 0, count: header.totalBytes))
    } catch {
      return nil
    }
  }

  mutating func skip(_ batch: RecordBatch) { position += batch.bytes.count }

  /// Returns the bytes of a segment from the offset `start` on, or nil unless the segment has intact batches
  /// up to `start` and continues after it.
  static func suffix(of bytes: ByteBuffer, base: Int64, from start: Int64) -> ByteBuffer? {
    var cursor = SegmentCursor(bytes)
    var next = base
    while next < start, let batch = cursor.batch(at: next) {
      cursor.skip(batch)
      next = batch.header.nextOffset
    }
    guard next == start, !cursor.isAtEnd else { return nil }
    return bytes.slice(from: cursor.position, count: bytes.count - cursor.position)
  }
}

extension RecordBatch {
  /// True if both batches have the same events. The leader epoch is ignored, since the log sets it again when
  /// a batch is restored.
  fileprivate func hasEvents(of other: RecordBatch) -> Bool {
    header.crc == other.header.crc && header.totalBytes == other.header.totalBytes
  }
}

/// The end of a topic's copy.
struct CopyEnd: Equatable {
  /// The base offset of the last segment.
  var segment: Int64
  var position = 0
  /// The offset of the next event.
  var next: Int64

  /// Creates the end of an empty segment.
  init(segment: Int64) {
    self.segment = segment
    next = segment
  }

  /// Moves past the next batches of the log, and returns the writes that add them to the copy.
  mutating func append(_ batches: [RecordBatch], segmentBytes: Int) -> [SegmentWrite] {
    var writes: [SegmentWrite] = []
    for batch in batches {
      if position > 0 && position + batch.bytes.count > segmentBytes {
        writes.append(SegmentWrite(base: next, position: 0, previous: segment))
        self = CopyEnd(segment: next)
      } else if writes.isEmpty {
        writes.append(SegmentWrite(base: segment, position: position))
      }
      writes[writes.count - 1].bytes.append(batch.bytes)
      position = position + batch.bytes.count
      next = batch.header.nextOffset
    }
    return writes
  }
}

/// The relation of a copy to the log.
enum CopyComparison: Equatable {
  /// The copy has no event that the log lacks, and is intact up to this end.
  case contained(CopyEnd)
  /// The copy continues the log.
  case ahead
  /// The copy has different events than the log.
  case diverged

  /// Compares a segment with the log.
  ///
  /// - Parameter logged: the log's batches from `base` on, for at least the length of the segment or to the log's end.
  init(segment bytes: ByteBuffer, base: Int64, logged: [RecordBatch]) {
    var cursor = SegmentCursor(bytes)
    var next = base
    var intact = CopyEnd(segment: base)
    for batch in logged {
      let copied = cursor.batch(at: next)
      guard batch.header.baseOffset == next, copied?.hasEvents(of: batch) ?? true else {
        self = .diverged
        return
      }
      cursor.skip(batch)
      if copied != nil && intact.next == next {
        intact.position = cursor.position
        intact.next = batch.header.nextOffset
      }
      next = batch.header.nextOffset
    }
    self = cursor.batch(at: next) == nil ? .contained(intact) : .ahead
  }
}

/// A disk that can hold a copy of the log.
struct CopyCandidate {
  var disk: DiskNumber
  var isCurrent = false
  /// The number of events in the disk's copy.
  var events: Int64 = 0
  var isFull = false
  var totalBytes: UInt64 = 0

  /// Chooses the disks for the copies. It prefers the disks that have the least to catch up, and then the
  /// largest disks with free space.
  static func choose(_ count: Int, of candidates: [CopyCandidate]) -> [DiskNumber] {
    func rank(_ candidate: CopyCandidate) -> (Int64, Int, UInt64) {
      (candidate.isCurrent ? .max : candidate.events, candidate.isFull ? 0 : 1, candidate.totalBytes)
    }
    return candidates.sorted { rank($0) == rank($1) ? $0.disk < $1.disk : rank($0) > rank($1) }
      .prefix(count).map(\.disk)
  }
}

/// Reads one sequence of batches from several copies of a topic, of which each may be short or damaged. It does no I/O: before
/// each batch the caller loads the segments that are `due`.
public struct CopyMerger {
  private struct Copy {
    /// The segments that are still to be loaded.
    var bases: ArraySlice<Int64>
    var cursor = SegmentCursor(ByteBuffer())
  }

  /// The state of each copy, or nil for a copy that has diverged.
  private var copies: [Copy?]
  /// The offset of the next batch.
  public private(set) var next: Int64

  /// - Parameters:
  ///   - segments: the base offsets of each copy's segments. Where copies have different events, the first
  ///     copy wins.
  ///   - logEnd: the end of the log that is to be continued. Reading begins before this offset, so that each
  ///     copy is compared with the log.
  public init(segments: [[Int64]], logStart: Int64 = 0, logEnd: Int64) {
    let start = segments.compactMap { bases in bases.last { $0 < logEnd } }.min() ?? logStart
    next = start
    copies = segments.map { bases in Copy(bases: bases.drop { $0 < start }) }
  }

  /// The copies that have a segment which begins at `next`.
  public var due: [Int] { copies.indices.filter { copies[$0]?.bases.first == next } }

  /// The indexes of the copies whose events differ from the batches that were returned.
  public var diverged: [Int] { copies.indices.filter { copies[$0] == nil } }

  /// True if, after the last batch, a copy still has bytes that are torn or damaged.
  public var hasUnreadBytes: Bool {
    copies.contains { $0.map { !$0.bases.isEmpty || !$0.cursor.isAtEnd } ?? false }
  }

  public mutating func load(_ segment: ByteBuffer, ofCopy index: Int) {
    copies[index]?.bases.removeFirst()
    copies[index]?.cursor = SegmentCursor(segment)
  }

  /// Returns the next batch; nil if no copy has it.
  ///
  /// - Parameter logged: the log's batch at `next`, if it has one. It overrules the copies.
  public mutating func nextBatch(logged: RecordBatch? = nil) -> RecordBatch? {
    let found = copies.map { $0?.cursor.batch(at: next) }
    guard let batch = logged ?? found.compactMap(\.self).first else { return nil }
    next = batch.header.nextOffset
    for index in copies.indices {
      copies[index]?.cursor.skip(batch)
      let beginsInside = copies[index]?.bases.first.map { $0 < next } ?? false
      if beginsInside || found[index]?.hasEvents(of: batch) == false { copies[index] = nil }
    }
    return batch
  }
}
