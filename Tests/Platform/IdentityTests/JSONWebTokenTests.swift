import Core
import Crypto
import Identity
import JSON
import Testing

@Suite("JSON Web Tokens") struct JSONWebTokenTests {
  let key = SecretBytes(utf8: "volume-server-write-key")

  @Test("Verifies the token of RFC 7515, appendix A.1") func known() throws {
    let token = try JSONWebToken(
      parsing: "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9"
        + ".eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ"
        + ".dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk")
    let secret = try Base64.url.decode(
      "AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow")
    #expect(token.claims["iss"] == "joe")
    #expect(token.isSigned(with: SecretBytes(copying: secret.readable)))
    #expect(!token.isSigned(with: SecretBytes(copying: secret.readable), by: [.hs512]))
    #expect(!token.isSigned(with: key))
    #expect(token.isCurrent(at: 1_300_819_379) && !token.isCurrent(at: 1_300_819_380))
  }

  @Test("Signed tokens round-trip", arguments: JSONWebToken.Algorithm.allCases)
  func roundTrip(algorithm: JSONWebToken.Algorithm) throws {
    let claims = JSONObject([.init(key: "fid", value: "3,01637037d6")])
    let token = try JSONWebToken(parsing: JSONWebToken.sign(claims, with: key, by: algorithm))
    #expect(token.isSigned(with: key) && token.algorithm == algorithm && token.claims == claims)
  }

  @Test(
    "exp and nbf are compared in seconds and must be numbers",
    arguments: [
      ("{}", true), (#"{"exp":100}"#, false), (#"{"exp":101}"#, true), (#"{"nbf":100}"#, true),
      (#"{"nbf":101}"#, false), (#"{"exp":"101"}"#, false), (#"{"exp":100.5}"#, true),
      (#"{"nbf":null}"#, false),
    ])
  func times(claims: String, isCurrent: Bool) throws {
    let object = try #require(JSONValue(parsing: claims).object)
    let token = try JSONWebToken(parsing: JSONWebToken.sign(object, with: key))
    #expect(token.isCurrent(at: 100) == isCurrent)
  }

  @Test(
    "Refuses other algorithms, none included",
    arguments: ["none", "RS256", "hs256"])
  func algorithms(name: String) throws {
    let header = Base64.url.encode(ByteBuffer(#"{"alg":"\#(name)"}"#).readable)
    let token = try JSONWebToken(parsing: header + ".e30.")
    #expect(!token.isSigned(with: key))
  }

  @Test(
    "Refuses malformed tokens",
    arguments: [
      "", "a", "..", "e30.e30", "e30.e30.e30.e30", "e30=.e30.", "W10.e30.", "e30.W10.", "e30.e30.*",
      "eyJjcml0IjpbXX0.e30.",
      String(repeating: "a", count: JSONWebToken.bytesMaximum + 1),
    ])
  func malformed(text: String) {
    #expect(throws: CryptoError.self) { try JSONWebToken(parsing: text) }
  }
}
