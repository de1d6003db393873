internal import Core

/// A loaded configuration: one immutable value, and a list of all keys with their values and sources. Secrets
/// are masked when it is printed.
public struct LoadedConfiguration<Root: ConfigurationSection>: Sendable {
  public struct Entry: Sendable {
    public let description: KeyDescription
    /// Masked if it is secret.
    public let value: RenderedValue
    public let source: ConfigurationSource
  }

  public let value: Root
  /// In the order of declaration.
  public let entries: [Entry]
  /// Ignored keys that are set.
  public let warnings: [ConfigurationIssue]

  /// One line per key, with aligned sources: `server.port = 9000  # file varve.yaml:12:9`.
  public var text: String {
    let lines = entries.map { "\($0.description.key) = \($0.value == .absent ? "(not set)" : $0.value.yaml)" }
    let width = min(lines.map(\.count).max() ?? 0, 60)
    return zip(lines, entries).map { line, entry in
      "\(line)\(String(repeating: " ", count: max(0, width - line.count)))  # \(entry.source)\n"
    }.joined()
  }

  /// A configuration file that sets every key to its current value, with the source as a comment. Unset keys
  /// and secrets are commented out.
  public var yaml: String {
    var text = ""
    var open: [Substring] = []
    for entry in entries {
      let parts = entry.description.key.split(separator: ".")
      var shared = 0
      while shared < min(open.count, parts.count - 1), open[shared] == parts[shared] { shared += 1 }
      for depth in shared..<(parts.count - 1) {
        text += "\(String(repeating: "  ", count: depth))\(parts[depth]):\n"
      }
      open = Array(parts.dropLast())
      // Some lists may be unset, and not empty.
      let isUnset = entry.value == .absent || entry.value == .list([]) && entry.source == .default
      let isComment = isUnset || entry.value.hasSecret
      text += String(repeating: "  ", count: parts.count - 1) + (isComment ? "# " : "")
      text += "\(parts[parts.count - 1]): \(entry.value.yaml)  # \(entry.source)\n"
    }
    return text
  }

  /// A JSON array of objects with `key`, `value` and `source`.
  public var json: String {
    let objects = entries.map { entry in
      "  {\"key\": \(Quoting.quoted(entry.description.key)), \"value\": \(entry.value.json), "
        + "\"source\": \(Quoting.quoted(entry.source.description))}"
    }
    return "[\n\(objects.joined(separator: ",\n"))\n]\n"
  }
}

/// A value for printing. Secrets are masked when it is created, so no later code can print them.
public enum RenderedValue: Hashable, Sendable {
  /// A number or boolean in JSON and YAML syntax.
  case bare(String)
  case text(String)
  case secret
  /// An optional key without a value.
  case absent
  case list([RenderedValue])
  /// A mapping, in output order.
  case map([Member])

  public struct Member: Hashable, Sendable {
    public let name: String
    public let value: RenderedValue
  }

  init<Value>(_ value: Value, as format: ValueFormat<Value>) {
    switch format.role {
    case .bare: self = .bare(format.write(value))
    case .secret: self = .secret
    case .text, .path, .directory: self = .text(format.write(value))
    }
  }

  /// The value as YAML on one line: `9000`, `64 MiB`, `[a, b]`, `{zone: "1"}`.
  public var yaml: String {
    switch self {
    case .bare(let text): text
    case .text(let text): ConfigurationText.yaml(text)
    case .secret: Secret.mask
    case .absent: "null"
    case .list(let elements): "[\(elements.map(\.yaml).joined(separator: ", "))]"
    case .map(let members):
      "{\(members.map { "\(ConfigurationText.yaml($0.name)): \($0.value.yaml)" }.joined(separator: ", "))}"
    }
  }

  /// The value for messages and tables: as in YAML, but `not set` for an absent one.
  public var text: String { self == .absent ? "not set" : yaml }

