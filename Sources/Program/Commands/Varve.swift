import CommandLine
import Configuration
import Features
import Glibc
import Node
import Observability
package import Operations
import Runtime
import VolumeServerNode

/// The program `varve` and the list of its commands.
package enum Varve {
  /// The program hands in the console's pages, so that a change of a page does not recompile the commands.
  static let consolePages = LockedValue<ConsoleGate.Pages?>(nil)

  package static func main(console: ConsoleGate.Pages? = nil) async {
    consolePages.withLock { $0 = console }
    // Block signals before any thread starts, because threads inherit the signal mask.
    ProcessSignals.block()
    DescriptorBudget.raiseProcessLimit()
    Allocator.limitArenas()
    if let code = await runVolumeServer() { exit(code.rawValue) }
    exit(await program.run().rawValue)
  }

  /// Runs a volume server if the command line requests one; its flags have SeaweedFS's syntax. Returns nil for other
  /// commands.
  private static func runVolumeServer() async -> ExitCode? {
    guard let name = CommandLine.arguments.first else { return nil }
    do {
      let input = try ProcessContext.current(prefix: "WEED_")
      guard VolumeArguments.isVolumeServer(program: name, input.arguments) else { return nil }
      return await VolumeCommand.run(input)
    } catch {
      // `program.run` reports the same error.
      return nil
    }
  }

  static let program = Program(
    name: "varve", version: VarveVersion.withProfile,
    summary: "A storage and sync server that is built on an event log.",
    purpose: """
      Replay the log to rebuild state, consume its tables from other services, and run gateways behind a load \
      balancer. To begin, run `varve serve`, and declare tables of your own in SQL with `varve projections new`.
      """,
    environmentPrefix: NodeConfiguration.environmentPrefix,
    commands: commands)

  static let commands: [CommandNode] = headings.flatMap { heading in
    heading.commands.map { $0.listed(under: heading.title) }
  }

  /// The first heading has what a newcomer needs, and at most 15 commands.
  private static let headings: [(title: String, commands: [CommandNode])] = [
    (
      "Commands",
      [
        .command(ServeCommand.self), .command(StatusCommand.self), LogCommands.node, ProjectionCommands.node,
        .command(QueryCommand.self), FilesCommands.node, .command(MountCommand.self), ClusterCommands.node,
        BackupCommands.node, .command(RecoverCommand.self), AccessCommands.node, ConsoleCommands.node, config,
      ]
    ),
    (
      "Other services",
      [
        SyncCommands.node, .command(VolumeCommand.self), VolumesCommands.node, BridgeCommands.node,
        CaptureCommands.node, BangumiCommands.node,
      ]
    ),
    (
      "Monitoring and maintenance",
      [
        .command(HealthCommand.self), JobCommands.node, MonitoringCommands.connections,
        MonitoringCommands.logging, MonitoringCommands.alerts, .command(AuditCommand.self),
        ScrubCommands.node,
        .command(ReplayCommand.self),
      ]
    ),
    ("Under the names of the programs that Varve replaces", BangumiCommands.originalNames),
    ("Help in the shell", [.command(ManCommand.self)]),
  ]

  private static let config = CommandNode.group(
    "config", "Show the configuration and its keys.",
    [.command(ConfigShowCommand.self), .command(ConfigSchemaCommand.self), .command(ConfigCheckCommand.self)])
}
