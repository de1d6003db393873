public import Core
public import JSON

/// The first line of an export.
public struct ExportHeader: Hashable, Sendable {
  /// A unique ID, by which an interrupted import of the same export is recognized.
  public var id: UUID
  /// The exported topic.
  public var topic: TopicName
  public var partitions: Int
  /// Start of the export, in milliseconds since 1970.
  public var exportedAt: Int64
  /// The topic's settings in the format and order of the configuration.
  public var settings: [Setting]

  public struct Setting: Hashable, Sendable {
    public var key: String
    public var value: String

    public init(key: String, value: String) {
      self.key = key
      self.value = value
    }
  }

  public init(
    id: UUID, topic: TopicName, partitions: Int, exportedAt: Int64, settings: [Setting] = []
  ) {
    self.id = id
    self.topic = topic
    self.partitions = partitions
    self.exportedAt = exportedAt
    self.settings = settings
  }
}

/// A record of an export with its partition.
public struct ExportedRecord: Equatable, Sendable {
  public var partition: Int
  /// The record, with the offset that it had in the exported topic.
  public var stored: StoredRecord

  public init(partition: Int, stored: StoredRecord) {
    self.partition = partition
    self.stored = stored
  }
}

/// A line of an export. An export is lines of JSON: a header, a line for each record, and the number of
/// records at the end. docs/reference/formats/export.md lists the members.
public enum ExportLine: Equatable, Sendable {
  case header(ExportHeader)
  case record(ExportedRecord)
  /// The last line. `uncommitted` counts the records of aborted and open transactions, which an export leaves
  /// out.
  case end(records: Int, uncommitted: Int = 0)

  public static let version = 1

  /// Limits of one line, enough for a record of maximum size in base64.
  static let limits = JSONLimits(
    documentBytesMaximum: 256 << 20, depthMaximum: 8, stringBytesMaximum: 128 << 20,
    valuesMaximum: 1_000_000)

  // MARK: Writing

  /// Appends the line and a line break.
  public func append(to buffer: inout ByteBuffer) {
    switch self {
    case .header(let header): Self.append(header, to: &buffer)
    case .record(let record):
      RecordJSON(showingEventsBy: nil).append(
        record.stored, partition: record.partition, topic: nil, to: &buffer)
    case .end(let records, let uncommitted):
      buffer.appendJSON { (writer: inout JSONWriter) in
        writer.beginObject()
        writer.key("varve_export_end")
        writer.integer(Self.version)
        writer.key("records")
        writer.integer(records)
        if uncommitted > 0 {
          writer.key("uncommitted")
          writer.integer(uncommitted)
        }
        writer.endObject()
      }
    }
    buffer.append("\n")
  }

  private static func append(_ header: ExportHeader, to buffer: inout ByteBuffer) {
    buffer.appendJSON { (writer: inout JSONWriter) in
      writer.beginObject()
      writer.key("varve_export")
      writer.integer(version)
      writer.key("id")
      writer.string(header.id.description)
      writer.key("topic")
      writer.string(header.topic.text)
      writer.key("partitions")
      writer.integer(header.partitions)
      writer.key("exported_at")
      writer.integer(header.exportedAt)
      writer.key("settings")
      writer.beginObject()
      for setting in header.settings {
        writer.key(setting.key)
        writer.string(setting.value)
      }
      writer.endObject()
      writer.endObject()
    }
  }
}

extension ExportLine {
  /// Parses a line. Unknown members are ignored.
  ///
  /// - Parameters:
  ///   - bytes: the line without its line break.
  ///   - line: the line number, for errors.
  public init(parsing bytes: ByteBuffer, line: Int) throws(ExportError) {
    self = try ExportLineMembers(parsing: bytes, line: line).makeLine()
  }
}

extension Record {
  /// Parses the key, value and headers of a line in the format of an export. Its other members are ignored.
  public init(parsing bytes: ByteBuffer, line: Int) throws(ExportError) {
    let members = try ExportLineMembers(parsing: bytes, line: line)
    if members.hasCondition {
      throw .malformed(line: line, reason: "has expected_next, which belongs in the query of the request")
    }
    self = try members.content(at: nil)
  }
}

