public import Core
public import HTTP
import HTTPClient
public import Observability
public import Protobuf
public import Runtime
public import TLS

/// A client for one server, which shares a connection among all calls and reconnects when needed.
/// Thread-safe.
public final class GRPCChannel: GRPCTransport {
  public struct Configuration: Sendable {
    public var host: String
    public var port: UInt16
    /// nil disables TLS.
    public var tls: TLSClientContext?
    /// The name for the certificate check and the `:authority` field; nil for `host`.
    public var serverName: String?
    /// Metadata of every call, such as tokens, sent before the call's own.
    public var metadata = GRPCMetadata()
    /// The bearer token of every call. It must be valid in a header.
    public var token: Secret?
    /// Includes the TLS handshake.
    public var connectTimeout = Duration.seconds(10)
    /// The delay after the first failed connection attempt, doubled for each further one.
    public var backoffMinimum = Duration.milliseconds(100)
    public var backoffMaximum = Duration.seconds(30)
    /// Time without input after which a PING is sent while there are open calls; nil disables it.
    public var keepalive: Duration? = .seconds(30)
    /// Time for the acknowledgement of the PING.
    public var keepaliveTimeout = Duration.seconds(10)
    /// Time without calls after which the connection is closed.
    public var idleTimeout: Duration? = .seconds(300)
    /// Filters the addresses of `host`: none is connected to if one is refused; nil for all.
    public var admits: (@Sendable (IPAddress) -> Bool)?
    public var http2 = HTTP2Limits()
    /// Limit on calls waiting for a connection or stream.
    public var waitingMaximum = 1000

    public init(host: String, port: UInt16) {
      self.host = host
      self.port = port
    }

    var address: String { host.utf8.contains(UInt8(ascii: ":")) ? "[\(host)]:\(port)" : "\(host):\(port)" }
  }

  private let configuration: Configuration
  private let connection: GRPCConnection

  public init(_ configuration: Configuration, on loop: EventLoop, logger: Logger) {
    precondition(configuration.waitingMaximum > 0, "the limit must allow a waiting call")
    self.configuration = configuration
    connection = GRPCConnection(configuration, on: loop, logger: logger)
  }

  deinit { connection.abandon() }

  /// Starts a call.
  ///
  /// - Throws: `unavailable` when the server cannot be reached, unless the call waits for it.
  public func open(
    _ path: GRPCPath, _ options: GRPCCallOptions
  ) async throws(GRPCStatus) -> any GRPCClientStream {
    let request = GRPCCallRequest(path, options, configuration)
    return try await connection.onLoop { connection throws(GRPCStatus) in
      let deadline = options.timeout.map { connection.loop.now.advanced(by: $0) } ?? .never
      let stream = try await connection.stream(
        request.head, until: deadline, waitsForServer: options.waitsForServer)
      return GRPCClientExchange(stream, connection.loop, options, until: deadline)
    }
  }

  /// Rejects new calls, waits for the open ones, and aborts those remaining after `timeout`.
  public func close(within timeout: Duration = .seconds(5)) async {
    await connection.onLoop { connection in await connection.close(within: timeout) }
  }
}

/// The request head of a call.
struct GRPCCallRequest: Sendable {
  private static let userAgent = "grpc-varve/1"

  let head: HTTPRequestHead

  init(_ path: GRPCPath, _ options: GRPCCallOptions, _ configuration: GRPCChannel.Configuration) {
    var fields: HTTPFields = [
      "te": "trailers", "content-type": GRPCContentType.protobuf, "user-agent": Self.userAgent,
      "grpc-accept-encoding": GRPCCompression.accepted,
    ]
    if options.compression != .identity { fields.append("grpc-encoding", options.compression.rawValue) }
    if let timeout = options.timeout { fields.append("grpc-timeout", GRPCTimeout.field(timeout)) }
    configuration.metadata.write(to: &fields)
    if let token = configuration.token { fields.append("authorization", "Bearer \(token.reveal())") }
    options.metadata.write(to: &fields)
    let authority = configuration.serverName ?? configuration.address
    head = HTTPRequestHead(
      .post, path.path, authority: authority, scheme: configuration.tls == nil ? .http : .https,
      fields: fields)
  }
}

/// A transport for client calls; `GRPCChannel` is the one over the network.
public protocol GRPCTransport: Sendable {
  /// Starts a call.
  ///
  /// - Throws: `unavailable` when the server cannot be reached.
  func open(_ path: GRPCPath, _ options: GRPCCallOptions) async throws(GRPCStatus) -> any GRPCClientStream
}

/// The messages of a client call. Thread-safe; one task may send while another receives.
public protocol GRPCClientStream: AnyObject, Sendable {
  /// Sends a message, and suspends while too many bytes are unsent.
  ///
  /// - Parameter frame: the uncompressed message with its prefix.
  /// - Throws: the status of a call that has ended.
  func send(_ frame: ByteBuffer) async throws(GRPCStatus)

  /// Ends the requests.
  func finish() async throws(GRPCStatus)

