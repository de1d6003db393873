public import Core
public import Disk
public import EventLog
public import HTTP
public import HTTPServer
import JSON
public import Observability
import Projections
public import Publishing
import Runtime

/// The HTTP port of the tables: docs/reference/protocols/tables-http.md.
public final class TablesHandler: HTTPHandler {
  /// Returns the rights and the verified claims of a token, or the rights of a client without one; nil if the token is unknown.
  public typealias Authenticator =
    @Sendable (_ token: String?) async throws -> (rights: LogAccess.Rights, claims: ByteBuffer?)?
  public typealias Appender = @Sendable (AppendRequest) async -> AppendRequest.Outcome

  private static let bodyBytesMaximum = 64 << 10
  /// A revocation aborts a longer response at its next part.
  private static let partBytes = 1 << 20

  private let service: QueryService
  private let changes: StreamSource
  private let events: EventRoutes
  private let pages: FilePath?
  private let origins: [String]
  private let authenticate: Authenticator
  private let routes: [TablesPath.Route: HTTPRoute]
  private let streams: Gauge
  private let requestsOfUsers = UserPlaces(16, of: "requests")
  private let logger: Logger
  /// Clients repeat requests that fail, and must not fill the node's log with them.
  private let warnings = LockedValue(TokenBucket(RateLimit(burst: 10, perSecond: 1)))

