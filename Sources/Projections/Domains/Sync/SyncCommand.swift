import CBOR
public import Core
public import Crypto

/// A command to the sync domain. Callers have to check access before, as the domain does not know users.
///
/// Commands and errors are `Codable`, so that a node can send them to another. The names of cases, labels and properties are part of
/// that encoding.
public enum SyncCommand: Codable, Sendable {
  /// Creates a shared space. The key is the compressed P-256 public key at the root of all its access tokens.
  case createSpace(SpaceID, client: String, rootKey: FixedBytes<33>)
  /// Like `createSpace`, but also gives an orphaned space its root key back. For operators.
  case adoptSpace(SpaceID, client: String, rootKey: FixedBytes<33>)
  /// Creates a user's personal space if it does not exist, for a caller that wants to read it.
  case openPersonalSpace(SpaceID, client: String)
  /// Changes a space.
  case change(SpaceID, SpaceChange, by: SyncCaller)
  /// Sets the server that hosts a space; nil for this one. For operators.
  case setHomeServer(SpaceID, String?)
  /// Schedules uploaded bytes without a recorded file for deletion. Until then their ids cannot be used.
  case abandonFiles(SpaceID, [UUID])
  /// Records that the bytes of deleted files were removed.
  case recordPurged(SpaceID, files: [UUID])

  /// Imports a part of a space from another server's database. For operators.
  case importPart(SpaceID, ImportedSpacePart)
  /// Imports an invitation.
  case importInvitation(ImportedInvitation)

  /// Adds an invitation to a mailbox.
  case invite(mailbox: String, payload: String, by: RateLimitKey?)
  /// Counts an invitation that is forwarded to another server.
  case countInvitation(by: RateLimitKey)
  /// Deletes an invitation.
  case deleteInvitation(UUID, mailbox: String)
  /// Deletes expired invitations.
  case purgeInvitations
  /// Deletes counted actions older than this. Those of the last hour are kept, as they still count.
  case sweepActions(olderThan: Duration = .seconds(7200))

  /// Adds a signing key for federation; an existing one is kept.
  case addFederationKey(NewFederationKey)
  /// Makes a key the one that signs.
  case promoteFederationKey(String)
  /// Deactivates a key.
  case deactivateFederationKey(String)
  /// Counts requests of another server, or refuses them beyond its quota.
  case countUsage(PeerUsage, within: PeerQuota?)
}

/// A change within a space.
public enum SpaceChange: Codable, Sendable {
  /// Changes records atomically. The reply repeats `digest`.
  case push([RecordChange], digest: ByteBuffer? = nil)
  /// Records an uploaded file.
  case recordFile(NewFile)
  /// Reserves the ID of a file for one upload, which may then replace the content that another upload has stored but not recorded.
  case claimFile(NewFile)
  /// Records a file whose ID this upload has claimed.
  case recordClaimedFile(NewFile)
  /// Deletes a file, and keeps its record.
  case deleteFile(UUID)
  /// Appends to the membership log.
  case appendMember(NewMember, by: RateLimitKey?)
  /// Revokes a token.
  case revoke(UCANIdentifier)
  /// Starts a new generation of the space key. With `raisesMinimum`, keys of older generations are no longer
  /// accepted.
  case beginEpoch(Int, raisesMinimum: Bool)
  /// Decides the key of the epoch that has begun: the random key in the shares or, without shares, the derived one.
  case decideKey(epoch: Int, shares: [KeyShare])
  /// Ends the rewrapping of keys.
  case completeEpoch(Int)
  /// Replaces the keys of records atomically.
  case rewrapRecords([ReplacedKey])
  /// Replaces the keys of files atomically.
  case rewrapFiles([ReplacedKey])
  /// Gives all records and files later cursors than this one, which a client has although the log lost it.
  case renewCursors(after: SpaceCursor)
}

