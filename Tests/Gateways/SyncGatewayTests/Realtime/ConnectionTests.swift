import Core
import HTTPServer
import Runtime
import Sync
import SyncProtocol
import TestKit
import Testing

@testable import SyncGateway
@testable import WebSocket

@Suite("Sync connections", .timeLimit(.minutes(10))) struct ConnectionTests {
  private static func end(_ reason: CloseReason) -> WebSocketCloseStatus {
    WebSocketCloseStatus(reason)
  }

  @Test func requiresSubprotocol() async throws {
    try await RealtimeFixture.withServer { fixture in
      for field in ["Sec-WebSocket-Protocol: other, betterbase-rpc-v2\r\n", ""] {
        let response = try await fixture.loop.run { () async throws in
          var connection = try await fixture.loop.connect(to: fixture.server.address)
          connection.output.append("GET /api/v1/ws HTTP/1.1\r\nHost: test\r\nUpgrade: websocket\r\n")
          connection.output.append("Connection: Upgrade, close\r\nSec-WebSocket-Version: 13\r\n")
          connection.output.append("Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\(field)\r\n")
          try await connection.flush()
          while try await connection.receive() > 0 {}
          return String(decoding: Array(connection.input), as: UTF8.self)
        }
        #expect(response.hasPrefix("HTTP/1.1 400 ") && response.hasSuffix("\r\n\r\n"), "\(response)")
      }
    }
  }

  @Test func authenticationTimesOut() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect()
      #expect(
        try await fixture.closeStatus(of: client, after: .seconds(5)) == Self.end(.authenticationTimeout))
    }
  }

  @Test func rejectsInvalidTokensWithReason() async throws {
    try await RealtimeFixture.withServer { fixture in
      let stranger = try UserTokenIssuer()
      let issuer = fixture.issuer
      let refusals: [(ByteBuffer, String)] = [
        (.request(id: "1", PullCall()), "first frame must be an auth notification"),
        (.keepaliveFrame, "invalid auth frame"),
        (Self.authentication("no token"), "invalid auth token"),
        (Self.authentication(try stranger.token(for: "a")), "invalid auth token"),
        (Self.authentication(try issuer.token(for: "a", expires: 1_699_999_999)), "expired auth token"),
        (Self.authentication(try issuer.token(for: "a", scope: "files")), "sync scope required"),
      ]
      for (frame, reason) in refusals {
        let client = try await fixture.connect()
        try await client.send(frame)
        // Never processed, if it can be sent at all.
        try? await client.send(.request(id: "2", PullCall()))
        // A new token removes this reason.
        let code: SyncProtocol.CloseCode = reason == "expired auth token" ? .goingAway : .authenticationFailed
        #expect(try await client.ended() == Self.end(CloseReason(code, reason)))
      }
      try await waitUntil { fixture.metric(#"varve_sync_closures_total{code="4000"}"#) == refusals.count - 1 }
    }
  }

  private static func authentication(_ token: String) -> ByteBuffer {
    .notification(AuthenticationNotification { $0.token = token })
  }

  @Test func rejectsOversizedFirstMessage() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect()
      try? await client.send(.filled(SyncLimits.frameBytesMaximum + 1))
      #expect(try await client.ended() == Self.end(.unreadable))
    }
  }

  @Test func textMessageClosesConnection() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect(user: "a")
      try await client.socket.send(text: "hello")
      #expect(try await client.ended() == Self.end(.textFrame))
    }
  }

  @Test func unknownMethodReturnsError() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect(user: "a")
      try await client.send(ByteBuffer(request: "nope", id: "req-1"))
      let response = try await client.response(to: "req-1")
      #expect(throws: RPCError.unknownMethod("nope")) { try response.result(of: PullCall.self) }
      #expect(fixture.metric(#"varve_sync_calls_total{method="other",outcome="method_not_found"}"#) == 1)
    }
  }

  @Test func limitsConnectionsPerMailbox() async throws {
    try await RealtimeFixture.withServer({ $0.connectionsPerMailbox = 3 }) { fixture in
      var clients: [Client] = []
      for _ in 0..<3 { clients.append(try await fixture.connect(user: "a")) }
      let late = try await fixture.connect()
      try await late.send(Self.authentication(try fixture.issuer.token(for: "a")))
      #expect(try await late.ended() == Self.end(.tooManyConnections))
      clients[0].socket.close()
      _ = try await clients[0].ended()
      try await waitUntil { fixture.metric(#"varve_sync_connections{from="client"}"#) <= 2 }
      _ = try await fixture.connect(user: "a")
    }
  }

  @Test func acceptsEmptyIDAndIgnoresFramesForClients()
    async throws
  {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect(user: "a")
      let unknown = ByteBuffer([0xa1, 0x64, 0x74, 0x79, 0x70, 0x65, 0x18, 0x63] as [UInt8])
      let frames: [ByteBuffer] = [
        unknown, ByteBuffer(request: "nope", id: nil), .response(id: "x", EmptyResult()),
        .chunk(id: "x", PullBegin()), .keepaliveFrame, .request(id: "", PullCall()),
      ]
      for frame in frames { try await client.send(frame) }
      #expect(try await client.response(to: "").result(of: PullCall.self) == PullResult())
    }
  }

  @Test func processesCallsInOrderWithBoundedBacklog()
    async throws
  {
    try await RealtimeFixture.withServer({ $0.connection.backlogFrames = 4 }) { fixture in
      let client = try await fixture.connect(user: "a")
      try await client.send(.request(id: "first", ListRecordKeysCall()))
      try await waitUntil { fixture.calls.callLatch.waiting > 0 }
      for number in 0..<50 { try await client.send(.request(id: "\(number)", PullCall())) }
      fixture.calls.callLatch.open()
      var order: [String] = []
      while order.count < 51 {
        if case .response(let response) = try await client.next() { order.append(response.id) }
      }
      #expect(order == ["first"] + (0..<50).map { "\($0)" })
    }
  }

  @Test func notificationsKeepTheirOrderAmongCalls() async throws {
    try await RealtimeFixture.withServer { fixture in
      let space = SpaceID.numbered(1)
      let one = try await fixture.connect(user: "a", [space])
      let two = try await fixture.connect(user: "b", [space])
      try await one.send(.request(id: "begun", ListRecordKeysCall()))
      try await waitUntil { fixture.calls.callLatch.waiting > 0 }
      try await one.send(.notification(SendEventNotification { $0.space = space.description }))
      try await one.send(.notification(UnsubscribeNotification { $0.spaces = [space.description] }))
      try await one.send(.notification(SendEventNotification { $0.space = space.description }))
      try await one.send(.request(id: "last", PullCall()))
      fixture.calls.callLatch.open()
      _ = try await one.response(to: "last")
      #expect(try await two.next(EventNotification.self) != nil)
      try await two.send(.request(id: "last", PullCall()))
      guard case .response = try await two.next() else {
        Issue.record("an event arrived after its sender had unsubscribed")
        return
      }
    }
  }

  @Test func refreshRequiresTokenOfSameUser() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect(user: "a")
      func refusal(_ token: String) async throws -> String? {
        let result = try await client.call(RefreshTokenCall { $0.token = token })
        #expect(result.isOK == (result.error == nil))
        return result.error
      }
      #expect(try await refusal("nothing") == "invalid auth token")
      #expect(try await refusal("") == "missing auth token")
      #expect(try await refusal(fixture.issuer.token(for: "a", scope: "files")) == "sync scope required")
      #expect(try await refusal(fixture.issuer.token(for: "b")) == "token identity mismatch")
      #expect(try await refusal(fixture.issuer.token(for: "a", mailbox: "another")) == nil)
      // The connection is now counted in the new mailbox.
      for _ in 0..<3 { _ = try await fixture.connect(user: "a") }
    }
  }

  @Test func oversizedResponseIsError() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect(user: "a")
      try await client.send(.request(id: "1", ListMembersCall()))
      let response = try await client.response(to: "1")
      let error = #expect(throws: RPCError.self) { try response.result(of: ListMembersCall.self) }
      #expect(error?.code == .payloadTooLarge)
    }
  }

  // MARK: Time

  @Test func connectionHasKeepalivesAndMaximumLifetime()
    async throws
  {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect(user: "a")
      let (status, seconds) = try await fixture.closeStatus(ofActive: client)
      #expect(status == Self.end(.lifetimeOver))
      #expect((3240...3962).contains(seconds), "\(seconds)")
      var keepalives = 0
      while case .keepalive? = try? await client.next() { keepalives += 1 }
      #expect(abs(keepalives - seconds / 30) <= 1, "\(keepalives) in \(seconds) seconds")
    }
  }

  @Test func silentClientReceivesKeepalives() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect()
      try await client.send(Self.authentication(try fixture.issuer.token(for: "a")))
      try await waitUntil { fixture.calls.checkedTokens.withLock { $0 } == 1 }
      try await fixture.advance(by: .seconds(30) - .milliseconds(1))
      #expect(!client.hasFrames)
      try await fixture.advance(by: .milliseconds(1))
      try await waitUntil { client.hasFrames }
      #expect(try await client.next() == .keepalive)
    }
  }

  @Test func disconnectDuringTokenCheckDiscardsCalls()
    async throws
  {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect()
      try await client.send(Self.authentication("nobody"))
      try await client.send(.request(id: "1", .subscribing(to: [.numbered(1)])))
      try await waitUntil { fixture.calls.authenticationLatch.waiting > 0 }
      client.socket.close()
      // The server must notice the disconnect during the token check.
      try await waitUntil { client.socket.sentClose != nil }
      try await settle(fixture.loops)
      fixture.calls.authenticationLatch.open()
      _ = try await client.ended()
      _ = try await fixture.connect(user: "a")
      #expect(fixture.metric(#"varve_sync_calls_total{method="subscribe",outcome="ok"}"#) == 1)
    }
  }

  @Test func idleConnectionIsClosed() async throws {
    try await RealtimeFixture.withServer { fixture in
      let gate = Latch()
      let client = try await fixture.connect(user: "a", reading: gate)
      // The client does not read the close frame, so the test checks the server's side.
      let start = fixture.time.monotonic
      try await fixture.time.advance(by: .seconds(1), on: fixture.loops) {
        fixture.metric(#"varve_sync_closures_total{code="1001"}"#) > 0
      }
      #expect(fixture.time.monotonic.since(start) >= .seconds(120))
      gate.open()
      #expect(try await client.ended().reason == "idle")
    }
  }

  @Test func connectionClosesAfterTokenExpiry() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect()
      // The token expires in two minutes.
      try await client.send(Self.authentication(try fixture.issuer.token(for: "a", expires: 1_700_000_120)))
      _ = try await client.call(PullCall())
      let (status, seconds) = try await fixture.closeStatus(ofActive: client)
      #expect(status == Self.end(.tokenExpired) && (150...152).contains(seconds), "\(status) \(seconds)")
    }
  }

  @Test func drainFinishesCallsAndClosesConnections() async throws {
    try await RealtimeFixture.withServer { fixture in
      let busy = try await fixture.connect(user: "a")
      let idle = try await fixture.connect(user: "b")
      try await busy.send(.request(id: "begun", ListRecordKeysCall()))
      try await waitUntil { fixture.calls.callLatch.waiting > 0 }
      try await busy.send(.request(id: "late", PullCall()))
      async let cut = fixture.server.drain(within: .seconds(60))
      #expect(try await idle.ended() == Self.end(.shuttingDown))
      #expect(!busy.hasEnded)
      fixture.calls.callLatch.open()
      _ = try await busy.response(to: "begun").result(of: RevokeCall.self)
      #expect(try await busy.ended() == Self.end(.shuttingDown))
      #expect(await cut == 0)
    }
  }

  @Test func disconnectDuringCallRemovesConnection() async throws {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect(user: "a", [.numbered(1)])
      let other = try await fixture.connect(user: "b", [.numbered(1)])
      try await client.send(
        .notification(SetPresenceNotification { $0.space = SpaceID.numbered(1).description }))
      #expect(try await other.next(PresenceNotification.self) != nil)
      try await client.send(.request(id: "begun", ListRecordKeysCall()))
      try await waitUntil { fixture.calls.callLatch.waiting > 0 }
      client.socket.close()
      #expect(try await other.next(PresenceLeft.self) != nil)
      fixture.calls.callLatch.open()
    }
  }
}

extension WebSocketCloseStatus {
  /// The status that a client receives for a close reason.
  init(_ reason: CloseReason) {
    self.init(code: .init(rawValue: reason.code.rawValue), reason: reason.reason, isClean: true, error: nil)
  }
}

extension ByteBuffer {
  /// A request without parameters; a notification when it has no id.
  init(request method: String, id: String?) {
    func text(_ text: String) -> [UInt8] { [0x60 | UInt8(text.utf8.count)] + Array(text.utf8) }
    var bytes: [UInt8] = [id == nil ? 0xa2 : 0xa3] + text("type") + [id == nil ? 2 : 0]
    if let id { bytes += text("id") + text(id) }
    self.init(bytes + text("method") + text(method))
  }
}
