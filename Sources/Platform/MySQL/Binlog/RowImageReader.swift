import CZlib
import Core
import Runtime

/// A converter of a table's row images in the binlog to CBOR arrays, with an item for each column.
final class RowImageReader {
  /// The source of a column's values.
  private struct Step {
    let kind: ColumnType.Kind
    let size: Int
    let decimals: Int
    /// Bytes of the length in front of a string.
    let lengthBytes: Int
    let isUnsigned: Bool
    let content: Content
  }

  /// The content of strings.
  private enum Content {
    case bytes
    case utf8
    /// Text in another character set, or of a key, which is checked.
    case text
    /// Binary strings of fixed length lack their zeros at the end.
    case padded
    case uuid
    case ipv4
    case ipv6
  }

  private let steps: [Step]
  private let characterSets: [CharacterSet?]
  private let labels: [[String]]
  private let jsonColumns: Int

  /// - Parameter types: as the binlog describes them.
  init(_ columns: [MySQLColumn], _ types: [ColumnType]) throws(MySQLError) {
    var steps: [Step] = []
    var characterSets: [CharacterSet?] = []
    for (column, type) in zip(columns, types) {
      let content: Content =
        switch column.type {
        case "binary": .padded
        case "uuid": .uuid
        case "inet4": .ipv4
        case "inet6": .ipv6
        case _ where column.characterSet.isEmpty: .bytes
        default: column.characterSet.hasPrefix("utf8") && column.keyPosition == 0 ? .utf8 : .text
        }
      let lengthBytes =
        switch type.kind {
        case .varChar, .varString, .string, .varCharCompressed: type.size > 255 ? 2 : 1
        default: type.size
        }
      steps.append(
        Step(
          kind: type.kind, size: type.size, decimals: type.decimals, lengthBytes: lengthBytes,
          isUnsigned: column.isUnsigned, content: content))
      characterSets.append(column.characterSet.isEmpty ? nil : try CharacterSet(of: column))
    }
    self.steps = steps
    self.characterSets = characterSets
    labels = columns.map(\.labels)
    jsonColumns = types.count { $0.kind == .json }
  }

  /// Converts the next row image, and appends the CBOR array to `sink`.
  func convert(_ reader: inout WireReader, to sink: inout ByteSink) throws(MySQLError) {
    let nulls = try reader.readBytes((steps.count + 7) / 8)
    sink.reserve(9)
    sink.putHead(4, UInt64(steps.count))
    for index in 0..<steps.count {
      if nulls[index / 8] & 1 << (index % 8) != 0 {
        sink.appendNull()
      } else {
        try convert(steps[index], index, &reader, &sink)
      }
    }
  }

  /// Converts the image after an update that may have only differences for JSON columns.
  ///
  /// - Parameter before: the image before the update.
  func convertPartial(
    _ reader: inout WireReader, before: UnsafeRawBufferPointer, to sink: inout ByteSink
  ) throws(MySQLError) {
    let options = try reader.readLength()
    let partial = options & 1 != 0 ? try reader.readBytes((jsonColumns + 7) / 8) : nil
    let nulls = try reader.readBytes((steps.count + 7) / 8)
    let documents = try self.documents(before)
    sink.reserve(9)
    sink.putHead(4, UInt64(steps.count))
    var json = 0
    for index in 0..<steps.count {
      var isPartial = false
      if steps[index].kind == .json {
        if let partial { isPartial = partial[json / 8] & 1 << (json % 8) != 0 }
        json += 1
      }
      if nulls[index / 8] & 1 << (index % 8) != 0 {
        sink.appendNull()
      } else if isPartial {
        let bytes = try reader.readBytes(Int(try reader.readInteger(bytes: steps[index].size)))
        guard let old = documents[index] else { throw .malformed("a difference to a missing JSON document") }
        sink.appendBytesAsText(try JSONDifference.apply(bytes, to: try BinaryJSON(parsing: old)).text)
      } else {
        try convert(steps[index], index, &reader, &sink)
      }
    }
  }

  /// The binary JSON documents in a row image, by column.
  private func documents(_ image: UnsafeRawBufferPointer) throws(MySQLError) -> [Int: UnsafeRawBufferPointer]
  {
    var reader = WireReader(image)
    var discarded = ByteSink(capacity: 4096)
    var documents: [Int: UnsafeRawBufferPointer] = [:]
    let nulls = try reader.readBytes((steps.count + 7) / 8)
    for index in 0..<steps.count where nulls[index / 8] & 1 << (index % 8) == 0 {
      if steps[index].kind == .json {
        documents[index] = try reader.readBytes(Int(try reader.readInteger(bytes: steps[index].size)))
      } else {
        try convert(steps[index], index, &reader, &discarded)
        discarded.truncate(to: 0)
      }
    }
    return documents
  }

