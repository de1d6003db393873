import Core
import HTTP
import HTTPServer
import Observability
import Runtime
import TestKit
import Testing

@Suite("Trusted proxies") struct ProxyTests {
  private func trust(_ networks: String..., field: TrustedProxies.Field = .xForwarded) throws
    -> TrustedProxies
  {
    TrustedProxies(networks: try networks.map { try #require(NetworkPrefix($0)) }, field: field)
  }

  private func request(_ fields: String, closes: Bool = false) -> String {
    "GET /client HTTP/1.1\r\nHost: a\r\n\(closes ? "Connection: close\r\n" : "")\(fields)\r\n"
  }

  @Test(
    "The client's address from trusted proxies",
    arguments: [
      ("X-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: https\r\n", "192.0.2.1 https"),
      // Trusted hops are skipped, from the last one back.
      ("X-Forwarded-For: 192.0.2.1, 10.1.2.3\r\n", "192.0.2.1 http"),
      ("X-Forwarded-For: 192.0.2.1, 203.0.113.1, 10.1.2.3\r\n", "203.0.113.1 http"),
      ("X-Forwarded-For: nobody\r\nX-Forwarded-Proto: https\r\n", "127.0.0.1 https"),
      ("Forwarded: for=192.0.2.1;proto=https\r\n", "127.0.0.1 http"), ("", "127.0.0.1 http"),
    ])
  func trusted(fields: String, expected: String) async throws {
    let proxies = try trust("127.0.0.0/8", "10.0.0.0/8")
    try await ServerFixture.with(configure: { $0.proxies = proxies }) { fixture in
      let response = try await fixture.send(request(fields, closes: true))
      #expect(response.hasSuffix("\r\n\r\n\(expected)\n"), "\(response)")
      let more = fields
      let found = expected
      try await fixture.connectHTTP2 { client in
        let pairs = more.split(separator: "\r\n").map { line -> (StaticString, String) in
          let value = line.drop { $0 != " " }.dropFirst()
          switch line.prefix(while: { $0 != ":" }) {
          case "X-Forwarded-For": return ("x-forwarded-for", String(value))
          case "X-Forwarded-Proto": return ("x-forwarded-proto", String(value))
          default: return ("forwarded", String(value))
          }
        }
        let text = try await client.get("/client", pairs).text
        #expect(text == "\(found)\n")
      }
    }
  }

  @Test func ignoresFieldsOfUntrustedPeers() async throws {
    let forwarded = "X-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: https\r\nForwarded: for=192.0.2.2\r\n"
    for proxies in [nil, try trust("10.0.0.0/8")] {
      try await ServerFixture.with(configure: { $0.proxies = proxies }) { fixture in
        let response = try await fixture.send(request(forwarded, closes: true))
        #expect(response.hasSuffix("\r\n\r\n127.0.0.1 http\n"))
        let lines = try await fixture.logLines()
        try await waitUntil { fixture.server.statistics.open == 0 }
        #expect(!lines.contains { $0.contains("client=") || $0.contains("scheme=") })
      }
    }
  }

  @Test func clientAddressIsPerRequest() async throws {
    let proxies = try trust("127.0.0.1")
    try await ServerFixture.with(configure: { $0.proxies = proxies }) { fixture in
      let responses = try await fixture.send(
        request("X-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: https\r\n") + request("")
          + request("X-Forwarded-For: 2001:db8::1\r\n", closes: true))
      let lines = responses.split(separator: "\r\n\r\n").compactMap { part in
        part.split(separator: "\n").first { $0.hasSuffix(" http") || $0.hasSuffix(" https") }
      }
      #expect(lines == ["192.0.2.1 https", "127.0.0.1 http", "2001:db8::1 http"])
    }
  }

  @Test func connectionLimitIsPerPeerAddress() async throws {
    let proxies = try trust("127.0.0.1")
    try await ServerFixture.with(
      configure: {
        $0.proxies = proxies
        $0.connections.connectionsPerAddressMaximum = 1
      }
    ) { fixture in
      try await fixture.connect { client in
        try await client.send("GET /client HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n")
        _ = try await client.receive(through: "192.0.2.1 http\n")
        let refused = try await fixture.send(
          "GET /client HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 192.0.2.2\r\n\r\n")
        #expect(refused == "")
      }
    }
  }

  @Test func addressesShareConnectionLimit() async throws {
    // The clock stands still, so that the first connection is never closed as idle.
    try await ServerFixture.with(
      time: ManualTime(),
      configure: {
        $0.addresses = [.ip(.loopbackV4, port: 0), .ip(.loopbackV6, port: 0)]
        $0.connections.connectionsMaximum = 1
      }
    ) { fixture in
      #expect(fixture.server.addresses.count == 2)
      let second = try #require(fixture.server.addresses.last)
      let loop = fixture.group.next()
      try await fixture.connect { client in
        try await client.send("GET /hello HTTP/1.1\r\nHost: a\r\n\r\n")
        _ = try await client.receive(through: "hello")
        var other = TestClient(try await loop.connect(to: second))
        try await other.send("GET /client HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        try await client.send("GET /hello HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        _ = try await client.receiveToEnd()
        #expect(fixture.server.statistics.accepted == 1)
        // Closing the first connection frees its permit.
        try await client.connection.finishWriting()
        let response = try await other.receiveToEnd()
        #expect(response.hasSuffix("::1 http\n"))
      }
    }
  }
}
