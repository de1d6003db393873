public import Core
import Database
import EventFields
public import EventLog
import HTTP
import Projections
import Publishing

/// The client of a request for tables.
public final class TablesClient: Sendable {
  /// Nil for the owner of the data directory, who may read everything.
  let rights: LogAccess.Rights?
  /// Nil for a client without a token.
  let name: String?
  /// The name under which it has a share of each limit. It is ASCII, because Swift takes some different subjects for equal strings.
  let account: String?
  /// The verified claims of a provider's token.
  let claims: ByteBuffer?

  public init(_ rights: LogAccess.Rights?, name: String?, claims: ByteBuffer? = nil) {
    self.claims = claims
    self.rights = rights
    self.name = name
    self.account = rights?.account.map { PercentEncoding.encode($0) }
  }

  /// The client as the rules and queries of a projection know it; nil without a token.
  func identity(in projection: String) -> CallerIdentity? {
    (rights?.name(in: projection) ?? name).map { CallerIdentity($0, claims: claims) }
  }

  func denial(of right: ProjectionRight, on subject: String) -> TablesError {
    let hint =
      name == nil
      ? "send a token, or list `\(subject): \(right.rawValue)` in access.anonymous_projections"
      : "`--projection \(subject)=\(right.rawValue)` grants the right to one principal in `varve access add` or `varve access change`"
    return denial(lacking: "\(right.rawValue) on \(subject)", hint: hint)
  }

  /// A moment is computed from the events that the client chooses, so it can have rows that the tables never had: a post without the
  /// ban that preceded it in another partition, for example. Only a client that may read the events learns nothing from that.
  func requireEvents(of topics: [TopicName]) throws(TablesError) {
    guard let topic = topics.first(where: { rights?.allows(.read, on: .topic($0.text)) == false }) else {
      return
    }
    throw denial(
      lacking: "read on the topic \(topic)",
      hint: "past moments and histories need the right to read all topics of the projection")
  }

  private func denial(lacking right: String, hint: String) -> TablesError {
    TablesError(
      name == nil ? 401 : 403, name == nil ? "unauthenticated" : "forbidden",
      "\(name ?? "a client without a token") lacks the right \(right)", hint: hint)
  }
}

/// The part of a projection's schema that one client may use.
struct VisibleProjection: Sendable {
  let name: String
  let schema: PublishedSchema
  let client: TablesClient
  private let topics: [TopicName]

  /// - Parameter schema: by default that of the tables in use.
  init(_ tables: any PublishedTables, schema: PublishedSchema? = nil, to client: TablesClient) {
    name = tables.name.text
    self.schema = schema ?? tables.schema
    topics = tables.topics
    self.client = client
  }

  func allows(_ right: ProjectionRight, _ member: String? = nil) -> Bool {
    client.rights?.allows(right, onProjection: name, member: member, from: topics) ?? true
  }

  func require(_ right: ProjectionRight, _ member: String? = nil) throws(TablesError) {
    if !allows(right, member) { throw client.denial(of: right, on: member.map { "\(name).\($0)" } ?? name) }
  }

  func relations(with right: ProjectionRight) -> [Relation] {
    schema.relations.filter { allows(right, $0.name) }
  }

  var relationsForSQL: [Relation] { relations(with: .sql).map(guarded) }

  /// A view may be all that the client is allowed to see of a table.
  private func guarded(_ relation: Relation) -> Relation {
    var relation = relation
    if relation.query != nil,
      schema.relations.contains(where: { $0.query == nil && !allows(.tables, $0.name) })
    {
      relation.hidesRows = true
    }
    return relation
  }

  var queries: [PublishedSchema.Query] { schema.queries.filter { allows(.queries, $0.name) } }

  var isHidden: Bool { !allows(.queries) && queries.isEmpty && relations(with: .tables).isEmpty }

  func relation(_ table: String) throws(TablesError) -> Relation {
    try require(.tables, table)
    guard let relation = schema.relations.first(where: { $0.name == table }) else {
      throw .unknown("table", table, among: relations(with: .tables).map(\.name))
    }
    return guarded(relation)
  }

  func query(_ name: String) throws(TablesError) -> PublishedSchema.Query {
    try require(.queries, name)
    guard let query = schema.queries.first(where: { $0.name == name }) else {
      throw .unknown("query", name, among: queries.map(\.name))
    }
    return query
  }

  /// The values that a query takes from the client's token, by their fields.
  func callerValues(for query: PublishedSchema.Query) throws -> [Signature.Field: SQLValue] {
    let fields = query.callerFields
    if fields.isEmpty { return [:] }
    // The manager of any topic can add a principal of any name, which inherits the rights of anonymous clients.
    let isVouched =
      client.rights?.allows(.queries, onProjection: name, member: query.name, from: topics, inheriting: false)
      ?? true
    let caller = isVouched ? client.identity(in: name) : nil
    var values: [Signature.Field: SQLValue] = [:]
    for field in fields {
      let value = try caller?.value(of: field) ?? field.defaultValue
      if value == nil && field.isRequired { throw denial(lacking: field, for: query, isVouched: isVouched) }
      values[field] = value ?? .null
    }
    return values
  }

  private func denial(lacking field: Signature.Field, for query: PublishedSchema.Query, isVouched: Bool)
    -> TablesError
  {
    if client.name == nil {
      return TablesError(
        401, "unauthenticated", "the query \(query.name) depends on its caller, so it needs a token")
    }
    guard isVouched else { return client.denial(of: .queries, on: "\(name).\(query.name)") }
    return TablesError(403, "forbidden", "the query \(query.name) needs \(field.path), which the token lacks")
  }

  /// Refuses a request before it waits or builds anything.
  func requireRight(to request: RowsRequest) throws(TablesError) {
    switch request.source {
    case .table(let table), .row(let table, _): try require(.tables, table)
    // A query may limit its caller by a table of permissions, and the past has permissions that were withdrawn.
    case .query where request.moment != nil: try require(.tables)
    case .query(let name): try require(.queries, name)
    case .sql: if relations(with: .sql).isEmpty { try require(.sql) }
    }
    if request.moment != nil || request.since != nil { try client.requireEvents(of: topics) }
  }
}
