import Database
import Observability
import Projections
import Runtime

/// The rules for tables that differ from those of another node. It does no I/O.
///
/// A node first suspects its own tables, and rebuilds them. If the new tables differ from the guard's digests too, the leader's tables
/// are the wrong ones, and the node reports that to the leader.
struct DivergencePolicy: Sendable {
  /// The least time between two rebuilds, so that a difference that no rebuild removes cannot keep a node rebuilding.
  static let rebuildInterval = Duration.seconds(3600)
  static let reportInterval = Duration.seconds(10)

  /// The offset at which the condemned tables have differed, until they are replaced.
  private(set) var suspectedOffset: Int64?
  private var condemned: (generation: Int, time: MonotonicInstant)?
  private var reportTime: MonotonicInstant?

  /// Returns true if the tables in use have to be rebuilt, and false if they are the result of a recent rebuild.
  ///
  /// - Parameter offset: the first event that has had another effect; nil if another node has found the difference.
  mutating func condemns(_ generation: Int, at offset: Int64?, now: MonotonicInstant) -> Bool {
    if let condemned {
      if condemned.generation == generation { return true }
      if now.since(condemned.time) < Self.rebuildInterval { return false }
    }
    condemned = (generation, now)
    suspectedOffset = offset
    return true
  }

  /// Returns true if the leader should learn that tables from the log have another digest at an offset.
  mutating func reports(_ offset: Int64, now: MonotonicInstant) -> Bool {
    // A build also passes the rounds of former leaders, whose tables have been repaired since.
    if offset < suspectedOffset ?? 0 { return false }
    if let reportTime, now.since(reportTime) < Self.reportInterval { return false }
    reportTime = now
    return true
  }

  mutating func recordUse(of generation: Int) {
    if generation != condemned?.generation { suspectedOffset = nil }
  }
}

extension DatabaseError {
  fileprivate static let divergedTarget = "this node's copy of the tables"

  static func divergence(_ finding: String) -> DatabaseError {
    .damaged(target: divergedTarget, findings: [finding])
  }
}

extension Error {
  /// True if the tables can be read, but have other rows than the log gives. `showsDamage` is then true too.
  var showsDivergence: Bool {
    guard case .database(.damaged(let target, _)) = engineError else { return false }
    return target == DatabaseError.divergedTarget
  }
}

extension DeclaredContext {
  func withDivergence<Output: Sendable>(of name: ProjectionName, _ body: (inout DivergencePolicy) -> Output)
    -> Output
  {
    divergences.withLock { body(&$0[name, default: DivergencePolicy()]) }
  }

  /// Handles a round whose effect on some tables differs from its effect on the guard's tables. Throws if the tables have to be rebuilt.
  func noteDivergence(of generation: Generation, isInUse: Bool, at offset: Int64) throws(DatabaseError) {
    let name = generation.projection
    let now = time.monotonic
    if isInUse, withDivergence(of: name, { $0.condemns(generation.number, at: offset, now: now) }) {
      throw .divergence("the events from offset \(offset) have another effect than they had for the guard")
    }
    guard withDivergence(of: name, { $0.reports(offset, now: now) }) else { return }
    logger.warning(
      "rebuilt tables differ from the guard's",
      ["projection": .string(name.text), "offset": .int(Int(offset))])
    guard let report = settings.reportDivergence else { return }
    loop.spawn { [logger] in
      do { try await report(name) } catch {
        logger.warning(
          "reporting divergence failed", ["projection": .string(name.text), "cause": .error(error)])
      }
    }
  }
}

extension DeclarationRegistry {
  /// Takes another node's report that tables from the log differ from the guard's tables. Returns true if this node rebuilds its tables.
  public func noteDivergence(of projection: String) -> Bool {
    guard let projection = ProjectionName(projection).flatMap({ self[$0] }), let live = projection.live else {
      return false
    }
    let now = context.time.monotonic
    let generation = live.generation.number
    guard context.withDivergence(of: projection.name, { $0.condemns(generation, at: nil, now: now) }) else {
      return false
    }
    projection.noteDamage(DatabaseError.divergence("another node gets other rows from the log"))
    return true
  }
}
