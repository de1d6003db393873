public import Core
public import Database

/// The maximum size of a page.
public struct PageLimit: Hashable, Sendable {
  public var count = 512
  /// Bytes of contents. A larger first entry makes a page alone.
  public var bytes = 1 << 20

  public init() {}

  public init(count: Int, bytes: Int) {
    self.count = count
    self.bytes = bytes
  }
}

/// A page of a space's entries, in order.
public struct EntryPage: Sendable {
  public let entries: [SpaceEntry]
  /// The start of the next page; nil after the last.
  public let next: EntryPosition?
}

/// Reading of a space's entries after a position, for pulls. Pages limit the memory per reader; pages of one
/// snapshot are consistent.
extension SyncQueries {
  /// An entry's position and length, with the content of short records.
  private struct Head {
    let position: EntryPosition
    let bytes: Int
    var record: StoredRecord?
  }

  /// Records with content up to this length are read together with their length, since a full page of them
  /// fits the limit. Most records are short.
  private static var shortContentBytes: Int { 2048 }

  /// Returns the entries of a space after a position, each in its current state.
  ///
  /// - Parameters:
  ///   - position: `.after` the last known cursor, or the end of the previous page.
  ///   - includesDeleted: false for new clients, which need no deletions.
  ///   - memberBytesMaximum: longer membership entries are left out.
  public func entries(
    of space: SpaceID, from position: EntryPosition, includesDeleted: Bool, limit: PageLimit = PageLimit(),
    memberBytesMaximum: Int = Int(Int32.max)
  ) async throws(DatabaseError) -> EntryPage {
    let records = try await recordHeads(of: space, position, includesDeleted, limit.count)
    let members = try await memberHeads(of: space, position, limit.count, memberBytesMaximum)
    let files = try await self.files(of: space, position, includesDeleted, limit.count)
    let fileHeads = files.map { Head(position: EntryPosition($0.cursor, .file, $0.id), bytes: 0) }
    let heads = (records + members + fileHeads).sorted { $0.position < $1.position }
    // The page is cut by lengths, before long contents are read.
    var count = 0
    var bytes = 0
    while count < min(heads.count, limit.count), count == 0 || bytes + heads[count].bytes <= limit.bytes {
      bytes += heads[count].bytes
      count += 1
    }
    let chosen = heads[..<count]
    let isLast = count == heads.count && heads.count < limit.count
    return EntryPage(
      entries: try await readEntries(
        chosen, of: space, from: position, includesDeleted, files, memberBytesMaximum),
      next: isLast ? nil : chosen.last?.position)
  }

  /// Reads the contents of consecutive entries.
  private func readEntries(
    _ heads: ArraySlice<Head>, of space: SpaceID, from position: EntryPosition, _ includesDeleted: Bool,
    _ files: [StoredFile], _ memberBytesMaximum: Int
  ) async throws(DatabaseError) -> [SpaceEntry] {
    var records = heads.compactMap(\.record).makeIterator()
    let isComplete = heads.allSatisfy { $0.position.kind != .record || $0.record != nil }
    if !isComplete, let last = heads.last(where: { $0.position.kind == .record }) {
      records = try await self.records(of: space, from: position, through: last.position, includesDeleted)
        .makeIterator()
    }
    var members: IndexingIterator<[StoredMember]> = [].makeIterator()
    if let last = heads.last(where: { $0.position.kind == .member }) {
      members = try await self.members(of: space, from: position, through: last.position, memberBytesMaximum)
        .makeIterator()
    }
    var remainingFiles = files.makeIterator()
    var entries: [SpaceEntry] = []
    entries.reserveCapacity(heads.count)
    for head in heads {
      let entry: SpaceEntry? =
        switch head.position.kind {
        case .record: records.next().map { .record($0) }
        case .member: members.next().map { .member($0) }
        case .file: remainingFiles.next().map { .file($0) }
        }
      guard let entry else {
        throw .inconsistent(reason: "an entry of the space \(space) disappeared during a read")
      }
      entries.append(entry)
    }
    return entries
  }

  // MARK: Lengths

