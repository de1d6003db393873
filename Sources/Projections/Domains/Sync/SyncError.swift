public import Core

/// An error of a sync command. Gateways translate it to their protocol.
public enum SyncError: Error, Hashable, Codable, Sendable {
  // MARK: Spaces

  case noSpace(SpaceID)
  case spaceExists(SpaceID)
  /// Ids derived from user names cannot be chosen.
  case derivedID(SpaceID)
  /// The space is shared, or belongs to another application.
  case notPersonal(SpaceID)

  // MARK: Records and files

  case tooManyRecords(Int, maximum: Int)
  /// A push contains a record twice.
  case duplicateRecord(UUID)
  /// A record's content is too large.
  case contentTooLarge(UUID, bytes: Int, maximum: Int)
  /// The records of a push are too large together.
  case pushTooLarge(bytes: Int, maximum: Int)
  /// The record has changed since the caller read it; 0 if it does not exist.
  case conflict(UUID, at: SpaceCursor)
  case invalidSize(Int)
  case noRecord(UUID)
  case noFile(UUID)
  /// The bytes of a deleted file with this id are still being removed. Retry later.
  case beingPurged(UUID)

  // MARK: Keys

  /// The content has no key, in a space whose clients cannot read such a record.
  case missingKey(UUID)
  /// The key generation is no longer accepted.
  case staleKey(UUID, epoch: Int, minimum: Int)
  /// The key has another generation than required.
  case wrongEpoch(UUID, epoch: Int, current: Int)
  /// The requested generation is not the next, or the current one is not complete.
  case epochConflict(current: Int, rewrapping: Int?)
  /// The generation to complete is not the one being rewrapped.
  case epochMismatch(rewrapping: Int?)
  /// Some keys have an older generation.
  case rewrapIncomplete
  /// The key is changed only when a member is removed.
  case periodicRotation
  /// The space has a random key, which clients of February cannot get.
  case outdatedClient
  /// The client could not rewrap all keys of the space.
  case tooManyKeys(maximum: Int)
  /// Members may already use another key for the epoch.
  case keyDecided(epoch: Int)
  /// There are too many shares, or a member is named twice, or a share is empty or too long.
  case unfitShares
  /// The wrapped key has changed since the caller read it.
  case keyChanged(UUID)

  // MARK: Members, invitations and rate limits

  /// The membership log has another number of entries.
  case versionConflict(current: Int)
  /// The entry does not contain the hash of the last one.
  case brokenChain
  /// The user has reached the hourly limit.
  case tooOften(maximum: Int)
  case noInvitation(UUID)
  /// The text is empty, too long, or contains a zero byte.
  case unfitText(what: String, bytes: Int, maximum: Int)

  // MARK: Other servers

  case noFederationKey(String)
  /// The server has reached its hourly quota.
  case quotaExceeded(domain: String)
}

extension SyncError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .noSpace(let id): "there is no space \(id)"
    case .spaceExists(let id): "there is a space \(id) already"
    case .derivedID(let id): "the id \(id) is derived from a user's name"
    case .notPersonal(let id): "the space \(id) is not the caller's own"
    case .tooManyRecords(let count, let maximum): "\(count) records in a push, \(maximum) are allowed"
    case .duplicateRecord(let id): "the record \(id) is in a push twice"
    case .contentTooLarge(let id, let bytes, let maximum):
      "the record \(id) has \(bytes) bytes, \(maximum) are allowed"
    case .pushTooLarge(let bytes, let maximum): "a push of \(bytes) bytes, \(maximum) are allowed"
    case .conflict(let id, let cursor): "the record \(id) is at change \(cursor)"
    case .invalidSize(let size): "a file cannot have \(size) bytes"
    case .noRecord(let id): "there is no record \(id) in this space"
    case .noFile(let id): "there is no file \(id) in this space"
    case .beingPurged(let id):
      "the earlier bytes of the file \(id) are being removed or replaced: try again later"
    case .missingKey(let id): "the record \(id) has no key, so no device of this space could read it"
    case .staleKey(let id, let epoch, let minimum):
      "the key of \(id) is wrapped for generation \(epoch), the oldest that is taken is \(minimum)"
    case .wrongEpoch(let id, let epoch, let current):
      "the key of \(id) is wrapped for generation \(epoch), the space is at \(current)"
    case .epochConflict(let current, let rewrapping):
      "the space is at generation \(current)\(rewrapping == nil ? "" : ", for which keys are being wrapped")"
    case .epochMismatch(let rewrapping):
      rewrapping.map { "keys are being wrapped for generation \($0)" } ?? "no keys are being wrapped"
    case .rewrapIncomplete: "some keys are still wrapped for an older generation"
    case .periodicRotation: "the key of a space is changed only when a member is removed"
    case .outdatedClient: "the space has a key that this version of the app cannot get: update the app"
    case .tooManyKeys(let maximum):
      "the app cannot change the key of a space with more than \(maximum) records or files: move some to a new space"
    case .keyDecided(let epoch): "the key of epoch \(epoch) is decided: begin another epoch for a new key"
    case .unfitShares:
      """
      a key is shared with at most \(SyncLimits.keySharesMaximum) different members, \
      in 1 to \(SyncLimits.keyShareBytesMaximum) bytes for each
      """
    case .keyChanged(let id): "the key of \(id) has changed: list the keys again"
    case .versionConflict(let current): "the log of members has \(current) entries"
    case .brokenChain: "the entry does not name the hash of the last one"
    case .tooOften(let maximum): "this may be done \(maximum) times an hour"
    case .noInvitation(let id): "there is no invitation \(id) in this mailbox"
    case .unfitText(let what, let bytes, let maximum):
      "\(what) has \(bytes) bytes; accepted: 1 to \(maximum), none of them zero"
    case .noFederationKey(let id): "there is no key \(id)"
    case .quotaExceeded(let domain): "\(domain) has asked for as much as it may within an hour"
    }
  }
}
