import Core
import Crypto

/// Decodes hex; white space is ignored.
func hex(_ text: String) -> [UInt8] {
  let digits = text.filter { !$0.isWhitespace }
  precondition(digits.count % 2 == 0, "odd number of hex digits")
  var bytes: [UInt8] = []
  var rest = Substring(digits)
  while !rest.isEmpty {
    guard let byte = UInt8(rest.prefix(2), radix: 16) else {
      preconditionFailure("not hex: \(rest.prefix(2))")
    }
    bytes.append(byte)
    rest = rest.dropFirst(2)
  }
  return bytes
}

/// Lowercase hex of `bytes`.
func hex(_ bytes: [UInt8]) -> String {
  bytes.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined()
}

extension Array where Element == UInt8 {
  /// A copy of the span's bytes.
  init(_ span: RawSpan) { self = span.withUnsafeBytes { [UInt8]($0) } }
  /// The UTF-8 of `text`.
  init(_ text: String) { self = [UInt8](text.utf8) }
}

// `#expect` cannot look into a call that takes a span, so the tests' bytes are arrays.

extension HashFunction {
  static func hash(_ bytes: [UInt8]) -> Digest<Self> { hash(bytes.span.bytes) }
  mutating func update(_ bytes: [UInt8]) { update(bytes.span.bytes) }
}

extension Digest {
  init?(_ bytes: [UInt8]) { self.init(bytes.span.bytes) }
}

extension SecretBytes {
  init(_ bytes: [UInt8]) { self.init(copying: bytes.span.bytes) }
}

extension [UInt8] {
  /// A copy of a secret, for comparisons.
  init(_ secret: SecretBytes) { self = secret.withBytes { [UInt8]($0) } }
  /// The bytes of a fixed-size value.
  init<let size: Int>(_ value: FixedBytes<size>) { self = value.withUnsafeBytes { [UInt8]($0) } }
}

extension HMAC {
  func code(of message: [UInt8]) -> Digest<Function> { code(of: message.span.bytes) }
  func isValid(_ code: [UInt8], of message: [UInt8]) -> Bool {
    isValid(code.span.bytes, of: message.span.bytes)
  }
}

extension AEADNonce {
  init(_ bytes: [UInt8]) throws(CryptoError) { try self.init(bytes.span.bytes) }
}

extension AEADKey {
  init(_ algorithm: AEADAlgorithm, _ bytes: [UInt8]) throws(CryptoError) {
    try self.init(algorithm, SecretBytes(bytes))
  }
  func seal(_ message: [UInt8], _ nonce: AEADNonce, _ data: [UInt8]) throws(CryptoError) -> [UInt8] {
    [UInt8](try seal(message.span.bytes, nonce: nonce, associatedData: data.span.bytes))
  }
  func open(_ sealed: [UInt8], _ nonce: AEADNonce, _ data: [UInt8]) throws(CryptoError) -> [UInt8] {
    [UInt8](try open(sealed.span.bytes, nonce: nonce, associatedData: data.span.bytes))
  }
}

extension Ed25519.PublicKey {
  init(_ bytes: [UInt8]) throws(CryptoError) { try self.init(bytes.span.bytes) }
  func isValid(_ signature: [UInt8], of message: [UInt8]) -> Bool {
    isValid(signature.span.bytes, of: message.span.bytes)
  }
}

extension Ed25519.PrivateKey {
  init(seed: [UInt8]) throws(CryptoError) { try self.init(seed: SecretBytes(seed)) }
  func sign(_ message: [UInt8]) throws(CryptoError) -> [UInt8] { [UInt8](try sign(message.span.bytes)) }
}

extension X25519.PublicKey {
  init(_ bytes: [UInt8]) throws(CryptoError) { try self.init(bytes.span.bytes) }
}

extension X25519.PrivateKey {
  init(scalar: [UInt8]) throws(CryptoError) { try self.init(scalar: SecretBytes(scalar)) }
}

extension P256.PublicKey {
  init(_ bytes: [UInt8]) throws(CryptoError) { try self.init(bytes.span.bytes) }
  func isValid(_ signature: P256.Signature, of message: [UInt8], hash: SignatureHash = .sha256) -> Bool {
    isValid(signature, of: message.span.bytes, hash: hash)
  }
}

extension P256.PrivateKey {
  init(scalar: [UInt8]) throws(CryptoError) { try self.init(scalar: SecretBytes(scalar)) }
  func sign(_ message: [UInt8], hash: SignatureHash = .sha256) throws(CryptoError) -> P256.Signature {
    try sign(message.span.bytes, hash: hash)
  }
}

extension P256.Signature {
  init(raw: [UInt8]) throws(CryptoError) { try self.init(raw: raw.span.bytes) }
  init(der: [UInt8]) throws(CryptoError) { try self.init(der: der.span.bytes) }
}

