public import Core
import Disk
import Runtime

/// The response of another node, or of a Kafka cluster, to a request for a range of a partition.
public struct PartitionCopy: Sendable {
  /// The state of the other partition, after the batches were read.
  public var progress: ReplicaProgress
  /// Intact batches from the requested offset on, or none. Offsets that they skip have no records any more.
  public var batches = ByteBuffer()
  /// The base offset of the segment that begins with these batches; nil if the batches do not begin a
  /// segment.
  public var segmentBase: Int64?
  public var gaps = KnownGaps.none
  /// True for the undamaged partition of the leader, which has every record that is still needed.
  public var isAuthoritative = false

  public init(progress: ReplicaProgress) { self.progress = progress }
}

/// A function that requests a range of offsets from one other copy of a partition.
public typealias CopySource = @Sendable (Range<Int64>) async throws -> PartitionCopy

extension Partition {
  /// Reads the first batches of a range for another node. A damaged partition still returns its intact
  /// batches, since the other node may have the rest.
  public func copy(of range: Range<Int64>) async throws(LogError) -> PartitionCopy {
    try await shared.pool.perform { [self] () throws(LogError) in
      let batches =
        range.lowerBound < min(range.upperBound, progress.end) ? try intactBatches(in: range) : nil
      var copy = PartitionCopy(progress: progress)
      // A request to delete records may have put the first offset in the middle of a batch, where no copy can begin.
      copy.progress.first = table.segment(of: copy.progress.first)?.base ?? copy.progress.first
      copy.gaps = try LogError.wrapFileErrors { () throws(FileError) in try KnownGaps.load(directory).gaps }
      guard let batches, let first = BatchDetector.header(batches) else { return copy }
      copy.batches = batches
      if let base = table.segment(of: first.baseOffset)?.base, base >= range.lowerBound {
        copy.segmentBase = base
      }
      return copy
    }
  }

  private func intactBatches(in range: Range<Int64>) throws(LogError) -> ByteBuffer? {
    if status == .open && range.lowerBound >= progress.first {
      do throws(LogError) {
        var reader = try BatchReader(
          table, from: LogOffset(range.lowerBound), options: FollowerCursor.options)
        return try reader.nextBatches(
          bytesMaximum: IntactBatches.runBytes, before: LogOffset(range.upperBound))
      } catch {
        // The reader begins at an entry of the index, so the damage may lie before the range.
        guard error.isDamage else { throw error }
      }
    }
    guard let base = table.segment(of: range.lowerBound)?.base else { return nil }
    return try LogError.wrapFileErrors { () throws(FileError) in
      try IntactBatches(inSegment: base, of: self).read(range)
    }
  }
}

/// The intact batches of a segment that may be damaged or missing. All calls block.
struct IntactBatches: Sendable {
  /// Adjacent batches.
  struct Run: Sendable {
    /// The offsets of the run. They include a gap before the first batch, if a compaction or a repair
    /// explains the gap.
    var offsets: Range<Int64>
    var positions: Range<Int>
    /// False if the run follows damage whose end is a guess, because a seeming batch may then be part of a
    /// record, whose bytes a client has chosen. Also false in a file that may be from before a compaction.
    let isCertain: Bool
  }

  static let runBytes = 1 << 20

  /// The offsets that the segment should have.
  let offsets: Range<Int64>
  let gaps: KnownGaps
  private(set) var runs: [Run] = []
  /// The segment's file; nil if it is missing.
  let file: File?
  let verdict: Fingerprints.Verdict

  init(inSegment base: Int64, of partition: Partition) throws(FileError) {
    let directory = partition.directory
    let progress = partition.progress
    offsets = base..<max(base, partition.table.segment(after: base)?.base ?? progress.end)
    gaps = try KnownGaps.load(directory).gaps
    file = try FileError.nilIfNotFound { () throws(FileError) in
      try directory.files.open(directory.log(base), .read)
    }
    // The disk may fail to read the first batch.
    verdict = (try? Fingerprints(of: directory).verdict(onSegment: base, in: directory)) ?? .matches
    guard let file, verdict != .foreign else { return }
    let compactedEnd = try PartitionManifest.read(directory)?.compactedEnd ?? .max
    let scope = SegmentIterator.Scope(
      base: base, bound: offsets.upperBound, isContiguous: base >= compactedEnd, acceptedGaps: gaps,
      records: false)
    do throws(FileError) { try scan(file, scope, progress.epochs) } catch {
      // The disk cannot read the rest.
      guard error.number == .inputOutput else { throw error }
    }
  }

  private mutating func scan(_ file: File, _ scope: SegmentIterator.Scope, _ epochs: LeaderEpochCheckpoint)
    throws(FileError)
  {
    var iterator = SegmentIterator(file, fileBytes: try file.status().bytes, scope)
    while let step = try iterator.next() {
      guard case .batch(let batch, let position) = step else { continue }
      let header = batch.header
      let expected = runs.last?.offsets.upperBound ?? scope.base
      if epochs.hasTakenBack(header) { return }
      let isAdjacent = position == runs.last?.positions.upperBound ?? 0
      let continues =
        header.baseOffset == expected || isAdjacent && !scope.isContiguous
        || gaps.allow(LogOffset(header.baseOffset), after: LogOffset(expected))
      var start = (offset: continues ? expected : header.baseOffset, position: position)
      if isAdjacent, continues, let last = runs.last, last.positions.count < Self.runBytes {
        start = (last.offsets.lowerBound, runs.removeLast().positions.lowerBound)
      }
      runs.append(
        Run(
          offsets: start.offset..<header.nextOffset, positions: start.position..<iterator.position,
          isCertain: iterator.uncertain.isEmpty && (scope.isContiguous || verdict == .matches)))
    }
  }

  /// Reads the first batches of a range; nil if no intact batch has the first offset of the range.
  func read(_ range: Range<Int64>) throws(FileError) -> ByteBuffer? {
    guard let file, let run = runs.first(where: { $0.offsets.contains(range.lowerBound) }) else { return nil }
    var bytes = ByteBuffer(capacity: run.positions.count)
    var batches = ByteBuffer()
    try file.read(exactly: run.positions.count, into: &bytes, at: run.positions.lowerBound)
    while let header = BatchDetector.header(bytes), header.totalBytes <= bytes.count,
      batches.isEmpty || header.baseOffset < range.upperBound
    {
      let batch = bytes.split(header.totalBytes)
      if header.nextOffset > range.lowerBound { batches.append(batch) }
    }
    return batches
  }
}
