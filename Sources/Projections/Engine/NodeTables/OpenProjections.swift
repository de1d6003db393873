import CommandLine
import Database
import EventLog
package import Features
package import Observability
package import Projections
import Runtime

/// A feature's advice on how to recover lost events of some projections. Health reports show it before the
/// engine's advice, which is to give the events up.
package struct RecoveryAdvice: Sendable {
  let projections: [ProjectionName]
  let text: String

  package init(projections: [ProjectionName], text: String) {
    self.projections = projections
    self.text = text
  }
}

/// The projections that are open in a process. Each is opened once, by whichever feature or operation
/// requests it first.
package final class OpenProjections: Sendable {
  package let engine: ProjectionEngine
  package let snapshots: SnapshotTransfer?
  private let features: Features
  private let component: HealthComponent
  private let services = LockedValue<[ProjectionName: any Sendable]>([:])
  private let maintenance = AsyncMutex()
  private let openings = KeyedMutex<ProjectionName>()
  /// The error of the last access to the read models.
  private let unavailability = LockedValue<(any Error)?>(nil)

  package init(_ engine: ProjectionEngine, snapshots: SnapshotTransfer?, _ scope: FeatureScope) {
    self.engine = engine
    self.snapshots = snapshots
    features = scope.features
    component = scope.health
  }

  /// Opens a domain.
  ///
  /// - Parameter hasOtherWriters: true if a capture or an import may append to its topic.
  package func open<Decider: Domain>(_ domain: Decider, hasOtherWriters: Bool = false) async throws
    -> DomainService<Decider>
  {
    try await service(domain) { try await engine.open(domain, hasOtherWriters: hasOtherWriters) }
  }

  /// Opens a projection without commands.
  package func follow<Followed: Projection>(_ projection: Followed) async throws -> ProjectionService<
    Followed
  > {
    try await service(projection) { try await engine.follow(projection) }
  }

  /// True if the node has the projection's topic, and has caught up with the committed events at least once.
  /// Before that, its tables could be ahead of its log, which would look like a loss.
  package func canOpen(_ projection: some Projection) -> Bool {
    features.hasCaughtUp && engine.log.hasTopic(projection.topic)
  }

  /// The `DomainService` or `ProjectionService` of a projection; nil if the projection has not been opened.
  package func opened(_ name: ProjectionName) -> (any Sendable)? { services.withLock { $0[name] } }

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
    try await snapshots?.fetchIfNeeded(projection, for: engine)
    let service = try await open()
    services.withLock { $0[name] = service }
    // Tables that are catching up must make the node unready before its next feature starts.
    component.state = health
    return service
  }

  /// Switches to rebuilt tables, and checks that the read models can be reached.
  package func maintain() async throws {
    await maintenance.lock()
    defer { maintenance.unlock() }
    do {
      try await engine.adoptCurrentTables()
      try await engine.readModels.readers?.checkPooler()
      unavailability.withLock { $0 = nil }
    } catch {
      unavailability.withLock { $0 = error }
      throw error
    }
  }

  // MARK: Health

  /// The health of the projections: not ready while the storage is unavailable, or while a projection has
  /// stopped or is catching up.
  package var health: HealthState {
    var reasons = unavailability.withLock { $0 }.map { [Self.describe(unavailability: $0)] } ?? []
    for status in engine.statuses {
      if let error = status.lastError {
        reasons.append("\(status.projection), \(status.partition): \(error)")
      } else if status.backlog > 0 {
        reasons.append(
          "\(status.projection), \(status.partition): catching up, \(status.backlog.counted("event")) left")
      }
    }
    guard reasons.isEmpty else { return .notReady(reason: reasons.joined(separator: "; ")) }
    return engine.readModels.readers?.failure.map {
      .degraded(reason: "the node gets no further connection to its database: \($0)")
    } ?? .ready
  }

  package static func describe(unavailability error: any Error) -> String {
    "the log or the read models are unavailable: \(error)"
  }

  /// The reason for the health report of a feature that needs a projection.
  package func describe(_ error: any Error, of name: ProjectionName) -> String {
    let waiting = "waiting for the tables of \(name)"
    switch error as? EngineError {
    case .lost, .ahead:
      let advice = features.context.provided(RecoveryAdvice.self).filter { $0.projections.contains(name) }
      return ([waiting] + advice.map(\.text) + ["\(error)"]).joined(separator: ": ")
    default: return "\(waiting): \(error)"
    }
  }
}
