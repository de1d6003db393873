import Core
import HTTP
import HTTPClient
import Runtime

/// A client call over an HTTP/2 stream. Any task may use it; the work is done on the event loop of the
/// connection.
///
/// `@unchecked Sendable`: mutable state is confined to the event loop, except for the trailing metadata,
/// which is locked.
final class GRPCClientExchange: GRPCClientStream, @unchecked Sendable {
  private let loop: EventLoop
  private let stream: HTTP2ClientStream
  private let limits: GRPCLimits
  private let sent: GRPCCompression
  private let deadline: MonotonicInstant
  private var decoder: GRPCFrameDecoder
  private var head: HTTPResponseHead?
  private var received = GRPCCompression.identity
  private var outcome: Result<Void, GRPCStatus>?
  private let trailing = LockedValue(GRPCMetadata())

  init(
    _ stream: HTTP2ClientStream, _ loop: EventLoop, _ options: GRPCCallOptions,
    until deadline: MonotonicInstant
  ) {
    self.stream = stream
    self.loop = loop
    self.deadline = deadline
    limits = options.limits
    sent = options.compression
    decoder = GRPCFrameDecoder(bytesMaximum: limits.receivedMessageBytesMaximum)
  }

  // MARK: Requests

  func send(_ frame: ByteBuffer) async throws(GRPCStatus) {
    guard frame.count - GRPCFrameDecoder.prefixBytes <= limits.sentMessageBytesMaximum else {
      throw GRPCStatus(
        .resourceExhausted,
        "a request of \(frame.count) bytes exceeds the limit of \(limits.sentMessageBytesMaximum)")
    }
    let piece = try sent.compress(frame)
    try await onLoop { exchange throws(GRPCStatus) in
      try await exchange.write { () throws(HTTPClientError) in
        try await exchange.stream.write(piece, until: exchange.deadline)
      }
    }
  }

  func finish() async throws(GRPCStatus) {
    try await onLoop { exchange throws(GRPCStatus) in
      try await exchange.write { () throws(HTTPClientError) in try exchange.stream.finish() }
    }
  }

  /// Runs `body`, ignoring that the server needs no more requests.
  private func write(_ body: () async throws(HTTPClientError) -> Void) async throws(GRPCStatus) {
    if case .failure(let status) = outcome { throw status }
    do throws(HTTPClientError) {
      try await body()
    } catch {
      // The reader of the responses gets the status, perhaps after more responses.
      if case .respondedEarly = error { return }
      throw end(.failure(status(of: error)))
    }
  }

  // MARK: Responses

  func receive() async throws(GRPCStatus) -> ByteBuffer? {
    try await onLoop { exchange throws(GRPCStatus) in try await exchange.next() }
  }

  func responseMetadata() async throws(GRPCStatus) -> GRPCMetadata {
    try await onLoop { exchange throws(GRPCStatus) in
      try GRPCMetadata(try await exchange.begin().fields)
    }
  }

  var trailingMetadata: GRPCMetadata { trailing.withLock { $0 } }

  private func next() async throws(GRPCStatus) -> ByteBuffer? {
    if let outcome {
      try outcome.get()
      return nil
    }
    do throws(GRPCStatus) {
      let head = try await begin()
      while true {
        if let frame = try decoder.next() {
          return try received.message(of: frame, bytesMaximum: limits.receivedMessageBytesMaximum)
        }
        guard let piece = try await piece() else { break }
        decoder.receive(piece)
      }
      try decoder.finish()
      // A trailers-only response has the status in its head.
      let fields = stream.trailers.contains("grpc-status") ? stream.trailers : head.fields
      let metadata = try GRPCMetadata(fields)
      trailing.withLock { $0 = metadata }
      if let status = try GRPCStatus.read(fields) { throw status }
      outcome = .success(())
      return nil
    } catch {
      stream.cancel(.cancel)
      throw end(.failure(error))
    }
  }

  private func piece() async throws(GRPCStatus) -> ByteBuffer? {
    do throws(HTTPClientError) {
      return try await stream.nextChunk(until: deadline)
    } catch {
      throw status(of: error)
    }
  }

  /// Waits for the response head and checks that it belongs to gRPC.
  private func begin() async throws(GRPCStatus) -> HTTPResponseHead {
    if let head { return head }
    let head: HTTPResponseHead
    do throws(HTTPClientError) {
      head = try await stream.response(until: deadline)
    } catch {
      throw status(of: error)
    }
    let isGRPC = head.fields.withValue(of: "content-type", GRPCContentType.isGRPC) ?? false
    guard head.status == 200, isGRPC else {
      // The response may come from a proxy or another server, but its gRPC status counts if present.
      if head.fields.contains("grpc-status"), let status = try GRPCStatus.read(head.fields) { throw status }
      throw GRPCStatus(
        GRPCCode(httpStatus: head.status.code),
        "not a gRPC response: \(head.status.code), \(head.fields["content-type"] ?? "no content type")")
    }
    if let name = head.fields["grpc-encoding"] {
      guard let compression = GRPCCompression(rawValue: name) else {
        throw GRPCStatus(
          .internal, "the server uses the unsupported compression \(name)")
      }
      received = compression
    }
    self.head = head
    return head
  }

  // MARK: The end

  func cancel() {
    _ = loop.post { _ in
      if self.outcome != nil { return }
      self.outcome = .failure(GRPCStatus(.cancelled, "the call was cancelled"))
      self.stream.cancel(.cancel)
    }
  }

  private func end(_ outcome: Result<Void, GRPCStatus>) -> GRPCStatus {
    if self.outcome == nil { self.outcome = outcome }
    switch self.outcome {
    case .failure(let status): return status
    case .success, nil: return GRPCStatus(.internal, "the call has ended")
    }
  }

  private func status(of error: HTTPClientError) -> GRPCStatus {
    if case .failure(let status) = outcome { return status }
    return GRPCStatus(error)
  }

  private func onLoop<Result: Sendable>(
    _ body: @escaping @Sendable (GRPCClientExchange) async throws(GRPCStatus) -> Result
  ) async throws(GRPCStatus) -> Result {
    if loop.isCurrent { return try await body(self) }
    return try await loop.run { () throws(GRPCStatus) in try await body(self) }
  }
}

extension GRPCStatus {
  /// Maps HTTP client errors to gRPC codes.
  init(_ error: HTTPClientError) {
    let code: GRPCCode =
      switch error {
      case .cannotConnect, .connectionLost, .connectionClosing, .tooManyStreams, .shutDown: .unavailable
      case .timedOut: .deadlineExceeded
      case .reset(let code): GRPCCode(reset: code)
      case .respondedEarly, .malformedResponse, .bodyFailed, .malformedURL: .internal
      case .limitExceeded: .resourceExhausted
      case .cancelled: .cancelled
      }
    self.init(code, error.description)
  }
}

extension GRPCCode {
  /// Maps HTTP/2 error codes as the gRPC specification does.
  fileprivate init(reset code: HTTP2ErrorCode) {
    self =
      switch code {
      case .refusedStream: .unavailable
      case .cancel: .cancelled
      case .enhanceYourCalm: .resourceExhausted
      case .inadequateSecurity: .permissionDenied
      default: .internal
      }
  }
}
