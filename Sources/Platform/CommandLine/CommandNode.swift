import Runtime

/// A command or a group of commands, with the command's type erased. `ArgumentParser` first assigns each
/// argument to an option or positional by the descriptions; then `make` converts the texts into the command's
/// fields.
public struct CommandNode: Sendable {
  public let about: CommandDescription
  public let children: [CommandNode]
  /// The heading under which its group's help lists it.
  private(set) var heading = "Commands"
  public var options: [OptionDescription] { arguments.options }
  public var positionals: [PositionalDescription] { arguments.positionals }

  private struct Arguments: Sendable {
    var options: [OptionDescription] = []
    var positionals: [PositionalDescription] = []
    let make:
      @Sendable (ParsedArguments, _ environment: [String: String]) throws(CommandLineError) -> any Command
  }

  private let declare: @Sendable () -> Arguments
  private let declared = LockedValue<Arguments?>(nil)

  private init(
    about: CommandDescription, children: [CommandNode], declare: @escaping @Sendable () -> Arguments
  ) {
    self.about = about
    self.children = children
    self.declare = declare
  }

  /// Declared on first use: a run needs one command, and declaring all would take a fifth of a node's start.
  private var arguments: Arguments {
    declared.withLock { declared in
      let arguments = declared ?? declare()
      declared = arguments
      return arguments
    }
  }

  /// Creates the command from the parsed arguments.
  func make(_ parsed: ParsedArguments, _ environment: [String: String]) throws(CommandLineError)
    -> any Command
  {
    try arguments.make(parsed, environment)
  }

  public static func command<C: Command>(_ type: C.Type) -> CommandNode { command(type, about: C.about) }

  static func command<C: Command>(_ type: C.Type, about: CommandDescription) -> CommandNode {
    CommandNode(about: about, children: []) {
      var declaration = ArgumentDeclaration<C>()
      C.declare(&declaration)
      let options = declaration.options
      let positionals = declaration.positionals
      let rules = declaration.rules
      return Arguments(options: options.map(\.description), positionals: positionals.map(\.description)) {
        parsed, environment throws(CommandLineError) in
        try parsed.command(C(), options, positionals, rules, environment)
      }
    }
  }

  /// Creates a group of commands, which cannot run itself.
  public static func group(
    _ name: String, _ summary: String, purpose: String? = nil, _ commands: [CommandNode]
  ) -> CommandNode {
    precondition(!commands.isEmpty, "the group \(name) has no commands")
    precondition(
      Set(commands.map(\.about.name)).count == commands.count, "a command is declared twice in \(name)")
    return CommandNode(about: CommandDescription(name, summary, purpose: purpose), children: commands) {
      Arguments { _, _ in preconditionFailure("a group is not a command") }
    }
  }

  /// Lists the command under a heading of its own in the help of its group.
  public func listed(under heading: String) -> CommandNode {
    var node = self
    node.heading = heading
    return node
  }

  var isGroup: Bool { !children.isEmpty }
}

/// The arguments of a command, assigned to options and positionals but not converted.
struct ParsedArguments: Sendable {
  enum Value: Sendable {
    case text(String)
    case flag(Bool)
  }

  let path: String
  /// The index of the option in the node's list, its name as written, and its value.
  var options: [(index: Int, spelling: String, value: Value)] = []
  var positionals: [String] = []

  /// Converts all arguments into the fields of `command`.
  func command<C: Command>(
    _ defaults: C, _ declared: [DeclaredOption<C>], _ positionalsDeclared: [DeclaredPositional<C>],
    _ rules: [DeclaredRule<C>], _ environment: [String: String]
  ) throws(CommandLineError) -> any Command {
    var command = defaults
    for (index, spelling, value) in options {
      switch value {
      case .flag(let isOn): declared[index].setFlag(isOn, &command)
      case .text(let text): try read(text, spelling, from: nil, declared[index], &command)
      }
    }
    let given = Set(options.map(\.index))
    for (index, option) in declared.enumerated() where !given.contains(index) {
      if let variable = option.description.environment, let text = environment[variable] {
        try read(text, option.description.spelling, from: "from \(variable)", option, &command)
      } else if option.description.isRequired {
        throw .missingOption(
          "\(option.description.spelling) \(option.description.placeholder ?? "")", path: path)
      }
    }
    try readPositionals(positionalsDeclared, &command)
    for rule in rules where !rule.holds(command) { throw .conflict(rule.meaning, path: path) }
    return command
  }

  private func read<C>(
    _ text: String, _ spelling: String, from source: String?, _ option: DeclaredOption<C>, _ command: inout C
  ) throws(CommandLineError) {
    do {
      try option.assign(text, &command)
    } catch {
      let description = option.description
      throw .invalidValue(
        of: spelling, value: quotedValue(text, description.role), from: source, reason: error.phrase,
        accepted: description.accepted, path: path)
    }
  }

  private func readPositionals<C>(
    _ declared: [DeclaredPositional<C>], _ command: inout C
  ) throws(CommandLineError) {
    var remaining = positionals[...]
    for positional in declared {
      let description = positional.description
      let values = description.isRepeatable ? remaining : remaining.prefix(1)
      if values.count < description.countMinimum { throw .missingArgument(description.name, path: path) }
      for text in values {
        do {
          try positional.assign(text, &command)
        } catch {
          throw .invalidValue(
            of: description.name, value: quotedValue(text, description.role), from: nil, reason: error.phrase,
            accepted: description.accepted, path: path)
        }
      }
      remaining = remaining.dropFirst(values.count)
    }
    if let extra = remaining.first { throw .unexpectedArgument(extra, path: path) }
  }

  private func quotedValue(_ text: String, _ role: ValueRole) -> String {
    if role == .secret { return Secret.mask }
    return text.count > CommandLineLimits.shownValueCharactersMaximum
      ? Quoting.quoted(text.prefix(CommandLineLimits.shownValueCharactersMaximum)) + "…"
      : Quoting.quoted(text)
  }
}
