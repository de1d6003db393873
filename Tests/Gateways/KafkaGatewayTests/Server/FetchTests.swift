import Core
import EventLog
import KafkaProtocol
import KafkaTestKit
import Testing

/// Batches and offsets that consumers receive.
@Suite struct FetchTests {
  /// Appends one batch for each list of values.
  private func produce(
    _ batches: [[String]], to topic: String, partition: Int32 = 0, _ client: inout KafkaClient
  ) async throws {
    for values in batches {
      let request = ProduceRequest(
        topic, encodedBatch(values.map { Record(value: ByteBuffer($0)) }), partition: partition)
      #expect(try await client.call(request, 9).result.errorCode == KafkaError.none)
    }
  }

  /// The first offset and the number of records of each batch. The bytes end with the last one.
  private func batches(_ partition: FetchResponse.Topic.Partition) throws -> [[Int64]] {
    var bytes = try #require(partition.records)
    var found: [[Int64]] = []
    while !bytes.isEmpty {
      try #require(bytes.count > 12)
      let length = bytes.withReadableBytes {
        12 + Int(Int32(bigEndian: $0.loadUnaligned(fromByteOffset: 8, as: Int32.self)))
      }
      try #require(length <= bytes.count)
      let batch = try RecordBatch(validating: bytes.split(length))
      found.append([batch.header.baseOffset, Int64(try batch.records().count)])
    }
    return found
  }

