import Core

/// A strict pull parser of JSON (RFC 8259) over borrowed bytes: the caller reads the values that it expects.
///
/// Exactly one value is read (or skipped) after `init`, after each `nextKey` and after each `nextElement`
/// that return true; doing otherwise is a programmer's error and traps. A copy of a reader can look ahead.
///
///     var reader = try JSONReader(bytes)
///     try reader.beginObject()
///     while try reader.nextKey() {
///       if reader.textEquals("id") { id = try reader.readInteger() } else { try reader.skipValue() }
///     }
///     try reader.finish()
public struct JSONReader: ~Escapable {
  // Reads stay within `base ..< base + limit`: every load is behind a comparison with `limit`, and the
  // lifetime annotations keep the reader inside the borrow that `base` came from.
  let base: UnsafeRawPointer
  let limit: Int
  public let limits: JSONLimits
  public internal(set) var offset = 0

  private var nesting = JSONNesting()
  private var isBeforeValue = true
  /// True before the first member of the innermost container.
  private var isFresh = false
  private var valuesLeft: Int
  private var keys: JSONDuplicateKeyDetector?

  // The last string, key or number: in the document, or with its escapes decoded in `scratch`.
  var textOffset = 0
  @usableFromInline var textCount = 0
  var textIsDecoded = false
  var scratch = ByteBuffer()

  @_lifetime(copy bytes)
  public init(
    _ bytes: RawSpan, limits: JSONLimits = .standard, duplicateKeys: JSONDuplicateKeys = .keepEvery
  ) throws(JSONError) {
    precondition(limits.depthMaximum <= JSONLimits.deepestPossible, "a depth limit that cannot be kept")
    // Safe: see the fields.
    (base, limit) = bytes.withUnsafeBytes { ($0.baseAddress ?? UnsafeRawPointer(bitPattern: 16)!, $0.count) }
    self.limits = limits
    valuesLeft = limits.valuesMaximum
    keys = duplicateKeys == .refuse ? JSONDuplicateKeyDetector() : nil
    if limit > limits.documentBytesMaximum {
      throw JSONError(
        .documentTooLong, at: JSONPosition(offset: limits.documentBytesMaximum, line: 1, column: 1))
    }
  }

  public var depth: Int { nesting.depth }

  /// The kind of the next value, which is not consumed.
  @_lifetime(self: copy self)
  public mutating func peek() throws(JSONError) -> JSONKind {
    precondition(isBeforeValue, "no JSON value is due here")
    switch try nextByte() {
    case UInt8(ascii: "{"): return .object
    case UInt8(ascii: "["): return .array
    case UInt8(ascii: "\""): return .string
    case UInt8(ascii: "-"), UInt8(ascii: "0")...UInt8(ascii: "9"): return .number
    case UInt8(ascii: "t"), UInt8(ascii: "f"): return .bool
    case UInt8(ascii: "n"): return .null
    default: throw failure(.expectedValue)
    }
  }

  /// Throws unless only white space is left. The document's value must have been read.
  @_lifetime(self: copy self)
  public mutating func finish() throws(JSONError) {
    precondition(nesting.depth == 0 && !isBeforeValue, "the JSON document is not read to its end")
    skipSpace()
    if offset < limit { throw failure(.trailingBytes) }
  }

  // MARK: Containers

  /// Opens the next value, which must be an object.
  @_lifetime(self: copy self)
  public mutating func beginObject() throws(JSONError) {
    try expect(.object)
    try enter(object: true)
    keys?.open()
  }

