import Core
import Foundation
import Runtime
import Testing

@testable import WebSocket
@testable import websocket_probe

@Suite("Opening handshake") struct HandshakeTests {
  typealias Fields = [(name: String, value: String)]

  static func values(_ fields: Fields) -> (StaticString) -> [String] {
    { name in fields.filter { $0.name.lowercased() == "\(name)".lowercased() }.map(\.value) }
  }

  static let request: Fields = [
    ("Host", "example.org"), ("Upgrade", "websocket"), ("Connection", "keep-alive, Upgrade"),
    ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="), ("Sec-WebSocket-Version", "13"),
  ]

  /// RFC 6455 section 1.3.
  @Test func acceptsRFCExample() throws {
    let acceptance = try ServerHandshake().decide(method: "GET", values: Self.values(Self.request))
    var response = ByteBuffer()
    acceptance.write(to: &response)
    #expect(
      String(validating: response) == """
        HTTP/1.1 101 Switching Protocols\r
        Upgrade: websocket\r
        Connection: Upgrade\r
        Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r
        \r\n
        """)
    #expect(acceptance.negotiated == NegotiatedOptions(role: .server))
  }

  /// A field to replace in the request, to remove (nil) or to add ("+" before the name), with the expected
  /// error.
  static let refused: [(name: String, value: String?, failure: WebSocketHandshakeError, status: Int)] = [
    ("Upgrade", nil, .notAnUpgrade, 426), ("Upgrade", "h2c", .notAnUpgrade, 426),
    ("Upgrade", "websocket/13", .notAnUpgrade, 426),
    ("Connection", nil, .notAnUpgrade, 426), ("Connection", "keep-alive", .notAnUpgrade, 426),
    ("Connection", "Upgrade keep-alive", .notAnUpgrade, 426),
    ("Sec-WebSocket-Version", nil, .version, 426), ("Sec-WebSocket-Version", "8", .version, 426),
    ("Sec-WebSocket-Version", "013", .version, 426), ("+Sec-WebSocket-Version", "13", .version, 426),
    ("Sec-WebSocket-Key", nil, .key, 400), ("Sec-WebSocket-Key", "", .key, 400),
    ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ", .key, 400),
    ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZVhY", .key, 400),
    ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZ!==", .key, 400),
    ("+Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==", .key, 400),
    ("+Sec-WebSocket-Protocol", "a b", .malformed("Sec-WebSocket-Protocol"), 400),
    ("+Sec-WebSocket-Protocol", "a, a", .malformed("Sec-WebSocket-Protocol"), 400),
  ]

  @Test(arguments: refused.indices) func refusesInvalidRequests(_ index: Int) {
    let (name, value, failure, status) = Self.refused[index]
    var fields = Self.request
    if name.hasPrefix("+") {
      fields.append((String(name.dropFirst()), value ?? ""))
    } else {
      fields.removeAll { $0.name == name }
      if let value { fields.append((name, value)) }
    }
    #expect(throws: WebSocketError.handshake(failure)) {
      try ServerHandshake().decide(method: "GET", values: Self.values(fields))
    }
    #expect(failure.status == status)
    if status == 426 {
      #expect(failure.fields.contains { "\($0.name)" == "Sec-WebSocket-Version" && $0.value == "13" })
    }
  }

  @Test func refusesOtherMethodsAndOrigins() {
    #expect(throws: WebSocketError.handshake(.method)) {
      try ServerHandshake().decide(method: "POST", values: Self.values(Self.request))
    }
    var handshake = ServerHandshake()
    handshake.allowsOrigin = { $0 == nil || $0 == "https://example.org" }
    let origins: [(String?, Bool)] = [
      (nil, true), ("https://example.org", true), ("https://evil.example", false),
    ]
    for (origin, isFine) in origins {
      var fields = Self.request
      if let origin { fields.append(("Origin", origin)) }
      let decide = { try handshake.decide(method: "GET", values: Self.values(fields)) }
      if isFine {
        #expect(throws: Never.self) { try decide() }
      } else {
        #expect(throws: WebSocketError.handshake(.origin)) { try decide() }
      }
    }
  }

  @Test func choosesServersPreferredSubprotocol() throws {
    var handshake = ServerHandshake()
    handshake.subprotocols = ["v2.varve", "v1.varve"]
    func chosen(_ offers: [String]) throws -> String? {
      let fields = Self.request + offers.map { ("Sec-WebSocket-Protocol", $0) }
      return try handshake.decide(method: "GET", values: Self.values(fields)).negotiated.subprotocol
    }
    #expect(try chosen(["v1.varve, v2.varve"]) == "v2.varve")
    #expect(try chosen(["chat", "v1.varve"]) == "v1.varve")
    #expect(try chosen(["chat"]) == nil)
    #expect(try chosen([]) == nil)
    // Subprotocols are case-sensitive.
    #expect(try chosen(["V1.varve"]) == nil)
    handshake.requiresSubprotocol = true
    #expect(throws: WebSocketError.handshake(.subprotocol)) { try chosen(["chat"]) }
  }

  // MARK: Client

  static func client(_ change: (inout ClientHandshake.Request) -> Void = { _ in }) -> ClientHandshake {
    var request = ClientHandshake.Request(authority: "example.org", target: "/chat?x=1")
    request.subprotocols = ["a", "b"]
    change(&request)
    // The nonce of RFC 6455's example.
    return ClientHandshake(request, random: FixedKey(Array("the sample nonce".utf8)))
  }

  static let response: Fields = [
    ("upgrade", "WebSocket"), ("connection", "upgrade"),
    ("sec-websocket-accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="),
  ]

  @Test func writesClientRequest() {
    var buffer = ByteBuffer()
    Self.client {
      $0.fields = [("Origin", "https://example.org")]
    }.write(to: &buffer)
    #expect(
      String(validating: buffer) == """
        GET /chat?x=1 HTTP/1.1\r
        Host: example.org\r
        Upgrade: websocket\r
        Connection: Upgrade\r
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r
        Sec-WebSocket-Version: 13\r
        Sec-WebSocket-Protocol: a, b\r
        Origin: https://example.org\r
        \r\n
        """)
  }

  @Test func acceptsValidResponse() throws {
    let agreement = try Self.client().conclude(
      status: 101, values: Self.values(Self.response + [("Sec-WebSocket-Protocol", "b")]))
    #expect(agreement == NegotiatedOptions(role: .client, subprotocol: "b"))
  }

  static let invalidResponses: [(name: String, value: String?, failure: WebSocketHandshakeError)] = [
    ("upgrade", nil, .malformedResponse("not an upgrade to websocket")),
    ("upgrade", "h2c", .malformedResponse("not an upgrade to websocket")),
    ("connection", "close", .malformedResponse("not an upgrade to websocket")),
    ("sec-websocket-accept", nil, .accept),
    ("sec-websocket-accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOp=", .accept),
    ("sec-websocket-protocol", "c", .unexpectedSubprotocol),
    ("sec-websocket-protocol", "a, b", .unexpectedSubprotocol),
    ("sec-websocket-extensions", "permessage-deflate", .unexpectedExtension),
    ("sec-websocket-extensions", "@", .unexpectedExtension),
  ]

  @Test(arguments: invalidResponses.indices) func refusesInvalidResponses(_ index: Int) {
    let (name, value, failure) = Self.invalidResponses[index]
    var fields = Self.response.filter { $0.name != name }
    if let value { fields.append((name, value)) }
    #expect(throws: WebSocketError.handshake(failure)) {
      try Self.client().conclude(status: 101, values: Self.values(fields))
    }
  }

  @Test(arguments: [200, 301, 401, 426, 503, 100]) func refusesOtherStatuses(_ status: Int) {
    #expect(throws: WebSocketError.handshake(.refused(status: status))) {
      try Self.client().conclude(status: status, values: Self.values(Self.response))
    }
  }

  // MARK: Response head

  static func take(_ text: String, piece: Int) -> Result<UpgradeResponse?, WebSocketError> {
    var input = ByteBuffer()
    var rest = ByteBuffer(text)
    var searched = 0
    do throws(WebSocketError) {
      while !rest.isEmpty {
        input.append(rest.split(min(piece, rest.count)))
        if let response = try UpgradeResponse.take(from: &input, searched: &searched) {
          return .success(response)
        }
      }
      return .success(nil)
    } catch {
      return .failure(error)
    }
  }

  @Test(arguments: [1, 3, 1000]) func parsesHead(piece: Int) throws {
    let head = "HTTP/1.1 101 Switching\r\nA: 1\r\nb:\t2 \r\nA:3\r\n\r\n"
    let response = try #require(try Self.take(head, piece: piece).get())
    #expect(response.status == 101)
    #expect(response.values(of: "a") == ["1", "3"])
    #expect(response.values(of: "B") == ["2"])
    #expect(response.values(of: "c") == [])
  }

  @Test func keepsFramesAfterHead() throws {
    var input = ByteBuffer("HTTP/1.1 101\r\n\r\n\u{1}\u{2}")
    var searched = 0
    let response = try UpgradeResponse.take(from: &input, searched: &searched)
    #expect(response?.status == 101)
    #expect([UInt8](input) == [1, 2])
  }

  @Test(arguments: [
    "HTTP/1.0 101 x\r\n\r\n", "HTTP/1.1 1o1 x\r\n\r\n", "HTTP/1.1 1010\r\n\r\n", "HTTP/2 101 x\r\n\r\n",
    "ICY 200 OK\r\n\r\n", "\r\n\r\n", "HTTP/1.1 101 x\r\nno colon\r\n\r\n", "HTTP/1.1 101 x\r\n: v\r\n\r\n",
    "HTTP/1.1 101 x\r\nA : v\r\n\r\n", "HTTP/1.1 101 x\r\n folded: v\r\n\r\n",
    "HTTP/1.1 101 x\r\nA: b\nc: d\r\n\r\n", "HTTP/1.1 101 x\r\nA: b\rc: d\r\n\r\n",
    "HTTP/1.1 101 x\r\nA: \0\r\n\r\n",
    "HTTP/1.1 101 x\r\n" + String(repeating: "A: b\r\n", count: 101) + "\r\n",
    "HTTP/1.1 101 x\r\nA: " + String(repeating: "b", count: 17_000),
  ]) func refusesMalformedHeads(_ text: String) {
    for piece in [1, 7, 100_000] {
      switch Self.take(text, piece: piece) {
      case .failure(.handshake(.malformedResponse)): break
      case let other: Issue.record("\(other)")
      }
    }
  }
}

