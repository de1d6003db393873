import Core
import Database
import Declarations
import Runtime

/// Decides which rows of one timer or call to start, and when to look at the rows again. It does no I/O.
///
/// The tables are the only record of what is due. The schedule only keeps a row from running twice at a time, and lets rows take
/// turns: a row that has had its turn goes after all others. That is a row whose event was refused, or whose handler has moved it to
/// another time in the past. The times of the schedule are milliseconds since 1970.
struct DueSchedule {
  enum Outcome: Equatable {
    /// The event was appended, or the row was gone.
    case done
    case failed(cause: String)
  }

  private struct Failure {
    let attempts: Int
    let retryTime: Int64
    let cause: String
  }

  /// Each look has to read past the rows that have had their turn, so their number needs a limit. Later rows then wait.
  private static let skippedMaximum = 50_000
  private static let pauses: ClosedRange<Int64> = 1000...300_000

  private let runningMaximum: Int
  private var running: Set<DueWork.Row> = []
  private var failures: [DueWork.Row: Failure] = [:]
  /// The time of the last event of each key.
  private var lastEvents = BoundedCache<SQLValue, Int64>(capacity: DueSchedule.skippedMaximum)
  /// The number of rows in the last look that were due before the last event of their key.
  private var catchingUp = 0

  init(runningMaximum: Int) { self.runningMaximum = runningMaximum }

  /// The number of rows that `take` needs, which includes one that cannot be started.
  var rowsToRead: Int { min(failures.count + catchingUp, Self.skippedMaximum) + runningMaximum + 1 }
  var failedCount: Int { failures.count }
  /// The cause for which the earliest failed row has failed.
  var failureCause: String? { failures.min { $0.key.time < $1.key.time }?.value.cause }

  /// Returns the rows to start, and the time of the next look unless a commit or an outcome comes first.
  ///
  /// - Parameter rows: the first `rowsToRead` rows by time, read after the last call of `end`.
  mutating func take(_ rows: [DueWork.Row], at now: Int64) -> (start: [DueWork.Row], nextLook: Int64?) {
    let listed = Set(rows)
    // The rows from the last listed time on may have been cut off.
    let complete = rows.count < rowsToRead ? .max : rows[rows.count - 1].time
    failures = failures.filter { listed.contains($0.key) || $0.key.time >= complete }
    catchingUp = 0
    var first: [DueWork.Row] = []
    var again: [(row: DueWork.Row, since: Int64)] = []
    var nextLook: Int64?
    for row in rows {
      let failure = failures[row]
      let lastEvent = lastEvents[row.key] ?? .min
      let isCatchingUp = failure == nil && row.time <= lastEvent
      if isCatchingUp { catchingUp += 1 }
      if running.contains(row) { continue }
      let time = failure?.retryTime ?? row.time
      if time > now {
        nextLook = min(nextLook ?? time, time)
      } else if failure != nil || isCatchingUp {
        again.append((row, failure?.retryTime ?? lastEvent))
      } else {
        first.append(row)
      }
    }
    again.sort { $0.since < $1.since }
    let start = Array((first + again.map(\.row)).prefix(runningMaximum - running.count))
    running.formUnion(start)
    return (start, nextLook)
  }

  mutating func end(_ row: DueWork.Row, with outcome: Outcome, at now: Int64) {
    let wasRunning = running.remove(row) != nil
    precondition(wasRunning, "each started row ends once")
    let attempts = (failures.removeValue(forKey: row)?.attempts ?? 0) + 1
    guard case .failed(let cause) = outcome else {
      lastEvents[row.key] = now
      return
    }
    let pause = min(Self.pauses.lowerBound << min(attempts - 1, 20), Self.pauses.upperBound)
    failures[row] = Failure(attempts: attempts, retryTime: now + pause, cause: cause)
  }

  /// Lets the failed rows be tried at once, as after a revision that may have corrected their handler.
  mutating func forgetFailures() { failures = [:] }
}
