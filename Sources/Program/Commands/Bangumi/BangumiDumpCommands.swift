import AdminGateway
import CommandLine
import Configuration
import Core
import EventLog
import Node
import Operations
import RecordStreams
import Runtime

struct BangumiImportCommand: DataCommand {
  static let about = CommandDescription(
    "import", "Import tables from SQL dumps.",
    purpose: """
      Reads what mysqldump and mariadb-dump write. The tables replace existing ones of the same names, all at once. A running \
      node goes on serving the former tables meanwhile, and changes through its API wait. The data directory needs space for a \
      temporary copy of the dumps.
      """,
    examples: [
      CommandExample(
        "mysqldump --single-transaction bangumi | varve bangumi import - --data data",
        "Import a server's database."),
      CommandExample(
        "varve bangumi import bangumi.sql && varve serve --set bangumi.http.listen='[\"127.0.0.1:3000\"]'",
        "Serve the API on a dump."),
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var files: [String] = []
  var database = BangumiOperations.defaultDatabase

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.arguments(
      "FILE", \.files, .path,
      "SQL dumps, in the order in which a server would read them; - for standard input.")
    arguments.option(
      "database", \.database, .string(bytes: 1...64),
      "Name of the database, for dumps that do not select one.")
  }

  func execute(_ console: Console) async throws {
    if files.isEmpty {
      throw CommandFailure(
        .usage, "no file is given", hint: "for example `varve bangumi import bangumi.sql`")
    }
    var unread = try files.map { try InputFile(path: $0) }[...]
    var current: InputFile?
    let progress = ProgressReporter(ProgressState("reading", unit: .bytes, total: nil), console: console)
    defer { progress.stop() }
    let imported = try await options.with(console) { node in
      try await node.send(BangumiOperations.importDumps, BangumiOperations.Import(database: database)) {
        var block = ByteBuffer()
        if let current, try current.read(into: &block) {
          progress.advance(by: block.count)
          return SQLLine.sql(block).encoded
        }
        current = unread.popFirst()
        if current == nil { progress.stop() }
        return current.map { SQLLine.file($0.name).encoded }
      }
    }
    try console.print("\(imported.rows.counted("row")) of \(imported.tables.counted("table")) imported")
  }
}

struct BangumiTakeOverCommand: DataCommand {
  static let about = CommandDescription(
    "take-over", "Let the log take over from the captured MySQL server.",
    purpose: """
      Checks that the server is read-only, and waits until the running node has captured all of its changes. Only then can \
      captured tables be changed on the log, or exported.
      """,
    examples: [CommandExample("varve bangumi take-over", "Prepare to remove canal from the configuration.")],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var acceptsLoss = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag(
      "accept-loss", \.acceptsLoss,
      "Give up the changes that were not captured, on a node that no longer captures.")
  }

  func execute(_ console: Console) async throws {
    try await options.call(BangumiOperations.takeOver, .init(acceptLoss: acceptsLoss), console)
    try console.print(
      acceptsLoss
        ? "the log has taken over"
        : "the log has all changes: remove canal from the configuration, and restart the node")
  }
}

struct BangumiExportCommand: DataCommand {
  static let about = CommandDescription(
    "export", "Export the tables as SQL for a MySQL server.",
    purpose: """
      Writes statements that replace the rows of the API's tables. The server must have the tables, and nobody should \
      use them meanwhile: some of Bangumi's tables have no transactions. The export is a consistent and current state \
      of all tables. Missing entries of the timeline are added to chii_timeline. The server stops with an error at a \
      value that does not fit its column: widen the column, and export again.
      """,
    examples: [
      CommandExample("varve bangumi export --data data | mysql bangumi", "Move back to a MySQL server.")
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var tables: [String] = []

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.arguments("TABLE", \.tables, .string(bytes: 1...64), "Tables to export; default: all.")
    arguments.rule("the export replaces rows in MySQL, so name its source with --data, --config or --node") {
      $0.options.url != nil || $0.options.configuration.data != nil || $0.options.configuration.file != nil
    }
  }

  func execute(_ console: Console) async throws {
    try await options.with(console) { node in
      try await node.receive(BangumiOperations.exportTables, BangumiOperations.Export(tables: tables)) {
        var lines = $0
        var sql = ByteBuffer()
        while let line = lines.takeLine() {
          if case .sql(let bytes) = try SQLLine(parsing: line) { sql.append(bytes) }
        }
        try console.write(sql.readable)
      }
    }
  }
}
