import Core
import Foundation
import TestKit
import Testing

/// The error that `body` throws.
func textError(_ body: () throws(TextError) -> Void) -> TextError? {
  do {
    try body()
    return nil
  } catch {
    return error
  }
}

@Suite struct HexTests {
  @Test func writesAndReadsEveryByte() throws {
    let bytes = ByteBuffer(UInt8.min...UInt8.max)
    let lower: String = Hex.encode(bytes.readable)
    let upper: String = Hex.encode(bytes.readable, letters: .upper)
    #expect(lower.hasPrefix("000102") && lower.hasSuffix("fdfeff") && lower.utf8.count == 512)
    #expect(upper == lower.uppercased())
    #expect(try Hex.decode(lower) == bytes)
    #expect(try Hex.decode(upper) == bytes)
    #expect(try Hex.decode(lower, letters: .lower) == bytes)
    #expect(try Hex.decode(upper, letters: .upper) == bytes)
    #expect(try Hex.decode("") == ByteBuffer())
    #expect(Hex.encode(ByteBuffer().readable) == "")
  }

  @Test(
    arguments: [
      ("0", .invalidLength(position: 1)), ("abc", .invalidLength(position: 3)),
      ("0g", .invalidCharacter(position: 1)), ("g0", .invalidCharacter(position: 0)),
      ("00 00", .invalidCharacter(position: 2)), ("0x00", .invalidCharacter(position: 1)),
      ("00é0", .invalidCharacter(position: 2)), ("0/", .invalidCharacter(position: 1)),
      (":0", .invalidCharacter(position: 0)), ("@0", .invalidCharacter(position: 0)),
      ("00\u{0}", .invalidCharacter(position: 2)),
      ("0000000x0", .invalidCharacter(position: 7)),
    ] as [(String, TextError)])
  func refusesInvalidText(text: String, error: TextError) {
    #expect(textError { () throws(TextError) in _ = try Hex.decode(text) } == error)
  }

  @Test func enforcesLetterCase() {
    #expect(
      textError { () throws(TextError) in _ = try Hex.decode("aaBB", letters: .lower) }
        == .invalidCharacter(position: 2))
    #expect(
      textError { () throws(TextError) in _ = try Hex.decode("AAbb", letters: .upper) }
        == .invalidCharacter(position: 2))
  }

  @Test func errorsLeaveBufferUnchanged() {
    for text in ["00ff0", "00ffgg", "0"] {
      var buffer = ByteBuffer("kept")
      let input = ByteBuffer(text)
      #expect(throws: TextError.self) { try Hex.decode(input.readable, into: &buffer) }
      #expect(buffer == ByteBuffer("kept"))
    }
  }
}

@Suite struct Base58Tests {
  @Test(arguments: [
    ("", ""), ("61", "2g"), ("626262", "a3gV"), ("636363", "aPEr"), ("516b6fcd0f", "ABnLTmg"),
    ("73696d706c792061206c6f6e6720737472696e67", "2cFupjhnEsSn59qHXstmK2ffpLv2"),
    ("00eb15231dfceb60925886b67d065299925915aeb172c06647", "1NS17iag9jJgTHD1VXjvLCEnZuQ3rJDE9L"),
    ("bf4f89001e670274dd", "3SEo3LWLoPntC"), ("572e4794", "3EFU7m"),
    ("ecac89cad93923c02321", "EJDM8drfXA6uyA"),
    ("10c8511e", "Rt5zm"), ("00000000000000000000", "1111111111"), ("0000287fb4cd", "11233QC4"), ("00", "1"),
    (
      "000111d38e5fc9071ffcd20b4a763cc9ae4f252bb4e48fd66a835e252ada93ff480d6dd43dc62a641155a5",
      "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
    ),
    ("48656c6c6f20576f726c6421", "2NEpo7TZRRrLZSi2U"),
    (
      "54686520717569636b2062726f776e20666f78206a756d7073206f76657220746865206c617a7920646f672e",
      "USm3fpXnKG5EUBx2ndxBDMPVciP5hGey2Jh4NDv6gmeo1LkMeiKrLJUUBk6Z"
    ),
  ])
  func matchesPublishedPairs(hex: String, text: String) throws {
    let bytes = try Hex.decode(hex)
    #expect(try Base58.encode(bytes.readable) == text)
    #expect(try Base58.decode(text) == bytes)
  }

