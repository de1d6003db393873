import Core

/// The value of a log field. Creating one may allocate, so `Logger` evaluates it only for lines that are
/// written.
public struct LoggingValue: Sendable {
  enum Storage: Sendable {
    case string(String)
    case int(Int64)
    case uint(UInt64)
    case double(Double)
    case bool(Bool)
    case duration(Duration)
    case error(any Error)
  }

  let storage: Storage

  init(_ storage: Storage) { self.storage = storage }

  /// Text, escaped and truncated at the field limit.
  public static func string(_ value: String) -> LoggingValue { .init(.string(value)) }

  public static func int(_ value: some SignedInteger) -> LoggingValue { .init(.int(Int64(clamping: value))) }

  /// Not generic, because `Int` is frequent and the generic function is slower.
  public static func int(_ value: Int) -> LoggingValue { .init(.int(Int64(value))) }

  public static func uint(_ value: some UnsignedInteger) -> LoggingValue {
    .init(.uint(UInt64(clamping: value)))
  }

  public static func double(_ value: Double) -> LoggingValue { .init(.double(value)) }

  public static func bool(_ value: Bool) -> LoggingValue { .init(.bool(value)) }

  /// Shown as `1.5ms` in logfmt and in seconds in JSON.
  public static func duration(_ value: Duration) -> LoggingValue { .init(.duration(value)) }

  public static func error(_ value: any Error) -> LoggingValue { .init(.error(value)) }

  public static func describing(_ value: some CustomStringConvertible) -> LoggingValue {
    .init(.string(value.description))
  }

}

extension LoggingValue: ExpressibleByStringInterpolation, ExpressibleByIntegerLiteral,
  ExpressibleByFloatLiteral,
  ExpressibleByBooleanLiteral
{
  public init(stringLiteral value: String) { self.init(.string(value)) }
  public init(integerLiteral value: Int64) { self.init(.int(value)) }
  public init(floatLiteral value: Double) { self.init(.double(value)) }
  public init(booleanLiteral value: Bool) { self.init(.bool(value)) }
}

/// The fields of a log line, in order. Keys are literals, so no key can come from outside.
public struct LoggingFields: Sendable, ExpressibleByDictionaryLiteral {
  var entries: [(StaticString, LoggingValue)]

  /// The last value counts when a key appears twice.
  public init(dictionaryLiteral elements: (StaticString, LoggingValue)...) {
    entries = elements
  }

  public mutating func append(_ key: StaticString, _ value: LoggingValue) { entries.append((key, value)) }

  public mutating func append(_ other: LoggingFields) { entries += other.entries }

  /// True when a field at or after `index` has this key.
  func contains(_ key: StaticString, from index: Int = 0) -> Bool {
    var index = index
    while index < entries.count {
      if entries[index].0.isSame(as: key) { return true }
      index += 1
    }
    return false
  }
}

extension StaticString {
  /// Compares the text; equal pointers decide most cases.
  func isSame(as other: StaticString) -> Bool {
    guard hasPointerRepresentation, other.hasPointerRepresentation else { return "\(self)" == "\(other)" }
    if utf8CodeUnitCount != other.utf8CodeUnitCount { return false }
    if utf8Start == other.utf8Start { return true }
    for index in 0..<utf8CodeUnitCount where utf8Start[index] != other.utf8Start[index] { return false }
    return true
  }
}
