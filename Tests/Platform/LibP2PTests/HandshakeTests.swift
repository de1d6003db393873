import Core
import Crypto
import TestKit
import Testing

@testable import LibP2P

@Suite struct PeerIDTests {
  @Test(
    arguments: [
      (1, "12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp"),
      (2, "12D3KooWHdiAxVd8uMQR1hGWXccidmfCwLqcMpGwR6QcTP6QRMuD"),
    ] as [(UInt8, String)])
  func isWrittenAsOtherImplementationsWriteIt(seed: UInt8, text: String) throws {
    #expect(try id(seed).description == text)
    #expect(try PeerID(parsing: text) == id(seed))
  }

  @Test(arguments: [
    "", "0", "12D3KooW", "12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEpp",
    "QmQBDSWypmTn4fBckNJfHS2jFvJ4ysijezQeeimXf6vHp9",
  ])
  func otherTextIsRefused(text: String) {
    #expect(throws: PeerError.invalidPeerID(text)) { try PeerID(parsing: text) }
  }
}

@Suite struct MultistreamTests {
  static func lines(_ texts: [String]) -> ByteBuffer {
    texts.reduce(into: ByteBuffer()) { $0.appendDelimited(ByteBuffer($1 + "\n")) }
  }

  @Test func theOpenerSendsHeaderAndProposalAtOnce() throws {
    var output = ByteBuffer()
    _ = Multistream(.proposing("/noise"), output: &output)
    #expect(try output == bytes("13 2f6d756c746973747265616d2f312e302e30 0a 07 2f6e6f697365 0a"))
  }

  @Test func unknownProposalsAreRefusedAndFollowingBytesAreKept() throws {
    var input = ByteBuffer()
    var output = ByteBuffer()
    var selection = Multistream(.offering(["/noise"]), output: &output)
    var selected: [String] = []
    for byte in [UInt8](Self.lines([Multistream.header, "/tls/1.0.0", "ls", "/noise"])) {
      input.append(byte)
      if input.count == 8, input[0] == 7 { input.append("rest") }
      if let name = try selection.receive(&input, output: &output) { selected.append(name) }
    }
    #expect(selected == ["/noise"])
    #expect(input == ByteBuffer("rest"))
    #expect(output == Self.lines([Multistream.header, "na", "na", "/noise"]))
  }

  @Test(
    arguments: [
      (lines([Multistream.header, "na"]), .unsupportedProtocol("/noise")),
      (
        lines([Multistream.header, "/tls"]),
        .protocolViolation("it accepted a protocol that was not proposed")
      ),
      (lines(["/multistream/2.0.0"]), .unsupportedProtocol(Multistream.header)),
      (ByteBuffer([0]), .protocolViolation("a message of multistream-select is not a line of text")),
      (
        ByteBuffer([2, 0xff, 0x0a]),
        .protocolViolation("a message of multistream-select is not a line of text")
      ),
      (ByteBuffer([0x81, 0x08]), .messageTooLarge(bytesMaximum: 1024)),
      (ByteBuffer([0x80, 0x80, 0x80, 0x80, 0x80, 0x80]), .messageTooLarge(bytesMaximum: 1024)),
    ] as [(ByteBuffer, PeerError)])
  func badResponsesEndTheNegotiation(response: ByteBuffer, error: PeerError) {
    var input = response
    var output = ByteBuffer()
    var selection = Multistream(.proposing("/noise"), output: &output)
    #expect(throws: error) { try selection.receive(&input, output: &output) }
  }

  @Test func proposalsAreLimited() throws {
    var output = ByteBuffer()
    var selection = Multistream(.offering([]), output: &output)
    var input = Self.lines([Multistream.header] + Array(repeating: "/a", count: Multistream.refusalsMaximum))
    #expect(try selection.receive(&input, output: &output) == nil)
    input = Self.lines(["/a"])
    #expect(throws: PeerError.self) { try selection.receive(&input, output: &output) }
  }
}

/// The expected bytes are those of py-libp2p with the same keys.
@Suite struct NoiseTests {
  static let messages = [
    "0020 7b0d47d93427f8311160781c7c733fd89f88970aef490d8aa0ee19a4cb8a1b14",
    """
    00c8 ff2ee45601ec1b67310c7790404585ae697331eee1c1f8cf2419731c1fff3e6bfcadb15080d9fd0434a18565751d3b60
    22bec571f33b6212486a1bffa54d1a1ee7712455070d4e3666e35c1eca6c109ed4e7d1b5c88b2641d0c74477ed7dcb57a7137a28
    d139e4183ae91886a55848cdf06f8e998007a5265e133759bed7e927c27c9b0f204071c63162e20f86be309b9438bc90e50d38a5
    aede463b53ec7682929395d798807ef88adbae9aab573967be7b4db1ead9a6d7ee0f93ebfbf2c1bf1b8cbd432e0eb3d7
    """,
    """
    00a8 a7ea7dd47dddbcfcd736b91b174c6107b2ad26c161965a119a7b644e0c6b3d06a26268e17b4e7da901250e7df3772096
    7b9e4620d57d7a0a78ed346ddc9f5b14ce75f02d347dc678fa8b253079ff21ae37e5db7ebdcbd95bc35846033cbf8b3f31f03254
    f8de5895d064e5acffed34f5a529c4c5f2498c5881a602978348c5fec2f1ff530f94c6d77d453c8a656a6fac6b885b997b014ec4
    7510f00eecb44df8645bee8a6fcf1ce1
    """,
  ]

