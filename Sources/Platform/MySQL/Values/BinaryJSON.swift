import Core

/// A JSON document in MySQL's binary form. MariaDB stores text.
indirect enum BinaryJSON {
  case null
  case boolean(Bool)
  case signed(Int64)
  case unsigned(UInt64)
  case double(Double)
  case text([UInt8])
  /// A value of another type, such as a date, as the JSON text in which MySQL shows it.
  case opaque([UInt8])
  case array([BinaryJSON])
  /// In MySQL's order: by the length of the key, then by its bytes.
  case object([(key: [UInt8], value: BinaryJSON)])

  fileprivate static let depthMaximum = 100

  /// The bytes and values that a document may still have. Offsets can point to the same bytes many times, with which a few hundred
  /// bytes would stand for more than memory holds.
  private struct Budget {
    var bytes: Int
    var values = 4 << 20

    mutating func take(bytes: Int, values: Int = 0) throws(MySQLError) {
      self.bytes -= bytes
      self.values -= values
      if self.bytes < 0 { throw BinaryJSON.malformed }
      if self.values < 0 { throw .unsupported("a JSON document with more than four million values") }
    }
  }

  init(parsing bytes: UnsafeRawBufferPointer) throws(MySQLError) {
    // An empty value stands for null, as columns have it that were never set.
    guard let type = bytes.first else {
      self = .null
      return
    }
    var budget = Budget(bytes: bytes.count)
    self = try Self.value(type, UnsafeRawBufferPointer(rebasing: bytes.dropFirst()), depth: 0, &budget)
  }

  private static var malformed: MySQLError { .malformed("an invalid binary JSON document") }

  private static func value(
    _ type: UInt8, _ bytes: UnsafeRawBufferPointer, depth: Int, _ budget: inout Budget
  ) throws(MySQLError) -> BinaryJSON {
    var reader = WireReader(bytes)
    switch type {
    case 0x00: return try container(bytes, isLarge: false, isObject: true, depth: depth, &budget)
    case 0x01: return try container(bytes, isLarge: true, isObject: true, depth: depth, &budget)
    case 0x02: return try container(bytes, isLarge: false, isObject: false, depth: depth, &budget)
    case 0x03: return try container(bytes, isLarge: true, isObject: false, depth: depth, &budget)
    case 0x04:
      switch try reader.read(UInt8.self) {
      case 0: return .null
      case 1: return .boolean(true)
      case 2: return .boolean(false)
      default: throw malformed
      }
    case 0x05: return .signed(Int64(try reader.read(Int16.self)))
    case 0x06: return .unsigned(UInt64(try reader.read(UInt16.self)))
    case 0x07: return .signed(Int64(try reader.read(Int32.self)))
    case 0x08: return .unsigned(UInt64(try reader.read(UInt32.self)))
    case 0x09: return .signed(try reader.read())
    case 0x0a: return .unsigned(try reader.read())
    case 0x0b: return .double(Double(bitPattern: try reader.read()))
    case 0x0c: return .text(Array(try string(&reader, &budget)))
    case 0x0f:
      let type: UInt8 = try reader.read()
      return .opaque(try opaque(type, try string(&reader, &budget)))
    default: throw malformed
    }
  }

  /// Reads a length of seven bits a byte, and that many bytes.
  private static func string(
    _ reader: inout WireReader, _ budget: inout Budget
  ) throws(MySQLError) -> UnsafeRawBufferPointer {
    var length = 0
    for shift in stride(from: 0, to: 35, by: 7) {
      let byte: UInt8 = try reader.read()
      length |= Int(byte & 0x7f) << shift
      if byte >= 0x80 { continue }
      try budget.take(bytes: length)
      return try reader.readBytes(length)
    }
    throw malformed
  }

  private static func container(
    _ bytes: UnsafeRawBufferPointer, isLarge: Bool, isObject: Bool, depth: Int, _ budget: inout Budget
  ) throws(MySQLError) -> BinaryJSON {
    if depth >= depthMaximum { throw malformed }
    let width = isLarge ? 4 : 2
    var reader = WireReader(bytes)
    let count = Int(try reader.readInteger(bytes: width))
    let size = Int(try reader.readInteger(bytes: width))
    let entryBytes = (isObject ? width + 2 : 0) + 1 + width
    guard size <= bytes.count, count <= size / entryBytes else { throw malformed }
    try budget.take(bytes: count * entryBytes, values: count)
    func slice(_ offset: Int, _ length: Int?) throws(MySQLError) -> UnsafeRawBufferPointer {
      let end = length.map { offset + $0 } ?? size
      guard offset <= end, end <= size else { throw malformed }
      return UnsafeRawBufferPointer(rebasing: bytes[offset..<end])
    }
    var keys: [[UInt8]] = []
    if isObject {
      for _ in 0..<count {
        let offset = Int(try reader.readInteger(bytes: width))
        let key = try slice(offset, Int(try reader.read(UInt16.self)))
        try budget.take(bytes: key.count)
        keys.append(Array(key))
      }
    }
    var values: [BinaryJSON] = []
    for _ in 0..<count {
      let type: UInt8 = try reader.read()
      let field = try reader.readBytes(width)
      // Short values stand in place of their offset.
      let isInline = (0x04...0x06).contains(type) || isLarge && (0x07...0x08).contains(type)
      if isInline {
        values.append(try value(type, field, depth: depth + 1, &budget))
      } else {
        var offset = WireReader(field)
        values.append(
          try value(
            type, try slice(Int(try offset.readInteger(bytes: width)), nil), depth: depth + 1, &budget))
      }
    }
    return isObject ? .object(Array(zip(keys, values)).map { (key: $0, value: $1) }) : .array(values)
  }

  private static func opaque(_ type: UInt8, _ bytes: UnsafeRawBufferPointer) throws(MySQLError) -> [UInt8] {
    var reader = WireReader(bytes)
    switch ColumnType.Kind(rawValue: type) {
    case .newDecimal:
      let decimal = BinaryDecimal(
        precision: Int(try reader.read(UInt8.self)), scale: Int(try reader.read(UInt8.self)))
      guard decimal.scale <= decimal.precision, decimal.precision <= 65 else { throw malformed }
      var text: [UInt8] = []
      decimal.append(try reader.readBytes(decimal.byteCount), to: &text)
      return text
    case .date?, .dateTime?, .timestamp?, .time?:
      let packed: Int64 = try reader.read()
      let isTime = type == ColumnType.Kind.time.rawValue
      let value =
        isTime
        ? TemporalValue(time: packed)
        : TemporalValue(dateTime: packed.magnitude >> 24, microsecond: Int(packed.magnitude & 0xff_ffff))
      var sink = ByteSink(capacity: 64)
      let hasTime = type != ColumnType.Kind.date.rawValue
      value.append(to: &sink, hasDate: !isTime, hasTime: hasTime, fractionDigits: hasTime ? 6 : 0)
      // Without the head of the CBOR text.
      return [UInt8(ascii: "\"")] + sink.bytes.dropFirst(sink.bytes[0] == 0x78 ? 2 : 1) + [UInt8(ascii: "\"")]
    default:
      return Array("\"base64:type\(type):\(Base64.standard.encode(bytes.bytes))\"".utf8)
    }
  }
}

