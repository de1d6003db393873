import Core
public import Database
public import EventLog
import Observability
public import Projections
import Runtime

/// The configuration of a node's declared projections.
public struct DeclaredSettings: Sendable {
  public var limits = WriteLimits()
  /// The page cache of all projections together.
  public var cacheBytes = 256 << 20
  /// The time for which a projection that makes no progress holds back retention.
  public var heldFor = Duration.seconds(7 * 86_400)
  /// The time between snapshots of tables whose events expire.
  public var snapshotInterval = Duration.seconds(3600)
  /// The bytes that an end user may append to a projection in a day.
  public var callerBytesPerDay = 16 << 20
  /// False for a command that opens the tables of a stopped node, which must neither fire timers nor call services.
  public var runsDueWork = false
  /// The services that `@call` can name.
  public var targets: [String: any CallTarget] = [:]
  /// Nil outside a cluster.
  public var fetchSnapshot: SnapshotFetch?
  /// Calls `DeclarationRegistry.buildFailure` on the leader, and returns nil if no leader responds. It is set if the nodes of a cluster
  /// share their tables.
  public var fetchBuildFailure: (@Sendable (ProjectionName) async -> String?)?
  /// Nil unless the nodes of a cluster can own projections.
  public var ownership: (any ProjectionOwnership)?
  /// Calls `DeclarationRegistry.noteDivergence` on the leader.
  public var reportDivergence: (@Sendable (ProjectionName) async throws -> Void)?
  /// It is stored with each declaration, so that all nodes and replays agree.
  public var stopsAtUnknownTypes = false
  public var compiledProjections: Set<ProjectionName> = []
  public var reserved = ReservedNames()
  /// If the tables are in PostgreSQL, the directory that may still have tables from a time with SQLite.
  public var formerStore: ReadModelDirectory?

  public init() {}
}

/// The parts that the declared projections of a node share.
final class DeclaredContext: Sendable {
  struct Owner { weak var registry: DeclarationRegistry? }

  let settings: DeclaredSettings
  let log: EventLog
  let engine: ProjectionEngine
  /// It runs the supervision of all projections, and nothing that blocks for long.
  let loop: EventLoop
  let logger: Logger
  let metrics: DeclaredMetrics
  /// Builds take turns, a transaction at a time, so that together they use one core for writing.
  let buildTurns = AsyncSemaphore(permits: 1)
  let history = LockedValue(DeclarationHistory())
  /// Counts the changes that give idle tasks work: of the topics, the node's role, the declarations and the tables in use.
  let changes = ChangeCounter()
  let owner = LockedValue(Owner())
  let copies = TemporaryCopies()
  let divergences = LockedValue<[ProjectionName: DivergencePolicy]>([:])

  init(
    _ settings: DeclaredSettings, log: EventLog, engine: ProjectionEngine, loop: EventLoop, logger: Logger,
    metrics: DeclaredMetrics
  ) {
    self.settings = settings
    self.log = log
    self.engine = engine
    self.loop = loop
    self.logger = logger
    self.metrics = metrics
  }

  var models: any ReadModels { engine.readModels }
  var time: any TimeSource { loop.time }

  /// Even a single projection gets only a part, since its rebuild and later ones need memory too.
  var cacheBytesPerStore: Int { settings.cacheBytes / max(4, history.withLock { $0.declared.count }) }

  /// True if an operator has allowed a projection to pass an event.
  func skips(_ offset: LogOffset, of partition: PartitionID, in projection: ProjectionName) -> Bool {
    decisions(about: projection).contains { $0.offset == offset && $0.partition == partition }
  }

  /// The decisions about events that still exist, and not about those of a deleted topic of the same name.
  func decisions(about projection: ProjectionName) -> [OperatorDecision] {
    func id(of topic: TopicName) -> String? {
      if log.hasTopic(topic) { return try? log.topic(topic).id.description }
      return history.withLock {
        $0.entries[projection]?.revisions.last { $0.isExternal(topic) }?.id(of: topic)
      }
    }
    return engine.decisions.skips(of: projection).filter { $0.topicID == id(of: $0.partition.topic) }
  }

  func startLoop(_ name: String) throws -> EventLoop {
    try EventLoop.start(name: name, pool: loop.pool, time: time)
  }

  /// Closes a store and ends its loop. A failure loses nothing, since the log has the events.
  func close(_ store: Store?, on storeLoop: EventLoop) async {
    do { try await storeLoop.runUncancelled { try await store?.close() } } catch {
      logger.warning("closing read model failed", ["cause": .error(error)])
    }
    await storeLoop.shutdown()
  }

  func close(_ tables: OpenGeneration?) async {
    tables?.beginClosing()
    if let store = tables?.store { await close(store, on: store.loop) }
  }
}

/// The metrics that declared projections have in addition to those of all projections.
struct DeclaredMetrics: Sendable {
  fileprivate let rejected, unknown, changes: MetricFamily<Counter>
  let statements: MetricFamily<Histogram>
  let calls: MetricFamily<Counter>

  init(_ registry: MetricRegistry) {
    calls = registry.counter(
      "varve_projection_calls_total",
      help:
        "Calls of a declared projection to a target, by the class of the status, such as 2xx, or none without a response.",
      labels: ["projection", "target", "status"])
    statements = registry.histogram(
      "varve_projection_statement_seconds",
      help: "Time that the statements of a handler take, for a sample of its runs.",
      labels: ["projection", "handler"], buckets: .exponential(.seconds, first: 1000, factor: 4, count: 12))
    rejected = registry.counter(
      "varve_projection_rejected_total",
      help: "Events that a declared projection has rejected and passed over.",
      labels: ["projection", "cause"])
    unknown = registry.counter(
      "varve_projection_unknown_total", help: "Events for whose type a declared projection has no handler.",
      labels: ["projection"])
    changes = registry.counter(
      "varve_projection_changes_total", help: "Changes of rows that a declared projection has published.",
      labels: ["projection"])
  }
}

/// The metrics of one projection. They count the work on the tables in use only.
final class DeclaredCounts: Sendable {
  let common: ProjectionCounts
  let changes: Counter
  /// The requests that the guard has refused on this node, by constraint or code.
  let refusals = LockedValue<[String: Int64]>([:])
  let logger: Logger
  private let name: String
  private let unknown: Counter
  private let rejected: MetricFamily<Counter>
  private let loggedKinds = LockedValue<Set<String>>([])

  init(of projection: ProjectionName, _ context: DeclaredContext) {
    name = projection.text
    common = context.engine.metrics.counts(of: projection)
    changes = context.metrics.changes.with(name)
    unknown = context.metrics.unknown.with(name)
    rejected = context.metrics.rejected
    logger = context.logger.with(["projection": .string(name)])
  }

  func record(_ decoded: DecodedEvents, _ range: Range<Int>) {
    common.events.increment(by: UInt64(range.count))
    for index in range where decoded.events[index].runs.isEmpty {
      if decoded.events[index].isUnknown { unknown.increment() }
      guard let fault = decoded.faults[index] else { continue }
      rejected.with(name, fault.kind).increment()
      guard loggedKinds.withLock({ $0.insert(fault.kind).inserted }) else { continue }
      let event = decoded.rejected(index, because: fault.explanation)
      logger.warning(
        "event rejected",
        [
          "partition": .describing(event.partition), "offset": .int(Int(event.offset)),
          "cause": .string(event.cause),
        ])
    }
  }
}
