package import Runtime

/// The states of a built-in projection's tables in use, and the rules for replacing the tables. It does no I/O.
///
/// Tables that have once shown damage are never kept. A retry may not touch the damaged page, and would hide the damage.
package struct TablesLifeCycle: Sendable {
  package enum Phase: Equatable, Sendable {
    case opening
    /// This node only reads the tables, which the leader of its cluster writes.
    case observing
    /// This node leads, but an error keeps it from writing the tables that it has observed.
    case takingOver(failure: EngineError)
    /// This node writes the tables, or builds them if the attempt to open them has found no tables.
    case writing
    case closed
  }

  package enum Event: Sendable {
    /// The node has opened its leader's tables for reading.
    case observed
    case takeoverFailed(EngineError)
    /// An attempt to open the tables for writing has ended.
    case opened
    case closed
  }

  package enum Step: Sendable {
    case keep
    /// Build a generation beside the tables in use, and then swap.
    case rebuild
    case swap
    /// The projection is closing, so its generations stay as they are.
    case stop
  }

  private static let retryInterval = Duration.seconds(30)

  /// The error that has shown the tables to be damaged, or that has prevented their rebuild since.
  package private(set) var damage: EngineError?
  package private(set) var phase = Phase.opening
  private var failure: (generation: Generation, time: MonotonicInstant)?

  package init() {}

  package var isClosed: Bool { phase == .closed }

  var takeoverFailure: EngineError? { if case .takingOver(let error) = phase { error } else { nil } }

  /// Returns true if the phase has changed. A writer never observes again.
  @discardableResult
  package mutating func record(_ event: Event) -> Bool {
    let before = phase
    switch (phase, event) {
    case (.opening, .observed): phase = .observing
    case (.observing, .takeoverFailed(let error)), (.takingOver, .takeoverFailed(let error)):
      phase = .takingOver(failure: error)
    case (.opening, .opened), (.observing, .opened), (.takingOver, .opened): phase = .writing
    case (_, .closed): phase = .closed
    default: break
    }
    return phase != before
  }

  /// - Parameter hasSuccessor: true if another generation has become current.
  package func step(hasSuccessor: Bool) -> Step {
    if isClosed { return .stop }
    if hasSuccessor { return .swap }
    return damage == nil ? .keep : .rebuild
  }

  /// True for a while after a step has failed, unless another generation has become current.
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

  package mutating func recordReplacement() {
    damage = nil
    failure = nil
  }
}

extension LockedValue<TablesLifeCycle> {
  var damage: EngineError? { withLock { $0.damage } }
  var isClosed: Bool { withLock { $0.isClosed } }
  var takeoverFailure: EngineError? { withLock { $0.takeoverFailure } }

  @discardableResult
  func record(_ event: TablesLifeCycle.Event) -> Bool { withLock { $0.record(event) } }

  /// Marks the tables as damaged if the error shows damage.
  func note(_ error: EngineError) {
    if error.isDamageOfTables { withLock { _ = $0.recordDamage(error) } }
  }
}
