import Core
import HTTP
import HTTPServer
import Observability
import Runtime

/// The execution of a call on the server. Its task is cancelled when the client disconnects or the deadline
/// passes. Confined to the event loop of the connection.
final class GRPCServerCall: @unchecked Sendable {
  /// The reason for cancelling the method.
  private enum Interruption {
    case clientCancelled, deadline

    var status: GRPCStatus {
      switch self {
      case .clientCancelled: GRPCStatus(.cancelled, "the client cancelled the call")
      case .deadline: GRPCStatus(.deadlineExceeded, "the deadline of the call has passed")
      }
    }
  }

  let exchange: DuplexExchange
  let core: GRPCRouterCore
  private let head: HTTPRequestHead
  private let peer: SocketAddress?
  private var interruption: Interruption?
  private var task: UnsafeCurrentTask?

  init(_ exchange: DuplexExchange, _ core: GRPCRouterCore, _ head: HTTPRequestHead, peer: SocketAddress?) {
    self.exchange = exchange
    self.core = core
    self.head = head
    self.peer = peer
  }

  /// Runs the method and sends the status.
  ///
  /// - Throws: when the client cannot receive the status.
  func run(_ method: GRPCRouterCore.Method?, in span: Span) async throws(HTTPError) {
    exchange.isDispensable = method?.handler.isPublic ?? false
    defer { exchange.isDispensable = false }
    var stream: GRPCServerExchange?
    var metadata = GRPCMetadata()
    var status: GRPCStatus?
    do throws(GRPCStatus) {
      guard let method else { throw core.unimplemented(head.target) }
      let messages = try GRPCServerExchange(self, method.handler, head.fields)
      stream = messages
      let call = try call(method.handler.path, messages)
      messages.call = call
      defer {
        metadata = call.trailingMetadata
        messages.call = nil
      }
      try await respond(method.handler, call)
    } catch {
      status = error
    }
    if status != nil {
      if let interruption {
        status = interruption.status
      } else if Task.isCancelled {
        // The client still waits: another server can process the call.
        status = GRPCStatus(.unavailable, "the server is shutting down")
      }
    }
    core.recordCall(method, status?.code ?? .ok)
    if span.isRecorded { Self.describe(method?.handler.path, status?.code ?? .ok, in: span) }
    if interruption == .clientCancelled { throw .connectionLost(.closed) }
    if let status { logFailure(status) }
    var trailers = HTTPFields()
    GRPCStatus.write(status, to: &trailers)
    metadata.write(to: &trailers)
    if let stream, stream.hasBegun || status == nil {
      try stream.begin()
      try await exchange.finish(trailers: trailers)
    } else {
      // A status without responses is sent as a trailers-only response.
      var fields = GRPCServerExchange.headFields
      fields.append(trailers)
      try exchange.start(fields, isHeadOnly: true)
      try await exchange.finish(trailers: nil)
    }
  }

  private func call(
    _ path: GRPCPath, _ messages: GRPCServerExchange
  ) throws(GRPCStatus) -> GRPCCall {
    GRPCCall(
      path: path, metadata: try GRPCMetadata(head.fields), peer: peer, deadline: try deadline(),
      loop: exchange.loop, stream: messages, connection: exchange.connection,
      limits: core.configuration.limits)
  }

  private func deadline() throws(GRPCStatus) -> MonotonicInstant? {
    guard let field = head.fields["grpc-timeout"] else { return nil }
    guard let timeout = GRPCTimeout.duration(field) else {
      throw GRPCStatus(.internal, "malformed grpc-timeout: \"\(field)\"")
    }
    return exchange.loop.now.advanced(by: timeout)
  }

  // MARK: Running the method

  private func respond(_ handler: GRPCHandler, _ call: GRPCCall) async throws(GRPCStatus) {
    let outcome: Result<Void, GRPCStatus> = await withUnsafeCurrentTask { task in
      self.task = task
      defer { self.task = nil }
      exchange.onDisconnect { [weak self] in self?.interrupt(.clientCancelled) }
      let deadlineTask = call.deadline.map { deadline in
        exchange.loop.spawn { [weak self] in
          do throws(CancellationError) {
            try await EventLoop.current?.sleep(until: deadline)
            self?.interrupt(.deadline)
          } catch {
            // The call ended before its deadline.
          }
        }
      }
      defer { deadlineTask?.cancel() }
      do throws(GRPCStatus) {
        for interceptor in core.configuration.interceptors { try await interceptor.intercept(call) }
        try await handler.respond(call)
        return .success(())
      } catch {
        return .failure(error)
      }
    }
    try outcome.get()
  }

  private func interrupt(_ cause: Interruption) {
    guard interruption == nil, let task else { return }
    interruption = cause
    exchange.interrupt()
    task.cancel()
  }

  /// - Parameter path: nil for an unknown method, whose name the client has invented.
  private static func describe(_ path: GRPCPath?, _ code: GRPCCode, in span: Span) {
    span.add(["rpc.system": "grpc", "rpc.grpc.status_code": .int(code.rawValue)])
    if let path {
      span.rename("\(path.service)/\(path.method)")
      span.add(["rpc.service": .string(path.service), "rpc.method": .string(path.method)])
    }
    switch code {
    case .unknown, .deadlineExceeded, .unimplemented, .internal, .unavailable, .dataLoss: span.fail("\(code)")
    default: break
    }
  }

