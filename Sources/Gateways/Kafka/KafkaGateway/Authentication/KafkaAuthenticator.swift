import Core
import Crypto
public import EventLog
public import Identity
import KafkaProtocol
import Runtime

/// Signs Kafka clients in as principals, with their names as users and their tokens as passwords.
public final class KafkaAuthenticator: Sendable {
  private struct User: Sendable {
    let entry: PrincipalTable.Entry
    let sha256: SCRAM.Credentials<SHA256>
    let sha512: SCRAM.Credentials<SHA512>

    /// Nil if this node does not know the principal's token.
    init?(_ entry: PrincipalTable.Entry) {
      guard let token = entry.principal.token else { return nil }
      let password = token.withUnsafeBytes { String(decoding: $0, as: UTF8.self) }
      self.entry = entry
      sha256 = SCRAM.Credentials(password: password)
      sha512 = SCRAM.Credentials(password: password)
    }
  }

  /// Verifies a token of an identity provider; nil if it is refused.
  public typealias TokenVerifier = @Sendable (String) async throws -> ProviderUser?

  let access: LogAccess
  private let verifyToken: TokenVerifier?
  /// SCRAM's keys exist only in memory: the stored key and one recorded exchange are enough for an attacker to sign in.
  private let users = LockedValue<[String: User]>([:])
  /// Credentials of users that do not exist, whose passwords nobody knows. Checking them takes as long as others.
  private let unknown256 = SCRAM.Credentials<SHA256>(password: KafkaAuthenticator.nonce)
  private let unknown512 = SCRAM.Credentials<SHA512>(password: KafkaAuthenticator.nonce)
  /// For the salts of users that do not exist. They never change, as those of real users.
  private let saltKey = SecureRandom.bytes(count: 32)

  /// - Parameter verifyToken: nil if there is no identity provider.
  public init(_ access: LogAccess, verifyToken: TokenVerifier? = nil) {
    var access = access
    access.reserved.internalTopics.formUnion(KafkaBroker.internalTopics)
    self.access = access
    self.verifyToken = verifyToken
    // Deriving keys takes milliseconds. If that happened at a first sign-in, its duration would reveal that the user exists.
    access.principals.observe { [users] table in
      let known = users.withLock { $0 }
      var current: [String: User] = [:]
      for entry in table.clients {
        let name = entry.principal.name
        current[name] = known[name]?.entry === entry ? known[name] : User(entry)
      }
      users.withLock { $0 = current }
    }
  }

  /// The state of a new connection.
  ///
  /// - Parameters:
  ///   - isPrivate: the connection is encrypted, or does not leave the machine.
  ///   - certificate: the names in the client's certificate, the subject first.
  func begin(isPrivate: Bool, certificate: [String] = []) -> AuthenticationState {
    let rights = access.rights(ofCertificate: certificate) ?? access.anonymousRights
    // Passwords and tokens are only accepted where nobody else can read them.
    let mechanisms = Mechanism.allCases.filter { mechanism in
      switch mechanism {
      case .scramSHA256, .scramSHA512: true
      case .plain: isPrivate
      case .oauthBearer: isPrivate && verifyToken != nil
      }
    }
    return AuthenticationState(
      rights: rights, certificate: certificate.first, mechanisms: mechanisms,
      isComplete: rights.allows(.describe, on: .cluster))
  }

  // MARK: Mechanisms

  enum Mechanism: String, CaseIterable, Sendable {
    case scramSHA512 = "SCRAM-SHA-512"
    case scramSHA256 = "SCRAM-SHA-256"
    /// The password is sent as it is.
    case plain = "PLAIN"
    /// A token of an identity provider.
    case oauthBearer = "OAUTHBEARER"
  }

