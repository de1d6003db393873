import Core
import Crypto
import JSON

/// A compact JWS (RFC 7515) signed by ES256: the format of access tokens and UCANs.
struct CompactJWS: Sendable {
  /// The `kid` of the header.
  let keyID: String?
  /// The claims in JSON, unverified until `isSigned` returns true.
  let payload: ByteBuffer
  private let signed: ByteBuffer
  private let signature: ByteBuffer

  /// Decodes the header and the claims. Only `isSigned` checks the signature.
  init(parsing text: String, bytesMaximum: Int) throws(CryptoError) {
    guard text.utf8.count <= bytesMaximum else { throw Self.malformed("it is too long") }
    let bytes = ByteBuffer(text)
    // A third dot would be part of the signature, where it is invalid base64url.
    guard let first = Self.dot(in: bytes, from: 0), let second = Self.dot(in: bytes, from: first + 1)
    else { throw Self.malformed("it has not three parts") }
    keyID = try Self.keyID(Self.decode(bytes.slice(from: 0, count: first)))
    payload = try Self.decode(bytes.slice(from: first + 1, count: second - first - 1))
    signed = bytes.slice(from: 0, count: second)
    signature = bytes.slice(from: second + 1, count: bytes.count - second - 1)
  }

  /// Returns a signed token.
  static func sign(
    _ claims: JSONValue, with key: P256.PrivateKey, keyID: String
  ) throws(CryptoError) -> String {
    let header: JSONValue = ["alg": "ES256", "typ": "JWT", "kid": .string(keyID)]
    let signed = [header, claims].map { Base64.url.encode(ByteBuffer($0.text()).readable) }
      .joined(separator: ".")
    let signature = try key.sign(ByteBuffer(signed).readable)
    return signed + "." + signature.raw.withBytes { Base64.url.encode($0) }
  }

  private static func dot(in bytes: ByteBuffer, from start: Int) -> Int? {
    bytes.withReadableBytes { $0[start...].firstIndex(of: UInt8(ascii: ".")) }
  }

  func isSigned(by key: P256.PublicKey) -> Bool {
    do throws(CryptoError) {
      let raw = try Self.decode(signature)
      return key.isValid(try P256.Signature(raw: raw.readable), of: signed.readable)
    } catch {
      return false  // malformed
    }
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
  var twin: String? {
    let raw: ByteBuffer
    do throws(CryptoError) { raw = try Self.decode(signature) } catch { return nil }
    guard raw.count == 64 else { return nil }
    var (bytes, borrow) = ((0..<64).map { raw[$0] }, 0)
    for index in (0..<32).reversed() {
      let difference = Int(Self.order[index]) - Int(bytes[32 + index]) + borrow
      (bytes[32 + index], borrow) = (UInt8(truncatingIfNeeded: difference), difference >> 8)
    }
    return String(validating: signed).map { $0 + "." + Base64.url.encode(ByteBuffer(bytes).readable) }
  }

  private static func malformed(_ reason: String) -> CryptoError { .malformed(format: "JWT", reason: reason) }

  private static func decode(_ part: ByteBuffer) throws(CryptoError) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: part.count)
    do throws(TextError) {
      try Base64.url.decode(part.readable, into: &bytes)
    } catch {
      throw malformed("a part is no base64")
    }
    return bytes
  }

  /// Checks that the header says ES256 and has no critical extensions; returns its `kid`.
  private static func keyID(_ header: ByteBuffer) throws(CryptoError) -> String? {
    var keyID: String?
    var isES256 = false
    do throws(JSONError) {
      var reader = try JSONReader(header.readable, limits: .token, duplicateKeys: .refuse)
      try reader.beginObject()
      while try reader.nextKey() {
        if reader.textEquals("alg") {
          try reader.readText()
          isES256 = reader.textEquals("ES256")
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
    guard isES256 else { throw malformed("it is not signed by ES256") }
    return keyID
  }
}

extension JSONLimits {
  /// Limits for the JSON in a token.
  static let token = JSONLimits(
    documentBytesMaximum: 1 << 20, depthMaximum: 8, stringBytesMaximum: 1 << 20, valuesMaximum: 4096)
}
