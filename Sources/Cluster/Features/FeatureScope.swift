package import Disk
package import Observability
package import Runtime

/// The scope of one running feature. It gives access to the feature's dependencies, and records what the
/// feature has started.
package final class FeatureScope: Sendable {
  private static let healthInterval = Duration.seconds(1)

  package let features: Features
  package let logger: Logger
  /// The feature's own health. It becomes ready after the start, unless the feature has set another state.
  package let health: HealthComponent
  private let name: String
  private let state = LockedValue(State())

  private struct State {
    var jobs: [@Sendable () async throws -> Void] = []
    var cleanups: [@Sendable (MonotonicInstant) async -> Void] = []
    var contributions: [any Sendable] = []
    var requirements: [@Sendable () -> String?] = []
    var leaderSteps: [@Sendable () async throws -> Void] = []
    var isStopping = false
  }

  init<Started: Feature>(of feature: Started.Type, in features: Features) {
    self.features = features
    name = Started.name
    logger = features.context.logger(Started.loggingModule)
    health = features.context.health.component(Started.name)
  }

  package var context: NodeContext { features.context }
  package var loops: EventLoopGroup { context.loops }
  package var metrics: MetricRegistry { context.metrics }
  package var time: some TimeSource { context.time }
  package var data: FilePath { context.data }

  /// False in a command that has started the feature for itself, and has no use for background work.
  package var isServing: Bool { features.isServing }

  /// True once the feature has begun to stop.
  package var isStopping: Bool { state.withLock { $0.isStopping } }

  // MARK: Needs

  /// Returns the running value of a feature that comes earlier in the list. While that feature has not
  /// started, this feature waits too.
  package func need<Needed: Feature>(_ feature: Needed.Type) async throws -> Needed.Running {
    try await standByMonitoring { [features] in !features.isOnStandby(feature) }
    require { [features] in features.obstacle(of: feature) }
    do {
      return try await features.running(feature)
    } catch {
      guard features.isWaiting(feature) else {
        // The needed feature may have finished its start since the failed lookup.
        if let running = features.started(feature) { return running }
        throw error
      }
      throw Postponement(reason: "waiting for \(Needed.name)", cause: error)
    }
  }

  /// Registers a dependency that may stop working, such as a domain. If the start fails while `obstacle`
  /// returns a reason, the feature waits until the obstacle is gone, instead of ending the node.
  package func require(_ obstacle: @escaping @Sendable () -> String?) {
    state.withLock { $0.requirements.append(obstacle) }
  }

  /// The first obstacle that a requirement reports. The search is eager: a lazy search would call a
  /// requirement twice, and crash if the reason disappeared between the calls.
  package var obstacle: String? { state.withLock { $0.requirements }.compactMap { $0() }.first }

  // MARK: Leadership

  /// True once the node leads and the earlier features have finished their second phase.
  package var mayLead: Bool { features.mayLead(name) }

  /// Suspends the start until a condition holds that depends on the other nodes. Waiting is not a failure,
  /// and the later features start meanwhile.
  package func standBy(until condition: () async throws -> Bool) async throws {
    while try await !condition() { try await features.standBy(name) }
  }

  /// Like `standBy(until:)`, for a condition that the monitor loop can test without waking the start.
  private func standByMonitoring(_ condition: @escaping @Sendable () -> Bool) async throws {
    while !condition() { try await features.standBy(name, until: condition) }
  }

  /// Ends the first phase of a feature that runs only on the leader. The node then leads until its process ends.
  package func waitUntilLeading() async throws {
    try await standByMonitoring { [features, name] in features.mayLead(name) }
    for step in state.withLock({ $0.leaderSteps }) { try await step() }
    state.withLock { $0.leaderSteps = [] }
  }

  /// Waits until tables can be opened. A follower must have caught up with the committed events at least
  /// once, or its tables could be ahead of its log, which would look like a loss.
  ///
  /// - Parameter hasTopic: returns true if the topic of the tables exists, which a follower cannot create.
  package func waitForLog(hasTopic: () -> Bool = { true }) async throws {
    try await standBy { features.isLeading ? mayLead : features.hasCaughtUp && hasTopic() }
  }

  /// Runs a step of the start that only a leader can take, for a feature that also runs on followers. On a
  /// follower the step is deferred until the node leads, and later features wait for it. An error in a
  /// deferred step ends the node.
  package func whenLeading(_ step: @escaping @Sendable () async throws -> Void) async throws {
    if mayLead && !hasLeaderSteps { return try await step() }
    state.withLock { $0.leaderSteps.append(step) }
  }

  package var hasLeaderSteps: Bool { state.withLock { !$0.leaderSteps.isEmpty } }

  // MARK: Work

  /// Hands a value to the shared parts of the process once the start has succeeded: see `NodeContext.provided`.
  package func provide(_ value: some Sendable) { state.withLock { $0.contributions.append(value) } }

  /// Adds a step for the stop. The steps run in reverse order, also after a start that has failed.
  package func onStop(_ cleanup: @escaping @Sendable (_ deadline: MonotonicInstant) async -> Void) {
    state.withLock { $0.cleanups.append(cleanup) }
  }

  /// Starts a task now, by default on the background loop. Cancelling it and waiting for its end is a step of the stop.
  package func spawn(on loop: EventLoop? = nil, _ body: @escaping @Sendable () async -> Void) {
    let task = (loop ?? context.backgroundLoop).spawn(body)
    onStop { _ in
      task.cancel()
      await task.value
    }
  }

  /// Repeats `work` on an event loop until the feature stops, as a job that operators find under its name. An error is logged, and
  /// the next run tries again.
  ///
  /// - Parameters:
  ///   - firstDelay: the pause before the first run; nil for the interval.
  ///   - isIdle: see `PeriodicJob.run(logger:isIdle:_:)`.
  @discardableResult
  package func every(
    _ interval: Duration, _ name: String, after firstDelay: Duration? = nil, on loop: EventLoop? = nil,
    isIdle: @autoclosure @escaping @Sendable () -> Bool = false,
    _ work: @escaping @Sendable () async throws -> Void
  ) -> PeriodicJob {
    let job = PeriodicJob(name, every: interval, after: firstDelay, time: time)
    spawn(on: loop) { [logger] in await job.run(logger: logger, isIdle: isIdle, work) }
    return job
  }

  /// Adds background work of a serving node, off the event loops. It begins after the start, and is cancelled
  /// after the last step of the stop. An error in the work ends the node.
  package func run(_ job: @escaping @Sendable () async throws -> Void) {
    state.withLock { $0.jobs.append(job) }
  }

  /// Like `run`, on the monitor loop. It is for periodic work that is short and never blocks.
  package func monitor(_ job: @escaping @Sendable () async throws -> Void) {
    run { [context] in try await context.monitorLoop.run(job) }
  }

  /// Starts a service of a lower layer as a part of this feature.
  package func start(_ service: some Service) async throws {
    try await service.start()
    run { try await service.run() }
    onStop { await service.stop(deadline: $0) }
  }

  /// Keeps the feature's health up to date while the node serves.
  package func reportHealth(_ current: @escaping @Sendable () async -> HealthState) {
    monitor { [self] in
      await PeriodicJob("health", every: Self.healthInterval, after: .zero, time: time).run {
        let found = await current()
        if !isStopping { health.state = found }
      }
    }
  }

  // MARK: Life cycle

  func publishContributions() {
    for value in state.withLock({ $0.contributions }) { context.provide(value) }
  }

  /// Runs the background work until the task is cancelled.
  func runJobs() async throws {
    try await withThrowingDiscardingTaskGroup { group in
      for job in state.withLock({ $0.jobs }) { group.addTask { try await job() } }
      group.addTask { [time] in try await time.sleep(until: .never) }
    }
  }

  func stop(deadline: MonotonicInstant) async {
    let cleanups = state.withLock { state in
      state.isStopping = true
      state.jobs = []
      return exchange(&state.cleanups, with: [])
    }
    for cleanup in cleanups.reversed() { await cleanup(deadline) }
  }
}
