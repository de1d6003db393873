import Core
import Disk
import Observability
import Runtime

/// Rewrites a damaged segment from its own intact batches and from the batches of other copies.
///
/// The damaged file stays until the new file is complete, because other nodes may need its intact batches.
///
/// `@unchecked Sendable`: one task uses it, and waits for each of its steps on the blocking pool.
final class SegmentRebuild: @unchecked Sendable {
  let own: IntactBatches
  /// The first offset that the new file lacks.
  private(set) var next: Int64
  private(set) var fetchedBytes = 0
  /// True if the leader is undamaged, and yet could not continue the new file.
  private(set) var isRefusedByLeader = false

  private let partition: Partition
  private var sources: [CopySource?]
  private var output: CleanedSegment
  private var gaps: KnownGaps
  /// The offset after the last batch of the new file, which is before `next` in a gap.
  private var written: Int64
  private var isSparse = false

  private var base: Int64 { own.offsets.lowerBound }
  private var directory: SegmentDirectory { partition.directory }

  /// Scans the damaged segment and creates the new file. It blocks.
  init(segment base: Int64, of partition: Partition, from sources: [CopySource]) throws(FileError) {
    let own = try IntactBatches(inSegment: base, of: partition)
    let output = try CleanedSegment(partition.directory, base: base)
    self.output = output
    self.own = own
    self.partition = partition
    self.sources = sources
    next = base
    written = base
    gaps = own.gaps
  }

  /// Fills the new file, and returns the first range of offsets that no copy has; nil if the new file is
  /// complete.
  func run() async throws(LogError) -> Range<Int64>? {
    let end = own.offsets.upperBound
    while next < end {
      if Task.isCancelled { throw .cancelled }
      let from = next
      let rest = own.runs.filter { $0.offsets.upperBound > next }
      let certain = rest.first(where: \.isCertain)?.offsets.lowerBound ?? end
      if certain > from { try await fetch(from..<certain) }
      if next > from { continue }
      try await partition.onPool { [self] () throws(FileError) in
        if let batches = try own.read(from..<end) { try append(batches, before: end) }
      }
      if gaps.allow(LogOffset(end), after: LogOffset(next)) { next = end }
      if next == from { return from..<(rest.map(\.offsets.lowerBound).first { $0 > from } ?? end) }
    }
    return nil
  }

  /// Appends the first batches of a range from the first source that has them.
  private func fetch(_ range: Range<Int64>) async throws(LogError) {
    isRefusedByLeader = false
    for index in sources.indices where next == range.lowerBound {
      guard let source = sources[index] else { continue }
      let copy: PartitionCopy
      do { copy = try await source(range) } catch {
        // Other nodes come and go, but the backup is all that a single node has.
        if partition.table.isReplicated {
          partition.shared.logger.debug("fetching records failed", ["cause": .error(error)])
        } else {
          partition.shared.logger.warning("fetching records failed", ["cause": .error(error)])
        }
        sources[index] = nil
        continue
      }
      let limit = min(range.upperBound, partition.progress.mixableEnd(with: copy.progress, from: next))
      try await partition.onPool { [self] () throws(FileError) in try append(copy.batches, before: limit) }
      fetchedBytes += copy.batches.count
      if next == range.lowerBound {
        // The leader's refusal does not count if this node has committed batches beyond the leader's end.
        let intactEnd = max(own.runs.last?.offsets.upperBound ?? 0, partition.table.segments.last?.base ?? 0)
        if copy.isAuthoritative && copy.progress.end >= min(intactEnd, partition.progress.highWatermark) {
          isRefusedByLeader = true
        }
      } else if gaps.ranges.count + copy.gaps.ranges.count <= KnownGaps.rangesMaximum {
        gaps = gaps.union(copy.gaps.ranges)
      }
    }
  }

  /// Appends batches for as long as they are valid and fit.
  private func append(_ batches: ByteBuffer, before limit: Int64) throws(FileError) {
    var rest = batches
    while next < limit, let header = BatchDetector.header(rest), header.baseOffset >= next,
      let batch = try? RecordBatch(validating: rest.split(min(header.totalBytes, rest.count)))
    {
      if header.baseOffset >= limit { return next = limit }
      guard header.nextOffset <= limit, header.lastOffset - base <= IndexBuilder.relativeOffsetMaximum,
        output.bytes + header.totalBytes <= Int32.max
      else { return }
      try append(batch)
    }
  }

  private func append(_ batch: RecordBatch) throws(FileError) {
    if batch.header.baseOffset > written { isSparse = true }
    try output.append(batch)
    next = batch.header.nextOffset
    written = batch.header.nextOffset
  }

  /// Replaces the damaged file with the new file.
  func install() async throws(LogError) {
    // A segment ends with its last offset, even if the other node's compaction has removed that record.
    let isShort = written < next && !gaps.allow(LogOffset(next), after: LogOffset(written))
    let last = isShort ? try RecordBatch(read: [], before: next) : nil
    try await partition.onPool { [self] () throws(FileError) in
      try directory.removeErasureMark()
      if let last { try append(last) }
      try output.finish(at: partition.shared.time.wall)
      if isSparse { try partition.table.announceCompaction(before: next) }
      if gaps != own.gaps { try gaps.store(in: directory) }
      for path in [directory.index(base), directory.timeIndex(base)] where try directory.files.exists(path) {
        try directory.files.remove(path)
      }
      if own.verdict == .foreign, let file = own.file {
        _ = try directory.setAside(0..<(try file.status().bytes), of: file)
        // After a crash the foreign file must not be left without the entry that exposes it.
        try directory.files.open(directory.log(base), [.write, .truncate]).sync()
      }
      try Fingerprints.withdraw(segment: base, from: directory)
      try directory.files.renameDurably(directory.cleaned(base), to: directory.log(base))
      partition.table.recordRebuilt(base, bytes: output.bytes)
      if partition.table.segment(after: base) != nil {
        try Fingerprints.add(segment: base, isSealed: true, to: directory)
      }
      try IndexFiles.replace(directory, with: output.index)
    }
  }
}
