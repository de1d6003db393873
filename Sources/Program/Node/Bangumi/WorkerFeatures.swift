import Bangumi
import BangumiGateway
package import BangumiWorkers
import Capture
import CommandLine
import EventLog
package import Features
import GRPC
import HTTPClient
import HTTPServer
import KafkaClient
package import Projections
package import Runtime
import S3

/// The worker that keeps the search engine, sessions, notifications and images in step with the topic `canal`.
package struct CanalWorkerFeature: NodeFeature {
  package static let name = "bangumi-canal"

  package static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.bangumi.hasCanalWorker ? nil : "bangumi.canal"
  }

  private let configuration: BangumiConfiguration
  private let database: BangumiDatabase
  private let redis: RedisServer

  package init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    configuration = node.bangumi
    database = try node.workerDatabase()
    redis = try configuration.redisServer() ?? RedisServer()
    guard configuration.kafka.isEnabled ? !configuration.kafka.topics.isEmpty : node.capturesBangumi else {
      throw CommandFailure(
        .configuration, "the worker canal has no changes of Bangumi's database to read",
        hint: "capture it with canal.mysql, or name Debezium's topics in bangumi.kafka.topics")
    }
  }

  package func start(_ scope: FeatureScope) async throws -> (worker: CanalWorker, loop: EventLoop) {
    try await scope.waitUntilLeading()
    let input: CanalWorker.Source
    let deadLetters: any DeadLetterStore
    if let kafka = configuration.kafka.source(configuration.kafka.topics, "canal", group: "go-canal", scope) {
      input = .debezium(kafka.messages)
      deadLetters = kafka.deadLetters
    } else {
      let log = try await scope.need(LogFeature.self)
      let readModel = try await scope.follow(try CaptureProjection())
      input = .captured(
        CapturedChangeSource(
          readModel, of: readModel.projection, in: log, consumer: try ConsumerName("bangumi:canal"),
          for: .effects))
      deadLetters = DeadLetterTopic(log, try TopicName(BangumiConfiguration.canalDeadLetterTopic))
    }
    let loop = scope.loops.next()
    let client = try HTTPClient.forObjects(name: "bangumi", on: scope.loops, metrics: scope.metrics)
    var services = CanalWorker.Services(
      database: database.client(on: loop), redis: redis.client(on: loop),
      search: configuration.meilisearch(client: { client }, time: scope.time),
      images: try configuration.images.open(with: client, in: scope.context), deadLetters: deadLetters)
    services.rebuildsSearch = configuration.rebuildsSearch
    let worker = CanalWorker(
      services, reading: input, metrics: scope.metrics, health: scope.health, logger: scope.logger,
      time: scope.time, isPaused: try Worker.canal.pauseCheck(in: scope))
    scope.run(worker, on: loop)
    return (worker, loop)
  }
}

/// The worker that makes entries of the timeline from the actions in the topic `timeline`.
package struct TimelineWorkerFeature: NodeFeature {
  package static let name = "bangumi-timeline"
  package static var projections: [any Projection] { get throws { [try TimelineDomain()] } }

  package static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.bangumi.hasTimelineWorker ? nil : "bangumi.timeline"
  }

  private let kafka: BangumiKafkaConfiguration
  /// Nil if the entries are on the log.
  private let database: BangumiDatabase?

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    kafka = configuration.bangumi.kafka
    database = kafka.isEnabled ? try configuration.workerDatabase() : try configuration.bangumiDatabase()
  }

  package func start(_ scope: FeatureScope) async throws {
    // A follower keeps the tables too.
    if database == nil && !scope.mayLead { _ = try await scope.open(try TimelineDomain()) }
    try await scope.waitUntilLeading()
    let input: TimelineWorker.Source
    let deadLetters: any DeadLetterStore
    if let kafka = kafka.source([kafka.timelineTopic], "timeline", group: "go-timeline-worker", scope) {
      input = .kafka(kafka.messages)
      deadLetters = kafka.deadLetters
    } else {
      let log = try await scope.need(LogFeature.self)
      let topic = try TopicName(BangumiConfiguration.timelineTopic)
      // Producers may expect the topic as soon as the node is ready.
      _ = try await log.topic(topic, creating: TopicSettings())
      // Both stores have the same consumer, so that after a move one continues where the other has stopped.
      input = .log(
        TopicSource(log, topic: topic, consumer: try ConsumerName("bangumi:timeline"), time: scope.time))
      deadLetters = DeadLetterTopic(log, try TopicName(BangumiConfiguration.timelineDeadLetterTopic))
    }
    let loop = scope.loops.next()
    let store: TimelineWorker.Store
    if let database {
      store = .mysql(MySQLTimeline(database.client(on: loop)))
    } else {
      store = .log(try await scope.open(try TimelineDomain()))
    }
    let worker = TimelineWorker(
      store, deadLetters: deadLetters, reading: input,
      metrics: scope.metrics, health: scope.health, logger: scope.logger, time: scope.time,
      isPaused: try Worker.timeline.pauseCheck(in: scope))
    scope.run(worker, on: loop)
  }
}

/// The gRPC service of the worker `timeline`. It takes the gRPC port of a process that has no log to serve there.
package struct TimelineRPCFeature: Feature {
  package static let name = "grpc"
  package static let loggingModule = "bangumi"

  private let database: BangumiDatabase
  private let http: HTTPServer.Configuration

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    database = try configuration.workerDatabase()
    http = try context.server(of: .grpc, in: configuration)
  }

  package func start(_ scope: FeatureScope) async throws {
    let loop = scope.loops.next()
    let timeline = TimelineService(MySQLTimeline(database.client(on: loop)), on: loop, time: scope.time)
      .service
    let handler = GRPCRouter(
      [timeline] + (try GRPCReflection(of: [timeline]).services), GRPCRouter.Configuration(name: "grpc"),
      metrics: scope.metrics, logger: scope.logger)
    try await scope.listen(http, share: 0.9, handler: handler)
  }
}

extension NodeConfiguration {
  fileprivate func workerDatabase() throws -> BangumiDatabase {
    guard let database = try bangumiDatabase() else {
      throw CommandFailure(
        .configuration, "this worker needs the MySQL server with Bangumi's database",
        hint: "capture that database with canal.mysql, or set bangumi.mysql.address")
    }
    return database
  }
}

extension BangumiKafkaConfiguration {
  /// The messages of a worker in the cluster, and the topic for those that it cannot process; nil without a cluster.
  ///
  /// - Parameter standard: the consumer group, unless another is configured.
  fileprivate func source(_ topics: [String], _ worker: String, group standard: String, _ scope: FeatureScope)
    -> (messages: KafkaGroupSource, deadLetters: DeadLetterProducer)?
  {
    guard isEnabled else { return nil }
    let client = cluster.client(name: worker, logger: scope.context.logger("kafka"))
    let group = group ?? standard
    return (
      KafkaGroupSource(client, group: group, topics: topics),
      DeadLetterProducer(client, topic: "\(group).dead-letters")
    )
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
