import AdminGateway
import CommandLine
import Core
package import Crypto
import Disk
import EventLog
import JSON
import Membership
import Node
import Runtime

package enum SignInMethod: String, Codable, CaseIterable, Sendable {
  case owner, link, token, provider, proxy
}

/// The reason why a browser has rights. Each request checks that it still holds.
package struct SessionGrant: Codable, Equatable, Sendable {
  let method: SignInMethod
  /// The name in the audit. That of a link or of a proxy's user has a colon, so no principal can have it.
  let actor: String
  /// Nil for a token, which has the rights of its principal.
  var right: ConsoleRight?
  /// The principal whose token was entered, or which has made the link.
  var principal: String?
  /// Changes with the token or the permission of that principal.
  var fingerprint: String?
  /// When that principal gave the grant.
  var issuedAtMs: Int64?

  static let owner = SessionGrant(method: .owner, actor: OperationRight.owner.rawValue, right: .node)
}

/// A browser's sign-in: the content of its cookie, and of a record in the topic of sessions. Times are seconds since 1970.
package struct Session: Codable, Equatable, Sendable {
  static let idleSeconds: Int64 = 12 * 3600
  static let lifeSeconds: Int64 = 30 * 86_400
  /// The node does not learn that a provider has locked a user out, so the user has to return to the provider after this time.
  static let providerLifeSeconds: Int64 = 12 * 3600
  /// The interval at which the use of a session is noted.
  static let renewalSeconds: Int64 = 600

  var id = Session.newID()
  let grant: SessionGrant
  var address: String
  let startedAt: Int64
  var usedAt: Int64
  var hasEnded = false

  static func newID() -> String { Hex.encode(SecureRandom.bytes(count: 8).readable) }

  func isOpen(at now: Int64) -> Bool {
    !hasEnded && usedAt > now - Self.idleSeconds && !hasOutlived(at: now)
  }

  func hasOutlived(at now: Int64) -> Bool {
    startedAt <= now - (grant.method == .provider ? Self.providerLifeSeconds : Self.lifeSeconds)
  }
}

/// The content of a sign-in link. The grant's actor is unique, and so identifies the link.
struct SignInLink: Codable {
  let grant: SessionGrant
  let expiresAt: Int64
}

/// The links that sign the node's owner in. Only the process that has made such a link knows it, so the link works exactly once even
/// while the log cannot record its use.
struct OwnerLinks {
  static let prefix = "owner."
  static let countMaximum = 64

  /// The oldest link is first.
  private var unused: [(secret: SecretBytes, expiresAt: Int64)] = []

  /// Returns the secret of a new link.
  mutating func issue(expiringAt expiresAt: Int64) -> String {
    let secret = Self.prefix + Hex.encode(SecureRandom.bytes(count: 32).readable)
    if unused.count == Self.countMaximum { unused.removeFirst() }
    unused.append((SecretBytes(utf8: secret), expiresAt))
    return secret
  }

  /// Returns true if the link was valid until this call.
  mutating func use(_ secret: String, at now: Int64) -> Bool {
    guard let index = unused.firstIndex(where: { $0.secret == SecretBytes(utf8: secret) }) else {
      return false
    }
    return now <= unused.remove(at: index).expiresAt
  }
}

/// The key that signs cookies and links. All nodes of a cluster have the same.
package struct ConsoleKey: Sendable {
  static let fileName = "console.key"
  static let byteCount = 32
  private static let signedBytesMaximum = 2048

  /// Keeps a signature that was made for one use from being valid for another.
  package enum Purpose: String {
    case cookie, link, csrf, principal, name, provider
  }

  private let secret: SecretBytes

  package init(_ secret: SecretBytes) { self.secret = secret }

  /// Reads the key, and creates it if it is missing, damaged or replaced. It blocks.
  init(of configuration: NodeConfiguration, isReplaced: Bool = false) throws {
    if configuration.isInCluster {
      secret = try ClusterDirectory(in: configuration.dataPath).sharedKey(for: "console")
      return
    }
    let files = LocalFileSystem()
    let path = configuration.dataPath / Self.fileName
    let isWhole = try files.exists(path) && files.status(of: path).bytes == Self.byteCount
    var bytes = isWhole ? try files.contents(of: path, bytesMaximum: Self.byteCount) : ByteBuffer()
    if isReplaced || [UInt8](bytes).allSatisfy({ $0 == 0 }) {
      bytes = SecureRandom.bytes(count: Self.byteCount)
      try files.replace(atomically: path, with: bytes)
    }
    secret = SecretBytes(copying: bytes.readable)
  }

  /// Cookies do not distinguish ports, so two nodes on one host need different names.
  var cookieName: String { "varve_\(code(of: "", for: .name).prefix(8))" }

  package func code(of text: String, for purpose: Purpose) -> String {
    HMAC<SHA256>.code(of: ByteBuffer("\(purpose.rawValue) \(text)").readable, key: secret).description
  }

  /// A token for the forms of a session. Each page gets another, so the sizes of compressed pages reveal nothing about it (BREACH).
  func csrfToken(of session: Session, salt: String = Session.newID()) -> String {
    salt + code(of: "\(salt.utf8.count) \(salt) \(session.id)", for: .csrf)
  }

  func accepts(csrfToken token: String, of session: Session) -> Bool {
    let codeLength = 64
    let salt = String(decoding: token.utf8.dropLast(codeLength), as: UTF8.self)
    return SecretBytes(utf8: token) == SecretBytes(utf8: csrfToken(of: session, salt: salt))
  }

  func fingerprint(of principal: Principal) -> String {
    String(code(of: principal.sessionTerms, for: .principal).prefix(32))
  }

  package func sign(_ value: some Encodable, for purpose: Purpose) throws -> String {
    let text = Base64.url.encode(ByteBuffer(try JSONValue(encoding: value).text()).readable)
    return "\(text).\(code(of: text, for: purpose))"
  }

  /// Returns nil unless `sign` has made the text. Nothing is parsed before the signature has been checked.
  package func verify<Value: Decodable>(_ signed: String, as type: Value.Type, for purpose: Purpose) -> Value?
  {
    guard signed.utf8.count <= Self.signedBytesMaximum else { return nil }
    let text = String(signed.prefix { $0 != "." })
    guard SecretBytes(utf8: signed) == SecretBytes(utf8: "\(text).\(code(of: text, for: purpose))") else {
      return nil
    }
    // Another release may have signed it. The user then signs in again.
    guard let json = try? Base64.url.decode(text) else { return nil }
    return try? JSONValue(parsing: json.readable).decoded(as: type)
  }
}

/// The session behind a caller. Its streams end with it.
struct ActiveSession: CallerSession {
  let session: Session
  let store: SessionStore
  /// The principal of the grant.
  let principal: PrincipalTable.Entry?
  let time: any TimeSource
  let isKeyReplaced: @Sendable () -> Bool

  var account: String? {
    session.grant.method == .owner ? nil : session.grant.principal ?? session.grant.actor
  }
  var hasEnded: Bool {
    principal?.isRevoked == true || store[session.id]?.hasEnded == true
      || session.hasOutlived(at: time.wall.seconds)
      || isKeyReplaced()
  }
}
