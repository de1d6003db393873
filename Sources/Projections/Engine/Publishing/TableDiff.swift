import Core
import Crypto
public import Database
public import EventLog
import JSON
import Runtime

/// The differences between a table and the content of its change topic.
///
/// The table is compared with the topic itself, and not with former tables. So the same steps serve for the first publication, after
/// a rebuild, and after a crash in the middle of either. A digest of each published row is kept in a temporary file.
///
/// Its functions block their thread briefly. One task at a time may use it, and must discard it after an error.
public final class TableDiff: Sendable {
  private let topic: ChangeTopic
  private let groupColumns: [Int]
  private let scratch: ThreadConfined<ScratchDatabase>
  /// The number of the current comparison. A row that keeps a lower number was not found in the table.
  private let round = LockedValue<Int64>(1)

  /// Reads the topic.
  ///
  /// - Parameter group: the columns that select the rows of later comparisons, once the whole table has been compared.
  public init(_ topic: ChangeTopic, groupedBy group: [String] = []) async throws {
    self.topic = topic
    groupColumns = topic.relation.indexes(of: group)
    scratch = ThreadConfined(try ScratchDatabase())
    try database.run(
      "CREATE TABLE published (key BLOB PRIMARY KEY, filter BLOB, digest BLOB, row_group BLOB, round INTEGER) WITHOUT ROWID"
    )
    try database.run("CREATE INDEX published_by_group ON published (row_group) WHERE row_group IS NOT NULL")
    try database.run("CREATE TABLE pending (key BLOB, value BLOB, filter BLOB)")

    try await topic.partition.sync()
    var subscription = try await topic.partition.subscribe(from: .beginning)
    while let batch = try await subscription.nextIfAny() {
      try Task.checkCancellation()
      for stored in try batch.records() {
        guard let change = PublishedChange(stored.record) else {
          throw ChangeTopicError.foreign(topic.partition.id.topic)
        }
        try load(change)
      }
      await Task.yield()
    }
  }

  private var database: ScratchDatabase { scratch.value }
  private var currentRound: SQLValue { .integer(round.withLock { $0 }) }

  private func load(_ change: PublishedChange) throws(DatabaseError) {
    if let row = change.row {
      try database.run(
        "REPLACE INTO published VALUES (?1, ?2, ?3, NULL, 0)", .bytes(change.key), change.filter.sqlValue,
        .bytes(Self.digest(of: row)))
    } else {
      try database.run("DELETE FROM published WHERE key = ?1", .bytes(change.key))
    }
  }

  // MARK: Comparing

  /// Compares all rows of the table.
  public func compare(with tables: TableReader) async throws(DatabaseError) {
    try await tables.stream(dynamic: topic.relation.selectAll, each: add)
    try removeAll()
  }

  /// Deletes every row that the current comparison has not found. Called on its own, it empties the topic of a table that is gone.
  public func removeAll() throws(DatabaseError) {
    try database.run(
      "INSERT INTO pending SELECT key, NULL, filter FROM published WHERE round < ?1", currentRound)
    try database.run("DELETE FROM published WHERE round < ?1", currentRound)
  }

  /// Like `removeAll`, for the rows of one group. Add the rows of all groups first, because a key may have
  /// moved from one group to another.
  func removeMissing(of group: [SQLValue]) throws(DatabaseError) {
    let group = encoded(group)
    try database.run(
      "INSERT INTO pending SELECT key, NULL, filter FROM published WHERE row_group = ?1 AND round < ?2",
      group,
      currentRound)
    try database.run("DELETE FROM published WHERE row_group = ?1 AND round < ?2", group, currentRound)
  }

