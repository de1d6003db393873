import Bangumi
import BangumiGateway
import BangumiStore
import Capture
import Database
import HTTPServer
import Observability
import Projections
package import Runtime

/// Bangumi's API in a node, on tables that are computed from the topic `canal`. Disabled without an address.
package final class CatalogueNodeService: Service {
  private static let healthInterval = Duration.seconds(1)

  package let name = "catalogue"
  private let parts: CatalogueParts
  private let http: HTTPServer.Configuration
  private let projections: ProjectionService
  /// Nil if the events are in the log of another node, which also appends the messages for other topics.
  private let log: EventLogService?
  private let source: Source
  private let cacheBytesMaximum: Int
  private let isRequired: Bool
  private let group: EventLoopGroup
  private let metrics: MetricRegistry
  private let health: Health
  private let logger: Logger
  private let time: SystemTime
  private let running = LockedValue<Running?>(nil)

  /// The owner of the tables.
  enum Source: Sendable {
    case log
    /// The MySQL server whose changes the node captures.
    case mysql(BangumiServices)
    case debezium
  }

  private struct Running: Sendable {
    let server: HTTPService
    let search: EmbeddedSearchService
    let tasks: [Task<Void, Never>]
  }

  /// - Parameters:
  ///   - projections: must start before this service.
  ///   - log: nil if the events are in the log of another node.
  ///   - isRequired: false to run without the API if its address is in use.
  init(
    _ parts: CatalogueParts, _ http: HTTPServer.Configuration, projections: ProjectionService,
    log: EventLogService?, source: Source, cacheBytesMaximum: Int, isRequired: Bool, on group: EventLoopGroup,
    metrics: MetricRegistry, health: Health, logger: Logger,
    time: SystemTime
  ) {
    self.parts = parts
    self.http = http
    self.projections = projections
    self.log = log
    self.source = source
    self.cacheBytesMaximum = cacheBytesMaximum
    self.isRequired = isRequired
    self.group = group
    self.metrics = metrics
    self.health = health
    self.logger = logger
    self.time = time
  }

  /// Empty before the start, and when the API is disabled.
  package var addresses: [SocketAddress] { running.withLock { $0?.server.addresses ?? [] } }

  package func start() async throws {
    guard let domain = projections.catalogue else { return }
    let location: CatalogueStore.Location =
      switch source {
      case .log: .log(domain)
      case .mysql(let services):
        .captured(
          domain,
          from: services.catalogue(
            on: group, policy: try parts.policy, timeline: log?.log.map { TopicMessageSender($0) }))
      case .debezium: .captured(domain, from: nil)
      }
    let tables = ResponseCache(of: domain, bytesMaximum: cacheBytesMaximum, logger: logger, time: time)
    let (api, search) = try parts.api(
      on: CatalogueStore(location, time: time), cache: tables, group: group,
      metrics: metrics, logger: logger, time: time)
    let server = HTTPService(http, on: group, handler: api, metrics: metrics, logger: logger, time: time)
    do {
      try await server.start()
    } catch NetworkError.addressInUse(let address) where !isRequired {
      health.component(name).state = .degraded(reason: "running without the API: \(address) is in use")
      return logger.warning(
        "address in use, running without Bangumi's API",
        ["address": .describing(address), "setting": .string("bangumi.http.listen")])
    }
    let indexes = EmbeddedSearchService(search: search, loop: group.next())
    try await indexes.start()
    var tasks = [group.next().spawn { await tables.run() }]
    if case .log = source, let log = log?.log {
      let queue = try QueuedMessages(of: domain, in: log, logger: logger, time: time)
      tasks.append(group.next().spawn { await queue.run() })
    }
    running.withLock { [tasks] in $0 = Running(server: server, search: indexes, tasks: tasks) }
    await updateHealth(domain)
  }

  package func run() async throws {
    while true {
      try await time.sleep(for: Self.healthInterval)
      if running.withLock({ $0 != nil }), let domain = projections.catalogue { await updateHealth(domain) }
    }
  }

  /// Not ready until all tables of the API exist and have their rows.
  private func updateHealth(_ domain: DomainService<BangumiDomain>) async {
    let component = health.component(name)
    let missing = domain.domain.missingTables
    if !missing.isEmpty {
      var reason = "\(missing.count) tables are missing, such as \(missing[0])"
      if case .log = source, log != nil { reason += ": import them with `varve catalogue import`" }
      return component.state = .notReady(reason: reason)
    }
    // A table that is read again keeps its rows meanwhile.
    if component.state == .ready { return }
    do throws(QueryError) {
      let unread = try await domain.read { tables throws(DatabaseError) in
        try await BangumiDomain.unreadTables(reading: tables)
      }
      component.state = unread.first.map { .notReady(reason: "the rows of \($0) are being read") } ?? .ready
    } catch {
      component.state = .notReady(reason: "\(error)")
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    guard let running = running.withLock({ $0 }) else { return }
    await running.server.stop(deadline: deadline)
    await running.search.stop(deadline: deadline)
    for task in running.tasks { task.cancel() }
    for task in running.tasks { await task.value }
  }
}
