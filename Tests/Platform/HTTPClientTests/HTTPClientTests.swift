import Core
import Foundation
import HTTP
import HTTPServer
import Observability
import Runtime
import TLS
import TestKit
import Testing

@testable import HTTPClient

/// An HTTP version with or without TLS.
enum ProtocolVariant: String, CaseIterable, CustomStringConvertible {
  case http11, http2, https11, https2

  var description: String { rawValue }
  var isSecure: Bool { self == .https11 || self == .https2 }
  var version: HTTPVersion { self == .http2 || self == .https2 ? .http2 : .http11 }
}

@Suite struct HTTPClientTests {
  static let handler = ClosureHandler { exchange throws(HTTPError) in
    switch exchange.request.path {
    case "/hello": try await exchange.respond(HTTPResponse(text: "hello"))
    case "/echo":
      try await exchange.start(
        HTTPResponseHead(200, fields: ["x-length": exchange.request.fields["content-length"] ?? "none"]))
      var count = 0
      while let piece = try await exchange.nextChunk() {
        count += piece.count
        try await exchange.write(piece)
        try await exchange.flush()
      }
      try await exchange.finish(trailers: [
        "x-count": "\(count)", "x-sum": exchange.requestTrailers["x-sum"] ?? "none",
      ])
    case "/fields":
      let fields = exchange.request.fields.pairs.map { "\($0.name.lowercased()): \($0.value)" }.sorted()
      let text = fields.joined(separator: "\n") + "\n\(exchange.request.authority ?? "")"
      try await exchange.respond(HTTPResponse(text: text))
    case "/to":
      try await exchange.respond(HTTPResponse(302, fields: ["Location": exchange.request.query ?? ""]))
    case "/early": try await exchange.respond(HTTPResponse(413))
    case "/fail-late":
      try await exchange.start(HTTPResponseHead())
      try await exchange.write(ByteBuffer("half"))
      try await exchange.flush()
      throw .internalFailure(SystemError(code: 5, operation: "read"))
    default: throw .notFound()
    }
  }

  /// Runs `body` with a client and the URL of a server.
  private func with(
    _ variant: ProtocolVariant = .http11, handler: ClosureHandler = Self.handler,
    configure: @Sendable @escaping (inout HTTPClient.Configuration) -> Void = { _ in },
    serve: @Sendable @escaping (inout HTTPServer.Configuration) -> Void = { _ in },
    _ body: @escaping @Sendable (HTTPClient, String) async throws -> Void
  ) async throws {
    let pair = variant.isSecure ? try await SharedServer.certificate() : nil
    let folder = try TemporaryFolder()
    try pair?.certificate.write(to: folder.url("certificate.pem"))
    try pair?.key.write(to: folder.url("key.pem"))
    let certificate = folder.path("certificate.pem")
    let key = folder.path("key.pem")
    var tls: TLSServerContext?
    var trust: TLSClientContext?
    if variant.isSecure {
      var server = TLSServerConfiguration()
      server.identities = [TLSIdentity(certificateFile: certificate, keyFile: key)]
      server.applicationProtocols = variant == .https2 ? ["h2", "http/1.1"] : ["http/1.1"]
      tls = try TLSServerContext(server)
      trust = try TLSClientContext(TLSClientConfiguration(trust: .authorities(file: certificate)))
    }
    let serverContext = tls
    let clientContext = trust
    // One loop, since several would need a port that is free for each of them.
    try await withLoops(2) { group in
      try await withServerOnOwnLoop(
        handler,
        configure: {
          $0.tls = serverContext
          serve(&$0)
        }
      ) { server in
        var configuration = HTTPClient.Configuration(name: "test")
        configuration.tls = clientContext
        if variant == .http2 { configuration.version = .http2PriorKnowledge }
        configure(&configuration)
        let client = HTTPClient(configuration, on: group)
        let port = server.address.port ?? 0
        try await body(client, "\(variant.isSecure ? "https" : "http")://127.0.0.1:\(port)")
        #expect(await client.shutDown(within: .seconds(Patience.seconds)) == 0)
      }
    }
  }

  private func text(_ response: HTTPClientResponse) async throws -> String {
    try #require(String(validating: try await response.collect(limit: 10_000_000)))
  }

