import Core
import EventLog
import KafkaGateway
import KafkaProtocol
import KafkaTestKit
import Runtime
import TestKit
import Testing

/// Negotiation, framing and limits of connections.
@Suite struct ConnectionTests {
  // MARK: Negotiation

  @Test func versionZeroListsTheCalls() async throws {
    try await KafkaNode.with { node in
      let response = try await node.connect { try await $0.call(ApiVersionsRequest(), 0) }
      #expect(response.errorCode == KafkaError.none)
      let ranges = Dictionary(uniqueKeysWithValues: response.calls.map { ($0.apiKey, $0) })
      // librdkafka looks for these to switch its features on.
      for (key, version) in [
        (0, 0), (0, 7), (1, 4), (1, 11), (2, 1), (3, 4), (8, 2), (9, 1), (10, 0), (11, 0), (12, 0), (13, 0),
        (14, 0), (17, 1), (18, 3), (22, 0), (36, 0),
      ] {
        let range = try #require(ranges[Int16(key)])
        #expect(range.minVersion <= version && version <= range.maxVersion, "\(key) \(version)")
      }
    }
  }

  @Test func unknownTaggedFieldsAreIgnored() async throws {
    try await KafkaNode.with { node in
      let response = try await node.connect { client in
        // The request's header and message both end in a field with tag 99.
        let request = try Hex.decode(
          "0012000300000007000474657374" + "016302abcd" + "027804312e30" + "016302abcd")
        try await client.send(framed(request))
        return try await client.receive()
      }
      // Correlation id 7, no error.
      let expected = try Hex.decode("000000070000")
      #expect(response.slice(from: 0, count: 6) == expected)
    }
  }

