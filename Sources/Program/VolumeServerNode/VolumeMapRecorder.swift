import AdminGateway
import Core
import Features
import Observability
import Runtime
import VolumeGateway

/// Keeps a volume map up to date in the background. Requests never wait for it: when the map fails, the server keeps running, and
/// the next report that succeeds has all changes.
final class VolumeMapRecorder: Sendable {
  /// The interval of full reports, and of retries after an error.
  private static let interval = Duration.seconds(5)
  /// The delay after an unknown token. A node blocks an address that sends such tokens often.
  private static let signInInterval = Duration.seconds(30)
  /// The time without a completed report that counts as a failure.
  private static let reportTimeout = Duration.seconds(30)
  /// The time for the last report at shutdown. The next start reports what is missing.
  private static let flushTimeout = Duration.seconds(5)

  private let reporter: VolumeChangeReporter
  private let scope: FeatureScope
  private let server: VolumeServer
  private let failureState: @Sendable (String) -> HealthState
  private let (ended, end) = AsyncStream.makeStream(of: Never.self)
  /// The last logged error, so that a repeated one is logged once.
  private let lastError = LockedValue<String?>(nil)

  /// - Parameter failureState: gives the feature's health while changes are not recorded.
  init(
    _ reporter: VolumeChangeReporter, of server: VolumeServer, _ scope: FeatureScope,
    failureState: @escaping @Sendable (_ reason: String) -> HealthState
  ) {
    self.reporter = reporter
    self.server = server
    self.scope = scope
    self.failureState = failureState
  }

  private var isStopping: Bool { scope.isStopping }
  private var logger: Logger { scope.logger }
  private var health: HealthComponent { scope.health }
  private var time: some TimeSource { scope.time }

  /// - Parameter attempt: opens the map and calls `report`. It is repeated after an error.
  func start(_ name: String, _ attempt: @escaping @Sendable (EventLoop) async throws -> Void) throws {
    // Threads of its own, so that a hanging disk under the log blocks nothing else.
    let pool = try BlockingPool(name: "\(name)-pool", threads: 1, queueLimit: 64)
    let loop = try EventLoop.start(name: name, pool: pool, time: scope.time)
    let ticks = loop.spawn { [self] in await tick(name) }
    loop.spawn { [self] in
      while !isStopping && !Task.isCancelled {
        do { try await attempt(loop) } catch { await awaitRetry(after: error) }
      }
      ticks.cancel()
      end.finish()
    }
    scope.onStop { [self] deadline in
      // Blocked threads end with the process.
      guard await finish(by: deadline) else {
        return logger.warning("last volume report timed out, the next start repeats it")
      }
      await loop.shutdown()
      await pool.shutdown()
    }
  }

  /// Waits for the last report; false if that takes too long.
  private func finish(by deadline: MonotonicInstant) async -> Bool {
    reporter.call()
    let timeout = min(deadline, time.monotonic.advanced(by: Self.flushTimeout))
    return await withTaskGroup { group in
      group.addTask { [ended] in
        for await _ in ended {}
        return true
      }
      group.addTask { [time] in
        do { try await time.sleep(until: timeout) } catch { return true }
        return false
      }
      defer { group.cancelAll() }
      return await group.next() ?? true
    }
  }

  /// Triggers a full report at every interval, and detects reports that hang.
  private func tick(_ name: String) async {
    await PeriodicJob(name, every: Self.interval, time: time).run {
      reporter.call()
      if let waiting = reporter.waiting, waiting > Self.reportTimeout, health.state == .ready {
        reportFailure("no report completed for \(Self.reportTimeout.components.seconds) s")
      }
    }
  }

  // MARK: Reporting

  private func awaitRetry(after error: any Error) async {
    let problem = error as? Problem
    reportFailure(problem?.detail ?? "\(error)")
    let retry = time.monotonic.advanced(by: problem?.status == 401 ? Self.signInInterval : Self.interval)
    for await _ in reporter.turns where isStopping || time.monotonic >= retry { return }
  }

  /// Updates the map until the server stops or an error occurs.
  func report(to map: some VolumeMap, beforeEach prepare: () async throws -> Void = {}) async throws {
    var turns = reporter.turns.makeAsyncIterator()
    while true {
      // Read before the report, so that the last report contains all changes before the stop.
      let isLast = isStopping
      try await prepare()
      let events = try await reporter.report(server.store, server.shards, to: map)
      if events > 0 { logger.debug("volumes reported", ["events": .int(events)]) }
      if lastError.withLock({ $0.take() }) != nil { logger.info("volume map recovered") }
      if isLast { return }
      if !isStopping && health.state != .ready { health.state = .ready }
      guard await turns.next() != nil else { return }
    }
  }

  private func reportFailure(_ cause: String) {
    if !isStopping { health.state = failureState("volume changes are not recorded: \(cause)") }
    let isNew = lastError.withLock { lastError in
      defer { lastError = cause }
      return lastError != cause
    }
    if isNew { logger.error("recording volume changes failed, retrying", ["cause": .string(cause)]) }
  }
}
