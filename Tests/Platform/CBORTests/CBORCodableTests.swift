import CBOR
import CBORTestKit
import Core
import JSON
import Protobuf
import Testing

@Suite struct CBORCodableTests {
  enum Kind: String, Codable { case pull, push }

  struct Inner: Codable, Equatable {
    var name: String
    var sizes: [UInt16]
  }

  struct Everything: Codable, Equatable {
    var id: UInt64 = .max
    var text = "t\u{fc}"
    var raw = ByteBuffer([1, 2, 3])
    var flag = true
    var small: Int8 = -128
    var wide: Int64 = .min
    var ratio = 0.1
    var single: Float = 0.1
    var kind = Kind.push
    var inner = Inner(name: "n", sizes: [1, 2, 65535])
    var inners = [Inner(name: "", sizes: []), Inner(name: "x", sizes: [7])]
    var none: String?
    var some: String? = "s"
    var byName = ["a": [1], "b": [2, 3]]
    var byNumber = [-1: "minus", 300: "many"]
    var numbers: [Double?] = [1, nil, .infinity]
    var blobs = [ByteBuffer([9]), ByteBuffer()]
  }

  @Test(
    "encoded values round-trip")
  func roundTrips() throws {
    let decoder = CBORDecoder()
    let message = try CBOREncoder().encode(Everything())
    #expect(try decoder.decode(Everything.self, from: message) == Everything())
  }

  @Test("structs are encoded as maps with text keys")
  func wire() throws {
    struct Message: Codable {
      var id = 7
      var data = ByteBuffer([0xab])
      var at = 1.5
      var gone: Int?
      var list = ["x"]
    }
    let message = try CBOREncoder().encode(Message())
    #expect(cborHex(message) == "a4626964076464617461" + "41ab626174f93e00646c697374816178")
  }

  @Test("dictionary keys are encoded as text; integer keys are ignored")
  func dictionaryKeys() throws {
    let names = ["01": 1, "1": 2, "x": 3, "-0": 4, "+1": 5]
    #expect(try CBORDecoder().decode([String: Int].self, from: CBOREncoder().encode(names)) == names)
    #expect(try CBORDecoder().decode([Int: Int].self, from: CBOREncoder().encode([5: 6])) == [5: 6])
    #expect(try CBORDecoder().decode([String: Int].self, from: bytes(cbor: "a2 6131 05 02 06")) == ["1": 5])
  }

  @Test("keys are found in any order; unknown keys are skipped")
  func lookup() throws {
    struct Three: Codable, Equatable { var c, a, b: Int }
    let small = bytes(cbor: "a5 6162 02 6179 82f600 6163 03 7f6161ff 01 04 05")
    #expect(try CBORDecoder().decode(Three.self, from: small) == Three(c: 3, a: 1, b: 2))
    var map = CBORMap((0..<200).map { CBORMap.Pair(.text("k\($0)"), CBORValue($0)) })
    map["a"] = 1
    map["b"] = 2
    map["c"] = 3
    let large = CBORValue.map(map).encoded()
    #expect(try CBORDecoder().decode(Three.self, from: large) == Three(c: 3, a: 1, b: 2))
    map["a"] = nil
    map["b"] = nil
    map["c"] = nil
    let numbers = try CBORDecoder().decode([String: Int].self, from: CBORValue.map(map).encoded())
    #expect(numbers.count == 200 && numbers["k150"] == 150)
  }

