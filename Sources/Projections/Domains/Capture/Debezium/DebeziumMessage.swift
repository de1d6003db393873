public import CBOR
public import Core
import Crypto
import EventLog
import JSON
import Projections

/// The messages that Debezium's MySQL connector sends for a change, in JSON without schemas.
///
/// They are those of Debezium 3.6 while it reads the binlog. docs/reference/capture.md lists the differences.
public struct DebeziumMessage: Hashable, Sendable {
  /// Nil for a table without a primary key.
  public let key: ByteBuffer?
  /// Nil for the tombstone that follows a deletion.
  public let value: ByteBuffer?
}

/// Makes Debezium's messages of changes.
public struct DebeziumEncoder: Sendable {
  /// The version in `source.version`.
  public static let version = "3.6.3.Final"

  private enum Operation: String {
    case create = "c"
    case update = "u"
    case delete = "d"
    case read = "r"
  }

  let topicPrefix: String

  /// - Parameter topicPrefix: the connector's `topic.prefix`.
  public init(topicPrefix: String) { self.topicPrefix = topicPrefix }

  /// The topic with the changes of a table: `PREFIX.database.table`.
  ///
  /// Characters that a topic cannot have become underscores, as with Debezium. A hash of the name then follows, so that each table
  /// has a topic of its own.
  public func topic(of table: Varve_Canal_V1_TableDescribed) -> String {
    func legal(_ name: String, symbols: String) -> String {
      String(
        name.unicodeScalars.map { scalar in
          let character = Character(scalar)
          return scalar.isASCII && (character.isLetter || character.isNumber || symbols.contains(character))
            ? character : "_"
        })
    }
    // A dot in the name of the database could be taken for the one after it.
    let topic = "\(topicPrefix).\(legal(table.database, symbols: "-")).\(legal(table.name, symbols: "-."))"
    let isExact = topic.utf8.elementsEqual("\(topicPrefix).\(table.database).\(table.name)".utf8)
    if isExact && topic.utf8.count <= TopicName.bytesMaximum { return topic }
    var hash = SHA256()
    hash.update(ByteBuffer("\(table.database)\0\(table.name)"))
    return "\(topic.prefix(TopicName.bytesMaximum - 17))-\(hash.finalize().description.prefix(16))"
  }

  /// - Parameter now: the time of the message, in microseconds since 1970.
  public func messages(for change: CapturedChange, now: Int64) throws(CBORError) -> [DebeziumMessage] {
    let before = try change.before()
    let after = try change.after()
    let keyColumns = change.table.columns.indices.filter { change.table.columns[$0].keyPosition > 0 }
      .sorted { change.table.columns[$0].keyPosition < change.table.columns[$1].keyPosition }
    func key(_ row: [ColumnValue]) -> ByteBuffer? {
      if keyColumns.isEmpty { return nil }
      var writer = JSONWriter()
      writer.beginObject()
      for index in keyColumns where index < row.count {
        write(row[index], change.table.columns[index], to: &writer)
      }
      writer.endObject()
      return writer.finish()
    }
    func message(
      _ operation: Operation, _ row: [ColumnValue], before: [ColumnValue]?, after: [ColumnValue]?
    ) -> DebeziumMessage {
      DebeziumMessage(key: key(row), value: value(operation, before, after, change, now))
    }
    switch (before, after) {
    case (nil, let after?):
      return [message(change.isRead ? .read : .create, after, before: nil, after: after)]
    case (let before?, nil):
      return [
        message(.delete, before, before: before, after: nil), DebeziumMessage(key: key(before), value: nil),
      ]
    case (let before?, let after?):
      // A row with another key is a deletion and a new row.
      if keyColumns.allSatisfy({ before.dropFirst($0).first == after.dropFirst($0).first }) {
        return [message(.update, after, before: before, after: after)]
      }
      return [
        message(.delete, before, before: before, after: nil), DebeziumMessage(key: key(before), value: nil),
        message(.create, after, before: nil, after: after),
      ]
    case (nil, nil): return []
    }
  }

  // MARK: Envelope

  private func value(
    _ operation: Operation, _ before: [ColumnValue]?, _ after: [ColumnValue]?, _ change: CapturedChange,
    _ now: Int64
  ) -> ByteBuffer {
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("before")
    write(before, change.table, to: &writer)
    writer.key("after")
    write(after, change.table, to: &writer)
    writer.key("source")
    writeSource(change, to: &writer)
    writer.key("transaction")
    writer.null()
    writer.key("op")
    writer.string(operation.rawValue)
    writeTimes(now, to: &writer)
    writer.endObject()
    return writer.finish()
  }

