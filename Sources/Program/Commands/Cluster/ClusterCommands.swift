import AdminGateway
import CommandLine
import Core
import Node
import Operations
import Runtime
import Topology

/// The commands under `varve cluster`.
enum ClusterCommands {
  static let node = CommandNode.group(
    "cluster", "Manage the cluster: replication, nodes and storage policies.",
    purpose: """
      To make a cluster, run `init --advertise` on the first node. For each further node, get a `token` and `join` \
      with it. Every data node has a copy of the event log. Nodes, disks and policies are events in the topic \
      `cluster` of that log. `varve files disk` manages the disks.
      """,
    [
      .command(ClusterInitCommand.self), .command(ClusterTokenCommand.self),
      .command(ClusterJoinCommand.self), .command(ClusterReplaceKeysCommand.self),
      .command(ClusterStatusCommand.self), .command(ClusterTransferCommand.self),
      .group(
        "node", "List, update, drain and remove nodes.",
        [
          .command(NodeListCommand.self), .command(NodeShowCommand.self),
          .command(NodeUpdateCommand.self), .command(NodeDrainCommand.self),
          .command(NodeReactivateCommand.self), .command(NodeRemoveCommand.self),
        ]),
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
      Creates the data directory and its log if they are missing. The storage policy applies to all paths that have no \
      policy of their own. Its defaults are files.data_chunks, files.parity_chunks and files.stripe. With --advertise \
      the node, which must be stopped, becomes the first node of a cluster that replicates its log. The node keeps its \
      data, and needs etcd from then on.
      """,
    examples: [
      CommandExample("varve cluster init lake --data ./data", "4+2 shards and stripes of 1 MiB."),
      CommandExample("varve cluster init lake --advertise 10.0.0.1 --name alpha", "Let other nodes join."),
      CommandExample(
        "varve cluster init lake --data-chunks 8 --parity-chunks 4 --stripe '4 MiB'",
        "Survives the loss of any 4 shards."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var policy = CodingOptions()
  var advertised: String?
  var nodeName: String?
  var name = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.group(\.policy)
    arguments.option("advertise", \.advertised, .advertised, ClusterJoinCommand.advertiseMeaning)
    arguments.option("name", \.nodeName, .clusterName, ClusterJoinCommand.nameMeaning)
    arguments.rule("--name needs --advertise") { $0.nodeName == nil || $0.advertised != nil }
    arguments.argument(
      "NAME", \.name, .string(bytes: 1...TopologyLimits.nameBytesMaximum), "Name of the cluster.")
  }

  func execute(_ console: Console) async throws {
    var request = ClusterAPI.Creation(
      name: name, dataShards: policy.dataShards, parityShards: policy.parityShards,
      stripeBytes: policy.stripe?.bytes)
    request.advertise = advertised
    request.nodeName = nodeName
    // A single node that becomes a cluster may keep the name that it has, which a warning then says.
    let subject = advertised == nil ? "cluster \(name)" : "cluster"
    try await options.report(ClusterOperations.create, request, console) {
      $0.text("\(subject) created: \($0.cluster ?? "")")
    }
  }
}

struct ClusterStatusCommand: DataCommand {
  static let about = CommandDescription(
    "status", "Show a summary of the cluster.",
    purpose: """
      In a cluster that replicates its log, the command shows the leader, the nodes in sync and etcd's members, and \
      exits with 69 if there is no leader. Otherwise it shows nodes, disks and capacity. The writable capacity counts \
      the online disks of active nodes, without their reserved space. The second figure is the space for file contents \
      after parity, under the policy of /.
      """,
    examples: [
      CommandExample("varve cluster status --data ./data", "A summary for people."),
      CommandExample("varve cluster status --json", "A summary for programs."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var waitsForLeader = false
  var waitsForAll = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("wait", \.waitsForLeader, "Wait until the node runs, and its cluster has a leader.")
    arguments.flag("wait-all", \.waitsForAll, "Also wait until all nodes are up and in sync.")
  }

  /// Returns nil when there is nothing to wait for.
  private func obstacle(_ console: Console) async throws -> String? {
    do {
      let response = try await options.node.with(console) {
        try await $0.callIfRunning(ReplicationOperations.status, Nothing())
      }
      guard let response else { return "the node is stopped, or has not entered its cluster yet" }
      guard let status = response.replication else { return nil }
      return status.obstacle ?? status.leaderOutage ?? (waitsForAll ? status.unsettled : nil)
    } catch let failure as CommandFailure where [.unavailable, .temporary].contains(failure.code) {
      return failure.messages.first ?? "the node does not respond"
    }
  }

  func execute(_ console: Console) async throws {
    var last: String?
    while waitsForLeader || waitsForAll, let reason = try await obstacle(console) {
      if exchange(&last, with: reason) != reason {
        try console.note(TerminalText.sanitized("waiting: \(reason)"))
      }
      try await SystemTime().sleep(for: .milliseconds(200))
    }
    func print(_ value: some Encodable, _ text: String) throws {
      if options.isJSON { try console.printJSON(value) } else { try console.print(text) }
    }
    try await options.node.with(console) { session in
      guard let status = try await session.call(ReplicationOperations.status, Nothing()).replication else {
        let summary = try await session.call(ClusterOperations.status, Nothing())
        return try print(summary, summary.text)
      }
      try print(status, status.text)
      if let obstacle = status.obstacle {
        let state =
          status.unfollowedLeader.map { "this node does not follow the leader \($0)" } ?? "there is no leader"
        throw CommandFailure(
          .unavailable, "\(state): \(obstacle)",
          hint:
            "the table shows the last known states; if nodes are lost for good, see docs/operating/recovery.md"
        )
      }
      if let outage = status.leaderOutage { throw CommandFailure(.unavailable, outage) }
    }
  }
}
