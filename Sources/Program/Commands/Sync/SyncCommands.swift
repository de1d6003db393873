import AdminGateway
import CommandLine
import Configuration
import Node
import Operations

/// The commands under `varve sync`.
enum SyncCommands {
  static let node = CommandNode.group(
    "sync", "Run a sync server with betterbase-sync's settings, and manage its spaces and keys.",
    purpose: """
      Every node is a sync server if sync.http.listen is set. These are the commands of betterbase-sync, with its \
      environment variables, and commands for operators. Without --config, DATABASE_URL selects the database for the \
      server's tables.
      """,
    [
      .command(SyncTryCommand.self), .command(SyncServeCommand.self), .command(SyncMigrateCommand.self),
      .command(FederationKeygenCommand.self), .command(FederationKeysCommand.self),
      .command(FederationRetireCommand.self), .command(SyncHomeCommand.self),
      .command(SyncImportCommand.self), .command(SyncExportCommand.self),
    ])
}

extension NodeOptions {
  /// Runs an operation of a sync server. Without a running node and a configuration file, DATABASE_URL names its read models.
  ///
  /// - Parameter databaseURL: overrides the variable.
  @discardableResult
  func callSyncServer<Request, Response>(
    _ operation: NodeOperation<Request, Response>, _ request: Request, _ console: Console,
    databaseURL: String? = nil
  ) async throws -> Response {
    var options = self
    var variables = console.environment
    if let databaseURL { variables["DATABASE_URL"] = databaseURL }
    if configuration.file == nil {
      options.configuration.defaults = try BetterbaseEnvironment(variables).databaseFlags()
    }
    return try await options.call(operation, request, console)
  }
}

struct SyncServeCommand: Command {
  static let about = CommandDescription(
    "serve", "Run a sync server with the environment variables of betterbase-sync.",
    purpose: """
      Supports TRUSTED_ISSUERS, LISTEN_ADDR, DATABASE_URL, AUDIENCES, IDENTITY_HASH_KEY, FILE_STORAGE_BACKEND, \
      FILE_S3_…, FEDERATION_… and the others. The server is a node with its event log in the data directory; without \
      DATABASE_URL its tables are there too. --set and --config override the variables. Like every node it also opens \
      an admin port, 127.0.0.1:7070 unless METRICS_ADDR or admin.listen names another.
      """,
    examples: [
      CommandExample(
        "TRUSTED_ISSUERS=https://accounts.example.com varve sync serve --data /srv/sync",
        "Run a server on port 5379.")
    ],
    exitCodes: ServeCommand.about.exitCodes)

  var options = ConfigurationOptions()
  var isQuiet = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("quiet", short: "q", \.isQuiet, "Print no banner.")
  }

  func run(_ console: Console) async throws {
    var options = options
    if options.file == nil {
      options.defaults = try BetterbaseEnvironment(console.environment).serverFlags()
    }
    let started = try options.loadWithSources(console)
    guard started.value.sync.isEnabled else {
      throw CommandFailure(
        .configuration, "sync.http.listen is not set", hint: "set it to the address for clients")
    }
    try NodeRun(started: started, isQuiet: isQuiet).run(console)
  }
}

struct SyncMigrateCommand: DataCommand {
  static let about = CommandDescription(
    "migrate", "Create or upgrade the event log and the tables of a sync server.",
    purpose: "A server does the same at start.",
    examples: [CommandExample("varve sync migrate --data /srv/sync", "Prepare the first start.")],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.callSyncServer(SyncOperations.migrate, Nothing(), console)
    try console.print("migrations complete")
  }
}

struct SyncHomeCommand: DataCommand {
  static let about = CommandDescription(
    "home", "Set the home server of a space.",
    purpose: """
      Users of this server then subscribe, push and pull there through this server. Without SERVER, this server \
      becomes the home again, with the data that it has for the space. A space that does not exist here yet needs \
      --root-key.
      """,
    examples: [
      CommandExample(
        "varve sync home 6b1f0c2e-2f0f-4b6c-9d58-0a7c52d6b7a1 sync.example.com --root-key 02… --client notes",
        "Add a space of another server.")
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var rootKey: String?
  var client = SyncOperations.defaultClient
  var space = ""
  var server: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option(
      "root-key", \.rootKey, .string(bytes: 66...66),
      "Root public key of the space: a compressed P-256 point in hexadecimal.")
    arguments.option("client", \.client, .string(bytes: 1...1023), "Client id of the space's application.")
    arguments.argument("SPACE", \.space, .string(bytes: 32...45), "Id of the space.")
    arguments.argument(
      "SERVER", \.server, .string(bytes: 1...512), "Domain or URL of the home server; default: this server.")
  }

  func execute(_ console: Console) async throws {
    let home = SyncOperations.Home(space: space, server: server, rootKey: rootKey, client: client)
    try await options.callSyncServer(SyncOperations.setHome, home, console)
    try console.print("home server of \(space): \(server ?? "this server")")
  }
}
