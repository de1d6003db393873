package import Runtime

/// The rules for replacing the tables in use, for built-in and declared projections alike. It does no I/O.
///
/// Tables that have once shown damage are never kept or revised. A retry may not touch the damaged page, and would hide the damage.
package struct TablesLifeCycle: Sendable {
  /// The relation of the wanted tables to the tables in use.
  package enum Goal: Sendable {
    case reached
    /// Only indexes, views or the handling of future events differ.
    case sameRows
    case otherRows
    /// The wanted tables are complete, in another generation.
    case built
  }

  package enum Step: Sendable {
    case keep
    /// Change the tables in place.
    case revise
    /// Build a generation beside the tables in use, and then swap.
    case rebuild
    case swap
    /// The projection is closing, so its generations stay as they are.
    case stop
  }

  private static let retryInterval = Duration.seconds(30)

  /// The error that has shown the tables to be damaged, or that has prevented their rebuild since.
  package private(set) var damage: EngineError?
  package private(set) var isClosed = false
  private var failure: (generation: Generation, time: MonotonicInstant)?

  package init() {}

  package func step(towards goal: Goal) -> Step {
    if isClosed { return .stop }
    switch goal {
    case .reached: return damage == nil ? .keep : .rebuild
    case .sameRows: return damage == nil ? .revise : .rebuild
    case .otherRows: return .rebuild
    case .built: return .swap
    }
  }

  /// True for a while after a step has failed, unless another generation has become the current one.
  package func isBackingOff(from current: Generation, at now: MonotonicInstant) -> Bool {
    failure.map { $0.generation == current && now.since($0.time) < Self.retryInterval } ?? false
  }

  /// Returns true if the tables counted as intact until now.
  @discardableResult
  package mutating func recordDamage(_ cause: EngineError) -> Bool {
    guard damage == nil else { return false }
    damage = cause
    return true
  }

  package mutating func recordFailure(
    _ error: EngineError, with current: Generation, at now: MonotonicInstant
  ) {
    failure = (current, now)
    if damage != nil { damage = error }
  }

  package mutating func recordReplacement() { (damage, failure) = (nil, nil) }

  package mutating func close() { isClosed = true }
}

extension LockedValue<TablesLifeCycle> {
  var damage: EngineError? { withLock { $0.damage } }
  var isClosed: Bool { withLock { $0.isClosed } }

  /// Records an error if it shows damage.
  func note(_ error: EngineError) {
    if error.isDamageOfTables { withLock { _ = $0.recordDamage(error) } }
  }
}
