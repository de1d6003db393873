import Database
import Projections

/// Makes the events for the actions of one command. Each action sees the entries that those before it have added or changed.
struct TimelineDecider {
  private typealias Row = (id: Int64, entry: TimelineEntry)

  private let tables: TableReader
  private var lastID: Int64
  /// The entries that differ from the table, by user and id.
  private var changed: [Int64: [Int64: TimelineEntry]] = [:]
  /// The positions that differ from the table.
  private var positions: [Int: TimelinePosition] = [:]
  private var events: [NewEvent<TimelineEvent>] = []

  init(_ tables: TableReader) async throws(DatabaseError) {
    self.tables = tables
    lastID =
      try await tables.first("SELECT tml_id FROM chii_timeline ORDER BY tml_id DESC LIMIT 1") {
        row throws(DatabaseError) in try row.take(Int64.self)
      } ?? 0
  }

  /// Returns the reason if the action cannot have an entry.
  mutating func add(_ action: ConsumedAction) async throws(DatabaseError) -> TimelineRules.Failure? {
    var position = try await position(in: action.partition)
    guard position.advance(past: action) else { return nil }
    positions[action.partition] = position
    if let subject = action.rules.clearedSubject {
      try await clearComment(on: subject, of: action.rules.user)
    }
    let previous = try await latest(action.rules.candidate, of: action.rules.user)
    switch action.rules.change(after: previous?.entry) {
    case .none: return nil
    case .insert(let entry):
      lastID += 1
      record(.added(Varve_Timeline_V1_EntryAdded(lastID, entry)), (lastID, entry))
      return Self.obstacle(to: entry)
    case .update(let memo, let source, let isBatch):
      guard let (id, old) = previous else { preconditionFailure("only an existing entry is updated") }
      var entry = old
      entry.memo = memo
      entry.source = source
      entry.isBatch = isBatch
      record(.merged(Varve_Timeline_V1_EntryMerged(id, from: old.memo, to: entry)), (id, entry))
      return Self.obstacle(to: entry)
    }
  }

  private mutating func clearComment(on subject: Int64, of user: Int64) async throws(DatabaseError) {
    let stored = try await tables.rows(
      """
      SELECT tml_id, tml_type, tml_related, tml_memo, tml_batch, tml_source, tml_dateline FROM chii_timeline
      WHERE tml_uid = ?1 AND tml_cat = 3 AND instr(tml_memo, ?2) > 0
      """, user, "\"subject_id\":\(subject),"
    ) { row throws(DatabaseError) in try Self.decode(&row, user: user, category: 3) }
    var entries = changed[user] ?? [:]
    for (id, entry) in stored where entries[id] == nil { entries[id] = entry }
    for (id, old) in entries.sorted(by: { $0.key < $1.key }) where old.category == 3 {
      guard let memo = old.memo(withoutCommentOn: subject) else { continue }
      var entry = old
      entry.memo = memo
      record(.merged(Varve_Timeline_V1_EntryMerged(id, from: old.memo, to: entry)), (id, entry))
    }
  }

  func finish() -> [NewEvent<TimelineEvent>] {
    events
      + positions.sorted { $0.key < $1.key }.map { partition, position in
        var event = Varve_Timeline_V1_MessagesProcessed()
        event.partition = UInt32(partition)
        event.nextOffset = position.next
        event.latestTime = position.time
        event.topicTimeline = UInt32(clamping: position.topicTimeline)
        return NewEvent(.processed(event), about: "partition/\(partition)")
      }
  }

  private mutating func record(_ event: TimelineEvent, _ row: Row) {
    changed[row.entry.user, default: [:]][row.id] = row.entry
    events.append(NewEvent(event, about: "\(row.entry.user)"))
  }

