import Core
import EventLog
import KafkaProtocol
import Runtime

/// Groups whose partitions the coordinator assigns.
extension GroupCoordinator {
  /// The response comes once everything that it says is stored.
  ///
  /// - Parameter matchingTopics: returns the topics that match a pattern and that the member may read.
  func heartbeat(
    _ request: ConsumerGroupHeartbeatRequest, clientID: String, clientHost: String, user: String?,
    matchingTopics: (TopicPattern) throws(CallFailure) -> Set<String>
  ) async throws(CallFailure) -> ConsumerGroupHeartbeatResponse {
    let newID = UUID.random().text()
    let now = time.monotonic
    let (response, storage) = state.withLock {
      (state: inout State) -> (Result<ConsumerGroupHeartbeatResponse, CallFailure>, PendingStorage?) in
      if !(state.groups[request.groupID]?.isEmpty ?? true) {
        let failure = CallFailure(
          .inconsistentGroupProtocol, "the group has members with the classic protocol")
        return (.failure(failure), nil)
      }
      var group =
        state.consumerGroups[request.groupID] ?? ConsumerGroup(id: request.groupID, limits: consumerLimits)
      let bytes = group.byteCount
      let response = Result { () throws(CallFailure) in
        try group.heartbeat(
          request, clientID: clientID, clientHost: clientHost, newID: newID, now: now, topics: topic,
          matchingTopics: matchingTopics)
      }
      // A member that leaves makes the others' targets larger, and must not be refused for that.
      if request.memberEpoch >= 0 && reserve(group.byteCount - bytes, in: group.id, for: user, state) == nil {
        return (
          .failure(CallFailure(.groupMaximumSizeReached, "the node has no more memory for the group")), nil
        )
      }
      return (response, store(&group, for: user, &state))
    }
    if let storage {
      await storage.task.value
      if storage.error.withLock({ $0 }) != .none { throw CallFailure(.coordinatorNotAvailable) }
    }
    return try response.get()
  }

  private func topic(_ name: String) -> PartitionAssignor.Topic? {
    do {
      let topic = try log.topic(TopicName(name))
      return PartitionAssignor.Topic(id: topic.id, partitions: Int32(topic.partitions.count))
    } catch {
      // It may be created later.
      return nil
    }
  }

  /// Removes silent members.
  ///
  /// - Returns: the time of the next call.
  func expire(_ group: ConsumerGroup, now: MonotonicInstant, _ state: inout State) -> MonotonicInstant? {
    guard let deadline = group.nextDeadline, deadline <= now else { return group.nextDeadline }
    var group = group
    group.expire(now: now, topic)
    _ = store(&group, &state)
    return group.nextDeadline
  }

  /// Changes that are being stored.
  private struct PendingStorage {
    let task: Task<Void, Never>
    /// Set when the task has ended.
    let error: LockedValue<KafkaError>
  }

  /// Begins to store the changes of a group; nil without changes. The lock is held, so that the last ones are stored last.
  private func store(_ group: inout ConsumerGroup, for user: String? = nil, _ state: inout State)
    -> PendingStorage?
  {
    let changes = group.takeChanges()
    let hadMembers = state.consumerGroups[group.id] != nil
    state.consumerGroups[group.id] = group.members.isEmpty ? nil : group
    if hadMembers == group.members.isEmpty { noteMembers(of: group.id, &state) }
    recount(group.id, for: user, &state)
    if changes.isEmpty { return nil }
    let records = GroupStorage.records(changes, of: group)
    let error = LockedValue(KafkaError.none)
    let task = loop.spawn { [storage, id = group.id] in
      let result = await storage.store(records, of: id)
      error.withLock { $0 = result }
    }
    return PendingStorage(task: task, error: error)
  }

  /// The error for a member that asks for offsets with an old epoch, and perhaps no longer has the partitions.
  func refusal(_ request: OffsetFetchRequest.Group) -> KafkaError? {
    guard let id = request.memberID, !id.isEmpty, let group = consumerGroup(request.groupID) else {
      return nil
    }
    let error = group.validate(memberID: id, epoch: request.memberEpoch)
    return error == .none ? nil : error
  }

  // MARK: Descriptions

  func consumerGroup(_ id: String) -> ConsumerGroup? { state.withLock { $0.consumerGroups[id] } }

  func consumerGroups() -> [ConsumerGroup] {
    state.withLock { $0.consumerGroups.values.sorted { $0.id < $1.id } }
  }
}
