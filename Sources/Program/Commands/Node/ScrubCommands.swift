import CommandLine
import Configuration
import Core
import Node
import Operations
import Runtime

enum ScrubCommands {
  static let node = CommandNode.group(
    "scrub", "Watch and control the background checks for damaged data.",
    [.command(ScrubStatusCommand.self), .command(ScrubSetCommand.self)])
}

struct ScrubStatusCommand: DataCommand {
  static let about = CommandDescription(
    "status", "Show the progress and the rate of a scrubber.",
    examples: [CommandExample("varve scrub status log", "Show how far the node has read its log.")],
    exitCodes: ExitCodes.runningNode)

  var options = ReportOptions()
  var kind = ScrubOperations.Kind.log

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("KIND", \.kind, .choice, "The data that the scrubber checks.")
  }

  func execute(_ console: Console) async throws {
    try await options.report(ScrubOperations.status, ScrubOperations.Name(kind: kind), console, text: \.text)
  }
}

struct ScrubSetCommand: DataCommand {
  static let about = CommandDescription(
    "set", "Pause or resume a scrubber, or change its rate.",
    purpose:
      "The change lasts until the node restarts. The rate for files also limits the draining of nodes and balancing.",
    examples: [CommandExample("varve scrub set files --rate 100MiB", "Read 100 MiB of chunks a second.")],
    exitCodes: ExitCodes.runningNode)

  var options = ReportOptions()
  var kind = ScrubOperations.Kind.log
  var rate: Int?
  var pauses = false
  var resumes = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("rate", \.rate, .bytes(ScrubOperations.rates), "Bytes to read in a second.")
    arguments.flag("pause", \.pauses, "Pause the scrubber until --resume.")
    arguments.flag("resume", \.resumes, "End a pause.")
    arguments.argument("KIND", \.kind, .choice, "The data that the scrubber checks.")
    arguments.rule("--pause and --resume exclude each other") { !($0.pauses && $0.resumes) }
  }

  func execute(_ console: Console) async throws {
    let change = ScrubOperations.Change(
      kind: kind, bytesPerSecond: rate, paused: pauses || resumes ? pauses : nil)
    try await options.report(ScrubOperations.change, change, console, text: \.text)
  }
}

extension ScrubOperations.Status {
  fileprivate var text: String {
    """
    state  \(state.rawValue)
    rate   \(ByteSize(bytes: max(0, bytesPerSecond)).approximate) a second
    began  \(beganAt?.brief ?? "-")
    read   \(done) of \(total) \(TerminalText.sanitized(unit))
    next   \(nextAt?.brief ?? "-")
    """
  }
}
