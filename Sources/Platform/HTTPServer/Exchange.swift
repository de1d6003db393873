public import Core
public import HTTP
public import JSON
public import Observability
public import Runtime
public import TLS

/// A request and its response, on any version of HTTP. It is valid until the handler returns.
public struct Exchange: ~Copyable {
  public internal(set) var request = HTTPRequestHead()
  /// The request id in logs and responses: the client's `X-Request-Id` when it is valid.
  public internal(set) var id: RequestID
  /// The route for metrics and logs, set by the router.
  public var route: HTTPRoute?
  /// Fields to add to the response, whatever it is. Cheaper than fields of `HTTPResponse`, because their
  /// memory is reused.
  public var fields = HTTPFields()
  /// The response status; nil until the response has begun.
  public internal(set) var status: HTTPStatus?

  /// nil without trusted proxies.
  var forwarded: ForwardedClient?
  var httpStream: HTTPStream

  init(_ httpStream: HTTPStream, id: RequestID) {
    self.httpStream = httpStream
    self.id = id
  }

  /// The address of the peer, which may be a proxy; nil once the connection is broken.
  public var peer: SocketAddress? { httpStream.peer }

  /// The address of the client as reported by trusted proxies, otherwise of the peer. nil on Unix sockets.
  public var clientAddress: IPAddress? {
    guard let forwarded else { return httpStream.peer?.ip }
    return forwarded.address
  }

  /// The scheme that the client used, as reported by trusted proxies.
  public var scheme: HTTPScheme {
    forwarded?.scheme ?? (httpStream.context.configuration.tls == nil ? .http : .https)
  }

  /// The event loop of the connection.
  public var loop: EventLoop { httpStream.loop }

  /// The record of the connection for operators.
  public var accepted: AcceptedConnection? { httpStream.accepted }

  /// Shows operators that the connection belongs to a user, with the request's `User-Agent`.
  public func identify(user: String?) {
    accepted?.identify(user: user, software: request.fields["user-agent"])
  }

  /// True while the server shuts down. Long-running responses should then end.
  public var isDraining: Bool { httpStream.isDraining }

  /// Removes the query from the request, so that a token in it is not logged.
  public mutating func discardQuery() {
    request.targetExtent = request.pathExtent
    request.queryExtent = nil
  }

  // MARK: The request's body

  public var bodyLength: HTTPBodyLength { httpStream.bodyLength }

  /// The next piece of the request body; nil at its end. The first call sends 100 (Continue) when the client
  /// expects it.
  ///
  /// The buffer shares memory with later input: copy it to keep it for long.
  ///
  /// - Throws: 400, 408 or 413, which the handler should rethrow.
  public mutating func nextChunk() async throws(HTTPError) -> ByteBuffer? {
    try await httpStream.nextChunk(hasResponded: status != nil)
  }

  /// Reads the rest of the body.
  ///
  /// - Throws: 413 over `limit` bytes, before reading when Content-Length exceeds it.
  public mutating func collect(limit: Int) async throws(HTTPError) -> ByteBuffer {
    if case .exactly(let count) = bodyLength, count > limit { throw .bodyTooLarge(limit: limit) }
    var body = ByteBuffer()
    while let piece = try await nextChunk() {
      if body.count + piece.count > limit { throw .bodyTooLarge(limit: limit) }
      // Most bodies arrive in one piece, which need not be copied.
      if body.isEmpty { body = piece } else { body.append(piece) }
    }
    return body
  }

  /// Reads the whole body and decodes its content coding.
  ///
  /// - Throws: 413 over `limit` decoded bytes, 415 for an unknown coding, 400 for malformed data.
  public mutating func decodedBody(limit: Int) async throws(HTTPError) -> ByteBuffer {
    let coding = try ContentCoding.ofBody(request.fields)
    if coding == .identity { return try await collect(limit: limit) }
    let decoder = try ContentDecoder(coding, bytesMaximum: limit)
    var (input, output) = (ByteBuffer(), ByteBuffer())
    while let piece = try await nextChunk() {
      if input.isEmpty { input = piece } else { input.append(piece) }
      while try decoder.decode(&input, into: &output) {}
    }
    try decoder.finish()
    return output
  }

