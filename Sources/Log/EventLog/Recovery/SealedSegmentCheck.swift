import Disk

/// Checks a sealed segment without reading it whole: its index must lead to a batch, and the batches from
/// there must end where the next segment begins. That holds after compaction too, which keeps the last batch.
/// `varve log verify` reads every byte.
struct SealedSegmentCheck {
  let directory: SegmentDirectory
  let segment: SegmentInfo
  /// Gaps that do not count as corruption.
  let acceptedGaps: KnownGaps

  /// Returns the first corruption. An invalid index is rebuilt.
  func run(nextBase: Int64) throws(FileError) -> Corruption? {
    let file = try directory.files.open(directory.log(segment.base), .read)
    if let start = try lastIndexed(in: file),
      let end = try scan(file, from: start.position, offset: start.offset),
      end.remainder == .nothing
    {
      return corruption(at: end, nextBase)
    }
    // The index is missing or invalid, so the whole segment is scanned.
    var builder = IndexBuilder(base: segment.base)
    // The topic may have been compacted under earlier settings, so only the end of the segment counts.
    let end = try SegmentScanner(isContiguous: false).run(file, offset: segment.base) {
      builder.note($0, at: $1)
    }
    if end.remainder != .nothing { return damage(end) }
    if let damage = corruption(at: end, nextBase) { return damage }
    builder.seal()
    try IndexFiles.replace(directory, with: builder)
    return nil
  }

  private func scan(_ file: File, from position: Int, offset: Int64) throws(FileError) -> SegmentScanner.End?
  {
    let end = try SegmentScanner(isContiguous: false, blockBytes: 16 << 10).run(
      file, from: position, offset: offset
    ) { _, _ in }
    return end
  }

  /// Position of the last indexed batch, or the segment's start if the index is empty; nil if the index is
  /// missing or invalid.
  private func lastIndexed(in file: File) throws(FileError) -> (position: Int, offset: Int64)? {
    guard
      let index = try IndexFiles.load(directory, base: segment.base, segmentBytes: segment.bytes)
    else { return nil }
    let reader = SegmentIndexReader(directory: directory, base: segment.base)
    if let latest = index.times.last, try !reader.confirms(latest) { return nil }
    guard let last = index.lookup(.max) else { return (0, segment.base) }
    return try last.confirmed(in: file).map { (Int($0.position), segment.base) }
  }

  private func corruption(at end: SegmentScanner.End, _ nextBase: Int64) -> Corruption? {
    let isComplete = end.nextOffset == nextBase
    if isComplete || acceptedGaps.allow(LogOffset(nextBase), after: LogOffset(end.nextOffset)) { return nil }
    return Corruption(
      partition: directory.partition, segment: directory.log(segment.base), position: end.position,
      expected: "records up to offset \(nextBase), where the next segment begins",
      found: "the end of the file after offset \(end.nextOffset - 1)")
  }

  private func damage(_ end: SegmentScanner.End) -> Corruption {
    Corruption(
      partition: directory.partition, segment: directory.log(segment.base), position: end.position,
      expected: "a batch with offset \(end.nextOffset)", found: end.remainder.description)
  }
}
