import Core
import Database
import EventFields
import EventLog
import HTTP
import HTTPServer
import JSON
import Publishing

extension VisibleProjection {
  /// The tables and queries as JSON.
  var description: JSONValue {
    let tables = relations(with: .tables).map { relation -> JSONValue in
      let changes: JSONValue? = schema.changes[relation.name].map {
        [
          "topic": .string("\(TopicName.changesPrefix)\(name).\(relation.name)"),
          "filters": JSONValue(relation.key + $0),
        ]
      }
      return [
        "name": .string(relation.name), "summary": .string(relation.summary), "key": JSONValue(relation.key),
        "columns": .array(relation.columns.map(\.json)), "changes": changes ?? .null,
      ]
    }
    let queries = queries.map { query -> JSONValue in
      let parameters = query.signature.arguments.map { field -> JSONValue in
        [
          "name": .string(field.path.description), "type": .string(field.type.description),
          "required": .bool(field.isRequired),
        ]
      }
      return [
        "name": .string(query.name), "parameters": .array(parameters),
        "columns": .array(query.statement.columns.map(\.json)),
      ]
    }
    return ["name": .string(name), "tables": .array(tables), "queries": .array(queries)]
  }

  var openAPIDocument: ByteBuffer {
    var routes: [OpenAPIDocument.Route] = []
    func add(_ method: HTTPMethod, _ path: String, _ operation: Operation) {
      var operation = operation.secured(by: .bearer("token", "The token of a principal."))
      for status: HTTPStatus in [400, 401, 403, 404, 422, 429, 503] {
        operation = operation.responds(status, status.reason.description, .json(.failure))
      }
      routes.append((method, RoutePattern("/projections/\(name)/\(path)"), operation))
    }
    let tables = relations(with: .tables)
    for table in tables {
      // The name of a captured table may have any characters.
      let id = PercentEncoding.encode(table.name)
      let row = OpenAPISchema.row(table.columns).titled(table.name)
      add(
        .get, "tables/\(id)",
        Operation("list_\(id)", summary: "List rows of \(table.name).").filtering(table).paged(row))
      if table.key.isEmpty { continue }
      add(
        .get, "tables/\(id)/{key}",
        Operation("get_\(id)", summary: "Get one row of \(table.name).")
          .path("key", "The values of \(table.key.joined(separator: ", ")).", .array(of: .string()))
          .returning([.required("row", row)]))
    }
    for query in queries {
      let id = PercentEncoding.encode(query.name)
      let operation = query.signature.arguments.reduce(
        Operation("query_\(id)", summary: "Run the query \(query.name).")
      ) {
        $0.parameter($1.path.description, in: .query, .argument($1.type), isRequired: $1.isRequired)
      }
      add(.get, "queries/\(id)", operation.paged(.row(query.statement.columns)))
    }
    if allows(.append), schema.inputs.contains(where: { $0.format == .json }) {
      add(.post, "events", schema.appendOperation)
    }
    if schema.inputs.contains(where: {
      $0.isGuarded && client.rights?.allows(.read, on: .topic($0.topic.text)) != false
    }) {
      add(.get, "events/{key}", schema.historyOperation)
    }
    if !relations(with: .sql).isEmpty {
      let body = OpenAPISchema.object([
        .required("sql", .string()), .optional("parameters", .dictionary(of: .any)),
      ])
      add(.post, "sql", Operation("sql", summary: "Run one select.").accepts(.json(body)).paged(.object([])))
    }
    let followed = tables.map(\.name).filter { schema.changes[$0] != nil }
    if !followed.isEmpty || !queries.isEmpty {
      var operation = Operation("changes", summary: "Follow a table or a query.")
      for (name, members) in [("table", followed), ("query", queries.map(\.name))] where !members.isEmpty {
        operation = operation.parameter(name, in: .query, .oneOf(members), "The \(name) to follow.")
      }
      add(
        .get, "changes",
        operation
          .parameter(
            "filters", in: .query, .dictionary(of: .string()),
            "Values of the key and of the `by` columns, or the arguments of the query."
          )
          .parameter("_from", in: .query, .string(), "`start`, `now`, or the ID of an event.")
          .parameter("Last-Event-ID", in: .header, .string())
          .parameter("_token", in: .query, .string(), "The token, for clients that cannot set header fields.")
          .responds(
            200,
            "Server-sent events: `reset`, `put`, `delete`, `commit` and `current` for a table, `rows` for a query, and `state` and `failure` for both.",
            OperationContent(StreamSession.mediaType)))
    }
    return OpenAPIDocument(routes, OpenAPIInformation(title: "The tables of \(name)", version: "1")).json
  }
}

