import Core
import Database
import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// The first rows of a stream, as events. They are exactly the rows that the change topic gives up to `next`.
///
/// They are read from the table if that is known to equal the topic at some offset. Otherwise, as between a rebuild and the publication of
/// its differences, they are computed from the topic.
struct TableSnapshot: Sendable {
  private static let attemptsMaximum = 3
  private static let pause = Duration.milliseconds(20)
  /// A client that does not read holds no more memory than this. Further rows wait in a file.
  private static let blockBytes = MemoryBudget.smallMessageBytes

  private(set) var next: Int64
  private(set) var positions: [ConsistencyToken]
  private var file: ExportFile?
  private var bytes = ByteBuffer()

  static func take(
    of table: FollowedTable, _ selection: [RowsRequest.Parameter], _ filters: [ChangeFilter],
    for session: StreamSession
  ) async throws -> TableSnapshot {
    let request = try RowsRequest(.table(table.name), selection, format: .ndjson)
    for attempt in 0..<attemptsMaximum {
      if attempt > 0 { try await session.loop.sleep(for: pause) }
      do {
        let snapshot = try await RequestBarrier.scope {
          try await select(request, from: table, for: session.client)
        }
        if let snapshot { return snapshot }
      } catch QueryError.tooEarly {
        break
      }
    }
    return try await scan(table, filters, for: session.client)
  }

  func forEachBlock(_ body: (ByteBuffer) async throws -> Void) async throws {
    if let file {
      for start in stride(from: 0, to: file.byteCount, by: Self.blockBytes) {
        try await body(file.block(at: start, bytesMaximum: Self.blockBytes))
      }
    }
    if bytes.count > 0 { try await body(bytes) }
  }

  private mutating func append(_ event: ByteBuffer, _ service: QueryService, for client: TablesClient)
    async throws
  {
    bytes.append(event)
    if bytes.count < Self.blockBytes { return }
    if file == nil { file = try await service.newFile(for: client.account) }
    try await file?.append(exchange(&bytes, with: ByteBuffer()))
  }

  private static func select(_ request: RowsRequest, from table: FollowedTable, for client: TablesClient)
    async throws -> TableSnapshot?
  {
    let service = table.source.service
    let tables = try service.projection(table.projection, for: client)
    let locate = try await tables.locator(of: table.name, in: table.partition)
    let relation = try VisibleProjection(tables, to: client).relation(table.name)
    return try await service.withStatement(request, from: relation, of: tables, for: client) {
      reader, version, statement, values in
      guard let next = try await locate(reader, version) else { return nil }
      table.source.readCounts.with("table").increment()
      let topic = ChangeTopic(of: relation, in: table.partition)
      let position = version.positions.map(\.description).joined(separator: ",")
      var snapshot = TableSnapshot(next: next.value, positions: version.positions)
      var failure: (any Error)?
      try await reader.stream(statement, values, timeout: service.limits.exportTimeout, for: client.account) {
        rows in
        do {
          for row in rows {
            let event = table.event(key: topic.key(of: row), row: topic.value(of: row), at: position)
            try await snapshot.append(event, service, for: client)
          }
        } catch {
          failure = error
        }
        return failure == nil
      }
      if let failure { throw failure }
      return snapshot
    }
  }

  /// Keeps the last version of each selected row in the topic.
  private static func scan(_ table: FollowedTable, _ filters: [ChangeFilter], for client: TablesClient)
    async throws -> TableSnapshot
  {
    let service = table.source.service
    guard await table.source.scans.acquire(within: service.limits.queryTimeout) else {
      throw TablesError.busy("earlier streams are still reading their first rows")
    }
    defer { table.source.scans.release() }
    table.source.readCounts.with("topic").increment()
    let rows = ThreadConfined(try ScratchDatabase())
    try rows.value.run("CREATE TABLE latest (key BLOB UNIQUE, event BLOB)")

    var snapshot = TableSnapshot(next: 0, positions: [])
    // Compaction may remove a record for the sake of one beyond the goal, so the last pass must find no gap.
    var hasGap = true
    while exchange(&hasGap, with: false) {
      let goal = try await table.lastCommit()
      let purgedEnd = table.partition.progress.purgedEnd
      while snapshot.next < goal.next {
        let (changes, next) = try await table.changes(in: snapshot.next..<goal.next)
        try await service.compute {
          for (offset, change) in changes {
            let event = try ChangeEvent(change, at: offset, in: table)
            if change.row != nil && event.matches(filters) {
              try rows.value.run(
                "REPLACE INTO latest VALUES (?1, ?2)", .bytes(change.key), .bytes(event.text))
            } else {
              try rows.value.run("DELETE FROM latest WHERE key = ?1", .bytes(change.key))
            }
          }
        }
        hasGap = hasGap || changes.count < next - snapshot.next
        snapshot.next = next
      }
      snapshot.positions = goal.positions
      if table.partition.progress.purgedEnd != purgedEnd {
        throw TablesError.busy("deletions were removed from the change topic while its rows were read")
      }
    }
    var last: Int64 = 0
    while var row = try rows.value.run(
      "SELECT rowid, event FROM latest WHERE rowid > ?1 ORDER BY rowid LIMIT 1", .integer(last))
    {
      last = try row.take()
      try await snapshot.append(row.take(), service, for: client)
    }
    return snapshot
  }
}
