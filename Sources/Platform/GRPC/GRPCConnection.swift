import HTTP
import HTTPClient
import Observability
import Runtime
import TLS

/// The connection of a channel, established on demand, shared by all calls and re-established after it was
/// lost.
///
/// `@unchecked Sendable`: confined to its event loop, except for `onLoop` and `abandon`.
final class GRPCConnection: @unchecked Sendable {
  private enum Stage {
    /// Not connected; the next call connects.
    case idle
    case connecting
    case connected(HTTP2ClientConnection)
    /// The last attempt failed; the next may start at `next`.
    case failed(GRPCStatus, next: MonotonicInstant)
    case closed
  }

  let loop: EventLoop
  private let configuration: GRPCChannel.Configuration
  private let logger: Logger
  private var stage = Stage.idle
  private var failures = 0
  /// Calls that wait for a change of state.
  private var waiting: [ObjectIdentifier: AsyncCondition] = [:]
  /// Tasks that establish and run a connection.
  private var tasks: [Int: Task<Void, Never>] = [:]
  private var nextTask = 0
  /// Established connections, including those that are closing.
  private var connections: [ObjectIdentifier: HTTP2ClientConnection] = [:]
  /// Signalled when the last task has ended.
  private var allTasksEnded: AsyncCondition?

  init(_ configuration: GRPCChannel.Configuration, on loop: EventLoop, logger: Logger) {
    self.configuration = configuration
    self.loop = loop
    self.logger = logger
  }

  /// Runs `body` on the event loop.
  func onLoop<Result: Sendable, Failure: Error>(
    _ body: @escaping @Sendable (GRPCConnection) async throws(Failure) -> Result
  ) async throws(Failure) -> Result {
    if loop.isCurrent { return try await body(self) }
    return try await loop.run { () throws(Failure) in try await body(self) }
  }

  // MARK: Streams

  /// Opens a stream for a call.
  ///
  /// - Throws: `unavailable` without a connection unless the call waits for one, `deadlineExceeded`,
  ///   `resourceExhausted` when too many calls wait, `cancelled`.
  func stream(
    _ head: HTTPRequestHead, until deadline: MonotonicInstant, waitsForServer: Bool
  ) async throws(GRPCStatus) -> HTTP2ClientStream {
    var signal: AsyncCondition?
    while true {
      switch stage {
      case .closed: throw GRPCStatus(.unavailable, "the channel is closed")
      case .idle: connect()
      case .connecting: break
      // The kernel of a server that is stopping, or a proxy before one that is down, accepts connections
      // and drops them. Only SETTINGS show that the server is there.
      case .connected(let connection) where waitsForServer && !connection.hasBegun: break
      case .connected(let connection):
        if !connection.isOpen {
          // The connection is closing. Its calls continue while another is established.
          connect()
        } else if connection.streamCount < connection.streamsMaximum {
          do throws(HTTPClientError) {
            return try connection.open(head, hasBody: true)
          } catch {
            if !error.isSafeToRetry { throw GRPCStatus(error) }
            if case .limitExceeded = error { throw GRPCStatus(error) }
          }
        }
      case .failed(let status, let next):
        if next <= loop.now { connect() } else if !waitsForServer { throw status }
      }
      let condition = signal ?? AsyncCondition(loop)
      signal = condition
      try await wait(condition, until: deadline)
    }
  }

  private func wait(_ signal: AsyncCondition, until deadline: MonotonicInstant) async throws(GRPCStatus) {
    guard waiting.count < configuration.waitingMaximum else {
      throw GRPCStatus(.resourceExhausted, "\(waiting.count) calls are waiting for \(configuration.address)")
    }
    var until = deadline
    if case .failed(_, let next) = stage { until = min(until, next) }
    waiting[ObjectIdentifier(signal)] = signal
    let outcome = await signal.wait(until: until)
    waiting[ObjectIdentifier(signal)] = nil
    switch outcome {
    case .woken: return
    case .cancelled: throw GRPCStatus(.cancelled, "the call was cancelled before it started")
    case .timedOut:
      guard deadline <= loop.now else { return }
      if case .failed(let status, _) = stage {
        throw GRPCStatus(.deadlineExceeded, "connecting timed out: \(status.message)")
      }
      throw GRPCStatus(.deadlineExceeded, "no connection with capacity was available in time")
    }
  }

