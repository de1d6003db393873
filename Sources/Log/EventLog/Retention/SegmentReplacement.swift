import Disk

/// Replaces adjacent sealed segments by their compacted segment, with the file names that
/// `InterruptedCompactions` finishes after a crash.
///
/// The replacement takes effect when the `.swap` name is durable; the old segments are obsolete from then on.
/// Every step can be repeated after a failure: names that a failed sync may have lost are renamed again,
/// because the kernel would not write them otherwise.
struct SegmentReplacement {
  /// The offsets from the base of the first replaced segment to the base of the segment that follows the
  /// replaced segments.
  let range: Range<Int64>
  /// Base offsets of the segments after the first.
  let others: [Int64]
  /// Size of the new segment.
  let bytes: Int
  let index: IndexBuilder
  /// The offset after the last tombstone or commit marker that the new segment lacks; 0 if that does not matter.
  var purgedEnd: Int64 = 0
  private var stage = Stage.cleaned

  private enum Stage {
    /// The `.cleaned` file is complete and durable; its name does not matter.
    case cleaned
    /// The `.swap` name is durable.
    case swap
    /// Readers use the new segment, and the old segments may be removed.
    case published
    /// The old segments are durably removed.
    case removed
    /// The `.log` name is durable.
    case installed
  }

  init(range: Range<Int64>, others: [Int64], bytes: Int, index: IndexBuilder) {
    self.range = range
    self.others = others
    self.bytes = bytes
    self.index = index
  }

  /// Runs all steps that are not done yet.
  mutating func run(_ table: SegmentTable) throws(FileError) {
    let directory = table.directory
    if stage == .cleaned {
      if purgedEnd > table.progress.purgedEnd { try PurgedEnd.replace(with: purgedEnd, in: directory) }
      try Fingerprints.withdraw(segment: range.lowerBound, from: directory)
      try commit(directory)
      stage = .swap
    }
    if stage == .swap {
      // The old index is invalid for the new segment.
      try removeIndexes(of: range.lowerBound, directory)
      table.recordCompacted(range, bytes: bytes, purgedEnd: purgedEnd)
      stage = .published
    }
    if stage == .published {
      for base in others { try remove(base, directory) }
      try directory.files.syncDirectory(directory.path)
      stage = .removed
    }
    if stage == .removed {
      try install(table)
      stage = .installed
    }
    try Fingerprints.add(segment: range.lowerBound, isSealed: true, to: directory)
    try IndexFiles.replace(directory, with: index)
  }

  private func commit(_ directory: SegmentDirectory) throws(FileError) {
    let cleaned = directory.cleaned(range.lowerBound)
    let swap = directory.swap(range.lowerBound)
    if try !directory.files.exists(cleaned) { try directory.files.rename(swap, to: cleaned) }
    try directory.files.renameDurably(cleaned, to: swap)
  }

  private func remove(_ base: Int64, _ directory: SegmentDirectory) throws(FileError) {
    let log = directory.log(base)
    if try !directory.files.exists(log) {
      try directory.files.link(directory.swap(range.lowerBound), to: log)
    }
    try directory.files.remove(log)
    try removeIndexes(of: base, directory)
  }

  private func removeIndexes(of base: Int64, _ directory: SegmentDirectory) throws(FileError) {
    for path in [directory.index(base), directory.timeIndex(base)] where try directory.files.exists(path) {
      try directory.files.remove(path)
    }
  }

  private func install(_ table: SegmentTable) throws(FileError) {
    let directory = table.directory
    let swap = directory.swap(range.lowerBound)
    let log = directory.log(range.lowerBound)
    if try !directory.files.exists(swap) { try directory.files.rename(log, to: swap) }
    try directory.files.rename(swap, to: log)
    table.recordInstalled(range.lowerBound)
    try directory.files.syncDirectory(directory.path)
  }
}

/// Deletes the oldest segment without leaving a gap after a crash: its `.log` file is renamed durably before
/// anything else is deleted. Every step can be repeated after a failure. Readers with an open file continue.
struct SegmentDeletion: Hashable {
  let base: Int64

  /// Runs all steps that are not done yet.
  func run(_ directory: SegmentDirectory) throws(FileError) {
    let files = directory.files
    let log = directory.log(base)
    let deleted = directory.deleted(base)
    if try !files.exists(log) {
      guard try files.exists(deleted) else { return }
      // The sync after the renaming failed, and the kernel may not write the new name again. Renaming the
      // file once more forces that write.
      try files.rename(deleted, to: log)
    }
    try files.rename(log, to: deleted)
    try files.syncDirectory(directory.path)
    for path in [directory.index(base), directory.timeIndex(base), directory.transactionIndex(base)]
    where try files.exists(path) {
      try files.remove(path)
    }
    try files.remove(deleted)
  }
}
