import Core
import Crypto

@testable import LibP2P

/// The bytes of a peer that has not authenticated yet. They never complete an upgrade, since the host's keys are new.
let libp2pUpgradeFuzz = FuzzTarget(name: "libp2p-upgrade") { bytes in
  guard let (identity, ephemeral) = hostKeys else { preconditionFailure("OpenSSL generates no keys") }
  for role in [NoiseHandshake.Role.responder, .initiator(expecting: identity.peer)] {
    var input = ByteBuffer(copying: bytes)
    var output = ByteBuffer()
    var upgrade = ConnectionUpgrade(role, identity, ephemeral: ephemeral, output: &output)
    _ = try? upgrade.receive(&input, output: &output) { _ in law(false, "made-up bytes have authenticated") }
    law(output.count < 1024, "the responses to a stranger have \(output.count) bytes")
  }
  // The payload is encrypted, but any stranger can send one.
  let payload = ByteBuffer(copying: bytes)
  law(
    (try? NoiseIdentity.verify(payload, staticKey: ephemeral.publicKey)) == nil,
    "a made-up signature is valid")
  if let text = String(validating: payload), let id = try? PeerID(parsing: text) {
    law(id.description == text, "a peer ID has two spellings")
  }
}

private let hostKeys = try? (
  NoiseIdentity(Ed25519.PrivateKey(), staticKey: X25519.PrivateKey()), X25519.PrivateKey()
)

/// Frames for a session whose application echoes every stream.
let yamuxFuzz = FuzzTarget(name: "yamux") { bytes in
  var session = YamuxSession(isDialer: false)
  var input = ByteBuffer(copying: bytes)
  _ = try? session.open()
  while let event = try? session.receive(&input) {
    switch event {
    case .opened(let id), .changed(let id):
      if var data = try? session.read(id) {
        try? session.write(&data, to: id)
      } else {
        session.release(id)
      }
    }
  }
  while let header = try? YamuxHeader(peeking: session.output) {
    session.output.consume(YamuxHeader.byteCount + (header.kind == .data ? Int(header.length) : 0))
  }
  law(session.output.isEmpty, "the output is not a sequence of frames")
}
