import Runtime

/// The state machine of a connection pool, without clock or sockets: each event is a method that returns the
/// actions to take. `PostgresPool` performs them.
struct PostgresPoolStateMachine {
  struct Limits: Hashable, Sendable {
    /// Connections, including those being established.
    var connectionsMaximum = 8
    /// Callers waiting for a connection.
    var waitersMaximum = 16_384
    /// The maximum wait for a connection.
    var waitTimeout = Duration.seconds(5)
    /// Idle connections are closed after this time.
    var idleTimeout = Duration.seconds(120)
    /// The backoff after the first failure to connect; it doubles with each further failure.
    var backoffMinimum = Duration.milliseconds(100)
    var backoffMaximum = Duration.seconds(10)
  }

  /// An action for the pool. The numbers identify connections and waiters.
  enum Action: Equatable {
    case connect(Int)
    case close(Int)
    case lend(Int, to: Int)
    case fail(waiter: Int, DatabaseError)
    /// Every connection is closed; `shutdown` may return.
    case ended
  }

  private enum Connection: Equatable {
    case connecting
    case idle(since: MonotonicInstant)
    case used(Waiter)

    var isUsed: Bool { if case .used = self { true } else { false } }
  }

  private struct Waiter: Equatable {
    let number: Int
    let deadline: MonotonicInstant
  }

  let limits: Limits
  let target: String
  private let random: any RandomSource
  private var connections: [Int: Connection] = [:]
  /// Idle connections, most recently used last. The last connection is lent first, so that the other
  /// connections can expire.
  private var idle: [Int] = []
  /// The waiting callers in order of arrival. That is also the order of their deadlines, as all have the same
  /// timeout.
  private var waiters: [Waiter] = []
  private var nextNumber = 0
  /// Failures to connect since the last success.
  private(set) var failures = 0
  private var retryAt = MonotonicInstant(nanoseconds: 0)
  /// The error of the last attempt to connect; nil after a success.
  private(set) var lastFailure: DatabaseError?
  private(set) var isClosing = false
  private var hasEnded = false

  init(limits: Limits, target: String, random: any RandomSource) {
    precondition(limits.connectionsMaximum > 0 && limits.waitersMaximum > 0, "a pool's limits are positive")
    self.limits = limits
    self.target = target
    self.random = random
  }

  // MARK: Counts

  var connectionCount: Int { connections.count }
  var idleCount: Int { idle.count }
  var connectingCount: Int { connections.values.count { $0 == .connecting } }
  var usedCount: Int { connections.values.count { $0.isUsed } }
  var waiterCount: Int { waiters.count }

  /// The time of the next `tick`.
  var nextDeadline: MonotonicInstant? {
    var next: MonotonicInstant?
    func consider(_ instant: MonotonicInstant) { next = next.map { min($0, instant) } ?? instant }
    if let first = waiters.first { consider(first.deadline) }
    if let oldest = idle.first, case .idle(let since)? = connections[oldest] {
      consider(since.advanced(by: limits.idleTimeout))
    }
    if failures > 0 && missingCount > 0 { consider(retryAt) }
    return next
  }

  // MARK: Events

  /// A caller requests a connection. `waiter` is a number not used before.
  mutating func acquire(_ waiter: Int, now: MonotonicInstant) -> [Action] {
    if isClosing { return [.fail(waiter: waiter, .closed)] }
    if waiters.count >= limits.waitersMaximum {
      return [
        .fail(waiter: waiter, .overloaded(target: target, reason: "\(waiters.count) callers wait already"))
      ]
    }
    waiters.append(Waiter(number: waiter, deadline: now.advanced(by: limits.waitTimeout)))
    return serve(now)
  }

  /// A caller was cancelled.
  mutating func cancel(_ waiter: Int) -> [Action] {
    guard let index = waiters.firstIndex(where: { $0.number == waiter }) else { return [] }
    waiters.remove(at: index)
    return [.fail(waiter: waiter, .cancelled)]
  }

  /// A connection was established.
  mutating func connected(_ connection: Int, now: MonotonicInstant) -> [Action] {
    precondition(connections[connection] == .connecting, "a connection succeeds while connecting")
    failures = 0
    lastFailure = nil
    return makeIdle(connection, now)
  }

