import Core
public import JSON
import Runtime

/// A member of a JSON document that does not fit its type.
public struct InvalidMember: Error, Equatable, CustomStringConvertible {
  /// `disks[0].name`; empty for the whole document.
  public let path: String
  /// `is required`.
  public let reason: String

  public var description: String { "\(path.isEmpty ? "the document" : path) \(reason)" }
}

extension JSONValue {
  /// Decodes what `init(encoding:)` writes.
  ///
  /// A missing Boolean is false, and a missing array or dictionary is empty. Paths and queries have only strings, so a string may
  /// stand for a number, a Boolean or an array of one element.
  ///
  /// - Parameter isStrict: refuses unknown members. A request with a misspelled `dry_run` must not be carried out, while the response
  ///   of a newer node may have more members.
  public func decoded<T: Decodable>(as type: T.Type, isStrict: Bool = false) throws -> T {
    try ValueDecoder(self, at: "", isStrict: isStrict).decode(type)
  }
}

/// A type that has a value for a missing member.
protocol Omissible {
  init()
}

extension Bool: Omissible {}
extension Array: Omissible {}
extension Dictionary: Omissible {}

/// The strings of an enum with raw values; nil for other types.
func choices(of type: Any.Type) -> [String]? {
  func strings<Choice: CaseIterable>(_ type: Choice.Type) -> [String]? {
    let strings = Choice.allCases.compactMap { ($0 as? any RawRepresentable)?.rawValue as? String }
    return strings.isEmpty ? nil : strings
  }
  guard let type = type as? any CaseIterable.Type else { return nil }
  return strings(type)
}

private final class ValueDecoder: Decoder, SingleValueDecodingContainer {
  private let value: JSONValue
  private let path: String
  private let isStrict: Bool
  private var hasFixedKeys = true
  private var knownMembers: Set<String> = []

  init(_ value: JSONValue, at path: String, isStrict: Bool) {
    self.value = value
    self.path = path
    self.isStrict = isStrict
  }

  var codingPath: [any CodingKey] { [] }
  var userInfo: [CodingUserInfoKey: Any] { [:] }

  private func invalid(_ reason: String) -> InvalidMember { InvalidMember(path: path, reason: reason) }

  private func member(_ name: String) -> ValueDecoder {
    ValueDecoder(value[name] ?? .null, at: path.isEmpty ? name : "\(path).\(name)", isStrict: isStrict)
  }

  func decodeNil() -> Bool { if case .null = value { true } else { false } }

  func decode<T: Decodable>(_ type: T.Type) throws -> T {
    if let scalar = try scalar(type) as? T { return scalar }
    hasFixedKeys = !(type is any StringDictionary.Type)
    let decoded: T
    do {
      decoded = try T(from: self)
    } catch is DecodingError {
      // The messages of the standard library name Swift types.
      if let choices = choices(of: type) {
        throw invalid("must be one of \(choices.joined(separator: ", "))")
      }
      throw invalid(type == Timestamp.self ? "must be a time such as 2026-03-01T12:00:00Z" : "is not valid")
    }
    if isStrict, let unknown = value.object?.members.first(where: { !knownMembers.contains($0.key) }) {
      let known =
        knownMembers.isEmpty ? "there are none" : "known are \(knownMembers.sorted().joined(separator: ", "))"
      throw member(Quoting.quoted(unknown.key.prefix(64))).invalid("is not a known member; \(known)")
    }
    return decoded
  }

  /// The value of a type that JSON has itself, and otherwise `()`.
  private func scalar(_ type: Any.Type) throws -> Any {
    let text = value.number?.text ?? value.string ?? ""
    switch type {
    case is JSONValue.Type: return value
    case is String.Type:
      guard let string = value.string else { throw invalid("must be a string") }
      return string
    case is Bool.Type:
      guard let bool = value.bool ?? Bool(text) else { throw invalid("must be true or false") }
      return bool
    case is Double.Type:
      guard let number = JSONNumber(text)?.double, number.isFinite else { throw invalid("must be a number") }
      return number
    case let type as any FixedWidthInteger.Type: return try integer(type, text)
    default: return ()
    }
  }

  private func integer<Integer: FixedWidthInteger>(_ type: Integer.Type, _ text: String) throws -> Any {
    guard let integer = Integer(text) else {
      throw invalid("must be a whole number from \(Integer.min) to \(Integer.max)")
    }
    return integer
  }

  func singleValueContainer() -> any SingleValueDecodingContainer { self }

  func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
    guard value.object != nil else { throw invalid("must be an object") }
    return KeyedDecodingContainer(Members(decoder: self))
  }

  func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
    guard let elements = value.string == nil ? value.array : [value] else {
      throw invalid("must be an array")
    }
    return Elements(decoder: self, elements: elements)
  }

  private struct Elements: UnkeyedDecodingContainer {
    let decoder: ValueDecoder
    let elements: [JSONValue]
    var currentIndex = 0

    var codingPath: [any CodingKey] { [] }
    var count: Int? { elements.count }
    var isAtEnd: Bool { currentIndex == elements.count }

    mutating func decode<T: Decodable>(_ type: T.Type) throws -> T {
      if isAtEnd { throw decoder.invalid("has too few elements") }
      defer { currentIndex += 1 }
      let path = "\(decoder.path)[\(currentIndex)]"
      return try ValueDecoder(elements[currentIndex], at: path, isStrict: decoder.isStrict).decode(type)
    }

    func decodeNil() -> Bool { unsupported() }
    func nestedContainer<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedDecodingContainer<Key> {
      unsupported()
    }
    func nestedUnkeyedContainer() -> any UnkeyedDecodingContainer { unsupported() }
    func superDecoder() -> any Decoder { unsupported() }
  }

  private struct Members<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let decoder: ValueDecoder

    var codingPath: [any CodingKey] { [] }
    var allKeys: [Key] { decoder.value.object?.members.compactMap { Key(stringValue: $0.key) } ?? [] }

    private func member(_ key: Key) -> ValueDecoder {
      let name = decoder.hasFixedKeys ? key.memberName : key.stringValue
      if decoder.isStrict { decoder.knownMembers.insert(name) }
      return decoder.member(name)
    }

    func contains(_ key: Key) -> Bool { !member(key).decodeNil() }
    func decodeNil(forKey key: Key) -> Bool { member(key).decodeNil() }

    func decode<T: Decodable>(_ type: T.Type, forKey key: Key) throws -> T {
      let member = member(key)
      if !member.decodeNil() || type == JSONValue.self { return try member.decode(type) }
      guard let omitted = (type as? any Omissible.Type)?.init() as? T else {
        throw member.invalid("is required")
      }
      return omitted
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
