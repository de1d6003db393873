import AdminGateway
import CommandLine
import Core
import Features
import HTTP
import HTTPServer
import JSON
import Node
import Observability
import Operations
import Runtime

/// A request of a signed-in visitor. Through it a page calls operations, with the same rights, limits and audit as the API.
struct PageCall: Sendable {
  private struct State {
    /// False for a change until it is known to come from a page of this session.
    var isVerified: Bool
    var position: String?
    var formKey: String?
    var changes = 0
    var warnings: [String] = []
    var preferences: [String: String] = [:]
  }

  let visitor: Visitor
  let head: HTTPRequestHead
  let id: String
  /// This page with its query.
  let link: Link
  /// The scheme and host by which the browser has reached the node.
  let origin: String
  let time: any TimeSource
  let logger: Logger
  var posted: HTTPQuery?
  /// The node whose jobs, log lines, samples and connections are meant; nil for the one that serves the page.
  var node: String?
  private let path: [String: String]
  private let query: HTTPQuery
  private let state: LockedValue<State>

  init(_ gate: ConsoleGate, _ visitor: Visitor, _ exchange: borrowing Exchange, path: [String: String]) throws
  {
    let head = exchange.request
    self.visitor = visitor
    self.head = head
    self.path = path
    id = exchange.id.description
    time = gate.context.time
    logger = gate.context.logger("admin")
    link = try head.link()
    query = try head.queryParameters()
    origin = "\(exchange.scheme.rawValue)://\(head.authority ?? "localhost")"
    let isRead = head.method == .get || head.method == .head
    state = LockedValue(State(isVerified: isRead, position: head.cookie("varve-position")))
    node = self["on"]
  }

  var caller: Caller { visitor.caller }
  var now: Timestamp { time.wall }
  /// True if an open page is updating itself.
  var isRefresh: Bool { head.fields["x-varve-script"] == "refresh" }

  // MARK: Parameters

  /// A parameter of the path, a posted field or a parameter of the query; nil if it is empty.
  subscript(name: String) -> String? {
    let value = path[name] ?? field(name) ?? query[name]
    return value == "" ? nil : value
  }

  /// A posted field as it was typed: browsers send each line break as CR LF.
  func field(_ name: String) -> String? {
    posted?[name]?.split(separator: "\r\n" as Character, omittingEmptySubsequences: false).joined(
      separator: "\n")
  }

  func required(_ name: String) throws -> String {
    guard let value = self[name] else { throw FieldError(name, "\(name) is required") }
    return value
  }

  func integer(_ name: String) throws -> Int? {
    guard let text = self[name] else { return nil }
    guard let number = Int(text) else { throw FieldError(name, "\(name) must be a whole number") }
    return number
  }

  // MARK: Preferences

  /// A value that the browser keeps in a cookie.
  func preference(_ name: String) -> String? { changedPreferences[name] ?? head.cookie("varve-\(name)") }

  func setPreference(_ name: String, _ value: String) { state.withLock { $0.preferences[name] = value } }

  var changedPreferences: [String: String] { state.withLock { $0.preferences } }

  // MARK: Forms

  var tokenField: Markup { visitor.tokenField }

  /// Checks that a change comes from a page of this session. Until then, it can call no operation.
  func verify(token: String?, _ exchange: borrowing Exchange) throws {
    try visitor.requireOwnPage(exchange, token: token)
    state.withLock { $0.isVerified = true }
  }

  /// Derives the idempotency keys of the following changes from that of a form.
  func beginChanges(key: String?) {
    state.withLock {
      $0.formKey = key
      $0.warnings = []
    }
  }

  /// Leads to a page that reflects the changes of this request, and shows their warnings.
  func redirect(to link: Link, message: String) -> Redirect {
    let state = state.withLock { $0 }
    var redirect = Redirect(link, message: ([message] + state.warnings).joined(separator: "\nWarning: "))
    redirect.position = state.position
    return redirect
  }

  // MARK: Operations

  func allows<Request, Response>(_ operation: NodeOperation<Request, Response>, topic: String? = nil) -> Bool
  {
    visitor.allows(operation.route, topic: topic)
  }

