import Bangumi
import Capture
import Database
import Runtime

/// Sorted and filtered lists of subjects. Computing one scans all subjects of a type, so it is kept until a subject changes in a column
/// that decides on its place.
final class SubjectLists: Sendable {
  /// Consecutive IDs of a list, and its whole length.
  struct Part: Sendable {
    let total: Int64
    let ids: [Int64]
  }

  private struct State {
    var lists: [String: Part] = [:]
    var bytes = 0
    /// Counts the changes, after which lists that were read before must not be added.
    var changes: UInt64 = 0

    mutating func removeLists() {
      lists = [:]
      bytes = 0
    }
  }

  private static let bytesMaximum = 16 << 20
  private static let columns: [String: Set<String>] = [
    "chii_subjects": [
      "subject_id", "subject_type_id", "subject_nsfw", "subject_platform", "subject_series", "field_infobox",
    ],
    "chii_subject_fields": [
      "field_sid", "field_redirect", "field_rank", "field_date", "field_year", "field_mon",
    ],
  ]

  private let state = LockedValue(State())
  /// One list is read at a time, so that clients which vary their filters cannot occupy all readers of the database.
  private let reading = AsyncMutex()

  /// Returns the kept result of a query, or the one that `read` returns.
  func part<Failure: Error>(
    _ query: TableQuery, _ read: () async throws(Failure) -> Part
  ) async throws(Failure) -> Part {
    let (sql, parameters) = query.statement
    let key = "\(sql) \(parameters)"
    if let kept = state.withLock({ $0.lists[key] }) { return kept }
    await reading.lock()
    defer { reading.unlock() }
    let (kept, changes) = state.withLock { ($0.lists[key], $0.changes) }
    if let kept { return kept }
    let part = try await read()
    state.withLock { state in
      guard state.changes == changes else { return }
      if state.bytes >= Self.bytesMaximum { state.removeLists() }
      state.lists[key] = part
      state.bytes += key.utf8.count + part.ids.count * MemoryLayout<Int64>.size
    }
    return part
  }

  func removeAll() {
    state.withLock { state in
      state.changes += 1
      state.removeLists()
    }
  }

  /// Removes the lists if a changed row belongs to them. No command changes these columns.
  func remove(_ row: ChangedRow) {
    if let columns = Self.columns[row.table.name], row.isChanged(in: columns) { removeAll() }
  }
}
