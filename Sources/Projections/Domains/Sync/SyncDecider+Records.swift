import Core
import Database
import Projections

/// Commands about records and files.
extension SyncDecider {
  /// Changes all records if their cursors are as expected, or none. A deleted record still has a cursor,
  /// which a new version has to name.
  func push(
    _ changes: [RecordChange], to space: StoredSpace, knowing known: [UUID: SpaceCursor]?,
    by caller: SyncCaller
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    var reply = Reply()
    reply.cursor = space.cursor.value
    if changes.isEmpty { return unchanged(reply) }
    let needsKeys = space.hasOnlyCurrentClients || space.lastDerivedEpoch != nil
    for change in changes {
      if needsKeys, change.content != nil, change.key == nil { return .refused(.missingKey(change.id)) }
      if let key = change.key, let refusal = refusal(of: key, for: change.id, in: space) {
        return .refused(refusal)
      }
    }
    let cursors: [UUID: SpaceCursor]
    if let known {
      cursors = known
    } else {
      cursors = try await queries.cursors(of: changes.map(\.id), in: space.id)
    }
    var event = nextChange(of: space)
    event.records.reserveCapacity(changes.count)
    var deleted: [UUID] = []
    for change in changes {
      let current = cursors[change.id] ?? 0
      // The log can have lost a record that the client still has.
      let isLost = current == 0 && change.expected > 0 && change.expected < space.renewedCursor
      if change.expected != current && !isLost { return .refused(.conflict(change.id, at: current)) }
      var record = Varve_Sync_V1_PushedRecord()
      record.recordID = change.id.bytes
      record.previousCursor = current.value
      if let content = change.content {
        record.content = content
      } else if current != 0 {
        deleted.append(change.id)
      }
      if let key = change.key { record.wrappedKey = key.bytes }
      event.records.append(record)
    }
    if !deleted.isEmpty { event.deletedFiles = try await queries.files(ofRecords: deleted, in: space.id) }
    if let connection = caller.connection { event.connectionID = connection.bytes }
    if changes.contains(where: { $0.key != nil }) {
      // Only entries of the membership log come before the first push.
      let isFirst = space.cursor.value == space.members
      let hasOnlyCurrentClients = caller.version == .current && (isFirst || space.hasOnlyCurrentClients)
      if hasOnlyCurrentClients != space.hasOnlyCurrentClients {
        event.hasOnlyCurrentClients = hasOnlyCurrentClients
      }
    }
    reply.cursor = event.cursor
    reply.deletedFileIds = event.deletedFiles.map(\.fileID)
    return .accepted([NewEvent(.pushed(event), about: EventKey.space(space.id))], reply: reply)
  }

  private func nextChange(of space: StoredSpace) -> Varve_Sync_V1_RecordsPushed {
    var event = Varve_Sync_V1_RecordsPushed()
    event.spaceID = space.id.uuid.bytes
    event.cursor = space.cursor.value + 1
    event.keyGeneration = Int32(clamping: space.keyGeneration)
    event.rewrapEpoch = Int32(clamping: space.rewrapEpoch ?? 0)
    return event
  }

  /// Returns an error if a new key does not have the current generation. A device that gets the space's key later
  /// cannot derive the older ones. Personal spaces accept any, as all devices have their first key.
  private func refusal(of key: WrappedKey, for id: UUID, in space: StoredSpace) -> SyncError? {
    guard policy.enforcesKeyGenerations, space.rootKey != nil else { return nil }
    let epoch = Int(key.epoch)
    if epoch > space.keyGeneration { return .wrongEpoch(id, epoch: epoch, current: space.keyGeneration) }
    if epoch < space.keyGeneration { return .staleKey(id, epoch: epoch, minimum: space.keyGeneration) }
    return nil
  }

  // MARK: Files

  /// Returns the decision about a file that exists or is invalid, and nil about any other file.
  private func obstacle(to file: NewFile, in space: StoredSpace) async throws(DatabaseError)
    -> Decision<SyncDomain>?
  {
    if let existing = try await queries.file(file.id, in: space.id), !existing.isDeleted {
      var reply = Reply()
      reply.cursor = space.cursor.value
      return unchanged(reply)
    }
    if try await !queries.hasRecord(file.record, in: space.id) { return .refused(.noRecord(file.record)) }
    return refusal(of: file.key, for: file.id, in: space).map { .refused($0) }
  }