extension BinaryJSON {
  /// The text as MySQL shows it.
  var text: [UInt8] {
    var text: [UInt8] = []
    append(to: &text)
    return text
  }

  private func append(to text: inout [UInt8]) {
    switch self {
    case .null: text += "null".utf8
    case .boolean(let value): text += (value ? "true" : "false").utf8
    case .signed(let value): text += "\(value)".utf8
    case .unsigned(let value): text += "\(value)".utf8
    case .double(let value): text += Self.text(of: value).utf8
    case .text(let value): Self.appendQuoted(value, to: &text)
    case .opaque(let value): text += value
    case .array(let values):
      text.append(UInt8(ascii: "["))
      for (index, value) in values.enumerated() {
        if index > 0 { text += ", ".utf8 }
        value.append(to: &text)
      }
      text.append(UInt8(ascii: "]"))
    case .object(let members):
      text.append(UInt8(ascii: "{"))
      for (index, member) in members.enumerated() {
        if index > 0 { text += ", ".utf8 }
        Self.appendQuoted(member.key, to: &text)
        text += ": ".utf8
        member.value.append(to: &text)
      }
      text.append(UInt8(ascii: "}"))
    }
  }

  private static func appendQuoted(_ value: [UInt8], to text: inout [UInt8]) {
    text.append(UInt8(ascii: "\""))
    for byte in value {
      switch byte {
      case UInt8(ascii: "\""), UInt8(ascii: "\\"): text += [UInt8(ascii: "\\"), byte]
      case 0x08: text += "\\b".utf8
      case 0x09: text += "\\t".utf8
      case 0x0a: text += "\\n".utf8
      case 0x0c: text += "\\f".utf8
      case 0x0d: text += "\\r".utf8
      case 0..<0x20: text += "\\u00\(byte < 16 ? "0" : "")\(String(byte, radix: 16))".utf8
      default: text.append(byte)
      }
    }
    text.append(UInt8(ascii: "\""))
  }

