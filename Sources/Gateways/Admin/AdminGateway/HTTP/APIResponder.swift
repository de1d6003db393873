import CommandLine
import Core
public import EventLog
public import HTTP
public import HTTPServer
import JSON
public import Observability
public import Runtime

/// Serves the operations under `/api/v1`.
public final class APIResponder: HTTPHandler {
  /// The way in which a listener knows its callers.
  public enum Authentication: Sendable {
    /// Only the owner of the data directory can connect.
    case owner
    /// Each request has a bearer token. Its rights under `LogAccess.onAdminPort` are requested only once the API is open.
    /// `source` tells a client without a token where to get one.
    case tokens(
      source: String = "`varve access add` on the node's machine makes one",
      @Sendable (_ token: String) async throws -> LogAccess.Rights?)
  }

  static let lineType = "application/x-ndjson"
  /// The beginning of the line that ends a stream after an error.
  static let problemLinePrefix = #"{"problem":"#
  /// The time for which a command waits for a node that starts.
  private static let startTimeout = Duration.seconds(30)

  private let api: AdminAPI
  let operations: @Sendable () -> [BoundOperation]
  private let authentication: Authentication
  let console: (any AdminConsole)?
  private let time: any TimeSource
  private let logger: Logger
  private let tokens: TokenCheck
  private let router = LockedValue<Router?>(nil)

