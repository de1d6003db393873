public import Core
public import Crypto
import Database
import JSON
public import Projections
public import Runtime
public import Sync

/// Signs requests to other servers.
///
/// The keys are encrypted in the log. Each request uses the current primary key, so that a new one needs no
/// restart.
public final class FederationSigner: Sendable {
  private let spaces: DomainService<SyncDomain>
  private let keyEncryptionKey: @Sendable () async throws -> KeyEncryptionKey?
  private let time: any TimeSource
  /// The time of the last signature, in seconds since 1970.
  private let lastCreated = LockedValue<Int64>(0)

  /// - Parameter keyEncryptionKey: returns nil if there is none yet.
  public init(
    of spaces: DomainService<SyncDomain>, time: any TimeSource,
    under keyEncryptionKey: @escaping @Sendable () async throws -> KeyEncryptionKey?
  ) {
    self.spaces = spaces
    self.keyEncryptionKey = keyEncryptionKey
    self.time = time
  }

  public func sign(_ request: SignedRequest) async throws(PeerError) -> HTTPSignature {
    guard let (id, key) = try await primary() else {
      throw .unsigned("there is no signing key; `varve sync federation-keygen` creates one")
    }
    // Two equal signatures in one second would count as a replay. Servers accept times that are some seconds
    // ahead.
    let now = time.wall.seconds
    let created = lastCreated.withLock { last in
      last = max(now, last + 1)
      return last
    }
    do {
      return try HTTPSignature(of: request, by: key, named: id, created: created)
    } catch {
      throw .unsigned("\(error)")
    }
  }

  /// The current signing key; nil when there is none.
  ///
  /// - Throws: `.unsigned` when the key cannot be decrypted, or does not match its public key.
  public func primary() async throws(PeerError) -> (id: PeerKeyID, key: Ed25519.PrivateKey)? {
    let stored: StoredFederationKey?
    do {
      stored = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).federationKeys().first(where: \.isPrimary)
      }
    } catch {
      throw .unsigned("\(error)")
    }
    guard let stored else { return nil }
    let id = PeerKeyID(stored.id)
    do {
      guard let kek = try await keyEncryptionKey() else {
        throw CryptoError.invalidKey(kind: "key encryption", reason: "its file is missing")
      }
      let key = try kek.open(stored.sealedPrivateKey, named: id)
      guard FixedBytes<32>(stored.publicKey.readable) == key.publicKey.encoded else {
        throw CryptoError.invalidKey(kind: "signing", reason: "it does not match the published key \(id)")
      }
      return (id, key)
    } catch {
      throw .unsigned("the key \(id) cannot be decrypted: \(error)")
    }
  }
}

/// The key-encryption key for the signing keys in the log. It is stored outside the log, because logs are
/// copied and kept.
///
/// The ciphertext of a signing key, whose id is the associated data, has 60 bytes:
///
///     12 nonce | 32 seed, encrypted by ChaCha20-Poly1305 | 16 tag
public struct KeyEncryptionKey: Sendable {
  public static var byteCount: Int { AEADAlgorithm.chaCha20Poly1305.keyByteCount }

  private var keys: [AEADKey] = []

  /// - Parameter ring: one or more keys. The first one encrypts, and the others are those that it has replaced.
  public init(_ ring: SecretBytes) throws(CryptoError) {
    for start in stride(from: 0, to: max(1, ring.count), by: Self.byteCount) {
      let range = start..<min(start + Self.byteCount, ring.count)
      let secret = ring.withBytes { SecretBytes(copying: $0.extracting(range)) }
      keys.append(try AEADKey(.chaCha20Poly1305, secret))
    }
  }

