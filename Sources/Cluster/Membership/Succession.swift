import Runtime

/// The things that keep a node from serving well, as a number by which nodes are compared. A lower one is better.
enum Handicap {
  static let slow: UInt32 = 1
  /// Its tables do not work, or its disk is full.
  static let storage: UInt32 = 1 << 24
  /// It cannot reach PostgreSQL.
  static let database: UInt32 = 1 << 25

  static func partitions(_ count: Int) -> UInt32 { 2 * UInt32(min(count, 1 << 20)) }
}

/// Decides when a leader gives way, and to which node. It does no I/O.
///
/// A leader gives way only to a node with a lower handicap, so the leadership cannot go in a circle. Some troubles show only while
/// a node leads, such as damage that a reader finds. A node that has given way for those keeps its handicap until another leader has
/// proved that they were not shared.
struct Succession {
  /// The time for which a leader has to do better to prove that.
  static let proof = Duration.seconds(300)

  /// The handicap that the node had when it gave way.
  private(set) var remembered: UInt32
  private let patience: Duration
  private var betterSince: [String: MonotonicInstant] = [:]
  private var provingSince: MonotonicInstant?

  /// - Parameter patience: the time for which another node has to be the better one.
  init(patience: Duration, remembered: UInt32 = 0) {
    (self.patience, self.remembered) = (patience, remembered)
  }

  /// Returns the name of the node to which this leader should hand over now.
  ///
  /// - Parameter candidates: the handicaps of the nodes that are in sync and respond.
  mutating func lead(with handicap: UInt32, candidates: [String: UInt32], now: MonotonicInstant) -> String? {
    let better = candidates.filter { $0.value < handicap }
    betterSince = Dictionary(uniqueKeysWithValues: better.keys.map { ($0, betterSince[$0] ?? now) })
    return better.filter { now.since(betterSince[$0.key] ?? now) >= patience }
      .min { ($0.value, $0.key) < ($1.value, $1.key) }?.key
  }

  /// - Parameter handicap: that of the leader; nil without one.
  mutating func follow(leaderWith handicap: UInt32?, now: MonotonicInstant) {
    provingSince = handicap ?? .max < remembered ? provingSince ?? now : nil
    if now.since(provingSince ?? now) >= Self.proof { remembered = 0 }
  }
}