  /// An entry must fit the columns that Bangumi has in MySQL. Otherwise one message could make every export fail.
  private static func obstacle(to entry: TimelineEntry) -> TimelineRules.Failure? {
    if entry.user >= 1 << 24 { return .invalid("user \(entry.user)") }
    if entry.type >= 1 << 16 { return .invalid("type \(entry.type)") }
    if entry.source >= 1 << 8 { return .invalid("source \(entry.source)") }
    return entry.memo.utf8.contains(0) ? .invalid("its text contains a zero byte") : nil
  }

  // MARK: Queries

  private func position(in partition: Int) async throws(DatabaseError) -> TimelinePosition {
    if let known = positions[partition] { return known }
    return try await tables.first(
      "SELECT next_offset, latest_time, topic_timeline FROM message_positions WHERE partition = ?1", partition
    ) { row throws(DatabaseError) in
      TimelinePosition(next: try row.take(), time: try row.take(), topicTimeline: try row.take())
    }
      ?? TimelinePosition()
  }

  private func latest(_ candidate: TimelineRules.Candidate?, of user: Int64) async throws(DatabaseError)
    -> Row?
  {
    guard let candidate else { return nil }
    var latest = try await stored(candidate, of: user)
    for (id, entry) in changed[user] ?? [:] where id >= latest?.id ?? 0 {
      if entry.category == candidate.category && entry.type == candidate.type ?? entry.type {
        latest = (id, entry)
      }
    }
    return latest
  }

  private static func decode(_ row: inout SQLRow, user: Int64, category: Int64) throws(DatabaseError) -> Row {
    let id: Int64 = try row.take()
    let entry = TimelineEntry(
      user: user, category: category, type: try row.take(), related: try row.take(),
      memo: try row.take(), isBatch: try row.take(Int64.self) != 0, source: try row.take(),
      createdAt: try row.take())
    return (id, entry)
  }

  private func stored(_ candidate: TimelineRules.Candidate, of user: Int64) async throws(DatabaseError)
    -> Row?
  {
    func decode(_ row: inout SQLRow) throws(DatabaseError) -> Row {
      try Self.decode(&row, user: user, category: candidate.category)
    }
    guard let type = candidate.type else {
      return try await tables.first(
        """
        SELECT tml_id, tml_type, tml_related, tml_memo, tml_batch, tml_source, tml_dateline FROM chii_timeline
        WHERE tml_uid = ?1 AND tml_cat = ?2 ORDER BY tml_id DESC LIMIT 1
        """, user, candidate.category, row: decode)
    }
    return try await tables.first(
      """
      SELECT tml_id, tml_type, tml_related, tml_memo, tml_batch, tml_source, tml_dateline FROM chii_timeline
      WHERE tml_uid = ?1 AND tml_cat = ?2 AND tml_type = ?3 ORDER BY tml_id DESC LIMIT 1
      """, user, candidate.category, type, row: decode)
  }
}

extension Varve_Timeline_V1_EntryAdded {
  fileprivate init(_ id: Int64, _ entry: TimelineEntry) {
    self.init()
    self.id = id
    user = entry.user
    category = entry.category
    type = entry.type
    related = entry.related
    memo = entry.memo
    source = entry.source
    createdAt = entry.createdAt
  }
}

extension Varve_Timeline_V1_EntryMerged {
  /// Describes the new memo by the part in which it differs from the old one.
  fileprivate init(_ id: Int64, from memo: String, to entry: TimelineEntry) {
    self.init()
    self.id = id
    source = entry.source
    isBatch = entry.isBatch
    let old = Array(memo.unicodeScalars)
    let new = Array(entry.memo.unicodeScalars)
    let shorter = min(old.count, new.count)
    var before = 0
    var after = 0
    while before < shorter && old[before] == new[before] { before += 1 }
    while before + after < shorter && old[old.count - 1 - after] == new[new.count - 1 - after] { after += 1 }
    keptBefore = Int64(before)
    resumedAt = Int64(old.count - after)
    text = String(String.UnicodeScalarView(new[before..<new.count - after]))
  }
}
