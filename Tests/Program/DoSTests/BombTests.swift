import Core
import Foundation
import HTTP
import Testing

@Suite("Decompression bombs") struct BombTests {
  private static let bombBytes = 64 << 20
  /// The memory that the server may use for all of them. The limit of each is 1 MiB, or 4 MiB for gRPC
  /// messages.
  private static let growthMaximum = 40 << 20
  private static let atOnce = 8

  private static func bomb(_ coding: ContentCoding) throws -> [UInt8] {
    let encoder = try ContentEncoder(coding, level: 9)
    let piece = ByteBuffer(repeatElement(0, count: 1 << 20))
    let count = bombBytes >> 20
    var bomb = ByteBuffer()
    for _ in 0..<count { try encoder.encode(piece, into: &bomb) }
    try encoder.finish(into: &bomb)
    // It fits into a stream's window.
    #expect(bomb.count < bombBytes / 500)
    return [UInt8](bomb)
  }

  @Test("Refuses request bodies", .timeLimit(.minutes(10)), arguments: [ContentCoding.gzip, .deflate, .zstd])
  func bodies(coding: ContentCoding) async throws {
    let bomb = try Self.bomb(coding)
    try await DoSTargetServer.with { server in
      let before = try server.residentBytes()
      let clients = try (0..<Self.atOnce).map { _ in try BlockingClient(server.port, from: 2) }
      for client in clients {
        client.send(
          "POST /inflate HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Encoding: \(coding.rawValue)\r\n"
            + "Content-Length: \(bomb.count)\r\n\r\n")
        client.send(bomb)
      }
      for client in clients {
        #expect(String(decoding: try client.receiveToEnd(), as: UTF8.self).hasPrefix("HTTP/1.1 413 "))
      }
      try server.expectGrowth(since: before, atMost: Self.growthMaximum)
      try server.expectService()
    }
  }

  @Test(.timeLimit(.minutes(10))) func grpcMessagesAreRefused() async throws {
    let bomb = try Self.bomb(.gzip)
    try await DoSTargetServer.with { server in
      let before = try server.residentBytes()
      let clients = try (0..<Self.atOnce).map { _ in try BlockingClient(server.port, from: 2) }
      for client in clients {
        let head = Frames.call("Unary") + [("grpc-encoding", "gzip")]
        let message = [1] + Frames.number(UInt32(bomb.count)) + bomb
        client.send(
          Frames.preface + Frames.frame(.settings, on: 0) + Frames.headers(1, head, flags: Frames.endHeaders))
        for start in stride(from: 0, to: message.count, by: 16_000) {
          let piece = Array(message[start..<min(start + 16_000, message.count)])
          let isLast = start + 16_000 >= message.count
          client.send(Frames.frame(.data, isLast ? Frames.endStream : 0, on: 1, piece))
        }
      }
      for client in clients {
        var response: [UInt8] = []
        while !Frames.read(response).contains(where: { $0.kind == .headers }) {
          let piece = try client.receive()
          try #require(!piece.isEmpty)
          response += piece
        }
        // The call has failed if its response has HEADERS but no DATA.
        #expect(!Frames.read(response).contains { $0.kind == .data })
      }
      try server.expectGrowth(since: before, atMost: Self.growthMaximum)
      try server.expectService()
      #expect(
        try server.metrics().contains(
          #"varve_grpc_calls_total{server="probe",method="/varve.testing.v1.Echo/Unary",code="RESOURCE_EXHAUSTED"} 8"#
        ))
    }
  }
}
