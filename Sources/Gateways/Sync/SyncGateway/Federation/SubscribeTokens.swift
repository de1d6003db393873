public import Core
public import Crypto
public import Sync

/// The reason to reject a subscribe token.
public enum SubscribeTokenError: Error, Equatable, Sendable {
  /// The token was issued by another server, or to another peer.
  case invalid
  case expired
}

/// The contents of a subscribe token.
public struct SubscribeToken: Equatable, Sendable {
  public let space: SpaceID
  /// The last second since 1970 at which the peer may subscribe.
  public let expires: Int64

  public init(space: SpaceID, expires: Int64) {
    self.space = space
    self.expires = expires
  }
}

/// Issues and verifies the tokens with which a peer renews a subscription without a UCAN. The server stores
/// nothing.
///
/// A token has 105 bytes, in base64url:
///
///     version 1 | 16 random | 16 space | 32 SHA-256 of the peer's domain | 8 expiry, big-endian
///     | 32 HMAC-SHA256 of these
public struct SubscribeTokens: Sendable {
  /// Lifetime of a token, unless the UCAN expires earlier.
  public static let lifetimeSeconds: Int64 = 24 * 3600
  private static let version: UInt8 = 1
  private static let byteCount = 105
  private static let codeCount = 32

  private let secrets: @Sendable () -> [SecretBytes]
  /// The current key and the previous one.
  private var keys: [HMAC<SHA256>] { secrets().map { HMAC(key: Self.key(from: $0)) } }

  /// - Parameter previous: a former secret, whose tokens stay valid.
  public init(secret: SecretBytes, previous: SecretBytes? = nil) {
    secrets = { [secret, previous].compactMap { $0 } }
  }

  /// Follows the rotation of both secrets.
  public init(following secret: Secret, previous: Secret?) {
    secrets = { [secret, previous].compactMap { $0 }.map { SecretBytes(utf8: $0.reveal()) } }
  }

  /// Derives the HMAC key.
  static func key(from secret: SecretBytes) -> SecretBytes {
    let label = ByteBuffer("fst-key-v1")
    return HMAC<SHA256>.code(of: label.readable, key: secret).withBytes { SecretBytes(copying: $0) }
  }

  /// Issues a token.
  ///
  /// - Parameters:
  ///   - end: the last second at which the peer's UCAN is valid.
  ///   - now: seconds since 1970.
  ///   - random: makes each token unique.
  public func token(
    for peer: PeerDomain, space: SpaceID, until end: Int64? = nil, now: Int64,
    random: FixedBytes<16> = SecureRandom.value()
  ) -> String {
    var token = ByteBuffer(capacity: Self.byteCount)
    token.append(Self.version)
    token.append(random)
    space.uuid.append(to: &token)
    token.append(Self.digest(of: peer))
    let expires = min(now + Self.lifetimeSeconds, end ?? .max)
    token.append(bigEndian: UInt64(max(0, expires)))
    token.append(keys[0].code(of: token.readable))
    return Base64.url.encode(token.readable)
  }

  /// Verifies a token. When neither of two keys matches, the error of the older one is thrown.
  ///
  /// - Parameter now: seconds since 1970.
  public func check(
    _ text: String, from peer: PeerDomain, now: Int64
  ) throws(SubscribeTokenError) -> SubscribeToken {
    let token: ByteBuffer
    do {
      token = try Base64.url.decode(text)
    } catch {
      throw .invalid
    }
    guard token.count == Self.byteCount, token[0] == Self.version else { throw .invalid }
    var refusal = SubscribeTokenError.invalid
    for key in keys {
      do {
        return try Self.check(token, key, peer, now)
      } catch {
        refusal = error
      }
    }
    throw refusal
  }

  private static func check(
    _ token: ByteBuffer, _ key: HMAC<SHA256>, _ peer: PeerDomain, _ now: Int64
  ) throws(SubscribeTokenError) -> SubscribeToken {
    let signed = token.slice(from: 0, count: byteCount - codeCount)
    let code = token.slice(from: signed.count, count: codeCount)
    guard key.isValid(code.readable, of: signed.readable) else { throw .invalid }
    guard Digest<SHA256>(signed.slice(from: 33, count: 32).readable) == digest(of: peer) else {
      throw .invalid
    }
    guard let uuid = UUID(bytes: signed.slice(from: 17, count: 16).readable),
      let seconds = UInt64(bigEndianBytes: signed.slice(from: 65, count: 8)),
      let expires = Int64(exactly: seconds)
    else { throw .invalid }
    if now > expires { throw .expired }
    return SubscribeToken(space: SpaceID(uuid), expires: expires)
  }

  static func digest(of peer: PeerDomain) -> Digest<SHA256> { SHA256.hash(ByteBuffer(peer.name)) }
}

extension UInt64 {
  /// Decodes eight bytes; nil for another number of them.
  fileprivate init?(bigEndianBytes bytes: ByteBuffer) {
    guard bytes.count == 8 else { return nil }
    self = (0..<8).reduce(0) { $0 << 8 | UInt64(bytes[$1]) }
  }
}
