import Bangumi
import BangumiStore
import Core
import HTTP
import HTTPServer
import JSON
import Runtime

/// A request with its user.
struct BangumiRequest: CallContext, Sendable {
  let backend: BangumiAPI.Backend
  let viewer: Viewer
  let query: HTTPQuery
  let context: RouteContext
  let loop: EventLoop
  /// Seconds since 1970.
  let now: Int64
  private let address: IPAddress?

  init(_ exchange: borrowing Exchange, _ context: RouteContext, _ backend: BangumiAPI.Backend) throws {
    self.backend = backend
    self.context = context
    viewer = context[ViewerKey.self] ?? Viewer()
    query = try exchange.request.queryParameters()
    loop = exchange.loop
    now = backend.time.wall.milliseconds / 1000
    address = exchange.clientAddress
  }

  var request: BangumiRequest { self }

  var requester: Requester {
    // The database's columns take 15 characters of an address.
    let address = String((address?.description ?? "0.0.0.0").prefix(15))
    return Requester(user: viewer.id, allowsNSFW: allowsNSFW, address: address, time: now)
  }

  /// Responds from the tables.
  func read<Output: Sendable>(
    _ body: @escaping @Sendable (Call) async throws -> Output
  ) async throws -> Output {
    try await backend.store.read(by: viewer.id, on: loop) { tables in
      try await body(Call(request: self, tables: tables))
    }
  }

  /// Responds with the details of an entity, from memory if nothing has changed them.
  func details(
    _ kind: DetailCache.Kind, _ id: Int64, _ body: @escaping @Sendable (Call) async throws -> HTTPResponse
  ) async throws -> HTTPResponse {
    guard let cache = backend.cache, !backend.store.readsFromServer(viewer.id) else {
      return try await read(body)
    }
    try await backend.store.passBarrier()
    if cache.isBehindTables { return try await read(body) }
    let key = DetailCache.Key(kind: kind, id: id, allowsNSFW: allowsNSFW)
    return try await cache.details.response(for: key) { try await read(body) }
  }

  /// Executes a command. Responses that it makes outdated have left the cache on return.
  @discardableResult
  func submit(_ command: BangumiCommand) async throws -> BangumiReply {
    let reply = try await backend.store.submit(command, on: loop)
    backend.cache?.details.remove(changedBy: reply)
    return reply
  }
}

/// A request, with the tables that answer it.
struct Call: CallContext {
  let request: BangumiRequest
  let tables: BangumiStorageTables
}

protocol CallContext {
  var request: BangumiRequest { get }
}

extension CallContext {
  var viewer: Viewer { request.viewer }
  var query: HTTPQuery { request.query }
  var now: Int64 { request.now }
  var codes: CodeTables { request.backend.codes }
  var allowsNSFW: Bool { viewer.allowsNSFW(at: now) }

  /// The value of a parameter in the path.
  subscript(name: String) -> String { request.context[name] }

  func id(_ name: String) throws -> Int64 { try Parameter.id(self[name]) }

  func requireUser() throws {
    if viewer.id == 0 { throw HTTPError(401, code: "login", "this operation needs an access token") }
  }

  func require(_ scope: RouteTable.Scope) throws {
    try requireUser()
    if let scopes = viewer.scopes, !scopes.contains(scope.rawValue) {
      throw HTTPError(403, code: "scope", "the access token lacks the scope \(scope.rawValue)")
    }
  }

  // MARK: Responses

  /// The header that lets caches keep a response.
  static func cached(for seconds: Int) -> HTTPFields { ["Cache-Control": "public, max-age=\(seconds)"] }

  /// A response in JSON, which ends with a line break.
  func json(maximumAge: Int? = nil, _ write: (inout JSONWriter) -> Void) -> HTTPResponse {
    var writer = JSONWriter()
    write(&writer)
    var body = writer.finish()
    body.append("\n")
    var response = HTTPResponse(contentType: "application/json", body: body)
    if let maximumAge { response.fields.append(Self.cached(for: maximumAge)) }
    return response
  }

