internal import Glibc

/// An error in the configuration, with its source, key and value, and with the accepted values. Values of
/// secret keys are masked, and values of unknown keys are omitted: they may be misspelled secrets.
public struct ConfigurationIssue: Hashable, Sendable, CustomStringConvertible {
  public enum Kind: Hashable, Sendable {
    /// The file is invalid YAML, uses an unsupported YAML feature, or exceeds a limit.
    case syntax
    /// The key is not declared.
    case unknownKey
    /// One source sets a key twice.
    case duplicateKey
    /// The value has the wrong type or is out of range.
    case invalidValue
    case missing
    /// Two valid values contradict each other.
    case conflict
  }

  public let kind: Kind
  public let source: ConfigurationSource
  /// The full name of the key; nil when the file could not be parsed that far.
  public let key: String?
  /// The quoted and truncated value, masked if it is secret; nil for none.
  public let value: String?
  /// The error, worded to follow the value.
  public let reason: String
  /// The accepted values.
  public let accepted: String?
  /// The most similar valid name.
  public let suggestion: String?

  init(
    _ kind: Kind, at source: ConfigurationSource, key: String? = nil, value: String? = nil, _ reason: String,
    accepted: String? = nil, suggestion: String? = nil
  ) {
    self.kind = kind
    self.source = source
    self.key = key
    self.value = value
    self.reason = reason
    self.accepted = accepted
    self.suggestion = suggestion
  }

  /// `varve.yaml:12:9: server.port: 99999 is out of range; accepted: an integer from 1 to 65535`.
  public var description: String {
    var text = source == .default ? "" : source.prefix + ": "
    if let key { text += key + ": " }
    if let value { text += value + " " }
    text += reason
    if let accepted { text += "; accepted: \(accepted)" }
    if let suggestion { text += "; did you mean \(suggestion)?" }
    return text
  }
}

/// An error of loading the configuration.
public enum ConfigurationError: Error, Hashable, Sendable, CustomStringConvertible {
  /// A file could not be read.
  case unreadable(path: String, errno: Int32)
  /// A file exceeds its size limit.
  case tooLarge(path: String, bytesMaximum: Int)
  /// All errors in the order of the sources; never empty.
  case invalid([ConfigurationIssue])

  /// One line per error.
  public var lines: [String] {
    switch self {
    case .unreadable(let path, let number): ["\(path): cannot be read: \(String(cString: strerror(number)))"]
    case .tooLarge(let path, let maximum): ["\(path): is larger than \(ByteSize(bytes: maximum))"]
    case .invalid(let issues): issues.map(\.description)
    }
  }

  public var description: String { lines.joined(separator: "\n") }
}
