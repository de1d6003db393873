public import Disk

/// Finishes compactions and deletions of segments that a crash interrupted, by Kafka's file names:
///
/// - A segment to be deleted is first renamed to `….log.deleted`.
/// - A compacted segment is written as `….log.cleaned`, renamed to `….log.swap` once it is complete and
///   synced, and to `….log` once the segments that it replaces are removed.
///
/// Hence `.cleaned` and `.deleted` files are garbage, and a `.swap` file replaces the segments of the offsets
/// that it covers.
public struct InterruptedCompactions {
  let directory: SegmentDirectory

  /// The suffix of an incomplete compacted segment.
  public static let cleanedSuffix = ".cleaned"
  /// The suffix of a complete compacted segment.
  public static let swapSuffix = ".swap"
  /// The suffix of a file that is being deleted.
  public static let deletedSuffix = ".deleted"

  public init(directory: SegmentDirectory) { self.directory = directory }

  /// Installs `.swap` files, and removes `.cleaned` and `.deleted` files.
  public func finish() throws(FileError) {
    let names = try directory.files.list(directory.path).map(\.name)
    for name in names where name.hasSuffix(Self.cleanedSuffix) || name.hasSuffix(Self.deletedSuffix) {
      try directory.files.remove(directory.path / name)
    }
    for name in names {
      if let base = Self.base(ofSwap: name) { try finish(base: base) }
    }
    try removeOrphans()
  }

  /// Removes index files without a segment.
  private func removeOrphans() throws(FileError) {
    let files = try directory.files.list(directory.path).compactMap { entry in
      SegmentFileName.parse(entry.name).map { (entry.name, $0.base, $0.kind) }
    }
    let bases = Set(files.filter { $0.2 == .log }.map(\.1))
    for (name, base, kind) in files where (kind == .index || kind == .timeindex) && !bases.contains(base) {
      try directory.files.remove(directory.path / name)
    }
  }

  /// The base offset in the name of a `.swap` file; nil for other names.
  static func base(ofSwap name: String) -> Int64? {
    guard name.hasSuffix(swapSuffix) else { return nil }
    let parsed = SegmentFileName.parse(String(name.dropLast(swapSuffix.count)))
    return parsed.flatMap { $0.kind == .log ? $0.base : nil }
  }

  /// The offset after the records of a `.swap` file, which replaces all segments up to there.
  func nextOffset(ofSwap base: Int64) throws(FileError) -> Int64 {
    let file = try directory.files.open(directory.swap(base), .read)
    return try SegmentScanner(checksums: false, isContiguous: false).run(file, offset: base) { _, _ in }
      .nextOffset
  }

  /// Installs a `.swap` file in place of the segments that it covers.
  func finish(base: Int64) throws(FileError) {
    let swap = directory.swap(base)
    let nextOffset = try nextOffset(ofSwap: base)
    for entry in try directory.files.list(directory.path) {
      guard let parsed = SegmentFileName.parse(entry.name), parsed.base > base, parsed.base < nextOffset,
        parsed.kind != .snapshot, parsed.kind != .txnindex
      else { continue }
      try directory.files.remove(directory.path / entry.name)
    }
    // Indexes of the old segment are invalid for the new segment.
    for path in [directory.index(base), directory.timeIndex(base)] where try directory.files.exists(path) {
      try directory.files.remove(path)
    }
    try directory.files.syncDirectory(directory.path)
    try directory.files.renameDurably(swap, to: directory.log(base))
  }
}
