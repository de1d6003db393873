import Core
import Crypto
public import Database
import Sync

/// The PostgreSQL tables of betterbase-sync, in one transaction.
public struct BetterbaseDatabase {
  /// Content bytes on a page, unless its first record has more.
  static let pageBytes: Int64 = 2 << 20

  let session: PostgresSession
  /// True if the columns of `spaces` are `epoch` and `min_epoch`, and not `key_generation` and `min_key_generation`.
  let hasCurrentNames: Bool
  /// True if there is a table `epoch_keys`.
  let hasKeyShares: Bool

  public init(_ session: PostgresSession) async throws(DatabaseError) {
    self.session = session
    let found = try await session.rows(
      """
      SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('spaces') AND attname = 'min_epoch'),
        to_regclass('epoch_keys') IS NOT NULL
      """
    ) { row throws(DatabaseError) in (names: try row.take(Bool.self), shares: try row.take(Bool.self)) }
    hasCurrentNames = found.first?.names == true
    hasKeyShares = found.first?.shares == true
  }

  /// The approximate number of rows to import.
  public func size() async throws -> Int {
    try await session.rows(
      """
      SELECT (SELECT count(*) FROM spaces) + (SELECT count(*) FROM records) + (SELECT count(*) FROM members)
        + (SELECT count(*) FROM files) + (SELECT count(*) FROM revocations) + (SELECT count(*) FROM invitations)
      """
    ) { row throws(DatabaseError) in try row.take(Int.self) }.first ?? 0
  }

  /// A space without its entries.
  struct Space {
    let id: SpaceID
    let client: String
    let rootKey: FixedBytes<33>?
    let state: ImportedSpaceState
  }

  /// Spaces after `last`, ordered by id.
  func spaces(after last: SpaceID?) async throws(DatabaseError) -> [Space] {
    try await session.rows(
      """
      SELECT uuid_send(id), client_id, root_public_key, cursor, coalesce(fields->>'epoch', fields->>'key_generation')::int,
        coalesce(fields->>'min_epoch', fields->>'min_key_generation')::int, rewrap_epoch IS NOT NULL, home_server
      FROM spaces, to_jsonb(spaces) AS fields WHERE id > encode($1, 'hex')::uuid ORDER BY id LIMIT 500
      """, last?.uuid ?? .zero
    ) { row throws(DatabaseError) in
      let id = SpaceID(try row.take())
      let client: String = try row.take()
      let key: ByteBuffer? = try row.take()
      let rootKey = key.flatMap { FixedBytes<33>($0.readable) }
      if key != nil && rootKey == nil {
        throw .inconsistent(reason: "the root key of space \(id) does not have 33 bytes")
      }
      var state = ImportedSpaceState()
      state.cursor = SpaceCursor(try row.take())
      state.keyGeneration = try row.take()
      state.minimumKeyGeneration = try row.take()
      state.isRewrapping = try row.take()
      state.homeServer = try row.take()
      state.clients = hasCurrentNames ? .current : nil
      return Space(id: id, client: client, rootKey: rootKey, state: state)
    }
  }

  /// Records after `last`, ordered by cursor.
  func records(of space: SpaceID, after last: StoredRecord?) async throws -> [StoredRecord] {
    try await session.rows(
      """
      SELECT id, cursor, blob, wrapped_dek FROM (
        SELECT uuid_send(id) AS id, cursor, CASE WHEN deleted THEN NULL ELSE blob END AS blob, wrapped_dek,
          sum(coalesce(length(blob), 0) + 100) OVER (ORDER BY cursor, id) AS bytes,
          row_number() OVER (ORDER BY cursor, id) AS number
        FROM records
        WHERE space_id = encode($1, 'hex')::uuid AND (cursor, id) > ($2, encode($3, 'hex')::uuid)
        ORDER BY cursor, id LIMIT 1000) AS page
      WHERE bytes <= $4 OR number = 1 ORDER BY number
      """, space.uuid, last?.cursor.value ?? -1, last?.id ?? .zero, Self.pageBytes
    ) { row throws(DatabaseError) in
      let id: UUID = try row.take()
      let cursor = SpaceCursor(try row.take())
      let content: ByteBuffer? = try row.take()
      return StoredRecord(id, at: cursor, content, key: try Self.key(&row, of: "record \(id)"))
    }
  }

