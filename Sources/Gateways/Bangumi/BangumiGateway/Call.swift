import Capture
import Core
import HTTP
import HTTPServer
import JSON
import Runtime

/// A request with its user.
struct CatalogueRequest: CallContext, Sendable {
  let store: CatalogueStore
  let viewer: Viewer
  let query: HTTPQuery
  let context: RouteContext
  let loop: EventLoop
  /// Seconds since 1970.
  let now: Int64
  let rules: BangumiAPI.Rules
  /// Nil: actions have no entries in the timeline.
  let timeline: (any MessageSender)?
  /// The client's address, as far as the database's columns take it.
  let address: String

  var request: CatalogueRequest { self }

  /// Responds from the tables.
  func read<Output: Sendable>(
    _ body: @escaping @Sendable (Call) async throws(HTTPError) -> Output
  ) async throws(HTTPError) -> Output {
    try await store.read(by: viewer.id, on: loop) { tables throws(HTTPError) in
      try await body(Call(request: self, tables: tables))
    }
  }

  /// Responds with the details of an entity, from memory if nothing has changed them.
  func details(
    _ kind: DetailCache.Kind, _ id: Int64,
    _ body: @escaping @Sendable (Call) async throws(HTTPError) -> HTTPResponse
  ) async throws(HTTPError) -> HTTPResponse {
    guard case .log(let log) = store, !log.recentWriters.contains(viewer.id) else {
      return try await read(body)
    }
    let key = DetailCache.Key(kind: kind, id: id, allowsNSFW: allowsNSFW)
    return try await log.details.response(for: key) { () throws(HTTPError) in try await read(body) }
  }

  /// Changes the tables.
  func transact<Output: Sendable>(
    _ body: @escaping @Sendable (Call, inout RowWrites) async throws(HTTPError) -> Output
  ) async throws(HTTPError) -> (output: Output, ids: [Int64]) {
    try await store.transact(by: viewer.id, on: loop, timeline: timeline) {
      tables, writes throws(HTTPError) in
      try await body(Call(request: self, tables: tables), &writes)
    }
  }
}

/// A request, with the tables that answer it.
struct Call: CallContext {
  let request: CatalogueRequest
  let tables: CatalogueTables
}

protocol CallContext {
  var request: CatalogueRequest { get }
}

extension CallContext {
  var viewer: Viewer { request.viewer }
  var query: HTTPQuery { request.query }
  var now: Int64 { request.now }
  var allowsNSFW: Bool { viewer.allowsNSFW(at: now) }

  /// The value of a parameter in the path.
  subscript(name: String) -> String { request.context[name] }

  func id(_ name: String) throws(HTTPError) -> Int64 { try Parameter.id(self[name]) }

  func requireUser() throws(HTTPError) {
    if viewer.id == 0 { throw HTTPError(401, code: "login", "this API need authorization") }
  }

  func require(scope: String) throws(HTTPError) {
    try requireUser()
    if let scopes = viewer.scopes, !scopes.contains(scope) {
      throw HTTPError(403, code: "scope", "insufficient token scope")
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
    _ page: Page, total: Int64, _ elements: () async throws(HTTPError) -> [Element],
    _ write: (Element, inout JSONWriter) -> Void
  ) async throws(HTTPError) -> HTTPResponse {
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
    _ kind: ImageURLs.Kind, maximumAge: Int? = nil, path: () async throws(HTTPError) -> String
  ) async throws(HTTPError) -> HTTPResponse {
    let word = kind == .avatar ? "avatar" : "image"
    guard let size = query["type"], !size.isEmpty else { throw .badRequest("bad \(word) type: ") }
    let path = try await path()
    guard let url = ImageURLs(kind, path)[size] else { throw .badRequest("bad \(word) type: \(size)") }
    return redirect(to: url.isEmpty ? ImageURLs.missing : url, maximumAge: maximumAge)
  }
}

/// Entities by their ids.
extension Call {
  /// A subject that the user may see; nil if there is none.
  func subject(_ id: Int64) async throws(HTTPError) -> Subject? {
    try await subjects([id], includesNSFW: allowsNSFW)[id]
  }

  /// A subject that the user may see, with `Subject.shortColumns`; nil if there is none. Nobody else changes it until the end of the
  /// transaction.
  func lockedSubject(_ id: Int64) async throws(HTTPError) -> Subject? {
    let rows = try await tables.rows(
      "SELECT \(Subject.shortColumns) FROM chii_subjects WHERE subject_id = \(id)\(.lock)")
    return rows.map { Subject(row: $0) }.first { allowsNSFW || !$0.isNSFW }
  }

  /// The existing ones of some subjects, by their ids.
  func subjects(_ ids: some Collection<Int64>, includesNSFW: Bool = true) async throws(HTTPError) -> [Int64:
    Subject]
  {
    if ids.isEmpty { return [:] }
    let filter: TableQuery = includesNSFW ? "" : " AND subject_nsfw = 0"
    let rows = try await tables.rows(
      "SELECT \(Subject.columns) FROM \(Subject.tables) WHERE subject_id IN (\(Set(ids)))\(filter)")
    return Dictionary(rows.map { ($0.number("subject_id"), Subject(row: $0)) }) { first, _ in first }
  }

  /// The existing ones of some characters or persons, by their ids.
  func monos(_ kind: MonoKind, _ ids: some Collection<Int64>) async throws(HTTPError) -> [Int64: Mono] {
    if ids.isEmpty { return [:] }
    let rows = try await tables.rows(
      "SELECT * FROM \(kind.table) WHERE \(kind.idColumn) IN (\(Set(ids)))")
    return Dictionary(rows.map { ($0.number("\(kind.prefix)_id"), Mono(kind: kind, row: $0)) }) { first, _ in
      first
    }
  }

  /// Characters or persons by their ids.
  func monos(_ kind: MonoKind, _ ids: [Int64]) async throws(HTTPError) -> [Int64: Mono] {
    if ids.isEmpty { return [:] }
    let rows = try await tables.rows(
      """
      SELECT m.*, gender, bloodtype, birth_year, birth_mon, birth_day FROM \(kind.table) m \
      LEFT JOIN chii_person_fields f ON f.prsn_cat = \(kind.category) AND f.prsn_id = m.\(kind.idColumn) \
      WHERE m.\(kind.idColumn) IN (\(Set(ids)))
      """)
    let monos = rows.map { Mono(kind: kind, row: $0) }
    return Dictionary(monos.map { ($0.id, $0) }) { first, _ in first }
  }

  /// Users by their ids.
  func users(_ ids: some Collection<Int64>) async throws(HTTPError) -> [Int64: Row] {
    if ids.isEmpty { return [:] }
    let rows = try await tables.rows(
      "SELECT uid, username, nickname FROM chii_members WHERE uid IN (\(Set(ids)))")
    return Dictionary(rows.map { ($0.number("uid"), $0) }) { first, _ in first }
  }
}
