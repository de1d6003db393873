import Core
import Crypto
import SyncGateway
import SyncProtocol
import Testing
import TokenTestKit

/// A federation peer that signs its requests.
struct Peer {
  static let path = "/api/v1/federation/ws"
  let key: Ed25519.PrivateKey
  let id: PeerKeyID

  init(_ id: String = "https://peer.example.com/.well-known/jwks.json#fed-1") throws {
    var seed = ByteBuffer()
    seed.append(repeating: 7, count: 32)
    key = try Ed25519.PrivateKey(seed: SecretBytes(copying: seed.readable))
    self.id = PeerKeyID(id)
  }

  func signature(scheme: String = "wss", created: Int64 = 1_700_000_000) throws -> HTTPSignature {
    let request = SignedRequest(
      method: "GET", url: "\(scheme)://sync.example.com\(Self.path)", host: "sync.example.com")
    return try HTTPSignature(of: request, by: key, named: id, created: created)
  }

  /// The request as `sync.example.com` receives it.
  func request(_ signature: HTTPSignature?, host: String = "sync.example.com") -> SignedRequest {
    var fields: [String: String] = [:]
    if let signature { fields = ["signature-input": signature.input, "signature": signature.signature] }
    return SignedRequest(method: "GET", host: host, path: Self.path, fields: fields)
  }
}

@Suite struct HTTPSignatureTests {
  private let peer: Peer
  private let now: Int64 = 1_700_000_000

  init() throws { peer = try Peer() }

  /// The error of a request's signature.
  private func refusal(_ request: SignedRequest, now: Int64? = nil, ageMaximum: Int64 = 300)
    -> SignatureError?
  {
    do throws(SignatureError) {
      _ = try HTTPSignature.check(request, now: now ?? self.now, ageMaximum: ageMaximum) {
        $0 == peer.id ? peer.key.publicKey : nil
      }
      return nil
    } catch {
      return error
    }
  }

  @Test(
    arguments: ["ws", "wss", "http", "https"])
  func verifiesSignatureForAnyScheme(scheme: String) throws {
    let signature = try peer.signature(scheme: scheme)
    let input = try SignatureInput(parsing: signature.input)
    #expect(input.components == ["@method", "@target-uri", "host"])
    #expect(input.algorithm == "ed25519" && input.keyID == peer.id && input.created == now)
    #expect(refusal(peer.request(signature)) == nil)
  }