  @Test func roundTrips() throws {
    var random = SeededGenerator(seed: 5)
    for length in 0..<150 {
      let zeros = Int(random.next() % 4)
      var bytes = [UInt8](repeating: 0, count: zeros)
      bytes += (0..<length).map { _ in UInt8(truncatingIfNeeded: random.next()) }
      let buffer = ByteBuffer(bytes)
      #expect(try Base58.decode(Base58.encode(buffer.readable)) == buffer)
    }
    let ones = ByteBuffer([UInt8](repeating: 0xff, count: Base58.bytesMaximum))
    #expect(try Base58.decode(Base58.encode(ones.readable)) == ones)
    let zeros = ByteBuffer([UInt8](repeating: 0, count: Base58.bytesMaximum))
    #expect(try Base58.decode(Base58.encode(zeros.readable)) == zeros)
  }

  @Test(arguments: ["0", "O", "I", "l", " ", "+", "é", "\u{0}"])
  func refusesInvalidCharacters(character: String) {
    for place in 0..<12 {
      let text =
        String(repeating: "1", count: place / 2) + String(repeating: "z", count: place - place / 2)
        + character
        + "zz"
      #expect(
        textError { () throws(TextError) in _ = try Base58.decode(text) }
          == .invalidCharacter(position: place))
    }
  }

  @Test func enforcesSizeLimits() throws {
    let long = ByteBuffer([UInt8](repeating: 1, count: Base58.bytesMaximum + 1))
    #expect(
      textError { () throws(TextError) in let _: String = try Base58.encode(long.readable) }
        == .tooLong(count: 1025, maximum: 1024))
    let text: String = try Base58.encode(long.readable, bytesMaximum: 2000)
    #expect(try Base58.decode(text, bytesMaximum: 1025) == long)
    #expect(
      textError { () throws(TextError) in _ = try Base58.decode(text) }
        == .tooLong(count: 1025, maximum: 1024))
    #expect(
      textError { () throws(TextError) in _ = try Base58.decode(String(repeating: "z", count: 5000)) }
        == .tooLong(count: 5000, maximum: 1409))
    #expect(
      textError { () throws(TextError) in _ = try Base58.decode("11111", bytesMaximum: 4) }
        == .tooLong(count: 5, maximum: 4))
  }

  @Test func appendsToABuffer() throws {
    var text = ByteBuffer("Q")
    try Base58.encode(ByteBuffer("a").readable, into: &text)
    #expect(text == ByteBuffer("Q2g"))
    var bytes = ByteBuffer("kept")
    #expect(throws: TextError.self) { try Base58.decode(ByteBuffer("2g0").readable, into: &bytes) }
    #expect(bytes == ByteBuffer("kept"))
    try Base58.decode(ByteBuffer("2g").readable, into: &bytes)
    #expect(bytes == ByteBuffer("kepta"))
  }
}

@Suite struct Base64Tests {
  @Test(arguments: [
    ("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v"), ("foob", "Zm9vYg=="), ("fooba", "Zm9vYmE="),
    ("foobar", "Zm9vYmFy"),
  ])
  func matchesRFC4648(bytes: String, text: String) throws {
    let unpadded = text.filter { $0 != "=" }
    let input = ByteBuffer(bytes)
    #expect(Base64.standard.encode(input.readable) == text)
    #expect(Base64.url.encode(input.readable) == unpadded)
    #expect(try Base64.standard.decode(text) == input)
    #expect(try Base64.url.decode(unpadded) == input)
    #expect(try Base64.lenient.decode(text) == input)
    #expect(try Base64.lenient.decode(unpadded) == input)
    #expect(Base64.lenient.encode(input.readable) == text)
    #expect(Base64(.url, padding: .required).encode(input.readable) == text)
    #expect(Base64(.standard, padding: .forbidden).encode(input.readable) == unpadded)
  }

  @Test func agreesWithFoundationAtEveryLength() throws {
    var random = SeededGenerator(seed: 3)
    for length in 0..<200 {
      let bytes = (0..<length).map { _ in UInt8(truncatingIfNeeded: random.next()) }
      let buffer = ByteBuffer(bytes)
      let text = Data(bytes).base64EncodedString()
      #expect(Base64.standard.encode(buffer.readable) == text)
      #expect(Base64.standard.encodedCount(of: length) == text.utf8.count)
      #expect(try Base64.standard.decode(text) == buffer)
      let url = text.filter { $0 != "=" }.map { $0 == "+" ? "-" : $0 == "/" ? "_" : $0 }
      #expect(Base64.url.encode(buffer.readable) == String(url))
      #expect(Base64.url.encodedCount(of: length) == url.count)
      #expect(try Base64.url.decode(String(url)) == buffer)
    }
  }

