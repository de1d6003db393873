import Core
import KafkaTestKit
import TestKit
import Testing

@testable import KafkaProtocol

/// kafka-python's codec is generated from Kafka's own schemas, so its layouts are independent of ours.
@Suite("Interop of messages with kafka-python") struct MessageInteropTests {
  /// Defines the messages of Schemas/kafka by Kafka's schemas, whose names are the same.
  private static let definitions = """
    import random, struct, sys
    from kafka.protocol.api_message import ApiMessage
    from kafka.protocol.api_data import ApiData

    messages, data = {}, {}
    def message(name):
        if name not in messages:
            messages[name] = type(name, (ApiMessage,), {})
        return messages[name]

    def record(name):
        if name not in data:
            data[name] = type(name, (ApiData,), {})
        return data[name]

    """

  /// Prints messages with random fields: name, version, message, and the message with its header.
  private static let writer =
    definitions + """
      random.seed(23)
      NUMBERS = {'int8': 7, 'int16': 15, 'uint16': 15, 'int32': 31, 'int64': 63}

      def simple(type):
          if type in NUMBERS:
              limit = 1 << NUMBERS[type]
              return random.choice([0, 1, limit - 1, random.randrange(limit)] + ([] if type == 'uint16' else [-1, -limit]))
          if type == 'bool':
              return random.random() < 0.5
          if type == 'uuid':
              import uuid
              return uuid.UUID(int=random.getrandbits(128))
          size = random.choice([0, 1, 5, 40, 126, 127, 128])
          if type == 'string':
              return ''.join(random.choices('abc-\\u00e9\\u20ac', k=size))
          return random.randbytes(random.choice([size, 5000]) if type == 'records' else size)

      def value(field, version, depth):
          if field.nullable_for_version_q(version) and random.random() < 0.2:
              return None
          if field.is_struct_array():
              return [structure(field.array_of, field.data_class, version, depth + 1) for _ in range(random.randrange(4 - min(depth, 2)))]
          if field.is_array():
              return [simple(field.array_of._type_str) for _ in range(random.randrange(4))]
          if field.is_struct():
              return structure(field, field.data_class, version, depth + 1)
          return simple(field._type_str)

      def structure(struct, kind, version, depth=0):
          return kind(version=version, **{
              field.name: value(field, version, depth) for field in struct.fields.values()
              if field.for_version_q(version) and (field.tag is None or random.random() < 0.7)})

      for line in sys.stdin:
          name, first, last = line.split()
          for version in range(int(first), int(last) + 1):
              for _ in range(3):
                  if name.startswith('Consumer'):
                      kind = record(name)
                      print(name, version, structure(kind._struct, kind, version).encode().hex(), '-')
                      continue
                  kind = message(name)
                  one = structure(kind._struct, kind, version)
                  one.with_header(correlation_id=77, **(dict(client_id='t\\u00ebst') if kind.is_request() else {}))
                  header = one._header.encode(flexible=kind.flexible_version_q(version) and name != 'ApiVersionsResponse')
                  body = one.encode()
                  print(name, version, body.hex(), (struct.pack('>i', len(header + body)) + header + body).hex())
      """

  /// Prints the messages that it does not read as they were written.
  private static let reader =
    definitions + """
      for line in sys.stdin:
          name, version, text = line[:-1].split(' ')
          kind = message(name)
          try:
              one = kind.decode(bytes.fromhex(text), version=int(version))
              # It lacks this attribute when it was decoded without a header.
              one._header = None
              again = one.encode(version=int(version)).hex()
          except Exception as error:
              again = repr(error)
          if again != text:
              print(name, version, text[:200], again[:200])
      print('end')
      """

  private struct Sample {
    let name: String
    let version: Int16
    let message: ByteBuffer
    let frame: ByteBuffer?

    init(_ line: Substring) throws {
      let words = line.split(separator: " ", omittingEmptySubsequences: false)
      try #require(words.count == 4)
      name = String(words[0])
      version = try #require(Int16(words[1]))
      message = try ByteBuffer(hex: words[2])
      frame = words[3] == "-" ? nil : try ByteBuffer(hex: words[3])
    }
  }

  private static func samples(_ names: [(String, ClosedRange<Int16>)]) throws -> [Sample] {
    let input = names.map { "\($0) \($1.lowerBound) \($1.upperBound)\n" }.joined()
    return try InteropProgram.python(writer, input: input).split(separator: "\n").map { try Sample($0) }
  }

  /// The calls that kafka-python has, too.
  private static let requests = KafkaCall.requests.filter {
    ![ConsumerGroupHeartbeatRequest.call.key, ConsumerGroupDescribeRequest.call.key].contains($0.call.key)
  }

