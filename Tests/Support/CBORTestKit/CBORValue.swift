public import Core

@testable public import CBOR

/// Any CBOR item as a tree, with which tests build and inspect messages.
///
/// It follows RFC 8949's data model: the width of a number, the chunks of a string and the order of a map's
/// pairs are not part of the value, and `1` is not `1.0`.
public enum CBORValue: Sendable {
  /// An integer from 0 to 2⁶⁴ - 1.
  case unsigned(UInt64)
  /// The integer -1 - n, from -2⁶⁴ to -1.
  case negative(UInt64)
  case bytes(ByteBuffer)
  case text(String)
  case array([CBORValue])
  case map(CBORMap)
  /// A tagged item. Bignums are tags 2 and 3 of a byte string.
  indirect case tagged(UInt64, CBORValue)
  case float(Double)
  case bool(Bool)
  case null
  case undefined
  case simple(CBORSimple)

  /// An integer item; the value has to be in -2⁶⁴ ..< 2⁶⁴.
  public init(_ value: some FixedWidthInteger) {
    self = value < 0 ? .negative(UInt64(~value)) : .unsigned(UInt64(value))
  }

  /// Nil when this is no integer, or one that does not fit.
  public func integer<Integer: FixedWidthInteger>(as type: Integer.Type = Integer.self) -> Integer? {
    switch self {
    case .unsigned(let argument): Integer(exactly: argument)
    case .negative(let argument): Integer.isSigned ? Integer(exactly: argument).map { ~$0 } : nil
    default: nil
    }
  }
}

extension CBORValue: Hashable {
  public static func == (left: CBORValue, right: CBORValue) -> Bool {
    switch (left, right) {
    case (.unsigned(let left), .unsigned(let right)): left == right
    case (.negative(let left), .negative(let right)): left == right
    case (.bytes(let left), .bytes(let right)): left == right
    // By bytes: Swift's == ignores how characters are composed, CBOR does not.
    case (.text(let left), .text(let right)): left.utf8.elementsEqual(right.utf8)
    case (.array(let left), .array(let right)): left == right
    case (.map(let left), .map(let right)): left == right
    case (.tagged(let leftTag, let left), .tagged(let rightTag, let right)):
      leftTag == rightTag && left == right
    case (.float(let left), .float(let right)): left.bitPattern == right.bitPattern
    case (.bool(let left), .bool(let right)): left == right
    case (.null, .null), (.undefined, .undefined): true
    case (.simple(let left), .simple(let right)): left == right
    default: false
    }
  }

  public func hash(into hasher: inout Hasher) {
    switch self {
    case .unsigned(let argument): hash(0, argument, into: &hasher)
    case .negative(let argument): hash(1, argument, into: &hasher)
    case .bytes(let bytes): hash(2, bytes, into: &hasher)
    case .text(var text):
      hasher.combine(3 as UInt8)
      text.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
      hasher.combine(0xff as UInt8)
    case .array(let elements): hash(4, elements, into: &hasher)
    case .map(let map): hash(5, map, into: &hasher)
    case .tagged(let tag, let value):
      hash(6, tag, into: &hasher)
      hasher.combine(value)
    case .float(let value): hash(7, value.bitPattern, into: &hasher)
    case .bool(let value): hash(8, value, into: &hasher)
    case .null: hasher.combine(9 as UInt8)
    case .undefined: hasher.combine(10 as UInt8)
    case .simple(let simple): hash(11, simple, into: &hasher)
    }
  }

  private func hash(_ kind: UInt8, _ content: some Hashable, into hasher: inout Hasher) {
    hasher.combine(kind)
    hasher.combine(content)
  }
}

