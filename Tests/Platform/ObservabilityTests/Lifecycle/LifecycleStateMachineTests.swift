import Runtime
import TestKit
import Testing

@testable import Observability

typealias Machine = LifecycleStateMachine

@Suite struct LifecycleStateMachineTests {
  /// A sequence of events with the actions expected for each.
  struct Scenario: Sendable, CustomTestStringConvertible {
    let name: String
    let services: Int
    let steps: [(LifecycleStateMachine.Event, [LifecycleStateMachine.Action])]
    var testDescription: String { name }
  }

  /// The events that start two services.
  static let upTwo: [(LifecycleStateMachine.Event, [LifecycleStateMachine.Action])] = [
    (.begun, [.start(0)]),
    (.started(0), [.run(0), .start(1)]),
    (.started(1), [.run(1), .announceReady]),
  ]

  static let scenarios: [Scenario] = [
    Scenario(
      name: "a node without services is ready at once, and stops at once", services: 0,
      steps: [
        (.begun, [.announceReady]),
        (.stopRequested(signal: 15), [.beginStopping(signal: 15), .finish(.stopped, unstopped: [])]),
      ]),
    Scenario(
      name: "services start in order and stop in reverse", services: 2,
      steps: upTwo + [
        (.stopRequested(signal: 15), [.beginStopping(signal: 15), .stop(1)]),
        (.stopReturned(1), [.cancelRun(1)]),
        (.ended(1, cause: nil), [.announceStopped(1), .stop(0)]),
        (.ended(0, cause: nil), []),
        (.stopReturned(0), [.announceStopped(0), .finish(.stopped, unstopped: [])]),
      ]),
    Scenario(
      name: "stop() can be called repeatedly", services: 1,
      steps: [
        (.begun, [.start(0)]), (.started(0), [.run(0), .announceReady]),
        (.stopRequested(signal: nil), [.beginStopping(signal: nil), .stop(0)]),
        (.stopRequested(signal: nil), []),
        (.stopRequested(signal: 2), []),
        (.stopReturned(0), [.cancelRun(0)]),
        (.ended(0, cause: nil), [.announceStopped(0), .finish(.stopped, unstopped: [])]),
      ]),
    Scenario(
      name: "a second signal forces the exit and names the pending services", services: 2,
      steps: upTwo + [
        (.stopRequested(signal: 15), [.beginStopping(signal: 15), .stop(1)]),
        (.stopRequested(signal: 2), [.finish(.forced(signal: 2), unstopped: [1, 0])]),
        (.stopReturned(1), []), (.ended(1, cause: nil), []), (.stopRequested(signal: 2), []),
      ]),
    Scenario(
      name: "after a crash the first signal does not force, the second does", services: 2,
      steps: upTwo + [
        (
          .ended(0, cause: "gone"),
          [.announceFailure(0, cause: "gone"), .beginStopping(signal: nil), .stop(1)]
        ),
        (.stopRequested(signal: 15), []),
        (.stopRequested(signal: 15), [.finish(.forced(signal: 15), unstopped: [1])]),
      ]),
    Scenario(
      name: "a failed start stops the running services in reverse", services: 4,
      steps: upTwo.prefix(2) + [
        (.started(1), [.run(1), .start(2)]),
        (
          .startFailed(2, cause: "port taken"),
          [.announceFailure(2, cause: "port taken"), .beginStopping(signal: nil), .stop(1)]
        ),
        (.stopReturned(1), [.cancelRun(1)]),
        (.ended(1, cause: nil), [.announceStopped(1), .stop(0)]),
        (.stopReturned(0), [.cancelRun(0)]),
        (
          .ended(0, cause: nil),
          [.announceStopped(0), .finish(.startFailed(2, cause: "port taken"), unstopped: [])]
        ),
      ]),
    Scenario(
      name: "a failure of the first start ends the node", services: 2,
      steps: [
        (.begun, [.start(0)]),
        (
          .startFailed(0, cause: "x"),
          [
            .announceFailure(0, cause: "x"), .beginStopping(signal: nil),
            .finish(.startFailed(0, cause: "x"), unstopped: []),
          ]
        ),
      ]),
    Scenario(
      name: "a service that throws takes the node down", services: 2,
      steps: upTwo + [
        (
          .ended(1, cause: "gone"),
          [.announceFailure(1, cause: "gone"), .beginStopping(signal: nil), .stop(0)]
        ),
        (.stopReturned(0), [.cancelRun(0)]),
        (.ended(0, cause: nil), [.announceStopped(0), .finish(.crashed(1, cause: "gone"), unstopped: [])]),
      ]),
    Scenario(
      name: "a service that ends unexpectedly has crashed", services: 1,
      steps: [
        (.begun, [.start(0)]), (.started(0), [.run(0), .announceReady]),
        (
          .ended(0, cause: nil),
          [
            .announceFailure(0, cause: Machine.unexpectedExit), .beginStopping(signal: nil),
            .finish(.crashed(0, cause: Machine.unexpectedExit), unstopped: []),
          ]
        ),
      ]),
    Scenario(
      name: "of two crashes the first is the cause", services: 2,
      steps: upTwo + [
        (.ended(0, cause: "a"), [.announceFailure(0, cause: "a"), .beginStopping(signal: nil), .stop(1)]),
        (.ended(1, cause: "b"), [.announceFailure(1, cause: "b")]),
        (.stopReturned(1), [.announceStopped(1), .finish(.crashed(0, cause: "a"), unstopped: [])]),
      ]),
    Scenario(
      name: "failing while stopping is a crash, and the others are still stopped", services: 2,
      steps: upTwo + [
        (.stopRequested(signal: 15), [.beginStopping(signal: 15), .stop(1)]),
        (.ended(1, cause: "half written"), [.announceFailure(1, cause: "half written")]),
        (.stopReturned(1), [.announceStopped(1), .stop(0)]),
        (.ended(0, cause: nil), []),
        (
          .stopReturned(0), [.announceStopped(0), .finish(.crashed(1, cause: "half written"), unstopped: [])]
        ),
      ]),
    Scenario(
      name: "a service that ends before its turn to stop is not stopped again", services: 2,
      steps: upTwo + [
        (.stopRequested(signal: 15), [.beginStopping(signal: 15), .stop(1)]),
        (.ended(0, cause: nil), [.announceFailure(0, cause: Machine.unexpectedExit)]),
        (.stopReturned(1), [.cancelRun(1)]),
        (
          .ended(1, cause: nil),
          [.announceStopped(1), .finish(.crashed(0, cause: Machine.unexpectedExit), unstopped: [])]
        ),
      ]),
    Scenario(
      name: "a signal while starting cancels the start, then stops the others", services: 3,
      steps: upTwo.prefix(2) + [
        (.stopRequested(signal: 2), [.beginStopping(signal: 2), .cancelStart(1)]),
        (.startFailed(1, cause: "cancelled"), [.announceStartCancelled(1, cause: "cancelled"), .stop(0)]),
        (.stopReturned(0), [.cancelRun(0)]),
        (.ended(0, cause: nil), [.announceStopped(0), .finish(.stopped, unstopped: [])]),
      ]),
    Scenario(
      name: "a start that succeeds despite cancellation is stopped without running", services: 3,
      steps: upTwo.prefix(2) + [
        (.stopRequested(signal: 2), [.beginStopping(signal: 2), .cancelStart(1)]),
        (.started(1), [.stop(1)]),
        (.stopReturned(1), [.announceStopped(1), .stop(0)]),
        (.stopReturned(0), [.cancelRun(0)]),
        (.ended(0, cause: nil), [.announceStopped(0), .finish(.stopped, unstopped: [])]),
      ]),
    Scenario(
      name: "a crash while another starts cancels the start", services: 2,
      steps: upTwo.prefix(2) + [
        (
          .ended(0, cause: "gone"),
          [.announceFailure(0, cause: "gone"), .beginStopping(signal: nil), .cancelStart(1)]
        ),
        (
          .startFailed(1, cause: "cancelled"),
          [
            .announceStartCancelled(1, cause: "cancelled"),
            .finish(.crashed(0, cause: "gone"), unstopped: []),
          ]
        ),
      ]),
    Scenario(
      name: "at the deadline the pending service is named first", services: 3,
      steps: upTwo.prefix(2) + [
        (.started(1), [.run(1), .start(2)]),
        (.started(2), [.run(2), .announceReady]),
        (.stopRequested(signal: 15), [.beginStopping(signal: 15), .stop(2)]),
        (.stopReturned(2), [.cancelRun(2)]),
        (.ended(2, cause: nil), [.announceStopped(2), .stop(1)]),
        (.stopReturned(1), [.cancelRun(1)]),
        (.deadlinePassed, [.finish(.overdue, unstopped: [1, 0])]),
      ]),
    Scenario(
      name: "a hanging start is overdue at the deadline", services: 2,
      steps: upTwo.prefix(2) + [
        (.stopRequested(signal: 15), [.beginStopping(signal: 15), .cancelStart(1)]),
        (.deadlinePassed, [.finish(.overdue, unstopped: [1, 0])]),
      ]),
    Scenario(
      name: "at the deadline a crash stays the cause", services: 2,
      steps: upTwo + [
        (
          .ended(1, cause: "gone"),
          [.announceFailure(1, cause: "gone"), .beginStopping(signal: nil), .stop(0)]
        ),
        (.deadlinePassed, [.finish(.crashed(1, cause: "gone"), unstopped: [0])]),
      ]),
    Scenario(
      name: "a deadline without a stop is ignored", services: 2,
      steps: upTwo + [(.deadlinePassed, [])]),
    Scenario(
      name: "reloads run one at a time; requests during a reload cause one more", services: 2,
      steps: upTwo + [
        (.reloadRequested, [.reload]),
        (.reloadRequested, []), (.reloadRequested, []),
        (.reloaded, [.reload]),
        (.reloaded, []),
      ]),
    Scenario(
      name: "a reload requested while starting waits until the node is ready", services: 1,
      steps: [
        (.begun, [.start(0)]), (.reloadRequested, []), (.started(0), [.run(0), .announceReady, .reload]),
      ]),
    Scenario(
      name: "a stopping node does not reload", services: 1,
      steps: [
        (.begun, [.start(0)]), (.started(0), [.run(0), .announceReady]),
        (.reloadRequested, [.reload]),
        (.stopRequested(signal: 15), [.beginStopping(signal: 15), .stop(0)]),
        (.reloadRequested, []), (.reloaded, []),
      ]),
  ]

