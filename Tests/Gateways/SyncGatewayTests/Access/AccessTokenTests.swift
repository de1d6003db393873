import Core
import Crypto
import Identity
import JSON
import SyncGateway
import SyncProtocol
import Testing
import TokenTestKit

@Suite struct AccessTokenTests {
  private let issuer: Issuer
  private let policy: AccessPolicy

  init() throws {
    issuer = try Issuer()
    policy = AccessPolicy(issuers: [TrustedIssuer(url: issuer.url)], audiences: ["betterbase-sync", "other"])
  }

  /// The identity in a token when `issuer` publishes its key.
  private func identity(
    _ token: String, _ policy: AccessPolicy? = nil, now: Int64 = 1000
  ) throws -> Identity {
    let token = try AccessToken(parsing: token)
    return try (policy ?? self.policy).identity(in: token, key: issuer.keys()[token.keyID], now: now)
  }

  @Test func readsIdentityFromValidToken() throws {
    let identity = try identity(issuer.token())
    #expect(identity.user == "user-123" && identity.client == "client-abc" && identity.issuer == issuer.url)
    #expect(identity.scopes == [.sync, .files] && identity.expires == 2000)
    #expect(identity.mailbox == nil && identity.did.isEmpty && identity.personalSpace == nil)
  }

  @Test func tokenExpiresAfterItsLastSecond() throws {
    let token = try issuer.token()
    #expect(throws: Never.self) { try identity(token, now: 2000) }
    #expect(throws: AccessTokenError.expired) { try identity(token, now: 2001) }
    #expect(throws: AccessTokenError.expired) { try identity(token, now: 2000 + 3600) }
  }

  @Test func rejectsUntrustedIssuers() throws {
    for name: JSONValue in ["https://evil.example.com", "", .null] {
      #expect(throws: AccessTokenError.untrusted) { try identity(issuer.token(issuer: name)) }
    }
  }

  @Test func emptyTokenIsMissing() {
    #expect(throws: AccessTokenError.missing) { try AccessToken(parsing: "") }
  }

  @Test func rejectsOtherAudiences() throws {
    for audience: JSONValue? in ["other-service", [], ["BETTERBASE-SYNC"], nil] {
      #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(audience: audience)) }
    }
  }

  @Test func acceptsOneMatchingAudience() throws {
    for audience: JSONValue in ["betterbase-sync", ["x", "other"]] {
      #expect(throws: Never.self) { try identity(issuer.token(audience: audience)) }
    }
    let any = AccessPolicy(issuers: [TrustedIssuer(url: issuer.url)])
    #expect(throws: Never.self) { try identity(issuer.token(audience: nil), any) }
  }

  @Test func acceptsEachPublishedKey() throws {
    let second = try Issuer(issuer.url, keyID: "key-2")
    let other = JWK(.publicKey(.p256(second.key.publicKey)), keyID: "key-2").json
    let keys = try issuer.keys(after: [other])
    #expect(keys.count == 2)
    for signer in [issuer, second] {
      let token = try AccessToken(parsing: signer.token())
      #expect(throws: Never.self) { try policy.identity(in: token, key: keys[token.keyID], now: 1000) }
    }
  }

  @Test func requiresSubjectAndClient() throws {
    for subject: JSONValue? in ["", nil, 7] {
      #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(subject: subject)) }
      #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(client: subject)) }
    }
  }

  @Test func rejectsUnknownKey() throws {
    #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(keyID: "key-9")) }
  }

  @Test(
    arguments: ["HS256", "none", "es256", "ES384", "RS256", "EdDSA"])
  func acceptsES256Only(algorithm: String) throws {
    #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(algorithm: algorithm)) }
  }

  @Test func requiresKeyID() throws {
    #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(keyID: .some(nil))) }
  }

  @Test func acceptsSeveralIssuers() throws {
    let other = try Issuer("https://id.example.org")
    let policy = AccessPolicy(issuers: [TrustedIssuer(url: issuer.url + "/"), TrustedIssuer(url: other.url)])
    for (signer, name) in [(issuer, issuer.url), (other, other.url + "//")] {
      let token = try AccessToken(parsing: signer.token(issuer: .string(name)))
      let trusted = try policy.issuer(of: token)
      #expect(trusted.url == signer.url && trusted.keysURL == "\(signer.url)/.well-known/jwks.json")
      let identity = try policy.identity(in: token, key: signer.keys()[token.keyID], now: 1000)
      #expect(identity.issuer == name)
    }
  }

  @Test func rejectsKeyOfOtherIssuer() throws {
    let other = try Issuer("https://id.example.org")
    #expect(throws: AccessTokenError.invalid) { try identity(other.token(issuer: .string(issuer.url))) }
  }

