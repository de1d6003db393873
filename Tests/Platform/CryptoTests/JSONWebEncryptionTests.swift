import Core
import Crypto
import JSON
import Testing

@Suite("JSON Web Encryption") struct JSONWebEncryptionTests {
  private func secret(_ hex: String) throws -> SecretBytes {
    let bytes = try Hex.decode(hex)
    return SecretBytes(copying: bytes.readable)
  }

  /// RFC 3394, sections 4.3, 4.5 and 4.6: a key encryption key, a key and the wrapped key.
  private let vectors = [
    (
      "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f", "00112233445566778899aabbccddeeff",
      "64e8c3f9ce0f5ba263e9777905818a2a93c8191e7d6e8ae7"
    ),
    (
      "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f",
      "00112233445566778899aabbccddeeff0001020304050607",
      "a8f9bc1612c68b3ff6e6f4fbe30e71e4769c8b80a32cb8958cd5d17d6b254da1"
    ),
    (
      "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f",
      "00112233445566778899aabbccddeeff000102030405060708090a0b0c0d0e0f",
      "28c9f404c4b810f4cbccb35cfb87f8263f5786e2d80ed326cbc7f0e71a99f43bfb988b9b7a02dd21"
    ),
  ]

  @Test func keyWrapMatchesRFC3394() throws {
    for (kek, key, wrapped) in vectors {
      let kek = try secret(kek)
      let key = try secret(key)
      let wrapped = try Hex.decode(wrapped)
      #expect(try AESKeyWrap.wrap(key, with: kek) == wrapped)
      #expect(try AESKeyWrap.unwrap(wrapped.readable, with: kek) == key)
    }
  }

  @Test func changedWrappedKeysAreRefused() throws {
    let kek = try secret(vectors[2].0)
    let wrapped = [UInt8](try Hex.decode(vectors[2].2))
    for index in wrapped.indices {
      var changed = wrapped
      changed[index] ^= 1
      #expect(throws: CryptoError.authenticationFailed) {
        try AESKeyWrap.unwrap(changed.span.bytes, with: kek)
      }
    }
    for count in [0, 8, 15, 17, 23, 25] {
      let bytes = [UInt8](repeating: 0, count: count)
      #expect(throws: CryptoError.self) { try AESKeyWrap.unwrap(bytes.span.bytes, with: kek) }
      #expect(throws: CryptoError.self) { try AESKeyWrap.wrap(SecretBytes(randomCount: count), with: kek) }
    }
  }

  @Test func keyDerivationMatchesRFC7518() throws {
    // Appendix C.
    let agreed: [UInt8] = [
      158, 86, 217, 29, 129, 113, 53, 211, 114, 131, 66, 131, 191, 132, 38, 156, 251, 49, 110, 163, 218, 128,
      106, 72, 246, 218, 167, 121, 140, 254, 144, 196,
    ]
    let key = ConcatKDF.key(
      from: SecretBytes(copying: agreed.span.bytes), algorithm: "A128GCM", sender: "Alice", receiver: "Bob",
      byteCount: 16)
    #expect(key.withBytes { Base64.url.encode($0) } == "VqqN6vgjbSBcIijNcacQGg")
  }

  @Test func onlyTheRecipientCanDecrypt() throws {
    let recipient = try P256.PrivateKey()
    let text = try JSONWebEncryption.encrypt(ByteBuffer("keys").readable, for: recipient.publicKey)
    let parts = try text.split(separator: ".", omittingEmptySubsequences: false).map {
      try Base64.url.decode(String($0))
    }
    try #require(parts.count == 5)
    let headerText = parts[0]
    let wrappedKey = parts[1]
    let nonce = parts[2]
    let header = try JSONValue(parsing: headerText.readable)
    #expect(header["alg"] == "ECDH-ES+A256KW" && header["enc"] == "A256GCM")
    let epk = try JWK(#require(header["epk"]))
    guard case .publicKey(.p256(let ephemeral)) = epk.material else {
      Issue.record("epk is not a public P-256 key")
      return
    }
    let associatedData = ByteBuffer(String(text.prefix { $0 != "." }))
    func decrypt(_ key: P256.PrivateKey) throws -> ByteBuffer {
      let agreed = try key.sharedSecret(with: ephemeral)
      let kek = ConcatKDF.key(from: agreed, algorithm: "ECDH-ES+A256KW", byteCount: 32)
      let key = try AEADKey(.aes256GCM, AESKeyWrap.unwrap(wrappedKey.readable, with: kek))
      var sealed = parts[3]
      sealed.append(parts[4])
      return try key.open(
        sealed.readable, nonce: AEADNonce(nonce.readable), associatedData: associatedData.readable)
    }
    #expect(try decrypt(recipient) == ByteBuffer("keys"))
    #expect(throws: CryptoError.authenticationFailed) { try decrypt(P256.PrivateKey()) }
  }

  @Test func thumbprintMatchesRFC7638() throws {
    // Section 3.1.
    let modulus =
      "0vx7agoebGcQSuuPiLJXZptN9nndrQmbXEps2aiAFbWhM78LhWx4cbbfAAtVT86zwu1RK7aPFFxuhDR1L6tSoc_BJECPebWKRXjBZCiFV4n3oknjhMstn64tZ_2W-5JsGY4Hc5n9yBXArwl93lqt7_RN5w6Cf0h4QyQ5v-65YGjQR0_FDW2QvzqY368QQMicAtaSqzs8KJZgnYb9c7d0zgdAZHzu6qMQvRL5hajrn1n91CbOpbISD08qNLyrdkt-bFTWhAI4vMQFh6WeZu0fM4lFd2NcRwr3XPksINHaQ-G_xBniIqbw0Ls1jF44-csFCur-kEgU8awapJzKnqDKgw"
    let key = try JWK(["kty": "RSA", "n": .string(modulus), "e": "AQAB", "alg": "RS256", "kid": "2011-04-29"])
    #expect(key.thumbprint == "NzbLsXh8uDCcd-6MNwXF4W_7noWXFZAfHkxZsRGC9Xs")
  }
}
