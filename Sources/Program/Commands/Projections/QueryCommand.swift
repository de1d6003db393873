import CommandLine
import Configuration
import Core
import JSON
import Node
import Operations
import Runtime

struct QueryCommand: DataCommand {
  static let about = CommandDescription(
    "query", "Print rows of a published table, a declared query, or a select.",
    purpose: """
      The command takes the same filters and options as the HTTP API for tables, and needs a running node. A parameter \
      of --sql is a number if it looks like one; write id='"7"' for a string. _as_of and _since also take an \
      age, such as 15m.
      """,
    examples: [
      CommandExample("varve query files", "List the tables and queries of a projection."),
      CommandExample(
        "varve query files files directory=/photos size.gt=1000 _order=-size", "Filter and sort a table."),
      CommandExample(
        "varve query files --sql 'select kind, count(*) from files group by kind'", "Run a select."),
    ],
    exitCodes: ExitCodes.projections)

  private static let pageRows = 10_000

  var options = ReportOptions()
  var request = QueryOperations.Request()
  var limit = 100

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument(
      "PROJECTION", \.request.projection, .string(bytes: 1...255),
      "Name of the projection; without it, all are listed.")
    arguments.arguments(
      "ARGUMENT", \.request.parameters, .string(bytes: 1...8192),
      "A table or a query, followed by its filters, arguments and options as NAME=VALUE.")
    arguments.option(
      "sql", \.request.sql, .string(bytes: 1...32 << 10).placeholder("SELECT"), "Run this statement.")
    arguments.option("limit", short: "l", \.limit, .integer(1...1_000_000), "Maximum number of rows.")
    arguments.rule("--sql needs a projection") { $0.request.sql == nil || $0.request.projection != nil }
    arguments.rule("use --limit instead of _limit") {
      !$0.request.parameters.contains { $0.hasPrefix("_limit=") }
    }
  }

  /// Turns an age in `_as_of` or `_since` into a time, so that all pages show the same moment.
  private static func resolvingAge(in parameter: String, now: Timestamp) -> String {
    for name in ["_as_of=", "_since="] where parameter.hasPrefix(name) {
      let text = String(parameter.dropFirst(name.count))
      guard let bound = try? ValueFormat<ReadBound>.pastTime.read(text), case .ago = bound,
        let time = bound.time(now: now)
      else { continue }
      return "\(name)\(time.description.prefix(19))Z"
    }
    return parameter
  }

  func execute(_ console: Console) async throws {
    var request = request
    if request.parameters.first?.contains("=") == false { request.name = request.parameters.removeFirst() }
    let now = SystemTime().wall
    request.parameters = request.parameters.map { Self.resolvingAge(in: $0, now: now) }
    var rows = [JSONValue]()
    var next = String?.none
    var state = String?.none
    repeat {
      var page = request
      page.parameters =
        ["_wait=30s", "_limit=\(min(limit - rows.count, Self.pageRows))"] + request.parameters
      if let next { page.parameters.append("_cursor=\(next)") }
      let response = try await options.node.call(QueryOperations.query, page, console)
      rows += response.rows
      next = response.next
      if response.state != "running" { state = response.state }
    } while next != nil && rows.count < limit
    if let state {
      try console.note(
        "warning: the projection is \(state), so these rows may lack newer events: see `varve projections list`"
      )
    }

    guard let columns = rows.first?.object?.members else { return try console.note("no rows") }
    try options.print(rows, console) { rows in
      var table = TextTable(
        columns.map { $0.value.number == nil ? .text($0.key.uppercased()) : .number($0.key.uppercased()) })
      for row in rows { table.append(columns.map { row[$0.key]?.plainText ?? "" }) }
      return table
    }
    if next != nil { try console.note("there are more rows: raise --limit") }
  }
}
