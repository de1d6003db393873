public import Core
public import Glibc

/// A strict pull decoder of one CBOR item (RFC 8949): the caller reads the items that it expects, one by one.
///
/// The reader counts the items of every open container, so that a message can neither lead a caller past the
/// end of a container nor make anything larger than the limits. After an error its position is unspecified.
public struct CBORReader: ~Escapable {
  // Safe: the lifetime of every initializer keeps the reader inside the borrow of the bytes it reads.
  let base: UnsafeRawPointer
  let limit: Int
  var offset = 0

  public let options: CBORReadingOptions
  /// The message, when byte strings share its storage.
  let shared: ByteBuffer?

  /// The innermost open container. The outermost one holds the message's one item.
  var frame = CBORFrame(remaining: 1)
  var outer: [CBORFrame] = []
  var keys = CBORDuplicateKeyDetector()
  var depth = 0
  /// Tags read whose item is still to be read.
  var pendingTags = 0
  /// Tags directly around the item being read.
  var tagsAround = 0
  var itemsLeft: Int
  /// Count of the message's bytes that are not the only way to write a value: see `CBORDuplicateKeyDetector`.
  var irregularities = 0

  @_lifetime(copy bytes)
  public init(_ bytes: RawSpan, options: CBORReadingOptions = CBORReadingOptions()) throws(CBORError) {
    (base, limit) = bytes.withUnsafeBytes { ($0.baseAddress ?? UnsafeRawPointer(bitPattern: 16)!, $0.count) }
    self.options = options
    shared = nil
    itemsLeft = options.limits.itemsMaximum
    if limit > options.limits.messageBytesMaximum {
      throw .messageTooLarge(count: limit, maximum: options.limits.messageBytesMaximum)
    }
  }

  @_lifetime(borrow buffer)
  public init(_ buffer: borrowing ByteBuffer, options: CBORReadingOptions = CBORReadingOptions())
    throws(CBORError)
  {
    (base, limit) = buffer.withReadableBytes {
      ($0.baseAddress ?? UnsafeRawPointer(bitPattern: 16)!, $0.count)
    }
    self.options = options
    shared = options.byteStrings == .shared ? copy buffer : nil
    itemsLeft = options.limits.itemsMaximum
    if limit > options.limits.messageBytesMaximum {
      throw .messageTooLarge(count: limit, maximum: options.limits.messageBytesMaximum)
    }
  }

  public var position: Int { offset }

  /// `.end` where an indefinite-length container ends.
  public func nextKind() throws(CBORError) -> CBORKind {
    guard offset < limit else { throw .truncated(at: offset) }
    return CBORKind(initial: byte(at: offset))
  }

  /// Throws unless the message's item was read to its end and nothing follows it.
  public func finish() throws(CBORError) {
    guard outer.isEmpty && frame.remaining == 0 && pendingTags == 0 else { throw .unreadItems(at: offset) }
    if offset < limit { throw .trailingBytes(count: limit - offset, at: offset) }
  }

  @inline(__always)
  func byte(at position: Int) -> UInt8 { (base + position).load(as: UInt8.self) }

  func bytes(from start: Int, to end: Int) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: base + start, count: end - start)
  }
}

/// An item's head: its type, and the number that is its value, length or tag.
struct CBORHead {
  /// The major type, 0...7.
  let major: UInt8
  /// The additional information: 0...27, or `indefinite`.
  let info: UInt8
  /// The number; for a float its bits; 0 when of indefinite length.
  let argument: UInt64

  static let indefinite: UInt8 = 31

  @inline(__always)
  var isIndefinite: Bool { info == Self.indefinite }
}

/// Reading state of one open container.
struct CBORFrame {
  /// Items still to be read. An indefinite-length container begins with an even number that cannot run out,
  /// so that in every map an even number means that a key is next.
  var remaining: Int
  var isMap = false
  var isIndefinite = false
  /// Tags around the container; they count towards the depth until it ends.
  var tags = 0
  /// Offset of the key being read, and the count of irregularities there.
  var keyStart = 0
  var keyIrregularities = 0
  /// Index of this map's first key in `keys`.
  var firstKey = 0

  static let uncounted = Int.max - 1

  init(remaining: Int) { self.remaining = remaining }
}