  /// Connecting failed.
  mutating func connectFailed(_ connection: Int, _ error: DatabaseError, now: MonotonicInstant) -> [Action] {
    precondition(connections[connection] == .connecting, "a connection fails while connecting")
    connections[connection] = nil
    lastFailure = error
    failures += 1
    let pause = Backoff(limits.backoffMinimum, upTo: limits.backoffMaximum).delay(after: failures, random)
    retryAt = max(retryAt, now.advanced(by: pause))
    return serve(now)
  }

  /// A caller returned its connection.
  mutating func release(_ connection: Int, isUsable: Bool, now: MonotonicInstant) -> [Action] {
    precondition(connections[connection]?.isUsed == true, "only a lent connection is released")
    if isUsable && !isClosing { return makeIdle(connection, now) }
    connections[connection] = nil
    return [.close(connection)] + serve(now)
  }

  /// A connection turned out to be broken when it was about to be lent. Its waiter returns to the head of the
  /// queue.
  mutating func refuse(_ connection: Int, now: MonotonicInstant) -> [Action] {
    guard case .used(let waiter)? = connections.removeValue(forKey: connection) else {
      preconditionFailure("only a lent connection is refused")
    }
    waiters.insert(waiter, at: 0)
    return [.close(connection)] + serve(now)
  }

  mutating func tick(now: MonotonicInstant) -> [Action] {
    var actions: [Action] = []
    while let waiter = waiters.first, waiter.deadline <= now {
      actions.append(.fail(waiter: waiter.number, timeoutError))
      waiters.removeFirst()
    }
    while let oldest = idle.first, case .idle(let since)? = connections[oldest],
      since.advanced(by: limits.idleTimeout) <= now
    {
      idle.removeFirst()
      connections[oldest] = nil
      actions.append(.close(oldest))
    }
    return actions + serve(now)
  }

  /// Starts the shutdown: idle connections are closed now, connections in use when they are returned.
  mutating func close() -> [Action] {
    isClosing = true
    var actions = waiters.map { Action.fail(waiter: $0.number, .closed) }
    waiters.removeAll()
    for connection in idle {
      connections[connection] = nil
      actions.append(.close(connection))
    }
    idle.removeAll()
    return actions + end()
  }

  // MARK: Decisions

  /// The error after a waiter's timeout: the connect error, if that is the cause.
  private var timeoutError: DatabaseError {
    if usedCount == 0, let lastFailure { return lastFailure }
    let reason = "no connection was free for \(limits.waitTimeout); \(usedCount) are in use"
    return .overloaded(
      target: target, reason: lastFailure.map { "\(reason), and another one failed: \($0)" } ?? reason)
  }

  /// The number of connections to establish for the waiters.
  private var missingCount: Int {
    max(0, min(waiters.count - connectingCount, limits.connectionsMaximum - connections.count))
  }

  private mutating func makeIdle(_ connection: Int, _ now: MonotonicInstant) -> [Action] {
    if isClosing {
      connections[connection] = nil
      return [.close(connection)] + end()
    }
    connections[connection] = .idle(since: now)
    idle.append(connection)
    return serve(now)
  }

  /// Assigns idle connections to waiters, and establishes missing connections.
  private mutating func serve(_ now: MonotonicInstant) -> [Action] {
    var actions: [Action] = []
    while !waiters.isEmpty, let connection = idle.popLast() {
      let waiter = waiters.removeFirst()
      connections[connection] = .used(waiter)
      actions.append(.lend(connection, to: waiter.number))
    }
    var missing = missingCount
    if failures > 0 {
      // A single attempt suffices to find out whether the server is back.
      missing = now < retryAt || connectingCount > 0 ? 0 : min(missing, 1)
    }
    for _ in 0..<missing {
      nextNumber += 1
      connections[nextNumber] = .connecting
      actions.append(.connect(nextNumber))
    }
    return actions + end()
  }

  private mutating func end() -> [Action] {
    guard isClosing && connections.isEmpty && !hasEnded else { return [] }
    hasEnded = true
    return [.ended]
  }
}
