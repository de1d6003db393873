import Core
internal import Glibc

/// A parsed command line.
public struct Invocation: Sendable {
  public enum Action: Sendable {
    case help(HelpPage)
    case version(String)
    case completions(String)
    case command(any Command)
  }

  public let action: Action
  public let color: ColorChoice
}

/// A program with a tree of commands. Parsing has no side effects; only `run` prints, and only to its
/// console.
public struct Program: Sendable {
  public let name: String
  /// The version printed by `--version`.
  public let version: String
  /// The prefix of the program's environment variables.
  public let environmentPrefix: String
  /// Variables used by all commands, for help pages.
  let environment: [EnvironmentDescription]
  let root: CommandNode

  /// Creates a program and adds the command `completions`, under the heading of the last command.
  ///
  /// - Parameters:
  ///   - summary: the program's purpose in a sentence.
  ///   - purpose: a paragraph that follows the summary.
  ///   - environment: variables used by all commands, for help pages.
  ///   - commands: the commands, with unique names.
  public init(
    name: String, version: String, summary: String, purpose: String? = nil, environmentPrefix: String,
    environment: [EnvironmentDescription] = [], commands: [CommandNode]
  ) {
    self.name = name
    self.version = version
    self.environmentPrefix = environmentPrefix
    self.environment =
      environment + [EnvironmentDescription("NO_COLOR", "If not empty, colour is off unless --color always.")]
    let completions = CompletionsCommand.node(of: name)
    let last = commands.last.map { completions.listed(under: $0.heading) } ?? completions
    root = .group(name, summary, purpose: purpose, commands + [last])
  }

  public func parse(
    _ arguments: [String], environment: [String: String]
  ) throws(CommandLineError) -> Invocation {
    let line = try ArgumentParser.parse(arguments, by: root)
    switch line.request {
    case .help:
      return Invocation(action: .help(helpPage(of: line.node, names: line.names)), color: line.color)
    case .version: return Invocation(action: .version("\(name) \(version)"), color: line.color)
    case .command(let parsed):
      let command = try line.node.make(parsed, environment)
      if let completions = command as? CompletionsCommand {
        return Invocation(action: .completions(completionScript(for: completions.shell)), color: line.color)
      }
      return Invocation(action: .command(command), color: line.color)
    }
  }

  public func completionScript(for shell: Shell) -> String {
    switch shell {
    case .bash: BashCompletion(root).script
    case .zsh: ZshCompletion(root).script
    case .fish: FishCompletion(root).script
    }
  }

  /// The help page of a command, given by its names without the program's; nil for an unknown command.
  public func helpPage(_ names: [String]) -> HelpPage? {
    var node = root
    for name in names {
      guard let child = node.children.first(where: { $0.about.name == name }) else { return nil }
      node = child
    }
    return helpPage(of: node, names: [name] + names)
  }

  private func helpPage(of node: CommandNode, names: [String]) -> HelpPage {
    HelpPage(node: node, names: names, programEnvironment: environment)
  }

  /// The manual pages of the program and of all its commands.
  public var manPages: [ManPage] {
    func pages(of node: CommandNode, names: [String]) -> [ManPage] {
      [helpPage(of: node, names: names).manPage(release: "\(name) \(version)")]
        + node.children.flatMap { pages(of: $0, names: names + [$0.about.name]) }
    }
    return pages(of: root, names: [name])
  }

  // MARK: Running

  /// Executes a command line and returns its exit code.
  ///
  /// - Parameters:
  ///   - console: creates the console, after `--color` was parsed.
  public func run(
    _ arguments: [String], environment: [String: String], console: (ColorChoice) -> Console
  ) async -> ExitCode {
    let invocation: Invocation
    do {
      invocation = try parse(arguments, environment: environment)
    } catch {
      return report(CommandFailure(error.exitCode, error.message, hint: error.hint), console(.automatic))
    }
    let console = console(invocation.color)
    do {
      switch invocation.action {
      case .help(let page):
        try console.write(
          page.text(width: console.outputTraits.width, hasColor: console.outputTraits.hasColor))
      case .version(let text): try console.print(text)
      case .completions(let script): try console.write(script)
      case .command(let command): try await command.run(console)
      }
      return .success
    } catch let failure as CommandFailure {
      return report(failure, console)
    } catch CommandLineError.output(EPIPE) {
      // The reader closed the pipe, as `head` does: exit without a message.
      return .inputOutput
    } catch let error as CommandLineError {
      return report(CommandFailure(error.exitCode, error.message, hint: error.hint), console)
    } catch {
      let message = "unexpected: \(TerminalText.sanitized(String(describing: error)))"
      return report(CommandFailure(.internalError, message), console)
    }
  }

  /// Executes the process's command line and returns its exit code.
  public func run() async -> ExitCode {
    do {
      let input = try ProcessContext.current(prefix: environmentPrefix)
      return await run(input.arguments, environment: input.environment) { color in
        .standard(color: color, environment: input.environment)
      }
    } catch {
      return report(CommandFailure(error.exitCode, error.message), .standard(color: .never, environment: [:]))
    }
  }

  private func report(_ failure: CommandFailure, _ console: Console) -> ExitCode {
    do {
      try console.report(failure.messages, hint: failure.hint, program: name)
    } catch {
      // Writing to standard error failed: return the exit code alone.
      return failure.code
    }
    return failure.code
  }
}

/// An environment variable in help pages.
public struct EnvironmentDescription: Hashable, Sendable {
  public let name: String
  public let meaning: String

  public init(_ name: String, _ meaning: String) {
    self.name = name
    self.meaning = meaning
  }
}

/// The arguments and environment of the process as valid UTF-8. Swift's own accessors repair invalid bytes,
/// which could name another file.
public struct ProcessContext: Sendable {
  /// Without the program's name.
  public let arguments: [String]
  /// Variables that are not UTF-8 are omitted, unless their names start with the program's prefix.
  public let environment: [String: String]

  /// Reads the process's arguments and environment.
  ///
  /// - Parameter prefix: invalid UTF-8 in a variable with this prefix is an error.
  public static func current(prefix: String) throws(CommandLineError) -> ProcessContext {
    var arguments: [String] = []
    for index in 1..<max(1, Int(Swift.CommandLine.argc)) {
      guard let pointer = Swift.CommandLine.unsafeArgv[index] else { break }
      guard let text = String(validatingCString: pointer) else { throw .notUnicode("argument \(index)") }
      arguments.append(text)
    }
    var environment: [String: String] = [:]
    var next = environ
    while let pointer = next.pointee {
      next += 1
      guard let text = String(validatingCString: pointer) else {
        let repaired = String(cString: pointer)
        if repaired.hasPrefix(prefix) { throw .notUnicode("the variable \(repaired.prefix { $0 != "=" })") }
        continue
      }
      guard let equals = text.firstIndex(of: "=") else { continue }
      environment[String(text[..<equals])] = String(text[text.index(after: equals)...])
    }
    return ProcessContext(arguments: arguments, environment: environment)
  }
}
