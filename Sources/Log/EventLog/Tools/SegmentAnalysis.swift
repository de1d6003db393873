import Disk

/// The content of one segment: runs of valid batches, and the regions between them.
struct SegmentAnalysis {
  /// Consecutive valid batches. Missing offsets end a run, unless gaps are allowed in the segment.
  struct Run: Equatable {
    var positions: Range<Int>
    var offsets: Range<Int64>
    var batches = 1
    var records: Int
  }

  /// A region of the file.
  enum Region {
    case run(Run)
    case bad(Range<Int>, expected: Int64, RecordError)
    case zeros(Range<Int>)
  }

  let base: Int64
  let path: FilePath
  /// True for the last segment.
  let isActive: Bool
  let fileBytes: Int
  /// The inode, which identifies the file even if it is replaced.
  let inode: UInt64
  var regions: [Region] = []
  /// Number of regions beyond the limit.
  var regionsOmitted = 0
  /// Data after the last durable batch, which was never acknowledged.
  var tail: Range<Int>?
  var latestTimestamp: Int64?
  /// Valid batches in a format that is not supported.
  var unreadable: [(position: Int, error: RecordError)] = []
  /// Batches of the runs whose base offsets have to be corrected.
  var misplaced: [SegmentIterator.Misplaced] = []
  /// The positions of the invalid regions whose end is a guess.
  var uncertain: Set<Int> = []
  var indexIssues: [VerificationIssue] = []

  /// The maximum number of regions that are recorded for one segment.
  static let regionsMaximum = 65_536

  init(_ file: SegmentFile, fileBytes: Int, inode: UInt64) {
    base = file.base
    path = file.path
    isActive = file.isActive
    self.fileBytes = fileBytes
    self.inode = inode
  }

  var runs: [Run] {
    regions.compactMap { if case .run(let run) = $0 { run } else { nil } }
  }

  /// The offset after the last valid batch.
  var end: Int64 { runs.last?.offsets.upperBound ?? base }
  /// The position after the last valid batch.
  var endPosition: Int { runs.last?.positions.upperBound ?? 0 }

  /// Records a valid batch.
  ///
  /// - Parameter isContiguous: true if a gap in the offsets starts a new run.
  mutating func note(_ header: RecordBatchHeader, at position: Int, isContiguous: Bool) {
    latestTimestamp = max(latestTimestamp ?? .min, header.maxTimestamp)
    if case .run(var run)? = regions.last,
      !isContiguous || run.offsets.upperBound == header.baseOffset
    {
      run.positions = run.positions.lowerBound..<(position + header.totalBytes)
      run.offsets = run.offsets.lowerBound..<header.nextOffset
      run.batches += 1
      run.records += Int(header.recordCount)
      regions[regions.count - 1] = .run(run)
      return
    }
    note(
      .run(
        Run(
          positions: position..<(position + header.totalBytes),
          offsets: header.baseOffset..<header.nextOffset, records: Int(header.recordCount))))
  }

  mutating func note(_ region: Region) {
    if regions.count < Self.regionsMaximum { regions.append(region) } else { regionsOmitted += 1 }
  }

  /// Records a valid batch in an unsupported format.
  mutating func recordUnreadable(_ error: RecordError, at position: Int) {
    if unreadable.count < Self.regionsMaximum { unreadable.append((position, error)) }
  }

  /// Marks the regions from `index` on as a tail that was never acknowledged.
  mutating func cutTail(from index: Int) {
    let start: Int
    switch regions[index] {
    case .run(let run): start = run.positions.lowerBound
    case .bad(let range, _, _), .zeros(let range): start = range.lowerBound
    }
    regions.removeSubrange(index...)
    tail = start..<fileBytes
  }
}
