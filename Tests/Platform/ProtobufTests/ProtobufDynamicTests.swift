import Core
import JSON
import Protobuf
import TestKit
import Testing

/// Types of Schemas/testing with generated code.
private enum Subject {
  static let types: [any Message.Type] = [
    Varve_Testing_Everything.self, Varve_Testing_Everything.Nested.self, Varve_Testing_Batch.self,
    Varve_Testing_Little.self, Varve_Testing_Nothing.self, Varve_Testing_Proto2_Defaults.self,
    Varve_Testing_Proto2_Extended.self, Varve_Testing_OddNames_Collisions.self,
    Varve_Testing_OddNames_Circle.self, Google_Protobuf_Any.self, Google_Protobuf_Duration.self,
    Google_Protobuf_Empty.self, Google_Protobuf_FieldMask.self, Google_Protobuf_Int64Value.self,
    Google_Protobuf_ListValue.self, Google_Protobuf_Struct.self, Google_Protobuf_Timestamp.self,
    Google_Protobuf_Value.self,
  ]

}

private let name = "varve.testing.Everything"

/// The error of the generated code for these bytes; nil if it accepts them.
private func generatedRefusal(_ type: any Message.Type, _ bytes: [UInt8]) -> ProtobufError? {
  do {
    try decode(type, bytes)
    return nil
  } catch {
    return error as? ProtobufError
  }
}

/// Throws if the bytes are not a JSON document.
private func checkJSON(_ json: ByteBuffer) throws(JSONError) {
  var reader = try JSONReader(
    json.readable, limits: JSONLimits(depthMaximum: JSONLimits.deepestPossible))
  try reader.skipValue()
  try reader.finish()
}

private func decode(_ type: (some Message).Type, _ bytes: [UInt8]) throws {
  _ = try type.init(serializedBytes: bytes)
}

@Suite("Protobuf from descriptors") struct ProtobufDynamicTests {
  private let types: ProtobufDescriptors

  init() throws { types = try TestTypes.descriptors.get() }

  private func json(
    _ bytes: [UInt8], of name: String = name, options: ProtobufDynamicJSONOptions = .init()
  ) throws(ProtobufDynamicError) -> String {
    String(
      decoding: [UInt8](try types.jsonUTF8Bytes(of: name, bytes: bytes.span.bytes, options: options)),
      as: UTF8.self)
  }

  private func refusal(
    _ bytes: [UInt8], of name: String = name, options: ProtobufDynamicJSONOptions = .init()
  ) -> ProtobufDynamicError? {
    do throws(ProtobufDynamicError) {
      _ = try json(bytes, of: name, options: options)
      return nil
    } catch {
      return error
    }
  }

  /// Random messages convert to JSON, or fail with the same error as the generated code.
  @Test(arguments: 0..<4 as Range<UInt64>)
  func takesWhatGeneratedMessagesTake(seed: UInt64) throws {
    var random = RandomDescribed(
      types: types, anyTypes: Subject.types.map { $0.protoMessageName },
      generator: SeededGenerator(seed: 100 + seed))
    var options = ProtobufDynamicJSONOptions()
    options.preserveProtoFieldNames = seed == 1
    options.includeDefaultValues = seed == 2
    options.alwaysPrintEnumsAsInts = seed == 3
    var written = 0
    for type in Subject.types {
      for _ in 0..<60 {
        let bytes = random.message(type.protoMessageName)
        let error = refusal(bytes, of: type.protoMessageName, options: options)
        if let expected = generatedRefusal(type, bytes) {
          #expect(error?.reason == .malformed(expected), "\(type.protoMessageName) \(bytes)")
        } else if error == nil {
          let json = try types.jsonUTF8Bytes(
            of: type.protoMessageName, bytes: bytes.span.bytes, options: options)
          try checkJSON(json)
          written += 1
        }
      }
    }
    #expect(written > Subject.types.count * 40, "\(written)")
  }

  /// Messages with one changed byte fail with the same error as the generated code.
  @Test func refusesWhatGeneratedMessagesRefuse() throws {
    var generator = SeededGenerator(seed: 31)
    var random = RandomEverything(generator: SeededGenerator(seed: 32))
    var refused = 0
    for _ in 0..<800 {
      var bytes = random.message()
      if bytes.isEmpty { continue }
      let index = Int.random(in: 0..<bytes.count, using: &generator)
      switch Int.random(in: 0..<3, using: &generator) {
      case 0: bytes[index] ^= UInt8(1 << Int.random(in: 0..<8, using: &generator))
      case 1: bytes.removeSubrange(index...)
      default: bytes.remove(at: index)
      }
      guard let expected = generatedRefusal(Varve_Testing_Everything.self, bytes) else { continue }
      #expect(refusal(bytes)?.reason == .malformed(expected), "\(bytes)")
      refused += 1
    }
    #expect(refused > 100)
  }

