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

  /// The state after one pull, which has sent the changes from 4 to 7.
  private func pulled(records: Int = 0) -> CollectionPulls {
    var pulls = CollectionPulls()
    pulls.began(at: Self.at(0))
    pulls.sends(SpaceID(.zero), since: 3, upTo: 7)
    pulls.ended(records: records, at: Self.at(1))
    return pulls
  }

  @Test func changesBetweenPullsMakeTheClientPullAgain() {
    var pulls = pulled()
    // Later than everything that the client has, or it would ignore the notification.
    let first = frame(&pulls, 5, at: 1)
    #expect(first == call(to: 8))
    let second = frame(&pulls, 8, at: 1)
    #expect(second == nil)
    pulls.began(at: Self.at(1))
    pulls.sends(SpaceID(.zero), since: 5, upTo: 8)
    pulls.ended(records: 0, at: Self.at(2))
    let third = frame(&pulls, 9, at: 3)
    #expect(third == call(to: 10))
    #expect(pulls.unapplied(at: Self.at(3)) == [SpaceID(.zero): .init(since: 3, cursor: 8)])
  }

  @Test(arguments: [2, 60]) func aChangeIsAnnouncedWhileAPullReads(until seconds: Int) {
    var pulls = pulled()
    let first = frame(&pulls, 8, at: 1)
    pulls.began(at: Self.at(2))
    let second = frame(&pulls, 9, at: seconds)
    #expect(first == call(to: 9) && second == call(to: 10))
  }

  @Test func aLateNotificationOfAPulledChangeIsAnnounced() {
    var pulls = pulled()
    let late = frame(&pulls, 7, at: 60)
    pulls.began(at: Self.at(60))
    let inTheNextRound = frame(&pulls, 6, at: 60)
    #expect(late == call(to: 8) && inTheNextRound == call(to: 8))
  }

  @Test func theLastCursorDoesNotOverflow() {
    var pulls = pulled()
    let last = frame(&pulls, .max, at: 1)
    #expect(last == call(to: .max))
  }

  @Test func settledClientsGetTheRecords() {
    var pulls = pulled(records: 3000)
    let early = frame(&pulls, 8, at: 5)
    let late = frame(&pulls, 9, at: 6)
    #expect(early == call(to: 9) && late != nil && late != call(to: 10))
  }
}
