public import Core
public import HTTP
import JSON

/// A media type with the schema of its content.
public struct OperationContent: Sendable {
  public let type: String
  /// nil for opaque bytes.
  public let schema: OpenAPISchema?

  public init(_ type: String, _ schema: OpenAPISchema? = nil) {
    self.type = type
    self.schema = schema
  }

  public static func json(_ schema: OpenAPISchema) -> OperationContent {
    OperationContent("application/json", schema)
  }
}

/// A way in which clients authenticate.
public struct SecurityScheme: Sendable {
  let name: String
  let json: JSONObject

  private init(_ name: String, _ text: String, _ more: [JSONObject.Member]) {
    self.name = name
    json = JSONObject([.init(key: "description", value: .string(text))] + more)
  }

  /// An access token in the field Authorization.
  public static func bearer(_ name: String, _ text: String) -> SecurityScheme {
    SecurityScheme(
      name, text, [.init(key: "type", value: "http"), .init(key: "scheme", value: "Bearer")])
  }

  /// An access token of OAuth 2, which clients get for an authorization code.
  ///
  /// - Parameter scopes: with their purposes.
  public static func authorizationCode(
    _ name: String, _ text: String, authorizationURL: String, tokenURL: String,
    scopes: KeyValuePairs<String, String>
  ) -> SecurityScheme {
    let purposes = JSONObject(scopes.map { .init(key: $0.key, value: .string($0.value)) })
    let flow: JSONValue = [
      "authorizationUrl": .string(authorizationURL), "tokenUrl": .string(tokenURL),
      "scopes": .object(purposes),
    ]
    return SecurityScheme(
      name, text,
      [.init(key: "type", value: "oauth2"), .init(key: "flows", value: ["authorizationCode": flow])])
  }
}

/// The documentation of a route for the OpenAPI document.
public struct Operation: Sendable {
  /// The location of a parameter. Path parameters are part of the route pattern.
  public enum ParameterLocation: String, Sendable {
    case query
    case header
    case cookie
  }

  struct Parameter: Sendable {
    let name: String
    let location: ParameterLocation
    let schema: OpenAPISchema
    let isRequired: Bool
    let text: String?
  }

  struct Response: Sendable {
    let status: HTTPStatus
    let text: String
    let fields: [OpenAPISchema.Property]
    let contents: [OperationContent]
  }

  struct PathParameter: Sendable {
    let text: String
    /// nil: by the type in the route pattern.
    let schema: OpenAPISchema?
  }

  struct Security: Sendable {
    let scheme: SecurityScheme
    let scopes: [String]
  }

  private(set) var id: String?
  private(set) var summary: String?
  private(set) var tags: [String]
  private(set) var parameters: [Parameter] = []
  private(set) var pathParameters: [String: PathParameter] = [:]
  private(set) var requestContents: [OperationContent] = []
  private(set) var responses: [Response] = []
  private(set) var security: [Security] = []
  private(set) var isHidden = false

  /// - Parameters:
  ///   - id: the operation id; derived from method and pattern when nil.
  ///   - summary: one line.
  public init(_ id: String? = nil, summary: String? = nil, tags: [String] = []) {
    self.id = id
    self.summary = summary
    self.tags = tags
  }

  /// Omits the route from the OpenAPI document.
  public static var hidden: Operation {
    var operation = Operation()
    operation.isHidden = true
    return operation
  }

  public func parameter(
    _ name: String, in location: ParameterLocation, _ schema: OpenAPISchema, isRequired: Bool = false,
    _ text: String? = nil
  ) -> Operation {
    with {
      $0.parameters.append(
        Parameter(name: name, location: location, schema: schema, isRequired: isRequired, text: text))
    }
  }

  /// Describes a path parameter.
  ///
  /// - Parameter schema: nil: by its type in the route pattern.
  public func path(_ name: String, _ text: String, _ schema: OpenAPISchema? = nil) -> Operation {
    with { $0.pathParameters[name] = PathParameter(text: text, schema: schema) }
  }

  /// Documents the accepted request bodies.
  public func accepts(_ contents: OperationContent...) -> Operation {
    with { $0.requestContents = contents }
  }

  /// Documents a response.
  ///
  /// - Parameter fields: header fields.
  public func responds(
    _ status: HTTPStatus, _ text: String, fields: [OpenAPISchema.Property] = [],
    _ contents: OperationContent...
  ) -> Operation {
    with {
      $0.responses.append(Response(status: status, text: text, fields: fields, contents: contents))
    }
  }

