/// Shared by the text encodings: decoding from a `String`, encoding to one, and lookup tables.
enum TextCoding {
  /// Marks characters outside the alphabet in a decoding table.
  static let invalid: UInt8 = 0xff

  static func digits(of alphabet: StaticString) -> [UInt8] {
    var table = [UInt8](repeating: invalid, count: 256)
    alphabet.withUTF8Buffer { characters in
      for (digit, character) in characters.enumerated() { table[Int(character)] = UInt8(digit) }
    }
    return table
  }

  /// Decodes the UTF-8 of `text`.
  static func decoding(
    _ text: String, _ decode: (RawSpan, inout ByteBuffer) throws(TextError) -> Void
  ) throws(TextError) -> ByteBuffer {
    var native = text
    var buffer = ByteBuffer()
    let outcome = native.withUTF8 { bytes in
      Result { () throws(TextError) in try decode(UnsafeRawBufferPointer(bytes).bytes, &buffer) }
    }
    try outcome.get()
    return buffer
  }

  /// A string of `count` ASCII bytes that `fill` writes.
  static func string(count: Int, _ fill: (UnsafeMutableRawPointer) -> Void) -> String {
    if count == 0 { return "" }
    return String(unsafeUninitializedCapacity: count) { target in
      if let base = target.baseAddress { fill(UnsafeMutableRawPointer(base)) }
      return count
    }
  }
}

/// An invalid hex, base58, base64 or UUID text. Positions are bytes from the start of the text.
public enum TextError: Error, Equatable, Sendable {
  /// A character that is not allowed, at least not there.
  case invalidCharacter(position: Int)
  /// Too short, too long, or ending inside a byte.
  case invalidLength(position: Int)
  /// Padding that is missing, in excess or forbidden.
  case invalidPadding(position: Int)
  /// Unused bits of the last character that are not zero, so that another text stands for the same bytes.
  case looseBits(position: Int)
  /// More bytes or characters than the limit.
  case tooLong(count: Int, maximum: Int)
}

extension TextError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .invalidCharacter(let position): "invalid character at position \(position)"
    case .invalidLength(let position): "invalid length at position \(position)"
    case .invalidPadding(let position): "invalid padding at position \(position)"
    case .looseBits(let position): "the unused bits of the character at position \(position) are not zero"
    case .tooLong(let count, let maximum): "a length of \(count) exceeds the maximum of \(maximum)"
    }
  }
}
