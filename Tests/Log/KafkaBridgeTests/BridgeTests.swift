import Core
import EventLog
import KafkaBridge
import KafkaClient
import Observability
import Runtime
import TestKit
import Testing

@Suite("Bridges between the log and a Kafka broker") struct BridgeTests {
  /// Records with everything that may be null, empty or repeated.
  private static let varied: [Record] = [
    Record(key: nil, value: ByteBuffer("no key"), timestamp: 1_000),
    Record(key: ByteBuffer("k"), value: nil, timestamp: 2_000),
    Record(key: ByteBuffer(), value: ByteBuffer(), timestamp: 500),
    Record(
      key: ByteBuffer("k"), value: ByteBuffer([0, 255, 10]),
      headers: [
        RecordHeader(key: "same", value: ByteBuffer("1")), RecordHeader(key: "same", value: nil),
        RecordHeader(key: "empty", value: ByteBuffer()),
      ], timestamp: 1_700_000_000_000),
  ]

  @Test(arguments: KafkaPeer.Maker.allCases)
  func recordsKeepPartitionOrderTimeAndHeaders(maker: KafkaPeer.Maker) async throws {
    try await BridgeFixture.with(maker) { fixture in
      let topic = try await fixture.create("orders") { $0.partitions = 3 }
      for partition in [0, 2] { try await topic.partitions[partition].append(Self.varied) }
      try await fixture.run(fixture.bridge(.out, ["orders"]))
      let remote = try await fixture.remoteRecords("orders", 2)
      #expect(remote.map(\.record.original) == Self.varied)
      #expect(try await fixture.remoteRecords("orders", 1).isEmpty)

      try await fixture.run(fixture.bridge(.in, ["ord*"], prefix: "copy."))
      for partition in [0, 2] {
        let copied = try await fixture.localRecords("copy.orders", partition)
        // Back in the log where they came from, they are dropped.
        #expect(copied.isEmpty)
      }
    }
  }

  @Test(arguments: KafkaPeer.Maker.allCases)
  func recordsFromKafkaKeepEverything(maker: KafkaPeer.Maker) async throws {
    try await BridgeFixture.with(maker) { fixture in
      try await fixture.administrator.createTopic("jobs", partitions: 2, settings: [])
      try await fixture.produce(Self.varied.map { KafkaMessage(topic: "jobs", partition: 1, record: $0) })
      let bridge = fixture.bridge(.in, ["jobs"], prefix: "kafka.")
      try await fixture.run(bridge)
      let copied = try await fixture.localRecords("kafka.jobs", 1)
      #expect(copied.map(\.record.original) == Self.varied)
      #expect(copied[0].record.header(BridgeNames.origin) == (try await fixture.administrator.clusterID()))

      // A second run continues behind them, even without the stored positions.
      try await fixture.log.deleteTopic(TopicName(BridgeNames.positions))
      try await fixture.produce([KafkaMessage(topic: "jobs", partition: 1, record: Record("a", "b"))])
      try await fixture.run(fixture.bridge(.in, ["jobs"], prefix: "kafka."))
      let all = try await fixture.localRecords("kafka.jobs", 1)
      #expect(all.map(\.record.original.value) == Self.varied.map(\.value) + [ByteBuffer("b")])
    }
  }

