import Core
import Crypto
import Database
import Projections
import Runtime

/// Commands about members, revoked tokens and rate limits.
extension SyncDecider {
  /// Each entry contains the hash of the previous one, so that no server can omit any.
  func append(
    _ member: NewMember, to space: StoredSpace, by actor: RateLimitKey?, from connection: UUID?
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    if let refusal = try await refusal(of: .membership, by: actor) { return .refused(refusal) }
    guard member.expectedVersion == space.members else {
      return .refused(.versionConflict(current: space.members))
    }
    let last = space.members == 0 ? nil : try await queries.entryHash(of: space.members, in: space.id)
    guard member.previousHash == last else { return .refused(.brokenChain) }
    var event = Varve_Sync_V1_MemberAppended()
    event.spaceID = space.id.uuid.bytes
    event.cursor = space.cursor.value + 1
    event.sequence = Int32(clamping: space.members + 1)
    if let last { event.previousHash = last }
    var hash = ByteBuffer(capacity: 32)
    hash.append(SHA256.hash(member.payload))
    event.entryHash = hash
    event.payload = member.payload
    if let connection { event.connectionID = connection.bytes }
    var reply = Reply()
    reply.cursor = event.cursor
    reply.sequence = event.sequence
    return .accepted(
      [NewEvent(.memberAppended(event), about: EventKey.space(space.id))] + counted(.membership, by: actor),
      reply: reply)
  }

  func revoke(
    _ token: UCANIdentifier, of space: StoredSpace, from connection: UUID?
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    if try await queries.isRevoked(anyOf: [token], in: space.id) { return unchanged() }
    var event = Varve_Sync_V1_TokenRevoked()
    event.spaceID = space.id.uuid.bytes
    event.tokenID = token.bytes
    if let connection { event.connectionID = connection.bytes }
    return .accepted([NewEvent(.tokenRevoked(event), about: EventKey.space(space.id))], reply: Reply())
  }

  // MARK: Rate limits

  /// Returns an error if the user has reached the limit.
  func refusal(
    of action: RateLimitedAction, by actor: RateLimitKey?
  ) async throws(DatabaseError) -> SyncError? {
    guard let actor else { return nil }
    let done = try await queries.count(
      of: action, by: actor.name, since: context.now - RateLimitKey.windowMilliseconds)
    return done < actor.actionsPerHour ? nil : .tooOften(maximum: actor.actionsPerHour)
  }

  /// Returns the event that counts an action; none without a limit.
  func counted(_ action: RateLimitedAction, by actor: RateLimitKey?) -> [NewEvent] {
    guard let actor else { return [] }
    var event = Varve_Sync_V1_ActionCounted()
    event.action = action
    event.actor = actor.name
    return [NewEvent(.actionCounted(event), about: EventKey.actor(actor.name))]
  }

  func sweepActions(olderThan age: Duration) async throws(DatabaseError) -> Decision<SyncDomain> {
    let milliseconds = max(Int64(age.wholeNanoseconds / 1_000_000), RateLimitKey.windowMilliseconds)
    let before = context.now - milliseconds
    if try await !queries.hasActions(before: before) { return unchanged() }
    var event = Varve_Sync_V1_ActionsSwept()
    event.beforeMs = before
    return .accepted([NewEvent(.actionsSwept(event), about: EventKey.actions)], reply: Reply())
  }
}

extension UCANIdentifier {
  /// The 32 bytes of the digest.
  var bytes: ByteBuffer {
    var bytes = ByteBuffer(capacity: 32)
    bytes.append(digest)
    return bytes
  }
}

/// Commands about generations of a space key, and keys wrapped with it. After a member was removed, another
/// one starts the next generation, rewraps all keys, and completes it.
extension SyncDecider {
  func begin(
    _ epoch: Int, of space: StoredSpace, raisesMinimum: Bool, by version: ClientVersion?
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    if policy.refusesPeriodicRotation, !raisesMinimum, space.keyGeneration == 1, !space.hasOnlyCurrentClients,
      context.now - space.created > Self.periodicRotationAge
    {
      return .refused(.periodicRotation)
    }
    // A conflict would name the current epoch, for which a client of February would derive a wrong key.
    if version != .current, let last = space.lastDerivedEpoch, epoch == last + 1 {
      return .refused(.outdatedClient)
    }
    guard space.rewrapEpoch == nil, space.keyGeneration < Int32.max, epoch == space.keyGeneration + 1 else {
      return .refused(.epochConflict(current: space.keyGeneration, rewrapping: space.rewrapEpoch))
    }
    let maximum = SyncLimits.rewrappedKeysMaximum
    if version != .february, try await queries.hasKeys(of: space.id, moreThan: maximum) {
      return .refused(.tooManyKeys(maximum: maximum))
    }
    var event = Varve_Sync_V1_EpochBegan()
    event.spaceID = space.id.uuid.bytes
    event.epoch = Int32(clamping: epoch)
    event.minKeyGeneration = Int32(clamping: raisesMinimum ? epoch : space.minimumKeyGeneration)
    if let version, space.rootKey != nil { event.hasRandomKey = version == .current }
    return .accepted(
      [NewEvent(.epochBegan(event), about: EventKey.space(space.id))], reply: reply(space, at: epoch))
  }

  /// Clients rotate the first key of a space after 30 days, by clocks that may be ahead.
  private static let periodicRotationAge: Int64 = 25 * 86_400_000

