import AdminGateway
import Core
import HTTP
import JSON
import Node
import Operations
import Runtime

/// The tabs of a projection that show rows: those of a table, the differences between two moments, or the result of SQL.
///
/// The address has the filters of the tables' API after a prefix, such as `where.cents.gt=100`.
struct TableBrowser {
  private typealias Source = QueryOperations.Schema.Source

  private static let prefix = "where."
  private static let comparisons = [
    ("eq", "="), ("ne", "≠"), ("lt", "<"), ("lte", "≤"), ("gt", ">"), ("gte", "≥"), ("in", "is one of"),
    ("null", "is null"),
  ]
  private static let ages = [("5m", "5 minutes"), ("1h", "1 hour"), ("1d", "1 day"), ("7d", "1 week")]
  private static let cellsMaximum = 1200
  /// The number of tables that one page compares, unless one is chosen.
  private static let comparedMaximum = 8

  private let projection: String
  private let request: PageCall
  /// This page from its first row.
  private let link: Link

  init(_ projection: String, _ request: PageCall) {
    self.projection = projection
    self.request = request
    link = request.link.with("cursor", nil)
  }

  /// The address for what the forms have submitted; nil if the page is there already.
  static func canonicalLink(_ request: PageCall) -> Link? {
    var link = request.link
    for name in ["as_of", "since"] {
      guard let text = request[name] else { continue }
      let canonical = Moment.canonical(text, now: request.now)
      if canonical != text { link = link.with(name, canonical) }
    }
    if let column = request["column"], let comparison = request["comparison"] {
      link = link.with("column", nil).with("comparison", nil).with("value", nil)
      link = link.with(
        "\(prefix)\(column).\(comparison)", request["value"] ?? (comparison == "null" ? "true" : ""))
    }
    return link == request.link ? nil : link
  }

  func add(to view: inout View) async throws {
    let start = request.time.monotonic
    var side = Markup()
    var main = Markup()
    // SQL runs only when it is submitted, and the past does not change.
    var isLive = request["as_of"] == nil && request["tab"] != "sql"
    do {
      let schema = try await request.call(QueryOperations.schema, ProjectionAPI.Name(projection: projection))
      side = sources(schema) + timeTravel
      var moment: Moment?
      if let text = request["as_of"] { moment = try await Moment(text, in: projection, request) }
      view.band = moment?.band(on: link)
      switch request["tab"] {
      case "sql": try await addSQL(to: &main, schema, at: moment)
      case "changes": try await addChanges(to: &main, schema, until: moment)
      default: try await addRows(to: &main, schema, at: moment)
      }
      if projection == SampleData.projection, moment != nil {
        Tour.complete(request["tab"] == "changes" ? .watch : .travel, request)
      }
    } catch let problem as Problem {
      isLive = false
      if problem.status == 503 || side.isEmpty { view.refreshSeconds = 2 }
      if problem.code == "building" {
        main += .notice(
          .busy, "Please wait: \(problem.detail). \(Markup.link("Check again", to: request.link))")
      } else if problem.code == "not_found" && side.isEmpty {
        main += Self.noTables
      } else if problem.status == 503 && request.isRefresh
        && !["too_early", "stopped"].contains(problem.code)
      {
        // The open page keeps its rows during a failover.
        throw problem
      } else {
        main += .problem(problem)
        if problem.code == "invalid_request" { view.band = nil }
      }
    }
    view.body +=
      side.isEmpty
      ? main : "<div class='browser'><div class='stack'>\(side)</div><div class='stack'>\(main)</div></div>"
    // A page that is left open must not keep the node busy with a slow query.
    let pause = Int(request.time.monotonic.since(start) / .milliseconds(50))
    if isLive { view.refreshSeconds = min(max(2, pause), 60) }
  }

  private static let noTables = Markup.empty(
    "No published tables",
    "The tables of this projection are private, have not been built yet, or belong to a service that is off.")

  // MARK: Choosing

  private var filters: [(name: String, value: String)] {
    link.parameterNames.filter { $0.hasPrefix(Self.prefix) }.map {
      (String($0.dropFirst(Self.prefix.count)), request[$0] ?? "")
    }
  }

  /// The same tab and moments, with nothing that belongs to one table.
  private func link(to table: String?) -> Link {
    ["tab", "as_of", "since"].reduce(link.withoutQuery) { $0.with($1, request[$1]) }.with("table", table)
  }

