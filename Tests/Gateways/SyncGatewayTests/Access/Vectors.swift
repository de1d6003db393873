import Core
import Crypto
import Sync
import SyncGateway
import Testing
import TokenTestKit

/// Test vectors from other implementations.
enum Vectors {
  /// 2100-01-01.
  static let end: Int64 = 4_102_444_800

  // MARK: Keys

  static let root = Key(
    scalar: "672f837ee0efa505376926bf51c281e2a20b914a71239e20c91f6a57df0cc3cc",
    point: "02e0832ee32e2dcc7bb92fd103080c746361754c25ac8f3cf3ce6e40861b075ecb",
    did: "did:key:zDnaefYNPYd3RQWRWw5CEPsaZZ8E7bJqYwDvyW7fcxNmizHX8")
  static let delegate = Key(
    scalar: "fa82aea19f2af935443d02185acc89ca1823b602b5d6299bd638f683cd72109c",
    point: "02f71a1c0c9a5873ae680e7bee6507df29e679faef8a103053f65379c20a8218ab",
    did: "did:key:zDnaeh4YqcXMdQ1w84YioqED18339h93irQuyPWaZLUHoctT4")
  static let bearer = Key(
    scalar: "0c848de9de8198e38bd6b47f6443df4ef218e9c3215f486aedd2e9893be82485",
    point: "03918d7d2fbecfb21e8607d7a753902012c681cfdd8b4b61315a1ff111ce6e54d7",
    did: "did:key:zDnaesTTfcdmTteNxUjSFc2zQSFXookoQufeFoBGAgTjct6Mt")
  static let issuer = Key(
    scalar: "d562690156c02ad6374b563a90843f55e62968f5d324cc6a25061dcca9251046",
    point: "03db1b087f59bacc84a7b4517847426270b78d507281800f8204b6f6c3eb3d272a",
    did: "did:key:zDnaexQacPMsQmkhRdYAjiL3AoY2kcmhLC3xD1R1pkw7vVeoT")
  static let keys = [root, delegate, bearer, issuer]

  // MARK: Delegation

  static let space = "11111111-1111-1111-1111-111111111111"
  /// From root to delegate, with all permissions.
  static let rootToken =
    "eyJhbGciOiJFUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJkaWQ6a2V5OnpEbmFlZllOUFlkM1JRV1JXdzVDRVBzYVpaOEU"
    + "3YkpxWXdEdnlXN2ZjeE5taXpIWDgiLCJhdWQiOiJkaWQ6a2V5OnpEbmFlaDRZcWNYTWRRMXc4NFlpb3FFRDE4MzM5aDkzaXJ"
    + "RdXlQV2FaTFVIb2N0VDQiLCJleHAiOjQxMDI0NDQ4MDAsImNtZCI6Ii9zcGFjZS9hZG1pbiIsIndpdGgiOiJzcGFjZToxMTE"
    + "xMTExMS0xMTExLTExMTEtMTExMS0xMTExMTExMTExMTEiLCJub25jZSI6InJvb3Qtbm9uY2UiLCJwcmYiOltdfQ.yqI2Ysmw"
    + "56ZXJ9QHuxp6FkfNvs4xDBQ6kWLmZ5I0vtOEDz3otK3FTuZV_-fQnc5Anw2-aucuj8O6vBUL2tkQyg"
  static let rootTokenID = "8d245c7937cc82820f19bed7e192a50968d5ffad704c76e4733e62d996fad74d"
  /// From delegate to bearer, with write permission. It expires an hour before the other.
  static let leafToken =
    "eyJhbGciOiJFUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJkaWQ6a2V5OnpEbmFlaDRZcWNYTWRRMXc4NFlpb3FFRDE4MzM"
    + "5aDkzaXJRdXlQV2FaTFVIb2N0VDQiLCJhdWQiOiJkaWQ6a2V5OnpEbmFlc1RUZmNkbVR0ZU54VWpTRmMyelFTRlhvb2tvUXV"
    + "mZUZvQkdBZ1RqY3Q2TXQiLCJleHAiOjQxMDI0NDEyMDAsImNtZCI6Ii9zcGFjZS93cml0ZSIsIndpdGgiOiJzcGFjZToxMTE"
    + "xMTExMS0xMTExLTExMTEtMTExMS0xMTExMTExMTExMTEiLCJub25jZSI6ImxlYWYtbm9uY2UiLCJwcmYiOlsiZXlKaGJHY2l"
    + "PaUpGVXpJMU5pSXNJblI1Y0NJNklrcFhWQ0o5LmV5SnBjM01pT2lKa2FXUTZhMlY1T25wRWJtRmxabGxPVUZsa00xSlJWMUp"
    + "YZHpWRFJWQnpZVnBhT0VVM1lrcHhXWGRFZG5sWE4yWmplRTV0YVhwSVdEZ2lMQ0poZFdRaU9pSmthV1E2YTJWNU9ucEVibUZ"
    + "sYURSWmNXTllUV1JSTVhjNE5GbHBiM0ZGUkRFNE16TTVhRGt6YVhKUmRYbFFWMkZhVEZWSWIyTjBWRFFpTENKbGVIQWlPalF"
    + "4TURJME5EUTRNREFzSW1OdFpDSTZJaTl6Y0dGalpTOWhaRzFwYmlJc0luZHBkR2dpT2lKemNHRmpaVG94TVRFeE1URXhNUzB"
    + "4TVRFeExURXhNVEV0TVRFeE1TMHhNVEV4TVRFeE1URXhNVEVpTENKdWIyNWpaU0k2SW5KdmIzUXRibTl1WTJVaUxDSndjbVl"
    + "pT2x0ZGZRLnlxSTJZc213NTZaWEo5UUh1eHA2RmtmTnZzNHhEQlE2a1dMbVo1STB2dE9FRHozb3RLM0ZUdVpWXy1mUW5jNUF"
    + "udzItYXVjdWo4TzZ2QlVMMnRrUXlnIl19.9WkWByns0Xr6yvocvbR58H9R88S5FOyOF5P_AdgysDg30YTD5g5rL4EHKEOo9G"
    + "B-a1orm7OCfqSq5bTDLYQzRw"
  static let leafTokenID = "06b095b1ececd58e1326d922ff0c7074517cd2d6fe32c114e898af07616a91cb"

