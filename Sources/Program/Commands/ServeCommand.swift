import CommandLine
import Disk
import Features
import Glibc
import Membership
import Node
import Observability
import Operations
import Runtime

struct ServeCommand: Command {
  static let about = CommandDescription(
    "serve", "Run a node.",
    purpose: """
      Creates the data directory if it is missing, and locks it. SIGTERM or SIGINT stops the node after open \
      requests have finished; a second signal stops it at once. SIGHUP reopens the log file and reloads \
      certificates, tokens and other secrets.
      """,
    examples: [
      CommandExample("varve serve --data ./data", "Run a node with the default configuration."),
      CommandExample(
        "varve serve -c /etc/varve.yaml --set logging.level=info,net=debug",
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
    var options = options
    try options.adoptInheritedSockets()
    try NodeRun(started: try options.loadWithSources(console), isQuiet: isQuiet).run(console)
  }
}

/// Runs a node with a configuration.
struct NodeRun {
  let started: StartedConfiguration
  let isQuiet: Bool
  /// The text to print instead of the banner, made from the addresses of the sync server.
  var notice: (@Sendable (Console, [SocketAddress]) -> String)?

  /// Runs the node and exits the process.
  func run(_ console: Console) throws {
    let configuration = started.value
    try DataDirectory.requireAccess(to: configuration.dataPath)
    try configuration.logDirectories.requireOwnFormat()
    guard try enterCluster(console) else { return }
    guard let data = try openDataDirectory(configuration, console) else { return }
    let features = try Features(Features.ofServer, of: configuration)
    try features.context.adopt(started)
    if let pages = Varve.consolePages.withLock({ $0 }) { features.context.provide(pages) }
    features.context.logger("node").info(
      "starting",
      [
        "version": .string(VarveVersion.withProfile), "data": .string(data.path.string),
        "loops": .int(features.context.loops.loops.count),
      ])
    let group = try features.context.serviceGroup(features.services, shutdown: configuration.shutdown)
    if !isQuiet { printBannerWhenReady(console, group, features, data: data.path, isNew: data.isNew) }
    // `run` blocks the main thread, which receives the signals.
    let end = try group.run()
    // A node that restarts stays named in the lock file, so that commands wait for the node.
    if end == .stopped { features.context.provided(ProcessRestart.self).first?.finishTransfer() }
    try data.release()
    group.exit(with: end)
  }

  /// Returns false if the process was stopped while it waited for the other nodes.
  private func enterCluster(_ console: Console) throws -> Bool {
    do {
      return try started.value.enroll { try console.note("varve: \(TerminalText.sanitized($0))") }
    } catch {
      throw CommandFailure(describing: error) ?? error
    }
  }

  private func printBannerWhenReady(
    _ console: Console, _ group: ServiceGroup, _ features: Features, data: FilePath, isNew: Bool
  ) {
    group.onReady { [notice] in
      let listeners = features.listeners
      let gate = features.context.provided(ConsoleGate.self).first
      // Output that goes to a file or to a collector of logs has other readers than the owner.
      let link = console.outputTraits.isTerminal ? gate?.makeOwnerLink(validSeconds: Banner.linkSeconds) : nil
      let banner = Banner(
        data: data, isNew: isNew, listeners: listeners,
        program: ProgramLocation.command(environment: console.environment),
        consoleURL: gate?.url, signInPath: link)
      let sync = listeners.first { $0.name == "sync" }?.addresses ?? []
      do {
        try console.write(notice?(console, sync) ?? banner.text(for: console))
      } catch {
        // A closed standard output is no reason to stop.
        features.context.logger("node").debug("printing banner failed", ["cause": .error(error)])
      }
    }
  }

  /// Returns nil if the process was stopped while it waited for the disk.
  private func openDataDirectory(_ configuration: NodeConfiguration, _ console: Console) throws
    -> DataDirectory?
  {
    // A node of a cluster restarts by itself. A command may take the lock in that moment, or the disk may still be failing.
    var attempts = configuration.isInCluster ? 100 : 0
    while attempts > 0 {
      do throws(FileError) {
        return try DataDirectory(LocalFileSystem(), at: configuration.dataPath, time: SystemTime())
      } catch {
        let isFailing = error.number == .inputOutput
        if isFailing { try console.note("varve: waiting for the disk: \(error)") } else { attempts -= 1 }
        usleep(isFailing ? 1_000_000 : 20_000)
      }
      if ClusterBootstrap.isAskedToStop { return nil }
    }
    do {
      return try DataDirectory(LocalFileSystem(), at: FilePath(configuration.data), time: SystemTime())
    } catch .locked(let path, let holder) {
      throw CommandFailure(
        .temporary, FileError.locked(path: path, holder: holder).description,
        hint: "stop that process, or choose another directory with --data")
    } catch {
      throw CommandFailure(.cannotCreate, "opening the data directory failed: \(error)")
    }
  }
}
