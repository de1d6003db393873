/// A limit on the rate of events that a peer causes.
public struct RateLimit: Hashable, Sendable {
  /// The number of events that may happen at once.
  public var burst: Int
  /// The sustained rate.
  public var perSecond: Int

  public init(burst: Int, perSecond: Int) {
    self.burst = burst
    self.perSecond = perSecond
  }
}

/// Refuses the events that exceed a `RateLimit`. It begins full.
public struct TokenBucket: Sendable {
  /// The nanoseconds in which the bucket gains a token.
  private let interval: UInt64
  /// The nanoseconds in which an empty bucket fills.
  private let capacity: UInt64
  /// The time at which the bucket is full again. Unlike a number of tokens, it needs no refilling and loses no fractions.
  private var fullAt: UInt64 = 0

  public init(_ limit: RateLimit) {
    precondition(limit.burst > 0 && limit.perSecond > 0, "a rate limit is positive")
    interval = 1_000_000_000 / UInt64(limit.perSecond)
    capacity = interval * UInt64(limit.burst)
  }

  /// Takes a token; false if the bucket is empty.
  public mutating func take(at now: MonotonicInstant) -> Bool {
    let next = max(fullAt, now.nanoseconds) + interval
    guard next - now.nanoseconds <= capacity else { return false }
    fullAt = next
    return true
  }
}

/// Slows a task down to an average rate of bytes or records, counted from the throttle's creation.
public struct Throttle: Sendable {
  public let start: MonotonicInstant
  private let perSecond: Int?
  private let time: any TimeSource

  /// - Parameter perSecond: nil or zero for no limit.
  public init(perSecond: Int?, time: any TimeSource) {
    self.perSecond = perSecond
    self.time = time
    start = time.monotonic
  }

  /// The time from which the task may go on, once it has handled `total` units in all.
  public func due(after total: Int) -> MonotonicInstant {
    guard let perSecond, perSecond > 0 else { return start }
    return start.advanced(by: .seconds(total) / perSecond)
  }

  /// Sleeps until `due(after:)`.
  public func wait(after total: Int) async throws(CancellationError) {
    let due = due(after: total)
    if due > time.monotonic { try await time.sleep(until: due) }
  }
}
