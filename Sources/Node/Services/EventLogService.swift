import CommandLine
import Files
package import Log
package import Observability
package import Runtime

/// The service that owns the node's event log. It applies the topics of the configuration at start and reports the
/// health of the partitions.
package final class EventLogService: Service {
  private static let healthInterval = Duration.seconds(1)

  package let name = "log"
  private let configuration: EventLog.Configuration
  private let topics: [TopicName: TopicChange]
  private let reserved: ReservedNames
  private let pool: BlockingPool
  private let logger: Logger
  private let metrics: MetricRegistry
  private let health: HealthComponent
  private let time: any TimeSource
  private let opened = LockedValue<EventLog?>(nil)

  package init(
    _ configuration: EventLog.Configuration, topics: [TopicName: TopicChange], reserved: ReservedNames,
    pool: BlockingPool,
    logger: Logger, metrics: MetricRegistry, health: HealthComponent, time: any TimeSource
  ) {
    self.configuration = configuration
    self.topics = topics
    self.reserved = reserved
    self.pool = pool
    self.logger = logger
    self.metrics = metrics
    self.health = health
    self.time = time
  }

  /// nil before it is open.
  package var log: EventLog? { opened.withLock { $0 } }

  // MARK: Service

  package func start() async throws {
    let log = try await EventLog.open(
      configuration, files: LocalFileSystem(), pool: pool, time: time, logger: logger, registry: metrics)
    opened.withLock { $0 = log }
    try await log.restoreCompleteTopics()
    for (name, change) in topics.sorted(by: { $0.key < $1.key }) {
      do throws(LogError) {
        try await apply(change, to: name, in: log)
      } catch {
        guard case .invalidSetting(_, let key, let reason) = error else { throw error }
        throw CommandFailure(
          .configuration, "topics.\(name).\(key) is refused: \(reason)", hint: "nothing of it was stored")
      }
    }
    logger.info(
      "event log opened", ["path": .string(configuration.path.string), "topics": .int(log.topics.count)])
  }

  package func run() async throws {
    while !Task.isCancelled {
      if let log { updateHealth(log) }
      do {
        try await time.sleep(for: Self.healthInterval)
      } catch {
        return
      }
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    guard let log else { return }
    do throws(LogError) {
      try await log.close()
      logger.info("event log closed")
    } catch {
      // The next start recovers the log.
      logger.error("closing event log failed", ["cause": .error(error)])
    }
  }

  // MARK: Topics of the configuration

  /// Creates the topic, or alters the existing one.
  private func apply(
    _ change: TopicChange, to name: TopicName, in log: EventLog
  ) async throws(LogError) {
    if log.topics.contains(where: { $0.name == name }) {
      try await log.alterTopic(name) { change.apply(to: &$0) }
      return
    }
    var settings = reserved.settings(ofNew: name, defaults: log.topicDefaults)
    change.apply(to: &settings)
    try await log.createTopic(name, settings)
    logger.info(
      "topic created", ["topic": .string(name.text), "partitions": .int(settings.partitions)])
  }

  // MARK: Health

  private func updateHealth(_ log: EventLog) {
    let state = Self.health(of: log.topics.flatMap(\.partitions).map { ($0.id, $0.status) })
    if health.state != state { health.state = state }
  }

  /// Ready when all partitions accept appends. A lack of space or descriptors resolves itself, and a restart does
  /// not repair a damaged partition: both are only `notReady`. Any other failed write requires a restart: `failed`.
  package static func health(of partitions: [(id: PartitionID, standing: Partition.Status)]) -> HealthState {
    var state = HealthState.ready
    for (id, standing) in partitions {
      switch standing {
      case .open: continue
      case .stopped(let error):
        if case .stopped(_, let cause) = error, !cause.isOutOfResources {
          return .failed(reason: error.description)
        }
        state = .notReady(reason: error.description)
      case .readOnly(let error):
        if state == .ready { state = .notReady(reason: "\(id) is read-only: \(error)") }
      }
    }
    return state
  }
}
