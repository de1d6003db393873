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
  public var route: HTTPRoute? {
    didSet {
      guard span.isRecorded, let route else { return }
      span.rename(route.name)
      span.add(["http.route": .string(route.pattern)])
    }
  }
  /// The span of the request, which the server ends.
  public private(set) var span = Span(passing: nil)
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
    var input = ByteBuffer()
    var output = ByteBuffer()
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
  private var clientTrace: TraceParent? {
    request.fields.withValue(of: "traceparent") { TraceParent($0) } ?? nil
  }

  /// Begins the span of the request, and makes the request the current one of its task.
  mutating func begin(as current: CurrentRequest) {
    // Clients can invent methods, which must not become names.
    let isKnown = { [method = request.method] in Self.tracedMethods.contains(method.name) }
    span = Tracer.process.beginRequest(isKnown() ? request.method.name : "HTTP", from: clientTrace)
    span.add(["http.request.method": .string(isKnown() ? request.method.name : "_OTHER")])
    current.begin(id, trace: span.context)
  }

  private static let tracedMethods: Set = [
    "CONNECT", "COPY", "DELETE", "GET", "HEAD", "LOCK", "MKCOL", "MOVE", "OPTIONS", "PATCH", "POST",
    "PROPFIND",
    "PROPPATCH", "PUT", "TRACE", "UNLOCK",
  ]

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
    if span.isRecorded { endSpan(with: status) }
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

  /// The span has no path and no query, since both may contain tokens and the keys of records.
  private func endSpan(with status: HTTPStatus) {
    span.add([
      "http.response.status_code": .int(status.code), "url.scheme": .string(scheme.rawValue),
      "varve.server": .string(httpStream.context.configuration.name),
    ])
    if status.category >= 5 { span.fail("\(status.code)") }
    span.end()
  }
}

// MARK: HTTP1

/// The next step of a connection after a request.
private enum NextStep {
  /// The client is idle: release the task's memory.
  case idle
  case nextRequest
  /// Close gracefully, after the client has received the response.
  case close
  /// Close soon: the server is overloaded, and others wait for the place of this connection.
  case shed
  /// Abort, so that the client does not take an incomplete response for a complete one.
  case abort
  /// Change to another protocol.
  case upgrade
  /// Continue the response without the task of its request.
  case stream
  /// The client sent the HTTP/2 preface.
  case http2
}

extension Exchange {
  /// Time without a request after which a client counts as idle.
  private static let idleTaskNanoseconds: UInt64 = 200_000_000
  private static let shedLinger = Duration.milliseconds(20)

  /// Serves a connection that starts with HTTP/1.1 or the HTTP/2 preface.
  ///
  /// - Returns: the upgrade to another protocol, if the client requested one.
  static func serve(_ connection: consuming Transport, _ context: HTTPServerContext) async
    -> ConnectionUpgrade?
  {
    let http1 = UnsafeMutablePointer<HTTP1ServerStream>.allocate(capacity: 1)
    http1.initialize(to: HTTP1ServerStream(connection, context))
    // Only one task uses it at a time: this one or the child that it awaits.
    nonisolated(unsafe) let shared = http1
    var nextStep = NextStep.idle
    var id = RequestID?.none
    while case .idle = nextStep {
      if let end = await waitForRequest(http1, isFirst: id == nil) {
        nextStep = end
        break
      }
      // A task keeps the memory of its deepest call until it ends. Requests are served by a child task that
      // ends when the client becomes idle, so that idle connections use little memory (docs/internals/platform/http-server.md).
      (nextStep, id) = await withTaskGroup(of: (NextStep, RequestID?).self) { group in
        group.addTask {
          await shared.pointee.loop.withTrackedCancellation { await serveUntilIdle(shared) }
        }
        return await group.next() ?? (.abort, nil)
      }
    }
    if case .stream = nextStep { nextStep = await streamBody(http1) }
    return await finish(nextStep, http1, id)
  }

