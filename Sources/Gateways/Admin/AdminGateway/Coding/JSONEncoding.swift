public import JSON
public import Runtime

extension JSONValue {
  /// Encodes a value as the admin API writes it: members in the order of their declaration and in snake case, and nil as `null`.
  public init(encoding value: some Encodable) throws {
    switch value {
    case let value as JSONValue: self = value
    case let value as String: self = .string(value)
    case let value as Bool: self = .bool(value)
    case let value as any FixedWidthInteger: self = Self.number(of: value)
    case let value as Double: self = JSONNumber("\(value)").map { .number($0) } ?? .null
    default:
      let encoder = ValueEncoder(hasFixedKeys: !(value is any StringDictionary))
      try value.encode(to: encoder)
      self = encoder.value
    }
  }

  private static func number(of value: some FixedWidthInteger) -> JSONValue { .integer(value) }
}

/// A member of this type holds any JSON value.
extension JSONValue: Codable {
  public func encode(to encoder: any Encoder) throws {
    var container = encoder.singleValueContainer()
    try container.encode(self)
  }

  public init(from decoder: any Decoder) throws {
    self = try decoder.singleValueContainer().decode(Self.self)
  }
}

/// A time is a string in the format of RFC 3339.
extension Timestamp: Codable {
  public func encode(to encoder: any Encoder) throws { try description.encode(to: encoder) }

  public init(from decoder: any Decoder) throws {
    guard let time = Timestamp(rfc3339: try String(from: decoder)) else {
      throw DecodingError.dataCorrupted(.init(codingPath: [], debugDescription: "not a time"))
    }
    self = time
  }
}

/// A dictionary. Its keys are data, and are not converted to snake case.
protocol StringDictionary {
  static var valueType: Any.Type { get }
}

extension Dictionary: StringDictionary where Key == String {
  static var valueType: Any.Type { Value.self }
}

extension CodingKey {
  /// The name in JSON: `request_id` for `requestID`.
  var memberName: String {
    var name: [UInt8] = []
    var wasUppercase = true
    for byte in stringValue.utf8 {
      let isUppercase = byte >= UInt8(ascii: "A") && byte <= UInt8(ascii: "Z")
      if isUppercase && !wasUppercase { name.append(UInt8(ascii: "_")) }
      name.append(isUppercase ? byte | 0x20 : byte)
      wasUppercase = isUppercase
    }
    return String(decoding: name, as: UTF8.self)
  }
}

/// Builds one JSON value. It serves the conformances that the compiler writes for structs and for enums with raw values.
private final class ValueEncoder: Encoder {
  let hasFixedKeys: Bool
  var members: [JSONObject.Member] = []
  var elements: [JSONValue]?
  var single: JSONValue?

  init(hasFixedKeys: Bool) { self.hasFixedKeys = hasFixedKeys }

  var value: JSONValue {
    if let single { return single }
    if let elements { return .array(elements) }
    return .object(JSONObject(hasFixedKeys ? members : members.sorted { $0.key < $1.key }))
  }

  var codingPath: [any CodingKey] { [] }
  var userInfo: [CodingUserInfoKey: Any] { [:] }

  func container<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
    KeyedEncodingContainer(Members(encoder: self))
  }

  func unkeyedContainer() -> any UnkeyedEncodingContainer {
    elements = []
    return Elements(encoder: self)
  }

  func singleValueContainer() -> any SingleValueEncodingContainer { Single(encoder: self) }

  private struct Single: SingleValueEncodingContainer {
    let encoder: ValueEncoder
    var codingPath: [any CodingKey] { [] }

    func encodeNil() { encoder.single = .null }
    func encode<T: Encodable>(_ value: T) throws { encoder.single = try JSONValue(encoding: value) }
  }

  private struct Elements: UnkeyedEncodingContainer {
    let encoder: ValueEncoder
    var codingPath: [any CodingKey] { [] }
    var count: Int { encoder.elements?.count ?? 0 }

    func encodeNil() { encoder.elements?.append(.null) }
    func encode<T: Encodable>(_ value: T) throws { encoder.elements?.append(try JSONValue(encoding: value)) }

    func nestedContainer<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
      unsupported()
    }
    func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer { unsupported() }
    func superEncoder() -> any Encoder { unsupported() }
  }

  private struct Members<Key: CodingKey>: KeyedEncodingContainerProtocol {
    let encoder: ValueEncoder
    var codingPath: [any CodingKey] { [] }

    func encodeNil(forKey key: Key) throws { try encode(JSONValue.null, forKey: key) }

    func encode<T: Encodable>(_ value: T, forKey key: Key) throws {
      let name = encoder.hasFixedKeys ? key.memberName : key.stringValue
      encoder.members.append(.init(key: name, value: try JSONValue(encoding: value)))
    }

    // The defaults of these leave the member out.
    func encodeIfPresent<T: Encodable>(_ value: T?, forKey key: Key) throws { try optional(value, key) }
    func encodeIfPresent(_ value: String?, forKey key: Key) throws { try optional(value, key) }
    func encodeIfPresent(_ value: Bool?, forKey key: Key) throws { try optional(value, key) }
    func encodeIfPresent(_ value: Double?, forKey key: Key) throws { try optional(value, key) }
    func encodeIfPresent(_ value: Int?, forKey key: Key) throws { try optional(value, key) }
    func encodeIfPresent(_ value: Int32?, forKey key: Key) throws { try optional(value, key) }
    func encodeIfPresent(_ value: Int64?, forKey key: Key) throws { try optional(value, key) }
    func encodeIfPresent(_ value: UInt32?, forKey key: Key) throws { try optional(value, key) }
    func encodeIfPresent(_ value: UInt64?, forKey key: Key) throws { try optional(value, key) }

    private func optional(_ value: (some Encodable)?, _ key: Key) throws {
      if let value { try encode(value, forKey: key) } else { try encodeNil(forKey: key) }
    }

    func nestedContainer<Inner: CodingKey>(keyedBy type: Inner.Type, forKey key: Key)
      -> KeyedEncodingContainer<Inner>
    {
      unsupported()
    }
    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer { unsupported() }
    func superEncoder() -> any Encoder { unsupported() }
    func superEncoder(forKey key: Key) -> any Encoder { unsupported() }
  }
}

/// Ends the process for a type that the admin API cannot carry. Generating the OpenAPI document finds every such type.
func unsupported() -> Never {
  preconditionFailure("requests and responses are made of structs, and of enums with raw values")
}
