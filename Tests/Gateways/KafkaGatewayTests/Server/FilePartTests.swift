import Core
import EventLog
import KafkaGateway
import KafkaProtocol
import KafkaTestKit
import Testing

/// With `sendsFiles`, records of the last minute go from the page cache to the socket, without being read.
@Suite struct FilePartTests {
  private static let anySize = 1...Int.max

  private static func fill(_ partition: Partition, batches: Int, bytes: Int) async throws {
    for index in 0..<batches {
      let value = ByteBuffer("\(partition.id) \(index) " + String(repeating: "x", count: bytes))
      _ = try await partition.append(Record(value: value))
    }
  }

  /// Fetches all partitions together until their ends, and compares the bytes with those that a reader verifies.
  private static func expectFetchedAsRead(_ partitions: [Partition], from node: KafkaNode) async throws {
    try await node.connect { client in
      var offsets = partitions.map { _ in LogOffset.zero }
      while offsets != partitions.map({ $0.extent().end }) {
        let request = FetchRequest("t", offset: 0) { request in
          request.topics[0].partitions = offsets.enumerated().map { index, offset in
            .init {
              $0.partition = Int32(index)
              $0.fetchOffset = offset.value
              $0.partitionMaxBytes = 500_000
            }
          }
        }
        let before = offsets
        for (index, result) in try await client.call(request, 12).topics[0].partitions.enumerated() {
          var fetched = try #require(result.records)
          #expect(fetched.count <= 500_000)
          while !fetched.isEmpty {
            let (batch, next) = try #require(
              try await partitions[index].batches(
                from: offsets[index], before: LogOffset(.max), bytesMaximum: 1))
            try #require(fetched.split(min(batch.count, fetched.count)) == batch)
            offsets[index] = next
          }
        }
        try #require(offsets != before)
      }
    }
  }

  @Test func rangesAndCopiesArriveInTheirPlacesAcrossSegments() async throws {
    try await KafkaNode.with(in: nil, { $0.server.sendsFiles = true }) { node in
      var settings = TopicSettings()
      settings.partitions = 4
      settings.segmentBytes = 1 << 20
      let partitions = Array(try await node.log.createTopic(TopicName("t"), settings).partitions)
      for (partition, (batches, bytes)) in zip(
        partitions, [(12, 200_000), (3, 10), (70, 20_000), (5, 130_000)])
      {
        try await Self.fill(partition, batches: batches, bytes: bytes)
      }
      try await Self.expectFetchedAsRead(partitions, from: node)
    }
  }

  @Test func beyondTheLimitOfOpenRangesRecordsAreCopied() async throws {
    try await KafkaNode.with(in: nil, { $0.server.sendsFiles = true }) { node in
      let partition = try await node.log.createTopic(TopicName("t"), TopicSettings()).partitions[0]
      try await Self.fill(partition, batches: 4, bytes: 200_000)
      func range() async -> SegmentRange? {
        await partition.recentBatches(from: .zero, before: LogOffset(3), bytes: Self.anySize)
      }
      var ranges: [SegmentRange] = []
      while ranges.count <= 32, let next = await range() { ranges.append(next) }
      try #require(ranges.map(\.next) == Array(repeating: LogOffset(3), count: 32))
      try await Self.expectFetchedAsRead([partition], from: node)
      ranges.removeAll()
      #expect(await range() != nil)
    }
  }
}
