/// A shell with a completion script.
public enum Shell: String, CaseIterable, Hashable, Sendable {
  /// GNU bash 4 or later.
  case bash
  case zsh
  case fish
}

/// `completions SHELL`, a command of every program. `Program` executes it, because only it has the whole
/// command tree.
struct CompletionsCommand: Command {
  static let about = CommandDescription(
    "completions", "Print the shell completion script.")

  /// Creates the command with the program's name in its examples.
  static func node(of program: String) -> CommandNode {
    let fishFile = "~/.config/fish/completions/\(program).fish"
    let described = CommandDescription(
      about.name, about.summary,
      examples: [
        CommandExample("source <(\(program) completions bash)", "Completes in this bash session."),
        CommandExample("\(program) completions fish > \(fishFile)", "Completes in all new fish sessions."),
      ])
    return .command(CompletionsCommand.self, about: described)
  }

  var shell = Shell.bash

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.argument("SHELL", \.shell, .choice, "The shell.")
  }

  func run(_ console: Console) async throws {
    preconditionFailure("Program executes this command")
  }
}

/// The completion of a value.
enum ValueCompletion: Hashable {
  case words([String])
  case files
  case directories
  case nothing

  init(choices: [String], role: ValueRole) {
    switch role {
    case .path: self = .files
    case .directory: self = .directories
    case .bare, .text, .secret: self = choices.isEmpty ? .nothing : .words(choices)
    }
  }
}

/// An option for completion scripts.
struct CompletionOption {
  /// All forms of its name, long names first.
  let spellings: [String]
  let meaning: String
  /// Nil for a flag.
  let value: ValueCompletion?
  let placeholder: String
  let isRepeatable: Bool
}

/// A command or group for completion scripts.
struct CompletionNode {
  /// The command names from the program to this node, separated by spaces.
  let path: String
  let children: [CommandNode]
  let options: [CompletionOption]
  let positionals: [PositionalDescription]

  /// All nodes of a tree, the root first.
  static func all(of root: CommandNode) -> [CompletionNode] { nodes(root, path: root.about.name) }

  private static func nodes(_ node: CommandNode, path: String) -> [CompletionNode] {
    var options = node.options.map { option in
      CompletionOption(
        spellings: ArgumentParser.spellings(of: option), meaning: option.meaning,
        value: option.isFlag ? nil : ValueCompletion(choices: option.choices, role: option.role),
        placeholder: option.placeholder ?? "", isRepeatable: option.isRepeatable)
    }
    options += [
      CompletionOption(
        spellings: ["--color"], meaning: "When to use colour.",
        value: .words(ColorChoice.allCases.map(\.rawValue)),
        placeholder: "WHEN", isRepeatable: false),
      CompletionOption(
        spellings: ["--help", "-h"], meaning: "Show the help page.", value: nil, placeholder: "",
        isRepeatable: false),
      CompletionOption(
        spellings: ["--version"], meaning: "Show the version.", value: nil, placeholder: "",
        isRepeatable: false),
    ]
    let current = CompletionNode(
      path: path, children: node.children, options: options, positionals: node.positionals)
    return [current] + node.children.flatMap { nodes($0, path: "\(path) \($0.about.name)") }
  }

  /// The completion of positional arguments: all their choices, or else files or directories.
  var positionalCompletion: ValueCompletion {
    let each = positionals.map { ValueCompletion(choices: $0.choices, role: $0.role) }
    let words = each.flatMap { completion -> [String] in
      if case .words(let words) = completion { words } else { [] }
    }
    if !words.isEmpty { return .words(words) }
    return each.contains(.files) ? .files : each.contains(.directories) ? .directories : .nothing
  }
}

/// Quotes text for a POSIX shell in single quotes.
func shellQuoted(_ text: String) -> String {
  "'" + text.split(separator: "'", omittingEmptySubsequences: false).joined(separator: "'\\''") + "'"
}

/// The completion script for bash 4: a function that follows the typed words down the command tree and offers
/// option values, options, commands or files.
struct BashCompletion {
  private let program: String
  private let nodes: [CompletionNode]

  init(_ root: CommandNode) {
    program = root.about.name
    nodes = CompletionNode.all(of: root)
  }

