public import Core

/// A column value or statement parameter, with the four types of SQLite's strict tables. PostgreSQL has
/// BIGINT, DOUBLE PRECISION, TEXT and BYTEA for them.
public enum SQLValue: Hashable, Sendable {
  case null
  case integer(Int64)
  case real(Double)
  case text(String)
  case bytes(ByteBuffer)

  /// The type's name, for errors.
  public var kind: String {
    switch self {
    case .null: "NULL"
    case .integer: "INTEGER"
    case .real: "REAL"
    case .text: "TEXT"
    case .bytes: "BLOB"
    }
  }
}

extension SQLValue {
  /// Text is compared by its bytes, as in the databases. Swift's own comparison treats composed and decomposed letters as equal.
  public static func == (left: SQLValue, right: SQLValue) -> Bool {
    switch (left, right) {
    case (.null, .null): true
    case (.integer(let left), .integer(let right)): left == right
    case (.real(let left), .real(let right)): left == right
    case (.text(let left), .text(let right)): left.hasSameBytes(as: right)
    case (.bytes(let left), .bytes(let right)): left == right
    default: false
    }
  }

  public func hash(into hasher: inout Hasher) {
    switch self {
    case .null: hasher.combine(0 as UInt8)
    case .integer(let value): hasher.combine(value)
    case .real(let value): hasher.combine(value)
    case .text(let text): text.hashBytes(into: &hasher)
    case .bytes(let bytes): hasher.combine(bytes)
    }
  }

  /// Bytes that are equal exactly if the databases take two values of one type for the same. Swift would equate more strings.
  public var identifyingBytes: [UInt8] {
    switch self {
    case .null: []
    case .integer(let number): Array("i\(number)".utf8)
    case .real(let number): Array("r\(number + 0)".utf8)
    case .text(let text): Array("t".utf8) + text.utf8
    case .bytes(let bytes): Array("b".utf8) + bytes.withReadableBytes { Array($0) }
    }
  }

  /// True if this value sorts before another value of the same column. NULL comes first.
  public func precedes(_ other: SQLValue) -> Bool {
    switch (self, other) {
    case (.integer(let left), .integer(let right)): left < right
    case (.real(let left), .real(let right)): left < right
    case (.text(let left), .text(let right)): left.utf8.lexicographicallyPrecedes(right.utf8)
    case (.bytes(let left), .bytes(let right)):
      left.withReadableBytes { left in right.withReadableBytes { left.lexicographicallyPrecedes($0) } }
    default: self == .null && other != .null
    }
  }
}

/// A type that can be bound to a statement's parameter and read from a column.
public protocol SQLConvertible: Sendable {
  /// The value stored in the database.
  var sqlValue: SQLValue { get }
  /// Decodes a stored value; nil if it has another type or is out of range.
  init?(sqlValue: SQLValue)
  /// Binds the value to a statement's next parameter. The default binds `sqlValue`; simple types avoid that
  /// detour.
  func bind(to parameters: inout StatementParameters)
}

extension SQLConvertible {
  @inlinable
  public func bind(to parameters: inout StatementParameters) { parameters.add(sqlValue) }
}

extension Int64: SQLConvertible {
  @inlinable public var sqlValue: SQLValue { .integer(self) }

  @inlinable
  public init?(sqlValue: SQLValue) {
    guard case .integer(let value) = sqlValue else { return nil }
    self = value
  }

  @inlinable
  public func bind(to parameters: inout StatementParameters) { parameters.add(self) }
}

extension Int: SQLConvertible {
  @inlinable public var sqlValue: SQLValue { .integer(Int64(self)) }

  @inlinable
  public init?(sqlValue: SQLValue) {
    guard case .integer(let value) = sqlValue else { return nil }
    self.init(exactly: value)
  }

  @inlinable
  public func bind(to parameters: inout StatementParameters) { parameters.add(Int64(self)) }
}

extension Int32: SQLConvertible {
  @inlinable public var sqlValue: SQLValue { .integer(Int64(self)) }

  @inlinable
  public init?(sqlValue: SQLValue) {
    guard case .integer(let value) = sqlValue else { return nil }
    self.init(exactly: value)
  }

  @inlinable
  public func bind(to parameters: inout StatementParameters) { parameters.add(Int64(self)) }
}

extension UInt32: SQLConvertible {
  @inlinable public var sqlValue: SQLValue { .integer(Int64(self)) }

  @inlinable
  public init?(sqlValue: SQLValue) {
    guard case .integer(let value) = sqlValue else { return nil }
    self.init(exactly: value)
  }

  @inlinable
  public func bind(to parameters: inout StatementParameters) { parameters.add(Int64(self)) }
}

/// Stored as 0 or 1, as SQLite has no boolean type.
extension Bool: SQLConvertible {
  @inlinable public var sqlValue: SQLValue { .integer(self ? 1 : 0) }

  @inlinable
  public init?(sqlValue: SQLValue) {
    switch sqlValue {
    case .integer(0): self = false
    case .integer(1): self = true
    default: return nil
    }
  }
}

extension Double: SQLConvertible {
  @inlinable public var sqlValue: SQLValue { .real(self) }

  @inlinable
  public init?(sqlValue: SQLValue) {
    guard case .real(let value) = sqlValue else { return nil }
    self = value
  }
}

extension String: SQLConvertible {
  @inlinable public var sqlValue: SQLValue { .text(self) }

  @inlinable
  public init?(sqlValue: SQLValue) {
    guard case .text(let value) = sqlValue else { return nil }
    self = value
  }

  @inlinable
  public func bind(to parameters: inout StatementParameters) { parameters.add(self) }
}

extension ByteBuffer: SQLConvertible {
  @inlinable public var sqlValue: SQLValue { .bytes(self) }

  @inlinable
  public init?(sqlValue: SQLValue) {
    guard case .bytes(let value) = sqlValue else { return nil }
    self = value
  }

  @inlinable
  public func bind(to parameters: inout StatementParameters) { parameters.add(self) }
}

/// Stored as its 16 bytes.
extension UUID: SQLConvertible {
  public var sqlValue: SQLValue {
    var bytes = ByteBuffer(capacity: 16)
    append(to: &bytes)
    return .bytes(bytes)
  }

  public init?(sqlValue: SQLValue) {
    guard case .bytes(let value) = sqlValue else { return nil }
    self.init(bytes: value.readable)
  }

  public func bind(to parameters: inout StatementParameters) { parameters.add(self) }
}

extension Optional: SQLConvertible where Wrapped: SQLConvertible {
  @inlinable public var sqlValue: SQLValue { self?.sqlValue ?? .null }

  @inlinable
  public init?(sqlValue: SQLValue) {
    if case .null = sqlValue {
      self = .none
      return
    }
    guard let wrapped = Wrapped(sqlValue: sqlValue) else { return nil }
    self = wrapped
  }

  @inlinable
  public func bind(to parameters: inout StatementParameters) {
    if let self { self.bind(to: &parameters) } else { parameters.add(SQLValue.null) }
  }
}
