import Core
import EventLog
import KafkaProtocol
import KafkaTestKit
import Runtime
import Testing

/// Calls that change topics.
@Suite struct TopicCallTests {
  private func create(_ name: String, _ configs: [String: String]) -> CreateTopicsRequest {
    CreateTopicsRequest {
      $0.topics = [
        .init {
          $0.name = name
          $0.numPartitions = 1
          $0.replicationFactor = 1
          $0.configs = configs.map { name, value in
            .init {
              $0.name = name
              $0.value = value
            }
          }
        }
      ]
    }
  }

  private func delete(_ topic: String, before offset: Int64, partition: Int32 = 0) -> DeleteRecordsRequest {
    DeleteRecordsRequest {
      $0.topics = [
        .init {
          $0.name = topic
          $0.partitions = [
            .init {
              $0.partition = partition
              $0.offset = offset
            }
          ]
        }
      ]
    }
  }

  @Test func listsTopicsAndTheBroker() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        for (types, expected): ([Int8], [String]) in [
          ([], ["2 t", "4 1"]), ([2], ["2 t"]), ([4], ["4 1"]), ([16], []),
        ] {
          let response = try await client.call(ListConfigResourcesRequest { $0.resourceTypes = types }, 1)
          let found = response.configResources.map { "\($0.resourceType) \($0.resourceName)" }
          #expect(found.filter { !$0.contains("__") } == expected)
        }
        let metrics = try await client.call(ListConfigResourcesRequest(), 0)
        #expect(metrics.configResources.isEmpty)
      }
    }
  }

  @Test func deletesRecords() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.createTopic("compacted", compacts: true)
      try await node.connect { client in
        for _ in 0..<2 {
          let batch = encodedBatch(["a", "b", "c"].map { Record(value: ByteBuffer($0)) })
          #expect(try await client.call(ProduceRequest("t", batch), 9).result.errorCode == KafkaError.none)
        }
        for version in DeleteRecordsRequest.call.versions {
          for (offset, low, error): (Int64, Int64, KafkaError) in [
            (7, -1, .offsetOutOfRange), (-2, -1, .offsetOutOfRange), (4, 4, .none), (1, 4, .none),
          ] {
            let response = try await client.call(delete("t", before: offset), version)
            let result = response.topics[0].partitions[0]
            #expect(result.errorCode == error && result.lowWatermark == low, "\(offset)")
          }
        }
        let before = try await client.call(FetchRequest("t", offset: 3), 11).topics[0].partitions[0]
        #expect(before.errorCode == .offsetOutOfRange && before.logStartOffset == 4)
        let after = try await client.call(FetchRequest("t", offset: 4), 11).topics[0].partitions[0]
        #expect(after.errorCode == KafkaError.none && after.logStartOffset == 4)
        #expect(after.records?.isEmpty == false)
        let all = try await client.call(delete("t", before: -1), 2).topics[0].partitions[0]
        #expect(all.errorCode == KafkaError.none && all.lowWatermark == 6)
        for (topic, partition, error): (String, Int32, KafkaError) in [
          ("compacted", 0, .policyViolation), ("t", 1, .unknownTopicOrPartition),
          ("unknown", 0, .unknownTopicOrPartition), ("__consumer_offsets", 0, .topicAuthorizationFailed),
        ] {
          let response = try await client.call(delete(topic, before: 0, partition: partition), 2)
          #expect(response.topics[0].partitions[0].errorCode == error, "\(topic)")
        }
      }
    }
  }

  @Test func recordsGetTheTimeOfTheirAppend() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        let creation = try await client.call(create("t", ["message.timestamp.type": "LogAppendTime"]), 5)
        #expect(creation.topics[0].errorCode == KafkaError.none)
        let batch = encodedBatch([
          Record(value: ByteBuffer("a"), timestamp: 5), Record(value: ByteBuffer("b"), timestamp: 9),
        ])
        let earliest = SystemTime().wall.milliseconds
        let result = try await client.call(ProduceRequest("t", batch), 9).result
        #expect((earliest...SystemTime().wall.milliseconds).contains(result.logAppendTimeMs))
        let fetched = try await client.call(FetchRequest("t", offset: 0), 11).topics[0].partitions[0]
        let stored = try RecordBatch(validating: try #require(fetched.records))
        #expect(try stored.records().map(\.timestamp) == [result.logAppendTimeMs, result.logAppendTimeMs])
        let other = try await client.call(create("other", ["message.timestamp.type": "Sometimes"]), 5)
        #expect(other.topics[0].errorCode == .invalidConfig)
      }
    }
  }

  @Test func everyTimestampOfABatchMustBeWithinTheLimits() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        _ = try await client.call(create("t", ["message.timestamp.difference.max.ms": "86400000"]), 5)
        let now = SystemTime().wall.milliseconds
        // A record without a timestamp has -1.
        let cases: [(Int64, KafkaError)] = [
          (-1, .none), (5, .invalidTimestamp), (2 * now, .invalidTimestamp),
        ]
        for (timestamp, expected) in cases {
          let batch = encodedBatch([now, timestamp, now].map { Record(value: nil, timestamp: $0) })
          let result = try await client.call(ProduceRequest("t", batch), 9).result
          #expect(result.errorCode == expected, "\(timestamp)")
        }
      }
    }
  }

  @Test func settingsOfKafkaAreAccepted() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        let configs = [
          "min.cleanable.dirty.ratio": "0.01", "segment.ms": "100", "flush.ms": "0",
          "max.message.bytes": "20000000",
          "message.format.version": "2.8",
        ]
        let accepted = try await client.call(create("t", configs), 5)
        #expect(accepted.topics[0].errorCode == KafkaError.none)
        let refused = try await client.call(create("u", ["no.setting": "1"]), 5)
        #expect(refused.topics[0].errorCode == .invalidConfig)
      }
      let settings = try node.log.topic(TopicName("t")).settings
      #expect(settings.batchBytesMaximum == 20_000_000)
      #expect(settings.segmentAge == .seconds(1))
    }
  }
}
