public import Capture
import HTTP
import Log
public import Observability
public import Projections
public import Runtime

/// The API's tables as the topic `canal` has them.
public final class CatalogueLog: Sendable {
  /// The destination of changes.
  public enum Writes: Sendable {
    case log
    /// The server whose changes are captured.
    case mysql(MySQLDatabase)
    /// The source cannot be changed from here.
    case refused
  }

  let domain: DomainService<TableDomain>
  let writes: Writes
  let details: DetailCache
  let lists = SubjectLists()
  let search = SearchChanges()
  let recentWriters: RecentWriters
  private let logger: Logger
  private let time: any TimeSource

  /// - Parameter cacheBytesMaximum: the memory for responses.
  public init(
    _ domain: DomainService<TableDomain>, writes: Writes, cacheBytesMaximum: Int, logger: Logger,
    time: some TimeSource
  ) {
    self.domain = domain
    self.writes = writes
    details = DetailCache(bytesMaximum: cacheBytesMaximum)
    recentWriters = RecentWriters(time: time)
    self.logger = logger
    self.time = time
  }

  /// Drops what a transaction has made outdated.
  func remove(_ changes: [RowWrites.Change]) {
    details.remove(changes)
    lists.remove(changes)
  }

  private func removeAll() {
    details.removeAll()
    lists.removeAll()
  }

  /// Drops responses that changes of others make outdated, and notes the changes for the search, until the task is cancelled.
  public func run() async {
    let consumer = Consumer(
      "following changes", reading: TableEventSource(following: domain), logger: logger, time: time)
    var reached: ConsistencyToken?
    await consumer.run { events in
      // Reading begins, perhaps after a failure. Nothing is known of the changes before.
      if events.isEmpty {
        removeAll()
        // Attempts repeat while the log is unavailable, and a scan after each would keep a core busy.
        let position = domain.positions.first
        if exchange(&reached, with: position) != position { search.addAll() }
      }
      for event in events {
        reached = event.position
        switch event.event {
        case .rowChanged(let changed) where changed.destination != .snapshot:
          // The lists depend on tables of the details only.
          guard let table = domain.domain.description(of: changed.table), DetailCache.uses(table: table.name)
          else { continue }
          let row = ChangedRow(changed, of: table)
          details.remove(row)
          lists.remove(row)
          search.add(row)
        case .tableDescribed, .tableTruncated, .tableDropped, .tableSnapshotEnded:
          removeAll()
          search.add(tableOf: event.event, domain.domain.description)
        default: break
        }
      }
    }
  }
}

/// A row of the topic as it was before and after a change.
struct ChangedRow {
  let table: Varve_Canal_V1_TableDescribed
  /// Empty for an inserted row.
  private let before: [ColumnValue]
  /// Empty for a deleted row.
  private let after: [ColumnValue]

  init(_ event: Varve_Canal_V1_RowChanged, of table: Varve_Canal_V1_TableDescribed) {
    self.table = table
    before = (try? RowImage.values(event.before)) ?? []
    after = (try? RowImage.values(event.after)) ?? []
  }

  /// The column's values before and after the change, as far as there are any.
  func values(of column: String) -> [ColumnValue] {
    guard let index = table.columns.firstIndex(where: { $0.name == column }) else { return [] }
    return [before, after].compactMap { $0.indices.contains(index) ? $0[index] : nil }
  }

  /// True if one of the columns has another value, or the row is new or deleted.
  func isChanged(in columns: Set<String>) -> Bool {
    guard before.count == table.columns.count, after.count == before.count else { return true }
    return table.columns.indices.contains { index in
      before[index] != after[index] && columns.contains(table.columns[index].name)
    }
  }
}

/// The users whose changes may not have come back from the MySQL server yet. They read from the server.
final class RecentWriters: Sendable {
  private static let keptSeconds = Duration.seconds(10)
  private static let usersMaximum = 100_000

  private let time: any TimeSource
  private let users = LockedValue<[Int64: MonotonicInstant]>([:])

  init(time: some TimeSource) { self.time = time }

  func add(_ user: Int64) {
    let now = time.monotonic
    users.withLock { users in
      if users.count >= Self.usersMaximum { users = users.filter { $0.value > now } }
      users[user] = now.advanced(by: Self.keptSeconds)
    }
  }

  func contains(_ user: Int64) -> Bool { users.withLock { $0[user] }.map { $0 > time.monotonic } ?? false }
}
