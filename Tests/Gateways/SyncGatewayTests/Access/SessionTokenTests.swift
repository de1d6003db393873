import Core
import Crypto
import SyncGateway
import Testing

@Suite struct SessionTokenTests {
  private let tokens: SessionTokens

  init() throws { tokens = try Self.tokens(key: "01234567890123456789012345678901") }

  private static func tokens(key: String, lifetime: Duration = .seconds(900)) throws -> SessionTokens {
    try SessionTokens(key: SecretBytes(utf8: key), lifetime: lifetime)
  }

  @Test func tokenHas58BytesAndItsPermission() throws {
    for permission in SpacePermission.allCases {
      let token = tokens.token(for: "space-1", permission, now: 1000)
      #expect(token.count == 58)
      #expect(
        try tokens.check(token, for: "space-1", now: 1900) == Session(permission: permission, expires: 1900))
    }
  }

  @Test func tokenIsValidForOneSpace() {
    let token = tokens.token(for: "space-1", .write, now: 1000)
    #expect(throws: SessionTokenError.invalidSession) { try tokens.check(token, for: "space-2", now: 1000) }
  }

  @Test func tokenExpires() throws {
    let brief = try Self.tokens(key: "01234567890123456789012345678901", lifetime: .milliseconds(1))
    let token = brief.token(for: "space-1", .write, now: 1000)
    #expect(throws: SessionTokenError.sessionExpired) { try brief.check(token, for: "space-1", now: 1001) }
  }

  @Test func detectsChangedAndTruncatedTokens() {
    let token = tokens.token(for: "space-1", .write, now: 1000)
    for count in 0..<token.count {
      #expect(throws: SessionTokenError.invalidSession) {
        try tokens.check(token.slice(from: 0, count: count), for: "space-1", now: 1000)
      }
      var changed = [UInt8](token)
      changed[count] ^= 0x63
      #expect(throws: SessionTokenError.invalidSession) {
        try tokens.check(ByteBuffer(changed), for: "space-1", now: 1000)
      }
    }
  }

  @Test func rejectsTokenOfOtherKey() throws {
    let others = try Self.tokens(key: "another key of thirty-two bytes!")
    let token = others.token(for: "space-1", .write, now: 1000)
    #expect(throws: SessionTokenError.invalidSession) { try tokens.check(token, for: "space-1", now: 1000) }
  }

  @Test func hasLifetime() {
    #expect(tokens.lifetime == .seconds(900))
  }

  @Test func keyHas32Bytes() {
    #expect(throws: SessionTokenError.invalidKeyLength(5)) { try Self.tokens(key: "short") }
  }

  @Test func matchesTokenOfOtherImplementation() throws {
    let token = tokens.token(for: "space-1", .write, now: Vectors.end - 900, random: FixedBytes())
    #expect(
      Hex.encode(token.readable)
        == "0100000000f486570002000000000000000000000000000000003de660cb245f8f71a24ec52d84b4"
        + "7dc08601261487c40ef471a7b23c66276c94")
    #expect(
      try tokens.check(token, for: "space-1", now: 0) == Session(permission: .write, expires: Vectors.end))
  }
}
