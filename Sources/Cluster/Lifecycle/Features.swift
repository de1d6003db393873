import Backup
import CommandLine
import Disk
package import Observability
import Runtime

/// The features of a process. In a node they start in the order of their list; in a command each starts when it is first needed.
package final class Features: Sendable {
  private static let commandStopTimeout = Duration.seconds(30)

  package let context: NodeContext
  /// False in a command.
  package let isServing: Bool
  /// The configuration of the node; nil in a process with settings of its own, such as a volume server.
  package let configuration: NodeConfiguration?
  let isInCluster: Bool
  private let entries = LockedValue<[any FeatureEntry]>([])
  private let starts = KeyedMutex<String>()
  /// The lock that a command has taken.
  private let lock = LockedValue<DataDirectory?>(nil)

  /// The features of a serving process, in the order of their start.
  package init(_ features: [any Feature], in context: NodeContext, configuration: NodeConfiguration? = nil) {
    self.context = context
    self.configuration = configuration
    isServing = true
    isInCluster = configuration?.isInCluster ?? false
    let services = features.map { $0.service(in: self) }
    entries.withLock { $0 = services }
  }

  /// Locks the data directory for a command, until `close`. Only warnings are logged.
  init(lockingForCommand configuration: NodeConfiguration, isRestoring: Bool = false) throws {
    if !isRestoring { try RestoreTarget.requireFinished(configuration.dataPath) }
    try configuration.logDirectories.requireOwnFormat()
    try configuration.checkCombinations()
    var configuration = configuration
    configuration.log.level = LogLevels(.warning)
    var directory: DataDirectory? = try DataDirectory(
      LocalFileSystem(), at: configuration.dataPath, time: SystemTime())
    context = try NodeContext(configuration)
    self.configuration = configuration
    isServing = false
    isInCluster = configuration.isInCluster
    lock.withLock { $0 = directory.take() }
  }

  /// The features as the services of `NodeContext.node`.
  package var services: [any Service] { entries.withLock { $0 } }

  /// Returns the running value of a feature. Throws if the feature is off, or if the node has not started it yet. In a command, this
  /// starts the feature and those that it needs.
  package func running<Needed: Feature>(_ feature: Needed.Type) async throws -> Needed.Running {
    if !isServing { try await starts.withLock(Needed.name) { try await startIfMissing(feature) } }
    guard let service = service(of: feature) else {
      let key = configuration.flatMap { (feature as? any NodeFeature.Type)?.keyToEnable(in: $0) }
      throw CommandFailure(.configuration, "the feature \(Needed.name) is off", hint: key.map { "set \($0)" })
    }
    return try service.running()
  }

  /// The running value of a feature if it has started. Unlike `running`, it starts nothing.
  package func started<Found: Feature>(_ feature: Found.Type) -> Found.Running? {
    try? service(of: feature)?.running()
  }

  /// True for a feature that is on, but does not run.
  func isWaiting(_ feature: (some Feature).Type) -> Bool { service(of: feature)?.hasStarted == false }

  func isOnStandby(_ feature: (some Feature).Type) -> Bool { service(of: feature)?.isOnStandby == true }

  /// The name of the first feature that waits for the node to lead its cluster.
  var firstOnStandby: String? { entries.withLock { $0 }.first { $0.isOnStandby }?.name }

  /// True if the node leads, and no earlier feature is still on standby. So a new leader starts its features in the same order as
  /// a single node.
  func mayLead(_ name: String) -> Bool {
    if !isInCluster { return true }
    return isLeading && !entries.withLock { $0 }.prefix { $0.name != name }.contains { $0.isOnStandby }
  }

  /// The reason why something that a running feature requires has stopped working; nil if all of it works.
  func obstacle(of feature: (some Feature).Type) -> String? { service(of: feature)?.scope?.obstacle }

  /// Lets the features that wait try again at once.
  func wakeWaiting() {
    for entry in entries.withLock({ $0 }) { entry.wake() }
  }

  private func service<Found: Feature>(of feature: Found.Type) -> FeatureService<Found>? {
    entries.withLock { $0 }.lazy.compactMap { $0 as? FeatureService<Found> }.first
  }

  // MARK: Commands

  /// Locks the data directory for a command, runs `body`, and stops the features that `body` has asked for.
  package static func with<Result: Sendable>(
    _ configuration: NodeConfiguration, isRestoring: Bool = false, _ body: (Features) async throws -> Result
  ) async throws -> Result {
    let features = try Features(lockingForCommand: configuration, isRestoring: isRestoring)
    return try await withCleanup({ try await body(features) }, cleanup: { try await features.close() })
  }

  private func startIfMissing(_ feature: (some Feature).Type) async throws {
    guard service(of: feature) == nil, let configuration, let type = feature as? any NodeFeature.Type,
      type.isEnabled(in: configuration)
    else { return }
    let service = try type.init(configuration, context).service(in: self)
    try await service.start()
    // The features that it needs were added during its start, so they stop after it.
    entries.withLock { $0.append(service) }
  }

  func close() async throws {
    let deadline = context.time.monotonic.advanced(by: Self.commandStopTimeout)
    while let service = entries.withLock({ $0.popLast() }) { await service.stop(deadline: deadline) }
    await context.loops.shutdown()
    _ = context.logs.close(within: Node.Limits().flushWithin)
    try lock.withLock { try $0.take()?.release() }
  }
}

private protocol FeatureEntry: Service {
  var isOnStandby: Bool { get }
  func wake()
}

extension Feature {
  fileprivate func service(in features: Features) -> any FeatureEntry { FeatureService(self, in: features) }
}