  @Test func requiresExpiryAndChecksNotBefore() throws {
    #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(expires: nil)) }
    #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(expires: "2000")) }
    #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(notBefore: 1061)) }
    #expect(throws: Never.self) { try identity(issuer.token(notBefore: 1060)) }
    #expect(throws: AccessTokenError.invalid) { try identity(issuer.token(notBefore: .integer(Int64.max))) }
    #expect(throws: Never.self) { try identity(issuer.token(notBefore: .integer(Int64.min))) }
  }

  @Test func reportsFirstViolatedRule() throws {
    let stranger = try issuer.token(issuer: "https://evil.example.com", expires: "soon")
    #expect(throws: AccessTokenError.untrusted) { try identity(stranger) }
    let expired = try issuer.token(audience: "other-service", expires: 1)
    #expect(throws: AccessTokenError.expired) { try identity(expired) }
  }

  @Test(
    arguments: [
      "a", "..", "e30.e30", "e30.e30.", "e30.e30.e30.e30", "W10.e30.", "eyJhbGciOiJFUzI1NiJ9.e30.",
      "eyJhbGciOiJFUzI1NiIsImtpZCI6ImsifQ.W10.", "eyJhbGciOiJFUzI1NiIsImtpZCI6ImsifQ.e30=.",
      // A header with `crit`, and one with a duplicate `alg`.
      "eyJhbGciOiJFUzI1NiIsImtpZCI6ImsiLCJjcml0IjpbImIiXX0.e30.",
      "eyJhbGciOiJub25lIiwiYWxnIjoiRVMyNTYiLCJraWQiOiJrIn0.e30.",
      String(repeating: "a", count: AccessToken.bytesMaximum + 1),
    ])
  func rejectsMalformedTokens(text: String) {
    #expect(throws: AccessTokenError.invalid) { try AccessToken(parsing: text) }
  }

  @Test func detectsAnyChangedCharacter() throws {
    let token = try issuer.token()
    for index in token.indices.dropLast() {
      var changed = token
      changed.replaceSubrange(index...index, with: token[index] == "A" ? "B" : "A")
      #expect(throws: AccessTokenError.self) { try identity(changed) }
    }
  }

  @Test func acceptsTokenOfOtherImplementation() throws {
    let keys = try IssuerKeys(parsing: ByteBuffer(Vectors.issuerKeys).readable)
    let token = try AccessToken(parsing: Vectors.accessToken)
    func identity(_ issuer: String, _ audience: String) throws -> Identity {
      try AccessPolicy(issuers: [TrustedIssuer(url: issuer)], audiences: [audience])
        .identity(in: token, key: keys[token.keyID], now: 1_700_000_000)
    }
    for issuer in ["https://accounts.example.com", "https://accounts.example.com/"] {
      let identity = try identity(issuer, "betterbase-sync")
      #expect(identity.user == "user-123" && identity.client == "client-abc")
      #expect(identity.did == Vectors.bearer.did && identity.mailbox == String(repeating: "a", count: 64))
      #expect(identity.personalSpace?.description == "91aea6a5-3055-5776-9d48-fadcaaf82a17")
      #expect(identity.scopes == [.sync, .files] && identity.expires == Vectors.end)
    }
    #expect(throws: AccessTokenError.invalid) { try identity("https://accounts.example.com", "other") }
    #expect(throws: AccessTokenError.untrusted) {
      try identity("https://id.example.org", "betterbase-sync")
    }
  }

  @Test func parsesScopes() {
    #expect(AccessScopes(parsing: "openid  sync\tfiles") == [.sync, .files])
    #expect(AccessScopes(parsing: "synchronize Files sync,files \u{301}sync") == [])
  }

  @Test func refreshRequiresSameUserClientAndIssuer() throws {
    let first = try identity(issuer.token())
    var other = first
    other.issuer += "/"
    other.expires = 9
    #expect(first.isSame(as: other))
    for change: (inout Identity) -> Void in [{ $0.user = "x" }, { $0.client = "x" }, { $0.issuer = "x" }] {
      var other = first
      change(&other)
      #expect(!first.isSame(as: other))
    }
  }

  @Test func errorsHaveTextsOfProtocol() {
    let refusals: [AccessTokenError] = [.missing, .invalid, .expired, .untrusted]
    #expect(
      refusals.map(\.text)
        == ["missing auth token", "invalid auth token", "expired auth token", "untrusted auth issuer"])
    #expect(
      refusals.map(\.httpText)
        == ["missing authorization token", "invalid token", "token has expired", "untrusted token issuer"])
  }

  @Test func parsesAuthorizationAndUCANHeaders() throws {
    #expect(try Authorization.token(in: "Bearer t") == "t")
    for (field, words): (String?, String) in [
      (nil, "missing authorization"), ("Bearer ", "missing authorization token"),
      ("bearer t", "invalid authorization header format"), ("Basic t", "invalid authorization header format"),
      ("Bearer", "invalid authorization header format"), ("", "invalid authorization header format"),
      ("Bearer é", "invalid authorization header format"),
    ] {
      #expect(throws: HTTPProblem(words)) { try Authorization.token(in: field) }
    }
    let longest = String(repeating: "a", count: 65536)
    #expect(try Authorization.ucan(in: longest) == longest)
    #expect(try Authorization.ucan(in: nil) == nil && Authorization.ucan(in: "") == nil)
    #expect(throws: HTTPProblem("X-UCAN header too large")) { try Authorization.ucan(in: longest + "a") }
  }
}

