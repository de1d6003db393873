import Core
public import JSON

/// A JSON Web Key (RFC 7517, RFC 7518 section 6, RFC 8037).
public struct JWK: Sendable, Equatable {
  public enum Material: Sendable, Equatable {
    /// `kty` OKP, EC or RSA without `d`.
    case publicKey(PublicKey)
    /// `kty` OKP, EC or RSA with `d`.
    case privateKey(PrivateKey)
    /// `kty` oct: a shared secret.
    case symmetric(SecretBytes)
  }

  public static let bytesMaximum = 32 << 10

  public var material: Material
  /// `kid`: the name by which tokens refer to the key.
  public var keyID: String?
  /// `alg`: the only algorithm the key is for.
  public var algorithm: String?
  /// `use`: "sig", "enc", or an application's own value.
  public var use: String?

  public init(_ material: Material, keyID: String? = nil, algorithm: String? = nil, use: String? = nil) {
    self.material = material
    self.keyID = keyID
    self.algorithm = algorithm
    self.use = use
  }

  /// Parses a JSON document. A caller that reads a private key has to wipe `bytes`.
  public init(parsing bytes: RawSpan) throws(CryptoError) {
    try checkSize(bytes, "JWK", Self.bytesMaximum)
    let json: JSONValue
    do throws(JSONError) {
      json = try JSONValue(parsing: bytes, limits: JSONLimits(depthMaximum: 8, limitsMarks: true))
    } catch {
      throw .malformed(format: "JWK", reason: "\(error)")
    }
    try self.init(json)
  }

  /// Unknown members are ignored, as RFC 7517 requires.
  public init(_ json: JSONValue) throws(CryptoError) {
    guard let object = json.object else {
      throw .malformed(format: "JWK", reason: "\(json.kind) where an object is expected")
    }
    let members = JWKMembers(object)
    material = try Material(members)
    keyID = try members.text("kid")
    algorithm = try members.text("alg")
    use = try members.text("use")
  }

  /// Nil for a shared secret.
  public var publicKey: PublicKey? {
    switch material {
    case .publicKey(let key): key
    case .privateKey(let key): key.publicKey
    case .symmetric: nil
    }
  }

  /// The hash of the key without its secrets, in base64url (RFC 7638); nil for a shared secret.
  public var thumbprint: String? {
    guard let publicKey else { return nil }
    let members = Material.publicKey(publicKey).members.sorted { $0.0 < $1.0 }
    return SHA256.hash(ByteBuffer(Self.object(members).text())).withBytes { Base64.url.encode($0) }
  }

  /// The key as a JSON object, secrets included.
  public var json: JSONValue {
    var members = material.members
    for (name, value) in [("kid", keyID), ("alg", algorithm), ("use", use)] {
      if let value { members.append((name, value)) }
    }
    return Self.object(members)
  }

  private static func object(_ members: [(String, String)]) -> JSONValue {
    .object(JSONObject(members.map { JSONObject.Member(key: $0.0, value: .string($0.1)) }))
  }
}

extension JWK: CustomStringConvertible, CustomDebugStringConvertible, CustomReflectable {
  /// The kind of key and its name, never a secret.
  public var description: String {
    let key =
      switch material {
      case .publicKey(let key): key.description
      case .privateKey(let key): key.description
      case .symmetric(let secret): secret.description
      }
    return keyID.map { "\(key) named \($0)" } ?? key
  }
  public var debugDescription: String { description }
  /// No children, so that a dump does not show a private key.
  public var customMirror: Mirror { Mirror(self, children: []) }
}

func checkSize(_ bytes: RawSpan, _ format: String, _ maximum: Int) throws(CryptoError) {
  guard bytes.byteCount <= maximum else {
    throw .invalidLength(of: format, found: bytes.byteCount, accepted: "at most \(maximum)")
  }
}

/// A set of JSON Web Keys (RFC 7517, section 5): the supported keys, and the errors of the others.
public struct JWKSet: Sendable {
  public let keys: [JWK]
  /// One error for each unsupported key. They do not invalidate the set: a server may publish keys of kinds
  /// that only its other clients know.
  public let skipped: [CryptoError]

  public static let keysMaximum = 256
  public static let bytesMaximum = 1 << 20

