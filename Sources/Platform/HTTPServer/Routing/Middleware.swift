import Core
public import HTTP
import JSON
import Observability

/// Responds to the requests of one route: returns the response, or sends it with the exchange and returns
/// nil.
///
/// A thrown `HTTPError` or `HTTPErrorConvertible` becomes the response; any other error becomes 500.
public typealias Endpoint = @Sendable (inout Exchange, RouteContext) async throws -> HTTPResponse?

/// A component that processes requests before and responses after the endpoint.
public protocol Middleware: Sendable {
  /// Processes a request, usually by calling `next`.
  ///
  /// - Returns: the response; nil when it was sent with the exchange.
  func respond(
    to exchange: inout Exchange, in context: inout RouteContext, next: Next
  ) async throws(HTTPError) -> HTTPResponse?
}

/// The rest of the middleware chain.
public struct Next: Sendable {
  enum Destination: Sendable {
    case router(RouterCore)
    case endpoint(Endpoint)
  }

  private let middleware: [any Middleware]
  private let index: Int
  private let destination: Destination

  init(_ middleware: [any Middleware], _ index: Int = 0, then destination: Destination) {
    self.middleware = middleware
    self.index = index
    self.destination = destination
  }

  /// Calls the next middleware or the endpoint.
  public func respond(
    to exchange: inout Exchange, in context: inout RouteContext
  ) async throws(HTTPError) -> HTTPResponse? {
    if index < middleware.count {
      let next = Next(middleware, index + 1, then: destination)
      return try await middleware[index].respond(to: &exchange, in: &context, next: next)
    }
    switch destination {
    case .router(let core): return try await core.dispatch(&exchange, &context)
    case .endpoint(let endpoint):
      do {
        return try await endpoint(&exchange, context)
      } catch {
        throw HTTPError(error)
      }
    }
  }
}

/// A key for a value that middleware passes to later middleware and the endpoint.
public protocol RouteContextKey {
  associatedtype Value: Sendable
}

/// The path parameters of a request, and values set by middleware.
public struct RouteContext: Sendable {
  private var pattern: RoutePattern?
  private var segments: [String] = []
  private var values: [ObjectIdentifier: any Sendable] = [:]

  init() {}

  mutating func matched(_ pattern: RoutePattern, _ segments: [String]) {
    self.pattern = pattern
    self.segments = segments
  }

  public subscript<Key: RouteContextKey>(key: Key.Type) -> Key.Value? {
    get { values[ObjectIdentifier(key)] as? Key.Value }
    set { values[ObjectIdentifier(key)] = newValue }
  }

  // MARK: Path parameters. A name that is not in the pattern is a programming error.

  /// The decoded segment of the parameter `name`. It may contain a slash that was escaped.
  public subscript(name: String) -> String { segments[index(of: name, isRest: false)] }

  /// The decoded segments of the last parameter, `{name...}`.
  public func rest(_ name: String) -> ArraySlice<String> { segments[index(of: name, isRest: true)...] }

  private func index(of name: String, isRest: Bool) -> Int {
    let index = pattern?.segments.firstIndex { segment in
      switch segment {
      case .literal: false
      case .parameter(let parameter, _): parameter == name && !isRest
      case .rest(let parameter): parameter == name && isRest
      }
    }
    guard let index else { preconditionFailure("the route has no such parameter: \(name)") }
    return index
  }
}

/// An error with a defined HTTP response, so that a domain maps each of its errors to a status and code in
/// one place.
public protocol HTTPErrorConvertible: Error {
  var asHTTPError: HTTPError { get }
}

extension HTTPError {
  /// Converts any error thrown by an endpoint.
  init(_ error: any Error) {
    switch error {
    case let error as HTTPError: self = error
    case let error as any HTTPErrorConvertible: self = error.asHTTPError
    default: self = .internalFailure(error)
    }
  }
}

/// Adds problem details in JSON (RFC 9457) to errors, with the error code and the request id.
public struct ProblemDetailsMiddleware: Middleware {
  public static let contentType = "application/problem+json"

  private let typePrefix: String?

  /// - Parameter typePrefix: a URI that is prepended to the code to form the problem type; nil for
  ///   `about:blank`.
  public init(typePrefix: String? = nil) { self.typePrefix = typePrefix }

  /// Describes errors that have no body yet.
  public func respond(
    to exchange: inout Exchange, in context: inout RouteContext, next: Next
  ) async throws(HTTPError) -> HTTPResponse? {
    do throws(HTTPError) {
      return try await next.respond(to: &exchange, in: &context)
    } catch {
      var error = error
      if error.representation == nil {
        error.representation = .init(
          contentType: Self.contentType, body: Self.body(error, exchange.id, typePrefix: typePrefix))
      }
      throw error
    }
  }

  private static func body(_ error: HTTPError, _ id: RequestID, typePrefix: String?) -> ByteBuffer {
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("type")
    writer.string(typePrefix.map { $0 + error.code } ?? "about:blank")
    writer.key("title")
    writer.string(error.status.reason.description)
    writer.key("status")
    writer.integer(error.status.code)
    writer.key("detail")
    writer.string(error.explanation)
    writer.key("code")
    writer.string(error.code)
    writer.key("request_id")
    writer.string(id.description)
    writer.endObject()
    return writer.finish()
  }

  public static let schema = OpenAPISchema.named(
    "Problem",
    .object([
      .required("type", .string(format: "uri-reference")), .required("title", .string()),
      .required("status", .integer()), .required("detail", .string()),
      .required("code", .string(), "A stable, machine-readable code."),
      .required("request_id", .string(), "The request id in the server's log."),
    ]))
}
