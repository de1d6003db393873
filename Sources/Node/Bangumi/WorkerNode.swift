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

  private let logs: LoggingPipeline
  private let health = Health()
  private let services: [any Service]

  package init(_ settings: WorkerSettings) throws {
    logs = try LoggingPipeline(
      sink: DescriptorSink.standardError(), format: settings.logging.format == .json ? .json : .logfmt,
      levels: settings.logging.level)
    try CrashReport.install(logs: logs)
    let (time, metrics, group) = (SystemTime(), MetricRegistry(), try EventLoopGroup(.server))
    _ = ProcessMetrics(registry: metrics)
    logs.register(in: metrics)
    health.register(in: metrics)

    let logger = logs.logger("worker")
    let client = KafkaClientSettings(
      brokers: settings.brokers, client: "varve/\(VarveVersion.text)/\(settings.worker.rawValue)",
      logger: logs.logger("kafka"))
    let input = KafkaGroupSource(client, group: settings.group, topics: settings.topics)
    let deadLetters = DeadLetterProducer(client, topic: "\(settings.group).dead-letters")
    let loop = group.next()
    let worker = BangumiWorkerService(settings.worker.rawValue, on: loop, health: health, time: time) {
      loop, health in
      switch settings.worker {
      case .canal:
        CanalWorker(
          try settings.services.canalServices(
            deadLetters: deadLetters, on: loop, group, metrics: metrics, time: time),
          reading: .debezium(input), metrics: metrics, health: health, logger: logger, time: time)
      case .timeline:
        TimelineWorker(
          .mysql(MySQLTimeline(settings.services.databaseClient(on: loop))), deadLetters: deadLetters,
          reading: .kafka(input), metrics: metrics, health: health, logger: logger, time: time)
      }
    }
    let admin = HTTPService.admin(
      HTTPServer.Configuration(
        name: "admin", address: try SocketAddress(resolving: .tcp(settings.http), key: "HTTP_HOST")),
      on: group, health: health, metrics: metrics, logger: logger, time: time)
    var services: [any Service] = [EventLoopService(group, metrics: metrics, logger: logger), worker, admin]
    if settings.worker == .timeline {
      let timeline = TimelineService(
        MySQLTimeline(settings.services.databaseClient(on: loop)), on: loop, time: time
      ).service
      let handler = GRPCRouter(
        [timeline] + (try GRPCReflection(of: [timeline]).services), GRPCRouter.Configuration(name: "grpc"),
        metrics: metrics, logger: logger)
      services.append(
        HTTPService(
          HTTPServer.Configuration(
            name: "grpc",
            address: try SocketAddress(
              resolving: .tcp(HostPort(host: settings.http.host, port: settings.grpcPort)), key: "HTTP_HOST")),
          on: group, handler: handler, metrics: metrics, logger: logger, time: time))
    }
    self.services = services
  }

  /// Runs the worker and exits the process.
  package func run() throws -> Never {
    var limits = Node.Limits()
    limits.stopWithin = Self.stopTimeout
    try Node(services: services, logs: logs, health: health, limits: limits).runAndExit()
  }
}
