import Runtime

/// The things that keep a node from serving well, as a number by which nodes are compared. A lower number is
/// better.
enum Handicap {
  static let slow: UInt32 = 1
  /// The node's tables do not work, or its disk is full.
  static let storage: UInt32 = 1 << 24
  /// The node cannot reach PostgreSQL.
  static let database: UInt32 = 1 << 25

  static func partitions(_ count: Int) -> UInt32 { 2 * UInt32(min(count, 1 << 20)) }
}

/// A state machine that decides when a leader steps down, and in favour of which node. It does no I/O.
///
/// A leader steps down only for a node with a lower handicap, so the leadership cannot go in a circle. Some
/// problems show only while a node leads, such as damage that a reader finds. A node that has stepped down
/// for such a problem keeps its handicap until another leader has proved that it does not share the problem.
struct Succession {
  /// The time for which another leader must have a lower handicap before this node forgets its own handicap.
  static let proof = Duration.seconds(300)

  /// The handicap that the node had when it stepped down.
  private(set) var remembered: UInt32
  private let patience: Duration
  private var betterSince: [String: MonotonicInstant] = [:]
  private var provingSince: MonotonicInstant?

  /// - Parameter patience: the time for which another node must have a lower handicap before the leader steps
  ///   down.
  init(patience: Duration, remembered: UInt32 = 0) {
    self.patience = patience
    self.remembered = remembered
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

  /// Updates the remembered handicap of a follower.
  ///
  /// - Parameter handicap: the leader's handicap; nil if there is no leader.
  mutating func follow(leaderWith handicap: UInt32?, now: MonotonicInstant) {
    provingSince = handicap ?? .max < remembered ? provingSince ?? now : nil
    if now.since(provingSince ?? now) >= Self.proof { remembered = 0 }
  }
}