extension Operation {
  fileprivate func filtering(_ table: Relation) -> Operation {
    var operation = parameter("_select", in: .query, .string(), "Columns, separated by commas.")
      .parameter(
        "_order", in: .query, .string(), "Columns, separated by commas; `-name` sorts in descending order."
      )
      .parameter(
        "_since", in: .query, .string(), "A past time, or positions. Only the rows that differ are returned.")
    for column in table.columns {
      for suffix in [column.name.hasPrefix("_") ? ".eq" : "", ".ne", ".lt", ".lte", ".gt", ".gte"] {
        operation = operation.parameter(column.name + suffix, in: .query, .argument(FieldType(column.type)))
      }
      operation = operation.parameter(
        "\(column.name).in", in: .query, .string(), "Values, separated by commas.")
      if column.isNullable { operation = operation.parameter("\(column.name).null", in: .query, .boolean()) }
    }
    return operation
  }

  fileprivate func paged(_ row: OpenAPISchema) -> Operation {
    parameter(
      "_limit", in: .query, .integer(minimum: 1),
      "The number of rows; a page has at most \(RowsRequest.pageRowsMaximum)."
    )
    .parameter("_cursor", in: .query, .string(), "`next` of the previous page.")
    .returning([.required("rows", .array(of: row)), .required("next", .string().nullable)])
  }

  fileprivate func returning(_ members: [OpenAPISchema.Property]) -> Operation {
    parameter("_after", in: .query, .string(), "Positions that the tables must have reached.")
      .parameter("_as_of", in: .query, .string(), "A past time, or positions.")
      .parameter(
        "_wait", in: .query, .string(), "The time to wait for new events, `_after` or `_as_of`, such as `5s`."
      )
      .responds(
        200, "The result.",
        fields: [.required("Varve-Position", .string()), .required("Varve-State", .condition)],
        .json(
          .object(members + [.required("position", .array(of: .string())), .required("state", .condition)])),
        OperationContent(RowFormat.ndjson.mediaType), OperationContent(RowFormat.csv.mediaType)
      )
      .responds(202, "The tables of `_as_of` are being built.", .json(.failure))
      .responds(410, "The log no longer has the events of `_as_of`.", .json(.failure))
  }
}

extension OpenAPISchema {
  static let condition = named(
    "ProjectionState", .oneOf(TablesCondition.allCases.map(\.rawValue)))

  static let failure = named(
    "Failure",
    .object([
      .required(
        "error",
        .object([
          .required("code", .string()), .required("message", .string()),
          .required("hint", .string().nullable), .optional("event", .integer()),
          .optional("version", .integer()), .optional("constraint", .string()),
        ]))
    ]))

  static func value(_ type: ColumnType) -> OpenAPISchema {
    switch type {
    case .integer: .integer()
    case .real: .number()
    case .text: .string()
    case .blob: .string(format: "byte")
    case .boolean: .boolean()
    case .timestamptz: .string(format: "date-time")
    case .interval: .string()
    case .numeric: .number()
    case .json: .any
    }
  }

  fileprivate static func argument(_ type: FieldType) -> OpenAPISchema {
    switch type {
    case .numeric: .string(format: "decimal")
    case .date: .string(format: "date")
    case .json: .string()
    default: .value(type.columnType)
    }
  }

  fileprivate static func row(_ columns: [Relation.Column]) -> OpenAPISchema {
    .object(
      columns.map {
        .required(
          $0.name, $0.isNullable ? value($0.type).nullable : value($0.type),
          $0.summary.isEmpty ? nil : $0.summary)
      })
  }
}

extension Relation.Column {
  fileprivate var json: JSONValue {
    [
      "name": .string(name), "type": .string(type.description), "nullable": .bool(isNullable),
      "summary": .string(summary),
    ]
  }
}

extension JSONValue {
  init(_ strings: [String]) { self = .array(strings.map { .string($0) }) }
}
