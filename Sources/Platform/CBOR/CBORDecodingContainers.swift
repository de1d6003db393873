import Glibc

/// The pairs of a map, decoded by key.
struct CBORKeyedDecodingContainer<Key: CodingKey>: KeyedDecodingContainerProtocol {
  // A single reference, because the standard library copies the container at every call.
  private let keys: CBORKeyIndex

  init(_ item: CBORItem, at key: (any CodingKey)?) throws {
    guard item.node.kind == .map else { throw item.mismatch([String: Any].self, key) }
    let path = key.map { CBORPath($0, under: item.path) } ?? item.path
    do throws(CBORError) {
      keys = try CBORKeyIndex(item.tape, map: item.contentIndex, path: path)
    } catch {
      throw DecodingError.malformed(error, item.keys(key))
    }
  }

  var codingPath: [any CodingKey] { keys.path?.keys ?? [] }

  var allKeys: [Key] {
    keys.all.compactMap { Key(stringValue: $0) }
  }

  func contains(_ key: Key) -> Bool { keys.valueNode(for: key) != nil }

  @inline(__always)
  private func item(_ key: Key) throws -> CBORItem {
    if let item = find(key) { return item }
    throw DecodingError.keyNotFound(
      key, DecodingError.Context(codingPath: codingPath, debugDescription: "the map has no such key"))
  }

  @inline(__always)
  private func find(_ key: Key) -> CBORItem? {
    keys.valueNode(for: key).map { CBORItem(tape: keys.tape, index: $0, path: keys.path) }
  }

  /// Nil when the key is missing or its value is null.
  @inline(__always)
  private func present(_ key: Key) -> CBORItem? {
    guard let item = find(key), !item.isNull else { return nil }
    return item
  }

  func decodeNil(forKey key: Key) throws -> Bool { try item(key).isNull }

  func decode(_ type: Bool.Type, forKey key: Key) throws -> Bool { try item(key).bool(at: key) }
  func decode(_ type: String.Type, forKey key: Key) throws -> String { try item(key).string(at: key) }
  func decode(_ type: Double.Type, forKey key: Key) throws -> Double { try item(key).double(at: key) }
  func decode(_ type: Float.Type, forKey key: Key) throws -> Float { try item(key).float(at: key) }
  func decode(_ type: Int.Type, forKey key: Key) throws -> Int { try item(key).integer(type, at: key) }
  func decode(_ type: Int8.Type, forKey key: Key) throws -> Int8 { try item(key).integer(type, at: key) }
  func decode(_ type: Int16.Type, forKey key: Key) throws -> Int16 { try item(key).integer(type, at: key) }
  func decode(_ type: Int32.Type, forKey key: Key) throws -> Int32 { try item(key).integer(type, at: key) }
  func decode(_ type: Int64.Type, forKey key: Key) throws -> Int64 { try item(key).integer(type, at: key) }
  func decode(_ type: UInt.Type, forKey key: Key) throws -> UInt { try item(key).integer(type, at: key) }
  func decode(_ type: UInt8.Type, forKey key: Key) throws -> UInt8 { try item(key).integer(type, at: key) }
  func decode(_ type: UInt16.Type, forKey key: Key) throws -> UInt16 { try item(key).integer(type, at: key) }
  func decode(_ type: UInt32.Type, forKey key: Key) throws -> UInt32 { try item(key).integer(type, at: key) }
  func decode(_ type: UInt64.Type, forKey key: Key) throws -> UInt64 { try item(key).integer(type, at: key) }
  func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
    try item(key).decode(type, at: key)
  }

  // The default implementations look each key up three times.

  func decodeIfPresent(_ type: Bool.Type, forKey key: Key) throws -> Bool? {
    try present(key)?.bool(at: key)
  }
  func decodeIfPresent(_ type: String.Type, forKey key: Key) throws -> String? {
    try present(key)?.string(at: key)
  }
  func decodeIfPresent(_ type: Double.Type, forKey key: Key) throws -> Double? {
    try present(key)?.double(at: key)
  }
  func decodeIfPresent(_ type: Float.Type, forKey key: Key) throws -> Float? {
    try present(key)?.float(at: key)
  }
  func decodeIfPresent(_ type: Int.Type, forKey key: Key) throws -> Int? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent(_ type: Int8.Type, forKey key: Key) throws -> Int8? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent(_ type: Int16.Type, forKey key: Key) throws -> Int16? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent(_ type: Int32.Type, forKey key: Key) throws -> Int32? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent(_ type: Int64.Type, forKey key: Key) throws -> Int64? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent(_ type: UInt.Type, forKey key: Key) throws -> UInt? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent(_ type: UInt8.Type, forKey key: Key) throws -> UInt8? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent(_ type: UInt16.Type, forKey key: Key) throws -> UInt16? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent(_ type: UInt32.Type, forKey key: Key) throws -> UInt32? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent(_ type: UInt64.Type, forKey key: Key) throws -> UInt64? {
    try present(key)?.integer(type, at: key)
  }
  func decodeIfPresent<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value? {
    try present(key)?.decode(type, at: key)
  }

  func nestedContainer<NestedKey: CodingKey>(
    keyedBy type: NestedKey.Type, forKey key: Key
  ) throws -> KeyedDecodingContainer<NestedKey> {
    KeyedDecodingContainer(try CBORKeyedDecodingContainer<NestedKey>(item(key), at: key))
  }

  func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
    try CBORUnkeyedDecodingContainer(item(key), at: key)
  }

  func superDecoder() throws -> any Decoder {
    try superDecoder(CBORIndexKey.super, keys.valueNode(for: CBORIndexKey.super))
  }

  func superDecoder(forKey key: Key) throws -> any Decoder {
    try superDecoder(key, keys.valueNode(for: key))
  }

  private func superDecoder(_ key: any CodingKey, _ index: Int?) throws -> any Decoder {
    guard let index else {
      throw DecodingError.keyNotFound(
        key, DecodingError.Context(codingPath: codingPath, debugDescription: "the map has no such key"))
    }
    return CBORItem(tape: keys.tape, index: index, path: CBORPath(key, under: keys.path))
  }
}

