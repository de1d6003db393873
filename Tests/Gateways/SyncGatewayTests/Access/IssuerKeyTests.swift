import Core
import Crypto
import Identity
import JSON
import SyncGateway
import Testing
import TokenTestKit

@Suite("JWKS of issuers") struct IssuerKeyTests {
  /// The reason to skip the only key of a JWKS.
  private func skipped(_ members: KeyValuePairs<String, JSONValue?>) throws -> String? {
    let keys = try IssuerKeys(parsing: ByteBuffer(#"{"keys":[\#(json(members))]}"#).readable)
    #expect(keys.count == 0)
    return keys.skipped.first?.description
  }

  private let x: JSONValue = "2xsIf1m6zISntFF4R0JicLeNUHKBgA-CBLb2w-s9Jyo"
  private let y: JSONValue = "URnDSyRftbu5Zrti6wx5yff8tg6zl4MyA3ztZtJf6TE"

  @Test func skipsOtherKeyTypesAndCurves() throws {
    #expect(try skipped(["kty": "RSA", "kid": "k", "n": "AQ", "e": "AQAB"]) != nil)
    #expect(
      try skipped(["kty": "EC", "crv": "P-384", "kid": "k", "x": x, "y": y])?.contains("P-384") == true)
    #expect(try skipped(["kty": "OKP", "crv": "Ed25519", "kid": "k", "x": x]) != nil)
    #expect(try skipped(["kty": "EC", "crv": "P-256", "x": x, "y": y])?.contains("kid") == true)
    #expect(try skipped(["kty": "EC", "crv": "P-256", "kid": "k", "use": "enc", "x": x, "y": y]) != nil)
  }

  @Test(arguments: [
    ("https://a.example/", "https://b.example/keys", true),
    ("https://b.example", "https://b.example/keys", false),
    ("https://a.example", "http://a.example/keys", false), ("https://a.example", "keys", false),
  ])
  func discoveryNeedsTheSameIssuerAndKeepsTLS(name: String, keys: String, isAccepted: Bool) {
    let document = ByteBuffer(json(["issuer": .string(name), "jwks_uri": .string(keys)]))
    let found = try? ProviderEndpoints(parsing: document, of: TrustedIssuer(discovering: "https://a.example"))
    #expect(found?.keys == (isAccepted ? keys : nil))
  }

  @Test func skipsInvalidCoordinates() throws {
    let long: JSONValue = .string(String(repeating: "A", count: 44))
    for bad: JSONValue in ["!!", "AA==", long, 7] {
      #expect(
        try skipped(["kty": "EC", "crv": "P-256", "kid": "k", "x": bad, "y": y])?.contains("\"x\"") == true)
      #expect(
        try skipped(["kty": "EC", "crv": "P-256", "kid": "k", "x": x, "y": bad])?.contains("\"y\"") == true)
    }
  }

  @Test func skipsPointsOffTheCurve() throws {
    let reason = try skipped(["kty": "EC", "crv": "P-256", "kid": "k", "x": y, "y": x])
    #expect(reason?.contains("not a point of the curve") == true)
  }

  @Test func skippedKeysDoNotAffectOthers() throws {
    let issuer = try Issuer()
    let keys = try issuer.keys(after: [["kty": "RSA"], ["kty": "OKP", "crv": "Ed448"], [:], 7])
    #expect(keys["key-1"] == .p256(issuer.key.publicKey) && keys.skipped.count == 4)
  }

  @Test(arguments: ["", "{}", "[]", #"{"keys":{}}"#, "<html>"])
  func rejectsOtherDocuments(text: String) {
    #expect(throws: CryptoError.self) { try IssuerKeys(parsing: ByteBuffer(text).readable) }
  }
}

@Suite("Cache of issuer keys") struct IssuerKeyCacheTests {
  private let issuer: Issuer
  private let key: PublicKey
  private var cache = IssuerKeyCache()

  init() throws {
    issuer = try Issuer()
    key = .p256(issuer.key.publicKey)
  }

  /// Fetches the keys successfully.
  private mutating func fill(at now: Duration) throws {
    #expect(cache.key(named: "key-1", now: now) == .fetch)
    cache.fetched(try issuer.keys(), now: now)
    #expect(cache.keyAfterFetch(named: "key-1", now: now) == .key(key))
  }

  @Test mutating func failedFirstFetchGivesNoKey() {
    #expect(cache.key(named: "key-1", now: .zero) == .fetch)
    cache.fetchFailed(now: .seconds(1))
    #expect(cache.keyAfterFetch(named: "key-1", now: .seconds(1)) == .unavailable)
    #expect(cache.key(named: "key-1", now: .seconds(2)) == .found(.unavailable, refresh: false))
    #expect(cache.key(named: "key-1", now: .seconds(10)) == .fetch)
  }

  @Test mutating func staleKeyIsUsedWhileFetchFails()
    throws
  {
    var timing = IssuerKeyCache.Timing()
    timing.freshFor = .milliseconds(10)
    timing.fetchInterval = .zero
    cache = IssuerKeyCache(timing: timing)
    try fill(at: .zero)
    #expect(cache.key(named: "key-1", now: .milliseconds(10)) == .fetch)
    cache.fetchFailed(now: .milliseconds(11))
    #expect(cache.keyAfterFetch(named: "key-1", now: .milliseconds(11)) == .key(key))
    #expect(cache.key(named: "key-1", now: .milliseconds(12)) == .found(.key(key), refresh: false))
  }

  @Test mutating func acceptsKeysOfAnyFetch() throws {
    cache.fetched(try issuer.keys(), now: .zero)
    #expect(cache.key(named: "key-1", now: .zero) == .found(.key(key), refresh: false))
  }

  @Test mutating func limitsFetchesForUnknownKeyIDs() throws {
    var fetches = 0
    for step in 0..<600 {
      let now = Duration.milliseconds(step * 100)
      if cache.key(named: "made-up-\(step)", now: now) == .fetch {
        fetches += 1
        cache.fetched(try issuer.keys(), now: now)
        #expect(cache.keyAfterFetch(named: "made-up-\(step)", now: now) == .absent)
      }
    }
    #expect(fetches == 6)
  }

  @Test mutating func unknownKeyIDIsCachedForOneMinute() throws {
    #expect(cache.key(named: "new", now: .zero) == .fetch)
    cache.fetched(try issuer.keys(), now: .zero)
    #expect(cache.keyAfterFetch(named: "new", now: .zero) == .absent)
    #expect(cache.key(named: "new", now: .seconds(59)) == .found(.absent, refresh: false))
    #expect(cache.key(named: "new", now: .seconds(60)) == .fetch)
  }

  @Test mutating func othersWaitForRunningFetch() {
    #expect(cache.key(named: "key-1", now: .zero) == .fetch)
    #expect(cache.key(named: "key-1", now: .zero) == .wait)
    #expect(cache.key(named: "key-2", now: .seconds(30)) == .wait)
  }

  @Test mutating func refreshesKeysInAdvance() throws {
    try fill(at: .zero)
    #expect(cache.key(named: "key-1", now: .seconds(2879)) == .found(.key(key), refresh: false))
    #expect(cache.key(named: "key-1", now: .seconds(2880)) == .found(.key(key), refresh: true))
    #expect(cache.key(named: "key-1", now: .seconds(2880)) == .found(.key(key), refresh: false))
    cache.fetched(try issuer.keys(), now: .seconds(2881))
    #expect(cache.key(named: "key-1", now: .seconds(3600)) == .found(.key(key), refresh: false))
  }

  @Test mutating func removesRotatedKeys() throws {
    try fill(at: .zero)
    cache.fetched(try Issuer(keyID: "key-2").keys(), now: .seconds(100))
    #expect(cache.key(named: "key-1", now: .seconds(100)) == .fetch)
    #expect(cache.keyAfterFetch(named: "key-1", now: .seconds(100)) == .absent)
  }

  @Test mutating func backsOffAfterFailuresAndExpiresOldKeys() throws {
    try fill(at: .zero)
    var now = Duration.seconds(3600)
    var last: Duration?
    var waits: [Int64] = []
    while waits.count < 8 {
      if cache.key(named: "key-1", now: now) == .fetch {
        if let last { waits.append((now - last).components.seconds) }
        last = now
        cache.fetchFailed(now: now)
      }
      now += .seconds(1)
    }
    #expect(waits == [10, 10, 20, 40, 80, 160, 300, 300])
    #expect(cache.keyAfterFetch(named: "key-1", now: .seconds(24 * 3600 - 1)) == .key(key))
    #expect(cache.keyAfterFetch(named: "key-1", now: .seconds(24 * 3600)) == .unavailable)
  }

  @Test mutating func expiredKeysAreNotUsedBeforeALaterRequestHasEnded() throws {
    #expect(cache.expire(now: .zero) == false)
    cache.restore(try issuer.keys(), age: .zero, now: .zero)
    #expect(cache.expire(now: .zero) == true)
    #expect(cache.key(named: "key-1", now: .zero) == .wait)
    // The running request may have been answered before the key was withdrawn.
    #expect(cache.expire(now: .seconds(1)) == false)
    cache.fetched(try issuer.keys(), now: .seconds(1))
    #expect(cache.key(named: "key-1", now: .seconds(1)) == .fetch)
    cache.fetchFailed(now: .seconds(1))
    #expect(cache.key(named: "key-1", now: .seconds(2)) == .found(.key(key), refresh: false))
    #expect(cache.key(named: "key-1", now: .seconds(11)) == .fetch)
    cache.fetched(try Issuer(keyID: "key-2").keys(), now: .seconds(11))
    #expect(cache.keyAfterFetch(named: "key-1", now: .seconds(11)) == .absent)
  }

  @Test mutating func restoredKeysHaveTheirAge() throws {
    cache.restore(try issuer.keys(), age: .seconds(3600), now: .zero)
    #expect(cache.key(named: "key-1", now: .zero) == .fetch)
    cache.fetchFailed(now: .zero)
    #expect(cache.keyAfterFetch(named: "key-1", now: .zero) == .key(key))
    #expect(cache.keyAfterFetch(named: "key-1", now: .seconds(23 * 3600)) == .unavailable)
    // Fetched keys are newer.
    cache.fetched(try Issuer(keyID: "key-2").keys(), now: .seconds(10))
    cache.restore(try issuer.keys(), age: .zero, now: .seconds(10))
    #expect(cache.keyAfterFetch(named: "key-1", now: .seconds(10)) == .absent)
  }
}
