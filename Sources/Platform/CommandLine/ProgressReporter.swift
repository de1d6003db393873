import Core
public import Runtime

/// Prints the progress of an operation: a redrawn line on a terminal, otherwise a line every 10 seconds. It
/// may be used from any thread. When writing fails, it stops printing and the operation continues.
public final class ProgressReporter: Sendable {
  /// The redraw interval on a terminal.
  public static let redrawInterval = Duration.milliseconds(100)
  /// The interval of lines without a terminal.
  public static let plainInterval = Duration.seconds(10)

  private struct Display {
    var state: ProgressState
    var shownAt: Duration?
    var isSilent = false
  }

  private let console: Console
  private let time: any TimeSource
  private let start: MonotonicInstant
  private let display: LockedValue<Display>

  /// - Parameter console: progress is printed to its `errors`.
  public init(_ state: ProgressState, console: Console, time: some TimeSource = SystemTime()) {
    self.console = console
    self.time = time
    start = time.monotonic
    display = LockedValue(Display(state: state))
  }

  private var elapsed: Duration { time.monotonic.since(start) }

  /// Adds to the completed amount.
  public func advance(by count: Int) {
    let time = elapsed
    display.withLock { display in
      display.state.advance(to: display.state.done + count, at: time)
      show(&display, time)
    }
  }

  /// Sets the completed amount.
  public func advance(to done: Int) {
    let time = elapsed
    display.withLock { display in
      display.state.advance(to: done, at: time)
      show(&display, time)
    }
  }

  /// Prints a summary and ends the display.
  public func finish() {
    let time = elapsed
    display.withLock { display in
      let summary = display.state.summary(at: time)
      write(console.errorTraits.isTerminal ? "\r\u{1B}[K\(summary)\n" : "\(summary)\n", &display)
      display.isSilent = true
    }
  }

  /// Removes the progress line and ends the display, so that an error starts on a new line.
  public func stop() {
    display.withLock { display in
      if console.errorTraits.isTerminal, display.shownAt != nil { write("\r\u{1B}[K", &display) }
      display.isSilent = true
    }
  }

  private func show(_ display: inout Display, _ time: Duration) {
    let isTerminal = console.errorTraits.isTerminal
    let interval = isTerminal ? Self.redrawInterval : Self.plainInterval
    // On a terminal the first line is printed at once, otherwise after an interval, so that short operations
    // print nothing.
    if time - (display.shownAt ?? (isTerminal ? .zero - interval : .zero)) < interval { return }
    display.shownAt = time
    let line =
      isTerminal
      ? "\r\u{1B}[K" + display.state.bar(at: time, width: console.errorTraits.width - 1)
      : display.state.plain(at: time) + "\n"
    write(line, &display)
  }

  private func write(_ text: String, _ display: inout Display) {
    if display.isSilent { return }
    do {
      try console.errors.write(text)
    } catch {
      display.isSilent = true
    }
  }
}

/// The progress of an operation and its text. Times are durations since the start, passed by the caller.
public struct ProgressState: Hashable, Sendable {
  public enum Unit: Hashable, Sendable {
    /// Bytes, printed as sizes.
    case bytes
    /// Items with this name in the plural.
    case items(String)
  }

  /// The rate is averaged over this period.
  public static let rateWindow = Duration.seconds(10)
  private static let samplesMaximum = 20

  private struct Sample: Hashable {
    let done: Int
    let time: Duration
  }

  public let label: String
  public let unit: Unit
  /// Nil when unknown.
  public let total: Int?
  public private(set) var done = 0
  private var samples = [Sample(done: 0, time: .zero)]

  public init(_ label: String, unit: Unit, total: Int?) {
    self.label = TerminalText.sanitized(label)
    self.unit = unit
    self.total = total
  }

