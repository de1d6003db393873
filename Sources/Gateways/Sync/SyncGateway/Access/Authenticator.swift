import Core
public import Crypto
public import HTTPClient
public import Identity
public import Observability
public import Runtime
public import Sync
public import SyncProtocol

/// Verifies access tokens with the keys of their issuers.
public struct Authenticator: Sendable {
  private let policy: AccessPolicy
  public let keyRing: IssuerKeyRing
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
    keyRing = IssuerKeyRing(
      issuers, timing: timing, in: directory, client: client, on: group, time: time, logger: logger,
      metrics: metrics)
  }

  public func identity(of text: String) async throws(AccessTokenError) -> Identity {
    let token = try AccessToken(parsing: text)
    let issuer = try policy.issuer(of: token)
    if let keys = ownKeys[issuer] {
      return try policy.identity(in: token, key: keys[token.keyID], now: time.wall.seconds)
    }
    let key = try await keyRing.key(named: token.keyID, of: issuer)
    return try policy.identity(in: token, key: key, now: time.wall.seconds)
  }
}

/// The sync server's rules for access tokens: those of `TokenPolicy`, and the claims that describe a user of an application.
public struct AccessPolicy: Sendable {
  private let tokens: TokenPolicy
  private let personalSpaces: PersonalSpacePolicy

  public init(
    issuers: [TrustedIssuer], audiences: [String] = [],
    personalSpaces: PersonalSpacePolicy = .verify([.betterbase])
  ) {
    tokens = TokenPolicy(issuers: issuers, audiences: audiences)
    self.personalSpaces = personalSpaces
  }

  /// - Throws: `.untrusted`.
  public func issuer(of token: AccessToken) throws(AccessTokenError) -> TrustedIssuer {
    try tokens.issuer(of: token)
  }

  /// Verifies a token as `TokenPolicy.verify` does, and returns the identity that it proves.
  public func identity(
    in token: AccessToken, key: PublicKey?, now: Int64
  ) throws(AccessTokenError) -> Identity {
    _ = try issuer(of: token)
    // These come first, because a claim of the wrong type makes a token invalid even if it has also expired.
    let client = try token.text(of: "client_id")
    let scope = try token.text(of: "scope")
    let did = try token.text(of: "did")
    let mailbox = try token.text(of: "mailbox_id")
    let space = try token.text(of: "personal_space_id")
    let verified = try tokens.verify(token, key: key, now: now)
    if client.isEmpty { throw .invalid }
    return Identity(
      issuer: verified.issuer, user: verified.subject, client: client,
      personalSpace: personalSpaces.space(
        claimed: space, issuer: verified.issuer, user: verified.subject, client: client),
      did: did, mailbox: mailbox.isEmpty ? nil : mailbox, scopes: AccessScopes(parsing: scope),
      expires: verified.expires)
  }
}

extension AccessTokenError {
  /// The reason to close a WebSocket with, and the `error` of `token.refresh`. Clients compare some of the
  /// texts.
  public var text: String {
    switch self {
    case .missing: "missing auth token"
    case .invalid: "invalid auth token"
    case .expired: "expired auth token"
    case .untrusted: "untrusted auth issuer"
    case .unavailable: "auth issuer unavailable"
    }
  }

  /// The `error` of an HTTP response with status 401.
  public var httpText: String {
    switch self {
    case .missing: "missing authorization token"
    case .invalid: "invalid token"
    case .expired: "token has expired"
    case .untrusted: "untrusted token issuer"
    case .unavailable: "token issuer unavailable"
    }
  }

  /// The `error` of `token.refresh` for the token of another user.
  public static let identityMismatchText = "token identity mismatch"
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
