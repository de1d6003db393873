import Core
public import Database
public import EventLog
import Protobuf
public import Runtime

/// The records of a topic with baselines.
enum BaselineEvent: DomainEvent {
  case rows(Varve_Projections_V1_BaselineRows)
  case completed(Varve_Projections_V1_BaselineCompleted)

  static let types = EventTypes(
    .init(Varve_Projections_V1_BaselineRows.self) { BaselineEvent.rows($0) },
    .init(Varve_Projections_V1_BaselineCompleted.self) { BaselineEvent.completed($0) })

  var message: any Message {
    switch self {
    case .rows(let message): message
    case .completed(let message): message
    }
  }
}

/// A table with the statements that restore it from a baseline.
public struct RestorableTable: Sendable {
  public typealias Insert = @Sendable ([SQLValue], TableWriter) throws(DatabaseError) -> Void

  let shape: SchemaShape.Table
  /// Creates the table, or empties it if it exists.
  let create: @Sendable (TableWriter) throws(DatabaseError) -> Void
  let insert: Insert

  public init(
    _ shape: SchemaShape.Table, create: @escaping @Sendable (TableWriter) throws(DatabaseError) -> Void,
    insert: @escaping Insert
  ) {
    self.shape = shape
    self.create = create
    self.insert = insert
  }

  /// A table of a schema, into which a migration may have put rows.
  fileprivate init(migrated table: Varve_Projections_V1_BaselineTable) throws(DatabaseError) {
    let name = DynamicSQL.quoted(table.name)
    let columns = table.columns.map(DynamicSQL.quoted).joined(separator: ", ")
    let parameters = table.columns.indices.map { "?\($0 + 1)" }.joined(separator: ", ")
    let insert = try DynamicSQL("INSERT INTO \(name) (\(columns)) VALUES (\(parameters))")
    self.init(
      SchemaShape.Table(name: table.name, columns: table.columns, key: []),
      create: { writer throws(DatabaseError) in try writer.write(try DynamicSQL("DELETE FROM \(name)")) },
      insert: { row, writer throws(DatabaseError) in try writer.write(insert, row) })
  }
}

/// The rows of a topic's projections at one offset of each partition, stored as records of the log. They take the place of the events
/// before those offsets. docs/internals/bounded-history.md explains the design.
public struct Baseline: Sendable {
  private static let originSchema = Schema("baseline", BaselineMigrations.migrations)

  public let topic: TopicName
  let source: any EventSource
  let contents: Varve_Projections_V1_BaselineCompleted

  /// The first event of each partition that the rows do not contain.
  public var positions: Positions {
    Positions(
      uniqueKeysWithValues: contents.offsets.enumerated().map { (PartitionID(topic, $0.offset), $0.element) })
  }

  public func offset(in partition: PartitionID) -> LogOffset { LogOffset(positions[partition] ?? 0) }

  /// The time of the latest event that the rows contain.
  public var time: Timestamp { Timestamp(nanoseconds: contents.timeMs &* 1_000_000) }

  // MARK: Finding

  /// Returns the baseline with which a replay of a topic begins; nil if no events were deleted in favour of a
  /// baseline.
  public static func current(of topic: TopicName, in source: any EventSource) async throws(EngineError)
    -> Baseline?
  {
    guard let start = try await source.boundedStart(of: topic) else { return nil }
    var records = try BaselineRecords(of: topic, in: source)
    guard let found = try await records.lastCompleted(),
      case .completed(let contents) = try await records.read(found)
    else { throw .baseline(topic, reason: "is missing") }
    guard contents.offsets.count == start.count else {
      throw .baseline(
        topic, reason: "has \(contents.offsets.count) partitions, but the log has \(start.count)")
    }
    let ends = try await source.ends(of: start.keys)
    for (first, offset) in zip(start.tokens, contents.offsets) {
      let end = ends[first.partition] ?? first.next
      guard first.next.value <= offset, offset <= end.value else {
        throw .baseline(
          topic,
          reason: "ends at offset \(offset), but \(first.partition) has the offsets \(first.next) to \(end)")
      }
    }
    return Baseline(topic: topic, source: source, contents: contents)
  }

  /// Throws if a replay is to end before the baseline.
  func require(_ end: ReplayEnd) throws(EngineError) {
    for start in positions.tokens where start.next > .zero {
      let isEarlier =
        switch end {
        case .newest: false
        case .offset(let end): end < start.next
        case .positions(let ends): ends[start.partition] ?? .zero < start.next
        case .time(let end): end <= contents.timeMs
        }
      if isEarlier {
        throw .momentGone(
          reason:
            "the history of \(topic) is limited, and begins at offset \(start.next) of \(start.partition), after \(time)"
        )
      }
    }
  }

  // MARK: Reading

  private func part(of projection: ProjectionName) throws(EngineError)
    -> Varve_Projections_V1_BaselineProjection
  {
    guard let part = contents.projections.first(where: { $0.name == projection.text }) else {
      throw .baseline(topic, reason: "has no tables of \(projection)")
    }
    return part
  }

  /// Returns the rows of a small table, with their values by column.
  public func rows(of name: String, in projection: ProjectionName) async throws -> [[String: SQLValue]] {
    var rows: [[String: SQLValue]] = []
    for table in try part(of: projection).tables where table.name == name {
      try await read(table) { rows.append(Dictionary(zip(table.columns, $0)) { first, _ in first }) }
    }
    return rows
  }

