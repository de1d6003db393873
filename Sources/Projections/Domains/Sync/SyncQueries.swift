public import Core
import Crypto
public import Database

/// Queries to the tables of the sync domain within one snapshot: `service.read { try await
/// SyncQueries($0).space(id) }`.
public struct SyncQueries {
  let tables: TableReader

  public init(_ tables: TableReader) { self.tables = tables }

  // MARK: Spaces

  /// Returns a space, or nil.
  public func space(_ id: SpaceID) async throws(DatabaseError) -> StoredSpace? {
    try await tables.first(
      """
      SELECT space_id, client_id, root_public_key, cursor, key_generation, min_key_generation, rewrap_epoch, members,
        home_server, created_ms, renewed_cursor, has_only_current_clients, last_derived_epoch, decided_epoch
      FROM spaces WHERE space_id = ?1
      """, id.uuid
    ) { row throws(DatabaseError) in try StoredSpace(&row) }
  }

  /// Returns a space and the cursor of one of its records, 0 if that does not exist. Most pushes have a
  /// single record, so this saves them a query.
  func space(
    _ id: SpaceID, withCursorOf record: UUID
  ) async throws(DatabaseError) -> (space: StoredSpace, cursor: SpaceCursor)? {
    try await tables.first(
      """
      SELECT spaces.space_id, client_id, root_public_key, spaces.cursor, key_generation, min_key_generation, rewrap_epoch,
        members, home_server, created_ms, renewed_cursor, has_only_current_clients, last_derived_epoch, decided_epoch,
        coalesce(records.cursor, 0)
      FROM spaces LEFT JOIN records ON records.space_id = spaces.space_id AND records.record_id = ?2
      WHERE spaces.space_id = ?1
      """, id.uuid, record
    ) { row throws(DatabaseError) in
      let space = try StoredSpace(&row)
      return (space, SpaceCursor(try row.take()))
    }
  }

  /// Returns the last cursor and the last membership entry of a space that does not exist: zeros, unless the log has lost the
  /// event that created it.
  func remains(of id: SpaceID) async throws(DatabaseError) -> (cursor: SpaceCursor, members: Int) {
    try await tables.first(
      """
      SELECT coalesce(max(cursor), 0), (SELECT coalesce(max(sequence), 0) FROM members WHERE space_id = ?1) FROM (
        SELECT cursor FROM records WHERE space_id = ?1 UNION ALL SELECT cursor FROM files WHERE space_id = ?1
        UNION ALL SELECT cursor FROM members WHERE space_id = ?1) AS entries
      """, id.uuid
    ) { row throws(DatabaseError) in (SpaceCursor(try row.take()), try row.take(Int.self)) } ?? (0, 0)
  }

  /// Returns those of the spaces that exist, in no particular order.
  public func spaces(_ ids: [SpaceID]) async throws(DatabaseError) -> [StoredSpace] {
    if ids.isEmpty { return [] }
    return try await tables.rows(
      """
      WITH RECURSIVE wanted (place, id) AS (
        SELECT 1, substr(?1, 1, 16)
        UNION ALL SELECT place + 16, substr(?1, place + 16, 16) FROM wanted WHERE place + 16 < length(?1))
      SELECT space_id, client_id, root_public_key, cursor, key_generation, min_key_generation, rewrap_epoch, members,
        home_server, created_ms, renewed_cursor, has_only_current_clients, last_derived_epoch, decided_epoch
      FROM wanted CROSS JOIN spaces WHERE spaces.space_id = wanted.id
      """, ByteBuffer(ids.map(\.uuid))
    ) { row throws(DatabaseError) in try StoredSpace(&row) }
  }

  /// True if any of the tokens, at most 64, is revoked in a space.
  public func isRevoked(
    anyOf tokens: [UCANIdentifier], in space: SpaceID
  ) async throws(DatabaseError) -> Bool {
    if tokens.isEmpty { return false }
    var digests = ByteBuffer(capacity: 32 * tokens.count)
    for token in tokens { digests.append(token.digest) }
    return try await tables.hasRow(
      """
      WITH RECURSIVE wanted (place, id) AS (
        SELECT 1, substr(?2, 1, 32)
        UNION ALL SELECT place + 32, substr(?2, place + 32, 32) FROM wanted WHERE place + 32 < length(?2))
      SELECT 1 FROM wanted CROSS JOIN revocations
      WHERE revocations.space_id = ?1 AND revocations.token_id = wanted.id
      """, space.uuid, digests)
  }
}

extension StoredSpace {
  /// Reads the columns in the order of the properties.
  init(_ row: inout SQLRow) throws(DatabaseError) {
    id = SpaceID(try row.take())
    client = try row.take()
    let key: ByteBuffer? = try row.take()
    rootKey = key.flatMap { FixedBytes<33>($0.readable) }
    // Treating a damaged key as missing would make a shared space personal.
    if key != nil && rootKey == nil {
      throw .inconsistent(reason: "the root key of \(id) does not have 33 bytes")
    }
    cursor = SpaceCursor(try row.take())
    keyGeneration = try row.take()
    minimumKeyGeneration = try row.take()
    rewrapEpoch = try row.take()
    members = try row.take()
    homeServer = try row.take()
    created = try row.take()
    renewedCursor = SpaceCursor(try row.take())
    hasOnlyCurrentClients = try row.take()
    lastDerivedEpoch = try row.take()
    decidedEpoch = try row.take()
  }
}