  // MARK: Access tokens

  static let issuerKeys =
    #"{"keys":[{"kty":"EC","crv":"P-256","x":"2xsIf1m6zISntFF4R0JicLeNUHKBgA-CBLb2w-s9Jyo","y":"URnDSyRftb"#
    + #"u5Zrti6wx5yff8tg6zl4MyA3ztZtJf6TE","kid":"key-1","alg":"ES256","use":"sig"}]}"#
  static let accessToken =
    "eyJhbGciOiJFUzI1NiIsInR5cCI6IkpXVCIsImtpZCI6ImtleS0xIn0.eyJpc3MiOiJodHRwczovL2FjY291bnRzLmV4YW1w"
    + "bGUuY29tIiwic3ViIjoidXNlci0xMjMiLCJhdWQiOlsiYmV0dGVyYmFzZS1zeW5jIl0sImV4cCI6NDEwMjQ0NDgwMCwiY2xp"
    + "ZW50X2lkIjoiY2xpZW50LWFiYyIsInNjb3BlIjoic3luYyBmaWxlcyIsInBlcnNvbmFsX3NwYWNlX2lkIjoiOTFhZWE2YTUt"
    + "MzA1NS01Nzc2LTlkNDgtZmFkY2FhZjgyYTE3IiwiZGlkIjoiZGlkOmtleTp6RG5hZXNUVGZjZG1UdGVOeFVqU0ZjMnpRU0ZY"
    + "b29rb1F1ZmVGb0JHQWdUamN0Nk10IiwibWFpbGJveF9pZCI6ImFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFh"
    + "YWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWEiLCJqdGkiOiJqdGktMSJ9.HqsnFihELTXClYL3vUr0ZusT1hDXRHdyw1B"
    + "DxnCMAUoJ9N9GNVvTAg8Ye101ylkHV02PG8yRZchebaWIIy3gEg"
}

/// A key pair with its encoded public key.
struct Key: Sendable, CustomTestStringConvertible {
  let scalar: String
  let point: String
  let did: String
  var testDescription: String { did }

  var privateKey: P256.PrivateKey {
    get throws { try P256.PrivateKey(scalar: SecretBytes(copying: hex(scalar).readable)) }
  }
}

extension Holder {
  init(_ known: Key) throws { self.init(key: try known.privateKey) }
}

// Each check has an empty cache.

extension UCAN {
  init(parsing text: String) throws(UCANError) {
    var cache = UCANCache()
    try self.init(parsing: text, cache: &cache)
  }
}

extension UCANRequest {
  func check(
    _ token: String, now: Int64, isRevoked: ((UCANIdentifier) throws -> Bool)? = nil
  ) throws(UCANError) {
    var cache = UCANCache()
    try check(token, now: now, cache: &cache, isRevoked: isRevoked)
  }
}