  /// Entries of the membership log after `last`.
  func members(of space: SpaceID, after last: Int) async throws -> [StoredMember] {
    try await session.rows(
      """
      SELECT chain_seq, cursor, prev_hash, entry_hash, payload FROM members
      WHERE space_id = encode($1, 'hex')::uuid AND chain_seq > $2 ORDER BY chain_seq LIMIT 200
      """, space.uuid, last
    ) { row throws(DatabaseError) in
      StoredMember(
        try row.take(), at: SpaceCursor(try row.take()), after: try row.take(), try row.take(), try row.take()
      )
    }
  }

  /// Files after `last`, ordered by id.
  func files(of space: SpaceID, after last: UUID?) async throws(DatabaseError) -> [StoredFile] {
    try await session.rows(
      """
      SELECT uuid_send(id), uuid_send(record_id), cursor, CASE WHEN deleted THEN 0 ELSE size END,
        CASE WHEN deleted THEN NULL ELSE wrapped_dek END
      FROM files WHERE space_id = encode($1, 'hex')::uuid AND id > encode($2, 'hex')::uuid ORDER BY id LIMIT 1000
      """, space.uuid, last ?? .zero
    ) { row throws(DatabaseError) in
      let id: UUID = try row.take()
      let record: UUID = try row.take()
      let cursor: SpaceCursor = SpaceCursor(try row.take())
      let size: Int = try row.take()
      return StoredFile(id, of: record, at: cursor, size: size, key: try Self.key(&row, of: "file \(id)"))
    }
  }

  /// Reads a wrapped key. betterbase-sync does not check its length, but clients cannot unwrap any other.
  private static func key(_ row: inout SQLRow, of what: String) throws(DatabaseError) -> ByteBuffer? {
    let key: ByteBuffer? = try row.take()
    if let key, WrappedKey(key) == nil {
      throw .inconsistent(reason: "the wrapped key of \(what) has an invalid length of \(key.count) bytes")
    }
    return key
  }

  func revocations(of space: SpaceID) async throws(DatabaseError) -> [UCANIdentifier] {
    try await session.rows(
      "SELECT ucan_cid FROM revocations WHERE space_id = encode($1, 'hex')::uuid ORDER BY ucan_cid",
      space.uuid
    ) { row throws(DatabaseError) in
      let text: String = try row.take()
      guard let token = UCANIdentifier(text) else {
        throw .inconsistent(reason: "space \(space) has a revocation with an invalid UCAN id: \(text)")
      }
      return token
    }
  }

  /// The shares of the first epoch after `last` that has any, or nil. An epoch that has not begun has no key yet.
  func keyShares(of space: Space, after last: Int) async throws(DatabaseError) -> (
    epoch: Int, shares: [KeyShare]
  )? {
    guard hasKeyShares else { return nil }
    let rows = try await session.rows(
      """
      SELECT epoch, member_did, wrapped_key FROM epoch_keys WHERE space_id = encode($1, 'hex')::uuid AND epoch = (
        SELECT min(epoch) FROM epoch_keys
        WHERE space_id = encode($1, 'hex')::uuid AND epoch > $2::bigint AND epoch <= $3::bigint)
      ORDER BY member_did
      """, space.id.uuid, last, space.state.keyGeneration
    ) { row throws(DatabaseError) in (try row.take(Int.self), KeyShare(for: try row.take(), try row.take())) }
    return rows.first.map { ($0.0, rows.map(\.1)) }
  }

  /// Invitations after `last` that have not expired.
  func invitations(after last: UUID?) async throws(DatabaseError) -> [ImportedInvitation] {
    try await session.rows(
      """
      SELECT uuid_send(id), mailbox_id::text, payload, (extract(epoch FROM expires_at) * 1000)::bigint
      FROM invitations WHERE id > encode($1, 'hex')::uuid AND expires_at > now() ORDER BY id LIMIT 50
      """, last ?? .zero
    ) { row throws(DatabaseError) in
      ImportedInvitation(try row.take(), in: try row.take(), try row.take(), expires: try row.take())
    }
  }

  struct SigningKey {
    let id: String
    let seed: ByteBuffer
    let isPrimary: Bool
  }

  /// The active signing keys, oldest first.
  func signingKeys() async throws -> [SigningKey] {
    try await session.rows(
      "SELECT kid, private_key, is_primary FROM federation_signing_keys WHERE is_active ORDER BY created_at, kid"
    ) { row throws(DatabaseError) in
      SigningKey(id: try row.take(), seed: try row.take(), isPrimary: try row.take())
    }
  }
}