  public init(parsing bytes: RawSpan) throws(CryptoError) {
    try checkSize(bytes, "JWK set", Self.bytesMaximum)
    let json: JSONValue
    do throws(JSONError) {
      json = try JSONValue(parsing: bytes, limits: JSONLimits(depthMaximum: 10, limitsMarks: true))
    } catch {
      throw .malformed(format: "JWK set", reason: "\(error)")
    }
    guard let entries = json["keys"]?.array else {
      throw .malformed(format: "JWK set", reason: "no array \"keys\"")
    }
    guard entries.count <= Self.keysMaximum else {
      throw .malformed(
        format: "JWK set", reason: "\(entries.count) keys; accepted: at most \(Self.keysMaximum)")
    }
    var keys: [JWK] = []
    var skipped: [CryptoError] = []
    for entry in entries {
      do throws(CryptoError) {
        keys.append(try JWK(entry))
      } catch {
        skipped.append(error)
      }
    }
    self.init(keys: keys, skipped: skipped)
  }

  public init(_ keys: [JWK]) { self.init(keys: keys, skipped: []) }

  private init(keys: [JWK], skipped: [CryptoError]) {
    self.keys = keys
    self.skipped = skipped
  }

  /// The set as a JSON object, secrets included.
  public var json: JSONValue { ["keys": .array(keys.map(\.json))] }
}

extension JWK.Material {
  init(_ members: JWKMembers) throws(CryptoError) {
    switch try members.required("kty") {
    case "OKP": try self.init(octetKeyPair: members)
    case "EC": try self.init(ellipticCurve: members)
    case "RSA": try self.init(rsa: members)
    case "oct": self = .symmetric(try members.secret("k"))
    case let other:
      throw .unsupportedKey(found: "a JWK of kty \"\(other.prefix(64))\"", accepted: "OKP, EC, RSA, oct")
    }
  }

  private init(octetKeyPair members: JWKMembers) throws(CryptoError) {
    let curve = try members.required("crv")
    let x = try members.secret("x")
    let d = try members.optionalSecret("d")
    switch curve {
    case "Ed25519":
      let stated = try x.withBytes { bytes throws(CryptoError) in try Ed25519.PublicKey(bytes) }
      self = try Self.pair(.ed25519(stated), d) { seed throws(CryptoError) in
        .ed25519(try Ed25519.PrivateKey(seed: seed))
      }
    case "X25519":
      let stated = try x.withBytes { bytes throws(CryptoError) in try X25519.PublicKey(bytes) }
      self = try Self.pair(.x25519(stated), d) { scalar throws(CryptoError) in
        .x25519(try X25519.PrivateKey(scalar: scalar))
      }
    default:
      throw .unsupportedKey(found: "a JWK of crv \"\(curve.prefix(64))\"", accepted: "Ed25519, X25519, P-256")
    }
  }

  private init(ellipticCurve members: JWKMembers) throws(CryptoError) {
    let curve = try members.required("crv")
    guard curve == "P-256" else {
      throw .unsupportedKey(found: "a JWK of crv \"\(curve.prefix(64))\"", accepted: "Ed25519, X25519, P-256")
    }
    let stated = try P256.PublicKey(x: members.coordinate("x"), y: members.coordinate("y"))
    self = try Self.pair(.p256(stated), members.optionalSecret("d")) { scalar throws(CryptoError) in
      .p256(try P256.PrivateKey(scalar: scalar))
    }
  }

  private init(rsa members: JWKMembers) throws(CryptoError) {
    let modulus = try members.secret("n")
    let exponent = try members.secret("e")
    guard let d = try members.optionalSecret("d") else {
      let key = try modulus.withBytes { modulus throws(CryptoError) in
        try exponent.withBytes { exponent throws(CryptoError) in
          try RSA.PublicKey(modulus: modulus, exponent: exponent)
        }
      }
      self = .publicKey(.rsa(key))
      return
    }
    guard try members.text("oth") == nil else {
      throw .unsupportedKey(found: "an RSA key of more than two primes", accepted: "RSA with two primes")
    }
    let numbers = RSA.Numbers(
      modulus: modulus, publicExponent: exponent, privateExponent: d,
      prime1: try members.secret("p"), prime2: try members.secret("q"),
      exponent1: try members.secret("dp"), exponent2: try members.secret("dq"),
      coefficient: try members.secret("qi"))
    self = .privateKey(.rsa(try RSA.PrivateKey(numbers)))
  }

