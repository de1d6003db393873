import EchoService
import Foundation
import GRPC
import HTTPServer
import Runtime
import TestKit
import Testing

@Suite("gRPC channel reconnection", .timeLimit(.minutes(10))) struct ReconnectionTests {

  @Test func reconnectsAfterServerRestart() async throws {
    try await withLoops(2) { group in
      let port = try freePort()
      let first = try EchoFixture.serve(on: group, port: port)
      let channel = try EchoFixture.channel(to: port, group) {
        $0.backoffMinimum = .milliseconds(10)
        $0.backoffMaximum = .milliseconds(100)
      }
      #expect(try await channel.unary(Methods.unary, Request("a")).text == "a")
      let responses = try await channel.serverStreaming(
        Methods.expand, Request("x", times: 1_000_000, delay: 1))
      #expect(try await responses.next() != nil)
      await first.drain(within: .zero)
      let cut = await status { () throws(GRPCStatus) in while try await responses.next() != nil {} }
      #expect(cut?.code == .unavailable)

      let refused = await status { () throws(GRPCStatus) in
        _ = try await channel.unary(Methods.unary, Request("nobody"))
      }
      #expect(refused?.code == .unavailable)
      #expect(refused?.message.contains("127.0.0.1:\(port)") == true)

      // A call that waits for the server is served by the next one.
      var options = GRPCCallOptions(timeout: .seconds(Patience.seconds))
      options.waitsForServer = true
      let waitingOptions = options
      let waiting = Task { try await channel.unary(Methods.unary, Request("patient"), waitingOptions).text }
      let second = try EchoFixture.serve(on: group, port: port)
      #expect(try await waiting.value == "patient")
      await channel.close(within: .seconds(1))
      await second.drain(within: .zero)
    }
  }

  @Test func connectsToAdmittedAddressesOnly() async throws {
    try await withLoops(2) { group in
      let server = try EchoFixture.serve(on: group)
      let port = try #require(server.address.port)
      for (isAdmitted, code) in [(true, nil), (false, GRPCCode.unavailable)] {
        let channel = try EchoFixture.channel(to: port, group) {
          $0.admits = { isAdmitted && $0 == .loopbackV4 }
        }
        let failure = await status { () throws(GRPCStatus) in
          _ = try await channel.unary(Methods.unary, Request("a"))
        }
        #expect(failure?.code == code)
        await channel.close(within: .zero)
      }
      await server.drain(within: .zero)
    }
  }

  /// A draining server finishes open calls; new ones use another connection.
  @Test func drainingServerFinishesCalls() async throws {
    try await withLoops(2) { group in
      let server = try EchoFixture.serve(on: group)
      let port = try #require(server.address.port)
      let channel = try EchoFixture.channel(to: port, group)
      let responses = try await channel.serverStreaming(Methods.expand, Request("x", times: 20, delay: 20))
      #expect(try await responses.next() != nil)
      async let drained = server.drain(within: .seconds(Patience.seconds))
      var count = 1
      while try await responses.next() != nil { count += 1 }
      #expect(count == 20)
      #expect(await drained == 0)
      await channel.close()
    }
  }

  @Test func waitingCallTimesOut() async throws {
    try await withLoops(2) { group in
      // No other test listens on it.
      let port = try freePort()
      let channel = try EchoFixture.channel(to: port, group)
      var options = GRPCCallOptions(timeout: .milliseconds(300))
      options.waitsForServer = true
      let wanted = options
      let failure = await status { () throws(GRPCStatus) in
        _ = try await channel.unary(Methods.unary, Request("a"), wanted)
      }
      #expect(failure?.code == .deadlineExceeded, "\(String(describing: failure))")
      await channel.close()
      let closed = await status { () throws(GRPCStatus) in
        _ = try await channel.unary(Methods.unary, Request("a"))
      }
      #expect(closed?.code == .unavailable)
    }
  }

  /// The socket of a server that stops can still accept a connection, which nothing answers.
  @Test func waitingCallOutlastsUnansweredConnections() async throws {
    try await withLoops(2) { group in
      let socket = try ListeningSocket(.ip(.loopbackV4, port: 0))
      let port = try #require(socket.address.port)
      let channel = try EchoFixture.channel(to: port, group)
      var options = GRPCCallOptions()
      options.waitsForServer = true
      let wanted = options
      let call = Task {
        await status { () throws(GRPCStatus) in
          _ = try await channel.unary(Methods.unary, Request("a"), wanted)
        }
      }
      let loop = group.loops[0]
      try await loop.run { () async throws(NetworkError) in
        let listener = try Listener(socket, on: loop)
        let deadline = loop.deadline(in: .seconds(Patience.seconds))
        // The channel connects a second time only if the call still waits.
        for _ in 0..<2 {
          var connection = try await listener.accept(until: deadline)
          _ = try await connection.receive(until: deadline)
        }
      }
      await channel.close(within: .zero)
      let failure = await call.value
      #expect(failure?.message == "the channel is closed")
    }
  }

  @Test func reconnectsAfterPythonServerIsKilled() async throws {
    try await withLoops(2) { group in
      let port = try freePort()
      let first = try await blocking { try EchoPeerServer(["port=\(port)"]) }
      let channel = try EchoFixture.channel(to: port, group) { $0.backoffMaximum = .milliseconds(200) }
      #expect(try await channel.unary(Methods.unary, Request("a")).text == "a")
      first.kill()
      let second = try await blocking { try EchoPeerServer(["port=\(port)"]) }
      var options = GRPCCallOptions(timeout: .seconds(Patience.seconds))
      options.waitsForServer = true
      #expect(try await channel.unary(Methods.unary, Request("b"), options).text == "b")
      await channel.close()
      second.kill()
    }
  }
}
