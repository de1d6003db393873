import Core
import KafkaTestKit
import Testing

@testable import KafkaProtocol

@Suite struct MalformedMessageTests {
  /// A message that cannot be read, and the reason.
  struct Sample: CustomTestStringConvertible, Sendable {
    let testDescription: String
    let read: @Sendable (ByteBuffer) throws(MessageCodingError) -> Void
    let hex: String
    let error: MessageCodingError

    init<Request: KafkaRequest>(
      _ description: String, _: Request.Type, _ version: Int16, _ hex: String, _ error: MessageCodingError
    ) {
      testDescription = description
      self.hex = hex
      self.error = error
      read = { bytes throws(MessageCodingError) in _ = try Request(bytes, Request.call, version) }
    }
  }

  static let samples = [
    Sample("an empty message", HeartbeatRequest.self, 0, "", .truncated),
    Sample("a string longer than the message", HeartbeatRequest.self, 0, "7fff 6162", .truncated),
    Sample("a compact string longer than the message", HeartbeatRequest.self, 4, "04 6162", .truncated),
    Sample("the longest compact string", HeartbeatRequest.self, 4, "ffffffff0f 6162", .truncated),
    Sample("a negative length of a string", HeartbeatRequest.self, 0, "fffe 6162", .negativeLength(-2)),
    Sample("null instead of a string", HeartbeatRequest.self, 0, "ffff 6162", .unexpectedNull),
    Sample("null instead of a compact string", HeartbeatRequest.self, 4, "00 6162", .unexpectedNull),
    Sample("a varint of 6 bytes", HeartbeatRequest.self, 4, "808080808001 6162", .malformedVarint),
    Sample("a varint above 32 bits", HeartbeatRequest.self, 4, "ffffffff1f 6162", .malformedVarint),
    Sample("an unfinished varint", HeartbeatRequest.self, 4, "8080", .truncated),
    Sample("2^31-1 elements", MetadataRequest.self, 1, "7fffffff 0001 61", .truncated),
    Sample("2^32-2 compact elements", MetadataRequest.self, 9, "ffffffff0f 0261 00", .truncated),
    Sample("a negative count", MetadataRequest.self, 1, "80000000 0001 61", .negativeLength(-1 << 31)),
    Sample("null instead of an array", MetadataRequest.self, 0, "ffffffff", .unexpectedNull),
    Sample("2^31-1 bytes", SaslAuthenticateRequest.self, 0, "7fffffff 61", .truncated),
    Sample("null instead of bytes", SaslAuthenticateRequest.self, 0, "ffffffff", .unexpectedNull),
    Sample(
      "a tagged field that ends after the message", ListGroupsRequest.self, 3, "01 05 04 010203", .truncated),
    Sample("2^32-1 tagged fields", ListGroupsRequest.self, 3, "ffffffff0f 05 00", .truncated),
    Sample(
      // Cluster id "ab" of a Fetch request.
      "a tagged field with more bytes than its value", FetchRequest.self, 12, fetch + "01 00 05 036162 0000",
      .malformedTag(0)),
    Sample(
      "a tagged field with fewer bytes than its value", FetchRequest.self, 12, fetch + "01 00 02 036162",
      .malformedTag(0)),
  ]

  /// A Fetch request of version 12 without topics, up to its tagged fields.
  private static let fetch = "ffffffff 00000000 00000000 00000000 00 00000000 00000000 01 01 01"

  @Test(arguments: samples)
  func refuses(_ sample: Sample) throws {
    let bytes = try ByteBuffer(hex: sample.hex)
    #expect(throws: sample.error) { try sample.read(bytes) }
    #expect(!sample.error.description.isEmpty)
  }

  @Test func limitsTheElementsOfAllArraysTogether() throws {
    let half = Int32(MessageCoder.elementsMaximum / 2)
    func request(_ count: Int32) -> ByteBuffer {
      ListOffsetsRequest {
        $0.topics = (0..<2).map { _ in
          ListOffsetsRequest.Topic { $0.partitions = Array(repeating: .init(), count: Int(count)) }
        }
      }.frame(version: 1, correlationID: 1, clientID: nil)
    }
    func read(_ frame: ByteBuffer) throws(MessageCodingError) {
      let _: ListOffsetsRequest = try RequestFrame(parsing: frame.slice(from: 4, count: frame.count - 4))
        .message()
    }
    // The topics count, too.
    try read(request(half - 1))
    #expect(throws: MessageCodingError.tooManyElements(maximum: MessageCoder.elementsMaximum)) {
      try read(request(half))
    }
  }

  @Test func skipsUnknownTaggedFields() throws {
    // The state "a", then the tags 7 and 300.
    let bytes = try ByteBuffer(hex: "02 0261 02 07 02 6162 ac02 00")
    #expect(try ListGroupsRequest(bytes, ListGroupsRequest.call, 4).statesFilter == ["a"])
  }

  @Test func refusesHeadersThatAreCut() throws {
    let frame = HeartbeatRequest().frame(version: 0, correlationID: 9, clientID: "client")
    let header = 4 + 10 + 6
    for count in 0..<header - 4 {
      #expect(throws: MessageCodingError.truncated) {
        try RequestFrame(parsing: frame.slice(from: 4, count: count))
      }
    }
  }
}

@Suite struct MessageTests {
  @Test func emptyMessagesOfAllVersionsAreReadAsTheyWereWritten() throws {
    func check<Request: KafkaRequest>(_: Request.Type) throws {
      for version in Request.call.versions {
        let request = try Request().written(Request.call, version)
        #expect(try Request(request, Request.call, version).written(Request.call, version) == request)
        let response = try Request.Response().written(Request.call, version)
        #expect(
          try Request.Response(response, Request.call, version).written(Request.call, version) == response)
      }
    }
    for request in KafkaCall.requests { try check(request) }
  }

  @Test func stringsThatAreTooLongForTheirVersionAreCut() throws {
    // The last character would end after 32767 bytes.
    let id = String(repeating: "a", count: 32_766) + "é"
    let request = HeartbeatRequest { $0.groupID = id }
    let call = HeartbeatRequest.call
    #expect(try HeartbeatRequest(request.written(call, 4), call, 4).groupID == id)
    #expect(try HeartbeatRequest(request.written(call, 3), call, 3).groupID == String(id.dropLast()))
  }

  @Test func largeFieldsAreNotCopied() throws {
    let records = ByteBuffer(repeatElement(7, count: 1 << 20))
    let request = ProduceRequest {
      $0.topics = [
        .init { $0.partitions = [.init { $0.records = records }, .init { $0.records = records }] }
      ]
    }
    var coder = MessageCoder(writingVersion: 9, isFlexible: true)
    var copy = request
    try copy.code(&coder)
    let parts = coder.finish()
    #expect(parts.count == 5)
    #expect(
      try ProduceRequest(joined(parts), ProduceRequest.call, 9).topics[0].partitions[1].records == records)
  }
}
