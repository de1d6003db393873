import Runtime
import Sync

/// Keeps the collections of a client of betterbase-sync from skipping changes.
///
/// In a round, the client pulls all spaces once for each of its collections, and each collection has a cursor. But when a notification
/// follows the highest of these cursors, the client moves all of them on, and a collection that was behind loses the changes in
/// between. So whenever a collection may be behind, a change is announced: the notification has no records, and starts a round.
///
/// Invariants:
/// - Records are sent only after a whole round, in which all pulls were small and reached the same cursors.
/// - An announcement waits for a pause between pulls. Rounds that overlap pile up in the client, and race for a new key.
/// - A change goes unannounced only between an announcement and the next pull, before that pull has read anything.
struct CollectionPulls {
  /// The cursor of an announcement, since the client ignores one that it has reached. It is the largest exact integer of JavaScript.
  static let unreachedCursor = SpaceCursor((1 << 53) - 1)
  static let pauseBeforeAnnouncement = Duration.milliseconds(250)
  static let pauseAfterRound = Duration.seconds(2)
  /// The client may need longer than `pauseAfterRound` to receive and decrypt a larger response.
  static let smallPullBytes = 64 << 10

  /// The way in which a change reaches the client.
  enum Delivery: Equatable {
    case records
    case announcement
    /// Ask again at this time.
    case postponed(until: MonotonicInstant)
    /// An earlier announcement makes the client pull the change.
    case nextPull
  }

  private struct Round {
    var pulls = 0
    var hasChanges = false
    /// The cursors that the last pull has reached.
    var cursors: [SpaceID: SpaceCursor] = [:]
  }

  private var round = Round()
  /// The client never says how many collections it has, so a round with fewer pulls than the one before may have stalled.
  private var pullsOfFormerRound = Int.max
  private var cursorsOfRunningPull: [SpaceID: SpaceCursor] = [:]
  /// `never` while a pull runs.
  private var lastPullEnd = MonotonicInstant(nanoseconds: 0)
  /// Stays true until an announcement has started a round.
  private var needsRound = false
  /// The time of an announcement that no pull has followed yet.
  private var announcedAt: MonotonicInstant?

  /// Call this before the pull reads any space.
  mutating func began(at now: MonotonicInstant) {
    if announcedAt != nil || now.since(lastPullEnd) >= Self.pauseAfterRound {
      if round.pulls > 0 { pullsOfFormerRound = round.pulls }
      round = Round()
    }
    if announcedAt != nil {
      needsRound = false
      announcedAt = nil
    }
    cursorsOfRunningPull = [:]
    lastPullEnd = .never
  }

  mutating func sends(_ space: SpaceID, since: SpaceCursor, upTo cursor: SpaceCursor) {
    cursorsOfRunningPull[space] = cursor
    if since != cursor { round.hasChanges = true }
  }

  mutating func ended(bytes: Int, hasFailed: Bool, at now: MonotonicInstant) {
    let differs = round.pulls > 0 && round.cursors != cursorsOfRunningPull
    if hasFailed || differs || bytes > Self.smallPullBytes { needsRound = true }
    round.pulls += 1
    round.cursors = cursorsOfRunningPull
    lastPullEnd = now
  }

  mutating func deliveryOfChange(at now: MonotonicInstant) -> Delivery {
    let pause = now.since(lastPullEnd)
    let isWhole = round.pulls >= (round.hasChanges ? pullsOfFormerRound : 1)
    if isWhole && !needsRound && pause >= Self.pauseAfterRound { return .records }
    needsRound = true
    // An announcement that the client has ignored does not silence all later ones.
    if let announcedAt, now.since(announcedAt) < Self.pauseAfterRound { return .nextPull }
    guard pause >= Self.pauseBeforeAnnouncement else {
      return .postponed(until: now.advanced(by: Self.pauseBeforeAnnouncement - pause))
    }
    announcedAt = now
    return .announcement
  }
}
