// Memory safety: the pointers are valid while the closure runs that borrows the input. The decoder is not copyable,
// is created only there, and is only passed `inout`, so it cannot outlive them. Bytes at or after `end` are never
// interpreted; wide loads may touch bytes up to `limit`.

public import Core

/// Cursor over an encoded message that enforces the decoding limits. One value is passed `inout` through all nested
/// messages; entering a message only moves `end`. The field types in ProtobufFieldType.swift decode the values.
public struct ProtobufDecoder: ~Copyable {
  var position: UnsafeRawPointer
  /// The end of the current message.
  var end: UnsafeRawPointer
  /// The start of the current field's tag.
  var fieldStart: UnsafeRawPointer
  /// Remaining nesting levels.
  var depthLeft: Int
  /// Remaining repeated elements and map entries.
  var elementsLeft: Int
  /// The end of the whole input.
  let limit: UnsafeRawPointer
  let base: UnsafeRawPointer
  /// The buffer of the input, if `bytes` fields may share its storage.
  let owner: UnsafePointer<ByteBuffer>?
  let limits: ProtobufDecodingLimits

  init(
    _ input: UnsafeRawBufferPointer, owner: UnsafePointer<ByteBuffer>?, limits: ProtobufDecodingLimits
  ) throws(ProtobufError) {
    guard input.count <= limits.messageBytes else {
      throw .messageTooLarge(bytes: input.count, limit: limits.messageBytes)
    }
    // An empty input may have no address; any non-null pointer will do, because nothing is read.
    base = input.baseAddress ?? UnsafeRawPointer(bitPattern: 16)!
    position = base
    fieldStart = base
    end = base + input.count
    limit = end
    depthLeft = limits.depth
    elementsLeft = limits.elements
    self.owner = owner
    self.limits = limits
  }

  // MARK: Tags

  /// Reads the next tag (field number times eight, plus the wire type); nil at the end of the message.
  @inline(__always)
  public mutating func nextTag() throws(ProtobufError) -> UInt32? {
    if position == end { return nil }
    fieldStart = position
    let first = position.load(as: UInt8.self)
    // One byte: fields 1 to 15.
    if first &- 8 < 0x78 {
      position += 1
      return UInt32(first)
    }
    // Two bytes in the shortest form: fields 16 to 2047.
    if end - position >= 2 {
      let second = position.load(fromByteOffset: 1, as: UInt8.self)
      if first >= 0x80 && second &- 1 < 0x7f {
        position += 2
        return UInt32(first & 0x7f) | UInt32(second) << 7
      }
    }
    return try longTag()
  }

  @inline(never)
  mutating func longTag() throws(ProtobufError) -> UInt32 {
    var tag: UInt64 = 0
    var shift: UInt64 = 0
    while true {
      if position == end { throw .truncated(here) }
      let byte = position.load(as: UInt8.self)
      position += 1
      tag |= UInt64(byte & 0x7f) << shift
      if byte < 0x80 { break }
      shift += 7
      if shift == 35 { throw .varintOverflow(here) }
    }
    guard let short = UInt32(exactly: tag) else { throw .varintOverflow(here) }
    if short < 8 { throw .fieldNumberZero(here) }
    return short
  }

  // MARK: Values

  /// Reads a varint of at most 64 bits.
  @inline(__always)
  public mutating func readVarint() throws(ProtobufError) -> UInt64 {
    if end - position >= 2 {
      // One or two bytes cover lengths and most counts, so both paths are inlined.
      let pair = UInt64(UInt16(littleEndian: position.loadUnaligned(as: UInt16.self)))
      if pair & 0x80 == 0 {
        position += 1
        return pair & 0x7f
      }
      if pair & 0x8000 == 0 {
        position += 2
        return pair & 0x7f | (pair >> 8) << 7
      }
    }
    return try longVarint()
  }

  @inline(never)
  mutating func longVarint() throws(ProtobufError) -> UInt64 {
    if limit - position >= 8 {
      // Load eight bytes: find the last byte of the varint (top bit clear), mask the rest, remove the continuation
      // bits.
      let word = UInt64(littleEndian: position.loadUnaligned(as: UInt64.self))
      let stops = ~word & 0x8080_8080_8080_8080
      if stops != 0 {
        let next = position + (stops.trailingZeroBitCount >> 3 + 1)
        if next > end { throw .truncated(here) }
        position = next
        var value = word & (stops ^ (stops &- 1))
        value = (value & 0x007f_007f_007f_007f) | ((value & 0x7f00_7f00_7f00_7f00) >> 1)
        value = (value & 0x0000_3fff_0000_3fff) | ((value & 0x3fff_0000_3fff_0000) >> 2)
        return (value & 0x0000_0000_0fff_ffff) | ((value & 0x0fff_ffff_0000_0000) >> 4)
      }
    }
    var value: UInt64 = 0
    var shift: UInt64 = 0
    while true {
      if position == end { throw .truncated(here) }
      let byte = position.load(as: UInt8.self)
      position += 1
      // The tenth byte holds bit 63 only.
      if shift == 63 && byte > 1 { throw .varintOverflow(here) }
      value |= UInt64(byte & 0x7f) << shift
      if byte < 0x80 { return value }
      shift += 7
    }
  }