  /// The public key, or with `secret` the private key, which has to match it.
  private static func pair(
    _ stated: PublicKey, _ secret: SecretBytes?, _ make: (SecretBytes) throws(CryptoError) -> PrivateKey
  ) throws(CryptoError) -> JWK.Material {
    guard let secret else { return .publicKey(stated) }
    let key = try make(secret)
    guard key.publicKey == stated else {
      throw .invalidKey(kind: "private", reason: "the public key beside it belongs to another one")
    }
    return .privateKey(key)
  }

  /// The members that describe the key, all of them text.
  var members: [(String, String)] {
    switch self {
    case .publicKey(let key): return Self.members(key)
    case .symmetric(let secret): return [("kty", "oct"), ("k", Self.text(secret))]
    case .privateKey(let key):
      let members = Self.members(key.publicKey)
      switch key {
      case .ed25519(let key): return members + [("d", Self.text(key.seed))]
      case .x25519(let key): return members + [("d", Self.text(key.scalar))]
      case .p256(let key): return members + [("d", Self.text(key.scalar))]
      case .rsa(let key):
        let names = ["d", "p", "q", "dp", "dq", "qi"]
        return members + zip(names, key.numbers.inOrder.dropFirst(2)).map { ($0, Self.text($1)) }
      }
    }
  }

  private static func members(_ key: PublicKey) -> [(String, String)] {
    switch key {
    case .ed25519(let key):
      return [("kty", "OKP"), ("crv", "Ed25519"), ("x", Self.text(key.encoded))]
    case .x25519(let key):
      return [("kty", "OKP"), ("crv", "X25519"), ("x", Self.text(key.encoded))]
    case .p256(let key):
      let x = key.x
      let y = key.y
      return [
        ("kty", "EC"), ("crv", "P-256"), ("x", Self.text(x)), ("y", Self.text(y)),
      ]
    case .rsa(let key):
      return [
        ("kty", "RSA"), ("n", Base64.url.encode(key.modulus.readable)),
        ("e", Base64.url.encode(key.exponent.readable)),
      ]
    }
  }

  private static func text(_ bytes: some InlineBytes) -> String { bytes.withBytes { Base64.url.encode($0) } }

  private static func text(_ secret: SecretBytes) -> String { secret.withBytes { Base64.url.encode($0) } }
}

/// The members of a JWK, with errors that name them.
struct JWKMembers {
  private let object: JSONObject

  init(_ object: JSONObject) { self.object = object }

  /// An optional text.
  func text(_ name: String) throws(CryptoError) -> String? {
    guard let value = object[name] else { return nil }
    guard let text = value.string else {
      throw .malformed(format: "JWK", reason: "\"\(name)\" is \(value.kind), not a string")
    }
    return text
  }

  /// A required text.
  func required(_ name: String) throws(CryptoError) -> String {
    guard let text = try text(name) else {
      throw .malformed(format: "JWK", reason: "\"\(name)\" is missing")
    }
    return text
  }

  /// Required bytes in base64url.
  func secret(_ name: String) throws(CryptoError) -> SecretBytes {
    try decode(name, try required(name))
  }

  /// Optional bytes in base64url.
  func optionalSecret(_ name: String) throws(CryptoError) -> SecretBytes? {
    guard let text = try text(name) else { return nil }
    return try decode(name, text)
  }

  /// A coordinate of P-256. RFC 7518 requires 32 bytes, but some issuers drop leading zeros, and a shorter
  /// number is unambiguous.
  func coordinate(_ name: String) throws(CryptoError) -> FixedBytes<32> {
    let bytes = try secret(name)
    guard (1...32).contains(bytes.count) else {
      throw .invalidLength(of: "JWK \"\(name)\"", found: bytes.count, accepted: "32")
    }
    var value = FixedBytes<32>()
    value.withMutableBytes { target in
      bytes.withUnsafeBytes {
        UnsafeMutableRawBufferPointer(rebasing: target[(32 - $0.count)...]).copyMemory(from: $0)
      }
    }
    return value
  }

  private func decode(_ name: String, _ text: String) throws(CryptoError) -> SecretBytes {
    do throws(TextError) {
      let bytes = try Base64.url.decode(text)
      return SecretBytes(copying: bytes.readable)
    } catch {
      throw .malformed(format: "JWK", reason: "\"\(name)\" is not base64url: \(error)")
    }
  }
}
