import Runtime
import TestKit
import Testing

@testable import Database

@Suite("State machine of the PostgreSQL pool") struct PostgresPoolStateMachineTests {
  typealias Machine = PostgresPoolStateMachine
  typealias Action = PostgresPoolStateMachine.Action

  /// Always returns 1, so that backoff pauses have half of their full length.
  struct NoChance: RandomSource {
    // `next(below:)` may reject zero forever.
    func next() -> UInt64 { 1 }
    func fill(_ bytes: UnsafeMutableRawBufferPointer) {
      for index in bytes.indices { bytes[index] = 0 }
    }
  }

  static func machine(_ change: (inout Machine.Limits) -> Void = { _ in }) -> Machine {
    var limits = Machine.Limits()
    limits.connectionsMaximum = 2
    limits.waitersMaximum = 3
    limits.waitTimeout = .seconds(5)
    limits.idleTimeout = .seconds(60)
    limits.backoffMinimum = .seconds(1)
    limits.backoffMaximum = .seconds(8)
    change(&limits)
    return Machine(limits: limits, target: "there", random: NoChance())
  }

  static func at(_ seconds: UInt64) -> MonotonicInstant {
    MonotonicInstant(nanoseconds: seconds * 1_000_000_000)
  }

  /// An event of the pool.
  enum Event: Sendable {
    case acquire(Int)
    case cancel(Int)
    case connected(Int)
    case failed(Int)
    case release(Int, isUsable: Bool = true)
    case refuse(Int)
    case tick
    case close
  }

  static let down = DatabaseError.cannotOpen(target: "there", reason: "connection refused")

  static func happen(_ event: Event, _ machine: inout Machine, at second: UInt64) -> [Action] {
    let now = at(second)
    return switch event {
    case .acquire(let waiter): machine.acquire(waiter, now: now)
    case .cancel(let waiter): machine.cancel(waiter)
    case .connected(let connection): machine.connected(connection, now: now)
    case .failed(let connection): machine.connectFailed(connection, down, now: now)
    case .release(let connection, let isUsable): machine.release(connection, isUsable: isUsable, now: now)
    case .refuse(let connection): machine.refuse(connection, now: now)
    case .tick: machine.tick(now: now)
    case .close: machine.close()
    }
  }

  /// Events with their times, and the expected actions.
  struct Scenario: Sendable, CustomTestStringConvertible {
    let testDescription: String
    let steps: [(second: UInt64, event: Event, actions: [Action])]
    /// The next deadline after the last step, in seconds.
    var deadline: UInt64?
  }

  static let full = DatabaseError.overloaded(target: "there", reason: "3 callers wait already")
  static func timedOut(_ used: Int) -> DatabaseError {
    .overloaded(target: "there", reason: "no connection was free for 5.0 seconds; \(used) are in use")
  }