/// The members found in a line.
private struct ExportLineMembers {
  let line: Int
  private(set) var hasCondition = false
  private var version: Int?
  private var endVersion: Int?
  private var id: String?
  private var topic: String?
  private var partitions: Int?
  private var exportedAt: Int64?
  private var settings: [ExportHeader.Setting] = []
  private var records: Int?
  private var uncommitted = 0
  private var partition: Int?
  private var offset: Int64?
  private var timestamp: Int64?
  private var key = Field()
  private var value = Field()
  private var headers: [(name: String, value: Field)] = []

  /// A key, a value or the value of a header: text, base64 or null.
  private struct Field {
    var isPresent = false
    var hasWrongType = false
    var bytes: ByteBuffer?
    var encoded: String?
  }

  init(parsing bytes: ByteBuffer, line: Int) throws(ExportError) {
    self.line = line
    do throws(JSONError) {
      var reader = try JSONReader(bytes.readable, limits: ExportLine.limits, duplicateKeys: .refuse)
      try read(&reader)
      try reader.finish()
    } catch {
      throw .notJSON(line: line, error)
    }
  }

  // MARK: Members

  mutating func read(_ reader: inout JSONReader) throws(JSONError) {
    try reader.beginObject()
    while try reader.nextKey() {
      if reader.textEquals("partition") {
        partition = try reader.readInteger()
      } else if reader.textEquals("offset") {
        offset = try reader.readInteger()
      } else if reader.textEquals("timestamp") {
        timestamp = try reader.readInteger()
      } else if reader.textEquals("key") {
        try Self.readText(&key, &reader)
      } else if reader.textEquals("key_base64") {
        try Self.readEncoded(&key, &reader)
      } else if reader.textEquals("value") {
        try Self.readText(&value, &reader)
      } else if reader.textEquals("value_base64") {
        try Self.readEncoded(&value, &reader)
      } else if reader.textEquals("headers") {
        try readHeaders(&reader)
      } else if reader.textEquals("expected_next") {
        hasCondition = true
        try reader.skipValue()
      } else {
        try readEnvelopeMember(&reader)
      }
    }
  }

  /// Reads a member of the first or the last line.
  private mutating func readEnvelopeMember(_ reader: inout JSONReader) throws(JSONError) {
    if reader.textEquals("varve_export") {
      version = try reader.readInteger()
    } else if reader.textEquals("varve_export_end") {
      endVersion = try reader.readInteger()
    } else if reader.textEquals("id") {
      id = try reader.readString()
    } else if reader.textEquals("topic") {
      topic = try reader.readString()
    } else if reader.textEquals("partitions") {
      partitions = try reader.readInteger()
    } else if reader.textEquals("exported_at") {
      exportedAt = try reader.readInteger()
    } else if reader.textEquals("records") {
      records = try reader.readInteger()
    } else if reader.textEquals("uncommitted") {
      uncommitted = try reader.readInteger()
    } else if reader.textEquals("settings") {
      try reader.beginObject()
      while try reader.nextKey() {
        let key = reader.text
        settings.append(ExportHeader.Setting(key: key, value: try reader.readString()))
      }
    } else {
      try reader.skipValue()
    }
  }

  private mutating func readHeaders(_ reader: inout JSONReader) throws(JSONError) {
    try reader.beginArray()
    while try reader.nextElement() {
      var name = ""
      var value = Field()
      try reader.beginObject()
      while try reader.nextKey() {
        if reader.textEquals("name") {
          name = try reader.readString()
        } else if reader.textEquals("value") {
          try Self.readText(&value, &reader)
        } else if reader.textEquals("value_base64") {
          try Self.readEncoded(&value, &reader)
        } else {
          try reader.skipValue()
        }
      }
      headers.append((name, value))
    }
  }

  private static func readText(_ field: inout Field, _ reader: inout JSONReader) throws(JSONError) {
    field.isPresent = true
    if try reader.readNullIfPresent() { return }
    guard try reader.peek() == .string else {
      field.hasWrongType = true
      try reader.skipValue()
      return
    }
    var bytes = ByteBuffer()
    try reader.readString(into: &bytes)
    field.bytes = bytes
  }

