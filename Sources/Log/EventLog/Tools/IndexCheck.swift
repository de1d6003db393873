import Core
import Disk

/// Checks both index files of a segment against its batches. Every entry must lead to a batch, and a lookup
/// must not skip a batch that it searches for.
struct IndexCheck {
  private let base: Int64
  /// True if the indexes must be complete: the segment is sealed, or the log was closed.
  private let isFinal: Bool
  private var offsets: IndexRows<OffsetIndexEntry>
  private var times: IndexRows<TimeIndexEntry>
  private var nextOffsetRow = 0
  private var nextTimeRow = 0
  /// The offset after the last batch.
  private var end: Int64
  private var latest: Int64?

  init(
    _ directory: SegmentDirectory, base: Int64, isFinal: Bool, isEmpty: Bool
  ) throws(FileError) {
    self.base = base
    self.isFinal = isFinal
    end = base
    offsets = try IndexRows(
      directory.files, directory.index(base), byteCount: OffsetIndexEntry.byteCount,
      isNeeded: isFinal && !isEmpty,
      isGrowing: !isFinal
    ) { bytes throws(RecordError) in try OffsetIndexEntry(parsing: bytes) }
    times = try IndexRows(
      directory.files, directory.timeIndex(base), byteCount: TimeIndexEntry.byteCount,
      isNeeded: isFinal && !isEmpty,
      isGrowing: !isFinal
    ) { bytes throws(RecordError) in try TimeIndexEntry(parsing: bytes) }
    checkOrder()
  }

  var issues: [VerificationIssue] { [offsets.issue, times.issue].compactMap { $0 } }

  private mutating func checkOrder() {
    for (row, (previous, next)) in zip(offsets.entries, offsets.entries.dropFirst()).enumerated()
    where next.relativeOffset <= previous.relativeOffset || next.position <= previous.position {
      reportOffset(
        row + 1, "an offset above \(base + Int64(previous.relativeOffset)), at a higher position", next)
      break
    }
    for (row, (previous, next)) in zip(times.entries, times.entries.dropFirst()).enumerated()
    where next.timestamp <= previous.timestamp || next.relativeOffset < previous.relativeOffset {
      reportTimestamp(
        row + 1, "a timestamp after \(previous.timestamp), at the same or a higher offset", next)
      break
    }
  }

  // MARK: Batches

  /// Checks the entries of the next valid batch.
  mutating func note(_ header: RecordBatchHeader, at position: Int) {
    checkOffsetRows(header, at: position)
    checkTimeRows(header)
    latest = max(latest ?? .min, header.maxTimestamp)
    end = header.nextOffset
  }

  private mutating func checkOffsetRows(_ header: RecordBatchHeader, at position: Int) {
    while nextOffsetRow < offsets.entries.count {
      let entry = offsets.entries[nextOffsetRow]
      if Int(entry.position) > position { return }
      let offset = base + Int64(entry.relativeOffset)
      if Int(entry.position) < position {
        reportOffset(nextOffsetRow, "the position of a batch", entry)
      } else if offset < header.baseOffset || offset < end {
        reportOffset(nextOffsetRow, "offset \(header.baseOffset) or above", entry)
      }
      nextOffsetRow += 1
    }
  }

  private mutating func checkTimeRows(_ header: RecordBatchHeader) {
    while nextTimeRow < times.entries.count {
      let entry = times.entries[nextTimeRow]
      let offset = base + Int64(entry.relativeOffset)
      if offset > header.lastOffset { return }
      let current = max(latest ?? .min, header.maxTimestamp)
      let skipped = offset == header.lastOffset ? current : latest ?? .min
      if skipped > entry.timestamp {
        reportTimestamp(nextTimeRow, "at least the timestamp \(skipped) of a preceding batch", entry)
      } else if entry.timestamp > current {
        reportTimestamp(nextTimeRow, "a timestamp of a preceding batch", entry)
      }
      nextTimeRow += 1
    }
  }