extension CBORValue: ExpressibleByIntegerLiteral, ExpressibleByFloatLiteral, ExpressibleByBooleanLiteral,
  ExpressibleByStringLiteral, ExpressibleByArrayLiteral, ExpressibleByDictionaryLiteral
{
  public init(integerLiteral value: Int64) { self.init(value) }
  public init(floatLiteral value: Double) { self = .float(value) }
  public init(booleanLiteral value: Bool) { self = .bool(value) }
  public init(stringLiteral value: String) { self = .text(value) }
  public init(arrayLiteral elements: CBORValue...) { self = .array(elements) }
  public init(dictionaryLiteral elements: (CBORValue, CBORValue)...) {
    self = .map(CBORMap(elements.map { CBORMap.Pair($0.0, $0.1) }))
  }
}

/// A simple value that is not true, false, null or undefined.
public struct CBORSimple: Hashable, Sendable {
  /// The number: 0...19 or 32...255.
  public let value: UInt8

  /// Nil for 20...23, which are `bool`, `null` and `undefined`, and for 24...31, which do not exist.
  public init?(_ value: UInt8) {
    if (20...31).contains(value) { return nil }
    self.value = value
  }
}

/// An ordered map. Maps are equal when they have the same pairs, in any order.
public struct CBORMap: Sendable {
  public struct Pair: Hashable, Sendable {
    public var key: CBORValue
    public var value: CBORValue

    public init(_ key: CBORValue, _ value: CBORValue) {
      self.key = key
      self.value = value
    }
  }

  /// A key may be there twice.
  public var pairs: [Pair]

  public init(_ pairs: [Pair] = []) { self.pairs = pairs }

  public var count: Int { pairs.count }

  /// The value of the last pair with this key, by linear search. Setting it replaces that value, or adds a
  /// pair; setting nil removes every pair with the key.
  public subscript(key: CBORValue) -> CBORValue? {
    get { pairs.last { $0.key == key }?.value }
    set {
      guard let newValue else { return pairs.removeAll { $0.key == key } }
      if let index = pairs.lastIndex(where: { $0.key == key }) {
        pairs[index].value = newValue
      } else {
        pairs.append(Pair(key, newValue))
      }
    }
  }

}

extension CBORMap: Hashable {
  /// Equal when both have the same pairs, each as often.
  public static func == (left: CBORMap, right: CBORMap) -> Bool {
    if left.count != right.count { return false }
    let leftHashes = left.pairs.map(\.hashValue)
    let rightHashes = right.pairs.map(\.hashValue)
    if leftHashes == rightHashes { return left.pairs == right.pairs }
    // Each pair is compared once with its like. Comparing maps in maps several times at each level could take hours.
    var places: [Int: [Int]] = [:]
    for (place, hash) in rightHashes.enumerated() { places[hash, default: []].append(place) }
    for (pair, hash) in zip(left.pairs, leftHashes) {
      guard let index = places[hash]?.lastIndex(where: { right.pairs[$0] == pair }) else { return false }
      places[hash]?.remove(at: index)
    }
    return true
  }

  /// Independent of the pairs' order.
  public func hash(into hasher: inout Hasher) {
    hasher.combine(pairs.count)
    hasher.combine(pairs.reduce(0) { $0 &+ $1.hashValue })
  }
}

extension CBORMap: ExpressibleByDictionaryLiteral {
  public init(dictionaryLiteral elements: (CBORValue, CBORValue)...) {
    pairs = elements.map { Pair($0.0, $0.1) }
  }
}

extension CBORValue {
  public init(decoding bytes: RawSpan, options: CBORReadingOptions = CBORReadingOptions()) throws(CBORError) {
    var reader = try CBORReader(bytes, options: options)
    self = try reader.readValue()
    try reader.finish()
  }

  public init(decoding buffer: ByteBuffer, options: CBORReadingOptions = CBORReadingOptions())
    throws(CBORError)
  {
    var reader = try CBORReader(buffer, options: options)
    self = try reader.readValue()
    try reader.finish()
  }

