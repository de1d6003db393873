import AdminGateway
import Cluster
import CommandLine
import Node

/// The commands under `varve cluster`.
enum ClusterCommands {
  static let node = CommandNode.group(
    "cluster", "Manage the cluster: nodes, disks and storage policies.",
    purpose: "Every change is an event in the topic `cluster` of the event log.",
    [
      .command(ClusterInitCommand.self), .command(ClusterStatusCommand.self),
      .group(
        "node", "Add, list, update, drain and remove nodes.",
        [
          .command(NodeJoinCommand.self), .command(NodeListCommand.self), .command(NodeShowCommand.self),
          .command(NodeUpdateCommand.self), .command(NodeDrainCommand.self),
          .command(NodeReactivateCommand.self), .command(NodeRemoveCommand.self),
        ]),
      .group(
        "disk", "Add, list and update disks.",
        purpose: "`varve files disk retire` retires a disk, after it has moved its chunks to others.",
        [.command(DiskAddCommand.self), .command(DiskListCommand.self), .command(DiskUpdateCommand.self)]),
      .group(
        "policy", "Set, show and remove storage policies of paths.",
        [
          .command(PolicySetCommand.self), .command(PolicyGetCommand.self), .command(PolicyListCommand.self),
          .command(PolicyRemoveCommand.self),
        ]),
    ])
}

struct ClusterInitCommand: DataCommand {
  static let about = CommandDescription(
    "init", "Create the cluster.",
    purpose: """
      Creates the data directory and its log if they are missing. The given storage policy applies to all \
      paths without their own; its defaults are files.data_chunks, files.parity_chunks and files.stripe.
      """,
    examples: [
      CommandExample("varve cluster init lake --data ./data", "4+2 shards and stripes of 1 MiB."),
      CommandExample(
        "varve cluster init lake --data-chunks 8 --parity-chunks 4 --stripe '4 MiB'",
        "Survives the loss of any 4 shards."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var policy = CodingOptions()
  var name = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.group(\.policy)
    arguments.argument(
      "NAME", \.name, .string(bytes: 1...ClusterLimits.nameBytesMaximum), "Name of the cluster.")
  }

  func execute(_ console: Console) async throws {
    let request = ClusterAPI.Creation(
      name: name, dataShards: policy.dataShards, parityShards: policy.parityShards,
      stripeBytes: policy.stripe?.bytes)
    try await options.report(ClusterOperations.create, request, console) {
      $0.text("cluster \(name) created: \($0.cluster ?? "")")
    }
  }
}

struct ClusterStatusCommand: DataCommand {
  static let about = CommandDescription(
    "status", "Show a summary of the cluster: nodes, disks, capacity.",
    purpose: """
      The writable capacity is that of online disks on active nodes, without \
      their reserved space; the second figure is what remains for file contents under the policy of /.
      """,
    examples: [
      CommandExample("varve cluster status --data ./data", "A summary for people."),
      CommandExample("varve cluster status --json", "A summary for programs."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.report(ClusterOperations.status, Nothing(), console, text: \.text)
  }
}
