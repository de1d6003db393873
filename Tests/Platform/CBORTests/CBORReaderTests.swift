import CBOR
import CBORTestKit
import Core
import Testing

@Suite struct CBORReaderTests {
  /// The error of reading all of `hex` with `body`.
  private func error(
    _ hex: String, _ options: CBORReadingOptions = CBORReadingOptions(),
    _ body: (inout CBORReader) throws(CBORError) -> Void
  ) -> CBORError? {
    let message = bytes(cbor: hex)
    do throws(CBORError) {
      var reader = try CBORReader(message, options: options)
      try body(&reader)
      try reader.finish()
      return nil
    } catch {
      return error
    }
  }

  @Test func readsARequestFieldByField() throws {
    // {"id": 7, "to": [1, -2], "raw": h'ff', "ok": true, "at": 1.5, "new": {"x": [1]}}
    let message = bytes(
      cbor: "a6 626964 07 62746f 820121 63726177 41ff 626f6b f5 626174 f93e00 636e6577 a161788101"
    )
    var reader = try CBORReader(message)
    var seen: [String] = []
    #expect(try reader.beginMap() == 6)
    while try reader.hasNext() {
      switch try reader.readTextView() {
      case "id": seen.append("id \(try reader.readInteger(UInt8.self))")
      case "to":
        #expect(try reader.beginArray() == 2)
        while try reader.hasNext() { seen.append("to \(try reader.readInteger(Int.self))") }
      case "raw": seen.append("raw \(try reader.readBytes())")
      case "ok": seen.append("ok \(try reader.readBool())")
      case "at": seen.append("at \(try reader.readDouble())")
      default: try reader.skip()
      }
    }
    try reader.finish()
    #expect(seen == ["id 7", "to 1", "to -2", "raw 1 bytes: ff", "ok true", "at 1.5"])
  }

  @Test("integers that do not fit are refused")
  func integers() throws {
    func read<Integer: FixedWidthInteger>(_ hex: String, _ type: Integer.Type) throws -> Integer {
      let message = bytes(cbor: hex)
      var reader = try CBORReader(message)
      return try reader.readInteger(type)
    }
    #expect(try read("1bffffffffffffffff", UInt64.self) == .max)
    #expect(try read("1b7fffffffffffffff", Int64.self) == .max)
    #expect(try read("3b7fffffffffffffff", Int64.self) == .min)
    #expect(try read("3bffffffffffffffff", Int128.self) == -18_446_744_073_709_551_616)
    #expect(try read("387f", Int8.self) == -128)
    #expect(throws: CBORError.outOfRange(at: 0)) { try read("1b8000000000000000", Int64.self) }
    #expect(throws: CBORError.outOfRange(at: 0)) { try read("3b8000000000000000", Int64.self) }
    #expect(throws: CBORError.outOfRange(at: 0)) { try read("3880", Int8.self) }
    #expect(throws: CBORError.outOfRange(at: 0)) { try read("20", UInt64.self) }
    #expect(throws: CBORError.outOfRange(at: 0)) { try read("190100", UInt8.self) }
  }

