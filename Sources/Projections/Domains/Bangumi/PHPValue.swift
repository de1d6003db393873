/// A value in PHP's serialization, in which Bangumi's database has lists and maps.
public indirect enum PHPValue: Hashable, Sendable {
  case null
  case bool(Bool)
  case integer(Int64)
  case double(Double)
  case text(String)
  case array([Member])

  public enum Key: Hashable, Sendable {
    case integer(Int64)
    case text(String)
  }

  public struct Member: Hashable, Sendable {
    public let key: Key
    public let value: PHPValue

    public init(_ key: Key, _ value: PHPValue) {
      self.key = key
      self.value = value
    }
  }

  /// The value of a member; nil if there is none, or this is no array.
  public subscript(name: String) -> PHPValue? {
    guard case .array(let members) = self else { return nil }
    return members.last { $0.key == .text(name) }?.value
  }

  /// A number, also if it is stored as text.
  public var number: Int64? {
    switch self {
    case .integer(let number): number
    case .text(let text): Int64(text)
    default: nil
    }
  }

  public var text: String? {
    switch self {
    case .text(let text): text
    case .integer(let number): "\(number)"
    default: nil
    }
  }
}

/// An error in serialized text.
public struct PHPError: Error, Equatable, Sendable, CustomStringConvertible {
  /// The byte at which the value is not valid.
  public let offset: Int
  public var description: String { "invalid serialized value at byte \(offset)" }
}

extension PHPValue {
  private static let depthMaximum = 64

  public init(parsing bytes: [UInt8]) throws(PHPError) {
    var parser = Parser(bytes: bytes)
    self = try parser.value(depth: 0)
    if parser.index != bytes.count { throw PHPError(offset: parser.index) }
  }

  private struct Parser {
    let bytes: [UInt8]
    var index = 0

    private var error: PHPError { PHPError(offset: index) }

    private mutating func expect(_ character: Unicode.Scalar) throws(PHPError) {
      guard index < bytes.count, bytes[index] == UInt8(ascii: character) else { throw error }
      index += 1
    }

    /// Reads text up to a character, which is skipped.
    private mutating func text(until end: Unicode.Scalar) throws(PHPError) -> Substring {
      guard let stop = bytes[index...].firstIndex(of: UInt8(ascii: end)), stop - index <= 32 else {
        throw error
      }
      defer { index = stop + 1 }
      return String(decoding: bytes[index..<stop], as: UTF8.self)[...]
    }

    private mutating func number(until end: Unicode.Scalar) throws(PHPError) -> Int64 {
      let start = index
      guard let number = Int64(try text(until: end)) else { throw PHPError(offset: start) }
      return number
    }

    /// A string has its length in bytes before it, so that quotes need no escapes.
    private mutating func string() throws(PHPError) -> String {
      let count = try number(until: ":")
      try expect("\"")
      guard count >= 0, count <= bytes.count - index else { throw error }
      let text = String(decoding: bytes[index..<index + Int(count)], as: UTF8.self)
      index += Int(count)
      try expect("\"")
      try expect(";")
      return text
    }

    mutating func value(depth: Int) throws(PHPError) -> PHPValue {
      guard index < bytes.count, depth < depthMaximum else { throw error }
      let type = bytes[index]
      index += 1
      if type == UInt8(ascii: "N") {
        try expect(";")
        return .null
      }
      try expect(":")
      switch type {
      case UInt8(ascii: "b"): return .bool(try number(until: ";") != 0)
      case UInt8(ascii: "i"): return .integer(try number(until: ";"))
      case UInt8(ascii: "d"):
        guard let number = Double(try text(until: ";")) else { throw error }
        return .double(number)
      case UInt8(ascii: "s"): return .text(try string())
      case UInt8(ascii: "a"): return .array(try members(depth: depth))
      default: throw error
      }
    }

    private mutating func members(depth: Int) throws(PHPError) -> [Member] {
      let count = try number(until: ":")
      try expect("{")
      var members: [Member] = []
      // Each member has several bytes, so that a wrong count ends at the end of the text.
      for _ in 0..<max(0, count) {
        switch try value(depth: depthMaximum - 1) {
        case .integer(let key): members.append(Member(.integer(key), try value(depth: depth + 1)))
        case .text(let key): members.append(Member(.text(key), try value(depth: depth + 1)))
        default: throw error
        }
      }
      try expect("}")
      return members
    }
  }

  /// The serialized text.
  public var serialized: String {
    switch self {
    case .null: "N;"
    case .bool(let value): "b:\(value ? 1 : 0);"
    case .integer(let value): "i:\(value);"
    case .double(let value): "d:\(value);"
    case .text(let text): "s:\(text.utf8.count):\"\(text)\";"
    case .array(let members):
      "a:\(members.count):{"
        + members.map { member in
          let key: PHPValue =
            switch member.key {
            case .integer(let number): .integer(number)
            case .text(let text): .text(text)
            }
          return key.serialized + member.value.serialized
        }.joined() + "}"
    }
  }
}
