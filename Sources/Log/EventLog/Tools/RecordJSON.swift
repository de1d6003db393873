public import Core
import JSON
public import Protobuf

/// Writes a record as one line of JSON, for tools and exports. docs/reference/formats/export.md lists the members. Bytes are a
/// string if they are valid UTF-8, and otherwise base64 under the name with the suffix `_base64`.
public struct RecordJSON: Sendable {
  private let payloads: EventPayloads?

  /// - Parameter payloads: decodes events; nil writes values as they are.
  public init(showingEventsBy payloads: EventPayloads?) { self.payloads = payloads }

  /// Appends the record as one object, without a line break.
  ///
  /// - Parameters:
  ///   - partition: nil omits the member.
  ///   - topic: nil omits the member.
  ///   - change: the JSON of the captured change that the record stands for; nil omits the member.
  public func append(
    _ stored: StoredRecord, partition: Int?, topic: TopicName?, change: ByteBuffer? = nil,
    to buffer: inout ByteBuffer
  ) {
    let payload = payloads?.payload(of: stored.record) ?? .unknown
    buffer.appendJSON { (writer: inout JSONWriter) in
      writer.beginObject()
      if let topic {
        writer.key("topic")
        writer.string(topic.text)
      }
      if let partition {
        writer.key("partition")
        writer.integer(partition)
      }
      writer.key("offset")
      writer.integer(stored.offset)
      writer.key("timestamp")
      writer.integer(stored.timestamp)
      Self.write(stored.record.key, "key", "key_base64", &writer)
      Self.write(stored.record.value, payload, &writer)
      if let change {
        writer.key("change")
        writer.raw(change.readable)
      }
      if !stored.record.headers.isEmpty { Self.write(stored.record.headers, &writer) }
      writer.endObject()
    }
  }

  private static func write(
    _ value: ByteBuffer?, _ payload: EventPayloads.Payload, _ writer: inout JSONWriter
  ) {
    switch payload {
    case .event(let type, let json):
      writer.key("event_type")
      writer.string(type.description)
      writer.key("event")
      writer.raw(json.readable)
    case .unreadable(_, let reason):
      write(value, "value", "value_base64", &writer)
      writer.key("event_error")
      writer.string(reason)
    case .unknown: write(value, "value", "value_base64", &writer)
    }
  }

  private static func write(_ headers: [RecordHeader], _ writer: inout JSONWriter) {
    writer.key("headers")
    writer.beginArray()
    for header in headers {
      writer.beginObject()
      writer.key("name")
      writer.string(header.key)
      write(header.value, "value", "value_base64", &writer)
      writer.endObject()
    }
    writer.endArray()
  }

  /// Writes a string for valid UTF-8, and otherwise base64 under the second name.
  static func write(
    _ bytes: ByteBuffer?, _ name: StaticString, _ encodedName: StaticString, _ writer: inout JSONWriter
  ) {
    guard let bytes else {
      writer.key(name)
      writer.null()
      return
    }
    if let text = String(validating: bytes) {
      writer.key(name)
      writer.string(text)
    } else {
      writer.key(encodedName)
      writer.base64(bytes.readable)
    }
  }
}

/// Decodes the values of events as JSON: the header `ce_type` names the type, and protobuf descriptors
/// describe it.
public struct EventPayloads: Sendable {
  public static let typeHeader = "ce_type"

  public enum Payload: Sendable {
    /// A decoded event, as one line of JSON.
    case event(EventTypeName, json: ByteBuffer)
    /// The type is known, but the value cannot be decoded.
    case unreadable(EventTypeName, reason: String)
    /// The record is not an event, or its type is unknown.
    case unknown
  }

  /// The sets of descriptors, in order of precedence.
  private let sets: [ProtobufDescriptors]
  private var includesDefaultValues = false

  /// Decodes events of the types in `descriptors` and in `EventRegistry`.
  public init(_ descriptors: ProtobufDescriptors? = nil) {
    sets = (descriptors.map { [$0] } ?? []) + [EventRegistry.descriptors]
  }

  public init(sets: [ProtobufDescriptors]) { self.sets = sets }

  /// Also decodes the fields that have their default values, so that a search for `count = 0` finds them.
  public var withDefaultValues: EventPayloads {
    var payloads = self
    payloads.includesDefaultValues = true
    return payloads
  }

  public func payload(of record: Record) -> Payload {
    guard let value = record.value, let type = Self.type(of: record),
      let descriptors = sets.first(where: { $0.message(named: type.messageName) != nil })
    else { return .unknown }
    do throws(ProtobufDynamicError) {
      var options = ProtobufDynamicJSONOptions()
      options.listsUnknownFields = true
      options.includeDefaultValues = includesDefaultValues
      options.preserveProtoFieldNames = true
      return .event(
        type,
        json: try descriptors.jsonUTF8Bytes(of: type.messageName, bytes: value.readable, options: options))
    } catch {
      return .unreadable(type, reason: error.description)
    }
  }

  /// The event type of a record; nil if the header `ce_type` is missing or invalid.
  public static func type(of record: Record) -> EventTypeName? {
    guard let bytes = record.headers.first(where: { $0.key.hasSameBytes(as: typeHeader) })?.value,
      let text = String(validating: bytes)
    else { return nil }
    do throws(EventTypeNameError) {
      return try EventTypeName(parsing: text)
    } catch {
      return nil
    }
  }
}
