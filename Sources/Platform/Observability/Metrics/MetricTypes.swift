public import Runtime
public import Synchronization

/// A histogram. An observation is two relaxed additions: to its bucket and to the sum. The count is the sum
/// of the buckets at scrape time, so `_count` and the `+Inf` bucket always agree.
///
/// `@unchecked Sendable`: `cells` and `bounds` are constant after `init`, every cell is atomic, and both
/// allocations live as long as the histogram.
public final class Histogram: @unchecked Sendable {
  public let buckets: HistogramBuckets
  /// One cell per bucket, and a last one for larger values.
  @usableFromInline let cells: UnsafeMutablePointer<Atomic<UInt64>>
  /// A copy of the bounds in raw memory: an array would be retained for every observation.
  @usableFromInline let bounds: UnsafeMutablePointer<UInt64>
  @usableFromInline let boundCount: Int
  @usableFromInline let sum = Atomic<UInt64>(0)

  /// Creates a histogram that is not exposed; use `MetricRegistry` for others.
  public init(buckets: HistogramBuckets) {
    self.buckets = buckets
    boundCount = buckets.bounds.count
    cells = .allocate(capacity: boundCount + 1)
    bounds = .allocate(capacity: boundCount)
    for index in 0...boundCount { (cells + index).initialize(to: Atomic(0)) }
    for (index, bound) in buckets.bounds.enumerated() { (bounds + index).initialize(to: bound) }
  }

  deinit {
    cells.deinitialize(count: boundCount + 1)
    cells.deallocate()
    bounds.deallocate()
  }

  /// Records a value in the recorded unit: nanoseconds, bytes or a plain number.
  @inlinable
  public func observe(_ amount: UInt64) {
    // Binary search: five comparisons for the usual twenty bounds.
    var low = 0
    var high = boundCount
    while low < high {
      let middle = (low &+ high) &>> 1
      if bounds[middle] < amount { low = middle &+ 1 } else { high = middle }
    }
    cells[low].wrappingAdd(1, ordering: .relaxed)
    sum.wrappingAdd(amount, ordering: .relaxed)
  }

  @inlinable
  public func observe(_ duration: Duration) { observe(duration.wholeNanoseconds) }

  public var snapshot: HistogramSnapshot {
    var counts: [UInt64] = []
    counts.reserveCapacity(boundCount + 1)
    for index in 0...boundCount { counts.append(cells[index].load(ordering: .relaxed)) }
    return HistogramSnapshot(buckets: buckets, counts: counts, sum: sum.load(ordering: .relaxed))
  }
}

/// The values of a histogram at one time.
public struct HistogramSnapshot: Equatable, Sendable {
  public let buckets: HistogramBuckets
  /// Observations per bucket, not cumulative; the last element counts values above every bound.
  public let counts: [UInt64]
  /// The sum of all values, in the recorded unit.
  public let sum: UInt64

  /// The number of observations.
  public var count: UInt64 { counts.reduce(0, &+) }
}

/// The upper bounds of a histogram's buckets. Values are recorded as integers in a small unit (nanoseconds,
/// bytes); exposition divides.
public struct HistogramBuckets: Hashable, Sendable {
  public enum Unit: Hashable, Sendable {
    /// Time, recorded in nanoseconds and exposed in seconds.
    case seconds
    /// Sizes in bytes.
    case bytes
    /// Plain numbers: records in a batch, segments in a query.
    case count
  }

  /// The maximum number of buckets, without the one for larger values.
  public static let countMaximum = 64

  public let unit: Unit
  /// Inclusive upper bounds in the recorded unit, ascending.
  public let bounds: [UInt64]

  /// - Parameter bounds: in the recorded unit (nanoseconds for `.seconds`).
  public init(_ unit: Unit, bounds: [UInt64]) {
    precondition(!bounds.isEmpty, "a histogram needs a bucket")
    precondition(bounds.count <= Self.countMaximum, "too many buckets: \(bounds.count)")
    precondition(zip(bounds, bounds.dropFirst()).allSatisfy { $0 < $1 }, "bucket bounds must rise")
    self.unit = unit
    self.bounds = bounds
  }

  /// Creates `count` buckets: the first bound is `first`, each further one `factor` times the previous.
  public static func exponential(
    _ unit: Unit, first: UInt64, factor: UInt64, count: Int
  ) -> HistogramBuckets {
    precondition(first > 0 && factor > 1 && count > 0, "exponential buckets must rise")
    var bounds: [UInt64] = []
    var bound = first
    for _ in 0..<count {
      bounds.append(bound)
      let (next, overflow) = bound.multipliedReportingOverflow(by: factor)
      precondition(!overflow || bounds.count == count, "a bucket bound exceeds 64 bits")
      bound = next
    }
    return HistogramBuckets(unit, bounds: bounds)
  }

  /// Doubling from 16 µs to 16.8 s: from a cached read to a request near its timeout.
  public static let seconds = exponential(.seconds, first: 16_000, factor: 2, count: 21)

  /// Fourfold from 64 bytes to 1 GiB: from a small record to a large file.
  public static let bytes = exponential(.bytes, first: 64, factor: 4, count: 13)

  /// Doubling from 1 to 4096: records in a batch, entries in a page.
  public static let counts = exponential(.count, first: 1, factor: 2, count: 13)

  /// Converts a recorded value to the exposed unit.
  func exposed(_ amount: UInt64) -> Double {
    unit == .seconds ? Double(amount) / 1e9 : Double(amount)
  }
}

/// A monotonic counter. One relaxed atomic addition per event: sharding by core was measured and did not pay
/// (docs/reference/metrics.md).
public final class Counter: Sendable {
  @usableFromInline let total = Atomic<UInt64>(0)

  /// Creates a counter that is not exposed; use `MetricRegistry` for others.
  public init() {}

  @inlinable
  public func increment() { total.wrappingAdd(1, ordering: .relaxed) }

  @inlinable
  public func increment(by amount: UInt64) { total.wrappingAdd(amount, ordering: .relaxed) }

  @inlinable
  public var value: UInt64 { total.load(ordering: .relaxed) }
}

/// An integer gauge. For fractions use a callback: `MetricRegistry.gauge(_:help:read:)`.
public final class Gauge: Sendable {
  @usableFromInline let level = Atomic<Int64>(0)

  /// Creates a gauge that is not exposed; use `MetricRegistry` for others.
  public init() {}

  @inlinable
  public func set(_ value: Int64) { level.store(value, ordering: .relaxed) }

  @inlinable
  public func increment(by amount: Int64 = 1) { level.wrappingAdd(amount, ordering: .relaxed) }

  @inlinable
  public func decrement(by amount: Int64 = 1) { level.wrappingSubtract(amount, ordering: .relaxed) }

  @inlinable
  public var value: Int64 { level.load(ordering: .relaxed) }
}
