import AdminGateway
import CommandLine
import Core
import Disk
import Log
import Needles
import Observability
import Projections
import Runtime
import VolumeGateway
import Volumes

/// Records changes of volumes in an event log of the volume server or of a node, and builds the volume map from it.
/// Requests never wait for it: when the log fails, the server keeps running and the recording is tried again.
struct VolumeMapFeature: Feature {
  static let name = "volume-map"
  static let loggingModule = "map"

  /// A data directory like that of a node.
  let directory: FilePath
  let reporter: VolumeChangeReporter
  let remote: VolumeMapAPI?

  func start(_ scope: FeatureScope) async throws {
    let server = try await scope.need(VolumesFeature.self)
    // Threads of its own, so that a hanging disk under the log blocks nothing else.
    let pool = try BlockingPool(name: "\(Self.name)-pool", threads: 1, queueLimit: 64)
    let loop = try EventLoop.start(name: Self.name, pool: pool, time: scope.time)
    let recorder = VolumeMapRecorder(self, scope)
    recorder.start(server, on: loop)
    scope.onStop { deadline in
      // Blocked threads end with the process.
      guard await recorder.finish(by: deadline) else {
        return scope.logger.warning("last volume report timed out, the next start repeats it")
      }
      await loop.shutdown()
      await pool.shutdown()
    }
  }
}

private final class VolumeMapRecorder: Sendable {
  /// The interval of full reports, and of retries after an error.
  private static let interval = Duration.seconds(5)
  /// The time without a completed report after which the service is not ready.
  private static let reportTimeout = Duration.seconds(30)
  /// The time for the last report at shutdown. The next start reports what is missing.
  private static let flushTimeout = Duration.seconds(5)

  private let directory: FilePath
  private let reporter: VolumeChangeReporter
  private let remote: VolumeMapAPI?
  private let scope: FeatureScope
  private let (ended, end) = AsyncStream.makeStream(of: Never.self)
  /// The last logged error, so that a repeated one is logged once.
  private let lastError = LockedValue<String?>(nil)

  init(_ feature: VolumeMapFeature, _ scope: FeatureScope) {
    (directory, reporter, remote, self.scope) = (feature.directory, feature.reporter, feature.remote, scope)
  }

  private var isStopping: Bool { scope.isStopping }
  private var logger: Logger { scope.logger }
  private var health: HealthComponent { scope.health }
  private var time: some TimeSource { scope.time }

  func start(_ server: VolumeServer, on loop: EventLoop) {
    let ticks = loop.spawn { [self] in await tick() }
    loop.spawn { [self] in
      while !isStopping && !Task.isCancelled { await runUntilError(server, on: loop) }
      ticks.cancel()
      end.finish()
    }
  }

  /// Waits for the last report; false if that takes too long.
  func finish(by deadline: MonotonicInstant) async -> Bool {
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
  private func tick() async {
    await PeriodicJob("volume-map", every: Self.interval, time: time).run {
      reporter.call()
      if let waiting = reporter.waiting, waiting > Self.reportTimeout, health.state == .ready {
        reportFailure("no report completed for \(Self.reportTimeout.components.seconds) s")
      }
    }
  }

  // MARK: Reporting

  /// Updates the map until the server stops or an error occurs, and then waits for the next retry.
  private func runUntilError(_ server: VolumeServer, on loop: EventLoop) async {
    do {
      // The directory is used as a command would use it, for as long as the server runs.
      var configuration = NodeConfiguration()
      configuration.data = directory.string
      (configuration.runtime.loops, configuration.runtime.blockingThreads) = (1, 2)
      let node = OperatedNode(configuration, on: loop)
      node.localVolumes.withLock { $0 = LocalVolumes(server: server) }
      try await withCleanup({ try await record(server, in: node) }, cleanup: { try await node.close() })
    } catch {
      reportFailure("\(error)")
      let retry = time.monotonic.advanced(by: Self.interval)
      for await _ in reporter.turns where isStopping || time.monotonic >= retry { return }
    }
  }

  /// Opens the map, and keeps it up to date. Meanwhile `varve volumes forget` reaches it through a socket.
  private func record(_ server: VolumeServer, in node: OperatedNode) async throws {
    _ = try await node.log(mayCreate: true)
    let projections = try await node.running(ProjectionsFeature.self)
    let map = try await projections.open(try VolumesDomain())
    let api = AdminAPI(for: node, logger: logger)
    api.open()
    remote?.serve(api, of: node)
    let responder = APIResponder(ofMapIn: node, api, .owner, logger)
    let closeSocket = CommandSocket(in: directory, ofVolumeMap: true).serve(responder, scope)
    logger.info("volume map opened", ["directory": .string(directory.string)])
    try await withCleanup {
      try await report(server, to: map, in: projections.engine)
    } cleanup: {
      if !isStopping { remote?.suspend() }
      await api.close()
      await closeSocket(.seconds(1))
    }
  }

  private func report(
    _ server: VolumeServer, to map: DomainService<VolumesDomain>, in engine: ProjectionEngine
  ) async throws {
    var turns = reporter.turns.makeAsyncIterator()
    while true {
      // Read before the report, so that the last report contains all changes before the stop.
      let isLast = isStopping
      try await engine.adoptCurrentTables()
      let events = try await reporter.report(server.store, server.shards, to: map)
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
