import Core
import Crypto
import Runtime
import TestKit

@testable import LibP2P

func bytes(_ hex: String) throws -> ByteBuffer { try Hex.decode(String(hex.filter { !$0.isWhitespace })) }

/// The key whose seed is this number.
func key(_ number: UInt8) throws -> Ed25519.PrivateKey {
  try Ed25519.PrivateKey(seed: SecretBytes(count: 32) { $0[31] = number })
}

func id(_ number: UInt8) throws -> PeerID { PeerID(try key(number).publicKey) }

let echoProtocol = "/test/echo/1"

/// A started host on a loopback port, with the events that it has reported.
struct TestHost {
  let host: PeerHost
  let port: UInt16
  private let reported: LockedValue<[PeerEvent]>

  /// Options under which no test times out on a busy machine.
  static var patient: PeerHost.Options {
    var options = PeerHost.Options()
    options.handshakeTimeout = .seconds(Patience.seconds)
    options.silenceMaximum = .seconds(Patience.seconds)
    options.pingInterval = .seconds(Patience.seconds / 2)
    options.redialBackoff = Backoff(.milliseconds(10), upTo: .milliseconds(100))
    return options
  }

  init(
    _ number: UInt8, on group: EventLoopGroup, port: UInt16 = 0, options: PeerHost.Options = patient,
    handlers: [String: PeerHost.Handler] = [:]
  ) throws {
    let reported = LockedValue<[PeerEvent]>([])
    var handlers = handlers
    handlers[echoProtocol] = { stream in
      repeat {
        try await stream.send(stream.input.split(stream.input.count))
      } while try await stream.receive() > 0
    }
    host = try PeerHost(key: key(number), on: group, options: options, handlers: handlers) { event in
      reported.withLock { $0.append(event) }
    }
    self.reported = reported
    self.port = try host.start(listeningAt: .ip(.loopbackV4, port: port)).port ?? 0
  }

  var id: PeerID { host.id }
  var events: [PeerEvent] { reported.withLock { $0 } }
  /// This host as a peer that others dial.
  var known: KnownPeer { KnownPeer(id, addresses: [HostPort(host: "127.0.0.1", port: port)]) }

  /// The reasons for which incoming connections have failed.
  var refusals: [PeerError] {
    events.compactMap { if case .refused(_, let reason) = $0 { reason } else { nil } }
  }

  /// Dials `other`, which authorizes this host, and waits until both have the connection.
  func connect(to other: TestHost) async throws {
    other.host.setPeers([KnownPeer(id)])
    host.setPeers([other.known])
    try await waitUntil { events.contains(.connected(other.id)) && other.events.contains(.connected(id)) }
  }

  /// Sends `data` to the peer's echo protocol while it reads the response.
  func echo(_ data: ByteBuffer, with peer: PeerID) async throws -> ByteBuffer {
    try await host.withStream(to: peer, protocol: echoProtocol) { stream in
      async let sending: Void = {
        try await stream.send(data)
        stream.finishWriting()
      }()
      while try await stream.receive() > 0 {}
      try await sending
      return stream.input
    }
  }
}