  /// Checks the remaining entries at the end of the segment.
  mutating func finish() {
    guard isFinal else { return }
    if nextOffsetRow < offsets.entries.count {
      reportOffset(nextOffsetRow, "the position of a batch", offsets.entries[nextOffsetRow])
    }
    if let last = offsets.entries.last, base + Int64(last.relativeOffset) >= end {
      reportOffset(offsets.entries.count - 1, "an offset below \(end)", last)
    }
    if nextTimeRow < times.entries.count {
      reportTimestamp(nextTimeRow, "an offset below \(end)", times.entries[nextTimeRow])
    }
    if let latest, times.entries.last?.timestamp ?? .min < latest {
      times.report(
        "a last entry with the latest timestamp, \(latest)",
        times.entries.last.map { "\($0.timestamp)" } ?? "no entry")
    }
  }

  private mutating func reportOffset(_ row: Int, _ expected: String, _ entry: OffsetIndexEntry) {
    offsets.report(
      expected, "offset \(base + Int64(entry.relativeOffset)) at \(entry.position)", row: row,
      byteCount: OffsetIndexEntry.byteCount)
  }

  private mutating func reportTimestamp(_ row: Int, _ expected: String, _ entry: TimeIndexEntry) {
    times.report(
      expected, "\(entry.timestamp) at offset \(base + Int64(entry.relativeOffset))", row: row,
      byteCount: TimeIndexEntry.byteCount)
  }
}

/// The entries of an index file.
struct IndexRows<Entry> {
  let path: FilePath
  var entries: [Entry] = []
  /// The first issue. One issue is enough, because the file is rebuilt as a whole.
  private(set) var issue: VerificationIssue?

  /// A read limit above the size of the index of a 2 GiB segment.
  private static var bytesMaximum: Int { 64 << 20 }

  /// - Parameters:
  ///   - isNeeded: true if a missing file is an issue.
  ///   - isGrowing: true if the file may end in preallocated zeros, as Kafka's index files do.
  init(
    _ files: any FileSystem, _ path: FilePath, byteCount: Int, isNeeded: Bool, isGrowing: Bool,
    _ parse: (UnsafeRawBufferPointer) throws(RecordError) -> Entry
  ) throws(FileError) {
    self.path = path
    var bytes: ByteBuffer
    do {
      bytes = try files.contents(of: path, bytesMaximum: Self.bytesMaximum)
    } catch .fileTooLarge(_, let count, let maximum) {
      report("at most \(maximum) bytes", "\(count)")
      return
    } catch {
      guard error.isNotFound else { throw error }
      if isNeeded { report("an index of the segment", "no file") }
      return
    }
    if isGrowing { bytes = Self.trimmingZeros(bytes, byteCount) }
    if bytes.count % byteCount != 0 {
      report("entries of \(byteCount) bytes", "\(bytes.count) bytes")
    }
    do throws(RecordError) {
      let whole = bytes
      entries = try whole.withReadableBytes { memory throws(RecordError) in
        var entries: [Entry] = []
        for start in stride(from: 0, to: memory.count - memory.count % byteCount, by: byteCount) {
          entries.append(try parse(UnsafeRawBufferPointer(rebasing: memory[start..<start + byteCount])))
        }
        return entries
      }
    } catch {
      report("valid index entries", error.description)
    }
  }

  private static func trimmingZeros(_ bytes: ByteBuffer, _ byteCount: Int) -> ByteBuffer {
    var count = bytes.withReadableBytes { memory in
      var count = memory.count
      while count > 0 && memory[count - 1] == 0 { count -= 1 }
      return count
    }
    // The last entry may end in zeros itself.
    count = min(bytes.count, (count + byteCount - 1) / byteCount * byteCount)
    return bytes.slice(from: 0, count: count)
  }

  /// Records an issue unless there is one already.
  mutating func report(_ expected: String, _ found: String, row: Int? = nil, byteCount: Int = 0) {
    if issue != nil { return }
    issue = VerificationIssue(
      .rebuildable, path, at: row.map { $0 * byteCount }, expected: expected, found: found)
  }
}