  /// Reads the next member's key as the current text. At the object's end closes it and returns false.
  @_lifetime(self: copy self)
  public mutating func nextKey() throws(JSONError) -> Bool {
    precondition(nesting.isInObject && !isBeforeValue, "no JSON key is due here")
    guard try nextMember(closing: UInt8(ascii: "}")) else {
      keys?.close()
      return false
    }
    let start = offset
    guard offset < limit else { throw failure(.unexpectedEnd) }
    guard byte() == UInt8(ascii: "\"") else { throw failure(.expectedKey) }
    try scanString(keeping: true)
    if keys != nil { try refuseDuplicate(at: start) }
    guard try nextByte() == UInt8(ascii: ":") else { throw failure(.expectedColon) }
    offset &+= 1
    isBeforeValue = true
    return true
  }

  /// Opens the next value, which must be an array.
  @_lifetime(self: copy self)
  public mutating func beginArray() throws(JSONError) {
    try expect(.array)
    try enter(object: false)
  }

  /// Moves to the next element. At the array's end closes it and returns false.
  @_lifetime(self: copy self)
  public mutating func nextElement() throws(JSONError) -> Bool {
    precondition(nesting.depth > 0 && !nesting.isInObject && !isBeforeValue, "no JSON element is due here")
    guard try nextMember(closing: UInt8(ascii: "]")) else { return false }
    isBeforeValue = true
    return true
  }

  /// Skips the next value, with every check that reading it would make.
  @_lifetime(self: copy self)
  public mutating func skipValue() throws(JSONError) {
    let outside = nesting.depth
    try skipOne()
    while nesting.depth > outside {
      if nesting.isInObject {
        if try nextKey() { try skipOne() }
      } else {
        if try nextElement() { try skipOne() }
      }
    }
  }

  @_lifetime(self: copy self)
  private mutating func skipOne() throws(JSONError) {
    switch try peek() {
    case .object: try beginObject()
    case .array: try beginArray()
    case .string:
      try takeValue()
      try scanString(keeping: false)
    case .number: _ = try readDecimal()
    case .bool: _ = try readBool()
    case .null: try readNull()
    }
  }

  /// Opens a container whose first byte is next.
  @_lifetime(self: copy self)
  private mutating func enter(object: Bool) throws(JSONError) {
    if nesting.depth >= limits.depthMaximum { throw failure(.tooDeep) }
    try takeValue()
    offset &+= 1
    nesting.push(object: object)
    isFresh = true
  }

  /// Reads the comma before a member or element, or the container's end.
  @_lifetime(self: copy self)
  private mutating func nextMember(closing bracket: UInt8) throws(JSONError) -> Bool {
    let byte = try nextByte()
    if byte == bracket {
      offset &+= 1
      nesting.pop()
      isFresh = false
      return false
    }
    if isFresh {
      isFresh = false
    } else {
      guard byte == UInt8(ascii: ",") else { throw failure(.expectedCommaOrEnd) }
      offset &+= 1
      skipSpace()
    }
    return true
  }

  /// Throws unless the next value is of this kind.
  @_lifetime(self: copy self)
  mutating func expect(_ kind: JSONKind) throws(JSONError) {
    let found = try peek()
    if found != kind { throw failure(.wrongKind(expected: kind, found: found)) }
  }

  /// Counts a value that is being read.
  @_lifetime(self: copy self)
  mutating func takeValue() throws(JSONError) {
    if valuesLeft == 0 { throw failure(.tooManyValues) }
    valuesLeft &-= 1
    isBeforeValue = false
  }

  @_lifetime(self: copy self)
  private mutating func refuseDuplicate(at start: Int) throws(JSONError) {
    guard var detector = keys.take() else { return }
    let isNew = withText { detector.insert($0, at: textIsDecoded ? nil : textOffset, in: base) }
    keys = detector
    if !isNew { throw failure(.duplicateKey, at: start) }
  }

  // MARK: Bytes

  /// The byte at `offset`, which the caller has compared with `limit`.
  @inline(__always)
  func byte() -> UInt8 { (base + offset).load(as: UInt8.self) }

