import Core
import Crypto

/// The server's side of SCRAM (RFC 5802) without channel binding.
enum SCRAM {
  static let iterations = 4096

  /// A user's password in the form that the server keeps.
  struct Credentials<Function: HashFunction>: Sendable {
    var salt: ByteBuffer
    fileprivate let storedKey: Digest<Function>
    fileprivate let serverKey: Digest<Function>

    init(password: String, salt: ByteBuffer = SecureRandom.bytes(count: 16)) {
      self.salt = salt
      let salted = HMAC<Function>(key: SCRAM.salted(password, salt, Function.self).readable)
      let clientKey = salted.code(of: ByteBuffer("Client Key").readable)
      storedKey = clientKey.withBytes { Function.hash($0) }
      serverKey = salted.code(of: ByteBuffer("Server Key").readable)
    }
  }

  /// PBKDF2 with one block.
  private static func salted<Function: HashFunction>(
    _ password: String, _ salt: ByteBuffer, _ function: Function.Type
  ) -> ByteBuffer {
    let hmac = HMAC<Function>(key: ByteBuffer(password).readable)
    var first = salt
    first.append(bigEndian: 1 as UInt32)
    var block = hmac.code(of: first.readable)
    var result = block.withBytes { ByteBuffer(copying: $0) }
    for _ in 1..<iterations {
      block = block.withBytes { hmac.code(of: $0) }
      block.withUnsafeBytes { block in
        result.withMutableReadableBytes { for index in $0.indices { $0[index] ^= block[index] } }
      }
    }
    return result
  }

  enum Failure: Error {
    /// A message is malformed or uses an extension, or the proof is wrong.
    case refused
  }

  /// An exchange that waits for the client's second message.
  struct Exchange<Function: HashFunction>: Sendable {
    let user: String
    private let credentials: Credentials<Function>
    private let clientNonce: Substring
    private let nonce: String
    private let clientFirst: String
    let serverFirst: String

    /// - Parameters:
    ///   - message: the client's first message.
    ///   - find: the credentials of a user, or those that fit no password, so that an unknown user is not revealed.
    init(
      _ message: String, serverNonce: String, _ find: (String) -> Credentials<Function>
    ) throws(Failure) {
      let parts = message.split(separator: ",", maxSplits: 2, omittingEmptySubsequences: false)
      guard parts.count == 3, parts[0] == "n" || parts[0] == "y" else { throw .refused }
      clientFirst = String(parts[2])
      let attributes = parts[2].split(separator: ",", omittingEmptySubsequences: false)
      guard attributes.count == 2, attributes[0].hasPrefix("n="), attributes[1].hasPrefix("r="),
        let user = SCRAM.name(attributes[0].dropFirst(2)), attributes[1].count > 2
      else { throw .refused }
      guard parts[1].isEmpty || parts[1] == "a=\(attributes[0].dropFirst(2))" else { throw .refused }
      self.user = user
      clientNonce = attributes[1].dropFirst(2)
      let nonce = String(clientNonce) + serverNonce
      let credentials = find(user)
      let salt: String = Base64.standard.encode(credentials.salt.readable)
      self.nonce = nonce
      self.credentials = credentials
      serverFirst = "r=\(nonce),s=\(salt),i=\(SCRAM.iterations)"
    }

    /// Checks the client's second message.
    ///
    /// - Returns: the server's last message, which proves that it knows the password, too.
    func finish(_ message: String) throws(Failure) -> String {
      guard let proofStart = message.range(ofLast: ",p=") else { throw .refused }
      let withoutProof = message[..<proofStart.lowerBound]
      let attributes = withoutProof.split(separator: ",", omittingEmptySubsequences: false)
      // "biws" is the Base64 form of "n,,", and "eSws" of "y,,".
      guard attributes.count == 2, attributes[0] == "c=biws" || attributes[0] == "c=eSws",
        // librdkafka before 2.6.1 puts its own nonce before the combined one. The proof covers both.
        attributes[1] == "r=\(nonce)" || attributes[1] == "r=\(clientNonce)\(nonce)"
      else { throw .refused }
      var proof: ByteBuffer
      do {
        proof = try Base64.standard.decode(String(message[proofStart.upperBound...]))
      } catch {
        throw .refused
      }
      guard proof.count == Digest<Function>.byteCount else { throw .refused }
      let signed = ByteBuffer("\(clientFirst),\(serverFirst),\(withoutProof)")
      let signature = credentials.storedKey.withBytes { HMAC<Function>.code(of: signed.readable, key: $0) }
      signature.withUnsafeBytes { signature in
        proof.withMutableReadableBytes { for index in $0.indices { $0[index] ^= signature[index] } }
      }
      // The proof is now the client's key.
      let isRight = Function.hash(proof).withBytes { found in
        credentials.storedKey.withBytes { constantTimeEqual(found, $0) }
      }
      guard isRight else { throw .refused }
      let verifier = credentials.serverKey.withBytes { HMAC<Function>.code(of: signed.readable, key: $0) }
      return "v=" + verifier.withBytes { Base64.standard.encode($0) as String }
    }
  }

  /// Decodes the name of a user, in which `=2C` is a comma and `=3D` an equals sign.
  private static func name(_ encoded: Substring) -> String? {
    var parts = encoded.split(separator: "=", omittingEmptySubsequences: false)
    var name = String(parts.removeFirst())
    for part in parts {
      if part.hasPrefix("2C") {
        name += ","
      } else if part.hasPrefix("3D") {
        name += "="
      } else {
        return nil
      }
      name += part.dropFirst(2)
    }
    return name.isEmpty ? nil : name
  }
}

extension String {
  /// The last occurrence of an ASCII text.
  fileprivate func range(ofLast text: String) -> Range<Index>? {
    var end = endIndex
    while end > startIndex {
      let start = index(before: end)
      if self[start...].hasPrefix(text) { return start..<index(start, offsetBy: text.count) }
      end = start
    }
    return nil
  }
}
