public import Core
public import Database
public import EventLog
public import JSON
public import Projections

/// The compacted topic with the changes of one table. A record has a row's key and the whole row, both as JSON objects, and a deleted
/// row is a tombstone. Reading the topic from its beginning therefore gives the table.
public struct ChangeTopic: Sendable {
  /// Records are appended in batches of about this size, which Kafka's clients fetch with their default settings.
  static let batchBytes = 512 << 10

  private static let settings: TopicSettings = {
    var settings = TopicSettings()
    settings.cleanup = .compact
    // Segments are small, because new readers have to read all outdated records of the active segment, which
    // is never compacted.
    settings.segmentBytes = 32 << 20
    settings.segmentAge = .seconds(86_400)
    // A row is often larger than its event, and a row that does not fit stops the topic.
    settings.recordBytesMaximum = 96 << 20
    settings.batchBytesMaximum = 96 << 20
    settings.queueBytesMaximum = 100 << 20
    return settings
  }()

  public let partition: Partition
  let relation: Relation
  private let keyColumns: [Int]
  private let filterColumns: [Int]

  public static func name(of table: String, in projection: ProjectionName) throws(LogError) -> TopicName {
    try TopicName("\(TopicName.changesPrefix)\(projection).\(table)")
  }

  /// Opens the topic for appending, and creates it if it is missing.
  ///
  /// - Parameters:
  ///   - filters: the columns besides the key by which readers may select rows. Tombstones have them too.
  ///   - sources: the topics of the projection, which decide who may read this topic.
  public init(
    of relation: Relation, by filters: [String], in projection: ProjectionName, from sources: [TopicName],
    log: EventLog
  )
    async throws
  {
    var settings = Self.settings
    settings.changeSources = sources.map(\.text)
    let topic = try await log.topic(Self.name(of: relation.name, in: projection), creating: settings)
    self.relation = relation
    partition = try log.partition(PartitionID(topic.name, 0))
    keyColumns = relation.indexes(of: relation.key)
    filterColumns = relation.indexes(of: filters)
    guard let known = topic.settings.changeSources, topic.partitions.count == 1,
      topic.settings.cleanup == .compact,
      try await lastRecord().map({ PublishedChange($0) != nil }) ?? true
    else { throw ChangeTopicError.foreign(topic.name) }
    if sources.allSatisfy({ known.contains($0.text) }) { return }
    _ = try await log.alterTopic(topic.name) {
      $0.changeSources = Set(sources.map(\.text)).union($0.changeSources ?? []).sorted()
    }
  }

  /// Opens the topic only to encode rows in the format of its records.
  public init(of relation: Relation, in partition: Partition) {
    self.relation = relation
    self.partition = partition
    keyColumns = relation.indexes(of: relation.key)
    filterColumns = []
  }

  // MARK: Records

  public func record(_ change: RowChange, _ origin: ChangeOrigin) -> Record {
    origin.record(
      key: key(of: change.row), row: change.isDeletion ? nil : value(of: change.row),
      filter: filter(of: change.row))
  }

  public func key(of row: [SQLValue]) -> ByteBuffer { object(keyColumns, of: row) }
  public func value(of row: [SQLValue]) -> ByteBuffer { object(relation.columns.indices, of: row) }
  func filter(of row: [SQLValue]) -> ByteBuffer? {
    filterColumns.isEmpty ? nil : object(filterColumns, of: row)
  }

  private func object(_ columns: some Sequence<Int>, of row: [SQLValue]) -> ByteBuffer {
    var writer = JSONWriter()
    writer.beginObject()
    for index in columns {
      writer.key(relation.columns[index].name)
      writer.value(sql: row[index], as: relation.columns[index].type)
    }
    writer.endObject()
    return writer.finish()
  }

  // MARK: The log

  /// Appends records durably. They may take several batches, so a crash or an error can leave only a prefix
  /// of the records.
  public func append(_ records: [Record]) async throws(LogError) {
    var start = 0
    var bytes = 0
    for (index, record) in records.enumerated() {
      let size = record.headers.reduce(record.contentBytes) {
        $0 + $1.key.utf8.count + ($1.value?.count ?? 0)
      }
      if index > start && bytes + size > Self.batchBytes {
        try await partition.append(Array(records[start..<index]))
        start = index
        bytes = 0
      }
      bytes += size
    }
    if start < records.count { try await partition.append(Array(records[start...])) }
  }

  /// The newest record; nil if the topic is empty, or if that record was a tombstone that compaction has
  /// removed.
  public func lastRecord() async throws(LogError) -> Record? {
    try await partition.sync()
    return try await partition.record(before: partition.extent().end)
  }
}

extension Partition {
  /// The record that immediately precedes an offset; nil at the start of the log, or if that record has been
  /// removed.
  package func record(before end: LogOffset) async throws(LogError) -> Record? {
    if end <= extent().first { return nil }
    var subscription = try await subscribe(from: .offset(end.advanced(by: -1)))
    guard let batch = try await subscription.nextIfAny() else { return nil }
    do { return try batch.records().last { $0.offset == end.value - 1 }?.record } catch {
      throw .record(id, LogOffset(batch.header.baseOffset), error)
    }
  }
}