  private static func readEncoded(_ field: inout Field, _ reader: inout JSONReader) throws(JSONError) {
    field.isPresent = true
    field.encoded = try reader.readString()
  }

  // MARK: The line

  func makeLine() throws(ExportError) -> ExportLine {
    if let version { return .header(try header(version)) }
    if let endVersion {
      guard endVersion == ExportLine.version else { throw .unknownVersion(endVersion) }
      guard let records, records >= 0 else { throw malformed("has no number of records") }
      return .end(records: records, uncommitted: max(0, uncommitted))
    }
    return .record(try record())
  }

  private func header(_ version: Int) throws(ExportError) -> ExportHeader {
    guard version == ExportLine.version else { throw .unknownVersion(version) }
    guard let id = id.flatMap({ UUID($0) }) else { throw malformed("has no id in the form of a UUID") }
    guard let partitions, (1...PartitionID.partitionsMaximum).contains(partitions) else {
      throw malformed("has no number of partitions, from 1 to \(PartitionID.partitionsMaximum)")
    }
    do throws(LogError) {
      let name = try TopicName(allowingInternal: topic ?? "")
      return ExportHeader(
        id: id, topic: name, partitions: partitions, exportedAt: exportedAt ?? 0, settings: settings)
    } catch {
      throw malformed("has no valid topic name: \(error)")
    }
  }

  private func record() throws(ExportError) -> ExportedRecord {
    guard let partition, (0..<PartitionID.partitionsMaximum).contains(partition) else {
      throw malformed("is not a record: it has no partition")
    }
    guard let offset, offset >= 0 else { throw malformed("is not a record: it has no offset") }
    guard let timestamp else { throw malformed("is not a record: it has no timestamp") }
    let stored = StoredRecord(offset: offset, timestamp: timestamp, record: try content(at: timestamp))
    return ExportedRecord(partition: partition, stored: stored)
  }

  func content(at timestamp: Int64?) throws(ExportError) -> Record {
    guard value.isPresent else { throw malformed("is not a record: it has no value, not even null") }
    var fields: [RecordHeader] = []
    for header in headers {
      fields.append(RecordHeader(key: header.name, value: try bytes(header.value, "header \(header.name)")))
    }
    return Record(
      key: try bytes(key, "key"), value: try bytes(value, "value"), headers: fields, timestamp: timestamp)
  }

  private func bytes(_ field: Field, _ name: String) throws(ExportError) -> ByteBuffer? {
    if field.hasWrongType {
      throw malformed(#"must have a string or null as its \#(name); quote JSON, as in "{\"n\": 1}""#)
    }
    guard let encoded = field.encoded else { return field.bytes }
    if field.bytes != nil { throw malformed("has its \(name) twice, as text and as base64") }
    do throws(TextError) {
      return try Base64.standard.decode(encoded)
    } catch {
      throw malformed("has invalid base64 in its \(name): \(error)")
    }
  }

  private func malformed(_ reason: String) -> ExportError { .malformed(line: line, reason: reason) }
}

/// An error in an export, or in its import into a topic.
public enum ExportError: Error, Equatable, Sendable {
  case notJSON(line: Int, JSONError)
  /// The line is JSON, but not a line of an export.
  case malformed(line: Int, reason: String)
  /// The export was written by a newer version.
  case unknownVersion(Int)
  /// The last line, which has the number of records, is missing.
  case endsEarly(records: Int)
  /// The last line has a different number of records.
  case wrongCount(expected: Int, got: Int)
  case fewerPartitions(topic: TopicName, partitions: Int, needed: Int)
}

extension ExportError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .notJSON(let line, let error): "line \(line) is not JSON: \(error)"
    case .malformed(let line, let reason): "line \(line) \(reason)"
    case .unknownVersion(let version):
      "unsupported export version \(version): this program reads version \(ExportLine.version)"
    case .endsEarly(let records):
      "the export is truncated: its last line is missing after \(records) records"
    case .wrongCount(let expected, let got):
      "the export should have \(expected) records and has \(got)"
    case .fewerPartitions(let topic, let partitions, let needed):
      "topic \(topic) has \(partitions) partitions, but the export needs \(needed)"
    }
  }
}
