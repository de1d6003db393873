import CLinux
import Glibc
import Runtime

/// The main loop of a group: polls for signals and events, passes them to the state machine and executes its
/// actions. Confined to the thread that calls `run`.
///
/// Services run in tasks of the global executor and only post events, so a service that blocks its thread
/// cannot delay a second signal or the deadline.
final class ServiceGroupLoop {
  private let group: ServiceGroup
  private let log: Logger
  private let time = SystemTime()
  private let signals: Int32?
  private let groupHealth: HealthComponent
  private let serviceHealth: [HealthComponent]
  /// The services that have thrown a `Misconfiguration`.
  private let misconfigured = LockedValue<Set<Int>>([])
  private var machine: LifecycleStateMachine
  private var startTasks: [Int: Task<Void, Never>] = [:]
  private var runTasks: [Int: Task<Void, Never>] = [:]
  private var serviceSince: [MonotonicInstant]
  private var groupSince: MonotonicInstant
  private var deadline: MonotonicInstant?
  private var status: ServiceGroupExit?
  private var reaper = OrphanReaper()
  /// Nil if there is no periodic work.
  private var nextTick: MonotonicInstant?

  init(group: ServiceGroup) throws(LifecycleError) {
    self.group = group
    log = group.logs.logger("lifecycle")
    machine = LifecycleStateMachine(serviceCount: group.services.count)
    groupHealth = group.health.component("node")
    serviceHealth = group.services.map { group.health.component($0.name) }
    groupSince = time.monotonic
    serviceSince = Array(repeating: groupSince, count: group.services.count)
    guard group.handlesSignals else {
      signals = nil
      return
    }
    ProcessSignals.block()
    var set = ProcessSignals.handledSet()
    let descriptor = clinux_signal_descriptor(&set)
    guard descriptor >= 0 else { throw .cannotWaitForSignals(errno: errno) }
    signals = descriptor
  }

  deinit { if let signals { close(signals) } }

  func run() -> ServiceGroupExit {
    handle(.begun)
    tick()
    while true {
      if let status { return status }
      waitForEvents()
      for signal in pendingSignals() {
        log.info("signal", ["signal": .string(ProcessSignals.name(signal))])
        handle(signal == SIGHUP ? .reloadRequested : .stopRequested(signal: signal))
      }
      for event in group.eventQueue.take() { handle(event) }
      if let deadline, time.monotonic >= deadline { handle(.deadlinePassed) }
      if let nextTick, time.monotonic >= nextTick { tick() }
    }
  }

  private func tick() {
    guard group.manager != nil || reaper != nil else { return }
    group.manager?.tick(group.health.report)
    reaper?.reap()
    nextTick = time.monotonic.advanced(by: group.manager?.interval ?? .seconds(1))
  }

  // MARK: Waiting

  private func waitForEvents() {
    var entries = [pollfd(fd: group.eventQueue.descriptor, events: Int16(POLLIN), revents: 0)]
    if let signals { entries.append(pollfd(fd: signals, events: Int16(POLLIN), revents: 0)) }
    var timeout: Int32 = -1
    if let deadline = [deadline, nextTick].compactMap(\.self).min() {
      // Rounded up to avoid a busy loop in the last millisecond.
      let remaining = deadline.since(time.monotonic).wholeNanoseconds
      timeout = Int32(clamping: (remaining + 999_999) / 1_000_000)
    }
    if poll(&entries, nfds_t(entries.count), timeout) < 0 {
      precondition(errno == EINTR, "poll failed on the node's own descriptors: errno \(errno)")
    }
  }

  private func pendingSignals() -> [Int32] {
    guard let signals else { return [] }
    var pending: [Int32] = []
    while true {
      let signal = clinux_signal_next(signals)
      if signal <= 0 { return pending }
      pending.append(signal)
    }
  }

  // MARK: Actions

  private func handle(_ event: LifecycleStateMachine.Event) {
    if event == .reloaded { group.manager?.announceReady() }
    for action in machine.handle(event) { perform(action) }
  }

