public import Glibc

/// CPU time of the calling thread in nanoseconds, which varies less than wall time on a shared machine.
public func threadCPUNanoseconds() -> UInt64 { read(CLOCK_THREAD_CPUTIME_ID) }

/// CPU time of the process in nanoseconds.
public func processCPUNanoseconds() -> UInt64 { read(CLOCK_PROCESS_CPUTIME_ID) }

private func read(_ clock: clockid_t) -> UInt64 {
  var now = timespec()
  clock_gettime(clock, &now)
  return UInt64(now.tv_sec) * 1_000_000_000 + UInt64(now.tv_nsec)
}

/// Prevents the optimizer from removing unused results.
@inline(never)
public func keep<Value: ~Copyable>(_ value: borrowing Value) {}

/// A comparison with a peer's implementation of the same work. Both run alternately, so that a busy machine affects
/// them equally; results are medians.
public struct Comparison: Sendable {
  public let name: String
  /// Median in nanoseconds per operation.
  public let ours: Double
  /// Median in nanoseconds per operation.
  public let peer: Double
  /// Median of ours/peer over the paired runs: below 1 is faster than the peer.
  public let ratio: Double

  /// Runs `ours` and `peer` alternately. Each closure performs `operations` operations for each call.
  public init(
    _ name: String, operations: Int, runs: Int = 9, ours: () -> Void, peer: () -> Void
  ) {
    ours()
    peer()
    var mine: [Double] = []
    var theirs: [Double] = []
    for _ in 0..<runs {
      mine.append(Self.time(operations, ours))
      theirs.append(Self.time(operations, peer))
    }
    self.init(name, ours: mine, peer: theirs)
  }

  /// Creates a comparison from paired measurements in nanoseconds per operation.
  public init(_ name: String, ours: [Double], peer: [Double]) {
    self.name = name
    self.ours = median(ours)
    self.peer = median(peer)
    ratio = median(zip(ours, peer).map { $0 / $1 })
  }

  private static func time(_ operations: Int, _ body: () -> Void) -> Double {
    let before = threadCPUNanoseconds()
    body()
    return Double(threadCPUNanoseconds() - before) / Double(operations)
  }

  public func report(peerName: String) {
    let speed = "\(digits(ours)) ns  vs  \(digits(peer)) ns (\(peerName))"
    print("\(pad(name, 34)) \(pad(speed, 52)) time \(digits(ratio))x, speed \(digits(1 / ratio))x")
  }
}

public func median(_ values: [Double]) -> Double {
  precondition(!values.isEmpty, "median of nothing")
  let sorted = values.sorted()
  let middle = sorted.count / 2
  return sorted.count % 2 == 1 ? sorted[middle] : (sorted[middle - 1] + sorted[middle]) / 2
}

private func digits(_ value: Double) -> String {
  let scale: Double = value >= 100 ? 1 : value >= 10 ? 10 : value >= 1 ? 100 : 1000
  return String((value * scale).rounded() / scale)
}

private func pad(_ text: String, _ width: Int) -> String {
  text + String(repeating: " ", count: max(0, width - text.count))
}

/// Formats an integer with thousands separators.
public func grouped(_ value: Double) -> String {
  let digits = Array(String(Int(value.rounded())))
  var text = ""
  for (index, digit) in digits.enumerated() {
    if index > 0 && (digits.count - index) % 3 == 0 && digits[index - 1] != "-" { text.append(",") }
    text.append(digit)
  }
  return text
}

/// Formats a number with three significant digits.
public func rounded(_ value: Double) -> String {
  if abs(value) >= 100 { return grouped(value) }
  let scale: Double = abs(value) >= 10 ? 10 : 100
  return String((value * scale).rounded() / scale)
}

public func times(_ value: Double) -> String { rounded(value) + "x" }