  /// Reads a little-endian value of fixed size.
  @inline(__always)
  public mutating func readFixed<Value: FixedWidthInteger & BitwiseCopyable>(
    _ type: Value.Type
  ) throws(ProtobufError) -> Value {
    if end - position < MemoryLayout<Value>.size { throw .truncated(here) }
    let value = Value(littleEndian: position.loadUnaligned(as: Value.self))
    position += MemoryLayout<Value>.size
    return value
  }

  /// Reads a length prefix and checks that so many bytes remain.
  @inline(__always)
  public mutating func readLength() throws(ProtobufError) -> Int {
    let length = try readVarint()
    if length > UInt64(UInt(bitPattern: end - position)) { throw .truncated(here) }
    return Int(length)
  }

  @inline(__always)
  public mutating func readString() throws(ProtobufError) -> String {
    let length = try readLength()
    if length == 0 { return "" }
    return try string(length)
  }

  @inline(never)
  mutating func string(_ length: Int) throws(ProtobufError) -> String {
    if length > limits.fieldBytes {
      throw .fieldTooLong(here, bytes: length, limit: limits.fieldBytes)
    }
    let bytes = UnsafeBufferPointer(start: position.assumingMemoryBound(to: UInt8.self), count: length)
    if length < 16, isASCII(length) {
      // Short ASCII strings, the most frequent ones, need no allocation and no validation.
      position += length
      return String(unsafeUninitializedCapacity: length) { $0.initialize(fromContentsOf: bytes) }
    }
    let string: String
    do throws(UTF8.ValidationError) {
      // Not `String(validating:as:)`, which is generic and takes 60 ns longer.
      string = String(copying: try UTF8Span(validating: bytes.span))
    } catch {
      throw .notUTF8(here)
    }
    if limits.limitsMarks, CombiningMarks.exceedLimit(in: string) { throw .tooManyMarks(here) }
    position += length
    return string
  }

  /// True if the next `length` bytes, 1 to 16, are ASCII; also false if fewer than eight bytes of input remain.
  @inline(__always)
  private func isASCII(_ length: Int) -> Bool {
    if limit - position < 8 { return false }
    let first = UInt64(littleEndian: position.loadUnaligned(as: UInt64.self))
    if length < 8 { return first & (0x0080_8080_8080_8080 >> UInt64(56 - 8 * length)) == 0 }
    let last = position.loadUnaligned(fromByteOffset: length - 8, as: UInt64.self)
    return (first | last) & 0x8080_8080_8080_8080 == 0
  }

  mutating func readBytes() throws(ProtobufError) -> ByteBuffer {
    let length = try readLength()
    if length == 0 { return ByteBuffer() }
    return try buffer(length)
  }

  /// Returns nil for empty bytes, the representation in fields without presence.
  public mutating func readBytesOrNil() throws(ProtobufError) -> ByteBuffer? {
    let length = try readLength()
    return length == 0 ? nil : try buffer(length)
  }

  private mutating func buffer(_ length: Int) throws(ProtobufError) -> ByteBuffer {
    if length > limits.fieldBytes {
      throw .fieldTooLong(here, bytes: length, limit: limits.fieldBytes)
    }
    defer { position += length }
    if length >= limits.sharedBytesMinimum, let owner {
      return owner.pointee.slice(from: position - base, count: length)
    }
    return ByteBuffer(copying: UnsafeRawBufferPointer(start: position, count: length))
  }

  // MARK: Limits and errors

  /// Counts `count` elements against the limit.
  @inline(__always)
  mutating func spend(elements count: Int) throws(ProtobufError) {
    elementsLeft &-= count
    if elementsLeft < 0 { throw .tooManyElements(here, limit: limits.elements) }
  }

  /// The current position, for errors. The field number is decoded from its tag again, which costs nothing without an
  /// error.
  var here: ProtobufPosition {
    @inline(never) get {
      var number = 0
      var shift = 0
      var pointer = fieldStart
      while pointer < limit, shift < 35 {
        let byte = pointer.load(as: UInt8.self)
        number |= Int(byte & 0x7f) << shift
        if byte < 0x80 { break }
        pointer += 1
        shift += 7
      }
      return ProtobufPosition(byte: position - base, field: number >> 3 & 0x1fff_ffff)
    }
  }
}

