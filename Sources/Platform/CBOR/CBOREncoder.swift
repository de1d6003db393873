public import Core

/// Encodes values of `Encodable` types.
///
/// Structs and classes become maps keyed by text, `ByteBuffer` a byte string. nil
/// becomes null where a type encodes it (the compiler's `encode(to:)` leaves it out). All lengths are
/// definite.
public struct CBOREncoder: Sendable {
  public init() {}

  /// A key that is encoded twice is an `EncodingError`.
  public func encode(_ value: some Encodable) throws -> ByteBuffer {
    var message = ByteBuffer()
    try encode(value, into: &message)
    return message
  }

  /// Appends the message. On an error `target` is unchanged.
  public func encode(_ value: some Encodable, into target: inout ByteBuffer) throws {
    let state = CBOREncodingState()
    try CBORTreeEncoder(state: state, index: 0, path: nil).encode(value)
    try state.tree.write(into: &target)
  }
}

/// An `Encoder` that fills one node of a `CBOREncodingTree`.
struct CBORTreeEncoder {
  let state: CBOREncodingState
  let index: Int
  let path: CBORPath?

  /// Makes the node a scalar.
  @inline(__always)
  func put(_ value: Any, _ append: (inout ByteBuffer) -> Void) throws {
    guard state.tree.setScalar(at: index, append) else {
      throw EncodingError.invalidValue(
        value,
        EncodingError.Context(codingPath: codingPath, debugDescription: "a value was encoded here already"))
    }
  }

  /// Encodes any type. `key`, if given, extends the coding path.
  func encode<Value: Encodable>(_ value: Value, at key: (any CodingKey)? = nil) throws {
    if try CBORScalar.append(value, putting: { try put(value, $0) }) { return }
    try value.encode(
      to: key.map { CBORTreeEncoder(state: state, index: index, path: CBORPath($0, under: path)) } ?? self)
  }

  /// Makes the node a container. Opening the same kind twice gives the same container.
  func open(_ kind: CBOREncodingTree.Node.Kind) {
    precondition(state.tree.open(kind, at: index), "another kind of value was encoded here already")
  }
}

/// Types with a fast path: those whose `encode(to:)` would only call back through three existentials, and
/// those that mean something in CBOR alone.
enum CBORScalar {
  /// Passes `put` a closure that appends the value; false for other types.
  @inline(__always)
  static func append<Value: Encodable>(
    _ value: Value, putting put: ((inout ByteBuffer) -> Void) throws -> Void
  ) throws -> Bool {
    if Value.self == String.self {
      let text = unsafeBitCast(value, to: String.self)
      try put { $0.appendCBOR(text) }
    } else if Value.self == Int.self {
      let integer = unsafeBitCast(value, to: Int.self)
      try put { $0.appendCBOR(integer) }
    } else if Value.self == ByteBuffer.self {
      let bytes = unsafeBitCast(value, to: ByteBuffer.self)
      try put { $0.appendCBOR(bytes) }
    } else if Value.self == UInt64.self {
      let integer = unsafeBitCast(value, to: UInt64.self)
      try put { $0.appendCBOR(integer) }
    } else if Value.self == UInt8.self {
      let integer = unsafeBitCast(value, to: UInt8.self)
      try put { $0.appendCBOR(integer) }
    } else if Value.self == Double.self {
      let number = unsafeBitCast(value, to: Double.self)
      try put { $0.appendCBOR(number) }

    } else {
      return false
    }
    return true
  }
}

extension CBORTreeEncoder: Encoder {
  var codingPath: [any CodingKey] { path?.keys ?? [] }

  var userInfo: [CodingUserInfoKey: Any] { [:] }

  func container<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
    open(.map)
    return KeyedEncodingContainer(CBORKeyedEncodingContainer<Key>(state: state, index: index, path: path))
  }

  func unkeyedContainer() -> any UnkeyedEncodingContainer {
    open(.array)
    return CBORUnkeyedEncodingContainer(state: state, index: index, path: path)
  }

  func singleValueContainer() -> any SingleValueEncodingContainer { self }
}

extension CBORTreeEncoder: SingleValueEncodingContainer {
  func encodeNil() throws { try put(Any?.none as Any) { $0.append(0xf6) } }
  func encode(_ value: Bool) throws { try put(value) { $0.append(value ? 0xf5 : 0xf4) } }
  func encode(_ value: String) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: Double) throws {
    try put(value) { $0.appendCBOR(value) }
  }
  func encode(_ value: Float) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: Int) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: Int8) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: Int16) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: Int32) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: Int64) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: UInt) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: UInt8) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: UInt16) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: UInt32) throws { try put(value) { $0.appendCBOR(value) } }
  func encode(_ value: UInt64) throws { try put(value) { $0.appendCBOR(value) } }
  func encode<Value: Encodable>(_ value: Value) throws { try encode(value, at: nil) }
}

