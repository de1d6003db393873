import COpenSSL
import Core
import Runtime
import Testing

@testable import TLS

@Suite("TLSSession") struct SessionTests {
  @Test(arguments: [TLSVersion.v1_2, .v1_3], [Int.max, 1])
  func connectsWithAnyInputSplit(_ version: TLSVersion, _ piece: Int) throws {
    var pair = try SessionPair(clientContext(), serverContext(), applicationProtocols: [])
    pair.piece = piece
    if version == .v1_2 { try limit(pair.client, to: version) }
    pair.handshake()
    #expect(pair.failure == nil)
    let clientInfo = pair.client.info
    let serverInfo = pair.server.info
    let client = try #require(clientInfo)
    let server = try #require(serverInfo)
    #expect(client.version == version && server.version == version)
    #expect(client.cipher == server.cipher)
    #expect(client.peerCertificate?.names == ["localhost"])
    #expect(client.peerCertificate?.addresses == [IPAddress.loopbackV4])
    #expect(server.serverName == "localhost")
    #expect(server.peerCertificate == nil && !client.isResumed && client.preSharedKeyIdentity == nil)
    #expect(try pair.sendFromClient("over there") == "over there")
    #expect(try pair.sendFromServer("and back") == "and back")
  }

  @Test func usesOnlyAuthenticatedCiphersWithForwardSecrecy() throws {
    let context = try OpenSSLContext(.server, minimumVersion: .v1_2)
    let list = try #require(SSL_CTX_get_ciphers(context.pointer))
    var names: [String] = []
    for index in 0..<OPENSSL_sk_num(list) {
      let cipher = OpaquePointer(OPENSSL_sk_value(list, index))
      names.append(String(cString: SSL_CIPHER_get_name(cipher)))
      #expect(SSL_CIPHER_is_aead(cipher) == 1)
    }
    #expect(names.count == 9)
    #expect(names.allSatisfy { $0.hasPrefix("TLS_") || $0.hasPrefix("ECDHE-") })
    #expect(names.first == "TLS_AES_128_GCM_SHA256")
  }

