import Capture
import CommandLine
import EventLog
package import Features
package import MySQLCapture
import NodeTables
import Observability
package import Projections
import Runtime

/// Change data capture from a MySQL or MariaDB server.
package struct CaptureFeature: NodeFeature {
  package static let name = "canal"
  package static var projections: [any Projection] {
    get throws { try CaptureTopic.allCases.map { try CaptureProjection($0) } }
  }

  package static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.canal.isEnabled ? nil : "canal.mysql.address"
  }

  /// The failed tables that the health report names.
  private static let namedFailuresMaximum = 10

  private let configuration: CaptureConfiguration
  private let topic: CaptureTopic
  private let progress: CaptureProgress
  /// The tables that have failed, as of the last health check.
  private let failures = LockedValue<[TableFailure]>([])

  package init(_ node: NodeConfiguration, _ context: NodeContext) {
    configuration = node.canal
    topic = node.captureTopic
    progress = CaptureProgress(context.metrics)
    context.metrics.gauge(
      "varve_canal_failed_tables", help: "Tables that are not kept up to date.", labels: ["stage"]
    ) { [failures] in
      let failures = failures.withLock { $0 }
      return TableFailure.Stage.allCases.map { stage in
        ([stage.rawValue], Double(failures.count { $0.stage == stage }))
      }
    }
  }

  package func start(_ scope: FeatureScope) async throws -> CaptureProgress {
    let log = try await scope.need(LogFeature.self)
    if configuration.isSeparate == nil { try await refuseChangeOfTopic(scope) }
    let readModel = try await scope.follow(try CaptureProjection(topic))
    try await scope.waitUntilLeading()
    let projection = readModel.projection
    let logger = scope.logger
    let topic = try log.topic(projection.topic)
    guard var settings = try configuration.capture(log: topic.id, logger: logger) else { return progress }
    settings.isPaused = try Worker.capture.pauseCheck(in: scope)
    let partition = topic.partitions[0]
    // An error of the topic does not end the node. The capture meets it too, reports it, and tries again.
    if let captured = try? await CapturedTables.current(readModel, partition),
      let refusal = OwnRowsError(captured)
    {
      throw CommandFailure(.configuration, refusal.reason, hint: refusal.remedy)
    }
    let capture = MySQLCapture(settings, to: partition, progress: progress, logger: logger, time: scope.time)
    {
      try await CapturedTables.current(readModel, partition)
    }
    let debezium = try configuration.debeziumPrefix.map { prefix throws in
      try DebeziumTopics(
        topicPrefix: prefix, readModel, of: projection, in: log, logger: logger, time: scope.time)
    }
    if let debezium {
      do { try await debezium.rewindAfterLoss() } catch {
        logger.error("comparing the Debezium topics with canal failed", ["cause": .string("\(error)")])
      }
      scope.spawn(on: scope.loops.next()) { await debezium.run() }
    }
    scope.health.state = health(failedLater: [], logger)
    scope.reportHealth { health(failedLater: projection.failures + (debezium?.failures ?? []), logger) }
    let loop = scope.loops.next()
    scope.spawn(on: loop) { await capture.run(on: loop) }
    return progress
  }

  /// The default topic depends on other keys. A change of those must not leave the mirror that programs read out of date.
  private func refuseChangeOfTopic(_ scope: FeatureScope) async throws {
    let models = try await scope.need(ProjectionsFeature.self).engine.readModels
    var used: [CaptureTopic] = []
    do {
      for topic in CaptureTopic.allCases
      where try await !models.generations(of: CaptureProjection(topic).name).isEmpty {
        used.append(topic)
      }
    } catch {
      throw Postponement(reason: "listing the tables of earlier captures failed: \(error)", cause: error)
    }
    guard let earlier = used.first, !used.contains(topic) else { return }
    throw CommandFailure(
      .configuration,
      "this configuration captures into \(topic.rawValue), but earlier changes went to \(earlier.rawValue)",
      hint:
        "set canal.separate: \(earlier == .separate) to continue there, or canal.separate: \(topic == .separate) to read all "
        + "selected tables into \(topic.rawValue)")
  }

  /// - Parameter failedLater: the tables that have failed in a stage after the capture itself.
  private func health(failedLater: [TableFailure], _ logger: Logger) -> HealthState {
    let state = progress.state
    let current = (state.failures + failedLater).sorted { $0.table < $1.table }
    let former = Set(failures.withLock { exchange(&$0, with: current) })
    for failure in current where !former.contains(failure) {
      logger.error(
        "table failed, the others go on",
        [
          "table": .describing(failure.table), "stage": .string(failure.stage.rawValue),
          "cause": .string(failure.cause), "remedy": .string(failure.remedy),
        ])
    }
    let named = current.prefix(Self.namedFailuresMaximum).map(\.description).joined(separator: "; ")
    return switch state.phase {
    case .streaming: current.isEmpty ? .ready : .degraded(reason: "\(named); see `varve canal status`")
    case .paused: .degraded(reason: "an operator has paused it")
    case .connecting: .notReady(reason: "connecting to the source")
    case .snapshot(let table, let rows, let estimate):
      .notReady(reason: "reading \(table): \(rows) of about \(estimate) rows")
    case .failed(let cause): .notReady(reason: cause)
    }
  }
}
