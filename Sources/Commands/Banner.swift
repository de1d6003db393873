import CommandLine
import Core
import Disk
import Node
import Runtime

/// The text that `varve serve` prints when the node is ready: its addresses, and commands to try.
struct Banner {
  let data: FilePath
  let isNew: Bool
  /// Those that are not open are not shown.
  let listeners: [ListenerStatus]
  /// The command that starts this program, as `ProgramLocation.command` returns it.
  let program: String

  func text(for console: Console) -> String {
    var rows = [("data", "\(data)\(isNew ? " (new)" : "")")]
    for listener in listeners where !listener.locations.isEmpty {
      rows.append((listener.name, listener.locations.joined(separator: "  ")))
    }
    let width = (rows.map { $0.0.count }.max() ?? 0) + 2
    return """
      \(console.styled("Varve \(VarveVersion.text)", .bold))
      \(rows.map { "  \(TerminalText.padded($0, to: width))\($1)" }.joined(separator: "\n"))

      Try in another terminal:
      \(commands.map { "  \($0)" }.joined(separator: "\n"))

      Stop with Ctrl-C.

      """
  }

  /// Three commands that work beside the node.
  var commands: [String] {
    let program = ProgramLocation.shellQuoted(program)
    let data = ProgramLocation.shellQuoted(data.string)
    let log = ["topic list", "stat", "cat __varve"].map { "\(program) log \($0) --data \(data)" }
    return Array((healthCheck.map { [$0] + log } ?? log).prefix(3))
  }

  /// nil with TLS, which may need certificates or keys of the client.
  private var healthCheck: String? {
    guard let admin = listeners.first(where: { $0.name == "admin" }), !admin.isEncrypted,
      let address = admin.addresses.first
    else { return nil }
    return switch address {
    case .ip: "curl http://\(address)/readyz"
    case .unix(let path): "curl --unix-socket \(ProgramLocation.shellQuoted(path)) http://localhost/readyz"
    case .unnamed: nil
    }
  }
}
