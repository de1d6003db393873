import Database
import Runtime
import Testing

@testable import Projections

@Suite("Life cycle of tables") struct TablesLifeCycleTests {
  enum Input { case damage, failure, replacement, closing }

  private let first = Generation("accounts", number: 1, version: 1)
  private let damage = EngineError.database(.damaged(target: "t", findings: ["f"]))
  private let now = SystemTime().monotonic

  private func cycle(after inputs: [Input]) -> TablesLifeCycle {
    var cycle = TablesLifeCycle()
    for input in inputs {
      switch input {
      case .damage: cycle.recordDamage(damage)
      case .failure: cycle.recordFailure(.closed, with: first, at: now)
      case .replacement: cycle.recordReplacement()
      case .closing: cycle.record(.closed)
      }
    }
    return cycle
  }

  @Test(
    arguments: [
      ([], [.keep, .swap]),
      ([.failure], [.keep, .swap]),
      ([.damage], [.rebuild, .swap]),
      ([.damage, .failure], [.rebuild, .swap]),
      ([.damage, .replacement], [.keep, .swap]),
      ([.closing, .damage], [.stop, .stop]),
      ([.closing, .replacement], [.stop, .stop]),
    ] as [([Input], [TablesLifeCycle.Step])])
  func choosesTheStepWithAndWithoutASuccessor(_ inputs: [Input], _ steps: [TablesLifeCycle.Step]) {
    #expect([false, true].map(cycle(after: inputs).step) == steps)
  }

  /// Each row has the way to a phase, and the phase to which each event leads from there; nil if the event changes nothing.
  @Test func eachEventLeadsToItsPhase() {
    let failed = TablesLifeCycle.Event.takeoverFailed(damage)
    let stuck = TablesLifeCycle.Phase.takingOver(failure: damage)
    let events: [TablesLifeCycle.Event] = [.observed, failed, .opened, .closed]
    let rows: [([TablesLifeCycle.Event], [TablesLifeCycle.Phase?])] = [
      ([], [.observing, nil, .writing, .closed]),
      ([.observed], [nil, stuck, .writing, .closed]),
      ([.observed, failed], [nil, nil, .writing, .closed]),
      ([.observed, .takeoverFailed(.closed)], [nil, stuck, .writing, .closed]),
      ([.opened], [nil, nil, nil, .closed]),
      ([.closed], [nil, nil, nil, nil]),
    ]
    for (way, expected) in rows {
      let phases = events.map { event -> TablesLifeCycle.Phase? in
        var cycle = TablesLifeCycle()
        for earlier in way { cycle.record(earlier) }
        return cycle.record(event) ? cycle.phase : nil
      }
      #expect(phases == expected, "after \(way)")
    }
  }

  @Test func reportsWhatPreventsTheRebuild() {
    #expect(cycle(after: [.damage]).damage == damage)
    #expect(cycle(after: [.damage, .failure, .damage]).damage == .closed)
  }

  @Test(arguments: [(1, 29, true), (1, 30, false), (2, 0, false)])
  func backsOffFromTheFailedGenerationOnly(_ number: Int, _ seconds: Int, _ backsOff: Bool) {
    let current = Generation("accounts", number: number, version: 1)
    let later = now.advanced(by: .seconds(seconds))
    #expect(cycle(after: [.failure]).isBackingOff(from: current, at: later) == backsOff)
  }
}
