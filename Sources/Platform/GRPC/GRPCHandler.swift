package import Core
public import HTTPServer
public import Protobuf
public import Runtime

/// The implementation of a method.
public struct GRPCHandler: Sendable {
  public let path: GRPCPath
  public let kind: GRPCMethodKind
  package fileprivate(set) var respond: @Sendable (GRPCCall) async throws(GRPCStatus) -> Void
  /// Anonymous clients may call a public method, so its requests must be small, and its calls do not protect their connection from
  /// eviction.
  fileprivate(set) var isPublic = false

  private init(
    _ path: GRPCPath, _ kind: GRPCMethodKind, _ expected: GRPCMethodKind,
    _ respond: @escaping @Sendable (GRPCCall) async throws(GRPCStatus) -> Void
  ) {
    precondition(kind == expected, "\(path.path) is \(kind) and cannot have a handler for \(expected)")
    self.path = path
    self.kind = kind
    self.respond = respond
  }

  public static func unary<Request, Response>(
    _ method: GRPCMethod<Request, Response>,
    _ body: @escaping @Sendable (Request, GRPCCall) async throws(GRPCStatus) -> Response
  ) -> GRPCHandler {
    GRPCHandler(method.path, method.kind, .unary) { call throws(GRPCStatus) in
      let request = try await GRPCRequestStream<Request>(call: call).only()
      let response = try await body(request, call)
      try await GRPCResponseWriter(call: call).send(response)
    }
  }

  public static func clientStreaming<Request, Response>(
    _ method: GRPCMethod<Request, Response>,
    _ body: @escaping @Sendable (GRPCRequestStream<Request>, GRPCCall) async throws(GRPCStatus) -> Response
  ) -> GRPCHandler {
    GRPCHandler(method.path, method.kind, .clientStreaming) { call throws(GRPCStatus) in
      let response = try await body(GRPCRequestStream(call: call), call)
      try await GRPCResponseWriter(call: call).send(response)
    }
  }

  public static func serverStreaming<Request, Response>(
    _ method: GRPCMethod<Request, Response>,
    _ body:
      @escaping @Sendable (Request, GRPCResponseWriter<Response>, GRPCCall) async throws(GRPCStatus) -> Void
  ) -> GRPCHandler {
    GRPCHandler(method.path, method.kind, .serverStreaming) { call throws(GRPCStatus) in
      let request = try await GRPCRequestStream<Request>(call: call).only()
      try await body(request, GRPCResponseWriter(call: call), call)
    }
  }

  public static func bidirectional<Request, Response>(
    _ method: GRPCMethod<Request, Response>,
    _ body:
      @escaping @Sendable (
        GRPCRequestStream<Request>, GRPCResponseWriter<Response>, GRPCCall
      ) async throws(GRPCStatus) -> Void
  ) -> GRPCHandler {
    GRPCHandler(method.path, method.kind, .bidirectional) { call throws(GRPCStatus) in
      try await body(GRPCRequestStream(call: call), GRPCResponseWriter(call: call), call)
    }
  }
}

/// The implementation of a service. Generated code creates it.
public struct GRPCService: Sendable {
  /// Includes the package.
  public let name: String
  public let handlers: [GRPCHandler]
  /// The descriptors of the service's file and its imports for reflection: a FileDescriptorSet in Base64, or
  /// an empty string.
  public let descriptors: String

  public init(name: String, handlers: [GRPCHandler], descriptors: String = "") {
    precondition(handlers.allSatisfy { $0.path.service == name }, "all methods must belong to the service")
    precondition(
      Set(handlers.map(\.path)).count == handlers.count, "duplicate method in \(name)")
    self.name = name
    self.handlers = handlers
    self.descriptors = descriptors
  }

  /// The service with an interceptor of its own, which can refuse a call before any of its requests is read.
  public func intercepted(by interceptor: some GRPCInterceptor) -> GRPCService {
    changingHandlers { handler in
      let respond = handler.respond
      handler.respond = { call throws(GRPCStatus) in
        try await interceptor.intercept(call)
        try await respond(call)
      }
    }
  }

  /// The service with `GRPCHandler.isPublic` set for all methods.
  var asPublic: GRPCService { changingHandlers { $0.isPublic = true } }

  private func changingHandlers(_ change: (inout GRPCHandler) -> Void) -> GRPCService {
    var changed = handlers
    for index in changed.indices { change(&changed[index]) }
    return GRPCService(name: name, handlers: changed, descriptors: descriptors)
  }
}

/// A call as seen by its handler, without the messages.
public final class GRPCCall: Sendable {
  private struct ResponseState {
    var hasBegun = false
    var head = GRPCMetadata()
    var trailers = GRPCMetadata()
  }

