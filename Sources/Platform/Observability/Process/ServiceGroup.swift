import CLinux
import Glibc
public import Runtime

/// The services of a process. The group starts them in order, handles signals, and stops them in reverse when a signal,
/// a failure or `stop` ends it.
public final class ServiceGroup: Sendable {
  /// Timeouts of a group.
  public struct Limits: Sendable {
    /// For stopping all services; then the process ends with the others unstopped.
    public var stopWithin: Duration = .seconds(30)
    /// For flushing the log after the group has ended.
    public var flushWithin: Duration = .seconds(2)
    /// For flushing the log after a second signal.
    public var forcedFlushWithin: Duration = .milliseconds(100)

    public init() {}
  }

  let services: [any Service]
  let logs: LoggingPipeline
  let health: Health
  let limits: Limits
  let handlesSignals: Bool
  let manager: ServiceManager?
  let eventQueue: LifecycleEventQueue
  private let reloadHandlers = LockedValue<[ReloadHandler]>([])
  private let readyHandlers = LockedValue<[@Sendable () -> Void]>([])

  /// Creates a group that starts `services` in order and stops them in reverse.
  ///
  /// - Parameters:
  ///   - services: each must be ready before the next is started; their names must be unique.
  ///   - logs: the pipeline for the group's messages; SIGHUP reopens its sink before other reload handlers
  ///     run.
  ///   - health: gets a component `node` and one for each service.
  ///   - handlesSignals: false in tests, which call `stop()`.
  public init(
    services: [any Service], logs: LoggingPipeline, health: Health = Health(), limits: Limits = Limits(),
    handlesSignals: Bool = true, manager: ServiceManager? = nil
  ) throws(LifecycleError) {
    precondition(
      Set(services.map(\.name)).union(["node"]).count == services.count + 1,
      "service names are unique, and none is node")
    self.services = services
    self.logs = logs
    self.health = health
    self.limits = limits
    self.manager = manager
    self.handlesSignals = handlesSignals
    eventQueue = try LifecycleEventQueue()
    onReload("logs") { try logs.reopen() }
  }

  /// Adds a handler for SIGHUP, for example to reload certificates. Handlers run in order; an error is logged
  /// and does not prevent the others.
  public func onReload(_ name: String, _ handler: @escaping @Sendable () async throws -> Void) {
    reloadHandlers.withLock { $0.append(ReloadHandler(name: name, body: handler)) }
  }

  /// Adds a handler that runs once all services are ready.
  public func onReady(_ handler: @escaping @Sendable () -> Void) {
    readyHandlers.withLock { $0.append(handler) }
  }

  /// Stops the group like SIGTERM. Repeated calls do not force it, unlike signals.
  public func stop() { eventQueue.post(.stopRequested(signal: nil)) }

  /// Runs the reload handlers like SIGHUP.
  public func reload() { eventQueue.post(.reloadRequested) }

  /// Runs the group on the calling thread, which also handles signals: use the main thread, and call
  /// `ProcessSignals.block()` before any other thread starts.
  ///
  /// - Returns: the reason for the end. Tasks of unstopped services may still run, so end the process.
  public func run() throws(LifecycleError) -> ServiceGroupExit {
    let loop = try ServiceGroupLoop(group: self)
    return loop.run()
  }

  /// Runs the group, flushes the log and ends the process with the exit code.
  public func runAndExit() throws(LifecycleError) -> Never {
    exit(with: try run())
  }

  func callReadyHandlers() {
    for handler in readyHandlers.withLock({ $0 }) { handler() }
  }

  var currentReloadHandlers: [ReloadHandler] { reloadHandlers.withLock { $0 } }
}

struct ReloadHandler: Sendable {
  let name: String
  let body: @Sendable () async throws -> Void
}

/// The reason for a group's end.
public enum ServiceGroupExit: Equatable, Sendable {
  /// All services stopped after a request.
  case stopped
  /// A service failed to start.
  case startFailed(service: String, cause: String)
  /// A service has thrown a `Misconfiguration`.
  case misconfigured(service: String, cause: String)
  /// A service failed while it ran, or returned unexpectedly.
  case crashed(service: String, cause: String)
  /// These services had not stopped at the deadline, first the one that the group waited for.
  case overdue(services: [String])
  /// A second signal arrived before the services had stopped.
  case forced(signal: Int32)

  /// The process's exit code, from sysexits(3) where one fits; docs/reference/process.md has the table.
  public var code: Int32 {
    switch self {
    case .stopped: 0
    case .startFailed: 69
    case .misconfigured: 78
    case .crashed: 70
    case .overdue: 75
    case .forced(let signal): 128 + signal
    }
  }
}

extension ServiceGroup {
  /// Flushes the log within the limits and ends the process.
  public func exit(with status: ServiceGroupExit) -> Never {
    var limit = limits.flushWithin
    if case .forced = status { limit = limits.forcedFlushWithin }
    if !logs.flush(within: limit) {
      let message: StaticString = "varve: writing the last log lines timed out\n"
      _ = write(STDERR_FILENO, message.utf8Start, message.utf8CodeUnitCount)
    }
    // exit(3) would run its handlers while other threads still work.
    clinux_exit(status.code)
  }
}

/// An error of setting up a group's signal handling.
public enum LifecycleError: Error, Equatable, Sendable {
  /// Creating a signalfd or eventfd failed.
  case cannotWaitForSignals(errno: Int32)
  /// Installing the handlers for fatal signals failed.
  case cannotHandleFatalSignals(errno: Int32)
}

extension LifecycleError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .cannotWaitForSignals(let number): "waiting for signals failed (error \(number))"
    case .cannotHandleFatalSignals(let number):
      "installing the handlers for fatal signals failed (error \(number))"
    }
  }
}

/// A component of the process with a life cycle.
///
/// The group calls `start` once; when it returns, the service is ready and the next one starts. Then the group
/// calls `run` once, and `stop` at most once from another task. All three run on the global executor: a
/// service with event loops of its own submits its work to them.
public protocol Service: Sendable {
  /// The name in logs and health reports: lower-case words joined by dots or hyphens.
  var name: String { get }

  /// Starts the service and returns when it is ready. It should throw early when its task is cancelled, which
  /// happens when the group is stopped meanwhile.
  func start() async throws

  /// Runs until the service is stopped. Returning before `stop` was called counts as a failure, as does
  /// throwing. The task is cancelled after `stop` has returned.
  func run() async throws

  /// Stops accepting work, finishes the rest and lets `run` return. The process ends at `deadline`, and
  /// unfinished work is lost.
  func stop(deadline: MonotonicInstant) async
}

extension Service {
  public func start() async throws {}

  /// Waits for cancellation: for services that work on threads of their own.
  public func run() async throws {
    let (waiting, end) = AsyncStream.makeStream(of: Never.self)
    await withTaskCancellationHandler {
      for await _ in waiting {}
    } onCancel: {
      end.finish()
    }
  }

  public func stop(deadline: MonotonicInstant) async {}
}

/// An error of a service that only another configuration can end, so that a supervisor need not restart the group.
public struct Misconfiguration: Error, CustomStringConvertible {
  public let description: String

  public init(_ description: String) { self.description = description }
}
