import Core
import Runtime
import Sync
import SyncProtocol
import TestKit
import Testing

@testable import SyncGateway
@testable import WebSocket

@Suite(.timeLimit(.minutes(10))) struct BroadcastTests {
  static let space = SpaceID.numbered(1)

  static func push(_ bytes: Int = 10, to space: SpaceID = space) -> PushCall {
    PushCall { call in
      call.space = space.description
      call.changes = [
        .init {
          $0.id = "r"
          $0.blob = .filled(bytes)
        }
      ]
    }
  }

  @Test func pushReachesOtherSubscribersOnly() async throws {
    try await RealtimeFixture.withServer { fixture in
      let pusher = try await fixture.connect(user: "a", [Self.space])
      let others = [
        try await fixture.connect(user: "b", [Self.space]),
        try await fixture.connect(user: "c", [Self.space]),
      ]
      let stranger = try await fixture.connect(user: "d", [.numbered(2)])
      #expect(try await pusher.call(Self.push()).cursor == 1)
      for client in others {
        let notification = try #require(try await client.next(RecordsNotification.self))
        #expect(notification.previous == 0 && notification.cursor == 1 && notification.records.count == 1)
        #expect(notification.space == Self.space.description)
      }
      // Responses come before notifications.
      for client in [pusher, stranger] {
        try await client.send(.request(id: "last", PullCall()))
        guard case .response = try await client.next() else {
          Issue.record("a client was notified without a subscription")
          return
        }
      }
      try await settle(fixture.loops)
      #expect(fixture.metric("varve_sync_deliveries_total") == 2)
    }
  }

  @Test func notificationsEndWithSubscription() async throws {
    try await RealtimeFixture.withServer { fixture in
      let pusher = try await fixture.connect(user: "a")
      let other = try await fixture.connect(user: "b", [Self.space])
      _ = try await pusher.call(Self.push())
      #expect(try await other.next(RecordsNotification.self)?.cursor == 1)
      // The same space id in another form.
      let spelled = "{" + Self.space.description.uppercased() + "}"
      try await other.send(.notification(UnsubscribeNotification { $0.spaces = ["nonsense", spelled] }))
      _ = try await other.call(PullCall())
      _ = try await pusher.call(Self.push())
      _ = try await other.call(.subscribing(to: [Self.space]))
      _ = try await pusher.call(Self.push())
      #expect(try await other.next(RecordsNotification.self)?.cursor == 3)
    }
  }

  @Test func notificationsArriveInOrderOfCursors() async throws {
    try await RealtimeFixture.withServer(loops: 4, { $0.connectionsPerMailbox = 100 }) { fixture in
      var listeners: [Client] = []
      for _ in 0..<16 { listeners.append(try await fixture.connect(user: "l", [Self.space])) }
      var pushers: [Client] = []
      for _ in 0..<4 { pushers.append(try await fixture.connect(user: "p")) }
      try await withThrowingTaskGroup { group in
        for pusher in pushers {
          group.addTask { for _ in 0..<8 { _ = try await pusher.call(Self.push()) } }
        }
        try await group.waitForAll()
      }
      for listener in listeners {
        for cursor in 1...32 {
          #expect(try await listener.next(RecordsNotification.self)?.cursor == SpaceCursor(Int64(cursor)))
        }
      }
    }
  }

  @Test func slowConsumerIsDisconnectedWithoutLossForOthers()
    async throws
  {
    try await RealtimeFixture.withServer({ $0.connection.outputFrames = 8 }) { fixture in
      let pusher = try await fixture.connect(user: "a")
      let reader = try await fixture.connect(user: "b", [Self.space])
      // A client that stops reading, with a small receive buffer.
      let gate = Latch()
      let slow = try await fixture.connect(user: "c", [Self.space], reading: gate)
      var cursor: Int64 = 0
      while fixture.metric("varve_sync_evictions_total") == 0 {
        cursor += 1
        _ = try await pusher.call(Self.push(200_000))
        #expect(try await reader.next(RecordsNotification.self)?.cursor == SpaceCursor(cursor))
      }
      // The slow connection was removed already, so the next push does not evict it again.
      _ = try await pusher.call(Self.push())
      #expect(try await reader.next(RecordsNotification.self)?.cursor == SpaceCursor(cursor + 1))
      #expect(fixture.metric("varve_sync_evictions_total") == 1)
      gate.open()
      #expect(try await slow.ended() == WebSocketCloseStatus(.slowConsumer))
    }
  }

  @Test func largePullIsNoSlowConsumer() async throws {
    try await RealtimeFixture.withServer { fixture in
      let pusher = try await fixture.connect(user: "a")
      let puller = try await fixture.connect(user: "b", [Self.space])
      // The result exceeds the queue and the socket buffers, so the response always waits for its reader.
      try await puller.send(
        .request(
          id: "pull",
          PullCall {
            $0.spaces = [
              .init {
                $0.id = Self.space.description
                $0.since = 4_000
              }
            ]
          }))
      for _ in 0..<20 { _ = try await pusher.call(Self.push()) }
      #expect(try await puller.response(to: "pull").result(of: PullCall.self).chunks == 4_000)
      for cursor in 1...20 {
        var notification: RecordsNotification?
        while notification == nil { notification = try await puller.next(RecordsNotification.self) }
        #expect(notification?.cursor == SpaceCursor(Int64(cursor)))
      }
      #expect(fixture.metric("varve_sync_evictions_total") == 0)
    }
  }

  @Test func oversizedNotificationOmitsRecords()
    async throws
  {
    try await RealtimeFixture.withServer { fixture in
      let client = try await fixture.connect(user: "a", [Self.space])
      let notification = RecordsNotification {
        $0.space = Self.space.description
        $0.previous = 4
        $0.cursor = 5
        $0.records = [.init { $0.blob = .filled(SyncLimits.frameBytesMaximum) }]
      }
      fixture.hub.broadcast(notification, in: Self.space)
      let records = try await client.next(RecordsNotification.self)
      #expect(records?.previous == 5 && records?.cursor == 5 && records?.records == [])
      let entries = MembershipNotification {
        $0.space = Self.space.description
        $0.cursor = 6
        $0.entries = [.init { $0.payload = .filled(SyncLimits.frameBytesMaximum) }]
      }
      fixture.hub.broadcast(entries, in: Self.space)
      let replacement = try await client.next(RecordsNotification.self)
      #expect(replacement?.previous == 6 && replacement?.cursor == 6)
    }
  }

  @Test func overloadedLoopDisconnectsSubscribersThatMissNotifications()
    async throws
  {
    try await RealtimeFixture.withServer(loops: 1, { $0.waitingBroadcasts = 3 }) { fixture in
      let one = try await fixture.connect(user: "a", [Self.space])
      let two = try await fixture.connect(user: "b", [.numbered(2)])
      let hub = fixture.hub
      let loop = fixture.loops[0]
      let notification = RevocationNotification { $0.space = Self.space.description }
      // On the loop itself, which sends no notification before this task ends.
      await loop.run {
        for _ in 0..<3 { hub.broadcast(notification, in: .numbered(2)) }
        hub.broadcast(notification, in: Self.space)
      }
      for _ in 0..<3 { #expect(try await two.next(RevocationNotification.self) != nil) }
      #expect(try await one.ended() == WebSocketCloseStatus(.slowConsumer))
      try await settle(fixture.loops)
      #expect(fixture.metric("varve_sync_missed_spaces_total") == 1)
      _ = try await two.call(PullCall())
    }
  }

  @Test func limitsSubscriptionsPerConnection() async throws {
    try await RealtimeFixture.withServer({ $0.connection.subscriptions = 2 }) { fixture in
      let client = try await fixture.connect(user: "a", [.numbered(1), .numbered(2)])
      _ = try await client.call(.subscribing(to: [.numbered(2), .numbered(1)]))
      let error = await #expect(throws: RPCError.self) {
        try await client.call(.subscribing(to: [.numbered(3)]))
      }
      #expect(error?.code == .rateLimited)
    }
  }

  @Test func announcesInvitationsToMailboxAfterDelay() async throws {
    try await RealtimeFixture.withServer { fixture in
      let sender = try await fixture.connect(user: "a")
      let owner = try await fixture.connect(user: "b")
      for _ in 0..<2 { _ = try await sender.call(CreateInvitationCall { $0.mailbox = "b" }) }
      try await fixture.advance(by: .milliseconds(999))
      try await owner.send(.request(id: "early", PullCall()))
      guard case .response = try await owner.next() else {
        Issue.record("the announcement came too early")
        return
      }
      try await fixture.advance(by: .seconds(4))
      #expect(try await owner.next(InvitationNotification.self) != nil)
      // One notification for both invitations.
      try await fixture.advance(by: .seconds(5))
      try await owner.send(.request(id: "late", PullCall()))
      guard case .response = try await owner.next() else {
        Issue.record("it was announced twice")
        return
      }
    }
  }
}
