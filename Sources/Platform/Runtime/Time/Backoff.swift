/// The delays between the attempts at something that keeps failing: they double, up to a maximum.
///
/// A loop that retries calls `next` and `reset`. A state machine that counts its failures itself calls `delay`.
public struct Backoff: Hashable, Sendable {
  public let first: Duration
  public let maximum: Duration
  private var failures = 0

  public init(_ first: Duration, upTo maximum: Duration) {
    self.first = first
    self.maximum = maximum
  }

  /// The delay after a number of failures in a row, counted from one.
  public func delay(after failures: Int) -> Duration {
    var delay = first
    // 64 doublings take a nanosecond beyond any maximum.
    for _ in 1..<min(max(failures, 1), 64) where delay < maximum { delay *= 2 }
    return min(delay, maximum)
  }

  /// A random delay from half of `delay(after:)` to all of it, so that clients that failed together do not retry together.
  public func delay(after failures: Int, _ random: some RandomSource) -> Duration {
    let half = delay(after: failures).wholeNanoseconds / 2
    return .nanoseconds(half + random.next(below: half + 1))
  }

  /// Counts a failure, and returns the delay before the next attempt.
  public mutating func next() -> Duration {
    failures += 1
    return delay(after: failures)
  }

  /// Begins again with the first delay, after a success.
  public mutating func reset() { failures = 0 }
}
