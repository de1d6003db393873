public import Core
public import HTTP
public import Observability

/// A set of routes from which a `Router` is created.
public struct Routes: Sendable {
  struct Route: Sendable {
    let method: HTTPMethod
    let pattern: RoutePattern
    let operation: Operation
    let middleware: [any Middleware]
    let endpoint: Endpoint
  }

  /// The location and metadata of the OpenAPI document.
  struct Description: Sendable {
    let path: RoutePattern
    let information: OpenAPIInformation
  }

  private(set) var declared: [Route] = []
  private(set) var description: Description?
  /// Middleware for all requests, including those without a route.
  private(set) var middleware: [any Middleware] = []

  public init() {}

  /// Appends middleware for all requests.
  public mutating func use(_ middleware: some Middleware) { self.middleware.append(middleware) }

  /// Adds a route. A route for GET also handles HEAD, unless there is one for HEAD.
  ///
  /// - Parameters:
  ///   - operation: the documentation of the route.
  ///   - middleware: runs after the middleware of all routes.
  ///   - endpoint: returns the response, or sends it with the exchange and returns nil.
  public mutating func on(
    _ method: HTTPMethod, _ pattern: RoutePattern, _ operation: Operation = Operation(),
    through middleware: [any Middleware] = [], endpoint: @escaping Endpoint
  ) {
    declared.append(
      Route(
        method: method, pattern: pattern, operation: operation, middleware: middleware, endpoint: endpoint))
  }

  /// Adds a route for GET and HEAD.
  public mutating func get(
    _ pattern: RoutePattern, _ operation: Operation = Operation(), endpoint: @escaping Endpoint
  ) {
    on(.get, pattern, operation, endpoint: endpoint)
  }

  public mutating func post(
    _ pattern: RoutePattern, _ operation: Operation = Operation(), endpoint: @escaping Endpoint
  ) {
    on(.post, pattern, operation, endpoint: endpoint)
  }

  /// Adds the routes of `group` below a prefix.
  ///
  /// - Parameters:
  ///   - prefix: `/v1`, or an empty string.
  ///   - middleware: runs before the middleware of `group`.
  public mutating func group(
    _ prefix: String = "", through middleware: [any Middleware] = [], _ group: Routes
  ) {
    precondition(
      prefix.isEmpty || (prefix.hasPrefix("/") && !prefix.hasSuffix("/")),
      "a prefix begins with a slash and does not end with one")
    precondition(group.description == nil, "only the outermost routes can have a description")
    for route in group.declared {
      declared.append(
        Route(
          method: route.method, pattern: route.pattern.prefixed(by: prefix), operation: route.operation,
          middleware: middleware + group.middleware + route.middleware, endpoint: route.endpoint))
    }
  }

  /// Serves the OpenAPI 3.1 document of the routes at `path`.
  public mutating func describe(at path: RoutePattern = "/openapi.json", _ information: OpenAPIInformation) {
    precondition(
      description == nil && path.parameters.isEmpty,
      "there can be one description, at a path without parameters")
    description = Description(path: path, information: information)
  }
}

/// A handler that dispatches requests to the endpoints of routes. Unknown paths get 404, other methods 405.
public struct Router: HTTPHandler {

  private let core: RouterCore
  private let chain: Next

  /// Duplicate routes are a programming error.
  ///
  /// - Parameters:
  ///   - server: the name of the server in metrics.
  ///   - respondsToOptions: responds to OPTIONS with the allowed methods.
  public init(
    _ routes: Routes, server: String, metrics: MetricRegistry, respondsToOptions: Bool = true
  ) {
    core = RouterCore(routes, server: server, metrics: metrics, respondsToOptions: respondsToOptions)
    chain = Next(routes.middleware, then: .router(core))
  }

  /// The OpenAPI document; nil unless `Routes.describe` was called.
  public var openAPIDocument: ByteBuffer? { core.document }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    var context = RouteContext()
    guard let response = try await chain.respond(to: &exchange, in: &context) else {
      // The server reports endpoints that neither returned nor sent a response.
      return
    }
    try await exchange.respond(response)
  }
}

/// The immutable state that copies of a router share.
final class RouterCore: Sendable {
  private struct Action: Sendable {
    let route: HTTPRoute
    let chain: Next
  }

