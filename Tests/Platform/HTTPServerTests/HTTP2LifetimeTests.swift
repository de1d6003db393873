import Core
import HTTP
import HTTPServer
import Runtime
import TestKit
import Testing

/// Writes or reads endlessly, and records the number of bytes and the error.
final class EndlessHandler: HTTPHandler {
  let moved = LockedValue(0)
  let errors = LockedValue<[String]>([])

  func respond(to exchange: inout Exchange) async throws(HTTPError) {
    do throws(HTTPError) {
      try await exchange.start(HTTPResponseHead())
      if exchange.request.path == "/read" {
        while let piece = try await exchange.nextChunk() { moved.withLock { $0 += piece.count } }
      } else {
        let piece = ByteBuffer([UInt8](repeating: 0x61, count: 10_000))
        while true {
          try await exchange.write(piece)
          moved.withLock { $0 += piece.count }
        }
      }
    } catch {
      errors.withLock { $0.append(error.code) }
      throw error
    }
  }
}

/// Responds after five minutes.
private struct LateHandler: HTTPHandler {
  func respond(to exchange: inout Exchange) async throws(HTTPError) {
    do throws(CancellationError) {
      try await exchange.loop.sleep(for: .seconds(300))
    } catch {
      throw .internalFailure(error)
    }
    try await exchange.respond(HTTPResponse(text: "late"))
  }
}

@Suite("HTTP/2 connection lifetime") struct HTTP2LifetimeTests {
  @Test("A reset reaches the handler", arguments: ["/read", "/write"])
  func reset(path: String) async throws {
    let handler = EndlessHandler()
    try await ServerFixture.with(handler) { fixture in
      try await fixture.connectHTTP2 { client in
        let stream = try client.sendRequest("POST", path, hasBody: true)
        try await client.run { stream.response != nil }
        client.session.reset(stream, .cancel)
        try await client.flush()
        try await waitUntil { !handler.errors.withLock { $0.isEmpty } }
      }
      #expect(handler.errors.withLock { $0 } == ["connection_lost"])
    }
  }

  @Test("A lost connection reaches the handlers", arguments: ["/read", "/write"])
  func lost(path: String) async throws {
    let handler = EndlessHandler()
    try await ServerFixture.with(handler) { fixture in
      try await fixture.connectHTTP2 { client in
        let streams = try (0..<5).map { _ in try client.sendRequest("POST", path, hasBody: true) }
        try await client.run { streams.allSatisfy { $0.response != nil } }
      }
      await fixture.server.drain(within: .seconds(20))
      #expect(handler.errors.withLock { $0 } == [String](repeating: "connection_lost", count: 5))
    }
  }

  /// Runs `client` while the clock advances.
  private func whileClockAdvances(
    _ handler: some HTTPHandler,
    configure: (inout HTTPServer.Configuration) -> Void = { _ in },
    _ client: @escaping @Sendable (HTTP2Client) async throws -> Void
  ) async throws {
    let time = ManualTime()
    try await ServerFixture.with(handler, time: time, configure: configure) { fixture in
      let isDone = LockedValue(false)
      async let result: Void = {
        defer { isDone.withLock { $0 = true } }
        try await fixture.connectHTTP2(client)
      }()
      try await time.advance(by: .milliseconds(250), on: fixture.group.loops) { isDone.withLock { $0 } }
      try await result
    }
  }

  @Test func unreadResponsesTimeOut() async throws {
    let handler = EndlessHandler()
    try await whileClockAdvances(handler) { client in
      let streams = try (0..<20).map { _ in try client.sendRequest("GET", "/write") }
      // Response data is never read, so no window of a stream opens.
      try await client.run { streams.allSatisfy { $0.isClosed } }
      #expect(streams.allSatisfy { $0.closeCode == .cancel })
    }
    #expect(handler.errors.withLock { $0 } == [String](repeating: "connection_lost", count: 20))
    // For each its window and the high-water mark. The connection's window is no limit, since a stream that is reset returns its part.
    #expect(handler.moved.withLock { $0 } <= 20 * (HTTP2Limits().streamWindowBytes + 64 << 10))
  }

  @Test func keepaliveKeepsWaitingClient() async throws {
    // With a keepalive of a minute the client would be dropped just before its response. The interval is
    // longer here, since the clock runs on while the client answers.
    let timeout = Duration.seconds(239)
    try await whileClockAdvances(
      LateHandler(), configure: { $0.timeouts.keepaliveTimeout = timeout }
    ) { client in
      let stream = try client.sendRequest("GET", "/")
      #expect(try await client.response(to: stream).text == "late")
    }
  }

  @Test func keepaliveDropsSilentClient() async throws {
    try await whileClockAdvances(LateHandler()) { client in
      let stream = try client.sendRequest("GET", "/")
      try await client.flush()
      // Pings are read but not acknowledged.
      while try await client.receive() {}
      #expect(stream.response == nil)
    }
  }