  static let scenarios: [Scenario] = [
    Scenario(
      testDescription: "connects for the first caller, and reuses the released connection",
      steps: [
        (0, .acquire(1), [.connect(1)]),
        (1, .connected(1), [.lend(1, to: 1)]),
        (2, .release(1), []),
        (3, .acquire(2), [.lend(1, to: 2)]),
        (4, .release(1), []),
      ], deadline: 64),
    Scenario(
      testDescription: "connects for each waiter up to the limit, and serves them in order",
      steps: [
        (0, .acquire(1), [.connect(1)]),
        (0, .acquire(2), [.connect(2)]),
        (0, .acquire(3), []),
        (1, .connected(2), [.lend(2, to: 1)]),
        (1, .connected(1), [.lend(1, to: 2)]),
        (1, .acquire(4), []),
        (2, .release(1), [.lend(1, to: 3)]),
        (2, .release(2), [.lend(2, to: 4)]),
      ], deadline: nil),
    Scenario(
      testDescription: "refuses callers when the queue is full",
      steps: [
        (0, .acquire(1), [.connect(1)]),
        (0, .acquire(2), [.connect(2)]),
        (0, .acquire(3), []),
        (0, .acquire(4), [.fail(waiter: 4, full)]),
      ], deadline: 5),
    Scenario(
      testDescription: "times out waiters",
      steps: [
        (0, .acquire(1), [.connect(1)]),
        (0, .connected(1), [.lend(1, to: 1)]),
        (0, .acquire(2), [.connect(2)]),
        (0, .connected(2), [.lend(2, to: 2)]),
        (0, .acquire(3), []),
        (2, .acquire(4), []),
        (4, .tick, []),
        (5, .tick, [.fail(waiter: 3, timedOut(2))]),
        (6, .release(1), [.lend(1, to: 4)]),
      ], deadline: nil),
    Scenario(
      testDescription: "removes a cancelled waiter",
      steps: [
        (0, .acquire(1), [.connect(1)]),
        (0, .cancel(1), [.fail(waiter: 1, .cancelled)]),
        (0, .cancel(1), []),
        (1, .connected(1), []),
        (1, .acquire(2), [.lend(1, to: 2)]),
      ], deadline: nil),
    Scenario(
      testDescription: "closes idle connections after the timeout, the oldest first",
      steps: [
        (0, .acquire(1), [.connect(1)]), (0, .acquire(2), [.connect(2)]),
        (0, .connected(1), [.lend(1, to: 1)]), (0, .connected(2), [.lend(2, to: 2)]),
        (1, .release(1), []), (10, .release(2), []),
        // The most recently used connection is taken first.
        (20, .acquire(3), [.lend(2, to: 3)]), (21, .release(2), []),
        (60, .tick, []), (61, .tick, [.close(1)]), (80, .tick, []),
      ], deadline: 81),
    Scenario(
      testDescription: "replaces a lost connection when callers wait",
      steps: [
        (0, .acquire(1), [.connect(1)]), (0, .acquire(2), [.connect(2)]),
        (0, .connected(1), [.lend(1, to: 1)]), (0, .connected(2), [.lend(2, to: 2)]),
        (0, .acquire(3), []),
        (1, .release(1, isUsable: false), [.close(1), .connect(3)]),
        (2, .release(2, isUsable: false), [.close(2)]),
      ], deadline: 5),
    Scenario(
      testDescription: "requeues a waiter first when its connection is dead",
      steps: [
        (0, .acquire(1), [.connect(1)]), (0, .connected(1), [.lend(1, to: 1)]), (0, .release(1), []),
        (1, .acquire(2), [.lend(1, to: 2)]),
        (1, .refuse(1), [.close(1), .connect(2)]),
        (2, .acquire(3), [.connect(3)]),
        (3, .connected(2), [.lend(2, to: 2)]),
      ], deadline: 7),
    Scenario(
      testDescription: "backs off after each failure, connects once at a time, and reports the error",
      steps: [
        (0, .acquire(1), [.connect(1)]), (0, .acquire(2), [.connect(2)]),
        // Half a second, then one second after the second failure.
        (0, .failed(1), []),
        (0, .failed(2), []),
        (1, .tick, [.connect(3)]),
        (1, .tick, []),
        (2, .failed(3), []),
        (3, .tick, []),
        (4, .tick, [.connect(4)]),
        (5, .tick, [.fail(waiter: 1, down), .fail(waiter: 2, down)]),
        (6, .failed(4), []),
        // Without waiters it does not connect.
        (60, .tick, []),
        (61, .acquire(3), [.connect(5)]),
        (62, .connected(5), [.lend(5, to: 3)]),
        (62, .acquire(4), [.connect(6)]),
      ], deadline: 67),
    Scenario(
      testDescription: "closes idle connections at once, and the others when they are released",
      steps: [
        (0, .acquire(1), [.connect(1)]), (0, .acquire(2), [.connect(2)]),
        (0, .connected(1), [.lend(1, to: 1)]),
        (0, .connected(2), [.lend(2, to: 2)]), (0, .release(2), []), (0, .acquire(3), [.lend(2, to: 3)]),
        (0, .release(2), []), (0, .acquire(4), [.lend(2, to: 4)]), (0, .acquire(5), []),
        (1, .close, [.fail(waiter: 5, .closed)]),
        (1, .acquire(6), [.fail(waiter: 6, .closed)]),
        (2, .release(1), [.close(1)]),
        (3, .release(2, isUsable: false), [.close(2), .ended]),
      ], deadline: nil),
    Scenario(
      testDescription: "closes after pending connection attempts",
      steps: [
        (0, .acquire(1), [.connect(1)]), (0, .acquire(2), [.connect(2)]),
        (0, .close, [.fail(waiter: 1, .closed), .fail(waiter: 2, .closed)]),
        (0, .connected(1), [.close(1)]),
        (0, .failed(2), [.ended]),
      ], deadline: nil),
    Scenario(
      testDescription: "closes at once when it is empty", steps: [(0, .close, [.ended])], deadline: nil),
  ]

