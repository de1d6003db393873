import CCryptoPeer
import Core
import Identity
import Measure
import Sync
import SyncGateway
import TokenTestKit

/// Measures the verification of access tokens and of UCAN delegation chains, compared with checking the same number
/// of signatures with OpenSSL alone.
enum Verification {
  private static let rounds = 500
  private static let now: Int64 = 1000

  static func run() throws {
    print("\nTokens checked, each for the first time.")
    let issuer = try Issuer()
    let policy = AccessPolicy(issuers: [TrustedIssuer(url: issuer.url)], personalSpaces: .claim)
    let token = try issuer.token()
    let key = issuer.key.publicKey
    Comparison("an access token", operations: rounds) {
      for _ in 0..<rounds {
        do {
          keep(try policy.identity(in: AccessToken(parsing: token), key: .p256(key), now: now))
        } catch {
          preconditionFailure("the token is good: \(error)")
        }
      }
    } peer: {
      verify(signatures: 1)
    }.report(peerName: "OpenSSL, one signature")

    let holders = try (0..<6).map { _ in try Holder() }
    var chain = ""
    for link in 0..<5 {
      chain = try holders[link].gives(
        "/space/write", to: holders[link + 1], proofs: chain.isEmpty ? [] : [chain])
    }
    let request = try holders[5].wants(.write, of: holders[0])
    check("a chain of five UCANs", chain, request, isKnown: false)
    check("the same, known", chain, request, isKnown: true)
  }

  private static func check(_ name: String, _ chain: String, _ request: UCANRequest, isKnown: Bool) {
    var known = UCANCache()
    Comparison(name, operations: rounds) {
      for _ in 0..<rounds {
        do throws(UCANError) {
          if isKnown {
            try request.check(chain, now: now, cache: &known)
          } else {
            var memory = UCANCache()
            try request.check(chain, now: now, cache: &memory)
          }
        } catch {
          preconditionFailure("the chain is good: \(error)")
        }
      }
    } peer: {
      verify(signatures: 5)
    }.report(peerName: "OpenSSL, five signatures")
  }

  private static func verify(signatures: Int) {
    let message = [UInt8](repeating: 7, count: 300)
    peer_verify(message, message.count, Int32(rounds * signatures), 1)
  }
}
