import CommandLine
import Disk
import Node

/// Runs Bangumi's API server, under the name that the original has.
struct ServerCommand: Command {
  static let about = CommandDescription(
    "server", "Serve Bangumi's API on its MySQL database.",
    purpose: """
      Reads and changes the database, and takes the settings of the server that it replaces: environment variables \
      such as MYSQL_HOST, MEILISEARCH_URL and HTTP_PORT, or a TOML file. docs/guides/bangumi/api.md lists them.
      """,
    examples: [
      CommandExample(
        "MYSQL_DSN=mysql://user:password@127.0.0.1/bangumi varve server", "Serve on 127.0.0.1:3000.")
    ],
    exitCodes: [.unavailable, .internalError, .temporary, .configuration])

  var file: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option(
      "config", short: "c", \.file, .path, "Configuration file in TOML, for settings without a variable.")
  }

  func run(_ console: Console) async throws {
    try CatalogueNode(
      environment: console.environment, file: file.map { FilePath($0) }, files: LocalFileSystem()
    ).run()
  }
}
