import Core
import Database
import EventLog
import HTTP
import JSON
import Projections
import Publishing

/// The ID of a server-sent event: the place in a change topic at which a client resumes, on any node.
public struct ChangeID: Hashable, Sendable, CustomStringConvertible {
  /// The offset of the next record.
  var next: Int64
  /// The timeline of the topic, which differs after a loss of records, and if the topic was deleted and created again.
  let timeline: String

  init(next: Int64, in topic: Topic) {
    self.next = next
    timeline = topic.timeline.id.description
  }

  public init?(_ text: String) {
    let parts = text.split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count == 2, let next = Int64(parts[0]) else { return nil }
    self.next = next
    timeline = String(parts[1])
  }

  public var description: String { "\(next)-\(timeline)" }

  /// The event `commit` or `current`. Changes have no ID, so a client never resumes in the middle of a commit.
  func event(_ type: String, at positions: [ConsistencyToken], in log: EventLog) -> ByteBuffer {
    let data: JSONValue = ["position": JSONValue(positions.map { $0.text(in: log) })]
    return ByteBuffer("id: \(self)\nevent: \(type)\ndata: \(data.text())\n\n")
  }
}

/// A column with one of its values, by which a stream selects rows.
struct ChangeFilter: Hashable, Sendable {
  private let column: String
  /// The value as JSON. Bytes are compared, because the stores distinguish strings that Swift considers equal.
  private let value: ByteBuffer

  init(_ column: Relation.Column, equals text: String) throws(TablesError) {
    let value = try column.value(of: text)
    var writer = JSONWriter()
    writer.value(sql: value, as: column.type)
    let json = writer.finish()
    // A stream keeps this for long, and the writer's buffer is much larger.
    self.column = column.name
    self.value = ByteBuffer(copying: json.readable)
  }

  fileprivate init(_ member: JSONObject.Member) {
    column = member.key
    value = ByteBuffer(member.value.text())
  }
}

/// A record of a change topic as a server-sent event. All streams that send it share it.
final class ChangeEvent: Sendable {
  let offset: Int64
  /// The filters that select it.
  let filters: [ChangeFilter]
  let text: ByteBuffer
  /// The event `commit`, if a commit ends with this record.
  let commit: ByteBuffer?

  init(_ change: PublishedChange, at offset: Int64, in table: FollowedTable) throws {
    self.offset = offset
    commit = change.commit.map {
      ChangeID(next: offset + 1, in: table.topic).event("commit", at: $0, in: table.source.log)
    }
    filters = try [change.key, change.filter].flatMap { object -> [ChangeFilter] in
      guard let object else { return [] }
      return try JSONValue(rows: object).object?.members.map(
        ChangeFilter.init) ?? []
    }
    text = table.event(key: change.key, row: change.row, at: change.at)
  }

  func matches(_ wanted: [ChangeFilter]) -> Bool { wanted.allSatisfy(filters.contains) }
}

/// A table with its change topic.
struct FollowedTable: Sendable {
  private static let readBytes = 256 << 10

  let projection, name: String
  let topic: Topic
  let source: StreamSource

  var partition: Partition { topic.partitions[0] }

  /// Nil while the projection has no such table.
  var relation: Relation? { tables?.schema.relations.first { $0.name == name } }

  private var tables: (any PublishedTables)? {
    try? source.service.projection(projection, for: TablesClient(nil, name: nil))
  }

  /// The topic also stands still if the projection was dropped, or if a new revision does not publish the table.
  var condition: TablesCondition {
    guard let tables else {
      return .stopped
    }
    let condition = tables.condition(following: name)
    return condition == .running && tables.schema.changes[name] == nil ? .stopped : condition
  }

  func event(key: ByteBuffer, row: ByteBuffer?, at position: String) -> ByteBuffer {
    var text = ByteBuffer(row == nil ? "event: delete\ndata: " : "event: put\ndata: ")
    var writer = JSONWriter(appendingTo: &text)
    writer.beginObject()
    writer.key("table")
    writer.string(name)
    writer.key("key")
    writer.raw(key.readable)
    writer.key("row")
    if let row { writer.raw(row.readable) } else { writer.null() }
    writer.key("at")
    writer.string(position)
    writer.endObject()
    text = writer.finish()
    text.append("\n\n")
    return text
  }

  /// Reads some batches from the beginning of a range, and returns their changes and the offset after them.
  func changes(in range: Range<Int64>) async throws -> (
    changes: [(offset: Int64, change: PublishedChange)], next: Int64
  ) {
    var changes: [(offset: Int64, change: PublishedChange)] = []
    var bytes: Int = 0
    var subscription = try await partition.subscribe(
      from: .offset(max(LogOffset(range.lowerBound), partition.extent().first)))
    while subscription.nextOffset.value < range.upperBound {
      if bytes >= Self.readBytes { return (changes, subscription.nextOffset.value) }
      guard let batch = try await subscription.nextIfAny() else { break }
      bytes += batch.bytes.count
      for stored in try batch.records() where range.contains(stored.offset) {
        guard let change = PublishedChange(stored.record) else {
          throw DatabaseError.inconsistent(
            reason: "the record \(stored.offset) in the change topic of \(name) is not a change")
        }
        changes.append((stored.offset, change))
      }
    }
    return (changes, range.upperBound)
  }

  /// The first events of a range; nil if compaction has removed one of them, which leaves its commit incomplete.
  func events(in range: Range<Int64>) async throws -> [ChangeEvent]? {
    let (changes, next) = try await changes(in: range)
    guard changes.count == next - range.lowerBound else { return nil }
    return try changes.map { try ChangeEvent($0.change, at: $0.offset, in: self) }
  }

  /// Waits until the topic ends with a commit, and returns that end. The positions are empty if it has no last record.
  func lastCommit() async throws -> (next: Int64, positions: [ConsistencyToken]) {
    while true {
      let end = partition.extent().end
      guard let last = try await partition.record(before: end) else { return (end.value, []) }
      if let positions = PublishedChange(last)?.commit { return (end.value, positions) }
      guard try await partition.subscribe(from: .offset(end)).waitForMore(atMost: Failover.waitMaximum) else {
        throw TablesError(503, "unavailable", "the last changes of \(name) have been published only in part")
      }
    }
  }
}
