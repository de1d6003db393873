public import Core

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
