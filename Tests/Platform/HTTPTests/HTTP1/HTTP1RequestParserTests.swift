import Core
import HTTP
import Testing

@Suite("HTTP/1.1 request heads") struct HTTP1RequestParserTests {
  @Test func readsMethodTargetAndFields() throws {
    var parser = HTTP1RequestParser()
    var input = ByteBuffer(
      "GET /a/b?x=1&y HTTP/1.1\r\nHost: example.org\r\nX-Empty:\r\nAccept: \t text/html \t\r\n\r\nrest")
    let (head, framing) = try #require(try parser.next(from: &input))
    #expect(head.method == .get)
    #expect(head.target == "/a/b?x=1&y")
    #expect(head.path == "/a/b")
    #expect(head.query == "x=1&y")
    #expect(head.authority == "example.org")
    #expect(head.fields["accept"] == "text/html")
    #expect(head.fields["x-empty"] == "")
    #expect(head.fields["absent"] == nil)
    #expect(head.fields.count == 3)
    #expect(framing.keepsAlive)
    #expect(framing.body == .none)
    #expect(String(validating: input) == "rest")
  }

  @Test func parsesPipelinedRequests() throws {
    var parser = HTTP1RequestParser()
    var input = ByteBuffer("GET /1 HTTP/1.1\r\nHost: a\r\n\r\nGET /2 HTTP/1.1\r\nHost: a\r\n\r\nGET /3")
    #expect(try parser.next(from: &input)?.head.target == "/1")
    #expect(try parser.next(from: &input)?.head.target == "/2")
    #expect(try parser.next(from: &input) == nil)
    input.append(" HTTP/1.1\r\nHost: a\r\n\r\n")
    #expect(try parser.next(from: &input)?.head.target == "/3")
    #expect(input.isEmpty)
  }

  @Test(
    "An absolute target overrides Host",
    arguments: [
      ("http://b:8080/x/y?q=1", "b:8080", "/x/y", "q=1"), ("http://b", "b", "", nil),
      ("https://b?q", "b", "", "q"),
    ] as [(String, String, String, String?)])
  func absolute(target: String, authority: String, path: String, query: String?) throws {
    var parser = HTTP1RequestParser()
    var input = ByteBuffer("GET \(target) HTTP/1.1\r\nHost: ignored\r\n\r\n")
    let head = try #require(try parser.next(from: &input)).head
    #expect(head.authority == authority)
    #expect(head.path == path)
    #expect(head.query == query)
    #expect(head.fields["host"] == "ignored")
  }

  @Test func headSurvivesReuseOfInputBuffer() throws {
    var parser = HTTP1RequestParser()
    var input = ByteBuffer("GET /first HTTP/1.1\r\nHost: a\r\n\r\n")
    let first = try #require(try parser.next(from: &input)).head
    input.append("GET /other HTTP/1.1\r\nHost: b\r\n\r\n")
    let second = try #require(try parser.next(from: &input)).head
    #expect(first.target == "/first")
    #expect(second.target == "/other")
  }

  @Test func missingPathMeansRoot() throws {
    var parser = HTTP1RequestParser()
    var input = ByteBuffer("GET http://b HTTP/1.1\r\nHost: b\r\n\r\n")
    #expect(try parser.next(from: &input)?.head.pathSegments() == [""])
  }
}

@Suite("HTTP/1.1 request table") struct RequestTableTests {
  @Test(
    "Parses or refuses each request for every input split", arguments: RequestCase.all)
  func table(request: RequestCase) {
    #expect(RequestCase.outcome(request.text, pieces: [request.text.count]) == request.expected)
    #expect(RequestCase.outcome(request.text, pieces: [1]).withoutRest == request.expected.withoutRest)
    var random = SplitGenerator(state: UInt64(request.text.count))
    for _ in 0..<10 {
      let pieces = (0..<7).map { _ in Int.random(in: 1...9, using: &random) }
      #expect(RequestCase.outcome(request.text, pieces: pieces).withoutRest == request.expected.withoutRest)
    }
  }

  @Test func tableHasDistinctCases() {
    #expect(RequestCase.all.count >= 250)
    #expect(Set(RequestCase.all.map(\.text)).count == RequestCase.all.count, "a request stands there twice")
  }

