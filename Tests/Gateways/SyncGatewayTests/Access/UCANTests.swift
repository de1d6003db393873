import Core
import Crypto
import Identity
import JSON
import SyncProtocol
import Testing
import TokenTestKit

@testable import SyncGateway

@Suite("UCAN delegation chains") struct UCANTests {
  private let root: Holder
  private let delegate: Holder
  private let bearer: Holder

  init() throws {
    root = try Holder()
    delegate = try Holder()
    bearer = try Holder()
  }

  /// The error when `bearer` presents `token` at second 1000.
  private func refusal(
    _ token: String, for permission: SpacePermission = .read,
    isRevoked: ((UCANIdentifier) throws -> Bool)? = nil
  ) throws -> UCANError? {
    let request = try bearer.wants(permission, of: root)
    do throws(UCANError) {
      try request.check(token, now: 1000, isRevoked: isRevoked)
      return nil
    } catch {
      return error
    }
  }

  @Test func readsIssuerAudienceAndExpiry() throws {
    let token = try root.gives("/space/write", to: bearer)
    let read = try UCAN(parsing: token)
    #expect(read.issuer == root.did && read.identifier == UCANIdentifier(of: token))
    #expect(read.audience == bearer.did && read.expires == 2000)
  }

  @Test func rejectsSignatureOfOtherKey() throws {
    let token = try delegate.gives("/space/write", to: bearer, as: root.did)
    #expect(throws: UCANError.invalid) { try UCAN(parsing: token) }
  }

  @Test func identifierIsHashOfToken() throws {
    let token = try root.gives("/space/write", to: bearer)
    let id = UCANIdentifier(of: token)
    #expect(id == UCANIdentifier(of: token) && id.description.utf8.count == 64)
    #expect(id != UCANIdentifier(of: token + "A"))
    #expect(UCANIdentifier(of: Vectors.rootToken).description == Vectors.rootTokenID)
    #expect(UCANIdentifier(of: Vectors.leafToken).description == Vectors.leafTokenID)
  }

  @Test func acceptsDirectDelegation() throws {
    #expect(try refusal(root.gives("/space/write", to: bearer), for: .write) == nil)
  }

  @Test func adminCanDelegate() throws {
    let proof = try root.gives("/space/admin", to: delegate)
    #expect(try refusal(delegate.gives("/space/write", to: bearer, proofs: [proof]), for: .write) == nil)
  }

  /// A chain of `count` tokens that ends at `bearer`.
  private func chain(of count: Int) throws -> String {
    var token = try root.gives("/space/admin", to: count == 1 ? bearer : delegate)
    for index in 1..<max(count, 1) {
      token = try delegate.gives("/space/admin", to: index == count - 1 ? bearer : delegate, proofs: [token])
    }
    return token
  }

  @Test func acceptsAttenuatedChain() throws {
    let first = try root.gives("/space/admin", to: delegate)
    let second = try delegate.gives("/space/write", to: delegate, proofs: [first])
    #expect(try refusal(delegate.gives("/space/read", to: bearer, proofs: [second])) == nil)
  }

  @Test func limitsChainTo8Tokens() throws {
    #expect(try refusal(chain(of: 8)) == nil)
    #expect(try refusal(chain(of: 9)) == .chainTooDeep)
    let nine = try chain(of: 9)
    #expect(throws: UCANError.chainTooDeep) { try UCANRevocations.identifiers(in: nine) }
  }

  @Test func rejectsEscalatedPermission() throws {
    let proof = try root.gives("/space/read", to: delegate)
    #expect(try refusal(delegate.gives("/space/write", to: bearer, proofs: [proof])) == .attenuationViolation)
  }

  @Test func rejectsOtherSpace() throws {
    for space in ["99999999-9999-9999-9999-999999999999", Vectors.space.uppercased() + "0", ""] {
      #expect(try refusal(root.gives("/space/read", to: bearer, space: space)) == .resourceMismatch)
    }
  }

