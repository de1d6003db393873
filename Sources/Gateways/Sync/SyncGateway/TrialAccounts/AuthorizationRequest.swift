import Core
import Crypto
public import HTTP
import HTTPClient
import Runtime

/// The parameters with which an app sends a user to log in (RFC 6749, section 4.1.1) with PKCE (RFC 7636) and a key for
/// the user's keys.
public struct AuthorizationRequest: Equatable, Sendable {
  public enum Refusal: Error, Equatable, Sendable {
    /// To be shown to the user, because the app has no valid address.
    case shown(String)
    /// To be sent to the app.
    case redirected(to: String)
  }

  public static let clientBytesMaximum = 128
  static let textBytesMaximum = 1024

  public let client: String
  public let callback: AppCallback
  let scope: String
  /// The SHA-256 of the verifier, followed by the thumbprint of `recipient` if there is one, in base64url.
  let challenge: String
  /// The key to encrypt the user's keys for.
  let recipient: P256.PublicKey?

  public init(_ parameters: HTTPQuery) throws(Refusal) {
    let client = parameters["client_id"] ?? ""
    guard (1...Self.clientBytesMaximum).contains(client.utf8.count), !client.utf8.contains(0) else {
      throw .shown("client_id must have 1 to \(Self.clientBytesMaximum) bytes.")
    }
    let callback = try AppCallback(parameters)
    let scope = parameters["scope"] ?? ""
    guard scope.utf8.count <= Self.textBytesMaximum else {
      throw callback.refusal("invalid_scope", "scope is too long")
    }
    guard parameters["response_type"] == "code" else {
      throw callback.refusal("unsupported_response_type", "response_type must be code")
    }
    let challenge = parameters["code_challenge"] ?? ""
    guard parameters["code_challenge_method"] == "S256", challenge.utf8.count == 43 else {
      throw callback.refusal("invalid_request", "a code_challenge with the method S256 is required")
    }
    let recipient = try parameters["keys_jwk"].map { text throws(Refusal) in
      try Self.recipient(text, callback)
    }
    self.client = client
    self.callback = callback
    self.scope = scope
    self.challenge = challenge
    self.recipient = recipient
  }

  private static func recipient(
    _ text: String, _ callback: AppCallback
  ) throws(Refusal) -> P256.PublicKey {
    let jwk: JWK
    do {
      let json = try Base64.url.decode(text)
      jwk = try JWK(parsing: json.readable)
    } catch {
      throw callback.refusal("invalid_request", "keys_jwk is not a JWK in base64url: \(error)")
    }
    guard case .publicKey(.p256(let key)) = jwk.material else {
      throw callback.refusal("invalid_request", "keys_jwk is not a public P-256 key")
    }
    return key
  }

  /// Verifies that `verifier` comes from the app that sent the request.
  func isProven(by verifier: String) -> Bool {
    let thumbprint = recipient.flatMap { JWK(.publicKey(.p256($0))).thumbprint } ?? ""
    let hash = SHA256.hash(ByteBuffer(verifier + thumbprint)).withBytes { Base64.url.encode($0) }
    return constantTimeEqual(ByteBuffer(hash).readable, ByteBuffer(challenge).readable)
  }
}

/// The address to which a user returns after the login.
public struct AppCallback: Equatable, Sendable {
  /// `redirect_uri` as the app wrote it. It leads to this machine.
  public let url: String
  private let state: String

  init(_ parameters: HTTPQuery) throws(AuthorizationRequest.Refusal) {
    let url = parameters["redirect_uri"] ?? ""
    guard url.utf8.count <= AuthorizationRequest.textBytesMaximum, !url.contains("#"),
      LoopbackURL(url) != nil
    else {
      throw .shown(
        "redirect_uri must be an http or https URL on this computer, such as http://localhost:5173/.")
    }
    let state = parameters["state"] ?? ""
    guard state.utf8.count <= AuthorizationRequest.textBytesMaximum else {
      throw .shown("state is too long.")
    }
    self.url = url
    self.state = state
  }

  /// The URL with `parameters` and the state.
  func url(adding parameters: [(name: String, value: String)]) -> String {
    let query = (parameters + [("state", state)]).map { "\($0.name)=\(PercentEncoding.encode($0.value))" }
    return url + (url.contains("?") ? "&" : "?") + query.joined(separator: "&")
  }

  /// An error for the app (RFC 6749, section 4.1.2.1).
  func refusal(_ code: String, _ description: String) -> AuthorizationRequest.Refusal {
    .redirected(to: url(adding: [("error", code), ("error_description", description)]))
  }
}

/// An `http` or `https` URL whose host is this machine.
public struct LoopbackURL: Sendable {
  /// Scheme, host and port.
  public let origin: String

  public init?(_ text: String) {
    do {
      let url = try HTTPClientURL(text)
      guard Self.isLoopback(host: url.host) else { return nil }
      origin = "\(url.scheme.rawValue)://\(url.authority)"
    } catch {
      return nil  // malformed
    }
  }

  /// True for localhost and loopback addresses. Other names are not looked up: their owner could change the address.
  public static func isLoopback(host: String) -> Bool {
    host == "localhost" || IPAddress(host)?.isLoopback == true
  }
}
