import Core
import EventFields
import EventLog
import JSON
import Node
import Protobuf
package import RecordStreams

/// The requests and responses of `SearchOperations`.
package enum SearchAPI {
  package struct Request: Codable, Sendable {
    package let topic: String
    package var partition: Int?
    package var filter, from, to: String?
    /// Cursors that narrow the range further.
    package var after, before: String?
    package var oldestFirst = false
    package var limit: Int?

    package init(topic: String) { self.topic = topic }
  }

  package struct Slice: Codable, Sendable {
    package let records: [RecordPreview]
    /// The `before` of the next request, or its `after` if the oldest come first; nil when the search is complete.
    package let next: String?
    /// The cursor at the end of the range. As `after`, it selects the records that have been appended since.
    package let end: String
    /// Numbers of offsets.
    package let searched, remaining: Int
    /// The lowest offset that the partitions still store.
    package let firstOffset: Int64
  }

  package struct LatestRequest: Codable, Sendable {
    /// True to leave out the topics that only the node writes.
    let withoutSystem: Bool?

    package init(withoutSystem: Bool?) { self.withoutSystem = withoutSystem }
  }

  package struct Latest: Codable, Sendable {
    package struct Item: Codable, Sendable {
      package let topic: String
      package let record: RecordPreview
    }

    package let items: [Item]
  }

  package struct Address: Codable, Sendable {
    package let topic: String
    package let partition: Int
    package let offset: Int64

    package init(topic: String, partition: Int, offset: Int64) {
      self.topic = topic
      self.partition = partition
      self.offset = offset
    }
  }

  package struct Header: Codable, Sendable {
    package let name: String
    package let value: String?

    package init(name: String, value: String?) {
      self.name = name
      self.value = value
    }
  }

  package struct Event: Codable, Sendable {
    let topic: String
    package var partition: Int?
    package var key, type: String?
    /// Nil for a tombstone.
    let value: String?
    package var headers: [Header] = []

    package init(topic: String, value: String?) {
      self.topic = topic
      self.value = value
    }
  }

  package struct Batch: Codable, Sendable {
    package let firstOffset, lastOffset: Int64
    package let bytes: Int
    package let compression: String?
    package let leaderEpoch: Int32
    package let producerID: Int64?
    package let isTransactional: Bool

    init(_ header: RecordBatchHeader) {
      firstOffset = header.baseOffset
      lastOffset = header.lastOffset
      bytes = header.totalBytes
      compression = header.attributes.compression.map { TopicChange.CompressionChoice($0).rawValue }
      leaderEpoch = header.leaderEpoch
      isTransactional = header.attributes.isTransactional
      producerID = header.producerID < 0 ? nil : header.producerID
    }
  }

  /// A value in an event. The members of an object or array follow it with the next depth.
  package struct Field: Codable, Sendable {
    package let name: String
    package let depth: Int
    package let type: String
    /// Nil if members follow.
    package let value: String?
    package let description: String?
  }

  package struct Details: Codable, Sendable {
    package static let shownBytesMaximum = 64 << 10
    package static let listedMaximum = 300
    private static let textBytesMaximum = 1024

    /// In milliseconds since 1970.
    package let timestamp: Int64
    package let key: String?
    /// The search for the records with this key.
    package let keyFilter: String?
    package let headers: [Header]
    package let headerCount: Int
    package let type: String?
    package private(set) var description: String?
    /// Nil for a tombstone.
    package let valueBytes: Int?
    /// The first bytes of the value, as they are stored.
    package let valueBase64: String
    /// The beginning of the value as text or decoded JSON; nil if it is binary.
    package let text: String?
    package let isTextComplete: Bool
    package private(set) var fields: [Field] = []
    /// The reason why the value has not been decoded.
    package private(set) var decodingError: String?
    package internal(set) var batch: Batch?

    init(_ stored: StoredRecord, schemas: EventSchemas) {
      let record = stored.record
      let value = stored.record.value ?? ByteBuffer()
      var content = RecordContent(record, schemas.payloads)
      timestamp = stored.timestamp
      type = content.type
      valueBytes = record.value?.count
      key = record.key?.excerpt(Self.textBytesMaximum)
      keyFilter = RecordQuery.text(forKeyOf: record)
      headerCount = record.headers.count
      headers = record.headers.prefix(Self.listedMaximum).map {
        Header(name: Self.excerpt($0.key), value: $0.value?.excerpt(Self.textBytesMaximum))
      }
      let beginning = value.slice(from: 0, count: min(value.count, Self.shownBytesMaximum))
      valueBase64 = Base64.standard.encode(beginning.readable)
      text = content.value?.text(upTo: Self.shownBytesMaximum)
      isTextComplete = content.value?.count ?? 0 <= Self.shownBytesMaximum

      var message: EventMessage?
      switch content.payload {
      case .event(let type, _):
        message = schemas.message(type.messageName)
        description = Self.comments[type.messageName]
      case .unreadable(_, let reason): decodingError = Self.excerpt(reason)
      case .unknown where content.isTooLarge: decodingError = "values of more than 1 MiB are not decoded"
      case .unknown where content.json == nil && record.value != nil:
        decodingError = type.map {
          "it is not JSON, and `projections.descriptors` has no protobuf message for the type \($0)"
        }
      case .unknown: break
      }
      if let json = content.json { addFields(of: json, depth: 0, message?.type, message?.types) }
    }

    private mutating func addFields(
      of json: JSONValue, depth: Int, _ message: ProtobufMessageDescription?, _ types: ProtobufDescriptors?
    ) {
      var members = (json.array ?? []).prefix(Self.listedMaximum).enumerated().map {
        JSONObject.Member(key: String($0), value: $1)
      }
      if let object = json.object {
        let unset = (message?.fields ?? []).filter { object[$0.name] == nil }
        members = object.members + unset.map { JSONObject.Member(key: $0.name, value: .null) }
      }
      for member in members {
        if fields.count == Self.listedMaximum { return }
        let value = member.value
        var type = "\(value.kind)"
        var nested = json.array == nil ? nil : message
        if let types, let declared = message?.fields.first(where: { $0.name == member.key }) {
          type = (declared.shape == .repeated ? "repeated " : "") + types.name(of: declared.kind)
          if case .message(let index) = declared.kind { nested = types.messages[index] }
          if case .map = declared.shape {
            type = "map"
            nested = nil
          }
        }
        let hasMembers = value.object?.members.isEmpty == false || value.array?.isEmpty == false
        fields.append(
          Field(
            name: Self.excerpt(member.key), depth: depth, type: type,
            value: hasMembers ? nil : Self.excerpt(value.string ?? value.text()),
            description: message.flatMap { Self.comments["\($0.fullName).\(member.key)"] }))
        if hasMembers { addFields(of: value, depth: depth + 1, nested, types) }
      }
    }

    private static func excerpt(_ text: String) -> String { ByteBuffer(text).excerpt(textBytesMaximum) }

    private static let comments = EventComments.lines.split(separator: "\n").reduce(into: [String: String]())
    {
      let name = $1.prefix { $0 != " " }
      $0[String(name)] = String($1.dropFirst(name.count + 1))
    }
  }
}
