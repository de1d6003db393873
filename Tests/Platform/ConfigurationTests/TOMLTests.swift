import Configuration
import Testing

@Suite struct TOMLTests {
  @Test(
    arguments: [
      ("", [:]),
      ("# nothing\r\n\n", [:]),
      ("a = 1", ["a": .integer(1)]),
      (
        "A.b-C = 'x\\y' # why\n\"d e\" = \"q\\\"\\u00e9\\t\"",
        ["a.b-c": .string("x\\y"), "d e": .string("q\"é\t")]
      ),
      (
        "[jwt.signing]\nkey = \"k\"\n[ jwt . signing . read ]\nkey = \"r\"\n",
        ["jwt.signing.key": .string("k"), "jwt.signing.read.key": .string("r")]
      ),
      ("[a.b]\nx = 1\n[a]\ny = 2", ["a.b.x": .integer(1), "a.y": .integer(2)]),
      ("a = true\nb=false", ["a": .boolean(true), "b": .boolean(false)]),
      (
        "a = +1_000\nb = 0xff\nc = -0\nd = 0o17\ne = 0b11",
        [
          "a": .integer(1000), "b": .integer(255), "c": .integer(0), "d": .integer(15), "e": .integer(3),
        ]
      ),
      ("a = 0.5\nb = 1e3\nc = -inf", ["a": .number(0.5), "b": .number(1000), "c": .number(-.infinity)]),
      (
        "a = [1, 'b', [true],\n # here\n]",
        ["a": .array([.integer(1), .string("b"), .array([.boolean(true)])])]
      ),
      ("a = { b = 1, c.d = 'e' }\nf = {}", ["a.b": .integer(1), "a.c.d": .string("e")]),
      ("a = \"\"\"\nx\n  \\\n  y\"\"\"\"", ["a": .string("x\n  y\"")]),
      ("a = '''\r\nx\\n'''", ["a": .string("x\\n")]),
    ] as [(String, [String: TOMLValue])])
  func parses(text: String, settings: [String: TOMLValue]) throws {
    #expect(try TOMLDocument(text).settings == settings)
  }

  @Test func namesAreCaseInsensitive() throws {
    let document = try TOMLDocument("[grpc.volume]\nallowed_commonNames = \"a\"")
    #expect(document["grpc.volume.allowed_commonNames"] == .string("a"))
    #expect(document["grpc.volume"] == nil)
  }

  @Test(arguments: [
    ("a", 1), ("a =", 1), ("= 1", 1), ("a = 1 b = 2", 1), ("a = 1\na = 2", 2), ("a = 1\na.b = 2", 2),
    ("a.b = 1\na = 2", 2), ("[a]\n[a]", 2), ("[a]\nb = 1\n[a.b]", 3), ("[a", 1), ("[[a]]", 1), ("[]", 1),
    ("a = \"x", 1), ("a = \"x\ny\"", 1), ("a = 'x\u{1}'", 1), ("a = \"\\q\"", 1), ("a = \"\\ud800\"", 1),
    ("a = \"\\u12\"", 1), ("a = \"\\ x\"", 1), ("a = \"\"\"x", 1), ("a = 01", 1), ("a = 1__0", 1),
    ("a = _1", 1),
    ("a = 1_", 1), ("a = 9223372036854775808", 1), ("a = 0x", 1), ("a = 1.", 1), ("a = .5", 1),
    ("a = --1", 1),
    ("a = yes", 1), ("a = 1979-05-27", 1), ("a = [1, 2", 1), ("a = [1 2]", 1), ("a = [{}]", 1),
    ("a = {b = 1", 1),
    ("a = {b = 1,}", 1), ("a = {b = 1, b = 2}", 1), ("\n\n# x\u{2}", 3), ("a = 1e999", 1),
    ("a = 1 # \u{7}", 1),
  ])
  func refusesInvalidDocuments(text: String, line: Int) {
    do {
      _ = try TOMLDocument(text)
      Issue.record("\(text) was read")
    } catch {
      #expect(error.line == line, "\(text): \(error)")
    }
  }

  @Test func enforcesLimits() throws {
    let deepest = TOMLDocument.depthMaximum
    let nested = { (depth: Int) in
      "a = " + String(repeating: "[", count: depth) + String(repeating: "]", count: depth)
    }
    #expect(throws: Never.self) { try TOMLDocument(nested(deepest)) }
    #expect(throws: TOMLError.self) { try TOMLDocument(nested(deepest + 2)) }
    let many = { (count: Int) in (0..<count).map { "a\($0) = 1\n" }.joined() }
    #expect(
      try TOMLDocument(many(TOMLDocument.settingsMaximum)).settings.count == TOMLDocument.settingsMaximum)
    #expect(throws: TOMLError.self) { try TOMLDocument(many(TOMLDocument.settingsMaximum + 1)) }
  }
}
