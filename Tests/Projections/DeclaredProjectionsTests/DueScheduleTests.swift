import Core
import Database
import Declarations
import Runtime
import Testing

@testable import DeclaredProjections

private func row(_ key: Int, at time: Int64) -> DueWork.Row {
  DueWork.Row(key: .integer(Int64(key)), time: time, id: .null)
}

@Suite struct DueScheduleTests {
  @Test func startsEachDueRowOnceAndWaitsForTheNext() {
    var schedule = DueSchedule(runningMaximum: 2)
    let rows = [row(1, at: 5), row(2, at: 10), row(3, at: 11)]
    #expect(schedule.take(rows, at: 4) == ([], 5))
    #expect(schedule.take(rows, at: 10) == ([rows[0], rows[1]], 11))
    #expect(schedule.take(rows, at: 20) == ([], nil))
    schedule.end(rows[0], with: .done, at: 20)
    #expect(schedule.take(Array(rows[1...]), at: 20) == ([rows[2]], nil))
  }

  @Test func failedRowsHoldUpNoOtherRow() {
    var schedule = DueSchedule(runningMaximum: 4)
    var rows = (0..<100).map { row($0, at: 0) }
    let good = rows.removeLast()
    var started: [DueWork.Row] = []
    while case let new = schedule.take(Array((rows + [good]).prefix(schedule.rowsToRead)), at: 0).start,
      !new.isEmpty
    {
      for row in new { schedule.end(row, with: row == good ? .done : .failed(cause: "refused"), at: 0) }
      started += new
      if new.contains(good) { break }
    }
    #expect(started == rows + [good] && schedule.failedCount == 99 && schedule.failureCause == "refused")
    #expect(schedule.take(Array(rows.prefix(3)), at: 0) == ([], 1000) && schedule.failedCount == 3)
  }

  /// One row is due behind 100 older rows, which fail, or whose handler moves them a little, again and again.
  @Test(arguments: [DueSchedule.Outcome.done, .failed(cause: "refused")])
  func rowsThatHaveHadTheirTurnGoLast(outcome: DueSchedule.Outcome) {
    var schedule = DueSchedule(runningMaximum: 4)
    var times = [Int64](repeating: 0, count: 100) + [1_000_000]
    var turns = 0
    for now in stride(from: Int64(2_000_000), to: 3_000_000, by: 1000) {
      let rows = times.enumerated().map { row($0, at: $1) }.sorted { $0.time < $1.time }
      let started = schedule.take(Array(rows.prefix(schedule.rowsToRead)), at: now).start
      if started.contains(rows[100]) { break }
      turns += started.count
      for row in started {
        schedule.end(row, with: outcome, at: now)
        if outcome == .done, let key = Int(row.keyText) { times[key] += 1 }
      }
    }
    #expect((97...200).contains(turns))
  }

  @Test func rowsThatCatchUpTakeTurns() {
    var schedule = DueSchedule(runningMaximum: 1)
    var times: [Int64] = [0, 500]
    for now in Int64(1000)..<1020 {
      let rows = [row(0, at: times[0]), row(1, at: times[1])]
      for row in schedule.take(Array(rows.prefix(schedule.rowsToRead)), at: now).start {
        schedule.end(row, with: .done, at: now)
        times[row == rows[0] ? 0 : 1] += 1
      }
    }
    #expect(times == [10, 510])
  }

  @Test func thePausesOfAFailingRowGrowToALimit() {
    var schedule = DueSchedule(runningMaximum: 1)
    var times: [Int64] = [0]
    for _ in 0..<70 {
      let now = times[times.count - 1]
      #expect(schedule.take([row(1, at: 0)], at: now).start.count == 1)
      schedule.end(row(1, at: 0), with: .failed(cause: ""), at: now)
      times.append(schedule.take([row(1, at: 0)], at: now).nextLook ?? now)
    }
    #expect(times.prefix(4) == [0, 1000, 3000, 7000] && times[70] - times[69] == 300_000)
    schedule.forgetFailures()
    #expect(schedule.take([row(1, at: 0)], at: times[69]).start.count == 1)
  }
}

@Suite struct CallerBudgetsTests {
  @Test func aBudgetRefillsEvenlyAndBelongsToOneUser() {
    var budgets = CallerBudgets(bytesPerDay: 2400)
    let start = MonotonicInstant(nanoseconds: 1)
    func remaining(of user: String, after hours: Int) -> Int {
      budgets.remainingBytes(of: user, at: start.advanced(by: .seconds(hours * 3600)))
    }
    budgets.charge(1200, to: "anna", at: start)
    #expect([0, 6, 12, 99].map { remaining(of: "anna", after: $0) } == [1200, 1800, 2400, 2400])
    budgets.charge(3600, to: "anna", at: start)
    #expect([0, 24, 36].map { remaining(of: "anna", after: $0) } == [0, 0, 1200])
    budgets.charge(.max, to: "anna", at: start)
    #expect(remaining(of: "anna", after: 0) == 0 && remaining(of: "ben", after: 0) == 2400)
  }

  @Test func slowRequestsPauseTheirUser() {
    var budgets = CallerBudgets(bytesPerDay: 1)
    let start = MonotonicInstant(nanoseconds: 1)
    for _ in 0..<1000 { budgets.charge(.milliseconds(10), to: "anna", at: start) }
    budgets.charge(.seconds(5), to: "eve", at: start)
    let pauses = [("anna", 0), ("eve", 39), ("eve", 41)].map {
      budgets.isPaused($0, at: start.advanced(by: .seconds($1)))
    }
    #expect(pauses == [false, true, false])
  }
}
