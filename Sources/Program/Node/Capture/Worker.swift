import AdminGateway
package import EventLog
package import Features
import MySQLCapture
import Observability

/// Background work that an operator can pause. Each has the name of its feature.
package enum Worker: String, Codable, CaseIterable, Sendable {
  case capture = "canal"
  case canal = "bangumi-canal"
  case timeline = "bangumi-timeline"

  /// The consumer that exists while the worker is paused, so that the pause outlasts a restart and a failover. Its position is in the
  /// audit, which every node with a log has, and which retention hardly ever needs to shorten.
  package var marker: ConsumerName {
    get throws { try ConsumerName("\(consumer):paused") }
  }

  package var consumer: String { rawValue.replacing("-", with: ":") }

  /// The messages or changed rows so far; nil if this process has not run the worker.
  package func processed(in features: Features) -> Int? {
    if self == .capture { return features.started(CaptureFeature.self)?.state.rows }
    let metric = self == .canal ? "varve_canal_worker_changes_total" : "varve_timeline_worker_actions_total"
    return features.context.metrics.read([metric])[metric]?.first.map { Int($0.value) }
  }

  /// Returns a function that checks whether the worker is paused. In a process without a log it never is.
  func pauseCheck(in scope: FeatureScope) throws -> @Sendable () -> Bool {
    let log = scope.features.started(LogFeature.self)
    let marker = try marker
    let partition = try AuditTopic.partition
    return { log?.position(of: marker, in: partition) != nil }
  }
}
