/// Collects the arguments of a group. Each field's type is erased into a `DeclaredOption` or
/// `DeclaredPositional`. An invalid or duplicate name is a programmer error and fails a precondition.
public struct ArgumentDeclaration<Group: ArgumentGroup> {
  var options: [DeclaredOption<Group>] = []
  var positionals: [DeclaredPositional<Group>] = []
  var rules: [DeclaredRule<Group>] = []
  private let defaults = Group()

  init() {}

  // MARK: Options

  /// Declares a flag: `--name` sets the field to true.
  ///
  /// - Parameters:
  ///   - negatable: adds `--no-name`, which sets the field to false.
  public mutating func flag(
    _ name: String, short: Character? = nil, _ field: FieldPath<Group, Bool>, negatable: Bool = false,
    _ meaning: String
  ) {
    let description = OptionDescription(
      name: name, short: short, placeholder: nil, meaning: meaning, accepted: "", choices: [], role: .bare,
      defaultValue: negatable ? (defaults[keyPath: field] ? "on" : "off") : nil, environment: nil,
      isRepeatable: false,
      isRequired: false, isNegatable: negatable)
    append(
      DeclaredOption(
        description: description, assign: { _, _ throws(ValueFormatError) in },
        setFlag: { $1[keyPath: field] = $0 }))
  }

  /// Declares an option whose default is the field's initial value.
  public mutating func option<Value: Sendable>(
    _ name: String, short: Character? = nil, _ field: FieldPath<Group, Value>,
    _ format: ValueFormat<Value>,
    environment: String? = nil, _ meaning: String
  ) {
    let defaultText = format.write(defaults[keyPath: field])
    append(
      DeclaredOption(
        description: describe(
          name, short, format, environment, meaning, defaultValue: defaultText.isEmpty ? nil : defaultText),
        assign: { text, group throws(ValueFormatError) in group[keyPath: field] = try format.read(text) }))
  }

  /// Declares an optional option; the field is nil when it is missing.
  public mutating func option<Value: Sendable>(
    _ name: String, short: Character? = nil, _ field: FieldPath<Group, Value?>,
    _ format: ValueFormat<Value>,
    environment: String? = nil, _ meaning: String
  ) {
    append(
      DeclaredOption(
        description: describe(
          name, short, format, environment, meaning,
          defaultValue: defaults[keyPath: field].map(format.write)),
        assign: { text, group throws(ValueFormatError) in group[keyPath: field] = try format.read(text) }))
  }

  /// Declares a required option.
  public mutating func requiredOption<Value: Sendable>(
    _ name: String, short: Character? = nil, _ field: FieldPath<Group, Value>,
    _ format: ValueFormat<Value>,
    environment: String? = nil, _ meaning: String
  ) {
    append(
      DeclaredOption(
        description: describe(name, short, format, environment, meaning, isRequired: true),
        assign: { text, group throws(ValueFormatError) in group[keyPath: field] = try format.read(text) }))
  }

  /// Declares a repeatable option; each value is appended to the field.
  public mutating func repeatedOption<Value: Sendable>(
    _ name: String, short: Character? = nil, _ field: FieldPath<Group, [Value]>,
    _ format: ValueFormat<Value>, _ meaning: String
  ) {
    append(
      DeclaredOption(
        description: describe(name, short, format, nil, meaning, isRepeatable: true),
        assign: { text, group throws(ValueFormatError) in
          group[keyPath: field].append(try format.read(text))
        }
      ))
  }

  // MARK: Positionals

  /// Declares a required positional argument.
  public mutating func argument<Value: Sendable>(
    _ name: String, _ field: FieldPath<Group, Value>, _ format: ValueFormat<Value>, _ meaning: String
  ) {
    append(positional(name, format, meaning, countMinimum: 1)) { text, group throws(ValueFormatError) in
      group[keyPath: field] = try format.read(text)
    }
  }

  /// Declares an optional positional argument; the field is nil when it is missing.
  public mutating func argument<Value: Sendable>(
    _ name: String, _ field: FieldPath<Group, Value?>, _ format: ValueFormat<Value>, _ meaning: String
  ) {
    append(positional(name, format, meaning, countMinimum: 0)) { text, group throws(ValueFormatError) in
      group[keyPath: field] = try format.read(text)
    }
  }

  /// Declares a field for all remaining positional arguments.
  public mutating func arguments<Value: Sendable>(
    _ name: String, _ field: FieldPath<Group, [Value]>, _ format: ValueFormat<Value>,
    countMinimum: Int = 0, _ meaning: String
  ) {
    append(
      positional(name, format, meaning, countMinimum: countMinimum, isRepeatable: true)
    ) { text, group throws(ValueFormatError) in
      group[keyPath: field].append(try format.read(text))
    }
  }

  // MARK: Groups and rules

  /// Adds the arguments of a group that several commands share.
  public mutating func group<Inner: ArgumentGroup>(_ field: FieldPath<Group, Inner>) {
    var inner = ArgumentDeclaration<Inner>()
    Inner.declare(&inner)
    for option in inner.options { append(option.lifted(through: field)) }
    for positional in inner.positionals {
      let lifted = positional.lifted(through: field)
      append(lifted.description, lifted.assign)
    }
    rules += inner.rules.map { $0.lifted(through: field) }
  }

  /// Declares a condition between several valid arguments.
  ///
  /// - Parameters:
  ///   - meaning: the condition, which is also the error message; without a full stop.
  ///   - holds: true when the arguments are consistent.
  public mutating func rule(_ meaning: String, holds: @escaping @Sendable (Group) -> Bool) {
    rules.append(DeclaredRule(meaning: meaning, holds: holds))
  }

