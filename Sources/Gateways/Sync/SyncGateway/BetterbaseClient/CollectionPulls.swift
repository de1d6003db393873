import Runtime
import Sync
import SyncProtocol
import WebSocket

/// Protects clients of betterbase-sync from losing changes while they pull.
///
/// These clients pull a space once for each of their collections, and each collection has a cursor. But they compare a notification
/// with the highest of the cursors only, and then move all of them on. A change that comes between two of these pulls would be lost
/// in the other collection. So until the pulls are over, changes are announced without records and with a cursor that the client
/// cannot have yet. Then it pulls all collections again.
struct CollectionPulls {
  /// Time after a pull in which the client pulls its next collection: for its connection, and to decrypt each record.
  static let pause = Duration.seconds(2)
  static let pausePerRecord = Duration.milliseconds(1)
  /// The client may complete a change of keys before it applies the records of a pull.
  static let keyChange = Duration.seconds(30)

  struct Round {
    /// The lowest cursor that the client pulled from.
    var since: SpaceCursor
    /// The highest cursor that the client was sent.
    var cursor: SpaceCursor
    var end: MonotonicInstant
    /// Set when the client was told to pull, until it does.
    var isAnnounced = false
  }

  private var rounds: [SpaceID: Round] = [:]

  mutating func began(
    _ space: SpaceID, since: SpaceCursor, upTo cursor: SpaceCursor, now: MonotonicInstant
  ) {
    var round = Round(since: since, cursor: cursor, end: .never)
    if let last = rounds[space] {
      round.cursor = max(cursor, last.cursor)
      if now < last.end { round.since = min(since, last.since) }
    }
    rounds[space] = round
  }

  mutating func ended(_ space: SpaceID, records: Int, now: MonotonicInstant) {
    rounds[space]?.end = now.advanced(by: Self.pause + Self.pausePerRecord * records)
  }

  /// The pulls whose records the client has perhaps not applied yet.
  func unapplied(at now: MonotonicInstant) -> [SpaceID: Round] {
    rounds.filter { now < $0.value.end || now.since($0.value.end) < Self.keyChange }
  }

  /// The message for a change of records; nil if the client will pull it anyway.
  mutating func message(for broadcast: Broadcast, at cursor: SpaceCursor, now: MonotonicInstant)
    -> PreparedMessage?
  {
    guard let round = rounds[broadcast.space] else { return broadcast.message }
    if now >= round.end { return broadcast.message }
    if round.isAnnounced { return nil }
    rounds[broadcast.space]?.isAnnounced = true
    let unknown = SpaceCursor(max(cursor.value, round.cursor.value) + 1)
    return PreparedMessage(
      .binary(.notification(RecordsNotification(missedIn: broadcast.space, upTo: unknown))))
  }
}
