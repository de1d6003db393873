import Observability
import Runtime
import TestKit
import Testing

@testable import VolumeGateway

@Suite struct ByteBudgetTests {
  private func with(
    _ maximum: Int?, _ body: @escaping @Sendable (ByteBudget, EventLoop, ManualTime) async -> Void
  ) async throws {
    let time = ManualTime()
    var configuration = EventLoopGroup.Configuration(loops: 1)
    configuration.time = time
    let group = try EventLoopGroup(configuration)
    let gate = ByteBudget(InFlightLimit(bytesMaximum: maximum, timeout: .seconds(2)), level: Gauge())
    await group.loops[0].spawn { await body(gate, group.loops[0], time) }.value
    await group.shutdown()
  }

  /// Runs the loop's other tasks until `count` of them wait.
  private func untilWaiting(_ count: Int, at gate: ByteBudget) async {
    do { try await waitUntil { gate.waitingCount >= count } } catch { Issue.record(error) }
  }

  @Test func oneRequestMayExceedLimit() async throws {
    try await with(10) { gate, loop, _ in
      #expect(await gate.enter(1000, waitingOn: loop) && gate.isExceeded)
      let next = loop.spawn { #expect(await gate.enter(5, waitingOn: loop)) }
      await untilWaiting(1, at: gate)
      gate.leave(1000)
      await next.value
      #expect(!gate.isExceeded && gate.excess == "5 > 10")
    }
  }

  @Test func waitTimesOut() async throws {
    try await with(10) { gate, loop, time in
      gate.enter(11)
      let next = loop.spawn { #expect(await gate.enter(5, waitingOn: loop) == false) }
      await untilWaiting(1, at: gate)
      time.advance(by: .seconds(2))
      await next.value
      #expect(gate.excess == "11 > 10")
    }
  }

  @Test func unlimitedBudgetNeverWaits() async throws {
    try await with(nil) { gate, loop, _ in
      gate.enter(1 << 40)
      #expect(await gate.enter(1 << 40, waitingOn: loop) && !gate.isExceeded)
    }
  }

  @Test func limitsWaitingRequests() async throws {
    try await with(0) { gate, loop, _ in
      gate.enter(1)
      let waiting = (0..<ByteBudget.waitingMaximum).map { _ in
        loop.spawn { #expect(await gate.enter(0, waitingOn: loop)) }
      }
      await untilWaiting(ByteBudget.waitingMaximum, at: gate)
      #expect(await gate.enter(0, waitingOn: loop) == false)
      gate.leave(1)
      for task in waiting { await task.value }
    }
  }
}
