// Tokens as identity providers and clients issue them.

public import Core
public import Crypto
public import Identity
public import JSON
import Sync
public import SyncGateway
import SyncProtocol

/// The space that tokens name by default.
public let testSpace = "11111111-1111-1111-1111-111111111111"

/// Decodes hex.
public func hex(_ text: String) -> ByteBuffer {
  do {
    return try Hex.decode(text)
  } catch {
    preconditionFailure("not hex: \(error)")
  }
}

/// A compact JWS of any header and payload.
public func signed(_ payload: String, header: String, by key: P256.PrivateKey) throws -> String {
  let parts = [header, payload].map { Base64.url.encode(ByteBuffer($0).readable) }
  let text = parts.joined(separator: ".")
  let signature = try key.sign(ByteBuffer(text).readable)
  return text + "." + signature.raw.withBytes { Base64.url.encode($0) }
}

/// A JSON object of `members` without those that are nil.
public func json(_ members: KeyValuePairs<String, JSONValue?>) -> String {
  JSONValue.object(
    JSONObject(members.compactMap { name, value in value.map { .init(key: name, value: $0) } })
  ).text()
}

/// An identity provider with one key.
public struct Issuer: Sendable {
  /// The issuer claim.
  public let url: String
  /// The key's `kid`.
  public let keyID: String
  public let key: P256.PrivateKey

  /// Generates the key.
  public init(_ url: String = "https://accounts.example.com", keyID: String = "key-1") throws {
    self.url = url
    self.keyID = keyID
    key = try P256.PrivateKey()
  }

  /// A valid token, except for the given claims.
  public func token(
    issuer: JSONValue? = nil, subject: JSONValue? = "user-123", audience: JSONValue? = "betterbase-sync",
    expires: JSONValue? = 2000, notBefore: JSONValue? = nil, client: JSONValue? = "client-abc",
    space: JSONValue? = nil, algorithm: String = "ES256", keyID: String?? = nil
  ) throws -> String {
    let payload = json([
      "iss": issuer ?? .string(url), "sub": subject, "aud": audience, "exp": expires, "nbf": notBefore,
      "client_id": client, "scope": "sync files", "personal_space_id": space,
    ])
    let header = json([
      "alg": .string(algorithm), "typ": "JWT", "kid": (keyID ?? self.keyID).map { .string($0) },
    ])
    return try signed(payload, header: header, by: key)
  }

  /// The JWKS document, with the key behind `others`.
  public func document(after others: [JSONValue] = []) -> String {
    let own = JWK(.publicKey(.p256(key.publicKey)), keyID: keyID, algorithm: "ES256", use: "sig").json
    return JSONValue.object(JSONObject([.init(key: "keys", value: .array(others + [own]))])).text()
  }

  /// The parsed JWKS document.
  public func keys(after others: [JSONValue] = []) throws -> IssuerKeys {
    let document = ByteBuffer(document(after: others))
    return try IssuerKeys(parsing: document.readable)
  }
}

/// A user who issues and receives UCANs.
public struct Holder: Sendable {
  public let key: P256.PrivateKey
  public var did: String { DIDKey(key.publicKey).description }

  /// Generates the key.
  public init() throws { key = try P256.PrivateKey() }
  public init(key: P256.PrivateKey) { self.key = key }

  /// A valid UCAN issued by this user, except for the given fields.
  public func gives(
    _ command: String, to audience: Holder, space: String = testSpace, nonce: JSONValue? = "n",
    expires: JSONValue? = 2000, notBefore: JSONValue? = nil, proofs: [String] = [], as issuer: String? = nil
  ) throws -> String {
    let payload = json([
      "iss": .string(issuer ?? did), "aud": [.string(audience.did)], "exp": expires, "nbf": notBefore,
      "cmd": .string(command), "with": .string("space:\(space)"), "nonce": nonce,
      "prf": .array(proofs.map { .string($0) }),
    ])
    return try signed(payload, header: #"{"alg":"ES256","typ":"JWT"}"#, by: key)
  }

  /// This user's request for access to a space whose root key is that of `root`.
  public func wants(
    _ permission: SpacePermission, in space: String = testSpace, of root: Holder
  ) throws -> UCANRequest {
    UCANRequest(
      audience: did, space: try SpaceID(parsing: space), permission: permission,
      rootKey: root.key.publicKey.compressed)
  }
}
