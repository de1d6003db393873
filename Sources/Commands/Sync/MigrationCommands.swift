import CommandLine
import Configuration
import Database
import Disk
import Node
import Projections
import Runtime
import Sync
import SyncGateway

struct SyncImportCommand: SpacesCommand {
  static let about = CommandDescription(
    "import", "Import the data of a betterbase-sync server.",
    purpose: """
      Reads its PostgreSQL database without changing it. Stop that server first, because later changes are \
      not imported. Clients continue without changes. File contents are not copied: configure the same \
      directory or bucket in sync.files. Repeat an interrupted import. Needs the data directory's lock, so \
      no node may be running on it.
      """,
    examples: [
      CommandExample(
        "varve sync import --from postgres://sync@db/sync --data /srv/sync", "Import a database.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var source = ""
  var mayCreate: Bool { true }

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption(
      "from", \.source, .string(bytes: 1...4096).placeholder("URL"),
      "Database: postgres://user:password@host/name")
  }

  func execute(_ console: Console) async throws {
    let settings = try transferSettings(source, "--from")
    let (imported, skipped) = try await withSpaces(console) { spaces, configuration in
      let kek = try KEKFile(configuration.sync.federation, data: FilePath(configuration.data))
        .loadOrGenerate()
      return try await TemporaryEventLoop.with { loop in
        try await PostgresSession.with(settings, on: loop, for: .reading) { session in
          let tables = BetterbaseDatabase(session)
          let progress = progress("import", total: try await tables.size(), console)
          defer { progress.stop() }
          var importer = BetterbaseImporter(of: tables, into: spaces, under: kek) {
            progress.advance(to: $0.total)
          }
          return try await importer.run()
        }
      }
    }
    try console.print("imported: \(imported)")
    if skipped > 0 { try console.print("\(skipped) existing spaces were not changed") }
  }
}

struct SyncExportCommand: SpacesCommand {
  static let about = CommandDescription(
    "export", "Export all data to a database of betterbase-sync.",
    purpose: """
      Create the tables with betterbase-sync's `migrate` first; they must be empty. Everything is written in \
      one transaction. Ids and sequence numbers are kept, so clients continue without changes. Needs the \
      data directory's lock, so no node may be running on it.
      """,
    examples: [
      CommandExample(
        "varve sync export --to postgres://sync@db/sync --data /srv/sync", "Export to a database.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var target = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption(
      "to", \.target, .string(bytes: 1...4096).placeholder("URL"),
      "Database: postgres://user:password@host/name")
  }

  func execute(_ console: Console) async throws {
    let settings = try transferSettings(target, "--to")
    let exported = try await withSpaces(console) { spaces, configuration in
      let kek = try KEKFile(configuration.sync.federation, data: FilePath(configuration.data)).load()
      return try await TemporaryEventLoop.with { loop in
        try await PostgresSession.with(settings, on: loop, for: .writing) { session in
          let progress = progress("export", total: nil, console)
          defer { progress.stop() }
          var exporter = BetterbaseExporter(of: spaces, into: BetterbaseDatabase(session), under: kek) {
            progress.advance(to: $0.total)
          }
          do {
            return try await exporter.run(at: SystemTime().wall.milliseconds)
          } catch let error as BetterbaseExporter.InterruptedImportError {
            throw CommandFailure(.data, error.description, hint: "repeat `varve sync import`")
          }
        }
      }
    }
    try console.print("exported: \(exported)")
  }
}

extension SpacesCommand {
  /// Uses long timeouts, because much work may be done between two statements.
  fileprivate func transferSettings(_ url: String, _ option: String) throws(CommandFailure)
    -> PostgresSettings
  {
    do throws(DatabaseError) {
      var settings = try PostgresSettings(url)
      settings.idleTransactionTimeout = .seconds(3600)
      settings.statementTimeout = .seconds(600)
      settings.answerTimeout = .seconds(615)
      return settings
    } catch {
      throw CommandFailure(.usage, "\(option): \(error)")
    }
  }

  fileprivate func progress(_ label: String, total: Int?, _ console: Console) -> ProgressReporter {
    ProgressReporter(ProgressState(label, unit: .items("rows"), total: total), console: console)
  }
}
