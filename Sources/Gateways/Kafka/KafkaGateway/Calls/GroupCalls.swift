import Core
import EventLog
import KafkaProtocol
import Runtime

/// The calls of consumer groups.
extension KafkaBroker {
  func findCoordinator(
    _ request: FindCoordinatorRequest, _ context: CallContext
  ) async -> FindCoordinatorResponse {
    let leader = await confirmedBrokers(context).leader
    let keys = context.version >= 4 ? request.coordinatorKeys : [request.key]
    let isGroup = request.keyType == 0
    let coordinators = keys.map { key in
      FindCoordinatorResponse.Coordinator {
        $0.key = key
        if isGroup && key.isEmpty {
          $0.errorCode = .invalidGroupID
          $0.errorMessage = "the group id is empty"
          return
        }
        if (isGroup ? groups.failure : transactions.failure) != nil {
          $0.errorCode = .coordinatorNotAvailable
          $0.errorMessage = "the coordinator's topic is damaged: see the health of the node"
          return
        }
        guard let leader else {
          $0.errorCode = .coordinatorNotAvailable
          $0.errorMessage = "the cluster has no leader"
          return
        }
        $0.nodeID = leader.id
        $0.host = leader.address.host
        $0.port = Int32(leader.address.port)
      }
    }
    return FindCoordinatorResponse {
      $0.coordinators = coordinators
      guard let first = coordinators.first else { return }
      $0.errorCode = first.errorCode
      $0.errorMessage = first.errorMessage
      $0.nodeID = first.nodeID
      $0.host = first.host
      $0.port = first.port
    }
  }

  // MARK: Members

  func joinGroup(_ request: JoinGroupRequest, _ context: CallContext) async -> JoinGroupResponse {
    let error = refusal(request.groupID, members: [request.groupInstanceID], context)
    let refused = JoinGroupResponse {
      $0.errorCode = error ?? .notCoordinator
      $0.generationID = -1
      $0.memberID = request.memberID
    }
    if error != nil { return refused }
    await context.rights.claim(.group(request.groupID))
    let session = Duration.milliseconds(Int64(request.sessionTimeoutMs))
    let join = ClassicGroup.JoinRequest(
      memberID: request.memberID, instanceID: request.groupInstanceID, clientID: context.session.clientID,
      clientHost: context.session.host, sessionTimeout: session,
      rebalanceTimeout: context.version >= 1
        ? .milliseconds(Int64(max(0, request.rebalanceTimeoutMs))) : session,
      protocolType: request.protocolType, protocols: request.supportedProtocols,
      requiresMemberID: context.version >= 4, canSkipAssignment: context.version >= 9)
    var ticket: ClassicGroup.Ticket?
    let response = await context.session.result { complete in
      ticket = groups.join(join, group: request.groupID, user: context.rights.account, complete)
    }
    if response == nil, let ticket { groups.abandon(ticket, group: request.groupID) }
    return response ?? refused
  }

  func syncGroup(_ request: SyncGroupRequest, _ context: CallContext) async -> SyncGroupResponse {
    if let error = refusal(request.groupID, context) { return SyncGroupResponse { $0.errorCode = error } }
    var ticket: ClassicGroup.Ticket?
    let response = await context.session.result { complete in
      ticket = groups.sync(request, user: context.rights.account, complete)
    }
    if response == nil, let ticket { groups.abandon(ticket, group: request.groupID) }
    return response ?? SyncGroupResponse { $0.errorCode = .notCoordinator }
  }

  func heartbeat(_ request: HeartbeatRequest, _ context: CallContext) async -> HeartbeatResponse {
    let error = refusal(request.groupID, context) ?? groups.heartbeat(request)
    // The members of a group on an idle topic may commit nothing for weeks, and it must stay theirs.
    if error == .none { await context.rights.claim(.group(request.groupID)) }
    return HeartbeatResponse { $0.errorCode = error }
  }

  func leaveGroup(_ request: LeaveGroupRequest, _ context: CallContext) -> LeaveGroupResponse {
    if let error = refusal(request.groupID, members: request.members.map(\.groupInstanceID), context) {
      return LeaveGroupResponse { $0.errorCode = error }
    }
    if context.version < 3 {
      let errors = groups.leave(request.groupID, [.init { $0.memberID = request.memberID }])
      return LeaveGroupResponse { $0.errorCode = errors[0] }
    }
    return LeaveGroupResponse {
      $0.members = zip(request.members, groups.leave(request.groupID, request.members)).map { member, error in
        LeaveGroupResponse.Member {
          $0.memberID = member.memberID
          $0.groupInstanceID = member.groupInstanceID
          $0.errorCode = error
        }
      }
    }
  }