  /// - Parameters:
  ///   - origins: the sites whose pages may read the responses, or `*`.
  ///   - pages: the folder with the projections' HTML pages.
  ///   - confirm: brings the log and the principals up to date with the cluster, and throws if there is no leader.
  public init(
    _ service: QueryService, log: EventLog, origins: [String], pages: FilePath?, server: String,
    metrics: MetricRegistry,
    logger: Logger,
    append: @escaping Appender, authenticate: @escaping Authenticator,
    confirm: @escaping @Sendable () async throws -> Void
  ) {
    self.service = service
    self.origins = origins
    self.authenticate = authenticate
    self.logger = logger
    changes = StreamSource(log, service, metrics: metrics, confirm: confirm)
    events = EventRoutes(service: service, log: log, submit: append)
    self.pages = pages
    routes = Dictionary(
      uniqueKeysWithValues: TablesPath.Route.allCases.map {
        ($0, HTTPRoute($0.rawValue, server: server, registry: metrics))
      })
    streams = metrics.gauge(
      "varve_projection_streams", help: "Open streams of changes on the HTTP port of the tables.")
  }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    exchange.fields.append("Cache-Control", "private, no-cache")
    exchange.fields.append("Vary", "Accept, Authorization, Origin")
    if !origins.isEmpty { allowOrigin(&exchange) }
    do { try await RequestBarrier.scope { try await dispatch(&exchange) } } catch {
      try await report(error, &exchange)
    }
  }

  private func dispatch(_ exchange: inout Exchange) async throws {
    let parsed = Result { try exchange.request.queryParameters() }
    // The query has tokens and the values of rows, which do not belong in the access log.
    exchange.discardQuery()
    let path = try exchange.request.withPath(TablesPath.init)
    let query = try parsed.get()
    let method = exchange.request.method
    exchange.route = routes[path.route]
    if method == .options { return try await exchange.respond(HTTPResponse(204)) }
    let isPost = path.route == .sql || path.route == .append
    guard isPost ? method == .post : method == .get || method == .head else {
      throw HTTPError.methodNotAllowed(isPost ? [.post] : [.get, .head])
    }
    // A browser's EventSource cannot set header fields.
    let client = try await client(
      exchange.request.fields["authorization"], or: path.route == .changes ? query["_token"] : nil)
    exchange.identify(user: client.name)

    if client.name == nil, exchange.clientAddress?.isLoopback == true { try exchange.requireKnownHost() }
    var place = try requestsOfUsers.take(for: client)
    defer { withExtendedLifetime(place) {} }

    let source: RowsRequest.Source
    switch path.route {
    case .projections, .projection, .openAPI: return try await describe(path, to: client, &exchange)
    case .changes:
      // Streams have places of their own.
      place = nil
      // A stream must end when its client is revoked, or its node is cut off.
      return try await RequestBarrier.scope(passesOnce: false) {
        try await follow(path.projection, query, client, &exchange)
      }
    case .append: return try await events.append(to: path.projection, query, client, &exchange)
    case .history:
      return try await events.history(of: path.member, in: path.projection, query, client, &exchange)
    case .library: return try await exchange.respond(ClientLibrary.response)
    case .page: return try await sendPage(of: path.projection, to: client, &exchange)
    case .table: source = .table(path.member)
    case .row: source = .row(table: path.member, key: path.key)
    case .query: source = .query(path.member)
    case .sql: source = try Self.statement(in: await exchange.jsonBody(limit: Self.bodyBytesMaximum))
    }
    let format = RowFormat(accepting: exchange.request.fields["accept"])
    try await send(
      RowsRequest(source, query.parameters, format: format), of: path.projection, to: client, &exchange)
  }

  private func client(_ authorization: String?, or token: String?) async throws -> TablesClient {
    if let authorization, authorization.prefix(7).lowercased() != "bearer " {
      throw TablesError(401, "unauthenticated", "the field Authorization must be `Bearer TOKEN`")
    }
    guard
      let (rights, claims) = try await authenticate(authorization.map { String($0.dropFirst(7)) } ?? token)
    else {
      throw TablesError(
        401, "unauthenticated", "the token is not known, or has expired",
        hint: "if the token is from an identity provider, the node's log has the cause")
    }
    return TablesClient(rights, name: rights.name, claims: claims)
  }

  private func allowOrigin(_ exchange: inout Exchange) {
    guard let origin = exchange.request.fields["origin"],
      let allowed = origins.first(where: { $0 == origin || $0 == "*" })
    else { return }
    exchange.fields.append("Access-Control-Allow-Origin", allowed)
    exchange.fields.append("Access-Control-Expose-Headers", "ETag, Retry-After, Varve-Position, Varve-State")
    guard exchange.request.method == .options else { return }
    exchange.fields.append(
      "Access-Control-Allow-Headers",
      "Authorization, Content-Type, Idempotency-Key, If-None-Match, Last-Event-ID")
    exchange.fields.append("Access-Control-Max-Age", "3600")
  }

  private func report(_ error: any Error, _ exchange: inout Exchange) async throws(HTTPError) {
    let failure = TablesError(error)
    if var error = error as? HTTPError {
      error.representation = .init(
        contentType: "application/json", body: ByteBuffer(failure.json.text() + "\n"))
      error.fields.append(exchange.fields)
      throw error
    }
    if !exchange.isDraining { log(failure, path: exchange.request.path, on: exchange.loop) }
    if exchange.status != nil {
      throw .internalFailure(error)
    } else if failure.isTemporary && exchange.request.fields["accept"] == StreamSession.mediaType {
      // An EventSource connects again when a stream ends, but never after a status other than 200.
      try await exchange.respond(
        HTTPResponse(
          contentType: StreamSession.mediaType, body: ByteBuffer(StreamSession.preamble + failure.event)))
    } else {
      try await exchange.respond(failure.response)
    }
  }

  private func log(_ failure: TablesError, path: String, on loop: EventLoop) {
    guard let cause = failure.cause, warnings.withLock({ $0.take(at: loop.now) }) else { return }
    logger.warning("reading tables failed", ["path": .string(path), "cause": .error(cause)])
  }

  // MARK: Routes

  private func describe(_ path: TablesPath, to client: TablesClient, _ exchange: inout Exchange) async throws
  {
    let body: ByteBuffer
    if path.route == .projections {
      var list: [JSONValue] = []
      for tables in service.projections(for: client) {
        // One projection that has stopped must not hide the others.
        let reached = try? await tables.version(atLeast: [], timeout: .seconds(1))
        let positions = reached.map { service.positions(of: $0.version) }
        let condition = tables.condition(following: nil).forResponse(isCurrent: reached?.isCurrent == true)
        list.append([
          "name": .string(tables.name.text), "position": positions.map { JSONValue($0) } ?? .null,
          "state": .string(condition.rawValue),
        ])
      }
      body = ByteBuffer((["projections": .array(list)] as JSONValue).text() + "\n")
    } else {
      let projection = try service.visible(path.projection, to: client)
      body = try await service.compute {
        path.route == .openAPI ? projection.openAPIDocument : ByteBuffer(projection.description.text() + "\n")
      }
    }
    let memory = MemoryBudget.Reservation(service.memory, user: client.account)
    guard memory.tryResize(to: body.count) else { throw TablesError.outOfMemory }
    defer { memory.resize(to: 0) }
    try await exchange.respond(HTTPResponse(contentType: "application/json", body: body))
  }

  /// A browser sends no token for a page, so the page is public.
  private func sendPage(of projection: String, to client: TablesClient, _ exchange: inout Exchange)
    async throws
  {
    let name = "\(try service.projection(projection, for: client).name).html"
    let page = try await service.compute { [pages] () -> ByteBuffer? in
      guard let path = pages.map({ $0 / name }), try LocalFileSystem().exists(path) else { return nil }
      return try LocalFileSystem().contents(of: path, bytesMaximum: Self.partBytes)
    }
    guard let page else {
      throw TablesError(404, "not_found", "there is no file \(name) in projections.folder")
    }
    try await exchange.respond(HTTPResponse(contentType: "text/html; charset=utf-8", body: page))
  }

  private static func statement(in body: JSONValue) throws(TablesError) -> RowsRequest.Source {
    guard let sql = body["sql"]?.string, let parameters = (body["parameters"] ?? [:]).object,
      body.object?.members.allSatisfy({
        $0.key.hasSameBytes(as: "sql") || $0.key.hasSameBytes(as: "parameters")
      }) == true
    else { throw .invalid(#"the body must be {"sql": "select …", "parameters": {…}}"#) }
    if CombiningMarks.exceedLimit(in: sql)
      || parameters.members.contains(where: { CombiningMarks.exceedLimit(in: $0.key) })
    {
      throw .invalid("only the value of a parameter may have \(CombiningMarks.excess)")
    }
    return .sql(sql, parameters: parameters)
  }

  private func send(
    _ request: RowsRequest, of projection: String, to client: TablesClient, _ exchange: inout Exchange
  ) async throws {
    let result = try await service.rows(request, of: projection, for: client) { version, condition in
      guard exchange.request.fields.contains("if-none-match") else { return false }
      let position = service.positions(of: version).joined(separator: ",")
      let tag = Self.entityTag(version, position, condition, request, client)
      guard HTTPConditions(exchange.request, HTTPValidators(entityTag: tag), now: 0) == .notModified else {
        return false
      }
      exchange.fields.append("Varve-Position", position)
      exchange.fields.append("Varve-State", condition.rawValue)
      exchange.fields.append("ETag", tag.description)
      return true
    }
    guard let rows = result else { return try await exchange.respond(HTTPResponse(304)) }
    // The reservations and the file last until the client has the response.
    defer { withExtendedLifetime(rows) {} }
    try requireUnrevoked(client)
    let position = rows.positions.joined(separator: ",")
    exchange.fields.append("Varve-Position", position)
    exchange.fields.append("Varve-State", rows.condition.rawValue)
    if request.isLookup && rows.count == 0 {
      throw TablesError(
        404, "unknown_row", "there is no row with this key",
        hint: rows.condition == .running
          ? nil : "the projection is \(rows.condition.rawValue), and may lack the row's event")
    }
    exchange.fields.append(
      "ETag", Self.entityTag(rows.version, position, rows.condition, request, client).description)
    exchange.fields.append(
      "Content-Type", request.format == .csv ? "text/csv; charset=utf-8" : request.format.mediaType)
    if rows.file == nil && rows.bytes.count <= Self.partBytes {
      return try await exchange.respond(200, body: rows.bytes)
    }
    try await exchange.start(
      HTTPResponseHead(), length: .exactly((rows.file?.byteCount ?? 0) + rows.bytes.count))
    if let file = rows.file?.range {
      for start in stride(from: 0, to: file.count, by: Self.partBytes) {
        try requireUnrevoked(client)
        let count = min(Self.partBytes, file.count - start)
        try await exchange.send(FileRange(descriptor: file.descriptor, offset: Int64(start), count: count))
      }
    }
    for start in stride(from: 0, to: rows.bytes.count, by: Self.partBytes) {
      try requireUnrevoked(client)
      try await exchange.write(
        rows.bytes.slice(from: start, count: min(Self.partBytes, rows.bytes.count - start)))
    }
    try await exchange.finish()
  }

  private func requireUnrevoked(_ client: TablesClient) throws(TablesError) {
    if client.rights?.isRevoked == true {
      throw TablesError(401, "unauthenticated", "the token has been revoked")
    }
  }

  /// The sum of the offsets grows with every event, so two states of the same tables never rely on the checksum to differ.
  private static func entityTag(
    _ version: TablesVersion, _ position: String, _ condition: TablesCondition, _ request: RowsRequest,
    _ client: TablesClient
  ) -> EntityTag {
    var covered = ByteBuffer(capacity: 128)
    for part in [version.build, position, condition.rawValue, request.format.rawValue, client.name ?? ""] {
      covered.append(part)
      covered.append(" ")
    }
    // The rows may depend on the claims.
    if let claims = client.claims { covered.append(claims) }
    let sum = version.positions.reduce(0) { $0 &+ $1.next.value }
    return EntityTag(CRC32C.checksum(of: covered.readable).description + "-" + sum.description)
  }

  private func follow(
    _ projection: String, _ query: HTTPQuery, _ client: TablesClient, _ exchange: inout Exchange
  ) async throws {
    try await changes.confirm()
    let parameters = query.parameters.filter { $0.name != "_token" }
    let stream: any ClientStream
    // The other name may be that of a column or of a parameter.
    if parameters.first(where: { $0.name == "table" || $0.name == "query" })?.name == "query" {
      stream = try await QueryStream(projection, parameters, for: client, changes, on: exchange.loop)
    } else {
      stream = try ChangeStream(
        followed(projection, query, client), parameters,
        lastEventID: exchange.request.fields["last-event-id"], changes,
        on: exchange.loop)
    }
    let head = HTTPResponseHead(fields: ["Content-Type": StreamSession.mediaType, "X-Accel-Buffering": "no"])
    let path = exchange.request.path
    let loop = exchange.loop
    try await exchange.stream(head) { response throws(HTTPError) in
      self.streams.increment()
      defer { self.streams.decrement() }
      do { try await stream.run(response) } catch {
        if let error = error as? HTTPError { throw error }
        if response.isDraining { return }
        let failure = TablesError(error)
        self.log(failure, path: path, on: loop)
        try await response.write(ByteBuffer(failure.event))
      }
    }
  }

  private func followed(_ name: String, _ query: HTTPQuery, _ client: TablesClient) throws
    -> VisibleProjection
  {
    do { return VisibleProjection(try service.projection(name, for: client), to: client) } catch {
      // A node that has just started, or has become the leader, may still be opening the projection.
      let topic = "\(TopicName.changesPrefix)\(name).\(query["table"] ?? "")"
      guard changes.log.changeSources(of: topic) != nil,
        client.rights?.allows(.read, on: .topic(topic)) != false
      else { throw error }
      throw TablesError(503, "unavailable", "the projection \(name) is not running on this node")
    }
  }
}

/// The path of a request. `Router` cannot parse it, because a key has to be split before it is decoded, and may be empty or `..`.
public struct TablesPath: Sendable {
  enum Route: String, CaseIterable {
    case projections = "GET /projections"
    case library = "GET /projections/varve.js"
    case projection = "GET /projections/{projection}"
    case openAPI = "GET /projections/{projection}/openapi.json"
    case table = "GET /projections/{projection}/tables/{table}"
    case row = "GET /projections/{projection}/tables/{table}/{key}"
    case query = "GET /projections/{projection}/queries/{query}"
    case sql = "POST /projections/{projection}/sql"
    case changes = "GET /projections/{projection}/changes"
    case append = "POST /projections/{projection}/events"
    case history = "GET /projections/{projection}/events/{key}"
    case page = "GET /projections/{projection}/index.html"
  }

  let route: Route
  let projection: String
  /// The table, the query, or the key of events.
  let member: String
  public let key: [String]

  /// True for the page of a projection. Other sites may link to it, and an identity provider sends its users back to it.
  public static func isPage(_ path: String) -> Bool {
    Array(path.utf8).withUnsafeBytes { (try? TablesPath($0))?.route == .page }
  }

  public init(_ path: UnsafeRawBufferPointer) throws(TablesError) {
    func decode(_ part: Slice<UnsafeRawBufferPointer>) throws(TablesError) -> String {
      guard let text = PercentEncoding.decode(UnsafeRawBufferPointer(rebasing: part)) else {
        throw .invalid("the path has an invalid escape")
      }
      return text
    }
    var rest = path[...]
    var count = 0
    func segment() throws(TablesError) -> String {
      if rest.isEmpty { return "" }
      let part = rest.dropFirst().prefix { $0 != UInt8(ascii: "/") }
      rest = rest[part.endIndex...]
      count = count + 1
      return try decode(part)
    }
    let root = try segment()
    let projection = try segment()
    let kind = try segment()
    let member = try segment()
    self.projection = projection
    self.member = member
    key =
      rest.isEmpty
      ? []
      : try rest.dropFirst().split(separator: UInt8(ascii: ","), omittingEmptySubsequences: false).map(decode)
    switch (root, kind, count) {
    case ("projections", "tables", 4): route = rest.isEmpty ? .table : .row
    case ("projections", "queries", 4) where rest.isEmpty: route = .query
    case ("projections", "changes", 3): route = .changes
    case ("projections", "events", 3): route = .append
    case ("projections", "events", 4) where rest.isEmpty: route = .history
    case ("projections", "index.html", 3): route = .page
    case ("projections", "sql", 3): route = .sql
    case ("projections", "openapi.json", 3): route = .openAPI
    case ("projections", "", 2) where projection == "varve.js": route = .library
    case ("projections", "", ...3), ("", "", 1): route = projection.isEmpty ? .projections : .projection
    default:
      throw TablesError(
        404, "not_found", "there is no such path",
        hint:
          "/projections/NAME is followed by /tables/TABLE, /queries/QUERY, /sql, /changes, /events or /openapi.json"
      )
    }
  }
}
