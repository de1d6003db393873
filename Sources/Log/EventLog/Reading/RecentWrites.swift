import Core
import Disk
import Observability
public import Runtime

/// The positions in a partition's segments at which the batches of the last minute begin.
///
/// A reader copies each batch out of the page cache to verify its checksum, and a server copies it again into
/// a socket. With these boundaries, batches can be sent without being read at all. Recent batches have most
/// likely never left the page cache, but nothing proves that, so the operator has to enable this way of
/// sending.
struct RecentWrites {
  struct Boundary: Equatable {
    /// The base offset of the batch that begins here.
    let offset: Int64
    let segment: Int64
    let position: Int
    /// The earliest time at which the batch that begins here can have been written.
    let time: MonotonicInstant
  }

  /// The least distance between two boundaries in a segment.
  static let intervalBytes = 64 << 10
  static let boundariesMaximum = 4096
  /// The age after which a boundary is not used. The older a page is, the more likely it was evicted and read
  /// from the disk again.
  static let ageMaximum = Duration.seconds(60)

  private var boundaries: [Boundary] = []

  mutating func add(_ boundary: Boundary) {
    if boundaries.count == Self.boundariesMaximum { boundaries.removeFirst(Self.boundariesMaximum / 4) }
    boundaries.append(boundary)
  }

  /// Returns the longest run of batches in one segment that begins exactly at an offset.
  func run(from offset: Int64, before end: Int64, bytes: ClosedRange<Int>, now: MonotonicInstant)
    -> (first: Boundary, end: Boundary)?
  {
    // The end of a segment has the same offset as the start of the next segment.
    let following = boundaries.partitionPoint { $0.offset <= offset }
    guard following > 0, case let first = boundaries[following - 1], first.offset == offset,
      now.since(first.time) <= Self.ageMaximum
    else { return nil }
    let after = boundaries[following...].partitionPoint {
      $0.segment == first.segment && $0.offset <= end && $0.position - first.position <= bytes.upperBound
    }
    let last = boundaries[after - 1]
    return bytes.contains(last.position - first.position) ? (first, last) : nil
  }
}

/// Whole batches in a segment file, for `sendfile`. The file is open as long as this object exists.
public final class SegmentRange: Sendable {
  /// The limit of a log's ranges that exist at a time, since clients decide how long they take to receive a
  /// range.
  static let countMaximum = 32

  /// One of the `countMaximum` slots, which is released with this object.
  fileprivate final class Permit: Sendable {
    private let count: LockedValue<Int>

    init?(_ count: LockedValue<Int>) {
      let isGranted = count.withLock { count in
        defer { count = min(count + 1, SegmentRange.countMaximum) }
        return count < SegmentRange.countMaximum
      }
      guard isGranted else { return nil }
      self.count = count
    }

    deinit { count.withLock { $0 -= 1 } }
  }

  public let bytes: FileRange
  /// The offset after the last batch.
  public let next: LogOffset
  private let file: File
  private let permit: Permit

  /// Returns nil unless both ends of the range are in the page cache, which evicts the oldest pages first. It
  /// blocks.
  fileprivate init?(
    _ first: RecentWrites.Boundary, _ end: RecentWrites.Boundary, in directory: SegmentDirectory,
    permit: Permit
  ) throws(FileError) {
    let file = try directory.files.open(directory.log(first.segment), .read)
    guard let descriptor = file.kernelDescriptor, try file.readCached(exactly: 1, at: first.position) != nil,
      try file.readCached(exactly: 1, at: end.position - 1) != nil
    else { return nil }
    bytes = FileRange(
      descriptor: descriptor, offset: Int64(first.position), count: end.position - first.position)
    next = LogOffset(end.offset)
    self.file = file
    self.permit = permit
  }
}

extension Partition {
  /// Returns the batches from an offset on as a range of their file, if they were written within the last minute. Otherwise they have
  /// to be read with `batches(from:before:bytesMaximum:)`.
  ///
  /// - Parameters:
  ///   - end: at most the high watermark.
  ///   - bytes: the sizes that the range may have.
  public func recentBatches(from offset: LogOffset, before end: LogOffset, bytes: ClosedRange<Int>) async
    -> SegmentRange?
  {
    func run() -> (first: RecentWrites.Boundary, end: RecentWrites.Boundary)? {
      table.recentRun(from: offset.value, before: end.value, bytes: bytes, now: shared.time.monotonic)
    }
    guard let found = run(), let permit = SegmentRange.Permit(shared.readers.segmentRanges) else {
      return nil
    }
    // The caller falls back to a reader, which reports a file that is gone or cannot be opened.
    let opened = try? await shared.pool.run(whenFull: .wait) { [directory = table.directory] in
      try? SegmentRange(found.first, found.end, in: directory, permit: permit)
    }
    // Compaction, a truncation or a new topic of the same name may have replaced the file before it was opened.
    guard let range = opened, run()?.first == found.first else { return nil }
    metrics.recordsOut.increment(by: UInt64(range.next.value - offset.value))
    metrics.bytesOut.increment(by: UInt64(range.bytes.count))
    return range
  }
}