  @inline(__always)
  private func convert(
    _ step: Step, _ index: Int, _ reader: inout WireReader, _ sink: inout ByteSink
  ) throws(MySQLError) {
    switch step.kind {
    case .tiny:
      let value: UInt8 = try reader.read()
      if step.isUnsigned {
        sink.appendUnsigned(UInt64(value))
      } else {
        sink.appendSigned(Int64(Int8(bitPattern: value)))
      }
    case .short:
      let value: UInt16 = try reader.read()
      if step.isUnsigned {
        sink.appendUnsigned(UInt64(value))
      } else {
        sink.appendSigned(Int64(Int16(bitPattern: value)))
      }
    case .int24:
      let value = try reader.readInteger(bytes: 3)
      if step.isUnsigned {
        sink.appendUnsigned(value)
      } else {
        sink.appendSigned(Int64(bitPattern: value << 40) >> 40)
      }
    case .long:
      let value: UInt32 = try reader.read()
      if step.isUnsigned {
        sink.appendUnsigned(UInt64(value))
      } else {
        sink.appendSigned(Int64(Int32(bitPattern: value)))
      }
    case .longLong:
      let value: UInt64 = try reader.read()
      if step.isUnsigned { sink.appendUnsigned(value) } else { sink.appendSigned(Int64(bitPattern: value)) }
    case .varChar, .varString, .string, .blob, .tinyBlob, .mediumBlob, .longBlob:
      let bytes = try reader.readBytes(Int(try reader.readInteger(bytes: step.lengthBytes)))
      if step.content == .utf8 { sink.appendText(bytes) } else { try append(bytes, step, index, &sink) }
    default: try convertRare(step, index, &reader, &sink)
    }
  }

  @inline(never)
  private func append(
    _ bytes: UnsafeRawBufferPointer, _ step: Step, _ index: Int, _ sink: inout ByteSink
  ) throws(MySQLError) {
    switch step.content {
    case .bytes: sink.appendByteString(bytes)
    case .utf8, .text: try characterSets[index]?.append(bytes, to: &sink)
    case .padded: sink.appendByteString(bytes, paddedTo: step.size)
    case .uuid: sink.appendText(MariaDBAddress.uuid(bytes))
    case .ipv4: sink.appendText(MariaDBAddress.ipv4(bytes))
    case .ipv6: sink.appendText(MariaDBAddress.ipv6(bytes))
    }
  }

