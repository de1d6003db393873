import Core
import Crypto
import EventLog
import Identity
import KafkaProtocol
import KafkaTestKit
import Testing

@testable import KafkaGateway

@Suite struct AuthenticationTests {
  private static let token = "0123456789abcdef"

  /// Runs `body` on a connection to a node that refuses anonymous clients.
  private func connect(_ body: @escaping @Sendable (inout KafkaClient) async throws -> Void) async throws {
    try await KafkaNode.with {
      $0.access = LogAccess()
      for name in ["alice", "bob"] {
        $0.access.grant(.append, to: name, token: "\(name)-\(Self.token)")
      }
    } _: { node in
      try await node.connect(body)
    }
  }

  private static func handshake(_ mechanism: String) -> SaslHandshakeRequest {
    SaslHandshakeRequest { $0.mechanism = mechanism }
  }

  private static func authenticate(_ text: String) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest { $0.authBytes = ByteBuffer(text) }
  }

  private static func plain(_ user: String, _ password: String? = nil) -> SaslAuthenticateRequest {
    authenticate("\0\(user)\0\(password ?? "\(user)-\(token)")")
  }

  @Test func otherCallsNeedAuthentication() async throws {
    try await connect { client in
      #expect(try await client.call(ApiVersionsRequest(), 0).errorCode == KafkaError.none)
      try await client.send(MetadataRequest(), 1)
      #expect(try await client.receiveToEnd().isEmpty)
    }
    try await connect { client in
      _ = try await client.call(Self.handshake("PLAIN"), 1)
      try await client.send(MetadataRequest(), 1)
      #expect(try await client.receiveToEnd().isEmpty)
    }
  }

  @Test func anUnknownMechanismIsAnsweredWithTheOffered() async throws {
    try await connect { client in
      let response = try await client.call(Self.handshake("GSSAPI"), 1)
      #expect(response.errorCode == .unsupportedSASLMechanism)
      #expect(response.mechanisms == ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"])
      // There is no exchange to continue.
      #expect(try await client.call(Self.plain("alice"), 1).errorCode == .illegalSASLState)
    }
  }

  @Test func aClientAuthenticatesAgainAsTheSameUserOnly() async throws {
    try await connect { client in
      for _ in 0..<2 {
        _ = try await client.call(Self.handshake("PLAIN"), 1)
        #expect(try await client.call(Self.plain("alice"), 1).errorCode == KafkaError.none)
        #expect(try await client.call(MetadataRequest(), 1).brokers.count == 1)
      }
      _ = try await client.call(Self.handshake("PLAIN"), 1)
      #expect(try await client.call(Self.plain("bob"), 1).errorCode == .saslAuthenticationFailed)
      #expect(try await client.receiveToEnd().isEmpty)
    }
  }

  @Test(arguments: [false, true]) func aTokenAppendsOnlyUntilItExpires(hasExpired: Bool) async throws {
    try await KafkaNode.with {
      var principal = Principal(.append, name: "carol")
      principal.subject = "carol"
      $0.access = LogAccess()
      $0.access.add(principal)
      $0.verifyToken = { _ in
        .init(subject: "carol", expires: hasExpired ? 1 : 1 << 40, claims: ByteBuffer("{}"))
      }
    } _: { node in
      try await node.createTopic("t")
      try await node.connect { client in
        _ = try await client.call(Self.handshake("OAUTHBEARER"), 1)
        let response = try await client.call(Self.authenticate("n,,\u{1}auth=Bearer x\u{1}\u{1}"), 1)
        #expect(response.errorCode == KafkaError.none)
        let request = ProduceRequest("t", encodedBatch([Record(value: ByteBuffer("a"))]))
        if hasExpired {
          try await client.send(request, 7)
          #expect(try await client.receiveToEnd().isEmpty)
        } else {
          #expect(try await client.call(request, 7).result.errorCode == KafkaError.none)
        }
      }
      #expect(try node.values("t") == (hasExpired ? [] : ["a"]))
    }
  }

  @Test(
    "A client is refused",
    arguments: [
      ("PLAIN", "alice"), ("PLAIN", ""), ("PLAIN", "bob\0alice\0alice-0123456789abcdef"),
      ("PLAIN", "\0alice\0bob-0123456789abcdef"), ("PLAIN", "\0\0"),
      ("SCRAM-SHA-256", "n,,n=alice,r="), ("SCRAM-SHA-256", "n,,n=al=ice,r=abc"),
      ("SCRAM-SHA-256", "p=tls-unique,,n=alice,r=abc"), ("SCRAM-SHA-256", "n,,m=1,n=alice,r=abc"),
      ("SCRAM-SHA-512", "n,,n=alice,r=abc,tokenauth=true"),
    ])
  func refuses(_ mechanism: String, _ message: String) async throws {
    try await connect { client in
      _ = try await client.call(Self.handshake(mechanism), 1)
      let response = try await client.call(Self.authenticate(message), 1)
      #expect(response.errorCode == .saslAuthenticationFailed)
      #expect(response.errorMessage == "authentication failed: unknown user, wrong password or invalid token")
      #expect(try await client.receiveToEnd().isEmpty)
    }
  }

  @Test func anUnknownUserLooksLikeAKnownOne() async throws {
    try await connect { client in
      var salts: Set<Substring> = []
      for user in ["no=2Cbo=3Ddy", "no=2Cbo=3Ddy", "alice", "alice"] {
        _ = try await client.call(Self.handshake("SCRAM-SHA-256"), 1)
        let response = try await client.call(Self.authenticate("n,,n=\(user),r=abc"), 1)
        let parts = try #require(String(validating: response.authBytes)).split(separator: ",")
        #expect(parts.count == 3 && parts[0].hasPrefix("r=abc") && parts[2] == "i=4096")
        salts.insert(parts[1])
      }
      // One for each user.
      #expect(salts.count == 2)
    }
  }

  /// The example of RFC 7677.
  @Test func provesThePasswordWithSCRAM() throws {
    let salt = try Base64.standard.decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    let credentials = SCRAM.Credentials<SHA256>(password: "pencil", salt: salt)
    func exchange() throws -> SCRAM.Exchange<SHA256> {
      try SCRAM.Exchange(
        "n,,n=user,r=rOprNGfwEbeRWgbNEkqO", serverNonce: "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
      ) { user in
        #expect(user == "user")
        return credentials
      }
    }
    let nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    #expect(try exchange().serverFirst == "\(nonce),s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096")
    let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    #expect(
      try exchange().finish("c=biws,\(nonce),p=\(proof)")
        == "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")
    for wrong in [
      "c=biws,\(nonce)x,p=\(proof)", "c=eSws,\(nonce),p=\(proof)", "c=biws,\(nonce),p=e\(proof.dropFirst())",
      "c=biws,\(nonce),p=", "c=biws,\(nonce)", "c=biws,\(nonce),x=1,p=\(proof)",
    ] {
      #expect(throws: SCRAM.Failure.self) { try exchange().finish(wrong) }
    }
  }
}
