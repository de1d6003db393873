import Core
import Crypto
public import JSON

/// The reason to reject an access token.
public enum AccessTokenError: Error, Equatable, Sendable {
  case missing
  /// Malformed, not signed by a known key of the issuer, for another audience, or without a required claim.
  case invalid
  case expired
  case untrusted
  /// The keys of the issuer cannot be fetched, so the token is neither valid nor invalid.
  case unavailable

  /// True if the user need not log in again: a new token or a later attempt can succeed.
  public var isTemporary: Bool { self == .expired || self == .unavailable }
}

extension AccessTokenError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .missing: "there is no token"
    case .invalid: "the token is invalid"
    case .expired: "the token has expired"
    case .untrusted: "the issuer of the token is not trusted"
    case .unavailable: "the keys of the token's issuer cannot be fetched"
    }
  }
}

/// An access token: a JWT (RFC 7519) of an identity provider.
///
/// It is decoded first, so that the keys of its issuer can be fetched. Its claims are unverified until
/// `TokenPolicy.verify` returns.
public struct AccessToken: Sendable {
  public static let bytesMaximum = 64 << 10

  /// The `kid` of the issuer's signing key.
  public let keyID: String
  let compact: CompactJWS
  let claims: Claims

  /// - Throws: `.missing` for an empty text, `.invalid` for anything but a JWT with a `kid` and one of the algorithms.
  public init(parsing text: String, algorithms: [String] = ["ES256"]) throws(AccessTokenError) {
    if text.isEmpty { throw .missing }
    let compact: CompactJWS
    do throws(CryptoError) {
      compact = try CompactJWS(parsing: text, bytesMaximum: Self.bytesMaximum)
    } catch {
      throw .invalid
    }
    guard algorithms.contains(compact.algorithm ?? ""), let keyID = compact.keyID else { throw .invalid }
    do throws(JSONError) {
      claims = try Claims(parsing: compact.payload.readable)
    } catch {
      throw .invalid
    }
    self.keyID = keyID
    self.compact = compact
  }

  /// A claim that RFC 7519 does not define; empty if it is missing or null.
  ///
  /// - Throws: `.invalid` if it is not a string.
  public func text(of claim: String) throws(AccessTokenError) -> String {
    guard let value = claims.others[claim] else { return "" }
    guard let text = value else { throw .invalid }
    return text
  }

  struct Claims {
    var issuer: String?
    var subject = ""
    var audiences: [String] = []
    var expires: Int64?
    var notBefore: Int64?
    /// The other claims that are not null; nil for one that is not a string.
    var others: [String: String?] = [:]
    var errors = ClaimErrors()

    init(parsing json: RawSpan) throws(JSONError) {
      var reader = try JSONReader(json, limits: .token, duplicateKeys: .refuse)
      try reader.beginObject()
      while try reader.nextKey() {
        if reader.textEquals("iss") {
          issuer = try reader.readTextClaim(&errors)
        } else if reader.textEquals("sub") {
          subject = try reader.readTextClaim(&errors) ?? ""
        } else if reader.textEquals("aud") {
          audiences = try reader.readListClaim(&errors)
        } else if reader.textEquals("exp") {
          expires = try reader.readTimeClaim(&errors)
        } else if reader.textEquals("nbf") {
          notBefore = try reader.readTimeClaim(&errors)
        } else {
          let name = reader.text
          var own = ClaimErrors()
          let text = try reader.readTextClaim(&own)
          if text != nil || own.hasWrongType { others[name] = .some(text) }
        }
      }
      try reader.finish()
    }
  }
}

/// Records claims of the wrong JSON type. Reading goes on, because the error of a token also depends on other
/// claims.
public struct ClaimErrors: Sendable {
  public fileprivate(set) var hasWrongType = false

  public init() {}
}

extension JSONReader {
  /// Reads a string claim; nil for null and other types.
  @_lifetime(self: copy self)
  public mutating func readTextClaim(_ errors: inout ClaimErrors) throws(JSONError) -> String? {
    if try peek() == .string { return try readString() }
    if try !readNullIfPresent() {
      errors.hasWrongType = true
      try skipValue()
    }
    return nil
  }

  /// Reads a claim in seconds since 1970; nil for null and other types.
  @_lifetime(self: copy self)
  public mutating func readTimeClaim(_ errors: inout ClaimErrors) throws(JSONError) -> Int64? {
    if try peek() == .number {
      let number = try readDecimal()
      if let seconds = number.int64 { return seconds }
      errors.hasWrongType = true
    } else if try !readNullIfPresent() {
      errors.hasWrongType = true
      try skipValue()
    }
    return nil
  }

  /// Reads a claim that is a string or a list of strings; empty for null and other types.
  @_lifetime(self: copy self)
  public mutating func readListClaim(_ errors: inout ClaimErrors) throws(JSONError) -> [String] {
    guard try peek() == .array else { return try readTextClaim(&errors).map { [$0] } ?? [] }
    var texts: [String] = []
    try beginArray()
    while try nextElement() {
      if try peek() == .string {
        texts.append(try readString())
      } else {
        errors.hasWrongType = true
        try skipValue()
      }
    }
    return texts
  }
}
