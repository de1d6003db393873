import AdminGateway
import CommandLine
import Core
import Node
import Operations
import Runtime

struct ClusterTokenCommand: DataCommand {
  static let about = CommandDescription(
    "token", "Print a token with which one node can join.",
    purpose: """
      Run this command on any running data node. The token can be used once, and expires after an hour or when a node \
      is removed. The token gives access to all data and to the cluster's keys, so treat it like a password.
      """,
    examples: [
      CommandExample("varve cluster token --data ./data", "Print a token for `varve cluster join`.")
    ],
    exitCodes: [.data] + ExitCodes.runningNode)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.report(ReplicationOperations.token, Nothing(), console, text: \.token)
  }
}

struct ClusterReplaceKeysCommand: DataCommand {
  static let about = CommandDescription(
    "replace-keys", "Replace the keys that the nodes share.",
    purpose: """
      Use this command after a data directory or a backup has leaked. Run it on a single node, or on any running data \
      node of a cluster. All sessions of the console end, and local.psk changes. Principals and signing keys work \
      until you replace them too.
      """,
    examples: [CommandExample("varve cluster replace-keys --data ./data", "Replace the keys on all nodes.")],
    exitCodes: [.data] + ExitCodes.runningNode)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.report(ReplicationOperations.replaceKeys, Nothing(), console) { _ in
      "keys replaced; now give each principal a new secret, and replace the signing keys of federation"
    }
  }
}

struct ClusterJoinCommand: DataCommand {
  static let advertiseMeaning =
    "Address at which other nodes reach this one; default port: 4001. The next three ports are used too."
  static let nameMeaning = "Name of this node; default: the advertised host."

  static let about = CommandDescription(
    "join", "Prepare an empty data directory as a new node of a cluster.",
    purpose: """
      `varve serve` then copies the log from the leader. An interrupted join can be repeated. A node that was \
      removed, or left out by `varve recover`, can join again; its log and tables are moved aside.
      """,
    examples: [
      CommandExample(
        "varve cluster join TOKEN --advertise 10.0.0.2 --name beta", "Add a node with a copy of the log."),
      CommandExample(
        "varve cluster join TOKEN --advertise 10.0.0.3 --witness", "Add a third vote to two nodes."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var advertised = ""
  var name: String?
  var isWitness = false
  var replaces = false
  var token = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption("advertise", \.advertised, .advertised, advertiseMeaning)
    arguments.option("name", \.name, .clusterName, nameMeaning)
    arguments.flag("witness", \.isWitness, "Keep no data, and only take part in etcd.")
    arguments.flag("replace", \.replaces, "Remove the lost node that has this name, and take its place.")
    arguments.argument("TOKEN", \.token, .string(bytes: 1...4096), "The output of `varve cluster token`.")
  }

  func execute(_ console: Console) async throws {
    let request = ReplicationAPI.Joining(
      token: token, advertise: advertised, name: name, witness: isWitness, replace: replaces)
    try await options.report(ReplicationOperations.join, request, console) { joined in
      TerminalText.sanitized(
        "node \(joined.node) joined the cluster \(joined.cluster); start it with `varve serve`")
        + (joined.aside.map { "\nits former data is in \($0)" } ?? "")
    }
  }
}

struct ClusterTransferCommand: DataCommand {
  private static let patience = Duration.seconds(60)

  static let about = CommandDescription(
    "transfer", "Make another node the leader.",
    purpose: """
      The leader finishes its open requests, hands over, and restarts as a follower. The command returns when NODE has \
      become the leader. A leader that is stopped with SIGTERM also hands over, to any node that is in sync.
      """,
    examples: [CommandExample("varve cluster transfer beta", "Let beta lead.")],
    exitCodes: [.data] + ExitCodes.runningNode)

  var options = NodeOptions()
  var node = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("NODE", \.node, .clusterName, "Name of a node that is in sync.")
  }

  func execute(_ console: Console) async throws {
    let before = try await options.call(ReplicationOperations.status, Nothing(), console).replication
    try await options.call(ReplicationOperations.transfer, ClusterAPI.NodeName(node: node), console)
    let time = SystemTime()
    let deadline = time.monotonic.advanced(by: Self.patience)
    while time.monotonic < deadline {
      // The node that is asked may be the one that restarts.
      let status = try? await options.call(ReplicationOperations.status, Nothing(), console).replication
      if status?.leader == node { return try console.print("node \(node) leads") }
      if let status, let leader = status.leader, status.epoch != before?.epoch {
        throw CommandFailure(.temporary, "\(leader) has won the election instead of \(node)")
      }
      try await time.sleep(for: .milliseconds(50))
    }
    throw CommandFailure(.unavailable, "\(node) does not lead yet", hint: "`varve cluster status` shows why")
  }
}

// MARK: Formats

extension ValueFormat where Value == String {
  static var advertised: ValueFormat { .string(bytes: 1...300).placeholder("HOST[:PORT]") }
}

extension ReplicationAPI.Status {
  var leaderOutage: String? {
    nodes.first { $0.name == leader }?.outage.map { "the leader cannot serve: \($0)" }
  }

