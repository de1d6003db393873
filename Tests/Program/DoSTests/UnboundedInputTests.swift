import Foundation
import TestKit
import Testing

@Suite struct UnboundedInputTests {
  /// Input that continues until the server ends it.
  struct UnboundedInput: Sendable, CustomTestStringConvertible {
    /// The server's reaction.
    enum End: Sendable {
      case status(Int)
      /// GOAWAY with ENHANCE_YOUR_CALM.
      case calmed
    }

    let testDescription: String
    let beginning: [UInt8]
    /// The bytes of each repetition, by its number.
    let more: @Sendable (UInt32) -> [UInt8]
    let end: End

    init(_ name: String, _ beginning: String, _ more: String, _ status: Int) {
      testDescription = name
      self.beginning = Array(beginning.utf8)
      let more = Array(more.utf8)
      self.more = { _ in more }
      end = .status(status)
    }

    init(_ name: String, http2 beginning: [UInt8], _ more: @escaping @Sendable (UInt32) -> [UInt8]) {
      testDescription = name
      self.beginning = Frames.preface + Frames.frame(.settings, on: 0) + beginning
      self.more = more
      end = .calmed
    }
  }

  private static let post = "POST /inflate HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
  private static let x100 = String(repeating: "x", count: 100)

  static let all = [
    UnboundedInput("a request line", "GET /", x100, 414),
    UnboundedInput("fields", "GET / HTTP/1.1\r\nHost: a\r\n", "X-Field: \(x100)\r\n", 431),
    UnboundedInput("a field", "GET / HTTP/1.1\r\nHost: a\r\nX: ", x100, 431),
    UnboundedInput("empty lines before a request", "", "\r\n", 400),
    UnboundedInput("a chunk's extensions", post + "5", ";x=\(x100)", 400),
    UnboundedInput("extensions of many chunks", post, "1;x=\(x100)\r\nx\r\n", 400),
    UnboundedInput("trailers", post + "0\r\n", "X-Field: \(x100)\r\n", 431),
    UnboundedInput("a body", post, "64\r\n\(x100)\r\n", 413),
    UnboundedInput("CONTINUATION", http2: Frames.headers(1, Frames.get("/"), flags: 0)) { number in
      Frames.frame(.continuation, on: 1, Frames.literals([("x-\(number)", x100)]))
    },
    UnboundedInput("empty CONTINUATION", http2: Frames.headers(1, Frames.get("/"), flags: 0)) { _ in
      Frames.frame(.continuation, on: 1)
    },
    UnboundedInput("rapid reset", http2: []) { number in
      Frames.headers(2 * number + 1, Frames.get("/endless"))
        + Frames.frame(.reset, on: 2 * number + 1, Frames.number(8))
    },
    UnboundedInput("PING", http2: []) { _ in Frames.frame(.ping, on: 0, [UInt8](repeating: 7, count: 8)) },
    UnboundedInput("SETTINGS", http2: []) { _ in Frames.frame(.settings, on: 0) },
    UnboundedInput("empty DATA", http2: Frames.headers(1, Frames.call("Chat"), flags: Frames.endHeaders)) {
      _ in
      Frames.frame(.data, on: 1)
    },
    UnboundedInput("PRIORITY", http2: []) { number in
      Frames.frame(.priority, on: 2 * number + 1, [0, 0, 0, 0, 9])
    },
  ]

  /// Far more than any limit and the kernel's buffers.
  private static let bytesMaximum = 64 << 20

  @Test("is refused while other clients are served", .timeLimit(.minutes(10)), arguments: all)
  func endless(_ input: UnboundedInput) async throws {
    try await DoSTargetServer.with { server in
      let before = try server.residentBytes()
      for _ in 0..<3 {
        let client = try BlockingClient(server.port, from: 2)
        try #require(client.send(input.beginning))
        // Pieces of a few kilobytes, with reads in between, so that the server is never blocked.
        var number = UInt32(0)
        var sent = 0
        var response = [UInt8]()
        var isOpen = true
        while isOpen && sent < Self.bytesMaximum {
          var piece: [UInt8] = []
          while piece.count < 8192 {
            piece += input.more(number)
            number += 1
          }
          sent += piece.count
          if let more = client.receiveAvailable() { response += more } else { isOpen = false }
          if isOpen { isOpen = client.send(piece) }
        }
        #expect(sent < Self.bytesMaximum)
        if isOpen {
          response += try client.receiveToEnd()
        } else {
          while let more = client.receiveAvailable(), !more.isEmpty { response += more }
        }
        switch input.end {
        case .status(let status):
          #expect(String(decoding: response, as: UTF8.self).hasPrefix("HTTP/1.1 \(status) "))
        case .calmed:
          #expect(Frames.goAway(in: response) == 11)
        }
        try server.expectService()
      }
      try server.expectGrowth(since: before, atMost: 8 << 20)
      try server.waitUntilOthersClosed()
    }
  }
}
