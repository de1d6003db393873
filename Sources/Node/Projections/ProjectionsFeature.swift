import CommandLine
import Database
import Disk
import Log
import LogReplication
import Observability
package import Projections
import Runtime

/// The projection engine, on the store of tables that the configuration names. It opens no projection
/// itself: each feature opens its own.
package struct ProjectionsFeature: NodeFeature {
  package static let name = "projections"
  package static var operations: [AnyNodeOperation] {
    ProjectionOperations.all + HistoryOperations.all + VolumeOperations.all + [VolumeReports.report]
  }
  private static let maintenanceInterval = Duration.seconds(1)

  private let configuration: NodeConfiguration
  private let storage: ReadModelStorage
  /// Nil outside a cluster, and with PostgreSQL.
  private let snapshots: SnapshotTransfer?

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    self.configuration = configuration
    storage = try ReadModelStorage(configuration)
    if case .directory(let path) = storage, configuration.isInCluster {
      snapshots = SnapshotTransfer(path, context)
    } else {
      snapshots = nil
    }
  }

  package func start(_ scope: FeatureScope) async throws -> OpenProjections {
    let log = try await scope.need(LogFeature.self)
    // On a follower, every feature that needs tables is then on standby too.
    if configuration.sharesTablesInCluster { try scope.requireLeadership() }
    if scope.isServing {
      scope.every(Self.maintenanceInterval, "volume-map") {
        try await VolumeReports.openMap(in: scope.features)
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
    snapshots?.serve(engine)
    scope.onStop { _ in snapshots?.serve(nil) }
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

/// A feature's way to get back lost events of some projections. Reports name it before the engine's advice, which is to give them up.
struct RecoveryAdvice: Sendable {
  let projections: [ProjectionName]
  let text: String
}

/// The projections that are open in a process. Each is opened once, by whichever feature or operation asks for it first.
package final class OpenProjections: Sendable {
  package let engine: ProjectionEngine
  let snapshots: SnapshotTransfer?
  private let features: Features
  private let component: HealthComponent
  private let services = LockedValue<[ProjectionName: any Sendable]>([:])
  private let maintenance = AsyncMutex()
  private let openings = KeyedMutex<ProjectionName>()
  /// The error of the last access to the read models.
  private let unavailability = LockedValue<(any Error)?>(nil)

  fileprivate init(_ engine: ProjectionEngine, snapshots: SnapshotTransfer?, _ scope: FeatureScope) {
    self.engine = engine
    self.snapshots = snapshots
    (features, component) = (scope.features, scope.health)
  }

  /// Opens a domain.
  ///
  /// - Parameter isShared: true if a capture or an import may append to its topic.
  package func open<Decider: Domain>(_ domain: Decider, isShared: Bool = false) async throws
    -> DomainService<Decider>
  {
    try await service(domain) { try await engine.open(domain, isShared: isShared) }
  }

  /// Opens a projection without commands.
  package func follow<Followed: Projection>(_ projection: Followed) async throws -> ProjectionService<
    Followed
  > {
    try await service(projection) { try await engine.follow(projection) }
  }

  /// True if a node of a cluster has the projection's topic, and has had all committed events once. Before that, its tables could be
  /// ahead of its log, which would look like a loss.
  func canOpenAsFollower(_ projection: some Projection) -> Bool {
    features.clusterStatus?.hasCaughtUp == true && engine.log.hasTopic(projection.topic)
  }

  /// The `DomainService` or `ProjectionService` of a projection; nil if nobody has opened it.
  func opened(_ name: ProjectionName) -> (any Sendable)? { services.withLock { $0[name] } }

  private func service<Opened: Sendable>(_ projection: some Projection, open: () async throws -> Opened)
    async throws
    -> Opened
  {
    let name = projection.name
    await openings.lock(name)
    defer { openings.unlock(name) }
    if let known = services.withLock({ $0[name] }) {
      if let service = known as? Opened { return service }
      throw CommandFailure(
        .configuration, "this node only reads the tables of \(name), and takes no commands for them")
    }
    if let snapshots, let relay = try await features.running(RelayFeature.self) {
      try await snapshots.fetchIfNeeded(projection, for: engine, through: relay)
    }
    let service = try await open()
    services.withLock { $0[name] = service }
    // Tables that are catching up must make the node unready before its next feature starts.
    component.state = health
    return service
  }

  /// Switches to rebuilt tables, and checks that the read models can be reached.
  func maintain() async throws {
    await maintenance.lock()
    defer { maintenance.unlock() }
    do {
      try await engine.adoptCurrentTables()
      unavailability.withLock { $0 = nil }
    } catch {
      unavailability.withLock { $0 = error }
      throw error
    }
  }

  // MARK: Health

  /// Not ready while the storage is unavailable, or a projection has stopped or is catching up.
  fileprivate var health: HealthState {
    var reasons = unavailability.withLock { $0 }.map { [Self.describe(unavailability: $0)] } ?? []
    for status in engine.statuses {
      if let error = status.lastError {
        reasons.append("\(status.projection), \(status.partition): \(error)")
      } else if status.backlog > 0 {
        reasons.append(
          "\(status.projection), \(status.partition): catching up, \(status.backlog.counted("event")) left")
      }
    }
    return reasons.isEmpty ? .ready : .notReady(reason: reasons.joined(separator: "; "))
  }

  fileprivate static func describe(unavailability error: any Error) -> String {
    "the log or the read models are unavailable: \(error)"
  }

  /// The reason for the health report of a feature that needs a projection.
  fileprivate func describe(_ error: any Error, of name: ProjectionName) -> String {
    let waiting = "waiting for the tables of \(name)"
    switch error as? EngineError {
    case .lost, .ahead:
      let advice = features.context.provided(RecoveryAdvice.self).filter { $0.projections.contains(name) }
      return ([waiting] + advice.map(\.text) + ["\(error)"]).joined(separator: ": ")
    default: return "\(waiting): \(error)"
    }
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
    if !mayLead && (features.isLeading || !projections.canOpenAsFollower(projection)) { throw standby }
    do {
      let service = try await open(projections)
      if features.isInCluster {
        // A follower cannot raise the limits of the topic.
        try await whenLeading { [log = projections.engine.log] in try await log.prepareTopic(of: projection) }
      }
      require { projections.engine.failure(of: name).map { projections.describe($0, of: name) } }
      return service
    } catch {
      throw Postponement(
        reason: projections.describe(error, of: name), cause: error, isPermanent: Self.isPermanent(error))
    }
  }

  private static func isPermanent(_ error: any Error) -> Bool {
    switch error as? EngineError {
    case .unsuitableTopic: true
    default: error is CommandFailure
    }
  }
}
