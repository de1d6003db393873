import Core

/// The description of a table that precedes its changes in the binlog.
struct TableMap {
  /// The labels of an enumeration take many times their size in memory.
  static let bytesMaximum = 1 << 20

  let database: String
  let name: String
  let types: [ColumnType]
  let columns: [MySQLColumn]

  /// The id by which the events with the changes refer to the table.
  static func id(of body: UnsafeRawBufferPointer) throws(MySQLError) -> UInt64 {
    var reader = WireReader(body)
    return try reader.readInteger(bytes: 6)
  }

  init(parsing body: UnsafeRawBufferPointer, characterSets: [Int: String], isMariaDB: Bool) throws(MySQLError)
  {
    guard body.count <= Self.bytesMaximum else {
      throw .unsupported("a table definition of \(body.count) bytes")
    }
    var reader = WireReader(body)
    try reader.skip(8)  // id and flags
    database = String(mysql: try reader.readBytes(Int(try reader.read(UInt8.self))))
    try reader.skip(1)
    name = String(mysql: try reader.readBytes(Int(try reader.read(UInt8.self))))
    try reader.skip(1)
    let count = try reader.readLength()
    guard (1...MySQLLimits.columnsMaximum).contains(count) else {
      throw .malformed("a table with \(count) columns")
    }
    let codes = try reader.readBytes(count)
    var metadata = WireReader(try reader.readBytes(try reader.readLength()))
    var types: [ColumnType] = []
    types.reserveCapacity(count)
    for code in codes { types.append(try ColumnType(code, metadata: &metadata)) }
    let nullable = try reader.readBytes((count + 7) / 8)
    self.types = types
    var optional = OptionalMetadata(types, characterSets, isMariaDB: isMariaDB)
    var fields: Set<UInt8> = []
    while !reader.isAtEnd {
      let type: UInt8 = try reader.read()
      guard fields.insert(type).inserted else { throw .malformed("a table map that repeats field \(type)") }
      try optional.read(type, WireReader(try reader.readBytes(try reader.readLength())))
    }
    guard optional.names.count == count else { throw .incompleteRows(setting: "binlog_row_metadata") }
    guard optional.key.count <= count else { throw .malformed("a key with more columns than its table") }
    columns = types.indices.map { index in
      optional.column(index, isNullable: nullable[index / 8] & 1 << (index % 8) != 0)
    }
  }
}

/// The fields that `binlog_row_metadata=FULL` adds to the description of a table.
private struct OptionalMetadata {
  private let types: [ColumnType]
  /// The character set of each collation, by its number.
  private let characterSets: [Int: String]
  private(set) var names: [String] = []
  private var unsigned: Set<Int> = []
  private var collations: [Int: Int] = [:]
  private var labels: [Int: [ByteBuffer]] = [:]
  private var labelCollations: [Int: Int] = [:]
  private(set) var key: [Int] = []
  /// The columns for which collations are listed. MariaDB counts geometries among them.
  private let collated: [Int]

  init(_ types: [ColumnType], _ characterSets: [Int: String], isMariaDB: Bool) {
    self.types = types
    self.characterSets = characterSets
    collated = types.indices.filter { types[$0].isCharacter || isMariaDB && types[$0].kind == .geometry }
  }

  private func columns(where condition: (ColumnType) -> Bool) -> [Int] {
    types.indices.filter { condition(types[$0]) }
  }

  private var labelled: [Int] { columns { $0.kind == .enumeration || $0.kind == .set } }

  mutating func read(_ type: UInt8, _ reader: consuming WireReader) throws(MySQLError) {
    switch type {
    case 1:
      let numeric = columns(where: \.isNumeric)
      let bits = reader.readRemaining()
      for (index, column) in numeric.enumerated() where index / 8 < bits.count {
        if bits[index / 8] & 0x80 >> (index % 8) != 0 { unsigned.insert(column) }
      }
    case 2: collations = try Self.defaults(&reader, collated)
    case 3: collations = try Self.list(&reader, collated)
    case 4:
      while !reader.isAtEnd {
        names.append(try String(mysqlName: try reader.readBytes(try reader.readLength())))
      }
    case 5: try readLabels(&reader, columns { $0.kind == .set })
    case 6: try readLabels(&reader, columns { $0.kind == .enumeration })
    case 8: while !reader.isAtEnd { key.append(try reader.readLength()) }
    case 9:
      while !reader.isAtEnd {
        key.append(try reader.readLength())
        _ = try reader.readLength()  // the length of the prefix
      }
    case 10: labelCollations = try Self.defaults(&reader, labelled)
    case 11: labelCollations = try Self.list(&reader, labelled)
    default: break
    }
  }

