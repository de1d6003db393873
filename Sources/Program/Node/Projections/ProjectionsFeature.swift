import CommandLine
import EventLog
package import Features
package import NodeTables
import Observability
package import Projections
import RelayGateway
import Runtime
import Volumes

/// The projection engine, on the store of tables that the configuration names. It opens no projection
/// itself: each feature opens its own.
package struct ProjectionsFeature: NodeFeature {
  package static let name = "projections"
  private static let maintenanceInterval = Duration.seconds(1)

  private let storage: ReadModelStorage
  /// Nil outside a cluster, and with PostgreSQL.
  private let snapshots: SnapshotTransfer?
  private let sharesTables: Bool
  private let spreadsPartitions: Bool

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    sharesTables = configuration.sharesTablesInCluster
    spreadsPartitions = configuration.spreadsPartitions
    storage = try ReadModelStorage(configuration)
    if case .directory(let path) = storage, configuration.isInCluster {
      snapshots = SnapshotTransfer(path, builtIn: try Features.projections, context)
    } else {
      snapshots = nil
    }
  }

  package func start(_ scope: FeatureScope) async throws -> OpenProjections {
    let log = try await scope.need(LogFeature.self)
    // The log of a stopped node is behind the shared tables.
    if sharesTables && !scope.isServing { try await scope.waitUntilLeading() }
    // It runs the connections to the catalogue of read models.
    let loop = try EventLoop.start(name: "read-models", pool: scope.loops.pool, time: scope.time)
    scope.onStop { _ in await loop.shutdown() }
    let engine: ProjectionEngine
    do { engine = try await openEngine(beside: log, on: loop, scope) } catch {
      throw Postponement(
        reason: OpenProjections.describe(unavailability: error), cause: error,
        isPermanent: error is CommandFailure)
    }
    if let snapshots, let relay = try await scope.need(RelayFeature.self) {
      snapshots.serve(engine, over: relay.network, scope)
    }
    let projections = OpenProjections(engine, snapshots: snapshots, scope)
    scope.logger.info("projections open", ["location": .string(engine.readModels.location)])
    guard scope.isServing else { return projections }
    // A rebuild may take long, and must not delay the health reports.
    scope.every(Self.maintenanceInterval, "read-models", on: loop) { try await projections.maintain() }
    // The nodes that take no reports need current tables too. The job begins with the topic, and ends once the map is open.
    let volumes = try TopicName(VolumesDomain.topicText)
    scope.spawn {
      for await _ in log.topicChanges() where log.hasTopic(volumes) { break }
      await PeriodicJob("volume-map", every: Self.maintenanceInterval, time: scope.time).run(
        logger: scope.logger
      ) {
        if try await projections.openVolumeMap() { throw CancellationError() }
      }
    }
    if spreadsPartitions {
      scope.every(Self.maintenanceInterval, "silent-writers") { try await engine.endSilentWriters() }
    }
    scope.reportHealth { projections.health }
    return projections
  }

  private func openEngine(beside log: EventLog, on loop: EventLoop, _ scope: FeatureScope) async throws
    -> ProjectionEngine
  {
    let logger = scope.logger
    let models = try await storage.open(.full, on: loop)
    scope.onStop { _ in
      do { try await models.close() } catch {
        logger.error("closing read models failed", ["cause": .error(error)])
      }
    }
    let engine = ProjectionEngine(
      ProjectionEngine.Configuration(readModels: models), log: log, pool: scope.loops.pool, time: scope.time,
      logger: logger, registry: scope.metrics)
    scope.onStop { _ in
      do {
        try await engine.close()
        logger.info("projections closed")
      } catch {
        // The next start applies the missing events.
        logger.error("closing projections failed", ["cause": .error(error)])
      }
    }
    return engine
  }
}

extension OpenProjections {
  /// Opens the volume map of a serving node, and returns false if the node has no map yet. The map belongs to no feature, because
  /// the first report of a volume server creates its topic. So all work that needs the map calls this method first.
  @discardableResult
  package func openVolumeMap() async throws -> Bool {
    let domain = try VolumesDomain()
    guard canOpen(domain) else { return false }
    _ = try await open(domain, hasOtherWriters: true)
    return true
  }
}

extension FeatureScope {
  /// Opens a domain for this feature. While that fails the feature waits, and the rest of the node runs without it.
  ///
  /// - Parameter hasOtherWriters: true if a capture or an import may append to its topic.
  package func open<Decider: Domain>(_ domain: Decider, hasOtherWriters: Bool = false) async throws
    -> DomainService<Decider>
  {
    let service = try await require(domain) { try await $0.open(domain, hasOtherWriters: hasOtherWriters) }
    // The tables may still lack the last events of the former leader. They catch up at the end of a pause.
    if features.isInCluster { try await whenLeading { try await service.withCommandsPaused {} } }
    return service
  }

  /// Like `open`, for a projection without commands.
  package func follow<Followed: Projection>(_ projection: Followed) async throws -> ProjectionService<
    Followed
  > {
    try await require(projection) { try await $0.follow(projection) }
  }

  private func require<Opened>(
    _ projection: some Projection, _ open: (OpenProjections) async throws -> Opened
  )
    async throws -> Opened
  {
    let name = projection.name
    let projections = try await need(ProjectionsFeature.self)
    @Sendable func postponement(for error: any Error) -> Postponement {
      Postponement(
        reason: projections.describe(error, of: name), cause: error, isPermanent: Self.isPermanent(error))
    }
    var service: Opened?
    try await standBy {
      try await waitForLog { projections.engine.log.hasTopic(projection.topic) }
      do { service = try await open(projections) } catch {
        // The leader has yet to create the shared tables, or runs another release. The relay serves the clients meanwhile.
        guard error as? EngineError == .log(.notLeader) else { throw postponement(for: error) }
      }
      return service != nil
    }
    guard let service else { preconditionFailure("the standby ends with open tables") }
    if features.isInCluster {
      try await whenLeading {
        await projections.engine.takeOverTables(retries: false)
        // A follower cannot raise the limits of the topic.
        do { try await projections.engine.log.prepareTopic(of: projection) } catch {
          throw postponement(for: error)
        }
      }
    }
    require { projections.engine.failure(of: name).map { projections.describe($0, of: name) } }
    return service
  }

  private static func isPermanent(_ error: any Error) -> Bool {
    switch error as? EngineError {
    case .unsuitableTopic: true
    default: error is CommandFailure
    }
  }
}
