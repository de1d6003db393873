import Core
public import Crypto
import Identity
import JSON
import Runtime
public import Sync

/// The reason to reject a UCAN.
public enum UCANError: Error, Equatable, Sendable {
  /// Malformed, not signed by its issuer, not valid yet, without a required claim, or with more than one
  /// proof.
  case invalid
  /// The chain of proofs is longer than `UCANRequest.depthMaximum`.
  case chainTooDeep
  /// The audience is not the caller.
  case identityMismatch
  /// The UCAN is for another space.
  case resourceMismatch
  /// The UCAN grants more than its proof, or less than is required.
  case attenuationViolation
  case expired
  /// The UCAN or one of its proofs is revoked.
  case revoked
  /// The revocations could not be read.
  case revocationCheckFailed
  /// The chain does not begin with the space's root key.
  case rootMismatch
}

/// A UCAN with a verified signature: one delegation. `UCANRequest` checks the whole chain.
public struct UCAN: Sendable {
  /// Including the proofs.
  public static let bytesMaximum = 64 << 10

  /// The id by which the token is revoked.
  public let identifier: UCANIdentifier
  /// The compressed key of the issuer.
  let issuerKey: FixedBytes<33>
  let claims: Claims
  let compact: CompactJWS

  /// Decodes a token and verifies its signature.
  ///
  /// - Throws: `.invalid`.
  public init(parsing text: String, cache: inout UCANCache) throws(UCANError) {
    compact = try Self.compact(text)
    claims = try Claims(compact)
    do throws(CryptoError) {
      issuerKey = try DIDKey.point(in: claims.issuer)
    } catch {
      throw .invalid
    }
    identifier = UCANIdentifier(of: text)
    guard cache.isSigned(compact, by: issuerKey, identifier) else { throw .invalid }
  }

  /// A `did:key`.
  public var issuer: String { claims.issuer }
  /// A `did:key`.
  public var audience: String? { claims.audience }
  /// The last second since 1970 at which the token is valid.
  public var expires: Int64? { claims.expires }

  static func compact(_ text: String) throws(UCANError) -> CompactJWS {
    guard let compact = try? CompactJWS(parsing: text, bytesMaximum: bytesMaximum), compact.isES256 else {
      throw .invalid
    }
    return compact
  }

  struct Claims {
    var issuer = ""
    /// The first one of a list.
    var audience: String?
    var command = ""
    var resource = ""
    var nonce = ""
    var expires: Int64?
    var notBefore: Int64?
    var proofs: [String] = []

    init(_ token: CompactJWS) throws(UCANError) {
      var errors = ClaimErrors()
      do throws(JSONError) {
        var reader = try JSONReader(token.payload.readable, limits: .token, duplicateKeys: .refuse)
        try reader.beginObject()
        while try reader.nextKey() { try read(&reader, &errors) }
        try reader.finish()
      } catch {
        throw .invalid
      }
      guard !errors.hasWrongType else { throw .invalid }
    }

    private mutating func read(_ reader: inout JSONReader, _ errors: inout ClaimErrors) throws(JSONError) {
      if reader.textEquals("iss") {
        issuer = try reader.readTextClaim(&errors) ?? ""
      } else if reader.textEquals("aud") {
        audience = try reader.readListClaim(&errors).first
      } else if reader.textEquals("cmd") {
        command = try reader.readTextClaim(&errors) ?? ""
      } else if reader.textEquals("with") {
        resource = try reader.readTextClaim(&errors) ?? ""
      } else if reader.textEquals("nonce") {
        nonce = try reader.readTextClaim(&errors) ?? ""
      } else if reader.textEquals("exp") {
        expires = try reader.readTimeClaim(&errors)
      } else if reader.textEquals("nbf") {
        notBefore = try reader.readTimeClaim(&errors)
      } else if reader.textEquals("prf") {
        proofs = try reader.readListClaim(&errors)
      } else {
        try reader.skipValue()
      }
    }
  }
}

