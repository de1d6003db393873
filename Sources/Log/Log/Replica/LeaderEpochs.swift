import Core
import Disk

/// The history of a partition's leaders, by which a follower finds the records that its leader lacks (Kafka's KIP-101).
///
/// An entry is stored before the first batch of its epoch, so entries at or after the end of a partition mean nothing.
extension LeaderEpochCheckpoint {
  /// The epoch of the last record of a partition that ends at `end`; 0 if there is none.
  public func epoch(before end: Int64) -> Int32 { entries.last { $0.startOffset < end }?.epoch ?? 0 }

  /// The first offset with a later epoch than `epoch`, in a partition that ends at `end`; that end if there is none.
  public func end(of epoch: Int32, before end: Int64) -> Int64 {
    min(end, entries.first { $0.epoch > epoch }?.startOffset ?? end)
  }

  /// The history of the records before an offset.
  public func prefix(before end: Int64) -> LeaderEpochCheckpoint {
    LeaderEpochCheckpoint(entries: entries.filter { $0.startOffset < end })
  }

  /// The history with a batch of `epoch` at `offset`, which is the end of the partition.
  public func adding(_ epoch: Int32, at offset: Int64) -> LeaderEpochCheckpoint {
    var earlier = prefix(before: offset).entries
    if earlier.last?.epoch == epoch { return LeaderEpochCheckpoint(entries: earlier) }
    // Only a log that was taken out of one cluster and began another has higher ones.
    earlier.removeAll { $0.epoch >= epoch }
    return LeaderEpochCheckpoint(entries: earlier + [Entry(epoch: epoch, startOffset: offset)])
  }

  /// True if epochs and offsets are not negative, and increase from entry to entry.
  public var isOrdered: Bool {
    entries.allSatisfy { $0.epoch >= 0 && $0.startOffset >= 0 }
      && entries.count <= RecordLimits.leaderEpochsMaximum
      && zip(entries, entries.dropFirst()).allSatisfy {
        $0.epoch < $1.epoch && $0.startOffset < $1.startOffset
      }
  }

  /// Above the size of any valid file.
  private static let bytesMaximum = 32 * RecordLimits.leaderEpochsMaximum

  /// Nil if the file is missing or malformed.
  static func read(_ directory: SegmentDirectory) throws(FileError) -> LeaderEpochCheckpoint? {
    let bytes = try FileError.nilIfNotFound { () throws(FileError) in
      try directory.files.contents(of: directory.path / fileName, bytesMaximum: bytesMaximum)
    }
    guard let bytes else { return nil }
    return try? parse(bytes.readable)
  }

  func store(in directory: SegmentDirectory) throws(FileError) {
    try directory.files.replace(atomically: directory.path / Self.fileName, with: ByteBuffer(text))
  }

  /// Reads the history from the headers of the batches. Where compaction has removed the first batches of an epoch, it seems to
  /// begin later than it did.
  init(scanning segments: some Sequence<SegmentInfo>, in directory: SegmentDirectory) throws(FileError) {
    var found = LeaderEpochCheckpoint()
    for segment in segments {
      let file = try directory.files.open(directory.log(segment.base), .read)
      _ = try SegmentScanner(checksums: false, isContiguous: false).run(file, offset: segment.base) {
        header, _ in
        if header.leaderEpoch > found.entries.last?.epoch ?? -1 {
          found = found.adding(header.leaderEpoch, at: header.baseOffset)
        }
      }
    }
    self = found
  }
}
