import Core
public import Database
public import EventLog
public import Projections
import Protobuf

/// A topic with captured changes. Its read model has the same name.
public enum CaptureTopic: String, CaseIterable, Sendable {
  /// The usual topic, and the one from which Bangumi's tables are computed.
  case canal
  /// The topic for other databases, on a node that keeps Bangumi's tables in `canal`.
  case separate = "canal_separate"
}

/// The read model of captured changes: the source's tables with their rows, their descriptions, and the position in the binlog.
public struct CaptureProjection: Projection {
  public typealias Event = CaptureEvent

  public static let topicText = CaptureTopic.canal.rawValue

  public let name: ProjectionName
  public let version = 1
  public let topic: TopicName
  public let schema = Schema("canal", CaptureMigrations.migrations)
  public let topicSettings = Self.settings

  let tables: DescribedTables

  /// The tables that the source's configuration mirrors.
  public init(_ topic: CaptureTopic = .canal) throws(LogError) {
    name = ProjectionName(stringLiteral: topic.rawValue)
    self.topic = try TopicName(topic.rawValue)
    tables = DescribedTables(nil)
  }

  /// Certain tables of the topic `canal`, whatever the source's configuration mirrors.
  public init(_ name: ProjectionName, tables selected: IndexedTables) throws(LogError) {
    self.name = name
    topic = try TopicName(Self.topicText)
    tables = DescribedTables(selected)
  }

  /// Rows may be as large as the source allows them, and are appended in large batches.
  private static let settings: TopicSettings = {
    var settings = TopicSettings()
    settings.recordBytesMaximum = 96 << 20
    settings.batchBytesMaximum = 96 << 20
    settings.queueBytesMaximum = 100 << 20
    // Batches are large while much is written, so that preallocation would only write everything twice.
    settings.preallocation = .none
    return settings
  }()

  /// Loads the descriptions of the tables, to which events refer.
  public func prepare(reading tables: TableReader) async throws(DatabaseError) {
    let descriptions = try await tables.rows("SELECT description FROM varve_canal_tables ORDER BY table_id") {
      row throws(DatabaseError) in try row.take(ByteBuffer.self)
    }
    for bytes in descriptions {
      let description: Varve_Canal_V1_TableDescribed = try Self.decode(bytes)
      self.tables.add(description)
      self.tables.setFailure(of: description.table, to: description.mirrorFailure, after: -1)
    }
  }

  /// A stored description changes only by gaining or losing a failure, which its size shows.
  public func observe(reading tables: TableReader) async throws(DatabaseError) {
    let sizes = try await tables.rows("SELECT length(description) FROM varve_canal_tables ORDER BY table_id")
    {
      row throws(DatabaseError) in try row.take(Int.self)
    }
    if sizes == self.tables.observedSizes { return }
    try await prepare(reading: tables)
    self.tables.observedSizes = sizes
  }

  /// The source's tables that are mirrored now, and have not failed.
  public func dynamicTables(reading tables: TableReader) async throws(DatabaseError) -> [SchemaShape.Table] {
    try await mirrors(reading: tables).map(\.table.shape)
  }

  public func restorableTables(reading tables: TableReader) async throws(DatabaseError) -> [RestorableTable] {
    try await mirrors(reading: tables).flatMap(\.table.restorableTables)
  }

  func mirrors(reading tables: TableReader) async throws(DatabaseError) -> [(
    id: UInt32, table: MirroredTable
  )] {
    let current = try await tables.rows(
      "SELECT table_id FROM varve_canal_tables WHERE is_current = 1 ORDER BY table_name, table_id"
    ) { row throws(DatabaseError) in try row.take(UInt32.self) }
    var mirrors: [(id: UInt32, table: MirroredTable)] = []
    for id in current {
      if let mirror = try self.tables.mirror(id, at: .max) { mirrors.append((id, mirror)) }
    }
    return mirrors
  }

  /// The current columns of a mirrored table; nil if there is none of that name.
  func current(_ name: String) -> (id: UInt32, table: MirroredTable)? { tables.current(name) }

  /// True if the source has described the table, and it is mirrored.
  public func contains(table: String) -> Bool { current(table) != nil }

  /// The description of a table's rows; nil if the tables have not applied it.
  public func description(of table: UInt32) -> Varve_Canal_V1_TableDescribed? { tables.description(table) }

  /// The tables whose mirrors the store has refused.
  public var failures: [TableFailure] { tables.failures }

  static func decode<Stored: Message>(_ bytes: ByteBuffer) throws(DatabaseError) -> Stored {
    do { return try Stored(serializedBytes: bytes.readable) } catch {
      throw .inconsistent(reason: "a stored \(Stored.protoMessageName): \(error)")
    }
  }

  private static func encode(_ message: some Message) throws(DatabaseError) -> ByteBuffer {
    do { return try message.serializedBytes() } catch {
      throw .inconsistent(reason: "\(error)")
    }
  }

  // MARK: Events

