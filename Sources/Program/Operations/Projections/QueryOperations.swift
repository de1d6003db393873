import AdminGateway
import CommandLine
import EventLog
import Features
import HTTP
package import JSON
import Node
import Projections
import Publishing
import TablesGateway

/// The operations on published tables.
package enum QueryOperations {
  static let all: [AnyNodeOperation] = [query, schema]

  package struct Request: Codable, Sendable {
    /// Without it, the response lists the projections.
    package var projection: String?
    /// A table or a query. Without it and without `sql`, the response lists those.
    package var name: String?
    package var sql: String?
    /// Filters, arguments and options as on the HTTP port, such as `cents.gte=100` or `_order=-updated`.
    package var parameters: [String] = []

    package init() {}
  }

  package struct Response: Codable, Sendable {
    package let rows: [JSONValue]
    /// The `_cursor` of the next page.
    package var next: String?
    package var position: [String] = []
    /// `running`, `behind` or `stopped`.
    package var state: String?
  }

  package static let query = NodeOperation(
    "query", .post, "/query", right: .read, scope: .checkedByWork,
    "Read a page of a published table, of a declared query, or of one select.", example: Request(),
    audit: .never, subject: ["projection", "name"]
  ) { request, call -> Response in
    try await call.withQueries { try await respond(to: request, from: $0, for: $1) }
  }

  package struct Schema: Codable, Sendable {
    /// A column, or a parameter of a query.
    package struct Column: Codable, Sendable {
      package let name, type: String
      package let summary: String?
      package let nullable, required: Bool?
    }

    /// A table, a view or a query.
    package struct Source: Codable, Sendable {
      package let name: String
      package let summary: String?
      package let key: [String]
      package let columns, parameters: [Column]
    }

    package let tables, queries: [Source]
  }

  package static let schema = NodeOperation(
    "query schema", .get, "/projections/{projection}/schema", right: .read, scope: .checkedByWork,
    "Describe the published tables and queries of a projection.",
    example: ProjectionAPI.Name(projection: "cluster")
  ) { request, call in
    try await call.withQueries { try $0.describe(request.projection, to: $1) }.decoded(as: Schema.self)
  }

  private static func respond(to request: Request, from service: QueryService, for client: TablesClient)
    async throws -> Response
  {
    guard let projection = request.projection else {
      return Response(
        rows: service.projections(for: client).map {
          ["projection": .string($0.name.text), "state": .string($0.condition(following: nil).rawValue)]
        })
    }
    var parameters = try request.parameters.map { text -> RowsRequest.Parameter in
      guard let equals = text.unicodeScalars.firstIndex(of: "=") else {
        throw CommandFailure(.usage, "filters and arguments have the form NAME=VALUE")
      }
      return (String(text.unicodeScalars[..<equals]), String(text.unicodeScalars[equals...].dropFirst()))
    }
    let source: RowsRequest.Source
    if let sql = request.sql {
      if request.name != nil { throw CommandFailure(.usage, "give either a name or SQL") }
      let arguments = parameters.filter { !$0.name.hasPrefix("_") }.map {
        JSONObject.Member(key: $0.name, value: (try? JSONValue(parsing: $0.value)) ?? .string($0.value))
      }
      parameters.removeAll { !$0.name.hasPrefix("_") }
      source = .sql(sql, parameters: JSONObject(arguments))
    } else if let name = request.name {
      source = try service.source(named: name, in: projection, for: client)
    } else {
      return Response(rows: members(in: try service.describe(projection, to: client)))
    }
    let page = try await service.page(RowsRequest(source, parameters), of: projection, for: client)
    return Response(
      rows: page["rows"]?.array ?? [], next: page["next"]?.string,
      position: page["position"]?.array?.compactMap(\.string) ?? [], state: page["state"]?.string)
  }

  /// A row for each table and query in the description of a projection.
  private static func members(in description: JSONValue) -> [JSONValue] {
    func names(_ list: JSONValue?) -> JSONValue {
      .string((list?.array ?? []).compactMap { ($0["name"] ?? $0).string }.joined(separator: ", "))
    }
    return [("table", "tables", "key"), ("query", "queries", "parameters")].flatMap { kind, list, inputs in
      (description[list]?.array ?? []).map { member -> JSONValue in
        [
          "name": member["name"] ?? .null, "kind": .string(kind), "by": names(member[inputs]),
          "columns": names(member["columns"]),
        ]
      }
    }
  }
}

extension NodeCall {
  fileprivate var tablesClient: TablesClient { TablesClient(caller.rights, name: caller.name) }

  /// Runs `body` with the node's queries and the caller as their client, and translates its errors.
  func withQueries<Output>(_ body: (QueryService, TablesClient) async throws -> Output) async throws -> Output
  {
    let service = try await node.requireRunning().running(QueriesFeature.self)
    do { return try await body(service, tablesClient) } catch {
      throw error as? CommandFailure ?? CommandFailure(TablesError(error), showsCause: caller.rights == nil)
    }
  }

  /// The caller's rights on projections, including those that follow from the topics that it may read.
  var effectiveProjectionGrants: ProjectionGrants {
    guard let rights = caller.rights, var grants = rights.principal?.projections else {
      return ProjectionGrants()
    }
    let topics = node.startedLog?.topics.filter { $0.settings.changeSources != nil }.map(\.name) ?? []
    for tables in node.serving?.started(QueriesFeature.self)?.projections(for: tablesClient) ?? [] {
      // A right by name also opens change topics, which may still have rows of an earlier declaration.
      let opened =
        tables.topics + topics.filter { $0.text.hasPrefix("\(TopicName.changesPrefix)\(tables.name).") }
      grants.rights[tables.name.text] = [.sql, .tables, .queries].first {
        rights.allows($0, onProjection: tables.name.text, from: opened)
      }
    }
    return grants
  }
}

extension CommandFailure {
  fileprivate init(_ error: TablesError, showsCause: Bool) {
    let (code, reason): (ExitCode, String) =
      switch error.status.code {
      case 400: (.usage, error.code)
      case 401, 403: (.permission, "forbidden")
      case 404: (.data, "not_found")
      default: (error.isTemporary ? .temporary : .data, error.code)
      }
    if showsCause, let cause = error.cause {
      self.init(code, "\(error.message): \(cause)", reason: reason)
    } else {
      self.init(code, error.message, hint: error.hint, reason: reason)
    }
  }
}
