/// A cursor over a field value, for the grammar that structured fields share (RFC 9110 section 5.6).
package struct FieldScanner {
  private let bytes: [UInt8]
  package private(set) var position = 0

  package init(_ text: some StringProtocol) { bytes = Array(text.utf8) }

  package var isAtEnd: Bool { position == bytes.count }

  /// The next byte without consuming it; nil at the end.
  package var next: UInt8? { position < bytes.count ? bytes[position] : nil }

  /// Skips spaces and tabs.
  package mutating func skipBlanks() {
    while let byte = next, HTTPByte.isBlank(byte) { position += 1 }
  }

  /// Consumes `byte` if it is next.
  package mutating func take(_ byte: Unicode.Scalar) -> Bool {
    guard next == UInt8(ascii: byte) else { return false }
    position += 1
    return true
  }

  /// Consumes and returns bytes while `isIncluded` is true; nil if there are none.
  package mutating func take(while isIncluded: (UInt8) -> Bool) -> String? {
    let start = position
    while let byte = next, isIncluded(byte) { position += 1 }
    return start == position ? nil : String(decoding: bytes[start..<position], as: UTF8.self)
  }

  /// Consumes a token; nil if there is none.
  package mutating func token() -> String? { take(while: HTTPByte.isToken) }

  /// Consumes a decimal number, saturating at the maximum; nil without a digit.
  package mutating func number() -> Int64? {
    let start = position
    var value: Int64 = 0
    while let byte = next, HTTPByte.isDigit(byte) {
      position += 1
      let (tens, over) = value.multipliedReportingOverflow(by: 10)
      let (sum, carry) = tens.addingReportingOverflow(Int64(byte - 0x30))
      value = over || carry ? .max : sum
    }
    return start == position ? nil : value
  }

  /// Consumes a quoted string and returns its content; nil if there is none or it is not terminated.
  ///
  /// - Parameter escapesAnything: a backslash escapes any character (RFC 9110), instead of only quotes and
  ///   backslashes.
  package mutating func quotedString(escapesAnything: Bool = true) -> String? {
    guard take("\"") else { return nil }
    var text: [UInt8] = []
    while let byte = next {
      position += 1
      switch byte {
      case UInt8(ascii: "\""):
        return text.withUnsafeBytes(HTTPFields.text)
      case UInt8(ascii: "\\"):
        guard let escaped = next else { return nil }
        if escapesAnything || escaped == UInt8(ascii: "\"") || escaped == UInt8(ascii: "\\") {
          guard HTTPByte.isFieldValue(escaped) else { return nil }
          position += 1
          text.append(escaped)
        } else {
          text.append(byte)
        }
      default:
        guard HTTPByte.isFieldValue(byte) else { return nil }
        text.append(byte)
      }
    }
    return nil
  }

  /// Consumes a token or quoted string.
  package mutating func word() -> String? {
    next == UInt8(ascii: "\"") ? quotedString() : token()
  }

  /// Consumes parameters, each after a semicolon; nil when one is malformed.
  package mutating func parameters(escapesAnything: Bool = true) -> [(name: String, value: String)]? {
    var parameters: [(name: String, value: String)] = []
    while true {
      skipBlanks()
      guard take(";") else { return parameters }
      skipBlanks()
      // Empty parameters are ignored (RFC 9110 section 5.6.6).
      guard let name = token() else { continue }
      guard take("=") else { return nil }
      let isQuoted = next == UInt8(ascii: "\"")
      guard let value = isQuoted ? quotedString(escapesAnything: escapesAnything) : token() else {
        return nil
      }
      parameters.append((name.lowercasedASCII, value))
    }
  }

  /// Skips the rest of a list member; false at the end.
  package mutating func skipToNextMember() -> Bool {
    while let byte = next {
      if byte == UInt8(ascii: "\"") {
        if quotedString() == nil { position = bytes.count }
      } else {
        position += 1
        if byte == UInt8(ascii: ",") { return true }
      }
    }
    return false
  }
}

extension String {
  /// The text with ASCII letters in lowercase.
  package var lowercasedASCII: String {
    utf8.contains { $0 &- 0x41 < 26 } ? String(decoding: utf8.map(HTTPByte.lowercased), as: UTF8.self) : self
  }
}