  @inline(never)
  private func convertRare(
    _ step: Step, _ index: Int, _ reader: inout WireReader, _ sink: inout ByteSink
  ) throws(MySQLError) {
    switch step.kind {
    case .float: sink.append(Float(bitPattern: try reader.read()))
    case .double: sink.append(Double(bitPattern: try reader.read()))
    case .year:
      let value: UInt8 = try reader.read()
      sink.appendUnsigned(value == 0 ? 0 : 1900 + UInt64(value))
    case .date, .newDate:
      TemporalValue(date: try reader.readInteger(bytes: 3)).append(to: &sink, hasDate: true, hasTime: false)
    case .dateTime2:
      let packed = try reader.readBigEndian(bytes: 5)
      let value = TemporalValue(
        dateTime: packed &- 0x80_0000_0000, microsecond: try Self.fraction(step.size, &reader))
      value.append(to: &sink, hasDate: true, hasTime: true, fractionDigits: step.size)
    case .timestamp2:
      let seconds = Int64(try reader.readBigEndian(bytes: 4))
      let value = TemporalValue(timestamp: seconds, microsecond: try Self.fraction(step.size, &reader))
      value.append(to: &sink, hasDate: true, hasTime: true, fractionDigits: step.size)
    case .time2:
      let value = TemporalValue(time: try Self.time(step.size, &reader))
      value.append(to: &sink, hasDate: false, hasTime: true, fractionDigits: step.size)
    case .timestamp:
      let value = TemporalValue(timestamp: Int64(try reader.read(UInt32.self)), microsecond: 0)
      value.append(to: &sink, hasDate: true, hasTime: true)
    case .dateTime:
      // The digits of the date and the time as one number.
      let digits = try reader.read(UInt64.self)
      var value = TemporalValue(timestamp: 0, microsecond: 0)
      value.year = Int(digits / 10_000_000_000 % 10_000)
      value.month = Int(digits / 100_000_000 % 100)
      value.day = Int(digits / 1_000_000 % 100)
      value.hour = Int(digits / 10_000 % 100)
      value.minute = Int(digits / 100 % 100)
      value.second = Int(digits % 100)
      value.append(to: &sink, hasDate: true, hasTime: true)
    case .time:
      let digits = Int64(bitPattern: try reader.readInteger(bytes: 3) << 40) >> 40
      var value = TemporalValue(time: 0)
      value.isNegative = digits < 0
      value.hour = Int(digits.magnitude / 10_000)
      value.minute = Int(digits.magnitude / 100 % 100)
      value.second = Int(digits.magnitude % 100)
      value.append(to: &sink, hasDate: false, hasTime: true)
    case .newDecimal:
      let decimal = BinaryDecimal(precision: step.size, scale: step.decimals)
      var text: [UInt8] = []
      text.reserveCapacity(70)
      decimal.append(try reader.readBytes(decimal.byteCount), to: &text)
      sink.appendBytesAsText(text)
    case .bit: sink.appendUnsigned(try reader.readBigEndian(bytes: (step.size + 7) / 8))
    case .enumeration:
      let number = Int(try reader.readInteger(bytes: step.size))
      // Zero stands for the empty string, which marks an invalid value.
      guard number <= labels[index].count else { throw .malformed("an enumeration without value \(number)") }
      sink.appendText(number == 0 ? "" : labels[index][number - 1])
    case .set:
      let bits = try reader.readInteger(bytes: step.size)
      sink.appendText(
        labels[index].enumerated().filter { bits & 1 << UInt64($0.offset) != 0 }.map(\.element)
          .joined(separator: ","))
    case .json:
      let bytes = try reader.readBytes(Int(try reader.readInteger(bytes: step.size)))
      sink.appendBytesAsText(try BinaryJSON(parsing: bytes).text)
    case .geometry, .vector:
      sink.appendByteString(try reader.readBytes(Int(try reader.readInteger(bytes: step.lengthBytes))))
    case .blobCompressed, .varCharCompressed:
      let bytes = try reader.readBytes(Int(try reader.readInteger(bytes: step.lengthBytes)))
      // Each column of a row may expand to the limit.
      guard sink.count <= MySQLLimits.packetBytesMaximum else {
        throw .packetTooLarge(bytesMaximum: MySQLLimits.packetBytesMaximum)
      }
      let content = try MariaDBCompression.column(bytes)
      if let characterSet = characterSets[index] {
        try content.withReadableBytes { bytes throws(MySQLError) in try characterSet.append(bytes, to: &sink)
        }
      } else {
        content.withReadableBytes { sink.appendByteString($0) }
      }
    default: throw .unsupported("column type \(step.kind)")
    }
  }

  /// Reads the fraction of a second, in microseconds.
  private static func fraction(_ digits: Int, _ reader: inout WireReader) throws(MySQLError) -> Int {
    switch digits {
    case 0: return 0
    case 1, 2: return Int(try reader.readBigEndian(bytes: 1)) * 10_000
    case 3, 4: return Int(try reader.readBigEndian(bytes: 2)) * 100
    case 5, 6: return Int(try reader.readBigEndian(bytes: 3))
    default: throw .malformed("\(digits) digits of a fraction")
    }
  }

  /// Reads a TIME as an integer with 24 bits of microseconds.
  private static func time(_ digits: Int, _ reader: inout WireReader) throws(MySQLError) -> Int64 {
    let whole = Int64(try reader.readBigEndian(bytes: 3)) - 0x80_0000
    let bytes = (digits + 1) / 2
    guard bytes <= 3 else { throw .malformed("\(digits) digits of a fraction") }
    let fraction = Int64(try reader.readBigEndian(bytes: bytes))
    let unit: Int64 = [0, 10_000, 100, 1][bytes]
    if whole >= 0 || fraction == 0 { return whole << 24 + fraction * unit }
    // Negative times are stored as a two's complement of both parts together.
    return (whole + 1) << 24 - (1 << (8 * Int64(bytes)) - fraction) * unit
  }
}

extension ByteSink {
  mutating func appendBytesAsText(_ text: [UInt8]) { text.withUnsafeBytes { appendText($0) } }
}

