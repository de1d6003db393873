import Core
public import Crypto
import Identity
public import Sync
import SyncProtocol

/// The authenticated user of an application, or another server.
public struct Identity: Equatable, Sendable {
  /// The issuer as the token writes it.
  public var issuer: String
  /// The user's id at the issuer.
  public var user: String
  /// The id of the application.
  public var client: String
  /// The space that belongs to this user and application alone.
  public var personalSpace: SpaceID?
  /// The `did:key` that is the audience of the user's UCANs; empty when there is none.
  public var did: String
  /// The mailbox for invitations to the user, 64 hexadecimal digits; nil when the token has none.
  public var mailbox: String?
  public var scopes: AccessScopes
  /// The last second since 1970 at which the token is valid; nil for a server.
  public var expires: Int64?

  public init(
    issuer: String, user: String, client: String, personalSpace: SpaceID?, did: String, mailbox: String?,
    scopes: AccessScopes, expires: Int64?
  ) {
    self.issuer = issuer
    self.user = user
    self.client = client
    self.personalSpace = personalSpace
    self.did = did
    self.mailbox = mailbox
    self.scopes = scopes
    self.expires = expires
  }

  /// The identity of another server in stored events.
  public init(peer: PeerDomain) {
    let name = "federation:\(peer)"
    self.init(
      issuer: "https://\(peer)", user: name, client: name, personalSpace: SpaceID(ofPeer: peer.name),
      did: "did:web:\(peer)", mailbox: name, scopes: .sync, expires: nil)
  }

  /// Returns true if a token for `other` may replace one for this identity.
  public func isSame(as other: Identity) -> Bool {
    user.utf8.elementsEqual(other.user.utf8) && client.utf8.elementsEqual(other.client.utf8)
      && TrustedIssuer.normalize(issuer) == TrustedIssuer.normalize(other.issuer)
  }
}

/// The known OAuth scopes of an access token.
public struct AccessScopes: OptionSet, Sendable {
  public let rawValue: UInt8

  public init(rawValue: UInt8) { self.rawValue = rawValue }

  /// WebSocket connections, and the keys of records.
  public static let sync = AccessScopes(rawValue: 1)
  /// Files over HTTP, and their keys.
  public static let files = AccessScopes(rawValue: 2)

  /// Parses a `scope` claim. Scopes are case-sensitive.
  public init(parsing claim: String) {
    self = []
    for word in claim.unicodeScalars.split(whereSeparator: \.properties.isWhitespace) {
      switch Substring(word) {
      case "sync": insert(.sync)
      case "files": insert(.files)
      default: continue  // other servers' scopes
      }
    }
  }
}

/// Pseudonyms of users in the counters for rate limits.
public struct ActorPseudonyms: Sendable {
  private let key: HMAC<SHA256>

  public init(key: SecretBytes) { self.key = HMAC(key: key) }

  /// 64 hexadecimal digits, always the same for a user.
  public func name(issuer: String, user: String) -> String {
    key.code(of: ByteBuffer("\(issuer)\0\(user)").readable).description
  }
}

/// Pseudonyms of connections in presence notifications. They differ between spaces and, with a random secret,
/// between restarts.
public struct PresencePseudonyms: Sendable {
  private let key: HMAC<SHA256>

  public init(secret: SecretBytes = SecretBytes(randomCount: 32)) { key = HMAC(key: secret) }

  /// 32 hexadecimal digits.
  public func name(connection: String, space: SpaceID) -> String {
    String(key.code(of: ByteBuffer("\(connection)\0\(space)").readable).description.prefix(32))
  }
}
