import Core
public import EventLog
import JSON
public import Projections
import Protobuf

/// Translates the changes in a captured topic to JSON with the names of tables and columns:
/// `{"type": "shop.orders.update", "before": {"id": 1, …}, "after": {"id": 1, …}}`.
///
/// A row refers to an earlier description of its table by a number. A reader that does not begin with the topic must therefore pass
/// the earlier batches to `learn`.
public struct CapturedJSON: Sendable {
  private static let descriptionType = ByteBuffer("varve.canal.TableDescribed.v1")

  private var tables: [UInt32: Varve_Canal_V1_TableDescribed] = [:]

  public init() {}

  /// Begins with the descriptions whose events a limit of history has deleted.
  public init(of topic: TopicName, in source: any EventSource) async throws {
    guard CaptureTopic(rawValue: topic.text) != nil else { return }
    for (_, table) in try await Baseline.current(of: topic, in: source)?.descriptions() ?? [] {
      tables[table.table] = table
    }
  }

  /// Keeps the descriptions that a batch has. It does not decode rows.
  public mutating func learn(from batch: RecordBatch, of partition: PartitionID) throws(LogError) {
    do {
      let payload = try batch.payload()
      var records = RecordIterator(batch.header, payload: payload.readable)
      while let record = try records.next() {
        var headers = record.headers
        while let header = headers.next() {
          guard let type = header.value, type.byteCount == Self.descriptionType.count else { continue }
          if ByteBuffer(copying: type) == Self.descriptionType { _ = translate(record.owned()) }
        }
      }
    } catch {
      throw .record(partition, LogOffset(batch.header.baseOffset), error)
    }
  }

  public enum Translation {
    /// The record with the change as its value, and the change's type in `ce_type`.
    case change(StoredRecord)
    case unknownTable
    /// An event that changes no rows, or one that cannot be decoded.
    case other
  }

  public mutating func translate(_ stored: StoredRecord) -> Translation {
    guard let value = stored.record.value,
      let type = stored.record.headers.first(where: { $0.key.hasSameBytes(as: EventPayloads.typeHeader) })?
        .value
    else { return .other }
    do {
      // A change without either row stands for the removal of all rows.
      var row = Varve_Canal_V1_RowChanged()
      switch String(validating: type) {
      case "varve.canal.RowChanged.v1": row = try Varve_Canal_V1_RowChanged(serializedBytes: value)
      case "varve.canal.TableTruncated.v1":
        row.table = try Varve_Canal_V1_TableTruncated(serializedBytes: value).table
      case "varve.canal.TableDropped.v1":
        row.table = try Varve_Canal_V1_TableDropped(serializedBytes: value).table
      case "varve.canal.TableSnapshotBegan.v1":
        row.table = try Varve_Canal_V1_TableSnapshotBegan(serializedBytes: value).table
      case "varve.canal.TableDescribed.v1":
        let table = try Varve_Canal_V1_TableDescribed(serializedBytes: value.readable)
        tables[table.table] = table
        return .other
      default: return .other
      }
      guard let table = tables[row.table] else { return .unknownTable }
      var record = try Self.record(of: row, in: table)
      record.timestamp = stored.timestamp
      return .change(StoredRecord(offset: stored.offset, timestamp: stored.timestamp, record: record))
    } catch {
      // The reader keeps the original record, and reports that it is damaged.
      return .other
    }
  }

  private static func record(of row: Varve_Canal_V1_RowChanged, in table: Varve_Canal_V1_TableDescribed)
    throws -> Record
  {
    let operation =
      switch (row.before.isEmpty, row.after.isEmpty) {
      case (true, false): "insert"
      case (false, false): "update"
      case (false, true): "delete"
      case (true, true): "clear"
      }
    let type = "\(table.database).\(table.name).\(operation)"
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("type")
    writer.string(type)
    for (name, image) in [("before", row.before), ("after", row.after)] where !image.isEmpty {
      writer.key(name)
      writer.beginObject()
      for (column, value) in zip(table.columns, try RowImage.values(image)) {
        writer.key(column.name)
        try write(value, of: column, to: &writer)
      }
      writer.endObject()
    }
    writer.endObject()
    return Record(
      value: writer.finish(), headers: [RecordHeader(key: EventPayloads.typeHeader, value: ByteBuffer(type))])
  }

  private static func write(
    _ value: ColumnValue, of column: Varve_Canal_V1_Column, to writer: inout JSONWriter
  ) throws(JSONError) {
    switch value {
    case .null: writer.null()
    case .integer(let number): writer.integer(number)
    case .unsigned(let number): writer.integer(number)
    case .real(let number): try writer.double(number)
    case .bytes(let bytes): writer.base64(bytes.readable)
    case .text(let text):
      switch column.type {
      case "decimal": writer.value(JSONNumber(text).map { .number($0) } ?? .string(text))
      case "date", "datetime", "timestamp":
        let time = column.type == "date" ? text : text.split(separator: " ").joined(separator: "T") + "Z"
        writer.value(text.hasPrefix("0000-00-00") ? .null : .string(time))
      default: writer.string(text)
      }
    }
  }
}
