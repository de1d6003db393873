import CBOR
public import Core
public import Crypto

/// The properties of a space.
public struct StoredSpace: Hashable, Sendable {
  public let id: SpaceID
  /// The application to which the space belongs.
  public let client: String
  /// The public key at the root of all access tokens; nil for a personal space, which cannot be shared.
  public let rootKey: FixedBytes<33>?
  /// The cursor of the last change.
  public let cursor: SpaceCursor
  /// The generation of the space key, from 1.
  public let keyGeneration: Int
  /// The oldest key generation accepted for new keys.
  public let minimumKeyGeneration: Int
  /// The generation for which keys are being rewrapped, if any.
  public let rewrapEpoch: Int?
  /// The number of entries in the membership log.
  public let members: Int
  /// The server that hosts the space; nil for this one.
  public let homeServer: String?
  /// In milliseconds since 1970.
  public let created: Int64
  /// The cursor at which all changes were renewed, after the log was restored from an older copy; 0 if that never happened.
  public let renewedCursor: SpaceCursor
  /// True if keys were pushed to the space, and all of them came from current clients.
  public let hasOnlyCurrentClients: Bool
  /// The epoch before the first one with a random key, which clients of February cannot get. Nil while all keys are derived.
  public let lastDerivedEpoch: Int?
  /// The last epoch of which it was recorded whether its key is random or derived.
  let decidedEpoch: Int

  /// True while an administrator may still share a random key for the current epoch.
  public var isKeyUndecided: Bool { rewrapEpoch != nil && decidedEpoch < keyGeneration }

  /// The home server of spaces that are not completely imported yet. No server can have this name, so nobody
  /// can use them.
  static let importingServer = "(being taken over)"

  /// True until the import is complete.
  public var isBeingImported: Bool { homeServer == Self.importingServer }

  /// True if the log has lost the event that created the space, and with it the client and the root key.
  public var isOrphaned: Bool { client.isEmpty && rootKey == nil }

  /// True for a user's personal space in this application.
  public func isPersonal(of client: String) -> Bool { rootKey == nil && self.client == client }
}

extension StoredSpace {
  /// A new personal space.
  init(newPersonal id: SpaceID, of client: String, at now: Int64, cursor: SpaceCursor, members: Int) {
    self.id = id
    self.client = client
    rootKey = nil
    self.cursor = cursor
    created = now
    renewedCursor = 0
    hasOnlyCurrentClients = false
    lastDerivedEpoch = nil
    decidedEpoch = 0
    keyGeneration = 1
    minimumKeyGeneration = 1
    rewrapEpoch = nil
    self.members = members
    homeServer = nil
  }
}

/// The current state of a record.
public struct StoredRecord: Hashable, Codable, Sendable {
  public let id: UUID
  /// The cursor of the last change.
  public let cursor: SpaceCursor
  /// The encrypted content; nil if deleted.
  public let content: ByteBuffer?
  /// The wrapped key that encrypts the content.
  public let key: ByteBuffer?

  public var isDeleted: Bool { content == nil }

  public init(_ id: UUID, at cursor: SpaceCursor, _ content: ByteBuffer?, key: ByteBuffer?) {
    self.id = id
    self.cursor = cursor
    self.content = content
    self.key = key
  }
}

/// An entry of a space's membership log.
public struct StoredMember: Hashable, Codable, Sendable {
  /// The number of the entry, from 1.
  public let sequence: Int
  /// The cursor of the change.
  public let cursor: SpaceCursor
  /// The hash of the previous entry; nil for the first.
  public let previousHash: ByteBuffer?
  /// The SHA-256 digest of the payload.
  public let entryHash: ByteBuffer
  /// The encrypted entry.
  public let payload: ByteBuffer

  public init(
    _ sequence: Int, at cursor: SpaceCursor, after previousHash: ByteBuffer?, _ entryHash: ByteBuffer,
    _ payload: ByteBuffer
  ) {
    self.sequence = sequence
    self.cursor = cursor
    self.previousHash = previousHash
    self.entryHash = entryHash
    self.payload = payload
  }
}

/// The current state of a file.
public struct StoredFile: Hashable, Codable, Sendable {
  public let id: UUID
  /// The record to which the file belongs.
  public let record: UUID
  /// The cursor of the last change.
  public let cursor: SpaceCursor
  /// 0 if deleted.
  public let size: Int
  /// The wrapped key that encrypts the file; nil if deleted.
  public let key: ByteBuffer?

  public var isDeleted: Bool { key == nil }

  public init(_ id: UUID, of record: UUID, at cursor: SpaceCursor, size: Int, key: ByteBuffer?) {
    self.id = id
    self.record = record
    self.cursor = cursor
    self.size = size
    self.key = key
  }
}

/// The wrapped key of a record or file.
public struct StoredKey: Hashable, Sendable {
  public let id: UUID
  /// The cursor of the last change.
  public let cursor: SpaceCursor
  public let key: ByteBuffer
}

/// The random key of an epoch, encrypted for one member.
public struct KeyShare: Hashable, Codable, Sendable {
  /// The DID of the member.
  public let member: String
  public let key: ByteBuffer

  public init(for member: String, _ key: ByteBuffer) {
    self.member = member
    self.key = key
  }
}

/// An entry of a pull.
public enum SpaceEntry: Hashable, Sendable {
  case record(StoredRecord)
  case member(StoredMember)
  case file(StoredFile)
}

/// An invitation in a mailbox.
public struct StoredInvitation: Hashable, Sendable {
  public let id: UUID
  /// The encrypted invitation.
  public let payload: String
  /// In milliseconds since 1970.
  public let created: Int64
  /// In milliseconds since 1970.
  public let expires: Int64
}

/// A signing key for federation.
public struct StoredFederationKey: Hashable, Sendable {
  /// A URL.
  public let id: String
  /// The Ed25519 public key.
  public let publicKey: ByteBuffer
  /// The encrypted private key.
  public let sealedPrivateKey: ByteBuffer
  /// True if the server signs with it.
  public let isPrimary: Bool
  /// False if deactivated.
  public let isActive: Bool
}

/// A deleted file whose bytes still have to be removed.
public struct PendingPurge: Hashable, Sendable {
  public let space: SpaceID
  public let file: UUID
  /// The time of deletion, in milliseconds since 1970.
  public let deleted: Int64
  /// The time until which an upload may replace the bytes, or 0.
  public let claimedUntil: Int64

  /// The milliseconds that an upload has to replace the bytes and record its file.
  static let claimDuration: Int64 = 120_000
  /// The milliseconds for which the bytes stay after a claim has expired.
  public static let delayAfterClaim: Int64 = 24 * 3_600_000
}
