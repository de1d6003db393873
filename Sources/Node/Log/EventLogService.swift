import CommandLine
import Disk
package import Log
package import Observability
package import Runtime

/// The service that owns the node's event log. It applies the topics of the configuration at start, scrubs the log,
/// and reports the health of the partitions.
package final class EventLogService: Service {
  private static let healthInterval = Duration.seconds(1)

  package let name = "log"
  private let configuration: EventLog.Configuration
  private let topics: [TopicName: TopicChange]
  private let reserved: ReservedNames
  private let scrub: LogScrubConfiguration
  private let pool: BlockingPool
  private let logger: Logger
  private let metrics: MetricRegistry
  private let health: HealthComponent
  private let time: any TimeSource
  private let opened = LockedValue<EventLog?>(nil)

  package init(
    _ configuration: EventLog.Configuration, topics: [TopicName: TopicChange], reserved: ReservedNames,
    scrub: LogScrubConfiguration, pool: BlockingPool,
    logger: Logger, metrics: MetricRegistry, health: HealthComponent, time: any TimeSource
  ) {
    self.configuration = configuration
    self.topics = topics
    self.reserved = reserved
    self.scrub = scrub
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
    updateHealth(log)
    logger.info(
      "event log opened", ["path": .string(configuration.path.string), "topics": .int(log.topics.count)])
  }

  package func run() async throws {
    guard let log else { return }
    await withDiscardingTaskGroup { group in
      if scrub.rate > 0 {
        group.addTask { [scrub] in
          await LogScrubber.run(log, bytesPerSecond: scrub.rate, interval: scrub.interval)
        }
      }
      while !Task.isCancelled {
        updateHealth(log)
        do {
          try await time.sleep(for: Self.healthInterval)
        } catch {
          return
        }
      }
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    guard let log else { return }
    do throws(LogError) {
      try await log.close(by: deadline)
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
    let states = log.partitions.map { Self.health(of: $0) }.filter { $0 != .ready }
    var state = states.max() ?? .ready
    if case .degraded(let reason) = state, states.count > 1 {
      state = .degraded(reason: "\(reason); \(states.count) partitions are damaged in all")
    }
    if health.state != state { health.state = state }
  }

  /// A lack of space or descriptors resolves itself, while any other failed write requires a restart. A restart does
  /// not repair damage, and the node goes on serving unless the damaged partition is one that it writes itself.
  private static func health(of partition: Partition) -> HealthState {
    let topic = partition.id.topic
    switch partition.status {
    case .open: return partition.damage.map { .degraded(reason: $0.description) } ?? .ready
    case .stopped(let error) where partition.openingFailure == nil:
      if case .stopped(_, let cause) = error, cause.isOutOfResources {
        return .notReady(reason: error.description)
      }
      return .failed(reason: error.description)
    case .stopped(let error), .readOnly(let error):
      let isNeeded =
        topic.isInternal || TopicBootstrap.topics.contains(topic.text) || partition.damage == nil
      return isNeeded ? .notReady(reason: error.description) : .degraded(reason: error.description)
    }
  }
}