  @inline(never) private static func streamBody(_ http1: UnsafeMutablePointer<HTTP1ServerStream>) async
    -> NextStep
  {
    // No request follows, so the receive buffer is not needed.
    http1.pointee.transport.input = ByteBuffer()
    do {
      let body = http1.pointee.streamedBody.take()
      try await body?(ResponseWriter(httpStream: .http1(http1)))
      try await http1.pointee.finish(trailers: nil)
      return .close
    } catch {
      http1.pointee.context.logger.debug("connection ended", ["cause": .error(error)])
      return .abort
    }
  }

  /// Passes the connection on to the next protocol. Separate from `serve`, whose frame stays allocated while
  /// a client is idle.
  @inline(never) private static func finish(
    _ nextStep: NextStep, _ http1: UnsafeMutablePointer<HTTP1ServerStream>, _ id: RequestID?
  ) async -> ConnectionUpgrade? {
    let httpStream = http1.move()
    http1.deallocate()
    switch nextStep {
    case .upgrade:
      guard let upgradeHandler = httpStream.upgradeHandler, let id else {
        preconditionFailure("an upgrade has a handler")
      }
      let trace = httpStream.current.provenance.trace
      return ConnectionUpgrade(httpStream.transport, id, trace, upgradeHandler)
    case .http2:
      let context = httpStream.context
      await HTTP2Connection.serve(httpStream.transport, context)
    case .nextRequest, .idle, .close, .shed, .abort, .stream: break
    }
    return nil
  }

  @inline(never) private static func serveUntilIdle(
    _ http1: UnsafeMutablePointer<HTTP1ServerStream>
  ) async -> (NextStep, RequestID?) {
    var exchange = Exchange(.http1(http1), id: http1.pointee.context.ids.next())
    let nextStep = await LoggingContext.with(http1.pointee.current) { await exchange.serveRequests() }
    return (nextStep, exchange.id)
  }

  /// Waits for data from the client.
  ///
  /// - Parameter isFirst: the connection is new and has not waited yet.
  /// - Returns: the way in which the connection ended, or nil when data arrived.
  private static func waitForRequest(_ http1: UnsafeMutablePointer<HTTP1ServerStream>, isFirst: Bool) async
    -> NextStep?
  {
    let context = http1.pointee.context
    let loop = http1.pointee.loop
    var waited = isFirst ? 0 : min(idleTaskNanoseconds, context.idleNanoseconds)
    do throws(NetworkError) {
      do throws(NetworkError) {
        while true {
          let deadline = loop.now.advanced(nanoseconds: context.idleNanoseconds - waited)
          let received = try await http1.pointee.awaitRequest(
            until: deadline, timeout: context.idleNanoseconds)
          if let received {
            if received > 0 { return nil }
            break
          }
          waited = 0
        }
      } catch .timedOut {
        // An idle client is disconnected gracefully.
      }
      try await lingerUntilClosed(http1)
      return .close
    } catch {
      return abort(after: error, context)
    }
  }

  /// Logs the end of a connection. Only errors of the kernel are warnings; clients may disconnect at any
  /// time.
  private static func abort(after error: NetworkError, _ context: HTTPServerContext) -> NextStep {
    if case .system(let cause) = error {
      context.logger.warning("connection failed", ["cause": .error(cause)])
    } else {
      context.logger.debug("connection ended", ["cause": .error(error)])
    }
    return .abort
  }

  /// The connection, for HTTP/1.1 exchanges only. Callers that mutate it copy the pointer to a constant
  /// first: Swift 6.3 cannot compile the access through a computed property under ThreadSanitizer.
  private var http1: UnsafeMutablePointer<HTTP1ServerStream> {
    guard case .http1(let httpStream) = httpStream else {
      preconditionFailure("the exchange uses HTTP/1.1")
    }
    return httpStream
  }

  /// Serves requests until the connection becomes idle, closes or changes its protocol.
  private mutating func serveRequests() async -> NextStep {
    let http1 = http1
    let context = http1.pointee.context
    do throws(NetworkError) {
      while true {
        let nextStep = try await serveNext()
        switch nextStep {
        case .nextRequest: continue
        case .idle, .abort, .upgrade, .stream, .http2: return nextStep
        case .shed:
          try await Self.lingerUntilClosed(http1, for: Self.shedLinger)
          return .close
        case .close:
          try await Self.lingerUntilClosed(http1)
          return nextStep
        }
      }
    } catch {
      return Self.abort(after: error, context)
    }
  }

