import CommandLine
import Database
import Log
package import Observability
package import Projections
package import Runtime

/// A domain in a process that has locked the log but runs no node: a command, or a volume server.
package struct WritableDomain<Decider: Domain> {
  package let service: DomainService<Decider>
  private let engine: ProjectionEngine

  /// Opens the log and the read models of a node and the domain in them, runs `body`, and closes everything.
  ///
  /// - Parameter missing: the error when the log has no topic of the domain; nil: log and topic are created.
  package static func with<Result: Sendable>(
    _ domain: Decider, _ configuration: NodeConfiguration, missing: (any Error)? = nil,
    _ body: (WritableDomain) async throws -> Result
  ) async throws -> Result {
    try configuration.requireOwnEvents()
    let models = try ReadModelStorage(configuration)
    let mayCreate = missing == nil || configuration.logPlace != .ownLog
    return try await WritableLog.with(configuration.logDirectories, mayCreate: mayCreate) { ownLog in
      try await TemporaryEventLoop.with { loop in
        if let missing {
          // This comes first, so that a command that fails does not mark the data directory as moved.
          let exists = try await DomainEvents.read(configuration, on: loop) {
            try await $0.contains(domain.topic)
          }
          if !exists { throw missing }
        }
        let log = try await configuration.openDomainLog(beside: ownLog, on: loop, logger: .disabled)
        return try await log.connected { try await with(domain, of: log, in: models, on: loop, body) }
      }
    }
  }

  /// Opens the domain, runs `body`, and closes the domain.
  package static func with<Result: Sendable>(
    _ domain: Decider, of log: any DomainLog, in models: ReadModelStorage, on loop: EventLoop,
    logger: Logger = .disabled, _ body: (WritableDomain) async throws -> Result
  ) async throws -> Result {
    try await models.with(.full, on: loop) { models in
      let engine = ProjectionEngine(
        ProjectionEngine.Configuration(readModels: models), log: log, pool: loop.pool, logger: logger)
      return try await withCleanup {
        try await body(WritableDomain(service: try await engine.open(domain), engine: engine))
      } cleanup: {
        try await engine.close()
      }
    }
  }

  /// Switches to rebuilt read models, for long-running processes.
  package func adoptCurrentTables() async throws(EngineError) { try await engine.adoptCurrentTables() }
}

/// An event loop with a thread pool for the duration of a command.
package enum TemporaryEventLoop {
  package static func with<Result: Sendable>(_ body: (EventLoop) async throws -> Result) async throws
    -> Result
  {
    let pool = try BlockingPool(name: "tables-pool", threads: 2, queueLimit: 64)
    return try await withCleanup {
      let loop = try EventLoop.start(name: "tables", pool: pool)
      return try await withCleanup {
        try await body(loop)
      } cleanup: {
        await loop.shutdown()
      }
    } cleanup: {
      await pool.shutdown()
    }
  }
}
