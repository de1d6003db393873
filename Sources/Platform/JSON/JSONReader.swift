public import Core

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
  @usableFromInline let base: UnsafeRawPointer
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
  @usableFromInline var textOffset = 0
  @usableFromInline var textCount = 0
  @usableFromInline var textIsDecoded = false
  @usableFromInline var scratch = ByteBuffer()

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
  @inline(__always)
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
  @inline(__always)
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
  @inline(__always)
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

// MARK: Scalars

extension JSONReader {
  // MARK: Fixed words

  @_lifetime(self: copy self)
  public mutating func readNull() throws(JSONError) {
    try expect(.null)
    try takeValue()
    try readWord("null")
  }

  /// Reads `null` and returns true; leaves any other value unread and returns false.
  @_lifetime(self: copy self)
  public mutating func readNullIfPresent() throws(JSONError) -> Bool {
    guard try peek() == .null else { return false }
    try readNull()
    return true
  }

  @_lifetime(self: copy self)
  public mutating func readBool() throws(JSONError) -> Bool {
    try expect(.bool)
    try takeValue()
    if byte() == UInt8(ascii: "t") {
      try readWord("true")
      return true
    }
    try readWord("false")
    return false
  }

  @_lifetime(self: copy self)
  private mutating func readWord(_ word: StaticString) throws(JSONError) {
    let letters = word.utf8Start
    for index in 0..<word.utf8CodeUnitCount {
      guard offset < limit else { throw failure(.unexpectedEnd) }
      guard byte() == letters[index] else { throw failure(.expectedValue) }
      offset &+= 1
    }
  }

  // MARK: The current text

  /// The last key, string or number read. Valid until the next one is read.
  public var text: String {
    withText { String(decoding: $0, as: UTF8.self) }
  }

  /// Compares the last key, string or number read.
  @inlinable
  public func textEquals(_ literal: StaticString) -> Bool {
    textCount == literal.utf8CodeUnitCount && textMatches(literal)
  }

  /// Compares texts of equal length.
  @usableFromInline
  func textMatches(_ literal: StaticString) -> Bool {
    withText { bytes in
      let expected = literal.utf8Start
      var index = 0
      while index < bytes.count {
        if bytes[index] != expected[index] { return false }
        index &+= 1
      }
      return true
    }
  }

  /// Calls `body` with the UTF-8 of the last key, string or number read: valid, and with escapes decoded. The
  /// pointer is valid only inside the call.
  @inlinable
  @inline(__always)
  public func withText<Result, Failure: Error>(
    _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
  ) throws(Failure) -> Result {
    if textIsDecoded {
      return try scratch.withReadableBytes { (bytes) throws(Failure) in try body(bytes) }
    }
    return try body(UnsafeRawBufferPointer(start: base + textOffset, count: textCount))
  }

  // MARK: Strings

  @_lifetime(self: copy self)
  public mutating func readString() throws(JSONError) -> String {
    try readText()
    return text
  }

  /// Reads a string as the current text, without making a `String`.
  @_lifetime(self: copy self)
  public mutating func readText() throws(JSONError) {
    try expect(.string)
    try takeValue()
    try scanString(keeping: true)
  }

  /// Reads a string and appends its UTF-8 to `buffer`.
  @_lifetime(self: copy self)
  public mutating func readString(into buffer: inout ByteBuffer) throws(JSONError) {
    try readText()
    withText { buffer.append($0) }
  }

  /// Reads the string whose opening quote is next. When `keeping`, it becomes the current text.
  @inline(__always)
  @_lifetime(self: copy self)
  mutating func scanString(keeping: Bool) throws(JSONError) {
    let start = offset &+ 1
    offset = JSONScan.endOfPlain(base, from: start, limit: limit)
    textIsDecoded = false
    if offset == limit || byte() != UInt8(ascii: "\"") { try scanRemainder(of: start, keeping: keeping) }
    let length = offset &- start
    if length > limits.stringBytesMaximum { throw failure(.stringTooLong, at: start &- 1) }
    textOffset = start
    textCount = textIsDecoded ? scratch.count : length
    if limits.limitsMarks, length > CombiningMarks.runMaximum { try checkMarks() }
    offset &+= 1
  }

  @inline(never)
  private func checkMarks() throws(JSONError) {
    if CombiningMarks.exceedLimit(in: text) { throw failure(.tooManyMarks, at: textOffset &- 1) }
  }

