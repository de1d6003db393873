public import CBOR
public import Core
public import Sync

/// The current state of a record, in pulls and notifications.
public struct SyncRecord: StreamedMessage {
  public var id = ""
  /// The encrypted content; nil when there is none. An empty buffer is valid content.
  public var blob: ByteBuffer?
  /// The last change of the record.
  public var cursor: SpaceCursor = 0
  /// The wrapped key of the content.
  public var dek: ByteBuffer?
  public var isDeleted = false

  public init() {}

  public init(from reader: inout CBORReader) throws(CBORError) {
    var fields = Fields()
    try reader.beginMap()
    while try reader.hasNext() { try fields.read(try reader.readTextView(), &reader) }
    self = try fields.record(reader)
  }

  public func write(to writer: inout CBORWriter) {
    writer.beginMap(2, and: blob != nil, dek != nil, dek != nil, isDeleted)
    writeFields(to: &writer)
    writer.end()
  }

  /// Writes the fields into an open map.
  func writeFields(to writer: inout CBORWriter) {
    writer.field("id", id)
    if let blob { writer.field("blob", blob) }
    writer.field("cursor", cursor.value)
    if let dek {
      writer.field("dek", dek)
      writer.field("wrapped_dek", dek)
    }
    if isDeleted { writer.field("deleted", true) }
  }

  /// The fields read so far, in a map that may have others.
  struct Fields {
    private var id: String?
    private var cursor: Int64?
    private var record = SyncRecord()

    mutating func read(_ key: borrowing CBORText, _ reader: inout CBORReader) throws(CBORError) {
      switch key {
      case "id": id = try reader.readText()
      case "blob": if try reader.hasValue() { record.blob = try reader.readBytes() }
      case "cursor": cursor = try reader.readInt64()
      case "dek", "wrapped_dek": if try reader.hasValue() { record.dek = try reader.readBytes() }
      case "deleted": if try reader.hasValue() { record.isDeleted = try reader.readBool() }
      default: try reader.skip()
      }
    }

    func record(_ reader: borrowing CBORReader) throws(CBORError) -> SyncRecord {
      var record = record
      record.id = try reader.required(id)
      record.cursor = SpaceCursor(try reader.required(cursor))
      return record
    }
  }
}

/// Consecutive `pull.record` frames in one buffer, byte for byte those of `ByteBuffer.chunk`.
///
/// A pull can have hundreds of thousands of records. Each is copied once, from memory that may be the
/// database's.
public struct RecordFrames: Sendable {
  /// The encoded frame up to the data of the chunk.
  private let envelope: ByteBuffer
  private let space: String
  private var buffer = ByteBuffer()
  private var ends: [Int] = []

  /// - Parameters:
  ///   - id: the id of the call.
  ///   - space: the space's id as the caller wrote it.
  public init(call id: String, in space: String) {
    envelope = .chunk(id: id, name: PulledRecord.name.description, data: ByteBuffer())
    self.space = space
  }

  public var count: Int { ends.count }
  public var byteCount: Int { buffer.count }

  public subscript(index: Int) -> ByteBuffer {
    let start = index == 0 ? 0 : ends[index - 1]
    return buffer.slice(from: start, count: ends[index] - start)
  }

  public mutating func reserve(_ bytes: Int) { buffer.reserve(bytes) }

  /// Appends the frame of a record.
  ///
  /// - Parameters:
  ///   - content: the encrypted content; nil for a deleted record.
  ///   - key: the wrapped key of the content.
  public mutating func append(_ id: UUID, at cursor: SpaceCursor, _ content: RawSpan?, key: RawSpan?) {
    buffer.append(envelope)
    var writer = CBORWriter(appendingTo: &buffer)
    // Without content there is `deleted` instead.
    writer.beginMap(count: key == nil ? 4 : 6)
    writer.field("space", space)
    writer.field("id", id.text())
    if let content {
      writer.write(literal: "blob")
      writer.write(bytes: content)
    }
    writer.field("cursor", cursor.value)
    if let key {
      writer.write(literal: "dek")
      writer.write(bytes: key)
      writer.write(literal: "wrapped_dek")
      writer.write(bytes: key)
    }
    if content == nil { writer.field("deleted", true) }
    writer.end()
    writer.finish(into: &buffer)
    ends.append(buffer.count)
  }
}
