import CommandLine
import Observability
import Runtime

protocol FeatureEntry: Service {
  var isOnStandby: Bool { get }
  var isOpening: Bool { get }
  func wake()
  func standBy(until condition: (@Sendable () -> Bool)?) async throws
}

extension Feature {
  func service(in features: Features) -> any FeatureEntry { FeatureService(self, in: features) }
}

/// A feature as a service of the process. A feature that has to wait counts as started, so that the rest of
/// the node runs without it. A feature whose start is suspended until the node leads is reported as ready
/// meanwhile. A feature whose start has failed is not ready, and the start is repeated.
final class FeatureService<Started: Feature>: FeatureEntry {
  private static var retryInterval: Duration { .seconds(1) }
  /// The time for undoing a start that has failed.
  private static var undoTimeout: Duration { .seconds(5) }

  private enum Phase {
    case starting
    case waiting(reason: String)
    case standby
    case running(Started.Running, FeatureScope)
    case stopped
  }

  private struct Awaited {
    /// The condition for which the start is paused, if it can be tested from outside.
    var condition: (@Sendable () -> Bool)?
  }

  var name: String { Started.name }
  private let feature: Started
  private let features: Features
  private let phase = LockedValue(Phase.starting)
  private let isPaused = LockedValue(false)
  private let awaited = LockedValue(Awaited())
  /// The task that runs both phases of the start, in a serving process.
  private let task = LockedValue<Task<Void, any Error>?>(nil)
  /// A stream that ends when the next feature may start.
  private let turn = AsyncThrowingStream.makeStream(of: Never.self)
  private let wakeups = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
  /// A stream that ends when the feature has started, or is stopped.
  private let starting = AsyncStream.makeStream(of: Never.self)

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
    case .waiting(let reason):
      throw CommandFailure(.unavailable, "the feature \(name) has not started: \(reason)")
    case .stopped: throw CommandFailure(.unavailable, "the node is stopping")
    }
  }

  var isOpening: Bool { isOnStandby && !hasStarted && !isPaused.withLock { $0 } }

  func wake() { wakeups.continuation.yield() }

  func standBy(until condition: (@Sendable () -> Bool)?) async throws {
    awaited.withLock { $0.condition = condition }
    defer { awaited.withLock { $0.condition = nil } }
    if !hasStarted, case .waiting = phase.withLock({ exchange(&$0, with: .standby) }) {
      context.health.component(name).state = .ready
    }
    try await pause()
  }

  /// Lets the later features start, and waits for the next wakeup.
  private func pause() async throws {
    turn.continuation.finish()
    isPaused.withLock { $0 = true }
    for await _ in wakeups.stream { break }
    isPaused.withLock { $0 = false }
    try Task.checkCancellation()
  }

  // MARK: Starting

  func start() async throws {
    guard features.isServing else { return try await startCompletely() }
    let started = Task {
      do { try await startCompletely() } catch {
        turn.continuation.finish(throwing: error)
        throw error
      }
      turn.continuation.finish()
    }
    task.withLock { $0 = started }
    for try await _ in turn.stream {}
    guard Task.isCancelled else { return }
    started.cancel()
    // A feature that has started must not throw, because the node would not stop it.
    if case .failure(let error) = await started.result, !hasStarted { throw error }
  }

  private func startCompletely() async throws {
    while !hasStarted { try await attempt() }
    if let scope, scope.hasLeaderSteps { try await scope.waitUntilLeading() }
    features.wakeWaiting()
  }

  /// Returns when the feature has started, or when another attempt is due.
  private func attempt() async throws {
    let scope = FeatureScope(of: Started.self, in: features)
    do {
      publish(try await feature.start(scope), scope)
    } catch {
      let obstacle = scope.obstacle
      await scope.stop(deadline: context.time.monotonic.advanced(by: Self.undoTimeout))
      if let postponement = error as? Postponement {
        if !features.isServing || (postponement.isPermanent && lastReason == nil) { throw postponement.cause }
        return try await postpone(postponement.reason)
      }
      guard features.isServing, let obstacle else { throw error }
      try await postpone(obstacle)
      // Another start would only fail again, and not every step of a start is cheap to repeat.
      while let obstacle = scope.obstacle { try await postpone(obstacle) }
    }
  }

  private var lastReason: String? {
    if case .waiting(let reason) = phase.withLock({ $0 }) { reason } else { nil }
  }

  private func publish(_ running: Started.Running, _ scope: FeatureScope) {
    scope.publishContributions()
    let former = phase.withLock { exchange(&$0, with: .running(running, scope)) }
    starting.continuation.finish()
    if case .starting = former { return }
    if case .waiting(let reason) = former, scope.health.state == .notReady(reason: reason) {
      scope.health.state = .ready
    }
    context.logger("lifecycle").info("service ready", ["service": .string(name)])
    features.wakeWaiting()
  }

  private func postpone(_ reason: String) async throws {
    try Task.checkCancellation()
    let wasOnStandby = isOnStandby
    let isNew = reason != lastReason
    phase.withLock { $0 = .waiting(reason: reason) }
    context.health.component(name).state = .notReady(reason: reason)
    if isNew {
      context.logger("lifecycle").error(
        "service start postponed", ["service": .string(name), "cause": .string(reason)])
    }
    // The next feature on standby has waited for this feature.
    if wasOnStandby { features.wakeWaiting() }
    try await pause()
  }

  // MARK: Running and stopping

  func run() async throws {
    guard let task = task.withLock({ $0 }) else { preconditionFailure("a service runs after its start") }
    try await withThrowingDiscardingTaskGroup { group in
      group.addTask {
        let result = await withTaskCancellationHandler {
          await task.result
        } onCancel: {
          task.cancel()
        }
        if !task.isCancelled { try result.get() }
      }
      group.addTask { [self] in try await context.monitorLoop.run { try await self.retryUntilStarted() } }
      group.addTask { [self] in
        for await _ in starting.stream {}
        try await scope?.runJobs()
      }
    }
  }

  private func retryUntilStarted() async throws {
    while !hasStarted || isOnStandby {
      try await context.time.sleep(until: context.time.tick(in: Self.retryInterval))
      if awaited.withLock({ $0 }).condition?() ?? true { wake() }
    }
  }

  /// Stops the feature. A start in progress is cancelled, because it may rebuild tables for hours.
  func stop(deadline: MonotonicInstant) async {
    if let task = task.withLock({ $0 }) {
      task.cancel()
      _ = await task.result
    }
    let scope = scope
    phase.withLock { $0 = .stopped }
    starting.continuation.finish()
    await scope?.stop(deadline: deadline)
  }
}
