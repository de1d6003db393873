import Core
import HTTP
import HTTPServer
import JSON
import Observability
import Runtime
import Testing

@Suite("Decoded and JSON bodies") struct DecodedBodyTests {
  static let router: Router = {
    var routes = Routes()
    routes.use(ProblemDetailsMiddleware())
    routes.post("/decoded") { exchange, _ in
      HTTPResponse(contentType: "application/octet-stream", body: try await exchange.decodedBody(limit: 1000))
    }
    routes.post("/count") { exchange, _ in
      HTTPResponse(text: "\(try await exchange.decodedBody(limit: 1 << 20).count)")
    }
    routes.post("/json") { exchange, _ in .json(201, try await exchange.jsonBody(limit: 100)) }
    return Router(routes, server: "test", metrics: MetricRegistry())
  }()

  /// Posts `body` and returns the status and the response's body.
  static func post(
    _ path: String, _ fields: String, _ body: ByteBuffer, piece: Int = .max
  ) async throws -> (status: Int, text: String) {
    try await ServerFixture.with(router) { fixture in
      try await fixture.connect { client in
        client.connection.output.append(
          "POST \(path) HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\(fields)Content-Length: \(body.count)\r\n\r\n"
        )
        var rest = body
        while !rest.isEmpty {
          client.connection.output.append(rest.split(min(piece, rest.count)))
          try await client.connection.flush()
        }
        try await client.connection.flush()
        let response = try await client.receiveToEnd()
        let split = try #require(response.range(of: "\r\n\r\n"))
        return (try #require(response.statuses.first), String(response[split.upperBound...]))
      }
    }
  }

  static func code(_ response: (status: Int, text: String)) throws -> String {
    "\(response.status) \(try JSONValue(parsing: response.text)["code"]?.string ?? "-")"
  }

  @Test(
    "Decodes coded bodies", arguments: [ContentCoding.gzip, .deflate, .zstd, .identity], [Int.max, 7])
  func decoding(coding: ContentCoding, piece: Int) async throws {
    let coded = try ContentEncoder.encode(ByteBuffer("hello, hello, hello"), as: coding)
    let field = "Content-Encoding: \(coding.rawValue)\r\n"
    let response = try await Self.post("/decoded", field, coded, piece: piece)
    #expect(response.status == 200)
    #expect(response.text == "hello, hello, hello")
  }

  @Test func limitsDecodedSize() async throws {
    let bomb = try ContentEncoder.encode(ByteBuffer(repeatElement(0x61, count: 100_000)), as: .gzip)
    let gzip = "Content-Encoding: gzip\r\n"
    #expect(try Self.code(try await Self.post("/decoded", gzip, bomb)) == "413 body_too_large")
    #expect(try await Self.post("/count", gzip, bomb).text == "100000")
    let plain = ByteBuffer(repeatElement(0x61, count: 1001))
    #expect(try Self.code(try await Self.post("/decoded", "", plain)) == "413 body_too_large")
  }

  @Test func refusesInvalidCodings() async throws {
    let text = ByteBuffer("hello")
    func code(_ coding: String, _ body: ByteBuffer) async throws -> String {
      try Self.code(try await Self.post("/decoded", "Content-Encoding: \(coding)\r\n", body))
    }
    #expect(try await code("gzip", text) == "400 malformed_coding")
    #expect(try await code("br", text) == "415 unsupported_content_coding")
    let whole = try ContentEncoder.encode(text, as: .gzip)
    #expect(try await code("gzip", whole.slice(from: 0, count: whole.count - 1)) == "400 malformed_coding")
    let empty = try await Self.post("/decoded", "Content-Encoding: gzip\r\n", ByteBuffer())
    #expect(empty.status == 200 && empty.text == "")
  }

  @Test func jsonIsReadAndWritten() async throws {
    let type = "Content-Type: application/vnd.x+json\r\n"
    let response = try await Self.post("/json", type, ByteBuffer(" {\"a\": [1, 2]} "))
    #expect(response.status == 201 && response.text == "{\"a\":[1,2]}")
    #expect(try Self.code(try await Self.post("/json", type, ByteBuffer("{"))) == "400 malformed_json")
    #expect(
      try Self.code(try await Self.post("/json", "Content-Type: text/plain\r\n", ByteBuffer("{}")))
        == "415 unsupported_media_type")
  }
}
