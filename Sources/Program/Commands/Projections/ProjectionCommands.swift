import AdminGateway
import CommandLine
import Configuration
import Core
import Features
import JSON
import Node
import Operations
import Projections
import Runtime

/// The commands under `varve projections`.
enum ProjectionCommands {
  static let node = CommandNode.group(
    "projections", "Declare your own tables in SQL, and show, repair and drop projections.",
    [
      .command(ProjectionNewCommand.self), .command(ProjectionCheckCommand.self),
      .command(ProjectionTryCommand.self), .command(ProjectionTestCommand.self),
      .command(ProjectionListCommand.self), .command(ProjectionShowCommand.self),
      .command(ProjectionSkipCommand.self),
      .command(ProjectionDropCommand.self), .command(ProjectionApplyCommand.self),
      .command(ProjectionRejectsCommand.self), .command(ProjectionResumeCommand.self),
    ])
}

extension ValueFormat where Value == String {
  static var projection: ValueFormat { .string(bytes: 1...ProjectionName.bytesMaximum) }
}

struct ProjectionListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List your projections with their position, lag and last error.",
    purpose: """
      The lag is the number of events that a projection has not applied yet. A built-in projection is listed only if it \
      lags or has a problem, unless you pass --all or --json.
      """,
    examples: [CommandExample("varve projections list --json", "List all partitions for programs.")],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var showsAll = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("all", short: "a", \.showsAll, "Also show built-in projections, versions and generations.")
  }

  func execute(_ console: Console) async throws {
    let statuses = try await options.node.withOwnSettings(console) {
      try await $0.list(ProjectionOperations.list, ListRequest())
    }
    let declared = statuses.filter { $0.declared != nil }
    let shown = declared + statuses.filter { $0.declared == nil && ($0.lag > 0 || Self.state($0) != "ok") }
    if showsAll || options.isJSON {
      try options.print(statuses, console, table: Self.detailedTable)
    } else {
      try console.print(Self.briefTable(shown))
    }
    var described: Set<String> = []
    for status in statuses where !options.isJSON && described.insert(status.projection).inserted {
      for note in status.declared.map(Self.notes) ?? [] {
        try console.print(TerminalText.sanitized("\(status.projection): \(note)"))
      }
    }
    let hidden = Set(statuses.map(\.projection)).subtracting(shown.map(\.projection)).count
    if !showsAll && !options.isJSON && hidden > 0 {
      try console.note("Add --all to see \(hidden.counted("built-in projection")).")
    }
  }

  private static func briefTable(_ statuses: [ProjectionAPI.Status]) -> TextTable {
    var table = TextTable(
      .text("PROJECTION"), .text("PARTITION"), .number("POSITION"), .number("LAG"), .text("STATE"))
    for status in statuses {
      table.append(status.projection, partition(status), "\(status.position)", "\(status.lag)", state(status))
    }
    return table
  }

  private static func detailedTable(_ statuses: [ProjectionAPI.Status]) -> TextTable {
    var table = TextTable(
      .text("PROJECTION"), .number("VERSION"), .number("GENERATION"), .text("PARTITION"),
      .number("POSITION"), .number("LAG"), .text("STATE"))
    for status in statuses {
      table.append(
        status.projection, "\(status.version)", "\(status.generation)", partition(status),
        "\(status.position)", "\(status.lag)", state(status))
    }
    return table
  }

  private static func partition(_ status: ProjectionAPI.Status) -> String {
    status.topic.isEmpty ? "-" : "\(status.topic)-\(status.partition)"
  }

  private static func notes(_ details: DeclaredAPI.Details) -> [String] {
    var notes = details.warnings
    if details.rejected > 0 { notes.append("\(details.rejected.counted("event")) rejected") }
    if !details.refused.isEmpty {
      let causes = details.refused.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.prefix(10)
      notes.append(
        "refused since the start: " + causes.map { "\($0.key) \($0.value)" }.joined(separator: ", "))
    }
    let types = details.unhandled.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.prefix(10)
    if !types.isEmpty {
      notes.append(
        "not handled: "
          + types.map { "\($0.key.isEmpty ? "(no type)" : $0.key) \($0.value)" }.joined(separator: ", "))
    }
    return notes
  }

  private static func state(_ status: ProjectionAPI.Status) -> String {
    if let offset = status.stoppedAt { return "stopped at offset \(offset): \(status.cause ?? "")" }
    if let reason = status.loss ?? status.cause { return "stopped: \(reason)" }
    if let reason = status.unpublished { return "views out of date: \(reason)" }
    if let rate = status.declared?.eventsPerSecond, let left = status.declared?.secondsLeft {
      return "building, \(rate) events/s, \(left < 120 ? "\(left) s" : "\(left / 60) min") left"
    }
    if let declared = status.declared { return declared.building ? "building" : "ok" }
    if status.version == status.programVersion { return "ok" }
    return "outdated version \(status.version): `varve replay` builds version \(status.programVersion)"
  }
}

