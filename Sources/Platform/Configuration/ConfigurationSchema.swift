/// The schema of a program's configuration: all keys with their environment variables. `load` reads the
/// sources into a value.
public struct ConfigurationSchema<Root: ConfigurationSection>: Sendable {
  /// In the order of declaration.
  public let keys: [KeyDescription]
  /// In the order of declaration.
  public let sections: [SectionDescription]
  /// In the order of declaration.
  public let constraints: [ConstraintDescription]
  /// The prefix of all environment variables.
  public let environmentPrefix: String

  private let schema: SectionSchema<Root>
  private let reservedEnvironment: Set<String>
  private let ignoresUnknownKeys: Bool
  private let byEnvironment: [String: Target]
  private let byName: [String: Target]

  private struct Target {
    let index: Int
    let name: String
    let isSecretFile: Bool
  }

  /// Creates the schema of `Root` and its nested sections.
  ///
  /// - Parameters:
  ///   - environmentPrefix: the prefix of all environment variables.
  ///   - reservedEnvironment: variables with that prefix that are not keys.
  ///   - ignoresUnknownKeys: makes them warnings, for the files of other programs.
  public init(
    _ root: Root.Type, environmentPrefix: String = "VARVE_", reservedEnvironment: Set<String> = [],
    ignoresUnknownKeys: Bool = false
  ) {
    let schema = SectionSchema<Root>()
    precondition(
      reservedEnvironment.allSatisfy { $0.hasPrefix(environmentPrefix) },
      "a reserved variable without the prefix")
    var byEnvironment: [String: Target] = [:]
    var byName: [String: Target] = [:]
    for (name, index, isSecretFile) in schema.settable {
      let target = Target(index: index, name: name, isSecretFile: isSecretFile)
      let variable = Self.variable(for: name, environmentPrefix)
      precondition(byEnvironment[variable] == nil, "two keys share the variable \(variable)")
      precondition(
        !reservedEnvironment.contains(variable), "\(variable) is reserved but is the variable of \(name)")
      byEnvironment[variable] = target
      byName[name] = target
    }
    self.schema = schema
    self.environmentPrefix = environmentPrefix
    self.reservedEnvironment = reservedEnvironment
    self.ignoresUnknownKeys = ignoresUnknownKeys
    self.byEnvironment = byEnvironment
    self.byName = byName
    keys = schema.keys.map { key in
      var description = key.description
      description.environment = Self.variable(for: description.key, environmentPrefix)
      return description
    }
    sections = schema.sections
    constraints = schema.constraints.map { constraint in
      ConstraintDescription(
        keys: constraint.keys.map { schema.keys[$0].description.key }, meaning: constraint.meaning)
    }
  }

  private static func variable(for name: String, _ prefix: String) -> String {
    // Every command does this for each key. A name is ASCII, so it needs none of the slow rules of Unicode.
    let bytes = name.utf8.map { byte in
      switch byte {
      case UInt8(ascii: "."): UInt8(ascii: "_")
      case UInt8(ascii: "a")...UInt8(ascii: "z"): byte - UInt8(ascii: "a") + UInt8(ascii: "A")
      default: byte
      }
    }
    return prefix + String(decoding: bytes, as: UTF8.self)
  }

  /// The full name of the key that is bound to a field, for flags that set it.
  public func name(of path: PartialKeyPath<Root>) -> String {
    var declaration = SectionDeclaration<Root>()
    Root.declare(&declaration)
    guard let index = declaration.indices[path] else { preconditionFailure("an undeclared field: \(path)") }
    return keys[index].key
  }

  // MARK: Loading

  /// Loads the configuration from its sources, or throws all errors in it.
  public func load(
    file: ConfigurationFile? = nil, environment: [String: String] = [:], flags: [ConfigurationFlag] = []
  ) throws(ConfigurationError) -> LoadedConfiguration<Root> {
    try load(file: file, environment: environment, flags: flags, readSecret: ConfigurationFile.readSecret)
  }

  /// Like `load(file:environment:flags:)`, with a replaceable function that reads secret files.
  public func load(
    file: ConfigurationFile?, environment: [String: String], flags: [ConfigurationFlag],
    readSecret: @escaping (_ path: String) throws(ConfigurationError) -> [UInt8]
  ) throws(ConfigurationError) -> LoadedConfiguration<Root> {
    var context = ReadingContext(readSecret: readSecret)
    let layers = [
      settings(of: file, &context), settings(of: environment, &context), settings(of: flags, &context),
    ]
    var value = Root()
    let sources = schema.assign(layers, prefix: "", at: .default, to: &value, &context)
    if ignoresUnknownKeys {
      context.warnings += context.issues.filter { $0.kind == .unknownKey }
      context.issues.removeAll { $0.kind == .unknownKey }
    }
    guard context.issues.isEmpty else { throw .invalid(Self.ordered(context.issues)) }
    let entries = keys.enumerated().map { index, description in
      LoadedConfiguration<Root>.Entry(
        description: description, value: schema.keys[index].render(value), source: sources[index] ?? .default
      )
    }
    return LoadedConfiguration(value: value, entries: entries, warnings: context.warnings)
  }

