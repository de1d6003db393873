import HTTP
import Observability
import Runtime

/// The connections of one event loop to one origin, and a FIFO queue of requests that wait for one. HTTP/2
/// connections are shared.
///
/// `@unchecked Sendable`: confined to its event loop.
final class OriginPool: @unchecked Sendable {
  let origin: Origin
  let loop: EventLoop
  let settings: ClientSettings
  private let owner: PerLoopPool

  private var http1: [ObjectIdentifier: HTTP1ClientConnection] = [:]
  /// Idle connections, the most recently used last. It is reused first.
  private var idle: ContiguousArray<HTTP1ClientConnection> = []
  private var http2: ContiguousArray<(connection: HTTP2ClientConnection, createdAt: MonotonicInstant)> = []
  private var attempts = 0
  private var waiters: ContiguousArray<AsyncCondition> = []
  private var isShutDown = false
  /// True when the origin may support HTTP/2, so that one connection is enough to begin with.
  private var maySpeakHTTP2: Bool

  init(_ origin: Origin, _ owner: PerLoopPool) {
    self.origin = origin
    self.owner = owner
    loop = owner.loop
    settings = owner.settings
    maySpeakHTTP2 =
      switch settings.configuration.version {
      case .negotiated: origin.scheme == .https
      case .http11: false
      case .http2PriorKnowledge: true
      }
  }

  private var limits: HTTPClient.Limits { settings.configuration.connections }

  /// Includes connections being established.
  var connectionCount: Int { http1.count + http2.count + attempts }
  var isEmpty: Bool { connectionCount == 0 && waiters.isEmpty }

  // MARK: Acquiring connections

  /// Returns a connection that accepts a request now. The caller must open the request without suspending
  /// first.
  ///
  /// - Parameter deadline: the deadline of the request.
  func acquire(until deadline: MonotonicInstant) async throws(HTTPClientError) -> PooledConnection {
    if isShutDown { throw .shutDown }
    if waiters.isEmpty, let connection = available() { return connection }
    if waiters.isEmpty && mayConnect { return try await connect(until: deadline) }
    guard waiters.count < limits.waitingRequestsMaximum else {
      throw .limitExceeded(.waitingRequests, limit: limits.waitingRequestsMaximum)
    }
    return try await wait(until: deadline)
  }

  private func wait(until deadline: MonotonicInstant) async throws(HTTPClientError) -> PooledConnection {
    let timeout = loop.deadline(in: settings.configuration.timeouts.connection)
    let signal = AsyncCondition(loop)
    waiters.append(signal)
    settings.metrics?.waiting.increment()
    serveWaiters()
    while true {
      let outcome = await signal.wait(until: min(deadline, timeout))
      let isFirst = waiters.first === signal
      if outcome == .woken && !isShutDown && isFirst {
        if let connection = available() {
          removeWaiter(signal)
          return connection
        }
        if mayConnect {
          removeWaiter(signal)
          return try await connect(until: deadline)
        }
      }
      // Not first in the queue, or the connection was taken: keep waiting.
      if outcome == .woken && !isShutDown { continue }
      removeWaiter(signal)
      if isShutDown { throw .shutDown }
      if outcome == .cancelled { throw .cancelled }
      throw .timedOut(deadline < timeout ? .request : .connection, mayHaveBeenProcessed: false)
    }
  }

  private func removeWaiter(_ signal: AsyncCondition) {
    waiters.removeAll { $0 === signal }
    settings.metrics?.waiting.decrement()
    serveWaiters()
    owner.removeIfEmpty(self)
  }

  /// Wakes the first waiter if it can proceed. It wakes the next one.
  private func serveWaiters() {
    guard let first = waiters.first else { return }
    if !idle.isEmpty || mayConnect || http2.contains(where: { $0.connection.hasCapacity }) { first.wake() }
  }

  /// An existing connection that accepts a request.
  private func available() -> PooledConnection? {
    for entry in http2 where entry.connection.hasCapacity {
      if isTooOld(entry.createdAt) {
        // It closes after its last stream.
        entry.connection.close()
      } else {
        return .http2(entry.connection)
      }
    }
    while let connection = idle.popLast() {
      if connection.isIdle && !isTooOld(connection.createdAt) { return .http1(connection) }
      connection.close()
    }
    return nil
  }

  private func isTooOld(_ createdAt: MonotonicInstant) -> Bool {
    createdAt.advanced(by: limits.age) <= loop.now
  }

  private var mayConnect: Bool {
    // The connection being established will serve several requests.
    if maySpeakHTTP2 && attempts > 0 { return false }
    return connectionCount < limits.connectionsMaximum
  }

  private func connect(until deadline: MonotonicInstant) async throws(HTTPClientError) -> PooledConnection {
    attempts += 1
    let connection = try await ConnectionAttempt(for: self).connect(until: deadline)
    if isShutDown {
      switch connection {
      case .http1(let connection): connection.close()
      case .http2(let connection): connection.close()
      }
      throw .shutDown
    }
    switch connection {
    // Another request may have taken the connection.
    case .http1(let connection) where !connection.isIdle: throw .connectionClosing
    case .http2(let connection) where !connection.hasCapacity: throw .connectionClosing
    default: return connection
    }
  }

