/// Converts nodes to typed values and collects errors.
struct ReadingContext {
  var issues: [ConfigurationIssue] = []
  let readSecret: (String) throws(ConfigurationError) -> [UInt8]
  var warnings: [ConfigurationIssue] = []

  /// Converts a scalar; returns nil after reporting an error.
  mutating func scalar<Value>(
    _ node: ConfigurationNode, _ key: String, _ format: ValueFormat<Value>
  ) -> Value? {
    guard case .scalar(let text, let style) = node.content else {
      if case .refused = node.content { return nil }
      report(node, key, nil, "is \(node.shape), not one value", format.accepted)
      return nil
    }
    if node.isNull {
      report(node, key, nil, "has no value: remove the key to use the default", format.accepted)
      return nil
    }
    if style == .quoted, format.role == .bare {
      let quotedText = Quoting.quoted(text.prefix(ConfigurationLimits.shownValueCharactersMaximum))
      report(node, key, quotedText, "is quoted text: remove the quotes", format.accepted)
      return nil
    }
    do {
      let value = try format.read(text)
      guard format.role == .path || format.role == .directory else { return value }
      return try format.read(node.source.resolve(path: text))
    } catch {
      report(node, key, ConfigurationText.formatted(text, as: format.role), error.phrase, format.accepted)
      return nil
    }
  }

  /// The elements of a list; nil after reporting an error.
  mutating func elements(
    of node: ConfigurationNode, _ key: String, count: ClosedRange<Int>
  ) -> [ConfigurationNode]? {
    guard let node = parsed(node, key, opening: "[") else { return nil }
    let accepted = "\(count.lowerBound) to \(count.upperBound) elements"
    switch node.content {
    case .refused: return nil
    case .sequence(let elements):
      if count.contains(elements.count) { return elements }
      report(node, key, nil, "has \(elements.count) elements", accepted)
      return nil
    case .scalar(let text, .outside):
      let parts = text.isEmpty ? [] : text.split(separator: ",", omittingEmptySubsequences: false)
      let elements = parts.map { part in
        ConfigurationNode(content: .scalar(String(part.trimmingSpaces), .outside), source: node.source)
      }
      if count.contains(elements.count) { return elements }
      report(node, key, nil, "has \(elements.count) elements", accepted)
      return nil
    case .scalar where !node.isNull && count.contains(1): return [node]
    case .scalar, .mapping:
      report(
        node, key, nil, node.isNull ? "has no value" : "is \(node.shape), not a list", "a list of \(accepted)"
      )
      return nil
    }
  }

  /// The entries of a map; nil after reporting an error.
  mutating func entries(
    of node: ConfigurationNode, _ key: String, count: ClosedRange<Int>
  ) -> [ConfigurationNode.Entry]? {
    guard let node = parsed(node, key, opening: "{") else { return nil }
    let accepted = "\(count.lowerBound) to \(count.upperBound) entries"
    var entries: [ConfigurationNode.Entry] = []
    switch node.content {
    case .refused: return nil
    case .mapping(let parsedEntries): entries = parsedEntries
    case .scalar(let text, .outside):
      for part in text.isEmpty ? [] : text.split(separator: ",", omittingEmptySubsequences: false) {
        let (name, value) = part.splitOnce(at: "=")
        let trimmed = String(name.trimmingSpaces)
        guard let value, !trimmed.isEmpty, !entries.contains(where: { $0.key == trimmed }) else {
          report(node, key, nil, "is not written as a=1,b=2, each name once", accepted)
          return nil
        }
        let content = ConfigurationNode.Content.scalar(String(value.trimmingSpaces), .outside)
        entries.append(
          .init(
            key: trimmed, keySource: node.source,
            value: ConfigurationNode(content: content, source: node.source)))
      }
    case .scalar, .sequence:
      report(
        node, key, nil, node.isNull ? "has no value" : "is \(node.shape), not a mapping",
        "a mapping of \(accepted)")
      return nil
    }
    guard count.contains(entries.count) else {
      report(node, key, nil, "has \(entries.count) entries", accepted)
      return nil
    }
    let format = ValueFormat<String>.string(bytes: 1...ConfigurationLimits.keyBytesMaximum)
    for entry in entries where name(of: entry, key, format) == nil { return nil }
    return entries
  }

