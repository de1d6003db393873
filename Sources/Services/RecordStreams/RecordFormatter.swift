package import CommandLine
package import Core
package import EventLog
import JSON
import Runtime

/// Formats records as table rows, JSON, values or raw bytes.
package struct RecordFormatter: Sendable {
  package enum Kind: Sendable {
    case line, json, value, raw
  }

  let kind: Kind
  let payloads: EventPayloads
  private let json: RecordJSON

  package init(_ kind: Kind, payloads: EventPayloads) {
    self.kind = kind
    self.payloads = payloads
    json = RecordJSON(showingEventsBy: payloads)
  }

  /// The header of the table.
  static let heading = "OFFSET        TIME                         KEY               VALUE\n"
  private static let offsetWidth = 12
  private static let keyWidth = 16

  /// Appends a record, with a line break except for raw bytes.
  func append(_ stored: StoredRecord, of partition: PartitionID, to buffer: inout ByteBuffer) {
    switch kind {
    case .line: appendLine(stored, partition, to: &buffer)
    case .json:
      json.append(stored, partition: partition.index, topic: partition.topic, to: &buffer)
      buffer.append("\n")
    case .value:
      guard let value = stored.record.value else { return }
      if case .event(_, let json) = payloads.payload(of: stored.record) {
        buffer.append(json)
      } else {
        buffer.append(value)
      }
      buffer.append("\n")
    case .raw:
      if let value = stored.record.value { buffer.append(value) }
    }
  }

  private func appendLine(_ stored: StoredRecord, _ partition: PartitionID, to buffer: inout ByteBuffer) {
    let offset = TerminalText.padded("\(partition.index):\(stored.offset)", to: Self.offsetWidth)
    let key = TerminalText.padded(stored.record.key.map(Self.shown) ?? "-", to: Self.keyWidth)
    let value: String
    switch payloads.payload(of: stored.record) {
    case .event(let type, let json): value = "\(type) \(Self.shown(json))"
    case .unreadable(let type, let reason): value = "\(type), cannot be decoded: \(reason)"
    case .unknown: value = stored.record.value.map(Self.shown) ?? "(deleted)"
    }
    buffer.append("\(offset)  \(Self.time(stored.timestamp))  \(key)  \(value)")
    for header in stored.record.headers where !header.key.hasSameBytes(as: EventPayloads.typeHeader) {
      buffer.append(
        "  \(TerminalText.sanitized(header.key))=\(header.value.map(Self.shown) ?? "(none)")")
    }
    buffer.append("\n")
  }

  package static func time(_ milliseconds: Int64) -> String {
    let (nanoseconds, overflow) = milliseconds.multipliedReportingOverflow(by: 1_000_000)
    return overflow ? "\(milliseconds) ms" : Timestamp(nanoseconds: nanoseconds).description
  }

  /// Bytes as one line of text without control characters, or in hexadecimal.
  package static func shown(_ bytes: ByteBuffer) -> String {
    if let text = String(validating: bytes) { return TerminalText.sanitized(text) }
    return "0x" + bytes.withReadableBytes { $0.map(hexadecimal).joined() }
  }

  private static func hexadecimal(_ byte: UInt8) -> String {
    (byte < 16 ? "0" : "") + String(byte, radix: 16)
  }
}

/// Converts the JSON lines of records to CSV (RFC 4180).
package enum RecordCSV {
  package static let heading = "partition,offset,time,key,value,headers\r\n"
  /// The lines come from the log, whose limits bound them.
  private static let limits = JSONLimits(
    documentBytesMaximum: .max, depthMaximum: JSONLimits.deepestPossible, stringBytesMaximum: .max,
    valuesMaximum: .max)

  package static func rows(of lines: ByteBuffer) throws -> ByteBuffer {
    var lines = lines
    var rows = ByteBuffer()
    while let line = lines.takeLine() {
      let record = try JSONValue(parsing: line.readable, limits: limits, duplicateKeys: .keepEvery)
      func text(_ name: String) -> String {
        if let encoded = record["\(name)_base64"]?.string { return "base64:\(encoded)" }
        return record[name].flatMap { $0 == .null ? nil : $0.string ?? $0.text() } ?? ""
      }
      let time = record["timestamp"]?.number?.int64.map(RecordFormatter.time) ?? ""
      rows.append("\(text("partition")),\(text("offset")),\(time)")
      for cell in [text("key"), text(record["event"] == nil ? "value" : "event"), text("headers")] {
        rows.append(",\"")
        // A spreadsheet would run such a cell as a formula.
        if let first = cell.utf8.first, "=+-@\t\r".utf8.contains(first), JSONNumber(cell) == nil {
          rows.append("'")
        }
        for byte in cell.utf8 {
          if byte == UInt8(ascii: "\"") { rows.append(byte) }
          rows.append(byte)
        }
        rows.append("\"")
      }
      rows.append("\r\n")
    }
    return rows
  }
}

/// Prints records in blocks, from several threads, up to a limit.
package final class RecordOutput: Sendable {
  private struct State: Sendable {
    var buffer = ByteBuffer()
    var remaining: Int?
  }

  private static let blockBytes = 64 << 10

  private let console: Console
  private let formatter: RecordFormatter
  private let filter: RecordFilter
  private let query: RecordQuery?
  private let state: LockedValue<State>

  package init(
    _ console: Console, formatter: RecordFormatter, filter: RecordFilter, query: RecordQuery? = nil,
    limit: Int?
  ) {
    self.console = console
    self.formatter = formatter
    self.filter = filter
    self.query = query
    var state = State(remaining: limit)
    // Programs that split columns do not want the header.
    if formatter.kind == .line, console.outputTraits.isTerminal {
      state.buffer.append(RecordFormatter.heading)
    }
    self.state = LockedValue(state)
  }

  /// Prints all available records.
  ///
  /// - Returns: false at the end of the selection or at the limit.
  package func drain(_ reader: inout RecordReader) throws -> Bool {
    do {
      while let record = try reader.next() {
        if try !take(record, reader.partition) { return false }
      }
    } catch let error as LogError {
      // Print the valid records before the error.
      try flush()
      throw error
    }
    try flush()
    return !reader.isFinished
  }

  /// Prints the record if it matches the filter; returns false at the limit.
  package func take(_ record: StoredRecord, _ partition: PartitionID) throws(CommandLineError) -> Bool {
    if !filter.matches(record.record) { return true }
    if let query, !query.matches(record.record, formatter.payloads.withDefaultValues) { return true }
    return try state.withLock { state throws(CommandLineError) in
      if state.remaining == 0 { return false }
      formatter.append(record, of: partition, to: &state.buffer)
      if let remaining = state.remaining { state.remaining = remaining - 1 }
      let isLast = state.remaining == 0
      if state.buffer.count >= Self.blockBytes || isLast { try write(&state) }
      return !isLast
    }
  }

  package func flush() throws {
    try state.withLock { state throws(CommandLineError) in try write(&state) }
  }

  private func write(_ state: inout State) throws(CommandLineError) {
    if state.buffer.isEmpty { return }
    try console.write(state.buffer.readable)
    state.buffer.clear()
  }
}