  /// Reads the request body as one JSON document.
  ///
  /// - Throws: 415 for another media type, 400 for invalid JSON, 413 over `limit` decoded bytes.
  public mutating func jsonBody(limit: Int) async throws(HTTPError) -> JSONValue {
    let type = request.fields["content-type"].flatMap { MediaType($0) }
    guard let type, type.essence == "application/json" || type.essence.hasSuffix("+json") else {
      throw HTTPError(415, code: "unsupported_media_type", "the body must be application/json")
    }
    let body = try await decodedBody(limit: limit)
    do throws(JSONError) {
      return try JSONValue(parsing: body.readable)
    } catch {
      throw .badRequest(code: "malformed_json", "the body is not valid JSON: \(error)")
    }
  }

  /// The trailer fields, available once `nextChunk` has returned nil.
  public var requestTrailers: HTTPFields { httpStream.trailers }

  // MARK: The response

  /// Sends a complete response.
  public mutating func respond(_ response: HTTPResponse) async throws(HTTPError) {
    let length = response.body.length
    try begin(response.status, response.fields, length, isComplete: true)
    switch response.body {
    case .none: break
    case .bytes(let buffer): try httpStream.write(buffer)
    case .file(let range): try await httpStream.send(range)
    }
    try await httpStream.finish(trailers: nil)
  }

  public mutating func respond(_ status: HTTPStatus, body: ByteBuffer) async throws(HTTPError) {
    try begin(status, HTTPFields(), .exactly(body.count), isComplete: true)
    try httpStream.write(body)
    try await httpStream.finish(trailers: nil)
  }

  /// Begins a response whose body follows with `write` and `send`. Nothing is sent yet.
  ///
  /// - Parameter length: the length of the body. If unknown, the body is chunked, or ends with the
  ///   connection for HTTP/1.0 clients.
  public mutating func start(
    _ head: HTTPResponseHead, length: HTTPBodyLength = .unknown
  ) async throws(HTTPError) {
    try begin(head.status, head.fields, length, isComplete: false)
  }

  /// Appends to the body, and suspends while too many bytes are unsent. The bytes are discarded for HEAD and
  /// for statuses without a body.
  public mutating func write(_ buffer: ByteBuffer) async throws(HTTPError) {
    try httpStream.write(buffer)
    try await httpStream.flushIfFull()
  }

  /// Appends part of a file to the body. The file must stay open until this returns.
  public mutating func send(_ range: FileRange) async throws(HTTPError) {
    try await httpStream.send(range)
  }

  /// Sends buffered bytes now, for data that must arrive before more is available.
  public mutating func flush() async throws(HTTPError) { try await httpStream.flush() }

  /// Completes the response.
  ///
  /// - Parameter trailers: dropped when the body has a Content-Length.
  public mutating func finish(trailers: HTTPFields? = nil) async throws(HTTPError) {
    try await httpStream.finish(trailers: trailers)
  }

  /// Sends a response that lasts long and is mostly idle, such as server-sent events. The handler returns after this call.
  ///
  /// On HTTP/1.1, `body` runs once the memory of the request and of its task has been freed, and the connection then closes.
  public mutating func stream(_ head: HTTPResponseHead, _ body: @escaping ResponseWriter.Body)
    async throws(HTTPError)
  {
    if request.method == .head { return try await start(head) }
    httpStream.closeAfterwards()
    try await start(head)
    try await flush()
    guard case .http1(let http1) = httpStream else {
      return try await body(ResponseWriter(httpStream: httpStream))
    }
    http1.pointee.streamedBody = body
  }

  /// Sends 101 and changes the protocol: after the handler has returned, `body` gets the connection. Its
  /// `input` holds bytes that followed the request.
  ///
  /// - Parameter fields: header fields of the other protocol, with Upgrade but without Connection.
  public mutating func upgrade(
    _ fields: HTTPFields, _ body: @escaping @Sendable (consuming Transport) async -> Void
  ) async throws(HTTPError) {
    precondition(status == nil, "the response has begun")
    guard case .http1(let httpStream) = httpStream else {
      throw HTTPError(501, code: "no_upgrade", "HTTP/2 has no protocol upgrade")
    }
    guard httpStream.pointee.hasReadBody else {
      throw .badRequest(code: "upgrade_with_body", "a request with a body cannot upgrade the connection")
    }
    status = 101
    httpStream.pointee.startUpgrade(fields, adding: self.fields, id: id)
    httpStream.pointee.upgradeHandler = body
    try await httpStream.pointee.flush()
  }

