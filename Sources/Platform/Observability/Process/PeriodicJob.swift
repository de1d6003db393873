public import Runtime

/// Background work that repeats at an interval. Operators find it under its name in a `PeriodicJobRegistry` for as long as it exists.
public final class PeriodicJob: Sendable {
  private let name: String
  private let interval: Duration
  private let firstDelay: Duration
  private let includesRun: Bool
  private let time: any TimeSource
  private let loop: EventLoop?
  private let registry: PeriodicJobRegistry
  private let rest = LockedValue(Rest())

  private struct Rest {
    /// True if `wake` was called since the last run began.
    var isWoken = false
    var sleeper: (loop: EventLoop, condition: AsyncCondition)?
  }

  /// - Parameters:
  ///   - name: words joined by dashes. Jobs of the same name, such as one on each event loop, are listed as one.
  ///   - interval: the pause between two runs, as `TimeSource.tick` rounds it.
  ///   - firstDelay: the pause before the first run; nil for the interval.
  ///   - includesRun: true if the interval counts from the beginning of a run.
  ///   - loop: the loop on which the job runs, if it is to end when that loop stops.
  public init(
    _ name: String, every interval: Duration, after firstDelay: Duration? = nil, includesRun: Bool = false,
    time: any TimeSource, on loop: EventLoop? = nil, registry: PeriodicJobRegistry = .process
  ) {
    self.name = name
    self.interval = interval
    self.firstDelay = firstDelay ?? interval
    self.includesRun = includesRun
    self.time = time
    self.loop = loop
    self.registry = registry
    registry.add(name, interval: interval)
  }

  deinit { registry.remove(name) }

  /// Repeats `work` until the task is cancelled.
  public func run(_ work: () async -> Void) async { await run(logger: .disabled, work) }

  /// Repeats `work` until the task is cancelled, or `work` throws `CancellationError`. After any other error the next run tries again.
  ///
  /// - Parameter logger: gets a warning for each error that differs from that of the run before.
  public func run(logger: Logger, _ work: () async throws -> Void) async {
    await run(logger: logger, isIdle: { false }, work)
  }

  /// Like `run(logger:_:)`, for a job on an event loop whose interval is shorter than a second.
  ///
  /// - Parameter isIdle: called after each run that has succeeded. If it returns true, the job leaves out its runs until the next common
  ///   tick or the next call of `wake`.
  public func run(logger: Logger, isIdle: () -> Bool, _ work: () async throws -> Void) async {
    if firstDelay > .zero { guard await sleep(for: firstDelay) else { return } }
    var lastCause: String?
    while !Task.isCancelled {
      let start = time.monotonic
      rest.withLock { $0.isWoken = false }
      var cause: String?
      do { try await work() } catch {
        if error is CancellationError || Task.isCancelled { return }
        cause = "\(error)"
        if cause != lastCause {
          logger.warning("periodic job failed", ["job": .string(name), "cause": .error(error)])
        }
      }
      let duration = time.monotonic.since(start)
      registry.record(name, endedAt: time.wall, duration: duration, error: cause)
      lastCause = cause
      let pause = includesRun ? interval - duration : interval
      guard await sleep(for: pause, isIdle: cause == nil && isIdle()) else { return }
    }
  }

  /// Notifies an idle job that it has work, from any thread. Its runs are still an interval apart.
  public func wake() {
    let sleeper = rest.withLock { rest in
      rest.isWoken = true
      return rest.sleeper.take()
    }
    if let (loop, condition) = sleeper { loop.post { _ in condition.wake() } }
  }

  /// Runs `work` once, for a thread that keeps the interval itself.
  public func runOnce(_ work: () -> Void) {
    let start = time.monotonic
    work()
    registry.record(name, endedAt: time.wall, duration: time.monotonic.since(start), error: nil)
  }

  /// False if the job is to end.
  private func sleep(for pause: Duration, isIdle: Bool = false) async -> Bool {
    let deadline = (loop?.time ?? time).tick(in: pause, every: interval)
    if isIdle { await waitForWork(atLeastUntil: deadline) }
    do throws(CancellationError) {
      if let loop { try await loop.sleep(until: deadline) } else { try await time.sleep(until: deadline) }
    } catch {
      return false
    }
    return true
  }

