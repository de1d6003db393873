import Capture
import Cluster
package import CommandLine
import Disk
package import Log
import Namespace
package import Observability
package import Projections
package import Runtime
import Sync
import Volumes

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
    let data = FilePath(configuration.data)
    if configuration.eventLog.engine == .kafka {
      // The lock of the node's own log protects its read models.
      return try await WritableLog.with(LogDirectories(anyEngineIn: data), mayCreate: true) { log in
        try await KafkaDomainLog.with(configuration) { events in
          if let missing, try await events.settings(of: domain.topic) == nil { throw missing }
          try await events.replace(log, in: data)
          return try await with(domain, of: log, in: models, events: events, body)
        }
      }
    }
    return try await WritableLog.with(LogDirectories(data: data), mayCreate: missing == nil) { log in
      if let missing, !TopicBootstrap.exists(domain, in: log) { throw missing }
      return try await with(domain, of: log, in: models, body)
    }
  }

  /// Creates the topic if it is missing, applies the missing events to the read models, runs `body`, and closes the
  /// domain.
  ///
  /// - Parameter events: the domain's events, if they are in a Kafka cluster.
  package static func with<Result: Sendable>(
    _ domain: Decider, of log: EventLog, in models: ReadModelStorage, events: KafkaDomainLog? = nil,
    logger: Logger = .disabled, _ body: (WritableDomain) async throws -> Result
  ) async throws -> Result {
    try await TemporaryEventLoop.with { loop in
      try await models.with(.full, on: loop) { models in
        var configuration = ProjectionEngine.Configuration(readModels: models)
        configuration.decisions = events
        let engine = ProjectionEngine(configuration, log: log, pool: loop.pool, logger: logger)
        return try await withCleanup {
          let service: DomainService<Decider>
          if let events {
            service = try await events.open(domain, in: engine, ownLog: log)
          } else {
            try await TopicBootstrap.ensure(domain, in: log)
            service = try await engine.open(domain)
          }
          return try await body(WritableDomain(service: service, engine: engine))
        } cleanup: {
          try await engine.close()
        }
      }
    }
  }

  /// Switches to rebuilt read models, for long-running processes.
  package func adoptCurrentTables() async throws(EngineError) { try await engine.adoptCurrentTables() }
}

/// Creates the topics of domains and validates their settings.
package enum TopicBootstrap {
  /// The topics from which the tables of a node are computed.
  static let topics: Set<String> = [
    CaptureProjection.topicText, ClusterDomain.topicText, VolumesDomain.topicText, SyncDomain.topicText,
    NamespaceDomain.topicText, OperatorDecision.topic.text,
  ]

  /// Creates the domain's topic, or validates the settings of the existing one.
  package static func ensure(_ domain: some Projection, in log: EventLog) async throws {
    guard exists(domain, in: log) else {
      try await log.createTopic(domain.topic, domain.topicSettings)
      return
    }
    try validate(log.topic(domain.topic).settings, of: domain)
    // A topic of an earlier version may have lower limits than the domain needs now.
    let (needed, defaults) = (domain.topicSettings, TopicSettings())
    try await log.alterTopic(domain.topic) { settings in
      func raise(_ limit: WritableKeyPath<TopicSettings, Int>) {
        // A domain without requirements accepts lower limits.
        if needed[keyPath: limit] > defaults[keyPath: limit] {
          settings[keyPath: limit] = max(settings[keyPath: limit], needed[keyPath: limit])
        }
      }
      raise(\.recordBytesMaximum)
      raise(\.batchBytesMaximum)
      raise(\.queueBytesMaximum)
    }
  }

  package static func exists(_ domain: some Projection, in log: EventLog) -> Bool {
    log.topics.contains { $0.name == domain.topic }
  }

  /// A domain needs one partition, because its invariants span all events, and every event ever written, because its
  /// read models are rebuilt from them.
  package static func validate(
    _ settings: TopicSettings, of domain: some Projection, hint: String? = nil
  ) throws(CommandFailure) {
    let violations = settings.obstaclesToReplay.map(\.reason)
    if violations.isEmpty { return }
    throw CommandFailure(
      .configuration, messages: violations.map { "the topic \(domain.topic) \($0)" },
      hint: hint ?? "see topics.\(domain.topic) in the configuration, and `varve log topic alter`")
  }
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
