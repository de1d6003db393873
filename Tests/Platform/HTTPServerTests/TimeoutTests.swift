import Core
import HTTP
import HTTPServer
import Runtime
import TestKit
import Testing

@Suite("HTTP/1.1 timeouts") struct TimeoutTests {
  /// Runs `client` while the clock advances.
  private func whileClockAdvances(
    _ handler: some HTTPHandler = TestHandler(),
    configure: (inout HTTPServer.Configuration) -> Void = { _ in },
    _ client: @escaping @Sendable (inout TestClient) async throws -> String
  ) async throws -> (response: String, elapsed: Duration) {
    let time = ManualTime()
    let began = time.monotonic
    return try await ServerFixture.with(handler, time: time, configure: configure) { fixture in
      let isDone = LockedValue(false)
      async let response = {
        defer { isDone.withLock { $0 = true } }
        return try await fixture.connect(client)
      }()
      try await time.advance(by: .milliseconds(250), on: fixture.group.loops) { isDone.withLock { $0 } }
      return (try await response, time.monotonic.since(began))
    }
  }

  /// Sends one byte per second until the server closes.
  private static func sendSlowly(_ client: inout TestClient) async throws -> String {
    while true {
      do throws(NetworkError) {
        if try await client.connection.receive(until: client.connection.loop.deadline(in: .seconds(1))) >= 0 {
          break
        }
      } catch {
        guard error == .timedOut else { break }
        client.connection.output.append("y")
        do throws(NetworkError) { try await client.connection.flush() } catch { break }
      }
    }
    return try await client.receiveToEnd()
  }

  @Test func silentClientTimesOut() async throws {
    let (response, elapsed) = try await whileClockAdvances { try await $0.receiveToEnd() }
    #expect(response == "")
    #expect(elapsed >= .seconds(60))
  }

  @Test func emptyLinesDoNotBeginARequest() async throws {
    let (response, elapsed) = try await whileClockAdvances { client in
      try await client.send(ConnectionLifetimeTests.hello + "\r\n")
      return try await client.receiveToEnd()
    }
    #expect(response.statuses == [200])
    #expect(elapsed >= .seconds(60))
  }

  @Test func slowRequestHeadTimesOut() async throws {
    let (response, elapsed) = try await whileClockAdvances { client in
      try await client.send("GET / HTTP/1.1\r\nX: ")
      return try await Self.sendSlowly(&client)
    }
    #expect(response.statuses == [408])
    #expect(elapsed >= .seconds(10))
  }

  @Test(
    "Slow bodies time out",
    arguments: ["Content-Length: 100000\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\nfff\r\n"])
  func slowBody(rest: String) async throws {
    let (response, elapsed) = try await whileClockAdvances { client in
      try await client.send("POST /echo HTTP/1.1\r\nHost: a\r\n\(rest)")
      return try await Self.sendSlowly(&client)
    }
    #expect(response.statuses == [408])
    #expect(elapsed >= .seconds(10))
  }

  @Test func bodyAtMinimumRateDoesNotTimeOut() async throws {
    let time = ManualTime()
    try await ServerFixture.with(time: time, configure: { $0.timeouts.bytesPerSecondMinimum = 10 }) {
      fixture in
      try await fixture.connect { client in
        try await client.send("POST /stream-echo HTTP/1.1\r\nHost: a\r\nContent-Length: 2000\r\n\r\n")
        // Twenty bytes per second for a hundred seconds, ten times the timeout of a request head.
        for number in 100..<200 {
          time.advance(by: .seconds(1))
          let piece = "\(number) is the number..."
          try await client.send(String(piece.prefix(20)))
          _ = try await client.receive(through: "\r\n14\r\n\(piece.prefix(20))")
        }
        #expect(try await client.receive(through: "none\r\n\r\n").contains("X-Count: 2000\r\n"))
      }
    }
  }

  @Test func clientThatReadsNothingTimesOut() async throws {
    let (response, _) = try await whileClockAdvances(BulkHandler(count: 64 << 20)) { client in
      try await client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n")
      // Longer than the buffered bytes take at the minimum rate.
      try await client.connection.loop.sleep(for: .seconds(3600))
      return try await client.receiveToEnd()
    }
    #expect(response.statuses == [200])
    #expect(response.utf8.count < 64 << 20)
  }

  @Test func handlersHaveNoTimeout() async throws {
    let handler = TestHandler(wait: {
      guard let loop = EventLoop.current else { return }
      do { try await loop.sleep(for: .seconds(500)) } catch { return }
    })
    let (response, elapsed) = try await whileClockAdvances(handler) { client in
      try await client.send("GET /wait HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
      return try await client.receiveToEnd()
    }
    #expect(response.statuses == [200])
    #expect(elapsed >= .seconds(500))
  }
}
