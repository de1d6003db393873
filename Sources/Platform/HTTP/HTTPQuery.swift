import Core

/// The parameters of a query or a URL-encoded form, `a=1&b=x+y`, in order. Names may repeat.
public struct HTTPQuery: Sendable {
  public static let parametersMaximum = 1000

  /// Decoded names and values; the value is empty for a parameter without `=`.
  public let parameters: [(name: String, value: String)]

  public init() { parameters = [] }

  /// Parses `bytes`, the part after the question mark.
  ///
  /// - Throws: 400 for an invalid escape, invalid UTF-8 or more than `limit` parameters.
  public init(_ bytes: UnsafeRawBufferPointer, limit: Int = parametersMaximum) throws(HTTPError) {
    var parameters: [(name: String, value: String)] = []
    for part in bytes.split(separator: UInt8(ascii: "&")) {
      guard parameters.count < limit else {
        throw .badRequest(code: "too_many_parameters", "the query has more than \(limit) parameters")
      }
      let equals = part.firstIndex(of: UInt8(ascii: "=")) ?? part.endIndex
      let name = UnsafeRawBufferPointer(rebasing: part[..<equals])
      let value = UnsafeRawBufferPointer(rebasing: part[equals...].dropFirst())
      guard let name = PercentEncoding.decode(name, plusIsSpace: true),
        let value = PercentEncoding.decode(value, plusIsSpace: true)
      else {
        throw .badRequest(
          code: "malformed_query", "the query has an invalid escape or too many combining marks")
      }
      parameters.append((name, value))
    }
    self.parameters = parameters
  }

  public subscript(name: String) -> String? { parameters.first { $0.name == name }?.value }

  public func values(of name: String) -> [String] {
    parameters.compactMap { $0.name == name ? $0.value : nil }
  }
}

/// Percent-encoding of targets, queries and forms (RFC 3986 section 2.1).
public enum PercentEncoding {
  /// Decodes `bytes`; nil for an incomplete escape, invalid UTF-8, or text that exceeds the limit of `CombiningMarks`.
  ///
  /// - Parameter plusIsSpace: decodes `+` to a space, as forms require.
  public static func decode(_ bytes: UnsafeRawBufferPointer, plusIsSpace: Bool = false) -> String? {
    var isValid = true
    let text = String(unsafeUninitializedCapacity: bytes.count) { output in
      guard let count = decode(bytes, plusIsSpace: plusIsSpace, into: output) else {
        isValid = false
        return 0
      }
      // The initializer would repair invalid UTF-8, and two targets would become the same text.
      if Unicode.UTF8.isValid(UnsafeBufferPointer(rebasing: output[..<count])) { return count }
      isValid = false
      return 0
    }
    return isValid && !CombiningMarks.exceedLimit(in: text) ? text : nil
  }

  private static func decode(
    _ bytes: UnsafeRawBufferPointer, plusIsSpace: Bool, into output: UnsafeMutableBufferPointer<UInt8>
  ) -> Int? {
    var index = 0
    var count = 0
    while index < bytes.count {
      var byte = bytes[index]
      index += 1
      if byte == UInt8(ascii: "%") {
        guard index + 2 <= bytes.count, let high = HTTPByte.hexValue(bytes[index]),
          let low = HTTPByte.hexValue(bytes[index + 1])
        else { return nil }
        byte = high << 4 | low
        index += 2
      } else if plusIsSpace && byte == UInt8(ascii: "+") {
        byte = 0x20
      }
      output[count] = byte
      count += 1
    }
    return count
  }

  /// Escapes everything but letters, digits and `-._~`, so that the result is safe in any part of a URI.
  public static func encode(_ text: String) -> String {
    let digits: StaticString = "0123456789ABCDEF"
    var encoded = ByteBuffer(capacity: text.utf8.count)
    for byte in text.utf8 {
      if HTTPByte.isUnreserved(byte) {
        encoded.append(byte)
      } else {
        encoded.append(UInt8(ascii: "%"))
        encoded.append(digits.utf8Start[Int(byte >> 4)])
        encoded.append(digits.utf8Start[Int(byte & 15)])
      }
    }
    return encoded.withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }
}

extension Unicode.UTF8 {
  static func isValid(_ bytes: UnsafeBufferPointer<UInt8>) -> Bool {
    if bytes.allSatisfy({ $0 < 0x80 }) { return true }
    return String(validating: bytes, as: UTF8.self) != nil
  }
}
