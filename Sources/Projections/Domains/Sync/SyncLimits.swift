/// The limits of the sync protocol, which clients know as well.
public enum SyncLimits {
  /// Bytes of a frame that the server sends. Clients drop longer ones.
  public static let frameBytesMaximum = 4 << 20
  /// Bytes of a frame that an authenticated client sends. Clients push 50 records at once, of up to 1 MiB each, and the
  /// rewrapped keys of a space in one frame.
  public static let receivedFrameBytesMaximum = 64 << 20
  /// Bytes of the first frame, which has the access token.
  public static let firstFrameBytesMaximum = 128 << 10
  /// The nesting depth of CBOR maps and arrays in a frame.
  public static let nestingMaximum = 16
  /// The time for authentication, in seconds.
  public static let authenticationSeconds = 5
  /// The interval of keepalives, in seconds.
  public static let keepaliveSeconds = 30
  /// The lifetime of a connection, in seconds, ±10 %.
  public static let lifetimeSeconds = 3600
  /// Connections per user. Clients open many when a server was away for minutes.
  public static let connectionsPerMailboxMaximum = 1000
  /// Spaces per `subscribe` or `pull`.
  public static let subscribedSpacesMaximum = 1000
  /// Bytes of a user's presence data.
  public static let presenceBytesMaximum = 1024
  /// Bytes of an ephemeral event.
  public static let eventBytesMaximum = 4096
  /// Users with presence data per space.
  public static let presentMaximum = 100
  /// Records per push.
  public static let pushedRecordsMaximum = 100_000
  /// Bytes of all contents per push.
  public static let pushedBytesMaximum = 500 << 20
  /// Bytes of a record's content or of a membership entry. With the other fields of a chunk, it fits into a frame.
  public static let blobBytesMaximum = frameBytesMaximum - (4 << 10)
  /// Bytes of the payloads on a page of membership entries or invitations.
  public static let listedBytesMaximum = 3 << 20
  /// Bytes of a wrapped key.
  public static let wrappedKeyBytes = 44
  /// Bytes of an invitation, in UTF-8.
  public static let invitationBytesMaximum = 128 << 10
  /// The lifetime of an invitation, in days.
  public static let invitationDays = 7
  /// Invitations per user and hour.
  public static let invitationsPerHourMaximum = 100
  /// Entries of membership logs per user and hour. When a member is removed, clients write an entry for each of the others.
  public static let membershipEntriesPerHourMaximum = 5000
  /// Keys that a result repeats after the chunks. They fit into a frame.
  public static let repeatedKeysMaximum = 25_000
  /// Records, and files, of a space in which a current client begins an epoch. That client lists their keys in one frame and
  /// rewraps them in another, so it could never complete the epoch of a larger space.
  public static let rewrappedKeysMaximum = 24_000
  /// Members that get the random key of an epoch.
  public static let keySharesMaximum = 1000
  /// Bytes of that key, encrypted for one member.
  public static let keyShareBytesMaximum = 2048
  /// Bytes of a membership entry with which an invited user accepts or declines, for which the right to read is enough.
  public static let invitationReplyBytesMaximum = 128 << 10
  /// Bytes of a file.
  public static let fileBytesMaximum = 100 << 20

  /// Returns the page size for a requested `limit`.
  public static func invitations(asked limit: Int32?) -> Int {
    guard let limit, limit > 0 else { return 50 }
    return min(Int(limit), 200)
  }
}

/// The operator's policy for spaces. Only deciders use it, so that a change does not affect past events.
public struct SyncPolicy: Hashable, Sendable {
  /// True if keys in shared spaces must have a generation that is still accepted.
  public var enforcesKeyGenerations = true
  /// True if only the removal of a member changes the first key of a space. Clients also change it every 30 days, but clients
  /// of February could not read anything afterwards: they take the key in an invitation for the first one, and cannot get a random
  /// key. Spaces that have only current clients are exempt.
  public var refusesPeriodicRotation = true
  /// True if a generation is complete only when all keys have been rewrapped.
  public var requiresRewrappedKeys = false

  public init() {}
}