  /// Addresses are checked when connecting, since names are resolved only then.
  @Test func refusesForbiddenAddresses() async throws {
    let requested = LockedValue<Set<IPAddress>>([])
    try await with(configure: {
      $0.admits = { address in
        requested.withLock { _ = $0.insert(address) }
        return address == .v4(0x0a00_0001)
      }
    }) { client, base async throws in
      let port = base.split(separator: ":").last ?? ""
      for host in ["127.0.0.1", "localhost"] {
        do throws(HTTPClientError) {
          _ = try await client.execute(HTTPClientRequest(.get, "http://\(host):\(port)/hello"))
          Issue.record("\(host) was requested")
        } catch {
          guard case .cannotConnect(_, .forbidden) = error else { throw error }
          #expect(!error.isSafeToRetry)
        }
      }
    }
    #expect(requested.withLock { $0 }.contains(.loopbackV4))
  }

  // MARK: Messages

  @Test(arguments: ProtocolVariant.allCases) func sendsRequestsAndReceivesResponses(
    _ variant: ProtocolVariant
  ) async throws {
    try await with(variant) { client, base async throws in
      for _ in 0..<3 {
        let response = try await client.execute(HTTPClientRequest(.get, base + "/hello"))
        #expect(response.status == 200 && response.version == variant.version)
        #expect(response.contentLength == 5)
        #expect(try await text(response) == "hello")
        #expect(try await response.nextChunk() == nil)
      }
      let head = try await client.execute(HTTPClientRequest(.head, base + "/hello"))
      #expect(try await head.collect(limit: 0).isEmpty)
      let missing = try await client.execute(HTTPClientRequest(.get, base + "/missing"))
      #expect(missing.status == 404)
      let sent = try await client.execute(
        HTTPClientRequest(.post, base + "/echo", body: .bytes(ByteBuffer("abc"))))
      #expect(sent.fields["x-length"] == "3")
      #expect(try await text(sent) == "abc")
      #expect(sent.trailers["x-count"] == "3")
      let empty = try await client.execute(
        HTTPClientRequest(.post, base + "/echo", body: .bytes(ByteBuffer())))
      #expect(try await text(empty) == "" && empty.fields["x-length"] == "0")
      let fields = try await client.execute(HTTPClientRequest(.get, base + "/fields", fields: ["X-A": "1"]))
      let expected = "user-agent: varve\nx-a: 1\n\(base.split(separator: "/").last ?? "")"
      #expect(
        try await text(fields).replacing("host: \(base.split(separator: "/").last ?? "")\n", with: "")
          == expected)
    }
  }

  @Test(arguments: ProtocolVariant.allCases) func streamsBothWaysAtOnce(_ variant: ProtocolVariant)
    async throws
  {
    let piece = ByteBuffer((0..<50_000).map { UInt8(truncatingIfNeeded: $0 &* 17) })
    let count = 60
    try await with(variant) { client, base async throws in
      for length in [nil, piece.count * count] {
        let producer = HTTPBodyProducer(length: length) { sink in
          for _ in 0..<count { try await sink.write(piece) }
          return length == nil ? ["x-sum": "right"] : nil
        }
        let response = try await client.execute(
          HTTPClientRequest(.put, base + "/echo", body: .producer(producer)))
        var whole = ByteBuffer()
        while let next = try await response.nextChunk() { whole.append(next) }
        #expect(whole.count == piece.count * count)
        var offset = 0
        while offset < whole.count {
          #expect(whole.slice(from: offset, count: piece.count) == piece)
          offset += piece.count
        }
        #expect(response.trailers["x-count"] == "\(whole.count)")
        if length == nil { #expect(response.trailers["x-sum"] == "right") }
      }
    }
  }

  @Test(arguments: ProtocolVariant.allCases) func sendsConcurrentRequests(_ variant: ProtocolVariant)
    async throws
  {
    try await with(variant, configure: { $0.connections.connectionsMaximum = 4 }) {
      client, base async throws in
      try await withThrowingTaskGroup(of: Void.self) { tasks in
        for number in 0..<120 {
          tasks.addTask {
            let response = try await client.execute(
              HTTPClientRequest(.post, base + "/echo", body: .bytes(ByteBuffer("number \(number)"))))
            #expect(try await text(response) == "number \(number)")
          }
        }
        try await tasks.waitForAll()
      }
    }
  }

  @Test(arguments: [ProtocolVariant.http11, .http2]) func acceptsEarlyResponse(_ variant: ProtocolVariant)
    async throws
  {
    try await with(variant, serve: { $0.unreadBodyBytesMaximum = 0 }) { client, base async throws in
      let piece = ByteBuffer([UInt8](repeating: 1, count: 100_000))
      let producer = HTTPBodyProducer { sink in
        while true { try await sink.write(piece) }
      }
      let response = try await client.execute(
        HTTPClientRequest(.post, base + "/early", body: .producer(producer)))
      #expect(response.status == 413)
      #expect(try await response.collect(limit: 1000).isEmpty)
      // The client is still usable.
      #expect(try await text(client.execute(HTTPClientRequest(.get, base + "/hello"))) == "hello")
    }
  }

  @Test(arguments: [ProtocolVariant.http11, .http2]) func truncatedResponseIsAnError(
    _ variant: ProtocolVariant
  ) async throws {
    try await with(variant) { client, base async throws in
      let error = await thrown { () throws(HTTPClientError) in
        // Over HTTP/2 the reset may come before the head does.
        _ = try await client.execute(HTTPClientRequest(.get, base + "/fail-late")).collect(limit: 1000)
      }
      switch (variant, error) {
      case (.http11, .connectionLost(_, mayHaveBeenProcessed: true)?), (.http2, .reset(.internalError)?):
        break
      default: Issue.record("\(String(describing: error))")
      }
    }
  }

  struct ProducerError: Error {}

  @Test(arguments: [ProtocolVariant.http11, .http2]) func invalidBodyProducerFailsRequest(
    _ variant: ProtocolVariant
  )
    async throws
  {
    let producers = [
      HTTPBodyProducer { _ in throw ProducerError() },
      HTTPBodyProducer { sink in
        try await sink.write(ByteBuffer("abc"))
        throw ProducerError()
      },
      HTTPBodyProducer(length: 2) { sink in
        try await sink.write(ByteBuffer("abc"))
        return nil
      },
      HTTPBodyProducer(length: 4) { sink in
        try await sink.write(ByteBuffer("abc"))
        return nil
      },
    ]
    try await with(variant) { client, base async throws in
      for (index, producer) in producers.enumerated() {
        let error = await thrown { () throws(HTTPClientError) in
          // The server echoes what it receives, so the response may start before the failure.
          let response = try await client.execute(
            HTTPClientRequest(.post, base + "/echo", body: .producer(producer)))
          _ = try await response.collect(limit: 100)
        }
        switch error {
        case .bodyFailed(let cause)?:
          #expect(index < 2 ? cause is ProducerError : cause is HTTPBodyError)
        case .cancelled?: #expect(index != 0)
        default: Issue.record("\(index): \(String(describing: error))")
        }
      }
      #expect(try await text(client.execute(HTTPClientRequest(.get, base + "/hello"))) == "hello")
    }
  }

  // MARK: Limits

  @Test(arguments: [ProtocolVariant.http11, .http2]) func limitsBodySize(_ variant: ProtocolVariant)
    async throws
  {
    try await with(variant, configure: { $0.limits.bodyBytesMaximum = 4 }) { client, base async throws in
      let error = await thrown { () throws(HTTPClientError) in
        _ = try await client.execute(HTTPClientRequest(.get, base + "/hello")).collect(limit: 100)
      }
      expectCase({ if case .limitExceeded(.responseBody, limit: 4)? = $0 { true } else { false } }, error)
    }
    try await with(variant) { client, base async throws in
      let error = await thrown { () throws(HTTPClientError) in
        _ = try await client.execute(HTTPClientRequest(.get, base + "/hello")).collect(limit: 4)
      }
      expectCase({ if case .limitExceeded(.responseBody, limit: 4)? = $0 { true } else { false } }, error)
    }
  }

  // MARK: Redirects

  @Test func redirectsAreReturnedToTheCaller() async throws {
    try await with { client, base async throws in
      #expect(try await client.execute(HTTPClientRequest(.get, base + "/to?/fields")).status == 302)
    }
  }

  // MARK: Retries

  @Test func honorsRetryAfter() async throws {
    let requested = LockedValue(0)
    let handler = ClosureHandler { exchange throws(HTTPError) in
      let number = requested.withLock {
        $0 += 1
        return $0
      }
      if number < 3 { throw HTTPError(503, code: "later", "later", fields: ["Retry-After": "0"]) }
      try await exchange.respond(HTTPResponse(text: "now"))
    }
    try await with(handler: handler, configure: { $0.retries.statuses = [503] }) {
      client, base async throws in
      #expect(try await text(client.execute(HTTPClientRequest(.get, base + "/"))) == "now")
      #expect(requested.withLock { $0 } == 3)
      // POST is not retried.
      requested.withLock { $0 = 0 }
      #expect(try await client.execute(HTTPClientRequest(.post, base + "/")).status == 503)
      #expect(requested.withLock { $0 } == 1)
    }
  }

  @Test func reportsUnreachableServers() async throws {
    try await withLoops { group in
      var configuration = HTTPClient.Configuration(name: "test")
      configuration.retries.backoff = .milliseconds(1)
      let metrics = MetricRegistry()
      let client = HTTPClient(configuration, on: group, metrics: metrics)
      let port = try freePort()
      let error = await thrown { () throws(HTTPClientError) in
        _ = try await client.execute(HTTPClientRequest(.post, "http://127.0.0.1:\(port)/"))
      }
      expectCase({ if case .cannotConnect(_, .unreachable)? = $0 { true } else { false } }, error)
      let unknown = await thrown { () throws(HTTPClientError) in
        _ = try await client.execute(HTTPClientRequest(.get, "http://no.such.host.invalid/"))
      }
      expectCase({ if case .cannotConnect(_, .unknownHost)? = $0 { true } else { false } }, unknown)
      let untrusted = await thrown { () throws(HTTPClientError) in
        _ = try await client.execute(HTTPClientRequest(.get, "https://127.0.0.1:\(port)/"))
      }
      expectCase({ if case .cannotConnect? = $0 { true } else { false } }, untrusted)
      var scraped = ByteBuffer()
      metrics.render(into: &scraped)
      let text = try #require(String(validating: scraped))
      #expect(text.contains("varve_http_client_failures_total{client=\"test\",cause=\"cannot_connect\"} 3"))
      #expect(text.contains("varve_http_client_retries_total{client=\"test\"} 6"))
      #expect(text.contains("varve_http_client_connections{client=\"test\"} 0"))
      await client.shutDown(within: .zero)
      let late = await thrown { () throws(HTTPClientError) in
        _ = try await client.execute(HTTPClientRequest(.get, "http://127.0.0.1:\(port)/"))
      }
      expectCase({ if case .shutDown? = $0 { true } else { false } }, late)
    }
  }
}

