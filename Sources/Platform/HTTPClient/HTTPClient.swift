public import HTTP
public import Observability
public import Runtime
public import TLS

/// An HTTP/1.1 and HTTP/2 client with connection pools on the event loops of a group.
///
/// A request sent from one of these loops uses connections of the same loop, without involving other threads;
/// other requests are distributed among the loops. Call `shutDown` before releasing the client. Otherwise
/// idle connections close immediately, and others after their requests.
public final class HTTPClient: Sendable {
  private let settings: ClientSettings
  private let group: EventLoopGroup
  private let pools: [PerLoopPool]

  /// - Parameters:
  ///   - time: the clock that dates in responses are compared with.
  ///   - random: the source of jitter for retries.
  public init(
    _ configuration: Configuration, on group: EventLoopGroup, time: any TimeSource = SystemTime(),
    random: any RandomSource = SystemRandom(), metrics: MetricRegistry? = nil
  ) {
    precondition(configuration.connections.connectionsMaximum > 0, "the limit must allow a connection")
    precondition(configuration.retries.attemptsMaximum > 0, "the limit must allow an attempt")
    precondition(configuration.timeouts.head > .zero, "the timeout must be positive")
    let settings = ClientSettings(
      configuration, time: time, random: random,
      metrics: metrics.map { HTTPClientMetrics(client: configuration.name, registry: $0) })
    self.settings = settings
    self.group = group
    pools = group.loops.map { PerLoopPool($0, settings) }
  }

  deinit {
    for pool in pools { pool.loop.post { _ in pool.close() } }
  }

  /// Sends a request and waits for the response head. Cancelling the task cancels the request.
  public func execute(_ request: HTTPClientRequest) async throws(HTTPClientError) -> HTTPClientResponse {
    if let current = EventLoop.current, let pool = pools.first(where: { $0.loop === current }) {
      return try await RequestExecution.run(request, on: pool)
    }
    let loop = group.next()
    let pool = pools[group.loops.firstIndex { $0 === loop } ?? 0]
    return try await pool.loop.run { () async throws(HTTPClientError) in
      try await RequestExecution.run(request, on: pool)
    }
  }

  /// Accepts no more requests, waits for those in flight, and aborts the remaining connections.
  ///
  /// - Returns: the number of aborted connections.
  @discardableResult
  public func shutDown(within timeout: Duration) async -> Int {
    await withTaskGroup(of: Int.self) { tasks in
      for pool in pools {
        tasks.addTask {
          await pool.loop.run { await pool.shutDown(until: pool.loop.deadline(in: timeout)) }
        }
      }
      return await tasks.reduce(0, +)
    }
  }
}

extension HTTPClient {
  /// The version of HTTP to use.
  public enum Version: Hashable, Sendable {
    /// Negotiated by ALPN with TLS, otherwise HTTP/1.1.
    case negotiated
    case http11
    /// HTTP/2 without negotiation, with or without TLS.
    case http2PriorKnowledge
  }

  /// Connection limits per origin and event loop.
  public struct Limits: Hashable, Sendable {
    /// Includes connections being established.
    public var connectionsMaximum = 32
    /// Idle HTTP/1.1 connections.
    public var idleConnectionsMaximum = 8
    public var waitingRequestsMaximum = 1024
    /// Time after which idle connections are closed.
    public var idle = Duration.seconds(60)
    /// Time after which connections accept no more requests, so that DNS changes take effect.
    public var age = Duration.seconds(600)

    public init() {}
  }

