/// Collects the keys, nested sections and constraints of a section.
///
/// Each field's type is erased into a `DeclaredKey`, and the keys of nested sections are lifted through their
/// key paths, so the schema is a flat list of keys with dotted names. An invalid or duplicate name is a
/// programmer error and fails a precondition.
public struct SectionDeclaration<Section: ConfigurationSection> {
  var keys: [DeclaredKey<Section>] = []
  var sections: [SectionDescription] = []
  var constraints: [DeclaredConstraint<Section>] = []
  /// The index of the key for each key path.
  var indices: [AnyKeyPath: Int] = [:]
  /// The section with its defaults.
  private let defaults: Section

  init(defaults: Section = Section()) { self.defaults = defaults }

  // MARK: Keys

  /// Declares a key whose default is the field's initial value.
  public mutating func key<Value: Sendable>(
    _ name: String, _ path: FieldPath<Section, Value>, _ format: ValueFormat<Value>,
    _ meaning: String
  ) {
    let defaultValue = RenderedValue(defaults[keyPath: path], as: format)
    append(name, path, scalar(format, defaultValue, meaning)) { node, key, section, context in
      guard let value = context.scalar(node, key, format) else { return }
      section[keyPath: path] = value
    } render: {
      RenderedValue($0[keyPath: path], as: format)
    }
  }

  /// Declares an optional key; the field is nil when it is unset.
  public mutating func key<Value: Sendable>(
    _ name: String, _ path: FieldPath<Section, Value?>, _ format: ValueFormat<Value>,
    _ meaning: String
  ) {
    let defaultValue = defaults[keyPath: path].map { RenderedValue($0, as: format) } ?? .absent
    append(name, path, scalar(format, defaultValue, meaning)) { node, key, section, context in
      if node.isAbsent {
        section[keyPath: path] = nil
      } else if let value = context.scalar(node, key, format) {
        section[keyPath: path] = value
      }
    } render: {
      $0[keyPath: path].map { RenderedValue($0, as: format) } ?? .absent
    }
  }

  /// Declares a required key.
  public mutating func required<Value: Sendable>(
    _ name: String, _ path: FieldPath<Section, Value>, _ format: ValueFormat<Value>,
    _ meaning: String
  ) {
    append(name, path, scalar(format, nil, meaning)) { node, key, section, context in
      guard let value = context.scalar(node, key, format) else { return }
      section[keyPath: path] = value
    } render: {
      RenderedValue($0[keyPath: path], as: format)
    }
  }

  /// Declares a key with a list of values. In variables and flags it is written `a,b,c` or `[a, "b,c"]`.
  public mutating func list<Value: Sendable>(
    _ name: String, _ path: FieldPath<Section, [Value]>, of format: ValueFormat<Value>,
    count: ClosedRange<Int>, _ meaning: String
  ) {
    let render: @Sendable (Section) -> RenderedValue = {
      .list($0[keyPath: path].map { RenderedValue($0, as: format) })
    }
    let description = KeyDescription(
      key: "", type: "list of \(format.name)", accepted: "\(countText(count)), each \(format.accepted)",
      defaultValue: render(defaults), meaning: meaning, isSecret: false, elements: [])
    append(name, path, description) { node, key, section, context in
      guard let elements = context.elements(of: node, key, count: count) else { return }
      let values = elements.enumerated().map { context.scalar($1, "\(key)[\($0)]", format) }
      if !values.contains(where: { $0 == nil }) { section[keyPath: path] = values.compactMap { $0 } }
    } render: {
      render($0)
    }
  }

  /// Declares a key with a map of names to values. In variables and flags it is written `a=1,b=2` or `{a:
  /// 1}`.
  public mutating func map<Value: Sendable>(
    _ name: String, _ path: FieldPath<Section, [String: Value]>,
    of format: ValueFormat<Value>, count: ClosedRange<Int>, _ meaning: String
  ) {
    let render: @Sendable (Section) -> RenderedValue = { section in
      let members = section[keyPath: path].sorted { $0.key < $1.key }
      return .map(
        members.map { RenderedValue.Member(name: $0.key, value: RenderedValue($0.value, as: format)) })
    }
    let description = KeyDescription(
      key: "", type: "map of \(format.name)",
      accepted: "\(countText(count)) by name, each \(format.accepted)",
      defaultValue: render(defaults), meaning: meaning, isSecret: false, elements: [])
    append(name, path, description) { node, key, section, context in
      guard let entries = context.entries(of: node, key, count: count) else { return }
      var values: [String: Value] = [:]
      for entry in entries {
        values[entry.key] = context.scalar(
          entry.value, "\(key).\(ConfigurationText.key(entry.key))", format)
      }
      if values.count == entries.count { section[keyPath: path] = values }
    } render: {
      render($0)
    }
  }

