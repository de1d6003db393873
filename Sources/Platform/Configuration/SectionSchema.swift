internal import Core

/// The names of a section's keys, by their parts. It is not nested in the generic schema, whose code cannot be specialized.
private enum Tree: Sendable {
  case key(Int, isSecretFile: Bool)
  case section([String: Tree])
}

/// The complete declaration of a section: finds keys by name, reads the layers of settings into a value, and
/// checks required keys and constraints. Used for the whole configuration and for each element of a list of
/// sections.
struct SectionSchema<Section: ConfigurationSection>: Sendable {
  /// The value of a key in one source.
  struct Setting: Sendable {
    let name: String
    let node: ConfigurationNode
    /// True when the node is the path of a file with the value.
    let isSecretFile: Bool
  }

  /// The suffix of the key that names a secret's file.
  static var secretFileSuffix: String { "_file" }

  let keys: [DeclaredKey<Section>]
  let sections: [SectionDescription]
  let constraints: [DeclaredConstraint<Section>]
  private var root: [String: Tree] = [:]

  init() {
    var declaration = SectionDeclaration<Section>()
    Section.declare(&declaration)
    keys = declaration.keys
    sections = declaration.sections
    constraints = declaration.constraints
    for (name, index, isSecretFile) in settable {
      let leaf = Tree.key(index, isSecretFile: isSecretFile)
      let parts = name.utf8.split(separator: UInt8(ascii: ".")).map { String(Substring($0)) }
      Self.insert(leaf, at: parts[...], into: &root)
    }
  }

  private static func insert(_ leaf: Tree, at parts: ArraySlice<String>, into tree: inout [String: Tree]) {
    guard let name = parts.first else { return }
    if parts.count == 1 {
      precondition(tree[name] == nil, "a key is declared twice: \(name)")
      tree[name] = leaf
      return
    }
    var inner: [String: Tree] = [:]
    switch tree.removeValue(forKey: name) {
    case .section(let known): inner = known
    case .key: preconditionFailure("a name is both a key and a section: \(name)")
    case nil: break
    }
    insert(leaf, at: parts.dropFirst(), into: &inner)
    tree[name] = .section(inner)
  }

  /// Every name that can be set, secret files included, with the key's place in the list.
  var settable: [(name: String, index: Int, isSecretFile: Bool)] {
    var names: [(name: String, index: Int, isSecretFile: Bool)] = []
    for (index, key) in keys.enumerated() {
      names.append((key.description.key, index, false))
      if key.description.isSecret { names.append((key.description.key + Self.secretFileSuffix, index, true)) }
    }
    return names
  }

  // MARK: Reading

  /// The settings of a mapping by the index of the key; reports undeclared names.
  func gather(_ node: ConfigurationNode, prefix: String, _ context: inout ReadingContext) -> [Int: Setting] {
    var settings: [Int: Setting] = [:]
    gather(node, root, prefix, &settings, &context)
    return settings
  }

  private func gather(
    _ node: ConfigurationNode, _ tree: [String: Tree], _ prefix: String, _ settings: inout [Int: Setting],
    _ context: inout ReadingContext
  ) {
    guard case .mapping(let entries) = node.content else {
      if case .refused = node.content { return }
      if node.isNull { return }  // "server:" with everything commented out
      let names = tree.keys.sorted().joined(separator: ", ")
      context.report(
        node, prefix.isEmpty ? "the document" : String(prefix.dropLast()), nil,
        "is \(node.shape), not a section",
        "a mapping of \(names)")
      return
    }
    for entry in entries {
      let name = prefix + entry.key
      switch tree[entry.key] {
      case .section(let inner): gather(entry.value, inner, name + ".", &settings, &context)
      case .key(let index, let isSecretFile):
        set(index, entry.value, name, isSecretFile, &settings, &context)
      case nil: reportUnknown(entry, name, tree, prefix, &context)
      }
    }
  }

