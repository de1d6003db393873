import BangumiGateway
import BangumiWorkers
import CommandLine
import GRPC
import HTTPServer
import KafkaClient
import Observability
import Runtime

/// A worker of Bangumi as a process of its own, with metrics and health over HTTP.
package struct WorkerNode: Sendable {
  /// Supervisors kill the process after ten seconds.
  private static let stopTimeout = Duration.seconds(9)

  private let features: Features

  package init(_ settings: WorkerSettings) throws {
    let context = try NodeContext(logging: settings.logging)
    let admin = HTTPServer.Configuration(
      name: "admin", address: try SocketAddress(resolving: .tcp(settings.http), key: "HTTP_HOST"))
    var features: [any Feature] = [KafkaWorkerFeature(settings: settings), AdminFeature(admin)]
    if settings.worker == .timeline { features.append(try TimelineRPCFeature(settings)) }
    self.features = Features(features, in: context)
  }

  /// Runs the worker and exits the process.
  package func run() throws -> Never {
    try features.context.node(features.services, stopWithin: Self.stopTimeout).runAndExit()
  }
}

/// A worker that reads topics of a Kafka cluster.
private struct KafkaWorkerFeature: Feature {
  static let name = "worker"
  let settings: WorkerSettings

  func start(_ scope: FeatureScope) async throws {
    let client = KafkaClientSettings(
      brokers: settings.brokers, client: "varve/\(VarveVersion.text)/\(settings.worker.rawValue)",
      logger: scope.context.logger("kafka"))
    let input = KafkaGroupSource(client, group: settings.group, topics: settings.topics)
    let deadLetters = DeadLetterProducer(client, topic: "\(settings.group).dead-letters")
    let (loop, metrics, time) = (scope.loops.next(), scope.metrics, scope.time)
    let worker: any BangumiWorker =
      switch settings.worker {
      case .canal:
        CanalWorker(
          try settings.services.canalServices(
            deadLetters: deadLetters, on: loop, scope.loops, metrics: metrics, time: time),
          reading: .debezium(input), metrics: metrics, health: scope.health, logger: scope.logger, time: time)
      case .timeline:
        TimelineWorker(
          .mysql(MySQLTimeline(settings.services.databaseClient(on: loop))), deadLetters: deadLetters,
          reading: .kafka(input), metrics: metrics, health: scope.health, logger: scope.logger, time: time)
      }
    scope.run(worker, on: loop)
  }
}

/// The gRPC service of the worker `timeline`.
private struct TimelineRPCFeature: Feature {
  static let name = "grpc"
  static let loggingModule = "worker"
  private let services: BangumiServices
  private let http: HTTPServer.Configuration

  init(_ settings: WorkerSettings) throws {
    services = settings.services
    let address = HostPort(host: settings.http.host, port: settings.grpcPort)
    http = HTTPServer.Configuration(
      name: "grpc", address: try SocketAddress(resolving: .tcp(address), key: "HTTP_HOST"))
  }

  func start(_ scope: FeatureScope) async throws {
    let loop = scope.loops.next()
    let timeline = TimelineService(
      MySQLTimeline(services.databaseClient(on: loop)), on: loop, time: scope.time
    ).service
    let handler = GRPCRouter(
      [timeline] + (try GRPCReflection(of: [timeline]).services), GRPCRouter.Configuration(name: "grpc"),
      metrics: scope.metrics, logger: scope.logger)
    try scope.listen(http, share: 0.9, handler: handler)
  }
}