  @Test func refusesOlderVersions() throws {
    var pair = try SessionPair(clientContext(), serverContext { $0.minimumVersion = .v1_3 })
    try limit(pair.client, to: .v1_2)
    pair.handshake()
    #expect(
      pair.serverFailure
        == TLSConnectionError.handshake(
          reason: "unsupported protocol", alert: TLSAlert(code: 70, isFromPeer: false)))
    guard case .handshake(_, let alert) = pair.clientFailure else {
      Issue.record("\(String(describing: pair.clientFailure))")
      return
    }
    #expect(alert == TLSAlert(code: 70, isFromPeer: true))
    #expect(alert?.description == "received protocol_version")
  }

  @Test func closesEachDirectionSeparately() throws {
    var pair = try SessionPair(clientContext(), serverContext())
    pair.handshake()
    pair.client.finish()
    #expect(try pair.sendFromClient("") == "")
    #expect(pair.server.peerHasFinished == true)
    #expect(pair.client.peerHasFinished == false)
    #expect(try pair.sendFromServer("still here") == "still here")
    pair.server.finish()
    #expect(try pair.sendFromServer("") == "")
    #expect(pair.client.peerHasFinished == true)
  }

  @Test(arguments: [Int.max, 1]) func supportsKeyUpdates(_ piece: Int) throws {
    var pair = try SessionPair(clientContext(), serverContext())
    pair.piece = piece
    pair.handshake()
    for round in 0..<5 {
      #expect(SSL_key_update(pair.client.ssl, SSL_KEY_UPDATE_REQUESTED) == 1)
      #expect(try pair.sendFromClient("there \(round)") == "there \(round)")
      #expect(try pair.sendFromServer("back \(round)") == "back \(round)")
    }
  }

  @Test func refusesRenegotiation() throws {
    var pair = try SessionPair(clientContext(), serverContext())
    try limit(pair.client, to: .v1_2)
    pair.handshake()
    #expect(pair.failure == nil)
    // Cleared, so that the client tries and the server refuses.
    SSL_clear_options(pair.client.ssl, copenssl_tls_options)
    #expect(SSL_renegotiate(pair.client.ssl) == 1)
    #expect(SSL_do_handshake(pair.client.ssl) != 1)
    #expect(try pair.sendFromClient("") == "")
    #expect(throws: TLSConnectionError.self) { try pair.sendFromServer("") }
  }

  @Test(arguments: [
    ("GET / HTTP/1.1\r\nHost: x\r\n\r\n", TLSConnectionError.notTLS(found: "an HTTP request")),
    ("CONNECT x:443 HTTP/1.1\r\n\r\n", .notTLS(found: "an HTTP CONNECT request")),
    ("SSH-2.0-OpenSSH_9.2p1\r\n", .notTLS(found: "data that is not a TLS record")),
    (String(repeating: "\0", count: 64), .notTLS(found: "data that is not a TLS record")),
  ])
  func reportsInputThatIsNotTLS(_ bytes: String, _ failure: TLSConnectionError) throws {
    var server = try serverContext().makeSession()
    server.incoming.append(bytes)
    #expect(throws: failure) { try server.handshake() }
    // The error is permanent.
    #expect(throws: failure) { try server.handshake() }
  }

  @Test func limitsHandshakeSize() throws {
    var server = try serverContext { $0.handshakeBytesMaximum = 4096 }.makeSession()
    // The first few thousand bytes of a handshake message of 60,000 bytes.
    var sent = 0
    server.incoming.append(contentsOf: [22, 3, 1, 0x40, 0, 1, 0, 0xea, 0x60])
    server.incoming.append(repeating: 7, count: 0x4000 - 4)
    #expect(throws: TLSConnectionError.handshakeLimit(bytes: 4096)) {
      while sent < 100 {
        _ = try server.handshake()
        server.incoming.append(contentsOf: [22, 3, 1, 0, 1, 7])
        sent += 1
      }
    }
  }

  @Test func refusesOversizedAndModifiedRecords() throws {
    for defect in ["length", "content"] {
      var pair = try SessionPair(clientContext(), serverContext())
      pair.handshake()
      if defect == "length" {
        // 16 KiB and 257 bytes.
        pair.server.incoming.append(contentsOf: [23, 3, 3, 0x41, 0x01])
      } else {
        var record = ByteBuffer()
        let text = ByteBuffer("hello")
        try text.withReadableBytes { (bytes) throws(TLSConnectionError) in try pair.client.write(bytes) }
        swap(&record, &pair.client.outgoing)
        record.withMutableReadableBytes { $0[$0.count - 1] ^= 1 }
        pair.server.incoming.append(record)
      }
      var buffer = ByteBuffer()
      let error = #expect(throws: TLSConnectionError.self) {
        _ = try pair.server.read(into: &buffer, maximum: 100)
      }
      guard case .record(_, let alert) = error else {
        Issue.record("\(String(describing: error))")
        continue
      }
      #expect(alert == TLSAlert(code: defect == "length" ? 22 : 20, isFromPeer: false))
      // The peer receives an alert.
      #expect(throws: TLSConnectionError.self) { try pair.sendFromServer("") }
    }
  }

  @Test func readHonorsMaximum() throws {
    var pair = try SessionPair(clientContext(), serverContext())
    pair.handshake()
    let bytes = ByteBuffer(repeatElement(UInt8(5), count: 40_000))
    try bytes.withReadableBytes { (bytes) throws(TLSConnectionError) in try pair.client.write(bytes) }
    pair.server.incoming.append(pair.client.outgoing)
    var buffer = ByteBuffer()
    var reads = 0
    repeat {
      #expect(try pair.server.read(into: &buffer, maximum: 7000) > 0)
      reads += 1
    } while pair.server.mayHavePlaintext
    #expect(buffer == bytes)
    #expect(reads == 6)
    #expect(try pair.server.read(into: &buffer, maximum: 7000) == 0)
  }

  /// Limits a client to `version`.
  private func limit(_ session: borrowing TLSSession, to version: TLSVersion) throws {
    #expect(SSL_ctrl(session.ssl, SSL_CTRL_SET_MAX_PROTO_VERSION, Int(version.rawValue), nil) == 1)
  }
}