  private func reportUnknown(
    _ entry: ConfigurationNode.Entry, _ name: String, _ tree: [String: Tree], _ prefix: String,
    _ context: inout ReadingContext
  ) {
    let isDotted = settable.contains { prefix.isEmpty && $0.name == entry.key }
    let similar = NameSuggestions.nearest(to: entry.key, among: tree.keys.sorted()).map { prefix + $0 }
    let inOtherSection = settable.first { existing in
      existing.name.split(separator: ".").last.map(String.init) == entry.key
    }
    context.issues.append(
      ConfigurationIssue(
        .unknownKey, at: entry.keySource, key: ConfigurationText.key(name),
        isDotted ? "is written with dots: nest it, one level for each part" : "no such key",
        suggestion: isDotted ? nil : similar ?? inOtherSection.map(\.name)))
  }

  /// Records a setting, or reports a duplicate in the same source.
  func set(
    _ index: Int, _ node: ConfigurationNode, _ name: String, _ isSecretFile: Bool,
    _ settings: inout [Int: Setting], _ context: inout ReadingContext
  ) {
    if let first = settings[index] {
      context.issues.append(
        ConfigurationIssue(
          .duplicateKey, at: node.source, key: name,
          first.name == name
            ? "is set already by \(first.node.source)"
            : "and \(first.name) (\(first.node.source)) exclude each other"))
      return
    }
    settings[index] = Setting(name: name, node: node, isSecretFile: isSecretFile)
  }

  /// Applies layers of settings in ascending precedence to `section`, and returns the source of each key.
  func assign(
    _ layers: [[Int: Setting]], prefix: String, at location: ConfigurationSource, to section: inout Section,
    _ context: inout ReadingContext
  ) -> [Int: ConfigurationSource] {
    var sources: [Int: ConfigurationSource] = [:]
    var invalidKeys: Set<Int> = []
    for layer in layers {
      for index in keys.indices {
        guard let setting = layer[index] else { continue }
        let key = prefix + keys[index].description.key
        let before = context.issues.count
        let node =
          setting.isSecretFile ? context.secret(setting.node, key + Self.secretFileSuffix) : setting.node
        if let node { keys[index].assign(node, key, &section, &context) }
        sources[index] = node?.source ?? setting.node.source
        if context.issues.count > before { invalidKeys.insert(index) }
        if case .refused = setting.node.content { invalidKeys.insert(index) }
      }
    }
    for (index, key) in keys.enumerated() where key.description.isRequired && sources[index] == nil {
      invalidKeys.insert(index)
      let name = prefix + key.description.key
      context.issues.append(
        ConfigurationIssue(
          .missing, at: location, key: name, "must be set", accepted: key.description.accepted))
    }
    check(section, invalidKeys, sources, prefix: prefix, at: location, &context)
    return sources
  }

  private func check(
    _ section: Section, _ invalidKeys: Set<Int>, _ sources: [Int: ConfigurationSource], prefix: String,
    at location: ConfigurationSource, _ context: inout ReadingContext
  ) {
    for constraint in constraints
    where invalidKeys.isDisjoint(with: constraint.keys) && !constraint.holds(section) {
      let parts = constraint.keys.map { index in
        let value = keys[index].render(section).text
        return "\(prefix)\(keys[index].description.key) = \(value) (\(sources[index] ?? .default))"
      }
      context.issues.append(
        ConfigurationIssue(
          .conflict, at: location, "\(parts.joined(separator: " and ")): \(constraint.meaning)"))
    }
  }

  /// Reads an element of a list of sections.
  func element(_ node: ConfigurationNode, _ key: String, _ context: inout ReadingContext) -> Section {
    var section = Section()
    if node.isNull {
      context.report(node, key, nil, "has no value", nil)
      return section
    }
    let settings = gather(node, prefix: key + ".", &context)
    if case .mapping = node.content {
      _ = assign([settings], prefix: key + ".", at: node.source, to: &section, &context)
    }
    return section
  }

  // MARK: Printing

  /// The section as a mapping for printing.
  func rendered(_ section: Section) -> RenderedValue {
    RenderedValue.nested(keys.map { ($0.description.key.split(separator: ".")[...], $0.render(section)) })
  }
}
