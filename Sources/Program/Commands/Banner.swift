import CommandLine
import Core
import Disk
import Features
import Node

/// The text that `varve serve` prints when the node is ready: its addresses, and commands to try.
struct Banner {
  static let linkSeconds: Int64 = 12 * 3600

  let data: FilePath
  let isNew: Bool
  let listeners: [ListenerStatus]
  /// The command that starts this program, as `ProgramLocation.command` returns it.
  let program: String
  var consoleURL: String?
  /// The owner's link, relative to `consoleURL`.
  var signInPath: String?

  func text(for console: Console) -> String {
    var rows = [("data", "\(data)\(isNew ? " (new)" : "")")]
    for listener in listeners {
      // A port that is optional has no address if another program was using it.
      let off = listener.keyToEnable.map { "off (\($0))" } ?? "not open"
      rows.append(
        (listener.name, listener.locations.isEmpty ? off : listener.locations.joined(separator: "  ")))
    }
    let width = (rows.map { $0.0.count }.max() ?? 0) + 2
    return """
      \(console.styled("Varve \(VarveVersion.withProfile)", .bold))
      \(rows.map { "  \(TerminalText.padded($0, to: width))\($1)" }.joined(separator: "\n"))

      Try in another terminal:
      \(commands.map { "  \($0)" }.joined(separator: "\n"))

      Stop with Ctrl-C.
      \(consoleURL.map { "\nconsole  \($0)\(signInPath ?? "")\n" } ?? "")
      """
  }

  /// Commands that work beside the node.
  var commands: [String] {
    let directory =
      data == FilePath(NodeConfiguration.defaultData)
      ? "" : " --data \(data.string.quotedForShell)"
    let signIn = consoleURL != nil && signInPath == nil ? ["console link --owner"] : []
    return (["status", "log topic list", "projections list"] + signIn).map {
      "\(program.quotedForShell) \($0)\(directory)"
    }
  }
}
