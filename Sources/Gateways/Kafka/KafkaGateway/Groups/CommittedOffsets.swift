import Core
import EventLog
import KafkaProtocol

/// A partition as Kafka's clients name it. It need not exist.
struct TopicPartition: Hashable, Sendable {
  let topic: String
  let partition: Int32
}

/// The offsets that consumer groups have committed, as they are stored in `__consumer_offsets`.
struct CommittedOffsets: Sendable {
  struct Entry: Sendable {
    private(set) var offset: Int64
    private(set) var leaderEpoch: Int32
    /// Nil in a record that Kafka has written.
    private let timeline: TopicTimeline.ID?
    let metadata: String
    /// Nil if the record lacks it, which Kafka's format allows.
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
      timeline = TopicTimeline.ID(value: value.timeline ?? 0)
      self.position = position
    }

    /// The commit as it applies to the present timeline. A group that has read lost records would skip the records in their place.
    func resumed(in partition: Int32, on present: TopicTimeline?) -> Entry {
      guard let timeline, let start = present?.resumption(of: offset, in: Int(partition), from: timeline),
        start < offset
      else { return self }
      var entry = self
      entry.offset = start
      entry.leaderEpoch = -1
      return entry
    }
  }

  private(set) var groups: [String: [TopicPartition: Entry]] = [:]
  /// Offsets of open transactions, by their groups and producers.
  private var staged: [String: [Int64: [TopicPartition: Entry]]] = [:]
  /// The groups in which a producer has staged offsets.
  private var stagedGroups: [Int64: Set<String>] = [:]
  private var byteCounts: [String: Int] = [:]

  /// Holds an offset back until its transaction ends.
  mutating func stage(_ entry: Entry, of group: String, _ partition: TopicPartition, producerID: Int64) {
    if let known = staged[group]?[producerID]?[partition], known.position > entry.position { return }
    let former = staged[group, default: [:]][producerID, default: [:]].updateValue(entry, forKey: partition)
    stagedGroups[producerID, default: []].insert(group)
    count(entry, replacing: former, of: group, partition)
  }

  /// - Returns: the groups of the transaction.
  mutating func endTransaction(_ producerID: Int64, committing: Bool) -> Set<String> {
    let changed = stagedGroups.removeValue(forKey: producerID) ?? []
    for group in changed {
      for (partition, entry) in staged[group]?.removeValue(forKey: producerID) ?? [:] {
        count(nil, replacing: entry, of: group, partition)
        if committing { set(entry, of: group, partition) }
      }
      if staged[group]?.isEmpty ?? false { staged[group] = nil }
    }
    return changed
  }

  /// The partitions of a group whose offsets an open transaction may change.
  func unstable(_ group: String) -> Set<TopicPartition> { Set((staged[group] ?? [:]).values.flatMap(\.keys)) }

  mutating func set(_ entry: Entry, of group: String, _ partition: TopicPartition) {
    if let known = groups[group]?[partition], known.position > entry.position { return }
    let former = groups[group, default: [:]].updateValue(entry, forKey: partition)
    count(entry, replacing: former, of: group, partition)
  }

  /// - Parameter position: the offset of the record that deletes the commit.
  mutating func remove(_ partition: TopicPartition, of group: String, position: Int64) {
    guard let known = groups[group]?[partition], known.position <= position else { return }
    groups[group]?[partition] = nil
    if groups[group]?.isEmpty ?? false { groups[group] = nil }
    count(nil, replacing: known, of: group, partition)
  }

  /// Applies a record of `__consumer_offsets`; false if it is not about an offset.
  ///
  /// - Parameter producerID: whose open transaction has the record, if any.
  mutating func apply(_ stored: StoredRecord, stagedBy producerID: Int64?) throws(MessageCodingError) -> Bool
  {
    guard let key = stored.record.key, let key = try OffsetCommitKey(decoding: key) else { return false }
    let partition = TopicPartition(topic: key.topic, partition: key.partition)
    guard let value = stored.record.value, let value = try OffsetCommitValue(decoding: value) else {
      remove(partition, of: key.group, position: stored.offset)
      return true
    }
    let entry = Entry(value, position: stored.offset)
    if let producerID {
      stage(entry, of: key.group, partition, producerID: producerID)
    } else {
      set(entry, of: key.group, partition)
    }
    return true
  }

  // MARK: Memory

  /// The memory of a group's offsets, with those of open transactions.
  func bytes(of group: String) -> Int { byteCounts[group] ?? 0 }

  /// The memory that commits need beyond the offsets that they replace.
  func growth(by commits: [GroupCoordinator.Commit], of group: String, stagedBy producerID: Int64?) -> Int {
    let known = producerID.map { staged[group]?[$0] ?? [:] } ?? groups[group] ?? [:]
    return commits.reduce(0) { sum, commit in
      sum + Self.bytes(commit.partition, commit.value.metadata)
        - Self.bytes(commit.partition, known[commit.partition]?.metadata)
    }
  }

  private mutating func count(
    _ entry: Entry?, replacing former: Entry?, of group: String, _ partition: TopicPartition
  ) {
    let change = Self.bytes(partition, entry?.metadata) - Self.bytes(partition, former?.metadata)
    if change == 0 { return }
    let sum = bytes(of: group) + change
    byteCounts[group] = sum == 0 ? nil : sum
  }

  /// - Parameter metadata: nil if there is no offset.
  private static func bytes(_ partition: TopicPartition, _ metadata: String?) -> Int {
    metadata.map { 192 + partition.topic.utf8.count + $0.utf8.count } ?? 0
  }
}