extension CBORReader {
  /// Counts the next item in the open container. Called before every item's head.
  @inline(__always)
  @_lifetime(self: copy self)
  mutating func startItem() throws(CBORError) {
    if itemsLeft == 0 { throw .tooManyItems(maximum: options.limits.itemsMaximum, at: offset) }
    itemsLeft &-= 1
    tagsAround = pendingTags
    if pendingTags > 0 {
      // The first of the tags was counted as the item.
      depth &-= pendingTags
      pendingTags = 0
      return
    }
    if frame.remaining == 0 { throw .endOfContainer(at: offset) }
    frame.remaining &-= 1
    if frame.isMap { try keyOrValueStarts() }
  }

  @inline(__always)
  @_lifetime(self: copy self)
  mutating func readHead() throws(CBORError) -> CBORHead {
    guard offset < limit else { throw .truncated(at: offset) }
    let initial = byte(at: offset)
    let info = initial & 0x1f
    if info < 24 {
      offset &+= 1
      return CBORHead(major: initial >> 5, info: info, argument: UInt64(info))
    }
    return try readLongHead(initial)
  }

  @inline(never)
  @_lifetime(self: copy self)
  private mutating func readLongHead(_ initial: UInt8) throws(CBORError) -> CBORHead {
    let major = initial >> 5
    let info = initial & 0x1f
    let start = offset
    if info == CBORHead.indefinite {
      if major < 2 || major == 6 { throw .indefiniteWithoutLength(at: start) }
      irregularities &+= 1
      offset &+= 1
      return CBORHead(major: major, info: info, argument: 0)
    }
    if info > 27 { throw .reservedInformation(info, at: start) }
    let width = 1 &<< Int(info &- 24)
    guard width <= limit &- start &- 1 else { throw .truncated(at: start) }
    let source = base + start + 1
    let argument: UInt64
    let isPreferred: Bool
    switch width {
    case 1:
      argument = UInt64(source.load(as: UInt8.self))
      isPreferred = argument >= 24
    case 2:
      argument = UInt64(UInt16(bigEndian: source.loadUnaligned(as: UInt16.self)))
      isPreferred = argument > UInt64(UInt8.max)
    case 4:
      argument = UInt64(UInt32(bigEndian: source.loadUnaligned(as: UInt32.self)))
      isPreferred = argument > UInt64(UInt16.max)
    default:
      argument = UInt64(bigEndian: source.loadUnaligned(as: UInt64.self))
      isPreferred = argument > UInt64(UInt32.max)
    }
    offset = start &+ 1 &+ width
    if major == 7 && info == 24 && argument < 32 { throw .invalidSimple(UInt8(argument), at: start) }
    if !isPreferred { irregularities &+= 1 }
    return CBORHead(major: major, info: info, argument: argument)
  }

  static func double(_ head: CBORHead) -> Double {
    switch head.info {
    case 25: CBORFloat.double(half: UInt16(truncatingIfNeeded: head.argument))
    case 26: CBORFloat.double(single: UInt32(truncatingIfNeeded: head.argument))
    default: Double(bitPattern: head.argument)
    }
  }

  func mismatch(_ expected: CBORKind, at start: Int) -> CBORError {
    let found = CBORKind(initial: byte(at: start))
    return found == .end ? breakError(at: start) : .typeMismatch(expected: expected, found: found, at: start)
  }

  /// The error for a break in place of an item.
  func breakError(at start: Int) -> CBORError {
    let isValueNext = frame.isMap && frame.isIndefinite && frame.remaining & 1 == 0 && tagsAround == 0
    return isValueNext ? .missingMapValue(at: start) : .unexpectedBreak(at: start)
  }
}

/// The type of a CBOR item.
public enum CBORKind: String, Hashable, Sendable {
  /// An integer from 0 to 2⁶⁴ - 1.
  case unsigned
  /// An integer from -2⁶⁴ to -1.
  case negative
  case bytes
  case text
  case array
  case map
  /// A tag, which the item it applies to follows.
  case tag
  /// True or false.
  case bool
  case null
  case undefined
  case simple
  /// A floating-point number of any width.
  case float
  /// Any integer: only as an expected type, never as a found one.
  case integer
  /// The end of an indefinite-length container.
  case end

