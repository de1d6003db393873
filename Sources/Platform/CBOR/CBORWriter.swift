public import Core

/// A streaming encoder of one CBOR item into a buffer. Heads are always in their shortest form.
///
/// The writer counts items: a container with another number of them than announced is a programmer's error
/// and traps.
public struct CBORWriter: ~Copyable {
  var buffer: ByteBuffer
  /// The items that the innermost open container still lacks.
  private var remaining = 1
  /// The same count for each container around the innermost one.
  private var outer: [Int] = []

  public init(capacity: Int = 64) {
    buffer = ByteBuffer(capacity: capacity)
  }

  /// Writes behind the bytes of `target`, and holds them until `finish(into:)` returns them.
  public init(appendingTo target: inout ByteBuffer) {
    buffer = ByteBuffer()
    swap(&buffer, &target)
  }

  /// Returns the message, behind the bytes that the buffer held before.
  public consuming func finish() -> ByteBuffer {
    precondition(outer.isEmpty && remaining == 0, "the CBOR item is not complete")
    return buffer
  }

  public consuming func finish(into target: inout ByteBuffer) {
    target = finish()
  }

  // MARK: Scalars

  /// The range is -2⁶⁴ to 2⁶⁴ - 1.
  @inlinable
  public mutating func write(_ value: some FixedWidthInteger) {
    // ~value is -1 - value.
    if value < 0 {
      writeInteger(isNegative: true, argument: UInt64(~value))
    } else {
      writeInteger(isNegative: false, argument: UInt64(value))
    }
  }

  /// Writes `argument`, or, when negative, -1 - `argument`.
  public mutating func writeInteger(isNegative: Bool, argument: UInt64) {
    startItem()
    buffer.appendCBORHead(isNegative ? 1 : 0, argument)
  }

  public mutating func write(_ value: Bool) {
    startItem()
    buffer.append(value ? 0xf5 : 0xf4)
  }

  public mutating func writeNull() {
    startItem()
    buffer.append(0xf6)
  }

  public mutating func write(_ value: Double) {
    startItem()
    buffer.appendCBOR(value)
  }

  public mutating func write(_ text: String) {
    startItem()
    buffer.appendCBOR(text)
  }

  /// Writes text without making a `String`: for keys.
  public mutating func write(literal text: StaticString) {
    startItem()
    text.withUTF8Buffer { utf8 in
      buffer.appendCBORHead(3, UInt64(utf8.count))
      buffer.append(UnsafeRawBufferPointer(utf8))
    }
  }

  public mutating func write(_ bytes: ByteBuffer) {
    startItem()
    buffer.appendCBORHead(2, UInt64(bytes.count))
    buffer.append(bytes)
  }

  public mutating func write(bytes: RawSpan) {
    startItem()
    buffer.appendCBORHead(2, UInt64(bytes.byteCount))
    buffer.append(bytes)
  }

  /// Counts the next item in the open container.
  @inline(__always)
  mutating func startItem() {
    precondition(remaining > 0, "more items than the CBOR container was said to have")
    remaining &-= 1
  }
}

extension ByteBuffer {
  @inline(__always)
  mutating func appendCBORHead(_ major: UInt8, _ argument: UInt64) {
    if argument < 24 {
      append(major << 5 | UInt8(truncatingIfNeeded: argument))
    } else {
      appendLongCBORHead(major << 5, argument)
    }
  }

  @inline(never)
  private mutating func appendLongCBORHead(_ type: UInt8, _ argument: UInt64) {
    if argument <= 0xff {
      append(bigEndian: UInt16(type | 24) << 8 | UInt16(truncatingIfNeeded: argument))
    } else if argument <= 0xffff {
      append(type | 25)
      append(bigEndian: UInt16(truncatingIfNeeded: argument))
    } else if argument <= 0xffff_ffff {
      append(type | 26)
      append(bigEndian: UInt32(truncatingIfNeeded: argument))
    } else {
      append(type | 27)
      append(bigEndian: argument)
    }
  }

  mutating func appendCBOR(_ text: String) {
    appendCBORHead(3, UInt64(text.utf8.count))
    append(text)
  }

  mutating func appendCBOR(_ value: Double) {
    if let half = CBORFloat.half(value) { return appendFloat(0xf9, half) }
    if let single = CBORFloat.single(value) { return appendFloat(0xfa, single) }
    appendFloat(0xfb, value.bitPattern)
  }

  mutating func appendCBOR(_ value: Float) {
    if let half = CBORFloat.half(CBORFloat.double(single: value.bitPattern)) {
      return appendFloat(0xf9, half)
    }
    appendFloat(0xfa, value.bitPattern)
  }

  private mutating func appendFloat<Bits: FixedWidthInteger & BitwiseCopyable>(_ initial: UInt8, _ bits: Bits)
  {
    append(initial)
    append(bigEndian: bits)
  }
}

extension CBORWriter {
  /// Opens an array, to be closed by `end()`.
  public mutating func beginArray(count: Int) {
    open(4, count: count, items: count)
  }

  /// Opens a map of `count` pairs, to be closed by `end()`. Keys and values are written in turn.
  public mutating func beginMap(count: Int) {
    open(5, count: count, items: count * 2)
  }

  public mutating func end() {
    precondition(!outer.isEmpty, "no CBOR container is open")
    precondition(remaining == 0, "fewer items than the CBOR container was said to have")
    remaining = outer.removeLast()
  }

  private mutating func open(_ major: UInt8, count: Int, items: Int) {
    precondition(count >= 0, "negative count")
    startItem()
    buffer.appendCBORHead(major, UInt64(count))
    outer.append(remaining)
    remaining = items
  }

}
