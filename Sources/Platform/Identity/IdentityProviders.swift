public import Core
import Crypto
import HTTP
public import HTTPClient
import JSON
public import Observability
public import Runtime

/// A user for whom an identity provider vouches. That alone gives the user no rights.
public struct ProviderUser: Sendable {
  /// `ISSUER#SUB`, because the claim `sub` is unique only within one issuer.
  public let subject: String
  /// The last second since 1970 at which the user's token is valid.
  public let expires: Int64
  /// The verified claims of the token, as a JSON object.
  public let claims: ByteBuffer

  public init(subject: String, expires: Int64, claims: ByteBuffer) {
    self.subject = subject
    self.expires = expires
    self.claims = claims
  }

  public static let subjectForm =
    "the URL of an issuer without a final slash, # and the claim sub, as in https://login.example.com#anna, or #* for all users"

  /// The URL of the issuer in a subject; nil if no user can have the subject.
  public static func issuer(ofSubject subject: String) -> String? {
    let parts = subject.utf8.split(separator: UInt8(ascii: "#"), maxSplits: 1)
    guard parts.count == 2, subject.hasPrefix("https://") || subject.hasPrefix("http://"),
      parts[0].last != UInt8(ascii: "/")
    else { return nil }
    return String(parts[0])
  }
}

/// An application that is registered with a provider.
public struct OpenIDClient: Sendable {
  public let issuer: TrustedIssuer
  let id: String
  /// Nil for a public client.
  let secret: String?

  /// - Parameter credentials: `ID` or `ID:SECRET`.
  public init(_ credentials: String, at issuer: TrustedIssuer) {
    let parts = credentials.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false).map(
      String.init)
    self.issuer = issuer
    id = parts[0]
    secret = parts.dropFirst().first
  }
}

/// The secrets of one sign-in by an authorization code with PKCE (RFC 7636).
public struct CodeRequest: Codable, Sendable {
  /// Ties the provider's response to the browser that has begun the sign-in.
  public let state: String
  let nonce, verifier, callback: String

  /// - Parameter callback: the URL to which the provider sends the browser back.
  public init(callback: String) {
    func random() -> String { Base64.url.encode(SecureRandom.bytes(count: 32).readable) }
    state = random()
    nonce = random()
    verifier = random()
    self.callback = callback
  }
}

/// Verifies the tokens of OpenID providers, and signs browsers in through these providers.
public final class IdentityProviders: Sendable {
  private static let algorithms = ["RS256", "ES256"]
  private static let endpointsKept = Duration.seconds(300)

  private let policy: TokenPolicy
  private let keys: IssuerKeyRing
  private let http: HTTPClient
  private let time: any TimeSource
  private let logger: Logger
  private let known = LockedValue<[TrustedIssuer: (endpoints: ProviderEndpoints, at: MonotonicInstant)]>([:])

  public init(
    _ policy: TokenPolicy, keys: IssuerKeyRing, client: HTTPClient, time: any TimeSource, logger: Logger
  ) {
    self.policy = policy
    self.keys = keys
    http = client
    self.time = time
    self.logger = logger
  }

  /// The user of a bearer token; nil if the text is not a valid token of a provider.
  ///
  /// - Throws: `.unavailable`.
  public func user(withToken text: String) async throws(AccessTokenError) -> ProviderUser? {
    guard let token = try? AccessToken(parsing: text, algorithms: Self.algorithms) else { return nil }
    do { return try await verify(token, by: policy) } catch {
      if error == .unavailable { throw error }
      logger.info(
        "token of an identity provider refused",
        [
          "cause": .error(error), "issuer": .string(String((token.claims.issuer ?? "").prefix(200))),
          "audiences": .string(String(token.claims.audiences.joined(separator: " ").prefix(200))),
        ])
      return nil
    }
  }

  private func verify(_ token: AccessToken, by policy: TokenPolicy) async throws(AccessTokenError)
    -> ProviderUser
  {
    let issuer = try policy.issuer(of: token)
    let key = try await keys.key(named: token.keyID, of: issuer)
    let verified = try policy.verify(token, key: key, now: time.wall.seconds)
    return ProviderUser(
      subject: "\(issuer.url)#\(verified.subject)", expires: verified.expires, claims: token.compact.payload)
  }

  // MARK: Browsers

  /// The provider's page on which the user signs in.
  public func authorizationURL(for request: CodeRequest, of client: OpenIDClient) async throws(ProviderError)
    -> String
  {
    guard let url = try await endpoints(of: client.issuer).authorization else {
      throw .unavailable("the provider's metadata has no usable authorization_endpoint")
    }
    let challenge = SHA256.hash(ByteBuffer(request.verifier)).withBytes { Base64.url.encode($0) }
    let query = Self.form([
      "response_type": "code", "scope": "openid", "client_id": client.id, "redirect_uri": request.callback,
      "state": request.state, "nonce": request.nonce, "code_challenge": challenge,
      "code_challenge_method": "S256",
    ])
    return url + (url.contains("?") ? "&" : "?") + query
  }

  /// Exchanges the code that a browser has brought back for an ID token, and returns the token's user.
  public func user(withCode code: String, for request: CodeRequest, of client: OpenIDClient)
    async throws(ProviderError) -> ProviderUser
  {
    guard let url = try await endpoints(of: client.issuer).token else {
      throw .unavailable("the provider's metadata has no usable token_endpoint")
    }
    var fields: HTTPFields = [
      "Content-Type": "application/x-www-form-urlencoded", "Accept": "application/json",
    ]
    var form = [
      "grant_type": "authorization_code", "code": code, "redirect_uri": request.callback,
      "code_verifier": request.verifier,
    ]
    if let secret = client.secret {
      let pair = ByteBuffer("\(PercentEncoding.encode(client.id)):\(PercentEncoding.encode(secret))")
      fields.append("Authorization", "Basic " + Base64.standard.encode(pair.readable))
    } else {
      form["client_id"] = client.id
    }
    let response = try await http.document(
      at: url, .post, fields: fields, body: .bytes(ByteBuffer(Self.form(form))))
    let text = (try? JSONValue(parsing: response.readable))?["id_token"]?.string ?? ""
    do throws(AccessTokenError) {
      let token = try AccessToken(parsing: text, algorithms: Self.algorithms)
      let nonce = try token.text(of: "nonce")
      let party = try token.text(of: "azp")
      guard nonce == request.nonce, party.isEmpty || party == client.id else { throw .invalid }
      return try await verify(token, by: TokenPolicy(issuers: [client.issuer], audiences: [client.id]))
    } catch {
      throw error == .unavailable
        ? .unavailable("\(error)") : .refused("the provider's ID token is refused, because \(error)")
    }
  }

  private func endpoints(of issuer: TrustedIssuer) async throws(ProviderError) -> ProviderEndpoints {
    if let last = known.withLock({ $0[issuer] }), time.monotonic.since(last.at) < Self.endpointsKept {
      return last.endpoints
    }
    let endpoints = try await http.endpoints(of: issuer)
    known.withLock { $0[issuer] = (endpoints, time.monotonic) }
    return endpoints
  }

  private static func form(_ fields: [String: String]) -> String {
    fields.map { "\($0.key)=\(PercentEncoding.encode($0.value))" }.sorted().joined(separator: "&")
  }
}
