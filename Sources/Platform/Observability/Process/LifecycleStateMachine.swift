/// The state machine of a group, without threads, clocks or signals: `handle` maps events to actions, which
/// `ServiceGroupLoop` executes.
///
/// `idle → starting → running → stopping → finished`
///
/// Services are numbered in the order in which they start. A failed service stops the group at any time; the
/// first failure determines the exit.
struct LifecycleStateMachine {
  enum Event: Equatable {
    /// `ServiceGroup.run` was called.
    case begun
    /// A service's `start` returned.
    case started(Int)
    /// A service's `start` threw.
    case startFailed(Int, cause: String)
    /// A service's `run` returned, or threw when there is a cause.
    case ended(Int, cause: String?)
    /// A service's `stop` returned.
    case stopReturned(Int)
    /// SIGINT or SIGTERM; nil for `ServiceGroup.stop`.
    case stopRequested(signal: Int32?)
    /// SIGHUP.
    case reloadRequested
    /// The reload handlers have finished.
    case reloaded
    /// The deadline for stopping has passed.
    case deadlinePassed
  }

  /// An action for `ServiceGroupLoop`, to be executed in order.
  enum Action: Equatable {
    case start(Int)
    case run(Int)
    /// All services are ready.
    case announceReady
    /// The group is not ready any more and its deadline for stopping starts. The signal is the cause, if any.
    case beginStopping(signal: Int32?)
    /// Cancel the task that runs the service's `start`.
    case cancelStart(Int)
    case stop(Int)
    /// Cancel the task that runs the service's `run`: its `stop` has returned.
    case cancelRun(Int)
    case announceStopped(Int)
    /// The service's `start` threw after it was cancelled.
    case announceStartCancelled(Int, cause: String)
    /// The service failed while starting, running or stopping.
    case announceFailure(Int, cause: String)
    case reload
    /// The group has ended. `unstopped` lists the services that have not stopped, first the one that the group
    /// waited for.
    case finish(Ending, unstopped: [Int])
  }

  enum StopReason: Equatable {
    case asked(signal: Int32?)
    case startFailed(Int, cause: String)
    case crashed(Int, cause: String)
  }

  enum Ending: Equatable {
    case stopped
    case startFailed(Int, cause: String)
    case crashed(Int, cause: String)
    case overdue
    case forced(signal: Int32)
  }

  private enum Phase: Equatable {
    case idle, starting, running
    case stopping(StopReason)
    case finished
  }

  private enum ServicePhase: Equatable {
    case waiting, starting, running, stopped
    case stopping(hasReturned: Bool, hasEnded: Bool)
  }

  /// The cause for a service whose `run` returned before `stop` was called.
  static let unexpectedExit = "exited unexpectedly"

  private var phase = Phase.idle
  private var services: [ServicePhase]
  private var stopSignals = 0
  private var isReloading = false
  private var isReloadWanted = false

  init(serviceCount: Int) { services = Array(repeating: .waiting, count: serviceCount) }

  /// Returns the actions for an event; none after `finish`.
  mutating func handle(_ event: Event) -> [Action] {
    if phase == .finished { return [] }
    switch event {
    case .begun:
      precondition(phase == .idle, "a node runs once")
      phase = .starting
      return startNext()
    case .started(let index): return started(index)
    case .startFailed(let index, let cause): return startFailed(index, cause)
    case .ended(let index, let cause): return ended(index, cause)
    case .stopReturned(let index): return stopReturned(index)
    case .stopRequested(let signal): return stopRequested(signal)
    case .reloadRequested:
      isReloadWanted = true
      return reloadIfWanted()
    case .reloaded:
      isReloading = false
      return reloadIfWanted()
    case .deadlinePassed:
      guard case .stopping(let reason) = phase else { return [] }
      return finish(ending(for: reason, otherwise: .overdue))
    }
  }

  // MARK: Starting

  private mutating func startNext() -> [Action] {
    guard let next = services.firstIndex(of: .waiting) else {
      phase = .running
      return [.announceReady] + reloadIfWanted()
    }
    services[next] = .starting
    return [.start(next)]
  }

  private mutating func started(_ index: Int) -> [Action] {
    precondition(services[index] == .starting, "a service that was not starting started")
    if case .stopping = phase {
      // The cancelled start succeeded: the service never ran, but has to be stopped.
      services[index] = .stopping(hasReturned: false, hasEnded: true)
      return [.stop(index)]
    }
    services[index] = .running
    return [.run(index)] + startNext()
  }

