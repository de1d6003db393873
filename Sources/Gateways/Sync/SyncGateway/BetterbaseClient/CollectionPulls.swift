import Sync
import SyncProtocol

/// Has a client of betterbase-sync pull every change, so that none of its collections skips one.
///
/// The client pulls all spaces once for each of its collections, and each collection has a cursor. But when a notification follows
/// the highest of these cursors, the client moves all of them on, and a collection that was behind loses the changes in between.
/// The server cannot know whether a collection is behind. So the client gets announcements, which have no records and make the
/// client pull all collections.
///
/// Invariants:
/// - Only a pull moves a cursor of the client.
/// - A change goes unannounced only between an announcement and the next pull, before that pull has read anything.
struct CollectionPulls {
  /// The largest integer that is exact in JavaScript. The client ignores a notification with a cursor that it has reached.
  static let unreachedCursor = SpaceCursor((1 << 53) - 1)

  /// The spaces that were announced since the last pull began.
  private var announced: Set<SpaceID> = []

  /// Call this before the pull reads any space.
  mutating func began() { announced = [] }

  /// The notification of a change of records; nil if the client will pull the change anyway.
  mutating func announcement(of space: SpaceID) -> RecordsNotification? {
    guard announced.insert(space).inserted else { return nil }
    return RecordsNotification(missedIn: space, upTo: Self.unreachedCursor)
  }
}
