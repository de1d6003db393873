import Core
import HTTP
import HTTPServer
import Runtime
import Testing

@Suite("Tasks of HTTP/2 streams") struct HTTP2TaskTests {
  /// Responds to `/wait` after a request for `/open`.
  private struct WaitingHandler: HTTPHandler {
    let gate = TestLatch()

    func respond(to exchange: inout Exchange) async throws(HTTPError) {
      switch exchange.request.path {
      case "/wait": await gate.wait()
      case "/open": gate.open()
      case "/refuse": throw .notFound()
      default: break
      }
      try await exchange.respond(HTTPResponse(text: exchange.request.path))
    }
  }

  @Test("A suspended handler does not block later requests")
  func suspending() async throws {
    try await ServerFixture.with(WaitingHandler()) { fixture in
      try await fixture.connectHTTP2 { client in
        // The second round reuses idle tasks.
        for _ in 0..<2 {
          let paths = ["/a", "/wait", "/refuse", "/wait", "/wait", "/b", "/open", "/wait", "/c"]
          let streams = try paths.map { try client.sendRequest("GET", $0) }
          for (path, stream) in zip(paths, streams) {
            let response = try await client.response(to: stream)
            #expect(response.status == (path == "/refuse" ? 404 : 200))
            if path != "/refuse" { #expect(response.text == path) }
          }
        }
      }
    }
  }

  @Test("The maximum of concurrent streams is served")
  func many() async throws {
    try await ServerFixture.with(WaitingHandler()) { fixture in
      try await fixture.connectHTTP2 { client in
        for round in 0..<3 {
          let streams = try (0..<100).map { try client.sendRequest("GET", "/\(round)/\($0)") }
          for (index, stream) in streams.enumerated() {
            let response = try await client.response(to: stream)
            #expect(response.text == "/\(round)/\(index)")
          }
        }
      }
    }
  }

  /// A response without the fields that always differ.
  private static func stable(_ response: ReceivedResponse) -> [String] {
    var lines = ["\(response.status ?? 0)", response.text]
    response.fields.forEach { name, value in
      let name = String(decoding: name, as: UTF8.self)
      if name != "date" && name != "x-request-id" {
        lines.append(name + ": " + String(decoding: value, as: UTF8.self))
      }
    }
    return lines
  }

  @Test("Inline responses equal those of tasks", arguments: [256 << 10, 20_000])
  func inline(windowBytes: Int) async throws {
    let file = try UnnamedFile([UInt8](repeating: 0x61, count: 100_000))
    let fields: HTTPFields = ["ETag": "\"1\"", "Date": "never", "Content-Length": "7", "X-A": "b"]
    let responses = [
      "/text": HTTPResponse(text: "hello"), "/empty": HTTPResponse(),
      "/no-content": HTTPResponse(204, fields: fields),
      "/not-modified": HTTPResponse(304, fields: fields, body: .bytes(ByteBuffer("no"))),
      "/missing": HTTPResponse(404, text: "nothing"), "/no-bytes": HTTPResponse(body: .bytes(ByteBuffer())),
      "/file": HTTPResponse(
        fields: fields, body: .file(FileRange(descriptor: file.descriptor, offset: 10, count: 60_000))),
    ]
    // Too long to be buffered beyond the client's window.
    let others = [
      "/long-file": HTTPResponse(
        body: .file(FileRange(descriptor: file.descriptor, offset: 0, count: 100_000)))
    ]
    let handler = InlineTestHandler(responses.merging(others) { $1 })
    var limits = HTTP2Limits()
    limits.streamWindowBytes = windowBytes
    try await ServerFixture.with(handler, configure: { $0.accessLogLevel = nil }) { [limits] fixture in
      try await fixture.connectHTTP2(limits: limits) { client in
        for path in responses.keys.sorted() + others.keys.sorted() {
          // A Range field prevents an inline response.
          let inline = try await client.response(to: try client.sendRequest("GET", path))
          let regular = try await client.response(
            to: try client.sendRequest("GET", path, [("range", "none")]))
          #expect(inline.reset == nil && Self.stable(inline) == Self.stable(regular), "\(path)")
        }
      }
    }
    #expect(handler.regular.value == responses.count + 2 * others.count)
    withExtendedLifetime(file) {}
  }
}