  @Test func rejectsOtherAndUnknownKeys() throws {
    let request = peer.request(try peer.signature())
    let other = try Ed25519.PrivateKey().publicKey
    #expect(throws: SignatureError.verificationFailed) {
      try HTTPSignature.check(request, now: now) { _ in other }
    }
    #expect(throws: SignatureError.unknownKey) { try HTTPSignature.check(request, now: now) { _ in nil } }
  }

  @Test func signatureIsValidForFiveMinutes() throws {
    let request = peer.request(try peer.signature())
    #expect(refusal(request, now: now + 300) == nil && refusal(request, now: now - 300) == nil)
    #expect(refusal(request, now: now + 301) == .expired && refusal(request, now: now - 301) == .expired)
    #expect(refusal(request, now: now + 1, ageMaximum: 0) == .expired)
    #expect(refusal(request, ageMaximum: 0) == nil)
  }

  @Test func reportsMissingHeaders() throws {
    #expect(refusal(peer.request(nil)) == .missingInput)
    var request = peer.request(try peer.signature())
    request.fields["signature"] = nil
    #expect(refusal(request) == .missingSignature)
  }

  @Test func keyIDContainsLocationOfKey() throws {
    let location = try #require(peer.id.location)
    #expect(location == ("https://peer.example.com/.well-known/jwks.json", "fed-1"))
    #expect(PeerKeyID("https://peer.example.com/jwks.json").location == nil)
    let domain = try #require(PeerDomain(canonicalizing: "peer.example.com"))
    #expect(PeerKeyID(domain: domain, fragment: "fed-1") == peer.id)
  }

  @Test(
    arguments: [
      ("https://peer.example.com/jwks.json#k", "peer.example.com"),
      ("http://localhost:8080/jwks.json#k", "localhost"),
      ("https://[::1]:8080/jwks.json#k", "::1"), ("HTTPS://Peer.Example.com", "peer.example.com"),
      ("https://trusted.example.com@evil.example.com/#k", nil), ("ftp://peer.example.com/#k", nil),
      ("peer.example.com#k", nil), ("https:///jwks.json#k", nil), ("https://.example.com/#k", nil),
      ("https://[::1/#k", nil), ("https://evil.example.com\\@trusted.example.com/", "evil.example.com"),
      ("https://a b/", nil), ("", nil), ("#", nil),
    ])
  func keyIDContainsDomain(id: String, domain: String?) {
    #expect(PeerKeyID(id).domain?.name == domain)
  }

  @Test func rejectsChangedRequest() throws {
    let signature = try peer.signature()
    let renamed = HTTPSignature(
      input: signature.input.replacing("fed-1", with: "fed-2"), signature: signature.signature)
    #expect(throws: SignatureError.verificationFailed) {
      try HTTPSignature.check(peer.request(renamed), now: now) { _ in peer.key.publicKey }
    }
    #expect(refusal(peer.request(signature, host: "other.example.com")) == .verificationFailed)
    var posted = peer.request(signature)
    posted.method = "POST"
    #expect(refusal(posted) == .verificationFailed)
  }

  @Test(
    arguments: [
      "", "sig", #"other=("host");keyid="k";alg="ed25519";created=1"#,
      #"sig="host";keyid="k";alg="ed25519";created=1"#,
      #"sig=("host";keyid="k";alg="ed25519";created=1"#, #"sig=("host);keyid="k";alg="ed25519";created=1"#,
      #"sig=("host");alg="ed25519";created=1"#, #"sig=("host");keyid="k";created=1"#,
      #"sig=("host");keyid="k""#,
      #"sig=("host");keyid="k";alg="ed25519""#, #"sig=("host");keyid="k";alg="ed25519";created=soon"#,
      #"sig=("host");keyid="k";alg="ed25519";created=-1"#,
      #"sig=("host" "host");keyid="k";alg="ed25519";created=1"#,
      #"sig=("host");keyid="k;alg="ed25519";created=1"#,
      #"sig=("host");keyid="k";alg="ed25519";created=1, other=("host")"#,
      "sig=(" + String(repeating: " ", count: HTTPSignature.fieldBytesMaximum),
    ])
  func rejectsMalformedInput(field: String) {
    #expect(throws: SignatureError.self) { try SignatureInput(parsing: field) }
  }

  @Test func requiresCoveredComponentsAndEd25519() throws {
    var request = peer.request(try peer.signature())
    request.fields["signature-input"] = #"sig=("@method" "host");keyid="k";alg="ed25519";created=1700000000"#
    #expect(refusal(request) == .uncovered("@target-uri"))
    request.fields["signature-input"] = #"sig=("@method");keyid="k";alg="rsa-pss-sha512";created=1700000000"#
    #expect(refusal(request) == .unsupportedAlgorithm)
  }

  @Test(
    arguments: ["", "sig=::", "sig=:AA", "sig=:!!!!:", "other=:AAAA:", ":"])
  func rejectsMalformedSignature(field: String) throws {
    var request = peer.request(try peer.signature())
    request.fields["signature"] = field
    #expect(refusal(request) == .malformedSignature)
  }

  @Test func matchesSignaturesOfOtherImplementation() throws {
    let input =
      #"sig=("@method" "@target-uri" "host");keyid="https://peer.example.com/.well-known/jwks.json#fed-1""#
      + #";alg="ed25519";created=1700000000"#
    let signatures = [
      "wss": "iirKsVrARPrz7gJJmJ5Mm4eMUY4D4K0l4I6JJr2H2oNA2UizIfFV21cPfjORBMtNsMti8/kd2DPPbxPEcrGEDg==",
      "ws": "b5PeO7Hgo5fryVtYczOhuWmEQ8N2ahJwl1/bRjY0nDO8fsfFnqAcTco4ciGl5+B0RVxxz2Ailu1KdzxyKAL3Bw==",
    ]
    for (scheme, signature) in signatures {
      #expect(
        try peer.signature(scheme: scheme) == HTTPSignature(input: input, signature: "sig=:\(signature):"))
    }
  }

  @Test func publishesKeysAsJWKS() {
    let document = PeerKeyDocument.json([(peer.id, peer.key.publicKey)])
    let text = String(validating: document)
    #expect(
      text
        == #"{"keys":[{"kid":"https://peer.example.com/.well-known/jwks.json#fed-1","kty":"OKP","alg":"EdDSA","#
        + #""use":"federation","crv":"Ed25519","x":"6kpsY-KcUgq-9VB7Ey7F-ZVHdq6-vnuSQh7qaRRG0iw"}]}"#)
    #expect(String(validating: PeerKeyDocument.json([])) == #"{"keys":[]}"#)
  }
}

