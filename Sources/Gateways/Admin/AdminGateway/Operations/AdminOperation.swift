public import HTTP
public import JSON

/// An operation of the admin API. This one declaration stands behind a route, its description in `/openapi.json`, and a command.
///
/// The members of the request are taken from the path where it names them. The others come from the JSON body of a POST, PUT or
/// PATCH, and from the query if there is no such body. docs/internals/admin-operations.md shows how to add an operation.
public struct AdminOperation<Host: Sendable, Request: Codable & Sendable, Response: Codable & Sendable>:
  Sendable
{
  public let route: OperationRoute
  private let example: Request
  private let work: @Sendable (Request, OperationCall<Host>) async throws -> Response

  /// - Parameters:
  ///   - name: the words of its command, such as `cluster node drain`. Jobs and the audit show it.
  ///   - path: below `/api/v1`, with members of the request in braces: `/nodes/{node}/drain`.
  ///   - scope: by default `.topic` if the path has `{topic}`, and otherwise `.node`.
  ///   - audit: by default `.never` for a GET, and otherwise `.required`.
  ///   - subject: the members that jobs and the audit name as the subject; by default those of the path. Never contents or secrets.
  ///   - isAlwaysAvailable: true if it needs no service, so that it also works while the node starts and stops.
  ///   - bodyBytesMaximum: by default 1 MiB of JSON, or 1 TiB of lines.
  ///   - content: the members that may have any number of combining marks. The work must not hash or compare them as strings.
  ///   - work: runs on the global executor. Blocking calls belong on a `BlockingPool`.
  public init(
    _ name: String, _ method: HTTPMethod, _ path: String, right: OperationRight,
    scope: OperationRoute.Scope? = nil,
    _ summary: String, example: Request, kind: OperationRoute.Kind = .plain,
    audit: OperationRoute.Audit? = nil,
    subject: [String]? = nil, isAlwaysAvailable: Bool = false, bodyBytesMaximum: Int? = nil,
    content: [String] = [],
    work: @escaping @Sendable (Request, OperationCall<Host>) async throws -> Response
  ) {
    let parameters = OperationRoute.parameters(of: path)
    route = OperationRoute(
      name: name, method: method, path: path, right: right,
      scope: scope ?? (parameters.contains("topic") ? .topic : .node), summary: summary, kind: kind,
      audit: audit ?? (method == .get ? .never : .required), subject: subject ?? parameters,
      isAlwaysAvailable: isAlwaysAvailable,
      bodyBytesMaximum: bodyBytesMaximum ?? (kind == .readsLines ? 1 << 40 : 1 << 20), content: content)
    self.example = example
    self.work = work
  }
}

/// An operation of any request and response, for lists of operations.
public protocol AnyAdminOperation<Host>: Sendable {
  associatedtype Host: Sendable

  func bound(to host: Host) -> BoundOperation
}

extension AdminOperation: AnyAdminOperation {
  public func bound(to host: Host) -> BoundOperation {
    BoundOperation(route: route, example: example, requestType: Request.self, responseType: Response.self) {
      json in
      let request = try json.decoded(as: Request.self, isStrict: true)
      return { call in
        try JSONValue(encoding: try await work(request, OperationCall(node: host, running: call)))
      }
    }
  }
}

/// An operation together with the node that it works on.
public struct BoundOperation: Sendable {
  typealias Work = @Sendable (RunningCall) async throws -> JSONValue

  public let route: OperationRoute
  let example: any Encodable & Sendable
  let requestType: any (Decodable & Sendable).Type
  let responseType: any (Decodable & Sendable).Type
  /// Decodes a request, and returns the work for it.
  let prepare: @Sendable (JSONValue) throws -> Work

  /// Returns the operation with `body` around its work. It gets the request, and returns the response.
  public func wrapped(
    in body:
      @escaping @Sendable (JSONValue, OperationCall<Void>, _ work: @Sendable () async throws -> JSONValue)
      async throws -> JSONValue
  ) -> BoundOperation {
    BoundOperation(route: route, example: example, requestType: requestType, responseType: responseType) {
      request in
      let work = try prepare(request)
      return { call in
        try await body(request, OperationCall(node: (), running: call)) { try await work(call) }
      }
    }
  }
}

/// The part of an operation that does not depend on its types.
public struct OperationRoute: Sendable {
  public enum Kind: Sendable {
    case plain
    /// The response is a job at once, and the result of the work appears in the job.
    case job
    /// The work gets JSON lines from `OperationCall.read`.
    case readsLines
    /// The work sends JSON lines with `OperationCall.write`, instead of a response.
    case writesLines
  }

  /// The object on which a caller needs the right.
  public enum Scope: Sendable {
    /// The whole node, which principals that are limited to some topics may not use.
    case node
    /// The topic in the request's member `topic`, or the whole node if that is null.
    case topic
    /// The work checks each object itself with `Caller.allows` or `Caller.require`, as a list of topics does.
    case checkedByWork
  }

  public enum Audit: Sendable {
    /// The work does not begin unless that has been recorded durably.
    case required
    /// It begins even if the audit topic cannot be written, because it frees space, repairs the log or ends an access.
    case attempted
    /// For appends of records, which no other port audits either, and for reads, unless the node audits those.
    case never
  }

  public static let prefix = "/api/v1"

  public let name: String
  public let method: HTTPMethod
  public let path: String
  public let right: OperationRight
  public let scope: Scope
  public let summary: String
  public let kind: Kind
  public let audit: Audit
  let subject: [String]
  let isAlwaysAvailable: Bool
  let bodyBytesMaximum: Int
  var content: [String] = []

  var parameters: [String] { Self.parameters(of: path) }

  /// True for reads of records, rows and files. The node's log lines do not count, since they explain an audit that cannot be written.
  var readsContents: Bool { audit == .never && (right == .read || right == .node) && !isAlwaysAvailable }
  var hasJSONBody: Bool { kind != .readsLines && [.post, .put, .patch].contains(method) }

  fileprivate static func parameters(of path: String) -> [String] {
    path.split(separator: "/").filter { $0.hasPrefix("{") }.map { String($0.dropFirst().dropLast()) }
  }
}

/// A request or response without members.
public struct Nothing: Codable, Sendable {
  public init() {}
}