  /// An epoch has one key. If shares could follow or replace a key that some member uses, that member's records would be lost.
  func decideKey(
    of epoch: Int, in space: StoredSpace, shares: [KeyShare]
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    guard epoch == space.rewrapEpoch else { return .refused(.epochMismatch(rewrapping: space.rewrapEpoch)) }
    guard space.isKeyUndecided else { return .refused(.keyDecided(epoch: epoch)) }
    // Clients of February derive a key without asking.
    if !shares.isEmpty, try await queries.hasKeys(of: space.id, wrappedFor: epoch) {
      return .refused(.keyDecided(epoch: epoch))
    }
    return .accepted([decision(shares, of: epoch, in: space.id)], reply: reply(count: shares.count))
  }

  func decision(_ shares: [KeyShare], of epoch: Int, in space: SpaceID) -> NewEvent {
    var event = Varve_Sync_V1_EpochKeyDecided()
    event.spaceID = space.uuid.bytes
    event.epoch = Int32(clamping: epoch)
    event.shares = shares.map { share in
      var message = Varve_Sync_V1_KeyShare()
      message.memberDid = share.member
      message.wrappedKey = share.key
      return message
    }
    return NewEvent(.epochKeyDecided(event), about: EventKey.space(space))
  }

  /// Completing an epoch again has no effect, because several devices of an administrator may rewrap keys at once.
  func complete(_ epoch: Int, of space: StoredSpace) async throws(DatabaseError) -> Decision<SyncDomain> {
    if space.rewrapEpoch == nil, epoch == space.keyGeneration { return unchanged(reply(space, at: epoch)) }
    guard epoch == space.rewrapEpoch else { return .refused(.epochMismatch(rewrapping: space.rewrapEpoch)) }
    if policy.requiresRewrappedKeys, try await queries.hasKeys(of: space.id, wrappedBefore: epoch) {
      return .refused(.rewrapIncomplete)
    }
    var event = Varve_Sync_V1_EpochCompleted()
    event.spaceID = space.id.uuid.bytes
    event.epoch = Int32(clamping: epoch)
    return .accepted(
      [NewEvent(.epochCompleted(event), about: EventKey.space(space.id))], reply: reply(space, at: epoch))
  }

  private func reply(_ space: StoredSpace, at epoch: Int) -> Reply {
    var reply = Reply()
    reply.cursor = space.cursor.value
    reply.keyGeneration = Int32(clamping: epoch)
    return reply
  }

  // MARK: Wrapped keys

  func rewrapRecords(
    _ keys: [ReplacedKey], of space: StoredSpace
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    if let refusal = refusal(of: keys, in: space) { return .refused(refusal) }
    if keys.isEmpty { return unchanged() }
    let existing = try await queries.cursors(of: keys.map(\.id), in: space.id)
    if let missing = keys.first(where: { existing[$0.id] == nil }) { return .refused(.noRecord(missing.id)) }
    // Since the caller listed the keys, some records may have been written again, with other keys.
    let stored = try await queries.keys(ofRecords: keys.map(\.id), in: space.id)
    if let changed = keys.first(where: { !$0.holds(in: stored) }) { return .refused(.keyChanged(changed.id)) }
    let keys = keys.filter {
      $0.observed != nil || stored[$0.id].flatMap { WrappedKey($0) }?.epoch != $0.key.epoch
    }
    if keys.isEmpty { return unchanged() }
    var event = Varve_Sync_V1_RecordKeysRewrapped()
    event.spaceID = space.id.uuid.bytes
    event.epoch = Int32(clamping: space.keyGeneration)
    event.keys = keys.map(\.message)
    return .accepted(
      [NewEvent(.recordKeysRewrapped(event), about: EventKey.space(space.id))],
      reply: reply(count: keys.count))
  }

  func rewrapFiles(
    _ keys: [ReplacedKey], of space: StoredSpace
  ) async throws(DatabaseError) -> Decision<SyncDomain> {
    if let refusal = refusal(of: keys, in: space) { return .refused(refusal) }
    if keys.isEmpty { return unchanged() }
    let stored = try await queries.keys(ofFiles: keys.map(\.id), in: space.id)
    // Since the caller listed the keys, some files may have been deleted.
    for key in keys where stored[key.id] == nil {
      if try await queries.file(key.id, in: space.id) == nil { return .refused(.noFile(key.id)) }
    }
    if let changed = keys.first(where: { !$0.holds(in: stored) }) { return .refused(.keyChanged(changed.id)) }
    let keys = keys.filter { stored[$0.id] != nil }
    if keys.isEmpty { return unchanged() }
    var event = Varve_Sync_V1_FileKeysRewrapped()
    event.spaceID = space.id.uuid.bytes
    event.epoch = Int32(clamping: space.keyGeneration)
    event.keys = keys.map(\.message)
    return .accepted(
      [NewEvent(.fileKeysRewrapped(event), about: EventKey.space(space.id))], reply: reply(count: keys.count))
  }

  /// Keys can only be rewrapped for the current generation.
  private func refusal(of keys: [ReplacedKey], in space: StoredSpace) -> SyncError? {
    guard let wrong = keys.first(where: { Int($0.key.epoch) != space.keyGeneration }) else { return nil }
    return .wrongEpoch(wrong.id, epoch: Int(wrong.key.epoch), current: space.keyGeneration)
  }

  private func reply(count: Int) -> Reply {
    var reply = Reply()
    reply.count = UInt32(clamping: count)
    return reply
  }
}

extension ReplacedKey {
  /// True if the stored keys meet the condition of the caller.
  fileprivate func holds(in stored: [UUID: ByteBuffer]) -> Bool { observed == nil || observed == stored[id] }

  fileprivate var message: Varve_Sync_V1_WrappedKey {
    var message = Varve_Sync_V1_WrappedKey()
    message.id = id.bytes
    message.wrappedKey = key.bytes
    return message
  }
}