  @Test(arguments: scenarios)
  func handlesEvents(scenario: Scenario) {
    var machine = LifecycleStateMachine(serviceCount: scenario.services)
    for (number, (event, actions)) in scenario.steps.enumerated() {
      #expect(machine.handle(event) == actions, "step \(number): \(event)")
    }
  }

  @Test("Impossible events trap", arguments: 0..<4)
  func impossible(number: Int) async {
    await #expect(processExitsWith: .failure) { [number] in
      var machine = LifecycleStateMachine(serviceCount: 1)
      let events: [LifecycleStateMachine.Event] = [
        .started(0), .ended(0, cause: nil), .stopReturned(0), .begun,
      ]
      if number == 3 { _ = machine.handle(.begun) }
      _ = machine.handle(events[number])
    }
  }

  /// For any order of events the node ends once and no service is stopped twice.
  @Test("Random event sequences", arguments: 0..<200 as Range<UInt64>)
  func random(seed: UInt64) {
    var lifecycle = RandomLifecycle(seed: seed, services: Int(seed % 5))
    lifecycle.run()
    #expect(lifecycle.finishes == 1)
    #expect(lifecycle.stops.count == Set(lifecycle.stops).count)
    #expect(lifecycle.starts == Array(0..<lifecycle.starts.count))
    #expect(
      lifecycle.stops.filter { !lifecycle.lateStarts.contains($0) }
        == lifecycle.stops.filter { !lifecycle.lateStarts.contains($0) }.sorted(by: >))
  }
}

