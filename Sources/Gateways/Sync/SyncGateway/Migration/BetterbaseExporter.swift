import Core
import Crypto
import Database
public import Projections
public import Sync

/// Exports all spaces into a database of betterbase-sync, in one transaction.
public struct BetterbaseExporter {
  private let target: BetterbaseDatabase
  private let spaces: DomainService<SyncDomain>
  private let keyEncryptionKey: KeyEncryptionKey?
  private let report: @Sendable (MigrationCounters) -> Void
  private var count = MigrationCounters()

  /// - Parameters:
  ///   - target: a database with an open transaction.
  ///   - keyEncryptionKey: the key-encryption key of the signing keys; nil when there are none.
  ///   - report: called with the progress.
  public init(
    of spaces: DomainService<SyncDomain>, into target: BetterbaseDatabase,
    under keyEncryptionKey: KeyEncryptionKey?,
    _ report: @escaping @Sendable (MigrationCounters) -> Void
  ) {
    self.spaces = spaces
    self.target = target
    self.keyEncryptionKey = keyEncryptionKey
    self.report = report
  }

  /// A space whose import was interrupted. The import has to be completed before an export.
  public struct InterruptedImportError: Error, CustomStringConvertible {
    public let space: SpaceID
    public var description: String { "the import of space \(space) was interrupted and is incomplete" }
  }

  /// A space whose records could not be read after an export, because the database has no table for its keys.
  public struct OutdatedTablesError: Error, CustomStringConvertible {
    public let space: SpaceID
    public var description: String {
      "space \(space) has key shares, but the database has no table epoch_keys"
    }
  }

