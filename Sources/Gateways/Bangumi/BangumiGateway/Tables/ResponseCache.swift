public import Bangumi
import Capture
import EventLog
public import Observability
public import Projections
public import Runtime

/// Responses and lists that are kept in memory until the events of the log change their rows.
public final class ResponseCache: Sendable {
  let details: DetailCache
  let lists = SubjectLists()
  let search = SearchChanges()
  let domain: DomainService<BangumiDomain>
  private let isInCluster: Bool
  /// The responses that events before this offset have made outdated are gone.
  private let current = LockedValue<LogOffset?>(nil)
  private let logger: Logger
  private let time: any TimeSource

  /// - Parameters:
  ///   - bytesMaximum: the memory for responses.
  ///   - isInCluster: true if other nodes acknowledge commands too.
  public init(
    of domain: DomainService<BangumiDomain>, bytesMaximum: Int, isInCluster: Bool = false, logger: Logger,
    time: any TimeSource
  ) {
    self.domain = domain
    self.isInCluster = isInCluster
    details = DetailCache(bytesMaximum: bytesMaximum)
    self.logger = logger
    self.time = time
  }

  /// True if the cache may have responses that an acknowledged command has made outdated. A node removes those of its own commands
  /// before it replies, but learns of the others only from their events, which get here after they have reached the tables.
  var isBehindTables: Bool {
    guard isInCluster else { return false }
    guard let current = current.withLock({ $0 }) else { return true }
    return current < domain.positions[0].next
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
        let position = domain.positions.first
        removeAll()
        // Attempts repeat while the log is unavailable, and a scan after each would keep a core busy.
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
      current.withLock { $0 = reached?.next }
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