  public func apply(
    _ event: CaptureEvent, at position: EventPosition, to writer: TableWriter
  ) throws(DatabaseError) {
    func mirror(_ id: UInt32) throws(DatabaseError) -> MirroredTable? {
      try tables.mirror(id, at: position.offset)
    }
    switch event {
    case .rowChanged(let event):
      guard let table = try mirror(event.table) else { return }
      if event.destination != .snapshot {
        try table.apply(event, at: position, with: table.table, to: writer)
      }
      if event.destination != .table {
        try table.apply(event, at: position, with: table.snapshot, to: writer)
      }
    case .tableDescribed(let event): try describe(event, at: position, in: writer)
    case .tableTruncated(let event): try mirror(event.table)?.truncate(in: writer)
    case .tableDropped(let event):
      try tables.definition(event.table)?.drop(in: writer)
      try retire(event.table, at: position, in: writer)
      tables.removeCurrent(event.table)
    case .tableSnapshotBegan(let event):
      let hasFailed = tables.endFailure(of: event.table, at: position.offset) != nil
      guard let table = try tables.mirror(event.table, at: position.offset + 1) else { return }
      if hasFailed {
        // The failure may have left it with other columns, or missing.
        try table.create(in: writer)
        try store(event.table, failure: "", in: writer)
      }
      try table.beginSnapshot(in: writer)
    case .tableSnapshotEnded(let event): try mirror(event.table)?.endSnapshot(in: writer)
    case .positionReached(let event): try store(event, at: position, in: writer)
    case .snapshotRequested(let event):
      try writer.write(
        "INSERT INTO varve_canal_requests (event_offset, event) VALUES (?1, ?2)", position.offset,
        try Self.encode(event))
    case .transactionBegan, .messageQueued: break
    }
  }

  /// Leaves a table that the store has refused as it is, until a snapshot reads it again. A replay on the same kind of store fails
  /// at the same event, so that it gives the same tables.
  public func isolate(
    _ event: CaptureEvent, at position: EventPosition, cause: String, in writer: TableWriter
  ) throws(DatabaseError) -> Bool {
    let id: UInt32
    switch event {
    case .rowChanged(let event): id = event.table
    case .tableTruncated(let event): id = event.table
    case .tableSnapshotBegan(let event): id = event.table
    case .tableSnapshotEnded(let event): id = event.table
    case .tableDescribed(let event):
      id = event.table
      try retire(event.replaces, at: position, in: writer)
      try insert(event, in: writer)
    default: return false
    }
    guard tables.description(id) != nil else { return false }
    // Errors quote their statement, which names every column.
    let cause = String(cause.prefix(400))
    tables.setFailure(of: id, to: cause, after: position.offset)
    try store(id, failure: cause, in: writer)
    return true
  }

  private func describe(
    _ event: Varve_Canal_V1_TableDescribed, at position: EventPosition, in writer: TableWriter
  ) throws(DatabaseError) {
    tables.add(event)
    let old = event.replaces == 0 ? nil : try tables.definition(event.replaces)
    let failure = try retire(event.replaces, at: position, in: writer)
    try insert(event, in: writer)
    // The rows of a table that has failed are incomplete under its new description, too.
    let inherited = tables.name(event.table).isEmpty ? "" : failure ?? ""
    tables.setFailure(of: event.table, to: inherited, after: position.offset)
    if !inherited.isEmpty {
      if old?.name != tables.name(event.table) { try old?.drop(in: writer) }
      try store(event.table, failure: inherited, in: writer)
    } else if let table = try tables.mirror(event.table, at: position.offset) {
      if let old {
        try table.replace(old, adding: event.addedValues, in: writer)
      } else {
        try table.create(in: writer)
      }
    } else {
      try old?.drop(in: writer)
    }
  }

  private func insert(_ event: Varve_Canal_V1_TableDescribed, in writer: TableWriter) throws(DatabaseError) {
    try writer.write(
      """
      INSERT INTO varve_canal_tables (table_id, database_name, table_name, mirror, is_current, description)
      VALUES (?1, ?2, ?3, ?4, 1, ?5)
      """, event.table, event.database, event.name, tables.name(event.table), try Self.encode(event))
  }

  /// Records that a description is no longer the current one, and returns the cause if its mirror had failed.
  @discardableResult
  private func retire(_ id: UInt32, at position: EventPosition, in writer: TableWriter) throws(DatabaseError)
    -> String?
  {
    try writer.write("UPDATE varve_canal_tables SET is_current = 0 WHERE table_id = ?1", id)
    guard let cause = tables.endFailure(of: id, at: position.offset) else { return nil }
    try store(id, failure: "", in: writer)
    return cause
  }

  private func store(_ id: UInt32, failure: String, in writer: TableWriter) throws(DatabaseError) {
    guard var description = tables.description(id) else { return }
    description.mirrorFailure = failure
    try writer.write(
      "UPDATE varve_canal_tables SET description = ?1 WHERE table_id = ?2", try Self.encode(description), id)
  }

  private func store(
    _ event: Varve_Canal_V1_PositionReached, at position: EventPosition, in writer: TableWriter
  ) throws(DatabaseError) {
    try writer.write(
      """
      INSERT INTO varve_canal_position (id, file, file_offset, gtids, time_ms, event) VALUES (1, ?1, ?2, ?3, ?4, ?5)
      ON CONFLICT (id) DO UPDATE SET file = excluded.file, file_offset = excluded.file_offset,
        gtids = excluded.gtids, time_ms = excluded.time_ms, event = excluded.event
      """, event.file, Int64(bitPattern: event.offset), event.gtids, position.time,
      try Self.encode(event))
    try writer.write("DELETE FROM varve_canal_requests WHERE event_offset < ?1", event.requestsOffset)
  }
}
