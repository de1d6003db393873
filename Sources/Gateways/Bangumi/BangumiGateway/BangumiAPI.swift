import Core
public import HTTP
public import HTTPServer
public import Observability
public import Runtime

/// Bangumi's public API, `/v0`, on Bangumi's database.
public struct BangumiAPI: HTTPHandler {
  /// Rules that operators set.
  public struct Rules: Sendable {
    /// True for texts that only their writer may see.
    public var isDisabled: @Sendable (String) -> Bool = { _ in false }

    public init() {}
  }

  private let router: Router

  /// - Parameters:
  ///   - timeline: nil: actions have no entries in the timeline.
  ///   - limiter: nil: no limit on requests.
  ///   - version: for the header `x-server-version`.
  public init(
    _ store: CatalogueStore, engine: any SearchEngine, timeline: (any MessageSender)?, limiter: RateLimiter?,
    rules: Rules = Rules(),
    version: String, metrics: MetricRegistry, time: some TimeSource
  ) {
    let endpoints = Endpoints(store: store, engine: engine, timeline: timeline, rules: rules, time: time)
    var routes = Routes()
    routes.use(ResponseRules(version: version, time: time))
    routes.use(UserAgentRule())
    var middleware: [any Middleware] = [
      AccessTokenMiddleware(store, time: time)
    ]
    if let limiter { middleware.append(RateLimitMiddleware(limiter: limiter)) }
    routes.group("/v0", through: middleware, endpoints.routes)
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
        text: OperationDescriptions.information, tags: OperationDescriptions.tags))
    router = Router(routes, server: "catalogue", metrics: metrics, respondsToOptions: false)
    document.withLock { [router] in $0 = router.openAPIDocument ?? ByteBuffer() }
  }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    try await router.respond(to: &exchange)
  }
}

/// The routes with their endpoints.
private struct Endpoints: Sendable {
  let store: CatalogueStore
  let engine: any SearchEngine
  let timeline: (any MessageSender)?
  let rules: BangumiAPI.Rules
  let time: any TimeSource

  private func request(
    _ exchange: borrowing Exchange, _ context: RouteContext
  ) throws(HTTPError) -> CatalogueRequest {
    CatalogueRequest(
      store: store, viewer: context[ViewerKey.self] ?? Viewer(),
      query: try exchange.request.queryParameters(),
      context: context, loop: exchange.loop, now: time.wall.milliseconds / 1000, rules: rules,
      timeline: timeline, address: String((exchange.clientAddress?.description ?? "0.0.0.0").prefix(15)))
  }

  /// The only accepted content type, with or without its encoding.
  private static func isJSON(_ type: String?) -> Bool {
    let text = (type ?? "").lowercased().filter { !$0.isWhitespace }
    return text == "application/json" || text == "application/json;charset=utf-8"
  }

