import AdminGateway
import CommandLine
import Configuration
import Core
import Declarations
import DeclaredProjections
import Node
import Operations

struct ProjectionApplyCommand: DataCommand {
  static let about = CommandDescription(
    "apply", "Declare a projection with an SQL file, or change one.",
    purpose: """
      The file orders.sql declares the projection orders. The declaration is stored in the event log, so every node \
      gets it. If the change needs new tables, the node builds them beside the current tables and then switches over. \
      The command waits for the switch. If you interrupt the command, the node continues the build. A file that would \
      change rows of a guarded projection, or leave its topic, is refused without --accept-changes.
      """,
    examples: [
      CommandExample("varve projections apply orders.sql", "Apply a declaration."),
      CommandExample("varve projections apply orders.sql --plan", "Show the rows that would change."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var paths: [String] = []
  var isPlan = false
  var acceptsLoss = false
  var acceptsChanges = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.arguments("FILE", \.paths, .path, countMinimum: 1, "Declarations to apply, in this order.")
    arguments.flag("plan", \.isPlan, "Replay the log, show the rows that would change, and change nothing.")
    arguments.flag(
      "accept-changes", \.acceptsChanges, "Apply the file even if rows of a guarded projection change.")
    arguments.flag(
      "accept-loss", \.acceptsLoss,
      "If a changed file needs new tables, build them from the events that remain.")
  }

  func execute(_ console: Console) async throws {
    try await options.node.with(console) { session in
      for file in try DeclarationFile.all(paths) {
        let text = try await file.reporting(to: console) {
          let text = try file.read()
          _ = try Declaration.checked(name: file.name)
          // A node on another machine may have descriptors that this command lacks, so only it can check the file.
          guard options.node.url == nil else { return text }
          return try await Declaration(
            name: file.name, text: text, schemas: session.configuration().projections.eventSchemas()
          ).text
        }
        let request = DeclaredAPI.Apply(
          projection: file.name, text: text, acceptLoss: acceptsLoss, acceptChanges: acceptsChanges)
        if isPlan {
          try await session.receiveItems(DeclaredOperations.plan, request) { try show($0, of: file, console) }
        } else {
          try show(try await session.call(DeclaredOperations.apply, request), of: file, console)
        }
      }
    }
  }

  private func show(_ applied: DeclaredAPI.Applied, of file: DeclarationFile, _ console: Console) throws {
    for warning in applied.warnings { try console.note(warning.rendered(file: file.path)) }
    if options.isJSON { return try console.printJSON(applied) }
    try console.print(describe(applied))
    try applied.changes?.print(to: console)
  }

  private func describe(_ applied: DeclaredAPI.Applied) -> String {
    let action =
      switch applied.action {
      case .none: "unchanged"
      case .create: isPlan ? "would be created" : "created"
      case .update: (isPlan ? "would be updated" : "updated") + " without a rebuild"
      case .rebuild: (isPlan ? "would be rebuilt" : "rebuilt") + " (\(applied.reason ?? ""))"
      }
    var parts = ["\(applied.projection): \(action)", applied.summary]
    if let revision = applied.revision, let offsets = applied.offsets {
      parts.append("revision \(revision) is in use, after \(offsets.counted("offset"))")
    }
    if let rejected = applied.rejected, rejected > 0 {
      parts.append(
        "\(rejected.counted("event")) rejected, see `varve projections rejects \(applied.projection)`")
    }
    return TerminalText.sanitized(parts.joined(separator: "; "))
  }
}

extension RowChanges {
  func print(to console: Console) throws {
    var lines: [String] = []
    for table in tables {
      lines.append("\(projection).\(table.summary)")
      for row in table.examples {
        for case (let sign, let text?) in [("-", row.before), ("+", row.after)] {
          lines.append("  \(sign) \(text)")
        }
      }
    }
    if let rejections { lines.append("\(projection): \(rejections)") }
    if lines.isEmpty { lines.append("no row of \(projection) would change") }
    lines += dueRows.map { "\(projection): \($0), so this needs --accept-changes" }
    if needsConsent && due.isEmpty {
      lines.append("the guard of \(projection) has acknowledged these rows, so this needs --accept-changes")
    }
    for line in lines { try console.print(TerminalText.sanitized(line)) }
  }
}

struct ProjectionResumeCommand: DataCommand {
  static let about = CommandDescription(
    "resume", "Allow the calls of a declared projection, which wait after a restore.",
    purpose: """
      A restore can bring back rows whose calls were already made, or were cancelled later. Check the rows of each @call \
      before you run this command.
      """,
    examples: [
      CommandExample("varve projections resume shop", "Let the projection shop call its targets again.")
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var name = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("NAME", \.name, .projection, "Name of the projection.")
  }

  func execute(_ console: Console) async throws {
    let result = try await options.call(
      DeclaredOperations.resume, ProjectionAPI.Name(projection: name), console)
    try console.print(
      result.resumed ? "the calls of \(name) are resumed" : "the calls of \(name) have not been waiting")
  }
}

struct ProjectionRejectsCommand: DataCommand {
  static let about = CommandDescription(
    "rejects", "List the events that a declared projection has rejected.",
    purpose: """
      The command shows the position of each event and the reason for its rejection. `varve log cat` prints the \
      events.
      """,
    examples: [
      CommandExample("varve projections rejects orders", "List the rejected events."),
      CommandExample(
        "varve projections rejects orders --topic orders.rejected", "Copy the rejected events to a topic."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var name = ""
  var topic: String?
  var limit = 100

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("NAME", \.name, .projection, "Name of the projection.")
    arguments.option(
      "topic", \.topic, .string(bytes: 1...249).placeholder("TOPIC"),
      "Copy the rejected events to this topic, skipping events that were copied before.")
    arguments.option(
      "limit", short: "l", \.limit, .integer(1...1_000_000), "Maximum number of events to list.")
  }

  func execute(_ console: Console) async throws {
    if let topic {
      try await options.report(
        DeclaredOperations.sendRejects, DeclaredAPI.Send(projection: name, to: topic), console
      ) {
        "\(topic) has \($0.events.counted("rejected event")) of \(name)"
      }
      return
    }
    let events = try await options.node.withOwnSettings(console) {
      try await $0.list(DeclaredOperations.rejects, DeclaredAPI.List(projection: name), limit: limit + 1)
    }
    try options.print(Array(events.prefix(limit)), console) { events in
      var table = TextTable(.text("PARTITION"), .number("OFFSET"), .text("TYPE"), .text("CAUSE"))
      for event in events {
        table.append(
          "\(event.topic)-\(event.partition)", "\(event.offset)", event.type.isEmpty ? "-" : event.type,
          event.cause)
      }
      return table
    }
    if events.count > limit { try console.note("there are more: raise --limit") }
  }
}
