import Foundation
import TestKit
import Testing

@Suite("Unfinished gRPC calls") struct CallTests {
  private static let connections = 5
  private static let streams = 100
  /// A stream takes memory for its task and its state, but not for the announced message size.
  private static let bytesPerStream = 32 << 10

  /// The data sent after the headers of each call.
  static let beginnings: [(name: String, method: String, message: [UInt8])] = [
    ("no message", "Unary", []), ("no message in a stream", "Chat", []),
    ("4 MiB promised", "Unary", [0] + Frames.number(4 << 20)),
    ("4 MiB promised in a stream", "Collect", [0] + Frames.number(4 << 20)),
    ("4 MiB promised, compressed", "Chat", [1] + Frames.number(4 << 20)),
  ]

  @Test(.timeLimit(.minutes(10)), arguments: beginnings.map(\.name))
  func useLittleMemory(name: String) async throws {
    let beginning = try #require(Self.beginnings.first { $0.name == name })
    try await DoSTargetServer.with { server in
      func open() throws -> [BlockingClient] {
        try (0..<Self.connections).map { _ in
          let client = try BlockingClient(server.port, from: 2)
          client.send(Frames.preface + Frames.frame(.settings, on: 0))
          for number in 0..<Self.streams {
            let id = UInt32(2 * number + 1)
            let head = Frames.headers(
              id, Frames.call(beginning.method) + [("grpc-encoding", "gzip")], flags: Frames.endHeaders)
            client.send(
              head + (beginning.message.isEmpty ? [] : Frames.frame(.data, on: id, beginning.message)))
          }
          // PING is acknowledged after everything before it was processed.
          client.send(Frames.frame(.ping, on: 0, [UInt8](repeating: 9, count: 8)))
          var response: [UInt8] = []
          while !Frames.read(response).contains(where: { $0.kind == .ping }) {
            let piece = try client.receive()
            try #require(!piece.isEmpty)
            response += piece
          }
          #expect(!Frames.read(response).contains { $0.kind == .reset || $0.kind == .goAway })
          // One stream over the limit is refused; the others continue.
          client.send(Frames.headers(UInt32(2 * Self.streams + 1), Frames.call("Unary")))
          while !Frames.read(response).contains(where: { $0.kind == .reset || $0.kind == .goAway }) {
            let piece = try client.receive()
            try #require(!piece.isEmpty)
            response += piece
          }
          return client
        }
      }
      _ = try open()
      try server.waitUntilOthersClosed()
      let before = try server.residentBytes()
      var clients = try open()
      for _ in 0..<20 { try server.expectService() }
      try server.expectGrowth(since: before, atMost: Self.connections * Self.streams * Self.bytesPerStream)
      clients = []
      #expect(clients.isEmpty)
      // The server closes the connections as soon as the clients do.
      try server.waitUntilOthersClosed()
    }
  }

  @Test(.timeLimit(.minutes(10))) func missingRequestMessagesTimeOut() async throws {
    try await DoSTargetServer.with(["timeout=1000"]) { server in
      let client = try BlockingClient(server.port, from: 2)
      client.send(Frames.preface + Frames.frame(.settings, on: 0))
      for number in 0..<Self.streams {
        let id = UInt32(2 * number + 1)
        // Half of them announce a message.
        let message = number % 2 == 0 ? [] : Frames.frame(.data, on: id, [0] + Frames.number(4 << 20))
        let method = number % 4 < 2 ? "Unary" : "Expand"
        client.send(Frames.headers(id, Frames.call(method), flags: Frames.endHeaders) + message)
      }
      // The clock advances only after the server has read the calls, which it has when it acknowledges PING.
      client.send(Frames.frame(.ping, on: 0, [UInt8](repeating: 9, count: 8)))
      var response: [UInt8] = []
      while !Frames.read(response).contains(where: { $0.kind == .ping }) {
        let piece = try client.receive()
        try #require(!piece.isEmpty)
        response += piece
      }
      for _ in 0..<3 { try server.advanceClock() }
      response += try #require(client.receiveAvailable())
      #expect(!Frames.read(response).contains { $0.kind == .headers })
      try server.advanceClock()
      while Frames.read(response).count(where: { $0.kind == .headers }) < Self.streams {
        let piece = try client.receive()
        try #require(!piece.isEmpty)
        response += piece
      }
      for method in ["Unary", "Expand"] {
        let series = "method=\"/varve.testing.v1.Echo/\(method)\",code=\"DEADLINE_EXCEEDED\""
        try blockUntil {
          try server.metrics().contains("varve_grpc_calls_total{server=\"probe\",\(series)} 50")
        }
      }
    }
  }
}
