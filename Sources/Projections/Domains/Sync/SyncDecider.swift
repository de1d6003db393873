import Core
import Crypto
import Database
import Projections

/// The decider of sync commands.
struct SyncDecider {
  typealias Reply = SyncDomain.Reply
  typealias NewEvent = Projections.NewEvent<SyncEvent>

  let queries: SyncQueries
  let context: DecisionContext
  let policy: SyncPolicy

  /// Accepts a command whose requested state was already reached.
  func unchanged(_ reply: Reply = Reply()) -> Decision<SyncDomain> {
    var reply = reply
    reply.unchanged = true
    return .accepted([], reply: reply)
  }

  // MARK: Spaces

  func createSpace(
    _ id: SpaceID, _ client: String, _ rootKey: FixedBytes<33>, adoptsOrphan: Bool
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    if let space = try await queries.space(id) {
      guard adoptsOrphan, space.isOrphaned else { return .refused(.spaceExists(id)) }
    }
    var event = Varve_Sync_V1_SpaceCreated()
    event.spaceID = id.uuid.bytes
    event.clientID = client
    var key = ByteBuffer(capacity: 33)
    key.append(rootKey)
    event.rootPublicKey = key
    var reply = Reply()
    reply.keyGeneration = 1
    return .accepted([NewEvent(.spaceCreated(event), about: EventKey.space(id))], reply: reply)
  }

  func openPersonalSpace(
    _ id: SpaceID, _ client: String
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    var reply = Reply()
    if let space = try await queries.space(id), !space.isOrphaned {
      guard space.isPersonal(of: client) else { return .refused(.notPersonal(id)) }
      reply.keyGeneration = Int32(clamping: space.keyGeneration)
      reply.cursor = space.cursor.value
      return unchanged(reply)
    }
    reply.keyGeneration = 1
    return .accepted([personalSpace(id, client)], reply: reply)
  }

  private func personalSpace(_ id: SpaceID, _ client: String) -> NewEvent {
    var event = Varve_Sync_V1_PersonalSpaceCreated()
    event.spaceID = id.uuid.bytes
    event.clientID = client
    return NewEvent(.personalSpaceCreated(event), about: EventKey.space(id))
  }

  func setHomeServer(
    _ server: String?, of id: SpaceID
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    guard let space = try await queries.space(id) else { return .refused(.noSpace(id)) }
    if space.homeServer == server { return unchanged() }
    var event = Varve_Sync_V1_HomeServerSet()
    event.spaceID = id.uuid.bytes
    event.homeServer = server ?? ""
    return .accepted([NewEvent(.homeServerSet(event), about: EventKey.space(id))], reply: Reply())
  }

  // MARK: Changes within a space

  /// Decides a change of a space, and creates a missing personal space first.
  func change(
    _ id: SpaceID, _ change: SpaceChange, by caller: SyncCaller
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    var cursors: [UUID: SpaceCursor]?
    let existing: StoredSpace?
    if case .push(let changes, _) = change, changes.count == 1 {
      let found = try await queries.space(id, withCursorOf: changes[0].id)
      existing = found?.space
      cursors = [changes[0].id: found?.cursor ?? 0]
    } else {
      existing = try await queries.space(id)
    }
    if let space = existing, !space.isOrphaned || caller.personalClient == nil {
      if let client = caller.personalClient, !space.isPersonal(of: client) {
        return .refused(.notPersonal(id))
      }
      return try await decide(change, of: space, knowing: cursors, by: caller)
    }
    guard let client = caller.personalClient else { return .refused(.noSpace(id)) }
    let remains = try await queries.remains(of: id)
    let space =
      existing
      ?? StoredSpace(
        newPersonal: id, of: client, at: context.now, cursor: remains.cursor, members: remains.members)
    if remains.cursor > 0 { cursors = nil }
    switch try await decide(change, of: space, knowing: cursors, by: caller) {
    case .refused(let refusal): return .refused(refusal)
    case .accepted(let events, let reply):
      return .accepted([personalSpace(id, client)] + events, reply: reply)
    }
  }

  /// The first change after a loss of events takes a cursor that clients may have already, so a renewal follows the change at once.
  private func decide(
    _ change: SpaceChange, of space: StoredSpace, knowing cursors: [UUID: SpaceCursor]?,
    by caller: SyncCaller
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    let decision = try await decideAlone(change, of: space, knowing: cursors, by: caller)
    if case .renewCursors = change { return decision }
    guard space.needsRenewal(afterLossAt: context.lastLoss), case .accepted(let events, let reply) = decision,
      !events.isEmpty
    else { return decision }
    return .accepted(events + [renewal(of: space, after: space.cursor.value + 1)], reply: reply)
  }

