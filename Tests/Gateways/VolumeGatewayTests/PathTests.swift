import Needles
import Testing

@testable import VolumeGateway

@Suite("Request paths") struct PathTests {
  /// `volume|needle|name|extension`, with a dash for a missing name.
  private func parts(_ path: String) -> String {
    Array(path.utf8).withUnsafeBytes { bytes in
      let parts = NeedlePath(bytes)
      func text(_ range: Range<Int>) -> String { String(decoding: bytes[range], as: UTF8.self) }
      return [
        text(parts.volume), text(parts.needle), parts.fileName.map(text) ?? "-", text(parts.fileExtension),
      ].joined(separator: "|")
    }
  }

  @Test(
    arguments: [
      ("/3,01637037d6", "3|01637037d6|-|"), ("/3,01637037d6.jpg", "3|01637037d6|-|.jpg"),
      ("/3/01637037d6", "3|01637037d6|-|"), ("/3/01637037d6.tar.gz", "3|01637037d6.tar|-|.gz"),
      ("/3/01637037d6/a b.css", "3|01637037d6|a b.css|.css"), ("/3/01637037d6/name", "3|01637037d6|name|"),
      ("/3/01637037d6/", "3|01637037d6||"), ("/3,01637037d6/x.pdf", "3,01637037d6|x|-|.pdf"),
      ("/3/.jpg", "3|.jpg|-|"), ("/3", "3||-|"), ("/", "||-|"), ("/3,", "3||-|"),
      ("/,01637037d6", "|01637037d6|-|"),
      ("/1,2,01637037d6", "1,2|01637037d6|-|"), ("/3.5,01637037d6", "3.5,01637037d6||-|"),
      ("/a/b/c/d", "d||-|"), ("/a/b/c/3,01637037d6", "3,01637037d6||-|"),
    ])
  func parsesPathByNumberOfSlashes(path: String, expected: String) { #expect(parts(path) == expected) }

  private func needle(_ text: String) throws -> String {
    try Array(text.utf8).withUnsafeBytes { bytes in
      let (id, cookie) = try NeedleName.needle(bytes)
      return "\(String(id.rawValue, radix: 16)) \(cookie)"
    }
  }

  @Test(
    arguments: [
      ("01637037d6", "1 637037d6"), ("1637037D6", "1 637037d6"), ("00000000000000012345678A", "1 2345678a"),
      ("ffffffffffffffff00000001", "ffffffffffffffff 00000001"), ("01637037d6_2", "3 637037d6"),
      ("01637037d6_", "1 637037d6"), ("010203040506789", "102030 40506789"),
    ])
  func parsesNeedleIDs(text: String, expected: String) throws { #expect(try needle(text) == expected) }

  @Test(
    arguments: [
      ("", "Invalid fid: "), ("12345678", "Invalid fid: 12345678"), ("01_23456789", "KeyHash is too short."),
      ("0123456789012345678901234", "KeyHash is too long."), ("01aabbccdd+1", nil), ("0x0102030405", nil),
      ("zz01020304", nil), ("01637037d6_x", nil), ("ffffffffffffffff01020304_1", nil), ("01 63703706", nil),
    ] as [(String, String?)])
  func rejectsInvalidNeedleIDs(text: String, explanation: String?) {
    let refusal = #expect(throws: RequestError.self) { _ = try needle(text) }
    if let explanation { #expect(refusal?.explanation == explanation) }
  }

  @Test(
    arguments: [
      ("3", 3), ("0003", 3), ("4294967295", 4_294_967_295), ("4294967297", 1), ("", nil), ("-1", nil),
      ("+1", nil),
      ("1,2", nil), ("x", nil), ("99999999999999999999999", nil), ("123456789x", nil),
    ] as [(String, UInt32?)])
  func parsesVolumeIDs(text: String, expected: UInt32?) {
    Array(text.utf8).withUnsafeBytes { bytes in
      #expect((try? NeedleName.volume(bytes))?.rawValue == expected)
    }
  }

  @Test(
    arguments: [
      ("/3,01637037d6", "/3,01637037d6"), ("/", "/"), ("/a/", "/a/"), ("/.../x", "/.../x"),
      ("/a.b/..c", "/a.b/..c"),
      ("//3,0a", "/3,0a"), ("/a/./b/", "/a/b/"), ("/a/b/..", "/a"), ("/a/b/.", "/a/b"), ("/..", "/"),
      ("/a/%2e/b", "/a/%2e/b"), ("/a//", "/a/"), ("/../../a", "/a"),
      ("//\u{301}a", "/\u{301}a"), ("/a/../\u{301}b", "/\u{301}b"), ("//\u{600}/", "/\u{600}/"),
    ])
  func normalizesPaths(path: String, expected: String) {
    #expect(PathNormalizer.cleaned(path) == expected)
    #expect(Array(path.utf8).withUnsafeBytes(PathNormalizer.isClean) == (path == expected))
  }
}

@Suite("Query parameters") struct QueryTests {
  private func query(_ text: String) -> RequestQuery { Array(text.utf8).withUnsafeBytes { RequestQuery($0) } }

  @Test func decodesValuesAndUsesFirstOccurrence() {
    let query = query("response-expires=Thu,+01+Jan&a=%C3%BC&a=2&empty&x=1=2")
    #expect(query["response-expires"] == "Thu, 01 Jan" && query["a"] == "ü")
    #expect(query["empty"] == "" && query["x"] == "1=2" && query["none"] == "" && query.error == nil)
  }

  @Test(
    arguments: [
      ("a=%zz&b=1", #"invalid URL escape "%zz""#), ("a=%z&b=1", #"invalid URL escape "%z""#),
      ("b=1&a=%", #"invalid URL escape "%""#), ("a;c=2&b=1", "invalid semicolon separator in query"),
      ("%g0=1&b=1&c=%", #"invalid URL escape "%g0""#),
    ])
  func skipsMalformedParametersAndKeepsError(text: String, explanation: String) {
    let query = query(text)
    #expect(query["b"] == "1" && query["a"] == "")
    #expect(query.error?.explanation == explanation)
  }

  @Test(
    arguments: [
      ("1", true), ("t", true), ("T", true), ("true", true), ("TRUE", true), ("True", true), ("tRUE", false),
      ("yes", false), ("0", false), ("", false),
    ])
  func acceptsSixWordsForTrue(word: String, isTrue: Bool) {
    #expect(query("dl=\(word)").isTrue("dl") == isTrue)
  }

  @Test func limitsParameterCount() {
    let most = query(String(repeating: "a&", count: RequestQuery.parametersMaximum))
    #expect(most.parameters.count == RequestQuery.parametersMaximum && most.error == nil)
    let more = query(String(repeating: "a&", count: RequestQuery.parametersMaximum) + "b=1")
    #expect(more.parameters.count == RequestQuery.parametersMaximum && more.error != nil)
  }
}
