import CLinux
import Glibc

/// A point in time of a monotonic clock.
public struct MonotonicInstant: Hashable, Comparable, Sendable {
  /// Nanoseconds since the clock's arbitrary start.
  public let nanoseconds: UInt64

  @inlinable
  public init(nanoseconds: UInt64) { self.nanoseconds = nanoseconds }

  /// A deadline that never passes.
  public static let never = MonotonicInstant(nanoseconds: .max)

  @inlinable
  public static func < (left: Self, right: Self) -> Bool { left.nanoseconds < right.nanoseconds }

  /// The instant `duration` later, `never` on overflow.
  @inlinable
  public func advanced(by duration: Duration) -> MonotonicInstant {
    let (sum, overflow) = nanoseconds.addingReportingOverflow(duration.wholeNanoseconds)
    return MonotonicInstant(nanoseconds: overflow ? .max : sum)
  }

  /// The time since `earlier`; zero when `earlier` is later.
  @inlinable
  public func since(_ earlier: MonotonicInstant) -> Duration {
    .nanoseconds(nanoseconds > earlier.nanoseconds ? nanoseconds - earlier.nanoseconds : 0)
  }

  var roundedDownToSecond: MonotonicInstant {
    MonotonicInstant(nanoseconds: nanoseconds - nanoseconds % 1_000_000_000)
  }
}

/// A point in wall-clock time.
public struct Timestamp: Hashable, Comparable, Sendable {
  /// Nanoseconds since 1970-01-01T00:00:00Z.
  public let nanoseconds: Int64

  @inlinable
  public init(nanoseconds: Int64) { self.nanoseconds = nanoseconds }

  /// nil outside the years 1677 to 2262.
  public init?(seconds: Int64, nanoseconds: Int64) {
    guard let sum = Int64(exactly: Int128(seconds) * 1_000_000_000 + Int128(nanoseconds)) else { return nil }
    self.nanoseconds = sum
  }

  /// Whole milliseconds since 1970, rounded down.
  @inlinable
  public var milliseconds: Int64 { Self.floorDivide(nanoseconds, 1_000_000) }

  /// Whole seconds since 1970, rounded down.
  @inlinable
  public var seconds: Int64 { Self.floorDivide(nanoseconds, 1_000_000_000) }

  /// The nanoseconds after `seconds`.
  @inlinable
  public var nanosecondOfSecond: Int64 { nanoseconds &- seconds &* 1_000_000_000 }

  @inlinable
  static func floorDivide(_ value: Int64, _ by: Int64) -> Int64 {
    let quotient = value / by
    return value % by < 0 ? quotient - 1 : quotient
  }

  @inlinable
  public static func < (left: Self, right: Self) -> Bool { left.nanoseconds < right.nanoseconds }
}

extension Duration {
  /// The duration in nanoseconds, clamped to UInt64.
  @inlinable
  public var wholeNanoseconds: UInt64 {
    let (seconds, attoseconds) = components
    if seconds < 0 || (seconds == 0 && attoseconds <= 0) { return 0 }
    let (product, overflow) = UInt64(seconds).multipliedReportingOverflow(by: 1_000_000_000)
    let (sum, carry) = product.addingReportingOverflow(UInt64(attoseconds) / 1_000_000_000)
    return overflow || carry ? .max : sum
  }
}

/// A source of time and sleeping. Code never reads a clock directly, so that tests and the simulator control
/// it.
public protocol TimeSource: Sendable {
  /// The monotonic clock, for deadlines and durations.
  var monotonic: MonotonicInstant { get }
  /// The wall clock, for people and protocols. It may jump.
  var wall: Timestamp { get }
  /// A time that has certainly passed. Whatever deletes data because of its age goes by this time. It is before `wall` while a
  /// source has doubts about its clock.
  var earliest: Timestamp { get }
  /// True for a clock that moves only when told to. To sleep by such a clock, do not use the kernel's timers
  /// but wait for `onMove`.
  var isManual: Bool { get }
  /// Calls `body` each time a manual clock was moved.
  func onMove(_ body: @escaping @Sendable () -> Void)
  func sleep(until deadline: MonotonicInstant) async throws(CancellationError)
}

extension TimeSource {
  public var earliest: Timestamp { wall }

  public var isManual: Bool { false }

  public func onMove(_ body: @escaping @Sendable () -> Void) {}

  public func sleep(for duration: Duration) async throws(CancellationError) {
    try await sleep(until: monotonic.advanced(by: duration))
  }
}

extension TimeSource {
  /// The end of a pause between two runs of periodic work, rounded to the nearest multiple of the interval, or of a second if that is
  /// shorter. All periodic work of a process thus shares a few wakeups, which cost an idle node more than the work does.
  public func tick(in pause: Duration, every interval: Duration? = nil) -> MonotonicInstant {
    let end = monotonic.advanced(by: pause)
    let grid = UInt64(min(interval ?? pause, .seconds(1)).wholeNanoseconds)
    // A test chooses the steps of a manual clock.
    if isManual || grid == 0 || end.nanoseconds > .max - grid { return end }
    return MonotonicInstant(nanoseconds: (end.nanoseconds + grid / 2) / grid * grid)
  }

  /// The next whole second of the monotonic clock, at which all periodic work of an idle process runs.
  public var nextCommonTick: MonotonicInstant {
    monotonic.advanced(by: .seconds(1)).roundedDownToSecond
  }
}

public struct SystemTime: TimeSource {
  public init() {}

  /// CLOCK_MONOTONIC.
  public var monotonic: MonotonicInstant {
    let now = read(CLOCK_MONOTONIC)
    return MonotonicInstant(nanoseconds: UInt64(now.tv_sec) * 1_000_000_000 + UInt64(now.tv_nsec))
  }

  /// CLOCK_REALTIME.
  public var wall: Timestamp {
    let now = read(CLOCK_REALTIME)
    return Timestamp(nanoseconds: Int64(now.tv_sec) * 1_000_000_000 + Int64(now.tv_nsec))
  }

  /// Sleeps on the caller's event loop, or with `Task.sleep` on other executors.
  public func sleep(until deadline: MonotonicInstant) async throws(CancellationError) {
    if let loop = EventLoop.current, !loop.time.isManual {
      return try await loop.sleep(until: deadline)
    }
    do {
      try await Task.sleep(for: deadline.since(monotonic))
    } catch {
      throw CancellationError()
    }
  }

  private func read(_ clock: clockid_t) -> timespec {
    var now = timespec()
    let result = clock_gettime(clock, &now)
    precondition(result == 0, "clock_gettime failed: the clock does not exist")
    return now
  }
}
