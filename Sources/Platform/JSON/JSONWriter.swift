public import Core

/// A streaming JSON writer into a reusable buffer: no tree, no intermediate strings.
///
/// Misuse (a value where a key must be, an unclosed container at `finish`) is a programmer's error and traps.
///
///     var writer = JSONWriter(appendingTo: &buffer)
///     writer.beginObject()
///     writer.key("id")
///     writer.integer(7)
///     writer.endObject()
///     buffer = writer.finish()
public struct JSONWriter: ~Copyable {
  public enum Style: Equatable, Sendable {
    /// No white space: for the wire and for logs.
    case compact
    /// A line for each member and element, indented by `indent` spaces a level: for people.
    case pretty(indent: Int)
  }

  /// The position in the grammar: what may be written next.
  @usableFromInline
  enum State: UInt8 {
    case document, finished, firstElement, nextElement, firstKey, nextKey, memberValue
  }

  // Between calls the bytes in `windowStart ..< cursor` are written but not yet counted by `buffer`. The
  // pointers stay valid because the writer alone holds `buffer`: its storage is neither shared nor moved
  // except by `grow`, which updates them.
  private var buffer: ByteBuffer
  private var windowStart: UnsafeMutableRawPointer
  @usableFromInline var cursor: UnsafeMutableRawPointer
  @usableFromInline var limit: UnsafeMutableRawPointer
  @usableFromInline var state = State.document
  /// Spaces a level; -1 for the compact style.
  @usableFromInline let indent: Int
  private var nesting = JSONNesting()

  public init(style: Style = .compact) {
    var fresh = ByteBuffer()
    self.init(appendingTo: &fresh, style: style)
  }

  /// Appends to `buffer`, whose storage moves into the writer: `buffer` is empty until it is assigned the
  /// result of `finish`.
  public init(appendingTo buffer: inout ByteBuffer, style: Style = .compact) {
    switch style {
    case .compact: indent = -1
    case .pretty(let spaces):
      precondition(spaces >= 0 && spaces <= 16, "indent outside 0...16")
      indent = spaces
    }
    self.buffer = ByteBuffer()
    swap(&self.buffer, &buffer)
    (windowStart, limit) = Self.window(of: &self.buffer, minimum: 64)
    cursor = windowStart
  }

  public var depth: Int { nesting.depth }

  /// Bytes in the buffer, those it began with included.
  public var count: Int { buffer.count + (cursor - windowStart) }

  /// Returns the buffer. At least one document must be complete and none open.
  public consuming func finish() -> ByteBuffer {
    precondition(state == .finished, "the JSON document is not complete")
    settle()
    return buffer
  }

  /// Returns the bytes written so far, complete or not, and continues in a fresh buffer: for bodies that are
  /// sent while they are written.
  public mutating func takeWritten() -> ByteBuffer {
    settle()
    var taken = ByteBuffer()
    swap(&taken, &buffer)
    (windowStart, limit) = Self.window(of: &buffer, minimum: 64)
    cursor = windowStart
    return taken
  }

  // MARK: Containers

  public mutating func beginObject() {
    beginValue(2)
    put(UInt8(ascii: "{"))
    nesting.push(object: true)
    state = .firstKey
  }

  public mutating func endObject() {
    precondition(state == .firstKey || state == .nextKey, "no object to end here")
    end(UInt8(ascii: "}"), wasEmpty: state == .firstKey)
  }

  public mutating func beginArray() {
    beginValue(2)
    put(UInt8(ascii: "["))
    nesting.push(object: false)
    state = .firstElement
  }

  public mutating func endArray() {
    precondition(state == .firstElement || state == .nextElement, "no array to end here")
    end(UInt8(ascii: "]"), wasEmpty: state == .firstElement)
  }

  private mutating func end(_ bracket: UInt8, wasEmpty: Bool) {
    nesting.pop()
    ensure(1)
    if indent >= 0 && !wasEmpty { breakLine() }
    put(bracket)
    state = nesting.isInObject ? .nextKey : nesting.depth > 0 ? .nextElement : .finished
  }