extension RSA.PublicKey {
  init(modulus: [UInt8], exponent: [UInt8]) throws(CryptoError) {
    try self.init(modulus: modulus.span.bytes, exponent: exponent.span.bytes)
  }
  func isValid(
    _ signature: [UInt8], of message: [UInt8], _ padding: RSA.Padding, _ hash: SignatureHash
  ) -> Bool {
    isValid(signature.span.bytes, of: message.span.bytes, padding: padding, hash: hash)
  }
}

extension RSA.PrivateKey {
  func sign(
    _ message: [UInt8], _ padding: RSA.Padding, _ hash: SignatureHash
  ) throws(CryptoError) -> [UInt8] {
    [UInt8](try sign(message.span.bytes, padding: padding, hash: hash))
  }
}

/// The `CryptoError` that `body` throws; nil when it throws none.
func failure<Result>(_ body: () throws(CryptoError) -> Result) -> CryptoError? {
  do throws(CryptoError) {
    _ = try body()
    return nil
  } catch {
    return error
  }
}

/// RFC 7515, appendix A.2: an RSA key, and its RS256 signature.
enum StandardRSA {
  static let n =
    "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt"
    + "0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSX"
    + "ndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5"
    + "IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ"
  static let d =
    "Eq5xpGnNCivDflJsRQBXHx1hdR1k6Ulwe2JZD50LpXyWPEAeP88vLNO97IjlA7_GQ5sLKMgvfTeXZx9SE-7YwVol"
    + "2NXOoAJe46sui395IW_GO-pWJ1O0BkTGoVEn2bKVRUCgu-GjBVaYLU6f3l9kJfFNS3E0QbVdxzubSu3Mkqzjkn43"
    + "9X0M_V51gfpRLI9JYanrC4D4qAdGcopV_0ZHHzQlBjudU2QvXt4ehNYTCBr6XCLQUShb1juUO1ZdiYoFaFQT5Tw8"
    + "bGUl_x_jTj3ccPDVZFD9pIuhLhBOneufuBiB4cS98l2SR_RQyGWSeWjnczT0QU91p1DhOVRuOopznQ"
  static let p =
    "4BzEEOtIpmVdVEZNCqS7baC4crd0pqnRH_5IB3jw3bcxGn6QLvnEtfdUdiYrqBdss1l58BQ3KhooKeQTa9AB0Hw_"
    + "Py5PJdTJNPY8cQn7ouZ2KKDcmnPGBY5t7yLc1QlQ5xHdwW1VhvKn-nXqhJTBgIPgtldC-KDV5z-y2XDwGUc"
  static let q =
    "uQPEfgmVtjL0Uyyx88GZFF1fOunH3-7cepKmtH4pxhtCoHqpWmT8YAmZxaewHgHAjLYsp1ZSe7zFYHj7C6ul7Tje"
    + "LQeZD_YwD66t62wDmpe_HlB-TnBA-njbglfIsRLtXlnDzQkv5dTltRJ11BKBBypeeF6689rjcJIDEz9RWdc"
  static let dp =
    "BwKfV3Akq5_MFZDFZCnW-wzl-CCo83WoZvnLQwCTeDv8uzluRSnm71I3QCLdhrqE2e9YkxvuxdBfpT_PI7Yz-FOK"
    + "nu1R6HsJeDCjn12Sk3vmAktV2zb34MCdy7cpdTh_YVr7tss2u6vneTwrA86rZtu5Mbr1C1XsmvkxHQAdYo0"
  static let dq =
    "h_96-mK1R_7glhsum81dZxjTnYynPbZpHziZjeeHcXYsXaaMwkOlODsWa7I9xXDoRwbKgB719rrmI2oKr6N3Do9U"
    + "0ajaHF-NKJnwgjMd2w9cjz3_-kyNlxAr2v4IKhGNpmM5iIgOS1VZnOZ68m6_pbLBSp3nssTdlqvd0tIiTHU"
  static let qi =
    "IYd7DHOhrWvxkwPQsRM2tOgrjbcrfvtQJipd-DlcxyVuuM9sQLdgjVk2oy26F0EmpScGLq2MowX7fhd_QJQ3ydy5"
    + "cY7YIBi87w93IKLEdfnbJtoOPLUW0ITrJReOgo1cq9SbsxYawBgfp_gh6A5603k2-ZQwVK0JKSHuLFkuQ3U"

  static let publicJWK = #"{"kty":"RSA","n":"\#(n)","e":"AQAB"}"#
  static let privateJWK =
    #"{"kty":"RSA","n":"\#(n)","e":"AQAB","d":"\#(d)","p":"\#(p)","q":"\#(q)","dp":"\#(dp)","#
    + #""dq":"\#(dq)","qi":"\#(qi)"}"#
  static let signed =
    "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGx"
    + "lLmNvbS9pc19yb290Ijp0cnVlfQ"
  static let signature =
    "cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W"
    + "2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkS"
    + "jtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnv"
    + "Wh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw"
}
