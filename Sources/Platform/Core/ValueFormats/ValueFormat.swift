import Synchronization

/// The text format of a type, shared by configuration keys and command-line options: the accepted input,
/// parsing and printing.
public struct ValueFormat<Value: Sendable>: Sendable {
  /// The kind of value in a word or two: `integer`, `duration`.
  public let name: String
  /// The accepted values, as a phrase after "accepted:": `an integer from 1 to 65535`.
  public let accepted: String
  /// The placeholder in usage lines: `N`, `DURATION`.
  public let placeholder: String
  /// Every accepted text, if they are few and fixed; otherwise empty.
  public let choices: [String]
  public let role: ValueRole
  public let read: @Sendable (String) throws(ValueFormatError) -> Value
  /// Prints a value so that `read` returns it again.
  public let write: @Sendable (Value) -> String

  public init(
    name: String, accepted: String, placeholder: String, choices: [String] = [], role: ValueRole = .text,
    read: @escaping @Sendable (String) throws(ValueFormatError) -> Value,
    write: @escaping @Sendable (Value) -> String
  ) {
    self.name = name
    self.accepted = accepted
    self.placeholder = placeholder
    self.choices = choices
    self.role = role
    self.read = read
    self.write = write
  }

  /// The same format with another placeholder in usage lines.
  public func placeholder(_ text: String) -> ValueFormat {
    ValueFormat(
      name: name, accepted: accepted, placeholder: text, choices: choices, role: role, read: read,
      write: write)
  }

}

/// The role of a value, which decides its quoting in YAML and JSON, masking and completion.
public enum ValueRole: Sendable, Hashable {
  /// A number or a boolean: unquoted in YAML and JSON.
  case bare
  case text
  case secret
  case path
  case directory
}

/// A text that is not an accepted value. Phrases follow the value, as in `"80 apples" is not an integer`;
/// callers add the source of the value.
public enum ValueFormatError: Error, Hashable, Sendable {
  /// The text is not written as such a value; the phrase says in which way.
  case malformed(String)
  /// The value is outside the accepted range.
  case outOfRange
  /// The text is none of the accepted names; the nearest one, if any is close.
  case unknownChoice(nearest: String?)

  /// The phrase that follows the value.
  public var phrase: String {
    switch self {
    case .malformed(let phrase): phrase
    case .outOfRange: "is out of range"
    case .unknownChoice(let nearest):
      if let nearest { "is not known, did you mean \(nearest)?" } else { "is not known" }
    }
  }
}

extension ValueFormatError: CustomStringConvertible {
  public var description: String { "the value \(phrase)" }
}

extension ValueFormat where Value == Bool {
  /// `true` or `false`. `yes` and `on` are refused by name, because other programs take them.
  public static var bool: ValueFormat {
    ValueFormat(
      name: "boolean", accepted: "true or false", placeholder: "BOOL", choices: ["true", "false"],
      role: .bare,
      read: { text throws(ValueFormatError) in
        switch text {
        case "true", "True", "TRUE": return true
        case "false", "False", "FALSE": return false
        default: break
        }
        switch text.lowercased() {
        case "yes", "on", "y", "1": throw .malformed("is not a boolean: write true")
        case "no", "off", "n", "0": throw .malformed("is not a boolean: write false")
        default: throw .malformed("is not a boolean")
        }
      },
      write: { $0 ? "true" : "false" })
  }
}

extension ValueFormat where Value: FixedWidthInteger {
  /// An integer in `range`: decimal, `0x` hexadecimal or `0o` octal.
  public static func integer(_ range: ClosedRange<Value>) -> ValueFormat {
    ValueFormat(
      name: "integer", accepted: "an integer from \(range.lowerBound) to \(range.upperBound)",
      placeholder: "N",
      role: .bare,
      read: { text throws(ValueFormatError) in
        let value = try integer(of: text)
        guard range.contains(value) else { throw .outOfRange }
        return value
      },
      write: { String($0) })
  }

  private static func integer(of text: String) throws(ValueFormatError) -> Value {
    var digits = text[...]
    let isNegative = digits.hasPrefix("-")
    if isNegative || digits.hasPrefix("+") { digits = digits.dropFirst() }
    var radix = 10
    if digits.hasPrefix("0x") || digits.hasPrefix("0o") {
      radix = digits.hasPrefix("0x") ? 16 : 8
      digits = digits.dropFirst(2)
    } else if digits.hasPrefix("0"), digits.utf8.count > 1, digits.utf8.allSatisfy(Decimal.isDigit) {
      throw .malformed("starts with a zero: write the number without it, or 0o for octal")
    }
    let isDigit: (UInt8) -> Bool = { byte in
      switch byte {
      case UInt8(ascii: "0")...UInt8(ascii: "7"): true
      case UInt8(ascii: "8"), UInt8(ascii: "9"): radix >= 10
      case UInt8(ascii: "a")...UInt8(ascii: "f"), UInt8(ascii: "A")...UInt8(ascii: "F"): radix == 16
      default: false
      }
    }
    guard !digits.isEmpty, digits.utf8.allSatisfy(isDigit) else { throw .malformed("is not an integer") }
    guard let value = Value((isNegative ? "-" : "") + digits, radix: radix) else { throw .outOfRange }
    return value
  }
}

