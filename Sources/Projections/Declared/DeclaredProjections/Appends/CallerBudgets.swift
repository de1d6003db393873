import Core
import Runtime

/// The bytes that each end user may still append to one projection, and the time that the guard may still spend on each. A budget of
/// bytes refills evenly within a day.
///
/// The budgets are in the memory of the projection's owner, and a new owner begins with full budgets.
struct CallerBudgets: Sendable {
  private static let period = Duration.seconds(86_400)
  /// The longest time that a budget needs to refill.
  private static let daysMaximum = 100.0
  /// Only the users who have appended most recently are remembered. The budget of any other user is full.
  private static let usersMaximum = 32_768
  /// A request is slow if its handlers take longer than this. Quick requests are limited by their bytes.
  private static let slowRequest = Duration.milliseconds(50)
  /// In the long run, the slow requests of one user get at most one part in this number of the guard's time.
  private static let timeParts = 20
  /// The time for slow requests that a user may have in advance.
  private static let timeInAdvance = Duration.seconds(3)

  let bytesPerDay: Int
  /// The time at which each user has earned all the time that their slow requests have taken.
  private var earnedAt = BoundedCache<String, MonotonicInstant>(capacity: CallerBudgets.usersMaximum)
  /// The time at which each budget is full again.
  private var fullAt = BoundedCache<String, MonotonicInstant>(capacity: CallerBudgets.usersMaximum)

  init(bytesPerDay: Int) { self.bytesPerDay = bytesPerDay }

  mutating func remainingBytes(of user: String, at now: MonotonicInstant) -> Int {
    guard let time = fullAt[user], time > now else { return bytesPerDay }
    return bytesPerDay - Int(Double(bytesPerDay) * min(1, time.since(now) / Self.period))
  }

  /// The stored size of a request is known only afterwards, so a budget can be overdrawn.
  mutating func charge(_ bytes: Int, to user: String, at now: MonotonicInstant) {
    let start = max(fullAt[user] ?? now, now)
    let end = start.advanced(by: Self.period * min(Self.daysMaximum, Double(bytes) / Double(bytesPerDay)))
    fullAt[user] = min(end, now.advanced(by: Self.period * Self.daysMaximum))
  }

  mutating func isPaused(_ user: String, at now: MonotonicInstant) -> Bool {
    (earnedAt[user] ?? now) > now.advanced(by: Self.timeInAdvance * Self.timeParts)
  }

  mutating func charge(_ time: Duration, to user: String, at now: MonotonicInstant) {
    guard time > Self.slowRequest else { return }
    earnedAt[user] = max(earnedAt[user] ?? now, now).advanced(by: time * Self.timeParts)
  }
}