  private func sources(_ schema: QueryOperations.Schema) -> Markup {
    if request["tab"] == "sql" {
      let tables = schema.tables.map { table in
        let columns = table.columns.map { "\($0.name) \($0.type)" }.joined(separator: "\n")
        return Markup.details(table.name, "<pre class='mono'>\(columns)</pre>")
      }
      return "<div class='sources'><h2>Tables</h2>\(tables)</div>"
    }
    let isChanges = request["tab"] == "changes"
    let current = request["table"] ?? (isChanges ? nil : schema.tables.first?.name)
    func item(_ name: String?) -> Markup {
      "<a href='\(link(to: name))'\(Markup.when(name == current, " aria-current='true'"))>\(name ?? "All tables")</a>"
    }
    var items: Markup = "<h2>Tables</h2>\(Markup.when(isChanges, item(nil)))"
    for table in schema.tables where !isChanges || !table.key.isEmpty { items += item(table.name) }
    if !isChanges && !schema.queries.isEmpty {
      items += "<h2>Queries</h2>\(schema.queries.map { item($0.name) })"
    }
    return "<nav class='sources' aria-label='Tables and queries'>\(items)</nav>"
  }

  private var timeTravel: Markup {
    let help = "A time in UTC, an age such as `15m`, or a position such as `orders-0@12`."
    let isChanges = request["tab"] == "changes"
    let fields: [Field] =
      isChanges
      ? [
        .text(
          "since", "From",
          placeholder: request["as_of"]?.contains("@") == true ? "just before the event" : nil),
        .text("as_of", "To", help: help, placeholder: "now"),
      ]
      : [.text("as_of", "As of", help: help, placeholder: "now")]
    let kept = link.parameterNames.filter { name in !fields.contains { $0.name == name } }
    let ages = Self.ages.map { Markup.link("\($0.1) ago", to: link.with(fields[0].name, $0.0)) }
    let form = request.filters(fields, submit: isChanges ? "Compare" : "Go", keeping: kept)
    return "<div class='travel'><h2>Time travel</h2>\(form)<div class='ages'>\(ages)</div></div>"
  }

  private func filterBar(_ table: Source) -> Markup {
    let fields: [Field] = [
      .choice("column", "Column", table.columns.map { ($0.name, $0.name) }),
      .choice("comparison", "Comparison", Self.comparisons), .text("value", "Value", placeholder: "Value"),
    ]
    let active = filters.map { name, value -> Markup in
      let comparison = Self.comparisons.first { name.hasSuffix(".\($0.0)") }
      let condition = comparison.map { "\(name.dropLast($0.0.count + 1)) \($0.1)" } ?? "\(name) ="
      return """
        <a class='button small' href='\(link.with(Self.prefix + name, nil))'><span class='hidden-label'>Remove the filter \
        </span>\(condition) \(value) <span aria-hidden='true'>×</span></a>
        """
    }
    return
      "<div class='search row'>\(request.filters(fields, submit: "Filter", keeping: link.parameterNames))\(active)</div>"
  }

  // MARK: Reading

  private func query(_ source: Source?, _ options: [(name: String, value: String?)], at moment: Moment?)
    -> QueryOperations.Request
  {
    var query = QueryOperations.Request()
    query.projection = projection
    query.name = source?.name
    query.parameters = (options + [("_as_of", moment?.parameter)]).compactMap { name, value in
      value.map { "\(name)=\($0)" }
    }
    return query
  }

  private func page(of query: QueryOperations.Request, cellsPerRow: Int) async throws
    -> QueryOperations.Response
  {
    var query = query
    query.parameters.append("_limit=\(min(100, 1 + Self.cellsMaximum / max(1, cellsPerRow)))")
    if let cursor = request["cursor"] { query.parameters.append("_cursor=\(cursor)") }
    return try await request.call(QueryOperations.query, query)
  }

  private func command(for query: QueryOperations.Request) -> Markup {
    let words: [String] = ["query", projection, query.name].compactMap { $0 } + query.parameters
    let options = query.sql.map { ["--sql=\($0.quotedForShell)"] } ?? []
    return .details(
      "Do the same from a shell", .block(ShellCommand.varve(words.map(\.quotedForShell), options: options)))
  }

