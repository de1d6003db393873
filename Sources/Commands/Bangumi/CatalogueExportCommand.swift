import Bangumi
import Capture
import CommandLine
import Core
import Database
import Node
import Projections
import Runtime

struct CatalogueExportCommand: DataCommand {
  static let about = CommandDescription(
    "export", "Export the tables as SQL for a MySQL server.",
    purpose: """
      Writes statements that replace the rows of the API's tables. The server must have the tables, and nobody should use them \
      meanwhile: some of Bangumi's tables have no transactions. Works beside a running node, on one state of all tables. \
      Without one, tables that are behind the log are updated first. \
      The server stops with an error at a value that does not fit its column: widen the column, and export again.
      """,
    examples: [
      CommandExample("varve catalogue export --data data | mysql bangumi", "Move back to a MySQL server.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var tables: [String] = []

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.arguments("TABLE", \.tables, .string(bytes: 1...64), "Tables to export; default: all.")
  }

  func execute(_ console: Console) async throws {
    let creation = "`varve catalogue import` creates the tables"
    let noTables = CommandFailure(.data, "the log has no tables", hint: creation)
    let access = DomainAccess(
      domain: try BangumiDomain(), name: "the tables of the API", creation: creation,
      updater: "a node at start",
      missing: noTables)
    try await access.catchUp(options, console)
    let selected = Set(tables)
    let failure = LockedValue<CommandLineError?>(nil)
    let names: [String]
    do {
      names = try await access.read(options, console) { model in
        try await model.read { reader throws(DatabaseError) in
          try await TableExport(reader: reader, selected: selected) { text throws(DatabaseError) in
            do throws(CommandLineError) { try console.write(text) } catch {
              failure.withLock { $0 = error }
              throw .cancelled
            }
          }.run()
        }
      }
    } catch {
      throw failure.withLock { $0 } ?? error
    }
    if let missing = tables.first(where: { !names.contains($0) }) {
      throw CommandFailure(.data, "the API has no table \(missing) on this log")
    }
    if names.isEmpty { throw noTables }
  }
}
