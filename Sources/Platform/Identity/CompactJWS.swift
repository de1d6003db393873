public import Core
public import Crypto
public import JSON

/// A JSON Web Signature in compact form (RFC 7515): the format of access tokens, UCANs and SeaweedFS's tokens.
///
/// The kind of key that a verifier passes determines the algorithms that it accepts, so a token cannot choose its own.
public struct CompactJWS: Sendable {
  /// The algorithms that take a shared secret (RFC 7518, section 3.2).
  public enum MAC: String, Sendable, CaseIterable {
    case hs256 = "HS256"
    case hs384 = "HS384"
    case hs512 = "HS512"
  }

  /// The `kid` of the header.
  public let keyID: String?
  /// The claims in JSON, unverified until `isSigned` returns true.
  public let payload: ByteBuffer
  /// The `alg` of the header.
  let algorithm: String?
  private let signed: ByteBuffer
  private let encodedSignature: ByteBuffer

  /// Decodes the header and the claims. Only `isSigned` checks the signature.
  public init(parsing text: String, bytesMaximum: Int) throws(CryptoError) {
    guard text.utf8.count <= bytesMaximum else { throw Self.malformed("it is too long") }
    let bytes = ByteBuffer(text)
    // A third dot would be part of the signature, where it is invalid base64url.
    guard let first = Self.dot(in: bytes, from: 0), let second = Self.dot(in: bytes, from: first + 1)
    else { throw Self.malformed("it does not have three parts") }
    (algorithm, keyID) = try Self.header(Self.decode(bytes.slice(from: 0, count: first)))
    payload = try Self.decode(bytes.slice(from: first + 1, count: second - first - 1))
    signed = bytes.slice(from: 0, count: second)
    encodedSignature = bytes.slice(from: second + 1, count: bytes.count - second - 1)
  }

  private static func dot(in bytes: ByteBuffer, from start: Int) -> Int? {
    bytes.withReadableBytes { $0[start...].firstIndex(of: UInt8(ascii: ".")) }
  }

  /// Nil if it is not base64url.
  var signature: ByteBuffer? { try? Self.decode(encodedSignature) }

  /// True if the header names ECDSA with P-256 and SHA-256.
  public var isES256: Bool { algorithm == "ES256" }

  // MARK: Signing

  /// Returns a token that is signed by ES256.
  public static func sign(
    _ claims: JSONValue, with key: P256.PrivateKey, keyID: String
  ) throws(CryptoError) -> String {
    let signed = encode(["alg": "ES256", "typ": "JWT", "kid": .string(keyID)], claims)
    let signature = try key.sign(ByteBuffer(signed).readable)
    return signed + "." + signature.raw.withBytes { Base64.url.encode($0) }
  }

  static func sign(_ claims: JSONValue, with key: SecretBytes, by algorithm: MAC) -> String {
    let signed = encode(["alg": .string(algorithm.rawValue), "typ": "JWT"], claims)
    return signed + "." + Base64.url.encode(algorithm.code(of: ByteBuffer(signed), key).readable)
  }

  private static func encode(_ header: JSONValue, _ claims: JSONValue) -> String {
    [header, claims].map { Base64.url.encode(ByteBuffer($0.text()).readable) }.joined(separator: ".")
  }

  // MARK: Verification

  public func isSigned(by key: P256.PublicKey) -> Bool {
    guard isES256, let raw = signature, let signature = try? P256.Signature(raw: raw.readable) else {
      return false
    }
    return key.isValid(signature, of: signed.readable)
  }

  /// Accepts ES256 for a key of P-256, and RS256 for a key of RSA.
  func isSigned(byIssuer key: PublicKey) -> Bool {
    switch key {
    case .p256(let key): return isSigned(by: key)
    case .rsa(let key):
      guard algorithm == "RS256", let signature else { return false }
      return key.isValid(signature.readable, of: signed.readable, padding: .pkcs1, hash: .sha256)
    case .ed25519, .x25519: return false
    }
  }

  func isSigned(with key: SecretBytes, by accepted: [MAC]) -> Bool {
    guard let mac = accepted.first(where: { $0.rawValue == algorithm }), let signature else { return false }
    return constantTimeEqual(signature.readable, mac.code(of: signed, key).readable)
  }

  /// The order n of the group of P-256, most significant byte first.
  private static let order: [UInt8] = [
    0xff, 0xff, 0xff, 0xff, 0x00, 0x00, 0x00, 0x00, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
    0xbc, 0xe6, 0xfa, 0xad, 0xa7, 0x17, 0x9e, 0x84, 0xf3, 0xb9, 0xca, 0xc2, 0xfc, 0x63, 0x25, 0x51,
  ]

  /// The only other valid text that can be made of a token without its key; nil for a malformed signature.
  ///
  /// With an ECDSA signature (r, s), (r, n - s) is valid too. Neither can be refused, since WebCrypto produces both. There are no
  /// further spellings, because the rest of the text is signed and base64url is decoded strictly.
  public var twin: String? {
    guard let raw = signature, raw.count == 64 else { return nil }
    var bytes = (0..<64).map { raw[$0] }
    var borrow = 0
    for index in (0..<32).reversed() {
      let difference = Int(Self.order[index]) - Int(bytes[32 + index]) + borrow
      bytes[32 + index] = UInt8(truncatingIfNeeded: difference)
      borrow = difference >> 8
    }
    return String(validating: signed).map { $0 + "." + Base64.url.encode(ByteBuffer(bytes).readable) }
  }

  static func malformed(_ reason: String) -> CryptoError { .malformed(format: "JWT", reason: reason) }

  private static func decode(_ part: ByteBuffer) throws(CryptoError) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: part.count)
    do throws(TextError) {
      try Base64.url.decode(part.readable, into: &bytes)
    } catch {
      throw malformed("a part is not base64url")
    }
    return bytes
  }

  /// Refuses a header with extensions that must be understood (RFC 7515, section 4.1.11), because none are supported.
  private static func header(_ header: ByteBuffer) throws(CryptoError) -> (algorithm: String?, keyID: String?)
  {
    var (algorithm, keyID): (String?, String?)
    do throws(JSONError) {
      var reader = try JSONReader(header.readable, limits: .token, duplicateKeys: .refuse)
      try reader.beginObject()
      while try reader.nextKey() {
        if reader.textEquals("alg") {
          algorithm = try reader.readString()
        } else if reader.textEquals("kid") {
          keyID = try reader.readString()
        } else if reader.textEquals("crit") {
          throw reader.failure(.expectedValue)
        } else {
          try reader.skipValue()
        }
      }
      try reader.finish()
    } catch {
      throw malformed("\(error)")
    }
    return (algorithm, keyID)
  }
}

extension CompactJWS.MAC {
  fileprivate func code(of message: ByteBuffer, _ key: SecretBytes) -> ByteBuffer {
    var code = ByteBuffer(capacity: 64)
    switch self {
    case .hs256: code.append(HMAC<SHA256>(key: key).code(of: message.readable))
    case .hs384: code.append(HMAC<SHA384>(key: key).code(of: message.readable))
    case .hs512: code.append(HMAC<SHA512>(key: key).code(of: message.readable))
    }
    return code
  }
}

extension JSONLimits {
  /// Limits for the JSON in a token.
  public static let token = JSONLimits(
    documentBytesMaximum: 1 << 20, depthMaximum: 8, stringBytesMaximum: 1 << 20, valuesMaximum: 4096,
    limitsMarks: true)
}