  @Test(arguments: scenarios) func returnsExpectedActions(_ scenario: Scenario) {
    var machine = Self.machine()
    for (index, step) in scenario.steps.enumerated() {
      #expect(
        Self.happen(step.event, &machine, at: step.second) == step.actions, "step \(index): \(step.event)")
    }
    #expect(machine.nextDeadline == scenario.deadline.map(Self.at))
  }

  @Test func backoffIsBoundedWithHalfJitter() {
    for chance in 0..<20 {
      var limits = Machine.Limits()
      limits.backoffMinimum = .milliseconds(100)
      limits.backoffMaximum = .seconds(3)
      limits.waitTimeout = .seconds(1_000_000)
      var machine = Machine(limits: limits, target: "there", random: SeededRandom(seed: UInt64(chance)))
      var now = Self.at(1)
      var actions = machine.acquire(1, now: now)
      for attempt in 0..<40 {
        guard case .connect(let number)? = actions.first else { return #expect(Bool(false), "no attempt") }
        #expect(machine.connectFailed(number, Self.down, now: now) == [])
        let next = machine.nextDeadline ?? now
        let full = Duration.milliseconds(100) * (1 << min(attempt, 20))
        let pause = next.since(now)
        #expect(pause >= min(full, .seconds(3)) / 2 && pause <= min(full, .seconds(3)))
        now = next
        actions = machine.tick(now: now)
      }
    }
  }

  @Test func neverExceedsConnectionLimit() {
    let random = SeededRandom(seed: 4)
    var machine = Self.machine { $0.connectionsMaximum = 3 }
    var connecting = Set<Int>()
    var used = Set<Int>()
    var waiting = Set<Int>()
    var lent = 0
    for step in 1...20_000 {
      let event: Event? =
        switch random.next(below: 8) {
        case 0, 1, 2: .acquire(step)
        case 3: waiting.min().map { .cancel($0) }
        case 4: connecting.min().map { random.next(below: 3) == 0 ? .failed($0) : .connected($0) }
        case 5: used.min().map { .release($0, isUsable: random.next(below: 2) == 0) }
        case 6: used.max().map { .release($0) }
        default: .tick
        }
      guard let event else { continue }
      switch event {
      case .acquire(let waiter): waiting.insert(waiter)
      case .connected(let number), .failed(let number): connecting.remove(number)
      case .release(let number, _): used.remove(number)
      default: break
      }
      for action in Self.happen(event, &machine, at: UInt64(step) / 4) {
        switch action {
        case .connect(let number): connecting.insert(number)
        case .lend(let number, let waiter):
          #expect(used.insert(number).inserted && waiting.remove(waiter) != nil)
          lent += 1
        case .fail(let waiter, _): #expect(waiting.remove(waiter) != nil)
        case .close(let number): #expect(!used.contains(number) && !connecting.contains(number))
        case .ended: Issue.record("it ended without being closed")
        }
      }
      #expect(machine.connectionCount <= 3 && machine.usedCount == used.count)
      #expect(machine.connectingCount == connecting.count && machine.waiterCount == waiting.count)
      // No caller waits while a connection is idle.
      #expect(machine.idleCount == 0 || machine.waiterCount == 0)
    }
    #expect(lent > 1000)
  }
}
