import AdminGateway
import CommandLine
import Core
import Features
import FileService
import Node
import Operations
import Runtime

struct FileWhoDeletedCommand: DataCommand {
  static let about = CommandDescription(
    "who-deleted", "Show who has deleted, moved or replaced a path.",
    purpose: """
      The command searches the log backwards, so it also finds files that can no longer be restored. It lists the removals \
      of the path's directories too. Symbolic links are not followed.
      """,
    examples: [
      CommandExample("varve files who-deleted /photos/2026/lake.jpg", "Show the last removal of a path."),
      CommandExample("varve files who-deleted /notes.txt --limit 10", "Show its last ten removals."),
    ], exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var limit = 1
  var path = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option(
      "limit", \.limit, .integer(1...FileInspector.removalsMaximum), "Number of removals of the path to find."
    )
    arguments.argument("PATH", \.path, .string(bytes: 1...4095), "Path in the file system.")
  }

  func execute(_ console: Console) async throws {
    let request = TreeAPI.RemovalsRequest(path: path, limit: limit)
    let removals = try await options.node.call(TreeOperations.removals, request, console).items
    if removals.isEmpty {
      throw CommandFailure(
        .data, "the log has no removal of \(Quoting.quoted(path))",
        hint:
          "paths begin at the root of the file system, not at the mount point; a limit on history removes old events"
      )
    }
    var table = TextTable(.text("TIME"), .text("PRINCIPAL"), .text("CHANGE"), .text("PATH"))
    for removal in removals {
      if options.isJSON { try console.printJSON(removal) }
      table.append(
        removal.time.brief, TerminalText.sanitized(removal.principal ?? "-"), removal.change.rawValue,
        TerminalText.sanitized(removal.path))
    }
    if !options.isJSON { try console.print(table) }
  }
}