  /// Documents a way in which clients authenticate; several are alternatives.
  public func secured(by scheme: SecurityScheme, scopes: [String] = []) -> Operation {
    with { $0.security.append(Security(scheme: scheme, scopes: scopes)) }
  }

  /// Documents error responses with problem details.
  public func fails(_ statuses: HTTPStatus...) -> Operation {
    with { operation in
      for status in statuses {
        let contents = [
          OperationContent(ProblemDetailsMiddleware.contentType, ProblemDetailsMiddleware.schema)
        ]
        operation.responses.append(
          Response(status: status, text: status.reason.description, fields: [], contents: contents))
      }
    }
  }

  private func with(_ change: (inout Operation) -> Void) -> Operation {
    var operation = self
    change(&operation)
    return operation
  }
}

/// The `info` object of an OpenAPI document.
public struct OpenAPIInformation: Sendable {
  public var title: String
  public var version: String
  public var summary: String?
  /// Text in CommonMark.
  public var text: String?
  /// The tags of operations with their descriptions, in the order in which readers see them.
  public var tags: KeyValuePairs<String, String>

  public init(
    title: String, version: String, summary: String? = nil, text: String? = nil,
    tags: KeyValuePairs<String, String> = [:]
  ) {
    self.title = title
    self.version = version
    self.summary = summary
    self.text = text
    self.tags = tags
  }
}

/// A generator for the OpenAPI 3.1 document of a set of routes.
public struct OpenAPIDocument {
  public typealias Route = (method: HTTPMethod, pattern: RoutePattern, operation: Operation)

  private static let methods: [HTTPMethod: String] = [
    .get: "get", .put: "put", .post: "post", .delete: "delete", .options: "options", .head: "head",
    .patch: "patch", .trace: "trace",
  ]

  private var paths = JSONObject()
  private var schemas: [String: JSONObject] = [:]
  private var securitySchemes: [String: JSONObject] = [:]
  private var ids: Set<String> = []
  private let information: OpenAPIInformation

  public init(_ routes: [Route], _ information: OpenAPIInformation) {
    self.information = information
    for route in routes where !route.operation.isHidden { add(route) }
  }

  public var json: ByteBuffer {
    var info: JSONValue = ["title": .string(information.title), "version": .string(information.version)]
    if let summary = information.summary { info = Self.adding("summary", .string(summary), to: info) }
    if let text = information.text { info = Self.adding("description", .string(text), to: info) }
    var document: JSONValue = ["openapi": "3.1.0", "info": info]
    if !information.tags.isEmpty {
      let tags = information.tags.map { tag -> JSONValue in
        ["name": .string(tag.key), "description": .string(tag.value)]
      }
      document = Self.adding("tags", .array(tags), to: document)
    }
    document = Self.adding("paths", .object(paths), to: document)
    var components = JSONObject()
    if !schemas.isEmpty { components["schemas"] = Self.sorted(schemas) }
    if !securitySchemes.isEmpty { components["securitySchemes"] = Self.sorted(securitySchemes) }
    if !components.members.isEmpty {
      document = Self.adding("components", .object(components), to: document)
    }
    return ByteBuffer(document.text() + "\n")
  }

  private static func sorted(_ components: [String: JSONObject]) -> JSONValue {
    let sorted = components.sorted { $0.key < $1.key }
    return .object(JSONObject(sorted.map { .init(key: $0.key, value: .object($0.value)) }))
  }

  private static func adding(_ key: String, _ value: JSONValue, to object: JSONValue) -> JSONValue {
    var members = object.object ?? JSONObject()
    members[key] = value
    return .object(members)
  }

  private mutating func add(_ route: Route) {
    // OpenAPI has no place for custom methods.
    guard let method = Self.methods[route.method] else { return }
    let path = Self.template(route.pattern)
    var item = paths[path]?.object ?? JSONObject()
    // Routes that differ only in parameter types have the same OpenAPI path; only the first is described.
    guard item[method] == nil else { return }
    item[method] = .object(operation(route))
    paths[path] = .object(item)
  }

  private static func template(_ pattern: RoutePattern) -> String {
    pattern.segments.map { segment in
      switch segment {
      case .literal(let text): "/" + text
      case .parameter(let name, _), .rest(let name): "/{\(name)}"
      }
    }.joined()
  }