  /// The shortest digits that give the number, with an exponent beyond 15 digits before the point.
  static func text(of value: Double) -> String {
    let shortest = "\(value.magnitude)"
    let parts = shortest.split(separator: "e")
    let exponent = parts.count > 1 ? Int(parts[1]) ?? 0 : 0
    let point = parts[0].firstIndex(of: ".") ?? parts[0].endIndex
    var digits = parts[0].filter { $0 != "." }
    // The position of the point, relative to the first digit.
    var places = parts[0].distance(from: parts[0].startIndex, to: point) + exponent
    while digits.hasPrefix("0") && digits.count > 1 {
      digits.removeFirst()
      places -= 1
    }
    while digits.hasSuffix("0") && digits.count > 1 { digits.removeLast() }
    let sign = value.sign == .minus ? "-" : ""
    if value == 0 { return sign + "0.0" }
    if places < -14 || places > 15 {
      let rest = digits.dropFirst()
      return sign + digits.prefix(1) + (rest.isEmpty ? "" : "." + rest) + "e\(places - 1)"
    }
    if places <= 0 { return sign + "0." + String(repeating: "0", count: -places) + digits }
    if places >= digits.count {
      return sign + digits + String(repeating: "0", count: places - digits.count) + ".0"
    }
    return sign + digits.prefix(places) + "." + digits.dropFirst(places)
  }
}

/// A change of a part of a JSON document: what the binlog has instead of the new document with
/// `binlog_row_value_options=PARTIAL_JSON`.
struct JSONDifference {
  private enum Operation: UInt8 {
    case replace = 0
    case insert = 1
    case remove = 2
  }

  private enum Step {
    case member([UInt8])
    case element(Int)
  }

  private let operation: Operation
  private let path: [Step]
  private let value: BinaryJSON

  /// Applies the differences in `bytes` one after the other.
  static func apply(
    _ bytes: UnsafeRawBufferPointer, to document: BinaryJSON
  ) throws(MySQLError) -> BinaryJSON {
    var reader = WireReader(bytes)
    var document = document
    while !reader.isAtEnd {
      let difference = try JSONDifference(&reader)
      document = try difference.apply(to: document, difference.path[...])
    }
    return document
  }

  private init(_ reader: inout WireReader) throws(MySQLError) {
    guard let operation = Operation(rawValue: try reader.read()) else { throw Self.malformed }
    self.operation = operation
    path = try Self.steps(Array(try reader.readBytes(try reader.readLength())))
    value =
      operation == .remove ? .null : try BinaryJSON(parsing: try reader.readBytes(try reader.readLength()))
  }