/// Decoding limits against hostile input.
public struct ProtobufDecodingLimits: Equatable, Sendable {
  /// Nesting levels of messages and groups below the outermost message.
  public var depth: Int
  /// The size of the whole message.
  public var messageBytes: Int
  /// The length of one `string` or `bytes` value.
  public var fieldBytes: Int
  /// The total number of repeated elements, map entries and messages in oneofs, at all levels. Two bytes of input can
  /// create an element of hundreds of bytes, so the message size alone does not limit memory.
  public var elements: Int
  /// `bytes` values of at least this length share the storage of a `ByteBuffer` input instead of being copied.
  /// Sharing keeps the whole input in memory.
  public var sharedBytesMinimum: Int
  /// Refuses strings that exceed the limit of `CombiningMarks`. It is for requests: stored data must stay readable.
  public var limitsMarks: Bool

  public init(
    depth: Int = 100, messageBytes: Int = 64 << 20, fieldBytes: Int = 64 << 20, elements: Int = 1 << 20,
    sharedBytesMinimum: Int = 4096, limitsMarks: Bool = false
  ) {
    precondition(depth >= 0 && messageBytes >= 0 && fieldBytes >= 0 && elements >= 0, "negative limit")
    self.depth = depth
    self.messageBytes = messageBytes
    self.fieldBytes = fieldBytes
    self.elements = elements
    self.sharedBytesMinimum = sharedBytesMinimum
    self.limitsMarks = limitsMarks
  }

  /// 100 levels, 64 MiB, about a million elements.
  public static let standard = ProtobufDecodingLimits()
}

extension ProtobufDecoder {
  /// Enters a length-prefixed message. Pass the result to `leave`.
  @inline(__always)
  mutating func enter() throws(ProtobufError) -> UnsafeRawPointer {
    let length = try readLength()
    if depthLeft == 0 { throw .tooDeep(here, limit: limits.depth) }
    depthLeft &-= 1
    let outer = end
    end = position + length
    return outer
  }

  @inline(__always)
  mutating func leave(to outer: UnsafeRawPointer) {
    depthLeft &+= 1
    end = outer
  }

  /// Consumes `tag` if it comes next, in one or two bytes. Values of a repeated field are mostly adjacent, which
  /// saves a dispatch for each.
  @inline(__always)
  mutating func skip(_ tag: UInt32) -> Bool {
    if end - position < 2 || tag >= 0x4000 { return false }
    let pair = UInt32(UInt16(littleEndian: position.loadUnaligned(as: UInt16.self)))
    let isNext = tag < 0x80 ? pair & 0xff == tag : pair == tag & 0x7f | (tag >> 7) << 8 | 0x80
    if !isNext { return false }
    fieldStart = position
    position += tag < 0x80 ? 1 : 2
    return true
  }

  mutating func readMessage(
    _ message: UnsafeMutableRawPointer, _ layout: ProtobufMessageLayout
  ) throws(ProtobufError) {
    let outer = try enter()
    try layout.read(message, from: &self)
    leave(to: outer)
  }

  mutating func readMessage<Nested: Message>(_ message: inout Nested) throws(ProtobufError) {
    try withUnsafeMutablePointer(to: &message) { (message) throws(ProtobufError) in
      try readMessage(message, Nested.layout)
    }
  }

  /// Merges a nested message into a member of a oneof. This moves the message out of its enum and back, which for a
  /// large one costs more than the few input bytes suggest: hence it counts as an element each time.
  public mutating func readMember<Nested: Message>(_ message: inout Nested) throws(ProtobufError) {
    try spend(elements: 1)
    try readMessage(&message)
  }

  /// Appends adjacent values with the tag just read to a repeated field.
  mutating func appendElements<Field: ProtobufFieldType>(
    _ values: inout [Field.Value], _ type: Field.Type, _ tag: UInt32
  ) throws(ProtobufError) {
    // Reserve space for the first few elements: an array would otherwise grow to one, two, four.
    if values.capacity == 0 { values.reserveCapacity(4) }
    repeat {
      try spend(elements: 1)
      values.append(try Field.decode(from: &self))
    } while skip(tag)
  }

  /// Appends packed values to a repeated field.
  mutating func appendPacked<Field: ProtobufPackableType>(
    _ values: inout [Field.Value], _ type: Field.Type
  ) throws(ProtobufError) {
    let length = try readLength()
    let outer = end
    end = position + length
    let count = Field.packedCount(UnsafeRawBufferPointer(start: position, count: length))
    guard count > 0 else {
      // Without a complete value, the run is empty or truncated; decoding it reports the error. (Appending nothing
      // would still write to the empty array that all threads share.)
      if length > 0 { _ = try Field.decode(from: &self) }
      end = outer
      return
    }
    try spend(elements: count)
    try values.append(addingCapacity: count) { (output) throws(ProtobufError) in
      while position < end { output.append(try Field.decode(from: &self)) }
    }
    end = outer
  }