  /// Google's Python implementation parses the JSON as the same message.
  @Test func saysWhatPythonReads() throws {
    var requests = ""
    for line in try ProtobufPeers.python("random 41 150\n") {
      let words = line.split(separator: " ")
      let bytes = try ByteBuffer(peerWord: words[0])
      let json = try types.jsonUTF8Bytes(of: name, bytes: bytes.readable)
      requests += "same \(words[0]) \(words[0]) \(json.peerWord)\n"
    }
    let verdicts = try ProtobufPeers.python(requests)
    #expect(verdicts.count == 150)
    for verdict in verdicts { #expect(verdict == "ok") }
  }

  @Test func writesWhereTheWriterStands() throws {
    let bytes = WireWriter.bytes { $0.field(3, varint: 5) }
    var writer = JSONWriter(style: .pretty(indent: 1))
    writer.beginObject()
    writer.key("value")
    try types.json(of: name, bytes: bytes.span.bytes, into: &writer)
    writer.key("more")
    writer.bool(true)
    writer.endObject()
    #expect(
      String(decoding: [UInt8](writer.finish()), as: UTF8.self)
        == "{\n \"value\": {\n  \"plainInt32\": 5\n },\n \"more\": true\n}")
  }

  /// Errors carry the path of the field.
  @Test func saysWhereInTheMessage() throws {
    let nested = { (bytes: [UInt8]) in WireWriter.bytes { $0.field(18, bytes) } }
    let cut: [UInt8] = [0x18]
    let at = { (byte: Int, field: Int) in ProtobufPosition(byte: byte, field: field) }
    let list = WireWriter.bytes {
      $0.field(52, [])
      $0.field(52, WireWriter.bytes { $0.field(2, [0xff]) })
    }
    let entry = WireWriter.bytes { $0.field(83, WireWriter.bytes { $0.field(2, [0x08]) }) }
    let duration = WireWriter.bytes { $0.field(1, varint: UInt64.max >> 1) }
    let any = { (content: [UInt8]) in
      WireWriter.bytes {
        $0.field(
          103,
          WireWriter.bytes {
            $0.field(1, Array("x/varve.testing.Everything".utf8))
            $0.field(2, content)
          })
      }
    }
    let cases: [([UInt8], String, ProtobufDynamicError.Reason?)] = [
      (cut, "plain_int32", .malformed(.truncated(at(1, 3)))),
      ([0x00], "", .malformed(.fieldNumberZero(at(1, 0)))),
      ([0xf8, 0xff, 0x01], "", .malformed(.truncated(at(3, 4095)))),
      (
        nested(nested(cut)), "plain_everything.plain_everything.plain_int32", .malformed(.truncated(at(7, 3)))
      ),
      (list, "repeated_nested[1].text", .malformed(.notUTF8(at(8, 2)))),
      (entry, "map_int32_nested.value.number", .malformed(.truncated(at(6, 1)))),
      (WireWriter.bytes { $0.field(38, [0x01, 0x80]) }, "repeated_int32", .malformed(.truncated(at(5, 38)))),
      (nested(WireWriter.bytes { $0.field(104, duration) }), "plain_everything.known_duration", nil),
      (any(cut), "known_any.value.plain_int32", .malformed(.truncated(at(1, 3)))),
      (
        any(any(WireWriter.bytes { $0.field(104, duration) })),
        "known_any.value.known_any.value.known_duration", nil
      ),
    ]
    for (bytes, path, reason) in cases {
      let error = try #require(refusal(bytes), "accepted \(bytes)")
      #expect(error.path == path, "\(error)")
      if let reason {
        #expect(error.reason == reason, "\(bytes)")
      } else if case .json(.notRepresentable("google.protobuf.Duration", _)) = error.reason {
        continue
      } else {
        Issue.record("\(error)")
      }
    }
    #expect(refusal([], of: "varve.testing.Missing")?.reason == .unknownMessage("varve.testing.Missing"))
  }

