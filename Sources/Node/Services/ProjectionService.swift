package import Canal
import CatalogueGateway
package import Cluster
package import Files
import GRPC
package import KafkaLog
import Log
import LogClient
package import Namespace
package import Observability
package import Projections
package import Runtime
package import Sync

/// The location of the events of a node's domains.
package enum EventLocation: Sendable {
  case ownLog
  /// The log of another node, which is followed.
  case node(NodeAddress)
  /// A Kafka cluster, which replaces the log in the data directory.
  case kafka(KafkaLog.Configuration, data: FilePath)
}

/// The read model of the topic `canal`.
package typealias CapturedTablesService = (
  projection: CanalProjection, readModel: ReplicaService<CanalProjection>
)

/// The service that runs the projection engine with the node's domains, and reports its health. It starts after the
/// event log and stops before it.
package final class ProjectionService: Service {
  private static let healthInterval = Duration.seconds(1)

  package let name = "projections"
  private let storage: ReadModelStorage
  private let log: EventLogService
  private let events: EventLocation
  private let syncPolicy: SyncPolicy?
  private let hasGateways: Bool
  private let hasCanal: Bool
  private let hasCatalogue: Bool
  private let hasFiles: Bool
  private let pool: BlockingPool
  private let logger: Logger
  private let metrics: MetricRegistry
  private let health: HealthComponent
  private let time: any TimeSource
  private let opened = LockedValue<Opened?>(nil)
  /// Prevents `stop` from closing the engine during a health check.
  private let mutex = AsyncMutex()

  private struct Opened: Sendable {
    let readModels: any ReadModels
    /// Runs the connections to the catalogue of read models.
    let loop: EventLoop
    let engine: ProjectionEngine
    /// nil when another node is followed, which accepts the commands.
    let cluster: DomainService<ClusterDomain>?
    /// nil when there is no sync server.
    let sync: DomainService<SyncDomain>?
    /// nil unless changes of a MySQL server are captured.
    var canal: CapturedTablesService?
    /// nil unless Bangumi's API is served.
    let catalogue: DomainService<TableDomain>?
    /// nil without a file system.
    var files: DomainService<NamespaceDomain>?
    let following: LeaderNode?
    /// The log, if it is in a Kafka cluster.
    let kafka: KafkaLog?
  }

  /// - Parameters:
  ///   - log: must be open when this service starts.
  ///   - events: the location of the domains' events.
  ///   - syncPolicy: nil when there is no sync server.
  ///   - hasCanal: true if changes of a MySQL server are captured.
  ///   - hasCatalogue: true if Bangumi's API is served.
  ///   - hasFiles: true if there is a file system.
  ///   - hasGateways: true if other nodes may serve the same spaces and append to this node's log.
  package init(
    _ storage: ReadModelStorage, log: EventLogService, events: EventLocation,
    syncPolicy: SyncPolicy?, hasGateways: Bool, hasCanal: Bool, hasCatalogue: Bool, hasFiles: Bool,
    pool: BlockingPool, logger: Logger,
    metrics: MetricRegistry,
    health: HealthComponent, time: any TimeSource
  ) {
    self.storage = storage
    self.log = log
    self.events = events
    self.syncPolicy = syncPolicy
    self.hasGateways = hasGateways
    self.hasCanal = hasCanal
    self.hasCatalogue = hasCatalogue
    self.hasFiles = hasFiles
    self.pool = pool
    self.logger = logger
    self.metrics = metrics
    self.health = health
    self.time = time
  }

  /// nil before it is open, and when another node is followed.
  package var cluster: DomainService<ClusterDomain>? { opened.withLock { $0?.cluster ?? nil } }

  /// The spaces of the sync server; nil before they are open.
  package var sync: DomainService<SyncDomain>? { opened.withLock { $0?.sync ?? nil } }

  /// The captured tables; nil before they are open.
  package var canal: CapturedTablesService? { opened.withLock { $0?.canal ?? nil } }

  /// The tables of Bangumi's API; nil before they are open.
  package var catalogue: DomainService<TableDomain>? { opened.withLock { $0?.catalogue ?? nil } }

  /// The names of the file system; nil before they are open.
  package var files: DomainService<NamespaceDomain>? { opened.withLock { $0?.files ?? nil } }

  // MARK: Service

  package func start() async throws {
    guard let log = log.log else { preconditionFailure("the event log must start first") }
    let loop = try EventLoop.start(name: "read-models", pool: pool, time: time)
    do {
      let readModels = try await storage.open(.full, on: loop)
      do {
        let opened =
          switch events {
          case .ownLog: try await open(readModels, on: loop, of: log)
          case .node(let node): try await open(readModels, on: loop, of: log, following: node)
          case .kafka(let cluster, let data):
            try await open(readModels, on: loop, of: log, in: cluster, data: data)
          }
        self.opened.withLock { $0 = opened }
        await updateHealth(opened)
        logger.info("projections open", ["location": .string(readModels.location)])
      } catch {
        try await readModels.close()
        throw error
      }
    } catch {
      await loop.shutdown()
      throw error
    }
  }

  /// Opens the domains in the node's own log.
  private func open(
    _ readModels: any ReadModels, on loop: EventLoop, of log: EventLog
  ) async throws -> Opened {
    let domain = try ClusterDomain()
    try await TopicBootstrap.ensure(domain, in: log)
    let engine = engine(ProjectionEngine.Configuration(readModels: readModels), log)
    return try await closing(engine) {
      let cluster = try await engine.open(domain)
      var sync: DomainService<SyncDomain>?
      if let syncPolicy {
        let spaces = try SyncDomain(syncPolicy)
        try await TopicBootstrap.ensure(spaces, in: log)
        sync = try await engine.open(spaces, isShared: hasGateways)
      }
      var canal: CapturedTablesService?
      if hasCanal {
        let tables = try CanalProjection()
        try await TopicBootstrap.ensure(tables, in: log)
        canal = (tables, try await engine.follow(tables))
      }
      var catalogue: DomainService<TableDomain>?
      if hasCatalogue {
        let tables = try CatalogueStore.domain()
        try await TopicBootstrap.ensure(tables, in: log)
        catalogue = try await engine.open(tables, isShared: hasGateways || hasCanal)
      }
      var files: DomainService<NamespaceDomain>?
      if hasFiles {
        let names = try NamespaceDomain()
        try await TopicBootstrap.ensure(names, in: log)
        files = try await engine.open(names)
      }
      return Opened(
        readModels: readModels, loop: loop, engine: engine, cluster: cluster, sync: sync, canal: canal,
        catalogue: catalogue, files: files, following: nil, kafka: nil)
    }
  }

  /// Opens the domains in the log of another node.
  private func open(
    _ readModels: any ReadModels, on loop: EventLoop, of log: EventLog, following node: NodeAddress
  ) async throws -> Opened {
    let following = LeaderNode(
      at: node.at, channel: try node.channel(on: loop, logger: logger), domain: try ClusterDomain())
    let engine = engine(ProjectionEngine.Configuration(readModels: readModels), log)
    return try await closing(engine) {
      var sync: DomainService<SyncDomain>?
      if let syncPolicy { sync = try await following.open(SyncDomain(syncPolicy), in: engine) }
      let catalogue =
        hasCatalogue ? try await following.open(CatalogueStore.domain(), in: engine) : nil
      return Opened(
        readModels: readModels, loop: loop, engine: engine, cluster: nil, sync: sync, catalogue: catalogue,
        following: following,
        kafka: nil)
    }
  }

  /// Opens the domains in a Kafka cluster.
  private func open(
    _ readModels: any ReadModels, on loop: EventLoop, of log: EventLog, in cluster: KafkaLog.Configuration,
    data: FilePath
  ) async throws -> Opened {
    let kafka = try KafkaLog(cluster)
    do {
      let events = KafkaDomainLog(kafka)
      try await events.replace(log, in: data)
      var configuration = ProjectionEngine.Configuration(readModels: readModels)
      configuration.decisions = events
      let engine = engine(configuration, log)
      return try await closing(engine) {
        let cluster = try await events.open(try ClusterDomain(), in: engine, ownLog: log)
        var sync: DomainService<SyncDomain>?
        if let syncPolicy {
          sync = try await events.open(try SyncDomain(syncPolicy), in: engine, ownLog: log)
        }
        return Opened(
          readModels: readModels, loop: loop, engine: engine, cluster: cluster, sync: sync, catalogue: nil,
          following: nil, kafka: kafka)
      }
    } catch {
      await kafka.close()
      throw error
    }
  }

  private func engine(_ configuration: ProjectionEngine.Configuration, _ log: EventLog) -> ProjectionEngine {
    ProjectionEngine(configuration, log: log, pool: pool, time: time, logger: logger, registry: metrics)
  }

  /// Closes the engine if `body` throws.
  private func closing(
    _ engine: ProjectionEngine, _ body: () async throws -> Opened
  ) async throws -> Opened {
    do {
      return try await body()
    } catch {
      try await engine.close()
      throw error
    }
  }

  package func run() async throws {
    while !Task.isCancelled {
      await mutex.lock()
      if let opened = opened.withLock({ $0 }) { await updateHealth(opened) }
      mutex.unlock()
      do {
        try await time.sleep(for: Self.healthInterval)
      } catch {
        return
      }
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    await mutex.lock()
    defer { mutex.unlock() }
    let opened = opened.withLock { opened in
      defer { opened = nil }
      return opened
    }
    guard let opened else { return }
    do throws(EngineError) {
      try await opened.engine.close()
      logger.info("projections closed")
    } catch {
      // The next start applies the missing events.
      logger.error("closing projections failed", ["cause": .error(error)])
    }
    await opened.following?.channel.close(within: .zero)
    await opened.kafka?.close()
    do throws(EngineError) {
      try await opened.readModels.close()
    } catch {
      logger.error("closing read models failed", ["cause": .error(error)])
    }
    await opened.loop.shutdown()
  }

  // MARK: Health

  /// Switches to rebuilt read models. Not ready while their storage is unavailable or a projection has stopped.
  private func updateHealth(_ opened: Opened) async {
    let state: HealthState
    do throws(EngineError) {
      if let following = opened.following, try await following.begin(opened.engine) {
        logger.info("following node", ["node": .describing(following.at)])
      }
      if let kafka = opened.kafka { try await check(kafka) }
      try await opened.engine.adoptCurrentTables()
      state = Self.health(of: opened.engine.statuses)
    } catch {
      state = .notReady(
        reason: opened.following?.hasBegun == false
          ? "the followed node is unavailable: \(error)"
          : "the log or the read models are unavailable: \(error)")
    }
    if health.state != state { health.state = state }
  }

  /// Throws if the Kafka cluster does not respond. Until a command is refused, nothing else notices that.
  private func check(_ kafka: KafkaLog) async throws(EngineError) {
    do throws(LogError) {
      _ = try await kafka.extent(of: PartitionID(try TopicName(ClusterDomain.topicText), 0))
    } catch {
      throw .log(error)
    }
  }

  package static func health(of standings: [ProjectionPartitionStatus]) -> HealthState {
    for standing in standings {
      if let lastError = standing.lastError {
        return .notReady(reason: "\(standing.projection), \(standing.partition): \(lastError)")
      }
    }
    return .ready
  }
}