  @discardableResult
  func call<Request, Response>(
    _ operation: NodeOperation<Request, Response>, _ request: Request,
    input: () async throws -> ByteBuffer? = { nil }
  ) async throws -> Response {
    try await perform(operation, try JSONValue(encoding: request), input: input).decoded(as: Response.self)
  }

  @discardableResult
  func call<Request, Response>(_ operation: NodeOperation<Request, Response>, members: JSONValue) async throws
    -> Response
  {
    try await perform(operation, members).decoded(as: Response.self)
  }

  func start<Request, Response>(_ operation: NodeOperation<Request, Response>, _ request: Request)
    async throws
    -> Job
  {
    try await perform(operation, try JSONValue(encoding: request)).decoded(as: Job.self)
  }

  /// Calls an operation that writes one line.
  func line<Request, Line: Decodable>(of operation: NodeOperation<Request, Nothing>, _ request: Request)
    async throws -> Line
  {
    var line = ByteBuffer()
    _ = try await perform(operation, try JSONValue(encoding: request), output: { line.append($0) })
    return try JSONValue(parsing: line.readable).decoded(as: Line.self)
  }

  /// Sends the lines of an operation as a file, and returns its size. The response starts only with the first of them, so that an
  /// earlier error becomes a page.
  @discardableResult
  func download<Request>(
    _ operation: NodeOperation<Request, Nothing>, _ request: Request, to exchange: inout Exchange,
    convert: (ByteBuffer) throws -> ByteBuffer, start: (inout Exchange) async throws -> Void
  ) async throws -> Int {
    var count = 0
    func write(_ lines: ByteBuffer) async throws {
      if exchange.status == nil { try await start(&exchange) }
      let bytes = try convert(lines)
      count += bytes.count
      try await exchange.write(bytes)
    }
    if head.method == .get {
      _ = try await perform(operation, try JSONValue(encoding: request), output: write)
    }
    if exchange.status == nil { try await start(&exchange) }
    return count
  }

  private func perform<Request, Response>(
    _ operation: NodeOperation<Request, Response>, _ members: JSONValue,
    input: () async throws -> ByteBuffer? = { nil }, output: (ByteBuffer) async throws -> Void = { _ in }
  ) async throws -> JSONValue {
    let before = state.withLock { state in
      if state.formKey != nil && operation.route.method != .get { state.changes += 1 }
      return state
    }
    guard before.isVerified else {
      throw CommandFailure(.permission, "the form lacks the session's token", reason: "cross_site")
    }
    let outcome = try await visitor.perform(
      operation, members, requestID: id, idempotencyKey: before.formKey.map { "\($0)-\(before.changes)" },
      position: before.position, node: operation.route.concernsOneNode ? node : nil, input: input,
      output: output)
    state.withLock { state in
      state.position = outcome.position ?? state.position
      state.warnings += outcome.warnings.filter { !before.warnings.contains($0) }
    }
    return outcome.response
  }

  // MARK: States

  /// The warnings of the operations that the page has called.
  var warnings: Markup {
    state.withLock { $0.warnings }.map { Markup.notice(.warning, "Warning: \(prose: $0)") }.joined()
  }

  /// The problem to show for any error.
  func problem(_ error: any Error) -> Problem {
    let problem =
      Problem(describing: error, requestID: id)
      ?? Problem(CommandFailure(.internalError, "unexpected: \(error)"), requestID: id)
    // A page that refreshes would log the same line again and again.
    if !isRefresh { problem.log(head.path, to: logger) }
    return problem
  }

  /// A part of a page that shows its own error, so that the other parts remain.
  func part(_ body: () async throws -> Markup) async -> Markup {
    do {
      return try await body()
    } catch {
      let problem = problem(error)
      return problem.status == 403 ? .notice(.off, "Not shown: \(prose: problem.detail).") : .problem(problem)
    }
  }

  /// The contents of the page of a service that is off; nil if it is on.
  func offState(service: String, _ text: Markup) async throws -> Markup? {
    let services = try await call(NodeOperations.overview, Nothing()).services
    return services.first { $0.name == service }?.keyToEnable.map { .off(text, key: $0) }
  }
}

extension Visitor {
  var tokenField: Markup { "<input type='hidden' name='csrf' value='\(csrfToken)'>" }
}
