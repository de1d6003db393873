public import Core
public import Glibc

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
