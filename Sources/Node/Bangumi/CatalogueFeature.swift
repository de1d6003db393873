import Bangumi
import BangumiGateway
import BangumiStore
import Capture
import Database
import HTTPServer
import Log
import Observability
import Projections
import Runtime

/// The tables of Bangumi's API, which are computed from the topic `canal`.
struct CatalogueTablesFeature: NodeFeature {
  static let name = "catalogue-tables"
  static let loggingModule = "catalogue"
  static var projections: [any Projection] { get throws { [try BangumiDomain()] } }

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.bangumi.http.addresses.isEmpty ? "bangumi.http.listen" : nil
  }

  private let policy: BangumiPolicy
  private let isShared: Bool

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    policy = try configuration.bangumi.catalogue.policy
    isShared = configuration.mayHaveFollowers || configuration.canal.isEnabled
  }

  func start(_ scope: FeatureScope) async throws -> DomainService<BangumiDomain> {
    try await scope.open(try BangumiDomain(policy), isShared: isShared)
  }
}

/// Bangumi's API.
struct CatalogueFeature: NodeFeature {
  static let name = "catalogue"
  static let listener: ListenerStatus? = ListenerStatus("bangumi", path: "/docs")

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    CatalogueTablesFeature.keyToEnable(in: configuration)
  }

  /// The owner of the tables.
  enum Source: Sendable {
    case log
    /// The MySQL server whose changes the node captures.
    case mysql(BangumiServices)
    case debezium
  }

  private let configuration: BangumiConfiguration
  private let parts: CatalogueParts
  private let source: Source
  private let http: HTTPServer.Configuration

  init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    configuration = node.bangumi
    parts = try configuration.catalogue
    source = try configuration.source(node.canal)
    http = try context.server(configuration.http, key: "bangumi.http", name: "catalogue", reportsHealth: true)
  }

  func start(_ scope: FeatureScope) async throws {
    let domain = try await scope.need(CatalogueTablesFeature.self)
    // Nil if the events are in the log of another node, which also appends the messages for other topics.
    let log = try await scope.need(ProjectionsFeature.self).engine.log.segments
    let (logger, time) = (scope.logger, scope.time)
    let location: CatalogueStore.Location =
      switch source {
      case .log: .log(domain)
      case .mysql(let services):
        .captured(
          domain,
          from: services.catalogue(
            on: scope.loops, policy: try parts.policy, timeline: log.map { TopicMessageSender($0) }))
      case .debezium: .captured(domain, from: nil)
      }
    let cache = ResponseCache(
      of: domain, bytesMaximum: configuration.cacheBytesMaximum, logger: logger, time: time)
    let (api, search) = try parts.api(
      on: CatalogueStore(location, time: time), cache: cache, group: scope.loops,
      metrics: scope.metrics, logger: logger, time: time)
    scope.spawn { await cache.run() }
    if case .log = source, let log {
      let queue = try QueuedMessages(of: domain, in: log, logger: logger, time: time)
      scope.spawn { await queue.run() }
    }
    try await scope.start(EmbeddedSearchService(search: search, loop: scope.loops.next()))
    do {
      try scope.listen(http, as: Self.listener, share: 0.9, handler: api)
    } catch NetworkError.addressInUse(let address) where !configuration.isRequired {
      await scope.stop(deadline: time.monotonic)
      scope.health.state = .degraded(reason: "running without the API: \(address) is in use")
      return logger.warning(
        "address in use, running without Bangumi's API",
        ["address": .describing(address), "setting": .string("bangumi.http.listen")])
    }
    scope.health.state = await health(of: domain, canImport: log != nil, wasReady: false)
    scope.reportHealth {
      await health(of: domain, canImport: log != nil, wasReady: scope.health.state == .ready)
    }
  }

  /// Not ready until all tables of the API exist and have their rows.
  private func health(of domain: DomainService<BangumiDomain>, canImport: Bool, wasReady: Bool) async
    -> HealthState
  {
    let missing = domain.domain.missingTables
    if !missing.isEmpty {
      var reason = "\(missing.count) tables are missing, such as \(missing[0])"
      if case .log = source, canImport { reason += ": import them with `varve catalogue import`" }
      return .notReady(reason: reason)
    }
    // A table that is read again keeps its rows meanwhile.
    if wasReady { return .ready }
    do {
      let unread = try await domain.read { tables throws(DatabaseError) in
        try await BangumiDomain.unreadTables(reading: tables)
      }
      return unread.first.map { .notReady(reason: "the rows of \($0) are being read") } ?? .ready
    } catch {
      return .notReady(reason: "\(error)")
    }
  }
}