  /// Scans the remainder of a string that is not plain ASCII, up to its closing quote.
  @inline(never)
  @_lifetime(self: copy self)
  private mutating func scanRemainder(of start: Int, keeping: Bool) throws(JSONError) {
    var copied = start  // start of what is not in `scratch` yet
    while true {
      guard offset < limit else { throw failure(.unexpectedEnd) }
      let next = byte()
      if next >= 0x80 {
        let length = JSONScan.lengthOfMultibyte(base, at: offset, limit: limit)
        if length == 0 { throw failure(.invalidUTF8) }
        offset &+= length
        if offset < limit && byte() >= 0x80 { continue }
      } else if next == UInt8(ascii: "\\") {
        if keeping {
          if !textIsDecoded {
            textIsDecoded = true
            scratch.clear()
          }
          scratch.append(UnsafeRawBufferPointer(start: base + copied, count: offset - copied))
        }
        let scalar = try scanEscape()
        if keeping {
          append(scalar)
          copied = offset
        }
      } else if next == UInt8(ascii: "\"") {
        if textIsDecoded {
          scratch.append(UnsafeRawBufferPointer(start: base + copied, count: offset - copied))
        }
        return
      } else {
        throw failure(.controlCharacter)
      }
      offset = JSONScan.endOfPlain(base, from: offset, limit: limit)
    }
  }

  /// Reads the escape whose backslash is next.
  @_lifetime(self: copy self)
  private mutating func scanEscape() throws(JSONError) -> UInt32 {
    let start = offset
    offset &+= 1
    guard offset < limit else { throw failure(.unexpectedEnd) }
    let letter = byte()
    offset &+= 1
    switch letter {
    case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "/"): return UInt32(letter)
    case UInt8(ascii: "b"): return 0x08
    case UInt8(ascii: "f"): return 0x0c
    case UInt8(ascii: "n"): return 0x0a
    case UInt8(ascii: "r"): return 0x0d
    case UInt8(ascii: "t"): return 0x09
    case UInt8(ascii: "u"): break
    default: throw failure(.badEscape, at: start)
    }
    let unit = try scanHex(of: start)
    guard unit & 0xf800 == 0xd800 else { return unit }
    // The high surrogate must come first, and the low one right after it.
    guard unit < 0xdc00 else { throw failure(.loneSurrogate, at: start) }
    guard limit - offset >= 2 else { throw failure(.unexpectedEnd, at: limit) }
    guard byte() == UInt8(ascii: "\\"), (base + offset + 1).load(as: UInt8.self) == UInt8(ascii: "u") else {
      throw failure(.loneSurrogate, at: start)
    }
    offset &+= 2
    let second = try scanHex(of: offset - 2)
    guard second & 0xfc00 == 0xdc00 else { throw failure(.loneSurrogate, at: start) }
    return 0x10000 + (unit & 0x3ff) << 10 + second & 0x3ff
  }

  @_lifetime(self: copy self)
  private mutating func scanHex(of start: Int) throws(JSONError) -> UInt32 {
    guard limit - offset >= 4 else { throw failure(.unexpectedEnd, at: limit) }
    var value: UInt32 = 0
    for _ in 0..<4 {
      let digit: UInt8
      switch byte() {
      case let letter where letter &- UInt8(ascii: "0") < 10: digit = letter - UInt8(ascii: "0")
      case let letter where (letter | 0x20) &- UInt8(ascii: "a") < 6:
        digit = (letter | 0x20) - UInt8(ascii: "a") + 10
      default: throw failure(.badEscape, at: start)
      }
      value = value << 4 | UInt32(digit)
      offset &+= 1
    }
    return value
  }

  /// Appends the UTF-8 of a scalar value to `scratch`.
  @_lifetime(self: copy self)
  private mutating func append(_ scalar: UInt32) {
    func last(_ shift: UInt32) -> UInt8 { UInt8(truncatingIfNeeded: scalar >> shift) & 0x3f | 0x80 }
    switch scalar {
    case ..<0x80:
      scratch.append(UInt8(scalar))
    case ..<0x800:
      scratch.append(0xc0 | UInt8(scalar >> 6))
      scratch.append(last(0))
    case ..<0x10000:
      scratch.append(0xe0 | UInt8(scalar >> 12))
      scratch.append(last(6))
      scratch.append(last(0))
    default:
      scratch.append(0xf0 | UInt8(scalar >> 18))
      scratch.append(last(12))
      scratch.append(last(6))
      scratch.append(last(0))
    }
  }

  // MARK: Numbers

  /// Reads a number as digits and power of ten, and its text as the current text.
  @_lifetime(self: copy self)
  public mutating func readDecimal() throws(JSONError) -> JSONDecimal {
    try expect(.number)
    try takeValue()
    var decimal = JSONDecimal()
    let end = decimal.scan(base, from: offset, limit: limit)
    if end < 0 {
      let wrong = -(end + 1)
      throw failure(wrong == limit ? .unexpectedEnd : .badNumber, at: wrong)
    }
    if end - offset > limits.numberBytesMaximum { throw failure(.numberTooLong) }
    textOffset = offset
    textCount = end - offset
    textIsDecoded = false
    offset = end
    return decimal
  }

  /// Reads a number that is written as an integer and fits the type.
  @inlinable
  @_lifetime(self: copy self)
  public mutating func readInteger<Integer: FixedWidthInteger>(
    _ type: Integer.Type = Integer.self
  ) throws(JSONError) -> Integer {
    let (magnitude, isNegative) = try readMagnitude()
    if !isNegative {
      if let value = Integer(exactly: magnitude) { return value }
    } else if magnitude <= Int64.min.magnitude {
      if let value = Integer(exactly: Int64(truncatingIfNeeded: 0 &- magnitude)) { return value }
    }
    throw outOfRange()
  }

  /// Reads a number that is written as an integer of at most 64 bits and a sign.
  @usableFromInline
  @_lifetime(self: copy self)
  mutating func readMagnitude() throws(JSONError) -> (magnitude: UInt64, isNegative: Bool) {
    let decimal = try readDecimal()
    guard decimal.isIntegerLiteral else { throw failure(.notAnInteger, at: textOffset) }
    guard decimal.exponent == 0, decimal.isExact else { throw outOfRange() }
    return (decimal.digits, decimal.isNegative)
  }

  @usableFromInline
  func outOfRange() -> JSONError { failure(.numberOutOfRange, at: textOffset) }

  /// Reads a number as the nearest double. One too large for any is refused; one too small is zero.
  @_lifetime(self: copy self)
  public mutating func readDouble() throws(JSONError) -> Double {
    let decimal = try readDecimal()
    if let value = decimal.fastDouble { return value }
    guard let value = Double(text), value.isFinite else { throw outOfRange() }
    return value
  }

  /// Reads a number as its text.
  @_lifetime(self: copy self)
  public mutating func readNumber() throws(JSONError) -> JSONNumber {
    _ = try readDecimal()
    return JSONNumber(validated: text)
  }
}

