import Core
import Crypto
import Database
import EventLog
import Projections

/// Import from another server's database. It produces the same events as normal use, so that nothing else has
/// to support it. Until the import is complete, the space has a home server that cannot exist: nobody can use
/// it, and a repeated import recognizes it.
extension SyncDecider {
  func importPart(_ part: ImportedSpacePart, of id: SpaceID) async throws(DatabaseError) -> Decision<
    SyncDomain
  > {
    let existing = try await queries.space(id)
    if case .beginning(let client, let rootKey) = part {
      if let existing { return existing.isBeingImported ? unchanged() : .refused(.spaceExists(id)) }
      return .accepted(
        [created(id, client, rootKey), home(StoredSpace.importingServer, of: id)], reply: Reply())
    }
    guard let existing, existing.isBeingImported else { return .refused(.noSpace(id)) }
    switch part {
    case .beginning: preconditionFailure("handled above")
    case .records(let records): return .accepted(imported(records, into: id), reply: Reply())
    case .members(let members):
      return .accepted(imported(members.filter { $0.sequence > existing.members }, into: id), reply: Reply())
    case .files(let files):
      var missing: [StoredFile] = []
      for file in files where try await queries.file(file.id, in: id) == nil { missing.append(file) }
      return .accepted(missing.flatMap { imported($0, into: id) }, reply: Reply())
    case .revocations(let tokens):
      var events: [NewEvent] = []
      for token in tokens where try await !queries.isRevoked(anyOf: [token], in: id) {
        var event = Varve_Sync_V1_TokenRevoked()
        event.spaceID = id.uuid.bytes
        event.tokenID = token.bytes
        events.append(NewEvent(.tokenRevoked(event), about: EventKey.space(id)))
      }
      return .accepted(events, reply: Reply())
    case .keyShares(let epoch, let shares):
      if epoch <= existing.decidedEpoch { return unchanged() }
      return .accepted([decision(shares, of: epoch, in: id)], reply: Reply())
    case .end(let state): return .accepted(completion(id, as: state), reply: Reply())
    }
  }

  private func created(_ id: SpaceID, _ client: String, _ rootKey: FixedBytes<33>?) -> NewEvent {
    guard let rootKey else {
      var event = Varve_Sync_V1_PersonalSpaceCreated()
      event.spaceID = id.uuid.bytes
      event.clientID = client
      return NewEvent(.personalSpaceCreated(event), about: EventKey.space(id))
    }
    var event = Varve_Sync_V1_SpaceCreated()
    event.spaceID = id.uuid.bytes
    event.clientID = client
    event.rootPublicKey.append(rootKey)
    return NewEvent(.spaceCreated(event), about: EventKey.space(id))
  }

  private func home(_ server: String, of id: SpaceID) -> NewEvent {
    var event = Varve_Sync_V1_HomeServerSet()
    event.spaceID = id.uuid.bytes
    event.homeServer = server
    return NewEvent(.homeServerSet(event), about: EventKey.space(id))
  }

  /// Returns one event per change, in order.
  private func imported(_ records: [StoredRecord], into id: SpaceID) -> [NewEvent] {
    var events: [Varve_Sync_V1_RecordsPushed] = []
    for record in records {
      var pushed = Varve_Sync_V1_PushedRecord()
      pushed.recordID = record.id.bytes
      pushed.wrappedKey = record.key ?? ByteBuffer()
      if let content = record.content { pushed.content = content }
      if events.last?.cursor != record.cursor.value { events.append(change(record.cursor, of: id)) }
      events[events.count - 1].records.append(pushed)
    }
    return events.map { NewEvent(.pushed($0), about: EventKey.space(id)) }
  }

  private func change(_ cursor: SpaceCursor, of id: SpaceID) -> Varve_Sync_V1_RecordsPushed {
    var event = Varve_Sync_V1_RecordsPushed()
    event.spaceID = id.uuid.bytes
    event.cursor = cursor.value
    return event
  }

  private func imported(_ members: [StoredMember], into id: SpaceID) -> [NewEvent] {
    members.map { member in
      var event = Varve_Sync_V1_MemberAppended()
      event.spaceID = id.uuid.bytes
      event.cursor = member.cursor.value
      event.sequence = Int32(clamping: member.sequence)
      event.previousHash = member.previousHash ?? ByteBuffer()
      event.entryHash = member.entryHash
      event.payload = member.payload
      return NewEvent(.memberAppended(event), about: EventKey.space(id))
    }
  }

  /// A deleted file is recorded and deleted again, so that clients learn of the deletion.
  private func imported(_ file: StoredFile, into id: SpaceID) -> [NewEvent] {
    var event = Varve_Sync_V1_FileRecorded()
    event.spaceID = id.uuid.bytes
    event.cursor = file.cursor.value
    event.fileID = file.id.bytes
    event.recordID = file.record.bytes
    event.size = UInt64(file.size)
    event.wrappedKey = file.key ?? ByteBuffer([UInt8](repeating: 0, count: SyncLimits.wrappedKeyBytes))
    let recorded = NewEvent(.fileRecorded(event), about: EventKey.space(id))
    if !file.isDeleted { return [recorded] }
    var deletion = change(file.cursor, of: id)
    var deleted = Varve_Sync_V1_DeletedFile()
    deleted.fileID = file.id.bytes
    deleted.recordID = file.record.bytes
    deletion.deletedFiles = [deleted]
    return [recorded, NewEvent(.pushed(deletion), about: EventKey.space(id))]
  }

  private func completion(_ id: SpaceID, as state: ImportedSpaceState) -> [NewEvent] {
    var last = change(state.cursor, of: id)
    if state.clients == .current { last.hasOnlyCurrentClients = true }
    var events = [NewEvent(.pushed(last), about: EventKey.space(id))]
    if state.keyGeneration > 1 {
      var began = Varve_Sync_V1_EpochBegan()
      began.spaceID = id.uuid.bytes
      began.epoch = Int32(clamping: state.keyGeneration)
      began.minKeyGeneration = Int32(clamping: state.minimumKeyGeneration)
      events.append(NewEvent(.epochBegan(began), about: EventKey.space(id)))
      if !state.isRewrapping {
        var completed = Varve_Sync_V1_EpochCompleted()
        completed.spaceID = id.uuid.bytes
        completed.epoch = began.epoch
        events.append(NewEvent(.epochCompleted(completed), about: EventKey.space(id)))
      }
    }
    return events + [home(state.homeServer ?? "", of: id)]
  }

  func importInvitation(_ invitation: ImportedInvitation) async throws(DatabaseError) -> Decision<SyncDomain>
  {
    if try await queries.hasInvitation(invitation.id, in: invitation.mailbox) { return unchanged() }
    var event = Varve_Sync_V1_InvitationCreated()
    event.invitationID = invitation.id.bytes
    event.mailboxID = invitation.mailbox
    event.payload = invitation.payload
    event.expiresMs = invitation.expires
    return .accepted(
      [NewEvent(.invitationCreated(event), about: EventKey.mailbox(invitation.mailbox))], reply: Reply())
  }
}