  private func read(_ table: Varve_Projections_V1_BaselineTable, _ body: ([SQLValue]) async throws -> Void)
    async throws
  {
    var records = try BaselineRecords(of: topic, in: source)
    var decoder = RowDecoder(columns: table.columns.count)
    var count = Int64(0)
    for offset in stride(from: table.firstRecord, to: table.endRecord, by: 1) {
      if Task.isCancelled { throw LogError.cancelled }
      guard case .rows(let piece) = try await records.read(offset) else { break }
      for row in try decoder.add(piece.data) {
        try await body(row)
        count += 1
      }
    }
    guard count == table.rows, !decoder.isWithinRow else {
      throw EngineError.baseline(topic, reason: "has \(count) of the \(table.rows) rows of \(table.name)")
    }
  }

  // MARK: Restoring

  /// Fills an empty store in one transaction. The tables get the schema of the release that wrote the
  /// baseline, so the caller runs the later migrations.
  func restore(_ projection: some Projection, into store: Store) async throws(EngineError) {
    let part = try part(of: projection.name)
    let migrations = projection.schema.migrations
    guard part.version <= projection.version, part.migrations <= migrations.count else {
      throw .baselineVersion(projection.name, reason: "was written by a newer release: upgrade this program")
    }
    guard part.version >= projection.oldestBaselineVersion else {
      throw .baselineVersion(
        projection.name,
        reason:
          "has version \(part.version), from which version \(projection.version) cannot be computed: run the release that wrote it"
      )
    }
    let schemas = [
      EngineTables.schema, Schema(projection.schema.name, Array(migrations.prefix(Int(part.migrations)))),
    ]
    do {
      let migrated = Set(try SchemaShape(of: schemas).tables.map(\.name))
      try await store.loop.run {
        try await store.migrate(schemas + [Self.originSchema])
        try await store.write(orThrow: { $0 as any Error }) { tables in
          // Another process may be building the same generation.
          _ = try await EngineTables.lockPosition(PartitionID(topic, 0), tables)
          guard try await tables.reader.positions().total == 0 else { return }
          for table in part.tables where migrated.contains(table.name) {
            try await restore(table, as: RestorableTable(migrated: table), in: tables)
          }
          try await projection.prepare(reading: tables.reader)
          let known = try await projection.restorableTables(reading: tables.reader)
          for table in part.tables where !migrated.contains(table.name) {
            guard
              let target = known.first(where: {
                $0.shape.name == table.name && $0.shape.columns == table.columns
              })
            else { throw EngineError.baseline(topic, reason: "has the unknown table \(table.name)") }
            try await restore(table, as: target, in: tables)
          }
          for (index, offset) in contents.offsets.enumerated() {
            try tables.writer.write(
              "INSERT INTO varve_baseline (partition, next_offset) VALUES (?1, ?2)", index, offset)
          }
        }
      }
    } catch MigrationError.newer {
      // An interrupted rebuild has left empty tables of a later schema. The error makes the rebuild start a
      // new generation.
      try Positions().require(start: positions)
    } catch {
      throw error.engineError
    }
  }

  private func restore(
    _ table: Varve_Projections_V1_BaselineTable, as target: RestorableTable, in tables: Tables
  )
    async throws
  {
    try target.create(tables.writer)
    try await read(table) { row in
      try target.insert(row, tables.writer)
      try await tables.flushIfFull()
    }
  }

  /// Returns the positions of the baseline from which the tables were built; empty if they were built from
  /// events alone.
  static func origin(of tables: TableReader, in topic: TopicName) async throws(DatabaseError) -> Positions {
    guard try await tables.hasTable("varve_baseline") else { return [:] }
    let rows = try await tables.rows("SELECT partition, next_offset FROM varve_baseline") {
      row throws(DatabaseError) in
      (PartitionID(topic, try row.take()), try row.take(Int64.self))
    }
    return Positions(rows, uniquingKeysWith: min)
  }
}

/// A reader of the topic with a domain's baselines, in which each batch has one record.
struct BaselineRecords {
  private let topic: TopicName
  private let partition: PartitionID
  private let source: any EventSource
  private var reader: EventBatchReader<BaselineEvent>
  private var next: Int64 = 0

  init(of topic: TopicName, in source: any EventSource) throws(EngineError) {
    self.topic = topic
    self.source = source
    do { partition = PartitionID(try topic.baselines, 0) } catch { throw .log(error) }
    reader = EventBatchReader(partition, of: source, gaps: .passAll)
  }

  /// The offset of the last `BaselineCompleted`. The records of an unfinished baseline point to that record.
  mutating func lastCompleted() async throws(EngineError) -> Int64? {
    let extent: OffsetRange
    do { extent = try await source.extent(of: partition) } catch { throw .log(error) }
    if extent.first == extent.end { return nil }
    guard case .rows(let rows) = try await read(extent.end.value - 1) else { return extent.end.value - 1 }
    return rows.previous < extent.first.value ? nil : rows.previous
  }

  mutating func read(_ offset: Int64) async throws(EngineError) -> BaselineEvent {
    if offset != next { reader.reset() }
    var batch = EventBatch<BaselineEvent>(from: max(0, offset))
    do { try await reader.read(into: &batch, maximum: 1, waiting: false) } catch {
      throw EngineError(reading: error)
    }
    next = batch.next
    if let failure = batch.failure { throw .event(failure) }
    guard batch.positions.first?.offset == offset else {
      throw .baseline(topic, reason: "lacks the record at offset \(offset) of \(partition)")
    }
    return batch.events[0]
  }
}

extension EventSource {
  /// The first offsets of a topic in which a history limit has deleted events; nil for any other topic.
  public func boundedStart(of topic: TopicName) async throws(EngineError) -> Positions? {
    let partitions = try await partitionList(of: topic)
    do {
      var start: Positions = [:]
      for partition in partitions { start[partition] = try await extent(of: partition).first.value }
      guard start.total > 0, try await contains(topic.baselines) else { return nil }
      return start
    } catch {
      throw .log(error)
    }
  }
}
