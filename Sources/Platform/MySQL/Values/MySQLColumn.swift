/// A column as its values need it. The server's catalogue and the binlog describe it alike.
public struct MySQLColumn: Hashable, Sendable {
  public var name: String
  /// The type without its parameters, as in information_schema: "int", "varchar", "datetime".
  public var type: String
  public var isUnsigned = false
  public var isNullable = true
  /// The digits of a decimal, the bits of a bit field, the bytes of a binary string of fixed length, or the fraction digits of a
  /// time; 0 for other types.
  public var size = 0
  /// The digits of a decimal after the point.
  public var decimals = 0
  /// The maximum number of characters of a `char` or `varchar`; 0 for other types.
  public var length = 0
  /// The character set of a text column; empty for others.
  public var characterSet = ""
  /// The values of an enumeration or a set.
  public var labels: [String] = []
  /// The position in the primary key, from 1; 0 if it does not belong to it.
  public var keyPosition = 0

  public init(name: String, type: String) {
    self.name = name
    self.type = type
  }
}

extension MySQLColumn {
  static let integerTypes = ["tinyint", "smallint", "mediumint", "int", "bigint"]
  static let geometryTypes: Set<String> = [
    "geometry", "point", "linestring", "polygon", "multipoint", "multilinestring", "multipolygon",
    "geometrycollection", "geomcollection",
  ]

  /// A column from a row of information_schema.columns, in the order of `catalogueFields`.
  init(catalogue row: [String?]) throws(MySQLError) {
    guard row.count == 9, let name = row[0], let type = row[1], let definition = row[2] else {
      throw .malformed("a column without a name in information_schema")
    }
    self.init(name: name, type: Self.geometryTypes.contains(type) ? "geometry" : type)
    isNullable = row[3] == "YES"
    func number(_ text: String?) -> Int { text.flatMap { Int($0) } ?? 0 }
    switch type {
    case "decimal":
      size = number(row[4])
      decimals = number(row[5])
    case "bit": size = number(row[4])
    case "binary": size = number(row[6])
    case "time", "datetime", "timestamp": size = number(row[7])
    case "enum", "set": labels = Self.labels(in: definition)
    default: characterSet = row[8] ?? ""
    }
    setLength(bytes: number(row[6]))
    // MariaDB's types for addresses and UUIDs have a character set there, which their values do not need.
    if ["uuid", "inet4", "inet6", "json", "vector"].contains(type) { characterSet = "" }
    isUnsigned = type != "year" && definition.contains(" unsigned") && labels.isEmpty
  }

  var hasLength: Bool { type == "char" || type == "varchar" }

  /// Sets `length` from the size in bytes, which is all that the binlog has.
  mutating func setLength(bytes: Int) {
    guard hasLength else { return }
    let characterBytes =
      switch characterSet {
      case "utf8mb4", "utf16", "utf16le", "utf32", "gb18030": 4
      case "utf8", "utf8mb3", "ujis", "eucjpms": 3
      case "ucs2", "big5", "cp932", "euckr", "gb2312", "gbk", "sjis": 2
      default: 1
      }
    length = bytes / characterBytes
  }

  /// The fields for `init(catalogue:)`. MySQL 8 names them in capitals.
  static let catalogueFields = """
    COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, IS_NULLABLE, NUMERIC_PRECISION, NUMERIC_SCALE, CHARACTER_OCTET_LENGTH, \
    DATETIME_PRECISION, CHARACTER_SET_NAME
    """

  /// The values in a definition such as `enum('a','it''s')`.
  static func labels(in definition: String) -> [String] {
    var labels: [String] = []
    var current: String?
    var isQuote = false
    for character in definition {
      if isQuote {
        isQuote = false
        if character == "'" {
          current?.append("'")
          continue
        }
        if let label = current { labels.append(label) }
        current = nil
      } else if character == "'" {
        if current == nil { current = "" } else { isQuote = true }
        continue
      }
      current?.append(character)
    }
    return labels
  }
}
