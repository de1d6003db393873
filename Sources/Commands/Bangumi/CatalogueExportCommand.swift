import Bangumi
import Capture
import CommandLine
import Configuration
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
      Entries of the timeline are added to chii_timeline, unless it has them already. \
      The server stops with an error at a value that does not fit its column: widen the column, and export again.
      """,
    examples: [
      CommandExample("varve bangumi export --data data | mysql bangumi", "Move back to a MySQL server.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var tables: [String] = []

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.arguments("TABLE", \.tables, .string(bytes: 1...64), "Tables to export; default: all.")
  }

  func execute(_ console: Console) async throws {
    var node = NodeOptions()
    node.configuration = options
    let configuration = try await node.with(console) { try await $0.configuration() }
    let others = tables.filter { $0 != TimelineExport.table }
    if tables.isEmpty || !others.isEmpty { try await exportCatalogue(others, configuration, console) }
    if tables.isEmpty || others != tables { try await exportTimeline(configuration, console) }
  }

  private func exportCatalogue(_ tables: [String], _ configuration: NodeConfiguration, _ console: Console)
    async throws
  {
    let creation = "`varve bangumi import` creates the tables"
    let noTables = CommandFailure(.data, "the log has no tables", hint: creation)
    let access = DomainAccess(
      domain: try BangumiDomain(), name: "the tables of the API", creation: creation,
      updater: "a node at start", missing: noTables)
    let names = try await export(access, configuration, console) { reader, write throws(DatabaseError) in
      try await TableExport(reader: reader, selected: Set(tables), write: write).run()
    }
    if let missing = tables.first(where: { !names.contains($0) }) {
      throw CommandFailure(.data, "the API has no table \(missing) on this log")
    }
    if names.isEmpty { throw noTables }
  }

  private func exportTimeline(_ configuration: NodeConfiguration, _ console: Console) async throws {
    struct NoTimeline: Error {}
    if tables.isEmpty, let leader = configuration.follow.node {
      return try console.note(
        "varve: warning: the timeline is left out, because only \(leader) can export it")
    }
    try configuration.requireOwnEvents()
    let creation = "a node with bangumi.timeline keeps it"
    let access = DomainAccess(
      domain: try TimelineDomain(), name: "the tables of the timeline", creation: creation,
      updater: "a node with bangumi.timeline", missing: NoTimeline())
    do {
      try await export(access, configuration, console) { reader, write throws(DatabaseError) in
        try await TimelineExport.run(reading: reader, write: write)
      }
    } catch is NoTimeline {
      if !tables.isEmpty { throw CommandFailure(.data, "the log has no timeline", hint: creation) }
    }
  }

  private typealias Writer = (String) throws(DatabaseError) -> Void

  /// Runs `body` on one state of a domain's tables, with a function that writes to the console.
  private func export<Output: Sendable>(
    _ access: DomainAccess<some Domain>, _ configuration: NodeConfiguration, _ console: Console,
    _ body: @escaping @Sendable (TableReader, @escaping Writer) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    if try await access.open(configuration, { _, warning in warning != nil }) {
      try console.note("varve: the tables are behind the log, and are updated first")
      try configuration.requireOwnEvents(hint: "start this node, or run the command there")
      try await access.write(configuration) { _ in }
    }
    let failure = LockedValue<CommandLineError?>(nil)
    do {
      return try await access.open(configuration) { model, _ in
        try await model.read { reader throws(DatabaseError) in
          try await body(reader) { text throws(DatabaseError) in
            do throws(CommandLineError) { try console.write(text) } catch {
              failure.withLock { $0 = error }
              throw .cancelled
            }
          }
        }
      }
    } catch {
      throw failure.withLock { $0 } ?? error
    }
  }
}