  static func agreementKey(_ byte: UInt8) throws -> X25519.PrivateKey {
    try X25519.PrivateKey(
      scalar: SecretBytes(count: 32) { $0.initializeMemory(as: UInt8.self, repeating: byte) })
  }

  /// Runs the handshake between the peers 1 and 2. `transit` may change each message on its way.
  static func handshake(
    expecting expected: UInt8 = 2, transit: (Int, inout ByteBuffer) throws -> Void = { _, _ in }
  ) throws -> (initiator: NoiseHandshake.Outcome?, responder: NoiseHandshake.Outcome?) {
    var forth = ByteBuffer()
    var back = ByteBuffer()
    var initiator = try NoiseHandshake(
      .initiator(expecting: id(expected)), NoiseIdentity(key(1), staticKey: agreementKey(0x11)),
      ephemeral: agreementKey(0x33), output: &forth)
    var responder = try NoiseHandshake(
      .responder, NoiseIdentity(key(2), staticKey: agreementKey(0x22)), ephemeral: agreementKey(0x44),
      output: &back)
    try transit(0, &forth)
    _ = try responder.receive(&forth, output: &back)
    try transit(1, &back)
    let outcome = try initiator.receive(&back, output: &forth)
    try transit(2, &forth)
    return (outcome, try responder.receive(&forth, output: &back))
  }

  @Test func theHandshakeAndTheFirstMessagesMatchTheVector() throws {
    let outcomes = try Self.handshake { index, message in
      let expected = try bytes(Self.messages[index])
      #expect(message == expected)
    }
    let initiator = try #require(outcomes.initiator)
    let responder = try #require(outcomes.responder)
    #expect(try (initiator.peer, responder.peer) == (id(2), id(1)))
    for (side, expected) in [
      (
        initiator,
        "0032 c11fbf8ef905955f63116c00096845eb4f5a72c7dadab0618f5c9739aedc955b95620d171455d4f62a973a020335e81f2f6b"
      ),
      (
        responder,
        "0032 07cf9565d86e70cafab0e70268f4c7168f3472993e630836fcaa6f4fd7d6fa26e43c7b26322712690fc04bbcbee2f45a2ed3"
      ),
    ] {
      var plaintext = MultistreamTests.lines([Multistream.header, "/yamux/1.0.0"])
      var output = ByteBuffer()
      try side.sending.encryptAll(&plaintext, to: &output)
      #expect(try output == bytes(expected))
    }
  }

  @Test(arguments: 0..<3) func noChangedByteIsAccepted(message: Int) throws {
    for position in 0..<(try bytes(Self.messages[message]).count) {
      let outcomes = try? Self.handshake { index, bytes in
        if index == message { bytes.withMutableReadableBytes { $0[position] ^= 1 } }
      }
      #expect(outcomes?.responder == nil, "byte \(position)")
    }
  }

  @Test func theDialerShowsItsIdentityOnlyToTheExpectedPeer() throws {
    #expect(throws: try PeerError.wrongPeer(expected: id(3), found: id(2))) {
      try Self.handshake(expecting: 3) { index, _ in #expect(index < 2) }
    }
  }

  @Test func aPayloadIsValidOnlyWithItsOwnStaticKey() throws {
    let identity = try NoiseIdentity(key(1), staticKey: Self.agreementKey(0x11))
    #expect(throws: PeerError.authenticationFailed) {
      try NoiseIdentity.verify(identity.payload, staticKey: Self.agreementKey(0x22).publicKey)
    }
  }

  @Test func longWritesAreSplitAndCannotBeRepeated() throws {
    let outcomes = try Self.handshake()
    let sending = try #require(outcomes.initiator).sending
    let receiving = try #require(outcomes.responder).receiving
    let data = ByteBuffer.random(NoiseCipher.plaintextBytesMaximum + 1)
    var plaintext = data
    var wire = ByteBuffer()
    try sending.encryptAll(&plaintext, to: &wire)
    #expect(wire.count == data.count + 2 * 18)
    var repeated = wire
    try receiving.decryptAll(&wire, to: &plaintext)
    #expect(plaintext == data)
    #expect(throws: PeerError.authenticationFailed) { try receiving.decryptAll(&repeated, to: &plaintext) }
  }
}
