package import Disk
import Needles
package import Observability
package import Runtime
package import VolumeGateway
import Volumes

/// The service that records changes of volumes in an event log of the volume server, and builds the volume map from it.
/// Requests never wait for it: when the log fails, the server keeps running and this service retries.
package final class VolumeMapService: Service {
  /// The interval of full reports, and of retries after an error.
  private static let interval = Duration.seconds(5)
  /// The time without a completed report after which the service is not ready.
  private static let reportTimeout = Duration.seconds(30)
  /// The time for the last report at shutdown. The next start reports what is missing.
  private static let flushTimeout = Duration.seconds(5)

  package let name = "volume-map"
  private let directory: FilePath
  private let core: VolumeCoreService
  private let reporter: VolumeChangeReporter
  private let logger: Logger
  private let health: HealthComponent
  private let time: any TimeSource
  private let stopping = LockedValue(false)
  private let threads = LockedValue<Threads?>(nil)
  private let (ended, end) = AsyncStream.makeStream(of: Never.self)
  /// The last logged error, so that a repeated one is logged once.
  private let lastError = LockedValue<String?>(nil)

  /// Own threads, so that a hanging disk under the log blocks nothing else.
  private struct Threads {
    let pool: BlockingPool
    let loop: EventLoop
  }

  /// - Parameter directory: a data directory like that of a node.
  package init(
    _ directory: FilePath, core: VolumeCoreService, reporter: VolumeChangeReporter, logger: Logger,
    health: HealthComponent, time: any TimeSource
  ) {
    (self.directory, self.core, self.reporter) = (directory, core, reporter)
    (self.logger, self.health, self.time) = (logger, health, time)
  }

  private var isStopping: Bool { stopping.withLock { $0 } }

  // MARK: Service

  package func start() async throws {
    let pool = try BlockingPool(name: "\(name)-pool", threads: 1, queueLimit: 64)
    let loop = try EventLoop.start(name: name, pool: pool, time: time)
    threads.withLock { $0 = Threads(pool: pool, loop: loop) }
  }

  package func run() async throws {
    guard let server = core.server, let loop = threads.withLock({ $0?.loop }) else {
      preconditionFailure("the volumes must be opened first")
    }
    let ticks = loop.spawn { [self] in await tick() }
    loop.spawn { [self] in
      while !isStopping && !Task.isCancelled { await runUntilError(server) }
      ticks.cancel()
      end.finish()
    }
    try await time.sleep(until: .never)
  }

  package func stop(deadline: MonotonicInstant) async {
    stopping.withLock { $0 = true }
    reporter.call()
    let timeout = min(deadline, time.monotonic.advanced(by: Self.flushTimeout))
    let isDone = await withTaskGroup { group in
      group.addTask { [ended] in
        for await _ in ended {}
        return true
      }
      group.addTask { [time] in
        do throws(CancellationError) { try await time.sleep(until: timeout) } catch { return true }
        return false
      }
      defer { group.cancelAll() }
      return await group.next() ?? true
    }
    guard isDone else {
      // Blocked threads end with the process.
      logger.warning("last volume report timed out, the next start repeats it")
      return
    }
    guard let threads = threads.withLock({ $0.take() }) else { return }
    await threads.loop.shutdown()
    await threads.pool.shutdown()
  }

  /// Triggers a full report at every interval, and detects reports that hang.
  private func tick() async {
    while true {
      do throws(CancellationError) { try await time.sleep(for: Self.interval) } catch { return }
      reporter.call()
      if let waiting = reporter.waiting, waiting > Self.reportTimeout, health.state == .ready {
        reportFailure("no report completed for \(Self.reportTimeout.components.seconds) s")
      }
    }
  }

  // MARK: Reporting

  /// Updates the map until the server stops or an error occurs, and then waits for the next retry.
  private func runUntilError(_ server: VolumeServer) async {
    do {
      try KafkaEngineMarker(data: directory).requireAbsent(advice: "run the volume server without -eventLog")
      try await WritableLog.with(LogDirectories(anyEngineIn: directory), mayCreate: true, logger: logger) {
        log in
        let models = ReadModelStorage.directory(directory / ReadModelStorage.directoryName)
        try await WritableDomain.with(try VolumesDomain(), of: log, in: models, logger: logger) { map in
          logger.info("volume map opened", ["directory": .string(directory.string)])
          try await report(server, to: map)
        }
      }
    } catch {
      reportFailure("\(error)")
      let retry = time.monotonic.advanced(by: Self.interval)
      for await _ in reporter.turns where isStopping || time.monotonic >= retry { return }
    }
  }

  private func report(_ server: VolumeServer, to map: WritableDomain<VolumesDomain>) async throws {
    var turns = reporter.turns.makeAsyncIterator()
    while true {
      // Read before the report, so that the last report contains all changes before the stop.
      let isLast = isStopping
      try await map.adoptCurrentTables()
      let events = try await reporter.report(server.store, server.shards, to: map.service)
      if events > 0 { logger.debug("volumes reported", ["events": .int(events)]) }
      if lastError.withLock({ $0.take() }) != nil { logger.info("volume map recovered") }
      if isLast { return }
      if !isStopping && health.state != .ready { health.state = .ready }
      guard await turns.next() != nil else { return }
    }
  }

  private func reportFailure(_ cause: String) {
    if !isStopping { health.state = .notReady(reason: "volume changes are not recorded: \(cause)") }
    let isNew = lastError.withLock { lastError in
      defer { lastError = cause }
      return lastError != cause
    }
    if isNew { logger.error("recording volume changes failed, retrying", ["cause": .string(cause)]) }
  }
}