  @Test("missing, null and undefined decode as nil")
  func optionals() throws {
    struct Optional: Codable, Equatable { var a: Int?, b: String?, c: ByteBuffer?, d: [Int]?, e: Bool? }
    let message = bytes(cbor: "a4 6161 f6 6162 f7 6164 8101 6165 f5")
    #expect(
      try CBORDecoder().decode(Optional.self, from: message)
        == Optional(a: nil, b: nil, c: nil, d: [1], e: true))
    #expect(try CBORDecoder().decode(Int?.self, from: bytes(cbor: "f6")) == nil)
    #expect(try cborHex(CBOREncoder().encode([1, nil])) == "8201f6")
  }

  @Test("tags are skipped")
  func tags() throws {
    struct Tagged: Codable { var at: Int, list: [Double] }
    let message = bytes(cbor: "d9d9f7 a3 626174 c101 646c697374 c1 82 c1f93e00 02 6576616c7565 c102")
    let tagged = try CBORDecoder().decode(Tagged.self, from: message)
    #expect(tagged.at == 1 && tagged.list == [1.5, 2])
  }

  @Test(
    "numbers decode to types that can represent them",
    arguments: [
      ("fb3ff199999999999a", "1.1", true), ("1b0020000000000000", "9007199254740992.0", true),
      ("1b0020000000000001", "", false), ("3b001fffffffffffff", "-9007199254740992.0", true),
      ("3b0020000000000000", "", false), ("20", "-1.0", true), ("3bffffffffffffffff", "", false),
      ("6131", "", false),
    ])
  func doubles(_ hex: String, _ expected: String, _ isExact: Bool) throws {
    if isExact {
      #expect(try CBORDecoder().decode(Double.self, from: bytes(cbor: hex)).description == expected)
    } else {
      #expect(throws: DecodingError.self) { try CBORDecoder().decode(Double.self, from: bytes(cbor: hex)) }
    }
  }

  @Test("a Float is rounded to nearest, and refused on overflow")
  func floats() throws {
    #expect(try CBORDecoder().decode(Float.self, from: bytes(cbor: "fb3ff199999999999a")) == 1.1)
    #expect(try CBORDecoder().decode(Float.self, from: bytes(cbor: "f97c00")) == .infinity)
    #expect(try CBORDecoder().decode(Float.self, from: bytes(cbor: "f97e00")).isNaN)
    #expect(throws: DecodingError.self) {
      try CBORDecoder().decode(Float.self, from: bytes(cbor: "fb7e37e43c8800759c"))
    }
  }

  /// A message of the wrong type, with the coding path and kind of the expected error.
  struct InvalidMessage: Sendable {
    let hex: String
    let path: [String]
    let kind: String
  }

  @Test(
    "errors contain the coding path",
    arguments: [
      InvalidMessage(hex: "a1 646c697374 8201 6178", path: ["list", "Index 1"], kind: "typeMismatch"),
      InvalidMessage(hex: "a1 646c697374 8201 f93c00", path: ["list", "Index 1"], kind: "typeMismatch"),
      InvalidMessage(
        hex: "a1 646c697374 8201 1bffffffffffffffff", path: ["list", "Index 1"], kind: "dataCorrupted"),
      InvalidMessage(hex: "a1 646c697374 8201 f6", path: ["list", "Index 1"], kind: "valueNotFound"),
      InvalidMessage(hex: "a1 646c697374 01", path: ["list"], kind: "typeMismatch"),
      InvalidMessage(hex: "a0", path: ["list"], kind: "keyNotFound"),
      InvalidMessage(hex: "80", path: [], kind: "typeMismatch"),
      InvalidMessage(
        hex: "a2 646c697374 80 65696e6e6572 81 a1 646e616d65 01", path: ["inner", "Index 0", "name"],
        kind: "typeMismatch"),
      InvalidMessage(
        hex: "a2 646c697374 80 65696e6e6572 81 a0", path: ["inner", "Index 0", "name"], kind: "keyNotFound"),
      InvalidMessage(hex: "a1 646c697374 9f", path: [], kind: "malformed"),
      InvalidMessage(hex: "", path: [], kind: "malformed"),
      InvalidMessage(hex: "a1 646c697374 80 00", path: [], kind: "malformed"),
    ])
  func errorPaths(_ invalid: InvalidMessage) throws {
    struct Name: Codable { var name: String }
    struct Outer: Codable { var list: [Int], inner: [Name]? }
    #expect {
      try CBORDecoder().decode(Outer.self, from: bytes(cbor: invalid.hex))
    } throws: { error in
      let (context, kind): (DecodingError.Context, String)
      switch error as? DecodingError {
      case .typeMismatch(_, let found)?:
        context = found
        kind = "typeMismatch"
      case .valueNotFound(_, let found)?:
        context = found
        kind = "valueNotFound"
      case .dataCorrupted(let found)?:
        context = found
        kind = found.underlyingError is CBORError ? "malformed" : "dataCorrupted"
      case .keyNotFound(let key, let found)?:
        return invalid.kind == "keyNotFound"
          && (found.codingPath + [key]).map(\.stringValue) == invalid.path
      default: return false
      }
      return kind == invalid.kind && context.codingPath.map(\.stringValue) == invalid.path
    }
  }

  /// Encodes `keys`, duplicates included.
  struct Repeated: Encodable {
    var keys: [String]

    struct Key: CodingKey {
      var stringValue: String
      var intValue: Int?
      init(stringValue: String) { self.stringValue = stringValue }
      init?(intValue: Int) { nil }
    }

    func encode(to encoder: any Encoder) throws {
      var container = encoder.container(keyedBy: Key.self)
      for key in keys { try container.encode(1, forKey: Key(stringValue: key)) }
    }
  }

  @Test("encoding a duplicate key fails and leaves the buffer unchanged")
  func duplicateKeys() throws {
    let many = (0..<100).map { "k\($0)" }
    for keys in [["a", "a"], ["a", "b", "a"], many + ["k50"]] {
      var target = ByteBuffer([7])
      #expect(throws: EncodingError.self) {
        try CBOREncoder().encode(Repeated(keys: keys), into: &target)
      }
      #expect(target == ByteBuffer([7]))
    }
    #expect(
      try CBORDecoder().decode([String: Int].self, from: CBOREncoder().encode(Repeated(keys: many))).count
        == 100)
  }

  @Test("types without fields are encoded as empty maps")
  func empties() throws {
    struct Nothing: Codable, Equatable {}
    #expect(try cborHex(CBOREncoder().encode(Nothing())) == "a0")
    #expect(try cborHex(CBOREncoder().encode([Nothing(), Nothing()])) == "82a0a0")
    #expect(try CBORDecoder().decode([Nothing].self, from: bytes(cbor: "82a0a0")) == [Nothing(), Nothing()])
  }

  @Test(
    "single values of every type",
    arguments: ["00", "20", "f5", "6161", "4100", "f93e00", "8101", "a1616101"])
  func singleValues(_ hex: String) throws {
    let message = bytes(cbor: hex)
    let value = try CBORValue(decoding: message)
    switch value {
    case .unsigned: #expect(try CBORDecoder().decode(UInt32.self, from: message) == 0)
    case .negative: #expect(try CBORDecoder().decode(Int16.self, from: message) == -1)
    case .bool: #expect(try CBORDecoder().decode(Bool.self, from: message))
    case .text: #expect(try CBORDecoder().decode(String.self, from: message) == "a")
    case .bytes: #expect(try CBORDecoder().decode(ByteBuffer.self, from: message) == ByteBuffer([0]))
    case .float: #expect(try CBORDecoder().decode(Double.self, from: message) == 1.5)
    case .array: #expect(try CBORDecoder().decode(Set<UInt8>.self, from: message) == [1])
    case .map: #expect(try CBORDecoder().decode([String: Int8].self, from: message) == ["a": 1])
    default: Issue.record("unexpected \(value)")
    }
  }

  @Test("a decoder that escapes init(from:) keeps its message")
  func escapingDecoder() throws {
    struct Late: Decodable {
      let decoder: any Decoder
      init(from decoder: any Decoder) { self.decoder = decoder }
    }
    var message = bytes(cbor: "8263616263f5")
    let late = try CBORDecoder().decode(Late.self, from: message)
    message.withMutableReadableBytes { $0[2] = 0xff }
    message = ByteBuffer()
    var container = try late.decoder.unkeyedContainer()
    #expect(try container.decode(String.self) == "abc")
    #expect(try container.decode(Bool.self))

  }
}