  /// Records the completed amount at a time since the start.
  public mutating func advance(to done: Int, at now: Duration) {
    self.done = done
    let spacing = Self.rateWindow / Self.samplesMaximum
    guard let last = samples.last, now - last.time >= spacing else { return }
    samples.append(Sample(done: done, time: now))
    // Keep one sample older than the window, so that a slow operation has a rate too.
    while samples.count > 2, now - samples[1].time > Self.rateWindow { samples.removeFirst() }
  }

  /// The rate per second within `rateWindow`.
  public func rate(at now: Duration) -> Double {
    guard let first = samples.first, now > first.time else { return 0 }
    return max(0, Double(done - first.done) / ((now - first.time) / .seconds(1)))
  }

  /// The estimated remaining time; nil when unknown.
  public func timeLeft(at now: Duration) -> Duration? {
    let rate = rate(at: now)
    guard let total, total > done, rate > 0 else { return nil }
    let seconds = Double(total - done) / rate
    return seconds < 1_000_000_000 ? .seconds(Int(seconds.rounded(.up))) : nil
  }

  /// A line with a bar for a terminal: `copy [#####-----]  50%  1.00 GiB of 2.00 GiB  120 MiB/s  9s left`.
  public func bar(at now: Duration, width: Int) -> String {
    let statistics = statistics(at: now)
    guard let total, total > 0 else { return TerminalText.truncated("\(label)  \(statistics)", to: width) }
    let percent = Int(Double(min(done, total)) / Double(total) * 100)
    let text =
      "\(TerminalText.padded(String(repeating: " ", count: 3 - String(percent).count) + "\(percent)%", to: 4))"
    let available = width - TerminalText.width(label) - TerminalText.width(statistics) - text.count - 6
    let cells = min(available, 40)
    guard cells >= 5 else { return TerminalText.truncated("\(label)  \(text)  \(statistics)", to: width) }
    let filled = Int(Double(min(done, total)) / Double(total) * Double(cells))
    let bar = String(repeating: "#", count: filled) + String(repeating: "-", count: cells - filled)
    return "\(label) [\(bar)] \(text)  \(statistics)"
  }

  /// A line without a bar for a file: `copy: 50%, 1.00 GiB of 2.00 GiB  120 MiB/s  9s left`.
  public func plain(at now: Duration) -> String {
    guard let total, total > 0 else { return "\(label): \(statistics(at: now))" }
    return "\(label): \(Int(Double(min(done, total)) / Double(total) * 100))%, \(statistics(at: now))"
  }

  /// The final line: `copy: 2.00 GiB in 17s, 120 MiB/s`.
  public func summary(at now: Duration) -> String {
    let seconds = now / .seconds(1)
    let mean = seconds > 0 ? ", \(amount(seconds: Double(done) / seconds))/s" : ""
    return "\(label): \(amount(done)) in \(DurationFormat.approximate(now))\(mean)"
  }

  private func statistics(at now: Duration) -> String {
    var parts = [total.map { "\(amountWithoutUnit(done)) of \(amount($0))" } ?? amount(done)]
    parts.append("\(amount(seconds: rate(at: now)))/s")
    if let left = timeLeft(at: now) { parts.append("\(DurationFormat.approximate(left)) left") }
    return parts.joined(separator: "  ")
  }

  private func amount(_ count: Int) -> String {
    switch unit {
    case .bytes: ByteSize(bytes: max(0, count)).approximate
    case .items(let name): "\(count) \(name)"
    }
  }

  private func amountWithoutUnit(_ count: Int) -> String {
    if case .items = unit { String(count) } else { amount(count) }
  }

  private func amount(seconds rate: Double) -> String {
    let whole = Int(min(rate.rounded(), 1e18))
    switch unit {
    case .bytes: return ByteSize(bytes: whole).approximate
    case .items:
      if rate >= 10 || rate == 0 { return String(whole) }
      let tenths = Int((rate * 10).rounded())
      return "\(tenths / 10).\(tenths % 10)"
    }
  }
}
