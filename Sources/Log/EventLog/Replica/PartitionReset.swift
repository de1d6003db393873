public import Core
import Disk

/// The file `purged-end`: compaction has removed tombstones or commit markers before this offset. A follower
/// whose copy ends before this offset would never learn of these deletions and commits, so it has to copy the
/// partition again.
enum PurgedEnd {
  static let magic: UInt32 = 0x5650_4531

  /// - Parameter sealedEnd: the highest offset that compaction can have reached, which replaces the content
  ///   of a damaged file.
  static func read(_ directory: SegmentDirectory, sealedEnd: Int64) throws(FileError) -> Int64 {
    switch try ChecksummedOffset.load(directory.purgedEnd, magic: magic, from: directory.files) {
    case .missing: return 0
    case .offset(let offset): return offset
    case .malformed:
      try replace(with: sealedEnd, in: directory)
      return sealedEnd
    }
  }

  static func replace(with offset: Int64, in directory: SegmentDirectory) throws(FileError) {
    try Fingerprints.add(to: directory) { Fingerprints.Entry(kind: .purgedEnd, offset: offset) }
    try directory.files.replace(
      atomically: directory.purgedEnd, with: ChecksummedOffset.encode(offset, magic: magic))
  }
}

/// The decision to empty a follower's partition, so that it can be copied again from the leader's first record.
///
/// The decision is stored in the file `reset` before anything is removed, and recovery completes the reset
/// after a crash.
public struct PartitionReset: Hashable, Sendable {
  /// The offset at which the empty partition begins and ends.
  public let start: Int64
  /// The leader's `purged-end`.
  public let purgedEnd: Int64
  /// The leader's epochs before `start`.
  public let epochs: LeaderEpochCheckpoint

  /// The reset to offset 0, which is always safe because an empty partition is a valid copy of any partition.
  static let empty = PartitionReset(start: 0, purgedEnd: 0, epochs: LeaderEpochCheckpoint())
  private static let bytesMaximum = 64 << 20

  public init(start: Int64, purgedEnd: Int64, epochs: LeaderEpochCheckpoint) {
    self.start = start
    self.purgedEnd = purgedEnd
    self.epochs = epochs
  }

  /// The content of the file: a line with the checksum of the rest, a line for each of the two offsets, and
  /// then the epochs.
  public var text: String {
    let body = "\(start)\n\(purgedEnd)\n\(epochs.text)"
    return TextLines.checksumLine(of: body) + body
  }

  /// Parses the format of `text`; nil for anything else.
  public init?(parsing bytes: ByteBuffer) {
    guard let parts = String(validating: bytes)?.split(separator: "\n", maxSplits: 3), parts.count == 4,
      let start: Int64 = TextLines.number(parts[1]), let purgedEnd: Int64 = TextLines.number(parts[2])
    else { return nil }
    let rest = ByteBuffer(String(parts[3]))
    guard let epochs = try? LeaderEpochCheckpoint.parse(rest.readable) else { return nil }
    self.init(start: start, purgedEnd: purgedEnd, epochs: epochs)
    if ByteBuffer(text) != bytes { return nil }
  }

  func store(in directory: SegmentDirectory) throws(FileError) {
    try directory.files.replace(atomically: directory.reset, with: ByteBuffer(text))
  }

  /// Reads a stored reset; nil if the file is missing. A damaged file counts as `empty`.
  static func read(_ directory: SegmentDirectory) throws(FileError) -> PartitionReset? {
    guard try directory.files.exists(directory.reset) else { return nil }
    return PartitionReset(
      parsing: try directory.files.contents(of: directory.reset, bytesMaximum: bytesMaximum)) ?? .empty
  }

  /// Carries out a stored reset, if there is one. Every step can be repeated.
  static func finish(in directory: SegmentDirectory, epochs: EpochFile?) throws(FileError) {
    guard let reset = try read(directory) else { return }
    let files = directory.files
    let kept = [
      SegmentDirectory.metadataName, SegmentDirectory.topicName, SegmentDirectory.resetName,
      RemoteStart.fileName,
    ]
    for entry in try files.list(directory.path) where entry.kind == .file && !kept.contains(entry.name) {
      try files.remove(directory.path / entry.name)
    }
    let segment = try files.open(directory.log(reset.start), [.write, .create])
    try segment.sync()
    try segment.close()
    try HighWatermark.replace(with: reset.start, in: directory)
    try epochs?.store([directory.partition: reset.epochs])
    if reset.purgedEnd > 0 { try PurgedEnd.replace(with: reset.purgedEnd, in: directory) }
    try PartitionManifest(
      partition: directory.partition.index, firstSegment: reset.start, compactedEnd: reset.start,
      abortedChecksum: AbortedTransactions().checksum(from: reset.start)
    ).store(in: directory)
    try files.removeDurably(directory.reset)
  }
}
