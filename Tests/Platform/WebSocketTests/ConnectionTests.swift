import Core
import HTTPServer
import TestKit
import Testing

@testable import Runtime
@testable import WebSocket
@testable import websocket_probe

@Suite("WebSocket connection") struct ConnectionTests {
  @Test(arguments: [false, true]) func echoes(isSecure: Bool) async throws {
    let certificate = isSecure ? try TestCertificate() : nil
    let server = certificate?.server
    let client = certificate?.client
    try await withServer({ $0.tls = server }) { loop, address, _, closeStatuses in
      let closeStatus = try await connect(to: address, on: loop, tls: client) {
        connection throws(WebSocketError) in
        for size in [0, 1, 125, 126, 2047, 2048, 65_535, 65_536, 300_000] {
          let text = String(repeating: "x", count: size)
          try await connection.send(.text(text))
          #expect(try await connection.next() == .text(text))
          let bytes = ByteBuffer((0..<size).map { UInt8(truncatingIfNeeded: $0 &* $0 >> 3) })
          try await connection.send(.binary(bytes))
          #expect(try await connection.next() == .binary(bytes))
        }
        connection.socket.close(CloseCode(rawValue: 4321), "enough")
        #expect(try await connection.next() == nil)
        #expect(try await connection.next() == nil)
        await #expect(throws: WebSocketError.closed) { try await connection.socket.send(text: "late") }
      }
      // The server echoes our close code.
      #expect(
        closeStatus
          == WebSocketCloseStatus(code: .init(rawValue: 4321), reason: "", isClean: true, error: nil))
      let served = try await closeStatuses.wait(for: 1)
      #expect(
        served == [
          WebSocketCloseStatus(code: .init(rawValue: 4321), reason: "enough", isClean: true, error: nil)
        ])
    }
  }

  @Test func largeMessagesWaitForTheShareOfTheirUser() async throws {
    let budget = MemoryBudget(bytesMaximum: 8_000_000)
    let held = MemoryBudget.Reservation(budget, user: "eve")
    held.resize(to: 3_900_000)
    let received = ValueCollector<Int>()
    try await withServer(handler: { connection throws(WebSocketError) in
      let user = try await connection.next()?.text
      connection.memory = MemoryBudget.Reservation(budget, user: user)
      while let message = try await connection.next() { received.put(message.payload.count) }
    }) { loop, address, _, _ in
      var eve = try await RawPeer(to: address, on: loop)
      try await eve.send(.text, Array("eve".utf8))
      // Small messages need no shared memory.
      try await eve.send(.binary, [3])
      _ = try await received.wait(for: 1)
      let waiting = Task {
        try await loop.run { () async throws in
          var peer = try await RawPeer(to: address, on: loop)
          try await peer.send(.text, Array("eve".utf8))
          try await peer.send(.binary, [3, 3])
          try await peer.send(.binary, Array(repeating: 2, count: 900_000))
          _ = try await received.wait(for: 4)
        }
      }
      _ = try await received.wait(for: 2)
      var alice = try await RawPeer(to: address, on: loop)
      try await alice.send(.text, Array("alice".utf8))
      try await alice.send(.binary, Array(repeating: 1, count: 1_000_000))
      #expect(try await received.wait(for: 3) == [1, 2, 1_000_000])
      held.resize(to: 0)
      #expect(try await received.wait(for: 4).last == 900_000)
      try await waiting.value
    }
  }

  @Test func returningHandlerCloses() async throws {
    try await withServer(handler: { connection throws(WebSocketError) in
      try await connection.send(.text("bye"))
    }) { loop, address, _, closeStatuses in
      var peer = try await RawPeer(to: address, on: loop)
      #expect(try await peer.next() == .message(.text("bye")))
      #expect(try await peer.next() == .close(CloseFrame(.normal)))
      // Messages before the peer's close frame are dropped.
      try await peer.send(.text, Array("unheard".utf8))
      try await peer.send(.close, [0x03, 0xe8])
      #expect(try await peer.next() == nil)
      #expect(try await closeStatuses.wait(for: 1).first?.isClean == true)
    }
  }

  @Test func failingHandlerClosesWithInternalError() async throws {
    try await withServer(handler: { _ throws(WebSocketError) in throw .handshake(.key) }) {
      loop, address, _, _ in
      var peer = try await RawPeer(to: address, on: loop)
      #expect(try await peer.next() == .close(CloseFrame(.internalError)))
    }
  }

  @Test func sendsPongsInOrder() async throws {
    try await withServer { loop, address, _, _ in
      var peer = try await RawPeer(to: address, on: loop)
      for number in 0..<10 { try await peer.send(.ping, [UInt8(number)]) }
      for number in 0..<10 { #expect(try await peer.next() == .pong(ByteBuffer([UInt8(number)]))) }
    }
  }

  /// Invalid frames after a message, with the expected close code.
  static let invalidFrames: [(bytes: [UInt8], code: CloseCode)] = [
    ([0x81, 0x00], .protocolError), ([0xf1, 0x80, 0, 0, 0, 0], .protocolError),
    ([0x80, 0x80, 0, 0, 0, 0], .protocolError), ([0x83], .protocolError),
    ([0x81, 0x81, 0, 0, 0, 0, 0xff], .invalidPayload), ([0x88, 0x81, 0, 0, 0, 0, 3], .protocolError),
    ([0x82, 0xff, 0, 0, 0, 0, 0, 0x10, 0, 1, 0, 0, 0, 0], .messageTooBig),
  ]

  @Test(arguments: invalidFrames.indices) func closesWithCodeOfProtocolError(_ index: Int) async throws {
    let (bytes, code) = Self.invalidFrames[index]
    try await withServer { loop, address, _, closeStatuses in
      var peer = try await RawPeer(to: address, on: loop)
      try await peer.send(.text, Array("right".utf8))
      try await peer.send(bytes: bytes)
      let events = try await peer.rest()
      #expect(events.count == 2)
      #expect(events.first == .message(.text("right")))
      guard case .close(let frame)? = events.last else {
        Issue.record("a close frame comes")
        return
      }
      #expect(frame.code == code)
      try await peer.connection.finishWriting()
      let closeStatus = try await closeStatuses.wait(for: 1)[0]
      #expect(!closeStatus.isClean && closeStatus.code == .abnormal && closeStatus.error?.closeCode == code)
    }
  }

  @Test func reportsPeerThatDisconnects() async throws {
    try await withServer { loop, address, _, closeStatuses in
      do {
        var peer = try await RawPeer(to: address, on: loop)
        try await peer.send(.text, Array("hi".utf8))
        _ = try await peer.next()
      }
      let closeStatus = try await closeStatuses.wait(for: 1)[0]
      #expect(closeStatus.error == .network(.closed) && closeStatus.code == .abnormal && !closeStatus.isClean)
    }
  }

  @Test func keepsFramesReceivedWithHandshake() async throws {
    try await withServer { loop, address, _, _ in
      var connection = try await loop.connect(to: address)
      ClientHandshake(ClientHandshake.Request(authority: "test")).write(to: &connection.output)
      var encoder = FrameEncoder(role: .client)
      encoder.append(.text, ByteBuffer("early"), to: &connection.output)
      try await connection.flush()
      var searched = 0
      while try UpgradeResponse.take(from: &connection.input, searched: &searched) == nil {
        _ = try await connection.receive()
      }
      while connection.input.count < 7 { _ = try await connection.receive() }
      #expect([UInt8](connection.input) == [0x81, 5] + Array("early".utf8))
    }
  }

  @Test func reportsRefusedHandshakes() async throws {
    try await withServer({
      $0.handshake.subprotocols = ["one"]
      $0.handshake.requiresSubprotocol = true
    }) { loop, address, _, _ in
      await #expect(throws: WebSocketError.handshake(.refused(status: 400))) {
        try await connect(to: address, on: loop) { _ throws(WebSocketError) in }
      }
      let closeStatus = try await connect(to: address, on: loop, { $0.subprotocols = ["zero", "one"] }) {
        connection throws(WebSocketError) in
        #expect(connection.negotiated.subprotocol == "one")
      }
      #expect(closeStatus.isClean)
    }
  }

  @Test func drainClosesWithGoingAway() async throws {
    try await withServer { loop, address, server, closeStatuses in
      let first = ValueCollector<Bool>()
      let ended = ValueCollector<WebSocketCloseStatus>()
      let client = loop.spawn {
        do throws(WebSocketError) {
          ended.put(
            try await connect(to: address, on: loop) { connection throws(WebSocketError) in
              try await connection.send(.text("hi"))
              _ = try await connection.next()
              first.put(true)
              #expect(try await connection.next() == nil)
            })
        } catch { Issue.record(error) }
      }
      _ = try await first.wait(for: 1)
      #expect(await server.drain(within: .seconds(Patience.seconds)) == 0)
      await client.value
      #expect(ended.all.first?.code == .goingAway)
      #expect(closeStatuses.all.first?.isClean == true)
    }
  }
}
