import Core
import Runtime
import TLS
import TestKit
import Testing

@Suite("TLS with hostile clients") struct HostileClientTests {
  @Test(arguments: [
    ("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", TLSConnectionError.notTLS(found: "an HTTP request")),
    (String(repeating: "garbage ", count: 1000), .notTLS(found: "data that is not a TLS record")),
    ("", .handshake(reason: "the peer ended the connection", alert: nil)),
    ("\u{16}\u{3}\u{1}", .handshake(reason: "the peer ended the connection", alert: nil)),
  ])
  func reportsInvalidHandshake(_ text: String, _ failure: TLSConnectionError) async throws {
    let context = try serverContext()
    try await withLoops { group in
      let server = try EchoServer(on: group, context)
      let address = server.address
      try await group.next().run { () async throws(NetworkError) in
        var connection = try await onThisLoop().connect(to: address)
        connection.output.append(text)
        try await connection.finishWriting()
        // A response, if any, is a TLS alert.
        do throws(NetworkError) {
          while try await connection.receive() > 0 {}
        } catch {
          guard error == .closed else { throw error }
        }
        precondition(connection.input.isEmpty || connection.input[0] == 21)
      }
      #expect(await server.outcomes.firstFailure() == .tls(failure))
      #expect(await server.server.drain(within: .seconds(Patience.seconds)) == 0)
    }
  }

  @Test(arguments: [0, 1]) func handshakeTimesOut(_ trickle: Int) async throws {
    let context = try serverContext { $0.handshakeTimeout = .seconds(7) }
    let time = ManualTime()
    try await withLoops(time: time) { group in
      let server = try EchoServer(on: group, context)
      let address = server.address
      let isOver = LockedValue(false)
      let loop = group.next()
      let client = Task {
        defer { isOver.withLock { $0 = true } }
        try await loop.run { () async throws(NetworkError) in
          var connection = try await loop.connect(to: address)
          connection.output.append(contentsOf: [22, 3, 1, 0x20, 0])
          while true {
            // One more byte per iteration, or none, does not extend the server's deadline.
            connection.output.append(repeating: 1, count: trickle)
            do throws(NetworkError) {
              try await connection.flush()
              if try await connection.receive(until: loop.deadline(in: .milliseconds(50))) == 0 { return }
            } catch {
              if error == .closed { return }
              guard error == .timedOut else { throw error }
            }
          }
        }
      }
      try await time.advance(by: .milliseconds(20), on: group.loops) { isOver.withLock { $0 } }
      try await client.value
      #expect(await server.outcomes.firstFailure() == .timedOut)
    }
  }

  @Test func acceptsEndWithoutCloseNotify() async throws {
    let context = try serverContext()
    let client = try clientContext()
    let (ends, end) = AsyncStream.makeStream(of: Result<Int, NetworkError>.self)
    try await withLoops { group in
      let server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group) { connection in
        do throws(NetworkError) {
          var transport = try await Transport.accept(connection, context)
          end.yield(.success(try await transport.receive()))
        } catch {
          end.yield(.failure(error))
        }
      }
      let address = server.address
      try await group.next().run { () async throws(NetworkError) in
        // Without close_notify.
        try await connect(address, client).abort()
      }
      for await result in ends {
        #expect(try result.get() == 0)
        break
      }
    }
  }
}
