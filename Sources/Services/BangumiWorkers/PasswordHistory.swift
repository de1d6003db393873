import Capture

/// Finds the passwords that have changed without an event.
///
/// A table that is read again, as after the loss of a binlog, has new rows but no old ones. The topic keeps all events, so the former
/// passwords are looked up there. That happens only when the table of accounts is read.
struct PasswordHistory {
  private let changes: CapturedChangeSource
  /// A hash of each user's last password before the offset `end`.
  private var passwords: [Int64: Int] = [:]
  private var end: Int64 = 0

  init(in changes: CapturedChangeSource) { self.changes = changes }

  /// Returns those rows of a snapshot in a batch whose password differs from the user's former one.
  mutating func changedRows(in batch: [RowChange]) async throws -> [RowChange] {
    let rows = batch.filter { $0.table == MemberEffect.table }
    guard rows.contains(where: { $0.operation == .read }), let start = rows.first?.offset else { return [] }
    // A consumer that has failed reads again from its stored position.
    if start < end {
      passwords = [:]
      end = 0
    }
    // If the search fails halfway, the next one begins again.
    let changes = changes
    let unread = exchange(&end, with: .max)..<start
    try await changes.read(unread, ofTable: MemberEffect.table) { change in
      // A malformed row became a dead letter when it was new.
      if let row = try? RowChange(change) { _ = record(row) }
    }
    end = (rows.last?.offset ?? start) + 1
    return rows.filter { record($0) && $0.operation == .read }
  }

  /// Returns true if the user has had another password before this row.
  private mutating func record(_ row: RowChange) -> Bool {
    guard let password = row.after[MemberEffect.passwordColumn]?.hashValue else { return false }
    return passwords.updateValue(password, forKey: row.id) ?? password != password
  }
}
