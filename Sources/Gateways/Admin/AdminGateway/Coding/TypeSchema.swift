import HTTPServer
import JSON
import Runtime

/// The JSON Schema of a `Decodable` type. It is found by decoding the type from a decoder that notes every request and makes up the
/// values, so a schema cannot differ from what is decoded.
struct TypeSchema {
  struct Member {
    let name: String
    let schema: OpenAPISchema
    let isRequired: Bool
  }

  let schema: OpenAPISchema
  /// The members of a struct.
  let members: [Member]

  init(of type: (some Decodable).Type) {
    let probe = Probe()
    do { _ = try probe.decode(type) } catch { unsupported() }
    schema = probe.schema
    members = probe.members
  }

  static func object(_ members: [Member]) -> OpenAPISchema {
    .object(members.map { $0.isRequired ? .required($0.name, $0.schema) : .optional($0.name, $0.schema) })
  }
}

private final class Probe: Decoder, SingleValueDecodingContainer {
  var members: [TypeSchema.Member] = []
  /// Nil for a struct.
  private var found: OpenAPISchema?
  private var optionalMembers: Set<String> = []
  /// True for an optional element of an array.
  private var isNullable = false

  var schema: OpenAPISchema {
    let schema = found ?? TypeSchema.object(members)
    return isNullable ? schema.nullable : schema
  }
  var codingPath: [any CodingKey] { [] }
  var userInfo: [CodingUserInfoKey: Any] { [:] }

  func decodeNil() -> Bool {
    isNullable = true
    return false
  }

  func decode<T: Decodable>(_ type: T.Type) throws -> T {
    guard let (schema, sample) = leaf(type) else { return try T(from: self) }
    found = schema
    return try sample.decoded(as: type)
  }

  /// The schema and a valid value of a type that is neither a struct nor an array.
  private func leaf(_ type: Any.Type) -> (OpenAPISchema, JSONValue)? {
    if let choices = choices(of: type) { return (.oneOf(choices), .string(choices[0])) }
    switch type {
    case is JSONValue.Type: return (.any, .bool(true))
    case is String.Type: return (.string(), "")
    case is Bool.Type: return (.boolean(), .bool(false))
    case is Double.Type: return (.number(), 0)
    case is Timestamp.Type: return (.string(format: "date-time"), "1970-01-01T00:00:00Z")
    case is any UnsignedInteger.Type: return (.integer(minimum: 0), 0)
    case is any FixedWidthInteger.Type: return (.integer(), 0)
    case let type as any StringDictionary.Type:
      guard let values = type.valueType as? any Decodable.Type else { unsupported() }
      return (.dictionary(of: TypeSchema(of: values).schema), .object(JSONObject()))
    default: return nil
    }
  }

  func singleValueContainer() -> any SingleValueDecodingContainer { self }
  func unkeyedContainer() -> any UnkeyedDecodingContainer { Elements(probe: self) }

  func container<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedDecodingContainer<Key> {
    KeyedDecodingContainer(Members(probe: self))
  }

  /// An array of one element.
  private struct Elements: UnkeyedDecodingContainer {
    let probe: Probe
    var currentIndex = 0

    var codingPath: [any CodingKey] { [] }
    var count: Int? { 1 }
    var isAtEnd: Bool { currentIndex == 1 }

    mutating func decode<T: Decodable>(_ type: T.Type) throws -> T {
      currentIndex += 1
      let element = Probe()
      defer { probe.found = .array(of: element.schema) }
      return try element.decode(type)
    }

    func decodeNil() -> Bool { unsupported() }
    func nestedContainer<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedDecodingContainer<Key> {
      unsupported()
    }
    func nestedUnkeyedContainer() -> any UnkeyedDecodingContainer { unsupported() }
    func superDecoder() -> any Decoder { unsupported() }
  }

  private struct Members<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let probe: Probe

    var codingPath: [any CodingKey] { [] }
    var allKeys: [Key] { [] }

    func contains(_ key: Key) -> Bool { true }

    /// Only optional members are tested for null.
    func decodeNil(forKey key: Key) -> Bool {
      probe.optionalMembers.insert(key.stringValue)
      return false
    }

    func decode<T: Decodable>(_ type: T.Type, forKey key: Key) throws -> T {
      let member = Probe()
      let value = try member.decode(type)
      let isOptional = probe.optionalMembers.contains(key.stringValue)
      probe.members.append(
        TypeSchema.Member(
          name: key.memberName, schema: isOptional ? member.schema.nullable : member.schema,
          isRequired: !isOptional && !(type is any Omissible.Type)))
      return value
    }

    func nestedContainer<Inner: CodingKey>(keyedBy type: Inner.Type, forKey key: Key)
      -> KeyedDecodingContainer<Inner>
    {
      unsupported()
    }
    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedDecodingContainer { unsupported() }
    func superDecoder() -> any Decoder { unsupported() }
    func superDecoder(forKey key: Key) -> any Decoder { unsupported() }
  }
}