  private mutating func operation(_ route: Route) -> JSONObject {
    let operation = route.operation
    var json = JSONObject()
    let id = operation.id ?? Self.id(route)
    precondition(ids.insert(id).inserted, "duplicate operation id: \(id)")
    json["operationId"] = .string(id)
    if let summary = operation.summary { json["summary"] = .string(summary) }
    if !operation.tags.isEmpty { json["tags"] = .array(operation.tags.map { .string($0) }) }
    let parameters = pathParameters(route) + operation.parameters.map { parameter($0) }
    if !parameters.isEmpty { json["parameters"] = .array(parameters) }
    if !operation.requestContents.isEmpty {
      json["requestBody"] = ["required": true, "content": contents(operation.requestContents)]
    }
    var responses = JSONObject()
    for response in operation.responses {
      var described = JSONObject([.init(key: "description", value: .string(response.text))])
      if !response.fields.isEmpty { described["headers"] = headers(response.fields) }
      if !response.contents.isEmpty { described["content"] = contents(response.contents) }
      responses["\(response.status.code)"] = .object(described)
    }
    if operation.responses.isEmpty { responses["default"] = ["description": "The response."] }
    json["responses"] = .object(responses)
    if !operation.security.isEmpty { json["security"] = .array(operation.security.map { security($0) }) }
    return json
  }

  private static func id(_ route: Route) -> String {
    let words = route.pattern.segments.map { segment in
      switch segment {
      case .literal(let text): text
      case .parameter(let name, _): "by_\(name)"
      case .rest(let name): "under_\(name)"
      }
    }
    return ([route.method.name.lowercased()] + words).filter { !$0.isEmpty }.joined(separator: "_")
  }

  private mutating func security(_ security: Operation.Security) -> JSONValue {
    let scheme = security.scheme
    let existing = securitySchemes.updateValue(scheme.json, forKey: scheme.name)
    precondition(existing == nil || existing == scheme.json, "two security schemes have the same name")
    let scopes = JSONValue.array(security.scopes.map { .string($0) })
    return .object(JSONObject([.init(key: scheme.name, value: scopes)]))
  }

  private mutating func pathParameters(_ route: Route) -> [JSONValue] {
    route.pattern.parameters.map { parameter in
      let described = route.operation.pathParameters[parameter.name]
      var json = JSONObject([
        .init(key: "name", value: .string(parameter.name)), .init(key: "in", value: "path"),
        .init(key: "required", value: true),
        .init(key: "schema", value: schema(described?.schema ?? Self.schema(of: parameter.kind))),
      ])
      let rest = parameter.isRest ? "One or more segments, with the slashes between them." : nil
      if let text = described?.text ?? rest { json["description"] = .string(text) }
      return .object(json)
    }
  }

  private static func schema(of kind: RouteParameterKind) -> OpenAPISchema {
    switch kind {
    case .text: .string()
    case .integer: .integer(minimum: 0)
    case .uuid: .string(format: "uuid")
    }
  }

  private mutating func parameter(_ parameter: Operation.Parameter) -> JSONValue {
    var json = JSONObject([
      .init(key: "name", value: .string(parameter.name)),
      .init(key: "in", value: .string(parameter.location.rawValue)),
      .init(key: "required", value: .bool(parameter.isRequired)),
      .init(key: "schema", value: schema(parameter.schema)),
    ])
    if let text = parameter.text { json["description"] = .string(text) }
    return .object(json)
  }

  private mutating func contents(_ contents: [OperationContent]) -> JSONValue {
    var json = JSONObject()
    for content in contents {
      json[content.type] = content.schema.map { ["schema": schema($0)] } ?? .object(JSONObject())
    }
    return .object(json)
  }

  private mutating func headers(_ fields: [OpenAPISchema.Property]) -> JSONValue {
    var json = JSONObject()
    for field in fields {
      var header = JSONObject([.init(key: "schema", value: schema(field.schema))])
      if field.isRequired { header["required"] = true }
      if let text = field.description { header["description"] = .string(text) }
      json[field.name] = .object(header)
    }
    return .object(json)
  }

  /// Adds the named schemas that `schema` refers to to the components.
  private mutating func schema(_ schema: OpenAPISchema) -> JSONValue {
    schemas.merge(schema.named) { existing, added in
      precondition(existing == added, "two schemas have the same name")
      return existing
    }
    return .object(schema.json)
  }
}
