internal import Glibc

/// The source of a value, in ascending precedence.
public enum ConfigurationSource: Hashable, Sendable, CustomStringConvertible {
  /// The default in the code.
  case `default`
  /// A location in the configuration file; line and column start at 1, the column counts characters.
  case file(path: String, line: Int, column: Int)
  /// An environment variable.
  case environment(name: String)
  /// A command-line flag as written, without its value.
  case flag(String)
  /// A file with a secret, and the source that named it.
  indirect case secretFile(path: String, namedBy: ConfigurationSource)

  /// `default`, `file varve.yaml:12:3`, `environment VARVE_SERVER_PORT`, `flag --set server.port`.
  public var description: String {
    switch self {
    case .default: "default"
    case .file(let path, let line, let column): "file \(path):\(line):\(column)"
    case .environment(let name): "environment \(name)"
    case .flag(let spelling): "flag \(spelling)"
    case .secretFile(let path, let namedBy): "file \(path), named by \(namedBy)"
    }
  }

  /// The prefix of error messages: editors understand `varve.yaml:12:3`.
  var prefix: String {
    if case .file(let path, let line, let column) = self { return "\(path):\(line):\(column)" }
    return description
  }

  /// The sort key of errors: files by location, then the environment, the flags, and the rest. Lines and
  /// columns fit, since files are limited to 1 MiB.
  var order: Int {
    switch self {
    case .file(_, let line, let column): line << 24 | column
    case .environment: Int.max - 2
    case .flag: Int.max - 1
    case .default: Int.max
    case .secretFile(_, let namedBy): namedBy.order
    }
  }
}

/// A configuration file in memory. Reading it blocks, which is fine before the server starts.
public struct ConfigurationFile: Sendable {
  /// The path for error messages.
  public let path: String
  public let bytes: [UInt8]

  public init(path: String, bytes: [UInt8]) {
    self.path = path
    self.bytes = bytes
  }

  /// Reads a file of at most ``ConfigurationLimits/fileBytesMaximum`` bytes.
  public static func read(_ path: String) throws(ConfigurationError) -> ConfigurationFile {
    ConfigurationFile(path: path, bytes: try bytes(of: path, maximum: ConfigurationLimits.fileBytesMaximum))
  }

  /// The keys at the top of the document; none if it is no mapping.
  public var keys: [String] {
    guard case .mapping(let entries)? = YAMLReader.read(bytes, locate: { _, _ in .default }).root?.content
    else {
      return []
    }
    return entries.map(\.key)
  }

  /// Reads a file of at most ``ConfigurationLimits/secretFileBytesMaximum`` bytes.
  public static func readSecret(_ path: String) throws(ConfigurationError) -> [UInt8] {
    try bytes(of: path, maximum: ConfigurationLimits.secretFileBytesMaximum)
  }

  private static func bytes(of path: String, maximum: Int) throws(ConfigurationError) -> [UInt8] {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { throw .unreadable(path: path, errno: errno) }
    // Closing a file after reading has no error to report.
    defer { close(descriptor) }
    // Read one byte more than the limit, to detect larger files.
    var bytes = [UInt8](repeating: 0, count: maximum + 1)
    var filled = 0
    while filled < bytes.count {
      let count = bytes.withUnsafeMutableBytes { buffer in
        Glibc.read(descriptor, buffer.baseAddress! + filled, buffer.count - filled)
      }
      if count == 0 { break }
      if count > 0 {
        filled += count
      } else if errno != EINTR {
        throw .unreadable(path: path, errno: errno)
      }
    }
    if filled > maximum { throw .tooLarge(path: path, bytesMaximum: maximum) }
    bytes.removeLast(bytes.count - filled)
    return bytes
  }
}

/// A key set on the command line: by `--set key=value`, or by its own flag such as `--admin-port`.
public struct ConfigurationFlag: Hashable, Sendable {
  public let key: String
  /// Nil when missing, which is reported when the configuration is loaded.
  public let value: String?
  /// The flag as errors name it, without the value, which may be secret.
  public let spelling: String

  /// Creates a flag bound to a key.
  ///
  /// - Parameters:
  ///   - spelling: the flag without its value: `--admin-port`.
  ///   - key: the full name of the key.
  public init(_ spelling: String, key: String, value: String) {
    self.key = key
    self.value = value
    self.spelling = spelling
  }

  /// Parses the `key=value` of a general flag such as `--set`.
  public init(_ spelling: String = "--set", setting: String) {
    let (key, value) = setting.splitOnce(at: "=")
    self.key = String(key)
    self.value = value.map(String.init)
    self.spelling = "\(spelling) \(ConfigurationText.key(String(key)))"
  }
}

/// Limits of the configuration's input.
public enum ConfigurationLimits {
  public static let fileBytesMaximum = 1 << 20
  public static let secretFileBytesMaximum = 64 << 10
  /// The maximum nesting of mappings and lists.
  public static let depthMaximum = 16
  /// The maximum number of keys, values, lists and mappings of a file in total.
  public static let nodesMaximum = 50_000
  /// The maximum length of a mapping's key.
  public static let keyBytesMaximum = 256
  /// The maximum number of reported errors; further ones are counted.
  public static let issuesMaximum = 100
  /// The maximum number of characters of an invalid value in an error message.
  public static let shownValueCharactersMaximum = 80
}
