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
      case .closing: cycle.close()
      }
    }
    return cycle
  }

  @Test(
    arguments: [
      ([], [.keep, .revise, .rebuild, .swap]),
      ([.failure], [.keep, .revise, .rebuild, .swap]),
      ([.damage], [.rebuild, .rebuild, .rebuild, .swap]),
      ([.damage, .failure], [.rebuild, .rebuild, .rebuild, .swap]),
      ([.damage, .replacement], [.keep, .revise, .rebuild, .swap]),
      ([.closing, .damage], [.stop, .stop, .stop, .stop]),
      ([.closing, .replacement], [.stop, .stop, .stop, .stop]),
    ] as [([Input], [TablesLifeCycle.Step])])
  func choosesTheStepForEachGoal(_ inputs: [Input], _ steps: [TablesLifeCycle.Step]) {
    let goals: [TablesLifeCycle.Goal] = [.reached, .sameRows, .otherRows, .built]
    #expect(goals.map(cycle(after: inputs).step) == steps)
  }

  @Test func reportsWhatPreventsTheRebuild() {
    #expect(cycle(after: [.damage]).damage == damage)
    #expect(cycle(after: [.damage, .failure, .damage]).damage == .closed)
  }

  @Test(arguments: [(1, 29, true), (1, 30, false), (2, 0, false)])
  func backsOffFromTheFailedGenerationOnly(_ number: Int, _ seconds: Int, _ backsOff: Bool) {
    let (current, later) = (
      Generation("accounts", number: number, version: 1), now.advanced(by: .seconds(seconds))
    )
    #expect(cycle(after: [.failure]).isBackingOff(from: current, at: later) == backsOff)
  }
}