  // MARK: Offsets

  func commitOffsets(_ request: OffsetCommitRequest, _ context: CallContext) async -> OffsetCommitResponse {
    let error =
      refusal(request.groupID, context)
      ?? groups.validateCommit(
        request.groupID, memberID: request.memberID, instanceID: request.groupInstanceID,
        generation: request.generationID, request.topics.partitions)
    let outcome = await commit(request.topics, of: request.groupID, unless: error, context) { commits in
      await groups.commit(commits, of: request.groupID, user: context.rights.account)
    }
    return OffsetCommitResponse {
      $0.topics = request.topics.map { topic in
        OffsetCommitResponse.Topic {
          $0.name = topic.name
          $0.partitions = topic.partitions.map { partition in
            OffsetCommitResponse.Topic.Partition {
              $0.partition = partition.partition
              $0.errorCode = outcome.error(of: partition.partition, in: topic.name)
            }
          }
        }
      }
    }
  }

  func fetchOffsets(_ request: OffsetFetchRequest, _ context: CallContext) async -> OffsetFetchResponse {
    // With the offsets of a leader that was replaced, a consumer would process records again.
    let deposed: KafkaError? = await confirmsLeadership() ? nil : .notCoordinator
    if context.version >= 8 {
      var limit = GroupResponseLimit()
      return OffsetFetchResponse {
        $0.groups = request.groups.map { group in
          let requested = group.topics.map { $0.map { ($0.name, $0.partitionIndexes) } }
          return OffsetFetchResponse.Group {
            $0.groupID = group.groupID
            if let error = deposed ?? refusal(group.groupID, context) {
              $0.errorCode = error
            } else if let error = groups.refusal(group)
              ?? limit.add(bytes: groups.offsetBytes(of: group.groupID))
            {
              $0.errorCode = error
            } else {
              $0.topics = offsets(of: group.groupID, requested, isStable: request.requireStable, context)
            }
          }
        }
      }
    }
    return OffsetFetchResponse {
      if let error = deposed ?? refusal(request.groupID, context) {
        $0.errorCode = error
        // Version 1 has no error for the whole group, and clients take a missing partition for one without an offset.
        if context.version >= 2 { return }
        $0.topics = (request.topics ?? []).map { topic in
          OffsetFetchResponse.Topic {
            $0.name = topic.name
            $0.partitions = topic.partitionIndexes.map { index in
              OffsetFetchResponse.Topic.Partition {
                $0.partition = index
                $0.errorCode = error
              }
            }
          }
        }
        return
      }
      let requested = request.topics.map { $0.map { ($0.name, $0.partitionIndexes) } }
      let offsets = offsets(of: request.groupID, requested, isStable: request.requireStable, context)
      $0.topics = offsets.map { topic in
        OffsetFetchResponse.Topic {
          $0.name = topic.name
          $0.partitions = topic.partitions.map { partition in
            OffsetFetchResponse.Topic.Partition {
              $0.partition = partition.partition
              $0.committedOffset = partition.committedOffset
              $0.committedLeaderEpoch = partition.committedLeaderEpoch
              $0.metadata = partition.metadata
              $0.errorCode = partition.errorCode
            }
          }
        }
      }
    }
  }

  /// The committed offsets of a group.
  ///
  /// - Parameters:
  ///   - requested: topics with their partitions; nil for all.
  ///   - isStable: reports an error for offsets that an open transaction may change.
  private func offsets(
    of group: String, _ requested: [(String, [Int32])]?, isStable: Bool, _ context: CallContext
  ) -> [OffsetFetchResponse.Group.Topic] {
    // With the offset of a deleted topic, a consumer would skip the first records of a new one with the same name.
    let committed = groups.offsets(of: group).filter { $1.topicID.map { log.topic(id: $0) != nil } ?? true }
    let unstable = isStable ? groups.unstableOffsets(of: group) : []
    let all = Dictionary(grouping: committed.keys, by: \.topic).mapValues { $0.map(\.partition).sorted() }
    let listed =
      requested
      ?? all.filter { allows(.topic($0.key), context) }.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    return listed.map { topic, partitions in
      let isReadable = allows(.topic(topic), context)
      return OffsetFetchResponse.Group.Topic {
        $0.name = topic
        $0.partitions = partitions.map { partition in
          let key = TopicPartition(topic: topic, partition: partition)
          let entry = committed[key].map {
            $0.resumed(in: partition, on: $0.topicID.flatMap { log.topic(id: $0) }?.timeline)
          }
          return OffsetFetchResponse.Group.Topic.Partition {
            $0.partition = partition
            $0.metadata = ""
            if !isReadable {
              $0.errorCode = .topicAuthorizationFailed
            } else if unstable.contains(key) {
              $0.errorCode = .unstableOffsetCommit
            } else if let entry {
              $0.committedOffset = entry.offset
              $0.committedLeaderEpoch = entry.leaderEpoch
              $0.metadata = entry.metadata
            }
          }
        }
      }
    }
  }

