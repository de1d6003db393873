import Core
public import Database
public import Projections

extension SyncDomain {
  /// Applies an event to the tables. It depends only on the event and its position, so that a replay gives
  /// the same rows.
  public func apply(
    _ event: SyncEvent, at position: EventPosition, to tables: TableWriter
  ) throws(DatabaseError) {
    let projector = SyncProjector(tables: tables, position: position)
    try projector.reserveSpace(of: event)
    switch event {
    case .pushed(let event): try projector.push(event)
    case .personalSpaceCreated(let event):
      try projector.createSpace(event.spaceID, event.clientID, rootKey: nil)
    case .spaceCreated(let event):
      try projector.createSpace(event.spaceID, event.clientID, rootKey: event.rootPublicKey)
    case .fileRecorded(let event): try projector.record(event)
    case .filesAbandoned(let event):
      for file in event.fileIds {
        try projector.schedulePurge(of: file, in: event.spaceID, claimedUntil: event.claimedUntilMs)
      }
    case .filesPurged(let event):
      for file in event.fileIds {
        try tables.write("DELETE FROM purges WHERE space_id = ?1 AND file_id = ?2", event.spaceID, file)
      }
    case .memberAppended(let event): try projector.append(event)
    case .tokenRevoked(let event):
      try tables.write(
        "INSERT INTO revocations (space_id, token_id) VALUES (?1, ?2)", event.spaceID, event.tokenID)
    case .epochBegan(let event):
      try tables.write(
        """
        UPDATE spaces SET key_generation = ?2, rewrap_epoch = ?2, min_key_generation = ?3 WHERE space_id = ?1
        """, event.spaceID, event.epoch, event.minKeyGeneration)
      guard event.hasHasRandomKey else { return }
      if event.hasRandomKey {
        try projector.endDerivedKeys(of: event.spaceID, before: event.epoch)
      } else {
        try projector.decideKey(of: event.epoch, in: event.spaceID)
      }
    case .epochKeyDecided(let event): try projector.store(event)
    case .epochCompleted(let event):
      try projector.raiseEpoch(of: event.spaceID, to: event.epoch, isRewrapping: false)
      try tables.write("UPDATE spaces SET rewrap_epoch = NULL WHERE space_id = ?1", event.spaceID)
    case .recordKeysRewrapped(let event):
      try projector.raiseEpoch(of: event.spaceID, to: event.epoch, isRewrapping: true)
      for key in event.keys {
        try tables.write(
          "UPDATE records SET wrapped_key = ?3 WHERE space_id = ?1 AND record_id = ?2", event.spaceID, key.id,
          key.wrappedKey)
      }
    case .fileKeysRewrapped(let event):
      try projector.raiseEpoch(of: event.spaceID, to: event.epoch, isRewrapping: true)
      for key in event.keys {
        try tables.write(
          "UPDATE files SET wrapped_key = ?3 WHERE space_id = ?1 AND file_id = ?2", event.spaceID, key.id,
          key.wrappedKey)
      }
    case .homeServerSet(let event):
      try tables.write(
        "UPDATE spaces SET home_server = ?2 WHERE space_id = ?1", event.spaceID,
        event.homeServer.isEmpty ? nil : event.homeServer)
    case .cursorsRenewed(let event):
      try tables.write("UPDATE records SET cursor = ?2 WHERE space_id = ?1", event.spaceID, event.cursor)
      try tables.write("UPDATE files SET cursor = ?2 WHERE space_id = ?1", event.spaceID, event.cursor)
      try tables.write(
        "UPDATE spaces SET cursor = ?2, renewed_cursor = ?2 WHERE space_id = ?1", event.spaceID, event.cursor)
    default: try projector.applyOther(event)
    }
  }
}

