public import Core
import JSON

/// A change in a message of Debezium's MySQL connector, in JSON with or without schemas.
public struct DebeziumChange: Sendable {
  /// A message that Debezium's JSON converter has not written.
  public struct Failure: Error, Equatable, Sendable {
    public let reason: String
  }

  public let database: String
  public let table: String
  /// The transaction, or the snapshot, that the change belongs to.
  public let transaction: Varve_Canal_V1_TransactionBegan
  /// The place of the change in the binlog.
  public let offset: UInt64
  public let row: UInt32
  /// True if all rows of the table were removed.
  public let isTruncation: Bool

  private let key: [String]
  /// The types that the schemas tell; nil for messages without schemas.
  private let schema: [Varve_Canal_V1_Column]?
  private let before: JSONObject?
  private let after: JSONObject?

  /// Nil for messages that are no changes, such as tombstones.
  public init?(key: ByteBuffer?, value: ByteBuffer?) throws(Failure) {
    guard let value, !value.isEmpty else { return nil }
    let message = try Self.parse(value)
    let key = try key.map { bytes throws(Failure) in try Self.parse(bytes) }
    let payload = message["payload"] ?? message
    guard case .object = payload, let source = payload["source"], let operation = payload["op"]?.string else {
      throw Failure(reason: "no members source and op")
    }
    let rows: [JSONValue?] = [payload["before"], payload["after"], key?["payload"] ?? key]
    let columns: [JSONObject.Member] = rows.flatMap { $0?.object?.members ?? [] }
    let names: [JSONValue?] = [
      payload["op"], source["db"], source["table"], source["gtid"], source["file"], message["schema"],
    ]
    if names.contains(where: { $0?.hasTooManyMarks == true })
      || columns.contains(where: { CombiningMarks.exceedLimit(in: $0.key) })
    {
      throw Failure(reason: "a name has \(CombiningMarks.excess)")
    }
    guard let database = source["db"]?.string, let table = source["table"]?.string else { return nil }
    self.database = database
    self.table = table
    isTruncation = operation == "t"
    before = payload["before"]?.object
    after = payload["after"]?.object
    if before == nil && after == nil && !isTruncation { return nil }
    self.key = (key?["payload"] ?? key)?.object?.members.map(\.key) ?? []
    schema = Self.schema(message["schema"])

    func number(_ name: String) -> Int64 { source[name]?.number?.int64 ?? 0 }
    offset = UInt64(clamping: number("pos"))
    row = UInt32(clamping: number("row"))
    var transaction = Varve_Canal_V1_TransactionBegan()
    transaction.gtid = source["gtid"]?.string ?? ""
    transaction.file = source["file"]?.string ?? ""
    transaction.serverID = UInt32(clamping: number("server_id"))
    transaction.threadID = UInt32(clamping: number("thread"))
    transaction.isSnapshot = operation == "r"
    transaction.timeUs = number("ts_us") != 0 ? number("ts_us") : Self.microseconds(number("ts_ms")) ?? 0
    // Only global ids tell where a transaction begins.
    transaction.offset = transaction.gtid.isEmpty ? offset : 0
    self.transaction = transaction
  }

  /// Nil if the result is out of range.
  fileprivate static func microseconds(_ milliseconds: Int64) -> Int64? {
    let (product, overflow) = milliseconds.multipliedReportingOverflow(by: 1000)
    return overflow ? nil : product
  }

  private static func parse(_ bytes: ByteBuffer) throws(Failure) -> JSONValue {
    do throws(JSONError) { return try JSONValue(parsing: bytes.readable) } catch {
      throw Failure(reason: "no JSON, as Debezium's JSON converter writes it: \(error)")
    }
  }

  // MARK: Columns

  private static func schema(_ schema: JSONValue?) -> [Varve_Canal_V1_Column]? {
    let rows = schema?["fields"]?.array?.first { $0["field"]?.string == "after" }
    return rows?["fields"]?.array?.map { Varve_Canal_V1_Column(schema: $0) }
  }

