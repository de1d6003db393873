public import Core
public import Crypto
public import Identity
import JSON
public import SyncProtocol

/// An identity provider for trying the sync server. Users log in by name, without a password.
///
/// It does no I/O: it responds to requests, and `TrialAccountsHandler` stores `document` when `users` has changed. All
/// keys are derived from one secret, so that a user has the same ones on each device.
public struct TrialAccounts: Sendable {
  public static let usersMaximum = 100
  public static let appsPerUserMaximum = 32
  /// Logins that an app has not completed yet.
  public static let codesMaximum = 100
  public static let codeSeconds: Int64 = 300
  public static let accessTokenSeconds: Int64 = 3600
  public static let refreshTokenSeconds: Int64 = 30 * 24 * 3600

  /// Constant, although the server may have other addresses: the ids of personal spaces are derived from it.
  public static let issuer = TrustedIssuer(url: "http://localhost:5379/accounts")
  /// The domain in the handles of users.
  static let domain = "localhost"

  struct Login: Sendable {
    let user: String
    let request: AuthorizationRequest
    let expires: Int64
  }

  /// The mailboxes of each user, by app.
  public internal(set) var users: [String: [String: String]]
  /// By authorization code.
  var logins: [String: Login] = [:]
  let secret: SecretBytes
  private let signingKey: P256.PrivateKey
  private let keyID: String
  private let options: Options

  public struct Options: Sendable {
    /// Derives the ids of personal spaces.
    public var namespace = SpaceNamespace.betterbase
    /// The `aud` of access tokens.
    public var audiences: [String] = []

    public init() {}
  }

  /// Accounts without users.
  public init(_ options: Options = Options()) throws {
    try self.init(secret: SecretBytes(randomCount: 32), users: [:], options)
  }

  init(
    secret: SecretBytes, users: [String: [String: String]], _ options: Options
  ) throws(CryptoError) {
    self.secret = secret
    self.users = users
    self.options = options
    signingKey = try P256.PrivateKey(scalar: Self.derive("signing key", from: secret))
    keyID = JWK(.publicKey(.p256(signingKey.publicKey))).thumbprint ?? ""
  }

  // MARK: Keys

  private static func derive(_ purpose: String, from secret: SecretBytes) -> SecretBytes {
    HMAC<SHA256>.code(of: ByteBuffer(purpose).readable, key: secret).withBytes { SecretBytes(copying: $0) }
  }

  /// The published signing key, as a JWK set.
  var keySet: JSONValue {
    JWKSet([JWK(.publicKey(.p256(signingKey.publicKey)), keyID: keyID, algorithm: "ES256", use: "sig")]).json
  }

  /// The keys that verify access tokens.
  public func issuerKeys() throws -> IssuerKeys {
    try IssuerKeys(parsing: ByteBuffer(keySet.text()).readable)
  }

  /// The key from which the app derives those for the user's records.
  private func encryptionKey(of user: String, in client: String) -> SecretBytes {
    Self.derive("encryption key\0\(user)\0\(client)", from: secret)
  }

  /// The key pair that identifies the user in an app.
  func keypair(of user: String, in client: String) throws(CryptoError) -> P256.PrivateKey {
    // All but one in 2^32 hashes are private keys.
    try P256.PrivateKey(scalar: Self.derive("app keypair\0\(user)\0\(client)", from: secret))
  }

  /// The user's keys in the form that apps read, encrypted for `recipient`.
  func encryptedKeys(
    of user: String, in client: String, for recipient: P256.PublicKey
  ) throws(CryptoError) -> String {
    let encryption = "sync-v1"
    let app = "app-keypair"
    let keys: JSONValue = [
      encryption: JWK(
        .symmetric(encryptionKey(of: user, in: client)), keyID: encryption, algorithm: "A256GCM"
      ).json,
      app: JWK(
        .privateKey(.p256(try keypair(of: user, in: client))), keyID: app, algorithm: "ES256"
      ).json,
    ]
    return try JSONWebEncryption.encrypt(ByteBuffer(keys.text()).readable, for: recipient)
  }

  // MARK: Tokens

  func accessToken(
    of user: String, in client: String, scope: String, now: Int64
  ) throws(CryptoError) -> String {
    let issuer = Self.issuer.url
    let space = options.namespace.personalSpace(issuer: issuer, user: user, client: client)
    var claims: [JSONObject.Member] = [
      .init(key: "iss", value: .string(issuer)), .init(key: "sub", value: .string(user)),
      .init(key: "client_id", value: .string(client)), .init(key: "scope", value: .string(scope)),
      .init(key: "personal_space_id", value: .string("\(space)")),
      .init(key: "did", value: .string("\(DIDKey(try keypair(of: user, in: client).publicKey))")),
      .init(key: "iat", value: .integer(now)),
      .init(key: "exp", value: .integer(now + Self.accessTokenSeconds)),
    ]
    if let mailbox = users[user]?[client] { claims.append(.init(key: "mailbox_id", value: .string(mailbox))) }
    if !options.audiences.isEmpty {
      claims.append(.init(key: "aud", value: .array(options.audiences.map { .string($0) })))
    }
    return try CompactJWS.sign(.object(JSONObject(claims)), with: signingKey, keyID: keyID)
  }

