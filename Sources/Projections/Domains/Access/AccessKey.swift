import Core
public import Crypto
public import EventLog

/// The key from which a node derives the secrets of principals. It is not in the log.
///
/// A digest is enough to recognize a secret that a client sends. But in SCRAM and in TLS with a pre-shared key the client only proves
/// that it has the secret, and whatever can check such a proof also helps to forge one. So the log has a salt, which is useless
/// without this key, and the node computes the secret again.
public struct AccessKey: Sendable {
  public static let byteCount = 32

  private let keys: [HMAC<SHA256>]

  /// - Parameter ring: one or more keys. New secrets are derived from the first, and the others are those that it has replaced.
  public init(_ ring: SecretBytes) {
    keys = stride(from: 0, to: ring.count, by: Self.byteCount).map { start in
      HMAC(key: ring.withBytes { SecretBytes(copying: $0.extracting(start..<start + Self.byteCount)) })
    }
  }

  /// A new secret for a principal, as 64 hexadecimal digits, and the command that adds the principal with it.
  public func issue(_ principal: Principal, by grantor: Grantor) -> (secret: String, command: AccessCommand) {
    let salt = SecureRandom.bytes(count: 16)
    let secret = derive(principal.name, salt).description
    var principal = principal
    principal.digest = Principal.digest(ofToken: secret)
    return (secret, .add(principal, salt: salt, by: grantor))
  }

  /// A new secret for an existing principal, and the command that replaces the principal's secret.
  public func rotate(_ name: String, by grantor: Grantor) -> (secret: String, command: AccessCommand) {
    let salt = SecureRandom.bytes(count: 16)
    let secret = derive(name, salt).description
    return (secret, .rotate(name: name, digest: Principal.digest(ofToken: secret), salt: salt, by: grantor))
  }

  /// The principal with its token and its pre-shared key; nil if another key has made its secret.
  public func unlock(_ stored: StoredPrincipal) -> Principal? {
    var principal = stored.principal
    let secrets = keys.indices.lazy.map { derive(stored.principal.name, stored.salt, key: $0) }
    guard
      let secret = secrets.first(where: {
        Principal.digest(ofToken: $0.description) == stored.principal.digest
      })
    else { return nil }
    principal.token = SecretBytes(utf8: secret.description)
    principal.files?.key = secret.withBytes { SecretBytes(copying: $0) }
    return principal
  }

  private func derive(_ name: String, _ salt: ByteBuffer, key: Int = 0) -> Digest<SHA256> {
    var message = ByteBuffer("varve principal\0\(name)\0")
    message.append(salt)
    return keys[key].code(of: message.readable)
  }
}
