import Core
import EventLog

/// The bounds of a shared partition have two authors. The leader decides where the partition begins, and the partition's writers publish
/// where it ends. An end may arrive late, or not at all.
extension PartitionBounds {
  /// Returns the leader's bounds with the end that a writer has published, unless that end is outdated.
  func extended(to published: PartitionBounds?) -> PartitionBounds {
    guard var later = published, later.topicID == topicID, later.endsAfter(self) else { return self }
    later.first = first
    later.kafkaFirst = kafkaFirst
    later.deletedBefore = deletedBefore
    later.purgedEnd = purgedEnd
    later.isShared = isShared
    later.sparseEnd = max(later.sparseEnd, sparseEnd)
    return later
  }

  /// The offsets in Kafka go on rising when a topic of the log is deleted and created again.
  func endsAfter(_ other: PartitionBounds) -> Bool { kafkaEnd > other.kafkaEnd }

  /// Adds a committed record from beyond `kafkaEnd`, as the export of that record has done on the node that has died since.
  mutating func include(_ record: Record) {
    guard let stamp = RecordStamp(of: record), stamp.topicID == topicID, stamp.offset >= end else { return }
    if let part = stamp.part {
      guard part.number == 0 else { return }
      RecordSplitter.note(parts: Int(part.count), of: record, in: &self)
    }
    end = stamp.offset + 1
    epoch = stamp.epoch
    totals = stamp.totals
    endsInGap = false
    omitted = 0
  }
}