  @Test func readsAndWritesTheSameBytes() throws {
    let names = Self.requests.flatMap { request in
      let call = request.call
      return [("\(call.name)Request", call.versions), ("\(call.name)Response", call.versions)]
    }
    let samples = try Self.samples(names)
    #expect(samples.count == names.reduce(0) { $0 + $1.1.count } * 3)
    var codecs: [String: any MessageCodec] = [:]
    for request in Self.requests { Self.add(request, to: &codecs) }
    var random = SeededGenerator(seed: 5)
    var others = ""
    for sample in samples {
      let codec = try #require(codecs[sample.name])
      let label = "\(sample.name) \(sample.version) \(sample.message.hex.prefix(400))"
      let copy = try? codec.copy(sample.message, from: sample.version, to: sample.version)
      #expect(copy == sample.message, "\(label)")
      let frame = try #require(sample.frame)
      #expect(try codec.frame(frame, version: sample.version) == frame, "\(label)")
      // Every field is needed, so a message that ends too early cannot be read.
      for _ in 0..<4 where !sample.message.isEmpty {
        let part = sample.message.slice(
          from: 0, count: Int.random(in: 0..<sample.message.count, using: &random))
        #expect(throws: MessageCodingError.self, "\(label) cut at \(part.count)") {
          try codec.copy(part, from: sample.version, to: sample.version)
        }
      }
      // Written in another version, it has other fields, and null may have to be something else.
      let version = Int16.random(in: codec.call.versions, using: &random)
      others +=
        "\(sample.name) \(version) \(try codec.copy(sample.message, from: sample.version, to: version).hex)\n"
    }
    let differences = try InteropProgram.python(Self.reader, input: others)
    #expect(differences == "end\n")
  }

  private static func add<Request: KafkaRequest>(_: Request.Type, to codecs: inout [String: any MessageCodec])
  {
    codecs["\(Request.call.name)Request"] = RequestCodec<Request>()
    codecs["\(Request.call.name)Response"] = ResponseCodec<Request>()
  }

  @Test func readsAndWritesSubscriptionsAndAssignments() throws {
    let samples = try Self.samples([
      ("ConsumerProtocolSubscription", ConsumerProtocolSubscription.layout.versions),
      ("ConsumerProtocolAssignment", ConsumerProtocolAssignment.layout.versions),
    ])
    #expect(samples.count == 24)
    for sample in samples {
      let copy =
        sample.name == "ConsumerProtocolSubscription"
        ? try ConsumerProtocolSubscription(decoding: sample.message)?.encoded(version: sample.version)
        : try ConsumerProtocolAssignment(decoding: sample.message)?.encoded(version: sample.version)
      #expect(copy == sample.message, "\(sample.name) \(sample.version)")
    }
  }
}

/// Reads and writes the messages of one type.
private protocol MessageCodec {
  var call: KafkaCall { get }
  /// The same message, read in one version and written in another.
  func copy(_ message: ByteBuffer, from: Int16, to: Int16) throws(MessageCodingError) -> ByteBuffer
  /// The same message with its header.
  func frame(_ frame: ByteBuffer, version: Int16) throws(MessageCodingError) -> ByteBuffer
}

private struct RequestCodec<Request: KafkaRequest>: MessageCodec {
  var call: KafkaCall { Request.call }

  func copy(_ message: ByteBuffer, from: Int16, to: Int16) throws(MessageCodingError) -> ByteBuffer {
    try Request(message, call, from).written(call, to)
  }

  func frame(_ frame: ByteBuffer, version: Int16) throws(MessageCodingError) -> ByteBuffer {
    let parsed = try RequestFrame(parsing: frame.slice(from: 4, count: frame.count - 4))
    let request: Request = try parsed.message(limited: false)
    return request.frame(
      version: parsed.version, correlationID: parsed.correlationID, clientID: parsed.clientID)
  }
}

private struct ResponseCodec<Request: KafkaRequest>: MessageCodec {
  var call: KafkaCall { Request.call }

  func copy(_ message: ByteBuffer, from: Int16, to: Int16) throws(MessageCodingError) -> ByteBuffer {
    try Request.Response(message, call, from).written(call, to)
  }

  func frame(_ frame: ByteBuffer, version: Int16) throws(MessageCodingError) -> ByteBuffer {
    let isTagged = call.isFlexible(version) && call.name != "ApiVersions"
    let header = 8 + (isTagged ? 1 : 0)
    let response = try Request.Response(
      frame.slice(from: header, count: frame.count - header), call, version)
    let request = Request().frame(version: version, correlationID: 77, clientID: nil)
    let parsed = try RequestFrame(parsing: request.slice(from: 4, count: request.count - 4))
    return joined(parsed.response(to: Request.self, response))
  }
}