  init(initial: UInt8) {
    switch initial >> 5 {
    case 0: self = .unsigned
    case 1: self = .negative
    case 2: self = .bytes
    case 3: self = .text
    case 4: self = .array
    case 5: self = .map
    case 6: self = .tag
    default:
      switch initial & 0x1f {
      case 20, 21: self = .bool
      case 22: self = .null
      case 23: self = .undefined
      case 25, 26, 27: self = .float
      case 31: self = .end
      default: self = .simple
      }
    }
  }
}

// MARK: Containers

extension CBORReader {
  /// Opens an array and returns its count, or nil when of indefinite length. Its elements are read while
  /// `hasNext()`, which closes it.
  @discardableResult
  @_lifetime(self: copy self)
  public mutating func beginArray() throws(CBORError) -> Int? {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 4 else { throw mismatch(.array, at: start) }
    try openContainer(head, at: start)
    return head.isIndefinite ? nil : frame.remaining
  }

  /// Opens a map and returns its count of pairs, or nil when of indefinite length. Keys and values are read
  /// in turn while `hasNext()`, which closes it.
  @discardableResult
  @_lifetime(self: copy self)
  public mutating func beginMap() throws(CBORError) -> Int? {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 5 else { throw mismatch(.map, at: start) }
    try openContainer(head, at: start)
    return head.isIndefinite ? nil : frame.remaining / 2
  }

  /// True when the open container has another item; otherwise the container is closed.
  @_lifetime(self: copy self)
  public mutating func hasNext() throws(CBORError) -> Bool {
    precondition(pendingTags == 0, "a tag was read, the item it applies to was not")
    precondition(!outer.isEmpty, "no container is open")
    if frame.remaining > 0 {
      if !frame.isIndefinite { return true }
      guard offset < limit else { throw .truncated(at: offset) }
      if byte(at: offset) != 0xff {
        try checkUncounted()
        return true
      }
      if frame.isMap && frame.remaining & 1 == 1 { throw .missingMapValue(at: offset) }
      offset &+= 1
    }
    try closeContainer()
    return false
  }

  private func checkUncounted() throws(CBORError) {
    let taken = (CBORFrame.uncounted &- frame.remaining) / (frame.isMap ? 2 : 1)
    if taken >= options.limits.containerCountMaximum {
      throw .containerTooLarge(
        count: UInt64(taken) + 1, maximum: options.limits.containerCountMaximum, at: offset)
    }
  }

  /// Skips one item of any type, with every check that reading it would make.
  @_lifetime(self: copy self)
  public mutating func skip() throws(CBORError) {
    let enclosing = outer.count
    try skipItem()
    while outer.count > enclosing || pendingTags > 0 {
      if pendingTags > 0 {
        try skipItem()
      } else if try hasNext() {
        try skipItem()
      }
    }
  }

  /// Skips a scalar, or the head of a container or tag.
  @_lifetime(self: copy self)
  private mutating func skipItem() throws(CBORError) {
    let tagsBefore = pendingTags
    try startItem()
    let start = offset
    let head = try readHead()
    switch head.major {
    case 0, 1: break
    case 2, 3: _ = try skipString(head, at: start)
    case 4, 5: try openContainer(head, at: start)
    case 6: try openTag(head, after: tagsBefore, at: start)
    default: if head.isIndefinite { throw breakError(at: start) }
    }
  }

  @_lifetime(self: copy self)
  mutating func openContainer(_ head: CBORHead, at start: Int) throws(CBORError) {
    let limits = options.limits
    depth &+= tagsAround &+ 1
    if depth > limits.depthMaximum { throw .depthExceeded(maximum: limits.depthMaximum, at: start) }
    let isMap = head.major == 5
    var opened = CBORFrame(remaining: CBORFrame.uncounted)
    opened.isMap = isMap
    opened.tags = tagsAround
    opened.firstKey = keys.count
    if head.isIndefinite {
      opened.isIndefinite = true
    } else {
      if head.argument > UInt64(limits.containerCountMaximum) {
        throw .containerTooLarge(count: head.argument, maximum: limits.containerCountMaximum, at: start)
      }
      // An element has at least one byte, so a count larger than the rest of the message is refused before
      // anything is reserved for it.
      let (items, overflow) = Int(head.argument).multipliedReportingOverflow(by: isMap ? 2 : 1)
      guard !overflow, items <= limit &- offset else { throw .truncated(at: start) }
      if items > itemsLeft { throw .tooManyItems(maximum: limits.itemsMaximum, at: start) }
      opened.remaining = items
    }

    outer.append(frame)
    frame = opened
  }

