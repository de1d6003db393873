import Core
import EventLog
import Protobuf
import Testing

@Suite struct EventCatalogueTests {
  /// Generated code and descriptors produce the same JSON.
  @Test func formatsEventsAsJSON() throws {
    var topic = Varve_Log_V1_TopicSet()
    topic.name = "orders"
    topic.topicID = ByteBuffer([1, 2, 3])
    topic.settings.partitions = 12
    topic.settings.segmentBytes = 1 << 30
    topic.settings.retentionMs = 0
    topic.settings.cleanup = .compactDelete
    topic.settings.compression = .zstd
    topic.settings.preallocate = .segment
    try expect(
      topic,
      #"{"name":"orders","topicId":"AQID","settings":{"partitions":12,"segmentBytes":"1073741824","#
        + #""retentionMs":"0","cleanup":"CLEANUP_COMPACT_DELETE","compression":"COMPRESSION_ZSTD","#
        + #""preallocate":"PREALLOCATION_SEGMENT"}}"#)

    var consumer = Varve_Log_V1_ConsumerSet()
    consumer.name = "billing"
    consumer.kind = .snapshot
    consumer.topic = "orders"
    consumer.partition = 3
    consumer.position = 42
    consumer.committedAt.seconds = 1_700_000_000
    try expect(
      consumer,
      #"{"name":"billing","kind":"CONSUMER_KIND_SNAPSHOT","topic":"orders","partition":3,"position":"42","#
        + #""committedAt":"2023-11-14T22:13:20Z"}"#)
  }

  private func expect<Event: Message>(_ event: Event, _ json: String) throws {
    let bytes = try event.serializedBytes()
    let name = try EventTypeName(of: Event.self)
    let shown = try EventRegistry.descriptors.jsonUTF8Bytes(of: name.messageName, bytes: bytes.readable)
    #expect(String(decoding: [UInt8](shown), as: UTF8.self) == json)
  }

  /// A message in a package without a version could not have a ce_type.
  @Test func everyEventHasTypeName() throws {
    let ours = EventRegistry.descriptors.messages.map(\.fullName).filter { $0.hasPrefix("varve.") }
    #expect(ours.contains("varve.log.v1.TopicSet") && ours.contains("varve.log.v1.ConsumerSet"))
    for name in ours {
      let type = try EventTypeName(messageName: name)
      #expect(try EventTypeName(parsing: type.description).messageName == name)
    }
  }
}

@Suite struct EventTypeNameTests {
  @Test(
    arguments: [
      ("varve.log.TopicSet.v1", "varve.log.v1.TopicSet"),
      ("varve.log.TopicSet.v12", "varve.log.v12.TopicSet"),
      ("sync.RecordsPushed.v1", "sync.v1.RecordsPushed"),
      ("a.b_2.c.E2e.v9999", "a.b_2.c.v9999.E2e"),
      ("varve.v1.Odd.v2", "varve.v1.v2.Odd"),
    ])
  func convertsBetweenCETypeAndMessageName(type: String, message: String) throws {
    let parsed = try EventTypeName(parsing: type)
    #expect(parsed.description == type && parsed.messageName == message)
    #expect(try EventTypeName(messageName: message) == parsed)
  }

  @Test func parsesDomainEventAndVersion() throws {
    let name = try EventTypeName(of: Varve_Log_V1_ConsumerSet.self)
    #expect(name.domain == "varve.log" && name.event == "ConsumerSet" && name.version == 1)
    #expect(name.description == "varve.log.ConsumerSet.v1")
  }

  @Test(
    arguments: [
      ("", .tooFewParts("")), ("TopicSet.v1", .tooFewParts("TopicSet.v1")),
      (".log.TopicSet.v1", .domain("", in: ".log.TopicSet.v1")),
      ("varve.Log.TopicSet.v1", .domain("Log", in: "varve.Log.TopicSet.v1")),
      ("varve.1og.TopicSet.v1", .domain("1og", in: "varve.1og.TopicSet.v1")),
      ("varve.log é.TopicSet.v1", .domain("log é", in: "varve.log é.TopicSet.v1")),
      ("varve.log.topicSet.v1", .event("topicSet", in: "varve.log.topicSet.v1")),
      ("varve.log.Topic_Set.v1", .event("Topic_Set", in: "varve.log.Topic_Set.v1")),
      ("varve.log..v1", .event("", in: "varve.log..v1")),
      ("varve.log.v1.TopicSet", .event("v1", in: "varve.log.v1.TopicSet")),
      ("varve.log.TopicSet.1", .version("1", in: "varve.log.TopicSet.1")),
      ("varve.log.TopicSet.v", .version("v", in: "varve.log.TopicSet.v")),
      ("varve.log.TopicSet.v0", .version("v0", in: "varve.log.TopicSet.v0")),
      ("varve.log.TopicSet.v01", .version("v01", in: "varve.log.TopicSet.v01")),
      ("varve.log.TopicSet.v+1", .version("v+1", in: "varve.log.TopicSet.v+1")),
      ("varve.log.TopicSet.v10000", .version("v10000", in: "varve.log.TopicSet.v10000")),
      ("varve.log.TopicSet.v1 ", .version("v1 ", in: "varve.log.TopicSet.v1 ")),
    ] as [(String, EventTypeNameError)])
  func rejectsInvalidNames(text: String, expected: EventTypeNameError) {
    #expect(throws: expected) { try EventTypeName(parsing: text) }
  }

  @Test func limitsLength() throws {
    let longest = "a" + String(repeating: "b", count: EventTypeName.bytesMaximum - 6) + ".C.v1"
    #expect(try EventTypeName(parsing: longest).description == longest)
    #expect(throws: EventTypeNameError.tooLong(bytes: 256, limit: 255)) {
      try EventTypeName(parsing: "a" + longest)
    }
  }
}