  /// - Parameter now: milliseconds since 1970. Expired invitations are not exported.
  public mutating func run(at now: Int64) async throws -> MigrationCounters {
    var last: SpaceID?
    while true {
      let previous = last
      let page = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).spaces(after: previous)
      }
      if page.isEmpty { break }
      for space in page { try await write(space) }
      last = page.last?.id
    }
    try await writeInvitations(at: now)
    try await writeKeys()
    return count
  }

  private mutating func write(_ space: StoredSpace) async throws {
    if space.isBeingImported { throw InterruptedImportError(space: space.id) }
    var rootKey: ByteBuffer?
    if let key = space.rootKey {
      var bytes = ByteBuffer(capacity: 33)
      bytes.append(key)
      rootKey = bytes
    }
    try await target.session.execute(
      """
      INSERT INTO spaces (id, client_id, root_public_key, metadata_version, cursor, rewrap_epoch, home_server)
      VALUES (encode($1, 'hex')::uuid, $2, $3, $4::bigint::int, $5, $6::bigint::int, $7)
      """, space.id.uuid, space.client, rootKey, space.members, space.cursor.value, space.rewrapEpoch,
      space.homeServer)
    try await target.session.execute(
      target.hasCurrentNames
        ? "UPDATE spaces SET epoch = $2::bigint, min_epoch = $3::bigint WHERE id = encode($1, 'hex')::uuid"
        : "UPDATE spaces SET key_generation = $2::bigint, min_key_generation = $3::bigint WHERE id = encode($1, 'hex')::uuid",
      space.id.uuid, space.keyGeneration, space.minimumKeyGeneration)
    count.spaces += 1
    if space.lastDerivedEpoch != nil { try await writeKeyShares(of: space.id) }
    var position: EntryPosition? = .after(-1)
    while let from = position {
      let page = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).entries(of: space.id, from: from, includesDeleted: true)
      }
      // Files reference records, which may have changed later: so files are written after all records.
      for case .record(let record) in page.entries { try await write(record, in: space.id) }
      for case .member(let member) in page.entries { try await write(member, in: space.id) }
      position = page.next
      report(count)
    }
    var last: StoredFile?
    while true {
      let previous = last
      let page = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).files(of: space.id, after: previous)
      }
      if page.isEmpty { break }
      for file in page { try await write(file, in: space.id) }
      last = page.last
    }
    for token in try await revocations(of: space.id) {
      try await target.session.execute(
        "INSERT INTO revocations (space_id, ucan_cid) VALUES (encode($1, 'hex')::uuid, $2)", space.id.uuid,
        "\(token)")
      count.revocations += 1
    }
  }

  private mutating func writeKeyShares(of space: SpaceID) async throws {
    var epoch = 0
    while true {
      let previous = epoch
      let page = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).keyShares(of: space, after: previous)
      }
      guard let page else { return }
      guard target.hasKeyShares else { throw OutdatedTablesError(space: space) }
      for share in page.shares {
        try await target.session.execute(
          """
          INSERT INTO epoch_keys (space_id, epoch, member_did, wrapped_key)
          VALUES (encode($1, 'hex')::uuid, $2::bigint::int, $3, $4)
          """, space.uuid, page.epoch, share.member, share.key)
      }
      epoch = page.epoch
      count.keyShares += page.shares.count
    }
  }

  private func revocations(of space: SpaceID) async throws -> [UCANIdentifier] {
    try await spaces.read { tables throws(DatabaseError) in
      try await SyncQueries(tables).revocations(of: space)
    }
  }

  private mutating func write(_ record: StoredRecord, in space: SpaceID) async throws {
    try await target.session.execute(
      """
      INSERT INTO records (id, space_id, blob, cursor, wrapped_dek, deleted)
      VALUES (encode($1, 'hex')::uuid, encode($2, 'hex')::uuid, $3, $4, $5, $6::bigint = 1)
      """, record.id, space.uuid, record.content, record.cursor.value, record.key, record.isDeleted)
    count.records += 1
  }

  private mutating func write(_ member: StoredMember, in space: SpaceID) async throws {
    try await target.session.execute(
      """
      INSERT INTO members (space_id, chain_seq, cursor, prev_hash, entry_hash, payload)
      VALUES (encode($1, 'hex')::uuid, $2::bigint::int, $3, $4, $5, $6)
      """, space.uuid, member.sequence, member.cursor.value, member.previousHash, member.entryHash,
      member.payload)
    count.members += 1
  }

  private mutating func write(_ file: StoredFile, in space: SpaceID) async throws {
    try await target.session.execute(
      """
      INSERT INTO files (space_id, id, record_id, size, wrapped_dek, cursor, deleted)
      VALUES (encode($1, 'hex')::uuid, encode($2, 'hex')::uuid, encode($3, 'hex')::uuid, $4, $5, $6, false)
      """, space.uuid, file.id, file.record, file.size, file.key, file.cursor.value)
    count.files += 1
  }

  private mutating func writeInvitations(at now: Int64) async throws {
    var last: UUID?
    while true {
      let previous = last
      let page = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).invitations(after: previous, at: now)
      }
      if page.isEmpty { return }
      for invitation in page {
        try await target.session.execute(
          """
          INSERT INTO invitations (id, mailbox_id, payload, expires_at)
          VALUES (encode($1, 'hex')::uuid, $2, $3, to_timestamp($4::bigint / 1000.0))
          """, invitation.id, invitation.mailbox, invitation.payload, invitation.expires)
      }
      last = page.last?.id
      count.invitations += page.count
    }
  }

  private mutating func writeKeys() async throws {
    guard let keyEncryptionKey else { return }
    let keys = try await spaces.read { tables throws(DatabaseError) in
      try await SyncQueries(tables).federationKeys()
    }
    for key in keys {
      let privateKey = try keyEncryptionKey.open(key.sealedPrivateKey, named: PeerKeyID(key.id))
      var seed = ByteBuffer(capacity: 32)
      seed.append(privateKey.seed)
      try await target.session.execute(
        """
        INSERT INTO federation_signing_keys (kid, private_key, public_key, is_active, is_primary)
        VALUES ($1, $2, $3, true, $4::bigint = 1)
        """, key.id, seed, key.publicKey, key.isPrimary)
      count.keys += 1
    }
  }
}