extension SyncEvent {
  /// The ID of the space that changes for its members.
  var changedSpace: ByteBuffer? {
    switch self {
    case .pushed(let event): event.spaceID
    case .personalSpaceCreated(let event): event.spaceID
    case .spaceCreated(let event): event.spaceID
    case .fileRecorded(let event): event.spaceID
    case .memberAppended(let event): event.spaceID
    case .tokenRevoked(let event): event.spaceID
    case .epochBegan(let event): event.spaceID
    case .epochKeyDecided(let event): event.spaceID
    case .epochCompleted(let event): event.spaceID
    case .recordKeysRewrapped(let event): event.spaceID
    case .fileKeysRewrapped(let event): event.spaceID
    case .homeServerSet(let event): event.spaceID
    case .cursorsRenewed(let event): event.spaceID
    case .filesAbandoned, .filesPurged, .invitationCreated, .invitationDeleted, .invitationsPurged,
      .actionCounted, .actionsSwept, .federationKeyAdded, .federationKeyPromoted, .federationKeyDeactivated,
      .peerUsageCounted:
      nil
    }
  }
}

/// The projector of sync events.
struct SyncProjector {
  let tables: TableWriter
  let position: EventPosition

  // MARK: Spaces

  /// Gives a space whose creation the log has lost a row without a client and a root key. Nobody can open or create such a
  /// space, and it keeps the effects of its other events.
  func reserveSpace(of event: SyncEvent) throws(DatabaseError) {
    switch event {
    // These insert the row themselves, which saves each push a statement.
    case .spaceCreated, .personalSpaceCreated, .pushed, .fileRecorded: return
    default:
      guard let space = event.changedSpace else { return }
      try tables.write(
        """
        INSERT INTO spaces (space_id, client_id, cursor, key_generation, min_key_generation, members, created_ms)
        VALUES (?1, '', 0, 1, 1, 0, ?2) ON CONFLICT (space_id) DO NOTHING
        """, space, position.time)
    }
  }

