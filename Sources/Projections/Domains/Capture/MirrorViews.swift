public import Database
public import Projections

/// The mirrored tables are published as they are.
extension CaptureProjection: PublishedProjection {
  /// Bangumi's tables have password hashes, tokens and private messages. The projection `catalogue` publishes their public parts.
  private static let unpublishedPrefix = "chii_"

  public func views(reading tables: TableReader) async throws(DatabaseError) -> [Relation] {
    try await mirrors(reading: tables).filter {
      // Tools for online schema changes put underscores before the name of their copy.
      description(of: $0.id)?.name.drop { $0 == "_" }.hasPrefix(Self.unpublishedPrefix) == false
    }.map(\.table.relation)
  }

  /// All mirrored tables, including those that are not published.
  public func mirroredTables(reading tables: TableReader) async throws(DatabaseError) -> [Relation] {
    try await mirrors(reading: tables).map(\.table.relation)
  }

  public func changeRule(of view: Relation) -> ChangeRule<CaptureEvent> {
    ChangeRule(group: view.key) { event, position, _ throws(DatabaseError) in
      try changedRows(of: view.name, by: event, at: position, columns: view.key)
    }
  }

  /// Returns some columns of the rows that an event changes, before and after it; nil if it may change any row of the table.
  public func changedRows(
    of table: String, by event: CaptureEvent, at position: EventPosition, columns: [String]
  ) throws(DatabaseError) -> [[SQLValue]]? {
    let id: UInt32
    switch event {
    case .rowChanged(let change):
      guard change.destination != .snapshot, tables.name(change.table) == table else { return [] }
      return try tables.definition(change.table)?.values(of: columns, in: change, at: position)
    case .tableDescribed(let event): id = event.table
    case .tableTruncated(let event): id = event.table
    case .tableDropped(let event): id = event.table
    case .tableSnapshotBegan(let event): id = event.table
    case .tableSnapshotEnded(let event): id = event.table
    case .transactionBegan, .positionReached, .snapshotRequested, .messageQueued: return []
    }
    return tables.name(id) == table ? nil : []
  }

  public func failure(ofView name: String) -> String? {
    guard let table = current(name).flatMap({ description(of: $0.id) }) else { return nil }
    return failures.first { $0.table == CapturedTables.Name(table.database, table.name) }?.description
  }
}