  private func settings(
    of file: ConfigurationFile?, _ context: inout ReadingContext
  ) -> [Int: SectionSchema<Root>.Setting] {
    guard let file else { return [:] }
    let (root, issues) = YAMLReader.read(file.bytes) { line, column in
      .file(path: file.path, line: line, column: column)
    }
    context.issues += issues
    return root.map { schema.gather($0, prefix: "", &context) } ?? [:]
  }

  private func settings(
    of environment: [String: String], _ context: inout ReadingContext
  ) -> [Int: SectionSchema<Root>.Setting] {
    var settings: [Int: SectionSchema<Root>.Setting] = [:]
    for (name, text) in environment.sorted(by: { $0.key < $1.key })
    where name.hasPrefix(environmentPrefix) && !reservedEnvironment.contains(name) {
      let source = ConfigurationSource.environment(name: ConfigurationText.key(name))
      if let target = byEnvironment[name] {
        let node = ConfigurationNode(content: .scalar(text, .outside), source: source)
        schema.set(target.index, node, target.name, target.isSecretFile, &settings, &context)
      } else {
        // Compare without the prefix, which would make all names similar.
        let names = (byEnvironment.keys.sorted() + reservedEnvironment.sorted()).map {
          String($0.dropFirst(environmentPrefix.count))
        }
        let nearest = NameSuggestions.nearest(
          to: String(name.dropFirst(environmentPrefix.count)), among: names)
        context.issues.append(
          ConfigurationIssue(
            .unknownKey, at: source, "no such variable", suggestion: nearest.map { environmentPrefix + $0 }))
      }
    }
    return settings
  }

  private func settings(
    of flags: [ConfigurationFlag], _ context: inout ReadingContext
  ) -> [Int: SectionSchema<Root>.Setting] {
    var settings: [Int: SectionSchema<Root>.Setting] = [:]
    for flag in flags {
      let source = ConfigurationSource.flag(flag.spelling)
      guard let target = byName[flag.key] else {
        let isSection = sections.contains { $0.name == flag.key }
        context.issues.append(
          ConfigurationIssue(
            .unknownKey, at: source, isSection ? "is a section: set one of its keys" : "no such key",
            suggestion: isSection ? nil : NameSuggestions.nearest(to: flag.key, among: byName.keys.sorted())
          ))
        continue
      }
      guard let text = flag.value else {
        context.issues.append(
          ConfigurationIssue(
            .invalidValue, at: source, key: flag.key, "has no value: write \(flag.key)=value",
            accepted: keys[target.index].accepted))
        continue
      }
      let node = ConfigurationNode(content: .scalar(text, .outside), source: source)
      schema.set(target.index, node, target.name, target.isSecretFile, &settings, &context)
    }
    return settings
  }

  /// Sorts the errors by source and truncates the list.
  private static func ordered(_ issues: [ConfigurationIssue]) -> [ConfigurationIssue] {
    let sorted = issues.enumerated().sorted {
      ($0.element.source.order, $0.offset) < ($1.element.source.order, $1.offset)
    }
    .map(\.element)
    let maximum = ConfigurationLimits.issuesMaximum
    guard sorted.count > maximum else { return sorted }
    let summary = ConfigurationIssue(
      .syntax, at: .default, "\(sorted.count - maximum) more issues are not shown")
    return Array(sorted.prefix(maximum)) + [summary]
  }
}

/// The description of a key, for `varve config schema` and error messages.
public struct KeyDescription: Hashable, Sendable {
  /// The full name: `server.admin.port`, or `volumes[].path` inside a list of sections.
  public internal(set) var key: String
  public let type: String
  /// The accepted values.
  public let accepted: String
  /// The default; nil for a required key.
  public let defaultValue: RenderedValue?
  /// The help text.
  public let meaning: String
  /// A secret value is never printed, and can also be read from a file, named by the key with the suffix
  /// `_file`.
  public let isSecret: Bool
  /// The environment variable; nil inside a list of sections.
  public internal(set) var environment: String?
  /// The keys of the elements of a list of sections.
  public internal(set) var elements: [KeyDescription]

  public var isRequired: Bool { defaultValue == nil }

  func prefixed(_ prefix: String) -> KeyDescription {
    var copy = self
    copy.key = prefix + key
    copy.elements = elements.map { $0.prefixed(prefix) }
    return copy
  }
}

/// The description of a section.
public struct SectionDescription: Hashable, Sendable {
  public internal(set) var name: String
  public let meaning: String
}

