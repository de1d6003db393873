import Core
public import HTTP
public import HTTPServer
import JSON
public import Observability
public import Runtime

/// The contents of `/version`.
public struct BuildVersion: Sendable {
  public let release: String
  /// The version of the Swift compiler.
  public let swift: String

  public init(release: String, swift: String) {
    self.release = release
    self.swift = swift
  }
}

/// A certificate in use, for the status page.
public struct CertificateReport: Sendable {
  public let listener: String
  public let subject: String
  /// The end of its validity.
  public let notAfter: Timestamp
  /// The reason why newer files could not be loaded.
  public let failure: String?

  public init(listener: String, subject: String, notAfter: Timestamp, failure: String?) {
    self.listener = listener
    self.subject = subject
    self.notAfter = notAfter
    self.failure = failure
  }
}

/// The admin port: the API under `/api`, and the pages `/`, `/healthz`, `/readyz`, `/metrics`, `/version` and `/openapi.json`.
///
/// The pages are read-only, and need no authentication. On a node, all other paths belong to the console.
public struct AdminResponder: HTTPHandler {
  private let router: Router
  private let reserve: ProbeReserve
  private let api: @Sendable () -> APIResponder?
  /// True if only programs on this machine are meant to reach the port.
  private let isLocal: Bool

  /// - Parameters:
  ///   - api: evaluated for each request; nil for a process without operations.
  ///   - servicesOff: the names of the services that the configuration does not enable.
  public init(
    for listener: HTTPServer.Configuration, health: Health, metrics: MetricRegistry, version: BuildVersion,
    time: some TimeSource, api: @autoclosure @escaping @Sendable () -> APIResponder? = nil,
    servicesOff: [String] = [],
    certificates: @escaping @Sendable () -> [CertificateReport] = { [] }
  ) {
    let pages = AdminPages(
      health: health, metrics: metrics, version: version, time: time, certificates: certificates,
      servicesOff: servicesOff, started: time.monotonic)
    self.api = api
    reserve = ProbeReserve(connections: listener.connections.connectionsMaximum)
    var routes = pages.routes
    let document = LockedValue<ByteBuffer?>(nil)
    routes.get("/openapi.json") { _, _ in
      let body = try document.withLock { $0 } ?? pages.document(with: api()?.operations() ?? [])
      document.withLock { $0 = body }
      return HTTPResponse(contentType: "application/json", body: body)
    }
    router = Router(routes, server: "admin", metrics: metrics, respondsToOptions: false)
    isLocal =
      listener.tls == nil && listener.proxies == nil
      && listener.addresses.allSatisfy { $0.ip?.isLoopback ?? true }
  }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    let api = api()
    if let console = api?.console, Self.isForConsole(exchange.request) {
      return try await reserve.pass(&exchange, to: console)
    }
    if isLocal, exchange.peer?.ip != nil { try exchange.requireKnownHost() }
    if exchange.request.path.hasPrefix("/api/"), let api {
      return try await reserve.pass(&exchange, to: api)
    }
    if exchange.bodyLength != .none { _ = try await exchange.collect(limit: 0) }
    try await router.respond(to: &exchange)
  }

  private static func isForConsole(_ request: HTTPRequestHead) -> Bool {
    let path = request.path
    let fields = request.fields
    if path == "/" {
      // Programs that watch the start page keep getting the plain one.
      return fields.contains("cookie") || fields.contains("sec-fetch-site") || fields.contains("referer")
        || fields["accept"]?.hasPrefix("text/html") == true
    }
    return !path.hasPrefix("/api/")
      && !["/healthz", "/readyz", "/metrics", "/version", "/openapi.json"].contains(path)
  }
}

/// Keeps proxies from caching the node's health.
private struct NoStoreMiddleware: Middleware {
  func respond(
    to exchange: inout Exchange, in context: inout RouteContext, next: Next
  ) async throws(HTTPError) -> HTTPResponse? {
    var response = try await next.respond(to: &exchange, in: &context)
    response?.fields.append("Cache-Control", "no-store")
    return response
  }
}

/// Lists the pages in the response to an unknown path.
private struct NotFoundHint: Middleware {
  let pages: String

  func respond(
    to exchange: inout Exchange, in context: inout RouteContext, next: Next
  ) async throws(HTTPError) -> HTTPResponse? {
    do {
      return try await next.respond(to: &exchange, in: &context)
    } catch {
      var error = error
      if error.status == 404 { error.explanation = "no such page; there are \(pages)" }
      if error.status == 405 { error.explanation = "\(exchange.request.path) takes GET and HEAD" }
      throw error
    }
  }
}

private struct AdminPages: Sendable {
  let health: Health
  let metrics: MetricRegistry
  let version: BuildVersion
  let time: any TimeSource
  let certificates: @Sendable () -> [CertificateReport]
  let servicesOff: [String]
  let started: MonotonicInstant