  private mutating func serveNext() async throws(NetworkError) -> NextStep {
    let http1 = http1
    switch try await receiveHead() {
    case .ended: return .close
    case .idle: return .idle
    case .http2: return .http2
    case .failed(let error, let began): return await reject(error, began)
    case .request(let framing, let began):
      http1.pointee.activity.markBusy()
      http1.pointee.begin(request, framing)
      return await runHandler(began)
    }
  }

  // MARK: Receiving

  private enum ReceiveResult {
    case request(HTTP1Framing, MonotonicInstant)
    case failed(HTTPError, MonotonicInstant)
    case ended
    case idle
    case http2
  }

  private mutating func receiveHead() async throws(NetworkError) -> ReceiveResult {
    let http1 = http1
    let context = http1.pointee.context
    var began = http1.pointee.loop.now
    let timeout = min(Self.idleTaskNanoseconds, context.idleNanoseconds)
    var deadline = began.advanced(nanoseconds: timeout)
    var hasBegun = false
    while true {
      let preface = prefaceState
      if preface == .complete { return .http2 }
      do throws(HTTP1Error) {
        if preface == .none,
          let framing = try http1.pointee.parser.next(from: &http1.pointee.transport.input, into: &request)
        {
          return .request(framing, began)
        }
      } catch {
        return .failed(error.asHTTPError, began)
      }
      // More than empty lines has arrived: a request has begun.
      if !hasBegun && !http1.pointee.transport.input.isEmpty {
        hasBegun = true
        began = http1.pointee.loop.now
        deadline = began.advanced(nanoseconds: context.headNanoseconds)
      }
      do throws(NetworkError) {
        if hasBegun || !http1.pointee.respondsInline {
          if try await http1.pointee.transport.receive(until: deadline, yieldsToDraining: !hasBegun) == 0 {
            return hasBegun ? .failed(HTTP1Error.truncated.asHTTPError, began) : .ended
          }
        } else {
          guard let received = try await http1.pointee.awaitRequest(until: deadline, timeout: timeout)
          else {
            return .idle
          }
          if received == 0 { return .ended }
        }
      } catch .timedOut {
        return hasBegun ? .failed(Self.headTimedOut, began) : .idle
      }
      if !hasBegun { began = http1.pointee.loop.now }
    }
  }

  /// The extent to which the input is the HTTP/2 preface, which is allowed only at the start of a connection.
  private var prefaceState: HTTP2PrefaceDetector {
    guard http1.pointee.requests == 0, http1.pointee.context.configuration.http2 != nil else { return .none }
    return HTTP2PrefaceDetector(http1.pointee.transport.input)
  }

  private static var headTimedOut: HTTPError {
    HTTPError(408, code: "head_timeout", "the request did not arrive in time", connection: .close)
  }

  // MARK: Responding

  private mutating func runHandler(_ began: MonotonicInstant) async -> NextStep {
    let http1 = http1
    let context = http1.pointee.context
    id = acceptedID ?? context.ids.next()
    begin(as: http1.pointee.current)
    recordForwarding()
    context.metrics.requestsInFlight.increment()
    var failure: HTTPError?
    do throws(HTTPError) {
      try await context.handler.respond(to: &self)
      if status == nil { throw .internalFailure(HandlerError.didNotRespond) }
      if !http1.pointee.hasFinished && http1.pointee.streamedBody == nil {
        try await http1.pointee.finish(trailers: nil)
      }
    } catch {
      failure = error
      await sendErrorResponse(error)
    }
    if http1.pointee.keepsAlive && !http1.pointee.hasReadBody { await discardBody() }
    context.metrics.requestsInFlight.decrement()
    record(began, failure)
    let nextStep = finishRequest()
    return nextStep == .close && failure?.status == 503 && failure?.connection == .close ? .shed : nextStep
  }

