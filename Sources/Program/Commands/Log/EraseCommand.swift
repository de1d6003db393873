import AdminGateway
import CommandLine
import Configuration
import Core
import DeclaredProjections
import Node
import Operations

struct EraseCommand: DataCommand {
  static let about = CommandDescription(
    "erase", "Erase the events of some keys from all nodes, tables and later backups.",
    purpose: """
      The projections that read the topic are rebuilt as if the events had never happened, which can change other rows too. \
      This cannot be undone, so look at --plan first. Later events of the keys stay. Many keys take no longer than one key. The \
      command succeeds only when every node has finished.
      """,
    examples: [
      CommandExample(
        "varve log erase bank --key anna --plan", "Show the events and the rows that would change."),
      CommandExample("varve log erase bank --key anna --key ben --yes", "Erase the events of two keys."),
    ],
    exitCodes: ExitCodes.writingLog)

  var node = NodeOptions()
  var topic = ""
  var keys: [String] = []
  var isBase64 = false
  var isPlan = false
  var isConfirmed = false
  var acceptsChanges = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.node)
    arguments.argument("TOPIC", \.topic, .topic, "Topic.")
    arguments.repeatedOption("key", short: "k", \.keys, .anyText, "Key whose events are erased (required).")
    arguments.flag("base64", \.isBase64, "Read the keys as Base64, for binary keys.")
    arguments.flag(
      "plan", \.isPlan, "Only show the events that would be erased and the rows that would change.")
    arguments.flag("yes", short: "y", \.isConfirmed, "Confirm the erasure (required without --plan).")
    arguments.flag(
      "accept-changes", \.acceptsChanges, "Erase even if the remaining rows of a guarded projection change.")
    arguments.flag("json", \.isJSON, "Print JSON.")
    arguments.rule("erase needs --key") { !$0.keys.isEmpty }
    arguments.rule("erase cannot be undone: look at --plan, and confirm with --yes") {
      $0.isPlan || $0.isConfirmed
    }
  }

  func execute(_ console: Console) async throws {
    let request = ErasureOperations.Request(
      topic: topic, keys: keys, base64: isBase64, acceptChanges: acceptsChanges)
    try await node.with(console) { session in
      if isPlan {
        return try await session.receiveItems(ErasureOperations.plan, request) { try show($0, console) }
      }
      let erased = try await session.call(ErasureOperations.erase, request)
      if isJSON { return try console.printJSON(erased) }
      if erased.events > 0 { try console.print("erased \(erased.events.counted("event")) of \(topic)") }
      if !erased.projections.isEmpty {
        try console.print("rebuilt \(erased.projections.joined(separator: ", "))")
      }
      try console.print("every node has finished the erasure; earlier backups still have the events")
    }
  }

  private func show(_ plan: ErasureOperations.Plan, _ console: Console) throws {
    if isJSON { return try console.printJSON(plan) }
    try console.print("would erase \(plan.events.counted("event")) of \(topic)")
    for event in plan.firstEvents {
      try console.print("  partition \(event.partition), offset \(event.offset)")
    }
    if plan.events > plan.firstEvents.count {
      try console.print("  and \(plan.events - plan.firstEvents.count) more")
    }
    if !plan.projections.isEmpty {
      try console.print("would rebuild \(plan.projections.joined(separator: ", "))")
    }
    for changes in plan.changes { try changes.print(to: console) }
  }
}