  /// Logs statuses that indicate errors of the server.
  private func logFailure(_ status: GRPCStatus) {
    switch status.code {
    case .internal, .unknown, .dataLoss:
      core.logger.error(
        "gRPC call failed", ["method": .string(head.target), "cause": .error(status)])
    default: break
    }
  }
}

/// The messages of a server call, transferred over an HTTP/2 stream.
///
/// `@unchecked Sendable`: confined to the event loop of the connection.
final class GRPCServerExchange: GRPCServerStream, @unchecked Sendable {
  /// The fields of all response heads.
  static let headFields: HTTPFields = [
    "content-type": GRPCContentType.protobuf, "grpc-accept-encoding": GRPCCompression.accepted,
  ]

  /// The limit for a request to a public method.
  private static let smallRequestBytes = 16 << 10

  /// The source of the response metadata.
  weak var call: GRPCCall?
  /// The response head was sent.
  private(set) var hasBegun = false
  private let exchange: DuplexExchange
  private let limits: GRPCLimits
  private let kind: GRPCMethodKind
  private let requestBytesMaximum: Int
  private let budget: MemoryBudget
  /// Created with the first request, when the interceptors have found the user.
  private lazy var memory = MemoryBudget.Reservation(budget, user: call?.user)
  /// The size of the request that a method without request streaming has received.
  private var heldBytes = 0
  private let received: GRPCCompression
  private let sent: GRPCCompression
  private var decoder: GRPCFrameDecoder
  private var hasEnded = false

  /// - Throws: `unimplemented` for an unsupported compression.
  init(_ serverCall: GRPCServerCall, _ handler: GRPCHandler, _ fields: HTTPFields) throws(GRPCStatus) {
    exchange = serverCall.exchange
    kind = handler.kind
    budget = serverCall.core.unfinishedRequests
    let configuration = serverCall.core.configuration
    limits = configuration.limits
    requestBytesMaximum = min(
      limits.receivedMessageBytesMaximum, handler.isPublic ? Self.smallRequestBytes : .max)
    decoder = GRPCFrameDecoder(bytesMaximum: requestBytesMaximum)
    received = try Self.compression(of: fields)
    let preferred = configuration.compression ?? received
    sent =
      preferred != .identity && preferred.isAccepted(by: fields["grpc-accept-encoding"])
      ? preferred : .identity
  }

  private static func compression(of fields: HTTPFields) throws(GRPCStatus) -> GRPCCompression {
    guard let name = fields["grpc-encoding"] else { return .identity }
    guard let compression = GRPCCompression(rawValue: name) else {
      throw GRPCStatus(
        .unimplemented, "unsupported compression \(name); supported: \(GRPCCompression.accepted)")
    }
    return compression
  }

  var isDraining: Bool { exchange.isDraining }

  // MARK: Requests

  func receive() async throws(GRPCStatus) -> ByteBuffer? {
    while true {
      if let frame = try decoder.next() {
        let message = try received.message(of: frame, bytesMaximum: requestBytesMaximum)
        if !kind.streamsRequests { heldBytes = message.count }
        memory.resize(to: heldBytes + decoder.pendingCount)
        return message
      }
      if hasEnded {
        // A method that streams responses keeps its request for as long as the client likes.
        if kind != .serverStreaming { memory.resize(to: 0) }
        return nil
      }
      try reserve(heldBytes + decoder.pendingCount)
      do throws(HTTPError) {
        // The caller of a method with a single request must send it promptly.
        if let piece = try await exchange.nextChunk(isPrompt: !kind.streamsRequests) {
          decoder.receive(piece)
          continue
        }
      } catch {
        if error.status == 408 {
          throw GRPCStatus(.deadlineExceeded, "the request did not arrive in time")
        }
        throw GRPCStatus(.cancelled, "the client cancelled the call")
      }
      hasEnded = true
      try decoder.finish()
    }
  }

  /// Counts the bytes that the call holds while it waits for its client. It is refused instead of waiting for memory, because the calls
  /// that hold the memory may belong to a client that waits for this one.
  private func reserve(_ bytes: Int) throws(GRPCStatus) {
    guard bytes <= MemoryBudget.smallMessageBytes || memory.hasCapacity else {
      throw GRPCStatus(.resourceExhausted, "the server is receiving too many large requests: retry later")
    }
    memory.resize(to: bytes)
  }

  // MARK: Responses

  func send(_ frame: ByteBuffer) async throws(GRPCStatus) {
    guard frame.count - GRPCFrameDecoder.prefixBytes <= limits.sentMessageBytesMaximum else {
      throw GRPCStatus(
        .resourceExhausted,
        "a response of \(frame.count) bytes exceeds the limit of \(limits.sentMessageBytesMaximum)")
    }
    let piece = try sent.compress(frame)
    do throws(HTTPError) {
      try begin()
      try await exchange.write(piece)
    } catch {
      throw GRPCStatus(.cancelled, "the client cancelled the call")
    }
  }

  /// Sends the response head, unless it was sent.
  func begin() throws(HTTPError) {
    if hasBegun { return }
    var fields = Self.headFields
    if sent != .identity { fields.append("grpc-encoding", sent.rawValue) }
    call?.beginResponse().write(to: &fields)
    try exchange.start(fields, isHeadOnly: false)
    hasBegun = true
  }
}
