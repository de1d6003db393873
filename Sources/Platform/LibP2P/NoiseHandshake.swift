import Core
import Crypto
import Protobuf

/// The long-lived keys of a host: its identity, and the static Noise key that the identity has signed.
struct NoiseIdentity: Sendable {
  let peer: PeerID
  let staticKey: X25519.PrivateKey
  /// The encoded `NoisePayload`.
  let payload: ByteBuffer

  init(_ key: Ed25519.PrivateKey, staticKey: X25519.PrivateKey) throws {
    peer = PeerID(key.publicKey)
    self.staticKey = staticKey
    let signed = Self.signedBytes(staticKey.publicKey)
    var signature = ByteBuffer()
    signature.append(try key.sign(signed.readable))
    var message = Libp2p_NoisePayload()
    message.identityKey = peer.encodedKey
    message.identitySig = signature
    payload = try message.serializedBytes()
  }

  /// Returns the peer that has signed `staticKey`.
  static func verify(_ payload: ByteBuffer, staticKey: X25519.PublicKey) throws(PeerError) -> PeerID {
    guard let message = try? Libp2p_NoisePayload(serializedBytes: payload) else {
      throw .protocolViolation("the payload of its Noise handshake is malformed")
    }
    let peer = try PeerID(encodedKey: message.identityKey)
    let signature = message.identitySig
    let signed = signedBytes(staticKey)
    guard peer.key.isValid(signature.readable, of: signed.readable) else { throw .authenticationFailed }
    return peer
  }

  private static func signedBytes(_ staticKey: X25519.PublicKey) -> ByteBuffer {
    var bytes = ByteBuffer("noise-libp2p-static-key:")
    bytes.append(staticKey.encoded)
    return bytes
  }
}

/// The handshake Noise_XX_25519_ChaChaPoly_SHA256, without I/O. The names are those of the Noise specification, revision 34.
///
///     -> e
///     <- e, ee, s, es, payload
///     -> s, se, payload
struct NoiseHandshake {
  struct Outcome {
    let peer: PeerID
    let sending: NoiseCipher
    let receiving: NoiseCipher
  }

  enum Role {
    /// The dialer, which shows its identity only to the peer that it expects.
    case initiator(expecting: PeerID)
    case responder
  }

  private static let keyBytes = 32

  private let role: Role
  private let identity: NoiseIdentity
  private let ephemeral: X25519.PrivateKey
  private var symmetric = SymmetricState()
  private var hasResponded = false

  init(_ role: Role, _ identity: NoiseIdentity, ephemeral: X25519.PrivateKey, output: inout ByteBuffer) {
    self.role = role
    self.identity = identity
    self.ephemeral = ephemeral
    guard case .initiator = role else { return }
    output.appendNoiseMessage(writeEphemeral())
    // The empty payload.
    symmetric.mixHash(ByteBuffer())
  }

  /// Returns the outcome when the handshake is complete. The bytes that follow stay in `input`.
  mutating func receive(_ input: inout ByteBuffer, output: inout ByteBuffer) throws(PeerError) -> Outcome? {
    while var message = input.takeNoiseMessage() {
      switch role {
      case .responder where !hasResponded:
        let remoteEphemeral = try readEphemeral(&message)
        symmetric.mixHash(message)
        var response = writeEphemeral()
        try symmetric.mixKey(ephemeral, remoteEphemeral)
        response.append(try writeIdentity(to: remoteEphemeral))
        output.appendNoiseMessage(response)
        hasResponded = true
      case .responder:
        let peer = try readIdentity(message)
        let (first, second) = symmetric.split()
        return Outcome(peer: peer, sending: second, receiving: first)
      case .initiator(let expected):
        let remoteEphemeral = try readEphemeral(&message)
        try symmetric.mixKey(ephemeral, remoteEphemeral)
        let peer = try readIdentity(message)
        guard peer == expected else { throw .wrongPeer(expected: expected, found: peer) }
        output.appendNoiseMessage(try writeIdentity(to: remoteEphemeral))
        let (first, second) = symmetric.split()
        return Outcome(peer: peer, sending: first, receiving: second)
      }
    }
    return nil
  }

  /// The token `e`.
  private mutating func writeEphemeral() -> ByteBuffer {
    let key = ephemeral.publicKey.encoded.withBytes { ByteBuffer(copying: $0) }
    symmetric.mixHash(key)
    return key
  }