  @Test func wholeBatchesAreReturned() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        try await produce([["a", "b", "c"], ["d"], ["e", "f"]], to: "t", &client)
        // From the beginning, the middle and the last record of a batch, in the oldest and the newest version by names.
        for version: Int16 in [4, 11, 12] {
          for (offset, expected) in [
            (Int64(0), [[Int64(0), 3], [3, 1], [4, 2]]), (1, [[0, 3], [3, 1], [4, 2]]),
            (2, [[0, 3], [3, 1], [4, 2]]), (3, [[3, 1], [4, 2]]), (5, [[4, 2]]), (6, []),
          ] {
            let response = try await client.call(FetchRequest("t", offset: offset), version)
            let partition = response.topics[0].partitions[0]
            #expect(try batches(partition) == expected, "\(offset)")
            #expect(partition.highWatermark == 6 && partition.lastStableOffset == 6)
          }
        }
        // By the topic's id.
        let id = try #require(
          try await client.call(MetadataRequest { $0.topics = [.init { $0.name = "t" }] }, 12).topics.first?
            .topicID)
        for version: Int16 in [13, 18] {
          let response = try await client.call(
            FetchRequest("", offset: 3) { $0.topics[0].topicID = id }, version)
          #expect(response.topics[0].topicID == id)
          #expect(try batches(response.topics[0].partitions[0]) == [[3, 1], [4, 2]])
        }
        let unknown = FetchRequest("", offset: 3) { $0.topics[0].topicID = UUID(high: 1, low: 2) }
        #expect(try await client.call(unknown, 13).topics[0].partitions[0].errorCode == .unknownTopicID)
      }
    }
  }

  @Test func aConsumerAtTheEndWaitsForRecords() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { consumer in
        var requests = ListGroupsRequest().frame(version: 0, correlationID: 1)
        requests.append(
          FetchRequest("t", offset: 0) { $0.maxWaitMs = 60_000 }.frame(version: 11, correlationID: 2))
        try await consumer.send(requests)
        _ = try await consumer.receive(ListGroupsRequest.self, 0, correlationID: 1)
        try await node.connect { try await produce([["a"]], to: "t", &$0) }
        let response = try await consumer.receive(FetchRequest.self, 11, correlationID: 2)
        #expect(try batches(response.topics[0].partitions[0]) == [[0, 1]])
        // Too few bytes: at the deadline there is what there is.
        let more = FetchRequest("t", offset: 0) {
          $0.minBytes = 1 << 20
          $0.maxWaitMs = 100
        }
        #expect(try batches(try await consumer.call(more, 11).topics[0].partitions[0]) == [[0, 1]])
      }
    }
  }

  @Test func offsetsOutsideOfThePartition() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        try await produce([["a"]], to: "t", &client)
        for offset: Int64 in [-1, 2, .max] {
          let request = FetchRequest("t", offset: offset) { $0.maxWaitMs = 60_000 }
          let partition = try await client.call(request, 11).topics[0].partitions[0]
          #expect(partition.errorCode == .offsetOutOfRange && partition.records?.isEmpty ?? false)
          #expect(partition.logStartOffset == 0)
        }
        // An error is reported although the other partition has no records yet.
        let both = FetchRequest("t", offset: 1) {
          $0.minBytes = 1
          $0.maxWaitMs = 60_000
          $0.topics[0].partitions.append(.init { $0.partition = 9 })
        }
        let partitions = try await client.call(both, 11).topics[0].partitions
        #expect(partitions.map(\.errorCode) == [.none, .unknownTopicOrPartition])
      }
    }
  }

  @Test func leaderEpochsAreChecked() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        for (epoch, expected) in [(Int32(-1), KafkaError.none), (0, .none), (1, .unknownLeaderEpoch)] {
          let request = FetchRequest("t", offset: 0) { $0.topics[0].partitions[0].currentLeaderEpoch = epoch }
          let response = try await client.call(request, 11)
          #expect(response.topics[0].partitions[0].errorCode == expected)
        }
      }
    }
  }

  @Test func atLeastOneBatchIsReturnedWhateverTheLimits() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t", partitions: 10)
      try await node.connect { client in
        let large = String(repeating: "x", count: 1_000_000)
        for partition in 0..<Int32(10) {
          try await produce([[large], ["y"]], to: "t", partition: partition, &client)
        }
        let request = FetchRequest("t", offset: 0) {
          $0.topics[0].partitions = (0..<10).map { index in
            .init {
              $0.partition = Int32(index)
              $0.partitionMaxBytes = 1
            }
          }
        }
        var limited = request
        limited.maxBytes = 1
        let counts = try await client.call(limited, 11).topics[0].partitions.map { try batches($0).count }
        #expect(counts == [1] + Array(repeating: 0, count: 9))
        // Clients put the partitions that they have received last at the end, so that each has its turn.
        var served: Set<Int32> = []
        for turn in 0..<10 {
          let partitions = limited.topics[0].partitions
          var rotated = limited
          rotated.topics[0].partitions = Array(partitions[turn...] + partitions[..<turn])
          let response = try await client.call(rotated, 11)
          served.formUnion(
            response.topics[0].partitions.filter { !($0.records?.isEmpty ?? true) }.map(\.partition))
        }
        #expect(served.count == 10)
      }
    }
  }

  // MARK: Offsets by time

  @Test func offsetsAreFoundByTime() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.createTopic("empty")
      try await node.connect { client in
        func offset(_ time: Int64, _ topic: String = "t", _ version: Int16 = 7) async throws -> [Int64] {
          let request = ListOffsetsRequest {
            $0.topics = [
              .init {
                $0.name = topic; $0.partitions = [.init { $0.timestamp = time }]
              }
            ]
          }
          let partition = try await client.call(request, version).topics[0].partitions[0]
          #expect(partition.errorCode == KafkaError.none)
          return [partition.offset, partition.timestamp]
        }
        func append(_ times: [Int64]) async throws {
          let records = encodedBatch(times.map { Record(value: ByteBuffer("v"), timestamp: $0) })
          #expect(try await client.call(ProduceRequest("t", records), 9).result.errorCode == KafkaError.none)
        }
        try await append([10, 20, 30])
        #expect(try await offset(15) == [1, 20])
        #expect(try await offset(20) == [1, 20])
        #expect(try await offset(31) == [-1, -1])
        #expect(try await offset(0, "t", 1) == [0, 10])
        #expect(try await offset(-1) == [3, -1])
        #expect(try await offset(-2) == [0, -1])
        #expect(try await offset(-3) == [2, 30])
        // Times out of order: the first record by offset that is late enough.
        try await append([50, 5, 40, 60])
        #expect(try await offset(35) == [3, 50])
        #expect(try await offset(51) == [6, 60])
        #expect(try await offset(-3) == [6, 60])
        for time: Int64 in [0, -3] { #expect(try await offset(time, "empty") == [-1, -1]) }
        for time: Int64 in [-1, -2] { #expect(try await offset(time, "empty") == [0, -1]) }
      }
    }
  }
}
