import COpenSSL
import Core
import Crypto
import Foundation
import Runtime
import TestKit
import Testing

@testable import TLS

@Suite("TLS pre-shared keys") struct PreSharedKeyTests {
  /// The keys that the server knows.
  static let keys: [String: SecretBytes] = [
    "alice": SecretBytes(utf8: "alice has a key of 32 bytes here"),
    "böb": SecretBytes(utf8: "sixteen bytes ok"),
  ]

  private func server(_ identities: [TLSIdentity] = []) throws -> TLSServerContext {
    try serverContext { configuration in
      configuration.identities = identities
      configuration.preSharedKeys = { Self.keys[$0] }
    }
  }

  private func client(_ identity: String, _ key: String?) throws -> TLSClientContext {
    try clientContext { configuration in
      let key = key.map { SecretBytes(utf8: $0) } ?? Self.keys[identity] ?? SecretBytes(randomCount: 32)
      configuration.preSharedKey = try TLSPreSharedKey(identity: identity, key: key)
    }
  }

  @Test(arguments: ["alice", "böb"], [false, true])
  func acceptsKeyHolders(_ identity: String, _ hasCertificate: Bool) throws {
    let server = try server(hasCertificate ? [authority().identity("server")] : [])
    let client = try client(identity, nil)
    for _ in 0..<3 {
      var pair = try SessionPair(client, server)
      pair.handshake()
      #expect(pair.failure == nil)
      #expect(try pair.sendFromServer("hello") == "hello")
      let digest = try #require(Self.keys[identity]).withUnsafeBytes { SHA256.hash($0) }
      #expect(pair.server.info?.preSharedKeyDigest == digest)
      for info in [pair.client.info, pair.server.info] {
        #expect(info?.preSharedKeyIdentity == identity)
        #expect(info?.isResumed == false)
        #expect(info?.peerCertificate == nil)
        #expect(info?.version == .v1_3)
      }
    }
    // No session tickets are issued: they would admit clients with revoked keys.
    #expect(client.resumption.count == 0)
  }

  @Test func wrongKeyAndUnknownIdentityGetSameAlert() throws {
    let server = try server()
    var alerts: [TLSAlert?] = []
    for (identity, key) in [("alice", "not the key that the server has"), ("nobody", nil)] {
      var pair = try SessionPair(client(identity, key), server)
      pair.handshake()
      guard case .handshake(_, let alert) = pair.clientFailure else {
        Issue.record("\(String(describing: pair.clientFailure))")
        continue
      }
      alerts.append(alert)
      if identity == "nobody" {
        #expect(pair.serverFailure == .unknownIdentity("nobody"))
      } else {
        guard case .handshake = pair.serverFailure else {
          Issue.record("\(String(describing: pair.serverFailure))")
          continue
        }
      }
    }
    #expect(alerts.count == 2 && alerts[0] == alerts[1] && alerts[0] != nil)
  }

  @Test func serverWithoutCertificateRequiresKey() throws {
    var pair = try SessionPair(clientContext(), server())
    pair.handshake()
    guard case .handshake = pair.serverFailure, case .handshake = pair.clientFailure else {
      Issue.record("\(String(describing: pair.serverFailure)) \(String(describing: pair.clientFailure))")
      return
    }
  }

  @Test func unknownKeyFallsBackToCertificates() throws {
    let server = try server([authority().identity("server")])
    var known = try SessionPair(client("nobody", nil), server)
    known.handshake()
    #expect(known.failure == nil)
    let info = known.server.info
    #expect(info?.preSharedKeyIdentity == nil && info?.isResumed == false)
    #expect(known.client.info?.peerCertificate?.commonName == "localhost")
    #expect(known.client.info?.preSharedKeyIdentity == nil)
    let stranger = try authority().path("stranger.pem")
    let doubting = try clientContext { configuration in
      configuration.trust = .authorities(file: stranger)
      configuration.preSharedKey = try TLSPreSharedKey(
        identity: "nobody", key: SecretBytes(randomCount: 32))
    }
    var unknown = try SessionPair(doubting, server)
    unknown.handshake()
    guard case .certificate = unknown.clientFailure else {
      Issue.record("\(String(describing: unknown.clientFailure))")
      return
    }
  }

  @Test func identityIsUnprovenWithOtherCipher() throws {
    // The client names alice, but offers only cipher suites that do not fit her key.
    let server = try server([authority().identity("server")])
    let client = try client("alice", "not the key that the server has")
    var pair = try SessionPair(client, server)
    #expect(SSL_set_ciphersuites(pair.client.ssl, "TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256") == 1)
    pair.handshake()
    #expect(pair.serverFailure != nil)
    let info = pair.server.info
    #expect(info?.preSharedKeyIdentity == nil)
  }