  /// - Parameter cursors: the cursors of pushed records, if already read.
  private func decideAlone(
    _ change: SpaceChange, of space: StoredSpace, knowing cursors: [UUID: SpaceCursor]?,
    by caller: SyncCaller
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    // Such a client would wrap keys with a derived key that no other member has.
    if caller.version == .february, space.lastDerivedEpoch != nil { return .refused(.outdatedClient) }
    return switch change {
    case .push(let changes, let digest):
      try await push(changes, to: space, knowing: cursors, by: caller).repeating(digest)
    case .recordFile(let file): try await record(file, in: space, isClaimed: false)
    case .claimFile(let file): try await claim(file, in: space)
    case .recordClaimedFile(let file): try await record(file, in: space, isClaimed: true)
    case .deleteFile(let file): try await delete(file, in: space)
    case .appendMember(let member, let actor):
      try await append(member, to: space, by: actor, from: caller.connection)
    case .revoke(let token): try await revoke(token, of: space, from: caller.connection)
    case .beginEpoch(let epoch, let raisesMinimum):
      try await begin(epoch, of: space, raisesMinimum: raisesMinimum, by: caller.version)
    case .decideKey(let epoch, let shares): try await decideKey(of: epoch, in: space, shares: shares)
    case .completeEpoch(let epoch): try await complete(epoch, of: space)
    case .rewrapRecords(let keys): try await rewrapRecords(keys, of: space)
    case .rewrapFiles(let keys): try await rewrapFiles(keys, of: space)
    case .renewCursors(let cursor): renewCursors(of: space, after: cursor)
    }
  }
}

extension SyncDecider {
  /// The cursor after which none are renewed. JavaScript's integers are exact up to 2⁵³.
  private static let renewedCursorMaximum = SpaceCursor(1 << 50)

  private func renewCursors(of space: StoredSpace, after cursor: SpaceCursor) -> Decision<SyncDomain> {
    let isAhead = cursor > space.cursor && cursor < Self.renewedCursorMaximum
    guard isAhead || space.needsRenewal(afterLossAt: context.lastLoss) else { return unchanged() }
    return .accepted([renewal(of: space, after: (isAhead ? cursor : space.cursor).value)], reply: Reply())
  }

  /// The protocol has no place for a timeline, so the cursors of a timeline begin at its time. No space has had a change for each
  /// millisecond since 1970. Unlike a fixed step, the time is also later than the cursors of a renewal that the log has lost.
  private func renewal(of space: StoredSpace, after cursor: Int64) -> NewEvent {
    var event = Varve_Sync_V1_CursorsRenewed()
    event.spaceID = space.id.uuid.bytes
    event.cursor = max(cursor, context.lastLoss) + 1
    return NewEvent(.cursorsRenewed(event), about: EventKey.space(space.id))
  }
}

extension StoredSpace {
  /// True if the cursors of the space still belong to the timeline before a loss of events.
  public func needsRenewal(afterLossAt time: Int64) -> Bool {
    homeServer == nil && renewedCursor.value < time
  }
}

extension UUID {
  /// The 16 bytes, as in events.
  var bytes: ByteBuffer {
    var bytes = ByteBuffer(capacity: 16)
    append(to: &bytes)
    return bytes
  }
}

/// Commands about other servers: signing keys and quotas.
extension SyncDecider {
  /// Keeps an existing key, which other servers may already know.
  func add(_ key: NewFederationKey) async throws(DatabaseError) -> Decision<SyncDomain> {
    let existing = try await queries.federationKeys(includingInactive: true)
    if existing.contains(where: { $0.id == key.id }) { return unchanged() }
    var event = Varve_Sync_V1_FederationKeyAdded()
    event.keyID = key.id
    var publicKey = ByteBuffer(capacity: 32)
    publicKey.append(key.publicKey)
    event.publicKey = publicKey
    event.sealedPrivateKey = key.sealedPrivateKey
    event.isPrimary = !existing.contains { $0.isPrimary }
    return .accepted([NewEvent(.federationKeyAdded(event), about: EventKey.keys)], reply: Reply())
  }

  func promoteFederationKey(_ id: String) async throws(DatabaseError) -> Decision<SyncDomain> {
    guard let key = try await federationKey(id) else { return .refused(.noFederationKey(id)) }
    if key.isPrimary { return unchanged() }
    var event = Varve_Sync_V1_FederationKeyPromoted()
    event.keyID = id
    return .accepted([NewEvent(.federationKeyPromoted(event), about: EventKey.keys)], reply: Reply())
  }

