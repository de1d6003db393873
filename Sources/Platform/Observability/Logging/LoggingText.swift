import Core
import Runtime

/// Escaping of values, so that no value can end a line, start a field, control a terminal or reorder text. A
/// quoted logfmt value is escaped like a JSON string, so both formats share this code and JSON parsers can
/// read quoted values.
enum LoggingText {
  /// The maximum length of the quotes and the truncation mark.
  static let truncationMarkBytes = 40

  /// Appends text, truncated to `maximum` bytes at a character. `quoted` forces quotes, which are otherwise
  /// added when needed.
  static func append(_ string: String, maximum: Int, quoted: Bool, to line: inout ByteBuffer) {
    var string = string
    string.withUTF8 { whole in
      let cut = truncationIndex(whole, maximum: max(1, maximum))
      let truncated = UnsafeRawBufferPointer(rebasing: UnsafeRawBufferPointer(whole)[..<cut])
      let isTruncated = cut < whole.count
      let quoted = quoted || isTruncated || needsQuotes(truncated)
      if quoted { line.append("\"") }
      if quoted { escape(truncated, to: &line) } else { line.append(truncated) }
      if isTruncated {
        line.append("…(+")
        append(UInt64(whole.count - cut), to: &line)
        line.append(" bytes)")
      }
      if quoted { line.append("\"") }
    }
  }

  /// The largest length up to `maximum` that does not split a character.
  private static func truncationIndex(_ bytes: UnsafeBufferPointer<UInt8>, maximum: Int) -> Int {
    if bytes.count <= maximum { return bytes.count }
    var cut = maximum
    while cut > 0 && bytes[cut] & 0xc0 == 0x80 { cut -= 1 }
    return cut
  }

  /// True unless all bytes are printable ASCII without space, quote, backslash and equals sign.
  private static func needsQuotes(_ bytes: UnsafeRawBufferPointer) -> Bool {
    if bytes.isEmpty { return true }
    for byte in bytes {
      if byte <= 0x20 || byte >= 0x7f { return true }
      if byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") || byte == UInt8(ascii: "=") { return true }
    }
    return false
  }

  /// Appends UTF-8 as the content of a JSON string.
  private static func escape(_ bytes: UnsafeRawBufferPointer, to line: inout ByteBuffer) {
    var start = 0
    var index = 0
    while index < bytes.count {
      let byte = bytes[index]
      // Most bytes need no escaping: copy them in runs.
      if byte >= 0x20 && byte < 0x7f && byte != UInt8(ascii: "\"") && byte != UInt8(ascii: "\\") {
        index += 1
        continue
      }
      let (scalar, length) = decode(bytes, at: index)
      if byte >= 0x80 && !needsEscape(scalar) {
        index += length
        continue
      }
      line.append(UnsafeRawBufferPointer(rebasing: bytes[start..<index]))
      switch scalar {
      case 0x22: line.append("\\\"")
      case 0x5c: line.append("\\\\")
      case 0x0a: line.append("\\n")
      case 0x0d: line.append("\\r")
      case 0x09: line.append("\\t")
      default:
        line.append("\\u")
        for shift in [12, 8, 4, 0] as [UInt32] {
          line.append(digit(UInt8(truncatingIfNeeded: scalar >> shift)))
        }
      }
      index += length
      start = index
    }
    line.append(UnsafeRawBufferPointer(rebasing: bytes[start...]))
  }

  /// True for C1 controls, line and paragraph separators, and characters that reorder or hide text. All are
  /// below U+10000, so one \u escape suffices.
  private static func needsEscape(_ scalar: UInt32) -> Bool {
    switch scalar {
    case 0x80...0x9f, 0x61c, 0x200b...0x200f, 0x2028...0x202e, 0x2060...0x206f, 0xfeff, 0xfff9...0xfffb: true
    default: false
    }
  }

  /// Decodes the scalar at `index` of valid UTF-8; returns it with the length of its encoding.
  private static func decode(_ bytes: UnsafeRawBufferPointer, at index: Int) -> (UInt32, Int) {
    func tail(_ offset: Int) -> UInt32 { UInt32(bytes[index + offset] & 0x3f) }
    let first = UInt32(bytes[index])
    switch first {
    case ..<0x80: return (first, 1)
    case ..<0xe0: return ((first & 0x1f) << 6 | tail(1), 2)
    case ..<0xf0: return ((first & 0x0f) << 12 | tail(1) << 6 | tail(2), 3)
    default: return ((first & 0x07) << 18 | tail(1) << 12 | tail(2) << 6 | tail(3), 4)
    }
  }

  /// True for bytes permitted in a key.
  static func isKey(_ byte: UInt8) -> Bool {
    switch byte {
    case 0x30...0x39, 0x41...0x5a, 0x61...0x7a: true
    default: byte == UInt8(ascii: "_") || byte == UInt8(ascii: ".") || byte == UInt8(ascii: "-")
    }
  }

  private static func digit(_ value: UInt8) -> UInt8 {
    let nibble = value & 0x0f
    return nibble < 10 ? 0x30 + nibble : 0x57 + nibble
  }

  static func append(_ number: UInt64, to line: inout ByteBuffer) {
    var remaining = number
    var digits = 1
    var bound: UInt64 = 10
    while digits < 20 && number >= bound {
      digits += 1
      if digits == 20 { break }
      bound *= 10
    }
    _ = line.withWritableBytes(minimum: digits) { output in
      var index = digits
      repeat {
        index -= 1
        output[index] = 0x30 + UInt8(truncatingIfNeeded: remaining % 10)
        remaining /= 10
      } while remaining > 0
      return digits
    }
  }

  static func append(_ number: Int64, to line: inout ByteBuffer) {
    if number < 0 { line.append(UInt8(ascii: "-")) }
    append(number.magnitude, to: &line)
  }

  /// Appends a duration in the unit that results in a number from 1 to 999, or in seconds: `1.25ms`.
  static func append(_ duration: Duration, to line: inout ByteBuffer) {
    if duration < .zero { line.append(UInt8(ascii: "-")) }
    let nanoseconds = duration.magnitude.wholeNanoseconds
    let (unit, name): (UInt64, StaticString) =
      switch nanoseconds {
      case ..<1_000: (1, "ns")
      case ..<1_000_000: (1_000, "us")
      case ..<1_000_000_000: (1_000_000, "ms")
      default: (1_000_000_000, "s")
      }
    append(nanoseconds / unit, to: &line)
    // Up to three decimals without trailing zeros.
    var thousandths = nanoseconds % unit * 1000 / unit
    if thousandths > 0 {
      line.append(UInt8(ascii: "."))
      var weight: UInt64 = 100
      while thousandths > 0 {
        line.append(0x30 + UInt8(truncatingIfNeeded: thousandths / weight))
        thousandths %= weight
        weight /= 10
      }
    }
    line.append(name)
  }
}

extension Duration {
  var magnitude: Duration { self < .zero ? .zero - self : self }
}
