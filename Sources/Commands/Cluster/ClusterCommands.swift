import Cluster
import CommandLine
import Configuration
import Core
import Database
import JSON
import Node
import Projections
import RecordStreams

/// The commands under `varve cluster`.
enum ClusterCommands {
  static let node = CommandNode.group(
    "cluster", "Manage the cluster: nodes, disks and storage policies.",
    purpose: """
      Every change is an event in the topic `cluster` of the event log. Commands that only read work beside \
      a running node. Commands that change the cluster need the data directory's lock, so no node may be \
      running on it.
      """,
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

/// The options of all cluster commands.
struct ClusterOptions: ArgumentGroup {
  var configuration = ConfigurationOptions()
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.configuration)
    arguments.flag("json", \.isJSON, "Print JSON, one object per line.")
  }

  private func access() throws -> DomainAccess<ClusterDomain> {
    DomainAccess(
      domain: try ClusterDomain(), name: "the cluster's read models",
      creation: "`varve cluster init NAME` creates a cluster in it",
      updater: "a node at start, or a command that changes the cluster,", missing: ClusterError.noCluster)
  }

  /// Opens the cluster's read models, which needs no lock.
  func read<Result: Sendable>(
    _ console: Console, _ body: (ReadOnlyModel) async throws -> Result
  ) async throws -> Result {
    try await access().read(configuration, console, body)
  }

  /// Submits a command to the cluster and prints the result.
  ///
  /// - Parameters:
  ///   - mayCreate: creates a missing log; otherwise that is an error.
  ///   - command: creates the command, after looking up what it refers to.
  ///   - message: the result for people.
  func submit(
    _ console: Console, mayCreate: Bool = false,
    _ command: (DomainService<ClusterDomain>) async throws -> ClusterCommand,
    message: (ClusterDomain.Reply) -> String
  ) async throws {
    let reply = try await access().write(configuration, console, mayCreate: mayCreate) { cluster in
      try await cluster.submit(try await command(cluster)).reply
    }
    if !isJSON { return try console.print(message(reply) + (reply.unchanged ? " (no change)" : "")) }
    try console.printJSON { writer in
      writer.beginObject()
      writer.member("changed", !reply.unchanged)
      if let id = ClusterID(bytes: reply.clusterID) { writer.member("cluster", id.description) }
      if let id = NodeID(bytes: reply.nodeID) { writer.member("node", id.description) }
      if !reply.diskIds.isEmpty {
        writer.key("disks")
        writer.beginArray()
        for bytes in reply.diskIds { if let id = DiskID(bytes: bytes) { writer.string(id.description) } }
        writer.endArray()
      }
      if let id = PolicyID(bytes: reply.policyID) { writer.member("policy", id.description) }
      writer.endObject()
    }
  }
}

struct ClusterInitCommand: DataCommand {
  static let about = CommandDescription(
    "init", "Create the cluster.",
    purpose: """
      Creates the data directory and its log if they are missing. The given storage policy applies to all \
      paths without their own; its defaults are files.data_chunks, files.parity_chunks and files.stripe. Needs the data directory's lock.
      """,
    examples: [
      CommandExample("varve cluster init lake --data ./data", "4+2 shards and stripes of 1 MiB."),
      CommandExample(
        "varve cluster init lake -k 8 -m 4 --stripe '4 MiB'", "Survives the loss of any 4 shards."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ClusterOptions()
  var policy = CodingOptions()
  var name = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.group(\.policy)
    arguments.argument(
      "NAME", \.name, .string(bytes: 1...ClusterLimits.nameBytesMaximum), "Name of the cluster.")
  }

  func execute(_ console: Console) async throws {
    let files = try options.configuration.load(console.environment).value.files
    let defaults = ErasureCoding(
      dataShards: files.dataChunks, parityShards: files.parityChunks, stripeBytes: files.stripeBytes)
    let command = ClusterCommand.create(name: name, policy: policy.coding(defaults: defaults))
    // Validate before anything is created on disk.
    try command.check()
    try await options.submit(console, mayCreate: true) { _ in
      command
    } message: { reply in
      "cluster \(name) created: \(ClusterID(bytes: reply.clusterID)?.description ?? "")"
    }
  }
}

struct ClusterStatusCommand: DataCommand {
  static let about = CommandDescription(
    "status", "Show a summary of the cluster: nodes, disks, capacity.",
    purpose: """
      Works beside a running node. The writable capacity is that of online disks on active nodes, without \
      their reserved space; the second figure is what remains for file contents under the policy of /.
      """,
    examples: [
      CommandExample("varve cluster status --data ./data", "A summary for people."),
      CommandExample("varve cluster status --json", "A summary for programs."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ClusterOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    let summary = try await options.read(console) { cluster in
      try await cluster.query { queries throws(DatabaseError) in try await queries.summary() }
    }
    guard let summary else { throw ClusterError.noCluster }
    if options.isJSON { return try console.printJSON { Self.write(summary, to: &$0) } }
    try console.write(Self.text(summary))
  }

  private static func text(_ summary: ClusterSummary) -> String {
    func counts<State: Hashable>(_ states: [State], _ counts: [State: Int], _ name: (State) -> String)
      -> String
    {
      let parts = states.compactMap { state in counts[state].map { "\($0) \(name(state))" } }
      return parts.isEmpty ? "none" : parts.joined(separator: ", ")
    }
    func size(_ bytes: Int) -> String { ByteSize(bytes: bytes).approximate }
    return """
      cluster   \(summary.name)
      id        \(summary.id)
      created   \(RecordFormatter.time(summary.created))
      nodes     \(counts(NodeState.allCases, summary.nodes, \.rawValue))
      disks     \(counts(DiskState.allCases, summary.disks, \.description))
      capacity  \(size(summary.totalBytes)), \(size(summary.freeBytes)) free
      writable  \(size(summary.writableBytes)): \(size(summary.writableDataBytes)) of files
      policies  \(summary.policies); that of / is \(summary.policy) with stripes of \(summary.policy.stripe)

      """
  }

  private static func write(_ summary: ClusterSummary, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("id", summary.id.description)
    writer.member("name", summary.name)
    writer.member("created_at", summary.created)
    writer.key("nodes")
    writer.beginObject()
    for state in NodeState.allCases { writer.member(state.rawValue, summary.nodes[state, default: 0]) }
    writer.endObject()
    writer.key("disks")
    writer.beginObject()
    for state in DiskState.allCases { writer.member(state.description, summary.disks[state, default: 0]) }
    writer.endObject()
    writer.member("total_bytes", summary.totalBytes)
    writer.member("free_bytes", summary.freeBytes)
    writer.member("writable_bytes", summary.writableBytes)
    writer.member("writable_data_bytes", summary.writableDataBytes)
    writer.member("policies", summary.policies)
    writer.endObject()
  }
}