  private func write(
    _ row: [ColumnValue]?, _ table: Varve_Canal_V1_TableDescribed, to writer: inout JSONWriter
  ) {
    guard let row else { return writer.null() }
    writer.beginObject()
    for (column, value) in zip(table.columns, row) { write(value, column, to: &writer) }
    writer.endObject()
  }

  private func writeSource(_ change: CapturedChange, to writer: inout JSONWriter) {
    let transaction = change.transaction ?? Varve_Canal_V1_TransactionBegan()
    // The time must also fit as nanoseconds.
    let latest = Int64.max / 1000
    let time =
      transaction.timeUs > 0
      ? min(transaction.timeUs, latest) : min(max(change.position.time, 0), latest / 1000) * 1000
    writer.beginObject()
    writer.key("version")
    writer.string(Self.version)
    writer.key("connector")
    writer.string("mysql")
    writer.key("name")
    writer.string(topicPrefix)
    writer.key("ts_ms")
    writer.integer(time / 1000)
    writer.key("snapshot")
    writer.string(transaction.isSnapshot ? "true" : "false")
    writer.key("db")
    writer.string(change.table.database)
    writer.key("sequence")
    writer.null()
    writer.key("ts_us")
    writer.integer(time)
    writer.key("ts_ns")
    writer.integer(time * 1000)
    writer.key("table")
    writer.string(change.table.name)
    writer.key("server_id")
    writer.integer(transaction.serverID)
    writer.key("gtid")
    if transaction.gtid.isEmpty { writer.null() } else { writer.string(transaction.gtid) }
    writer.key("file")
    writer.string(transaction.file)
    writer.key("pos")
    writer.integer(change.event.offset)
    writer.key("row")
    writer.integer(change.event.row)
    writer.key("thread")
    if transaction.threadID == 0 { writer.null() } else { writer.integer(transaction.threadID) }
    writer.key("query")
    writer.null()
    writer.endObject()
  }

  private func writeTimes(_ microseconds: Int64, to writer: inout JSONWriter) {
    writer.key("ts_ms")
    writer.integer(microseconds / 1000)
    writer.key("ts_us")
    writer.integer(microseconds)
    writer.key("ts_ns")
    writer.integer(microseconds * 1000)
  }

  // MARK: Values

  private func write(_ value: ColumnValue, _ column: Varve_Canal_V1_Column, to writer: inout JSONWriter) {
    writer.key(column.name)
    switch value {
    case .null: writer.null()
    case .integer(let number): write(number, column, to: &writer)
    case .unsigned(let number): write(Int64(bitPattern: number), column, to: &writer)
    case .real(let number):
      writer.raw(
        ByteBuffer(column.type == "float" ? JavaNumber.text(Float(number)) : JavaNumber.text(number)).readable
      )
    case .text(let text): write(text, column, to: &writer)
    case .bytes(let bytes): write(bytes, column, to: &writer)
    }
  }

  private func write(_ number: Int64, _ column: Varve_Canal_V1_Column, to writer: inout JSONWriter) {
    guard column.type == "bit" else { return writer.integer(number) }
    if column.size == 1 { return writer.bool(number != 0) }
    // Least significant byte first.
    let count = (Int(min(column.size, 64)) + 7) / 8
    let bytes = ByteBuffer((0..<count).map { UInt8(truncatingIfNeeded: number >> (8 * Int64($0))) })
    writer.base64(bytes.readable)
  }

