import Capture
import CommandLine
import Log
import MySQLCapture
package import Observability
package import Runtime

/// Change data capture of the node: from a MySQL or MariaDB server to the topic `canal`. Disabled without a server.
package final class CaptureNodeService: Service {
  package let name = "canal"
  private let configuration: CaptureConfiguration
  private let log: EventLogService
  private let projections: ProjectionService
  private let group: EventLoopGroup
  private let logger: Logger
  private let time: any TimeSource
  private let health: HealthComponent?
  private let progress: CaptureProgress?
  private let capture = LockedValue<MySQLCapture?>(nil)
  private let debezium = LockedValue<DebeziumTopics?>(nil)
  private let mirror = LockedValue<CaptureProjection?>(nil)
  /// The tables that have failed, as of the last health check.
  private let failures = LockedValue<[TableFailure]>([])
  private let tasks = LockedValue<[Task<Void, Never>]>([])
  private static let healthInterval = Duration.seconds(1)
  /// The failed tables that the health report names.
  private static let namedFailuresMaximum = 10

  /// - Parameters:
  ///   - log: must be open when this service starts.
  ///   - projections: must be open when this service starts.
  package init(
    _ configuration: CaptureConfiguration, log: EventLogService, projections: ProjectionService,
    on group: EventLoopGroup, metrics: MetricRegistry, health: Health, logger: Logger, time: some TimeSource
  ) {
    self.configuration = configuration
    self.log = log
    self.projections = projections
    self.group = group
    self.logger = logger
    self.time = time
    let isEnabled = configuration.isEnabled
    self.health = isEnabled ? health.component("canal") : nil
    progress = isEnabled ? CaptureProgress(metrics) : nil
    guard isEnabled else { return }
    metrics.gauge(
      "varve_canal_failed_tables", help: "Tables that are not kept up to date.", labels: ["stage"]
    ) { [failures] in
      let failures = failures.withLock { $0 }
      return TableFailure.Stage.allCases.map { stage in
        ([stage.rawValue], Double(failures.count { $0.stage == stage }))
      }
    }
  }

  package func start() async throws {
    guard let progress else { return }
    guard let log = log.log, let (projection, readModel) = projections.canal else {
      preconditionFailure("the event log and the projections must start first")
    }
    let topic = try log.topic(TopicName(CaptureProjection.topicText))
    guard let settings = try configuration.capture(log: topic.id, logger: logger) else { return }
    updateHealth(progress.state)
    let partition = topic.partitions[0]
    // An error of the topic does not end the node. The capture meets it too, reports it, and tries again.
    if let captured = try? await CapturedTables.current(readModel, partition),
      let refusal = OwnRowsError(captured)
    {
      throw CommandFailure(.configuration, refusal.reason, hint: refusal.remedy)
    }
    mirror.withLock { $0 = projection }
    let capture = MySQLCapture(
      settings, to: partition, progress: progress, logger: logger, time: time
    ) { try await CapturedTables.current(readModel, partition) }
    self.capture.withLock { $0 = capture }
    if let prefix = configuration.debeziumPrefix {
      let topics = try DebeziumTopics(
        topicPrefix: prefix, readModel, of: projection, in: log, logger: logger, time: time)
      do { try await topics.rewindAfterLoss() } catch {
        logger.error("comparing the Debezium topics with canal failed", ["cause": .string("\(error)")])
      }
      debezium.withLock { $0 = topics }
    }
  }

  package func run() async throws {
    guard let capture = capture.withLock({ $0 }) else { return try await time.sleep(until: .never) }
    let loop = group.next()
    var started = [loop.spawn { await capture.run(on: loop) }]
    if let debezium = debezium.withLock({ $0 }) {
      started.append(group.next().spawn { await debezium.run() })
    }
    tasks.withLock { [started] in $0 = started }
    while !Task.isCancelled {
      updateHealth(capture.progress.state)
      do throws(CancellationError) { try await time.sleep(for: Self.healthInterval) } catch { return }
    }
  }

  /// Collects the failed tables of all stages, and logs the changes.
  private func updateFailures(ofSource source: [TableFailure]) -> [TableFailure] {
    let current = (source + mirror.withLock { $0?.failures ?? [] } + debezium.withLock { $0?.failures ?? [] })
      .sorted { $0.table < $1.table }
    let former = failures.withLock { failures in
      defer { failures = current }
      return Set(failures)
    }
    for failure in current where !former.contains(failure) {
      logger.error(
        "table failed, the others go on",
        [
          "table": .describing(failure.table), "stage": .string(failure.stage.rawValue),
          "cause": .string(failure.cause), "remedy": .string(failure.remedy),
        ])
    }
    return current
  }

  private func updateHealth(_ progress: CaptureProgress.State) {
    let failures = updateFailures(ofSource: progress.failures)
    let named = failures.prefix(Self.namedFailuresMaximum).map(\.description).joined(separator: "; ")
    let state: HealthState =
      switch progress.phase {
      case .streaming: failures.isEmpty ? .ready : .degraded(reason: "\(named); see `varve canal status`")
      case .connecting: .notReady(reason: "connecting to the source")
      case .snapshot(let table, let rows, let estimate):
        .notReady(reason: "reading \(table): \(rows) of about \(estimate) rows")
      case .failed(let cause): .notReady(reason: cause)
      }
    if let health, health.state != state { health.state = state }
  }

  package func stop(deadline: MonotonicInstant) async {
    let tasks = tasks.withLock { tasks in
      defer { tasks = [] }
      return tasks
    }
    for task in tasks { task.cancel() }
    for task in tasks { await task.value }
  }
}