  private mutating func readEphemeral(_ message: inout ByteBuffer) throws(PeerError) -> X25519.PublicKey {
    let key = try Self.take(Self.keyBytes, from: &message)
    symmetric.mixHash(key)
    return try Self.publicKey(key)
  }

  /// The token `s`, the agreement of that key with the peer's ephemeral one, and the payload.
  private mutating func writeIdentity(to remoteEphemeral: X25519.PublicKey) throws(PeerError) -> ByteBuffer {
    let key = identity.staticKey.publicKey.encoded.withBytes { ByteBuffer(copying: $0) }
    var message = try symmetric.encryptAndHash(key)
    try symmetric.mixKey(identity.staticKey, remoteEphemeral)
    message.append(try symmetric.encryptAndHash(identity.payload))
    return message
  }

  private mutating func readIdentity(_ message: ByteBuffer) throws(PeerError) -> PeerID {
    var message = message
    let sealedKey = try Self.take(Self.keyBytes + AEADTag.byteCount, from: &message)
    let remoteStatic = try Self.publicKey(symmetric.decryptAndHash(sealedKey))
    try symmetric.mixKey(ephemeral, remoteStatic)
    return try NoiseIdentity.verify(symmetric.decryptAndHash(message), staticKey: remoteStatic)
  }

  private static func take(_ count: Int, from message: inout ByteBuffer) throws(PeerError) -> ByteBuffer {
    guard message.count >= count else {
      throw .protocolViolation("a message of its Noise handshake is too short")
    }
    return message.split(count)
  }

  private static func publicKey(_ bytes: ByteBuffer) throws(PeerError) -> X25519.PublicKey {
    do { return try X25519.PublicKey(bytes.readable) } catch { throw .authenticationFailed }
  }
}

/// The hash of the handshake so far, and the keys that follow from it.
private struct SymmetricState {
  /// The protocol's name has exactly the length of a hash, so it is used as it is.
  private static let name = "Noise_XX_25519_ChaChaPoly_SHA256"

  private var chainingKey = SecretBytes(utf8: name)
  private var hash = ByteBuffer(name)
  private var cipher: NoiseCipher?

  init() {
    // The empty prologue.
    mixHash(ByteBuffer())
  }

  mutating func mixHash(_ data: ByteBuffer) {
    hash.append(data)
    hash = SHA256.hash(hash).withBytes { ByteBuffer(copying: $0) }
  }

  mutating func mixKey(_ own: X25519.PrivateKey, _ remote: X25519.PublicKey) throws(PeerError) {
    guard let shared = try? own.sharedSecret(with: remote) else { throw .authenticationFailed }
    let (first, second) = derive(from: shared)
    chainingKey = first
    cipher = NoiseCipher(second)
  }

  mutating func encryptAndHash(_ plaintext: ByteBuffer) throws(PeerError) -> ByteBuffer {
    guard let cipher else { preconditionFailure("in XX, a key is mixed in before anything is encrypted") }
    var message = plaintext
    try cipher.encrypt(&message, associatedData: hash)
    mixHash(message)
    return message
  }

  mutating func decryptAndHash(_ ciphertext: ByteBuffer) throws(PeerError) -> ByteBuffer {
    guard let cipher else { preconditionFailure("in XX, a key is mixed in before anything is decrypted") }
    var message = ciphertext
    try cipher.decrypt(&message, associatedData: hash)
    mixHash(ciphertext)
    return message
  }

  /// The ciphers for the initiator's messages and for the responder's.
  func split() -> (NoiseCipher, NoiseCipher) {
    let (first, second) = derive(from: SecretBytes(utf8: ""))
    return (NoiseCipher(first), NoiseCipher(second))
  }

  /// HKDF with the chaining key as its salt, and two outputs.
  private func derive(from material: SecretBytes) -> (SecretBytes, SecretBytes) {
    func code(of message: SecretBytes, suffix: [UInt8], key: SecretBytes) -> SecretBytes {
      var hmac = HMAC<SHA256>(key: key)
      message.withBytes { hmac.update($0) }
      hmac.update(ByteBuffer(suffix))
      return hmac.finalize().withBytes { SecretBytes(copying: $0) }
    }
    let key = code(of: material, suffix: [], key: chainingKey)
    let first = code(of: SecretBytes(utf8: ""), suffix: [1], key: key)
    return (first, code(of: first, suffix: [2], key: key))
  }
}
