import Core
import EventLog
import KafkaProtocol
import Runtime

/// Groups whose partitions the coordinator assigns, as they are stored in `__consumer_offsets`. Targets are not stored: they are
/// computed again from the partitions that members have.
struct StoredConsumerGroups {
  private struct Group {
    var epoch: Int32 = 0
    var members: [String: ConsumerGroupMemberMetadataValue] = [:]
    var assignments: [String: ConsumerGroupCurrentMemberAssignmentValue] = [:]
  }

  private var groups: [String: Group] = [:]

  /// Applies a record. Returns false for one of another kind.
  mutating func apply(_ stored: StoredRecord) throws(MessageCodingError) -> Bool {
    guard let key = stored.record.key else { return false }
    let value = stored.record.value
    if let key = try ConsumerGroupMetadataKey(decoding: key) {
      if let value = try value.flatMap({ value throws(MessageCodingError) in
        try ConsumerGroupMetadataValue(decoding: value)
      }) {
        groups[key.group, default: Group()].epoch = value.epoch
      } else {
        groups[key.group] = nil
      }
    } else if let key = try ConsumerGroupMemberMetadataKey(decoding: key) {
      groups[key.group, default: Group()].members[key.memberID] = try value.flatMap {
        value throws(MessageCodingError) in
        try ConsumerGroupMemberMetadataValue(decoding: value)
      }
    } else if let key = try ConsumerGroupCurrentMemberAssignmentKey(decoding: key) {
      groups[key.group, default: Group()].assignments[key.memberID] = try value.flatMap {
        value throws(MessageCodingError) in
        try ConsumerGroupCurrentMemberAssignmentValue(decoding: value)
      }
    } else {
      return false
    }
    return true
  }

  func groups(_ limits: ConsumerGroup.Limits, now: MonotonicInstant) -> [String: ConsumerGroup] {
    var result: [String: ConsumerGroup] = [:]
    for (id, group) in groups where !group.members.isEmpty {
      let members = group.members.map { member, metadata in
        ConsumerGroup.Member(
          member, metadata, group.assignments[member] ?? ConsumerGroupCurrentMemberAssignmentValue(),
          sessionEnd: now.advanced(by: limits.sessionTimeout), now: now)
      }
      result[id] = ConsumerGroup(id: id, epoch: group.epoch, members, limits: limits)
    }
    return result
  }
}

extension ConsumerGroup.Member {
  fileprivate init(
    _ id: String, _ metadata: ConsumerGroupMemberMetadataValue,
    _ assignment: ConsumerGroupCurrentMemberAssignmentValue, sessionEnd: MonotonicInstant,
    now: MonotonicInstant
  ) {
    self.init(id: id, instanceID: metadata.instanceID, sessionEnd: sessionEnd)
    rackID = metadata.rackID
    clientID = metadata.clientID
    clientHost = metadata.clientHost
    topics = Set(metadata.subscribedTopicNames)
    do {
      pattern = try metadata.subscribedTopicRegex.map { text throws(CallFailure) in try TopicPattern(text) }
    } catch {
      // Kafka may have accepted it. The member sends it again when it joins the next time.
      pattern = nil
    }
    assignor = metadata.serverAssignor.flatMap { PartitionAssignor(rawValue: $0) }
    rebalanceTimeout = .milliseconds(Int64(max(0, metadata.rebalanceTimeoutMs)))
    epoch = assignment.memberEpoch
    previousEpoch = assignment.previousMemberEpoch
    assigned = PartitionSets(assignment.assignedPartitions.map { ($0.topicID, $0.partitions) })
    revoking = PartitionSets(assignment.partitionsPendingRevocation.map { ($0.topicID, $0.partitions) })
    if !revoking.isEmpty { revocationEnd = now.advanced(by: rebalanceTimeout) }
  }
}

extension GroupStorage {
  /// The records for changes of a group. A group without members is deleted.
  static func records(_ changes: ConsumerGroup.Changes, of group: ConsumerGroup) -> [Record] {
    var records: [Record] = []
    if changes.hasNewEpoch {
      let key = ConsumerGroupMetadataKey { $0.group = group.id }.encoded(version: 3)
      let value = ConsumerGroupMetadataValue { $0.epoch = group.epoch }.encoded(version: 0)
      records.append(Record(key: key, value: group.members.isEmpty ? nil : value))
    }
    for id in changes.members.union(changes.removed).sorted() {
      let member = group.members[id]
      let metadataKey = ConsumerGroupMemberMetadataKey {
        $0.group = group.id
        $0.memberID = id
      }
      let assignmentKey = ConsumerGroupCurrentMemberAssignmentKey {
        $0.group = group.id
        $0.memberID = id
      }
      records.append(
        Record(key: metadataKey.encoded(version: 5), value: member?.metadata.encoded(version: 0)))
      records.append(
        Record(key: assignmentKey.encoded(version: 8), value: member?.assignment.encoded(version: 0)))
    }
    return records
  }
}

extension ConsumerGroup.Member {
  fileprivate var metadata: ConsumerGroupMemberMetadataValue {
    ConsumerGroupMemberMetadataValue {
      $0.instanceID = instanceID
      $0.rackID = rackID
      $0.clientID = clientID
      $0.clientHost = clientHost
      $0.subscribedTopicNames = topics.sorted()
      $0.subscribedTopicRegex = pattern?.text
      $0.rebalanceTimeoutMs = Int32(clamping: rebalanceTimeout.wholeNanoseconds / 1_000_000)
      $0.serverAssignor = assignor?.rawValue
    }
  }

  fileprivate var assignment: ConsumerGroupCurrentMemberAssignmentValue {
    ConsumerGroupCurrentMemberAssignmentValue {
      $0.memberEpoch = epoch
      $0.previousMemberEpoch = previousEpoch
      // Kafka's numbers for stable members and for those that have to give up partitions.
      $0.state = revoking.isEmpty ? 0 : 1
      $0.assignedPartitions = assigned.sorted.map { topic, partitions in
        .init {
          $0.topicID = topic
          $0.partitions = partitions
        }
      }
      $0.partitionsPendingRevocation = revoking.sorted.map { topic, partitions in
        .init {
          $0.topicID = topic
          $0.partitions = partitions
        }
      }
    }
  }
}