  // MARK: Helpers

  private func describe<Value>(
    _ name: String, _ short: Character?, _ format: ValueFormat<Value>, _ environment: String?,
    _ meaning: String, defaultValue: String? = nil, isRepeatable: Bool = false, isRequired: Bool = false
  ) -> OptionDescription {
    OptionDescription(
      name: name, short: short, placeholder: format.placeholder, meaning: meaning,
      accepted: format.accepted,
      choices: format.choices, role: format.role, defaultValue: defaultValue, environment: environment,
      isRepeatable: isRepeatable, isRequired: isRequired, isNegatable: false)
  }

  private func positional<Value>(
    _ name: String, _ format: ValueFormat<Value>, _ meaning: String, countMinimum: Int,
    isRepeatable: Bool = false
  ) -> PositionalDescription {
    PositionalDescription(
      name: name, meaning: meaning, accepted: format.accepted, choices: format.choices,
      role: format.role,
      defaultValue: nil, countMinimum: countMinimum, isRepeatable: isRepeatable)
  }

  private mutating func append(_ option: DeclaredOption<Group>) {
    let name = option.description.name
    precondition(
      !name.isEmpty && name.first != "-" && name.utf8.allSatisfy(isNameByte), "not a name: \(name)")
    precondition(!BuiltInOption.names.contains(name), "--\(name) belongs to every command")
    let existingNames = Set(options.flatMap { ArgumentParser.spellings(of: $0.description) })
    precondition(
      existingNames.isDisjoint(with: ArgumentParser.spellings(of: option.description)),
      "--\(name) is declared twice")
    precondition(option.description.short != "h", "-h is help")
    options.append(option)
  }

  private mutating func append(
    _ description: PositionalDescription, _ assign: @escaping DeclaredPositional<Group>.Assignment
  ) {
    if let last = positionals.last?.description {
      precondition(!last.isRepeatable, "nothing can follow \(last.name)...")
      precondition(
        last.countMinimum > 0 || description.countMinimum == 0, "\(description.name) follows an optional")
    }
    positionals.append(DeclaredPositional(description: description, assign: assign))
  }
}

/// The description of an option or flag, for parsing, help pages and completions.
public struct OptionDescription: Hashable, Sendable {
  public let name: String
  public let short: Character?
  /// The placeholder for the value in usage lines; nil for a flag.
  public let placeholder: String?
  public let meaning: String
  public let accepted: String
  /// All accepted values, if they are few and fixed.
  public let choices: [String]
  public let role: ValueRole
  /// The default; nil for none.
  public let defaultValue: String?
  /// The environment variable that replaces a missing option.
  public let environment: String?
  public let isRepeatable: Bool
  public let isRequired: Bool
  /// True when `--no-name` exists.
  public let isNegatable: Bool

  public var isFlag: Bool { placeholder == nil }

  /// The name in error messages: `--format`.
  var spelling: String { "--\(name)" }
}

/// The description of a positional argument.
public struct PositionalDescription: Hashable, Sendable {
  public let name: String
  public let meaning: String
  public let accepted: String
  /// All accepted values, if they are few and fixed.
  public let choices: [String]
  public let role: ValueRole
  /// The default; nil for none.
  public let defaultValue: String?
  /// The minimum number of values.
  public let countMinimum: Int
  /// True when it takes all remaining arguments.
  public let isRepeatable: Bool

  /// The form in usage lines: `FILE`, `[FILE]`, `FILE...`.
  var usage: String {
    let text = isRepeatable ? "\(name)..." : name
    return countMinimum == 0 ? "[\(text)]" : text
  }
}

/// A declared option, with the type of its field erased. `lifted` makes it relative to the enclosing group.
struct DeclaredOption<Group: Sendable>: Sendable {
  var description: OptionDescription
  /// Parses the option's value into the field.
  let assign: @Sendable (String, inout Group) throws(ValueFormatError) -> Void
  /// Sets a flag's field.
  let setFlag: @Sendable (Bool, inout Group) -> Void

  init(
    description: OptionDescription,
    assign: @escaping @Sendable (String, inout Group) throws(ValueFormatError) -> Void,
    setFlag: @escaping @Sendable (Bool, inout Group) -> Void = { _, _ in }
  ) {
    self.description = description
    self.assign = assign
    self.setFlag = setFlag
  }

  func lifted<Outer>(through field: FieldPath<Outer, Group>) -> DeclaredOption<Outer> {
    let assign = assign
    let setFlag = setFlag
    return DeclaredOption<Outer>(
      description: description,
      assign: { text, outer throws(ValueFormatError) in try assign(text, &outer[keyPath: field]) },
      setFlag: { setFlag($0, &$1[keyPath: field]) })
  }
}

struct DeclaredPositional<Group: Sendable>: Sendable {
  typealias Assignment = @Sendable (String, inout Group) throws(ValueFormatError) -> Void

  let description: PositionalDescription
  let assign: Assignment

  func lifted<Outer>(through field: FieldPath<Outer, Group>) -> DeclaredPositional<Outer> {
    let assign = assign
    return DeclaredPositional<Outer>(
      description: description,
      assign: { text, outer throws(ValueFormatError) in try assign(text, &outer[keyPath: field]) })
  }
}

struct DeclaredRule<Group: Sendable>: Sendable {
  let meaning: String
  let holds: @Sendable (Group) -> Bool

  func lifted<Outer>(through field: FieldPath<Outer, Group>) -> DeclaredRule<Outer> {
    let holds = holds
    return DeclaredRule<Outer>(meaning: meaning, holds: { holds($0[keyPath: field]) })
  }
}