/// The versions of betterbase's client. They use different field names, and get the key of a new epoch in different ways.
public enum ClientVersion: String, Codable, Sendable {
  /// The client of February 2026, which derives each key from the former one.
  case february
  /// The client since September 2026, which makes random keys for shared spaces.
  case current
}

/// The origin of a space change. The domain does not know users.
public struct SyncCaller: Hashable, Codable, Sendable {
  /// The application whose personal space the caller changes, which is created on demand; nil for a shared
  /// space.
  public var personalClient: String?
  /// The connection of the change, which is excluded from its notification.
  public var connection: UUID?
  /// The version of the client, if its field names show it.
  public var version: ClientVersion?

  public init(personalClient: String? = nil, connection: UUID? = nil, version: ClientVersion? = nil) {
    self.personalClient = personalClient
    self.connection = connection
    self.version = version
  }
}

/// A pushed change of one record.
public struct RecordChange: Hashable, Codable, Sendable {
  public var id: UUID
  /// The cursor of the record's last change known to the caller; 0 for a new record.
  public var expected: SpaceCursor
  /// The encrypted content; nil deletes the record. Empty content is valid.
  public var content: ByteBuffer?
  /// The wrapped key that encrypts the content.
  public var key: WrappedKey?

  public init(_ id: UUID, expecting expected: SpaceCursor, _ content: ByteBuffer?, key: WrappedKey? = nil) {
    self.id = id
    self.expected = expected
    self.content = content
    self.key = key
  }
}

/// An uploaded file to record.
public struct NewFile: Hashable, Codable, Sendable {
  public var id: UUID
  /// The record to which the file belongs.
  public var record: UUID
  public var size: Int
  /// The wrapped key that encrypts the file.
  public var key: WrappedKey

  public init(_ id: UUID, of record: UUID, size: Int, key: WrappedKey) {
    self.id = id
    self.record = record
    self.size = size
    self.key = key
  }
}

/// The rewrapped key of a record or file.
public struct ReplacedKey: Hashable, Codable, Sendable {
  public var id: UUID
  public var key: WrappedKey
  /// The wrapped key that the caller has read, and that must still be stored; nil for no condition.
  public var observed: ByteBuffer?

  public init(_ id: UUID, _ key: WrappedKey, observed: ByteBuffer? = nil) {
    self.id = id
    self.key = key
    self.observed = observed
  }
}

/// A new entry of a space's membership log.
public struct NewMember: Hashable, Codable, Sendable {
  /// The number of entries that the caller knows.
  public var expectedVersion: Int
  /// The hash of the last known entry; nil if there is none.
  public var previousHash: ByteBuffer?
  /// The encrypted entry. Its hash is that of these bytes.
  public var payload: ByteBuffer

  public init(after expectedVersion: Int, _ previousHash: ByteBuffer?, _ payload: ByteBuffer) {
    self.expectedVersion = expectedVersion
    self.previousHash = previousHash
    self.payload = payload
  }
}

/// An action with an hourly limit per user.
public typealias RateLimitedAction = Varve_Sync_V1_LimitedAction

/// A pseudonymous user with an hourly limit of actions.
public struct RateLimitKey: Hashable, Codable, Sendable {
  /// A keyed hash of the user id.
  public var name: String
  /// The maximum number of actions per hour.
  public var actionsPerHour: Int

  /// The length of the sliding window, in milliseconds.
  static let windowMilliseconds: Int64 = 3_600_000

  public init(_ name: String, actionsPerHour: Int = SyncLimits.invitationsPerHourMaximum) {
    self.name = name
    self.actionsPerHour = actionsPerHour
  }
}

/// A new signing key for federation.
public struct NewFederationKey: Hashable, Codable, Sendable {
  /// A URL.
  public var id: String
  /// The Ed25519 public key.
  public var publicKey: FixedBytes<32>
  /// The private key, encrypted. The log is copied and kept for ever, so the key that decrypts this must not
  /// be in it.
  public var sealedPrivateKey: ByteBuffer