  func deactivateFederationKey(_ id: String) async throws(DatabaseError) -> Decision<SyncDomain> {
    guard let key = try await federationKey(id) else { return .refused(.noFederationKey(id)) }
    if !key.isActive { return unchanged() }
    var event = Varve_Sync_V1_FederationKeyDeactivated()
    event.keyID = id
    return .accepted([NewEvent(.federationKeyDeactivated(event), about: EventKey.keys)], reply: Reply())
  }

  private func federationKey(_ id: String) async throws(DatabaseError) -> StoredFederationKey? {
    try await queries.federationKeys(includingInactive: true).first { $0.id == id }
  }

  /// Usage accumulates for an hour from the first request. Refused requests do not count.
  func count(
    _ usage: PeerUsage, within quota: PeerQuota?
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    var start = context.now
    var total = PeerUsage(of: usage.domain)
    if let window = try await queries.usage(of: usage.domain, at: context.now) {
      start = window.start
      total = window.usage
    }
    total.records = Self.sum(total.records, usage.records)
    total.bytes = Self.sum(total.bytes, usage.bytes)
    total.invitations = Self.sum(total.invitations, usage.invitations)
    if let quota, !quota.allows(total) { return .refused(.quotaExceeded(domain: usage.domain)) }
    var event = Varve_Sync_V1_PeerUsageCounted()
    event.domain = usage.domain
    event.windowStartMs = start
    event.records = UInt64(total.records)
    event.bytes = UInt64(total.bytes)
    event.invitations = UInt64(total.invitations)
    return .accepted([NewEvent(.peerUsageCounted(event), about: EventKey.peer(usage.domain))], reply: Reply())
  }

  private static func sum(_ total: Int, _ more: Int) -> Int {
    let (sum, isTooMuch) = total.addingReportingOverflow(max(0, more))
    return isTooMuch ? .max : sum
  }
}

/// Commands about invitations. Knowing the name of a mailbox is enough to add to it.
extension SyncDecider {
  func invite(
    to mailbox: String, _ payload: String, by actor: RateLimitKey?
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    if let refusal = try await refusal(of: .invitation, by: actor) { return .refused(refusal) }
    var event = Varve_Sync_V1_InvitationCreated()
    event.invitationID = context.newIdentifier().bytes
    event.mailboxID = mailbox
    event.payload = ByteBuffer(payload)
    event.expiresMs = context.now + Int64(SyncLimits.invitationDays) * 86_400_000
    var reply = Reply()
    reply.invitationID = event.invitationID
    reply.createdMs = context.now
    reply.expiresMs = event.expiresMs
    return .accepted(
      [NewEvent(.invitationCreated(event), about: EventKey.mailbox(mailbox))]
        + counted(.invitation, by: actor),
      reply: reply)
  }

  /// Forwarded invitations count like local ones.
  func countInvitation(by actor: RateLimitKey) async throws(DatabaseError) -> Decision<SyncDomain> {
    if let refusal = try await refusal(of: .invitation, by: actor) { return .refused(refusal) }
    return .accepted(counted(.invitation, by: actor), reply: Reply())
  }

  /// Expired invitations can be deleted, too.
  func deleteInvitation(_ id: UUID, in mailbox: String) async throws(DatabaseError) -> Decision<SyncDomain> {
    guard try await queries.hasInvitation(id, in: mailbox) else { return .refused(.noInvitation(id)) }
    var event = Varve_Sync_V1_InvitationDeleted()
    event.invitationID = id.bytes
    event.mailboxID = mailbox
    return .accepted([NewEvent(.invitationDeleted(event), about: EventKey.mailbox(mailbox))], reply: Reply())
  }

  func purgeInvitations() async throws(DatabaseError) -> Decision<SyncDomain> {
    let count = try await queries.invitationCount(expiredBefore: context.now)
    if count == 0 { return unchanged() }
    var event = Varve_Sync_V1_InvitationsPurged()
    event.expiredBeforeMs = context.now
    event.count = UInt32(clamping: count)
    var reply = Reply()
    reply.count = event.count
    return .accepted([NewEvent(.invitationsPurged(event), about: EventKey.invitations)], reply: reply)
  }
}

extension Decision<SyncDomain> {
  fileprivate func repeating(_ digest: ByteBuffer?) -> Self {
    guard let digest, case .accepted(let events, var reply) = self else { return self }
    reply.pushDigest = digest
    return .accepted(events, reply: reply)
  }
}
