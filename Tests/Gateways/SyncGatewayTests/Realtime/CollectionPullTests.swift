import Core
import Runtime
import Sync
import Testing

@testable import SyncGateway

@Suite("Pulls of several collections") struct CollectionPullTests {
  enum Step {
    /// A cursor of nil leaves the space out.
    case pull(since: SpaceCursor, upTo: SpaceCursor?, bytes: Int = 100, hasFailed: Bool = false)
    case wait(milliseconds: Int)
    case change(CollectionPulls.Delivery)
  }

  private static let space = SpaceID(.zero)
  private static let minute = Step.wait(milliseconds: 60_000)
  private static let emptyPull = Step.pull(since: 1, upTo: 1)
  private static let pull = Step.pull(since: 1, upTo: 2)
  /// A client with two collections, which has nothing left to pull.
  private static let settled = [emptyPull, emptyPull, minute]

  private static func at(_ milliseconds: Int) -> MonotonicInstant {
    MonotonicInstant(nanoseconds: 0).advanced(by: .seconds(100) + .milliseconds(milliseconds))
  }

  private func run(_ steps: [Step]) {
    var pulls = CollectionPulls()
    var now = Self.at(0)
    for (number, step) in steps.enumerated() {
      switch step {
      case .pull(let since, let cursor, let bytes, let hasFailed):
        pulls.began(at: now)
        if let cursor { pulls.sends(Self.space, since: since, upTo: cursor) }
        pulls.ended(bytes: bytes, hasFailed: hasFailed, at: now)
      case .wait(let milliseconds): now = now.advanced(by: .milliseconds(milliseconds))
      case .change(let expected):
        let delivery = pulls.deliveryOfChange(at: now)
        #expect(delivery == expected, "step \(number)")
      }
    }
  }

  @Test(arguments: [[], [pull, pull], [emptyPull]])
  func aSettledClientGetsRecords(after round: [Step]) {
    run(Self.settled + round + [Self.minute, .change(.records), .change(.records)])
  }

  @Test(arguments: [
    [],
    [pull, pull],
    settled + [pull],
    settled + [emptyPull, pull],
    settled + [pull, .pull(since: 1, upTo: nil)],
    settled + [pull, .pull(since: 1, upTo: 2, hasFailed: true)],
    settled + [pull, .pull(since: 1, upTo: 2, bytes: 100_000)],
  ])
  func aCollectionThatMayBeBehindNeedsAWholeRoundHoweverLate(after steps: [Step]) {
    let wholeRound = steps.isEmpty ? Self.settled : [Self.pull, Self.pull, Self.minute]
    run(steps + [Self.minute, .change(.announcement), .change(.nextPull)] + wholeRound + [.change(.records)])
  }

  @Test func anAnnouncementWaitsForAPauseAndIsRepeatedIfNoPullFollows() {
    run([
      Self.emptyPull, .wait(milliseconds: 100), .change(.postponed(until: Self.at(250))),
      Self.emptyPull, .wait(milliseconds: 150), .change(.postponed(until: Self.at(350))),
      Self.minute, .change(.announcement), Self.minute, .change(.announcement),
    ])
  }

  @Test func aChangeIsAnnouncedAfterThePullThatMayHaveMissedIt() {
    var pulls = CollectionPulls()
    var deliveries = [pulls.deliveryOfChange(at: Self.at(0))]
    pulls.began(at: Self.at(0))
    deliveries.append(pulls.deliveryOfChange(at: Self.at(9000)))
    pulls.ended(bytes: 100, hasFailed: false, at: Self.at(9000))
    deliveries.append(pulls.deliveryOfChange(at: Self.at(60_000)))
    #expect(deliveries == [.announcement, .postponed(until: Self.at(9250)), .announcement])
  }

  @Test func pullsCountAsUnappliedUntilTheClientHasHadTimeForThem() {
    var pulls = RecentPulls()
    for (since, cursor): (SpaceCursor, SpaceCursor) in [(3, 7), (5, 8), (9, 2)] {
      pulls.began(at: Self.at(0))
      pulls.sends(Self.space, since: since, upTo: cursor)
      pulls.ended(records: 3000, at: Self.at(0))
    }
    #expect(pulls.unapplied(at: Self.at(34_000)) == [Self.space: 3..<8])
    #expect(pulls.unapplied(at: Self.at(35_000)).isEmpty)
    pulls.began(at: Self.at(5000))
    #expect(pulls.unapplied(at: Self.at(5000)).isEmpty)
  }
}