  @Test("Limits are exact and have their own status")
  func limits() {
    var limits = HTTP1Limits()
    limits.lineBytesMaximum = 40
    limits.fieldBytesMaximum = 60
    limits.fieldsMaximum = 3
    limits.bodyBytesMaximum = 10
    let line = "GET / HTTP/1.1\r\nHost: a\r\n"
    func long(_ count: Int) -> String { String(repeating: "x", count: count) }
    let cases: [(String, String)] = [
      ("GET /\(long(26)) HTTP/1.1\r\nHost: a\r\n\r\n", "GET"),
      ("GET /\(long(27)) HTTP/1.1\r\nHost: a\r\n\r\n", "414"),
      ("GET /\(long(300))", "414"), (long(41), "more"), (long(42), "414"), ("GET /\(long(35))\r", "more"),
      // Host takes nine bytes with its line end, so the other field may have 51.
      ("\(line)a: \(long(46))\r\n\r\n", "GET"), ("\(line)a: \(long(47))\r\n\r\n", "431"),
      ("\(line)\(long(200))", "431"),
      ("\(line)a: 1\r\nb: 2\r\n\r\n", "GET"), ("\(line)a: 1\r\nb: 2\r\nc: 3\r\n\r\n", "431"),
      // An invalid line is refused before a later line that is too long.
      ("\(line)a b\r\nc: \(long(300))\r\n\r\n", "400"),
      ("\(line)Content-Length: 10\r\n\r\n", "GET"), ("\(line)Content-Length: 11\r\n\r\n", "413"),
    ]
    for (text, expected) in cases {
      for pieces in [[text.utf8.count], [1], [2, 5]] {
        let outcome = RequestCase.outcome(Array(text.utf8), pieces: pieces, limits: limits)
        #expect(outcome.hasPrefix(expected), "\(text.debugDescription) in pieces of \(pieces)")
      }
    }
  }

  @Test func bodyLimitZeroRefusesChunkedBodies() {
    var limits = HTTP1Limits()
    limits.bodyBytesMaximum = 0
    let chunked = Array("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n".utf8)
    #expect(RequestCase.outcome(chunked, pieces: [1], limits: limits) == "413")
    let empty = Array("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n".utf8)
    #expect(RequestCase.outcome(empty, pieces: [1], limits: limits) == "POST / a kept")
  }
}

extension String {
  /// The description without the remaining byte count, which depends on the input split.
  fileprivate var withoutRest: String {
    split(separator: " ").filter { !$0.hasPrefix("rest=") }.joined(separator: " ")
  }
}

/// SplitMix64 with a seed, so that failures repeat.
struct SplitGenerator: RandomNumberGenerator {
  var state: UInt64

  mutating func next() -> UInt64 {
    state &+= 0x9e37_79b9_7f4a_7c15
    var mixed = state
    mixed = (mixed ^ (mixed >> 30)) &* 0xbf58_476d_1ce4_e5b9
    mixed = (mixed ^ (mixed >> 27)) &* 0x94d0_49bb_1331_11eb
    return mixed ^ (mixed >> 31)
  }
}

/// A request with the expected result of parsing it.
struct RequestCase: Sendable, CustomTestStringConvertible {
  let text: [UInt8]
  /// The status of the error, or the request as `outcome` describes it.
  let expected: String

  init(_ text: String, _ status: Int) {
    self.text = Array(text.utf8)
    expected = "\(status)"
  }

  init(_ text: String, _ understood: String) {
    self.text = Array(text.utf8)
    expected = understood
  }

  init(bytes: [UInt8], _ status: Int) {
    text = bytes
    expected = "\(status)"
  }

  var testDescription: String { String(decoding: text, as: UTF8.self).debugDescription }

  /// The result of parsing `text` in pieces of the given sizes, which repeat.
  static func outcome(_ text: [UInt8], pieces: [Int], limits: HTTP1Limits = HTTP1Limits()) -> String {
    var parser = HTTP1RequestParser(limits: limits)
    var input = ByteBuffer()
    var position = 0
    var turn = 0
    while position < text.count {
      let end = min(position + pieces[turn % pieces.count], text.count)
      input.append(contentsOf: text[position..<end])
      position = end
      turn = turn + 1
      do throws(HTTP1Error) {
        if let (head, framing) = try parser.next(from: &input) {
          return describe(head, framing, rest: input.count + text.count - position)
        }
      } catch {
        return "\(error.asHTTPError.status.code)"
      }
    }
    return "more"
  }

  /// A line such as `GET / a kept`: method, target, authority, reuse of the connection, and other properties.
  private static func describe(_ head: HTTPRequestHead, _ framing: HTTP1Framing, rest: Int) -> String {
    var words = [
      "\(head.method)", head.target, head.authority ?? "-", framing.keepsAlive ? "kept" : "closed",
    ]
    switch framing.body {
    case .none: break
    case .exactly(let count): words.append("length=\(count)")
    case .unknown: words.append("chunked")
    }
    if framing.expectsContinue { words.append("expects") }
    if framing.offersUpgrade { words.append("upgrade") }
    if rest > 0 { words.append("rest=\(rest)") }
    return words.joined(separator: " ")
  }
}