  private func perform(_ action: LifecycleStateMachine.Action) {
    switch action {
    case .start(let index): start(index)
    case .run(let index): run(index)
    case .announceReady:
      groupHealth.state = .ready
      log.info("node ready", ["services": .int(group.services.count), "took": took(since: groupSince)])
      group.manager?.announceReady()
      group.callReadyHandlers()
    case .beginStopping(let signal): beginStopping(signal)
    case .cancelStart(let index): startTasks[index]?.cancel()
    case .cancelRun(let index): runTasks[index]?.cancel()
    case .stop(let index): stop(index)
    case .announceStopped(let index):
      // Keep the reason of a failed service.
      if case .notReady = serviceHealth[index].state {
        serviceHealth[index].state = .notReady(reason: "stopped")
      }
      log.info("service stopped", ["service": name(index), "took": took(since: serviceSince[index])])
    case .announceStartCancelled(let index, let cause):
      serviceHealth[index].state = .notReady(reason: "stopped")
      log.info("service start cancelled", ["service": name(index), "cause": .string(cause)])
    case .announceFailure(let index, let cause):
      serviceHealth[index].state = .failed(reason: cause)
      log.error("service failed", ["service": name(index), "cause": .string(cause)])
    case .reload: reload()
    case .finish(let ending, let unstopped): finish(ending, unstopped)
    }
  }

  private func start(_ index: Int) {
    log.debug("starting service", ["service": name(index)])
    serviceSince[index] = time.monotonic
    let service = group.services[index]
    let eventQueue = group.eventQueue
    startTasks[index] = Task.detached { [misconfigured] in
      do {
        try await service.start()
        eventQueue.post(.started(index))
      } catch {
        if error is Misconfiguration { misconfigured.withLock { _ = $0.insert(index) } }
        eventQueue.post(.startFailed(index, cause: "\(error)"))
      }
    }
  }

  private func run(_ index: Int) {
    serviceHealth[index].markStarted()
    log.info(
      serviceHealth[index].state.isReady ? "service ready" : "service not ready yet",
      ["service": name(index), "took": took(since: serviceSince[index])])
    let service = group.services[index]
    let eventQueue = group.eventQueue
    let log = log
    runTasks[index] = Task.detached { [misconfigured] in
      do {
        try await service.run()
        eventQueue.post(.ended(index, cause: nil))
      } catch {
        // The group cancels this task only after `stop` has returned: then an error is a normal end.
        if Task.isCancelled {
          log.debug("service ended", ["service": .string(service.name), "cause": .error(error)])
        }
        if error is Misconfiguration { misconfigured.withLock { _ = $0.insert(index) } }
        eventQueue.post(.ended(index, cause: Task.isCancelled ? nil : "\(error)"))
      }
    }
  }

  private func stop(_ index: Int) {
    guard let deadline else { preconditionFailure("stopping without a deadline") }
    serviceHealth[index].state = .notReady(reason: "stopping")
    log.debug("stopping service", ["service": name(index)])
    serviceSince[index] = time.monotonic
    let service = group.services[index]
    let eventQueue = group.eventQueue
    Task.detached {
      await service.stop(deadline: deadline)
      eventQueue.post(.stopReturned(index))
    }
  }

  private func reload() {
    group.manager?.announceReload(at: time.monotonic)
    let handlers = group.currentReloadHandlers
    let eventQueue = group.eventQueue
    let log = log
    Task.detached {
      for handler in handlers {
        do {
          try await handler.body()
          log.info("reloaded", ["what": .string(handler.name)])
        } catch {
          log.error("reload failed", ["what": .string(handler.name), "cause": .error(error)])
        }
      }
      eventQueue.post(.reloaded)
    }
  }

