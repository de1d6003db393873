import Core
import Runtime
import Sync
import SyncProtocol
import Testing

@testable import SyncGateway

@Suite("Presence registry") struct PresenceRegistryTests {
  private static let space = SpaceID.numbered(1)
  private static let other = SpaceID.numbered(2)
  private static let start = MonotonicInstant(nanoseconds: 1)
  private var registry = PresenceRegistry(names: PresencePseudonyms())

  private static func connection(_ number: Int) -> UUID { UUID(high: 1, low: UInt64(number)) }

  private mutating func show(
    _ number: Int, in space: SpaceID = space, _ text: String = "here", at seconds: Int = 0
  )
    -> Bool
  {
    registry.set(
      Self.connection(number), in: space, ByteBuffer(text), now: Self.start.advanced(by: .seconds(seconds)))
  }

  @Test mutating func listsNoMorePeersThanFitIntoAFrame() {
    let spaces = (1...50).map { SpaceID.numbered($0) }
    let text = String(repeating: "x", count: SyncLimits.presenceBytesMaximum)
    for space in spaces {
      for number in 1...SyncLimits.presentMaximum { _ = show(number, in: space, text) }
    }
    let peers = registry.peers(in: spaces, except: Self.connection(0))
    #expect(Set(peers.keys) == Set(spaces.prefix(31)))
    var result = SubscribeResult()
    result.spaces = spaces.map { space in
      SubscribeResult.Space {
        $0.id = space.description
        $0.peers = peers[space]
      }
    }
    #expect(ByteBuffer.response(id: "1", result).count <= SyncLimits.frameBytesMaximum)
  }

  @Test mutating func listsOtherConnectionsByPseudonym() {
    #expect(show(1) && show(2, "hello"))
    let peers = registry.peers(in: Self.space, except: Self.connection(1))
    #expect(peers.map(\.data) == [ByteBuffer("hello")])
    #expect(peers[0].peer.count == 32 && peers[0].peer.allSatisfy(\.isHexDigit))
    #expect(peers[0].peer != Self.connection(2).text(form: .compact))
  }

  @Test mutating func pseudonymDependsOnSpace() {
    #expect(show(1) && show(1, in: Self.other))
    let names = [Self.space, Self.other].map { registry.peers(in: $0, except: Self.connection(9))[0].peer }
    #expect(names[0] != names[1])
  }

  @Test mutating func removesEmptySpaces() {
    #expect(show(1) && registry.spaceCount == 1)
    #expect(registry.clear(Self.connection(2), from: Self.space) == false)
    #expect(registry.clear(Self.connection(1), from: Self.space) && registry.isEmpty)
    #expect(registry.clear(Self.connection(1), from: Self.space) == false)
  }

  @Test mutating func clearsAllSpacesOfConnection() {
    let spaces = [5, 3, 9, 1].map { SpaceID.numbered($0) }
    for space in spaces { #expect(show(1, in: space) && show(2, in: space)) }
    #expect(registry.clear(Self.connection(1)) == spaces.sorted())
    #expect(registry.clear(Self.connection(1)) == [])
    #expect(registry.spaceCount == 4)
    #expect(registry.peers(in: spaces[0], except: Self.connection(1)).count == 1)
  }

  @Test mutating func limitsConnectionsPerSpace() {
    for number in 1...SyncLimits.presentMaximum { #expect(show(number) == true) }
    #expect(!show(101) && show(101, in: Self.other))
    #expect(show(100, "new") == true)
    let data = registry.peers(in: Self.space, except: Self.connection(101)).map(\.data)
    #expect(data.count == 100 && data.filter { $0 == ByteBuffer("new") }.count == 1)
  }

  @Test mutating func expiresAfter45Seconds() {
    #expect(show(1) && show(2) && show(2, at: 20))
    #expect(registry.sweep(now: Self.start.advanced(by: .seconds(45))) == [])
    let departures = registry.sweep(now: Self.start.advanced(by: .seconds(60)))
    #expect(departures == [.init(space: Self.space, connection: Self.connection(1))])
    #expect(registry.peers(in: Self.space, except: Self.connection(1)).count == 1)
    #expect(registry.sweep(now: Self.start.advanced(by: .seconds(66))).count == 1 && registry.isEmpty)
  }

  @Test mutating func pseudonymIsStablePerSpace() {
    #expect(show(1) == true)
    let first = registry.peers(in: Self.space, except: Self.connection(2))
    #expect(registry.clear(Self.connection(1), from: Self.space) && show(1) && show(1, in: Self.other))
    #expect(registry.peers(in: Self.space, except: Self.connection(2)) == first)
    #expect(registry.peers(in: Self.other, except: Self.connection(2)) != first)
  }

  @Test mutating func copiesDataOutOfMessage() {
    var message = ByteBuffer("here and much more")
    #expect(registry.set(Self.connection(1), in: Self.space, message.split(4), now: Self.start) == true)
    #expect(registry.peers(in: Self.space, except: Self.connection(2))[0].data.capacity < 18)
  }
}
