public import Core
public import Database

/// Queries to single records and files, their keys, and the membership log.
extension SyncQueries {
  // MARK: Records

  /// True if a record exists or existed in a space.
  public func hasRecord(_ id: UUID, in space: SpaceID) async throws(DatabaseError) -> Bool {
    try await tables.hasRow(
      "SELECT 1 FROM records WHERE space_id = ?1 AND record_id = ?2", space.uuid, id)
  }

  /// Returns a record, possibly deleted; nil if it never existed.
  public func record(_ id: UUID, in space: SpaceID) async throws(DatabaseError) -> StoredRecord? {
    try await tables.first(
      "SELECT cursor, content, wrapped_key FROM records WHERE space_id = ?1 AND record_id = ?2", space.uuid,
      id
    ) { row throws(DatabaseError) in
      StoredRecord(id, at: SpaceCursor(try row.take()), try row.take(), key: try row.take())
    }
  }

  /// Returns the cursors of those records that exist, including deleted ones.
  func cursors(of ids: [UUID], in space: SpaceID) async throws(DatabaseError) -> [UUID: SpaceCursor] {
    // A single query, as PostgreSQL may be far away. CROSS JOIN keeps the join order in SQLite, which might
    // scan all records of the space otherwise.
    let found = try await tables.rows(
      """
      WITH RECURSIVE wanted (place, id) AS (
        SELECT 1, substr(?2, 1, 16)
        UNION ALL SELECT place + 16, substr(?2, place + 16, 16) FROM wanted WHERE place + 16 < length(?2))
      SELECT record_id, cursor FROM wanted CROSS JOIN records
      WHERE records.space_id = ?1 AND records.record_id = wanted.id
      """, space.uuid, ByteBuffer(ids)
    ) { row throws(DatabaseError) in (try row.take(UUID.self), SpaceCursor(try row.take())) }
    return Dictionary(found) { first, _ in first }
  }

  /// Returns the wrapped keys of those records that have one.
  func keys(ofRecords ids: [UUID], in space: SpaceID) async throws(DatabaseError) -> [UUID: ByteBuffer] {
    let found = try await tables.rows(
      """
      WITH RECURSIVE wanted (place, id) AS (
        SELECT 1, substr(?2, 1, 16)
        UNION ALL SELECT place + 16, substr(?2, place + 16, 16) FROM wanted WHERE place + 16 < length(?2))
      SELECT record_id, wrapped_key FROM wanted CROSS JOIN records
      WHERE records.space_id = ?1 AND records.record_id = wanted.id AND records.wrapped_key IS NOT NULL
      """, space.uuid, ByteBuffer(ids)
    ) { row throws(DatabaseError) in (try row.take(UUID.self), try row.take(ByteBuffer.self)) }
    return Dictionary(found) { first, _ in first }
  }

  // MARK: Files

  /// Returns a file, possibly deleted; nil if it never existed.
  public func file(_ id: UUID, in space: SpaceID) async throws(DatabaseError) -> StoredFile? {
    try await tables.first(
      """
      SELECT file_id, record_id, cursor, size, wrapped_key FROM files WHERE space_id = ?1 AND file_id = ?2
      """, space.uuid, id
    ) { row throws(DatabaseError) in try StoredFile(&row) }
  }

  /// Returns the wrapped keys of those files that exist.
  func keys(ofFiles ids: [UUID], in space: SpaceID) async throws(DatabaseError) -> [UUID: ByteBuffer] {
    let found = try await tables.rows(
      """
      WITH RECURSIVE wanted (place, id) AS (
        SELECT 1, substr(?2, 1, 16)
        UNION ALL SELECT place + 16, substr(?2, place + 16, 16) FROM wanted WHERE place + 16 < length(?2))
      SELECT file_id, wrapped_key FROM wanted CROSS JOIN files
      WHERE files.space_id = ?1 AND files.file_id = wanted.id AND files.wrapped_key IS NOT NULL
      """, space.uuid, ByteBuffer(ids)
    ) { row throws(DatabaseError) in (try row.take(UUID.self), try row.take(ByteBuffer.self)) }
    return Dictionary(found) { first, _ in first }
  }

  /// Returns the files of records, ordered by id.
  func files(
    ofRecords ids: [UUID], in space: SpaceID
  ) async throws(DatabaseError) -> [Varve_Sync_V1_DeletedFile] {
    try await tables.rows(
      """
      WITH RECURSIVE wanted (place, id) AS (
        SELECT 1, substr(?2, 1, 16)
        UNION ALL SELECT place + 16, substr(?2, place + 16, 16) FROM wanted WHERE place + 16 < length(?2))
      SELECT file_id, record_id FROM wanted CROSS JOIN files
      WHERE files.space_id = ?1 AND files.record_id = wanted.id AND files.wrapped_key IS NOT NULL
      ORDER BY file_id
      """, space.uuid, ByteBuffer(ids)
    ) { row throws(DatabaseError) in
      var file = Varve_Sync_V1_DeletedFile()
      file.fileID = try row.take()
      file.recordID = try row.take()
      return file
    }
  }

  // MARK: Keys

  /// Returns the wrapped keys of records after a position, in order, including those of deleted records.
  public func recordKeys(
    of space: SpaceID, from position: EntryPosition, limit: Int = 4096
  ) async throws(DatabaseError) -> [StoredKey] {
    let bound = position.bound(.record)
    return try await tables.rows(
      """
      SELECT record_id, cursor, wrapped_key FROM records
      WHERE space_id = ?1 AND (cursor, record_id) > (?2, ?3) AND wrapped_key IS NOT NULL
      ORDER BY cursor, record_id LIMIT ?4
      """, space.uuid, bound.cursor, bound.id, limit
    ) { row throws(DatabaseError) in try StoredKey(&row) }
  }