@Suite("Trusted federation peers") struct TrustedPeersTests {
  private let peer: Peer
  private let trust: TrustedPeers
  private var replayCache = ReplayCache()
  private let now: Int64 = 1_700_000_000

  init() throws {
    peer = try Peer()
    let domains = ["z.example.com", "peer.example.com"].compactMap(PeerDomain.init(canonicalizing:))
    trust = TrustedPeers(keys: [peer.id: peer.key.publicKey], domains: domains)
  }

  private mutating func refusal(_ request: SignedRequest, now: Int64? = nil) -> PeerAuthenticationError? {
    do throws(PeerAuthenticationError) {
      _ = try trust.peer(sending: request, now: now ?? self.now, cache: &replayCache)
      return nil
    } catch {
      return error
    }
  }

  @Test mutating func identifiesTrustedPeerByDomain() throws {
    let domain = try trust.peer(sending: peer.request(peer.signature()), now: now, cache: &replayCache)
    let identity = Identity(peer: domain)
    #expect(identity.user == "federation:peer.example.com" && identity.mailbox == identity.user)
    #expect(identity.client == identity.user && identity.issuer == "https://peer.example.com")
    #expect(identity.did == "did:web:peer.example.com" && identity.scopes == .sync)
    #expect(identity.personalSpace?.description == "d01b5632-a05c-5859-85af-01b290925014")
    #expect(trust.domains.map(\.name) == ["peer.example.com", "z.example.com"])
  }

  @Test mutating func rejectsUnsignedRequest() throws {
    let refusal = refusal(peer.request(nil))
    #expect(refusal == .unsigned(.missingInput))
    #expect(refusal?.status == 401 && refusal?.text == "signature verification failed")
  }

  @Test mutating func rejectsUntrustedPeer() throws {
    let stranger = try Peer("https://evil.example.com/.well-known/jwks.json#fed-1")
    let refusal = refusal(stranger.request(try stranger.signature()))
    #expect(refusal == .untrusted && refusal?.status == 403 && refusal?.text == "untrusted peer")
  }

  @Test mutating func rejectsKeyIDThatIsNoURL() throws {
    let invalid = try Peer("invalid-key-id")
    let refusal = refusal(invalid.request(try invalid.signature()))
    #expect(refusal == .invalidKeyID && refusal?.status == 400 && refusal?.text == "invalid keyid")
  }

  @Test mutating func rejectsReplayedSignature() throws {
    let early = peer.request(try peer.signature(created: now + 300))
    #expect(refusal(early) == nil)
    for later: Int64 in [0, 300, 600] { #expect(refusal(early, now: now + later) == .unsigned(.replayed)) }
    #expect(refusal(early, now: now + 601) == .unsigned(.expired))
    #expect(refusal(peer.request(try peer.signature(created: now + 301)), now: now + 1) == nil)
  }

  @Test func limitsSignaturesPerPeer() throws {
    var replayCache = ReplayCache(ageMaximum: 10)
    func signature(_ created: Int64) throws -> VerifiedSignature {
      let request = peer.request(try peer.signature(created: created))
      return try HTTPSignature.check(request, now: created) { _ in peer.key.publicKey }
    }
    for index in 0..<Int64(ReplayCache.signaturesMaximum) {
      try replayCache.use(signature(index), now: 0)
    }
    let next = try signature(9999)
    #expect(throws: SignatureError.replayed) { try replayCache.use(next, now: 9) }
    #expect(throws: Never.self) { try replayCache.use(next, now: 11) }
  }
}

@Suite struct KeyEncryptionKeyTests {
  private let id = PeerKeyID("https://a.example.com/.well-known/jwks.json#one")

  @Test func opensKeyWithSameNameAndKEKOnly() throws {
    let seal = try KeyEncryptionKey(SecretBytes(randomCount: KeyEncryptionKey.byteCount))
    let key = try Ed25519.PrivateKey()
    let sealed = try seal.seal(key, named: id)
    #expect(try seal.open(sealed, named: id) == key)
    #expect(try seal.seal(key, named: id) != sealed)
    let other = try KeyEncryptionKey(SecretBytes(randomCount: KeyEncryptionKey.byteCount))
    #expect(throws: CryptoError.authenticationFailed) { try other.open(sealed, named: id) }
    #expect(throws: CryptoError.authenticationFailed) { try seal.open(sealed, named: PeerKeyID("two")) }
    for count in [0, 12, 27, sealed.count - 1] {
      #expect(throws: CryptoError.self) { try seal.open(sealed.slice(from: 0, count: count), named: id) }
    }
  }
}