  @_lifetime(self: copy self)
  private mutating func closeContainer() throws(CBORError) {
    if frame.isMap { try finishKeys() }
    depth &-= frame.tags &+ 1
    frame = outer.removeLast()
  }
}

// MARK: Numbers

extension CBORReader {
  @inlinable
  @_lifetime(self: copy self)
  public mutating func readInteger<Integer: FixedWidthInteger>(
    _ type: Integer.Type = Integer.self
  ) throws(CBORError) -> Integer {
    let start = position
    let (isNegative, argument) = try readIntegerArgument()
    // -1 - argument is ~argument.
    if !isNegative || Integer.isSigned, let magnitude = Integer(exactly: argument) {
      return isNegative ? ~magnitude : magnitude
    }
    throw .outOfRange(at: start)
  }

  /// Reads an integer of the whole range of CBOR: `argument`, or, when negative, -1 - `argument`.
  @_lifetime(self: copy self)
  public mutating func readIntegerArgument() throws(CBORError) -> (isNegative: Bool, argument: UInt64) {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major <= 1 else { throw mismatch(.integer, at: start) }
    return (head.major == 1, head.argument)
  }

  @_lifetime(self: copy self)
  public mutating func readBool() throws(CBORError) -> Bool {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 7, head.info == 20 || head.info == 21 else { throw mismatch(.bool, at: start) }
    return head.info == 21
  }

  @_lifetime(self: copy self)
  public mutating func readNull() throws(CBORError) {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 7, head.info == 22 else { throw mismatch(.null, at: start) }
  }

  @_lifetime(self: copy self)
  public mutating func readUndefined() throws(CBORError) {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 7, head.info == 23 else { throw mismatch(.undefined, at: start) }
  }

  @_lifetime(self: copy self)
  public mutating func readDouble() throws(CBORError) -> Double {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 7, (25...27).contains(head.info) else { throw mismatch(.float, at: start) }
    return Self.double(head)
  }

  /// Counts a tag in the depth, with the tags that were pending before it.
  @_lifetime(self: copy self)
  mutating func openTag(_ head: CBORHead, after tagsBefore: Int, at start: Int) throws(CBORError) {
    depth &+= tagsBefore &+ 1
    pendingTags = tagsBefore &+ 1
    if depth > options.limits.depthMaximum {
      throw .depthExceeded(maximum: options.limits.depthMaximum, at: start)
    }
  }

}

/// Exact conversions between float widths, on their bits, so that NaN payloads, signs of zero and subnormal
/// numbers survive and the result does not depend on the processor.
enum CBORFloat {
  static func double(half bits: UInt16) -> Double {
    let sign = UInt64(bits >> 15) << 63
    let exponent = UInt64(bits >> 10) & 0x1f
    let fraction = UInt64(bits & 0x3ff)
    switch exponent {
    case 0:
      let magnitude = Double(fraction) * 0x1p-24
      return Double(bitPattern: magnitude.bitPattern | sign)
    case 0x1f: return Double(bitPattern: sign | 0x7ff << 52 | fraction << 42)
    default: return Double(bitPattern: sign | (exponent + 1008) << 52 | fraction << 42)
    }
  }

  static func double(single bits: UInt32) -> Double {
    guard bits >> 23 & 0xff == 0xff else { return Double(Float(bitPattern: bits)) }
    // Infinity and NaN are converted by hand: a conversion would make a signalling NaN quiet.
    return Double(bitPattern: UInt64(bits >> 31) << 63 | 0x7ff << 52 | UInt64(bits & 0x7f_ffff) << 29)
  }

  /// Nil when half precision cannot hold the value exactly.
  static func half(_ value: Double) -> UInt16? {
    guard let bits = narrow(value, exponentBits: 5, fractionBits: 10) else { return nil }
    return UInt16(truncatingIfNeeded: bits)
  }

