import Glibc

/// The limit of consecutive combining marks in text from outside, like that of stream-safe text in UAX #15.
///
/// Hashing, comparing or splitting a `String` normalizes it, which takes quadratic time in the length of such a run: many minutes
/// for two megabytes. Requests are checked with this type. Content is never refused, and is compared with `hasSameBytes`.
public enum CombiningMarks {
  @inlinable public static var runMaximum: Int { 256 }
  /// The end of an error message, after "has".
  public static let excess = "more than \(runMaximum) combining marks in a row"

  @inlinable
  public static func exceedLimit(in text: String) -> Bool {
    // A mark has two bytes at least.
    text.utf8.count > 2 * runMaximum && hasLongRun(text)
  }

  @usableFromInline
  static func hasLongRun(_ text: String) -> Bool {
    if text.utf8Span.isKnownASCII { return false }
    let bytes = text.utf8
    let scalars = text.unicodeScalars
    var position = bytes.startIndex
    // A run that is too long is longer than a step, so ordinary text costs one lookup for each step.
    while let probe = bytes.index(position, offsetBy: runMaximum, limitedBy: bytes.endIndex) {
      position = probe
      while position < bytes.endIndex, UTF8.isContinuation(bytes[position]) {
        bytes.formIndex(after: &position)
      }
      let after = scalars[position...].prefix(while: isMark)
      if after.isEmpty { continue }
      if after.count + scalars[..<position].reversed().prefix(while: isMark).count > runMaximum {
        return true
      }
      position = after.endIndex
    }
    return false
  }

  private static func isMark(_ scalar: Unicode.Scalar) -> Bool {
    switch scalar.value {
    case ..<0x300: false
    // These Tibetan vowels have no combining class, but decompose into two marks that have one.
    case 0xf73, 0xf75, 0xf81: true
    default: scalar.properties.canonicalCombiningClass != .notReordered
    }
  }
}

extension String {
  /// Equality without normalization, which takes linear time for any text.
  @inlinable
  public func hasSameBytes(as other: String) -> Bool {
    utf8.count == other.utf8.count && (isEmpty || matches(equallyLong: other))
  }

  @usableFromInline
  func matches(equallyLong other: String) -> Bool {
    var left = self
    var right = other
    return left.withUTF8 { left in
      right.withUTF8 { memcmp(left.baseAddress!, $0.baseAddress!, $0.count) == 0 }
    }
  }

  /// Hashes the text for an equality that uses `hasSameBytes`.
  public func hashBytes(into hasher: inout Hasher) {
    var text = self
    text.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
    // No text contains this byte, so it separates consecutive ones.
    hasher.combine(0xff as UInt8)
  }
}
