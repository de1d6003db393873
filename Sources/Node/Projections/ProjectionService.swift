package import Bangumi
package import Capture
package import Cluster
import CommandLine
package import Disk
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
  projection: CaptureProjection, readModel: ReplicaService<CaptureProjection>
)

/// The service that runs the projection engine with the node's domains, and reports its health. It starts after the
/// event log and stops before it.
///
/// A domain that cannot be opened does not end the node: it is tried again until it opens, and only the services that
/// need it wait (`DependentService`).
package final class ProjectionService: Service {
  /// A projection that a node may have.
  package enum Part: String, CaseIterable, Sendable {
    case cluster, sync, canal, catalogue, files
  }

  private static let interval = Duration.seconds(1)

  package let name = "projections"
  private let storage: ReadModelStorage
  private let log: EventLogService
  private let events: EventLocation
  private let parts: [Part]
  private let syncPolicy: SyncPolicy
  private let bangumiPolicy: BangumiPolicy
  private let hasGateways: Bool
  private let pool: BlockingPool
  private let logger: Logger
  private let metrics: MetricRegistry
  private let health: HealthComponent
  private let time: any TimeSource
  private let state = LockedValue(State())
  private let dependents = LockedValue<[AsyncStream<Void>.Continuation]>([])

  /// The engine with its connections.
  private struct Opened: Sendable {
    let engine: ProjectionEngine
    let leader: LeaderNode?
    /// The log, if it is in a Kafka cluster.
    let kafka: KafkaLog?
  }

  private struct State {
    /// Runs the connections to the catalogue of read models and to the followed node.
    var loop: EventLoop?
    var opened: Opened?
    var openParts: Set<Part> = []
    /// The errors of the last attempts to open the other parts.
    var failures: [Part: any Error] = [:]
    /// The error of the last access to the read models or to the Kafka cluster.
    var unavailability: (any Error)?
    var maintenance: Task<Void, Never>?
    var isStopping = false

    var cluster: DomainService<ClusterDomain>?
    var sync: DomainService<SyncDomain>?
    var canal: CapturedTablesService?
    var catalogue: DomainService<BangumiDomain>?
    var files: DomainService<NamespaceDomain>?
  }

  /// - Parameters:
  ///   - log: must be open when this service starts.
  ///   - events: the location of the domains' events.
  ///   - hasGateways: true if other nodes may serve the same spaces and append to this node's log.
  package init(
    _ storage: ReadModelStorage, log: EventLogService, events: EventLocation, parts: [Part],
    syncPolicy: SyncPolicy, bangumiPolicy: BangumiPolicy, hasGateways: Bool, pool: BlockingPool,
    logger: Logger, metrics: MetricRegistry,
    health: HealthComponent, time: any TimeSource
  ) {
    self.storage = storage
    self.log = log
    self.events = events
    self.parts = parts
    self.syncPolicy = syncPolicy
    self.bangumiPolicy = bangumiPolicy
    self.hasGateways = hasGateways
    self.pool = pool
    self.logger = logger
    self.metrics = metrics
    self.health = health
    self.time = time
  }

  /// nil before it is open, and when another node is followed, which accepts the commands.
  package var cluster: DomainService<ClusterDomain>? { state.withLock { $0.cluster } }

  /// The spaces of the sync server; nil before they are open.
  package var sync: DomainService<SyncDomain>? { state.withLock { $0.sync } }

  /// The captured tables; nil before they are open.
  package var canal: CapturedTablesService? { state.withLock { $0.canal } }

  /// The tables of Bangumi's API; nil before they are open.
  package var catalogue: DomainService<BangumiDomain>? { state.withLock { $0.catalogue } }

  /// The names of the file system; nil before they are open.
  package var files: DomainService<NamespaceDomain>? { state.withLock { $0.files } }

  func isOpen(_ part: Part) -> Bool { state.withLock { $0.openParts.contains(part) } }

  /// Returns the reason why a part is not open, or why it does not work; nil if it works.
  func failure(of part: Part) -> (any Error)? {
    let state = state.withLock { $0 }
    guard state.openParts.contains(part), let engine = state.opened?.engine else {
      return state.failures[part] ?? state.unavailability ?? EngineError.closed
    }
    let statuses = engine.statuses.filter { $0.projection.text == part.rawValue }
    if let error = statuses.compactMap(\.lastError).first { return error }
    guard case .ownLog = events else { return nil }
    // A domain learns of a failed partition only with its next command.
    for partition in log.log?.topics.flatMap(\.partitions) ?? []
    where partition.id == statuses.first?.partition {
      switch partition.status {
      case .open: continue
      case .stopped(let error), .readOnly(let error): return error
      }
    }
    return nil
  }

  /// Yields at once, after each check of the parts, and when a service that has waited for them has started.
  func changes() -> AsyncStream<Void> {
    let (changes, dependent) = AsyncStream<Void>.makeStream(bufferingPolicy: .bufferingNewest(1))
    dependents.withLock { $0.append(dependent) }
    dependent.yield()
    return changes
  }

  func notifyDependents() {
    for dependent in dependents.withLock({ $0 }) { dependent.yield() }
  }

  /// Rebuilds the tables of the file system if their topics were lost, and are complete again. Call it before the start.
  func followRestoredTopics(in log: EventLog) async throws {
    try await TemporaryEventLoop.with { loop in
      try await storage.with(.full, on: loop) { models in
        try await models.followRestoredTopic(of: try ClusterDomain(), in: log, on: loop)
        try await models.followRestoredTopic(of: try NamespaceDomain(time: time), in: log, on: loop)
      }
    }
  }

  /// Describes the error of a part. The engine's advice for lost events does not know that disks have copies of them.
  func describe(_ error: any Error, of part: Part) -> String {
    guard parts.contains(.files), part == .files || part == .cluster else { return "\(error)" }
    switch error as? EngineError {
    case .lost, .ahead: return "\(FilesNodeService.recoveryAdvice): \(error)"
    default: return "\(error)"
    }
  }

  // MARK: Service

  package func start() async throws {
    let loop = try EventLoop.start(name: "read-models", pool: pool, time: time)
    state.withLock { $0.loop = loop }
    await maintain(on: loop)
    // These are mistakes in the configuration, which no waiting cures.
    let errors = state.withLock { state in parts.compactMap { state.failures[$0] } + [state.unavailability] }
    if let mistake = errors.compactMap({ $0 as? CommandFailure }).first {
      await stop(deadline: time.monotonic)
      throw mistake
    }
    updateHealth()
  }

  package func run() async throws {
    // A rebuild may take long, and must neither delay the health reports nor the shutdown.
    state.withLock { state in
      guard let loop = state.loop, !state.isStopping else { return }
      state.maintenance = loop.spawn { [self] in
        while true {
          do throws(CancellationError) { try await time.sleep(for: Self.interval) } catch { return }
          await maintain(on: loop)
          updateHealth()
        }
      }
    }
    while true {
      try await time.sleep(for: Self.interval)
      updateHealth()
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    let maintenance = state.withLock { state in
      state.isStopping = true
      return state.maintenance
    }
    maintenance?.cancel()
    await maintenance?.value
    let (opened, loop) = state.withLock { state in
      defer { state = State(isStopping: true) }
      return (state.opened, state.loop)
    }
    if let opened { await close(opened) }
    await loop?.shutdown()
  }

  private func close(_ opened: Opened) async {
    do throws(EngineError) {
      try await opened.engine.close()
      logger.info("projections closed")
    } catch {
      // The next start applies the missing events.
      logger.error("closing projections failed", ["cause": .error(error)])
    }
    await opened.leader?.channel.close(within: .zero)
    await opened.kafka?.close()
    do throws(EngineError) {
      try await opened.engine.readModels.close()
    } catch {
      logger.error("closing read models failed", ["cause": .error(error)])
    }
  }

  // MARK: Opening

  /// Opens what is not open yet, and switches to rebuilt read models.
  private func maintain(on loop: EventLoop) async {
    do {
      let opened = try await openEngine(on: loop)
      for part in parts where !isOpen(part) { await attempt(part, in: opened) }
      if let kafka = opened.kafka, isOpen(.cluster) {
        // Until a command is refused, nothing else notices that the Kafka cluster does not respond.
        _ = try await kafka.extent(of: PartitionID(try TopicName(ClusterDomain.topicText), 0))
      }
      try await opened.engine.adoptCurrentTables()
      state.withLock { $0.unavailability = nil }
    } catch {
      let before = state.withLock { exchange(&$0.unavailability, with: error) }
      if before == nil && !Task.isCancelled {
        logger.error("log or read models unavailable, retrying", ["cause": .error(error)])
      }
    }
  }

  private func openEngine(on loop: EventLoop) async throws -> Opened {
    if let opened = state.withLock({ $0.opened }) { return opened }
    guard let log = log.log else { preconditionFailure("the event log must start first") }
    var configuration = ProjectionEngine.Configuration(readModels: try await storage.open(.full, on: loop))
    var (leader, kafka): (LeaderNode?, KafkaLog?)
    do {
      switch events {
      case .ownLog: break
      case .node(let node): leader = try LeaderNode(node, on: loop, logger: logger)
      case .kafka(let cluster, let data):
        let events: KafkaLog
        // Creating the client contacts no broker, so it fails for its settings only.
        do { events = try KafkaLog(cluster) } catch { throw CommandFailure(describing: error) ?? error }
        kafka = events
        try await KafkaDomainLog(events).replace(log, in: data)
      }
    } catch {
      await kafka?.close()
      try await configuration.readModels.close()
      throw error
    }
    if let leader { configuration.decisions = leader.events }
    if let kafka { configuration.decisions = KafkaDomainLog(kafka) }
    let engine = ProjectionEngine(
      configuration, log: log, pool: pool, time: time, logger: logger, registry: metrics)
    let opened = Opened(engine: engine, leader: leader, kafka: kafka)
    state.withLock { $0.opened = opened }
    logger.info("projections open", ["location": .string(engine.readModels.location)])
    return opened
  }

  private func attempt(_ part: Part, in opened: Opened) async {
    do {
      try await open(part, in: opened)
      let hadFailed = state.withLock { state in
        state.openParts.insert(part)
        return state.failures.removeValue(forKey: part) != nil
      }
      if hadFailed { logger.info("projection opened", ["projection": .string(part.rawValue)]) }
    } catch {
      let before = state.withLock { $0.failures.updateValue(error, forKey: part) }
      if before.map({ "\($0)" }) == "\(error)" || Task.isCancelled { return }
      logger.error(
        "opening projection failed, retrying",
        ["projection": .string(part.rawValue), "cause": .string(describe(error, of: part))])
    }
  }

  private func open(_ part: Part, in opened: Opened) async throws {
    guard let log = log.log else { preconditionFailure("the event log must start first") }
    let engine = opened.engine
    func open<Decider: Domain>(_ domain: Decider, isShared: Bool = false) async throws -> DomainService<
      Decider
    > {
      if let leader = opened.leader { return try await leader.open(domain, in: engine) }
      if let kafka = opened.kafka {
        return try await KafkaDomainLog(kafka).open(domain, in: engine, ownLog: log)
      }
      try await TopicBootstrap.ensure(domain, in: log)
      return try await engine.open(domain, isShared: isShared)
    }
    switch part {
    case .cluster:
      if let leader = opened.leader {
        _ = try await engine.follow(try ClusterDomain(), from: leader.events)
        return logger.info("following node", ["node": .describing(leader.at)])
      }
      let cluster = try await open(try ClusterDomain())
      state.withLock { $0.cluster = cluster }
    case .sync:
      let sync = try await open(try SyncDomain(syncPolicy), isShared: hasGateways)
      state.withLock { $0.sync = sync }
    case .canal:
      let projection = try CaptureProjection()
      try await TopicBootstrap.ensure(projection, in: log)
      let readModel = try await engine.follow(projection)
      state.withLock { $0.canal = (projection, readModel) }
    case .catalogue:
      let catalogue = try await open(
        try BangumiDomain(bangumiPolicy), isShared: hasGateways || parts.contains(.canal))
      state.withLock { $0.catalogue = catalogue }
    case .files:
      let files = try await open(try NamespaceDomain(time: time))
      state.withLock { $0.files = files }
    }
  }

  // MARK: Health

  /// Not ready while the storage is unavailable, or a projection is not open, has stopped, or is catching up.
  private func updateHealth() {
    let state = state.withLock { $0 }
    if state.isStopping { return }
    var reasons = state.unavailability.map { ["the log or the read models are unavailable: \($0)"] } ?? []
    for part in parts where state.opened != nil && !state.openParts.contains(part) {
      let origin = state.opened?.leader.map { " from the followed node \($0.at)" } ?? ""
      reasons.append(
        "opening \(part)\(origin): \(state.failures[part].map { describe($0, of: part) } ?? "in progress")")
    }
    if state.opened == nil && reasons.isEmpty { reasons = ["opening the read models"] }
    for status in state.opened?.engine.statuses ?? [] {
      if let error = status.lastError {
        reasons.append("\(status.projection), \(status.partition): \(error)")
      } else if status.backlog > 0 {
        reasons.append(
          "\(status.projection), \(status.partition): catching up, \(status.backlog) events left")
      }
    }
    health.state = reasons.isEmpty ? .ready : .notReady(reason: reasons.joined(separator: "; "))
    notifyDependents()
  }
}
