public import Disk
import Runtime

/// Builds the offset index and the time index of a segment while batches are appended or scanned, without
/// I/O. As in Kafka there is an entry for about every 4 KiB of batches.
public struct IndexBuilder: Sendable {
  public let base: Int64
  private(set) var offsets: ContiguousArray<OffsetIndexEntry> = []
  private(set) var times: ContiguousArray<TimeIndexEntry> = []
  /// The latest timestamp and the offset of its batch; nil before the first batch.
  private(set) var latest: (timestamp: Int64, offset: Int64)?
  private var bytesSinceEntry = 0
  /// The number of entries at the start of `offsets` that were read from a file, and may be damaged.
  private var loadedOffsets = 0

  /// Bytes of batches between two entries.
  static let intervalBytes = 4096
  /// The largest distance from the base that the index files can store. Segments are rolled before it is exceeded.
  /// In a segment of another program, later batches are found from the last entry.
  static let relativeOffsetMaximum = Int64(Int32.max)

  public init(base: Int64) { self.base = base }

  /// Restores the index from its files; nil if it is invalid: entries out of order, or past the end of the
  /// segment.
  init?(
    base: Int64, offsets: ContiguousArray<OffsetIndexEntry>, times: ContiguousArray<TimeIndexEntry>,
    segmentBytes: Int
  ) {
    let offsetsIncrease = zip(offsets, offsets.dropFirst()).allSatisfy {
      $0.relativeOffset < $1.relativeOffset && $0.position < $1.position
    }
    let timesIncrease = zip(times, times.dropFirst()).allSatisfy {
      $0.timestamp < $1.timestamp && $0.relativeOffset <= $1.relativeOffset
    }
    guard offsetsIncrease, timesIncrease, Int(offsets.last?.position ?? 0) <= segmentBytes else { return nil }
    // A segment has a timestamp exactly if it has batches.
    guard times.isEmpty == (segmentBytes == 0) else { return nil }
    self.base = base
    self.offsets = offsets
    self.times = times
    loadedOffsets = offsets.count
    latest = times.last.map { ($0.timestamp, base + Int64($0.relativeOffset)) }
    // The distance to the last entry is unknown, so the next entry may come a little late.
    bytesSinceEntry = 0
  }

  /// Adds a batch that begins at `position`.
  public mutating func note(_ header: RecordBatchHeader, at position: Int) {
    let offset = header.lastOffset
    if latest.map({ header.maxTimestamp > $0.timestamp }) ?? true {
      latest = (header.maxTimestamp, base + min(offset - base, Self.relativeOffsetMaximum))
    }
    if bytesSinceEntry > Self.intervalBytes && offset - base <= Self.relativeOffsetMaximum {
      offsets.append(
        OffsetIndexEntry(
          relativeOffset: UInt32(truncatingIfNeeded: offset - base),
          position: UInt32(truncatingIfNeeded: position)))
      recordTime()
      bytesSinceEntry = 0
    }
    bytesSinceEntry += header.totalBytes
  }

  /// Adds the segment's latest timestamp as the last entry of the time index, as a sealed segment requires.
  public mutating func seal() { recordTime() }

  /// Replaces the index files durably.
  public func store(in directory: SegmentDirectory) throws(FileError) {
    try IndexFiles.replace(directory, with: self)
  }

  private mutating func recordTime() {
    guard let latest, times.last.map({ latest.timestamp > $0.timestamp }) ?? true else { return }
    times.append(
      TimeIndexEntry(
        timestamp: latest.timestamp, relativeOffset: UInt32(truncatingIfNeeded: latest.offset - base)))
  }

  /// The entry from which a search for `offset` starts: at or before its batch.
  func lookup(_ offset: Int64) -> IndexLookup? {
    let index = offsets.partitionPoint { Int64($0.relativeOffset) + base <= offset } - 1
    if index < 0 { return nil }
    if index >= loadedOffsets { return IndexLookup(offsets[index], after: offsets[index]) }
    return IndexLookup(offsets[index], after: index == 0 ? nil : offsets[index - 1])
  }

  /// The last entry before a time.
  func lookup(before timestamp: Int64) -> TimeLookup? {
    let index = times.partitionPoint { $0.timestamp < timestamp } - 1
    return index < 0 ? nil : (times[index], index == 0 ? nil : times[index - 1])
  }
}

extension RandomAccessCollection where Index == Int {
  /// The index of the first element for which `isBefore` is false. The collection is partitioned: the
  /// elements for which `isBefore` is true come first.
  func partitionPoint(_ isBefore: (Element) -> Bool) -> Int {
    var low = startIndex
    var high = endIndex
    while low < high {
      let middle = low + (high - low) / 2
      if isBefore(self[middle]) { low = middle + 1 } else { high = middle }
    }
    return low
  }
}

/// The index of the active segment, shared by its writer and the readers in this process.
final class ActiveIndex: Sendable {
  let base: Int64
  private let builder: LockedValue<IndexBuilder>

  init(_ builder: IndexBuilder) {
    base = builder.base
    self.builder = LockedValue(builder)
  }

  /// Adds consecutive batches, the first of which begins at `position`.
  func note(_ headers: some Collection<RecordBatchHeader>, from position: Int) {
    builder.withLock { builder in
      var position = position
      for header in headers {
        builder.note(header, at: position)
        position += header.totalBytes
      }
    }
  }

  func seal() { builder.withLock { $0.seal() } }

  /// A snapshot of the index. The arrays are copied on write, so the files can be written from the snapshot
  /// without the lock.
  var entries: IndexBuilder { builder.withLock { $0 } }

  func lookup(_ offset: Int64) -> IndexLookup? { builder.withLock { $0.lookup(offset) } }
  func lookup(before timestamp: Int64) -> TimeLookup? { builder.withLock { $0.lookup(before: timestamp) } }
  var latestTimestamp: Int64? { builder.withLock { $0.latest?.timestamp } }
}