  /// Encrypts a signing key.
  public func seal(_ signing: Ed25519.PrivateKey, named id: PeerKeyID) throws(CryptoError) -> ByteBuffer {
    let nonce = AEADNonce.random()
    let name = ByteBuffer(id.text)
    let sealed = try signing.seed.withBytes { seed throws(CryptoError) in
      try keys[0].seal(seed, nonce: nonce, associatedData: name.readable)
    }
    var ciphertext = ByteBuffer(capacity: AEADNonce.byteCount + sealed.count)
    ciphertext.append(nonce.value)
    ciphertext.append(sealed)
    return ciphertext
  }

  /// Decrypts a signing key.
  public func open(_ ciphertext: ByteBuffer, named id: PeerKeyID) throws(CryptoError) -> Ed25519.PrivateKey {
    guard ciphertext.count > AEADNonce.byteCount else { throw .authenticationFailed }
    let nonceBytes = ciphertext.slice(from: 0, count: AEADNonce.byteCount)
    let encryptedSeed = ciphertext.slice(
      from: AEADNonce.byteCount, count: ciphertext.count - AEADNonce.byteCount)
    let nonce = try AEADNonce(nonceBytes.readable)
    let name = ByteBuffer(id.text)
    for key in keys {
      guard let seed = try? key.open(encryptedSeed.readable, nonce: nonce, associatedData: name.readable)
      else { continue }
      return try Ed25519.PrivateKey(seed: SecretBytes(copying: seed.readable))
    }
    throw .authenticationFailed
  }
}

/// The id of a server's signing key: the URL of its JWKS, with the key's name as fragment.
public struct PeerKeyID: Hashable, Sendable {
  /// Keys are looked up by the exact text.
  public let text: String

  public init(_ text: String) { self.text = text }

  /// The id of a key in the JWKS of `domain`.
  public init(domain: PeerDomain, fragment: String) {
    text = "https://\(domain)/.well-known/jwks.json#\(fragment)"
  }

  /// The URL of the JWKS and the key's name in it; nil without a fragment.
  public var location: (url: String, fragment: String)? {
    guard let mark = text.lastIndex(of: "#") else { return nil }
    return (String(text[..<mark]), String(text[text.index(after: mark)...]))
  }

  /// The host of the URL, without its port; nil when it is not an HTTP URL, or has user information.
  public var domain: PeerDomain? {
    let url = text.prefix { $0 != "#" }
    let lower = url.prefix(8).lowercased()
    guard lower == "https://" || lower.hasPrefix("http://") else { return nil }
    let authority = url.dropFirst(lower == "https://" ? 8 : 7).prefix { $0 != "/" && $0 != "?" && $0 != "\\" }
    // A combining mark would hide the separator before it.
    guard authority.allSatisfy(\.isASCII), !authority.contains("@") else { return nil }
    let host: Substring
    if authority.first == "[" {
      guard let end = authority.firstIndex(of: "]") else { return nil }
      host = authority[..<end].dropFirst()
    } else {
      host = authority.prefix { $0 != ":" }
    }
    guard !host.isEmpty, host.first != ".", host.allSatisfy({ $0.isASCII && !$0.isWhitespace }) else {
      return nil
    }
    return PeerDomain(host: host)
  }
}

extension PeerKeyID: CustomStringConvertible {
  public var description: String { text }
}

/// The JWKS of this server's federation keys.
public enum PeerKeyDocument {
  /// The `kid` of each key is its whole id, as in signatures.
  public static func json(_ keys: [(id: PeerKeyID, key: Ed25519.PublicKey)]) -> ByteBuffer {
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("keys")
    writer.beginArray()
    for (id, key) in keys {
      writer.beginObject()
      let members = [
        ("kid", id.text), ("kty", "OKP"), ("alg", "EdDSA"), ("use", "federation"), ("crv", "Ed25519"),
        ("x", key.encoded.withBytes { Base64.url.encode($0) }),
      ]
      for (name, value) in members {
        writer.key(name)
        writer.string(value)
      }
      writer.endObject()
    }
    writer.endArray()
    writer.endObject()
    return writer.finish()
  }
}
