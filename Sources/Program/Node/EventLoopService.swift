package import Observability
package import Runtime

/// The event loops as a service that starts first and stops last. It also reports on their descriptors, and on jobs that hold them.
package struct EventLoopService: Service {
  private static let warningInterval = Duration.seconds(10)
  private static let sampleInterval = Duration.milliseconds(250)
  #if QUICK || DEBUG
    private static let holdLimit = Duration.seconds(4)
  #else
    private static let holdLimit = Duration.milliseconds(200)
  #endif
  private static let limitHint =
    "raise the hard limit of open files: LimitNOFILE= in systemd, --ulimit nofile= in Docker, or ulimit -n"

  private let group: EventLoopGroup
  private let monitorLoop: EventLoop
  private let logger: Logger
  package var name: String { "loops" }

  /// Registers the metrics of the loops.
  package init(
    _ group: EventLoopGroup, watchedFrom monitorLoop: EventLoop, metrics: MetricRegistry, logger: Logger
  ) {
    self.group = group
    self.monitorLoop = monitorLoop
    self.logger = logger
    Self.register(group, in: metrics)
    Self.registerDescriptors(of: group, in: metrics)
  }

  package func start() async throws {
    let budget = group.descriptors
    var fields: LoggingFields = ["limit": .int(budget.limit), "connections": .int(budget.clients)]
    if budget.limit >= DescriptorBudget.recommendedLimit { return logger.info("descriptor limit", fields) }
    fields.append("hint", .string(Self.limitHint))
    logger.warning("descriptor limit is low", fields)
  }

  package func run() async throws {
    await monitorLoop.run {
      await withDiscardingTaskGroup { tasks in
        tasks.addTask { await watchJobs() }
        await watchConnections()
      }
    }
  }

  private func watchJobs() async {
    var detectors = group.loops.map { _ in LoopHoldDetector(limit: Self.holdLimit) }
    let job = PeriodicJob("held-loops", every: Self.sampleInterval, time: SystemTime())
    await job.run(logger: logger, isIdle: { detectors.allSatisfy(\.isIdle) }) {
      for (index, loop) in group.loops.enumerated() {
        guard let held = detectors[index].observe(loop.sample()) else { continue }
        logger.log(
          held < Self.holdLimit * LoopHoldDetector.escalation ? .warning : .error, "event loop is held",
          [
            "loop": .int(index), "cpu_ms": .int(Int(held / .milliseconds(1))),
            "hint": .string(
              "one job delays all connections of this loop; please report this, with the requests of that time"
            ),
          ])
      }
    }
  }

  /// Warns while clients wait for descriptors.
  private func watchConnections() async {
    var reported: UInt64 = 0
    await PeriodicJob("connection-limit", every: Self.warningInterval, time: SystemTime()).run {
      let waits = group.clientConnections.statistics.waits
      if waits == reported { return }
      reported = waits
      logger.warning(
        "connection limit reached, closing idle connections",
        ["connections": .int(group.descriptors.clients), "hint": .string(Self.limitHint)])
    }
  }

  package func stop(deadline: MonotonicInstant) async { await group.shutdown() }

  private static func registerDescriptors(of group: EventLoopGroup, in registry: MetricRegistry) {
    let budget = group.descriptors
    let connections = group.clientConnections
    let shares = ["clients": budget.clients, "admin": budget.admin, "log": budget.log, "other": budget.other]
    registry.gauge(
      "varve_descriptor_budget", help: "Shares of the limit of open files.", labels: ["share"]
    ) { shares.map { (labels: [$0.key], value: Double($0.value)) } }
    registry.gauge("varve_client_connections", help: "Open connections of all ports except the admin port.") {
      Double(connections.statistics.open)
    }
    registry.counter(
      "varve_client_connection_waits_total", help: "Times that a new connection waited for a descriptor."
    ) { Double(connections.statistics.waits) }
    registry.counter(
      "varve_client_connection_evictions_total", help: "Idle connections that were closed for new ones."
    ) { Double(connections.statistics.evictions) }
  }

  private static func register(_ group: EventLoopGroup, in registry: MetricRegistry) {
    @Sendable func each(_ read: (EventLoopStatistics) -> Double) -> [(labels: [String], value: Double)] {
      group.loops.map { (["\($0.index)"], read($0.statistics)) }
    }
    registry.counter(
      "varve_loop_turns_total", help: "Turns of the event loop: calls to epoll_wait.", labels: ["loop"]
    ) { each { Double($0.turns) } }
    registry.counter(
      "varve_loop_jobs_total", help: "Pieces of tasks run between two suspensions.", labels: ["loop"]
    ) { each { Double($0.jobs) } }
    registry.counter(
      "varve_loop_busy_seconds_total", help: "Time an event loop spent running jobs.", labels: ["loop"]
    ) { each { Double($0.busyNanoseconds) / 1e9 } }
    registry.gauge(
      "varve_loop_sockets", help: "Sockets open on the loop.", labels: ["loop"]
    ) { each { Double($0.sockets) } }
    registry.gauge(
      "varve_loop_tasks", help: "Tasks started on the loop that have not ended.", labels: ["loop"]
    ) { each { Double($0.tasks) } }
    registry.gauge(
      "varve_loop_turn_seconds_maximum", help: "The longest time the loop was away from the kernel.",
      labels: ["loop"]
    ) { each { Double($0.turnNanosecondsMaximum) / 1e9 } }
    registry.gauge(
      "varve_loop_timer_lag_seconds_maximum", help: "The latest that a timer fired after its deadline.",
      labels: ["loop"]
    ) { each { Double($0.timerLagNanosecondsMaximum) / 1e9 } }
  }
}