  @Test func requiresFutureExpiry() throws {
    #expect(try refusal(root.gives("/space/read", to: bearer, expires: 1000)) == nil)
    #expect(try refusal(root.gives("/space/read", to: bearer, expires: 999)) == .expired)
    #expect(try refusal(root.gives("/space/read", to: bearer, expires: nil)) == .invalid)
    #expect(try refusal(root.gives("/space/read", to: bearer, expires: "never")) == .invalid)
  }

  @Test func checksNotBefore() throws {
    #expect(try refusal(root.gives("/space/read", to: bearer, notBefore: 1001)) == .invalid)
    #expect(try refusal(root.gives("/space/read", to: bearer, notBefore: 1000)) == nil)
  }

  @Test func delegationCannotOutliveItsProof() throws {
    let proof = try root.gives("/space/admin", to: delegate, expires: 2000)
    let token = try delegate.gives("/space/read", to: bearer, expires: 2001, proofs: [proof])
    #expect(try refusal(token) == .attenuationViolation)
  }

  @Test func revocationAppliesToDelegatedTokens() throws {
    let proof = try root.gives("/space/admin", to: delegate)
    let token = try delegate.gives("/space/read", to: bearer, proofs: [proof])
    for revoked in [proof, token] {
      let id = UCANIdentifier(of: revoked)
      #expect(try refusal(token) { $0 == id } == .revoked)
      #expect(throws: UCANError.revoked) { try UCANRevocations.check(token) { $0 == id } }
    }
    #expect(try refusal(token) { _ in false } == nil)
    #expect(try refusal(token) { _ in throw Unavailable() } == .revocationCheckFailed)
    #expect(throws: UCANError.revocationCheckFailed) {
      try UCANRevocations.check(token) { _ in throw Unavailable() }
    }
    #expect(try UCANRevocations.identifiers(in: token) == identifiers(of: [token, proof]))
  }

  private func twin(of token: String) throws -> String { try #require(UCAN.compact(token).twin) }

  private func identifiers(of tokens: [String]) throws -> [UCANIdentifier] {
    try tokens.flatMap { [$0, try twin(of: $0)] }.map { UCANIdentifier(of: $0) }
  }

  @Test func revocationAppliesToEverySpelling() throws {
    let token = try root.gives("/space/admin", to: bearer)
    let id = UCANIdentifier(of: token)
    let other = try twin(of: token)
    #expect(try other != token && twin(of: other) == token)
    for text in [other, try bearer.gives("/space/read", to: bearer, proofs: [other])] {
      #expect(try refusal(text) == nil)
      #expect(try refusal(text) { $0 == id } == .revoked)
      #expect(try UCANRevocations.identifiers(in: text).contains(id))
    }
    // The last character has four unused bits.
    let looseBits = String(
      decoding: token.utf8.dropLast() + [try #require(token.utf8.last) + 1], as: UTF8.self)
    for text in [token + "==", token + " ", token + "\n", " " + token, token + ".", looseBits] {
      #expect(try refusal(text) == .invalid)
      #expect(try refusal(bearer.gives("/space/read", to: bearer, proofs: [text])) == .invalid)
    }
  }

  private struct Unavailable: Error {}

  @Test func requiresRootKeyOfSpace() throws {
    #expect(try refusal(delegate.gives("/space/read", to: bearer)) == .rootMismatch)
  }

  @Test func requiresMatchingAudiences() throws {
    #expect(try refusal(root.gives("/space/read", to: delegate)) == .identityMismatch)
    let proof = try root.gives("/space/admin", to: bearer)
    #expect(try refusal(delegate.gives("/space/read", to: bearer, proofs: [proof])) == .identityMismatch)
  }

  @Test func requiresNonce() throws {
    for nonce: JSONValue? in ["", nil, 7] {
      #expect(try refusal(root.gives("/space/read", to: bearer, nonce: nonce)) == .invalid)
    }
  }

  @Test func rejectsSeveralProofs()
    throws
  {
    let proofs = try [root.gives("/space/admin", to: delegate), root.gives("/space/write", to: delegate)]
    let token = try delegate.gives("/space/read", to: bearer, proofs: proofs)
    #expect(try refusal(token) == .invalid)
    #expect(try UCANRevocations.identifiers(in: token) == identifiers(of: [token] + proofs))
  }

  @Test func readPermissionDoesNotAllowWriting() throws {
    #expect(try refusal(root.gives("/space/read", to: bearer), for: .write) == .attenuationViolation)
  }

  @Test func parsesCommands() throws {
    #expect(SpacePermission(command: "/space/read") == .read)
    #expect(SpacePermission(command: "/space/write") == .write)
    #expect(SpacePermission(command: "/space/admin") == .admin)
    #expect(SpacePermission(command: "/space/nope") == nil)
    #expect(try refusal(root.gives("/space/nope", to: bearer)) == .invalid)
  }

  @Test func permissionsAreOrdered() {
    #expect(
      SpacePermission.admin >= .write && SpacePermission.write >= .read && !(SpacePermission.read >= .write))
  }

  @Test func cacheKeepsSignatureChecksOnly()
    throws
  {
    var cache = UCANCache()
    let proof = try root.gives("/space/admin", to: delegate)
    let token = try delegate.gives("/space/read", to: bearer, proofs: [proof])
    let request = try bearer.wants(.read, of: root)
    for _ in 0..<3 {
      #expect(throws: Never.self) { try request.check(token, now: 1000, cache: &cache) }
      #expect(throws: UCANError.expired) { try request.check(token, now: 2001, cache: &cache) }
      #expect(throws: UCANError.revoked) {
        try request.check(token, now: 1000, cache: &cache) { _ in true }
      }
      #expect(throws: UCANError.identityMismatch) {
        try delegate.wants(.read, of: root).check(token, now: 1000, cache: &cache)
      }
      let forged = String(token.dropLast(4)) + "AAAA"
      #expect(throws: UCANError.invalid) { try request.check(forged, now: 1000, cache: &cache) }
      let stolen = try delegate.gives("/space/read", to: bearer, as: root.did)
      #expect(throws: UCANError.invalid) { try request.check(stolen, now: 1000, cache: &cache) }
    }
  }

  @Test func limitsTokensForRevocationCheck() throws {
    let proofs = try (0..<32).map { try root.gives("/space/read", to: delegate, nonce: .string("\($0)")) }
    let token = try delegate.gives("/space/read", to: bearer, proofs: proofs)
    #expect(throws: UCANError.invalid) { try UCANRevocations.identifiers(in: token) }
    let fewer = try delegate.gives("/space/read", to: bearer, proofs: Array(proofs.dropLast()))
    #expect(try UCANRevocations.identifiers(in: fewer).count == 2 * 32)
  }

  @Test func identityWithoutKeyCannotUseToken() throws {
    var request = try bearer.wants(.read, of: root)
    request.audience = ""
    let payload = json([
      "iss": .string(root.did), "aud": "", "exp": 2000, "cmd": "/space/read",
      "with": .string("space:\(Vectors.space)"), "nonce": "n", "prf": [],
    ])
    let token = try signed(payload, header: #"{"alg":"ES256"}"#, by: root.key)
    #expect(throws: UCANError.identityMismatch) { try request.check(token, now: 1000) }
  }

  @Test func acceptsTokensOfOtherImplementation() throws {
    let root = try Holder(Vectors.root)
    let delegate = try Holder(Vectors.delegate)
    let bearer = try Holder(Vectors.bearer)
    func check(
      _ holder: Holder, _ permission: SpacePermission, in space: String = Vectors.space,
      of owner: Holder? = nil,
      now: Int64 = 1_700_000_000, _ token: String = Vectors.leafToken
    ) throws {
      try holder.wants(permission, in: space, of: owner ?? root).check(token, now: now) {
        $0 == UCANIdentifier(of: "none")
      }
    }
    #expect(throws: Never.self) { try check(bearer, .read) }
    #expect(throws: Never.self) { try check(bearer, .write) }
    #expect(throws: UCANError.attenuationViolation) { try check(bearer, .admin) }
    #expect(throws: UCANError.identityMismatch) { try check(delegate, .read) }
    #expect(throws: UCANError.resourceMismatch) {
      try check(bearer, .read, in: "99999999-9999-9999-9999-999999999999")
    }
    #expect(throws: UCANError.rootMismatch) { try check(bearer, .read, of: delegate) }
    #expect(throws: UCANError.expired) { try check(bearer, .read, now: 4_102_441_201) }
    #expect(throws: Never.self) { try check(bearer, .read, now: 4_102_441_200) }
    #expect(throws: UCANError.revoked) {
      try bearer.wants(.read, of: root).check(Vectors.leafToken, now: 0) {
        $0.description == Vectors.rootTokenID
      }
    }
    let point = try #require(Vectors.leafToken.lastIndex(of: "."))
    for index in Vectors.leafToken.indices[point...].dropFirst().dropLast() {
      var changed = Vectors.leafToken
      changed.replaceSubrange(index...index, with: changed[index] == "A" ? "B" : "A")
      #expect(throws: UCANError.invalid) { try check(bearer, .read, changed) }
    }
  }

  @Test(
    arguments: [
      "", "a.b.c", "e30.e30.e30", "eyJhbGciOiJFUzI1NiJ9.e30.", "eyJhbGciOiJFUzI1NiJ9.W10.",
      // `iss` is no key; `prf` is no list of texts.
      "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJkaWQ6d2ViOmEifQ.", "eyJhbGciOiJFUzI1NiJ9.eyJwcmYiOls3XX0.",
      String(repeating: "a", count: UCAN.bytesMaximum + 1),
    ])
  func rejectsMalformedTokens(text: String) {
    #expect(throws: UCANError.invalid) { try UCAN(parsing: text) }
  }
}

