import AdminGateway
import CommandLine
import Core
import Node
import Operations
import Runtime

struct StatusCommand: DataCommand {
  static let about = CommandDescription(
    "status", "Show the health of the running node, its topics, tables and addresses.",
    purpose: """
      The command also works while the node starts or stops. The exit code is 4 if the content of some files cannot \
      be read, and 3 for any other error. Warnings do not change the exit code.
      """,
    examples: [
      CommandExample("varve status", "Show the node that runs on ./data."),
      CommandExample("varve status --all", "Show every service, and the keys that turn services on."),
      CommandExample(
        "varve status --node https://lake.example:7070 --token-file token", "Show a node on another machine."),
    ],
    exitCodes: [.found, .lost] + ExitCodes.runningNode)

  private static let namesMaximum = 6

  var options = ReportOptions()
  var showsAll = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("all", short: "a", \.showsAll, "Also show internal services and services that are off.")
  }

  func execute(_ console: Console) async throws {
    let node = try await options.node.with(console) { session in
      let node = try await session.call(NodeOperations.overview, Nothing())
      if options.isJSON { try console.printJSON(node) } else { try await print(node, session, console) }
      return node
    }
    let errors = node.attention.filter { $0.severity == .error }
    if errors.isEmpty { return }
    throw CommandFailure(
      node.lostStripes ?? 0 > 0 ? .lost : .found,
      TerminalText.sanitized("attention is needed: \(errors.map(\.subject).joined(separator: ", "))"))
  }

  private func print(_ node: NodeOverview, _ session: OperationSession, _ console: Console) async throws {
    let findings = node.attention.flatMap {
      ["\($0.severity.rawValue): \($0.subject): \($0.text)", "  \($0.remedy)"]
    }
    let title =
      "Varve \(node.version), \(node.ready ? "ready" : "not ready"), started \(node.startedAt.brief)"
    // Only the leader knows the state of the files and the backups.
    let allClear =
      node.dataNodes.count > 1
      ? "Nothing needs attention on this node. `varve cluster status` shows the whole cluster."
      : "Nothing needs attention."
    for line in [title] + (findings.isEmpty ? [allClear] : findings) + [""] {
      try console.print(TerminalText.sanitized(line))
    }
    for (label, text) in await contents(of: node, session) + facts(of: node) {
      try console.print(TerminalText.padded(label, to: 8) + TerminalText.sanitized(text))
    }
    var table = TextTable(.text("SERVICE"), .text("STATE"), .text("ADDRESS"))
    for service in node.services where showsAll || !service.addresses.isEmpty || service.reason != nil {
      let address = service.keyToEnable.map { "(set \($0))" } ?? service.addresses.joined(separator: "  ")
      table.append(service.name, service.state.rawValue, address.isEmpty ? "-" : address)
    }
    try console.write("\n" + table.text(hasColor: console.outputTraits.hasColor))
    if !showsAll { try console.print("\nAdd --all to see internal services and services that are off.") }
  }

  /// The lines on the user's topics, tables and files.
  private func contents(of node: NodeOverview, _ session: OperationSession) async -> [(String, String)] {
    // Further requests to a node in trouble could wait for a long time.
    guard node.ready, node.tables != nil, node.services.allSatisfy({ $0.reason == nil }) else { return [] }
    var lines: [(String, String)] = []
    do {
      let topics = try await session.call(
        UsageOperations.topics, UsageOperations.Request.ofUsers(limit: Self.namesMaximum))
      lines.append(("topics", Self.list(topics.items.map(\.topic), of: topics.total)))
      let activity = try await session.call(MonitoringOperations.activity, Nothing())
      lines.append(
        ("tables", Self.list(activity.declaredProjections, of: activity.declaredProjections.count)))
      if let files = activity.files {
        let size = ByteSize(bytes: files.bytes).approximate
        lines.append(("files", "\(size), \(files.disksOnline) of \(files.disks.counted("disk")) online"))
      }
      if let cluster = activity.cluster {
        let nodes = "\(cluster.nodesReachable) of \(cluster.nodes.counted("node")) reachable"
        let leader = cluster.leader.map { "led by \($0)" } ?? "no leader"
        lines.append(("cluster", "\(cluster.name), \(nodes), \(leader)"))
      }
    } catch {
      // The exit code reports the health of the node, which is known by now.
      lines.append((lines.isEmpty ? "topics" : "tables", "not shown: \(error)"))
    }
    return lines
  }

  private static func list(_ names: [String], of total: Int) -> String {
    if total == 0 { return "none yet" }
    let shown = names.prefix(namesMaximum)
    return shown.joined(separator: ", ") + (total > shown.count ? " and \(total - shown.count) more" : "")
  }

  private func facts(of node: NodeOverview) -> [(String, String)] {
    func size(_ bytes: UInt64) -> String { ByteSize(bytes: Int(clamping: bytes)).approximate }
    var backup = node.makesBackups ? "none by this node yet" : "the leader makes the backups"
    if node.makesBackups, let time = node.lastBackupAt, let age = node.backupAgeSeconds {
      backup = "\(time.brief), \(age / 3600) h \(age / 60 % 60) min ago"
    }
    if let lag = node.backupLagSeconds { backup = "\(lag) s behind the log; last point: \(backup)" }
    var lines = [
      ("data", "\(node.data), \(size(node.freeBytes)) of \(size(node.totalBytes)) free"), ("backup", backup),
    ]
    if showsAll || node.runningJobs > 0 { lines.append(("jobs", "\(node.runningJobs) running")) }
    if showsAll {
      lines.append(("log", node.log + (node.topics.map { ", \($0.counted("topic"))" } ?? "")))
      lines.append(("store", node.tables ?? "not open"))
    }
    return lines
  }
}