/// Feeds the state machine with random outcomes: services that start, fail, crash or stop, and signals at any
/// moment.
struct RandomLifecycle {
  private let random: SeededRandom
  private var machine: LifecycleStateMachine
  /// The events that may happen next.
  private var possible: [LifecycleStateMachine.Event] = []
  private var stopping: Set<Int> = []
  private(set) var finishes = 0
  private(set) var starts: [Int] = []
  private(set) var stops: [Int] = []
  /// Services whose start succeeded after it was cancelled; they are stopped before their turn.
  private(set) var lateStarts: Set<Int> = []

  init(seed: UInt64, services: Int) {
    random = SeededRandom(seed: seed)
    machine = LifecycleStateMachine(serviceCount: services)
  }

  mutating func run() {
    take(.begun)
    var steps = 0
    while finishes == 0 {
      steps += 1
      let chance = random.next(below: 100)
      if steps > 60 || chance < 8 {
        take(.stopRequested(signal: 15))
      } else if chance < 10 {
        take(.reloadRequested)
      } else if chance < 12 {
        take(.deadlinePassed)
      } else if !possible.isEmpty {
        let event = possible.remove(at: Int(random.next(below: UInt64(possible.count))))
        if case .ended(let index, cause: nil) = event, !stopping.contains(index), chance < 80 {
          possible.append(event)  // Most services do not end by themselves.
        } else {
          exclude(event)
          take(event)
        }
      }
    }
    // Late events change nothing.
    for event in possible { take(event) }
  }

  /// Removes the alternatives of an event that has happened.
  private mutating func exclude(_ event: LifecycleStateMachine.Event) {
    switch event {
    case .started(let index), .startFailed(let index, _):
      possible.removeAll { $0 == .started(index) || $0 == .startFailed(index, cause: "no") }
      if event == .started(index), stopping.contains(-1) { lateStarts.insert(index) }
    case .ended(let index, _):
      possible.removeAll { $0 == .ended(index, cause: nil) || $0 == .ended(index, cause: "crash") }
    default:
      break
    }
  }

  private mutating func take(_ event: LifecycleStateMachine.Event) {
    for action in machine.handle(event) {
      switch action {
      case .start(let index):
        starts.append(index)
        possible += [.started(index), .startFailed(index, cause: "no")]
      case .run(let index): possible += [.ended(index, cause: nil), .ended(index, cause: "crash")]
      case .stop(let index):
        stops.append(index)
        stopping.insert(index)
        possible.append(.stopReturned(index))
      case .beginStopping: stopping.insert(-1)
      case .reload: possible.append(.reloaded)
      case .finish: finishes += 1
      default: break
      }
    }
  }
}