  /// Returns the wrapped keys of files after a position, in order.
  public func fileKeys(
    of space: SpaceID, from position: EntryPosition, limit: Int = 4096
  ) async throws(DatabaseError) -> [StoredKey] {
    let bound = position.bound(.file)
    return try await tables.rows(
      """
      SELECT file_id, cursor, wrapped_key FROM files
      WHERE space_id = ?1 AND (cursor, file_id) > (?2, ?3) AND wrapped_key IS NOT NULL
      ORDER BY cursor, file_id LIMIT ?4
      """, space.uuid, bound.cursor, bound.id, limit
    ) { row throws(DatabaseError) in try StoredKey(&row) }
  }

  /// True if an existing record or file has a key of an older generation.
  func hasKeys(of space: SpaceID, wrappedBefore epoch: Int) async throws(DatabaseError) -> Bool {
    var generation = ByteBuffer(capacity: 4)
    generation.append(bigEndian: Int32(clamping: epoch))
    return try await tables.hasRow(
      """
      SELECT 1 FROM records WHERE space_id = ?1 AND content IS NOT NULL AND substr(wrapped_key, 1, 4) < ?2
      UNION ALL SELECT 1 FROM files WHERE space_id = ?1 AND substr(wrapped_key, 1, 4) < ?2
      LIMIT 1
      """, space.uuid, generation)
  }

  /// True if a record or file has a key of a generation.
  func hasKeys(of space: SpaceID, wrappedFor epoch: Int) async throws(DatabaseError) -> Bool {
    var generation = ByteBuffer(capacity: 4)
    generation.append(bigEndian: Int32(clamping: epoch))
    return try await tables.hasRow(
      """
      SELECT 1 FROM records WHERE space_id = ?1 AND substr(wrapped_key, 1, 4) = ?2
      UNION ALL SELECT 1 FROM files WHERE space_id = ?1 AND substr(wrapped_key, 1, 4) = ?2
      LIMIT 1
      """, space.uuid, generation)
  }

  /// True if more than `count` records, or more than `count` files, have keys.
  func hasKeys(of space: SpaceID, moreThan count: Int) async throws(DatabaseError) -> Bool {
    try await tables.hasRow(
      """
      SELECT 1 FROM (SELECT 1 FROM records WHERE space_id = ?1 AND wrapped_key IS NOT NULL LIMIT 1 OFFSET ?2) AS record
      UNION ALL
      SELECT 1 FROM (SELECT 1 FROM files WHERE space_id = ?1 AND wrapped_key IS NOT NULL LIMIT 1 OFFSET ?2) AS file
      """, space.uuid, count)
  }

  /// Returns the key of an epoch as it was encrypted for a member, or nil.
  public func keyShare(
    of epoch: Int, for member: String, in space: SpaceID
  ) async throws(DatabaseError) -> ByteBuffer? {
    try await tables.first(
      "SELECT wrapped_key FROM key_shares WHERE space_id = ?1 AND epoch = ?2 AND member_did = ?3", space.uuid,
      epoch, member
    ) { row throws(DatabaseError) in try row.take(ByteBuffer.self) }
  }

  public func hasKeyShares(of epoch: Int, in space: SpaceID) async throws(DatabaseError) -> Bool {
    try await tables.hasRow(
      "SELECT 1 FROM key_shares WHERE space_id = ?1 AND epoch = ?2 LIMIT 1", space.uuid, epoch)
  }

  // MARK: Members

  /// Returns one page of the membership log, after the entry `sequence`.
  public func members(
    of space: SpaceID, after sequence: Int = 0, limit: PageLimit = PageLimit()
  ) async throws(DatabaseError) -> [StoredMember] {
    let lengths: [Int] = try await tables.rows(
      "SELECT length(payload) FROM members WHERE space_id = ?1 AND sequence > ?2 ORDER BY sequence LIMIT ?3",
      space.uuid, sequence, limit.count
    ) { row throws(DatabaseError) in try row.take() }
    var count = 0
    var bytes = 0
    while count < lengths.count, count == 0 || bytes + lengths[count] <= limit.bytes {
      bytes += lengths[count]
      count += 1
    }
    if count == 0 { return [] }
    return try await tables.rows(
      """
      SELECT sequence, cursor, previous_hash, entry_hash, payload FROM members
      WHERE space_id = ?1 AND sequence > ?2 ORDER BY sequence LIMIT ?3
      """, space.uuid, sequence, count
    ) { row throws(DatabaseError) in try StoredMember(&row) }
  }

  /// Returns the size of an entry of the membership log, without reading it.
  public func payloadBytes(ofMember sequence: Int, in space: SpaceID) async throws(DatabaseError) -> Int? {
    try await tables.first(
      "SELECT length(payload) FROM members WHERE space_id = ?1 AND sequence = ?2", space.uuid, sequence
    ) { row throws(DatabaseError) in try row.take(Int.self) }
  }

  /// Returns the hash of an entry of the membership log.
  func entryHash(of sequence: Int, in space: SpaceID) async throws(DatabaseError) -> ByteBuffer? {
    try await tables.first(
      "SELECT entry_hash FROM members WHERE space_id = ?1 AND sequence = ?2", space.uuid, sequence
    ) { row throws(DatabaseError) in try row.take() }
  }
}

extension StoredKey {
  fileprivate init(_ row: inout SQLRow) throws(DatabaseError) {
    id = try row.take()
    cursor = SpaceCursor(try row.take())
    key = try row.take()
  }
}
