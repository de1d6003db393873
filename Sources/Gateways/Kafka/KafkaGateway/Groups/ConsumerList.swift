import Core
public import EventLog
import KafkaProtocol
import Runtime

/// The position of a consumer of the log, or of one of Kafka's consumer groups, in one partition.
public struct ConsumerState: Hashable, Sendable {
  /// The `kind` of Kafka's groups. The others are those of `ConsumerKind`.
  public static let groupKind = "group"

  public let name: String
  public let kind: String
  /// Nil for a group that has members, but no committed offset.
  public private(set) var partition: PartitionID?
  /// The offset of the first record that is not processed.
  public private(set) var position: Int64?
  /// The durable records from the position on; nil if the partition cannot be read.
  public private(set) var lag: Int?
  /// In milliseconds since 1970.
  public private(set) var committedAt: Int64?
  /// The state of a group as Kafka's tools name it. Only a running broker knows it, and the number of members.
  public fileprivate(set) var state: String?
  public fileprivate(set) var members: Int?

  public init(_ stored: ConsumerPosition, lag: Int?) {
    name = stored.name.text
    kind = stored.kind.rawValue
    partition = stored.partition
    position = stored.position.value
    self.lag = lag
    committedAt = stored.committedAt
  }

  fileprivate init(group: String) {
    name = group
    kind = Self.groupKind
  }

  fileprivate init(group: String, in partition: PartitionID, _ commit: CommittedOffsets.Entry, lag: Int?) {
    self.init(group: group)
    self.partition = partition
    position = commit.offset
    self.lag = lag
    committedAt = commit.committedAt
  }
}

/// One list for operators: the log's consumers, followed by Kafka's consumer groups.
public enum ConsumerList {
  private typealias Membership = (state: String, members: Int)

  /// The consumers of an open log.
  ///
  /// - Parameter broker: nil if the Kafka port is off. The groups' offsets are then read from their topic, as on a follower.
  public static func read(_ log: EventLog, broker: KafkaBroker?) async throws -> [ConsumerState] {
    if let broker, broker.hasCoordinators {
      if let failure = broker.groups.failure { throw failure }
      return inMemory(log, broker: broker)
    }
    var offsets = CommittedOffsets()
    if let topic = log.unsortedTopics.first(where: { $0.name.text == GroupStorage.topicName }) {
      for partition in topic.partitions {
        var subscription = try await partition.subscribe(from: .beginning, options: readerOptions)
        while let batch = try await subscription.nextIfAny() { try offsets.replay(batch) }
      }
    }
    return list(log, offsets, [:])
  }

  /// The committed offset of each group in a partition. A group whose members read the topic, and have committed nothing, is at 0.
  public static func groupOffsets(in partition: PartitionID, of log: EventLog, broker: KafkaBroker?)
    async throws
    -> [String: Int64]
  {
    var offsets: [String: Int64] = [:]
    for state in try await read(log, broker: broker) where state.kind == ConsumerState.groupKind {
      if state.partition == partition {
        offsets[state.name] = state.position
      } else if broker?.groups.subscribedTopics(of: state.name)?.contains(partition.topic.text) == true {
        offsets[state.name] = offsets[state.name] ?? 0
      }
    }
    return offsets
  }

  /// The consumers of an open log, and the groups if this node coordinates them. It reads no records.
  public static func inMemory(_ log: EventLog, broker: KafkaBroker?) -> [ConsumerState] {
    var offsets = CommittedOffsets()
    var groups = [String: Membership]()
    broker?.groups.state.withLock { state in
      offsets = state.offsets
      groups = state.groups.mapValues { ($0.state.rawValue, $0.members.count) }
      for (id, group) in state.consumerGroups { groups[id] = (group.stateName, group.members.count) }
    }
    return list(log, offsets, groups)
  }

  private static func list(_ log: EventLog, _ offsets: CommittedOffsets, _ groups: [String: Membership])
    -> [ConsumerState]
  {
    let topics = log.unsortedTopics.map { TopicDescription(name: $0.name, id: $0.id, settings: $0.settings) }
    return list(log.consumers, offsets, groups, topics, log.timelines) { id, _ in
      try log.partition(id).extent()
    }
  }

  /// The consumers of a log that another process may have open. It blocks.
  public static func read(_ directory: LogDirectory) throws -> [ConsumerState] {
    var offsets = CommittedOffsets()
    let topics = try directory.topics()
    if let topic = topics.first(where: { $0.name.text == GroupStorage.topicName }) {
      for id in topic.partitions {
        var reader = try directory.partition(id, of: topic).reader(from: .beginning, options: readerOptions)
        while let batch = try reader.next() { try offsets.replay(batch) }
      }
    }
    return list(try directory.consumers(), offsets, [:], topics, try directory.timelines()) { id, topic in
      try directory.partition(id, of: topic ?? directory.topic(id.topic)).extent()
    }
  }

  private static var readerOptions: BatchReader.Options {
    var options = BatchReader.Options()
    options.controlBatches = true
    return options
  }