  /// Converts the name of a map's entry; returns nil after reporting an error.
  mutating func name<Name: Sendable>(
    of entry: ConfigurationNode.Entry, _ key: String, _ format: ValueFormat<Name>
  ) -> Name? {
    do {
      return try format.read(entry.key)
    } catch {
      issues.append(
        ConfigurationIssue(
          .invalidValue, at: entry.keySource, key: key,
          value: "the name \(ConfigurationText.formatted(entry.key, as: .text))", error.phrase,
          accepted: format.accepted))
      return nil
    }
  }

  /// Reads the secret from the file that `node` names; returns nil after reporting an error.
  mutating func secret(_ node: ConfigurationNode, _ key: String) -> ConfigurationNode? {
    guard let path = scalar(node, key, .path) else { return nil }
    do {
      var bytes = try readSecret(path)
      if bytes.last == UInt8(ascii: "\n") { bytes.removeLast() }
      if bytes.last == UInt8(ascii: "\r") { bytes.removeLast() }
      guard let text = String(validating: bytes, as: UTF8.self) else {
        report(node, key, Quoting.quoted(path), "holds bytes that are not UTF-8", nil)
        return nil
      }
      let source = ConfigurationSource.secretFile(path: path, namedBy: node.source)
      return ConfigurationNode(content: .scalar(text, .outside), source: source)
    } catch {
      let reason = error.description
      issues.append(ConfigurationIssue(.invalidValue, at: node.source, key: key, reason))
      return nil
    }
  }

  mutating func report(
    _ node: ConfigurationNode, _ key: String, _ value: String?, _ reason: String, _ accepted: String?
  ) {
    issues.append(
      ConfigurationIssue(
        .invalidValue, at: node.source, key: key, value: value, reason, accepted: accepted))
  }

  /// Parses a value from outside the file as YAML when it is written as a YAML list or map; returns any other
  /// node unchanged.
  private mutating func parsed(
    _ node: ConfigurationNode, _ key: String, opening: Character
  ) -> ConfigurationNode? {
    guard case .scalar(let text, .outside) = node.content, text.trimmingSpaces.first == opening else {
      return node
    }
    let source = node.source
    let (root, parseIssues) = YAMLReader.read(Array(text.utf8)) { _, _ in source }
    for issue in parseIssues {
      issues.append(ConfigurationIssue(issue.kind, at: source, key: key, issue.reason))
    }
    return parseIssues.isEmpty ? root : nil
  }
}

extension ConfigurationNode {
  /// True when an optional key is explicitly unset: by a YAML null, or an empty variable or flag. An empty
  /// secret file is an error instead.
  var isAbsent: Bool {
    if case .secretFile = source { return false }
    if case .scalar("", .outside) = content { return true }
    return isNull
  }
}

extension ConfigurationSource {
  /// Resolves a path relative to the configuration file that contains it.
  func resolve(path: String) -> String {
    guard case .file(let file, _, _) = self, !path.hasPrefix("/"), let slash = file.lastIndex(of: "/") else {
      return path
    }
    return file[...slash] + path
  }
}

extension StringProtocol {
  var trimmingSpaces: SubSequence {
    let front = drop { $0 == " " }
    guard let last = front.lastIndex(where: { $0 != " " }) else { return front[front.endIndex...] }
    return front[...last]
  }

  func splitOnce(at separator: Character) -> (SubSequence, SubSequence?) {
    guard let index = firstIndex(of: separator) else { return (self[...], nil) }
    return (self[..<index], self[self.index(after: index)...])
  }
}

/// An untyped value of a source with its location. The YAML reader creates trees of these; an environment
/// variable or a flag is a single one.
struct ConfigurationNode: Sendable {
  enum Content: Sendable {
    case scalar(String, ScalarStyle)
    case sequence([ConfigurationNode])
    case mapping([Entry])
    /// An invalid value that was reported already.
    case refused
  }

  enum ScalarStyle: Sendable {
    /// Unquoted in YAML: may be a number, a boolean, null or text.
    case plain
    /// Quoted or a block in YAML: always text.
    case quoted
    /// From an environment variable, a flag or a secret's file: the key determines the type.
    case outside
  }

  struct Entry: Sendable {
    let key: String
    let keySource: ConfigurationSource
    let value: ConfigurationNode
  }

  let content: Content
  let source: ConfigurationSource

  /// True for a YAML null: `null`, `~` or an empty value.
  var isNull: Bool {
    guard case .scalar(let text, .plain) = content else { return false }
    return text.isEmpty || text == "~" || text == "null" || text == "Null" || text == "NULL"
  }

  /// The kind of value for error messages.
  var shape: String {
    switch content {
    case .scalar, .refused: "a single value"
    case .sequence: "a list"
    case .mapping: "a mapping"
    }
  }
}
