public import HTTP
public import Observability
public import Runtime
public import TLS

/// An HTTP server on all event loops of a group.
public final class HTTPServer: Sendable {
  public struct Configuration: Sendable {
    /// The name in metrics and logs.
    public var name: String
    /// Empty for a server that is reached only by `connect`.
    public var addresses: [SocketAddress]
    /// The file mode of the Unix sockets among them.
    public var socketMode: UInt32 = 0o660
    /// A server whose sockets this one takes over, see `SocketServer.init`.
    public var predecessor: SocketServer?
    /// Enables TLS, which clients must then use.
    public var tls: TLSServerContext?
    public var limits = HTTP1Limits()
    /// Limits of HTTP/2 connections; nil disables HTTP/2. With TLS, clients negotiate it by ALPN, so that
    /// `tls` must offer "h2"; without TLS they send the preface.
    public var http2: HTTP2Limits? = HTTP2Limits()
    public var timeouts = HTTPTimeouts()
    public var connections = SocketServer.Limits()
    /// Connections are closed after this many requests, so that clients are redistributed among event loops
    /// and hosts.
    public var requestsPerConnectionMaximum = 100_000
    /// Limit on the rest of a request body that is read to keep the connection open.
    public var unreadBodyBytesMaximum = 64 << 10
    /// The level of access log lines; nil disables them.
    public var accessLogLevel: LogLevel? = .debug
    /// The proxies whose forwarding fields are trusted. Connection limits apply to the peer nevertheless.
    public var proxies: TrustedProxies?
    /// Makes the server respond to `/healthz` and `/readyz` itself, for the load balancers in front of a public port.
    public var health: Health?
    /// Nil if the pages of all sites may use the port.
    public var pageGuard: PageGuard?
    /// Called for each new HTTP/2 connection, on its event loop.
    public var onHTTP2Connection: (@Sendable (HTTPServerConnection) -> Void)?
    /// Takes the connections that have negotiated another protocol than HTTP by ALPN. `tls` must offer the name.
    public var otherProtocol: (name: String, serve: @Sendable (consuming Transport) async -> Void)?

    public init(name: String, addresses: [SocketAddress]) {
      self.name = name
      self.addresses = addresses
    }

    public init(name: String, address: SocketAddress) { self.init(name: name, addresses: [address]) }
  }

  private let server: SocketServer

  public init(
    _ configuration: Configuration, on group: EventLoopGroup, time: some TimeSource, metrics: MetricRegistry,
    logger: Logger, handler: some HTTPHandler
  ) throws(NetworkError) {
    precondition(configuration.timeouts.bytesPerSecondMinimum > 0, "the minimum data rate must be positive")
    precondition(configuration.requestsPerConnectionMaximum > 0, "a connection must allow a request")
    var handler: any HTTPHandler = handler
    if let health = configuration.health { handler = HealthResponder(health: health, next: handler) }
    if let pageGuard = configuration.pageGuard {
      handler = GuardedHandler(pageGuard: pageGuard, next: handler)
    }
    let context = HTTPServerContext(
      configuration, loops: group.loops.count, time: time, handler: handler, metrics: metrics, logger: logger)
    var options = ListeningSocket.Options()
    options.mode = configuration.socketMode
    server = try SocketServer(
      listeningAt: configuration.addresses, on: group, name: configuration.name,
      after: configuration.predecessor, options: options,
      limits: configuration.connections
    ) { connection in
      connection.activity.markIdle()
      guard let tls = context.configuration.tls else {
        return await Self.serve(Transport(connection), context)
      }
      await Self.serve(connection, tls, context)
    }
  }

  /// Separate from the path of plain connections, which would otherwise allocate its frame.
  @inline(never) private static func serve(
    _ connection: consuming Connection, _ tls: TLSServerContext, _ context: HTTPServerContext
  ) async {
    let transport: Transport
    do throws(NetworkError) {
      transport = try await Transport.accept(connection, tls)
    } catch {
      context.metrics.handshakeFailures.increment()
      context.logger.debug("TLS handshake failed", ["cause": .error(error)])
      return
    }
    if let other = context.configuration.otherProtocol, transport.security?.applicationProtocol == other.name
    {
      return await other.serve(transport)
    }
    await serve(transport, context)
  }

  private static func serve(_ transport: consuming Transport, _ context: HTTPServerContext) async {
    context.metrics.connections.increment()
    defer { context.metrics.connections.decrement() }
    if let upgrade = await context.serve(transport) { await upgrade.run() }
  }

  /// The bound addresses in the order of the configuration, with the ports that the kernel chose.
  public var addresses: [SocketAddress] { server.addresses }

  public var address: SocketAddress { server.address }

  public var statistics: SocketServer.Statistics { server.statistics }

  /// Connects from within the process: see `SocketServer.connect`.
  public func connect(for client: SocketAddress, on loop: EventLoop) async throws(NetworkError) -> Connection
  {
    try await server.connect(for: client, on: loop)
  }

  /// Stops accepting connections, waits for requests in flight, then aborts the remaining connections.
  ///
  /// - Returns: the number of aborted connections.
  @discardableResult
  public func drain(within timeout: Duration) async -> Int { await server.drain(within: timeout) }
}

/// The timeouts of a connection. Clients that keep up a minimum data rate may take any time.
public struct HTTPTimeouts: Hashable, Sendable {
  /// Between requests, and before the first.
  public var idle = Duration.seconds(60)
  /// From the first byte of a request to the end of its head.
  public var head = Duration.seconds(10)
  /// Total time spent waiting for a request body, in addition to its transfer time at the minimum rate.
  public var body = Duration.seconds(10)
  /// Time for a client to receive a response, in addition to its transfer time at the minimum rate.
  public var response = Duration.seconds(10)
  /// Time for which a duplex stream, such as a gRPC call, waits for its client to send or to receive more.
  public var stream = Duration.seconds(600)
  /// Time for the client to close the connection after its last response.
  public var linger = Duration.seconds(2)
  /// Idle time after which an HTTP/2 client with open streams gets a PING.
  public var keepaliveInterval = Duration.seconds(60)
  /// Time for the acknowledgement of the PING.
  public var keepaliveTimeout = Duration.seconds(20)
  /// The minimum data rate of bodies, in bytes per second.
  public var bytesPerSecondMinimum = 512

  public init() {}

  /// `timeout` plus the transfer time of `count` bytes at the minimum rate, in nanoseconds.
  func timeout(_ timeout: UInt64, for count: Int) -> UInt64 {
    timeout + UInt64(count / bytesPerSecondMinimum) * 1_000_000_000
  }
}
