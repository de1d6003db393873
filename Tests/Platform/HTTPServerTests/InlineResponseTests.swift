import Core
import HTTP
import HTTPServer
import Observability
import Runtime
import TestKit
import Testing

/// Responds inline or from a task, and counts both.
final class InlineTestHandler: InlineHTTPHandler {
  let inline = TestCount()
  let regular = TestCount()
  private let responses: [String: HTTPResponse]

  init(_ responses: [String: HTTPResponse]) { self.responses = responses }

  func respondInline(to path: UnsafeRawBufferPointer, _ response: inout HTTPResponse, on loop: EventLoop)
    -> Bool
  {
    guard let found = responses[String(decoding: path, as: UTF8.self)] else { return false }
    response = found
    inline.increment()
    return true
  }

  func respond(to exchange: inout Exchange) async throws(HTTPError) {
    regular.increment()
    guard let found = responses[exchange.request.path] else {
      let body = try await exchange.collect(limit: 1 << 20)
      return try await exchange.respond(HTTPResponse(text: "\(exchange.request) \(body.count)"))
    }
    try await exchange.respond(found)
  }
}

/// A thread-safe counter.
final class TestCount: Sendable {
  private let count = LockedValue(0)
  var value: Int { count.withLock { $0 } }
  func increment() { count.withLock { $0 += 1 } }
}

@Suite struct InlineResponseTests {
  static func get(_ path: String, _ fields: String = "") -> String {
    "GET \(path) HTTP/1.1\r\nHost: a\r\nUser-Agent: test\r\n\(fields)\r\n"
  }

  private static func bytes(_ count: Int) -> ByteBuffer {
    let period = String(decoding: (0..<90).map { UInt8(0x21 + $0 * 7 % 90) }, as: UTF8.self)
    return ByteBuffer(String(repeating: period, count: count / 90 + 1)).slice(from: 0, count: count)
  }

  /// Runs `client` with a server without access log. The clock stands still, so that no client times out on a
  /// busy machine.
  private func with<Result: Sendable>(
    _ handler: some HTTPHandler, time: any TimeSource = ManualTime(),
    configure: (inout HTTPServer.Configuration) -> Void = { _ in },
    _ client: @escaping @Sendable (inout TestClient) async throws -> Result
  ) async throws -> Result {
    try await ServerFixture.with(
      handler, time: time,
      configure: {
        $0.accessLogLevel = nil
        configure(&$0)
      }, { try await $0.connect(client) })
  }

  @Test(
    "Inline and regular responses are equal",
    arguments: [
      "/text", "/empty", "/no-content", "/not-modified", "/missing", "/long", "/framing", "/short-file",
      "/long-file", "/no-bytes",
    ])
  func sameBytes(path: String) async throws {
    let file = try UnnamedFile(Self.bytes(100_000).withReadableBytes { Array($0) })
    let fields: HTTPFields = [
      "ETag": "\"1\"", "Date": "never", "Content-Length": "7", "Connection": "x", "X-A": " b\r\nc ",
    ]
    let handler = InlineTestHandler([
      "/text": HTTPResponse(text: "hello"), "/empty": HTTPResponse(),
      "/no-content": HTTPResponse(204, fields: fields),
      "/not-modified": HTTPResponse(304, fields: fields, body: .bytes(ByteBuffer("no"))),
      "/missing": HTTPResponse(404, text: "nothing"),
      "/long": HTTPResponse(contentType: "a/b", body: Self.bytes(70_000)),
      "/framing": HTTPResponse(fields: fields, body: .bytes(ByteBuffer("x"))),
      "/short-file": HTTPResponse(
        body: .file(FileRange(descriptor: file.descriptor, offset: 10, count: 1000))),
      "/long-file": HTTPResponse(
        body: .file(FileRange(descriptor: file.descriptor, offset: 1, count: 99_000))),
      "/no-bytes": HTTPResponse(body: .bytes(ByteBuffer())),
    ])
    let (first, second) = try await with(handler) { client in
      try await client.send(Self.get(path) + Self.get("/mark"))
      let first = try await client.receive(through: "GET /mark 0")
      try await client.send(Self.get(path) + Self.get("/mark"))
      return (first, try await client.receive(through: "GET /mark 0"))
    }
    #expect(first.stable == second.stable)
    #expect(handler.inline.value == 1)
    withExtendedLifetime(file) {}
  }

