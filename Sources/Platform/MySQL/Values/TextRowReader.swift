public import Core
import Glibc

/// A converter of a query's rows to the CBOR arrays that `RowImageReader` makes from the binlog.
public final class TextRowReader {
  private enum Method {
    case integer
    case unsigned
    case float
    case double
    case decimal
    case text
    /// Text that is selected as bytes.
    case converted(CharacterSet)
    case bytes
    case bits
  }

  private var methods: [Method] = []
  private var expressions: [String] = []
  /// The expressions to select, so that the text of each value is exact.
  public var selection: String { expressions.joined(separator: ", ") }

  public init(_ columns: [MySQLColumn]) {
    for column in columns {
      let name = MySQLConnection.quoted(column.name)
      var expression = name
      switch column.type {
      case "tinyint", "smallint", "mediumint", "int", "bigint", "year":
        methods.append(column.isUnsigned ? .unsigned : .integer)
      case "float":
        // As text, a single-precision number has six digits only.
        expression = "\(name) + 0e0"
        methods.append(.float)
      case "double":
        // A DOUBLE(M,D) is shown with D decimals, which may be another number than the binlog has.
        expression = "\(name) * 1e0"
        methods.append(.double)
      case "decimal": methods.append(.decimal)
      case "bit": methods.append(.bits)
      case "binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob", "geometry", "vector":
        methods.append(.bytes)
      default: methods.append(.text)
      }
      expressions.append(expression)
    }
  }

  /// A reader for rows that the binlog will change. It converts the text that identifies a row as the binlog's reader does, because the
  /// server converts some characters differently.
  public convenience init(matchingBinlog columns: [MySQLColumn]) throws(MySQLError) {
    self.init(columns)
    let hasKey = columns.contains { $0.keyPosition > 0 }
    for (index, column) in columns.enumerated()
    where !column.characterSet.isEmpty && (column.keyPosition > 0 || !hasKey) {
      expressions[index] = "CAST(\(expressions[index]) AS BINARY)"
      methods[index] = .converted(try CharacterSet(of: column))
    }
  }

  /// Appends the CBOR array of a row to `sink`.
  public func convert(_ row: MySQLRow, to sink: inout ByteSink) throws(MySQLError) {
    try row.bytes.withReadableBytes { bytes throws(MySQLError) in
      var reader = WireReader(bytes)
      sink.reserve(9)
      sink.putHead(4, UInt64(methods.count))
      for method in methods {
        guard let value = try reader.readNullableBytes() else {
          sink.appendNull()
          continue
        }
        switch method {
        case .integer: sink.appendSigned(try Self.number(value))
        case .unsigned: sink.appendUnsigned(try Self.number(value))
        case .float: sink.append(Float(try Self.double(value)))
        case .double: sink.append(try Self.double(value))
        case .decimal: sink.appendText(Self.withoutPadding(value))
        case .text: sink.appendText(value)
        case .converted(let characterSet): try characterSet.append(value, to: &sink)
        case .bytes: sink.appendByteString(value)
        case .bits: sink.appendUnsigned(value.reduce(0) { $0 << 8 | UInt64($1) })
        }
      }
    }
  }

  /// Removes the zeros that ZEROFILL puts before a decimal, which the binlog does not have.
  private static func withoutPadding(_ text: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    var start = 0
    while start + 1 < text.count, text[start] == UInt8(ascii: "0"), text[start + 1] != UInt8(ascii: ".") {
      start += 1
    }
    return UnsafeRawBufferPointer(rebasing: text[start...])
  }

  private static func number<Integer: FixedWidthInteger>(
    _ text: UnsafeRawBufferPointer
  ) throws(MySQLError) -> Integer {
    var value: Integer = 0
    let isNegative = text.first == UInt8(ascii: "-")
    for digit in text.dropFirst(isNegative ? 1 : 0) {
      let (product, overflow) = value.multipliedReportingOverflow(by: 10)
      let digit = Integer(truncatingIfNeeded: digit &- UInt8(ascii: "0"))
      let (next, carry) =
        isNegative ? product.subtractingReportingOverflow(digit) : product.addingReportingOverflow(digit)
      if overflow || carry || digit > 9 { throw .malformed("the number \(String(mysql: text))") }
      value = next
    }
    return value
  }

  private static func double(_ text: UnsafeRawBufferPointer) throws(MySQLError) -> Double {
    guard let value = Double(String(mysql: text)) else {
      throw .malformed("the number \(String(mysql: text))")
    }
    return value
  }
}