private let ones: UInt64 = 0x0101_0101_0101_0101
private let highBits: UInt64 = 0x8080_8080_8080_8080

/// Finds the end of runs of plain string bytes, eight bytes at a time, with ordinary integer arithmetic.
enum JSONScan {
  /// A high bit at the first byte of `word` that must be escaped: below 0x20, `"` or `\`. Bits above the
  /// lowest set one may be wrong (a borrow ran into them); none below it is.
  @inline(__always)
  static func escapeMask(_ word: UInt64) -> UInt64 {
    let control = (word &- ones &* 0x20) & ~word
    let quote = word ^ (ones &* 0x22)
    let backslash = word ^ (ones &* 0x5c)
    return (control | ((quote &- ones) & ~quote) | ((backslash &- ones) & ~backslash)) & highBits
  }

  /// Like `escapeMask`, and with a high bit also at every byte that is not ASCII.
  @inline(__always)
  static func plainMask(_ word: UInt64) -> UInt64 {
    escapeMask(word) | (word & highBits)
  }

  /// The offset of the first byte at or after `offset` that is not a plain ASCII string byte, or `limit`.
  @inline(__always)
  static func endOfPlain(_ base: UnsafeRawPointer, from offset: Int, limit: Int) -> Int {
    var index = offset
    while limit &- index >= 8 {
      let mask = plainMask(UInt64(littleEndian: (base + index).loadUnaligned(as: UInt64.self)))
      if mask != 0 { return index &+ mask.trailingZeroBitCount >> 3 }
      index &+= 8
    }
    while index < limit {
      let byte = (base + index).load(as: UInt8.self)
      if byte < 0x20 || byte == 0x22 || byte == 0x5c || byte >= 0x80 { return index }
      index &+= 1
    }
    return index
  }

  /// Byte count of the UTF-8 sequence at `offset`; 0 when it is malformed (RFC 3629: no overlong forms, no
  /// surrogates, nothing above U+10FFFF).
  @inline(__always)
  static func lengthOfMultibyte(_ base: UnsafeRawPointer, at offset: Int, limit: Int) -> Int {
    let first = (base + offset).load(as: UInt8.self)
    let available = limit &- offset
    @inline(__always) func tail(_ index: Int) -> UInt8 { (base + offset + index).load(as: UInt8.self) }
    @inline(__always) func continues(_ index: Int) -> Bool { tail(index) & 0xc0 == 0x80 }
    switch first {
    case 0xc2...0xdf:
      return available >= 2 && continues(1) ? 2 : 0
    case 0xe0...0xef:
      guard available >= 3, continues(1), continues(2) else { return 0 }
      if first == 0xe0 && tail(1) < 0xa0 || first == 0xed && tail(1) >= 0xa0 { return 0 }
      return 3
    case 0xf0...0xf4:
      guard available >= 4, continues(1), continues(2), continues(3) else { return 0 }
      if first == 0xf0 && tail(1) < 0x90 || first == 0xf4 && tail(1) >= 0x90 { return 0 }
      return 4
    default:
      return 0
    }
  }
}