  @Test func anUnknownVersionOfApiVersionsIsAnsweredInVersionZero() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        var request = ByteBuffer()
        for part: Int16 in [18, 99] { request.append(bigEndian: part) }
        request.append(bigEndian: 5 as Int32)
        request.append(bigEndian: -1 as Int16)
        try await client.send(framed(request))
        // Correlation id 5, error 35, one entry: key 18, versions 0 to 4.
        let expected = try Hex.decode("00000005" + "0023" + "00000001" + "001200000004")
        #expect(try await client.receive() == expected)
        let response = try await client.call(ApiVersionsRequest(software: "test", "1.0"), 4)
        #expect(response.errorCode == KafkaError.none)
      }
    }
  }

  @Test func namesOfClientLibrariesAreChecked() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        for (name, version, expected) in [
          ("librdkafka", "2.16.0", KafkaError.none), ("a", "1", .none), ("a b", "1", .invalidRequest),
          ("", "1", .invalidRequest), ("-a", "1", .invalidRequest), ("a", "1.", .invalidRequest),
        ] {
          let response = try await client.call(ApiVersionsRequest(software: name, version), 3)
          #expect(response.errorCode == expected, "\(name) \(version)")
        }
      }
    }
  }

  /// Requests that cannot be answered, and the log line that says why.
  static let unanswerable: [(name: String, hex: String, line: String)] = [
    ("Metadata in version 99", "0000000e 0003 0063 00000001 0004 74657374", "key=3 version=99 client=test"),
    ("an unknown call", "0000000e 03e7 0000 00000001 0004 74657374", "key=999 version=0 client=test"),
    ("Produce in version 2", "0000000e 0000 0002 00000001 0004 74657374", "key=0 version=2 client=test"),
    (
      "Fetch in version 2", "0000000e 0001 0002 00000001 0004 74657374",
      "version 2 of Fetch is not supported, only 4 to 18"
    ),
    ("an incomplete message", "0000000e 0000 0007 00000001 0004 74657374", "a field ends after the message"),
    ("an incomplete header", "0000000a 0003 0001 00000001 0004", "a field ends after the message"),
    ("a length of -1", "ffffffff", "a length of -1 bytes"),
    ("a length of 0", "00000000", "a length of 0 bytes"),
    ("a length of 3", "00000003 000300", "a length of 3 bytes"),
    ("101 MiB", "06500000 0003 0001", "a length of 105906176 bytes"),
    (
      "a string after the end", "00000011 0003 0001 00000001 ffff 00000001 7fff 61",
      "a field ends after the message"
    ),
    ("2^31-1 topics", "00000011 0003 0001 00000001 ffff 7fffffff 0001 61", "a field ends after the message"),
    (
      "a varint of 6 bytes", "00000011 0003 0009 00000001 ffff 00 808080808001",
      "a varint has more than 5 bytes"
    ),
    ("HTTP", "474554202f20485454502f312e310d0a0d0a", "an HTTP request"),
    ("TLS", "16030100050100000100", "a TLS handshake on a port without TLS"),
  ]

  @Test func whatCannotBeAnsweredClosesTheConnection() async throws {
    try await KafkaNode.with { node in
      for (name, hex, line) in Self.unanswerable {
        let bytes = try Hex.decode(hex.filter { $0 != " " })
        let rest = try await node.connect { client in
          // The request before it is answered.
          let first = try await client.call(HeartbeatRequest(), 0)
          #expect(first.errorCode == .invalidGroupID)
          try await client.send(bytes)
          return try await client.receiveToEnd()
        }
        #expect(rest.isEmpty, "\(name)")
        let last = node.lines.last ?? ""
        #expect(last.contains(line) && last.contains("Kafka request refused"), "\(name): \(last)")
      }
    }
  }

  // MARK: Framing

  @Test func requestsMayArriveInSingleBytes() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        let frame = ApiVersionsRequest(software: "test", "1.0").frame(version: 3)
        for index in 0..<frame.count { try await client.send(frame.slice(from: index, count: 1)) }
        #expect(try await client.receive().count > 100)
      }
    }
  }

  @Test func pipelinedRequestsAreAnsweredInOrder() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        var requests = ByteBuffer()
        for round in 0..<20 {
          let id = Int32(round * 6)
          let batch = encodedBatch([Record(value: ByteBuffer("\(round)"))])
          requests.append(ProduceRequest("t", batch).frame(version: 7, correlationID: id))
          requests.append(ProduceRequest("t", batch).frame(version: 7, correlationID: id + 1))
          requests.append(MetadataRequest().frame(version: 1, correlationID: id + 2))
          requests.append(ProduceRequest("none", batch).frame(version: 7, correlationID: id + 3))
          requests.append(HeartbeatRequest().frame(version: 0, correlationID: id + 4))
          requests.append(ListGroupsRequest().frame(version: 0, correlationID: id + 5))
        }
        try await client.send(requests)
        for id in 0..<Int32(120) {
          let response = try await client.receive()
          #expect(response.withReadableBytes { Int32(bigEndian: $0.loadUnaligned(as: Int32.self)) } == id)
        }
      }
      #expect(try node.values("t").count == 40)
    }
  }

  @Test func aClientThatOnlySendsReceivesItsResponses() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        for _ in 0..<3 {
          try await client.send(ProduceRequest("t", encodedBatch([Record(value: ByteBuffer("v"))])), 3)
        }
        try await client.finishWriting()
        for id in 1...Int32(3) {
          let response = try await client.receive(ProduceRequest.self, 3, correlationID: id)
          #expect(response.topics[0].partitions[0].errorCode == KafkaError.none)
        }
        #expect(try await client.receiveToEnd().isEmpty)
      }
    }
  }

  @Test func clientIDsMayHaveAnyBytes() async throws {
    try await KafkaNode.with { node in
      let longest = [UInt8](repeating: 0xff, count: Int(Int16.max))
      for (index, id) in [nil, [], [0xff, 0xfe], longest].enumerated() {
        try await node.connect { client in
          let join = JoinGroupRequest(group: "g\(index)")
          // The member's id begins with the client's.
          try await client.send(join.frame(version: 4, clientIDBytes: id))
          let (_, response) = try JoinGroupRequest.response(in: try await client.receive(), version: 4)
          #expect(response.errorCode == .memberIDRequired && !response.memberID.isEmpty)
          var again = join
          again.memberID = response.memberID
          try await client.send(again.frame(version: 4, clientIDBytes: id))
          let (_, joined) = try JoinGroupRequest.response(in: try await client.receive(), version: 4)
          #expect(joined.errorCode == KafkaError.none && joined.memberID == response.memberID)
          let sync = SyncGroupRequest {
            $0.groupID = "g\(index)"
            $0.memberID = joined.memberID
            $0.generationID = 1
          }
          #expect(try await client.call(sync, 0).errorCode == KafkaError.none)
          let described = try await client.call(DescribeGroupsRequest { $0.groups = ["g\(index)"] }, 0)
          #expect(described.groups.first?.members.map(\.memberID) == [joined.memberID])
        }
      }
    }
  }

  // MARK: Limits

  /// Sends `bytes` on a new connection, and returns when the server has handled them.
  ///
  /// - Returns: a task that yields true if the server closes the connection without a response.
  private func fallSilent(after bytes: ByteBuffer, _ node: KafkaNode) async throws -> Task<Bool, any Error> {
    let isSent = LockedValue(false)
    let task = Task {
      try await node.connect { client in
        try await client.send(bytes)
        isSent.withLock { $0 = true }
        return try await client.receiveToEnd().isEmpty
      }
    }
    try await waitUntil { isSent.withLock { $0 } }
    try await settle(node.loops)
    return task
  }

  /// One that has sent half a request, and one that has sent nothing.
  @Test(.timeLimit(.minutes(10)), arguments: [9, 0]) func silentClientsAreDisconnected(sent: Int) async throws
  {
    let time = ManualTime()
    try await KafkaNode.with({
      $0.time = time
      $0.server.idleTimeout = .seconds(1)
    }) { node in
      let isClosed = try await fallSilent(
        after: MetadataRequest().frame(version: 1).slice(from: 0, count: sent), node)
      try await time.advance(by: .milliseconds(999), settling: node.loops)
      #expect(!node.lines.contains { $0.contains("idle Kafka connection closed") })
      time.advance(by: .milliseconds(1))
      #expect(try await isClosed.value)
      #expect(node.lines.contains { $0.contains("idle Kafka connection closed") })
    }
  }

  @Test(.timeLimit(.minutes(10))) func aClientThatWaitsForItsResponseIsNotIdle() async throws {
    let time = ManualTime()
    let isSent = LockedValue(false)
    try await KafkaNode.with({
      $0.time = time
      $0.server.idleTimeout = .seconds(1)
    }) { node in
      try await node.createTopic("t")
      async let response = node.connect { client in
        try await client.send(FetchRequest("t", offset: 0) { $0.maxWaitMs = 600_000 }.frame(version: 4))
        isSent.withLock { $0 = true }
        return try FetchRequest.response(in: try await client.receive(), version: 4).1
      }
      try await waitUntil { isSent.withLock { $0 } }
      for _ in 0..<3 { try await time.advance(by: .seconds(1), settling: node.loops) }
      try await node.log.topic(TopicName("t")).partitions[0].append(Record(value: ByteBuffer("late")))
      #expect(try await response.topics[0].partitions[0].errorCode == KafkaError.none)
    }
  }

  /// Otherwise a few clients could keep all others from sending large requests.
  @Test(.timeLimit(.minutes(10))) func clientsThatStopWithinARequestAreDisconnected() async throws {
    let time = ManualTime()
    try await KafkaNode.with({
      $0.time = time
      $0.server.stallTimeout = .seconds(2)
      $0.server.requestMemoryMaximum = 2 << 20
    }) { node in
      try await node.createTopic("t")
      var begin = ByteBuffer()
      begin.append(bigEndian: Int32(2 << 20))
      let isClosed = try await fallSilent(after: begin, node)
      // The other client comes later, so that only the timeout of the first one passes.
      time.advance(by: .seconds(1))
      // Its request is larger than the rest of the memory.
      let large = encodedBatch([Record(value: ByteBuffer(repeatElement(7, count: 1 << 20)))])
      let isConnected = LockedValue(false)
      async let produced = node.connect { client in
        isConnected.withLock { $0 = true }
        return try await client.call(ProduceRequest("t", large), 7).result
      }
      try await waitUntil { isConnected.withLock { $0 } }
      try await time.advance(by: .seconds(1), settling: node.loops)
      #expect(try await produced.errorCode == KafkaError.none)
      #expect(try await isClosed.value)
    }
  }

  @Test func connectionsBeyondTheLimitOfAnAddressAreClosed() async throws {
    try await KafkaNode.with({ $0.server.connections.connectionsPerAddressMaximum = 1 }) { node in
      try await node.connect { first in
        #expect(try await first.call(ApiVersionsRequest(), 0).errorCode == KafkaError.none)
        let isClosed = try await node.connect { try await $0.receiveToEnd().isEmpty }
        #expect(isClosed)
        #expect(try await first.call(ApiVersionsRequest(), 0).errorCode == KafkaError.none)
      }
    }
  }

  @Test func manyIdleConnectionsLeaveRoomForOthers() async throws {
    @Sendable func connect(_ node: KafkaNode, remaining: Int) async throws {
      try await node.connect { client in
        #expect(try await client.call(ApiVersionsRequest(), 0).errorCode == KafkaError.none)
        // This connection stays open meanwhile.
        if remaining > 1 { try await connect(node, remaining: remaining - 1) }
        #expect(try await client.call(ApiVersionsRequest(), 0).errorCode == KafkaError.none)
      }
    }
    try await KafkaNode.with { try await connect($0, remaining: 200) }
  }

  @Test func aRequestForAMillionPartitionsIsRefused() async throws {
    try await KafkaNode.with { node in
      let request = ListOffsetsRequest {
        $0.topics = [.init { $0.partitions = Array(repeating: .init(), count: 1_000_000) }]
      }
      let rest = try await node.connect { client in
        try await client.send(request.frame(version: 1))
        return try await client.receiveToEnd()
      }
      #expect(rest.isEmpty)
      #expect(node.lines.last?.contains("the message has more than 100000 array elements") ?? false)
    }
  }

  // MARK: Addresses

  @Test func clientsLearnTheAdvertisedAddress() async throws {
    for advertised in [nil, HostPort(host: "broker.example", port: 19092)] {
      try await KafkaNode.with({ $0.server.advertised = advertised }) { node in
        let expected = advertised ?? HostPort(host: "127.0.0.1", port: node.port)
        try await node.connect { client in
          let metadata = try await client.call(MetadataRequest(), 1)
          #expect(metadata.brokers.map(\.host) == [expected.host])
          #expect(metadata.brokers.map(\.port) == [Int32(expected.port)])
          #expect(metadata.brokers.map(\.nodeID) == [metadata.controllerID])
          let coordinator = try await client.call(FindCoordinatorRequest { $0.key = "g" }, 0)
          #expect(coordinator.host == expected.host && coordinator.port == Int32(expected.port))
          let cluster = try await client.call(DescribeClusterRequest(), 0)
          #expect(cluster.brokers.map(\.host) == [expected.host] && !cluster.clusterID.isEmpty)
        }
      }
    }
  }
}
