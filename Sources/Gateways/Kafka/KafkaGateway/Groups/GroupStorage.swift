import Core
import EventLog
import KafkaProtocol
import Observability
import Runtime

/// The topic in which consumer groups and their offsets are stored, in Kafka's format.
struct GroupStorage: Sendable {
  static let topicName = "__consumer_offsets"

  /// The versions that are written. Offsets have the ID of their topic from version 4 on.
  private static let offsetVersion: Int16 = 4
  private static let groupVersion: Int16 = 3
  private static let offsetKeyVersion: Int16 = 1
  private static let groupKeyVersion: Int16 = 2

  let topic: CoordinatorTopic
  private let logger: Logger

  init(_ log: EventLog, logger: Logger) {
    self.logger = logger
    topic = CoordinatorTopic(Self.topicName, in: log)
  }

  var isDamaged: Bool { topic.partitions.contains { $0.damage != nil } }

  /// The partition that stores a group.
  func partition(of group: String) -> Partition {
    topic.partitions[Int(group.javaHashCode & 0x7fff_ffff) % topic.partitions.count]
  }

  // MARK: Writing

  private func append(_ records: [Record], of group: String) async -> Result<AppendReceipt, LogError> {
    do {
      return .success(try await partition(of: group).append(records))
    } catch {
      logger.error("storing consumer group failed", ["group": .string(group), "cause": .error(error)])
      return .failure(error)
    }
  }

  func store(_ generation: GroupMetadataValue, of group: String) async -> KafkaError {
    await store(
      [Record(key: Self.key(of: group), value: generation.encoded(version: Self.groupVersion))], of: group)
  }

  func store(
    _ commits: [GroupCoordinator.Commit], of group: String
  ) async -> Result<AppendReceipt, LogError> {
    await append(Self.records(commits, of: group), of: group)
  }

  /// Stores records of a group.
  func store(_ records: [Record], of group: String) async -> KafkaError {
    switch await append(records, of: group) {
    case .success: return .none
    case .failure(let error): return KafkaError(coordinating: error)
    }
  }

  static func records(_ commits: [GroupCoordinator.Commit], of group: String) -> [Record] {
    commits.map { commit in
      Record(key: key(of: group, commit.partition), value: commit.value.encoded(version: offsetVersion))
    }
  }

  func delete(
    _ partitions: [TopicPartition], of group: String
  ) async -> Result<AppendReceipt, LogError> {
    await append(partitions.map { Record(key: Self.key(of: group, $0), value: nil) }, of: group)
  }

  /// Nil on success.
  func deleteGroup(_ group: String) async -> KafkaError? {
    let record = Record(key: Self.key(of: group), value: nil)
    if case .failure(let error) = await append([record], of: group) { return KafkaError(coordinating: error) }
    return nil
  }

  private static func key(of group: String) -> ByteBuffer {
    GroupMetadataKey { $0.group = group }.encoded(version: groupKeyVersion)
  }

  private static func key(of group: String, _ partition: TopicPartition) -> ByteBuffer {
    let key = OffsetCommitKey {
      $0.group = group
      $0.topic = partition.topic
      $0.partition = partition.partition
    }
    return key.encoded(version: offsetKeyVersion)
  }

  // MARK: Reading

  /// Reads all groups and offsets.
  func restore(
    _ limits: ClassicGroup.Limits, _ consumerLimits: ConsumerGroup.Limits, now: MonotonicInstant, wall: Int64
  ) async throws(LogError) -> GroupCoordinator.State {
    var groups: [String: GroupMetadataValue] = [:]
    var consumerGroups = StoredConsumerGroups()
    var state = GroupCoordinator.State()
    for partition in topic.partitions {
      try await partition.forEachRecord { record, producer in
        do throws(MessageCodingError) {
          if try consumerGroups.apply(record) { return }
          if try state.offsets.apply(record, stagedBy: producer) { return }
          // Unknown records, which Kafka may have written, are ignored.
          guard let key = record.record.key, let key = try GroupMetadataKey(decoding: key) else { return }
          groups[key.group] = try record.record.value.flatMap { value throws(MessageCodingError) in
            try GroupMetadataValue(decoding: value)
          }
        } catch {
          logger.warning(
            "unreadable record of a consumer group ignored",
            [
              "partition": .string(partition.id.description), "offset": .int(Int(record.offset)),
              "cause": .error(error),
            ])
        }
      }
    }
    for (id, stored) in groups {
      let group = ClassicGroup(id: id, stored, limits: limits, now: now)
      state.groups[id] = group
      let since = stored.currentStateTimestamp
      if group.isEmpty { state.emptySince[id] = since < 0 ? wall : since }
    }
    state.consumerGroups = consumerGroups.groups(consumerLimits, now: now)
    for id in state.consumerGroups.keys { state.emptySince[id] = nil }
    for (id, offsets) in state.offsets.groups where state.groups[id] == nil {
      state.groups[id] = ClassicGroup(id: id, limits: limits)
      if state.consumerGroups[id] == nil { state.emptySince[id] = offsets.values.map(\.committedAt).max() }
    }
    return state
  }
}

extension String {
  /// Java's `hashCode`, by which Kafka chooses the partition of a group.
  var javaHashCode: Int32 { utf16.reduce(0) { $0 &* 31 &+ Int32($1) } }
}