  /// The next step of an exchange; nil if the client is refused.
  func step(_ exchange: SASLExchange, _ message: ByteBuffer) async -> (SASLExchange, reply: String)? {
    guard let text = String(validating: message), !CombiningMarks.exceedLimit(in: text) else { return nil }
    do {
      switch exchange {
      case .begins(.plain):
        guard let rights = plain(text) else { return nil }
        return (.succeeded(rights, expires: nil), "")
      case .begins(.oauthBearer):
        // After a refusal the client sends one more message, which is refused with an error.
        return await bearer(text) ?? (.refused, #"{"status":"invalid_token"}"#)
      case .begins(.scramSHA256):
        let (next, entry) = try beginSCRAM(text, \.sha256, unknown256)
        return (.scramSHA256(next, entry), next.serverFirst)
      case .begins(.scramSHA512):
        let (next, entry) = try beginSCRAM(text, \.sha512, unknown512)
        return (.scramSHA512(next, entry), next.serverFirst)
      case .scramSHA256(let exchange, let entry): return succeed(entry, reply: try exchange.finish(text))
      case .scramSHA512(let exchange, let entry): return succeed(entry, reply: try exchange.finish(text))
      case .succeeded, .refused: return nil
      }
    } catch {
      return nil
    }
  }

  private func beginSCRAM<Function>(
    _ text: String, _ credentials: KeyPath<User, SCRAM.Credentials<Function>>,
    _ nobody: SCRAM.Credentials<Function>
  ) throws(SCRAM.Failure) -> (SCRAM.Exchange<Function>, PrincipalTable.Entry?) {
    var user: User?
    let exchange = try SCRAM.Exchange(text, serverNonce: Self.nonce) { name in
      user = users.withLock { $0[name] }
      return user?[keyPath: credentials] ?? unknown(nobody, name)
    }
    return (exchange, user?.entry)
  }

  private func succeed(_ entry: PrincipalTable.Entry?, reply: String) -> (SASLExchange, reply: String)? {
    guard let entry, !entry.isRevoked else { return nil }
    return (.succeeded(access.rights(of: entry), expires: nil), reply)
  }

  /// The message is `authorization id NUL user NUL password`.
  private func plain(_ text: String) -> LogAccess.Rights? {
    let parts = text.split(separator: "\0", omittingEmptySubsequences: false).map(String.init)
    guard parts.count == 3, parts[0].isEmpty || parts[0] == parts[1],
      let rights = access.rights(ofToken: parts[2]),
      rights.name == parts[1]
    else { return nil }
    return rights
  }

  /// The message is a header of GS2 and `auth=Bearer TOKEN`, with the byte 1 after each part (RFC 7628).
  private func bearer(_ text: String) async -> (SASLExchange, reply: String)? {
    let prefix = "auth=bearer "
    let parts = text.split(separator: "\u{1}", omittingEmptySubsequences: false)
    guard text.hasPrefix("n,"),
      let part = parts.dropFirst().first(where: { $0.lowercased().hasPrefix(prefix) }),
      let identity = try? await verifyToken?(String(part.dropFirst(prefix.count))),
      let rights = access.rights(ofSubject: identity.subject)
    else { return nil }
    return (.succeeded(rights, expires: identity.expires), "")
  }

  private static var nonce: String {
    let bytes = SecureRandom.bytes(count: 18)
    return Base64.standard.encode(bytes.readable)
  }

  private func unknown<Function>(
    _ credentials: SCRAM.Credentials<Function>, _ user: String
  ) -> SCRAM.Credentials<Function> {
    let name = ByteBuffer(user)
    let key = saltKey
    let code = HMAC<SHA256>.code(of: name.readable, key: key.readable)
    var credentials = credentials
    credentials.salt = code.withBytes { ByteBuffer(copying: $0) }.slice(from: 0, count: 16)
    return credentials
  }
}

/// A SASL exchange on a connection.
enum SASLExchange: Sendable {
  /// The client has named its mechanism.
  case begins(KafkaAuthenticator.Mechanism)
  /// With the principal whose password is being checked, since its name may be another's by the end; nil for an unknown user.
  case scramSHA256(SCRAM.Exchange<SHA256>, PrincipalTable.Entry?)
  case scramSHA512(SCRAM.Exchange<SHA512>, PrincipalTable.Entry?)
  /// - Parameter expires: when the client has to authenticate again, in seconds since 1970.
  case succeeded(LogAccess.Rights, expires: Int64?)
  case refused
}

/// The identity of a client, as far as it is known.
struct AuthenticationState: Sendable {
  /// The rights of the client, or those of all clients while it is unknown.
  var rights: LogAccess.Rights
  /// The subject of the client's certificate.
  let certificate: String?
  /// The user of the last SASL exchange.
  var user: String?
  /// The offered mechanisms.
  let mechanisms: [KafkaAuthenticator.Mechanism]
  /// When the client has to authenticate again, in seconds since 1970.
  var expires: Int64?
  /// True if the client may use other calls than those that authenticate it.
  var isComplete: Bool
  var exchange: SASLExchange?
  /// True once the client was refused. The connection is then closed after the response.
  var hasFailed = false

  /// False as long as the client is unknown, and again once its principal is revoked.
  var isAdmitted: Bool { isComplete && !rights.isRevoked }

  /// Limit of requests from clients that are not authenticated.
  static let requestBytesMaximum = 64 << 10
}
