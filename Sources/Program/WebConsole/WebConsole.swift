import AdminGateway
import CommandLine
import Core
import Features
package import HTTP
package import HTTPServer
import Node
import Observability
package import Operations
import Runtime

/// The console: the pages of the admin port. docs/internals/console.md describes how it works.
package struct WebConsole: HTTPHandler {
  private static let securityFields: HTTPFields = [
    "Content-Security-Policy": """
    default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    form-action 'self'; frame-ancestors 'none'; base-uri 'none'; require-trusted-types-for 'script'; \
    trusted-types varve
    """,
    // With `no-referrer`, browsers would send forms with `Origin: null`.
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cache-Control": "no-store",
  ]

  private let gate: ConsoleGate
  private let router: Router

  package init(_ gate: ConsoleGate) {
    var routes = Routes()
    let streams = StreamTable()
    let connections = min(
      gate.node.configuration.listeners.adminConnectionsMaximum, gate.context.loops.descriptors.admin)
    let anonymousPosts = MemoryBudget(bytesMaximum: max(2, connections / 2), uncountedBytes: 0)
    for section in Section.all {
      for route in section.routes {
        let responder = RouteResponder(gate: gate, streams: streams, entry: section.entry, route: route)
        routes.on(route.method, RoutePattern(route.pattern)) { exchange, context in
          let place = try Self.admit(exchange, to: route, among: anonymousPosts)
          defer { place?.resize(to: 0) }
          try await responder.respond(to: &exchange, context)
          return nil
        }
      }
    }
    self.gate = gate
    // As for the API, the totals of the server count these requests.
    router = Router(routes, server: "admin", metrics: MetricRegistry(), respondsToOptions: false)
  }

  /// Anyone can send the body of a sign-in slowly, so such requests get only a part of the port's connections, which addresses share.
  private static func admit(_ exchange: borrowing Exchange, to route: Route, among places: MemoryBudget)
    throws(HTTPError)
    -> MemoryBudget.Reservation?
  {
    guard case .open = route.handler, route.method == .post else { return nil }
    let place = MemoryBudget.Reservation(places, user: exchange.clientAddress.map { "\($0)" })
    if place.tryResize(to: 1) { return place }
    var error = HTTPError(503, code: "too_many_connections", "too many sign-ins are unfinished; try again")
    error.connection = .close
    throw error
  }

  package func respond(to exchange: inout Exchange) async throws(HTTPError) {
    exchange.fields.append(Self.securityFields)
    do {
      try await router.respond(to: &exchange)
    } catch {
      guard error.status == 404, exchange.status == nil else { throw error }
      var view = View("No such page", summary: "The console has no page at this address.")
      view.body = .buttons([
        .button("Go to the overview", to: Link(), style: .primary), .button("Health", to: Link("healthz")),
      ])
      view.status = 404
      try await exchange.respond(view, gate, visitor: nil)
    }
  }
}

/// Identifies the visitor, runs the handler of a route, and turns its errors into pages.
private struct RouteResponder {
  let gate: ConsoleGate
  let streams: StreamTable
  let entry: MenuEntry?
  let route: Route

  func respond(to exchange: inout Exchange, _ context: RouteContext) async throws {
    var visitor: Visitor?
    func signedIn(_ exchange: inout Exchange) async throws -> PageCall {
      visitor = try await gate.visitor(of: &exchange)
      guard let visitor else {
        let next = route.method == .get ? try exchange.request.link().target : nil
        throw Redirect(Link("sign-in").with("next", next))
      }
      return try PageCall(gate, visitor, exchange, path: route.parameters(context))
    }
    do {
      switch route.handler {
      case .open(let handler): try await handler(gate, &exchange)
      case .stream(let handler): try await streams.serve(try await signedIn(&exchange), &exchange, handler)
      case .raw(let handler):
        let request = try await signedIn(&exchange)
        let type = exchange.request.fields["content-type"].flatMap { MediaType($0) }
        let hasTokenInBody = type?.essence == "multipart/form-data"
        if route.method != .get && !hasTokenInBody { try request.verify(token: nil, exchange) }
        try await handler(request, &exchange)
      case .page(let handler):
        var request = try await signedIn(&exchange)
        if route.method == .post {
          request.posted = try await exchange.form()
          try request.verify(token: request.posted?["csrf"], exchange)
        }
        // Pages are not optimized, so they must not hold up the other connections of a loop.
        let view = await withTaskExecutorPreference(globalConcurrentExecutor) { [request] in
          await Result<View, any Error> { try await handler(request) }
        }
        for (name, value) in request.changedPreferences {
          exchange.setCookie("varve-\(name)", value, seconds: 365 * 86_400)
        }
        try await exchange.respond(view.get(), gate, visitor: visitor, entry: entry)
      }
    } catch let redirect as Redirect {
      try await exchange.respond(redirect)
    } catch {
      guard exchange.status == nil,
        let problem = Problem(describing: error, requestID: exchange.id.description)
      else { throw error }
      problem.log(route.pattern, to: gate.context.logger("admin"))
      var view = View(problem, entry: entry, health: gate.context.health.report)
      if route.method != .get { view.refreshSeconds = nil }
      try await exchange.respond(view, gate, visitor: visitor, entry: entry)
    }
  }
}

