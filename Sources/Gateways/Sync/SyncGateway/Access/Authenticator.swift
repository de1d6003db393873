import Core
public import Crypto
public import HTTPClient
public import Observability
public import Runtime
public import Sync
public import SyncProtocol

/// Verifies access tokens with the keys of their issuers.
public struct Authenticator: Sendable {
  private let policy: AccessPolicy
  private let sources: [TrustedIssuer: IssuerKeySource]
  /// Keys of issuers in this process.
  private let ownKeys: [TrustedIssuer: IssuerKeys]
  private let time: any TimeSource

  /// - Parameters:
  ///   - issuers: the issuers of the policy, except those in `ownKeys`.
  ///   - ownKeys: issuers whose keys are known and do not change.
  ///   - timing: intervals for fetching their keys.
  ///   - directory: keeps their last keys.
  public init(
    _ policy: AccessPolicy, issuers: [TrustedIssuer], ownKeys: [TrustedIssuer: IssuerKeys] = [:],
    timing: IssuerKeyCache.Timing = IssuerKeyCache.Timing(), in directory: IssuerKeyDirectory? = nil,
    client: HTTPClient, on group: EventLoopGroup,
    time: any TimeSource, logger: Logger, metrics: MetricRegistry
  ) {
    self.policy = policy
    self.ownKeys = ownKeys
    self.time = time
    let fetches = metrics.counter(
      "varve_sync_issuer_key_fetches_total", help: "Requests for the keys of identity providers.",
      labels: ["issuer", "outcome"])
    sources = Dictionary(
      issuers.map { issuer in
        let source = IssuerKeySource(
          issuer, timing: timing, in: directory, client: client, on: group, time: time,
          logger: logger, fetches: fetches)
        return (issuer, source)
      }, uniquingKeysWith: { first, _ in first })
  }

  /// Reads the keys that an earlier process stored. To be called before the first token is verified.
  public func restoreKeys() async { for source in sources.values { await source.restore() } }

  public func identity(of text: String) async throws(AccessTokenError) -> Identity {
    let token = try AccessToken(parsing: text)
    let issuer = try policy.issuer(of: token)
    if let keys = ownKeys[issuer] {
      return try policy.identity(in: token, key: keys[token.keyID], now: time.wall.seconds)
    }
    guard let source = sources[issuer] else { throw .untrusted }
    switch await source.key(named: token.keyID) {
    case .key(let key): return try policy.identity(in: token, key: key, now: time.wall.seconds)
    case .absent: throw .invalid
    case .unavailable: throw .unavailable
    }
  }
}

/// The rules for accepting access tokens.
///
/// The rules have a fixed order, because clients act on the first error: they renew an expired token, but end
/// the session for an invalid one.
public struct AccessPolicy: Sendable {
  /// Tolerance for a `nbf` in the future, when the issuer's clock is ahead.
  public static let clockLeadSecondsMaximum: Int64 = 60

  /// By URL.
  private let issuers: [String: TrustedIssuer]
  /// Accepted audiences; empty to accept any.
  private let audiences: Set<String>
  private let personalSpaces: PersonalSpacePolicy

  public init(
    issuers: [TrustedIssuer], audiences: [String] = [],
    personalSpaces: PersonalSpacePolicy = .verify([.betterbase])
  ) {
    self.issuers = Dictionary(issuers.map { ($0.url, $0) }) { first, _ in first }
    self.audiences = Set(audiences)
    self.personalSpaces = personalSpaces
  }

  /// - Throws: `.untrusted`.
  public func issuer(of token: AccessToken) throws(AccessTokenError) -> TrustedIssuer {
    guard let name = token.claims.issuer, let issuer = issuers[TrustedIssuer.normalize(name)] else {
      throw .untrusted
    }
    return issuer
  }

  /// Verifies a token and returns the identity that it proves.
  ///
  /// - Parameters:
  ///   - key: the key that `issuer(of: token)`, and no other issuer, publishes as `token.keyID`; nil if there is none.
  ///   - now: seconds since 1970.
  public func identity(
    in token: AccessToken, key: P256.PublicKey?, now: Int64
  ) throws(AccessTokenError) -> Identity {
    _ = try issuer(of: token)
    let claims = token.claims
    guard let key, token.compact.isSigned(by: key), !claims.errors.hasWrongType else { throw .invalid }
    guard let expires = claims.expires else { throw .invalid }
    if now > expires { throw .expired }
    if let start = claims.notBefore, start > now + Self.clockLeadSecondsMaximum { throw .invalid }
    guard audiences.isEmpty || !audiences.isDisjoint(with: claims.audiences) else { throw .invalid }
    guard let issuer = claims.issuer, !claims.subject.isEmpty, !claims.clientID.isEmpty else {
      throw .invalid
    }
    return Identity(
      issuer: issuer, user: claims.subject, client: claims.clientID,
      personalSpace: personalSpaces.space(
        claimed: claims.personalSpace, issuer: issuer, user: claims.subject, client: claims.clientID),
      did: claims.did, mailbox: claims.mailbox.isEmpty ? nil : claims.mailbox,
      scopes: AccessScopes(parsing: claims.scope), expires: expires)
  }
}

/// An identity provider whose access tokens are accepted.
public struct TrustedIssuer: Hashable, Sendable {
  /// Without trailing slashes.
  public let url: String
  /// The URL of its JWKS.
  public let keysURL: String

  /// - Parameter keysURL: nil for `/.well-known/jwks.json` under `url`.
  public init(url: String, keysURL: String? = nil) {
    self.url = Self.normalize(url)
    self.keysURL = keysURL ?? "\(self.url)/.well-known/jwks.json"
  }

  /// Removes trailing slashes, which do not distinguish issuers.
  static func normalize(_ url: String) -> String {
    guard url.utf8.last == UInt8(ascii: "/") else { return url }
    var trimmed = url[...]
    while trimmed.utf8.last == UInt8(ascii: "/") { trimmed = trimmed.dropLast() }
    return String(trimmed)
  }
}

/// The policy for the `personal_space_id` claim, in which an issuer could name the space of another issuer's
/// user.
public enum PersonalSpacePolicy: Equatable, Sendable {
  /// Accept an id that one of these namespaces derives for the user.
  case verify([SpaceNamespace])
  /// Accept any id: for trusted issuers that assign their own.
  case claim

  /// The personal space of a user; nil when the claim is missing, malformed or not accepted.
  public func space(claimed text: String, issuer: String, user: String, client: String) -> SpaceID? {
    guard let uuid = UUID(text) else { return nil }
    let claimed = SpaceID(uuid)
    guard case .verify(let namespaces) = self else { return claimed }
    // Some issuers write their URL both with and without a trailing slash.
    let names = Set([issuer, TrustedIssuer.normalize(issuer)])
    let isDerived = namespaces.contains { namespace in
      names.contains { namespace.personalSpace(issuer: $0, user: user, client: client) == claimed }
    }
    return isDerived ? claimed : nil
  }
}
