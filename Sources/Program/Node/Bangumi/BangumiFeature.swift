import Bangumi
import BangumiGateway
import BangumiStore
import Capture
import CommandLine
import Core
import Database
import EventLog
package import Features
import HTTPClient
import HTTPServer
import NodeTables
import Observability
import Projections
import Runtime
import S3

/// The tables of Bangumi's API, which are computed from the topic `canal`.
struct BangumiTablesFeature: NodeFeature {
  static let name = "catalogue-tables"
  static var projections: [any Projection] { get throws { [try BangumiDomain()] } }

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    if let key = BangumiFeature.keyToEnable(in: configuration) { return key }
    return configuration.servesBangumiFromMySQL ? "canal.mysql.address" : nil
  }

  private let policy: BangumiPolicy
  private let hasOtherWriters: Bool
  private let proposals: Proposals<BangumiDomain>?

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    policy = try configuration.bangumi.policy()
    hasOtherWriters = configuration.capturesBangumi
    proposals = configuration.servesBangumiOnFollowers ? Proposals(of: "catalogue", context) : nil
  }

  func start(_ scope: FeatureScope) async throws -> DomainService<BangumiDomain> {
    let domain = try await scope.open(try BangumiDomain(policy), hasOtherWriters: hasOtherWriters)
    try await proposals?.connect(domain, scope)
    return domain
  }
}

