import Core

/// The authentication of a client, as a state machine: packets of the server in, responses out.
struct Login {
  enum Step {
    case send(ByteBuffer)
    /// The server sends another packet.
    case wait
    case authenticated
  }

  private let user: String
  private let password: String
  private let isEncrypted: Bool
  private let isLocal: Bool
  private let capabilities: Capabilities
  private var plugin: String
  private var challenge: ByteBuffer
  private var packets = 0

  /// - Parameter isLocal: true if the connection does not leave this machine.
  init(_ settings: MySQLSettings, _ greeting: Greeting, isLocal: Bool) {
    self.isLocal = isLocal
    user = settings.user
    password = settings.password.reveal()
    isEncrypted = settings.tls != nil
    var capabilities: Capabilities = [
      .longPassword, .longFlag, .protocol41, .transactions, .secureConnection, .authenticationPlugins,
    ]
    if isEncrypted { capabilities.insert(.tls) }
    self.capabilities = capabilities
    plugin = greeting.plugin
    challenge = greeting.challenge
  }

  /// The beginning of the response, which alone asks the server for TLS.
  var request: ByteBuffer {
    var bytes = ByteBuffer(capacity: 32)
    bytes.append(littleEndian: capabilities.rawValue)
    bytes.append(littleEndian: UInt32(1 << 30))
    bytes.append(45 as UInt8)  // utf8mb4_general_ci
    bytes.append(repeating: 0, count: 23)
    return bytes
  }

  /// The response to the greeting.
  func response() throws(MySQLError) -> ByteBuffer {
    var bytes = request
    bytes.append(user)
    bytes.append(0 as UInt8)
    // If the server's default is unknown here, it names the account's method next.
    let isKnown = [PasswordPlugin.native, PasswordPlugin.cachingSHA2, PasswordPlugin.sha256].contains(plugin)
    let method = isKnown ? plugin : PasswordPlugin.native
    let proof = try PasswordPlugin.response(
      method, password: password, challenge: challenge, isEncrypted: isEncrypted)
    bytes.append(UInt8(truncatingIfNeeded: proof.count))
    bytes.append(proof)
    bytes.append(method)
    bytes.append(0 as UInt8)
    return bytes
  }

  /// Handles the server's next packet.
  mutating func next(_ packet: ByteBuffer) throws(MySQLError) -> Step {
    packets += 1
    guard packets <= MySQLLimits.loginPacketsMaximum else {
      throw .malformed("more than \(MySQLLimits.loginPacketsMaximum) packets during authentication")
    }
    if let error = ServerResponse.error(packet) {
      if case .server(let code, _, let message) = error, [1045, 1130, 1698, 4151].contains(code) {
        throw .authentication(message)
      }
      throw error
    }
    guard packet.count > 0 else { throw .malformed("an empty packet during authentication") }
    switch packet[0] {
    case 0x00: return .authenticated
    case 0xfe: return .send(try changeMethod(packet))
    case 0x01: return try moreData(packet.slice(from: 1, count: packet.count - 1))
    default: throw .malformed("packet \(packet[0]) during authentication")
    }
  }

  private mutating func changeMethod(_ packet: ByteBuffer) throws(MySQLError) -> ByteBuffer {
    if packet.count == 1 { throw .unsupported("authentication before MySQL 4.1") }
    (plugin, challenge) = packet.withReadableBytes { bytes in
      var reader = WireReader(UnsafeRawBufferPointer(rebasing: bytes.dropFirst()))
      let plugin = String(mysql: reader.readZeroTerminated())
      let isBinary = plugin == PasswordPlugin.ed25519
      return (plugin, ByteBuffer(copying: isBinary ? reader.readRemaining() : reader.readZeroTerminated()))
    }
    if challenge.isEmpty { throw .malformed("a method of authentication without a challenge") }
    return try PasswordPlugin.response(
      plugin, password: password, challenge: challenge, isEncrypted: isEncrypted)
  }

  private func moreData(_ data: ByteBuffer) throws(MySQLError) -> Step {
    // Anyone on the network could send a key of their own, and decrypt the password. A login from the server's cache needs no key, but
    // is refused too, because it would work only until the server restarts.
    guard isEncrypted || isLocal else {
      throw .authentication(
        "the account's method reveals the password to the server, which needs TLS on another machine: "
          + "set ca_file beside the server's address, for example to a copy of ca.pem in MySQL's data directory"
      )
    }
    // The server's public key.
    if data.count > 1 {
      return .send(try PasswordPlugin.encrypted(password, challenge: challenge, publicKey: data))
    }
    switch data.isEmpty ? 0 : data[0] {
    // The server knows the password's hash, and an OK packet follows.
    case 3: return .wait
    // It needs the password itself.
    case 4: return .send(isEncrypted ? PasswordPlugin.clearText(password) : ByteBuffer([2]))
    default: throw .malformed("unknown data during authentication")
    }
  }
}
