package import ClusterCalls
package import Disk
package import Observability
package import Runtime

/// The parts that all features of a process share. A node, a volume server, a worker, a mount and a command each have one.
package struct NodeContext: Sendable {
  package let logs: LoggingPipeline
  package let metrics = MetricRegistry()
  package let health = Health()
  package let loops: EventLoopGroup
  /// The loop of `loops` that runs background work. A periodic job on any other loop would wake one more thread.
  package var backgroundLoop: EventLoop { loops.loops[0] }
  /// The loop for periodic work that must go on while a job holds one of `loops`, such as health reports. It ends with the context.
  package var monitorLoop: EventLoop { monitors.loops[0] }
  /// Runs the short blocking calls of the periodic jobs on `backgroundLoop`.
  package let checks: BlockingBatcher
  private let monitors: EventLoopGroup
  /// True on a node of a cluster; false on a single node.
  let isInCluster: Bool
  /// The router of calls to and from the other nodes of a cluster.
  package let calls: CallRouter
  package let clock: NodeClock
  package var time: some TimeSource { clock }
  /// The data directory; the working directory for a process without a data directory.
  package let data: FilePath
  private let contributions = LockedValue<[any Sendable]>([])

  /// Starts the event loops.
  ///
  /// - Parameter leaderPatience: the time for which a call waits for a leader.
  package init(
    logs: LoggingPipeline, loops: EventLoopGroup.Configuration, data: FilePath, isInCluster: Bool,
    leaderPatience: Duration
  )
    throws
  {
    self.logs = logs
    self.isInCluster = isInCluster
    clock = NodeClock(isInCluster: isInCluster)
    var loops = loops
    loops.time = clock
    self.loops = try EventLoopGroup(loops)
    checks = BlockingBatcher(on: self.loops.loops[0])
    var monitors = EventLoopGroup.Configuration(loops: 1)
    monitors.name = "monitor"
    monitors.poolThreads = 1
    monitors.time = clock
    self.monitors = try EventLoopGroup(monitors)
    calls = CallRouter(on: self.loops, metrics: metrics, patience: leaderPatience)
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

  package func logger(_ module: String) -> Logger { logs.logger(module) }

  /// The local disks, for callers on event loops.
  package var fileSystem: AsyncFileSystem {
    AsyncFileSystem(LocalFileSystem(), pool: loops.pool, whenFull: .wait)
  }

  /// Hands a value to the shared parts of the process, which look it up by its type: a listener for the
  /// banner, or certificates for the status page. In `Feature.start` use `FeatureScope.provide`, because a
  /// start may be repeated.
  package func provide(_ value: some Sendable) { contributions.withLock { $0.append(value) } }

  /// The values of a type that were provided so far, in their order.
  package func provided<Value>(_ type: Value.Type) -> [Value] {
    contributions.withLock { $0 }.compactMap { $0 as? Value }
  }

}

extension BlockingPool {
  /// Runs work with untyped errors. Waits while the queue is full.
  package func perform<Output: Sendable>(_ work: @escaping @Sendable () throws -> Output) async throws
    -> Output
  {
    try await perform(whenFull: .wait, refusal: { $0 as any Error }) { () throws(any Error) in try work() }
  }
}
