import Backup
import Testing

private let minute: Int64 = 60_000

/// A node with an interval of an hour. Times are in minutes.
private struct Case: Sendable {
  var last: Int64?
  var leadsSince: Int64? = 0
  var failed: Int64?
  let now: Int64
  let isDue, isReported: Bool
}

private let cases = [
  Case(now: 0, isDue: true, isReported: false),
  Case(now: 121, isDue: true, isReported: true),
  Case(last: 10, now: 69, isDue: false, isReported: false),
  Case(last: 10, now: 130, isDue: true, isReported: false),
  Case(last: 10, now: 131, isDue: true, isReported: true),
  Case(last: 10, leadsSince: 900, now: 901, isDue: true, isReported: false),
  Case(last: 10, leadsSince: nil, failed: 70, now: 900, isDue: false, isReported: false),
  Case(last: 10, failed: 70, now: 74, isDue: false, isReported: true),
  Case(last: 10, failed: 70, now: 75, isDue: true, isReported: true),
  Case(last: 150, now: 121, isDue: true, isReported: true),
]

@Suite struct BackupScheduleTests {
  @Test("A backup is due after one interval, and overdue after two") func dueAndOverdue() {
    for row in cases {
      let last = row.last.map {
        LastBackup(id: BackupID(milliseconds: 0), time: $0 * minute, verified: 0, location: "/a")
      }
      var schedule = BackupSchedule(last: last)
      if let since = row.leadsSince { schedule.setInterval(.seconds(3600), at: since * minute) }
      if let failed = row.failed { schedule.recordFailure("full", at: failed * minute) }
      let isDue = schedule.isDue(at: row.now * minute)
      let problem = schedule.problem(at: row.now * minute)
      #expect(isDue == row.isDue, "\(row)")
      #expect((problem != nil) == row.isReported, "\(row)")
    }
  }

  @Test("A pack is verified when it is new, and then once a week") func turns() {
    let packs = (0..<200).map { PackID(backup: BackupID(milliseconds: 5), number: $0) }
    let first = VerificationTurn(after: 4, at: 5)
    let afterClockChange = VerificationTurn(after: 9, at: 8)
    #expect(packs.filter(first.includes) == packs)
    #expect(packs.filter(afterClockChange.includes) == packs)
    let day = VerificationTurn.period / 7
    var read: [PackID] = []
    for time in stride(from: 5, to: VerificationTurn.period, by: Int(day)) {
      let share = packs.filter(VerificationTurn(after: time, at: time + day).includes)
      #expect(share.count < 60)
      read += share
    }
    #expect(read.sorted() == packs)
  }
}