/// Bangumi's API.
package struct BangumiFeature: NodeFeature {
  package static let name = "catalogue"
  package static let listener: ListenerStatus? = ListenerStatus("bangumi", path: "/docs")

  package static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.bangumi.http.addresses.isEmpty ? "bangumi.http.listen" : nil
  }

  private let configuration: BangumiConfiguration
  private let database: BangumiDatabase?
  private let hasTables: Bool
  private let isCaptured: Bool
  private let isServedOnFollowers: Bool
  private let policy: BangumiPolicy
  private let codes: CodeTables
  private let redis: RedisServer?
  private let http: HTTPServer.Configuration

  package init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    configuration = node.bangumi
    database = try node.bangumiDatabase()
    hasTables = !node.servesBangumiFromMySQL
    isCaptured = node.capturesBangumi
    isServedOnFollowers = node.servesBangumiOnFollowers
    policy = try configuration.policy()
    redis = try configuration.redisServer()
    http = try context.server(
      of: .bangumi, in: node, name: "catalogue", reportsHealth: true,
      relayedAs: Self.listener)
    codes = try configuration.codeTables() ?? CodeTables()
    if configuration.codes == nil {
      context.logger(Self.name).warning(
        "platforms, relations and staff positions are shown as numbers", ["setting": .string("bangumi.codes")]
      )
    }
  }

  package func start(_ scope: FeatureScope) async throws {
    if !isServedOnFollowers { try await scope.waitUntilLeading() }
    let logger = scope.logger
    let time = scope.time
    if !hasTables, let database {
      let log = scope.features.configuration == nil ? nil : try await scope.need(LogFeature.self)
      let server = try await open(database, log: log, scope)
      try await serve(BangumiStorage(.mysql(server), time: time), cache: nil, scope)
      return
    }
    let domain = try await scope.need(BangumiTablesFeature.self)
    let log = try await scope.need(LogFeature.self)
    var location = BangumiStorage.Location.log(domain)
    if let database {
      location = .captured(domain, from: try await open(database, log: log, scope))
    } else if isCaptured {
      location = .captured(domain, from: nil)
    } else {
      let health = scope.context.health.component("catalogue-messages")
      health.state = .ready
      let queue = try QueuedMessages(of: domain, in: log, health: health, logger: logger, time: time)
      try await scope.whenLeading { scope.spawn(on: scope.loops.next()) { await queue.run() } }
    }
    let cache = ResponseCache(
      of: domain, bytesMaximum: BangumiConfiguration.cacheBytesMaximum, isInCluster: isServedOnFollowers,
      logger: logger, time: time)
    scope.spawn(on: scope.loops.next()) { await cache.run() }
    try await serve(BangumiStorage(location, time: time), cache: cache, scope)
    let canImport = !isCaptured
    scope.health.state = await health(of: domain, canImport: canImport, wasReady: false)
    scope.reportHealth {
      await health(of: domain, canImport: canImport, wasReady: scope.health.state == .ready)
    }
  }

  /// - Parameter log: gets the messages for the timeline, unless a Kafka cluster does.
  private func open(_ database: BangumiDatabase, log: EventLog?, _ scope: FeatureScope) async throws
    -> MySQLDatabase
  {
    var timeline: (any MessageSender)? = log.map { TopicMessageSender($0) }
    if configuration.kafka.isEnabled {
      let producer = try TimelineProducer(
        configuration.kafka.cluster.client(name: "server", logger: scope.context.logger("kafka")),
        topic: configuration.kafka.timelineTopic, name: "bangumi-server-\(UUID.random())")
      scope.onStop { _ in await producer.close() }
      try await producer.start()
      timeline = producer
    }
    return MySQLDatabase(
      database.pool(of: configuration.mysqlConnections, on: scope.loops), policy: policy, timeline: timeline)
  }

  private func searchEngine(
    for store: BangumiStorage, _ cache: ResponseCache?, _ scope: FeatureScope
  ) throws -> any SearchEngine {
    let server = try configuration.meilisearch(
      client: { try HTTPClient.forObjects(name: "search", on: scope.loops, metrics: scope.metrics) },
      time: scope.time)
    if let server { return server }
    let search = try EmbeddedSearch(store, cache: cache, logger: scope.logger, time: scope.time)
    let loop = scope.context.backgroundLoop
    scope.spawn(on: loop) { await search.run(on: loop) }
    return search
  }

  /// Opens the port.
  private func serve(_ store: BangumiStorage, cache: ResponseCache?, _ scope: FeatureScope) async throws {
    let time = scope.time
    var limits = RateLimiter.Limits()
    limits.requestsMaximum = configuration.requests.maximum
    limits.windowSeconds = Int(configuration.requests.window.components.seconds)
    limits.refusalSeconds = Int(configuration.requests.refusal.components.seconds)
    let api = BangumiAPI(
      BangumiAPI.Backend(
        store: store, cache: cache, search: try searchEngine(for: store, cache, scope), codes: codes,
        time: time),
      limiter: RateLimiter(limits, on: scope.loops, time: time, client: redis.map { redis in redis.client }),
      version: VarveVersion.text, metrics: scope.metrics)
    try await scope.listen(http, as: Self.listener, share: 0.9, handler: api)
  }

  /// Not ready until all tables of the API exist and have their rows.
  private func health(of domain: DomainService<BangumiDomain>, canImport: Bool, wasReady: Bool) async
    -> HealthState
  {
    let missing = domain.domain.missingTables
    if !missing.isEmpty {
      var reason = "\(missing.count.counted("table is", "tables are")) missing, such as \(missing[0])"
      if canImport { reason += ": import them with `varve bangumi import`" }
      return .notReady(reason: reason)
    }
    // A table that is read again keeps its rows meanwhile.
    if wasReady { return .ready }
    do {
      let (unread, failed, followsSource) = try await domain.read { tables throws(DatabaseError) in
        (
          try await BangumiDomain.unreadTables(reading: tables),
          try await BangumiDomain.failedTables(reading: tables),
          try await CapturedTables(reading: tables).followsSource
        )
      }
      if !isCaptured, let table = failed.first {
        return .notReady(
          reason:
            "\(table) lacks rows, because its capture has failed: capture it again before the API moves to the log"
        )
      }
      if !isCaptured && followsSource { return .notReady(reason: CapturedTables.takeOverAdvice) }
      return unread.first.map { .notReady(reason: "the rows of \($0) are being read") } ?? .ready
    } catch {
      return .notReady(reason: "\(error)")
    }
  }
}

extension NodeConfiguration {
  /// True if the API has no tables of its own, and reads Bangumi's MySQL server.
  fileprivate var servesBangumiFromMySQL: Bool { bangumi.mysql.address != nil && !capturesBangumi }

  /// With a MySQL server the API stays on the leader, because a node knows only its own users' recent changes there, and appends
  /// their messages to its log.
  fileprivate var servesBangumiOnFollowers: Bool {
    isInCluster && bangumi.mysql.address == nil && !capturesBangumi
  }
}
