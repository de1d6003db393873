import AdminGateway
import CommandLine
import Configuration
import Disk
import HTTPServer
import Node
import Observability
import Runtime

struct ServeCommand: Command {
  static let about = CommandDescription(
    "serve", "Run a node.",
    purpose: """
      Creates the data directory if it is missing, and locks it. SIGTERM or SIGINT stops the node after open \
      requests have finished; a second signal stops it at once. SIGHUP reopens the log file and reloads \
      certificates and keys.
      """,
    examples: [
      CommandExample("varve serve --data ./data", "Run a node with the default configuration."),
      CommandExample(
        "varve serve -c /etc/varve.yaml --set log.level=info,net=debug",
        "Use a configuration file and override a key."),
      CommandExample(
        "varve serve --set admin.listen=unix:/run/varve.sock", "Serve the admin port on a Unix socket."),
    ],
    exitCodes: [.unavailable, .internalError, .cannotCreate, .temporary, .configuration])

  var options = ConfigurationOptions()
  var isQuiet = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("quiet", short: "q", \.isQuiet, "Print no banner.")
  }

  func run(_ console: Console) async throws {
    try NodeRun(configuration: try options.load(console).value, isQuiet: isQuiet).run(console)
  }
}

/// Runs a node with a configuration.
struct NodeRun {
  let configuration: NodeConfiguration
  let isQuiet: Bool
  /// The text to print instead of the banner, made from the addresses of the sync server.
  var notice: (@Sendable (Console, [SocketAddress]) -> String)?

  /// Runs the node and exits the process.
  func run(_ console: Console) throws {
    let data = try openDataDirectory(configuration)
    let dependencies = try NodeDependencies(configuration)
    dependencies.logger.info(
      "starting",
      [
        "version": .string(VarveVersion.text), "data": .string(data.path.string),
        "loops": .int(dependencies.group.loops.count),
      ])
    let node = try dependencies.node(shutdownDeadline: configuration.shutdown.deadline)
    if !isQuiet { printBannerWhenReady(console, node, dependencies, data: data.path, isNew: data.isNew) }
    // `run` blocks the main thread, which receives the signals.
    let end = try node.run()
    try data.release()
    node.exit(with: end)
  }

  private func printBannerWhenReady(
    _ console: Console, _ node: Node, _ dependencies: NodeDependencies, data: FilePath, isNew: Bool
  ) {
    node.onReady { [configuration, notice] in
      let banner = Banner(
        data: data, isNew: isNew,
        admin: Banner.Gateway(
          name: "admin", addresses: dependencies.admin.addresses, isEncrypted: dependencies.admin.isEncrypted),
        gateways: [
          Banner.Gateway(
            name: "grpc", addresses: dependencies.grpc.addresses,
            isEncrypted: configuration.grpc.tls.isEnabled),
          Banner.Gateway(
            name: "kafka", addresses: dependencies.kafka.addresses, isEncrypted: false, path: nil),
          Banner.Gateway(
            name: "sync", addresses: dependencies.sync.addresses,
            isEncrypted: configuration.sync.http.tls.isEnabled),
          Banner.Gateway(
            name: "bangumi", addresses: dependencies.catalogue.addresses,
            isEncrypted: configuration.bangumi.http.tls.isEnabled, path: "/docs"),
        ], program: ProgramLocation.command(environment: console.environment),
        mounts: dependencies.files.service == nil ? [] : configuration.files.mounts)
      do throws(CommandLineError) {
        try console.write(notice?(console, dependencies.sync.addresses) ?? banner.text(for: console))
      } catch {
        // A closed standard output is no reason to stop.
        dependencies.logger.debug("printing banner failed", ["cause": .error(error)])
      }
    }
  }

  private func openDataDirectory(_ configuration: NodeConfiguration) throws(CommandFailure) -> DataDirectory {
    do throws(FileError) {
      return try DataDirectory(LocalFileSystem(), at: FilePath(configuration.data), time: SystemTime())
    } catch .locked(let path, let holder) {
      throw CommandFailure(
        .cannotCreate, FileError.locked(path: path, holder: holder).description,
        hint: "stop that process, or choose another directory with --data")
    } catch {
      throw CommandFailure(.cannotCreate, "opening the data directory failed: \(error)")
    }
  }
}