  private func waitForWork(atLeastUntil deadline: MonotonicInstant) async {
    guard let loop = EventLoop.current, loop.time.isManual == time.isManual else { return }
    let condition = AsyncCondition(loop)
    let isWoken = rest.withLock { rest in
      if !rest.isWoken { rest.sleeper = (loop, condition) }
      return rest.isWoken
    }
    if isWoken { return }
    _ = await condition.wait(until: max(deadline, time.nextCommonTick))
    rest.withLock { $0.sleeper = nil }
  }
}

/// The state of a periodic job, for operators.
public struct PeriodicJobStatus: Hashable, Sendable {
  public let name: String
  public let interval: Duration
  public fileprivate(set) var runs = 0
  public fileprivate(set) var failures = 0
  /// The end of the last run; nil before the first.
  public fileprivate(set) var lastRun: Timestamp?
  public fileprivate(set) var lastDuration: Duration?
  /// The error of the last run that failed. It stays after later runs have succeeded.
  public fileprivate(set) var lastError: String?
  /// The end of that run.
  public fileprivate(set) var lastErrorAt: Timestamp?
}

/// The periodic jobs that exist.
public final class PeriodicJobRegistry: Sendable {
  /// The jobs of the whole process. Nothing is decided by it, so components need not be handed one.
  public static let process = PeriodicJobRegistry()

  private let entries = LockedValue<[String: (status: PeriodicJobStatus, jobs: Int)]>([:])

  public init() {}

  /// Sorted by name.
  public var jobs: [PeriodicJobStatus] {
    entries.withLock { $0.values.map(\.status) }.sorted { $0.name < $1.name }
  }

  public func register(in metrics: MetricRegistry) {
    metrics.counter(
      "varve_periodic_job_runs_total", help: "Runs of a periodic job.", labels: ["name"],
      read: samples { Double($0.runs) })
    metrics.counter(
      "varve_periodic_job_failures_total", help: "Runs of a periodic job that failed.", labels: ["name"],
      read: samples { Double($0.failures) })
    metrics.gauge(
      "varve_periodic_job_interval_seconds", help: "Interval of a periodic job.", labels: ["name"],
      read: samples { $0.interval / .seconds(1) })
    metrics.gauge(
      "varve_periodic_job_last_run_seconds", help: "End of a periodic job's last run, in seconds since 1970.",
      labels: ["name"], read: samples { $0.lastRun.map { Double($0.seconds) } })
    metrics.gauge(
      "varve_periodic_job_last_duration_seconds", help: "Duration of a periodic job's last run.",
      labels: ["name"], read: samples { $0.lastDuration.map { $0 / .seconds(1) } })
  }

  private func samples(
    _ value: @escaping @Sendable (PeriodicJobStatus) -> Double?
  ) -> @Sendable () -> [(labels: [String], value: Double)] {
    { self.jobs.prefix(MetricLimits.seriesMaximum).compactMap { job in value(job).map { ([job.name], $0) } } }
  }

  fileprivate func add(_ name: String, interval: Duration) {
    entries.withLock { $0[name, default: (PeriodicJobStatus(name: name, interval: interval), 0)].jobs += 1 }
  }

  fileprivate func remove(_ name: String) {
    entries.withLock { entries in
      entries[name]?.jobs -= 1
      if entries[name]?.jobs == 0 { entries[name] = nil }
    }
  }

  fileprivate func record(_ name: String, endedAt end: Timestamp, duration: Duration, error: String?) {
    entries.withLock { entries in
      guard var status = entries[name]?.status else { preconditionFailure("a job is listed while it exists") }
      status.runs += 1
      status.lastRun = end
      status.lastDuration = duration
      if let error {
        status.failures += 1
        status.lastError = error
        status.lastErrorAt = end
      }
      entries[name]?.status = status
    }
  }
}