  private mutating func startFailed(_ index: Int, _ cause: String) -> [Action] {
    precondition(services[index] == .starting, "a service that was not starting failed to start")
    services[index] = .stopped
    if case .stopping = phase { return [.announceStartCancelled(index, cause: cause)] + stopNext() }
    return [.announceFailure(index, cause: cause)] + beginStopping(.startFailed(index, cause: cause))
  }

  // MARK: Running

  private mutating func ended(_ index: Int, _ cause: String?) -> [Action] {
    switch services[index] {
    case .running:
      services[index] = .stopped
      return crash(index, cause ?? Self.unexpectedExit)
    case .stopping(let hasReturned, _):
      services[index] = .stopping(hasReturned: hasReturned, hasEnded: true)
      // An error while stopping is a failure too.
      let failure = cause.map { crash(index, $0) } ?? []
      return failure + stoppedIfDone(index)
    case .waiting, .starting, .stopped:
      preconditionFailure("a service that did not run ended")
    }
  }

  private mutating func reloadIfWanted() -> [Action] {
    guard phase == .running, isReloadWanted, !isReloading else { return [] }
    isReloadWanted = false
    isReloading = true
    return [.reload]
  }

  // MARK: Stopping

  private mutating func stopRequested(_ signal: Int32?) -> [Action] {
    if signal != nil { stopSignals += 1 }
    if stopSignals > 1, let signal { return finish(.forced(signal: signal)) }
    if case .stopping = phase { return [] }
    return beginStopping(.asked(signal: signal))
  }

  /// Handles a failed service: stops the group, or records the failure as the reason for the current stop.
  private mutating func crash(_ index: Int, _ cause: String) -> [Action] {
    let announcement = Action.announceFailure(index, cause: cause)
    guard case .stopping(let current) = phase else {
      return [announcement] + beginStopping(.crashed(index, cause: cause))
    }
    if case .asked = current { phase = .stopping(.crashed(index, cause: cause)) }
    return [announcement]
  }

  private mutating func beginStopping(_ reason: StopReason) -> [Action] {
    phase = .stopping(reason)
    var signal: Int32?
    if case .asked(let asked) = reason { signal = asked }
    var actions: [Action] = [.beginStopping(signal: signal)]
    if let starting = services.firstIndex(of: .starting) {
      // The other services are stopped once this start has ended.
      actions.append(.cancelStart(starting))
      return actions
    }
    return actions + stopNext()
  }

  /// Stops the last running service; ends the group when none is left.
  private mutating func stopNext() -> [Action] {
    if services.indices.contains(where: { services[$0] == .starting || isStopping($0) }) { return [] }
    if let last = services.lastIndex(of: .running) {
      services[last] = .stopping(hasReturned: false, hasEnded: false)
      return [.stop(last)]
    }
    guard case .stopping(let reason) = phase else { preconditionFailure("stopped without a reason") }
    return finish(ending(for: reason, otherwise: .stopped))
  }

  private mutating func stopReturned(_ index: Int) -> [Action] {
    guard case .stopping(false, let hasEnded) = services[index] else {
      preconditionFailure("a service that was not told to stop did")
    }
    services[index] = .stopping(hasReturned: true, hasEnded: hasEnded)
    return hasEnded ? stoppedIfDone(index) : [.cancelRun(index)]
  }

  private mutating func stoppedIfDone(_ index: Int) -> [Action] {
    guard services[index] == .stopping(hasReturned: true, hasEnded: true) else { return [] }
    services[index] = .stopped
    return [.announceStopped(index)] + stopNext()
  }

  // MARK: Ending

  private func ending(for reason: StopReason, otherwise: Ending) -> Ending {
    switch reason {
    case .asked: otherwise
    case .startFailed(let index, let cause): .startFailed(index, cause: cause)
    case .crashed(let index, let cause): .crashed(index, cause: cause)
    }
  }

  private mutating func finish(_ ending: Ending) -> [Action] {
    phase = .finished
    // The group waits for at most one service at a time; the others are still running.
    let waitedFor = services.indices.filter { services[$0] == .starting || isStopping($0) }
    let running = services.indices.reversed().filter { services[$0] == .running }
    return [.finish(ending, unstopped: waitedFor + running)]
  }

  private func isStopping(_ index: Int) -> Bool {
    if case .stopping = services[index] { true } else { false }
  }
}
