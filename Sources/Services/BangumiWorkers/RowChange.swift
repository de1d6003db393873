import Bangumi
import Capture
import Core
import EventLog
import JSON
import Projections
import Protobuf

/// A changed row of Bangumi's database.
struct RowChange: Sendable {
  enum Operation: String, Sendable {
    case create = "c"
    case update = "u"
    case delete = "d"
    case read = "r"
  }

  let table: String
  let operation: Operation
  /// The first column of the primary key.
  let id: Int64
  /// The rows of tables whose columns matter; otherwise empty.
  var before: NamedRow = [:]
  var after: NamedRow = [:]
  /// The offset in the topic `canal`; nil for a message of Debezium.
  var offset: Int64?
  /// The message, for the topic of those that cannot be processed.
  let record: Record
}

extension RowChange {
  /// Tables whose columns are compared.
  private static let comparedTables: Set<String> = [MemberEffect.table]

  // MARK: Debezium

  /// Reads a message of Debezium, with or without schemas. Nil for a tombstone, and for messages that concern no table.
  init?(_ record: ConsumedRecord) throws(DeadLetter) {
    let message = record.stored.record
    guard let value = message.value, !value.isEmpty else { return nil }
    // Upstream ignores values that are no JSON.
    guard let json = try? JSONValue(parsing: value.readable) else { return nil }
    let payload = json["payload"] ?? json
    guard let table = payload["source"]?["table"]?.string, let code = payload["op"]?.string,
      !CombiningMarks.exceedLimit(in: table), !CombiningMarks.exceedLimit(in: code),
      let operation = Operation(rawValue: code)
    else { return nil }
    let key = message.key.flatMap { try? JSONValue(parsing: $0.readable) }
    guard case .object(let members)? = key?["payload"] ?? key,
      let id = members.members.lazy.compactMap({ $0.value.number?.int64 }).first
    else { throw DeadLetter(message, cause: "the key is not a JSON object with a number") }
    self.table = table
    self.operation = operation
    self.id = id
    self.record = message
    if Self.comparedTables.contains(table) {
      before = Self.row(payload["before"])
      after = Self.row(payload["after"])
    }
  }

  private static func row(_ json: JSONValue?) -> NamedRow {
    guard case .object(let object)? = json else { return [:] }
    var row: NamedRow = [:]
    for member in object.members
    where !CombiningMarks.exceedLimit(in: member.key) && !member.value.hasTooManyMarks {
      row[member.key] = member.value.string ?? member.value.number?.text
    }
    return row
  }

  // MARK: Event log

  /// Nil for a table without a numeric key.
  init?(_ change: CapturedChange) throws {
    let (before, after): ([ColumnValue]?, [ColumnValue]?)
    do {
      before = try change.before()
      after = try change.after()
    } catch {
      let cause = "the row at offset \(change.position.offset) is malformed: \(error)"
      throw DeadLetter(Record(value: try change.event.serializedBytes()), cause: cause)
    }
    guard let row = after ?? before,
      let key = change.table.columns.indices.filter({ change.table.columns[$0].keyPosition > 0 })
        .min(by: { change.table.columns[$0].keyPosition < change.table.columns[$1].keyPosition }),
      row.indices.contains(key), case .integer(let id) = row[key]
    else { return nil }
    table = change.table.name
    self.id = id
    offset = change.position.offset
    operation =
      before == nil ? change.isRead ? .read : .create : after == nil ? .delete : .update
    record = Record(
      key: ByteBuffer("\(change.table.database).\(table):\(id)"), value: try change.event.serializedBytes())
    if Self.comparedTables.contains(table) {
      self.before = Self.row(before, change.table)
      self.after = Self.row(after, change.table)
    }
  }

  /// Reads the key of a dead letter of a captured change. Nil if it names no row.
  init?(letter: Record) {
    let parts = letter.key.flatMap { String(validating: $0) }?.split { $0 == "." || $0 == ":" } ?? []
    guard parts.count >= 3, let id = Int64(parts[parts.count - 1]) else { return nil }
    self.init(table: String(parts[parts.count - 2]), operation: .read, id: id, record: letter)
  }

  private static func row(_ values: [ColumnValue]?, _ table: Varve_Canal_V1_TableDescribed) -> NamedRow {
    var row: NamedRow = [:]
    for (column, value) in zip(table.columns, values ?? []) {
      switch value {
      case .integer(let number): row[column.name] = "\(number)"
      case .text(let text): row[column.name] = text
      default: break
      }
    }
    return row
  }
}