/// The description of a constraint between keys.
public struct ConstraintDescription: Hashable, Sendable {
  /// The full names of the keys.
  public internal(set) var keys: [String]
  /// The condition as text.
  public let meaning: String
}

extension ConfigurationSchema {
  /// All keys as plain text, for a terminal.
  public var text: String {
    var text = ""
    for key in flattened {
      text += "\(key.key)\n    \(key.meaning)\n"
      text += "    type: \(key.type); accepted: \(key.accepted)\n"
      text += "    default: \(key.defaultText)\n"
      if let environment = key.environment { text += "    environment: \(environment)\n" }
      if key.isSecret { text += "    from a file: \(key.key)\(Self.secretSuffix)\n" }
    }
    for constraint in constraints {
      text += "\(constraint.keys.joined(separator: " and "))\n    \(constraint.meaning)\n"
    }
    return text
  }

  /// Markdown tables of keys by section, for the documentation.
  public var markdown: String {
    var text = ""
    let meanings = Dictionary(uniqueKeysWithValues: sections.map { ($0.name, $0.meaning) })
    var groups: [(section: String, keys: [KeyDescription])] = [("", [])]
    for key in flattened {
      let section = key.key.split(separator: ".").dropLast().joined(separator: ".")
      if let index = groups.firstIndex(where: { $0.section == section }) {
        groups[index].keys.append(key)
      } else {
        groups.append((section, [key]))
      }
    }
    for (section, keys) in groups where !keys.isEmpty {
      if !section.isEmpty { text += "\(text.isEmpty ? "" : "\n")### `\(section)`\n\n" }
      if let meaning = meanings[section] { text += "\(meaning)\n\n" }
      text += "| key | type | default | accepted | environment | meaning |\n"
      text += "| --- | --- | --- | --- | --- | --- |\n"
      for key in keys { text += Self.row(key) }
    }
    if !constraints.isEmpty { text += "\n### Values that go together\n\n" }
    for constraint in constraints {
      text += "- \(constraint.keys.map { "`\($0)`" }.joined(separator: ", ")): \(constraint.meaning)\n"
    }
    return text
  }

  private static func row(_ key: KeyDescription) -> String {
    let defaultValue = key.defaultValue.map { $0 == .absent ? $0.text : "`\($0.text)`" } ?? "**required**"
    let environment = key.environment.map { "`\($0)`" } ?? ""
    let name = key.isSecret ? "`\(key.key)` or `\(key.key)\(secretSuffix)`" : "`\(key.key)`"
    let cells = [name, key.type, defaultValue, key.accepted, environment, key.meaning]
    return "| \(cells.map(cell).joined(separator: " | ")) |\n"
  }

  /// A JSON object with `keys`, `sections` and `constraints`, for editors and checks.
  public var json: String {
    let quoted: (String) -> String = { Quoting.quoted($0) }
    let keyObjects = flattened.map { key in
      "{\"key\": \(quoted(key.key)), \"type\": \(quoted(key.type)), \"required\": \(key.isRequired), "
        + "\"secret\": \(key.isSecret), \"default\": \(key.defaultValue?.json ?? "null"), "
        + "\"accepted\": \(quoted(key.accepted)), "
        + "\"environment\": \(key.environment.map { quoted($0) } ?? "null"), \"meaning\": \(quoted(key.meaning))}"
    }
    let sectionObjects = sections.map { "{\"name\": \(quoted($0.name)), \"meaning\": \(quoted($0.meaning))}" }
    let constraintObjects = constraints.map { constraint in
      "{\"keys\": [\(constraint.keys.map { quoted($0) }.joined(separator: ", "))], \"meaning\": \(quoted(constraint.meaning))}"
    }
    let parts = [("keys", keyObjects), ("sections", sectionObjects), ("constraints", constraintObjects)]
    let members = parts.map { name, objects in
      objects.isEmpty
        ? "  \"\(name)\": []" : "  \"\(name)\": [\n    \(objects.joined(separator: ",\n    "))\n  ]"
    }
    return "{\n\(members.joined(separator: ",\n"))\n}\n"
  }

  private static var secretSuffix: String { SectionSchema<Root>.secretFileSuffix }

  /// All keys, with those of a list's elements after the list.
  private var flattened: [KeyDescription] {
    func flatten(_ keys: [KeyDescription]) -> [KeyDescription] {
      keys.flatMap { [$0] + flatten($0.elements) }
    }
    return flatten(keys)
  }

  private static func cell(_ text: String) -> String {
    String(text.flatMap { $0 == "|" ? ["\\", "|"] : $0 == "\n" ? [" "] : [$0] })
  }
}

extension KeyDescription {
  fileprivate var defaultText: String {
    defaultValue?.text ?? "none, required"
  }
}