/// Thrown by a handler to lead the browser to another page.
struct Redirect: Error {
  let link: Link
  /// Shown once on that page.
  let message: String?
  /// The position of a change that the page must reflect.
  var position: String?

  init(_ link: Link, message: String? = nil) {
    self.link = link
    self.message = message
  }
}

extension HTTPRequestHead {
  /// The relative path from this request's address to the console's root.
  var root: String {
    let depth = path.utf8.count { $0 == UInt8(ascii: "/") } - 1
    // Every link repeats it, so it needs a limit.
    return depth > 256 ? "/" : depth > 0 ? String(repeating: "../", count: depth) : "./"
  }

  /// True if a script has sent the request, and needs only the page's `main` element.
  var isFromScript: Bool { fields.contains("x-varve-script") }

  var acceptsGzip: Bool {
    fields.list(of: "accept-encoding")?.split { $0 == "," || $0 == " " }.contains("gzip") ?? false
  }

  /// True for a page that the user has opened. Someone who can put text beside a secret could guess it from the sizes of many compressed
  /// responses (BREACH). So pages that another site requests, pages that refresh themselves and results of forms are not compressed.
  fileprivate var allowsCompressedPage: Bool {
    method == .get && acceptsGzip && !isFromScript
      && ["same-origin", "none"].contains(fields["sec-fetch-site"] ?? "")
  }

  func link() throws -> Link { Link(segments: try pathSegments(), query: try queryParameters()) }

  /// The value of a cookie that holds a preference or a message. A page can do without it if the header is malformed.
  func cookie(_ name: String) -> String? {
    guard let value = (try? HTTPCookies(fields))?[name] else { return nil }
    return ByteBuffer(value).withReadableBytes { PercentEncoding.decode($0) }
  }
}

extension Exchange {
  /// Reads the fields of a posted form.
  mutating func form(bytesMaximum: Int = 1 << 20) async throws -> HTTPQuery {
    try await collect(limit: bytesMaximum).withReadableBytes { try HTTPQuery($0) }
  }

  /// Sends a page.
  mutating func respond(_ view: View, _ gate: ConsoleGate, visitor: Visitor?, entry: MenuEntry? = nil)
    async throws(HTTPError)
  {
    var layout = Layout(view: view, entry: entry, visitor: visitor, head: request)
    layout.isInsecure = gate.isInsecure(self)
    if !request.isFromScript, let message = request.cookie("varve-done") {
      layout.message = message
      setCookie("varve-done", nil)
      setCookie("varve-position", nil)
    }
    var body = (request.isFromScript ? layout.main : layout.document).rendered(root: request.root)
    // A page that cannot be compressed is sent as it is.
    if request.allowsCompressedPage, let packed = try? ContentEncoder.encode(body, as: .gzip, level: 1) {
      body = packed
      fields.append("Content-Encoding", "gzip")
    }
    try await respond(HTTPResponse(view.status, contentType: "text/html; charset=utf-8", body: body))
  }

  fileprivate mutating func respond(_ redirect: Redirect) async throws {
    // In the address, a message could be forged by a link. In the node's memory, it would be lost behind a load balancer.
    if let message = redirect.message {
      setCookie("varve-done", String(decoding: message.utf8.prefix(800), as: UTF8.self))
      setCookie("varve-position", redirect.position)
    }
    // A script cannot read the address of a redirect without following it.
    let status: HTTPStatus = request.isFromScript ? 204 : 303
    try await respond(HTTPResponse(status, fields: ["Location": request.root + redirect.link.target]))
  }

  fileprivate mutating func setCookie(_ name: String, _ value: String?, seconds: Int = 300) {
    let attributes = "Max-Age=\(value == nil ? 0 : seconds); Path=/; HttpOnly; SameSite=Strict"
    fields.append("Set-Cookie", "\(name)=\(PercentEncoding.encode(value ?? "")); \(attributes)")
  }

  /// Starts a response with foreign contents, which browsers save and never run.
  mutating func startDownload(
    name: String, type: String = "application/octet-stream", length: Int? = nil, status: HTTPStatus = 200,
    fields: HTTPFields = HTTPFields()
  ) async throws {
    self.fields.set("Content-Security-Policy", "sandbox")
    var head = HTTPResponseHead(status, fields: fields)
    head.fields.append("Content-Type", type)
    head.fields.append("Content-Disposition", "attachment; filename*=UTF-8''\(PercentEncoding.encode(name))")
    try await start(head, length: length.map { .exactly($0) } ?? .unknown)
  }
}

extension Problem {
  /// Nil for an error that is not the user's to act on, such as a lost connection.
  init?(describing error: any Error, requestID: String) {
    switch error {
    case let problem as Problem: self = problem
    case let failure as CommandFailure: self.init(failure, requestID: requestID)
    case let error as InvalidMember:
      self.init(CommandFailure(.usage, error.description), requestID: requestID)
    case let error as FieldError: self.init(CommandFailure(.usage, error.message), requestID: requestID)
    default: return nil
    }
  }
}
