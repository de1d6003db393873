import Runtime

/// A barrier that keeps the transactions on a projection's topics from overlapping forever. A state machine without I/O.
///
/// Tables apply each partition in its order, and commit only where no transaction is partly applied. Busy producers would never
/// leave such a point in the log, so new transactions sometimes wait until the open transactions have ended.
struct TransactionGate {
  /// A time in which some transaction was always open.
  private struct Overlap {
    let start: MonotonicInstant
    var open: [String: MonotonicInstant] = [:]
  }

  private static let overlapMaximum = Duration.milliseconds(250)
  /// No producer waits for a transaction that is older than this.
  private static let ageMaximum = Duration.seconds(1)

  /// The projections that read each topic.
  var readers: [String: Set<String>] = [:]
  private var overlaps: [String: Overlap] = [:]

  /// Counts a transaction as open in some topics; false if the transaction has to wait.
  mutating func enter(_ id: String, topics: Set<String>, now: MonotonicInstant) -> Bool {
    let projections = topics.flatMap { readers[$0] ?? [] }.filter { overlaps[$0]?.open[id] == nil }
    for projection in projections {
      guard let overlap = overlaps[projection], let oldest = overlap.open.values.min() else { continue }
      if oldest.since(overlap.start) >= Self.overlapMaximum && now.since(oldest) < Self.ageMaximum {
        return false
      }
    }
    for projection in projections { overlaps[projection, default: Overlap(start: now)].open[id] = now }
    return true
  }

  mutating func leave(_ id: String) {
    for projection in Array(overlaps.keys) {
      overlaps[projection]?.open[id] = nil
      if overlaps[projection]?.open.isEmpty == true { overlaps[projection] = nil }
    }
  }
}
