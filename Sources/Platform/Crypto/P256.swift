public import Core

/// The curve P-256: ECDSA signatures (ES256) and ECDH key agreement.
public enum P256 {
  public struct PublicKey: Sendable {
    /// The uncompressed X9.63 encoding: 4, x, y.
    public let uncompressed: FixedBytes<65>

    /// Reads 65 bytes of an uncompressed point, or 33 of a compressed one. It must be on the curve.
    public init(_ bytes: RawSpan) throws(CryptoError) {
      let prefix = bytes.byteCount > 0 ? bytes.unsafeLoad(fromByteOffset: 0, as: UInt8.self) : 0
      if prefix == 4, let full = FixedBytes<65>(bytes) {
        uncompressed = full
      } else if prefix == 2 || prefix == 3, let compressed = FixedBytes<33>(bytes) {
        uncompressed = try P256Group.candidate(for: compressed)
      } else if bytes.byteCount == 65 || bytes.byteCount == 33 {
        throw .malformed(
          format: "P-256 point", reason: "begins with \(prefix); accepted: 4 in full, 2 or 3 compressed")
      } else {
        throw .invalidLength(of: "P-256 point", found: bytes.byteCount, accepted: "65 in full, 33 compressed")
      }
      _ = try P256Verifier.current(uncompressed)
    }

    /// The coordinates are most significant byte first. The point must be on the curve.
    public init(x: FixedBytes<32>, y: FixedBytes<32>) throws(CryptoError) {
      var point = FixedBytes<65>()
      point[0] = 4
      for index in 0..<32 {
        point[1 + index] = x[index]
        point[33 + index] = y[index]
      }
      self = try point.withBytes { bytes throws(CryptoError) in try PublicKey(bytes) }
    }

    /// Most significant byte first.
    public var x: FixedBytes<32> { coordinate(at: 1) }

    /// Most significant byte first.
    public var y: FixedBytes<32> { coordinate(at: 33) }

    /// The compressed encoding: 2 or 3 by the parity of y, and x.
    public var compressed: FixedBytes<33> {
      var point = FixedBytes<33>()
      point[0] = 2 | uncompressed[64] & 1
      for index in 1..<33 { point[index] = uncompressed[index] }
      return point
    }

    private func coordinate(at offset: Int) -> FixedBytes<32> {
      var value = FixedBytes<32>()
      for index in 0..<32 { value[index] = uncompressed[offset + index] }
      return value
    }

    public func isValid(
      _ signature: Signature, of message: RawSpan, hash: SignatureHash = .sha256
    ) -> Bool {
      let encoded = signature.derBytes
      do throws(CryptoError) {
        return try P256Verifier.current(uncompressed).isValid(
          encoded.span.bytes, of: message, hash: hash.algorithm)
      } catch {
        return false  // the point is on the curve, so OpenSSL is out of memory
      }
    }
  }

  /// A private key: a number below the order of the curve's group.
  public struct PrivateKey: Sendable {
    /// 32 bytes, most significant first.
    public let scalar: SecretBytes
    public let publicKey: PublicKey
    private let handle: KeyHandle

    /// The number has 32 bytes and is from 1 to the order of the group less 1.
    public init(scalar: SecretBytes) throws(CryptoError) {
      guard scalar.count == 32 else {
        throw .invalidLength(of: "P-256 private key", found: scalar.count, accepted: "32")
      }
      guard scalar.withBytes({ P256Group.isScalar($0) }) else {
        throw .invalidKey(kind: "P-256 private", reason: "zero, or not below the order of the curve")
      }
      let point = try P256Group.publicPoint(of: scalar)
      publicKey = try point.withBytes { bytes throws(CryptoError) in try PublicKey(bytes) }
      handle = try KeyHandle(
        "EC",
        [
          .text(KeyParameter.Name.group, "prime256v1"),
          point.withBytes { .octets(KeyParameter.Name.publicKey, $0) },
          .number(KeyParameter.Name.privateKey, scalar),
        ], .bothHalves)
      self.scalar = scalar
    }

    public init() throws(CryptoError) {
      // All but one in 2^32 draws are below the order.
      var scalar = SecretBytes(randomCount: 32)
      while !scalar.withBytes({ P256Group.isScalar($0) }) { scalar = SecretBytes(randomCount: 32) }
      try self.init(scalar: scalar)
    }