  /// - Parameter operations: called for the first request, so that the routes cost nothing when a node starts.
  public init(
    _ api: AdminAPI, _ authentication: Authentication, time: any TimeSource, logger: Logger,
    console: (any AdminConsole)? = nil,
    operations: @escaping @Sendable () -> [BoundOperation]
  ) {
    self.api = api
    self.console = console
    self.authentication = authentication
    self.time = time
    self.logger = logger
    tokens = console?.tokens ?? TokenCheck(time: time, logger: logger)
    self.operations = operations
  }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    let router = router.withLock { router in
      let made = router ?? makeRouter()
      router = made
      return made
    }
    do {
      try await router.respond(to: &exchange)
    } catch {
      var error = error
      if error.status == 404 {
        error.explanation = "this node has no such operation; /openapi.json lists those that it has"
      }
      let body = Self.line(Problem(error, requestID: exchange.id.description))
      error.representation = .init(contentType: ProblemDetailsMiddleware.contentType, body: body)
      throw error
    }
  }

  private func makeRouter() -> Router {
    var routes = Routes()
    for operation in operations() {
      routes.on(operation.route.method, RoutePattern(OperationRoute.prefix + operation.route.path)) {
        exchange, context in
        try await self.respond(operation, &exchange, context)
      }
    }
    // Histograms for each of these routes would be most of `/metrics`. The totals of the server count the requests.
    return Router(routes, server: "admin", metrics: MetricRegistry(), respondsToOptions: false)
  }

  // MARK: Requests

  private func respond(
    _ operation: BoundOperation, _ exchange: inout Exchange, _ context: RouteContext
  ) async throws -> HTTPResponse? {
    do {
      return try await perform(operation, &exchange, context)
    } catch let failure as CommandFailure {
      let problem = Problem(failure, requestID: exchange.id.description)
      problem.log(operation.route.name, to: logger)
      return Self.response(problem)
    }
  }

  private func perform(
    _ operation: BoundOperation, _ exchange: inout Exchange, _ context: RouteContext
  ) async throws -> HTTPResponse? {
    var origin = RequestOrigin(try await caller(of: &exchange), id: exchange.id.description)
    origin.position = exchange.request.fields["x-varve-position"]
    origin.node = exchange.request.fields["x-varve-node"]
    origin.idempotencyKey = exchange.request.fields["idempotency-key"]
    guard (1...128).contains(origin.idempotencyKey?.utf8.count ?? 1) else {
      throw CommandFailure(.usage, "an Idempotency-Key has 1 to 128 bytes")
    }
    let request = try await Self.members(operation, &exchange, context)
    let deadline = time.monotonic.advanced(by: Self.startTimeout)
    while api.isStarting && !operation.route.isAlwaysAvailable && time.monotonic < deadline {
      try await time.sleep(for: .milliseconds(10))
    }
    let call = await api.begin(operation, request, from: origin)
    defer { call.abandon() }
    return try await drive(call, &exchange)
  }

  private func caller(of exchange: inout Exchange) async throws -> Caller {
    guard case .tokens(let source, let lookup) = authentication else { return .owner(at: "socket") }
    let request = exchange.request
    // The port's guard admits links, which are meant for the console's pages.
    if exchange.isFromOtherSite {
      throw CommandFailure(
        .permission, "the admin API takes no requests from pages of other sites", reason: "cross_site")
    }
    let words = request.fields["authorization"]?.split(separator: " ", maxSplits: 1) ?? []
    guard words.count == 2, words[0].lowercased() == "bearer" else {
      if let caller = try await console?.caller(of: &exchange) { return caller }
      throw CommandFailure(
        .permission, "the admin API needs a token",
        hint: "\(source); name its file with --token-file, or send it as a bearer token",
        reason: "unauthenticated")
    }
    // The principals of the log are not known yet.
    if api.isStarting { throw CommandFailure.nodeIsStarting }
    return try await tokens.caller(with: String(words[1]), from: exchange.clientAddress, lookup: lookup)
  }

  /// The members of a request, from its path, its query and its body.
  private static func members(
    _ operation: BoundOperation, _ exchange: inout Exchange, _ context: RouteContext
  ) async throws -> JSONValue {
    let route = operation.route
    var members = JSONObject()
    if route.kind == .readsLines {
      if case .exactly(let count) = exchange.bodyLength, count > route.bodyBytesMaximum {
        throw HTTPError.bodyTooLarge(limit: route.bodyBytesMaximum)
      }
    } else if !route.hasJSONBody {
      _ = try await exchange.collect(limit: 0)
    } else if exchange.bodyLength != .none && exchange.bodyLength != .exactly(0) {
      guard let body = try await exchange.jsonBody(limit: route.bodyBytesMaximum).object else {
        throw CommandFailure(.usage, "the body must be a JSON object")
      }
      members = body
    }
    let query = try exchange.request.queryParameters()
    var named = route.parameters.map { (name: $0, value: JSONValue.string(context[$0])) }
    for name in Set(query.parameters.map(\.name)).sorted() {
      let values = query.values(of: name).map { JSONValue.string($0) }
      named.append((name, values.count == 1 ? values[0] : .array(values)))
    }
    let conditions = exchange.request.fields.values(of: "if-match")
    if !conditions.isEmpty {
      // Ignoring it would leave the client believing that its change is guarded.
      guard operation.isConditional else { throw CommandFailure(.usage, "\(route.name) takes no If-Match") }
      named.append((VersionTag.conditionMember, .string(conditions.joined(separator: ","))))
    }
    for (name, value) in named {
      guard members[name] == nil else {
        throw CommandFailure(.usage, "\(Quoting.quoted(name.prefix(64))) is given twice")
      }
      members[name] = value
    }
    return .object(members)
  }

  // MARK: Responses

  /// Moves lines between the connection and the work until it ends. Returns nil if the response was a stream.
  private func drive(_ call: RunningCall, _ exchange: inout Exchange) async throws -> HTTPResponse? {
    var input = LineBuffer(memory: call.reserveMemory())
    var received = 0
    var isIdle = true
    for await event in call.events {
      switch event {
      case .needsLines:
        var lines: ByteBuffer?
        while lines == nil && !input.hasEnded {
          let piece = try await exchange.nextChunk()
          received += piece?.count ?? 0
          if received > call.route.bodyBytesMaximum {
            throw HTTPError.bodyTooLarge(limit: call.route.bodyBytesMaximum)
          }
          lines = try input.add(piece)
        }
        await call.reply(lines)
      case .lines(let lines):
        // The work prepares its next lines while these are sent.
        await call.reply()
        try await Self.send(lines, of: call, &exchange)
        isIdle = false
      case .awaitsSending: await call.reply()
      case .tick:
        // Only writing reveals that a client has gone. JSON allows a space before the next line's value.
        if isIdle { try await Self.send(ByteBuffer(" "), of: call, &exchange) }
        isIdle = true
      case .ended(.failure(let problem)):
        problem.log(call.route.name, to: logger)
        if exchange.status == nil { return Self.response(problem) }
        try await Self.send(Self.line(["problem": problem]), of: call, &exchange)
        return nil
      case .ended(.success(let outcome)):
        if call.route.kind != .writesLines { return Self.response(outcome, isJob: call.route.kind == .job) }
        try await Self.send(ByteBuffer(), of: call, &exchange)
        return nil
      }
      // HEAD has no body, so its client would never be found to have gone.
      if exchange.request.method == .head && exchange.status != nil { return nil }
    }
    // The server has cancelled the connection's task.
    throw HTTPError.connectionLost(.cancelled)
  }

  private static func send(_ bytes: ByteBuffer, of call: RunningCall, _ exchange: inout Exchange) async throws
  {
    if exchange.status == nil {
      var head = fields(lineType, warnings: call.state.withLock { $0.warnings })
      head.append("X-Accel-Buffering", "no")
      try await exchange.start(HTTPResponseHead(200, fields: head))
    }
    if !bytes.isEmpty { try await exchange.write(bytes) }
    try await exchange.flush()
  }

  private static func response(_ outcome: OperationOutcome, isJob: Bool) -> HTTPResponse {
    var fields = fields("application/json", warnings: outcome.warnings)
    if let position = outcome.position { fields.append("X-Varve-Position", position) }
    if let tag = outcome.response["etag"]?.string { fields.append("ETag", tag) }
    if isJob, let id = outcome.response["id"]?.string {
      fields.append("Location", "\(OperationRoute.prefix)/jobs/\(id)")
    }
    return HTTPResponse(isJob ? 202 : 200, fields: fields, body: .bytes(line(outcome.response)))
  }

  private static func response(_ problem: Problem) -> HTTPResponse {
    var fields = fields(ProblemDetailsMiddleware.contentType, warnings: [])
    if problem.status == 401 { fields.append("WWW-Authenticate", "Bearer") }
    if problem.status == 429 || problem.status == 503 {
      fields.append("Retry-After", problem.status == 429 ? "60" : "1")
    }
    return HTTPResponse(HTTPStatus(problem.status), fields: fields, body: .bytes(line(problem)))
  }

  private static func fields(_ type: String, warnings: [String]) -> HTTPFields {
    var fields: HTTPFields = [
      "Content-Type": type, "Cache-Control": "no-store",
    ]
    for warning in warnings { fields.append("X-Varve-Warning", PercentEncoding.encode(warning)) }
    return fields
  }

  private static func line(_ value: some Encodable) -> ByteBuffer {
    do { return ByteBuffer(try JSONValue(encoding: value).text() + "\n") } catch { unsupported() }
  }
}