@Suite struct DIDKeyTests {
  @Test(arguments: Vectors.keys)
  func encodesKeysOfOtherImplementations(known: Key) throws {
    let key = try known.privateKey.publicKey
    #expect(key.compressed.description == known.point)
    #expect(DIDKey(key).description == known.did)
    #expect(try DIDKey(parsing: known.did).publicKey == key)
  }

  @Test func decodesPublishedKey() throws {
    let name = "did:key:zDnaerx9CtbPJ1q36T5Ln5wYt3MQYeGRG5ehnPAmxcf5mDZpv"
    let key = try DIDKey(parsing: name)
    #expect(
      key.publicKey.compressed.description
        == "038a0ac59a2d3086e8a12a78fd4773a6d52a0ca61ef6c1419e15a05bcc6dafce7b")
    #expect(key.description == name)
  }

  @Test(
    arguments: [
      "", "did:web:example.com", "did:key:Dnaerx9CtbPJ1q36T5Ln5wYt3MQYeGRG5ehnPAmxcf5mDZpv", "did:key:z",
      "did:key:z0OIl", "did:key:z6MkhaXgBZDvotDkL5257faiztiGiC2QtKLGpbnnEGta2doK",
      "did:key:zDnaerx9CtbPJ1q36T5Ln5wYt3MQYeGRG5ehnPAmxcf5m",
      "did:key:zDnaerx9CtbPJ1q36T5Ln5wYt3MQYeGRG5ehnPAmxcf5mDZpvA",
      "DID:KEY:zDnaerx9CtbPJ1q36T5Ln5wYt3MQYeGRG5ehnPAmxcf5mDZpv",
      "did:key:zDnaerx9CtbPJ1q36T5Ln5wYt3MQYeGRG5ehnPAmxcf5mDZpv#key",
      "did:key:z" + String(repeating: "1", count: 300),
    ])
  func rejectsOtherIdentifiers(text: String) {
    #expect(throws: CryptoError.self) { try DIDKey(parsing: text) }
  }

  @Test func rejectsBytesOffTheCurve() throws {
    var bytes = ByteBuffer([0x80, 0x24, 0x02] as [UInt8])
    bytes.append(repeating: 0xff, count: 32)
    let name = try "did:key:z" + Base58.encode(bytes.readable)
    #expect(throws: CryptoError.self) { try DIDKey(parsing: name) }
  }

  @Test func newKeysRoundTrip() throws {
    for _ in 0..<20 {
      let key = try P256.PrivateKey().publicKey
      let name = DIDKey(key).description
      #expect(name.hasPrefix("did:key:zDna"))
      #expect(try DIDKey(parsing: name).publicKey == key)
      #expect(key.compressed[0] == 2 || key.compressed[0] == 3)
    }
  }
}