extension ValueFormat where Value == Double {
  /// A number in `range`: decimal digits with an optional point and exponent.
  public static func number(_ range: ClosedRange<Double>) -> ValueFormat {
    ValueFormat(
      name: "number", accepted: "a number from \(range.lowerBound) to \(range.upperBound)", placeholder: "X",
      role: .bare,
      read: { text throws(ValueFormatError) in
        let isPlain = text.utf8.allSatisfy { Decimal.isDigit($0) || "+-.eE".utf8.contains($0) }
        guard isPlain, let value = Double(text), value.isFinite else { throw .malformed("is not a number") }
        guard range.contains(value) else { throw .outOfRange }
        return value
      },
      write: { $0.description })
  }
}

extension ValueFormat where Value == ByteSize {
  /// A number of bytes in `range`: `64 MiB`, `1.5 GB`, `512`.
  public static func byteSize(_ range: ClosedRange<ByteSize>) -> ValueFormat {
    ValueFormat(
      name: "size", accepted: "a size from \(range.lowerBound) to \(range.upperBound), such as 64 MiB",
      placeholder: "SIZE",
      read: { text throws(ValueFormatError) in
        let size = try ByteSize(parsing: text)
        guard range.contains(size) else { throw .outOfRange }
        return size
      },
      write: { $0.description })
  }
}

extension ValueFormat where Value == Duration {
  /// A duration in `range`: `250ms`, `5m`, `1h30m`.
  public static func duration(_ range: ClosedRange<Duration>) -> ValueFormat {
    let least = DurationFormat.write(range.lowerBound)
    let most = DurationFormat.write(range.upperBound)
    return ValueFormat(
      name: "duration", accepted: "a duration from \(least) to \(most), such as 250ms or 5m",
      placeholder: "DURATION",
      read: { text throws(ValueFormatError) in
        let duration = try DurationFormat.read(text)
        guard range.contains(duration) else { throw .outOfRange }
        return duration
      },
      write: DurationFormat.write)
  }
}

extension ValueFormat where Value == String {
  /// Text without control characters.
  public static func string(bytes: ClosedRange<Int> = 1...1024) -> ValueFormat {
    string(bytes: bytes, accepted: "text of \(bytes.lowerBound) to \(bytes.upperBound) bytes") { _ in true }
  }

  /// Text without control characters that `predicate` accepts; `accepted` describes it.
  public static func string(
    bytes: ClosedRange<Int> = 1...1024, accepted: String,
    where predicate: @escaping @Sendable (String) -> Bool
  ) -> ValueFormat {
    ValueFormat(
      name: "text", accepted: accepted, placeholder: "TEXT",
      read: { text throws(ValueFormatError) in
        guard text.unicodeScalars.allSatisfy({ $0.properties.generalCategory != .control }) else {
          throw .malformed("has control characters")
        }
        guard bytes.contains(text.utf8.count) else {
          throw .malformed(
            text.isEmpty ? "is empty" : "is not \(bytes.lowerBound) to \(bytes.upperBound) bytes long")
        }
        guard predicate(text) else { throw .malformed("is not accepted") }
        return text
      },
      write: { $0 })
  }

  /// The longest path, in bytes: the kernel's limit without the terminating zero.
  public static var pathBytesMaximum: Int { 4095 }

  public static var path: ValueFormat { path(role: .path, accepted: "a path", placeholder: "PATH") }

  public static var directory: ValueFormat {
    path(role: .directory, accepted: "a path of a directory", placeholder: "DIRECTORY")
  }

  private static func path(role: ValueRole, accepted: String, placeholder: String) -> ValueFormat {
    ValueFormat(
      name: role == .path ? "path" : "directory", accepted: accepted, placeholder: placeholder, role: role,
      read: { text throws(ValueFormatError) in
        if text.isEmpty { throw .malformed("is empty") }
        if text.utf8.contains(0) { throw .malformed("has a zero byte") }
        if text.utf8.count > pathBytesMaximum { throw .malformed("is longer than \(pathBytesMaximum) bytes") }
        if text == "~" || text.hasPrefix("~/") {
          throw .malformed("starts with ~, which only a shell expands")
        }
        return text
      },
      write: { $0 })
  }
}

