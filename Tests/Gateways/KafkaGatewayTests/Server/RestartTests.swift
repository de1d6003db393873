import Core
import EventLog
import KafkaProtocol
import KafkaTestKit
import TestKit
import Testing

/// Groups, offsets and waiting requests when a node ends and starts again.
@Suite struct RestartTests {
  @Test func membersAndOffsetsSurvive() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let metadata = String(repeating: "é", count: 2048)
    @Sendable func commit(_ member: String, _ generation: Int32, _ offset: Int64) -> OffsetCommitRequest {
      OffsetCommitRequest {
        $0.groupID = "g"
        $0.memberID = member
        $0.generationID = generation
        $0.topics = [
          .init {
            $0.name = "t"
            $0.partitions = [
              .init {
                $0.partition = 0
                $0.committedOffset = offset
                $0.committedMetadata = metadata
              }
            ]
          }
        ]
      }
    }
    let member = try await KafkaNode.with(in: folder) { node in
      try await node.createTopic("t")
      return try await node.connect { client in
        let joined = try await client.call(JoinGroupRequest(group: "g"), 3)
        #expect(joined.errorCode == KafkaError.none && joined.generationID == 1)
        let sync = SyncGroupRequest {
          $0.groupID = "g"
          $0.memberID = joined.memberID
          $0.generationID = 1
          $0.assignments = [
            .init {
              $0.memberID = joined.memberID
              $0.assignment = ByteBuffer("all")
            }
          ]
        }
        #expect(try await client.call(sync, 3).assignment == ByteBuffer("all"))
        let response = try await client.call(commit(joined.memberID, 1, 5), 7)
        #expect(response.topics[0].partitions[0].errorCode == KafkaError.none)
        return joined.memberID
      }
    }
    for offset in Int64(5)...7 {
      try await KafkaNode.with(in: folder) { node in
        try await node.connect { client in
          let heartbeat = HeartbeatRequest {
            $0.groupID = "g"
            $0.memberID = member
            $0.generationID = 1
          }
          #expect(try await client.call(heartbeat, 3).errorCode == KafkaError.none)
          let fetched = try await client.call(
            OffsetFetchRequest {
              $0.groupID = "g"; $0.topics = nil
            }, 5)
          let partition = try #require(fetched.topics.first?.partitions.first)
          #expect(partition.committedOffset == offset && partition.metadata == metadata)
          let response = try await client.call(commit(member, 1, offset + 1), 7)
          #expect(response.topics[0].partitions[0].errorCode == KafkaError.none)
          let described = try await client.call(DescribeGroupsRequest { $0.groups = ["g"] }, 5)
          #expect(described.groups[0].groupState == "Stable")
          #expect(described.groups[0].members.map(\.memberAssignment) == [ByteBuffer("all")])
        }
      }
    }
  }

  @Test func deletedGroupsStayDeleted() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let commit = OffsetCommitRequest {
      $0.groupID = "g"
      $0.topics = [
        .init {
          $0.name = "t"; $0.partitions = [.init { $0.committedOffset = 1 }]
        }
      ]
    }
    try await KafkaNode.with(in: folder) { node in
      try await node.createTopic("t")
      try await node.connect { client in
        let committed = try await client.call(commit, 7)
        #expect(committed.topics[0].partitions[0].errorCode == KafkaError.none)
        let delete = DeleteGroupsRequest { $0.groupIDs = ["g", "unknown"] }
        #expect(try await client.call(delete, 1).groups.map(\.errorCode) == [.none, .groupIDNotFound])
      }
    }
    try await KafkaNode.with(in: folder) { node in
      let groups = try await node.connect { try await $0.call(ListGroupsRequest(), 0).groups }
      #expect(groups.isEmpty)
    }
  }

  @Test func waitingRequestsAreAnsweredWhenTheNodeStops() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        let fetch = FetchRequest("t", offset: 0) { $0.maxWaitMs = 60_000 }
        var requests = ListGroupsRequest().frame(version: 0, correlationID: 1)
        requests.append(fetch.frame(version: 4, correlationID: 2))
        try await client.send(requests)
        _ = try await client.receive(ListGroupsRequest.self, 0, correlationID: 1)
        async let aborted = node.drain()
        let response = try await client.receive(FetchRequest.self, 4, correlationID: 2)
        #expect(response.topics[0].partitions[0].errorCode == KafkaError.none)
        #expect(try await client.receiveToEnd().isEmpty)
        #expect(await aborted == 0)
      }
    }
  }
}