/// MariaDB's types for UUIDs and addresses, which the binlog has as binary strings without their zeros at the end.
enum MariaDBAddress {
  private static func padded(_ bytes: UnsafeRawBufferPointer, to count: Int) -> [UInt8] {
    Array(bytes.prefix(count)) + [UInt8](repeating: 0, count: max(0, count - bytes.count))
  }

  static func uuid(_ bytes: UnsafeRawBufferPointer) -> String {
    var value = padded(bytes, to: 16)
    // UUIDs of versions 1 to 5 are stored with their parts in reverse order, so that times sort.
    if value[6] & 0x80 != 0 && (1...5).contains(value[8] >> 4) {
      value = Array(value[12...15] + value[10...11] + value[8...9] + value[6...7] + value[0...5])
    }
    let hex = value.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }
    return [hex[0..<4], hex[4..<6], hex[6..<8], hex[8..<10], hex[10..<16]].map { $0.joined() }.joined(
      separator: "-")
  }

  static func ipv4(_ bytes: UnsafeRawBufferPointer) -> String {
    padded(bytes, to: 4).map { "\($0)" }.joined(separator: ".")
  }

  static func ipv6(_ bytes: UnsafeRawBufferPointer) -> String {
    let value = padded(bytes, to: 16)
    func half(_ bytes: ArraySlice<UInt8>) -> UInt64 { bytes.reduce(0) { $0 << 8 | UInt64($1) } }
    return IPAddress.v6(half(value[..<8]), half(value[8...]), scope: 0).description
  }
}

/// MariaDB's compression with zlib, of columns and of whole events.
enum MariaDBCompression {
  /// The content of a value in a column with the attribute COMPRESSED.
  static func column(_ bytes: UnsafeRawBufferPointer) throws(MySQLError) -> ByteBuffer {
    guard let header = bytes.first else { return ByteBuffer() }
    if header == 0 { return ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: bytes.dropFirst())) }
    // The method in the upper four bits (8: zlib), then whether zlib's header is missing, and the bytes of the length.
    guard header >> 4 == 8 else { throw .unsupported("the compression \(header) of a column") }
    var reader = WireReader(UnsafeRawBufferPointer(rebasing: bytes.dropFirst()))
    let count = Int(try reader.readBigEndian(bytes: Int(header & 7)))
    return try inflate(reader.readRemaining(), count: count, hasHeader: header & 8 == 0)
  }

  /// The content of a compressed event: a byte with the method and the bytes of the length, the length, and the data.
  static func event(_ reader: inout WireReader) throws(MySQLError) -> ByteBuffer {
    let header: UInt8 = try reader.read()
    guard header & 0xf0 == 0x80 else { throw .unsupported("the compression \(header) of an event") }
    let count = Int(try reader.readBigEndian(bytes: Int(header & 7)))
    return try inflate(reader.readRemaining(), count: count, hasHeader: true)
  }

  private static func inflate(
    _ source: UnsafeRawBufferPointer, count: Int, hasHeader: Bool
  ) throws(MySQLError) -> ByteBuffer {
    // No input of zlib expands to more than 1,032 times its size.
    guard count <= source.count * 1032 + 64 else {
      throw .malformed("\(source.count) compressed bytes that promise \(count)")
    }
    guard count <= MySQLLimits.packetBytesMaximum else {
      throw .packetTooLarge(bytesMaximum: MySQLLimits.packetBytesMaximum)
    }
    var stream = z_stream()
    guard
      inflateInit2_(&stream, hasHeader ? 15 : -15, ZLIB_VERSION, Int32(MemoryLayout<z_stream>.size)) == Z_OK
    else { throw .malformed("zlib has no memory") }
    defer { inflateEnd(&stream) }
    var output = ByteBuffer()
    var result = Z_OK
    output.withWritableBytes(minimum: count) { target in
      stream.next_in = UnsafeMutablePointer(mutating: source.bindMemory(to: UInt8.self).baseAddress)
      stream.avail_in = UInt32(source.count)
      stream.next_out = target.bindMemory(to: UInt8.self).baseAddress
      stream.avail_out = UInt32(count)
      result = CZlib.inflate(&stream, Z_FINISH)
      return count - Int(stream.avail_out)
    }
    guard result == Z_STREAM_END || count == 0, output.count == count else {
      throw .malformed("compressed data that cannot be expanded")
    }
    return output
  }
}
