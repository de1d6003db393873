import Core
import EventLog
import KafkaProtocol
import KafkaTestKit
import Runtime
import Testing

@testable import KafkaGateway

@Suite("Fetch sessions") struct FetchSessionTests {
  /// A request for the topic `t`, with the offsets by partition.
  private static func request(
    _ id: Int32, _ epoch: Int32, _ offsets: [Int32: Int64] = [:], forgetting forgotten: [Int32] = []
  ) -> FetchRequest {
    FetchRequest("t", offset: 0) { request in
      request.sessionID = id
      request.sessionEpoch = epoch
      request.topics[0].partitions = offsets.sorted { $0.key < $1.key }.map { partition, offset in
        FetchRequest.Topic.Partition {
          $0.partition = partition
          $0.fetchOffset = offset
          $0.partitionMaxBytes = 1 << 20
        }
      }
      request.forgottenTopics = [
        FetchRequest.ForgottenTopic {
          $0.name = "t"
          $0.partitions = forgotten
        }
      ]
    }
  }

  private static func all(_ count: Int) -> [Int32: Int64] {
    Dictionary(uniqueKeysWithValues: (0..<Int32(count)).map { ($0, 0) })
  }

  private struct Step {
    let request: FetchRequest
    var version: Int16 = 12
    var error = KafkaError.none
    /// Of the full request, and the ID in its response.
    var partitions: [Int32] = []
    var id: Int32 = 0
  }

  private func run(_ steps: [Step], in slot: inout FetchSessionSlot) {
    for (index, step) in steps.enumerated() {
      var request = step.request
      var response = FetchResponse()
      #expect(slot.complete(&request, version: step.version, for: nil) == step.error, "step \(index)")
      if step.error != .none { continue }
      slot.reduce(&response)
      #expect(request.topics.flatMap(\.partitions).map(\.partition) == step.partitions, "step \(index)")
      #expect(response.sessionID == step.id, "step \(index)")
    }
  }

  @Test func aFetchReadsOnlyThePartitionsThatWereNamedOrWoken() {
    func key(_ partition: Int32) -> FetchSession.Key {
      FetchSession.Key(topicID: FetchRequest.Topic().topicID, name: "t", partition: partition)
    }
    var slot = FetchSessionSlot(MemoryBudget(bytesMaximum: 1 << 20))
    var request = Self.request(0, 0, Self.all(1000))
    var response = FetchResponse()
    #expect(slot.complete(&request, version: 12, for: nil) == .none)
    response.topics = [FetchResponse.Topic { $0.partitions = Array(repeating: .init(), count: 1000) }]
    slot.reduce(&response, resting: Set((0..<1000).map(key)))
    request = Self.request(1, 1, [5: 1], forgetting: [8])
    #expect(slot.complete(&request, version: 12, for: nil) == .none)
    slot.wake([7, 8, 7].map(key), in: &request)
    #expect(request.topics.flatMap(\.partitions).map(\.partition) == [5, 7])
  }

  @Test func requestsChangeTheSessionOnlyInTheirOrder() {
    var slot = FetchSessionSlot(MemoryBudget(bytesMaximum: 1 << 20))
    run(
      [
        Step(request: Self.request(0, -1, [0: 0]), partitions: [0]),
        Step(request: Self.request(1, 1), error: .fetchSessionIDNotFound),
        Step(request: Self.request(0, 0, [0: 0, 1: 0]), partitions: [0, 1], id: 1),
        Step(request: Self.request(1, 1), partitions: [0, 1], id: 1),
        Step(request: Self.request(1, 2, [1: 5, 2: 0], forgetting: [0, 9]), partitions: [1, 2], id: 1),
        Step(request: Self.request(1, 2), error: .invalidFetchSessionEpoch),
        Step(request: Self.request(1, 3), error: .fetchSessionIDNotFound),
        Step(request: Self.request(1, 0, [3: 0]), partitions: [3], id: 2),
        Step(request: Self.request(2, 1), version: 13, error: .fetchSessionTopicIDError),
        Step(request: Self.request(0, 0, [3: 0]), partitions: [3], id: 3),
        Step(request: Self.request(2, 1), error: .fetchSessionIDNotFound),
        Step(request: Self.request(0, 0, [3: 0]), partitions: [3], id: 4),
        Step(request: Self.request(4, .min), error: .invalidFetchSessionEpoch),
        Step(request: Self.request(0, 0, [3: 0]), partitions: [3], id: 5),
        Step(request: Self.request(5, -1, [4: 0]), partitions: [4]),
        Step(request: Self.request(5, 1), error: .fetchSessionIDNotFound),
      ], in: &slot)
  }

  @Test func clientsBeyondALimitAreServedWithoutASession() {
    let limit = FetchSession.partitionsMaximum
    let budget = MemoryBudget(bytesMaximum: 3 << 20)
    let allowed = Array(0..<Int32(limit))
    let tooMany = Array(0...Int32(limit))
    var first = FetchSessionSlot(budget)
    var second = FetchSessionSlot(budget)
    let largest = Step(request: Self.request(0, 0, Self.all(limit)), partitions: allowed, id: 1)
    run([largest], in: &first)
    run([Step(request: largest.request, partitions: allowed)], in: &second)
    run(
      [
        Step(request: Self.request(1, 1, [Int32(limit): 0]), error: .fetchSessionIDNotFound),
        Step(request: Self.request(0, 0, Self.all(limit + 1)), partitions: tooMany),
      ], in: &first)
    run([Step(request: largest.request, partitions: allowed, id: 2)], in: &second)
  }

  @Test func responsesHaveWhatIsNewAndEachPartitionGetsItsTurn() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t", partitions: 3)
      try await node.connect { client in
        var epoch: Int32 = 0
        /// Returns the partitions of the response, and those of them that have records.
        func fetch(_ offsets: [Int32: Int64] = [:]) async throws -> [[Int32]] {
          var request = Self.request(min(epoch, 1), epoch, offsets)
          request.maxBytes = 1
          epoch = epoch + 1
          let response = try await client.call(request, 12)
          #expect(response.errorCode == KafkaError.none && response.sessionID == 1)
          let found = response.topics.flatMap(\.partitions)
          return [found, found.filter { $0.records?.isEmpty == false }].map { $0.map(\.partition) }
        }
        #expect(try await fetch(Self.all(3)) == [[0, 1, 2], []])
        #expect(try await fetch() == [[], []])
        for partition: Int32 in [0, 0, 2] {
          let records = encodedBatch([Record(value: ByteBuffer("v"))])
          _ = try await client.call(ProduceRequest("t", records, partition: partition), 9)
        }
        #expect(try await fetch() == [[0, 2], [0]])
        #expect(try await fetch([0: 1]) == [[2], [2]])
        #expect(try await fetch([2: 1]) == [[0], [0]])
        // An error is repeated, and its end is reported.
        for offsets: [Int32: Int64] in [[0: 2, 1: 7], [:], [1: 0]] {
          #expect(try await fetch(offsets) == [[1], []])
        }
        #expect(try await fetch() == [[], []])
      }
    }
  }
}