  /// A collation for most columns, and the exceptions.
  private static func defaults(_ reader: inout WireReader, _ columns: [Int]) throws(MySQLError) -> [Int: Int]
  {
    let usual = try reader.readLength()
    var collations = Dictionary(uniqueKeysWithValues: columns.map { ($0, usual) })
    while !reader.isAtEnd {
      let index = try reader.readLength()
      let collation = try reader.readLength()
      if index < columns.count { collations[columns[index]] = collation }
    }
    return collations
  }

  private static func list(_ reader: inout WireReader, _ columns: [Int]) throws(MySQLError) -> [Int: Int] {
    var collations: [Int: Int] = [:]
    for column in columns where !reader.isAtEnd { collations[column] = try reader.readLength() }
    return collations
  }

  private mutating func readLabels(_ reader: inout WireReader, _ columns: [Int]) throws(MySQLError) {
    for column in columns where !reader.isAtEnd {
      var values: [ByteBuffer] = []
      for _ in 0..<(try reader.readLength()) {
        values.append(ByteBuffer(copying: try reader.readBytes(try reader.readLength())))
      }
      labels[column] = values
    }
  }

  private func characterSet(_ collation: Int?) -> String {
    collation.flatMap { characterSets[$0] } ?? "utf8mb4"
  }

  func column(_ index: Int, isNullable: Bool) -> MySQLColumn {
    let type = types[index]
    let characterSet = type.isCharacter ? characterSet(collations[index]) : "binary"
    var column = MySQLColumn(name: names[index], type: Self.name(type, isBinary: characterSet == "binary"))
    column.isUnsigned = unsigned.contains(index) && type.kind != .year
    column.isNullable = isNullable
    switch type.kind {
    case .newDecimal:
      column.size = type.size
      column.decimals = type.decimals
    case .bit, .timestamp2, .dateTime2, .time2: column.size = type.size
    case .string where column.type == "binary": column.size = type.size
    case .enumeration, .set: column.labels = texts(labels[index] ?? [], labelCollations[index])
    default: break
    }
    if type.isCharacter && characterSet != "binary" { column.characterSet = characterSet }
    // The size of a compressed column includes a header of one byte.
    column.setLength(bytes: type.kind == .varCharCompressed ? type.size - 1 : type.size)
    column.keyPosition = (key.firstIndex(of: index) ?? -1) + 1
    return column
  }

  private func texts(_ labels: [ByteBuffer], _ collation: Int?) -> [String] {
    let converter = try? CharacterSet(characterSet(collation))
    return labels.map { label in
      label.withReadableBytes { bytes in
        guard let converter, let text = try? converter.text(bytes) else { return String(mysql: bytes) }
        return text
      }
    }
  }

  /// The name that information_schema has for a type.
  private static func name(_ type: ColumnType, isBinary: Bool) -> String {
    switch type.kind {
    case .tiny: "tinyint"
    case .short: "smallint"
    case .int24: "mediumint"
    case .long: "int"
    case .longLong: "bigint"
    case .float: "float"
    case .double: "double"
    case .decimal, .newDecimal: "decimal"
    case .null: "null"
    case .timestamp, .timestamp2: "timestamp"
    case .dateTime, .dateTime2: "datetime"
    case .time, .time2: "time"
    case .date, .newDate: "date"
    case .year: "year"
    case .bit: "bit"
    case .json: "json"
    case .vector: "vector"
    case .geometry: "geometry"
    case .enumeration: "enum"
    case .set: "set"
    case .varChar, .varString, .varCharCompressed: isBinary ? "varbinary" : "varchar"
    case .string: isBinary ? "binary" : "char"
    case .tinyBlob, .mediumBlob, .longBlob, .blob, .blobCompressed:
      switch type.size {
      case 1: isBinary ? "tinyblob" : "tinytext"
      case 2: isBinary ? "blob" : "text"
      case 3: isBinary ? "mediumblob" : "mediumtext"
      default: isBinary ? "longblob" : "longtext"
      }
    }
  }
}