  private func write(_ bytes: ByteBuffer, _ column: Varve_Canal_V1_Column, to writer: inout JSONWriter) {
    switch column.type {
    case "geometry": writeGeometry(bytes, to: &writer)
    case "vector":
      writer.beginArray()
      bytes.withReadableBytes { bytes in
        for offset in stride(from: 0, to: bytes.count - 3, by: 4) {
          let bits = UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: offset, as: UInt32.self))
          writer.raw(ByteBuffer(JavaNumber.text(Float(bitPattern: bits))).readable)
        }
      }
      writer.endArray()
    default: writer.base64(bytes.readable)
    }
  }

  /// MySQL's geometries are the id of the reference system and the well-known binary form.
  private func writeGeometry(_ bytes: ByteBuffer, to writer: inout JSONWriter) {
    guard bytes.count >= 9 else { return writer.null() }
    let (system, type) = bytes.withReadableBytes { bytes in
      (
        UInt32(littleEndian: bytes.loadUnaligned(as: UInt32.self)),
        UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: 5, as: UInt32.self))
      )
    }
    writer.beginObject()
    if type == 1 && bytes.count == 25 {
      for (name, offset) in [("x", 9), ("y", 17)] {
        let bits = bytes.withReadableBytes { $0.loadUnaligned(fromByteOffset: offset, as: UInt64.self) }
        writer.key(name)
        writer.raw(ByteBuffer(JavaNumber.text(Double(bitPattern: UInt64(littleEndian: bits)))).readable)
      }
    }
    writer.key("wkb")
    writer.base64(bytes.slice(from: 4, count: bytes.count - 4).readable)
    writer.key("srid")
    if system == 0 { writer.null() } else { writer.integer(system) }
    writer.endObject()
  }

  private func write(_ text: String, _ column: Varve_Canal_V1_Column, to writer: inout JSONWriter) {
    /// Zero dates are null, or the beginning of 1970 where null is not allowed.
    func write(_ number: Int64?) {
      if let number {
        writer.integer(number)
      } else if column.isNullable {
        writer.null()
      } else {
        writer.integer(0)
      }
    }
    switch column.type {
    case "date": write(DebeziumTime.days(text[...]))
    case "time": write(DebeziumTime.microseconds(text[...]))
    case "datetime":
      write(DebeziumTime.microseconds(dateTime: text).map { column.size > 3 ? $0 : $0 / 1000 })
    case "timestamp":
      if text.hasPrefix("0000") {
        if column.isNullable { writer.null() } else { writer.string("1970-01-01T00:00:00Z") }
      } else {
        writer.string(text.split(separator: " ").joined(separator: "T") + "Z")
      }
    case "decimal": writer.base64(Self.unscaled(text).readable)
    case "json": writer.string(Self.compact(text))
    default: writeText(text, to: &writer)
    }
  }

  /// Debezium's JSON has capital digits where text has control characters.
  private func writeText(_ text: String, to writer: inout JSONWriter) {
    let lettered: Set<UInt8> = [0x0b, 0x0e, 0x0f, 0x1a, 0x1b, 0x1c, 0x1d, 0x1e, 0x1f]
    guard text.utf8.contains(where: { lettered.contains($0) }) else { return writer.string(text) }
    var quoted = "\""
    for scalar in text.unicodeScalars {
      if lettered.contains(UInt8(truncatingIfNeeded: scalar.value)) && scalar.value < 0x20 {
        quoted += "\\u00\(scalar.value < 16 ? "0" : "")\(String(scalar.value, radix: 16, uppercase: true))"
      } else {
        var other = JSONWriter()
        other.string(String(scalar))
        quoted += other.finish().withReadableBytes {
          String(decoding: $0.dropFirst().dropLast(), as: UTF8.self)
        }
      }
    }
    writer.raw(ByteBuffer(quoted + "\"").readable)
  }

  /// MySQL's decimals have up to 65 digits.
  static let decimalBytesMaximum = 80

  /// The digits of a decimal as an integer in two's complement, most significant byte first, in as few bytes as possible.
  static func unscaled(_ text: String) -> ByteBuffer {
    var magnitude: [UInt8] = [0]
    for character in text.utf8.prefix(decimalBytesMaximum)
    where (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(character) {
      var carry = UInt16(character - UInt8(ascii: "0"))
      for index in magnitude.indices.reversed() {
        let value = UInt16(magnitude[index]) * 10 + carry
        magnitude[index] = UInt8(truncatingIfNeeded: value)
        carry = value >> 8
      }
      if carry > 0 { magnitude.insert(UInt8(carry), at: 0) }
    }
    // Space for the sign.
    magnitude.insert(0, at: 0)
    if text.hasPrefix("-") {
      var carry: UInt16 = 1
      for index in magnitude.indices.reversed() {
        let value = UInt16(~magnitude[index]) + carry
        magnitude[index] = UInt8(truncatingIfNeeded: value)
        carry = value >> 8
      }
    }
    while magnitude.count > 1
      && (magnitude[0] == 0 && magnitude[1] < 0x80 || magnitude[0] == 0xff && magnitude[1] >= 0x80)
    {
      magnitude.removeFirst()
    }
    return ByteBuffer(magnitude)
  }

  /// JSON text without the spaces that MySQL writes after commas and colons.
  static func compact(_ json: String) -> String {
    var output: [UInt8] = []
    output.reserveCapacity(json.utf8.count)
    var isInString = false
    var isEscaped = false
    for byte in json.utf8 {
      if isInString {
        if isEscaped {
          isEscaped = false
        } else if byte == UInt8(ascii: "\\") {
          isEscaped = true
        } else if byte == UInt8(ascii: "\"") {
          isInString = false
        }
      } else if byte == UInt8(ascii: " ") {
        continue
      } else if byte == UInt8(ascii: "\"") {
        isInString = true
      }
      output.append(byte)
    }
    return String(decoding: output, as: UTF8.self)
  }
}
