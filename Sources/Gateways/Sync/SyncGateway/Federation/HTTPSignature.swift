import Core
public import Crypto

/// The reason to reject a signed request.
public enum SignatureError: Error, Equatable, Sendable {
  case missingInput
  case missingSignature
  /// The text is for the log.
  case malformedInput(String)
  /// The `Signature` field has no signature named `sig`.
  case malformedSignature
  /// The algorithm is not Ed25519.
  case unsupportedAlgorithm
  /// The signature is too old, or from the future.
  case expired
  /// A required component is not signed.
  case uncovered(String)
  case unknownKey
  case verificationFailed
  /// The signature was used before.
  case replayed
}

extension SignatureError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .missingInput: "the field Signature-Input is missing"
    case .missingSignature: "the field Signature is missing"
    case .malformedInput(let reason): "the field Signature-Input is malformed: \(reason)"
    case .malformedSignature: "the field Signature has no signature named sig"
    case .unsupportedAlgorithm: "the algorithm is not Ed25519"
    case .expired: "the signature has expired, or is from the future"
    case .uncovered(let component): "the signature does not cover \(component)"
    case .unknownKey: "the key is unknown"
    case .verificationFailed: "the signature does not match the request"
    case .replayed: "the signature was replayed"
    }
  }
}

/// The signed parts of an HTTP request.
public struct SignedRequest: Sendable {
  public var method: String
  /// The possible URLs of the request. One of them has to be the signed one.
  public var targets: [String]
  /// The `Host` field, or the URL's authority.
  public var host: String
  /// The other fields; their names are in lower case.
  public var fields: [String: String]

  /// An outgoing request.
  public init(method: String, url: String, host: String) {
    self.method = method
    targets = [url]
    self.host = host
    fields = [:]
  }

  /// A received request. The scheme of the signed URL is unknown, for example behind a proxy that terminates
  /// TLS, so all four are accepted.
  public init(method: String, host: String, path: String, fields: [String: String]) {
    self.method = method
    targets = ["wss", "ws", "https", "http"].map { "\($0)://\(host)\(path)" }
    self.host = host
    self.fields = fields
  }

  /// The signature base (RFC 9421, section 2.5).
  func signatureBase(_ input: SignatureInput, target: String) -> ByteBuffer {
    var base = ByteBuffer(capacity: 512)
    for component in input.components {
      let value =
        switch component {
        case "@method": method
        case "@target-uri": target
        case "host": host
        default: fields[component] ?? ""
        }
      base.append("\"\(component)\": \(value)\n")
    }
    base.append("\"@signature-params\": \(input.parameters)")
    return base
  }
}

/// An HTTP message signature (RFC 9421) with Ed25519, by which servers authenticate each other.
public struct HTTPSignature: Equatable, Sendable {
  public static let fieldBytesMaximum = 4096
  /// The maximum difference between a signature's time and the local clock.
  public static let ageSecondsMaximum: Int64 = 300

  public let input: String
  public let signature: String

  public init(input: String, signature: String) {
    self.input = input
    self.signature = signature
  }

  /// Signs `request`.
  ///
  /// - Parameter created: seconds since 1970. Signing a request twice in one second gives the same
  ///   signature, which servers accept only once.
  public init(
    of request: SignedRequest, by key: Ed25519.PrivateKey, named keyID: PeerKeyID, created: Int64
  ) throws(CryptoError) {
    precondition(request.targets.count == 1, "a request is sent to one URL")
    let input = SignatureInput(keyID: keyID, created: created)
    let made = try key.sign(request.signatureBase(input, target: request.targets[0]).readable)
    self.input = input.field
    signature = "sig=:\(made.withBytes { Base64.standard.encode($0) }):"
  }

  /// Verifies that a known key has recently signed the request.
  ///
  /// - Parameters:
  ///   - now: seconds since 1970.
  ///   - ageMaximum: the maximum difference between the signature's time and `now`, in seconds.
  ///   - key: looks up a public key.
  public static func check(
    _ request: SignedRequest, now: Int64, ageMaximum: Int64 = ageSecondsMaximum,
    key: (PeerKeyID) -> Ed25519.PublicKey?
  ) throws(SignatureError) -> VerifiedSignature {
    guard let field = request.fields["signature-input"] else { throw .missingInput }
    guard let signature = request.fields["signature"] else { throw .missingSignature }
    let input = try SignatureInput(parsing: field)
    guard input.algorithm == "ed25519" else { throw .unsupportedAlgorithm }
    // `created` is not negative, so this does not overflow.
    guard abs(now - input.created) <= ageMaximum else { throw .expired }
    for component in SignatureInput.components where !input.components.contains(component) {
      throw .uncovered(component)
    }
    let bytes = try decode(signature)
    guard let key = key(input.keyID) else { throw .unknownKey }
    let isValid = request.targets.contains { target in
      key.isValid(bytes.readable, of: request.signatureBase(input, target: target).readable)
    }
    guard isValid else { throw .verificationFailed }
    return VerifiedSignature(keyID: input.keyID, created: input.created, digest: SHA256.hash(bytes))
  }

  private static func decode(_ field: String) throws(SignatureError) -> ByteBuffer {
    let text = field.trimmingSpaces
    guard text.utf8.count <= fieldBytesMaximum, text.hasPrefix("sig=:"), text.hasSuffix(":"),
      text.utf8.count > 6
    else { throw .malformedSignature }
    do {
      return try Base64.standard.decode(String(text.dropFirst(5).dropLast()))
    } catch {
      throw .malformedSignature
    }
  }
}

public struct VerifiedSignature: Hashable, Sendable {
  public let keyID: PeerKeyID
  /// Seconds since 1970.
  public let created: Int64
  /// Distinguishes the signatures of a key.
  let digest: Digest<SHA256>
}

extension String {
  fileprivate var trimmingSpaces: Substring {
    var remaining = drop { $0 == " " }
    while remaining.last == " " { remaining = remaining.dropLast() }
    return remaining
  }
}

/// The used signatures that are still valid: each is accepted once.
public struct ReplayCache: Sendable {
  /// The maximum number of signatures per key. Further ones are rejected, so that they cannot evict others.
  public static let signaturesMaximum = 4096

  private let ageMaximum: Int64
  /// By key, so that one peer cannot exhaust the capacity of others.
  private var used: [PeerKeyID: [VerifiedSignature: Int64]] = [:]

  /// - Parameter ageMaximum: that of `HTTPSignature.check`.
  public init(ageMaximum: Int64 = HTTPSignature.ageSecondsMaximum) { self.ageMaximum = ageMaximum }

  /// Marks a signature as used.
  ///
  /// - Parameter now: seconds since 1970.
  /// - Throws: `.replayed` when it was used before.
  public mutating func use(_ signature: VerifiedSignature, now: Int64) throws(SignatureError) {
    try Self.use(
      signature, in: &used[signature.keyID, default: [:]], until: signature.created + ageMaximum, now)
  }

  private static func use(
    _ signature: VerifiedSignature, in known: inout [VerifiedSignature: Int64], until end: Int64, _ now: Int64
  ) throws(SignatureError) {
    if known.count >= signaturesMaximum { known = known.filter { $0.value >= now } }
    guard known[signature] == nil, known.count < signaturesMaximum else { throw .replayed }
    // A signature from the future stays valid for longer than the maximum age.
    known[signature] = end
  }
}
