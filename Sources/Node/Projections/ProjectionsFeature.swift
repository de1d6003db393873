import CommandLine
package import Lifecycle
import Log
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

  private let configuration: NodeConfiguration
  private let storage: ReadModelStorage
  /// Nil outside a cluster, and with PostgreSQL.
  private let snapshots: SnapshotTransfer?

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    self.configuration = configuration
    storage = try ReadModelStorage(configuration)
    if case .directory(let path) = storage, configuration.isInCluster {
      snapshots = SnapshotTransfer(path, builtIn: try Features.projections, context)
    } else {
      snapshots = nil
    }
  }

  package func start(_ scope: FeatureScope) async throws -> OpenProjections {
    let log = try await scope.need(LogFeature.self)
    // On a follower, every feature that needs tables is then on standby too.
    if configuration.sharesTablesInCluster { try await scope.waitUntilLeading() }
    if scope.isServing {
      scope.every(Self.maintenanceInterval, "volume-map") {
        try await openVolumeMap(in: scope.features)
      }
    }
    guard configuration.spreadsSync else { return try await open(beside: log, scope, nil) }
    let projections = try await scope.need(PartitionsFeature.self)
    do { try await storage.takeOver(projections.engine.readModels, asLeaderOf: log) } catch {
      throw Postponement(reason: OpenProjections.describe(unavailability: error), cause: error)
    }
    scope.reportHealth { projections.health }
    return projections
  }

  /// A periodic job that opens the map once its topic exists, so that the nodes which take no reports have current tables too.
  private func openVolumeMap(in features: Features) async throws {
    let domain = try VolumesDomain()
    guard let projections = features.started(Self.self), projections.canOpen(domain) else { return }
    _ = try await projections.open(domain, isShared: true)
    // This ends the job.
    throw CancellationError()
  }

  /// Opens the engine for the lifetime of a feature.
  ///
  /// - Parameter forwarder: for an engine that runs on a follower too, and so does not take over the tables.
  func open(beside log: EventLog, _ scope: FeatureScope, _ forwarder: AppendForwarder?) async throws
    -> OpenProjections
  {
    // It runs the connections to the catalogue of read models.
    let loop = try EventLoop.start(name: "read-models", pool: scope.loops.pool, time: scope.time)
    scope.onStop { _ in await loop.shutdown() }
    let engine: ProjectionEngine
    do { engine = try await openEngine(beside: log, on: loop, scope, forwarder) } catch {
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
    scope.reportHealth { projections.health }
    return projections
  }

  private func openEngine(
    beside log: EventLog, on loop: EventLoop, _ scope: FeatureScope, _ forwarder: AppendForwarder?
  ) async throws
    -> ProjectionEngine
  {
    let logger = scope.logger
    let available = forwarder == nil ? try await storage.takenOver(byLeaderOf: log, on: loop) : storage
    let models = try await available.open(.full, on: loop)
    scope.onStop { _ in
      do { try await models.close() } catch {
        logger.error("closing read models failed", ["cause": .error(error)])
      }
    }
    var options = ProjectionEngine.Configuration(readModels: models)
    options.appendForwarder = forwarder
    let engine = ProjectionEngine(
      options, log: log, pool: scope.loops.pool, time: scope.time,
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

extension FeatureScope {
  /// Opens a domain for this feature. While that fails the feature waits, and the rest of the node runs without it.
  ///
  /// - Parameter isShared: true if a capture or an import may append to its topic.
  package func open<Decider: Domain>(_ domain: Decider, isShared: Bool = false) async throws
    -> DomainService<Decider>
  {
    let service = try await require(domain) { try await $0.open(domain, isShared: isShared) }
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
    let (name, isSpread) = (
      projection.name, projection.allowsPartitions && features.configuration?.spreadsSync == true
    )
    let projections =
      isSpread ? try await need(PartitionsFeature.self) : try await need(ProjectionsFeature.self)
    try await waitForLog { projections.engine.log.hasTopic(projection.topic) }
    @Sendable func postponement(for error: any Error) -> Postponement {
      Postponement(
        reason: projections.describe(error, of: name), cause: error, isPermanent: Self.isPermanent(error))
    }
    let service: Opened
    do { service = try await open(projections) } catch { throw postponement(for: error) }
    if features.isInCluster {
      // A follower cannot raise the limits of the topic.
      try await whenLeading {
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
