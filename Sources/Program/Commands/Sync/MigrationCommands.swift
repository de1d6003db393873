import CommandLine
import Configuration
import Node
import Operations

struct SyncImportCommand: DataCommand {
  static let about = CommandDescription(
    "import", "Import the data of a betterbase-sync server.",
    purpose: """
      Reads its PostgreSQL database without changing it. Stop that server first, because later changes are \
      not imported. Clients continue without changes. File contents are not copied: configure the same \
      directory or bucket in sync.blobs. Repeat an interrupted import. Let clients connect \
      only afterwards, because a space that exists here is skipped. With --node, the node connects to the database, \
      which must ask for the password in the URL.
      """,
    examples: [
      CommandExample(
        "varve sync import --from-database postgres://sync@db/sync --data /srv/sync", "Import a database.")
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var source = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption(
      "from-database", \.source, .string(bytes: 1...4096).placeholder("URL"),
      "Database: postgres://user:password@host/name")
  }

  func execute(_ console: Console) async throws {
    let transfer = try await options.callSyncServer(
      SyncOperations.importDatabase, SyncOperations.Database(url: source), console)
    try console.print("imported: \(transfer.summary)")
    if transfer.skippedSpaces > 0 {
      try console.print("\(transfer.skippedSpaces) existing spaces were not changed")
    }
  }
}

struct SyncExportCommand: DataCommand {
  static let about = CommandDescription(
    "export", "Export all data to a database of betterbase-sync.",
    purpose: """
      Create the tables with betterbase-sync's `migrate` first; they must be empty. Everything is written in \
      one transaction. Ids and sequence numbers are kept, so clients continue without changes. Nothing is \
      written if a client changes a space meanwhile. With --node, the node connects to the database, which must ask \
      for the password in the URL. A server with signing keys for federation is exported only on its own machine.
      """,
    examples: [
      CommandExample(
        "varve sync export --to-database postgres://sync@db/sync --data /srv/sync", "Export to a database.")
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var target = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption(
      "to-database", \.target, .string(bytes: 1...4096).placeholder("URL"),
      "Database: postgres://user:password@host/name")
  }

  func execute(_ console: Console) async throws {
    let transfer = try await options.callSyncServer(
      SyncOperations.exportDatabase, SyncOperations.Database(url: target), console)
    try console.print("exported: \(transfer.summary)")
  }
}