struct ProjectionShowCommand: DataCommand {
  static let about = CommandDescription(
    "show", "List the tables of a projection, or the rows of one of them.",
    purpose: "Rows are in the order of their key. Bytes are shown in hexadecimal, after \\x.",
    examples: [
      CommandExample("varve projections show cluster", "List the tables with their columns."),
      CommandExample("varve projections show cluster nodes --json", "Print the rows of a table as JSON."),
      CommandExample("varve projections show orders --sql", "Print the file of a declared projection."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var name = ""
  var table: String?
  var limit = 100
  var showsSQL = false
  var showsHistory = false
  var revision: Int?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("NAME", \.name, .projection, "Name of the projection.")
    arguments.argument("TABLE", \.table, .string(bytes: 1...255), "Table whose rows to print.")
    arguments.option("limit", short: "l", \.limit, .integer(1...1_000_000), "Maximum number of rows.")
    arguments.flag("sql", \.showsSQL, "Print the declaration in use.")
    arguments.flag("history", \.showsHistory, "List the revisions of the declaration.")
    arguments.option("revision", \.revision, .integer(1...Int.max), "Print this revision of the declaration.")
    arguments.rule("TABLE, --sql, --history and --revision exclude each other") {
      [$0.table != nil, $0.showsSQL, $0.showsHistory, $0.revision != nil].count { $0 } <= 1
    }
  }

  private func showDeclaration(_ console: Console) async throws {
    let all = try await options.node.withOwnSettings(console) {
      try await $0.list(DeclaredOperations.revisions, DeclaredAPI.List(projection: name))
    }
    if showsHistory {
      return try options.print(all, console) { all in
        var text = TextTable(.number("REVISION"), .text("APPLIED"), .text("BY"), .text("IN USE"))
        for stored in all {
          text.append(
            "\(stored.revision)", stored.appliedAt?.brief ?? "-", stored.actor, stored.inUse ? "yes" : "no")
        }
        return text
      }
    }
    guard let shown = all.first(where: { revision == nil ? $0.inUse : $0.revision == revision }) else {
      throw CommandFailure(
        .data, "\(name) has no revision \(revision.map { "\($0)" } ?? "in use")", hint: "--history lists them"
      )
    }
    if options.isJSON { return try console.printJSON(shown) }
    let text = shown.text.dropLast(shown.text.last?.isNewline == true ? 1 : 0)
    for line in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline) {
      let parts = line.split(separator: "\t", omittingEmptySubsequences: false)
      try console.print(parts.map { TerminalText.sanitized(String($0)) }.joined(separator: "\t"))
    }
  }

  func execute(_ console: Console) async throws {
    if showsSQL || showsHistory || revision != nil { return try await showDeclaration(console) }
    guard let table else {
      let tables = try await options.node.withOwnSettings(console) {
        try await $0.call(ProjectionOperations.tables, ProjectionAPI.Name(projection: name))
      }
      return try options.print(tables, console) { tables in
        var text = TextTable(.text("TABLE"), .number("ROWS"), .text("COLUMNS"))
        for table in tables {
          text.append(table.table, "\(table.rows)", table.columns.joined(separator: ", "))
        }
        return text
      }
    }
    let request = ProjectionAPI.RowsRequest(projection: name, table: table)
    let rows = try await options.node.withOwnSettings(console) {
      try await $0.list(ProjectionOperations.rows, request, limit: limit + 1)
    }
    guard let columns = rows.first?.object?.members else { return try console.note("\(table) has no rows") }
    try options.print(Array(rows.prefix(limit)), console) { rows in
      var text = TextTable(columns.map { .text($0.key.uppercased()) })
      for row in rows { text.append(row.object?.members.map(\.value.plainText) ?? []) }
      return text
    }
    if rows.count > limit { try console.note("\(table) has more rows: raise --limit") }
  }
}

struct ProjectionSkipCommand: DataCommand {
  static let about = CommandDescription(
    "skip", "Skip the event on which a projection failed.",
    purpose: """
      The skip is recorded in the event log with its reason, so that a rebuild skips the same event. Only \
      the event on which the projection failed can be skipped.
      """,
    examples: [
      CommandExample(
        "varve projections skip cluster --offset 4711 --reason 'made by a test'", "Skip one event.")
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var name = ""
  var offset = 0
  var partition = 0
  var reason = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument(
      "NAME", \.name, .projection, "Name of the projection.")
    arguments.requiredOption("offset", \.offset, .integer(0...Int.max), "Offset of the event.")
    arguments.option("partition", short: "p", \.partition, .partition, "Partition of the event.")
    arguments.requiredOption("reason", \.reason, .string(bytes: 1...1000), "Reason, kept in the event log.")
  }

  func execute(_ console: Console) async throws {
    let request = ProjectionAPI.Skip(
      projection: name, partition: partition, offset: Int64(offset), reason: reason)
    let skipped = try await options.call(ProjectionOperations.skip, request, console)
    try console.print(
      "\(name) skips offset \(offset) of \(skipped.partition)\(skipped.isRunning ? "" : " from the next start of the node")"
    )
  }
}

struct ProjectionDropCommand: DataCommand {
  static let about = CommandDescription(
    "drop", "Remove a declared projection, or delete the old tables that a rebuild has left.",
    purpose: """
      Each rebuild makes a new generation of a projection's tables, and `varve replay` keeps the old generation. The \
      current generation cannot be deleted.
      """,
    examples: [
      CommandExample(
        "varve projections drop cluster 1", "Delete generation 1 after a rebuild created generation 2."),
      CommandExample(
        "varve projections drop orders --tables", "Remove a declared projection, and delete its tables."),
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var name = ""
  var generation: Int?
  var deletesTables = false
  var deletesTopics = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument(
      "NAME", \.name, .projection, "Name of the projection.")
    arguments.argument(
      "GENERATION", \.generation, .integer(1...Int.max),
      "Generation to delete; without it, the declared projection is removed.")
    arguments.flag("tables", \.deletesTables, "Delete the tables of the declared projection, on all nodes.")
    arguments.flag("topics", \.deletesTopics, "Delete the projection's change topics.")
    arguments.rule("--tables and --topics exclude GENERATION") {
      $0.generation == nil || !($0.deletesTables || $0.deletesTopics)
    }
  }

  func execute(_ console: Console) async throws {
    guard let generation else {
      if try Features.hasProjection(named: name) {
        throw CommandFailure(.usage, "GENERATION is missing: \(name) is built in, and cannot be ended")
      }
      _ = try await options.call(
        DeclaredOperations.drop,
        DeclaredAPI.Drop(projection: name, tables: deletesTables, topics: deletesTopics), console)
      return try console.print(
        "\(name) dropped" + (deletesTables ? " with its tables" : "; --tables also deletes its tables"))
    }
    let request = ProjectionAPI.GenerationName(projection: name, generation: generation)
    let dropped = try await options.withOwnSettings(console) {
      try await $0.call(ProjectionOperations.drop, request)
    }
    try console.print("\(dropped.tables) deleted")
  }
}