struct CBORKeyedEncodingContainer<Key: CodingKey>: KeyedEncodingContainerProtocol {
  let state: CBOREncodingState
  let index: Int
  let path: CBORPath?

  var codingPath: [any CodingKey] { path?.keys ?? [] }

  @inline(__always)
  private func put(_ key: Key, _ append: (inout ByteBuffer) -> Void) {
    state.tree.addPair(to: index, key: key, append)
  }

  /// Adds a pair whose value the returned encoder writes.
  private func encoder(for key: some CodingKey) -> CBORTreeEncoder {
    CBORTreeEncoder(
      state: state, index: state.tree.addPair(to: index, key: key), path: CBORPath(key, under: path))
  }

  func encodeNil(forKey key: Key) { put(key) { $0.append(0xf6) } }
  func encode(_ value: Bool, forKey key: Key) { put(key) { $0.append(value ? 0xf5 : 0xf4) } }
  func encode(_ value: String, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: Double, forKey key: Key) {
    put(key) { $0.appendCBOR(value) }
  }
  func encode(_ value: Float, forKey key: Key) {
    put(key) { $0.appendCBOR(value) }
  }
  func encode(_ value: Int, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: Int8, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: Int16, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: Int32, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: Int64, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: UInt, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: UInt8, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: UInt16, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: UInt32, forKey key: Key) { put(key) { $0.appendCBOR(value) } }
  func encode(_ value: UInt64, forKey key: Key) { put(key) { $0.appendCBOR(value) } }

  func encode<Value: Encodable>(_ value: Value, forKey key: Key) throws {
    try CBORTreeEncoder(state: state, index: state.tree.addPair(to: index, key: key), path: path)
      .encode(value, at: key)
  }

  func nestedContainer<NestedKey: CodingKey>(
    keyedBy type: NestedKey.Type, forKey key: Key
  ) -> KeyedEncodingContainer<NestedKey> {
    encoder(for: key).container(keyedBy: type)
  }

  func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer {
    encoder(for: key).unkeyedContainer()
  }

  func superEncoder() -> any Encoder { encoder(for: CBORIndexKey.super) }

  func superEncoder(forKey key: Key) -> any Encoder { encoder(for: key) }
}

struct CBORUnkeyedEncodingContainer: UnkeyedEncodingContainer {
  let state: CBOREncodingState
  let index: Int
  let path: CBORPath?

  var codingPath: [any CodingKey] { path?.keys ?? [] }
  var count: Int { state.tree.nodes[index].count }

  @inline(__always)
  private func put(_ append: (inout ByteBuffer) -> Void) { state.tree.addElement(to: index, append) }

  /// Adds an element that the returned encoder writes.
  private func elementEncoder() -> CBORTreeEncoder {
    let key = CBORIndexKey(intValue: count)
    return CBORTreeEncoder(
      state: state, index: state.tree.addChild(to: index, key: 0, keyCount: 0),
      path: CBORPath(key, under: path))
  }

  func encodeNil() { put { $0.append(0xf6) } }
  func encode(_ value: Bool) { put { $0.append(value ? 0xf5 : 0xf4) } }
  func encode(_ value: String) { put { $0.appendCBOR(value) } }
  func encode(_ value: Double) { put { $0.appendCBOR(value) } }
  func encode(_ value: Float) { put { $0.appendCBOR(value) } }
  func encode(_ value: Int) { put { $0.appendCBOR(value) } }
  func encode(_ value: Int8) { put { $0.appendCBOR(value) } }
  func encode(_ value: Int16) { put { $0.appendCBOR(value) } }
  func encode(_ value: Int32) { put { $0.appendCBOR(value) } }
  func encode(_ value: Int64) { put { $0.appendCBOR(value) } }
  func encode(_ value: UInt) { put { $0.appendCBOR(value) } }
  func encode(_ value: UInt8) { put { $0.appendCBOR(value) } }
  func encode(_ value: UInt16) { put { $0.appendCBOR(value) } }
  func encode(_ value: UInt32) { put { $0.appendCBOR(value) } }
  func encode(_ value: UInt64) { put { $0.appendCBOR(value) } }

  func encode<Value: Encodable>(_ value: Value) throws {
    if try CBORScalar.append(value, putting: { put($0) }) { return }
    try value.encode(to: elementEncoder())
  }

  func nestedContainer<NestedKey: CodingKey>(keyedBy type: NestedKey.Type) -> KeyedEncodingContainer<
    NestedKey
  > {
    elementEncoder().container(keyedBy: type)
  }

  func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer { elementEncoder().unkeyedContainer() }

  func superEncoder() -> any Encoder { elementEncoder() }
}