  private func recordHeads(
    of space: SpaceID, _ position: EntryPosition, _ includesDeleted: Bool, _ limit: Int
  ) async throws(DatabaseError) -> [Head] {
    let bound = position.bound(.record)
    return try await tables.rows(
      """
      SELECT record_id, cursor, coalesce(length(content), 0), CASE WHEN length(content) <= ?6 THEN content END,
        wrapped_key
      FROM records
      WHERE space_id = ?1 AND (cursor, record_id) > (?2, ?3) AND (?4 = 1 OR content IS NOT NULL)
      ORDER BY cursor, record_id LIMIT ?5
      """, space.uuid, bound.cursor, bound.id, includesDeleted, limit, Self.shortContentBytes
    ) { row throws(DatabaseError) in
      let id: UUID = try row.take()
      let cursor = SpaceCursor(try row.take())
      let bytes: Int = try row.take()
      var head = Head(position: EntryPosition(cursor, .record, id), bytes: bytes)
      if bytes <= Self.shortContentBytes {
        head.record = StoredRecord(id, at: cursor, try row.take(), key: try row.take())
      }
      return head
    }
  }

  private func memberHeads(
    of space: SpaceID, _ position: EntryPosition, _ limit: Int, _ bytesMaximum: Int
  ) async throws(DatabaseError) -> [Head] {
    try await tables.rows(
      """
      SELECT cursor, length(payload) FROM members
      WHERE space_id = ?1 AND cursor > ?2 AND length(payload) <= ?4 ORDER BY cursor LIMIT ?3
      """, space.uuid, position.memberBound, limit, bytesMaximum
    ) { row throws(DatabaseError) in
      Head(position: EntryPosition(SpaceCursor(try row.take()), .member), bytes: try row.take())
    }
  }

  // MARK: Contents

  private func records(
    of space: SpaceID, from position: EntryPosition, through last: EntryPosition, _ includesDeleted: Bool
  ) async throws(DatabaseError) -> [StoredRecord] {
    let bound = position.bound(.record)
    return try await tables.rows(
      """
      SELECT record_id, cursor, content, wrapped_key FROM records
      WHERE space_id = ?1 AND (cursor, record_id) > (?2, ?3) AND (cursor, record_id) <= (?4, ?5)
        AND (?6 = 1 OR content IS NOT NULL)
      ORDER BY cursor, record_id
      """, space.uuid, bound.cursor, bound.id, last.cursor.value, last.id, includesDeleted
    ) { row throws(DatabaseError) in
      StoredRecord(
        try row.take(), at: SpaceCursor(try row.take()), try row.take(), key: try row.take())
    }
  }

  private func members(
    of space: SpaceID, from position: EntryPosition, through last: EntryPosition, _ bytesMaximum: Int
  ) async throws(DatabaseError) -> [StoredMember] {
    try await tables.rows(
      """
      SELECT sequence, cursor, previous_hash, entry_hash, payload FROM members
      WHERE space_id = ?1 AND cursor > ?2 AND cursor <= ?3 AND length(payload) <= ?4 ORDER BY cursor
      """, space.uuid, position.memberBound, last.cursor.value, bytesMaximum
    ) { row throws(DatabaseError) in try StoredMember(&row) }
  }

  /// Files have no contents here, so they are read completely.
  func files(
    of space: SpaceID, _ position: EntryPosition, _ includesDeleted: Bool, _ limit: Int
  ) async throws(DatabaseError) -> [StoredFile] {
    let bound = position.bound(.file)
    return try await tables.rows(
      """
      SELECT file_id, record_id, cursor, size, wrapped_key FROM files
      WHERE space_id = ?1 AND (cursor, file_id) > (?2, ?3) AND (?4 = 1 OR wrapped_key IS NOT NULL)
      ORDER BY cursor, file_id LIMIT ?5
      """, space.uuid, bound.cursor, bound.id, includesDeleted, limit
    ) { row throws(DatabaseError) in try StoredFile(&row) }
  }
}

extension SyncQueries {
  /// True if `scanRecords` covers all entries after a position: the store is SQLite, and there are only
  /// records.
  public func canScanRecords(
    of space: SpaceID, from position: EntryPosition, includesDeleted: Bool
  ) async throws(DatabaseError) -> Bool {
    guard tables.canScan else { return false }
    let hasMembers = try await tables.hasRow(
      "SELECT 1 FROM members WHERE space_id = ?1 AND cursor > ?2 LIMIT 1", space.uuid, position.memberBound)
    if hasMembers { return false }
    return try await files(of: space, position, includesDeleted, 1).isEmpty
  }