  /// Decodes a map entry; it replaces one with the same key.
  mutating func readMapEntry<Key: ProtobufMapKeyType, Value: ProtobufFieldType>(
    _ map: inout [Key.Value: Value.Value], _ keyType: Key.Type, _ valueType: Value.Type
  ) throws(ProtobufError) {
    try spend(elements: 1)
    let outer = try enter()
    var key = Key.defaultValue
    var value = Value.defaultValue
    while let tag = try nextTag() {
      if tag == 8 | Key.wireType {
        key = try Key.decode(from: &self)
      } else if tag == 16 | Value.wireType {
        try Value.merge(into: &value, from: &self)
      } else {
        try skipField(tag)
      }
    }
    leave(to: outer)
    map[key] = value
  }

  // MARK: Unknown fields

  /// Stores the field whose tag was just read, byte for byte.
  @inline(never)
  mutating func keepUnknown(_ tag: UInt32, in storage: inout UnknownStorage) throws(ProtobufError) {
    let start = fieldStart
    try skipField(tag)
    storage.append(UnsafeRawBufferPointer(start: start, count: position - start))
  }

  /// Skips the value of the field whose tag was just read.
  mutating func skipField(_ tag: UInt32) throws(ProtobufError) {
    switch tag & 7 {
    case 0: _ = try readVarint()
    case 1: _ = try readFixed(UInt64.self)
    case 2: position += try readLength()
    case 3: try skipGroup(tag)
    case 4: throw .endGroup(here)
    case 5: _ = try readFixed(UInt32.self)
    default: throw .wireType(Int(tag & 7), here)
    }
  }

  private mutating func skipGroup(_ start: UInt32) throws(ProtobufError) {
    if depthLeft == 0 { throw .tooDeep(here, limit: limits.depth) }
    depthLeft -= 1
    while let tag = try nextTag() {
      if tag & 7 == 4 {
        // The end tag has the same field number as the start tag.
        guard tag == start + 1 else { throw .endGroup(here) }
        depthLeft += 1
        return
      }
      try skipField(tag)
    }
    throw .truncated(here)
  }
}

/// A position in the input, for errors.
public struct ProtobufPosition: Equatable, Sendable, CustomStringConvertible {
  /// Offset from the start of the outermost message.
  public var byte: Int
  /// The number of the innermost field; 0 before the first tag.
  public var field: Int

  public init(byte: Int, field: Int) {
    self.byte = byte
    self.field = field
  }

  /// For logs: `byte 12, field 3`.
  public var description: String { "byte \(byte), field \(field)" }
}

/// Error of decoding or encoding a message.
public enum ProtobufError: Error, Equatable, Sendable {
  /// The input or the enclosing message ends inside a tag or value, or before the end of a length-prefixed one.
  case truncated(ProtobufPosition)
  /// A varint of more than ten bytes (a tag: five), or one whose value does not fit.
  case varintOverflow(ProtobufPosition)
  case fieldNumberZero(ProtobufPosition)
  /// Wire type 6 or 7, which do not exist.
  case wireType(Int, ProtobufPosition)
  /// An end tag without a matching start tag.
  case endGroup(ProtobufPosition)
  case notUTF8(ProtobufPosition)
  case tooManyMarks(ProtobufPosition)
  case tooDeep(ProtobufPosition, limit: Int)
  case tooManyElements(ProtobufPosition, limit: Int)
  case fieldTooLong(ProtobufPosition, bytes: Int, limit: Int)
  /// The whole message is larger than the limit; when encoding, larger than 2 GiB.
  case messageTooLarge(bytes: Int, limit: Int)
}

extension ProtobufError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .truncated(let position): "the message is truncated at \(position)"
    case .varintOverflow(let position): "a varint is too large at \(position)"
    case .fieldNumberZero(let position): "a tag has the field number 0 at \(position)"
    case .wireType(let type, let position): "unknown wire type \(type) at \(position)"
    case .endGroup(let position): "a group ends without having begun at \(position)"
    case .notUTF8(let position): "a string is not valid UTF-8 at \(position)"
    case .tooManyMarks(let position): "a string has \(CombiningMarks.excess) at \(position)"
    case .tooDeep(let position, let limit): "messages are nested more than \(limit) deep at \(position)"
    case .tooManyElements(let position, let limit): "more than \(limit) elements at \(position)"
    case .fieldTooLong(let position, let bytes, let limit):
      "a field of \(bytes) bytes exceeds the limit of \(limit) at \(position)"
    case .messageTooLarge(let bytes, let limit): "a message of \(bytes) bytes exceeds the limit of \(limit)"
    }
  }
}
