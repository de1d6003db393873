import Core
import Disk
import EventLog
import KafkaProtocol
import KafkaTestKit
import TestKit
import Testing

@testable import KafkaGateway

@Suite struct ConsumerListTests {
  /// The list, which is the same from the broker, from the open log alone and from its directory.
  private func list(_ fixture: CoordinatorFixture) async throws -> [String] {
    let lists = [
      try await ConsumerList.read(fixture.log, broker: fixture.broker),
      try await ConsumerList.read(fixture.log, broker: nil),
      try ConsumerList.read(LogDirectory(path: fixture.log.path, files: fixture.files)),
    ].map { list in
      list.map {
        "\($0.kind) \($0.name) \($0.partition?.description ?? "-") at \($0.position ?? -1), lag \($0.lag ?? -1)"
      }
    }
    #expect(lists[0] == lists[1] && lists[0] == lists[2])
    return lists[0]
  }

  @Test func groupsFollowTheConsumersOfTheLog() async throws {
    try await CoordinatorFixture.with { fixture in
      #expect(try await list(fixture).isEmpty)
      try await fixture.partition(0).append(Array(repeating: Record(value: ByteBuffer("a")), count: 5))
      try await fixture.log.commit(ConsumerName("worker"), fixture.partition(0).id, position: LogOffset(1))
      try await fixture.commit(0, of: "billing", in: 1)
      for offset in [Int64(2), 3] { try await fixture.commit(offset, of: "billing") }
      try await fixture.commit(.max, of: "ahead")
      try await fixture.commit(.min, of: "behind")
      try await fixture.commit(1, of: "deleted")
      #expect(await fixture.broker.groups.delete("deleted") == .none)
      let expected = [
        "consumer worker t-0 at 1, lag 4", "group ahead t-0 at \(Int64.max), lag 0",
        "group behind t-0 at \(Int64.min), lag 5", "group billing t-0 at 3, lag 2",
        "group billing t-1 at 0, lag 0",
      ]
      #expect(try await list(fixture) == expected)

      try await fixture.log.deleteTopic(TopicName("t"))
      _ = try await fixture.log.createTopic(TopicName("t"), TopicSettings())
      #expect(try await list(fixture).isEmpty)
    }
  }

  @Test(arguments: [true, false])
  func offsetsOfATransactionAreListedOnceItCommits(committing: Bool) async throws {
    try await CoordinatorFixture.with { fixture in
      let producer = try await fixture.initProducer().get()
      try await fixture.commit(0, of: "g", producer)
      #expect(try await list(fixture).isEmpty)
      #expect(await fixture.end(committing: committing, producer) == nil)
      #expect(try await list(fixture) == (committing ? ["group g t-0 at 0, lag 0"] : []))
    }
  }

  @Test func aRunningBrokerKnowsStateAndMembers() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        let join = JoinGroupRequest(group: "g") {
          $0.sessionTimeoutMs = 600_000
          $0.rebalanceTimeoutMs = 600_000
        }
        #expect(try await client.call(join, 3).errorCode == KafkaError.none)
        let list = try await ConsumerList.read(node.log, broker: node.broker)
        #expect(list.map(\.name) == ["g"] && list.first?.partition == nil)
        #expect(list.first?.state == "CompletingRebalance" && list.first?.members == 1)
      }
    }
  }
}
