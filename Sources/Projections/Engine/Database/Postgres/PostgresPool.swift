import Runtime

/// A pool of PostgreSQL connections, confined to one event loop; callers on other threads hop there and back.
///
/// `withConnection` lends a connection to one closure. Transactions left open are rolled back; lost and
/// long-idle connections are closed, and replaced on demand. `PostgresPoolStateMachine` decides, this type
/// performs the I/O.
///
/// `@unchecked Sendable`: `machine` and the state after it are used on `loop` only, `published` is behind a
/// lock.
final class PostgresPool: @unchecked Sendable {
  let loop: EventLoop
  let settings: PostgresSettings
  private var machine: PostgresPoolStateMachine
  private var connections: [Int: PostgresConnection] = [:]
  private var waiters: [Int: Waiter<Result<Int, DatabaseError>>] = [:]
  private var nextWaiter = 0
  private var timer: (deadline: MonotonicInstant, task: Task<Void, Never>)?
  private var endWaiters: [Waiter<Void>] = []
  private var hasEnded = false
  private var health = PostgresPoolHealth()
  private let published = LockedValue(PostgresPoolHealth())

  /// Creates a pool, which connects on demand.
  init(
    _ settings: PostgresSettings, limits: PostgresPoolStateMachine.Limits = .init(), on loop: EventLoop,
    random: any RandomSource = SystemRandom()
  ) {
    self.settings = settings
    self.loop = loop
    machine = PostgresPoolStateMachine(limits: limits, target: settings.target, random: random)
  }

  /// The pool's state at its last change.
  var state: PostgresPoolHealth { published.withLock { $0 } }

  /// Runs `body` with a connection on the pool's loop, and returns the result to the caller's context.
  ///
  /// Throws `.overloaded` if no connection becomes free in time, or the error that keeps the pool from
  /// connecting; also `.cancelled`, `.closed`, and the errors of `body`.
  func withConnection<Output: Sendable>(
    _ body: @escaping @Sendable (PostgresConnection) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    if loop.isCurrent { return try await lend(body) }
    return try await loop.run { [self] () async throws(DatabaseError) in try await lend(body) }
  }

  private func lend<Output: Sendable>(
    _ body: @Sendable (PostgresConnection) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    let number = try await acquire()
    guard let connection = connections[number] else { preconditionFailure("a lent connection exists") }
    defer { returnConnection(number, connection) }
    return try await body(connection)
  }

  private func acquire() async throws(DatabaseError) -> Int {
    if Task.isCancelled { throw .cancelled }
    nextWaiter += 1
    let number = nextWaiter
    let result: Result<Int, DatabaseError> = await withTaskCancellationHandler {
      await suspend { waiter in
        waiters[number] = waiter
        perform(machine.acquire(number, now: loop.now))
      }
    } onCancel: {
      loop.post { [weak self] _ in
        guard let self else { return }
        perform(machine.cancel(number))
      }
    }
    return try result.get()
  }

  private func returnConnection(_ number: Int, _ connection: PostgresConnection) {
    if connection.isIdle || !connection.isUsable { return release(number, connection) }
    // `body` left a transaction open. Its own task may be cancelled and unable to wait for the rollback.
    loop.spawn { [self] in
      do throws(DatabaseError) {
        try await self.connections[number]?.rollback()
      } catch {
        // The connection was lost, and is released as such.
        assert(self.connections[number]?.isUsable == false)
      }
      if let connection = self.connections[number] { self.release(number, connection) }
    }
  }

  private func release(_ number: Int, _ connection: PostgresConnection) {
    if !connection.isUsable { health.losses += 1 }
    perform(machine.release(number, isUsable: connection.isUsable, now: loop.now))
  }

  /// Stops lending, waits until every connection is returned, and closes them all. Idempotent.
  func shutdown() async {
    await loop.run { [self] in
      if !machine.isClosing { perform(machine.close()) }
      if hasEnded { return }
      await suspend { endWaiters.append($0) }
    }
  }

  // MARK: Actions

  private func perform(_ actions: [PostgresPoolStateMachine.Action]) {
    var actions = actions
    var next = 0
    while next < actions.count {
      switch actions[next] {
      case .connect(let number): connect(number)
      case .close(let number): connections.removeValue(forKey: number)?.close()
      case .fail(let number, let error):
        health.refusals += 1
        waiters.removeValue(forKey: number)?.resume(returning: .failure(error))
      case .lend(let number, let waiter):
        // The server may have been restarted since the last use.
        if connections[number]?.isAlive == true {
          waiters.removeValue(forKey: waiter)?.resume(returning: .success(number))
        } else {
          health.losses += 1
          actions += machine.refuse(number, now: loop.now)
        }
      case .ended:
        hasEnded = true
        timer?.task.cancel()
        for waiter in endWaiters { waiter.resume() }
        endWaiters.removeAll()
      }
      next += 1
    }
    publish()
    arm()
  }

  private func connect(_ number: Int) {
    loop.spawn { [self] in
      do throws(DatabaseError) {
        connections[number] = try await PostgresConnection.connect(settings, on: loop)
        health.connects += 1
        perform(machine.connected(number, now: loop.now))
      } catch {
        health.connectFailures += 1
        health.lastFailureTime = loop.now
        perform(machine.connectFailed(number, error, now: loop.now))
      }
    }
  }

  private func publish() {
    health.idle = machine.idleCount
    health.used = machine.usedCount
    health.connecting = machine.connectingCount
    health.waiting = machine.waiterCount
    health.lastFailure = machine.lastFailure
    let health = health
    published.withLock { $0 = health }
  }

  /// Schedules `tick` for the state machine's next deadline.
  private func arm() {
    guard !hasEnded, let deadline = machine.nextDeadline else { return }
    if let timer, timer.deadline <= deadline { return }
    timer?.task.cancel()
    let task = loop.spawn { [weak self, loop] in
      do throws(CancellationError) {
        try await loop.sleep(until: deadline)
      } catch {
        // Replaced by an earlier deadline, or the pool or loop has ended.
        return
      }
      self?.fire(deadline)
    }
    timer = (deadline, task)
  }

  private func fire(_ deadline: MonotonicInstant) {
    if timer?.deadline == deadline { timer = nil }
    perform(machine.tick(now: loop.now))
  }
}

/// Metrics of a connection pool.
struct PostgresPoolHealth: Equatable, Sendable {
  /// Idle connections.
  var idle = 0
  /// Connections in use.
  var used = 0
  /// Connections being established.
  var connecting = 0
  /// Callers waiting for a connection.
  var waiting = 0
  /// Connections established so far.
  var connects: UInt64 = 0
  /// Failed attempts to connect.
  var connectFailures: UInt64 = 0
  /// Established connections lost so far.
  var losses: UInt64 = 0
  /// Callers that got no connection.
  var refusals: UInt64 = 0
  /// The error of the last attempt to connect; nil after a success.
  var lastFailure: DatabaseError?
  var lastFailureTime = MonotonicInstant(nanoseconds: 0)
}