  /// The next decompressed message; nil at the end of a successful call.
  ///
  /// - Throws: the status of a failed call.
  func receive() async throws(GRPCStatus) -> ByteBuffer?

  /// Waits for the metadata that precedes the first response.
  func responseMetadata() async throws(GRPCStatus) -> GRPCMetadata

  /// The metadata sent with the status; empty until `receive` has returned nil or thrown.
  var trailingMetadata: GRPCMetadata { get }

  func cancel()
}

public struct GRPCCallOptions: Sendable {
  public var metadata = GRPCMetadata()
  /// The total time; nil for no limit.
  public var timeout: Duration?
  /// The compression of requests.
  public var compression = GRPCCompression.identity
  public var limits = GRPCLimits()
  /// Waits for an unreachable server until the timeout, instead of failing.
  public var waitsForServer = false

  public init() {}

  public init(timeout: Duration) { self.timeout = timeout }
}

extension GRPCTransport {
  public func unary<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ request: Request, _ options: GRPCCallOptions = .init()
  ) async throws(GRPCStatus) -> Response {
    let call = GRPCStreamingCall<Request, Response>(try await open(method.path, options))
    try await call.requests.send(request)
    try await call.requests.finish()
    return try await call.responses.only()
  }

  /// Releasing the response stream cancels the call.
  public func serverStreaming<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ request: Request, _ options: GRPCCallOptions = .init()
  ) async throws(GRPCStatus) -> GRPCResponseStream<Response> {
    let call = GRPCStreamingCall<Request, Response>(try await open(method.path, options))
    try await call.requests.send(request)
    try await call.requests.finish()
    return call.responses
  }

  /// - Parameter body: sends the requests, which end when it returns.
  public func clientStreaming<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ options: GRPCCallOptions = .init(),
    _ body: (GRPCRequestWriter<Request>) async throws(GRPCStatus) -> Void
  ) async throws(GRPCStatus) -> Response {
    let call = GRPCStreamingCall<Request, Response>(try await open(method.path, options))
    do throws(GRPCStatus) {
      try await body(call.requests)
      try await call.requests.finish()
    } catch {
      call.responses.cancel()
      throw error
    }
    return try await call.responses.only()
  }

  /// Releasing the response stream cancels the call.
  public func bidirectional<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ options: GRPCCallOptions = .init()
  ) async throws(GRPCStatus) -> GRPCStreamingCall<Request, Response> {
    GRPCStreamingCall(try await open(method.path, options))
  }
}

/// A call with request and response streaming.
public struct GRPCStreamingCall<Request: Message, Response: Message>: Sendable {
  public let requests: GRPCRequestWriter<Request>
  public let responses: GRPCResponseStream<Response>

  init(_ stream: any GRPCClientStream) {
    requests = GRPCRequestWriter(stream: stream)
    responses = GRPCResponseStream(stream)
  }
}

/// The requests of a client call.
public struct GRPCRequestWriter<Request: Message>: Sendable {
  let stream: any GRPCClientStream

  /// Sends a request, and suspends while too many bytes are unsent.
  ///
  /// - Throws: the status of a call that has ended.
  public func send(_ request: Request) async throws(GRPCStatus) {
    try await stream.send(try request.framed())
  }

  /// Ends the requests.
  public func finish() async throws(GRPCStatus) { try await stream.finish() }
}

/// The responses of a client call. Releasing it before their end cancels the call.
public final class GRPCResponseStream<Response: Message>: AsyncSequence, Sendable {
  public typealias Element = Response
  public typealias Failure = GRPCStatus

  private let stream: any GRPCClientStream

  init(_ stream: any GRPCClientStream) { self.stream = stream }

  deinit { stream.cancel() }

  /// The next response; nil at the end of a successful call.
  ///
  /// - Throws: the status of a failed call.
  public func next() async throws(GRPCStatus) -> Response? {
    guard let bytes = try await stream.receive() else { return nil }
    return try Response(received: bytes)
  }

  /// Reads the only response of a method without response streaming.
  func only() async throws(GRPCStatus) -> Response {
    guard let response = try await next() else {
      throw GRPCStatus(.internal, "the call succeeded without a response")
    }
    guard try await stream.receive() == nil else {
      throw GRPCStatus(.internal, "the call has several responses instead of one")
    }
    return response
  }

  /// Waits for the metadata that precedes the first response.
  public func metadata() async throws(GRPCStatus) -> GRPCMetadata { try await stream.responseMetadata() }

  /// The metadata sent with the status; empty before the end of the responses.
  public var trailingMetadata: GRPCMetadata { stream.trailingMetadata }

  /// Cancels the call; waiting tasks throw `cancelled`.
  public func cancel() { stream.cancel() }

  public struct AsyncIterator: AsyncIteratorProtocol {
    let responses: GRPCResponseStream

    public mutating func next() async throws(GRPCStatus) -> Response? { try await responses.next() }

    public mutating func next(
      isolation actor: isolated (any Actor)?
    ) async throws(GRPCStatus) -> Response? {
      try await responses.next()
    }
  }

  public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(responses: self) }
}
