import Core
import KafkaProtocol
import Log

/// A partition as Kafka's clients name it. It need not exist.
struct TopicPartition: Hashable, Sendable {
  let topic: String
  let partition: Int32
}

/// The offsets that consumer groups have committed, as they are stored in `__consumer_offsets`.
struct CommittedOffsets: Sendable {
  struct Entry: Sendable {
    let offset: Int64
    let leaderEpoch: Int32
    let metadata: String
    /// Nil for offsets that an earlier version has stored.
    let topicID: UUID?
    /// In milliseconds since 1970.
    let committedAt: Int64
    /// The offset of the commit's record. Of two commits, the one stored later holds.
    let position: Int64

    init(_ value: OffsetCommitValue, position: Int64) {
      offset = value.offset
      leaderEpoch = value.leaderEpoch
      metadata = value.metadata
      topicID = value.topicID
      committedAt = value.commitTimestamp
      self.position = position
    }
  }

  private(set) var groups: [String: [TopicPartition: Entry]] = [:]

  /// Offsets of open transactions, by their producers.
  private var staged: [Int64: [(group: String, partition: TopicPartition, entry: Entry)]] = [:]

  /// Holds an offset back until its transaction ends.
  mutating func stage(_ entry: Entry, of group: String, _ partition: TopicPartition, producerID: Int64) {
    staged[producerID, default: []].append((group, partition, entry))
  }

  mutating func endTransaction(_ producerID: Int64, committing: Bool) {
    for (group, partition, entry) in staged.removeValue(forKey: producerID) ?? [] where committing {
      set(entry, of: group, partition)
    }
  }

  /// The partitions of a group whose offsets an open transaction may change.
  func unstable(_ group: String) -> Set<TopicPartition> {
    Set(staged.values.joined().filter { $0.group == group }.map(\.partition))
  }

  mutating func set(_ entry: Entry, of group: String, _ partition: TopicPartition) {
    if let known = groups[group]?[partition], known.position > entry.position { return }
    groups[group, default: [:]][partition] = entry
  }

  /// - Parameter position: the offset of the record that deletes the commit.
  mutating func remove(_ partition: TopicPartition, of group: String, position: Int64) {
    if let known = groups[group]?[partition], known.position > position { return }
    groups[group]?[partition] = nil
    if groups[group]?.isEmpty ?? false { groups[group] = nil }
  }
}