  /// All routes with the same pattern.
  private struct Resource: Sendable {
    let pattern: RoutePattern
    var actions: [(method: HTTPMethod, action: Action)] = []

    func action(for method: HTTPMethod) -> Action? {
      let exact = actions.first { $0.method == method }?.action
      return exact ?? (method == .head ? actions.first { $0.method == .get }?.action : nil)
    }
  }

  private let tree: RouteTree
  private let resources: [Resource]
  private let respondsToOptions: Bool
  let document: ByteBuffer?

  init(_ routes: Routes, server: String, metrics: MetricRegistry, respondsToOptions: Bool) {
    var tree = RouteTree()
    var resources = [Resource]()
    func add(_ route: Routes.Route) {
      let index = tree.insert(route.pattern, resources.count)
      if index == resources.count { resources.append(Resource(pattern: route.pattern)) }
      precondition(
        resources[index].pattern == route.pattern,
        "\(route.pattern) and \(resources[index].pattern) match the same paths")
      precondition(
        !resources[index].actions.contains { $0.method == route.method },
        "\(route.method) \(route.pattern) is declared twice")
      let httpRoute = HTTPRoute("\(route.method) \(route.pattern)", server: server, registry: metrics)
      let chain = Next(route.middleware, then: .endpoint(route.endpoint))
      resources[index].actions.append((route.method, Action(route: httpRoute, chain: chain)))
    }
    for route in routes.declared { add(route) }
    let described = routes.declared.map { (method: $0.method, pattern: $0.pattern, operation: $0.operation) }
    document = routes.description.map { OpenAPIDocument(described, $0.information).json }
    if let description = routes.description, let document {
      // Responses share the bytes of the document.
      let response = HTTPResponse(contentType: "application/json", body: document)
      add(
        Routes.Route(
          method: .get, pattern: description.path, operation: Operation(), middleware: [],
          endpoint: { _, _ in response }))
    }
    self.tree = tree
    self.resources = resources
    self.respondsToOptions = respondsToOptions
  }

  /// Calls the endpoint of the matching route.
  func dispatch(
    _ exchange: inout Exchange, _ context: inout RouteContext
  ) async throws(HTTPError) -> HTTPResponse? {
    // Most paths need no decoding.
    if let index = exchange.request.withPath({ tree.value(plain: $0) }) {
      return try await perform(resources[index], [], &exchange, &context)
    }
    guard exchange.request.withPath({ $0.first == UInt8(ascii: "/") }) else {
      return try withoutPath(exchange.request)
    }
    let segments = try exchange.request.pathSegments()
    if let index = tree.value(segments) {
      return try await perform(resources[index], segments, &exchange, &context)
    }
    throw .notFound()
  }

  private func perform(
    _ resource: Resource, _ segments: [String], _ exchange: inout Exchange, _ context: inout RouteContext
  ) async throws(HTTPError) -> HTTPResponse? {
    let method = exchange.request.method
    guard let action = resource.action(for: method) else {
      let allowed = methods(of: [resource])
      guard method == .options && respondsToOptions else { throw .methodNotAllowed(allowed) }
      return HTTPResponse(204, fields: ["Allow": Self.list(allowed)])
    }
    exchange.route = action.route
    context.matched(resource.pattern, segments)
    return try await action.chain.respond(to: &exchange, in: &context)
  }

  /// Handles `OPTIONS *`, which concerns the whole server, and CONNECT.
  private func withoutPath(_ request: HTTPRequestHead) throws(HTTPError) -> HTTPResponse {
    let allowed = methods(of: resources)
    guard request.method == .options && respondsToOptions else { throw .methodNotAllowed(allowed) }
    return HTTPResponse(204, fields: ["Allow": Self.list(allowed)])
  }

  private func methods(of resources: [Resource]) -> [HTTPMethod] {
    var methods: [HTTPMethod] = []
    func add(_ method: HTTPMethod) {
      if !methods.contains(method) { methods.append(method) }
    }
    for resource in resources {
      for (method, _) in resource.actions {
        add(method)
        if method == .get { add(.head) }
      }
    }
    if respondsToOptions { add(.options) }
    return methods
  }

  private static func list(_ methods: [HTTPMethod]) -> String { methods.map(\.name).joined(separator: ", ") }
}
