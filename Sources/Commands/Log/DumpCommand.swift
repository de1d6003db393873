import CommandLine
import Configuration
import Core
import Disk
import JSON
import Log
import Node
import RecordStreams

struct DumpCommand: DataCommand {
  static let about = CommandDescription(
    "dump", "Dump the files of a partition.",
    purpose: """
      Prints each batch header, each index entry and each line of the other files with its position, valid \
      or not. For analysing damage: it needs no lock and continues after errors where possible. docs/reference/formats \
      describes the files. It reads them itself, on the node's machine, whether the node runs or not.
      """,
    examples: [
      CommandExample("varve log dump jobs -p 0", "Dump all files of a partition."),
      CommandExample("varve log dump jobs -p 0 --segment 0 --records", "Dump a segment with its records."),
      CommandExample("varve log dump --file 00000000000000000000.log --hex", "Dump a single file."),
    ],
    exitCodes: ExitCodes.readingLog)

  var selection = LogSelection<LogLocationOptions>()
  var files: [String] = []
  var segment: Int64?
  var showsRecords = false
  var showsHex = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.selection)
    arguments.repeatedOption(
      "file", \.files, .path.placeholder("FILE"), "File to dump instead of a partition.")
    arguments.option(
      "segment", \.segment, .integer(0...Int64.max), "Dump only the segment with this base offset.")
    arguments.flag("records", \.showsRecords, "Include the records of each batch.")
    arguments.flag("hex", \.showsHex, "Include the bytes of each batch header.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per part.")
    arguments.rule("--file excludes TOPIC, --partition-dir and --segment") {
      $0.files.isEmpty
        || ($0.selection.topic == nil && $0.selection.partitionDirectory == nil && $0.segment == nil)
    }
  }

  func execute(_ console: Console) async throws {
    var options = PartitionDump.Options()
    options.records = showsRecords
    let dump = PartitionDump(LocalFileSystem(), options: options)
    let formatter = DumpFormatter(isJSON: isJSON, showsHex: showsHex)
    for path in try await paths(dump, console) {
      var buffer = ByteBuffer()
      try dump.run(path) { row in
        formatter.append(row, to: &buffer)
        if buffer.count >= Self.blockBytes {
          try console.write(buffer.readable)
          buffer.clear()
        }
      }
      try console.write(buffer.readable)
    }
  }

  private static let blockBytes = 64 << 10

  private func paths(_ dump: PartitionDump, _ console: Console) async throws -> [FilePath] {
    if !files.isEmpty { return files.map { FilePath($0) } }
    let contents = try await selection.inspectors(console).flatMap {
      try dump.contents(of: $0.directory.path, base: segment)
    }
    if contents.isEmpty, let segment {
      throw CommandFailure(
        .data, "there is no segment \(segment)", hint: "`varve log stat --segments` lists the segments")
    }
    return contents
  }
}

/// Formats the parts of a partition's files as text or JSON.
struct DumpFormatter {
  let isJSON: Bool
  let showsHex: Bool

  func append(_ row: DumpRow, to buffer: inout ByteBuffer) {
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
      "  @\(position)  offsets \(header.baseOffset) to \(header.lastOffset)  \(header.recordCount) records  "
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
