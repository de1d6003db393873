public import HTTP
public import HTTPServer
public import Observability
import Runtime

/// An HTTP handler that dispatches gRPC calls to services. Other requests can be passed to another handler on
/// the same port.
public struct GRPCRouter: HTTPHandler {
  public struct Configuration: Sendable {
    /// The name of the server in metrics.
    public var name: String
    public var limits = GRPCLimits()
    /// The compression of responses, if the client supports it; nil uses that of the request.
    public var compression: GRPCCompression?
    /// Called in order before each call.
    public var interceptors: [any GRPCInterceptor] = []

    public init(name: String) { self.name = name }
  }

  private let core: GRPCRouterCore
  private let other: (any HTTPHandler)?

  /// Duplicate service names are a programming error.
  ///
  /// - Parameter other: handles requests that are not gRPC calls, which are rejected otherwise.
  public init(
    _ services: [GRPCService], _ configuration: Configuration, metrics: MetricRegistry, logger: Logger,
    otherwise other: (any HTTPHandler)? = nil
  ) {
    core = GRPCRouterCore(services, configuration, metrics, logger)
    self.other = other
  }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    let isCall = exchange.request.fields.withValue(of: "content-type", GRPCContentType.isGRPC) ?? false
    guard isCall else {
      if let other { return try await other.respond(to: &exchange) }
      throw HTTPError(
        415, code: "no_call", "this server supports only gRPC with Protobuf messages")
    }
    guard exchange.request.method == .post else {
      throw HTTPError(
        405, code: "method_not_allowed", "gRPC calls need the method POST", fields: ["Allow": "POST"])
    }
    let method = core.method(exchange.request.target)
    exchange.route = method?.route
    guard let duplex = exchange.duplex(status: 200) else {
      throw HTTPError(
        505, code: "http2_required", "gRPC calls need HTTP/2",
        fields: ["Upgrade": "h2c", "Connection": "Upgrade"])
    }
    try await GRPCServerCall(duplex, core, exchange.request, peer: exchange.peer).run(
      method, in: exchange.span)
  }
}

/// Processes calls before their handlers, for example for authorization and rate limiting.
public protocol GRPCInterceptor: Sendable {
  /// Returns to accept a call, or throws its status.
  func intercept(_ call: GRPCCall) async throws(GRPCStatus)
}

/// The immutable state that copies of a router share.
final class GRPCRouterCore: Sendable {
  struct Method: Sendable {
    let handler: GRPCHandler
    let route: HTTPRoute
    fileprivate let byCode: [Counter]
  }

  let configuration: GRPCRouter.Configuration
  let logger: Logger
  let unfinishedRequests: MemoryBudget
  private let methods: [String: Method]
  private let services: Set<String>
  private let unknown: Counter

  init(
    _ services: [GRPCService], _ configuration: GRPCRouter.Configuration, _ metrics: MetricRegistry,
    _ logger: Logger
  ) {
    precondition(Set(services.map(\.name)).count == services.count, "duplicate service name")
    self.configuration = configuration
    self.logger = logger
    let limits = configuration.limits
    unfinishedRequests = MemoryBudget(
      bytesMaximum: max(limits.unfinishedRequestBytesMaximum, limits.receivedMessageBytesMaximum))
    let calls = metrics.counter(
      "varve_grpc_calls_total", help: "gRPC calls completed, by server, method and status code.",
      labels: ["server", "method", "code"], seriesMaximum: 16_384)
    var methods: [String: Method] = [:]
    for handler in services.flatMap(\.handlers) {
      let path = handler.path.path
      methods[path] = Method(
        handler: handler, route: HTTPRoute("POST \(path)", server: configuration.name, registry: metrics),
        byCode: GRPCCode.allCases.map { calls.with([configuration.name, path, $0.label]) })
    }
    self.methods = methods
    self.services = Set(services.map(\.name))
    unknown = calls.with([configuration.name, "unknown", GRPCCode.unimplemented.label])
  }

  func method(_ path: String) -> Method? { methods[path] }

  /// The status for a path without a handler.
  func unimplemented(_ path: String) -> GRPCStatus {
    guard let named = GRPCPath(path: path) else {
      return GRPCStatus(
        .unimplemented, "\"\(path)\" is not a method path of the form /package.Service/Method")
    }
    if services.contains(named.service) {
      return GRPCStatus(.unimplemented, "unknown method \(named.method) of service \(named.service)")
    }
    return GRPCStatus(.unimplemented, "unknown service \(named.service)")
  }

  func recordCall(_ method: Method?, _ code: GRPCCode) {
    (method?.byCode[code.rawValue] ?? unknown).increment()
  }
}

extension GRPCCode {
  /// The name in metrics: `NOT_FOUND`.
  var label: String {
    switch self {
    case .ok: "OK"
    case .cancelled: "CANCELLED"
    case .unknown: "UNKNOWN"
    case .invalidArgument: "INVALID_ARGUMENT"
    case .deadlineExceeded: "DEADLINE_EXCEEDED"
    case .notFound: "NOT_FOUND"
    case .alreadyExists: "ALREADY_EXISTS"
    case .permissionDenied: "PERMISSION_DENIED"
    case .resourceExhausted: "RESOURCE_EXHAUSTED"
    case .failedPrecondition: "FAILED_PRECONDITION"
    case .aborted: "ABORTED"
    case .outOfRange: "OUT_OF_RANGE"
    case .unimplemented: "UNIMPLEMENTED"
    case .internal: "INTERNAL"
    case .unavailable: "UNAVAILABLE"
    case .dataLoss: "DATA_LOSS"
    case .unauthenticated: "UNAUTHENTICATED"
    }
  }
}
