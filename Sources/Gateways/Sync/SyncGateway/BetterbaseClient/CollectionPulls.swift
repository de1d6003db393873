import Runtime
import Sync
import SyncProtocol
import WebSocket

/// Protects clients of betterbase-sync from losing changes while they pull.
///
/// These clients pull all spaces once for each of their collections, and each collection has a cursor. But they compare a notification
/// with the highest of the cursors only, and then move all of them on. A change that comes between two of these pulls would be lost
/// in the other collection. So until the round of pulls is over, changes are announced without records and with a cursor that the
/// client cannot have yet. Each announcement makes the client pull all collections again.
///
/// Invariant: a change goes unannounced only between an announcement and the next pull, before that pull has read anything.
struct CollectionPulls {
  /// Time after a pull in which the client pulls its next collection: for its connection, and to decrypt each record.
  static let pause = Duration.seconds(2)
  static let pausePerRecord = Duration.milliseconds(1)
  /// The client may complete a change of keys before it applies the records of a pull.
  static let keyChange = Duration.seconds(30)

  /// The changes of a space that pulls have sent.
  struct Changes: Equatable {
    /// The lowest cursor that the client pulled from in the last round; nil if that round left the space out.
    var since: SpaceCursor?
    /// The highest cursor that the client was sent.
    var cursor: SpaceCursor
  }

  private var roundEnd = MonotonicInstant(nanoseconds: 0)
  private var sent: [SpaceID: Changes] = [:]
  /// The spaces that were announced since the last pull began.
  private var announced: Set<SpaceID> = []

  /// Call this before the pull reads any space.
  mutating func began(at now: MonotonicInstant) {
    if now >= roundEnd { sent = sent.mapValues { Changes(since: nil, cursor: $0.cursor) } }
    (roundEnd, announced) = (.never, [])
  }

  mutating func sends(_ space: SpaceID, since: SpaceCursor, upTo cursor: SpaceCursor) {
    let earlier = sent[space]
    sent[space] = Changes(
      since: min(since, earlier?.since ?? since), cursor: max(cursor, earlier?.cursor ?? 0))
  }

  mutating func ended(records: Int, at now: MonotonicInstant) {
    roundEnd = now.advanced(by: Self.pause + Self.pausePerRecord * records)
  }

  /// The changes that the client has perhaps not applied yet.
  func unapplied(at now: MonotonicInstant) -> [SpaceID: Changes] {
    now < roundEnd || now.since(roundEnd) < Self.keyChange ? sent : [:]
  }

  /// The message for a change of records; nil if the client will pull it anyway.
  mutating func message(for broadcast: Broadcast, at cursor: SpaceCursor, now: MonotonicInstant)
    -> PreparedMessage?
  {
    let highest = sent[broadcast.space]?.cursor ?? 0
    // The client would ignore a notification that a pull has overtaken, although only some collections may have the change.
    if now >= roundEnd && cursor > highest { return broadcast.message }
    guard announced.insert(broadcast.space).inserted else { return nil }
    // The home server of a space may name any cursor.
    let unknown = SpaceCursor(min(max(cursor, highest).value, .max - 1) + 1)
    return PreparedMessage(
      .binary(.notification(RecordsNotification(missedIn: broadcast.space, upTo: unknown))))
  }
}
