import Disk

/// The space in the active segment: which batches fit, and how much is preallocated.
extension PartitionWriter {
  /// Returns the range of batches, starting at `from`, that fit into the active segment. Rolls the segment if
  /// no batch fits.
  func nextRun(
    _ batches: ContiguousArray<RecordBatchHeader>, from: Int
  ) throws(FileError) -> Range<Int> {
    guard let segment else { preconditionFailure("nothing is written to a partition that has stopped") }
    var bytes = segment.bytes
    var end = from
    while end < batches.count, bytes + batches[end].totalBytes <= settings.segmentBytes,
      batches[end].lastOffset - segment.base <= IndexBuilder.relativeOffsetMaximum
    {
      bytes += batches[end].totalBytes
      end += 1
    }
    if end > from { return from..<end }
    if segment.bytes > 0 {
      try roll(to: batches[from].baseOffset)
      return try nextRun(batches, from: from)
    }
    // A batch larger than a segment gets a segment of its own.
    return from..<(from + 1)
  }

  /// The number of bytes to preallocate: the segment's present size up to a limit, plus the rest of the last
  /// block. Small topics stay small, and busy topics rarely change the file's metadata.
  func preallocationBytes(_ segment: SegmentWriter, adding bytes: Int) -> Int {
    if settings.preallocation == .none { return 0 }
    let end = segment.bytes + bytes
    let blocks = (end + min(end, Self.preallocationMaximum)) / Self.blockBytes + 1
    return max(0, min(blocks * Self.blockBytes, settings.segmentBytes) - end)
  }

  /// The next segment is preallocated once the active one is a quarter full.
  static let preallocationDivisor = 4
  /// The average write size from which preallocation stops. Preallocated bytes are written twice, which for
  /// larger writes costs more than the cheaper syncs save.
  static let preallocatedWriteBytesMaximum = 256 << 10
  static let blockBytes = 4096
  private static let preallocationMaximum = 8 << 20
}
