import Core
import Database
import JSON
import Log
import Publishing

/// The ID of a server-sent event: the place in a change topic at which a client resumes, on any node.
public struct ChangeID: Hashable, Sendable, CustomStringConvertible {
  /// The offset of the next record.
  var next: Int64
  /// All records from there on were appended after this time, in seconds since 1970.
  var time: Int64
  /// The timeline of the topic, which differs after a loss of records, and if the topic was deleted and created again.
  let timeline: String

  init(next: Int64, time: Int64, in topic: Topic) {
    (self.next, self.time, timeline) = (next, time, topic.timeline.id.description)
  }

  public init?(_ text: String) {
    let parts = text.split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count == 3, let next = Int64(parts[0]), let time = Int64(parts[1]) else { return nil }
    (self.next, self.time, timeline) = (next, time, String(parts[2]))
  }

  public var description: String { "\(next)-\(time)-\(timeline)" }
}

/// A column with one of its values, by which a stream selects rows.
struct ChangeFilter: Hashable, Sendable {
  private let column: String
  /// The value as JSON. Bytes are compared, because the stores distinguish strings that Swift considers equal.
  private let value: ByteBuffer

  init(_ column: String, equals value: SQLValue) {
    var writer = JSONWriter()
    writer.value(sql: value)
    let json = writer.finish()
    // A stream keeps this for long, and the writer's buffer is much larger.
    (self.column, self.value) = (column, ByteBuffer(copying: json.readable))
  }

  fileprivate init(_ member: JSONObject.Member) {
    (column, value) = (member.key, ByteBuffer(member.value.text()))
  }
}

/// A record of a change topic as a server-sent event. All streams that send it share it.
final class ChangeEvent: Sendable {
  let id: ChangeID
  let generation: Int
  let position: String
  /// The filters that select it.
  let filters: [ChangeFilter]
  let text: ByteBuffer

  private init(_ change: PublishedChange, id: ChangeID, table: String) throws {
    (self.id, generation, position) = (id, change.generation, change.at)
    filters = try [change.key, change.filter].flatMap { object -> [ChangeFilter] in
      guard let object else { return [] }
      return try JSONValue(parsing: object.readable).object?.members.map(ChangeFilter.init) ?? []
    }
    var text = ByteBuffer("id: \(id)\nevent: \(change.row == nil ? "delete" : "put")\ndata: ")
    var writer = JSONWriter(appendingTo: &text)
    writer.beginObject()
    writer.key("table")
    writer.string(table)
    writer.key("key")
    writer.raw(change.key.readable)
    writer.key("row")
    if let row = change.row { writer.raw(row.readable) } else { writer.null() }
    writer.key("at")
    writer.string(change.at)
    writer.endObject()
    text = writer.finish()
    text.append("\n\n")
    self.text = text
  }

  /// The events of a batch, from the place `start` on.
  static func events(in batch: RecordBatch, from start: ChangeID, table: String) throws -> [ChangeEvent] {
    try batch.records().filter { $0.offset >= start.next }.map { stored in
      guard let change = PublishedChange(stored.record) else {
        throw DatabaseError.inconsistent(
          reason: "the record \(stored.offset) in the change topic of \(table) is not a change")
      }
      var id = start
      (id.next, id.time) = (stored.offset + 1, max(stored.timestamp / 1000, 0))
      return try ChangeEvent(change, id: id, table: table)
    }
  }

  func matches(_ wanted: [ChangeFilter]) -> Bool { wanted.allSatisfy(filters.contains) }
}