    /// Signatures are randomized.
    public func sign(
      _ message: RawSpan, hash: SignatureHash = .sha256
    ) throws(CryptoError) -> Signature {
      var encoded = FixedBytes<80>()
      let count = try encoded.withMutableBytes { output throws(CryptoError) in
        try handle.sign(message, hash: hash.algorithm, into: output)
      }
      return try encoded.withBytes { bytes throws(CryptoError) in
        try Signature(der: bytes.extracting(first: count))
      }
    }

    /// The x coordinate of the point shared with the holder of the private key of `peer`: 32 bytes that are
    /// not uniformly random; derive keys from them.
    public func sharedSecret(with peer: PublicKey) throws(CryptoError) -> SecretBytes {
      let peer = try KeyHandle(p256: peer.uncompressed)
      guard let secret = try handle.sharedSecret(with: peer, count: 32) else {
        throw .weakSharedSecret
      }
      return secret
    }
  }
}

extension P256.PublicKey: Hashable, CustomStringConvertible {
  public static func == (left: Self, right: Self) -> Bool { left.uncompressed == right.uncompressed }
  public func hash(into hasher: inout Hasher) { hasher.combine(uncompressed) }
  public var description: String { "P-256 \(compressed)" }
}

extension P256.PrivateKey: Equatable {
  /// Compares in constant time.
  public static func == (left: Self, right: Self) -> Bool { left.scalar == right.scalar }
}

extension P256.PrivateKey: CustomStringConvertible, CustomDebugStringConvertible, CustomReflectable {
  /// The kind of key, never its bytes.
  public var description: String { "<P-256 private key>" }
  public var debugDescription: String { description }
  /// No children, so that a dump does not show the key.
  public var customMirror: Mirror { Mirror(self, children: []) }
}

extension P256 {
  /// An ECDSA signature: the numbers r and s, both from 1 to the order of the group less 1. It is read
  /// strictly, so each signature has one raw and one DER encoding.
  public struct Signature: Sendable, Hashable {
    /// r, then s, each 32 bytes with the most significant first, as in JWS and WebAuthn.
    public let raw: FixedBytes<64>

    public init(raw bytes: RawSpan) throws(CryptoError) {
      guard let raw = FixedBytes<64>(bytes) else {
        throw .invalidLength(of: "P-256 signature", found: bytes.byteCount, accepted: "64")
      }
      guard P256Group.isScalar(bytes.extracting(first: 32)), P256Group.isScalar(bytes.extracting(last: 32))
      else {
        throw .invalidSignature(reason: "r or s is zero, or not below the order of P-256")
      }
      self.raw = raw
    }

    /// A signature in DER: a SEQUENCE of two INTEGERs. Only the form that `der` writes is accepted.
    public init(der bytes: RawSpan) throws(CryptoError) {
      var raw = FixedBytes<64>()
      do throws(ByteReaderError) {
        var reader = ByteReader(bytes)
        try reader.skip(2)  // the SEQUENCE's tag and length
        for end in [32, 64] {
          try reader.skip(1)  // the INTEGER's tag
          let length = Int(try reader.readByte())
          let number = try reader.readSpan(length)
          // A 33rd byte is the zero before a number whose first bit is set.
          for offset in 1...32 where offset <= length {
            raw[end - offset] = number.unsafeLoad(fromByteOffset: length - offset, as: UInt8.self)
          }
        }
      } catch {
        throw .malformed(format: "ECDSA signature", reason: "it ends inside a number")
      }
      self = try raw.withBytes { bytes throws(CryptoError) in try Signature(raw: bytes) }
      guard constantTimeEqual(derBytes.span.bytes, bytes) else {
        throw .malformed(format: "ECDSA signature", reason: "not two INTEGERs in DER")
      }
    }

    /// DER, as in TLS and X.509.
    public var der: ByteBuffer { ByteBuffer(derBytes) }

    var derBytes: [UInt8] {
      let integerTag: UInt8 = 0x02
      let sequenceTag: UInt8 = 0x30
      var contents: [UInt8] = []
      contents.reserveCapacity(70)
      for start in [0, 32] {
        let first = (start..<start + 32).first { raw[$0] != 0 } ?? start + 31
        let isHigh = raw[first] >= 0x80
        contents += [integerTag, UInt8(start + 32 - first + (isHigh ? 1 : 0))]
        if isHigh { contents.append(0) }
        for index in first..<start + 32 { contents.append(raw[index]) }
      }
      return [sequenceTag, UInt8(contents.count)] + contents
    }
  }
}

extension P256.Signature: CustomStringConvertible {
  public var description: String { raw.description }
}