  @Test func variantsAcceptOnlyTheirAlphabet() throws {
    let bytes = ByteBuffer([0xfb, 0xef, 0xff, 0xff])
    #expect(Base64.standard.encode(bytes.readable) == "++///w==")
    #expect(Base64.url.encode(bytes.readable) == "--___w")
    #expect(try Base64.lenient.decode("+-/__w") == bytes)
    #expect(
      textError { () throws(TextError) in _ = try Base64.standard.decode("++__") }
        == .invalidCharacter(position: 2))
    #expect(
      textError { () throws(TextError) in _ = try Base64.url.decode("--+-") }
        == .invalidCharacter(position: 2))
    #expect(
      textError { () throws(TextError) in _ = try Base64.url.decode("--+") } == .invalidCharacter(position: 2)
    )
  }

  @Test(
    arguments: [
      (.standard, "Zg", .invalidPadding(position: 2)), (.standard, "Zg=", .invalidPadding(position: 2)),
      (.standard, "Zm8", .invalidPadding(position: 3)), (.standard, "Zm9v=", .invalidPadding(position: 4)),
      (.standard, "Zm9v==", .invalidPadding(position: 4)), (.standard, "Zg===", .invalidPadding(position: 3)),
      (.standard, "=", .invalidPadding(position: 0)), (.standard, "==", .invalidPadding(position: 0)),
      (.standard, "====", .invalidCharacter(position: 0)),
      (.standard, "Z===", .invalidCharacter(position: 1)),
      (.standard, "Zg==Zg==", .invalidCharacter(position: 2)), (.standard, "Z", .invalidLength(position: 1)),
      (.standard, "Zm9vY", .invalidLength(position: 5)),
      (.standard, "Zm9v\n", .invalidCharacter(position: 4)),
      (.standard, "Zm 9v", .invalidCharacter(position: 2)),
      (.standard, "Zm9v!m9v", .invalidCharacter(position: 4)),
      (.standard, "Zm9\u{ff}", .invalidCharacter(position: 3)),
      (.standard, "é==", .invalidCharacter(position: 0)),
      (.standard, "éé", .invalidCharacter(position: 0)),
      (.standard, "Zh==", .looseBits(position: 1)), (.standard, "Zm9=", .looseBits(position: 2)),
      (.standard, "Zm9vYm9=", .looseBits(position: 6)), (.url, "Zh", .looseBits(position: 1)),
      (.url, "Zg==", .invalidPadding(position: 2)), (.url, "Zm9v=", .invalidPadding(position: 4)),
      (.url, "Z", .invalidLength(position: 1)), (.lenient, "Zg=", .invalidPadding(position: 2)),
      (.lenient, "Zm8==", .invalidPadding(position: 3)), (.lenient, "Z", .invalidLength(position: 1)),
      (.lenient, "Z=", .invalidLength(position: 2)), (.lenient, "Z!", .invalidCharacter(position: 1)),
    ] as [(Base64, String, TextError)])
  func refusesInvalidText(variant: Base64, text: String, error: TextError) {
    #expect(textError { () throws(TextError) in _ = try variant.decode(text) } == error, "\(text)")
  }

  @Test func refusesCharactersOutsideAlphabet() {
    let alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
    for character in UInt8.min...UInt8.max where !alphabet.utf8.contains(character) {
      for place in 0..<10 {
        var text = Array("AAAAAAAAAA==".utf8)
        text[place] = character
        let input = ByteBuffer(text)
        var output = ByteBuffer("kept")
        let error = textError { () throws(TextError) in
          try Base64.standard.decode(input.readable, into: &output)
        }
        #expect(error == .invalidCharacter(position: place))
        #expect(output == ByteBuffer("kept"))
      }
    }
  }

  @Test func acceptsLooseBitsOnlyWhenEnabled() throws {
    var loose = Base64.url
    loose.takesLooseBits = true
    #expect(try loose.decode("Zh") == ByteBuffer("f"))
    #expect(try loose.decode("Zm9") == ByteBuffer("fo"))
    #expect(try Base64.lenient.decode("Zh==") == ByteBuffer("f"))
  }

  @Test func appendsToABuffer() throws {
    var text = ByteBuffer(">")
    Base64.standard.encode(ByteBuffer("foobar!").readable, into: &text)
    #expect(text == ByteBuffer(">Zm9vYmFyIQ=="))
    var bytes = ByteBuffer("<")
    try Base64.standard.decode(ByteBuffer("Zm9vYmFyIQ==").readable, into: &bytes)
    #expect(bytes == ByteBuffer("<foobar!"))
  }
}