  private func chosen(from sources: [Source]) throws -> Source? {
    guard let name = request["table"] else { return nil }
    if let source = sources.first(where: { $0.name == name }) { return source }
    throw request.problem(FieldError("table", "\(projection) has no table \(name.prefix(64))"))
  }

  private func addRows(to body: inout Markup, _ schema: QueryOperations.Schema, at moment: Moment?)
    async throws
  {
    let all = schema.tables + schema.queries
    guard let source = try chosen(from: all) ?? all.first else { return body += Self.noTables }
    let isTable = schema.tables.contains { $0.name == source.name }
    let showsOneRow = request["row"] != nil
    if isTable && !showsOneRow { body += filterBar(source) }
    if !source.parameters.isEmpty {
      let fields = source.parameters.map {
        Field.text(Self.prefix + $0.name, $0.name, placeholder: $0.type, isRequired: $0.required == true)
      }
      body += request.filters(fields, submit: "Run", keeping: ["table", "as_of"])
      if fields.contains(where: { $0.isRequired && request[$0.name] == nil }) { return }
    }
    let arguments = filters.filter { isTable || !$0.value.isEmpty }.map { ($0.name, Optional($0.value)) }
    let query = query(source, arguments + [("_order", request["order"])], at: moment)
    let page = try await page(of: query, cellsPerRow: source.columns.count)
    if showsOneRow, let row = page.rows.first {
      let values = source.columns.map { ($0.name, Markup.value(row[$0.name], length: 64 << 10)) }
      let back = Markup.button("All rows", to: link(to: source.name), style: .small)
      return body += .panel("A row of \(source.name)", .facts(values), actions: [back]) + command(for: query)
    }
    var table = Table<JSONValue>("Rows of \(source.name)")
    let rowLink = link(to: source.name).with("row", "true")
    for column in source.columns {
      table.column(column.name, style: column.isNumber ? .number : .code, order: isTable ? column.name : nil)
      { row in
        guard column.name == source.key.last else { return .value(row[column.name]) }
        let link = source.key.reduce(rowLink) { $0.with("\(Self.prefix)\($1).eq", row[$1]?.displayText) }
        return .link(.value(row[column.name]), to: link)
      }
    }
    let reason: Markup =
      moment == nil ? "Rows appear here as events arrive." : "There were none at that moment."
    table.empty = .empty("No rows", filters.isEmpty ? reason : "No row matches these values.")
    body += table.markup(page.rows, next: page.next, request)
    body += "<div>\(columns(of: source))\(command(for: query))</div>"
  }

  private func columns(of source: Source) -> Markup {
    let facts = source.columns.map { column -> (String, Markup) in
      let type = Markup.code(column.type + (column.nullable == true ? "" : " not null"))
      return (
        column.name,
        "\(type) \(Markup.when(source.key.contains(column.name), .tag("key"))) \(prose: column.summary ?? "")"
      )
    }
    return .details("Columns of \(source.name)", "<p>\(prose: source.summary ?? "")</p>" + .facts(facts))
  }

  private func addSQL(to body: inout Markup, _ schema: QueryOperations.Schema, at moment: Moment?)
    async throws
  {
    let source = schema.tables.first { $0.name == request["table"] } ?? schema.tables.first
    let example = source.map { "select * from \"\($0.name)\" limit 10" }
    body += request.filters(
      [.lines("sql", "One select statement", value: example, isRequired: true)], submit: "Run",
      keeping: ["tab", "as_of"])
    guard let sql = request["sql"] else { return }
    var query = query(nil, [], at: moment)
    query.sql = sql.replacing("\r\n", with: "\n")
    var page = try await page(of: query, cellsPerRow: 1)
    // Only the result shows how wide its rows are.
    if let width = page.rows.first?.object?.members.count, width * page.rows.count > 2 * Self.cellsMaximum {
      page = try await self.page(of: query, cellsPerRow: width)
    }
    var table = Table<JSONValue>("Result")
    // Two columns may have the same name.
    for (index, member) in (page.rows.first?.object?.members ?? []).enumerated() {
      let isNumber = page.rows.contains { $0.object?.members[index].value.number != nil }
      table.column(member.key, style: isNumber ? .number : .code) { .value($0.object?.members[index].value) }
    }
    table.empty = .empty("No rows", "The statement has returned nothing.")
    body += table.markup(page.rows, next: page.next, request) + command(for: query)
  }

