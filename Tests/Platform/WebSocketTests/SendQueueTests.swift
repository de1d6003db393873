import Core
import Runtime
import Testing

@testable import WebSocket
@testable import websocket_probe

@Suite struct SendQueueTests {
  static let big = ByteBuffer(repeatElement(7, count: 64 << 10))

  @Test func sendSuspendsWhenQueueIsFull() async throws {
    let most = ValueCollector<Int>()
    try await withServer(
      { $0.configuration.sendQueue.messagesMaximum = 4 },
      handler: { connection throws(WebSocketError) in
        for _ in 0..<200 {
          try await connection.send(.binary(Self.big))
          most.put(connection.socket.queued.messages)
        }
        connection.socket.close()
        while try await connection.next() != nil {}
      }
    ) { loop, address, _, _ in
      let received = LockedValue(0)
      let closeStatus = try await connect(to: address, on: loop) { connection throws(WebSocketError) in
        while let message = try await connection.next() {
          #expect(message.payload == Self.big)
          received.withLock { $0 += 1 }
        }
      }
      #expect(closeStatus.isClean && received.withLock { $0 } == 200)
      #expect(most.all.max() == 4)
    }
  }

  @Test func slowConsumerIsClosedByDefault() async throws {
    let consumers = ValueCollector<SlowConsumer>()
    let refused = ValueCollector<Bool>()
    try await withServer(
      {
        $0.configuration.sendQueue.bytesMaximum = 1 << 20
        let standard = $0.configuration.slowConsumer
        $0.configuration.slowConsumer = { consumer in
          consumers.put(consumer)
          return standard(consumer)
        }
      },
      handler: { connection throws(WebSocketError) in
        // The peer reads nothing: the kernel's buffers fill, then the queue.
        while connection.socket.offer(.binary(Self.big)) {
          await EventLoop.current?.yield()
        }
        refused.put(connection.socket.offer(.text("more")))
        while try await connection.next() != nil {}
      }
    ) { loop, address, _, closeStatuses in
      let peer = try await RawPeer(to: address, on: loop)
      #expect(try await refused.wait(for: 1) == [false])
      peer.connection.reader.abort()
      let closeStatus = try await closeStatuses.wait(for: 1)[0]
      let consumer = try #require(consumers.all.first)
      #expect(consumers.count == 1 && consumer.queuedBytes >= 1 << 20 && consumer.queuedBytes < 2 << 20)
      #expect(consumer.offeredBytes == 64 << 10 && consumer.dropped == 0)
      #expect(!closeStatus.isClean)
    }
  }

  @Test func slowConsumerCanDropMessages() async throws {
    let outcomes = ValueCollector<Bool>()
    let go = ValueCollector<Bool>()
    try await withServer(
      {
        $0.configuration.sendQueue.messagesMaximum = 2
        $0.configuration.slowConsumer = { $0.dropped < 5 ? .drop : .close(CloseFrame(.init(rawValue: 4000))) }
      },
      handler: { connection throws(WebSocketError) in
        for number in 0..<9 { outcomes.put(connection.socket.offer(.text("\(number)"))) }
        go.put(true)
        while try await connection.next() != nil {}
      }
    ) { loop, address, _, _ in
      var peer = try await RawPeer(to: address, on: loop)
      // Two messages fit, five are dropped, and the eighth closes the connection and discards the queue.
      #expect(try await peer.next() == .close(CloseFrame(.init(rawValue: 4000))))
      #expect(outcomes.all == [true, true] + [Bool](repeating: false, count: 7))
    }
  }

  @Test func broadcastsFromAnyThread() async throws {
    let sockets = ValueCollector<WebSocket>()
    let line = String(repeating: "to whom it may concern ", count: 200)
    let prepared = PreparedMessage(.text(line))
    try await withServer(
      loops: 2,
      handler: { connection throws(WebSocketError) in
        try await connection.send(.text(line))
        sockets.put(connection.socket)
        while try await connection.next() != nil {}
      }
    ) { loop, address, _, _ in
      let received = ValueCollector<Int>()
      let clients = (0..<20).map { _ in
        loop.spawn {
          do throws(WebSocketError) {
            _ = try await connect(to: address, on: loop) {
              connection throws(WebSocketError) in
              var count = 0
              while let message = try await connection.next() {
                if message.text == "end" { break }
                #expect(message.text == line)
                count += 1
              }
              received.put(count)
            }
          } catch { Issue.record(error) }
        }
      }
      let all = try await sockets.wait(for: 20)
      await withTaskGroup(of: Void.self) { senders in
        for _ in 0..<4 {
          senders.addTask { @concurrent in
            for _ in 0..<25 {
              for socket in all { #expect(socket.offer(prepared)) }
            }
          }
        }
      }
      for socket in all { #expect(socket.offer(.text(line)) && socket.offer(.text("end"))) }
      for client in clients { await client.value }
      #expect(received.all == [Int](repeating: 102, count: 20))
    }
  }
}