  @Test("Requests with further properties are not served inline")
  func notInline() async throws {
    let handler = InlineTestHandler(["/text": HTTPResponse(text: "hello")])
    let texts = [
      Self.get("/text?a=b"), Self.get("/text", "Range: bytes=0-1\r\n"),
      Self.get("/text", "X-Request-Id: mine-1\r\n"),
      Self.get("/text", "Connection: keep-alive, x\r\n"), Self.get("http://a/text"),
      "HEAD /text HTTP/1.1\r\nHost: a\r\n\r\n", "GET /text HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
      "POST /text HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nab",
      "GET /text HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nab",
    ]
    let count = try await with(handler) { client in
      try await client.send(Self.get("/text"))
      _ = try await client.receive(through: "hello")
      for text in texts {
        for _ in 0..<2 {
          try await client.send(text)
          _ = try await client.receive(through: "\r\n\r\n")
          client.connection.input.clear()
        }
        // The fields of the first request are still cached.
        let before = handler.inline.value
        try await client.send(Self.get("/text"))
        _ = try await client.receive(through: "hello")
        #expect(handler.inline.value == before + 1, "after \(text)")
      }
      return texts.count
    }
    #expect(handler.inline.value == count)
  }

  @Test("Pipelined requests are served in order")
  func pipelined() async throws {
    let handler = InlineTestHandler(["/a": HTTPResponse(text: "A"), "/b": HTTPResponse(text: "B")])
    let text = try await with(handler) { client in
      try await client.send(Self.get("/a"))
      var text = try await client.receive(through: "\r\n\r\nA")
      try await client.send(
        Self.get("/a") + Self.get("/b") + Self.get("/usual") + Self.get("/a")
          + Self.get("/b", "Connection: close\r\n"))
      text += try await client.receiveToEnd()
      return text
    }
    let bodies = text.split(separator: "\r\n\r\n").dropFirst().map { $0.prefix { $0 != "H" } }
    #expect(bodies == ["A", "A", "B", "GET /usual 0", "A", "B"])
    #expect(handler.inline.value == 2)
  }

  @Test("Requests that arrive in pieces are served")
  func pieces() async throws {
    let handler = InlineTestHandler(["/a": HTTPResponse(text: "A")])
    let request = Self.get("/a")
    let text = try await with(handler) { client in
      try await client.send(request)
      var text = try await client.receive(through: "\r\n\r\nA")
      for length in [1, 4, 5, 8, request.utf8.count - 1] {
        try await client.send(String(request.prefix(length)))
        // The server, on the same loop, reads the first piece.
        for _ in 0..<3 { await client.connection.loop.yield() }
        try await client.send(String(request.dropFirst(length)))
        text += try await client.receive(through: "\r\n\r\nA")
      }
      return text
    }
    #expect(text.statuses == [200, 200, 200, 200, 200, 200])
  }

  @Test("The last allowed request closes the connection")
  func lastRequest() async throws {
    let handler = InlineTestHandler(["/a": HTTPResponse(text: "A")])
    let text = try await with(handler, configure: { $0.requestsPerConnectionMaximum = 4 }) { client in
      try await client.send(Self.get("/a"))
      var text = try await client.receive(through: "\r\n\r\nA")
      try await client.send(String(repeating: Self.get("/a"), count: 5))
      text += try await client.receiveToEnd()
      return text
    }
    #expect(text.statuses == [200, 200, 200, 200])
    #expect(text.hasSuffix("Connection: close\r\n\r\nA"))
    #expect(text.split(separator: "Connection: close").count == 2)
    #expect(handler.inline.value == 2)
  }