  // MARK: Differences

  private func addChanges(to body: inout Markup, _ schema: QueryOperations.Schema, until moment: Moment?)
    async throws
  {
    var since = moment?.beforeEvent
    if let text = request["since"] { since = try await Moment(text, in: projection, request).parameter }
    guard let since else {
      let hour = Markup.button("Changes of the last hour", to: link.with("as_of", nil).with("since", "1h"))
      let text: Markup =
        "Choose an earlier moment to see which rows were inserted, updated and deleted since."
      return body += "<div class='card'>\(Markup.empty("Compare two moments", text, action: hour))</div>"
    }
    let tables = schema.tables.filter { !$0.key.isEmpty }
    if let table = tables.first(where: { $0.name == request["table"] }) {
      body += filterBar(table)
      let query = query(
        table, filters.map { ($0.name, Optional($0.value)) } + [("_since", since)], at: moment)
      let page = try await page(of: query, cellsPerRow: 2 * table.columns.count)
      var rows = RowChange.table(of: table)
      rows.empty = .empty(
        "No changes",
        page.next == nil ? "These rows are the same at both moments." : "The next page may have some.")
      return body += rows.markup(RowChange.all(in: page.rows), next: page.next, request) + command(for: query)
    }

    var unchanged: [String] = []
    for table in tables.prefix(Self.comparedMaximum) {
      let query = query(table, [("_since", since), ("_limit", "10")], at: moment)
      let page = try await request.call(QueryOperations.query, query)
      if page.rows.isEmpty && page.next == nil {
        unchanged.append(table.name)
        continue
      }
      var rows = RowChange.table(of: table)
      rows.empty = .empty("No changes so far", "Only the first part of this long table was compared.")
      let more =
        page.next == nil ? [] : [Markup.button("All changes", to: link(to: table.name), style: .small)]
      body += .panel(table.name, rows.markup(RowChange.all(in: page.rows)), actions: more)
    }
    if !unchanged.isEmpty { body += .notice(.off, "Unchanged: \(unchanged.joined(separator: ", ")).") }
    if tables.count > Self.comparedMaximum {
      body += .notice(
        .info, "Only the first \(Self.comparedMaximum) tables were compared. Choose others from the list.")
    }
  }
}

/// A row that differs between two moments.
private struct RowChange {
  let row: JSONValue
  /// The earlier version of an updated row.
  var before: JSONValue?

  static func all(in rows: [JSONValue]) -> [RowChange] {
    zip([JSONValue.null] + rows, rows).compactMap { previous, row in
      switch row["_change"]?.string {
      case "before": nil
      case "after": RowChange(row: row, before: previous)
      default: RowChange(row: row)
      }
    }
  }

  static func table(of source: QueryOperations.Schema.Source) -> Table<RowChange> {
    var table = Table<RowChange>("Changes of \(source.name)")
    table.column("Change") { change in
      if change.before != nil { return .state(.info, "updated") }
      return change.row["_change"]?.string == "inserted" ? .state(.good, "inserted") : .state(.bad, "deleted")
    }
    for column in source.columns {
      table.column(column.name, style: column.isNumber ? .number : .code) { change in
        let value = change.row[column.name]
        guard let old = change.before?[column.name], old != value else { return .value(value) }
        return "<del class='bad'>\(Markup.value(old))</del> → <ins class='good'>\(Markup.value(value))</ins>"
      }
    }
    return table
  }
}

extension QueryOperations.Schema.Column {
  fileprivate var isNumber: Bool { type == "integer" || type == "real" || type.hasPrefix("numeric") }
}

extension JSONValue {
  fileprivate var displayText: String { string ?? text() }
}

extension Markup {
  /// The value of a column, cut off after `length` characters. Numbers are not grouped, since many are IDs or years.
  fileprivate static func value(_ value: JSONValue?, length: Int = 256) -> Markup {
    guard let value, value != .null else { return "<i class='muted'>null</i>" }
    let text = value.displayText
    if text.isEmpty { return "<i class='muted'>empty</i>" }
    if text.utf8.count <= length { return .text(text) }
    let start = String(text.unicodeScalars.prefix(length))
    return .text(start.utf8.count < text.utf8.count ? start + "…" : start)
  }
}
