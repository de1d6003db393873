import CommandLine
import Configuration
import Core
import Crypto
import Database
import Disk
import Node
import Projections
import Runtime
import Sync
import SyncGateway

/// The commands under `varve sync`.
enum SyncCommands {
  static let node = CommandNode.group(
    "sync", "Run a sync server with betterbase-sync's settings, and manage its spaces and keys.",
    purpose: """
      Every node is a sync server if sync.http.listen is set. These are the commands of betterbase-sync, \
      with its environment variables, and commands for operators. Without --config, DATABASE_URL selects the \
      database for the read models.
      """,
    [
      .command(SyncTryCommand.self), .command(SyncServeCommand.self), .command(SyncMigrateCommand.self),
      .command(FederationKeygenCommand.self), .command(FederationKeysCommand.self),
      .command(FederationRetireCommand.self), .command(SyncHomeCommand.self),
      .command(SyncImportCommand.self), .command(SyncExportCommand.self), .command(SyncRenewCommand.self),
    ])
}

/// A command on the spaces of a sync server.
protocol SpacesCommand: DataCommand {
  var options: ConfigurationOptions { get }
  /// Overrides the variable DATABASE_URL.
  var databaseURL: String? { get }
  /// True if the command creates a missing log and topic; otherwise that is an error.
  var mayCreate: Bool { get }
}

extension SpacesCommand {
  var databaseURL: String? { nil }
  var mayCreate: Bool { false }

  /// Locks the log, opens the spaces, runs `body`, and closes everything.
  func withSpaces<Result: Sendable>(
    _ console: Console, _ body: (DomainService<SyncDomain>, NodeConfiguration) async throws -> Result
  ) async throws -> Result {
    var options = options
    var variables = console.environment
    if let databaseURL { variables["DATABASE_URL"] = databaseURL }
    if options.file == nil { options.defaults = try BetterbaseEnvironment(variables).databaseFlags() }
    let configuration = try options.load(console).value
    let hint = "name the sync server's data directory with --data"
    try configuration.requireOwnEvents()
    if !mayCreate && configuration.eventLog.engine == .segments {
      try LogDirectories(data: FilePath(configuration.data)).requireLog(hint: hint)
    }
    let missing = mayCreate ? nil : CommandFailure(.data, "the log has no topic sync", hint: hint)
    let spaces = try SyncDomain(configuration.sync.policy)
    return try await WritableDomain.with(spaces, configuration, missing: missing) { domain in
      try await body(domain.service, configuration)
    }
  }
}

struct SyncServeCommand: Command {
  static let about = CommandDescription(
    "serve", "Run a sync server with the environment variables of betterbase-sync.",
    purpose: """
      Supports TRUSTED_ISSUERS, LISTEN_ADDR, DATABASE_URL, AUDIENCES, IDENTITY_HASH_KEY, \
      FILE_STORAGE_BACKEND, FILE_S3_…, FEDERATION_… and the others. The server is a node with its event log \
      in the data directory; without DATABASE_URL its read models are there too. --set and --config override \
      the variables.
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

struct SyncMigrateCommand: SpacesCommand {
  static let about = CommandDescription(
    "migrate", "Create or upgrade the event log and read models of a sync server.",
    purpose: """
      A server does the same at start. Needs the data directory's lock, so no node may be running on it.
      """,
    examples: [CommandExample("varve sync migrate --data /srv/sync", "Prepare the first start.")],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var mayCreate: Bool { true }

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await withSpaces(console) { _, _ in }
    try console.print("migrations complete")
  }
}

struct SyncRenewCommand: SpacesCommand {
  static let about = CommandDescription(
    "renew", "Make all apps pull everything again, after a restore or a loss of events.",
    purpose: """
      Apps have cursors of changes that the log has lost, and would ignore new changes with the same cursors. \
      This gives all records and files later ones. Needs the data directory's lock, so no node may be running on it.
      """,
    examples: [
      CommandExample("varve sync renew --data /srv/sync", "Prepare the first start after a restore.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    // No space has had a change for each millisecond since 1970. Unlike a fixed step, the time is also later than the cursors of
    // an earlier renewal that the log has lost.
    let now = SystemTime().wall.milliseconds
    let count = try await withSpaces(console) { spaces, _ in
      var (count, last): (Int, SpaceID?) = (0, nil)
      while true {
        let previous = last
        let page = try await spaces.read { tables throws(DatabaseError) in
          try await SyncQueries(tables).spaces(after: previous)
        }
        if page.isEmpty { return count }
        for space in page where space.homeServer == nil {
          let cursor = SpaceCursor(max(now, space.cursor.value + 1))
          try await spaces.submit(.change(space.id, .renewCursors(after: cursor), by: Caller()))
          count += 1
        }
        last = page.last?.id
      }
    }
    try console.print("renewed spaces: \(count)")
  }
}

struct SyncHomeCommand: SpacesCommand {
  static let about = CommandDescription(
    "home", "Set the home server of a space.",
    purpose: """
      Users of this server then subscribe, push and pull there through this server. Without SERVER the space \
      moves back to this server, in the state that it has here. A space that does not exist here yet needs \
      --root-key. Needs the data directory's lock, so no node may be running on it.
      """,
    examples: [
      CommandExample(
        "varve sync home 6b1f0c2e-2f0f-4b6c-9d58-0a7c52d6b7a1 sync.example.com --root-key 02… --client notes",
        "Add a space of another server.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var rootKey: String?
  var client = "federation"
  var space = ""
  var server: String?
  var mayCreate: Bool { rootKey != nil }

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
    let id: SpaceID
    do {
      id = try SpaceID(parsing: space)
    } catch {
      throw CommandFailure(.usage, "SPACE is not a space id: \(error)")
    }
    if let server, PeerAddress(server) == nil {
      throw CommandFailure(.usage, "SERVER is neither a domain nor a URL")
    }
    let key = try rootKey.map(Self.parseRootKey)
    try await withSpaces(console) { spaces, _ in
      if let key {
        do throws(CommandError<SyncError>) {
          try await spaces.submit(.createSpace(id, client: client, rootKey: key))
        } catch .refused(.spaceExists) {
          // The command may be repeated.
        }
      }
      try await spaces.submit(.setHomeServer(id, server))
    }
    try console.print("home server of \(id): \(server ?? "this server")")
  }

  private static func parseRootKey(_ text: String) throws(CommandFailure) -> FixedBytes<33> {
    do {
      let bytes = try Hex.decode(text)
      return try P256.PublicKey(bytes.readable).compressed
    } catch {
      throw CommandFailure(
        .usage, "--root-key is not a compressed P-256 point in hexadecimal: \(error)")
    }
  }
}
