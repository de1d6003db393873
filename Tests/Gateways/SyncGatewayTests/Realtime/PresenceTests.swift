import Core
import Runtime
import Sync
import SyncProtocol
import TestKit
import Testing
import WebSocket

@testable import SyncGateway

@Suite("Presence and ephemeral events", .timeLimit(.minutes(10))) struct PresenceTests {
  private static let space = SpaceID.numbered(1)

  private static func presence(_ bytes: Int = 3) -> ByteBuffer {
    .notification(
      SetPresenceNotification {
        $0.space = space.description
        $0.data = .filled(bytes)
      })
  }

  private static func event(_ bytes: Int) -> ByteBuffer {
    .notification(
      SendEventNotification {
        $0.space = space.description
        $0.data = .filled(bytes)
      })
  }

  @Test func announcesPresenceToSubscribers() async throws {
    try await RealtimeFixture.withServer { fixture in
      let one = try await fixture.connect(user: "a", [Self.space])
      let two = try await fixture.connect(user: "b", [Self.space])
      try await one.send(Self.presence())
      let notification = try #require(try await two.next(PresenceNotification.self))
      #expect(
        notification.space == Self.space.description && notification.data.count == 3
          && notification.peer.count == 32)
      let three = try await fixture.connect(user: "c")
      let result = try await three.call(.subscribing(to: [Self.space], presence: true))
      #expect(result.spaces.first?.peers?.map(\.peer) == [notification.peer])
      // The result excludes the connection itself, and it received no notification of its own presence.
      let own = try await one.call(.subscribing(to: [Self.space], presence: true))
      #expect(own.spaces.first?.peers == nil)
    }
  }

  @Test(arguments: 0..<3)
  func announcesDeparturesByPseudonym(_ departure: Int) async throws {
    try await RealtimeFixture.withServer { fixture in
      let one = try await fixture.connect(user: "a", [Self.space])
      let two = try await fixture.connect(user: "b", [Self.space])
      try await one.send(Self.presence())
      let notification = try #require(try await two.next(PresenceNotification.self))
      switch departure {
      case 0:
        try await one.send(.notification(ClearPresenceNotification { $0.space = Self.space.description }))
      case 1:
        try await one.send(.notification(UnsubscribeNotification { $0.spaces = [Self.space.description] }))
      default: one.socket.close()
      }
      #expect(try await two.next(PresenceLeft.self)?.peer == notification.peer)
    }
  }

  @Test func deliversEventsOfSubscribersWithinSizeLimit()
    async throws
  {
    try await RealtimeFixture.withServer { fixture in
      let one = try await fixture.connect(user: "a", [Self.space])
      let two = try await fixture.connect(user: "b", [Self.space])
      let stranger = try await fixture.connect(user: "c")
      for frame in [Self.presence(), Self.event(1)] { try await stranger.send(frame) }
      _ = try await stranger.call(PullCall())
      for frame in [Self.presence(1025), Self.event(4097), Self.event(4096)] { try await one.send(frame) }
      let notification = try #require(try await two.next(EventNotification.self))
      #expect(notification.data.count == 4096 && notification.peer.count == 32)
    }
  }

  @Test func announcesExpiredPresence() async throws {
    try await RealtimeFixture.withServer { fixture in
      let one = try await fixture.connect(user: "a", [Self.space])
      let two = try await fixture.connect(user: "b", [Self.space])
      try await one.send(Self.presence())
      #expect(try await two.next(PresenceNotification.self) != nil)
      for client in [one, two] {
        var departure: PresenceLeft?
        while departure == nil {
          fixture.time.advance(by: .seconds(1))
          // Keepalives may come first.
          try await client.send(.request(id: "now", PullCall()))
          while departure == nil {
            let frame = try await client.next()
            if case .notification("presence.leave", let parameters?) = frame {
              departure = try PresenceLeft(decoding: parameters)
            } else if case .response = frame {
              break
            }
          }
        }
      }
    }
  }
}
