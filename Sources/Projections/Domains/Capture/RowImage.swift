public import CBOR
public import Core

/// A value of a column. Dates, times and decimals are text, as MySQL shows them.
public enum ColumnValue: Hashable, Sendable {
  case null
  case integer(Int64)
  /// Above the range of `integer`.
  case unsigned(UInt64)
  case real(Double)
  case text(String)
  case bytes(ByteBuffer)
}

/// The row images in `RowChanged`: CBOR arrays with an item for each column.
public enum RowImage {
  public static func values(_ image: ByteBuffer) throws(CBORError) -> [ColumnValue] {
    var reader = try CBORReader(image)
    let count = try reader.beginArray()
    var values: [ColumnValue] = []
    // Each item takes a byte at least.
    values.reserveCapacity(min(count ?? 0, image.count))
    while try reader.hasNext() {
      switch try reader.nextKind() {
      case .null:
        try reader.readNull()
        values.append(.null)
      case .unsigned, .negative:
        let (isNegative, argument) = try reader.readIntegerArgument()
        if let magnitude = Int64(exactly: argument) {
          values.append(.integer(isNegative ? ~magnitude : magnitude))
        } else {
          // Servers have no negative numbers of this size.
          values.append(.unsigned(argument))
        }
      case .float: values.append(.real(try reader.readDouble()))
      case .text: values.append(.text(try reader.readText()))
      case .bytes: values.append(.bytes(try reader.readBytes()))
      default:
        // Reading it as null names the position and the expected kind.
        try reader.readNull()
      }
    }
    try reader.finish()
    return values
  }

  /// The image of a row, for rows that do not come from a binlog.
  public static func encode(_ values: [ColumnValue]) -> ByteBuffer {
    var writer = CBORWriter()
    writer.beginArray(count: values.count)
    for value in values {
      switch value {
      case .null: writer.writeNull()
      case .integer(let number): writer.write(number)
      case .unsigned(let number): writer.write(number)
      case .real(let number): writer.write(number)
      case .text(let text): writer.write(text)
      case .bytes(let bytes): writer.write(bytes)
      }
    }
    writer.end()
    return writer.finish()
  }
}