  // MARK: Keys

  /// Writes a key that needs no escaping: printable ASCII or other UTF-8 without `"` and `\`. Debug builds
  /// check.
  @inlinable
  public mutating func key(_ literal: StaticString) {
    let count = literal.utf8CodeUnitCount
    beginKey(count + 4)
    put(UInt8(ascii: "\""))
    literal.withUTF8Buffer { bytes in
      assert(bytes.allSatisfy { $0 >= 0x20 && $0 != 0x22 && $0 != 0x5c }, "this key needs escaping")
      cursor.copyMemory(from: UnsafeRawPointer(bytes.baseAddress!), byteCount: count)
    }
    cursor += count
    put(UInt8(ascii: "\""))
    endKey()
  }

  @_disfavoredOverload
  public mutating func key(_ name: String) {
    beginKey(4)
    putQuoted(name)
    ensure(2)
    endKey()
  }

  @inlinable
  mutating func beginKey(_ capacity: Int) {
    ensure(capacity)
    if state == .nextKey {
      put(UInt8(ascii: ","))
    } else {
      precondition(state == .firstKey, "a JSON key does not belong here")
    }
    state = .memberValue
    if indent >= 0 {
      breakLine()
      ensure(capacity)
    }
  }

  @inlinable
  mutating func endKey() {
    put(UInt8(ascii: ":"))
    if indent >= 0 { put(UInt8(ascii: " ")) }
  }

  // MARK: Window of unchecked writes

  /// Writes the comma and the layout before a value of at most `capacity` bytes.
  @inlinable
  mutating func beginValue(_ capacity: Int) {
    ensure(capacity + 1)
    switch state {
    case .memberValue:
      state = .nextKey
      return
    case .firstElement:
      state = .nextElement
    case .nextElement:
      put(UInt8(ascii: ","))
    case .document:
      state = .finished
      return
    case .finished, .firstKey, .nextKey:
      preconditionFailure("a JSON value does not belong here")
    }
    if indent >= 0 {
      breakLine()
      ensure(capacity)
    }
  }

  /// Grows the buffer unless `capacity` more bytes fit.
  @inlinable
  mutating func ensure(_ capacity: Int) {
    if limit - cursor < capacity { grow(capacity) }
  }

  /// Writes one byte. The caller has called `ensure`.
  @inlinable
  mutating func put(_ byte: UInt8) {
    cursor.storeBytes(of: byte, as: UInt8.self)
    cursor += 1
  }

  @usableFromInline
  mutating func breakLine() {
    let spaces = nesting.depth * indent
    ensure(spaces + 2)
    put(UInt8(ascii: "\n"))
    for _ in 0..<spaces { put(UInt8(ascii: " ")) }
  }

  @usableFromInline
  @inline(never)
  mutating func grow(_ capacity: Int) {
    settle()
    (windowStart, limit) = Self.window(of: &buffer, minimum: capacity)
    cursor = windowStart
  }

  /// Adds the written bytes to the length of `buffer`.
  private mutating func settle() {
    let written = cursor - windowStart
    buffer.withWritableBytes(minimum: 0) { _ in written }
    windowStart = cursor
  }

  private static func window(
    of buffer: inout ByteBuffer, minimum: Int
  ) -> (UnsafeMutableRawPointer, UnsafeMutableRawPointer) {
    var start: UnsafeMutableRawPointer?
    var count = 0
    buffer.withWritableBytes(minimum: minimum) { tail in
      start = tail.baseAddress
      count = tail.count
      return 0
    }
    guard let start else { preconditionFailure("a buffer without storage") }
    return (start, start + count)
  }
}

extension ByteBuffer {
  /// Appends what `body` writes as one JSON document.
  @inlinable
  public mutating func appendJSON<Failure: Error>(
    style: JSONWriter.Style = .compact, _ body: (inout JSONWriter) throws(Failure) -> Void
  ) throws(Failure) {
    let before = count
    var writer = JSONWriter(appendingTo: &self, style: style)
    do {
      try body(&writer)
    } catch {
      self = writer.takeWritten()
      truncate(to: Swift.min(before, count))
      throw error
    }
    self = writer.finish()
  }
}