  public init(_ id: String, publicKey: FixedBytes<32>, sealedPrivateKey: ByteBuffer) {
    self.id = id
    self.publicKey = publicKey
    self.sealedPrivateKey = sealedPrivateKey
  }
}

/// The requests of another server, counted per hour.
public struct PeerUsage: Hashable, Codable, Sendable {
  /// The canonical domain of the server.
  public var domain: String
  /// Pushed records.
  public var records: Int
  /// Bytes of pushed records.
  public var bytes: Int
  /// Forwarded invitations.
  public var invitations: Int

  /// The length of a counting window, in milliseconds.
  static let windowMilliseconds: Int64 = 3_600_000

  public init(of domain: String, records: Int = 0, bytes: Int = 0, invitations: Int = 0) {
    self.domain = domain
    self.records = records
    self.bytes = bytes
    self.invitations = invitations
  }
}

/// The hourly limits of another server.
public struct PeerQuota: Hashable, Codable, Sendable {
  /// Pushed records.
  public var records = 10_000
  /// Bytes of pushed records.
  public var bytes = 500 << 20
  /// Forwarded invitations.
  public var invitations = 100

  public init() {}

  func allows(_ usage: PeerUsage) -> Bool {
    usage.records <= records && usage.bytes <= bytes && usage.invitations <= invitations
  }
}

/// A part of a space imported from another server's database. The first is `.beginning`, the last `.end`;
/// those between may be repeated after an interruption. Cursors are kept, so that clients can continue.
public enum ImportedSpacePart: Codable, Sendable {
  /// The space; without a root key it is a personal one.
  case beginning(client: String, rootKey: FixedBytes<33>?)
  /// Current records.
  case records([StoredRecord])
  /// Consecutive entries of the membership log.
  case members([StoredMember])
  /// Current files.
  case files([StoredFile])
  /// Revoked tokens.
  case revocations([UCANIdentifier])
  /// All shares of an epoch's key. Epochs come in ascending order.
  case keyShares(epoch: Int, [KeyShare])
  /// The state of the space, which makes it usable.
  case end(ImportedSpaceState)
}

/// The state of an imported space.
public struct ImportedSpaceState: Hashable, Codable, Sendable {
  /// The cursor of the last change.
  public var cursor: SpaceCursor = 0
  /// The generation of the space key.
  public var keyGeneration = 1
  /// The oldest key generation accepted for new keys.
  public var minimumKeyGeneration = 1
  /// True while members are rewrapping keys for the generation.
  public var isRewrapping = false
  /// The server that hosts the space; nil for this one.
  public var homeServer: String?
  /// The only version of clients that the other server accepted, if it is known.
  public var clients: ClientVersion?

  public init() {}
}

/// An imported invitation.
public struct ImportedInvitation: Hashable, Codable, Sendable {
  public var id: UUID
  public var mailbox: String
  /// The encrypted invitation.
  public var payload: ByteBuffer
  /// In milliseconds since 1970.
  public var expires: Int64

  public init(_ id: UUID, in mailbox: String, _ payload: ByteBuffer, expires: Int64) {
    self.id = id
    self.mailbox = mailbox
    self.payload = payload
    self.expires = expires
  }
}

extension SyncCommand {
  /// Returns the command id for an operation id of the client, for `DomainService.submit`. It includes the
  /// space or mailbox, so that a reused operation id never returns another one's reply.
  public func identifier(of operation: UUID) -> ByteBuffer {
    let key = EventKey.key(of: self)
    var id = ByteBuffer(capacity: 16 + key.count)
    operation.append(to: &id)
    id.append(key)
    return id
  }
}