  /// Compares a row that the table has.
  func add(_ row: [SQLValue]) throws(DatabaseError) {
    if Task.isCancelled { throw .cancelled }
    let key = topic.key(of: row).sqlValue
    let value = topic.value(of: row)
    let filter = topic.filter(of: row)
    let digest = Self.digest(of: value)
    var isChanged = true
    if var old = try database.run("SELECT filter, digest FROM published WHERE key = ?1", key) {
      let oldFilter: ByteBuffer? = try old.take()
      let oldDigest: ByteBuffer = try old.take()
      isChanged = oldFilter != filter || oldDigest != digest
      // Publish a tombstone under the old filter. Otherwise readers that select the old values would not see
      // the new row, and would keep the old row.
      if let oldFilter, let filter, oldFilter != filter, try Self.conflicts(oldFilter, filter) {
        try database.run("INSERT INTO pending VALUES (?1, NULL, ?2)", key, .bytes(oldFilter))
      }
    }
    if isChanged {
      try database.run("INSERT INTO pending VALUES (?1, ?2, ?3)", key, .bytes(value), filter.sqlValue)
    }
    try database.run(
      "REPLACE INTO published VALUES (?1, ?2, ?3, ?4, ?5)", key, filter.sqlValue, .bytes(digest),
      encoded(groupColumns.map { row[$0] }), currentRound)
  }

  /// True if a column that both filters have differs.
  private static func conflicts(_ old: ByteBuffer, _ new: ByteBuffer) throws(DatabaseError) -> Bool {
    do {
      let old = try JSONValue(rows: old)
      let new = try JSONValue(rows: new)
      return (old.object?.members ?? []).contains { member in
        new[member.key].map { !$0.text().utf8.elementsEqual(member.value.text().utf8) } ?? false
      }
    } catch {
      throw .inconsistent(reason: "the filter of a published change is not JSON: \(error)")
    }
  }

  private static func digest(of value: ByteBuffer) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: Digest<SHA256>.byteCount)
    bytes.append(SHA256.hash(value))
    return bytes
  }

  private func encoded(_ group: [SQLValue]) -> SQLValue {
    if group.isEmpty { return .null }
    var writer = JSONWriter()
    writer.beginArray()
    for (value, index) in zip(group, groupColumns) {
      writer.value(sql: value, as: topic.relation.columns[index].type)
    }
    writer.endArray()
    return .bytes(writer.finish())
  }

  // MARK: Publishing

  /// Appends the differences that were found as one commit, and returns their number. The next comparison can then begin.
  ///
  /// - Parameter headers: further headers of the last record.
  @discardableResult
  public func publish(_ origin: ChangeOrigin, endingWith headers: [RecordHeader] = []) async throws -> Int {
    var records: [Record] = []
    var count = 0
    var bytes = 0
    // Deletions come first, because a reader may take an old key such as 1.0 and a new key such as 1.00 for
    // the same key.
    try database.run("UPDATE pending SET rowid = rowid - (1 << 62) WHERE value IS NULL")
    var last = Int64.min
    while var row = try database.run(
      "SELECT rowid, * FROM pending WHERE rowid > ?1 ORDER BY rowid LIMIT 1", .integer(last))
    {
      last = try row.take()
      if bytes >= ChangeTopic.batchBytes {
        try Task.checkCancellation()
        try await topic.append(records)
        records = []
        bytes = 0
      }
      let record = origin.record(key: try row.take(), row: try row.take(), filter: try row.take())
      records.append(record)
      count = count + 1
      bytes = bytes + record.contentBytes
    }
    // Streams wait for the end of a commit that a crash has interrupted, and only a record can mark that end.
    if count == 0, currentRound == .integer(1),
      let last = try await topic.lastRecord().flatMap({ PublishedChange($0) }),
      last.commit == nil
    {
      records = [origin.record(key: last.key, row: last.row, filter: last.filter)]
    }
    if !records.isEmpty { records[records.count - 1].headers += [.commit(at: origin.positions)] + headers }
    try await topic.append(records)
    try database.run("DELETE FROM pending")
    round.withLock { $0 += 1 }
    return count
  }
}