  var script: String {
    let function = "_" + program.map { $0 == "-" ? "_" : String($0) }.joined()
    return """
      # bash completion of \(program); written by `\(program) completions bash`.
      \(function)() {
        local current="${COMP_WORDS[COMP_CWORD]}" option="${COMP_WORDS[COMP_CWORD-1]}"
        # bash splits --option=value at the equals sign.
        if [[ $current == "=" ]]; then
          current=""
        elif [[ $option == "=" && $COMP_CWORD -gt 2 ]]; then
          option="${COMP_WORDS[COMP_CWORD-2]}"
        fi
        local path=\(shellQuoted(program)) word i
        for ((i = 1; i < COMP_CWORD; i++)); do
          word="${COMP_WORDS[i]}"
          if [[ $word == "--" ]]; then option=""; break; fi
          case "$path $word" in
            \(steps))
              path="$path $word" ;;
          esac
        done
        local words="" kind=""
        case "$path $option" in
      \(valueCases)
        esac
        if [[ -z $kind ]]; then
          case "$path" in
      \(nodeCases)
          esac
        fi
        COMPREPLY=()
        case "$kind" in
          words) mapfile -t COMPREPLY < <(compgen -W "$words" -- "$current") ;;
          files) compopt -o filenames 2>/dev/null; mapfile -t COMPREPLY < <(compgen -f -- "$current") ;;
          directories) compopt -o filenames 2>/dev/null; mapfile -t COMPREPLY < <(compgen -d -- "$current") ;;
        esac
      }
      complete -F \(function) \(program)

      """
  }

  /// The paths of all commands, as patterns of a case statement.
  private var steps: String {
    nodes.dropFirst().map { shellQuoted($0.path) }.joined(separator: "|")
  }

  /// The cases for values of options.
  private var valueCases: String {
    nodes.flatMap { node in
      node.options.compactMap { option in
        option.value.map { value in
          let patterns = option.spellings.map { shellQuoted("\(node.path) \($0)") }.joined(separator: "|")
          return "    \(patterns)) \(assignment(value)) ;;"
        }
      }
    }.joined(separator: "\n")
  }

  /// The cases for options after a dash, or else commands or positional arguments.
  private var nodeCases: String {
    nodes.map { node in
      let options = node.options.flatMap(\.spellings).filter { $0.hasPrefix("--") }
      let children = node.children.map(\.about.name)
      let arguments = assignment(children.isEmpty ? node.positionalCompletion : .words(children))
      return """
            \(shellQuoted(node.path)))
              if [[ $current == -* ]]; then \(assignment(.words(options)))
              else \(arguments); fi ;;
        """
    }.joined(separator: "\n")
  }

  private func assignment(_ completion: ValueCompletion) -> String {
    switch completion {
    case .words(let words): "kind=words; words=\(shellQuoted(words.joined(separator: " ")))"
    case .files: "kind=files"
    case .directories: "kind=directories"
    case .nothing: "kind=nothing"
    }
  }
}

/// The completion script for zsh: a function per command that calls `_arguments` and `_describe`.
struct ZshCompletion {
  private let program: String
  private let nodes: [CompletionNode]

  init(_ root: CommandNode) {
    program = root.about.name
    nodes = CompletionNode.all(of: root)
  }

  /// The script can be sourced, or saved as `_program` in a directory of `fpath`.
  var script: String {
    let main = name(of: program)
    return """
      #compdef \(program)
      # zsh completion of \(program); written by `\(program) completions zsh`.
      \(nodes.map(function).joined(separator: "\n"))
      if [[ $zsh_eval_context[-1] == loadautofunc ]]; then
        \(main) "$@"
      else
        compdef \(main) \(program)
      fi

      """
  }

  private func name(of path: String) -> String {
    "_" + path.map { $0.isLetter || $0.isNumber ? String($0) : "_" }.joined()
  }

