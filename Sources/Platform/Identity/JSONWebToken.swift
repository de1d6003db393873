import Core
public import Crypto
public import JSON

/// A JSON Web Token (RFC 7519) that is signed with a shared secret.
///
/// Its claims are not to be trusted before `isSigned` and `isCurrent` have returned true.
public struct JSONWebToken: Sendable {
  public typealias Algorithm = CompactJWS.MAC

  /// The longest token that is parsed, in bytes.
  public static let bytesMaximum = 16 << 10

  public let claims: JSONObject
  private let compact: CompactJWS

  /// Throws `.malformed` for an invalid token. The signature is not checked.
  public init(parsing text: String) throws(CryptoError) {
    let compact = try CompactJWS(parsing: text, bytesMaximum: Self.bytesMaximum)
    guard compact.signature != nil else { throw CompactJWS.malformed("the signature is not base64url") }
    let payload = compact.payload
    guard let claims = (try? JSONValue(parsing: payload.readable, limits: .token))?.object else {
      throw CompactJWS.malformed("the claims are not a JSON object")
    }
    self.claims = claims
    self.compact = compact
  }

  /// The algorithm of the token's header; nil unless it takes a shared secret.
  public var algorithm: Algorithm? { compact.algorithm.flatMap(Algorithm.init) }

  public func isSigned(with key: SecretBytes, by accepted: [Algorithm] = Algorithm.allCases) -> Bool {
    compact.isSigned(with: key, by: accepted)
  }

  /// Checks `nbf` and `exp` at a time in seconds since 1970. A missing claim is accepted, one that is not a
  /// number is refused.
  public func isCurrent(at seconds: Int64) -> Bool {
    if let end = claims["exp"] {
      guard let end = end.number?.double, Double(seconds) < end else { return false }
    }
    if let start = claims["nbf"] {
      guard let start = start.number?.double, Double(seconds) >= start else { return false }
    }
    return true
  }

  /// Returns a signed token.
  public static func sign(
    _ claims: JSONObject, with key: SecretBytes, by algorithm: Algorithm = .hs256
  ) -> String {
    CompactJWS.sign(.object(claims), with: key, by: algorithm)
  }
}