extension ByteBuffer {
  /// Concatenates ids, as the parameter of queries for several.
  init(_ ids: [UUID]) {
    self.init(capacity: 16 * ids.count)
    for id in ids { id.append(to: &self) }
  }
}

/// Paged iteration over all data, for exports.
extension SyncQueries {
  /// Returns spaces ordered by id, after a given one.
  public func spaces(after last: SpaceID?, limit: Int = 256) async throws(DatabaseError) -> [StoredSpace] {
    try await tables.rows(
      """
      SELECT space_id, client_id, root_public_key, cursor, key_generation, min_key_generation, rewrap_epoch, members,
        home_server, created_ms, renewed_cursor, has_only_current_clients, last_derived_epoch, decided_epoch
      FROM spaces WHERE space_id > ?1 ORDER BY space_id LIMIT ?2
      """, last?.uuid.bytes ?? ByteBuffer(), limit
    ) { row throws(DatabaseError) in try StoredSpace(&row) }
  }

  /// Returns the files of a space that are not deleted, ordered by cursor, after a given one.
  public func files(
    of space: SpaceID, after last: StoredFile?, limit: Int = 1000
  ) async throws(DatabaseError) -> [StoredFile] {
    let position = last.map { EntryPosition($0.cursor, .file, $0.id) } ?? .after(-1)
    return try await files(of: space, position, false, limit)
  }

  /// Returns the revoked tokens of a space.
  public func revocations(of space: SpaceID) async throws(DatabaseError) -> [UCANIdentifier] {
    try await tables.rows(
      "SELECT token_id FROM revocations WHERE space_id = ?1 ORDER BY token_id", space.uuid
    ) { row throws(DatabaseError) in
      let token: ByteBuffer = try row.take()
      guard let digest = Digest<SHA256>(token.readable) else {
        throw .inconsistent(reason: "a revoked token of \(space) has \(token.count) bytes")
      }
      return UCANIdentifier(digest)
    }
  }

  /// Returns the shares of the first epoch after a given one that has any, or nil.
  public func keyShares(
    of space: SpaceID, after epoch: Int
  ) async throws(DatabaseError) -> (epoch: Int, shares: [KeyShare])? {
    let rows = try await tables.rows(
      """
      SELECT epoch, member_did, wrapped_key FROM key_shares
      WHERE space_id = ?1 AND epoch = (SELECT min(epoch) FROM key_shares WHERE space_id = ?1 AND epoch > ?2)
      ORDER BY member_did
      """, space.uuid, epoch
    ) { row throws(DatabaseError) in (try row.take(Int.self), KeyShare(for: try row.take(), try row.take())) }
    return rows.first.map { ($0.0, rows.map(\.1)) }
  }

  /// Returns the unexpired invitations of all mailboxes, ordered by id, after a given one.
  ///
  /// - Parameter now: in milliseconds since 1970.
  public func invitations(
    after last: UUID?, at now: Int64, limit: Int = 50
  ) async throws(DatabaseError) -> [ImportedInvitation] {
    try await tables.rows(
      """
      SELECT invitation_id, mailbox_id, payload, expires_ms FROM invitations
      WHERE invitation_id > ?1 AND expires_ms > ?2 ORDER BY invitation_id LIMIT ?3
      """, last?.bytes ?? ByteBuffer(), now, limit
    ) { row throws(DatabaseError) in
      ImportedInvitation(try row.take(), in: try row.take(), try row.take(), expires: try row.take())
    }
  }
}

/// The amounts in a space, without what was deleted.
public struct SpaceTotals: Sendable {
  public let records, recordBytes, files, fileBytes: Int
}

/// Numbers for operators.
extension SyncQueries {
  public func spaceCount() async throws(DatabaseError) -> Int {
    try await tables.first("SELECT COUNT(*) FROM spaces") { row throws(DatabaseError) in
      try row.take(Int.self)
    } ?? 0
  }

  /// Returns nil if the space has more than `rowsMaximum` records or files, each of which would have to be read.
  public func totals(of space: SpaceID, rowsMaximum: Int) async throws(DatabaseError) -> SpaceTotals? {
    func measure(_ sql: StaticString) async throws(DatabaseError) -> (rows: Int, count: Int, bytes: Int) {
      try await tables.first(sql, space.uuid, rowsMaximum + 1) { row throws(DatabaseError) in
        (try row.take(Int.self), try row.take(Int.self), try row.take(Int.self))
      } ?? (0, 0, 0)
    }
    let records = try await measure(
      """
      SELECT COUNT(*), COUNT(size), CAST(coalesce(SUM(size), 0) AS INTEGER)
      FROM (SELECT length(content) AS size FROM records WHERE space_id = ?1 LIMIT ?2) AS sizes
      """)
    let files = try await measure(
      """
      SELECT COUNT(*), COUNT(wrapped_key), CAST(coalesce(SUM(size), 0) AS INTEGER)
      FROM (SELECT wrapped_key, size FROM files WHERE space_id = ?1 LIMIT ?2) AS sizes
      """)
    if max(records.rows, files.rows) > rowsMaximum { return nil }
    return SpaceTotals(
      records: records.count, recordBytes: records.bytes, files: files.count, fileBytes: files.bytes)
  }
}