  var text: String {
    let fatal = nodes.filter { $0.connected && !survivesLossOf.contains($0.name) }.map(\.name)
    let survival =
      survivesLossOf.isEmpty
      ? "no loss of a node"
      : "the loss of \(spareNodes)" + (fatal.isEmpty ? "" : " except \(fatal.joined(separator: ", "))")
    let domains = neededFailureDomains.map {
      $0.isEmpty
        ? ", or of any one failure domain"
        : "; writes stop without the failure domain \($0.joined(separator: " or "))"
    }
    let voters = etcdMembers.filter(\.voter)
    let store =
      kafka.map { "kafka     \($0.brokers.joined(separator: ", "))" + ($0.failure.map { ": \($0)" } ?? "") }
      ?? "etcd      \(etcdFailure ?? "\(voters.count(where: \.responds)) of \(voters.count) voters respond")"
    var warnings = differences + wrongClocks
    for node in nodes {
      if let partition = node.damagedPartition {
        warnings.append(
          "\(node.name): its copy of \(partition) is damaged; see \"A damaged log\" in docs/operating/cluster.md"
        )
      } else if let obstacle = node.obstacle {
        warnings.append("\(node.name): \(obstacle)")
      }
    }
    warnings += nodes.compactMap { node in node.outage.map { "\(node.name) cannot serve: \($0)" } }
    warnings += nodes.filter(\.slow).map { "\($0.name) is much slower than the other nodes" }
    let notes = (files.map { ["files     \($0)"] } ?? []) + warnings.map { "warning   \($0)" }
    let lines =
      [
        "cluster   \(name) (\(id))", "node      \(node), \(role)",
        "leader    \(leader ?? unfollowedLeader ?? "none"), epoch \(epoch)",
        "in sync   \(inSync.joined(separator: ", "))"
          + (kafka == nil ? "; the minimum is \(inSyncMinimum)" : ""),
        store,
        "survives  \(survival)\(domains ?? "")",
      ] + notes
    let count = kafka == nil ? 5 : 4
    var table = TextTable(
      Array([.text("NODE"), .text("ADDRESS"), .text("STATE"), .number("LAG"), .text("ETCD")].prefix(count)))
    for node in nodes {
      let member = etcdMembers.first { $0.name == node.name }
      let cells = [
        node.name, node.address, state(of: node), node.lag.map { String($0) } ?? "-",
        member.map { ($0.voter ? "voter" : "learner") + ($0.responds ? "" : ", down") } ?? "-",
      ]
      table.append(Array(cells.prefix(count)))
    }
    return lines.map(TerminalText.sanitized).joined(separator: "\n") + "\n\n" + table.text().dropLast()
  }

  private func state(of node: ReplicationAPI.Status.Node) -> String {
    if !node.connected { return "unreachable" }
    if node.witness { return "witness" }
    if node.damagedPartition != nil { return node.name == leader ? "leader, damaged" : "damaged" }
    if node.obstacle != nil && !inSync.contains(node.name) { return "stuck" }
    let role = node.name == leader ? "leader" : inSync.contains(node.name) ? "in sync" : "catching up"
    return role + (node.outage != nil ? ", cannot serve" : node.slow ? ", slow" : "")
  }
}
