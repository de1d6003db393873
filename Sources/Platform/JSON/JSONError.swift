/// A position in a JSON document. It is computed for errors only, so that reading never counts lines.
public struct JSONPosition: Equatable, Sendable {
  /// Bytes from the start of the document, from 0.
  public let offset: Int
  /// The line, from 1; lines end with a line feed.
  public let line: Int
  /// The character (Unicode scalar) within the line, from 1.
  public let column: Int

  public init(offset: Int, line: Int, column: Int) {
    self.offset = offset
    self.line = line
    self.column = column
  }

  init(of offset: Int, in bytes: UnsafeRawBufferPointer) {
    var line = 1
    var column = 1
    for byte in bytes.prefix(offset) {
      if byte == UInt8(ascii: "\n") {
        line += 1
        column = 1
      } else if byte & 0xc0 != 0x80 {
        column += 1
      }
    }
    self.init(offset: offset, line: line, column: column)
  }
}

/// A malformed document, or a value that was refused.
public struct JSONError: Error, Equatable, Sendable {
  public enum Reason: Equatable, Sendable {
    /// The document ends inside a value.
    case unexpectedEnd
    /// Something other than a value.
    case expectedValue
    /// Something other than the key of a member.
    case expectedKey
    /// Something other than the colon after a key.
    case expectedColon
    /// Something other than a comma or the container's end.
    case expectedCommaOrEnd
    /// A raw control character inside a string.
    case controlCharacter
    /// An escape that RFC 8259 does not define.
    case badEscape
    /// `\uD800` … `\uDFFF` that is not half of a pair.
    case loneSurrogate
    /// Bytes that are not UTF-8.
    case invalidUTF8
    /// A malformed number.
    case badNumber
    /// A number that the requested type cannot hold.
    case numberOutOfRange
    /// A number with a fraction or an exponent where an integer is expected.
    case notAnInteger
    /// NaN or an infinity, which JSON cannot represent.
    case notFinite
    /// A value of another kind than expected.
    case wrongKind(expected: JSONKind, found: JSONKind)
    /// A key that the same object already has.
    case duplicateKey
    /// Something other than white space after the document.
    case trailingBytes
    /// More nested containers than `JSONLimits.depthMaximum`.
    case tooDeep
    /// A string of more bytes than `JSONLimits.stringBytesMaximum`.
    case stringTooLong
    /// A string that `JSONLimits.limitsMarks` refuses.
    case tooManyMarks
    /// A number of more bytes than `JSONLimits.numberBytesMaximum`.
    case numberTooLong
    /// More values than `JSONLimits.valuesMaximum`.
    case tooManyValues
    /// A document of more bytes than `JSONLimits.documentBytesMaximum`.
    case documentTooLong
  }

  public let reason: Reason
  /// The first byte that could not be accepted, or the start of the value that was refused.
  public let position: JSONPosition

  public init(_ reason: Reason, at position: JSONPosition) {
    self.reason = reason
    self.position = position
  }
}

extension JSONError: CustomStringConvertible {
  public var description: String {
    "JSON refused at line \(position.line), column \(position.column) (byte \(position.offset)): \(reason)"
  }
}

/// The kinds of JSON value.
public enum JSONKind: UInt8, Equatable, Sendable {
  case null
  case bool
  case number
  case string
  case array
  case object
}