  // MARK: Sections

  /// Declares a nested section. Its defaults are those of the field's initial value, so sections that share a
  /// type can differ in them.
  public mutating func section<Inner: ConfigurationSection>(
    _ name: String, _ path: FieldPath<Section, Inner>, _ meaning: String
  ) {
    checkName(name)
    sections.append(SectionDescription(name: name, meaning: meaning))
    declareKeys(of: path, prefix: "\(name).")
  }

  /// Declares the keys of another section as keys of this one, for settings that several sections have.
  public mutating func keys<Inner: ConfigurationSection>(of path: FieldPath<Section, Inner>) {
    declareKeys(of: path, prefix: "")
  }

  private mutating func declareKeys<Inner: ConfigurationSection>(
    of path: FieldPath<Section, Inner>, prefix: String
  ) {
    var inner = SectionDeclaration<Inner>(defaults: defaults[keyPath: path])
    Inner.declare(&inner)
    let offset = keys.count
    keys += inner.keys.map { $0.lifted(through: path, prefix: prefix) }
    constraints += inner.constraints.map { $0.lifted(through: path, offset: offset) }
    sections += inner.sections.map { SectionDescription(name: prefix + $0.name, meaning: $0.meaning) }
    for (innerPath, index) in inner.indices {
      if let whole = (path as AnyKeyPath).appending(path: innerPath) { indices[whole] = offset + index }
    }
  }

  /// Declares a list of sections. In variables and flags it is written `[{path: /a}, {path: /b}]`.
  public mutating func sections<Element: ConfigurationSection>(
    _ name: String, _ path: FieldPath<Section, [Element]>, count: ClosedRange<Int>,
    _ meaning: String
  ) {
    let schema = SectionSchema<Element>()
    let render: @Sendable (Section) -> RenderedValue = { section in
      .list(section[keyPath: path].map { schema.rendered($0) })
    }
    let description = KeyDescription(
      key: "", type: "list of sections", accepted: "\(countText(count)), each with the keys below",
      defaultValue: render(defaults), meaning: meaning, isSecret: false,
      elements: schema.keys.map { $0.description.prefixed("\(name)[].") })
    append(name, path, description) { node, key, section, context in
      guard let elements = context.elements(of: node, key, count: count) else { return }
      section[keyPath: path] = elements.enumerated().map { index, element in
        schema.element(element, "\(key)[\(index)]", &context)
      }
    } render: {
      render($0)
    }
  }

  /// Declares a map of sections by name. In variables and flags it is written `{a: {weight: 1}, b: {}}`.
  /// Unset keys are not printed.
  ///
  /// - Parameters:
  ///   - names: the format of the names.
  ///   - placeholder: the text for a name in descriptions: `<topic>`.
  public mutating func sections<Name: Hashable & Sendable, Element: ConfigurationSection>(
    _ name: String, _ path: FieldPath<Section, [Name: Element]>, by names: ValueFormat<Name>,
    placeholder: String, count: ClosedRange<Int>, _ meaning: String
  ) {
    let schema = SectionSchema<Element>()
    let render: @Sendable (Section) -> RenderedValue = { section in
      let members = section[keyPath: path].map { (name: names.write($0.key), value: $0.value) }
        .sorted { $0.name < $1.name }
      return .map(
        members.map { RenderedValue.Member(name: $0.name, value: schema.rendered($0.value).withoutAbsent) })
    }
    let description = KeyDescription(
      key: "", type: "map of sections", accepted: "\(countText(count)) by name, each with the keys below",
      defaultValue: render(defaults), meaning: meaning, isSecret: false,
      elements: schema.keys.map { $0.description.prefixed("\(name).\(placeholder).") })
    append(name, path, description) { node, key, section, context in
      guard let entries = context.entries(of: node, key, count: count) else { return }
      var values: [Name: Element] = [:]
      for entry in entries {
        guard let name = context.name(of: entry, key, names) else { continue }
        let full = "\(key).\(ConfigurationText.key(entry.key))"
        values[name] = entry.value.isNull ? Element() : schema.element(entry.value, full, &context)
      }
      section[keyPath: path] = values
    } render: {
      render($0)
    }
  }

  // MARK: Constraints

