import Core
import Crypto

/// Capabilities that client and server agree on.
struct Capabilities: OptionSet {
  let rawValue: UInt32

  static let longPassword = Capabilities(rawValue: 1)
  static let longFlag = Capabilities(rawValue: 1 << 2)
  static let protocol41 = Capabilities(rawValue: 1 << 9)
  static let tls = Capabilities(rawValue: 1 << 11)
  static let transactions = Capabilities(rawValue: 1 << 13)
  static let secureConnection = Capabilities(rawValue: 1 << 15)
  static let authenticationPlugins = Capabilities(rawValue: 1 << 19)
}

/// The first packet of a server.
struct Greeting {
  let version: String
  let connectionID: UInt32
  let capabilities: Capabilities
  /// The random bytes against which the password is proved.
  let challenge: ByteBuffer
  let plugin: String

  init(parsing packet: ByteBuffer) throws(MySQLError) {
    self = try packet.withReadableBytes { bytes throws(MySQLError) in
      var reader = WireReader(bytes)
      let version: UInt8 = try reader.read()
      guard version == 10 else { throw .unsupported("version \(version) of the protocol") }
      return try Greeting(&reader)
    }
  }

  private init(_ reader: inout WireReader) throws(MySQLError) {
    version = String(mysql: reader.readZeroTerminated())
    connectionID = try reader.read()
    var challenge = ByteBuffer(copying: try reader.readBytes(8))
    try reader.skip(1)
    let low: UInt16 = try reader.read()
    try reader.skip(3)  // character set and status
    let high: UInt16 = try reader.read()
    capabilities = Capabilities(rawValue: UInt32(high) << 16 | UInt32(low))
    let length: UInt8 = try reader.read()
    try reader.skip(10)
    // The second part ends in a zero, which does not belong to it.
    let second = try reader.readBytes(min(max(13, Int(length) - 8), reader.remaining))
    challenge.append(UnsafeRawBufferPointer(rebasing: second.prefix(12)))
    self.challenge = challenge
    let plugin = reader.readZeroTerminated()
    self.plugin = plugin.isEmpty ? PasswordPlugin.native : String(mysql: plugin)
  }
}

/// Methods by which a client proves its password.
enum PasswordPlugin {
  static let native = "mysql_native_password"
  static let cachingSHA2 = "caching_sha2_password"
  static let sha256 = "sha256_password"
  static let ed25519 = "client_ed25519"

  /// The first response of a method to the server's challenge.
  ///
  /// - Parameter isEncrypted: true if nobody else can read the connection.
  static func response(
    _ plugin: String, password: String, challenge: ByteBuffer, isEncrypted: Bool
  ) throws(MySQLError) -> ByteBuffer {
    switch plugin {
    case native:
      if password.isEmpty { return ByteBuffer() }
      let secret = hash(SHA1.self, ByteBuffer(password))
      return xor(secret, hash(SHA1.self, challenge, hash(SHA1.self, secret)))
    case cachingSHA2:
      if password.isEmpty { return ByteBuffer() }
      let secret = hash(SHA256.self, ByteBuffer(password))
      return xor(secret, hash(SHA256.self, hash(SHA256.self, secret), challenge))
    case sha256:
      // Without TLS the server's key is requested first.
      return isEncrypted || password.isEmpty ? clearText(password) : ByteBuffer([1])
    case ed25519: return PasswordSignature.sign(challenge, password: password)
    default: throw .authentication("the server requests the unknown method \(plugin)")
    }
  }

  /// The password as the server expects it on an encrypted connection.
  static func clearText(_ password: String) -> ByteBuffer {
    var bytes = ByteBuffer(password)
    bytes.append(0 as UInt8)
    return bytes
  }

  /// The password, encrypted for the server's RSA key.
  static func encrypted(
    _ password: String, challenge: ByteBuffer, publicKey: ByteBuffer
  ) throws(MySQLError) -> ByteBuffer {
    let masked = xor(clearText(password), challenge)
    do throws(CryptoError) {
      return try RSA.encrypt(masked.readable, publicKeyPEM: publicKey.readable)
    } catch {
      throw .authentication("the server's key is unusable: \(error)")
    }
  }

  static func hash<Function: HashFunction>(
    _ function: Function.Type, _ parts: ByteBuffer...
  ) -> ByteBuffer {
    var state = Function()
    for part in parts { state.update(part) }
    return state.finalize().withBytes { ByteBuffer(copying: $0) }
  }

  /// The mask is repeated if it is shorter.
  private static func xor(_ bytes: ByteBuffer, _ mask: ByteBuffer) -> ByteBuffer {
    ByteBuffer((0..<bytes.count).map { bytes[$0] ^ mask[$0 % mask.count] })
  }
}
