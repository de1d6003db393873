import Core
import HTTPServer
import Runtime
import TestKit
import Testing

@testable import WebSocket
@testable import websocket_probe

@Suite("WebSocket timeouts") struct TimeoutTests {
  /// Advances the clock by seconds until there is a close status.
  static func closeStatus(
    _ closeStatuses: ValueCollector<WebSocketCloseStatus>, _ time: ManualTime, on loop: EventLoop
  ) async -> (WebSocketCloseStatus, seconds: Int) {
    var seconds = 0
    while closeStatuses.count == 0 {
      time.advance(by: .seconds(1))
      seconds += 1
      for _ in 0..<20 { await loop.yield() }
    }
    return (closeStatuses.all[0], seconds)
  }

  @Test func keepalivePingsThenTimesOut() async throws {
    let time = ManualTime()
    try await withServer(time: time) { loop, address, _, closeStatuses in
      var peer = try await RawPeer(to: address, on: loop)
      try await peer.send(.text, [])
      #expect(try await peer.next() == .message(.text("")))
      time.advance(by: .seconds(30))
      #expect(try await peer.next() == .ping(ByteBuffer()))
      // Any frame counts as a response.
      try await peer.send(.pong, [])
      try await peer.send(.text, Array("here".utf8))
      #expect(try await peer.next() == .message(.text("here")))
      time.advance(by: .seconds(30))
      #expect(try await peer.next() == .ping(ByteBuffer()))
      #expect(closeStatuses.count == 0)
      let (closeStatus, _) = await Self.closeStatus(closeStatuses, time, on: loop)
      #expect(closeStatus.error == .unresponsive && closeStatus.code == .abnormal)
      #expect(try await peer.next() == nil)
    }
  }

  @Test func nextReturnsAtDeadline() async throws {
    let time = ManualTime()
    let passed = ValueCollector<MonotonicInstant>()
    try await withServer(
      time: time,
      handler: { connection throws(WebSocketError) in
        connection.makeCloseFrame = { $0 == .unresponsive ? CloseFrame(.goingAway, "idle") : $0.closeFrame }
        guard let loop = EventLoop.current else { preconditionFailure("handlers run on loops") }
        while true {
          switch try await connection.next(until: loop.deadline(in: .seconds(7))) {
          case .message(let message): try await connection.send(message)
          case .deadline: passed.put(loop.now)
          case .draining: connection.socket.close(.goingAway, "draining")
          case .closed: return
          }
        }
      }
    ) { loop, address, _, closeStatuses in
      var peer = try await RawPeer(to: address, on: loop)
      try await peer.send(.text, [])
      #expect(try await peer.next() == .message(.text("")))
      // Deadlines of the handler do not reset the keepalive timeout.
      let (closeStatus, seconds) = await Self.closeStatus(closeStatuses, time, on: loop)
      #expect(closeStatus.error == .unresponsive && (50...60).contains(seconds), "\(seconds)")
      #expect(passed.count == 7)
      #expect(try await peer.rest() == [.ping(ByteBuffer()), .close(CloseFrame(.goingAway, "idle"))])
    }
  }

  @Test func nextReturnsWhenDraining() async throws {
    try await withServer(
      handler: { connection throws(WebSocketError) in
        while true {
          switch try await connection.next(until: .never) {
          case .message(let message): try await connection.send(message)
          case .deadline: Issue.record("there is no deadline")
          case .draining: connection.socket.close(.goingAway, "draining")
          case .closed: return
          }
        }
      }
    ) { loop, address, server, _ in
      var peer = try await RawPeer(to: address, on: loop)
      try await peer.send(.text, [])
      #expect(try await peer.next() == .message(.text("")))
      async let cut = server.drain(within: .seconds(10))
      #expect(try await peer.next() == .close(CloseFrame(.goingAway, "draining")))
      try await peer.send(.close, [0x03, 0xe9])
      #expect(try await peer.next() == nil)
      // Dropping the peer closes the connection.
      _ = consume peer
      #expect(await cut == 0)
    }
  }

  @Test func closeHandshakeTimesOut() async throws {
    let time = ManualTime()
    try await withServer(
      time: time, handler: { connection throws(WebSocketError) in connection.socket.close() }
    ) { loop, address, _, closeStatuses in
      var peer = try await RawPeer(to: address, on: loop)
      #expect(try await peer.next() == .close(CloseFrame(.normal)))
      let (closeStatus, seconds) = await Self.closeStatus(closeStatuses, time, on: loop)
      #expect(closeStatus.error == .unresponsive && !closeStatus.isClean && seconds >= 5)
    }
  }

  @Test func closesConnectionThatPeerKeepsOpen() async throws {
    let time = ManualTime()
    try await withServer(time: time) { loop, address, _, closeStatuses in
      var peer = try await RawPeer(to: address, on: loop)
      try await peer.send(.close, [0x03, 0xe8])
      #expect(try await peer.rest() == [.close(CloseFrame(.normal))])
      let (closeStatus, seconds) = await Self.closeStatus(closeStatuses, time, on: loop)
      #expect(closeStatus.isClean && seconds >= 2)
    }
  }

  @Test func openingHandshakeTimesOut() async throws {
    let time = ManualTime()
    try await withLoops(time: time) { group in
      let accepted = ValueCollector<Bool>()
      let server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group) { connection in
        var connection = connection
        accepted.put(true)
        do throws(NetworkError) { while try await connection.receive() > 0 {} } catch { return }
      }
      let address = server.address
      let loop = group.next()
      let outcome = ValueCollector<WebSocketError>()
      let task = loop.spawn {
        do throws(WebSocketError) {
          _ = try await connect(to: address, on: loop) { _ throws(WebSocketError) in }
        } catch { outcome.put(error) }
      }
      _ = try await accepted.wait(for: 1)
      var patience = Patience()
      while outcome.count == 0 {
        try patience.check()
        time.advance(by: .seconds(1))
        await loop.run { for _ in 0..<20 { await loop.yield() } }
      }
      await task.value
      #expect(outcome.all == [.network(.timedOut)])
      await server.drain(within: .seconds(0))
    }
  }

  @Test func cancellationClosesConnection() async throws {
    try await withServer { loop, address, _, closeStatuses in
      let opened = ValueCollector<Bool>()
      let ended = ValueCollector<WebSocketCloseStatus>()
      let task = loop.spawn {
        do throws(WebSocketError) {
          ended.put(
            try await connect(to: address, on: loop) { connection throws(WebSocketError) in
              opened.put(true)
              _ = try await connection.next()
            })
        } catch { Issue.record(error) }
      }
      _ = try await opened.wait(for: 1)
      task.cancel()
      await task.value
      #expect(ended.all.first?.error == .network(.cancelled))
      #expect(try await closeStatuses.wait(for: 1)[0].code == .abnormal)
    }
  }
}