  @Test("type mismatches name the expected and the found type")
  func mismatches() {
    #expect(
      error("6161") { (reader) throws(CBORError) in _ = try reader.readInteger(Int.self) }
        == .typeMismatch(expected: .integer, found: .text, at: 0))
    #expect(
      error("00") { (reader) throws(CBORError) in _ = try reader.readText() }
        == .typeMismatch(expected: .text, found: .unsigned, at: 0))
    #expect(
      error("20") { (reader) throws(CBORError) in _ = try reader.readBytes() }
        == .typeMismatch(expected: .bytes, found: .negative, at: 0))
    #expect(
      error("f4") { (reader) throws(CBORError) in _ = try reader.readDouble() }
        == .typeMismatch(expected: .float, found: .bool, at: 0))
    #expect(
      error("f6") { (reader) throws(CBORError) in _ = try reader.readBool() }
        == .typeMismatch(expected: .bool, found: .null, at: 0))
    #expect(
      error("f7") { (reader) throws(CBORError) in try reader.readNull() }
        == .typeMismatch(expected: .null, found: .undefined, at: 0))
    #expect(
      error("f93c00") { (reader) throws(CBORError) in try reader.readUndefined() }
        == .typeMismatch(expected: .undefined, found: .float, at: 0))
    #expect(
      error("80") { (reader) throws(CBORError) in _ = try reader.beginMap() }
        == .typeMismatch(expected: .map, found: .array, at: 0))
    #expect(
      error("a0") { (reader) throws(CBORError) in _ = try reader.beginArray() }
        == .typeMismatch(expected: .array, found: .map, at: 0))

    #expect(
      error("e0") { (reader) throws(CBORError) in _ = try reader.readBool() }
        == .typeMismatch(expected: .bool, found: .simple, at: 0))
  }

  @Test("a caller cannot read past the end of its container")
  func staysInside() {
    #expect(
      error("828101 02") { (reader) throws(CBORError) in
        try reader.beginArray()
        try reader.beginArray()
        _ = try reader.readInteger(Int.self)
        _ = try reader.readInteger(Int.self)
      } == .endOfContainer(at: 3))
    #expect(
      error("829f01ff 02") { (reader) throws(CBORError) in
        try reader.beginArray()
        try reader.beginArray()
        _ = try reader.readInteger(Int.self)
        _ = try reader.readInteger(Int.self)
      } == .unexpectedBreak(at: 3))
    #expect(
      error("0001") { (reader) throws(CBORError) in
        _ = try reader.readInteger(Int.self)
        _ = try reader.readInteger(Int.self)
      } == .endOfContainer(at: 1))
  }

  @Test("unread and trailing items are refused")
  func leftovers() {
    #expect(
      error("0001") { (reader) throws(CBORError) in try reader.skip() } == .trailingBytes(count: 1, at: 1))
    #expect(error("00") { (_) throws(CBORError) in } == .unreadItems(at: 0))
    #expect(error("8100") { (reader) throws(CBORError) in try reader.beginArray() } == .unreadItems(at: 1))
    #expect(error("") { (reader) throws(CBORError) in try reader.skip() } == .truncated(at: 0))
  }

  @Test(
    "nextKind reports the kind of the next item",
    arguments: [
      ("00", CBORKind.unsigned), ("20", .negative), ("40", .bytes), ("60", .text), ("80", .array),
      ("a0", .map),
      ("c000", .tag), ("f4", .bool), ("f5", .bool), ("f6", .null), ("f7", .undefined), ("e0", .simple),
      ("f820", .simple), ("f90000", .float), ("fa00000000", .float), ("fb0000000000000000", .float),
      ("ff", .end),
    ])
  func kinds(_ hex: String, _ kind: CBORKind) throws {
    let message = bytes(cbor: hex)
    #expect(try CBORReader(message).nextKind() == kind)
  }

  @Test("floats of every width, exactly")
  func floats() throws {
    func double(_ hex: String) throws -> Double {
      let message = bytes(cbor: hex)
      var reader = try CBORReader(message)
      return try reader.readDouble()
    }
    #expect(try double("f93e00") == 1.5)
    #expect(try double("fa3fc00000") == 1.5)
    #expect(try double("fb3ff199999999999a") == 1.1)
    #expect(try double("f97e01").bitPattern == 0x7ff8_0400_0000_0000)
  }

  @Test("chunked strings are joined; views of them are refused")
  func chunks() throws {
    let message = bytes(cbor: "82 7f 61c3 ff 5fff")
    #expect(throws: CBORError.invalidUTF8(at: 2)) { try CBORValue(decoding: message) }
    let whole = bytes(cbor: "83 7f 62c3bc 60 6161 ff 5f 4101 40 ff 7fff")
    #expect(try CBORValue(decoding: whole) == ["\u{fc}a", .bytes(bytes(cbor: "01")), ""])
    #expect(
      error("7f6161ff") { (reader) throws(CBORError) in _ = try reader.readTextView() }
        == .chunkedString(at: 0))
  }

  @Test(
    "invalid UTF-8 is refused",
    arguments: [
      "61ff", "62c328", "63e28228", "63eda080", "64f4908080", "62c080", "6b 6161616161616161 c328 61",
      "7f 61c3 61bc ff", "a1 61ff 00", "81 61 80",
    ])
  func invalidUTF8(_ hex: String) throws {
    func isExpected(_ error: (any Error)?) -> Bool {
      if case .invalidUTF8? = error as? CBORError { true } else { false }
    }
    #expect { try CBORValue(decoding: bytes(cbor: hex)) } throws: { isExpected($0) }
    let skipped = error(hex) { (reader) throws(CBORError) in try reader.skip() }
    #expect(isExpected(skipped))
  }

  @Test("byte strings are copied or share the message")
  func sharing() throws {
    var message = bytes(cbor: "43010203")
    let shared = try CBORValue(decoding: message, options: CBORReadingOptions(byteStrings: .shared))
    let copied = try CBORValue(decoding: message)
    // The shared string makes this a copy on write.
    message.withMutableReadableBytes { $0[1] = 9 }
    #expect(shared == .bytes(bytes(cbor: "010203")) && copied == shared)
  }

  @Test("spans can be decoded")
  func spans() throws {
    let message = bytes(cbor: "8201 4102")
    #expect(try CBORValue(decoding: message.readable) == [1, .bytes(bytes(cbor: "02"))])
  }
}