extension ValueFormat where Value: RawRepresentable & CaseIterable, Value.RawValue == String {
  /// One of the cases of an enumeration, by its raw value.
  public static var choice: ValueFormat {
    let names = Value.allCases.map(\.rawValue)
    let listed = names.joined(separator: "|")
    return ValueFormat(
      name: "choice", accepted: "one of \(names.joined(separator: ", "))",
      placeholder: listed.utf8.count <= 20 ? listed : "CHOICE", choices: names,
      read: { text throws(ValueFormatError) in
        guard let value = Value(rawValue: text) else {
          throw .unknownChoice(nearest: NameSuggestions.nearest(to: text, among: names))
        }
        return value
      },
      write: \.rawValue)
  }
}

extension ValueFormat where Value == Secret {
  /// Text that is never shown. It may hold anything but a zero byte.
  public static func secret(bytes: ClosedRange<Int> = 1...65_536) -> ValueFormat {
    ValueFormat(
      name: "secret", accepted: "text of \(bytes.lowerBound) to \(bytes.upperBound) bytes",
      placeholder: "SECRET",
      role: .secret,
      read: { text throws(ValueFormatError) in
        if text.utf8.contains(0) { throw .malformed("has a zero byte") }
        guard bytes.contains(text.utf8.count) else {
          throw .malformed(
            text.isEmpty ? "is empty" : "is not \(bytes.lowerBound) to \(bytes.upperBound) bytes long")
        }
        return Secret(text)
      },
      write: { _ in Secret.mask })
  }
}

extension ValueFormat where Value == HostPort {
  /// A host and port to connect to; port zero is refused.
  public static var hostPort: ValueFormat {
    ValueFormat(
      name: "address", accepted: "host:port or [IPv6]:port", placeholder: "HOST:PORT",
      read: { text throws(ValueFormatError) in
        let address = try HostPort(parsing: text)
        if address.port == 0 { throw .malformed("has port 0, which cannot be connected to") }
        return address
      },
      write: { $0.description })
  }
}

extension ValueFormat where Value == ListenAddress {
  /// A host and port (zero lets the system choose) or a Unix socket.
  public static var listenAddress: ValueFormat {
    ValueFormat(
      name: "listen address", accepted: "host:port, [IPv6]:port or unix:/path", placeholder: "ADDRESS",
      read: { text throws(ValueFormatError) in try ListenAddress(parsing: text) },
      write: { $0.description })
  }
}

/// A writable field of `Root`; a literal such as `\.port` is one.
public typealias FieldPath<Root, Value> = any WritableKeyPath<Root, Value> & Sendable

/// A text that printing, interpolating, dumping and reflecting show as a mask. Only `reveal()` returns it.
///
/// Copies share the text, so a client that reveals it for each use follows a rotation.
public struct Secret: Sendable, CustomStringConvertible, CustomDebugStringConvertible, CustomReflectable {
  public static let mask = "(secret)"

  private final class Storage: Sendable {
    let text = Mutex("")
  }

  private let storage = Storage()

  public init(_ text: String) { rotate(to: text) }

  public func reveal() -> String { storage.text.withLock { $0 } }

  /// Changes the text in all copies.
  public func rotate(to text: String) { storage.text.withLock { $0 = text } }

  public var description: String { Self.mask }
  public var debugDescription: String { Self.mask }
  /// No children, so that a dump shows only the mask.
  public var customMirror: Mirror { Mirror(self, children: []) }
}

/// Quotes texts for errors, JSON and YAML, in one notation that serves all three.
public enum Quoting {
  /// A JSON string, quotes included. Control characters, which could steer a terminal, and the line
  /// separators that break scripts are escaped.
  public static func quoted(_ text: some StringProtocol) -> String {
    var quoted = "\""
    for scalar in text.unicodeScalars {
      switch scalar {
      case "\"": quoted += "\\\""
      case "\\": quoted += "\\\\"
      case "\n": quoted += "\\n"
      case "\r": quoted += "\\r"
      case "\t": quoted += "\\t"
      case "\0"..."\u{1F}", "\u{7F}"..."\u{9F}", "\u{2028}", "\u{2029}", "\u{FEFF}":
        let digits = String(scalar.value, radix: 16)
        quoted += "\\u" + String(repeating: "0", count: 4 - digits.count) + digits
      default: quoted.unicodeScalars.append(scalar)
      }
    }
    return quoted + "\""
  }
}