  @Test(arguments: [(15, 5), (65, 5), (0, 5), (32, 0), (32, 257)])
  func refusesInvalidKeyAndIdentityLengths(_ key: Int, _ identity: Int) {
    let error = #expect(throws: TLSError.self) {
      _ = try TLSPreSharedKey(
        identity: String(repeating: "a", count: identity), key: SecretBytes(randomCount: key))
    }
    guard case .invalidPreSharedKey = error else {
      Issue.record("\(String(describing: error))")
      return
    }
  }
}

@Suite("Pre-shared key files") struct PreSharedKeyFileTests {
  private static let key = "000102030405060708090a0b0c0d0e0f"

  private func parse(_ text: [UInt8]) throws -> [String: SecretBytes] {
    try text.withUnsafeBytes { try TLSPreSharedKeyFile.parse($0, path: "keys") }
  }

  @Test func readsALineForEachKey() throws {
    let text = "# two\n\nalice:\(Self.key)\r\nurn:x:bob:\(String(repeating: "Ff", count: 64))"
    let keys = try parse(Array(text.utf8))
    #expect(keys.keys.sorted() == ["alice", "urn:x:bob"])
    #expect(keys["alice"]?.withUnsafeBytes { Array($0) } == Array(0..<16))
    #expect(keys["urn:x:bob"]?.withUnsafeBytes { Array($0) } == [UInt8](repeating: 255, count: 64))
  }

  @Test(
    "errors contain the line but no key",
    arguments: [
      ("", "no keys in the file"), ("# none\n\n", "no keys in the file"), ("alice", "line 1: not written"),
      ("\nalice \(key)", "line 2: not written"), ("alice:", "line 1: the key has 0 bytes"),
      ("alice:\(key)0", "line 1: the key is not hexadecimal"),
      ("alice: \(key)0", "line 1: the key is not hexadecimal"),
      ("alice:\(key.dropLast(2))", "line 1: the key has 15 bytes"),
      ("alice:\(String(repeating: "00", count: 65))", "line 1: the key has 65 bytes"),
      (":\(key)", "line 1: the identity has 0 bytes"),
      ("\(String(repeating: "a", count: 257)):\(key)", "line 1: the identity has 257 bytes"),
      ("a\u{7}b:\(key)", "line 1: the identity is not valid text"),
      ("alice:\(key)\nalice:\(key)", "line 2: duplicate identity"),
      ("alice:\(key) # mine", "line 1: the key is not hexadecimal"),
    ])
  func refuses(text: String, reason: String) throws {
    let error = #expect(throws: TLSError.self) { try parse(Array(text.utf8)) }
    guard case .malformed("keys", let found) = error else {
      Issue.record("\(String(describing: error))")
      return
    }
    #expect(found.hasPrefix(reason))
    #expect(!found.contains(Self.key.prefix(8)))
  }

  @Test func refusesInvalidUTF8() {
    #expect(throws: TLSError.self) { try parse([0xff, 0xfe] + Array(":\(Self.key)".utf8)) }
  }

  @Test func limitsNumberOfKeys() {
    let lines = (0...TLSPreSharedKeyFile.keysMaximum).map { "\($0):\(Self.key)\n" }.joined()
    #expect(throws: TLSError.malformed(path: "keys", reason: "more than 10000 keys")) {
      try parse(Array(lines.utf8))
    }
  }

  @Test func failedReloadKeepsKeys() throws {
    let folder = try TemporaryFolder()
    let path = folder.path("keys")
    try Data("alice:\(Self.key)\n".utf8).write(to: folder.url("keys"))
    let file = try TLSPreSharedKeyFile(path)
    try Data("bob\n".utf8).write(to: folder.url("keys"))
    #expect(throws: TLSError.self) { try file.reload() }
    #expect(file.count == 1 && file.key(of: "alice") != nil)
    try Data("bob:\(Self.key)\ncarol:\(Self.key)\n".utf8).write(to: folder.url("keys"))
    #expect(throws: TLSError.noIdentity) {
      try file.reload { () throws(TLSError) in throw .noIdentity }
    }
    #expect(file.key(of: "alice") != nil)
    try file.reload()
    #expect(file.count == 2 && file.key(of: "alice") == nil && file.key(of: "bob") != nil)
    #expect(throws: TLSError.self) { _ = try TLSPreSharedKeyFile(folder.path("nothing")) }
  }
}