  /// Nil when single precision cannot hold the value exactly.
  static func single(_ value: Double) -> UInt32? {
    guard let bits = narrow(value, exponentBits: 8, fractionBits: 23) else { return nil }
    return UInt32(truncatingIfNeeded: bits)
  }

  @inline(__always)
  private static func narrow(_ value: Double, exponentBits: Int, fractionBits: Int) -> UInt64? {
    let bits = value.bitPattern
    let sign = (bits >> 63) << UInt64(exponentBits + fractionBits)
    let exponent = Int(bits >> 52 & 0x7ff)
    let fraction = bits & (1 << 52 - 1)
    let dropped = 52 - fractionBits
    let bias = 1 << (exponentBits - 1) - 1
    if exponent == 0 { return fraction == 0 ? sign : nil }
    if exponent == 0x7ff {
      guard fraction & (1 << UInt64(dropped) - 1) == 0 else { return nil }
      return sign | (1 << UInt64(exponentBits) - 1) << UInt64(fractionBits) | fraction >> UInt64(dropped)
    }
    let power = exponent - 1023
    if power > bias { return nil }
    if power > -bias {
      guard fraction & (1 << UInt64(dropped) - 1) == 0 else { return nil }
      return sign | UInt64(power + bias) << UInt64(fractionBits) | fraction >> UInt64(dropped)
    }
    // Subnormal in the narrow width: the leading one moves into the fraction.
    let shift = dropped + 1 - bias - power
    guard shift <= 52 else { return nil }
    let whole = fraction | 1 << 52
    guard whole & (1 << UInt64(shift) - 1) == 0 else { return nil }
    return sign | whole >> UInt64(shift)
  }
}

// MARK: Strings

extension CBORReader {
  @_lifetime(self: copy self)
  public mutating func readText() throws(CBORError) -> String {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 3 else { throw mismatch(.text, at: start) }
    return try takeText(head, at: start)
  }

  /// Reads text without copying it. Text in chunks is refused with `chunkedString`.
  @_lifetime(copy self)
  @_lifetime(self: copy self)
  public mutating func readTextView() throws(CBORError) -> CBORText {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 3 else { throw mismatch(.text, at: start) }
    if head.isIndefinite { throw .chunkedString(at: start) }
    let count = try skipContent(head, at: start)
    _ = try checkUTF8(from: offset - count, count: count, at: start)
    return _overrideLifetime(CBORText(base: base + (offset - count), count: count, of: self), copying: self)
  }

  /// The bytes are a copy, unless the options let them share the message's storage.
  @_lifetime(self: copy self)
  public mutating func readBytes() throws(CBORError) -> ByteBuffer {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 2 else { throw mismatch(.bytes, at: start) }
    return try takeBytes(head, at: start)
  }

  // MARK: After the head

  @inline(__always)
  @_lifetime(self: copy self)
  mutating func takeText(_ head: CBORHead, at start: Int) throws(CBORError) -> String {
    if head.isIndefinite {
      let text = try takeTextChunks(at: start)
      return try options.limits.checked(text, at: start)
    }
    let count = try skipContent(head, at: start)
    let first = offset - count
    let isASCII = try checkUTF8(from: first, count: count, at: start)
    // The bytes were just checked to be UTF-8. (`String(validating:as:)` would look up generic metadata for
    // every string, which takes as long as reading it.)
    let utf8 = UnsafeBufferPointer(start: (base + first).assumingMemoryBound(to: UInt8.self), count: count)
    let text = String(copying: UTF8Span(unchecked: utf8.span, isKnownASCII: isASCII))
    return isASCII ? text : try options.limits.checked(text, at: start)
  }

  @_lifetime(self: copy self)
  mutating func takeBytes(_ head: CBORHead, at start: Int) throws(CBORError) -> ByteBuffer {
    if head.isIndefinite {
      var joined = ByteBuffer()
      _ = try forEachChunk(of: 2, at: start) { joined.append($0) }
      return joined
    }
    let count = try skipContent(head, at: start)
    if let shared { return shared.slice(from: offset - count, count: count) }
    return ByteBuffer(copying: bytes(from: offset - count, to: offset))
  }

