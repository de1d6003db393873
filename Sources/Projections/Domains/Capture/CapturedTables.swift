import Core
public import Database
public import EventLog
public import Projections
import Protobuf

/// The source of the topic `canal`: the descriptions of the tables, and the position in the binlog. The reader of the
/// binlog continues from it.
public struct CapturedTables: Sendable {
  public struct Name: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let database: String
    public let table: String

    public init(_ database: String, _ table: String) {
      self.database = database
      self.table = table
    }

    public var description: String { "\(database).\(table)" }

    /// Compares bytes, as the server does. Swift's strings are equal if they only differ in the composition of accents.
    public static func == (left: Name, right: Name) -> Bool {
      left.table.utf8.elementsEqual(right.table.utf8) && left.database.utf8.elementsEqual(right.database.utf8)
    }

    public static func < (left: Name, right: Name) -> Bool {
      (left.database, left.table) < (right.database, right.table)
    }
  }

  /// The current description of each table.
  public private(set) var tables: [Name: Varve_Canal_V1_TableDescribed] = [:]
  /// The table of each description, also of former ones.
  private var names: [UInt32: Name] = [:]
  /// All names that the mirror of each table has had. Rights are granted by these names, so no other table gets one of them while
  /// the table exists.
  private var mirrorNames: [Name: Set<String>] = [:]
  /// The number of the next description.
  public private(set) var nextTable: UInt32 = 1
  /// Nil if nothing was captured yet.
  public private(set) var position: Varve_Canal_V1_PositionReached?
  /// Requests for snapshots that the reader of the binlog has not taken into account, with their offsets.
  public private(set) var requests: [(offset: Int64, event: Varve_Canal_V1_SnapshotRequested)] = []
  /// The offset after the last event that is included.
  public private(set) var next: LogOffset = .zero

  public init() {}

  /// True if the tables were imported into this log or changed on it, so that no server has their rows.
  public var hasOwnRows: Bool {
    guard let position, !tables.isEmpty else { return false }
    return position.server.isEmpty || position.hasOwnChanges
  }

  /// True if the source may have changes that the log lacks. The tables must then neither be changed here, nor replace those of the source.
  public var followsSource: Bool { !tables.isEmpty && !hasOwnRows && position?.isFinal == false }

  public static let takeOverAdvice =
    "MySQL may have changes that were not captured: run `varve bangumi take-over` while the node captures"

  /// True if an operator has asked to read all tables again, and to drop those that the source does not have.
  public var areAllRequested: Bool { requests.contains(where: \.event.tables.isEmpty) }

  /// The tables that cannot be read from the source, and those whose mirrors have failed.
  public var failures: [TableFailure] {
    (position?.failures ?? []).map { TableFailure(Name($0.database, $0.name), at: .source, cause: $0.cause) }
      + tables.filter { !$0.value.mirrorFailure.isEmpty }.sorted { $0.key < $1.key }
      .map { TableFailure($0.key, at: .mirror, cause: $0.value.mirrorFailure) }
  }

  /// Reads them from the read model, and then from the events after it.
  public static func current(
    _ readModel: ProjectionService<CaptureProjection>, _ partition: Partition
  ) async throws -> CapturedTables {
    // The position is taken first, so that the tables contain at least everything before it.
    let next = readModel.positions.first?.next ?? .zero
    var captured = try await readModel.read { tables throws(DatabaseError) in
      try await CapturedTables(reading: tables)
    }
    captured.next = next
    try await partition.sync()
    try await captured.follow(partition)
    return captured
  }

  /// Those of the read model.
  public init(reading tables: TableReader) async throws(DatabaseError) {
    let rows = try await tables.rows("SELECT is_current, description FROM varve_canal_tables") {
      row throws(DatabaseError) in
      (isCurrent: try row.take(Int.self) == 1, bytes: try row.take(ByteBuffer.self))
    }
    for row in rows { add(try CaptureProjection.decode(row.bytes), isCurrent: row.isCurrent) }
    position = try await Self.position(reading: tables)
    requests = try await tables.rows(
      "SELECT event_offset, event FROM varve_canal_requests ORDER BY event_offset"
    ) {
      row throws(DatabaseError) in
      (offset: try row.take(), event: try CaptureProjection.decode(try row.take()))
    }
  }

  /// Reads them from a topic alone.
  public init(of partition: PartitionID, in source: any EventSource) async throws {
    if let baseline = try await Baseline.current(of: partition.topic, in: source) {
      for (row, description) in try await baseline.descriptions() {
        add(description, isCurrent: row["is_current"] == .integer(1))
      }
      position = try await baseline.messages(Varve_Canal_V1_PositionReached.self, in: "varve_canal_position")
        .first?.message
      for (row, event) in try await baseline.messages(
        Varve_Canal_V1_SnapshotRequested.self, in: "varve_canal_requests")
      {
        if case .integer(let offset) = row["event_offset"] { requests.append((offset, event)) }
      }
      next = baseline.offset(in: partition)
    } else {
      next = try await source.extent(of: partition).first
    }
    try await follow(try await source.subscribe(to: partition, from: next), of: partition)
  }

  private mutating func add(_ description: Varve_Canal_V1_TableDescribed, isCurrent: Bool) {
    nextTable = max(nextTable, description.table + 1)
    names[description.table] = Name(description.database, description.name)
    mirrorNames[Name(description.database, description.name), default: []].insert(description.mirror)
    if isCurrent { tables[Name(description.database, description.name)] = description }
  }

  /// The position in the source; nil if nothing was captured.
  static func position(
    reading tables: TableReader
  ) async throws(DatabaseError) -> Varve_Canal_V1_PositionReached? {
    try await tables.first("SELECT event FROM varve_canal_position") {
      row throws(DatabaseError) in try CaptureProjection.decode(try row.take(ByteBuffer.self))
    }
  }

  /// Applies the events that were appended meanwhile.
  public mutating func follow(_ partition: Partition) async throws(LogError) {
    try await follow(try await partition.subscribe(from: .offset(next)), of: partition.id)
  }

  /// Applies the events of a subscription that begins at `next`.
  public mutating func follow(_ subscription: any EventSubscription, of partition: PartitionID)
    async throws(LogError)
  {
    var subscription = subscription
    while let batch = try await subscription.nextIfAny() {
      do {
        for stored in try batch.records() where stored.offset >= next.value { try apply(stored) }
      } catch {
        throw .record(partition, LogOffset(batch.header.baseOffset), error)
      }
      next = LogOffset(batch.header.nextOffset)
    }
  }

  private static let rowType = ByteBuffer("varve.canal.RowChanged.v1")

  private mutating func apply(_ stored: StoredRecord) throws(RecordError) {
    let record = stored.record
    // Most events are rows, which change nothing here.
    guard let type = record.headers.first(where: { $0.key.hasSameBytes(as: "ce_type") })?.value,
      type != Self.rowType,
      let value = record.value
    else { return }
    do {
      switch String(validating: type) {
      case "varve.canal.TableDescribed.v1":
        apply(.tableDescribed(try Varve_Canal_V1_TableDescribed(serializedBytes: value)))
      case "varve.canal.TableDropped.v1":
        apply(.tableDropped(try Varve_Canal_V1_TableDropped(serializedBytes: value)))
      case "varve.canal.TableSnapshotBegan.v1":
        apply(.tableSnapshotBegan(try Varve_Canal_V1_TableSnapshotBegan(serializedBytes: value)))
      case "varve.canal.PositionReached.v1":
        apply(.positionReached(try Varve_Canal_V1_PositionReached(serializedBytes: value)))
      case "varve.canal.SnapshotRequested.v1":
        requests.append((stored.offset, try Varve_Canal_V1_SnapshotRequested(serializedBytes: value)))
      default: break
      }
    } catch {
      throw .malformedRecord(index: 0, reason: "\(error)")
    }
  }

  /// Applies an event that the caller appends itself.
  public mutating func apply(_ event: CaptureEvent) {
    switch event {
    case .tableDescribed(let event):
      // A renamed table has another name.
      if let old = currentName(of: event.replaces) { tables[old] = nil }
      add(event, isCurrent: true)
    case .tableDropped(let event):
      if let name = currentName(of: event.table) { tables[name] = nil }
    case .tableSnapshotBegan(let event):
      if let name = currentName(of: event.table) { tables[name]?.mirrorFailure = "" }
    case .positionReached(let event):
      position = event
      requests.removeAll { $0.offset < event.requestsOffset }
    default: break
    }
  }

  // MARK: Descriptions

  /// The table of a description; nil if there is no such description.
  public func name(of id: UInt32) -> Name? { names[id] }

  private func currentName(of id: UInt32) -> Name? {
    names[id].flatMap { tables[$0]?.table == id ? $0 : nil }
  }

  /// The event that describes a table; nil if the current description says the same.
  ///
  /// - Parameters:
  ///   - old: the name before a renaming.
  ///   - indexes: the columns of each index; nil keeps the known ones.
  ///   - virtualColumns: nil keeps the known ones.
  ///   - mirror: the name that the mirror gets if it is free; empty for none.
  public func describing(
    _ name: Name, renamedFrom old: Name? = nil, columns: [Varve_Canal_V1_Column], indexes: [[String]]? = nil,
    virtualColumns: [String]? = nil, mirror: String
  ) -> Varve_Canal_V1_TableDescribed? {
    let known = tables[old ?? name]
    var event = Varve_Canal_V1_TableDescribed()
    event.database = name.database
    event.name = name.table
    event.columns = columns
    event.virtualColumns = virtualColumns ?? known?.virtualColumns ?? []
    if !mirror.isEmpty {
      // A mirror keeps its names, unless they may be the cause of its failure.
      let current = known.flatMap { $0.mirror.isEmpty || !$0.mirrorFailure.isEmpty ? nil : $0 }
      let others = tables.keys.lazy.filter { $0 != (old ?? name) }.flatMap { mirrorNames[$0, default: []] }
      event.mirror = MirrorLayout.table(mirror, current: current?.mirror, others: others)
      event.mirrorColumns = MirrorLayout.columns(columns, current: current)
      let names = Set(columns.map(\.name))
      event.mirrorIndexes = (indexes ?? known?.mirrorIndexes.map(\.columns) ?? [])
        .filter { !$0.isEmpty && $0.allSatisfy(names.contains) }
        .map { columns in
          var index = Varve_Canal_V1_MirrorIndex()
          index.columns = columns
          return index
        }
    }
    if var known, old == nil {
      known.table = 0
      known.replaces = 0
      known.mirrorFailure = ""
      known.addedValues = ByteBuffer()
      if known == event { return nil }
    }
    event.table = nextTable
    event.replaces = known?.table ?? 0
    return event
  }

}

extension Baseline {
  func descriptions() async throws -> [(row: [String: SQLValue], message: Varve_Canal_V1_TableDescribed)] {
    try await messages(Varve_Canal_V1_TableDescribed.self, in: "varve_canal_tables", column: "description")
  }

  fileprivate func messages<Stored: Message>(_: Stored.Type, in table: String, column: String = "event")
    async throws
    -> [(row: [String: SQLValue], message: Stored)]
  {
    guard let topic = CaptureTopic(rawValue: topic.text) else { return [] }
    return try await rows(of: table, in: CaptureProjection(topic).name).map { row in
      guard case .bytes(let bytes) = row[column] else {
        throw DatabaseError.inconsistent(reason: "the baseline lacks \(table).\(column)")
      }
      return (row, try CaptureProjection.decode(bytes))
    }
  }
}