  @Test func missingBodyTimesOut() async throws {
    try await whileClockAdvances(TestHandler()) { client in
      let stream = try client.sendRequest("POST", "/echo", hasBody: true)
      try client.session.write(ByteBuffer("x"), on: stream)
      try await client.run { stream.response != nil }
      #expect(stream.response?.status == 408)
    }
  }

  @Test(
    "Incomplete input times out",
    arguments: [
      Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8),
      Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8) + [0, 0, 0, 4, 0, 0, 0, 0, 0] + [
        0, 0, 1, 1, 0, 0, 0, 0, 1, 0x82,
      ],
      Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8) + [0, 0, 0, 4, 0, 0, 0, 0, 0],
    ])
  func slow(bytes: [UInt8]) async throws {
    let time = ManualTime()
    let began = time.monotonic
    try await ServerFixture.with(time: time) { fixture in
      let isDone = LockedValue(false)
      async let response = {
        defer { isDone.withLock { $0 = true } }
        return try await fixture.connect { client in
          client.connection.output.append(contentsOf: bytes)
          try await client.connection.flush()
          return try await client.receiveToEnd().utf8.count
        }
      }()
      try await time.advance(by: .milliseconds(250), on: fixture.group.loops) { isDone.withLock { $0 } }
      let found1 = try await response
      #expect(found1 > 0)
      #expect(time.monotonic.since(began) >= .seconds(10))
    }
  }

  @Test func rapidResetsEndConnection() async throws {
    try await ServerFixture.with { fixture in
      try await fixture.connectHTTP2 { client in
        try await client.run { client.session.hasBegun }
        for _ in 0..<400 where !client.hasEnded {
          let stream = try client.sendRequest("GET", "/hello")
          try await client.flush()
          client.session.reset(stream, .cancel)
          try await client.flush()
        }
        try await client.run { client.goAway != nil }
        #expect(client.goAway?.code == .enhanceYourCalm)
      }
      await fixture.server.drain(within: .seconds(20))
      #expect(
        fixture.scrape.contains("varve_http_refusals_total{server=\"test\",code=\"http2_reset_flood\"} 1"))
    }
  }

  @Test func protocolErrorsAreReportedAndCounted() async throws {
    try await ServerFixture.with { fixture in
      try await fixture.connectHTTP2 { client in
        try await client.run { client.session.hasBegun }
        // DATA on a stream that is not open.
        try await client.send([0, 0, 1, 0, 0, 0, 0, 0, 9, 1])
        try await client.run { client.goAway != nil }
        #expect(client.goAway?.code == .protocolError)
      }
      await fixture.server.drain(within: .seconds(20))
      #expect(
        fixture.scrape.contains("varve_http_refusals_total{server=\"test\",code=\"http2_protocol_error\"} 1"))
    }
  }

  @Test func drainFinishesRequestsInFlight() async throws {
    let gate = LockedValue<CheckedContinuation<Void, Never>?>(nil)
    let isWaiting = LockedValue(false)
    let handler = TestHandler(wait: {
      await withCheckedContinuation { continuation in
        gate.withLock { $0 = continuation }
        isWaiting.withLock { $0 = true }
      }
    })
    try await ServerFixture.with(handler) { fixture in
      async let text = fixture.connectHTTP2 { client in
        let stream = try client.sendRequest("GET", "/wait")
        try await client.run { client.goAway?.lastStream == Int32.max }
        try await client.run { client.goAway?.lastStream == stream.id }
        gate.withLock { $0 }?.resume()
        let response = try await client.response(to: stream)
        try await client.run { client.hasEnded }
        #expect(client.goAway?.code == .noError)
        return response.text
      }
      try await waitUntil { isWaiting.withLock { $0 } }
      let found2 = await fixture.server.drain(within: .seconds(60))
      #expect(found2 == 0)
      let found3 = try await text
      #expect(found3 == "waited")
    }
  }

  @Test func drainClosesIdleConnectionAtOnce() async throws {
    try await ServerFixture.with { fixture in
      let isOpen = LockedValue(false)
      async let goAway = fixture.connectHTTP2 { client in
        _ = try await client.get("/hello")
        isOpen.withLock { $0 = true }
        try await client.run { client.hasEnded }
        return client.goAway
      }
      try await waitUntil { isOpen.withLock { $0 } }
      let found4 = await fixture.server.drain(within: .seconds(60))
      #expect(found4 == 0)
      let found5 = try await goAway
      #expect(found5?.code == .noError)
      #expect(found5?.lastStream == 1)
    }
  }

  @Test func limitsRequestsPerConnection() async throws {
    try await ServerFixture.with(configure: { $0.requestsPerConnectionMaximum = 3 }) { fixture in
      try await fixture.connectHTTP2 { client in
        for _ in 0..<3 { _ = try await client.get("/hello") }
        try await client.run { client.hasEnded }
        #expect(client.goAway?.code == .noError)
        #expect(client.goAway?.lastStream == 5)
      }
    }
  }
}