  /// Declares a constraint between keys. It is checked when all of them have valid values.
  ///
  /// - Parameters:
  ///   - meaning: the condition, worded to follow the keys and their values.
  ///   - paths: at least two fields, which must be declared before, possibly in a nested section.
  ///   - holds: true when the values are consistent.
  public mutating func constraint(
    _ meaning: String, _ paths: PartialKeyPath<Section>..., holds: @escaping @Sendable (Section) -> Bool
  ) {
    precondition(paths.count >= 2, "a constraint is about at least two keys")
    let keyIndices = paths.map { path -> Int in
      guard let index = indices[path] else {
        preconditionFailure("a constraint names an undeclared field: \(path)")
      }
      return index
    }
    constraints.append(DeclaredConstraint(keys: keyIndices, meaning: meaning, holds: holds))
  }

  // MARK: Helpers

  private func scalar<Value>(
    _ format: ValueFormat<Value>, _ defaultValue: RenderedValue?, _ meaning: String
  ) -> KeyDescription {
    KeyDescription(
      key: "", type: format.name, accepted: format.accepted, defaultValue: defaultValue, meaning: meaning,
      isSecret: format.role == .secret, elements: [])
  }

  private func countText(_ count: ClosedRange<Int>) -> String {
    count.lowerBound == count.upperBound
      ? "exactly \(count.lowerBound)" : "\(count.lowerBound) to \(count.upperBound)"
  }

  private func checkName(_ name: String) {
    let isName =
      name.utf8.first.map { $0 >= UInt8(ascii: "a") && $0 <= UInt8(ascii: "z") } == true
      && name.utf8.allSatisfy { byte in
        (byte >= UInt8(ascii: "a") && byte <= UInt8(ascii: "z"))
          || (byte >= UInt8(ascii: "0") && byte <= UInt8(ascii: "9"))
          || byte == UInt8(ascii: "_")
      }
    precondition(isName, "not a name of a key: \(name)")
  }

  private mutating func append(
    _ name: String, _ path: AnyKeyPath, _ description: KeyDescription,
    assign: @escaping DeclaredKey<Section>.Assignment,
    render: @escaping @Sendable (Section) -> RenderedValue
  ) {
    checkName(name)
    indices[path] = keys.count
    keys.append(DeclaredKey(description: description.named(name), assign: assign, render: render))
  }
}

/// A declared key, with the type of its field erased. `lifted` makes it relative to the enclosing section.
struct DeclaredKey<Section: Sendable>: Sendable {
  /// Parses a node into the field, or reports an error. Parameters: node, full key name, section, context.
  typealias Assignment = @Sendable (ConfigurationNode, String, inout Section, inout ReadingContext) -> Void

  let description: KeyDescription
  let assign: Assignment
  let render: @Sendable (Section) -> RenderedValue

  func lifted<Outer>(
    through path: FieldPath<Outer, Section>, prefix: String
  ) -> DeclaredKey<Outer> {
    let assign = assign
    let render = render
    return DeclaredKey<Outer>(
      description: description.prefixed(prefix),
      assign: { node, key, outer, context in assign(node, key, &outer[keyPath: path], &context) },
      render: { render($0[keyPath: path]) })
  }
}

/// A declared constraint; `keys` are indices in the section's list of keys.
struct DeclaredConstraint<Section: Sendable>: Sendable {
  let keys: [Int]
  let meaning: String
  let holds: @Sendable (Section) -> Bool

  func lifted<Outer>(
    through path: FieldPath<Outer, Section>, offset: Int
  ) -> DeclaredConstraint<Outer> {
    let holds = holds
    return DeclaredConstraint<Outer>(
      keys: keys.map { $0 + offset }, meaning: meaning, holds: { holds($0[keyPath: path]) })
  }
}

extension KeyDescription {
  func named(_ name: String) -> KeyDescription {
    var copy = self
    copy.key = name
    return copy
  }
}

/// The configuration of one component: a struct whose initial values are the defaults, and a declaration that
/// binds each field to a key by key path.
///
///     public struct AdminConfiguration: ConfigurationSection {
///       public internal(set) var port: UInt16 = 9090
///       public internal(set) var idleTimeout = Duration.seconds(60)
///       public internal(set) var token: Secret?
///
///       public init() {}
///
///       public static func declare(_ section: inout SectionDeclaration<Self>) {
///         section.key("port", \.port, .integer(1...65535), "The port of the admin page.")
///         section.key("idle_timeout", \.idleTimeout, .duration(.seconds(1) ... .seconds(3600)),
///           "The idle timeout of connections.")
///         section.key("token", \.token, .secret(), "The bearer token; without it, all requests are rejected.")
///       }
///     }
public protocol ConfigurationSection: Sendable {
  /// Creates the section with its defaults.
  init()

  /// Declares every key of the section once.
  static func declare(_ section: inout SectionDeclaration<Self>)
}
