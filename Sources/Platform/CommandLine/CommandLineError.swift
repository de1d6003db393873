internal import Glibc

/// An error in the arguments, or in writing the output.
public enum CommandLineError: Error, Hashable, Sendable {
  /// A group was given without a command.
  case missingCommand(path: String, commands: [String])
  /// Unknown command, with the most similar name.
  case unknownCommand(String, path: String, nearest: String?)
  /// Unknown option, with the most similar name.
  case unknownOption(String, path: String, nearest: String?)
  /// An option precedes the command to which it might belong.
  case optionBeforeCommand(String, path: String)
  case missingValue(option: String, accepted: String, path: String)
  /// A flag was given a value.
  case unexpectedValue(flag: String, path: String)
  /// An option is repeated, or a flag is combined with its negation.
  case repeatedOption(String, path: String)
  /// An invalid value: the argument, the quoted value, its source, the error and the accepted values.
  case invalidValue(of: String, value: String, from: String?, reason: String, accepted: String, path: String)
  case missingOption(String, path: String)
  case missingArgument(String, path: String)
  /// Too many positional arguments.
  case unexpectedArgument(String, path: String)
  /// Valid arguments that contradict each other.
  case conflict(String, path: String)
  /// An argument or environment variable is not UTF-8.
  case notUnicode(String)
  case tooLarge(String)
  /// Writing to standard output or standard error failed.
  case output(errno: Int32)

  /// The message without a full stop.
  public var message: String {
    switch self {
    case .missingCommand(let path, _): "\(path) needs a command"
    case .unknownCommand(let name, let path, _): "\(path) has no command \(Quoting.quoted(name))"
    case .unknownOption(let name, let path, _): "\(path) has no option \(Quoting.quoted(name))"
    case .optionBeforeCommand(let name, let path): "\(path) itself has no option \(Quoting.quoted(name))"
    case .missingValue(let option, let accepted, _): "\(option) needs a value: \(accepted)"
    case .unexpectedValue(let flag, _): "\(flag) takes no value"
    case .repeatedOption(let option, _): "\(option) is given more than once"
    case .invalidValue(let of, let value, let from, let reason, let accepted, _):
      "\(of)\(from.map { " (\($0))" } ?? ""): \(value) \(reason); accepted: \(accepted)"
    case .missingOption(let option, _): "\(option) is required"
    case .missingArgument(let name, _): "the argument \(name) is required"
    case .unexpectedArgument(let text, _): "unexpected argument \(Quoting.quoted(text))"
    case .conflict(let meaning, _): meaning
    case .notUnicode(let what): "\(what) is not valid UTF-8"
    case .tooLarge(let what): what
    case .output(let number): "output cannot be written: \(String(cString: strerror(number)))"
    }
  }

  /// Advice on how to solve the problem.
  public var hint: String? {
    switch self {
    case .missingCommand(let path, let commands):
      "one of \(commands.joined(separator: ", ")); see \(path) --help"
    case .unknownCommand(_, let path, let nearest), .unknownOption(_, let path, let nearest):
      "\(nearest.map { "did you mean \($0)? " } ?? "")see \(path) --help"
    case .optionBeforeCommand(_, let path): "options follow the command: \(path) COMMAND [OPTIONS]"
    case .missingValue(_, _, let path), .unexpectedValue(_, let path), .repeatedOption(_, let path),
      .invalidValue(_, _, _, _, _, let path), .missingOption(_, let path), .missingArgument(_, let path),
      .unexpectedArgument(_, let path), .conflict(_, let path):
      "see \(path) --help"
    case .notUnicode, .tooLarge, .output: nil
    }
  }

  public var exitCode: ExitCode {
    if case .output = self { .inputOutput } else { .usage }
  }
}

/// The error that a command throws: messages, an optional hint and the exit code.
public struct CommandFailure: Error, Hashable, Sendable {
  public let code: ExitCode
  public let messages: [String]
  /// Advice on how to solve the problem.
  public let hint: String?
  /// A word for programs that is more precise than the exit code, such as `not_found`.
  public var reason: String?

  public init(_ code: ExitCode, _ message: String, hint: String? = nil, reason: String? = nil) {
    self.init(code, messages: [message], hint: hint, reason: reason)
  }

  public init(_ code: ExitCode, messages: [String], hint: String? = nil, reason: String? = nil) {
    self.reason = reason
    self.code = code
    self.messages = messages
    self.hint = hint
  }
}

/// As services log it.
extension CommandFailure: CustomStringConvertible {
  public var description: String { (messages + (hint.map { [$0] } ?? [])).joined(separator: "; ") }
}

/// The exit codes of commands, from sysexits(3).
public enum ExitCode: Int32, CaseIterable, Hashable, Sendable {
  /// The command succeeded.
  case success = 0
  /// A health check has failed. Container engines accept no other code for that.
  case unhealthy = 1
  /// A check has found problems.
  case found = 3
  /// A check has found lost data.
  case lost = 4
  /// Invalid arguments.
  case usage = 64
  /// Invalid or corrupt input data.
  case data = 65
  /// A required service or file is unavailable.
  case unavailable = 69
  /// An internal error of the program.
  case internalError = 70
  case cannotCreate = 73
  /// An I/O error.
  case inputOutput = 74
  /// A temporary failure: a retry may succeed.
  case temporary = 75
  case permission = 77
  /// Invalid configuration.
  case configuration = 78

  /// The description in help pages.
  public var meaning: String {
    switch self {
    case .success: "success"
    case .unhealthy: "the health check failed"
    case .found: "problems were found"
    case .lost: "data is lost"
    case .usage: "invalid arguments"
    case .data: "invalid or corrupt input data"
    case .unavailable: "service unavailable"
    case .internalError: "internal error"
    case .cannotCreate: "cannot create output file"
    case .inputOutput: "input/output error"
    case .temporary: "temporary failure, retry later"
    case .permission: "permission denied"
    case .configuration: "invalid configuration"
    }
  }
}
