// The two protocols that every libp2p host serves, and with which other implementations can check a node.

import Core
import Runtime

/// The protocol ping: the opener sends 32 bytes at a time, and gets them back.
enum Ping {
  static let name = "/ipfs/ping/1.0.0"
  static let payloadBytes = 32
  /// Other implementations ping every 15 seconds on one stream.
  static let idleTimeout = Duration.seconds(60)

  static func serve(_ stream: PeerStream) async throws(PeerError) {
    repeat {
      let payloads = stream.input.split(stream.input.count / payloadBytes * payloadBytes)
      try await stream.send(payloads, until: stream.loop.deadline(in: idleTimeout))
    } while try await stream.receive(until: stream.loop.deadline(in: idleTimeout)) > 0
  }
}

/// The protocol identify: the opener gets one message that describes the host.
enum Identify {
  static let name = "/ipfs/id/1.0.0"

  static func serve(
    _ stream: PeerStream, as id: PeerID, agent: String, listeningAt address: SocketAddress?,
    protocols: Set<String>
  ) async throws {
    var message = Libp2p_Identify()
    message.publicKey = id.encodedKey
    message.protocols = protocols.sorted()
    message.protocolVersion = "varve/1"
    message.agentVersion = agent
    if let address = address?.multiaddr { message.listenAddrs = [address] }
    if let address = stream.connection.remoteAddress?.multiaddr { message.observedAddr = address }
    try await stream.send(message)
  }
}

extension SocketAddress {
  /// The binary multiaddr `/ip4/…/tcp/…` or `/ip6/…/tcp/…`. Nil for an address that nobody can dial, such as 0.0.0.0.
  var multiaddr: ByteBuffer? {
    let ip4: UInt8 = 0x04
    let ip6: UInt8 = 0x29
    let tcp: UInt8 = 0x06
    guard let ip, let port, ip != .v4(0), ip != .anyV6 else { return nil }
    var bytes = ByteBuffer()
    switch ip {
    case .v4(let address):
      bytes.append(ip4)
      bytes.append(bigEndian: address)
    case .v6(let high, let low, _):
      bytes.append(ip6)
      bytes.append(bigEndian: high)
      bytes.append(bigEndian: low)
    }
    bytes.append(tcp)
    bytes.append(bigEndian: port)
    return bytes
  }
}
