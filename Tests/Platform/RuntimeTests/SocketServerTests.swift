import Core
import Glibc
import TestKit
import Testing

@testable import Runtime

@Suite struct SocketServerTests {
  /// Echoes until the server drains, then sends "bye" and closes.
  @Sendable static func echoUntilDraining(
    _ connection: consuming Connection, echoed: TestCounter = TestCounter()
  ) async {
    var connection = connection
    do throws(NetworkError) {
      while true {
        do throws(NetworkError) {
          if try await connection.receive(yieldsToDraining: true) == 0 { return }
        } catch {
          guard error == .draining, connection.isDraining else { throw error }
          connection.output.append("bye")
          try await connection.finishWriting()
          return
        }
        connection.write(connection.input.split(connection.input.count))
        try await connection.flush()
        echoed.add()
      }
    } catch {
      Issue.record(error)
    }
  }

  /// Ignores draining and waits for its peer.
  @Sendable static func ignoreDraining(_ connection: consuming Connection) async {
    var connection = connection
    do throws(NetworkError) {
      while try await connection.receive() > 0 { connection.input.clear() }
    } catch {
      return
    }
  }

  /// A client that sends `text` and returns all that it receives until the server closes.
  private func client(_ group: EventLoopGroup, _ address: SocketAddress, text: String = "") -> Task<
    [UInt8]?, Never
  > {
    Task {
      try? await group.next().run { () async throws(NetworkError) in
        var connection = try await onThisLoop().connect(to: address)
        connection.output.append(text)
        try await connection.flush()
        do throws(NetworkError) { return try await connection.receiveAll() } catch {
          guard error == .closed else { throw error }
          return []
        }
      }
    }
  }

  @Test func aSuccessorGetsTheClientsThatHaveConnectedInBetween() async throws {
    try await withLoops(2) { group in
      let first = try SocketServer(
        listeningAt: .ip(.loopbackV4, port: 0), on: group, handler: Self.ignoreDraining)
      await first.stopAccepting()
      for _ in 0..<8 {
        try await group.next().run { () async throws(NetworkError) in
          _ = try await onThisLoop().connect(to: first.address)
        }
      }
      let second = try SocketServer(listeningAt: [], on: group, after: first, handler: Self.ignoreDraining)
      await first.drain(within: .seconds(60))
      try await waitUntil { second.statistics.accepted == 8 }
      #expect(second.address == first.address && first.statistics.accepted == 0)
      await second.drain(within: .seconds(60))
    }
  }

