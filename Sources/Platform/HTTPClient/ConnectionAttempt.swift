import HTTP
import Runtime
import TLS

enum PooledConnection {
  case http1(HTTP1ClientConnection)
  case http2(HTTP2ClientConnection)
}

/// An attempt to establish a connection: name resolution, connect and TLS handshake.
///
/// Its own task does this and then runs the connection. The request that needs the connection waits here and
/// may be cancelled independently. `@unchecked Sendable`: confined to its event loop.
final class ConnectionAttempt: @unchecked Sendable {
  private let pool: OriginPool
  private let loop: EventLoop
  private let signal: AsyncCondition
  private var phase = HTTPClientError.Phase.connect
  /// The deadline of the current phase.
  private var deadline: MonotonicInstant
  private var result: Result<PooledConnection, HTTPClientError>?
  private var task: Task<Void, Never>?

  init(for pool: OriginPool) {
    self.pool = pool
    loop = pool.loop
    signal = AsyncCondition(pool.loop)
    deadline = pool.loop.deadline(in: pool.settings.configuration.timeouts.connect)
  }

  func connect(until limit: MonotonicInstant) async throws(HTTPClientError) -> PooledConnection {
    task = loop.spawn { await self.run() }
    while true {
      if let result { return try result.get() }
      switch await signal.wait(until: min(limit, deadline)) {
      case .woken: continue
      case .timedOut:
        if result != nil { continue }
        task?.cancel()
        throw .timedOut(limit < deadline ? .request : phase, mayHaveBeenProcessed: false)
      case .cancelled:
        task?.cancel()
        throw .cancelled
      }
    }
  }

  private func finish(_ result: Result<PooledConnection, HTTPClientError>) {
    self.result = result
    pool.attemptEnded()
    signal.wake()
  }

  private func run() async {
    do throws(NetworkError) {
      await serve(try await makeTransport())
    } catch {
      finish(.failure(clientError(error)))
    }
  }

  private func serve(_ transport: consuming Transport) async {
    let isHTTP2 =
      pool.settings.configuration.version == .http2PriorKnowledge
      || transport.security?.applicationProtocol == ALPNProtocol.http2
    if isHTTP2 { await runHTTP2(transport) } else { await runHTTP1(transport) }
  }

  private func clientError(_ error: NetworkError) -> HTTPClientError {
    switch error {
    case .timedOut: .timedOut(phase, mayHaveBeenProcessed: false)
    case .cancelled: .cancelled
    default: .cannotConnect(to: pool.origin.description, error)
    }
  }

  // MARK: Connecting

  private func makeTransport() async throws(NetworkError) -> Transport {
    let origin = pool.origin
    let configuration = pool.settings.configuration
    // A proxy would connect to addresses that this client cannot check.
    let isDirect =
      origin.scheme == .http || !configuration.usesProxy || configuration.address != nil
      || configuration.admits != nil
    let proxy = isDirect ? nil : try OutboundProxy(for: origin.host)
    let addresses =
      if let address = configuration.address { [address] } else {
        try await loop.resolve(proxy?.url.host ?? origin.host, port: proxy?.url.port ?? origin.port)
      }
    if let admits = configuration.admits {
      for address in addresses where address.ip.map(admits) != true { throw .forbidden(address) }
    }
    var connection = try await loop.connect(toFirstOf: addresses, until: deadline)
    if let proxy {
      try await proxy.openTunnel(on: &connection, to: origin.host, port: origin.port, until: deadline)
    }
    guard origin.scheme == .https else { return Transport(connection) }
    guard let context = configuration.tls else {
      throw .tls(.handshake(reason: "the client has no TLS configuration", alert: nil))
    }
    phase = .handshake
    deadline = loop.deadline(in: configuration.timeouts.handshake)
    // Makes the waiting request use the new deadline.
    signal.wake()
    let protocols =
      switch configuration.version {
      case .negotiated: [ALPNProtocol.http2, ALPNProtocol.http11]
      case .http11: [ALPNProtocol.http11]
      case .http2PriorKnowledge: [ALPNProtocol.http2]
      }
    return try await Transport.connect(
      connection, context, host: origin.host, applicationProtocols: protocols, until: deadline)
  }

  // MARK: Running

  private func runHTTP1(_ transport: consuming Transport) async {
    let configuration = pool.settings.configuration
    var options = HTTP1ClientConnection.Options()
    options.idle = configuration.connections.idle
    options.informationalMaximum = configuration.http2.informationalMaximum
    let connection = HTTP1ClientConnection(loop: loop, limits: configuration.limits, options: options)
    pool.add(connection)
    finish(.success(.http1(connection)))
    await connection.run(transport)
    pool.remove(connection)
  }

  private func runHTTP2(_ transport: consuming Transport) async {
    let configuration = pool.settings.configuration
    var limits = configuration.http2
    limits.headerListBytesMaximum = configuration.limits.fieldBytesMaximum
    limits.headerFieldsMaximum = configuration.limits.fieldsMaximum
    limits.trailerBytesMaximum = configuration.limits.trailerBytesMaximum
    limits.trailersMaximum = configuration.limits.trailersMaximum
    var options = HTTP2ClientOptions()
    options.idle = configuration.connections.idle
    options.keepalive = configuration.http2Keepalive
    let connection: HTTP2ClientConnection
    do throws(HTTPClientError) {
      connection = try HTTP2ClientConnection(loop: loop, limits: limits, options: options)
    } catch {
      return finish(.failure(error))
    }
    pool.add(connection)
    finish(.success(.http2(connection)))
    await connection.run(transport)
    pool.remove(connection)
  }
}

/// Protocol names for ALPN.
private enum ALPNProtocol {
  static let http2 = "h2"
  static let http11 = "http/1.1"
}