@Suite struct PersonalSpaceTests {
  private let own = "91aea6a5-3055-5776-9d48-fadcaaf82a17"
  private let ownWithSlash = "2e2dcb2e-b3ed-54fd-a05c-5d3bb59dff17"
  private let ownOfOldNamespace = "25243090-ff38-5731-8606-819c4ab5a412"

  private func space(_ claim: String, _ policy: PersonalSpacePolicy, slash: Bool = false) -> String? {
    policy.space(
      claimed: claim, issuer: "https://accounts.example.com" + (slash ? "/" : ""), user: "user-123",
      client: "client-abc")?.description
  }

  @Test func acceptsDerivedSpaceID() {
    #expect(space(own, .verify([.betterbase])) == own)
    #expect(space(own.uppercased(), .verify([.betterbase])) == own)
    #expect(space(own, .verify([.betterbase]), slash: true) == own)
    #expect(space(ownWithSlash, .verify([.betterbase]), slash: true) == ownWithSlash)
    #expect(space(ownOfOldNamespace, .verify([.betterbase, .less])) == ownOfOldNamespace)
  }

  @Test func ignoresOtherSpaceIDs() {
    #expect(space(ownWithSlash, .verify([.betterbase])) == nil)
    #expect(space(ownOfOldNamespace, .verify([.betterbase])) == nil)
    #expect(space("da29e793-3f05-51c3-9f72-63cc953f9c05", .verify([.betterbase])) == nil)
    #expect(space("", .verify([.betterbase])) == nil)
  }

  @Test func acceptsAnyUUIDWhenClaimsAreTrusted() {
    #expect(space("da29e793-3f05-51c3-9f72-63cc953f9c05", .claim) == "da29e793-3f05-51c3-9f72-63cc953f9c05")
    #expect(space("mine", .claim) == nil)
  }
}

@Suite("Pseudonyms") struct PseudonymTests {
  private let names = ActorPseudonyms(key: SecretBytes(utf8: "01234567890123456789012345678901"))

  @Test func actorPseudonymDependsOnKeyIssuerAndUser() {
    let name = names.name(issuer: "https://accounts.betterbase.dev", user: "user1")
    #expect(name == "6b1092384902e31b5b1e01eb6408b290e2578da6dffe87f46e9a0efe38fb02a8")
    #expect(names.name(issuer: "https://accounts.betterbase.dev", user: "user2") != name)
    #expect(names.name(issuer: "https://accounts.betterbase.devu", user: "ser1") != name)
    #expect(names.name(issuer: "https://other.dev", user: "user1") != name)
    let others = ActorPseudonyms(key: SecretBytes(utf8: "another key of thirty-two bytes!"))
    #expect(others.name(issuer: "https://accounts.betterbase.dev", user: "user1") != name)
  }

  @Test func presencePseudonymDependsOnSpace() throws {
    var secret = ByteBuffer()
    secret.append(repeating: 0x11, count: 32)
    let names = PresencePseudonyms(secret: SecretBytes(copying: secret.readable))
    let space = try SpaceID(parsing: Vectors.space)
    #expect(names.name(connection: "conn-1", space: space) == "74e9d76503e69ffbe6b33d5869094eda")
    let other = try SpaceID(parsing: "99999999-9999-9999-9999-999999999999")
    #expect(names.name(connection: "conn-1", space: other) != names.name(connection: "conn-1", space: space))
    #expect(
      PresencePseudonyms().name(connection: "conn-1", space: space)
        != names.name(connection: "conn-1", space: space))
  }

  @Test func acceptsMailboxIDsOfClients() throws {
    var key = ByteBuffer()
    key.append(repeating: 0x42, count: 32)
    // HKDF (RFC 5869) for one block of output: the info is followed by the block's number, 1.
    let salt = ByteBuffer("betterbase-mailbox-salt-v1")
    let info = ByteBuffer("betterbase:mailbox:v1\0https://accounts.example.com\0user-123\u{1}")
    let extracted = HMAC<SHA256>.code(of: key.readable, key: salt.readable)
    let mailbox = extracted.withBytes { HMAC<SHA256>.code(of: info.readable, key: $0).description }
    #expect(mailbox == "d8fda6ab8e9a558bc370af92204c413b9c3cea58fecad8dba284d8c0faed3c07")
    let call = CreateInvitationCall {
      $0.mailbox = mailbox
      $0.payload = "sealed"
    }
    #expect(throws: Never.self) { try call.check() }
  }
}
