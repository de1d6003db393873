import Core
import Disk

/// Valid batches that follow an invalid batch in the last segment, beyond the known high watermark.
///
/// The file `durable-end` is not synced, so after a power cut these batches may well have been acknowledged.
/// They are never destroyed. A disk may write the sectors of an interrupted write in any order, but the
/// sectors that it has missed still hold zeros. So if no sector holds only zeros, the invalid batch was once
/// complete, and is damaged.
struct SegmentTail {
  private static let sectorBytes = 512

  /// The offset after the last valid batch.
  let end: Int64
  /// The position after the last valid batch.
  let endPosition: Int
  /// True if an interrupted write explains the invalid batch.
  let isTorn: Bool

  /// Scans for valid batches after a position; nil if no valid batch begins there or later.
  init?(after position: Int, in file: File, _ scope: SegmentIterator.Scope) throws(FileError) {
    let fileBytes = try file.status().bytes
    var bytes = SegmentFileReader(file, count: fileBytes)
    if try bytes.firstNonzero(from: position) >= fileBytes { return nil }
    var iterator = SegmentIterator(file, fileBytes: fileBytes, scope)
    var last: (end: Int64, position: Int)? = nil
    var isTorn: Bool = false
    while let step = try iterator.next() {
      if case .batch(_, let start) = step, start > position { last = (iterator.expected, iterator.position) }
      if case .bad(let range, let offset, _) = step, range.lowerBound == position {
        isTorn = try Self.isTorn(range, offset: offset, in: file)
      }
    }
    guard let last else { return nil }
    end = last.end
    endPosition = last.position
    self.isTorn = isTorn
  }

  /// True if a sector of some invalid bytes was never written.
  ///
  /// - Parameter offset: the base offset of the batch that should begin there.
  static func isTorn(_ range: Range<Int>, offset: Int64, in file: File) throws(FileError) -> Bool {
    var bytes = SegmentFileReader(file, count: try file.status().bytes)
    var start = range.lowerBound
    var limit = range.upperBound
    // The bytes that look like the next batch may be a value within this batch.
    if let header = BatchDetector.header(try bytes.window(at: start, minimum: RecordBatchHeader.byteCount)),
      header.baseOffset == offset, try DamagedBatch(at: start, in: &bytes)?.verifiedBytes(in: &bytes) == nil
    {
      if start + header.totalBytes > bytes.count && limit < bytes.count { return true }
      limit = max(limit, min(start + header.totalBytes, bytes.count))
    }
    while start < limit {
      let end = (start / sectorBytes + 1) * sectorBytes
      // A batch begins with the leading zeros of its offset, which must not be mistaken for an unwritten
      // sector.
      if end - start > offset.leadingZeroBitCount / 8, try bytes.firstNonzero(from: start) >= end {
        return true
      }
      start = end
    }
    return false
  }
}

extension SegmentDirectory {
  /// Copies bytes that are about to be removed from a segment to a new file in the directory `aside`, and returns its path.
  func setAside(_ range: Range<Int>, of segment: File) throws(FileError) -> FilePath {
    try files.createDirectories(aside)
    let path = try files.unusedPath(aside / "\(segment.path.name).\(range.lowerBound)")
    let (copy, temporary) = try files.createTemporaryFile(in: self.path, for: Self.asideName)
    try segment.copy(at: range.lowerBound, length: range.count, to: copy, at: 0)
    try copy.sync()
    try copy.close()
    try files.renameDurably(temporary, to: path)
    return path
  }
}

extension FileSystem {
  /// The path itself, or the path with a number if that name is taken.
  func unusedPath(_ path: FilePath) throws(FileError) -> FilePath {
    var candidate = path
    var number = 1
    while try exists(candidate) {
      number += 1
      candidate = path.parent / "\(path.name).\(number)"
    }
    return candidate
  }
}