  /// The value with the keys of all maps in the length-first order of RFC 8949, 4.2.3.
  public var canonical: CBORValue {
    switch self {
    case .array(let elements): return .array(elements.map(\.canonical))
    case .map(let map):
      let sorted = map.pairs.sorted {
        let left = [UInt8]($0.key.encoded())
        let right = [UInt8]($1.key.encoded())
        return left.count == right.count ? left.lexicographicallyPrecedes(right) : left.count < right.count
      }
      return .map(CBORMap(sorted.map { CBORMap.Pair($0.key, $0.value.canonical) }))
    default: return self
    }
  }

  public func encoded() -> ByteBuffer {
    var writer = CBORWriter()
    writer.write(self)
    return writer.finish()
  }
}

extension CBORReader {
  @_lifetime(self: copy self)
  public mutating func readValue() throws(CBORError) -> CBORValue {
    let tagsBefore = pendingTags
    try startItem()
    let start = offset
    let head = try readHead()
    switch head.major {
    case 0: return .unsigned(head.argument)
    case 1: return .negative(head.argument)
    case 2: return .bytes(try takeBytes(head, at: start))
    case 3: return .text(try takeText(head, at: start))
    case 4:
      try openContainer(head, at: start)
      return .array(try takeElements())
    case 5:
      try openContainer(head, at: start)
      return .map(try takePairs())
    case 6:
      try openTag(head, after: tagsBefore, at: start)
      return .tagged(head.argument, try readValue())
    default: return try simpleValue(head, at: start)
    }
  }

  @_lifetime(self: copy self)
  private mutating func takeElements() throws(CBORError) -> [CBORValue] {
    var elements: [CBORValue] = []
    if !frame.isIndefinite { elements.reserveCapacity(frame.remaining) }
    while try hasNext() { elements.append(try readValue()) }
    return elements
  }

  @_lifetime(self: copy self)
  private mutating func takePairs() throws(CBORError) -> CBORMap {
    var pairs: [CBORMap.Pair] = []
    if !frame.isIndefinite { pairs.reserveCapacity(frame.remaining / 2) }
    while try hasNext() {
      let key = try readValue()
      pairs.append(CBORMap.Pair(key, try readValue()))
    }
    return CBORMap(pairs)
  }

  private func simpleValue(_ head: CBORHead, at start: Int) throws(CBORError) -> CBORValue {
    switch head.info {
    case 20: return .bool(false)
    case 21: return .bool(true)
    case 22: return .null
    case 23: return .undefined
    case 25...27: return .float(Self.double(head))
    default:
      guard !head.isIndefinite, let simple = CBORSimple(UInt8(truncatingIfNeeded: head.argument)) else {
        throw breakError(at: start)
      }
      return .simple(simple)
    }
  }
}

extension CBORWriter {
  public mutating func writeUndefined() {
    startItem()
    buffer.append(0xf7)
  }

  public mutating func write(_ value: CBORSimple) {
    startItem()
    buffer.appendCBORHead(7, UInt64(value.value))
  }

  /// Writes a tag; the item it applies to is next.
  public mutating func write(tag: UInt64) {
    buffer.appendCBORHead(6, tag)
  }

  public mutating func write(_ value: CBORValue) {
    switch value {
    case .unsigned(let argument): writeInteger(isNegative: false, argument: argument)
    case .negative(let argument): writeInteger(isNegative: true, argument: argument)
    case .bytes(let bytes): write(bytes)
    case .text(let text): write(text)
    case .array(let elements):
      beginArray(count: elements.count)
      for element in elements { write(element) }
      end()
    case .map(let map):
      beginMap(count: map.count)
      for pair in map.pairs {
        write(pair.key)
        write(pair.value)
      }
      end()
    case .tagged(let tag, let content):
      write(tag: tag)
      write(content)
    case .float(let value): write(value)
    case .bool(let value): write(value)
    case .null: writeNull()
    case .undefined: writeUndefined()
    case .simple(let simple): write(simple)
    }
  }
}
