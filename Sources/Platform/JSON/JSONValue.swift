import Core

/// Any JSON value as a tree, for configuration, tests, the command line and messages of unknown shape.
///
/// Numbers keep their text and objects their order, so a document that is read and written again differs only
/// in white space and in the choice of escapes.
public enum JSONValue: Hashable, Sendable {
  case null
  case bool(Bool)
  case number(JSONNumber)
  case string(String)
  case array([JSONValue])
  case object(JSONObject)

  public static func integer<Integer: FixedWidthInteger>(_ value: Integer) -> JSONValue {
    .number(JSONNumber(value))
  }

  public var kind: JSONKind {
    switch self {
    case .null: .null
    case .bool: .bool
    case .number: .number
    case .string: .string
    case .array: .array
    case .object: .object
    }
  }

  /// Nil when this is not an object, or has no such member.
  public subscript(key: String) -> JSONValue? {
    guard case .object(let object) = self else { return nil }
    return object[key]
  }

  /// Nil when this is not an array, or is shorter.
  public subscript(index: Int) -> JSONValue? {
    guard case .array(let elements) = self, elements.indices.contains(index) else { return nil }
    return elements[index]
  }

  public var string: String? {
    guard case .string(let value) = self else { return nil }
    return value
  }

  /// True if a key or a string at any depth exceeds the limit of `CombiningMarks`.
  public var hasTooManyMarks: Bool {
    switch self {
    case .null, .bool, .number: false
    case .string(let text): CombiningMarks.exceedLimit(in: text)
    case .array(let elements): elements.contains { $0.hasTooManyMarks }
    case .object(let object):
      object.members.contains { CombiningMarks.exceedLimit(in: $0.key) || $0.value.hasTooManyMarks }
    }
  }

  public var bool: Bool? {
    guard case .bool(let value) = self else { return nil }
    return value
  }

  public var number: JSONNumber? {
    guard case .number(let value) = self else { return nil }
    return value
  }

  public var array: [JSONValue]? {
    guard case .array(let value) = self else { return nil }
    return value
  }

  public var object: JSONObject? {
    guard case .object(let value) = self else { return nil }
    return value
  }
}

extension JSONValue: ExpressibleByNilLiteral, ExpressibleByBooleanLiteral, ExpressibleByIntegerLiteral,
  ExpressibleByStringLiteral, ExpressibleByArrayLiteral, ExpressibleByDictionaryLiteral
{
  public init(nilLiteral: ()) { self = .null }
  public init(booleanLiteral value: Bool) { self = .bool(value) }
  public init(integerLiteral value: Int64) { self = .integer(value) }
  public init(stringLiteral value: String) { self = .string(value) }
  public init(arrayLiteral elements: JSONValue...) { self = .array(elements) }
  public init(dictionaryLiteral members: (String, JSONValue)...) {
    self = .object(JSONObject(members.map { JSONObject.Member(key: $0, value: $1) }))
  }
}

/// The members of a JSON object, in order. Equality depends on the order.
public struct JSONObject: Hashable, Sendable {
  public struct Member: Hashable, Sendable {
    public var key: String
    public var value: JSONValue

    public init(key: String, value: JSONValue) {
      self.key = key
      self.value = value
    }
  }

  /// Repeated keys are included when the reader keeps them.
  public var members: [Member]

  public init(_ members: [Member] = []) { self.members = members }

  /// The value of the last member whose key has these bytes, by linear search. Assigning replaces that member, or adds
  /// one at the end; assigning nil removes every member with the key.
  public subscript(key: String) -> JSONValue? {
    get { members.last { $0.key.hasSameBytes(as: key) }?.value }
    set {
      guard let newValue else {
        members.removeAll { $0.key.hasSameBytes(as: key) }
        return
      }
      if let index = members.lastIndex(where: { $0.key.hasSameBytes(as: key) }) {
        members[index].value = newValue
      } else {
        members.append(Member(key: key, value: newValue))
      }
    }
  }
}

extension JSONValue {
  public init(
    parsing bytes: RawSpan, limits: JSONLimits = .standard, duplicateKeys: JSONDuplicateKeys = .refuse
  ) throws(JSONError) {
    var reader = try JSONReader(bytes, limits: limits, duplicateKeys: duplicateKeys)
    self = try reader.readValue()
    try reader.finish()
  }

  public init(
    parsing text: String, limits: JSONLimits = .standard, duplicateKeys: JSONDuplicateKeys = .refuse
  ) throws(JSONError) {
    let bytes = ByteBuffer(text)
    try self.init(parsing: bytes.readable, limits: limits, duplicateKeys: duplicateKeys)
  }

  public func text(style: JSONWriter.Style = .compact) -> String {
    var writer = JSONWriter(style: style)
    writer.value(self)
    return writer.finish().withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }
}

extension JSONReader {
  @_lifetime(self: copy self)
  public mutating func readValue() throws(JSONError) -> JSONValue {
    // Recursion is bounded by `limits.depthMaximum`, 512 at the most.
    switch try peek() {
    case .null:
      try readNull()
      return .null
    case .bool: return .bool(try readBool())
    case .number: return .number(try readNumber())
    case .string: return .string(try readString())
    case .array:
      var elements: [JSONValue] = []
      try beginArray()
      while try nextElement() { elements.append(try readValue()) }
      return .array(elements)
    case .object:
      var members: [JSONObject.Member] = []
      try beginObject()
      while try nextKey() {
        let key = text
        members.append(JSONObject.Member(key: key, value: try readValue()))
      }
      return .object(JSONObject(members))
    }
  }
}

extension JSONWriter {
  public mutating func value(_ value: JSONValue) {
    switch value {
    case .null: null()
    case .bool(let truth): bool(truth)
    case .number(let number): self.number(number)
    case .string(let text): string(text)
    case .array(let elements):
      beginArray()
      for element in elements { self.value(element) }
      endArray()
    case .object(let object):
      beginObject()
      for member in object.members {
        key(member.key)
        self.value(member.value)
      }
      endObject()
    }
  }
}
