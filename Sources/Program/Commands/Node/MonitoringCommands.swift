import AdminGateway
import CommandLine
import Core
import Node
import Operations
import Runtime

/// The commands under `varve connections`, `varve logging` and `varve alerts`.
enum MonitoringCommands {
  static let connections = CommandNode.group(
    "connections", "List and close the client connections of a running node.",
    [.command(ConnectionListCommand.self), .command(ConnectionCloseCommand.self)])
  static let logging = CommandNode.group(
    "logging", "Read the log lines of a running node, and change their levels.",
    [.command(LoggingShowCommand.self), .command(LoggingSetCommand.self)])
  static let alerts = CommandNode.group(
    "alerts", "Test the webhook for alerts.", [.command(AlertTestCommand.self)])
}

private struct ConnectionListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the connections of all gateways.",
    examples: [CommandExample("varve connections list --json", "List the connections with their traffic.")],
    exitCodes: ExitCodes.runningNode)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    let all = try await options.node.with(console) {
      try await $0.list(MonitoringOperations.connections, ListRequest())
    }
    try options.print(all, console) { all in
      var table = TextTable(
        .text("ID"), .text("GATEWAY"), .text("USER"), .text("CLIENT"), .text("ADDRESS"), .text("OPENED"))
      for one in all {
        table.append(one.id, one.gateway, one.user ?? "-", one.client ?? "-", one.address, one.openedAt.brief)
      }
      return table
    }
  }
}

private struct ConnectionCloseCommand: DataCommand {
  static let about = CommandDescription(
    "close", "Close one connection, or all connections of a user.",
    purpose: "A client may connect again, unless its access is revoked.",
    examples: [CommandExample("varve connections close --user anna", "Close the connections of anna.")],
    exitCodes: [.data] + ExitCodes.runningNode)

  var options = ReportOptions()
  var id, user: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("id", \.id, .string(bytes: 1...64), "ID of the connection.")
    arguments.option("user", \.user, .string(bytes: 1...256), "Name of the user.")
  }

  func execute(_ console: Console) async throws {
    try await options.report(MonitoringOperations.closeConnections, .init(id: id, user: user), console) {
      "closed \($0.closed.counted("connection"))"
    }
  }
}

private struct LoggingShowCommand: DataCommand {
  static let about = CommandDescription(
    "show", "Print the latest log lines.",
    examples: [CommandExample("varve logging show --level warning", "Print the latest warnings and errors.")],
    exitCodes: ExitCodes.runningNode)

  var options = ReportOptions()
  var level, module, text: String?
  var limit = 40

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("level", \.level, .string(bytes: 1...16), "Lowest level to print.")
    arguments.option("module", \.module, .string(bytes: 1...64), "Print only the lines of this module.")
    arguments.option(
      "text", \.text, .string(bytes: 1...256), "Print only the lines that contain this text or request ID.")
    arguments.option("limit", \.limit, .integer(1...10_000), "Number of lines, from the newest.")
  }

  func execute(_ console: Console) async throws {
    let lines = try await options.node.with(console) { node in
      var query = MonitoringOperations.LogQuery()
      query.level = level
      query.module = module
      query.text = text
      return try await node.list(MonitoringOperations.logLines, query, limit: limit)
    }
    try options.print(lines.reversed(), console) { lines in
      var table = TextTable(.text("TIME"), .text("LEVEL"), .text("MODULE"), .text("MESSAGE"))
      for line in lines {
        let fields = line.fields.map { " \($0.key)=\($0.value)" }.sorted().joined()
        table.append(line.time?.brief ?? "-", line.level, line.module, line.message + fields)
      }
      return table
    }
  }
}

private struct LoggingSetCommand: DataCommand {
  static let about = CommandDescription(
    "set", "Change the log levels for a limited time.",
    examples: [
      CommandExample(
        "varve logging set --levels info,kafka=debug", "Log the details of the Kafka port for an hour.")
    ],
    exitCodes: ExitCodes.runningNode)

  var options = ReportOptions()
  var levels: String?
  var seconds = 3600

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option(
      "levels", \.levels, .string(bytes: 1...4096),
      "Levels as in logging.level. Without this option, the configured levels apply again.")
    arguments.option(
      "seconds", \.seconds, .integer(1...86_400), "Time after which the configured levels return.")
  }

  func execute(_ console: Console) async throws {
    try await options.report(
      MonitoringOperations.setLogLevels, .init(levels: levels, seconds: seconds), console
    ) {
      "the levels are \($0.levels)" + ($0.until.map { " until \($0.brief)" } ?? "")
    }
  }
}

private struct AlertTestCommand: DataCommand {
  static let about = CommandDescription(
    "test", "Have the running node post a test notice to alerts.webhook.",
    examples: [CommandExample("varve alerts test", "Check that alerts arrive.")],
    exitCodes: ExitCodes.runningNode)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.report(MonitoringOperations.testAlert, Nothing(), console) { _ in
      "the webhook has accepted the notice"
    }
  }
}
