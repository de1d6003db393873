import Bangumi
import HTTP
import HTTPServer
import Runtime

/// The routes of `/v0`. Each is declared once, with its path, its description for the OpenAPI document, and its handler.
struct RouteTable {
  /// A scope of access tokens.
  enum Scope: String {
    case collections = "write:collection"
    case indices = "write:indices"
  }

  /// The groups of operations, from which generators of clients make classes.
  enum Group: String {
    case subjects = "条目"
    case episodes = "章节"
    case characters = "角色"
    case persons = "人物"
    case users = "用户"
    case collections = "收藏"
    case revisions = "编辑历史"
    case indices = "目录"

    static let descriptions: KeyValuePairs<String, String> = [
      subjects.rawValue: "Subjects: books, anime, music, games and others", episodes.rawValue: "Episodes",
      characters.rawValue: "Characters", persons.rawValue: "Persons and companies", users.rawValue: "Users",
      collections.rawValue: "Collections of users", revisions.rawValue: "Revisions of wiki pages",
      indices.rawValue: "Indices: lists of subjects that users make",
    ]

    /// - Parameter id: the name of the operation in generated clients.
    func operation(_ id: String, _ summary: String) -> Operation {
      Operation(id, summary: summary, tags: [rawValue])
    }
  }

  private(set) var routes = Routes()
  private let backend: BangumiAPI.Backend

  init(_ backend: BangumiAPI.Backend) {
    self.backend = backend
    addSubjects()
    addEpisodes()
    for kind in MonoKind.allCases { addMonos(kind) }
    addUsers()
    addCollections()
    addCollectionChanges()
    addIndices()
    addIndexChanges()
    addRevisions()
    addSearches()
  }

  /// Adds a route that takes no body.
  mutating func on(
    _ method: HTTPMethod, _ path: RoutePattern, _ operation: Operation,
    _ handler: @escaping @Sendable (BangumiRequest) async throws -> HTTPResponse
  ) {
    let backend = backend
    routes.on(method, path, operation) { exchange, context in
      try await handler(try BangumiRequest(exchange, context, backend))
    }
  }

  /// Adds a route that responds from one state of the tables.
  mutating func get(
    _ path: RoutePattern, _ operation: Operation,
    _ handler: @escaping @Sendable (Call) async throws -> HTTPResponse
  ) {
    on(.get, path, operation) { try await $0.read(handler) }
  }

  /// Adds a route with the details of an entity, whose responses are cached.
  mutating func getDetails(
    _ kind: DetailCache.Kind, _ operation: Operation,
    _ handler: @escaping @Sendable (Call) async throws -> HTTPResponse
  ) {
    let parameter = "\(kind)_id"
    on(.get, RoutePattern("/\(kind)s/{\(parameter)}"), operation) { request in
      try await request.details(kind, try request.id(parameter), handler)
    }
  }

  /// Adds a route that changes something and takes no body.
  mutating func change(
    _ method: HTTPMethod, _ path: RoutePattern, _ operation: Operation, scope: Scope,
    _ handler: @escaping @Sendable (BangumiRequest) async throws -> HTTPResponse
  ) {
    on(method, path, operation.needsUser(scope.rawValue)) { request in
      try request.require(scope)
      return try await handler(request)
    }
  }

  /// Adds a route that changes something, with a body that may have these members.
  mutating func change(
    _ method: HTTPMethod, _ path: RoutePattern, _ operation: Operation, scope: Scope, members: Set<String>,
    _ handler: @escaping @Sendable (BangumiRequest, RequestBody) async throws -> HTTPResponse
  ) {
    let backend = backend
    routes.on(method, path, operation.needsUser(scope.rawValue)) { exchange, context in
      guard Self.isJSON(exchange.request.fields["content-type"]) else {
        throw HTTPError(415, code: "content_type", "send the body with Content-Type: application/json")
      }
      let request = try BangumiRequest(exchange, context, backend)
      try request.require(scope)
      let bytes = try await exchange.decodedBody(limit: RequestBody.bytesMaximum)
      return try await handler(request, try RequestBody(parsing: bytes, members: members))
    }
  }

  mutating func search(
    _ path: RoutePattern, _ operation: Operation,
    _ handler: @escaping @Sendable (BangumiRequest, RequestBody, Page) async throws -> HTTPResponse
  ) {
    let backend = backend
    routes.post(path, operation) { exchange, context in
      let request = try BangumiRequest(exchange, context, backend)
      let page = try request.searchPage()
      let bytes = try await exchange.decodedBody(limit: RequestBody.bytesMaximum)
      return try await handler(request, try RequestBody(parsing: bytes), page)
    }
  }

  /// The only accepted content type, with or without its encoding.
  private static func isJSON(_ type: String?) -> Bool {
    let text = (type ?? "").lowercased().filter { !$0.isWhitespace }
    return text == "application/json" || text == "application/json;charset=utf-8"
  }
}
