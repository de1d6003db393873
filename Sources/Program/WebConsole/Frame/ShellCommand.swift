import AdminGateway
import Core
import HTTP
import JSON
import Node

/// Command lines for a POSIX shell.
enum ShellCommand {
  static func varve(
    _ template: String, fields: [Field], values: [String: String], parameter: (String) -> String?
  ) -> String {
    func filled(_ word: Substring) -> String? {
      // The pieces are literal text and names in turn.
      let pieces = word.split(omittingEmptySubsequences: false) { $0 == "{" || $0 == "}" }.map(String.init)
      var text = ""
      for (index, piece) in pieces.enumerated() {
        if index % 2 == 0 {
          text += piece
          continue
        }
        let field = fields.first { $0.name == piece }
        let value = field == nil ? parameter(piece) : values[piece]
        if value == nil && word.hasPrefix("--") && field?.isRequired != true { return nil }
        if field?.isCheckbox == true { return value == "true" ? String(word.prefix { $0 != "=" }) : nil }
        text += (field?.isSecret == true ? nil : value)?.quotedForShell ?? piece.uppercased()
      }
      return text
    }
    let commands = template.split(separator: " ").split(separator: "&&").map { words in
      varve(
        words.filter { !$0.hasPrefix("--") }.compactMap(filled),
        options: words.filter { $0.hasPrefix("--") }.compactMap(filled))
    }
    return commands.joined(separator: " && ")
  }

  /// Joins words that are quoted already. An argument that begins with a dash follows `--`, so that it cannot become an option.
  static func varve(_ arguments: [String], options: [String]) -> String {
    let plain = Array(
      arguments.prefix { !$0.utf8.starts(with: "-".utf8) && !$0.utf8.starts(with: "'-".utf8) })
    var words = plain + options
    if plain.count < arguments.count { words += ["--"] + Array(arguments[plain.count...]) }
    return "varve \(words.joined(separator: " "))"
  }

  static func curl(_ route: OperationRoute, _ members: JSONValue, lines: ByteBuffer?, origin: String) throws
    -> String
  {
    let (target, body) = try route.request(with: members)
    var parts = ["curl -X \(route.method.name) \((origin + target).quotedForShell)"]
    parts.append(#"-H "Authorization: Bearer $VARVE_TOKEN""#)
    if let body { parts.append("--json \(body.text().quotedForShell)") }
    if let text = lines.flatMap({ String(validating: $0) }) {
      parts.append("--data-raw \(text.quotedForShell)")
    }
    return parts.joined(separator: " \\\n  ")
  }
}
