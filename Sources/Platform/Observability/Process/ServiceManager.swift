import Glibc
public import Runtime

/// The notifications of a node to systemd, or to another service manager that implements sd_notify(3).
public final class ServiceManager: Sendable {
  /// The further time that each notification requests for a start that is still going on.
  private static let startExtension = Duration.seconds(30)
  private static let statusBytesMaximum = 1024

  /// The longest pause between two calls of `tick`.
  let interval: Duration
  private let socket: DatagramSocket
  private let hasWatchdog: Bool
  private let loops: @Sendable () -> [EventLoop]
  private let isRestarting: @Sendable () -> Bool
  private let logger: Logger
  private let failures = LogThrottle(every: .seconds(60))
  private let state = LockedValue(State())

  private struct State {
    var isStarting = true
    var isStopping = false
    var status = ""
    /// The loops that have not run the last probe yet.
    var silentLoops = 0
  }

  /// Returns nil if no service manager expects notifications.
  ///
  /// - Parameters:
  ///   - loops: the event loops that must keep turning.
  ///   - isRestarting: true if the process is going to replace its image instead of ending.
  public init?(
    loops: @escaping @Sendable () -> [EventLoop], isRestarting: @escaping @Sendable () -> Bool, logger: Logger
  ) throws(SystemError) {
    func variable(_ name: String) -> String? { getenv(name).map { String(cString: $0) } }
    guard let path = variable("NOTIFY_SOCKET"), !path.isEmpty else { return nil }
    socket = try DatagramSocket(toPath: path)
    let timeout = variable("WATCHDOG_USEC").flatMap { Int64($0) } ?? 0
    hasWatchdog = timeout > 0 && variable("WATCHDOG_PID").map { $0 == String(getpid()) } ?? true
    interval =
      hasWatchdog ? min(max(.microseconds(timeout / 4), .milliseconds(10)), .seconds(1)) : .seconds(1)
    self.loops = loops
    self.isRestarting = isRestarting
    self.logger = logger
  }

  /// Reports the end of the start or of a reload.
  func announceReady() {
    let isStopping = state.withLock { state in
      state.isStarting = false
      return state.isStopping
    }
    if !isStopping { send(["READY=1"]) }
  }

  func announceReload(at now: MonotonicInstant) {
    send(["RELOADING=1", "MONOTONIC_USEC=\(now.nanoseconds / 1000)"])
  }

  func announceStop(within timeout: Duration) {
    state.withLock {
      $0.isStarting = false
      $0.isStopping = true
    }
    // After STOPPING=1 systemd waits for the end of the process, and would kill the new image at its timeout.
    if !isRestarting() { send(["STOPPING=1", Self.extending(by: timeout)]) }
  }

  /// Reports a changed status. While the node works, it also resets the watchdog and extends the time for the start.
  func tick(_ health: HealthReport) {
    let status = Self.status(of: health)
    let (before, isStarting) = state.withLock { (exchange(&$0.status, with: status), $0.isStarting) }
    var lines = status == before ? [] : ["STATUS=\(status)"]
    if health.isLive && probeLoops() {
      if isStarting { lines.append(Self.extending(by: Self.startExtension)) }
      if hasWatchdog { lines.append("WATCHDOG=1") }
    }
    if !lines.isEmpty { send(lines) }
  }

  /// Returns true, and sends the next probe, if every loop has run the last one.
  private func probeLoops() -> Bool {
    guard state.withLock({ $0.silentLoops == 0 }) else { return false }
    for loop in loops() {
      state.withLock { $0.silentLoops += 1 }
      let isRunning = loop.post { [state] _ in state.withLock { $0.silentLoops -= 1 } }
      if !isRunning { state.withLock { $0.silentLoops -= 1 } }
    }
    return true
  }

  private static func status(of health: HealthReport) -> String {
    let reasons = health.components.filter { $0.state != .starting }.compactMap { component in
      component.state.reason.map { "\(component.name): \($0)" }
    }
    if reasons.isEmpty { return health.isReady ? "ready" : "starting" }
    // A line break in a reason would begin another notification.
    let bytes = reasons.joined(separator: "; ").utf8.prefix(statusBytesMaximum).map {
      max($0, UInt8(ascii: " "))
    }
    return String(decoding: bytes, as: UTF8.self)
  }

  private static func extending(by time: Duration) -> String {
    "EXTEND_TIMEOUT_USEC=\(time.wholeNanoseconds / 1000)"
  }

  private func send(_ lines: [String]) {
    do { try socket.send(lines.joined(separator: "\n")) } catch {
      logger.limited(by: failures)?.warning("notifying the service manager failed", ["cause": .error(error)])
    }
  }
}
