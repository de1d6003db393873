import CommandLine
package import Core
package import Disk
package import EventLog
import JSON
import Node
import RecordStreams

/// Formats the parts of a partition's files as text or JSON.
package struct DumpFormatter: Sendable {
  private static let blockBytes = 64 << 10

  private let isJSON: Bool
  private let showsHex: Bool
  private var options = PartitionDump.Options()

  package init(isJSON: Bool, showsRecords: Bool, showsHex: Bool) {
    self.isJSON = isJSON
    self.showsHex = showsHex
    options.records = showsRecords
  }

  /// Passes the dump of a file to `write`, in blocks of whole lines. It blocks.
  ///
  /// - Parameter select: returns the row to show in place of one; nil to leave it out.
  package func dump(
    _ path: FilePath, select: (DumpRow) -> DumpRow? = { $0 }, to write: (ByteBuffer) throws -> Void
  ) throws {
    var lines = ByteBuffer()
    try PartitionDump(LocalFileSystem(), options: options).run(path) { row in
      if let row = select(row) { append(row, to: &lines) }
      if lines.count >= Self.blockBytes { try write(exchange(&lines, with: ByteBuffer())) }
    }
    if !lines.isEmpty { try write(lines) }
  }

  private func append(_ row: DumpRow, to buffer: inout ByteBuffer) {
    if isJSON {
      buffer.appendJSON { (writer: inout JSONWriter) in
        writer.beginObject()
        write(row, &writer)
        writer.endObject()
      }
      buffer.append("\n")
    } else {
      buffer.append(line(row) + "\n")
    }
  }

  // MARK: Text

  private func line(_ row: DumpRow) -> String {
    switch row {
    case .file(let path, let bytes): "\(path)  \(bytes) bytes"
    case .batch(let position, let header, let bytes, let isRight):
      Self.line(header, at: position, isRight) + (showsHex ? "\n    \(Self.hexadecimal(bytes))" : "")
    case .record(let stored): Self.line(stored)
    case .zeros(let position, let count): "  @\(position)  \(count) zero bytes: preallocated"
    case .unreadable(let position, let count, let reason):
      "  @\(position)  \(count) bytes UNREADABLE: \(TerminalText.sanitized(reason))"
    case .offsetEntry(let row, let offset, let position):
      "  row \(row)  offset \(offset)  position \(position)"
    case .timeEntry(let row, let timestamp, let offset):
      "  row \(row)  time \(RecordFormatter.time(timestamp))  offset \(offset)"
    case .producer(let entry):
      "  producer \(entry.producerID)  epoch \(entry.epoch)  last sequence \(entry.lastSequence)  "
        + "last offset \(entry.lastOffset)  time \(RecordFormatter.time(entry.timestamp))"
    case .highWatermark(let offset): "  high watermark \(offset)"
    case .logStart(let offset): "  log start \(offset)"
    case .text(let text): "  \(TerminalText.sanitized(text))"
    }
  }

  private static func line(_ header: RecordBatchHeader, at position: Int, _ isRight: Bool) -> String {
    var line =
      "  @\(position)  offsets \(header.baseOffset) to \(header.lastOffset)  \(header.recordCount.counted("record"))  "
      + "\(header.totalBytes) bytes  \(compression(header))  crc \(hexadecimal(header.crc)) "
      + "\(isRight ? "valid" : "INVALID")  time \(RecordFormatter.time(header.baseTimestamp)) to "
      + "\(RecordFormatter.time(header.maxTimestamp))  epoch \(header.leaderEpoch)"
    if header.producerID >= 0 {
      line += "  producer \(header.producerID)/\(header.producerEpoch) sequence \(header.baseSequence)"
    }
    for flag in flags(header) { line += "  \(flag)" }
    return line
  }

  private static func line(_ stored: StoredRecord) -> String {
    var line = "    \(stored.offset)  \(RecordFormatter.time(stored.timestamp))"
    line += "  key \(stored.record.key.map(RecordFormatter.shown) ?? "(none)")"
    line += "  value \(stored.record.value.map(RecordFormatter.shown) ?? "(none)")"
    for header in stored.record.headers {
      line += "  \(TerminalText.sanitized(header.key))=\(header.value.map(RecordFormatter.shown) ?? "(none)")"
    }
    return line
  }

  private static func compression(_ header: RecordBatchHeader) -> String {
    header.attributes.compression.map { TopicChange.CompressionChoice($0).rawValue }
      ?? "compression \(header.attributes.compressionCode)"
  }

  private static func flags(_ header: RecordBatchHeader) -> [String] {
    let attributes = header.attributes
    return [
      attributes.isControl ? "control" : nil, attributes.isTransactional ? "transactional" : nil,
      attributes.isLogAppendTime ? "append-time" : nil, attributes.hasDeleteHorizon ? "delete-horizon" : nil,
    ].compactMap { $0 }
  }

  private static func hexadecimal(_ number: UInt32) -> String {
    let digits = String(number, radix: 16)
    return String(repeating: "0", count: 8 - digits.count) + digits
  }

  private static func hexadecimal(_ bytes: ByteBuffer) -> String {
    Hex.encode(bytes.readable)
  }

  // MARK: JSON

  private func write(_ row: DumpRow, _ writer: inout JSONWriter) {
    switch row {
    case .file(let path, let bytes):
      writer.member("part", "file")
      writer.member("path", path.string)
      Self.write([("bytes", Int64(bytes))], &writer)
    case .batch(let position, let header, let bytes, let isRight):
      writer.member("part", "batch")
      Self.write(header, at: position, &writer)
      writer.member("crc_right", isRight)
      if showsHex {
        writer.member("header_hex", Self.hexadecimal(bytes))
      }
    case .record(let stored):
      writer.member("part", "record")
      writer.key("record")
      var line = ByteBuffer()
      RecordJSON(showingEventsBy: nil).append(stored, partition: nil, topic: nil, to: &line)
      writer.raw(line.readable)
    case .zeros(let position, let count):
      writer.member("part", "zeros")
      Self.write([("position", Int64(position)), ("bytes", Int64(count))], &writer)
    case .unreadable(let position, let count, let reason):
      writer.member("part", "unreadable")
      Self.write([("position", Int64(position)), ("bytes", Int64(count))], &writer)
      writer.member("reason", reason)
    default: writeSideFile(row, &writer)
    }
  }

  private func writeSideFile(_ row: DumpRow, _ writer: inout JSONWriter) {
    switch row {
    case .offsetEntry(let row, let offset, let position):
      writer.member("part", "offset_index")
      Self.write([("row", Int64(row)), ("offset", offset), ("position", Int64(position))], &writer)
    case .timeEntry(let row, let timestamp, let offset):
      writer.member("part", "time_index")
      Self.write([("row", Int64(row)), ("timestamp", timestamp), ("offset", offset)], &writer)
    case .producer(let entry):
      writer.member("part", "producer")
      Self.write(
        [
          ("producer_id", entry.producerID), ("producer_epoch", Int64(entry.epoch)),
          ("last_sequence", Int64(entry.lastSequence)), ("last_offset", entry.lastOffset),
          ("timestamp", entry.timestamp),
        ], &writer)
    case .highWatermark(let offset):
      writer.member("part", "durable_end")
      Self.write([("offset", offset)], &writer)
    case .logStart(let offset):
      writer.member("part", "log_start")
      Self.write([("offset", offset)], &writer)
    case .text(let text):
      writer.member("part", "text")
      writer.member("text", text)
    case .file, .batch, .record, .zeros, .unreadable: preconditionFailure("written by write(_:_:)")
    }
  }

  private static func write(
    _ header: RecordBatchHeader, at position: Int, _ writer: inout JSONWriter
  ) {
    write(
      [
        ("position", Int64(position)), ("bytes", Int64(header.totalBytes)),
        ("base_offset", header.baseOffset), ("last_offset", header.lastOffset),
        ("records", Int64(header.recordCount)), ("leader_epoch", Int64(header.leaderEpoch)),
        ("attributes", Int64(header.attributes.rawValue)), ("base_timestamp", header.baseTimestamp),
        ("max_timestamp", header.maxTimestamp), ("producer_id", header.producerID),
        ("producer_epoch", Int64(header.producerEpoch)), ("base_sequence", Int64(header.baseSequence)),
        ("crc", Int64(header.crc)),
      ], &writer)
    writer.member("compression", compression(header))
  }

  private static func write(_ numbers: [(name: String, value: Int64)], _ writer: inout JSONWriter) {
    for (name, value) in numbers {
      writer.member(name, value)
    }
  }
}

/// A dump has too many rows for `Encodable`, and their members depend on the kind of file.
extension JSONWriter {
  fileprivate mutating func member(_ name: String, _ value: String?) {
    key(name)
    if let value { string(value) } else { null() }
  }

  fileprivate mutating func member(_ name: String, _ value: (some FixedWidthInteger)?) {
    key(name)
    if let value { integer(value) } else { null() }
  }

  fileprivate mutating func member(_ name: String, _ value: Bool) {
    key(name)
    bool(value)
  }
}