  /// The next byte that is not white space, not consumed.
  @inline(__always)
  @_lifetime(self: copy self)
  mutating func nextByte() throws(JSONError) -> UInt8 {
    if offset < limit && byte() > 0x20 { return byte() }
    skipSpace()
    guard offset < limit else { throw failure(.unexpectedEnd) }
    return byte()
  }

  @inline(__always)
  @_lifetime(self: copy self)
  mutating func skipSpace() {
    while offset < limit {
      switch byte() {
      case 0x20, 0x0a, 0x0d, 0x09: offset &+= 1
      default: return
      }
    }
  }

  // MARK: Errors

  /// An error at the next byte, for decoders that refuse a value.
  public func failure(_ reason: JSONError.Reason) -> JSONError { failure(reason, at: offset) }

  @inline(never)
  package func failure(_ reason: JSONError.Reason, at offset: Int) -> JSONError {
    JSONError(reason, at: position(of: offset))
  }

  private func position(of offset: Int) -> JSONPosition {
    JSONPosition(of: offset, in: UnsafeRawBufferPointer(start: base, count: limit))
  }
}

/// Limits of a JSON document. Every reader has some.
public struct JSONLimits: Equatable, Sendable {
  /// Bytes of the whole document.
  public var documentBytesMaximum: Int
  /// Containers open at once; at most `deepestPossible`.
  public var depthMaximum: Int
  /// Bytes between the quotes of one string or key, as written (escapes count in full).
  public var stringBytesMaximum: Int
  /// Bytes of one number.
  public var numberBytesMaximum: Int
  /// Values in the whole document: scalars and containers, keys not counted.
  public var valuesMaximum: Int
  /// Refuses strings that exceed the limit of `CombiningMarks`. It is for requests: stored data must stay readable.
  public var limitsMarks: Bool

  /// Upper bound of `depthMaximum`, and of the nesting that a writer can keep track of.
  public static let deepestPossible = 512

  /// Limits for requests and messages whose protocol defines no others.
  public static let standard = JSONLimits()

  public init(
    documentBytesMaximum: Int = 64 << 20, depthMaximum: Int = 128, stringBytesMaximum: Int = 16 << 20,
    numberBytesMaximum: Int = 1024, valuesMaximum: Int = 4_000_000, limitsMarks: Bool = false
  ) {
    self.documentBytesMaximum = documentBytesMaximum
    self.depthMaximum = depthMaximum
    self.stringBytesMaximum = stringBytesMaximum
    self.numberBytesMaximum = numberBytesMaximum
    self.valuesMaximum = valuesMaximum
    self.limitsMarks = limitsMarks
  }
}

/// Treatment of repeated keys of an object. RFC 8259 leaves it open; where two parsers read the same bytes
/// differently, there is a way around a check.
public enum JSONDuplicateKeys: Equatable, Sendable {
  /// Refuse the document. Costs one small table entry a key.
  case refuse
  /// Return every member, in order: for decoders that detect repeated fields themselves.
  case keepEvery
}

/// A stack of open containers, one bit each (object or array), `JSONLimits.deepestPossible` deep and without
/// an allocation.
@usableFromInline
struct JSONNesting {
  private var objects: InlineArray<8, UInt64> = .init(repeating: 0)
  @usableFromInline private(set) var depth = 0

  init() {}

  /// False at the top level.
  var isInObject: Bool {
    depth > 0 && objects[(depth &- 1) >> 6] & (1 &<< UInt64(truncatingIfNeeded: depth &- 1)) != 0
  }

  mutating func push(object: Bool) {
    precondition(depth < JSONLimits.deepestPossible, "JSON nested deeper than \(JSONLimits.deepestPossible)")
    let bit: UInt64 = 1 &<< UInt64(truncatingIfNeeded: depth)
    if object { objects[depth >> 6] |= bit } else { objects[depth >> 6] &= ~bit }
    depth &+= 1
  }

  mutating func pop() {
    precondition(depth > 0, "no JSON container is open")
    depth &-= 1
  }
}
