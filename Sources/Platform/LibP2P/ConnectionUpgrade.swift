import Core
import Crypto

/// The steps from a TCP connection to an authenticated one that carries streams, without I/O: both sides agree on Noise, run its
/// handshake, and then agree on Yamux in encrypted messages.
struct ConnectionUpgrade {
  /// An encrypted connection to a known identity.
  struct Channel {
    let noise: NoiseHandshake.Outcome
    /// Decrypted bytes that have not been parsed yet.
    var received = ByteBuffer()
  }

  private enum State {
    case selectingSecurity(Multistream)
    case handshaking(NoiseHandshake)
    case selectingMultiplexer(Multistream, Channel)
  }

  private let role: NoiseHandshake.Role
  private let identity: NoiseIdentity
  private let ephemeral: X25519.PrivateKey
  private var state: State

  init(
    _ role: NoiseHandshake.Role, _ identity: NoiseIdentity, ephemeral: X25519.PrivateKey,
    output: inout ByteBuffer
  ) {
    self.role = role
    self.identity = identity
    self.ephemeral = ephemeral
    state = .selectingSecurity(Self.select("/noise", as: role, output: &output))
  }

  /// Returns the channel when the upgrade is complete.
  ///
  /// - Parameter authorize: called as soon as the peer is authenticated. If it throws, the peer's dial fails, so a refused peer
  ///   never takes itself for connected.
  mutating func receive(
    _ input: inout ByteBuffer, output: inout ByteBuffer, authorize: (PeerID) throws(PeerError) -> Void
  ) throws(PeerError) -> Channel? {
    while true {
      switch state {
      case .selectingSecurity(var selection):
        guard try selection.receive(&input, output: &output) != nil else {
          state = .selectingSecurity(selection)
          return nil
        }
        state = .handshaking(NoiseHandshake(role, identity, ephemeral: ephemeral, output: &output))

      case .handshaking(var handshake):
        guard let noise = try handshake.receive(&input, output: &output) else {
          state = .handshaking(handshake)
          return nil
        }
        try authorize(noise.peer)
        var plaintext = ByteBuffer()
        let selection = Self.select("/yamux/1.0.0", as: role, output: &plaintext)
        try noise.sending.encryptAll(&plaintext, to: &output)
        state = .selectingMultiplexer(selection, Channel(noise: noise))

      case .selectingMultiplexer(var selection, var channel):
        var plaintext = ByteBuffer()
        try channel.noise.receiving.decryptAll(&input, to: &channel.received)
        let selected = try selection.receive(&channel.received, output: &plaintext)
        try channel.noise.sending.encryptAll(&plaintext, to: &output)
        state = .selectingMultiplexer(selection, channel)
        return selected == nil ? nil : channel
      }
    }
  }

  private static func select(_ name: String, as role: NoiseHandshake.Role, output: inout ByteBuffer)
    -> Multistream
  {
    switch role {
    case .initiator: Multistream(.proposing(name), output: &output)
    case .responder: Multistream(.offering([name]), output: &output)
    }
  }
}
