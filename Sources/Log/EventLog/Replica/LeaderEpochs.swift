import Core
import Disk

/// The history of a partition's leaders, by which a follower finds the records that its leader lacks (Kafka's KIP-101).
///
/// An entry is stored before the first batch of its epoch, so entries at or after the end of a partition mean nothing.
extension LeaderEpochCheckpoint {
  /// The epoch of the last record of a partition that ends at `end`; 0 if the partition has no records.
  public func epoch(before end: Int64) -> Int32 { entries.last { $0.startOffset < end }?.epoch ?? 0 }

  /// The first offset with a later epoch than `epoch`, in a partition that ends at `end`; `end` if no later
  /// epoch exists.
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
    // Only a log that was taken out of one cluster and began another has higher epochs.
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

  /// True for the first of the batches that a later leader has replaced. Only an outdated version of a
  /// segment has such a batch.
  func hasTakenBack(_ header: RecordBatchHeader) -> Bool {
    let index = entries.partitionPoint { $0.startOffset < header.baseOffset }
    guard index < entries.count, entries[index].startOffset == header.baseOffset else { return false }
    return header.leaderEpoch < entries[index].epoch
      && header.leaderEpoch >= max(1, epoch(before: header.baseOffset))
  }

  /// Reads the history from the headers of the batches. Where compaction has removed the first batches of an
  /// epoch, the epoch seems to begin later than it did.
  init(scanning segments: some Sequence<SegmentInfo>, in directory: SegmentDirectory) throws(FileError) {
    var found = LeaderEpochCheckpoint()
    for segment in segments {
      let file = try directory.files.open(directory.log(segment.base), .read)
      let scope = SegmentIterator.Scope(base: segment.base, isContiguous: false, records: false)
      var iterator = SegmentIterator(file, fileBytes: try file.status().bytes, scope)
      while let step = try iterator.next() {
        guard case .batch(let batch, _) = step, batch.header.leaderEpoch > found.entries.last?.epoch ?? -1
        else { continue }
        found = found.adding(batch.header.leaderEpoch, at: batch.header.baseOffset)
      }
    }
    self = found
  }
}
