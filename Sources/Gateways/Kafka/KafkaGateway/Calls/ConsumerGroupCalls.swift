import Core
import EventLog
import KafkaProtocol

/// The calls of groups whose partitions the node assigns.
extension KafkaBroker {
  func consumerGroupHeartbeat(
    _ request: ConsumerGroupHeartbeatRequest, _ context: CallContext
  ) async -> ConsumerGroupHeartbeatResponse {
    do throws(CallFailure) {
      if let error = refusal(request.groupID, members: [request.memberID, request.instanceID], context) {
        throw CallFailure(error)
      }
      for name in request.subscribedTopicNames ?? [] {
        if let failure = denial(.topic(name), context) { throw failure }
      }
      await context.rights.claim(.group(request.groupID))
      return try await groups.heartbeat(
        request, clientID: context.session.clientID, clientHost: context.session.host,
        user: context.rights.account
      ) { pattern throws(CallFailure) in
        try pattern.matches(in: log.topics.map(\.name.text).filter { allows(.topic($0), context) })
      }
    } catch {
      return ConsumerGroupHeartbeatResponse {
        $0.errorCode = error.error
        $0.errorMessage = error.message
        $0.memberID = request.memberID
      }
    }
  }

  func describeConsumerGroups(
    _ request: ConsumerGroupDescribeRequest, _ context: CallContext
  ) -> ConsumerGroupDescribeResponse {
    let names = Dictionary(log.topics.map { ($0.id, $0.name.text) }) { first, _ in first }
    var limit = GroupResponseLimit()
    return ConsumerGroupDescribeResponse {
      $0.groups = request.groupIDs.map { id in
        ConsumerGroupDescribeResponse.Group {
          $0.groupID = id
          if let error = refusal(id, context) ?? limit.add(bytes: groups.memberBytes(of: id)) {
            $0.errorCode = error
          } else if let group = groups.consumerGroup(id) {
            describe(group, names, &$0)
            if request.includeAuthorizedOperations {
              $0.authorizedOperations = ACLOperation.bits(ofGroup: id, context.rights)
            }
          } else {
            // Clients then ask for a group with the classic protocol.
            $0.errorCode = .groupIDNotFound
            $0.errorMessage = "\(id) is not a group with the consumer protocol"
          }
        }
      }
    }
  }

  private func describe(
    _ group: ConsumerGroup, _ names: [UUID: String], _ result: inout ConsumerGroupDescribeResponse.Group
  ) {
    result.groupState = group.stateName
    result.groupEpoch = group.epoch
    result.assignmentEpoch = group.epoch
    result.assignorName = group.assignor.rawValue
    result.members = group.members.values.sorted { $0.id < $1.id }.map { member in
      ConsumerGroupDescribeResponse.Group.Member {
        $0.memberID = member.id
        $0.instanceID = member.instanceID
        $0.rackID = member.rackID
        $0.memberEpoch = member.epoch
        $0.clientID = member.clientID
        $0.clientHost = member.clientHost
        $0.subscribedTopicNames = member.topics.sorted()
        $0.subscribedTopicRegex = member.pattern?.text
        $0.assignment.topicPartitions = member.assigned.sorted.map { topic, partitions in
          .init {
            $0.topicID = topic
            $0.topicName = names[topic] ?? ""
            $0.partitions = partitions
          }
        }
        $0.targetAssignment.topicPartitions = (group.targets[member.id] ?? [:]).sorted.map {
          topic, partitions in
          .init {
            $0.topicID = topic
            $0.topicName = names[topic] ?? ""
            $0.partitions = partitions
          }
        }
        // A member with the consumer protocol.
        $0.memberType = 1
      }
    }
  }
}
