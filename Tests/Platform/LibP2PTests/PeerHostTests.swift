import Core
import Protobuf
import Runtime
import TestKit
import Testing

@testable import LibP2P

@Suite struct PeerHostTests {
  @Test func fiveHostsThatDialEachOtherFormAMesh() async throws {
    try await withLoops(2) { group in
      let hosts = try (1...5).map { try TestHost($0, on: group) }
      for each in hosts { each.host.setPeers(hosts.map(\.known)) }
      try await waitUntil { hosts.allSatisfy { $0.host.connectedPeers.count == 4 } }
      for (one, other) in zip(hosts, hosts.dropFirst()) {
        #expect(try await one.echo(ByteBuffer("hello"), with: other.id) == ByteBuffer("hello"))
      }
      for each in hosts { await each.host.stop() }
      try await settle(group.loops)
      #expect(group.loops.map(\.statistics.sockets) == [0, 0])
    }
  }

  @Test func streamsShareAConnectionWithOneThatIsNotRead() async throws {
    try await withLoops(2) { group in
      let client = try TestHost(1, on: group)
      let server = try TestHost(2, on: group, handlers: ["/deaf": { try await $0.loop.sleep(until: .never) }])
      try await client.connect(to: server)
      try await client.host.withStream(to: server.id, protocol: "/deaf") { deaf in
        try await deaf.send(ByteBuffer.random(YamuxSession.windowBytes - 100))
        try await withThrowingDiscardingTaskGroup { echoes in
          for seed: UInt64 in 2..<10 {
            echoes.addTask {
              let data = ByteBuffer.random(3 * YamuxSession.windowBytes, seed: seed)
              let echoed = try await client.echo(data, with: server.id)
              #expect(echoed == data)
            }
          }
        }
        await #expect(throws: PeerError.network(.timedOut)) {
          try await deaf.send(
            ByteBuffer.random(YamuxSession.windowBytes), until: deaf.loop.deadline(in: .milliseconds(10)))
        }
      }
    }
  }

  @Test func aSmallMessageIsSentBeforeTheBulkDataThatWaits() async throws {
    try await withLoops { group in
      let sink: PeerHost.Handler = { while try await $0.receive() > 0 { $0.input.clear() } }
      let client = try TestHost(1, on: group)
      let server = try TestHost(2, on: group, handlers: ["/sink": sink])
      try await client.connect(to: server)
      let bulk = ByteBuffer.random(YamuxSession.outputBytesHighWater)
      let writers = 50
      let turns = LockedValue(0)
      let started = LockedValue(0)
      let isOver = LockedValue(false)
      try await withThrowingDiscardingTaskGroup { tasks in
        defer { isOver.withLock { $0 = true } }
        for _ in 0..<writers {
          tasks.addTask {
            try await client.host.withStream(to: server.id, protocol: "/sink") { stream in
              started.withLock { $0 += 1 }
              while !isOver.withLock({ $0 }) {
                try await stream.send(bulk)
                turns.withLock { $0 += 1 }
              }
            }
          }
        }
        try await waitUntil { started.withLock { $0 } == writers }
        try await client.host.withStream(to: server.id, protocol: "/sink") { stream in
          var waits: [Int] = []
          for _ in 0..<9 {
            // This fills the output.
            try await stream.send(bulk)
            let before = turns.withLock { $0 }
            try await stream.send(ByteBuffer("heartbeat"))
            waits.append(turns.withLock { $0 } - before)
          }
          // The median counts, because a single message may also have to wait for the window of its stream.
          #expect(waits.sorted()[waits.count / 2] < writers / 10, "\(waits)")
        }
      }
    }
  }

  @Test func messagesAreFramedAndLimited() async throws {
    try await withLoops { group in
      let upper: PeerHost.Handler = { stream in
        while var text = try await stream.receive(Google_Protobuf_StringValue.self, bytesMaximum: 10) {
          text.value = text.value.uppercased()
          try await stream.send(text)
        }
      }
      let client = try TestHost(1, on: group)
      let server = try TestHost(2, on: group, handlers: ["/upper": upper])
      try await client.connect(to: server)
      try await client.host.withStream(to: server.id, protocol: "/upper") { stream in
        func request(_ value: String) async throws -> String? {
          var text = Google_Protobuf_StringValue()
          text.value = value
          try await stream.send(text)
          return try await stream.receive(Google_Protobuf_StringValue.self)?.value
        }
        let responses = [try await request(""), try await request("abcdefgh")]
        #expect(responses == ["", "ABCDEFGH"])
        await #expect(throws: PeerError.streamReset) { try await request("abcdefghi") }
      }
      try await waitUntil {
        server.events.contains(.streamFailed(client.id, .messageTooLarge(bytesMaximum: 10)))
      }
      await #expect(throws: PeerError.unsupportedProtocol("/lower")) {
        try await client.host.withStream(to: server.id, protocol: "/lower") { _ in }
      }
    }
  }

  @Test func anOnlyMessageTravelsWithTheProposalAndEndsItsDirection() async throws {
    try await withLoops { group in
      let client = try TestHost(1, on: group)
      let server = try TestHost(2, on: group)
      try await client.connect(to: server)
      let message = ByteBuffer("beat")
      let echoed = try await client.host.withStream(to: server.id, protocol: echoProtocol, sending: message) {
        stream in
        while try await stream.receive() > 0 {}
        return try stream.input.takeDelimited(bytesMaximum: 10)
      }
      #expect(echoed == message)
      await #expect(throws: PeerError.self) {
        try await client.host.withStream(to: server.id, protocol: "/other", sending: message) { _ in }
      }
    }
  }

  @Test func anUnknownPeerNeverSeesAConnection() async throws {
    try await withLoops { group in
      let stranger = try TestHost(1, on: group)
      let server = try TestHost(2, on: group)
      stranger.host.setPeers([server.known])
      try await waitUntil { server.refusals.count >= 2 }
      #expect(Set(server.refusals) == [.unknownPeer(stranger.id)])
      #expect(!stranger.events.contains(.connected(server.id)))
    }
  }

  @Test func removingAPeerEndsItsStreams() async throws {
    try await withLoops { group in
      let client = try TestHost(1, on: group)
      let server = try TestHost(2, on: group)
      try await client.connect(to: server)
      await #expect(throws: PeerError.closedByPeer) {
        try await client.host.withStream(to: server.id, protocol: echoProtocol) { stream in
          server.host.setPeers([])
          _ = try await stream.receive()
        }
      }
      try await waitUntil { server.events.contains(.disconnected(client.id, .unknownPeer(client.id))) }
    }
  }

  @Test func aPeerThatReturnsIsDialledAgain() async throws {
    try await withLoops { group in
      let port = try freePort()
      let client = try TestHost(1, on: group)
      let server = try TestHost(2, on: group, port: port)
      try await client.connect(to: server)
      await server.host.stop()
      try await waitUntil { client.events.contains { if case .dialFailed = $0 { true } else { false } } }
      #expect(client.events.prefix(2) == [.connected(server.id), .disconnected(server.id, .closedByPeer)])
      let returned = try TestHost(2, on: group, port: port)
      returned.host.setPeers([KnownPeer(client.id)])
      try await waitUntil { client.host.connectedPeers == [server.id] }
    }
  }

  /// The server's clock stands still, so it sends nothing but responses.
  @Test func pingsKeepAnIdleConnectionOpenUntilThePeerHangs() async throws {
    let time = ManualTime()
    try await withLoops(time: time) { group in
      try await withLoops(time: ManualTime()) { frozen in
        let client = try TestHost(1, on: group, options: .init())
        let server = try TestHost(2, on: frozen)
        try await client.connect(to: server)
        for _ in 0..<20 { try await time.advance(by: .seconds(1), settling: group.loops + frozen.loops) }
        #expect(try await client.echo(ByteBuffer("last"), with: server.id) == ByteBuffer("last"))
        #expect(client.events == [.connected(server.id)])

        let isHanging = LockedValue(false)
        let release = ThreadSemaphore()
        frozen.loops[0].post { _ in
          isHanging.withLock { $0 = true }
          release.wait()
        }
        defer { release.signal() }
        try await waitUntil { isHanging.withLock { $0 } }
        try await time.advance(by: .milliseconds(4999), settling: group.loops)
        #expect(client.host.connectedPeers == [server.id])
        try await time.advance(by: .milliseconds(1), settling: group.loops)
        #expect(client.events.last == .disconnected(server.id, .silent(.seconds(5))))
      }
    }
  }

  @Test func handshakesAreLimitedInTimeAndNumber() async throws {
    let time = ManualTime()
    try await withLoops(time: time) { group in
      let server = try TestHost(1, on: group, options: .init())
      let loop = group.loops[0]
      let greeted = LockedValue<[Bool]>([])
      for _ in 0...PeerHost.connectionsPerAddressMaximum {
        loop.spawn {
          guard var socket = try? await loop.connect(to: .ip(.loopbackV4, port: server.port)) else { return }
          let count = (try? await socket.receive()) ?? 0
          greeted.withLock { $0.append(count > 0) }
          _ = try? await socket.receive()
        }
      }
      try await waitUntil { greeted.withLock { $0.count } > PeerHost.connectionsPerAddressMaximum }
      #expect(greeted.withLock { $0.count { !$0 } } == 1)
      try await time.advance(by: .seconds(5), settling: group.loops)
      #expect(
        server.refusals == Array(repeating: .network(.timedOut), count: PeerHost.connectionsPerAddressMaximum)
      )
    }
  }
}