  @Test func drainLetsHandlersFinish() async throws {
    try await withLoops(2) { group in
      let echoed = TestCounter()
      let server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group) { connection in
        await Self.echoUntilDraining(connection, echoed: echoed)
      }
      let clients = (0..<20).map { client(group, server.address, text: $0 % 2 == 0 ? "" : "hello ") }
      // Data sent during the close may be lost, so all of it is echoed first.
      try await waitUntil { server.statistics.accepted == 20 && echoed.value == 10 }
      #expect(await server.drain(within: .seconds(60)) == 0)
      #expect(server.statistics.open == 0)
      for (index, client) in clients.enumerated() {
        let received = await client.value
        #expect(
          received.map { String(decoding: $0, as: UTF8.self).hasSuffix("bye") } == true, "caller \(index)")
      }
      // The listener is closed. A process that another test is starting may have a copy of the listener for a moment.
      try await waitUntil { await self.client(group, server.address).value == nil }
    }
  }

  @Test func drainClosesConnectionsAtTimeout() async throws {
    let time = ManualTime()
    try await withLoops(2, time: time) { group in
      let server = try SocketServer(
        listeningAt: .ip(.loopbackV4, port: 0), on: group, handler: Self.ignoreDraining)
      let clients = (0..<7).map { _ in client(group, server.address) }
      try await waitUntil { server.statistics.open == 7 }
      async let cut = server.drain(within: .seconds(30))
      try await waitUntil { group.loops.contains { $0.statistics.timers > 0 } }
      #expect(server.statistics.open == 7)
      time.advance(by: .seconds(30))
      #expect(await cut == 7)
      for client in clients { #expect(await client.value == []) }
      try await waitUntil { server.statistics.open == 0 }
    }
  }

  @Test func drainsIdleServerAtOnce() async throws {
    try await withLoops(time: ManualTime()) { group in
      let path = temporaryPath("drain")
      let server = try SocketServer(listeningAt: .unix(path: path), on: group, handler: echo)
      #expect(access(path, F_OK) == 0)
      #expect(await server.drain(within: .seconds(30)) == 0)
      #expect(access(path, F_OK) != 0)
    }
  }

  @Test func notifiesConnectionsAcceptedWhileDraining() async throws {
    try await withLoops { group in
      let seen = TestCounter()
      let server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group) { connection in
        var connection = connection
        do throws(NetworkError) { _ = try await connection.receive(yieldsToDraining: true) } catch {
          if error == .draining { seen.add() }
        }
      }
      server.state.withLock { $0.isDraining = true }
      let late = client(group, server.address)
      #expect(await late.value == [])
      #expect(seen.value == 1)
      await server.drain(within: .zero)
    }
  }

  @Test func limitsConnections() async throws {
    try await withLoops(2) { group in
      var limits = SocketServer.Limits()
      limits.connectionsMaximum = 3
      let open = TestCounter()
      let most = LockedValue(0)
      let server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group, limits: limits) {
        connection in
        open.add()
        most.withLock { $0 = max($0, open.value) }
        await echo(connection)
        open.add(-1)
      }
      let address = server.address
      let answered = TestCounter()
      await withTaskGroup(of: Void.self) { tasks in
        for number in 0..<40 {
          tasks.addTask {
            let received = try? await group.next().run { () async throws(NetworkError) in
              var connection = try await onThisLoop().connect(to: address)
              connection.output.append("caller \(number)")
              try await connection.finishWriting()
              return try await connection.receiveAll()
            }
            if received == Array("caller \(number)".utf8) { answered.add() }
          }
        }
      }
      #expect(answered.value == 40)
      #expect(most.withLock { $0 } <= 3)
      #expect(server.statistics.accepted == 40)
      await server.drain(within: .seconds(5))
    }
  }

  @Test func limitsConnectionsPerAddress() async throws {
    try await withLoops { group in
      var limits = SocketServer.Limits()
      limits.connectionsPerAddressMaximum = 2
      let server = try SocketServer(
        listeningAt: .ip(.loopbackV4, port: 0), on: group, limits: limits
      ) { connection in
        await Self.echoUntilDraining(connection)
      }
      let first = [client(group, server.address), client(group, server.address)]
      try await waitUntil { server.statistics.open == 2 }
      #expect(await client(group, server.address).value == [])
      #expect(server.statistics.refused == 1)
      await server.drain(within: .seconds(60))
      for client in first { #expect(await client.value == Array("bye".utf8)) }
      #expect(server.state.withLock { $0.perAddress.isEmpty })
    }
  }

  @Test func distributesUnixConnectionsOverLoops() async throws {
    try await withLoops(3) { group in
      let seen = LockedValue<Set<Int>>([])
      let server = try SocketServer(listeningAt: .unix(path: "@" + temporaryPath("deal")), on: group) {
        connection in
        let index = connection.loop.index
        seen.withLock { _ = $0.insert(index) }
      }
      for _ in 0..<6 { #expect(await client(group, server.address).value == []) }
      #expect(seen.withLock { $0 } == [0, 1, 2])
      await server.drain(within: .seconds(5))
    }
  }

  @Test func refusesASecondServerOnItsPort() async throws {
    try await withLoops(2) { group in
      let first = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group, handler: echo)
      #expect(throws: NetworkError.addressInUse(first.address)) {
        try SocketServer(listeningAt: first.address, on: group, handler: echo)
      }
      await first.drain(within: .zero)
    }
  }

  @Test func survivesDescriptorExhaustion() async throws {
    await #expect(processExitsWith: .success) {
      // Kills the child if it hangs.
      alarm(UInt32(Patience.seconds))
      // On this clock the acceptor does not retry by itself, however long the test takes.
      let time = ManualTime()
      var configuration = EventLoopGroup.Configuration(loops: 1)
      configuration.time = time
      let group = try EventLoopGroup(configuration)
      let server = try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group, handler: echo)
      // Opened before the limit is set, so that only accepting fails.
      let client = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
      // No further descriptor can be opened in this process.
      let kind = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
      var limit = rlimit()
      precondition(getrlimit(kind, &limit) == 0)
      let original = limit.rlim_cur
      limit.rlim_cur = 0
      precondition(setrlimit(kind, &limit) == 0)
      precondition(dup(client) < 0 && errno == EMFILE)
      precondition(server.address.withSockaddr { connect(client, $0, $1) } == 0)
      precondition(send(client, "hello", 5, 0) == 5)
      let loop = group.loops[0]
      let before = loop.statistics
      // The acceptor sets its retry timer. Suspending would need a timer of Dispatch, which crashes without a descriptor.
      try blockUntil { loop.statistics.timers > 0 }
      // Long enough to see a busy loop.
      usleep(120_000)  // lint:allow-sleep
      let turns = loop.statistics.turns - before.turns
      precondition(turns < 50, "it spins: \(turns) turns")
      precondition(server.statistics.accepted == 0)
      limit.rlim_cur = original
      precondition(setrlimit(kind, &limit) == 0)
      time.advance(by: .seconds(1))
      var received = [UInt8](repeating: 0, count: 5)
      precondition(recv(client, &received, 5, Int32(MSG_WAITALL)) == 5)
      precondition(received == Array("hello".utf8))
      close(client)
      let cut = await server.drain(within: .seconds(Patience.seconds))
      precondition(cut == 0)
      await group.shutdown()
      exit(0)
    }
  }
}
