package import CommandLine

/// The flags of `varve volume`, from global flags, the command's flags and a file of flags.
package struct VolumeArguments: Sendable {
  /// The name under which the program runs a volume server without the command `volume`, for callers that can only
  /// configure a path.
  package static let programName = "varve-volume"
  private static let help: Set<String> = ["-h", "--h", "-help", "--help"]

  private(set) var values: [String: String] = [:]

  /// True if the command line starts a volume server: by the program's name, or by the command `volume` after global
  /// flags only.
  package static func isVolumeServer(program: String, _ arguments: [String]) -> Bool {
    if program.split(separator: "/").last == programName[...] { return true }
    do {
      return try VolumeFlag.flags.read(arguments).rest.first == "volume"
    } catch {
      // Not in Go's syntax: another command.
      return false
    }
  }

  package static func requestsHelp(_ arguments: [String]) -> Bool { arguments.contains(where: help.contains) }

  /// - Parameters:
  ///   - arguments: the arguments after the program's name.
  ///   - file: reads the file of `-options`.
  package init(
    _ arguments: [String], file: (String) throws -> String
  ) throws {
    var line = try Self.line(arguments)
    values = line.values
    if line.rest.first == "volume" {
      line = try Self.line(Array(line.rest.dropFirst()))
      values.merge(line.values) { _, later in later }
    }
    if let extra = line.rest.first {
      throw CommandFailure(
        .usage, "unexpected argument \(Quoting.quoted(extra))", hint: "see varve volume --help")
    }
    guard let path = values["options"], !path.isEmpty else { return }
    let text = try file(path)
    do {
      values.merge(try VolumeFlag.flags.read(file: text)) { given, _ in given }
    } catch {
      throw CommandFailure(.usage, "\(path): \(error.message)", hint: error.hint)
    }
  }

  private static func line(_ arguments: [String]) throws -> GoFlags.Line {
    do {
      return try VolumeFlag.flags.read(arguments)
    } catch {
      throw CommandFailure(.usage, error.message, hint: error.hint ?? "see varve volume --help")
    }
  }

  // MARK: Values

  /// The value of a flag or its default; nil when that is empty.
  package func text(_ name: String) -> String? {
    let text = values[name] ?? VolumeFlag.defaultValue(of: name)
    return text.isEmpty ? nil : text
  }

  /// The entries of a list for `count` directories: one each, or one for all.
  package func list(_ name: String, count: Int) throws -> [String] {
    let entries = (text(name) ?? "").split(separator: ",", omittingEmptySubsequences: false).map {
      String($0)
    }
    if entries.count == count { return entries }
    guard entries.count == 1 else {
      throw CommandFailure(
        .usage, "-\(name) has \(entries.count) entries for \(count) directories",
        hint: "give one entry, or one per directory")
    }
    return Array(repeating: entries[0], count: count)
  }

  package func number<Number: FixedWidthInteger>(
    _ name: String, _ range: ClosedRange<Number>
  ) throws -> Number {
    try Self.number(text(name) ?? "0", "-\(name)", range)
  }

  package static func number<Number: FixedWidthInteger>(
    _ text: String, _ name: String, _ range: ClosedRange<Number>
  ) throws -> Number {
    guard let number = Number(text), range.contains(number) else {
      throw invalid(name, text, accepted: "a number from \(range.lowerBound) to \(range.upperBound)")
    }
    return number
  }

  /// Accepts the spellings of Go's `strconv.ParseBool`.
  package func parseBool(_ name: String) throws -> Bool {
    switch text(name) ?? "false" {
    case "1", "t", "T", "true", "TRUE", "True": return true
    case "0", "f", "F", "false", "FALSE", "False": return false
    case let text: throw Self.invalid("-\(name)", text, accepted: "true or false")
    }
  }

  /// Parses `2s` or `1m0s`.
  package func duration(_ name: String) throws -> Duration {
    let text = text(name) ?? "0"
    do {
      return try DurationFormat.read(text)
    } catch {
      throw Self.invalid("-\(name)", text, accepted: "a duration such as 2s or 1m0s")
    }
  }

  package static func invalid(_ name: String, _ text: String, accepted: String) -> CommandFailure {
    CommandFailure(.usage, "\(name): \(Quoting.quoted(text)) is invalid; accepted: \(accepted)")
  }
}

extension VolumeFlag {
  fileprivate static func defaultValue(of name: String) -> String {
    guard let flag = (supported + own).first(where: { $0.name == name }) else {
      preconditionFailure("unknown flag -\(name)")
    }
    return flag.defaultValue
  }
}
