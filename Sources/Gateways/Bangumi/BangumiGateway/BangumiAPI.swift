public import Bangumi
public import BangumiStore
import Core
import EventLog
public import HTTP
public import HTTPServer
public import Observability
public import Runtime

/// Bangumi's public API, `/v0`, on Bangumi's database.
public struct BangumiAPI: HTTPHandler {
  /// The parts from which the routes respond.
  public final class Backend: Sendable {
    let store: BangumiStorage
    let cache: ResponseCache?
    let search: any SearchEngine
    let codes: CodeTables
    let time: any TimeSource

    /// - Parameter cache: nil for tables on a MySQL server, whose changes by others are not known.
    public init(
      store: BangumiStorage, cache: ResponseCache?, search: any SearchEngine, codes: CodeTables,
      time: any TimeSource
    ) {
      self.store = store
      self.cache = cache
      self.search = search
      self.codes = codes
      self.time = time
    }
  }

  private static let introduction = """
    Every request needs a header `User-Agent` that names the client; others get 403.

    Any operation can also respond with 401 for an unknown access token, 403 for a missing scope, 415 for a body that is \
    not declared as JSON, and 429 after too many requests. All errors have the schema `ErrorDetail`.
    """

  private let router: Router

  /// - Parameters:
  ///   - limiter: nil: no limit on requests.
  ///   - version: for the header `x-server-version`.
  public init(_ backend: Backend, limiter: RateLimiter?, version: String, metrics: MetricRegistry) {
    var routes = Routes()
    routes.use(ResponseRules(version: version, time: backend.time))
    routes.use(UserAgentRule())
    var middleware: [any Middleware] = [AccessTokenMiddleware(backend.store, time: backend.time)]
    if let limiter { middleware.append(RateLimitMiddleware(limiter: limiter)) }
    routes.group("/v0", through: middleware, RouteTable(backend).routes)
    routes.on(.get, "/", .hidden) { _, _ in
      HTTPResponse(302, fields: ["Location": "https://github.com/bangumi/"])
    }
    routes.on(.get, "/docs", .hidden) { _, _ in DocumentationPage.response }
    // The paths of the original's document. JSON is valid YAML, and the router makes it from the finished routes.
    let document = LockedValue(ByteBuffer())
    routes.on(.get, "/openapi/v0.yaml", .hidden) { _, _ in
      HTTPResponse(contentType: "application/yaml", body: document.withLock { $0 })
    }
    for (path, target) in [("/openapi", "/openapi/"), ("/openapi/", "/docs")] {
      routes.on(.get, RoutePattern(path), .hidden) { _, _ in HTTPResponse(302, fields: ["Location": target]) }
    }
    routes.describe(
      .init(
        title: "Bangumi API", version: version, summary: "Subjects, people, episodes and collections",
        text: Self.introduction, tags: RouteTable.Group.descriptions))
    router = Router(routes, server: "catalogue", metrics: metrics, respondsToOptions: false)
    document.withLock { [router] in $0 = router.openAPIDocument ?? ByteBuffer() }
  }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    try await RequestBarrier.scope { () throws(HTTPError) in try await router.respond(to: &exchange) }
  }
}