// MARK: Scalars

extension JSONWriter {
  // MARK: Fixed words

  public mutating func null() {
    beginValue(4)
    put("null")
  }

  public mutating func bool(_ value: Bool) {
    beginValue(5)
    if value { put("true") } else { put("false") }
  }

  /// Writes a value that is JSON already. Its bytes are not checked.
  public mutating func raw(_ json: RawSpan) {
    beginValue(json.byteCount)
    json.withUnsafeBytes { put($0) }
  }

  package mutating func raw(_ json: StaticString) {
    beginValue(json.utf8CodeUnitCount)
    put(json)
  }

  // MARK: Strings

  public mutating func string(_ value: String) {
    beginValue(4)
    putQuoted(value)
  }

  /// Writes a string that needs no escaping: a literal of printable characters without `"` and `\`.
  @inlinable
  public mutating func plainString(_ literal: StaticString) {
    let count = literal.utf8CodeUnitCount
    beginValue(count + 2)
    put(UInt8(ascii: "\""))
    literal.withUTF8Buffer { bytes in
      assert(bytes.allSatisfy { $0 >= 0x20 && $0 != 0x22 && $0 != 0x5c }, "this string needs escaping")
      cursor.copyMemory(from: UnsafeRawPointer(bytes.baseAddress!), byteCount: count)
    }
    cursor += count
    put(UInt8(ascii: "\""))
  }

  public mutating func base64(_ bytes: RawSpan, as variant: Base64 = .standard) {
    let count = variant.encodedCount(of: bytes.byteCount)
    beginValue(count + 2)
    put(UInt8(ascii: "\""))
    bytes.withUnsafeBytes { variant.write($0, to: cursor) }
    cursor += count
    put(UInt8(ascii: "\""))
  }

  private mutating func putQuoted(_ value: String) {
    var native = value
    native.withUTF8 { putQuoted(UnsafeRawBufferPointer($0)) }
  }

  private mutating func putQuoted(_ bytes: UnsafeRawBufferPointer) {
    // Whole words are stored before it is known how much of them is plain, which takes seven bytes of slack.
    ensure(bytes.count + 10)
    put(UInt8(ascii: "\""))
    if let source = bytes.baseAddress {
      let copied = putPlain(source, count: bytes.count)
      if copied < bytes.count { putEscaped(source, from: copied, count: bytes.count) }
    }
    put(UInt8(ascii: "\""))
  }

  /// Copies up to the first byte that must be escaped and returns the byte count.
  @inline(__always)
  private mutating func putPlain(_ source: UnsafeRawPointer, count: Int) -> Int {
    var index = 0
    while count &- index >= 16 {
      let first = (source + index).loadUnaligned(as: UInt64.self)
      let second = (source + index + 8).loadUnaligned(as: UInt64.self)
      let mask = JSONScan.escapeMask(UInt64(littleEndian: first))
      if mask | JSONScan.escapeMask(UInt64(littleEndian: second)) != 0 { break }
      cursor.storeBytes(of: first, as: UInt64.self)
      (cursor + 8).storeBytes(of: second, as: UInt64.self)
      cursor += 16
      index &+= 16
    }
    while count &- index >= 8 {
      let word = (source + index).loadUnaligned(as: UInt64.self)
      cursor.storeBytes(of: word, as: UInt64.self)
      let mask = JSONScan.escapeMask(UInt64(littleEndian: word))
      if mask != 0 {
        let plain = mask.trailingZeroBitCount >> 3
        cursor += plain
        return index &+ plain
      }
      cursor += 8
      index &+= 8
    }
    while index < count {
      let byte = (source + index).load(as: UInt8.self)
      if byte < 0x20 || byte == 0x22 || byte == 0x5c { break }
      put(byte)
      index &+= 1
    }
    return index
  }