  /// Abandons the stored content, so that the upload which stored the content can no longer record its key, and delays the purge.
  func claim(_ file: NewFile, in space: StoredSpace) async throws(DatabaseError) -> Decision<SyncDomain> {
    if let decision = try await obstacle(to: file, in: space) { return decision }
    if let end = try await queries.claimEnd(of: file.id, in: space.id) {
      // An expired claim can be taken over, but only long before the garbage collector may remove the content.
      let takeover = end..<end + PendingPurge.delayAfterClaim / 2
      guard takeover.contains(context.now) else { return .refused(.beingPurged(file.id)) }
    }
    var event = Varve_Sync_V1_FilesAbandoned()
    event.spaceID = space.id.uuid.bytes
    event.fileIds = [file.id.bytes]
    event.claimedUntilMs = context.now + PendingPurge.claimDuration
    return .accepted([NewEvent(.filesAbandoned(event), about: EventKey.space(space.id))], reply: Reply())
  }

  /// Recording an existing file has no effect.
  func record(_ file: NewFile, in space: StoredSpace, isClaimed: Bool) async throws(DatabaseError)
    -> Decision<SyncDomain>
  {
    if let decision = try await obstacle(to: file, in: space) { return decision }
    // Otherwise the bytes of this upload would be lost, either to the purge or to the upload that has the claim.
    let end = try await queries.claimEnd(of: file.id, in: space.id)
    guard isClaimed ? context.now < end ?? 0 : end == nil else { return .refused(.beingPurged(file.id)) }
    var reply = Reply()
    var event = Varve_Sync_V1_FileRecorded()
    event.spaceID = space.id.uuid.bytes
    event.cursor = space.cursor.value + 1
    event.fileID = file.id.bytes
    event.recordID = file.record.bytes
    event.size = UInt64(file.size)
    event.wrappedKey = file.key.bytes
    reply.cursor = event.cursor
    return .accepted([NewEvent(.fileRecorded(event), about: EventKey.space(space.id))], reply: reply)
  }

  func delete(_ id: UUID, in space: StoredSpace) async throws(DatabaseError) -> Decision<SyncDomain> {
    guard let file = try await queries.file(id, in: space.id), !file.isDeleted else {
      return .refused(.noFile(id))
    }
    var deleted = Varve_Sync_V1_DeletedFile()
    deleted.fileID = id.bytes
    deleted.recordID = file.record.bytes
    var event = nextChange(of: space)
    event.deletedFiles = [deleted]
    var reply = Reply()
    reply.cursor = event.cursor
    return .accepted([NewEvent(.pushed(event), about: EventKey.space(space.id))], reply: reply)
  }

  /// Skips existing files, and those already scheduled.
  func abandon(_ files: [UUID], of id: SpaceID) async throws(DatabaseError) -> Decision<SyncDomain> {
    let waiting = Set(try await queries.waitingForPurge(files, in: id))
    var abandoned: [UUID] = []
    for file in files where !waiting.contains(file) {
      if let existing = try await queries.file(file, in: id), !existing.isDeleted { continue }
      abandoned.append(file)
    }
    if abandoned.isEmpty { return unchanged() }
    var event = Varve_Sync_V1_FilesAbandoned()
    event.spaceID = id.uuid.bytes
    event.fileIds = abandoned.map(\.bytes)
    var reply = Reply()
    reply.count = UInt32(clamping: abandoned.count)
    return .accepted([NewEvent(.filesAbandoned(event), about: EventKey.space(id))], reply: reply)
  }

  func recordPurged(_ files: [UUID], of id: SpaceID) async throws(DatabaseError) -> Decision<SyncDomain> {
    let waiting = try await queries.waitingForPurge(files, in: id)
    if waiting.isEmpty { return unchanged() }
    var event = Varve_Sync_V1_FilesPurged()
    event.spaceID = id.uuid.bytes
    event.fileIds = waiting.map(\.bytes)
    var reply = Reply()
    reply.count = UInt32(clamping: waiting.count)
    return .accepted([NewEvent(.filesPurged(event), about: EventKey.space(id))], reply: reply)
  }
}