  private mutating func begin(
    _ status: HTTPStatus, _ fields: HTTPFields, _ length: HTTPBodyLength, isComplete: Bool
  ) throws(HTTPError) {
    precondition(self.status == nil, "the response has begun")
    precondition(!status.isInformational, "a final response cannot be informational")
    self.status = status
    switch httpStream {
    case .http1(let httpStream):
      httpStream.pointee.start(
        status, fields, adding: self.fields, length, id: id, isHead: request.method == .head,
        isHTTP10: request.version == .http10, isComplete: isComplete)
    case .http2(let httpStream):
      try httpStream.start(
        status, fields, adding: self.fields, length, id: id, isHead: request.method == .head)
    }
  }
}

/// The body of a response that `Exchange.stream` has begun. It is valid until that closure returns.
///
/// `@unchecked Sendable`: one task at a time uses it, on the event loop of the connection.
public struct ResponseWriter: @unchecked Sendable {
  public typealias Body = @Sendable (ResponseWriter) async throws(HTTPError) -> Void

  let httpStream: HTTPStream

  /// True while the server shuts down.
  public var isDraining: Bool { httpStream.isDraining }

  /// Appends to the body, and suspends while too many bytes are unsent.
  public func write(_ buffer: ByteBuffer) async throws(HTTPError) {
    try httpStream.write(buffer)
    try await httpStream.flushIfFull()
  }

  public func flush() async throws(HTTPError) { try await httpStream.flush() }
}

extension Exchange {
  /// The client's X-Request-Id, when it is valid.
  var acceptedID: RequestID? {
    let accepted = request.fields.withValue(of: "x-request-id") {
      RequestID(accepting: RawSpan(_unsafeBytes: $0))
    }
    return accepted ?? nil
  }

  /// The client's trace context, when it is valid.
  var trace: TraceParent? { request.fields.withValue(of: "traceparent") { TraceParent($0) } ?? nil }

  /// Sends an error response, or aborts a response that has begun.
  mutating func sendErrorResponse(_ error: HTTPError) async {
    guard status == nil, error.connection != .lost else {
      if !httpStream.hasFinished { httpStream.abortResponse() }
      return
    }
    if error.connection == .close { httpStream.closeAfterwards() }
    fields.removeAll()
    do throws(HTTPError) {
      try await respond(HTTPResponse(error: error))
    } catch {
      httpStream.abortResponse()
    }
  }

  /// Evaluates the forwarding fields of trusted proxies.
  mutating func recordForwarding() {
    guard let proxies = httpStream.context.configuration.proxies else { return }
    forwarded = proxies.client(peer: httpStream.peer?.ip, request.fields)
  }

  // MARK: Recording

  /// Records metrics and writes the access log.
  func record(_ began: MonotonicInstant, _ failure: HTTPError?) {
    let context = httpStream.context
    let now = context.time.monotonic.nanoseconds
    let took = now > began.nanoseconds ? now - began.nanoseconds : 0
    let status = status ?? failure?.status ?? 500
    // Handlers may use any three-digit status.
    let category = min(status.category, 5)
    context.metrics.recordResponse(category: category, in: took)
    route?.recordResponse(category: category, in: took)
    if httpStream.bodyBytesIn > 0 {
      context.metrics.bodyBytesIn.increment(by: UInt64(httpStream.bodyBytesIn))
    }
    if httpStream.bodyBytesOut > 0 {
      context.metrics.bodyBytesOut.increment(by: UInt64(httpStream.bodyBytesOut))
    }
    let logger = context.logger
    if let failure, failure.status.category == 5 {
      logger.with(requestID: id).error(
        "request failed",
        [
          "method": .string(request.method.name), "target": .string(request.target),
          "code": .string(failure.code), "cause": .string(failure.description),
        ])
    }
    guard let level = context.configuration.accessLogLevel, logger.isEnabled(level) else { return }
    var line: LoggingFields = [
      "method": .string(request.method.name), "target": .string(request.target),
      "version": .string(request.version.rawValue), "status": .int(status.code),
      "took": .duration(.nanoseconds(Int64(clamping: took))), "received": .int(httpStream.bodyBytesIn),
      "bytes": .int(httpStream.bodyBytesOut),
    ]
    if let peer = httpStream.peer { line.append("peer", .describing(peer)) }
    if let forwarded, forwarded.scheme != nil || forwarded.address != httpStream.peer?.ip {
      if let address = forwarded.address { line.append("client", .describing(address)) }
      line.append("scheme", .string(scheme.rawValue))
    }
    if let route { line.append("route", .string(route.name)) }
    if let agent = request.fields["user-agent"] { line.append("agent", .string(agent)) }
    if let failure { line.append("code", .string(failure.code)) }
    logger.with(requestID: id).log(level, "request", line)
  }
}