  /// Called when a connection attempt has succeeded or failed.
  func attemptEnded() {
    attempts -= 1
    serveWaiters()
    owner.removeIfEmpty(self)
  }

  // MARK: Managing connections

  /// Adds a new HTTP/1.1 connection, which the request that established it uses first.
  func add(_ connection: HTTP1ClientConnection) {
    maySpeakHTTP2 = false
    http1[ObjectIdentifier(connection)] = connection
    settings.metrics?.connections.increment()
    connection.onIdle = { [unowned self, unowned connection] in becameIdle(connection) }
    connection.onEnd = { [unowned self, unowned connection] in
      idle.removeAll { $0 === connection }
    }
  }

  private func becameIdle(_ connection: HTTP1ClientConnection) {
    guard !isShutDown, idle.count < limits.idleConnectionsMaximum || !waiters.isEmpty,
      !isTooOld(connection.createdAt)
    else { return connection.close() }
    idle.append(connection)
    serveWaiters()
  }

  func remove(_ connection: HTTP1ClientConnection) {
    connection.onIdle = nil
    connection.onEnd = nil
    http1[ObjectIdentifier(connection)] = nil
    idle.removeAll { $0 === connection }
    didRemoveConnection()
  }

  func add(_ connection: HTTP2ClientConnection) {
    maySpeakHTTP2 = true
    http2.append((connection, loop.now))
    settings.metrics?.connections.increment()
    connection.onChange = { [unowned self] in serveWaiters() }
  }

  func remove(_ connection: HTTP2ClientConnection) {
    connection.onChange = nil
    http2.removeAll { $0.connection === connection }
    didRemoveConnection()
  }

  private func didRemoveConnection() {
    settings.metrics?.connections.decrement()
    serveWaiters()
    owner.removeIfEmpty(self)
  }

  // MARK: Shutdown

  /// Rejects new requests. Connections close after those in flight.
  func close() {
    isShutDown = true
    for connection in idle { connection.close() }
    for connection in Array(http1.values) { connection.close() }
    for entry in http2 { entry.connection.close() }
    for waiter in waiters { waiter.wake() }
  }

  func abort() {
    for connection in Array(http1.values) { connection.disconnect(.aborted) }
    for entry in Array(http2) { entry.connection.abort() }
  }
}

extension HTTP2ClientConnection {
  /// True if a stream can be opened now.
  var hasCapacity: Bool { isOpen && streamCount < streamsMaximum }
}

/// The scheme, host and port that connections can be shared for.
struct Origin: Hashable, Sendable, CustomStringConvertible {
  let scheme: HTTPScheme
  let host: String
  let port: UInt16

  init(_ url: HTTPClientURL) {
    scheme = url.scheme
    host = url.host
    port = url.port
  }

  var description: String { "\(scheme.rawValue)://\(host.contains(":") ? "[\(host)]" : host):\(port)" }
}

/// The configuration and shared services of a client.
final class ClientSettings: Sendable {
  let configuration: HTTPClient.Configuration
  let time: any TimeSource
  let random: any RandomSource
  let metrics: HTTPClientMetrics?

  init(
    _ configuration: HTTPClient.Configuration, time: any TimeSource, random: any RandomSource,
    metrics: HTTPClientMetrics?
  ) {
    self.configuration = configuration
    self.time = time
    self.random = random
    self.metrics = metrics
  }
}

/// The connection pools of one event loop, by origin.
///
/// `@unchecked Sendable`: confined to its event loop.
final class PerLoopPool: @unchecked Sendable {
  let loop: EventLoop
  let settings: ClientSettings
  private var pools: [Origin: OriginPool] = [:]
  private var isShutDown = false
  /// Signalled when the last pool is removed.
  private var shutdownWaiters: [AsyncCondition] = []

  init(_ loop: EventLoop, _ settings: ClientSettings) {
    self.loop = loop
    self.settings = settings
  }

  func pool(for origin: Origin) throws(HTTPClientError) -> OriginPool {
    if isShutDown { throw .shutDown }
    if let pool = pools[origin] { return pool }
    let pool = OriginPool(origin, self)
    pools[origin] = pool
    return pool
  }

  func removeIfEmpty(_ pool: OriginPool) {
    guard pool.isEmpty, pools[pool.origin] === pool else { return }
    pools[pool.origin] = nil
    if pools.isEmpty { for waiter in shutdownWaiters { waiter.wake() } }
  }

  // MARK: Shutdown

  /// Rejects new requests, waits for those in flight until `deadline`, and aborts the remaining connections.
  ///
  /// - Returns: the number of aborted connections.
  func shutDown(until deadline: MonotonicInstant) async -> Int {
    close()
    let signal = AsyncCondition(loop)
    shutdownWaiters.append(signal)
    while !pools.isEmpty {
      if await signal.wait(until: deadline) != .woken { break }
    }
    shutdownWaiters.removeAll { $0 === signal }
    let aborted = pools.values.reduce(0) { $0 + $1.connectionCount }
    for pool in pools.values { pool.abort() }
    return aborted
  }

  func close() {
    isShutDown = true
    for pool in Array(pools.values) {
      pool.close()
      removeIfEmpty(pool)
    }
  }
}