  /// The columns of the table. Without schemas, types are those of the values so far.
  ///
  /// - Parameter known: those of the table's current description.
  public func columns(after known: [Varve_Canal_V1_Column]) -> [Varve_Canal_V1_Column] {
    var columns = schema ?? []
    if schema == nil {
      // A row that was deleted may have had other columns than the next one.
      for member in (after ?? before)?.members ?? [] {
        let old = known.first { $0.name == member.key }?.type ?? Self.unknownType
        var column = Varve_Canal_V1_Column()
        column.name = member.key
        column.type = Self.type(old, or: Self.type(of: member.value))
        if column.type == "bit" { column.size = 1 }
        column.isNullable = true
        columns.append(column)
      }
    }
    for index in columns.indices {
      columns[index].keyPosition = UInt32((key.firstIndex(of: columns[index].name) ?? -1) + 1)
      if columns[index].keyPosition > 0 { columns[index].isNullable = false }
    }
    return columns
  }

  /// The type of a column without values.
  private static let unknownType = "null"

  private static func type(of value: JSONValue) -> String {
    switch value {
    case .null: unknownType
    case .bool: "bit"
    case .number(let number): number.int64 != nil && !number.text.contains(".") ? "bigint" : "double"
    case .string: "text"
    case .object(let object): object["wkb"] != nil ? "geometry" : "json"
    case .array: "json"
    }
  }

  /// The type for values of both types.
  private static func type(_ old: String, or new: String) -> String {
    if old == new || new == unknownType { return old }
    if old == unknownType { return new }
    return Set([old, new]) == ["bigint", "double"] ? "double" : "text"
  }

  // MARK: Rows

  /// The event for the change.
  ///
  /// - Parameters:
  ///   - table: the number of the table's description.
  ///   - columns: those of the description.
  public func event(
    table: UInt32, columns: [Varve_Canal_V1_Column]
  ) throws(Failure) -> Varve_Canal_V1_RowChanged {
    var event = Varve_Canal_V1_RowChanged()
    event.table = table
    event.offset = offset
    event.row = row
    if let before { event.before = try Self.image(before, columns) }
    if let after { event.after = try Self.image(after, columns) }
    return event
  }

  private static func image(
    _ object: JSONObject, _ columns: [Varve_Canal_V1_Column]
  ) throws(Failure) -> ByteBuffer {
    var members: [String: JSONValue] = [:]
    for member in object.members { members[member.key] = member.value }
    var values: [ColumnValue] = []
    values.reserveCapacity(columns.count)
    for column in columns {
      let json = members[column.name] ?? .null
      guard let value = ColumnValue(json, column) else {
        throw Failure(
          reason: "the value of \(column.name) is not a valid \(column.type): \(json.text().prefix(100))")
      }
      values.append(value)
    }
    return RowImage.encode(values)
  }
}

extension DebeziumChange.Failure: CustomStringConvertible {
  public var description: String { reason }
}

extension Varve_Canal_V1_Column {
  /// - Parameter schema: a field of a schema in Kafka Connect's notation.
  fileprivate init(schema: JSONValue) {
    self.init()
    name = schema["field"]?.string ?? ""
    isNullable = schema["optional"]?.bool ?? true
    func parameter(_ name: String) -> UInt32 {
      schema["parameters"]?[name]?.string.flatMap { UInt32($0) } ?? 0
    }
    let kind = schema["name"]?.string ?? ""
    switch kind {
    case "io.debezium.time.Date": type = "date"
    case "io.debezium.time.Timestamp":
      type = "datetime"
      size = 3
    case "io.debezium.time.MicroTimestamp":
      type = "datetime"
      size = 6
    case "io.debezium.time.ZonedTimestamp":
      type = "timestamp"
      size = 6
    case "io.debezium.time.MicroTime":
      type = "time"
      size = 6
    case "io.debezium.time.Year": type = "year"
    case "io.debezium.data.Json": type = "json"
    case "io.debezium.data.Bits":
      type = "bit"
      size = parameter("length")
    case "io.debezium.data.Enum", "io.debezium.data.EnumSet":
      type = kind.hasSuffix("Set") ? "set" : "enum"
      labels = (schema["parameters"]?["allowed"]?.string ?? "").split(separator: ",").map(String.init)
    case "org.apache.kafka.connect.data.Decimal":
      type = "decimal"
      size = parameter("connect.decimal.precision")
      decimals = parameter("scale")
    case _ where kind.hasPrefix("io.debezium.data.geometry."): type = "geometry"
    default:
      switch schema["type"]?.string {
      case "boolean":
        type = "bit"
        size = 1
      case "int8", "int16": type = "smallint"
      case "int32": type = "int"
      case "int64": type = "bigint"
      case "float", "float32": type = "float"
      case "double", "float64": type = "double"
      case "bytes": type = "blob"
      case "string": type = "text"
      default: type = "json"
      }
    }
  }
}