  public var json: String {
    switch self {
    case .bare(let text): text
    case .text(let text): Quoting.quoted(text)
    case .secret: Quoting.quoted(Secret.mask)
    case .absent: "null"
    case .list(let elements): "[\(elements.map(\.json).joined(separator: ", "))]"
    case .map(let members):
      "{\(members.map { "\(Quoting.quoted($0.name)): \($0.value.json)" }.joined(separator: ", "))}"
    }
  }

  /// Converts values with dotted names to nested mappings.
  static func nested(_ values: [(name: ArraySlice<Substring>, value: RenderedValue)]) -> RenderedValue {
    var members: [Member] = []
    var index = values.startIndex
    while index < values.endIndex {
      guard let first = values[index].name.first else { preconditionFailure("a value has no name") }
      if values[index].name.count == 1 {
        members.append(Member(name: String(first), value: values[index].value))
        index += 1
        continue
      }
      let end = values[index...].firstIndex { $0.name.first != first } ?? values.endIndex
      members.append(
        Member(
          name: String(first), value: nested(values[index..<end].map { ($0.name.dropFirst(), $0.value) })))
      index = end
    }
    return .map(members)
  }

  /// Removes absent members of mappings.
  var withoutAbsent: RenderedValue {
    guard case .map(let members) = self else { return self }
    return .map(
      members.filter { $0.value != .absent }.map { Member(name: $0.name, value: $0.value.withoutAbsent) })
  }

  /// True when the value contains a secret, so that its YAML cannot be loaded again.
  var hasSecret: Bool {
    switch self {
    case .secret: true
    case .bare, .text, .absent: false
    case .list(let elements): elements.contains(where: \.hasSecret)
    case .map(let members): members.contains { $0.value.hasSecret }
    }
  }
}

/// Quoting of text in error messages and YAML.
enum ConfigurationText {
  /// Formats a value for an error message: quoted unless it is a plain word, and truncated.
  static func formatted(_ text: String, as role: ValueRole) -> String {
    if role == .secret { return Secret.mask }
    let maximum = ConfigurationLimits.shownValueCharactersMaximum
    let isWord = !text.isEmpty && text.utf8.allSatisfy(isWordByte)
    let isLong = text.count > maximum
    if role == .bare, isWord, !isLong { return text }
    return isLong ? Quoting.quoted(text.prefix(maximum)) + "…" : Quoting.quoted(text)
  }

  /// Formats a key for an error message: quoted unless it is a possible key.
  static func key(_ name: String) -> String {
    let isPlain = name.unicodeScalars.allSatisfy { scalar in
      switch scalar.properties.generalCategory {
      case .control, .format, .spaceSeparator, .lineSeparator, .paragraphSeparator: false
      default: scalar != "\""
      }
    }
    return isPlain && !name.isEmpty ? name : Quoting.quoted(name)
  }

  /// Formats text as YAML on one line: plain where that is unambiguous, otherwise quoted.
  static func yaml(_ text: String) -> String {
    let words: Set = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"]
    let isPlain =
      text.utf8.allSatisfy { isWordByte($0) || $0 == UInt8(ascii: " ") || $0 == UInt8(ascii: ":") }
      && text.utf8.first.map { isLetterOrDigit($0) || $0 == UInt8(ascii: "/") } == true
      && text.utf8.last.map { $0 != UInt8(ascii: " ") && $0 != UInt8(ascii: ":") } == true
      && !text.contains(": ") && !words.contains(text.lowercased())
    let isNumberLike =
      text.hasPrefix("0x") || text.hasPrefix("0o") || text.utf8.allSatisfy("0123456789.:_-+eE".utf8.contains)
    return isPlain && !isNumberLike ? text : Quoting.quoted(text)
  }

  private static func isWordByte(_ byte: UInt8) -> Bool {
    isLetterOrDigit(byte) || "+-._/".utf8.contains(byte)
  }

  private static func isLetterOrDigit(_ byte: UInt8) -> Bool {
    switch byte {
    case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"): true
    case UInt8(ascii: "0")...UInt8(ascii: "9"): true
    default: false
    }
  }
}
