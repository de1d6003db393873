/// The severity of a log line, in ascending order.
public enum LogLevel: UInt8, CaseIterable, Comparable, Hashable, Sendable {
  /// Every step, for tracing a single defect.
  case trace
  /// Details for developers of the component.
  case debug
  /// Normal events for operators.
  case info
  /// A handled problem that needs attention if it persists.
  case warning
  /// A request or operation failed.
  case error
  /// The process cannot work.
  case critical

  public var name: StaticString {
    switch self {
    case .trace: "trace"
    case .debug: "debug"
    case .info: "info"
    case .warning: "warning"
    case .error: "error"
    case .critical: "critical"
    }
  }

  public init?(name: some StringProtocol) {
    guard let level = Self.allCases.first(where: { name == "\($0.name)" }) else { return nil }
    self = level
  }

  @inlinable
  public static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }
}

/// The minimum level that is logged, by default and per module: `info,net=debug,log.segment=trace,sync=off`.
/// Operators set it in the configuration, on the command line or on the admin port.
public struct LogLevels: Hashable, Sendable, CustomStringConvertible {
  /// The maximum number of modules in a specification.
  public static let modulesMaximum = 64
  /// The longest accepted specification.
  public static let textBytesMaximum = 4096
  public static let moduleBytesMaximum = 64

  /// The level of modules without an entry; nil is off.
  public private(set) var defaultLevel: LogLevel?
  private var modules: [String: LogLevel?] = [:]

  /// Sets one level for all modules; nil turns logging off.
  public init(_ defaultLevel: LogLevel? = .info) { self.defaultLevel = defaultLevel }

  /// Parses a specification: comma-separated entries, each a default level or `module=level`.
  ///
  /// A level is trace, debug, info, warning, error, critical or off; the default is info. An entry also
  /// applies to submodules, such as `log` to `log.segment`, unless they have their own.
  public init(parsing text: String) throws(LogLevelsError) {
    self.init()
    guard text.utf8.count <= Self.textBytesMaximum else { throw .tooLong(bytes: text.utf8.count) }
    var hasDefaultLevel = false
    for entry in text.split(separator: ",", omittingEmptySubsequences: false) {
      let parts = entry.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
        .map(Self.trimmed)
      let level = try Self.level(parts[parts.count - 1], in: entry)
      if parts.count == 1 {
        if hasDefaultLevel { throw .repeated("the default level", entry: String(entry)) }
        hasDefaultLevel = true
        defaultLevel = level
      } else {
        let module = String(parts[0])
        guard Self.isModule(module) else { throw .notAModule(module, entry: String(entry)) }
        if modules[module] != nil { throw .repeated(module, entry: String(entry)) }
        guard modules.count < Self.modulesMaximum else { throw .tooManyModules }
        modules[module] = .some(level)
      }
    }
  }

  /// The minimum level for `module`; nil is off.
  public func level(of module: String) -> LogLevel? {
    var name = module[...]
    while true {
      if let level = modules[String(name)] { return level }
      guard let dot = name.lastIndex(of: ".") else { return defaultLevel }
      name = name[..<dot]
    }
  }

  /// The specification that parses to these levels.
  public var description: String {
    ([Self.name(defaultLevel)]
      + modules.sorted { $0.key < $1.key }.map { "\($0.key)=\(Self.name($0.value))" })
      .joined(separator: ",")
  }

  /// True for lower-case words, digits and underscores joined by dots.
  static func isModule(_ text: String) -> Bool {
    guard text.utf8.count <= moduleBytesMaximum else { return false }
    return text.split(separator: ".", omittingEmptySubsequences: false).allSatisfy { word in
      !word.isEmpty
        && word.utf8.allSatisfy { byte in
          switch byte {
          case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "0")...UInt8(ascii: "9"): true
          default: byte == UInt8(ascii: "_")
          }
        }
    }
  }

  private static func trimmed(_ text: Substring) -> Substring {
    var text = text.drop { $0 == " " }
    while text.last == " " { text.removeLast() }
    return text
  }

  private static func name(_ level: LogLevel?) -> String { level.map { "\($0.name)" } ?? "off" }

  private static func level(_ text: Substring, in entry: Substring) throws(LogLevelsError) -> LogLevel? {
    if text == "off" { return nil }
    guard let level = LogLevel(name: text) else {
      throw .notALevel(String(text), entry: String(entry))
    }
    return level
  }
}

/// An invalid specification of log levels.
public enum LogLevelsError: Error, Equatable, Sendable, CustomStringConvertible {
  /// The specification is longer than `LogLevels.textBytesMaximum`.
  case tooLong(bytes: Int)
  /// The specification names more than `LogLevels.modulesMaximum` modules.
  case tooManyModules
  case notALevel(String, entry: String)
  /// The module name contains characters other than a-z, 0-9, underscore and single dots.
  case notAModule(String, entry: String)
  /// The same module, or the default level, is set twice.
  case repeated(String, entry: String)

  public var description: String {
    switch self {
    case .tooLong(let bytes):
      "log levels: \(bytes) bytes, at most \(LogLevels.textBytesMaximum) are read"
    case .tooManyModules:
      "log levels: more than \(LogLevels.modulesMaximum) modules"
    case .notALevel(let text, let entry):
      "log levels: \"\(text)\" in \"\(entry)\" is not a level; "
        + "use trace, debug, info, warning, error, critical or off"
    case .notAModule(let text, let entry):
      "log levels: \"\(text)\" in \"\(entry)\" is not a module name; use a-z, 0-9, _ and single dots"
    case .repeated(let what, let entry):
      "log levels: \(what) is set twice, in \"\(entry)\""
    }
  }
}
