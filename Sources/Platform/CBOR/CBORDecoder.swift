public import Core

/// Decodes values of `Decodable` types.
///
/// Structs and classes are maps keyed by text; keys that a type does not ask for are ignored. `ByteBuffer` is
/// a byte string. Null and undefined are nil. Tags are skipped.
/// Numbers decode to any type that holds them: integers exactly, floats to the nearest `Float`,
/// and integers to floats where nothing is lost.
///
/// The whole message is checked before the type's `init(from:)` is called.
public struct CBORDecoder: Sendable {
  public var options: CBORReadingOptions

  public init(
    options: CBORReadingOptions = CBORReadingOptions()
  ) {
    self.options = options
  }

  /// Every error is a `DecodingError`; where the message itself is malformed, it is `dataCorrupted` with the
  /// `CBORError` as its underlying error.
  public func decode<Value: Decodable>(
    _ type: Value.Type = Value.self, from message: ByteBuffer
  ) throws -> Value {
    let tape: CBORTape
    do throws(CBORError) {
      tape = try CBORTape(message, for: self)
    } catch {
      throw DecodingError.malformed(error, [])
    }
    return try CBORItem(tape: tape, index: 0, path: nil).decode(type)
  }

}

extension DecodingError {
  static func malformed(_ error: CBORError, _ path: [any CodingKey]) -> DecodingError {
    .dataCorrupted(Context(codingPath: path, debugDescription: error.description, underlyingError: error))
  }
}

/// An item on a tape as Swift's `Decoder`.
struct CBORItem {
  let tape: CBORTape
  /// Index of the item's node, or of the first tag around it.
  let index: Int
  let path: CBORPath?

  /// Index of the item's own node, behind its tags.
  @inline(__always)
  var contentIndex: Int {
    var index = index
    while tape.nodes[index].kind == .tag { index &+= 1 }
    return index
  }

  @inline(__always)
  var node: CBORNode { tape.nodes[contentIndex] }

  var isNull: Bool {
    let node = node
    return node.kind == .simple && (node.argument == 22 || node.argument == 23)
  }

  // MARK: Conversions

  @inline(__always)
  func integer<Integer: FixedWidthInteger>(_ type: Integer.Type, at key: (any CodingKey)?) throws -> Integer {
    let node = node
    switch node.kind {
    case .unsigned:
      if let value = Integer(exactly: node.argument) { return value }
    case .negative:
      if Integer.isSigned, let value = Integer(exactly: node.argument) { return ~value }
    default: throw mismatch(type, key)
    }
    throw corrupted("the integer does not fit in \(type)", key)
  }

  func bool(at key: (any CodingKey)?) throws -> Bool {
    let node = node
    guard node.kind == .simple, node.argument == 20 || node.argument == 21 else {
      throw mismatch(Bool.self, key)
    }
    return node.argument == 21
  }

  func double(at key: (any CodingKey)?) throws -> Double {
    let node = node
    switch node.kind {
    case .float: return Double(bitPattern: node.argument)
    // JavaScript peers send whole floats as integers.
    case .unsigned, .negative:
      guard let magnitude = Double(exactly: node.argument) else {
        throw corrupted("the integer has no exact floating-point value", key)
      }
      if node.kind == .unsigned { return magnitude }
      let value = -1 - magnitude
      // -1 - n, where n is exact and n + 1 may not be.
      if -(value + 1) == magnitude { return value }
      throw corrupted("the integer has no exact floating-point value", key)
    default: throw mismatch(Double.self, key)
    }
  }

  func float(at key: (any CodingKey)?) throws -> Float {
    let wide = try double(at: key)
    if wide.isNaN, let bits = CBORFloat.single(wide) { return Float(bitPattern: bits) }
    let value = Float(wide)
    if value.isInfinite && !wide.isInfinite { throw corrupted("the number does not fit in Float", key) }
    return value
  }

  func string(at key: (any CodingKey)?) throws -> String {
    do throws(CBORError) {
      if let text = try tape.text(at: node) { return text }
    } catch {
      throw DecodingError.malformed(error, keys(key))
    }
    throw mismatch(String.self, key)
  }

  func bytes(at key: (any CodingKey)?) throws -> ByteBuffer {
    do throws(CBORError) {
      if let bytes = try tape.bytes(at: node) { return bytes }
    } catch {
      throw DecodingError.malformed(error, keys(key))
    }
    throw mismatch(ByteBuffer.self, key)
  }

  /// Decodes any type. `key`, if given, extends the coding path.
  func decode<Value: Decodable>(_ type: Value.Type, at key: (any CodingKey)? = nil) throws -> Value {
    // The `init(from:)` of these types would call back here through three existentials, and that of arrays
    // takes a microsecond before the first element.
    if type == String.self { return unsafeBitCast(try string(at: key), to: type) }
    if type == Int.self { return unsafeBitCast(try integer(Int.self, at: key), to: type) }
    if type == ByteBuffer.self { return unsafeBitCast(try bytes(at: key), to: type) }
    if type == UInt64.self { return unsafeBitCast(try integer(UInt64.self, at: key), to: type) }
    if type == UInt8.self { return unsafeBitCast(try integer(UInt8.self, at: key), to: type) }
    if type == Double.self { return unsafeBitCast(try double(at: key), to: type) }
    if type == [String].self { return unsafeBitCast(try array(at: key) { try $0.string(at: $1) }, to: type) }
    if type == [Int].self {
      return unsafeBitCast(try array(at: key) { try $0.integer(Int.self, at: $1) }, to: type)
    }
    if type == [UInt64].self {
      return unsafeBitCast(try array(at: key) { try $0.integer(UInt64.self, at: $1) }, to: type)
    }
    if type == [UInt8].self {
      return unsafeBitCast(try array(at: key) { try $0.integer(UInt8.self, at: $1) }, to: type)
    }
    if type == [ByteBuffer].self {
      return unsafeBitCast(try array(at: key) { try $0.bytes(at: $1) }, to: type)
    }
    return try Value(
      from: key.map { CBORItem(tape: tape, index: index, path: CBORPath($0, under: path)) } ?? self)
  }