  private static func list(
    _ consumers: [ConsumerPosition], _ offsets: CommittedOffsets, _ groups: [String: Membership],
    _ descriptions: [TopicDescription], _ timelines: [TopicName: TopicTimeline],
    extent: (PartitionID, TopicDescription?) throws -> OffsetRange
  ) -> [ConsumerState] {
    let topics = Dictionary(uniqueKeysWithValues: descriptions.map { ($0.name.text, $0) })
    func lag(of position: Int64, in partition: PartitionID) -> Int? {
      // One partition that cannot be read must not hide the consumers of all others.
      guard let extent = try? extent(partition, topics[partition.topic.text]) else { return nil }
      // Clients may commit any offset.
      return Int(extent.end.value - min(max(position, extent.first.value), extent.end.value))
    }
    var list = consumers.map { ConsumerState($0, lag: lag(of: $0.position.value, in: $0.partition)) }
    for group in Set(offsets.groups.keys).union(groups.keys).sorted() {
      var commits: [(partition: PartitionID, commit: CommittedOffsets.Entry)] = []
      for (key, commit) in offsets.groups[group] ?? [:] where key.partition >= 0 {
        // As for clients, the offsets of a deleted topic are gone, even if there is a new one of the same name.
        guard let topic = topics[key.topic], commit.topicID ?? topic.id == topic.id else { continue }
        commits.append(
          (
            PartitionID(topic.name, Int(key.partition)),
            commit.resumed(in: key.partition, on: timelines[topic.name])
          ))
      }
      var states = commits.sorted { $0.partition < $1.partition }.map { partition, commit in
        ConsumerState(group: group, in: partition, commit, lag: lag(of: commit.offset, in: partition))
      }
      if states.isEmpty && groups[group]?.members ?? 0 > 0 { states = [ConsumerState(group: group)] }
      for var state in states {
        state.state = groups[group]?.state
        state.members = groups[group]?.members
        list.append(state)
      }
    }
    return list
  }
}

/// A client in a consumer group.
public struct GroupMember: Codable, Sendable {
  public let id: String
  public let client: String
  public let address: String
}

/// The reason why an operator's change of a consumer group was refused.
public enum GroupRefusal: Error {
  case hasMembers
  /// The coordinator has not loaded the groups, or could not store the change.
  case unavailable(String)
}

/// An operator's access to consumer groups, under the rules that Kafka's admin clients are subject to.
extension KafkaBroker {
  public func members(ofGroup id: String) -> [GroupMember] {
    let (classic, consumer) = groups.state.withLock { ($0.groups[id], $0.consumerGroups[id]) }
    let members =
      consumer?.members.map { GroupMember(id: $0, client: $1.clientID, address: $1.clientHost) }
      ?? classic?.members.map { GroupMember(id: $0, client: $1.clientID, address: $1.clientHost) }
    return (members ?? []).sorted { $0.id < $1.id }
  }

  public func setOffsets(_ offsets: [PartitionID: Int64], ofGroup id: String) async throws {
    let commits = try offsets.map { partition, offset in
      var value = OffsetCommitValue()
      value.offset = offset
      value.leaderEpoch = -1
      value.commitTimestamp = time.wall.milliseconds
      let topic = try log.topic(partition.topic)
      value.topicID = topic.id
      value.timeline = Int64(topic.timeline.id.value)
      return GroupCoordinator.Commit(
        partition: TopicPartition(topic: partition.topic.text, partition: Int32(partition.index)),
        value: value)
    }
    try await changeEmptyGroup(id) {
      await groups.commit(commits, of: id, user: authenticator.access.owners.owner(of: .group(id)))
    }
  }

  public func deleteGroup(_ id: String) async throws {
    try await changeEmptyGroup(id) { await groups.delete(id) }
  }

  private func changeEmptyGroup(_ id: String, _ change: () async -> KafkaError) async throws {
    guard hasCoordinators else { throw GroupRefusal.unavailable("the groups are still being loaded") }
    if let failure = groups.failure { throw failure }
    guard members(ofGroup: id).isEmpty else { throw GroupRefusal.hasMembers }
    let error = await change()
    if error == .nonEmptyGroup { throw GroupRefusal.hasMembers }
    if error != .none { throw GroupRefusal.unavailable("\(error)") }
  }
}

extension CommittedOffsets {
  /// Applies a batch of `__consumer_offsets`. The offsets of a transaction take effect with its end marker.
  fileprivate mutating func replay(_ batch: RecordBatch) throws {
    let header = batch.header
    for stored in try batch.records() {
      if header.attributes.isControl {
        guard let key = stored.record.key, let value = stored.record.value else { continue }
        let kind = try ControlRecord(parsing: key.readable, value: value.readable).kind
        if case .other = kind { continue }
        _ = endTransaction(header.producerID, committing: kind == .commit)
      } else {
        // The coordinator ignores an unreadable record too, and warns of it when it starts.
        _ = try? apply(stored, stagedBy: header.attributes.isTransactional ? header.producerID : nil)
      }
    }
  }
}
