import Core
import EventLog
import KafkaProtocol
import KafkaTestKit
import TestKit
import Testing

/// Calls of consumer groups beyond those that the group's state machine answers.
@Suite struct GroupCallTests {
  private func commit(_ group: String, _ topic: String = "t", metadata: String? = nil) -> OffsetCommitRequest
  {
    OffsetCommitRequest {
      $0.groupID = group
      $0.topics = [
        .init {
          $0.name = topic
          $0.partitions = [
            .init {
              $0.partition = 0
              $0.committedOffset = 3
              $0.committedMetadata = metadata
            }
          ]
        }
      ]
    }
  }

  private func error(_ response: OffsetCommitResponse) -> KafkaError {
    response.topics[0].partitions[0].errorCode
  }

  @Test func invalidGroupsAndSessions() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        let unnamed = try await client.call(JoinGroupRequest(group: ""), 5)
        #expect(unnamed.errorCode == .invalidGroupID)
        let short = JoinGroupRequest(group: "g") { $0.sessionTimeoutMs = 1000 }
        #expect(try await client.call(short, 5).errorCode == .invalidSessionTimeout)
      }
      // Every offset of a group is stored with its name.
      let long = JoinGroupRequest(group: String(repeating: "g", count: 2049))
      await #expect(throws: (any Error).self) { try await node.connect { try await $0.call(long, 6) } }
      #expect(node.lines.contains { $0.contains("the length of group_id is 2049") })
      #expect(try await node.connect { try await $0.call(ListGroupsRequest(), 0) }.groups.isEmpty)
    }
  }

  @Test func offsetsEndWithTheirTopic() async throws {
    let fetch = OffsetFetchRequest { $0.groupID = "g" }
    let folder = try TemporaryFolder(onDisk: true)
    try await KafkaNode.with(in: folder) { node in
      for name in ["kept", "t"] {
        try await node.createTopic(name)
        #expect(try await node.connect { error(try await $0.call(commit("g", name), 7)) } == KafkaError.none)
      }
      try await node.log.deleteTopic(TopicName("t"))
      try await node.createTopic("t")
      #expect(try await node.connect { try await $0.call(fetch, 5) }.topics.map(\.name) == ["kept"])
    }
    try await KafkaNode.with(in: folder) { node in
      let response = try await node.connect { try await $0.call(fetch, 5) }
      #expect(response.topics.map(\.name) == ["kept"])
    }
  }

  @Test func offsetsOfConsumersWithoutMembership() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t", partitions: 2)
      try await node.connect { client in
        #expect(error(try await client.call(commit("g", metadata: "text"), 7)) == KafkaError.none)
        let tooLong = String(repeating: "x", count: 5000)
        #expect(error(try await client.call(commit("g", metadata: tooLong), 7)) == .offsetMetadataTooLarge)
        #expect(error(try await client.call(commit("g", "unknown"), 7)) == .unknownTopicOrPartition)
        let request = OffsetFetchRequest {
          $0.groupID = "g"
          $0.topics = [
            .init {
              $0.name = "t"; $0.partitionIndexes = [0, 1]
            }
          ]
        }
        for version in OffsetFetchRequest.call.versions where version < 8 {
          let partitions = try await client.call(request, version).topics[0].partitions
          #expect(partitions.map(\.committedOffset) == [3, -1], "\(version)")
          #expect(
            partitions.map(\.metadata) == ["text", ""] && partitions.allSatisfy { $0.errorCode == .none })
        }
        for version: Int16 in [8, 9] {
          let all = OffsetFetchRequest {
            $0.groups = ["g", "unknown"].map { id in
              .init {
                $0.groupID = id; $0.topics = nil
              }
            }
          }
          let groups = try await client.call(all, version).groups
          #expect(groups.map(\.groupID) == ["g", "unknown"] && groups[1].topics.isEmpty)
          #expect(groups[0].topics.map { $0.partitions.map(\.committedOffset) } == [[3]])
        }
      }
    }
  }

  @Test func groupsWithMembersAreProtected() async throws {
    try await KafkaNode.with { node in
      for topic in ["t", "other"] { try await node.createTopic(topic) }
      try await node.connect { client in
        for topic in ["t", "other"] {
          #expect(error(try await client.call(commit("g", topic), 7)) == KafkaError.none)
        }
        let subscription = ConsumerProtocolSubscription { $0.topics = ["t"] }.encoded(version: 0)
        let request = JoinGroupRequest(group: "g") { $0.supportedProtocols[0].metadata = subscription }
        let joined = try await client.call(request, 3)
        #expect(joined.errorCode == KafkaError.none)
        #expect(error(try await client.call(commit("g"), 7)) == .unknownMemberID)
        let delete = DeleteGroupsRequest { $0.groupIDs = ["g", "unknown", ""] }
        #expect(
          try await client.call(delete, 2).groups.map(\.errorCode) == [
            .nonEmptyGroup, .groupIDNotFound, .invalidGroupID,
          ])
        let offsets = OffsetDeleteRequest {
          $0.groupID = "g"
          $0.topics = ["t", "other"].map { topic in
            .init {
              $0.name = topic; $0.partitions = [.init()]
            }
          }
        }
        let deleted = try await client.call(offsets, 0)
        #expect(deleted.topics.map { $0.partitions[0].errorCode } == [.groupSubscribedToTopic, .none])
        let leave = LeaveGroupRequest {
          $0.groupID = "g"; $0.members = [.init { $0.memberID = joined.memberID }]
        }
        #expect(try await client.call(leave, 3).members.map(\.errorCode) == [.none])
        #expect(
          try await client.call(DeleteGroupsRequest { $0.groupIDs = ["g"] }, 2).groups.map(\.errorCode) == [
            .none
          ])
        let fetched = try await client.call(
          OffsetFetchRequest {
            $0.groupID = "g"; $0.topics = nil
          }, 5)
        #expect(fetched.topics.isEmpty)
      }
    }
  }

  @Test func groupsAreDescribed() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        let joined = try await client.call(JoinGroupRequest(group: "g"), 3)
        func state() async throws -> [String] {
          try await client.call(ListGroupsRequest(), 4).groups.map {
            "\($0.groupID) \($0.protocolType) \($0.groupState)"
          }
        }
        #expect(try await state() == ["g consumer CompletingRebalance"])
        _ = try await client.call(
          SyncGroupRequest {
            $0.groupID = "g"
            $0.memberID = joined.memberID
            $0.generationID = 1
          }, 3)
        #expect(try await state() == ["g consumer Stable"])
        let described = try await client.call(DescribeGroupsRequest { $0.groups = ["g", "unknown"] }, 5)
        #expect(described.groups.map(\.groupState) == ["Stable", "Dead"])
        let member = try #require(described.groups[0].members.first)
        #expect(member.clientID == "test" && member.clientHost == "/127.0.0.1")
        let filtered = try await client.call(ListGroupsRequest { $0.statesFilter = ["Empty"] }, 4)
        #expect(filtered.groups.isEmpty)
      }
    }
  }
}