  /// Returns the user and the app of an access token.
  func identity(in token: String, now: Int64) throws(AccessTokenError) -> Identity {
    let token = try AccessToken(parsing: token)
    let policy = AccessPolicy(issuers: [Self.issuer])
    return try policy.identity(
      in: token, key: token.keyID == keyID ? .p256(signingKey.publicKey) : nil, now: now)
  }

  private var refreshKey: SecretBytes { Self.derive("refresh tokens", from: secret) }

  /// Refresh tokens contain their grant, so that none has to be stored.
  func refreshToken(of user: String, in client: String, scope: String, now: Int64) -> String {
    let claims = JSONObject([
      .init(key: "sub", value: .string(user)), .init(key: "client_id", value: .string(client)),
      .init(key: "scope", value: .string(scope)),
      .init(key: "exp", value: .integer(now + Self.refreshTokenSeconds)),
    ])
    return JSONWebToken.sign(claims, with: refreshKey)
  }

  /// Returns the user, the app and the scope of a refresh token; nil if it is invalid or has expired.
  func grant(in refreshToken: String, now: Int64) -> (user: String, client: String, scope: String)? {
    do {
      let token = try JSONWebToken(parsing: refreshToken)
      guard token.isSigned(with: refreshKey, by: [.hs256]), token.isCurrent(at: now),
        let user = token.claims["sub"]?.string, let client = token.claims["client_id"]?.string,
        let scope = token.claims["scope"]?.string, users[user] != nil
      else { return nil }
      return (user, client, scope)
    } catch {
      return nil  // malformed
    }
  }
}

/// The stored form: docs/reference/formats/trial-accounts.md.
extension TrialAccounts {
  public static let documentBytesMaximum = 4 << 20

  public init(parsing document: RawSpan, _ options: Options = Options()) throws(CryptoError) {
    func malformed(_ reason: String) -> CryptoError { .malformed(format: "trial accounts", reason: reason) }
    let json: JSONValue
    let secret: SecretBytes
    do {
      json = try JSONValue(parsing: document, limits: JSONLimits(depthMaximum: 8))
    } catch {
      throw malformed("\(error)")
    }
    guard json["version"] == 1 else { throw malformed("\"version\" is not 1") }
    guard let text = json["secret"]?.string, let entries = json["users"]?.object?.members else {
      throw malformed("\"secret\" or \"users\" is missing")
    }
    do {
      let bytes = try Base64.url.decode(text)
      secret = SecretBytes(copying: bytes.readable)
    } catch {
      throw malformed("\"secret\" is not base64url")
    }
    guard secret.count == 32 else { throw malformed("\"secret\" has not 32 bytes") }
    var users: [String: [String: String]] = [:]
    for entry in entries {
      guard Self.name(entry.key) == entry.key, let apps = entry.value.object?.members else {
        throw malformed("the user \"\(entry.key)\" is invalid")
      }
      var mailboxes: [String: String] = [:]
      for app in apps {
        guard let mailbox = app.value.string, Self.isMailbox(mailbox) else {
          throw malformed("a mailbox of \"\(entry.key)\" is invalid")
        }
        mailboxes[app.key] = mailbox
      }
      users[entry.key] = mailboxes
    }
    try self.init(secret: secret, users: users, options)
  }

  /// The content of the file.
  public var document: ByteBuffer {
    func object<Value>(_ values: [String: Value], _ json: (Value) -> JSONValue) -> JSONValue {
      let sorted = values.sorted { $0.key < $1.key }
      return .object(JSONObject(sorted.map { .init(key: $0.key, value: json($0.value)) }))
    }
    let json: JSONValue = [
      "version": 1, "secret": .string(secret.withBytes { Base64.url.encode($0) }),
      "users": object(users) { object($0) { .string($0) } },
    ]
    return ByteBuffer(json.text(style: .pretty(indent: 2)) + "\n")
  }

  /// The name of a user in its only form; nil if it is invalid.
  static func name(_ text: String) -> String? {
    let name = text.lowercased()
    func isAlphanumeric(_ byte: UInt8) -> Bool {
      (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte)
        || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
    }
    guard let first = name.utf8.first, isAlphanumeric(first), name.utf8.count <= 32,
      name.utf8.allSatisfy({ isAlphanumeric($0) || "._-".utf8.contains($0) })
    else { return nil }
    return name
  }

  static func isMailbox(_ text: String) -> Bool {
    text.utf8.count == 64
      && text.utf8.allSatisfy { byte in
        (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
          || (UInt8(ascii: "a")...UInt8(ascii: "f")).contains(byte)
      }
  }
}
