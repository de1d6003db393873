import Bangumi
import BangumiGateway
import BangumiStore
import CommandLine
import Core
package import Disk
import HTTP
import HTTPClient
import HTTPServer
import KafkaClient
import MySQL
import Observability
import Redis
import Runtime
import S3

/// Bangumi's API server as a process of its own. Its settings have the names of the server that it replaces.
package struct CatalogueNode: Sendable {
  /// The time for open requests at shutdown.
  private static let drainTimeout = Duration.seconds(10)

  private let context: NodeContext
  private let services: [any Service]

  package init(
    environment: [String: String], file: FilePath?, files: any FileSystem
  ) throws {
    let source = try SettingSource(environment, file, files)
    let (bangumi, address, logging) = (
      try BangumiServices(source), try source.httpAddress, try source.logging
    )
    context = try NodeContext(logging: logging)
    let (logs, time, metrics, group) = (context.logs, context.time, context.metrics, context.loops)
    let timeline = try Self.timeline(source, logger: logs.logger("kafka"))
    let parts = CatalogueParts(
      searchURL: bangumi.searchURL, searchKey: bangumi.searchKey, redis: bangumi.redis,
      limits: try Self.limits(source), disabledWords: source.text(key: "disable-words"))
    let database = bangumi.catalogue(
      on: group,
      connectionsMaximum: source.text("MYSQL_MAX_CONNECTION", key: "mysql.max-conn").flatMap { Int($0) } ?? 4,
      policy: try parts.policy, timeline: timeline)
    let (api, search) = try parts.api(
      on: CatalogueStore(.mysql(database), time: time), cache: nil, group: group, metrics: metrics,
      logger: logs.logger("search"),
      time: time)
    var listener = HTTPServer.Configuration(
      name: "catalogue", address: try SocketAddress(resolving: .tcp(address), key: "HTTP_HOST"))
    listener.health = context.health
    listener.proxies = try Self.proxies(source).trust
    // All connections may come from one proxy.
    if listener.proxies != nil {
      listener.connections.connectionsPerAddressMaximum = listener.connections.connectionsMaximum
    }
    var services: [any Service] = [
      TimelineProducerService(producer: timeline),
      EmbeddedSearchService(search: search, loop: group.next()),
      HTTPService(
        listener, on: group, handler: api, metrics: metrics, logger: logs.logger("catalogue"), time: time),
    ]
    if let address = try source.address("ADMIN_ADDR") {
      let admin = HTTPServer.Configuration(
        name: "admin", address: try SocketAddress(resolving: .tcp(address), key: "ADMIN_ADDR"))
      services += Features([AdminFeature(admin)], in: context).services
    }
    self.services = services
  }

  private static func proxies(_ source: SettingSource) throws(CommandFailure) -> ProxyConfiguration {
    var proxies = ProxyConfiguration()
    let list = source.text("RUST_TRUSTED_PROXIES") ?? ""
    for text in list.split(whereSeparator: { $0 == "," || $0 == " " }) {
      guard let network = NetworkPrefix(around: text) else {
        throw CommandFailure(
          .configuration, "\(text) in RUST_TRUSTED_PROXIES is not an address or a network",
          hint: "for example RUST_TRUSTED_PROXIES=127.0.0.1,10.0.0.0/8")
      }
      proxies.trusted.append(network)
    }
    let name = source.text("TRUSTED_PROXIES_FIELD") ?? ProxyConfiguration.Field.xForwarded.rawValue
    guard let field = ProxyConfiguration.Field(rawValue: name) else {
      let names = ProxyConfiguration.Field.allCases.map(\.rawValue).joined(separator: ", ")
      throw CommandFailure(.configuration, "TRUSTED_PROXIES_FIELD=\(name) is not one of \(names)")
    }
    proxies.field = field
    return proxies
  }

  private static func timeline(_ source: SettingSource, logger: Logger) throws -> TimelineProducer? {
    guard let brokers = source.text("RUST_KAFKA_BROKERS", "KAFKA_BROKER", key: "kafka.broker") else {
      return nil
    }
    var random = SystemRandomNumberGenerator()
    let settings = KafkaClientSettings(
      brokers: brokers, client: "varve/\(VarveVersion.text)/server", logger: logger)
    return try TimelineProducer(
      settings, topic: BangumiConfiguration.timelineTopic, name: "bangumi-server-\(UUID(version4: &random))")
  }

  private static func limits(_ source: SettingSource) throws(CommandFailure) -> RateLimiter.Limits {
    var limits = RateLimiter.Limits()
    if let text = source.text("RATE_LIMIT_COUNT", key: "rate-limit.count") {
      guard let count = Int(text), count > 0 else {
        throw CommandFailure(.configuration, "RATE_LIMIT_COUNT=\(text) is no number of requests")
      }
      limits.requestsMaximum = count
    }
    limits.windowSeconds =
      try seconds(source, "RATE_LIMIT_WINDOW", "rate-limit.window") ?? limits.windowSeconds
    limits.refusalSeconds =
      try seconds(source, "RATE_LIMIT_LONG_TIME", "rate-limit.long-time") ?? limits.refusalSeconds
    return limits
  }

  /// A duration such as `10m`.
  private static func seconds(
    _ source: SettingSource, _ variable: String, _ key: String
  ) throws(CommandFailure) -> Int? {
    guard let text = source.text(variable, key: key) else { return nil }
    let seconds = EpisodeDuration.seconds(text)
    guard seconds > 0 else {
      throw CommandFailure(.configuration, "\(variable)=\(text) is no duration", hint: "for example 10m")
    }
    return Int(seconds)
  }

  /// Runs the server and exits the process.
  package func run() throws -> Never {
    try context.node(services, stopWithin: Self.drainTimeout).runAndExit()
  }
}

/// Connects the producer of the timeline's messages before the first request.
private struct TimelineProducerService: Service {
  let name = "timeline"
  let producer: TimelineProducer?

  func start() async throws { try await producer?.start() }
  func stop(deadline: MonotonicInstant) async { await producer?.close() }
}
