import Core
import TestKit
import Testing

@testable import Runtime

@Suite struct DescriptorBudgetTests {
  @Test(arguments: [
    // The limit and the loops; the shares of clients, the admin port, the log and the rest.
    [1024, 2, 464, 32, 256, 272],
    [4096, 2, 1904, 128, 1024, 1040],
    [4096, 64, 1408, 128, 1024, 1536],
    [524_288, 8, 372_672, 16384, 4096, 131_136],
    [64, 8, 8, 8, 16, 32],
  ])
  func dividesTheLimit(row: [Int]) {
    let budget = DescriptorBudget(limit: row[0], loops: row[1])
    #expect([budget.clients, budget.admin, budget.log, budget.other] == Array(row[2...]))
  }

  /// A connection is idle until its client sends something.
  private func server(on group: EventLoopGroup, isAdmin: Bool = false, busy: TestCounter = TestCounter())
    throws -> SocketServer
  {
    var limits = SocketServer.Limits()
    limits.isAdmin = isAdmin
    return try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group, limits: limits) { connection in
      var connection = connection
      connection.activity.markIdle()
      while (try? await connection.receive()) ?? 0 > 0 {
        connection.activity.markBusy()
        busy.add()
      }
    }
  }

  /// Connects, sends `text`, and adds to `closed` when the server ends the connection.
  private func connect(
    to server: SocketServer, on group: EventLoopGroup, sending text: String = "", closed: TestCounter
  ) {
    group.next().spawn {
      do throws(NetworkError) {
        var connection = try await onThisLoop().connect(to: server.address)
        connection.output.append(text)
        try await connection.flush()
        if try await connection.receive() == 0 { closed.add() }
      } catch {
        #expect(error == .cancelled)
      }
    }
  }

  @Test func serversShareTheBudgetAndIdleConnectionsGiveWay() async throws {
    let time = ManualTime()
    var configuration = EventLoopGroup.Configuration(loops: 2)
    configuration.time = time
    configuration.descriptorLimit = 32
    let group = try EventLoopGroup(configuration)
    #expect(group.descriptors.clients == 8)
    let busy = TestCounter()
    let idleClosed = TestCounter()
    let othersClosed = TestCounter()
    let first = try server(on: group, busy: busy)
    let second = try server(on: group)
    let admin = try server(on: group, isAdmin: true)

    for _ in 0..<5 { connect(to: first, on: group, closed: idleClosed) }
    for _ in 0..<3 { connect(to: first, on: group, sending: "login", closed: othersClosed) }
    try await waitUntil { first.statistics.open == 8 && busy.value == 3 }
    connect(to: second, on: group, sending: "login", closed: othersClosed)
    connect(to: admin, on: group, closed: othersClosed)
    try await waitUntil { admin.statistics.open == 1 && group.clientConnections.statistics.waits > 0 }
    #expect(second.statistics.accepted == 0 && idleClosed.value == 0, "the grace period has not passed")

    try await waitUntil {
      if group.clientConnections.statistics.evictions == 0 { time.advance(by: ConnectionLimit.gracePeriod) }
      return second.statistics.accepted == 1
    }
    try await waitUntil { idleClosed.value > 0 }
    #expect(othersClosed.value == 0)
    await group.shutdown()
  }
}
