import Core
import EventLog
import KafkaProtocol
import KafkaTestKit
import Runtime
import Testing

@testable import KafkaGateway

/// The memory and the work that clients can cause.
@Suite struct CostTests {
  private static func record(bytes: Int) -> Record {
    var value = ByteBuffer()
    value.append(repeating: 7, count: bytes)
    return Record(value: value)
  }

  @Test func fetchesShrinkAsUnsentResponsesPileUp() {
    let budget = MemoryBudget(bytesMaximum: 32 << 20)
    let slow = MemoryBudget.Reservation(budget, user: nil)
    let other = MemoryBudget.Reservation(budget, user: nil)
    // The MiB of the slow client, then the limit of the other's fetch and whether it gets another large response.
    for (held, fetch, isAdmitted) in [
      (0, 3, true), (16, 1, true), (24, 0, true), (32, 0, false), (0, 3, true),
    ] {
      slow.resize(to: held << 20)
      #expect(other.fetchBytesMaximum == fetch << 20, "\(held)")
      #expect(other.admitResponse(bytes: MemoryBudget.smallMessageBytes), "\(held)")
      #expect(other.admitResponse(bytes: 1 << 20) == isAdmitted, "\(held)")
      other.resize(to: 0)
    }
  }

  @Test func aFetchTakesAFractionOfTheBudgetAndReturnsIt() async throws {
    try await KafkaNode.with({ $0.server.requestMemoryMaximum = 4 << 20 }) { node in
      try await node.createTopic("t")
      let partition = try node.log.topic(TopicName("t")).partitions[0]
      for _ in 0..<10 { try await partition.append(Array(repeating: Self.record(bytes: 5000), count: 20)) }
      try await node.connect { client in
        for _ in 0..<20 {
          let response = try await client.call(FetchRequest("t", offset: 0), 11)
          #expect((response.topics[0].partitions[0].records?.count ?? 0) / 100_000 == 3)
        }
      }
    }
  }

  @Test(.timeLimit(.minutes(5))) func refusedRequestsReturnTheirMemory() async throws {
    try await KafkaNode.with({ $0.server.requestMemoryMaximum = 1 << 20 }) { node in
      try await node.createTopic("t")
      let request = ProduceRequest("t", encodedBatch([Self.record(bytes: 700_000)]))
      let rest = try await node.connect { client in
        // This version is not offered.
        try await client.send(request, 13)
        return try await client.receiveToEnd()
      }
      #expect(rest.isEmpty)
      #expect(try await node.connect { try await $0.call(request, 9).result.errorCode } == KafkaError.none)
    }
  }

  @Test func aRequestCreatesALimitedNumberOfTopics() async throws {
    try await KafkaNode.with({ $0.defaultPartitions = 100 }) { node in
      let request = MetadataRequest { $0.topics = ["a", "b"].map { name in .init { $0.name = name } } }
      let errors = try await node.connect { try await $0.call(request, 1).topics.map(\.errorCode) }
      #expect(errors == [KafkaError.none, .leaderNotAvailable])
    }
  }

  @Test func storedTransactionsWithExtremeNumbersAreHarmless() {
    var stored = TransactionLogValue {
      $0.producerID = 1
      $0.producerEpoch = 0
      $0.timeoutMs = .max
    }
    stored.startTimestamp = .max
    stored.lastUpdateTimestamp = .max
    for status in ProducerTransaction.Status.allCases {
      stored.status = status.rawValue
      let transaction = ProducerTransaction(id: "t", stored)
      #expect(transaction?.hasTimedOut(now: 0) == false && transaction?.hasExpired(now: 0) == false)
    }
    stored.partitions = [
      .init {
        $0.topic = "t"
        $0.partitionIDs = [-1]
      }
    ]
    #expect(ProducerTransaction(id: "t", stored) == nil)
  }
}