extension CompactJWS {
  /// The id of the token with its other signature. A token is revoked with its twin, which its holder can compute.
  var twinIdentifier: UCANIdentifier? { twin.map { UCANIdentifier(of: $0) } }
}

/// A P-256 public key as a `did:key`, by which UCANs name issuers and audiences.
public struct DIDKey: Hashable, Sendable {
  public let publicKey: P256.PublicKey

  private static let prefix = "did:key:z"
  /// The multicodec number of P-256 public keys, 0x1200, as a varint.
  private static let codec: [UInt8] = [0x80, 0x24]
  /// Two bytes of codec and a compressed point.
  private static let byteCount = 35

  public init(_ publicKey: P256.PublicKey) { self.publicKey = publicKey }

  /// Parses a `did:key`. Only the canonical form is accepted: a compressed point in base58.
  public init(parsing text: String) throws(CryptoError) {
    let point = try Self.point(in: text)
    publicKey = try point.withBytes { bytes throws(CryptoError) in try P256.PublicKey(bytes) }
  }

  /// Decodes the compressed point, without checking that it is on the curve.
  static func point(in text: String) throws(CryptoError) -> FixedBytes<33> {
    guard text.hasPrefix(prefix) else { throw malformed("it does not begin with \(prefix)") }
    let bytes: ByteBuffer
    do throws(TextError) {
      bytes = try Base58.decode(String(text.dropFirst(prefix.count)), bytesMaximum: byteCount)
    } catch {
      throw malformed("what follows \(prefix) is not \(byteCount) bytes in base58")
    }
    guard bytes.count == byteCount, let point = FixedBytes<33>(bytes.slice(from: 2, count: 33).readable)
    else {
      throw malformed("\(bytes.count) bytes; a P-256 key has \(byteCount)")
    }
    guard bytes[0] == codec[0], bytes[1] == codec[1] else {
      throw .unsupportedKey(found: "a did:key of another kind", accepted: "P-256, which begins with zDna")
    }
    return point
  }

  private static func malformed(_ reason: String) -> CryptoError {
    .malformed(format: "did:key", reason: reason)
  }
}

extension DIDKey: CustomStringConvertible {
  public var description: String {
    var bytes = ByteBuffer(Self.codec)
    bytes.append(publicKey.compressed)
    do {
      return Self.prefix + (try Base58.encode(bytes.readable))
    } catch {
      preconditionFailure("35 bytes are too many for base58: \(error)")
    }
  }
}

/// A cache of verified UCAN signatures and of the issuers' decoded keys.
///
/// Clients send the same UCAN with every call. Only its signature is cached; expiry, revocation and audience
/// are checked each time.
public struct UCANCache: Sendable {
  /// The number of most recently used tokens that are never evicted.
  public static let tokensMinimum = 8192
  /// The number of most recently used keys that are never evicted.
  public static let keysMinimum = 1024

  private var tokens = BoundedCache<UCANIdentifier, FixedBytes<33>>(capacity: 2 * tokensMinimum)
  private var keys = BoundedCache<FixedBytes<33>, P256.PublicKey>(capacity: 2 * keysMinimum)

  public init() {}

  /// Returns true if the holder of the key `point` signed `token`, whose id is `identifier`.
  mutating func isSigned(_ token: CompactJWS, by point: FixedBytes<33>, _ identifier: UCANIdentifier)
    -> Bool
  {
    if tokens[identifier] == point { return true }
    guard let key = key(point), token.isSigned(by: key) else { return false }
    tokens[identifier] = point
    return true
  }

  /// Decodes a key, which takes a third of the time of a verification; nil for an invalid point.
  private mutating func key(_ point: FixedBytes<33>) -> P256.PublicKey? {
    if let key = keys[point] { return key }
    do throws(CryptoError) {
      let key = try point.withBytes { bytes throws(CryptoError) in try P256.PublicKey(bytes) }
      keys[point] = key
      return key
    } catch {
      return nil
    }
  }
}