  @Test func aForgedHeaderDoesNotMoveThePosition() async throws {
    try await BridgeFixture.with { fixture in
      try await fixture.administrator.createTopic("jobs", partitions: 1, settings: [])
      func copy(_ value: String) async throws {
        try await fixture.produce([KafkaMessage(topic: "jobs", partition: 0, record: Record("k", value))])
        try await fixture.run(fixture.bridge(.in, ["jobs"]))
      }
      try await copy("1")
      try await copy("2")
      let header = try #require(
        try await fixture.localRecords("jobs").last?.record.header(BridgeNames.position))
      var forged = Record("k", "forged")
      // The markers of the source's transactions take every other offset.
      let skipping = header.replacing("\"source\":3", with: "\"source\":5")
      #expect(skipping != header)
      forged.headers = [RecordHeader(key: BridgeNames.position, value: ByteBuffer(skipping))]
      try await fixture.log.topic(TopicName("jobs")).partitions[0]
        .append([forged], AppendOptions(producer: ProducerSequence(id: 7, epoch: 1, sequence: 0)))
      try await copy("3")
      #expect(try await fixture.localRecords("jobs").map(\.record.text) == ["1", "2", "forged", "3"])
    }
  }

  /// The records of one side appear once on the other and do not come back.
  @Test func bothWaysUnderOneNameMakeNoLoop() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("shared")
      try await topic.partitions[0].append([Record("l", "local 1")])
      let outbound = fixture.bridge(.out, ["shared"])
      let inbound = fixture.bridge(.in, ["shared"])
      try await fixture.run(outbound)
      // The local topic has records already, so an operator decides where to begin.
      try await fixture.run(inbound)
      let error = inbound.progress.partitions.values.first?.error
      #expect(error == .positionUnknown(topic: "shared", partition: 0))
      let partition = BridgeProgress.Partition(topic: "shared", index: 0)
      let record = try await fixture.inspect(inbound) { inspection in
        inspection.record(partition, source: 0, next: topic.partitions[0].nextOffset)
      }
      try await fixture.log.topic(TopicName(BridgeNames.positions)).partitions[0].append([record])

      let tasks = [fixture.bridge(.out, ["shared"]), fixture.bridge(.in, ["shared"])].map { bridge in
        Task { await bridge.run() }
      }
      try await fixture.produce([KafkaMessage(topic: "shared", partition: 0, record: Record("r", "remote 1"))]
      )
      try await topic.partitions[0].append([Record("l", "local 2")])
      try await waitUntil { try await fixture.both("shared", "shared", have: 3) }
      // Another record each way: had there been a loop, copies would precede them.
      try await fixture.produce([KafkaMessage(topic: "shared", partition: 0, record: Record("r", "remote 2"))]
      )
      try await topic.partitions[0].append([Record("l", "local 3")])
      try await waitUntil { try await fixture.both("shared", "shared", have: 5) }
      for task in tasks { task.cancel() }
      for task in tasks { await task.value }
      let expected = ["local 1", "local 2", "local 3", "remote 1", "remote 2"]
      #expect(try await fixture.localRecords("shared").map(\.record.text).sorted() == expected)
      #expect(try await fixture.remoteRecords("shared").map(\.record.text).sorted() == expected)
    }
  }

  @Test func compactedTopicWithTombstonesGivesTheSameTable() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("table") { settings in
        settings.cleanup = .compact
        settings.tombstoneRetention = .seconds(3600)
      }
      for round in 0..<3 {
        try await topic.partitions[0].append(
          (0..<20).map { Record("key \($0)", $0 % 5 == round ? nil : "\(round)") })
      }
      try await fixture.run(fixture.bridge(.out, ["table"]))
      func table(_ records: [StoredRecord]) -> [ByteBuffer?: ByteBuffer?] {
        records.reduce(into: [:]) { $0[$1.record.key] = $1.record.value }
      }
      #expect(
        table(try await fixture.remoteRecords("table")) == table(try await fixture.localRecords("table")))
      let settings = try await fixture.administrator.settings(of: "table")
      #expect(settings["cleanup.policy"]?.value == "compact")
      #expect(settings["delete.retention.ms"]?.value == "3600000")
    }
  }

  @Test func withoutPositionTheBridgeWaitsForAnOperator() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("orders")
      try await topic.partitions[0].append([Record("a", "1"), Record("a", "2")])
      try await fixture.administrator.createTopic("orders", partitions: 1, settings: [])
      try await fixture.produce([KafkaMessage(topic: "orders", partition: 0, record: Record("a", "other"))])
      let bridge = fixture.bridge(.out, ["orders"])
      try await fixture.run(bridge)
      #expect(
        bridge.progress.partitions.values.first?.error == .positionUnknown(topic: "orders", partition: 0))
      #expect(try await fixture.remoteRecords("orders").map(\.record.text) == ["other"])
      try await seek(bridge, topic, to: 1, in: fixture)
      try await fixture.run(fixture.bridge(.out, ["orders"]))
      #expect(try await fixture.remoteRecords("orders").map(\.record.text) == ["other", "2"])
    }
  }

  /// A bridge that is killed in its first transaction leaves offsets in the target, but neither records nor a position.
  @Test func targetWithAbortedRecordsOnlyIsEmpty() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("orders")
      try await topic.partitions[0].append([Record("a", "1")])
      try await fixture.administrator.createTopic("orders", partitions: 1, settings: [])
      let script = """
        import sys
        from confluent_kafka import Producer
        producer = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": "t"})
        producer.init_transactions(20)
        producer.begin_transaction()
        producer.produce("orders", "aborted", partition=0)
        assert producer.flush(20) == 0
        producer.abort_transaction(20)
        """
      _ = try InteropProgram.python(script, [fixture.broker.address], input: "")
      #expect(try await fixture.administrator.extent(topic: "orders", partition: 0).end > 0)
      try await fixture.run(fixture.bridge(.out, ["orders"]))
      #expect(try await fixture.remoteRecords("orders").map(\.record.text) == ["1"])
    }
  }

  private func seek(_ bridge: KafkaBridge, _ topic: Topic, to offset: Int64, in fixture: BridgeFixture)
    async throws
  {
    let description = TopicDescription(name: topic.name, id: topic.id, settings: topic.settings)
    try await fixture.inspect(bridge) { inspection in
      try await inspection.seek(
        BridgeProgress.Partition(topic: topic.name.text, index: 0), of: description, to: offset)
    }
  }

  @Test func growthAndSettingsAreCopiedWhileRunning() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("orders")
      try await topic.partitions[0].append([Record("a", "1")])
      try await fixture.run(fixture.bridge(.out, ["orders"])) { bridge in
        if !bridge.progress.isFinished { return false }
        let grown = try await fixture.log.alterTopic(TopicName("orders")) { settings in
          settings.partitions = 4
          settings.retentionAge = .seconds(7200)
        }
        if grown.partitions[3].nextOffset == .zero {
          try await grown.partitions[3].append([Record("b", "2")])
        }
        // The bridge may have found the new partition empty, while the append was waiting for the disk.
        let copied = bridge.progress.partitions.values.filter { $0.position == 1 }
        if copied.count < 2 { return false }
        return bridge.progress.partitions.count == 4 && bridge.progress.isFinished
          && bridge.progress.partitions.values.allSatisfy { $0.position == $0.end }
      }
      #expect(try await fixture.remoteRecords("orders", 3).map(\.record.text) == ["2"])
      #expect(try await fixture.administrator.settings(of: "orders")["retention.ms"]?.value == "7200000")

      try await fixture.administrator.createTopic("jobs", partitions: 1, settings: [])
      try await fixture.run(fixture.bridge(.in, ["jobs"])) { bridge in
        if !bridge.progress.isFinished { return false }
        if try await fixture.administrator.topics()["jobs"]?.partitions == 1 {
          try await fixture.administrator.createPartitions(of: "jobs", count: 3)
          try await fixture.produce([KafkaMessage(topic: "jobs", partition: 2, record: Record("c", "3"))])
        }
        return bridge.progress.partitions.count == 3 && bridge.progress.isFinished
          && bridge.progress.partitions.values.reduce(0) { $0 + $1.records } == 1
      }
      #expect(try await fixture.localRecords("jobs", 2).map(\.record.text) == ["3"])
    }
  }

  @Test func recordTooLargeForTheTargetStopsWithItsOffset() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("orders")
      let large = String(repeating: "x", count: 50_000)
      try await topic.partitions[0].append([Record("a", "1"), Record("a", large), Record("a", "3")])
      try await fixture.administrator.createTopic(
        "orders", partitions: 1, settings: [(name: "max.message.bytes", value: "10000")])
      var configuration = fixture.bridge(.out, ["orders"]).configuration
      configuration.copiesSettings = false
      let bridge = KafkaBridge(configuration, log: fixture.log, logger: .disabled, time: SystemTime())
      try await fixture.run(bridge)
      guard case .refused("orders", 0, offset: 1, _) = bridge.progress.partitions.values.first?.error else {
        Issue.record("\(bridge.progress.partitions)")
        return
      }
      #expect(try await fixture.remoteRecords("orders").map(\.record.text) == ["1"])
      try await seek(bridge, topic, to: 2, in: fixture)
      try await fixture.run(
        KafkaBridge(configuration, log: fixture.log, logger: .disabled, time: SystemTime()))
      #expect(try await fixture.remoteRecords("orders").map(\.record.text) == ["1", "3"])
    }
  }

  @Test func recordTooLargeForTheLogStopsWithItsOffset() async throws {
    try await BridgeFixture.with { fixture in
      _ = try await fixture.create("jobs") { $0.recordBytesMaximum = 10_000 }
      try await fixture.administrator.createTopic("jobs", partitions: 1, settings: [])
      let large = String(repeating: "x", count: 50_000)
      try await fixture.produce(
        [Record("a", "1"), Record("a", large), Record("a", "3")].map {
          KafkaMessage(topic: "jobs", partition: 0, record: $0)
        })
      var configuration = fixture.bridge(.in, ["jobs"]).configuration
      configuration.copiesSettings = false
      let bridge = KafkaBridge(configuration, log: fixture.log, logger: .disabled, time: SystemTime())
      try await fixture.run(bridge)
      guard case .refused("jobs", 0, offset: 1, _) = bridge.progress.partitions.values.first?.error else {
        Issue.record("\(bridge.progress.partitions)")
        return
      }
      #expect(try await fixture.localRecords("jobs").map(\.record.text) == ["1"])
      // The limit is raised.
      _ = try await fixture.log.alterTopic(TopicName("jobs")) { $0.recordBytesMaximum = 100_000 }
      try await fixture.run(
        KafkaBridge(configuration, log: fixture.log, logger: .disabled, time: SystemTime()))
      #expect(try await fixture.localRecords("jobs").map(\.record.text) == ["1", large, "3"])
    }
  }

  @Test func deletedSourceRecordsAreReported() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("orders")
      try await topic.partitions[0].append([Record("a", "1")])
      let bridge = fixture.bridge(.out, ["orders"])
      try await fixture.run(bridge)
      try await fixture.log.deleteTopic(topic.name)
      let again = try await fixture.create("orders")
      try await again.partitions[0].append([Record("a", "2")])
      let second = fixture.bridge(.out, ["orders"])
      try await fixture.run(second)
      #expect(second.progress.partitions.values.first?.error == .topicReplaced("orders"))
      try await seek(bridge, again, to: 0, in: fixture)
      try await fixture.run(fixture.bridge(.out, ["orders"]))
      #expect(try await fixture.remoteRecords("orders").map(\.record.text) == ["1", "2"])
    }
  }

  /// The position of a bridge that has copied "a" and "lost" meets a source in which "new" has taken the second offset.
  @Test(arguments: [KafkaBridge.Direction.in, .out])
  func sourceWithOtherRecordsAtCopiedOffsetsIsReported(direction: KafkaBridge.Direction) async throws {
    try await BridgeFixture.with { fixture in
      func write(_ values: [String], to topic: String) async throws {
        let records = values.map { Record(key: nil, value: ByteBuffer($0), timestamp: 1_700_000_000_000) }
        if direction == .out {
          try await fixture.create(topic).partitions[0].append(records)
        } else {
          try await fixture.administrator.createTopic(topic, partitions: 1, settings: [])
          try await fixture.produce(records.map { KafkaMessage(topic: topic, partition: 0, record: $0) })
        }
      }
      try await write(["a", "lost"], to: "before")
      try await fixture.run(fixture.bridge(direction, ["before"]))
      let stored =
        direction == .out
        ? try await fixture.remoteRecords(BridgeNames.positions).last?.record.text
        : try await fixture.localRecords("before").last?.record.header(BridgeNames.position)
      var position = try #require(stored.flatMap { BridgePosition(parsing: ByteBuffer($0)) })
      position.topicID = nil
      position.target = 0

      try await write(["a", "new", "newer", "newest"], to: "after")
      let bridge = fixture.bridge(direction, ["after"])
      var record = try await fixture.inspect(bridge) { inspection in
        inspection.record(BridgeProgress.Partition(topic: "after", index: 0), source: 0, next: .zero)
      }
      record.value = position.encoded
      if direction == .out {
        try await fixture.administrator.createTopic("after", partitions: 1, settings: [])
        try await fixture.produce([KafkaMessage(topic: BridgeNames.positions, partition: 0, record: record)])
      } else {
        try await fixture.log.topic(TopicName(BridgeNames.positions)).partitions[0].append([record])
      }
      try await fixture.run(bridge)
      #expect(
        bridge.progress.partitions.values.first?.error
          == .sourceOverwritten(topic: "after", partition: 0, offset: 1))
    }
  }

  @Test func brokerThatStopsRespondingIsWaitedFor() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("orders")
      try await fixture.administrator.createTopic("jobs", partitions: 1, settings: [])
      let tasks = [fixture.bridge(.out, ["orders"]), fixture.bridge(.in, ["jobs"])].map { bridge in
        Task { await bridge.run() }
      }
      var expected: [String] = []
      for round in 0..<3 {
        expected += (0..<50).map { "\(round) \($0)" }
        let records = expected.suffix(50).map { Record("a", $0) }
        try await fixture.produce(records.map { KafkaMessage(topic: "jobs", partition: 0, record: $0) })
        fixture.broker.pause()
        try await topic.partitions[0].append(records)
        try await Task.sleep(for: .milliseconds(500))  // lint:allow-sleep
        fixture.broker.resume()
      }
      let count = expected.count
      // Reading a topic fails until the bridge has created it.
      try await waitUntil { try await fixture.administrator.topics()["orders"] != nil }
      try await waitUntil { try fixture.log.hasTopic(TopicName("jobs")) }
      try await waitUntil { try await fixture.both("jobs", "orders", have: count) }
      for task in tasks { task.cancel() }
      for task in tasks { await task.value }
      #expect(try await fixture.localRecords("jobs").map(\.record.text) == expected)
      #expect(try await fixture.remoteRecords("orders").map(\.record.text) == expected)
    }
  }

  /// A consumer that moves to the other side finds its position there.
  @Test func offsetsOfTheSourceAreMappedToTheTarget() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("orders")
      // Offsets differ: the target has another record before.
      try await fixture.administrator.createTopic("orders", partitions: 1, settings: [])
      try await fixture.produce([KafkaMessage(topic: "orders", partition: 0, record: Record("a", "other"))])
      let bridge = fixture.bridge(.out, ["orders"])
      try await fixture.run(bridge)
      try await seek(bridge, topic, to: 0, in: fixture)
      for text in ["1", "2", "3"] {
        try await topic.partitions[0].append([Record("a", text)])
        try await fixture.run(fixture.bridge(.out, ["orders"]))
      }
      let partition = BridgeProgress.Partition(topic: "orders", index: 0)
      let target = try await fixture.inspect(bridge) { inspection in
        try await inspection.targetOffset(of: 2, in: partition, local: [])
      }
      let remote = try await fixture.remoteRecords("orders")
      #expect(remote.map(\.record.text) == ["other", "1", "2", "3"])
      let offset = try #require(target)
      #expect(offset > remote[0].offset && offset <= remote[3].offset)

      // A bridge in the other direction has copied the target's first record to an offset that the consumer has not read.
      let pairs = try await fixture.remoteRecords(BridgeNames.offsets)
      let opposite = Record(key: pairs[0].record.key, value: ByteBuffer(#"{"source":0,"target":2}"#))
      let original = try await fixture.inspect(bridge) { inspection in
        try await inspection.targetOffset(of: 2, in: partition, local: [opposite])
      }
      #expect(original == 0)
    }
  }

  /// Many sources take the producer's place in the log's table; the bridge continues with a new one.
  @Test func producerForgottenByTheLogIsReplaced() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("jobs") { $0.producersMaximum = 1 }
      try await fixture.administrator.createTopic("jobs", partitions: 1, settings: [])
      try await fixture.produce([KafkaMessage(topic: "jobs", partition: 0, record: Record("a", "1"))])
      try await fixture.run(fixture.bridge(.in, ["jobs"]))
      for id in 1...3 {
        try await topic.partitions[0].append(
          [Record("b", "local")], AppendOptions(producer: ProducerSequence(id: Int64(id), sequence: 0)))
      }
      try await fixture.produce([KafkaMessage(topic: "jobs", partition: 0, record: Record("a", "2"))])
      try await fixture.run(fixture.bridge(.in, ["jobs"]))
      let remote = try await fixture.localRecords("jobs").filter { $0.record.text != "local" }
      #expect(remote.map(\.record.text) == ["1", "2"])
    }
  }

  @Test func cloudEventsLibraryReadsTheEvents() async throws {
    try await BridgeFixture.with { fixture in
      let topic = try await fixture.create("files")
      var event = Record("/a", nil)
      event.value = ByteBuffer([8, 255])
      event.timestamp = 1_700_000_000_123
      event.headers = [RecordHeader(key: "ce_type", value: ByteBuffer("varve.volumes.VolumeAdded.v1"))]
      var structured = Record("s", #"{"specversion":"1.0","id":"7","source":"/x","type":"t","data":{"a":1}}"#)
      structured.headers = [
        RecordHeader(key: "content-type", value: ByteBuffer("application/cloudevents+json"))
      ]
      try await topic.partitions[0].append([event, structured])
      try await fixture.run(fixture.bridge(.out, ["files"]))
      let output = try InteropProgram.python(Self.cloudEvents, [fixture.broker.address, "files"], input: "")
      let lines = output.split(separator: "\n").map(String.init)
      #expect(
        lines == [
          "files/0/0 varve:\(topic.id) varve.volumes.VolumeAdded.v1 2023-11-14T22:13:20.123000+00:00 /a "
            + "application/protobuf 08ff",
          "7 /x t {'a': 1}",
        ])
    }
  }

  private static let cloudEvents = """
    import sys
    from confluent_kafka import Consumer, TopicPartition
    from cloudevents.core.bindings.kafka import KafkaMessage, from_kafka
    from cloudevents.core.formats.json import JSONFormat
    consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "events"})
    consumer.assign([TopicPartition(sys.argv[2], 0, 0)])
    read = 0
    while read < 2:
      message = consumer.poll(120)
      assert message is not None and message.error() is None, message
      read += 1
      event = from_kafka(KafkaMessage(dict(message.headers()), message.key(), message.value()), JSONFormat())
      data = event.get_data()
      print(event.get_id(), event.get_source(), event.get_type(), end=" ")
      if isinstance(data, bytes):
        print(event.get_time().isoformat(), event.get_extension("partitionkey"), event.get_datacontenttype(), data.hex())
      else:
        print(data)
    consumer.close()
    """
}