  var routes: Routes {
    var routes = Routes()
    func get(
      _ path: RoutePattern, _ id: String, _ body: @escaping @Sendable (Call) async throws -> HTTPResponse
    ) {
      routes.get(path, OperationDescriptions.operation(id)) { exchange, context in
        try await request(exchange, context).read { call throws(HTTPError) in
          do { return try await body(call) } catch { throw .response(to: error) }
        }
      }
    }
    /// A route with the details of an entity, whose responses are kept.
    func getDetails(
      _ kind: DetailCache.Kind, _ id: String, _ body: @escaping @Sendable (Call) async throws -> HTTPResponse
    ) {
      let (path, parameter) = (RoutePattern("/\(kind)s/{\(kind)_id}"), "\(kind)_id")
      routes.get(path, OperationDescriptions.operation(id)) { exchange, context in
        let request = try request(exchange, context)
        return try await request.details(kind, try request.id(parameter)) { call throws(HTTPError) in
          do { return try await body(call) } catch { throw .response(to: error) }
        }
      }
    }
    routes.get("/subjects", OperationDescriptions.operation("getSubjects")) { exchange, context in
      try await request(exchange, context).getSubjects()
    }
    getDetails(.subject, "getSubjectById") { try await $0.getSubject() }
    get("/subjects/{subject_id}/image", "getSubjectImageById") { try await $0.getSubjectImage() }
    get("/subjects/{subject_id}/persons", "getRelatedPersonsBySubjectId") {
      try await $0.getSubjectPersons()
    }
    get("/subjects/{subject_id}/characters", "getRelatedCharactersBySubjectId") {
      try await $0.getSubjectCharacters()
    }
    get("/subjects/{subject_id}/subjects", "getRelatedSubjectsBySubjectId") {
      try await $0.getSubjectRelations()
    }
    get("/episodes", "getEpisodes") { try await $0.getEpisodes() }
    get("/episodes/{episode_id}", "getEpisodeById") { try await $0.getEpisode() }

    for kind in MonoKind.allCases {
      let (path, name) = ("/\(kind)s", kind == .character ? "Character" : "Person")
      getDetails(kind == .character ? .character : .person, "get\(name)ById") { try await $0.getMono(kind) }
      get(RoutePattern("\(path)/{\(kind)_id}/image"), "get\(name)ImageById") {
        try await $0.getMonoImage(kind)
      }
      get(RoutePattern("\(path)/{\(kind)_id}/subjects"), "getRelatedSubjectsBy\(name)Id") {
        kind == .character ? try await $0.getCharacterSubjects() : try await $0.getPersonSubjects()
      }
      let other = kind == .character ? "person" : "character"
      get(
        RoutePattern("\(path)/{\(kind)_id}/\(other)s"),
        "getRelated\(kind == .character ? "Persons" : "Characters")By\(name)Id"
      ) { try await $0.getCasts(of: kind) }
      get(RoutePattern("/users/{username}/collections/-/\(kind)s"), "getUser\(name)Collections") {
        try await $0.getMonoCollections(kind)
      }
      get(
        RoutePattern("/users/{username}/collections/-/\(kind)s/{\(kind)_id}"), "getUser\(name)Collection"
      ) { try await $0.getMonoCollection(kind) }
    }

    get("/me", "getMyself") { try await $0.getMe() }
    get("/users/{username}", "getUserByName") { try await $0.getUser() }
    get("/users/{username}/avatar", "getUserAvatarByName") { try await $0.getAvatar() }
    get("/users/{username}/collections", "getUserCollectionsByUsername") {
      try await $0.getSubjectCollections()
    }
    get("/users/{username}/collections/{subject_id}", "getUserCollection") {
      try await $0.getSubjectCollection()
    }
    get("/users/-/collections/{subject_id}/episodes", "getUserSubjectEpisodeCollection") {
      try await $0.getEpisodeCollections()
    }
    get("/users/-/collections/-/episodes/{episode_id}", "getUserEpisodeCollection") {
      try await $0.getEpisodeCollection()
    }

    get("/indices/{index_id}", "getIndexById") { try await $0.getIndex() }
    get("/indices/{index_id}/subjects", "getIndexSubjectsByIndexId") {
      try await $0.getIndexSubjects()
    }

    for kind in RevisionKind.allCases {
      let name = kind.rawValue.prefix(1).uppercased() + kind.rawValue.dropFirst()
      get(RoutePattern("/revisions/\(kind)s"), "get\(name)Revisions") {
        try await $0.getRevisions(kind)
      }
      get(RoutePattern("/revisions/\(kind)s/{revision_id}"), "get\(name)RevisionByRevisionId") {
        try await $0.getRevision(kind)
      }
    }
    get("/revisions/subjects", "getSubjectRevisions") {
      try await $0.getSubjectRevisions()
    }
    get("/revisions/subjects/{revision_id}", "getSubjectRevisionByRevisionId") {
      try await $0.getSubjectRevision()
    }

    /// A route that changes something and takes a body.
    func write(
      _ method: HTTPMethod, _ path: RoutePattern, _ id: String, scope: String, _ members: Set<String>,
      _ body: @escaping @Sendable (CatalogueRequest, RequestBody) async throws -> HTTPResponse
    ) {
      routes.on(method, path, OperationDescriptions.operation(id)) { exchange, context in
        guard Self.isJSON(exchange.request.fields["content-type"]) else {
          throw HTTPError(
            415, code: "content_type",
            "request with body must set \"content-type\" header to \"application/json\"")
        }
        let request = try request(exchange, context)
        try request.require(scope: scope)
        let bytes = try await exchange.decodedBody(limit: RequestBody.bytesMaximum)
        return try await body(request, try RequestBody(parsing: bytes, members: members))
      }
    }
    /// A route that changes something and takes no body.
    func write(
      _ method: HTTPMethod, _ path: RoutePattern, _ id: String,
      _ body: @escaping @Sendable (CatalogueRequest) async throws -> HTTPResponse
    ) {
      routes.on(method, path, OperationDescriptions.operation(id)) { exchange, context in
        try await body(try request(exchange, context))
      }
    }
    let (collection, indices) = ("write:collection", "write:indices")
    write(
      .post, "/users/-/collections/{subject_id}", "postUserCollection", scope: collection,
      CollectionChange.members
    ) { try await $0.changeCollection($1, creates: true) }
    write(
      .patch, "/users/-/collections/{subject_id}", "patchUserCollection", scope: collection,
      CollectionChange.members
    ) { try await $0.changeCollection($1, creates: false) }
    write(
      .patch, "/users/-/collections/{subject_id}/episodes", "patchUserSubjectEpisodeCollection",
      scope: collection,
      ["episode_id", "type"]
    ) { try await $0.changeEpisodes($1) }
    write(
      .put, "/users/-/collections/-/episodes/{episode_id}", "putUserEpisodeCollection", scope: collection,
      ["type"]
    ) { try await $0.changeEpisode($1) }
    for kind in MonoKind.allCases {
      let name = kind == .character ? "Character" : "Person"
      let path = RoutePattern("/\(kind)s/{\(kind)_id}/collect")
      write(.post, path, "collect\(name)By\(name)IdAndUserId") {
        try await $0.collectMono(kind, isCollected: true)
      }
      write(.delete, path, "uncollect\(name)By\(name)IdAndUserId") {
        try await $0.collectMono(kind, isCollected: false)
      }
    }
    write(.post, "/indices", "newIndex", scope: indices, ["title", "description"]) {
      try await $0.createIndex($1)
    }
    write(.put, "/indices/{index_id}", "editIndexById", scope: indices, ["title", "description"]) {
      try await $0.editIndex($1)
    }
    write(
      .post, "/indices/{index_id}/subjects", "addSubjectToIndexByIndexId", scope: indices,
      ["subject_id", "sort", "comment"]
    ) { request, body in
      guard let id = try body.number("subject_id") else { throw HTTPError.malformedJSON("subject_id") }
      return try await request.putIndexSubject(body, subject: id)
    }
    write(
      .put, "/indices/{index_id}/subjects/{subject_id}", "editIndexSubjectsByIndexIdAndSubjectID",
      scope: indices,
      ["sort", "comment"]
    ) { try await $0.putIndexSubject($1, subject: try $0.id("subject_id")) }
    write(
      .delete, "/indices/{index_id}/subjects/{subject_id}", "delelteSubjectFromIndexByIndexIdAndSubjectID"
    ) { request in
      try request.require(scope: indices)
      return try await request.removeIndexSubject()
    }
    for (method, isCollected) in [(HTTPMethod.post, true), (.delete, false)] {
      write(
        method, "/indices/{index_id}/collect", "\(isCollected ? "" : "un")collectIndexByIndexIdAndUserId"
      ) { request in
        try request.require(scope: collection)
        return try await request.collectIndex(isCollected: isCollected)
      }
    }

    func search(
      _ path: RoutePattern, _ id: String,
      _ body:
        @escaping @Sendable (CatalogueRequest, RequestBody, Page, any SearchEngine) async throws ->
        HTTPResponse
    ) {
      routes.post(path, OperationDescriptions.operation(id)) { exchange, context in
        let request = try request(exchange, context)
        let page = try request.searchPage()
        let bytes = try await exchange.decodedBody(limit: RequestBody.bytesMaximum)
        return try await body(request, try RequestBody(parsing: bytes), page, engine)
      }
    }
    search("/search/subjects", "searchSubjects") { try await $0.searchSubjects($1, $2, $3) }
    search("/search/characters", "searchCharacters") { try await $0.searchMonos(.character, $1, $2, $3) }
    search("/search/persons", "searchPersons") { try await $0.searchMonos(.person, $1, $2, $3) }
    return routes
  }
}