  private static var malformed: MySQLError { .malformed("an invalid difference of JSON documents") }

  /// Parses a path such as `$.name[3]."other name"`.
  private static func steps(_ path: [UInt8]) throws(MySQLError) -> [Step] {
    guard path.first == UInt8(ascii: "$") else { throw malformed }
    var steps: [Step] = []
    var index = 1
    while index < path.count {
      // Each step is a level of recursion in `apply`.
      guard steps.count < BinaryJSON.depthMaximum else { throw malformed }
      switch path[index] {
      case UInt8(ascii: "["):
        guard let end = path[index...].firstIndex(of: UInt8(ascii: "]")),
          let number = Int(String(decoding: path[index + 1..<end], as: UTF8.self)), number >= 0
        else { throw malformed }
        steps.append(.element(number))
        index = end + 1
      case UInt8(ascii: ".") where index + 1 < path.count && path[index + 1] == UInt8(ascii: "\""):
        var key: [UInt8] = []
        index += 2
        while index < path.count, path[index] != UInt8(ascii: "\"") {
          key.append(try unescaped(path, &index))
        }
        index += 1
        steps.append(.member(key))
      case UInt8(ascii: "."):
        let start = index + 1
        index = path[start...].firstIndex { $0 == UInt8(ascii: ".") || $0 == UInt8(ascii: "[") } ?? path.count
        steps.append(.member(Array(path[start..<index])))
      default: throw malformed
      }
    }
    return steps
  }

  /// Reads a byte of a quoted key, in which JSON's escapes stand for control characters and quotes.
  private static func unescaped(_ path: [UInt8], _ index: inout Int) throws(MySQLError) -> UInt8 {
    defer { index += 1 }
    guard path[index] == UInt8(ascii: "\\") else { return path[index] }
    index += 1
    guard index < path.count else { throw malformed }
    switch path[index] {
    case UInt8(ascii: "b"): return 0x08
    case UInt8(ascii: "t"): return 0x09
    case UInt8(ascii: "n"): return 0x0a
    case UInt8(ascii: "f"): return 0x0c
    case UInt8(ascii: "r"): return 0x0d
    case UInt8(ascii: "u"):
      // MySQL escapes only control characters in this way.
      guard index + 4 < path.count,
        let code = UInt8(String(decoding: path[index + 1...index + 4], as: UTF8.self), radix: 16)
      else { throw malformed }
      index += 4
      return code
    default: return path[index]
    }
  }

  private func apply(to document: BinaryJSON, _ path: ArraySlice<Step>) throws(MySQLError) -> BinaryJSON {
    guard let step = path.first else {
      guard operation == .replace else { throw Self.malformed }
      return value
    }
    let isLast = path.count == 1
    switch (step, document) {
    case (.member(let key), .object(var members)):
      let index = members.firstIndex { $0.key == key }
      if let index {
        if isLast && operation == .remove {
          members.remove(at: index)
        } else {
          members[index].value = try apply(to: members[index].value, path.dropFirst())
        }
      } else {
        guard isLast, operation == .insert else { throw Self.malformed }
        let position = members.firstIndex { Self.precedes(key, $0.key) } ?? members.count
        members.insert((key, value), at: position)
      }
      return .object(members)
    case (.element(let index), .array(var values)):
      if isLast && operation == .insert {
        values.insert(value, at: min(index, values.count))
      } else {
        guard index < values.count else { throw Self.malformed }
        if isLast && operation == .remove {
          values.remove(at: index)
        } else {
          values[index] = try apply(to: values[index], path.dropFirst())
        }
      }
      return .array(values)
    // A value that is no array can be addressed as the array that contains it alone.
    case (.element(0), _) where !isLast || operation == .replace:
      return try apply(to: document, path.dropFirst())
    default: throw Self.malformed
    }
  }

  private static func precedes(_ left: [UInt8], _ right: [UInt8]) -> Bool {
    left.count == right.count ? left.lexicographicallyPrecedes(right) : left.count < right.count
  }
}
