import ClusterCalls
import CommandLine
package import Disk
package import Observability
import Projections
package import Runtime

/// The parts that all features of a process share. A node, a volume server, a worker, a mount and a command each have one.
package struct NodeContext: Sendable {
  package let logs: LoggingPipeline
  package let metrics = MetricRegistry()
  package let health = Health()
  package let loops: EventLoopGroup
  /// The way to the other nodes of a cluster.
  let calls: CallRouter
  let clock: NodeClock
  package var time: some TimeSource { clock }
  /// The data directory; the working directory for a process that has none.
  package let data: FilePath
  private let contributions = LockedValue<[any Sendable]>([])

  /// Starts logging and the event loops.
  package init(
    logging: LoggingConfiguration, loops: EventLoopGroup.Configuration = .server,
    data: FilePath = FilePath("."), isInCluster: Bool = false
  ) throws {
    logs = try Self.pipeline(logging)
    clock = NodeClock(isInCluster: isInCluster)
    var loops = loops
    loops.time = clock
    self.loops = try EventLoopGroup(loops)
    calls = CallRouter(on: self.loops, metrics: metrics, patience: Failover.waitMaximum)
    self.data = data
    _ = ProcessMetrics(registry: metrics)
    metrics.gauge(
      "varve_build_info", help: "The release of the program; always 1.", labels: ["version", "swift"],
      naming: .foreign
    ) {
      [([VarveVersion.text, VarveVersion.swift], 1)]
    }
    logs.register(in: metrics)
    health.register(in: metrics)
    PeriodicJobRegistry.process.register(in: metrics)
  }

  package init(_ configuration: NodeConfiguration) throws {
    var loops = EventLoopGroup.Configuration.server
    if configuration.runtime.loops > 0 { loops.loops = configuration.runtime.loops }
    loops.poolThreads = configuration.runtime.blockingThreads
    loops.poolQueueLimit = RuntimeConfiguration.blockingQueue
    try self.init(
      logging: configuration.log, loops: loops, data: FilePath(configuration.data),
      isInCluster: configuration.isInCluster)
  }

  package func logger(_ module: String) -> Logger { logs.logger(module) }

  /// The local disks, for callers on event loops.
  package var fileSystem: AsyncFileSystem {
    AsyncFileSystem(LocalFileSystem(), pool: loops.pool, whenFull: .wait)
  }

  /// Hands a value to the shared parts of the process, which ask for it by its type: a listener for the banner, or certificates
  /// for the status page. In `Feature.start` use `FeatureScope.provide`, because a start may be repeated.
  package func provide(_ value: some Sendable) { contributions.withLock { $0.append(value) } }

  /// The values of a type that were provided so far, in their order.
  package func provided<Value>(_ type: Value.Type) -> [Value] {
    contributions.withLock { $0 }.compactMap { $0 as? Value }
  }

  /// Creates the life cycle of the process and installs the crash report. Call it on the main thread.
  ///
  /// - Parameters:
  ///   - services: they start in this order, after the event loops, and stop in reverse.
  ///   - acceptsClients: false if the limit of connections is of no interest.
  package func node(
    _ services: [any Service], stopWithin: Duration = Node.Limits().stopWithin, acceptsClients: Bool = true
  ) throws -> Node {
    try CrashReport.install(logs: logs)
    var limits = Node.Limits()
    limits.stopWithin = stopWithin
    let eventLoops = EventLoopService(
      loops, metrics: metrics, logger: acceptsClients ? logger("node") : .disabled)
    let manager = try ServiceManager(
      loops: { loops.loops + provided(EventLoop.self) }, isRestarting: { isRestarting },
      logger: logger("lifecycle"))
    let node = try Node(
      services: [eventLoops] + services, logs: logs, health: health, limits: limits, manager: manager)
    for step in reloadSteps { node.onReload(step.name) { _ = try await loops.pool.perform(step.run) } }
    return node
  }

  /// Like `node(_:stopWithin:)`, for a process with the section `shutdown`.
  package func node(_ services: [any Service], shutdown: ShutdownConfiguration) throws -> Node {
    let drain: [any Service] =
      shutdown.drainDelay > .zero ? [DrainDelay(delay: shutdown.drainDelay, context: self)] : []
    return try node(services + drain, stopWithin: shutdown.drainDelay + shutdown.deadline)
  }

  /// True while a leader stops in order to come back as a follower.
  fileprivate var isRestarting: Bool { provided(ProcessRestart.self).first?.successor != nil }

  private static func pipeline(_ configuration: LoggingConfiguration) throws -> LoggingPipeline {
    let format: LoggingFormat = configuration.format == .json ? .json : .logfmt
    guard let file = configuration.file else {
      return try LoggingPipeline(
        sink: DescriptorSink.standardError(), format: format, levels: configuration.level)
    }
    do {
      return try LoggingPipeline(sink: try FileSink(path: file), format: format, levels: configuration.level)
    } catch let error as LoggingSinkError {
      throw CommandFailure(
        .cannotCreate, "opening the log file failed: \(error)", hint: "see the key log.file")
    }
  }
}

/// The service that stops first. While it waits, the node reports that it is not ready but serves all requests, so that load
/// balancers can take it out before it closes a port.
private struct DrainDelay: Service {
  let name = "drain"
  let delay: Duration
  let context: NodeContext

  func stop(deadline: MonotonicInstant) async {
    // A node that has failed cannot serve, and the caller of a transfer is waiting for the new leader.
    guard context.health.report.isLive, !context.isRestarting else { return }
    context.logger("lifecycle").info("waiting for load balancers", ["delay": .duration(delay)])
    do { try await context.time.sleep(for: delay) } catch { return }
  }
}

extension BlockingPool {
  /// Runs work whose errors nobody tells apart. Waits while the queue is full.
  func perform<Output: Sendable>(_ work: @escaping @Sendable () throws -> Output) async throws -> Output {
    try await perform(whenFull: .wait, refusal: { $0 as any Error }) { () throws(any Error) in try work() }
  }
}