/// The elements of an array, decoded in order.
struct CBORUnkeyedDecodingContainer: UnkeyedDecodingContainer {
  private let tape: CBORTape
  private let path: CBORPath?
  /// Index of the next element's node.
  private var next: Int
  private let total: Int
  private(set) var currentIndex = 0

  init(_ item: CBORItem, at key: (any CodingKey)?) throws {
    let node = item.node
    guard node.kind == .array else { throw item.mismatch([Any].self, key) }
    tape = item.tape
    path = key.map { CBORPath($0, under: item.path) } ?? item.path
    next = item.contentIndex + 1
    total = Int(node.argument)
  }

  var codingPath: [any CodingKey] { path?.keys ?? [] }
  var count: Int? { total }
  var isAtEnd: Bool { currentIndex == total }

  /// Decodes the next element by `body`. When that throws, the element stays next.
  @inline(__always)
  private mutating func take<Value>(
    _ type: Any.Type, _ body: (CBORItem, any CodingKey) throws -> Value
  ) throws -> Value {
    let key = CBORIndexKey(intValue: currentIndex)
    guard currentIndex < total else {
      throw DecodingError.valueNotFound(
        type, DecodingError.Context(codingPath: codingPath + [key], debugDescription: "no more elements"))
    }
    let value = try body(CBORItem(tape: tape, index: next, path: path), key)
    next = Int(tape.nodes[next].next)
    currentIndex += 1
    return value
  }

  mutating func decodeNil() throws -> Bool {
    guard currentIndex < total else {
      return try take(Never?.self) { _, _ in false }
    }
    guard CBORItem(tape: tape, index: next, path: path).isNull else { return false }
    return try take(Never?.self) { _, _ in true }
  }

  mutating func decode(_ type: Bool.Type) throws -> Bool { try take(type) { try $0.bool(at: $1) } }
  mutating func decode(_ type: String.Type) throws -> String { try take(type) { try $0.string(at: $1) } }
  mutating func decode(_ type: Double.Type) throws -> Double { try take(type) { try $0.double(at: $1) } }
  mutating func decode(_ type: Float.Type) throws -> Float { try take(type) { try $0.float(at: $1) } }
  mutating func decode(_ type: Int.Type) throws -> Int { try take(type) { try $0.integer(type, at: $1) } }
  mutating func decode(_ type: Int8.Type) throws -> Int8 { try take(type) { try $0.integer(type, at: $1) } }
  mutating func decode(_ type: Int16.Type) throws -> Int16 { try take(type) { try $0.integer(type, at: $1) } }
  mutating func decode(_ type: Int32.Type) throws -> Int32 { try take(type) { try $0.integer(type, at: $1) } }
  mutating func decode(_ type: Int64.Type) throws -> Int64 { try take(type) { try $0.integer(type, at: $1) } }
  mutating func decode(_ type: UInt.Type) throws -> UInt { try take(type) { try $0.integer(type, at: $1) } }
  mutating func decode(_ type: UInt8.Type) throws -> UInt8 { try take(type) { try $0.integer(type, at: $1) } }
  mutating func decode(_ type: UInt16.Type) throws -> UInt16 {
    try take(type) { try $0.integer(type, at: $1) }
  }
  mutating func decode(_ type: UInt32.Type) throws -> UInt32 {
    try take(type) { try $0.integer(type, at: $1) }
  }
  mutating func decode(_ type: UInt64.Type) throws -> UInt64 {
    try take(type) { try $0.integer(type, at: $1) }
  }

  mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
    try take(type) { try $0.decode(type, at: $1) }
  }

  mutating func nestedContainer<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key>
  {
    try take(KeyedDecodingContainer<Key>.self) {
      KeyedDecodingContainer(try CBORKeyedDecodingContainer<Key>($0, at: $1))
    }
  }

  mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer {
    try take((any UnkeyedDecodingContainer).self) { try CBORUnkeyedDecodingContainer($0, at: $1) }
  }

  mutating func superDecoder() throws -> any Decoder {
    try take((any Decoder).self) {
      CBORItem(tape: $0.tape, index: $0.index, path: CBORPath($1, under: $0.path))
    }
  }
}

/// The text keys of one map on a tape, for lookup by coding key.
///
/// Types mostly ask for their keys in the order in which they were written, so each search begins after the
/// last hit. Maps of more than `scannedMaximum` keys, and maps with a key in chunks, get a dictionary
/// instead.
final class CBORKeyIndex {
  private static let scannedMaximum = 24

  let tape: CBORTape
  let path: CBORPath?
  /// The nodes of the keys; each one's value is the node after it.
  private let keyNodes: [Int32]
  /// The index in `keyNodes` at which the next search begins.
  private var hint = 0
  /// The nodes of the values, when keys are not searched one by one.
  private let valueNodes: [String: Int]?

  init(_ tape: CBORTape, map: Int, path: CBORPath?) throws(CBORError) {
    self.tape = tape
    self.path = path
    let count = Int(tape.nodes[map].argument)
    var keyNodes: [Int32] = []
    keyNodes.reserveCapacity(count)
    // Only the dictionary checks the keys for combining marks.
    var needsDictionary = count > Self.scannedMaximum || tape.options.limits.limitsMarks
    var key = map + 1
    for _ in 0..<count {
      keyNodes.append(Int32(truncatingIfNeeded: key))
      if tape.nodes[key].kind == .chunkedText { needsDictionary = true }
      key = Int(tape.nodes[Int(tape.nodes[key].next)].next)
    }
    self.keyNodes = keyNodes
    guard needsDictionary else {
      valueNodes = nil
      return
    }
    var valueNodes: [String: Int] = [:]
    valueNodes.reserveCapacity(count)
    for index in keyNodes {
      let node = tape.nodes[Int(index)]
      if let text = try tape.text(at: node) { valueNodes[text] = Int(node.next) }
    }
    self.valueNodes = valueNodes
  }

  /// Every text key, in the order of the map.
  var all: [String] {
    if let valueNodes { return valueNodes.sorted { $0.value < $1.value }.map(\.key) }
    return keyNodes.compactMap { index in
      let node = tape.nodes[Int(index)]
      return node.kind == .text ? String(decoding: tape.content(of: node), as: UTF8.self) : nil
    }
  }

  /// The node of the value under `key`; nil when the map has no such key.
  func valueNode(for key: some CodingKey) -> Int? {
    var text = key.stringValue
    if let valueNodes { return valueNodes[text] }
    return text.withUTF8 { utf8 in
      let first = hint
      for step in 0..<keyNodes.count {
        let index = first &+ step < keyNodes.count ? first &+ step : first &+ step &- keyNodes.count
        let node = tape.nodes[Int(keyNodes[index])]
        guard node.kind == .text, node.argument == UInt64(utf8.count),
          utf8.isEmpty || memcmp(tape.content(of: node).baseAddress!, utf8.baseAddress!, utf8.count) == 0
        else { continue }
        hint = index &+ 1 == keyNodes.count ? 0 : index &+ 1
        return Int(node.next)
      }
      return nil
    }
  }
}
