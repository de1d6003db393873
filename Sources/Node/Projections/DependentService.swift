import Observability
import Runtime

/// A service that needs domains, and starts when they are open. Until then it is not ready, and the rest of the node
/// runs without it.
final class DependentService: Service {
  private enum Phase { case waiting, started, stopped }

  var name: String { service.name }
  private let service: any Service
  private let needs: [ProjectionService.Part]
  private let predecessor: DependentService?
  private let projections: ProjectionService
  private let health: HealthComponent
  private let logger: Logger
  private let phase = LockedValue(Phase.waiting)
  /// True once a stopped domain has made a start fail. The next attempt waits until the domains work.
  private let hasFailed = LockedValue(false)
  /// Keeps `stop` from running during a start.
  private let mutex = AsyncMutex()

  /// - Parameters:
  ///   - service: its `start` is called again if a stopped domain has made it fail.
  ///   - predecessor: a service that must have started before.
  init(
    _ service: any Service, needs: [ProjectionService.Part], after predecessor: DependentService? = nil,
    of projections: ProjectionService, health: Health, logger: Logger
  ) {
    self.service = service
    self.needs = needs
    self.predecessor = predecessor
    self.projections = projections
    self.health = health.component(service.name)
    self.logger = logger
  }

  private var hasStarted: Bool { phase.withLock { $0 == .started } }

  /// The reason why the service cannot start now.
  private var obstacle: String? {
    if let predecessor, !predecessor.hasStarted { return "waiting for \(predecessor.name)" }
    let isStrict = hasFailed.withLock { $0 }
    for part in needs where isStrict || !projections.isOpen(part) {
      if let error = projections.failure(of: part) {
        return "waiting for the tables of \(part): \(projections.describe(error, of: part))"
      }
    }
    return nil
  }

  func start() async throws {
    await mutex.lock()
    defer { mutex.unlock() }
    guard phase.withLock({ $0 == .waiting }) else { return }
    if let obstacle { return health.state = .notReady(reason: obstacle) }
    health.state = .starting
    do {
      try await service.start()
    } catch {
      if needs.allSatisfy({ projections.failure(of: $0) == nil }) { throw error }
      hasFailed.withLock { $0 = true }
      health.state = .notReady(reason: obstacle ?? "\(error)")
      return logger.error("service start postponed", ["service": .string(name), "cause": .error(error)])
    }
    phase.withLock { $0 = .started }
  }

  func run() async throws {
    if !hasStarted {
      for await _ in projections.changes() {
        try await start()
        if hasStarted { break }
      }
      // Only cancellation ends the changes.
      guard hasStarted else { throw CancellationError() }
      // Another service may be waiting for this one.
      projections.notifyDependents()
      health.markStarted()
      logger.info("service ready", ["service": .string(name)])
    }
    try await service.run()
  }

  func stop(deadline: MonotonicInstant) async {
    await mutex.lock()
    defer { mutex.unlock() }
    let mustStop = hasStarted
    phase.withLock { $0 = .stopped }
    if mustStop { await service.stop(deadline: deadline) }
  }
}
