import CommandLine
import Configuration
import Features
import Node
import Runtime

struct SyncTryCommand: Command {
  static let about = CommandDescription(
    "try", "Run a sync server with trial accounts, for developing apps.",
    purpose: """
      Users log in with a name only, so the server accepts connections from this computer only. It is a node with its \
      event log, the users and their keys in the data directory. The admin port is any free port. VARVE_… variables \
      apply as for `varve serve`.
      """,
    examples: [
      CommandExample("varve sync try", "Run a server on port 5379 with its data in ./data."),
      CommandExample(
        "varve sync try --data notes --listen 127.0.0.1:5400", "Use another directory and port."),
    ],
    exitCodes: ServeCommand.about.exitCodes)

  var data = "./data"
  var address = ListenAddress.tcp(HostPort(host: "127.0.0.1", port: 5379))

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option("data", short: "d", \.data, .directory, "Data directory.")
    arguments.option("listen", \.address, .listenAddress, "Loopback address to listen on.")
  }

  func run(_ console: Console) async throws {
    var options = ConfigurationOptions()
    options.data = data
    options.defaults = [
      ConfigurationFlag("--listen", key: "sync.http.listen", value: "['\(address)']"),
      ConfigurationFlag("varve sync try", key: "sync.trial_accounts", value: "true"),
    ]
    if console.environment["VARVE_ADMIN_LISTEN"] == nil {
      // With a fixed port it could not run beside another node.
      options.defaults.append(ConfigurationFlag("varve sync try", key: "admin.listen", value: "127.0.0.1:0"))
    }
    let started = try options.loadWithSources(console)
    let notice = { @Sendable (console: Console, addresses: [SocketAddress]) in
      Self.notice(console, addresses, data: started.value.data)
    }
    try NodeRun(started: started, isQuiet: false, notice: notice).run(console)
  }

  private static func notice(_ console: Console, _ addresses: [SocketAddress], data: String) -> String {
    let domain = addresses.compactMap(\.port).first.map { "localhost:\($0)" } ?? "localhost"
    return """
      \(console.styled("Varve \(VarveVersion.text)", .bold)) is a sync server for apps on this computer.

        address  http://\(domain)/
        data     \(data)

      Put this into your app, and log in with any name:

        domain: "\(domain)"

      docs/guides/sync/server.md#trying-it has more. Stop with Ctrl-C.

      """
  }
}