extension RecordHeader {
  /// The header of the last record of a commit. With that record, the topic has the rows of the table at these positions.
  package static func commit(at positions: [ConsistencyToken]) -> RecordHeader {
    RecordHeader(
      key: ChangeHeader.commit, value: ByteBuffer(positions.map(\.description).joined(separator: ",")))
  }
}

public enum ChangeTopicError: Error, Equatable, Sendable, CustomStringConvertible {
  case foreign(TopicName)

  public var description: String {
    switch self {
    case .foreign(let topic):
      "the topic \(topic) exists, but is not a change topic that the node has created; "
        + "stop the node and delete the topic, or do not publish these changes"
    }
  }
}

private enum ChangeHeader {
  static let position = "varve_at"
  static let generation = "varve_generation"
  static let filter = "varve_by"
  static let commit = "varve_commit"
}

/// The state of the tables to which a change belongs.
public struct ChangeOrigin: Sendable {
  let positions: [ConsistencyToken]
  private let headers: [RecordHeader]

  /// - Parameters:
  ///   - positions: a query that waits for these positions sees the change.
  ///   - headers: further headers of each record.
  public init(at positions: [ConsistencyToken], generation: Int, headers: [RecordHeader] = []) {
    self.positions = positions
    self.headers =
      [
        RecordHeader(
          key: ChangeHeader.position, value: ByteBuffer(positions.map(\.description).joined(separator: ","))),
        RecordHeader(key: ChangeHeader.generation, value: ByteBuffer(String(generation))),
      ] + headers
  }

  func record(key: ByteBuffer, row: ByteBuffer?, filter: ByteBuffer?) -> Record {
    Record(
      key: key, value: row,
      headers: filter == nil ? headers : headers + [RecordHeader(key: ChangeHeader.filter, value: filter)])
  }
}

/// A record of a change topic. Its key, row and filter are JSON objects.
public struct PublishedChange: Hashable, Sendable {
  public let key: ByteBuffer
  /// The row; nil if the row was deleted.
  public let row: ByteBuffer?
  /// The columns besides the key by which readers may select rows; nil if the table has no such columns.
  public let filter: ByteBuffer?
  /// The positions of the tables, separated by commas.
  public let at: String
  public let generation: Int
  /// The positions of the commit that ends with this change; nil if further changes belong to the commit.
  public let commit: [ConsistencyToken]?

  /// Parses a record; nil if it is not a record of a change topic.
  public init?(_ record: Record) {
    func header(_ name: String) -> ByteBuffer? {
      record.headers.first { $0.key.hasSameBytes(as: name) }?.value
    }
    func text(_ name: String) -> String? { header(name).flatMap { String(validating: $0) } }
    guard let key = record.key, let at = text(ChangeHeader.position),
      let generation = text(ChangeHeader.generation).flatMap({ Int($0) })
    else { return nil }
    self.key = key
    self.at = at
    self.generation = generation
    row = record.value
    filter = header(ChangeHeader.filter)
    commit = text(ChangeHeader.commit)?.split(separator: ",").compactMap { ConsistencyToken(String($0)) }
  }
}

extension JSONWriter {
  /// Writes the value of a column. A blob becomes base64, and a number that JSON cannot express becomes null.
  public mutating func value(sql value: SQLValue, as type: ColumnType) {
    switch value {
    case .null: null()
    case .integer(let number):
      switch type {
      case .boolean: bool(number != 0)
      case .timestamptz, .interval: string(type.plainText(of: number))
      case .numeric: raw(text: type.plainText(of: number))
      default: integer(number)
      }
    // SQLite does not store the sign of zero, and PostgreSQL does.
    case .real(let number): do { try double(number == 0 ? 0 : number) } catch { null() }
    case .text(let text): if type == .json { raw(text: text) } else { string(text) }
    case .bytes(let bytes): base64(bytes.readable)
    }
  }

  private mutating func raw(text: String) {
    let bytes = ByteBuffer(text)
    raw(bytes.readable)
  }
}

extension Relation {
  func indexes(of names: [String]) -> [Int] {
    names.map { wanted in
      guard let index = columns.firstIndex(where: { $0.name == wanted }) else {
        preconditionFailure("\(name) has the column \(wanted)")
      }
      return index
    }
  }

  /// The query of all rows, in the common dialect. The cast is for the exact decimals of a mirrored table.
  var selectAll: String {
    let values = columns.map {
      $0.type == .real ? "CAST(\(DynamicSQL.quoted($0.name)) AS REAL)" : DynamicSQL.quoted($0.name)
    }
    return "SELECT \(values.joined(separator: ", ")) FROM \(DynamicSQL.quoted(name))"
  }
}

extension JSONValue {
  /// Parses rows or parts of them. A column of the type json may repeat a key, and is nested within its row.
  package init(rows: ByteBuffer) throws(JSONError) {
    try self.init(
      parsing: rows.readable, limits: JSONLimits(depthMaximum: JSONLimits.deepestPossible),
      duplicateKeys: .keepEvery)
  }
}

extension RecordBatch {
  /// True if a commit in a change topic goes on after this batch. That is unknown once compaction has removed the last record.
  package func leavesCommitOpen() throws(RecordError) -> Bool {
    let payload = try payload()
    var records = RecordIterator(header, payload: payload.readable)
    while let record = try records.next() {
      if record.offset == header.lastOffset, let change = PublishedChange(record.owned().record) {
        return change.commit == nil
      }
    }
    return false
  }
}