  /// Writes the string from the first byte to escape on, and leaves capacity for the closing quote.
  @inline(never)
  private mutating func putEscaped(_ source: UnsafeRawPointer, from start: Int, count: Int) {
    var index = start
    while index < count {
      // Capacity for this escape, all the bytes after it if they are plain, the slack and the quote.
      // Without a surplus, a long string would be moved again for each escape.
      if limit - cursor < count - index + 16 { ensure(2 * (count - index + 16)) }
      put(escapeOf: (source + index).load(as: UInt8.self))
      index += 1
      index += putPlain(source + index, count: count - index)
    }
  }

  private mutating func put(escapeOf byte: UInt8) {
    put(UInt8(ascii: "\\"))
    switch byte {
    case 0x22, 0x5c: put(byte)
    case 0x08: put(UInt8(ascii: "b"))
    case 0x09: put(UInt8(ascii: "t"))
    case 0x0a: put(UInt8(ascii: "n"))
    case 0x0c: put(UInt8(ascii: "f"))
    case 0x0d: put(UInt8(ascii: "r"))
    default:
      put("u00")
      put(byte < 0x10 ? UInt8(ascii: "0") : UInt8(ascii: "1"))
      let low = byte & 15
      put(low < 10 ? UInt8(ascii: "0") + low : UInt8(ascii: "a") - 10 + low)
    }
  }

  // MARK: Numbers

  /// Writes an integer in full, even one that a JavaScript peer cannot hold. One of more than 64 bits and a
  /// sign traps.
  @inlinable
  public mutating func integer<Integer: FixedWidthInteger>(_ value: Integer) {
    beginValue(21)
    putInteger(magnitude: UInt64(value.magnitude), isNegative: value < 0)
  }

  /// Writes an integer as a string, for peers that would read a number as a double.
  @inlinable
  public mutating func quotedInteger<Integer: FixedWidthInteger>(_ value: Integer) {
    beginValue(23)
    put(UInt8(ascii: "\""))
    putInteger(magnitude: UInt64(value.magnitude), isNegative: value < 0)
    put(UInt8(ascii: "\""))
  }

  /// Writes a number by the shortest digits that read back to it, laid out as ECMAScript does (`1`, `0.1`,
  /// `1e+21`), except that negative zero keeps its sign.
  public mutating func double(_ value: Double) throws(JSONError) {
    guard value.isFinite else { throw notFinite() }
    beginValue(DecimalText.bytesMaximum)
    cursor += DecimalText.write(value, to: cursor)
  }

  /// Writes a number by the shortest digits that read back to it as a `Float`.
  public mutating func float(_ value: Float) throws(JSONError) {
    guard value.isFinite else { throw notFinite() }
    beginValue(DecimalText.bytesMaximum)
    cursor += DecimalText.write(value, to: cursor)
  }

  /// Writes a number exactly as it was read.
  public mutating func number(_ value: JSONNumber) {
    var text = value.text
    text.withUTF8 { bytes in
      beginValue(bytes.count)
      put(UnsafeRawBufferPointer(bytes))
    }
  }

  private func notFinite() -> JSONError {
    JSONError(.notFinite, at: JSONPosition(offset: count, line: 1, column: count + 1))
  }

  @usableFromInline
  mutating func putInteger(magnitude: UInt64, isNegative: Bool) {
    if isNegative { put(UInt8(ascii: "-")) }
    cursor += DecimalText.write(magnitude, to: cursor)
  }

  // MARK: Unchecked writes, after `ensure`

  private mutating func put(_ literal: StaticString) {
    cursor.copyMemory(from: literal.utf8Start, byteCount: literal.utf8CodeUnitCount)
    cursor += literal.utf8CodeUnitCount
  }

  private mutating func put(_ bytes: UnsafeRawBufferPointer) {
    guard let source = bytes.baseAddress else { return }
    cursor.copyMemory(from: source, byteCount: bytes.count)
    cursor += bytes.count
  }
}
