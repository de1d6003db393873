public import Crypto

/// An identity provider whose access tokens are accepted.
public struct TrustedIssuer: Hashable, Sendable {
  /// Without trailing slashes.
  public let url: String
  /// The URL of its JWKS; nil if OpenID's discovery finds that URL.
  public let keysURL: String?

  /// - Parameter keysURL: nil for `/.well-known/jwks.json` under `url`.
  public init(url: String, keysURL: String? = nil) {
    self.url = Self.normalize(url)
    self.keysURL = keysURL ?? "\(self.url)/.well-known/jwks.json"
  }

  public init(discovering url: String) {
    self.url = Self.normalize(url)
    keysURL = nil
  }

  /// Removes trailing slashes, which do not distinguish issuers.
  public static func normalize(_ url: String) -> String {
    guard url.utf8.last == UInt8(ascii: "/") else { return url }
    var trimmed = url[...]
    while trimmed.utf8.last == UInt8(ascii: "/") { trimmed = trimmed.dropLast() }
    return String(trimmed)
  }
}

/// The rules for accepting access tokens.
///
/// The rules have a fixed order, because clients act on the first error: they renew an expired token, but end
/// the session for an invalid one.
public struct TokenPolicy: Sendable {
  /// The claims of a valid token.
  public struct Verified: Sendable {
    /// The issuer as the token writes it.
    public let issuer: String
    public let subject: String
    /// The last second since 1970 at which the token is valid.
    public let expires: Int64
  }

  /// Tolerance for a `nbf` in the future, when the issuer's clock is ahead.
  public static let clockLeadSecondsMaximum: Int64 = 60

  /// By URL.
  private let issuers: [String: TrustedIssuer]
  /// Accepted audiences; empty to accept any.
  private let audiences: Set<String>

  public init(issuers: [TrustedIssuer], audiences: [String] = []) {
    self.issuers = Dictionary(issuers.map { ($0.url, $0) }) { first, _ in first }
    self.audiences = Set(audiences)
  }

  /// - Throws: `.untrusted`.
  public func issuer(of token: AccessToken) throws(AccessTokenError) -> TrustedIssuer {
    guard let name = token.claims.issuer, let issuer = issuers[TrustedIssuer.normalize(name)] else {
      throw .untrusted
    }
    return issuer
  }

  /// - Parameters:
  ///   - key: the key that `issuer(of: token)`, and no other issuer, publishes as `token.keyID`; nil if there is none.
  ///   - now: seconds since 1970.
  public func verify(_ token: AccessToken, key: PublicKey?, now: Int64) throws(AccessTokenError)
    -> Verified
  {
    _ = try issuer(of: token)
    let claims = token.claims
    guard let key, token.compact.isSigned(byIssuer: key), !claims.errors.hasWrongType else { throw .invalid }
    guard let expires = claims.expires else { throw .invalid }
    if now > expires { throw .expired }
    if let start = claims.notBefore, start > now + Self.clockLeadSecondsMaximum { throw .invalid }
    guard audiences.isEmpty || !audiences.isDisjoint(with: claims.audiences) else { throw .invalid }
    guard let issuer = claims.issuer, !claims.subject.isEmpty else { throw .invalid }
    return Verified(issuer: issuer, subject: claims.subject, expires: expires)
  }
}