/// Validation of commands that does not depend on the tables.
extension SyncCommand {
  /// Throws if a value is invalid.
  func check() throws(SyncError) {
    switch self {
    case .createSpace(let id, let client, _), .adoptSpace(let id, let client, _):
      if id.isDerived { throw .derivedID(id) }
      try Self.check(client, "client id")
    case .openPersonalSpace(_, let client): try Self.check(client, "client id")
    case .change(_, let change, let caller):
      if let client = caller.personalClient { try Self.check(client, "client id") }
      try change.check()
    case .setHomeServer(_, let server): if let server { try Self.check(server, "home server") }
    case .invite(let mailbox, let payload, let actor):
      try Self.check(mailbox, "mailbox id")
      try Self.check(payload, "payload", maximum: SyncLimits.invitationBytesMaximum)
      try actor?.check()
    case .importPart(_, .beginning(let client, let rootKey)):
      // An orphaned space is exported with neither, and stays orphaned.
      if !client.isEmpty || rootKey != nil { try Self.check(client, "client id") }
    case .importInvitation(let invitation): try Self.check(invitation.mailbox, "mailbox id")
    case .countInvitation(let actor): try actor.check()
    case .addFederationKey(let key): try Self.check(key.id, "key id")
    case .countUsage(let usage, _): try Self.check(usage.domain, "domain")
    case .importPart, .abandonFiles, .recordPurged, .deleteInvitation, .purgeInvitations, .sweepActions,
      .promoteFederationKey,
      .deactivateFederationKey:
      break
    }
  }

  /// Checks a text, which may not contain a zero byte.
  fileprivate static func check(
    _ text: String, _ what: String, maximum: Int = 1023
  ) throws(SyncError) {
    let count = text.utf8.count
    if count == 0 || count > maximum || text.utf8.contains(0) {
      throw .unfitText(what: what, bytes: count, maximum: maximum)
    }
  }
}

extension RateLimitKey {
  fileprivate func check() throws(SyncError) { try SyncCommand.check(name, "actor") }
}

extension SpaceChange {
  fileprivate func check() throws(SyncError) {
    switch self {
    case .push(let changes, _): try Self.check(changes)
    case .recordFile(let file), .claimFile(let file), .recordClaimedFile(let file):
      if file.size < 0 { throw .invalidSize(file.size) }
    case .appendMember(_, let actor): try actor?.check()
    case .decideKey(_, let shares): try Self.check(shares)
    case .deleteFile, .revoke, .beginEpoch, .completeEpoch, .rewrapRecords, .rewrapFiles, .renewCursors:
      break
    }
  }

  private static func check(_ shares: [KeyShare]) throws(SyncError) {
    guard shares.count <= SyncLimits.keySharesMaximum else { throw .unfitShares }
    var members: Set<String> = []
    for share in shares {
      try SyncCommand.check(share.member, "member DID")
      guard members.insert(share.member).inserted,
        (1...SyncLimits.keyShareBytesMaximum).contains(share.key.count)
      else { throw .unfitShares }
    }
  }

  /// The order of the checks is part of the protocol, as it determines the reported error: first the number
  /// of records, then each record, then the total size.
  private static func check(_ changes: [RecordChange]) throws(SyncError) {
    let maximum = SyncLimits.pushedRecordsMaximum
    if changes.count > maximum { throw .tooManyRecords(changes.count, maximum: maximum) }
    var seen = Set<UUID>(minimumCapacity: changes.count > 1 ? changes.count : 0)
    var bytes = 0
    for change in changes {
      if changes.count > 1 && !seen.insert(change.id).inserted { throw .duplicateRecord(change.id) }
      let count = change.content?.count ?? 0
      if count > SyncLimits.blobBytesMaximum {
        throw .contentTooLarge(change.id, bytes: count, maximum: SyncLimits.blobBytesMaximum)
      }
      bytes += count + recordBytes
    }
    if bytes > SyncDomain.pushBytesMaximum {
      throw .pushTooLarge(bytes: bytes, maximum: SyncDomain.pushBytesMaximum)
    }
  }

  /// The maximum size of a record in an event besides its content: id, key and cursor with their lengths. A
  /// frame needs more for them, so a push that fits into a frame fits into an event.
  private static var recordBytes: Int { 84 }
}