  func deleteOffsets(_ request: OffsetDeleteRequest, _ context: CallContext) async -> OffsetDeleteResponse {
    if let error = refusal(request.groupID, context) { return OffsetDeleteResponse { $0.errorCode = error } }
    guard let subscribed = groups.subscribedTopics(of: request.groupID) else {
      return OffsetDeleteResponse { $0.errorCode = .groupIDNotFound }
    }
    let requested = request.topics.flatMap { topic in
      topic.partitions.map { TopicPartition(topic: topic.name, partition: $0.partition) }
    }
    let error = await groups.deleteOffsets(
      requested.filter { allows(.topic($0.topic), context) && !subscribed.contains($0.topic) },
      of: request.groupID)
    return OffsetDeleteResponse {
      $0.topics = request.topics.map { topic in
        OffsetDeleteResponse.Topic {
          $0.name = topic.name
          $0.partitions = topic.partitions.map { partition in
            OffsetDeleteResponse.Topic.Partition {
              $0.partition = partition.partition
              $0.errorCode =
                denial(.topic(topic.name), context)?.error
                ?? (subscribed.contains(topic.name) ? .groupSubscribedToTopic : error)
            }
          }
        }
      }
    }
  }

  // MARK: Administration

  func listGroups(_ request: ListGroupsRequest, _ context: CallContext) -> ListGroupsResponse {
    if groups.failure != nil { return ListGroupsResponse { $0.errorCode = .coordinatorNotAvailable } }
    if let error = listRefusal(of: LogResource.group, context) {
      return ListGroupsResponse { $0.errorCode = error }
    }
    let states = Set(request.statesFilter.map { $0.lowercased() })
    let types = Set(request.typesFilter.map { $0.lowercased() })
    let classic = groups.descriptions().map { group in
      ListGroupsResponse.Group {
        $0.groupID = group.groupID
        $0.protocolType = group.protocolType
        $0.groupState = group.groupState
        $0.groupType = "classic"
      }
    }
    let consumer = groups.consumerGroups().map { group in
      ListGroupsResponse.Group {
        $0.groupID = group.id
        $0.protocolType = "consumer"
        $0.groupState = group.stateName
        $0.groupType = "consumer"
      }
    }
    return ListGroupsResponse {
      $0.groups = (classic + consumer).filter { group in
        (states.isEmpty || states.contains(group.groupState.lowercased()))
          && (types.isEmpty || types.contains(group.groupType)) && allows(.group(group.groupID), context)
      }
    }
  }

  func describeGroups(_ request: DescribeGroupsRequest, _ context: CallContext) -> DescribeGroupsResponse {
    var limit = GroupResponseLimit()
    return DescribeGroupsResponse {
      $0.groups = request.groups.map { id in
        let error = refusal(id, context) ?? limit.add(bytes: groups.memberBytes(of: id))
        var group =
          error.map { error in
            DescribeGroupsResponse.Group {
              $0.groupID = id
              $0.errorCode = error
            }
          }
          ?? groups.description(of: id)
        if request.includeAuthorizedOperations {
          group.authorizedOperations = ACLOperation.bits(ofGroup: id, context.rights)
        }
        if group.groupState == GroupCoordinator.unknownGroupState && context.version >= 6 {
          group.errorCode = .groupIDNotFound
          group.errorMessage = "group \(id) does not exist"
        }
        return group
      }
    }
  }

  func deleteGroups(_ request: DeleteGroupsRequest, _ context: CallContext) async -> DeleteGroupsResponse {
    var response = DeleteGroupsResponse()
    for id in request.groupIDs {
      var error = refusal(id, context)
      if error == nil { error = await groups.delete(id) }
      response.groups.append(
        DeleteGroupsResponse.Group {
          $0.groupID = id
          $0.errorCode = error ?? .none
        })
    }
    return response
  }
}
