import Core
import Runtime
import Sync
import SyncProtocol
import Testing

@testable import SyncGateway

@Suite("Pulls of several collections") struct CollectionPullTests {
  private let space = SpaceID(.zero)
  private let otherSpace = SpaceID(.random())

  private static func at(_ seconds: UInt64) -> MonotonicInstant {
    MonotonicInstant(nanoseconds: seconds * 1_000_000_000)
  }

  @Test func anAnnouncementFollowsNoCursorOfAClient() {
    var pulls = CollectionPulls()
    let announcement = pulls.announcement(of: space)
    #expect(announcement?.previous == 9_007_199_254_740_991 && announcement?.cursor == announcement?.previous)
  }

  @Test func aSpaceIsAnnouncedOnceUntilAPullBegins() {
    var pulls = CollectionPulls()
    var announced = [space, space, otherSpace].map { pulls.announcement(of: $0) != nil }
    pulls.began()
    announced += [space, space].map { pulls.announcement(of: $0) != nil }
    #expect(announced == [true, false, true, true, false])
  }

  @Test func pullsCountAsUnappliedUntilTheClientHasHadTimeForThem() {
    var pulls = RecentPulls()
    for (since, cursor): (SpaceCursor, SpaceCursor) in [(3, 7), (5, 8), (9, 2)] {
      pulls.began(at: Self.at(0))
      pulls.sends(space, since: since, upTo: cursor)
      #expect(pulls.unapplied(at: Self.at(1000))[space] != nil)
      pulls.ended(records: 3000, at: Self.at(0))
    }
    #expect(pulls.unapplied(at: Self.at(32)) == [space: 3..<8])
    #expect(pulls.unapplied(at: Self.at(33)).isEmpty)
    pulls.began(at: Self.at(33))
    #expect(pulls.unapplied(at: Self.at(33)).isEmpty)
  }
}
