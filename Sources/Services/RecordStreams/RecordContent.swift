package import Core
package import EventLog
package import JSON

/// A record whose value is decoded when it is first needed.
package struct RecordContent {
  /// Larger values are only treated as bytes, since a decoded value takes many times the memory.
  package static let decodedBytesMaximum = 1 << 20

  let record: Record
  private let payloads: EventPayloads

  package init(_ record: Record, _ payloads: EventPayloads) {
    self.record = record
    self.payloads = payloads
  }

  package var isTooLarge: Bool { record.value?.count ?? 0 > Self.decodedBytesMaximum }

  package lazy var payload: EventPayloads.Payload = isTooLarge ? .unknown : payloads.payload(of: record)

  /// The JSON of a protobuf event, and otherwise the value as it is stored.
  package var value: ByteBuffer? {
    mutating get { if case .event(_, let json) = payload { json } else { record.value } }
  }

  package lazy var json: JSONValue? = {
    guard !isTooLarge, let value else { return nil }
    // A value need not be JSON.
    return try? JSONValue(parsing: value.readable, duplicateKeys: .keepEvery)
  }()

  /// The header `ce_type`, or else the member `type` of the value.
  package var type: String? {
    mutating get {
      let header = record.headers.first { $0.key.hasSameBytes(as: EventPayloads.typeHeader) }?.value
      let bytes = header ?? json?["type"]?.string.map { ByteBuffer($0) }
      return bytes?.excerpt(EventTypeName.bytesMaximum)
    }
  }
}

/// The beginning of a record, for lists. It shares no memory with the record's batch.
package struct RecordPreview: Codable, Sendable {
  private static let bytesMaximum = 256

  package let partition: Int
  package let offset: Int64
  /// In milliseconds since 1970.
  package let timestamp: Int64
  package let key: String?
  package let type: String?
  /// Nil for a tombstone.
  package let value: String?

  init(_ stored: StoredRecord, partition: Int, _ payloads: EventPayloads) {
    var content = RecordContent(stored.record, payloads)
    self.partition = partition
    offset = stored.offset
    timestamp = stored.timestamp
    key = stored.record.key?.excerpt(Self.bytesMaximum)
    type = content.type
    value = content.value?.excerpt(Self.bytesMaximum)
  }
}

extension ByteBuffer {
  /// The first bytes as text; nil if they are not UTF-8. A character that the limit would split is left out.
  package func text(upTo bytesMaximum: Int) -> String? {
    var end = Swift.min(count, bytesMaximum)
    while end < count, end > Swift.max(0, bytesMaximum - 3), self[end] & 0xC0 == 0x80 { end -= 1 }
    return String(validating: slice(from: 0, count: end))
  }

  /// The first bytes as text or in hexadecimal, with an ellipsis if there are more.
  package func excerpt(_ bytesMaximum: Int) -> String {
    if let text = text(upTo: bytesMaximum) { return count > bytesMaximum ? text + "…" : text }
    let shown = slice(from: 0, count: Swift.min(count, bytesMaximum / 2))
    return "0x" + Hex.encode(shown.readable) + (shown.count < count ? "…" : "")
  }
}