@Suite("URLs") struct URLTests {
  @Test(arguments: [
    ("http://a", "http://a/"),
    ("HTTP://A.Example:80", "http://a.example/"),
    ("https://a:443/x?y=z#f", "https://a/x?y=z"),
    ("http://a:8080?q", "http://a:8080/?q"),
    ("http://a:/p", "http://a/p"),
    ("http://[::1]:81/", "http://[::1]:81/"),
    ("https://[2001:DB8::1]", "https://[2001:db8::1]/"),
    ("http://127.0.0.1/a//b/../c", "http://127.0.0.1/a//b/../c"),
    ("http://a/%7Ex?%20", "http://a/%7Ex?%20"),
  ]) func parses(_ text: String, _ expected: String) throws {
    #expect(try HTTPClientURL(text).description == expected)
  }

  @Test(arguments: [
    "", "a", "/a", "//a", "a.example/x", "ftp://a/", "http:a", "http:/a", "http://", "http:///x",
    "http://u@a/",
    "http://u:p@a/", "http://a:0/", "http://a:65536/", "http://a:x/", "http://a b/", "http://a/ b",
    "http://a/\u{e4}",
    "http://\u{e4}/", "http://[::1/", "http://::1/", "http://a\r\nX: y/", "http://a/\r\nX: y", "http://a\\b/",
    "http://[v1.x]/", "http://a:80:80/", "http://" + String(repeating: "a", count: 9000),
  ]) func refusesInvalidURLs(_ text: String) {
    #expect(throws: HTTPClientError.self) { try HTTPClientURL(text) }
  }
}