  public let path: GRPCPath
  /// The metadata of the request.
  public let metadata: GRPCMetadata
  public let peer: SocketAddress?
  /// nil for calls that do not come over a network.
  public let connection: HTTPServerConnection?
  /// The record of the connection for operators.
  public var accepted: AcceptedConnection? { connection?.accepted }
  /// The task of the handler is cancelled at the deadline; nil for none.
  public let deadline: MonotonicInstant?
  public let loop: EventLoop
  let limits: GRPCLimits
  private let stream: any GRPCServerStream
  private let response = LockedValue(ResponseState())
  private let knownUser = LockedValue<String?>(nil)

  package init(
    path: GRPCPath, metadata: GRPCMetadata, peer: SocketAddress?, deadline: MonotonicInstant?,
    loop: EventLoop, stream: any GRPCServerStream, connection: HTTPServerConnection? = nil,
    limits: GRPCLimits = GRPCLimits()
  ) {
    self.limits = limits
    self.path = path
    self.metadata = metadata
    self.peer = peer
    self.connection = connection
    self.deadline = deadline
    self.loop = loop
    self.stream = stream
  }

  /// True while the server shuts down. Long-running calls should then end. Confined to the event loop of the
  /// call.
  public var isDraining: Bool { stream.isDraining }

  /// The user whose share of the memory for unfinished requests the call takes. An interceptor sets it before a request is read.
  public var user: String? {
    get { knownUser.withLock { $0 } }
    set { knownUser.withLock { $0 = newValue } }
  }

  // MARK: Response metadata

  /// Metadata that is sent before the first response. It must not be changed afterwards.
  public var responseMetadata: GRPCMetadata {
    get { response.withLock { $0.head } }
    set {
      response.withLock {
        precondition(!$0.hasBegun, "the response metadata was sent")
        $0.head = newValue
      }
    }
  }

  /// Metadata that is sent with the status.
  public var trailingMetadata: GRPCMetadata {
    get { response.withLock { $0.trailers } }
    set { response.withLock { $0.trailers = newValue } }
  }

  /// Returns the metadata for the response head, which must not change afterwards.
  package func beginResponse() -> GRPCMetadata {
    response.withLock {
      $0.hasBegun = true
      return $0.head
    }
  }

  // MARK: Messages

  package func receive() async throws(GRPCStatus) -> ByteBuffer? {
    if loop.isCurrent { return try await stream.receive() }
    return try await loop.run { () throws(GRPCStatus) in try await self.stream.receive() }
  }

  package func send(_ frame: ByteBuffer) async throws(GRPCStatus) {
    if loop.isCurrent { return try await stream.send(frame) }
    try await loop.run { () throws(GRPCStatus) in try await self.stream.send(frame) }
  }
}

/// The requests of a call. Flow control applies: the client can send only slightly faster than they are read.
public struct GRPCRequestStream<Request: Message>: AsyncSequence, Sendable {
  public typealias Element = Request
  public typealias Failure = GRPCStatus

  let call: GRPCCall

  public struct AsyncIterator: AsyncIteratorProtocol {
    let call: GRPCCall

    public mutating func next() async throws(GRPCStatus) -> Request? {
      guard let bytes = try await call.receive() else { return nil }
      return try Request(received: bytes, call.limits)
    }

    public mutating func next(
      isolation actor: isolated (any Actor)?
    ) async throws(GRPCStatus) -> Request? {
      try await next()
    }
  }

  public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(call: call) }

  /// Reads the only request of a method without request streaming.
  ///
  /// - Throws: `unimplemented` for none or several.
  func only() async throws(GRPCStatus) -> Request {
    guard let bytes = try await call.receive() else {
      throw GRPCStatus(.unimplemented, "\(call.path.path) needs a request")
    }
    guard try await call.receive() == nil else {
      throw GRPCStatus(.unimplemented, "\(call.path.path) accepts only one request")
    }
    return try Request(received: bytes, call.limits)
  }
}

/// The responses of a call.
public struct GRPCResponseWriter<Response: Message>: Sendable {
  let call: GRPCCall

  /// Sends a response, and suspends while too many bytes are unsent.
  ///
  /// - Throws: `cancelled` when the client has disconnected.
  public func send(_ response: Response) async throws(GRPCStatus) {
    try await call.send(try response.framed())
  }
}

/// The messages of a call on the server. Confined to the event loop of the call.
package protocol GRPCServerStream: AnyObject, Sendable {
  /// The next decompressed message; nil at the end.
  func receive() async throws(GRPCStatus) -> ByteBuffer?

  /// Sends a message, and suspends while too many bytes are unsent.
  ///
  /// - Parameter frame: the uncompressed message with its prefix.
  func send(_ frame: ByteBuffer) async throws(GRPCStatus)

  /// True while the server shuts down.
  var isDraining: Bool { get }
}
