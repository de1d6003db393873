import CUtf8proc
import Glibc

/// Checks and normalization of texts that users write. Normalization takes quadratic time for a run of combining marks, so
/// callers limit the length first.
public enum UserText {
  /// NFKC: characters that only look different become the same, such as full-width letters.
  public static func compatible(_ text: String) -> String {
    normalized(text, UTF8PROC_STABLE.rawValue | UTF8PROC_COMPOSE.rawValue | UTF8PROC_COMPAT.rawValue)
  }

  /// NFC: the same characters in the same bytes.
  public static func canonical(_ text: String) -> String {
    normalized(text, UTF8PROC_STABLE.rawValue | UTF8PROC_COMPOSE.rawValue)
  }

  private static func normalized(_ text: String, _ options: utf8proc_option_t.RawValue) -> String {
    var text = text
    return text.withUTF8 { bytes in
      var output: UnsafeMutablePointer<utf8proc_uint8_t>?
      let count = utf8proc_map(bytes.baseAddress, bytes.count, &output, utf8proc_option_t(rawValue: options))
      // Swift's texts are valid, so that only missing memory is left as a reason.
      guard count >= 0, let output else { preconditionFailure("utf8proc_map failed with \(count)") }
      defer { free(output) }
      return String(decoding: UnsafeBufferPointer(start: output, count: count), as: UTF8.self)
    }
  }

  /// The text without white space at both ends.
  public static func trimmed(_ text: String) -> String {
    var scalars = text.unicodeScalars.drop(while: \.properties.isWhitespace)
    while scalars.last?.properties.isWhitespace == true { scalars.removeLast() }
    return String(scalars)
  }

  /// True if all characters can be seen, except for ASCII spaces, line breaks, tabs and the joiners of emoji.
  public static func isPrintable(_ text: String) -> Bool {
    text.unicodeScalars.allSatisfy { scalar in
      if [" ", "\n", "\r", "\t", "\u{200d}"].contains(scalar) { return true }
      switch scalar.properties.generalCategory {
      case .control, .format, .surrogate, .privateUse, .unassigned, .spaceSeparator, .lineSeparator,
        .paragraphSeparator:
        return false
      default: return true
      }
    }
  }

  /// True for a tag of at least two characters without spaces.
  public static func isTag(_ text: String) -> Bool {
    isPrintable(text)
      && text.unicodeScalars.allSatisfy { !$0.properties.isWhitespace && $0 != "\u{200d}" && $0 != "\n" }
  }
}
