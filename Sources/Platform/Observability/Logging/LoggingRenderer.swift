import Core
import Runtime

/// The format of log lines.
public enum LoggingFormat: String, CaseIterable, Hashable, Sendable {
  /// `time=… level=info module=net msg="listening" port=8080`
  case logfmt
  /// `{"time":"…","level":"info","module":"net","msg":"listening","port":8080}`
  case json
}

/// The content of a log line.
struct LoggingRecord {
  var time: Timestamp
  var level: LogLevel
  var module: String
  var message: String
  var requestID: RequestID?
  var contextFields: LoggingFields = [:]
  var loggerFields: LoggingFields = [:]
  var fields: LoggingFields = [:]
}

/// Renders a record as one valid line; fields that do not fit are omitted and counted. `LoggingText` does the
/// escaping.
struct LoggingRenderer: Sendable {
  let format: LoggingFormat
  /// Colours the level; only for logfmt.
  let coloured: Bool
  let limits: LoggingLimits

  init(format: LoggingFormat, coloured: Bool = false, limits: LoggingLimits = LoggingLimits()) {
    limits.check()
    self.format = format
    self.coloured = coloured && format == .logfmt
    self.limits = limits
  }

  /// Appends the line with its newline to an empty buffer.
  func render(_ record: LoggingRecord, into line: inout ByteBuffer) {
    head(record, into: &line)
    var omitted = 0
    // Fields of the call replace those of the logger, which replace those of the context.
    append(record.contextFields, hiddenBy: record.loggerFields, record.fields, &line, &omitted)
    append(record.loggerFields, hiddenBy: record.fields, [:], &line, &omitted)
    append(record.fields, hiddenBy: [:], [:], &line, &omitted)
    if omitted > 0 {
      appendKey("fields_omitted", &line)
      LoggingText.append(UInt64(omitted), to: &line)
    }
    if format == .json { line.append("}") }
    line.append("\n")
  }

  /// Bytes reserved for `fields_omitted` and the end of the line.
  private static let tailBytes = 48

  private func head(_ record: LoggingRecord, into line: inout ByteBuffer) {
    switch format {
    case .logfmt:
      line.append("time=")
      record.time.append(to: &line)
      line.append(" level=")
      if coloured { line.append(Self.colour(of: record.level)) }
      line.append(record.level.name)
      if coloured { line.append("\u{1b}[0m") }
      line.append(" module=")
      line.append(record.module)
    case .json:
      line.append("{\"time\":\"")
      record.time.append(to: &line)
      line.append("\",\"level\":\"")
      line.append(record.level.name)
      line.append("\",\"module\":\"")
      line.append(record.module)
      line.append("\"")
    }
    appendKey("msg", &line)
    let start = line.count
    text(record.message, maximum: limits.messageBytesMaximum, &line)
    // Escaping may make a message six times as long: truncate it further when it exceeds the line.
    let limit = limits.lineBytesMaximum - Self.requestIDBytes - Self.tailBytes
    var maximum = limit - start - LoggingText.truncationMarkBytes
    while line.count > limit && maximum > 0 {
      line.truncate(to: start)
      text(record.message, maximum: maximum, &line)
      maximum /= 2
    }
    if let requestID = record.requestID {
      appendKey("request_id", &line)
      if format == .json { line.append("\"") }
      requestID.append(to: &line)
      if format == .json { line.append("\"") }
    }
  }

  /// The maximum length of a request id with its key.
  private static let requestIDBytes = RequestID.acceptedBytesMaximum + 16

  private func append(
    _ list: LoggingFields, hiddenBy overriding: LoggingFields, _ nearest: LoggingFields,
    _ line: inout ByteBuffer,
    _ omitted: inout Int
  ) {
    for (index, (key, value)) in list.entries.enumerated() {
      if list.contains(key, from: index + 1) || overriding.contains(key) || nearest.contains(key) { continue }
      let before = line.count
      appendKey(key, isField: true, &line)
      appendValue(value, &line)
      if line.count > limits.lineBytesMaximum - Self.tailBytes {
        line.truncate(to: before)
        omitted += 1
      }
    }
  }

  /// Appends a key. Characters that would break the line are replaced, and a field with a reserved key gets
  /// an underscore, so that no key appears twice.
  private func appendKey(_ key: StaticString, isField: Bool = false, _ line: inout ByteBuffer) {
    line.append(format == .json ? ",\"" : " ")
    key.withUTF8Buffer { bytes in
      if bytes.allSatisfy(LoggingText.isKey) {
        line.append(UnsafeRawBufferPointer(bytes))
      } else {
        for byte in bytes { line.append(LoggingText.isKey(byte) ? byte : UInt8(ascii: "_")) }
      }
    }
    if isField && Self.reservedKeys.contains(where: { key.isSame(as: $0) }) { line.append("_") }
    line.append(format == .json ? "\":" : "=")
  }

  private static let reservedKeys: [StaticString] = [
    "time", "level", "module", "msg", "request_id", "fields_omitted",
  ]

  private func appendValue(_ value: LoggingValue, _ line: inout ByteBuffer) {
    switch value.storage {
    case .string(let string): text(string, maximum: limits.fieldBytesMaximum, &line)
    case .int(let number): LoggingText.append(number, to: &line)
    case .uint(let number): LoggingText.append(number, to: &line)
    case .bool(let flag): line.append(flag ? "true" : "false")
    case .error(let error): text("\(error)", maximum: limits.fieldBytesMaximum, &line)
    case .double(let number):
      if number.isFinite || format == .logfmt {
        line.append(number.description)
      } else {
        text(number.description, maximum: limits.fieldBytesMaximum, &line)
      }
    case .duration(let duration):
      if format == .json {
        let seconds = Double(duration.magnitude.wholeNanoseconds) / 1e9
        line.append((duration < .zero ? -seconds : seconds).description)
      } else {
        LoggingText.append(duration, to: &line)
      }

    }
  }

  private func text(_ string: String, maximum: Int, _ line: inout ByteBuffer) {
    LoggingText.append(string, maximum: maximum, quoted: format == .json, to: &line)
  }

  /// The terminal escape sequence for a level.
  private static func colour(of level: LogLevel) -> StaticString {
    switch level {
    case .trace, .debug: "\u{1b}[90m"
    case .info: "\u{1b}[32m"
    case .warning: "\u{1b}[33m"
    case .error: "\u{1b}[31m"
    case .critical: "\u{1b}[1;31m"
    }
  }
}