  /// After an accepted loss of its creation, a space may have entries already. It continues after them.
  func createSpace(_ id: ByteBuffer, _ client: String, rootKey: ByteBuffer?) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO spaces (
        space_id, client_id, root_public_key, cursor, key_generation, min_key_generation, members, created_ms)
      VALUES (?1, ?2, ?3, 0, 1, 1, 0, ?4)
      ON CONFLICT (space_id) DO UPDATE SET client_id = excluded.client_id, root_public_key = excluded.root_public_key
      WHERE spaces.client_id = ''
      """, id, client, rootKey, position.time)
    try tables.write(
      """
      UPDATE spaces SET
        cursor = (
          SELECT coalesce(max(cursor), 0) FROM (
            SELECT cursor FROM records WHERE space_id = ?1 UNION ALL SELECT cursor FROM files WHERE space_id = ?1
            UNION ALL SELECT cursor FROM members WHERE space_id = ?1
            UNION ALL SELECT cursor FROM spaces WHERE space_id = ?1) AS entries),
        members = (SELECT coalesce(max(sequence), 0) FROM members WHERE space_id = ?1)
      WHERE space_id = ?1
      """, id)
  }

  func push(_ event: Varve_Sync_V1_RecordsPushed) throws(DatabaseError) {
    for record in event.records {
      try tables.write(
        """
        INSERT INTO records (space_id, record_id, cursor, wrapped_key, content) VALUES (?1, ?2, ?3, ?4, ?5)
        ON CONFLICT (space_id, record_id) DO UPDATE
        SET cursor = excluded.cursor, wrapped_key = excluded.wrapped_key, content = excluded.content
        """, event.spaceID, record.recordID, event.cursor,
        record.wrappedKey.isEmpty ? nil : record.wrappedKey,
        record.hasContent ? record.content : nil)
    }
    for file in event.deletedFiles {
      try tables.write(
        """
        UPDATE files SET cursor = ?3, size = 0, wrapped_key = NULL WHERE space_id = ?1 AND file_id = ?2
        """, event.spaceID, file.fileID, event.cursor)
      try schedulePurge(of: file.fileID, in: event.spaceID)
    }
    try advance(event.spaceID, to: event.cursor)
    try raiseEpoch(of: event.spaceID, to: event.keyGeneration, isRewrapping: event.rewrapEpoch != 0)
    guard event.hasHasOnlyCurrentClients else { return }
    try tables.write(
      "UPDATE spaces SET has_only_current_clients = ?2 WHERE space_id = ?1", event.spaceID,
      event.hasOnlyCurrentClients)
  }

  /// The file is still scheduled if the log has lost an earlier purge of it.
  func schedulePurge(of file: ByteBuffer, in space: ByteBuffer, claimedUntil: Int64 = 0) throws(DatabaseError)
  {
    try tables.write(
      """
      INSERT INTO purges (space_id, file_id, deleted_ms, claimed_until_ms) VALUES (?1, ?2, ?3, ?4)
      ON CONFLICT (space_id, file_id) DO UPDATE SET claimed_until_ms = excluded.claimed_until_ms
      """, space, file, position.time, claimedUntil)
  }

  /// Takes the epoch from a later event. This has an effect only if the log has lost the beginning of the epoch.
  func raiseEpoch(of space: ByteBuffer, to epoch: Int32, isRewrapping: Bool) throws(DatabaseError) {
    guard epoch > 1 else { return }
    try tables.write(
      "UPDATE spaces SET key_generation = ?2, rewrap_epoch = ?3 WHERE space_id = ?1 AND key_generation < ?2",
      space, epoch, isRewrapping ? epoch : nil)
  }

  func store(_ event: Varve_Sync_V1_EpochKeyDecided) throws(DatabaseError) {
    for share in event.shares {
      try tables.write(
        """
        INSERT INTO key_shares (space_id, epoch, member_did, wrapped_key) VALUES (?1, ?2, ?3, ?4)
        ON CONFLICT (space_id, epoch, member_did) DO UPDATE SET wrapped_key = excluded.wrapped_key
        """, event.spaceID, event.epoch, share.memberDid, share.wrappedKey)
    }
    try decideKey(of: event.epoch, in: event.spaceID)
    if !event.shares.isEmpty { try endDerivedKeys(of: event.spaceID, before: event.epoch) }
  }

  func decideKey(of epoch: Int32, in space: ByteBuffer) throws(DatabaseError) {
    try tables.write("UPDATE spaces SET decided_epoch = ?2 WHERE space_id = ?1", space, epoch)
  }

  func endDerivedKeys(of space: ByteBuffer, before epoch: Int32) throws(DatabaseError) {
    try tables.write(
      "UPDATE spaces SET last_derived_epoch = ?2 WHERE space_id = ?1 AND last_derived_epoch IS NULL", space,
      max(epoch, 2) - 1)
  }

  func record(_ event: Varve_Sync_V1_FileRecorded) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO files (space_id, file_id, record_id, cursor, size, wrapped_key) VALUES (?1, ?2, ?3, ?4, ?5, ?6)
      ON CONFLICT (space_id, file_id) DO UPDATE
      SET record_id = excluded.record_id, cursor = excluded.cursor, size = excluded.size,
        wrapped_key = excluded.wrapped_key
      """, event.spaceID, event.fileID, event.recordID, event.cursor, Int64(clamping: event.size),
      event.wrappedKey)
    // If the log has lost the purge of an earlier file with this ID, repeating it would remove the new content.
    try tables.write("DELETE FROM purges WHERE space_id = ?1 AND file_id = ?2", event.spaceID, event.fileID)
    try advance(event.spaceID, to: event.cursor)
  }

  func append(_ event: Varve_Sync_V1_MemberAppended) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO members (space_id, sequence, cursor, previous_hash, entry_hash, payload)
      VALUES (?1, ?2, ?3, ?4, ?5, ?6)
      """, event.spaceID, event.sequence, event.cursor, event.previousHash.isEmpty ? nil : event.previousHash,
      event.entryHash, event.payload)
    try tables.write(
      "UPDATE spaces SET cursor = ?2, members = ?3 WHERE space_id = ?1", event.spaceID, event.cursor,
      event.sequence)
  }

  private func advance(_ space: ByteBuffer, to cursor: Int64) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO spaces (space_id, client_id, cursor, key_generation, min_key_generation, members, created_ms)
      VALUES (?1, '', ?2, 1, 1, 0, ?3) ON CONFLICT (space_id) DO UPDATE SET cursor = excluded.cursor
      """, space, cursor, position.time)
  }

  // MARK: Invitations, rate limits and federation

  /// The values of `counted_offset` for the actions that a partition has counted.
  static func actionNumbers(of partition: Int) -> Range<Int64> {
    (Int64(partition) << 48)..<(Int64(partition + 1) << 48)
  }

  private var actionNumbers: Range<Int64> { Self.actionNumbers(of: position.partition) }

  /// It leaves the rows of other partitions alone, or the result would depend on the order in which partitions are applied.
  private func sweepActions(before time: Int64) throws(DatabaseError) {
    try tables.write(
      "DELETE FROM actions WHERE counted_ms < ?1 AND counted_offset >= ?2 AND counted_offset < ?3", time,
      actionNumbers.lowerBound, actionNumbers.upperBound)
  }

  func applyOther(_ event: SyncEvent) throws(DatabaseError) {
    switch event {
    case .invitationCreated(let event):
      try tables.write(
        """
        INSERT INTO invitations (invitation_id, mailbox_id, created_ms, expires_ms, payload)
        VALUES (?1, ?2, ?3, ?4, ?5)
        """, event.invitationID, event.mailboxID, position.time, event.expiresMs, event.payload)
    case .invitationDeleted(let event):
      try tables.write("DELETE FROM invitations WHERE invitation_id = ?1", event.invitationID)
    case .invitationsPurged(let event):
      try tables.write("DELETE FROM invitations WHERE expires_ms < ?1", event.expiredBeforeMs)
    case .actionCounted(let event):
      try tables.write(
        "INSERT INTO actions (actor, action, counted_offset, counted_ms) VALUES (?1, ?2, ?3, ?4)",
        event.actor, event.action.number, actionNumbers.lowerBound + position.offset, position.time)
      // Only the first partition has events that sweep.
      if position.partition > 0 { try sweepActions(before: position.time - RateLimitKey.windowMilliseconds) }
    case .actionsSwept(let event): try sweepActions(before: event.beforeMs)
    case .federationKeyAdded(let event):
      // Another key is still the primary one if the log has lost its deactivation.
      if event.isPrimary {
        try tables.write("UPDATE federation_keys SET is_primary = 0 WHERE is_primary = 1")
      }
      try tables.write(
        """
        INSERT INTO federation_keys (key_id, public_key, sealed_private_key, is_primary, added_ms, added_offset)
        VALUES (?1, ?2, ?3, ?4, ?5, ?6)
        """, event.keyID, event.publicKey, event.sealedPrivateKey, event.isPrimary, position.time,
        position.offset)
    case .federationKeyPromoted(let event):
      try tables.write("UPDATE federation_keys SET is_primary = 0 WHERE is_primary = 1")
      try tables.write(
        "UPDATE federation_keys SET is_primary = 1, deactivated_ms = NULL WHERE key_id = ?1", event.keyID)
    case .federationKeyDeactivated(let event):
      try tables.write(
        "UPDATE federation_keys SET is_primary = 0, deactivated_ms = ?2 WHERE key_id = ?1", event.keyID,
        position.time)
    case .peerUsageCounted(let event):
      try tables.write(
        """
        INSERT INTO peer_usage (domain, window_start_ms, records, bytes, invitations) VALUES (?1, ?2, ?3, ?4, ?5)
        ON CONFLICT (domain) DO UPDATE
        SET window_start_ms = excluded.window_start_ms, records = excluded.records, bytes = excluded.bytes,
          invitations = excluded.invitations
        """, event.domain, event.windowStartMs, Int64(clamping: event.records), Int64(clamping: event.bytes),
        Int64(clamping: event.invitations))
    default: preconditionFailure("\(event) is about a space")
    }
  }
}