@Suite("WebSocket upgrade of HTTP requests") struct UpgradeTests {
  static let key = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
  static let upgrade = "Upgrade: websocket\r\nConnection: Upgrade\r\n"
  static let version = "Sec-WebSocket-Version: 13\r\n"

  /// The method and the fields of a request, with the expected status and response fields.
  static let refusals: [(method: String, fields: String, status: Int, expected: [String])] = [
    ("GET", "", 426, ["Upgrade: websocket", "Connection: Upgrade", "Sec-WebSocket-Version: 13"]),
    ("GET", upgrade + key, 426, ["Sec-WebSocket-Version: 13"]),
    ("GET", upgrade + version, 400, []),
    ("GET", upgrade + version + key + "Origin: https://other.example\r\n", 403, []),
    ("POST", upgrade + version + key + "Content-Length: 2\r\n\r\nhi", 405, ["Allow: GET"]),
    ("GET", upgrade + version + key + "Content-Length: 2\r\n\r\nhi", 400, []),
  ]

  @Test(arguments: refusals.indices) func refusesAndKeepsConnection(_ index: Int) async throws {
    let (method, fields, status, expected) = Self.refusals[index]
    try await withServer({ $0.handshake.allowsOrigin = { $0 == nil } }) { loop, address, _, closeStatuses in
      var connection = try await loop.connect(to: address)
      let end = fields.contains("\r\n\r\n") ? "" : "\r\n"
      connection.output.append("\(method) / HTTP/1.1\r\nHost: test\r\n\(fields)\(end)")
      try await connection.flush()
      let response = try await Self.head(&connection)
      #expect(response.first == "HTTP/1.1 \(status)")
      for field in expected { #expect(response.contains(field), "\(response)") }
      // The client can retry on the same connection.
      let length = try #require(
        response.first { $0.hasPrefix("Content-Length: ") }?.split(separator: " ").last)
      let body = try #require(Int(length))
      while connection.input.count < body { try #require(try await connection.receive() > 0) }
      connection.input.consume(body)
      connection.output.append("GET / HTTP/1.1\r\nHost: test\r\n" + Self.upgrade + Self.version + Self.key)
      connection.output.append("\r\n")
      try await connection.flush()
      #expect(try await Self.head(&connection).first == "HTTP/1.1 101")
      #expect(closeStatuses.count == 0)
    }
  }

  @Test func acceptsValidRequest() async throws {
    try await withServer { loop, address, _, _ in
      var connection = try await loop.connect(to: address)
      connection.output.append("GET / HTTP/1.1\r\nHost: test\r\n" + Self.upgrade + Self.version + Self.key)
      connection.output.append("\r\n")
      try await connection.flush()
      let response = try await Self.head(&connection)
      let stable = response.filter { !$0.hasPrefix("Date: ") && !$0.hasPrefix("X-Request-Id: ") }
      #expect(
        stable == [
          "HTTP/1.1 101", "Upgrade: websocket", "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=",
          "Connection: Upgrade",
        ])
    }
  }

  /// The lines of the next response's head; the first is cut to the version and the status.
  private static func head(_ connection: inout Connection) async throws -> [String] {
    while true {
      let text = connection.input.withReadableBytes { String(decoding: $0, as: UTF8.self) }
      if let end = text.range(of: "\r\n\r\n") {
        let head = text[..<end.lowerBound]
        connection.input.consume(text[..<end.upperBound].utf8.count)
        var lines = head.split(separator: "\r\n").map(String.init)
        lines[0] = String(lines[0].prefix(12))
        return lines
      }
      try #require(try await connection.receive() > 0)
    }
  }
}