  @Test("Logged requests are not served inline")
  func logged() async throws {
    let handler = InlineTestHandler(["/a": HTTPResponse(text: "A")])
    try await with(handler, configure: { $0.accessLogLevel = .info }) { client in
      for _ in 0..<3 {
        try await client.send(Self.get("/a"))
        _ = try await client.receive(through: "\r\n\r\nA")
      }
    }
    #expect(handler.inline.value == 0)
  }

  @Test("A slow reader receives all responses", arguments: ["/bytes", "/file"])
  func fullSocket(path: String) async throws {
    let body = Self.bytes(200_000)
    let file = try UnnamedFile(body.withReadableBytes { Array($0) })
    let handler = InlineTestHandler([
      "/bytes": HTTPResponse(body: .bytes(body)),
      "/file": HTTPResponse(body: .file(FileRange(descriptor: file.descriptor, offset: 0, count: 200_000))),
    ])
    let isRight = try await with(handler) { client in
      try await client.send(Self.get("/usual"))
      _ = try await client.receive(through: "GET /usual 0")
      // Far more than the sockets buffer, requested before the first read.
      let count = 200
      for _ in 0..<count { try await client.send(Self.get(path)) }
      let last = Self.get("/last", "Connection: close\r\n")
      try await client.send(last)
      var received = try await client.receiveAllBytes()
      for _ in 0..<count {
        guard let end = received.firstRange(of: Array("\r\n\r\n".utf8))?.upperBound else { return false }
        received.removeFirst(end)
        guard body.withReadableBytes({ received.starts(with: $0) }) else { return false }
        received.removeFirst(200_000)
      }
      return String(decoding: received, as: UTF8.self).hasSuffix("GET /last 0")
    }
    #expect(isRight)
    // The number depends on the speed of the client: a full socket ends serving inline.
    #expect(handler.inline.value > 0)
    withExtendedLifetime(file) {}
  }

  @Test("Inline requests reset the idle timeout")
  func idleTime() async throws {
    let time = ManualTime()
    let handler = InlineTestHandler(["/a": HTTPResponse(text: "A")])
    let rest = try await ServerFixture.with(handler, time: time, configure: { $0.accessLogLevel = nil }) {
      fixture in
      try await fixture.connect { client in
        for _ in 0..<10 {
          for _ in 0..<2 {
            try await client.send(Self.get("/a"))
            _ = try await client.receive(through: "\r\n\r\nA")
          }
          time.advance(by: .seconds(50))
        }
        for _ in 0..<3 {
          time.advance(by: .seconds(50))
          await client.connection.loop.yield()
        }
        return try await client.receiveToEnd()
      }
    }
    #expect(rest == "")
    #expect(handler.inline.value == 10 && handler.regular.value == 10)
  }

  @Test("A client that reads nothing times out")
  func slowClient() async throws {
    let time = ManualTime()
    let handler = InlineTestHandler(["/a": HTTPResponse(body: .bytes(Self.bytes(250_000)))])
    try await ServerFixture.with(handler, time: time, configure: { $0.accessLogLevel = nil }) { fixture in
      try await fixture.connect { client in
        try await client.send(Self.get("/a"))
        _ = try await client.receive(through: "\r\n\r\n")
        try await client.send(String(repeating: Self.get("/a"), count: 100))
        while fixture.server.statistics.open > 0 {
          time.advance(by: .seconds(5))
          await client.connection.loop.yield()
        }
      }
    }
  }

  @Test("Draining closes connections after inline responses")
  func draining() async throws {
    let handler = InlineTestHandler(["/a": HTTPResponse(text: "A")])
    try await ServerFixture.with(handler, time: ManualTime(), configure: { $0.accessLogLevel = nil }) {
      fixture in
      try await fixture.connect { client in
        for _ in 0..<3 {
          try await client.send(Self.get("/a"))
          _ = try await client.receive(through: "\r\n\r\nA")
        }
        #expect(handler.inline.value == 2)
        async let cut = fixture.server.drain(within: .seconds(60))
        #expect(try await client.receiveToEnd() == "")
        #expect(await cut == 0)
      }
    }
  }
}
