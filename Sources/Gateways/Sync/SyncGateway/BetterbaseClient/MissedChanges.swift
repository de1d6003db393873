import Core
import Runtime
import Sync
import SyncProtocol

/// Changes that devices with the client of betterbase-sync lack although their cursors have passed them.
///
/// The client stores the cursor of a pull before it applies the records. When the app is closed in between, no later pull has them,
/// and the device's own changes of these records conflict for ever. So pulls repeat two kinds of records:
/// - those that a push of the user conflicted with, until one succeeds;
/// - for an app that starts, those of a pull after which a connection of the user was soon closed.
struct MissedChanges {
  /// The devices of a user are not told apart.
  struct Key: Hashable {
    let mailbox: String
    let space: SpaceID
  }

  /// The changes that a pull sends in addition.
  struct Repetition: Equatable {
    /// The pull begins after this change, which may be before the client's cursor.
    var since: SpaceCursor
    var records: [UUID] = []
  }

  /// At the limits, arbitrary ones are forgotten.
  static let spacesMaximum = 10_000
  static let recordsMaximum = 1000

  private var conflicts: [Key: Set<UUID>] = [:]
  private(set) var interruptedPulls: [Key: Range<SpaceCursor>] = [:]
  /// Rises with each change of the interrupted pulls.
  private(set) var revision = 0

  mutating func conflicted(_ records: some Sequence<UUID>, _ key: Key) {
    var all = conflicts[key] ?? []
    for record in records {
      if all.count >= Self.recordsMaximum { all.removeFirst() }
      all.insert(record)
    }
    Self.set(all, for: key, in: &conflicts)
  }

  mutating func accepted(_ records: some Sequence<UUID>, _ key: Key) {
    guard var all = conflicts[key] else { return }
    all.subtract(records)
    conflicts[key] = all.isEmpty ? nil : all
  }

  /// Notes a pull of the changes after `since` up to `cursor`.
  mutating func interrupted(since: SpaceCursor, upTo cursor: SpaceCursor, _ key: Key) {
    guard since < cursor else { return }
    Self.set((since..<cursor).extended(by: interruptedPulls[key]), for: key, in: &interruptedPulls)
    revision += 1
  }

  func repetition(for key: Key, since: SpaceCursor, appStarts: Bool) -> Repetition {
    var repetition = Repetition(since: since)
    if let records = conflicts[key] { repetition.records = Array(records) }
    if appStarts, let pull = interruptedPulls[key], pull.lowerBound < since, since <= pull.upperBound {
      repetition.since = pull.lowerBound
    }
    return repetition
  }

  private static func set<Value>(_ value: Value, for key: Key, in table: inout [Key: Value]) {
    if table.count >= spacesMaximum, table[key] == nil { table.remove(at: table.startIndex) }
    table[key] = value
  }
}

/// The changes that a connection's last round of pulls has sent, for as long as the client may not have applied them.
struct RecentPulls {
  static let timeToDecryptRecord = Duration.milliseconds(1)
  /// The client may complete a change of keys before it applies the records.
  static let timeToChangeKeys = Duration.seconds(30)

  private var sent: [SpaceID: Range<SpaceCursor>] = [:]
  private var roundEnd = MonotonicInstant.never

  func unapplied(at now: MonotonicInstant) -> [SpaceID: Range<SpaceCursor>] {
    now.since(roundEnd) < Self.timeToChangeKeys ? sent : [:]
  }

  mutating func began(at now: MonotonicInstant) {
    if now >= roundEnd { sent = [:] }
    roundEnd = .never
  }

  mutating func sends(_ space: SpaceID, since: SpaceCursor, upTo cursor: SpaceCursor) {
    if since < cursor { sent[space] = (since..<cursor).extended(by: sent[space]) }
  }

  mutating func ended(records: Int, at now: MonotonicInstant) {
    roundEnd = now.advanced(by: CollectionPulls.pauseAfterRound + Self.timeToDecryptRecord * records)
  }
}

extension Range<SpaceCursor> {
  fileprivate func extended(by other: Self?) -> Self {
    guard let other else { return self }
    return Swift.min(lowerBound, other.lowerBound)..<Swift.max(upperBound, other.upperBound)
  }
}

extension ClientWorkarounds {
  /// Nil for other clients.
  func missedChangesKey(_ space: SpaceID) -> MissedChanges.Key? {
    guard state.isBetterbaseClient, let mailbox = connection.mailbox else { return nil }
    return MissedChanges.Key(mailbox: mailbox, space: space)
  }

  func noteConflicts(of call: PushCall, _ result: PushResult) {
    guard state.isBetterbaseClient, shared.uses(.conflictingRecords),
      result.isOK || result.error == .conflict,
      let key = SpaceID(named: call.space).flatMap(missedChangesKey)
    else { return }
    let records = call.changes.lazy.compactMap { UUID($0.id) }
    shared.missedChanges.withLock { changes in
      if result.isOK { changes.accepted(records, key) } else { changes.conflicted(records, key) }
    }
  }

  /// Notes the pulls whose records the client has perhaps not applied yet.
  func noteInterruptedPulls() {
    guard state.mayBeFebruaryClient else { return }
    for (space, pull) in state.recentPulls.unapplied(at: loop.now) {
      guard let key = missedChangesKey(space) else { return }
      shared.missedChanges.withLock { $0.interrupted(since: pull.lowerBound, upTo: pull.upperBound, key) }
    }
  }
}
