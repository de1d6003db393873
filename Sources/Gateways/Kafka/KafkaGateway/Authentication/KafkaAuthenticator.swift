import Core
import Crypto
import KafkaProtocol
public import Log

/// The accounts of Kafka clients: the access tokens of the event log, with their names as users and the tokens as
/// passwords.
public final class KafkaAuthenticator: Sendable {
  private struct User: Sendable {
    let rights: LogAccess.Rights
    let sha256: SCRAM.Credentials<SHA256>
    let sha512: SCRAM.Credentials<SHA512>
  }

  /// A user of an identity provider.
  public struct TokenIdentity: Sendable {
    public let subject: String
    /// In seconds since 1970.
    public let expires: Int64

    public init(subject: String, expires: Int64) { (self.subject, self.expires) = (subject, expires) }
  }

  /// Verifies a token of an identity provider; nil if it is refused.
  public typealias TokenVerifier = @Sendable (String) async -> TokenIdentity?

  let access: LogAccess
  private let verifyToken: TokenVerifier?
  private let users: [String: User]
  /// Credentials of users that do not exist, whose passwords nobody knows. Checking them takes as long as others.
  private let unknown256 = SCRAM.Credentials<SHA256>(password: KafkaAuthenticator.nonce)
  private let unknown512 = SCRAM.Credentials<SHA512>(password: KafkaAuthenticator.nonce)
  /// For the salts of users that do not exist. They never change, as those of real users.
  private let saltKey = SecureRandom.bytes(count: 32)

  /// - Parameters:
  ///   - tokens: the tokens of `access`, by their names.
  ///   - verifyToken: nil if there is no identity provider.
  public init(_ access: LogAccess, tokens: [String: String], verifyToken: TokenVerifier? = nil) {
    var access = access
    access.servesNodes = false
    access.reserved.internalTopics.formUnion(KafkaBroker.internalTopics)
    self.access = access
    self.verifyToken = verifyToken
    var users: [String: User] = [:]
    for (name, token) in tokens {
      guard let rights = access.rights(ofToken: token) else { continue }
      users[name] = User(
        rights: rights, sha256: SCRAM.Credentials(password: token), sha512: SCRAM.Credentials(password: token)
      )
    }
    self.users = users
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
    guard let text = String(validating: message) else { return nil }
    do throws(SCRAM.Failure) {
      switch exchange {
      case .begins(.plain):
        guard let rights = plain(text) else { return nil }
        return (.succeeded(rights, expires: nil), "")
      case .begins(.oauthBearer):
        // After a refusal the client sends one more message, which is refused with an error.
        return await bearer(text) ?? (.refused, #"{"status":"invalid_token"}"#)
      case .begins(.scramSHA256):
        let next = try SCRAM.Exchange(text, serverNonce: Self.nonce) { [self] in
          users[$0]?.sha256 ?? unknown(unknown256, $0)
        }
        return (.scramSHA256(next), next.serverFirst)
      case .begins(.scramSHA512):
        let next = try SCRAM.Exchange(text, serverNonce: Self.nonce) { [self] in
          users[$0]?.sha512 ?? unknown(unknown512, $0)
        }
        return (.scramSHA512(next), next.serverFirst)
      case .scramSHA256(let exchange):
        let reply = try exchange.finish(text)
        return users[exchange.user].map { (.succeeded($0.rights, expires: nil), reply) }
      case .scramSHA512(let exchange):
        let reply = try exchange.finish(text)
        return users[exchange.user].map { (.succeeded($0.rights, expires: nil), reply) }
      case .succeeded, .refused: return nil
      }
    } catch {
      return nil
    }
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
      let identity = await verifyToken?(String(part.dropFirst(prefix.count))),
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
    let (name, key) = (ByteBuffer(user), saltKey)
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
  case scramSHA256(SCRAM.Exchange<SHA256>)
  case scramSHA512(SCRAM.Exchange<SHA512>)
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

  /// Limit of requests from clients that are not authenticated.
  static let requestBytesMaximum = 64 << 10
}