extension ColumnValue {
  /// Reads a value of a message; nil if it is not of the column's type.
  fileprivate init?(_ json: JSONValue, _ column: Varve_Canal_V1_Column) {
    if case .null = json {
      self = .null
      return
    }
    let value: ColumnValue? =
      switch column.type {
      case "date": json.number?.int64.map { .text(DebeziumTime.date(days: $0)) }
      case "datetime":
        json.number?.int64.flatMap { column.size > 3 ? $0 : DebeziumChange.microseconds($0) }
          .map { .text(DebeziumTime.dateTime(microseconds: $0, digits: Int(column.size))) }
      case "time": json.number?.int64.map { .text(DebeziumTime.time(microseconds: $0)) }
      case "timestamp":
        json.string.map { text in .text(String(text.map { $0 == "T" ? " " : $0 }.filter { $0 != "Z" })) }
      case "decimal":
        Self.bytes(json).flatMap { Self.decimal($0, digits: Int(column.decimals)) }.map { .text($0) }
      case "bit": Self.bits(json)
      case "smallint", "int", "bigint", "year": json.number?.int64.map { .integer($0) }
      case "float", "double": json.number.flatMap { Double($0.text) }.map { .real($0) }
      case "blob": Self.bytes(json).map { .bytes(ByteBuffer($0)) }
      case "geometry": Self.geometry(json)
      // Types that no schema tells: objects stay as they are, other values become text.
      default: .text(json.string ?? json.text())
      }
    guard let value else { return nil }
    self = value
  }

  private static func bytes(_ json: JSONValue) -> [UInt8]? {
    guard let text = json.string, let bytes = try? Base64.standard.decode(text) else { return nil }
    return bytes.withReadableBytes { Array($0) }
  }

  private static func bits(_ json: JSONValue) -> ColumnValue? {
    if let value = json.bool { return .integer(value ? 1 : 0) }
    // Least significant byte first.
    guard let bytes = bytes(json), bytes.count <= 8 else { return nil }
    return .integer(Int64(bitPattern: bytes.reversed().reduce(0) { $0 << 8 | UInt64($1) }))
  }

  /// MySQL's geometries are the id of the reference system and the well-known binary form.
  private static func geometry(_ json: JSONValue) -> ColumnValue? {
    guard let form = json["wkb"].flatMap(bytes) else { return nil }
    let system = UInt32(clamping: json["srid"]?.number?.int64 ?? 0)
    return .bytes(ByteBuffer((0..<4).map { UInt8(truncatingIfNeeded: system >> (8 * $0)) } + form))
  }

  /// The decimal digits of an integer in two's complement, most significant byte first.
  ///
  /// - Parameter digits: those after the point.
  private static func decimal(_ bytes: [UInt8], digits: Int) -> String? {
    guard max(bytes.count, digits) <= DebeziumEncoder.decimalBytesMaximum else { return nil }
    let isNegative = bytes.first.map { $0 >= 0x80 } ?? false
    var magnitude = bytes
    if isNegative {
      var carry: UInt16 = 1
      for index in magnitude.indices.reversed() {
        let value = UInt16(~magnitude[index]) + carry
        magnitude[index] = UInt8(truncatingIfNeeded: value)
        carry = value >> 8
      }
    }
    var text: [Character] = []
    while magnitude.contains(where: { $0 != 0 }) {
      var remainder: UInt16 = 0
      for index in magnitude.indices {
        let value = remainder << 8 | UInt16(magnitude[index])
        magnitude[index] = UInt8(value / 10)
        remainder = value % 10
      }
      text.append(Character("\(remainder)"))
    }
    while text.count <= digits { text.append("0") }
    if digits > 0 { text.insert(".", at: digits) }
    return (isNegative ? "-" : "") + String(text.reversed())
  }
}