  /// Skips a string whose head was read, with every check, and returns its byte count.
  @_lifetime(self: copy self)
  mutating func skipString(_ head: CBORHead, at start: Int) throws(CBORError) -> Int {
    if head.isIndefinite {
      return try forEachChunk(of: head.major, at: start) { _ in }
    }
    let count = try skipContent(head, at: start)
    if head.major == 3 { _ = try checkUTF8(from: offset - count, count: count, at: start) }
    return count
  }

  @_lifetime(self: copy self)
  private mutating func takeTextChunks(at start: Int) throws(CBORError) -> String {
    var joined = ByteBuffer()
    _ = try forEachChunk(of: 3, at: start) { joined.append($0) }
    // Every chunk was checked to be UTF-8, so the whole is.
    return joined.withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }

  /// Skips the bytes of a definite-length string or chunk and returns their count.
  @inline(__always)
  @_lifetime(self: copy self)
  private mutating func skipContent(_ head: CBORHead, at start: Int) throws(CBORError) -> Int {
    if head.argument > UInt64(options.limits.stringBytesMaximum) {
      throw .stringTooLong(count: head.argument, maximum: options.limits.stringBytesMaximum, at: start)
    }
    guard head.argument <= UInt64(limit &- offset) else { throw .truncated(at: start) }
    let count = Int(truncatingIfNeeded: head.argument)
    offset &+= count
    return count
  }

  /// Calls `body` with each chunk up to the break; returns the byte count of all.
  @_lifetime(self: copy self)
  private mutating func forEachChunk(
    of major: UInt8, at start: Int, _ body: (UnsafeRawBufferPointer) -> Void
  ) throws(CBORError) -> Int {
    var total = 0
    while true {
      guard offset < limit else { throw .truncated(at: start) }
      let chunkStart = offset
      if byte(at: chunkStart) == 0xff {
        offset &+= 1
        return total
      }
      if itemsLeft == 0 { throw .tooManyItems(maximum: options.limits.itemsMaximum, at: chunkStart) }
      itemsLeft &-= 1
      let head = try readHead()
      guard head.major == major, !head.isIndefinite else { throw .invalidChunk(at: chunkStart) }
      let count = try skipContent(head, at: chunkStart)
      if major == 3 { _ = try checkUTF8(from: offset - count, count: count, at: chunkStart) }
      total += count
      if total > options.limits.stringBytesMaximum {
        throw .stringTooLong(
          count: UInt64(total), maximum: options.limits.stringBytesMaximum, at: start)
      }
      body(bytes(from: offset - count, to: offset))
    }
  }

  /// Throws unless the bytes are UTF-8; returns whether they are ASCII.
  private func checkUTF8(from first: Int, count: Int, at start: Int) throws(CBORError) -> Bool {
    var index = first
    let end = first &+ count
    while end &- index >= 8 {
      let word = (base + index).loadUnaligned(as: UInt64.self)
      if word & 0x8080_8080_8080_8080 != 0 { break }
      index &+= 8
    }
    while index < end && byte(at: index) < 0x80 { index &+= 1 }
    if index == end { return true }
    let remainder = UnsafeBufferPointer(
      start: (base + index).assumingMemoryBound(to: UInt8.self), count: end - index)
    do {
      _ = try UTF8Span(validating: remainder.span)
    } catch {
      throw .invalidUTF8(at: start)
    }
    return false
  }
}

/// Text borrowed from the message that is being read, without making a `String`.
///
/// It matches string literals, so a map is read by `switch try reader.readTextView() { case "id": … }`.
public struct CBORText: ~Escapable {
  @usableFromInline let base: UnsafeRawPointer
  public let count: Int

  // Safe: made only by `CBORReader`, over bytes that it checked to be UTF-8 and that outlive `source`'s
  // borrow.
  @_lifetime(copy source)
  init(base: UnsafeRawPointer, count: Int, of source: borrowing CBORReader) {
    self.base = base
    self.count = count
  }

  /// Equality byte for byte.
  @inlinable
  public func equals(_ literal: StaticString) -> Bool {
    literal.withUTF8Buffer { other in
      guard count == other.count, let start = other.baseAddress else { return count == 0 && other.isEmpty }
      return memcmp(base, start, count) == 0
    }
  }

  /// Lets a literal be a `case` pattern.
  @inlinable
  public static func ~= (pattern: StaticString, text: borrowing CBORText) -> Bool { text.equals(pattern) }
}
