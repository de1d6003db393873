import AdminGateway
import CommandLine
import Configuration
import JSON
import Node
import Projections

/// The commands under `varve projections`.
enum ProjectionCommands {
  static let node = CommandNode.group(
    "projections", "Show projections and their tables, skip a failed event, drop old tables.",
    [
      .command(ProjectionListCommand.self), .command(ProjectionShowCommand.self),
      .command(ProjectionSkipCommand.self),
      .command(ProjectionDropCommand.self),
    ])
}

extension ValueFormat where Value == String {
  static var projection: ValueFormat { .string(bytes: 1...ProjectionName.bytesMaximum) }
}

struct ProjectionListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List projections with position, lag and last error.",
    purpose: "The lag counts durable events only.",
    examples: [CommandExample("varve projections list --json", "List all partitions for programs.")],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
  }

  func execute(_ console: Console) async throws {
    let statuses = try await options.node.withOwnSettings(console) {
      try await $0.list(ProjectionOperations.list, ListRequest())
    }
    try options.print(statuses, console) { statuses in
      var table = TextTable(
        .text("PROJECTION"), .number("VERSION"), .number("GENERATION"), .text("PARTITION"),
        .number("POSITION"), .number("LAG"), .text("STATE"))
      for status in statuses {
        table.append(
          status.projection, "\(status.version)", "\(status.generation)",
          "\(status.topic)-\(status.partition)", "\(status.position)",
          "\(status.lag)", Self.state(status))
      }
      return table
    }
  }

  private static func state(_ status: ProjectionAPI.Status) -> String {
    if let offset = status.stoppedAt { return "stopped at offset \(offset): \(status.cause ?? "")" }
    if let reason = status.loss ?? status.cause { return "stopped: \(reason)" }
    if let reason = status.unpublished { return "views out of date: \(reason)" }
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
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var name = ""
  var table: String?
  var limit = 100

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("NAME", \.name, .projection, "Name of the projection.")
    arguments.argument("TABLE", \.table, .string(bytes: 1...255), "Table whose rows to print.")
    arguments.option("limit", short: "l", \.limit, .integer(1...1_000_000), "Maximum number of rows.")
  }

  func execute(_ console: Console) async throws {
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
    "drop", "Delete an old generation of a read model.",
    purpose: "`varve replay` keeps the old generation. The current generation cannot be deleted.",
    examples: [
      CommandExample(
        "varve projections drop cluster 1", "Delete generation 1 after a rebuild created generation 2.")
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var name = ""
  var generation = 0

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument(
      "NAME", \.name, .projection, "Name of the projection.")
    arguments.argument("GENERATION", \.generation, .integer(1...Int.max), "Number of the generation.")
  }

  func execute(_ console: Console) async throws {
    let request = ProjectionAPI.GenerationName(projection: name, generation: generation)
    let dropped = try await options.withOwnSettings(console) {
      try await $0.call(ProjectionOperations.drop, request)
    }
    try console.print("\(dropped.tables) deleted")
  }
}
