import Core
import EventLog
import KafkaProtocol

extension ClassicGroup {
  /// The topics to which members subscribe; nil if the members are no consumers, or their subscription is unreadable.
  var subscribedTopics: Set<String>? {
    var topics: Set<String> = []
    for member in members.values {
      guard let subscription = subscription(member.protocols) else { return nil }
      topics.formUnion(subscription)
    }
    return topics
  }

  /// The topics to which a member subscribes by the selected protocol.
  func subscription(_ protocols: [JoinGroupRequest.SupportedProtocol]) -> Set<String>? {
    guard protocolType == "consumer",
      let metadata = protocols.first(where: { $0.name == protocolName })?.metadata
    else { return nil }
    do {
      // The limits of requests do not reach into this field, and hashing long names can be slow.
      return try ConsumerProtocolSubscription(decoding: metadata).map { subscription in
        Set(subscription.topics.filter { $0.utf8.count <= TopicName.bytesMaximum })
      }
    } catch {
      return nil
    }
  }

  /// The group as admin clients show it.
  var description: DescribeGroupsResponse.Group {
    DescribeGroupsResponse.Group {
      $0.groupID = id
      $0.groupState = state.rawValue
      $0.protocolType = protocolType ?? ""
      $0.protocolData = state == .stable ? protocolName ?? "" : ""
      $0.members = members.values.sorted { $0.number < $1.number }.map { member in
        DescribeGroupsResponse.Group.Member {
          $0.memberID = member.id
          $0.groupInstanceID = member.instanceID
          $0.clientID = member.clientID
          $0.clientHost = member.clientHost
          guard state == .stable else { return }
          $0.memberMetadata = member.protocols.first { $0.name == protocolName }?.metadata ?? ByteBuffer()
          $0.memberAssignment = member.assignment
        }
      }
    }
  }
}