  private func beginStopping(_ signal: Int32?) {
    // Report not ready first, so that load balancers stop sending requests before the services stop.
    groupHealth.state = .notReady(reason: "stopping")
    groupSince = time.monotonic
    deadline = groupSince.advanced(by: group.limits.stopWithin)
    var fields: LoggingFields = ["within": .duration(group.limits.stopWithin)]
    if let signal { fields.append("signal", .string(ProcessSignals.name(signal))) }
    log.info("stopping", fields)
    group.manager?.announceStop(within: group.limits.stopWithin + group.limits.flushWithin)
  }

  // MARK: Exit

  /// Logs the group's end and sets the status.
  private func finish(_ ending: LifecycleStateMachine.Ending, _ unstopped: [Int]) {
    let names = unstopped.map { group.services[$0].name }
    if !names.isEmpty {
      log.error("services not stopped", ["services": .string(names.joined(separator: ","))])
    }
    let took = took(since: groupSince)
    let misconfigured = misconfigured.withLock { $0 }
    switch ending {
    case .stopped:
      status = .stopped
      log.info("node stopped", ["took": took])
    case .startFailed(let index, let cause) where misconfigured.contains(index),
      .crashed(let index, let cause) where misconfigured.contains(index):
      let status = ServiceGroupExit.misconfigured(service: group.services[index].name, cause: cause)
      self.status = status
      log.critical(
        "node failed: a service is misconfigured",
        ["service": name(index), "cause": .string(cause), "exit_code": .int(status.code)])
    case .startFailed(let index, let cause):
      let status = ServiceGroupExit.startFailed(service: group.services[index].name, cause: cause)
      self.status = status
      log.critical(
        "node failed: a service did not start",
        ["service": name(index), "cause": .string(cause), "exit_code": .int(status.code)])
    case .crashed(let index, let cause):
      let status = ServiceGroupExit.crashed(service: group.services[index].name, cause: cause)
      self.status = status
      log.critical(
        "node failed: a service crashed",
        ["service": name(index), "cause": .string(cause), "exit_code": .int(status.code)])
    case .overdue:
      let status = ServiceGroupExit.overdue(services: names)
      self.status = status
      log.critical(
        "node failed: a service did not stop in time",
        [
          "service": .string(names.first ?? ""), "cause": "deadline", "took": took,
          "exit_code": .int(status.code),
        ])
    case .forced(let signal):
      let status = ServiceGroupExit.forced(signal: signal)
      self.status = status
      log.critical(
        "node stopped forcibly",
        [
          "service": .string(names.first ?? ""), "cause": .string("second \(ProcessSignals.name(signal))"),
          "exit_code": .int(status.code),
        ])
    }
  }

  private func name(_ index: Int) -> LoggingValue { .string(group.services[index].name) }

  private func took(since: MonotonicInstant) -> LoggingValue { .duration(time.monotonic.since(since)) }
}

/// Events from service tasks and other threads for the group's thread, with an eventfd that wakes its poll.
/// The length is bounded by a few events per service.
final class LifecycleEventQueue: Sendable {
  let descriptor: Int32
  private let events = LockedValue<[LifecycleStateMachine.Event]>([])

  init() throws(LifecycleError) {
    descriptor = clinux_wakeup_descriptor()
    guard descriptor >= 0 else { throw .cannotWaitForSignals(errno: errno) }
  }

  deinit { close(descriptor) }

  /// Adds an event and wakes the group, from any thread.
  func post(_ event: LifecycleStateMachine.Event) {
    events.withLock { events in
      // Drop repeated requests: only these could accumulate.
      let isRepeat = event == .reloadRequested || event == .stopRequested(signal: nil)
      if !(isRepeat && events.contains(event)) { events.append(event) }
    }
    var one: UInt64 = 1
    // It fails only when the counter is full, and then a wakeup is pending.
    _ = write(descriptor, &one, MemoryLayout.size(ofValue: one))
  }

  /// Removes and returns all events. On the group's thread.
  func take() -> [LifecycleStateMachine.Event] {
    var count: UInt64 = 0
    // It fails when there was no wakeup; the queue is read all the same.
    _ = read(descriptor, &count, MemoryLayout.size(ofValue: count))
    return events.withLock { events in
      defer { events = [] }
      return events
    }
  }
}