  /// Responds to a malformed request.
  private mutating func reject(_ error: HTTPError, _ began: MonotonicInstant) async -> NextStep {
    let http1 = http1
    // The parser may have filled in part of the request.
    request = HTTPRequestHead()
    http1.pointee.begin(HTTP1Framing())
    id = http1.pointee.context.ids.next()
    http1.pointee.context.metrics.recordRejection(error.code)
    await sendErrorResponse(error)
    record(began, error)
    return finishRequest()
  }

  /// Discards the rest of the request body, to find the next request.
  private mutating func discardBody() async {
    let http1 = http1
    var left = http1.pointee.context.configuration.unreadBodyBytesMaximum
    do throws(HTTPError) {
      while let piece = try await http1.pointee.nextChunk(hasResponded: true) {
        left -= piece.count
        if left < 0 { break }
      }
    } catch {
      // The response was sent, so the client only sees the connection close.
      http1.pointee.context.logger.debug("draining request body failed", ["cause": .error(error)])
    }
  }

  /// Resets the state of the request and determines the next step.
  private mutating func finishRequest() -> NextStep {
    let http1 = http1
    let nextStep: NextStep =
      if http1.pointee.upgradeHandler != nil {
        .upgrade
      } else if http1.pointee.streamedBody != nil {
        .stream
      } else if http1.pointee.hasFinished {
        http1.pointee.keepsAlive && http1.pointee.hasReadBody ? .nextRequest : .close
      } else {
        .abort
      }
    if case .nextRequest = nextStep { http1.pointee.activity.markIdle() }
    // The calls of another protocol outlast the span of this request, so they continue only a trace of the client.
    if case .upgrade = nextStep { http1.pointee.current.begin(id, trace: clientTrace) }
    // Release the receive buffer, which holds the request, for reuse.
    request.fields.removeAll()
    fields.removeAll()
    forwarded = nil
    route = nil
    status = nil
    return nextStep
  }

  /// Closing while the client still sends would cause a reset that can overtake the response: shut down the
  /// sending side and read until the client closes.
  @inline(never) private static func lingerUntilClosed(
    _ http1: UnsafeMutablePointer<HTTP1ServerStream>, for linger: Duration? = nil
  ) async throws(NetworkError) {
    let deadline = http1.pointee.loop.deadline(
      in: linger ?? http1.pointee.context.configuration.timeouts.linger)
    try await http1.pointee.transport.finishWriting(until: deadline)
    http1.pointee.transport.input.clear()
    while try await http1.pointee.transport.receive(until: deadline, yieldsToDraining: true) > 0 {
      http1.pointee.transport.input.clear()
    }
  }
}

/// A connection that changes to another protocol, such as WebSocket.
///
/// It is returned to the function that accepted the connection before the protocol starts, so that an idle
/// WebSocket does not retain the memory used by the HTTP server.
final class ConnectionUpgrade {
  private var transport: Transport?
  private let id: RequestID
  private let trace: TraceParent?
  private let body: @Sendable (consuming Transport) async -> Void

  /// - Parameters:
  ///   - id: the request that upgraded the connection, for the log.
  ///   - body: runs the other protocol.
  init(
    _ transport: consuming Transport, _ id: RequestID, _ trace: TraceParent?,
    _ body: @escaping @Sendable (consuming Transport) async -> Void
  ) {
    self.transport = consume transport
    self.id = id
    self.trace = trace
    self.body = body
  }

  /// Runs the other protocol until the connection ends. Must be called only once.
  func run() async {
    await LoggingContext.with(requestID: id, trace: trace) {
      if let transport = transport.take() { await body(transport) }
    }
  }
}

/// The extent to which the first bytes of a connection are the HTTP/2 preface, which is not a valid HTTP/1.1
/// request.
enum HTTP2PrefaceDetector {
  /// Another protocol, or no input.
  case none
  /// A proper prefix.
  case begun
  case complete

  init(_ input: ByteBuffer) {
    let preface = HTTP2Session.preface
    self = input.withReadableBytes { bytes in
      let count = min(bytes.count, preface.utf8CodeUnitCount)
      for index in 0..<count where bytes[index] != preface.utf8Start[index] { return .none }
      return count == preface.utf8CodeUnitCount ? .complete : count == 0 ? .none : .begun
    }
  }
}