  func list<Element>(
    _ elements: [Element], maximumAge: Int? = nil, _ write: (Element, inout JSONWriter) -> Void
  ) -> HTTPResponse {
    json(maximumAge: maximumAge) { writer in
      writer.beginArray()
      for element in elements { write(element, &writer) }
      writer.endArray()
    }
  }

  /// A part of a list.
  ///
  /// - Parameter elements: reads the part, unless the list is empty.
  func page<Element>(
    _ page: Page, total: Int64, _ elements: () async throws -> [Element],
    _ write: (Element, inout JSONWriter) -> Void
  ) async throws -> HTTPResponse {
    try page.check(total: total)
    return self.page(page, total: total, total == 0 ? [] : try await elements(), write)
  }

  func page<Element>(
    _ page: Page, total: Int64, _ elements: [Element], _ write: (Element, inout JSONWriter) -> Void
  ) -> HTTPResponse {
    json { writer in
      writer.beginObject()
      writer.key("data")
      writer.beginArray()
      for element in elements { write(element, &writer) }
      writer.endArray()
      writer.member("total", total)
      writer.member("limit", Int64(page.limit))
      writer.member("offset", Int64(page.offset))
      writer.endObject()
    }
  }

  func redirect(to location: String, maximumAge: Int? = nil) -> HTTPResponse {
    var response = HTTPResponse(302, fields: ["Location": location])
    if let maximumAge { response.fields.append(Self.cached(for: maximumAge)) }
    return response
  }

  /// The redirect to an image of the size in the parameter `type`.
  func image(
    _ kind: ImageURLs.Kind, maximumAge: Int? = nil, path: () async throws -> String
  ) async throws -> HTTPResponse {
    guard let size = query["type"], !size.isEmpty else {
      throw HTTPError.badRequest("the parameter type must name the size of the image")
    }
    let path = try await path()
    guard let url = ImageURLs(kind, path)[size] else {
      throw HTTPError.badRequest("\(Parameter.quoted(size)) is not a size of this image")
    }
    return redirect(to: url.isEmpty ? ImageURLs.missing : url, maximumAge: maximumAge)
  }
}

/// Entities by their ids.
extension Call {
  /// A subject that the user may see; nil if there is none.
  func subject(_ id: Int64) async throws -> Subject? {
    try await subjects([id], includesNSFW: allowsNSFW)[id]
  }

  /// The existing ones of some subjects, by their ids.
  func subjects(_ ids: some Collection<Int64>, includesNSFW: Bool = true) async throws -> [Int64:
    Subject]
  {
    if ids.isEmpty { return [:] }
    let filter: TableQuery = includesNSFW ? "" : " AND subject_nsfw = 0"
    let rows = try await tables.rows(
      "SELECT \(Subject.columns) FROM \(Subject.tables) WHERE subject_id IN (\(Set(ids)))\(filter)")
    return Dictionary(rows.map { ($0.number(.subject_id), Subject(row: $0)) }) { first, _ in first }
  }

  /// Characters or persons by their ids.
  func monos(_ kind: MonoKind, _ ids: [Int64]) async throws -> [Int64: Mono] {
    if ids.isEmpty { return [:] }
    let rows = try await tables.rows(
      """
      SELECT m.*, gender, bloodtype, birth_year, birth_mon, birth_day FROM \(kind.table) m \
      LEFT JOIN chii_person_fields f ON f.prsn_cat = \(kind.category) AND f.prsn_id = m.\(kind.columns.id) \
      WHERE m.\(kind.columns.id) IN (\(Set(ids)))
      """)
    let monos = rows.map { Mono(kind: kind, row: $0) }
    return Dictionary(monos.map { ($0.id, $0) }) { first, _ in first }
  }

  /// Users by their ids.
  func users(_ ids: some Collection<Int64>) async throws -> [Int64: Row] {
    if ids.isEmpty { return [:] }
    let rows = try await tables.rows(
      "SELECT uid, username, nickname FROM chii_members WHERE uid IN (\(Set(ids)))")
    return Dictionary(rows.map { ($0.number(.uid), $0) }) { first, _ in first }
  }
}