  public struct Configuration: Sendable {
    /// The name in metrics.
    public var name: String
    /// Required for https.
    public var tls: TLSClientContext?
    public var version = Version.negotiated
    public var connections = Limits()
    /// Size limits of responses.
    public var limits: HTTP1Limits
    /// Limits of HTTP/2 connections; the sizes of fields come from `limits`.
    public var http2 = HTTP2Limits()
    /// Time without input after which an HTTP/2 server with open streams gets a PING; nil disables it.
    public var http2Keepalive: Duration? = .seconds(30)
    public var timeouts = HTTPClientTimeouts()
    public var retries = HTTPRetryPolicy()
    /// Filters the addresses that the client connects to. A host with any address that is not admitted is
    /// refused. The check uses the addresses of the connection attempt itself, which prevents DNS rebinding.
    public var admits: (@Sendable (IPAddress) -> Bool)?
    /// The address to connect to instead of the host of each URL, such as a Unix socket.
    public var address: SocketAddress?
    /// False to ignore `HTTPS_PROXY`, as between the servers of one cluster.
    public var usesProxy = true
    /// The User-Agent field.
    public var userAgent: String? = "varve"

    public static let bodyBytesMaximum = 1 << 30

    public init(name: String) {
      self.name = name
      limits = HTTP1Limits()
      limits.bodyBytesMaximum = Self.bodyBytesMaximum
    }
  }
}

/// The timeouts of requests. Each corresponds to an `HTTPClientError.Phase`.
public struct HTTPClientTimeouts: Hashable, Sendable {
  /// Waiting for a free connection.
  public var connection = Duration.seconds(10)
  /// Resolving the host and connecting.
  public var connect = Duration.seconds(10)
  public var handshake = Duration.seconds(10)
  /// Waiting for the response head after the request was sent, or without progress of the request body.
  public var head = Duration.seconds(30)
  /// Between two pieces of the response body.
  public var body = Duration.seconds(30)
  /// Waiting for the server to accept a piece of the request body.
  public var sending = Duration.seconds(30)
  /// The total time with retries, up to the end of the response.
  public var request: Duration?

  public init() {}
}

struct HTTPClientMetrics: Sendable {
  private static let classes = ["1xx", "2xx", "3xx", "4xx", "5xx"]

  private let byClass: [Counter]
  private let durations: Histogram
  private let failures: MetricFamily<Counter>
  private let client: String
  let retries: Counter
  let connections: Gauge
  let waiting: Gauge

  init(client: String, registry: MetricRegistry) {
    self.client = client
    let requests = registry.counter(
      "varve_http_client_requests_total",
      help: "HTTP requests with a response, by client and status class.",
      labels: ["client", "status"])
    byClass = Self.classes.map { requests.with([client, $0]) }
    durations = registry.histogram(
      "varve_http_client_request_seconds",
      help: "Time from a request to the head of its response, retries included, by client.",
      labels: ["client"], buckets: .seconds
    ).with([client])
    failures = registry.counter(
      "varve_http_client_failures_total", help: "HTTP requests without a response, by client and cause.",
      labels: ["client", "cause"])
    retries = registry.counter(
      "varve_http_client_retries_total", help: "HTTP requests that were retried, by client.",
      labels: ["client"]
    ).with([client])
    connections = registry.gauge(
      "varve_http_client_connections", help: "Connections open, by client.", labels: ["client"]
    ).with([client])
    waiting = registry.gauge(
      "varve_http_client_waiting_requests", help: "Requests waiting for a connection, by client.",
      labels: ["client"]
    ).with([client])
  }

  func recordResponse(_ status: HTTPStatus, in nanoseconds: UInt64) {
    byClass[min(status.category, 5) - 1].increment()
    durations.observe(nanoseconds)
  }

  func recordFailure(_ error: HTTPClientError) { failures.with([client, error.label]).increment() }
}

extension HTTPClientError {
  /// A low-cardinality label for metrics.
  var label: String {
    switch self {
    case .cannotConnect: "cannot_connect"
    case .timedOut(let phase, _): "timeout_\(phase.rawValue)"
    case .connectionLost, .connectionClosing, .tooManyStreams: "connection_lost"
    case .reset: "reset"
    case .malformedResponse: "malformed_answer"
    case .limitExceeded(.waitingRequests, _): "too_many_waiting"
    case .limitExceeded: "limit"
    case .bodyFailed, .respondedEarly: "body"
    case .malformedURL: "url"
    case .shutDown: "shut_down"
    case .cancelled: "cancelled"
    }
  }
}
