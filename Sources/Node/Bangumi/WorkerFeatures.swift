import Bangumi
import BangumiWorkers
import Capture
import Log
import Observability
import Projections
import Runtime

/// The worker that keeps the search engine, sessions, notifications and images in step with the topic `canal`.
struct CanalWorkerFeature: NodeFeature {
  static let name = "bangumi-canal"
  static let loggingModule = "bangumi"

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.bangumi.hasCanalWorker ? nil : "bangumi.canal"
  }

  private let services: BangumiServices

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    guard let services = try configuration.bangumi.services(configuration.canal.mysql) else {
      preconditionFailure("the configuration requires a MySQL server for this worker")
    }
    self.services = services
  }

  func start(_ scope: FeatureScope) async throws {
    let log = try await scope.need(LogFeature.self)
    let readModel = try await scope.follow(try CaptureProjection())
    let input = CapturedChangeSource(
      readModel, of: readModel.projection, in: log, consumer: try ConsumerName("bangumi:canal"), for: .effects
    )
    let loop = scope.loops.next()
    let worker = CanalWorker(
      try services.canalServices(
        deadLetters: DeadLetterTopic(log, try TopicName(BangumiConfiguration.canalDeadLetterTopic)), on: loop,
        scope.loops,
        metrics: scope.metrics, time: scope.time),
      reading: .captured(input), metrics: scope.metrics, health: scope.health, logger: scope.logger,
      time: scope.time)
    scope.run(worker, on: loop)
  }
}

/// The worker that makes entries of the timeline from the actions in the topic `timeline`.
struct TimelineWorkerFeature: NodeFeature {
  static let name = "bangumi-timeline"
  static let loggingModule = "bangumi"
  static var projections: [any Projection] { get throws { [try TimelineDomain()] } }

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.bangumi.hasTimelineWorker ? nil : "bangumi.timeline"
  }

  /// Nil if the entries are on the log.
  private let mysql: BangumiServices?

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    mysql = try configuration.bangumi.timelineDatabase(configuration.canal)
  }

  func start(_ scope: FeatureScope) async throws {
    let log = try await scope.need(LogFeature.self)
    let topic = try TopicName(BangumiConfiguration.timelineTopic)
    // Producers may expect the topic as soon as the node is ready.
    _ = try await log.topic(topic, creating: TopicSettings())
    // Both stores have the same consumer, so that after a move one continues where the other has stopped.
    let input = TopicSource(
      log, topic: topic, consumer: try ConsumerName("bangumi:timeline"), time: scope.time)
    let loop = scope.loops.next()
    let store: TimelineWorker.Store
    if let mysql {
      store = .mysql(MySQLTimeline(mysql.databaseClient(on: loop)))
    } else {
      store = .log(try await scope.open(try TimelineDomain()))
    }
    let worker = TimelineWorker(
      store,
      deadLetters: DeadLetterTopic(log, try TopicName(BangumiConfiguration.timelineDeadLetterTopic)),
      reading: .log(input),
      metrics: scope.metrics, health: scope.health, logger: scope.logger, time: scope.time)
    scope.run(worker, on: loop)
  }
}

extension FeatureScope {
  /// The time for the messages in hand, within the 10 seconds that supervisors allow. Later ones are processed after the next start.
  private static let finishTimeout = Duration.seconds(7)

  /// Runs a worker on the loop of its clients. At the stop it finishes the messages in hand.
  func run(_ worker: some BangumiWorker, on loop: EventLoop) {
    let task = loop.spawn { await worker.run() }
    onStop { [time] deadline in
      worker.stop()
      let limit = min(deadline, time.monotonic.advanced(by: Self.finishTimeout))
      let limiter = loop.spawn {
        do { try await time.sleep(until: limit) } catch { return }
        task.cancel()
      }
      await task.value
      limiter.cancel()
    }
  }
}
