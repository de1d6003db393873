import Core
import HTTPServer
import Runtime
import Sync
import SyncProtocol
import TLS
import TestKit
import Testing

@testable import SyncGateway
@testable import WebSocket

@Suite("Connections of federation peers", .timeLimit(.minutes(10))) struct PeerTests {
  private static let path = "/api/v1/federation/ws"

  @Test func peerNeedsNoTokenAndHasOwnMethods() async throws {
    try await RealtimeFixture.withServer { fixture in
      let peer = try await fixture.connect(Self.path)
      #expect(try await peer.call(ForwardInvitationCall()) == ForwardInvitationCall.Result())
      let error = await #expect(throws: RPCError.self) { try await peer.call(RefreshTokenCall()) }
      #expect(error == .unknownMethod("token.refresh"))
      #expect(fixture.metric(#"varve_sync_connections{from="server"}"#) == 1)
    }
  }

  @Test func callWhileTheLastConnectionClosesGetsANewOne() async throws {
    try await RealtimeFixture.withServer { fixture in
      let address = try #require(PeerAddress("127.0.0.1:\(fixture.server.address.port ?? 0)"))
      // This server does not check signatures.
      let configuration = PeerClientConfiguration(tls: try TLSClientContext()) { _ in
        HTTPSignature(input: "none", signature: "none")
      }
      let client = PeerClient(to: address, configuration, on: fixture.loop)
      try await fixture.loop.run { () async throws in
        for id in (0..<10).map(String.init) {
          let event = try await client.send(.request(id: id, PullCall()), as: id).receive()
          guard case .response? = event else { throw TestFailure("call \(id) has no response") }
          client.closeIfIdle()
        }
      }
    }
  }

  @Test func limitsConnectionsPerPeer() async throws {
    try await RealtimeFixture.withServer({ $0.peers.connections = 1 }) { fixture in
      let one = try await fixture.connect(Self.path)
      _ = try await one.call(PullCall())
      let two = try await fixture.connect(Self.path)
      #expect(try await two.ended() == WebSocketCloseStatus(.tooManyPeerConnections))
      #expect(fixture.hub.peerConnections == 1)
      one.socket.close()
      _ = try await one.ended()
      try await waitUntil { fixture.hub.peerConnections == 0 }
      _ = try await fixture.connect(Self.path).call(PullCall())
    }
  }

  @Test func limitsSubscriptionsPerPeer() async throws {
    try await RealtimeFixture.withServer({ $0.peers.spaces = 1 }) { fixture in
      let peer = try await fixture.connect(Self.path)
      let domain = try #require(RealtimeFixture.peer)
      _ = try await peer.call(.subscribing(to: [.numbered(1)]))
      // A repeated subscription is not counted.
      _ = try await peer.call(.subscribing(to: [.numbered(1)]))
      let error = await #expect(throws: RPCError.self) {
        try await peer.call(.subscribing(to: [.numbered(2)]))
      }
      #expect(error == RPCError(.rateLimited, "space subscription quota exceeded"))
      try await peer.send(
        .notification(UnsubscribeNotification { $0.spaces = [SpaceID.numbered(1).description] }))
      _ = try await peer.call(.subscribing(to: [.numbered(3)]))
      #expect(fixture.hub.usage(of: domain).spaces == 1)
      peer.socket.close()
      try await waitUntil { fixture.hub.usage(of: domain) == PeerResourceUsage() }
    }
  }

  @Test func peerNotificationsReachLocalSubscribers() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect(user: "a", [.numbered(1)])
      let peer = try await fixture.connect(Self.path)
      try await peer.send(
        .notification(RevocationNotification { $0.space = SpaceID.numbered(1).description }))
      #expect(try await client.next(RevocationNotification.self)?.reason == "ucan_revoked")
    }
  }
}

@Suite("Quotas of federation peers") struct PeerQuotaTests {
  private var quotas = PeerQuotas(PeerResourceUsage(connections: 1, spaces: 2))
  private let (peer, other): (PeerDomain, PeerDomain)

  init() throws {
    peer = try #require(PeerDomain(canonicalizing: "peer.example.com"))
    other = try #require(PeerDomain(canonicalizing: "other.example.com"))
  }

  @Test mutating func limitsConnectionsPerPeer() {
    #expect(quotas.connect(peer) && !quotas.connect(peer))
    #expect(quotas.connect(other) && quotas.connections == 2)
    quotas.disconnect(peer, spaces: 0)
    #expect(quotas.connect(peer) == true)
  }

  @Test mutating func limitsSubscriptionsPerPeer() {
    #expect(quotas.subscribe(peer, spaces: 2) && !quotas.subscribe(peer, spaces: 1))
    quotas.unsubscribe(peer, spaces: 1)
    #expect(!quotas.subscribe(peer, spaces: 2) && quotas.subscribe(peer, spaces: 1))
    #expect(quotas.connect(peer) == true)
    quotas.disconnect(peer, spaces: 2)
    #expect(quotas.usage(of: peer) == PeerResourceUsage())
  }
}

@Suite("Addresses of federation peers") struct PeerAddressTests {
  @Test(
    arguments: [
      ("peer.example.com", "wss://peer.example.com/api/v1/federation/ws", "peer.example.com"),
      ("PEER.example.com:443", "wss://peer.example.com/api/v1/federation/ws", "peer.example.com"),
      ("peer.example.com:8443", "wss://peer.example.com:8443/api/v1/federation/ws", "peer.example.com:8443"),
      ("https://peer.example.com/", "wss://peer.example.com/api/v1/federation/ws", "peer.example.com"),
      ("http://peer.example.com", "ws://peer.example.com/api/v1/federation/ws", "peer.example.com"),
      ("wss://peer.example.com/sync/ws?a=b", "wss://peer.example.com/sync/ws?a=b", "peer.example.com"),
      ("localhost:5379", "ws://localhost:5379/api/v1/federation/ws", "localhost:5379"),
      ("127.0.0.1", "ws://127.0.0.1/api/v1/federation/ws", "127.0.0.1"),
      ("https://127.0.0.1:1", "wss://127.0.0.1:1/api/v1/federation/ws", "127.0.0.1:1"),
      ("[::1]:5379", "ws://[::1]:5379/api/v1/federation/ws", "[::1]:5379"),
      ("::1", "ws://[::1]/api/v1/federation/ws", "::1"),
    ])
  func normalizesAddresses(text: String, url: String, domain: String) throws {
    let address = try #require(PeerAddress(text))
    #expect(address.url == url && address.domain.name == domain)
    // The normalized address is unchanged when it is parsed again.
    #expect(PeerAddress(address.url)?.url == url)
  }

  @Test(
    arguments: [
      "", "https://", "ftp://peer.example.com", "peer example.com", "user@peer.example.com", ".example.com",
      "peer.example.com:0", "peer.example.com:65536", "peer.example.com:x", "https://peer.example.com/#key",
      "[::1", "[::1]x", "peer.example.com\r\nHost: other", "p\u{e4}r.example.com",
      String(repeating: "a", count: 513), String(repeating: "a", count: 491),
    ])
  func rejectsInvalidAddresses(text: String) { #expect(PeerAddress(text) == nil) }
}
