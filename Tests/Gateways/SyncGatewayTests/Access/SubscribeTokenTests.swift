import Core
import Crypto
import SyncGateway
import SyncProtocol
import Testing

@Suite("Subscribe tokens of federation peers") struct SubscribeTokenTests {
  private let tokens = SubscribeTokens(secret: SecretBytes(utf8: "secret-1"))
  private let peer: PeerDomain
  private let space: SpaceID

  init() throws {
    peer = try #require(PeerDomain(canonicalizing: "peer.example.com"))
    space = try SpaceID(parsing: "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa")
  }

  @Test func tokenIsValidForOneDay() throws {
    let read = try tokens.check(
      tokens.token(for: peer, space: space, now: 1000), from: peer, now: 1000 + 86400)
    #expect(read == SubscribeToken(space: space, expires: 1000 + 86400))
  }

  @Test func tokenExpiresWithUCAN() throws {
    let token = tokens.token(for: peer, space: space, until: 4600, now: 1000)
    #expect(try tokens.check(token, from: peer, now: 4600).expires == 4600)
    #expect(throws: SubscribeTokenError.expired) { try tokens.check(token, from: peer, now: 4601) }
  }

  @Test func tokenIsValidForOnePeer() throws {
    let other = try #require(PeerDomain(canonicalizing: "other.example.com"))
    let token = tokens.token(for: peer, space: space, now: 1000)
    #expect(throws: SubscribeTokenError.invalid) { try tokens.check(token, from: other, now: 1000) }
  }

  @Test func acceptsCurrentAndPreviousKey() {
    let token = tokens.token(for: peer, space: space, now: 1000)
    let old = SecretBytes(utf8: "secret-1")
    let new = SecretBytes(utf8: "secret-2")
    #expect(throws: SubscribeTokenError.invalid) {
      try SubscribeTokens(secret: new).check(token, from: peer, now: 1000)
    }
    #expect(throws: Never.self) {
      try SubscribeTokens(secret: new, previous: old).check(token, from: peer, now: 1000)
    }
  }

  @Test func tokenWithPastExpiryIsExpired() {
    for end: Int64 in [999, 0, -5] {
      let token = tokens.token(for: peer, space: space, until: end, now: 1000)
      #expect(throws: SubscribeTokenError.expired) { try tokens.check(token, from: peer, now: 1000) }
    }
  }

  @Test func detectsAnyChangedCharacter() {
    let token = tokens.token(for: peer, space: space, now: 1000)
    for index in token.indices {
      var changed = token
      changed.replaceSubrange(index...index, with: token[index] == "A" ? "B" : "A")
      #expect(throws: SubscribeTokenError.invalid) { try tokens.check(changed, from: peer, now: 1000) }
    }
  }

  @Test(
    arguments: ["", "!!!", "AQAA", String(repeating: "A", count: 140)])
  func rejectsMalformedTokens(text: String) {
    #expect(throws: SubscribeTokenError.invalid) { try tokens.check(text, from: peer, now: 1000) }
  }

  @Test func tokensAreUnique() {
    #expect(tokens.token(for: peer, space: space, now: 1) != tokens.token(for: peer, space: space, now: 1))
  }

  @Test(
    arguments: [
      ("https://EXAMPLE.COM:443/path", "example.com"), ("example.com.", "example.com"),
      ("http://example.com:8080/foo", "example.com:8080"), ("example.com", "example.com"),
      ("Example.Com:443", "example.com"), ("wss://example.com", "example.com"),
      ("example.com/a/b", "example.com"),
      ("example.com..", "example.com"), ("https://", nil), ("", nil), ("/path", nil),
    ])
  func normalizesDomains(text: String, domain: String?) {
    #expect(PeerDomain(canonicalizing: text)?.name == domain)
  }

  @Test func matchesTokenOfOtherImplementation() throws {
    let text =
      "AQAAAAAAAAAAAAAAAAAAAACqqqqqqqqqqqqqqqqqqqqqIoaRJmXRU_mPgs9-mzbhWG1gswFap8nNsDVTIyKbEyAAAAAA9IZXAN2-7ifc"
      + "Qg5F6V6xzt9vRCaZoLpjAl6obA4GywCpl8Ic"
    #expect(tokens.token(for: peer, space: space, now: Vectors.end - 86400, random: FixedBytes()) == text)
    #expect(try tokens.check(text, from: peer, now: 0) == SubscribeToken(space: space, expires: Vectors.end))
  }
}