  private func wakeAll() {
    for signal in waiting.values { signal.wake() }
  }

  // MARK: Connecting

  private func connect() {
    stage = .connecting
    let number = nextTask
    nextTask += 1
    tasks[number] = loop.spawn {
      await self.runConnection()
      self.tasks[number] = nil
      if self.tasks.isEmpty { self.allTasksEnded?.wake() }
    }
  }

  /// Establishes a connection and runs it until it ends.
  private func runConnection() async {
    do throws(GRPCStatus) {
      let connection = try makeConnection()
      let transport = try await connectTransport()
      if case .closed = stage { return }
      await run(connection, transport)
    } catch {
      fail(error)
    }
  }

  private func run(_ connection: HTTP2ClientConnection, _ transport: consuming Transport) async {
    connections[ObjectIdentifier(connection)] = connection
    connection.onChange = { [weak self] in self?.wakeAll() }
    stage = .connected(connection)
    wakeAll()
    await connection.run(transport)
    connections[ObjectIdentifier(connection)] = nil
    guard case .connected(let current) = stage, current === connection else { return }
    if connection.hasBegun {
      failures = 0
      stage = .idle
      wakeAll()
    } else {
      let cause = connection.disconnectReason.map { "\($0)" } ?? "closed"
      fail(GRPCStatus(.unavailable, "\(configuration.address) does not support HTTP/2: \(cause)"))
    }
  }

  /// Connects, with a TLS handshake if configured.
  private func connectTransport() async throws(GRPCStatus) -> Transport {
    let deadline = loop.deadline(in: configuration.connectTimeout)
    let transport: Transport
    do throws(NetworkError) {
      let addresses = try await loop.resolve(configuration.host, port: configuration.port)
      if let admits = configuration.admits {
        for address in addresses where address.ip.map(admits) != true { throw .forbidden(address) }
      }
      let connection = try await loop.connect(toFirstOf: addresses, until: deadline)
      guard let tls = configuration.tls else { return Transport(connection) }
      transport = try await Transport.connect(
        connection, tls, host: configuration.serverName ?? configuration.host,
        applicationProtocols: ["h2"], until: deadline)
    } catch {
      throw GRPCStatus(.unavailable, "cannot connect to \(configuration.address): \(error)")
    }
    guard transport.security?.applicationProtocol == "h2" else {
      throw GRPCStatus(.unavailable, "\(configuration.address) does not offer HTTP/2 by ALPN")
    }
    return transport
  }

  private func makeConnection() throws(GRPCStatus) -> HTTP2ClientConnection {
    var options = HTTP2ClientOptions()
    options.keepalive = configuration.keepalive
    options.keepaliveTimeout = configuration.keepaliveTimeout
    options.idle = configuration.idleTimeout
    do throws(HTTPClientError) {
      return try HTTP2ClientConnection(loop: loop, limits: configuration.http2, options: options)
    } catch {
      throw GRPCStatus(error)
    }
  }

  private func fail(_ status: GRPCStatus) {
    if case .closed = stage { return }
    failures += 1
    let delay = Backoff(configuration.backoffMinimum, upTo: configuration.backoffMaximum).delay(
      after: failures)
    // Jitter keeps clients that lost a server at the same time from reconnecting at the same time.
    let jitter = Double.random(in: 0.8...1.2)
    stage = .failed(status, next: loop.now.advanced(by: delay * jitter))
    logger.debug(
      "connecting to gRPC server failed", ["server": .string(configuration.address), "cause": .error(status)])
    wakeAll()
  }

  // MARK: Closing

  /// Closes all connections after their calls, and aborts those remaining after `timeout`.
  func close(within timeout: Duration) async {
    stage = .closed
    wakeAll()
    for connection in connections.values { connection.close() }
    let deadline = loop.deadline(in: timeout)
    while !tasks.isEmpty {
      let signal = AsyncCondition(loop)
      allTasksEnded = signal
      if await signal.wait(until: deadline) == .woken { continue }
      for task in tasks.values { task.cancel() }
      for connection in connections.values { connection.abort() }
      for task in tasks.values { await task.value }
    }
    allTasksEnded = nil
  }

  /// Aborts everything; callable from any thread.
  func abandon() {
    _ = loop.post { _ in
      self.stage = .closed
      for task in self.tasks.values { task.cancel() }
      for connection in self.connections.values { connection.abort() }
    }
  }
}