  @inline(__always)
  private func array<Element>(
    at key: (any CodingKey)?, _ read: (CBORItem, any CodingKey) throws -> Element
  ) throws -> [Element] {
    let node = node
    guard node.kind == .array else { throw mismatch([Element].self, key) }
    let elementPath = key.map { CBORPath($0, under: path) } ?? path
    var elements: [Element] = []
    elements.reserveCapacity(Int(node.argument))
    var next = contentIndex + 1
    for index in 0..<Int(node.argument) {
      elements.append(
        try read(CBORItem(tape: tape, index: next, path: elementPath), CBORIndexKey.index(index)))
      next = Int(tape.nodes[next].next)
    }
    return elements
  }

  // MARK: Errors

  func keys(_ key: (any CodingKey)?) -> [any CodingKey] {
    (path?.keys ?? []) + (key.map { [$0] } ?? [])
  }

  func corrupted(_ text: String, _ key: (any CodingKey)?) -> DecodingError {
    .dataCorrupted(
      DecodingError.Context(codingPath: keys(key), debugDescription: "CBOR at byte \(node.start): \(text)"))
  }

  func mismatch(_ type: Any.Type, _ key: (any CodingKey)?) -> DecodingError {
    let found = CBORKind(initial: tape.base.load(fromByteOffset: node.start, as: UInt8.self))
    let context = DecodingError.Context(
      codingPath: keys(key), debugDescription: "CBOR at byte \(node.start): found \(found.rawValue)")
    return isNull ? .valueNotFound(type, context) : .typeMismatch(type, context)
  }
}

extension CBORItem: Decoder {
  var codingPath: [any CodingKey] { path?.keys ?? [] }

  var userInfo: [CodingUserInfoKey: Any] { [:] }

  func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
    KeyedDecodingContainer(try CBORKeyedDecodingContainer<Key>(self, at: nil))
  }

  func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
    try CBORUnkeyedDecodingContainer(self, at: nil)
  }

  func singleValueContainer() -> any SingleValueDecodingContainer { self }
}

extension CBORItem: SingleValueDecodingContainer {
  func decodeNil() -> Bool { isNull }
  func decode(_ type: Bool.Type) throws -> Bool { try bool(at: nil) }
  func decode(_ type: String.Type) throws -> String { try string(at: nil) }
  func decode(_ type: Double.Type) throws -> Double { try double(at: nil) }
  func decode(_ type: Float.Type) throws -> Float { try float(at: nil) }
  func decode(_ type: Int.Type) throws -> Int { try integer(type, at: nil) }
  func decode(_ type: Int8.Type) throws -> Int8 { try integer(type, at: nil) }
  func decode(_ type: Int16.Type) throws -> Int16 { try integer(type, at: nil) }
  func decode(_ type: Int32.Type) throws -> Int32 { try integer(type, at: nil) }
  func decode(_ type: Int64.Type) throws -> Int64 { try integer(type, at: nil) }
  func decode(_ type: UInt.Type) throws -> UInt { try integer(type, at: nil) }
  func decode(_ type: UInt8.Type) throws -> UInt8 { try integer(type, at: nil) }
  func decode(_ type: UInt16.Type) throws -> UInt16 { try integer(type, at: nil) }
  func decode(_ type: UInt32.Type) throws -> UInt32 { try integer(type, at: nil) }
  func decode(_ type: UInt64.Type) throws -> UInt64 { try integer(type, at: nil) }
  func decode<Value: Decodable>(_ type: Value.Type) throws -> Value { try decode(type, at: nil) }
}

/// A coding path as a list of keys, innermost first; made into an array only on demand.
final class CBORPath {
  private let parent: CBORPath?
  private let key: any CodingKey

  init(_ key: any CodingKey, under parent: CBORPath?) {
    self.key = key
    self.parent = parent
  }

  /// The keys, outermost first.
  var keys: [any CodingKey] {
    var keys: [any CodingKey] = []
    var next: CBORPath? = self
    while let path = next {
      keys.append(path.key)
      next = path.parent
    }
    return keys.reversed()
  }
}

/// The coding key of an array element, or `super`. Its text is made only on demand, since there is one for
/// every element of every array.
enum CBORIndexKey: CodingKey {
  case index(Int)
  case `super`

  init(intValue: Int) { self = .index(intValue) }

  init?(stringValue: String) {
    guard stringValue == "super" else { return nil }
    self = .super
  }

  var stringValue: String {
    switch self {
    case .index(let index): "Index \(index)"
    case .super: "super"
    }
  }

  var intValue: Int? {
    switch self {
    case .index(let index): index
    case .super: nil
    }
  }
}
