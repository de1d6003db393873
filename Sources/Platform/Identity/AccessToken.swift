import Core
import Crypto
import JSON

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

/// An access token: a JWT (RFC 7519) of an identity provider.
///
/// It is decoded first, so that the keys of its issuer can be fetched. Its claims are unverified until
/// `AccessPolicy.identity` returns.
public struct AccessToken: Sendable {
  public static let bytesMaximum = 64 << 10

  /// The `kid` of the issuer's signing key.
  public let keyID: String
  let compact: CompactJWS
  let claims: Claims

  /// - Throws: `.missing` for an empty text, `.invalid` for anything but a JWT signed by ES256 with a `kid`.
  public init(parsing text: String) throws(AccessTokenError) {
    if text.isEmpty { throw .missing }
    let compact: CompactJWS
    do throws(CryptoError) {
      compact = try CompactJWS(parsing: text, bytesMaximum: Self.bytesMaximum)
    } catch {
      throw .invalid
    }
    guard let keyID = compact.keyID else { throw .invalid }
    do throws(JSONError) {
      claims = try Claims(parsing: compact.payload.readable)
    } catch {
      throw .invalid
    }
    self.keyID = keyID
    self.compact = compact
  }

  struct Claims {
    var issuer: String?
    var subject = ""
    var audiences: [String] = []
    var expires: Int64?
    var notBefore: Int64?
    var clientID = ""
    var scope = ""
    var personalSpace = ""
    var did = ""
    var mailbox = ""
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
        } else if reader.textEquals("client_id") {
          clientID = try reader.readTextClaim(&errors) ?? ""
        } else if reader.textEquals("scope") {
          scope = try reader.readTextClaim(&errors) ?? ""
        } else if reader.textEquals("personal_space_id") {
          personalSpace = try reader.readTextClaim(&errors) ?? ""
        } else if reader.textEquals("did") {
          did = try reader.readTextClaim(&errors) ?? ""
        } else if reader.textEquals("mailbox_id") {
          mailbox = try reader.readTextClaim(&errors) ?? ""
        } else {
          try reader.skipValue()
        }
      }
      try reader.finish()
    }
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

/// Records claims of the wrong JSON type. Reading goes on, because the error of a token also depends on other
/// claims.
struct ClaimErrors {
  var hasWrongType = false
}

extension JSONReader {
  /// Reads a string claim; nil for null and other types.
  @_lifetime(self: copy self)
  mutating func readTextClaim(_ errors: inout ClaimErrors) throws(JSONError) -> String? {
    if try peek() == .string { return try readString() }
    if try !readNullIfPresent() {
      errors.hasWrongType = true
      try skipValue()
    }
    return nil
  }

  /// Reads a claim in seconds since 1970; nil for null and other types.
  @_lifetime(self: copy self)
  mutating func readTimeClaim(_ errors: inout ClaimErrors) throws(JSONError) -> Int64? {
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
  mutating func readListClaim(_ errors: inout ClaimErrors) throws(JSONError) -> [String] {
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