  var routes: Routes {
    var routes = Routes()
    routes.use(NotFoundHint(pages: "/ /healthz /readyz /metrics /version /openapi.json"))
    routes.use(NoStoreMiddleware())
    let state = OpenAPISchema.named(
      "Health",
      .object([
        .required("status", .oneOf(["ok", "unavailable"])),
        .required(
          "components",
          .array(
            of: .object([
              .required("name", .string()),
              .required("state", .oneOf(["ready", "degraded", "not ready", "failed"])),
              .optional("reason", .string()),
            ]))),
      ]))
    routes.get(
      "/",
      Operation("index", summary: "The node for people").responds(
        200, "A page.", OperationContent("text/html"))
    ) { _, _ in index() }
    routes.get(
      "/healthz",
      Operation("health", summary: "Whether the node is alive: restart it when not")
        .responds(200, "Alive.", .json(state)).responds(503, "A component has failed.", .json(state))
    ) { _, _ in status(of: health.report, healthy: \.isLive) }
    routes.get(
      "/readyz",
      Operation("readiness", summary: "Whether the node is ready: send it no clients when not")
        .responds(200, "Ready.", .json(state)).responds(503, "A component is not ready.", .json(state))
    ) { _, _ in status(of: health.report, healthy: \.isReady) }
    routes.get(
      "/metrics",
      Operation("metrics", summary: "The node's metrics")
        .responds(
          200, "As Accept asks for them.", OperationContent("text/plain"),
          OperationContent("application/openmetrics-text"))
    ) { exchange, _ in HTTPResponse.metrics(metrics, accept: exchange.request.fields.list(of: "accept") ?? "")
    }
    let release: OpenAPISchema = .object([
      .required("version", .string()), .required("swift", .string()),
      .required("uptime_seconds", .integer(minimum: 0)),
    ])
    routes.get(
      "/version",
      Operation("version", summary: "What runs, and for how long").responds(
        200, "The release.", .json(release))
    ) { _, _ in versionResponse() }
    return routes
  }

  /// Generates the OpenAPI document of the pages and the operations, which takes too long to do it at each start.
  func document(with operations: [BoundOperation]) throws -> ByteBuffer {
    var routes = routes
    try routes.describe(operations)
    routes.describe(
      .init(
        title: "Varve admin port", version: version.release,
        summary: "Health, metrics, version and administration of a node"))
    guard let document = Router(routes, server: "admin", metrics: MetricRegistry()).openAPIDocument else {
      preconditionFailure("the routes are described")
    }
    return document
  }

  private var uptimeSeconds: Int64 { time.monotonic.since(started).components.seconds }

  // MARK: Pages

  /// Responds with 200 when `healthy`, and otherwise with 503. The body has the state of each component.
  private func status(of report: HealthReport, healthy: (HealthReport) -> Bool) -> HTTPResponse {
    let isHealthy = healthy(report)
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("status")
    writer.string(isHealthy ? "ok" : "unavailable")
    writer.key("components")
    writer.beginArray()
    for component in report.components {
      writer.beginObject()
      writer.key("name")
      writer.string(component.name)
      writer.key("state")
      writer.string(component.state.word)
      if let reason = component.state.reason {
        writer.key("reason")
        writer.string(reason)
      }
      writer.endObject()
    }
    writer.endArray()
    writer.endObject()
    return json(status: isHealthy ? 200 : 503, writer)
  }

  private func versionResponse() -> HTTPResponse {
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("version")
    writer.string(version.release)
    writer.key("swift")
    writer.string(version.swift)
    writer.key("uptime_seconds")
    writer.integer(uptimeSeconds)
    writer.endObject()
    return json(status: 200, writer)
  }

  private func index() -> HTTPResponse {
    let report = health.report
    let rows = report.components.map { component in
      let state = component.state.reason.map { "\(component.state.word): \($0)" } ?? component.state.word
      return "<tr><td>\(component.name.escapedForHTML)</td><td>\(state.escapedForHTML)</td></tr>"
    }
    let off = servicesOff.map { "<tr><td>\($0.escapedForHTML)</td><td>off</td></tr>" }
    let certificates = certificates().map { certificate in
      let warning = certificate.failure.map { ". Loading the current files failed: \($0)" } ?? ""
      let text = "\(certificate.subject), valid until \(certificate.notAfter)\(warning)"
      return "<tr><td>TLS of \(certificate.listener.escapedForHTML)</td><td>\(text.escapedForHTML)</td></tr>"
    }
    let page = """
      <!doctype html>
      <html lang="en">
      <meta charset="utf-8">
      <title>Varve</title>
      <style>body { font: 16px system-ui; margin: 3em auto; max-width: 40em } td { padding: .2em 1em .2em 0 }</style>
      <h1>Varve \(version.release.escapedForHTML)</h1>
      <p>\(report.isReady ? "Ready" : report.isLive ? "Alive, not ready" : "Failed"), up \(uptimeSeconds) s.</p>
      <table>\((rows + off + certificates).joined())</table>
      <p><a href="/healthz">healthz</a> <a href="/readyz">readyz</a> <a href="/metrics">metrics</a>
      <a href="/version">version</a> <a href="/openapi.json">openapi.json</a></p>
      </html>

      """
    return HTTPResponse(contentType: "text/html; charset=utf-8", body: ByteBuffer(page))
  }

  private func json(status: HTTPStatus, _ writer: consuming JSONWriter) -> HTTPResponse {
    var body = writer.finish()
    body.append("\n")
    return HTTPResponse(status, contentType: "application/json", body: body)
  }
}

extension HealthState {
  fileprivate var word: String {
    switch self {
    case .ready: "ready"
    case .degraded: "degraded"
    case .notReady: "not ready"
    case .failed: "failed"
    }
  }
}