  private func function(_ node: CompletionNode) -> String {
    var specifications = node.options.flatMap(specifications)
    guard !node.children.isEmpty else {
      for (index, positional) in node.positionals.enumerated() {
        let position = positional.isRepeatable ? "*" : "\(index + 1)"
        let optional = positional.countMinimum == 0 && !positional.isRepeatable ? ":" : ""
        let value = action(ValueCompletion(choices: positional.choices, role: positional.role))
        specifications.append(shellQuoted("\(position)\(optional):\(escaped(positional.name)):\(value)"))
      }
      return """
        \(name(of: node.path))() {
          _arguments -s -S \\
            \(specifications.joined(separator: " \\\n    "))
        }
        """
    }
    specifications += ["'1: :->command'", "'*:: :->rest'"]
    let commands = node.children.map { shellQuoted("\($0.about.name):\($0.about.summary)") }
    let cases = node.children.map { child in
      "        \(child.about.name)) \(name(of: "\(node.path) \(child.about.name)")) ;;"
    }
    return """
      \(name(of: node.path))() {
        local context state line
        typeset -A opt_args
        local -a commands=(
          \(commands.joined(separator: "\n    "))
        )
        _arguments -C -S \\
          \(specifications.joined(separator: " \\\n    ")) && return
        case $state in
          command) _describe command commands ;;
          rest)
            case $line[1] in
      \(cases.joined(separator: "\n"))
            esac ;;
        esac
      }
      """
  }

  private func specifications(of option: CompletionOption) -> [String] {
    let others = option.isRepeatable ? "*" : "(\(option.spellings.joined(separator: " ")))"
    return option.spellings.map { spelling in
      let equals = option.value != nil && spelling.hasPrefix("--") ? "=" : option.value != nil ? "+" : ""
      let value = option.value.map { ":\(escaped(option.placeholder)):\(action($0))" } ?? ""
      return shellQuoted("\(others)\(spelling)\(equals)[\(escaped(option.meaning))]\(value)")
    }
  }

  private func action(_ completion: ValueCompletion) -> String {
    switch completion {
    case .words(let words): "(\(words.joined(separator: " ")))"
    case .files: "_files"
    case .directories: "_files -/"
    case .nothing: " "
    }
  }

  private func escaped(_ text: String) -> String {
    text.map { "[]:\\".contains($0) ? "\\\($0)" : String($0) }.joined()
  }
}

/// The completion script for fish: a function that tests which command the typed words name, and a `complete`
/// line for everything that a command offers.
struct FishCompletion {
  private let program: String
  private let nodes: [CompletionNode]

  init(_ root: CommandNode) {
    program = root.about.name
    nodes = CompletionNode.all(of: root)
  }

  var script: String {
    let function = "__\(program.map { $0 == "-" ? "_" : String($0) }.joined())_at"
    let steps = nodes.dropFirst().map { shellQuoted($0.path) }.joined(separator: " ")
    return """
      # fish completion of \(program); written by `\(program) completions fish`.
      function \(function) --description 'True when the command line names this command'
        set -l path \(shellQuoted(program))
        for word in (commandline -opc)[2..-1]
          if contains -- "$path $word" \(steps)
            set path "$path $word"
          end
        end
        test "$path" = "$argv[1]"
      end
      complete -c \(program) -f
      \(nodes.flatMap { lines($0, function) }.joined(separator: "\n"))

      """
  }

  private func lines(_ node: CompletionNode, _ function: String) -> [String] {
    let start = "complete -c \(program) -n \(fishQuoted("\(function) \(fishQuoted(node.path))"))"
    var lines = node.children.map { child in
      "\(start) -a \(fishQuoted(child.about.name)) -d \(fishQuoted(child.about.summary))"
    }
    for option in node.options {
      var line = start
      for spelling in option.spellings {
        line += spelling.hasPrefix("--") ? " -l \(spelling.dropFirst(2))" : " -s \(spelling.dropFirst())"
      }
      lines.append("\(line)\(value(option.value)) -d \(fishQuoted(option.meaning))")
    }
    switch node.positionalCompletion {
    case .nothing: break
    case .words(let words): lines.append("\(start) -a \(fishQuoted(words.joined(separator: " ")))")
    case .files: lines.append("\(start) -F")
    case .directories: lines.append("\(start) -a '(__fish_complete_directories)'")
    }
    return lines
  }

  private func value(_ completion: ValueCompletion?) -> String {
    switch completion {
    case nil: ""
    case .words(let words): " -x -a \(fishQuoted(words.joined(separator: " ")))"
    case .files: " -r -F"
    case .directories: " -x -a '(__fish_complete_directories)'"
    case .nothing: " -x"
    }
  }

  /// In fish's single quotes a backslash escapes quotes and backslashes.
  private func fishQuoted(_ text: String) -> String {
    "'" + text.map { $0 == "'" || $0 == "\\" ? "\\\($0)" : String($0) }.joined() + "'"
  }
}