  @Test func listsUnknownFieldsWhenAsked() throws {
    var options = ProtobufDynamicJSONOptions()
    options.listsUnknownFields = true
    let bytes = WireWriter.bytes {
      $0.field(3, varint: 1)
      $0.field(601, varint: .max)
      $0.tag(602, 1)
      $0.fixed(2, bytes: 8)
      $0.field(603, [1, 2])
      $0.tag(604, 3)
      $0.field(1, varint: 7)
      $0.tag(604, 4)
      $0.tag(605, 5)
      $0.fixed(3, bytes: 4)
      $0.field(
        103,
        WireWriter.bytes {
          $0.field(1, Array("x/nobody.Knows".utf8))
          $0.field(2, [0x08, 0x01])
        })
    }
    #expect(
      try json(bytes, options: options)
        == #"{"plainInt32":1,"knownAny":{"@type":"x/nobody.Knows","@unknown":[{"field":1,"varint":"1"}]},"#
        + #""@unknown":[{"field":601,"varint":"18446744073709551615"},{"field":602,"fixed64":"2"},"#
        + #"{"field":603,"bytes":"AQI="},{"field":604,"group":[{"field":1,"varint":"7"}]},"#
        + #"{"field":605,"fixed32":3}]}"#)
    #expect(refusal(bytes)?.reason == .json(.unknownType("x/nobody.Knows")))
    #expect(refusal(bytes)?.path == "known_any.value")
    #expect(try json([0x08, 0x05], of: "google.protobuf.Empty") == "{}")
    #expect(
      try json([0x08, 0x05], of: "google.protobuf.Empty", options: options)
        == #"{"@unknown":[{"field":1,"varint":"5"}]}"#)
  }

  /// Groups have no generated code.
  @Test func readsGroups() throws {
    let set = DescriptorWriter.set([
      DescriptorWriter.file(
        "g.proto",
        messages: [
          DescriptorWriter.message(
            "M",
            [
              .init("group", 1, type: 10, typeName: ".M"),
              .init("groups", 2, label: 3, type: 10, typeName: ".M"),
              .init("n", 3, type: 5),
            ])
        ])
    ])
    let types = try ProtobufDescriptors(fileDescriptorSet: set.span.bytes)
    let read = { (bytes: [UInt8]) throws in
      String(decoding: [UInt8](try types.jsonUTF8Bytes(of: "M", bytes: bytes.span.bytes)), as: UTF8.self)
    }
    // Group 1 occurs twice and is merged. Group 2 is repeated.
    #expect(
      try read([0x0b, 0x18, 1, 0x0c, 0x13, 0x14, 0x0b, 0x0b, 0x0c, 0x0c, 0x13, 0x18, 2, 0x14])
        == #"{"group":{"group":{},"n":1},"groups":[{},{"n":2}]}"#)
    for bad in [[0x0b], [0x0b, 0x14], [0x0c], [0x0b, 0x18, 1]] as [[UInt8]] {
      #expect(throws: ProtobufDynamicError.self, "\(bad)") { try read(bad) }
    }
    let deep = [UInt8](repeating: 0x0b, count: 100) + [UInt8](repeating: 0x0c, count: 100)
    #expect(try read(deep).count > 100)
    #expect(throws: ProtobufDynamicError.self) { try read([0x0b] + deep + [0x0c]) }
  }

  /// Each limit accepts its exact value and rejects one more.
  @Test func keepsLimits() throws {
    var deep: [UInt8] = []
    for _ in 0..<3 { deep = WireWriter.bytes { $0.field(18, deep) } }
    var any: [UInt8] = []
    for _ in 0..<3 {
      let content = any
      any = WireWriter.bytes {
        $0.field(1, Array("x/google.protobuf.Any".utf8))
        $0.field(2, content)
      }
    }
    let elements = WireWriter.bytes {
      $0.field(3, varint: 1)
      $0.field(38, [1, 2])
      $0.field(67, [])
    }
    let cases: [(String, [UInt8], (inout ProtobufDynamicJSONOptions, Int) -> Void, Int)] = [
      (name, deep, { $0.limits.depth = $1 }, 3),
      ("google.protobuf.Any", any, { $0.limits.depth = $1 }, 3),
      (name, elements, { $0.limits.elements = $1 }, 4),
      (name, elements, { $0.limits.messageBytes = $1 }, elements.count),
      (name, WireWriter.bytes { $0.field(14, [97, 98]) }, { $0.limits.fieldBytes = $1 }, 2),
      // `{"plainInt32":1,"repeatedInt32":[1,` precedes the last value.
      (name, elements.dropLast(3), { $0.jsonBytes = $1 }, #"{"plainInt32":1,"repeatedInt32":[1"#.utf8.count),
    ]
    for (type, bytes, set, limit) in cases {
      var options = ProtobufDynamicJSONOptions()
      set(&options, limit)
      #expect(refusal(bytes, of: type, options: options) == nil, "\(limit)")
      set(&options, limit - 1)
      #expect(refusal(bytes, of: type, options: options) != nil, "\(limit - 1)")
    }
  }
}