  /// Passes a page of records after a position to `body`, with their bytes in SQLite's memory.
  ///
  /// - Parameters:
  ///   - last: the last cursor to read.
  ///   - limit: the page ends with the record that reaches it.
  ///   - body: receives a record's id, cursor, content (nil if deleted) and wrapped key.
  /// - Returns: the start of the next page; nil after the last.
  public func scanRecords(
    of space: SpaceID, from position: EntryPosition, through last: SpaceCursor, includesDeleted: Bool,
    limit: PageLimit,
    _ body: (UUID, SpaceCursor, RawSpan?, RawSpan?) -> Void
  ) throws(DatabaseError) -> EntryPosition? {
    let bound = position.bound(.record)
    var count = 0
    var bytes = 0
    var next: EntryPosition?
    try tables.scan(
      """
      SELECT record_id, cursor, content, wrapped_key FROM records
      WHERE space_id = ?1 AND (cursor, record_id) > (?2, ?3) AND cursor <= ?4 AND (?5 = 1 OR content IS NOT NULL)
      ORDER BY cursor, record_id
      """, space.uuid, bound.cursor, bound.id, last.value, includesDeleted
    ) { row throws(DatabaseError) in
      guard let idBytes = row.bytes(at: 0), let id = UUID(bytes: idBytes) else {
        throw .inconsistent(reason: "a record of the space \(space) has no id")
      }
      let cursor = SpaceCursor(row.integer(at: 1))
      let content = row.bytes(at: 2)
      body(id, cursor, content, row.bytes(at: 3))
      count += 1
      if let content { bytes += content.byteCount }
      let isFull = count >= limit.count || bytes >= limit.bytes
      if isFull { next = EntryPosition(cursor, .record, id) }
      return !isFull
    }
    return next
  }
}

extension EntryPosition {
  /// The lower bound, exclusive, for the cursors of members after this position. Each change appends at most
  /// one.
  fileprivate var memberBound: Int64 {
    kind == .record && cursor.value > .min ? cursor.value - 1 : cursor.value
  }
}

extension StoredMember {
  init(_ row: inout SQLRow) throws(DatabaseError) {
    sequence = try row.take()
    cursor = SpaceCursor(try row.take())
    previousHash = try row.take()
    entryHash = try row.take()
    payload = try row.take()
  }
}

extension StoredFile {
  init(_ row: inout SQLRow) throws(DatabaseError) {
    id = try row.take()
    record = try row.take()
    cursor = SpaceCursor(try row.take())
    size = try row.take()
    key = try row.take()
  }
}

/// A position in the order of a space's entries: by cursor, then records before members before files, then by
/// id. A cursor alone does not suffice for paging, as one change may contain a hundred thousand records.
public struct EntryPosition: Hashable, Sendable {
  /// The kind of entry, in sort order.
  enum Kind: Int, Sendable {
    case record, member, file
  }

  /// The cursor of the entry's last change.
  public let cursor: SpaceCursor
  let kind: Kind
  let id: UUID

  init(_ cursor: SpaceCursor, _ kind: Kind, _ id: UUID = .zero) {
    self.cursor = cursor
    self.kind = kind
    self.id = id
  }

  /// The position after all entries of a change.
  public static func after(_ cursor: SpaceCursor) -> EntryPosition { EntryPosition(cursor, .file, .max) }

  /// The position of a record, after which the next page of keys starts.
  public static func behindRecord(_ key: StoredKey) -> EntryPosition {
    EntryPosition(key.cursor, .record, key.id)
  }

  /// The position of a file, after which the next page of keys starts.
  public static func behindFile(_ key: StoredKey) -> EntryPosition {
    EntryPosition(key.cursor, .file, key.id)
  }

  /// Returns the lower bound, exclusive, of the entries of one kind after this position.
  func bound(_ other: Kind) -> (cursor: Int64, id: ByteBuffer) {
    if other == kind { return (cursor.value, id.bytes) }
    // Every id is greater than the empty one.
    let isPast = other.rawValue < kind.rawValue && cursor.value < .max
    return (isPast ? cursor.value + 1 : cursor.value, ByteBuffer())
  }
}

extension EntryPosition: Comparable {
  /// By the order of a pull.
  public static func < (left: EntryPosition, right: EntryPosition) -> Bool {
    if left.cursor != right.cursor { return left.cursor < right.cursor }
    if left.kind != right.kind { return left.kind.rawValue < right.kind.rawValue }
    return left.id < right.id
  }
}
