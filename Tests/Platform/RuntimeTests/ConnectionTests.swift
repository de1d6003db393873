import Core
import Glibc
import TestKit
import Testing

@testable import Runtime

@Suite struct ConnectionTests {
  /// An address of each kind of socket.
  static let addresses = ["127.0.0.1:0", "[::1]:0", "unix:", "unix:@"]

  static func address(_ text: String) throws -> SocketAddress {
    switch text {
    case "unix:": .unix(path: temporaryPath("socket"))
    case "unix:@": .unix(path: "@" + temporaryPath("socket"))
    default: try SocketAddress(text)
    }
  }

  @Test(arguments: addresses) func echoes(_ text: String) async throws {
    try await withLoops(2) { group in
      let server = try SocketServer(listeningAt: try Self.address(text), on: group, handler: echo)
      let address = server.address
      let sent = pattern(100_000)
      let received = try await group.next().run { () async throws(NetworkError) in
        var connection = try await onThisLoop().connect(to: address)
        connection.output.append(contentsOf: sent)
        try await connection.finishWriting()
        return try await connection.receiveAll()
      }
      #expect(received == sent)
      #expect(await server.drain(within: .seconds(Patience.seconds)) == 0)
    }
  }

  @Test func servesManyConnectionsAtOnce() async throws {
    try await withLoops(2) { group in
      let server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group, handler: echo)
      let address = server.address
      let echoed = TestCounter()
      await withTaskGroup(of: Void.self) { tasks in
        for number in 0..<200 {
          tasks.addTask {
            let sent = pattern(500 + number * 7, seed: UInt64(number))
            let received = try? await group.next().run { () async throws(NetworkError) in
              var connection = try await onThisLoop().connect(to: address)
              var all: [UInt8] = []
              for part in [sent[..<100], sent[100...]] {
                connection.output.append(contentsOf: part)
                try await connection.flush()
                all += try await connection.receiveAll(part.count)
              }
              return all
            }
            if received == sent { echoed.add() }
          }
        }
      }
      #expect(echoed.value == 200)
      #expect(server.statistics.accepted == 200)
      #expect(await server.drain(within: .seconds(Patience.seconds)) == 0)
      #expect(server.statistics.open == 0)
    }
  }

  @Test func reportsBothAddresses() async throws {
    try await withPair { left, right in
      #expect(left.localAddress == right.peerAddress)
      #expect(left.peerAddress == right.localAddress)
      #expect(left.peerAddress?.ip == .loopbackV4)
    }
  }

  // MARK: Closing

  @Test func readsAfterFinishingWrites() async throws {
    try await withPair { left, right in
      try await left.finishWriting()
      #expect(try await right.receive() == 0)
      // The end is reported again.
      #expect(try await right.receive() == 0)
      right.output.append("still here")
      try await right.finishWriting()
      #expect(try await left.receiveAll() == Array("still here".utf8))
    }
  }

  @Test func writesAfterPeerFinished() async throws {
    try await withPair { left, right in
      right.output.append("last words")
      try await right.finishWriting()
      #expect(try await left.receiveAll() == Array("last words".utf8))
      left.output.append("noted")
      try await left.flush()
      #expect(try await right.receiveAll(5) == Array("noted".utf8))
    }
  }

  @Test func readsDataReceivedWithEndOfStream() async throws {
    try await withPair { left, right in
      left.output.append(contentsOf: pattern(60_000))
      try await left.finishWriting()
      // The first call sees the end; the later ones must not wait for another event.
      #expect(try await right.receiveAll() == pattern(60_000))
    }
  }

  @Test func reportsResetAsClosed() async throws {
    try await onLoop { loop in
      let pair = try await ConnectionPair.connected(on: loop)
      var left = pair.takeLeft()
      let right = pair.takeRight()
      try right.resetOnClose()
      left.output.append("x")
      try await left.flush()
      _ = consume right
      await #expect(throws: NetworkError.closed) {
        while try await left.receive() > 0 {}
      }
      left.output.append("x")
      await #expect(throws: NetworkError.closed) { try await left.flush() }
    }
  }

  @Test func closesWhenReleasedOffTheLoop() async throws {
    try await withLoops { group in
      let loop = group.next()
      let kept = try await loop.run { () async throws(NetworkError) in
        try await ConnectionPair.connected(on: loop)
      }
      #expect(loop.core.pointee.counts.sockets == 2)
      kept.drop()
      try await waitUntil { loop.statistics.sockets == 0 }
    }
  }

  @Test func reusedDescriptorsGetOnlyTheirEvents() async throws {
    try await withLoops { group in
      let server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group, handler: echo)
      let address = server.address
      try await group.next().run { () async throws(NetworkError) in
        var numbers: Set<Int32> = []
        for round in 0..<300 {
          var connection = try await onThisLoop().connect(to: address)
          numbers.insert(connection.reader.stream.descriptor)
          // Every other connection is closed with a response in flight.
          connection.output.append(contentsOf: pattern(64, seed: UInt64(round)))
          try await connection.flush()
          if round % 2 == 0 {
            #expect(try await connection.receiveAll(64) == pattern(64, seed: UInt64(round)))
          }
        }
        #expect(numbers.count < 100)
      }
      #expect(await server.drain(within: .seconds(Patience.seconds)) == 0)
    }
  }

  // MARK: Limits and backpressure

  @Test func enforcesInputLimit() async throws {
    try await withPair { left, right in
      right.reader.inputBytesMaximum = 1000
      left.output.append(contentsOf: pattern(1500))
      try await left.flush()
      while right.input.count < 1000 { _ = try await right.receive() }
      #expect(right.input.count == 1000)
      await #expect(throws: NetworkError.inputLimit(bytes: 1000)) { try await right.receive() }
      right.input.consume(600)
      while right.input.count < 900 { _ = try await right.receive() }
      #expect([UInt8](right.input) == Array(pattern(1500)[600...]))
    }
  }

  @Test func slowPeerSuspendsWriter() async throws {
    try await onLoop { loop in
      let pair = try await ConnectionPair.connected(on: loop)
      var right = pair.takeRight()
      let total = 32 << 20
      let progress = Progress()
      async let written: Void = Self.write(total, on: pair.takeLeft(), progress)
      // The writer waits with most of its data unsent.
      try await waitUntil { progress.isWaiting }
      #expect(progress.flushed < total / 2)
      var received = 0
      while true {
        let count = try await right.receive()
        if count == 0 { break }
        received += count
        right.input.clear()
      }
      #expect(received == total)
      await written
      #expect(progress.flushed == total)
    }
  }

  /// The progress of a writer. Accessed on one loop only.
  final class Progress: @unchecked Sendable {
    var flushed = 0
    var stream: SocketStream?
    var isWaiting: Bool {
      guard let stream else { return false }
      return stream.loop.core.pointee.descriptors[stream.descriptor].pointee.writing.waiter != nil
    }
  }

  private static func write(_ total: Int, on connection: consuming Connection, _ progress: Progress) async {
    progress.stream = connection.writer.stream
    defer { progress.stream = nil }
    let piece = ByteBuffer(pattern(1 << 20))
    do {
      while progress.flushed < total {
        connection.write(piece)
        connection.output.append("")
        try await connection.flushIfFull()
        progress.flushed += piece.count
      }
      try await connection.finishWriting()
    } catch {
      Issue.record(error)
    }
  }

  @Test func sendsSplicedBuffersInOrder() async throws {
    try await withPair { left, right in
      var expected: [UInt8] = []
      for index in 0..<150 {
        let head = "head \(index)\r\n"
        let body = pattern(index * 40, seed: UInt64(index))
        left.output.append(head)
        left.write(ByteBuffer(body))
        expected += Array(head.utf8) + body
      }
      #expect(left.writer.outputCount == expected.count)
      let sending = left.writer.stream
      let all = expected
      try await left.flush()
      try await left.finishWriting()
      #expect(try await right.receiveAll() == all)
      #expect(sending.loop === right.loop)
    }
  }

  @Test func releasesBuffersWhileIdle() async throws {
    try await onLoop { loop in
      let pair = try await ConnectionPair.connected(on: loop)
      var left = pair.takeLeft()
      var right = pair.takeRight()
      left.output.append("ping")
      try await left.flush()
      #expect(left.output.capacity == 0 || left.writer.queue.staging.capacity == 0)
      _ = try await right.receive()
      right.input.clear()
      #expect(right.input.capacity > 0)
      let deadline = loop.now
      await #expect(throws: NetworkError.timedOut) { try await right.receive(until: deadline) }
      #expect(right.input.capacity == 0)
    }
  }

  // MARK: Two tasks

  @Test func readsAndWritesAtTheSameTime() async throws {
    try await withLoops { group in
      let server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group, handler: echo)
      let address = server.address
      let sent = pattern(3 << 20)
      let (received, error) = try await group.next().run {
        () async throws(NetworkError) -> ([UInt8]?, NetworkError?) in
        let connection = try await onThisLoop().connect(to: address)
        return await connection.split { reader -> [UInt8]? in
          var reader = reader
          reader.inputBytesMaximum = .max
          do { while try await reader.receive() > 0 {} } catch { return nil }
          return [UInt8](reader.input)
        } writing: { writer -> NetworkError? in
          var writer = writer
          do throws(NetworkError) {
            for start in stride(from: 0, to: sent.count, by: 65_536) {
              writer.write(ByteBuffer(sent[start..<min(start + 65_536, sent.count)]))
              try await writer.flush()
            }
            try await writer.finish()
          } catch {
            return error
          }
          return nil
        }
      }
      #expect(error == nil)
      #expect(received == sent)
      #expect(await server.drain(within: .seconds(Patience.seconds)) == 0)
    }
  }

  @Test func abortingWriterEndsReader() async throws {
    try await onLoop { loop in
      let pair = try await ConnectionPair.connected(on: loop)
      let left = pair.takeLeft()
      let right = pair.takeRight()
      let (read, _) = await left.split { reader -> Result<Int, NetworkError> in
        var reader = reader
        do throws(NetworkError) { return .success(try await reader.receive()) } catch {
          return .failure(error)
        }
      } writing: { writer in
        await loop.yield()
        writer.abort()
      }
      #expect(read == .success(0) || read == .failure(.closed))
      withExtendedLifetime(right.loop) {}
    }
  }
}