// Equality after RFC 8949's data model, maps, and diagnostic notation beyond appendix A.

@Suite("CBOR: values") struct CBORValueTests {
  @Test("equality and hashing")
  func equality() {
    let nan = CBORValue.float(.nan)
    let alike: [(CBORValue, CBORValue)] = [
      (nan, nan), ([1: 2, 3: 4], [3: 4, 1: 2]), ([["a": 1, "b": 2]], [["b": 2, "a": 1]]),
      (.tagged(1, 2), .tagged(1, 2)), (.bytes(bytes(cbor: "01")), .bytes(bytes(cbor: "01"))),
      (.simple(CBORSimple(1)!), .simple(CBORSimple(1)!)), (.undefined, .undefined),
    ]
    for (left, right) in alike {
      #expect(left == right && left.hashValue == right.hashValue)
    }
    let different: [CBORValue] = [
      0, 1, -1, 1.0, 0.0, .float(-0.0), false, true, .null, .undefined, "", "a", .bytes(ByteBuffer()),
      .bytes(bytes(cbor: "61")), [], [1], [:], [1: 1], [1: 2], [2: 1], .map([1: 1, 1: 1]),
      .map([1: 1, 1: 2]),
      .tagged(0, 0), .tagged(1, 0), .simple(CBORSimple(0)!), "\u{fc}", "u\u{308}", nan,
      .float(Double(bitPattern: 0x7ff8_0000_0000_0001)),
    ]
    for (index, left) in different.enumerated() {
      for (other, right) in different.enumerated() { #expect((left == right) == (index == other)) }
    }
    #expect(Set(different).count == different.count)
  }

  @Test("integers of any type")
  func integers() {
    #expect(CBORValue(Int64.min) == .negative(UInt64(Int64.max)) && CBORValue(UInt64.max) == .unsigned(.max))
    #expect(CBORValue.negative(127).integer(as: Int8.self) == -128)
    #expect(CBORValue.negative(128).integer(as: Int8.self) == nil)
    #expect(CBORValue.negative(0).integer(as: UInt8.self) == nil)
    #expect(CBORValue.unsigned(.max).integer(as: Int.self) == nil)
    #expect(CBORValue.float(1).integer(as: Int.self) == nil)
  }

  @Test("maps keep their order")
  func maps() {
    var map: CBORMap = ["b": 1, "a": 2]
    map["c"] = 3
    map["b"] = 4
    #expect(CBORValue.map(map).description == "{\"b\": 4, \"a\": 2, \"c\": 3}")
    map["a"] = nil
    #expect(map["a"] == nil && map["c"] == 3 && map.count == 2)
    var twice: CBORMap = [1: 1, 1: 2]
    #expect(twice[1] == 2)
    twice[1] = nil
    #expect(twice.count == 0)
  }

  @Test(
    "diagnostic notation escapes strings like JSON",
    arguments: [
      ("a\"b\\c\n\r\t\u{0}\u{7f}\u{85}", #""a\"b\\c\n\r\t\u0000\u007f\u0085""#),
      ("\u{6c34}\u{10151}", "\"\u{6c34}\u{10151}\""),
    ])
  func notation(_ text: String, _ expected: String) {
    #expect(CBORValue.text(text).description == expected)
  }

  @Test("CBORSimple excludes named and reserved values")
  func simples() {
    #expect((0...255).filter { CBORSimple($0) != nil } == Array(0...19) + Array(32...255))
  }

  @Test("error descriptions contain position and types")
  func errorTexts() {
    #expect(CBORError.stringTooLong(count: 9, maximum: 3, at: 7).description.contains("at byte 7"))
    #expect(
      CBORError.typeMismatch(expected: .integer, found: .text, at: 2).description
        == "CBOR at byte 2: expected integer, found text")
  }
}