/// A feature as a service of the process. A feature that has to wait counts as started, so that the rest of the node runs without
/// it. Its start is repeated, and it is not ready meanwhile, unless it only waits for the node to lead its cluster.
private final class FeatureService<Started: Feature>: FeatureEntry {
  private static var retryInterval: Duration { .seconds(1) }
  /// The time for undoing a start that has failed.
  private static var undoTimeout: Duration { .seconds(5) }

  private enum Phase {
    case starting
    /// `failed` is the scope of the last start, if something that it required had stopped working.
    case waiting(reason: String, failed: FeatureScope?)
    case standby
    case running(Started.Running, FeatureScope)
    case stopped
  }

  var name: String { Started.name }
  private let feature: Started
  private let features: Features
  private let phase = LockedValue(Phase.starting)
  /// Keeps `stop` from running during a start.
  private let mutex = AsyncMutex()
  private let wakeups = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
  /// Ends when the feature has started, or is stopped.
  private let starting = AsyncStream.makeStream(of: Never.self)
  private let stopping = AsyncStream.makeStream(of: Never.self)

  init(_ feature: Started, in features: Features) {
    self.feature = feature
    self.features = features
  }

  private var context: NodeContext { features.context }

  var scope: FeatureScope? {
    if case .running(_, let scope) = phase.withLock({ $0 }) { scope } else { nil }
  }

  var hasStarted: Bool { scope != nil }

  var isOnStandby: Bool {
    switch phase.withLock({ $0 }) {
    case .standby: true
    case .running(_, let scope): scope.hasLeaderSteps
    case .starting, .waiting, .stopped: false
    }
  }

  func running() throws -> Started.Running {
    switch phase.withLock({ $0 }) {
    case .running(let running, _): return running
    case .standby where !features.isLeading: throw features.notLeader
    case .starting, .standby: throw CommandFailure(.unavailable, "the feature \(name) is still starting")
    case .waiting(let reason, _):
      throw CommandFailure(.unavailable, "the feature \(name) has not started: \(reason)")
    case .stopped: throw CommandFailure(.unavailable, "the node is stopping")
    }
  }

  func wake() { wakeups.continuation.yield() }

  // MARK: Service

  func start() async throws {
    await mutex.lock()
    defer { mutex.unlock() }
    let wasOnStandby = isOnStandby
    // The next feature on standby has waited for this one.
    defer { if wasOnStandby && !isOnStandby { features.wakeWaiting() } }
    var lastReason: String?
    switch phase.withLock({ $0 }) {
    case .starting, .standby: break
    case .waiting(let reason, let failed):
      // Another start would only fail again, and not every step of a start is cheap to repeat.
      if let obstacle = failed?.obstacle { return postpone(obstacle, after: reason, failed: failed) }
      lastReason = reason
    case .running(_, let scope):
      if features.mayLead(name) { try await scope.runLeaderSteps() }
      return
    case .stopped: return
    }
    let scope = FeatureScope(of: Started.self, in: features)
    do {
      let running = try await feature.start(scope)
      scope.publishContributions()
      phase.withLock { $0 = .running(running, scope) }
      starting.continuation.finish()
    } catch {
      let obstacle = scope.obstacle
      await scope.stop(deadline: context.time.monotonic.advanced(by: Self.undoTimeout))
      if let postponement = error as? Postponement {
        if !features.isServing || (postponement.isPermanent && lastReason == nil) { throw postponement.cause }
        if postponement.isStandby {
          phase.withLock { $0 = .standby }
          if lastReason != nil { scope.health.state = .ready }
          return
        }
        return postpone(postponement.reason, after: lastReason, failed: nil)
      }
      guard features.isServing, let obstacle else { throw error }
      return postpone(obstacle, after: lastReason, failed: scope)
    }
    guard lastReason != nil || wasOnStandby else { return }
    if let lastReason, scope.health.state == .notReady(reason: lastReason) { scope.health.state = .ready }
    context.logger("lifecycle").info("service ready", ["service": .string(name)])
    features.wakeWaiting()
  }

  private func postpone(_ reason: String, after lastReason: String?, failed: FeatureScope?) {
    phase.withLock { $0 = .waiting(reason: reason, failed: failed) }
    if Task.isCancelled { return }
    context.health.component(name).state = .notReady(reason: reason)
    if reason == lastReason { return }
    context.logger("lifecycle").error(
      "service start postponed", ["service": .string(name), "cause": .string(reason)])
  }

  func run() async throws {
    try await withThrowingDiscardingTaskGroup { group in
      if !isComplete { group.addTask { [self] in try await repeatStart() } }
      group.addTask { [self] in
        for await _ in starting.stream {}
        try await scope?.runJobs()
      }
    }
  }

  private var isComplete: Bool { hasStarted && !isOnStandby }

  /// Returns when the start is complete, or when the feature is stopped. A start may rebuild tables for hours, so the stop cancels it.
  private func repeatStart() async throws {
    try await withThrowingTaskGroup(of: Void.self) { group in
      group.addTask { [self] in
        for await _ in wakeups.stream {
          try await start()
          if isComplete { return }
        }
      }
      group.addTask { [self] in
        while true {
          try await context.time.sleep(for: Self.retryInterval)
          wake()
        }
      }
      group.addTask { [self] in for await _ in stopping.stream {} }
      defer { group.cancelAll() }
      try await group.next()
    }
  }

  func stop(deadline: MonotonicInstant) async {
    stopping.continuation.finish()
    await mutex.lock()
    defer { mutex.unlock() }
    let scope = scope
    phase.withLock { $0 = .stopped }
    starting.continuation.finish()
    await scope?.stop(deadline: deadline)
  }
}
