import Core
import Runtime
import Sync
import SyncProtocol
import Testing
import WebSocket

@testable import SyncGateway

@Suite("Pulls of several collections") struct CollectionPullTests {
  private static func at(_ seconds: Int) -> MonotonicInstant {
    MonotonicInstant(nanoseconds: UInt64(seconds) * 1_000_000_000)
  }

  /// The frame that a client gets for a change; nil for none.
  private func frame(_ pulls: inout CollectionPulls, _ cursor: Int64, at seconds: Int) -> ByteBuffer? {
    let change = RecordsNotification {
      ($0.space, $0.previous, $0.cursor) = ("\(SpaceID(.zero))", SpaceCursor(cursor - 1), SpaceCursor(cursor))
    }
    let broadcast = Broadcast(
      space: SpaceID(.zero), message: PreparedMessage(.binary(.notification(change))), except: nil,
      revoked: nil,
      cursor: SpaceCursor(cursor))
    return pulls.message(for: broadcast, at: SpaceCursor(cursor), now: Self.at(seconds))?.message.payload
  }

  private func call(to cursor: Int64) -> ByteBuffer {
    .notification(RecordsNotification(missedIn: SpaceID(.zero), upTo: SpaceCursor(cursor)))
  }

  @Test func changesBetweenPullsMakeTheClientPullAgain() {
    var pulls = CollectionPulls()
    pulls.began(SpaceID(.zero), since: 3, upTo: 7, now: Self.at(0))
    // Later than everything that the client has, or it would ignore the notification.
    let first = frame(&pulls, 5, at: 1)
    #expect(first == call(to: 8))
    let second = frame(&pulls, 8, at: 1)
    #expect(second == nil)
    pulls.began(SpaceID(.zero), since: 5, upTo: 8, now: Self.at(1))
    pulls.ended(SpaceID(.zero), records: 0, now: Self.at(2))
    let third = frame(&pulls, 9, at: 3)
    #expect(third == call(to: 10))
  }

  @Test func settledClientsGetTheRecords() {
    var pulls = CollectionPulls()
    pulls.began(SpaceID(.zero), since: 3, upTo: 7, now: Self.at(0))
    pulls.ended(SpaceID(.zero), records: 3000, now: Self.at(1))
    let early = frame(&pulls, 8, at: 5)
    let late = frame(&pulls, 9, at: 6)
    #expect(early == call(to: 9) && late != nil && late != call(to: 10))
  }
}
