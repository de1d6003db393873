/// The type of a column in the binlog, with the details that its values need.
public struct ColumnType: Hashable, Sendable {
  public enum Kind: UInt8, Sendable {
    case decimal = 0
    case tiny = 1
    case short = 2
    case long = 3
    case float = 4
    case double = 5
    case null = 6
    case timestamp = 7
    case longLong = 8
    case int24 = 9
    case date = 10
    case time = 11
    case dateTime = 12
    case year = 13
    case newDate = 14
    case varChar = 15
    case bit = 16
    case timestamp2 = 17
    case dateTime2 = 18
    case time2 = 19
    /// MariaDB's columns with the attribute COMPRESSED.
    case blobCompressed = 140
    case varCharCompressed = 141
    case vector = 242
    case json = 245
    case newDecimal = 246
    case enumeration = 247
    case set = 248
    case tinyBlob = 249
    case mediumBlob = 250
    case longBlob = 251
    case blob = 252
    case varString = 253
    case string = 254
    case geometry = 255
  }

  public var kind: Kind
  /// The most bytes of a string, the digits of a decimal, the bits of a bit field, the fraction digits of a time, or the bytes of a
  /// length or a number.
  public var size: Int
  /// The digits of a decimal after the point.
  public var decimals = 0

  /// Reads the metadata that the binlog has for a type.
  init(_ code: UInt8, metadata: inout WireReader) throws(MySQLError) {
    guard let kind = Kind(rawValue: code) else { throw .unsupported("column type \(code)") }
    self.kind = kind
    switch kind {
    case .float, .double, .blob, .tinyBlob, .mediumBlob, .longBlob, .blobCompressed, .json, .geometry,
      .vector,
      .timestamp2, .dateTime2, .time2:
      size = Int(try metadata.read(UInt8.self))
    case .varChar, .varString, .varCharCompressed: size = Int(try metadata.read(UInt16.self))
    case .bit:
      let bits = Int(try metadata.read(UInt8.self))
      size = Int(try metadata.read(UInt8.self)) * 8 + bits
    case .newDecimal:
      size = Int(try metadata.read(UInt8.self))
      decimals = Int(try metadata.read(UInt8.self))
    case .string, .enumeration, .set:
      // Two bits of the length are stored inverted in the byte of the real type.
      let first = try metadata.read(UInt8.self)
      let second = Int(try metadata.read(UInt8.self))
      if first & 0x30 != 0x30 {
        size = second | Int(first & 0x30 ^ 0x30) << 4
        self.kind = .string
      } else {
        size = second
        guard let real = Kind(rawValue: first), [.string, .varString, .enumeration, .set].contains(real)
        else {
          throw .unsupported("column type \(first)")
        }
        self.kind = real
      }
    case .decimal, .tiny, .short, .long, .null, .timestamp, .longLong, .int24, .date, .time, .dateTime, .year,
      .newDate:
      size = 0
    }
    guard sizes.contains(size), decimals <= size else {
      throw .malformed("a column of type \(self.kind) and size \(size)")
    }
  }

  /// The sizes that the kind can have. `RowImageReader` relies on them.
  private var sizes: ClosedRange<Int> {
    switch kind {
    case .blob, .tinyBlob, .mediumBlob, .longBlob, .blobCompressed, .json, .geometry, .vector: 1...4
    case .timestamp2, .dateTime2, .time2: 0...6
    case .enumeration: 1...2
    case .set: 1...8
    case .bit: 0...64
    case .newDecimal: 1...65
    default: 0...Int(UInt16.max)
    }
  }

  /// True for types of which the binlog says whether they are unsigned. Years are among them.
  var isNumeric: Bool {
    switch kind {
    case .tiny, .short, .int24, .long, .longLong, .float, .double, .newDecimal, .year: true
    default: false
    }
  }

  /// True for types of which the binlog names the collation. Binary strings have one, too.
  var isCharacter: Bool {
    switch kind {
    case .string, .varString, .varChar, .varCharCompressed, .blob, .tinyBlob, .mediumBlob, .longBlob,
      .blobCompressed:
      true
    default: false
    }
  }
}
